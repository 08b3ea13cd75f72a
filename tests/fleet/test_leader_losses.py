"""With 20 workers and default timings, a lost leader costs no other node its tasks, and fails no read.

SWARMLAB_TEST_LOSSES is the number of losses of each kind. SWARMLAB_TEST_EARLIER_NODES is a regular expression for the
names of the nodes that run the last release: m1 to m3, and w1 to w20.
"""

import asyncio
import contextlib
import os
import re
import signal
import time
from collections.abc import Callable, Iterator, Mapping

import aiohttp
import pytest

from fleet.earlier_release import LAST_RELEASE, unpack_release
from fleet.fleet_harness import FleetHarness, full, lacks_hosts, programs, untouched
from fleet.inspected_node import InspectedNode
from fleet.write_workload import WriteWorkload
from swarmlab.api import Node, NodeState
from swarmlab.edges.grpc.client import Client

LOSSES = int(os.environ.get("SWARMLAB_TEST_LOSSES", "1"))
EARLIER_NODES = os.environ.get("SWARMLAB_TEST_EARLIER_NODES", "")
WORKERS = tuple(f"w{number}" for number in range(1, 21))
MARKER = f"5100{os.getpid()}"
#: Covers an election, and the time after which its winner gives up a node.
PATIENCE_SECONDS = 120

pytestmark = [pytest.mark.long, pytest.mark.timeout(600 + 300 * LOSSES), pytest.mark.xdist_group("leader-losses")]


@pytest.fixture(scope="module")
def large(tmp_path_factory: pytest.TempPathFactory) -> Iterator[FleetHarness]:
    if lacks_hosts():
        pytest.skip(f"hosts of their own need {lacks_hosts()}")
    with FleetHarness(workers=WORKERS, ticks=(), logs=tmp_path_factory.mktemp("logs")) as fleet:
        if EARLIER_NODES:
            release = unpack_release(LAST_RELEASE, tmp_path_factory.mktemp("release"))
            for name in filter(re.compile(EARLIER_NODES).fullmatch, fleet.members):
                fleet[name].version = release
        for manager in fleet.managers:
            fleet.small_disk(manager.name, 64)
        asyncio.run(fleet.found())
        yield fleet


@contextlib.contextmanager
def killed(_: FleetHarness, leader: InspectedNode) -> Iterator[None]:
    leader.kill()
    try:
        yield
    finally:
        leader.start()


@contextlib.contextmanager
def frozen(_: FleetHarness, leader: InspectedNode) -> Iterator[None]:
    assert leader.process is not None
    leader.process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        leader.process.send_signal(signal.SIGCONT)


@contextlib.contextmanager
def unplugged(fleet: FleetHarness, leader: InspectedNode) -> Iterator[None]:
    fleet.cut(leader.name)
    try:
        yield
    finally:
        fleet.hosts.cut(leader.host, cut=False)


@contextlib.contextmanager
def out_of_disk(_: FleetHarness, leader: InspectedNode) -> Iterator[None]:
    with full(leader):
        yield


async def use_up_free_pages(fleet: FleetHarness, leader: InspectedNode, name: str) -> None:
    """Write until the leader fails. Its database has room of its own, also on a full disk."""

    async def has_failed() -> bool:
        status = await leader.status()
        return status is not None and "raft.db" in status.error

    async with WriteWorkload([leader.socket], name, size=200_000):
        await fleet.until(has_failed, f"{leader.name} has stopped", PATIENCE_SECONDS)


async def list_by_grpc(manager: InspectedNode) -> list[str]:
    async with Client(manager.socket) as client:
        return [service.spec.annotations.name for service in await client.list_services()]


async def list_by_docker_api(manager: InspectedNode) -> list[str]:
    connector = aiohttp.UnixConnector(str(manager.state_dir / "docker.sock"))
    async with aiohttp.ClientSession(connector=connector) as session, session.get("http://docker/services") as response:
        assert response.status == 200, await response.text()
        return [service["Spec"]["Name"] for service in await response.json()]


async def until_decided(fleet: FleetHarness, before: Mapping[str, Node], managers: list[str]) -> list[str]:
    """Wait until the new leader has a heartbeat of each node, or has given it up. Return the latter."""

    async def find() -> dict[str, Node] | None:
        nodes = await fleet.nodes(*managers)
        healthy = {name: nodes[name] for name in (*managers, *WORKERS)}
        is_decided = all(
            node.meta.version.index > before[name].meta.version.index
            and node.status.state in (NodeState.READY, NodeState.DOWN)
            for name, node in healthy.items()
        )
        return healthy if is_decided else None

    nodes = await fleet.until(find, "each node is ready or down", PATIENCE_SECONDS)
    return [name for name, node in nodes.items() if node.status.state is NodeState.DOWN]


@pytest.mark.parametrize("lose", [killed, frozen, unplugged, out_of_disk])
async def test_a_lost_leader_restarts_no_task(
    large: FleetHarness, lose: Callable[[FleetHarness, InspectedNode], contextlib.AbstractContextManager[None]]
) -> None:
    await large.repair()
    tasks = await large.deploy("web", MARKER, len(WORKERS))
    pids = programs(MARKER)
    assert len(set(tasks.values())) == len(WORKERS)
    for loss in range(LOSSES):
        leader = await large.leader()
        others = [manager.name for manager in large.managers if manager is not leader]
        before = await large.nodes()
        with lose(large, leader):
            if lose is out_of_disk:
                await use_up_free_pages(large, leader, f"large{loss}")
            lost_at = time.monotonic()
            reads = (read(large[name]) for name in others for read in (list_by_grpc, list_by_docker_api))
            answers = await asyncio.gather(*reads, return_exceptions=True)
            answered_at = time.monotonic()
            down = await until_decided(large, before, others)
            print(
                f"{lose.__name__} {loss + 1}: reads ended after {answered_at - lost_at:.1f} s, "
                f"nodes were decided after {time.monotonic() - lost_at:.1f} s, down: {down}"
            )
        await large.until(large.is_whole, "the fleet is whole", PATIENCE_SECONDS)
        assert {"down": down, "reads": answers} == {"down": [], "reads": [["web"]] * 4}
        await untouched(large, MARKER, tasks, pids)
