"""Building blocks of `Strategy.place`, for a strategy that sorts the nodes. Since plugin API 1.2."""

from collections.abc import Callable, Sequence
from functools import cache
from typing import cast

import numpy as np

from swarmlab.plugin.decisions import Counts, Floats, Ints, Placement, Plan, read_only
from swarmlab.plugin.filling import fill, first_node, first_nodes, level, spread_over
from swarmlab.plugin.groups import Group
from swarmlab.plugin.nodes import FAILURES
from swarmlab.plugin.precedence import find_failing_nodes
from swarmlab.plugin.views import ClusterView

#: Columns with a number for each node. The lowest comes first, later columns break ties, and then the lower id wins.
type SortKeys = tuple[Ints | Counts | Floats, ...]
#: `Placement.counts` of every placement of a single task, shared to save allocations.
_ONE = read_only(np.ones(1, np.int64))
_REMEDY = 'for other keys, use a SortingStrategy with sorts_once = ""'


def place_in_turn(
    groups: Sequence[Group], view: ClusterView, place_group: Callable[[Group, ClusterView], Placement | None]
) -> Plan:
    """Return a plan that places the groups in order, each in the capacity that the earlier ones leave."""
    placements = []
    for group in groups:
        if group.job and view.capacity(group).sum() < group.count:
            continue
        placement = place_group(group, view)
        if placement is not None and len(placement.nodes):
            placements.append(placement)
            # Create a branch even after the last group: plan validation reuses the cached branches, and would otherwise
            # create all of them again.
            view = view.after(placement) if len(groups) > 1 else view
    return Plan(tuple(placements))


def place_one_by_one(group: Group, view: ClusterView, sort: Callable[[Group, ClusterView], SortKeys]) -> Placement:
    """Place a group task by task, calling `sort` again after each task.

    Spread preferences choose each task's topology domain, and the sort keys choose the node within it.
    """
    nodes, capacity = view.nodes, view.capacity(group)

    def place_in_domain(inside: Ints, count: int) -> Ints:
        nonlocal view
        room = np.zeros_like(capacity)
        room[inside] = capacity[inside]
        for _ in range(min(count, int(room.sum()))):
            node = first_node(room, sort(group, view))
            assert node is not None, "the domain has room"
            room[node] -= 1
            view = view.after(place_on_node(group, node))
        return (capacity - room)[inside]

    own = nodes.tasks_of(group.service)
    return Placement.of(group.id, spread_over(group.preferences, nodes, own, capacity, group.count, place_in_domain))


def fill_nodes(group: Group, view: ClusterView, keys: SortKeys) -> Placement | None:
    """Return a placement that fills the nodes one after the other, in the order of `keys`.

    Spread preferences take precedence, and nodes on which the service keeps failing come last.
    """
    nodes, capacity = view.nodes, view.capacity(group)
    if (failing := find_failing_nodes(group, nodes)) is not None:
        keys = (failing.astype(np.int64), *keys)
    if group.count == 1 and not group.preferences:
        return place_on_first_node(group, capacity, keys)
    order = np.lexsort(keys[::-1])
    if not group.preferences:
        return Placement.of(group.id, fill(order, capacity, group.count))

    def fill_domain(inside: Ints, count: int) -> Ints:
        among = np.zeros(len(nodes), np.bool_)
        among[inside] = True
        return fill(order[among[order]], capacity, count)[inside]

    own = nodes.tasks_of(group.service)
    return Placement.of(group.id, spread_over(group.preferences, nodes, own, capacity, group.count, fill_domain))


def level_nodes(group: Group, view: ClusterView, keys: SortKeys) -> Placement | None:
    """Return a placement that spreads the tasks: each goes to the node that currently has the lowest `keys`.

    Spread preferences take precedence. There must be three keys or more. The second key is a task count, which each
    placed task raises by one, while the other keys stay fixed. With `view.tie_domains`, the total count of a node's
    domain breaks ties between equal counts.

    Raises:
        ValueError: There are fewer than three keys, or the second key is not a task count.
    """
    capacity, domains = view.capacity(group), view.tie_domains(group)
    preferences = view.spread_preferences(group) if domains is None else ()
    if group.count == 1 and not preferences:
        if domains is not None:
            keys = (*keys[:2], np.bincount(domains, keys[1])[domains], *keys[2:])
        return place_on_first_node(group, capacity, keys)
    if len(keys) < 3 or keys[1].dtype.kind not in "iu":
        seen = ", ".join(key.dtype.name for key in keys)
        raise ValueError(f"level_nodes got the keys ({seen}), wanted three or more, the second one a count; {_REMEDY}")
    tiers, heights, ties = keys[0], cast("Ints", keys[1]), keys[2:]
    own = view.nodes.tasks_of(group.service)
    if heights is not own and len(wrong := heights[(heights != own) & ((heights < 0) | (heights > view.nodes.tasks))]):
        raise ValueError(f"level_nodes got {wrong[0]} in its second key, wanted a count of the node's tasks; {_REMEDY}")
    if domains is not None:
        counts = np.zeros(len(own), np.int64)
        for tier in np.unique(tiers):
            room, left = np.where(tiers == tier, capacity, 0), group.count - int(counts.sum())
            counts += _level_with_domains(heights + counts, room, left, domains, ties)
        return Placement.of(group.id, counts)
    has_tiers = np.count_nonzero(tiers)
    if not (has_tiers or preferences):
        # Fast path, three times cheaper: a new service with fewer tasks than nodes puts one task on each best node.
        if not np.count_nonzero(heights) and (first := first_nodes(capacity, ties, group.count)) is not None:
            return Placement(group.id, read_only(first), read_only(np.ones(len(first), np.int64)))
        return Placement.of(group.id, level(heights, capacity, group.count, ties))

    def level_domain(inside: Ints, count: int) -> Ints:
        counts, within = np.zeros(len(inside), np.int64), tuple(key[inside] for key in ties)
        for tier in np.unique(tiers[inside]) if has_tiers else [0]:
            room = np.where(tiers[inside] == tier, capacity[inside], 0)
            counts += level(heights[inside], room, count - int(counts.sum()), within)
        return counts

    return Placement.of(group.id, spread_over(preferences, view.nodes, own, capacity, group.count, level_domain))


def _level_with_domains(heights: Ints, room: Ints, count: int, domains: Ints, ties: SortKeys) -> Ints:
    """Return the tasks per node if each task goes to the lowest node, with ties going to the emptiest domain.

    `heights` has the current task counts. The columns `ties` break the remaining ties.
    """
    counts = level(heights, room, count, ties)
    if not counts.any():
        return counts
    # Tie-breaking matters only at the greatest height, which some nodes reach and others do not.
    last_layer = int((heights + counts)[counts > 0].max()) - 1
    counts = np.clip(last_layer - heights, 0, counts)
    candidates = np.flatnonzero((heights + counts == last_layer) & (counts < room))
    candidates = candidates[np.lexsort([key[candidates] for key in reversed(ties)])]

    # Sort the candidates by the task count that their domain will have when they are chosen: its current count, plus
    # one for each better candidate in that domain.
    by_domain = np.argsort(domains[candidates], kind="stable")
    sorted_domains = domains[candidates[by_domain]]
    turns = np.bincount(domains, heights + counts)[domains[candidates]]
    turns[by_domain] += np.arange(len(candidates)) - np.searchsorted(sorted_domains, sorted_domains)
    counts[candidates[np.argsort(turns, kind="stable")[: count - int(counts.sum())]]] += 1
    return counts


def rank_nodes(keys: SortKeys) -> Ints:
    """Return each node's dense rank by the keys, from 0. For example, the key `[7, 3, 7]` gives `[1, 0, 1]`."""
    order, ranks = np.lexsort(keys[::-1]), np.zeros(len(keys[0]), np.int64)
    ranks[order[1:]] = np.any([key[order[1:]] != key[order[:-1]] for key in keys], axis=0).cumsum()
    return ranks


def recent_failures(group: Group, view: ClusterView) -> Ints | Counts:
    """Return the group's task failures on each node in the last five minutes; 0 if fewer than `FAILURES`."""
    failures = view.nodes.failures_of(group)
    if not group.service or not np.count_nonzero(failures):
        return failures
    return np.where(failures < FAILURES, 0, failures).astype(np.int64)


def place_on_first_node(group: Group, capacity: Ints, keys: SortKeys) -> Placement | None:
    """Place one task on the node with the lowest keys among those with free capacity; None if all are full."""
    node = first_node(capacity, keys)
    return None if node is None else place_on_node(group, node)


def place_on_node(group: Group, node: int) -> Placement:
    """Return a placement of one task of the group on the node with this index."""
    return Placement(group.id, _as_array(node), _ONE)


@cache
def _as_array(node: int) -> Ints:
    """Return the read-only array `[node]`. It is cached, since creating an array takes ten times as long."""
    return read_only(np.array([node], np.int64))
