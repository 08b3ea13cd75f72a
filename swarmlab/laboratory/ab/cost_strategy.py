"""Selects the strategy of an A/B test whose only policy is a cost function. The default one would ignore it."""

from collections.abc import Callable, Mapping, Sequence

from msgspec.structs import replace

from swarmlab.laboratory.ab.request import ArmChoices, TrialRequest
from swarmlab.laboratory.experiment.loaded_arms import LoadedArm
from swarmlab.laboratory.experiment.runs import COST

#: The strategy that minimizes cost functions.
COST_STRATEGY = "optimal"


def load_with_strategy(
    request: TrialRequest, load: Callable[[TrialRequest], list[LoadedArm]]
) -> tuple[TrialRequest, list[LoadedArm]]:
    """Return the request, with `COST_STRATEGY` if it needs that, and the result of `load` for it."""
    if not may_need_strategy(request):
        return request, load(request)
    probe = _without_strategy_parameters(request)  # They may belong to either strategy.
    arms = load(probe)
    if _has_only_costs(arms):
        request = with_cost_strategy(request)
    return request, arms if request == probe else load(request)


def may_need_strategy(request: TrialRequest) -> bool:
    """Return whether the request has plugins, and names no strategy or queue."""
    sides = request.baselines, request.candidates
    if request.shared.rebalance or request.shared.queue:
        return False
    if any(side.strategies or side.rebalancers or side.queues for side in sides):
        return False
    return bool(request.shared.plugins) or any(side.plugins for side in sides)


def with_cost_strategy(request: TrialRequest) -> TrialRequest:
    """Return the request with `COST_STRATEGY` for the baseline, and thus for all arms."""
    return request._replace(baselines=request.baselines._replace(strategies=[COST_STRATEGY]))


def _has_only_costs(arms: Sequence[LoadedArm]) -> bool:
    baseline = arms[0]
    if baseline.arm.ref and baseline.definitions.get(COST):
        return not baseline.has_other_policy  # A change must not select the strategy of its own test.
    return any(one.definitions.get(COST) for one in arms) and not any(one.has_other_policy for one in arms)


def _without_strategy_parameters(request: TrialRequest) -> TrialRequest:
    return request._replace(
        shared=replace(request.shared, parameters=_select_options(request.shared.parameters)),
        baselines=_with_only_options(request.baselines),
        candidates=_with_only_options(request.candidates),
    )


def _with_only_options(side: ArmChoices) -> ArmChoices:
    options = list(map(_select_options, side.parameter_sets))
    return side if options == list(side.parameter_sets) else side._replace(parameter_sets=options)


def _select_options(parameters: Mapping[str, str]) -> dict[str, str]:
    """Return the parameters of plugins and of the rebalancer."""
    return {key: value for key, value in parameters.items() if "." in key}
