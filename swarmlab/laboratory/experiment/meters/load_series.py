"""The series about the load of the nodes. A sample stores columns, and many samples are computed together."""

import math
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import NamedTuple

import numpy as np
from msgspec.msgpack import encode
from msgspec.structs import replace
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.api.job_details import NODE_SHARES
from swarmlab.framework.metrics import quality
from swarmlab.framework.reductions import add_up
from swarmlab.framework.store import Snapshot
from swarmlab.laboratory.experiment.meters.measures import DENSITY
from swarmlab.laboratory.experiment.meters.shared_definitions import SharedDefinitions
from swarmlab.plugin import Counts, Flags, Floats, Group, Ints, NodeTable, split_device_request
from swarmlab.scheduling.scheduler.columns.demand import to_group
from swarmlab.scheduling.scheduler.columns.node_columns import NodeColumns
from swarmlab.scheduling.scheduler.rules.filters import fits_one, needs_only_resources
from swarmlab.scheduling.scheduler.views.usable_nodes import find_unusable_nodes, to_usable_flags
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: Samples are computed as soon as their columns have this many values. It limits their memory.
BLOCK_VALUES = 200_000


class ResourceTotals(NamedTuple):
    """Total and free amounts of a resource on each node."""

    total: NDArray[np.int64]
    #: One row for each device, or a single row.
    free: NDArray[np.int64]


def resources_of(nodes: NodeTable) -> Mapping[str, ResourceTotals]:
    """Return {"cpu", "memory", or a generic resource or device family: its amounts}."""
    found = {
        "cpu": ResourceTotals(nodes.cpu_total, nodes.cpu_free[None]),
        "memory": ResourceTotals(nodes.memory_total, nodes.memory_free[None]),
    }
    devices = nodes.device_families
    for family in devices:
        found[family] = ResourceTotals(nodes.family_total(family), nodes.devices_free(family))
    single = {kind for kinds in devices.values() for kind in kinds}
    for kind in nodes.generic_kinds:
        if kind not in single and kind != NODE_SHARES:
            found[kind] = ResourceTotals(nodes.generic_total(kind), nodes.generic_free(kind)[None])
    return found


def _requested_amount(group: Group, resource: str) -> int:
    """Return how much of a resource one task requests; for devices: of a single device."""
    wanted = group.reservation
    if resource == "cpu":
        return wanted.nano_cpus
    if resource == "memory":
        return wanted.memory_bytes
    if resource in wanted.devices:
        return split_device_request(wanted.devices[resource])[1]
    return wanted.generic.get(resource, 0)


class TypicalTasks:
    """The most frequent kinds of tasks, which define usable capacity. The arguments are as for `RunMetrics`."""

    def __init__(self, specs: Sequence[api.TaskSpec], counts: Ints) -> None:
        chosen, self.weights = quality.typical(counts)
        first, rows = _find_distinct([specs[kind] for kind in chosen.tolist()])
        #: One task of each distinct spec, and the place of each kind among them.
        self.groups = [to_group(f"typical:{chosen[at]}", api.Task(spec=specs[chosen[at]]), None, 1) for at in first]
        self.rows = rows
        sizeless = [_without_size(group) for group in self.groups]
        first, rows = _find_distinct([(group.spec, group.reservation) for group in sizeless])
        #: The groups that differ in more than CPU and memory; and the place of each group among them.
        self._sizeless, self._sizeless_rows = [sizeless[place] for place in first], rows
        self._requests: dict[str, Ints] = {}
        #: Whether `find_suitable` may depend on the tasks on the nodes, apart from their generic resources.
        self.depends_on_tasks = not all(map(needs_only_resources, self._sizeless))

    def requests(self, resource: str) -> Ints:
        """Return what each of `groups` requests of a resource."""
        if resource not in self._requests:
            self._requests[resource] = np.array([_requested_amount(one, resource) for one in self.groups], np.int64)
        return self._requests[resource]

    def find_suitable(self, view: SchedulerView) -> Flags:
        """Return the part of `find_fits` that needs a view: all but CPU and memory. Each node has a column."""
        table = view.table
        if not self.groups:
            return np.zeros((0, len(table)), np.bool_)
        return np.array([fits_one(one, table) for one in self._sizeless], np.bool_)

    def find_fits(self, suitable: Flags, cpu_free: Ints, memory_free: Ints) -> Flags:
        """Return whether each of `groups` (rows) fits on each node (columns). No plugin has a part in that.

        The arrays may have a further first axis for several samples.
        """
        fits = suitable.take(self._sizeless_rows, axis=-2)
        fits &= np.maximum(cpu_free, 0) >= self.requests("cpu")[:, None]
        fits &= np.maximum(memory_free, 0) >= self.requests("memory")[:, None]
        return fits


def _find_distinct(values: Sequence[object]) -> tuple[list[int], NDArray[np.intp]]:
    """Return the place where each distinct value first occurs, and the number of each value among the distinct ones."""
    known: dict[bytes, int] = {}
    places = [known.setdefault(encode(value, enc_hook=repr), place) for place, value in enumerate(values)]
    first = list(known.values())
    return first, np.searchsorted(first, places)


def _without_size(group: Group) -> Group:
    reservation = replace(group.reservation, nano_cpus=0, memory_bytes=0)
    return replace(group, spec=replace(group.spec, resources=None), reservation=reservation)


class _ReadyNodes:
    """What samples have in common until a node changes, or becomes usable or unusable."""

    def __init__(self, view: SchedulerView, unusable: Collection[api.NodeId], typical: TypicalTasks) -> None:
        nodes, resources = view.nodes, resources_of(view.nodes)
        self.source, self.unusable = view.snapshot.table(api.Node), unusable
        #: Selects them from the columns of a view; and their rows in `NodeColumns`.
        self.places = slice(None) if nodes.ready.all() else nodes.ready
        self.rows = view.table.base.node_rows.rows[self.places]
        #: Those that count for balance.
        self.usable = to_usable_flags(nodes.ids, unusable)[self.places]
        self.totals = {name: total[self.places] for name, (total, _) in resources.items()}
        #: {resource: its lowest free amount in a sample}
        self.least_free = dict.fromkeys(resources, math.inf)
        devices = {name: len(free) for name, (_, free) in resources.items()}
        #: It is equal for all samples of a block.
        self.shape = [*devices.items()], self.usable.tobytes()
        #: Number of values for the computation of one sample.
        self.size = (len(typical.groups) + sum(devices.values())) * len(self.rows) + len(typical.rows)


class _NodeSample(api.Value, frozen=True):
    """Columns of the ready nodes at one time."""

    nodes: _ReadyNodes
    tasks: Counts
    guests: Counts
    #: The arguments of `TypicalTasks.find_fits`. Each has a column for each node.
    room: tuple[Flags, Ints, Ints]
    #: {resource: as `ResourceTotals.free`}
    free: Mapping[str, Ints]
    #: {series: value}: at first only those that cannot wait, later all.
    values: dict[str, float]
    affinity: Mapping[str, float]


def _count_tasks(tasks: Counts, guests: Counts) -> dict[str, float]:
    return {"tasks": float(add_up(tasks)), "nodes_used": float(np.count_nonzero(guests))}


#: Returns {series: value} of a sample. The later it is called, the more samples share the work.
ReadLoad = Callable[[], Mapping[str, float]]


class LoadSeries:
    """Takes samples of the nodes. `all_series` is as in `Run`."""

    def __init__(self, typical: TypicalTasks, definitions: SharedDefinitions, *, all_series: bool) -> None:
        self._typical, self._definitions, self._all_series = typical, definitions, all_series
        #: The cluster at the highest allocation of any resource.
        self.fullest: Snapshot | None = None
        self._highest_allocation = 0.0
        #: Whether the usable nodes differ in size in any sample that was read.
        self.has_unequal_nodes = False
        #: Samples that are not computed yet.
        self._block: list[_NodeSample] = []
        #: The last sample, with its snapshot; and the tasks of all nodes in it.
        self._last: tuple[Snapshot, ReadLoad] | None = None
        self.tasks: Counts = np.zeros(0, np.int32)
        #: The last sample of a view.
        self._viewed: _NodeSample | None = None
        #: Whether a routine commit may change more of that sample than the tasks, the CPUs and the memory.
        self.needs_view = True

    def sample(self, view: SchedulerView) -> ReadLoad:
        """Return a sample of the view. It is the last one if the series cannot differ."""
        snapshot, table = view.snapshot, view.table
        if self._last is not None and self._last[0] is snapshot:
            return self._last[1]
        nodes = self._find_ready_nodes(view)
        self.tasks, ready = table.tasks, nodes.places
        guests = table.guests[ready]
        values = _count_tasks(self.tasks, guests)
        has_costs = self._definitions.has_costs
        if has_costs and len(table):
            values |= self._definitions.compute_cost(view)
        free = {name: amounts.free[:, ready] for name, amounts in resources_of(table).items()}
        room = self._typical.find_suitable(view)[:, ready], table.cpu_free[None, ready], table.memory_free[None, ready]
        affinity = self._definitions.measure_affinity(view) if self._all_series else {}
        self._viewed = _NodeSample(nodes, self.tasks[ready], guests, room, free, values, affinity)
        has_replicas = snapshot.count(api.Service) or table.base.shared  # They may outlast their service.
        self.needs_view = bool(has_replicas or has_costs or table.generic_kinds or self._typical.depends_on_tasks)
        return self._add(self._viewed, snapshot)

    def sample_columns(self, columns: NodeColumns, snapshot: Snapshot) -> ReadLoad:
        """Return what `sample` would, if all commits since its last call were routine, and not `needs_view`."""
        assert self._viewed is not None, "the first sample needs a view"
        assert columns.version == snapshot.version, "the scheduler gets each routine commit at once"
        nodes = self._viewed.nodes
        self.tasks = columns.tasks.snapshot(columns.node_rows())
        tasks = self.tasks[nodes.places]
        free = {
            "cpu": (nodes.totals["cpu"] - columns.cpu_used.array[nodes.rows])[None],
            "memory": (nodes.totals["memory"] - columns.memory_used.array[nodes.rows])[None],
        }
        room = self._viewed.room[0], free["cpu"], free["memory"]
        return self._add(_NodeSample(nodes, tasks, tasks, room, free, _count_tasks(self.tasks, tasks), {}), snapshot)

    def _find_ready_nodes(self, view: SchedulerView) -> _ReadyNodes:
        unusable = find_unusable_nodes(view) if self._all_series else ()
        last = self._viewed.nodes if self._viewed else None
        if last and last.source is view.snapshot.table(api.Node) and last.unusable == unusable:
            return last
        return _ReadyNodes(view, unusable, self._typical)

    def _add(self, sample: _NodeSample, snapshot: Snapshot) -> ReadLoad:
        self._keep_if_fullest(sample, snapshot)
        block, nodes, values = self._block, sample.nodes, sample.values
        if block and (block[0].nodes.shape != nodes.shape or len(block) * nodes.size >= BLOCK_VALUES):
            self._compute_block()
        self._block.append(sample)

        def read() -> Mapping[str, float]:
            if self._block:
                self._compute_block()
            return values

        self._last = snapshot, read
        return read

    def _keep_if_fullest(self, sample: _NodeSample, snapshot: Snapshot) -> None:
        """Update `fullest`. This cannot wait: the snapshots of a block would need much memory."""
        nodes = sample.nodes
        for name, free in sample.free.items():
            amount = add_up(free.ravel())
            if amount < nodes.least_free[name]:
                nodes.least_free[name] = amount
                allocation = float(quality.allocation(nodes.totals[name], free.ravel()))
                if allocation > self._highest_allocation:
                    self._highest_allocation, self.fullest = allocation, snapshot

    def _compute_block(self) -> None:
        """Complete the values of the block. After Ctrl-C, a further call completes the rest."""
        block, usable = self._block, self._block[0].nodes.usable
        totals = {name: np.array([sample.nodes.totals[name] for sample in block]) for name in block[0].free}
        free = {name: np.array([sample.free[name] for sample in block]) for name in totals}
        fits = self._typical.find_fits(*map(np.array, zip(*[sample.room for sample in block], strict=True)))
        series: dict[str, Floats] = {}
        for name, total in totals.items():
            series |= self._compute_resource(name, total, free[name], fits, usable)
        if self._all_series:
            tasks = np.array([sample.tasks for sample in block], np.float64).compress(usable, axis=1)
            series["imbalance_tasks"] = quality.imbalance(tasks)
            sizes = [totals[name].compress(usable, axis=1) for name in ("cpu", "memory")]
            series[DENSITY] = quality.density_imbalance(tasks, sizes)
            self.has_unequal_nodes |= any(quality.is_unequal(size).any() for size in sizes)
        for sample, row in zip(block, np.array([*series.values()]).T.tolist(), strict=True):
            sample.values.update(zip(series, row, strict=True), **sample.affinity)
        if self._all_series:
            guests = np.array([sample.guests for sample in block])
            left = [amounts.sum(axis=1) for amounts in free.values()]
            packing = quality.packing(np.stack([*totals.values()], axis=1), np.stack(left, axis=1), guests)
            for sample, value in zip(block, packing.tolist(), strict=True):
                sample.values["packing"] = value
        self._block = []

    def _compute_resource(self, name: str, total: Ints, free: Ints, fits: Flags, usable: Flags) -> dict[str, Floats]:
        """Return the series of a resource. The first axis of each array is that of the samples."""
        typical, left = self._typical, free.sum(axis=1)
        series = {"allocation": quality.allocation(total, left)}
        if self._all_series:
            load = quality.shares(total, left).compress(usable, axis=1)
            counted = total.compress(usable, axis=1) > 0
            series["imbalance"] = quality.imbalance(load, counted)
            series["peak"] = quality.peak(load, counted)
            series["fairness"] = quality.fairness(load, counted)
        requested, zeros = typical.requests(name), np.zeros(len(total))
        is_wanted = requested.any()  # Capacity that no typical task requests cannot be fragmented.
        uses = fits & (requested > 0)[:, None]
        series["fragmentation"] = (
            quality.fragmentation(total, free, uses, typical.weights, requested, typical.rows) if is_wanted else zeros
        )
        if self._all_series:
            series["stranded"] = quality.stranded(free, fits) if is_wanted else zeros
        return {f"{measure}_{name}": values for measure, values in series.items()}
