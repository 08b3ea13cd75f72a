"""Progress of the tasks and jobs of a run: starts, stops, the cost of preemptions, and ends."""

from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.experiment.job_metrics import NOT_STARTED, TaskTimes
from swarmlab.traces import ENDLESS, Trace


class WorkProgress:
    """Computes when tasks end, and records their times. Tasks and jobs are indices, and times count from the start.

    Args:
        trace: The workload.
        rejected: Whether each task can never start.
        preemption_cost: Time that a preemption adds to the run and the request of a job of one task, and of several.
    """

    def __init__(self, trace: Trace, rejected: NDArray[np.bool_], preemption_cost: tuple[int, int] = (0, 0)) -> None:
        self._trace, self._preemption_cost = trace, preemption_cost
        replicas = np.array([kind.service for kind in trace.kinds], np.bool_)[trace.kind]
        is_work = (trace.lifetime != ENDLESS) & ~replicas & ~rejected
        unknown = np.full(len(trace), NOT_STARTED, np.int64)
        self.times = TaskTimes(is_work, unknown, unknown.copy(), *np.zeros((2, len(trace)), np.int32))
        #: Number of tasks with `is_work` that do not run yet or again.
        self.unstarted = int(is_work.sum())
        #: Lifetime that each task has left at its next start, or had at the latest one if it runs.
        self._remaining = trace.lifetime.copy()
        #: Latest start of each task; `NOT_STARTED` while it waits.
        self._since = unknown.copy()
        #: {job: the cost of its preemptions so far}
        self._costs: dict[int, int] = {}

    def remaining(self, task: int) -> int:
        """Return the lifetime that a waiting task has left, or `ENDLESS`."""
        return self._remaining.item(task)

    def requested(self, job: int) -> api.Duration:
        """Return the requested time of a job with the cost of its preemptions; 0 if it has none."""
        requested = self._trace.jobs[job].requested
        return api.Duration(requested and requested + self._costs.get(job, 0))

    def start(self, task: int, now: int) -> int:
        """Record that a task runs from now on. Return the time until its end, or `ENDLESS`."""
        lifetime = self._remaining.item(task)
        self._since[task] = now
        self.record_run(task, now, lifetime)
        return lifetime

    def record_run(self, task: int, now: int, lifetime: int) -> None:
        """Record the start and the end of a task that runs for this time from now on."""
        times = self.times
        if times.starts.item(task) == NOT_STARTED:
            times.starts[task] = now
        if times.is_work.item(task):
            times.ends[task] = now + lifetime
            self.unstarted -= 1

    def stop(self, tasks: Sequence[int], now: int, *, is_preemption: bool) -> None:
        """Record that the open tasks of one job, or a task without a job, wait again after a preemption or a loss."""
        times, cost = self.times, self._preemption_cost[len(tasks) > 1] if is_preemption else 0
        if cost:
            job = self._trace.job.item(tasks[0])
            self._costs[job] = self._costs.get(job, 0) + cost
        for task in tasks:
            (times.preemptions if is_preemption else times.restarts)[task] += 1
            rest, since = self._remaining.item(task), self._since.item(task)
            if rest != ENDLESS:
                self._remaining[task] = (rest if since == NOT_STARTED else max(0, since + rest - now)) + cost
            self._since[task] = NOT_STARTED
            if times.ends[task] != NOT_STARTED:
                times.ends[task] = NOT_STARTED
                self.unstarted += 1
