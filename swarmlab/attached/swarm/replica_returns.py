"""How the replica of a failed move comes back in a Docker Swarm.

| on the target | the replica | write |
|---|---|---|
| no other task of the service | does not run | `RETURN`, which excludes the target |
| another one, which an exclusion would stop | waits for its restart | none: Docker starts it |
| | is given up by its restart policy | a rollback to the same spec, while the target is marked |
| a job that has succeeded, which both writes would start again | does not run | none: its restart policy decides |

During a rollback, SwarmKit fills each slot without a live task, whatever the restart policy says. If nodes take no
moves, the spec for rollbacks first becomes one that excludes them. No spec can exclude a node that runs the service
without stopping that task. The replica then returns although Docker may choose that node.
"""

from collections.abc import Collection, Sequence

from msgspec import Struct, field

from swarmlab import api
from swarmlab.attached.swarm.login_probe import LoginFacts
from swarmlab.attached.swarm.move_attempt import (
    BEGIN_TIMEOUT,
    MarkTarget,
    MoveAttempt,
    PendingReturns,
    SpecWrite,
    Step,
    Wait,
)
from swarmlab.attached.swarm.reading import FAILURES, ServiceReading, creation_time, find_live, has_stopped, is_running
from swarmlab.attached.swarm.spec_edits import Json, differs, find_label, read_label, to_owner_service, to_owner_spec
from swarmlab.attached.swarm.temporary_specs import find_open_nodes, find_repair, to_closing_spec, to_return_spec
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import Move
from swarmlab.scheduling.facts.constraint import unmet_constraints
from swarmlab.scheduling.moves import START_FIRST, STOP_FIRST
from swarmlab.scheduling.rebalancer.guards.bystanders import (
    constraints_of,
    find_bystander,
    find_changed_overlay,
    find_displaced,
    find_misplaced_sibling,
)
from swarmlab.scheduling.rebalancer.guards.rules import why_closed
from swarmlab.scheduling.rebalancer.late_failures import find_finished_jobs
from swarmlab.scheduling.rebalancer.state import load_state


class ReplicaReturn(MoveAttempt):
    """The replacement of a failed move's task. It is over once the new task has a node, or none is needed."""

    def __init__(self, spec: Json, reading: ServiceReading, now: api.Instant) -> None:
        super().__init__(find_label(spec), STOP_FIRST, reading, now)
        parts = read_label(spec)
        self._wrong_nodes = {"", parts.source if parts else ""}

    def follow(self, reading: ServiceReading, now: api.Instant) -> None:
        live = reading.live
        is_done = all((task.get("NodeID") or "") not in self._wrong_nodes for task in live)
        is_done = is_done and len(live) >= reading.replicas
        # SwarmKit replaces no second task. One that goes on to run on the excluded node would stop if the node changed.
        has_replaced = any(task["ID"] not in self._earlier_tasks and task.get("NodeID") for task in live)
        is_done = is_done or (has_replaced and not reading.doubled_slots)
        if is_done or reading.label != self.label or api.between(self.begun_at, now) > BEGIN_TIMEOUT:
            self.end(now)

    def find_successor(
        self, view: Snapshot, reading: ServiceReading, returns: PendingReturns, now: api.Instant
    ) -> SpecWrite | None:
        return returns.next_direct_step(view, reading, now) if reading.label == self.label else None


class SlotRefill(MoveAttempt):
    """The start of replicas that their restart policy has given up; `spec`: that of the rollback."""

    def __init__(self, spec: Json, reading: ServiceReading, now: api.Instant) -> None:
        super().__init__(find_label(spec), STOP_FIRST, reading, now)

    def follow(self, reading: ServiceReading, now: api.Instant) -> None:
        placed = [task for task in reading.live if task.get("NodeID")]
        self.is_scheduled = len(placed) >= reading.replicas
        is_done = self.is_scheduled and reading.update_state != "rollback_started"
        if is_done or api.between(self.begun_at, now) > BEGIN_TIMEOUT:
            self.end(now)

    def needs_rewrite(self, reading: ServiceReading) -> bool:
        """A write clears the status of the rollback, which scripts take for a failed deployment."""
        return reading.label is None and reading.update_state == "rollback_completed"

    def conclude(self, returns: PendingReturns) -> bool:
        returns.writes_left -= 1
        return False


class ReplicaReturns(Struct):
    """The failed moves of one service whose replicas are to return."""

    logins: LoginFacts
    #: {slot: its move}
    moves: dict[int, Move] = field(default_factory=dict)
    #: Of several such replicas on one node, SwarmKit chooses one for each write. So the writes are counted.
    writes_left: int = 0
    #: Other slots that have failed on a target. SwarmKit may choose them, too, so each allows one more write.
    rival_slots: set[int] = field(default_factory=set)
    failed_at: api.Instant = api.Instant(0)

    def add(self, move: Move, now: api.Instant) -> None:
        self.moves[move.slot] = move
        self.writes_left, self.failed_at = len(self.moves), now

    def next_step(self, view: Snapshot, reading: ServiceReading, now: api.Instant) -> Step | None:
        """Return the next step of the table above, or the probe that has to come before it."""
        step = self._find_step(view, reading, now)
        return self._begin(view, reading, step, now) if isinstance(step, SpecWrite) and step.attempt else step

    def next_direct_step(self, view: Snapshot, reading: ServiceReading, now: api.Instant) -> SpecWrite | None:
        """Return the `RETURN` for a replica to which the present temporary spec leaves no node.

        With the owner's spec in between, Docker would start that replica on the target again.
        """
        is_stuck = any(task.get("Slot") in self.moves and not task.get("NodeID") for task in reading.live)
        if not (is_stuck and self.logins.has_passed):
            return None
        step = self._find_step(view, ServiceReading(to_owner_service(reading.service), reading.tasks), now)
        return self._begin(view, reading, step, now) if isinstance(step, SpecWrite) and _replaces_task(step) else None

    def find_rollback(self, view: Snapshot, reading: ServiceReading, now: api.Instant) -> SpecWrite | None:
        """Return the rollback that follows `MarkTarget`; None if it is no longer the next step."""
        if reading.label is not None or not isinstance(self._find_step(view, reading, now), MarkTarget):
            return None
        attempt = SlotRefill(reading.service["PreviousSpec"], reading, now)
        attempt.set_overlay_nodes(view, reading.id, find_open_nodes(view))
        return SpecWrite(reading.spec, attempt, rolls_back=True)

    def _begin(self, view: Snapshot, reading: ServiceReading, write: SpecWrite, now: api.Instant) -> SpecWrite:
        if probe := self.logins.find_probe(view, reading, now, is_for_return=True):
            return probe
        self.writes_left -= _replaces_task(write)
        return write

    def _find_step(self, view: Snapshot, reading: ServiceReading, now: api.Instant) -> Step | None:
        """Return the next step of the table above. If there is none, forget the moves."""
        targets = {move.to for move in self.moves.values()}
        failed = (
            task for task in reading.tasks if task.get("NodeID") in targets and task["Status"]["State"] in FAILURES
        )
        self.rival_slots |= {task["Slot"] for task in failed} - self.moves.keys()
        moves = self.moves.values() if self.writes_left + len(self.rival_slots) > 0 else ()
        if _is_undecided(moves, reading) and now < api.after(self.failed_at, BEGIN_TIMEOUT):
            return Wait(now)
        if spec := next(filter(None, (_find_return(view, move, reading) for move in moves)), None):
            ends = {node for move in moves for node in (move.to, _find_home(view, move, reading)) if node}
            attempt = ReplicaReturn(spec, reading, now)
            attempt.set_overlay_nodes(view, reading.id, sorted(ends))
            return SpecWrite(spec, attempt)
        if lost := _find_refill(view, moves, reading):
            return _prepare_rollback(view, lost, reading, now) or MarkTarget(lost)
        self.moves.clear()
        self.rival_slots.clear()
        return None


def _replaces_task(write: SpecWrite) -> bool:
    """Return whether the write brings a replica back. Those of `_prepare_rollback` leave nothing to follow."""
    return write.attempt is not None and write.attempt.ended_at is None


def _prepare_rollback(view: Snapshot, move: Move, reading: ServiceReading, now: api.Instant) -> SpecWrite | None:
    """Return the write that gives the service the right spec for rollbacks; None if it has that."""
    spec, before = reading.spec, reading.previous_spec or {}
    closed = tuple(sorted(node for node in _find_barred(view, move) if node != move.to and not reading.count_on(node)))
    if not closed or spec["TaskTemplate"].get("Placement") is None:
        return SpecWrite(find_repair(reading) or spec) if reading.has_remains or before != spec else None
    closing = to_closing_spec(reading, closed, START_FIRST)
    if before.get("TaskTemplate") == closing["TaskTemplate"] and to_owner_spec(before) == spec:
        return None
    attempt = ReplicaReturn(closing, reading, now)
    attempt.end(now)  # The owner's spec returns at once, which makes this the one for rollbacks.
    return SpecWrite(closing, attempt)


def _find_barred(view: Snapshot, move: Move) -> set[api.NodeId]:
    """Return the nodes that must not get the replica of this move."""
    failed = {move.to, *(each.target for each in load_state(view).failures if each.service == move.service)}
    return {node.id for node in view.nodes() if node.id != move.source and (node.id in failed or why_closed(node))}


def _is_undecided(moves: Collection[Move], reading: ServiceReading) -> bool:
    """Return whether SwarmKit has yet to decide if the replica of one of these moves restarts, or on which node."""
    slots = {move.slot for move in moves}
    return any(
        (task["DesiredState"] == "running" and has_stopped(task))
        or not (task.get("NodeID") or task["Status"].get("Err"))
        for task in reading.live
        if task.get("Slot") in slots
    )


def _find_return(view: Snapshot, move: Move, reading: ServiceReading) -> Json | None:
    """Return the spec that brings the replica of this move back; None if it needs none, or none does that."""
    slot = [task for task in reading.tasks if task.get("Slot") == move.slot]
    # Without a live task, the restart policy has given up. SwarmKit then updates the slot's last task.
    strays = find_live(slot) or [task for task in slot if task.get("NodeID") == move.to][:1]
    if _is_deployed(move, reading, slot):
        return None  # A return would take the place of the owner's update, and of its rollback.
    finished = {task.node_id for task in find_finished_jobs(view, reading.id).values()}
    if any(task.get("NodeID") in finished for task in strays):
        return None  # SwarmKit would also replace a job that has succeeded on the excluded node.
    # On another node than the target, a task that is starting may go on; one that waits for its restart may not.
    is_late = any(task["DesiredState"] == "ready" or task.get("NodeID") in (move.to, "", None) for task in strays)
    home = _find_home(view, move, reading)
    can_write = reading.placement is not None
    if len(strays) == 1 and is_late and not is_running(strays[0]) and home and can_write:
        return to_return_spec(reading, find_open_nodes(view), strays[0], home)
    return None


def _is_deployed(move: Move, reading: ServiceReading, slot: Sequence[Json]) -> bool:
    """Return whether the service has another version than the moved task, or is being rolled back.

    If Docker has deleted that task, the last two tasks of its slot stand for it.
    """
    moved = [task for task in slot if task["ID"] == move.task] or sorted(slot, key=creation_time)[-2:]
    is_rolled_back = reading.update_state in ("rollback_started", "rollback_paused")
    return is_rolled_back or any(differs(reading.spec["TaskTemplate"], task["Spec"]) for task in moved)


def _find_home(view: Snapshot, move: Move, reading: ServiceReading) -> api.NodeId | None:
    """Return the node for the replica of a failed move: its source, or else one with the fewest of the service."""
    service = view.service(move.service)
    if service is None or find_misplaced_sibling(view, service, move.to):
        return None
    barred = _find_barred(view, move)
    for node in sorted(
        _find_fitting(view, service), key=lambda node: (node.id != move.source, reading.count_on(node.id), node.id)
    ):
        if node.id not in barred and not _is_disturbed(view, service, node):
            return node.id
    return None


def _find_refill(view: Snapshot, moves: Collection[Move], reading: ServiceReading) -> Move | None:
    """Return one of these moves whose replica is given up, if a rollback starts only theirs and stops no task."""
    owners, filled = view.service(reading.id), {task.get("Slot") for task in reading.live}
    lost = [move for move in moves if move.slot not in filled]
    if owners is None or not lost or len(filled) + len(lost) != reading.replicas:
        return None
    if reading.is_updating or reading.has_older_tasks or find_finished_jobs(view, reading.id):
        return None
    target = lost[0].to
    others = [node for node in _find_fitting(view, owners) if node.id != target]
    is_harmful = (
        find_misplaced_sibling(view, owners, api.NodeId(""))
        or find_bystander(view, target)
        or find_displaced(view, target) - {owners.id}
        or any(_is_disturbed(view, owners, node) for node in others)
    )
    return lost[0] if {node.id for node in others} - _find_barred(view, lost[0]) and not is_harmful else None


def _find_fitting(view: Snapshot, service: api.Service) -> list[api.Node]:
    constraints = constraints_of(service.spec.task)
    return [node for node in view.nodes() if api.node_takes_tasks(node) and not unmet_constraints(constraints, node)]


def _is_disturbed(view: Snapshot, service: api.Service, node: api.Node) -> bool:
    """Return whether the arrival of a task of the service would stop another task of the node."""
    return bool(find_changed_overlay(view, service.id, node.id) and find_bystander(view, node.id))
