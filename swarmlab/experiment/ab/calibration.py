"""Calibration: measures how often a comparison gives a wrong verdict on a workload.

Two arms run the same strategy and workload with different random choices. Each comparison uses a random sample of these
pairs and assigns the two runs of a pair to the arms at random. For the detection rate, one metric of the candidate is
made worse.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from random import Random

from msgspec.structs import replace

from swarmlab import api
from swarmlab.component import derived_rng
from swarmlab.experiment.ab.comparison import BETTER, WORSE
from swarmlab.experiment.ab.trial import Trial, TrialPlan
from swarmlab.experiment.backends import Backend, JobResult, RunJob
from swarmlab.experiment.measures import measure_of
from swarmlab.experiment.paired_runs import PairedRuns
from swarmlab.experiment.runs import Arm, FailedRun, Run, RunResult

Pair = tuple[RunResult, RunResult]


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
    #: {judged metric: share of comparisons that found the change}, if the change exceeds the metric's floor.
    found: Mapping[str, float]
    #: Mean number of seeds until these verdicts.
    seeds_taken: float


class _RecordedBackend(Backend[RunResult]):
    """Backend that returns recorded results: seed n is the n-th pair."""

    def __init__(self, pairs: Sequence[Pair], worsened: str = "", factor: float = 1.0) -> None:
        self._pairs = pairs
        self._hurt = worsened
        self._factor = factor

    def results(self, jobs: Sequence[RunJob]) -> Iterator[tuple[RunJob, JobResult]]:
        for job in jobs:
            base, other = self._pairs[job.run.seed - 1]
            if self._hurt and job.arm == "candidate":
                metrics = {**other.metrics, self._hurt: self._factor * other.metrics[self._hurt]}
                yield job, replace(other, metrics=metrics)
            else:
                yield job, other if job.arm == "candidate" else base


def run_pairs(
    setting: Run, backend: Backend[RunResult], count: int, progress: Callable[[float], None] | None = None
) -> list[Pair]:
    """Run each of `count` seeds twice, with different random choices.

    Raises:
        InvalidSpec: A run failed.
    """
    lucks = ("0", "1")
    runs = PairedRuns[RunResult](
        lucks, lambda arm, seed: RunJob(arm=arm, run=replace(setting, seed=seed, luck=int(arm)))
    )
    for done, (job, result) in enumerate(runs.run(range(1, count + 1), backend), 1):
        if isinstance(result, FailedRun):
            raise api.InvalidSpec(f"seed {job.run.seed}: {result.error}")
        if progress is not None:
            progress(done / (len(lucks) * count))
    return list(runs.pairs(*lucks).values())


def calibrate(pairs: Sequence[Pair], *, seeds: int, comparisons: int, change: float, trials: int) -> Calibration:
    """Run random comparisons of the pairs, and return their error rates."""
    plan = TrialPlan(
        arms=(Arm(name="baseline", strategy=""), Arm(name="candidate", strategy="")),
        setting=pairs[0][0].run,
        seeds=seeds,
    )
    rng = derived_rng(0, "calibration")
    verdicts = [Trial(plan).run(_RecordedBackend(_sample_pairs(pairs, seeds, rng))).verdict for _ in range(comparisons)]
    found: dict[str, float] = {}
    taken = []
    for metric in pairs[0][0].metrics:
        measure = measure_of(metric)
        mean = sum(one.metrics[metric] for one, _ in pairs) / len(pairs)
        if measure is None or not measure.counts or change * abs(mean) <= measure.floor:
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


def _sample_pairs(pairs: Sequence[Pair], count: int, rng: Random) -> list[Pair]:
    return [pair if rng.random() < 0.5 else (pair[1], pair[0]) for pair in rng.sample(list(pairs), count)]
