"""The process of `swarmlab attach` is a scrape target, and exports no old state."""

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path

import aiohttp
from attached.swarm.fake_engine import engine
from support.waiting import PATIENCE_SECONDS

from swarmlab.attached.swarm import AttachedSwarm, SwarmConfig
from swarmlab.serving.config import MetricsConfig


def a_manager(name: str, reachability: str) -> dict[str, object]:
    return {
        "ID": name,
        "Spec": {"Role": "manager", "Availability": "active"},
        "Status": {"State": "ready"},
        "Description": {"Hostname": name},
        "ManagerStatus": {"Reachability": reachability},
    }


async def test_an_attached_swarm_is_scraped_while_it_answers(tmp_path: Path) -> None:
    nodes = [a_manager("a", "reachable"), a_manager("b", "reachable"), a_manager("c", "unreachable")]
    async with AsyncExitStack() as docker:
        address = await docker.enter_async_context(
            engine(
                tmp_path, nodes=(200, nodes), swarm=(200, {"ID": "s1", "Spec": {"Name": "default"}}), events=(404, {})
            )
        )
        config = SwarmConfig(docker=address, socket=tmp_path / "s", metrics=MetricsConfig(address="127.0.0.1:0"))
        async with AttachedSwarm(config) as swarm:
            assert swarm.metrics is not None
            async with aiohttp.ClientSession(swarm.metrics.url) as session:

                async def lines() -> list[str]:
                    return (await (await session.get("/metrics")).text()).splitlines()

                [target] = await (await session.get("/sd")).json()
                assert target["targets"] == [f"127.0.0.1:{swarm.metrics.port}"]
                assert (target["labels"]["cluster"], target["labels"]["node_role"]) == ("s1", "attach")
                assert {
                    "swarmlab_attach_connected 1.0",
                    "swarmlab_raft_leader 1.0",
                    'swarmlab_raft_managers{reachability="reachable"} 2.0',
                    'swarmlab_raft_managers{reachability="unreachable"} 1.0',
                    'swarmlab_nodes{state="ready"} 3.0',
                } <= set(await lines())
                await docker.aclose()
                async with asyncio.timeout(PATIENCE_SECONDS):
                    while "swarmlab_attach_connected 0.0" not in (found := await lines()):  # noqa: ASYNC110 - no event
                        await asyncio.sleep(0.1)
                assert not [line for line in found if line.startswith(("swarmlab_nodes", "swarmlab_raft"))]
