"""The unit in which `optimal-moves` weighs load against the price of a move.

`balance` counts load in mean tasks. Beside a few large databases, all other tasks are a fraction of that, and no move
of them would pay. So moves count load in *usual* tasks: the movable ones if they reserve nothing, and else those
that are not on the fullest nodes.
"""

from collections.abc import Sequence
from itertools import compress

import numpy as np

from swarmlab.plugin import ClusterView, Counts, Floats, Group, Trigger

from ..rebalance.load_targets import LoadTargets
from ..rebalance.node_load import CLEARLY_FULLER, NOTHING
from .objectives import LoadSquares


def scale_to_usual_task(
    squares: LoadSquares, groups: Sequence[Group], home: Counts, view: ClusterView, trigger: Trigger
) -> LoadSquares:
    """Return the squares in usual tasks, if these are smaller than the mean task. The groups' tasks are at `home`."""
    targets = LoadTargets(view, view.nodes.ready, trigger)
    movable = targets.reach.accepting.keys() - targets.staying
    counts = home.sum(axis=0) * [group.service in movable for group in groups]
    if any(each.reservation.nano_cpus or each.reservation.memory_bytes for each in compress(groups, counts)):
        counts = _count_on_usual_nodes(squares, groups, home, targets)
        if counts.sum() == home.sum():
            return squares
    usual = squares.loads @ counts / max(1, counts.sum())
    size = float((usual**2 / _to_sizes(squares).mean(axis=1)).sum())
    return squares._replace(weights=squares.weights / size) if 0 < size < 1 - NOTHING else squares


def _count_on_usual_nodes(squares: LoadSquares, groups: Sequence[Group], home: Counts, targets: LoadTargets) -> Counts:
    """Return the tasks of each group, without those on nodes that stay clearly fuller than that of the median task."""
    needs = {group.service: need for group, need in zip(groups, squares.loads.T, strict=True)}
    amounts = squares.base + squares.loads @ home.T
    shares = targets.find(amounts, _to_sizes(squares), lambda group: needs[group.service], targets.staying).shares
    medians = np.median(shares.repeat(home.sum(axis=1), axis=1), axis=1, keepdims=True)
    counts: Counts = home[(shares <= CLEARLY_FULLER * medians).all(axis=0)].sum(axis=0)
    return counts


def _to_sizes(squares: LoadSquares) -> Floats:
    """Return numbers in proportion to the sizes of the nodes."""
    sizes: Floats = np.divide(1, squares.weights, out=np.zeros_like(squares.weights), where=squares.weights > 0)
    return sizes
