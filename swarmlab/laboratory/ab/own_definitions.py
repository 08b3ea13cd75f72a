"""Judges what the arms of an A/B test define for themselves, in spite of the shared definitions."""

from collections import Counter
from collections.abc import Collection, Iterable, Sequence

from msgspec.structs import replace

from swarmlab.laboratory.ab.caveats import RunPairs
from swarmlab.laboratory.ab.comparison import Comparison
from swarmlab.laboratory.ab.metric_changes import BETTER, INCONCLUSIVE, WORSE
from swarmlab.laboratory.ab.regression import UNJUDGED
from swarmlab.laboratory.ab.summary import join_texts
from swarmlab.laboratory.ab.trial_report import TrialPlan
from swarmlab.laboratory.experiment.runs import MODELS, USAGE, Arm, Run, RunResult
from swarmlab.plugin_host.discovery.loading import to_plugin_name


def judge_definitions(
    comparison: Comparison, plan: TrialPlan, arms: tuple[Arm, Arm], runs: RunPairs, stateful: Collection[str]
) -> Comparison:
    """Return the comparison with a warning for each arm whose definition differs. `judge_version` has its own.

    It is inconclusive if it rests on a gain that each arm computes for itself, with other code or options.
    """
    warnings = []
    for arm, own in zip(arms, zip(*runs, strict=True), strict=True):
        if names := sorted(_find_redefined(own).difference(stateful)):
            whose = "the candidate's" if plan.accepts_metrics else "the first arm's"
            remedy = "" if plan.accepts_metrics else " To use the candidate's, add --accept-metrics."
            warnings.append(
                f"{arm.label} defines {join_texts(names)} differently, and {whose} definition counts.{remedy}"
            )
    gains = [effect.metric for effect in comparison.judged if effect.verdict == BETTER]
    if not any(model in stateful for model in MODELS):
        gains = [name for name in gains if name in stateful and not _is_computed_alike(name, *runs[0])]
    doubted = "" if plan.accepts_metrics or comparison.verdict == WORSE else join_texts(gains)
    if doubted:
        warnings.append(f"No shared definition can compute {doubted} for all arms. To trust it, add --accept-metrics.")
        comparison = comparison.without_gains().with_verdict(
            INCONCLUSIVE, f"it computes {doubted} for itself", UNJUDGED
        )
    return replace(comparison, warnings=(*warnings, *comparison.warnings))


def _is_computed_alike(metric: str, old: RunResult, new: RunResult) -> bool:
    """Return whether both runs have this custom metric from the same plugin, and no plugin gives them their usage."""
    plugin = new.measured_by.get(metric, "")
    description = _describe_plugin(plugin, new.run)
    if description is None or USAGE in new.run.shared_hooks:
        return False
    return description == _describe_plugin(plugin, old.run)


def _describe_plugin(plugin: str, run: Run) -> object:
    """Return a value that is equal for runs with the same code and options of a plugin; None if the run lacks it."""
    specs = [spec for spec in run.plugins if to_plugin_name(spec) == plugin]
    options = {key: value for key, value in run.parameters.items() if key.startswith(f"{plugin}.")}
    return (run.checkout, specs, options) if specs else None


def _find_redefined(runs: Iterable[RunResult]) -> set[str]:
    return {name for run in runs for name in run.definitions.redefined}


def find_partial_expectations(runs: Sequence[RunResult]) -> set[str]:
    """Return the expectations against which only some arms are checked, given one run of each arm."""
    known = [run.strategy_expectations for run in runs if run.strategy_expectations is not None]
    if len(known) < len(runs):
        return set()
    counts = Counter(key for keys in known for key in keys)
    return {key for key, count in counts.items() if count < len(runs)}


def without_expectations(run: RunResult, keys: Collection[str]) -> RunResult:
    """Return the result as if the run had not been checked against these expectations."""
    failures = _count_failures(run, keys)
    return run.with_metrics({"unmet": run.metrics["unmet"] - failures}) if failures else run


def describe_uncounted(arm: Arm, runs: Iterable[RunResult], keys: Collection[str]) -> list[str]:
    """Return a warning if the arm fails one of these expectations."""
    if not any(_count_failures(run, keys) for run in runs):
        return []
    return [f"{arm.label} fails an expectation that does not count, since its list of strategies omits another arm."]


def _count_failures(run: RunResult, keys: Collection[str]) -> int:
    return sum(count for key, count in (run.strategy_expectations or {}).items() if key in keys)
