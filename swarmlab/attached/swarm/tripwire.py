"""Has a move stopped another task than its own? Each such stop is reported, which halts further moves.

The swarm may change between a reading and a write, so the checks before a move are not enough.

| detector | looks at | finds |
|---|---|---|
| `_find_cause` | each change of a task | a task that a write of its service has stopped |
| `_may_follow_node_write` | the same, on a written node | a task of any service that the node's check has stopped |
| `is_cut_short` | each reading | a start-first move whose old task has stopped too early |
| `_find_further_stops` | the end of a move | a second task that has left a marked source |
| `_find_unwatched_stops` | the spec of another instance | what a killed instance had yet to see |
"""

from collections.abc import Container, Iterator, Sequence
from datetime import datetime, timedelta

from msgspec.structs import replace

from swarmlab import api
from swarmlab.attached.swarm.move_attempt import NOTHING_REPLACED, MoveAttempt, TaskEviction
from swarmlab.attached.swarm.node_marks import SOURCE, NodeMarks
from swarmlab.attached.swarm.reading import FAILURES, ServiceReading, creation_time, find_live, has_stopped, is_running
from swarmlab.attached.swarm.replica_returns import ReplicaReturns
from swarmlab.attached.swarm.spec_edits import EVICT, EXCLUDED, Json, differs, read_label
from swarmlab.formats.docker_json import TaskReader
from swarmlab.framework.component import Effect, PostEvent, Record
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import Move
from swarmlab.scheduling.facts.constraint import unmet_constraints
from swarmlab.scheduling.facts.task_states import created_at, is_live, newest_task
from swarmlab.scheduling.moves import MOVE_TIMEOUT, REBALANCER, START_FIRST, TaskDisturbed, UnplannedMove
from swarmlab.scheduling.rebalancer.guards.bystanders import constraints_of
from swarmlab.scheduling.rebalancer.state import load_state

NODE_CHANGED = "its node changed while the temporary spec of a move excluded it"
TEMPORARY_SPEC = "it was replaced for the temporary spec of a move"
NODE_WRITTEN = "its node was written for a move at that time"
CUT_SHORT = "the service or Docker's leader changed during its move, before the new task ran"
RENEWED_AFTER_MOVE = "a move has started it, and Docker replaces such a task once when the registry login changes"
_SECOND_MOVE = "a new leader of the swarm has moved it together with another task"

#: The error of a task that SwarmKit rejects when its node changes.
_REJECTED = "no longer meets constraints"
#: SwarmKit tells a task to stop at most this long before it creates the next one.
_REPLACEMENT_TIME = timedelta(seconds=1)
_RUNNING, _SHUTDOWN = api.TaskState.RUNNING, api.TaskState.SHUTDOWN


class _EvictionHistory:
    """The tasks around one move by a temporary spec. Docker may delete a task soon after its end."""

    def __init__(self, attempt: TaskEviction, reading: ServiceReading) -> None:
        self.attempt = attempt
        #: {id: task} of those before the write, or during the mark.
        self.known_tasks = {task["ID"]: task for task in reading.tasks}
        #: The tasks that a failure or a drain of the source may have stopped; and those that were seen to stop before.
        self.lost_tasks: set[str] = set()
        self._stopped_tasks: set[str] = set()
        self._was_marked = True

    def on_source_lost(self) -> None:
        self.lost_tasks |= self.known_tasks.keys() - self._stopped_tasks

    def on_read(self, reading: ServiceReading, marks: NodeMarks) -> None:
        """Update `known_tasks`. A task that appears later than the first reading after the mark is not the move's."""
        known = self.known_tasks
        # After an election, nodes report their ended tasks again, which overwrites the time of the end.
        ended = {key: task for key, task in known.items() if has_stopped(task) and not find_live([task])}
        known |= {task["ID"]: task for task in reading.tasks if self._was_marked or task["ID"] in known} | ended
        self._stopped_tasks = known.keys() - reading.live_ids
        self._was_marked &= marks.holder == reading.id or marks.is_marked(self.attempt.source)


class Tripwire:
    """Watches the tasks of one service."""

    def __init__(self) -> None:
        #: The other tasks that Docker has stopped because of the requested move, as a part of its result.
        self.side_effect = ""
        #: `ServiceReading.excluded` of the last reading or write. No other move writes that node.
        self.excluded = api.NodeId("")
        self._attempt: MoveAttempt | None = None
        self._history: _EvictionHistory | None = None

    def watch(self, attempt: MoveAttempt, reading: ServiceReading) -> None:
        self._attempt = attempt
        self._history = _EvictionHistory(attempt, reading) if isinstance(attempt, TaskEviction) else None

    def end_watch(self) -> None:
        self._attempt = self._history = None

    def check_source(self, view: Snapshot) -> None:
        """Store a loss of the source. The node may be back before the next reading."""
        if self._history is not None and not api.hosts_tasks(view.node(self._history.attempt.source)):
            self._history.on_source_lost()

    def on_read(self, view: Snapshot, reading: ServiceReading, marks: NodeMarks) -> Iterator[Effect]:
        """Report a move that was cut short."""
        self.excluded = reading.excluded
        if self._history is not None:
            self._history.on_read(reading, marks)
            self._history.attempt.find_new(reading)
        if is_cut_short(view, reading, self._history):
            yield PostEvent(REBALANCER, TaskDisturbed(f"Docker has stopped a task of {reading.name}: {CUT_SHORT}"))

    def on_change(
        self, view: Snapshot, change: api.Change, written: Container[api.NodeId], now: api.Instant
    ) -> Iterator[Effect]:
        """Report a task that this change stops because of a move. The attempt then ends, if it has no new task yet.

        `written`: the nodes that are written for any move, or have just been.
        """
        task, attempt = change.object, self._attempt
        assert isinstance(task, api.Task), "only changes of tasks are watched"
        cause = _find_cause(change, view, is_moving=attempt is not None)
        if attempt is not None:
            is_leaving = task.node_id == (attempt.source if self._history else self.excluded)
            if task.id == attempt.new or (is_leaving and cause != NODE_CHANGED):
                cause = ""  # That was the purpose of the write.
        if not cause and task.node_id in written and _may_follow_node_write(change, view):
            cause = NODE_WRITTEN
        if not cause:
            return
        yield from _report_stop(view, task, cause)
        if attempt is not None:
            which = f"of slot {task.slot} on {_to_node_name(view, task)}"
            first = f"Docker has stopped the task {which}: {cause}"
            self.side_effect = f"{self.side_effect}; also that {which}" if self.side_effect else first
            if attempt.ended_at is None and not attempt.new:
                attempt.end(now, NOTHING_REPLACED)

    def report_further_stops(
        self, view: Snapshot, reading: ServiceReading, returns: ReplicaReturns, now: api.Instant
    ) -> Iterator[Effect]:
        """Report the tasks of `_find_further_stops`. They count as moved, so they return if they fail later."""
        if self._history is None:
            return
        service = view.service(reading.id)
        for old in TaskReader()(_find_further_stops(self._history, reading), {reading.id: service} if service else {}):
            yield from _report_stop(view, old, TEMPORARY_SPEC)
            placed = [task for task in view.tasks_of(reading.id) if task.slot == old.slot and task.node_id]
            new = newest_task(placed)
            if new is not None and new.node_id != old.node_id:
                move = Move(old.id, new.node_id, _SECOND_MOVE, service=reading.id, slot=old.slot, source=old.node_id)
                yield PostEvent(REBALANCER, UnplannedMove(move, new.id))
                if any(task.node_id == new.node_id and task.status.state == api.TaskState.FAILED for task in placed):
                    returns.add(move, now)


def report_unwatched_stops(view: Snapshot, spec: Json | None, reading: ServiceReading) -> Iterator[Effect]:
    """Report what the move of another instance has stopped, which has this temporary spec."""
    if not load_state(view).halted:
        for task in _find_unwatched_stops(view, spec, reading):
            yield from _report_stop(view, task, NODE_WRITTEN)


def _report_stop(view: Snapshot, task: api.Task, cause: str) -> Iterator[Effect]:
    """Report a task that was not to move, and halt further moves."""
    fields = {"service": task.service_id, "slot": task.slot, "task": task.id, "node": task.node_id}
    yield Record("task-replaced", {**fields, "why": cause})
    if cause != RENEWED_AFTER_MOVE:  # The owner's write has stopped that one, as the plan has said.
        name, node = task.service_annotations.name or task.service_id, _to_node_name(view, task)
        yield PostEvent(REBALANCER, TaskDisturbed(f"Docker has stopped a task of {name} on {node}: {cause}"))


def _to_node_name(view: Snapshot, task: api.Task) -> str:
    node = view.node(task.node_id)
    return api.node_name(node) if node is not None else task.node_id


# --- the detectors


def _find_cause(change: api.Change, view: Snapshot, *, is_moving: bool) -> str:
    """Return why this change stops a task although its owner gave no reason; empty if it does not.

    Args:
        change: Any change.
        view: The swarm after it, with the specs of the owners.
        is_moving: The service has a temporary spec, or has just had one.
    """
    task, old = change.object, change.old
    if not isinstance(task, api.Task) or not isinstance(old, api.Task) or not _serves(old) or _serves(task):
        return ""
    service, node = view.service(task.service_id), view.node(task.node_id)
    if service is None or node is None or not api.hosts_tasks(node) or not _fits(task, service, node):
        return ""
    if task.status.state == api.TaskState.REJECTED:
        return NODE_CHANGED if is_moving and _REJECTED in task.status.err else ""
    if task.desired_state != _SHUTDOWN or task.status.state not in (_RUNNING, _SHUTDOWN):
        return ""
    if is_moving:
        # If the move is undone after both of its tasks have run, the new one is spare.
        older = (each for each in view.tasks_of(service.id) if created_at(each) < created_at(task))
        return "" if any(each.slot == task.slot and _serves(each) for each in older) else TEMPORARY_SPEC
    is_new_write = (service.meta.updated_at or 0) > (task.meta.created_at or 0)
    return RENEWED_AFTER_MOVE if is_new_write and _has_temporary_placement(task, service) else ""


def _may_follow_node_write(change: api.Change, view: Snapshot) -> bool:
    """Return whether this change stops a task as SwarmKit does after a write of its node, whatever its service."""
    task, old = change.object, change.old
    if isinstance(task, api.Task) and change.kind == api.ChangeKind.CREATED:
        return _REJECTED in task.status.err
    if not isinstance(task, api.Task) or not isinstance(old, api.Task) or not is_live(old):
        return False
    return old.status.state != api.TaskState.REJECTED and _is_stopped_by_check(task, view)


def find_move_nodes(spec: Json | None, reading: ServiceReading) -> set[api.NodeId]:
    """Return the source and the target of the move that has this temporary spec; none for any other spec."""
    parts = read_label(spec or {})
    if spec is None or parts is None:
        return set()
    return {
        api.NodeId(node)
        for node in (parts.source, *(task.get("NodeID") for task in _created_for(spec, reading.tasks)))
        if node
    }


def _find_unwatched_stops(view: Snapshot, spec: Json | None, reading: ServiceReading) -> Iterator[api.Task]:
    """Yield the tasks that a check of their node has stopped during the move that has this temporary spec.

    The instance that made the move may have been killed before it saw them. All times are those of Docker's leader.
    """
    new = (view.task(task["ID"]) for task in _created_for(spec, reading.tasks)) if spec is not None else ()
    begins = [created_at(task) for task in new if task is not None]
    for node in sorted(find_move_nodes(spec, reading)):
        for task in view.tasks_on(node):
            is_during = any(0 <= (task.meta.updated_at or 0) - at <= MOVE_TIMEOUT for at in begins)
            if is_during and _is_stopped_by_check(task, view) and not _is_replaced_by_update(task, view, min(begins)):
                yield task


def _is_replaced_by_update(task: api.Task, view: Snapshot, since: api.Instant) -> bool:
    """Return whether an update that began after `since` explains the stop, as that of a stack deployed in a move."""
    service = view.service(task.service_id)
    update = service.update_status if service is not None else None
    if update is None or task.status.state == api.TaskState.REJECTED:
        return False
    is_paused = update.state in (api.UpdateState.PAUSED, api.UpdateState.ROLLBACK_PAUSED)
    return not is_paused and (update.started_at or 0) > since


def _find_further_stops(history: _EvictionHistory, reading: ServiceReading) -> Iterator[Json]:
    """Yield the tasks of a marked source that a move has replaced after its first one, as they were last read.

    A new leader replaces one more if it still finds the mark.
    """
    attempt = history.attempt
    parts = read_label(attempt.written)
    if parts is None or parts.constraint.startswith(EXCLUDED):
        return
    known, live = [*history.known_tasks.values()], reading.live_ids
    created = sorted(_created_for(attempt.written, known), key=creation_time)
    pairs = ((_find_predecessor(new, known), new) for new in created if not _replaces_other_version(new, known))
    on_source = ((old, new) for old, new in pairs if old and old not in created and old.get("NodeID") == attempt.source)
    replaced = [(old, new) for old, new in on_source if old["Status"]["State"] not in FAILURES]
    if {old["ID"] for old, _ in replaced} - live == {attempt.old}:
        return  # The second new task has got the room on the target, and the first has stopped nothing.
    for old, new in replaced[1:]:
        is_stopped = old["ID"] not in live | history.lost_tasks and old["DesiredState"] != "remove"
        if is_stopped and (attempt.order != START_FIRST or new.get("NodeID")):
            yield old


def _created_for(spec: Json, tasks: Sequence[Json]) -> list[Json]:
    return [task for task in tasks if task["Spec"].get("Placement") == spec["TaskTemplate"].get("Placement")]


def _is_stopped_by_check(task: api.Task, view: Snapshot) -> bool:
    if task.status.state == api.TaskState.REJECTED:
        return _REJECTED in task.status.err
    service = view.service(task.service_id)
    is_global = service is not None and api.mode_of(service.spec) == api.Mode.GLOBAL
    is_stopped = task.desired_state == _SHUTDOWN and (task.status.state <= _RUNNING or task.status.state == _SHUTDOWN)
    return is_global and is_stopped and api.hosts_tasks(view.node(task.node_id))


def is_cut_short(view: Snapshot, reading: ServiceReading, history: _EvictionHistory | None) -> bool:
    """Return whether a start-first move has only its starting task left. A rollback to its spec may follow its end."""
    if history is not None and history.attempt.is_cut_short(reading):
        return history.attempt.old not in history.lost_tasks
    if history is not None and history.attempt.list_displaced(reading) - history.lost_tasks:
        return True
    parts, placement = reading.parts, reading.placement
    if parts is None or (parts.kind, parts.order) != (EVICT, START_FIRST) or not reading.is_rollback:
        return False
    live = reading.live
    moved = [task for task in live if task["Spec"].get("Placement") == placement]
    starting = {task.get("Slot") for task in moved}
    starting -= {task.get("Slot") for task in moved if _replaces_other_version(task, reading.tasks)}
    starting -= {task.get("Slot") for task in live if is_running(task)}
    has_left = any(task.get("Slot") in starting and task.get("NodeID") == parts.source for task in reading.tasks)
    return has_left and api.hosts_tasks(view.node(parts.source))


def _replaces_other_version(task: Json, tasks: Sequence[Json]) -> bool:
    """Return whether the task before it in its slot has another spec. Then the deployment has cost that replica."""
    before = _find_predecessor(task, tasks)
    return before is not None and differs(task["Spec"], before["Spec"])


def _find_predecessor(task: Json, tasks: Sequence[Json]) -> Json | None:
    """Return the task that this one replaces. A failed start-first update leaves younger ones, which ended earlier."""
    slot = (each for each in tasks if each.get("Slot") == task.get("Slot"))
    by_age = sorted(slot, key=lambda each: (creation_time(each), each is not task))
    older, since = by_age[: by_age.index(task)], creation_time(task) - _REPLACEMENT_TIME
    recent = [each for each in older if find_live([each]) or datetime.fromisoformat(each["UpdatedAt"]) >= since]
    return next(reversed(recent or older), None)


def _has_temporary_placement(task: api.Task, service: api.Service) -> bool:
    added = set(constraints_of(task.spec)) - set(constraints_of(service.spec.task))
    return any(SOURCE in each or each.startswith(EXCLUDED) for each in added)


def _serves(task: api.Task) -> bool:
    return task.status.state == task.desired_state == _RUNNING


def _fits(task: api.Task, service: api.Service, node: api.Node) -> bool:
    """Return whether the task has the owner's spec, apart from a placement that allows its node."""
    spec = service.spec.task
    before = service.previous_spec
    has_same_ports = before is None or before.endpoint == service.spec.endpoint
    is_same = task.spec == replace(spec, placement=task.spec.placement) and has_same_ports
    return is_same and not unmet_constraints(constraints_of(spec), node)
