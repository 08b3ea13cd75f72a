"""Converts a request with a fractional objective to the integers that CP-SAT needs.

Every number is rounded down. The solver's bound is therefore a bound of the exact objective too, and its distance from
the exact value of the solver's best plan is all that rounding can hide.
"""

import math
from collections.abc import Mapping, Sequence
from typing import Any

from .batch_problem import Goal
from .cpsat import value_of

#: The objective is scaled to at most this value, which a float still represents exactly.
LARGEST = 1e14


def round_down(request: Mapping[str, Any]) -> tuple[Mapping[str, Any], int]:
    """Return the request with integers, and the factor by which its last goal has grown."""
    *earlier, last = map(_fold_constants, request["goals"])
    root = max(1, math.isqrt(int(LARGEST / _find_range(last, request["room"]))))
    factor, squares = root * root, []
    for weight, base, terms in last["squares"]:
        if isinstance(base, int):  # A task count keeps its small range, which the solver handles much faster.
            squares.append((weight * factor, base, terms))
        else:
            squares.append((weight, math.floor(base * root), _scale(terms, root)))
    rounded = {
        **last,
        "is_rounded": True,
        "least": None,
        "constant": math.floor(last["constant"] * factor),
        "linear": _scale(last["linear"], factor),
        "squares": squares,
        "costs": [(math.floor(weight * factor), *rest) for weight, *rest in last["costs"]],
    }
    return {**request, "goals": [*earlier, rounded]}, factor


def _fold_constants(goal: Goal) -> Goal:
    """Return the goal with the squares that have no variable in its constant. The model would take them for 0."""
    fixed = sum(weight * base * base for weight, base, terms in goal["squares"] if not terms)
    return {**goal, "constant": goal["constant"] + fixed, "squares": [each for each in goal["squares"] if each[2]]}


def _find_range(goal: Goal, room: Sequence[Sequence[int]]) -> float:
    """Return roughly the largest magnitude that the terms of a goal can reach together, at least 1."""
    linear = [(row, place, abs(factor)) for row, place, factor in goal["linear"]]
    costs: float = sum(weight for weight, *_ in goal["costs"]) * sum(map(max, room))
    return 1 + value_of({**goal, "linear": linear, "costs": []}, room) + costs


def _scale(terms: Sequence[tuple[int, int, float]], factor: int) -> list[tuple[int, int, int]]:
    return [(row, place, math.floor(amount * factor)) for row, place, amount in terms]
