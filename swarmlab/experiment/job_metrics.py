"""Metrics of batch work, and the result of each job.

A job, or another batch of tasks that end, is one unit of work. Source of its slowdown: Feitelson et al., "Theory and
Practice in Parallel Job Scheduling", JSSPP 1997.
"""

from collections.abc import Mapping
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.experiment.runs import JobResult
from swarmlab.metrics.quality import percentile
from swarmlab.traces import Trace
from swarmlab.traces.trace import amounts, job_bounds

#: First words of the metrics of batch work.
JOB_METRICS = ("completion", "slowdown", "makespan", "use", "wait", "preemptions")
#: Shorter jobs count as this long in the slowdown, which they would dominate otherwise.
SHORTEST = 10 * api.SECOND
#: Value for tasks that have not started.
NOT_STARTED = -1


class TaskTimes(NamedTuple):
    """Columns with an entry for each task of a trace. Times count from the start of the run."""

    #: Whether the metrics cover it: it ends, is no replica of a service, and fits on the machines.
    is_work: NDArray[np.bool_]
    #: Its first start, or `NOT_STARTED`.
    starts: NDArray[np.int64]
    #: Its end, which may lie ahead; `NOT_STARTED` while it waits, or if it has none.
    ends: NDArray[np.int64]
    #: How often it was created again, after a loss and after a preemption.
    restarts: NDArray[np.int32]
    preemptions: NDArray[np.int32]


def job_metrics(
    trace: Trace, times: TaskTimes, capacity: Mapping[str, float], warmup: api.Duration, now: api.Duration
) -> dict[str, float]:
    """Return the metrics of the work that arrived from `warmup` until `now`; empty if there is none.

    Args:
        trace: The workload.
        times: Starts and ends. A task that waits counts as if it started at `now`.
        capacity: {resource: amount of all machines}
        warmup: Duration at the start that is not measured.
        now: End of the run.
    """
    tasks = np.flatnonzero(times.is_work & (trace.at >= warmup) & (trace.at <= now))
    if not len(tasks):
        return {}
    lifetime, starts, ends = trace.lifetime[tasks], times.starts[tasks], times.ends[tasks]
    first = np.flatnonzero(np.diff(trace.batch[tasks], prepend=-1))
    arrival = trace.at[tasks][first]
    end = np.maximum.reduceat(np.where(ends == NOT_STARTED, now + lifetime, ends), first)
    completion = end - arrival
    slowdown = np.maximum(completion / np.maximum(np.maximum.reduceat(lifetime, first), SHORTEST), 1.0)
    makespan = int(end.max() - arrival.min())
    found = {
        "completion_seconds_mean": float(completion.mean()) / 1e9,
        "completion_seconds_p99": percentile(completion / 1e9, 0.99),
        "slowdown_mean": float(slowdown.mean()),
        "makespan_seconds": makespan / 1e9,
    }
    if trace.jobs:
        waits = np.maximum.reduceat(np.where(starts == NOT_STARTED, now, starts), first) - arrival
        found |= {"wait_seconds_mean": float(waits.mean()) / 1e9, "wait_seconds_max": int(waits.max()) / 1e9}
        found["preemptions"] = float(np.maximum.reduceat(times.preemptions[tasks], first).sum())
        users = [trace.jobs[job].user if job >= 0 else "" for job in trace.job[tasks][first].tolist()]
        if any(users):
            names, user = np.unique(users, return_inverse=True)
            means = np.bincount(user, weights=slowdown) / np.bincount(user)
            found["slowdown_user_max"] = float(means[names != ""].max())
    durations = np.bincount(trace.kind[tasks], weights=lifetime, minlength=len(trace.kinds))
    requests = [amounts(kind.resources) for kind in trace.kinds]
    for name, total in capacity.items():
        used = float(np.dot(durations, [request.get(name, 0.0) for request in requests]))
        if used and total and makespan:
            found[f"use_{'cpu' if name == 'cpus' else name}"] = used / total / makespan
    return found


def count_waiting(trace: Trace, times: TaskTimes, now: api.Duration) -> int:
    """Return the number of jobs and other batches with a task that waits at `now`."""
    return len(np.unique(trace.batch[times.is_work & (times.ends == NOT_STARTED) & (trace.at <= now)]))


def job_results(trace: Trace, times: TaskTimes, now: api.Duration) -> tuple[JobResult, ...]:
    """Return the result of each job that has arrived by `now`."""
    sizes = [amounts(kind.resources) for kind in trace.kinds]
    cpus = [kind.resources.nano_cpus for kind in trace.kinds]
    gpus = [size.get("gpu", 0) + size.get("gpu_any", 0) / 1000 for size in sizes]
    columns = (trace.kind, trace.at, times.starts, times.ends, times.restarts, times.preemptions)
    kinds, arrivals, starts, ends, restarts, preemptions = (column.tolist() for column in columns)
    firsts, afters = job_bounds(trace)
    return tuple(
        JobResult(
            job=job.name,
            user=job.user,
            queue=job.queue,
            priority=job.priority,
            tasks=after - first,
            cpus=sum(map(cpus.__getitem__, kinds[first:after])) / 1e9,
            gpus=round(sum(map(gpus.__getitem__, kinds[first:after])), 3),
            requested_seconds=job.requested / 1e9 if job.requested else None,
            arrival_seconds=arrivals[first] / 1e9,
            start_seconds=None if starts[first] == NOT_STARTED else starts[first] / 1e9,
            end_seconds=last / 1e9 if (last := max(ends[first:after])) <= now and min(ends[first:after]) >= 0 else None,
            restarts=max(restarts[first:after]),
            preemptions=max(preemptions[first:after]),
        )
        for job, first, after in zip(trace.jobs, firsts.tolist(), afters.tolist(), strict=True)
        if arrivals[first] <= now
    )
