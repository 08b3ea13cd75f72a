"""Implements `TaskTable`, the tasks as columns, for the what-if branches of one view."""

from collections.abc import Mapping, Sequence
from functools import cached_property

import numpy as np

from swarmlab import api
from swarmlab.plugin import Flags, Group, Ints, Reservation, TaskTable, declared_run_time, read_only
from swarmlab.plugin.decisions import Texts
from swarmlab.plugin.jobs import UNKNOWN_RUN_TIME
from swarmlab.scheduling.scheduler.columns.base_columns import BaseColumns
from swarmlab.scheduling.scheduler.columns.demand import is_active
from swarmlab.scheduling.scheduler.columns.node_tasks import TaskChange
from swarmlab.scheduling.scheduler.columns.task_rows import RowField, TaskRows

#: Most branches of one view whose rows are cached.
MAX_BRANCHES = 16


class BranchTaskTable(TaskTable):
    """Presents some task rows as columns. Ages and run times are relative to the time of the view."""

    def __init__(self, base: BaseColumns, rows: TaskRows) -> None:
        self._base, self._store, self._rows = base, rows.store, rows.to_indexes()

    def _read(self, field: RowField) -> Ints:
        column: Ints = self._store.numbers[field].take(self._rows)
        return read_only(column)

    def _measure_since(self, field: RowField) -> Ints:
        instants = self._read(field)
        durations: Ints = self._base.now - instants
        durations[instants == 0] = 0
        return durations

    @cached_property
    def ids(self) -> Texts:
        return read_only(np.array(self._store.ids, np.object_)[self._rows])

    @cached_property
    def node(self) -> Ints:
        return self._read(RowField.NODE)

    @cached_property
    def service(self) -> Texts:
        return read_only(np.array([*self._store.services], np.object_)[self._read(RowField.SERVICE)])

    @cached_property
    def is_guest(self) -> Flags:
        codes = self._store.services
        is_guest = np.ones(len(codes), np.bool_)
        for service in self._base.node_bound & codes.keys():
            is_guest[codes[service]] = False
        return read_only(is_guest.take(self._read(RowField.SERVICE)))

    @cached_property
    def nano_cpus(self) -> Ints:
        return self._read(RowField.NANO_CPUS)

    @cached_property
    def memory_bytes(self) -> Ints:
        return self._read(RowField.MEMORY_BYTES)

    @cached_property
    def age(self) -> Ints:
        return read_only(self._measure_since(RowField.CREATED_AT))

    @cached_property
    def run_time(self) -> Ints:
        return read_only(np.maximum(self._measure_since(RowField.RUNNING_SINCE), 0))

    @cached_property
    def expected_end(self) -> Ints:
        # A task has a copy of its service's labels from its creation. Prefer the current labels if the service exists.
        indexes, services = self.by_service
        current = np.array([*map(self._find_declared, services)], np.int64)[indexes]
        declared = np.where(current < 0, self._read(RowField.DECLARED_RUN_TIME), current)
        whole = np.where(declared > 0, np.minimum(declared, UNKNOWN_RUN_TIME), UNKNOWN_RUN_TIME)
        return read_only(self._base.now - self.run_time + whole)

    def _find_declared(self, service: api.ServiceId) -> int:
        """Return the run time that a service declares: 0 for none, and -1 if there is no such service."""
        stored = self._base.view.service(service)
        return -1 if stored is None else declared_run_time(stored.spec.annotations.labels) or 0

    @cached_property
    def by_service(self) -> tuple[Ints, tuple[api.ServiceId, ...]]:
        return to_distinct(self._read(RowField.SERVICE), [*self._store.services])

    @cached_property
    def by_reservation(self) -> tuple[Ints, tuple[Reservation, ...]]:
        return to_distinct(self._read(RowField.RESERVATION), self._store.reservations)


def to_distinct[T](codes: Ints, values: Sequence[T]) -> tuple[Ints, tuple[T, ...]]:
    """Re-encode `codes`: return new codes, numbered in the order of first use, and the value of each new code.

    For example, codes [2, 0, 2] with values "abc" give [0, 1, 0] and ("c", "a"). The old codes depend on which earlier
    versions were read, so no result may depend on their order.
    """
    first = np.full(len(values), len(codes))
    np.minimum.at(first, codes, np.arange(len(codes)))
    used = codes[np.sort(first[first < len(codes)])]
    indexes = np.zeros(len(values), np.int64)
    indexes[used] = np.arange(len(used))
    return read_only(indexes[codes]), tuple(map(values.__getitem__, used.tolist()))


class TaskTables:
    """Creates the task table of each what-if branch of one view. `rows` has the stored tasks that are on nodes."""

    def __init__(self, base: BaseColumns, rows: TaskRows) -> None:
        self._base, self._root = base, rows.copy_active()
        for task in base.replaced:
            self._root.remove_task(task)
        self._root_table = BranchTaskTable(base, self._root)
        #: {last change of a branch: its rows}, the least recently used first.
        self._branches: dict[TaskChange, TaskRows] = {}

    def after_moves(self, moved: Mapping[api.TaskId, api.NodeId]) -> TaskTable:
        """Return the table of the stored tasks after some have moved. `moved` is {task: its new node}."""
        if not moved:
            return self._root_table
        rows, places = self._root.copy(), self._base.node_rows.index
        for name, node in moved.items():
            rows.remove_task(name)
            self._add_stored(rows, name, places[node])
        return BranchTaskTable(self._base, rows)

    def after_change(self, last: TaskChange | None) -> TaskTable:
        """Return the task table of the branch whose latest change is `last`; None is the stored cluster."""
        if last is None:
            return self._root_table
        changes: list[TaskChange] = []
        ancestor: TaskChange | None = last
        while ancestor is not None and ancestor not in self._branches:
            changes.append(ancestor)
            ancestor = ancestor.before
        rows = self._root if ancestor is None else self._cache_rows(ancestor, self._branches.pop(ancestor))
        rows = rows.copy()
        for change in reversed(changes):
            self._apply(rows, change)
        return BranchTaskTable(self._base, self._cache_rows(last, rows))

    def _cache_rows(self, last: TaskChange, rows: TaskRows) -> TaskRows:
        self._branches[last] = rows
        if len(self._branches) > MAX_BRANCHES:
            del self._branches[next(iter(self._branches))]
        return rows

    def _apply(self, rows: TaskRows, change: TaskChange) -> None:
        subject = change.subject
        for node, count in zip(map(int, change.nodes), map(int, change.counts), strict=True):
            if isinstance(subject, Group) and count > 0:
                rows.add_placed(subject, node, count)
            elif isinstance(subject, Group):
                rows.remove_alike(subject, node, -count)
            elif count > 0:
                self._add_stored(rows, subject, node)
            else:
                rows.remove_task(subject)

    def _add_stored(self, rows: TaskRows, name: api.TaskId, node: int) -> None:
        task = self._base.view.task(name)
        if task is not None and is_active(task) and name not in self._base.replaced:
            rows.add_task(task, node)
