"""Managers that join, leave, and run out of disk space, during a write workload. Tasks are untouched."""

import asyncio
import os

import pytest

from fleet.fleet_harness import FleetHarness, full, programs, running, untouched
from fleet.write_workload import WriteWorkload
from swarmlab.api import DaemonState, NodeRole

pytestmark = [pytest.mark.timeout(300), pytest.mark.xdist_group("fleet")]


async def role_of(fleet: FleetHarness, name: str) -> NodeRole:
    status = await fleet[name].status()
    assert status is not None
    return status.role


async def until_role(fleet: FleetHarness, name: str, role: NodeRole) -> None:
    """Wait until the node has that certificate, and the group has the node as a member, or not."""

    async def has_it() -> bool:
        if await role_of(fleet, name) is not role:
            return False
        node = (await fleet.nodes())[name]
        return node.role is role and (node.manager_status is not None) == (role is NodeRole.MANAGER)

    await fleet.until(has_it, f"{name} is a {role.name.lower()}")


@pytest.mark.long
async def test_a_leader_without_disk_space_steps_down(apart: FleetHarness) -> None:
    """It reports the reason, and no acknowledged write is lost. Once there is space, it is a manager again."""
    marker = f"7001{os.getpid()}"
    tasks, pids = await apart.deploy("web", marker, 4), programs(marker)
    poor = await apart.leader()
    others = [manager.name for manager in apart.managers if manager is not poor]
    async with WriteWorkload(apart.sockets, f"d{marker}") as writers:
        await writers.until_acknowledged(10)
        with full(poor):
            # Free pages in the database itself would still accept many small writes.
            async with WriteWorkload(apart.sockets, f"large{marker}", size=200_000) as large:
                await apart.leader(*others)
            await writers.until_acknowledged(30)

            async def says_so() -> bool:
                status = await poor.status()
                return status is not None and "raft.db" in status.error and "full" in status.error

            await apart.until(says_so, "the manager says that its disk is full")
            assert "full" in poor.cli("swarm", "status")
            assert "this manager has stopped, and starts again when" in poor.cli("node", "ls", check=False)
        await apart.until(apart.is_whole, "the fleet is whole")
        await writers.until_acknowledged(10)
    await untouched(apart, marker, tasks, pids)
    async with apart.client(poor.name) as client:
        assert [*await writers.lost(client), *await large.lost(client)] == []
    await apart.states_agree()


@pytest.mark.long
async def test_the_leader_is_demoted_and_promoted_again(fleet: FleetHarness) -> None:
    """It transfers the lead first. Writes and tasks continue."""
    marker = f"7002{os.getpid()}"
    tasks, pids = await fleet.deploy("web", marker, 4), programs(marker)
    leader = await fleet.leader()
    others = [manager for manager in fleet.managers if manager is not leader]
    async with WriteWorkload([manager.socket for manager in others], f"r{marker}") as writers:
        await writers.until_acknowledged(5)
        others[0].cli("node", "demote", leader.name)
        await until_role(fleet, leader.name, NodeRole.WORKER)
        await writers.until_acknowledged(10)
        # The certificate comes first. The node then stops its manager, and deletes the log after that.
        await fleet.until(lambda: not (leader.state_dir / "manager").exists(), "the demoted node has deleted its log")
        assert "not a swarm manager" in leader.cli("node", "ls", check=False)
        others[0].cli("node", "promote", leader.name)
        await until_role(fleet, leader.name, NodeRole.MANAGER)
        await fleet.until(fleet.is_whole, "the fleet is whole")
        await writers.until_acknowledged(5)
    await untouched(fleet, marker, tasks, pids)
    async with fleet.client(leader.name) as client:
        assert await writers.lost(client) == []


async def test_a_worker_with_tasks_is_promoted_and_demoted(fleet: FleetHarness) -> None:
    """Its processes are untouched."""
    marker = f"7003{os.getpid()}"
    tasks, pids = await fleet.deploy("web", marker, 4), programs(marker)
    assert fleet["w1"].node_id in tasks.values()
    fleet["m1"].cli("node", "promote", "w1")
    await until_role(fleet, "w1", NodeRole.MANAGER)
    # Its own socket has a manager's services.
    await fleet.until(lambda: fleet.manager_with_leader("w1"), "w1 takes part")
    assert "web" in fleet["w1"].cli("service", "ls")
    fleet["w1"].cli("node", "demote", "w1")
    await until_role(fleet, "w1", NodeRole.WORKER)
    await fleet.until(fleet.is_whole, "the fleet is whole")
    await untouched(fleet, marker, tasks, pids)


async def test_workers_find_another_manager_by_themselves(fleet: FleetHarness) -> None:
    """Their manager, the leader, stops. Their sessions move to another one, and they get new assignments."""
    marker = f"7004{os.getpid()}"
    tasks, pids = await fleet.deploy("web", marker, 4), programs(marker)
    leader = await fleet.leader()
    leader.stop()
    others = [manager.name for manager in fleet.managers if manager is not leader]
    await fleet.leader(*others)
    fleet[others[0]].cli("service", "scale", "web=6")
    await fleet.until_running(marker, 6, *others)
    assert tasks.items() <= running(await fleet.tasks(*others), marker).items()
    assert pids <= programs(marker)
    assert await leader.status() is None
    assert await asyncio.gather(*(fleet[name].is_at(DaemonState.ACTIVE) for name in others)) == [True, True]
