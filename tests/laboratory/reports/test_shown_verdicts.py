"""The verdict that readers see, and the charts of a comparison with little to show."""

import pytest
from laboratory.synthetic_runs import SyntheticBackend, a_plan
from msgspec.structs import replace

from swarmlab.laboratory.ab.comparison import ComparisonRules, compare_arms
from swarmlab.laboratory.ab.gates import parse_gate
from swarmlab.laboratory.ab.trial import Trial
from swarmlab.laboratory.ab.trial_report import FailedSeed, TrialReport
from swarmlab.laboratory.experiment.runs import FailedRun, Run, RunResult
from swarmlab.laboratory.reports.html_report import html_report
from swarmlab.laboratory.reports.report_text import (
    describe_verdict,
    has_results,
    reader_notes,
    to_overall_verdict,
    to_shown_verdict,
)
from swarmlab.laboratory.reports.run_charts import seed_charts

METRICS = {"pending_seconds_p99": 2.0, "packing": 0.5}


def compare_equal_arms(metrics=METRICS, gates=()):
    rules = ComparisonRules(gates=tuple(map(parse_gate, gates)))
    comparison = compare_arms("new", [(metrics, metrics)] * 12, seen=[12], planned=12, rules=rules)
    return replace(comparison, baseline="old")


def a_report(comparison, **fields):
    return TrialReport(plan=a_plan(), verdict=comparison.verdict, comparisons=(comparison,), seeds=12, **fields)


@pytest.mark.parametrize(("gates", "verdict"), [([], "same"), (["packing >= -5%"], "passed")])
def test_only_a_candidate_with_thresholds_passes(gates, verdict):
    assert describe_verdict(a_report(compare_equal_arms(gates=gates))) == verdict


@pytest.mark.parametrize(("arm", "verdict"), [("new", "failed"), ("old", "failed"), ("rival", "same")])
def test_a_candidate_fails_with_its_baseline_but_not_with_another_candidate(arm, verdict):
    comparison = compare_equal_arms()
    report = a_report(comparison, failures=(FailedSeed(arm=arm, seed=1, error="no"),))
    assert to_shown_verdict(report, comparison) == verdict


@pytest.mark.parametrize(("verdict", "shown"), [("same", "failed"), ("worse", "worse")])
def test_one_workload_with_a_failed_run_fails_all_unless_they_are_worse(verdict, shown):
    sound = a_report(compare_equal_arms())
    broken = replace(sound, failures=(FailedSeed(arm="new", seed=1, error="no"),))
    assert (to_overall_verdict(verdict, sound, broken), to_overall_verdict(verdict, sound)) == (shown, verdict)


def test_one_candidate_with_results_is_enough_for_intervals():
    comparison = compare_equal_arms()
    assert has_results(replace(a_report(comparison), comparisons=(comparison, replace(comparison, seeds=0))))


def test_arms_without_a_common_seed_show_the_first_seed_of_the_baseline():
    trial = Trial(a_plan(seeds=4, early=False))
    report = trial.run(SyntheticBackend(lambda seed, metrics: FailedRun(error="no") if seed > 2 else metrics))
    outcomes = {"old": {seed: trial.outcomes("old")[seed] for seed in (3, 4)}, "new": dict(trial.outcomes("new"))}
    assert "At seed 3." in html_report(report, outcomes)


def test_the_seeds_have_one_chart_if_all_metrics_are_zero():
    metrics = dict.fromkeys(METRICS, 0.0)
    runs = {1: RunResult(run=Run(workload="", strategy=""), metrics=metrics, log_sha256="")}
    [chart] = seed_charts(compare_equal_arms(metrics), {"old": runs, "new": runs}).charts
    assert chart.title in metrics


@pytest.mark.parametrize("same_tasks", [False, True])
def test_the_short_notes_say_why_there_are_no_intervals(same_tasks):
    report = replace(a_report(compare_equal_arms()), plan=replace(a_plan(), same_tasks=same_tasks))
    assert ("There are no intervals" in " ".join(reader_notes(report, is_short=True))) == same_tasks
