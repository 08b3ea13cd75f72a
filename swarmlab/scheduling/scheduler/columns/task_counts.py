"""Counts the tasks on each node of a what-if branch, at a fraction of the cost of listing them.

The *kind* of a standalone task is the name in its service annotations.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping

import numpy as np

from swarmlab import api
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import Group, Ints
from swarmlab.scheduling.scheduler.columns.demand import is_active, occupies_node
from swarmlab.scheduling.scheduler.columns.node_tasks import TaskChange, ViewRoot

#: Most task kinds whose per-node counts are cached as arrays.
MAX_COLUMNS = 16
#: Most changed tasks that are tracked between two reads. With more, the next read starts from scratch.
MAX_TOUCHED = 10_000


class TaskCounts:
    """Task counts by node, updated incrementally across branches and commits. Later calls overwrite returned arrays."""

    def __init__(self, places: Mapping[api.NodeId, int]) -> None:
        self._places = places
        #: Standalone tasks that changed between the last read and `_version`; None if all must be read again.
        self._touched: set[api.TaskId] | None = None
        self._version = -1
        #: {stored standalone task: (its kind, its node index)}
        self._stored: dict[api.TaskId, tuple[str, int]] = {}
        #: {branch change that is counted: (kind of its tasks, [(node index, tasks added)])}
        self._applied: dict[TaskChange, tuple[str | None, list[tuple[int, int]]]] = {}
        self._added = np.zeros(len(places), np.int64)
        #: {kind: {node index: tasks}}, and the same counts as arrays for the kinds that were read recently.
        self._kinds: defaultdict[str, dict[int, int]] = defaultdict(dict)
        self._columns: dict[str, Ints] = {}

    def apply_commit(self, before: int, version: int, changed: Iterable[object]) -> None:
        """Note the standalone tasks that a commit changed, so that the next read counts only those again."""
        if self._touched is not None and before == self._version:
            for each in changed:
                if type(each) is api.Task and not each.service_id:
                    self._touched.add(each.id)
            self._version = version
            if len(self._touched) > MAX_TOUCHED:  # Bounds the memory: the counts may never be read again.
                self._touched = None

    def count_added(self, root: ViewRoot, last: TaskChange | None) -> Ints:
        """Return the net number of active tasks added to each node by the branch whose latest change is `last`."""
        self._follow_branch(root, last)
        return self._added

    def count_kind(self, root: ViewRoot, last: TaskChange | None, kind: str) -> Ints:
        """Return the number of active standalone tasks of a kind on each node of the branch that ends with `last`."""
        self._follow_store(root.snapshot)
        self._follow_branch(root, last)
        if kind not in self._columns:
            if len(self._columns) == MAX_COLUMNS:
                del self._columns[next(iter(self._columns))]
            column = self._columns[kind] = np.zeros(len(self._places), np.int64)
            if counts := self._kinds.get(kind):
                column[[*counts]] = [*counts.values()]
        return self._columns[kind]

    def _follow_store(self, snapshot: Snapshot) -> None:
        if self._touched is None or self._version != snapshot.version:
            self._touched = {*self._stored, *(task.id for task in snapshot.tasks() if not task.service_id)}
            self._version = snapshot.version
        while self._touched:  # In any order, since only sums are kept.
            name = self._touched.pop()
            if name in self._stored:
                self._add_to_kind(*self._stored.pop(name), -1)
            task = snapshot.task(name)
            if task and _is_counted(task) and task.node_id in self._places:
                self._stored[name] = task.service_annotations.name, self._places[task.node_id]
                self._add_to_kind(*self._stored[name], 1)

    def _follow_branch(self, root: ViewRoot, last: TaskChange | None) -> None:
        new = []
        while last is not None and last not in self._applied:
            new.append(last)
            last = last.before
        while self._applied and next(reversed(self._applied)) is not last:
            self._add(*self._applied.popitem()[1], -1)
        for change in reversed(new):
            self._applied[change] = _read_change(root, change)
            self._add(*self._applied[change], 1)

    def _add(self, kind: str | None, counts: list[tuple[int, int]], sign: int) -> None:
        for at, count in counts:
            self._added[at] += sign * count
            if kind is not None:
                self._add_to_kind(kind, at, sign * count)

    def _add_to_kind(self, kind: str, at: int, count: int) -> None:
        counts = self._kinds[kind]
        counts[at] = counts.get(at, 0) + count
        if kind in self._columns:
            self._columns[kind][at] = counts[at]
        if not counts[at]:
            del counts[at]
        if not counts:
            del self._kinds[kind]


def _is_counted(task: api.Task) -> bool:
    return occupies_node(task) and is_active(task)


def _read_change(root: ViewRoot, change: TaskChange) -> tuple[str | None, list[tuple[int, int]]]:
    """Return the kind of a change's tasks (None if they belong to a service), and (node index, tasks added) pairs."""
    subject = change.subject
    counts = [*zip(np.asarray(change.nodes).tolist(), np.asarray(change.counts).tolist(), strict=True)]
    if isinstance(subject, Group):
        return None if subject.service else subject.service_name, counts
    task = root.snapshot.task(subject)
    if task is None or not _is_counted(task) or subject in root.replaced:
        return None, []
    return None if task.service_id else task.service_annotations.name, counts
