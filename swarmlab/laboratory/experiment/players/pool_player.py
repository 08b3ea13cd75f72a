"""Plays jobs on a single machine by counting its resources, without store, scheduler and agents.

With one node, a strategy has no choice. So the decisions, their log and the metrics are those of `TracePlayer` on a
`VirtualCluster`, in a twentieth of the time.
"""

import random
import time
from collections.abc import Callable, Mapping, Sequence
from heapq import heapify, heappop, heappush
from typing import Any, Protocol

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.control_plane.virtual.virtual_cluster import Recorder
from swarmlab.framework.component.virtual_time import EPOCH, EventQueue
from swarmlab.framework.store import EMPTY, Snapshot, apply
from swarmlab.laboratory.experiment.meters.run_metrics import PoolLoad, RunMetrics
from swarmlab.laboratory.experiment.meters.task_meter import SETTLED
from swarmlab.laboratory.experiment.players import trace_player
from swarmlab.laboratory.experiment.players.job_gate import needs_gate
from swarmlab.laboratory.experiment.players.trace_objects import pending_task
from swarmlab.laboratory.experiment.players.work_progress import WorkProgress
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.traces import ENDLESS, Trace
from swarmlab.laboratory.traces.task_labels import labels_of
from swarmlab.plugin_host.calls.circuit_breaker import InvalidResult
from swarmlab.plugin_host.discovery.loading import DEFAULT_PLUGINS
from swarmlab.plugin_host.hooks.shortcuts import follows_order, queue_needs_room
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.queues.job_placer import GPU, JobState, Units
from swarmlab.plugin_host.queues.pool import NEVER, TIME_SLICE, PoolDecisions, PoolLoop, PoolRequest
from swarmlab.scheduling.scheduler import SchedulerColumns
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: Most arrivals of one request, apart from those of the same instant.
_MAX_ARRIVALS = 2000
_RUNNING = api.TaskStatus(state=api.TaskState.RUNNING)


def is_pool_run(run: Run, trace: Trace, host: Host) -> bool:
    """Return whether only the queue and the free amounts of one machine decide when the jobs run."""
    hooks, strategy = host.hooks, type(host.strategy)
    functions = [one for each in (host, *host.measuring_hosts) for some in each.hooks.by_hook.values() for one in some]
    speeds = hooks.speeds if hooks.speeds and any(job.max_size for job in trace.jobs) else ()
    return (
        len(trace.machines) == len(hooks.queues) == 1
        and len(trace.jobs) == len(trace)
        and len(np.unique(trace.job[trace.job >= 0])) == len(trace)
        and not (trace.events or run.regret or (trace.lifetime == ENDLESS).any())
        and not needs_gate(trace.jobs)
        and not any(kind.constraints or kind.labels or kind.service for kind in trace.kinds)
        and all(map(_to_units, [trace.machines[0].resources, *(kind.resources for kind in trace.kinds)]))
        and all(one in (*hooks.queues, *speeds, *hooks.metrics) or one.plugin in DEFAULT_PLUGINS for one in functions)
        and follows_order(strategy)
        and not host.registry.proposers
    )


def _to_units(resources: api.Resources) -> Units | None:
    """Return the amounts as a queue counts them; None if there are other resources."""
    counted = [item.discrete_resource_spec for item in resources.generic]
    gpus = [item.value for item in counted if item is not None and item.kind == GPU]
    return (resources.nano_cpus, resources.memory_bytes, 1000 * sum(gpus)) if len(gpus) == len(counted) else None


class PoolCluster:
    """One node and the jobs that wait or run. They become objects of a store only when a metric reads them.

    Each job has one task, so both have the same index in the trace. It is an `ObservedCluster`.
    """

    moves = 0

    def __init__(self, trace: Trace, specs: Sequence[api.TaskSpec], node: api.Node, host: Host) -> None:
        self.events = EventQueue(EPOCH)
        self.trace, self.node, self.host = trace, node, host
        self._specs = specs
        #: No plugin of such a run has a say in where tasks fit, so the samples need not ask them.
        self._host_without_plugins = Host(host.strategy, catalog=host.registry.catalog)
        #: {job: when it began to wait}, and {job: its end}
        self.waiting: dict[int, api.Instant] = {}
        self.running: dict[int, int] = {}
        #: {job: how often it got new tasks, after a preemption or for another size}, unless that is 0.
        self.renewals: dict[int, int] = {}
        #: Number of tasks of each job. Only an elastic one can have several.
        self.sizes = [1] * len(trace)
        #: Time of the last arrival, start, preemption or end.
        self.last_change = self.events.start
        self._snapshot = apply(EMPTY, api.Changes.atomic(api.Create(node)).groups, EPOCH, 1).snapshot
        self._columns = SchedulerColumns()
        self._columns.reset(self._snapshot)
        #: {running job in the snapshot: its task}
        self._stored: dict[int, api.TaskId] = {}

    @property
    def elapsed(self) -> api.Duration:
        """Virtual time since the start."""
        return api.between(self.events.start, self.events.now)

    @property
    def view(self) -> Snapshot:
        """The node and all tasks."""
        _, snapshot = self.placement()
        for job, since in self.waiting.items():
            changes = api.Changes.atomic(api.Create(self._to_task(job)))
            snapshot = apply(snapshot, changes.groups, since, snapshot.version + 1).snapshot
        return snapshot

    def current_view(self) -> SchedulerView:
        """Return the view that a scheduler would have now, without the pending tasks."""
        columns, snapshot = self.placement()
        return columns.cluster_view(snapshot, self.events.now, random.Random(0), self._host_without_plugins)

    def count_waiting(self) -> int:
        """Return the number of jobs that wait."""
        return len(self.waiting)

    def has_power(self, node_id: api.NodeId) -> bool:
        """Return whether a machine has not failed, whatever the managers have noticed."""
        return node_id == self.node.id

    def call_at(self, at: api.Instant, observe: Callable[[], None]) -> None:
        """Call `observe` after the decisions of this instant."""
        self.events.schedule_at(at, observe)

    def placement(self) -> tuple[SchedulerColumns, Snapshot]:
        """Return the load of the node, and a snapshot with the node and the running tasks."""
        ended = [
            job
            for job, task in self._stored.items()
            if job not in self.running or (job in self.renewals and task != self.task_id(job))
        ]
        actions: list[api.Action] = [api.Delete(api.Task, self._stored.pop(job)) for job in ended]
        for job in self.running:
            if job not in self._stored:
                task = self._to_task(job)
                needs = task.spec.resources and task.spec.resources.reservations
                held = needs.generic if needs else ()
                task = replace(task, node_id=self.node.id, status=_RUNNING, assigned_generic_resources=held)
                actions.append(api.Create(task))
                self._stored[job] = task.id
        if actions:
            applied = apply(self._snapshot, (tuple(actions),), self.events.now, self._snapshot.version + 1)
            self._snapshot = applied.snapshot
            self._columns.apply_commit(applied.snapshot, applied.changes)
        return self._columns, self._snapshot

    def task_id(self, job: int) -> api.TaskId:
        """Return the id that `TracePlayer` gives the present task of a job."""
        first = "t" + str(job).zfill(9)
        return api.TaskId(f"{first}.{self.renewals[job]}" if job in self.renewals else first)

    def _to_task(self, job: int) -> api.Task:
        kind = self.trace.kind.item(job)
        task = pending_task(self.trace.kinds[kind], self._specs[kind], self.trace.jobs[job], labels_of(self.trace, job))
        return replace(task, id=self.task_id(job))


class PoolObserver(Protocol):
    """Receives what the commits of another cluster would show. The times are instants."""

    def on_start(self, job: int, since: int, now: int) -> None:
        """Record the start of a job that has waited since then."""

    def on_stop(self, job: int, now: int, cause: str) -> None:
        """Record that a job has "finished", or was "preempted" or "resized"."""

    def on_waiting_resize(self, job: int, since: int, now: int) -> None:
        """Record that a job which has waited since then is about to get another size."""


class PoolPlayer:
    """Sends the arrivals to a `PoolLoop`, and checks and carries out its decisions. It is a `WorkloadPlayer`.

    The loop runs in the process of the queue, unless that is confined: it has the lifetimes, and arrivals in advance.
    Whatever it returns, no job starts before its arrival or without room, and only this class records times.

    Args:
        run: Settings of the run.
        cluster: Gets the jobs.
        rejected: Whether each job can never start.
        metrics: Counts the placements.
        on_record: Called for each decision.
        spans: Gets the real nanoseconds of each turn that has changed something.
    """

    def __init__(
        self,
        run: Run,
        cluster: PoolCluster,
        rejected: NDArray[np.bool_],
        metrics: RunMetrics,
        on_record: Recorder,
        spans: list[int],
    ) -> None:
        trace, description = cluster.trace, cluster.node.description
        self._cluster, self._metrics, self._on_record, self._spans = cluster, metrics, on_record, spans
        self.progress = WorkProgress(trace, rejected, run.preemption_cost, run.checkpoint)
        self.periods: PoolObserver | None = None
        #: Records the start of a job, and returns the time until its end.
        self._begin_job: Callable[[int, int], int] = self.progress.start
        total = _to_units(description.resources) if description and description.resources else None
        assert total is not None, "`is_pool_run` has checked the machine"
        self._total = self._free = total
        units = [_to_units(kind.resources) or total for kind in trace.kinds]
        self._kinds: list[int] = trace.kind.tolist()
        self._units = [units[kind] for kind in self._kinds]
        self._numbers = {job.name: number for number, job in enumerate(trace.jobs)}
        #: The jobs that can start, their arrivals, and how many of them were sent and have arrived.
        self._jobs: list[int] = np.flatnonzero(~rejected).tolist()
        self._arrivals: list[api.Instant] = [*(trace.at[~rejected] + cluster.events.start).tolist(), api.Instant(2**63)]
        self._sent = self._arrived = 0
        #: Heap of (end, running job).
        self._ends: list[tuple[int, int]] = []
        self._last_end = cluster.events.start
        #: Input of the next request.
        self._victims: list[tuple[str, api.Duration | None, int]] = []
        #: Number of turns with preemptions since the last end.
        self._preemptions = 0
        #: (when the job began to wait, its start) since the last update of the metrics.
        self._placements: list[tuple[int, int]] = []
        self._node_name = api.node_name(cluster.node)
        self._empty_node = cluster.current_view().nodes
        self._strategy = cluster.host.strategy.name
        self._queue = queue = cluster.host.hooks.queues[0]
        remote = getattr(queue.function, "advance_pool", None)
        is_local = remote is None or run.limits.confined or run.limits.decision < 50 * TIME_SLICE
        loop = PoolLoop(queue.function, time.perf_counter_ns, needs_room=queue_needs_room(cluster.host.hooks))
        self._advance: Callable[[PoolRequest, Mapping[str, Any]], PoolDecisions] = (
            loop.advance if is_local or remote is None else remote
        )

    @property
    def last_task_change(self) -> api.Instant:
        """Time of the last arrival, start, preemption or end."""
        return self._cluster.last_change

    def describe_decision(self) -> str:
        """Return when the present call of the queue has begun. It has many turns."""
        return f"after {self._cluster.elapsed / api.SECOND:.2f} s of the run"

    def run_until(self, elapsed: api.Duration) -> None:
        """Run the simulation until `elapsed`."""
        until = api.after(self._cluster.events.start, elapsed)
        while (last := self._arrivals[min(self._sent + _MAX_ARRIVALS, len(self._jobs))]) < until:
            self._decide_until(last)
        self._decide_until(until)
        self._pass_time(until, inclusive=True)

    def run_until_jobs_end(self, horizon: api.Duration) -> None:
        """Run until the last job has ended or nothing can start any more, at most until `horizon` unless that is 0."""
        cluster = self._cluster
        limit = api.after(cluster.events.start, horizon) if horizon else NEVER
        decisions = self._decide_until(limit, trace_player.MAX_IDLE_EVENTS)
        end = max([self._last_end, *cluster.running.values()])
        if cluster.waiting or self._arrived < len(self._jobs):
            end = max(end, cluster.events.start + cluster.trace.span) + SETTLED
            end = limit if decisions.has_timer else max(end, decisions.now)
        end = max(end, cluster.events.now)
        self._pass_time(api.Instant(min(end, limit)), inclusive=True)

    def _decide_until(self, until: api.Instant, most_idle: int | None = None) -> PoolDecisions:
        """Have the queue decide until then, and carry it out. Return the last result of the loop."""
        host, arrivals = self._cluster.host, self._pop_arrivals(until)
        while True:
            request = PoolRequest(
                total=self._total,
                node=self._empty_node,
                facts=host.run_facts,
                until=until,
                arrivals=arrivals,
                victims=self._victims,
                most_idle=most_idle,
            )
            arrivals, self._victims = [], []
            decisions = host.caller.call(
                lambda: self._advance(request, host.hooks.options),  # noqa: B023 - it is called at once
                self._queue.plugin,
                "swarmlab_schedule",
                None,
            )
            try:
                self._apply(decisions, until)
            except InvalidResult as error:
                raise api.PluginError(self._queue.plugin, "swarmlab_schedule", str(error)) from None
            if decisions is not None and decisions.is_done:
                return decisions

    def _pop_arrivals(self, until: api.Instant) -> list[tuple[JobState, int]]:
        arrivals, jobs, remaining = [], self._cluster.trace.jobs, self.progress.remaining
        while (arrived := self._arrivals[self._sent]) <= until:
            number = self._jobs[self._sent]
            self._sent += 1
            job = jobs[number]
            state = JobState(
                name=job.name,
                user=job.user,
                queue=job.queue,
                priority=job.priority,
                labels=labels_of(self._cluster.trace, number) or None,
                tasks=1,
                units=self._units[number],
                requested=job.requested or None,
                arrived=arrived,
                details=job.details,
            )
            arrivals.append((state, remaining(number)))
        return arrivals

    def _apply(self, decisions: object, until: api.Instant) -> None:
        """Carry out decisions. Raises InvalidResult if a queue could not have made them."""
        if not isinstance(decisions, PoolDecisions):
            raise InvalidResult(f"gave {type(decisions).__name__}, wanted: decisions")
        for note in decisions.notes:
            self._cluster.host.add_note(*note)
        events, next_sample = self._cluster.events, 0
        for now, victims, starts, span in decisions.turns:
            if not events.now <= now <= until:
                raise InvalidResult(f"decides at {now} ns, wanted: from {events.now} to {until}")
            if next_sample < now:
                self._pass_time(now)
                next_sample = events.next_due() or NEVER
            else:
                self._end_and_arrive(now)
                events.now = now
            self._spans.append(span)
            self._cluster.last_change = now
            self._carry_out(now, victims, starts)

    def _carry_out(self, now: api.Instant, victims: list[str], starts: list[str]) -> None:
        if victims:
            self._preempt(victims, now)
        for name in starts:
            self._start(name, now)

    def _pass_time(self, until: api.Instant, *, inclusive: bool = False) -> None:
        """Handle the ends and arrivals until then, and the samples before it; if `inclusive`, also those at it."""
        events = self._cluster.events
        while (due := events.next_due()) is not None and due < until + inclusive:
            self._end_and_arrive(due)
            self._update_metrics()
            events.step()
        self._end_and_arrive(until)
        events.now = until
        if inclusive:
            self._update_metrics()

    def _update_metrics(self) -> None:
        cluster = self._cluster
        running = sum(map(cluster.sizes.__getitem__, cluster.running))
        self._metrics.count_placements(self._placements, PoolLoad(self._free, running, cluster.count_waiting()))
        self._placements = []

    def _end_and_arrive(self, until: api.Instant) -> None:
        cluster, ends = self._cluster, self._ends
        while ends and ends[0][0] <= until:
            end, job = heappop(ends)
            self._release(job, end, "finished")
            self._preemptions = 0
            self._last_end = cluster.last_change = api.Instant(end)
        while (arrived := self._arrivals[self._arrived]) <= until:
            cluster.waiting[self._jobs[self._arrived]] = arrived
            self._arrived += 1
            if arrived > cluster.last_change:
                cluster.last_change = arrived

    def _release(self, job: int, now: int, cause: str) -> None:
        if self.periods is not None:
            self.periods.on_stop(job, now, cause)
        del self._cluster.running[job]
        free, units = self._free, self._units[job]
        self._free = free[0] + units[0], free[1] + units[1], free[2] + units[2]

    def _start(self, name: str, now: api.Instant) -> None:
        cluster, job = self._cluster, self._numbers.get(name, -1)
        since = cluster.waiting.pop(job, None)
        if since is None:
            raise InvalidResult(f"starts the job {name!r}, wanted: one that waits")
        kind, size = self._kinds[job], cluster.sizes[job]
        free, units = self._free, self._units[job]
        self._free = free = free[0] - units[0], free[1] - units[1], free[2] - units[2]
        if free[0] < 0 or free[1] < 0 or free[2] < 0:
            raise InvalidResult(f"starts the job {name!r}, wanted: one that fits")
        elapsed = api.Duration(now - cluster.events.start)
        end = cluster.running[job] = now + self._begin_job(job, elapsed)
        self.progress.job_nodes[job] = self._node_name
        heappush(self._ends, (end, job))
        self._placements.append((since, now))
        if self.periods is not None:
            self.periods.on_start(job, since, now)
        fields = {
            "group": f"one-off:{cluster.task_id(job)}",
            "job": name,
            "nodes": {cluster.node.id: size},
            "pending": 0,
            "service": cluster.trace.kinds[kind].name,
            "strategy": self._strategy,
            "tasks": size,
        }
        self._on_record(elapsed, "scheduler", "placed", fields)

    def _preempt(self, victims: Sequence[str], now: api.Instant) -> None:
        cluster, progress = self._cluster, self.progress
        self._preemptions += 1
        trace_player.check_preemptions(self._preemptions, cluster.host)
        for name in victims:
            job = self._numbers.get(name, -1)
            if job not in cluster.running:
                raise InvalidResult(f"preempts the job {name!r}, wanted: one that runs")
            self._release(job, now, self._name_stop(name))
            cluster.waiting[job] = now
            cluster.renewals[job] = cluster.renewals.get(job, 0) + 1
            self._stop_job(job, name)
            self._victims.append((name, progress.requested(job) or None, progress.remaining(job)))
        self._ends = [(end, job) for job, end in cluster.running.items()]
        heapify(self._ends)

    def _name_stop(self, _name: str, /) -> str:
        return "preempted"

    def _stop_job(self, job: int, name: str) -> None:
        elapsed = self._cluster.elapsed
        self.progress.stop([job], elapsed, is_preemption=True)
        self._on_record(elapsed, "scheduler", "preempted", {"job": name, "tasks": self._cluster.sizes[job]})
