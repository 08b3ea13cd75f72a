"""What the means of a run can hide: work that was not done, and the delays of each class of jobs.

Both cover all that has arrived, also during the warm-up, and also tasks that are no batch work. Tasks that arrive
together count as one job.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from operator import attrgetter
from typing import Any

import numpy as np
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.laboratory.experiment.meters.job_metrics import NOT_STARTED, TaskTimes, kind_sizes, waiting_work
from swarmlab.laboratory.experiment.meters.size_history import with_work_left
from swarmlab.laboratory.experiment.runs import JobClassResult
from swarmlab.laboratory.traces import ENDLESS, Trace
from swarmlab.laboratory.traces.trace import NO_JOB, factorize
from swarmlab.scheduling.facts.task_states import is_excluded, is_live, is_pending
from swarmlab.scheduling.moves import is_move, predecessor_of

#: Share of the cluster with which a task counts that reserves nothing.
_SMALLEST_SHARE = 1e-9
#: Limits between the classes by running time, and their words.
_LENGTH_LIMITS = (api.MINUTE, 10 * api.MINUTE, api.HOUR, 6 * api.HOUR, 24 * api.HOUR)
_LENGTHS = ("up to 1 minute", "1 to 10 minutes", "10 to 60 minutes", "1 to 6 hours", "6 to 24 hours", "over a day")
#: {resource: (its word, its unit)} of the classes by size.
_SIZES = {"cpus": ("CPUs", 1), "gpu": ("GPUs", 1), "memory": ("GiB", 1 << 30)}


def unfinished_metrics(
    trace: Trace, times: TaskTimes, capacity: Mapping[str, float], now: api.Duration, *, is_cut: bool
) -> dict[str, float]:
    """Return `unfinished`, and `unfinished_work` if there are tasks that end and are no replicas.

    A task that runs at `now` counts as done, unless the run `is_cut` and the task is batch work.
    """
    tasks = np.flatnonzero(trace.at <= now)
    if not len(tasks):
        return {}
    lifetime, left = np.maximum(trace.lifetime[tasks], 1), _time_left(trace, times, now, is_cut=is_cut)[tasks]
    first = np.flatnonzero(np.diff(trace.batch[tasks], prepend=-1))
    metrics = {"unfinished": float((np.maximum.reduceat(left, first) > 0).mean())}
    shares = np.full(len(trace.kinds), _SMALLEST_SHARE)
    for name, sizes in kind_sizes(trace, capacity).items():
        shares = np.maximum(shares, sizes / capacity[name])
    shares[[kind.service for kind in trace.kinds]] = 0.0
    weights = shares[trace.kind[tasks]] * (trace.lifetime[tasks] != ENDLESS)
    if weights.any():
        metrics["unfinished_work"] = float((weights * left).sum() / (weights * lifetime).sum())
    return metrics


def _time_left(trace: Trace, times: TaskTimes, now: api.Duration, *, is_cut: bool) -> NDArray[np.int64]:
    """Return the running time of each task that counts as not done. That of a waiting task is at least 1."""
    is_waiting = np.where(times.is_work, times.ends, times.starts) == NOT_STARTED
    at_best = np.round((times.ends - now) * times.pace).astype(np.int64)
    ahead = with_work_left(np.clip(at_best, 0, np.maximum(trace.lifetime, 1)), times.sizes) * is_cut
    return np.where(is_waiting, np.maximum(waiting_work(times), 1), ahead)


def unserved_share(trace: Trace, times: TaskTimes, now: api.Duration, boot_time: int, *, is_cut: bool) -> float:
    """Return `unserved_time`: the share of their time until `now` that tasks without a job lost by late starts.

    Such a task is not `unfinished` once it has started, however late. A wait for one boot and a minute is no loss. Nor
    is any wait of a finite task, unless the run `is_cut`: it runs to its end, or is `unfinished`.
    """
    lifetime = np.where(trace.lifetime == ENDLESS, now, trace.lifetime) * (trace.job == NO_JOB)
    wanted = np.clip(now - trace.at - boot_time - api.MINUTE, 0, lifetime).astype(np.float64)
    runs_on = (trace.lifetime != ENDLESS) & (not is_cut)
    served = np.where(times.starts == NOT_STARTED, 0, now - times.starts)
    return float(np.maximum(wanted - served, 0)[~runs_on].sum() / max(np.where(runs_on, lifetime, wanted).sum(), 1))


def pending_share(tasks: Iterable[api.Task]) -> float:
    """Return `unfinished` for a run without a trace: the share of the live tasks that have no node.

    Both tasks of a move count as one, which has a node.
    """
    live = {task.id: task for task in tasks if is_live(task) and not is_excluded(task)}
    doubles = sum(is_move(task) and predecessor_of(task) in live for task in live.values())
    pending = sum(is_pending(task) and not is_move(task) for task in live.values())
    return pending / max(len(live) - doubles, 1)


def class_results(
    trace: Trace,
    times: TaskTimes,
    capacity: Mapping[str, float],
    warmup: api.Duration,
    now: api.Duration,
    *,
    is_cut: bool,
) -> tuple[JobClassResult, ...]:
    """Return the delays by size, running time, service, queue, priority and user, where the jobs differ in these."""
    tasks = np.flatnonzero((trace.at <= now) & (times.is_work | (times.starts != NOT_STARTED)))
    first = np.flatnonzero(np.diff(trace.batch[tasks], prepend=-1))
    is_work, ends, arrival = times.is_work[tasks], times.ends[tasks], trace.at[tasks]
    lifetime = np.where(is_work, trace.lifetime[tasks], 0)
    # The start from which an undisturbed task would have had the same end.
    until = times.waited_until(tasks, now)
    late_start = np.where(is_work, np.where(ends == NOT_STARTED, until, ends - lifetime), times.starts[tasks])
    delay, running = (np.maximum.reduceat(one, first) for one in (np.maximum(late_start - arrival, 0), lifetime))
    left = np.maximum.reduceat(np.minimum(_time_left(trace, times, now, is_cut=is_cut)[tasks], lifetime), first)
    noun = "jobs" if trace.jobs else "tasks"

    def split(by: str, keys: NDArray[Any], describe: Callable[[Any], str]) -> Iterator[JobClassResult]:
        values, codes, counts = np.unique(keys, return_inverse=True, return_counts=True)
        if len(values) > 1:
            sums = ((np.bincount(codes, column) / 1e9).tolist() for column in (delay, running, left))
            for value, count, *seconds in zip(values.tolist(), counts.tolist(), *sums, strict=True):
                if text := describe(value):
                    yield JobClassResult(f"{noun} {text}", by, count, *seconds)

    def split_by_size(word: str, sizes: NDArray[np.float64]) -> Iterator[JobClassResult]:
        powers = np.floor(np.log2(np.maximum(np.add.reduceat(sizes, first).round(6), 1.0))).astype(np.int64)
        return split(
            "size", powers, lambda n: (f"of {2**n:,} to" if n > 0 else "of") + f" under {2 ** (n + 1):,} {word}"
        )

    def split_by_name(word: str, names: Iterable[object], rows: NDArray[Any]) -> Iterator[JobClassResult]:
        codes, texts = factorize([*names, ""])  # The last entry is that of `NO_JOB`.
        return split(word, codes[rows[tasks][first]], lambda n: f"of {word} {texts[n]}" if texts[n] != "" else "")

    classes: list[JobClassResult] = []
    sizes = kind_sizes(trace, capacity)
    for name, (word, unit) in _SIZES.items():
        if name in sizes:
            classes += split_by_size(word, sizes[name][trace.kind[tasks]] / unit)
    lengths = np.where(running > 0, np.searchsorted(_LENGTH_LIMITS, running), -1)
    classes += split("length", lengths, lambda n: f"that run for {_LENGTHS[n]}" if n >= 0 else "")
    classes += split("arrival", arrival[first] < warmup, lambda is_early: "of the warm-up" if is_early else "")
    classes += split_by_name("service", [kind.name if kind.service else "" for kind in trace.kinds], trace.kind)
    for word in ("queue", "priority", "user") if trace.jobs else ():
        classes += split_by_name(word, map(attrgetter(word), trace.jobs), trace.job)
    if any(map(attrgetter("details.account"), trace.jobs)):
        classes += split_by_name("account", map(attrgetter("details.account"), trace.jobs), trace.job)
    return tuple(classes)
