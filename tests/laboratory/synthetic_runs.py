"""Backend with synthetic results: both arms share the load of a seed, and each has its own noise."""

from collections.abc import Callable

import numpy as np

from swarmlab.laboratory.ab.comparison import ComparisonRules
from swarmlab.laboratory.ab.trial_report import TrialPlan
from swarmlab.laboratory.experiment.execution.backends import Backend, JobResult, RunJob, run_job
from swarmlab.laboratory.experiment.runs import Arm, FailedRun, Run, RunResult, name_arms

METRICS = ("pending_seconds_p99", "allocation_cpu", "fragmentation_cpu", "fragmentation_memory", "moves", "restarts")

DEFAULT = ComparisonRules()


def a_plan(*, seeds: int = 30, first_seed: int = 1, rules: ComparisonRules = DEFAULT, early: bool = True) -> TrialPlan:
    """Return a plan for one candidate and a baseline."""
    arms = name_arms([Arm(strategy="old"), Arm(strategy="new")])
    setting = Run(workload="made up", strategy="")
    return TrialPlan(arms=arms, setting=setting, seeds=seeds, first_seed=first_seed, rules=rules, early=early)


class SyntheticBackend(Backend[RunResult]):
    """Backend that generates results without runs.

    Args:
        change: Changes the metrics of the arm "new".
        noise: Relative deviation of an arm's metrics. Half of it affects all metrics together; its tails are heavy.
    """

    def __init__(
        self,
        change: Callable[[int, dict[str, float]], dict[str, float] | FailedRun] = lambda _seed, metrics: metrics,
        noise: float = 0.02,
    ) -> None:
        self.change = change
        self.noise = noise

    def take_result(self, job: RunJob) -> JobResult:
        return self._result(job)

    def _result(self, job: RunJob) -> JobResult:
        seed = job.run.seed
        load = np.exp(0.3 * np.random.default_rng(seed).normal())
        rng = np.random.default_rng([seed, len(job.arm), ord(job.arm[0])])
        deviation = self.noise * (rng.standard_t(5, len(METRICS)) + rng.standard_t(5)) / (2 * 5 / 3) ** 0.5
        metrics: dict[str, float] | FailedRun = dict(zip(METRICS, (100 * load * (1 + deviation)).tolist(), strict=True))
        if job.arm == "new":
            assert isinstance(metrics, dict)
            metrics = self.change(seed, metrics)
        if isinstance(metrics, FailedRun):
            return metrics
        return RunResult(
            run=job.run,
            metrics=metrics,
            log_sha256=f"{job.arm} {seed}",
            series={"allocation_cpu": (0.1, 0.5)},
            at=(0.0, 60.0),
            heat=((1, 2), (0, 3)),
        )


class CachingBackend(Backend[RunResult]):
    """Backend with real runs, each of which it simulates once."""

    def __init__(self) -> None:
        self._results: dict[str, JobResult] = {}

    def take_result(self, job: RunJob) -> JobResult:
        if repr(job.run) not in self._results:
            self._results[repr(job.run)] = run_job(job)
        return self._results[repr(job.run)]
