"""Keeps the rules of a service in a plan that makes room, as far as that takes no room from the pending tasks.

A refusal would leave the tasks pending, and a proposer cannot tell from `move_targets` which nodes its plan will need.
So the finished plan is corrected: a move to a less preferred node gets the best node that the plan leaves free.
"""

from collections.abc import Mapping, Sequence

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import Move, Moves, Placement, fill
from swarmlab.plugin.running_problem import rank_targets
from swarmlab.scheduling.rebalancer.guards.hard_rules import find_targets, index_of
from swarmlab.scheduling.scheduler.view import SchedulerView


def redirect_moves(view: SchedulerView, moves: Sequence[Move], waiting: Mapping[api.ServiceId, int]) -> list[Move]:
    """Return the moves with better targets for those that worsen a rule. `waiting`: {service: its pending tasks}."""
    found = list(moves)
    for at, move in enumerate(moves):
        group, task = view.group_of(move.service), view.task(move.task)
        if task is None or not view._has_service_rules(group):
            continue
        source, target = index_of(view, move.source), index_of(view, move.to)
        before = view.after(Moves(moves=tuple(found[:at])))
        others = before.after(Moves(moves=tuple(found[at + 1 :])))
        ranks, _ = rank_targets(others, group, source, has_scores=False)
        if ranks[target] <= ranks[source]:
            continue
        end = _place_waiting(others.after(move), waiting)
        is_better = (ranks < ranks[target]) & view.nodes.ready & before.move_targets(task) & find_targets(end, move)
        if is_better.any():
            best = np.lexsort((end.nodes.tasks_of(move.service), ranks, ~is_better)).item(0)
            found[at] = replace(move, to=view.nodes.ids[best])
    return found


def _place_waiting(view: SchedulerView, waiting: Mapping[api.ServiceId, int]) -> SchedulerView:
    """Return the branch with the pending tasks that fit. Those with the least room choose first."""
    groups = [view.group_of(service, count) for service, count in waiting.items()]
    for group in sorted(groups, key=view.total_room):
        view = view.after(Placement.of(group.id, fill(np.arange(len(view.nodes)), view.capacity(group), group.count)))
    return view
