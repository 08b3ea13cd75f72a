"""Cost of the nodes' `GuestLoad`, with one term for each resource.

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

#: Smaller differences of shares are ignored. Otherwise rounding errors would count as gains.
NOTHING = 1e-9
#: A lighter node is worth this part of a move's price. Without it, all nodes within the slack would tie.
TIE_DIVISOR = 100
#: Least scale of the resources other than memory. Without it, a few small reservations would outweigh memory.
MIN_SCALE = 0.5
#: Least scale of memory, as a part of the highest target. Without it, a target of 0 would divide by zero.
MIN_MEMORY_SCALE = 0.005
#: No load moves to a node with so many times the target of its own. Otherwise it would join a database's full node.
CLEARLY_FULLER = 1.25
#: Leveling fills a small node at most so far above the cluster's share. Equal task counts would fill it completely.
SMALL_NODE_MARGIN = 0.2


class NodeLoadModel(ABC):
    """Loads of the nodes, and their cost. No move changes the loads that the nodes should have."""

    def __init__(self, usable: Flags, amounts: Floats) -> None:
        self.usable = usable
        #: What the tasks of each node take, with a row for each kind.
        self.amounts = amounts
        #: Number of usable nodes, at least 1.
        self.width = max(1, int(usable.sum()))
        self._excess = self.measure(np.arange(len(usable)), self.amounts)

    @property
    def excess(self) -> float:
        """Mean excess of the nodes; 0 if all are within the slack."""
        return float(self._excess.sum()) / self.width

    @property
    def highest_excess(self) -> float:
        """Excess of the node that has most."""
        return float(self._excess.max(initial=0.0))

    @abstractmethod
    def heights(self, amounts: Floats) -> Floats:
        """Return how far each node is above its target with these amounts."""

    @abstractmethod
    def measure(self, nodes: Ints, amounts: Floats, within: float = 0.0) -> Floats:
        """Return the excess of these nodes with these amounts, plus `within` x a term that has no slack."""

    @abstractmethod
    def need(self, group: Group, task: TaskView | None = None) -> Floats:
        """Return what a task of the group adds to `amounts`."""

    def changes(self, needs: Floats, sources: Ints, targets: Ints) -> Floats:
        """Return the change of the excess with each of some moves that are made one after the other."""
        if not len(sources):
            return np.zeros(0)
        # Two steps for each move, sorted by node: one task less on the source, one more on the target.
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
    """Loads of the guests by memory and reservations. `amounts` has a row for memory, and one for each other kind.

    Args:
        guests: The source of sizes and needs.
        nodes: Node table of the branch.
        usable: Nodes that count.
        slack: Allowed distance from the target, >= 0.
        taken: Memory that all tasks of each node take.
        targets: What the nodes should hold; by default the cluster's mean.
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
        #: The distances that cost nothing, on the nodes that immovable load alone fills above their target.
        self._tolerated = self._find_tolerated(amounts, nodes.guests) if (shares > fair).any() else None
        #: The higher one of each node's targets of memory and CPU.
        self._fullness = fair[:2].max(axis=0)
        super().__init__(usable, amounts)

    def _find_tolerated(self, amounts: Floats, guests: Counts) -> Floats:
        targets, is_above = self._target_offsets, self._target_offsets > self._offsets
        if 2 * guests[is_above.any(axis=0)].sum() < guests.sum():
            # A small task beside a database is not worth a restart. A further one there has its full cost.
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
        """Return which nodes should be clearly fuller than all that run a group; None if all have one target.

        `held` and the result have a row for each node, and a column for each group.
        """
        if not np.ptp(self._fullness[self.usable]):
            return None
        fullness = np.broadcast_to(self._fullness[:, None], held.shape)
        fuller: Flags = fullness > CLEARLY_FULLER * fullness.max(axis=0, where=held > 0, initial=0.0)
        return fuller

    def need(self, group: Group, task: TaskView | None = None) -> Floats:  # noqa: ARG002
        return np.array(self._guests.need(group), np.float64)


def find_scales(shares: Floats, levels: Floats) -> Floats:
    """Return what the distances from these `NodeTargets` are divided by."""
    scales = np.tile(levels.max(axis=0, initial=MIN_SCALE), (len(levels), 1))
    scales[0] = np.maximum(levels[0], MIN_MEMORY_SCALE * shares[0].max(initial=1e-16))
    return scales


def find_reserves(nodes: NodeTable) -> dict[str, Ints]:
    """Return {kind: what leveling leaves free on each node}, if a node has at most a third of the median of it.

    As many tasks as on the other nodes would fill such a small node.
    """
    reserves = {}
    for kind in ("cpu", "memory") if nodes.ready.any() else ():
        total = total_resources(nodes, kind)
        ready = np.sort(total[nodes.ready])
        if (is_small := (total > 0) & (3 * total <= ready[len(ready) // 2])).any():
            left = free_resources(nodes, kind)[nodes.ready].sum() / ready.sum() - SMALL_NODE_MARGIN
            reserves[kind] = (is_small * total * max(left, 0.0)).astype(np.int64)
    return reserves
