"""The optimal plan, without a solver, for the most common batch: one group that fits, limited only by capacity."""

from collections.abc import Sequence

import numpy as np

from swarmlab.plugin import ClusterView, Group, Placement, Plan, level, recent_failures

from .batch_problem import to_counts
from .greedy import find_last_rise
from .objectives import BatchObjective, LoadSquares, ObjectiveSettings
from .proofs import to_proof


def solve_without_search(
    start: Plan, groups: Sequence[Group], view: ClusterView, settings: ObjectiveSettings, by: str
) -> Plan | None:
    """Return a proven optimal plan if only one group fits and no rules or scores apply; otherwise None.

    Only the objectives `balance` and `spread` have this shortcut.
    """
    is_balance = settings.levels_first and settings.is_fractional
    if not (is_balance or settings.name == "spread"):
        return None
    if any(view.binding_terms(group) or view.domain_limits(group) for group in groups):
        return None
    group, *others = [group for group in groups if np.count_nonzero(view.capacity(group))] or groups[:1]
    if (
        others
        or group.preferences
        or recent_failures(group, view).any()
        or any(part.plugin != by for part in view.score_parts(group))
    ):
        return None
    nodes, own = view.nodes, view.nodes.tasks_of(group.service)
    capacity = view.capacity(group)
    if not is_balance:
        # With x more tasks, a node adds 2 * height * x + rise * x^2 to the objective. So the lowest node is best.
        height, rise = (nodes.tasks + own, 2) if group.service else (nodes.tasks, 1)
        counts = level(height // rise, capacity, group.count, height % rise)
    elif group.service or group.count == 1:
        squares = LoadSquares.of_balance([group], [group.count], view)
        counts = level(own, capacity, group.count, find_last_rise(squares, group, own, capacity))
    else:
        return None
    best = Plan((Placement.of(group.id, counts),))
    given, found = to_counts(start, groups, view), to_counts(best, groups, view)
    if (given.sum(axis=0) != found.sum(axis=0)).any():
        return None
    objective = BatchObjective(settings, groups, view, [np.zeros(len(nodes))] * len(groups))
    goals = objective.measure(given)
    before = [*goals.values()]
    after = min(before, [*objective.measure(found).values()])
    return Plan((best if after < before else start).placements, to_proof([*goals], before, after, after, ""))
