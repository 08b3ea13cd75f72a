"""Sets of tasks that a local search must move together, because an affinity rule forbids moving one alone."""

from collections.abc import Iterator, Mapping, Sequence
from itertools import product

import numpy as np

from swarmlab.plugin.decisions import Floats, Ints
from swarmlab.plugin.search_state import LocalSearchState

#: {cell: number of tasks}
_Tasks = dict[int, int]


class TiedTasks:
    """Finds the sets of tasks that affinity ties together in a search. Provisional.

    A set is a sorted tuple with the cell (node x `state.width` + group) of each task.
    """

    def __init__(self, state: LocalSearchState) -> None:
        self._state, rules = state, state.problem.rules
        ties = [
            at
            for at, rule in enumerate(rules)
            if rule.counted and (rule.form == "together" or (rule.form == "few" and rule.bound))
        ]
        # Also build sets from fewer rules: a move within a zone can ignore zone-wide rules, and breaking a soft term
        # may be worth its cost.
        choices = dict.fromkeys(
            tuple(at for at in ties if (wide or rules[at].domains is None) and (weighted or rules[at].tier is None))
            for wide, weighted in product((True, False), repeat=2)
        )
        choices = dict.fromkeys(sorted(choices, key=len, reverse=True))
        #: {group: indices of its affinity rules}, for each subset of the rules, from all rules down to the hard
        #: per-node rules.
        self._choices = [dict[int, list[int]]() for _ in choices]
        for by_group, choice in zip(self._choices, choices, strict=True):
            for at in choice:
                for group in (*rules[at].bound, *rules[at].counted):
                    by_group.setdefault(group, []).append(at)
        #: Cache of `_find_near` by (rule, domain), valid for the placement at the start of `list_sets`.
        self._near: dict[tuple[int, int], tuple[_Tasks, _Tasks]] = {}

    def list_sets(self, heights: Floats) -> Iterator[tuple[int, ...]]:
        """Yield each set of tied tasks once. The placement must not change during the iteration.

        Sets from nodes with greater `heights` come first and most often. Within a node, the groups with the most tasks
        come first.
        """
        self._near.clear()
        state, seen, tied = self._state, set[tuple[int, ...]](), sorted(self._choices[0])
        nodes, columns = (state.counts[:, tied] > state.floor[:, tied]).nonzero()
        groups = np.array(tied, np.int64)[columns]
        groups = groups[np.lexsort((-state.counts[nodes, groups], nodes))]
        turns, ranks = np.arange(len(nodes)) - nodes.searchsorted(nodes), (-heights).argsort(kind="stable").argsort()
        for at in (ranks[nodes] + turns * (1 + len(ranks) // 10)).argsort(kind="stable").tolist():
            node, group = nodes.item(at), groups.item(at)
            choices = [ties for ties in self._choices if group in ties]
            near = (
                self._collect_dependents(node * state.width + group, *each) for each in product(choices, (True, False))
            )
            for found in (*near, *self._list_with_spare_partners(node, group)):
                if len(found) > 1 and found not in seen:
                    seen.add(found)
                    yield found

    def _list_with_spare_partners(self, node: int, group: int) -> Iterator[tuple[int, ...]]:
        """Yield sets of one task of the group and spare affinity partners, which no task on their own node needs.

        The first set has at most one such partner for each of the group's rules. Each further set omits one partner, so
        that the set can move to that partner's node.
        """
        state, partners = self._state, set[int]()
        for rule in (state.problem.rules[at] for at in self._choices[-1].get(group, ())):
            if group in rule.bound and state.counts.item(node, group) > 1:
                is_free = state.counts[:, rule.counted] > state.floor[:, rule.counted]
                idle = np.argwhere(is_free & ~state.counts[:, rule.bound].any(axis=1, keepdims=True))
                partners.update(other * state.width + rule.counted[at] for other, at in idle[:1].tolist())
        for staying in (-1, *sorted(partners)):
            yield tuple(sorted({node * state.width + group, *partners} - {staying}))

    def _collect_dependents(self, first: int, ties: Mapping[int, Sequence[int]], has_partners: bool) -> tuple[int, ...]:
        """Return the task in the cell `first`, and all tasks that would lose their last affinity partner if it moved.

        With `has_partners`, each task in the set also takes one of its own partners along.
        """
        taken, unchecked = {first: 1}, [first]
        while unchecked:
            node, group = divmod(unchecked.pop(), self._state.width)
            for rule in ties.get(group, ()):
                for cell, count in self._find_companions(rule, node, group, taken, has_partners).items():
                    if count > taken.get(cell, 0):
                        taken[cell] = count
                        unchecked.append(cell)
        return tuple(cell for cell in sorted(taken) for _ in range(taken[cell]))

    def _find_companions(self, at: int, node: int, group: int, taken: _Tasks, has_partners: bool) -> _Tasks:
        """Return {cell: count} of the tasks that the rule `at` forces to move with a task of `group` on `node`.

        `taken` has the tasks that are in the moving set so far.
        """
        state, rule = self._state, self._state.problem.rules[at]
        assert state.rules is not None
        bound, counted = self._find_near(at, node)
        if rule.form == "together":
            return counted
        if group in rule.counted and state.rules.count_at(at, node) < sum(taken.get(cell, 0) for cell in counted):
            return bound
        if not has_partners or any(cell % state.width in rule.counted for cell in taken):
            return {}
        movable = [cell for cell in counted if counted[cell] > state.floor.item(cell)]
        return {min(movable, key=lambda cell: cell // state.width != node): 1} if movable else {}

    def _find_near(self, at: int, node: int) -> tuple[_Tasks, _Tasks]:
        """Return {cell: count} for the `bound` and for the `counted` groups of the rule `at`, in the node's domain."""
        rule = self._state.problem.rules[at]
        domain = node if rule.domains is None else rule.domains.item(node)
        if (at, domain) not in self._near:
            nodes = np.array([node]) if rule.domains is None else np.flatnonzero(rule.domains == domain)
            self._near[at, domain] = self._count_tasks(nodes, rule.bound), self._count_tasks(nodes, rule.counted)
        return self._near[at, domain]

    def _count_tasks(self, nodes: Ints, groups: Sequence[int]) -> _Tasks:
        """Return {cell: number of tasks} for these groups on these nodes, without empty cells."""
        cells = np.add.outer(nodes * self._state.width, np.array(groups, np.int64)).ravel()
        counts = self._state.counts.take(cells)
        held = counts.nonzero()
        return dict(zip(cells[held].tolist(), counts[held].tolist(), strict=True))
