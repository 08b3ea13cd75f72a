"""Builds the list of tasks on each node for any what-if branch. A branch itself stores only counts and changes."""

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
    """One addition or removal of tasks on a what-if branch. `before` links to the previous change."""

    before: TaskChange | None
    subject: Group | api.TaskId
    nodes: Iterable[int]
    #: Number of tasks added to each of `nodes`; negative numbers remove tasks.
    counts: Iterable[int]


class ViewRoot(Protocol):
    """The part of a view's shared state that the task lists and task counts read."""

    @property
    def snapshot(self) -> Snapshot: ...

    @property
    def now(self) -> api.Instant: ...

    @property
    def replaced(self) -> Mapping[api.TaskId, api.TaskId]: ...

    def convert_task(self, task: api.Task) -> TaskView: ...


class NodeTaskLists:
    """The active tasks on each node, updated incrementally when the reader switches to another branch or commit.

    An instance is valid until a node changes. `places` is {node id: node index}, and `version` is the initial version
    of the store. A *stamp* is a counter that increases with each `read`.
    """

    def __init__(self, places: Mapping[api.NodeId, int], version: int) -> None:
        self._places, self._ids = places, [*places]
        self._stamp = 1
        #: For each node, the stamp of the `read` in which its list last changed.
        self._changed_at = np.ones(len(places), np.int64)
        #: The latest store version, and the nodes whose tasks have changed since `_root`; None if any may have.
        self._version = version
        self._touched: set[api.NodeId] | None = None
        self._root: ViewRoot | None = None
        #: {node index: its tasks}, filled on demand for the current view and branch.
        self._tasks: dict[int, _Tasks] = {}
        #: {branch change that is applied to `_tasks`: the lists that it overwrote}, so that it can be undone.
        self._applied: dict[TaskChange, dict[int, _Tasks]] = {}

    def apply_commit(self, before: int, version: int, changed: Iterable[object]) -> None:
        """Note the nodes whose tasks a commit changed. `changed` has the old and new states of the changed objects."""
        if before != self._version:
            self._touched = None
        elif self._touched is not None:
            self._touched.update(each.node_id for each in changed if type(each) is api.Task)
        self._version = version

    def read(self, root: ViewRoot, last: TaskChange | None, since: int) -> tuple[int, dict[int, _Tasks]]:
        """Return a new stamp, and {node index: its active tasks} on the branch whose latest change is `last`.

        Only the lists that may have changed after the stamp `since` are returned. With 0, all non-empty lists are.
        """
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
