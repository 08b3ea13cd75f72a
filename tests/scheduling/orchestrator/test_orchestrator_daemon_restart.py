"""Tests of tasks that stop with their daemon: they fail no update, and use no restart attempt."""

import pytest
from msgspec.structs import replace
from orchestrator_harness import OrchestratorHarness, image_of
from updated_service import change, images, state, with_service

from swarmlab.api import (
    MINUTE,
    SECOND,
    Duration,
    FailureAction,
    RestartCondition,
    RestartPolicy,
    ServiceId,
    Task,
    TaskState,
    TaskStatus,
    Update,
    UpdateConfig,
)
from swarmlab.api.nodes import STOPPED_WITH_DAEMON

S = SECOND
ROLLBACK = FailureAction.ROLLBACK


def restart_daemon(harness: OrchestratorHarness, web: ServiceId, slot: int | None = None) -> None:
    """End the started tasks, or those of one slot, as a daemon with the process executor does."""
    stopped = TaskStatus(timestamp=harness.now, state=TaskState.SHUTDOWN, message=STOPPED_WITH_DAEMON)
    started = [task for task in harness.tasks(web) if task.status.state <= task.desired_state == TaskState.RUNNING]
    harness.commit(*(Update(replace(task, status=stopped)) for task in started if slot in (None, task.slot)))


@pytest.mark.parametrize(("seconds", "new_state"), [(1, TaskState.READY), (4, TaskState.RUNNING)])
@pytest.mark.parametrize("has_new_leader", [False, True])
def test_a_graceful_restart_of_a_daemon_fails_no_update(seconds, new_state, has_new_leader) -> None:
    harness, web = with_service(
        3, update=UpdateConfig(parallelism=1, monitor=Duration(20 * S), failure_action=ROLLBACK)
    )
    harness.start_time = Duration(3 * S)
    change(harness, web, "v2")
    harness.run(seconds)
    assert new_state in [task.status.state for task in harness.tasks(web) if image_of(task) == "v2"]
    restart_daemon(harness, web)
    if has_new_leader:
        harness.become_leader()
    harness.run(90)
    assert (images(harness, web), state(harness, web)) == ("v2 v2 v2", "COMPLETED")


def lose_node_for_a_while(harness: OrchestratorHarness, task: Task) -> None:
    """Let the node of the task fail until it has a replacement. At its return, the node reports the task as failed."""
    harness.down(task.node_id)
    harness.run(15)
    harness.end(task)
    harness.up(task.node_id)


def count_restarts_left(harness: OrchestratorHarness, web: ServiceId) -> int:
    """Let the only replica fail until it is not restarted any more."""
    for count in range(10):
        harness.end(harness.running(web)[0])
        harness.run(5)
        if not harness.running(web):
            return count
    raise AssertionError("the restarts do not end")


@pytest.mark.parametrize("max_attempts", [1, 3])
@pytest.mark.parametrize("restarts", [1, 2, 5])
@pytest.mark.parametrize("was_lost", [False, True])
def test_graceful_restarts_of_a_daemon_use_no_attempt(max_attempts, restarts, was_lost) -> None:
    rule = RestartPolicy(condition=RestartCondition.ANY, delay=S, max_attempts=max_attempts)
    harness, web = with_service(1, restart=rule)
    if was_lost:
        lose_node_for_a_while(harness, harness.running(web)[0])
    for _ in range(restarts):
        restart_daemon(harness, web)
        harness.run(5)
    assert count_restarts_left(harness, web) == max_attempts


@pytest.mark.parametrize(("restarts", "attempts_left"), [(0, 1), (1, 2), (2, 2)])
def test_an_attempt_returns_when_its_failure_leaves_the_history(restarts, attempts_left) -> None:
    """The slot keeps three tasks, whatever has ended them."""
    harness, web = with_service(1, restart=RestartPolicy(condition=RestartCondition.ANY, delay=S, max_attempts=2))
    harness.end(harness.running(web)[0])
    harness.run(5)
    for _ in range(restarts):
        restart_daemon(harness, web)
        harness.run(5)
    assert count_restarts_left(harness, web) == attempts_left


@pytest.mark.parametrize("restarts", [1, 2, 3])
def test_a_new_leader_counts_no_lost_task_as_a_failure_after_graceful_restarts(restarts) -> None:
    config = UpdateConfig(parallelism=1, monitor=Duration(30 * S), delay=Duration(25 * S))
    rule = RestartPolicy(condition=RestartCondition.ANY, delay=S, max_attempts=1)
    harness, web = with_service(8, restart=rule, update=config)
    change(harness, web, "v2")
    harness.run(4)
    [new] = [task for task in harness.running(web) if image_of(task) == "v2"]
    lose_node_for_a_while(harness, new)
    harness.run(60)
    for _ in range(restarts):
        restart_daemon(harness, web, slot=new.slot)
        harness.run(5)
    assert state(harness, web) == "UPDATING"
    harness.become_leader()
    harness.run(300)
    assert state(harness, web) == "COMPLETED"


@pytest.mark.parametrize(
    "events",
    [
        "restart",
        "election restart",
        "restart election",
        "loss restart election",
        "restart wait election",
        "restart wait restart wait election",
    ],
)
def test_an_update_monitors_the_replacement_after_a_graceful_restart(events) -> None:
    """In a `wait`, the replacement starts. After a `loss` of the leader, there is none until the election."""
    harness, web = with_service(
        1, update=UpdateConfig(parallelism=1, monitor=Duration(30 * S), failure_action=ROLLBACK)
    )
    harness.fails_after = {"v2": Duration(8 * S)}
    change(harness, web, "v2")
    harness.run(4)
    for event in events.split():
        match event:
            case "restart":
                restart_daemon(harness, web)
            case "loss":
                harness.leaderless = True
            case "election":
                harness.leaderless = False
                harness.become_leader()
            case "wait":
                harness.run(8)
    harness.run(90)
    assert (images(harness, web), state(harness, web)) == ("v1", "ROLLBACK_COMPLETED")


def test_a_new_leader_does_not_monitor_the_replacement_of_a_task_that_had_passed() -> None:
    config = UpdateConfig(parallelism=1, monitor=Duration(30 * S), delay=Duration(25 * S), failure_action=ROLLBACK)
    harness, web = with_service(6, update=config)
    change(harness, web, "v2")
    harness.run(60)
    restart_daemon(harness, web, slot=1)
    harness.run(10)
    [successor] = [task for task in harness.running(web) if task.slot == 1]
    harness.end(successor)
    harness.run(20)
    assert state(harness, web) == "UPDATING"
    harness.become_leader()
    harness.run(200)
    assert (images(harness, web), state(harness, web)) == ("v2 v2 v2 v2 v2 v2", "COMPLETED")


@pytest.mark.parametrize("max_attempts", [1, 2, 3])
@pytest.mark.parametrize("restarts", [1, 2, 3])
@pytest.mark.parametrize("is_rollback", [False, True])
def test_a_short_history_does_not_make_a_replacement_the_first_new_task(max_attempts, restarts, is_rollback) -> None:
    """A slot keeps one task more than `max_attempts`. The first new task has passed, so no later failure counts."""
    config = UpdateConfig(parallelism=1, monitor=Duration(30 * S), delay=Duration(25 * S))
    rule = RestartPolicy(condition=RestartCondition.ANY, delay=S, max_attempts=max_attempts)
    harness, web = with_service(6, restart=rule, update=config, rollback=config)
    change(harness, web, "v2")
    harness.run(200)
    if is_rollback:
        harness.roll_back(web)
    else:
        change(harness, web, "v3")
    harness.run(60)
    for _ in range(restarts):
        restart_daemon(harness, web, slot=1)
        harness.run(5)
    harness.become_leader()
    harness.run(5)
    [successor] = [task for task in harness.running(web) if task.slot == 1]
    harness.end(successor)
    harness.run(200)
    assert state(harness, web) == ("ROLLBACK_COMPLETED" if is_rollback else "COMPLETED")


def test_a_new_leader_does_not_wait_for_the_replacement_of_a_task_that_had_passed() -> None:
    harness, web = with_service(3, update=UpdateConfig(parallelism=1, monitor=Duration(5 * S), failure_action=ROLLBACK))
    harness.start_time = Duration(20 * S)
    change(harness, web, "v2")
    harness.run(55)
    harness.leaderless, harness.unplaceable = True, {"v2"}
    restart_daemon(harness, web, slot=1)
    harness.leaderless = False
    harness.become_leader()
    harness.run(900)
    assert (images(harness, web), state(harness, web)) == ("- v2 v2", "COMPLETED")


def test_a_graceful_restart_revives_no_attempt_from_before_the_window() -> None:
    rule = RestartPolicy(condition=RestartCondition.ANY, delay=Duration(0), max_attempts=1, window=MINUTE)
    harness, web = with_service(1, restart=rule)
    harness.end(harness.running(web)[0])
    harness.run(600)
    restart_daemon(harness, web)
    harness.run(10)
    harness.end(harness.running(web)[0])
    harness.run(5)
    assert images(harness, web) == "v1"
