"""Node columns: the nodes and their load as arrays, updated with each commit."""

from collections import Counter, deque
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import chain
from operator import sub
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from swarmlab import api
from swarmlab.api import node_takes_tasks
from swarmlab.formats.kubernetes.store_labels import is_node_bound
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import FAILURES, read_only
from swarmlab.scheduling.facts.constraint import attribute_text, attribute_texts
from swarmlab.scheduling.facts.node_losses import LossTimes, NodeLosses
from swarmlab.scheduling.facts.task_states import SlotKey, host_ports, reservations, tasks_at
from swarmlab.scheduling.moves import predecessor_of, shares_room
from swarmlab.scheduling.scheduler.columns.demand import (
    GenericSupply,
    Held,
    NodeRoom,
    find_common_room,
    generic_supplies,
    has_only_started,
    held_units,
    is_active,
    merge_holdings,
    occupies_node,
)
from swarmlab.scheduling.scheduler.columns.derived_facts import DerivedFacts
from swarmlab.scheduling.scheduler.columns.node_traits import TraitColumns
from swarmlab.scheduling.scheduler.columns.service_index import PodServiceIndex


class CopyOnWriteCounters[K]:
    """Counters {key: {row: count}} without zeros, with immutable snapshots.

    The first change of a key after a snapshot copies the counts of that key only.
    """

    __slots__ = ("_counts", "_shared", "_writable")

    def __init__(self) -> None:
        self._counts: dict[K, dict[int, int]] = {}
        self._shared = False
        #: Keys whose counts were copied or created since the last snapshot.
        self._writable: set[K] = set()

    def snapshot(self) -> Mapping[K, Mapping[int, int]]:
        """Return an immutable snapshot. The next write copies the counters."""
        self._shared = True
        return self._counts

    def add(self, key: K, row: int, count: int) -> int:
        """Add `count`, which may be negative. Return the new count."""
        self.add_each(key, (row,), count)
        return self._counts.get(key, {}).get(row, 0)

    def add_each(self, key: K, rows: Iterable[int], count: int) -> None:
        """Add `count` to the counter of each of `rows`, once for each time that the row is listed."""
        if self._shared:
            self._counts = dict(self._counts)
            self._writable.clear()
            self._shared = False
        if key in self._writable:
            counts = self._counts[key]
        else:
            counts = self._counts[key] = dict(self._counts.get(key, ()))
            self._writable.add(key)
        if not counts and count == 1:
            counts.update(Counter(rows))  # Fast path for the first tasks of a service.
            return
        for row in rows:
            total = counts.get(row, 0) + count
            if total:
                counts[row] = total
            else:
                counts.pop(row, None)
        if not counts:
            del self._counts[key]
            self._writable.discard(key)


#: How long a task failure counts against its node. Source: SwarmKit `nodeinfo.go`, monitorFailures.
FAILURE_MEMORY = api.Duration(5 * api.MINUTE)
#: A node cache with more entries is cleared when the next view is created; see `NodeColumns.node_cache`.
MAX_CACHED = 64
#: Up to this many tasks of a commit are counted in a Python loop. With more tasks, numpy is faster.
MAX_LOOPED_TASKS = 8

_ASSIGNED, _COMPLETE = api.TaskState.ASSIGNED, api.TaskState.COMPLETE
_FAILED = (api.TaskState.FAILED, api.TaskState.REJECTED)
_REMOVED = api.ChangeKind.REMOVED
#: (service, spec version)
Kind = tuple[api.ServiceId, int]


class CopyOnWriteArray:
    """Numbers by row, with immutable snapshots."""

    __slots__ = ("_shared", "array")

    def __init__(self, dtype: type[np.generic]) -> None:
        #: The current values. Only read this array; call `writable` to change it.
        self.array: npt.NDArray[Any] = np.zeros(0, dtype)
        #: (node order, snapshot) of the last `snapshot` call, cached until the next write.
        self._shared: tuple[NodeRows, npt.NDArray[Any]] | None = None

    def snapshot(self, nodes: NodeRows) -> npt.NDArray[Any]:
        """Return an immutable snapshot in the order of the node ids. The next write copies the array."""
        if self._shared is None or self._shared[0] is not nodes:
            self._shared = nodes, read_only(self.array[nodes.selector])
        return self._shared[1]

    def writable(self) -> npt.NDArray[Any]:
        """Return the array for writing. It is copied first if a snapshot shares it."""
        if self._shared is not None:
            self.array, self._shared = self.array.copy(), None
        return self.array

    def add(self, row: int, amount: int) -> None:
        """Add `amount` to the value in one row."""
        array = self.array if self._shared is None else self.writable()
        array[row] = array.item(row) + amount

    def grow(self, capacity: int) -> None:
        """Extend the array to `capacity` rows."""
        grown = np.zeros(capacity, self.array.dtype)
        grown[: len(self.array)] = self.array
        self.array, self._shared = grown, None


class CategoricalColumn(CopyOnWriteArray):
    """Strings by row, stored as integer codes. Code 0 is the empty string."""

    __slots__ = ("_index", "texts")

    def __init__(self, capacity: int) -> None:
        super().__init__(np.int32)
        self.grow(capacity)
        #: The string of each code; some may be unused. Only grows, so earlier snapshots stay valid.
        self.texts: list[str] = [""]
        self._index = {"": 0}

    def set(self, row: int, text: str) -> None:
        """Set the string of one row."""
        code = self._index.get(text)
        if code is None:
            code = self._index[text] = len(self.texts)
            self.texts.append(text)
        if self.array[row] != code:
            self.writable()[row] = code

    def fill(self, rows: npt.NDArray[np.int64] | slice, texts: Iterable[str]) -> None:
        """Set the strings of `rows` in a new column."""
        self.writable()[rows] = [self._index.setdefault(text, len(self._index)) for text in texts]
        self.texts = list(self._index)


class NodeRows(api.Value, frozen=True, eq=False):
    """Maps between node ids, node indexes (positions among the sorted ids) and storage rows."""

    #: The node ids, sorted.
    ids: tuple[api.NodeId, ...]
    #: `ids` as a numpy array, to look up many indexes at once.
    names: npt.NDArray[np.object_]
    #: The storage row of each node in `ids`.
    rows: npt.NDArray[np.int64]
    #: {node id: its index in `ids`}
    index: Mapping[api.NodeId, int]
    #: The index in `ids` for each storage row; -1 for an unused row.
    places: npt.NDArray[np.int64]
    #: Whether each node's row equals its index, so that columns need no reordering.
    straight: bool
    #: Selects `rows` from an array. It is a slice if possible, which is faster.
    selector: npt.NDArray[np.int64] | slice
    #: Shared read-only columns: 0 for each node, and False for each node.
    zeros: npt.NDArray[np.int32]
    nowhere: npt.NDArray[np.bool_]


class RepeatedFailure(NamedTuple):
    """A service whose tasks have failed `FAILURES` times on one node within `FAILURE_MEMORY`."""

    service: api.ServiceId
    spec_version: int
    node: api.NodeId


class FailureHistory(NamedTuple):
    """Recent failures of tasks and losses of nodes, which the store does not hold."""

    #: (time, (service, spec version), node) of each task failure, oldest first.
    failed: tuple[tuple[api.Instant, Kind, api.NodeId], ...] = ()
    lost: LossTimes = ()

    def find_faulty(self, view: Snapshot, now: api.Instant) -> dict[api.ServiceId, dict[api.NodeId, api.Instant]]:
        """Return {service: {node on which its current spec keeps failing: the time when that state expires}}.

        A spec keeps failing on a node while it has at least `FAILURES` failures there within `FAILURE_MEMORY`.
        """
        found: dict[api.ServiceId, dict[api.NodeId, api.Instant]] = {}
        counts = Counter[tuple[Kind, api.NodeId]]()
        for at, kind, node in reversed(self.failed):
            counts[kind, node] += 1
            service = view.service(kind[0]) if counts[kind, node] == FAILURES and at >= now - FAILURE_MEMORY else None
            if service is not None and kind[1] == (service.spec_version.index if service.spec_version else 0):
                found.setdefault(service.id, {})[node] = api.Instant(at + FAILURE_MEMORY + 1)
        return found


class NodeColumns:
    """Resources and load of all nodes, one row for each. A node keeps its row as long as it exists.

    Everything is derived from the store: `reset` reads a snapshot, and `apply_commit` reads each change. Reservations
    count for tasks from ASSIGNED to RUNNING, whatever their desired state. The task counts include only tasks that are
    not shutting down. They do include the tasks that a newer task of their slot replaces; see `replaced_tasks`. Task
    failures and node losses are counted since `reset`.
    """

    def __init__(self) -> None:
        self.facts = DerivedFacts()
        self._clear()

    def _clear(self) -> None:
        self.version = 0
        self.rows: dict[api.NodeId, int] = {}
        self._free_rows: list[int] = []
        self._capacity = 0
        self._node_rows: NodeRows | None = None
        self.cpu_total, self.memory_total = CopyOnWriteArray(np.int64), CopyOnWriteArray(np.int64)
        self.cpu_used, self.memory_used = CopyOnWriteArray(np.int64), CopyOnWriteArray(np.int64)
        self.tasks, self.ready = CopyOnWriteArray(np.int32), CopyOnWriteArray(np.bool_)
        self.unreserved = CopyOnWriteArray(np.int32)
        self.losses = NodeLosses()
        #: Flapping nodes, to which no task may move. The rebalancer sets them before it plans.
        self.on_hold: Collection[api.NodeId] = ()
        #: {kind of generic resource: units by row}: first the reported units, then the free units.
        self.generic_total: dict[str, CopyOnWriteArray] = {}
        self.generic_free: dict[str, CopyOnWriteArray] = {}
        #: {row: {kind: units that the node reports}}, and {(row, kind): units that the node's tasks hold}.
        self.generic_supplies: dict[int, dict[str, GenericSupply]] = {}
        self.generic_claims: dict[tuple[int, str], dict[str, int]] = {}
        self.attributes: dict[str, CategoricalColumn] = {}
        self._node_cache: dict[object, Any] = {}
        #: Number of active tasks, by service and row.
        self.services: CopyOnWriteCounters[api.ServiceId] = CopyOnWriteCounters()
        #: Tasks that are shutting down and still on their nodes, by service.
        self.stopping: CopyOnWriteCounters[api.ServiceId] = CopyOnWriteCounters()
        self.pod_services = PodServiceIndex()
        #: Services whose tasks belong to their nodes, like those of a global service.
        self.node_bound: frozenset[api.ServiceId] = frozenset()
        #: Cache of the nodes' Kubernetes labels and taints: empty, or one entry that a view has added. The list is
        #: replaced when a node changes.
        self.traits: list[TraitColumns] = []
        #: Number of tasks that use each (protocol, port), and of recent failures of each (service, spec version).
        self.ports: CopyOnWriteCounters[tuple[str, int]] = CopyOnWriteCounters()
        self.failures: CopyOnWriteCounters[Kind] = CopyOnWriteCounters()
        self._failed: deque[tuple[api.Instant, Kind, int]] = deque()
        #: Slots that may have several live tasks, because a task was created while the slot had another task.
        self.shared_slots: set[SlotKey] = set()

    # Changes of the store

    def reset(self, view: Snapshot) -> None:
        """Rebuild the columns from `view`."""
        self._clear()
        nodes = view.nodes()
        self._grow(len(nodes))
        self.rows = {node.id: row for row, node in enumerate(nodes)}
        self._write_rows(0, nodes)
        # Most tasks of a new cluster have no node. The first condition saves a function call for each.
        self._count_tasks([task for task in view.tasks() if task.node_id and occupies_node(task)], 1)
        for service in view.services():
            self.pod_services.set_service(service)
        self.node_bound = frozenset(service.id for service in view.services() if is_node_bound(service))
        for tasks in view.shared_slots():
            if _has_slot(tasks[0], view):
                slots = Counter(_slot_key(task) for task in tasks if _is_live(task))
                self.shared_slots.update(slot for slot, live in slots.items() if live > 1)
                self.shared_slots.update(_slot_key(task) for task in tasks if _find_sharing_predecessor(task, view))
        self.version = view.version

    def apply_commit(
        self, view: Snapshot, changes: Iterable[api.Change], formerly_pending: Iterable[api.Task] = ()
    ) -> tuple[RepeatedFailure, ...]:
        """Update the columns for one commit. Return the services that this commit made fail repeatedly on a node.

        `formerly_pending` has the new states of the tasks that had no node before the commit. `changes` does not
        contain these tasks.
        """
        removed: list[api.Task] = []
        added: list[api.Task] = []
        if formerly_pending:  # Most are ASSIGNED, and testing that first saves a function call.
            added = [task for task in formerly_pending if task.status.state is _ASSIGNED or occupies_node(task)]
        nodes: list[api.Change] = []
        created: list[api.Task] = []
        repeated: list[RepeatedFailure] = []
        for change in changes:
            new, old = change.object, change.old
            if type(new) is api.Node:
                nodes.append(change)
            elif type(new) is api.Task:
                if change.kind is _REMOVED:
                    old, stays = new, False
                elif type(old) is api.Task and has_only_started(old, new):
                    continue
                else:
                    stays = bool(new.node_id) and occupies_node(new)
                if old is None:
                    if new.service_id:
                        created.append(new)
                elif type(old) is api.Task and old.node_id and occupies_node(old):
                    if stays and _has_same_load(old, new):
                        continue
                    removed.append(old)
                    # A failure is not the node's fault if the task was told to stop, or its node was lost before.
                    if new.status.state in _FAILED and is_active(new):
                        repeated += self._record_failure(new, view)
                if stays:
                    added.append(new)
            elif type(new) is api.Service:
                if change.kind is _REMOVED:
                    self.pod_services.remove_service(new.id)
                else:
                    self.pod_services.set_service(new)
                if (change.kind is not _REMOVED and is_node_bound(new)) != (new.id in self.node_bound):
                    self.node_bound ^= {new.id}
        if removed:
            self._count_tasks(removed, -1)
        if nodes:
            self._node_cache, self.traits = {}, []
            added = self._apply_node_changes(nodes, view, added)
        if added:
            self._count_tasks(added, 1)
        if created and view.has_shared_slots:
            self._find_shared_slots(created, view)
        self.version = view.version
        return tuple(repeated)

    def _find_shared_slots(self, created: Iterable[api.Task], view: Snapshot) -> None:
        """Add to `shared_slots` the slots of new tasks that already contained another task."""
        slots: dict[tuple[api.ServiceId, int], list[api.Task]] = {}
        for task in created:
            slots.setdefault((task.service_id, task.slot), []).append(task)
        for (service, slot), tasks in slots.items():
            # Slot 0 has the tasks of all nodes. If all are new, as in a new global service, no slot is shared.
            if view.slot_size(service, slot) > (len(tasks) if slot == 0 else 1) and _has_slot(tasks[0], view):
                self.shared_slots.update(map(_slot_key, tasks))

    def replaced_tasks(self, view: Snapshot) -> tuple[tuple[api.Task, api.TaskId], ...]:
        """Return (old task, id of its replacement) for the tasks being replaced in an update, a drain or a move.

        The old task is still on its node, and holds its resources until the replacement runs.

        Args:
            view: The last applied commit.
        """
        found: list[tuple[api.Task, api.TaskId]] = []
        for slot in sorted(self.shared_slots):
            live = [task for task in tasks_at(view, slot) if _is_live(task)]
            if len(live) < 2 and not (live and _find_sharing_predecessor(live[0], view)):
                # The slot becomes shared again only when a task is created, which adds it back.
                self.shared_slots.discard(slot)
            found += [(task, live[-1].id) for task in live[:-1] if occupies_node(task) and _replaces(live[-1], task)]
        return tuple(found)

    def common_rooms(self, view: Snapshot) -> dict[api.TaskId, NodeRoom]:
        """Return {old task: resources counted twice} for tasks whose stop-first successor waits on the same node."""
        found = {}
        for slot in self.shared_slots:
            for task in tasks_at(view, slot):
                if task.node_id in self.rows and occupies_node(task) and (old := _find_sharing_predecessor(task, view)):
                    found[old.id] = find_common_room(old, task)
        return found

    def services_with_shared_slots(self) -> frozenset[api.ServiceId]:
        """Return the services that may have several live tasks in one slot. Some of them may no longer have any."""
        return frozenset(slot.service for slot in self.shared_slots)

    def _apply_node_changes(self, changes: list[api.Change], view: Snapshot, added: list[api.Task]) -> list[api.Task]:
        added_ids = {task.id for task in added}
        added = list(added)
        for change in changes:
            node = change.object
            assert isinstance(node, api.Node)
            self.losses.apply_change(change)
            if change.kind is api.ChangeKind.REMOVED:
                # Uncount the tasks still on the node, except those that this commit adds: they are not counted yet.
                self._count_tasks([task for task in self._tasks_on(view, node.id) if task.id not in added_ids], -1)
                self._remove_node(node.id)
            elif node.id not in self.rows:
                self._add_node(node)
                added += [task for task in self._tasks_on(view, node.id) if task.id not in added_ids]
            else:
                self._update_node(node, change.old if isinstance(change.old, api.Node) else None)
        return added

    @staticmethod
    def _tasks_on(view: Snapshot, node: api.NodeId) -> list[api.Task]:
        return [task for task in view.tasks_on(node) if occupies_node(task)]

    def failure_history(self) -> FailureHistory:
        """Return the recent failures and losses."""
        nodes = {row: node for node, row in self.rows.items()} if self._failed else {}
        return FailureHistory(
            tuple((at, kind, nodes[row]) for at, kind, row in self._failed),
            self.losses.times,
        )

    def restore_failure_history(self, history: FailureHistory) -> None:
        """Replace the recorded task failures and node losses by `history`. Entries of unknown nodes are dropped."""
        self._failed, self.failures = deque(), CopyOnWriteCounters()
        for at, kind, node in history.failed:
            if node in self.rows:
                self._failed.append((at, kind, self.rows[node]))
                self.failures.add(kind, self.rows[node], 1)
        self.losses = NodeLosses((at, node) for at, node in history.lost if node in self.rows)

    def expire_failures(self, now: api.Instant) -> None:
        """Remove failures of tasks that are too old at `now`."""
        while self._failed and self._failed[0][0] < now - FAILURE_MEMORY:
            _, kind, row = self._failed.popleft()
            self.failures.add(kind, row, -1)

    # Nodes

    def node_rows(self) -> NodeRows:
        """Return the present mapping between nodes and rows."""
        if self._node_rows is None:
            ids = tuple(sorted(self.rows))
            rows = np.fromiter((self.rows[node] for node in ids), np.int64, len(ids))
            places = np.full(self._capacity, -1, np.int64)
            places[rows] = np.arange(len(ids))
            straight = bool((rows == np.arange(len(ids))).all())
            index = {node: place for place, node in enumerate(ids)}
            names, selector = np.array(ids, np.object_), slice(len(ids)) if straight else rows
            zeros, nowhere = read_only(np.zeros(len(ids), np.int32)), read_only(np.zeros(len(ids), np.bool_))
            self._node_rows = NodeRows(ids, names, rows, index, places, straight, selector, zeros, nowhere)
        return self._node_rows

    def node_cache(self) -> dict[object, Any]:
        """Return the cache of values that depend only on the nodes, not on tasks. A node change replaces it."""
        if len(self._node_cache) > MAX_CACHED:
            self._node_cache = {}
        return self._node_cache

    def categorical_column(self, key: str, view: Snapshot) -> CategoricalColumn:
        """Return the column of the node attribute `key`. It is built on first use, and then kept up to date."""
        found = self.attributes.get(key)
        if found is None:
            found = self.attributes[key] = CategoricalColumn(self._capacity)
            found.fill(self.node_rows().rows, attribute_texts(view.nodes(), key))
        return found

    def _add_node(self, node: api.Node) -> None:
        if self._free_rows:
            row = self._free_rows.pop()
        else:
            row = len(self.rows)
            if row >= self._capacity:
                self._grow(max(16, 2 * self._capacity))
        self.rows[node.id] = row
        self._node_rows = None
        self._update_node(node, None)

    def _remove_node(self, node: api.NodeId) -> None:
        row = self.rows.pop(node)
        self._node_rows = None
        self._free_rows.append(row)
        for column in self._columns():
            column.writable()[row] = 0
        self.generic_supplies.pop(row, None)
        for key in [key for key in self.generic_claims if key[0] == row]:
            del self.generic_claims[key]
        for _, kind, at in self._failed:
            if at == row:
                self.failures.add(kind, row, -1)
        self._failed = deque(entry for entry in self._failed if entry[2] != row)

    def _update_node(self, node: api.Node, old: api.Node | None) -> None:
        """Write the values of `node` that differ from `old`."""
        row = self.rows[node.id]
        if old is None or old.description != node.description:
            self._write_rows(row, (node,))
        else:
            self.ready.writable()[row] = node_takes_tasks(node)
        for key, attribute in self.attributes.items():
            attribute.set(row, attribute_text(node, key))

    def _write_rows(self, first: int, nodes: Sequence[api.Node]) -> None:
        """Write the resources and the readiness of `nodes` to consecutive rows, beginning at row `first`."""
        here = slice(first, first + len(nodes))
        resources = [node.description.resources if node.description is not None else None for node in nodes]
        self.ready.writable()[here] = [node_takes_tasks(node) for node in nodes]
        self.cpu_total.writable()[here] = [has.nano_cpus if has is not None else 0 for has in resources]
        self.memory_total.writable()[here] = [has.memory_bytes if has is not None else 0 for has in resources]
        for row, (node, has) in enumerate(zip(nodes, resources, strict=True), first):
            if (has is not None and has.generic) or row in self.generic_supplies:
                reported = generic_supplies(node)
                kinds = sorted(self.generic_supplies.get(row, {}).keys() | reported.keys())
                self.generic_supplies[row] = reported
                for kind in kinds:
                    self._write_units(row, kind)

    def _write_units(self, row: int, kind: str) -> None:
        """Write a node's total and free units of one kind of generic resource."""
        if kind not in self.generic_total:
            for table in (self.generic_total, self.generic_free):
                table[kind] = CopyOnWriteArray(np.int64)
                table[kind].grow(self._capacity)
        supply = self.generic_supplies.get(row, {}).get(kind, GenericSupply())
        self.generic_total[kind].writable()[row] = supply.total
        self.generic_free[kind].writable()[row] = supply.free(self.generic_claims.get((row, kind), {}))

    def _grow(self, capacity: int) -> None:
        self._capacity = capacity
        self._node_rows = None
        for column in self._columns():
            column.grow(capacity)

    def _columns(self) -> tuple[CopyOnWriteArray, ...]:
        return (
            self.cpu_total,
            self.memory_total,
            self.cpu_used,
            self.memory_used,
            self.tasks,
            self.unreserved,
            self.ready,
            *self.generic_total.values(),
            *self.generic_free.values(),
            *self.attributes.values(),
        )

    # Tasks

    def _count_tasks(self, tasks: list[api.Task], sign: int) -> None:
        """Add (1) or subtract (-1) the resources that `tasks` use on their nodes."""
        if len(tasks) <= MAX_LOOPED_TASKS:
            for task in tasks:
                self._count_task(task, sign)
            return
        find = self.rows.get
        rows: list[int] = []
        #: {service ("" for standalone tasks): the node row of each active task}
        services: dict[api.ServiceId, list[int]] = {}
        #: For each run of tasks with the same spec: its start in `rows`, and the signed (CPU, memory) of one task.
        begins: list[int] = []
        wanted: list[tuple[int, int]] = []
        #: The rows of the active tasks that reserve no memory.
        unreserved: list[int] = []
        service_rows: list[int] = []
        spec, service, has_memory = None, None, False
        for task in tasks:
            row = find(task.node_id)
            if row is None:
                continue
            if task.spec is not spec:  # Tasks of one group follow each other and share their spec.
                spec, needs = task.spec, reservations(task.spec)
                begins.append(len(rows))
                wanted.append((needs.nano_cpus * sign, needs.memory_bytes * sign))
                has_memory = needs.memory_bytes > 0
            if task.service_id is not service:
                service = task.service_id
                service_rows = services.setdefault(service, [])
            rows.append(row)
            if task.desired_state <= _COMPLETE:  # `is_active`, without a call for each task.
                service_rows.append(row)
                if not has_memory:
                    unreserved.append(row)
            if task.desired_state > _COMPLETE or task.endpoint is not None or task.assigned_generic_resources:
                self._count_extras(row, task, sign)
        for name, service_rows in services.items():
            if name and service_rows:
                self.services.add_each(name, service_rows, sign)
        if unreserved:
            np.add.at(self.unreserved.writable(), np.fromiter(unreserved, np.int64), np.int32(sign))
        if rows:
            each = np.array(wanted, np.int64).repeat(list(map(sub, [*begins[1:], len(rows)], begins)), axis=0)
            at = np.fromiter(rows, np.int64, len(rows))  # Much faster than `np.array` or a list as index.
            np.add.at(self.cpu_used.writable(), at, each[:, 0])
            np.add.at(self.memory_used.writable(), at, each[:, 1])
            # `sign` must have the column's dtype, or `np.add.at` takes a hundred times as long.
            active = np.fromiter(chain.from_iterable(services.values()), np.int64)
            np.add.at(self.tasks.writable(), active, np.int32(sign))

    def _count_task(self, task: api.Task, sign: int) -> None:
        """Add (1) or subtract (-1) the resources that one task uses on its node. For few tasks, this beats numpy."""
        row = self.rows.get(task.node_id)
        if row is None:
            return
        needs = reservations(task.spec)
        self.cpu_used.add(row, needs.nano_cpus * sign)
        self.memory_used.add(row, needs.memory_bytes * sign)
        if task.desired_state <= _COMPLETE:
            self.tasks.add(row, sign)
            if needs.memory_bytes <= 0:
                self.unreserved.add(row, sign)
            if task.service_id:
                self.services.add_each(task.service_id, (row,), sign)
        self._count_extras(row, task, sign)

    def _count_extras(self, row: int, task: api.Task, sign: int) -> None:
        """Update the counters that few tasks affect: stopping tasks, host ports and generic resources."""
        if task.service_id and task.desired_state > _COMPLETE:
            self.stopping.add_each(task.service_id, (row,), sign)
        if task.endpoint is not None:
            for port in host_ports(task.endpoint):
                self.ports.add(port, row, sign)
        if task.assigned_generic_resources:
            self._update_claims(row, task, sign)

    def _update_claims(self, row: int, task: api.Task, sign: int) -> None:
        for kind, units in held_units(task.assigned_generic_resources).items():
            before: Held = self.generic_claims.get((row, kind), {})
            after = merge_holdings(before, {name: count * sign for name, count in units.items()})
            self.generic_claims[row, kind] = {name: count for name, count in after.items() if count}
            self._write_units(row, kind)

    def _record_failure(self, task: api.Task, view: Snapshot) -> list[RepeatedFailure]:
        """Record a task failure on its node. Return one entry if the service has just reached `FAILURES` there.

        Failures of global services are ignored, since their tasks cannot run elsewhere.
        """
        row, service = self.rows.get(task.node_id), view.service(task.service_id)
        if row is None or service is None or api.mode_of(service.spec) in (api.Mode.GLOBAL, api.Mode.GLOBAL_JOB):
            return []
        kind = (task.service_id, task.spec_version.index if task.spec_version is not None else 0)
        at = task.meta.updated_at or api.Instant(0)
        self.expire_failures(at)
        self._failed.append((at, kind, row))
        reached = self.failures.add(kind, row, 1) == FAILURES
        return [RepeatedFailure(*kind, task.node_id)] if reached else []


def _has_slot(task: api.Task, view: Snapshot) -> bool:
    """Return whether the task's slot suits its service's mode: 0 if the service is global, otherwise not 0."""
    service = view.service(task.service_id)
    return service is not None and api.mode_of(service.spec).is_global == (task.slot == 0)


def _slot_key(task: api.Task) -> SlotKey:
    return SlotKey(task.service_id, task.slot, api.NodeId("") if task.slot else task.node_id)


def _is_live(task: api.Task) -> bool:
    return task.desired_state <= _COMPLETE and task.status.state <= api.TaskState.RUNNING


def _find_sharing_predecessor(new: api.Task, view: Snapshot) -> api.Task | None:
    """Return the old task on the same node that must stop before `new` starts; None if there is none."""
    old = view.task(predecessor_of(new)) if new.desired_state is api.TaskState.READY else None
    return old if old is not None and occupies_node(old) and shares_room(new, old) else None


def _replaces(new: api.Task, old: api.Task) -> bool:
    """Return whether `new` was created to replace `old`, an older task of the same slot."""
    return new.spec_version != old.spec_version or predecessor_of(new) == old.id


def _has_same_load(old: api.Task, new: api.Task) -> bool:
    """Return whether two states of a task count equally in the columns: same node, resources and activity."""
    return (
        old.node_id == new.node_id
        and is_active(old) == is_active(new)
        and (old.spec is new.spec or old.spec == new.spec)
        and old.endpoint == new.endpoint
        and old.assigned_generic_resources == new.assigned_generic_resources
    )
