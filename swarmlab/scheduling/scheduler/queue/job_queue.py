"""Job queue: gives a queue plugin its turns, and carries out its decisions.

A preemption is one commit: it stops the victims' tasks, creates pending tasks in their slots, and reserves the capacity
for the preempting job. From then on, the queue sees the cluster as it will be: the victims are pending, and the
preempting job runs. Each later round checks whether the reserved capacity is free, and if so assigns the job's tasks.
Meanwhile, services cannot use these nodes.
"""

import random
from collections.abc import Callable, Collection, Iterable, Mapping

from msgspec.structs import replace

from swarmlab import api
from swarmlab.formats.kubernetes.store_labels import is_kubernetes
from swarmlab.framework.component import Record
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.queues.job_placer import JobAttempts, TurnUpdate
from swarmlab.plugin_host.queues.pool import NEVER
from swarmlab.scheduling.facts.job_labels import (
    HELD_NODE,
    NEXT_SIZE,
    NOT_PREEMPTED,
    PREEMPTED,
    PREEMPTED_AT,
    STARTED,
    STOPPED,
    preemption_times,
    successor_labels,
)
from swarmlab.scheduling.facts.task_states import node_is_lost
from swarmlab.scheduling.scheduler.pending.pending_tasks import PendingTasks, TaskBatch
from swarmlab.scheduling.scheduler.queue.job_index import JobIndex
from swarmlab.scheduling.scheduler.queue.job_plans import (
    JobPlan,
    can_start,
    plan_on_nodes,
    reserved_nodes,
    tasks_on_nodes,
    why_no_room,
)
from swarmlab.scheduling.scheduler.queue.node_units import free_units, sum_units, total_units
from swarmlab.scheduling.scheduler.queue.queue_places import describe_places
from swarmlab.scheduling.scheduler.queue.turn_draft import BUDGET_WINDOW, MAX_JOB_PREEMPTIONS, TurnDraft
from swarmlab.scheduling.scheduler.rounds.deferrals import Deferral
from swarmlab.scheduling.scheduler.rounds.round import SchedulingRound
from swarmlab.scheduling.scheduler.rounds.round_changes import RoundChanges
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: A turn takes its timer's due time as the current time, so that periodic turns do not drift. If the timer fires later
#: than this, the turn takes the actual time.
_MAX_DELAY = api.Duration(5 * api.SECOND)
#: Back-off until a queue plugin that has failed gets its next turn.
_BACKOFF = api.Duration(10 * api.SECOND)


class TurnRecord(api.Value, frozen=True, kw_only=True):
    """The decisions of one call of the queue plugin, for a recording."""

    at: api.Instant
    #: {job: the nodes of its tasks}
    starts: Mapping[str, tuple[api.NodeId, ...]]
    #: {preempted job: the job that takes its capacity, or ""}
    victims: Mapping[str, str]


class JobQueue:
    """Runs a scheduling round if there is a queue plugin: first reservations, then services, then queued jobs."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self.index = JobIndex()
        #: When the queue plugin must be called again, by the timer of its last turn.
        self.next_turn: api.Instant | None = None
        #: Whether another round must follow as soon as this round is committed.
        self.is_due = False
        #: The queue's decisions in this round; None unless it had a turn with jobs of services.
        self.last_turn: TurnRecord | None = None
        #: Receives the nodes and sizes that pending jobs need. Set only in a simulation with power management.
        self.on_attempts: Callable[[JobAttempts], None] | None = None
        #: Whether a filter may have rejected a job in the last turn, and may accept it once another task is placed.
        self.awaits_placement = False
        #: Whether the workload's client has yet to recreate the tasks of preempted or resized jobs.
        self._awaits_client = False

    def decide(
        self,
        scheduling_round: SchedulingRound,
        pending_tasks: PendingTasks,
        recorded: Collection[Deferral] = (),
        at: api.Instant | None = None,
    ) -> None:
        """Add the decisions about all pending tasks to the round. `at`: in a replay, the time of the turn."""
        index, round_changes, self.last_turn = self.index, scheduling_round.changes, None
        if self._awaits_client:
            self._awaits_client = bool(index.stopping)
            if not self._awaits_client:
                self._resolve_reservations(round_changes)
            return
        held = self._resolve_reservations(round_changes)
        # The queue's turn must see these changes in the store, so it waits for the next round.
        self.is_due = bool(round_changes.actions)
        if held:
            with round_changes.refusing(reserved_nodes(held, round_changes.view)):
                scheduling_round.decide(pending_tasks, recorded)
        elif len(pending_tasks) > index.pending or index.has_services:
            scheduling_round.decide(pending_tasks, recorded)
        if index.has_services:
            pending_tasks.set_codes((task, "turn") for tasks in index.tasks.values() for task in tasks)
        if self.is_due or index.broken:
            return
        now, timer, self.next_turn = round_changes.view.now, self.next_turn, None
        if index.elastic or index.pending or held:
            is_timer = timer is not None and 0 <= now - timer <= _MAX_DELAY
            self._run_turn(round_changes, held, at or (timer if timer is not None and is_timer else now))

    def held_plans(self, view: SchedulerView) -> dict[str, JobPlan]:
        """Return {job: its plan} for the jobs that have reserved capacity."""
        plans = {job: plan_on_nodes(job, nodes, self.index, view, self._host) for job, nodes in self.index.held.items()}
        return {job: found for job, found in plans.items() if found is not None}

    # --- reserved capacity

    def _resolve_reservations(self, round_changes: RoundChanges) -> dict[str, JobPlan]:
        """Start the jobs whose reserved capacity is now free, and cancel the reservations that no longer fit.

        Return {job: plan} for the jobs that still wait for their capacity.
        """
        index, now = self.index, round_changes.view.now
        for job in index.partial:
            if is_kubernetes(round_changes.view.snapshot.cluster()):
                # On Kubernetes, no pod is stopped. The rest of the gang leaves the queue, and starts as soon as it
                # fits.
                rest = (task for task in index.tasks[job].values() if task.status.state is api.TaskState.PENDING)
                round_changes.actions += [(api.Update(replace(task, job_iteration=None)),) for task in rest]
                continue
            changes = _TaskChanges(index, now)
            changes.stop(job, "stopped, since another task of its gang has ended")
            round_changes.add_together(changes.steps())
        if not index.held:
            return {}
        plans, waiting = self.held_plans(round_changes.view), dict[str, JobPlan]()
        later = self._after_victims(round_changes.view)
        for job in [job for job in index.in_order() if job in index.held] if index.has_services else list(index.held):
            found = plans.get(job)
            if found is None or not later.still_fits(found.plan) or not can_start(index.tasks[job].values()):
                self._release(job, round_changes)
                continue
            later = later.after(found.plan)
            if not self._assign_if_free(job, found, round_changes):
                waiting[job] = found
        if not index.has_services:
            index.held.clear()
        return waiting

    def _release(self, job: str, round_changes: RoundChanges) -> None:
        if self.index.has_services:
            changes = _TaskChanges(self.index, round_changes.view.now)
            changes.stop(job, "")
            round_changes.add_together(changes.steps())
        else:
            self.index.repeat(job)

    def _stopping(self, view: SchedulerView) -> list[api.Task]:
        """Return the job tasks that are stopping, except those on lost nodes, whose end will never be reported."""
        tasks = filter(None, map(view.snapshot.task, self.index.stopping))
        return [task for task in tasks if not node_is_lost(view.snapshot.node(task.node_id))]

    def _after_victims(self, view: SchedulerView) -> SchedulerView:
        return view.without_tasks(tasks_on_nodes(self._stopping(view), view)) if self.index.stopping else view

    def _assign_if_free(self, job: str, found: JobPlan, round_changes: RoundChanges) -> bool:
        """Assign a job's tasks if its capacity is free and its earlier tasks have stopped. Return whether it did."""
        index, view = self.index, round_changes.view
        if any(task.status.state is not api.TaskState.PENDING for task in index.tasks[job].values()):
            return False
        if any(index.stopping[task.id] == job for task in self._stopping(view)) or not view.still_fits(found.plan):
            return False
        batches = index.batches(job)
        if index.has_services:
            labels = {STARTED: str(view.now), HELD_NODE: "", STOPPED: ""}
            batches = [
                TaskBatch(one.id, tuple(_with_labels(task, labels) for task in one.tasks), one.names) for one in batches
            ]
        round_changes.assign_job(found.parts, found.groups, batches)
        return True

    # --- turns

    def _run_turn(self, round_changes: RoundChanges, held: Mapping[str, JobPlan], now: api.Instant) -> None:
        index, host, caller = self.index, self._host, self._host.caller
        view, is_live = self._after_victims(round_changes.view), index.has_services
        index.preemptions = {entry for entry in index.preemptions if entry[0] > view.now - BUDGET_WINDOW}
        had_faults = caller.has_faults
        budget = (0 if had_faults else host.preemption_budget) if is_live else None
        draft = TurnDraft(view, host, index, held, budget)
        table, known_notes = draft.view.table, len(host.notes)
        total = table.base.cached("total units", lambda: sum_units(total_units(table), table))
        jobs = index.pop_changes()
        misfits = self._find_misfits(draft.view, view) if is_live else {}
        update = TurnUpdate(
            now=now,
            total=total,
            free=sum_units(free_units(table), table),
            jobs=tuple(job for job in jobs if job.has_ended or job.name not in misfits) if misfits else jobs,
            held=index.pop_held_back(),
            is_whole=is_live,
            has_nodes=is_live or len(view.nodes) > 1,
            may_sleep=self.on_attempts is not None,
        )
        timers = [host.schedule(update, draft)]
        if self.on_attempts is not None and draft.attempts is not None:
            self.on_attempts(draft.attempts)
        has_failed = caller.has_blocked_plugin("swarmlab_schedule") or (caller.has_faults and bool(draft.victims))
        if has_failed:
            draft = self._place_without_queue(view, held)
        has_faults = had_faults or caller.has_faults
        if has_failed or (has_faults and draft.over_budget):
            timers = [view.now + (_BACKOFF if caller.has_faults else 1), *(() if has_failed else timers)]
        elif draft.over_budget:
            ends = (at + BUDGET_WINDOW for at, _ in index.preemptions)
            timers.append(min(ends, default=None))
        self.next_turn = min((api.Instant(at) for at in timers if at is not None and now < at < NEVER), default=None)
        starts = {job: job_plan for job, job_plan in draft.starts.items() if job_plan is not held.get(job)}
        self._carry_out(round_changes, starts, draft)
        self.awaits_placement = bool(host.hooks.filters) and draft.has_failed_plan
        if is_live:
            round_changes.records += [Record("queue-note", {"text": text}) for text in host.notes[known_notes:]]
            nodes = {job: tuple(job_plan.nodes(view)) for job, job_plan in starts.items()}
            self.last_turn = TurnRecord(at=now, starts=nodes, victims=draft.victims)
            self.is_due = bool(starts or draft.victims)
            if not self.is_due:
                round_changes.actions += describe_places(
                    index,
                    draft,
                    held,
                    misfits,
                    self._describe_limits(view, has_failed=has_failed, has_faults=has_faults),
                    has_failed=has_failed,
                )

    def _find_misfits(self, view: SchedulerView, without_held: SchedulerView) -> dict[str, str]:
        """Return {pending job: reason} for the jobs that would not fit even if no other job ran.

        In the queue, they would block later jobs or cause useless preemptions. A simulated workload has no such jobs.
        """
        index, empty = self.index, None
        #: Cache {(service, number of tasks): reason}, since such jobs are equal.
        reasons: dict[tuple[api.ServiceId, int], str] = {}
        found = {}
        for job, state in index.states.items():
            if state.started is not None:
                continue
            key = next(iter(index.tasks[job].values())).service_id, state.tasks
            if key not in reasons and (reasons.setdefault(key, why_no_room(job, index, view))):
                running = (task for tasks in index.tasks.values() for task in tasks.values())
                empty = empty or without_held.without_tasks(tasks_on_nodes(running, view))
                reasons[key] = why_no_room(job, index, empty)
            if reasons[key]:
                found[job] = reasons[key]
        return found

    def _describe_limits(self, view: SchedulerView, *, has_failed: bool, has_faults: bool) -> str:
        if has_failed:
            return f"the queue {self._host.hooks.queues[0].plugin} has failed, so each job starts when it fits"
        if is_kubernetes(view.snapshot.cluster()):
            return "nothing is preempted on Kubernetes"
        return "nothing is preempted after a plugin error" if has_faults else "the budget of preemptions is used up"

    def _place_without_queue(self, view: SchedulerView, held: Mapping[str, JobPlan]) -> TurnDraft:
        """Start each job that fits, higher priorities first, as a cluster without a queue does."""
        draft, states = TurnDraft(view, self._host, self.index, held, 0), self.index.states
        for job in sorted(self.index.in_order(), key=lambda job: -states[job].priority):
            if states[job].started is None:
                draft.start(job, [])
        return draft

    def _carry_out(self, round_changes: RoundChanges, starts: Mapping[str, JobPlan], draft: TurnDraft) -> None:
        index, view, victims = self.index, round_changes.view, draft.victims
        changes = _TaskChanges(index, view.now)
        for job, by in victims.items():
            fields = {"job": job, "tasks": len(index.tasks[job])}
            if index.has_services:
                fields["by"] = by or "the queue"
                changes.stop(job, f"preempted by {fields['by']}", is_preemption=True)
            elif job in draft.resized and job in starts:
                self._return_to_client(round_changes, job, draft.sizes[job], is_preemption=False)
                round_changes.records.append(Record("resized", {**fields, "size": draft.sizes[job]}))
                continue
            else:
                self._return_to_client(round_changes, job, draft.sizes.get(job), is_preemption=True)
            round_changes.records.append(Record("preempted", fields))
        for job, size in draft.sizes.items():
            if job not in victims and size != len(index.tasks[job]):
                self._return_to_client(round_changes, job, size, is_preemption=False)
        for job, job_plan in starts.items():
            if self._awaits_client:
                index.held[job] = job_plan.nodes(view)
            elif job in victims or not self._assign_if_free(job, job_plan, round_changes):
                changes.hold(job, job_plan.nodes(view))
        round_changes.add_together(changes.steps())

    def _return_to_client(
        self, round_changes: RoundChanges, job: str, size: int | None, *, is_preemption: bool
    ) -> None:
        """Stop the tasks of a workload job. Its client then recreates them, as `size` tasks if that is given."""
        tasks: Iterable[api.Task] = self.index.tasks[job].values()
        if size is not None:
            labels = {NEXT_SIZE: str(size), NOT_PREEMPTED: "" if is_preemption else "true"}
            tasks = [_with_labels(task, labels) for task in tasks]
        round_changes.actions.append(tuple(map(_stop_for_client, tasks)))
        self.index.stopping |= dict.fromkeys(self.index.tasks[job], job)
        self._awaits_client = True


class _TaskChanges:
    """Changes of the tasks of jobs that are committed together."""

    def __init__(self, index: JobIndex, now: api.Instant) -> None:
        self._index, self._now = index, now
        #: {id of a new pending task: the stopped task that it replaces}
        self._stopped: dict[api.TaskId, api.Task] = {}
        #: {job: its pending tasks after the changes}
        self._pending: dict[str, list[api.Task]] = {}

    def stop(self, job: str, why: str, *, is_preemption: bool = False) -> None:
        """Requeue a job: replace its assigned tasks by pending tasks, and cancel its reservation."""
        tasks = self._index.tasks[job].values()
        labels = {HELD_NODE: "", STARTED: "", **({STOPPED: why} if why else {})}
        if is_preemption:
            times = sorted({self._now, *(at for task in tasks for at in preemption_times(task))})
            labels[PREEMPTED_AT] = ",".join(map(str, times[-MAX_JOB_PREEMPTIONS:]))
        self._pending[job] = []
        for task in tasks:
            pending = self._successor(task) if task.node_id else task
            self._pending[job].append(_with_labels(pending, labels))
            if task.node_id:
                stopped = _with_labels(task, {STOPPED: why})
                self._stopped[pending.id] = replace(stopped, desired_state=api.TaskState.SHUTDOWN)

    def hold(self, job: str, nodes: Iterable[api.NodeId]) -> None:
        """Reserve capacity for a job: label each of its tasks with one of `nodes`."""
        tasks = self._pending.get(job) or self._index.tasks[job].values()
        self._pending[job] = [
            _with_labels(task, {HELD_NODE: node, STARTED: str(self._now)})
            for task, node in zip(tasks, nodes, strict=True)
        ]

    def steps(self) -> list[tuple[api.Action, ...]]:
        """Return the store actions, with one tuple for each task slot."""
        return [
            (api.Update(self._stopped[task.id]), api.Create(task)) if task.id in self._stopped else (api.Update(task),)
            for tasks in self._pending.values()
            for task in tasks
        ]

    def _successor(self, task: api.Task) -> api.Task:
        """Return a new task for the same slot. Its id is derived from the old id, so no shared random state is used."""
        return api.Task(
            id=api.TaskId(api.new_id(random.Random(task.id))),
            spec=task.spec,
            spec_version=task.spec_version,
            service_id=task.service_id,
            slot=task.slot,
            annotations=api.Annotations(labels=successor_labels(task, self._now)),
            service_annotations=task.service_annotations,
            status=api.TaskStatus(timestamp=self._now, state=api.TaskState.NEW, message="created"),
            desired_state=api.TaskState.COMPLETE,
            endpoint=task.endpoint and api.Endpoint(spec=task.endpoint.spec),
            log_driver=task.log_driver,
            job_iteration=task.job_iteration,
        )


def _stop_for_client(task: api.Task) -> api.Action:
    """Return the action that stops the task of a workload, whose client creates it again."""
    status = replace(task.status, message=PREEMPTED)
    return api.Update(replace(task, desired_state=api.TaskState.SHUTDOWN, status=status))


def _with_labels(task: api.Task, labels: Mapping[str, str]) -> api.Task:
    """Return a copy of the task with these labels added. An empty value removes the label."""
    merged = {key: value for key, value in {**task.annotations.labels, **labels}.items() if value}
    return replace(task, annotations=replace(task.annotations, labels=merged))
