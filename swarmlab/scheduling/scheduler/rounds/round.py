"""Scheduling round: turns pending tasks into updates of tasks.

The store changes only after the round, so each placement is added to a what-if branch, which the next placement reads.
A *step* is a set of tasks that are decided together. A *successor* is a new task that replaces an older task of its
slot, its *predecessor*.

1. `steps` divides the pending tasks into steps: first replicas with local data, then replacements, then new tasks.
2. `claims` frees the capacity that is reserved for the tasks of a step.
3. `placer` calls the strategy, and records the chosen nodes in `RoundChanges`.
4. `refusals` decides what happens to a task without a node: it stays pending, reserves capacity, or its move ends.
"""

from collections.abc import Collection, Iterator, Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.plain.plain_form import has_plain_form
from swarmlab.scheduling.moves import predecessor_of
from swarmlab.scheduling.scheduler.columns.node_columns import NodeColumns
from swarmlab.scheduling.scheduler.pending.arrival_order import has_several_arrivals, order_by_arrival
from swarmlab.scheduling.scheduler.pending.backlog import MIN_BACKLOG, Backlog
from swarmlab.scheduling.scheduler.pending.pending_tasks import PendingTasks, RoundTasks, TaskBatch
from swarmlab.scheduling.scheduler.rounds.claims import Claim, Claims
from swarmlab.scheduling.scheduler.rounds.deferrals import Deferral
from swarmlab.scheduling.scheduler.rounds.placer import StepPlacer, UnplacedTasks
from swarmlab.scheduling.scheduler.rounds.refusals import (
    MissedUpdate,
    NeedsStop,
    RefusalOutcome,
    RefusalRules,
    StopsWaiting,
    TriesLater,
    find_tasks_to_stop,
)
from swarmlab.scheduling.scheduler.rounds.round_changes import RoundChanges, StaysPending
from swarmlab.scheduling.scheduler.rounds.simple_tasks import place_simple_tasks
from swarmlab.scheduling.scheduler.rounds.steps import DataReturn, RoundStep, Stage, StepQueue, are_all_new
from swarmlab.scheduling.scheduler.views.decision_history import DecisionHistory
from swarmlab.scheduling.scheduler.views.view import SchedulerView


class SchedulingRound:
    """One scheduling round: all decisions on one view."""

    #: Delay until the deferred groups and waiting moves are handled again; None if there are none.
    retry_after: api.Duration | None = None
    #: When the first replica stops waiting for the node with its data; None if no such wait has a limit.
    retry_at: api.Instant | None = None
    #: The tasks that are left to a later round, such as those that a strategy plans in the background.
    deferred: tuple[Deferral, ...] = ()
    #: Whether the round has used up its time. Then no round may begin before `retry_after`.
    is_paused = False
    #: Whether a task with enough capacity was rejected by a rule that may accept it once another task is placed.
    awaits_placement = False

    def __init__(self, columns: NodeColumns, view: SchedulerView, host: Host, history: DecisionHistory | None) -> None:
        view.begin_round()
        self.changes = RoundChanges(columns, view, host, history)
        self._host = host
        #: Stop-first successors that can fit only after their old tasks have stopped.
        self._blocked: list[NeedsStop] = []
        self._delays: list[api.Duration] = []

    def decide(
        self, pending: PendingTasks, recorded: Collection[Deferral] = (), backlog: Backlog | None = None
    ) -> None:
        """Decide about all pending tasks. Jobs are left to the queue, if the host has one.

        Args:
            pending: The tasks.
            recorded: In a replay, the tasks that the recorded round postponed.
            backlog: An index of the tasks that did not fit in earlier rounds, to skip those that still do not.
        """
        tasks, backlog = self._list_tasks(pending, backlog)
        if recorded or not are_all_new(tasks, self.changes.view, self._host):
            self._decide_in_stages(tasks, pending, recorded, backlog)
        else:
            self._decide_new(tasks.unassigned, pending, backlog)

    def _list_tasks(self, pending: PendingTasks, backlog: Backlog | None) -> tuple[RoundTasks, Backlog | None]:
        """Return the tasks to decide, and the backlog that holds the other pending tasks.

        If the backlog cannot be used, as in a round with replacement tasks, return all tasks and None.
        """
        host, snapshot = self._host, self.changes.view.snapshot
        is_long = pending.count_refused() >= MIN_BACKLOG
        if backlog and is_long and not host.hooks.gangs and (host.shortcuts or not snapshot.count(api.Service)):
            tasks = pending.for_round(backlog.keep(pending.tasks), snapshot)
            if not tasks.successors:
                return tasks, backlog
        if backlog and backlog.is_in_use:
            backlog.clear()
        tasks = pending.for_round(snapshot=snapshot)
        if any(map(has_several_arrivals, tasks.unassigned)):
            tasks = replace(tasks, unassigned=order_by_arrival(tasks.unassigned, self.changes.view))
        return tasks, None

    # --- the steps

    def _decide_in_stages(
        self, tasks: RoundTasks, pending: PendingTasks, recorded: Collection[Deferral], backlog: Backlog | None
    ) -> None:
        """Run a full round: order the tasks into steps, place each step, and handle the tasks left without a node."""
        changes = self.changes
        changes.end_tasks(tasks.ending)
        claims = Claims(changes, self._host)
        steps = StepQueue(tasks, changes, self._host, claims.predecessors)
        placer = StepPlacer(changes, self._host, recorded)
        for step in filter(placer.admit, steps):
            with claims.open_to(step) as closed:
                unplaced = placer.check(step) if step.nodes else self._plan(step, placer, backlog)
                rules = RefusalRules(step, changes.view, closed, claims.predecessors, changes.displaced)
                for outcome in self._judge(unplaced, rules):
                    self._apply(outcome, pending, steps, claims)
        changes.stop_tasks(find_tasks_to_stop(changes.view, self._blocked))
        if steps.held_back:
            self._delays.append(api.SECOND)
        self._set_next_round(placer)

    def _decide_new(self, batches: list[TaskBatch], pending: PendingTasks, backlog: Backlog | None) -> None:
        """Run a fast round for only new tasks, which need one step and no reservations.

        A simulation tries the even faster `place_simple_tasks` first.
        """
        changes, before = self.changes, self.changes.view
        unplaced: list[UnplacedTasks] = []
        placer = None
        for offer in self._offer(batches, backlog) if backlog else [batches]:
            left = place_simple_tasks(offer, pending, changes, self._host)
            if left is None:
                placer = placer or StepPlacer(changes, self._host, recorded=())
                left = placer.plan(RoundStep(Stage.NEW, offer))
            unplaced += left
        if unplaced:
            rules = RefusalRules(RoundStep(Stage.NEW, batches), changes.view, before, {}, {})
            for outcome in self._judge(unplaced, rules):
                assert isinstance(outcome, StaysPending), "a new task without data can only wait"
                self._leave_pending(outcome, pending)
        if placer is not None:
            self._set_next_round(placer)

    def _plan(self, step: RoundStep, placer: StepPlacer, backlog: Backlog | None) -> list[UnplacedTasks]:
        """Have the strategies place a step's tasks, and return the rest. The step of new tasks includes the backlog."""
        if not (backlog and step.stage is Stage.NEW):
            return placer.plan(step)
        offers = self._offer(step.batches, backlog)
        return [each for batches in offers for each in placer.plan(RoundStep(Stage.NEW, batches))]

    def _offer(self, batches: Sequence[TaskBatch], backlog: Backlog) -> Iterator[list[TaskBatch]]:
        """Add the batches to the backlog, and yield the backlog's batches that may fit, one list for each plan."""
        backlog.add(batches, self.changes.view.snapshot)
        return backlog.offer(self._host.shortcuts, lambda: self.changes.view)

    # --- tasks that are left without a node

    def _judge(self, unplaced: list[UnplacedTasks], rules: RefusalRules) -> Iterator[RefusalOutcome]:
        """Yield the outcomes for unplaced tasks, and note whether a later placement may make any of them feasible."""
        self.awaits_placement = self.awaits_placement or any(map(self._may_be_accepted_later, unplaced))
        for each in filter(self._needs_reason, unplaced):
            yield from rules.judge(each)

    def _may_be_accepted_later(self, unplaced: UnplacedTasks) -> bool:
        """Return whether placing another task may make these tasks feasible, although that frees no capacity."""
        view, strategy = self.changes.view, unplaced.strategy
        if unplaced.shortage and predecessor_of(unplaced.batch.tasks[0]):
            return True  # The other members of its gang may be placed in a later step.
        # A strategy whose `place` uses the object API may decline nodes, as a filter does.
        has_rules = view.has_refusing_plugins or (strategy and has_plain_form(strategy.place))
        return bool(has_rules and view.needs_filters(unplaced.group))

    def _needs_reason(self, unplaced: UnplacedTasks) -> bool:
        """Return whether this round should compute and store why the tasks have no node."""
        changes = self.changes
        group, batch, strategy, shortage = unplaced
        if group.job and not changes.records_reasons and batch.tasks[-1].status.err:
            return False  # A job keeps its first reason: updating a long queue in each round would be slow.
        if changes.placed and strategy and not shortage and changes.view.has_refusing_plugins:
            return not changes.view.capacity(group).any()  # If feasible by now, the next round places them.
        return True

    def _apply(self, outcome: RefusalOutcome, pending: PendingTasks, steps: StepQueue, claims: Claims) -> None:
        match outcome:
            case StaysPending():
                self._leave_pending(outcome, pending)
            case Claim():
                claims.add(outcome)
            case DataReturn(task):
                steps.joint[task.id] = outcome
            case StopsWaiting(task, why) if task.id in steps.returns:  # It leaves its data, and takes any node.
                self.changes.displaced[task.id] = steps.returns.pop(task.id).home.node, why
            case StopsWaiting(task, why):
                self.changes.drop_move(task, why)
            case MissedUpdate(task):
                self.changes.stop_tasks([task])
            case NeedsStop():
                self._blocked.append(outcome)
            case TriesLater(at) if at is not None:
                self.retry_at = min(self.retry_at or at, at)
            case TriesLater():
                self._delays.append(api.SECOND)

    def _leave_pending(self, outcome: StaysPending, pending: PendingTasks) -> None:
        """Store the pending reason. If its code is unchanged, set codes only for the tasks that need a new reason."""
        is_known = pending.code_of(outcome.tasks[0].id) == outcome.reasons[0].code
        changed = outcome._replace(tasks=self.changes.list_unexplained(outcome.tasks)) if is_known else outcome
        pending.set_codes(changed.list_codes())
        self.changes.leave_pending(outcome)

    # --- the next round

    def _set_next_round(self, placer: StepPlacer) -> None:
        self.deferred = tuple(placer.deferred)
        self.retry_after = min(self._delays + placer.delays, default=None)
        if placer.pause is not None and placer.pause.stopped:
            self.retry_after = placer.pause.find_rest()
            self.is_paused = True
