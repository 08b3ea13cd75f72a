"""Measures of placement quality, computed from arrays with one element per node.

docs/reference/metrics.md lists each measure with its formula and source. N is the number of nodes, K the
number of typical kinds of tasks. If there is nothing to measure, the result is that of a perfect placement.

Arrays of nodes may have a further first axis for several samples. The result then has a value for each sample.
"""

from collections.abc import Iterable
from typing import Any

import numpy as np
from numpy.typing import NDArray

Amounts = NDArray[np.int64]
Floats = NDArray[np.float64]
Flags = NDArray[np.bool_]

#: The typical kinds are the most frequent ones that together make up this share of a workload. Source: Weng et al.,
#: USENIX ATC 2023.
TYPICAL_SHARE = 0.95


def _ratio(part: NDArray[Any], whole: NDArray[Any], otherwise: float = 0.0) -> Floats:
    """Return `part / whole`, and `otherwise` where the whole is 0."""
    is_empty = whole == 0
    return np.where(is_empty, otherwise, part / (whole + is_empty)) if np.count_nonzero(is_empty) else part / whole


def _sum(values: NDArray[Any], axis: int = -1) -> NDArray[Any]:
    """Return the same as `values.sum(axis)`, in half the time for few values."""
    sums: NDArray[Any] = np.add.reduce(values, axis)
    return sums


def _count(values: Floats, counted: Flags | None) -> NDArray[Any]:
    """Return the number of the nodes that count."""
    return np.asarray(values.shape[-1]) if counted is None else _sum(counted)


def _mean(values: Floats, counted: Flags | None) -> Floats:
    """Return the mean of the nodes that count; 0 without any."""
    own = values if counted is None else values * counted
    mean: Floats = _sum(own) / np.maximum(_count(values, counted), 1)
    return mean


def shares(total: Amounts, free: Amounts) -> Floats:
    """Return the allocated share of each node's amount; 0 for nodes that have none."""
    return _ratio(total - free, total)


def allocation(total: Amounts, free: Amounts) -> Floats:
    """Return the allocated share of the total amount; 0 if there is none."""
    return shares(_sum(total), _sum(free))


def imbalance(load: Floats, counted: Flags | None = None) -> Floats:
    """Return the coefficient of variation of the nodes' loads; 0 if all are equal, or there is no load.

    `counted` selects the nodes that have the resource; the others have the load 0. By default, all nodes count.
    """
    mean = _mean(load, counted)
    return _ratio(np.sqrt(_mean(np.square(load - mean[..., None]), counted)), mean)


def is_unequal(size: NDArray[np.int64]) -> NDArray[np.bool_]:
    """Return whether all nodes have a resource, but not the same amount of it."""
    return np.asarray((size != size[..., :1]).any(axis=-1) & (size > 0).all(axis=-1))


def density_imbalance(tasks: NDArray[np.float64], sizes: Iterable[NDArray[np.int64]]) -> NDArray[np.float64]:
    """Return the imbalance of the tasks per unit of capacity. `sizes` has the nodes' totals of each resource.

    Of the resources in which the nodes differ, the one with the lowest imbalance counts: either may be the scarce one.
    """
    least = np.full(tasks.shape[:-1], np.inf)
    for size in sizes:
        differs = is_unequal(size)
        if differs.any():
            density = tasks * size.max() / np.maximum(size, 1)
            least = np.where(differs, np.minimum(least, imbalance(density)), least)
    return np.where(np.isfinite(least), least, imbalance(tasks))


def peak(load: Floats, counted: Flags | None = None) -> Floats:
    """Return the largest load divided by the mean load; 1 if all are equal, or there is no load."""
    return _ratio(load.max(axis=-1, initial=0.0), _mean(load, counted), 1.0)


def fairness(load: Floats, counted: Flags | None = None) -> Floats:
    """Return Jain's fairness index: 1 if all loads are equal or zero, 1/N if one node has the whole load."""
    return _ratio(_sum(load) ** 2, _count(load, counted) * _sum(load * load), 1.0)


def typical(counts: Amounts) -> tuple[NDArray[np.intp], Floats]:
    """Return the typical kinds, the most frequent first, and their weights with the sum 1."""
    order = np.argsort(-counts, kind="stable")
    order = order[counts[order] > 0]
    if not len(order):
        return order, np.zeros(0)
    before = np.cumsum(counts[order]) - counts[order]
    order = order[before < TYPICAL_SHARE * counts.sum()]
    return order, counts[order] / counts[order].sum()


def fragmentation(
    total: Amounts, idle: Amounts, fits: Flags, weights: Floats, least: Amounts, rows: NDArray[np.intp] | None = None
) -> Floats:
    """Return the share of the total amount that is free but useless for a random typical task.

    Args:
        total: Amount of the resource on each node, N.
        idle: Free amount of each device, D x N; one row if the resource is not split into devices.
        fits: Whether a task of the kind fits on the node and needs this resource, K x N.
        weights: Frequency of each kind, with the sum 1; K.
        least: Smallest amount on one device that a task of the kind can use; K.
        rows: The row of each kind in `fits` and `least`, if equal kinds share one.
    """
    if not len(weights):
        return np.zeros(total.shape[:-1])
    idle = np.maximum(idle, 0)
    if idle.shape[-2] == 1:
        usable = np.einsum("...kn,...n->...k", fits, idle[..., 0, :])
    else:
        # Kinds differ in many ways, but few of them in this amount.
        amounts = sorted(set(least.tolist()))
        enough = np.stack([_sum(idle * (idle >= amount), -2) for amount in amounts], axis=-2)
        usable = _sum(enough[..., np.searchsorted(amounts, least), :] * fits)
    useless = _sum(_sum(idle))[..., None] - (usable if rows is None else usable[..., rows])
    # A running sum has one order, so its rounding does not depend on the number of samples.
    return _ratio(np.cumsum(weights * useless, axis=-1)[..., -1], _sum(total))


def stranded(idle: Amounts, fits: Flags) -> Floats:
    """Return the share of the free amount on nodes where no typical task fits; 0 if nothing is free.

    `idle` and `fits` are as for `fragmentation`.
    """
    if not fits.shape[-2]:
        return np.zeros(idle.shape[:-2])
    whole = _sum(np.maximum(idle, 0), -2)
    return _ratio(_sum(whole * ~fits.any(axis=-2)), _sum(whole))


def packing(total: Amounts, free: Amounts, tasks: NDArray[np.int32]) -> Floats:
    """Return the allocated share on the nodes that have tasks; 1 if no node has any.

    Args:
        total: R x N, for each resource.
        free: R x N.
        tasks: Number of tasks on each node.

    Returns:
        The share of the resource with the highest share.
    """
    used = tasks > 0
    allocated = allocation(total * used[..., None, :], free * used[..., None, :])
    return np.where(used.any(axis=-1), allocated.max(axis=-1), 1.0)


def percentile(values: NDArray[np.generic], share: float) -> float:
    """Return the smallest value that at least `share` of all values do not exceed (nearest rank); 0 without values."""
    if not len(values):
        return 0.0
    rank = max(int(np.ceil(share * len(values))) - 1, 0)
    return float(np.partition(values, rank)[rank])
