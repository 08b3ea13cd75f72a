"""Daemons with metrics servers on separate ports, whose addresses the managers list."""

import asyncio
from contextlib import suppress
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from msgspec.structs import replace
from support.waiting import PATIENCE_SECONDS
from swarm_harness import SwarmHarness

from swarmlab.api import InvalidSpec, NodeRole, OutOfSequence, SwarmInitRequest, SwarmJoinRequest
from swarmlab.own_cluster.daemon import Daemon
from swarmlab.serving.config import MetricsConfig
from swarmlab.serving.http import MetricsSource
from swarmlab.serving.monitoring import metrics_server

SHOWN = MetricsConfig(address="127.0.0.1:0")


async def test_managers_list_the_nodes_that_show_metrics(tmp_path: Path) -> None:
    async with SwarmHarness(tmp_path) as swarm, aiohttp.ClientSession() as session:
        m1 = await swarm.start("m1", metrics=SHOWN)

        async def get(process: Daemon, path: str) -> tuple[int, str]:
            assert process.metrics is not None
            answer = await session.get(process.metrics.url + path)
            return answer.status, await answer.text()

        assert await get(m1, "/readyz") == (
            503,
            '{"ready": false, "checks": {"swarm": "this node is part of no swarm"}}',
        )
        assert (await get(m1, "/metrics"))[0] == 200
        await m1.init(SwarmInitRequest())
        w1 = await swarm.start("w1", metrics=SHOWN)
        await w1.join(SwarmJoinRequest(remote_addrs=(swarm.addr("m1"),), token=swarm.token(NodeRole.WORKER)))
        await swarm.join("w2")
        assert w1.metrics is not None
        assert m1.metrics is not None

        async def listed() -> dict[str, Any]:
            found = await (await session.get(f"{m1.metrics.url}/sd")).json()  # type: ignore[union-attr]
            assert {target["labels"]["cluster"] for target in found} <= {m1.status().cluster_id[:8]}
            return {target["labels"]["instance"]: target["targets"] for target in found}

        wanted = {"m1": [f"127.0.0.1:{m1.metrics.port}"], "w1": [f"127.0.0.1:{w1.metrics.port}"]}
        async with asyncio.timeout(PATIENCE_SECONDS):
            while await listed() != wanted:  # noqa: ASYNC110 - it is asked over the wire
                await asyncio.sleep(0.1)
        status, why = await get(w1, "/sd")
        assert (status, why) == (
            503,
            f"only managers have the list of nodes; use the metrics port of one of them: {swarm.addr('m1')}\n",
        )
        assert await get(w1, "/readyz") == (200, '{"ready": true, "checks": {"swarm": "ok", "session": "ok"}}')
        own, others = (await get(m1, "/metrics"))[1], (await get(w1, "/metrics"))[1]
        assert "swarmlab_raft_leader 1.0" in own
        assert "swarm_node_manager 0.0" in others
        assert "swarmlab_raft" not in others
        assert "process_resident_memory_bytes" in others


def test_half_a_certificate_is_refused(tmp_path: Path) -> None:
    with pytest.raises(InvalidSpec, match="needs a certificate and its key, but one of them is missing"):
        metrics_server(MetricsConfig(certificate=tmp_path / "c.pem"), MetricsSource(dict, dict), lambda _: ())


async def test_the_page_of_a_daemon_claims_no_outage_of_the_cluster(tmp_path: Path) -> None:
    """A daemon has only its own manager's state. Here, m1 leads until it is killed."""
    async with SwarmHarness(tmp_path) as swarm:
        await swarm.init("m1")
        m2 = await swarm.join("m2", NodeRole.MANAGER)

        async def set_role(role: NodeRole) -> None:
            async with swarm.client("m1") as client:
                while (node := await client.get_node(m2.status().node_id)).spec.desired_role is not role:
                    spec = replace(node.spec, desired_role=role)
                    # The managers also update a node whose role changes.
                    with suppress(OutOfSequence):
                        await client.update_node(node.id, node.meta.version.index, spec)

        await swarm.until(lambda: swarm.voters("m1") == 2, "two managers answer")
        source = m2._page_source()
        assert source is not None
        await set_role(NodeRole.WORKER)
        await swarm.until(lambda: not swarm.is_manager("m2"), "m2 is a worker")
        assert source.outage() == "This node is not a manager"
        await set_role(NodeRole.MANAGER)
        await swarm.until(lambda: not source.outage(), "m2 follows m1 again")
        await swarm.kill("m1")
        await swarm.until(lambda: source.outage() == "This manager reaches no leader", "m2 has lost its leader")
