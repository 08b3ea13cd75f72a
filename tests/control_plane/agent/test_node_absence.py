"""A node without its Engine, and one whose process restarts. The heartbeat period is one second."""

import pytest
from agents_harness import AgentsHarness

from swarmlab import api
from swarmlab.api.dispatcher import NO_ENGINE, RESTARTING
from swarmlab.control_plane.agent.exec import ControllerOperation, EngineChanged, Executed
from swarmlab.control_plane.manager.route_distributor import RelayReported
from swarmlab.framework.component import Received


@pytest.fixture
def harness():
    made = AgentsHarness(1, nodes=1)
    assigned = api.TaskStatus(state=api.TaskState.ASSIGNED)
    made.write(api.Create(api.Task(id="t1", node_id="n1", status=assigned, desired_state=api.TaskState.RUNNING)))
    made.run(2.3)
    return made


def status_after(harness, seconds):
    harness.run(seconds)
    status = harness.store.view.node("n1").status
    return status.state.name, status.message


def send_restart_heartbeat(harness, **fields):
    first = next(record.fields["session"] for record in harness.records if record.name == "session-opened")
    harness.assembly.post("dispatcher", Received("n1", api.HeartbeatRequest(first, is_restarting=True, **fields), 999))


def test_a_node_without_its_engine_goes_down_and_returns_with_it(harness):
    harness.workers["n1"].post(EngineChanged(answers=False))
    assert status_after(harness, 0.2) == ("DISCONNECTED", NO_ENGINE)
    harness.assembly.post("dispatcher", RelayReported("n1", (), None))
    assert status_after(harness, 0.2) == ("DISCONNECTED", NO_ENGINE)
    assert status_after(harness, 16) == ("DOWN", NO_ENGINE)
    harness.lead()
    assert status_after(harness, 60) == ("DOWN", NO_ENGINE)
    harness.workers["n1"].post(EngineChanged(answers=True))
    assert status_after(harness, 2) == ("READY", "")


def test_a_short_heartbeat_period_leaves_an_engine_its_time_to_restart(harness):
    for _ in range(2):
        harness.workers["n1"].post(EngineChanged(answers=False))
        assert status_after(harness, 14.8) == ("DISCONNECTED", NO_ENGINE)
        harness.workers["n1"].post(EngineChanged(answers=True))
        assert {status_after(harness, 0.05)[0] for _ in range(40)} == {"DISCONNECTED", "READY"}


def test_an_engine_that_keeps_crashing_does_not_keep_its_node_up(harness):
    for answers in [False, True] * 17:
        harness.workers["n1"].post(EngineChanged(answers))
        harness.run(0.5)
    assert status_after(harness, 0) == ("DOWN", NO_ENGINE)


def test_a_node_is_ready_again_in_the_commit_that_ends_its_tasks(harness):
    """Sooner, clients would be sent to dead tasks. Later, the successors could not start beside their volumes."""
    worker, seen = harness.workers["n1"], set()
    worker.post(EngineChanged(answers=False))
    harness.run(0.2)
    worker.post(EngineChanged(answers=True))
    worker.post(Executed("t1", ControllerOperation.WAIT, api.ExecutorError("ended", exit_code=0)))
    for _ in range(1000):
        seen.add((status_after(harness, 0.01)[0], harness.store.view.task("t1").status.state.name))
    assert seen == {("DISCONNECTED", "RUNNING"), ("READY", "FAILED")}


@pytest.mark.parametrize("has_new_leader", [False, True])
@pytest.mark.parametrize("end", ["return", "power", "engine"])
def test_the_heartbeats_of_a_restart_keep_a_node_from_going_down(harness, has_new_leader, end):
    harness.workers["n1"].kill(processes=False)
    if has_new_leader:
        harness.lead()
    for _ in range(45):
        send_restart_heartbeat(harness)
        assert status_after(harness, 1) == ("DISCONNECTED", RESTARTING)
    if end == "return":
        harness.workers["n1"].start()
        harness.run(1)
        send_restart_heartbeat(harness)
        assert status_after(harness, 0.2) == ("READY", "")
    elif end == "engine":
        send_restart_heartbeat(harness, lacks_engine=True)
        assert status_after(harness, 16.5) == ("DOWN", NO_ENGINE)
    else:
        assert status_after(harness, 2.5) == ("DOWN", "heartbeat failure")


def test_a_restart_counts_although_the_node_has_not_received_its_session_of_a_new_leader(harness):
    harness.lead()
    assert status_after(harness, 10) == ("READY", "")
    harness.workers["n1"].kill(processes=False)
    for _ in range(45):
        harness.run(1)
        send_restart_heartbeat(harness)
    assert status_after(harness, 1) == ("DISCONNECTED", RESTARTING)
