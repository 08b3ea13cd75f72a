"""The rows of `task_periods.csv` that no commit shows: tasks that a trace never submits, and the jobs of a pool."""

from collections.abc import Sequence
from pathlib import Path
from typing import Protocol

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.control_plane.virtual.simulation import ObservedCluster
from swarmlab.control_plane.virtual.virtual_cluster import VirtualCluster
from swarmlab.laboratory.experiment.meters.period_meter import PeriodMeter
from swarmlab.laboratory.experiment.meters.task_periods import TaskPeriods, TaskStay
from swarmlab.laboratory.experiment.period_tables import PackedTable
from swarmlab.laboratory.experiment.players.pool_player import PoolCluster, PoolPlayer
from swarmlab.laboratory.experiment.players.trace_objects import pending_task
from swarmlab.laboratory.experiment.players.trace_player import task_number
from swarmlab.laboratory.traces.task_labels import labels_of
from swarmlab.laboratory.traces.trace import NO_JOB, Trace


class AdmittedTrace(Protocol):
    """The part of `PreparedTrace` that the rows need."""

    @property
    def trace(self) -> Trace: ...

    @property
    def specs(self) -> Sequence[api.TaskSpec]: ...

    @property
    def rejected(self) -> NDArray[np.bool_]: ...


class TracePeriods(TaskPeriods):
    """The tasks of a run of a trace."""

    def __init__(self, prepared: AdmittedTrace, cluster: ObservedCluster, spool: Path | None) -> None:
        super().__init__(cluster, spool)
        self._prepared, self._trace = prepared, prepared.trace
        #: For each task of the trace: whether it belongs to a job, and has no row yet.
        self._is_unseen = self._trace.job != NO_JOB
        kinds = np.unique(self._trace.kind[prepared.rejected & ~self._is_unseen]).tolist()
        self._rejected_kinds = {self._trace.kinds[kind].name for kind in kinds}

    def begin(self, task: api.Task, arrival: int, mode: str = "standalone") -> TaskStay:
        stay = super().begin(task, arrival, mode)
        if stay.job:
            self._is_unseen[task_number(task.id)] = False
        return stay

    def is_rejected(self, task: api.Task, stay: TaskStay, /) -> bool:
        if task.service_id:
            return stay.placed is None and task.service_annotations.name in self._rejected_kinds
        return stay.placed is None and self._prepared.rejected.item(task_number(task.id))

    def finish(self, last_chance: int) -> PackedTable:
        trace, prepared = self._trace, self._prepared
        for number in np.flatnonzero(self._is_unseen & (trace.at <= self._cluster.elapsed)).tolist():
            arrival = self._events.start + trace.at.item(number)
            cause = "rejected" if prepared.rejected[number] else "never_eligible"
            self.write(self.begin(self._to_task(number, f"t{number:09}"), arrival), arrival, cause)
        return super().finish(last_chance)

    def _to_task(self, number: int, name: str) -> api.Task:
        trace = self._trace
        kind, job = trace.kind.item(number), trace.jobs[trace.job.item(number)]
        job = replace(job, requested=api.Duration(0))
        task = pending_task(trace.kinds[kind], self._prepared.specs[kind], job, labels_of(trace, number))
        return replace(task, id=api.TaskId(name))


class PoolPeriods(TracePeriods):
    """The tasks of a pool, whose player reports each start and stop of a job."""

    def __init__(self, prepared: AdmittedTrace, pool: PoolCluster, spool: Path | None) -> None:
        super().__init__(prepared, pool, spool)
        self._pool = pool
        #: {running job: its tasks}, and {job that was stopped: when, and the ids of the tasks that it had}
        self._running: dict[int, list[TaskStay]] = {}
        self._stopped: dict[int, tuple[int, list[str]]] = {}

    def on_start(self, job: int, since: int, now: int) -> None:
        """Record the start of a job that has waited since then."""
        self._running[job] = self._begin_job(job, since)
        for stay in self._running[job]:
            self.place(stay, self._pool.node.id, now)
            stay.start = now

    def on_stop(self, job: int, now: int, cause: str) -> None:
        """Record that a job has ended, or waits again."""
        stays = self._running.pop(job)
        for stay in stays:
            self.write(stay, now, cause)
        if cause != "finished":
            self._stopped[job] = now, [stay.task for stay in stays]

    def on_waiting_resize(self, job: int, since: int, now: int) -> None:
        """Record that a job which has waited since then is about to get another size."""
        self._running[job] = self._begin_job(job, since)
        self.on_stop(job, now, "resized")

    def finish(self, last_chance: int) -> PackedTable:
        now = self._events.now
        for job in list(self._running):
            self.on_stop(job, now, "run_ended")
        for job, since in self._pool.waiting.items():
            for stay in self._begin_job(job, since):
                stay.waited_until = last_chance
                self.write(stay, now, "run_ended")
        return super().finish(last_chance)

    def _begin_job(self, job: int, since: int) -> list[TaskStay]:
        """Return the rows of the present tasks of a job, with the ids that `ElasticTracePlayer` gives them."""
        first = self._pool.task_id(job)
        base, dot, turn = first.partition(".")
        names = [first, *(f"{base}x{place:07}{dot}{turn}" for place in range(1, self._pool.sizes[job]))]
        since, earlier = self._stopped.pop(job, (since, []))
        stays = [self.begin(self._to_task(job, name), since) for name in names]
        for place, stay in enumerate(stays if earlier else ()):
            stay.arrival_cause = "replacement"
            stay.predecessor = earlier[place] if place < len(earlier) else ""
        return stays


def follow_cluster(prepared: AdmittedTrace, cluster: VirtualCluster, spool: Path | None) -> PeriodMeter:
    """Return the meter of a cluster that has not begun to run. `spool` is as for `TablePacker`."""
    return PeriodMeter(cluster, TracePeriods(prepared, cluster, spool), spool)


def follow_pool(prepared: AdmittedTrace, pool: PoolCluster, player: PoolPlayer, spool: Path | None) -> PeriodMeter:
    """Return the same for a pool."""
    player.periods = tasks = PoolPeriods(prepared, pool, spool)
    return PeriodMeter(pool, tasks, spool)
