"""The tasks of each node on any branch, as lists. A branch itself has only counts, and the changes that led to it."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Protocol

import numpy as np
from msgspec.structs import astuple, replace

from swarmlab import api
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import Group, TaskView
from swarmlab.scheduling.scheduler.columns.demand import occupies_node

type _Tasks = tuple[TaskView, ...]


class TaskChange(api.Value, frozen=True, eq=False, gc=True):
    """The last change of a branch."""

    before: TaskChange | None
    subject: Group | api.TaskId
    nodes: Iterable[int]
    #: Tasks for each of `nodes`; negative numbers remove tasks.
    counts: Iterable[int]


class ViewRoot(Protocol):
    """What the lists read of the root of a view."""

    @property
    def snapshot(self) -> Snapshot: ...

    @property
    def now(self) -> api.Instant: ...

    @property
    def replaced(self) -> Mapping[api.TaskId, api.TaskId]: ...

    def convert_task(self, task: api.Task) -> TaskView: ...


class NodeTaskLists:
    """Goes from branch to branch, and from commit to commit, at the cost of their difference.

    It lasts until a node changes. `places`: {node: its index}. `version`: that of the store at the beginning.
    """

    def __init__(self, places: Mapping[api.NodeId, int], version: int) -> None:
        self._places, self._ids = places, [*places]
        self._stamp = 1
        #: The stamp at which the list of each node has last changed.
        self._changed_at = np.ones(len(places), np.int64)
        #: The last version that is known, and the nodes whose tasks have changed since the root; None: any.
        self._version = version
        self._touched: set[api.NodeId] | None = None
        self._root: ViewRoot | None = None
        #: The lists that were read from this root or changed on its branch.
        self._tasks: dict[int, _Tasks] = {}
        #: The changes that the lists include, each with the lists that it has replaced.
        self._applied: dict[TaskChange, dict[int, _Tasks]] = {}

    def apply_commit(self, before: int, version: int, changed: Iterable[object]) -> None:
        """Follow the store from one version to another. `changed` has the old and the new states of its objects."""
        if before != self._version:
            self._touched = None
        elif self._touched is not None:
            self._touched.update(each.node_id for each in changed if type(each) is api.Task)
        self._version = version

    def read(self, root: ViewRoot, last: TaskChange | None, since: int) -> tuple[int, dict[int, _Tasks]]:
        """Return `ClusterView._list_node_tasks` for the branch with this last change."""
        self._stamp += 1
        new = []
        while last is not None and last not in self._applied:
            new.append(last)
            last = last.before
        while self._applied and next(reversed(self._applied)) is not last:
            self._set(self._applied.popitem()[1])
        if root is not self._root:
            self._change_root(root)
        for change in reversed(new):
            changed = dict(self._apply(root, change))
            self._applied[change] = {at: self._list(root, at) for at in changed}
            self._set(changed)
        lists = ((at, self._list(root, at)) for at in (self._changed_at > since).nonzero()[0].tolist())
        return self._stamp, {at: tasks for at, tasks in lists if tasks or since}

    def _change_root(self, root: ViewRoot) -> None:
        is_latest = root.snapshot.version == self._version
        if self._root is None or self._touched is None or not is_latest:
            self._changed_at[:] = self._stamp
        else:
            replaced = (each.snapshot.task(task) for each in (self._root, root) for task in each.replaced)
            nodes = self._touched.union(task.node_id for task in replaced if task is not None)
            self._changed_at[[self._places[node] for node in nodes if node in self._places]] = self._stamp
        self._root, self._tasks, self._touched = root, {}, set() if is_latest else None

    def _list(self, root: ViewRoot, at: int) -> _Tasks:
        if at not in self._tasks:
            tasks = map(root.convert_task, filter(occupies_node, root.snapshot.tasks_on(self._ids[at])))
            self._tasks[at] = tuple(sorted((task for task in tasks if task.active), key=lambda task: task.id))
        return self._tasks[at]

    def _set(self, lists: dict[int, _Tasks]) -> None:
        self._tasks |= lists
        self._changed_at[[*lists]] = self._stamp

    def _apply(self, root: ViewRoot, change: TaskChange) -> Iterator[tuple[int, _Tasks]]:
        _, subject, nodes, counts = astuple(change)
        if isinstance(subject, Group):
            task = replace(TaskView.of_group(subject), age=api.between(subject.arrived or root.now, root.now))
        elif (stored := root.snapshot.task(subject)) is None or not (task := root.convert_task(stored)).active:
            return
        for at, count in zip(map(int, nodes), map(int, counts), strict=True):
            tasks = [*self._list(root, at), *(replace(task, node_id=self._ids[at]) for _ in range(count))]
            alike = [each for each in tasks if each.service == task.service] if count < 0 else []
            alike.sort(key=lambda each: (each.id != task.id, each.reservation != task.reservation, each.age))
            for leaving in alike[:-count]:
                tasks.remove(leaving)
            yield at, tuple(tasks)
