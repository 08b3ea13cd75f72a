"""Arithmetic of kube-scheduler's score plugins, on columns with one entry for each node.

The result of each function is an integer from 0 to 100 for each node. Amounts are integers too: thousandths of a core,
bytes. `feasible` marks the nodes that can take the task: some plugins scale their scores to these nodes.

Truncations, and the order of operations on floats, are those of Kubernetes 1.37: `pkg/scheduler/framework/plugins`.
"""

import math
from collections.abc import Sequence
from itertools import pairwise
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from swarmlab.plugin import Counts, Flags, Floats, Ints

#: Highest score.
MAX_SCORE = 100
MIB = 2**20
#: (minimum, maximum) image size in bytes. Less than the minimum scores 0; the maximum per container scores 100.
IMAGE_SIZES = 23 * MIB, 1000 * MIB


def least_allocated(requested: Ints, allocatable: Ints) -> Ints:
    """Return each node's mean free percentage over its resources. The arguments have a row for each resource."""
    scores = np.maximum(allocatable - requested, 0) * MAX_SCORE // np.maximum(allocatable, 1)
    return _mean(scores, allocatable > 0)


def most_allocated(requested: Ints, allocatable: Ints) -> Ints:
    """Return each node's mean requested percentage over its resources."""
    return _mean(_shares(requested, allocatable), allocatable > 0)


def requested_to_capacity_ratio(requested: Ints, allocatable: Ints, shape: Ints) -> Ints:
    """Return each node's mean of `shape[requested percentage]` over the resources, leaving out scores of 0."""
    scores = np.where(allocatable > 0, shape[_shares(requested, allocatable)], 0)
    return _round(scores.sum(axis=0) / np.maximum((scores > 0).sum(axis=0), 1))


def _shares(requested: Ints, allocatable: Ints) -> Ints:
    shares: Ints = np.minimum(requested, allocatable) * MAX_SCORE // np.maximum(allocatable, 1)
    return shares


def _mean(scores: Ints, counted: Flags) -> Ints:
    """Return each node's mean score over the resources that `counted` marks, rounded down."""
    mean: Ints = scores.sum(axis=0) // np.maximum(counted.sum(axis=0), 1)
    return mean


def interpolate(points: Sequence[tuple[int, int]]) -> Ints:
    """Return a score for each percentage from 0 to 100: straight lines between `points`, constant outside."""
    scores = np.zeros(MAX_SCORE + 1, np.int64)
    scores[: points[0][0]] = points[0][1]
    scores[points[-1][0] :] = points[-1][1]
    for (start, low), (end, high) in pairwise(points):
        for at in range(start, end):
            # Truncated towards zero, also on falling lines.
            scores[at] = low + int((high - low) * (at - start) / (end - start))
    return scores


def balance(requested: Ints, allocatable: Ints) -> Ints:
    """Return how close the requested shares of two resources are: 100 if equal, 50 for 0 % and 100 %."""
    shares = np.minimum(requested / np.maximum(allocatable, 1), 1.0)
    deviation = np.where((allocatable > 0).all(axis=0), np.abs(shares[0] - shares[1]) / 2, 0.0)
    return _truncate((1 - deviation) * MAX_SCORE)


def balance_change(before: Ints, after: Ints) -> Ints:
    """Score a change of `balance`: 75 for no change, 100 for the largest improvement."""
    return MAX_SCORE // 2 + (MAX_SCORE // 2 + after - before) // 2


def share_of_highest(counts: Ints | Floats, feasible: Flags) -> Ints:
    """Scale the counts linearly, so that 0 stays 0 and the highest count of a feasible node becomes 100."""
    highest = counts[feasible].max()
    return _truncate(MAX_SCORE * counts // (highest or 1))


def share_of_range(values: Floats, feasible: Flags) -> Ints:
    """Min-max scale the values of the feasible nodes to 0 to 100. All are 0 if the values are equal."""
    low, high = values[feasible].min(), values[feasible].max()
    # Divide before multiplying, as Kubernetes does: 29 of 50 then gives 57, not 58.
    return _truncate(MAX_SCORE * ((values - low) / ((high - low) or 1.0)))


class SpreadConstraint(NamedTuple):
    """A soft constraint to spread tasks over topology domains."""

    #: The index of each node's domain; None if each node is its own domain.
    domains: Counts | Ints | None
    #: Mask of the nodes that have the topology label.
    labelled: Flags
    max_skew: int
    #: The number of matching tasks on each node; None to count the workload's own tasks.
    tasks: Counts | Ints | None = None


def topology_spread(
    constraints: Sequence[SpreadConstraint], tasks: Counts | Ints, feasible: Flags, selected: Flags, *, optional: bool
) -> Ints:
    """Return higher scores for domains with fewer tasks.

    Args:
        constraints: The spread constraints, whose scores are summed.
        tasks: Tasks of the workload on each node.
        feasible: Nodes that can take the task.
        selected: Nodes that the task's own constraints allow. Tasks on other nodes do not count for a domain.
        optional: If true, a node that lacks a topology label is scored by the other constraints. If false, it scores 0.
    """
    if not optional:
        complete = np.logical_and.reduce([constraint.labelled for constraint in constraints])
        feasible, selected = feasible & complete, selected & complete
    if not feasible.any():
        return np.zeros(len(tasks), np.int64)
    sums = np.zeros(len(tasks))
    matching: Counts | Ints | Floats
    for domains, labelled, max_skew, own in constraints:
        if domains is None:
            matching, weight = tasks if own is None else own, math.log(np.count_nonzero(feasible) + 2)
        else:
            matching = np.bincount(domains, tasks * selected if own is None else own).astype(np.float64)[domains]
            weight = math.log(np.count_nonzero(np.bincount(domains[feasible])) + 2)
        sums += np.where(labelled, matching * weight + (max_skew - 1), 0.0)
    raw = _round(sums)
    low, high = int(raw[feasible].min()), int(raw[feasible].max())
    scores = MAX_SCORE * (high + low - raw) // high if high else np.full(len(tasks), MAX_SCORE)
    return np.where(feasible, scores, 0)


def image_locality(sizes: Sequence[Ints], containers: int) -> Ints:
    """Score nodes higher the more of the images they have. `sizes`: each image's bytes per node, 0 if missing."""
    there = np.zeros(len(sizes[0]), np.int64)
    for size in sizes:
        there += _truncate(size * (np.count_nonzero(size) / len(size)))
    low, high = IMAGE_SIZES[0], IMAGE_SIZES[1] * containers
    return MAX_SCORE * (np.clip(there, low, high) - low) // (high - low)


def _round(values: Floats) -> Ints:
    """Return the nearest integers; halves are rounded up, not to even numbers."""
    return _truncate(np.floor(values + 0.5))


def _truncate(values: NDArray[np.floating] | Ints) -> Ints:
    return values.astype(np.int64)
