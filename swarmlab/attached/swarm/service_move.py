"""What the mover stores about the move of one service, and its reports of that move to the rebalancer and the log.

SwarmKit chooses the task and the node, so a report says what the tasks show, not what was requested.
"""

from collections.abc import Iterator
from enum import Enum, auto

from msgspec import Struct, field
from msgspec.structs import replace

from swarmlab import api
from swarmlab.attached.swarm.login_probe import LoginFacts, LoginProbe
from swarmlab.attached.swarm.move_attempt import NOTHING_REPLACED, MoveAttempt, SpecWrite, TaskEviction
from swarmlab.attached.swarm.reading import FAILURES, ServiceReading, find_live, is_running
from swarmlab.attached.swarm.repair import SpecRepair
from swarmlab.attached.swarm.replica_returns import ReplicaReturn, ReplicaReturns
from swarmlab.attached.swarm.spec_edits import PROBE, RETURN, Json
from swarmlab.attached.swarm.tripwire import Tripwire, find_move_nodes
from swarmlab.framework.component import Effect, PostEvent
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import Move
from swarmlab.scheduling.moves import (
    MOVE_BEGUN,
    MOVE_FAILED,
    MOVED,
    REBALANCER,
    STOP_FIRST,
    FailureScope,
    MoveBegun,
    MoveEnded,
    UnplannedMove,
    move_record,
)
from swarmlab.scheduling.rebalancer.state import load_state

_DETOUR = "the target of its move could not take it"


class MoveState(Enum):
    """State of a service's move; `mover` describes each."""

    WAITING = auto()
    MARKING_SOURCE = auto()
    MARKING_TARGET = auto()
    FOLLOWING = auto()
    RESTORING = auto()
    SETTLING = auto()


class MoveRequest(Struct):
    """A move that the rebalancer has ordered, until its end is reported."""

    move: Move
    #: The live tasks at the time of the request.
    planned_tasks: set[str]
    tries: int = 0
    #: It waits for the marks of others.
    needs_turn: bool = False


class ServiceMove(Struct):
    """All that the mover stores about one service."""

    id: api.ServiceId
    logins: LoginFacts
    returns: ReplicaReturns
    repair: SpecRepair = field(default_factory=SpecRepair)
    tripwire: Tripwire = field(default_factory=Tripwire)
    state: MoveState = MoveState.WAITING
    request: MoveRequest | None = None
    #: What follows the last write, from `FOLLOWING` to `SETTLING`.
    attempt: MoveAttempt | None = None
    #: The mark of the node, while that is being marked; empty if it needs none.
    mark: str = ""
    #: A reading or a write is under way.
    is_busy: bool = False
    #: An election, another instance's move or a like cause was in the way. Nothing else may lead to a new plan.
    needs_plan: bool = False
    #: Until then, the rebalancer monitors the new task. Docker has no events for it, so it is read often.
    monitored_until: api.Instant = api.Instant(0)

    @property
    def move(self) -> Move:
        """The move of the request, for the steps that only a request takes."""
        assert self.request is not None, "only a request takes this step"
        return self.request.move

    @property
    def overlay_nodes(self) -> tuple[api.NodeId, ...]:
        return self.attempt.overlay_nodes if self.attempt else ()

    def follow(self, attempt: MoveAttempt, reading: ServiceReading) -> None:
        """Enter `FOLLOWING`."""
        self.state, self.attempt = MoveState.FOLLOWING, attempt
        self.repair.blocked_since, self.repair.awaits_owner = None, False
        self.tripwire.watch(attempt, reading)

    def return_to_waiting(self) -> None:
        self.state, self.attempt, self.repair.updated_since = MoveState.WAITING, None, None
        self.tripwire.end_watch()

    def on_write(self, write: SpecWrite, reading: ServiceReading) -> None:
        """Store that this write is under way."""
        self.is_busy = True
        self.logins.is_repeating = write.spec == reading.spec and not write.rolls_back
        if write.attempt is not None:
            self.follow(write.attempt, reading)
            if not write.rolls_back:
                self.repair.has_written, self.tripwire.excluded = True, reading.with_spec(write.spec).excluded

    def adopt(self, view: Snapshot, reading: ServiceReading, now: api.Instant) -> None:
        """Follow a temporary spec that another instance has written, or that a rollback has brought back."""
        kind = reading.parts.kind if reading.parts else ""
        if kind == PROBE:
            attempt: MoveAttempt = LoginProbe(reading.spec, reading, now, self.logins)
        else:
            attempt = (ReplicaReturn if kind == RETURN else TaskEviction)(reading.spec, reading, now)
        attempt.set_overlay_nodes(view, self.id, sorted(find_move_nodes(reading.spec, reading)), (self.id,))
        self.follow(attempt, reading)
        self.tripwire.check_source(view)
        self.needs_plan = True

    @property
    def is_stopped_by_others(self) -> bool:
        """Whether another instance makes a move that stops first. The rebalancer knows only those of this one."""
        attempt = self.attempt
        return attempt is not None and attempt.is_move and attempt.order == STOP_FIRST and not attempt.is_requested

    @property
    def is_idle(self) -> bool:
        """Whether nothing is left to do, unless it has to wait for an update by the owner."""
        return self.repair.is_idle and not (self.is_busy or self.attempt or self.request or self.returns.moves)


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


def report_refusal(
    moving: ServiceMove, why: api.Reason, scope: FailureScope = "", *, is_cancelled: bool = False
) -> Iterator[Effect]:
    """End the request, if there is one, before it has begun."""
    request, moving.request = moving.request, None
    if request is not None:
        yield PostEvent(REBALANCER, MoveEnded(request.move.task, why, scope, is_cancelled))


def report_begin(view: Snapshot, moving: ServiceMove, attempt: MoveAttempt) -> Iterator[Effect]:
    """Report the task that SwarmKit has replaced and the node that it has chosen. Both may differ from the request."""
    actual = _to_actual(moving.move, attempt)
    yield PostEvent(REBALANCER, MoveBegun(moving.move.task, actual, attempt.new))
    yield _record(view, MOVE_BEGUN, actual, attempt)


def report_end(
    view: Snapshot, moving: ServiceMove, attempt: MoveAttempt, reading: ServiceReading, now: api.Instant
) -> Iterator[Effect]:
    """Report what has happened, and clear the request. A move that was given up too late has happened."""
    move, had_target = moving.move, attempt.target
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
    if moving.tripwire.side_effect:
        result = "" if why == NOTHING_REPLACED else f"{why or 'the task has moved'}, and "
        why, scope = api.Reason("other", "{}{}", (result, moving.tripwire.side_effect)), "service"
    moving.needs_plan |= why is not None and why.code != "update" and not scope
    moving.request, service = None, view.service(moving.id)
    if why is None and service is not None:
        moving.monitored_until = api.after(now, api.update_config(service.spec).monitor or api.Duration(0))
    seconds = api.between(attempt.begun_at, now) / api.SECOND
    actual = _to_actual(move, attempt)
    yield _record(view, MOVE_FAILED if why else MOVED, actual, attempt, why=str(why or ""), seconds=seconds)
    yield PostEvent(REBALANCER, MoveEnded(move.task, why or "", scope))


def _record(view: Snapshot, name: str, move: Move, attempt: MoveAttempt, **more: str | float) -> Effect:
    origin = {"from": move.source}  # The view may no longer have the old task.
    return move_record(name, move, view.task(attempt.new), view.task(move.task), **origin, **more)


def _to_actual(move: Move, attempt: MoveAttempt) -> Move:
    return replace(move, task=attempt.old or move.task, slot=attempt.slot or move.slot, to=attempt.target or move.to)


def _of_slot(attempt: MoveAttempt, reading: ServiceReading) -> list[Json]:
    return [task for task in reading.live if task.get("Slot") == attempt.slot]
