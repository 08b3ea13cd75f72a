"""A burst of the runtime's events stalls no heartbeat, and loses no result."""

import asyncio

import pytest
from msgspec.structs import replace
from swarm_harness import SwarmHarness, a_service

from swarmlab import api
from swarmlab.edges.disk import WorkerStorage
from swarmlab.edges.loop_driver import FailureSignal
from swarmlab.own_cluster.daemon import paced_events


async def test_a_burst_is_spread_over_turns_in_order():
    handled, counts = [], []
    events = paced_events.PacedEvents(handled.append, FailureSignal())
    for number in range(250):
        events.put(number)
    for _ in range(4):
        counts.append(len(handled))
        await asyncio.sleep(0)
    assert (counts, handled) == ([0, 100, 200, 250], list(range(250)))
    assert not events._is_scheduled


@pytest.mark.parametrize("stops_tasks", [False, True])
async def test_a_result_that_waits_is_not_taken_for_a_shutdown(tmp_path, monkeypatch, stops_tasks):
    spec = a_service(1)
    command = ("sh", "-c", 'until [ -e "$0" ]; do sleep 0.02; done', str(tmp_path / "end"))
    spec = replace(spec, task=replace(spec.task, container=replace(spec.task.container, command=command)))
    async with SwarmHarness(tmp_path, "process") as swarm:
        worker = (await swarm.init()).member.worker
        async with swarm.client() as client:
            await client.create_service(spec)
        await swarm.until(lambda: swarm.running("m1"), "the task runs")
        [task_id] = swarm.running("m1")
        monkeypatch.setattr(paced_events, "EVENTS_PER_TURN", 0)
        (tmp_path / "end").touch()
        await swarm.until(lambda: any(hasattr(one, "operation") for one in worker._events._events), "its result waits")
        if stops_tasks:
            monkeypatch.undo()
            await worker.stop_tasks()
    storage = WorkerStorage(next(tmp_path.rglob("tasks.db")))
    states = [record.status.state for record in storage.task_records() if record.task.id == task_id]
    storage.close()
    assert states == ([] if stops_tasks else [api.TaskState.COMPLETE])
