"""Follows what SwarmKit does in one move, from Docker's JSON of the service and its tasks."""

from abc import ABC, abstractmethod
from collections.abc import Sequence

from swarmlab import api
from swarmlab.attached_swarm.spec_edits import Json, find_label, find_live, find_order, find_source, has_owner_update
from swarmlab.docker_json import parse_enum
from swarmlab.manager.orchestrator.slot_reconciler import MOVE_TIMEOUT, START_FIRST, STOP_FIRST
from swarmlab.plugin import Move

#: SwarmKit needs less to begin a move, and to find a node if there is one.
BEGIN_TIMEOUT = api.Duration(10 * api.SECOND)

_UPDATED = api.Reason("update", "the service was updated meanwhile")
_ENDED = api.Reason("other", "tasks on its node ended meanwhile")


class MoveAttempt(ABC):
    """A move that has begun.

    Args:
        label: That of the temporary spec; None: there is no such spec.
        move: None: another instance has begun it.
    """

    def __init__(self, label: str | None, order: str, now: api.Instant, move: Move | None) -> None:
        self.label = label
        self.order = order
        self.move = move
        self.begun_at = now
        #: The task that SwarmKit replaces, and the new one; empty before that.
        self.old = self.new = api.TaskId("")
        #: The node of the new task; empty before it has one.
        self.target = api.NodeId("")
        #: When the move succeeded or was given up; and why, if it failed.
        self.ended_at: api.Instant | None = None
        self.why: api.Reason | None = None

    @abstractmethod
    def follow(self, service: Json, tasks: Sequence[Json], now: api.Instant) -> None:
        """Find the new task, and end the move if it has succeeded or has to be given up."""

    def end(self, now: api.Instant, why: api.Reason | None = None) -> None:
        self.ended_at, self.why = now, why

    def is_heading_to(self, node: api.NodeId) -> bool:
        """Return whether the new task is to get this node, which has room for it, but has none yet."""
        move = self.move
        return move is not None and move.to == node and not move.releases and not self.target and self.ended_at is None

    def is_settling(self, tasks: Sequence[Json], now: api.Instant, *, next_waits: bool) -> bool:
        """Return whether SwarmKit still stops the old task, or the new one of a failed move.

        The next move waits only until it has begun to. Without a next one, its end is read for the rebalancer.
        """
        if self.ended_at is None or now > api.after(self.ended_at, BEGIN_TIMEOUT):
            return False
        live = find_live(tasks)
        if len({task.get("Slot") for task in live}) < len(live):
            return True
        ended = {task["ID"] for task in tasks if _has_stopped(task)}
        present = {task["ID"] for task in tasks}
        stopping = ({self.old, self.new} & present) - {task["ID"] for task in live} - ended
        return bool(stopping) and not next_waits

    def _find_failure(self, new: Json | None) -> api.Reason | None:
        """Return why the new task will never run."""
        if not self.new or (new is not None and not _has_stopped(new) and find_live([new])):
            return None
        status = new["Status"] if new is not None else {"State": "gone"}
        return api.Reason("other", "the new task is {}: {}", (status["State"], status.get("Err") or ""))

    def _find_timeout(self, new: Json | None, now: api.Instant) -> api.Reason | None:
        """Return what has taken too long."""
        waited = api.between(self.begun_at, now)
        if waited > MOVE_TIMEOUT:
            return api.Reason("other", "the new task did not run in time")
        if waited > BEGIN_TIMEOUT and not self.new:
            return api.Reason("other", "Docker's managers replaced no task")
        waits_for_room = self.move is not None and self.move.releases
        if waited > BEGIN_TIMEOUT and new is not None and not self.target and not waits_for_room:
            return api.Reason("room", "the new task finds no node: {}", (new["Status"].get("Err") or "",))
        return None


class TaskEviction(MoveAttempt):
    """A move by a temporary spec, which has this label. `tasks`: all of the service."""

    def __init__(self, label: str, tasks: Sequence[Json], now: api.Instant, move: Move | None = None) -> None:
        super().__init__(label, find_order(label), now, move)
        source, live = find_source(label), find_live(tasks)
        leaving = [task for task in live if task.get("NodeID") == source]
        if self.order == STOP_FIRST:  # Another instance may have stopped the old task already.
            starting = {task.get("Slot") for task in live if task["Status"]["State"] != "running"}
            stopped = (task for task in tasks if task.get("NodeID") == source and task.get("Slot") in starting)
            leaving = [*stopped, *leaving]
        #: {slot: its task on the source}
        self._leaving = {task.get("Slot"): api.TaskId(task["ID"]) for task in leaving}
        arriving = {task["ID"] for task in live if task.get("Slot") in self._leaving and task.get("NodeID") != source}
        self._earlier = {task["ID"] for task in tasks} - arriving
        #: The temporary spec, as it was first read, and when the new task first ran beside the old one.
        self._spec: Json | None = None
        self._both_since: api.Instant | None = None

    def follow(self, service: Json, tasks: Sequence[Json], now: api.Instant) -> None:
        added = [task for task in tasks if task["ID"] not in self._earlier and task.get("Slot") in self._leaving]
        if added and not self.new:
            first = min(added, key=lambda task: (not _has_stopped(task), task["ID"]))
            self.old, self.new = self._leaving[first.get("Slot")], api.TaskId(first["ID"])
        new = next((task for task in added if task["ID"] == self.new), None)
        if new is not None:
            self.target = api.NodeId(new.get("NodeID") or "")
        live = {task["ID"] for task in find_live(tasks)}
        if new is not None and new["Status"]["State"] == "running" and self.new in live:
            if self.old not in live:
                self.end(now)
                return
            self._both_since = self._both_since or now
        needed = {*self._leaving.values()} - ({self.old} if self.order != START_FIRST else set())
        if why := self._find_failure(new):
            self.end(now, why)
        elif not needed <= live:
            self.end(now, _ENDED)
        elif self._is_changed(service["Spec"]) or has_owner_update(service, tasks):
            self.end(now, _UPDATED)
        elif self._both_since is not None and api.between(self._both_since, now) > BEGIN_TIMEOUT:
            self.end(now, api.Reason("other", "Docker's managers keep the old task"))
        elif why := self._find_timeout(new, now):
            self.end(now, why)

    def _is_changed(self, spec: Json) -> bool:
        """Return whether the owner has changed the temporary spec. Each write lets SwarmKit choose other tasks."""
        if find_label(spec) != self.label:
            return False
        self._spec = self._spec or spec
        return spec != self._spec


class TaskRemoval(MoveAttempt):
    """A move by the removal of its task. SwarmKit fills the lowest free slot. `tasks`: all of the service."""

    def __init__(self, tasks: Sequence[Json], now: api.Instant, move: Move) -> None:
        super().__init__(None, STOP_FIRST, now, move)
        self.old = move.task
        self._source = move.source
        self._earlier = {task["ID"] for task in tasks}
        self._other_slots = {task.get("Slot") for task in find_live(tasks) if task["ID"] != move.task}

    def follow(self, service: Json, tasks: Sequence[Json], now: api.Instant) -> None:  # noqa: ARG002
        added = [
            task for task in tasks if task["ID"] not in self._earlier and task.get("Slot") not in self._other_slots
        ]
        if added and not self.new:
            self.new = api.TaskId(min(added, key=lambda task: (task["Slot"], not _has_stopped(task), task["ID"]))["ID"])
        new = next((task for task in added if task["ID"] == self.new), None)
        if new is not None and new.get("NodeID") == self._source:
            self.end(now, api.Reason("room", "Docker's managers have placed the new task on the same node"))
            return
        if new is not None:
            self.target = api.NodeId(new.get("NodeID") or "")
        if why := self._find_failure(new):
            self.end(now, why)
        elif new is not None and new["Status"]["State"] == "running":
            self.end(now)
        elif why := self._find_timeout(new, now):
            self.end(now, why)


def _has_stopped(task: Json) -> bool:
    return parse_enum(api.TaskState, task["Status"]["State"]) > api.TaskState.RUNNING
