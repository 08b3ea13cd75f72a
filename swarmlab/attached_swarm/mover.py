"""Makes the moves of the rebalancer in a stock Docker Swarm, one at a time per service.

A move is a temporary spec; see `spec_edits`. Once SwarmKit has replaced a task, or cannot, the spec is restored.
All that decides is read again before each step, so an instance goes on with what another one has begun, or a killed one
has left. With SwarmKit's control socket, a move that stops first may remove its task instead, and leaves nothing.

Two limits remain. If a move is given up because its new task finds no node, and this one finds a node just then,
SwarmKit may keep it and stop the old one. So it may if the owner changes the service while the new task starts.
"""

from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.attached_swarm.move_attempt import MoveAttempt, TaskEviction, TaskRemoval
from swarmlab.attached_swarm.paused_nodes import CHECK_TIMEOUT, NodePaused, PausedNodes, PausedNodesRead
from swarmlab.attached_swarm.spec_edits import (
    RESTORE,
    Json,
    find_label,
    find_live,
    find_objection,
    find_repair,
    find_source,
    find_undo,
    has_older_tasks,
    has_remains,
    is_removable,
    is_safe_to_restore,
    to_move_spec,
)
from swarmlab.component import (
    DELAY_TIMER,
    RETRY_TIMER,
    DelayQueue,
    Effect,
    Event,
    PostEvent,
    ProposalItem,
    ProposalQueue,
    Proposed,
    Record,
    TimerFired,
)
from swarmlab.manager.orchestrator import MOVE_FOR, MoveFailed, MovesQueued, MovesRequested
from swarmlab.manager.orchestrator.slot_reconciler import (
    MOVE_FAILED,
    MOVED,
    TASK_GONE,
    is_move,
    move_labels,
    move_record,
)
from swarmlab.manager.orchestrator.slots import is_live
from swarmlab.manager.rebalancer import Rebalancer
from swarmlab.plugin import Move
from swarmlab.store import EMPTY, BecameLeader, Committed

#: Time between two readings of a service during a move. It grows to `RETRY_INTERVAL`.
POLL_INTERVAL = api.Duration(api.SECOND // 2)
#: Pause after an error, and while others update the service.
RETRY_INTERVAL = api.Duration(5 * api.SECOND)
#: If the owner updates a service during a move, one new task has this time to run before the update goes on.
UPDATE_TIMEOUT = api.Duration(api.MINUTE)


class ReadService(Effect, frozen=True):
    """Read a service and its tasks. `ServiceRead` follows."""

    service: api.ServiceId


class WriteService(Effect, frozen=True):
    """Write the spec of a service if it still has this version. `ServiceWritten` follows."""

    service: api.ServiceId
    version: int
    spec: Json


class RemoveTask(Effect, frozen=True):
    """Remove a task of a service, at SwarmKit's control socket. `ServiceWritten` follows."""

    service: api.ServiceId
    task: api.TaskId


class ServiceRead(Event, frozen=True):
    """Docker's JSON of a service and all its tasks. The store has them, too.

    `data` is None if the service is gone, or after an error.
    """

    service: api.ServiceId
    data: Json | None
    tasks: tuple[Json, ...]
    error: str = ""


class ServiceWritten(Event, frozen=True):
    """The result of `WriteService` or `RemoveTask`. After an error, it may have happened, unless it was overtaken."""

    service: api.ServiceId
    error: str = ""
    #: The service has a newer version than the one that was read.
    overtaken: bool = False


class StopMoves(Event, frozen=True):
    """Begin no further move. Those under way end."""


class _ServiceMoves:
    """The moves of one service."""

    def __init__(self) -> None:
        #: Moves that have not begun.
        self.queue: deque[Move] = deque()
        #: The live tasks that the plan of the queued moves is based on, and those that moves have added since.
        self.planned_tasks: set[str] = set()
        #: The move whose spec is being written; then the one under way, until nothing is left of it.
        self.writing: MoveAttempt | None = None
        self.attempt: MoveAttempt | None = None
        #: A reading or a write is under way.
        self.is_waiting = False


_CHANGED = api.Reason("update", "its tasks have changed since the plan")
_STOPPED = api.Reason("other", "the program that makes the moves was stopped")
#: Its node stays paused for the others, so the task that is to take its room could not come.
NOT_ALONE = api.Reason("room", "it would have to leave its room to another task, beside tasks of its own service")
_HANGS = api.Reason("other", "an earlier move of the service hangs")
_RESTORED = api.Reason("update", "the owner or another program has restored the service's spec")


class SwarmMover:
    """Makes the moves that the rebalancer requests, and removes what killed instances have left.

    Args:
        can_remove: SwarmKit's control socket is there.
    """

    name = "replicated"

    def __init__(self, *, can_remove: bool = False) -> None:
        self._can_remove = can_remove
        self._view = EMPTY
        self._services: dict[api.ServiceId, _ServiceMoves] = {}
        self._nodes = PausedNodes()
        #: When to read services again, and to check nodes.
        self._readings: DelayQueue[str] = DelayQueue()
        #: {node to check: the instances that had paused it}
        self._checked: dict[api.NodeId, tuple[str, ...]] = {}
        #: {new task of a move: its labels}, if the store does not have them yet.
        self._labels: dict[api.TaskId, Mapping[str, str]] = {}
        self._proposals: ProposalQueue[api.TaskId] = ProposalQueue()
        self._is_stopped = False

    @property
    def is_idle(self) -> bool:
        """Whether nothing of a move is left to do, unless it has to wait for an update by the owner."""
        is_busy = any(moves.is_waiting or moves.attempt or moves.queue for moves in self._services.values())
        return not is_busy and self._nodes.is_idle and not any(map(self._nodes.instances_of, self._checked))

    def step(self, event: Event, now: api.Instant) -> Sequence[Effect]:
        effects = list(self._on_event(event, now))
        self._schedule_checks(now)
        return [*effects, *self._nodes.requests(), *self._propose_labels(), *self._readings.timer()]

    def _on_event(self, event: Event, now: api.Instant) -> Iterable[Effect]:
        match event:
            case BecameLeader(view):
                self._view = view
                return self._repair(view.services())
            case Committed(view, changes):
                self._view = view
                present = (change.object for change in changes if change.kind != api.ChangeKind.REMOVED)
                return self._repair(found for found in present if isinstance(found, api.Service))
            case MovesRequested(moves):
                return self._enqueue(moves)
            case StopMoves():
                self._is_stopped = True
                return [effect for moves in self._services.values() for effect in _fail_queue(moves, _STOPPED)]
            case ServiceRead(service=service):
                return self._on_read(self._services[service], event, now)
            case ServiceWritten(service=service):
                return self._on_written(self._services[service], event, now)
            case NodePaused():
                return self._on_paused(event)
            case PausedNodesRead(nodes):
                self._nodes.on_read(nodes)
            case TimerFired(name=timer) if timer == DELAY_TIMER:
                self._readings.on_timer()
                return [effect for key in self._readings.pop_due(now) for effect in self._on_due(key)]
            case TimerFired(name=timer) if timer == RETRY_TIMER:
                self._proposals.resume()
            case Proposed():
                return self._proposals.on_proposal_result(event, now).effects
        return ()

    def _on_due(self, key: str) -> Iterable[Effect]:
        node = api.NodeId(key)
        if node not in self._checked:
            return self._read(api.ServiceId(key))
        self._nodes.check(node, self._checked.pop(node))
        return ()

    # --- paused nodes

    def _schedule_checks(self, now: api.Instant) -> None:
        doubtful = self._nodes.doubtful
        for node in sorted(doubtful ^ self._checked.keys()):
            if node in doubtful:
                self._checked[node] = self._nodes.instances_of(node)
                self._readings.schedule(node, api.after(now, CHECK_TIMEOUT))
            else:
                del self._checked[node]
                self._readings.schedule(node, None)
        for node, instances in self._checked.items():  # One that has released the node in between is alive.
            present = self._nodes.instances_of(node)
            self._checked[node] = tuple(instance for instance in instances if instance in present)

    def _on_paused(self, event: NodePaused) -> Iterator[Effect]:
        """Go on with the moves that need the node."""
        self._nodes.on_result(event)
        if event.error:
            yield Record("pause-failed", {"node": event.node, "error": event.error})
        if not event.is_paused:
            return
        for service in list(self._nodes.users_of(event.node)):
            moves = self._services[service]
            if moves.queue and event.error:
                yield from _fail_queue(moves, api.Reason("other", "its node cannot be paused: {}", (event.error,)))
            yield from self._read(service)

    def _must_wait(self, service: api.ServiceId, move: Move) -> bool:
        """Return whether a task has to come to the node that this move would pause, or its own target is paused."""
        others = [moves for key, moves in self._services.items() if key != service]
        attempts = (moves.writing or moves.attempt for moves in others)
        if any(attempt is not None and attempt.is_heading_to(move.source) for attempt in attempts):
            return True
        # Of two moves that exchange tasks, the one of the first service begins.
        users = (key for key in self._nodes.users_of(move.to) if key != service)
        return move.to in self._nodes.doubtful or any(
            key < service or self._services[key].attempt or self._services[key].writing for key in users
        )

    # --- reading

    def _read(self, service: api.ServiceId) -> Iterator[Effect]:
        """Read the service now, unless a reading or a write is under way."""
        moves = self._services.setdefault(service, _ServiceMoves())
        if not moves.is_waiting:
            moves.is_waiting = True
            self._readings.schedule(service, None)
            yield ReadService(service)

    def _read_later(self, service: api.ServiceId, since: api.Instant | None, now: api.Instant) -> None:
        """Read the service again: soon if it has been followed since a short time, later if since a long one."""
        waited = api.between(since, now) if since is not None else RETRY_INTERVAL
        self._readings.schedule(service, api.after(now, min(max(POLL_INTERVAL, waited // 16), RETRY_INTERVAL)))

    def _repair(self, services: Iterable[api.Service]) -> Iterator[Effect]:
        """Read the services with remains of a move, unless their moves are being followed."""
        for service in services:
            if RESTORE in service.spec.annotations.labels and service.id not in self._services:
                yield from self._read(service.id)

    def _on_read(self, moves: _ServiceMoves, read: ServiceRead, now: api.Instant) -> Iterator[Effect]:
        """Make the next step of the service's moves."""
        moves.is_waiting = False
        service = read.data
        if service is None:
            yield from self._on_unreadable(moves, read, now)
            return
        attempt, label = moves.attempt, find_label(service["Spec"])
        source = find_source(label or "")
        if source and _count_live(read.tasks, source):
            self._nodes.need(read.service, source)
        else:  # `_begin_next` may need it again.
            self._nodes.release(read.service)
        if attempt is not None and attempt.ended_at is None:
            yield from self._follow(moves, attempt, service, read.tasks, now)
        if label is not None and (attempt is None or attempt.label != label):
            self._update_plan(moves, read.tasks)
            attempt = moves.attempt = TaskEviction(label, read.tasks, now)
        if attempt is not None and attempt.ended_at is None:
            self._read_later(read.service, attempt.begun_at, now)
        elif has_remains(service):
            yield from self._restore(moves, service, read.tasks, now)
        elif attempt is not None and attempt.is_settling(read.tasks, now, next_waits=bool(moves.queue)):
            self._read_later(read.service, attempt.ended_at, now)
        else:
            yield from self._begin_next(moves, service, read.tasks, now)

    def _on_unreadable(self, moves: _ServiceMoves, read: ServiceRead, now: api.Instant) -> Iterator[Effect]:
        """Give up the queued moves. After an error, the service is read again if anything of a move may be left."""
        why = api.Reason("other", "the service cannot be read: {}", (read.error,)) if read.error else TASK_GONE
        yield from _fail_queue(moves, why)
        seen = self._view.service(read.service)
        if read.error and (moves.attempt or (seen is not None and RESTORE in seen.spec.annotations.labels)):
            self._readings.schedule(read.service, api.after(now, RETRY_INTERVAL))
            return
        if moves.attempt is not None and moves.attempt.ended_at is None:
            moves.attempt.end(now, why)
            yield from self._report_end(moves.attempt, now)
        self._nodes.release(read.service)
        del self._services[read.service]

    # --- a move under way

    def _follow(
        self, moves: _ServiceMoves, attempt: MoveAttempt, service: Json, tasks: Sequence[Json], now: api.Instant
    ) -> Iterator[Effect]:
        """Label the new task once it has a node, and report the end of the move."""
        had_target = attempt.target
        attempt.follow(service, tasks, now)
        label = find_label(service["Spec"])
        if attempt.ended_at is None and label != attempt.label and (label is not None or not attempt.new):
            attempt.end(now, _RESTORED)
        if attempt.move is not None and attempt.target and not had_target:
            labels = dict(move_labels(replace(attempt.move, task=attempt.old, to=attempt.target), attempt.order))
            if attempt.old != attempt.move.task:
                labels[MOVE_FOR] = attempt.move.task
            self._labels[attempt.new] = labels
            yield self._record("move-begun", attempt)
        if attempt.ended_at is not None:
            yield from self._report_end(attempt, now)
            if attempt.why is not None:
                yield from _fail_queue(moves, api.Reason("other", "an earlier move failed: {}", (attempt.why,)))

    def _report_end(self, attempt: MoveAttempt, now: api.Instant) -> Iterator[Effect]:
        """Report the end of a move that this instance has begun."""
        if attempt.move is None:
            return
        seconds = api.between(attempt.begun_at, now) / 1e9
        if attempt.why is None:
            yield self._record(MOVED, attempt, why="", seconds=seconds)
        else:
            yield self._record(MOVE_FAILED, attempt, why=str(attempt.why), seconds=seconds)
            yield PostEvent(Rebalancer.name, MoveFailed(attempt.move.task, attempt.why))

    def _record(self, name: str, attempt: MoveAttempt, **more: str | float) -> Effect:
        assert attempt.move is not None, "moves of other instances have no records"
        move = replace(attempt.move, task=attempt.old or attempt.move.task, to=attempt.target or attempt.move.to)
        origin = {"from": move.source}  # A removed task is not in the view.
        return move_record(name, move, self._view.task(attempt.new), self._view.task(move.task), **origin, **more)

    def _propose_labels(self) -> Sequence[Effect]:
        """Label the new tasks of moves, so that the rebalancer and the page can follow them."""
        if self._proposals.is_busy:
            return ()
        items = []
        for key, labels in list(self._labels.items()):
            task = self._view.task(key)
            if task is None or is_move(task):
                del self._labels[key]
                continue
            annotations = replace(task.annotations, labels={**task.annotations.labels, **labels})
            items.append(ProposalItem(key, (api.Update(replace(task, annotations=annotations)),)))
        return self._proposals.propose(items) if items else ()

    def _update_plan(self, moves: _ServiceMoves, tasks: Sequence[Json]) -> None:
        """Forget the last move. What it has changed does not speak against the queued ones."""
        attempt, moves.attempt = moves.attempt, None
        if attempt is not None:
            if attempt.move is not None:
                moves.planned_tasks.add(attempt.new)
            moves.planned_tasks -= {attempt.old, attempt.new} - {task["ID"] for task in find_live(tasks)}

    # --- writing

    def _write(self, moves: _ServiceMoves, service: Json, spec: Json) -> Effect:
        moves.is_waiting = True
        return WriteService(api.ServiceId(service["ID"]), service["Version"]["Index"], spec)

    def _restore(
        self, moves: _ServiceMoves, service: Json, tasks: Sequence[Json], now: api.Instant
    ) -> Iterator[Effect]:
        """Write the owner's spec as soon as no running task stops because of it."""
        spec = find_repair(service)
        ended_at = moves.attempt.ended_at if moves.attempt is not None else None
        # SwarmKit may keep the new task of an update although it never runs. That is up to the owner.
        is_late = ended_at is not None and now > api.after(ended_at, UPDATE_TIMEOUT) and has_older_tasks(service, tasks)
        if spec is None:
            yield from _fail_queue(moves, api.Reason("update", "the service is being updated"))
            self._nodes.release(service["ID"])
            self._readings.schedule(service["ID"], api.after(now, RETRY_INTERVAL))
        elif is_safe_to_restore(service, tasks) or is_late:
            yield self._write(moves, service, spec)
        elif (undo := find_undo(service, tasks)) is not None:
            if moves.attempt is not None:
                moves.attempt.label = find_label(undo) or ""
            yield self._write(moves, service, undo)
        else:
            yield from _fail_queue(moves, _HANGS)
            self._read_later(service["ID"], ended_at, now)

    def _begin_next(
        self, moves: _ServiceMoves, service: Json, tasks: Sequence[Json], now: api.Instant
    ) -> Iterator[Effect]:
        """Begin the next move. If none is left, forget the service."""
        self._update_plan(moves, tasks)
        if moves.queue and (why := self._find_objection(moves, service, tasks, now)):
            yield from _fail_queue(moves, why)
        key, move = service["ID"], moves.queue[0] if moves.queue else None
        if move is None:
            self._nodes.release(key)
            del self._services[key]
            return
        if self._must_wait(key, move):
            self._nodes.release(key)
            self._read_later(key, now, now)
            return
        if self._removes(move, service):
            moves.writing, moves.is_waiting = TaskRemoval(tasks, now, moves.queue.popleft()), True
            yield RemoveTask(key, move.task)
            return
        self._nodes.need(key, move.source)
        if not self._nodes.is_paused(move.source):
            return  # `_on_paused` follows.
        moves.queue.popleft()
        spec = to_move_spec(service, tasks, move.source, move.to)
        moves.writing = TaskEviction(find_label(spec) or "", tasks, now, move)
        yield self._write(moves, service, spec)

    def _removes(self, move: Move, service: Json) -> bool:
        """Return whether the move removes its task. One that leaves its room to others must not return there."""
        return self._can_remove and not move.releases and is_removable(service["Spec"])

    def _find_objection(
        self, moves: _ServiceMoves, service: Json, tasks: Sequence[Json], now: api.Instant
    ) -> api.Reason | None:
        """Return why the next move must not begin."""
        move = moves.queue[0]
        if why := find_objection(service, tasks, now, api.Duration(0), can_remove=self._removes(move, service)):
            return why
        if {task["ID"] for task in find_live(tasks)} != moves.planned_tasks:
            return _CHANGED
        return NOT_ALONE if move.releases and _count_live(tasks, move.source) > 1 else None

    def _on_written(self, moves: _ServiceMoves, event: ServiceWritten, now: api.Instant) -> Iterator[Effect]:
        """Read the service again. The state after an error is unknown."""
        moves.is_waiting = False
        attempt, moves.writing = moves.writing, None
        if attempt is not None and attempt.move is not None:
            if event.overtaken:
                moves.queue.appendleft(attempt.move)
            elif event.error:
                moves.queue.appendleft(attempt.move)
                yield from _fail_queue(moves, api.Reason("other", "the service cannot be written: {}", (event.error,)))
            else:
                moves.attempt = attempt
        elif event.error and not event.overtaken:
            yield Record("restore-failed", {"service": event.service, "error": event.error})
        if event.error and not event.overtaken:
            self._readings.schedule(event.service, api.after(now, RETRY_INTERVAL))
        elif moves.attempt is not None and moves.attempt.ended_at is None:
            self._read_later(event.service, now, now)
        else:
            yield from self._read(event.service)

    # --- requests

    def _enqueue(self, requested: Sequence[Move]) -> Iterator[Effect]:
        """Queue the requested moves."""
        yield PostEvent(Rebalancer.name, MovesQueued(tuple(move.task for move in requested)))
        services = []
        for move in requested:
            task = self._view.task(move.task)
            if task is None or self._is_stopped:
                yield PostEvent(Rebalancer.name, MoveFailed(move.task, TASK_GONE if task is None else _STOPPED))
                continue
            moves = self._services.setdefault(task.service_id, _ServiceMoves())
            moves.queue.append(replace(move, service=task.service_id, source=task.node_id))
            moves.planned_tasks = {each.id for each in self._view.tasks_of(task.service_id) if is_live(each)}
            services.append(task.service_id)
        for service in dict.fromkeys(services):
            yield from self._read(service)


def _count_live(tasks: Sequence[Json], node: api.NodeId) -> int:
    return sum(task.get("NodeID") == node for task in find_live(tasks))


def _fail_queue(moves: _ServiceMoves, why: api.Reason) -> Iterator[Effect]:
    """Give up the moves that have not begun."""
    while moves.queue:
        yield PostEvent(Rebalancer.name, MoveFailed(moves.queue.popleft().task, why))
