"""The hard rules that no plan breaks, whichever strategy or plugin proposes the moves.

The moving task must meet the rules of a new task: capacity, constraints, its affinity terms, and the filters and limits
of plugins. The move must also keep the affinity terms of other tasks, and the rules of Kubernetes pods.

All rules hold after each move, with one exception. *Partners*, tasks that a hard affinity term keeps together, move one
after the other, so such a term has to hold only after the whole plan. If the plan ends early, the tasks are *parted*,
and later plans reunite them.
"""

from collections.abc import Collection, Iterator, Sequence

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import Flags, Move, Moves
from swarmlab.scheduling.scheduler.rules.pod_violations import find_pod_violations
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: Maximum number of nodes with affinity partners that are tried for a task that is separated from its partners.
MAX_PARTNERS = 4


def index_of(view: SchedulerView, node: api.NodeId) -> int:
    """Return the index of the node in the view's node table. The node must exist."""
    at = view.nodes.index(node)
    assert at is not None, f"node {node} is gone in the middle of a plan"
    return at


def find_targets(view: SchedulerView, move: Move) -> Flags:
    """Return a mask of the feasible targets for the move's task, including powered-off nodes that could boot.

    The mask's value for the source node is meaningless.
    """
    replaced = view.with_replaced(move.task) if view.has_counting_rules(move.service) else view
    group = view.group_of(move.service)
    room = (replaced.move_capacity(group) > 0) | replaced.sleeping_targets(group)
    return room & ~find_breaking_targets(view, move, room)


def find_lack(branch: SchedulerView, move: Move) -> api.Reason | None:
    """Return why the target cannot take the task now; None if it can."""
    group, at = branch.group_of(move.service), index_of(branch, move.to)
    if branch.takes_move(group, at, goes_ahead=move.goes_ahead):
        return None
    reasons = ", ".join(dict.fromkeys(refusal.reason for refusal in branch.refusals(group) if refusal.mask[at]))
    is_rule = branch.refused_by_plugins(group)[at]
    return api.Reason("rule" if is_rule else "room", "the target cannot take it now: {}", (reasons or "no room",))


def find_broken_rule(
    done: SchedulerView, move: Move, may_part: Collection[api.NodeId] | bool = False
) -> api.Reason | None:
    """Return which hard affinity term or pod rule the move would break, including those of other tasks; else None.

    Capacity and filters are checked by `find_lack`. `may_part`: tasks may be separated from their affinity partners, on
    the given nodes, or on all nodes if True.
    """
    has_pod_rules = bool(done.table.base.pod_services) and move.service in done.depended_services
    if not (has_pod_rules or move.service in done.dependents):
        return None
    after = done.after(Moves(moves=(move,)))
    if has_pod_rules:
        old, new = ([*find_pod_violations(each.table, each.node_of, move.service)] for each in (done, after))
        if len(new) > len(old):
            broken = next(each for each in new if each not in old)
            return _to_reason(replace(broken, term=broken.reason))
    for broken in _find_new_violations(done, after, move.service):
        is_excused = may_part if isinstance(may_part, bool) else broken.node_id in may_part
        if not (is_excused and _find_partners(done, broken)):
            return _to_reason(broken)
    return None


def find_breaking_targets(view: SchedulerView, move: Move, targets: Flags) -> Flags:
    """Return the mask of those `targets` with which the move, made alone, would break a hard affinity term.

    Nodes in the same domains and with the same counts of the relevant tasks give the same result, so only one node of
    each such class is checked.
    """
    nodes, breaking = view.nodes, np.zeros(len(targets), np.bool_)
    terms = [term for owner in view.dependents.get(move.service, ()) for term in view.hard_choices(owner)]
    if not terms:
        return breaking
    keys = [nodes.tasks_of(each) for term in terms for each in (term.owner, *term.aims)]
    keys += [nodes.domain(term.term.domain)[0] for term in terms if term.term.domain != "node.id"]
    keys += [view.holds(term.term).astype(np.int32) for term in terms if term.term.node]
    places = np.flatnonzero(targets)
    _, first, kinds = np.unique(np.array(keys)[:, places], axis=1, return_index=True, return_inverse=True)
    breaks = [bool(find_broken_rule(view, replace(move, to=nodes.ids[at]))) for at in places[first]]
    breaking[places] = np.array(breaks, np.bool_)[kinds.ravel()]
    return breaking


def find_spoiling_moves(
    start: SchedulerView, end: SchedulerView, moves: Sequence[Move]
) -> dict[api.TaskId, api.Reason]:
    """Return {task: reason} for the moves to drop because they break a hard term that held before the plan."""
    related = [move for move in moves if move.service in start.dependents]
    services = dict.fromkeys(move.service for move in related)
    broken = {_key(each): each for service in services for each in _find_new_violations(start, end, service)}
    found: dict[api.TaskId, api.Reason] = {}
    for key, violation in broken.items():
        causes = [move for move in reversed(related) if violation.service_id in start.dependents[move.service]]
        near = sorted(causes, key=lambda move: (move.task != key[0], key[1] not in (move.source, move.to)))
        # Blame a move whose removal mends the term, or else the nearest one. The caller checks again without that move.
        cause = next((move for move in near if key not in _find_violations(_undo(end, move), move.service)), near[0])
        found.setdefault(cause.task, _to_reason(violation))
    return found


def sort_together(view: SchedulerView, moves: Sequence[Move]) -> list[Move]:
    """Return the moves reordered so that possible affinity partners (same source and target) are adjacent.

    A budget that runs out then tends to end between two such groups, not within several.
    """
    sets: dict[object, list[Move]] = {}
    for move in moves:
        sets.setdefault((move.source, move.to) if move.service in view.dependents else move.task, []).append(move)
    return [move for each in sets.values() for move in each]


def find_parted(view: SchedulerView, services: Collection[api.ServiceId]) -> list[api.Violation]:
    """Return the violations of these services' tasks that are separated from their hard-affinity partners."""
    return [each for each in view.term_violations(services) if _find_partners(view, each)]


def list_parted(
    view: SchedulerView, earlier: Collection[api.ServiceId], moves: Sequence[Move]
) -> tuple[api.ServiceId, ...]:
    """Return the services that may be separated from their affinity partners by `moves`, or still are (`earlier`)."""
    still = {each.service_id for each in find_parted(view, earlier)}
    return tuple(sorted(still.union(*(view.dependents.get(move.service, ()) for move in moves))))


def find_reunions(view: SchedulerView, broken: api.Violation) -> Iterator[list[Move]]:
    """Yield alternative lists of moves that each reunite the task of a broken affinity term with its partners.

    The first alternatives move the task to a partner's node. The later ones move a partner to the task's node.
    """
    tasks = (task for service in sorted(_find_partners(view, broken)) for task in view.tasks_of(service))
    partners: dict[api.NodeId, api.TaskId] = {}
    for task in sorted(tasks, key=lambda task: (task.age, task.id)):
        if task.active and task.node_id != broken.node_id and len(partners) < MAX_PARTNERS:
            partners.setdefault(task.node_id, task.id)
    own = [task.id for task in view.tasks_on(broken.node_id, broken.service_id) if task.active]
    starts = [(own, node) for node in partners] + [([task], broken.node_id) for task in partners.values()]
    for first, target in starts:
        moves = _with_companions(view, first, target, f"joins tasks again, for {broken.term}")
        if _key(broken) not in _find_violations(view.after(Moves(moves=tuple(moves))), broken.service_id):
            yield moves


def _with_companions(view: SchedulerView, tasks: Sequence[api.TaskId], target: api.NodeId, reason: str) -> list[Move]:
    """Return moves of the tasks to the target, plus moves of all tasks that hard affinity ties to them."""
    moves: dict[api.TaskId, Move] = {}
    while new := [task for task in map(view.task, tasks) if task and task.active and task.id not in moves]:
        moves |= {task.id: Move(task.id, target, reason, service=task.service, source=task.node_id) for task in new}
        after, tasks = view.after(Moves(moves=tuple(moves.values()))), []
        for service in dict.fromkeys(task.service for task in new):
            for broken in _find_new_violations(view, after, service):
                partners = sorted(_find_partners(view, broken))
                if own := moves.get(broken.task_id):
                    tasks += (task.id for each in partners for task in view.tasks_on(own.source, each))
                elif partners:
                    tasks.append(broken.task_id)
    return list(moves.values())


def _find_partners(view: SchedulerView, broken: api.Violation) -> set[api.ServiceId]:
    """Return the services that the broken term requires near its task; empty for an anti-affinity term."""
    choices = view.hard_choices(broken.service_id, broken.term)
    return {service for choice in choices if not choice.term.avoid for service in choice.aims}


def _undo(view: SchedulerView, move: Move) -> SchedulerView:
    return view.after(Moves(moves=(replace(move, to=move.source),)))


def _key(violation: api.Violation) -> tuple[api.TaskId, api.NodeId, str]:
    return violation.task_id, violation.node_id, violation.term


def _find_violations(
    view: SchedulerView, service: api.ServiceId
) -> dict[tuple[api.TaskId, api.NodeId, str], api.Violation]:
    return {_key(each): each for each in view.term_violations(view.dependents.get(service, ()))}


def _find_new_violations(before: SchedulerView, after: SchedulerView, service: api.ServiceId) -> list[api.Violation]:
    new = _find_violations(after, service)
    old = _find_violations(before, service) if new else {}
    return [each for key, each in new.items() if key not in old]


def _to_reason(broken: api.Violation) -> api.Reason:
    return api.Reason("rule", "it would break a rule of {}: {}", (broken.service_name, broken.term))
