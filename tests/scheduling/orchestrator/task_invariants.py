"""Invariants of tasks, which hold after every commit of any component."""

from itertools import permutations

from swarmlab.api import Change, ChangeKind, Instant, Service, Task, TaskState
from swarmlab.framework.store import Snapshot
from swarmlab.scheduling.moves import MOVE_TO, REPLACES, is_stop_first, predecessor_of
from swarmlab.scheduling.orchestrator.slots import ServiceContext

LIVE = TaskState.COMPLETE


class InvariantError(AssertionError):
    """An invariant was violated."""


def check(change: Change, task: Task, view: Snapshot, writer: str, now: Instant) -> None:
    """Raise InvariantError if the commit of `writer` changed the task in a way that is not allowed."""
    old = change.old
    if change.kind == ChangeKind.REMOVED:
        if writer == "reaper" and TaskState.ASSIGNED <= task.status.state <= TaskState.RUNNING:
            raise InvariantError(f"deleted while it may run: {task.id} {task.status.state!r}")
        return
    if old is None:
        if writer not in ("replicated", "global", "jobs", "user"):
            raise InvariantError(f"{writer} created a task")
    else:
        assert isinstance(old, Task)
        _check_step(task, old, writer)
    service = view.service(task.service_id)
    if service is not None:
        _check_slot(task, service, view, writer, now, new=old is None)


def _check_step(task: Task, old: Task, writer: str) -> None:
    if task.status.state < old.status.state:
        raise InvariantError(f"{task.id} went back from {old.status.state!r} to {task.status.state!r}")
    if task.desired_state < old.desired_state:
        raise InvariantError(f"{task.id} is wanted {task.desired_state!r} after {old.desired_state!r}")
    if old.node_id and task.node_id != old.node_id:
        raise InvariantError(f"{task.id} changed its node")
    written = {name for name in Task.__struct_fields__ if getattr(task, name) != getattr(old, name)} - {"meta"}
    allowed = {
        "replicated": {"desired_state"},
        "global": {"desired_state"},
        "jobs": {"desired_state"},
        "enforcer": {"status"},
        "reaper": {"desired_state", "status"},
    }.get(writer)
    if allowed is not None and not written <= allowed:
        raise InvariantError(f"{writer} wrote {sorted(written - allowed)} of a task")
    if writer == "reaper" and task.status.state not in (old.status.state, TaskState.ORPHANED):
        raise InvariantError(f"the reaper wrote {task.status.state!r}")


def _check_slot(task: Task, service: Service, view: Snapshot, writer: str, now: Instant, *, new: bool) -> None:
    per_node = service.spec.global_ is not None or service.spec.global_job is not None
    slot = [
        other
        for other in view.tasks_in(service.id, task.slot)
        if other.desired_state <= LIVE and (not per_node or other.node_id == task.node_id)
    ]
    if service.spec.replicated_job is not None or service.spec.global_job is not None:
        slot = [other for other in slot if other.job_iteration == task.job_iteration]
    if len(slot) > 2:
        raise InvariantError(f"{len(slot)} live tasks in slot {task.slot} of {service.id}: {[t.id for t in slot]}")
    moves = any(MOVE_TO in other.annotations.labels or REPLACES in other.annotations.labels for other in slot)
    decided = writer != "user" and service.meta.version.index < view.version
    started = [other for other in slot if TaskState.STARTING <= other.status.state <= TaskState.RUNNING]
    if len(started) == 2 and any(
        is_stop_first(one) and predecessor_of(one) == two.id for one, two in permutations(started)
    ):
        raise InvariantError(f"a stop-first task of slot {task.slot} of {service.id} runs beside its predecessor")
    if decided and new and len(slot) == 2 and not moves and not ServiceContext(service, view, now).start_first:
        raise InvariantError(f"a second live task in slot {task.slot} of {service.id}, which is updated stop-first")
