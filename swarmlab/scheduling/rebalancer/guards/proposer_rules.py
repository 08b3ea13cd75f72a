"""The cluster as a proposer of moves gets it, with the guards behind `view.movable_tasks` and `view.move_targets`.

Some refusals depend on the whole plan, or cost too much to compute for each node. These are added once a move has got
them, so that the proposer chooses another move in its next call.
"""

import random
from collections import defaultdict
from collections.abc import Callable, Iterable
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import Flags, Host, Move, ServiceView, TaskView
from swarmlab.plugin.move_rules import MovableTasks
from swarmlab.plugin.views import EqualTargets
from swarmlab.scheduling.rebalancer.guards.hard_rules import find_targets
from swarmlab.scheduling.rebalancer.guards.move_checks import MoveChecks
from swarmlab.scheduling.rebalancer.guards.preference_guard import PreferenceGuard
from swarmlab.scheduling.rebalancer.guards.rules import ExcludedTasks, SlotRules, VettingContext
from swarmlab.scheduling.rebalancer.guards.score_guard import ScoreGuard
from swarmlab.scheduling.scheduler.scheduler_columns import SchedulerColumns
from swarmlab.scheduling.scheduler.view import SchedulerView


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
    """The active tasks of a service, all of which have passed `check_task`."""

    since: api.Instant
    tasks: MovableTasks
    #: Their entries in `_read_tasks` and `_alike` of `ProposerRules`.
    ids: set[api.TaskId]
    alike: dict[api.TaskId, api.NodeId]


class ProposerRules(SlotRules):
    """The rules for the calls of one proposer in one plan."""

    def __init__(
        self, context: VettingContext, checks: MoveChecks, excluded: ExcludedTasks, scores: ScoreGuard | None = None
    ) -> None:
        super().__init__(context, excluded)
        self._checks, self._scores = checks, scores
        #: How often `check_task` has returned a reason.
        self._refusals = 0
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
        self._refusals += bool(why)
        if not why and task.spec_version == service.spec_version and (task.service, task.slot) not in self._last_from:
            self._alike[task.service][task.id] = task.node_id
        return why

    def _recall_movable(self, service: ServiceView, check: Callable[[], MovableTasks]) -> MovableTasks:
        """Keep the result if all tasks may move. Time ends refusals, but begins none."""
        if self._excluded or self._staying:
            return check()
        facts = self._facts.of(self._snapshot, api.Service, service.id)
        kept: list[_PassedTasks] = facts.get("passed tasks", list, self._list_task_inputs(service.id))
        if kept and kept[0].since <= self._now:
            self._read_tasks |= kept[0].ids
            self._alike[service.id] |= kept[0].alike
            return kept[0].tasks
        refusals, tasks = self._refusals, check()
        if self._refusals == refusals:
            alike = {task: node for _, task in tasks if (node := self._alike[service.id].get(task))}
            kept[:] = [_PassedTasks(self._now, tasks, {task for _, task in tasks}, alike)]
        return tasks

    def find_targets(self, view: SchedulerView, task: TaskView) -> EqualTargets:
        """Return the answer behind `ClusterView.move_targets` on a branch."""
        self._read_targets.add(task.service)
        if view.branch != self._branch:
            self._branch, self._targets, self._answers = view.branch, {}, {}
        if task.id not in self._answers:
            reads_source = view.has_counting_rules(task.service) or self._has_scores(task.service)
            source = task.node_id if reads_source else ""
            answer = self._compute_targets(view, task, source), self._find_equal_tasks(view, task, source)
            self._answers.update(dict.fromkeys((task.id, *answer[1]), answer))
        return self._answers[task.id]

    def _has_scores(self, service: api.ServiceId) -> bool:
        return self._scores is not None and self._scores.applies(service)

    def _compute_targets(self, view: SchedulerView, task: TaskView, source: str) -> Flags:
        nodes, key, service = view.nodes, (task.service, source), self._snapshot.service(task.service)
        order = self.order_of(service) if service is not None else ""
        move = Move(task.id, api.NodeId(""), "", service=task.service, slot=task.slot, source=task.node_id, order=order)
        if task.id in view.moved_tasks or task.id in self._excluded or self._checks.check_departure(move):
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
