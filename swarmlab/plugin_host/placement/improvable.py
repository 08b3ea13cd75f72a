"""Finds the groups whose placement breaks a rule of their service, in a plan that was not made task by task.

A group is *improvable* if one of its tasks is on a node although the service's rules (the sort keys of `precedence`)
prefer another feasible node. For example, a service spreads over two zones with free capacity, and the plan puts three
of its four tasks into one zone.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence, Set

import numpy as np

from swarmlab.plugin.decisions import Flags, Ints, Placement, Plan
from swarmlab.plugin.groups import Group
from swarmlab.plugin.precedence import may_improve
from swarmlab.plugin.strategy import Strategy
from swarmlab.plugin.views import ClusterView
from swarmlab.plugin_host.placement.correction import join_placements
from swarmlab.plugin_host.stepwise_view import StepwiseView


def find_improvable(plan: Plan, groups: Sequence[Group], view: StepwiseView, strategy: Strategy) -> set[str]:
    """Return the ids of the groups with a task on a node although their service's rules prefer a feasible one.

    Each group is checked after its last placement. If the strategy declares `trades_preferences`, all groups are
    checked after the whole plan.
    """
    ruled = {group.id: group for group in groups if view._has_service_rules(group)}
    if not ruled or view.is_estimate:
        return set()
    end = view.after(plan) if strategy.trades_preferences else None
    placements_left = Counter(each.group for each in plan.placements)
    used = defaultdict[str, list[Ints]](list)
    found = set[str]()
    for placement in plan.placements:
        before, view = view, end or view.after(placement)
        placements_left[placement.group] -= 1
        used[placement.group].append(placement.nodes)
        group = ruled.get(placement.group)
        if group is None or placements_left[group.id]:
            continue
        rules, nodes = view._read_service_rules(group), np.concatenate(used[group.id])
        if not group.preferences and rules.failing is not None:  # The host does not enforce the spreading of pods.
            nodes = nodes[rules.failing[nodes]]
        if may_improve(rules, view.nodes, nodes, view.nodes.ready):  # A cheap check without filters, usually False.
            room = _find_room_left(group, before, placement) if end is None else end.capacity(group) > 0
            if may_improve(rules, view.nodes, nodes, room):
                found.add(group.id)
    return found


def join_improvable(
    plan: Plan, by_id: Mapping[str, Group], improvable: Set[str], view: ClusterView
) -> Iterator[Placement]:
    """Yield the plan's non-empty placements, merging those of each group in `improvable` into its first one."""
    parts = defaultdict[str, list[Placement]](list)
    for placement in plan.placements:
        parts[placement.group].append(placement)
    for placement in (each for each in plan.placements if len(each.nodes)):
        if placement.group not in improvable:
            yield placement
        elif own := parts.pop(placement.group, None):
            yield join_placements(by_id[placement.group], own, view)


def _find_room_left(group: Group, before: ClusterView, placement: Placement) -> Flags:
    """Return a mask of the nodes that can take another task after the placement, by the earlier filter results."""
    room = before.capacity(group).copy()
    room[placement.nodes] -= placement.counts
    return room > 0
