"""Node tables: the columns of one version of the store, with the tasks that a branch adds or removes."""

import itertools
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Any

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api import node_takes_tasks
from swarmlab.framework.reductions import find_least
from swarmlab.framework.store.persistent_map import PersistentMap
from swarmlab.plugin import (
    NODE_KEYS,
    Counts,
    Flags,
    Floats,
    Group,
    Ints,
    NodeTable,
    NodeView,
    Placement,
    Reservation,
    Texts,
    families,
    family_asked,
    read_only,
    split_device_request,
)
from swarmlab.plugin.names import record_name
from swarmlab.scheduling.facts.node_availability import is_asleep
from swarmlab.scheduling.scheduler.columns.base_columns import AddedTasks, BaseColumns
from swarmlab.scheduling.scheduler.columns.demand import NodeRoom, held_units, to_group
from swarmlab.scheduling.scheduler.columns.devices import SUM, DeviceChoice, DeviceTable
from swarmlab.scheduling.scheduler.columns.node_tasks import TaskChange

#: The history of a branch as a linked list: (service whose tasks the last step changed, history of the parent branch).
#: Each branch has its own tuple, so identity tells branches apart.
Lineage = tuple[api.ServiceId, "Lineage | None"]
#: Most placements in one `AddedTasks`. Beyond that, they are merged into one.
MAX_UNMERGED_PLACEMENTS = 32
_NO_TASKS: PersistentMap[Any, AddedTasks] = PersistentMap()
#: An empty array of node indexes.
_NO_NODES: Ints = read_only(np.zeros(0, np.int64))


class BranchNodeTable(NodeTable):
    """Node table of one what-if branch: the stored columns, plus the tasks that the branch has added or removed."""

    __slots__ = (
        "_devices",
        "_generic",
        "_ports",
        "_services",
        "_usage",
        "_usage_before",
        "base",
        "cpu_free",
        "last_change",
        "least_cpu",
        "least_memory",
        "lineage",
        "memory_free",
        "replaced",
        "tasks",
        "unreserved",
    )
    cpu_free: Ints
    memory_free: Ints
    tasks: Counts
    unreserved: Counts
    #: Lower bounds of the free CPU and memory of any node. They let the filters skip the check for small tasks.
    least_cpu: int
    least_memory: int
    lineage: Lineage
    last_change: TaskChange | None
    #: (service, node index) of each task that a newer task replaces.
    replaced: tuple[tuple[api.ServiceId, int], ...]

    def __init__(
        self,
        base: BaseColumns,
        cpu_free: Ints,
        memory_free: Ints,
        tasks: Counts,
        generic: Mapping[str, Ints],
        services: PersistentMap[api.ServiceId, AddedTasks],
        ports: PersistentMap[tuple[str, int], AddedTasks],
    ) -> None:
        self.base = base
        self.cpu_free = cpu_free
        self.memory_free = memory_free
        self.tasks = tasks
        #: {kind: free units on each node}, for the generic resources that the branch has changed, except devices.
        self._generic = generic
        self._services = services
        self._ports = ports
        #: {device family: its table} for the families that were read. The branch's free device shares are stored only
        #: here. After a placement, the entry is a function that computes the table on first use.
        self._devices: dict[str, DeviceTable | Callable[[], DeviceTable]] = {}
        #: Cache of `usage`: {kind of resource: utilization of each node}.
        self._usage: dict[str, Floats] = {}
        #: The parent branch's `_usage` cache, and the indexes of the nodes that have changed since that branch.
        self._usage_before: tuple[dict[str, Floats], Ints] | None = None

    @classmethod
    def of(cls, base: BaseColumns) -> BranchNodeTable:
        """Return the table of the stored cluster, before any what-if change."""
        table = cls(base, base.cpu_free, base.memory_free, base.tasks, {}, _NO_TASKS, _NO_TASKS)
        table.lineage, table.replaced = (api.ServiceId(""), None), base.replaced_places
        table.last_change, table.unreserved = None, base.unreserved
        table.least_cpu, table.least_memory = find_least(base.cpu_free), find_least(base.memory_free)
        return table

    def __len__(self) -> int:
        return self.base.n

    def __getitem__(self, index: int) -> NodeView:
        node = self.base.view.node(self.ids[index])
        assert node is not None, f"node {self.ids[index]} has a row, but is not in the snapshot"
        description = node.description
        engine = description.engine if description is not None else None
        seen = NodeView(
            id=node.id,
            hostname=description.hostname if description is not None else "",
            labels=node.spec.annotations.labels,
            engine_labels=engine.labels if engine is not None else {},
            role=node.role,
            state=node.status.state,
            availability=node.spec.availability,
            ready=node_takes_tasks(node),
            address=node.status.addr,
            age=api.Duration(self.base.now - (node.meta.created_at or self.base.now)),
            suspect=bool(self.suspect[index]),
        )
        return self._bind(seen, index % self.base.n)

    @property
    def ids(self) -> Sequence[api.NodeId]:
        return self.base.node_rows.ids

    @property
    def hostnames(self) -> Sequence[str]:
        codes, texts = self.domain("node.hostname")
        return [texts[code] for code in codes.tolist()]

    def index(self, node: Any) -> int | None:
        found = self.base.node_rows.index.get(node)
        if found is None and node:
            record_name("node", node)
            # A machine that rejoins leaves behind a down node with the same hostname, so ready nodes win.
            return self.base.cached(
                "host names",
                lambda: {name: at for _, at, name in sorted(zip(self.ready, itertools.count(), self.hostnames))},
            ).get(node)
        return found

    @property
    def cpu_total(self) -> Ints:
        return self.base.cpu_total

    @property
    def memory_total(self) -> Ints:
        return self.base.memory_total

    @property
    def ready(self) -> Flags:
        return self.base.ready

    @property
    def suspect(self) -> Flags:
        return self.base.suspect

    @property
    def on_hold(self) -> Flags:
        return self.base.on_hold

    @property
    def guests(self) -> Counts:
        bound = self.base.node_bound
        return read_only(self.tasks - sum(map(self.tasks_of, bound), self.base.zeros)) if bound else self.tasks

    @property
    def asleep(self) -> Flags:
        return self.base.cached(
            "asleep", lambda: read_only(np.fromiter(map(is_asleep, self.base.view.nodes()), np.bool_))
        )

    def tasks_of(self, service: Any) -> Counts:
        if not service:
            return self.base.zeros
        added, cache = self._services.get(service, ()), self.base.tasks_of
        cached = cache.get(service)
        if cached is not None and cached[0] is added:
            return cached[1]
        if cached is not None and len(added) == len(cached[0]) + 1 and (not cached[0] or cached[0][0] is added[1]):
            # Fast path: the branch has one placement more than the cached one, as when tasks are placed one by one.
            found = self._add_tasks(cached[1], added[:1])
        elif cached is None and not added and (meant := self.base.find_services(service)) != (service,):
            return read_only(sum(map(self.tasks_of, meant), self.base.zeros))
        else:
            found = self._add_tasks(self.base.by_node(self.base.services.get(service)), added)
        cache[service] = (added, found)
        return found

    def _list_task_counts(self) -> Mapping[api.ServiceId, Mapping[int, int]]:
        places = self.base.node_rows.places.tolist()
        stored = ((service, rows) for service, rows in self.base.services.items() if service not in self._services)
        return {service: {places[row]: count for row, count in rows.items()} for service, rows in stored}

    def limited_tasks(self, group: Group) -> Counts:
        """Return the number of tasks on each node that count toward `group.max_replicas`.

        These are the tasks of the group's service, or else of its job. All tasks of a job start together, so a job that
        is being placed has tasks only on the branch, and none in the store.
        """
        if group.service:
            return self.tasks_of(group.service)
        return self._add_tasks(self.base.zeros, self._services.get(_job_key(group), ()))

    def added_tasks(self, service: api.ServiceId) -> AddedTasks:
        """Return the tasks that the branch has added to a service. Each change gives a new object."""
        return self._services.get(service, ())

    def failures_of(self, group: Group) -> Counts:
        base = self.base
        return base.by_node(base.failures.get((group.service, group.spec_version))) if base.failures else base.zeros

    def port_users(self, port: tuple[str, int]) -> Counts:
        """Return the number of tasks that use the (protocol, port) pair on each node."""
        return self._add_tasks(self.base.by_node(self.base.ports.get(port)), self._ports.get(port, ()))

    def label(self, key: str) -> Texts:
        codes, texts = self.domain(key)
        return read_only(np.array(texts, np.object_)[codes] if texts else np.zeros(0, np.object_))

    def domain(self, key: str) -> tuple[Counts, tuple[str, ...]]:
        found = self.base.domain(key)
        if found[1] == ("",) and key.lower() not in NODE_KEYS:
            record_name("node label", key)
        return found

    def _report_unknown_resource(self, kind: str) -> Ints:
        record_name("resource", kind)
        return self.base.zeros.astype(np.int64)

    @property
    def generic_kinds(self) -> tuple[str, ...]:
        totals = self.base.generic_total
        return self.base.cached("generic kinds", lambda: tuple(kind for kind, total in totals.items() if total.any()))

    def generic_total(self, kind: str) -> Ints:
        found = self.base.generic_total.get(kind)
        return self._report_unknown_resource(kind) if found is None else found

    def generic_free(self, kind: str) -> Ints:
        found = self._generic.get(kind)
        if found is None and self._devices and kind in self._device_rows:
            family, row = self._device_rows[kind]
            found = self.devices(family).rows[row] if family in self._devices else None
        if found is None:
            found = self.base.generic_free.get(kind)
        return self._report_unknown_resource(kind) if found is None else found

    @property
    def device_families(self) -> Mapping[str, tuple[str, ...]]:
        return self.base.cached("device families", lambda: families(self.generic_kinds))

    @property
    def _device_rows(self) -> Mapping[str, tuple[str, int]]:
        """For each device: {its generic resource kind: (its family, its row in the family's table)}."""
        named = self.device_families.items()
        return self.base.cached(
            "device rows",
            lambda: {kind: (family, row) for family, kinds in named for row, kind in enumerate(kinds)},
        )

    def devices(self, family: str) -> DeviceTable:
        """Return the devices of the family. If no node has any, the table has one device without free shares."""
        found = self._devices.get(family)
        if found is None:
            columns = [self.base.generic_free[kind] for kind in self.device_families.get(family, ())]
            found = self._devices[family] = DeviceTable(columns or [read_only(self._report_unknown_resource(family))])
        elif not isinstance(found, DeviceTable):
            found = self._devices[family] = found()
        return found

    def devices_free(self, family: str) -> Ints:
        return self.devices(family).rows if family in self.device_families else super().devices_free(family)

    def devices_total(self, family: str) -> Ints:
        return self.base.cached(("devices total", family), partial(super().devices_total, family))

    def family_total(self, family: str) -> Ints:
        return self.base.cached(("family total", family), partial(super().family_total, family))

    def family_free(self, family: str) -> Ints:
        found: Ints = self.devices(family).totals[SUM]
        return found

    def choose_devices(self, group: Group, placement: Placement) -> DeviceChoice:
        """Return {family: the devices of each task, node by node}: the strategy's choice, or else the best fit."""
        found: dict[str, Sequence[tuple[int, ...]]] = {}
        for family, amount in group.reservation.devices.items():
            if family in placement.devices:
                found[family] = placement.devices[family]
            else:
                found[family] = self.devices(family).tightest(amount, placement)
        return found

    def device_problem(self, group: Group, placement: Placement) -> str:
        """Return why the devices that a strategy chose are not valid; empty if they are."""
        for family, rows in placement.devices.items():
            amount = group.reservation.devices.get(family)
            if amount is None:
                return f"devices of {family}, which the group {group.id} does not request"
            if len(rows) != placement.total:
                return f"devices of {family} for {len(rows)} tasks of the group {group.id}, wanted {placement.total}"
            width, depth = split_device_request(amount)
            free = self.devices_free(family).copy()
            for place, taken in zip(np.repeat(placement.nodes, placement.counts).tolist(), rows, strict=True):
                if len(set(taken)) != width or not all(0 <= row < len(free) for row in taken):
                    return f"the devices {taken} of {family} for a task of the group {group.id}, wanted {width} of them"
                for row in taken:
                    free[row, place] -= depth
                    if free[row, place] < 0:
                        return (
                            f"a task of the group {group.id} on device {row} of {family} of node {self.ids[place]}, "
                            f"which has {free[row, place] + depth} of {depth} thousandths left"
                        )
        return ""

    def usage(self, kind: str) -> Floats:
        found = self._usage.get(kind)
        if found is None:
            found = self._usage[kind] = read_only(self._compute_usage(kind))
        return found

    def _compute_usage(self, kind: str) -> Floats:
        match kind:
            case "cpu":
                total, free = self.cpu_total, self.cpu_free
            case "memory":
                total, free = self.memory_total, self.memory_free
            case _ if kind not in self.generic_kinds and (family := family_asked(kind) or kind) in self.device_families:
                total, free = self.family_total(family), self.family_free(family)
            case _:
                total, free = self.generic_total(kind), self.generic_free(kind)
        if self._usage_before is not None and kind in self._usage_before[0]:
            # Recompute only the changed nodes: some strategies read the usage on every branch.
            before, nodes = self._usage_before
            share = before[kind].copy()
            share[nodes] = _share(total[nodes], free[nodes])
            return share
        return _share(total, free)

    @property
    def mark(self) -> object:
        return self._usage  # Each branch has its own dict, which identifies it and is small enough to keep.

    def changed_since(self, mark: object) -> Ints | None:
        if mark is self._usage:
            return _NO_NODES
        before = self._usage_before
        return before[1] if before is not None and before[0] is mark else None

    def with_tasks(
        self, group: Group, nodes: Ints, counts: Ints, devices: DeviceChoice | None = None
    ) -> BranchNodeTable:
        """Return the branch with `counts` more tasks of the group on each of `nodes`; negative counts remove tasks.

        `devices` has the devices of each task, by family. For a missing family, they are chosen by best fit. To remove
        tasks, all their families must be given.
        """
        wanted = group.reservation
        generic, families = self._generic, self._devices
        for kind, need in wanted.generic.items():
            if kind in self._device_rows:
                # One device, requested by its own name.
                family, row = self._device_rows[kind]
                own = [(row,)] * int(np.abs(counts).sum())
                families = {**families, family: self.devices(family).with_claims(nodes, counts, 1, need, own)}
            else:
                generic = {**generic, kind: _take(self.generic_free(kind), nodes, counts, need)[0]}
        for family, amount in wanted.devices.items():
            rows = devices.get(family) if devices else None
            claim = partial(self.devices(family).with_claims, nodes, counts, *split_device_request(amount), rows)
            families = {**families, family: claim}
        cpu_free, least_cpu = _take(self.cpu_free, nodes, counts, wanted.nano_cpus, self.least_cpu)
        memory_free, least_memory = _take(self.memory_free, nodes, counts, wanted.memory_bytes, self.least_memory)
        tasks, services, ports = _take(self.tasks, nodes, counts, -1)[0], self._services, self._ports
        # A job's stored tasks are not in these counts, so their removal must not be subtracted.
        if owner := group.service or (_job_key(group) if group.max_replicas and counts.sum() > 0 else None):
            services = services.with_changes({owner: self._with_placement(services.get(owner, ()), nodes, counts)})
        for port in group.host_ports:
            ports = ports.with_changes({port: ((nodes, counts), *ports.get(port, ()))})
        table = BranchNodeTable(self.base, cpu_free, memory_free, tasks, generic, services, ports)
        table.least_cpu, table.least_memory = least_cpu, least_memory
        table.lineage, table.replaced = (group.service, self.lineage), self.replaced
        table._devices, table.last_change = families, TaskChange(self.last_change, group, nodes, counts)
        table._usage_before = (self._usage, nodes)
        table.unreserved = self.unreserved
        if not wanted.memory_bytes:
            # While no task reserves memory, `unreserved` and `tasks` share one array.
            is_same = self.unreserved is self.tasks
            table.unreserved = tasks if is_same else _take(self.unreserved, nodes, counts, -1)[0]
        return table

    def has_devices(self, reservation: Reservation) -> bool:
        """Return whether a reservation requests devices, either by family or by the name of one device."""
        return bool(reservation.devices or (reservation.generic and self._device_rows.keys() & reservation.generic))

    def with_released(
        self, released: Iterable[tuple[api.TaskId, int, Reservation]], service: api.ServiceId
    ) -> BranchNodeTable:
        """Return the branch without some tasks of a service, each given as (task id, node index, reservation).

        The tasks must have no host ports and no devices. This equals a `with_tasks` removal for each task, but copies
        the columns only once: a queue's reservation for a job may remove hundreds of tasks.
        """
        cpu_free, memory_free, tasks = self.cpu_free.copy(), self.memory_free.copy(), self.tasks.copy()
        # Single numbers are written much faster through a memory view.
        cpus, memory, counts = cpu_free.data, memory_free.data, tasks.data
        changed, last, unreserved = dict[str, Ints](), self.last_change, self.unreserved.copy()
        for task, node, reservation in released:
            last = TaskChange(last, task, (node,), (-1,))
            cpus[node] += reservation.nano_cpus
            memory[node] += reservation.memory_bytes
            counts[node] -= 1
            if not reservation.memory_bytes:
                unreserved[node] -= 1
            for kind, amount in reservation.generic.items():
                if kind not in changed:
                    changed[kind] = self.generic_free(kind).copy()
                changed[kind][node] += amount
        cpu_free, memory_free, tasks = read_only(cpu_free), read_only(memory_free), read_only(tasks)
        generic = {**self._generic, **{kind: read_only(column) for kind, column in changed.items()}}
        services = self._services
        if service:
            nodes = np.flatnonzero(difference := (tasks - self.tasks).astype(np.int64))
            own = self._with_placement(services.get(service, ()), nodes, difference[nodes])
            services = services.with_changes({service: own})
        table = BranchNodeTable(self.base, cpu_free, memory_free, tasks, generic, services, self._ports)
        table.least_cpu, table.least_memory = self.least_cpu, self.least_memory
        table.lineage, table.replaced = (service, self.lineage), self.replaced
        table._devices, table.last_change, table.unreserved = self._devices, last, read_only(unreserved)
        return table

    def with_room(self, room: NodeRoom, sign: int) -> BranchNodeTable:
        """Return the branch in which the CPU, memory and ports of `room` are freed (`sign` 1) or taken again (-1)."""
        if (node := self.index(room.node)) is None:
            return self
        nodes, counts, wanted = np.array([node], np.int64), np.array([-sign], np.int64), room.resources
        cpu_free, least_cpu = _take(self.cpu_free, nodes, counts, wanted.nano_cpus, self.least_cpu)
        memory_free, least_memory = _take(self.memory_free, nodes, counts, wanted.memory_bytes, self.least_memory)
        ports = self._ports
        for port in room.ports:
            ports = ports.with_changes({port: ((nodes, counts), *ports.get(port, ()))})
        table = BranchNodeTable(self.base, cpu_free, memory_free, self.tasks, self._generic, self._services, ports)
        table.least_cpu, table.least_memory = least_cpu, least_memory
        table.lineage, table.replaced = (api.ServiceId(""), self.lineage), self.replaced
        table._devices, table.last_change, table.unreserved = self._devices, self.last_change, self.unreserved
        return table

    def with_full_nodes(self, nodes: Flags) -> BranchNodeTable:
        """Return the branch in which these nodes have no free CPUs and no free memory."""
        cpu_free, memory_free = (read_only(np.where(nodes, 0, free)) for free in (self.cpu_free, self.memory_free))
        table = BranchNodeTable(
            self.base, cpu_free, memory_free, self.tasks, self._generic, self._services, self._ports
        )
        table.least_cpu, table.least_memory = find_least(cpu_free), find_least(memory_free)
        table.lineage, table.replaced = (api.ServiceId(""), self.lineage), self.replaced
        table._devices, table.last_change, table.unreserved = self._devices, self.last_change, self.unreserved
        return table

    def with_replaced(self, group: Group, node: int) -> BranchNodeTable:
        """Return the branch in which one task of the group, on the node with this index, is being replaced.

        The old task keeps its resources, but the task counts no longer include it.
        """
        only_counts = replace(group, reservation=Reservation(), host_ports=())
        table = self.with_tasks(only_counts, np.array([node], np.int64), np.array([-1], np.int64))
        table.replaced = (*self.replaced, (group.service, node))
        table.unreserved = self.unreserved if group.reservation.memory_bytes else table.unreserved
        return table

    def _with_placement(self, added: AddedTasks, nodes: Ints, counts: Ints) -> AddedTasks:
        """Return `added` with one more placement in front. If the list is too long, merge it into one entry."""
        if len(added) < MAX_UNMERGED_PLACEMENTS:
            return ((nodes, counts), *added)
        total = self._add_tasks(self.base.zeros, ((nodes, counts), *added))
        changed = np.flatnonzero(total)
        return ((changed, total[changed].astype(np.int64)),)

    @staticmethod
    def _add_tasks(counts: Counts, added: AddedTasks) -> Counts:
        if not added:
            return counts
        full = counts.copy()
        # A node may occur several times; plain indexing would count it once.
        nodes, more = added[0] if len(added) == 1 else map(np.concatenate, zip(*added, strict=True))
        np.add.at(full, nodes, more.astype(np.int32))
        return read_only(full)


def _job_key(group: Group) -> api.ServiceId:
    """Return the pseudo service id under which a branch counts standalone tasks that have a per-node limit."""
    return api.ServiceId(f"job {group.job or group.id}")


def _take[Column: (Ints, Counts)](
    free: Column, nodes: Ints, counts: Ints, need: int, least: int = 0
) -> tuple[Column, int]:
    """Subtract `counts * need` from a copy of `free` at `nodes`. Return the copy and a lower bound of its values.

    `least` is the lower bound before the change.
    """
    size = len(nodes)
    if not need or not size:
        return free, least
    free = free.copy()
    if size == 1:
        # Most branches differ by one task, and plain numbers are faster than indexing with arrays.
        at = nodes.item()
        free[at] = lowest = free.item(at) - counts.item() * need
    else:
        free[nodes] = left = free[nodes] - counts.astype(free.dtype, copy=False) * need
        lowest = left.item(left.argmin())
    return read_only(free), lowest if lowest < least else least


def _share(total: Ints, free: Ints) -> Floats:
    """Return the utilization of each node, from 0 to 1. A node with a total of 0 counts as full."""
    share = np.ones(len(total))
    np.divide(total - free, total, out=share, where=total > 0)
    return np.clip(share, 0.0, 1.0)


def with_task_moved(
    table: BranchNodeTable, task: api.Task, service: api.Service | None, at: api.NodeId, to: api.NodeId | None
) -> BranchNodeTable:
    """Return the table after `task` has moved from node `at` to node `to`. Raises NotFound for an unknown node.

    If `to` is None, the task is removed.
    """
    group = to_group(f"move of {task.id}", task, service, 1)
    for node, count in ((at, -1), *(((to, 1),) if to is not None else ())):
        place = table.index(node)
        if place is None:
            raise api.NotFound(f"node {node} not found")
        held = _held_devices(task, node, group, table) if count < 0 and group.reservation.devices else None
        change = TaskChange(table.last_change, task.id, (place,), (count,))
        table = table.with_tasks(group, np.array([place], np.int64), np.array([count], np.int64), devices=held)
        table.last_change = change
    common = table.base.common_rooms.get(task.id)
    return table.with_room(common, -1) if common is not None and at == common.node else table


def _held_devices(task: api.Task, node: api.NodeId, group: Group, table: BranchNodeTable) -> DeviceChoice:
    """Return the devices that a task releases when it leaves `node`.

    If an earlier move on the branch put the task there, its devices are not recorded. Then the fullest devices that
    have enough claimed shares are assumed.
    """
    if node == task.node_id:
        held = held_units(task.assigned_generic_resources)
        kinds = {family: table.device_families.get(family, ()) for family in group.reservation.devices}
        return {family: [tuple(row for row, kind in enumerate(kinds[family]) if kind in held)] for family in kinds}
    found = {}
    place = table.index(node)
    for family, amount in group.reservation.devices.items():
        width, depth = split_device_request(amount)
        free, total = table.devices_free(family)[:, place], table.devices_total(family)[:, place]
        rows = sorted(np.flatnonzero(free + depth <= total).tolist(), key=lambda row: (int(free[row]), row))
        found[family] = [tuple(sorted(rows[:width]))]
    return found
