"""Managers that join, leave or stop: when these commands end, and what happens to writes meanwhile."""

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace
from own_cluster.daemon.swarm_harness import SwarmHarness, a_service

from swarmlab import api
from swarmlab.control_plane.node import member_lifecycle
from swarmlab.control_plane.node.replica import Replica
from swarmlab.own_cluster.daemon import daemon

MANAGER = api.NodeRole.MANAGER


async def write(swarm: SwarmHarness, at: str, name: str) -> None:
    async with swarm.client(at) as client:
        await client.create_config(api.ConfigSpec(annotations=api.Annotations(name=name), data=b"x"))


async def start_managers(swarm: SwarmHarness, *others: str) -> None:
    await swarm.init("m1")
    for name in others:
        await swarm.join(name, MANAGER)


async def test_a_join_does_not_end_before_the_manager_votes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with SwarmHarness(tmp_path) as swarm:
        await swarm.init("m1")
        leader = swarm.manager("m1").replica
        with monkeypatch.context() as patch:
            patch.setattr(leader._changes, "promote_learners", lambda _: None)
            patch.setattr(daemon, "READY_SECONDS", 60)
            joining = asyncio.create_task(swarm.join("m2", MANAGER))
            await swarm.until(lambda: "m2" in swarm.processes and "leader-found" in swarm.events("m2"), "m2 follows")
            await swarm.processes["m2"].member.session_opened.wait()
            await write(swarm, "m2", "as-learner")
            assert not joining.done()
        await joining
        assert len(leader.voters) == 2


async def add_learner(swarm: SwarmHarness, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Join a manager that never gets its vote."""
    monkeypatch.setattr(type(swarm.manager("m1").replica._changes), "promote_learners", lambda *_: None)
    monkeypatch.setattr(daemon, "READY_SECONDS", 0)
    with pytest.raises(api.Precondition, match="timeout was reached before node joined"):
        await swarm.join(name, MANAGER)
    await swarm.until(lambda: swarm.is_manager(name) and swarm.manager(name).replica.leader, "the learner follows")
    await swarm.processes[name].member.session_opened.wait()


async def test_a_learner_says_what_it_lacks_and_no_quorum_needs_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with SwarmHarness(tmp_path) as swarm:
        await start_managers(swarm, "m2")
        await add_learner(swarm, "m3", monkeypatch)
        learner = swarm.processes["m3"]
        await swarm.until(lambda: len(swarm.manager("m3").replica.voters) == 2, "m3 has the log")
        with pytest.raises(api.Precondition, match="it has no vote yet among the managers"):
            await learner._wait_ready()
        for name in ("m1", "m2"):
            await swarm.kill(name)
        await swarm.until(lambda: swarm.manager("m3").replica.leader is None, "m3 has no leader")
        with pytest.raises(api.Precondition, match="no leader among the managers"):
            await learner._wait_ready()
        await learner.leave(force=True)
        assert learner.state is api.DaemonState.INACTIVE


async def test_the_only_voter_can_leave_its_silent_learner(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with SwarmHarness(tmp_path) as swarm:
        process = await swarm.init("m1")
        await add_learner(swarm, "m2", monkeypatch)
        await swarm.kill("m2")
        monkeypatch.setattr(member_lifecycle, "LEAVE_ATTEMPTS", 1)
        with pytest.raises(api.StateError, match="this node is out of the swarm"):
            await process.leave(force=True)
        assert process.state is api.DaemonState.INACTIVE


async def test_a_removal_counts_although_its_answer_is_lost(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with SwarmHarness(tmp_path) as swarm:
        await start_managers(swarm, "m2")
        [name] = set(swarm.processes) - {swarm.leader}
        lifecycle = swarm.processes[name].member.lifecycle
        request_removal = lifecycle._request_removal

        async def lose_the_answer(replica: Replica) -> Exception:
            await request_removal(replica)
            await swarm.until(lambda: replica.status().removed, "the replica is removed")
            return api.ProposalUnknown("the connection was closed")

        monkeypatch.setattr(lifecycle, "_request_removal", lose_the_answer)
        await swarm.processes[name].leave(force=True)
        assert lifecycle.has_left_group


async def test_the_leader_of_two_hands_over_before_it_leaves(tmp_path: Path) -> None:
    async with SwarmHarness(tmp_path) as swarm:
        await start_managers(swarm, "m2")
        await swarm.processes[swarm.leader].leave(force=True)
        [left] = filter(swarm.is_manager, swarm.processes)
        assert len(swarm.manager(left).replica.members()) == 1
        await write(swarm, left, "after")


@pytest.mark.parametrize("leads", [True, False], ids=["leader", "follower"])
async def test_a_manager_that_the_quorum_needs_stays(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, leads: bool
) -> None:
    """It keeps its tasks, and can leave after the demotion that the error advises."""
    async with SwarmHarness(tmp_path) as swarm:
        await start_managers(swarm, "m2", "m3")
        lost = swarm.node("m3").id
        await swarm.kill("m3")
        await swarm.until(lambda: swarm.leader and swarm.voters(swarm.leader) == 2, "m3 is unreachable")
        [name] = [one for one in swarm.processes if (one == swarm.leader) is leads]
        member = swarm.processes[name].member
        with monkeypatch.context() as patch:
            patch.setattr(member_lifecycle, "LEAVE_ATTEMPTS", 2)
            patch.setattr(member, "remove_tasks", lambda: pytest.fail("the tasks were removed"))
            with pytest.raises(
                api.Precondition, match=r"stays in the swarm: the other managers would lose their quorum"
            ):
                await swarm.processes[name].leave(force=True)
        async with swarm.client(name) as client:
            node = await client.get_node(lost)
            await client.update_node(
                lost, node.meta.version.index, replace(node.spec, desired_role=api.NodeRole.WORKER)
            )
        await swarm.until(lambda: len(swarm.manager(name).replica.members()) == 2, "m3 is demoted")
        await swarm.processes[name].leave(force=True)
        [left] = filter(swarm.is_manager, swarm.processes)
        await write(swarm, left, "after")


@pytest.mark.parametrize("others", [("m2",), ("m2", "m3")], ids=["of-two", "of-three"])
async def test_a_manager_without_a_leader_can_leave(tmp_path: Path, others: tuple[str, ...]) -> None:
    """Two of three managers have a quorum when they return. One of two has none."""
    async with SwarmHarness(tmp_path) as swarm:
        await start_managers(swarm, *others)
        for name in others:
            await swarm.kill(name)
        await swarm.until(lambda: swarm.manager("m1").replica.leader is None, "m1 has stepped down")
        if len(others) == 1:
            with pytest.raises(api.StateError, match=r"may have lost their quorum.*--force-new-cluster"):
                await swarm.processes["m1"].leave(force=True)
        else:
            await swarm.processes["m1"].leave(force=True)
        assert swarm.processes["m1"].state is api.DaemonState.INACTIVE


async def test_writes_wait_for_a_handover_and_are_applied_once(tmp_path: Path) -> None:
    """A write that was applied twice would fail, since its name is taken."""
    async with SwarmHarness(tmp_path) as swarm:
        for name in ("m1", "m2", "m3"):
            # No election is due to a busy machine: it would leave the result of a write unknown.
            process = await swarm.start(name, election_ticks=200)
            if name == "m1":
                await process.init(api.SwarmInitRequest())
            else:
                await process.join(api.SwarmJoinRequest(remote_addrs=(swarm.addr("m1"),), token=swarm.token(MANAGER)))
        written: list[str] = []
        is_over = False

        async def keep_writing(at: str) -> None:
            while not is_over:
                name = f"{at}-{len(written)}"
                await write(swarm, at, name)
                written.append(name)

        async with asyncio.TaskGroup() as group:
            for name in swarm.processes:
                group.create_task(keep_writing(name))
            for _ in range(3):
                wanted, old = len(written) + 6, swarm.leader
                await swarm.until(lambda wanted=wanted: len(written) >= wanted, "writes go on")
                swarm.manager(old).replica.transfer()
                await swarm.until(lambda old=old: swarm.leader not in ("", old), "another manager leads")
            is_over = True
        async with swarm.client() as client:
            assert sorted(config.spec.annotations.name for config in await client.list_configs()) == sorted(written)


async def test_a_stopping_manager_is_no_worker(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with SwarmHarness(tmp_path) as swarm:
        process = await swarm.init("m1")
        member, stop = process.member, process.member.stop
        stopped, may_end = asyncio.Event(), asyncio.Event()

        async def stop_slowly() -> None:
            await stop()
            stopped.set()
            await may_end.wait()

        monkeypatch.setattr(member, "stop", stop_slowly)
        stopping = asyncio.create_task(process.lifecycle.stop_member())
        await stopped.wait()
        async with swarm.client() as client:
            with pytest.raises(api.NotLeader, match="this manager is stopping: try again, or use another manager"):
                await client.create_service(a_service())
            assert (await client.node_process()).role is MANAGER
        may_end.set()
        await stopping


async def test_a_worker_says_so_also_while_it_stops(tmp_path: Path) -> None:
    async with SwarmHarness(tmp_path) as swarm:
        await swarm.init("m1")
        worker = await swarm.join("w1")
        async with swarm.client("w1") as client:
            with pytest.raises(api.Precondition, match="Worker nodes can't"):
                await client.create_service(a_service())
            await worker.lifecycle.stop_member()
            with pytest.raises(api.Precondition, match="Worker nodes can't"):
                await client.create_service(a_service())


async def test_a_manager_that_has_left_the_group_says_so(tmp_path: Path) -> None:
    async with SwarmHarness(tmp_path) as swarm:
        await start_managers(swarm, "m2")
        assert await swarm.processes["m2"].member.lifecycle.leave() == ""
        async with swarm.client("m2") as client:
            with pytest.raises(api.Precondition, match="not a swarm manager now: it leaves the swarm"):
                await client.create_service(a_service())
