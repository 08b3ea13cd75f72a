"""Queries of `optimal` to its solver, and plans from the answers."""

from collections.abc import Mapping, Sequence
from concurrent.futures import Future
from typing import Any, NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab.plugin import (
    NOT_SEARCHED,
    ClusterView,
    Group,
    Instant,
    NodeId,
    Placement,
    Plan,
    Proof,
)

from .batch_problem import BatchProblem
from .solver_process import Solver

#: Default reason if a value is not proven.
RAN_OUT = "the budget ran out"
CHANGED = "the cluster changed during the search"


class PendingSolve(NamedTuple):
    """A batch that waits for a running search."""

    #: Id of the group of each row in the request. A group with ranked choices has several.
    groups: tuple[str, ...]
    request: Mapping[str, Any]
    #: Nodes of the places in the request.
    nodes: tuple[NodeId, ...]
    search: Future[Any]
    since: Instant


class SolvedBatch(NamedTuple):
    """A batch that needs no search."""

    groups: tuple[Group, ...]
    view: ClusterView
    plan: Plan


class SolverQuery:
    """Query for a batch on a view, with the initial plan."""

    def __init__(self, problem: BatchProblem, start: Plan, view: ClusterView, request: Mapping[str, Any]) -> None:
        self._problem = problem
        self._start = start
        self._view = view
        self._before = problem.values(request["start"])
        self.request = request

    def begin(self, solver: Solver) -> PendingSolve:
        """Start the search in the background."""
        groups = tuple(self._problem.groups[row.at].id for row in self._problem.rows)
        nodes = tuple(self._view.nodes.ids[place] for place in self._problem.places.tolist())
        return PendingSolve(groups, self.request, nodes, solver.begin(self.request), self._view.now)

    def initial_plan(self, why: str) -> Plan:
        """Return the initial plan, with the reason why nothing is proven."""
        return Plan(self._start.placements, replace(proof_of(self._problem, self._before, self._before, []), why=why))

    def plan_from_answer(self, answer: Mapping[str, Any]) -> Plan:
        """Return the plan of the answer if it is better, else the initial plan."""
        counts = answer["counts"]
        if counts is None:
            return self.initial_plan("it breaks a rule of the model")
        after = self._problem.values(counts)
        bounds = [goal["bound"] for goal in answer["goals"]]
        if not after < self._before:
            return Plan(self._start.placements, proof_of(self._problem, self._before, self._before, bounds))
        plan = self._problem.plan_of(counts)
        reason = self._view.why_infeasible(plan)
        if reason is not None:
            # The model does not contain the rules of plugins and volumes that change with each placement.
            return self.initial_plan(f"a better one would not fit: {reason}")
        return Plan(plan.placements, proof_of(self._problem, self._before, after, bounds))

    def plan_from_late_answer(self, pending: PendingSolve) -> Plan:
        """Return the plan of an answer to an earlier query.

        If the request has not changed, the answer is still valid. Else its plan is used if it fits the current cluster
        and is better than the current greedy plan; then nothing is proven.
        """
        answer = pending.search.result()
        if pending.request == self.request:
            return self.plan_from_answer(answer)
        plan = self._proposal(answer["counts"], pending)
        if plan is None or self._view.why_infeasible(plan) is not None:
            return self.initial_plan(CHANGED)
        after = self._problem.values(self._problem.counts_of(plan))
        if not after < self._before:
            return self.initial_plan(CHANGED)
        return Plan(plan.placements, replace(proof_of(self._problem, self._before, after, []), why=CHANGED))

    def _proposal(self, counts: Sequence[Sequence[int]] | None, pending: PendingSolve) -> Plan | None:
        """Return the numbers for the places of an earlier query as a plan for the current nodes."""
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
    placed = sum(placement.total for placement in start.placements)
    goals = problem.with_bounds(placed=placed == sum(group.count for group in problem.groups))
    if not problem.cells or all(goal["least"] == value for goal, value in zip(goals, before, strict=True)):
        return Plan(start.placements, proof_of(problem, before, before, before))
    return SolverQuery(problem, start, view, problem.request(goals, start_counts))


def unsolved_plan(start: Plan, why: str) -> Plan:
    """Return `start` with the reason why no better plan was searched."""
    return Plan(start.placements, Proof(goal=NOT_SEARCHED, value=0, start=0, outcome="greedy", why=why))


def proof_of(problem: BatchProblem, before: Sequence[int], after: Sequence[int], bounds: Sequence[int | None]) -> Proof:
    """Return the proof of the deciding goal: the first that was improved or is not proven, else the last one."""
    known = [*bounds, *[None] * (len(after) - len(bounds))]
    proven = all(bound == value for bound, value in zip(known, after, strict=True))
    outcome = "optimal" if proven else "better" if list(after) < list(before) else "greedy"
    last = len(after) - 1
    at = next((at for at in range(last) if after[at] != before[at] or known[at] != after[at]), last)
    scale = problem.scale if at == last else 1
    bound = known[at]
    return Proof(
        goal=problem.goals[at]["name"],
        value=after[at] / scale,
        start=before[at] / scale,
        bound=None if bound is None else bound / scale,
        outcome=outcome,
        why="" if proven else RAN_OUT,
    )
