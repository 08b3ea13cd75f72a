"""Chooses the arm whose definitions measure all arms: the baseline, or else the first arm that has them."""

from collections.abc import Collection, Mapping, Sequence

from msgspec.structs import replace

from swarmlab.laboratory.ab.regression import is_later_version
from swarmlab.laboratory.ab.trial_report import TrialPlan
from swarmlab.laboratory.experiment.conditions import ConflictingSettings
from swarmlab.laboratory.experiment.loaded_arms import LoadedArm
from swarmlab.laboratory.experiment.runs import DEFINITIONS, MEASURE, METRICS, MODELS
from swarmlab.plugin_host.discovery.loading import to_plugin_name

#: Each plugin with one of these hooks names its own metrics. The results of the other hooks add up to one number.
_NAMING_HOOKS = (MEASURE, METRICS)


def with_shared_definitions(plan: TrialPlan, arms: Sequence[LoadedArm]) -> TrialPlan:
    """Return the plan with the plugins that measure all arms. There are none if all arms have the same.

    Raises:
        ConflictingSettings: The plan accepts the candidate's definitions, and they cannot differ.
    """
    first = arms[0]
    plan = replace(plan, has_other_swarmlab=any(one.aim is None for one in arms))
    hooks = [hook for hook in _list_hooks(plan) if any(one.definitions.get(hook) for one in arms)]
    if all(_describe(one, hooks) == _describe(first, hooks) for one in arms):
        if plan.accepts_metrics and not first.arm.ref:
            raise ConflictingSettings("--accept-metrics needs --baseline-ref, or arms whose definitions differ")
        return plan
    trusted = [one for one in arms if not is_later_version(first.arm, one.arm)]
    if plan.accepts_metrics:
        trusted = list(arms[plan.baseline_count :])
    #: {plugin: the arm whose version and options it has}
    owners: dict[str, str] = {}
    shared = dict.fromkeys(hooks, tuple[str, ...]())
    current, committed = dict[str, Mapping[str, str]](), dict[str, Mapping[str, str]]()
    checkout = None
    for one in trusted:
        for hook in [hook for hook in hooks if hook in _NAMING_HOOKS or not shared[hook]]:
            for spec, options in one.definitions.get(hook, {}).items():
                name = to_plugin_name(spec)
                if owners.setdefault(name, one.arm.name) != one.arm.name:
                    continue
                shared[hook] += (name,)
                (committed if one.checkout else current)[spec] = options
                checkout = checkout or one.checkout
    shared.pop(MEASURE, None)  # Each copy measures with that hook.
    setting = replace(
        plan.setting, measures=current, baseline_measures=committed, baseline_checkout=checkout, shared_hooks=shared
    )
    return replace(plan, setting=setting, measure_owners=owners)


def _list_hooks(plan: TrialPlan) -> Sequence[str]:
    """Return the hooks that the arms must share."""
    if plan.has_other_swarmlab:
        return (MEASURE,)  # That version may share no other hook.
    is_regression_test = any(plan.arms[0].ref not in ("", arm.ref) for arm in plan.candidates)
    return (*DEFINITIONS, *MODELS) if is_regression_test else DEFINITIONS


def _describe(arm: LoadedArm, hooks: Collection[str]) -> object:
    """Return a value that is equal for arms with the same code and options for these hooks."""
    return arm.checkout, [arm.definitions.get(hook, {}) for hook in hooks]
