"""Load of the nodes from all services together, and moves that make it more even.

There are two loads: the share of memory that `MemoryLoad` finds, relative to that of the cluster; and the dominant
share, that is the largest reserved share of CPU, memory and the generic kinds, minus that of the cluster. A node within
`slack` of the mean has no excess; beyond that its excess is the square of the distance.

Source of the dominant share: Ghodsi et al., NSDI 2011.
"""

from collections.abc import Sequence

import numpy as np

from swarmlab.plugin import ClusterView, Flags, Floats, Group, Ints, NodeTable, Placement

from .leveling import ServicePlan, capacity_for
from .memory_load import MemoryLoad
from .single_replicas import MOVE_PRICE

#: Smaller differences of shares are rounding errors.
NOTHING = 1e-9
#: Number of the lightest nodes that are tried before the others.
FEW = 32
#: The same for each of several nodes that are relieved at once, which needs more light nodes than `FEW`.
FEW_EACH = 8
#: Most nodes that are relieved at once.
MOST_SOURCES = 64


class NodeLoadModel:
    """Loads of the nodes, updated with each move.

    The means are those of the usable nodes. They are constant, because a move changes neither the memory of tasks nor
    their reservations.

    Args:
        nodes: Node table at the start.
        usable: Nodes that count.
        slack: Allowed distance from the mean, >= 0.
        memory: Source of the memory of nodes and tasks.
        taken: Memory that the tasks of each node take at the start.
    """

    def __init__(self, nodes: NodeTable, usable: Flags, slack: float, memory: MemoryLoad, taken: Floats) -> None:
        self.usable = usable
        self._memory = memory
        self.taken = taken.copy()
        #: What each node's tasks would take if all nodes had the same share.
        self.fair: Floats = memory.size * max(float(taken[usable].sum() / max(1.0, memory.size[usable].sum())), 1e-18)
        self._kinds = ("cpu", "memory", *nodes.generic_kinds)
        total = np.array([total_resources(nodes, kind) for kind in self._kinds], np.float64)
        free = np.array([free_resources(nodes, kind) for kind in self._kinds], np.float64)
        #: Reserved amount and total of each node, one row for each kind.
        self._used, self._whole = np.where(total > 0, total - free, 0.0), np.where(total > 0, total, np.inf)
        self._slack = slack
        self._width = max(1, int(usable.sum()))
        have, reserved = total[:, usable].sum(axis=1), self._used[:, usable].sum(axis=1)
        self._share = float(np.max(np.divide(reserved, have, out=np.zeros(len(have)), where=have > 0), initial=0.0))
        self._excess: Floats = np.zeros(len(usable))
        #: Distance of each usable node above the means, minus the slack: the sum for both loads.
        self.above: Floats = np.zeros(len(usable))
        #: Usable nodes that are below one of the means by more than the slack.
        self.below: Flags = np.zeros(len(usable), np.bool_)
        #: Distance of each node from the means, without slack: the sum for both loads.
        self.heights: Floats = np.zeros(len(usable))
        self._measure(np.arange(len(usable)))

    @property
    def excess(self) -> float:
        """Mean excess of the nodes; 0 if all are within the slack."""
        return float(self._excess.sum()) / self._width

    @property
    def least_gain(self) -> float:
        """The least change of `excess` that counts. Measured memory changes a little all the time."""
        return MOVE_PRICE / self._width if self._memory.is_measured else NOTHING

    def free(self, node: int) -> Floats:
        """Return what the node has free, by kind."""
        free: Floats = self._whole[:, node] - self._used[:, node]
        return free

    def relief(self, needs: Floats, which: Ints, sources: Ints, targets: Ints) -> Floats:
        """Return how much less excess there is for each of some moves.

        Args:
            needs: Resources of a task, one row for each candidate task; see `need`.
            which: Index of the node in `sources` that each of these tasks leaves.
            sources: Nodes that tasks leave, all usable.
            targets: Possible targets, all usable, one row for each source.

        Returns:
            A row for each task with an entry for each of its targets; -inf where the resources are not free.
        """
        memory, needs = needs[:, 0], needs[:, 1:]
        # `take` is several times faster here than an index.
        there = self._used[:, targets].take(which, axis=1)
        there += needs.T[:, :, None]
        there /= self._whole[:, targets].take(which, axis=1)
        share = there.max(axis=0)
        left = self._used[:, sources].take(which, axis=1)
        left -= needs.T
        left /= self._whole[:, sources].take(which, axis=1)
        own, others = sources.take(which), targets.take(which, axis=0)
        fewer = self._beyond((self.taken[own] - memory) / self.fair[own] - 1.0) - self._excess[own]
        found = self._beyond(share - self._share)
        found += self._beyond((self.taken.take(others) + memory[:, None]) / self.fair.take(others) - 1.0)
        found -= self._excess.take(others)
        found += (fewer + self._beyond(left.max(axis=0) - self._share))[:, None]
        found /= -self._width
        found[share > 1.0] = -np.inf
        return found

    def need(self, group: Group) -> Floats:
        """Return the memory that one task of the group takes, and then its reservation by kind."""
        wanted = group.reservation
        amounts = {"cpu": wanted.nano_cpus, "memory": wanted.memory_bytes, **wanted.generic}
        return np.array([self._memory.of_task(group), *(amounts.get(kind, 0) for kind in self._kinds)], np.float64)

    def shift(self, needs: Floats, sources: Ints, targets: Ints) -> None:
        """Move a task with each row of `needs` from its source to its target. All these nodes are different."""
        if not len(needs):
            return
        self.taken[sources] -= needs[:, 0]
        self.taken[targets] += needs[:, 0]
        self._used[:, sources] -= needs[:, 1:].T
        self._used[:, targets] += needs[:, 1:].T
        self._measure(np.concatenate((sources, targets)))

    def changes(self, needs: Floats, sources: Ints, targets: Ints) -> Floats:
        """Return the change of the excess with each of some moves that are made one after the other."""
        # Two steps for each move, sorted by node: one task less on the source, one more on the target.
        nodes = np.stack((sources, targets), axis=1).ravel()
        order = nodes.argsort(kind="stable")
        nodes = nodes[order]
        added = needs.reshape(-1, 1 + len(self._kinds)).T.repeat(2, axis=1)[:, order] * np.where(order % 2, 1.0, -1.0)
        first = np.diff(nodes, prepend=-1) > 0
        total = added.cumsum(axis=1)
        total -= (total - added)[:, first][:, first.cumsum() - 1]
        memory, share = self._distances(nodes, self.taken[nodes] + total[0], self._used[:, nodes] + total[1:])
        after = np.where(self.usable[nodes], self._beyond(memory) + self._beyond(share), 0.0)
        found: Floats = np.zeros(len(nodes))
        found[order] = (after - np.where(first, self._excess[nodes], np.roll(after, 1))) / self._width
        return found[::2] + found[1::2]

    def _measure(self, nodes: Ints) -> None:
        """Update the distances of these nodes from the means."""
        usable, slack = self.usable[nodes], self._slack
        memory, share = self._distances(nodes, self.taken[nodes], self._used[:, nodes])
        self._excess[nodes] = np.where(usable, self._beyond(memory) + self._beyond(share), 0.0)
        self.above[nodes] = np.where(usable, np.maximum(memory - slack, 0.0) + np.maximum(share - slack, 0.0), 0.0)
        self.below[nodes] = usable & ((memory < -slack) | (share < -slack))
        self.heights[nodes] = memory + share

    def _distances(self, nodes: Ints, taken: Floats, used: Floats) -> tuple[Floats, Floats]:
        """Return the distances of these nodes from both means with this memory taken and these amounts reserved."""
        return taken / self.fair[nodes] - 1.0, (used / self._whole[:, nodes]).max(axis=0, initial=0.0) - self._share

    def _beyond(self, distance: Floats) -> Floats:
        """Return the square of the part of the distance that exceeds the slack."""
        found: Floats = np.abs(distance)
        found -= self._slack
        np.maximum(found, 0.0, out=found)
        found *= found
        return found


class LoadRelief:
    """Search for moves that relieve loaded nodes and keep every service as level as it is.

    It repeats the best move of the heaviest node until no move gains enough. If there are many light nodes, it finds
    such moves for several nodes at once, each to light nodes of its own. It works with numbers of tasks, so a task
    whose target changes still moves once. Each move lowers the excess load and makes no service less level, so the
    search ends, and finds nothing when repeated.

    Args:
        plans: Plans of the services whose tasks may move.
        load: Load of the nodes after all plans.
        branch: View of the cluster after all plans.
        overall: Weight of the nodes' loads, relative to the services.
        least: Minimum gain of a move.
        running: Number of tasks in the cluster.
        exact: Read the room for each move from a branch, which is slow. Else it is computed from the resources.
    """

    def __init__(
        self,
        plans: Sequence[ServicePlan],
        load: NodeLoadModel,
        branch: ClusterView,
        overall: float,
        least: float,
        running: int,
        *,
        exact: bool,
    ) -> None:
        self._plans, self._load, self._branch = plans, load, branch
        self._overall, self._least, self._exact = overall, max(least, overall * load.least_gain, NOTHING), exact
        shape = (len(plans), len(branch.nodes))
        #: Tasks of each service, and further ones that would fit; one row for each node, as most reads are of a node.
        self.numbers = np.array([plan.numbers for plan in plans], np.int32).reshape(shape).T.copy()
        rooms = [capacity_for(branch, plan.group, plan.tiers) for plan in plans]
        self._room = np.array(rooms, np.int32).reshape(shape).T.copy()
        #: Whether no task of the service may leave the node.
        self._fixed = self.numbers == 0
        self._weights = np.array([plan.weight(running) for plan in plans], np.float64)
        self._needs = np.array([load.need(plan.group) for plan in plans], np.float64)
        self._uneven = np.array([not plan.is_flat for plan in plans], np.bool_)
        #: As in `load`, but -inf for nodes that no task leaves.
        self._above = np.where(load.usable, load.above, -np.inf)
        self._heights = np.where(load.usable, load.heights, -np.inf)

    def search(self) -> list[int]:
        """Change `numbers`, and return the indices of the plans with moves."""
        moved: set[int] = set()
        while self._plans and len(sources := self._heaviest()):
            found = self._best(sources)
            moved |= self._move(found)
            for source in np.setdiff1d(sources, found[0]) if found.shape[1] < len(sources) else ():
                # It may find a move among all targets, unless it was the only source and has tried them.
                best = self._best(np.array([source])) if len(sources) > 1 else found
                if best.size:
                    moved |= self._move(best)
                else:
                    self._above[source] = self._heights[source] = -np.inf
            if self._load.excess <= NOTHING:
                break
        return sorted(moved)

    def _heaviest(self) -> Ints:
        """Return the nodes with the highest load that tasks may leave; none if all are even, or none is left."""
        load = self._load
        heaviest = int(self._above.argmax())
        overloaded = self._above[heaviest] > 0.0
        if not overloaded:
            heaviest = int(self._heights.argmax())
            if not load.below.any() or self._heights[heaviest] == -np.inf:
                return np.zeros(0, np.int64)
        count = 1
        if not self._exact and not self._uneven.any():
            light = int(np.count_nonzero(load.usable if overloaded else load.below))
            count = min(MOST_SOURCES, light // (FEW_EACH + 1)) if light > FEW else 1
        if count <= 1:
            return np.array([heaviest])
        order, floor = (self._above, 0.0) if overloaded else (self._heights, -np.inf)
        places = ((order >= np.partition(order, -count)[-count]) & (order > floor)).nonzero()[0]
        # Of equal ones, the first.
        return np.sort(places[(-order[places]).argsort(kind="stable")[:count]])

    def _move(self, moves: Ints) -> set[int]:
        """Move tasks as `_best` returns them, and return their plans. Do not find a move again that is not possible."""
        sources, rows, targets = moves[:, [self._is_possible(*move) for move in moves.T.tolist()]]
        self.numbers[sources, rows] -= 1
        self.numbers[targets, rows] += 1
        self._room[targets, rows] -= 1
        self._fixed[targets, rows] = False
        self._fixed[sources, rows] = self.numbers[sources, rows] == 0
        load = self._load
        load.shift(self._needs[rows], sources, targets)
        nodes = np.concatenate((sources, targets))
        nodes = nodes[self._heights[nodes] > -np.inf]
        self._above[nodes], self._heights[nodes] = load.above[nodes], load.heights[nodes]
        return set(rows.tolist())

    def _is_possible(self, source: int, row: int, target: int) -> bool:
        """Return whether a task of the plan may move. If not, do not find this move again."""
        plan = self._plans[row]
        if not plan.may_leave(source, int(self.numbers[source, row])):
            self._fixed[source, row] = True
            return False
        if self._exact:
            if capacity_for(self._branch, plan.group, plan.tiers)[target] <= 0:
                self._room[target, row] = 0
                return False
            self._branch = self._branch.after(_shift(plan.group.id, source, target))
        return True

    def _best(self, sources: Ints) -> Ints:
        """Return the best move from each node that has one: a row of sources, of plans, and of different targets."""
        each = FEW if len(sources) == 1 else FEW_EACH
        load, count = self._load, each * len(sources)
        usable = (load.usable if load.above[sources[0]] > 0.0 else load.below).copy()
        usable[sources] = False
        targets = usable.nonzero()[0]
        heights = load.heights[targets]
        if len(targets) >= count:
            # Try the lightest nodes first: one of them is usually the best.
            near = heights <= np.partition(heights, count - 1)[count - 1]
            lightest, order = targets[near], heights[near].argsort(kind="stable")
            found = self._best_of(sources, lightest[order[:count]].reshape(each, len(sources)).T)
            if len(sources) > 1 or found.size:
                return found
            targets = np.concatenate((lightest[order[count:]], targets[~near]))
            heights = load.heights[targets]
        return self._best_of(sources, targets[heights.argsort(kind="stable")][None])

    def _best_of(self, sources: Ints, targets: Ints) -> Ints:
        """Return the best move from each node to one of its `targets`, a row sorted by load; see `_best`."""
        # Each candidate is a service on one of the sources.
        which, rows = (~self._fixed[sources]).nonzero()
        if not (len(rows) and targets.size):
            return np.zeros((3, 0), np.int64)
        cells = (targets * len(self._plans)).take(which, axis=0) + rows[:, None]
        own, there = self.numbers[sources[which], rows][:, None], self.numbers.take(cells)
        # Same as `ServiceSkew.changes` for a tree without domains.
        change, allowed = 2 * (there - own + 1), (there < own) & (self._room.take(cells) > 0)
        for at in self._uneven[rows].nonzero()[0].tolist():
            source, row, to = int(sources[which[at]]), rows[at], targets[which[at]]
            plan = self._plans[row]
            changes, not_worse = plan.skew.changes(self.numbers[:, row].astype(np.int64), source)
            change[at] = changes[to]
            allowed[at] = not_worse[to] & (plan.tiers[to] == plan.tiers[source]) & (self._room[to, row] > 0)
        relief = self._load.relief(self._needs[rows], which, sources, targets)
        gains = self._overall * relief - change * self._weights[rows][:, None]
        gains[~(allowed & (relief > NOTHING))] = -np.inf
        counts = np.bincount(which)
        counts = counts[counts > 0]
        first = counts.cumsum() - counts
        highest = gains.max(axis=1)
        best = np.maximum.reduceat(highest, first)
        # Of equal moves of a source, the first target wins, then the first service.
        limit = (best * (1.0 - NOTHING)).repeat(counts)
        order = (gains >= limit[:, None]).argmax(axis=1) * len(which) + np.arange(len(which))
        order[highest < limit] = gains.size
        column, at = np.divmod(np.minimum.reduceat(order, first)[best >= self._least], len(which))
        return np.stack((sources[which[at]], rows[at], targets[which[at], column]))


def _shift(group: str, source: int, target: int) -> Placement:
    """Return a placement with one task less on `source` and one more on `target`."""
    order = [(source, -1), (target, 1)] if source < target else [(target, 1), (source, -1)]
    return Placement(group, np.array([at for at, _ in order], np.int64), np.array([by for _, by in order], np.int64))


def total_resources(nodes: NodeTable, kind: str) -> Ints:
    """Return the nodes' totals of "cpu", "memory" or a generic kind."""
    totals = {"cpu": nodes.cpu_total, "memory": nodes.memory_total}
    return totals[kind] if kind in totals else nodes.generic_total(kind)


def free_resources(nodes: NodeTable, kind: str) -> Ints:
    """Return what is free of "cpu", "memory" or a generic kind on each node."""
    free = {"cpu": nodes.cpu_free, "memory": nodes.memory_free}
    return free[kind] if kind in free else nodes.generic_free(kind)
