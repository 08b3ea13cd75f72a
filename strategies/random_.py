"""Strategy `random`: a baseline for comparisons."""

import random
from collections.abc import Sequence
from functools import partial

import numpy as np

from swarmlab.plugin import (
    ClusterView,
    Group,
    Ints,
    Placement,
    Plan,
    Strategy,
    place_in_turn,
    split_device_request,
    spread_over,
)


class Random(Strategy):
    """Places each task on a uniformly random node with enough free capacity, using the run's seed."""

    name = "random"
    aim = "none"
    places_in_order = True
    places_singly = True

    def place(self, groups: Sequence[Group], view: ClusterView) -> Plan:
        """Return a random plan. Spread preferences choose the domain first."""
        return place_in_turn(groups, view, _place_randomly)

    def formula(self) -> str:
        return "every feasible node is equally likely"


def _place_randomly(group: Group, view: ClusterView) -> Placement | None:
    """Return a placement on random feasible nodes and devices; None if no node has capacity."""
    nodes, capacity = view.nodes, view.capacity(group)
    draw = partial(_draw_nodes, capacity, view.rng)
    counts = spread_over(group.preferences, nodes, nodes.tasks_of(group.service), capacity, group.count, draw)
    return Placement.of(group.id, counts, _draw_devices(group, counts, view)) if counts.any() else None


def _draw_nodes(capacity: Ints, rng: random.Random, inside: Ints, count: int) -> Ints:
    """Draw a random node with capacity for each of `count` tasks. Return the task count of each node in `inside`."""
    left = capacity[inside]
    counts = np.zeros(len(left), np.int64)
    usable = np.flatnonzero(left > 0).tolist()
    for _ in range(count):
        if not usable:
            break
        at = rng.randrange(len(usable))
        node = usable[at]
        counts[node] += 1
        left[node] -= 1
        if not left[node]:
            # Replace the full node with the last one; the order of `usable` has no meaning.
            usable[at] = usable[-1]
            usable.pop()
    return counts


def _draw_devices(group: Group, counts: Ints, view: ClusterView) -> dict[str, tuple[tuple[int, ...], ...]]:
    """Return {device family: the randomly drawn devices of each task, in node order}. Each device has capacity."""
    found = {}
    for family, amount in group.reservation.devices.items():
        width, depth = split_device_request(amount)
        free = view.nodes.devices_free(family)
        rows: list[tuple[int, ...]] = []
        for node in np.flatnonzero(counts).tolist():
            left = free[:, node].tolist()
            for _ in range(int(counts[node])):
                taken = view.rng.sample([row for row, amount in enumerate(left) if amount >= depth], width)
                for row in taken:
                    left[row] -= depth
                rows.append(tuple(sorted(taken)))
        found[family] = tuple(rows)
    return found
