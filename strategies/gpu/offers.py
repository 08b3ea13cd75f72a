"""Strategy `offers`: places a task where it takes the least usable capacity away from typical future tasks.

**The problem.** Tasks need a share of one device or several whole ones, and also CPU, memory and certain nodes. They
arrive one at a time and stay where they are placed. A cluster is full long before its devices are: gaps are too small
for any share, no node has enough idle devices for a wide task, or idle devices have no CPU or memory beside them.

**The idea.** Future tasks are unknown, but resemble the typical ones. So free capacity is worth as much of it as
typical tasks could still fill, and a task goes where it destroys the least worth:

    cost = worth of the gap that a share takes - worth of the gap that it leaves      (`price_gaps`)
         + sum over shapes of price * (offer of the node before - offer after)        (`find_offers`)
         + STRANDED_WEIGHT * (stranded worth after - stranded worth before)           (`find_stranded`)

| term | meaning |
|---|---|
| width, depth | the number of devices of a task, and its thousandths of each; narrow: one device, wide: several |
| share | a request for a fraction of one device |
| gap | the free thousandths of one device |
| worth | the part of a gap that the best packing of all typical shares would use (`price_room`) |
| shape | typical tasks with one width and similar needs of CPU and memory, merged into their mean |
| offer | the worth that tasks of one shape could fill on one node, until its devices, CPU or memory run out |
| price | a shape's fraction of the demand, times a power of its scarcity: all worth / the sum of its offers |

`TypicalDemand` holds the tables that depend only on the typical tasks. `NodeOffers` holds the tables of the nodes.

**Why it works.** The first term packs shares as their best packing does. The second keeps the last node that fits a
wide or constrained task free for it, since the price rises as the offers shrink. The third sends tasks that need much
CPU or memory to nodes that can spare it. It is a heuristic without a bound; `swarmlab reproduce openb` measures it.

**Invariants.** Only changed nodes are computed again. The supply is a sum of rounded offers, which floats add exactly,
so it does not depend on the order of the updates. Costs are rounded before they are compared, so equal nodes tie and
the lower id wins. Costs only rank nodes: no task stays pending in order to keep capacity free for another.

All amounts are thousandths of a device. The weights, powers and `HORIZON` were chosen on openb's lists `default` and
`cpu*` and on variations of `default`, with other seeds than those of `swarmlab reproduce`.
"""

from collections.abc import Sequence
from operator import is_not
from typing import NamedTuple

import numpy as np
from swarmlab_strategies.gpu.share_prices import price_room
from swarmlab_strategies.gpu.typical_tasks import SizedTask, TypicalTask, TypicalTaskStrategy, Weights, find_patterns
from swarmlab_strategies.score_columns import build_scores

from swarmlab.plugin import (
    WHOLE,
    ClusterView,
    Flags,
    Floats,
    Group,
    Ints,
    NodeTable,
    Reservation,
    Scores,
    split_device_request,
)

#: Weight in the cost of the capacity lost to typical tasks with one device (narrow), and with several (wide).
NARROW_WEIGHT, WIDE_WEIGHT = 0.2, 0.05
#: Exponent of the scarcity in a price. Scarcity = the cluster's usable capacity / the capacity usable for one shape.
SCARCITY_POWER = 1.5
#: Weight in the cost of stranded devices, which are free but lack the CPU or memory that typical tasks need.
STRANDED_WEIGHT = 1.5
#: The number of future tasks to plan for. A gap loses half its worth if the cluster has as many gaps of its size as
#: there are tasks among them that would fit into it.
HORIZON = 250.0
#: Added to the numerator and denominator of a scarcity, so that the last capacity for a task has a finite price.
SCARCITY_OFFSET = 2.0 * WHOLE
#: Maximum number of task shapes with one device, and separately with several devices. Rarer shapes are ignored.
MAX_SHAPES = 16
#: Maximum number of distinct sets of constraints. Typical tasks with rarer sets are ignored.
MAX_CONSTRAINTS = 64
#: Maximum number of nodes that one plan samples to estimate the tasks without a service.
MAX_SAMPLED_NODES = 64
#: Costs are rounded to DIGITS decimals, and scores to multiples of 1 / SCORE_STEPS. The lower node id wins a tie.
DIGITS, SCORE_STEPS = 2, 10**9
#: Every possible free capacity of a device: 0 to 1000 thousandths.
GAPS = np.arange(WHOLE + 1)
#: Minimum worth of a fractional request, relative to its size. Even a request that costs no device capacity in the best
#: packing needs CPU and memory.
MIN_WORTH = 0.5
#: Number of shape buckets per doubling of the CPU or memory request. Tasks with several devices (wide) fit on few
#: nodes, so their buckets are finer.
NARROW_STEPS, WIDE_STEPS = 1, 4
#: Limits that pack a shape's width, CPU bucket and memory bucket into one 64-bit key. A request is below 2**64, so a
#: bucket number is below `WIDE_STEPS` * 64.
_MAX_WIDTH, _STEP_RANGE = 1 << 20, 256
#: Slightly more than 1, so that a task that fits a node exactly still fits despite rounding errors.
ROUNDING_MARGIN = 1 + 1e-12
#: Smallest divisor. It turns 0 / 0 into 0 for a node without usable capacity, and for a gap that no task fits.
_TINY = 1e-9


class _TaskColumns(NamedTuple):
    """The typical tasks that use devices; every array has one entry per task."""

    weight: Floats
    cpu: Floats
    memory: Floats
    width: Ints
    depth: Ints
    #: Index of the task's set of constraints.
    constraint_set: Ints


class _ShapeColumns(NamedTuple):
    """The shapes (clusters of similar typical tasks) as arrays, whose last axis has one entry per shape."""

    #: Weighted means over the tasks of each shape.
    cpu: Floats
    memory: Floats
    worth: Floats
    width: Floats
    is_wide: Flags
    #: [CPU or memory, shape]: the smallest request among the shape's tasks.
    least: Floats
    #: [set of constraints, shape]: the fraction of the typical tasks' total demand, measured in worth.
    demand: Floats


class TypicalDemand:
    """The typical tasks that use devices, as tables. Tasks with similar needs are merged into one shape.

    Args:
        weights: The typical tasks.
        constraints: The distinct sets of constraints of the typical tasks.
        met: [set of constraints, node]: whether the node meets the set.
    """

    def __init__(self, weights: Weights, constraints: Sequence[tuple[str, ...]], met: Flags) -> None:
        tasks = _to_columns(weights, constraints)
        by_depth = np.bincount(tasks.depth, tasks.weight, WHOLE + 1)
        #: For each gap size from 0 to 1000: its worth, the thousandths that typical tasks could use.
        self.worth = price_room({int(share): by_depth[share] for share in np.flatnonzero(by_depth[:WHOLE])})
        #: For each gap size from 0 to 1000: how many of the next `HORIZON` tasks are expected to fit into it.
        self.takers = HORIZON * np.cumsum(by_depth) / tasks.weight.sum()
        shapes = _merge_into_shapes(tasks, self.worth, len(constraints))
        narrow, wide, sets = _choose_most_demanded(shapes)
        self._store_needs(shapes, narrow, wide)
        self._store_weights(shapes, narrow, wide, sets)
        #: [set of constraints, node]: 1 if the node meets the set, else 0.
        self.met = met[sets].astype(np.float64)
        #: The distinct columns of `met`, and for each node the index of its column.
        self.patterns, self.kinds = find_patterns(met[sets])

    def _store_needs(self, shapes: _ShapeColumns, narrow: Ints, wide: Ints) -> None:
        """Store the requests of the chosen shapes for `find_offers`, one row per shape, single-device shapes first."""
        chosen = np.concatenate([narrow, wide])
        self._narrow = len(narrow)
        #: [CPU or memory, shape]: the smallest request among the shape's tasks.
        self._least = shapes.least[:, chosen, None]
        #: Tasks per nano-CPU and tasks per byte, for each shape. A request of 0 counts as 1, to avoid dividing by zero.
        self._per_cpu = ROUNDING_MARGIN / np.maximum(shapes.cpu[chosen, None], 1)
        self._per_memory = ROUNDING_MARGIN / np.maximum(shapes.memory[chosen, None], 1)
        self._task_worth, self._width = shapes.worth[chosen, None], np.round(shapes.width[wide, None])

    def _store_weights(self, shapes: _ShapeColumns, narrow: Ints, wide: Ints, sets: Ints) -> None:
        """Store the weight of each chosen shape in the cost function."""
        chosen = np.concatenate([narrow, wide])
        #: [set of constraints, shape]: the fraction of the total demand, times `NARROW_WEIGHT` or `WIDE_WEIGHT`.
        self.weight = shapes.demand[sets][:, chosen] * np.where(shapes.is_wide[chosen], WIDE_WEIGHT, NARROW_WEIGHT)
        narrow_demand = shapes.demand.sum(axis=0)[narrow]
        #: Each single-device shape's fraction of the demand of all single-device shapes.
        self._narrow_mix = narrow_demand / narrow_demand.sum() if len(narrow) else narrow_demand

    def find_offers(self, cpu: Ints, memory: Ints, worth: Floats, idle: Ints) -> Floats:
        """Return [shape, node]: the device capacity (worth) that tasks of that shape alone could fill on the node.

        The arguments give each node's free nano-CPUs, free bytes, total worth of its gaps, and number of idle devices.
        """
        # Convert to floats once. Otherwise numpy would convert again for each shape.
        cpus, size, whole = cpu.astype(np.float64), memory.astype(np.float64), idle.astype(np.float64)
        offers: Floats = self._per_cpu * cpus
        np.minimum(offers, self._per_memory * size, out=offers)
        offers *= (cpus >= self._least[0]) & (size >= self._least[1])
        offers *= self._task_worth
        narrow, wide = offers[: self._narrow], offers[self._narrow :]
        np.minimum(narrow, worth, out=narrow)
        np.minimum(wide, np.floor(whole / self._width) * (WHOLE * self._width), out=wide)
        return offers

    def find_stranded(self, offers: Floats, worth: Floats) -> Floats:
        """Return each node's stranded device capacity. It is near 0 unless most tasks lack CPU or memory there."""
        lacking = self._narrow_mix.sum() - self._narrow_mix @ offers[: self._narrow] / np.maximum(worth, _TINY)
        # Eighth power: if 50 % of the worth cannot be filled, 0.4 % counts as stranded; if 90 % cannot, 43 % does.
        stranded: Floats = worth * np.square(np.square(np.square(lacking)))
        return stranded


def _to_columns(weights: Weights, constraints: Sequence[tuple[str, ...]]) -> _TaskColumns:
    """Return the typical tasks that use devices, as arrays. If there are none, assume a task with one whole device."""
    tasks = sorted(task for task in weights if task.amount) or [TypicalTask(0, WHOLE)]
    cpu, memory = np.array([(task.nano_cpus, task.memory_bytes) for task in tasks], np.float64).T
    width, depth = np.array([split_device_request(task.amount) for task in tasks]).T
    rows = {each: row for row, each in enumerate(constraints)}
    sets = np.array([rows[task.constraints] for task in tasks])
    return _TaskColumns(np.array([weights.get(task, 1.0) for task in tasks]), cpu, memory, width, depth, sets)


def _merge_into_shapes(tasks: _TaskColumns, gap_worth: Floats, set_count: int) -> _ShapeColumns:
    """Merge tasks with similar requests into shapes. `gap_worth`: the worth of each gap size from 0 to 1000."""
    worth = tasks.width * np.maximum(gap_worth[tasks.depth], tasks.depth * MIN_WORTH)
    shape = _number_shapes(tasks.cpu / worth, tasks.memory / worth, tasks.width)
    shape_count = int(shape.max()) + 1
    part = tasks.weight * worth / (tasks.weight * worth).sum()
    cells = tasks.constraint_set * shape_count + shape
    demand = np.bincount(cells, part, set_count * shape_count).astype(np.float64).reshape(set_count, shape_count)
    least = np.full((2, shape_count), np.inf)
    np.minimum.at(least[0], shape, tasks.cpu)
    np.minimum.at(least[1], shape, tasks.memory)

    def mean(column: Floats | Ints) -> Floats:
        return np.bincount(shape, tasks.weight * column) / np.bincount(shape, tasks.weight)

    width = mean(tasks.width)
    is_wide = np.round(width) > 1
    return _ShapeColumns(mean(tasks.cpu), mean(tasks.memory), mean(worth), width, is_wide, least, demand)


def _number_shapes(cpu: Floats, memory: Floats, width: Ints) -> Ints:
    """Return each task's shape index, from its device count and its CPU and memory per thousandth of worth."""
    steps = np.where(width > 1, WIDE_STEPS, NARROW_STEPS)
    cpu_step, memory_step = ((steps * np.log2(1 + need)).astype(np.int64) for need in (cpu, memory))
    keys = (np.minimum(width, _MAX_WIDTH) * _STEP_RANGE + cpu_step) * _STEP_RANGE + memory_step
    return np.unique(keys, return_inverse=True)[1]


def _choose_most_demanded(shapes: _ShapeColumns) -> tuple[Ints, Ints, Ints]:
    """Return the indices with the most demand: of single-device shapes, multi-device shapes and constraint sets."""
    by_shape = shapes.demand.sum(axis=0)
    return (
        _find_largest(by_shape * ~shapes.is_wide, MAX_SHAPES),
        _find_largest(by_shape * shapes.is_wide, MAX_SHAPES),
        _find_largest(shapes.demand.sum(axis=1), MAX_CONSTRAINTS),
    )


def _find_largest(values: Floats, count: int) -> Ints:
    """Return the indices of the largest values above 0, at most `count`."""
    return np.argsort(-values, kind="stable")[: min(count, int(np.count_nonzero(values)))]


class NodeOffers:
    """The capacity that each node offers to the typical tasks. `update` recomputes only the changed nodes."""

    def __init__(self, demand: TypicalDemand, devices: int) -> None:
        self.demand = demand
        nodes = demand.met.shape[1]
        #: The free resources that the other fields were computed from. A node that accepts no tasks has no free
        #: devices.
        self._cpu, self._memory = np.zeros(nodes, np.int64), np.zeros(nodes, np.int64)
        self.free = np.zeros((devices, nodes), np.int64)
        self._worth, self._idle, self._stranded = np.zeros(nodes), np.zeros(nodes, np.int64), np.zeros(nodes)
        self._offers = np.zeros((demand.weight.shape[1], nodes))
        #: [set of constraints, shape]: the sum of the nodes' offers. Offers are rounded, so the order of updates has no
        #: effect.
        self._supply = np.zeros(demand.weight.shape)
        #: Histogram: the number of devices with each gap size from 0 to 1000.
        self._gaps = np.bincount(self.free.ravel(), minlength=WHOLE + 1)
        #: The equivalence class of each node. Only one node per class is priced, which saves time because most large
        #: clusters have many identical idle nodes.
        self._class = np.arange(nodes)

    def update(self, cpu: Ints, memory: Ints, free: Ints) -> None:
        """Update the tables from the free resources of all nodes. `free` is [device, node], from 0 to 1000."""
        changed = ((cpu != self._cpu) | (memory != self._memory) | (free != self.free).any(axis=0)).nonzero()[0]
        gaps = free[:, changed]
        self._gaps += np.bincount(gaps.ravel(), minlength=WHOLE + 1)
        self._gaps -= np.bincount(self.free[:, changed].ravel(), minlength=WHOLE + 1)
        self._cpu, self._memory, self.free = cpu, memory, free
        worth = self._worth[changed] = self.demand.worth[gaps].sum(axis=0)
        idle = self._idle[changed] = (gaps == WHOLE).sum(axis=0)
        offers = self.demand.find_offers(cpu[changed], memory[changed], worth, idle)
        self._supply += self.demand.met[:, changed] @ (offers.round() - self._offers[:, changed].round()).T
        self._offers[:, changed] = offers
        self._stranded[changed] = self.demand.find_stranded(offers, worth)
        self._class[changed] = changed
        if 2 * len(changed) > len(cpu):  # Sorting all nodes pays off only if most were recomputed anyway.
            self._classify_nodes()

    def _classify_nodes(self) -> None:
        """Put identical nodes into one class. Class numbers start above the node indices, which changed nodes use."""
        keys = np.vstack([self._cpu, self._memory, self.demand.kinds, self.free])
        order = np.lexsort(keys)
        differs = np.diff(keys[:, order], prepend=-1).any(axis=0)
        self._class[order] = len(self._cpu) + differs.cumsum()

    def price_gaps(self, share: int) -> Floats:
        """Return the cost of placing `share` thousandths on a device, for each gap size; infinite if it does not fit.

        The cost is the worth of the gap before the placement, minus the worth of the remaining gap. A gap is worth less
        if many gaps of the same size compete for the same tasks.
        """
        worth, takers = self.demand.worth, self.demand.takers
        taken = worth * takers / np.maximum(takers + self._gaps, _TINY)
        taken[WHOLE] = WHOLE
        left = worth * takers / (takers + self._gaps + 1)
        cost = np.full(WHOLE + 1, np.inf)
        cost[share:] = np.round(taken[share:] - left[:-share], DIGITS)
        return cost

    def price_nodes(self, task: TypicalTask | SizedTask) -> tuple[Ints, Floats]:
        """Return the indices of the nodes where the task fits, and the cost of placing it on each."""
        demand = self.demand
        width, depth = split_device_request(task.amount) if task.amount else (0, WHOLE)
        fits = (self._cpu >= task.nano_cpus) & (self._memory >= task.memory_bytes)
        if depth == WHOLE:
            fitting = (fits & (self._idle >= width)).nonzero()[0]
            nodes, same = self._choose_distinct(fitting)
            cost, worth, idle = np.zeros(len(nodes)), self._worth[nodes] - width * WHOLE, self._idle[nodes] - width
        else:
            costs = self.price_gaps(depth)
            gap = self._find_cheapest_gaps(costs)
            fitting = (fits & (gap >= depth)).nonzero()[0]
            nodes, same = self._choose_distinct(fitting)
            gap = gap[nodes]
            cost, idle = costs[gap], self._idle[nodes] - (gap == WHOLE)
            worth = self._worth[nodes] - demand.worth[gap] + demand.worth[gap - depth]
        after = demand.find_offers(
            self._cpu[nodes] - task.nano_cpus, self._memory[nodes] - task.memory_bytes, worth, idle
        )
        cost += STRANDED_WEIGHT * (demand.find_stranded(after, worth) - self._stranded[nodes])
        scarcity = (self._worth.sum() + SCARCITY_OFFSET) / (self._supply + SCARCITY_OFFSET)
        price = (demand.weight * scarcity**SCARCITY_POWER).T @ demand.patterns
        cost += np.einsum("ij,ij->j", price.take(demand.kinds[nodes], 1), self._offers.take(nodes, 1) - after)
        return fitting, cost.round(DIGITS)[same]

    def _find_cheapest_gaps(self, costs: Floats) -> Ints:
        """Return the size of each node's cheapest gap, the smallest if costs tie; 0 if the cluster has no devices."""
        # Rank the gap sizes by cost, so that a single `min` finds the cheapest gap of every node.
        order = np.append(np.argsort(costs, kind="stable"), 0)
        rank = np.empty(WHOLE + 1, np.int64)
        rank[order[:-1]] = GAPS
        gaps: Ints = order[rank[self.free].min(axis=0, initial=WHOLE + 1)]
        return gaps

    def _choose_distinct(self, nodes: Ints) -> tuple[Ints, Ints]:
        """Return one representative node per class, and for each of `nodes` the position of its representative."""
        classes = self._class[nodes]
        table = np.empty(2 * len(self._class) + 1, np.int64)
        table[classes] = nodes
        distinct = nodes[table[classes] == nodes]
        table[self._class[distinct]] = np.arange(len(distinct))
        return distinct, table[classes]


def _sample_tasks_without_service(view: ClusterView) -> list[tuple[Reservation, int]]:
    """Return (reservation, task count) pairs for the tasks without a service on up to `MAX_SAMPLED_NODES` nodes."""
    tasks = view.stored_tasks
    used = np.flatnonzero(view.nodes.tasks)
    is_sampled = np.zeros(len(view.nodes), np.bool_)
    is_sampled[used[:: 1 + len(used) // MAX_SAMPLED_NODES]] = True
    index, reservations = tasks.by_reservation
    counts = np.bincount(index[is_sampled[tasks.node] & (tasks.service == "")])
    return [(reservations[at], int(counts[at])) for at in np.flatnonzero(counts)]


class OffersStrategy(TypicalTaskStrategy):
    """Places tasks on shared GPUs so that the most capacity remains usable for typical tasks.

    The cost of a placement has three parts:

    * Device: the worth of the gap that a share takes, minus that of the gap that it leaves. The worth comes from the
      best packing of all typical shares (`price_room`).
    * Offers: what each typical task could fill on the node before, minus after. Room counts more for a task that has
      little of it in the whole cluster, as one with eight devices or one that needs a certain model.
    * Stranded devices: those that are left without the CPU or memory that typical tasks need.

    score = 1 / (1 + (cost - lowest cost) / 1000). The lower id wins a tie. Nodes where this kind of task failed five
    times in five minutes come last. Spread preferences come before the score.

    Args:
        family: Device family: "gpu" stands for the kinds gpu_0, gpu_1 and so on.
        typical: Typical tasks, "CPUS/THOUSANDTHS/MIB=WEIGHT" separated by commas: "3.152/810/5600=1047,8/1000=104";
            empty: the running and pending tasks. Constraints follow the request: "8/1000 & node.labels.model==T4 = 12".
    """

    name = "offers"
    aim = "pack"
    is_stateless = True
    counts_memory = True

    def __init__(self, family: str = "gpu", typical: str = "") -> None:
        super().__init__(family, typical)
        self._offers = NodeOffers(TypicalDemand({}, [()], np.ones((1, 0), np.bool_)), 0)
        #: The node columns of the last `_offers.update`, kept to detect changes.
        self._columns: tuple[Ints | Flags, ...] = ()

    def score(self, group: Group, nodes: NodeTable, view: ClusterView) -> Scores:
        """Score each node: the less capacity one task of the group takes from typical tasks, the higher the score."""
        self._prepare(group, view)
        fitting, cost = self._find_offers(nodes).price_nodes(self._task_of(group, view))
        scores = np.zeros(len(nodes))
        scores[fitting] = WHOLE / (WHOLE + cost - cost.min(initial=np.inf))
        return build_scores(scores, group, view, SCORE_STEPS)

    def formula(self) -> str:
        source = "given" if self._typical_parameter is not None else "learned"
        return (
            f"1 / (1 + (cost - lowest cost) / 1000), where cost is the capacity that typical tasks ({source}) lose, in "
            f"thousandths of {self._family}; capacity that is scarce for a task counts more"
        )

    def _weights_of(self, groups: Sequence[Group], view: ClusterView) -> Weights:
        """Return the typical tasks, including running tasks without a service, estimated from a sample of nodes."""
        weights = super()._weights_of(groups, view)
        if self._typical_parameter is not None:
            return weights
        others = int(view.nodes.tasks.sum()) + sum(group.count for group in groups) - sum(weights.values())
        sample = _sample_tasks_without_service(view) if others > 0 else []
        sample_size = sum(count for _, count in sample)
        with_others = dict(weights)
        for wanted, count in sample:
            task = SizedTask(wanted.nano_cpus, wanted.devices.get(self._family, 0), (), wanted.memory_bytes)
            with_others[task] = with_others.get(task, 0.0) + others * count / sample_size
        return with_others

    def _on_typical(self, weights: Weights, constraints: Sequence[tuple[str, ...]], met: Flags) -> None:
        self._offers, self._columns = NodeOffers(TypicalDemand(weights, constraints, met), len(self._offers.free)), ()

    def _choose_device(self, group: Group, view: ClusterView, node: int) -> int:
        offers = self._find_offers(view.nodes)
        free = offers.free[:, node]
        return int(np.lexsort((free, offers.price_gaps(group.reservation.devices[self._family])[free]))[0])

    def _find_offers(self, nodes: NodeTable) -> NodeOffers:
        columns = cpu, memory, free, ready = (
            nodes.cpu_free,
            nodes.memory_free,
            nodes.devices_free(self._family),
            nodes.ready,
        )
        if not self._columns or any(map(is_not, columns, self._columns)):
            if len(free) != len(self._offers.free):
                self._offers = NodeOffers(self._offers.demand, len(free))
            self._offers.update(cpu, memory, np.maximum(np.minimum(free, WHOLE * ready), 0))
            self._columns = columns
        return self._offers
