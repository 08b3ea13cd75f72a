"""Chooses how the runs of an A/B test are measured and judged. Nothing here changes a decision."""

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from swarmlab.laboratory.ab.comparison import ComparisonRules
from swarmlab.laboratory.ab.gates import parse_gate
from swarmlab.laboratory.ab.regression import is_later_version
from swarmlab.laboratory.ab.request import TrialRequest
from swarmlab.laboratory.ab.trial_report import TrialPlan
from swarmlab.laboratory.experiment.loaded_arms import LoadedArm
from swarmlab.laboratory.experiment.meters.measures import ESTIMATES, parse_measures
from swarmlab.laboratory.experiment.runs import WITHOUT_ESTIMATES
from swarmlab.plugin.hosting.discovery.loading import is_file, load_installed, to_plugin_name


def with_rules(plan: TrialPlan, request: TrialRequest, arms: Sequence[LoadedArm]) -> TrialPlan:
    """Return the plan with its metrics and thresholds. Raises InvalidSpec."""
    rules = ComparisonRules(
        measures=parse_measures(request.metrics, has_own=any(one.measures for one in arms)),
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
    return _with_measures(plan, arms)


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


def _with_measures(plan: TrialPlan, arms: Sequence[LoadedArm]) -> TrialPlan:
    """Return the plan with the plugins that measure all arms.

    Each plugin is as the first arm with it has it. There are none if all arms have the same.
    """
    first = arms[0]
    if all((one.measures, one.checkout) == (first.measures, first.checkout) for one in arms):
        return plan
    trusted = arms[1:] if plan.accepts_metrics else [one for one in arms if not is_later_version(first.arm, one.arm)]
    owners, checkout = dict[str, str](), None
    current, committed = dict[str, Mapping[str, str]](), dict[str, Mapping[str, str]]()
    for one in trusted:
        for spec, options in one.measures.items():
            if owners.setdefault(to_plugin_name(spec), one.arm.name) != one.arm.name:
                continue
            if one.checkout:
                committed[spec] = options
                checkout = checkout or one.checkout
            else:
                current[spec] = options
    setting = replace(plan.setting, measures=current, baseline_measures=committed, baseline_checkout=checkout)
    return replace(plan, setting=setting, measure_owners=owners)
