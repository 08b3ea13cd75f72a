"""Queries of `optimal` to its solver, and plans from the answers."""

from collections.abc import Mapping, Sequence
from concurrent.futures import Future
from itertools import zip_longest
from typing import Any, NamedTuple

import numpy as np

from swarmlab.plugin import ClusterView, NodeId, Placement, Plan, Proof

from .batch_problem import BatchProblem
from .proofs import CHANGED, RAN_OUT, check_bound, to_proof
from .rounding import round_down
from .single_task import is_best_for_single_task
from .solver_process import Solver


class PendingSolve(NamedTuple):
    """A solver run in the background, with the ids that map its answer back to groups and nodes."""

    #: The group id of each row of the request. A group with ranked choices has several rows.
    groups: tuple[str, ...]
    request: Mapping[str, Any]
    #: The node id of each column of the request.
    nodes: tuple[NodeId, ...]
    search: Future[Any]


class SolverQuery:
    """The solver request for one batch with its initial plan, and the conversion of answers to plans."""

    def __init__(self, problem: BatchProblem, start: Plan, view: ClusterView, request: Mapping[str, Any]) -> None:
        self._problem = problem
        self._start = start
        self._view = view
        self._before = problem.values(request["start"])
        #: The lower bound of each goal that is known without a search, or None.
        self._least: list[float | None] = [goal["least"] for goal in request["goals"]]
        self.cells, self.is_fractional = problem.cells, problem.is_fractional
        #: Rounding to integers scales the last goal: the solver's value is `_factor` times the real value.
        self.request, self._factor = round_down(request) if problem.is_fractional else (request, 1)

    def has_only_objective_left(self, plan: Plan) -> bool:
        """Return whether the plan reaches the lower bounds of all goals except the last, the objective."""
        return self.measure(plan)[:-1] == self._least[:-1]

    def request_from(self, plan: Plan) -> Mapping[str, Any]:
        """Return the request with `plan` as its initial solution, or unchanged if `plan` is no better.

        The model can represent only a plan that places each group at most once, in batch order.
        """
        given = [each.group for each in plan.placements]
        if (
            given != [group.id for group in self._problem.groups if group.id in given]
            or self.measure(plan) >= self._before
        ):
            return self.request
        return {**self.request, "start": self._problem.counts_of(plan)}

    def begin(self, solver: Solver) -> PendingSolve:
        """Start the solver on this request in the background."""
        groups = tuple(self._problem.groups[row.at].id for row in self._problem.rows)
        nodes = tuple(self._view.nodes.ids[place] for place in self._problem.places.tolist())
        return PendingSolve(groups, self.request, nodes, solver.begin(self.request))

    def measure(self, plan: Plan) -> list[float]:
        """Return the value of each goal for a plan."""
        return self._problem.values(self._problem.counts_of(plan))

    def choose_plan(
        self,
        plans: Sequence[Plan],
        why: str,
        bounds: Sequence[float | None] = (),
        solved: tuple[Plan, list[float]] | None = None,
        rounding: float = 0.0,
    ) -> Plan:
        """Return the best of the initial plan, `solved` (a plan with its goal values) and `plans`, with a proof."""
        best, values = solved or (self._start, self._before)
        for plan in plans:
            if plan.placements is not self._start.placements and (own := self.measure(plan)) < values:
                best, values = plan, own
        known = [
            max((each for each in pair if each is not None), default=None) for pair in zip_longest(self._least, bounds)
        ]
        return Plan(best.placements, _proof_of(self._problem, self._before, values, known, why, rounding))

    def plan_from_answer(self, answer: Mapping[str, Any], others: Sequence[Plan] = ()) -> Plan:
        """Return the best of the initial plan, the solver's plan if feasible, and the feasible plans `others`."""
        counts = answer["counts"]
        if counts is None:
            return self.choose_plan(others, "it breaks a rule of the model")
        bounds, after = [goal["bound"] for goal in answer["goals"]], self._problem.values(counts)
        rounding = 0.0
        if self.is_fractional and len(bounds) == len(after) and bounds[-1] is not None:
            bounds[-1] /= self._factor
            if answer["goals"][-1]["proven"]:
                rounding = abs(after[-1] - bounds[-1])
        if not after < self._before:
            return self.choose_plan(others, RAN_OUT, bounds, rounding=rounding)
        plan = self._problem.plan_of(counts)
        if reason := self._view.why_infeasible(plan):
            # The model lacks the plugin and volume rules that change with each placement.
            return self.choose_plan(others, f"a better one would not fit: {reason}", bounds)
        return self.choose_plan(others, RAN_OUT, bounds, (plan, after), rounding)

    def plan_from_late_answer(self, pending: PendingSolve, others: Sequence[Plan]) -> Plan:
        """Return the best plan, given the solver's answer to a request that was made on an earlier view.

        The answer's lower bounds are used only if the request has not changed since.
        """
        answer = pending.search.result()
        if pending.request == self.request:
            return self.plan_from_answer(answer, others)
        plan = self._proposal(answer["counts"], pending)
        fitting = [] if plan is None or self._view.why_infeasible(plan) else [plan]
        return self.choose_plan([*fitting, *others], CHANGED)

    def _proposal(self, counts: Sequence[Sequence[int]] | None, pending: PendingSolve) -> Plan | None:
        """Convert the task counts of an earlier request to a plan for the current nodes; None if they are outdated."""
        table = self._view.nodes
        every = {name: np.zeros(len(table), np.int64) for name in pending.groups}
        if counts is None or every.keys() != {group.id for group in self._problem.groups}:
            return None
        at = [table.index(node) for node in pending.nodes]
        for name, row in zip(pending.groups, counts, strict=True):
            for place, count in zip(at, row, strict=True):
                if count and place is None:
                    return None
                if place is not None:
                    every[name][place] += count
        if any(int(every[group.id].sum()) > group.count for group in self._problem.groups):
            return None
        return Plan(tuple(Placement.of(name, numbers) for name, numbers in every.items() if numbers.any()))


def build_query(problem: BatchProblem, start: Plan, view: ClusterView) -> SolverQuery | Plan:
    """Return the query to improve `start`; or `start` with its proof, if simple bounds prove it optimal."""
    start_counts = problem.counts_of(start)
    before = problem.values(start_counts)
    if not problem.cells or is_best_for_single_task(problem, start_counts):
        return Plan(start.placements, _proof_of(problem, before, before, before))
    goals = problem.with_bounds(sum(placement.total for placement in start.placements))
    if all(check_bound(goal["least"], value) == value for goal, value in zip(goals, before, strict=True)):
        return Plan(start.placements, _proof_of(problem, before, before, before))
    return SolverQuery(problem, start, view, problem.request(goals, start_counts))


def _proof_of(
    problem: BatchProblem,
    before: Sequence[float],
    after: Sequence[float],
    bounds: Sequence[float | None],
    why: str = RAN_OUT,
    rounding: float = 0.0,
) -> Proof:
    """Return the optimality proof for the goal values `before` and `after`, with the problem's names and scale."""
    return to_proof([goal["name"] for goal in problem.goals], before, after, bounds, why, problem.scale, rounding)
