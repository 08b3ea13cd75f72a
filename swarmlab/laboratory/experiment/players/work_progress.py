"""Progress of the tasks and jobs of a run: starts, speeds, stops with their cost, and ends."""

from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.laboratory.experiment.meters.job_metrics import NOT_STARTED, TaskTimes
from swarmlab.laboratory.traces import ENDLESS, Trace
from swarmlab.laboratory.traces.trace import NO_JOB, check_time_limit


class WorkProgress:
    """Computes when tasks end, and records their times. Tasks and jobs are indices, and times count from the start.

    Args:
        trace: The workload.
        rejected: Whether each task can never start.
        preemption_cost: Time that a preemption adds to the run and the request of a job of one task, and of several.
        checkpoint: Running time between the checkpoints of a job, counted from each start; 0: a stop loses nothing.
    """

    def __init__(
        self, trace: Trace, rejected: NDArray[np.bool_], preemption_cost: tuple[int, int] = (0, 0), checkpoint: int = 0
    ) -> None:
        self._trace, self._preemption_cost, self._checkpoint = trace, preemption_cost, checkpoint
        replicas = np.array([kind.service for kind in trace.kinds], np.bool_)[trace.kind]
        is_work = (trace.lifetime != ENDLESS) & ~replicas & ~rejected
        unknown = np.full(len(trace), NOT_STARTED, np.int64)
        restarts, preemptions = np.zeros((2, len(trace)), np.int32)
        held, lost = np.zeros((2, len(trace)), np.int64)
        self.times = TaskTimes(
            is_work,
            unknown,
            unknown.copy(),
            restarts,
            preemptions,
            unknown.copy(),
            held,
            lost,
            [],
            {},
            unknown.copy(),
            {},
            trace.lifetime.copy(),
            np.ones(len(trace)),
        )
        #: Number of tasks with `is_work` that do not run yet or again.
        self.unstarted = int(is_work.sum())
        #: Names of the nodes of each job at its latest start, with spaces between them.
        self.job_nodes = [""] * len(trace.jobs)
        #: Lifetime that each task has left at its next start, or had at the latest one if it runs.
        self._remaining = trace.lifetime.copy()
        #: {running task: its speed}, unless that is 1.
        self.speeds: dict[int, float] = {}
        #: {task: the part of its remaining lifetime that is the cost of preemptions and resizes}. No speed changes it.
        self._pauses: dict[int, int] = {}
        #: {job: the time that its stops have added so far}
        self._costs: dict[int, int] = {}

    def started_share(self) -> float:
        """Return the share of the tasks with `is_work` that have had their first start."""
        starts = self.times.starts[self.times.is_work]
        return int(np.count_nonzero(starts != NOT_STARTED)) / max(len(starts), 1)

    def remaining(self, task: int) -> int:
        """Return the lifetime that a waiting task has left, or `ENDLESS`."""
        return self._remaining.item(task)

    def requested(self, job: int) -> api.Duration:
        """Return the requested time of a job with the time that its stops have added; 0 if it has none."""
        requested = self._trace.jobs[job].requested
        return api.Duration(requested and requested + self._costs.get(job, 0))

    def start(self, task: int, now: int, speed: float = 1.0) -> int:
        """Record that a task runs from now on. Return the time until its end, or `ENDLESS`."""
        lifetime = self._remaining.item(task)
        if speed != 1.0 and lifetime != ENDLESS:
            pause = self._pauses.get(task, 0)
            self.speeds[task], lifetime = speed, pause + round((lifetime - pause) / speed)
            check_time_limit(lifetime, f"job {self._trace.jobs[self._trace.job[task]].name} at the speed {speed:g}")
        self.times.since[task] = now
        self.record_run(task, now, lifetime)
        return lifetime

    def add_pause(self, tasks: Sequence[int], pause: int) -> None:
        """Add a time without progress to the next start of waiting tasks with an end."""
        for task in tasks:
            check_time_limit(self._remaining.item(task) + pause, "a job with the cost of its resizes")
            self._pauses[task] = self._pauses.get(task, 0) + pause
            self._remaining[task] += pause
            self.times.lost[task] += pause

    def close(self, now: int, best_times: NDArray[np.int64]) -> None:
        """Complete `times` at the end of the run. Work that is left counts with its time on the fastest machine."""
        times, lifetimes = self.times, self._trace.lifetime
        to_best = np.divide(best_times, lifetimes, out=np.ones(len(lifetimes)), where=lifetimes > 0)
        speeds, pauses = np.ones(len(lifetimes)), np.zeros_like(lifetimes)
        speeds[list(self.speeds)], pauses[list(self._pauses)] = [*self.speeds.values()], [*self._pauses.values()]
        times.pace[:] = speeds * to_best
        left = np.round((self._remaining - pauses) * to_best).astype(np.int64)
        latest = np.where(times.ends == NOT_STARTED, pauses + left, times.ends - times.since)
        has_speed = times.is_work & (self._trace.job != NO_JOB)
        times.run_times[:] = np.where(has_speed, times.held + latest - times.lost, best_times)
        for history in times.sizes.values():
            task = history.tasks[0]
            since, end, pause = times.since.item(task), times.ends.item(task), pauses.item(task)
            history.left, times.run_times[history.tasks] = left.item(task), best_times[task]
            if since != NOT_STARTED:
                ran, ahead = min(end, now) - since, max(end - max(now, since + pause), 0)
                history.add_period(since, ran, max(ran - pause, 0))
                history.left, history.ahead = round(ahead * times.pace[task]), ahead * history.sizes[since]

    def record_run(self, task: int, now: int, lifetime: int) -> None:
        """Record the start and the end of a task that runs for this time from now on."""
        times = self.times
        if times.starts.item(task) == NOT_STARTED:
            times.starts[task] = now
        if times.is_work.item(task):
            times.ends[task] = now + lifetime
            self.unstarted -= 1

    def cancel(self, tasks: Sequence[int], now: int) -> None:
        """Record that the tasks of a job leave without having run."""
        self.times.cancelled[tasks] = now
        self.unstarted -= int(self.times.is_work[tasks].sum())

    def stop(self, tasks: Sequence[int], now: int, *, is_preemption: bool, is_resize: bool = False) -> None:
        """Record that the open tasks of one job, or a task without a job, stop for a preemption, a resize or a loss."""
        times, cost = self.times, self._preemption_cost[len(tasks) > 1] if is_preemption else 0
        job, since = self._trace.job.item(tasks[0]), times.since.item(tasks[0])
        # The tasks of a job start together.
        ran = 0 if since == NOT_STARTED else now - since
        unsaved = ran % self._checkpoint if self._checkpoint and job != NO_JOB and not is_resize else 0
        if job in times.sizes:
            times.sizes[job].add_period(since, ran, max(ran - unsaved - self._pauses.get(tasks[0], 0), 0))
        if job != NO_JOB:
            self._costs[job] = self._costs.get(job, 0) + cost + unsaved
            if ran:
                times.stopped.append((job, since, now))
        for task in tasks:
            (times.preemptions if is_preemption else times.restarts)[task] += not is_resize
            rest, speed = self._remaining.item(task), self.speeds.pop(task, None)
            if rest != ENDLESS:
                pause, kept = self._pauses.pop(task, 0), ran - unsaved
                paused = min(pause, kept)
                done = kept if speed is None else paused + round((kept - paused) * speed)
                self._pauses[task] = pause - paused + cost
                self._remaining[task] = max(0, rest - done) + cost
            times.since[task] = NOT_STARTED
            times.held[task] += ran
            times.lost[task] += cost + unsaved
            if times.ends[task] != NOT_STARTED:
                times.ends[task] = NOT_STARTED
                self.unstarted += 1
