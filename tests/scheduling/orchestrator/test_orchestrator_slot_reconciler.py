"""Tests of the slot reconciler: which tasks of a slot it restarts, starts and shuts down."""

import random

import pytest
from msgspec.structs import replace
from orchestrator_harness import START, a_node, a_spec

from swarmlab.api import (
    SECOND,
    Changes,
    ContainerSpec,
    Create,
    Instant,
    Meta,
    NodeId,
    RestartCondition,
    RestartPolicy,
    Service,
    ServiceId,
    Task,
    TaskId,
    TaskSpec,
    TaskState,
    TaskStatus,
    Update,
    UpdateConfig,
    UpdateOrder,
    UpdateState,
    UpdateStatus,
    Version,
)
from swarmlab.framework.store import EMPTY, apply
from swarmlab.scheduling.facts.task_states import SlotKey
from swarmlab.scheduling.orchestrator.slot_reconciler import SlotChanges, needs_no_task, reconcile_slot, replace_tasks
from swarmlab.scheduling.orchestrator.slots import ServiceContext, ServiceContexts

S = SECOND
KEY = SlotKey(ServiceId("web"), 1)
NODES = apply(EMPTY, Changes.atomic(Create(a_node("n1")), Create(a_node("n2"))).groups, START, 1).snapshot


def a_task(
    name: str,
    state: TaskState = TaskState.RUNNING,
    desired: TaskState = TaskState.RUNNING,
    *,
    image: str = "v2",
    born: int = 0,
    node: str = "n1",
    restart: RestartPolicy | None = None,
    until: int | None = None,
) -> Task:
    """Return a task. Times are in seconds after START."""
    return Task(
        id=TaskId(name),
        meta=Meta(created_at=Instant(START + born * S)),
        service_id=ServiceId("web"),
        slot=1,
        node_id=NodeId(node),
        spec=TaskSpec(container=ContainerSpec(image=image), restart=restart),
        spec_version=Version(int(image[1:])),
        status=TaskStatus(state=state, applied_at=Instant(START + born * S + 1)),
        desired_state=desired,
        not_before=None if until is None else Instant(START + until * S),
    )


def a_context(
    now: float = 100, *, order: UpdateOrder = UpdateOrder.STOP_FIRST, status: UpdateState | None = None
) -> ServiceContext:
    service = Service(
        id=ServiceId("web"),
        spec=a_spec(image="v2", update=UpdateConfig(order=order)),
        spec_version=Version(2),
        update_status=None if status is None else UpdateStatus(state=status),
    )
    return ServiceContext(service, NODES, Instant(START + round(now * S)))


def done(changes: SlotChanges | tuple[object, ...]) -> list[str]:
    """Return the actions in short: `+READY` for a new task, `name>SHUTDOWN` for a changed desired state."""
    actions = changes.actions if isinstance(changes, SlotChanges) else changes
    words = []
    for action in actions:
        assert isinstance(action, Create | Update)
        assert isinstance(action.object, Task)
        desired = action.object.desired_state.name
        words.append(f"+{desired}" if isinstance(action, Create) else f"{action.object.id}>{desired}")
    return words


def look(*slot: Task, context: ServiceContext | None = None, replaceable: bool = True) -> SlotChanges:
    return reconcile_slot(KEY, slot, context or a_context(), random.Random(1), replaceable=replaceable)


def test_a_healthy_task_is_unchanged() -> None:
    assert look(a_task("a")) == SlotChanges()


def test_an_empty_slot_is_vacant() -> None:
    assert look() == SlotChanges(vacant=True)
    assert look(a_task("a", TaskState.FAILED, TaskState.SHUTDOWN)).vacant


def test_a_failed_task_is_replaced() -> None:
    assert done(look(a_task("a", TaskState.FAILED))) == ["a>SHUTDOWN", "+READY"]
    assert done(look(a_task("a", TaskState.FAILED), replaceable=False)) == ["a>SHUTDOWN"]
    assert look(a_task("a", TaskState.FAILED), replaceable=False).vacant


def test_the_restart_policy_may_prevent_a_replacement() -> None:
    rule = RestartPolicy(condition=RestartCondition.NONE)
    slot = a_task("a", TaskState.FAILED, restart=rule)
    assert done(look(slot)) == ["a>SHUTDOWN"]
    assert needs_no_task([slot], a_context())
    assert not needs_no_task([replace(slot, desired_state=TaskState.REMOVE)], a_context())
    assert not needs_no_task([], a_context())


def test_a_rollback_replaces_tasks_of_the_other_version_whatever_the_restart_policy_says() -> None:
    """Its own tasks follow the policy. Otherwise those that fail would be replaced for ever."""
    rule, context = RestartPolicy(condition=RestartCondition.NONE), a_context(status=UpdateState.ROLLBACK_STARTED)
    assert not needs_no_task([a_task("a", TaskState.FAILED, image="v3", restart=rule)], context)
    assert needs_no_task([a_task("a", TaskState.FAILED, restart=rule)], context)


def test_a_waiting_task_is_released_when_its_time_has_come() -> None:
    old = a_task("a", TaskState.FAILED, TaskState.SHUTDOWN, born=90)
    new = a_task("b", TaskState.READY, TaskState.READY, born=95, until=100)
    assert done(look(old, new, context=a_context(99.9))) == []
    assert look(old, new, context=a_context(99.9)).again == START + 100 * S
    assert done(look(old, new, context=a_context(100))) == ["b>RUNNING"]


def test_a_waiting_task_that_failed_waits_on() -> None:
    old = a_task("a", TaskState.FAILED, TaskState.SHUTDOWN, born=90)
    new = a_task("b", TaskState.REJECTED, TaskState.READY, born=95, until=100)
    early = look(old, new, context=a_context(98))
    assert (early.actions, early.again, early.vacant) == ((), START + 100 * S, False)
    assert done(look(old, new, context=a_context(100))) == ["b>SHUTDOWN", "+READY"]


def test_a_running_task_of_the_new_spec_replaces_the_others() -> None:
    for order in UpdateOrder:
        slot = (a_task("a", image="v1"), a_task("b", born=5))
        assert done(look(*slot, context=a_context(order=order))) == ["a>SHUTDOWN"]


def test_start_first_waits_until_the_new_task_runs() -> None:
    slot = (a_task("a", image="v1"), a_task("b", TaskState.STARTING, born=5))
    waiting = look(*slot, context=a_context(order=UpdateOrder.START_FIRST))
    assert waiting == SlotChanges(doubled=True)
    assert done(look(*slot, context=a_context())) == ["a>SHUTDOWN"]


def test_start_first_keeps_no_more_than_two() -> None:
    slot = (
        a_task("a", image="v1"),
        a_task("b", TaskState.STARTING, image="v1", born=3),
        a_task("c", TaskState.STARTING, born=5),
        a_task("d", TaskState.PENDING, node="", born=6),
    )
    assert done(look(*slot, context=a_context(order=UpdateOrder.START_FIRST))) == ["b>SHUTDOWN", "d>SHUTDOWN"]


def test_of_two_old_tasks_the_better_one_stays() -> None:
    slot = (a_task("a", TaskState.STARTING, image="v1"), a_task("b", image="v1", born=5))
    assert done(look(*slot)) == ["a>SHUTDOWN"]


def test_of_two_new_tasks_the_older_one_stays() -> None:
    assert done(look(a_task("b"), a_task("a", born=5))) == ["a>SHUTDOWN"]


def test_a_task_starts_only_after_its_predecessor_stopped() -> None:
    slot = (a_task("a", image="v1"), a_task("b", TaskState.READY, TaskState.READY, born=5))
    assert done(look(*slot)) == ["a>SHUTDOWN"]


def test_an_old_task_that_fails_beside_a_new_one_is_not_replaced() -> None:
    slot = (a_task("a", TaskState.FAILED, image="v1"), a_task("b", TaskState.STARTING, born=5))
    assert done(look(*slot, context=a_context(order=UpdateOrder.START_FIRST))) == ["a>SHUTDOWN"]


@pytest.mark.parametrize("order", UpdateOrder)
def test_a_new_task_that_fails_beside_an_old_one_is_tried_again(order: UpdateOrder) -> None:
    slot = (a_task("a", image="v1"), a_task("b", TaskState.FAILED, born=5))
    assert done(look(*slot, context=a_context(order=order))) == ["b>SHUTDOWN", "+READY"]


def test_a_new_task_that_fails_beside_an_old_one_that_does_not_run_replaces_it_if_stop_first() -> None:
    slot = (a_task("a", TaskState.STARTING, image="v1"), a_task("b", TaskState.FAILED, born=5))
    assert done(look(*slot)) == ["a>SHUTDOWN", "b>SHUTDOWN", "+READY"]


def test_one_of_two_old_tasks_that_fails_is_not_replaced_by_a_new_one() -> None:
    """The update has not reached this slot yet."""
    slot = (a_task("a", image="v1"), a_task("b", TaskState.FAILED, image="v1", born=5))
    assert done(look(*slot)) == ["b>SHUTDOWN"]


def test_a_failed_attempt_that_waits_goes_when_another_task_serves() -> None:
    ended = a_task("b", TaskState.FAILED, TaskState.SHUTDOWN, born=98)
    waiting = a_task("c", TaskState.FAILED, TaskState.READY, born=99, until=104)
    assert done(look(ended, waiting)) == []
    assert done(look(a_task("a"), ended, waiting)) == ["c>SHUTDOWN"]


def test_a_job_has_no_rollback() -> None:
    """A slot that was given up stays so during the run, whatever the update status of the service is."""
    status = UpdateStatus(state=UpdateState.ROLLBACK_STARTED)
    job = Service(spec=a_spec(mode="replicated-job"), update_status=status)
    assert not ServiceContext(job, NODES, START).rolling_back
    assert a_context(status=UpdateState.ROLLBACK_STARTED).rolling_back


@pytest.mark.parametrize(
    ("order", "expected"), [(UpdateOrder.STOP_FIRST, ["+READY"]), (UpdateOrder.START_FIRST, ["+RUNNING"])]
)
def test_a_dirty_slot_is_renewed(order: UpdateOrder, expected: list[str]) -> None:
    assert done(replace_tasks(KEY, [a_task("a", image="v1")], a_context(order=order), random.Random(1))) == expected


@pytest.mark.parametrize(
    ("state", "expected"), [(TaskState.PENDING, ["a>SHUTDOWN", "+READY"]), (TaskState.RUNNING, ["+RUNNING"])]
)
def test_start_first_stops_a_pending_task_but_none_on_a_lost_node(state: TaskState, expected: list[str]) -> None:
    slot = [a_task("a", state, image="v1", node="lost")]
    assert done(replace_tasks(KEY, slot, a_context(order=UpdateOrder.START_FIRST), random.Random(1))) == expected


def test_a_slot_that_is_clean_or_under_way_is_not_renewed() -> None:
    slot = [a_task("a", image="v1"), a_task("b", TaskState.PENDING)]
    assert replace_tasks(KEY, slot, a_context(), random.Random(1)) == ()


def test_a_slot_that_ended_is_renewed_at_once() -> None:
    slot = [a_task("a", TaskState.COMPLETE, TaskState.SHUTDOWN, image="v1")]
    for order in UpdateOrder:
        assert done(replace_tasks(KEY, slot, a_context(order=order), random.Random(1))) == ["+RUNNING"]


def test_contexts_are_created_once_and_only_for_existing_services() -> None:
    view = apply(EMPTY, Changes.atomic(Create(a_context().service)).groups, START, 1).snapshot
    charges = ServiceContexts(view, {ServiceId("web"), ServiceId("gone")}, START)
    web = charges.get(ServiceId("web"))
    assert web is not None
    assert charges.get(ServiceId("web")) is web
    assert charges.get(ServiceId("gone")) is None
    assert charges.get(ServiceId("other")) is None
    assert list(charges.of([ServiceId("web"), ServiceId("gone")])) == [web]
