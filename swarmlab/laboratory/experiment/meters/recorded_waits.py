"""Compares the waits of a run with those that its log has recorded on the real machine."""

from collections.abc import Sequence
from statistics import fmean

from swarmlab.laboratory.experiment.runs import RunResult
from swarmlab.plugin import JobResult


def measured_jobs(result: RunResult) -> Sequence[JobResult]:
    """Return the jobs that have arrived after the warm-up."""
    warmup = result.run.warmup / 1e9
    return [job for job in result.jobs if job.arrival_seconds >= warmup] if warmup else result.jobs


def recorded_waits(result: RunResult) -> list[float]:
    """Return the waits in the log of the measured jobs that have started in the run, too."""
    jobs = measured_jobs(result)
    return [wait for job in jobs if (wait := job.recorded_wait_seconds) is not None and job.wait_seconds is not None]


def recorded_metrics(result: RunResult) -> dict[str, float]:
    """Return {metric of waits: its value in the log}; empty if the log has no waits."""
    waits = recorded_waits(result)
    return {"wait_seconds_mean": fmean(waits), "wait_seconds_max": max(waits)} if waits else {}


def recorded_wait_notes(result: RunResult) -> list[str]:
    """Return a note with both mean waits, over the same jobs, if the log has waits."""
    jobs = measured_jobs(result)
    waits = [wait for job in jobs if (wait := job.wait_seconds) is not None and job.recorded_wait_seconds is not None]
    if not waits:
        return []
    simulated, recorded = fmean(waits), fmean(recorded_waits(result))
    part = f", over the {len(waits):,} of {len(jobs):,} jobs that have both" if len(waits) < len(jobs) else ""
    return [f"The mean wait is {simulated:,.0f} s in this run, and {recorded:,.0f} s as recorded in the log{part}"]
