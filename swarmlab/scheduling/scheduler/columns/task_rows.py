"""Stores each task on a node as a row of numbers, updated incrementally across commits and branches.

A row is written once and never changes. So the tasks of a version or branch are only a list of row numbers, and earlier
lists stay valid.
"""

from array import array
from bisect import bisect_left
from collections.abc import Hashable, Iterable
from enum import IntEnum

import numpy as np

from swarmlab import api
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import Group, Ints, Reservation, declared_run_time
from swarmlab.scheduling.moves import running_since
from swarmlab.scheduling.scheduler.columns.demand import is_active, occupies_node, reservation_of
from swarmlab.scheduling.scheduler.columns.node_columns import NodeRows
from swarmlab.scheduling.scheduler.columns.task_counts import MAX_TOUCHED

#: A `RowStore` is rebuilt once it exceeds twice the number of tasks at its creation, plus this many rows.
MAX_SPARE_ROWS = 1000


class RowField(IntEnum):
    """The fields of a task's row. A time or duration that the task does not have is stored as 0."""

    NODE = 0
    SERVICE = 1
    RESERVATION = 2
    NANO_CPUS = 3
    MEMORY_BYTES = 4
    CREATED_AT = 5
    RUNNING_SINCE = 6
    DECLARED_RUN_TIME = 7
    IS_ACTIVE = 8


class RowStore:
    """Append-only storage of task rows. Services and reservations are stored as integer codes."""

    def __init__(self) -> None:
        #: The task id of each row; empty for a task that exists only on a what-if branch.
        self.ids: list[api.TaskId] = []
        #: The stored task of each row; None for a task that exists only on a what-if branch.
        self.tasks: list[api.Task | None] = []
        #: `numbers[field, row]` is the value of a `RowField` in a row.
        self.numbers = np.zeros((len(RowField), 64), np.int64)
        #: {service: its code}, in the order of the codes.
        self.services: dict[api.ServiceId, int] = {}
        #: The reservation of each code.
        self.reservations: list[Reservation] = []
        self._reservation_codes: dict[Hashable, int] = {}

    def add_task(self, task: api.Task, node: int) -> int:
        """Append a row for a stored task on the node with this index. Return the row number."""
        size = self._encode(task.service_id, reservation_of(task.spec))
        declared = declared_run_time(task.service_annotations.labels)
        times = task.meta.created_at or 0, running_since(task) or 0, declared or 0
        return self._add(task, (node, *size, *times, is_active(task)))

    def add_placed(self, group: Group, node: int) -> int:
        """Append a row for what-if tasks of the group on the node with this index. Return the row number."""
        size = self._encode(group.service, group.reservation)
        return self._add(None, (node, *size, group.arrived, 0, declared_run_time(group.labels) or 0, True))

    def encode_reservation(self, wanted: Reservation) -> int:
        """Return the code of a reservation."""
        key = wanted.nano_cpus, wanted.memory_bytes, tuple(wanted.generic.items()), tuple(wanted.devices.items())
        if key not in self._reservation_codes:
            self._reservation_codes[key] = len(self.reservations)
            self.reservations.append(wanted)
        return self._reservation_codes[key]

    def _encode(self, service: api.ServiceId, wanted: Reservation) -> tuple[int, int, int, int]:
        service_code = self.services.setdefault(service, len(self.services))
        return service_code, self.encode_reservation(wanted), wanted.nano_cpus, wanted.memory_bytes

    def _add(self, task: api.Task | None, numbers: tuple[int, ...]) -> int:
        row = len(self.ids)
        if row == self.numbers.shape[1]:
            self.numbers = np.concatenate([self.numbers, np.zeros_like(self.numbers)], axis=1)
        self.numbers[:, row] = numbers
        self.ids.append(task.id if task else api.TaskId(""))
        self.tasks.append(task)
        return row


class TaskRows:
    """The row numbers of the tasks of one version or branch: stored tasks sorted by id, then what-if tasks.

    Instances are shared, so change only a fresh `copy`.
    """

    def __init__(self, store: RowStore, stored: Iterable[int] = (), placed: Iterable[int] = ()) -> None:
        self.store = store
        self._stored = array("q", stored)
        self._placed = array("q", placed)

    def copy(self) -> TaskRows:
        """Return a copy that may be changed. It shares the `RowStore`."""
        return TaskRows(self.store, self._stored, self._placed)

    def copy_active(self) -> TaskRows:
        """Return the rows of the stored tasks that are not shutting down."""
        rows, active = self.to_indexes(), TaskRows(self.store)
        active._stored.frombytes(rows.compress(self.store.numbers[RowField.IS_ACTIVE].take(rows)).tobytes())
        return active

    def to_indexes(self) -> Ints:
        """Return the row numbers as an array."""
        return np.frombuffer(self._stored + self._placed, np.int64)

    def add_task(self, task: api.Task, node: int) -> None:
        """Add a stored task on the node with this index."""
        self._stored.insert(self._bisect(task.id), self.store.add_task(task, node))

    def remove_task(self, task: api.TaskId) -> None:
        """Remove a stored task, if it is there."""
        at = self._bisect(task)
        if at < len(self._stored) and self.store.ids[self._stored[at]] == task:
            del self._stored[at]

    def add_placed(self, group: Group, node: int, count: int) -> None:
        """Add `count` what-if tasks of a group on the node with this index."""
        self._placed.extend([self.store.add_placed(group, node)] * count)

    def remove_alike(self, group: Group, node: int, count: int) -> None:
        """Remove `count` tasks of the group's service from a node.

        What-if tasks are removed first, then tasks with the group's reservation, then the newest tasks.
        """
        store, rows = self.store, self.to_indexes()
        is_here = store.numbers[RowField.NODE, rows] == node
        is_alike = store.numbers[RowField.SERVICE, rows] == store.services.get(group.service, -1)
        alike = np.flatnonzero(is_here & is_alike)
        numbers = store.numbers[:, rows[alike]]
        has_other_size = numbers[RowField.RESERVATION] != store.encode_reservation(group.reservation)
        created = numbers[RowField.CREATED_AT]
        order = np.lexsort((-created, created != 0, has_other_size, alike < len(self._stored)))
        for at in sorted(alike[order[:count]].tolist(), reverse=True):
            if at < len(self._stored):
                del self._stored[at]
            else:
                del self._placed[at - len(self._stored)]

    def _bisect(self, task: api.TaskId) -> int:
        return bisect_left(self._stored, task, key=self.store.ids.__getitem__)


class TaskRowTracker:
    """Caches the task rows of the last version that was read. Changes are tracked only after the first read."""

    def __init__(self) -> None:
        #: The tasks that have changed since the last read; None if the next read must rebuild all rows.
        self.touched: dict[api.TaskId, None] | None = None
        #: The version up to which `touched` is complete.
        self._version = -1
        self._nodes: NodeRows | None = None
        self._rows = TaskRows(RowStore())
        self._max_rows = 0

    def apply_commit(self, before: int, version: int, changed: Iterable[object]) -> None:
        """Note the tasks that a commit changed. `changed` has its objects, and `before` is the version before it."""
        assert self.touched is not None, "only a tracker that was read follows commits"
        for each in changed:
            if type(each) is api.Task:
                self.touched[each.id] = None
        if before != self._version or len(self.touched) > MAX_TOUCHED:
            self.touched = None
        self._version = version

    def read(self, snapshot: Snapshot, nodes: NodeRows) -> TaskRows:
        """Return the rows of the tasks from ASSIGNED to RUNNING on these nodes."""
        is_wasteful = len(self._rows.store.ids) > self._max_rows
        is_followed = snapshot.version == self._version and nodes is self._nodes
        tasks: Iterable[api.Task]
        if self.touched is None or is_wasteful or not is_followed:
            rows, tasks = TaskRows(RowStore()), snapshot.tasks()
            self._max_rows = 2 * len(tasks) + MAX_SPARE_ROWS
        else:
            rows, tasks = self._rows.copy(), filter(None, map(snapshot.task, self.touched))
            for name in self.touched:
                rows.remove_task(name)
        for task in tasks:
            if occupies_node(task) and task.node_id in nodes.index:
                rows.add_task(task, nodes.index[task.node_id])
        self._rows, self._nodes, self._version, self.touched = rows, nodes, snapshot.version, {}
        return rows
