"""A manager's socket for `swarmctl`: TLS, and requests with names and ids."""

from pathlib import Path

import grpc
from own_cluster.daemon.swarm_harness import SwarmHarness
from support.waiting import PATIENCE_SECONDS

from swarmlab.api import SecretSpec
from swarmlab.api.proto import control_pb2
from swarmlab.api.value import Annotations

CONTROL = "/docker.swarmkit.v1.Control"


async def test_a_manager_answers_swarmctl(tmp_path: Path) -> None:
    """The socket is deleted when the node leaves."""
    async with SwarmHarness(tmp_path) as swarm:
        process = await swarm.init()
        path = tmp_path / "m1" / "swarmctl.sock"
        async with swarm.client() as client:
            secret = await client.create_secret(SecretSpec(annotations=Annotations(name="key"), data=b"hush"))
        root = (tmp_path / "m1" / "certificates" / "swarm-root-ca.crt").read_bytes()
        options = (("grpc.ssl_target_name_override", "swarm-manager"), ("grpc.use_local_subchannel_pool", 1))
        target, credentials = f"unix:{path}", grpc.ssl_channel_credentials(root)
        async with grpc.aio.secure_channel(target, credentials, options=options) as channel:
            for word in ("key", secret.id):
                request = control_pb2.ListSecretsRequest()
                request.filters.names.append(word)
                request.filters.id_prefixes.append(word)
                call = channel.unary_unary(f"{CONTROL}/ListSecrets")
                answer = await call(request.SerializeToString(), timeout=PATIENCE_SECONDS)
                (found,) = control_pb2.ListSecretsResponse.FromString(answer).secrets
                assert (found.id, found.spec.annotations.name, found.spec.data) == (secret.id, "key", b"")
        await process.leave(force=True)
        assert not path.exists()
