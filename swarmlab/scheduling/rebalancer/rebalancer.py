"""The rebalancer component: passes each event to the parts that it concerns.

Plans come from `AutomaticPlans`, from `RoomPlans`, and on request from `ManualPlans`. `PlanExecutor` carries out one of
them at a time, and `PastMoves` follows their moves afterwards. They share a `RebalancerTerm`.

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

A *trigger* is an event that calls for a plan, such as a new node. *Drift* is any other change that may allow a move. A
*trial* is a dry run. A *lasting* failure would happen again, and a *passing* one would not.

In the mode "plan", no plan is ever due. The rebalancer also halts if plans undo each other or keep failing: see
`OscillationDetector` and `RebalancerState.with_result`.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence

from swarmlab import api
from swarmlab.framework.component import Effect, Event, Proposed, Record, TimerFired
from swarmlab.framework.store import EMPTY, BecameLeader, Committed, Snapshot
from swarmlab.plugin import Trigger
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.facts.task_states import has_stopped
from swarmlab.scheduling.moves import (
    ORCHESTRATOR,
    REBALANCER,
    REBALANCER_STATE,
    MoveBegun,
    MoveEnded,
    MovesQueued,
    NewTaskFailed,
    PlanOutdated,
    TaskDisturbed,
    UnplannedMove,
)
from swarmlab.scheduling.rebalancer.automatic_plans import AutomaticPlans, PlanningMemory, PlanWithContext
from swarmlab.scheduling.rebalancer.past_moves import PastMoves
from swarmlab.scheduling.rebalancer.plan_timing import RebalancerTimer
from swarmlab.scheduling.rebalancer.rebalancer_term import RebalancerTerm
from swarmlab.scheduling.rebalancer.room import RoomPlans
from swarmlab.scheduling.rebalancer.settings import format_settings
from swarmlab.scheduling.rebalancer.state import load_state
from swarmlab.scheduling.rebalancer.vetted_plan import VettedPlan
from swarmlab.scheduling.scheduler.columns.node_columns import FailureHistory


class PlanRequested(Event, frozen=True):
    """An operator requested this plan, which was vetted just before."""

    plan: VettedPlan


class Rebalancer:
    """Requests moves from the rebalance strategy and from plugins, and sends them to the mover a few at a time.

    The state that must survive a change of leader is in the store: `RebalancerState`. The cost of handling a commit
    grows with the number of its changes, and the cost of a plan with the size of the cluster.

    Args:
        host: The strategies in use.
        settle: Debounce time: a plan is made once no trigger has come for this long.
        continues: The timer state of an earlier rebalancer, to continue from. Without it, a term begins with a plan.
        on_plan: Called with each automatic plan.
        mover: Name of the component that makes the moves.
        read_failures: Returns the recent failures that the scheduler has counted.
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
        read_failures: Callable[[], FailureHistory] = FailureHistory,
    ) -> None:
        self._read_failures = read_failures
        self._host = host
        self._mover = mover
        self._on_plan = on_plan
        self._continues = continues
        self._settle = settle
        #: Called after each event with the target nodes of planned moves, so that autoscaling boots them or keeps them
        #: on.
        self.on_nodes_awaited: Callable[[frozenset[api.NodeId]], None] | None = None
        self._reset(EMPTY, api.Instant(0), 1)

    def _reset(self, view: Snapshot, now: api.Instant, number: int) -> None:
        self.term = RebalancerTerm(self._host, view, now, number, self._mover, self._read_failures)
        self.automatic = AutomaticPlans(self.term, self._settle, self._on_plan)
        self._room = RoomPlans(self.term, self._settle)
        self._past = PastMoves(self.term)

    def step(self, event: Event, now: api.Instant) -> Sequence[Effect]:
        effects = [*self._on_event(event, now), *self.automatic.check_proposers(now)]
        if self.term.executor.execution is not None:
            effects += self._run_executor(self.automatic.set_plan_aside(now, is_awaited=self._room.is_held_up), now)
        if self.on_nodes_awaited is not None:
            self.on_nodes_awaited(self.automatic.awaited_nodes)
        effects += self.term.executor.state_writer.propose(self.term.view)
        return effects

    def _on_event(self, event: Event, now: api.Instant) -> Iterable[Effect]:
        term, executor = self.term, self.term.executor
        match event:
            case BecameLeader(view):
                return self._begin_term(view, now)
            case Committed(view, changes):
                term.view = view
                return self._on_commit(changes, now)
            case Proposed():
                return self._run_executor(executor.on_proposal_result(event, term.context(now)), now)
            case PlanRequested(plan):
                return self._on_plan_requested(plan, now)
            case TimerFired(name=timer):
                return self._on_timer(timer, now)
            case MovesQueued(tasks):
                executor.on_queued(tasks)
            case MoveBegun():
                executor.on_begun(event)
                self._host.scale_down_notes.on_move(event.move.service, event.move.to)
            case UnplannedMove():
                executor.on_unplanned(event, term.context(now))
            case MoveEnded():
                return self._run_executor(executor.on_ended(event, term.context(now)), now)
            case NewTaskFailed():
                return self._run_executor(executor.on_new_task_failed(event, term.context(now)), now)
            case PlanOutdated():
                return self.automatic.plan_again(now)
            case TaskDisturbed(why):
                return self._run_executor(executor.halt(why), now)
        return ()

    def _begin_term(self, view: Snapshot, now: api.Instant) -> Iterator[Effect]:
        self._reset(view, now, self.term.number + 1)
        yield from self.term.executor.abandon(self.term.state)
        if self._continues is None:
            yield from self._past.catch_up(now)
        yield from self.automatic.start(self._continues, now)
        yield from self._room.plan_soon(now)
        yield from self.automatic.read_usage(now)

    def _on_timer(self, timer: str, now: api.Instant) -> Iterator[Effect]:
        term, executor = self.term, self.term.executor
        match timer:
            case RebalancerTimer.ANSWER:
                context = term.vetting_context(Trigger("manual"), now)
                yield from self._run_executor(executor.fail_unanswered(context), now)
            case RebalancerTimer.PACE:
                yield from self._run_executor(executor.continue_plan(term.context(now)), now)
            case RebalancerTimer.RETRY:
                # `step` proposes pending state changes after each event.
                executor.state_writer.proposals.resume()
            case RebalancerTimer.ROOM:
                yield from self._room.on_timer(now)
            case _:
                yield from self.automatic.on_timer(timer, now)

    def _on_commit(self, changes: Sequence[api.Change], now: api.Instant) -> Iterator[Effect]:
        term, executor, automatic = self.term, self.term.executor, self.automatic
        was_busy, was_due, flapping = executor.is_busy, term.triggers.has_pending, term.triggers.arrivals.flapping
        is_watching = term.is_automatic or was_busy
        has_nodes = has_moves = has_state = False
        for change in changes:
            match change.object:
                case api.Task() as task:
                    if self._room.is_new(task):
                        yield from self._room.plan_soon(now)
                    if term.state.made and _ended(change):
                        yield from self._past.on_task_ended(task, now)
                    if not is_watching:
                        continue
                    if was_busy and executor.is_part(task):
                        has_moves = True
                    else:
                        term.triggers.apply_task_change(change)
                    if _ended(change):
                        yield from automatic.on_task_ended(task, now)
                case api.Resource() as resource if resource.id == REBALANCER_STATE:
                    has_state = True
                case changed:
                    has_nodes |= isinstance(changed, api.Node)
                    self._past.on_change(change, now)
                    yield from automatic.on_change(change, now)
        if has_state:
            yield from self._reload_state(now)
        if has_nodes:
            yield from self._past.on_nodes_changed(changes, now)
            yield from automatic.report_flapping(flapping)
        if term.is_automatic:
            yield from automatic.update_timers(was_due, now)
        if has_moves or (has_nodes and was_busy) or executor.execution is not None:
            yield from self._run_executor(executor.continue_plan(term.context(now)), now)

    def _reload_state(self, now: api.Instant) -> Iterator[Effect]:
        """Load the state from the store, where an operator may have changed it."""
        before = self.term.state
        state = self.term.state = load_state(self.term.view)
        if state.halted and not before.halted:
            sign = {"reversal": True} if self.automatic.is_reversal else {}
            yield Record("rebalance-halted", {"reason": state.halted, **sign})
        if state.paused and not before.paused:
            yield Record("rebalance-paused", {"reason": state.paused})
        if state.blocking_reason and not before.blocking_reason:
            why = f"{'paused' if state.paused else 'halted'}: {state.blocking_reason}"
            yield from self._run_executor(self.term.executor.stop(why), now)
        elif before.blocking_reason and not state.blocking_reason:
            yield Record("rebalance-resumed", {})
        if before.settings != state.settings:
            old, new = format_settings(before.settings), format_settings(state.settings)
            yield Record("rebalance-settings", {key: new[key] for key in new if new[key] != old[key]})
        yield from self.automatic.on_state_changed(before, now)
        if (before.settings, before.blocking_reason) != (state.settings, state.blocking_reason):
            yield from self._room.plan_soon(now)

    def _on_plan_requested(self, plan: VettedPlan, now: api.Instant) -> Iterator[Effect]:
        context = self.term.vetting_context(Trigger("manual"), now)
        self.automatic.on_manual_plan(now)
        yield self.term.record_plan(plan, context.trigger, begins=bool(plan.moves))
        if plan.moves:
            yield from self.term.executor.begin(plan, context)

    def _run_executor(self, effects: Iterator[Effect], now: api.Instant) -> Iterator[Effect]:
        """Yield the plan executor's `effects`, and schedule the next plan if they ended or unblocked a plan."""
        executor = self.term.executor
        could_begin, execution, aside = executor.can_begin(now), executor.execution, len(executor.aside)
        yield from effects
        if executor.execution is None and execution is not None:
            yield from self.automatic.on_plan_ended(execution, now)
        if len(executor.aside) < aside:
            yield from self.automatic.plan_again(now)
        if not could_begin and executor.can_begin(now):
            yield from self.automatic.start_settle_timer(now)


def _ended(change: api.Change) -> bool:
    """Return whether the change ended a task, or removed one that had not ended."""
    task, old = change.object, change.old
    assert isinstance(task, api.Task)
    if change.kind == api.ChangeKind.REMOVED:
        return not has_stopped(task)
    return has_stopped(task) and isinstance(old, api.Task) and not has_stopped(old)
