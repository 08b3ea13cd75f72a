"""Error rate and detection rate of complete comparisons, including interim analyses."""

from collections.abc import Callable, Sequence
from random import Random
from statistics import fmean

import numpy as np
import pytest
from laboratory.synthetic_runs import METRICS, CachingBackend, SyntheticBackend, a_plan
from msgspec.structs import replace

from swarmlab.laboratory.ab.calibration import MOVERS, UNEVEN, calibrate_mover, run_pairs
from swarmlab.laboratory.ab.comparison import ComparisonRules, compare_arms
from swarmlab.laboratory.ab.metric_changes import measure_changes
from swarmlab.laboratory.ab.trial import Trial
from swarmlab.laboratory.ab.trial_report import TrialPlan, TrialReport
from swarmlab.laboratory.experiment import trace_run
from swarmlab.laboratory.experiment.execution.backends import JobResult, RunJob
from swarmlab.laboratory.experiment.meters import run_metrics
from swarmlab.laboratory.experiment.meters.measures import parse_measures
from swarmlab.laboratory.experiment.runs import Arm, CandidateLimits, Run, RunResult

#: The more metrics are judged, the more chances a false alarm has, and the wider are the intervals.
ALL_JUDGED = ComparisonRules(measures=parse_measures(METRICS))


@pytest.mark.long
def test_at_most_five_per_cent_of_equal_arms_get_a_false_alarm() -> None:
    """100 A/A comparisons. A false alarm is the verdict "worse", which fails a pipeline."""
    plans = [a_plan(first_seed=1000 * number, rules=ALL_JUDGED) for number in range(100)]
    verdicts = [Trial(plan).run(SyntheticBackend()).verdict for plan in plans]
    assert verdicts.count("worse") <= 5, verdicts.count("worse")
    assert verdicts.count("worse") + verdicts.count("better") <= 10


def test_regression_of_five_per_cent_is_found() -> None:
    """At least 95 of 100 comparisons find it, with changes in different metrics."""
    found, seeds = 0, 0
    for number in range(100):
        worsened = METRICS[number % len(METRICS)]
        factor = 0.95 if worsened.startswith("allocation") else 1.05
        backend = SyntheticBackend(
            lambda _seed, metrics, worsened=worsened, factor=factor: {**metrics, worsened: factor * metrics[worsened]}
        )
        report = Trial(a_plan(first_seed=1000 * number, rules=ALL_JUDGED)).run(backend)
        [comparison] = report.comparisons
        found += comparison.verdict == "worse" and worsened in comparison.reason
        seeds += report.seeds
    assert found >= 95, found


#: Number of simulated workloads, from which each comparison draws its own. So the true effect is known.
WORKLOADS = 400
JOBS = Run(
    workload="poisson:rate=14/h,tasks=30,lifetime=exponential:10m,cpu=choice:1:2:6:12 | jobs:request=2",
    cluster="1x16cpu/256GiB",
    strategy="",
    metrics=("wait",),
    all_series=False,
    limits=CandidateLimits(in_process=True),
)
DICE = """
import random
from swarmlab.plugin import hookimpl

@hookimpl
def swarmlab_schedule(turn):
    dice = random.Random(turn.now + {seed})
    for job in sorted(turn.waiting, key=lambda job: dice.random()):
        if not turn.start(job):
            break
"""


class DrawingBackend(CachingBackend):
    """Each seed runs a workload that is drawn from `WORKLOADS`."""

    def take_result(self, job: RunJob) -> JobResult:
        return self.result(job.run, Random(job.run.seed).randrange(WORKLOADS))

    def result(self, run: Run, workload: int) -> JobResult:
        result = super().take_result(RunJob(arm="", run=replace(run, seed=workload)))
        names = [name for name in result.metrics if name.startswith(("wait_", "slowdown", "completion", "un"))]
        return replace(result, metrics={name: result.metrics[name] for name in names}, classes=())

    def compare(self, arms: Sequence[Arm], metric: str, seeds: int, *, early: bool) -> list[TrialReport]:
        """Return 200 comparisons. An empty metric stands for the default ones."""
        rules = ComparisonRules(measures=parse_measures(metric.split()))
        plan = TrialPlan(arms=tuple(arms), setting=JOBS, seeds=seeds, rules=rules, early=early)
        return [Trial(replace(plan, first_seed=100 * number)).run(self) for number in range(200)]


@pytest.fixture
def backend(monkeypatch: pytest.MonkeyPatch) -> DrawingBackend:
    monkeypatch.setattr(run_metrics, "SAMPLE_COUNT", 1)
    monkeypatch.setattr(trace_run, "STEPS", 1)
    return DrawingBackend()


@pytest.mark.long
def test_equally_random_queues_are_seldom_told_apart(backend: DrawingBackend, tmp_path) -> None:
    arms = [Arm(name=name, strategy="spread", queue=str(tmp_path / f"{name}.py")) for name in ("one", "other")]
    for seed, arm in enumerate(arms):
        (tmp_path / f"{arm.name}.py").write_text(DICE.format(seed=seed))
    wrong = {
        (metric, seeds): sum(
            one.verdict in ("better", "worse") for one in backend.compare(arms, metric, seeds, early=True)
        )
        for metric, seeds in (("", 30), ("wait_seconds_max", 30), ("slowdown_mean", 6))
    }
    print("called better or worse, of 200:", wrong)
    assert max(wrong.values()) <= 14


@pytest.mark.long
def test_intervals_cover_a_skewed_effect(backend: DrawingBackend) -> None:
    arms = [Arm(name=queue, strategy="spread", queue=queue) for queue in ("fcfs", "easy")]
    runs = [[backend.result(arm.run(JOBS, 0), workload) for workload in range(WORKLOADS)] for arm in arms]
    covered = {}
    for metric, seeds, early in (
        ("slowdown_mean", 30, True),
        ("wait_seconds_mean", 30, False),
        ("wait_seconds_mean", 6, False),
    ):
        old, new = (sum(run.metrics[metric] for run in arm) for arm in runs)
        effects = [report.comparisons[0].judged[0] for report in backend.compare(arms, metric, seeds, early=early)]
        covered[metric, seeds, early] = fmean(
            (one.change_low is None or one.change_low <= new / old - 1)
            and (one.change_high is None or new / old - 1 <= one.change_high)
            for one in effects
            if not one.rare_seeds
        )
    print("share of the intervals that cover:", covered)
    assert min(covered.values()) >= 0.93


@pytest.mark.long
@pytest.mark.parametrize(("effect", "wrong"), [("gain", "worse"), ("loss", "better")])
def test_a_known_mover_gets_no_opposite_verdict(effect: str, wrong: str) -> None:
    pairs = run_pairs(UNEVEN, CachingBackend(), 4, plugin=MOVERS[effect])
    found = calibrate_mover(pairs, seeds=10, comparisons=10)
    assert (found.moves > 0, found.overload_change < 0, getattr(found, wrong)) == (True, effect == "gain", 0)


@pytest.mark.long
@pytest.mark.parametrize(("harm", "noise"), [(12, 0), (50, 0), (50, 0.002)])
def test_harm_at_one_seed_in_ten_passes_only_if_no_seed_shows_it(harm: float, noise: float) -> None:
    """That is so in 4.2 % of all tests with 30 seeds. The minimum effect is about 1."""

    def is_harmed(seed: int) -> bool:
        return Random(seed).random() < 0.1

    backend = SyntheticBackend(lambda seed, old: old | {METRICS[0]: old[METRICS[0]] + harm * is_harmed(seed)}, noise)
    firsts = range(0, 400 * 30, 30)
    passed = [one for one in firsts if Trial(a_plan(first_seed=one)).run(backend).verdict in ("same", "better")]
    print("passed, of 400:", len(passed))
    assert not [first for first in passed if any(map(is_harmed, range(first, first + 30)))]


class RareHarmBackend(SyntheticBackend):
    """The candidate halves the imbalance, and leaves a fifth of the tasks unplaced at some seeds."""

    def __init__(self, is_harmed: Callable[[int], bool], noise: float = 0.02, harm: str = "unplaced") -> None:
        super().__init__(noise=noise)
        self._is_harmed, self._harm = is_harmed, harm

    def _result(self, job: RunJob) -> JobResult:
        is_new, seed = job.arm == "new", job.run.seed
        metrics = {
            "imbalance_cpu": Random(f"{job.arm} {seed}").gauss(0.2 if is_new else 0.4, self.noise),
            self._harm: 0.2 if is_new and self._is_harmed(seed) else 0.0,
        }
        return RunResult(run=job.run, metrics=metrics, log_sha256=job.arm)


@pytest.mark.long
@pytest.mark.parametrize("harm", ["unplaced", "exposed_node"])
def test_a_gain_seldom_hides_harm_at_one_seed_in_ten(harm) -> None:
    backend = RareHarmBackend(lambda seed: Random(seed).random() < 0.1, harm=harm)
    verdicts = [Trial(a_plan(first_seed=30 * number)).run(backend).verdict for number in range(2000)]
    print("better, of 2,000:", verdicts.count("better"))
    assert 0 < verdicts.count("better") <= 120


@pytest.mark.long
@pytest.mark.parametrize(("noise", "usual_gain"), [(1.2, 0.0), (3.0, 0.0), (1.0, 0.5), (1.0, 1.5)])
def test_noisy_waits_seldom_hide_harm_at_one_seed_in_ten(noise, usual_gain) -> None:
    """On average, the candidate's tasks wait longer by 1.5 minimum effects."""
    rng, old = np.random.default_rng(1), {"imbalance_cpu": 0.4, "pending_seconds_p99": 10.0}
    verdicts = []
    for _ in range(2000):
        harm = 10 * (usual_gain + 0.15) * (rng.random(30) < 0.1)
        waits = rng.normal(10.0, noise, 30) - rng.exponential(usual_gain, 30) + harm
        pairs = [(old, {"imbalance_cpu": rng.normal(0.2, 0.02), "pending_seconds_p99": wait}) for wait in waits]
        verdicts.append(compare_arms("new", pairs, seen=(10, 20, 30), planned=30, rules=ComparisonRules()).verdict)
    print("better, of 2,000:", verdicts.count("better"))
    assert 0 < verdicts.count("better") <= 120


def test_a_gain_waits_for_the_last_seed_and_a_loss_does_not() -> None:
    harms = (), (30,), range(31)
    reports = [Trial(a_plan()).run(RareHarmBackend(seeds.__contains__)) for seeds in harms]
    assert [(one.verdict, one.seeds) for one in reports] == [("better", 30), ("inconclusive", 30), ("worse", 10)]


@pytest.mark.parametrize(
    ("workload", "cluster", "noise", "seeds"),
    [
        ("day.csv", "1x4cpu/8GiB+1x2cpu/4GiB", 0, 10),
        ("day.csv", "", 0.01, 30),
        ("day.csv | failures", "", 0, 30),
        ("day.csv + poisson", "", 0, 30),
        ("day.csv", "nodes.csv | failures", 0, 30),
        ("poisson", "", 0, 30),
    ],
)
def test_a_gain_stops_early_only_if_the_seeds_repeat_one_run(workload, cluster, noise, seeds) -> None:
    arms = Arm(name="old", strategy="binpack"), Arm(name="new", strategy="spread")
    setting = Run(workload=workload, cluster=cluster, strategy="")
    plan = TrialPlan(arms=arms, setting=setting, same_tasks="day.csv" in workload)
    report = Trial(plan).run(RareHarmBackend(lambda _: False, noise))
    assert (report.verdict, report.seeds) == ("better", seeds)
    assert (report.comparisons[0].effects[0].t_low is None) == plan.same_tasks


@pytest.mark.slow
def test_the_formulas_of_the_manual_give_the_simultaneous_intervals() -> None:
    """They are in docs/reference/statistics.md, with these symbols."""
    stats = pytest.importorskip("scipy.stats")
    d = np.random.default_rng(1).lognormal(size=(30, 2))
    s = 2 * np.random.default_rng(20260101).integers(0, 2, (5000, 30)) - 1
    s[0] = 1
    for n in 10, 20, 30:
        maxima = (abs(s[:, :n] @ d[:n]) / np.sqrt((d[:n] ** 2).sum(axis=0))).max(axis=1).round(9)
        c = np.sort(maxima)[5000 - 250 * n // 30 - 1]
        s = s[maxima <= c]
    e, g = 0.05 / 2 * 10 / 30, stats.skew(d, bias=False)
    far = stats.t.isf(e / 2, 29) + 3 * g * (2 * stats.norm.isf(e / 2) ** 2 + 1) / (6 * 30**0.5)
    pairs = [({"a": 1, "b": 1}, {"a": 1 + a, "b": 1 + b}) for a, b in d]
    found = measure_changes(pairs, parse_measures(["a:lower", "b:lower"]), [10, 20, 30], 30, 0.05, 0.01)
    assert [one.low for one in found] == pytest.approx(d.mean(axis=0) - c * (29 / (30 - c**2)) ** 0.5 * stats.sem(d))
    assert [one.high for one in found] == pytest.approx(d.mean(axis=0) + far * stats.sem(d))
