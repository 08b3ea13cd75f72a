"""Chooses how the runs of an A/B test are measured and judged. Nothing here changes a decision."""

from collections.abc import Sequence

from msgspec.structs import replace

from swarmlab.laboratory.ab.comparison import ComparisonRules
from swarmlab.laboratory.ab.definition_owners import with_shared_definitions
from swarmlab.laboratory.ab.gates import parse_gate
from swarmlab.laboratory.ab.request import TrialRequest
from swarmlab.laboratory.ab.trial_report import TrialPlan
from swarmlab.laboratory.experiment.loaded_arms import LoadedArm
from swarmlab.laboratory.experiment.meters.measures import ESTIMATES, parse_measures
from swarmlab.laboratory.experiment.runs import MEASURE, WITHOUT_ESTIMATES
from swarmlab.plugin_host.discovery.loading import is_file, load_installed


def with_rules(plan: TrialPlan, request: TrialRequest, arms: Sequence[LoadedArm]) -> TrialPlan:
    """Return the plan with its metrics and thresholds. Raises InvalidSpec."""
    rules = ComparisonRules(
        measures=parse_measures(request.metrics, has_own=any(MEASURE in one.definitions for one in arms)),
        gates=tuple(map(parse_gate, request.gates)),
        floor=0.01 if request.floor is None else request.floor,
        confidence=request.confidence or 0.95,
        aim=_choose_usual_aim(arms),
    )
    judged = rules.named_metrics or [aim.partition(":")[0] for one in arms for aim in one.declared_aims]
    # Both or none: the first estimate can change the state in which a plugin meets the second.
    if not request.has_estimates and set(judged).isdisjoint(ESTIMATES):
        plan = replace(plan, setting=replace(plan.setting, metrics=WITHOUT_ESTIMATES))
    plan = replace(
        plan, rules=rules, accepts_metrics=request.accepts_metrics, needs_objective=_needs_objective(arms[0])
    )
    return with_shared_definitions(plan, arms)


def _choose_usual_aim(arms: Sequence[LoadedArm]) -> str:
    """Return `ComparisonRules.aim`."""
    # Another queue could shorten the first waits by preempting jobs, and a plugin may slow jobs down.
    if all(one.arm.is_site_model and not one.arm.plugins for one in arms):
        return "wait_seconds_mean:lower"
    # The aim of another version of swarmlab is unknown; then that of the first candidate counts.
    first = next((one.aim for one in arms if one.aim is not None), None)
    return "pack" if first == "pack" else "spread"


def _needs_objective(baseline: LoadedArm) -> bool:
    """Return whether a commit has own code whose purpose the aim of a strategy does not show. A queue's is known."""
    arm = baseline.arm
    if not arm.ref or arm.queue or baseline.aim is None:
        return False
    if is_file(arm.strategy):
        return baseline.aim in ("", "none")
    return not set(arm.plugins) <= load_installed(shipped=True).plugins.keys()
