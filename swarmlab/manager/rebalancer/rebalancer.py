"""The rebalancer component: decides when to plan moves, and runs one plan at a time.

**The problem.** Causes for moves come at any time, also while tasks move, and the moves are changes themselves. An
operator may pause or change the rules meanwhile, and the leader may change.

**The idea.** `PendingTriggers` collects the causes, `PlanTiming` decides when a plan is due, `plan_moves` makes it, and
`PlanExecutor` carries it out. This class passes each event to these parts. Causes that come while it cannot plan are
kept, and one later plan answers all of them.

**The states** follow from those parts: *blocked* if the stored state is paused or halted, *moving* while the executor
is busy, *due* with `has_pending_plan`, and otherwise *idle*. `plan_timing` has the timers within *due*.

| state | event | the rebalancer | next state |
|---|---|---|---|
| idle | a trigger | sets the timer | due |
| idle | the mover reports an outdated plan | sets the timer | due |
| idle | a requested plan | begins it | moving |
| due | the plan has moves | begins it | moving |
| due | the plan has no moves | | idle |
| due | the plan has moves, in a trial | records them | idle |
| due | the hours allow no plan | waits for them | due |
| due | a pause | | blocked |
| moving | a trigger | keeps it | moving |
| moving | the plan ends with a moved task | plans again: more may be possible | due |
| moving | the plan ends with a lasting failure | plans again: other targets may do | due |
| moving | the plan ends with a passing failure | counts that as drift | idle |
| moving | a disturbed task | halts; moves that have begun go on | blocked |
| moving | a new leader | drops the plan | due |
| blocked | a trigger | keeps it | blocked |
| blocked | a resumption | sets the timer | due |

In the mode "plan", nothing is due. Plans that undo each other or keep failing halt it, too: see `OscillationDetector`
and `RebalancerState.with_result`.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.quantities import format_duration
from swarmlab.component import Effect, Event, Proposed, Record, TimerFired
from swarmlab.manager.moves import (
    ORCHESTRATOR,
    PROMISE_KIND,
    REBALANCER,
    MoveBegun,
    MoveEnded,
    MovesQueued,
    NewTaskFailed,
    PlanOutdated,
    TaskDisturbed,
    UnplannedMove,
    load_promise,
    promise_id,
)
from swarmlab.manager.node_losses import FLAPPING_WINDOW, REPEATED_LOSSES, LossTimes, NodeLosses
from swarmlab.manager.rebalancer.late_failures import (
    find_held_moves,
    find_lost_replicas,
    find_unblocked_replicas,
    has_new_spec,
)
from swarmlab.manager.rebalancer.oscillation import OscillationDetector
from swarmlab.manager.rebalancer.plan_execution import MOVED, UNDER_WAY, to_plan_record, to_trial_records
from swarmlab.manager.rebalancer.plan_executor import PlanExecutor
from swarmlab.manager.rebalancer.plan_timing import PlanTiming, RebalancerTimer
from swarmlab.manager.rebalancer.planner import VettedPlan, plan_moves
from swarmlab.manager.rebalancer.room import MAKE_ROOM, plan_room
from swarmlab.manager.rebalancer.rules import SlotRules, VettingContext
from swarmlab.manager.rebalancer.settings import AUTO, PLAN, TRIAL, RebalancerSettings, format_settings
from swarmlab.manager.rebalancer.state import RESOURCE_ID, RebalancerState, load_state
from swarmlab.manager.rebalancer.triggers import PendingTriggers, RoomQueue, waits_for_room
from swarmlab.manager.scheduler.object_views import to_service_view
from swarmlab.manager.scheduler.scheduler import fault_records
from swarmlab.manager.task_states import has_stopped
from swarmlab.plugin import Host, PluginError, Trigger
from swarmlab.store import EMPTY, BecameLeader, Committed, Snapshot

#: Time between two requests for samples of the usage.
USAGE_INTERVAL = api.Duration(15 * api.SECOND)

_UPDATING = (api.UpdateState.UPDATING, api.UpdateState.ROLLBACK_STARTED)


class PlanRequested(Event, frozen=True):
    """An operator requested this plan, which was vetted just before."""

    plan: VettedPlan


class PlanWithContext(NamedTuple):
    """A plan and the context that it was made in."""

    context: VettingContext
    plan: VettedPlan


class PlanningMemory(NamedTuple):
    """What decides when and how the rebalancer plans next, and is not in the store. A forecast continues from it."""

    planned_at: api.Instant | None = None
    #: Nodes and services that blocked moves of the last plan.
    blocking: frozenset[api.NodeId | api.ServiceId] = frozenset()
    #: When moves become allowed that a plan has postponed.
    postponed_until: api.Instant | None = None
    #: Recent losses of nodes.
    losses: LossTimes = ()


class Rebalancer:
    """Requests moves from the rebalance strategy and from plugins, and has them made a few at a time.

    The state that must survive a change of leader is in the store: `RebalancerState`.

    The cost of a commit grows with its changes, the cost of a plan with the cluster.

    Args:
        host: The strategies in use.
        settle: A plan is made once no trigger came for this long.
        continues: The memory of an earlier rebalancer whose term this one continues. Without it, a term begins with a
            plan.
        on_plan: Called with each automatic plan.
        mover: Name of the component that makes the moves.
    """

    name = REBALANCER

    def __init__(
        self,
        host: Host,
        *,
        settle: api.Duration = api.SECOND,
        continues: PlanningMemory | None = None,
        on_plan: Callable[[PlanWithContext], None] | None = None,
        mover: str = ORCHESTRATOR,
    ) -> None:
        self._host = host
        self._mover = mover
        self._on_plan = on_plan
        self._continues = continues
        self._settle = settle
        self._term = 0
        #: Whether plans that depend on usage are repeated every `drift`: no commit shows that a node gets hot.
        self.repeats_plans = True
        self._reset(EMPTY, api.Instant(0))

    def _reset(self, view: Snapshot, now: api.Instant) -> None:
        self._view = view
        self._term += 1
        self.state: RebalancerState = load_state(view)
        self._triggers = PendingTriggers(view, self.state.suspects, self.state.settings, now)
        self._executor: PlanExecutor | None = None
        if any(plan.state == UNDER_WAY for plan in self.state.plans[-1:]):
            self._executor = PlanExecutor(self._term, self._mover)
        self._oscillation = OscillationDetector()
        #: Moves of the last plan that are not made, by reason.
        self.blocked_moves: Counter[api.ReasonCode] = Counter()
        #: Tasks for which to make room, if the settings say so.
        self._waiting = RoomQueue()
        #: The proposers of moves at the last event.
        self._proposers = self._host.registry.proposers
        #: Whether they have read measured usage.
        self._reads_usage = False
        self._timing = PlanTiming(self._settle)
        #: Nodes and services that blocked moves of the last plan. If a task ends there, a new plan may succeed.
        self._blocking: frozenset[api.NodeId | api.ServiceId] = frozenset()

    # --- state

    @property
    def plan_executor(self) -> PlanExecutor:
        """Carries out plans. An idle rebalancer has none until one is needed."""
        if self._executor is None:
            self._executor = PlanExecutor(self._term, self._mover)
        return self._executor

    @property
    def _is_busy(self) -> bool:
        return self._executor is not None and self._executor.is_busy

    @property
    def is_automatic(self) -> bool:
        """Whether plans are made without a request."""
        return self.mode in (AUTO, TRIAL)

    @property
    def mode(self) -> str:
        """The mode: "auto", "trial" or "plan". If it is not set, "auto" if a strategy or plugin moves tasks."""
        return self.state.settings.mode or (AUTO if self._host.registry.proposers else PLAN)

    @property
    def _makes_room(self) -> bool:
        """Whether tasks that wait for room get it automatically."""
        strategy = self._host.registry.rebalance_strategy
        return self.state.settings.make_room or (strategy is not None and strategy.name == MAKE_ROOM)

    @property
    def flapping(self) -> tuple[api.NodeId, ...]:
        """Flapping nodes. They are no targets of moves."""
        return self._triggers.arrivals.flapping

    def released_at(self, node: api.NodeId) -> api.Instant | None:
        """Return when a flapping node may get moves again if it stays ready; None while it is away."""
        return self._triggers.arrivals.released_at(node)

    @property
    def memory(self) -> PlanningMemory:
        """What another rebalancer needs to plan at the same times as this one."""
        losses = self._triggers.arrivals.losses.times
        return PlanningMemory(self._timing.planned_at, self._blocking, self._timing.postponed_until, losses)

    @property
    def has_pending_plan(self) -> bool:
        """Whether a plan is due soon. Drift does not count, because it waits for its own timer."""
        return (
            self.is_automatic
            and not self.state.blocking_reason
            and (self._triggers.has_pending or self._timing.needs_replan or self._timing.is_postponed)
        )

    def vetting_context(self, trigger: Trigger, now: api.Instant) -> VettingContext:
        """Return the context in which a plan is vetted now."""
        nodes = self._triggers.arrivals
        return VettingContext(self._view, self.state, trigger, nodes.flapping, now, nodes.arrived, nodes.losses.times)

    def _context(self, now: api.Instant) -> VettingContext:
        """Return the context for the executor, which takes the trigger from its own plan."""
        return self.vetting_context(Trigger("drift"), now)

    # --- events

    def step(self, event: Event, now: api.Instant) -> Sequence[Effect]:
        effects = list(self._on_event(event, now))
        if self._proposers is not self._host.registry.proposers:
            effects += self._on_proposers_changed(now)
        if self._executor is not None:
            effects += self._executor.state_writer.propose(self._view)
        return effects

    def _on_event(self, event: Event, now: api.Instant) -> Iterable[Effect]:
        match event:
            case BecameLeader(view):
                return self._begin_term(view, now)
            case Committed(view, changes):
                self._view = view
                return self._on_commit(changes, now)
            case Proposed():
                return self._run_executor(self.plan_executor.on_proposal_result(event, self._context(now)), now)
            case PlanRequested(plan):
                return self._on_plan_requested(plan, now)
            case TimerFired(name=timer):
                return self._on_timer(timer, now)
            case MovesQueued(tasks):
                self.plan_executor.on_queued(tasks)
            case MoveBegun():
                self.plan_executor.on_begun(event)
            case UnplannedMove():
                self.plan_executor.on_unplanned(event, self._context(now))
            case MoveEnded():
                return self._run_executor(self.plan_executor.on_ended(event, self._context(now)), now)
            case NewTaskFailed():
                return self._run_executor(self.plan_executor.on_new_task_failed(event, self._context(now)), now)
            case PlanOutdated():
                return self._plan_again(now)
            case TaskDisturbed(why):
                return self._run_executor(self.plan_executor.halt(why), now)
        return ()

    def _begin_term(self, view: Snapshot, now: api.Instant) -> Iterator[Effect]:
        self._reset(view, now)
        if self._continues is not None:
            self._triggers.arrivals.losses = NodeLosses(self._continues.losses)
        if self._executor is not None:
            yield from self._executor.abandon(self.state)
        if self._continues is None:
            for move in self.state.made:
                if not move.is_superseded and has_new_spec(move, view):
                    self.plan_executor.state_writer.enqueue(
                        partial(RebalancerState.with_new_spec, service=move.service)
                    )
            yield from self._check_lost_replicas(now)
        if self.is_automatic:
            if self._continues is None:
                yield from self._timing.replan(now)
            else:
                self._timing.planned_at, self._blocking, self._timing.postponed_until, _ = self._continues
                if self._timing.postponed_until is not None and self._timing.postponed_until > now:
                    yield RebalancerTimer.LATER.set_at(self._timing.postponed_until)
            yield from self._set_schedule_timer(now)
            yield from self._set_every_timer(now)
            yield from self._set_backoff_timer(now)
        if self.flapping or self._triggers.arrivals.arrived:
            yield from self._set_stable_timer()
        yield from self._set_room_timer(api.after(now, self._settle))
        yield from self._read_usage(now)

    def _read_usage(self, now: api.Instant) -> Iterator[Effect]:
        """Request samples now and then. A source collects them in the background, but only while they are requested."""
        if self._host.real_time and self._host.hooks.usages:
            self._host.usage(now)
            yield from fault_records(self._host)
            yield RebalancerTimer.USAGE.set_at(api.after(now, USAGE_INTERVAL))

    def _on_timer(self, timer: str, now: api.Instant) -> Iterator[Effect]:
        match timer:
            case RebalancerTimer.SETTLE | RebalancerTimer.HOURS:
                yield from self._plan(now)
            case RebalancerTimer.ANSWER:
                context = self.vetting_context(Trigger("manual"), now)
                yield from self._run_executor(self.plan_executor.fail_unanswered(context), now)
            case RebalancerTimer.USAGE:
                yield from self._read_usage(now)
            case RebalancerTimer.PACE:
                yield from self._run_executor(self.plan_executor.continue_plan(self._context(now)), now)
            case RebalancerTimer.STABLE:
                before = self.flapping
                self._triggers.arrivals.release_stable_nodes(now)
                self._save_flapping(before)
                yield from self._set_stable_timer()
                yield from self._start_settle_timer(now)
            case RebalancerTimer.DRIFT:
                if self._triggers.drifted:
                    self._triggers.add("drift")
                    yield from self._start_settle_timer(now)
            case RebalancerTimer.SCHEDULE:
                self._triggers.add("schedule")
                yield from self._set_schedule_timer(now)
                yield from self._start_settle_timer(now)
            case RebalancerTimer.EVERY if self._every:
                self._triggers.add("schedule")
                yield from self._set_every_timer(now)
                yield from self._plan(now)
            case RebalancerTimer.BACKOFF if self.mode == AUTO:
                self.plan_executor.state_writer.enqueue(lambda state: state.with_retries(now))
            case RebalancerTimer.LATER:
                yield from self._plan_again(now)
            case RebalancerTimer.ROOM:
                self._waiting.next_turn = None
                yield from self._make_room(now)
            case RebalancerTimer.RETRY:
                # `step` proposes pending state changes after each event.
                self.plan_executor.state_writer.proposals.resume()

    def _on_commit(self, changes: Sequence[api.Change], now: api.Instant) -> Iterator[Effect]:
        busy = self._is_busy
        nodes = moves = state_changed = False
        flapping, due = self.flapping, self._triggers.has_pending
        watching = self.is_automatic or busy
        for change in changes:
            match change.object:
                case api.Task() as task:
                    if self._waiting.is_new(task):
                        yield from self._set_room_timer(api.after(now, self._settle))
                    if self.state.made and _ended(change):
                        yield from self._on_task_ended(task, now)
                    if not watching:
                        continue
                    if self._executor is not None and self._executor.is_part(task):
                        moves = True
                    else:
                        self._triggers.apply_task_change(change)
                    if self._blocking and _ended(change) and {task.node_id, task.service_id} & self._blocking:
                        yield from self._plan_again(now)
                case api.Node() as changed:
                    nodes = True
                    self._triggers.apply_change(change, now)
                    self._undo_moves(change, changed)
                    self._forget_failures(change)
                case api.Service() as service:
                    self._triggers.apply_change(change, now)
                    self._forget_failures(change)
                    if service.id in self._blocking and _update_ended(change):
                        yield from self._plan_again(now)
                case api.Resource() as resource if resource.id == RESOURCE_ID:
                    state_changed = True
                case api.Resource() as resource if resource.kind == PROMISE_KIND:
                    self._triggers.drifted = True
                    if any(resource.id == promise_id(each) for each in self._blocking):
                        yield from self._plan_again(now)
                case api.Cluster():
                    yield from self._read_usage(now)
                case _:
                    pass
        if state_changed:
            yield from self._reload_state(now)
        if nodes and self.state.failures and any(map(_opens_node, changes)):
            yield from self._check_lost_replicas(now)
        if nodes:
            yield from self._report_flapping(flapping)
        if self.is_automatic:
            yield from self._update_timers(due, now)
        if self._executor is not None and (moves or (nodes and busy) or self._executor.execution is not None):
            yield from self._run_executor(self._executor.continue_plan(self._context(now)), now)

    def _report_flapping(self, before: tuple[api.NodeId, ...]) -> Iterator[Effect]:
        yield from self._set_stable_timer()
        for node in self.flapping:
            if node not in before:
                why = (
                    f"it was lost {REPEATED_LOSSES} times within {format_duration(FLAPPING_WINDOW)}; no task moves "
                    f"to it until it has been ready for {format_duration(self.state.settings.stable)}"
                )
                yield Record("node-flapping", {"node": node, "reason": why})
        self._save_flapping(before)

    def _on_task_ended(self, task: api.Task, now: api.Instant) -> Iterator[Effect]:
        yield from self._check_held_moves(task, now)
        for lost in find_unblocked_replicas(task, self._context(now)) if self.state.failures else ():
            yield from self._check_held_moves(lost, now)

    def _check_lost_replicas(self, now: api.Instant) -> Iterator[Effect]:
        """Bring back the replicas that failed while no rebalancer ran, or while no node could take them."""
        for task in find_lost_replicas(self._context(now)):
            yield from self._check_held_moves(task, now)

    def _check_held_moves(self, task: api.Task, now: api.Instant) -> Iterator[Effect]:
        """Fail the earlier move whose slot has lost this task on the target, if its cool-down is not over."""
        if self._executor is None or not self._executor.is_part(task):
            context = self._context(now)
            if held := find_held_moves(task, context):
                yield from self.plan_executor.on_late_failure(task, held, context)

    def _undo_moves(self, change: api.Change, node: api.Node) -> None:
        """Drop the effect of earlier moves to and from a node that has lost its tasks: their slots may move again."""
        before, present = (node, None) if change.kind == api.ChangeKind.REMOVED else (change.old, node)
        if api.hosts_tasks(present) or not isinstance(before, api.Node) or not api.hosts_tasks(before):
            return
        if any(node.id in (move.source, move.target) and not move.undone for move in self.state.made):
            stopped = api.is_stopped_by_user(node)
            self.plan_executor.state_writer.enqueue(lambda state: state.with_lost_node(node.id, stopped=stopped))

    def _forget_failures(self, change: api.Change) -> None:
        """Drop the failed moves of a service or node that is gone, and of a service whose tasks have a new spec."""
        new, old = change.object, change.old
        has_failed = any(new.id in (each.service, each.target) for each in (*self.state.failures, *self.state.retried))
        is_updated = isinstance(new, api.Service) and isinstance(old, api.Service) and new.spec.task != old.spec.task
        if is_updated and (has_failed or any(each.service == new.id for each in self.state.made)):
            self.plan_executor.state_writer.enqueue(lambda state: state.with_new_spec(new.id))
        elif has_failed and change.kind == api.ChangeKind.REMOVED:
            self.plan_executor.state_writer.enqueue(lambda state: state.without_failures(new.id))

    def _on_proposers_changed(self, now: api.Instant) -> Iterator[Effect]:
        """Plan again with other proposers: these may see an imbalance where the old ones saw none."""
        before, self._proposers = self._proposers, self._host.registry.proposers
        if before != self._proposers:
            self._oscillation = OscillationDetector()
            self._reads_usage = False
            yield from self._set_schedule_timer(now)
            yield from self._set_every_timer(now)
            yield from self._set_backoff_timer(now)
            yield from self._plan_again(now)

    def _update_timers(self, due: bool, now: api.Instant) -> Iterator[Effect]:
        """Set the timers for new triggers. Cancel the settle timer if the triggers are gone."""
        if self._triggers.has_pending:
            yield from self._start_settle_timer(now)
        elif due:
            yield from self._timing.on_triggers_gone()
        if self._triggers.drifted:
            yield from self._timing.on_drift(now, self.state.settings.drift)

    def _reload_state(self, now: api.Instant) -> Iterator[Effect]:
        """Load the state from the store, where an operator may have changed it."""
        before, self.state = self.state, load_state(self._view)
        self._triggers.arrivals.settings = self.state.settings
        if self.state.blocking_reason and not before.blocking_reason:
            event = "rebalance-paused" if self.state.paused else "rebalance-halted"
            yield Record(event, {"reason": self.state.blocking_reason})
            why = f"{'paused' if self.state.paused else 'halted'}: {self.state.blocking_reason}"
            yield from self._run_executor(self.plan_executor.stop(why), now)
        elif before.blocking_reason and not self.state.blocking_reason:
            self._oscillation = OscillationDetector()
            yield Record("rebalance-resumed", {})
            self._timing.needs_replan |= self.is_automatic
            yield from self._start_settle_timer(now)
        elif len(self.state.failures) < len(before.failures):
            yield from self._plan_again(now)
        if before.settings != self.state.settings:
            new = format_settings(self.state.settings)
            old = format_settings(before.settings)
            yield Record("rebalance-settings", {key: new[key] for key in new if new[key] != old[key]})
            yield from self._set_schedule_timer(now)
            if before.settings.return_wait != self.state.settings.return_wait:
                yield from self._set_stable_timer()
            yield from self._set_every_timer(now)
            # Each of them may have held back a move.
            self._timing.needs_replan |= self.is_automatic
            yield from self._start_settle_timer(now)
        if (before.failures, before.settings) != (self.state.failures, self.state.settings):
            yield from self._set_backoff_timer(now)
        if before.settings != self.state.settings or before.blocking_reason != self.state.blocking_reason:
            yield from self._set_room_timer(api.after(now, self._settle))

    # --- when to plan

    def _start_settle_timer(self, now: api.Instant) -> Iterator[Effect]:
        if self.is_automatic:
            yield from self._timing.settle(now, has_triggers=self._triggers.has_pending)

    def _plan_again(self, now: api.Instant) -> Iterator[Effect]:
        if self.is_automatic:
            yield from self._timing.replan(now)

    def _plan_after_drift(self, now: api.Instant) -> Iterator[Effect]:
        """Request a plan for an obstacle whose end no event shows."""
        self._triggers.drifted = True
        yield from self._timing.on_drift(now, self.state.settings.drift)

    def _set_stable_timer(self) -> Iterator[Effect]:
        at = self._triggers.arrivals.next_release_time
        yield RebalancerTimer.STABLE.cancel() if at is None else RebalancerTimer.STABLE.set_at(at)

    def _set_schedule_timer(self, now: api.Instant) -> Iterator[Effect]:
        at = self.state.settings.next_scheduled(now) if self.is_automatic else None
        if at is not None:
            yield RebalancerTimer.SCHEDULE.set_at(at)
        elif self.state.settings != RebalancerSettings():
            yield RebalancerTimer.SCHEDULE.cancel()

    @property
    def _every(self) -> api.Duration | None:
        """The shortest interval at which a proposer is to be called; None if there is none."""
        intervals = (each.every for each in self._host.registry.proposers if each.every)
        return min(intervals, default=None) if self.is_automatic else None

    def _set_every_timer(self, now: api.Instant) -> Iterator[Effect]:
        """Set the timer to a multiple of the interval, so that a new leader keeps the times."""
        if every := self._every:
            yield RebalancerTimer.EVERY.set_at(api.Instant(now - now % every + every))

    def _set_backoff_timer(self, now: api.Instant) -> Iterator[Effect]:
        if self.mode == AUTO and (times := [*filter(None, map(self.state.retry_time, self.state.failures))]):
            yield RebalancerTimer.BACKOFF.set_at(max(min(times), now))

    def _save_flapping(self, before: tuple[api.NodeId, ...]) -> None:
        now = self.flapping
        if now != before:
            self.plan_executor.state_writer.enqueue(lambda state: replace(state, suspects=now))

    def _set_room_timer(self, at: api.Instant) -> Iterator[Effect]:
        """Set the time of the next attempt to make room, unless there is an earlier one."""
        before = self._waiting.next_turn
        if self._makes_room and (before is None or at < before):
            self._waiting.next_turn = at
            yield RebalancerTimer.ROOM.set_at(at)

    # --- a plan

    def _make_room(self, now: api.Instant) -> Iterator[Effect]:
        """Make room for the next waiting tasks. Those of one service or gang have their turn at a time."""
        settings, soon = self.state.settings, api.after(now, self._timing.limit)
        if not self._makes_room or self.state.blocking_reason:
            return
        if self._is_busy:
            yield from self._set_room_timer(soon)
            return
        if not settings.is_open(now):
            yield from self._set_room_timer(settings.next_opening(now))
            return
        waiting = self._waiting.pop(self._view, self._host)
        if waiting is None:
            movable, self._waiting.next_movable = self._waiting.next_movable, None
            if any(map(waits_for_room, self._view.tasks())):
                later = api.after(now, settings.drift)
                yield from self._set_room_timer(later if movable is None else min(later, max(movable, soon)))
            return
        trigger = Trigger("room")
        context = self.vetting_context(trigger, now)
        plan = plan_room(waiting, context, self._host, self._host.registry.find_rebalance_strategy(MAKE_ROOM))
        yield from fault_records(self._host, plan.faults)
        if plan.again:
            self._waiting.put_back(waiting)
            yield from self._set_room_timer(api.after(now, plan.again))
            return
        begins = bool(plan.moves) and self.mode != TRIAL
        yield self._plan_record(trigger, plan, begins=begins)
        if begins:
            yield from self._run_executor(self.plan_executor.begin(plan, context), now)
        else:
            yield from to_trial_records(plan)
            self._waiting.postpone(plan.next_movable)
        yield from self._set_room_timer(soon)

    def _plan(self, now: api.Instant) -> Iterator[Effect]:
        if (
            self._is_busy
            or not (self._triggers.has_pending or self._timing.needs_replan)
            or not self.is_automatic
            or self.state.blocking_reason
        ):
            return
        if not self.state.settings.is_open(now):
            yield RebalancerTimer.HOURS.set_at(self.state.settings.next_opening(now))
            return
        trigger = self._timing.begin_plan(self._triggers.pop_trigger(), now)
        self._triggers.drifted = False
        try:
            proposers = self._host.registry.find_proposers()
        except PluginError as error:
            # The mode is "auto", but the strategy in use contradicts the one that places tasks.
            yield Record("rebalance-refused", {"trigger": trigger.kind, "reason": str(error)})
            return
        context = self.vetting_context(trigger, now)
        reads = self._host.usage_reads
        plan = plan_moves(context, self._host, proposers)
        has_source = bool(self._host.usage_history or self._host.hooks.usages)
        self._reads_usage |= has_source and self._host.usage_reads > reads
        if self._on_plan is not None and not plan.again:
            self._on_plan(PlanWithContext(context, plan))
        yield from fault_records(self._host, plan.faults)
        if plan.again:
            yield self._timing.defer(trigger, api.after(now, plan.again))
            return
        self._blocking = self._blocking_objects(plan, trigger)
        if plan.faults or self._host.caller.has_faults or (self._reads_usage and self.repeats_plans):
            yield from self._plan_after_drift(now)
        is_timed = bool(self._every or self._reads_usage or self._host.hooks.usages)
        halted = "" if self.mode == TRIAL else self._oscillation.check(plan, context, is_timed=is_timed)
        begins = bool(plan.moves) and not halted and self.mode != TRIAL
        if (
            plan.moves
            or plan.refused
            or plan.kept
            or not (trigger.kind == "drift" or (self._every and trigger.kind == "schedule"))
        ):
            yield self._plan_record(trigger, plan, begins=begins)
        if halted:
            self.plan_executor.state_writer.enqueue(
                lambda state: state if state.blocking_reason else replace(state, halted=halted)
            )
            return
        if not (plan.moves or plan.faults) and plan.parted != self.state.parted:
            self.plan_executor.state_writer.enqueue(lambda state: replace(state, parted=plan.parted))
        if plan.next_movable is not None:
            yield self._timing.postpone(plan.next_movable, now)
        if begins:
            yield from self._run_executor(self.plan_executor.begin(plan, self.vetting_context(trigger, now)), now)
        else:
            yield from to_trial_records(plan)

    def _on_plan_requested(self, plan: VettedPlan, now: api.Instant) -> Iterator[Effect]:
        trigger = Trigger("manual")
        self._timing.planned_at = now
        yield self._plan_record(trigger, plan, begins=bool(plan.moves))
        if plan.moves:
            yield from self._run_executor(self.plan_executor.begin(plan, self.vetting_context(trigger, now)), now)

    def _plan_record(self, trigger: Trigger, plan: VettedPlan, *, begins: bool) -> Record:
        """Return the event record of a plan, and count its blocked moves."""
        self.blocked_moves = Counter(api.to_reason(move.why).code for move in plan.refused)
        return to_plan_record(plan, trigger, self.plan_executor.next_number(self.state) if begins else 0)

    def _run_executor(self, effects: Iterator[Effect], now: api.Instant) -> Iterator[Effect]:
        """Return the effects of the plan executor. If they end a plan that moved a task, request the next plan."""
        busy, execution = self.plan_executor.is_busy, self.plan_executor.execution
        yield from effects
        if self.plan_executor.execution is None and execution is not None and self.is_automatic:
            self._oscillation.on_plan_ended(execution)
            # After a failure, other nodes or tasks may do.
            self._timing.needs_replan |= bool(execution.count(MOVED)) or execution.has_lasting_failure
            if not self._timing.needs_replan:
                yield from self._plan_after_drift(now)
        if busy and not self.plan_executor.is_busy:
            yield from self._start_settle_timer(now)

    def _blocking_objects(self, plan: VettedPlan, trigger: Trigger) -> frozenset[api.NodeId | api.ServiceId]:
        rules = SlotRules(self.vetting_context(trigger, api.Instant(0)))
        services = {kept.service for kept in plan.kept} | {move.service for move in plan.refused}
        waiting = {
            service.id
            for service in map(self._view.service, services)
            if service is not None
            and (
                load_promise(self._view, service.id).picks_task
                or not rules.check_service(to_service_view(service), trigger)
            )
        }
        if not waiting:
            return frozenset()
        return frozenset(waiting | set(trigger.nodes) | {move.to for move in plan.refused})


def _ended(change: api.Change) -> bool:
    """Return whether the change ended a task, or removed one that had not ended."""
    task, old = change.object, change.old
    assert isinstance(task, api.Task)
    if change.kind == api.ChangeKind.REMOVED:
        return not has_stopped(task)
    return has_stopped(task) and isinstance(old, api.Task) and not has_stopped(old)


def _opens_node(change: api.Change) -> bool:
    """Return whether a node takes tasks after the change, and took none before."""
    new, old = (isinstance(node, api.Node) and api.node_takes_tasks(node) for node in (change.object, change.old))
    return new and not old


def _update_ended(change: api.Change) -> bool:
    """Return whether the change ended an update of the service."""
    service, old = change.object, change.old
    assert isinstance(service, api.Service)
    status = service.update_status
    return isinstance(old, api.Service) and old.update_status != status and not (status and status.state in _UPDATING)
