"""Measured usage of the nodes: percentiles of the samples, plus estimates for tasks that started after them."""

from array import array
from collections.abc import Collection, Mapping, Sequence
from functools import cached_property
from itertools import compress
from typing import Any, NamedTuple

import numpy as np

from swarmlab import api
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import (
    Flags,
    Floats,
    Group,
    Ints,
    NodeTable,
    Placement,
    Reservation,
    Samples,
    TaskUsage,
    Usage,
    read_only,
)
from swarmlab.plugin.nodes import MAX_SAMPLE_AGE_INTERVALS
from swarmlab.plugin_host.usage_history import UsageHistory, slot_key
from swarmlab.scheduling.facts.task_states import reservations
from swarmlab.scheduling.scheduler.columns.demand import occupies_node
from swarmlab.scheduling.scheduler.columns.task_rows import RowField, RowStore, TaskRows
from swarmlab.scheduling.scheduler.columns.task_table import to_distinct

#: If no task was ever measured, a task is assumed to use the capacity of an average node divided by this.
ASSUMED_TASKS_PER_NODE = 100


class UsageAmount(NamedTuple):
    """CPU and memory."""

    nano_cpus: int
    memory_bytes: int


class MeasuredUsage(NamedTuple):
    """Usage of one version of the cluster, computed from samples."""

    #: For each node: the percentile of its samples, plus the tasks that started after the newest sample. A node without
    #: recent samples has the sum of its tasks' reservations, where a task without any counts as `average`.
    nano_cpus: Ints
    memory_bytes: Ints
    known: Flags
    #: {name of the service: percentile of one task}
    services: Mapping[str, UsageAmount]
    #: The usage that is assumed for a task with neither samples nor reservations.
    average: UsageAmount
    tasks: Mapping[api.TaskId, TaskUsage]
    #: Whether only tasks have samples, not nodes, so that a node's usage is the sum over its tasks.
    adds_up: bool


def newest_samples(samples: Samples, table: NodeTable) -> dict[int, api.Instant]:
    """Return {node index: time of its newest sample}."""
    places = _places_by_name(table)
    newest: dict[int, api.Instant] = {}
    for sample in samples.samples:
        place = places.get(sample.node)
        if place is not None:
            newest[place] = max(newest.get(place, sample.at), sample.at)
    return newest


def stale_nodes(samples: Samples | None, table: NodeTable, now: api.Instant) -> frozenset[api.NodeId]:
    """Return the nodes that accept tasks but have no recent sample."""
    if samples is None:
        return frozenset(table.ids[place] for place in np.flatnonzero(table.ready).tolist())
    newest = newest_samples(samples, table)
    oldest = _oldest_valid_time(samples, now)
    return frozenset(
        table.ids[place] for place in np.flatnonzero(table.ready).tolist() if newest.get(place, oldest - 1) < oldest
    )


def measure_usage(
    samples: Samples, table: NodeTable, snapshot: Snapshot, now: api.Instant, percentile: float, window: api.Duration
) -> MeasuredUsage:
    """Return the usage: percentiles of the samples in the last `window`, plus tasks that started after them."""
    places, oldest, begin = _places_by_name(table), _oldest_valid_time(samples, now), api.after(now, -window)
    of_nodes: dict[int, list[UsageAmount]] = {}
    of_services: dict[str, list[UsageAmount]] = {}
    for sample in samples.samples:
        if not begin <= sample.at <= now:
            continue
        amount = UsageAmount(sample.nano_cpus, sample.memory_bytes)
        if sample.service:
            of_services.setdefault(sample.service, []).append(amount)
        elif sample.node in places:
            of_nodes.setdefault(places[sample.node], []).append(amount)
    last = newest_samples(samples, table)
    nodes = {place: _percentile(amounts, percentile) for place, amounts in of_nodes.items() if last[place] >= oldest}
    cpu, memory = np.zeros(len(table), np.int64), np.zeros(len(table), np.int64)
    known = np.zeros(len(table), np.bool_)
    for place, amount in nodes.items():
        cpu[place], memory[place], known[place] = amount.nano_cpus, amount.memory_bytes, True
    services = {name: _percentile(amounts, percentile) for name, amounts in of_services.items()}
    tasks: dict[api.TaskId, TaskUsage] = {}
    found = MeasuredUsage(cpu, memory, known, services, _average(nodes, table), tasks, adds_up=not last)
    for place, node in enumerate(table.ids):
        for task in filter(occupies_node, snapshot.tasks_on(node)):
            name, reserved = task.service_annotations.name, reservations(task.spec)
            tasks[task.id] = TaskUsage(*_expected_usage(found, name, reserved), len(of_services.get(name, ())))
            if place in nodes and not _came_after(task, last[place]):
                continue
            need = _expected_usage(found, name if place in nodes or found.adds_up else "", reserved)
            cpu[place] += need.nano_cpus
            memory[place] += need.memory_bytes
    return found


class RowKeys:
    """For each task row of one `RowStore`: the keys under which its usage samples are looked up."""

    def __init__(self) -> None:
        #: For each row: the task's `slot_key`, the code of its service name, and whether it is running.
        self.slots: list[bytes] = []
        self.services = array("q")
        self.is_running = array("b")
        #: {name of a service: its code}, in the order of the codes.
        self.names: dict[str, int] = {}

    def add_new_rows(self, store: RowStore) -> None:
        """Add the keys of the rows that were appended to `store` since the last call."""
        for task in store.tasks[len(self.slots) :]:
            name = task.service_annotations.name if task else ""
            self.slots.append(slot_key(task).encode() if task else b"")
            self.services.append(self.names.setdefault(name, len(self.names)))
            self.is_running.append(task is not None and task.status.state is api.TaskState.RUNNING)


class TaskColumns:
    """The stored tasks on nodes as arrays, with the fields that `add_up_usage` needs."""

    def __init__(self, rows: TaskRows, keys: RowKeys) -> None:
        store, indexes = rows.store, rows.to_indexes()
        keys.add_new_rows(store)
        self.tasks: list[Any] = [*map(store.tasks.__getitem__, indexes.tolist())]
        self.ids: list[Any] = [*map(store.ids.__getitem__, indexes.tolist())]
        self.slots = np.array([*map(keys.slots.__getitem__, indexes.tolist())], np.bytes_)
        self.nodes = store.numbers[RowField.NODE].take(indexes)
        self.is_running = np.array(keys.is_running, np.bool_)[indexes]
        #: For each task, the index of its service's name in `names`; and the distinct names.
        self.services, self.names = to_distinct(np.array(keys.services, np.int64)[indexes], [*keys.names])


def add_up_usage(
    history: UsageHistory,
    table: NodeTable,
    columns: TaskColumns,
    now: api.Instant,
    percentile: float,
    window: api.Duration,
) -> MeasuredUsage:
    """Return the usage of nodes and tasks as percentiles of the tasks' samples in the last `window`.

    A node's series is the sum over its current tasks, as if each task had always been on that node.
    """
    tasks, nodes = columns.tasks, columns.nodes
    series = history.read_slots(columns.slots, now, window)
    is_fresh = bool(len(series))
    series = series if is_fresh else np.full((1, 2, len(tasks)), np.nan)
    of_resources = np.count_nonzero(~np.isnan(series), axis=0)
    counts = of_resources.max(axis=0)
    amounts = np.nan_to_num(_to_percentiles(series, of_resources, percentile)).astype(np.int64)
    _estimate_other_resource(amounts, of_resources > 0, tasks, table)
    own = dict(zip(columns.ids, map(TaskUsage, *amounts.tolist(), counts.tolist()), strict=True))
    sampled = np.bincount(columns.services[counts > 0], minlength=len(columns.names))
    totals = np.zeros((2, len(sampled)), np.int64)
    for total, row in zip(totals, amounts, strict=True):
        np.add.at(total, columns.services, row)
    means = zip(columns.names, map(UsageAmount._make, (totals // sampled.clip(1)).T.tolist()), strict=True)
    services = dict(compress(means, sampled.tolist()))
    services.pop("", None)
    average = UsageAmount(*(totals.sum(1) // sampled.sum()).tolist()) if sampled.any() else _average({}, table)
    known = table.ready & is_fresh
    known[nodes[columns.is_running]], known[nodes[counts > 0]] = False, True
    sums = np.zeros((2, len(table)), np.int64)
    found = MeasuredUsage(sums[0], sums[1], known, services, average, own, adds_up=True)
    for place in np.flatnonzero(counts == 0).tolist():
        task = tasks[place]
        amounts[:, place] = need = _expected_usage(found, task.service_annotations.name, reservations(task.spec))
        own[task.id] = TaskUsage(*need)
    series = np.where(np.isnan(series), amounts, series)
    of_nodes = np.array([[np.bincount(nodes, row, len(table)) for row in rows] for rows in series])
    if history.source == "workload" and is_fresh:
        # A simulation stores the usage of a node's other containers under the node's id.
        of_nodes = of_nodes + np.nan_to_num(history.read_slots(np.array(table.ids, np.bytes_), now, window))
    sums[:] = _to_percentiles(of_nodes, np.full(sums.shape, len(series)), percentile)
    return found


def _estimate_other_resource(amounts: Ints, is_measured: Flags, tasks: Sequence[api.Task], table: NodeTable) -> None:
    """Fill in `amounts` for tasks with samples of only CPU or only memory.

    The missing value is the mean of the task's service, or else its reservation, or else the mean of all tasks.
    """
    for resource, (row, has) in enumerate(zip(amounts, is_measured, strict=True)):
        if not (lacking := np.flatnonzero(is_measured[1 - resource] & ~has).tolist()):
            continue
        of_services: dict[str, list[int]] = {}
        for task, amount in zip(compress(tasks, has), row[has].tolist(), strict=True):
            of_services.setdefault(task.service_annotations.name, []).append(amount)
        means = {name: sum(some) // len(some) for name, some in of_services.items() if name}
        average = int(row[has].mean()) if has.any() else _average({}, table)[resource]
        for place in lacking:
            name, reserved = tasks[place].service_annotations.name, reservations(tasks[place].spec)
            row[place] = means.get(name, (reserved.nano_cpus, reserved.memory_bytes)[resource] or average)


def _to_percentiles(series: Floats, counts: Ints, percentile: float) -> Floats:
    """Return the percentiles by nearest rank over the first axis. Each column has `counts` values that are not NaN."""
    ranks = np.maximum(np.minimum(np.ceil(percentile * counts).astype(np.int64), counts) - 1, 0)
    found: Floats = np.take_along_axis(np.sort(series, axis=0), ranks[None], axis=0)[0]
    return found


#: The placements that lead to a branch, as a linked list: (earlier placements, group, last placement).
type PlacementChain = tuple[PlacementChain, Group, Placement] | None


class BranchUsage:
    """Computes the nodes' usage on each what-if branch of a view, from the usage measured before any change."""

    def __init__(self, measured: MeasuredUsage, table: NodeTable, snapshot: Snapshot) -> None:
        self._measured, self._table, self._snapshot = measured, table, snapshot
        self._at_root = np.array([measured.nano_cpus, measured.memory_bytes])
        #: The placements and the usage of the last computed branch. The next branch usually extends it.
        self._last: tuple[PlacementChain, Ints] = None, self._at_root

    @cached_property
    def tasks(self) -> Mapping[api.TaskId, TaskUsage]:
        """The usage of each task that has a node; an estimate if that node is no longer in the cluster."""
        measured = self._measured
        return {
            task.id: measured.tasks.get(task.id)
            or TaskUsage(*_expected_usage(measured, task.service_annotations.name, reservations(task.spec)))
            for task in filter(occupies_node, self._snapshot.tasks())
        }

    def compute(self, group: Group | None, placed: PlacementChain, moved: Mapping[api.TaskId, api.NodeId]) -> Usage:
        """Return the usage of the nodes after these placements and moves, and that of a task of `group`."""
        measured, amounts = self._measured, self._add_placements(placed).copy()
        for name, target in moved.items():
            if (task := self._snapshot.task(name)) is not None and (own := measured.tasks.get(name)) is not None:
                amounts[:, self._table.index(task.node_id)] -= own.nano_cpus, own.memory_bytes
                amounts[:, self._table.index(target)] += own.nano_cpus, own.memory_bytes
        need = _expected_usage(measured, group.service_name, group.reservation) if group else measured.average
        return Usage(
            nano_cpus=read_only(amounts[0].clip(0)),
            memory_bytes=read_only(amounts[1].clip(0)),
            known=read_only(measured.known),
            need_nano_cpus=need.nano_cpus,
            need_memory_bytes=need.memory_bytes,
        )

    def _add_placements(self, placed: PlacementChain) -> Ints:
        measured, rest, amounts = self._measured, placed, np.zeros_like(self._at_root)
        while rest is not None and rest is not self._last[0]:
            rest, group, placement = rest
            need, booked = (_expected_usage(measured, name, group.reservation) for name in (group.service_name, ""))
            is_measured = measured.known[placement.nodes, None] | measured.adds_up
            amounts[:, placement.nodes] += placement.counts * np.where(is_measured, need, booked).T
        self._last = placed, amounts + (self._at_root if rest is None else self._last[1])
        return self._last[1]


def _came_after(task: api.Task, since: api.Instant) -> bool:
    """Return whether the task was not running yet at `since`, so that a sample from then does not include it."""
    return task.status.state < api.TaskState.RUNNING or (task.status.timestamp or since) > since


def _expected_usage(measured: MeasuredUsage, service: str, reserved: Reservation | api.Resources) -> UsageAmount:
    """Return the expected usage of one task: its service's measured usage, else its reservation, else the average."""
    known = measured.services.get(service)
    if known is not None:
        return known
    average = measured.average
    return UsageAmount(reserved.nano_cpus or average.nano_cpus, reserved.memory_bytes or average.memory_bytes)


def _mean(used: Collection[TaskUsage | UsageAmount], tasks: int) -> UsageAmount:
    return UsageAmount(sum(one.nano_cpus for one in used) // tasks, sum(one.memory_bytes for one in used) // tasks)


def _average(nodes: Mapping[int, UsageAmount], table: NodeTable) -> UsageAmount:
    """Return the mean usage of a task on measured nodes; a small part of a mean node if no task runs there."""
    tasks = int(table.tasks[list(nodes)].sum()) if nodes else 0
    if tasks:
        return _mean(nodes.values(), tasks)
    n = max(1, len(table)) * ASSUMED_TASKS_PER_NODE
    return UsageAmount(int(table.cpu_total.sum()) // n, int(table.memory_total.sum()) // n)


def _places_by_name(table: NodeTable) -> dict[str, int]:
    """Return {node id or hostname: node index}. A hostname that several nodes share is left out."""
    hosts: dict[str, int] = {}
    for place, host in enumerate(table.hostnames):
        hosts[host] = -1 if host in hosts else place
    found = {host: place for host, place in hosts.items() if place >= 0 and host}
    return {**found, **{str(node): place for place, node in enumerate(table.ids)}}


def _oldest_valid_time(samples: Samples, now: api.Instant) -> api.Instant:
    return api.after(now, -MAX_SAMPLE_AGE_INTERVALS * samples.interval)


def _percentile(amounts: list[UsageAmount], percentile: float) -> UsageAmount:
    """Return the percentile by nearest rank, separately for CPU and memory."""
    rank = max(0, int(np.ceil(percentile * len(amounts))) - 1)
    return UsageAmount(
        sorted(amount.nano_cpus for amount in amounts)[rank], sorted(amount.memory_bytes for amount in amounts)[rank]
    )
