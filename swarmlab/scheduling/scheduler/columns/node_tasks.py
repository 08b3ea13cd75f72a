"""The tasks of each node on any branch, as lists. A branch itself has only counts, and the changes that led to it."""

from collections.abc import Iterable, Iterator
from typing import TypeAlias

from msgspec.structs import astuple, replace

from swarmlab import api
from swarmlab.plugin import Group, NodeTable, TaskView

_Tasks: TypeAlias = tuple[TaskView, ...]


class TaskChange(api.Value, frozen=True, eq=False, gc=True):
    """The last change of a branch."""

    before: "TaskChange | None"
    subject: Group | api.TaskId
    nodes: Iterable[int]
    #: Tasks for each of `nodes`; negative numbers remove tasks.
    counts: Iterable[int]


class NodeTaskLists:
    """Goes from branch to branch at the cost of their difference. `tasks` are the active ones of the root."""

    def __init__(self, nodes: NodeTable, tasks: Iterable[TaskView]) -> None:
        self._ids, self._stored = nodes.ids, {task.id: task for task in tasks}
        lists: dict[int, list[TaskView]] = {}
        for task in self._stored.values():
            if (at := nodes.index(task.node_id)) is not None:
                lists.setdefault(at, []).append(task)
        self._tasks = {at: tuple(own) for at, own in lists.items()}
        #: The nodes in the order in which their lists have changed. A stamp is a length of this log.
        self._log = list(lists)
        #: The changes that the lists include, each with the lists that it has replaced.
        self._applied: dict[TaskChange, dict[int, _Tasks]] = {}

    def read(self, last: TaskChange | None, since: int) -> tuple[int, dict[int, _Tasks]]:
        """Return `ClusterView.list_node_tasks` for the branch with this last change."""
        new = []
        while last is not None and last not in self._applied:
            new.append(last)
            last = last.before
        while self._applied and next(reversed(self._applied)) is not last:
            self._set(self._applied.popitem()[1])
        for change in reversed(new):
            changed = dict(self._apply(change))
            self._applied[change] = {at: self._tasks.get(at, ()) for at in changed}
            self._set(changed)
        return len(self._log), {at: self._tasks[at] for at in self._log[since:]}

    def _set(self, lists: dict[int, _Tasks]) -> None:
        self._tasks |= lists
        self._log += lists

    def _apply(self, change: TaskChange) -> Iterator[tuple[int, _Tasks]]:
        _, subject, nodes, counts = astuple(change)
        task = TaskView.of_group(subject) if isinstance(subject, Group) else self._stored.get(subject)
        if task is None:
            return
        for at, count in zip(map(int, nodes), map(int, counts), strict=True):
            tasks = [*self._tasks.get(at, ()), *(replace(task, node_id=self._ids[at]) for _ in range(count))]
            alike = [each for each in tasks if each.service == task.service] if count < 0 else []
            alike.sort(key=lambda each: (each.id != task.id, each.reservation != task.reservation, each.age))
            for leaving in alike[:-count]:
                tasks.remove(leaving)
            yield at, tuple(tasks)
