"""Follows what SwarmKit does after one write of the mover, from Docker's JSON of the service and its tasks.

SwarmKit does not report which task a write has caused. An attempt therefore stores the ids of the tasks before the
write, and takes a task that appears later in a fitting slot for the new one. It only reads: the mover makes all writes.

| attempt | follows | succeeds when |
|---|---|---|
| `TaskEviction` | the spec `EVICT` | the new task runs on another node, and the old one is no longer to run |
| `LoginProbe` | the spec `PROBE` | the tasks have stayed the same for `PROBE_TIME` |
| `ReplicaReturn` | the spec `RETURN` | a new task has a node, or none is needed; it never reports a failure |
| `SlotRefill` | a rollback; see `replica_returns` | that is over, and each replica has a node; it never fails |

The last three are in `login_probe` and `replica_returns`. Each attempt has a timeout, so it ends as long as the service
can be read. It then names its successor, or the owner's spec returns (`repair`) and it concludes.
"""

# ruff: noqa: ARG002  (the defaults of `MoveAttempt` take what its subclasses need)

from abc import ABC, abstractmethod
from collections.abc import Collection, Iterable
from typing import ClassVar, Protocol

from swarmlab import api
from swarmlab.attached.swarm.reading import FAILURES, ServiceReading, creation_time, find_live, has_stopped, is_running
from swarmlab.attached.swarm.spec_edits import Json, differs, find_label, read_label, to_digest
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import Move
from swarmlab.scheduling.moves import MOVE_TIMEOUT, START_FIRST, STOP_FIRST, FailureScope
from swarmlab.scheduling.rebalancer.guards.bystanders import find_changed_overlay

#: SwarmKit needs less to begin a move, and to find a node if there is one.
BEGIN_TIMEOUT = api.Duration(10 * api.SECOND)


UPDATED = api.Reason("update", "the service was updated meanwhile")
NOTHING_REPLACED = api.Reason("other", "Docker's managers replaced no task")
_SAME_NODE = api.Reason("room", "Docker's managers have placed the new task on the same node")


class SpecWrite(api.Value, frozen=True, gc=True):
    """Write this spec, or roll back to one with the same tasks. An `attempt` takes the place of the present one."""

    spec: Json
    attempt: MoveAttempt | None = None
    rolls_back: bool = False


class Wait(api.Value, frozen=True):
    """Read the service again: the longer the wait has lasted, the later. None: it may never end, so read rarely."""

    since: api.Instant | None


class MarkTarget(api.Value, frozen=True, gc=True):
    """Mark the target of this failed move, so that its replica starts elsewhere."""

    move: Move


#: What a rule wants done with a service. Only the mover carries it out.
Step = SpecWrite | Wait | MarkTarget


class PendingReturns(Protocol):
    """What an attempt needs of the `ReplicaReturns` of its service."""

    moves: dict[int, Move]
    writes_left: int

    def next_direct_step(self, view: Snapshot, reading: ServiceReading, now: api.Instant) -> SpecWrite | None: ...


class MoveAttempt(ABC):
    """What follows a write. `label` is that of the temporary spec; None: there is no such spec."""

    #: Its purpose is to take a running task from `source`.
    is_move: ClassVar[bool] = False

    def __init__(self, label: str | None, order: str, reading: ServiceReading, now: api.Instant) -> None:
        self.label = label
        self.order = order
        self.begun_at = now
        self.source = api.NodeId("")
        #: It serves the request of this instance; not a return, or the move of another instance.
        self.is_requested = False
        #: The error of its write, until a reading shows whether that has happened.
        self.write_error = ""
        #: The nodes that Docker writes meanwhile, because an overlay network arrives or leaves; and whether their last
        #: reading was requested.
        self.overlay_nodes: tuple[api.NodeId, ...] = ()
        self._is_checking = False
        #: The last reading, and since when there has been no long gap between two.
        self._read_at = self._read_since = now
        #: The task that SwarmKit replaces, the new one, and their slot; empty before that.
        self.old = self.new = api.TaskId("")
        self.slot = 0
        #: The node of the new task; empty before it has one.
        self.target = api.NodeId("")
        #: SwarmKit has looked for a node for the new task.
        self.is_scheduled = False
        #: When the attempt succeeded or was given up; why, if it failed, and whether it would fail again.
        self.ended_at: api.Instant | None = None
        self.why: api.Reason | None = None
        self.scope: FailureScope = ""
        self._earlier_tasks = {task["ID"] for task in reading.tasks}

    @abstractmethod
    def follow(self, reading: ServiceReading, now: api.Instant) -> None:
        """Find the new task, and end the attempt if it has succeeded or has to be given up."""

    def find_successor(
        self, view: Snapshot, reading: ServiceReading, returns: PendingReturns, now: api.Instant
    ) -> SpecWrite | None:
        """Return the write that follows the end of this attempt at once; None if the owner's spec is next."""
        return None

    def needs_rewrite(self, reading: ServiceReading) -> bool:
        """Return whether the owner's spec is back, and has to be written once more without delay."""
        return False

    def conclude(self, returns: PendingReturns) -> bool:
        """Apply the result to the returns, once the service has settled. Return whether it is that of the request."""
        return self.is_requested

    def set_overlay_nodes(
        self,
        view: Snapshot,
        service: api.ServiceId,
        nodes: Iterable[api.NodeId],
        leaving: Collection[api.ServiceId] = (),
    ) -> None:
        """Set `overlay_nodes` from the nodes that a task of the service may leave or reach."""
        self.overlay_nodes = tuple(node for node in nodes if find_changed_overlay(view, service, node, leaving))

    def end(self, now: api.Instant, why: api.Reason | None = None, scope: FailureScope = "") -> None:
        self.ended_at, self.why, self.scope = now, why, scope

    def pop_unchecked(self) -> tuple[api.NodeId, ...]:
        """Return `overlay_nodes` at the first call, for their last reading; later none."""
        was_checking, self._is_checking = self._is_checking, True
        return () if was_checking else self.overlay_nodes

    def pop_write_error(self, reading: ServiceReading) -> str:
        """Return the error of the write that begins this attempt; empty without one, or if it has happened anyway."""
        error, self.write_error = self.write_error, ""
        return error if self.label not in (None, reading.label) else ""

    def has_arrived(self, reading: ServiceReading) -> bool:
        """Return whether the new task runs in place of the old one."""
        live = {task["ID"]: task for task in reading.live}
        return self.new in live and is_running(live[self.new]) and self.old not in live

    def is_cut_short(self, reading: ServiceReading) -> bool:
        """Return whether SwarmKit has stopped the old task in favour of a new one that was to run first."""
        old = next((task for task in reading.tasks if task["ID"] == self.old), None)
        if self.order != START_FIRST or old is None or old["Status"]["State"] in FAILURES:
            return False
        live = [task for task in reading.live if task.get("Slot") == self.slot]
        if any(differs(task["Spec"], old["Spec"]) for task in live):
            return False  # A deployment has stopped it, in the owner's order.
        return [task["ID"] for task in live] == [self.new] and not is_running(live[0]) and not has_stopped(live[0])

    def is_old_task_stopping(self, view: Snapshot, reading: ServiceReading) -> bool:
        """Return whether the old task is to stop and may still run, and its node will report the end."""
        old = next((task for task in reading.tasks if task["ID"] == self.old), None)
        if old is None or find_live([old]) or has_stopped(old):
            return False
        node = view.node(api.NodeId(old.get("NodeID") or ""))
        return node is not None and node.status.state != api.NodeState.DOWN

    def take_new(self, reading: ServiceReading) -> Json | None:
        """Return the new task, and store where it is."""
        new = next((task for task in reading.tasks if task["ID"] == self.new), None)
        if new is not None:
            self.slot, self.target = new.get("Slot") or 0, api.NodeId(new.get("NodeID") or "")
            self.is_scheduled = bool(self.target or new["Status"].get("Err"))
        return new

    def _end_if_failed(self, new: Json | None, now: api.Instant, *, waits_for_room: bool) -> None:
        """End the attempt if the new task will never run, or has taken too long."""
        waited, status = api.between(self.begun_at, now), new["Status"] if new is not None else {"State": "gone"}
        # The time of an election does not count: the nodes take tasks only once they have found the new leader.
        if api.between(self._read_at, now) > BEGIN_TIMEOUT // 2:
            self._read_since = now
        self._read_at = now
        is_late = api.between(self._read_since, now) > BEGIN_TIMEOUT or waited > api.MINUTE
        # If the old task has stopped, each second counts.
        has_no_node = is_late or (self.order == STOP_FIRST and self.is_scheduled)
        if not self.new:
            if waited > BEGIN_TIMEOUT:
                self.end(now, NOTHING_REPLACED, "service")
        elif new is None or has_stopped(new) or not find_live([new]):
            why = api.Reason("other", "the new task is {}: {}", (status["State"], status.get("Err") or "it has ended"))
            why = why if status["State"] in FAILURES else api.Reason("other", "Docker has stopped the new task")
            self.end(now, why, "target" if status["State"] in FAILURES else "")
        elif waited > MOVE_TIMEOUT:
            self.end(now, api.Reason("other", "the new task did not run in time"), "target")
        elif not self.target and has_no_node and not waits_for_room:
            self.end(now, api.Reason("room", "the new task finds no node: {}", (status.get("Err") or "",)), "target")


class TaskEviction(MoveAttempt):
    """A move by a temporary spec, which `spec` is."""

    is_move = True

    def __init__(self, spec: Json, reading: ServiceReading, now: api.Instant, *, waits_for_room: bool = False) -> None:
        parts = read_label(spec)
        super().__init__(find_label(spec), parts.order if parts else START_FIRST, reading, now)
        self.source, self._waits_for_room = parts.source if parts else api.NodeId(""), waits_for_room
        self.written, self._digest = spec, parts.digest if parts else ""
        live = reading.live
        leaving = [task for task in live if task.get("NodeID") == self.source]
        if self.order == STOP_FIRST:  # Another instance may have stopped the old task already.
            starting = {task.get("Slot") for task in live if not is_running(task)}
            stopped = (
                task for task in reading.tasks if task.get("NodeID") == self.source and task.get("Slot") in starting
            )
            leaving = [*stopped, *leaving]
        #: {slot: its task on the source}
        self._leaving = {task.get("Slot"): api.TaskId(task["ID"]) for task in leaving}
        self._earlier_tasks -= {
            task["ID"] for task in live if task.get("Slot") in self._leaving and task.get("NodeID") != self.source
        }
        #: The temporary spec, as it was first read, and when the new task first ran beside the old one.
        self._spec: Json | None = None
        self._both_run_since: api.Instant | None = None

    def follow(self, reading: ServiceReading, now: api.Instant) -> None:
        self.find_new(reading)
        new, live = self.take_new(reading), reading.live
        if self.target and self.target == self.source:
            self.end(now, _SAME_NODE, "target")
        elif self.has_arrived(reading):
            self.end(now)
        elif self._is_changed(reading.spec) or reading.has_owner_update:
            self.end(now, UPDATED)
        elif self._blocks_other_task(live):
            self.end(now, api.Reason("other", "another task of the service needed a node meanwhile"))
        elif new is not None and is_running(new) and new in live:
            self._both_run_since = self._both_run_since or now
            if api.between(self._both_run_since, now) > BEGIN_TIMEOUT:
                self.end(now, api.Reason("other", "Docker's managers keep the old task"))
        else:
            self._end_if_failed(new, now, waits_for_room=self._waits_for_room)
        if self.ended_at is None and self._has_lost_old_task(reading):
            self.end(now, api.Reason("other", "the old task ended meanwhile"))

    def find_new(self, reading: ServiceReading) -> None:
        """Find the task that the update has created. One that follows a failure is a restart."""
        failed = {task["ID"] for task in reading.tasks if task["Status"]["State"] in FAILURES}
        slots = {slot for slot, old in self._leaving.items() if old not in failed}
        added = [task for task in reading.tasks if task["ID"] not in self._earlier_tasks and task.get("Slot") in slots]
        if added and not self.new and self.ended_at is None:
            # While the mark stays, a new leader begins to replace a second task, for which the target has no room.
            first = min(added, key=lambda task: (not task.get("NodeID"), creation_time(task), not has_stopped(task)))
            self.old, self.new = self._leaving[first.get("Slot")], api.TaskId(first["ID"])
            self.slot = first.get("Slot") or 0

    def list_displaced(self, reading: ServiceReading) -> set[api.TaskId]:
        """Return the tasks of the source that a new leader has stopped in favour of a successor without a node."""
        placement = self.written["TaskTemplate"].get("Placement")
        # If the tasks differ from the written spec, a deployment has stopped the old ones, in the owner's order.
        is_deployed = differs(self.written["TaskTemplate"], reading.spec["TaskTemplate"])
        if self.order != START_FIRST or reading.has_older_tasks or is_deployed:
            return set()
        unplaced = (task for task in reading.live if not task.get("NodeID"))
        slots = {task.get("Slot") for task in unplaced if task["Spec"].get("Placement") == placement}
        stopped = (task for task in reading.tasks if task["DesiredState"] == "shutdown" and task.get("Slot") in slots)
        healthy = {task["ID"] for task in stopped if task["Status"]["State"] not in FAILURES}
        return {old for old in self._leaving.values() if old in healthy}

    def _blocks_other_task(self, live: list[Json]) -> bool:
        """Return whether the move has to end because a task of another slot finds no node.

        A new leader may begin to replace a second task, which runs on meanwhile. That ends no move whose new task has
        a node: if the move were undone and that node changed, SwarmKit would restart the new task on the source.
        """
        waiting = {task.get("Slot") for task in live if not task.get("NodeID") and task["Status"].get("Err")}
        served = {task.get("Slot") for task in live if is_running(task)} if self.target else set()
        return bool(waiting - served - {self.slot})

    def _has_lost_old_task(self, reading: ServiceReading) -> bool:
        """Return whether the task that was to keep running has ended; before there is a new one, all on the source."""
        live = reading.live_ids
        if not self.new:
            return live.isdisjoint(self._leaving.values())
        return self.order == START_FIRST and self.old not in live

    def _is_changed(self, spec: Json) -> bool:
        """Return whether the owner has changed the temporary spec. Each write lets SwarmKit choose other tasks."""
        if find_label(spec) != self.label:
            return not self.new or find_label(spec) is not None
        self._spec = self._spec or spec
        # An update may have come before the first reading.
        return spec != self._spec or self._digest not in ("", to_digest(spec["TaskTemplate"]))
