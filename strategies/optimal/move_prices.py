"""The price of a move of `optimal-moves` for each service.

The objective `balance` measures load in units of the cluster's mean task. If there are a few large databases, other
tasks are a small fraction of that unit, and moving them would never pay off. So the price is scaled by the squared size
of the *usual* task on a service's nodes.
"""

from collections.abc import Sequence

import numpy as np
from swarmlab_strategies.rebalance.load_targets import LoadTargets
from swarmlab_strategies.rebalance.node_load import CLEARLY_FULLER

from swarmlab.plugin import ClusterView, Counts, Flags, Floats, Group, Trigger

from .objectives import LoadSquares


def find_price_factors(
    squares: LoadSquares, groups: Sequence[Group], home: Counts, view: ClusterView, trigger: Trigger
) -> Floats:
    """Return the factor, at most 1, by which each group's move price is scaled.

    `home` is [node, group]: where the groups' tasks run now. The base load in `squares` excludes those tasks.
    """
    targets = LoadTargets(view, view.nodes.ready, trigger)
    sizes = np.divide(1, squares.weights, out=np.zeros_like(squares.weights), where=squares.weights > 0)
    needs = {group.service: need for group, need in zip(groups, squares.loads.T, strict=True)}
    amounts = squares.base + squares.loads @ home.T
    shares = targets.find(amounts, sizes, lambda group: needs[group.service], targets.staying).shares
    movable = targets.reach.accepting.keys() - targets.staying
    is_movable = np.array([group.service in movable for group in groups])
    reserves = np.array([group.reservation.nano_cpus + group.reservation.memory_bytes > 0 for group in groups])
    tasks = home.sum(axis=1)

    def find_factor(nodes: Flags) -> float:
        counts = home[nodes].sum(axis=0) * is_movable
        if counts[reserves].any():
            if not np.ptp(shares, axis=1).any():  # Every node has the same target load.
                return 1.0
            medians = np.median(shares.repeat(tasks * nodes, axis=1), axis=1, keepdims=True)
            counts = home[nodes & (shares <= CLEARLY_FULLER * medians).all(axis=0)].sum(axis=0)
        usual = squares.loads @ counts / max(1, counts.sum())
        size = float((usual**2 / sizes.mean(axis=1)).sum())
        return size if 0 < size * CLEARLY_FULLER < 1 else 1.0

    factors, by_nodes = np.ones(len(groups)), dict[bytes, float]()
    for at in np.flatnonzero(is_movable).tolist():
        nodes = targets.reach.accepting[groups[at].service]
        if nodes.tobytes() not in by_nodes:
            by_nodes[nodes.tobytes()] = find_factor(nodes)
        factors[at] = by_nodes[nodes.tobytes()]
    return factors
