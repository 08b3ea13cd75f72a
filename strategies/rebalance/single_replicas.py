"""The most even nodes for the single replicas of a small swarm, by branch and bound.

Moving one task after the other ends too early if tasks and nodes differ in size: the next gain often needs two tasks to
change places. This search assigns the tasks, largest first, and minimises the sum over nodes of (load / fair load - 1)²
plus a price for each move. Its bound pours the remaining load over the nodes as if tasks could be cut.
"""

from collections.abc import Sequence
from typing import NamedTuple

#: Larger swarms have so many tasks on each node that single moves suffice.
MOST_TASKS, MOST_NODES = 60, 16
#: Most bounds that one search computes. Twelve tasks on three nodes need a few hundred.
MOST_BOUNDS = 10_000
#: Least gain of a move. It is that of levelling two nodes that are 3 % above and below their fair loads.
MOVE_PRICE = 0.002
#: Smaller differences are rounding errors.
_NOTHING = 1e-9


class SingleReplica(NamedTuple):
    """A task that may move."""

    load: float
    #: Its reservation, by kind.
    needs: tuple[float, ...]
    #: The node that it runs on, and all that it may end on.
    home: int
    allowed: tuple[int, ...]


class EvenSearch:
    """One search.

    Args:
        tasks: The tasks to assign.
        loads: Load of each node without them.
        fair: Load of each node if all had the same share.
        free: What each node has free without them, by kind.
    """

    def __init__(
        self,
        tasks: Sequence[SingleReplica],
        loads: Sequence[float],
        fair: Sequence[float],
        free: Sequence[Sequence[float]],
    ) -> None:
        self._order = sorted(range(len(tasks)), key=lambda at: tasks[at], reverse=True)
        self._tasks = [tasks[at] for at in self._order]
        self._loads, self._fair, self._free = list(loads), fair, [list(kinds) for kinds in free]
        for node, kinds in enumerate(self._free):  # A node that is too full may keep the tasks that it has.
            own = [task.needs for task in tasks if task.home == node]
            kinds[:] = (max(room, sum(needs[kind] for needs in own)) + _NOTHING for kind, room in enumerate(kinds))
        self._chosen: list[int] = []
        self._best: list[int] = []
        self._least = 0.0
        self._bounds = 0

    def improve(self, nodes: Sequence[int]) -> list[int]:
        """Return the node of each task in the best assignment that is found; `nodes` if none is better."""
        self._best = [nodes[at] for at in self._order]
        loads = list(self._loads)
        for task, node in zip(self._tasks, self._best, strict=True):
            loads[node] += task.load
        moves = sum(task.home != node for task, node in zip(self._tasks, self._best, strict=True))
        self._least = self._bound(loads, 0.0) + MOVE_PRICE * moves
        self._assign(sum(task.load for task in self._tasks), 0)
        return [node for _, node in sorted(zip(self._order, self._best, strict=True))]

    def _assign(self, remaining: float, moves: int) -> None:
        """Try each node for the next task, the most promising one first."""
        at = len(self._chosen)
        task = self._tasks[at]
        remaining = max(0.0, remaining - task.load)
        # Equal tasks are interchangeable, so their nodes ascend.
        lowest = self._chosen[-1] if at and self._tasks[at - 1] == task else 0
        options = []
        for node in task.allowed:
            if node >= lowest and all(map(float.__le__, task.needs, self._free[node])):
                self._loads[node] += task.load
                options.append((self._bound(self._loads, remaining) + MOVE_PRICE * (moves + (node != task.home)), node))
                self._loads[node] -= task.load
        for bound, node in sorted(options):
            if bound >= self._least - _NOTHING or self._bounds > MOST_BOUNDS:
                return
            if at + 1 == len(self._tasks):
                self._least, self._best = bound, [*self._chosen, node]
                return
            self._place(task, node, 1.0)
            self._chosen.append(node)
            self._assign(remaining, moves + (node != task.home))
            self._chosen.pop()
            self._place(task, node, -1.0)

    def _place(self, task: SingleReplica, node: int, sign: float) -> None:
        self._loads[node] += sign * task.load
        self._free[node] = [free - sign * need for free, need in zip(self._free[node], task.needs, strict=True)]

    def _bound(self, loads: Sequence[float], remaining: float) -> float:
        """Return the least sum of squares after `remaining` is poured over the nodes.

        Each node that gets some ends at the same level of (load / fair - 1) / fair, and the lowest ones get some.
        """
        self._bounds += 1
        levels = sorted(((load / fair - 1.0) / fair, fair) for load, fair in zip(loads, self._fair, strict=True))
        width, filled, level = 0.0, remaining, 0.0
        for own, fair in levels:
            if width and level <= own:
                break
            width, filled = width + fair * fair, filled + own * fair * fair
            level = filled / width
        return sum((max(own, level) * fair) ** 2 for own, fair in levels)
