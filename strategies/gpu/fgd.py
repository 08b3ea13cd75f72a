"""Strategy `fgd`: fragmentation gradient descent."""

from collections import OrderedDict
from collections.abc import Mapping, Sequence
from typing import NamedTuple

import numpy as np
from swarmlab_strategies.gpu.typical_tasks import (
    NO_TASK,
    TypicalTask,
    TypicalTaskStrategy,
    Weights,
    find_patterns,
    parse_typical_tasks,
)
from swarmlab_strategies.score_columns import as_steps_array, build_scores

from swarmlab.plugin import WHOLE, ClusterView, Flags, Floats, Group, Ints, NodeTable, Scores, split_device_request

__all__ = ["NO_TASK", "Fgd", "TypicalTask", "TypicalWorkload", "Weights", "parse_typical_tasks"]

#: Maximum number of distinct task requests whose results are cached.
MAX_CACHED_REQUESTS = 512


class TypicalWorkload:
    """A distribution of typical tasks, and the GPU fragmentation F of a node under that distribution.

    F(node) = sum over tasks m of p(m) x F(node, m). F(node, m) is the sum of all idle devices if m requests no device,
    does not fit on the node, or may not run there; else it is the idle part of the devices that have less free capacity
    than m needs per device.

    Source: Weng et al., "Beware of Fragmentation", USENIX ATC 2023, section 3.2.

    Args:
        weights: The distribution.
        allowed: {set of constraints: mask of the node kinds that meet it}. All nodes meet a set that is missing.
    """

    def __init__(self, weights: Weights, allowed: Mapping[tuple[str, ...], Flags] | None = None) -> None:
        total = sum(weights.values())
        requests = [
            (split_device_request(task.amount), task, weight) for task, weight in weights.items() if task.amount
        ]
        shapes = sorted({shape for shape, _, _ in requests})
        #: The distinct CPU requests of the typical tasks with devices, in nano-CPUs, ascending.
        self._steps = np.array(sorted({task.nano_cpus for _, task, _ in requests}), np.int64)
        kinds = max((len(flags) for flags in (allowed or {}).values()), default=1)
        #: [device request, node kind, number of `_steps` that the node's free CPU covers]: the probability that a
        #: typical task has that device request, may run on that kind of node, and has enough CPU there.
        self._reached = np.zeros((len(shapes), kinds, len(self._steps) + 1))
        for shape, task, weight in sorted(requests):
            reached = self._reached[shapes.index(shape), :, int(np.searchsorted(self._steps, task.nano_cpus)) + 1 :]
            reached[(allowed or {}).get(task.constraints, slice(None))] += weight / total
        self._width = np.array([width for width, _ in shapes], np.int64)[:, None]
        self._depth = np.array([depth for _, depth in shapes], np.int64)[:, None, None]

    def fragments(self, cpu_free: Ints, free: Ints, kind: Ints | int = 0) -> Floats:
        """Return the fragmentation F of each node, in thousandths of a device.

        Args:
            cpu_free: Free nano-CPUs of each node.
            free: [device, node]: free thousandths.
            kind: Kind of each node. Nodes of one kind meet the same sets of constraints.
        """
        idle = np.maximum(free, 0)
        enough = idle[None] >= self._depth
        usable = np.where(enough, idle[None], 0).sum(axis=1)
        usable[enough.sum(axis=1) < self._width] = 0
        weight = self._reached[:, kind, np.searchsorted(self._steps, cpu_free, side="right")]
        fragments: Floats = idle.sum(axis=0) - (weight * usable).sum(axis=0)
        return fragments


class _GrowthCache(NamedTuple):
    """Cached fragmentation growth for one task request, with the node columns that it was computed from."""

    columns: tuple[Ints, ...]
    #: For each node, how much its fragmentation F grows if it takes the task; infinite if the task does not fit.
    growth: Floats
    #: For each node, the device with the smallest growth. Used only for tasks that request a fraction of a device.
    device: Ints


class Fgd(TypicalTaskStrategy):
    """Minimizes the growth of GPU fragmentation, the idle capacity that typical tasks cannot use.

    score = 1 / (1 + exp((F(after) - F(before)) / 1000)). F is the expected idle part of the node's devices, in
    thousandths of a device, that a random typical task cannot use (`TypicalWorkload`). A task that takes a share of a
    device gets the device where F grows least; ties go to the device with the least room, then to the first. Nodes
    where this kind of task failed five times in five minutes come last. Spread preferences come before the score.

    The typical tasks are a parameter, or else the running tasks of all services and the pending tasks. A node is
    unusable for a typical task whose placement constraints exclude it, for example by GPU model.

    Source: Weng et al., "Beware of Fragmentation: Scheduling GPU-Sharing Workloads with Fragmentation Gradient
    Descent", USENIX ATC 2023. As in its published runs, scores are rounded to hundredths: without that, ties are rare,
    and tasks go to emptier nodes.

    Args:
        family: Device family: "gpu" stands for the kinds gpu_0, gpu_1 and so on.
        typical: Typical tasks, "CPUS/THOUSANDTHS=WEIGHT" separated by commas: "3.152/810=1047,12.5/0=364"; empty:
            learned. Constraints follow the request: "8/1000 & node.labels.model==T4 = 12".
        steps: 100 rounds scores down to hundredths, and the lowest id wins ties. With 0, the node with fewer tasks
            wins.
    """

    name = "fgd"
    aim = "fragmentation_gpu:lower"
    is_stateless = True

    def __init__(self, family: str = "gpu", typical: str = "", steps: int = 100) -> None:
        super().__init__(family, typical)
        self._steps = as_steps_array(steps, self.name)
        self._typical = TypicalWorkload({NO_TASK: 1.0})
        #: The kind of each node, as an index. Nodes of one kind meet the same sets of constraints.
        self._kinds = np.zeros(0, np.int64)
        #: LRU cache: {resource requests of a task: fragmentation growth on each node}.
        self._cache: OrderedDict[tuple[int, ...], _GrowthCache] = OrderedDict()

    def score(self, group: Group, nodes: NodeTable, view: ClusterView) -> Scores:
        """Score each node: the less one task of the group increases its fragmentation F, the higher the score."""
        self._prepare(group, view)
        # For larger growth the score is 0 or 1 in floats anyway, and the exponential would overflow.
        growth = np.clip(self._find_growth(group, nodes).growth / WHOLE, -700.0, 700.0)
        return build_scores(1.0 / (1.0 + np.exp(growth)), group, view, self._steps)

    def formula(self) -> str:
        source = "given" if self._typical_parameter is not None else "learned"
        return (
            f"1 / (1 + exp((F(after) - F(before)) / 1000)), where F is what typical tasks ({source}) cannot use of the "
            f"idle thousandths of {self._family}"
        )

    def _on_typical(self, weights: Weights, constraints: Sequence[tuple[str, ...]], met: Flags) -> None:
        patterns, self._kinds = find_patterns(met)
        self._typical = TypicalWorkload(weights, dict(zip(constraints, patterns, strict=True)))
        self._cache.clear()

    def _choose_device(self, group: Group, view: ClusterView, node: int) -> int:
        return int(self._find_growth(group, view.nodes).device[node])

    def _read_inputs(self, group: Group, nodes: NodeTable) -> tuple[tuple[int, ...], tuple[Ints, ...]]:
        """Return the inputs of the fragmentation growth: (the task's requests, the node columns)."""
        wanted = group.reservation
        return (wanted.nano_cpus, wanted.devices.get(self._family, 0)), (
            nodes.cpu_free,
            nodes.devices_free(self._family),
        )

    def _find_growth(self, group: Group, nodes: NodeTable) -> _GrowthCache:
        """Return the fragmentation growth and the best device of each node. Only changed nodes are recomputed."""
        needs, columns = self._read_inputs(group, nodes)
        before = self._cache.get(needs)
        if before is not None and before.columns[1].shape == columns[1].shape:
            pairs = zip(before.columns, columns, strict=True)
            differences = [old != new for old, new in pairs if old is not new]
            if not differences:
                return before
            changed = np.flatnonzero(np.vstack(differences).any(axis=0))
            growth, device = before.growth.copy(), before.device.copy()
        else:
            changed = np.arange(len(nodes), dtype=np.int64)
            growth, device = np.zeros(len(nodes)), np.zeros(len(nodes), np.int64)
        growth[changed], device[changed] = self._compute_growth(
            needs, [column.take(changed, -1) for column in columns], self._kinds[changed]
        )
        found = self._cache[needs] = _GrowthCache(columns, growth, device)
        self._cache.move_to_end(needs)
        if len(self._cache) > MAX_CACHED_REQUESTS:
            self._cache.popitem(last=False)
        return found

    def _compute_growth(self, needs: tuple[int, ...], columns: list[Ints], kinds: Ints) -> tuple[Floats, Ints]:
        (cpus, amount), (cpu_free, free) = needs, columns
        growth = np.full(len(cpu_free), np.inf)
        device = np.zeros(len(cpu_free), np.int64)
        width, depth = split_device_request(amount)
        room = cpu_free >= cpus
        if amount:
            room &= (free >= depth).sum(axis=0) >= width
        fits = np.flatnonzero(room)
        if not len(fits):
            return growth, device
        cpu, free, kinds = cpu_free[fits], free[:, fits], kinds[fits]
        order = np.argsort(free, axis=0, kind="stable")
        free = np.take_along_axis(free, order, axis=0)
        start = self._typical.fragments(cpu, free, kinds)
        if not 0 < amount < WHOLE:
            after = free.copy()
            if amount:
                # A request for whole devices takes the first `width` idle devices.
                whole = after >= depth
                after -= depth * (whole & (whole.cumsum(axis=0) <= width))
            growth[fits] = self._typical.fragments(cpu - cpus, after, kinds) - start
            return growth, device
        # A fractional request: try each device that has enough free capacity, skipping equally full devices.
        choice = free >= depth
        choice[1:] &= free[1:] != free[:-1]
        rows, places = np.nonzero(choice)
        after = free[:, places]
        after[rows, np.arange(len(rows))] -= depth
        grown = self._typical.fragments(cpu[places] - cpus, after, kinds[places]) - start[places]
        if self._steps:
            # Round as the node scores are rounded, so that devices within one rounding step tie.
            grown = -np.floor(self._steps / (1.0 + np.exp(np.clip(grown / WHOLE, -700.0, 700.0))))
        best = np.lexsort((order[rows, places] if self._steps else rows, grown, places))
        first = best[np.searchsorted(places[best], np.arange(len(fits)))]
        device[fits] = order[rows[first], places[first]]
        if self._steps:
            growth[fits] = self._typical.fragments(cpu - cpus, after[:, first], kinds) - start
        else:
            growth[fits] = grown[first]
        return growth, device
