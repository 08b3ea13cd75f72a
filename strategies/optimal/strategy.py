"""Strategy `optimal`: the best plan that a solver finds, with a bound on its distance from the optimum."""

from collections.abc import Sequence
from concurrent.futures import Future
from typing import Any

from swarmlab.plugin import (
    MILLISECOND,
    SECOND,
    ClusterView,
    Counts,
    DeferredGroups,
    Duration,
    Floats,
    Group,
    Ints,
    NodeTable,
    PendingEvaluation,
    Plan,
    PluginError,
    Proof,
    Scores,
    Strategy,
)

from ..binpack import BinPack
from ..least_allocated import LeastAllocated
from ..spread import Spread
from .batch_problem import OBJECTIVES, BatchProblem
from .solver_process import Solver
from .solver_query import PendingSolve, SolvedBatch, SolverQuery, build_query, unsolved_plan

#: Strategy that makes the initial plan for each objective.
GREEDY: dict[str, type[Strategy]] = {"spread": Spread, "pack": BinPack, "load": LeastAllocated}
#: Batches with more groups are not solved: building the problem would delay the control loop too long.
GROUPS = 64
#: Interval at which the state of a running search is checked.
POLL = Duration(20 * MILLISECOND)


class Optimal(Strategy):
    """Places the whole batch with OR-Tools CP-SAT, never worse than a greedy plan, and proves how good the plan is.

    It minimises several goals in order, each without harm to earlier ones: unplaced tasks, from the highest priority
    down; tasks on nodes where their kind failed five times in five minutes; unevenness over the branches of spread
    preferences, outermost first; and then the `objective`, minus the weighted scores of the score plugins:

    * `spread`: sum over nodes of tasks^2, and of (tasks of it)^2 for each service of the batch: even numbers;
    * `pack`: the number of nodes in use;
    * `load`: sum over nodes of (used share of CPU)^2 + (used share of memory)^2, in thousandths: even load.

    The search begins with the greedy plan of `spread`, `binpack` or `least-allocated`. Its budget is deterministic: the
    same batch on the same view gives the same plan on any machine. If the search finds no improvement, the plan stays
    greedy, and its proof has the reason. Two kinds of batches are placed at once, without a search: those whose greedy
    plan reaches a simple lower bound, and those with more than `cells` variables.

    The solver runs in its own process. In a simulation time stands still until it answers. In a live cluster only the
    tasks of the batch wait: they stay pending for at most `wait`. Other work continues, and newer tasks are placed
    greedily at once. The answer is used if it still fits and is still better.

    Args:
        objective: "spread", "pack" or "load".
        effort: Budget of a batch, in deterministic seconds: each is about three seconds of a processor.
        cells: Maximum number of variables (pairs of group and candidate node); above 400 the search works in parts.
        seed: Seed of the search.
        wait: Maximum time in seconds that tasks of a live cluster wait for the solver; 0: place all greedily at once.
    """

    name = "optimal"
    is_stateless = True
    plans_priorities = True
    # Enough for the default effort on a slow machine.
    deadline_seconds = 30.0

    def __init__(
        self,
        objective: str = "spread",
        effort: float = 0.1,
        cells: int = 2000,
        seed: int = 0,
        wait: float = 1.0,
    ) -> None:
        if objective not in OBJECTIVES:
            raise PluginError(self.name, "", f"objective is {objective!r}, wanted {', '.join(OBJECTIVES)}")
        if not wait >= 0:
            raise PluginError(self.name, "", f"wait is {wait:g}, wanted 0 or more")
        self._objective = objective
        self.aim = "pack" if objective == "pack" else "spread"
        self._cells = cells
        self._greedy = GREEDY[objective]()
        self._wait = Duration(round(wait * SECOND))
        self._solver = Solver(self.name, effort, seed, self._wait)
        #: Last search, and the batch that waits for it, if any.
        self._search: Future[Any] | None = None
        self._pending: PendingSolve | None = None
        #: Plan from `plan_in_background` that needs no search, until `place` gets the same batch.
        self._solved: SolvedBatch | None = None

    def score(self, group: Group, nodes: NodeTable, view: ClusterView) -> Scores | None:
        return self._greedy.score(group, nodes, view)

    def rank(self, group: Group, view: ClusterView) -> Ints | Floats:
        return self._greedy.rank(group, view)

    def order(self, group: Group, view: ClusterView) -> tuple[Ints | Counts | Floats, ...]:
        return self._greedy.order(group, view)

    def formula(self) -> str:
        return (
            "least first: tasks without a node, tasks where they fail, unevenness over preferences, "
            f"{OBJECTIVES[self._objective]} - sum of weight x score of the score plugins"
        )

    def plan_in_background(self, groups: Sequence[Group], view: ClusterView) -> DeferredGroups | None:
        """Start the solver for the batch, which stays pending until there is an answer or `wait` is over.

        There is one search at a time. Groups that arrive during a search, and batches that need none, are placed at
        once.
        """
        given = {group.id for group in groups}
        pending = self._pending
        if pending is not None and not given.intersection(pending.groups):
            pending = self._pending = None  # Its groups are no longer pending.
        if pending is None:
            return self._begin(groups, view)
        waiting = tuple(group.id for group in groups if group.id in pending.groups)
        if not pending.search.done() and view.now - pending.since < self._wait:
            return DeferredGroups(waiting, POLL)
        # The search is over: place its groups now, and newer ones in the next round.
        return DeferredGroups(tuple(group.id for group in groups if group.id not in pending.groups))

    def place(self, groups: Sequence[Group], view: ClusterView) -> Plan:
        """Return the greedy plan, or a better one."""
        solved, self._solved = self._solved, None
        if solved is not None and solved.view is view and solved.groups == tuple(groups):
            return solved.plan
        greedy = self._greedy.place(groups, view)
        if not view.real_time:
            return self._improve(greedy, groups, view, self.name)
        pending, self._pending = self._pending, None
        if pending is not None and not {group.id for group in groups}.issubset(pending.groups):
            pending, self._pending = None, pending
        query = self._create_query(greedy, groups, view, self.name)
        if isinstance(query, Plan):
            return query
        if pending is None:
            why = "the solver was busy with another batch" if self._wait else "wait=0"
            return query.initial_plan(why)
        if not pending.search.done():
            return query.initial_plan(f"the search took longer than wait={self._wait / SECOND:g} s")
        return query.plan_from_late_answer(pending)

    def evaluate(self, plan: Plan, groups: Sequence[Group], view: ClusterView, by: str) -> Proof | None:
        """Return the proof of a search that begins with `plan`."""
        return self._improve(plan, groups, view, by).proof

    def begin_evaluation(self, plan: Plan, groups: Sequence[Group], view: ClusterView, by: str) -> PendingEvaluation:
        """Start the same search in the solver's process."""
        query = self._create_query(plan, groups, view, by)
        if isinstance(query, Plan):
            return PendingEvaluation(lambda: True, lambda: query.proof)
        search = self._solver.begin(query.request)
        return PendingEvaluation(search.done, lambda: query.plan_from_answer(search.result()).proof)

    def _begin(self, groups: Sequence[Group], view: ClusterView) -> DeferredGroups | None:
        if not groups or self._wait <= 0 or (self._search is not None and not self._search.done()):
            return None
        query = self._create_query(self._greedy.place(groups, view), groups, view, self.name)
        if isinstance(query, Plan):
            self._solved = SolvedBatch(tuple(groups), view, query)
            return None
        self._pending = query.begin(self._solver)
        self._search = self._pending.search
        return DeferredGroups(tuple(group.id for group in groups), POLL)

    def _improve(self, start: Plan, groups: Sequence[Group], view: ClusterView, by: str) -> Plan:
        query = self._create_query(start, groups, view, by)
        return query if isinstance(query, Plan) else query.plan_from_answer(self._solver.solve(query.request))

    def _create_query(self, start: Plan, groups: Sequence[Group], view: ClusterView, by: str) -> SolverQuery | Plan:
        """Return the query for the solver, or the plan if no search is needed."""
        if not groups:
            return start
        if len(groups) > GROUPS:
            return unsolved_plan(start, f"the batch has {len(groups)} groups, more than {GROUPS}")
        problem = BatchProblem(groups, view, self._objective, by)
        if problem.cells > self._cells:
            return unsolved_plan(
                start, f"the batch has {problem.cells} numbers to choose, more than cells={self._cells}"
            )
        return build_query(problem, start, view)
