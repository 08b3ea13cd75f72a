"""Builds the view that a proposer of moves gets, with the guards behind `view.movable_tasks` and `view.move_targets`.

Some refusals depend on the whole plan, or cost too much to compute for each node. Such a refusal is added to the view
only after it has hit a proposed move, so that the proposer chooses another move in its next call.
"""

import random
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import Flags, Move, ServiceView, TaskView
from swarmlab.plugin.move_rules import MovableTasks
from swarmlab.plugin.views import EqualTargets
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.rebalancer.guards.hard_rules import find_targets
from swarmlab.scheduling.rebalancer.guards.move_checks import MoveChecks
from swarmlab.scheduling.rebalancer.guards.preference_guard import PreferenceGuard
from swarmlab.scheduling.rebalancer.guards.rules import ExcludedTasks, SlotRules, VettingContext
from swarmlab.scheduling.rebalancer.guards.score_guard import ScoreGuard
from swarmlab.scheduling.scheduler.views.scheduler_columns import SchedulerColumns
from swarmlab.scheduling.scheduler.views.view import SchedulerView


def create_view(context: VettingContext, host: Host, rules: SlotRules) -> SchedulerView:
    """Return the cluster view for planning moves, with `rules` as its move rules and forbidden targets excluded."""
    columns = context.columns or SchedulerColumns()
    columns.follow(context.snapshot)
    columns.restore_failure_history(context.history)
    columns.on_hold = context.flapping
    # Seed with the store version, so that applying a plan that was shown produces the same plan again.
    rng = random.Random(context.snapshot.version)
    view = columns.cluster_view(context.snapshot, context.now, rng, host)
    view.set_move_rules(rules)
    closed = rules.closed_nodes(view.nodes)
    if view.table.base.pod_services and not context.is_emptying:
        guard = PreferenceGuard(view)
        view.close_nodes(lambda group: [*(closed(group) if closed is not None else ()), *guard.refusals(group)])
    elif closed is not None:
        view.close_nodes(closed)
    return view


class _PassedTasks(NamedTuple):
    """Cache entry for one service: its active tasks that have passed `check_task`, and when that result is valid."""

    #: The cache key, from `_list_task_inputs`; and when the result was computed.
    inputs: object
    since: api.Instant
    #: When the entry expires, because a refused task may pass from then on; None if no refusal expires.
    until: api.Instant | None
    tasks: MovableTasks
    #: The service's entries in `_read_tasks`, `_passed` and `_interchangeable` of `ProposerRules`.
    read: set[api.TaskId]
    passed: set[api.TaskId]
    alike: dict[api.TaskId, api.NodeId]

    def is_valid(self, now: api.Instant) -> bool:
        """Return whether the cached result still holds at `now`."""
        return self.since <= now and (self.until is None or now < self.until)


class ProposerRules(SlotRules):
    """The move rules for one proposer in one plan. They track what it has read, and hide its refused moves."""

    def __init__(
        self, context: VettingContext, checks: MoveChecks, excluded: ExcludedTasks, scores: ScoreGuard | None = None
    ) -> None:
        super().__init__(context, excluded)
        self._checks, self._scores = checks, scores
        self._passed_tasks: dict[api.ServiceId, _PassedTasks] = self._carry_task_checks()
        #: The tasks that `view.movable_tasks` has listed.
        self._passed: set[api.TaskId] = set()
        #: Tasks for which the proposer has checked movability; and services for which it has read the move targets.
        self._read_tasks: set[api.TaskId] = set()
        self._read_targets: set[api.ServiceId] = set()
        #: {service: {task: its node}} of interchangeable tasks: movable, with the current spec, and with no node
        #: blocked by `no-return`.
        self._interchangeable: defaultdict[api.ServiceId, dict[api.TaskId, api.NodeId]] = defaultdict(dict)
        #: By (service, source node): the targets of refused moves. If the proposer reads no targets, `_staying` instead
        #: holds the reason for hiding those tasks.
        self._refused: dict[tuple[api.ServiceId, api.NodeId], list[api.NodeId]] = {}
        self._staying: dict[tuple[api.ServiceId, api.NodeId], api.Reason] = {}
        #: Caches for the branch that was read last: the target mask by (service, source node), where the source is ""
        #: if it does not matter; and the result of `find_targets` by task.
        self._branch = -1
        self._targets: dict[tuple[api.ServiceId, str], Flags] = {}
        self._answers: dict[api.TaskId, EqualTargets] = {}

    def check_task(self, task: TaskView, service: ServiceView) -> api.Reason | None:
        self._read_tasks.add(task.id)
        why = super().check_task(task, service) or self._staying.get((task.service, task.node_id))
        if not why and task.spec_version == service.spec_version and (task.service, task.slot) not in self._last_from:
            self._interchangeable[task.service][task.id] = task.node_id
        return why

    def _recall_movable(self, service: ServiceView, check: Callable[[], MovableTasks]) -> MovableTasks:
        """Return the service's movable tasks, cached until an input changes or the first cool-down expires.

        The passing of time never makes a movable task unmovable.
        """
        if self._excluded or self._staying:
            return check()
        inputs, found = self._list_task_inputs(service.id), self._passed_tasks.get(service.id)
        if found is None or found.inputs != inputs or not found.is_valid(self._now):
            found = self._passed_tasks[service.id] = self._find_passed(service.id, inputs, check)
        self._read_tasks |= found.read
        self._passed |= found.passed
        self._interchangeable[service.id] |= found.alike
        if found.until is not None:
            self._postpone(found.until)
        return found.tasks

    def _find_passed(self, service: api.ServiceId, inputs: object, check: Callable[[], MovableTasks]) -> _PassedTasks:
        """Run `check`, and return its result and its side effects as a cache entry. The rules' state is restored."""
        apart = self.next_movable, self._read_tasks, self._interchangeable
        self.next_movable, self._read_tasks, self._interchangeable = None, set(), defaultdict(dict)
        try:
            tasks = check()
            passed = {task for _, task in tasks}
            return _PassedTasks(
                inputs, self._now, self.next_movable, tasks, self._read_tasks, passed, self._interchangeable[service]
            )
        finally:
            self.next_movable, self._read_tasks, self._interchangeable = apart

    def find_targets(self, view: SchedulerView, task: TaskView) -> EqualTargets:
        """Return the mask of the task's feasible targets on this branch, and the tasks with the same targets."""
        self._read_targets.add(task.service)
        return self._find_answer(view, task)

    def _foresee_targets(self, view: SchedulerView, tasks: Sequence[api.TaskId]) -> tuple[EqualTargets, ...]:
        """Prefetch the move targets for the tasks' services, without marking them as read.

        A service is skipped if computing its targets has a side effect, such as calling a plugin or scheduling a later
        plan.
        """
        found: dict[api.ServiceId, EqualTargets | None] = {}
        for stored in filter(None, map(self._snapshot.task, tasks if view.calls_no_plugins else ())):
            service = stored.service_id
            if service not in found and stored.id in self._interchangeable[service] and (task := view.task(stored.id)):
                # With affinity terms, the strategy's score may be called.
                has_terms = view.binding_terms(view.group_of(service))
                has_effect = has_terms or self.may_postpone_move(service) or self._reads_source(view, service)
                found[service] = None if has_effect else self._find_answer(view, task)
        return tuple(filter(None, found.values()))

    def _confirm_targets(self, services: Iterable[api.ServiceId]) -> None:
        self._read_targets.update(services)

    def _find_answer(self, view: SchedulerView, task: TaskView) -> EqualTargets:
        if view.branch != self._branch:
            self._branch, self._targets, self._answers = view.branch, {}, {}
        if task.id not in self._answers:
            source = task.node_id if self._reads_source(view, task.service) else ""
            answer = self._compute_targets(view, task, source), self._find_equal_tasks(view, task, source)
            self._answers.update(dict.fromkeys((task.id, *answer[1]), answer))
        return self._answers[task.id]

    def _reads_source(self, view: SchedulerView, service: api.ServiceId) -> bool:
        """Return whether the targets of a task may depend on its node."""
        return view.has_counting_rules(service) or (self._scores is not None and self._scores.applies(service))

    def _compute_targets(self, view: SchedulerView, task: TaskView, source: str) -> Flags:
        nodes, key, service = view.nodes, (task.service, source), self._snapshot.service(task.service)
        order = self.order_of(service) if service is not None else ""
        move = Move(task.id, api.NodeId(""), "", service=task.service, slot=task.slot, source=task.node_id, order=order)
        is_excluded = task.id in view.moved_tasks or task.id in self._excluded
        if is_excluded or self._checks.check_departure(move, has_passed=task.id in self._passed):
            return np.zeros(len(nodes), np.bool_)
        if key not in self._targets:
            self._targets[key] = find_targets(view, move)
            if self._scores is not None and self._scores.applies(task.service):
                self._targets[key] &= ~self._scores.find_worse_nodes(view, move)
        targets = self._targets[key].copy()
        left = (node for node in self.left_nodes(task.service, task.slot) if self.check_return(replace(move, to=node)))
        closed = map(nodes.index, (*left, *self._refused.get((task.service, task.node_id), ())))
        targets[[at for at in closed if at is not None]] = False
        return targets

    def _find_equal_tasks(self, view: SchedulerView, task: TaskView, source: str) -> tuple[api.TaskId, ...]:
        """Return the tasks with the same feasible targets as `task`: on its node if `source` is set, else anywhere."""
        alike, moved = self._interchangeable[task.service], view.moved_tasks

        def is_usual(each: api.TaskId) -> bool:
            return each in alike and not (moved and each in moved) and (task.service, alike[each]) not in self._refused

        if task.service in view.table.base.shared or not is_usual(task.id):
            return ()
        return tuple(filter(is_usual, (each.id for each in self._snapshot.tasks_on(task.node_id)) if source else alike))

    def add_refusals(self, refused: Iterable[Move], aim: str) -> bool:
        """Hide the refused moves from the proposer's next call. Return whether that changes anything it has read.

        If the proposer reads no targets, the tasks are hidden instead. Tasks that are only postponed are hidden only if
        `aim` is "spread": a proposer that empties nodes would overlook them, and move the node's other tasks in vain.
        """
        is_changed = False
        for move in {(move.service, move.source, move.to): move for move in refused}.values():
            key, why = (move.service, move.source), api.to_reason(move.why)
            hides_tasks = aim == "spread" or why.code not in ("recent", "budget")
            if move.service in self._read_targets and move.to not in self._refused.setdefault(key, []):
                self._refused[key].append(move.to)
                is_changed = True
            elif hides_tasks and move.task in self._read_tasks and key not in self._staying:
                self._staying[key], is_changed = why, True
        return is_changed
