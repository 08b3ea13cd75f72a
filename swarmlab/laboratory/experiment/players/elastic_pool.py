"""Plays elastic jobs on a single machine by counting. The time of a resize does not depend on the size."""

import time
from bisect import insort
from collections.abc import Callable, Sequence
from typing import Any

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.laboratory.experiment.players.elastic_work import ElasticJobs, ElasticProgress
from swarmlab.laboratory.experiment.players.pool_player import PoolCluster, PoolPlayer
from swarmlab.laboratory.experiment.players.trace_objects import task_spec
from swarmlab.laboratory.traces.steps.transforms import scale_resources
from swarmlab.plugin import Placement
from swarmlab.plugin_host.queues.job_placer import JobState, TaskDemand, Units, check_resize, with_size
from swarmlab.plugin_host.queues.pool import PoolLoop, TurnFunction
from swarmlab.scheduling.scheduler.columns.demand import to_group
from swarmlab.scheduling.scheduler.views.view import SchedulerView


class ElasticPoolLoop(PoolLoop):
    """Returns after each turn that changes something, since the player computes how long a job runs at its size.

    Args:
        run_turn: The queue.
        jobs: The elastic jobs.
        end_of: Returns the end of a job that the player has started.
    """

    def __init__(self, run_turn: TurnFunction, jobs: ElasticJobs, end_of: Callable[[str], int]) -> None:
        super().__init__(run_turn, time.perf_counter_ns)
        self._model, self._end_of, self._has_sizes = jobs, end_of, True
        self._resized: set[str] = set()
        #: The job of the last `begin_resize`, and the used amounts, the starts and the victims before that.
        self._before_resize: tuple[JobState, Units, dict[str, None], dict[str, None]] | None = None

    def is_resize(self, victim: str) -> bool:
        """Return whether the last turn has stopped a job only to resize it."""
        return victim in self._resized and victim in self._starts

    def speed(self, job: str, size: int) -> float:
        return self._model.speed(job, size)

    def begin_resize(self, job: str, size: int) -> int:
        check_resize(job, self._jobs[job][0] if job in self._jobs else None, size)
        state = self._jobs[job][0]
        self._before_resize = state, self._used, self._starts.copy(), self._victims.copy()
        if self._runs(job):
            if job not in self._starts:
                self._resized.add(job)
            self.preempt(job)
        self._set_state(with_size(state, size))
        return 0

    def cancel_resize(self) -> None:
        if self._before_resize is None:
            super().cancel_resize()
            return
        state, self._used, self._starts, self._victims = self._before_resize
        self._resized.intersection_update(self._victims)
        self._set_state(state)

    def demands(self, job: str) -> list[TaskDemand]:
        state, [demand] = self._jobs[job][0], super().demands(job)
        most = state.size_limits.most if state.size_limits else 1
        return [TaskDemand(state.tasks, with_size(state, 1).units, most, demand.allowed)]

    def _count_tasks(self) -> int:
        return sum(self._jobs[job][0].tasks for job in {*self._running, *self._starts} if self._runs(job))

    def _set_state(self, state: JobState) -> None:
        if state.name not in self._running:
            self._waiting.remove(self._jobs[state.name][0].units[0])
            insort(self._waiting, state.units[0])
        self._jobs[state.name] = state, *self._jobs[state.name][1:]
        self.sizes[state.name] = state.tasks

    def _requeue(self, victims: Sequence[tuple[str, api.Duration | None, int]]) -> None:
        super()._requeue(victims)
        self._commit_starts()
        self.sizes.clear()
        self._resized.clear()
        self._before_resize = None

    def _commit_starts(self) -> None:
        for name in self._starts:
            self._jobs[name] = *self._jobs[name][:2], self._end_of(name) - self._now
        super()._commit_starts()


class ElasticPoolCluster(PoolCluster):
    """Stores each job as one task with the resources of all its tasks."""

    def count_waiting(self) -> int:
        return sum(self.sizes[job] for job in self.waiting)

    def current_view(self) -> SchedulerView:
        view, others = super().current_view(), sum(self.sizes[job] - 1 for job in self.running)
        if not others:
            return view
        group = view.register_group(to_group("other tasks", api.Task(), None, others))
        return view.after(Placement.of(group.id, np.array([others])))

    def _to_task(self, job: int) -> api.Task:
        kind = self.trace.kinds[self.trace.kind.item(job)]
        whole = replace(kind, resources=scale_resources(kind.resources, self.sizes[job]))
        return replace(super()._to_task(job), spec=task_spec(whole))


class ElasticPoolPlayer(PoolPlayer):
    """Its loop runs in this process, which has the speeds. The further arguments are those of `PoolPlayer`."""

    def __init__(self, jobs: ElasticJobs, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._elastic_jobs, self._sizes = jobs, ElasticProgress(jobs, self.progress)
        self._loop = ElasticPoolLoop(
            self._queue.function, jobs, lambda name: self._cluster.running[self._numbers[name]]
        )
        self._advance, self._begin_job = self._loop.advance, self._begin_at_size

    def _pop_arrivals(self, until: api.Instant) -> list[tuple[JobState, int]]:
        limits = self._elastic_jobs.limits
        return [
            (replace(job, size_limits=limits(job.name)), lifetime) for job, lifetime in super()._pop_arrivals(until)
        ]

    def _carry_out(self, now: api.Instant, victims: list[str], starts: list[str]) -> None:
        cluster = self._cluster
        super()._carry_out(now, victims, [])
        for name, size in self._loop.sizes.items():
            job = self._numbers[name]
            if size != (old := cluster.sizes[job]):
                if self.periods is not None and name not in victims:
                    self.periods.on_waiting_resize(job, cluster.waiting[job], now)
                cpus, memory, gpus = (amount // old * size for amount in self._units[job])
                self._units[job], cluster.sizes[job] = (cpus, memory, gpus), size
                cluster.renewals[job] = cluster.renewals.get(job, 0) + (name not in victims)
        super()._carry_out(now, [], starts)

    def _begin_at_size(self, job: int, elapsed: int) -> int:
        size = self._cluster.sizes[job]
        speed = self._elastic_jobs.speed_when_alone(job, range(job, job + 1), size)
        if job not in self._elastic_jobs.tasks:
            return self.progress.start(job, elapsed, speed)
        return self._sizes.start(job, elapsed, size, speed)

    def _name_stop(self, name: str, /) -> str:
        return "resized" if self._loop.is_resize(name) else "preempted"

    def _stop_job(self, job: int, name: str) -> None:
        elapsed, fields = self._cluster.elapsed, {"job": name, "tasks": self._cluster.sizes[job]}
        if self._loop.is_resize(name):
            self._sizes.stop_for_resize(job, elapsed)
            self._on_record(elapsed, "scheduler", "resized", {**fields, "size": self._loop.sizes[name]})
        else:
            super()._stop_job(job, name)
