"""Evaluates plans: measures how far a strategy's plans are from the optimum."""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from swarmlab import api
from swarmlab.plugin.decisions import PendingEvaluation, Plan, Proof
from swarmlab.plugin.groups import Group
from swarmlab.plugin.strategy import Strategy
from swarmlab.plugin.views import ClusterView
from swarmlab.plugin_host.calls.caller import PluginCaller
from swarmlab.plugin_host.discovery.loading import Catalog, load_strategy_class
from swarmlab.plugin_host.discovery.registry import create_strategy
from swarmlab.plugin_host.hooks.validation import constructor_parameters, validate_proof


class PlanEvaluation(api.Value, frozen=True, kw_only=True):
    """Evaluation of one plan."""

    #: Strategy that made the plan.
    strategy: str
    #: Objective of the evaluating strategy, or its name if it has none.
    objective: str
    #: Number of tasks in the batch.
    tasks: int
    #: None if the evaluating strategy has no result.
    proof: Proof | None


class PlanEvaluator:
    """Evaluates the plans of other strategies, without any effect on them.

    Args:
        strategy: Strategy that evaluates; None: no plan is evaluated.
        objective: Name of the evaluating strategy's objective, for reports.
        sample: Share of a live cluster's plans to evaluate, above 0 to 1: the first, then every n-th. Plans that are
            made during an evaluation are skipped.
    """

    def __init__(self, strategy: Strategy | None = None, objective: str = "", sample: float = 1.0) -> None:
        #: While True, no plan is evaluated. A simulation sets it to evaluate only some of its plans.
        self.paused = False
        #: Result for each plan of a simulation, oldest first; None if the strategy gave none.
        self.proofs: list[Proof | None] = []
        self._strategy = strategy
        self._objective = objective or (strategy.name if strategy is not None else "")
        self._every = round(1 / sample)
        self._seen = 0
        #: Whether an evaluation is running in a live cluster; `pop_result` returns its result.
        self.is_busy = False
        self._pending: PendingEvaluation | None = None
        self._about = ("", 0)

    def evaluate(self, plan: Plan, groups: Sequence[Group], view: ClusterView, by: str, caller: PluginCaller) -> None:
        """Evaluate a plan: at once in a simulation; in a live cluster only a sample, in the background."""
        strategy = self._strategy
        if strategy is None or self.paused:
            return
        if view.real_time:
            self._seen += 1
            if (self._seen - 1) % self._every == 0 and not self.is_busy:
                begin = partial(strategy.begin_evaluation, plan, groups, view, by)
                self._pending = caller.call(begin, strategy.name, "judging", None)
                self.is_busy = self._pending is not None
                self._about = (by, sum(group.count for group in groups))
            return

        def evaluate() -> list[Proof | None]:
            proof = strategy.evaluate(plan, groups, view, by)
            return [None if proof is None else validate_proof(proof)]

        self.proofs += caller.call(evaluate, strategy.name, "judge", [], timeout=caller.timeout_of(strategy))

    def pop_result(self, caller: PluginCaller) -> PlanEvaluation | None:
        """Return the result of the running evaluation once; None while it is not finished."""
        pending, strategy = self._pending, self._strategy
        if pending is None or strategy is None:
            return None
        by, tasks = self._about

        def pop() -> PlanEvaluation | None:
            if not pending.done():
                return None
            self._pending, self.is_busy = None, False
            proof = pending.proof()
            if proof is not None:
                validate_proof(proof)
            return PlanEvaluation(strategy=by, objective=self._objective, tasks=tasks, proof=proof)

        return caller.call(pop, strategy.name, "judging", None)


#: The shared evaluator without a strategy, which evaluates no plan.
NO_EVALUATION = PlanEvaluator()


def choose_objective(placing: Strategy) -> str:
    """Return the objective of `optimal` by which the plans of a strategy are evaluated by default."""
    if placing.name in ("optimal", "optimal-moves"):
        return str((placing._created_with or {}).get("objective", "balance"))
    return "pack" if placing.aim == "pack" else "spread"


def load_evaluator(
    name: str, parameters: Mapping[str, Any], sample: float, placing: Strategy, catalog: Catalog
) -> PlanEvaluator:
    """Return an evaluator that uses the strategy `name`. The default objective follows from `placing`."""
    cls, given = load_strategy_class(name, catalog)[0], dict(parameters)
    if "objective" in constructor_parameters(cls, name):
        given.setdefault("objective", choose_objective(placing))
    return PlanEvaluator(create_strategy(cls, given, name), str(given.get("objective", "")), sample)
