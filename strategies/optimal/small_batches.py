"""The best plan for the most common batch, which needs no model: one group with room, and nothing but its capacity."""

from collections.abc import Sequence

import numpy as np

from swarmlab.plugin import ClusterView, Group, Placement, Plan, Proof, level, recent_failures


def solve_without_search(
    start: Plan, groups: Sequence[Group], view: ClusterView, objective: str, by: str
) -> Plan | None:
    """Return the proven plan of such a batch with the objective `spread`; None for other batches."""
    if objective != "spread" or any(view.binding_terms(group) or view.domain_limits(group) for group in groups):
        return None
    group, *others = [group for group in groups if view.capacity(group).any()] or groups[:1]
    if (
        others
        or group.preferences
        or recent_failures(group, view).any()
        or any(part.plugin != by for part in view.score_parts(group))
    ):
        return None
    nodes, given = view.nodes, np.zeros(len(view.nodes), np.int64)
    for placement in start.placements:
        if placement.group != group.id:
            return None
        given[placement.nodes] += placement.counts
    # With x more tasks, a node adds 2 x height + rise x^2 to the objective. So the lowest node is best for each task.
    height, rise = (nodes.tasks + nodes.tasks_of(group.service), 2) if group.service else (nodes.tasks, 1)
    best = level(height // rise, view.capacity(group), group.count, height % rise)
    if best.sum() != given.sum():
        return None
    held = (nodes.tasks, *map(nodes.tasks_of, dict.fromkeys(each.service for each in groups if each.service)))
    base = sum(int(each.astype(np.int64) @ each) for each in held)
    before, after = (float(base + each @ (2 * height + rise * each)) for each in (given, best))
    placements = (Placement.of(group.id, best),) if after < before else start.placements
    return Plan(placements, Proof(goal=objective, value=after, start=before, bound=after))
