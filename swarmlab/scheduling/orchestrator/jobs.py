"""Jobs: tasks that run to completion, a number of times or once on each node."""

import heapq
from collections.abc import Iterator, Sequence
from enum import Enum

from swarmlab import api
from swarmlab.framework.component import ProposalItem
from swarmlab.framework.store import Snapshot
from swarmlab.scheduling.facts.task_states import SlotKey, has_stopped, is_live, is_updating, slot_of, tasks_at
from swarmlab.scheduling.orchestrator.orchestrator import EVERYTHING, MAX_NEW_TASKS, Orchestrator
from swarmlab.scheduling.orchestrator.slot_reconciler import SlotChanges, needs_no_task, reconcile_slot
from swarmlab.scheduling.orchestrator.slots import ServiceContext, with_desired_state
from swarmlab.scheduling.orchestrator.update import with_update_completed


class JobsOrchestrator(Orchestrator):
    """Creates and restarts the tasks of jobs. Lives for one leader term.

    A replicated job has the slots 0 to `total_completions` - 1, each of which completes once. A global job has a slot
    for each suitable node. Each update of the service starts a new run, an *iteration*. Tasks of older ones are
    removed.
    """

    name = "jobs"
    modes = frozenset({api.Mode.REPLICATED_JOB, api.Mode.GLOBAL_JOB})

    def _reset(self, view: Snapshot) -> None:
        super()._reset(view)
        self._progress: dict[api.ServiceId, JobProgress] = {}

    # --- commits

    def _on_task_change(self, change: api.Change, task: api.Task, mode: api.Mode, now: api.Instant) -> None:
        super()._on_task_change(change, task, mode, now)
        old = change.old
        assert old is None or isinstance(old, api.Task)
        if task.status.state == api.TaskState.COMPLETE and (old is None or not has_stopped(old)):
            # The task completed, perhaps while it was being shut down. A replacement for it is no longer needed.
            self._slots.add(slot_of(task, mode))
        progress = self._progress.get(task.service_id)
        if progress is None:
            return
        if old is None or has_stopped(task) != has_stopped(old) or is_live(task) != is_live(old):
            progress.stale_slots.add(task.slot)
            self._services.add(task.service_id)

    def _on_node_change(self, change: api.Change, node: api.Node) -> None:
        """Also mark the node's slot of every global job: the node may be new, or take tasks again."""
        super()._on_node_change(change, node)
        self._slots.update(
            SlotKey(service_id, 0, node.id) for service_id, mode in self._own.items() if mode is api.Mode.GLOBAL_JOB
        )

    def _forget(self, service_id: api.ServiceId) -> None:
        super()._forget(service_id)
        self._progress.pop(service_id, None)

    # --- passes

    def _reconcile(self, context: ServiceContext) -> list[ProposalItem[SlotKey]]:
        job = context.service.spec.replicated_job
        items: list[ProposalItem[SlotKey]] = []
        if is_updating(context.service):
            # The rollback of a job is just a new run, so it is completed at once.
            done = api.Update(with_update_completed(context.service, context.now))
            items.append(ProposalItem(SlotKey(context.service.id, EVERYTHING), (done,)))
        if job is None:
            self._reconcile_global(context)
            return items
        service_id = context.service.id
        progress = self._progress.get(service_id)
        if progress is None or not progress.matches(context.service, job):
            tasks = self._view.tasks_of(service_id)
            progress = self._progress[service_id] = JobProgress(context.service, job)
            progress.stale_slots.update(task.slot for task in tasks)
            self._slots.update(slot_of(task, context.mode) for task in tasks if _needs_check(task, context))
        for number in sorted(progress.stale_slots):
            progress.set_slot_state(number, _slot_state(self._tasks_at(SlotKey(service_id, number), context), context))
        progress.stale_slots.clear()
        missing = progress.missing_slots()
        new = [context.new_task(self._ids, SlotKey(service_id, number)) for number in missing[:MAX_NEW_TASKS]]
        if len(missing) > len(new):
            self._services.add(service_id)
        if new:
            self._fresh[service_id] = new
        return items + [ProposalItem(SlotKey(service_id, EVERYTHING), (api.Create(task),)) for task in new]

    def _reconcile_global(self, context: ServiceContext) -> None:
        service_id = context.service.id
        tasks = self._view.tasks_of(service_id)
        self._slots.update(slot_of(task, context.mode) for task in tasks)
        self._slots.update(SlotKey(service_id, 0, node.id) for node in self._view.nodes())

    def _tasks_at(self, key: SlotKey, context: ServiceContext) -> tuple[api.Task, ...]:
        return tuple(task for task in tasks_at(self._view, key) if _is_current(task, context.service))

    def _check_slot(self, key: SlotKey, slot: Sequence[api.Task], context: ServiceContext) -> SlotChanges:
        changes = self._check_current_run(key, slot, context)
        if len(tasks_at(self._view, key)) == len(slot) or any(isinstance(done, api.Delete) for done in changes.actions):
            return changes
        return changes._replace(actions=(*changes.actions, *self._removals(key, context)))

    def _removals(self, key: SlotKey, context: ServiceContext) -> Iterator[api.Action]:
        """Yield updates that remove the slot's unfinished tasks from earlier runs of the job."""
        for task in tasks_at(self._view, key):
            if (
                not _is_current(task, context.service)
                and not has_stopped(task)
                and task.desired_state < api.TaskState.REMOVE
            ):
                yield api.Update(with_desired_state(task, api.TaskState.REMOVE))

    def _check_current_run(self, key: SlotKey, slot: Sequence[api.Task], context: ServiceContext) -> SlotChanges:
        if context.mode is api.Mode.REPLICATED_JOB:
            return reconcile_slot(key, slot, context, self._ids)
        node = self._view.node(key.node)
        if node is None:
            return SlotChanges(tuple(api.Delete(api.Task, task.id) for task in tasks_at(self._view, key)))
        if not context.node_is_suitable(node):
            # The node changed before its task was assigned, so that task will never run. The enforcer handles running
            # tasks.
            lost = [task for task in slot if is_live(task) and task.status.state < api.TaskState.ASSIGNED]
            if lost:
                return SlotChanges(tuple(api.Update(with_desired_state(task, api.TaskState.SHUTDOWN)) for task in lost))
        takes = api.node_takes_tasks(node) and context.node_is_suitable(node)
        changes = reconcile_slot(key, slot, context, self._ids, replaceable=takes)
        return self._with_first_task(changes, key, slot, context) if takes else changes


class JobSlotState(Enum):
    """State of a slot of a replicated job."""

    #: A task runs there or will.
    ACTIVE = "active"
    DONE = "done"
    #: Its task failed and is not restarted.
    GIVEN_UP = "given-up"


class JobProgress:
    """Tracks the slots of one run of a replicated job. The cost of an update grows only with the changed slots."""

    def __init__(self, service: api.Service, job: api.ReplicatedJob) -> None:
        self._run = _iteration(service)
        self._job = job
        self._slot_states: dict[int, JobSlotState] = {}
        self._active = 0
        #: All slot numbers from `_fresh` on are unused. `_freed` is a heap of the free numbers below it.
        self._fresh = 0
        self._freed: list[int] = []
        #: Slot numbers whose state must be recomputed.
        self.stale_slots: set[int] = set()

    def matches(self, service: api.Service, job: api.ReplicatedJob) -> bool:
        """Return whether this is the progress of the current run of the job."""
        return self._run == _iteration(service) and self._job == job

    def set_slot_state(self, number: int, state: JobSlotState | None) -> None:
        """Set the state of a slot; None if it is free."""
        before = self._slot_states.pop(number, None)
        if state is not None:
            self._slot_states[number] = state
        self._active += (state is JobSlotState.ACTIVE) - (before is JobSlotState.ACTIVE)
        while self._fresh <= number:
            if self._fresh < number:
                heapq.heappush(self._freed, self._fresh)
            self._fresh += 1
        if state is None:
            heapq.heappush(self._freed, number)

    def missing_slots(self) -> list[int]:
        """Return the slots that get a task now, lowest first, within the limit of concurrent tasks."""
        total = self._job.total_completions
        room = (self._job.max_concurrent or total) - self._active
        room = min(room, total - len(self._slot_states))
        numbers: list[int] = []
        while len(numbers) < room and self._freed:
            number = heapq.heappop(self._freed)
            if number < total and number not in self._slot_states and (not numbers or numbers[-1] != number):
                numbers.append(number)
        # These slots stay free until a commit changes their state, so they go back to the heap.
        for number in numbers:
            heapq.heappush(self._freed, number)
        fresh = range(self._fresh, min(total, self._fresh + max(0, room - len(numbers))))
        return [*numbers, *fresh]


def _slot_state(slot: Sequence[api.Task], context: ServiceContext) -> JobSlotState | None:
    if any(context.is_completed(task) for task in slot):
        return JobSlotState.DONE
    if any(is_live(task) for task in slot):
        return JobSlotState.ACTIVE
    return JobSlotState.GIVEN_UP if needs_no_task(slot, context) else None


def _needs_check(task: api.Task, context: ServiceContext) -> bool:
    """Return whether the task may have to be restarted, started or removed."""
    return is_live(task) and not (context.is_completed(task) and _is_current(task, context.service))


def _iteration(service: api.Service) -> api.Version:
    return service.job_status.job_iteration if service.job_status is not None else api.Version()


def _is_current(task: api.Task, service: api.Service) -> bool:
    """Return whether the task belongs to the current run of the job."""
    return (task.job_iteration or api.Version()) == _iteration(service)
