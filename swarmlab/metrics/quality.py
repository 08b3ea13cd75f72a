"""Measures of placement quality, computed from arrays with one element per node.

docs/reference/placement-metrics.md lists each measure with its formula and source. N is the number of nodes, K the
number of typical kinds of tasks. If there is nothing to measure, the result is that of a perfect placement.
"""

import math

import numpy as np
from numpy.typing import NDArray

Amounts = NDArray[np.int64]
Floats = NDArray[np.float64]
Flags = NDArray[np.bool_]

#: The typical kinds are the most frequent ones that together make up this share of a workload. Source: Weng et al.,
#: USENIX ATC 2023.
TYPICAL_SHARE = 0.95


def shares(total: Amounts, free: Amounts) -> Floats:
    """Return the allocated share of each node's amount; 0 for nodes that have none."""
    share = np.zeros(len(total))
    np.divide(total - free, total, out=share, where=total > 0)
    return share


def allocation(total: Amounts, free: Amounts) -> float:
    """Return the allocated share of the total amount; 0 if there is none."""
    total_amount = _sum(total)
    return (total_amount - _sum(free)) / total_amount if total_amount else 0.0


def _sum(amounts: Amounts) -> int:
    """Return the same as `amounts.sum()`, in half the time for few amounts."""
    return int(np.add.reduce(amounts))


def imbalance(load: Floats) -> float:
    """Return the coefficient of variation of the nodes' loads; 0 if all are equal, or there is no load."""
    mean = _mean(load)
    return math.sqrt(_mean(np.square(load - mean))) / mean if mean else 0.0


def _mean(values: Floats) -> float:
    """Return the same as `values.mean()`, in a third of the time for few values; 0 without any."""
    return float(np.add.reduce(values)) / len(values) if len(values) else 0.0


def peak(load: Floats) -> float:
    """Return the largest load divided by the mean load; 1 if all are equal, or there is no load."""
    mean = _mean(load)
    return float(load.max()) / mean if mean else 1.0


def fairness(load: Floats) -> float:
    """Return Jain's fairness index: 1 if all loads are equal or zero, 1/N if one node has the whole load."""
    squares = float((load * load).sum())
    return float(load.sum()) ** 2 / (len(load) * squares) if squares else 1.0


def typical(counts: Amounts) -> tuple[NDArray[np.intp], Floats]:
    """Return the typical kinds, the most frequent first, and their weights with the sum 1."""
    order = np.argsort(-counts, kind="stable")
    order = order[counts[order] > 0]
    if not len(order):
        return order, np.zeros(0)
    before = np.cumsum(counts[order]) - counts[order]
    order = order[before < TYPICAL_SHARE * counts.sum()]
    return order, counts[order] / counts[order].sum()


def fragmentation(total: Amounts, idle: Amounts, fits: Flags, weights: Floats, least: Amounts) -> float:
    """Return the share of the total amount that is free but useless for a random typical task.

    Args:
        total: Amount of the resource on each node, N.
        idle: Free amount of each device, D x N; one row if the resource is not split into devices.
        fits: Whether a task of the kind fits on the node and needs this resource, K x N.
        weights: Frequency of each kind, with the sum 1; K.
        least: Smallest amount on one device that a task of the kind can use; K.
    """
    total_amount = _sum(total)
    if not total_amount or not len(weights):
        return 0.0
    idle = np.maximum(idle, 0)
    if len(idle) == 1:
        usable = fits @ idle[0]
    else:
        # Kinds differ in many ways, but few of them in this amount.
        amounts = sorted(set(least.tolist()))
        enough = np.add.reduce(idle * (idle >= np.array(amounts)[:, None, None]), axis=1)
        usable = np.add.reduce(enough[[amounts.index(amount) for amount in least.tolist()]] * fits, axis=1)
    idle_amount, lost = _sum(idle.ravel()), 0.0
    for weight, amount in zip(weights.tolist(), usable.tolist(), strict=True):
        lost += weight * (idle_amount - amount)
    return lost / total_amount


def stranded(idle: Amounts, fits: Flags) -> float:
    """Return the share of the free amount on nodes where no typical task fits; 0 if nothing is free.

    `idle` and `fits` are as for `fragmentation`.
    """
    whole = np.maximum(idle, 0).sum(axis=0)
    idle_amount = int(whole.sum())
    return int(whole[~fits.any(axis=0)].sum()) / idle_amount if idle_amount and len(fits) else 0.0


def packing(total: Amounts, free: Amounts, tasks: NDArray[np.int32]) -> float:
    """Return the allocated share on the nodes that have tasks; 1 if no node has any.

    Args:
        total: R x N, for each resource.
        free: R x N.
        tasks: Number of tasks on each node.

    Returns:
        The share of the resource with the highest share.
    """
    used = tasks > 0
    if not used.any():
        return 1.0
    amounts = zip((total @ used).tolist(), ((total - free) @ used).tolist(), strict=True)
    return max(allocated / has if has else 0.0 for has, allocated in amounts)


def percentile(values: NDArray[np.generic], share: float) -> float:
    """Return the smallest value that at least `share` of all values do not exceed (nearest rank); 0 without values."""
    if not len(values):
        return 0.0
    rank = max(int(np.ceil(share * len(values))) - 1, 0)
    return float(np.partition(values, rank)[rank])
