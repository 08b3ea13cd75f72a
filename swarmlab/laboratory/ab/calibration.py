"""Calibration: measures how often a comparison gives a wrong verdict on a workload.

Two arms run the same strategy and workload with different random choices. Each comparison uses a random sample of these
pairs and assigns the two runs of a pair to the arms at random. For the detection rate, one metric of the candidate is
made worse. A light workload, on which two queues seldom differ, shows how often a real loss passes as "same".
Two movers, one useful and one harmful, show how often the price of moves leads to the wrong verdict.
"""

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from random import Random
from statistics import fmean

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.component import derived_rng
from swarmlab.laboratory.ab.metric_changes import BETTER, SAME, WORSE, MetricChange
from swarmlab.laboratory.ab.trial import Trial
from swarmlab.laboratory.ab.trial_report import TrialPlan
from swarmlab.laboratory.experiment.execution.backends import Backend, JobResult, RunJob
from swarmlab.laboratory.experiment.execution.paired_runs import PairedRuns
from swarmlab.laboratory.experiment.meters.measures import measure_of, metric_info
from swarmlab.laboratory.experiment.runs import Arm, CandidateLimits, FailedRun, Run, RunResult

Pair = tuple[RunResult, RunResult]
#: At four seeds in five, `fcfs` and `easy` give the same waits here. Over all seeds, those of `fcfs` are three times as
#: long.
LIGHT = Run(
    cluster="1x16cpu/256GiB",
    workload="poisson:rate=2/h,lifetime=lognormal:3m:1.8,tasks=40,cpu=choice:1:1:2:2:4:12 | jobs:request=2",
    strategy="spread",
    queue="easy",
)
#: Some nodes are overloaded at times, at some seeds more than at others.
UNEVEN = Run(
    cluster="4x6cpu/16GiB",
    workload="services:count=6,replicas=4,cpu=0.5 | usage:cpu=uniform:0.5:4,span=1h",
    strategy="spread",
    limits=CandidateLimits(in_process=True),
)
#: {effect on the overload of `UNEVEN`: plugin}
MOVERS = {
    effect: f"{Path(__file__).with_name('known_movers.py')}:{name}"
    for effect, name in (("gain", "Relieve"), ("loss", "Crowd"))
}
#: Metrics that are made worse, as far as their values allow it.
_WORSENED = {"pending_seconds_p99", "allocation", "fragmentation", "restarts", "moves", "unplaced"}
_ARMS = Arm(name="baseline", strategy=""), Arm(name="candidate", strategy="")


class Calibration(api.Value, frozen=True, kw_only=True):
    """Error rates and detection rates of a comparison."""

    #: Number of seeds that were run, and number per comparison.
    pairs: int
    seeds: int
    #: Number of comparisons of equal arms, and shares with a wrong verdict.
    comparisons: int
    worse: float
    better: float
    #: Share by which a metric was made worse, and number of comparisons per metric.
    change: float
    trials: int
    #: {metric: share of comparisons that found the change}, if the change exceeds the metric's floor.
    found: Mapping[str, float]
    #: Mean number of seeds until these verdicts.
    seeds_taken: float


class LossCalibration(api.Value, frozen=True, kw_only=True):
    """Results of comparisons with a candidate that is worse."""

    workload: str
    #: Number of seeds that were run. Their means count as the truth.
    pairs: int
    #: Shares of the comparisons with this verdict.
    same: float
    worse: float
    #: Numbers of comparisons with intervals of judged metrics, and of those in which all cover the true change.
    with_intervals: int
    covered: int


class MoverCalibration(api.Value, frozen=True, kw_only=True):
    """Results of comparisons with a candidate that moves tasks."""

    workload: str
    #: Number of seeds that were run. Their means count as the truth.
    pairs: int
    #: Mean number of moves, and the relative change of `overloaded_time`.
    moves: float
    overload_change: float
    #: Shares of the comparisons with this verdict.
    better: float
    same: float
    worse: float


class _RecordedBackend(Backend[RunResult]):
    """Backend that returns recorded results: seed n is the n-th pair."""

    def __init__(self, pairs: Sequence[Pair], worsened: str = "", factor: float = 1.0) -> None:
        self._pairs = pairs
        self._hurt = worsened
        self._factor = factor

    def take_result(self, job: RunJob) -> JobResult:
        base, other = self._pairs[job.run.seed - 1]
        if job.arm != "candidate":
            return base
        if not self._hurt:
            return other
        return replace(other, metrics={**other.metrics, self._hurt: self._factor * other.metrics[self._hurt]})


def run_pairs(
    setting: Run,
    backend: Backend[RunResult],
    count: int,
    progress: Callable[[float], None] | None = None,
    queue: str = "",
    plugin: str = "",
) -> list[Pair]:
    """Run each of `count` seeds twice: the second time with `plugin`, or else with other random choices and `queue`.

    Raises:
        InvalidSpec: A run failed.
    """
    other = replace(setting, plugins=(plugin,)) if plugin else replace(setting, luck=1, queue=queue or setting.queue)
    arms = {"0": setting, "1": other}
    runs = PairedRuns[RunResult](arms, lambda arm, seed: RunJob(arm=arm, run=replace(arms[arm], seed=seed)))
    for done, (job, result) in enumerate(runs.run(range(1, count + 1), backend), 1):
        if isinstance(result, FailedRun):
            raise api.InvalidSpec(f"seed {job.run.seed}: {result.error}")
        if progress is not None:
            progress(done / (len(arms) * count))
    return list(runs.pairs(*arms).values())


def calibrate(pairs: Sequence[Pair], *, seeds: int, comparisons: int, change: float, trials: int) -> Calibration:
    """Run random comparisons of the pairs, and return their error rates."""
    plan = TrialPlan(arms=_ARMS, setting=pairs[0][0].run, seeds=seeds)
    rng = derived_rng(0, "calibration")
    verdicts = [Trial(plan).run(_RecordedBackend(_sample_pairs(pairs, seeds, rng))).verdict for _ in range(comparisons)]
    found: dict[str, float] = {}
    taken = []
    for metric in pairs[0][0].metrics:
        measure = measure_of(metric)
        mean = sum(one.metrics[metric] for one, _ in pairs) / len(pairs)
        if (
            measure is None
            or _WORSENED.isdisjoint((metric, metric_info(metric).kind))
            or change * abs(mean) <= measure.floor
        ):
            continue
        factor = 1 + change if measure.better == "lower" else 1 - change
        hits = 0
        for _ in range(trials):
            report = Trial(plan).run(_RecordedBackend(_sample_pairs(pairs, seeds, rng), metric, factor))
            [effect] = [each for each in report.comparisons[0].effects if each.metric == metric]
            hits += effect.verdict == WORSE
            taken.append(report.seeds)
        found[metric] = hits / trials
    return Calibration(
        pairs=len(pairs),
        seeds=seeds,
        comparisons=comparisons,
        worse=verdicts.count(WORSE) / comparisons,
        better=verdicts.count(BETTER) / comparisons,
        change=change,
        trials=trials,
        found=found,
        seeds_taken=sum(taken) / len(taken) if taken else 0.0,
    )


def calibrate_loss(pairs: Sequence[Pair], *, seeds: int, comparisons: int) -> LossCalibration:
    """Run comparisons of random pairs, whose second runs are worse on average."""
    plan, rng = TrialPlan(arms=_ARMS, setting=pairs[0][0].run, seeds=seeds), derived_rng(0, "calibration")

    def covers(effect: MetricChange) -> bool:
        old, new = (fmean(run.metrics[effect.metric] for run in arm) for arm in zip(*pairs, strict=True))
        low, high = effect.change_low, effect.change_high
        return (low is None or old * low <= new - old) and (high is None or new - old <= old * high)

    verdicts, covered = [], []
    for _ in range(comparisons):
        [comparison] = Trial(plan).run(_RecordedBackend(rng.choices(pairs, k=seeds))).comparisons
        verdicts.append(comparison.verdict)
        if effects := [effect for effect in comparison.judged if effect.low or effect.high]:
            covered.append(all(map(covers, effects)))
    return LossCalibration(
        workload=plan.setting.workload,
        pairs=len(pairs),
        same=verdicts.count(SAME) / comparisons,
        worse=verdicts.count(WORSE) / comparisons,
        with_intervals=len(covered),
        covered=sum(covered),
    )


def calibrate_mover(pairs: Sequence[Pair], *, seeds: int, comparisons: int) -> MoverCalibration:
    """Run comparisons of random pairs, whose second runs move tasks."""
    plan, rng = TrialPlan(arms=_ARMS, setting=pairs[0][0].run, seeds=seeds), derived_rng(0, "calibration")
    verdicts = [Trial(plan).run(_RecordedBackend(rng.choices(pairs, k=seeds))).verdict for _ in range(comparisons)]
    old, new = (fmean(run.metrics["overloaded_time"] for run in arm) for arm in zip(*pairs, strict=True))
    return MoverCalibration(
        workload=plan.setting.workload,
        pairs=len(pairs),
        moves=fmean(run.metrics["moves"] for _, run in pairs),
        overload_change=new / old - 1 if old else 0.0,
        better=verdicts.count(BETTER) / comparisons,
        same=verdicts.count(SAME) / comparisons,
        worse=verdicts.count(WORSE) / comparisons,
    )


def _sample_pairs(pairs: Sequence[Pair], count: int, rng: Random) -> list[Pair]:
    return [pair if rng.random() < 0.5 else (pair[1], pair[0]) for pair in rng.sample(list(pairs), count)]
