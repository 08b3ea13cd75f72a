"""Metrics of batch work, and the result of each job and user.

A job, or another batch of tasks that end, is one unit of work. Source of its slowdown: Feitelson et al., "Theory and
Practice in Parallel Job Scheduling", JSSPP 1997. The lifetimes of a trace here are those on the fastest machine.
"""

from collections.abc import Iterable, Mapping, Sequence
from itertools import repeat
from operator import attrgetter
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.framework.metrics.quality import percentile
from swarmlab.laboratory.experiment.meters.size_history import SizeHistory, size_metrics, with_sizes, with_work_left
from swarmlab.laboratory.experiment.runs import UserResult
from swarmlab.laboratory.traces import ENDLESS, Trace
from swarmlab.laboratory.traces.trace import NO_JOB, amounts, factorize
from swarmlab.plugin import JobPeriod, JobResult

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
    #: Its latest start; `NOT_STARTED` while it waits.
    since: NDArray[np.int64]
    #: Time that it ran before its stops, and running time that these have added.
    held: NDArray[np.int64]
    lost: NDArray[np.int64]
    #: Not a column: (job, start, stop) of each period that a preemption, a resize or a loss has ended.
    stopped: list[tuple[int, int, int]]
    #: Not a column: {elastic job: its sizes}
    sizes: dict[int, SizeHistory]
    #: When it was cancelled while it waited; otherwise `NOT_STARTED`.
    cancelled: NDArray[np.int64]
    #: Not a column: {job: when it entered the queue, or None}. Other jobs did so at their arrival.
    eligible: dict[int, int | None]
    #: At the end of the run: the time of its work at the speeds that it got, and its latest speed over its best one.
    run_times: NDArray[np.int64]
    pace: NDArray[np.float64]

    def waited_until(self, tasks: NDArray[np.intp], now: int) -> NDArray[np.int64]:
        """Return when each task counts as started if it does not run: at its cancellation, otherwise now."""
        return np.where(self.cancelled[tasks] == NOT_STARTED, now, self.cancelled[tasks])


class _WorkTimes(NamedTuple):
    """Columns with an entry for each job or other batch that the metrics cover."""

    #: Their tasks, and the place of each one's first task among these.
    tasks: NDArray[np.intp]
    first: NDArray[np.intp]
    arrival: NDArray[np.int64]
    wait: NDArray[np.int64]
    end: NDArray[np.int64]
    slowdown: NDArray[np.float64]


def _work_times(trace: Trace, times: TaskTimes, warmup: api.Duration, now: api.Duration) -> _WorkTimes:
    tasks = np.flatnonzero(times.is_work & (trace.at >= warmup) & (trace.at <= now))
    lifetime, starts, ends = trace.lifetime[tasks], times.starts[tasks], times.ends[tasks]
    first = np.flatnonzero(np.diff(trace.batch[tasks], prepend=-1))
    arrival = trace.at[tasks][first]
    until = times.waited_until(tasks, now)
    end = np.maximum.reduceat(np.where(ends == NOT_STARTED, until + lifetime, ends), first)
    wait = np.maximum.reduceat(np.where(starts == NOT_STARTED, until, starts), first) - arrival
    slowdown = np.maximum((end - arrival) / np.maximum(np.maximum.reduceat(lifetime, first), SHORTEST), 1.0)
    return _WorkTimes(tasks, first, arrival, wait, end, slowdown)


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
    work = _work_times(trace, times, warmup, now)
    tasks = work.tasks
    if not len(tasks):
        return {}
    completion = work.end - work.arrival
    makespan = int(work.end.max() - work.arrival.min())
    found = {
        "completion_seconds_mean": float(completion.mean()) / 1e9,
        "completion_seconds_p99": percentile(completion / 1e9, 0.99),
        "slowdown_mean": float(work.slowdown.mean()),
        "makespan_seconds": makespan / 1e9,
    }
    if trace.jobs:
        found |= {"wait_seconds_mean": float(work.wait.mean()) / 1e9, "wait_seconds_max": int(work.wait.max()) / 1e9}
        since = times.since[tasks]
        idle = (
            np.where(since == NOT_STARTED, times.waited_until(tasks, now), since) - trace.at[tasks] - times.held[tasks]
        )
        queued = np.maximum.reduceat(idle, work.first) / 1e9
        found |= {"queued_seconds_mean": float(queued.mean()), "queued_seconds_max": float(queued.max())}
        found["preemptions"] = float(np.maximum.reduceat(times.preemptions[tasks], work.first).sum())
    if times.sizes:
        found |= size_metrics(times.sizes, tasks, trace.lifetime) | _pending_metrics(trace, times, warmup, now)
    durations, lost, undone = (
        np.bincount(trace.kind[tasks], weights=column[tasks], minlength=len(trace.kinds))
        for column in (
            with_sizes(times.run_times, times.sizes, lambda one: one.used + (one.ahead or one.left * len(one.tasks))),
            with_sizes(times.lost, times.sizes, lambda one: one.held - one.used),
            waiting_work(times),
        )
    )
    for name, sizes in kind_sizes(trace, capacity).items():
        if (used := float(np.dot(durations, sizes))) and makespan:
            word = "cpu" if name == "cpus" else name
            found[f"use_{word}"] = (used - float(np.dot(undone, sizes))) / capacity[name] / makespan
            if trace.jobs:
                found[f"lost_work_{word}"] = float(np.dot(lost, sizes)) / used
    return found


def _pending_metrics(trace: Trace, times: TaskTimes, warmup: api.Duration, now: api.Duration) -> dict[str, float]:
    """Return the metrics of the first starts of the workload's tasks. Those that resizes create would dilute them."""
    is_rejected = (trace.job != NO_JOB) & (trace.lifetime != ENDLESS) & ~times.is_work
    tasks = (trace.at >= warmup) & (trace.at <= now) & ~is_rejected & (times.cancelled == NOT_STARTED)
    waits = (np.where(times.starts == NOT_STARTED, now, times.starts) - trace.at)[tasks] / 1e9
    is_waiting = np.where(times.is_work, times.ends, times.starts)[tasks] == NOT_STARTED
    quantiles = {f"pending_seconds_p{share}": percentile(waits, share / 100) for share in (50, 90, 99)}
    return {
        **quantiles,
        "unplaced": int(is_waiting.sum()) / max(len(waits), 1),
        "placed": float(np.count_nonzero(times.starts >= warmup)),
    }


def waiting_work(times: TaskTimes) -> NDArray[np.int64]:
    """Return the part of its lifetime that each task with an end still has to run if it waits; otherwise 0."""
    done = np.clip(times.held - times.lost, 0, times.run_times)
    return np.where(times.ends == NOT_STARTED, with_work_left(times.run_times - done, times.sizes), 0)


def kind_sizes(trace: Trace, capacity: Mapping[str, float]) -> dict[str, NDArray[np.float64]]:
    """Return {resource of the machines: amount of each kind of task}."""
    requests = [amounts(kind.resources) for kind in trace.kinds]
    return {name: np.array([one.get(name, 0.0) for one in requests]) for name, total in capacity.items() if total}


def user_results(
    trace: Trace, times: TaskTimes, capacity: Mapping[str, float], warmup: api.Duration, now: api.Duration
) -> tuple[UserResult, ...]:
    """Return the result of each user, for the same jobs and arguments as `job_metrics`."""
    if not any(job.user for job in trace.jobs):
        return ()
    # The last entry is that of `NO_JOB`.
    of_job, names = factorize([*(job.user for job in trace.jobs), ""])
    work = _work_times(trace, times, warmup, now)
    of_task = of_job[trace.job[work.tasks]]
    user = of_task[work.first]
    running = np.where(times.since == NOT_STARTED, 0, np.minimum(times.ends, now) - times.since)
    held = with_sizes(times.held + running, times.sizes, lambda one: one.held)[work.tasks]
    share_time = np.zeros(len(names))
    for name, sizes in kind_sizes(trace, capacity).items():
        own = np.bincount(of_task, held * sizes[trace.kind[work.tasks]], len(names))
        share_time = np.maximum(share_time, own / capacity[name])
    found = []
    order = np.argsort(user, kind="stable")
    for jobs in np.split(order, np.flatnonzero(np.diff(user[order])) + 1):
        if len(jobs) and (name := names[user[jobs[0]]]):
            # Length of the union of the times from arrival to end. The jobs are in the order of their arrivals.
            reach = np.maximum.accumulate(np.minimum(work.end[jobs], now))
            active = int((reach - np.maximum(work.arrival[jobs], np.append(0, reach[:-1]))).sum())
            wait, slowdown = float(work.wait[jobs].mean()) / 1e9, float(work.slowdown[jobs].mean())
            found.append(UserResult(name, len(jobs), wait, slowdown, float(share_time[user[jobs[0]]]) / max(active, 1)))
    return tuple(sorted(found))


def user_metrics(users: Sequence[UserResult]) -> dict[str, float]:
    """Return the metrics of the users who fare worst; empty without users."""
    if not users:
        return {}
    slowdown, share = max(user.slowdown_mean for user in users), min(user.share for user in users)
    return {"slowdown_user_max": slowdown, "share_user_min": share}


def count_waiting(trace: Trace, times: TaskTimes, now: api.Duration) -> int:
    """Return the number of jobs and other batches with a task that waits at `now`."""
    waits = (times.ends == NOT_STARTED) & (times.cancelled == NOT_STARTED)
    return len(np.unique(trace.batch[times.is_work & waits & (trace.at <= now)]))


def job_results(
    trace: Trace, times: TaskTimes, now: api.Duration, nodes: Sequence[str]
) -> tuple[tuple[JobResult, ...], tuple[JobPeriod, ...]]:
    """Return the result of each job that has arrived by `now`, and their periods. `nodes` are those of each job."""
    tasks = np.flatnonzero((trace.job != NO_JOB) & (trace.at <= now))
    first = np.flatnonzero(np.diff(trace.job[tasks], prepend=NO_JOB))
    # Jobs are in the order of their arrivals, so these are the first ones.
    jobs, kinds = trace.jobs[: len(first)], trace.kind[tasks]
    sizes = [amounts(kind.resources) for kind in trace.kinds]
    task_cpus = np.array([kind.resources.nano_cpus for kind in trace.kinds], np.int64)[kinds]
    task_gpus = np.array([size.get("gpu", 0) + size.get("gpu_any", 0) / 1000 for size in sizes], np.float64)[kinds]
    cpus, gpus = np.add.reduceat(task_cpus, first) / 1e9, np.add.reduceat(task_gpus, first).round(3)
    starts, since, last, restarts, preemptions, lost = (
        np.maximum.reduceat(column[tasks], first)
        for column in (times.starts, times.since, times.ends, times.restarts, times.preemptions, times.lost)
    )
    is_running = np.minimum.reduceat(times.since[tasks], first) != NOT_STARTED  # Or it has ended.
    has_ended = (last <= now) & (np.minimum.reduceat(times.ends[tasks], first) != NOT_STARTED)
    lifetimes = times.run_times[tasks]
    counts = np.diff(first, append=len(tasks))
    resizes, mean_sizes = [0] * len(jobs), _share_equal(np.where(starts == NOT_STARTED, 0.0, counts))
    for place, history in times.sizes.items():
        if place < len(jobs):
            resizes[place], mean_sizes[place] = history.resizes, round(history.held / max(history.ran, 1), 3)
    eligible, cancelled = trace.at[tasks][first], times.cancelled[tasks][first]
    eligible[list(times.eligible)] = [NOT_STARTED if at is None else at for at in times.eligible.values()]
    arrivals = (trace.at[tasks][first] / 1e9).tolist()
    results = _to_rows(
        JobResult,
        *(map(attrgetter(name), jobs) for name in ("name", "user", "queue", "priority")),
        counts.tolist(),
        _share_equal(cpus),
        _share_equal(gpus),
        [job.requested / 1e9 if job.requested else None for job in jobs],
        arrivals,
        _to_seconds(starts, starts != NOT_STARTED),
        _to_seconds(last, has_ended),
        restarts.tolist(),
        preemptions.tolist(),
        _share_equal(lost / 1e9),
        _to_seconds(np.maximum.reduceat(lifetimes, first), np.logical_and.reduceat(lifetimes != ENDLESS, first)),
        _to_seconds(starts - trace.at[tasks][first], starts != NOT_STARTED),
        [None if job.recorded_wait is None else job.recorded_wait / 1e9 for job in jobs],
        nodes[: len(jobs)],
        resizes,
        mean_sizes,
        *(map(attrgetter(name), jobs) for name in ("details.account", "details.qos")),
        _to_seconds(eligible, eligible != NOT_STARTED) if times.eligible else arrivals,
        _to_seconds(cancelled, cancelled != NOT_STARTED),
    )
    latest = np.column_stack((np.arange(len(first)), since, np.where(has_ended, last, now)))[is_running]
    rows = np.concatenate((np.array(times.stopped, np.int64).reshape(-1, 3), latest))
    job, start, end = rows[np.lexsort((rows[:, 0], rows[:, 1]))].T
    held = cpus[job], gpus[job]
    for row in np.flatnonzero(np.isin(job, list(times.sizes))).tolist():
        history = times.sizes[job.item(row)]
        for column in held:
            column[row] = round(column.item(row) * history.sizes[start.item(row)] / len(history.tasks), 9)
    names = [jobs[place].name for place in job.tolist()]
    return results, _to_rows(JobPeriod, names, *map(_share_equal, held), (start / 1e9).tolist(), (end / 1e9).tolist())


def _to_rows[Row: (JobResult, JobPeriod)](kind: type[Row], *columns: Iterable[object]) -> tuple[Row, ...]:
    """Return the rows of columns, one for each field. The constructor of a named tuple takes twice as long."""
    assert len(columns) == len(kind._fields)
    return tuple(map(tuple.__new__, repeat(kind), zip(*columns, strict=True)))


def _share_equal(column: NDArray[np.float64]) -> list[float]:
    """Return a column with few different values as a list in which equal ones are one object."""
    values, places = np.unique(column, return_inverse=True)
    return list(map(values.tolist().__getitem__, places.tolist()))


def _to_seconds(nanoseconds: NDArray[np.int64], is_known: NDArray[np.bool_]) -> list[float | None]:
    if not is_known.any():
        return [None] * len(is_known)
    seconds: list[float | None] = (nanoseconds / 1e9).tolist()
    for row in np.flatnonzero(~is_known).tolist():
        seconds[row] = None
    return seconds
