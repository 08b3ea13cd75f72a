"""With `--allow-new`, new code passes with any verdict. The code that the baseline has must pass by itself."""

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from swarmlab.laboratory.ab.cost_strategy import (
    COST_STRATEGY,
    load_with_strategy,
    may_need_strategy,
    with_cost_strategy,
)
from swarmlab.laboratory.ab.metric_changes import BETTER, SAME
from swarmlab.laboratory.ab.planning import Experiment, find_platforms, list_existing_arms, plan_arms
from swarmlab.laboratory.ab.removed_code import refuse_removed_code
from swarmlab.laboratory.ab.request import TrialRequest
from swarmlab.laboratory.ab.summary import with_headline
from swarmlab.laboratory.ab.trial import Trial
from swarmlab.laboratory.ab.trial_report import TrialReport
from swarmlab.laboratory.experiment.loaded_arms import LoadedArm, load_arms

if TYPE_CHECKING:
    from swarmlab.laboratory.experiment.execution.versions import CodeVersion


class ExistingCodeTest(NamedTuple):
    """The user's test without the new code in any arm."""

    experiment: Experiment
    #: As in the `TrialPlan` of the whole change.
    missing: str
    #: Whether a module of that code has changed, and not only another file.
    has_changed_code: bool

    def with_rules_of(self, whole: Sequence[Trial]) -> Experiment:
        """Return the experiment with the user's metrics and thresholds, except those that only new code measures."""
        plans = []
        for plan, trial in zip(self.experiment.plans, whole, strict=True):
            new_plugins = trial.plan.measure_owners.keys() - plan.measure_owners.keys()
            runs = [run for arm in trial.plan.candidates for run in trial.outcomes(arm.name).values()]
            names = {name for run in runs for name, plugin in run.measured_by.items() if plugin in new_plugins}
            measures = tuple(one for one in trial.plan.rules.measures if one.name not in names)
            gates = tuple(one for one in trial.plan.rules.gates if one.metric not in names)
            plans.append(replace(plan, rules=replace(plan.rules, measures=measures, gates=gates)))
        return self.experiment._replace(plans=plans)

    def is_passed(self, report: TrialReport) -> bool:
        """Return whether the code passes, or is unchanged. Only its decisions show a change of its data files."""
        return all(
            (one.identical and not self.has_changed_code) or one.verdict in (BETTER, SAME) for one in report.comparisons
        )

    def explain(self, report: TrialReport) -> TrialReport:
        """Return its report with a headline that says why the new code is left out."""
        sentence = (
            f"Both arms ran without the new code ({self.missing}), since the other changes must pass alone. "
            "If existing code has moved there, give the new code only to the candidate, as with --candidate-plugin."
        )
        comparisons = tuple(with_headline(one, f"{one.headline} {sentence}") for one in report.comparisons)
        return replace(report, comparisons=comparisons)


def plan_existing_code(request: TrialRequest, whole: Experiment) -> ExistingCodeTest | None:
    """Return the test that the experiment of this request needs beside it; None if no change could be excused.

    Raises:
        InvalidSpec: The new code may be a changed version of code that the change removes.
    """
    plan = whole.plans[0]
    if not plan.missing:
        return None
    version, later = whole.versions[plan.arms[0].name], whole.versions.get(plan.candidates[0].name)
    changed = version.list_changed_files(later)
    if not changed:
        return None
    old, new = version.find_roots(later)
    sources = {Path(path): code for path, code in whole.snapshot.sources.items()}
    own = {
        str(path.relative_to(new)): code
        for path, code in sources.items()
        if new in path.parents and old not in path.parents  # The cache may be inside the working copy.
    }
    refuse_removed_code(old, new, changed, own)
    experiment = _plan_without_new_code(request, whole, version)
    files, is_package = experiment.snapshot.sources, bool(version.python)
    if not files and not is_package:
        return None  # The arms have only built-in code.
    has_changed_file = any(str(root / name) in files for name in changed for root in (old, new))
    # The modules that an installed package loads are unknown.
    has_changed_package = is_package and any(name.endswith(".py") for name in changed)
    return ExistingCodeTest(experiment, plan.missing, has_changed_file or has_changed_package)


def _plan_without_new_code(request: TrialRequest, whole: Experiment, version: CodeVersion) -> Experiment:
    """Return the experiment of the request without the code that this commit lacks."""
    # The new code may have selected a default workload.
    inputs = [
        replace(one, workload=plan.setting.workload, cluster=plan.setting.cluster, horizon=plan.setting.horizon)
        for one, plan in zip(request.inputs, whole.plans, strict=True)
    ]
    # Only runs show which metrics are new, so `with_rules_of` adds the rules. They may need the estimates.
    request = request._replace(inputs=inputs, metrics=(), gates=(), has_estimates=not whole.plans[0].setting.metrics)
    platforms = find_platforms(request)
    versions = {one.ref: one for one in whole.versions.values()}
    if may_need_strategy(request) and whole.plans[0].arms[0].strategy == COST_STRATEGY:
        request = with_cost_strategy(request)  # The request may have its parameters.

    def load(given: TrialRequest) -> list[LoadedArm]:
        arms = list_existing_arms(given, platforms, version)
        return load_arms(arms, given.shared.parameters, inputs[0].limits, None, versions)

    request, loaded = load_with_strategy(request, load)
    return plan_arms(request, platforms, loaded, 1)
