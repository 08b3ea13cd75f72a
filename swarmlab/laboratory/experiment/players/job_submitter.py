"""Passes the jobs of a trace through a `JobGate`, and sends their details to the scheduler."""

from collections.abc import Callable, Iterable

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.api.job_details import NO_DETAILS
from swarmlab.laboratory.experiment.players.job_gate import GateChanges, JobGate
from swarmlab.laboratory.experiment.players.trace_objects import job_labels
from swarmlab.laboratory.experiment.players.work_progress import WorkProgress
from swarmlab.laboratory.traces import Trace
from swarmlab.laboratory.traces.task_labels import to_labeled_kind
from swarmlab.laboratory.traces.trace import amounts, job_bounds
from swarmlab.plugin_host.queues.job_placer import JobState
from swarmlab.plugin_host.queues.job_sizes import SizeLimits


def needs_submitter(trace: Trace) -> bool:
    """Return whether the tasks of a job do not say all about it."""
    return any(job.details != NO_DETAILS or job.cancel_after or job.held_for for job in trace.jobs)


class JobSubmitter:
    """A job gets its tasks only when it becomes eligible. Until then, the store has nothing of it.

    Args:
        trace: The workload.
        rejected: Whether each task can never start.
        progress: Gets the times of the jobs.
        start: Beginning of the run.
        submit: `Scheduler.submit_job`.
    """

    def __init__(
        self,
        trace: Trace,
        rejected: NDArray[np.bool_],
        progress: WorkProgress,
        start: api.Instant,
        submit: Callable[[JobState], None],
    ) -> None:
        self._trace, self._rejected, self._progress = trace, rejected, progress
        self._start, self._submit = start, submit
        self.gate = JobGate(trace.jobs)
        #: The tasks of each job.
        self.tasks = list(map(range, *(column.tolist() for column in job_bounds(trace))))
        sizes = [(kind.resources, amounts(kind.resources)) for kind in trace.kinds]
        units = [(one.nano_cpus, one.memory_bytes, 1000 * by.get("gpu", 0) + by.get("gpu_any", 0)) for one, by in sizes]
        self._units = np.array([tuple(map(int, one)) for one in units], np.int64)
        self._held: dict[int, JobState] = {}

    def advance(self, now: int, arrivals: Iterable[int]) -> GateChanges:
        """Add the jobs that arrive now. Return those whose tasks must be created, or deleted if they have any."""
        new = []
        for job in arrivals:
            is_rejected = bool(self._rejected[self.tasks[job][0]])
            self.gate.on_arrival(job, now, is_rejected=is_rejected)
            if not is_rejected:
                self._held[job], self._progress.times.eligible[job] = self._to_state(job, now), None
                new.append(job)
        changes = self.gate.pop_changes(now)
        for job in changes.eligible:
            self._progress.times.eligible[job] = now
            self._submit(replace(self._held.pop(job), eligible=self._start + now))
        for job in changes.cancelled:
            self._progress.cancel(self.tasks[job], now)
            if job in self._held:
                self._submit(replace(self._held.pop(job), has_ended=True))
        for job in new:
            if job in self._held:
                self._submit(self._held[job])
        return changes

    def _to_state(self, number: int, now: int) -> JobState:
        job, tasks = self._trace.jobs[number], self.tasks[number]
        return JobState(
            name=job.name,
            user=job.user,
            queue=job.queue,
            priority=job.priority,
            labels=job_labels(to_labeled_kind(self._trace, tasks[0]), job),
            tasks=len(tasks),
            units=tuple(self._units[self._trace.kind[tasks.start : tasks.stop]].sum(axis=0).tolist()),
            requested=job.requested or None,
            arrived=api.Instant(self._start + now),
            details=job.details,
            size_limits=SizeLimits(job.min_size, job.max_size, job.resize_cost) if job.max_size else None,
        )
