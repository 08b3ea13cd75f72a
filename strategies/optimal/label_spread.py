"""The goals that spread preferences add, and their lower bounds. The solver and the local search share them."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

import numpy as np
from swarmlab_strategies.rebalance.leveling import spread_branches

from swarmlab.plugin import Counts, Group, Ints, NodeTable, ServiceId

from .proofs import level_squares


class LabelSpread(NamedTuple):
    """The unevenness of one service under one spread preference: the sum over its domains of (task count)^2.

    The sums of all services at the same depth form one goal.
    """

    #: Index of the spread preference; 0 is the outermost.
    depth: int
    #: Indices of the service's groups that have the same spread preferences.
    among: list[int]
    #: The domain of each node, and the service's task count in each domain before the batch.
    domains: Ints
    running: Ints

    @property
    def goal(self) -> str:
        """The name of the goal that this sum belongs to."""
        return f"spread over label {self.depth + 1}"


def list_label_spreads(groups: Sequence[Group], nodes: NodeTable) -> Iterator[LabelSpread]:
    """Yield a `LabelSpread` for each service of the batch and each of its spread preferences."""
    alike: dict[tuple[ServiceId, tuple[str, ...]], list[int]] = {}
    for at, group in enumerate(groups):
        if group.preferences:
            alike.setdefault((group.service, group.preferences), []).append(at)
    for among in alike.values():
        group = groups[among[0]]
        for depth, domains in enumerate(spread_branches(group, nodes)):
            running = np.bincount(domains, nodes.tasks_of(group.service)).astype(np.int64)
            yield LabelSpread(depth, among, domains, running)


def find_label_bounds(
    spreads: Sequence[LabelSpread], limit: Counts | Ints, most: Ints, placed: int
) -> dict[str, float]:
    """Return {goal: lower bound} for plans with at least `placed` tasks.

    The bound puts each task into the emptiest domain with capacity, as if there were no other service and no other
    label. So a bound also holds for a plan that misses the bound of an outer label.

    Args:
        spreads: From `list_label_spreads`.
        limit: Maximum number of tasks, with a row for each node and a column for each group.
        most: Maximum number of tasks of each group on all nodes.
        placed: Minimum number of tasks of all groups together.
    """
    bounds: dict[str, float] = {}
    missing = int(most.sum()) - placed
    for spread in spreads:
        room = np.bincount(spread.domains, limit[:, spread.among].sum(axis=1)).astype(np.int64)
        count = int(most[spread.among].sum()) - missing
        bounds[spread.goal] = bounds.get(spread.goal, 0) + level_squares(spread.running, room, count)
    return bounds
