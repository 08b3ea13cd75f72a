"""Computes the most even load that moves can reach on each node. With dedicated nodes, it differs from the mean.

Immovable load stays where it is. Movable load is distributed over the nodes that accept it, the emptiest first
(water-filling). Services with the same feasible nodes form a *pool*. If the pools' node sets are disjoint or nested,
one pass from the smallest to the largest is exact. Overlapping pools are redistributed until nothing changes.
"""

from collections.abc import Callable, Iterable
from typing import NamedTuple

import numpy as np

from swarmlab import api
from swarmlab.plugin.decisions import Flags, Floats, Ints, Placement
from swarmlab.plugin.groups import Group
from swarmlab.plugin.views import ClusterView

#: Relative tolerance: two utilizations count as equal if they differ by less than 1%.
PRECISION = 0.01
#: Maximum number of water-filling passes over the pools.
MAX_PASSES = 50
#: A task is too large to balance if it exceeds both `HUGE_TASKS` x the median task, and `HUGE_NODES` x the load of its
#: pool's largest node at mean utilization.
HUGE_TASKS, HUGE_NODES = 8, 2


class NodeTargets(NamedTuple):
    """Target utilizations, with a row per resource and a column per node. Provisional. Since plugin API 1.4."""

    #: Utilization of each node once all movable load is evenly distributed.
    shares: Floats
    #: Utilization up to which movable load fills each node. It is below `shares` if the immovable load alone exceeds
    #: it.
    levels: Floats

    @classmethod
    def of_mean(cls, amounts: Floats, sizes: Floats) -> NodeTargets:
        """Return the mean utilization as each node's target. Nodes whose capacity in `sizes` is 0 are ignored."""
        means = (amounts * (sizes > 0)).sum(axis=1) / np.maximum(sizes.sum(axis=1), 1.0)
        shares = means[:, None].repeat(sizes.shape[1], axis=1)
        return cls(shares, shares.copy())


class ReachableLoad:
    """Finds the load that moves of `groups` can give each `usable` node. Provisional. Since plugin API 1.4."""

    def __init__(self, view: ClusterView, usable: Flags, groups: Iterable[Group]) -> None:
        self._usable = usable
        #: {service: mask of the usable nodes that accept its tasks}. Services with equal masks share one array.
        self.accepting: dict[api.ServiceId, Flags] = {}
        self._pools: dict[bytes, list[Group]] = {}
        self._places: dict[api.ServiceId, Ints] = {}
        for group in groups:
            counts = view.nodes.tasks_of(group.service)
            places = (usable & (counts > 0)).nonzero()[0]
            if len(places) and np.count_nonzero(nodes := usable & self.find_accepting(view, group)) > 1:
                pool = self._pools.setdefault(np.packbits(nodes).tobytes(), [])
                self.accepting[group.service] = self.accepting[pool[0].service] if pool else nodes
                self._places[group.service] = places.repeat(counts[places])
                pool.append(group)

    @staticmethod
    def find_unsuitable(view: ClusterView, group: Group) -> Flags:
        """Return a mask of the nodes that reject the group for reasons that moving its tasks cannot change.

        Lack of capacity, missing affinity partners and conflicts with the group's own tasks do not count.
        """
        mask = np.zeros(len(view.nodes), np.bool_)
        if any(each.kind in ("", "apart") for each in view.refusals(group)) and not view._is_pod(group):
            view = view.after(Placement.of(group.id, -view.nodes.tasks_of(group.service)))
        for refusal in view.refusals(group):
            if refusal.is_fixed or refusal.kind in ("", "apart"):
                mask |= refusal.mask
        return mask

    @classmethod
    def find_accepting(cls, view: ClusterView, group: Group) -> Flags:
        """Return a mask of the nodes among which the group's tasks may be balanced, ignoring free capacity."""
        here, suitable = view.nodes.tasks_of(group.service) > 0, ~cls.find_unsuitable(view, group)
        # Balancing never moves a task between the choices of a term `A else B`.
        if np.count_nonzero(ranks := view.ranks(group)):
            suitable &= np.isin(ranks, ranks[here])
        found: Flags = here | (suitable & here.any())
        return found

    def find_targets(
        self, amounts: Floats, sizes: Floats, read_tasks: Callable[[Group, Ints], tuple[Ints, Floats] | None]
    ) -> NodeTargets:
        """Return each node's target utilization. It is the mean of the usable nodes wherever moves can reach that.

        Args:
            amounts: Total load of each node, with a row for each resource.
            sizes: Capacity of each node, with the same rows.
            read_tasks: Called with a group and the node index of each of its tasks. Returns the node indices of the
                movable tasks and their loads, with a column per task; or `None` if no task is movable.
        """
        pools = []
        for groups in self._pools.values():
            tasks = [own for group in groups if (own := read_tasks(group, self._places[group.service]))]
            if tasks:
                places, needs = map(np.hstack, zip(*tasks, strict=True))
                pools.append((self.accepting[groups[0].service], places, needs))
        pools.sort(key=lambda pool: np.count_nonzero(pool[0]))
        sizes = sizes * self._usable
        found = NodeTargets.of_mean(amounts, sizes)
        medians = np.median(np.hstack([needs for _, _, needs in pools] or [np.zeros((len(sizes), 1))]), axis=1)
        for row, mean in enumerate(found.shares.max(axis=1, initial=0.0).tolist()):
            filling = _WaterFilling(amounts[row], sizes[row], mean)
            for nodes, places, needs in pools:
                filling.add_pool(nodes, places, needs[row], medians[row])
            found.shares[row], found.levels[row] = filling.level()
        return found


class _WaterFilling:
    """Computes the target utilizations for one resource by water-filling. Nodes with capacity 0 are ignored."""

    def __init__(self, amounts: Floats, sizes: Floats, mean: float) -> None:
        self._amounts, self._counts, self._mean = amounts, sizes > 0, mean
        self._sizes = np.where(self._counts, sizes, np.inf)
        #: Load of each node: the immovable part, plus the movable load that has been assigned to the node so far.
        self._held = amounts.astype(np.float64)
        #: (indices of the accepting nodes, total movable load) of each pool.
        self._pools: list[tuple[Ints, float]] = []

    def add_pool(self, accepting: Flags, places: Ints, needs: Floats, median: float) -> None:
        """Add a pool whose movable tasks run on the nodes `places` and have the loads `needs`.

        Their load is subtracted from their nodes, to be redistributed over the nodes `accepting`. On each node, the
        largest task that is too large to balance counts as immovable.
        """
        nodes = (accepting & self._counts).nonzero()[0]
        places, needs = places[self._counts[places]], needs[self._counts[places]]
        if not len(places):
            return
        largest_load = self._amounts[nodes].sum() / self._sizes[nodes].sum() * self._sizes[nodes].max()
        is_huge = needs > max(HUGE_TASKS * median, HUGE_NODES * largest_load)
        staying = np.zeros(len(self._held))
        np.maximum.at(staying, places[is_huge], needs[is_huge])
        taken = np.bincount(places, needs, len(staying)) - staying
        self._held -= taken
        self._pools.append((nodes, float(taken.sum())))

    def level(self) -> tuple[Floats, Floats]:
        """Distribute the movable load, and return this resource's row of `NodeTargets.shares` and of `levels`."""
        held, sizes, tolerance = self._held, self._sizes, PRECISION * self._mean
        poured = [np.zeros(len(nodes)) for nodes, _ in self._pools]
        shares = held / sizes
        for _ in range(MAX_PASSES):
            for (nodes, amount), own in zip(self._pools, poured, strict=True):
                others = held[nodes] - own
                own[:] = _pour(amount, others, sizes[nodes])
                held[nodes] = others + own
            before, shares = shares, held / sizes
            if (np.abs(shares - self._mean) <= tolerance)[self._counts].all():
                return np.full(len(held), self._mean), np.full(len(held), self._mean)
            if (np.abs(shares - before) <= tolerance / MAX_PASSES).all():
                break
        levels = np.full(len(held), np.nan)  # Nodes that belong to no pool keep NaN.
        for nodes, _ in self._pools:
            levels[nodes] = np.fmax(levels[nodes], shares[nodes].min())
        return shares, np.where(levels < (1 - PRECISION) * shares, levels, shares)


def _pour(amount: float, held: Floats, sizes: Floats) -> Floats:
    """Return the load that each node receives if `amount` raises the emptiest nodes to one utilization.

    `held` is the current load, and `sizes` the capacity. With equal sizes, 4 on the loads [1, 3, 9] gives [3, 1, 0].
    """
    order = (held / sizes).argsort(kind="stable")
    # Compute the common utilization of the k emptiest nodes for each k. A wrong k gives too high a value, so the
    # minimum is the answer.
    level = ((amount + held[order].cumsum()) / sizes[order].cumsum()).min()
    added: Floats = np.maximum(level * sizes - held, 0.0)
    return added
