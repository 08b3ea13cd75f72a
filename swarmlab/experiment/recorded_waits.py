"""Compares the waits of a run with those that its log has recorded on the real machine."""

from statistics import fmean

from swarmlab.experiment.runs import RunResult
from swarmlab.plugin import JobResult


def measured_jobs(result: RunResult) -> list[JobResult]:
    """Return the jobs that have arrived after the warm-up."""
    warmup = result.run.warmup / 1e9
    return [job for job in result.jobs if job.arrival_seconds >= warmup]


def paired_waits(result: RunResult) -> list[tuple[float, float]]:
    """Return (simulated wait, recorded wait) of the measured jobs that have both."""
    return [
        (job.start_seconds - job.arrival_seconds, job.recorded_wait_seconds)
        for job in measured_jobs(result)
        if job.start_seconds is not None and job.recorded_wait_seconds is not None
    ]


def recorded_metrics(result: RunResult) -> dict[str, float]:
    """Return {metric of waits: its value in the log}; empty if the log has no waits."""
    waits = [recorded for _, recorded in paired_waits(result)]
    return {"wait_seconds_mean": fmean(waits), "wait_seconds_max": max(waits)} if waits else {}


def recorded_wait_notes(result: RunResult) -> list[str]:
    """Return a note with both mean waits, over the same jobs, if the log has waits."""
    pairs = paired_waits(result)
    if not pairs:
        return []
    simulated, recorded = fmean([wait for wait, _ in pairs]), fmean([wait for _, wait in pairs])
    jobs = len(measured_jobs(result))
    part = f", over the {len(pairs):,} of {jobs:,} jobs that have both" if len(pairs) < jobs else ""
    return [f"The mean wait is {simulated:,.0f} s in this run, and {recorded:,.0f} s as recorded in the log{part}"]
