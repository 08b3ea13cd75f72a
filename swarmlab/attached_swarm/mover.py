"""Makes the moves of the rebalancer in a stock Docker Swarm, one at a time per service.

Docker has no request that moves a task. So the mover writes a temporary spec (`spec_edits`), for which SwarmKit
replaces one task on a marked node (`node_marks`), and restores the owner's spec afterwards. With SwarmKit's control
socket, a move that stops first may remove its task instead.

Each service is in one of these states. Each step begins with a reading of the service and its tasks.

| state | what the reading shows | the mover | next state |
|---|---|---|---|
| `WAITING` | the temporary spec of another instance | follows it as its own | `FOLLOWING` |
| | a temporary spec as the one for rollbacks | writes the spec again | |
| | a failed move has cost a replica | writes `RETURN` | `FOLLOWING` |
| | a request, and tasks whose login may be old | writes `PROBE` | `FOLLOWING` |
| | a request whose task can be removed | removes it | `FOLLOWING` |
| | another request, and no mark is in its way | marks the source | `MARKING` |
| | nothing of all this | forgets the service | |
| `MARKING` | nothing speaks against the move | writes `EVICT` | `FOLLOWING` |
| `FOLLOWING` | the new task has a node | removes the mark, reports `MoveBegun` | |
| | it runs, or never will (`move_attempt`) | | `RESTORING` |
| `RESTORING` | no running task stops because of the write | writes the owner's spec | |
| | the spec is the owner's | | `SETTLING` |
| `SETTLING` | each slot has one task | reports `MoveEnded` | `WAITING` |

All that is needed to end a move is in the label of the temporary spec. So an instance ends what a killed one has begun,
and two instances that follow the same move write the same specs.

Two limits remain. If a move is given up because its new task finds no node, and this one finds a node just then,
SwarmKit may keep it and stop the old one. So it may if the owner changes the service while the new task starts.
"""

from collections.abc import Iterable, Iterator, Sequence
from enum import Enum, auto

from msgspec import Struct, field
from msgspec.structs import replace

from swarmlab import api
from swarmlab.attached_swarm import side_effects
from swarmlab.attached_swarm.move_attempt import (
    BEGIN_TIMEOUT,
    NOTHING_REPLACED,
    LoginProbe,
    MoveAttempt,
    TaskEviction,
    TaskRemoval,
    has_stopped,
    to_attempt,
)
from swarmlab.attached_swarm.mover_messages import (
    ReadService,
    RemainsRead,
    RemoveTask,
    ServiceRead,
    ServiceWritten,
    StopMoves,
    WriteService,
)
from swarmlab.attached_swarm.node_marks import MARK_TIME, NodeMarked, NodeMarks, NodeUnmarked
from swarmlab.attached_swarm.promises import find_objection, is_removable
from swarmlab.attached_swarm.spec_edits import (
    EARLIER,
    Json,
    count_live,
    doubled_slots,
    find_label,
    find_live,
    find_repair,
    find_undo,
    has_older_tasks,
    has_remains,
    is_running,
    is_safe_to_restore,
    needs_probe,
    read_label,
    to_evict_spec,
    to_probe_spec,
    to_return_spec,
)
from swarmlab.component import DELAY_TIMER, DelayQueue, Effect, Event, PostEvent, Record, TimerFired
from swarmlab.manager.mounts import find_local_volumes
from swarmlab.manager.moves import (
    MOVE_BEGUN,
    MOVE_FAILED,
    MOVED,
    REBALANCER,
    STOP_FIRST,
    TASK_GONE,
    TASKS_CHANGED,
    FailureScope,
    MoveBegun,
    MoveEnded,
    MovesQueued,
    MovesRequested,
    ReturnRequested,
    move_record,
)
from swarmlab.manager.orchestrator.slots import is_live
from swarmlab.plugin import Move
from swarmlab.store import EMPTY, BecameLeader, Committed

#: Time between two readings of a service while its source is marked; and later, when it grows to `RETRY_INTERVAL`.
MARKED_INTERVAL, POLL_INTERVAL = api.Duration(api.SECOND // 10), api.Duration(api.SECOND // 2)
#: Pause after an error, and while others update the service.
RETRY_INTERVAL = api.Duration(5 * api.SECOND)
#: If the owner updates a service during a move, one new task has this time to run before the update goes on.
UPDATE_TIMEOUT = api.Duration(api.MINUTE)
#: A busy manager may miss the moment in which the source is marked. Then the move is tried again.
TRIES = 3


class MoveState(Enum):
    """See the table above."""

    WAITING = auto()
    MARKING = auto()
    FOLLOWING = auto()
    RESTORING = auto()
    SETTLING = auto()


class _ServiceMove(Struct):
    """The move of one service."""

    id: api.ServiceId
    state: MoveState = MoveState.WAITING
    #: The move whose end is not reported yet, and the live tasks at the time of its request.
    request: Move | None = None
    planned_tasks: set[str] = field(default_factory=set)
    tries: int = 0
    #: A failed move whose replica is to return.
    failed: Move | None = None
    #: What follows the last write, from `FOLLOWING` to `SETTLING`; and whether it is that of `request`.
    attempt: MoveAttempt | None = None
    is_own: bool = False
    #: The mark of the source, in `MARKING`.
    mark: str = ""
    #: A reading or a write is under way; the error of a write that may have happened.
    is_busy: bool = False
    error: str = ""
    #: The request waits for the marks of others.
    needs_turn: bool = False
    #: No task has an earlier registry login.
    is_probed: bool = False
    #: This instance has written a temporary spec.
    has_written: bool = False
    #: Until then, the rebalancer monitors the new task. Docker has no events for it, so it is read often.
    monitored_until: api.Instant = api.Instant(0)
    #: Another task that Docker has stopped because of the move.
    side_effect: str = ""
    #: The node that the move of an earlier release needs paused.
    paused: api.NodeId = api.NodeId("")


_STOPPED = api.Reason("other", "the program that makes the moves was stopped")
#: Its node is excluded for the whole move, so SwarmKit would stop the others, too.
NOT_ALONE = api.Reason("room", "it would have to leave its room to another task, beside tasks of its own service")
#: Keys of the delay queue beside the ids of services.
_MARKS = ""


class SwarmMover:
    """The mover of a Docker Swarm; see `swarmlab.manager.moves`. It also removes what killed instances have left.

    Args:
        can_remove: SwarmKit's control socket is there.
    """

    name = "mover"

    def __init__(self, *, can_remove: bool = False) -> None:
        self._can_remove = can_remove
        self._view = EMPTY
        self._services: dict[api.ServiceId, _ServiceMove] = {}
        self._marks = NodeMarks()
        self._readings: DelayQueue[str] = DelayQueue()
        self._is_stopped = False

    @property
    def is_idle(self) -> bool:
        """Whether nothing of a move is left to do, unless it has to wait for an update by the owner."""
        moves = self._services.values()
        is_busy = any(each.is_busy or each.attempt or each.request or each.failed or each.has_written for each in moves)
        return not is_busy and self._marks.is_idle

    def step(self, event: Event, now: api.Instant) -> Sequence[Effect]:
        effects = list(self._on_event(event, now))
        needed = {each.paused for each in self._services.values()}
        effects += self._marks.pop_requests(needed, now)
        self._readings.schedule(_MARKS, self._marks.next_request_at(needed))
        self._schedule_turn(now)
        return [*effects, *self._readings.timer()]

    def _on_event(self, event: Event, now: api.Instant) -> Iterator[Effect]:
        match event:
            case BecameLeader(view):
                self._view = view
            case Committed(view, changes):
                self._view = view
                yield from self._report_side_effects(changes, now)
            case MovesRequested(moves):
                yield PostEvent(REBALANCER, MovesQueued(tuple(move.task for move in moves)))
                for move in moves:
                    yield from self._accept(move)
            case ReturnRequested(move):
                self._of(move.service).failed = move
                yield from self._read(move.service)
            case RemainsRead(services, marks):
                self._marks.on_read(marks, now)
                for service in services:
                    yield from () if service in self._services else self._read(service)
            case StopMoves():
                self._is_stopped = True
                for each in self._services.values():
                    yield from self._read(each.id) if each.needs_turn else ()
            case ServiceRead(service=service):
                yield from self._on_read(self._services[service], event, now)
            case ServiceWritten(service=service):
                yield from self._on_written(self._services[service], event, now)
            case NodeMarked():
                yield from self._on_marked(self._services[self._marks.holder], event, now)
            case NodeUnmarked(node, error):
                self._marks.on_unmarked(event, now)
                yield from [Record("pause-failed", {"node": node, "error": error})] if error else ()
            case TimerFired(name=timer) if timer == DELAY_TIMER:
                self._readings.on_timer()
                for key in self._readings.pop_due(now):
                    yield from self._read(api.ServiceId(key)) if key != _MARKS else ()

    def _of(self, service: api.ServiceId) -> _ServiceMove:
        return self._services.setdefault(service, _ServiceMove(service))

    def _accept(self, move: Move) -> Iterator[Effect]:
        task = self._view.task(move.task)
        if task is None or self._of(task.service_id).request is not None:
            yield PostEvent(REBALANCER, MoveEnded(move.task, TASK_GONE if task is None else TASKS_CHANGED))
            return
        moving = self._of(task.service_id)
        moving.request = replace(move, service=task.service_id, slot=task.slot, source=task.node_id)
        moving.planned_tasks = {each.id for each in self._view.tasks_of(task.service_id) if is_live(each)}
        moving.tries, moving.side_effect = 0, ""
        yield from self._read(moving.id)

    # --- reading and writing

    def _read(self, service: api.ServiceId) -> Iterator[Effect]:
        """Read the service now, unless a reading or a write is under way."""
        moving = self._of(service)
        if not moving.is_busy:
            moving.is_busy, moving.needs_turn = True, False
            self._readings.schedule(service, None)
            yield ReadService(service)

    def _read_later(self, moving: _ServiceMove, since: api.Instant, now: api.Instant) -> None:
        """Read the service again: soon if it has been followed since a short time, later if since a long one."""
        pause = min(max(POLL_INTERVAL, api.between(since, now) // 16), RETRY_INTERVAL)
        self._readings.schedule(
            moving.id, api.after(now, MARKED_INTERVAL if self._marks.holder == moving.id else pause)
        )

    def _schedule_turn(self, now: api.Instant) -> None:
        """Read the service that can be the first to mark its source, at that time."""
        waiting = [(each.request, each.id) for each in self._services.values() if each.needs_turn and each.request]
        times = [(at, key) for move, key in waiting if (at := self._marks.free_at(move.source, move.to, now))]
        if times:
            at, key = min(times, key=lambda turn: turn[0])
            self._readings.schedule(key, min(at, self._readings.time_of(key) or at))

    def _write(self, moving: _ServiceMove, service: Json, spec: Json) -> Effect:
        moving.is_busy = True
        return WriteService(moving.id, service["Version"]["Index"], spec)

    def _write_temporary(self, moving: _ServiceMove, service: Json, spec: Json, attempt: MoveAttempt) -> Effect:
        moving.state, moving.attempt, moving.has_written = MoveState.FOLLOWING, attempt, True
        moving.is_own = moving.failed is None
        return self._write(moving, service, spec)

    def _on_written(self, moving: _ServiceMove, event: ServiceWritten, now: api.Instant) -> Iterator[Effect]:
        moving.is_busy = False
        if moving.state == MoveState.FOLLOWING and event.overtaken:
            self._give_up(moving, now)
        elif moving.state == MoveState.FOLLOWING and event.error:
            moving.error = event.error
        elif moving.state == MoveState.FOLLOWING and moving.attempt is not None:
            moving.attempt.begun_at = now
            self._read_later(moving, now, now)
            return
        elif event.error and not event.overtaken:
            yield Record("restore-failed", {"service": moving.id, "error": event.error})
            self._readings.schedule(moving.id, api.after(now, RETRY_INTERVAL))
            return
        yield from self._read(moving.id)

    def _give_up(self, moving: _ServiceMove, now: api.Instant) -> None:
        """Go back to `WAITING`, without the mark."""
        self._marks.release(moving.id, now)
        moving.state, moving.attempt, moving.is_own, moving.error = MoveState.WAITING, None, False, ""

    def _on_read(self, moving: _ServiceMove, read: ServiceRead, now: api.Instant) -> Iterator[Effect]:
        """Make the next step of the service's move."""
        moving.is_busy = False
        service, tasks = read.data, read.tasks
        if service is None:
            yield from self._on_unreadable(moving, read, now)
            return
        parts = read_label(service["Spec"])
        moving.paused = parts.source if parts is not None and parts.kind == EARLIER else api.NodeId("")
        if moving.error and moving.attempt is not None and not _was_written(moving.attempt, service, tasks):
            why = api.Reason("other", "the service cannot be written: {}", (moving.error,))
            self._give_up(moving, now)
            moving.failed = None
            yield from self._refuse(moving, why, "service")
        moving.error = ""
        steps = {
            MoveState.WAITING: self._wait,
            MoveState.MARKING: self._evict,
            MoveState.FOLLOWING: self._follow,
            MoveState.RESTORING: self._restore,
            MoveState.SETTLING: self._settle,
        }
        state = None
        # A step that changes the state without a request leaves the same reading to the next one.
        while state != moving.state and not moving.is_busy:
            state = moving.state
            yield from steps[state](moving, service, tasks, now)

    def _on_unreadable(self, moving: _ServiceMove, read: ServiceRead, now: api.Instant) -> Iterator[Effect]:
        """Refuse a move that has not begun. After an error, the service is read again."""
        self._marks.release(moving.id, now)
        if moving.attempt is None or not read.error:
            why = api.Reason("other", "the service cannot be read: {}", (read.error,)) if read.error else TASK_GONE
            self._give_up(moving, now)
            yield from self._refuse(moving, why)
        if read.error:
            self._readings.schedule(moving.id, api.after(now, RETRY_INTERVAL))
        else:
            del self._services[moving.id]

    # --- the states

    def _wait(self, moving: _ServiceMove, service: Json, tasks: Sequence[Json], now: api.Instant) -> Iterator[Effect]:
        if find_label(service["Spec"]) is not None:
            yield from self._refuse(moving, TASKS_CHANGED)
            moving.state, moving.attempt = MoveState.FOLLOWING, to_attempt(service["Spec"], tasks, now)
        elif moving.failed is not None and (writes := self._bring_back(moving, moving.failed, service, tasks, now)):
            yield writes
        elif has_remains(service) and not (moving.is_probed and moving.request is not None and moving.has_written):
            if (spec := find_repair(service)) is not None:
                yield self._write(moving, service, spec)
            else:
                yield from self._refuse(moving, api.Reason("update", "the service is being updated"))
                self._readings.schedule(
                    moving.id, api.after(now, POLL_INTERVAL if moving.has_written else RETRY_INTERVAL)
                )
        elif moving.request is None and now < moving.monitored_until:
            self._read_later(moving, now, now)
        elif moving.request is None:
            del self._services[moving.id]
            self._readings.schedule(moving.id, None)
        elif why := self._find_objection(moving, moving.request, service, tasks):
            yield from self._refuse(moving, why)
            yield from self._read(moving.id)
        else:
            yield from self._begin(moving, moving.request, service, tasks, now)

    def _begin(
        self, moving: _ServiceMove, move: Move, service: Json, tasks: Sequence[Json], now: api.Instant
    ) -> Iterator[Effect]:
        if self._removes(move, service):
            moving.state, moving.attempt = MoveState.FOLLOWING, TaskRemoval(tasks, now, move)
            moving.is_own = moving.is_busy = True
            yield RemoveTask(moving.id, move.task)
        elif not moving.is_probed and needs_probe(service, tasks):
            yield self._probe(moving, service, tasks, now)
        elif self._marks.free_at(move.source, move.to, now) != now:
            moving.needs_turn = True
        else:
            moving.state, moving.is_busy, moving.is_probed = MoveState.MARKING, True, True
            pauses = not side_effects.has_foreign_data(self._view, move)
            yield self._marks.mark(moving.id, move.source, f"{moving.id}.{service['Version']['Index']}", pauses=pauses)

    def _probe(self, moving: _ServiceMove, service: Json, tasks: Sequence[Json], now: api.Instant) -> Effect:
        spec = to_probe_spec(service, tasks, self._open_nodes())
        return self._write_temporary(moving, service, spec, LoginProbe(spec, tasks, now))

    def _on_marked(self, moving: _ServiceMove, event: NodeMarked, now: api.Instant) -> Iterator[Effect]:
        moving.is_busy, moving.mark = False, event.mark
        if event.mark:
            # SwarmKit checks the tasks of a node after each change of it. That has to be over before the write.
            self._read_later(moving, now, now)
            return
        if event.error:
            yield Record("pause-failed", {"node": event.node, "error": event.error})
            yield from self._refuse(
                moving, api.Reason("other", "its node cannot be marked: {}", (event.error,)), "service"
            )
        else:
            self._marks.on_taken(now)
        self._give_up(moving, now)
        yield from self._read(moving.id)

    def _evict(self, moving: _ServiceMove, service: Json, tasks: Sequence[Json], now: api.Instant) -> Iterator[Effect]:
        move = moving.request
        assert move is not None, "only a request marks a node"
        if find_label(service["Spec"]) is not None or self._find_objection(moving, move, service, tasks):
            self._give_up(moving, now)
            return
        # A task that leaves its room to others must not come back to it.
        mark = "" if move.releases else moving.mark
        spec = to_evict_spec(service, tasks, self._open_nodes(), (move.source, move.to), move.order, mark)
        moving.tries += 1
        yield self._write_temporary(moving, service, spec, TaskEviction(spec, tasks, now, waits_for_room=move.releases))

    def _follow(self, moving: _ServiceMove, service: Json, tasks: Sequence[Json], now: api.Instant) -> Iterator[Effect]:
        attempt = moving.attempt
        assert attempt is not None, "a write has begun this state"
        had_target = attempt.target
        if attempt.ended_at is None:
            attempt.follow(service, tasks, now)
        if attempt.is_scheduled or attempt.ended_at is not None or api.between(attempt.begun_at, now) >= MARK_TIME:
            self._marks.release(moving.id, now)
        if moving.is_own and attempt.target and not had_target:
            yield from self._report_begin(moving, attempt)
        if attempt.ended_at is None:
            self._read_later(moving, attempt.begun_at, now)
        else:
            moving.state = MoveState.RESTORING

    def _restore(
        self, moving: _ServiceMove, service: Json, tasks: Sequence[Json], now: api.Instant
    ) -> Iterator[Effect]:
        attempt, label = moving.attempt, find_label(service["Spec"])
        assert attempt is not None, "an attempt has ended"
        assert attempt.ended_at is not None, "an attempt has ended"
        is_late = now > api.after(attempt.ended_at, UPDATE_TIMEOUT)
        if not is_late and self._is_old_task_stopping(attempt, tasks):
            self._read_later(moving, now, now)  # The task that follows the new one would not wait for it.
        elif label is None or label != attempt.label:
            moving.state = MoveState.SETTLING
        # SwarmKit may keep the new task of an update although it never runs. That is up to the owner.
        elif is_safe_to_restore(service, tasks) or (is_late and has_older_tasks(service, tasks)):
            yield self._write(moving, service, find_repair(service) or {})
        elif (undo := find_undo(service, tasks)) is not None:
            attempt.label = find_label(undo)
            yield self._write(moving, service, undo)
        else:
            self._read_later(moving, attempt.ended_at, now)

    def _settle(self, moving: _ServiceMove, service: Json, tasks: Sequence[Json], now: api.Instant) -> Iterator[Effect]:
        attempt, is_own = moving.attempt, moving.is_own
        assert attempt is not None, "an attempt has ended"
        is_temporary = find_label(service["Spec"]) is not None
        if doubled_slots(tasks) and not is_temporary and now < api.after(attempt.ended_at or now, BEGIN_TIMEOUT):
            self._read_later(moving, now, now)
            return
        self._give_up(moving, now)
        if isinstance(attempt, LoginProbe) and attempt.why is None:
            moving.is_probed = True
        elif isinstance(attempt, LoginProbe) and not is_own:
            moving.failed = None
        elif is_own and (attempt.why != NOTHING_REPLACED or moving.tries >= TRIES or moving.side_effect):
            yield from self._report_end(moving, attempt, tasks, now)

    def _bring_back(
        self, moving: _ServiceMove, move: Move, service: Json, tasks: Sequence[Json], now: api.Instant
    ) -> Effect | None:
        """Return the next write that starts the replica of a failed move on its source; None if there is none."""
        slot = [task for task in tasks if task.get("Slot") == move.slot]
        # Without a live task, the restart policy has given up. SwarmKit then updates the slot's last task.
        strays = find_live(slot) or [task for task in slot if task.get("NodeID") == move.to][:1]
        spec = None
        # On another node than the target, a task that is starting may go on; one that waits for its restart may not.
        is_late = any(task["DesiredState"] == "ready" or task.get("NodeID") in (move.to, "", None) for task in strays)
        if len(strays) == 1 and is_late and not is_running(strays[0]):
            is_open = api.node_takes_tasks(self._view.node(move.source))
            if is_open and service["Spec"]["TaskTemplate"].get("Placement") is not None:
                spec = to_return_spec(service, tasks, self._open_nodes(), strays[0], move.source)
        if spec is not None and not moving.is_probed and needs_probe(service, tasks):
            return self._probe(moving, service, tasks, now)
        writes = None if spec is None else self._write_temporary(moving, service, spec, to_attempt(spec, tasks, now))
        moving.failed = None
        return writes

    # --- facts

    def _open_nodes(self) -> list[api.NodeId]:
        return [node.id for node in self._view.nodes() if api.node_takes_tasks(node)]

    def _removes(self, move: Move, service: Json) -> bool:
        """Return whether the move removes its task. That deletes its volumes, and may bring it back to its node."""
        task = self._view.task(move.task)
        is_known = task is not None and task.status.container is not None and task.status.container.image is not None
        is_bare = task is not None and is_known and not find_local_volumes(task)
        return self._can_remove and is_bare and not move.releases and is_removable(service["Spec"])

    def _find_objection(
        self, moving: _ServiceMove, move: Move, service: Json, tasks: Sequence[Json]
    ) -> api.Reason | None:
        """Return why the move must not begin."""
        if self._is_stopped:
            return _STOPPED
        # The spec for rollbacks may be that of the probe.
        if why := find_objection({**service, "PreviousSpec": None}, tasks, removes=self._removes(move, service)):
            return why
        if {task["ID"] for task in find_live(tasks)} != moving.planned_tasks:
            return TASKS_CHANGED
        if not api.node_takes_tasks(self._view.node(move.to)):
            return api.Reason("target", "the target takes no tasks")
        return NOT_ALONE if move.releases and count_live(tasks)[move.source] > 1 else None

    def _is_old_task_stopping(self, attempt: MoveAttempt, tasks: Sequence[Json]) -> bool:
        """Return whether the old task of a stop-first move may still run, and its node will report the end."""
        old = next((task for task in tasks if task["ID"] == attempt.old), None)
        if old is None or attempt.order != STOP_FIRST or find_live([old]) or has_stopped(old):
            return False
        node = self._view.node(api.NodeId(old.get("NodeID") or ""))
        return node is not None and node.status.state != api.NodeState.DOWN

    # --- reports

    def _refuse(self, moving: _ServiceMove, why: api.Reason, scope: FailureScope = "") -> Iterator[Effect]:
        """End the request, if there is one, before it has begun."""
        move, moving.request, moving.needs_turn = moving.request, None, False
        if move is not None:
            yield PostEvent(REBALANCER, MoveEnded(move.task, why, scope))

    def _report_begin(self, moving: _ServiceMove, attempt: MoveAttempt) -> Iterator[Effect]:
        assert moving.request is not None, "the attempt is that of the request"
        actual = _to_actual(moving.request, attempt)
        yield PostEvent(REBALANCER, MoveBegun(moving.request.task, actual, attempt.new))
        yield self._record(MOVE_BEGUN, actual, attempt)

    def _report_end(
        self, moving: _ServiceMove, attempt: MoveAttempt, tasks: Sequence[Json], now: api.Instant
    ) -> Iterator[Effect]:
        """Report what has happened. A move that was given up too late has happened all the same."""
        move, had_target = moving.request, attempt.target
        assert move is not None, "the attempt is that of the request"
        attempt.take_new(tasks)
        if attempt.new and (not had_target or attempt.target != had_target):
            yield from self._report_begin(moving, attempt)
        why, scope = attempt.why, attempt.scope
        if attempt.has_arrived(tasks) and attempt.target != move.source:
            why, scope = None, ""
        elif why is not None and attempt.old and not any(is_running(task) for task in _of_slot(attempt, tasks)):
            why = api.Reason(why.code, "{}; the replica is missing until it has started again", (why,))
        if moving.side_effect:
            result = "" if why == NOTHING_REPLACED else f"{why or 'the task has moved'}, and "
            why, scope = api.Reason("other", "{}{}", (result, moving.side_effect)), "service"
        moving.request, service = None, self._view.service(moving.id)
        if why is None and service is not None:
            moving.monitored_until = api.after(now, api.update_config(service.spec).monitor or api.Duration(0))
        seconds = api.between(attempt.begun_at, now) / 1e9
        actual = _to_actual(move, attempt)
        yield self._record(MOVE_FAILED if why else MOVED, actual, attempt, why=str(why or ""), seconds=seconds)
        yield PostEvent(REBALANCER, MoveEnded(move.task, why or "", scope))

    def _record(self, name: str, move: Move, attempt: MoveAttempt, **more: str | float) -> Effect:
        origin = {"from": move.source}  # A removed task is not in the view.
        return move_record(name, move, self._view.task(attempt.new), self._view.task(move.task), **origin, **more)

    def _report_side_effects(self, changes: Iterable[api.Change], now: api.Instant) -> Iterator[Effect]:
        """Report the tasks that Docker stops because of a move, beside the one that moves."""
        for change in changes:
            task = change.object
            if not isinstance(task, api.Task):
                continue
            moving = self._services.get(task.service_id)
            attempt = moving.attempt if moving is not None else None
            cause = side_effects.find_cause(change, self._view, is_moving=attempt is not None)
            is_leaving = isinstance(attempt, TaskEviction) and task.node_id == attempt.source
            if not cause or (attempt is not None and task.id == attempt.new):
                continue
            if not is_leaving or cause == side_effects.NODE_CHANGED:
                fields = {"service": task.service_id, "slot": task.slot, "task": task.id, "node": task.node_id}
                yield Record("task-replaced", {**fields, "why": cause})
                if moving is not None and attempt is not None:
                    node = self._view.node(task.node_id)
                    name = api.node_name(node) if node is not None else task.node_id
                    which = f"of slot {task.slot} on {name}"
                    first = f"Docker has stopped the task {which}: {cause}"
                    moving.side_effect = f"{moving.side_effect}; also that {which}" if moving.side_effect else first
                    if attempt.ended_at is None and not attempt.new:
                        attempt.end(now, NOTHING_REPLACED)


def _to_actual(move: Move, attempt: MoveAttempt) -> Move:
    return replace(move, task=attempt.old or move.task, slot=attempt.slot or move.slot, to=attempt.target or move.to)


def _of_slot(attempt: MoveAttempt, tasks: Sequence[Json]) -> list[Json]:
    return [task for task in find_live(tasks) if task.get("Slot") == attempt.slot]


def _was_written(attempt: MoveAttempt, service: Json, tasks: Sequence[Json]) -> bool:
    """Return whether the write that begins this attempt has happened."""
    if attempt.label is None:
        return all(task["ID"] != attempt.old for task in tasks)
    return find_label(service["Spec"]) == attempt.label
