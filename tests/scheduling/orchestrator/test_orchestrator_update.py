"""Tests of updates: a few slots at a time, monitored, and paused or rolled back after too many failures."""

import pytest
from msgspec.structs import replace
from orchestrator_harness import START, OrchestratorHarness, image_of
from updated_service import change, images, state, status, with_service

from swarmlab.api import (
    MINUTE,
    SECOND,
    Delete,
    Duration,
    FailureAction,
    ReplicatedService,
    RestartCondition,
    RestartPolicy,
    ServiceId,
    Task,
    TaskState,
    TaskStatus,
    Update,
    UpdateConfig,
    UpdateOrder,
    UpdateState,
    UpdateStatus,
)
from swarmlab.api.defaults import monitor_time, start_timeout

S = SECOND
START_FIRST = UpdateOrder.START_FIRST
CONTINUE, ROLLBACK = FailureAction.CONTINUE, FailureAction.ROLLBACK


def trail(harness: OrchestratorHarness, web: ServiceId, seconds: float, step: float = 0.05) -> list[str]:
    """Return the different states of the slots over a time."""
    seen = [images(harness, web)]
    for _ in range(round(seconds / step)):
        harness.run(step)
        now = images(harness, web)
        if now != seen[-1]:
            seen.append(now)
    return seen


def test_stop_first_replaces_one_slot_after_the_other() -> None:
    harness, web = with_service(3, update=UpdateConfig(parallelism=1))
    change(harness, web, "v2")
    assert trail(harness, web, 3, 0.01) == [
        "v1 v1 v1",
        "- v1 v1",
        "v2 v1 v1",
        "v2 - v1",
        "v2 v2 v1",
        "v2 v2 -",
        "v2 v2 v2",
    ]


@pytest.mark.parametrize("order", UpdateOrder)
@pytest.mark.parametrize("action", [FailureAction.PAUSE, ROLLBACK, CONTINUE])
def test_an_image_that_cannot_be_had_stops_no_task(order: UpdateOrder, action: FailureAction) -> None:
    harness, web = with_service(2, update=UpdateConfig(parallelism=1, order=order, failure_action=action))
    before = harness.running(web)
    change(harness, web, "bad")
    harness.run(60)
    wanted = {FailureAction.PAUSE: "PAUSED", ROLLBACK: "ROLLBACK_COMPLETED", CONTINUE: "COMPLETED"}[action]
    assert (harness.running(web), state(harness, web)) == (before, wanted)


@pytest.mark.parametrize("is_rollback", [False, True])
def test_the_old_task_runs_during_a_long_download_and_stops_before_the_new_one_starts(is_rollback: bool) -> None:
    harness, web = with_service(1)
    change(harness, web, "v2")
    harness.run(20)
    [old] = harness.running(web)
    harness.prepare_time, harness.stop_time = Duration(90 * S), Duration(10 * S)
    if is_rollback:
        harness.roll_back(web)
    else:
        change(harness, web, "v1")
    harness.run(45)
    harness.become_leader()
    harness.run(44)
    assert harness.running(web) == [old]
    harness.run(10)
    assert images(harness, web) == "-"
    harness.run(2)
    assert images(harness, web) == "v1"


@pytest.mark.parametrize(("order", "seen"), [(START_FIRST, ["v1"]), (UpdateOrder.STOP_FIRST, ["v1", "-", "v1"])])
def test_a_drain_prepares_first_and_keeps_the_order(order: UpdateOrder, seen: list[str]) -> None:
    harness, web = with_service(1, update=UpdateConfig(order=order))
    [old] = harness.running(web)
    harness.prepare_time = Duration(5 * S)
    harness.drain(old.node_id)
    assert trail(harness, web, 4.9) == ["v1"]
    assert trail(harness, web, 2) == seen
    assert [task.node_id != old.node_id for task in harness.running(web)] == [True]


@pytest.mark.parametrize("order", UpdateOrder)
def test_a_drain_empties_its_node_also_if_the_successor_is_rejected(order: UpdateOrder) -> None:
    harness, web = with_service(1, update=UpdateConfig(order=order))
    harness.prepare_time = Duration(5 * S)
    harness.drain(harness.running(web)[0].node_id)
    harness.run(1)
    harness.end(harness.tasks(web)[-1], TaskState.REJECTED)
    harness.run(1)
    assert images(harness, web) == "-"


def test_start_first_never_runs_fewer_tasks() -> None:
    harness, web = with_service(2, update=UpdateConfig(parallelism=1, order=START_FIRST))
    change(harness, web, "v2")
    assert trail(harness, web, 3) == ["v1 v1", "v2 v1", "v2 v2"]
    assert {task.slot for task in harness.tasks(web)} == {1, 2}


def test_parallelism_is_how_many_are_replaced_at_once() -> None:
    harness, web = with_service(5, update=UpdateConfig(parallelism=2))
    change(harness, web, "v2")
    seen = trail(harness, web, 4)
    assert max(line.count("-") for line in seen) == 2
    assert seen[-1] == "v2 v2 v2 v2 v2"


def test_parallelism_zero_is_all_at_once() -> None:
    harness, web = with_service(3, update=UpdateConfig(parallelism=0))
    change(harness, web, "v2")
    assert trail(harness, web, 2) == ["v1 v1 v1", "- - -", "v2 v2 v2"]


def test_the_delay_comes_after_each_slot() -> None:
    harness, web = with_service(3, update=UpdateConfig(parallelism=1, delay=Duration(10 * S)))
    change(harness, web, "v2")
    harness.run(5)
    assert images(harness, web) == "v2 v1 v1"
    harness.run(10)
    assert images(harness, web) == "v2 v2 v1"
    harness.run(10)
    assert images(harness, web) == "v2 v2 v2"


def test_the_status_follows_an_update() -> None:
    harness, web = with_service(1)
    begun = harness.now
    change(harness, web, "v2")
    assert status(harness, web) == UpdateStatus(
        state=UpdateState.UPDATING, started_at=begun, message="update in progress"
    )
    harness.run(5)
    assert state(harness, web) == "UPDATING"
    harness.run(2)
    done = status(harness, web)
    assert done is not None
    assert done == UpdateStatus(
        state=UpdateState.COMPLETED,
        started_at=begun,
        completed_at=done.completed_at,
        message="update completed",
    )
    # The monitor time of 5 s starts when the last new task runs.
    assert done.completed_at is not None
    assert 5.3 * S <= done.completed_at - begun <= 5.6 * S
    assert [(fields["state"], fields["message"]) for fields in harness.records("update")] == [
        ("updating", "update in progress"),
        ("completed", "update completed"),
    ]


def test_a_change_outside_of_the_task_spec_is_no_update() -> None:
    harness, web = with_service(2)
    before = harness.tasks(web)
    spec = harness.service(web).spec
    harness.update(web, replace(spec, annotations=replace(spec.annotations, labels={"a": "b"})))
    harness.run(10)
    assert harness.tasks(web) == before
    assert state(harness, web) == "none"


def test_the_first_failure_pauses_the_update() -> None:
    harness, web = with_service(3, restart=RestartPolicy(condition=RestartCondition.ANY, delay=Duration(2 * S)))
    change(harness, web, "bad")
    harness.run(30)
    present = status(harness, web)
    assert present is not None
    assert present.state == UpdateState.PAUSED
    [first] = [fields for fields in harness.records("update") if fields["state"] == "paused"]
    failed = first["message"].rpartition(" ")[2]
    assert first["message"] == f"update paused due to failure or early termination of task {failed}"
    assert images(harness, web) == "v1 v1 v1"
    harness.run(30)
    assert images(harness, web) == "v1 v1 v1"


def test_a_paused_update_goes_on_when_the_user_updates_again() -> None:
    harness, web = with_service(3)
    change(harness, web, "bad")
    harness.run(10)
    assert state(harness, web) == "PAUSED"
    change(harness, web, "v3")
    harness.run(20)
    assert (images(harness, web), state(harness, web)) == ("v3 v3 v3", "COMPLETED")


def test_start_first_leaves_the_old_task_alone_when_the_new_one_fails() -> None:
    harness, web = with_service(2, update=UpdateConfig(parallelism=1, order=START_FIRST))
    change(harness, web, "bad")
    for _ in range(100):
        harness.run(0.5)
        assert images(harness, web) == "v1 v1"
    assert state(harness, web) == "PAUSED"


def test_a_task_that_fails_within_the_monitor_time_counts_and_later_ones_do_not() -> None:
    for monitor, expected in ((10, "PAUSED"), (1, "COMPLETED")):
        harness, web = with_service(1, update=UpdateConfig(parallelism=1, monitor=Duration(monitor * S)))
        harness.fails_after = {"v2": Duration(3 * S)}
        change(harness, web, "v2")
        harness.run(15)
        assert state(harness, web) == expected


def test_a_task_that_fails_after_its_monitor_time_does_not_stop_the_update_of_others() -> None:
    harness, web = with_service(2, update=UpdateConfig(parallelism=1, monitor=Duration(2 * S)))
    harness.start_time = Duration(20 * S)
    change(harness, web, "v2")
    harness.run(30)
    [new] = [task for task in harness.running(web) if image_of(task) == "v2"]
    harness.end(new)
    harness.run(60)
    assert (images(harness, web), state(harness, web)) == ("v2 v2", "COMPLETED")


def test_a_new_task_that_is_given_up_as_it_ends_has_not_failed() -> None:
    harness, web = with_service(1, update=UpdateConfig(parallelism=1, monitor=Duration(30 * S)))
    change(harness, web, "v2")
    harness.run(10)
    [new] = harness.running(web)
    stopped = TaskStatus(timestamp=harness.now, state=TaskState.SHUTDOWN)
    harness.commit(Update(replace(new, desired_state=TaskState.SHUTDOWN, status=stopped)))
    harness.run(60)
    assert (images(harness, web), state(harness, web)) == ("v2", "COMPLETED")


def test_a_new_leader_counts_an_early_failure_from_before_its_election() -> None:
    harness, web = with_service(2, update=UpdateConfig(parallelism=1, monitor=Duration(30 * S), delay=Duration(20 * S)))
    change(harness, web, "v2")
    harness.run(10)
    [new] = [task for task in harness.running(web) if image_of(task) == "v2"]
    harness.leaderless = True
    harness.end(new)
    harness.leaderless = False
    harness.become_leader()
    harness.run(90)
    assert (images(harness, web), state(harness, web)) == ("v2 v1", "PAUSED")


def test_the_failure_action_continue_ignores_failures() -> None:
    harness, web = with_service(3, update=UpdateConfig(parallelism=1, failure_action=CONTINUE))
    change(harness, web, "bad")
    harness.run(20)
    assert images(harness, web) == "v1 v1 v1"
    harness.rejected = set()
    harness.run(20)
    assert (images(harness, web), state(harness, web)) == ("bad bad bad", "COMPLETED")


def test_only_more_than_the_ratio_of_failures_stops_it() -> None:
    for ratio, expected in ((0.5, "COMPLETED"), (0.24, "PAUSED")):
        harness, web = with_service(4, update=UpdateConfig(parallelism=1, max_failure_ratio=ratio))
        harness.fails_after = {"v2": Duration(S)}
        change(harness, web, "v2")
        harness.run(1.4)
        harness.fails_after = {}
        harness.run(40)
        assert state(harness, web) == expected


def test_a_failure_rolls_back_by_the_rules_for_rollbacks() -> None:
    update = UpdateConfig(parallelism=1, failure_action=ROLLBACK)
    rollback = UpdateConfig(parallelism=0, order=START_FIRST)
    harness, web = with_service(3, update=update, rollback=rollback)
    old, before = harness.service(web), harness.running(web)
    harness.fails_after = {"v2": Duration(S // 100)}
    change(harness, web, "v2")
    harness.run(0.5)
    service = harness.service(web)
    assert service.spec == old.spec
    assert service.spec_version == old.spec_version
    assert service.previous_spec is None
    assert service.update_status is not None
    assert service.update_status.state == UpdateState.ROLLBACK_STARTED
    assert service.update_status.message.startswith("update rolled back due to failure or early termination of task ")
    harness.run(20)
    assert (images(harness, web), state(harness, web)) == ("v1 v1 v1", "ROLLBACK_COMPLETED")
    # The two slots in which the update had started no task are unchanged.
    assert harness.running(web)[1:] == before[1:]


def test_a_rollback_to_tasks_that_do_not_run_yet_waits_for_them() -> None:
    """The slot has a task of the old spec already, but it is still starting, so the rollback is not complete."""
    update = UpdateConfig(parallelism=1, failure_action=ROLLBACK, order=START_FIRST)
    harness, web = with_service(1, image="good", update=update, rollback=update)
    change(harness, web, "v2")
    harness.run(20)
    harness.unplaceable = {"good"}
    change(harness, web, "good")
    harness.run(1)
    assert (images(harness, web), state(harness, web)) == ("v2", "UPDATING")
    spec = harness.service(web).spec
    harness.update(web, replace(spec, update=replace(update, delay=Duration(S))))
    harness.run(20)
    assert (images(harness, web), state(harness, web)) == ("v2", "UPDATING")
    harness.unplaceable = set()
    harness.schedule_model()
    harness.run(20)
    assert (images(harness, web), state(harness, web)) == ("good", "COMPLETED")


def test_without_a_previous_spec_a_rollback_is_a_pause() -> None:
    harness, web = with_service(2, update=UpdateConfig(parallelism=1, failure_action=ROLLBACK))
    change(harness, web, "bad")
    harness.commit(Update(replace(harness.service(web), previous_spec=None)))
    harness.run(10)
    assert state(harness, web) == "PAUSED"


def test_a_rollback_that_the_user_requests() -> None:
    harness, web = with_service(3)
    change(harness, web, "v2")
    harness.run(20)
    harness.roll_back(web)
    harness.run(20)
    assert (images(harness, web), state(harness, web)) == ("v1 v1 v1", "ROLLBACK_COMPLETED")


def test_defect_09_a_failing_rollback_stays_paused_whatever_its_failure_action() -> None:
    config = UpdateConfig(parallelism=1, failure_action=ROLLBACK)
    harness, web = with_service(2, image="good", update=config, rollback=config)
    change(harness, web, "v2")
    harness.run(20)
    harness.rejected = {"good"}
    harness.roll_back(web)
    for _ in range(40):
        harness.run(5)
    present = status(harness, web)
    assert present is not None
    assert present.state == UpdateState.ROLLBACK_PAUSED
    assert present.message.startswith("rollback paused due to failure or early termination of task ")
    assert images(harness, web) == "v2 v2"


def test_defect_10_a_task_that_can_never_be_placed_counts_as_failed_after_a_while() -> None:
    harness, web = with_service(2, update=UpdateConfig(parallelism=1, order=START_FIRST))
    change(harness, web, "nowhere")
    harness.run(600)
    assert state(harness, web) == "UPDATING"
    harness.run(10)
    present = status(harness, web)
    assert present is not None
    assert present.state == UpdateState.PAUSED
    assert present.message.startswith("update paused due to no start within 10m5s of task ")
    assert images(harness, web) == "v1 v1"


def test_defect_10_the_time_is_a_label_of_the_service() -> None:
    config = UpdateConfig(parallelism=1, failure_action=CONTINUE, order=START_FIRST)
    harness, web = with_service(3, update=config, labels={"swarmlab.update.timeout": "20s"})
    change(harness, web, "nowhere")
    harness.run(78)
    assert state(harness, web) == "UPDATING"
    harness.run(10)
    assert state(harness, web) == "COMPLETED"
    assert images(harness, web) == "v1 v1 v1"
    harness.unplaceable = set()
    harness.schedule_model()
    harness.run(5)
    assert images(harness, web) == "nowhere nowhere nowhere"


@pytest.mark.parametrize(
    ("text", "expected"), [(None, 10 * MINUTE), ("90s", 90 * S), ("soon", 10 * MINUTE), ("0s", 10 * MINUTE)]
)
def test_an_invalid_timeout_is_ten_minutes(text: str | None, expected: int) -> None:
    harness, web = with_service(1, labels={} if text is None else {"swarmlab.update.timeout": text})
    assert start_timeout(harness.service(web).spec.annotations.labels) == expected


def test_the_monitor_time_is_longer_than_the_delay() -> None:
    assert monitor_time(UpdateConfig(delay=Duration(0), monitor=Duration(5 * S))) == 5 * S
    assert monitor_time(UpdateConfig(delay=Duration(5 * S), monitor=Duration(5 * S))) == 6 * S
    assert monitor_time(UpdateConfig(delay=Duration(7 * S), monitor=None)) == 8 * S


def test_scaling_during_an_update_lets_it_go_on() -> None:
    harness, web = with_service(4, update=UpdateConfig(parallelism=1, delay=Duration(5 * S)))
    change(harness, web, "v2")
    harness.run(3)
    assert images(harness, web) == "v2 v1 v1 v1"
    harness.scale(web, 6)
    harness.run(1)
    assert images(harness, web) == "v2 v1 v1 v1 v2 v2"
    assert state(harness, web) == "UPDATING"
    harness.scale(web, 3)
    harness.run(60)
    assert (images(harness, web), state(harness, web)) == ("v2 v2 v2", "COMPLETED")


def test_a_failure_still_counts_after_scaling() -> None:
    harness, web = with_service(4, update=UpdateConfig(parallelism=1, delay=Duration(4 * S), monitor=Duration(30 * S)))
    change(harness, web, "v2")
    harness.run(2)
    [new] = [task for task in harness.running(web) if image_of(task) == "v2"]
    harness.scale(web, 5)
    harness.run(1)
    harness.end(new)
    harness.run(1)
    assert state(harness, web) == "PAUSED"


def test_a_second_update_takes_the_place_of_the_first() -> None:
    harness, web = with_service(3, update=UpdateConfig(parallelism=1, delay=Duration(3 * S), order=START_FIRST))
    harness.start_time = Duration(2 * S)
    change(harness, web, "v2")
    harness.run(1)
    change(harness, web, "v3")
    harness.run(1)
    assert images(harness, web) == "v1 v1 v1"
    harness.run(30)
    assert (images(harness, web), state(harness, web)) == ("v3 v3 v3", "COMPLETED")


def test_going_back_to_the_old_spec_in_the_middle_keeps_the_old_tasks() -> None:
    harness, web = with_service(3, update=UpdateConfig(parallelism=1, delay=Duration(5 * S)))
    old = {task.id for task in harness.running(web) if task.slot > 1}
    change(harness, web, "v2")
    harness.run(2)
    change(harness, web, "v1")
    harness.run(20)
    assert (images(harness, web), state(harness, web)) == ("v1 v1 v1", "COMPLETED")
    assert old <= {task.id for task in harness.running(web)}


def test_a_node_lost_during_an_update() -> None:
    harness, web = with_service(4, update=UpdateConfig(parallelism=1, delay=Duration(2 * S)))
    change(harness, web, "v2")
    harness.run(0.25)
    harness.down("n1")
    harness.run(60)
    assert (images(harness, web), state(harness, web)) == ("v2 v2 v2 v2", "COMPLETED")
    assert {task.node_id for task in harness.running(web)} == {"n2"}


def test_the_loss_of_a_node_is_no_failure_of_the_update() -> None:
    harness, web = with_service(2, update=UpdateConfig(parallelism=2, monitor=Duration(60 * S)))
    change(harness, web, "v2")
    harness.run(2)
    harness.remove_node("n1")
    harness.run(100)
    assert (images(harness, web), state(harness, web)) == ("v2 v2", "COMPLETED")


def test_the_new_task_of_a_lost_node_is_followed_by_its_replacement() -> None:
    harness, web = with_service(2, update=UpdateConfig(parallelism=1))
    harness.start_time = Duration(5 * S)
    change(harness, web, "v2")
    harness.run(2)
    [new] = [task for task in harness.tasks(web) if image_of(task) == "v2"]
    assert new.status.state < TaskState.RUNNING
    harness.down(new.node_id)
    harness.run(6)
    assert images(harness, web) == "- v2" if new.slot == 2 else "- -"
    harness.run(60)
    assert (images(harness, web), state(harness, web)) == ("v2 v2", "COMPLETED")


def test_a_slot_whose_new_task_was_lost_begins_again_if_nothing_restarts_it() -> None:
    never = RestartPolicy(condition=RestartCondition.NONE)
    harness, web = with_service(1, restart=never, update=UpdateConfig(parallelism=1, order=START_FIRST))
    harness.start_time = Duration(3 * S)
    change(harness, web, "v2")
    harness.run(1)
    [new] = [task for task in harness.tasks(web) if image_of(task) == "v2"]
    harness.down(new.node_id)
    harness.run(20)
    assert (images(harness, web), state(harness, web)) == ("v2", "COMPLETED")


def test_a_slot_that_ended_for_good_is_updated_too() -> None:
    harness, web = with_service(2, restart=RestartPolicy(condition=RestartCondition.ON_FAILURE))
    harness.end(harness.running(web)[0], TaskState.COMPLETE)
    harness.run(10)
    change(harness, web, "v2")
    harness.run(20)
    assert (images(harness, web), state(harness, web)) == ("v2 v2", "COMPLETED")


def test_an_update_continues_through_frequent_changes_of_leader() -> None:
    harness, web = with_service(4, update=UpdateConfig(parallelism=1, delay=Duration(S)))
    change(harness, web, "v2")
    for _ in range(200):
        harness.run(0.07)
        harness.become_leader()
        assert images(harness, web).count("-") <= 1
    assert (images(harness, web), state(harness, web)) == ("v2 v2 v2 v2", "COMPLETED")


def test_a_new_leader_keeps_to_the_parallelism_and_the_delay() -> None:
    harness, web = with_service(4, update=UpdateConfig(parallelism=1, delay=Duration(10 * S)))
    change(harness, web, "v2")
    harness.run(3)
    for _ in range(3):
        harness.become_leader()
        harness.run(2)
        assert images(harness, web) == "v2 v1 v1 v1"
    harness.run(5)
    assert images(harness, web) == "v2 v2 v1 v1"


def test_a_new_leader_counts_the_failures_that_the_store_still_shows() -> None:
    config = UpdateConfig(parallelism=1, max_failure_ratio=0.3, delay=Duration(3 * S))
    harness, web = with_service(4, update=config, restart=RestartPolicy(condition=RestartCondition.NONE))
    change(harness, web, "bad")
    harness.run(1)
    harness.become_leader()
    assert state(harness, web) == "UPDATING"
    harness.run(3)
    assert state(harness, web) == "PAUSED"
    assert images(harness, web) == "v1 v1 v1 v1"


def test_a_new_leader_continues_the_monitor_time() -> None:
    harness, web = with_service(1, update=UpdateConfig(parallelism=1, monitor=Duration(20 * S)))
    change(harness, web, "v2")
    harness.run(5)
    harness.become_leader()
    harness.run(5)
    assert state(harness, web) == "UPDATING"
    harness.end(harness.running(web)[0])
    harness.run(1)
    assert state(harness, web) == "PAUSED"


def test_a_new_leader_ends_an_update_that_has_nothing_left_to_do() -> None:
    harness, web = with_service(1)
    harness.leaderless = True
    service = harness.service(web)
    harness.commit(Update(replace(service, update_status=UpdateStatus(state=UpdateState.UPDATING, started_at=START))))
    harness.leaderless = False
    harness.become_leader()
    assert state(harness, web) == "COMPLETED"


def test_a_paused_update_stays_paused_under_a_new_leader() -> None:
    harness, web = with_service(3)
    change(harness, web, "bad")
    harness.run(10)
    harness.become_leader()
    harness.run(60)
    assert (images(harness, web), state(harness, web)) == ("v1 v1 v1", "PAUSED")


def test_a_service_removed_during_its_update_leaves_nothing() -> None:
    harness, web = with_service(3)
    change(harness, web, "v2")
    harness.run(0.1)
    harness.remove(web)
    harness.run(5)
    assert harness.view.tasks() == ()


def test_the_user_removes_the_task_that_the_update_waits_for() -> None:
    harness, web = with_service(3, update=UpdateConfig(parallelism=1))
    harness.start_time = Duration(3 * S)
    change(harness, web, "v2")
    harness.run(1)
    [new] = [task for task in harness.tasks(web) if image_of(task) == "v2"]
    harness.commit(Delete(Task, new.id))
    harness.run(60)
    assert (images(harness, web), state(harness, web)) == ("v2 v2 v2", "COMPLETED")


def test_scaling_to_nothing_ends_the_update() -> None:
    harness, web = with_service(3, update=UpdateConfig(parallelism=1))
    change(harness, web, "v2")
    harness.run(0.3)
    harness.scale(web, 0)
    harness.run(60)
    assert (harness.tasks(web), state(harness, web)) == ([], "none")


def test_stop_first_waits_for_the_old_task_a_minute_at_most() -> None:
    harness, web = with_service(1)
    [old] = harness.running(web)
    harness.stubborn.add(old.id)
    change(harness, web, "v2")
    harness.run(59)
    assert images(harness, web) == "-"
    harness.run(2)
    assert images(harness, web) == "v2"


def test_a_task_that_was_never_placed_is_replaced_at_once() -> None:
    harness, web = with_service(1, image="nowhere")
    change(harness, web, "v2")
    harness.run(1)
    assert images(harness, web) == "v2"


def test_many_slots_at_once_and_a_changed_rule_in_between() -> None:
    harness, web = with_service(6, update=UpdateConfig(parallelism=1, delay=Duration(30 * S)))
    change(harness, web, "v2")
    harness.run(5)
    spec = harness.service(web).spec
    harness.update(web, replace(spec, update=UpdateConfig(parallelism=0)))
    harness.run(10)
    assert (images(harness, web), state(harness, web)) == ("v2 v2 v2 v2 v2 v2", "COMPLETED")


def test_replicas_go_back_too_in_a_rollback() -> None:
    harness, web = with_service(3, update=UpdateConfig(parallelism=1, failure_action=ROLLBACK))
    spec = harness.service(web).spec
    assert spec.task.container is not None
    bad = replace(spec.task, container=replace(spec.task.container, image="bad"))
    harness.update(web, replace(spec, task=bad, replicated=ReplicatedService(5)))
    harness.run(30)
    assert (images(harness, web), state(harness, web)) == ("v1 v1 v1", "ROLLBACK_COMPLETED")
