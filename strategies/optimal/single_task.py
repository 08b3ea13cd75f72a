"""Checks a single task's placement against all nodes, which is much faster than a call to the solver."""

from collections import defaultdict
from collections.abc import Sequence

from .batch_problem import BatchProblem, Goal
from .cpsat import cost_of
from .objectives import DIGITS

#: (row, column) of a solver variable.
_Cell = tuple[int, int]


def is_best_for_single_task(problem: BatchProblem, counts: Sequence[Sequence[int]]) -> bool:
    """Return whether the batch has only one task that fits, and `counts` puts it on the best node.

    Nodes that an affinity rule forbids are compared too. So False does not prove that a better plan exists.
    """
    if problem.count_tasks_with_room() != 1:
        return False
    cells = problem.list_cells()
    rises = [_find_rises(goal, len(problem.rows)) for goal in problem.goals]
    values = {cell: [round(each[cell], DIGITS) for each in rises] for cell in cells}
    best = min(values.values())
    return any(counts[row][place] for row, place in cells if values[row, place] == best)


def _find_rises(goal: Goal, rows: int) -> defaultdict[_Cell, float]:
    """Return {(row, column): how much the goal's value rises if the plan's only task is placed there}."""
    rises = defaultdict[_Cell, float](float)
    for row, place, factor in goal["linear"]:
        rises[row, place] += factor
    for weight, base, terms in goal["squares"]:
        for row, place, factor in terms:
            rises[row, place] += weight * factor * (2 * base + factor)
    for weight, place in goal["used"]:
        for row in range(rows):
            rises[row, place] += weight
    for weight, kind, number, bound, counted in goal["costs"]:
        before, counted_cells = cost_of(kind, number, 0, 0), {(row, place) for row, place, _ in counted}
        for row, place, _ in bound:  # No other group fits, so these include all counted variables.
            after = cost_of(kind, number, 1, int((row, place) in counted_cells))
            rises[row, place] += weight * (after - before)
    return rises
