"""Elastic jobs during a run: their sizes, their speeds, and the cost of their resizes. Both players use it."""

from collections.abc import Mapping, Sequence
from functools import cache

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.framework.component.virtual_time import EPOCH
from swarmlab.laboratory.experiment.meters.repacking import empty_view
from swarmlab.laboratory.experiment.meters.size_history import SizeHistory
from swarmlab.laboratory.experiment.players.trace_objects import fill_nodes, job_labels, take_nodes, to_placed_job
from swarmlab.laboratory.experiment.players.work_progress import WorkProgress
from swarmlab.laboratory.traces import Trace
from swarmlab.laboratory.traces.task_labels import to_labeled_kind
from swarmlab.laboratory.traces.trace import LONGEST, with_columns
from swarmlab.plugin_host.calls.circuit_breaker import InvalidResult
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.queues.job_sizes import SizeLimits, SizeModel


class ElasticJobs(SizeModel):
    """Limits and speeds of the elastic jobs of a trace. `tasks` has the tasks of each in the trace."""

    def __init__(self, trace: Trace, tasks: Mapping[int, range], nodes: Sequence[api.Node], host: Host) -> None:
        self.trace, self.tasks, self._host = trace, tasks, host
        self._numbers = {trace.jobs[job].name: job for job in tasks}
        empty = empty_view(nodes, (), host, EPOCH)
        self._fill_nodes = cache(lambda kind: fill_nodes(empty, nodes, trace.kinds[kind]))

    def limits(self, job: str) -> SizeLimits | None:
        if job not in self._numbers:
            return None
        own = self.trace.jobs[self._numbers[job]]
        return SizeLimits(own.min_size, own.max_size, own.resize_cost)

    def speed(self, job: str, size: int) -> float:
        limits = self.limits(job)
        if limits is None or not limits.least <= size <= limits.most:
            raise InvalidResult(f"gives the job {job!r} the size {size}, wanted: an elastic job and one of its sizes")
        number = self._numbers[job]
        return self.speed_when_alone(number, self.tasks[number], size)

    def speed_when_alone(self, job: int, tasks: range, size: int) -> float:
        """Return the speed of any job that fills the empty nodes in their order."""
        if not self._host.hooks.speeds:
            return size / len(tasks)
        own, kind = self.trace.jobs[job], self.trace.kind.item(tasks[0])
        nodes = take_nodes(self._fill_nodes(kind), size)
        labels = job_labels(to_labeled_kind(self.trace, tasks[0]), own)
        return self._host.speed(to_placed_job(own, labels, nodes, len(tasks)))

    def shrink_oversized(self) -> tuple[Trace, list[str]]:
        """Return the trace and a note, after each job that fits only with fewer tasks has got the most that fit.

        Its run time and its request grow by the model of speeds, so that its work stays the same.
        """
        trace, names = self.trace, []
        keeps, lifetimes, jobs = np.ones(len(trace), np.bool_), trace.lifetime.copy(), list(trace.jobs)
        for number, tasks in self.tasks.items():
            job, size = jobs[number], self._count_room(tasks)
            if job.min_size <= size < len(tasks):
                factor = self.speed_when_alone(number, tasks[:size], size) / self.speed_when_alone(number, tasks, size)
                keeps[tasks[size:]] = False
                lifetimes[tasks] = min(max(round(lifetimes.item(tasks[0]) * factor), 1), LONGEST)
                jobs[number] = replace(job, requested=min(round(job.requested * factor), LONGEST))
                names.append(job.name)
        if not names:
            return trace, []
        note = "Elastic jobs that do not fit at their count, and get the largest one that fits and a longer run"
        trace = with_columns(trace, tasks=np.flatnonzero(keeps), lifetime=lifetimes[keeps], jobs=jobs)
        return trace, [f"{note}: {len(names):,}; the first is {names[0]}"]

    def _count_room(self, tasks: range) -> int:
        """Return how many such tasks the empty nodes can hold."""
        return sum(node.tasks for node in self._fill_nodes(self.trace.kind.item(tasks[0])))

    def is_size_ignored(self, rejected: NDArray[np.bool_]) -> bool:
        """Return whether the model of speeds lets all jobs shrink for free, as one for rigid jobs does."""
        jobs = [self.trace.jobs[job] for job, tasks in self.tasks.items() if not rejected[tasks[0]]]
        jobs = [job for job in jobs if job.min_size < job.max_size]
        return bool(jobs) and all(
            self.speed(job.name, job.min_size) >= self.speed(job.name, job.min_size + 1) for job in jobs
        )

    def shortest_lifetimes(self, best_times: NDArray[np.int64], rejected: NDArray[np.bool_]) -> NDArray[np.int64]:
        """Return the best time of each task, at the largest size of its job if that is faster."""
        lifetimes = best_times.copy()
        for job, tasks in self.tasks.items():
            if not rejected[tasks[0]] and (room := self._count_room(tasks)):
                speed = self.speed_when_alone(job, tasks, min(self.trace.jobs[job].max_size, room))
                lifetimes[tasks] = max(int(min(self.trace.lifetime[tasks[0]] / speed, best_times[tasks[0]])), 1)
        return lifetimes


class ElasticProgress:
    """Records the sizes of elastic jobs. At any size, their tasks in the trace have the progress."""

    def __init__(self, jobs: ElasticJobs, progress: WorkProgress) -> None:
        self._jobs, self._progress, self._histories = jobs, progress, progress.times.sizes
        self._histories |= {job: SizeHistory(tasks) for job, tasks in jobs.tasks.items()}
        #: {job: the time that it had run at its latest resize}
        self._resized_after: dict[int, int] = {}

    def stop_for_resize(self, job: int, now: int) -> None:
        """Record that a job saves its progress, to go on at once at another size or on other nodes."""
        self._progress.stop(self._jobs.tasks[job], now, is_preemption=False, is_resize=True)
        self._add_resize(job)

    def start(self, job: int, now: int, size: int, speed: float) -> int:
        """Record that a job runs from now on. Return the time until its end."""
        sizes = self._histories[job].sizes
        if sizes and size != next(reversed(sizes.values())):
            self._add_resize(job)  # A preemption in between does not avoid the cost.
        sizes[now] = size
        return max(self._progress.start(task, now, speed) for task in self._jobs.tasks[job])

    def _add_resize(self, job: int) -> None:
        tasks = self._jobs.tasks[job]
        ran = self._progress.times.held.item(tasks[0])
        if ran != self._resized_after.get(job, 0):
            self._resized_after[job] = ran
            self._histories[job].resizes += 1
            self._progress.add_pause(tasks, self._jobs.trace.jobs[job].resize_cost)
