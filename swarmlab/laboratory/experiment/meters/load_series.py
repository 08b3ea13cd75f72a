"""The series about the load of the nodes. A sample stores columns, and many samples are computed together."""

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

import numpy as np
from msgspec.msgpack import encode
from msgspec.structs import replace
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.api.job_details import NODE_SHARES
from swarmlab.framework.metrics import quality
from swarmlab.framework.store import Snapshot
from swarmlab.laboratory.experiment.meters.measures import DENSITY
from swarmlab.plugin import Flags, Floats, Group, Ints, NodeTable, split_device_request
from swarmlab.scheduling.scheduler.columns.demand import to_group
from swarmlab.scheduling.scheduler.filters import fits_one
from swarmlab.scheduling.scheduler.usable_nodes import find_unusable_nodes, to_usable_flags
from swarmlab.scheduling.scheduler.view import SchedulerView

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

    def requests(self, resource: str) -> Ints:
        """Return what each of `groups` requests of a resource."""
        if resource not in self._requests:
            self._requests[resource] = np.array([_requested_amount(one, resource) for one in self.groups], np.int64)
        return self._requests[resource]

    def find_fits(self, view: SchedulerView) -> Flags:
        """Return whether each of `groups` (rows) fits on each node (columns). No plugin has a part in that."""
        table = view.table
        if not self.groups:
            return np.zeros((0, len(table)), np.bool_)
        fits = np.array([fits_one(one, table) for one in self._sizeless], np.bool_).take(self._sizeless_rows, axis=0)
        fits &= np.maximum(table.cpu_free, 0) >= self.requests("cpu")[:, None]
        fits &= np.maximum(table.memory_free, 0) >= self.requests("memory")[:, None]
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


class _NodeSample(NamedTuple):
    """Columns of the ready nodes at one time."""

    tasks: NDArray[np.int32]
    guests: NDArray[np.int32]
    fits: Flags
    resources: Mapping[str, ResourceTotals]
    #: {series: value}: at first only those that need the view, later all.
    values: dict[str, float]
    affinity: Mapping[str, float]
    #: The nodes that count for balance. They are the same in all samples of a block.
    usable: Flags


#: Returns {series: value} of a sample. The later it is called, the more samples share the work.
ReadLoad = Callable[[], Mapping[str, float]]


class LoadSeries:
    """Takes samples of the nodes. `all_series` is as in `Run`."""

    def __init__(self, typical: TypicalTasks, *, all_series: bool) -> None:
        self._typical, self._all_series = typical, all_series
        #: The cluster at the highest allocation of any resource.
        self.fullest: Snapshot | None = None
        self._highest_allocation = 0.0
        #: Whether the usable nodes differ in size in any sample that was read.
        self.has_unequal_nodes = False
        #: Samples that are not computed yet, and the shape that each resource has in all of them.
        self._block: list[_NodeSample] = []
        self._shapes: list[tuple[str, tuple[int, ...]]] = []
        #: The last sample, with its snapshot.
        self._last: tuple[Snapshot, ReadLoad] | None = None

    def sample(self, view: SchedulerView) -> ReadLoad:
        """Return a sample of the view. It is the last one if the series cannot differ."""
        if self._last is None or self._last[0] is not view.snapshot:
            self._last = view.snapshot, self._add(self._read_columns(view, self._typical.find_fits(view)))
        return self._last[1]

    def _read_columns(self, view: SchedulerView, fits: Flags) -> _NodeSample:
        nodes = view.nodes
        ready = slice(None) if np.count_nonzero(nodes.ready) == len(nodes) else nodes.ready
        guests = nodes.guests[ready]
        values = {"tasks": float(nodes.tasks.sum()), "nodes_used": float(np.count_nonzero(guests))}
        if view.cost_plugins and len(nodes):
            values["goal_cost"] = float(view.node_costs(view.node_contents()).sum())
        resources = {
            name: ResourceTotals(total[ready], free[:, ready]) for name, (total, free) in resources_of(nodes).items()
        }
        # This cannot wait: the snapshots of a block would need much memory.
        most = max(float(quality.allocation(total, free.ravel())) for total, free in resources.values())
        if most > self._highest_allocation:
            self._highest_allocation, self.fullest = most, view.snapshot
        affinity = view.measure_affinity() if self._all_series else {}
        unusable = find_unusable_nodes(view) if self._all_series else ()
        usable = to_usable_flags(nodes.ids, unusable)[ready]
        return _NodeSample(nodes.tasks[ready], guests, fits[:, ready], resources, values, affinity, usable)

    def _add(self, sample: _NodeSample) -> ReadLoad:
        shapes = [(name, free.shape) for name, (_, free) in sample.resources.items()]
        size = sample.fits.size + len(self._typical.rows) + sum(free.size for _, free in sample.resources.values())
        has_other_nodes = self._block and self._block[0].usable.tobytes() != sample.usable.tobytes()
        if shapes != self._shapes or has_other_nodes or len(self._block) * size >= BLOCK_VALUES:
            self._compute_block()
        self._shapes, values = shapes, sample.values
        self._block.append(sample)

        def read() -> Mapping[str, float]:
            self._compute_block()
            return values

        return read

    def _compute_block(self) -> None:
        """Complete the values of the block. After Ctrl-C, a further call completes the rest."""
        if not (block := self._block):
            return
        fits = np.array([sample.fits for sample in block])
        usable = block[0].usable
        series: dict[str, Floats] = {}
        totals, frees = [], []
        for name in block[0].resources:
            total, free = map(np.array, zip(*(sample.resources[name] for sample in block), strict=True))
            series |= self._compute_resource(name, total, free, fits, usable)
            totals.append(total)
            frees.append(free.sum(axis=1))
        if self._all_series:
            tasks = np.array([sample.tasks[usable] for sample in block], np.float64)
            series["imbalance_tasks"] = quality.imbalance(tasks)
            sizes = [total for name, total in zip(block[0].resources, totals, strict=True) if name in ("cpu", "memory")]
            sizes = [size.compress(usable, axis=1) for size in sizes]
            series[DENSITY] = quality.density_imbalance(tasks, sizes)
            self.has_unequal_nodes |= any(quality.is_unequal(size).any() for size in sizes)
        for sample, row in zip(block, np.array([*series.values()]).T.tolist(), strict=True):
            sample.values.update(zip(series, row, strict=True), **sample.affinity)
        if self._all_series:
            guests = np.array([sample.guests for sample in block])
            packing = quality.packing(np.stack(totals, axis=1), np.stack(frees, axis=1), guests)
            for sample, value in zip(block, packing.tolist(), strict=True):
                sample.values["packing"] = value
        self._block = []

    def _compute_resource(self, name: str, total: Ints, free: Ints, fits: Flags, usable: Flags) -> dict[str, Floats]:
        """Return the series of a resource. The first axis of each array is that of the samples."""
        typical, left = self._typical, free.sum(axis=1)
        series = {"allocation": quality.allocation(total, left)}
        if self._all_series:
            load = quality.shares(total, left).compress(usable, axis=1)
            series.update(imbalance=quality.imbalance(load), peak=quality.peak(load), fairness=quality.fairness(load))
        requested, zeros = typical.requests(name), np.zeros(len(total))
        is_wanted = requested.any()  # Capacity that no typical task requests cannot be fragmented.
        uses = fits & (requested > 0)[:, None]
        series["fragmentation"] = (
            quality.fragmentation(total, free, uses, typical.weights, requested, typical.rows) if is_wanted else zeros
        )
        if self._all_series:
            series["stranded"] = quality.stranded(free, fits) if is_wanted else zeros
        return {f"{measure}_{name}": values for measure, values in series.items()}
