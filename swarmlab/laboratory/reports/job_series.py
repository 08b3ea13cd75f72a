"""The series of the dashboard "Compare queues", from the rows of a run's jobs."""

from collections.abc import Mapping, Sequence

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from swarmlab.framework.metrics.arm_sample import ArmLabels, ArmSample
from swarmlab.framework.metrics.catalogue import NEVER_STARTED, WAIT_QUANTILES, WAIT_RANGES
from swarmlab.framework.metrics.quality import percentile
from swarmlab.framework.metrics.registry import Labels, MetricsSnapshot
from swarmlab.laboratory.experiment.meters.recorded_waits import measured_jobs, recorded_waits
from swarmlab.laboratory.experiment.runs import RunResult


def with_job_measures(samples: Mapping[float, ArmSample], result: RunResult, start: float) -> dict[float, ArmSample]:
    """Return the samples with the length of the queue and the waits. The run begins at the second `start`."""
    # The times of samples are rounded to milliseconds.
    times = np.array(list(samples)) - start + 0.001

    def count(instants: Sequence[float]) -> NDArray[np.intp]:
        return np.asarray(np.searchsorted(np.sort(instants), times, side="right"), np.intp)

    rejected = set(result.rejected_jobs)
    jobs = [job for job in result.jobs if job.job not in rejected]
    present = count([job.arrival_seconds for job in jobs])
    present -= count([job.end_seconds for job in jobs if job.end_seconds is not None])
    present -= count([job.cancelled_seconds for job in jobs if job.cancelled_seconds is not None])
    # The end of the run also ends the periods of the jobs that still run.
    unfinished = {job.job for job in jobs if job.end_seconds is None}
    stops = [
        one.end_seconds for one in result.periods if one.job not in unfinished or one.end_seconds < times[-1] - 0.002
    ]
    running = count([one.start_seconds for one in result.periods]) - count(stops)
    starts = sorted(
        (job.start_seconds, job.arrival_seconds) for job in measured_jobs(result) if job.start_seconds is not None
    )
    started = count([at for at, _ in starts])
    sums = np.cumsum([0.0, *(at - arrival for at, arrival in starts)])
    # Jobs are in the order of their arrivals, so the oldest one that waits is the first with a later start.
    left = [job.cancelled_seconds if job.start_seconds is None else job.start_seconds for job in jobs]
    latest = np.maximum.accumulate([np.inf if at is None else at for at in left])
    oldest = np.array([*(job.arrival_seconds for job in jobs), np.inf])[np.searchsorted(latest, times, side="right")]
    columns = {
        "jobs_waiting": present - running,
        "jobs_running": running,
        "wait_seconds_mean": sums[started] / np.maximum(started, 1),
        "wait_seconds_oldest": np.maximum(times - oldest, 0).round(2),
    }
    return {
        at: replace(sample, measures={**sample.measures, **{name: float(one[place]) for name, one in columns.items()}})
        for place, (at, sample) in enumerate(samples.items())
    }


def wait_metrics(labels: ArmLabels, result: RunResult) -> MetricsSnapshot:
    """Return the distribution of the waits until the first start, and the statistics of the recorded ones."""
    jobs = measured_jobs(result)
    waits = [job.start_seconds - job.arrival_seconds for job in jobs if job.start_seconds is not None]
    counts = np.bincount(np.searchsorted(list(WAIT_RANGES.values()), waits), minlength=len(WAIT_RANGES))
    ranges = {**dict(zip(WAIT_RANGES, counts.tolist(), strict=True)), NEVER_STARTED: len(jobs) - len(waits)}
    statistics: dict[Labels, float] = {}
    for origin, values in (("simulated", waits), ("recorded", recorded_waits(result))):
        if values:
            statistics[*labels, origin, "mean"] = float(np.mean(values))
            for name, share in WAIT_QUANTILES.items():
                statistics[*labels, origin, name] = percentile(np.array(values), share)
    return {
        "swarmlab_experiment_wait_seconds": statistics,
        "swarmlab_experiment_jobs_ratio": {
            (*labels, name): count / max(len(jobs), 1) for name, count in ranges.items()
        },
    }
