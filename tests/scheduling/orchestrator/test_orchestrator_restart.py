"""Tests of restarts: whether and when an ended task is replaced."""

import pytest
from msgspec.structs import replace
from orchestrator_harness import OrchestratorHarness, a_spec

from swarmlab.api import (
    MINUTE,
    SECOND,
    Annotations,
    Availability,
    Changes,
    Create,
    Duration,
    Instant,
    Meta,
    NodeId,
    NodeSpec,
    NodeState,
    NodeStatus,
    RestartCondition,
    RestartPolicy,
    ServiceId,
    Task,
    TaskId,
    TaskSpec,
    TaskState,
    TaskStatus,
    Version,
)
from swarmlab.api import Node as ApiNode
from swarmlab.framework.store import EMPTY, Snapshot, apply
from swarmlab.scheduling.facts.task_states import newest_task
from swarmlab.scheduling.orchestrator.slots import may_restart, restart_attempts, restart_delay, restart_time

ANY, ON_FAILURE, NONE = RestartCondition.ANY, RestartCondition.ON_FAILURE, RestartCondition.NONE
S = SECOND


def policy(
    condition: RestartCondition = ANY, *, delay: int | None = None, most: int = 0, window: int | None = None
) -> RestartPolicy:
    return RestartPolicy(
        condition=condition,
        delay=None if delay is None else Duration(delay),
        max_attempts=most,
        window=None if window is None else Duration(window),
    )


def a_task(
    born: int,
    state: TaskState = TaskState.RUNNING,
    *,
    ended: int = 0,
    desired: TaskState = TaskState.RUNNING,
    restart: RestartPolicy | None = None,
    node: str = "n1",
    version: int = 1,
) -> Task:
    """Return a task. Times are in seconds, and its creation time is its name."""
    return Task(
        id=TaskId(f"t{born:03d}"),
        meta=Meta(created_at=Instant(born * S)),
        service_id=ServiceId("web"),
        slot=1,
        node_id=NodeId(node),
        spec=TaskSpec(restart=restart),
        spec_version=Version(version),
        status=TaskStatus(state=state, applied_at=Instant(ended * S) if ended else None),
        desired_state=desired,
    )


def failed(born: int, ended: int, **fields: RestartPolicy) -> Task:
    return a_task(born, TaskState.FAILED, ended=ended, desired=TaskState.SHUTDOWN, **fields)


def a_view(state: NodeState = NodeState.READY, availability: Availability = Availability.ACTIVE) -> Snapshot:
    node = ApiNode(
        id=NodeId("n1"),
        spec=NodeSpec(annotations=Annotations(), availability=availability),
        status=NodeStatus(state=state),
    )
    return apply(EMPTY, Changes.atomic(Create(node)).groups, Instant(1), 1).snapshot


@pytest.mark.parametrize(
    ("restart", "state", "job", "expected"),
    [
        (None, TaskState.COMPLETE, False, True),
        (policy(ANY), TaskState.COMPLETE, False, True),
        (policy(ANY), TaskState.COMPLETE, True, False),
        (policy(ANY), TaskState.FAILED, True, True),
        (policy(ON_FAILURE), TaskState.COMPLETE, False, False),
        (policy(ON_FAILURE), TaskState.FAILED, False, True),
        (policy(ON_FAILURE), TaskState.REJECTED, False, True),
        (policy(ON_FAILURE), TaskState.RUNNING, False, True),
        (policy(NONE), TaskState.FAILED, False, False),
        (policy(NONE), TaskState.RUNNING, False, False),
    ],
)
def test_the_condition_decides(restart: RestartPolicy | None, state: TaskState, job: bool, expected: bool) -> None:
    task = a_task(10, state, ended=20, restart=restart)
    assert may_restart(task, [task], job=job) is expected


def test_each_task_after_one_that_ended_without_shutdown_is_an_attempt() -> None:
    rule = policy(most=2)
    slot = [failed(10, 11, restart=rule), failed(12, 13, restart=rule), failed(14, 15, restart=rule)]
    assert [restart_attempts(task, slot, rule) for task in slot] == [0, 1, 2]
    assert [may_restart(task, slot) for task in slot] == [True, True, False]


def test_the_successor_of_a_task_that_was_shut_down_is_no_attempt() -> None:
    rule = policy(most=1)
    slot = [
        a_task(10, TaskState.SHUTDOWN, ended=11, desired=TaskState.SHUTDOWN, restart=rule),
        a_task(12, TaskState.ORPHANED, ended=13, desired=TaskState.SHUTDOWN, restart=rule),
        failed(14, 15, restart=rule),
    ]
    assert restart_attempts(slot[2], slot, rule) == 0


def test_tasks_of_other_spec_versions_and_tasks_to_be_removed_do_not_count() -> None:
    rule = policy(most=1)
    slot = [
        a_task(10, TaskState.FAILED, ended=11, desired=TaskState.SHUTDOWN, version=0, restart=rule),
        failed(12, 13, restart=rule),
        a_task(14, TaskState.FAILED, ended=15, desired=TaskState.REMOVE, restart=rule),
        a_task(16, restart=rule),
    ]
    assert restart_attempts(slot[1], slot, rule) == 0
    assert restart_attempts(slot[3], slot, rule) == 1


def test_tasks_of_other_runs_of_a_job_do_not_count() -> None:
    rule = policy(most=1)
    slot = [
        replace(failed(born, born + 1, restart=rule), job_iteration=Version(run))
        for born, run in ((10, 1), (12, 2), (14, 2))
    ]
    assert [restart_attempts(task, slot, rule) for task in slot] == [0, 0, 1]


def test_attempts_before_the_window_are_forgotten() -> None:
    rule = policy(most=2, window=10 * S)
    slot = [failed(born, born + 1, restart=rule) for born in (10, 12, 30, 32)]
    assert [restart_attempts(task, slot, rule) for task in slot] == [0, 1, 1, 2]
    assert may_restart(slot[2], slot)
    assert not may_restart(slot[3], slot)


def test_a_restart_waits_for_the_delay_of_its_policy() -> None:
    new = a_task(20, desired=TaskState.READY, restart=policy(delay=7 * S))
    assert restart_delay(new, failed(10, 20), a_view()) == 7 * S
    assert restart_delay(new, a_task(10, TaskState.ORPHANED, ended=19), a_view()) == 7 * S
    assert restart_delay(a_task(20, desired=TaskState.READY), failed(10, 20), a_view()) == 5 * S


def test_the_replacement_of_a_live_task_has_no_delay() -> None:
    new = a_task(20, desired=TaskState.READY)
    assert restart_delay(new, a_task(10, desired=TaskState.SHUTDOWN), a_view()) == 0
    assert restart_delay(new, a_task(10, TaskState.SHUTDOWN, ended=21, desired=TaskState.SHUTDOWN), a_view()) == 0
    assert restart_delay(new, failed(10, 21), a_view()) == 0


def test_a_replacement_waits_after_a_lost_node_but_not_after_a_drained_one() -> None:
    new = a_task(20, desired=TaskState.READY)
    old = a_task(10, desired=TaskState.SHUTDOWN)
    assert restart_delay(new, old, a_view(NodeState.DOWN)) == 5 * S
    assert restart_delay(new, old, EMPTY) == 5 * S
    assert restart_delay(new, failed(10, 15), a_view(availability=Availability.DRAIN)) == 0


def test_without_history_the_delay_holds() -> None:
    assert restart_delay(a_task(20, desired=TaskState.READY), None, EMPTY) == 5 * S


def test_the_start_waits_for_the_old_task_to_stop_a_minute_at_most() -> None:
    old = a_task(10, desired=TaskState.SHUTDOWN)
    new = a_task(20, desired=TaskState.READY, node="")
    assert restart_time(new, [old, new], a_view()) == 20 * S + MINUTE
    assert restart_time(new, [old, new], a_view(NodeState.DOWN)) == 25 * S
    slow = a_task(20, desired=TaskState.READY, node="", restart=policy(delay=2 * MINUTE))
    older = failed(5, 6)
    assert restart_time(slow, [old, older, slow], a_view()) == 20 * S + MINUTE
    assert restart_time(slow, [older, slow], a_view()) == 20 * S + 2 * MINUTE


@pytest.mark.parametrize("name", ["a", "z"])
def test_a_task_that_was_given_up_in_the_instant_of_the_old_one_does_not_shorten_the_delay(name: str) -> None:
    old = a_task(10, desired=TaskState.SHUTDOWN)
    given_up = replace(a_task(10, TaskState.SHUTDOWN, desired=TaskState.SHUTDOWN, node=""), id=TaskId(name))
    new = a_task(20, desired=TaskState.READY, node="")
    assert restart_time(new, [old, given_up, new], a_view(NodeState.DOWN)) == 25 * S


def test_a_pending_task_is_newer_than_one_that_was_given_up_in_its_instant() -> None:
    pending = a_task(10, TaskState.PENDING, node="")
    given_up = replace(pending, id=TaskId("z"), desired_state=TaskState.SHUTDOWN)
    assert newest_task([pending, given_up]) is pending


def test_an_unassigned_task_is_not_awaited() -> None:
    old = a_task(10, TaskState.PENDING, desired=TaskState.SHUTDOWN, node="")
    new = a_task(20, TaskState.NEW, desired=TaskState.READY, node="")
    assert restart_time(new, [old, new], a_view()) == 20 * S


# --- in a cluster


def with_service(restart: RestartPolicy, **fields: Duration) -> tuple[OrchestratorHarness, ServiceId]:
    harness = OrchestratorHarness(["n1"])
    harness.fails_after = dict(fields)
    web = harness.create(a_spec(image="v1", replicas=1, restart=restart))
    return harness, web


def starts(harness: OrchestratorHarness, web: ServiceId) -> list[float]:
    """Return when each task of the service was created, in rounded seconds after the first one."""
    born = sorted((task.meta.created_at or 0) for task in harness.tasks(web))
    return [round((instant - born[0]) / S, 1) for instant in born]


def test_a_task_that_always_fails_is_restarted_so_often_and_no_more() -> None:
    harness, web = with_service(policy(delay=2 * S, most=2), v1=Duration(S))
    harness.run(60)
    assert harness.shape(web) == [(1, "n1", "v1", "FAILED", "SHUTDOWN")] * 3
    assert starts(harness, web) == [0.0, 1.1, 4.2]
    harness.run(600)
    assert len(harness.tasks(web)) == 3


def test_a_window_lets_it_go_on_once_the_failures_are_old() -> None:
    harness, web = with_service(policy(delay=S, most=1, window=30 * S), v1=Duration(40 * S))
    harness.run(200)
    assert len(starts(harness, web)) == 2
    assert len(harness.records("restarted")) == 4


def test_the_attempts_of_a_new_spec_start_at_zero() -> None:
    harness, web = with_service(policy(delay=S, most=1), v1=Duration(S), v2=Duration(S))
    harness.run(30)
    assert len(harness.records("restarted")) == 1
    harness.update(web, a_spec(image="v2", replicas=1, restart=policy(delay=S, most=1)))
    harness.run(30)
    assert len(harness.records("restarted")) == 2
    assert harness.shape(web)[-1] == (1, "n1", "v2", "FAILED", "SHUTDOWN")


def test_a_task_that_fails_before_its_own_start_is_not_restarted_in_a_tight_loop() -> None:
    harness, web = with_service(policy(delay=5 * S))
    harness.run(1)
    harness.rejected = {"v1"}
    harness.end(harness.running(web)[0])
    harness.run(16)
    assert [fields["why"] for fields in harness.records("restarted")] == ["FAILED: exit 1"] + [
        "REJECTED: no such image"
    ] * 3
    assert starts(harness, web) == [0.0, 1.0, 6.0, 11.0, 16.0]


def test_an_old_task_that_never_stops_holds_its_successor_up_for_a_minute() -> None:
    harness = OrchestratorHarness(["n1", "n2"])
    web = harness.create(a_spec(replicas=1))
    harness.run(1)
    [task] = harness.running(web)
    harness.stubborn.add(task.id)
    harness.drain("n1")
    harness.run(59)
    assert harness.shape(web) == [(1, "n1", "v1", "RUNNING", "SHUTDOWN"), (1, "n2", "v1", "READY", "READY")]
    harness.run(2)
    assert harness.shape(web) == [(1, "n1", "v1", "RUNNING", "SHUTDOWN"), (1, "n2", "v1", "RUNNING", "RUNNING")]


def test_the_successor_starts_as_soon_as_the_old_task_has_stopped() -> None:
    harness = OrchestratorHarness(["n1", "n2"])
    harness.stop_time = Duration(3 * S)
    web = harness.create(a_spec(replicas=1))
    harness.run(10)
    harness.drain("n1")
    harness.run(2.9)
    assert [task.node_id for task in harness.running(web)] == []
    harness.run(0.3)
    assert [task.node_id for task in harness.running(web)] == ["n2"]


def test_waiting_for_the_old_task_ends_when_its_node_is_lost() -> None:
    harness = OrchestratorHarness(["n1", "n2"])
    web = harness.create(a_spec(replicas=1))
    harness.run(1)
    harness.stubborn.add(harness.running(web)[0].id)
    harness.drain("n1")
    harness.run(1)
    assert harness.running(web) == []
    harness.remove_node("n1")
    harness.run(0.5)
    assert [task.node_id for task in harness.running(web)] == ["n2"]


@pytest.mark.parametrize("lost", ["down", "remove_node"])
def test_tasks_of_a_lost_node_are_replaced_after_the_delay_without_waiting_for_them(lost: str) -> None:
    harness = OrchestratorHarness(["n1", "n2"])
    web = harness.create(a_spec(replicas=2))
    harness.run(1)
    getattr(harness, lost)("n1")
    harness.run(4.9)
    assert [task.node_id for task in harness.running(web)] == ["n2"]
    harness.run(0.5)
    assert [task.node_id for task in harness.running(web)] == ["n2", "n2"]
    assert [fields["node"] for fields in harness.records("restarted")] == ["n1"]


def test_a_node_that_returns_stops_its_old_tasks_and_gets_nothing_back() -> None:
    harness = OrchestratorHarness(["n1", "n2"])
    web = harness.create(a_spec(replicas=2))
    harness.run(1)
    harness.down("n1")
    harness.run(10)
    harness.up("n1")
    harness.run(10)
    assert harness.shape(web) == [
        (1, "n1", "v1", "SHUTDOWN", "SHUTDOWN"),
        (1, "n2", "v1", "RUNNING", "RUNNING"),
        (2, "n2", "v1", "RUNNING", "RUNNING"),
    ]


def test_a_new_leader_keeps_to_the_delay() -> None:
    harness, web = with_service(policy(delay=10 * S))
    harness.run(1)
    harness.end(harness.running(web)[0])
    harness.run(4)
    harness.become_leader()
    harness.run(5.9)
    assert harness.running(web) == []
    harness.run(0.3)
    assert len(harness.running(web)) == 1


def test_a_new_leader_counts_earlier_restarts() -> None:
    harness, web = with_service(policy(delay=2 * S, most=2), v1=Duration(S))
    harness.run(3)
    for _ in range(10):
        harness.become_leader()
        harness.run(1)
    harness.run(60)
    assert harness.shape(web) == [(1, "n1", "v1", "FAILED", "SHUTDOWN")] * 3


def test_a_new_leader_finds_tasks_that_ended_without_a_leader() -> None:
    harness, web = with_service(policy(delay=S))
    harness.run(1)
    harness.leaderless = True
    harness.end(harness.running(web)[0])
    harness.leaderless = False
    harness.run(5)
    assert harness.running(web) == []
    harness.become_leader()
    harness.run(1.5)
    assert len(harness.running(web)) == 1


def test_a_node_lost_without_a_restart_policy_leaves_its_slots_as_they_are() -> None:
    harness = OrchestratorHarness(["n1", "n2"])
    web = harness.create(a_spec(replicas=2, restart=policy(NONE)))
    harness.run(1)
    harness.down("n1")
    harness.run(100)
    assert harness.shape(web) == [(1, "n1", "v1", "RUNNING", "SHUTDOWN"), (2, "n2", "v1", "RUNNING", "RUNNING")]
