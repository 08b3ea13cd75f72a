"""Partitions: the majority continues, no slot runs twice, and all managers agree afterwards.

SWARMLAB_PARTITION_SECONDS=30 makes the partitions longer than the grace period of every node.
"""

import asyncio
import contextlib
import os
import signal
from typing import Self

import pytest

from fleet.fleet_harness import FleetHarness, doubled, programs, running, untouched
from fleet.write_workload import WriteWorkload
from swarmlab.api import Annotations, ConfigSpec, SwarmlabError

#: Replicas of the service that runs during the partitions.
REPLICAS = 6
#: Timeout for a heartbeat's grace period and the longest back-off of a worker.
PATIENCE = 180

pytestmark = [pytest.mark.timeout(600), pytest.mark.xdist_group("fleet")]


class DuplicateTaskMonitor:
    """Polls the tasks through these managers, and records slots with two tasks that should run.

    An async context: it polls until its exit.
    """

    def __init__(self, fleet: FleetHarness, marker: str, *managers: str) -> None:
        self._fleet, self._marker, self._managers = fleet, marker, managers
        self._looking: asyncio.Task[None] | None = None
        #: Slots with two tasks.
        self.doubled: list[object] = []
        #: Maximum number of processes at the same time, and number of polls.
        self.most = self.looks = 0

    async def __aenter__(self) -> Self:
        self._looking = asyncio.create_task(self._look())
        return self

    async def __aexit__(self, *failure: object) -> None:
        assert self._looking is not None
        self._looking.cancel()
        for ended in await asyncio.gather(self._looking, return_exceptions=True):
            assert isinstance(ended, asyncio.CancelledError), ended

    async def _look(self) -> None:
        while True:
            self.most = max(self.most, len(programs(self._marker)))
            # Without a leader there is no response.
            with contextlib.suppress(SwarmlabError):
                twice = doubled(await self._fleet.tasks(*self._managers))
                if twice:
                    self.doubled.append(twice)
                self.looks += 1
            await asyncio.sleep(0.3)


async def none_lost(fleet: FleetHarness, writers: WriteWorkload) -> None:
    async with fleet.client() as client:
        assert await writers.lost(client) == []


@pytest.mark.parametrize(
    "whole", [True, pytest.param(False, marks=pytest.mark.long)], ids=["from everybody", "from the managers"]
)
async def test_an_isolated_leader_is_replaced(apart: FleetHarness, whole: bool, partition_seconds: float) -> None:
    """It gives up the lead by itself. Tasks are untouched. Workers that still reach it switch to the next leader."""
    marker = f"{6000 + whole}{os.getpid()}"
    tasks, pids = await apart.deploy("web", marker, REPLICAS), programs(marker)
    leader = await apart.leader()
    others = [manager.name for manager in apart.managers if manager is not leader]
    async with (
        WriteWorkload(apart.sockets, f"i{marker}") as writers,
        DuplicateTaskMonitor(apart, marker, *others) as lookout,
    ):
        await writers.until_acknowledged(5)
        if whole:
            apart.cut(leader.name)
        else:
            apart.cut(leader.name, *others)
        assert (await apart.leader(*others)).name in others
        await writers.until_acknowledged(20)
        await asyncio.sleep(partition_seconds)
        status = await leader.status()
        assert status is not None
        assert status.leader_addr == "", "an isolated leader knows that it does not lead"
        apart.heal()
        await apart.until(apart.is_whole, "the fleet is whole", PATIENCE)
    assert (lookout.doubled, lookout.most) == ([], REPLICAS)
    assert lookout.looks > 3
    await untouched(apart, marker, tasks, pids)
    await none_lost(apart, writers)


@pytest.mark.long
async def test_an_isolated_follower_changes_nothing(apart: FleetHarness, partition_seconds: float) -> None:
    """Tasks and writes continue, also after the follower's return.

    On a busy machine the other follower may respond late, and then the leader changes. Tests of the replica check in
    virtual time that the partition and the return alone change no leader.
    """
    marker = f"6003{os.getpid()}"
    tasks, pids = await apart.deploy("web", marker, REPLICAS), programs(marker)
    leader = await apart.leader()
    follower = next(manager for manager in apart.managers if manager is not leader)
    others = [manager.name for manager in apart.managers if manager is not follower]
    async with (
        WriteWorkload(apart.sockets, f"f{marker}") as writers,
        DuplicateTaskMonitor(apart, marker, *others) as lookout,
    ):
        await writers.until_acknowledged(5)
        apart.cut(follower.name)
        await asyncio.sleep(partition_seconds)
        await writers.until_acknowledged(20)
        apart.heal()
        await apart.until(apart.is_whole, "the fleet is whole", PATIENCE)
    assert (lookout.doubled, lookout.most) == ([], REPLICAS)
    await untouched(apart, marker, tasks, pids)
    await none_lost(apart, writers)


@pytest.mark.long
async def test_an_isolated_worker_keeps_its_tasks_until_it_is_back(
    apart: FleetHarness, partition_seconds: float
) -> None:
    """Its node is down, and its tasks are replaced. Its own processes run until it has a session again."""
    marker = f"6004{os.getpid()}"
    tasks, pids = await apart.deploy("web", marker, REPLICAS), programs(marker)
    worker = apart["w1"]
    lost = {task for task, node in tasks.items() if node == worker.node_id}
    async with DuplicateTaskMonitor(apart, marker) as lookout:
        apart.cut(worker.name)

        async def are_replaced() -> bool:
            here = running(await apart.tasks(), marker)
            return len(here) == REPLICAS and worker.node_id not in here.values()

        await apart.until(lambda: apart.is_down(worker.name), "the worker is down", PATIENCE)
        await apart.until(are_replaced, "others took over", PATIENCE)
        await asyncio.sleep(partition_seconds / 4)
        assert pids <= programs(marker), "an isolated worker keeps its tasks"
        assert len(programs(marker)) == REPLICAS + len(lost)
        apart.heal()

        async def is_back() -> bool:
            return (await apart.is_whole()) and len(programs(marker)) == REPLICAS

        await apart.until(is_back, "the worker is back and runs nothing that others run", PATIENCE)
    assert lookout.doubled == []
    here = running(await apart.tasks(), marker)
    assert {task: node for task, node in tasks.items() if task not in lost}.items() <= here.items()
    assert len(here) == REPLICAS


@pytest.mark.long
async def test_all_managers_hold_the_same(apart: FleetHarness) -> None:
    """After all the partitions, object for object."""
    marker = f"6005{os.getpid()}"
    tasks, pids = await apart.deploy("web", marker, REPLICAS), programs(marker)
    await apart.states_agree()
    await untouched(apart, marker, tasks, pids)


async def test_an_entry_that_one_manager_lacks_is_no_different_state(fleet: FleetHarness) -> None:
    """Managers are killed during a replication, as happens on a busy machine."""
    leader = await fleet.leader()
    late = next(manager for manager in fleet.managers if manager is not leader)
    version = await fleet.level_version()
    async with fleet.client(leader.name) as client:
        assert late.process is not None
        late.process.send_signal(signal.SIGSTOP)
        await client.create_config(ConfigSpec(annotations=Annotations(f"late-{os.getpid()}"), data=b"1"))
    await fleet.logs_agree(version)
