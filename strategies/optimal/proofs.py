"""Proofs of plans, and the lower bounds that need no search. The solver and the search use the same ones."""

import math
from collections.abc import Iterable, Sequence
from itertools import zip_longest

import numpy as np

from swarmlab.plugin import NOT_SEARCHED, Counts, Floats, Ints, Proof, level

#: Reasons why a value is not proven.
RAN_OUT = "the budget ran out"
CHANGED = "the cluster changed during the search"
NO_GAIN = "the search found no better plan within its budget"


def to_proof(
    names: Sequence[str],
    before: Sequence[float],
    after: Sequence[float],
    bounds: Sequence[float | None],
    why: str,
    scale: int = 1,
    rounding: float = 0.0,
) -> Proof:
    """Return the proof of the deciding goal: the first that was improved or misses its bound, else the last one.

    The values of the last goal are divided by `scale`. It counts as proven up to `rounding` above its bound.
    """
    known = [check_bound(bound, value) for bound, value in zip_longest(bounds, after)]
    distance = math.inf if known[-1] is None else after[-1] - known[-1]
    proven = known[:-1] == list(after[:-1]) and distance <= rounding
    if proven:
        why = f"rounding may hide a gain of {_round_up(distance):g} in {names[-1]}" if distance else ""
    last = len(after) - 1
    at = next((at for at in range(last) if after[at] != before[at] or known[at] not in (None, after[at])), last)
    scale, bound = scale if at == last else 1, known[at]
    return Proof(
        goal=names[at],
        value=after[at] / scale,
        start=before[at] / scale,
        bound=None if bound is None else bound / scale,
        outcome="optimal" if proven else "better" if list(after) < list(before) else "greedy",
        why=why,
    )


def check_bound(bound: float | None, value: float) -> float | None:
    """Return the bound of a plan's value, or that value if they differ only by floating-point error."""
    if bound is None:
        return None
    if math.isclose(bound, value, rel_tol=1e-13, abs_tol=1e-8):
        return value
    # A plan below a bound has used what the model lacks, so that bound is none.
    return bound if bound < value else None


def _round_up(value: float) -> float:
    """Return a positive value with one significant digit."""
    unit = 10.0 ** math.floor(math.log10(value))
    return math.ceil(value / unit) * unit


def not_searched(why: str) -> Proof:
    """Return the proof of a plan for which no better one was searched."""
    return Proof(goal=NOT_SEARCHED, value=0, start=0, outcome="greedy", why=why)


def describe_gaps(gaps: Iterable[str]) -> str:
    """Return the reason for a plan whose model lacks these parts of the problem."""
    return f"the search leaves out {'; '.join(dict.fromkeys(gaps))}"


def count_fitting(need: Floats | Ints, counts: Ints, free: Floats | Ints) -> int:
    """Return the most tasks that fit into the free sum of each resource. `need` has a column for each group."""
    return int((np.sort(need.repeat(counts, axis=1)).cumsum(axis=1) <= free[:, None]).all(axis=0).sum())


def count_needed(free: Floats | Ints, demand: Floats | Ints) -> int:
    """Return how many of the first nodes have the demand for each resource."""
    return int((free.cumsum(axis=1) - free < demand[:, None]).any(axis=0).sum())


def level_squares(held: Counts | Ints, room: Ints, count: int) -> int:
    """Return the least sum of squares after adding `count` tasks."""
    tasks = held + level(held, room, count, held)
    return int(tasks @ tasks)
