"""Strategy `round-robin`: a baseline for comparisons."""

from bisect import bisect_right
from collections.abc import Sequence
from functools import lru_cache

import numpy as np

from swarmlab.plugin import (
    ClusterView,
    Group,
    Ints,
    Placement,
    Plan,
    Strategy,
    level,
    place_in_turn,
    spread_keys,
    spread_over,
)

#: A topology domain, as (label key, value) for each spread preference; empty without preferences.
_Domain = tuple[tuple[str, str], ...]


class _NodeCycle:
    """The position in the cycle of nodes, kept per topology domain. Otherwise a domain's first node would get all."""

    def __init__(self) -> None:
        #: {domain: id of the node that received the domain's last task}
        self._last: dict[_Domain, str] = {}
        #: For one cluster version: {total number of tasks: `_last` at that point}, so that the same view gives the same
        #: plan.
        self._version, self._starts = -1, dict[int, dict[_Domain, str]]()

    def place(self, group: Group, view: ClusterView) -> Placement | None:
        ids, capacity, tasks = view.nodes.ids, view.capacity(group), int(view.nodes.tasks.sum())
        if not capacity.any():
            return None
        if view.version != self._version:
            self._version, self._starts = view.version, {}
        last = dict(self._starts.setdefault(tasks, self._last))
        domains = {key: view.nodes.domain(key) for key in spread_keys(group.preferences)}

        def take_turns(inside: Ints, count: int) -> Ints:
            domain = tuple((key, values[codes[inside[0]]]) for key, (codes, values) in domains.items())
            turns = (inside - bisect_right(ids, last.get(domain, ""))) % len(ids)
            counts = level(np.zeros(len(inside), np.int64), capacity[inside], count, (turns,))
            last[domain] = ids[inside[(counts * len(ids) + turns).argmax()]]
            return counts

        own = view.nodes.tasks_of(group.service)
        counts = spread_over(group.preferences, view.nodes, own, capacity, group.count, take_turns)
        self._last = self._starts[tasks + int(counts.sum())] = last
        return Placement.of(group.id, counts)


class RoundRobin(Strategy):
    """Cycles through the nodes in id order, placing each task on the next one with free capacity."""

    name = "round-robin"
    aim = "spread"
    places_in_order = True
    places_singly = True

    def __init__(self) -> None:
        #: One cycle per scheduler, so that a dry run does not advance the live scheduler's position.
        self._cycle_of = lru_cache(maxsize=10_000)(lambda _: _NodeCycle())

    def place(self, groups: Sequence[Group], view: ClusterView) -> Plan:
        """Return a plan that continues the cycle. Spread preferences choose the domain first."""
        return place_in_turn(groups, view, self._cycle_of(view.scheduler_serial).place)

    def formula(self) -> str:
        return "the next node with free capacity after that of the previous task"
