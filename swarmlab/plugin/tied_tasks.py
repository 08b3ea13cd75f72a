"""Sets of tasks that a search moves as one, since a rule keeps them together and none of them may leave alone."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import product

import numpy as np

from swarmlab.plugin.decisions import Floats
from swarmlab.plugin.search_state import LocalSearchState


class TiedTasks:
    """Finds the sets of tasks that affinity ties together in a search, each as ascending cells. Provisional."""

    def __init__(self, state: LocalSearchState) -> None:
        self._state, rules = state, state.problem.rules
        ties = [
            at
            for at, rule in enumerate(rules)
            if rule.counted and (rule.form == "together" or (rule.form == "few" and rule.bound))
        ]
        # A move within a zone takes only the neighbours on its node along, and it may pay to break a weighted term.
        choices = dict.fromkeys(
            tuple(at for at in ties if (wide or rules[at].domains is None) and (weighted or rules[at].tier is None))
            for wide, weighted in product((True, False), repeat=2)
        )
        choices = dict.fromkeys(sorted(choices, key=len, reverse=True))
        #: For each choice of rules, from all of them to the hard ones on nodes: {group: its rules}.
        self._choices = [dict[int, list[int]]() for _ in choices]
        for by_group, choice in zip(self._choices, choices, strict=True):
            for at in choice:
                for group in (*rules[at].bound, *rules[at].counted):
                    by_group.setdefault(group, []).append(at)

    def list_sets(self, heights: Floats) -> Iterator[tuple[int, ...]]:
        """Yield each set once. High nodes come first and most often, each with its fullest cells first."""
        state, seen, tied = self._state, set[tuple[int, ...]](), sorted(self._choices[0])
        nodes, columns = (state.counts[:, tied] > state.floor[:, tied]).nonzero()
        groups = np.array(tied, np.int64)[columns]
        groups = groups[np.lexsort((-state.counts[nodes, groups], nodes))]
        turns, ranks = np.arange(len(nodes)) - nodes.searchsorted(nodes), (-heights).argsort(kind="stable").argsort()
        for at in (ranks[nodes] + turns * (1 + len(ranks) // 10)).argsort(kind="stable").tolist():
            cell = nodes.item(at), groups.item(at)
            near = (self._complete(cell, *each) for each in product(self._choices, (True, False)))
            for found in (*near, *self._list_with_idle_partners(*cell)):
                if len(found) > 1 and found not in seen:
                    seen.add(found)
                    yield found

    def _list_with_idle_partners(self, node: int, group: int) -> Iterator[tuple[int, ...]]:
        """Yield the task with partners from nodes where none needs them; and without each, whose node it may go to."""
        state, partners = self._state, set[int]()
        for rule in (state.problem.rules[at] for at in self._choices[-1].get(group, ())):
            if group in rule.bound and state.counts.item(node, group) > 1:
                is_free = state.counts[:, rule.counted] > state.floor[:, rule.counted]
                idle = np.argwhere(is_free & ~state.counts[:, rule.bound].any(axis=1, keepdims=True))
                partners.update(other * state.width + rule.counted[at] for other, at in idle[:1].tolist())
        for staying in (-1, *sorted(partners)):
            yield tuple(sorted({node * state.width + group, *partners} - {staying}))

    def _complete(
        self, first: tuple[int, int], ties: Mapping[int, Sequence[int]], has_partners: bool
    ) -> tuple[int, ...]:
        """Return a task with all that would lose their last partner. `has_partners`: each also takes one along."""
        state, taken, unchecked = self._state, Counter([first]), [first]
        assert state.rules is not None
        while unchecked:
            node, group = unchecked.pop()
            for at in ties.get(group, ()):
                rule, more = state.problem.rules[at], dict[tuple[int, int], int]()
                counted = self._find_near(at, node, rule.counted)
                if rule.form == "together":
                    more = counted
                elif group in rule.counted and state.rules.count_at(at, node) < sum(taken[cell] for cell in counted):
                    more = self._find_near(at, node, rule.bound)
                elif has_partners and not any(other in rule.counted for _, other in taken):
                    movable = [cell for cell in counted if counted[cell] > state.floor[cell]]
                    more = dict.fromkeys(sorted(movable, key=lambda cell: cell[0] != node)[:1], 1)
                unchecked += (cell for cell in more if more[cell] > taken[cell])
                taken |= Counter(more)
        return tuple(sorted(node * state.width + group for node, group in taken.elements()))

    def _find_near(self, rule: int, node: int, groups: Sequence[int]) -> dict[tuple[int, int], int]:
        """Return {(node, group): tasks} of these groups in the node's domain."""
        counts, domains = self._state.counts, self._state.problem.rules[rule].domains
        nodes = (
            [node]
            if domains is None
            else ((domains == domains[node]) & counts[:, groups].any(axis=1)).nonzero()[0].tolist()
        )
        return {cell: counts.item(cell) for cell in product(nodes, groups) if counts.item(cell)}
