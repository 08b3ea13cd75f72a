"""Tests of global services, which have one task on each suitable node."""

from typing import Any

import pytest
from msgspec.structs import replace
from orchestrator_harness import OrchestratorHarness, a_spec, image_of

from swarmlab.api import (
    SECOND,
    Availability,
    Delete,
    Duration,
    FailureAction,
    NodeId,
    NodeState,
    RestartCondition,
    RestartPolicy,
    ServiceId,
    Task,
    TaskState,
    UpdateConfig,
    UpdateOrder,
)

S = SECOND


def with_service(*names: str, **spec: Any) -> tuple[OrchestratorHarness, ServiceId]:
    harness = OrchestratorHarness(names or ("n1", "n2", "n3"))
    harness.rejected = {"bad"}
    service = harness.create(a_spec("agent", mode="global", **spec))
    harness.run(20)
    return harness, service


def nodes(harness: OrchestratorHarness, service: ServiceId) -> list[str]:
    return sorted(f"{task.node_id} {image_of(task)}" for task in harness.running(service))


def change(harness: OrchestratorHarness, service: ServiceId, image: str) -> None:
    spec = harness.service(service).spec
    assert spec.task.container is not None
    harness.update(service, replace(spec, task=replace(spec.task, container=replace(spec.task.container, image=image))))


def state(harness: OrchestratorHarness, service: ServiceId) -> str:
    status = harness.service(service).update_status
    return status.state.name if status is not None else "none"


def test_every_node_gets_one_task_bound_to_it() -> None:
    harness, agent = with_service("n1", "n2")
    assert harness.shape(agent) == [
        (0, "n1", "v1", "RUNNING", "RUNNING"),
        (0, "n2", "v1", "RUNNING", "RUNNING"),
    ]
    assert harness.records("created") == [{"service": agent, "name": "agent", "tasks": 2}]


def test_a_node_that_joins_gets_its_task() -> None:
    harness, agent = with_service("n1")
    harness.add_node("n2", state=NodeState.UNKNOWN)
    harness.run(1)
    harness.up("n2")
    harness.run(1)
    assert nodes(harness, agent) == ["n1 v1", "n2 v1"]


@pytest.mark.parametrize("away", ["down", "drain"])
def test_a_node_that_is_away_has_none_and_gets_one_when_it_is_back(away: str) -> None:
    harness, agent = with_service("n1", "n2")
    getattr(harness, away)("n1")
    harness.run(0.02)
    assert {task.desired_state for task in harness.tasks(agent) if task.node_id == "n1"} == {TaskState.SHUTDOWN}
    harness.run(30)
    assert nodes(harness, agent) == ["n2 v1"]
    harness.up("n1")
    harness.availability("n1", Availability.ACTIVE)
    harness.run(2)
    assert nodes(harness, agent) == ["n1 v1", "n2 v1"]


def test_the_tasks_of_a_removed_node_are_deleted() -> None:
    harness, agent = with_service("n1", "n2")
    harness.remove_node("n1")
    harness.run(1)
    assert [task.node_id for task in harness.tasks(agent)] == ["n2"]


def test_a_paused_node_keeps_its_task_and_gets_no_other() -> None:
    harness, agent = with_service("n1", "n2")
    harness.availability("n1", Availability.PAUSE)
    change(harness, agent, "v2")
    harness.run(20)
    assert (nodes(harness, agent), state(harness, agent)) == (["n1 v1", "n2 v2"], "COMPLETED")
    harness.end(next(task for task in harness.running(agent) if task.node_id == "n1"))
    harness.run(20)
    assert nodes(harness, agent) == ["n2 v2"]
    harness.availability("n1", Availability.ACTIVE)
    harness.run(2)
    assert nodes(harness, agent) == ["n1 v2", "n2 v2"]


def test_a_node_that_missed_an_update_is_brought_up_to_date_when_it_takes_tasks_again() -> None:
    harness, agent = with_service("n1", "n2")
    harness.availability("n1", Availability.PAUSE)
    change(harness, agent, "v2")
    harness.run(20)
    harness.availability("n1", Availability.ACTIVE)
    harness.run(2)
    assert nodes(harness, agent) == ["n1 v2", "n2 v2"]
    assert state(harness, agent) == "COMPLETED"


def test_a_paused_update_is_not_carried_on_by_a_node() -> None:
    harness, agent = with_service("n1", "n2", "n3")
    harness.availability("n3", Availability.PAUSE)
    change(harness, agent, "bad")
    harness.run(20)
    assert (nodes(harness, agent), state(harness, agent)) == (["n1 v1", "n2 v1", "n3 v1"], "PAUSED")
    harness.availability("n3", Availability.ACTIVE)
    harness.label("n2", color="blue")
    harness.run(20)
    assert nodes(harness, agent) == ["n1 v1", "n2 v1", "n3 v1"]


def test_a_node_event_does_not_disturb_an_update_in_progress() -> None:
    harness, agent = with_service("n1", "n2", "n3", update=UpdateConfig(parallelism=1, delay=Duration(5 * S)))
    change(harness, agent, "v2")
    harness.run(2)
    harness.label("n3", color="blue")
    harness.add_node("n4")
    harness.run(1)
    assert nodes(harness, agent) == ["n1 v2", "n2 v1", "n3 v1", "n4 v2"]
    harness.run(30)
    assert (nodes(harness, agent), state(harness, agent)) == (["n1 v2", "n2 v2", "n3 v2", "n4 v2"], "COMPLETED")


def test_constraints_choose_the_nodes() -> None:
    harness = OrchestratorHarness(["n1", "n2"])
    harness.label("n1", zone="a")
    agent = harness.create(a_spec("agent", mode="global", constraints=("node.labels.zone == a",)))
    harness.run(2)
    assert nodes(harness, agent) == ["n1 v1"]
    harness.label("n2", zone="a")
    harness.run(2)
    assert nodes(harness, agent) == ["n1 v1", "n2 v1"]
    harness.label("n1", zone="b")
    harness.run(2)
    assert nodes(harness, agent) == ["n2 v1"]
    harness.label("n1", zone="a")
    harness.run(2)
    assert nodes(harness, agent) == ["n1 v1", "n2 v1"]


def test_other_constraints_stop_tasks_where_they_do_not_hold_and_touch_no_other() -> None:
    harness, agent = with_service("n1", "n2")
    harness.label("n1", zone="a")
    before = {task.id for task in harness.running(agent) if task.node_id == "n1"}
    harness.update(agent, a_spec("agent", mode="global", constraints=("node.labels.zone == a",)))
    harness.run(5)
    assert {task.id for task in harness.running(agent)} == before


def test_failed_tasks_are_restarted_on_their_node_within_the_policy() -> None:
    rule = RestartPolicy(condition=RestartCondition.ANY, delay=Duration(S), max_attempts=2)
    harness, agent = with_service("n1", "n2", restart=rule)
    for _ in range(3):
        harness.end(next(task for task in harness.running(agent) if task.node_id == "n1"))
        harness.run(3)
    assert nodes(harness, agent) == ["n2 v1"]
    assert len([task for task in harness.tasks(agent) if task.node_id == "n1"]) == 3


def test_a_node_that_comes_and_goes_uses_up_no_attempts() -> None:
    rule = RestartPolicy(condition=RestartCondition.ON_FAILURE, delay=Duration(S), max_attempts=1)
    harness, agent = with_service("n1", restart=rule)
    for _ in range(4):
        harness.down("n1")
        harness.run(5)
        harness.up("n1")
        harness.run(5)
        assert nodes(harness, agent) == ["n1 v1"]


def test_a_task_that_the_user_removes_is_made_again() -> None:
    harness, agent = with_service("n1")
    harness.commit(Delete(Task, harness.running(agent)[0].id))
    harness.run(1)
    assert nodes(harness, agent) == ["n1 v1"]


@pytest.mark.parametrize("order", list(UpdateOrder))
def test_updates_go_node_by_node(order: UpdateOrder) -> None:
    harness, agent = with_service(update=UpdateConfig(parallelism=1, order=order))
    change(harness, agent, "v2")
    seen = []
    for _ in range(60):
        harness.run(0.05)
        if not seen or seen[-1] != nodes(harness, agent):
            seen.append(nodes(harness, agent))
    least = 2 if order == UpdateOrder.STOP_FIRST else 3
    assert min(map(len, seen)) == least
    assert seen[-1] == ["n1 v2", "n2 v2", "n3 v2"]
    harness.run(10)
    assert state(harness, agent) == "COMPLETED"


def test_a_failing_update_rolls_back() -> None:
    harness, agent = with_service(update=UpdateConfig(parallelism=1, failure_action=FailureAction.ROLLBACK))
    change(harness, agent, "bad")
    harness.run(30)
    assert (nodes(harness, agent), state(harness, agent)) == (["n1 v1", "n2 v1", "n3 v1"], "ROLLBACK_COMPLETED")


def test_an_update_goes_on_when_a_node_is_lost_in_the_middle() -> None:
    harness, agent = with_service(update=UpdateConfig(parallelism=1))
    harness.start_time = Duration(3 * S)
    change(harness, agent, "v2")
    harness.run(1)
    harness.down("n1")
    harness.run(30)
    assert (nodes(harness, agent), state(harness, agent)) == (["n2 v2", "n3 v2"], "COMPLETED")


def test_defect_13_a_node_event_judges_each_service_by_its_own_tasks() -> None:
    """A service whose tasks must not be restarted has no effect on the tasks of another one."""
    harness = OrchestratorHarness(["n1"])
    once = harness.create(a_spec("once", mode="global", restart=RestartPolicy(condition=RestartCondition.NONE)))
    always = harness.create(a_spec("always", mode="global"))
    harness.run(2)
    harness.end(harness.running(once)[0], TaskState.COMPLETE)
    [task] = harness.running(always)
    harness.down("n1")
    harness.run(1)
    harness.up("n1")
    harness.run(3)
    assert nodes(harness, always) == ["n1 v1"]
    assert harness.running(always)[0].id != task.id
    assert harness.shape(once) == [(0, "n1", "v1", "COMPLETE", "SHUTDOWN")]
    harness.label("n1", color="blue")
    harness.run(3)
    assert harness.shape(once) == [(0, "n1", "v1", "COMPLETE", "SHUTDOWN")]


def test_a_new_leader_finds_missing_and_superfluous_tasks() -> None:
    harness, agent = with_service("n1", "n2")
    harness.leaderless = True
    harness.add_node("n3")
    harness.drain("n1")
    harness.leaderless = False
    harness.become_leader()
    harness.run(2)
    assert nodes(harness, agent) == ["n2 v1", "n3 v1"]


def test_a_removed_service_leaves_nothing() -> None:
    harness, agent = with_service("n1", "n2")
    harness.remove(agent)
    harness.run(2)
    assert harness.view.tasks() == ()
    harness.label("n1", color="blue")
    harness.run(2)
    assert harness.view.tasks_on(NodeId("n1")) == ()
