"""The load that moves can bring each node to. With dedicated nodes, that is not the cluster's mean.

Immovable load stays where it is. The rest is poured over the nodes that accept it, the emptiest first (water-filling).
Services that the same nodes accept form a *pool*. If pools are separate or nested, one pass from the smallest to the
largest is exact. Pools that overlap are poured again until nothing changes.
"""

from collections.abc import Callable, Iterable
from typing import NamedTuple

import numpy as np

from swarmlab import api
from swarmlab.plugin.decisions import Flags, Floats, Ints, Placement
from swarmlab.plugin.groups import Group
from swarmlab.plugin.views import ClusterView

#: Shares are equal if they differ by less than this part.
PRECISION = 0.01
#: Most passes over the pools.
PASSES = 50
#: A task cannot be levelled if it is so many times the median task, and so many times the mean load of a whole node.
HUGE_TASKS, HUGE_NODES = 8, 2


class NodeTargets(NamedTuple):
    """Shares of the nodes' sizes, with a row for each resource. Provisional. Since plugin API 1.4."""

    #: What each node holds once all movable load is level.
    shares: Floats
    #: The share up to which movable load fills each node. It is below `shares` if immovable load alone exceeds it.
    levels: Floats

    @classmethod
    def of_mean(cls, amounts: Floats, sizes: Floats) -> NodeTargets:
        """Return the targets if any load can go to any node whose size is not 0."""
        means = (amounts * (sizes > 0)).sum(axis=1) / np.maximum(sizes.sum(axis=1), 1.0)
        shares = means[:, None].repeat(sizes.shape[1], axis=1)
        return cls(shares, shares.copy())


class ReachableLoad:
    """Finds the load that moves of `groups` can give each `usable` node. Provisional. Since plugin API 1.4."""

    def __init__(self, view: ClusterView, usable: Flags, groups: Iterable[Group]) -> None:
        self._usable = usable
        #: {service: the usable nodes that accept its tasks}. The services of a pool share one array.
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
        """Return the nodes that take no task of the group even with room, its partners, and none of its tasks."""
        mask = np.zeros(len(view.nodes), np.bool_)
        if any(each.kind in ("", "apart") for each in view.refusals(group)) and not view._is_pod(group):
            view = view.after(Placement.of(group.id, -view.nodes.tasks_of(group.service)))
        for refusal in view.refusals(group):
            if refusal.is_fixed or refusal.kind in ("", "apart"):
                mask |= refusal.mask
        return mask

    @classmethod
    def find_accepting(cls, view: ClusterView, group: Group) -> Flags:
        """Return the nodes between which the group's tasks may move for balance, if there is room."""
        here, suitable = view.nodes.tasks_of(group.service) > 0, ~cls.find_unsuitable(view, group)
        if np.count_nonzero(ranks := view.ranks(group)):  # No task moves from one choice to another.
            suitable &= np.isin(ranks, ranks[here])
        found: Flags = here | (suitable & here.any())
        return found

    def find_targets(
        self, amounts: Floats, sizes: Floats, read_tasks: Callable[[Group, Ints], tuple[Ints, Floats] | None]
    ) -> NodeTargets:
        """Return the targets. Where the mean of the usable nodes can be reached, it is the target of all.

        Args:
            amounts: What all tasks of each node take, with a row for each resource.
            sizes: What each node has of these resources.
            read_tasks: Gets a group, and the node of each of its tasks. Returns the nodes of the movable tasks, and
                what each takes, as columns; or `None` if all of them stay.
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
    """The targets for one resource. Nodes of the size 0 take no part."""

    def __init__(self, amounts: Floats, sizes: Floats, mean: float) -> None:
        self._amounts, self._counts, self._mean = amounts, sizes > 0, mean
        self._sizes = np.where(self._counts, sizes, np.inf)
        #: What stays on each node, and what has been poured on it.
        self._held = amounts.astype(np.float64)
        #: The nodes and the movable load of each pool.
        self._pools: list[tuple[Ints, float]] = []

    def add_pool(self, accepting: Flags, places: Ints, needs: Floats, median: float) -> None:
        """Take the tasks at `places` off their nodes, except for one huge task of each node."""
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
        """Return a row of each field of `NodeTargets`."""
        held, sizes, tolerance = self._held, self._sizes, PRECISION * self._mean
        poured = [np.zeros(len(nodes)) for nodes, _ in self._pools]
        shares = held / sizes
        for _ in range(PASSES):
            for (nodes, amount), own in zip(self._pools, poured, strict=True):
                others = held[nodes] - own
                own[:] = _pour(amount, others, sizes[nodes])
                held[nodes] = others + own
            before, shares = shares, held / sizes
            if (np.abs(shares - self._mean) <= tolerance)[self._counts].all():
                return np.full(len(held), self._mean), np.full(len(held), self._mean)
            if (np.abs(shares - before) <= tolerance / PASSES).all():
                break
        levels = np.full(len(held), np.nan)  # That stays for the nodes of no pool.
        for nodes, _ in self._pools:
            levels[nodes] = np.fmax(levels[nodes], shares[nodes].min())
        return shares, np.where(levels < (1 - PRECISION) * shares, levels, shares)


def _pour(amount: float, held: Floats, sizes: Floats) -> Floats:
    """Return what each node gets if the amount fills the emptiest ones to one level."""
    order = (held / sizes).argsort(kind="stable")
    # A level over too few of the emptiest nodes is too high, and so is one that includes a node above it.
    level = ((amount + held[order].cumsum()) / sizes[order].cumsum()).min()
    added: Floats = np.maximum(level * sizes - held, 0.0)
    return added
