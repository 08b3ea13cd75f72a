"""Compares all places for a single task, which takes a fraction of the time of a call to the solver."""

from collections import defaultdict
from collections.abc import Sequence

from .batch_problem import BatchProblem, Goal
from .cpsat import cost_of
from .objectives import DIGITS

#: (row, place) of a variable.
_Cell = tuple[int, int]


def is_best_for_single_task(problem: BatchProblem, counts: Sequence[Sequence[int]]) -> bool:
    """Return whether only one task has room, and these variables give it the best place.

    Places that a rule forbids count, too. So False does not mean that there is a better plan.
    """
    if problem.count_tasks_with_room() != 1:
        return False
    cells = problem.list_cells()
    rises = [_find_rises(goal, len(problem.rows)) for goal in problem.goals]
    values = {cell: [round(each[cell], DIGITS) for each in rises] for cell in cells}
    best = min(values.values())
    return any(counts[row][place] for row, place in cells if values[row, place] == best)


def _find_rises(goal: Goal, rows: int) -> defaultdict[_Cell, float]:
    """Return what the only task of a plan adds to `value_of` the goal in each cell."""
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
        for row, place, _ in bound:  # No other group has room, so all counted cells are among these.
            after = cost_of(kind, number, 1, int((row, place) in counted_cells))
            rises[row, place] += weight * (after - before)
    return rises
