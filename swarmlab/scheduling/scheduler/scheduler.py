"""Scheduler component: assigns pending tasks to nodes."""

import random
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.component import (
    CancelTimer,
    Effect,
    Event,
    ProposalQueue,
    Proposed,
    Record,
    SetTimer,
    TimerFired,
)
from swarmlab.framework.store import BecameLeader, Committed, Snapshot
from swarmlab.plugin import NOT_SEARCHED, Decision, Group, Ints, PluginError
from swarmlab.plugin_host.discovery.registry import by_label, choices_of
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.notes.scale_down_notes import warn_of_movers
from swarmlab.plugin_host.plan_evaluator import PlanEvaluation
from swarmlab.plugin_host.queues.job_placer import JobAttempts, JobState
from swarmlab.plugin_host.queues.job_sizes import SizeModel
from swarmlab.plugin_host.queues.pool import NEVER
from swarmlab.scheduling.facts.data_nodes import is_attached
from swarmlab.scheduling.facts.pending_causes import DATA
from swarmlab.scheduling.facts.replica_data import DATA_KIND
from swarmlab.scheduling.moves import REBALANCER_STATE
from swarmlab.scheduling.orchestrator.services import PolicyChoice
from swarmlab.scheduling.orchestrator.slots import ServiceContext
from swarmlab.scheduling.scheduler.columns.demand import (
    group_of_service,
    has_only_started,
    is_active,
    job_of,
    occupies_node,
    to_group,
)
from swarmlab.scheduling.scheduler.columns.node_columns import FailureHistory, NodeColumns
from swarmlab.scheduling.scheduler.explain import explain_observed_task, explain_service, explain_task
from swarmlab.scheduling.scheduler.pending.awaited_tasks import weigh_replicas
from swarmlab.scheduling.scheduler.pending.backlog import Backlog
from swarmlab.scheduling.scheduler.pending.pending_tasks import OBSERVED, PendingTasks
from swarmlab.scheduling.scheduler.plugin_state import PLUGIN_STATE, follow_plugin_state
from swarmlab.scheduling.scheduler.queue.job_plans import reserved_nodes
from swarmlab.scheduling.scheduler.queue.job_queue import JobQueue, TurnRecord
from swarmlab.scheduling.scheduler.removal.replica_scores import ReplicaScorer
from swarmlab.scheduling.scheduler.removal.scale_down import RemovalPace, choose_removals
from swarmlab.scheduling.scheduler.rounds.deferrals import Deferral, DeferredGroup
from swarmlab.scheduling.scheduler.rounds.round import SchedulingRound
from swarmlab.scheduling.scheduler.views.decision_history import DecisionHistory, DecisionRecord
from swarmlab.scheduling.scheduler.views.scheduler_columns import SchedulerColumns
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: {state of a circuit breaker: its event}
_EVENTS = {"open": "plugin-left-out", "half-open": "plugin-tried", "closed": "plugin-back"}


def fault_records(host: Host, faults: Iterable[PluginError] | None = None) -> list[Record]:
    """Return log records for plugin faults and for circuit breaker changes.

    Without `faults`, the faults since the last call are taken from the host.
    """
    records = []
    for fault in host.caller.pop_faults() if faults is None else faults:
        fields = {"plugin": fault.plugin, "hook": fault.hook, "error": str(fault)}
        if traceback := host.caller.take_traceback(fault):
            fields["traceback"] = traceback
        records.append(Record("plugin-failed", fields))
    for change in host.caller.pop_breaker_changes():
        fields = {"plugin": change.plugin, "hook": change.hook, "error": change.error}
        if change.state == "open":
            fields["seconds"] = f"{change.span / api.SECOND:g}"
        records.append(Record(_EVENTS[change.state], fields))
    return records


def warning_records(host: Host, view: Snapshot) -> list[Record]:
    """Return log records with warnings about the loaded strategies and plugins. Only a live cluster gets any."""
    notes = warn_of_movers(host.registry) if host.real_time and not is_attached(view) else ()
    return [Record("plugin-warning", {"plugin": note.plugin, "warning": note.text}) for note in notes]


TICK = "tick"
_PENDING, _REMOVED = api.TaskState.PENDING, api.ChangeKind.REMOVED  # Compared for every task of every commit.
#: Timer that checks whether the plan evaluation has finished.
EVALUATION_TICK = "judged"
#: Timer for the queue's next turn, for a strategy's `Plan.retry_at`, and for the end of a wait for local data.
QUEUE_TICK = "queue"


class Scheduler:
    """Component that assigns pending tasks to nodes, in scheduling rounds.

    A round follows a commit that may let a pending task fit. Commits come in bursts, so the scheduler debounces them:
    it waits until no such commit has come for `debounce`, but at most `latency`. One proposal is under way at a time;
    changes in the meantime are handled after it. A decision counts only once it is committed. If the store refuses it,
    the task stays pending for the next round.

    Source: SwarmKit `manager/scheduler/scheduler.go`.

    Args:
        host: Strategies and plugins.
        rng: Random generator of the strategies.
        debounce: Time without such commits before a round begins.
        latency: Longest time from the first such commit to the round.
        memory: Failure history of an earlier scheduler, for the first leader term.
        on_round: Called after each round, with its time, the tasks that it has deferred, and the queue's turn.
        explains: Record the reasons of decisions, and update the text of a pending task whenever its reasons change,
            not only once.
        places: Assign tasks to nodes. If not, a round only finds why pending tasks have no node.
    """

    name = "scheduler"

    def __init__(
        self,
        host: Host,
        rng: random.Random,
        *,
        debounce: api.Duration = api.Duration(50 * api.MILLISECOND),  # noqa: B008 - an integer
        latency: api.Duration = api.SECOND,
        memory: FailureHistory | None = None,
        on_round: Callable[[api.Instant, tuple[Deferral, ...], TurnRecord | None], None] | None = None,
        explains: bool = True,
        places: bool = True,
    ) -> None:
        #: Queue timers that fire after this instant are ignored.
        self.last_turn: api.Instant | None = None
        #: True while the store mirrors a change of another cluster over several commits. No task is placed meanwhile.
        self.is_following = False
        self._places = places
        self._host = host
        self._proposals: ProposalQueue[api.TaskId] = ProposalQueue(TICK)
        self._explains = explains
        self._on_round = on_round
        self._initial_failure_history = memory
        self._rng = rng
        self._debounce = debounce
        self._latency = latency
        self._reset()

    def _reset(self) -> None:
        self._generation = self._host.registry.generation
        self._columns = SchedulerColumns()
        self._pending_tasks = PendingTasks()
        self._queue = JobQueue(self._host) if self._host.hooks.queues else None
        self._decision_history = DecisionHistory() if self._explains else None
        self._backlog = None if self._explains else Backlog()
        self._view: Snapshot | None = None
        #: When the timer `QUEUE_TICK` is due; None if it is not set.
        self.next_turn: api.Instant | None = None
        #: Whether a change since the last round may let a pending task be placed.
        self._dirty = False
        #: Whether the last round postponed tasks, as for a background search. The next `TICK` then runs a round.
        self._has_deferred_tasks = False
        #: Whether the last round rejected a task that may become feasible once another task is placed.
        self._awaits_placement = False
        #: Latest start of the next round; None while no timer is set.
        self._deadline: api.Instant | None = None
        #: Earliest start of the next round, after a round has used up its time limit.
        self._backoff_ends = api.Instant(0)
        self._removal_pace = RemovalPace()
        self._proposals.reset()
        #: Nodes without recent usage samples, if a plugin measures usage.
        self._stale: frozenset[api.NodeId] = frozenset()
        self._decisions: list[Decision] = []

    def step(self, event: Event, now: api.Instant) -> Sequence[Effect]:
        """Handle a commit, a timer, the end of a proposal or the start of a leader term."""
        # Test the three most frequent events first, and without `match`, which takes several times as long.
        if type(event) is Committed:
            return self._on_commit(event.view, event.changes, now)
        if type(event) is TimerFired and event.name == TICK:
            self._deadline = None
            self._dirty |= self._has_deferred_tasks
            return self._round(now)
        if type(event) is Proposed and self._proposals.awaits(event):
            return self._on_proposal_end(event, now)
        match event:
            case TimerFired(name) if name == QUEUE_TICK and (self.last_turn is None or now <= self.last_turn):
                self._dirty = True
                return self._round(now)
            case TimerFired(name) if name == EVALUATION_TICK:
                return self._on_evaluation_tick(now)
            case BecameLeader(view):
                return self._become_leader(view, now)
        return ()

    def explain(self, task_id: api.TaskId, view: Snapshot, now: api.Instant) -> api.Explanation:
        """Return why the task is on its node, or why it has none. Raises NotFound."""
        task, cluster_view = view.task(task_id), self._explained_view(view, now)
        is_observed = task is not None and OBSERVED in task.annotations.labels
        places = self._places and not is_observed
        explain = explain_task if places else explain_observed_task
        # If another scheduler now places the task, our record of it is outdated.
        found = explain(task_id, cluster_view, None if is_observed else self.decision_record(task_id))
        if places and found.verdict == "placed" and task is not None:
            group = to_group(f"explain:{task_id}", task, view.service(task.service_id), 1)
            found = replace(found, summary=found.summary + self._describe(group, cluster_view, found.strategy))
        strategy = self._host.strategy
        return replace(found, formula=strategy.formula()) if found.strategy == strategy.name else found

    def explain_service(self, service_id: api.ServiceId, view: Snapshot, now: api.Instant) -> api.ServiceExplanation:
        """Return where the tasks of the service are, and why some are pending. Raises NotFound."""
        cluster_view = self._explained_view(view, now)
        service = view.service(service_id)
        strategy = self._host.strategy
        if service is not None:
            strategy = self._host.registry.select(cluster_view.group_of(service_id)).strategy
        found = explain_service(service_id, cluster_view, self.decision_record, strategy.name, strategy.formula())
        words = self._describe(cluster_view.group_of(service_id), cluster_view, found.strategy)
        return replace(found, summary=found.summary + words)

    def _explained_view(self, view: Snapshot, now: api.Instant) -> SchedulerView:
        """Return the view for explanations, in which nodes with capacity reserved for queued jobs are refused."""
        found = self.current_view(view, now)
        if self._queue is not None and self._queue.index.held:
            refusals = reserved_nodes(self._queue.held_plans(found), found)
            found.close_nodes(lambda _: refusals)
        return found

    def _describe(self, group: Group, view: SchedulerView, strategy: str) -> str:
        """Return a summary suffix that says how `strategy` places the group; empty if another strategy does."""
        name, words = self._host.describe_placement(group, view)
        return f"; {name}: {words}" if words and name == strategy else ""

    @property
    def columns(self) -> NodeColumns:
        """Columns of the nodes and their load, as of the last commit. Read only."""
        return self._columns

    def use_sizes(self, model: SizeModel) -> None:
        """Let the queue of a simulation resize the elastic jobs that arrive from now on."""
        if self._queue is not None:
            self._queue.index.size_model = model

    def connect_power(self, on_attempts: Callable[[JobAttempts], None], boot_ends: Callable[[], Ints]) -> None:
        """Connect the queue to simulated power management.

        `on_attempts` receives the nodes and sizes that waiting jobs need. `boot_ends` returns when each sleeping node
        will be ready.
        """
        if self._queue is not None:
            self._queue.on_attempts, self._queue.index.boot_ends = on_attempts, boot_ends

    def _has_elastic_jobs(self) -> bool:
        return self._queue is not None and bool(self._queue.index.elastic)

    def submit_job(self, state: JobState) -> None:
        """Pass a job of a simulated workload to the queue before it has tasks."""
        if self._queue is not None:
            self._queue.index.submit(state)

    @property
    def pending_tasks(self) -> Collection[api.Task]:
        """Tasks without a node, in the order in which they began to wait."""
        return self._pending_tasks.tasks.values()

    def count_pending(self) -> Counter[api.ReasonCode]:
        """Return the number of pending tasks for each reason code."""
        return self._pending_tasks.count_codes()

    def has_limits(self, service: api.ServiceId, now: api.Instant) -> bool:
        """Return whether a plugin's limit, such as a quota, applies to the service, whether or not it is reached."""
        if self._view is None or not self._host.hooks.limits:
            return False
        view = self.current_view(self._view, now)
        return bool(view.limits(view.group_of(service)))

    def pending_code(self, task_id: api.TaskId) -> api.ReasonCode:
        """Return the reason code with which the last round left the task pending."""
        return self._pending_tasks.code_of(task_id)

    @property
    def failure_history(self) -> FailureHistory:
        """Recent failures of tasks and losses of nodes, which the store does not hold."""
        return self._columns.failure_history()

    def decision_record(self, task_id: api.TaskId) -> DecisionRecord | None:
        """Return the last decision about the task; None if it is no longer stored."""
        return None if self._decision_history is None else self._decision_history.of(task_id)

    def shortages(self, task_id: api.TaskId) -> tuple[api.Shortage, ...]:
        """Return why the last decision found no node for the task; empty if it found one or is not stored."""
        record = self.decision_record(task_id)
        return record.shortages if record is not None and not record.placed else ()

    def violations(self, view: Snapshot, now: api.Instant) -> tuple[api.Violation, ...]:
        """Return the tasks whose node violates a constraint or a hard term of their service."""
        return self.current_view(view, now).violations()

    def weigh_replicas(
        self,
        service: api.ServiceId,
        nodes: Mapping[int, api.NodeId],
        leaving: Collection[api.TaskId],
        view: Snapshot,
        now: api.Instant,
    ) -> Mapping[int, int]:
        """Return {slot: weight} for a scale-down: how many other tasks need that replica for their hard affinity.

        A weight of -1 marks an unneeded replica that violates a hard term itself. `nodes` is {slot: its node}.
        `leaving` has the tasks whose removal is not committed yet.
        """
        # The orchestrator receives a commit before the scheduler. Check the previous view first, which is cheap.
        if service not in self.current_view(self._view or view, now).dependents:
            return {}
        found, tasks = self.current_view(view, now), filter(None, map(view.task, sorted(leaving)))
        return weigh_replicas(service, nodes, found.without_tasks(task.id for task in tasks if found.is_on_node(task)))

    def choose_removals(
        self, context: ServiceContext, slots: Mapping[int, Sequence[api.Task]], count: int, is_first: bool
    ) -> PolicyChoice | None:
        """Choose the slots that a scale-down to `count` replicas removes; None if Docker's default rule applies.

        The choice is empty until the scheduler has received the commit of `context.view`, and while `is_first` is
        false, which means that another service has removals that are not committed yet.
        """
        if self._view is None:  # The cluster's strategy selection is not applied yet.
            return PolicyChoice({})
        if is_attached(context.view) or self._host.scaling_platform:
            return None
        with self._removal_pace.measure(self._host.caller.deadlines, context.now):
            if not self._has_removal_rules(context, self._view):
                return None
            if not is_first or self._view.version < context.view.version:
                return PolicyChoice({}, rest_ends=self._removal_pace.rest_ends)
            removals = choose_removals(context, slots, count, self.current_view(context.view, context.now), self._host)
        return PolicyChoice(removals, fault_records(self._host), self._removal_pace.rest_ends)

    def _has_removal_rules(self, context: ServiceContext, view: Snapshot) -> bool:
        """Return whether a strategy or plugin affects which replicas are removed. `view` may be one commit behind."""
        host, group = self._host, group_of_service(context.service, 1)
        if (
            host.has_scale_down_policy(group)
            or ReplicaScorer(group, self.current_view(view, context.now), host).has_rules
        ):
            return True
        # A rule that has just failed stays blocked until its fault is reported, so let `choose_removals` report it.
        return host.caller.has_news

    def current_view(self, view: Snapshot, now: api.Instant) -> SchedulerView:
        """Return the cluster at `view`, as strategies see it.

        This is cheap if `view` is the last commit that the scheduler received. Otherwise all columns are rebuilt.
        """
        if self._columns.version != view.version:
            return self.view_for(view, now, self._host)
        # Use a separate generator: an explanation must not change the random choices of later decisions.
        return self._columns.cluster_view(view, now, random.Random(0), self._host)

    def view_for(self, view: Snapshot, now: api.Instant, host: Host) -> SchedulerView:
        """Return a freshly built view with the plugins of `host`, for example to test them before they are used."""
        columns = SchedulerColumns()
        columns.reset(view)
        return columns.cluster_view(view, now, random.Random(0), host)

    def _become_leader(self, view: Snapshot, now: api.Instant) -> Sequence[Effect]:
        disabled = follow_plugin_state(self._host, view)
        self._reset()
        self._columns.reset(view)
        if self._initial_failure_history is not None:
            self._columns.restore_failure_history(self._initial_failure_history)
            self._initial_failure_history = None
        self._pending_tasks = PendingTasks(view.tasks())
        if self._queue is not None:
            self._queue.index.load(view, now)
        self._view = view
        self._dirty = True
        chosen = self._select_strategies(view.cluster(), None)
        return [CancelTimer(TICK), *disabled, *chosen, *warning_records(self._host, view), *self._round(now)]

    def _on_commit(self, view: Snapshot, changes: Sequence[api.Change], now: api.Instant) -> Sequence[Effect]:
        if self._view is None:
            return ()
        if self._generation != self._host.registry.generation:
            self._on_plugins_changed(self._view, now)
        if self._queue is not None:
            self._queue.index.apply_commit(view, changes, now)
        if self._backlog is not None and self._backlog.is_in_use:
            self._backlog.on_commit(changes)
        effects: list[Effect] = []
        #: Tasks that are no longer pending. A commit may have 100,000, so their old states are not read.
        assigned: list[api.Task] = []
        others: list[api.Change] = []
        removed: list[api.ServiceId] = []
        pop, task_type = self._pending_tasks.tasks.pop, api.Task
        for change in changes:
            new = change.object
            if type(new) is task_type and new.status.state is not _PENDING and pop(new.id, None) is not None:
                assigned.append(new)
                continue
            others.append(change)
            self._dirty |= self._update_pending(change)
            if type(new) is api.Cluster:
                if chosen := self._select_strategies(new, change.old):
                    effects += *chosen, *warning_records(self._host, view)
            elif new.id == PLUGIN_STATE:
                effects += follow_plugin_state(self._host, view)
                self._dirty = True
            elif type(new) is api.Service:
                if change.kind is _REMOVED:
                    removed.append(new.id)
                if change.kind is _REMOVED or new.spec != getattr(change.old, "spec", None):
                    self._host.caller.reset_service(new.spec.annotations.name)
        if removed and self._decision_history is not None:
            self._decision_history.remove_services(removed)
        if assigned:
            self._dirty |= self._placement_may_help() and any(map(occupies_node, assigned))
        for service, version, node in self._columns.apply_commit(view, others, assigned):
            effects.append(Record("faulty", {"service": service, "version": version, "node": node}))
        self._view = view
        if self._dirty:
            effects += self._schedule_round(now)
        return effects

    def _placement_may_help(self) -> bool:
        """Return whether an affinity term or a plugin may accept a pending task once another one has its node."""
        return self._awaits_placement or self._columns.has_attraction

    def _on_plugins_changed(self, view: Snapshot, now: api.Instant) -> None:
        """Request a round after the plugins or the policy have changed, and create or drop the job queue to match."""
        self._generation, self._dirty = self._host.registry.generation, True
        if not self._host.hooks.queues:
            self._queue = None
        elif self._queue is None:
            self._queue = JobQueue(self._host)
            self._queue.index.load(view, now)

    def _update_pending(self, change: api.Change) -> bool:
        """Update the index of pending tasks for one change. Return whether the change may let a pending task fit.

        The caller handles tasks that are no longer pending.
        """
        new, old = change.object, change.old
        if isinstance(new, api.Task):
            if change.kind is _REMOVED:
                self._pending_tasks.remove(new.id)
                # A cancelled job may have blocked the queue.
                return occupies_node(new) or (self._queue is not None and bool(job_of(new)))
            was = old if isinstance(old, api.Task) else None
            if new.status.state == _PENDING:
                self._pending_tasks.add(new)
                return was is None or was.status.state != _PENDING or not _equal_but_status(was, new)
            if was is not None and has_only_started(was, new):
                return False
            if was is None or not occupies_node(was):
                return self._placement_may_help() and occupies_node(new)
            # A task that is shutting down keeps its resources, but no longer counts for `max_replicas`.
            return not occupies_node(new) or (is_active(was) and not is_active(new))
        if isinstance(new, api.Resource):
            # The location of data, and which storage is shared, matter only to tasks that wait for their data.
            is_about_data = new.kind == DATA_KIND or new.id == REBALANCER_STATE
            return is_about_data and self._pending_tasks.has_code(DATA)
        return isinstance(new, api.Node) or (isinstance(new, api.Service) and change.kind is not api.ChangeKind.CREATED)

    def _select_strategies(self, cluster: api.Cluster | None, old: api.StoreObject | None) -> Sequence[Effect]:
        """Apply the strategies that the cluster object selects. Return a record for each change."""
        labels = cluster.spec.annotations.labels if cluster is not None else {}
        changed = self._host.registry.apply_choices(choices_of(labels))
        if not changed:
            return ()
        self._dirty = True
        # A new leader that adopts the stored selection logs a different event than a change of the selection.
        event = "strategy-changed" if old is not None else "strategy-followed"
        return [
            Record(event, {"pool": pool, "old": before, "new": text, "by": labels.get(by_label(pool), "")})
            for pool, before, text in changed
        ]

    def _schedule_round(self, now: api.Instant) -> Sequence[Effect]:
        """Debounce the next round after a change that may let a pending task fit. Without a delay, run it at once."""
        if self._proposals.is_busy or not (self._pending_tasks.tasks or self._has_elastic_jobs()):
            return ()
        if self._debounce <= 0:
            return self._round(now)
        if self._deadline is None:
            self._deadline = api.Instant(now + self._latency)
        return [SetTimer(TICK, min(api.Instant(now + self._debounce), self._deadline))]

    def _round(self, now: api.Instant) -> Sequence[Effect]:
        if self._view is None or self._proposals.is_busy or not self._dirty:
            return ()
        if now < self._backoff_ends:
            self._deadline = self._backoff_ends
            return [SetTimer(TICK, self._backoff_ends)]
        if self._generation != self._host.registry.generation:
            self._on_plugins_changed(self._view, now)
        if self.is_following:
            pending = self._pending_tasks.tasks.values()
            if self._on_round is not None and any(OBSERVED in task.annotations.labels for task in pending):
                # Shadow schedulers must decide the observed tasks before those get nodes. Defer all other tasks.
                others = self._pending_tasks.for_round().unassigned
                self._on_round(now, tuple(DeferredGroup(batch.id) for batch in others), None)
            return ()
        self._dirty = False
        if not self._pending_tasks.tasks and not self._has_elastic_jobs():
            self.next_turn = None
            if self._queue is not None:
                self._queue.next_turn = None  # The queue gets no turn while no job is pending.
            return ()
        # Report earlier plugin faults, such as from an explanation. That unblocks their hooks for this round.
        effects: list[Effect] = [*fault_records(self._host)] if self._host.caller.has_news else []
        view = self._columns.cluster_view(self._view, now, self._rng, self._host)
        scheduling_round = SchedulingRound(self._columns, view, self._host, self._decision_history)
        started = self._host.caller.now_if_timed()
        timers = self._decide(scheduling_round)
        if started is not None:
            self._host.caller.record_duration("", "round", started)
        if self._on_round is not None:
            self._on_round(now, scheduling_round.deferred, self._queue.last_turn if self._queue else None)
        if self._host.registry.hooks.usages:
            effects += self._usage_records(view)
        if self._host.caller.has_news:
            effects += fault_records(self._host)
        effects += timers
        if self._places:
            effects += scheduling_round.changes.records
        if self._host.evaluator.is_busy:
            effects.append(SetTimer(EVALUATION_TICK, api.after(now, api.SECOND)))
        changes = scheduling_round.changes.to_changes()
        if changes and self._places:
            self._decisions = scheduling_round.changes.decisions
            effects += self._proposals.propose_changes(changes)
        self._has_deferred_tasks = scheduling_round.retry_after is not None
        if scheduling_round.retry_after is not None:
            self._deadline = api.after(now, scheduling_round.retry_after)
            self._backoff_ends = self._deadline if scheduling_round.is_paused else self._backoff_ends
            effects.append(SetTimer(TICK, self._deadline))
        return effects

    def _decide(self, scheduling_round: SchedulingRound) -> Sequence[Effect]:
        """Decide about all pending tasks, jobs last if there is a queue. Return the effects on `QUEUE_TICK`."""
        queue, had_timer = self._queue, self.next_turn is not None
        self._host.retry_at, self._host.awaits_rule = None, False
        if queue is None:
            scheduling_round.decide(self._pending_tasks, backlog=self._backlog)
        else:
            queue.decide(scheduling_round, self._pending_tasks)
            self._dirty |= queue.is_due
        self._host.retry_failed_rules(scheduling_round.changes.view.now)
        self._awaits_placement = scheduling_round.awaits_placement or bool(queue and queue.awaits_placement)
        if not (queue or had_timer or self._host.retry_at or scheduling_round.retry_at):
            return ()
        first = min(
            self._host.retry_at or NEVER,
            scheduling_round.retry_at or NEVER,
            (queue.next_turn if queue else None) or NEVER,
        )
        self.next_turn = first if first < NEVER else None
        if self.next_turn is None:
            return [CancelTimer(QUEUE_TICK)] if queue or had_timer else ()
        return [SetTimer(QUEUE_TICK, max(self.next_turn, api.after(scheduling_round.changes.view.now, self._debounce)))]

    def _usage_records(self, view: SchedulerView) -> list[Effect]:
        """Return log records for the nodes whose usage samples have become stale, or fresh again."""
        was, self._stale = self._stale, view.stale_nodes()
        lost, found = sorted(self._stale - was), sorted(was - self._stale)
        records: list[Effect] = []
        if lost:
            why = "no usage sample for three intervals, so their reservations count"
            records.append(Record("usage-stale", {"nodes": lost, "why": why}))
        if found:
            records.append(Record("usage-fresh", {"nodes": found}))
        return records

    def _on_evaluation_tick(self, now: api.Instant) -> Sequence[Effect]:
        """Return the result of a plan evaluation, if it is ready. If one still runs, check again in a second."""
        evaluation = self._host.evaluator.pop_result(self._host.caller)
        records = regret_records(evaluation) if evaluation is not None else fault_records(self._host)
        return [
            *records,
            *([SetTimer(EVALUATION_TICK, api.after(now, api.SECOND))] if self._host.evaluator.is_busy else []),
        ]

    def _on_proposal_end(self, event: Proposed, now: api.Instant) -> Sequence[Effect]:
        """Handle the result of a round's proposal."""
        self._proposals.reset()  # The timer of the next round is the back-off.
        decisions, self._decisions = self._decisions, []
        effects: list[Effect] = []
        if event.error is not None:
            effects.append(Record("undecided", {"error": str(event.error)}))
        elif event.refused:
            effects.append(
                Record("refused", {"tasks": len(event.refused), "error": str(event.refused[0].error)}),
            )
        if event.error is None and len(decisions):
            for decision in decisions:
                self._host.observe(_without_refused(decision, self._view) if event.refused else decision)
            effects += fault_records(self._host)
        if event.error is None and not event.refused:
            return [*effects, *self._schedule_round(now)] if self._dirty else effects
        # The conflicting commit has not arrived yet, or nothing can be committed now. Back off before the next round.
        self._dirty = True
        self._deadline = api.after(now, self._latency)
        return [*effects, SetTimer(TICK, self._deadline)]


def _equal_but_status(old: api.Task, new: api.Task) -> bool:
    """Return whether two states of a task are equal in all fields that affect its placement."""
    return (
        old.desired_state == new.desired_state
        and old.node_id == new.node_id
        and old.spec == new.spec
        and old.endpoint == new.endpoint
        and old.networks == new.networks
        and old.annotations == new.annotations
    )


def _without_refused(decision: Decision, view: Snapshot | None) -> Decision:
    """Return the decision without the assignments that the store refused."""
    assert view is not None, "nothing is proposed before leadership"

    def is_assigned(name: api.TaskId, node: str) -> bool:
        task = view.task(name)
        return task is not None and task.node_id == node

    return replace(decision, placed=tuple(pair for pair in decision.placed if is_assigned(*pair)))


def regret_records(evaluation: PlanEvaluation) -> list[Record]:
    """Return the event `regret` of one plan. If no better plan was searched, `regret` is None and `why` says why."""
    proof = evaluation.proof
    if proof is None:
        return []
    known = proof.goal != NOT_SEARCHED
    return [
        Record(
            "regret",
            {
                "strategy": evaluation.strategy,
                "objective": evaluation.objective,
                "tasks": evaluation.tasks,
                "regret": proof.regret if known else None,
                "share": proof.regret / max(1.0, abs(proof.value)) if known else None,
                "goal": proof.goal,
                "value": proof.start if known else None,
                "best": proof.value if known else None,
                "bound": proof.bound,
                "outcome": proof.outcome if known else "",
                "why": proof.why,
            },
        )
    ]
