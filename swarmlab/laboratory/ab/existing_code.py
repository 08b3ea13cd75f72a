"""With `--allow-new`, new code passes with any verdict. The code that the baseline has must pass by itself."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.laboratory.ab.metric_changes import BETTER, SAME
from swarmlab.laboratory.ab.planning import Experiment, plan_experiment
from swarmlab.laboratory.ab.request import ArmChoices, TrialRequest
from swarmlab.laboratory.ab.summary import with_headline
from swarmlab.laboratory.ab.trial import Trial
from swarmlab.laboratory.ab.trial_report import TrialPlan, TrialReport
from swarmlab.plugin.hosting.loading import is_file, split_member


class ExistingCodeTest(NamedTuple):
    """The regression test of the code that the baseline has, without the new code."""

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
        is_unchanged = not self.has_changed_code and report.comparisons[0].identical
        return is_unchanged or report.verdict in (BETTER, SAME)

    def explain(self, report: TrialReport) -> TrialReport:
        """Return its report with a headline that says why the new code is left out."""
        [comparison] = report.comparisons
        sentence = f"Both arms ran without the new code ({self.missing}), since the other changes must pass alone."
        return replace(report, comparisons=(with_headline(comparison, f"{comparison.headline} {sentence}"),))


def plan_existing_code(request: TrialRequest, whole: Experiment, say: Callable[[str], None]) -> ExistingCodeTest | None:
    """Return the test that the experiment of this request needs beside it; None if no change could be excused."""
    plan = whole.plans[0]
    if not plan.missing:
        return None
    version = whole.versions[plan.arms[0].name]
    changed = version.list_changed_files(whole.versions.get(plan.candidates[0].name))
    if not changed:
        return None
    experiment = _plan_versions(request, whole.plans, say)
    files, is_package = experiment.snapshot.sources, bool(version.python)
    if not files and not is_package:
        return None  # The baseline has only built-in code.
    # The modules that an installed package loads are unknown.
    has_changed_code = any(path in files or (is_package and path.endswith(".py")) for path in changed)
    return ExistingCodeTest(experiment, plan.missing, has_changed_code)


def _plan_versions(request: TrialRequest, plans: Sequence[TrialPlan], say: Callable[[str], None]) -> Experiment:
    """Return the experiment that compares the baseline of these plans with its own later version."""
    baseline = plans[0].arms[0]
    # The new code may have selected a default workload.
    inputs = [
        replace(one, workload=plan.setting.workload, cluster=plan.setting.cluster, horizon=plan.setting.horizon)
        for one, plan in zip(request.inputs, plans, strict=True)
    ]
    # Only runs show which metrics are new, so `with_rules_of` adds the rules. They may need the estimates.
    common = request._replace(
        inputs=inputs, allows_new=False, metrics=(), gates=(), has_estimates=not plans[0].setting.metrics
    )

    def plan_with(strategy: str) -> Experiment:
        old = ArmChoices(strategies=[strategy], clusters=[baseline.cluster], ref=baseline.ref)
        new = old._replace(ref=request.candidates.ref)
        return plan_experiment(common._replace(shared=baseline, baselines=old, candidates=new), say)

    for named in request.baselines.strategies:
        if named != baseline.strategy and is_file(named):
            # If both versions of its file have one strategy, the class is only renamed. Otherwise, it is new.
            with suppress(api.NotFound, api.PluginError):
                return plan_with(split_member(named)[0])
    return plan_with(baseline.strategy)
