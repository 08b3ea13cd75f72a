"""The cost of uneven node load (`GuestLoad`), with one term for each resource.

A node's *target* is the cluster's share of a resource, unless moves cannot reach that; see `ReachableLoad`. Its
*distance* is its own share minus the target, divided by a scale. For memory, the scale is the target. For reserved CPUs
and generic kinds, it is the highest target of any resource. The *excess* of a node is the sum of the squares of the
distances beyond the slack, without the part that no move can remove. `measured_load` has the other source of loads.
"""

from abc import ABC, abstractmethod

import numpy as np

from swarmlab.plugin import Counts, Flags, Floats, Group, Ints, NodeTable, NodeTargets, TaskView

from .guest_load import GuestLoad
from .resource_kinds import free_resources, total_resources

#: Tolerance for comparing shares and costs, so that rounding errors do not count as gains.
NOTHING = 1e-9
#: Load within the slack is weighted by the move price / TIE_DIVISOR. That breaks ties in favor of lighter nodes.
TIE_DIVISOR = 100
#: Minimum divisor of the distance from the target for resources other than memory. Without it, a few small reservations
#: would outweigh memory.
MIN_SCALE = 0.5
#: Minimum divisor of the memory distance, as a fraction of the highest target. It avoids division by a target of 0.
MIN_MEMORY_SCALE = 0.005
#: No load moves to a node whose target exceeds that of the service's nodes by this factor. Otherwise tasks would move
#: to a node that a database fills.
CLEARLY_FULLER = 1.25
#: Spreading may fill a small node at most this far above the cluster's reserved share. Equal task counts would fill it
#: completely.
SMALL_NODE_MARGIN = 0.2


class NodeLoadModel(ABC):
    """The nodes' loads, and the cost (excess) of their distance from the targets. Moves do not change the targets."""

    def __init__(self, usable: Flags, amounts: Floats) -> None:
        self.usable = usable
        #: [resource, node]: the load of the node's tasks.
        self.amounts = amounts
        #: Number of usable nodes, at least 1.
        self.width = max(1, int(usable.sum()))
        self._excess = self.measure(np.arange(len(usable)), self.amounts)

    @property
    def excess(self) -> float:
        """The mean cost of the usable nodes; 0 if all loads are within the slack of their targets."""
        return float(self._excess.sum()) / self.width

    @property
    def highest_excess(self) -> float:
        """The highest cost of any single node."""
        return float(self._excess.max(initial=0.0))

    @abstractmethod
    def heights(self, amounts: Floats) -> Floats:
        """Return how far each node would be above its target load with the loads `amounts`; negative if below."""

    @abstractmethod
    def measure(self, nodes: Ints, amounts: Floats, within: float = 0.0) -> Floats:
        """Return the cost of each of `nodes` with the loads `amounts`. `within` weights a tie-breaker without slack."""

    @abstractmethod
    def need(self, group: Group, task: TaskView | None = None) -> Floats:
        """Return the load that one task of the group adds to a node, with an entry for each row of `amounts`."""

    def changes(self, needs: Floats, sources: Ints, targets: Ints) -> Floats:
        """Return how much each move changes the mean node cost, if the moves are made in order.

        Move i takes a task with the load `needs[i]` from `sources[i]` to `targets[i]`.
        """
        if not len(sources):
            return np.zeros(0)
        # Split each move into two load changes, one on the source and one on the target, and sort them by node.
        nodes = np.stack((sources, targets), axis=1).ravel()
        order = nodes.argsort(kind="stable")
        nodes = nodes[order]
        added = needs.reshape(-1, len(self.amounts)).T.repeat(2, axis=1)[:, order] * np.where(order % 2, 1.0, -1.0)
        first = np.diff(nodes, prepend=-1) > 0
        total = added.cumsum(axis=1)
        total -= (total - added)[:, first][:, first.cumsum() - 1]
        after = self.measure(nodes, self.amounts[:, nodes] + total)
        found: Floats = np.zeros(len(nodes))
        found[order] = (after - np.where(first, self._excess[nodes], np.roll(after, 1))) / self.width
        return found[::2] + found[1::2]


class ReservedLoad(NodeLoadModel):
    """Node loads by memory and reservations, without global services. Row 0 of `amounts` is memory.

    Args:
        guests: The source of node sizes and task loads.
        nodes: Node table of the branch.
        usable: Nodes that count.
        slack: Allowed distance from the target, >= 0.
        taken: Memory that all tasks of each node take.
        targets: The target loads; by default the cluster's mean.
    """

    def __init__(
        self,
        guests: GuestLoad,
        nodes: NodeTable,
        usable: Flags,
        slack: float,
        taken: Floats,
        targets: NodeTargets | None = None,
    ) -> None:
        self._guests, self._slack = guests, slack
        sizes, amounts = guests.sizes, guests.read_amounts(nodes, taken)
        shares, fair = targets or NodeTargets.of_mean(amounts, sizes * usable)
        scales = find_scales(shares, fair)
        counts = usable & (sizes > 0)
        self._factors, self._offsets = counts / np.maximum(sizes, 1.0) / scales, counts * fair / scales
        self._target_offsets = counts * shares / scales
        #: Extra distance from the target that costs nothing, on nodes that unmovable tasks alone fill above their
        #: target.
        self._tolerated = self._find_tolerated(amounts, nodes.guests) if (shares > fair).any() else None
        #: For each node, the higher of its target shares of memory and CPU.
        self._fullness = fair[:2].max(axis=0)
        super().__init__(usable, amounts)

    def _find_tolerated(self, amounts: Floats, guests: Counts) -> Floats:
        targets, is_above = self._target_offsets, self._target_offsets > self._offsets
        if 2 * guests[is_above.any(axis=0)].sum() < guests.sum():
            # Tolerate small tasks that already run beside a database: they are not worth a restart. Any additional task
            # there has its full cost.
            targets = (amounts * self._factors).clip(targets, (1 + self._slack) * targets)
        tolerated: Floats = is_above * (targets - self._offsets)
        return tolerated

    def heights(self, amounts: Floats) -> Floats:
        found: Floats = (amounts * self._factors - self._target_offsets).sum(axis=0)
        return found

    def measure(self, nodes: Ints, amounts: Floats, within: float = 0.0) -> Floats:
        distances = np.abs(amounts * self._factors.take(nodes, axis=1) - self._offsets.take(nodes, axis=1))
        if self._tolerated is None:
            return self._sum_squares(distances, within)
        tolerated = self._tolerated.take(nodes, axis=1)
        return self._sum_squares(np.maximum(distances, tolerated), within) - self._sum_squares(tolerated, within)

    def _sum_squares(self, distances: Floats, within: float) -> Floats:
        found: Floats = (np.maximum(distances - self._slack, 0.0) ** 2 + within * distances**2).sum(axis=0)
        return found

    def find_fuller(self, held: Counts) -> Flags | None:
        """Return a mask of the nodes whose target is clearly above the targets of all nodes that run a group.

        `held` (task counts) and the result are [node, group]. The result is None if all nodes have the same target.
        """
        if not np.ptp(self._fullness[self.usable]):
            return None
        fullness = np.broadcast_to(self._fullness[:, None], held.shape)
        fuller: Flags = fullness > CLEARLY_FULLER * fullness.max(axis=0, where=held > 0, initial=0.0)
        return fuller

    def need(self, group: Group, task: TaskView | None = None) -> Floats:  # noqa: ARG002
        return np.array(self._guests.need(group), np.float64)


def find_scales(shares: Floats, levels: Floats) -> Floats:
    """Return [resource, node]: the divisor that normalizes a node's distance from its target share."""
    scales = np.tile(levels.max(axis=0, initial=MIN_SCALE), (len(levels), 1))
    scales[0] = np.maximum(levels[0], MIN_MEMORY_SCALE * shares[0].max(initial=1e-16))
    return scales


def find_reserves(nodes: NodeTable) -> dict[str, Ints]:
    """Return {resource: amount that spreading must leave free on each node}, for resources with very small nodes.

    A node is very small if it has at most a third of the median capacity. As many tasks as on the other nodes would
    fill it. The amount is 0 for all other nodes.
    """
    reserves = {}
    for kind in ("cpu", "memory") if nodes.ready.any() else ():
        total = total_resources(nodes, kind)
        ready = np.sort(total[nodes.ready])
        if (is_small := (total > 0) & (3 * total <= ready[len(ready) // 2])).any():
            left = free_resources(nodes, kind)[nodes.ready].sum() / ready.sum() - SMALL_NODE_MARGIN
            reserves[kind] = (is_small * total * max(left, 0.0)).astype(np.int64)
    return reserves
