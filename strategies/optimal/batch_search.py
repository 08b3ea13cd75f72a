"""Local search (moves and swaps) for a batch of task groups, and the conversion of its results to plans."""

from collections.abc import Generator, Iterator, Mapping, Sequence

import numpy as np

from swarmlab.plugin import (
    ClusterView,
    Counts,
    Group,
    LocalSearch,
    Placement,
    Plan,
    Proof,
    SearchProblem,
    fill,
    level,
)

from .batch_problem import to_counts
from .label_spread import find_label_bounds
from .objectives import BatchObjective
from .proofs import check_bound, count_fitting, count_needed, to_proof
from .search_goals import SearchGoals
from .search_phases import PausedSearch, leave_local_minimum, lower_cost


class BatchSearch:
    """A local search that improves the plan `start` of a batch.

    With `holds_objective`, only a gain in a goal that precedes the objective replaces `start`. See `SearchGoals` and
    `LocalSearch` for the other arguments.
    """

    def __init__(
        self,
        start: Plan,
        groups: Sequence[Group],
        view: ClusterView,
        objective: BatchObjective,
        *,
        steps: float,
        seed: int,
        holds_objective: bool,
    ) -> None:
        self._start, self.groups, self.view, self._objective = start, groups, view, objective
        self._problem = SearchProblem.of(groups, view, in_order=True)
        self._goals = SearchGoals(self._problem, view, objective)
        self._search = LocalSearch(self._problem, to_counts(start, groups, view), steps, seed)
        self._before, self._holds_objective = self._search.values, holds_objective
        self._least_unplaced = [*self._bound_unplaced()]
        levels, tiers = len(self._least_unplaced), self._search.state.tiers[:-1]  # The last tier only breaks ties.
        self._names = ["unplaced"] * levels + [self._goals.names[tier] for tier in tiers]
        self._constants = [0.0] * levels + [self._goals.constants.get(tier, 0.0) for tier in tiers]
        #: Cache of `BatchObjective.find_bounds`, by the number of placed tasks.
        self._bounds: dict[int, Mapping[str, float]] = {}
        self.run = PausedSearch(self._search, self._phases())

    def _phases(self) -> Generator[None, None, bool]:
        search, least = self._search, self._least_unplaced
        if self._find_bounds(search.values) == self._to_values(search.values):
            return False
        if search.values[: len(least)] > least:
            yield from search.fit(min(400.0, search.steps / 10 / len(least)))
        if self._holds_objective:
            return False
        if (yield from lower_cost(search, self._objective.name)):
            return not self._problem.frozen.any()
        if self._objective.settings.is_fractional:
            yield from leave_local_minimum(search)
        return False

    def to_plan(self, why: str, source: BatchSearch | None = None) -> Plan:
        """Return the best plan found so far, with its proof.

        `source` is a search on an earlier view, whose result is used instead of this search's. `why` is the reason to
        report if the plan is not proven optimal.
        """
        source = source or self
        found, state = source._search, self._search.state
        # An unfinished phase may have a good placement even if a few tasks do not fit yet, so try that too.
        candidates = [found.best] if source.run.is_done else [found.best, found.state.counts[:, :-1].copy()]
        plan, values = self._start, self._before
        deciding = slice(-2 if self._holds_objective else None)
        for counts in candidates:
            if source is self and found.values == self._before and self.run.is_done:
                break
            fitting, misfit = self._fit(counts if source is self else self._translate(counts, source))
            why = f"a better one would not fit: {misfit}" if misfit and source is self and self.run.is_done else why
            state.restore(state.to_cells(to_counts(fitting, self.groups, self.view)))
            if (own := state.measure()[0].tolist())[deciding] < values[deciding]:
                plan, values = fitting, own
        is_proven = source.run.is_proven and source.view.version == self.view.version and values <= found.values
        return Plan(plan.placements, self._to_proof(values, is_proven, why))

    def _to_proof(self, values: list[float], is_proven: bool, why: str) -> Proof:
        after = self._to_values(values)
        if self._problem.frozen.any():
            why = "tasks with ranked choices, or with affinity to their own service, keep their greedy nodes"
        bounds = after if is_proven else self._find_bounds(values)
        return to_proof(self._names, self._to_values(self._before), after, bounds, why)

    def _to_values(self, values: list[float]) -> list[float]:
        """Convert the search's cost vector to goal values: drop the tie-breaker, and add each goal's constant."""
        return [value + constant for value, constant in zip(values[:-1], self._constants, strict=True)]

    def _translate(self, counts: Counts, source: BatchSearch) -> Counts:
        """Map the [node, group] task counts of a search on an earlier view to the current nodes and groups."""
        rows = [-1 if at is None else at for at in map(source.view.nodes.index, self.view.nodes.ids)]
        columns = {group.id: at for at, group in enumerate(source.groups)}
        found = np.pad(counts, (0, 1))[rows][:, [columns.get(group.id, -1) for group in self.groups]]
        fewer: Counts = np.diff(np.minimum(found.cumsum(axis=0), self._search.state.wanted), axis=0, prepend=0)
        return fewer

    def _fit(self, counts: Counts) -> tuple[Plan, str]:
        """Return a feasible plan close to `counts`, and why `counts` is infeasible ("" if it is feasible).

        Tasks that do not fit on their node go to any other node with capacity.
        """
        view, placements, misfit, missing = self.view, list[Placement](), "", []
        for group, column in zip(self.groups, counts.T, strict=True):
            placement = Placement.of(group.id, column)
            if len(placement.nodes) and (why := view.why_infeasible(Plan((placement,)))):
                placement, misfit = Placement.of(group.id, np.minimum(column, view.capacity(group))), misfit or why
            if len(placement.nodes):
                placements.append(placement)
                view = view.after(placement)
            missing.append(group.count - placement.total)
        for group, count in zip(self.groups, missing, strict=True):
            if count and (room := view.capacity(group)).any():
                nodes, packs = view.nodes, self._objective.name == "pack"
                more = (
                    fill((-nodes.guests).argsort(kind="stable"), room, count)
                    if packs
                    else level(nodes.tasks_of(group.service), room, count, nodes.tasks)
                )
                placements.append(Placement.of(group.id, more))
                view = view.after(placements[-1])
        return Plan(tuple(placements)), misfit

    def _bound_unplaced(self) -> Iterator[float]:
        """Yield a lower bound on the unplaced tasks of each priority, from group capacities and free resources."""
        problem, state = self._problem, self._search.state
        for priority in state.levels:
            among = state.priorities == priority
            most = np.minimum(state.wanted, problem.limit.sum(axis=0))[among]
            free = problem.free[:, problem.limit[:, among].any(axis=1)].sum(axis=1)
            yield float(state.wanted[among].sum() - count_fitting(problem.need[:, among], most, free))

    def _find_bounds(self, values: list[float]) -> list[float | None]:
        """Return a lower bound on each goal (None: unknown), among plans that are as good in the earlier goals."""
        problem, state, nodes = self._problem, self._search.state, self.view.nodes
        bounds: list[float | None] = [*self._least_unplaced, *[None] * (len(state.tiers) - 1)]
        most = np.minimum(state.wanted, problem.limit.sum(axis=0))
        placed = int(state.wanted.sum() - sum(values[: len(self._least_unplaced)]))
        # The objective's bound needs to know which tasks are placed, and that no scores apply to them.
        has_known_tasks = placed == most.sum() and not self._goals.is_weighted.any()
        if problem.frozen.any():
            return bounds
        labels = find_label_bounds(self._objective.label_spreads, problem.limit, most, placed)
        for at, (name, value) in enumerate(zip(self._names, self._to_values(values), strict=True)):
            # A proof reports the first goal that misses its bound. So use a spread bound only if it is met: a weak
            # bound would hide a gain in the objective.
            if labels.get(name) == value:
                bounds[at] = value
        if has_known_tasks and self._objective.name == "pack":
            usable, in_use = problem.limit.any(axis=1), nodes.guests > 0
            demand = (problem.need * most).sum(axis=1) - problem.free[:, usable & in_use].sum(axis=1)
            bounds[-1] = float(in_use.sum() + count_needed(-np.sort(-problem.free[:, usable & ~in_use]), demand))
        elif self._objective.settings.is_fractional or (has_known_tasks and self._objective.name == "spread"):
            if placed not in self._bounds:
                self._bounds[placed] = self._objective.find_bounds(problem.limit, placed)
            for at, name in enumerate(self._names):
                if name in self._bounds[placed]:
                    bounds[at] = self._bounds[placed][name]
        return [*map(check_bound, bounds, self._to_values(values))]
