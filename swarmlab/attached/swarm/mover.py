"""Makes the moves of the rebalancer in a stock Docker Swarm, one at a time per service.

**The problem.** Docker has no request that moves a task. Its managers keep deciding, the owner may change the service
at any time, a write may fail after it has happened, and this program may be killed between any two requests.

**The idea.** After a change of a service's placement, SwarmKit replaces the tasks whose nodes no longer fit. So the
mover writes a temporary spec that excludes the source, steers the new task to the target, and waits a day between two
tasks (`temporary_specs`). SwarmKit replaces one task. The mover follows that, and restores the owner's spec. If that
exclusion could stop a task too early, it marks the source, and excludes the mark instead (`node_marks`).

**The words.** A *request* is the rebalancer's order to move one task. An *objection* is a reason not to begin it now,
such as an update under way (`move_checks`). There are three temporary specs: `EVICT` makes the move, `RETURN` brings a
replica back after a failed one, and `PROBE` finds out whether a changed registry login would restart tasks. Docker
keeps the spec before the last write for rollbacks, so the mover has to replace a temporary spec there, too, unless the
owner has deployed another version (`repair`). An update may copy a temporary spec; `copied_updates` has the way out.

**The parts.** Rules return a `Step`, and `SwarmMover._carry_out` makes all writes of services.

| module | its question |
|---|---|
| `reading` | What does Docker show? |
| `move_attempt`, `login_probe`, `replica_returns` | What has come of a write, and what follows it? |
| `repair` | Which write leads back to the owner's spec? |
| `tripwire` | Has another task stopped? |
| this one | Whose turn is it? It keeps the requests, the timers and the marks. |

**The states.** Each reading of a service goes to the method of its `MoveState`.

| state | method | lasts until |
|---|---|---|
| `WAITING` | `_wait` | an attempt begins, or it is the service's turn to mark a node |
| `MARKING_SOURCE` | `_evict` | the source is read, and marked if need be; then `EVICT` is written |
| `MARKING_TARGET` | `_refill` | the target of a failed move is marked; then a rollback fills its slot |
| `FOLLOWING` | `_follow` | the attempt has ended, and has no successor |
| `RESTORING` | `_restore` | its temporary spec is gone |
| `SETTLING` | `_settle` | each slot has one task, and the written nodes were read again |

A request that has not ended when its service returns to `WAITING` begins again: after a probe, after an overtaken
write, and up to `TRIES` times if SwarmKit has replaced no task.

**Why it is correct.** The other tasks of the source survive, since that node is paused while it has the mark, and the
mark goes as soon as the new task has a node. No move sets or removes a mark, or changes the overlay networks of a node,
while a temporary spec excludes the id of that node. Each write of a spec names the version that was read, so it never
overwrites a change by the owner. After an error, the next reading shows whether the write has happened. All that is
needed to end a move is in the label of the temporary spec. So an instance ends what a killed one has begun, and two
instances that follow the same move write the same specs.

The tasks of a node are read again after its last write, for the tripwire. The spec for rollbacks stays temporary until
then. So the next instance knows which nodes a killed one had yet to read.

**Invariants.** A service has at most one request, and one reading or write under way (`is_busy`). It has an `attempt`
exactly from `FOLLOWING` to `SETTLING`. An instance holds one mark at a time, and gives it up with the first reading
that is `MARK_TIME` after the write, or earlier. Each request gets one `MoveEnded`.

**Limits.** If a move is given up because its new task finds no node, and this one finds a node just then, SwarmKit may
keep it and stop the old one. So it may if the owner changes the service while the new task starts. If others change a
node whose id is excluded, SwarmKit stops the old task before the new one runs.
"""

from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.attached.swarm import move_checks
from swarmlab.attached.swarm.login_probe import LoginFacts
from swarmlab.attached.swarm.move_attempt import (
    BEGIN_TIMEOUT,
    NOTHING_REPLACED,
    MarkTarget,
    MoveAttempt,
    SpecWrite,
    Step,
    TaskEviction,
    Wait,
)
from swarmlab.attached.swarm.mover_messages import (
    NodeRead,
    ReadNode,
    ReadService,
    RemainsRead,
    RollbacksGivenUp,
    ServiceRead,
    ServiceWritten,
    WriteService,
)
from swarmlab.attached.swarm.node_marks import MARK_TIME, NodeMarked, NodeMarks, NodeUnmarked
from swarmlab.attached.swarm.reading import ServiceReading
from swarmlab.attached.swarm.repair import UPDATE_TIMEOUT, holds_rollback
from swarmlab.attached.swarm.replica_returns import ReplicaReturns
from swarmlab.attached.swarm.service_move import (
    MoveRequest,
    MoveState,
    ServiceMove,
    report_begin,
    report_detours,
    report_end,
    report_refusal,
)
from swarmlab.attached.swarm.temporary_specs import find_open_nodes, to_evict_spec
from swarmlab.attached.swarm.tripwire import Tripwire, find_move_nodes, report_unwatched_stops
from swarmlab.framework.component import DELAY_TIMER, DelayQueue, Effect, Event, PostEvent, Record, TimerFired
from swarmlab.framework.store import EMPTY, BecameLeader, Committed
from swarmlab.plugin import Move
from swarmlab.scheduling.facts.task_states import is_live
from swarmlab.scheduling.moves import (
    REBALANCER,
    TASK_GONE,
    TASKS_CHANGED,
    MoveEnded,
    MovesQueued,
    MovesRequested,
    PlanOutdated,
    ReturnRequested,
    StopMoves,
    TaskDisturbed,
    takes_service_down,
)
from swarmlab.scheduling.rebalancer.guards.bystanders import find_bystander, needs_mark
from swarmlab.scheduling.rebalancer.state import load_state

#: Time between two readings of a service while its source is marked; and later, when it grows to `RETRY_INTERVAL`.
MARKED_INTERVAL, POLL_INTERVAL = api.Duration(api.SECOND // 10), api.Duration(api.SECOND // 2)
#: The pause between readings is the time waited so far, divided by this. So an end is noticed about 6 % late.
POLL_BACKOFF = 16
#: Pause after an error, and while others update the service.
RETRY_INTERVAL = api.Duration(5 * api.SECOND)
#: A busy manager may miss the moment in which the source is marked. Then the move is tried again.
TRIES = 3


_STOPPED = api.Reason("other", "the program that makes the moves was stopped")
_UPDATING = api.Reason("update", "the service is being updated")
_LOST_UPDATE = (
    "an update of {} during a move was taken back for a moment, and a second update has overwritten it; deploy the "
    "service again"
)
ROLLBACK_LOST = "rollback-lost"
_WHY_LOST = (
    "it was deployed during a move, and 'docker service rollback' no longer undoes that; to go back, deploy the "
    "previous version"
)
#: Key of the delay queue for the next removal of a mark. The others are ids of services.
_MARKS_KEY = ""


class SwarmMover:
    """The mover of a Docker Swarm; see `swarmlab.scheduling.moves`. It also removes what killed instances have left."""

    name = "mover"

    def __init__(self) -> None:
        self._view = EMPTY
        self._services: dict[api.ServiceId, ServiceMove] = {}
        #: What is known of the logins of services that have left `_services`.
        self._lasting_logins: dict[api.ServiceId, LoginFacts] = {}
        #: Those of them whose rollback this instance keeps. It has watched their move to its end.
        self._watched: set[api.ServiceId] = set()
        self._keeps_rollbacks = True
        self._marks = NodeMarks()
        self._readings: DelayQueue[str] = DelayQueue()
        self._is_stopped = False

    @property
    def is_idle(self) -> bool:
        """Whether nothing of a move is left to do, unless it has to wait for an update by the owner."""
        return all(each.is_idle for each in self._services.values()) and self._marks.is_idle

    def step(self, event: Event, now: api.Instant) -> Sequence[Effect]:
        effects = list(self._on_event(event, now))
        needed = self._excluded_nodes()
        effects += self._marks.pop_requests(needed, now)
        effects += map(ReadNode, self._marks.pop_checks(now))
        self._readings.schedule(_MARKS_KEY, self._marks.next_request_at(needed))
        self._schedule_turn(now)
        return [*effects, *self._readings.timer()]

    def _on_event(self, event: Event, now: api.Instant) -> Iterator[Effect]:
        match event:
            case BecameLeader(view):
                self._view = view
            case Committed(view, changes):
                self._view = view
                yield from self._on_changes(changes, now)
            case MovesRequested(moves):
                yield PostEvent(REBALANCER, MovesQueued(tuple(move.task for move in moves)))
                for move in moves:
                    yield from self._accept(move)
            case ReturnRequested(move):
                self._move_of(move.service).returns.add(move, now)
                yield from self._read(move.service)
            case RemainsRead(services, marks):
                self._marks.on_read(marks, now)
                for service in services:
                    yield from () if service in self._services else self._read(service)
            case RollbacksGivenUp(services):
                self._keeps_rollbacks = False
                for service in services:
                    yield from self._read(service)
            case StopMoves():
                self._is_stopped = True
                for each in self._services.values():
                    yield from self._read(each.id) if each.request and each.request.needs_turn else ()
            case ServiceRead(service=service):
                yield from self._on_read(self._services[service], event, now)
            case ServiceWritten(service=service):
                yield from self._on_written(self._services[service], event, now)
            case NodeRead(node, "", error):
                self._marks.on_checked(node, now, has_failed=bool(error) and self._view.node(node) is not None)
            case NodeRead(service=service) if self._services[service].state == MoveState.MARKING_TARGET:
                yield from self._on_target_read(self._services[service], event, now)
            case NodeRead(service=service):
                yield from self._on_source_read(self._services[service], event, now)
            case NodeMarked():
                yield from self._on_marked(self._services[self._marks.holder], event, now)
            case NodeUnmarked(node, error):
                self._marks.on_unmarked(event, now)
                yield from [Record("pause-failed", {"node": node, "error": error})] if error else ()
            case TimerFired(name=timer) if timer == DELAY_TIMER:
                self._readings.on_timer()
                for key in self._readings.pop_due(now):
                    yield from self._read(api.ServiceId(key)) if key != _MARKS_KEY else ()

    def _on_changes(self, changes: Iterable[api.Change], now: api.Instant) -> Iterator[Effect]:
        for each in self._services.values():
            each.tripwire.check_source(self._view)
        written = self._marks.written.union(*(each.overlay_nodes for each in self._services.values()))
        for change in changes:
            if isinstance(change.object, api.Task):
                moving = self._services.get(change.object.service_id)
                yield from (moving.tripwire if moving else Tripwire()).on_change(self._view, change, written, now)

    def _move_of(self, service: api.ServiceId) -> ServiceMove:
        if service not in self._services:
            logins = self._lasting_logins.pop(service, LoginFacts())
            self._services[service] = ServiceMove(service, logins, ReplicaReturns(logins))
            self._services[service].repair.has_written = service in self._watched
        return self._services[service]

    def _forget(self, moving: ServiceMove, reading: ServiceReading) -> Iterator[Effect]:
        del self._services[moving.id]
        (self._watched.add if reading.has_remains else self._watched.discard)(moving.id)
        self._readings.schedule(moving.id, None)
        if lasting := moving.logins.to_lasting():
            self._lasting_logins[moving.id] = lasting
        if moving.needs_plan:
            yield PostEvent(REBALANCER, PlanOutdated())

    def _accept(self, move: Move) -> Iterator[Effect]:
        task = self._view.task(move.task)
        if task is None or self._move_of(task.service_id).request is not None:
            yield PostEvent(REBALANCER, MoveEnded(move.task, TASK_GONE if task is None else TASKS_CHANGED))
            return
        moving = self._move_of(task.service_id)
        move = replace(move, service=task.service_id, slot=task.slot, source=task.node_id)
        moving.request = MoveRequest(move, {each.id for each in self._view.tasks_of(moving.id) if is_live(each)})
        moving.tripwire.side_effect = ""
        yield from self._read(moving.id)

    # --- reading and writing

    def _read(self, service: api.ServiceId) -> Iterator[Effect]:
        """Read the service now, unless a reading or a write is under way."""
        moving = self._move_of(service)
        if not moving.is_busy:
            moving.is_busy = True
            if moving.request is not None:
                moving.request.needs_turn = False
            self._readings.schedule(service, None)
            yield ReadService(service)

    def _read_later(self, moving: ServiceMove, since: api.Instant | None, now: api.Instant) -> None:
        """Read the service again; `since` is that of `Wait`."""
        if since is None:
            pause: int = RETRY_INTERVAL
        elif self._marks.holder == moving.id:
            pause = MARKED_INTERVAL
        else:
            pause = min(max(POLL_INTERVAL, api.between(since, now) // POLL_BACKOFF), RETRY_INTERVAL)
        self._readings.schedule(moving.id, api.after(now, pause))

    def _carry_out(
        self, moving: ServiceMove, reading: ServiceReading, step: Step | Effect, now: api.Instant
    ) -> Iterator[Effect]:
        match step:
            case SpecWrite(spec, _, rolls_back):
                moving.on_write(step, reading)
                moving.repair.ends_rollback = holds_rollback(reading)
                yield WriteService(moving.id, reading.version, spec, rolls_back)
            case Wait(since):
                self._read_later(moving, since, now)
            case MarkTarget(move):
                if self._marks.free_at(move.to, move.source, now) == now and move.to not in self._excluded_nodes():
                    yield self._take_turn(moving, reading, MoveState.MARKING_TARGET, move.to)
                else:
                    self._read_later(moving, now, now)
            case _:
                yield step

    def _on_written(self, moving: ServiceMove, event: ServiceWritten, now: api.Instant) -> Iterator[Effect]:
        moving.is_busy = False
        moving.logins.on_written(has_failed=bool(event.error))
        if moving.repair.ends_rollback and not event.error:
            yield Record(ROLLBACK_LOST, {"service": moving.id, "why": _WHY_LOST})
        if event.error and moving.state == MoveState.RESTORING:
            moving.repair.has_restored = False  # Another write may have restored the spec, with a new login.
        attempt = moving.attempt if moving.state == MoveState.FOLLOWING else None
        if attempt and event.overtaken:
            self._return_to_waiting(moving, now)
        elif attempt and event.error:
            attempt.write_error = event.error
        elif attempt:
            attempt.begun_at = now
            self._read_later(moving, now, now)
            return
        elif event.error and not event.overtaken:
            yield Record("restore-failed", {"service": moving.id, "error": event.error})
            self._read_later(moving, None, now)
            return
        yield from self._read(moving.id)

    def _return_to_waiting(self, moving: ServiceMove, now: api.Instant) -> None:
        """Drop the attempt and the mark. A request that has not ended begins again."""
        self._marks.release(moving.id, now)
        if moving.attempt is not None:
            self._marks.check_later(moving.attempt.pop_unchecked(), now)
        moving.return_to_waiting()

    def _on_read(self, moving: ServiceMove, read: ServiceRead, now: api.Instant) -> Iterator[Effect]:
        """Make the next step of the service's move."""
        moving.is_busy = False
        if read.data is None:
            yield from self._on_unreadable(moving, read, now)
            return
        reading = ServiceReading(read.data, read.tasks)
        moving.logins.on_read(reading)
        if moving.attempt is not None and (error := moving.attempt.pop_write_error(reading)):
            self._return_to_waiting(moving, now)
            moving.returns.moves.clear()
            yield from report_refusal(
                moving, api.Reason("other", "the service cannot be written: {}", (error,)), "service"
            )
        yield from moving.tripwire.on_read(self._view, reading, self._marks)
        rules = {
            MoveState.WAITING: self._wait,
            MoveState.MARKING_SOURCE: self._evict,
            MoveState.MARKING_TARGET: self._refill,
            MoveState.FOLLOWING: self._follow,
            MoveState.RESTORING: self._restore,
            MoveState.SETTLING: self._settle,
        }
        state = None
        # A step that changes the state without a request leaves the same reading to the next one.
        while state != moving.state and not moving.is_busy:
            state = moving.state
            for step in rules[state](moving, reading, now):
                yield from self._carry_out(moving, reading, step, now)

    def _on_unreadable(self, moving: ServiceMove, read: ServiceRead, now: api.Instant) -> Iterator[Effect]:
        """Refuse a move that has not begun. After an error, the service is read again."""
        self._marks.release(moving.id, now)
        if moving.attempt is None or not read.error:
            moving.needs_plan |= moving.request is not None
            why = api.Reason("other", "the service cannot be read: {}", (read.error,)) if read.error else TASK_GONE
            self._return_to_waiting(moving, now)
            yield from report_refusal(moving, why)
        if read.error:
            self._read_later(moving, None, now)
        else:
            del self._services[moving.id]

    # --- the states

    def _wait(self, moving: ServiceMove, reading: ServiceReading, now: api.Instant) -> Iterator[Step | Effect]:
        """Take the first that is open: a repetition, a temporary spec, a return, the remains, the request."""
        if step := moving.repair.repeat_update(reading, now):
            yield from report_refusal(moving, _UPDATING)
            yield step
            return
        yield from report_detours(self._view, moving, reading)
        repeat, is_lost = moving.repair.repetition.follow(reading, now)
        if is_lost:
            yield PostEvent(REBALANCER, TaskDisturbed(_LOST_UPDATE.format(reading.name)))
        if reading.label is not None:
            yield from report_refusal(moving, TASKS_CHANGED)
            if not moving.repair.has_written:
                yield from report_unwatched_stops(self._view, reading.spec, reading)
            moving.adopt(self._view, reading, now)
        elif repeat is not None:
            yield from report_refusal(moving, _UPDATING)
            yield moving.repair.park_update(self._view, reading, repeat, now)
        elif step := moving.returns.next_step(self._view, reading, now):
            yield step
        elif self._has_remains_to_remove(moving, reading):
            yield from self._remove_remains(moving, reading, now)
        elif moving.request is None and now < moving.monitored_until:
            yield Wait(now)
        elif moving.request is None:
            yield from self._forget(moving, reading)
        elif why := self._find_objection(moving.request, reading):
            yield from report_refusal(moving, why, is_cancelled=bool(load_state(self._view).blocking_reason))
            yield from self._read(moving.id)
        else:
            yield from self._begin(moving, moving.request, reading, now)

    def _has_remains_to_remove(self, moving: ServiceMove, reading: ServiceReading) -> bool:
        if self._keeps_rollbacks and holds_rollback(reading):
            return False
        # After its own probe, the write for the request replaces the spec for rollbacks anyway.
        return reading.has_remains and not (moving.request and moving.logins.has_passed and moving.repair.has_written)

    def _remove_remains(
        self, moving: ServiceMove, reading: ServiceReading, now: api.Instant
    ) -> Iterator[Step | Effect]:
        """Replace the spec for rollbacks, after any update, and once the nodes of its move have been read."""
        step = moving.repair.remove_remains(self._view, reading, now)
        if isinstance(step, Wait):
            yield from report_refusal(moving, _UPDATING)
        elif self._marks.written & find_move_nodes(reading.previous_spec, reading):
            step = Wait(now)
        elif not moving.repair.has_written:
            yield from report_unwatched_stops(self._view, reading.previous_spec, reading)
        yield step

    def _begin(
        self, moving: ServiceMove, request: MoveRequest, reading: ServiceReading, now: api.Instant
    ) -> Iterator[Step | Effect]:
        """Test the logins, or take the turn to mark the source."""
        move = request.move
        if probe := moving.logins.find_probe(self._view, reading, now, is_for_return=False):
            yield probe
        elif self._free_at(move, now) != now:
            request.needs_turn = True
        else:
            moving.logins.has_passed = True
            yield self._take_turn(moving, reading, MoveState.MARKING_SOURCE, move.source)

    def _evict(self, moving: ServiceMove, reading: ServiceReading, now: api.Instant) -> Iterator[Step | Effect]:
        request, move = moving.request, moving.move
        assert request is not None, "only a request marks its source"
        # The removal of another instance's mark would stop all tasks on an excluded node.
        lacks_mark = not moving.mark and (reading.count_on(move.source) > 1 or self._marks.is_marked(move.source))
        is_changed = not moving.logins.has_passed or reading.label is not None
        if lacks_mark or is_changed or self._find_objection(request, reading):
            self._return_to_waiting(moving, now)
            return
        spec = to_evict_spec(reading, find_open_nodes(self._view), (move.source, move.to), move.order, moving.mark)
        attempt = TaskEviction(spec, reading, now, waits_for_room=move.releases)
        attempt.is_requested, attempt.overlay_nodes = True, tuple(self._find_overlays(move))
        request.tries += 1
        yield SpecWrite(spec, attempt)

    def _refill(self, moving: ServiceMove, reading: ServiceReading, now: api.Instant) -> Iterator[Step | Effect]:
        if rollback := moving.returns.find_rollback(self._view, reading, now):
            yield rollback
        else:
            self._return_to_waiting(moving, now)

    def _follow(self, moving: ServiceMove, reading: ServiceReading, now: api.Instant) -> Iterator[Step | Effect]:
        attempt = moving.attempt
        assert attempt is not None, "a write has begun this state"
        had_target = attempt.target
        if attempt.ended_at is None:
            attempt.follow(reading, now)
        if attempt.is_scheduled or attempt.ended_at is not None or api.between(attempt.begun_at, now) >= MARK_TIME:
            self._marks.release(moving.id, now)
        if attempt.is_requested and attempt.target and not had_target:
            yield from report_begin(self._view, moving, attempt)
        if attempt.ended_at is None:
            yield Wait(attempt.begun_at)
        elif successor := attempt.find_successor(self._view, reading, moving.returns, now):
            yield successor
        else:
            moving.state = MoveState.RESTORING

    def _restore(self, moving: ServiceMove, reading: ServiceReading, now: api.Instant) -> Iterator[Step | Effect]:
        assert moving.attempt is not None, "an attempt has ended"
        if step := moving.repair.restore(self._view, reading, moving.attempt, now):
            yield step
        else:
            moving.state = MoveState.SETTLING

    def _settle(self, moving: ServiceMove, reading: ServiceReading, now: api.Instant) -> Iterator[Step | Effect]:
        attempt = moving.attempt
        assert attempt is not None, "an attempt has ended"
        is_temporary = reading.label is not None
        is_unchecked = attempt.why is None and self._awaits_check(moving, attempt, reading, now)
        timeout = UPDATE_TIMEOUT if is_unchecked and moving.overlay_nodes else BEGIN_TIMEOUT
        is_open = is_unchecked or bool(reading.doubled_slots)
        if is_open and not is_temporary and now < api.after(attempt.ended_at or now, timeout):
            yield Wait(now)
            return
        yield from moving.tripwire.report_further_stops(self._view, reading, moving.returns, now)
        self._return_to_waiting(moving, now)
        has_tries = moving.request is not None and moving.request.tries < TRIES and not moving.tripwire.side_effect
        if attempt.conclude(moving.returns) and not (attempt.why == NOTHING_REPLACED and has_tries):
            yield from report_end(self._view, moving, attempt, reading, now)

    def _awaits_check(
        self, moving: ServiceMove, attempt: MoveAttempt, reading: ServiceReading, now: api.Instant
    ) -> bool:
        """Return whether a written node has yet to be read. The result of a move includes what its writes have done."""
        if not attempt.is_move:
            return False
        if attempt.source in moving.overlay_nodes and attempt.is_old_task_stopping(self._view, reading):
            return True
        self._marks.check_later(attempt.pop_unchecked(), now)
        return not self._marks.written.isdisjoint((attempt.source, *moving.overlay_nodes))

    # --- turns and marks

    def _schedule_turn(self, now: api.Instant) -> None:
        """Read the service whose move can be the first to begin, at that time."""
        waiting = [each.move for each in self._services.values() if each.request and each.request.needs_turn]
        times = [(at, move.service) for move in waiting if (at := self._free_at(move, now))]
        if times:
            at, key = min(times, key=lambda turn: turn[0])
            self._readings.schedule(key, min(at, self._readings.time_of(key) or at))

    def _free_at(self, move: Move, now: api.Instant) -> api.Instant | None:
        """Return when the move may begin; None while another one is in its way."""
        # A move that releases its room waits for the others.
        others = (each for each in self._services.values() if not (each.request and each.move.releases))
        if any(move.source in each.overlay_nodes for each in others):
            return None
        if takes_service_down(move, self._view) and any(each.is_stopped_by_others for each in self._services.values()):
            return None
        excluded = self._excluded_nodes() - {""}
        if excluded and not excluded.isdisjoint(self._find_overlays(move)):
            return None
        if move.source in excluded and needs_mark(self._view, move.service, move.source, move.order):
            return None
        return self._marks.free_at(move.source, move.to, now)

    def _take_turn(self, moving: ServiceMove, reading: ServiceReading, state: MoveState, node: api.NodeId) -> Effect:
        moving.state, moving.is_busy, moving.mark = state, True, f"{moving.id}.{reading.version}"
        self._marks.take_turn(moving.id)
        return ReadNode(node, moving.id)

    def _on_source_read(self, moving: ServiceMove, read: NodeRead, now: api.Instant) -> Iterator[Effect]:
        """Mark the source if that is needed, and disturbs no task."""
        move = moving.move
        moving.needs_plan |= bool(read.error)
        why = api.Reason("other", "its node cannot be read: {}", (read.error,)) if read.error else None
        marks = not why and needs_mark(self._view, move.service, move.source, move.order)
        if why := why or move_checks.check_nodes(self._view, move, self._find_overlays(move), marks=marks):
            self._return_to_waiting(moving, now)
            yield from report_refusal(moving, why, is_cancelled=bool(load_state(self._view).blocking_reason))
        elif marks:
            yield self._marks.mark(move.source, moving.mark)
            return
        moving.is_busy, moving.mark = False, ""
        yield from self._read(moving.id)

    def _on_target_read(self, moving: ServiceMove, read: NodeRead, now: api.Instant) -> Iterator[Effect]:
        """Mark the target of a failed move, if that disturbs no task."""
        if read.error or find_bystander(self._view, read.node):
            self._return_to_waiting(moving, now)
            moving.is_busy = False
            self._read_later(moving, now, now)
        else:
            yield self._marks.mark(read.node, moving.mark)

    def _on_marked(self, moving: ServiceMove, event: NodeMarked, now: api.Instant) -> Iterator[Effect]:
        moving.is_busy, moving.mark = False, event.mark
        if event.mark:
            # SwarmKit checks the tasks of a node after each change of it. That has to be over before the write.
            self._read_later(moving, now, now)
            return
        if event.error:
            yield Record("pause-failed", {"node": event.node, "error": event.error})
            moving.returns.moves.clear()
            yield from report_refusal(
                moving, api.Reason("other", "its node cannot be marked: {}", (event.error,)), "service"
            )
        else:
            self._marks.on_taken(now)
        self._return_to_waiting(moving, now)
        yield from self._read(moving.id)

    # --- facts

    def _excluded_nodes(self) -> set[api.NodeId]:
        return {each.tripwire.excluded for each in self._services.values()}

    def _find_overlays(self, move: Move) -> dict[api.NodeId, str]:
        return move_checks.find_overlays(
            self._view, move, [key for key, each in self._services.items() if each.attempt]
        )

    def _find_objection(self, request: MoveRequest, reading: ServiceReading) -> api.Reason | None:
        if self._is_stopped:
            return _STOPPED
        return move_checks.check_request(self._view, request, reading)
