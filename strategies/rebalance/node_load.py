"""Load of the nodes from all services together, with one term for each resource.

A node's *distance* is its share of a resource minus the cluster's share, divided by a scale. For memory, which
`MemoryLoad` finds, the scale is the cluster's share. For reserved CPUs and generic kinds, it is the cluster's highest
share of any resource, so that a few small reservations do not outweigh memory. The *excess* of a node is the sum of the
squares of the distances beyond the slack. `measured_load` has the other source of loads.
"""

from abc import ABC, abstractmethod
from collections.abc import Sequence

import numpy as np

from swarmlab.plugin import Flags, Floats, Group, Ints, NodeTable, TaskView

from .memory_load import MemoryLoad

#: Smaller differences of shares are rounding errors.
NOTHING = 1e-9
#: Of equal moves, the one to the lightest node wins. That weighs this part of a move's price, too little to pay for it.
TIE_DIVISOR = 100
#: Least scale of the resources other than memory.
LEAST_SCALE = 0.5
#: Levelling fills a small node at most so far above the cluster's share.
SMALL_NODE_MARGIN = 0.2


class NodeLoadModel(ABC):
    """Loads of the nodes, and their cost. The cluster's means are those of the usable nodes, which no move changes."""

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
        """Return how far each node is above the mean with these amounts."""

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
    """Loads by memory and reservations. `amounts` has a row for memory, and one for each other kind.

    Args:
        nodes: Node table.
        usable: Nodes that count.
        slack: Allowed distance from the mean, >= 0.
        memory: Source of the memory of nodes and tasks.
        taken: Memory that the tasks of each node take.
    """

    def __init__(self, nodes: NodeTable, usable: Flags, slack: float, memory: MemoryLoad, taken: Floats) -> None:
        self._memory, self._slack = memory, slack
        self._kinds = list_other_kinds(nodes)
        sizes = np.array([memory.size, *(total_resources(nodes, kind) for kind in self._kinds)])
        amounts = np.array([taken, *(sizes[1:] - [free_resources(nodes, kind) for kind in self._kinds])])
        counts = usable & (sizes > 0)
        means = (amounts * counts).sum(axis=1) / np.maximum((sizes * counts).sum(axis=1), 1.0)
        scales = np.array(find_scales(means.tolist()))[:, None]
        self._factors, self._offsets = counts / np.maximum(sizes, 1.0) / scales, counts * means[:, None] / scales
        super().__init__(usable, amounts)

    def heights(self, amounts: Floats) -> Floats:
        found: Floats = (amounts * self._factors - self._offsets).sum(axis=0)
        return found

    def measure(self, nodes: Ints, amounts: Floats, within: float = 0.0) -> Floats:
        distances = np.abs(amounts * self._factors.take(nodes, axis=1) - self._offsets.take(nodes, axis=1))
        found: Floats = (np.maximum(distances - self._slack, 0.0) ** 2 + within * distances**2).sum(axis=0)
        return found

    def need(self, group: Group, task: TaskView | None = None) -> Floats:  # noqa: ARG002
        amounts = needed_resources(group)
        return np.array([self._memory.of_task(group), *(amounts.get(kind, 0) for kind in self._kinds)], np.float64)


def list_other_kinds(nodes: NodeTable) -> tuple[str, ...]:
    """Return the resources beside memory that count for the load."""
    devices = {kind for kinds in nodes.device_families.values() for kind in kinds}
    return ("cpu", *(kind for kind in nodes.generic_kinds if kind not in devices))


def find_scales(means: Sequence[float]) -> list[float]:
    """Return the scale of each resource, from the cluster's shares. Memory is first in both."""
    return [max(means[0], 1e-18), *[max(LEAST_SCALE, *means)] * (len(means) - 1)]


def find_reserves(nodes: NodeTable) -> dict[str, Ints]:
    """Return {kind: what levelling leaves free on each node}, if a node has at most a third of the median of it.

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


def needed_resources(group: Group) -> dict[str, int]:
    """Return what a task reserves of "cpu", "memory" and each generic kind."""
    return {"cpu": group.reservation.nano_cpus, "memory": group.reservation.memory_bytes, **group.reservation.generic}


def total_resources(nodes: NodeTable, kind: str) -> Ints:
    """Return the nodes' totals of "cpu", "memory" or a generic kind."""
    totals = {"cpu": nodes.cpu_total, "memory": nodes.memory_total}
    return totals[kind] if kind in totals else nodes.generic_total(kind)


def free_resources(nodes: NodeTable, kind: str) -> Ints:
    """Return what is free of "cpu", "memory" or a generic kind on each node."""
    free = {"cpu": nodes.cpu_free, "memory": nodes.memory_free}
    return free[kind] if kind in free else nodes.generic_free(kind)
