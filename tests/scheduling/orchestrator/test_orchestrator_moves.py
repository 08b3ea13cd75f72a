"""Tests of moves: their order, their results, and their progress under a new leader."""

from typing import Any

import pytest
from msgspec.structs import replace
from orchestrator_harness import OrchestratorHarness, a_spec, image_of

from swarmlab.api import (
    SECOND,
    Availability,
    ContainerSpec,
    Delete,
    Duration,
    NodeId,
    RestartCondition,
    RestartPolicy,
    ServiceId,
    Task,
    TaskId,
    TaskState,
    Update,
    UpdateConfig,
    UpdateOrder,
)
from swarmlab.plugin import Move
from swarmlab.scheduling.moves import MOVE_FROM, MOVE_REASON, MOVE_SINCE, MOVE_TO, running_since

S = SECOND


def with_empty_node(replicas: int = 2, **spec: Any) -> tuple[OrchestratorHarness, ServiceId]:
    """Return a service with all tasks on n1, and an empty n2."""
    harness = OrchestratorHarness(["n1"])
    web = harness.create(a_spec(replicas=replicas, **spec))
    harness.run(20)
    harness.add_node("n2")
    return harness, web


def nodes(harness: OrchestratorHarness, web: ServiceId) -> str:
    found: dict[int, list[str]] = {task.slot: [] for task in harness.tasks(web)}
    for task in harness.running(web):
        found[task.slot].append(task.node_id)
    return " ".join("+".join(found[slot]) or "-" for slot in sorted(found))


def outcomes(harness: OrchestratorHarness) -> list[tuple[str, str]]:
    return [
        (event, fields["why"]) for event, fields in harness.log if event in ("moved", "move-failed", "move-cancelled")
    ]


def move_tasks(harness: OrchestratorHarness, web: ServiceId) -> tuple[Task, Task]:
    [new] = [task for task in harness.tasks(web) if MOVE_FROM in task.annotations.labels]
    old = harness.view.task(TaskId(new.annotations.labels[MOVE_FROM]))
    assert old is not None
    return new, old


def test_a_move_starts_the_new_task_and_then_stops_the_old_one() -> None:
    harness, web = with_empty_node(2)
    first, second = harness.running(web)
    harness.start_time = Duration(S)
    begun = harness.now
    harness.move(first, "n2", "n2 is empty")
    new, old = move_tasks(harness, web)
    assert old == first
    assert (new.slot, new.desired_state, new.annotations.labels) == (
        1,
        TaskState.RUNNING,
        {MOVE_FROM: first.id, MOVE_TO: "n2", MOVE_REASON: "n2 is empty", MOVE_SINCE: str(running_since(first))},
    )
    harness.run(1)
    assert nodes(harness, web) == "n1 n1"
    harness.run(1)
    assert nodes(harness, web) == "n2 n1"
    assert harness.view.task(second.id) == second
    [record] = harness.records("moved")
    assert record == {
        "service": web,
        "slot": 1,
        "task": first.id,
        "new_task": new.id,
        "from": "n1",
        "to": "n2",
        "reason": "n2 is empty",
        "why": "",
        "seconds": record["seconds"],
    }
    assert 1 <= record["seconds"] <= (harness.now - begun) / S
    assert harness.records("restarted") == []
    assert harness.records("move-begun") == [
        {
            "service": web,
            "slot": 1,
            "task": first.id,
            "new_task": new.id,
            "from": "n1",
            "to": "n2",
            "reason": "n2 is empty",
        }
    ]


def test_a_moved_task_can_be_moved_again_and_restarts_like_any_other() -> None:
    harness, web = with_empty_node(1)
    harness.move(harness.running(web)[0], "n2")
    harness.run(2)
    harness.move(harness.running(web)[0], "n1")
    harness.run(2)
    assert nodes(harness, web) == "n1"
    harness.end(harness.running(web)[0])
    harness.run(10)
    [task] = harness.running(web)
    assert task.annotations.labels == {}
    assert [event for event, _ in outcomes(harness)] == ["moved", "moved"]


def test_several_moves_at_once_and_one_for_each_slot() -> None:
    harness, web = with_empty_node(4)
    first, second, *_ = harness.running(web)
    harness.add_node("n3")
    harness.request_moves(
        Move(first.id, NodeId("n2"), "a"), Move(second.id, NodeId("n3"), "b"), Move(first.id, NodeId("n3"), "c")
    )
    harness.run(2)
    assert nodes(harness, web) == "n2 n3 n1 n1"
    assert outcomes(harness) == [
        ("move-cancelled", "its slot has another task already"),
        ("moved", ""),
        ("moved", ""),
    ]


@pytest.mark.parametrize("end", ["fails", "rejected", "lost", "removed", "drained"])
def test_the_old_task_stays_if_the_new_one_fails(end: str) -> None:
    harness, web = with_empty_node(2)
    first = harness.running(web)[0]
    harness.start_time = Duration(5 * S)
    harness.move(first, "n2")
    harness.run(1)
    new, _ = move_tasks(harness, web)
    if end == "fails":
        harness.end(new)
    elif end == "rejected":
        harness.end(new, TaskState.REJECTED, "no such image")
    elif end == "lost":
        harness.down("n2")
    elif end == "removed":
        harness.remove_node("n2")
    else:
        harness.drain("n2")
    harness.run(30)
    assert nodes(harness, web) == "n1 n1"
    assert harness.running(web)[0] == first
    assert outcomes(harness) == [
        (
            "move-failed",
            {
                "fails": "FAILED: exit 1",
                "rejected": "REJECTED: no such image",
                "lost": "the target node was lost",
                "removed": "the target node was lost",
                "drained": "the target node was lost",
            }[end],
        )
    ]
    assert harness.records("restarted") == []
    if end != "lost":
        assert harness.view.task(new.id) is None


def test_the_scheduler_drops_a_move_whose_target_does_not_suit() -> None:
    harness, web = with_empty_node(1)
    harness.availability("n2", Availability.ACTIVE)
    first = harness.running(web)[0]
    harness.move(first, "n2")
    harness.down("n2")
    harness.run(5)
    assert nodes(harness, web) == "n1"
    assert [event for event, _ in outcomes(harness)] == ["move-cancelled"]
    assert [task.id for task in harness.tasks(web)] == [first.id]


def test_a_move_that_takes_too_long_is_given_up() -> None:
    harness, web = with_empty_node(1)
    harness.unplaceable = {"v1"}
    harness.move(harness.running(web)[0], "n2")
    harness.run(599)
    assert len(harness.tasks(web)) == 2
    harness.run(2)
    assert outcomes(harness) == [("move-failed", "the new task did not run in time")]
    assert nodes(harness, web) == "n1"


def test_the_new_task_takes_over_when_the_old_one_fails_first() -> None:
    harness, web = with_empty_node(1)
    first = harness.running(web)[0]
    harness.start_time = Duration(3 * S)
    harness.move(first, "n2")
    harness.run(1)
    harness.end(first)
    harness.run(3)
    assert nodes(harness, web) == "n2"
    assert outcomes(harness) == [("move-cancelled", "the old task ended, or lost its node, first")]
    assert len(harness.tasks(web)) == 2


def test_the_new_task_goes_too_when_the_old_one_ended_for_good() -> None:
    harness, web = with_empty_node(1, restart=RestartPolicy(condition=RestartCondition.ON_FAILURE))
    first = harness.running(web)[0]
    harness.start_time = Duration(3 * S)
    harness.move(first, "n2")
    harness.run(1)
    harness.end(first, TaskState.COMPLETE)
    harness.run(30)
    assert harness.shape(web) == [(1, "n1", "v1", "COMPLETE", "SHUTDOWN")]


def test_an_update_cancels_the_move() -> None:
    harness, web = with_empty_node(2, update=UpdateConfig(parallelism=1, order=UpdateOrder.START_FIRST))
    harness.start_time = Duration(3 * S)
    harness.move(harness.running(web)[0], "n2")
    harness.run(1)
    harness.update(web, a_spec(replicas=2, image="v2"))
    harness.run(30)
    assert {image_of(task) for task in harness.running(web)} == {"v2"}
    assert len(harness.running(web)) == 2
    assert outcomes(harness) == [("move-cancelled", "the service was updated")]


def test_scaling_down_cancels_the_moves_of_the_service() -> None:
    harness, web = with_empty_node(4)
    harness.start_time = Duration(3 * S)
    harness.move(harness.running(web)[0], "n2")
    harness.move(harness.running(web)[3], "n2")
    harness.run(1)
    harness.scale(web, 3)
    harness.run(10)
    assert nodes(harness, web) == "n1 n1 n1"
    assert sorted(outcomes(harness)) == [
        ("move-cancelled", "the service was scaled down"),
        ("move-cancelled", "the slot was removed"),
    ]


def test_a_move_does_not_make_its_slot_go_first_when_scaling_down() -> None:
    harness, web = with_empty_node(4)
    first = harness.running(web)[0]
    harness.start_time = Duration(3 * S)
    harness.move(first, "n2")
    harness.run(1)
    harness.scale(web, 3)
    harness.run(10)
    assert [task.slot for task in harness.running(web)] == [1, 2, 3]
    assert harness.running(web)[0] == first
    assert outcomes(harness) == [("move-cancelled", "the service was scaled down")]


def test_scaling_up_lets_a_move_go_on() -> None:
    harness, web = with_empty_node(1)
    harness.start_time = Duration(3 * S)
    harness.move(harness.running(web)[0], "n2")
    harness.run(1)
    harness.scale(web, 2)
    harness.run(10)
    assert outcomes(harness) == [("moved", "")]
    assert len(harness.running(web)) == 2


def test_a_removed_service_ends_its_moves() -> None:
    harness, web = with_empty_node(2)
    harness.start_time = Duration(3 * S)
    harness.move(harness.running(web)[0], "n2")
    harness.run(1)
    harness.remove(web)
    harness.run(5)
    assert harness.view.tasks() == ()


def test_a_move_goes_on_under_a_new_leader() -> None:
    harness, web = with_empty_node(2)
    harness.start_time = Duration(3 * S)
    harness.move(harness.running(web)[0], "n2")
    for _ in range(60):
        harness.run(0.1)
        harness.become_leader()
    assert nodes(harness, web) == "n2 n1"
    assert outcomes(harness) == [("moved", "")]


def test_a_new_leader_sees_that_the_new_task_failed_meanwhile() -> None:
    harness, web = with_empty_node(1)
    harness.start_time = Duration(3 * S)
    first = harness.running(web)[0]
    harness.move(first, "n2")
    harness.run(1)
    harness.leaderless = True
    harness.end(move_tasks(harness, web)[0])
    harness.leaderless = False
    harness.become_leader()
    harness.run(5)
    assert harness.running(web) == [first]
    assert outcomes(harness) == [("move-failed", "FAILED: exit 1")]


def test_moves_do_not_count_as_attempts() -> None:
    rule = RestartPolicy(condition=RestartCondition.ANY, delay=Duration(S), max_attempts=1)
    harness, web = with_empty_node(1, restart=rule)
    for target in ("n2", "n1", "n2"):
        harness.move(harness.running(web)[0], target)
        harness.run(2)
    harness.end(harness.running(web)[0])
    harness.run(5)
    assert len(harness.running(web)) == 1
    harness.end(harness.running(web)[0])
    harness.run(5)
    assert harness.running(web) == []


def _with_image(harness: OrchestratorHarness, web: ServiceId, image: str) -> None:
    spec = harness.service(web).spec
    harness.update(web, replace(spec, task=replace(spec.task, container=ContainerSpec(image=image))))


def test_what_cannot_be_moved_is_refused_with_a_reason() -> None:
    harness, web = with_empty_node(2)
    everywhere = harness.create(a_spec("all", mode="global"))
    harness.run(5)
    first, second = harness.running(web)
    on_all = harness.running(everywhere)[0]
    harness.move(on_all, "n2")
    harness.move(first, "n1")
    harness.move(first, "n9")
    harness.drain("n2")
    harness.move(first, "n2")
    harness.availability("n2", Availability.ACTIVE)
    harness.end(second)
    harness.move(second, "n2")
    harness.commit(Delete(Task, second.id))
    harness.move(second, "n2")
    assert outcomes(harness) == [
        ("move-cancelled", "only tasks of replicated services are moved"),
        ("move-cancelled", "the task is there already"),
        ("move-cancelled", "the target takes no tasks"),
        ("move-cancelled", "the target takes no tasks"),
        ("move-cancelled", "the task is FAILED, wanted SHUTDOWN"),
        ("move-cancelled", "the task is gone"),
    ]
    assert harness.records("move-begun") == []
    harness.rejected = {"bad"}
    _with_image(harness, web, "bad")
    harness.move(first, "n2")
    assert outcomes(harness)[-1] == ("move-cancelled", "the service is being updated")


def test_nothing_moves_while_its_service_is_updated_or_waits_for_it() -> None:
    harness, web = with_empty_node(2, update=UpdateConfig(parallelism=1))
    harness.rejected = {"bad"}
    second = harness.running(web)[1]
    _with_image(harness, web, "bad")
    harness.move(second, "n2")
    harness.run(10)
    harness.move(second, "n2")
    assert outcomes(harness) == [("move-cancelled", "the service is being updated")] * 2


def test_a_requested_move_waits_for_pending_changes() -> None:
    harness, web = with_empty_node(1)
    first = harness.running(web)[0]
    harness.leaderless = True
    harness.commit(Update(replace(first, desired_state=TaskState.SHUTDOWN)))
    harness.leaderless = False
    harness.become_leader()
    harness.move(first, "n2")
    assert outcomes(harness) == [("move-cancelled", "the task is RUNNING, wanted SHUTDOWN")]


# --- stop-first

STOP_FIRST = UpdateConfig(order=UpdateOrder.STOP_FIRST)


def healthy(harness: OrchestratorHarness, web: ServiceId) -> int:
    return len(harness.running(web))


def test_a_stop_first_move_prepares_the_new_task_before_it_stops_the_old_one() -> None:
    """The two never run at the same time. The gap is one stop and one start, since the new task was prepared before."""
    harness, web = with_empty_node(2, update=STOP_FIRST)
    first, second = harness.running(web)
    harness.prepare_time, harness.start_time, harness.stop_time = Duration(4 * S), Duration(S), Duration(S)
    harness.move(first, "n2")
    new, _ = move_tasks(harness, web)
    assert new.desired_state == TaskState.READY
    seen = []
    for _ in range(10):
        seen.append(nodes(harness, web))
        harness.run(1)
    assert "n1+n2 n1" not in seen
    assert seen.count("- n1") <= 3, seen
    assert seen[3] == "n1 n1"
    assert nodes(harness, web) == "n2 n1"
    assert harness.view.task(second.id) == second
    assert outcomes(harness) == [("moved", "")]


def test_a_stop_first_move_whose_new_task_cannot_be_prepared_leaves_the_old_one_alone() -> None:
    harness, web = with_empty_node(2, update=STOP_FIRST)
    first, second = harness.running(web)
    harness.prepare_time = Duration(4 * S)
    harness.move(first, "n2")
    harness.run(1)
    harness.end(move_tasks(harness, web)[0], TaskState.REJECTED, "no such image")
    harness.run(5)
    assert nodes(harness, web) == "n1 n1"
    assert harness.running(web) == [first, second]
    assert outcomes(harness) == [("move-failed", "REJECTED: no such image")]


def test_stop_first_moves_of_a_service_switch_one_after_the_other() -> None:
    """At most one replica is missing, however many new tasks are ready."""
    harness, web = with_empty_node(4, update=STOP_FIRST)
    harness.start_time = harness.stop_time = Duration(2 * S)
    tasks = harness.running(web)
    for task in tasks:
        harness.move(task, "n2")
    least = 4
    for _ in range(60):
        harness.run(0.5)
        least = min(least, healthy(harness, web))
    assert least == 3
    assert nodes(harness, web) == "n2 n2 n2 n2"
    assert outcomes(harness) == [("moved", "")] * 4


def test_a_stop_first_move_waits_while_a_replica_is_missing() -> None:
    harness, web = with_empty_node(
        3, update=STOP_FIRST, restart=RestartPolicy(condition=RestartCondition.ANY, delay=Duration(20 * S))
    )
    first, second, third = harness.running(web)
    harness.end(third)
    harness.run(1)
    harness.move(first, "n2")
    harness.run(10)
    assert nodes(harness, web).startswith("n1 n1")
    harness.run(30)
    assert nodes(harness, web).startswith("n2 n1")
    assert harness.view.task(second.id) == second


def test_two_tasks_switch_at_once_if_two_may_be_unavailable() -> None:
    harness, web = with_empty_node(4, update=STOP_FIRST, labels={"swarmlab.rebalance.max-unavailable": "2"})
    harness.start_time = harness.stop_time = Duration(2 * S)
    for task in harness.running(web):
        harness.move(task, "n2")
    least = 4
    for _ in range(40):
        harness.run(0.5)
        least = min(least, healthy(harness, web))
    assert least == 2
    assert nodes(harness, web) == "n2 n2 n2 n2"


def test_the_label_of_the_order_wins_over_that_of_updates() -> None:
    harness, web = with_empty_node(2, update=STOP_FIRST, labels={"swarmlab.rebalance.order": "start-first"})
    harness.start_time = Duration(2 * S)
    harness.move(harness.running(web)[0], "n2")
    assert move_tasks(harness, web)[0].desired_state == TaskState.RUNNING


def test_a_new_leader_goes_on_with_a_stop_first_move() -> None:
    harness, web = with_empty_node(2, update=STOP_FIRST)
    harness.prepare_time = Duration(4 * S)
    harness.move(harness.running(web)[0], "n2")
    harness.run(2)
    harness.become_leader()
    harness.run(20)
    assert nodes(harness, web) == "n2 n1"
    assert outcomes(harness) == [("moved", "")]


def test_an_update_in_the_middle_of_a_stop_first_move() -> None:
    """While the old task stops, the new one is given up too, and the slot gets a task of the new spec."""
    harness, web = with_empty_node(2, update=STOP_FIRST)
    harness.start_time = harness.stop_time = Duration(5 * S)
    harness.move(harness.running(web)[0], "n2")
    harness.run(2)
    harness.update(web, a_spec(replicas=2, image="v2"))
    harness.run(40)
    assert {image_of(task) for task in harness.running(web)} == {"v2"}
    assert len(harness.running(web)) == 2
    assert outcomes(harness) == [("move-cancelled", "it was given up before it ran")]
