"""The unit in which `optimal-moves` weighs load against the price of a move.

`balance` counts load in mean tasks. Beside a few large databases, all other tasks are a fraction of that, and no move
of them would pay. So moves count load in *usual* tasks.
"""

from collections.abc import Sequence

import numpy as np

from swarmlab.plugin import ClusterView, Counts, Floats, Group, Trigger

from ..rebalance.load_targets import LoadTargets
from ..rebalance.node_load import CLEARLY_FULLER, NOTHING
from .objectives import LoadSquares

#: If this part of the tasks reserves nothing, such a task is the usual one.
MOSTLY = 0.75


def scale_to_usual_task(
    squares: LoadSquares, groups: Sequence[Group], home: Counts, view: ClusterView, trigger: Trigger
) -> LoadSquares:
    """Return the squares in usual tasks, if these are smaller than the mean task. The groups' tasks are at `home`."""
    counts = home.sum(axis=0)
    unreserved = counts * [not (each.reservation.nano_cpus or each.reservation.memory_bytes) for each in groups]
    if unreserved.sum() < MOSTLY * counts.sum():
        counts = _count_on_usual_nodes(squares, groups, home, view, trigger)
        if counts.sum() == home.sum():
            return squares
    else:
        counts = unreserved
    usual = squares.loads @ counts / counts.sum()
    size = float((usual**2 / _to_sizes(squares).mean(axis=1)).sum())
    return squares._replace(weights=squares.weights / size) if 0 < size < 1 - NOTHING else squares


def _count_on_usual_nodes(
    squares: LoadSquares, groups: Sequence[Group], home: Counts, view: ClusterView, trigger: Trigger
) -> Counts:
    """Return the tasks of each group, without those on nodes that stay clearly fuller than that of the median task."""
    targets = LoadTargets(view, view.nodes.ready, trigger)
    needs = {group.service: need for group, need in zip(groups, squares.loads.T, strict=True)}
    amounts = squares.base + squares.loads @ home.T
    shares = targets.find(amounts, _to_sizes(squares), lambda group: needs[group.service], targets.staying).shares
    medians = np.median(shares.repeat(home.sum(axis=1), axis=1), axis=1, keepdims=True)
    counts: Counts = home[(shares <= CLEARLY_FULLER * medians).all(axis=0)].sum(axis=0)
    return counts if counts.any() else home.sum(axis=0)


def _to_sizes(squares: LoadSquares) -> Floats:
    """Return numbers in proportion to the sizes of the nodes."""
    sizes: Floats = np.divide(1, squares.weights, out=np.zeros_like(squares.weights), where=squares.weights > 0)
    return sizes
