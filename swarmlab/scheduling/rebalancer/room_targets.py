"""Corrects a make-room plan so that moves respect their services' spread preferences and avoid failing nodes.

Refusing such a move would leave the tasks pending, and a proposer cannot tell from `move_targets` which nodes its plan
will need. So the finished plan is corrected: a move to a less preferred node is redirected to the best node whose
capacity neither the plan nor the pending tasks need.
"""

from collections.abc import Mapping, Sequence

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import Move, Moves, Placement, fill
from swarmlab.plugin.running_problem import rank_targets
from swarmlab.scheduling.rebalancer.guards.hard_rules import find_targets, index_of
from swarmlab.scheduling.scheduler.views.view import SchedulerView


def redirect_moves(view: SchedulerView, moves: Sequence[Move], waiting: Mapping[api.ServiceId, int]) -> list[Move]:
    """Return the moves, with a better target for each that goes to a node less preferred than its source.

    `waiting` is {service: number of pending tasks}. The capacity that these tasks need stays free.
    """
    found, before, end = list[Move](), view, view.after(Moves(moves=tuple(moves)))
    for move in moves:
        found.append(chosen := _redirect_move(move, before, end, waiting))
        before, end = before.after(chosen), end if chosen is move else end.after(chosen)
    return found


def _redirect_move(move: Move, before: SchedulerView, end: SchedulerView, waiting: Mapping[api.ServiceId, int]) -> Move:
    """Return the move with a better target if its target ranks below its source, or else unchanged.

    `before` is the branch after the earlier moves, and `end` the branch after all moves.
    """
    group, task = end.group_of(move.service), before.task(move.task)
    if task is None or not end._has_service_rules(group):
        return move
    source, target = index_of(end, move.source), index_of(end, move.to)
    ranks, _ = rank_targets(end, group, target, has_scores=False)
    if ranks[target] <= ranks[source]:
        return move
    filled = _place_waiting(end, waiting)
    is_better = (ranks < ranks[target]) & end.nodes.ready & before.move_targets(task) & find_targets(filled, move)
    if not is_better.any():
        return move
    best = np.lexsort((filled.nodes.tasks_of(move.service), ranks, ~is_better)).item(0)
    return replace(move, to=end.nodes.ids[best])


def _place_waiting(view: SchedulerView, waiting: Mapping[api.ServiceId, int]) -> SchedulerView:
    """Return a branch with the pending tasks placed, as far as they fit. Services with the least capacity go first."""
    groups = [view.group_of(service, count) for service, count in waiting.items()]
    for group in sorted(groups, key=view.total_room):
        view = view.after(Placement.of(group.id, fill(np.arange(len(view.nodes)), view.capacity(group), group.count)))
    return view
