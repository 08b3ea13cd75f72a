"""Plays a trace with elastic jobs on a simulated cluster. A job whose size changes gets new tasks."""

import heapq
from collections.abc import Iterable, Sequence
from typing import Any

from swarmlab import api
from swarmlab.laboratory.experiment.players.elastic_work import ElasticJobs, ElasticProgress
from swarmlab.laboratory.experiment.players.trace_player import TracePlayer
from swarmlab.scheduling.facts.job_labels import NEXT_SIZE, NOT_PREEMPTED


class ElasticTracePlayer(TracePlayer):
    """Creates the stopped tasks of a job again in the number that the scheduler has written into their labels.

    The further arguments are those of `TracePlayer`.
    """

    def __init__(self, jobs: ElasticJobs, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._elastic_jobs, self._sizes = jobs, ElasticProgress(jobs, self.progress)
        self._control_plane.scheduler.use_sizes(jobs)

    def _begin_job(self, job: int) -> None:
        tasks, names = self._elastic_jobs.tasks.get(job), self._job_tasks[job]
        if tasks is None:
            super()._begin_job(job)
            return
        lifetime = self._sizes.start(job, self._elapsed, len(names), self._speed(job, len(tasks)))
        end = api.after(self._control_plane.events.now, api.Duration(lifetime))
        for name in names:
            self._end_of[name] = end
            heapq.heappush(self._ends, (end, name))

    def _stop_job(self, job: int, *, is_preemption: bool) -> None:
        tasks = self._elastic_jobs.tasks.get(job)
        if tasks is None:
            super()._stop_job(job, is_preemption=is_preemption)
            return
        first = self._first_task(job)
        is_resize = NOT_PREEMPTED in first.annotations.labels
        # A machine without power cannot save the progress.
        if not is_resize or job in self._cut_at:
            stopped = self._cut_at.pop(job, self._elapsed)
            self.progress.stop(tasks, stopped, is_preemption=is_preemption and not is_resize)
        elif first.node_id:
            self._sizes.stop_for_resize(job, self._elapsed)

    def _replace_tasks(self, names: Iterable[api.TaskId]) -> list[api.Action]:
        by_job: dict[int, list[api.TaskId]] = {}
        for name in names:
            by_job.setdefault(self._job_of(name), []).append(name)
        actions: list[api.Action] = []
        for job, own in by_job.items():
            actions += self._replace_job(job, own) if job in self._elastic_jobs.tasks else super()._replace_tasks(own)
        return actions

    def _replace_job(self, job: int, old: Sequence[api.TaskId]) -> list[api.Action]:
        first = self._first_task(job)
        size = int(first.annotations.labels.get(NEXT_SIZE, len(old)))
        self._open_job_tasks += size - len(old)
        for name in old:
            self._end_of.pop(name, None)
        self._job_tasks[job].clear()
        base, _, turn = first.id.partition(".")
        bases = [base, *(f"{base}x{place:07}" for place in range(1, size))]
        new = self._create([api.TaskId(f"{one}.{int(turn or 0) + 1}") for one in bases])
        return [*new, *(api.Delete(api.Task, name) for name in old)]

    def _first_task(self, job: int) -> api.Task:
        task = self._control_plane.view.task(next(iter(self._job_tasks[job])))
        assert task is not None, "only the player deletes the tasks of a job"
        return task
