"""Plays a trace on a simulated cluster: the arrivals and ends of its tasks and jobs, and the events of its machines."""

import heapq
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.api.quantities import natural_sort_key
from swarmlab.control_plane.virtual.simulation import ObservedCluster
from swarmlab.control_plane.virtual.virtual_cluster import FIRST_REPORT, VirtualCluster
from swarmlab.framework.component.virtual_time import ScheduledEvent
from swarmlab.framework.store import Committed
from swarmlab.laboratory.experiment.meters.task_meter import FAILED, SETTLED
from swarmlab.laboratory.experiment.players.job_submitter import JobSubmitter, needs_submitter
from swarmlab.laboratory.experiment.players.label_readers import may_decide_by_labels
from swarmlab.laboratory.experiment.players.replica_player import ReplicaPlayer
from swarmlab.laboratory.experiment.players.started_tasks import AGE, StartedTask, to_running
from swarmlab.laboratory.experiment.players.trace_objects import pending_task, placed_job
from swarmlab.laboratory.experiment.players.work_progress import WorkProgress
from swarmlab.laboratory.experiment.runs import EndlessPreemption
from swarmlab.laboratory.traces import ENDLESS, MachineEvent, Trace, TraceJob
from swarmlab.laboratory.traces.task_labels import labels_of, to_labeled_kind
from swarmlab.laboratory.traces.trace import NO_JOB, is_global, is_service
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.facts.job_labels import PREEMPTED
from swarmlab.scheduling.facts.task_states import is_excluded
from swarmlab.scheduling.moves import is_move

# Read for every task of every commit: a name of the module is faster than one of the class.
_ASSIGNED, _RUNNING = api.TaskState.ASSIGNED, api.TaskState.RUNNING
_UPDATED, _REMOVED = api.ChangeKind.UPDATED, api.ChangeKind.REMOVED

#: Time from the last arrival, machine event or start of a waiting task to the end of the time averages.
AFTER = api.seconds(5)
#: Limits for a queue whose timers go on for ever: turns while no end is in sight, and preemptions without any end.
MAX_IDLE_EVENTS = MAX_PREEMPTIONS = 100_000
#: Number of services that an error names.
_NAMED_GROUPS = 3
_NEVER = api.Instant(2**63 - 1)


class TracePlayer:
    """Client that creates and removes the tasks of a trace.

    Tasks that arrive together are one request. A task without a service is deleted at the end of its lifetime. If it is
    lost with its machine, it is created again at once for the remaining time, and so are the other tasks of its job.
    The lifetimes of a job begin when all its tasks run. `ReplicaPlayer` has the tasks that are replicas.

    Args:
        trace: The trace.
        specs: The task spec of each kind of the trace.
        control_plane: The simulated cluster.
        nodes: The node of each machine of the trace.
        rejected: Whether each task can never start. Those of jobs are not created.
        on_restarts: Called with the number of running tasks that are deleted because their job has lost another one.
        preemption_cost: Time that a preemption adds to the run and the request of a job of one task, and of several.
        checkpoint: As for `WorkProgress`.
    """

    def __init__(
        self,
        trace: Trace,
        specs: Sequence[api.TaskSpec],
        control_plane: VirtualCluster,
        nodes: Sequence[api.NodeId],
        rejected: NDArray[np.bool_] | None = None,
        on_restarts: Callable[[int], None] = lambda _: None,
        preemption_cost: tuple[int, int] = (0, 0),
        checkpoint: int = 0,
    ) -> None:
        self._trace = trace
        self._control_plane = control_plane
        self._nodes = nodes
        self._rejected = np.zeros(len(trace), np.bool_) if rejected is None else rejected
        self._on_restarts = on_restarts
        self.progress = WorkProgress(trace, self._rejected, preemption_cost, checkpoint)
        #: Number of turns with preemptions since the last end.
        self._preemptions = 0
        #: Number of the queue's timers in a row while no end was in sight, after the planned end of the run.
        self._idle_turns = 0
        self._specs = specs
        #: {(kind, set of labels): a task without an id and a job}. Tasks that share their parts are grouped faster.
        self._models: dict[tuple[int, int], api.Task] = {}
        self._groups_by_labels = may_decide_by_labels(trace, control_plane.host)
        self._is_service = [*map(is_service, trace.kinds)]
        #: Number of tasks with `is_work` in jobs that have not ended.
        self._open_job_tasks = int((self.progress.times.is_work & (trace.job != NO_JOB)).sum())
        #: Time at which the latest task got its node or began its lifetime. Moves do not count.
        self._last_start = 0
        #: Until then, a finite task may turn out to be lost with its machine.
        self._unnoticed_until = -1
        #: Index of the first task of each arrival time, then the number of tasks.
        self._batch_starts = [*np.flatnonzero(np.diff(trace.at, prepend=-1)).tolist(), len(trace)]
        #: Place of the next arrivals in that list, and their event.
        self._next_batch = 0
        self._next_arrival: ScheduledEvent | None = None
        self._replicas = ReplicaPlayer(trace, control_plane, self._set_times)
        self.present_replicas = self._replicas.present
        #: {job that has arrived and not ended: its tasks, as an ordered set}
        self._job_tasks: dict[int, dict[api.TaskId, None]] = {}
        #: {job: when one of its machines lost its power}
        self._cut_at: dict[int, int] = {}
        #: {job of which a part runs: the number of these tasks}
        self._starting: Counter[int] = Counter()
        #: {running task without a service: end of its lifetime}
        self._end_of: dict[api.TaskId, api.Instant] = {}
        #: Heap of (end, task without a service). A task that was lost is created again with another id.
        self._ends: list[tuple[api.Instant, api.TaskId]] = []
        #: Tasks without a service that were lost at this instant, until they are created again.
        self._lost: list[api.Task] = []
        #: Number of pending tasks. Of those that fit on no machine, it has only the replicas.
        self._pending = 0
        is_replicated = np.array([is_service(kind) and not is_global(kind) for kind in trace.kinds])[trace.kind]
        self._rejected_replicas = int((self._rejected & is_replicated & (trace.job == NO_JOB)).sum())
        #: Time of the last arrival, machine event or end.
        self._last_change = api.after(control_plane.events.start, trace.span)
        #: The tasks that have run before the start, and so do not arrive.
        self._started: set[int] = set()
        self._submitter: JobSubmitter | None = None
        if needs_submitter(trace):
            start, submit = control_plane.events.start, control_plane.scheduler.submit_job
            self._submitter = JobSubmitter(trace, self._rejected, self.progress, start, submit)
        control_plane.subscribe(self._on_commit)
        self._schedule_arrival()
        for event in trace.events:
            self._schedule(event.at, partial(self._run_event, event))

    @property
    def last_task_change(self) -> api.Instant:
        """Time of the last commit that changed a task."""
        return self._control_plane.last_change

    def list_planned_ends(self) -> Mapping[api.TaskId, int]:
        """Return {running task without a service: the instant at which its lifetime ends}."""
        return self._end_of

    def describe_decision(self) -> str:
        """Return the time of the run, and the tasks that wait."""
        return describe_waiting(self._control_plane)

    def run_until(self, elapsed: api.Duration) -> None:
        """Run the simulation until `elapsed`."""
        until = api.after(self._control_plane.events.start, elapsed)
        while self._step(until):
            pass
        self._control_plane.events.run_until(until)

    def run_until_jobs_end(self, horizon: api.Duration) -> None:
        """Run until the last job has ended or nothing can start any more, at most until `horizon` unless that is 0."""
        limit = api.after(self._control_plane.events.start, horizon) if horizon else _NEVER
        self._run_while(lambda: self._open_job_tasks > 0, limit)

    @property
    def is_waiting(self) -> bool:
        """Whether a task may have yet to start."""
        is_lost = self._elapsed <= self._unnoticed_until
        is_pending = self._pending > self._rejected_replicas
        return bool(is_pending or self.progress.unstarted or is_lost or self._control_plane.is_busy)

    def run_past_next_starts(self) -> bool:
        """Run until a waiting task has started, and no other one for `AFTER`. Return False if none ever will."""
        earlier = self._last_start
        self._run_while(lambda: self._last_start == earlier and self.is_waiting, _NEVER)
        if self._last_start == earlier:
            return False
        while self._elapsed < self._last_start + AFTER:
            self.run_until(api.Duration(self._last_start + AFTER))
        return True

    def run_until_all_end(self) -> api.Duration:
        """Run until each task with a finite lifetime has ended, or never can. Return the time of the last end."""
        trace = self._trace
        is_replica = np.array(self._is_service)[trace.kind] & (trace.job == NO_JOB)
        replicas = int((is_replica & (trace.lifetime != ENDLESS) & ~self._rejected).sum())
        self._run_while(
            lambda: bool(self._end_of or self.progress.unstarted) or self._replicas.ended < replicas, _NEVER
        )
        last_replica = self._replicas.last_end - self._control_plane.events.start
        return api.Duration(int(self.progress.times.ends.max(initial=last_replica)))

    def _run_while(self, is_open: Callable[[], bool], limit: api.Instant) -> None:
        while is_open():
            self._idle_turns = 0 if self._ends else self._idle_turns
            timer = self._control_plane.scheduler.next_turn if self._idle_turns < MAX_IDLE_EVENTS else None
            is_idle = not self._ends
            last = max(self._last_change, self._replicas.last_end, timer or self._last_change)
            last = max(last, self._control_plane.switching_until, self._control_plane.preparing_until)
            until = limit if self._ends else min(limit, api.after(last, SETTLED))
            if not self._step(until):
                self._control_plane.events.run_until(until)
                return
            if timer is not None and self.last_task_change >= timer:  # The tasks that it has placed must yet begin.
                self._last_change = max(self._last_change, self.last_task_change)
            self._idle_turns += is_idle and self._control_plane.events.now == timer

    def _step(self, until: api.Instant) -> bool:
        """Report the next ends, or run the next event. Return False if there is none until then."""
        events = self._control_plane.events
        due = events.next_due()
        limit = until if due is None or due > until else due
        if self._ends and self._ends[0][0] <= limit:
            self._end(self._ends[0][0])
            return True
        if due is None or due > until:
            return False
        if self._trace.jobs and self._next_arrival is not None and self._next_arrival.at == due:
            events.now = due  # Arrivals come before the timer of a queue.
            self._arrive()
            return True
        return events.step()

    @property
    def _elapsed(self) -> int:
        return self._control_plane.events.now - self._control_plane.events.start

    def _schedule(self, elapsed: int, action: Callable[[], None]) -> ScheduledEvent:
        events = self._control_plane.events
        return events.schedule_at(api.Instant(events.start + elapsed), action)

    # --- arrivals

    def start_tasks(self, started: Mapping[int, StartedTask]) -> None:
        """Create the tasks that run at the start. Call it before the run begins."""
        cluster, trace = self._control_plane, self._trace
        replicas: dict[int, dict[int, StartedTask]] = {}
        services, tasks = list[api.Service](), list[api.Task]()
        for number, place in started.items():
            kind = int(trace.kind[number])
            if is_global(trace.kinds[kind]):
                continue
            self._started.add(number)
            if is_service(trace.kinds[kind]):
                replicas.setdefault(kind, {})[number] = place
            else:
                task = replace(self._to_model(number, None), id=f"t{number:09}")
                tasks.append(to_running(task, place, cluster.events.now))
        for kind, own in replicas.items():
            service, running = self._replicas.create_running(kind, own)
            services.append(service)
            tasks += running
        if tasks:
            actions = [*map(api.Create, services), *map(api.Create, tasks)]
            cluster.commit_past(api.Changes.each(actions), AGE)
        for task in tasks:
            self._on_running(task)

    def _schedule_arrival(self) -> None:
        """Schedule the next arrival, or an earlier time at which a job may become eligible or be cancelled."""
        first = self._batch_starts[self._next_batch]
        at = self._trace.at.item(first) if first < self._batch_starts[-1] else None
        if self._submitter is not None and (due := self._submitter.gate.next_time) is not None:
            at = due if at is None else min(at, due)
        if self._next_arrival is not None:
            self._next_arrival.cancel()
        self._next_arrival = None
        if at is not None:
            self._next_arrival = self._schedule(at, self._arrive)
            self._last_change = max(self._last_change, self._next_arrival.at)

    def _arrive(self) -> None:
        self._control_plane.commit(self._pop_arrivals())

    def _pop_arrivals(self) -> api.Changes:
        """Return the changes that create the next tasks, which arrive at the same time."""
        trace = self._trace
        first = end = self._batch_starts[self._next_batch]
        if first < self._batch_starts[-1] and trace.at.item(first) <= self._elapsed:
            self._next_batch += 1
            end = self._batch_starts[self._next_batch]
        actions = self._submit(self._submitter, trace.job[first:end].tolist()) if self._submitter else []
        self._schedule_arrival()
        names: list[api.TaskId] = []
        replicas: dict[int, list[int]] = {}
        for number in range(first, end):
            kind, job = trace.kind.item(number), trace.job.item(number)
            if number in self._started:
                continue
            if job == NO_JOB and self._is_service[kind]:
                replicas.setdefault(kind, []).append(number)
            elif job == NO_JOB or not (self._submitter or self._rejected[number]):
                names.append(api.TaskId(f"t{number:09}"))
        changes = api.Changes.each(actions + self._create(names))
        for kind, numbers in replicas.items():
            changes += self._replicas.grow(kind, numbers)
        return changes

    def _submit(self, submitter: JobSubmitter, arrivals: Sequence[int]) -> list[api.Action]:
        """Return the actions for the jobs that are cancelled or become eligible now."""
        eligible, cancelled = submitter.advance(self._elapsed, dict.fromkeys(job for job in arrivals if job != NO_JOB))
        actions: list[api.Action] = []
        for job in cancelled:
            tasks = list(map(task_number, self._job_tasks.get(job, ()))) or submitter.tasks[job]
            self._open_job_tasks -= int(self.progress.times.is_work[tasks].sum())
            actions += [api.Delete(api.Task, name) for name in self._job_tasks.pop(job, ())]
        return actions + self._create([api.TaskId(f"t{task:09}") for job in eligible for task in submitter.tasks[job]])

    def _create(self, names: Sequence[api.TaskId]) -> list[api.Action]:
        """Return the actions that create these tasks without a service."""
        trace = self._trace
        #: {job: as `_models`}. What a job requests changes with its progress.
        by_job = {NO_JOB: self._models}
        actions: list[api.Action] = []
        for name in names:
            number = task_number(name)
            key, job = (trace.kind.item(number), trace.label_set.item(number)), trace.job.item(number)
            models = by_job.setdefault(job, {})
            if key not in models:
                own = None if job == NO_JOB else replace(trace.jobs[job], requested=self.progress.requested(job))
                models[key] = self._to_model(number, own)
            if job != NO_JOB:
                self._job_tasks.setdefault(job, {})[name] = None
            actions.append(api.Create(replace(models[key], id=name)))
        return actions

    def _to_model(self, number: int, job: TraceJob | None) -> api.Task:
        """Return the task with this index, without an id. The scheduler groups tasks by the labels of their kind."""
        trace, place = self._trace, self._trace.kind.item(number)
        kind = to_labeled_kind(trace, number) if self._groups_by_labels else trace.kinds[place]
        return pending_task(kind, self._specs[place], job, labels_of(trace, number))

    # --- starts, ends and losses

    def _on_commit(self, event: Committed) -> None:
        lost: list[api.Task] = []
        preempted: list[api.Task] = []
        for change in event.changes:
            task, old = change.object, change.old
            if type(task) is api.Task:
                state = task.status.state
                if state < _ASSIGNED and self._may_start(task):
                    self._pending += -1 if change.kind is _REMOVED else 1
                if type(old) is api.Task and old.status.state < _ASSIGNED and self._may_start(old):
                    self._pending -= 1
                if change.kind is _UPDATED and type(old) is api.Task and state is not old.status.state:
                    if state is _RUNNING:
                        self._on_running(task)
                    elif state is _ASSIGNED and not is_move(task):
                        self._last_start = self._elapsed
                        if self._control_plane.find_start_delay and not task.service_id:
                            self._open_gate(self._job_of(task.id))
                    elif state in FAILED and not task.service_id:
                        lost.append(task)
                elif task.status.message == PREEMPTED and change.kind is _UPDATED:
                    preempted.append(task)
                elif task.service_id and is_excluded(task):
                    self._replicas.on_excluded(task)
            elif type(task) is api.Node and task.status.state is api.NodeState.DOWN and change.kind is _UPDATED:
                lost += [each for each in event.view.tasks_on(task.id) if not each.service_id]
        events = self._control_plane.events
        if lost and not self._lost:
            events.schedule_at(events.now, self._create_lost_tasks)
        self._lost += lost
        if preempted:
            events.schedule_at(events.now, lambda: self._requeue(preempted))

    def _may_start(self, task: api.Task) -> bool:
        """Return whether a task without a node counts in `_pending`."""
        return not (is_excluded(task) if task.service_id else self._rejected.item(task_number(task.id)))

    def _job_of(self, name: api.TaskId) -> int:
        return int(self._trace.job[task_number(name)]) if self._trace.jobs else NO_JOB

    def _on_running(self, task: api.Task) -> None:
        if self._control_plane.find_start_delay and not is_move(task):  # A replacement begins no lifetime.
            self._last_start = self._elapsed
        if task.service_id:
            self._replicas.on_running(task)
        elif (job := self._job_of(task.id)) == NO_JOB:
            self._begin_lifetime(task.id)
        else:
            self._starting[job] += 1
            if self._starting[job] == len(self._job_tasks[job]):
                del self._starting[job]
                self._open_gate(job)
                self.progress.job_nodes[job] = self._node_names(job)
                self._begin_job(job)
                if self._control_plane.find_start_delay:
                    self._cut_job_without_power(job)

    def _open_gate(self, job: int) -> None:
        """Let a job count as started for its cancellation and its dependents. A start delay does not put that off."""
        if job != NO_JOB and self._submitter is not None and self._submitter.gate.on_start(job, self._elapsed):
            self._schedule_arrival()

    def _cut_job_without_power(self, job: int) -> None:
        """End the progress of a job if a machine has failed while another one prepared its last task."""
        for task in map(self._control_plane.view.task, self._job_tasks[job]):
            if task is not None and not self._control_plane.has_power(task.node_id):
                self._cut_jobs_on(task.node_id)

    def _begin_job(self, job: int) -> None:
        speed = self._speed(job, len(self._job_tasks[job])) if self._control_plane.host.hooks.speeds else 1.0
        for name in self._job_tasks[job]:
            self._begin_lifetime(name, speed)

    def _node_names(self, job: int) -> str:
        view = self._control_plane.view
        nodes = dict.fromkeys(task.node_id for task in map(view.task, self._job_tasks[job]) if task is not None)
        names = [api.node_name(node) for node in map(view.node, nodes) if node is not None]
        return " ".join(sorted(names, key=natural_sort_key))

    def _speed(self, job: int, count: int) -> float:
        view = self._control_plane.view
        tasks = [task for name in self._job_tasks[job] if (task := view.task(name)) is not None]
        return self._control_plane.host.speed(placed_job(self._trace.jobs[job], tasks, view, count))

    def _begin_lifetime(self, name: api.TaskId, speed: float = 1.0) -> None:
        now = self._last_start = self._elapsed
        lifetime = self.progress.start(task_number(name), now, speed)
        if lifetime != ENDLESS:
            end = self._end_of[name] = api.Instant(self._control_plane.events.now + lifetime)
            heapq.heappush(self._ends, (end, name))

    def _set_times(self, number: int, lifetime: int) -> None:
        """Record that a replica runs from now on."""
        self._last_start = self._elapsed
        self.progress.record_run(number, self._elapsed, lifetime)

    def _end(self, at: api.Instant) -> None:
        """Delete all tasks whose lifetime has ended. With jobs, arrivals of that instant are in the same commit."""
        events = self._control_plane.events
        ended: list[api.TaskId] = []
        while self._ends and self._ends[0][0] == at:
            _, name = heapq.heappop(self._ends)
            # A task that was lost continues under another id.
            if self._end_of.pop(name, None) is not None:
                self._open_job_tasks -= self._forget(name) and bool(self.progress.times.is_work[task_number(name)])
                ended.append(name)
        events.now = max(events.now, at)
        self._preemptions = 0 if ended else self._preemptions
        self._last_change = max(self._last_change, events.now)
        changes = api.Changes.each([api.Delete(api.Task, name) for name in ended])
        if self._submitter is not None:
            for job in dict.fromkeys(map(self._job_of, ended)):
                if job != NO_JOB and job not in self._job_tasks:
                    self._submitter.gate.on_end(job, self._elapsed)
            changes += self._pop_arrivals()
        elif self._trace.jobs and self._next_arrival is not None and self._next_arrival.at == events.now:
            changes += self._pop_arrivals()
        self._control_plane.commit(changes)

    def _forget(self, name: api.TaskId) -> bool:
        """Drop the entries of a task that is deleted. Return whether it belongs to a job."""
        job = self._job_of(name)
        if job != NO_JOB:
            del self._job_tasks[job][name]
            if not self._job_tasks[job]:
                del self._job_tasks[job]
        return job != NO_JOB

    def _requeue(self, preempted: Sequence[api.Task]) -> None:
        """Let preempted jobs wait again. Raises PluginError if the queue does nothing else any more."""
        self._preemptions += 1
        check_preemptions(self._preemptions, self._control_plane.host)
        self._create_again(preempted, is_preemption=True)
        self._ends = sorted(end for end in self._ends if end[1] in self._end_of)

    def _create_lost_tasks(self) -> None:
        """Create the tasks that were lost at this instant again, on whichever nodes, in the order of their arrivals."""
        lost, self._lost = self._lost, []
        self._create_again(sorted(lost, key=lambda task: task_number(task.id)))

    def _create_again(self, lost: Sequence[api.Task], *, is_preemption: bool = False) -> None:
        """Create lost tasks again, with the others of their jobs. No orchestrator does this without a service."""
        view = self._control_plane.view
        names = dict.fromkeys(task.id for task in lost if view.task(task.id) is not None)
        for job in dict.fromkeys(map(self._job_of, names)):
            self._starting.pop(job, None)
            others = [view.task(name) for name in self._job_tasks.get(job, ()) if name not in names]
            self._on_restarts(sum(task is not None and task.status.state is _RUNNING for task in others))
            names |= self._job_tasks.get(job, {})
            if job != NO_JOB:
                self._stop_job(job, is_preemption=is_preemption)
        self._control_plane.commit(api.Changes.each(self._replace_tasks(names)))

    def _stop_job(self, job: int, *, is_preemption: bool) -> None:
        tasks = list(map(task_number, self._job_tasks[job]))
        self.progress.stop(tasks, self._cut_at.pop(job, self._elapsed), is_preemption=is_preemption)

    def _replace_tasks(self, names: Iterable[api.TaskId]) -> list[api.Action]:
        actions: list[api.Action] = []
        for old in names:
            if self._job_of(old) == NO_JOB:
                self.progress.stop([task_number(old)], self._elapsed, is_preemption=False)
            self._end_of.pop(old, None)
            base, _, turn = old.partition(".")
            name = api.TaskId(f"{base}.{int(turn or 0) + 1}")
            self._forget(old)
            actions += [api.Delete(api.Task, old), *self._create([name])]
        return actions

    # --- machines

    def _run_event(self, event: MachineEvent) -> None:
        node = self._nodes[event.machine]
        if event.event == "start":
            self._control_plane.start(node)
        elif event.event == "stop":
            self._control_plane.stop(node)
            self._cut_jobs_on(node)
        elif event.resources is not None:
            self._control_plane.resize(node, event.resources)

    def _cut_jobs_on(self, node: api.NodeId) -> None:
        """End the progress of the jobs of a machine without power. They wait again once the cluster has noticed it."""
        for task in self._control_plane.view.tasks_on(node):
            if task.id in self._end_of and (job := self._job_of(task.id)) != NO_JOB:
                self._cut_at[job] = self._elapsed
                for name in self._job_tasks[job]:
                    self._end_of.pop(name, None)
            elif task.id in self._end_of:
                self._unnoticed_until = self._elapsed + self._control_plane.lost_after + FIRST_REPORT


def describe_waiting(cluster: ObservedCluster) -> str:
    """Return the time of the run and the tasks that wait, for an error."""
    waiting = Counter(
        task.service_annotations.name or task.service_id
        for task in cluster.view.tasks()
        if not task.node_id and task.status.state == api.TaskState.PENDING
    )
    groups = ", ".join(f"{count} of {name}" for name, count in waiting.most_common(_NAMED_GROUPS))
    more = f" and {len(waiting) - _NAMED_GROUPS} other services" if len(waiting) > _NAMED_GROUPS else ""
    word = "task waited" if waiting.total() == 1 else "tasks waited"
    tasks = f"{waiting.total()} {word} for a node: {groups}{more}" if waiting else "no task waited for a node"
    return f"at {cluster.elapsed / api.SECOND:.2f} s of the run, {tasks}"


def check_preemptions(turns: int, host: Host) -> None:
    """Raise PluginError if the queue has preempted jobs in too many turns since the last end."""
    if turns > MAX_PREEMPTIONS:
        queue = host.hooks.queues[0].plugin
        raise EndlessPreemption(queue, "", f"preempted jobs in {MAX_PREEMPTIONS:,} turns, and none has ended since")


def task_number(name: api.TaskId) -> int:
    """Return the index in the trace of a task of the player."""
    return int(name[1:10])
