"""Adds the results of batch work to those of a run: completion times, jobs, users, and notes about them."""

from collections import Counter
from collections.abc import Iterator

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.job_details import NODE_SHARES
from swarmlab.control_plane.virtual.simulation import ObservedCluster
from swarmlab.laboratory.experiment.meters.job_metrics import (
    NOT_STARTED,
    TaskTimes,
    count_waiting,
    job_metrics,
    job_results,
    user_metrics,
    user_results,
)
from swarmlab.laboratory.experiment.meters.job_outcomes import class_results, unfinished_metrics
from swarmlab.laboratory.experiment.meters.measures import MAKESPAN, Period
from swarmlab.laboratory.experiment.meters.meter import Meter
from swarmlab.laboratory.experiment.players.work_progress import WorkProgress
from swarmlab.laboratory.experiment.run_notes import list_queue_notes
from swarmlab.laboratory.experiment.runs import Run, RunResult
from swarmlab.laboratory.traces import Trace
from swarmlab.laboratory.traces.notes import NoteCode, to_notes
from swarmlab.laboratory.traces.trace import amounts


class WorkMeter(Meter):
    """Reads the starts and ends that the player has recorded. The lifetimes of `trace` are the best times."""

    period = Period.STARTS

    def __init__(self, trace: Trace, cluster: ObservedCluster, progress: WorkProgress) -> None:
        self._trace, self._cluster, self._progress = trace, cluster, progress

    def finish(self, result: RunResult) -> RunResult:
        trace, host, progress, now = self._trace, self._cluster.host, self._progress, result.ends[self.period]
        notes = [*list_queue_notes(host), *to_notes(NoteCode.RUN, host.failed_observers.values())]
        progress.close(now, trace.lifetime)
        jobs, periods = job_results(trace, progress.times, now, progress.job_nodes)
        if waiting := count_waiting(trace, progress.times, now):
            has_ended = result.done < 1 or now == result.run.horizon
            notes += to_notes(NoteCode.METRIC, _describe_waiting(trace, waiting, has_ended=has_ended))
        notes += to_notes(NoteCode.METRIC, _describe_stops(result.run, trace, progress.times))
        return self._with_metrics(replace(result, jobs=jobs, periods=periods).with_notes(after=notes), now)

    def _with_metrics(self, result: RunResult, now: api.Duration) -> RunResult:
        trace, times, warmup = self._trace, self._progress.times, result.run.warmup
        is_cut = bool(result.run.horizon) or result.done < 1
        capacity: Counter[str] = Counter()
        for node in self._cluster.view.nodes():
            if node.description is not None and node.description.resources is not None:
                capacity.update(amounts(node.description.resources))
        del capacity[NODE_SHARES]
        metrics = dict(result.metrics)
        if times.sizes:
            del metrics["disruption"]  # It counts tasks, of which a queue can make any number.
        users = user_results(trace, times, capacity, warmup, now)
        metrics |= job_metrics(trace, times, capacity, warmup, now)
        metrics |= unfinished_metrics(trace, times, capacity, now, is_cut=is_cut)
        metrics |= user_metrics(users)
        classes = class_results(trace, times, capacity, warmup, now, is_cut=is_cut)
        is_open = ((times.ends == NOT_STARTED) & (times.cancelled == NOT_STARTED)) | (is_cut & (times.ends > now))
        bounds = (MAKESPAN,) if (is_open & times.is_work & (trace.at >= warmup) & (trace.at <= now)).any() else ()
        return replace(result, metrics=metrics, users=users, classes=classes, lower_bounds=bounds)


def _describe_waiting(trace: Trace, waiting: int, *, has_ended: bool) -> Iterator[str]:
    why = "the run ended" if has_ended else "nothing could start"
    yield (
        f"{'Jobs' if trace.jobs else 'Batches'} that still waited when {why}: {waiting:,}. They count as started "
        "then, so completion, slowdown, makespan and any cost are too low"
    )
    last_events = {event.machine: event.event for event in trace.events}
    down = list(last_events.values()).count("stop")
    if down and not has_ended:
        yield f"Machines that stop and do not return: {down:,}. The transform `failures` repairs none after `span`"


def _describe_stops(run: Run, trace: Trace, times: TaskTimes) -> Iterator[str]:
    """Yield how cancellations, preemptions and resizes count."""
    if cancelled := len(np.unique(trace.job[times.cancelled >= 0])):
        yield (
            f"Jobs that were cancelled while they waited: {cancelled:,}. They count as unfinished, and in the means as "
            "started then"
        )
    if times.preemptions.any() and not any(run.preemption_cost) and not run.checkpoint:
        yield "Preempted jobs lose no time here; --preemption-cost adds some"
    has_resizes = any(history.resizes for history in times.sizes.values())
    if has_resizes and not any(job.resize_cost for job in trace.jobs):
        yield "Resized jobs lose no time here; the column resize_cost or `| elastic:cost=30s` adds some"
