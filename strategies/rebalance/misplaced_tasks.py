"""Moves of misplaced tasks: those that violate a constraint or hard term, or run on the fallback of "A else B"."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import NamedTuple

import numpy as np

from swarmlab.plugin import (
    ClusterView,
    Counts,
    Flags,
    Group,
    Ints,
    Move,
    Moves,
    NodeId,
    NodeTable,
    Placement,
    ServiceId,
    ServiceView,
    TaskId,
    TaskView,
    Trigger,
    Violation,
    format_term,
    level,
    spread_over,
)

from .level_counts import balancing_steps
from .leveling import ServiceTasks, spread_branches
from .placing_ties import break_ties
from .refusal_texts import format_count, shortage

#: Service label that controls whether tasks return to a better ranked choice: `true` or `false`.
RETURN = "swarmlab.rebalance.return"
#: Maximum passes in which moves use capacity freed by earlier moves. A long chain would delay the manager.
MAX_PASSES = 8


class MisplacedTasks(NamedTuple):
    """Tasks of one service that should leave their nodes."""

    service: ServiceView
    #: {task: reason why it leaves its node}
    causes: Mapping[TaskId, str]
    #: A mask of the nodes that the tasks may move to.
    open: Flags
    #: The highest allowed change in the cluster's number of violations: -1 if the moves must remove one, else 0.
    most: int
    #: Whether the service's label allows these moves. If not, they are only reported.
    allowed: bool = True
    #: Whether the tasks are pods that violate a hard topology spread constraint.
    breaks_spread: bool = False


def find_violations(plan: RestoringPlan) -> Iterator[MisplacedTasks]:
    """Find the tasks that violate a constraint or a hard term."""
    found: dict[ServiceId, dict[TaskId, Violation]] = {}
    for violation in plan.state.violations():
        found.setdefault(violation.service_id, {}).setdefault(violation.task_id, violation)
    for service, broken in found.items():
        causes = {task: f"{broken[task].hostname}: {_describe_violation(broken[task])}" for task in broken}
        is_spread = any(each.kind == "spread" for each in broken.values())
        yield MisplacedTasks(plan.view.services[service], causes, plan.state.nodes.ready, -1, breaks_spread=is_spread)


def find_returns(plan: RestoringPlan, default: bool) -> Iterator[MisplacedTasks]:
    """Find the tasks that could move to a better choice of "A else B". `default` applies without the label."""
    for service in plan.view.services.values():
        state = plan.state
        terms = [term for term in state.terms(service.id) if term.otherwise and term.hard]
        if not terms or service.id in plan.unmoved:
            continue
        ranks = state.ranks(state.group_of(service.id))
        active = (task for task in plan.view.tasks_of(service.id) if task.active and task.id not in plan.moved)
        at = {task.id: state.nodes.index(task.node_id) for task in active}
        worse = {task: place for task, place in at.items() if place is not None and ranks[place] > 0}
        if not worse:
            continue
        worst = max(int(ranks[place]) for place in worse.values())
        words = "; ".join(map(format_term, terms))
        causes = {
            task: f"{state.nodes.hostnames[place]} is choice {int(ranks[place]) + 1} of {words}"
            for task, place in worse.items()
            if ranks[place] == worst
        }
        allowed = service.labels.get(RETURN, str(default)).lower() in ("true", "yes", "on", "1")
        yield MisplacedTasks(service, causes, ranks < worst, 0, allowed)


class RestoringPlan:
    """A plan under construction that moves misplaced tasks.

    Args:
        view: The cluster.
        trigger: Reason for the plan.
        min_age: Younger tasks do not move.
    """

    def __init__(self, view: ClusterView, trigger: Trigger, min_age: int) -> None:
        self.view = view
        #: The cluster after the moves planned so far.
        self.state = view
        #: {task id: its planned move}
        self.moved: dict[TaskId, Move] = {}
        #: {service: why some of its tasks were not moved}
        self.unmoved: dict[ServiceId, str] = {}
        self.trigger, self._min_age = trigger, min_age
        self._tasks: dict[ServiceId, ServiceTasks] = {}

    def objection(self, service: ServiceView) -> str:
        """Return why no task of the service may move now; an empty string if tasks may move."""
        return self.view.move_rules.service_exclusion(service, self.trigger)

    def why_staying(self, service: ServiceView, node: NodeId) -> str:
        """Return why a task of the service on this node may not move; empty if all may."""
        tasks = (task for task in self.view.tasks_on(node, service.id) if task.active)
        why = self.view.move_rules.explain_staying(service, tasks, self.trigger)
        return why or self.tasks_of(service).why_staying((node,))

    def tasks_of(self, service: ServiceView) -> ServiceTasks:
        """Return the tasks of the service, and which of them may move."""
        found = self._tasks.get(service.id)
        if found is None:
            rules, moved, min_age = self.view.move_rules, self.moved, self._min_age

            def check(task: TaskView) -> str:
                if task.id in moved:
                    return "the plan moves it already"
                why = rules.task_exclusion(task, service)
                return why or ("it is younger than min_age_seconds" if task.age < min_age else "")

            found = self._tasks[service.id] = ServiceTasks(service, self.view, check)
        return found

    def keep(self, service: ServiceView, reason: str) -> None:
        """Record a reason why some tasks of the service are not moved, in addition to any earlier reason."""
        known = self.unmoved.get(service.id)
        self.unmoved[service.id] = reason if known is None or known == reason else f"{known}; {reason}"

    def restore(self, find: Callable[[RestoringPlan], Iterator[MisplacedTasks]]) -> None:
        """Plan moves for the misplaced tasks that `find` returns, in several passes: one move may enable others."""
        kept = self.unmoved
        passes = 0
        while passes < MAX_PASSES:
            self.unmoved = dict(kept)
            restored = [misplaced for misplaced in find(self) if self._restore(misplaced)]
            if not restored:
                break
            # Passes that repair pod spread do not count, since each fills empty domains only as far as the skew allows.
            # The loop still ends, because no task moves twice.
            passes += not any(misplaced.breaks_spread for misplaced in restored)

    def _restore(self, misplaced: MisplacedTasks) -> bool:
        """Move misplaced tasks of one service. Return whether any of them moves."""
        service, causes, open_, most, allowed, _ = misplaced
        state, nodes = self.state, self.state.nodes
        tasks = [task for task in map(self.view.task, sorted(causes)) if task is not None and task.id not in self.moved]
        movable = self.tasks_of(service)
        free = [task for task in tasks if task in movable.movable(task.node_id)]
        why = self.objection(service)
        if not why and len(free) < len(tasks):
            why = movable.why_staying(task.node_id for task in tasks if task not in free)
        if tasks and why:
            self.keep(service, f"{_cause(causes, tasks)}, but {why}")
        if not free or self.objection(service):
            return False
        free.sort(key=lambda task: (task.age, task.id))
        group = self.view.group_of(service.id, len(free))
        places = {task.id: place for task in free if (place := nodes.index(task.node_id)) is not None}
        leaving = np.bincount([*places.values()], minlength=len(nodes))
        # A pod's rules must also hold while the old pods still run, so do not remove those first.
        rest = state if state.pod_preferences(group) else state.after(Placement.of(group.id, -leaving))
        left = leaving > 0
        added = _spread(group, state, rest.move_capacity(group) * (open_ & ~left))
        moves = self._pair(free[: int(added.sum())], places, added, causes)
        after = state.after(Moves(moves=moves)) if moves else state
        if not allowed:
            if moves:
                back = f"{format_count(len(moves), 'task')} could go back to a better choice"
                self.keep(service, f"{back}; {RETURN}=true lets {'it' if len(moves) == 1 else 'them'}")
            return False
        if movable.doubled or len(after.violations()) - len(state.violations()) > (most if moves else 0):
            why = "one of its tasks is being replaced" if movable.doubled else "a move would break another term"
            self.keep(service, f"{_cause(causes, tasks)}, but {why}")
            return False
        short = len(free) - len(moves)
        if short:
            # Explain the shortage with the refusals of all candidate nodes.
            full = open_ & nodes.ready & ~left
            texts = [shortage(refusal, full, nodes) for refusal in rest.refusals(group)]
            lacking = "; ".join(text for text in texts if text) or "no node has free capacity"
            self.keep(service, f"{_cause(causes, tasks)}, but there is no capacity for {short} of them: {lacking}")
        self.moved |= {move.task: move for move in moves}
        self._tasks.pop(service.id)
        self.state = after
        return bool(moves)

    def _pair(
        self, leaving: Sequence[TaskView], places: Mapping[TaskId, int], added: Ints, causes: Mapping[TaskId, str]
    ) -> tuple[Move, ...]:
        """Return one move for each `leaving` task, so that each node receives its number in `added`."""
        movable: dict[int, list[TaskView]] = {}
        for task in leaving:
            movable.setdefault(places[task.id], []).append(task)
        nodes = self.state.nodes
        have = nodes.tasks_of(leaving[0].service).astype(np.int64) if leaving else added
        numbers = have + added
        for place, tasks in movable.items():
            numbers[place] -= len(tasks)
        moves = []
        for source, target in balancing_steps(have, numbers):
            task = movable[source].pop(0)
            moves.append(Move(task.id, nodes.ids[target], causes[task.id]))
        return tuple(moves)


def _spread(group: Group, view: ClusterView, room: Ints) -> Ints:
    """Return the tasks to add per node, spread evenly within `room`. The node with fewer other tasks wins a tie."""
    nodes = view.nodes
    own = nodes.tasks_of(group.service)
    key = nodes.guests - own
    if any(part.decides for part in view.score_parts(group)):
        added = np.zeros_like(room)
        for _ in range(min(group.count, int(room.sum()))):
            ranks = view.after(Placement.of(group.id, added)).deciding_ranks(group)
            left = room - added if ranks is None else (room - added) * (ranks == ranks[added < room].min())
            added += _spread_evenly(group, nodes, own + added.astype(np.int32), key, left, 1)
        return added
    return _spread_evenly(group, nodes, own, key, room, group.count)


def _spread_evenly(group: Group, nodes: NodeTable, own: Counts, key: Counts, room: Ints, tasks: int) -> Ints:
    def leaf(inside: Ints, count: int) -> Ints:
        return level(own[inside], room[inside], count, key[inside])

    counts = spread_over(group.preferences, nodes, own, room, tasks, leaf)
    return break_ties(counts, own, room, [*spread_branches(group, nodes)], lambda added: (own + added, key))


def _cause(causes: Mapping[TaskId, str], tasks: Sequence[TaskView]) -> str:
    """Return a text with the first task's reason for leaving, and the number of further tasks."""
    more = len(tasks) - 1
    return causes[tasks[0].id] + (f" (and {format_count(more, 'task')} more)" if more else "")


def _describe_violation(violation: Violation) -> str:
    if violation.reason.startswith(violation.term):
        return violation.reason
    return f"{violation.term}: {violation.reason}"
