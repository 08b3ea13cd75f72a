"""Breaks the ties of an even placement, between nodes and between zones, by keys that change with each task.

Two even placements of the same tasks differ by at most one task on each node. So each node has only two candidate
slots, its *offers*: its last task, and one more. Sorting the offers gives the same result as placing one task at a
time.
"""

from collections.abc import Callable, Sequence

import numpy as np

from swarmlab.plugin import Counts, Ints, SortKeys


def break_ties(
    counts: Ints, held: Counts, capacity: Ints, domains: Sequence[Ints], read_keys: Callable[[Ints], SortKeys]
) -> Ints:
    """Return the tasks per node if each goes to the first node by the keys, among the domains with the fewest tasks.

    Args:
        counts: The tasks per node of a placement that follows the same rule, but may break ties in any way.
        held: The tasks of the service that each node has already.
        capacity: Maximum number of further tasks for each node.
        domains: The domain of each node for each spread preference, outermost first.
        read_keys: Returns the sort keys of the nodes after adding the given number of tasks to each.
    """
    certain = np.maximum(counts - 1, 0)
    with_last, with_room = counts.nonzero()[0], (counts < capacity).nonzero()[0]
    nodes = np.concatenate((with_last, with_room))
    pairs = zip(read_keys(certain), read_keys(counts), strict=True)
    keys = [np.concatenate((last[with_last], further[with_room])) for last, further in pairs]
    offers = nodes[np.lexsort((nodes, *keys[::-1]))]
    for codes in reversed(domains):
        # The number of tasks in the offer's domain at the point when that offer would be taken.
        heights = np.bincount(codes, held + certain)[codes[offers]] + _count_earlier(codes[offers])
        offers = offers[heights.argsort(kind="stable")]
    return certain + np.bincount(offers[: len(with_last)], minlength=len(counts))


def _count_earlier(codes: Ints) -> Ints:
    """Return for each entry how many earlier ones have the same code."""
    order, earlier = codes.argsort(kind="stable"), np.zeros(len(codes), np.int64)
    earlier[order] = np.arange(len(codes)) - codes[order].searchsorted(codes[order])
    return earlier
