"""Job index: the tasks and times of each job, updated with each commit."""

from collections.abc import Iterable

from msgspec.structs import replace

from swarmlab import api
from swarmlab.manager.scheduler.demand import (
    PRIORITY_LABEL,
    QUEUE_LABEL,
    USER_LABEL,
    TaskBatch,
    group_key,
    job_of,
    reservation_of,
    to_batches,
)
from swarmlab.plugin import declared_run_time
from swarmlab.plugin.jobs import JobState

#: Name of the generic resource, or of the family of devices, that queues count as GPUs.
GPU = "gpu"


class JobIndex:
    """The jobs that have tasks, and the changes that the queue has not received yet."""

    def __init__(self) -> None:
        #: {job: {id: task}}
        self.tasks: dict[str, dict[api.TaskId, api.Task]] = {}
        self.states: dict[str, JobState] = {}
        #: Number of tasks in all jobs that wait.
        self.pending = 0
        self._changes: dict[str, JobState] = {}

    def apply_commit(self, changes: Iterable[api.Change], now: api.Instant) -> None:
        """Update the jobs whose tasks have changed."""
        #: {job: whether it has other tasks than before}
        changed: dict[str, bool] = {}
        for change in changes:
            task = change.object
            if type(task) is not api.Task or not (job := job_of(task)):
                continue
            changed[job] = changed.get(job, False) or change.kind is not api.ChangeKind.UPDATED
            if change.kind is api.ChangeKind.REMOVED:
                del self.tasks[job][task.id]
            else:
                self.tasks.setdefault(job, {})[task.id] = task
        for job, has_other_tasks in changed.items():
            self._update(job, now, has_other_tasks=has_other_tasks)

    def _update(self, job: str, now: api.Instant, *, has_other_tasks: bool) -> None:
        first = next(iter(self.tasks[job].values()), None)
        old = self.states.get(job)
        if old is None:
            assert first is not None, "a job begins with its tasks"
            state = _to_state(job, first, now)
        else:
            state = old
            self.pending -= old.tasks if old.started is None else 0
        runs = first is not None and bool(first.node_id)
        if runs and state.started is None:
            state = replace(state, started=now)
        elif not runs and state.started is not None:
            state = replace(state, started=None, ran=api.Duration(state.ran + now - state.started))
        if first is None:
            del self.tasks[job], self.states[job]
            self._changes.pop(job, None)  # Ends are listed in their order.
            self._changes[job] = replace(state, has_ended=True)
            return
        if has_other_tasks:
            requested = declared_run_time(first.service_annotations.labels)
            state = _with_size(replace(state, requested=requested), self.batches(job))
        self.pending += 0 if runs else state.tasks
        if state is not old:
            self._changes[job] = self.states[job] = state

    def batches(self, job: str) -> list[TaskBatch]:
        """Return the equal tasks of a job. Their order is the same after they were created again."""
        groups: dict[tuple[api.ServiceId, int, bytes], list[api.Task]] = {}
        spec, same = None, list[api.Task]()
        for _, task in sorted(self.tasks[job].items()):
            if task.spec is not spec:
                spec, same = task.spec, groups.setdefault(group_key(task), [])
            same.append(task)
        return to_batches(groups)

    def repeat(self, job: str) -> None:
        """List a job as changed, because a decision about it was not carried out."""
        if job in self.states:
            self._changes[job] = self.states[job]

    def pop_changes(self) -> tuple[JobState, ...]:
        """Return the states of the jobs that have changed since the last call."""
        changes, self._changes = self._changes, {}
        return tuple(changes.values())


def _to_state(job: str, task: api.Task, now: api.Instant) -> JobState:
    labels = task.annotations.labels
    return JobState(
        name=job,
        user=labels.get(USER_LABEL, ""),
        queue=labels.get(QUEUE_LABEL, ""),
        priority=int(labels.get(PRIORITY_LABEL, 0)),
        arrived=task.meta.created_at or now,
    )


def _with_size(state: JobState, batches: Iterable[TaskBatch]) -> JobState:
    tasks = cpus = memory = gpus = 0
    for batch in batches:
        one, count = reservation_of(batch.tasks[0].spec), len(batch.tasks)
        tasks += count
        cpus += count * one.nano_cpus
        memory += count * one.memory_bytes
        gpus += count * (1000 * one.generic.get(GPU, 0) + one.devices.get(GPU, 0))
    return replace(state, tasks=tasks, units=(cpus, memory, gpus))
