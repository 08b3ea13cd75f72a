"""A manager's public port for tests: a certificate authority, and a grpcio server behind TLS termination."""

import asyncio
import random
import time
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import grpc
from support.waiting import until

from swarmlab.api import (
    GetRootCACertificateRequest,
    GetUnlockKeyRequest,
    Instant,
    IssueNodeCertificateRequest,
    NodeCertificateStatusRequest,
    NodeRole,
    SwarmlabError,
    Value,
    after,
    seconds,
)
from swarmlab.api.wire import codec, decode, encode
from swarmlab.control_plane.ca import CARequest, CertificateAuthority, ConnectionPeer, Identity, MakeRoot, Sign
from swarmlab.control_plane.node import bootstrap_cluster
from swarmlab.edges.grpc.errors import to_status
from swarmlab.edges.loop_driver import LoopTimers
from swarmlab.edges.tls.credentials import Credentials
from swarmlab.edges.tls.new_cluster import create_credentials
from swarmlab.edges.tls.security_config import SecurityConfig
from swarmlab.edges.tls.signer import create_root, sign_certificate
from swarmlab.edges.tls.terminator import ConnectionLimits, TlsTerminator
from swarmlab.edges.tls.x509 import issue, make_request
from swarmlab.framework.component import (
    CancelTimer,
    ComponentRunner,
    Propose,
    Proposed,
    Received,
    Record,
    Send,
    SetTimer,
    TimerFired,
    effect_handler,
)
from swarmlab.framework.store import BecameLeader, Committed, ImmediateProposer, ProposalResult, Snapshot, Store

METHODS: Mapping[str, Mapping[str, type[Value]]] = {
    "CA": {"GetRootCACertificate": GetRootCACertificateRequest, "GetUnlockKey": GetUnlockKeyRequest},
    "NodeCA": {
        "IssueNodeCertificate": IssueNodeCertificateRequest,
        "NodeCertificateStatus": NodeCertificateStatusRequest,
    },
}


def now() -> Instant:
    return Instant(time.time_ns())


class AuthorityFixture:
    """The certificate authority on a store that commits immediately, in the loop's time."""

    def __init__(self) -> None:
        self.founding, self.credentials = create_credentials(now(), random.SystemRandom(), hostname="m1")
        self.store = Store(ImmediateProposer(), now, on_commit=self._committed)
        self.timers = LoopTimers(now, lambda name, timer: self.assembly.post(name, TimerFired(timer)))
        self.calls: dict[int, asyncio.Future[Any]] = {}
        self.assembly = ComponentRunner(
            [CertificateAuthority(random.SystemRandom())],
            dict(
                [
                    effect_handler(Propose, self._propose),
                    effect_handler(SetTimer, lambda source, effect: self.timers.set(source, effect.name, effect.at)),
                    effect_handler(CancelTimer, lambda source, effect: self.timers.cancel(source, effect.name)),
                    effect_handler(Send, lambda _, effect: self.calls.pop(effect.call).set_result(effect.message)),
                    effect_handler(Record, lambda *_: None),
                    effect_handler(Sign, lambda _, effect: self.assembly.post("ca", sign_certificate(effect))),
                    effect_handler(MakeRoot, lambda _, effect: self.assembly.post("ca", create_root(effect))),
                ]
            ),
            now,
        )
        changes, _ = bootstrap_cluster(
            self.store.view, random.SystemRandom(), heartbeat=seconds(5), founding=self.founding
        )
        self.store.propose(changes, lambda _: None)
        self.assembly.broadcast(BecameLeader(self.store.view))

    @property
    def view(self) -> Snapshot:
        return self.store.view

    async def ask(self, peer: ConnectionPeer, message: Value) -> Any:
        call = max(self.calls, default=0) + 1
        answer = self.calls[call] = asyncio.get_running_loop().create_future()
        self.assembly.post("ca", Received("caller", CARequest(peer, message), call))
        return await answer

    def issued(
        self, role: NodeRole, node_id: str = "", *, starts: float = -3600, ends: float = 3600, cluster: str = ""
    ) -> Credentials:
        """Return credentials of a node, made without the authority. The validity is given in seconds from now."""
        csr, key = make_request()
        identity = Identity(node_id or f"node-{role.name.lower()}", cluster or self.founding.cluster_id, role)
        certificate = issue(
            csr,
            identity,
            self.founding.root,
            not_before=after(now(), seconds(starts)),
            not_after=after(now(), seconds(ends)),
        )
        return Credentials(self.founding.root.ca_cert, certificate, key)

    def _propose(self, source: str, effect: Propose) -> None:
        def done(outcome: ProposalResult) -> None:
            self.assembly.post(source, Proposed(effect.tag, outcome.version, outcome.refused, outcome.error))

        self.store.propose(effect.changes, done)

    def _committed(self, event: Committed) -> None:
        self.assembly.broadcast(event)


class ManagerEndpoint:
    """The port. `seen` has the peers of calls to `/test/Who`, which returns the caller's name."""

    def __init__(self, authority: AuthorityFixture, front: TlsTerminator, security: SecurityConfig) -> None:
        self.authority = authority
        self.front = front
        self.security = security
        #: Returns the TLS context for a new connection.
        self.context = security.server_context
        self.seen: list[ConnectionPeer] = []
        #: Statuses with which the next calls fail, as those of a stock manager: without the metadata of a swarmlab one.
        self.failures: list[tuple[grpc.StatusCode, str]] = []

    async def connections(self, count: int) -> None:
        """Wait until the terminator has that many connections."""
        await until(lambda: len(self.front) == count, pause=0)

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.front.port}"


@asynccontextmanager
async def manager_endpoint(
    folder: Path,
    limits: ConnectionLimits = ConnectionLimits(),  # noqa: B008
) -> AsyncIterator[ManagerEndpoint]:
    authority = AuthorityFixture()
    security = SecurityConfig(authority.credentials)
    inside = folder / "inside.sock"
    front = TlsTerminator("127.0.0.1", 0, inside, lambda: port.context(), limits)
    port = ManagerEndpoint(authority, front, security)
    server = grpc.aio.server(options=(("grpc.so_reuseport", 0), ("grpc.max_receive_message_length", -1)))
    server.add_generic_rpc_handlers(_handlers(port))
    server.add_insecure_port(f"unix:{inside}")
    await server.start()
    try:
        async with front:
            yield port
    finally:
        await server.stop(None)
        authority.timers.close()


def _handlers(port: ManagerEndpoint) -> tuple[Any, ...]:
    async def who(request: bytes, context: Any) -> bytes:
        try:
            peer = port.front.peer(context.peer())
        except SwarmlabError as error:
            await _abort(context, error)
        port.seen.append(peer)
        return (peer.identity.node_id if peer.identity is not None else "nobody").encode()

    async def echo(request: bytes, context: Any) -> bytes:
        return request

    def answered(kind: type[Value]) -> Any:
        async def answer(request: Any, context: Any) -> Any:
            if port.failures:
                await context.abort(*port.failures.pop(0))
            try:
                peer = port.front.peer(context.peer())
                message = await port.authority.ask(peer, decode(kind, request))
                if isinstance(message, Exception):
                    raise message
                return encode(message)
            except SwarmlabError as error:
                await _abort(context, error)

        return grpc.unary_unary_rpc_method_handler(
            answer,
            request_deserializer=codec(kind).message.FromString,
            response_serializer=lambda message: message.SerializeToString(),
        )

    test = {"Who": grpc.unary_unary_rpc_method_handler(who), "Echo": grpc.unary_unary_rpc_method_handler(echo)}
    services = [grpc.method_handlers_generic_handler("test", test)]
    for service, methods in METHODS.items():
        handlers = {name: answered(kind) for name, kind in methods.items()}
        services.append(grpc.method_handlers_generic_handler(f"docker.swarmkit.v1.{service}", handlers))
    return tuple(services)


async def _abort(context: Any, error: Exception) -> None:
    code, text, metadata = to_status(error)
    await context.abort(code, text, trailing_metadata=metadata)
