"""The cluster as a proposer of moves gets it, with the guards behind `view.movable_tasks` and `view.move_targets`.

Some refusals depend on the whole plan, or cost too much to compute for each node. These are added once a move has got
them, so that the proposer chooses another move in its next call.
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
    """Return the cluster with what may move: flapping nodes are `on_hold`, and `move_rules` has all rules."""
    columns = context.columns or SchedulerColumns()
    columns.follow(context.snapshot)
    columns.restore_failure_history(context.history)
    columns.on_hold = context.flapping
    # The version of the view is the seed: a plan that was shown is made again when it is requested.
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
    """The active tasks of a service that have passed `check_task`."""

    #: As `_list_task_inputs`.
    inputs: object
    since: api.Instant
    #: When the first of the others may pass; None if time does not help them.
    until: api.Instant | None
    tasks: MovableTasks
    #: The service's entries in `_read_tasks`, `_passed` and `_alike` of `ProposerRules`.
    read: set[api.TaskId]
    passed: set[api.TaskId]
    alike: dict[api.TaskId, api.NodeId]

    def is_valid(self, now: api.Instant) -> bool:
        """Return whether the same tasks pass at this time."""
        return self.since <= now and (self.until is None or now < self.until)


class ProposerRules(SlotRules):
    """The rules for the calls of one proposer in one plan."""

    def __init__(
        self, context: VettingContext, checks: MoveChecks, excluded: ExcludedTasks, scores: ScoreGuard | None = None
    ) -> None:
        super().__init__(context, excluded)
        self._checks, self._scores = checks, scores
        self._passed_tasks: dict[api.ServiceId, _PassedTasks] = self._carry_task_checks()
        #: The tasks that `view.movable_tasks` has listed.
        self._passed: set[api.TaskId] = set()
        #: Tasks whose rules the proposer has read; and services whose targets it has read.
        self._read_tasks: set[api.TaskId] = set()
        self._read_targets: set[api.ServiceId] = set()
        #: {service: those of the tasks that may move, have its present spec, and may go to any node of their past}
        self._alike: defaultdict[api.ServiceId, dict[api.TaskId, api.NodeId]] = defaultdict(dict)
        #: By (service, source): refused targets; or, if the proposer reads no targets, why its tasks stay.
        self._refused: dict[tuple[api.ServiceId, api.NodeId], list[api.NodeId]] = {}
        self._staying: dict[tuple[api.ServiceId, api.NodeId], api.Reason] = {}
        #: The branch that was read last, and its targets by (service, source); the source is "" if it has no effect.
        self._branch = -1
        self._targets: dict[tuple[api.ServiceId, str], Flags] = {}
        self._answers: dict[api.TaskId, EqualTargets] = {}

    def check_task(self, task: TaskView, service: ServiceView) -> api.Reason | None:
        self._read_tasks.add(task.id)
        why = super().check_task(task, service) or self._staying.get((task.service, task.node_id))
        if not why and task.spec_version == service.spec_version and (task.service, task.slot) not in self._last_from:
            self._alike[task.service][task.id] = task.node_id
        return why

    def _recall_movable(self, service: ServiceView, check: Callable[[], MovableTasks]) -> MovableTasks:
        """Keep the result until time ends a refusal. Time begins none."""
        if self._excluded or self._staying:
            return check()
        inputs, found = self._list_task_inputs(service.id), self._passed_tasks.get(service.id)
        if found is None or found.inputs != inputs or not found.is_valid(self._now):
            found = self._passed_tasks[service.id] = self._find_passed(service.id, inputs, check)
        self._read_tasks |= found.read
        self._passed |= found.passed
        self._alike[service.id] |= found.alike
        if found.until is not None:
            self._postpone(found.until)
        return found.tasks

    def _find_passed(self, service: api.ServiceId, inputs: object, check: Callable[[], MovableTasks]) -> _PassedTasks:
        """Return the result of `check` with what it would add to these rules, whatever they have been asked before."""
        apart = self.next_movable, self._read_tasks, self._alike
        self.next_movable, self._read_tasks, self._alike = None, set(), defaultdict(dict)
        try:
            tasks = check()
            passed = {task for _, task in tasks}
            return _PassedTasks(
                inputs, self._now, self.next_movable, tasks, self._read_tasks, passed, self._alike[service]
            )
        finally:
            self.next_movable, self._read_tasks, self._alike = apart

    def find_targets(self, view: SchedulerView, task: TaskView) -> EqualTargets:
        """Return the answer behind `ClusterView.move_targets` on a branch."""
        self._read_targets.add(task.service)
        return self._find_answer(view, task)

    def _foresee_targets(self, view: SchedulerView, tasks: Sequence[api.TaskId]) -> tuple[EqualTargets, ...]:
        """Leave out each task whose answer would have an effect, such as the call of a plugin or a later plan."""
        found: dict[api.ServiceId, EqualTargets | None] = {}
        for stored in filter(None, map(self._snapshot.task, tasks if view.has_quiet_rules else ())):
            service = stored.service_id
            if service not in found and stored.id in self._alike[service] and (task := view.task(stored.id)):
                has_terms = view.binding_terms(view.group_of(service))  # With them, the strategy's score may be called.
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
        """Return the tasks that no guard tells from this one: on `source`, or on all nodes."""
        alike, moved = self._alike[task.service], view.moved_tasks

        def is_usual(each: api.TaskId) -> bool:
            return each in alike and not (moved and each in moved) and (task.service, alike[each]) not in self._refused

        if task.service in view.table.base.shared or not is_usual(task.id):
            return ()
        return tuple(filter(is_usual, (each.id for each in self._snapshot.tasks_on(task.node_id)) if source else alike))

    def add_refusals(self, refused: Iterable[Move], aim: str) -> bool:
        """Hide these moves from the proposer. Return whether that changes anything that it has read.

        If it reads no targets, the tasks are hidden. For a move that is only postponed, that needs the aim "spread":
        a proposer that empties nodes would take the remaining tasks for all, and move them in vain.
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
