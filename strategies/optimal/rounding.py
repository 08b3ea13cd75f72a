"""Converts a request with a fractional objective to the integers that CP-SAT needs.

Every number is rounded down, so the solver's lower bound also holds for the exact objective. Rounding can hide at most
the distance between that bound and the exact value of the solver's best plan.
"""

import math
from collections.abc import Mapping, Sequence
from typing import Any

from .batch_problem import Goal
from .cpsat import value_of

#: The objective is scaled to at most this value, which a float still represents exactly.
MAX_OBJECTIVE = 1e14


def round_down(request: Mapping[str, Any]) -> tuple[Mapping[str, Any], int]:
    """Return the request with its last goal scaled up and rounded down to integers, and the scale factor."""
    *earlier, last = map(_fold_constants, request["goals"])
    root = max(1, math.isqrt(int(MAX_OBJECTIVE / _find_range(last, request["room"]))))
    factor, squares = root * root, []
    for weight, base, terms in last["squares"]:
        if isinstance(base, int):  # Leave task counts unscaled: a small range is much faster to solve.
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
    """Move the squares without variables into the goal's constant. The solver's model would treat them as 0."""
    fixed = sum(weight * base * base for weight, base, terms in goal["squares"] if not terms)
    return {**goal, "constant": goal["constant"] + fixed, "squares": [each for each in goal["squares"] if each[2]]}


def _find_range(goal: Goal, room: Sequence[Sequence[int]]) -> float:
    """Return roughly the largest magnitude that the terms of a goal can reach together, at least 1."""
    linear = [(row, place, abs(factor)) for row, place, factor in goal["linear"]]
    costs: float = sum(weight for weight, *_ in goal["costs"]) * sum(map(max, room))
    return 1 + value_of({**goal, "linear": linear, "costs": []}, room) + costs


def _scale(terms: Sequence[tuple[int, int, float]], factor: int) -> list[tuple[int, int, int]]:
    return [(row, place, math.floor(amount * factor)) for row, place, amount in terms]
