"""Moves of running tasks as a local search problem: place all those tasks again, on the cluster without them."""

from collections.abc import Iterator
from functools import partial

import numpy as np
from msgspec.structs import replace
from swarmlab_strategies.rebalance.level_counts import count_levelling_moves, match_steps
from swarmlab_strategies.rebalance.leveling import ServiceTasks

from swarmlab.plugin import (
    ClusterView,
    Counts,
    Group,
    LocalSearch,
    LocalSearchState,
    Move,
    Moves,
    RunningProblem,
    Trigger,
    UnmovedService,
)

from .model_gaps import CHANGING_SCORES
from .move_prices import find_price_factors
from .objectives import COST, BatchObjective, ObjectiveSettings, read_scores
from .proofs import CHANGED, describe_gaps, to_proof
from .search_goals import SearchGoals
from .search_phases import PausedSearch, lower_cost


def find_running_groups(view: ClusterView) -> list[Group]:
    """Return one group for the running tasks of each replicated service, except services tied to their nodes."""
    services = (each.id for each in view.services.values() if each.mode == "replicated" and not each.is_node_bound)
    return [view.group_of(each, count) for each in services if (count := int(view.nodes.tasks_of(each).sum()))]


class MoveProblem:
    """The running task groups of one view, and a local search for moves of their tasks.

    With `is_cautious`, tasks move only to nodes where they fit now, and tasks that others depend on do not move. That
    mode is for rules that the search does not model. `price` is the cost of one move.
    """

    def __init__(
        self,
        groups: list[Group],
        view: ClusterView,
        trigger: Trigger,
        objective: ObjectiveSettings,
        price: float,
        *,
        is_cautious: bool,
    ) -> None:
        self._groups, self._view, self._objective = groups, view, objective.name
        home = self._home = self._count_tasks(view)
        problem = self._problem = RunningProblem.of_running(groups, view, home)
        problem.groups = [replace(group, preferences=view.spread_preferences(group)) for group in problem.groups]
        problem.home, problem.price, empty = home, price, problem.rest
        #: Descriptions of the rules and scores that the search does not model.
        self._gaps = problem.gaps + (["rules of plugins or pods"] if is_cautious else [])
        self._tasks, self._floor = list[ServiceTasks](), home.copy()
        for at, group in enumerate(groups):
            self._read_movable(at, trigger)
            if is_cautious:
                problem.limit[:, at] = np.minimum(problem.limit[:, at], home[:, at] + view.move_capacity(group))
                problem.frozen[at] |= group.service in view.depended_services
        scores = [read_scores(group, empty, "") for group in groups]
        for at, group in enumerate(groups):
            if (scores[at] != read_scores(group, view, "")).any():
                scores[at] = np.zeros(len(home))
                self._gaps.append(CHANGING_SCORES)
        batch = BatchObjective(objective, problem.groups, empty, scores)
        if objective.is_fractional and objective.levels_first:
            problem.price_factors = find_price_factors(batch.squares, groups, home, view, trigger)
        self._prices = np.full(len(groups), price) * problem.price_factors
        self._goals = SearchGoals(problem, empty, batch)
        #: Identifies the problem. A running search can continue on a later view if the key is equal.
        self.key = (
            groups,
            [(node.id, node.labels) for node in view.nodes],
            *(each.tobytes() for each in (home, self._floor, problem.limit, problem.free)),
        )

    def _read_movable(self, at: int, trigger: Trigger) -> None:
        view, rules = self._view, self._view.move_rules
        service = view.services[self._groups[at].service]
        self._tasks.append(tasks := ServiceTasks(service, view, partial(rules.task_exclusion, service=service)))
        if not (rules.check_service(service, trigger) or tasks.pending or tasks.doubled):
            for node in np.flatnonzero(view.nodes.ready & (self._home[:, at] > 0)).tolist():
                self._floor[node, at] -= len(tasks.movable(view.nodes.ids[node]))

    def list_unmoved(self, trigger: Trigger) -> Iterator[UnmovedService]:
        """Yield each service that has tasks which the search may not move, with the reason."""
        view = self._view
        for group, tasks, floor in zip(self._groups, self._tasks, self._floor.T, strict=True):
            why = view.move_rules.service_exclusion(view.services[group.service], trigger)
            if why := why or tasks.why_staying(view.nodes.ids[at] for at in floor.nonzero()[0]):
                yield UnmovedService(group.service, why)

    def begin(self, levelling: Moves, steps: float, seed: int) -> PausedSearch:
        """Return a search that starts from the current placement, or from the result of `levelling` if better."""
        counts = self._count_tasks(self._view.after(levelling)) if levelling.moves else self._home
        is_allowed = levelling.moves and ((counts >= self._floor) & (counts <= self._problem.limit)).all()
        starts = (self._home, counts) if is_allowed else (self._home,)
        search = min((LocalSearch(self._problem, each, steps, seed) for each in starts), key=lambda each: each.values)
        search.state.floor[:, :-1] = np.maximum(search.state.floor[:, :-1], self._floor)
        return PausedSearch(search, lower_cost(search, self._objective))

    def _count_tasks(self, view: ClusterView) -> Counts:
        return np.array([view.nodes.tasks_of(group.service) for group in self._groups], np.int32).T

    def fits(self, counts: Counts, moves: Moves) -> bool:
        """Return whether `counts` is a feasible placement, and `moves` makes no further task violate a rule."""
        view, changes = self._view, zip(self._groups, (counts - self._home).T.astype(np.int64), strict=True)
        if RunningProblem.after_changes(view, [each for each in changes if each[1].any()]) is None:
            return False
        return {each.task_id for each in view.after(moves).violations()} <= {each.task_id for each in view.violations()}

    def to_moves(self, counts: Counts, why: str) -> Moves:
        """Return the moves that lead to `counts`, with a proof. `why`: why they are not proven optimal, or ""."""
        state = LocalSearchState(self._problem, self._home)
        before = state.measure()[0, 1:-1].tolist()
        moves = tuple(self._make_moves(state, counts, abs(before[-1]) or 1.0))
        after = state.measure()[0, 1:-1].tolist()
        if moves and after >= before:  # No gain: the costs changed during the search.
            return self.to_moves(self._home, CHANGED)
        why = describe_gaps(self._gaps) if self._gaps else why
        names = [self._goals.names[tier] for tier in state.tiers[:-2]]
        names.append("cost and moves" if self._objective == COST else "unevenness and moves")
        proof = to_proof(names, before, after, [] if why else after, why)
        # Report the objective as the imbalance, unless an earlier goal improved at its expense. Shift both values so
        # that neither is negative.
        paid = float((np.maximum(counts - self._home, 0).sum(axis=0) * self._prices).sum())
        ends = before[-1], after[-1] - paid
        ends = ends if ends[1] <= ends[0] else (proof.start, proof.value)
        ready = self._view.nodes.ready
        return Moves(
            moves=moves,
            imbalance_before=round(ends[0] - min(0.0, *ends), 6),
            imbalance_after=round(ends[1] - min(0.0, *ends), 6),
            bound=sum(map(count_levelling_moves, self._home[ready].T, counts[ready].T)),
            proof=proof,
        )

    def _make_moves(self, state: LocalSearchState, counts: Counts, whole: float) -> Iterator[Move]:
        """Yield the moves that lead to `counts`, and apply them to `state`. A node's newest tasks leave first."""
        names, ids = self._view.nodes.hostnames, self._view.nodes.ids
        for at in np.flatnonzero((counts != self._home).any(axis=0)).tolist():
            group, home, now = self._groups[at], self._home[:, at].astype(np.int64), state.counts[:, at]
            domains = RunningProblem.find_tiers(self._view, group), *RunningProblem.list_domains(self._view, group)
            for source, target in match_steps(home, counts[:, at].astype(np.int64), domains):
                task = self._tasks[at].movable(ids[source])[home[source] - now[source]]
                reason = f"{names[source]} has {now[source]} of {group.service_name}, {names[target]} has {now[target]}"
                price = self._prices.item(at)
                gain = price - state.move(at, source, target)
                if self._objective == COST:
                    reason = "it lowers the cost " + (f"by {gain:.3g}" if gain > 0 else "together with other moves")
                yield Move(task.id, ids[target], reason, round(max(gain, 0.0), 9) / whole, price / whole)
