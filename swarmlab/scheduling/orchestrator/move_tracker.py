"""Tracks the orchestrator's moves by the labels of their new tasks, and reports them to the rebalancer."""

from swarmlab import api
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import Move
from swarmlab.scheduling.facts.task_states import created_at, has_stopped, is_live
from swarmlab.scheduling.moves import (
    MOVE_FROM,
    MOVE_REASON,
    MOVE_TIMEOUT,
    MOVE_TO,
    START_FIRST,
    STOP_FIRST,
    MoveBegun,
    MoveEnded,
    is_move,
    is_stop_first,
)

#: States of a task that has ended by itself.
_FAILURES = (api.TaskState.COMPLETE, api.TaskState.FAILED, api.TaskState.REJECTED)


class MoveTracker:
    """Reports when moves begin and end. Lives for one leader term; moves of an earlier term are found in the view.

    A move ends when the new task runs and the old task has stopped and released its resources, or when the new task is
    stopped or fails. If the old task's node is down, the tracker does not wait for that task to stop.
    """

    def __init__(self, view: Snapshot) -> None:
        #: {new task: old task}
        self._old_by_new: dict[api.TaskId, api.TaskId] = {}
        self._begun: list[MoveBegun] = []
        for task in view.tasks():
            # The new task of a failed move may stay in the history, beside that of the next move of the same old task.
            if is_move(task) and _is_under_way(view, task.id, api.TaskId(task.annotations.labels[MOVE_FROM])):
                self.track(task, view)

    @property
    def is_busy(self) -> bool:
        """Whether any move is under way."""
        return bool(self._old_by_new)

    def track(self, new: api.Task, view: Snapshot) -> None:
        """Start tracking the move that created this task, and queue its `MoveBegun` report."""
        labels = new.annotations.labels
        key = self._old_by_new[new.id] = api.TaskId(labels[MOVE_FROM])
        old = view.task(key)
        move = Move(
            key,
            api.NodeId(labels[MOVE_TO]),
            labels.get(MOVE_REASON, ""),
            service=new.service_id,
            slot=new.slot,
            source=old.node_id if old is not None else api.NodeId(""),
            order=STOP_FIRST if is_stop_first(new) else START_FIRST,
        )
        self._begun.append(MoveBegun(key, move, new.id))

    def pop_reports(self, view: Snapshot, now: api.Instant) -> list[MoveBegun | MoveEnded]:
        """Return the reports of the moves that have begun or ended since the last call."""
        reports: list[MoveBegun | MoveEnded] = [*self._begun]
        self._begun.clear()
        for new, old in list(self._old_by_new.items()):
            if not _is_under_way(view, new, old):
                del self._old_by_new[new]
                reports.append(_to_end(old, view.task(new), now))
        return reports


def _is_under_way(view: Snapshot, new_id: api.TaskId, old_id: api.TaskId) -> bool:
    new, old = view.task(new_id), view.task(old_id)
    if new is None or has_stopped(new) or not is_live(new):
        return False
    if old is None or has_stopped(old):
        # In a stop-first move, the new task starts only now. If its node is down, it is stopped later.
        return is_stop_first(new) and new.status.state < api.TaskState.RUNNING
    node = view.node(old.node_id)
    return node is not None and node.status.state == api.NodeState.READY


def _to_end(old: api.TaskId, new: api.Task | None, now: api.Instant) -> MoveEnded:
    """Return the report of a move that is no longer under way."""
    if new is None:
        return MoveEnded(old, "the new task is gone")
    state, error = new.status.state, new.status.err
    if has_stopped(new):
        why = f"the new task {state.name}" + (f": {error}" if error else "")
        return MoveEnded(old, why, "target" if state in _FAILURES else "")
    if is_live(new):
        return MoveEnded(old, "" if state == api.TaskState.RUNNING else "the old task ended, or lost its node, first")
    if state < api.TaskState.RUNNING and now >= api.after(created_at(new), MOVE_TIMEOUT):
        return MoveEnded(old, "the new task did not run in time", "target")
    return MoveEnded(old, error or "the new task was taken back")
