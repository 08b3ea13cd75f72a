"""Strategy `best-fit`: the node with the least free resources that fits."""

from collections.abc import Callable
from operator import methodcaller
from typing import Any, NamedTuple

import numpy as np
from swarmlab_strategies.score_columns import as_steps_array, build_scores, check_weights

from swarmlab.plugin import (
    ClusterView,
    Floats,
    Group,
    Ints,
    NodeTable,
    Scores,
    Strategy,
    split_device_request,
)

#: Up to this many changed nodes are updated one by one. With more, it is faster to recompute all nodes at once.
MAX_LOOPED_NODES = 16
#: Maximum score. An array, because numpy would convert a plain number at each use.
_MAX_SCORE = np.array(1.0)


class _Weights(NamedTuple):
    """Weight of one unit of each resource: the resource's share of the score / its largest total on any node."""

    cpu: float
    memory: float
    #: (generic resource kind, weight) pairs.
    generic: tuple[tuple[str, float], ...]
    #: (device family, weight) pairs.
    devices: tuple[tuple[str, float], ...]

    def left(self, nodes: NodeTable, of: Callable[[Ints], Any]) -> Any:
        """Return the weighted sum of the free resources. `of` converts each column to floats, or picks one node."""
        found = of(nodes.cpu_free) * self.cpu
        if self.memory:
            found += of(nodes.memory_free) * self.memory
        for kind, weight in self.generic:
            found += of(nodes.generic_free(kind)) * weight
        for family, weight in self.devices:
            found += of(nodes.family_free(family)) * weight
        return found


class BestFit(Strategy):
    """Prefers nodes with the least free capacity after placement, relative to the largest node.

    score = 1 - sum over resources r of weight(r) x (free(r) - need(r)) / (largest total of r), over the sum of the
    weights. The resources are CPU, memory, the generic kinds that the group requests, and every device family in the
    cluster. The node with fewer tasks wins a tie, then the lower id. Nodes where this kind of task failed five times in
    five minutes come last. Spread preferences come before the score.

    Source: "BestFit" of Weng et al., "Beware of Fragmentation", USENIX ATC 2023, after Protean (Hadary et al., OSDI
    2020). Its published runs ignore memory and round scores to hundredths: `memory_weight=0 steps=100`.

    Args:
        cpu_weight: Weight of CPU, >= 0.
        memory_weight: Weight of memory, >= 0.
        generic_weight: Weight of each generic resource or device family, >= 0.
        steps: 100 rounds scores down to hundredths, as the published experiments do, and the lower id wins a tie.
            0 does not round.
    """

    name = "best-fit"
    aim = "packing:higher"
    is_stateless = True
    is_node_local = True

    def __init__(
        self, cpu_weight: float = 1.0, memory_weight: float = 1.0, generic_weight: float = 1.0, steps: int = 0
    ) -> None:
        check_weights(self.name, cpu_weight, memory_weight, generic_weight)
        self._cpu, self._memory, self._generic = cpu_weight, memory_weight, generic_weight
        self._steps = as_steps_array(steps, self.name)
        #: (`serial` of a view, {generic kinds that a group requests: weights}). All branches of that view share this
        #: cache.
        self._weights_cache: tuple[int | None, dict[tuple[str, ...], _Weights]] = (None, {})
        #: Cache for incremental updates of the free resources: (weights, `NodeTable.mark`, value of each node).
        self._last_mean_free: tuple[_Weights, object, Floats] | None = None

    def score(self, group: Group, nodes: NodeTable, view: ClusterView) -> Scores:
        """Score each node with 1 minus the weighted mean of its free resources after placement."""
        wanted, weights = group.reservation, self._weights(tuple(group.reservation.generic), nodes, view.serial)
        taken = wanted.nano_cpus * weights.cpu + wanted.memory_bytes * weights.memory
        for kind, weight in weights.generic:
            taken += wanted.generic[kind] * weight
        for family, weight in weights.devices:
            width, depth = split_device_request(wanted.devices.get(family, 0))
            taken += width * depth * weight
        values = (1.0 + taken) - self._find_mean_free(weights, nodes)
        return build_scores(np.minimum(values, _MAX_SCORE, out=values), group, view, self._steps)

    def _find_mean_free(self, weights: _Weights, nodes: NodeTable) -> Floats:
        """Return the weighted mean of the free resources of each node, at most 1.0."""
        last = self._last_mean_free
        changed = nodes.changed_since(last[1]) if last is not None and last[0] is weights else None
        if last is None or changed is None or len(changed) > MAX_LOOPED_NODES:
            # Convert to floats first: numpy takes twice as long if it converts during the multiplication.
            left: Floats = weights.left(nodes, methodcaller("astype", np.float64))
            np.minimum(left, 1.0, out=left)
        else:
            left = last[2].copy()
            for at in changed.tolist():
                left[at] = min(1.0, weights.left(nodes, methodcaller("item", at)))
        self._last_mean_free = (weights, nodes.mark, left)
        return left

    def _weights(self, generic: tuple[str, ...], nodes: NodeTable, serial: int) -> _Weights:
        if self._weights_cache[0] != serial:
            self._weights_cache = (serial, {})
        found = self._weights_cache[1].get(generic)
        if found is None:
            families = nodes.device_families
            whole = self._cpu + self._memory + self._generic * (len(generic) + len(families))
            found = self._weights_cache[1][generic] = _Weights(
                self._cpu / whole / _find_largest_total(nodes.cpu_total),
                self._memory / whole / _find_largest_total(nodes.memory_total),
                tuple(
                    (kind, self._generic / whole / _find_largest_total(nodes.generic_total(kind))) for kind in generic
                ),
                tuple(
                    (family, self._generic / whole / _find_largest_total(nodes.family_total(family)))
                    for family in families
                ),
            )
        return found

    def formula(self) -> str:
        parts = [f"{self._cpu:g} x left(cpu)", f"{self._memory:g} x left(memory)"]
        parts.append(f"{self._generic:g} x left(each generic kind asked for, each family of devices)")
        return f"1 - ({' + '.join(parts)}) / (sum of these weights), where left(r) = (free - need) / largest total"


def _find_largest_total(total: Ints) -> int:
    """Return the largest amount that any node has, at least 1."""
    return max(1, int(total.max(initial=0)))
