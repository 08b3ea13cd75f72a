"""What the mover stores about the move of one service, and its reports of that move to the rebalancer and the log.

SwarmKit chooses the task and the node, so a report says what the tasks show, not what was requested.
"""

from collections.abc import Container, Iterable, Iterator, Mapping
from enum import Enum, auto

from msgspec import Struct, field
from msgspec.structs import replace

from swarmlab import api
from swarmlab.attached_swarm import side_effects
from swarmlab.attached_swarm.login_probe import LoginFacts, LoginProbe
from swarmlab.attached_swarm.move_attempt import NOTHING_REPLACED, MoveAttempt, TaskEviction, Write
from swarmlab.attached_swarm.reading import FAILURES, ServiceReading, find_live, is_running
from swarmlab.attached_swarm.repair import SpecRepair
from swarmlab.attached_swarm.replica_returns import ReplicaReturn, ReplicaReturns
from swarmlab.attached_swarm.side_effects import find_move_nodes
from swarmlab.attached_swarm.spec_edits import PROBE, RETURN, Json
from swarmlab.component import Effect, PostEvent, Record
from swarmlab.docker_json import TaskReader
from swarmlab.manager.moves import (
    MOVE_BEGUN,
    MOVE_FAILED,
    MOVED,
    REBALANCER,
    STOP_FIRST,
    FailureScope,
    MoveBegun,
    MoveEnded,
    TaskDisturbed,
    UnplannedMove,
    move_record,
)
from swarmlab.manager.rebalancer.state import load_state
from swarmlab.manager.task_states import newest_task
from swarmlab.plugin import Move
from swarmlab.store import Snapshot

_DETOUR = "the target of its move could not take it"
_SECOND_MOVE = "a new leader of the swarm has moved it together with another task"


class MoveState(Enum):
    """State of a service's move; `mover` has the table of transitions."""

    WAITING = auto()
    MARKING = auto()
    FOLLOWING = auto()
    RESTORING = auto()
    SETTLING = auto()


class ServiceMove(Struct):
    """The move of one service."""

    id: api.ServiceId
    logins: LoginFacts
    returns: ReplicaReturns
    state: MoveState = MoveState.WAITING
    #: The move whose end is not reported yet, and the live tasks at the time of its request.
    request: Move | None = None
    planned_tasks: set[str] = field(default_factory=set)
    tries: int = 0
    #: An election, another instance's move or a like cause was in the way. Nothing else may lead to a new plan.
    needs_plan: bool = False
    #: In `MARKING`: the target of a failed move, which is marked while its slot is filled; empty: a request marks.
    failed_target: api.NodeId = api.NodeId("")
    #: What follows the last write, from `FOLLOWING` to `SETTLING`.
    attempt: MoveAttempt | None = None
    #: The mark of the source, in `MARKING`; empty if it needs none.
    mark: str = ""
    #: A reading or a write is under way.
    is_busy: bool = False
    #: The request waits for the marks of others.
    needs_turn: bool = False
    repair: SpecRepair = field(default_factory=SpecRepair)
    #: Until then, the rebalancer monitors the new task. Docker has no events for it, so it is read often.
    monitored_until: api.Instant = api.Instant(0)
    #: Another task that Docker has stopped because of the move.
    side_effect: str = ""
    #: The node whose id the temporary spec excludes. No other move writes it, since that would stop the old task.
    excluded: api.NodeId = api.NodeId("")

    @property
    def overlay_nodes(self) -> tuple[api.NodeId, ...]:
        return self.attempt.overlay_nodes if self.attempt else ()

    def follow(self, attempt: MoveAttempt) -> None:
        """Enter `FOLLOWING`."""
        self.state, self.attempt = MoveState.FOLLOWING, attempt

    def on_write(self, write: Write, reading: ServiceReading) -> None:
        """Store that this write is under way."""
        self.is_busy = True
        self.logins.is_repeating = write.spec == reading.spec and not write.rolls_back
        if write.attempt is not None:
            self.follow(write.attempt)
            if not write.rolls_back:
                self.repair.has_written, self.excluded = True, reading.with_spec(write.spec).excluded

    def adopt(self, view: Snapshot, reading: ServiceReading, now: api.Instant) -> None:
        """Follow a temporary spec that another instance has written, or that a rollback has brought back."""
        kind = reading.parts.kind if reading.parts else ""
        if kind == PROBE:
            attempt: MoveAttempt = LoginProbe(reading.spec, reading, now, self.logins)
        else:
            attempt = (ReplicaReturn if kind == RETURN else TaskEviction)(reading.spec, reading, now)
        attempt.set_overlay_nodes(view, self.id, sorted(find_move_nodes(reading.spec, reading)), (self.id,))
        self.follow(attempt)
        self.check_source(view)
        self.needs_plan = True

    def check_source(self, view: Snapshot) -> None:
        """Store a loss of the source. The node may be back before the next reading."""
        if isinstance(self.attempt, TaskEviction) and not api.hosts_tasks(view.node(self.attempt.source)):
            self.attempt.on_source_lost()

    @property
    def is_stopped_by_others(self) -> bool:
        """Whether another instance makes a move that stops first. The rebalancer knows only those of this one."""
        attempt = self.attempt
        return attempt is not None and attempt.is_move and attempt.order == STOP_FIRST and not attempt.is_requested

    @property
    def is_idle(self) -> bool:
        """Whether nothing is left to do, unless it has to wait for an update by the owner."""
        return self.repair.is_idle and not (self.is_busy or self.attempt or self.request or self.returns.moves)


def report_unwatched_stops(
    view: Snapshot, moving: ServiceMove, spec: Json | None, reading: ServiceReading
) -> Iterator[Effect]:
    """Report what the move with this spec has stopped, if another instance has made it."""
    if not moving.repair.has_written and not load_state(view).halted:
        for task in side_effects.find_unwatched_stops(view, spec, reading):
            yield from report_stop(view, task, side_effects.NODE_WRITTEN)


def report_further_stops(
    view: Snapshot, moving: ServiceMove, attempt: MoveAttempt, reading: ServiceReading, now: api.Instant
) -> Iterator[Effect]:
    """Report the tasks of `find_further_stops`.

    Their replicas count as moved, so they return if they fail on their new node.
    """
    service = view.service(moving.id)
    for old in TaskReader()(side_effects.find_further_stops(attempt, reading), {moving.id: service} if service else {}):
        yield from report_stop(view, old, side_effects.TEMPORARY_SPEC)
        placed = [task for task in view.tasks_of(moving.id) if task.slot == old.slot and task.node_id]
        new = newest_task(placed)
        if new is not None and new.node_id != old.node_id:
            move = Move(old.id, new.node_id, _SECOND_MOVE, service=moving.id, slot=old.slot, source=old.node_id)
            yield PostEvent(REBALANCER, UnplannedMove(move, new.id))
            if any(task.node_id == new.node_id and task.status.state == api.TaskState.FAILED for task in placed):
                moving.returns.add(move, now)


def report_detours(view: Snapshot, moving: ServiceMove, reading: ServiceReading) -> Iterator[Effect]:
    """Report the replicas that start on a third node because they never reached their target.

    They count as moved, so they return if they fail there.
    """
    for move in moving.returns.moves.values():
        slot = [task for task in reading.tasks if task.get("Slot") == move.slot and task.get("NodeID")]
        if any(task["NodeID"] == move.to and task["Status"]["State"] in FAILURES for task in slot):
            continue
        for task in find_live(slot):
            is_stored = any(each.new_task == task["ID"] for each in load_state(view).made)
            if task["DesiredState"] == "running" and task["NodeID"] not in (move.source, move.to) and not is_stored:
                yield PostEvent(REBALANCER, UnplannedMove(replace(move, to=task["NodeID"], reason=_DETOUR), task["ID"]))


def report_refusal(moving: ServiceMove, why: api.Reason, scope: FailureScope = "") -> Iterator[Effect]:
    """End the request, if there is one, before it has begun."""
    move, moving.request, moving.needs_turn = moving.request, None, False
    if move is not None:
        yield PostEvent(REBALANCER, MoveEnded(move.task, why, scope))


def report_begin(view: Snapshot, moving: ServiceMove, attempt: MoveAttempt) -> Iterator[Effect]:
    """Report the task that SwarmKit has replaced and the node that it has chosen. Both may differ from the request."""
    assert moving.request is not None, "the attempt is that of the request"
    actual = _to_actual(moving.request, attempt)
    yield PostEvent(REBALANCER, MoveBegun(moving.request.task, actual, attempt.new))
    yield _record(view, MOVE_BEGUN, actual, attempt)


def report_end(
    view: Snapshot, moving: ServiceMove, attempt: MoveAttempt, reading: ServiceReading, now: api.Instant
) -> Iterator[Effect]:
    """Report what has happened, and clear the request. A move that was given up too late has happened."""
    move, had_target = moving.request, attempt.target
    assert move is not None, "the attempt is that of the request"
    attempt.take_new(reading)
    if attempt.new and (not had_target or attempt.target != had_target):
        yield from report_begin(view, moving, attempt)
    why, scope = attempt.why, attempt.scope
    is_wanted = any(task.get("Slot") == attempt.slot and task["DesiredState"] != "remove" for task in reading.tasks)
    if attempt.has_arrived(reading) and attempt.target != move.source:
        why, scope = None, ""
    elif (
        why is not None
        and attempt.old
        and is_wanted
        and not any(is_running(task) for task in _of_slot(attempt, reading))
    ):
        why = api.Reason(why.code, "{}; the replica is missing until it has started again", (why,))
    if moving.side_effect:
        result = "" if why == NOTHING_REPLACED else f"{why or 'the task has moved'}, and "
        why, scope = api.Reason("other", "{}{}", (result, moving.side_effect)), "service"
    moving.needs_plan |= why is not None and why.code != "update" and not scope
    moving.request, service = None, view.service(moving.id)
    if why is None and service is not None:
        moving.monitored_until = api.after(now, api.update_config(service.spec).monitor or api.Duration(0))
    seconds = api.between(attempt.begun_at, now) / api.SECOND
    actual = _to_actual(move, attempt)
    yield _record(view, MOVE_FAILED if why else MOVED, actual, attempt, why=str(why or ""), seconds=seconds)
    yield PostEvent(REBALANCER, MoveEnded(move.task, why or "", scope))


def _record(view: Snapshot, name: str, move: Move, attempt: MoveAttempt, **more: str | float) -> Effect:
    origin = {"from": move.source}  # A removed task is not in the view.
    return move_record(name, move, view.task(attempt.new), view.task(move.task), **origin, **more)


def report_side_effects(
    view: Snapshot,
    services: Mapping[api.ServiceId, ServiceMove],
    written: Container[api.NodeId],
    changes: Iterable[api.Change],
    now: api.Instant,
) -> Iterator[Effect]:
    """Report the tasks that Docker stops because of a move, beside the one that moves, and halt further moves.

    Those of the moving service are added to the result of its move, which ends if it has no new task yet. `written`:
    the nodes that are written for a move, or have just been.
    """
    for change in changes:
        task = change.object
        if not isinstance(task, api.Task):
            continue
        moving = services.get(task.service_id)
        cause = _find_cause(change, task, view, moving)
        if not cause and task.node_id in written and side_effects.may_follow_node_write(change, view):
            cause = side_effects.NODE_WRITTEN
        if not cause:
            continue
        yield from report_stop(view, task, cause)
        if moving is not None and (attempt := moving.attempt) is not None:
            which = f"of slot {task.slot} on {_to_node_name(view, task)}"
            first = f"Docker has stopped the task {which}: {cause}"
            moving.side_effect = f"{moving.side_effect}; also that {which}" if moving.side_effect else first
            if attempt.ended_at is None and not attempt.new:
                attempt.end(now, NOTHING_REPLACED)


def report_stop(view: Snapshot, task: api.Task, cause: str) -> Iterator[Effect]:
    """Report a task that was not to move, and halt further moves."""
    fields = {"service": task.service_id, "slot": task.slot, "task": task.id, "node": task.node_id}
    yield Record("task-replaced", {**fields, "why": cause})
    if cause != side_effects.RENEWED_AFTER_MOVE:  # The owner's write has stopped that one, as the plan has said.
        name, node = task.service_annotations.name or task.service_id, _to_node_name(view, task)
        yield PostEvent(REBALANCER, TaskDisturbed(f"Docker has stopped a task of {name} on {node}: {cause}"))


def _to_node_name(view: Snapshot, task: api.Task) -> str:
    node = view.node(task.node_id)
    return api.node_name(node) if node is not None else task.node_id


def _find_cause(change: api.Change, task: api.Task, view: Snapshot, moving: ServiceMove | None) -> str:
    """Return why a write of the task's service has stopped it; empty if none has, or if that was its purpose."""
    attempt = moving.attempt if moving is not None else None
    cause = side_effects.find_cause(change, view, is_moving=attempt is not None)
    if moving is None or attempt is None:
        return cause
    is_leaving = task.node_id == (attempt.source if isinstance(attempt, TaskEviction) else moving.excluded)
    return "" if task.id == attempt.new or (is_leaving and cause != side_effects.NODE_CHANGED) else cause


def _to_actual(move: Move, attempt: MoveAttempt) -> Move:
    return replace(move, task=attempt.old or move.task, slot=attempt.slot or move.slot, to=attempt.target or move.to)


def _of_slot(attempt: MoveAttempt, reading: ServiceReading) -> list[Json]:
    return [task for task in reading.live if task.get("Slot") == attempt.slot]
