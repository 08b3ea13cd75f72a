"""Carries out plans: saves the moves that may begin, requests them from the mover, and tracks them to their end.

A move passes three stages. It is *requested* until the mover reports its new task, and has *begun* until the mover
reports that this task runs. Then it is *monitored* for the `monitor` time of its service: if the new task ends in that
time, the move has failed. After that, the move no longer blocks its plan. It still fails if its slot loses a task on
the target before the cool-down ends.

An automatic plan that only waits for a `delay` or `monitor` is *set aside* if other moves may be possible: the next
plan may begin. The waiting moves of the old plan are skipped ("left"), and it ends with its last monitor.
"""

from collections import Counter, deque
from collections.abc import Iterable, Iterator, Sequence
from functools import partial

from msgspec import Struct
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.quantities import format_duration
from swarmlab.framework.component import Effect, PostEvent, Proposed, Record
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import Move, MoveRules, Trigger
from swarmlab.scheduling.facts.task_states import has_stopped, is_live
from swarmlab.scheduling.moves import (
    STOP_FIRST,
    TASKS_CHANGED,
    FailureScope,
    MoveBegun,
    MoveEnded,
    MovesRequested,
    NewTaskFailed,
    ReturnRequested,
    UnplannedMove,
    disruptions_allowed,
    is_healthy,
    load_promise,
    takes_service_down,
)
from swarmlab.scheduling.rebalancer.guards.move_checks import MoveChecks
from swarmlab.scheduling.rebalancer.guards.rules import LONG_WAIT, VettingContext, move_parallelism
from swarmlab.scheduling.rebalancer.late_failures import find_finished_jobs, has_ended_by_itself, has_succeeded
from swarmlab.scheduling.rebalancer.plan_execution import (
    BEGUN,
    DROPPED,
    FAILED,
    LEFT,
    MOVED,
    SERVICE_FAILED,
    UNDER_WAY,
    WAITS,
    PlanExecution,
)
from swarmlab.scheduling.rebalancer.plan_timing import RebalancerTimer
from swarmlab.scheduling.rebalancer.state import MoveBudget, MoveRecord, PlanRecord, RebalancerState, StateWriter
from swarmlab.scheduling.rebalancer.vetted_plan import VettedPlan

#: A requested move fails unless the mover begins or queues it within this time.
ANSWER_TIMEOUT = api.Duration(5 * api.SECOND)
#: If a failed move leaves a service without a running task, no other service is taken down for up to this long.
RECOVERY_TIME = api.Duration(2 * api.MINUTE)
#: Maximum number of ended plans whose per-move results stay in memory.
MAX_EXECUTIONS = 10
#: Reasons for skipping a move that has not begun.
TOO_FEW_RUNNING = api.Reason(
    "other", "it would have to stop first, but too few other replicas of its service are running"
)
LEFT_TO_NEXT = api.Reason("recent", "it is left to a later plan, so that a delay or monitor holds up no other service")
NO_ROOM_MADE = api.Reason("room", "a move that would have made room for it did not succeed")


class _OpenMove(Struct):
    """A move that was requested and has no result yet."""

    move: Move
    #: The move's plan, and its index in that plan. The plan is None if an earlier leader began the move.
    execution: PlanExecution | None = None
    place: int = 0
    #: The new task; empty until the move has begun.
    new: api.TaskId = api.TaskId("")
    is_queued: bool = False
    #: When the monitor period ends; None until the new task runs.
    monitored_until: api.Instant | None = None


class PlanExecutor:
    """Carries out one plan at a time and writes the rebalancer's state. Lives for one leader term.

    Methods that take a context return effects, and start moves that the cluster of the context allows.

    Args:
        term: Number of the term, for the tags of proposals.
        mover: Name of the component that makes the moves.
    """

    def __init__(self, term: int, mover: str) -> None:
        self._mover = mover
        self.state_writer = StateWriter(term)
        #: The plan under way.
        self.execution: PlanExecution | None = None
        #: Plans that were set aside, and still have monitored moves.
        self.aside: list[PlanExecution] = []
        #: Ended plans of this term, oldest first.
        self.executions: deque[PlanExecution] = deque(maxlen=MAX_EXECUTIONS)
        #: `_at_mover`: {requested task: its move}, until the mover reports the end. `_monitored`: the moves whose new
        #: task runs and is in its monitor period.
        self._at_mover: dict[api.TaskId, _OpenMove] = {}
        self._monitored: list[_OpenMove] = []
        #: The old and new tasks of all open moves that have begun.
        self._tasks: set[api.TaskId] = set()
        #: Moves that are saved in the store, and still have to be requested from the mover.
        self._saved_moves: list[Move] = []
        self._pace_timer: api.Instant | None = None
        #: Number of the last plan that began in this term; 0 before the first.
        self.last_number = 0

    @property
    def is_busy(self) -> bool:
        """Whether a plan or a single move is under way."""
        return self.execution is not None or bool(self._at_mover or self._monitored)

    def can_begin(self, now: api.Instant) -> bool:
        """Return whether a new plan may begin: no plan is current, and the mover has no open move.

        A monitored move of an earlier leader blocks, too, if its monitor ends within `LONG_WAIT`.
        """
        is_short = any(
            not each.execution and (each.monitored_until or 0) <= now + LONG_WAIT for each in self._monitored
        )
        return self.execution is None and not (self._at_mover or is_short)

    def is_part(self, task: api.Task) -> bool:
        """Return whether the task is part of a move, or may be the new task of one that is not reported yet."""
        return task.id in self._tasks or any(
            not each.new and each.move.service == task.service_id for each in self._at_mover.values()
        )

    # --- plans

    def abandon(self, state: RebalancerState) -> Iterator[Effect]:
        """Mark the unfinished plans of an earlier leader as dropped.

        The mover still reports the moves that had begun. The other moves are lost.
        """
        for last in (plan for plan in state.plans if plan.state == UNDER_WAY):
            dropped = replace(last, state=DROPPED, why="the leader changed")
            yield Record("rebalance-dropped", {"plan": last.number, "moves": last.moves, "why": dropped.why})
            self.state_writer.enqueue(partial(RebalancerState.with_plan, plan=dropped))

    def next_number(self, state: RebalancerState) -> int:
        """Return the number of the next plan."""
        return max(state.next_plan_number, self.last_number + 1)

    def begin(self, plan: VettedPlan, context: VettingContext) -> Iterator[Effect]:
        """Begin a plan, and start its first moves. No other plan may be under way."""
        assert self.execution is None, "a second plan before the end of the first"
        view, number = context.snapshot, self.next_number(context.state)
        self.last_number = number
        record = PlanRecord(
            number=number, at=context.now, trigger=context.trigger.kind, strategy=plan.strategy, moves=len(plan.moves)
        )
        picked = [each for each in {move.service for move in plan.moves} if load_promise(view, each).picks_task]
        tasks = {task.id for service in picked for task in view.tasks_of(service) if is_live(task)}
        self.execution = PlanExecution(record=record, scope=plan.scope, moves=list(plan.moves), planned_tasks=tasks)
        self.state_writer.enqueue(lambda state: replace(state.with_plan(record), parted=plan.parted))
        yield from self._start_ready_moves(context)

    def continue_plan(self, context: VettingContext) -> Iterator[Effect]:
        """End the monitors that are over, and start the moves that may begin now."""
        yield from self._check_monitored(context)
        if self.state_writer.is_empty:
            yield from self._start_ready_moves(context)
        yield from self._close_if_ended()
        yield from self._set_pace_timer(context)

    def stop(self, why: str) -> Iterator[Effect]:
        """Start no further moves of the plan."""
        if self.execution is not None:
            yield from _to_results(self.execution, self.execution.leave_waiting(why))
            yield from self._close_if_ended()

    def set_aside(self, context: VettingContext, *, has_trigger: bool, needs_replan: bool) -> Iterator[Effect]:
        """Let the next plan begin if the current automatic plan only waits for a `delay` or `monitor`.

        The waiting moves are skipped. `has_trigger`, `needs_replan`: a new plan is due, with or without a trigger.
        """
        execution = self.execution
        if execution is None or execution.record.trigger in MoveRules.ON_DEMAND or self._at_mover:
            return
        have_left = all(_has_left(each.move, context.snapshot) for each in self._monitored)
        if not (have_left and self.state_writer.is_empty) or _find_recoveries(context):
            return
        is_long = (self._find_next_step(context) or 0) > context.now + LONG_WAIT
        services = {move.service for move in execution.moves}
        # If no move has begun and no new plan is due, the next plan would equal this one.
        may_hold_up = (
            has_trigger or needs_replan or (execution.new_tasks and (len(services) > 1 or not execution.waiting))
        )
        if (is_long and may_hold_up) or (has_trigger and execution.waiting):
            yield from _to_results(execution, execution.leave_waiting(LEFT_TO_NEXT))
            self.aside.append(execution)
            self.execution, execution.is_set_aside = None, True
            yield from self._close_if_ended()

    def halt(self, why: str) -> Iterator[Effect]:
        """Halt the rebalancer because a move has stopped an unrelated task. The current plan ends as "stopped"."""
        self.state_writer.enqueue(lambda state: replace(state, halted=state.halted or why))
        if self.execution is not None:
            self.execution.disturbance = self.execution.disturbance or why
        yield from self.stop(f"halted: {why}")

    def _close_if_ended(self) -> Iterator[Effect]:
        """Close the plans whose last move has ended."""
        ended = [each for each in (*self.aside, self.execution) if each is not None and not each.is_active]
        self.aside = [each for each in self.aside if each.is_active]
        if self.execution is not None and not self.execution.is_active:
            self.execution = None
            yield RebalancerTimer.ANSWER.cancel()
        for execution in ended:
            yield from self._close(execution)

    def _close(self, execution: PlanExecution) -> Iterator[Effect]:
        self.executions.append(execution)
        moved, failed, left = execution.count(MOVED), execution.count(FAILED), execution.count(LEFT)
        yield Record("rebalance-done", {"plan": execution.number, "moved": moved, "failed": failed, "left": left})
        record = execution.to_record()
        self.state_writer.enqueue(lambda state: state.with_plan(record))
        if record.trigger not in MoveRules.ON_DEMAND:
            # The plan does not count toward a halt if it has moved a service without any failure.
            good, bad = ({move.service for move in execution.moves if move.outcome == each} for each in (MOVED, FAILED))
            has_failed = execution.has_new_failure and good <= bad
            self.state_writer.enqueue(lambda state: state.with_result(record, has_failed=has_failed))

    # --- which moves begin

    def _start_ready_moves(self, context: VettingContext) -> Iterator[Effect]:
        """Start the waiting moves that may begin now, and skip those that can never begin."""
        execution, now = self.execution, context.now
        if execution is None or not execution.waiting:
            return
        context = execution.scope.widen(context._replace(trigger=Trigger(execution.record.trigger)))
        begun = []
        for place, why in self._choose(execution, context):
            if why:
                yield from _to_results(execution, [execution.set_outcome(place, LEFT, why)])
            else:
                move = execution.set_outcome(place, BEGUN)
                self._at_mover[move.task] = _OpenMove(move, execution, place)
                begun.append(move)
        if begun:
            made = tuple(_to_record(move, context) for move in begun)
            self.state_writer.enqueue(
                lambda state: state.with_moves(made, now), lambda: self._saved_moves.extend(begun)
            )
        elif not (self._at_mover or self._monitored or self._find_delaying_moves(context) or _find_recoveries(context)):
            budget = MoveBudget(context.state.made, context.state.settings, now)
            for place in execution.waiting:
                # No other move is under way, so this move would wait forever.
                move = execution.moves[place]
                exceeded = budget.exceeded_budget(move.service, move.source, move.to)
                yield from _to_results(execution, [execution.set_outcome(place, LEFT, exceeded or TOO_FEW_RUNNING)])
        yield from self._close_if_ended()
        yield from self._set_pace_timer(context)

    def _choose(self, execution: PlanExecution, context: VettingContext) -> Iterator[tuple[int, api.Reason | None]]:
        """Yield (index, None) for each waiting move that may begin now, and (index, reason) for each that never can.

        The moves of earlier rounds must have succeeded, or freed their source's capacity. Five limits apply: concurrent
        moves to one node, the budgets, the service's parallelism and delay, its `max-unavailable`, and at most one
        service that is down at a time (several single-replica services may form one database).
        """
        view, state = context.snapshot, context.state
        checks, budget = MoveChecks(context), MoveBudget(state.made, state.settings, context.now)
        under_way = list(self._at_mover.values())
        arriving = Counter(each.move.to for each in under_way if not _runs(view.task(each.new)))
        stopping = Counter(
            each.move.service for each in (*under_way, *self._monitored) if _may_cost_replica(each, view)
        )
        is_one_down = any(takes_service_down(each.move, view) for each in (*under_way, *self._monitored))
        is_one_down = is_one_down or bool(_find_recoveries(context))
        # The store shows a failed new task before the mover reports the failure. Start no more moves of its service.
        failing = {each.move.service for each in under_way if (new := view.task(each.new)) and has_stopped(new)}
        moving = Counter(each.move.service for each in under_way)
        resting = Counter(record.service for record in self._find_delaying_moves(context))
        rounds = [move.round for move in execution.moves if move.outcome == WAITS]
        rounds += (each.move.round for each in under_way if not (each.move.releases and _has_left(each.move, view)))
        rounds += (each.move.round for each in self._monitored if not _has_left(each.move, view))
        broken = min((move.round for move in execution.moves if move.outcome in (FAILED, LEFT)), default=None)
        for place in execution.waiting:
            move = execution.moves[place]
            picks_task = load_promise(view, move.service).picks_task
            # If the mover picks the task, the service's open move may take the very task that this move names.
            if move.service in failing or (picks_task and moving[move.service]):
                continue
            why = TASKS_CHANGED if picks_task and _has_other_tasks(move, execution, view) else None
            why = checks.permanent_objection(move) or why
            if broken is not None and move.round > broken:
                why = NO_ROOM_MADE
            if why:
                broken = move.round if broken is None else min(broken, move.round)
                yield place, why
                continue
            service = view.service(move.service)
            assert service is not None, "a checked move is of a service that is there"
            most, stops = move_parallelism(service, view), move.order == STOP_FIRST
            if (
                move.round > min(rounds)
                or arriving[move.to] >= state.settings.arrivals
                or budget.exceeded_budget(move.service, move.source, move.to)
                or 0 < most <= moving[move.service] + resting[move.service]
                or (stops and disruptions_allowed(service, view) <= stopping[move.service])
                or (is_one_down and takes_service_down(move, view))
            ):
                continue
            if why := checks.check_rivals(move):
                broken = move.round if broken is None else min(broken, move.round)
                yield place, why
                continue
            is_one_down = is_one_down or takes_service_down(move, view)
            moving[move.service] += 1
            stopping[move.service] += stops
            arriving[move.to] += 1
            budget.count_move(move.service, move.source, move.to)
            yield place, None

    def _find_delaying_moves(self, context: VettingContext) -> list[MoveRecord]:
        """Return the past moves, of any plan, whose `delay` or `monitor` still holds up a waiting move's service."""
        execution = self.execution
        services = {execution.moves[place].service for place in execution.waiting} if execution is not None else set()
        return [each for each in context.state.made if each.rests_until > context.now and each.service in services]

    def _find_next_step(self, context: VettingContext) -> api.Instant | None:
        """Return when the next monitor, delay or recovery wait ends; None if there is none."""
        ends = [each.monitored_until or context.now for each in self._monitored]
        ends += (record.rests_until for record in self._find_delaying_moves(context))
        ends += _find_recoveries(context) if self.execution is not None else ()
        return min((end for end in ends if end > context.now), default=None)

    def _set_pace_timer(self, context: VettingContext) -> Iterator[Effect]:
        at = self._find_next_step(context)
        if at is not None and at != self._pace_timer:
            self._pace_timer = at
            yield RebalancerTimer.PACE.set_at(at)

    def on_proposal_result(self, event: Proposed, context: VettingContext) -> Iterator[Effect]:
        """Handle the result of a state write: request the saved moves from the mover, or retry the write later."""
        if not self.state_writer.proposals.awaits(event):
            return
        yield from self.state_writer.on_proposal_result(event, context.now)
        saved, self._saved_moves = self._saved_moves, []
        saved = [move for move in saved if move.task in self._at_mover]
        if saved and context.state.blocking_reason:
            for move in saved:
                yield from self._finish(self._at_mover.pop(move.task), LEFT, context.state.blocking_reason)
        elif saved:
            yield PostEvent(self._mover, MovesRequested(tuple(saved)))
            yield RebalancerTimer.ANSWER.set_at(api.after(context.now, ANSWER_TIMEOUT))
        yield from self.continue_plan(context)

    # --- reports of the mover

    def on_queued(self, tasks: Iterable[api.TaskId]) -> None:
        """Mark the moves of these tasks as queued by the mover, which exempts them from `ANSWER_TIMEOUT`."""
        for task in tasks:
            if task in self._at_mover:
                self._at_mover[task].is_queued = True

    def on_begun(self, event: MoveBegun) -> None:
        """Record a move's new task, and the task, slot and target that the mover actually chose.

        The move's result, the budgets and the cool-down use the actual values.
        """
        open_move = self._at_mover.setdefault(event.requested, _OpenMove(event.move))
        planned, actual = open_move.move, event.move
        open_move.move, open_move.new = replace(planned, task=actual.task, slot=actual.slot, to=actual.to), event.new
        self._tasks |= {actual.task, event.new}
        if self.execution is not None and open_move.execution is self.execution:
            self.execution.set_begun(open_move.place, actual, event.new)
            if self.execution.planned_tasks:
                changes = {"task": actual.task, "slot": actual.slot, "target": actual.to, "new_task": event.new}
                self.state_writer.enqueue(lambda state: state.with_last_move(planned.task, **changes))

    def on_unplanned(self, event: UnplannedMove, context: VettingContext) -> None:
        """Store a move that the mover made by accident, so that it counts for budgets and cool-downs."""
        record = replace(_to_record(event.move, context), new_task=event.new)
        self.state_writer.enqueue(lambda state: state.with_moves((record,), context.now))

    def on_ended(self, event: MoveEnded, context: VettingContext) -> Iterator[Effect]:
        """Handle the end of a move at the mover: skip or fail the move, or begin to monitor its new task."""
        open_move = self._at_mover.pop(event.requested, None)
        if open_move is None:
            return
        service = context.snapshot.service(open_move.move.service)
        if event.is_cancelled:
            yield from self._finish(open_move, LEFT, event.why)
        elif event.why and not (event.scope == "target" and _is_finished_job(open_move.move, context.snapshot)):
            yield from self._fail(open_move, event.why, event.scope, context)
        elif service is None:
            yield from self._finish(open_move, MOVED, "")
        else:
            update = api.update_config(service.spec)
            open_move.monitored_until = api.after(context.now, update.monitor or api.Duration(0))
            self._monitored.append(open_move)
            if move_parallelism(service, context.snapshot):
                until = max(open_move.monitored_until, api.after(context.now, update.delay))
                self.state_writer.enqueue(lambda state: state.with_last_move(open_move.move.task, rests_until=until))
        yield from self.continue_plan(context)

    def fail_unanswered(self, context: VettingContext) -> Iterator[Effect]:
        """Fail the requested moves that the mover has neither begun nor queued."""
        checks = MoveChecks(context if self.execution is None else self.execution.scope.widen(context))
        for task, open_move in list(self._at_mover.items()):
            if not open_move.new and not open_move.is_queued:
                del self._at_mover[task]
                why = checks.permanent_objection(open_move.move) or "the orchestrator did not begin it"
                yield from self._finish(open_move, FAILED, why)
        yield from self.continue_plan(context)

    # --- results

    def _check_monitored(self, context: VettingContext) -> Iterator[Effect]:
        """End the monitored moves whose new task has failed, was stopped from outside, or has outlasted the monitor."""
        view = context.snapshot
        for open_move in list(self._monitored):
            new, service = view.task(open_move.new), view.service(open_move.move.service)
            is_over = context.now >= (open_move.monitored_until or 0) and _has_left(open_move.move, view)
            if new is not None and service is not None and has_ended_by_itself(new) and not has_succeeded(service, new):
                monitor = format_duration(api.update_config(service.spec).monitor or api.Duration(0))
                text = "the new task ended within the monitor of {}, so a replica was missing: {}"
                why = api.Reason("other", text, (monitor, new.status.err or new.status.state.name))
                self._monitored.remove(open_move)
                yield from self._fail(open_move, why, "target", context)
            elif new is None or not is_live(new) or is_over:
                self._monitored.remove(open_move)
                yield from self._finish(open_move, MOVED, "")

    def on_late_failure(self, task: api.Task, held: Sequence[MoveRecord], context: VettingContext) -> Iterator[Effect]:
        """Fail a move whose new task ended after its monitor but within the cool-down, and request its return.

        `held`: the moves of the task's service to that node that are still in their cool-down.
        """
        text = "the new task ended within the cool-down of {}, so a replica was missing: {}"
        cooldown = format_duration(context.state.settings.cooldown)
        why = api.Reason("other", text, (cooldown, task.status.err or task.status.state.name))
        # Request a return for all these moves: their replicas may have been blocked until this task ended.
        for each in held:
            move = Move(each.task, each.target, each.reason, service=each.service, slot=each.slot, source=each.source)
            yield PostEvent(self._mover, ReturnRequested(move))
        yield from self._correct_result(task.id, task.service_id, task.node_id, why, context)

    def on_new_task_failed(self, event: NewTaskFailed, context: VettingContext) -> Iterator[Effect]:
        """Fail the move whose new task the mover reports as failed, during the move's monitor period or later."""
        if monitored := next((each for each in self._monitored if each.new == event.new), None):
            self._monitored.remove(monitored)
            yield from self._fail(monitored, event.why, "target", context)
            yield from self.continue_plan(context)
        else:
            yield from self._correct_result(event.new, event.move.service, event.move.to, event.why, context)

    def _correct_result(
        self, task: api.TaskId, service: api.ServiceId, target: api.NodeId, why: api.Reason, context: VettingContext
    ) -> Iterator[Effect]:
        """Store the late failure of a move that had counted as successful, and correct the result of its plan."""
        if all((each.service, each.target) != (service, target) for each in context.state.failures):
            failure = api.FailedMove(at=context.now, service=service, target=target, why=str(why))
            self.state_writer.enqueue(partial(RebalancerState.with_failure, failure=failure))
        for execution in filter(None, (*self.executions, *self.aside, self.execution)):
            for place in [place for place, new in execution.new_tasks.items() if new == task]:
                if execution.moves[place].outcome == MOVED:
                    yield _to_result(execution, execution.set_outcome(place, FAILED, why))
                    if execution is not self.execution and not execution.is_active:
                        record = execution.to_record()
                        self.state_writer.enqueue(partial(RebalancerState.with_corrected_plan, plan=record))

    def _fail(
        self, open_move: _OpenMove, why: api.Reason | str, scope: FailureScope, context: VettingContext
    ) -> Iterator[Effect]:
        """End a move as failed. If `scope` is set, block such moves and request the replica's return to its source."""
        move = open_move.move
        if scope:
            target = move.to if scope == "target" else api.NodeId("")
            failure = api.FailedMove(at=context.now, service=move.service, target=target, why=str(why))
            self.state_writer.enqueue(partial(RebalancerState.with_failure, failure=failure))
            if open_move.execution is not None:
                open_move.execution.has_lasting_failure = True
                open_move.execution.has_new_failure |= not context.state.count_retries(failure)
            if open_move.new and move.source and not _is_finished_job(move, context.snapshot):
                yield PostEvent(self._mover, ReturnRequested(move))
        yield from self._finish(open_move, FAILED, why)

    def _finish(self, open_move: _OpenMove, outcome: str, why: api.Reason | str) -> Iterator[Effect]:
        """Set and log the result of a move. After a failure, skip the waiting moves of the same service."""
        self._tasks -= {open_move.move.task, open_move.new}
        if (execution := open_move.execution) is not None:
            yield _to_result(execution, execution.set_outcome(open_move.place, outcome, why))
        if outcome == FAILED and self.execution is not None:
            yield from _to_results(self.execution, self.execution.leave_waiting(SERVICE_FAILED, open_move.move.service))


def _find_recoveries(context: VettingContext) -> list[api.Instant]:
    """Return the recovery deadline of each recent failed move whose service still has no healthy task."""
    view = context.snapshot
    ends = ((api.after(each.at, RECOVERY_TIME), view.tasks_of(each.service)) for each in context.state.failures)
    return [end for end, tasks in ends if end > context.now and tasks and not any(is_healthy(view, t) for t in tasks)]


def _to_results(execution: PlanExecution, moves: Iterable[Move]) -> Iterator[Record]:
    return (_to_result(execution, move) for move in moves)


def _to_result(execution: PlanExecution, move: Move) -> Record:
    fields = {"task": move.task, "service": move.service, "slot": move.slot, "from": move.source, "to": move.to}
    return Record("rebalance-move", {"plan": execution.number, **fields, "outcome": move.outcome, "why": str(move.why)})


def _to_record(move: Move, context: VettingContext) -> MoveRecord:
    # The orchestrator keeps the reason in a label of the new task.
    reason = move.reason if load_promise(context.snapshot, move.service).picks_task else ""
    return MoveRecord(context.now, move.service, move.slot, move.task, move.source, move.to, reason=reason)


def _has_other_tasks(move: Move, execution: PlanExecution, view: Snapshot) -> bool:
    """Return whether the move's service has a live task that neither existed at planning nor came from this plan."""
    live = {task.id for task in view.tasks_of(move.service) if is_live(task)}
    return not live <= execution.planned_tasks.union(execution.new_tasks.values())


def _runs(task: api.Task | None) -> bool:
    return task is not None and task.status.state == api.TaskState.RUNNING


def _may_cost_replica(open_move: _OpenMove, view: Snapshot) -> bool:
    """Return whether the move is stop-first, and its old task is live or its new task runs.

    Such a replica counts as healthy now, but may still become unavailable.
    """
    old = view.task(open_move.move.task)
    return open_move.move.order == STOP_FIRST and (
        (old is not None and is_live(old)) or _runs(view.task(open_move.new))
    )


def _is_finished_job(move: Move, view: Snapshot) -> bool:
    """Return whether the old task has left, and the slot has completed as a job, perhaps unseen by the mover."""
    old = view.task(move.task)
    return (old is None or not is_live(old)) and move.slot in find_finished_jobs(view, move.service)


def _has_left(move: Move, view: Snapshot) -> bool:
    """Return whether the move's old task has stopped or is gone. Also true if the source node is not READY."""
    old, node = view.task(move.task), view.node(move.source)
    return old is None or has_stopped(old) or node is None or node.status.state != api.NodeState.READY
