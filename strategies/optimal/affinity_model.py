"""Affinity terms of a batch as constraints and costs for the solver.

A *place* is a topology domain: all nodes with the same value of the term's domain key. A *row* is a task group. If a
hard term has ranked choices ("A else B"), the group has one row per choice, for the tasks that follow that choice.
Tasks are *bound* by a term if it applies to them, and *counted* if the term refers to them.

Placements apply in the order of the groups. A hard term counts the running tasks and those of earlier groups, as the
scheduler does. A weighted term is evaluated on the final placement of all tasks.
"""

from collections.abc import Callable, Iterator, Sequence
from itertools import product
from typing import Any, NamedTuple

import numpy as np

from swarmlab.plugin import ClusterView, Counts, Flags, Group, Ints, ResolvedTerm, ServiceId

#: Solver variables, as (row, column of a node, coefficient). Each variable is the number of a row's tasks on a node.
Cells = list[tuple[int, int, int]]


class GroupChoice(NamedTuple):
    """One row of the solver's problem: a task group, or those of its tasks that follow given "A else B" choices."""

    #: Index of the group in the batch.
    at: int
    #: (term with ranked choices, index of the choice that this row follows) pairs.
    picks: tuple[tuple[ResolvedTerm, int], ...] = ()

    @property
    def rank(self) -> int:
        """How many better choices this row skips, summed over its terms; 0 if it follows all first choices."""
        return sum(number for _, number in self.picks)


class AffinityRule(NamedTuple):
    """An inter-task affinity term, as it applies to one group of the batch."""

    #: The index of the group, and the indices of those of its rows that the term applies to.
    at: int
    rows: tuple[int, ...]
    resolved: ResolvedTerm
    #: The services that the term refers to, whose tasks it counts.
    aims: tuple[ServiceId, ...]
    #: Whether the group's own service is among `aims`.
    own: bool
    #: The topology domain of each node, and the number of counted tasks in each domain before the batch.
    codes: Ints | Counts
    there: Ints
    #: If the term belongs to another service: that service's task count in each domain. The term applies only in
    #: domains where the count is above 0.
    owners: Ints | None


def group_choices(groups: Sequence[Group], view: ClusterView) -> list[GroupChoice]:
    """Return the solver's rows: one per group and combination of ranked choices, better choices first."""
    rows = []
    for at, group in enumerate(groups):
        ranked = [term for term in view.binding_terms(group) if term.term.hard and term.choices]
        picks = product(*([(term, number) for number in range(len(term.choices))] for term in ranked))
        rows += sorted((GroupChoice(at, pick) for pick in picks), key=lambda row: row.rank)
    return rows


def allowed_nodes(row: GroupChoice, view: ClusterView, size: int) -> Flags:
    """Return a mask of the nodes that satisfy the node affinity choices that the row follows."""
    mask = np.ones(size, np.bool_)
    for resolved, number in row.picks:
        term = resolved.choices[number].term
        if not term.is_about_tasks:
            mask &= view.holds(term)
    return mask


class AffinityModel:
    """The inter-task affinity terms of a batch's groups, as constraints and costs for the solver."""

    def __init__(self, groups: Sequence[Group], rows: Sequence[GroupChoice], view: ClusterView) -> None:
        self._groups = groups
        self._rows = rows
        self._view = view
        #: Rules of hard terms, in the order of the groups.
        self.hard_terms: list[AffinityRule] = []
        #: (rule, weight) for each weighted (soft) term.
        self.weighted_terms: list[tuple[AffinityRule, float]] = []
        for at, group in enumerate(groups):
            for resolved in view.binding_terms(group):
                self._add_term(at, group, resolved)

    def node_features(self) -> Iterator[Ints]:
        """Yield the per-node values that the terms depend on. Nodes with equal values are interchangeable."""
        for rule in (*self.hard_terms, *(rule for rule, _ in self.weighted_terms)):
            yield rule.there[rule.codes]
            if rule.owners is not None:
                yield rule.owners[rule.codes]
            if rule.resolved.term.domain != "node.id":
                yield rule.codes.astype(np.int64)

    def split(self, every: Ints) -> Ints:
        """Split [group, node] task counts into [row, node] counts. Each task follows its best satisfied choice."""
        result = np.zeros((len(self._rows), every.shape[1]), np.int64)
        last = {row.at: number for number, row in enumerate(self._rows)}
        for number, row in enumerate(self._rows):
            taken = every[row.at] - sum(result[other] for other in self._rows_of_group(row.at))
            if number != last[row.at]:
                taken = np.where(allowed_nodes(row, self._view, len(taken)), taken, 0)
                for rule in self.hard_terms:
                    if rule.rows == (number,):
                        taken = self._count_allowed(rule, taken, every)
            result[number] = taken
        return result

    def requests(self, places: Ints, cells: Callable[[Sequence[int], Sequence[int]], Cells]) -> Iterator[Any]:
        """Yield the hard terms as `cpsat` rules. `cells(rows, columns)` returns the variables that can exceed 0."""
        for rule in self.hard_terms:
            columns = self._columns_by_place(rule, places)
            before = [row for service in rule.aims for row in self._rows_before(service, rule.at)]
            if rule.resolved.term.avoid:
                yield from self._cap_rules(rule, columns, before, cells)
                continue
            pairs = [(int(rule.there[code]), cells(rule.rows, cols), cells(before, cols)) for code, cols in columns]
            first = rule.own and not rule.there.any()
            if first or any(not there for there, _, _ in pairs):
                bound = [(own, earlier) for there, own, earlier in pairs if not there and own]
                yield {"kind": "near", "first": [cells(before, range(len(places)))] if first else [], "bound": bound}

    def costs(
        self, places: Ints, cells: Callable[[Sequence[int], Sequence[int]], Cells]
    ) -> Iterator[tuple[float, str, int, Cells, Cells]]:
        """Yield the cost of each weighted term in each domain, in the form that `cpsat.value_of` reads.

        Each cost is (weight, kind, threshold, variables of the tasks that the term applies to, variables of the tasks
        that it counts). `cpsat.cost_of` explains the kinds.
        """
        for rule, weight in self.weighted_terms:
            every = [row for service in rule.aims for row in self._rows_before(service, len(self._groups))]
            term = rule.resolved.term
            for code, cols in self._columns_by_place(rule, places):
                bound, counted = cells(rule.rows, cols), cells(every, cols)
                if not bound or (rule.owners is not None and not rule.owners[code]):
                    continue
                there = int(rule.there[code])
                if not term.avoid:
                    yield weight, "few", 1 + rule.own - there, bound, counted
                elif term.most and (rule.own or rule.owners is not None):
                    yield weight, "over", term.most - there, bound, counted
                else:
                    yield weight, "beside", (term.most or int(rule.own)) - there, bound, counted

    def _add_term(self, at: int, group: Group, resolved: ResolvedTerm) -> None:
        """Add the hard or weighted rules by which one affinity term applies to the group at index `at`."""
        term = resolved.term
        own = resolved.owner == group.service
        if resolved.choices:
            for number, choice in enumerate(resolved.choices):
                if term.hard and choice.term.is_about_tasks:
                    self.hard_terms.append(
                        self._create_rule(at, group, choice, self._rows_of_group(at, (resolved, number)))
                    )
            return
        if not term.is_about_tasks:
            return
        if term.hard and (term.avoid or own):
            self.hard_terms.append(self._create_rule(at, group, resolved, self._rows_of_group(at)))
            return
        counted = resolved.aims if own or (term.avoid and term.most) else (resolved.owner,)
        rule = self._create_rule(at, group, resolved, self._rows_of_group(at), counted)
        self.weighted_terms.append((rule if term.avoid and term.most else rule._replace(owners=None), term.weight))

    def _create_rule(
        self,
        at: int,
        group: Group,
        resolved: ResolvedTerm,
        rows: Sequence[int],
        aims: Sequence[ServiceId] | None = None,
    ) -> AffinityRule:
        nodes = self._view.nodes
        aims = resolved.aims if aims is None else aims
        codes: Ints | Counts = np.arange(len(nodes), dtype=np.int64)
        if resolved.term.domain != "node.id":
            codes = nodes.domain(resolved.term.domain)[0]
        foreign = resolved.owner != group.service
        return AffinityRule(
            at=at,
            rows=tuple(rows),
            resolved=resolved,
            aims=tuple(aims),
            own=group.service in aims,
            codes=codes,
            there=self._count_tasks(aims, codes),
            owners=self._count_tasks((resolved.owner,), codes) if foreign else None,
        )

    def _count_tasks(self, services: Sequence[ServiceId], codes: Ints | Counts) -> Ints:
        size = int(codes.max(initial=-1)) + 1
        total = np.zeros(size, np.int64)
        for service in services:
            total += np.bincount(codes, self._view.nodes.tasks_of(service), size).astype(np.int64)
        return total

    def _rows_of_group(self, at: int, pick: tuple[ResolvedTerm, int] | None = None) -> list[int]:
        return [number for number, row in enumerate(self._rows) if row.at == at and (pick is None or pick in row.picks)]

    def _rows_before(self, service: ServiceId, before: int) -> list[int]:
        """Return the rows of the service's groups whose index in the batch is below `before`."""
        return [
            number
            for number, row in enumerate(self._rows)
            if row.at < before and self._groups[row.at].service == service
        ]

    def _columns_by_place(self, rule: AffinityRule, places: Ints) -> list[tuple[int, list[int]]]:
        """Return (topology domain, the solver's columns for its nodes) pairs. `places`: the node of each column."""
        codes = rule.codes[places]
        return [(code, np.flatnonzero(codes == code).tolist()) for code in np.unique(codes).tolist()]

    def _cap_rules(
        self,
        rule: AffinityRule,
        columns: Sequence[tuple[int, list[int]]],
        before: Sequence[int],
        cells: Callable[[Sequence[int], Sequence[int]], Cells],
    ) -> Iterator[Any]:
        for code, cols in columns:
            bound = cells(rule.rows, cols)
            if not bound:
                continue
            owners: Cells = []
            if rule.owners is not None and not rule.owners[code]:
                owners = cells(self._rows_before(rule.resolved.owner, rule.at), cols)
                if not owners:
                    continue
            counted = cells(before, cols) + (bound if rule.own else [])
            left = rule.resolved.allowed - int(rule.there[code])
            if left < 0 or counted:
                yield {"kind": "cap", "most": left, "bound": bound, "owners": owners, "counted": counted}

    def _count_allowed(self, rule: AffinityRule, counts: Ints, every: Ints) -> Ints:
        """Return how many of the per-node `counts` satisfy the rule, once the earlier groups of `every` are placed."""
        size = len(rule.there)
        codes = rule.codes
        there = rule.there.copy()
        for at in range(rule.at):
            if self._groups[at].service in rule.aims:
                there += np.bincount(codes, every[at], size).astype(np.int64)
        if not rule.resolved.term.avoid:
            if not there.any() and rule.own:
                there[np.argmax(np.bincount(codes, counts, size))] = 1
            return np.where(there[codes] > 0, counts, 0)
        spare = np.maximum(rule.resolved.allowed - there, 0)
        if not rule.own:
            return np.where(there[codes] > rule.resolved.allowed, 0, counts)
        order = np.argsort(codes, kind="stable")
        ordered = counts[order]
        before = np.cumsum(ordered) - ordered
        begin = before[np.searchsorted(codes[order], codes[order])]
        taken = np.zeros_like(counts)
        taken[order] = np.clip(spare[codes[order]] - (before - begin), 0, ordered)
        return taken
