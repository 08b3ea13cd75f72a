"""Algorithms that distribute equal tasks over nodes."""

from collections.abc import Callable
from typing import cast

import numpy as np

from swarmlab.framework.reductions import add_up
from swarmlab.plugin.decisions import Counts, Flags, Floats, Ints
from swarmlab.plugin.nodes import NodeTable

#: Sort key with one number per node, lowest first; or a tuple of such columns, in which later columns break ties.
type Key = Ints | Counts | Floats | tuple[Ints | Counts | Floats, ...]

#: Maximum number of nodes for a full sort. With more nodes, it is faster to filter out most of them first.
MAX_SORTED_KEYS = 500
#: Number of values in each block whose minimum `approximate_threshold` takes.
BLOCK_SIZE = 16


def fill(order: Ints, capacity: Ints, count: int) -> Ints:
    """Return the tasks per node if the nodes of `order` are filled one after the other.

    Args:
        order: Indices of nodes in the order in which they fill up; other nodes get no task.
        capacity: Maximum number of tasks for each node, >= 0.
        count: Number of tasks to distribute.

    Returns:
        One entry per node; the sum is the lesser of `count` and the capacity of `order`.
    """
    counts = np.zeros(len(capacity), np.int64)
    room = capacity[order]
    before = room.cumsum() - room
    counts[order] = np.minimum(np.maximum(count - before, 0), room)
    return counts


def level(height: Ints | Counts, capacity: Ints, count: int, key: Key) -> Ints:
    """Return the tasks per node if each task goes to the node that currently has the fewest.

    Equal to `count` single steps, each of which picks the node with free capacity that has the lowest `height`, then
    the lowest `key`, then the lowest index, and raises its height by one. The cost is a few passes over the nodes.
    For example, heights [2, 0, 0], ample capacity and 4 tasks give [0, 2, 2].

    Args:
        height: Number of tasks that each node has already.
        capacity: Maximum number of further tasks for each node, >= 0.
        count: Number of tasks to distribute.
        key: Order of nodes of equal height, lowest first; in a tuple of columns, later columns break ties.

    Returns:
        One entry per node; the sum is the lesser of `count` and the sum of `capacity`.
    """
    counts = np.zeros(len(capacity), np.int64)
    columns = key if isinstance(key, tuple) else (key,)
    if count <= 0 or not len(counts):
        return counts
    if count == 1 and (node := first_node(capacity, (height, *columns))) is not None:
        counts[node] = 1
        return counts
    if len(capacity) <= MAX_SORTED_NODES and add_up(capacity) <= count:  # The tasks fill every node.
        return capacity.astype(np.int64)
    with_room = capacity > 0
    bottom = with_room & (height == height[height.argmin()])
    at_bottom = np.count_nonzero(bottom)
    if not at_bottom:
        if not with_room.any():
            return counts
        bottom = with_room & (height == height[with_room].min())
        at_bottom = np.count_nonzero(bottom)
    if at_bottom >= count:
        # Most common case: at least `count` nodes have the minimum height, so `count` of them get one task each.
        counts[_select_lowest(columns, None if at_bottom == len(counts) else np.flatnonzero(bottom), count)] = 1
        return counts
    usable = np.flatnonzero(with_room)
    low, room = height[usable].astype(np.int64), capacity[usable]
    count = min(count, int(room.sum()))
    level = _find_fill_height(low, room, count)
    poured = np.clip(level - low, 0, room)
    rest = count - int(poured.sum())
    if rest:
        # Too few tasks remain to raise all nodes again. They go to the nodes at this height that have capacity left.
        partial = (low + poured == level) & (poured < room)
        counts[_select_lowest(columns, usable[partial], rest)] = 1
    counts[usable] += poured
    return counts


def first_nodes(capacity: Ints, keys: tuple[Ints | Counts | Floats, ...], count: int) -> Ints | None:
    """Return the sorted indices of the `count` nodes with the lowest keys among those with free capacity.

    The result is None if fewer than `count` nodes have free capacity.
    """
    with_room = np.count_nonzero(capacity)
    if not 0 < count <= with_room:
        return None
    return _select_lowest(keys, None if with_room == len(capacity) else capacity.nonzero()[0], count)


#: Maximum number of nodes for which a full sort is faster than a search for the best node.
MAX_SORTED_NODES = 40


def first_node(capacity: Ints, keys: tuple[Ints | Counts | Floats, ...]) -> int | None:
    """Return the index of the node with the lowest keys among those with free capacity; None if all are full.

    `keys` has at least one column. Later columns break ties, and then the lowest index wins.
    """
    if not len(capacity):
        return None
    if len(capacity) <= MAX_SORTED_NODES:
        for node in np.lexsort(keys[::-1]).tolist():
            if capacity.item(node) > 0:
                return int(node)
        return None
    # Fast path: the earlier keys are often equal on all nodes, so the lowest last key decides if its node is not full.
    first = int(keys[-1].argmin())
    if capacity.item(first) > 0:
        for key in keys[:-1]:
            if key.item(first) != key.item(key.argmin()):
                break
        else:
            return first
    places = (capacity > 0).nonzero()[0]
    for key in keys:
        if len(places) > 1 and key.item(key.argmin()) != key.item(key.argmax()):
            values = key[places]
            places = places[values == values.item(values.argmin())]
    return places.item(0) if len(places) else None


def spread_over(
    keys: tuple[str, ...],
    nodes: NodeTable,
    tasks: Counts,
    capacity: Ints,
    count: int,
    leaf: Callable[[Ints, int], Ints],
) -> Ints:
    """Return the tasks per node if the tasks are spread evenly over the label values of `keys`, outermost first.

    At each level, a task goes to the domain with free capacity that has the fewest `tasks`. Ties go to the domain with
    the fewest other tasks, then to the lower label value. The nodes without the label form one domain.

    Args:
        keys: Spread descriptors; those that name no label are ignored. Without any, all nodes form one leaf.
        nodes: Node table.
        tasks: Existing tasks to balance, one entry per node; those on full nodes count too.
        capacity: Maximum number of further tasks for each node.
        count: Number of tasks to distribute.
        leaf: `leaf(indices of nodes, count)` distributes `count` tasks over the nodes of one innermost domain.

    Returns:
        One entry per node.
    """
    levels = [nodes.domain(key)[0] for key in spread_keys(keys)]
    counts = np.zeros(len(capacity), np.int64)

    def descend(inside: Ints, count: int, depth: int) -> None:
        if count <= 0:
            return
        if depth == len(levels):
            counts[inside] = leaf(inside, count)
            return
        values, domain = np.unique(levels[depth][inside], return_inverse=True)
        held = np.bincount(domain, tasks[inside], len(values)).astype(np.int64)
        others = np.bincount(domain, nodes.tasks[inside], len(values)).astype(np.int64) - held
        room = np.bincount(domain, capacity[inside], len(values)).astype(np.int64)
        shares = level(held, room, count, others)
        for number in np.flatnonzero(shares).tolist():
            descend(inside[domain == number], int(shares[number]), depth + 1)

    descend(np.arange(len(capacity), dtype=np.int64), count, 0)
    return counts


def nth_lowest(key: Ints | Counts | Floats, count: int) -> int | float:
    """Return the `count`-th lowest key; `count` is from 1 to the number of keys."""
    if key.dtype.kind in "iu" and len(key) > MAX_SORTED_KEYS:
        bottom, top = int(key[key.argmin()]), int(key[key.argmax()])
        # Usually one of the lowest values is the answer, and a comparison is much faster than counting them all.
        for border in range(bottom, min(bottom + 4, top + 1)):
            if np.count_nonzero(key <= border) >= count:
                return border
        if top - bottom <= 4 * len(key):
            # Numbers of tasks are close together, and counting them is faster than a partition.
            offsets = cast("Ints", key - bottom)
            return bottom + int(np.searchsorted(np.cumsum(np.bincount(offsets)), count))
    lowest: int | float = np.partition(key, count - 1)[count - 1].item()
    return lowest


def approximate_threshold(values: Ints | Counts | Floats, count: int) -> int | float:
    """Return a threshold such that at least `count` values, and usually few more, are at or below it.

    The threshold is the `count`-th lowest of the minima of blocks of values. That is much cheaper to find than the
    `count`-th lowest of all values.
    """
    width = len(values) // BLOCK_SIZE
    if width < count:
        return values.max().item()
    return nth_lowest(values[: BLOCK_SIZE * width].reshape(BLOCK_SIZE, width).min(axis=0), count)


def spread_keys(keys: tuple[str, ...]) -> tuple[str, ...]:
    """Return the spread descriptors that name a label; others have no effect."""
    return tuple(key for key in keys if key.lower().startswith(("node.labels.", "engine.labels.")))


def _select_lowest(key: tuple[Ints | Counts | Floats, ...], places: Ints | None, count: int) -> Ints:
    """Return the sorted indices of the `count` nodes with the lowest keys; the lower index wins a tie.

    `places` has the indices of the candidate nodes, or is None for all nodes. `count` is from 1 to the number of
    candidates.
    """
    # Later columns are read only for nodes that tie in the earlier ones.
    first = key[0] if places is None else key[0][places]
    if count == len(first):
        return np.arange(count) if places is None else places
    if count == 1 and len(key) == 1:
        return _to_node_indices(places, np.array([first.argmin()], np.int64))
    if len(first) <= MAX_SORTED_KEYS:
        others = [column if places is None else column[places] for column in key[:0:-1]]
        return np.sort(_to_node_indices(places, np.lexsort((*others, first))[:count]))
    if first.dtype.kind == "f" and len(first) >= 2 * BLOCK_SIZE * count:
        # Up to a few thousand nodes, the exact threshold takes fewer NumPy calls than the estimate.
        find_border = nth_lowest if len(first) < 4 * MAX_SORTED_KEYS else approximate_threshold
        near = (first <= find_border(first, count)).nonzero()[0]
        if len(near) == count:
            return _to_node_indices(places, near)
        if 2 * len(near) <= len(first):
            return _select_lowest(key, _to_node_indices(places, near), count)  # Continue with the few candidates.
    lowest = first == first[first.argmin()]
    if np.count_nonzero(lowest) >= count:
        # Most common case: at least `count` nodes share the minimum of the first column.
        if len(key) > 1:
            return _select_lowest(key[1:], _to_node_indices(places, np.flatnonzero(lowest)), count)
        return _to_node_indices(places, first_true_indices(lowest, count))
    border = nth_lowest(first, count)
    below, at = np.flatnonzero(first < border), _to_node_indices(places, np.flatnonzero(first == border))
    rest = count - len(below)
    at = _select_lowest(key[1:], at, rest) if len(key) > 1 else at[:rest]
    return np.sort(np.concatenate((_to_node_indices(places, below), at)))


def first_true_indices(mask: Flags, count: int) -> Ints:
    """Return the indices of the first `count` true entries of the mask, or of all true entries if there are fewer."""
    start = int(mask.argmax()) if len(mask) else 0
    # A short slice often has enough, and is much cheaper to scan than the whole mask.
    found: Ints = mask[start : start + MAX_SORTED_KEYS].nonzero()[0]
    return found[:count] + start if len(found) >= count else mask.nonzero()[0][:count]


def _to_node_indices(places: Ints | None, chosen: Ints) -> Ints:
    """Convert positions in `places` to node indices. If `places` is None, the positions are node indices already."""
    return chosen if places is None else places[chosen]


def _find_fill_height(low: Ints, room: Ints, count: int) -> int:
    """Return the greatest height to which `count` tasks can raise the nodes, by binary search.

    `low` is the current height of each node, and no node gets more than its `room`. For example, heights [0, 0, 5],
    ample room and 5 tasks give 2.
    """
    bottom, top = int(low.min()), int((low + room).max())
    while bottom < top:
        middle = (bottom + top + 1) // 2
        if int(np.clip(middle - low, 0, room).sum()) <= count:
            bottom = middle
        else:
            top = middle - 1
    return bottom
