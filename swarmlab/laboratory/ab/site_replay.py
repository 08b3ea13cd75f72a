"""Questions about a real site: how far the baseline's replay is from the log, and the waits of users and accounts."""

from collections import Counter
from collections.abc import Mapping, Sequence
from statistics import fmean
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.laboratory.ab.summary import format_amount
from swarmlab.laboratory.experiment.meters.recorded_waits import measured_jobs
from swarmlab.laboratory.experiment.runs import RunResult
from swarmlab.plugin import JobResult

ALL_JOBS = "all jobs"
#: A replay is far off beyond one of these. Two runs of a real Slurm differ by up to 19 % in the mean and by 13 % for
#: users, and have a correlation of 0.87.
_MAX_MEAN_ERROR, _MAX_USER_ERROR, _MIN_CORRELATION = 0.25, 0.35, 0.6
#: But not if its jobs miss their waits by fewer seconds on average: a log does not say when the cycles began.
_NOISE = 30.0
#: It is also far off if it leaves out a greater share of the jobs.
_MAX_REJECTED = 0.05


class ReplayGap(api.Value, frozen=True, kw_only=True):
    """Distance between the waits of the baseline and those of the log. Figures are means over the seeds."""

    #: {"all jobs", "user NAME" or "account NAME": mean wait in the log}
    recorded_seconds: Mapping[str, float]
    simulated_seconds: float
    #: Mean absolute errors of each job's wait, and of the mean wait of its user.
    job_error_seconds: float
    user_error_seconds: float
    #: Spearman's, of the jobs' waits; None if all of one side are equal.
    rank_correlation: float | None
    #: Why the replay is far off; empty if it is not.
    objection: str

    def describe(self) -> str:
        """Return two sentences with all figures."""
        verdict = "far from" if self.objection else "close to"
        correlation = "" if self.rank_correlation is None else f"; the rank correlation is {self.rank_correlation:.2f}"
        means = _describe_means(self.simulated_seconds, self.recorded_seconds[ALL_JOBS])
        return (
            f"The baseline's replay is {verdict} the log: {means}. On average, it misses the mean wait of a user by "
            f"{format_amount(self.user_error_seconds)} s, and the wait of a job by "
            f"{format_amount(self.job_error_seconds)} s{correlation}."
        )


class GroupSums(NamedTuple):
    """For all jobs, each user and each account: the number of jobs, and the sum of their waits."""

    jobs: Counter[str]
    seconds: dict[str, float]


class RunWaits(NamedTuple):
    """What is kept of the jobs of a run."""

    simulated: GroupSums
    #: The rest is about the jobs that have a recorded wait, and are sums over them.
    recorded: GroupSums
    replayed_seconds: float
    job_error: float
    user_error: float
    rank_correlation: float | None
    #: Jobs that ran on the real machine, but fit on no machine here.
    rejected: int


def summarize_waits(result: RunResult) -> RunWaits:
    """Sum up the measured jobs. One that has not started counts until its cancellation, or the end of the run."""
    rejected, end, measured = set(result.rejected_jobs), max(result.at, default=0.0), measured_jobs(result)
    jobs = [job for job in measured if job.job not in rejected]
    starts = (next(at for at in (job.start_seconds, job.cancelled_seconds, end) if at is not None) for job in jobs)
    waits = np.array([max(start - job.arrival_seconds, 0.0) for job, start in zip(jobs, starts, strict=True)])
    places = [place for place, job in enumerate(jobs) if job.recorded_wait_seconds is not None]
    paired = [jobs[place] for place in places]
    replayed, recorded = waits[places], np.array([job.recorded_wait_seconds for job in paired], np.float64)
    users = np.unique([job.user for job in paired], return_inverse=True)[1]
    varies = len(set(replayed)) > 1 and len(set(recorded)) > 1
    return RunWaits(
        _sum_groups(jobs, waits),
        _sum_groups(paired, recorded),
        float(replayed.sum()),
        float(np.abs(replayed - recorded).sum()),
        float(np.abs(np.bincount(users, replayed - recorded)).sum()),
        float(np.corrcoef(_to_ranks(replayed), _to_ranks(recorded))[0, 1]) if varies else None,
        len(measured) - len(jobs),
    )


def _sum_groups(jobs: Sequence[JobResult], waits: NDArray[np.float64]) -> GroupSums:
    sums = GroupSums(Counter(), {})
    for job, wait in zip(jobs, waits.tolist(), strict=True):
        for group in filter(
            None, (ALL_JOBS, job.account and f"account {job.account}", job.user and f"user {job.user}")
        ):
            sums.jobs[group] += 1
            sums.seconds[group] = sums.seconds.get(group, 0.0) + wait
    return sums


def _to_ranks(values: NDArray[np.float64]) -> NDArray[np.float64]:
    _, places, counts = np.unique(values, return_inverse=True, return_counts=True)
    return np.asarray((np.cumsum(counts) - counts / 2)[places], np.float64)


def to_mean_waits(runs: Sequence[GroupSums]) -> list[dict[str, float]]:
    """Return {group: wait} for each run: all jobs, then accounts, then users, those with the most jobs first.

    Each sum is divided by the group's mean number of jobs. So the mean over the runs is that over all its jobs, even
    if some windows have none.
    """
    jobs = sum((run.jobs for run in runs), Counter[str]())
    groups = sorted(jobs, key=lambda group: (group != ALL_JOBS, group.partition(" ")[0], -jobs[group], group))
    return [{group: run.seconds.get(group, 0.0) * len(runs) / jobs[group] for group in groups} for run in runs]


def to_metric_name(group: str) -> str:
    """Return the name of a group's wait where it stands among metrics."""
    return f"mean wait of {group}"


def measure_gap(runs: Sequence[RunWaits]) -> ReplayGap | None:
    """Return the gap of the baseline's runs; None if the log has no waits."""
    if not (jobs := sum(run.recorded.jobs[ALL_JOBS] for run in runs)):
        return None
    means = to_mean_waits([run.recorded for run in runs])
    recorded = {group: fmean(run[group] for run in means) for group in means[0]}
    rows = [(run.replayed_seconds, run.job_error, run.user_error, run.rejected) for run in runs]
    simulated, job_error, user_error, rejected = (sum(column) / jobs for column in zip(*rows, strict=True))
    correlations = [run.rank_correlation for run in runs if run.rank_correlation is not None]
    correlation, real, objection = fmean(correlations) if correlations else None, recorded[ALL_JOBS], ""
    if (share := rejected / (1 + rejected)) > _MAX_REJECTED:
        objection = f"{format_amount(100 * share)} % of the jobs fit on no machine"
    elif job_error >= _NOISE:
        if abs(simulated - real) > _MAX_MEAN_ERROR * real:
            objection = _describe_means(simulated, real)
        elif user_error > _MAX_USER_ERROR * real:
            objection = "other users wait than in the log"
        elif correlation is not None and correlation < _MIN_CORRELATION:
            objection = "other jobs wait than in the log"
    return ReplayGap(
        recorded_seconds=recorded,
        simulated_seconds=simulated,
        job_error_seconds=job_error,
        user_error_seconds=user_error,
        rank_correlation=correlation,
        objection=objection,
    )


def describe_blind_spot(baseline: RunResult, candidate: RunResult, *, is_identical: bool) -> str:
    """Return a caveat if two replays of a site may not show the effect of the change between them; otherwise ""."""
    if set(baseline.unmodelled) != set(candidate.unmodelled):
        return "the arms differ in something that the replay ignores (see the notes)"
    if is_identical and baseline.run.cluster != candidate.run.cluster:
        return "no decision changed, so the replay may ignore this change"
    return ""


def _describe_means(simulated: float, recorded: float) -> str:
    share = f" ({round(100 * (simulated / recorded - 1)):+} %)" if recorded else ""
    return f"its mean wait is {format_amount(simulated)} s against a recorded {format_amount(recorded)} s{share}"
