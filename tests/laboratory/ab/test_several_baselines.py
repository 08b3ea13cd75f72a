"""A candidate is tested against each baseline, and the worst verdict counts."""

import json
import random
from collections import Counter
from xml.etree.ElementTree import fromstring

import pytest
from support.command_line import run_command

from swarmlab.laboratory import compare
from swarmlab.laboratory.ab.comparison import ComparisonRules
from swarmlab.laboratory.ab.gates import parse_gate
from swarmlab.laboratory.ab.trial import Trial
from swarmlab.laboratory.ab.trial_report import TrialPlan
from swarmlab.laboratory.experiment.execution.backends import Backend
from swarmlab.laboratory.experiment.meters.measures import parse_measures
from swarmlab.laboratory.experiment.runs import Arm, FailedRun, Run, RunResult, name_arms
from swarmlab.laboratory.reports.junit import junit_report
from swarmlab.laboratory.reports.overview import to_overview
from swarmlab.laboratory.reports.sweep_charts import sweep_curves

SMALL = ("services:count=4,replicas=1", "4x8cpu/32GiB")


class NormalRuns(Backend):
    """Backend whose arms have (mean, deviation) moves."""

    def __init__(self, arms):
        self.arms, self.runs = arms, Counter()

    def take_result(self, job):
        self.runs[key := f"{job.arm} {job.run.seed}"] += 1
        metrics = {"moves": random.Random(key).gauss(*self.arms[job.arm])}
        fails = key == "flaky 2" or job.arm == "broken"
        return FailedRun(error="no") if fails else RunResult(run=job.run, metrics=metrics, log_sha256=key)


def judge(metric="moves", gates=(), first_seed=1, **arms):
    """The first three arms are baselines."""
    rules = ComparisonRules(measures=parse_measures([metric]), gates=tuple(map(parse_gate, gates)))
    named, setting = name_arms(Arm(strategy=name) for name in arms), Run(workload="made up", strategy="")
    plan = TrialPlan(arms=named, baseline_count=3, setting=setting, rules=rules, first_seed=first_seed, seeds=18)
    report = Trial(plan).run(backend := NormalRuns(arms))
    assert set(backend.runs.values()) == {1}
    return report


RIVALS = {"a": (30, 0), "b": (10, 0), "c": (20, 0)}


@pytest.mark.parametrize(
    ("more", "verdict", "strongest", "standing"),
    [
        ({"mine": (5, 0)}, "better", "b", "better than b, c and a"),
        ({"mine": (10, 0)}, "same", "b", "no worse than b; better than c and a"),
        ({"mine": (25, 0)}, "worse", "b", "worse than b and c; better than a"),
        ({"mine": (25, 0), "metric": "moves:higher"}, "worse", "a", "worse than a; better than c and b"),
        ({"mine": (5, 0), "c": (10, 0)}, "better", "b and c (tied)", "better than b, c and a"),
        ({"mine": (25, 0), "gates": ["moves <= +9"]}, "worse", "b", "fails against b; passes against c and a"),
    ],
)
def test_the_headline_names_the_strongest_baseline(more, verdict, strongest, standing):
    overview = to_overview(report := judge(**RIVALS | more))
    assert report.verdict == verdict
    assert overview.headline[1:] == [f"Strongest baseline by move count: {strongest}.", f"mine: {standing}."]
    assert [cell.value for cell in overview.rows[0].cells[:2]] == ["30", "10"]
    assert overview.rows[0].cells[3].change.endswith(f" vs {strongest[0]}")


def test_a_seed_at_which_a_baseline_fails_counts_for_none():
    report = judge(a=(30, 1), flaky=(20, 1), c=(20, 1), mine=(5, 1))
    assert {one.seeds for one in report.all_comparisons} == {report.seeds - 1}


def test_a_baseline_that_always_fails_leaves_the_others_their_seeds():
    report = judge(a=(30, 1), broken=(20, 1), c=(20, 1), mine=(5, 1))
    assert {one.baseline for one in report.all_comparisons if one.seeds} == {"a", "c"}


def test_all_baselines_are_in_curves_and_test_results():
    report = judge(**RIVALS, mine=(5, 0), best=(2, 0))
    assert to_overview(report).headline[0].startswith("Best for moves: best (move count is 2 instead of 10)")
    [(_, grid)] = sweep_curves([report, report], ["n=1", "n=2"])
    assert [mark.y[0] for mark in grid.charts[0].marks if mark.label] == [30, 10, 20, 5, 2]
    assert len({case.get("classname") for case in fromstring(junit_report(report)).iter("testcase")}) == 6


@pytest.mark.long
@pytest.mark.parametrize("others", [100, 200])
def test_without_a_true_difference_from_the_strongest_baseline_verdicts_are_rarely_false(others):
    arms = {"a": (others, 9), "b": (100, 9), "c": (others, 9), "mine": (100, 9)}
    print(verdicts := Counter(judge(first_seed=18 * trial, **arms).verdict for trial in range(200)))
    assert verdicts["better"] + verdicts["worse"] <= 10


def test_the_objective_is_the_same_against_all_baselines():
    result = compare(*SMALL, baseline=["binpack", "spread"], candidate=lambda node: -node.free_cpus, seeds=2)
    packing = {row["baseline_arm"]: (row["role"], row["verdict"]) for row in result.rows if row["metric"] == "packing"}
    assert packing == {"binpack": ("aim", "same"), "spread": ("aim", "better")}
    assert "no worse than binpack; better than spread" in result.summary


@pytest.mark.slow
def test_each_format_has_all_baselines(tmp_path):
    words = ["ab", "--candidate=binpack", "--baseline=spread", "--baseline=round-robin", "--baseline=spread"]
    words += ["--workload", SMALL[0], "--cluster", SMALL[1], "--seeds=2", "--jobs=1"]
    flags = ("json", "html", "markdown", "junit", "openmetrics")
    done = run_command([*words, *(f"--{flag}={tmp_path / flag}" for flag in flags), "-o", "wide"])
    texts = [(tmp_path / flag).read_text() for flag in flags]
    [comparison] = json.loads(texts[0])["comparisons"]
    assert (done.code, comparison["baseline"], len(comparison["other_baselines"])) == (0, "spread", 1)
    assert all("binpack against round-robin" in text for text in (done.out, *texts[1:4]))
    assert any("experiment_outcome" in line and 'arm="round-robin"' in line for line in texts[4].splitlines())
    assert "with 2 baselines, wanted: one" in run_command([*words, "--baseline-ref=HEAD"]).err
