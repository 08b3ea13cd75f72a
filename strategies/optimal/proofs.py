"""Optimality proofs of plans, and lower bounds that need no search. The solver and the local search share them."""

import math
from collections.abc import Iterable, Sequence
from itertools import zip_longest

import numpy as np

from swarmlab.plugin import NOT_SEARCHED, Counts, Floats, Ints, Proof, level

#: Reasons why a plan is not proven optimal.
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
    """Return the proof for the first goal that changed or misses its lower bound, or else for the last goal.

    `before`, `after` and `bounds` have one entry per goal. The values of the last goal are divided by `scale`. That
    goal counts as optimal if it is at most `rounding` above its bound.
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
    """Return the lower bound: `value` itself if they differ only by float error, None if `value` is below it."""
    if bound is None:
        return None
    if math.isclose(bound, value, rel_tol=1e-13, abs_tol=1e-8):
        return value
    # A plan below the bound exploits something that the model lacks, so the bound is invalid.
    return bound if bound < value else None


def _round_up(value: float) -> float:
    """Round a positive value up to one significant digit: 0.023 becomes 0.03."""
    unit = 10.0 ** math.floor(math.log10(value))
    return math.ceil(value / unit) * unit


def not_searched(why: str) -> Proof:
    """Return a proof that says that no search for a better plan was made, and why."""
    return Proof(goal=NOT_SEARCHED, value=0, start=0, outcome="greedy", why=why)


def describe_gaps(gaps: Iterable[str]) -> str:
    """Return the message that lists the features of a problem that the search does not model."""
    return f"the search leaves out {'; '.join(dict.fromkeys(gaps))}"


def count_fitting(need: Floats | Ints, counts: Ints, free: Floats | Ints) -> int:
    """Return an upper bound on how many tasks fit into the `free` total of each resource. `need`: [resource, group]."""
    return int((np.sort(need.repeat(counts, axis=1)).cumsum(axis=1) <= free[:, None]).all(axis=0).sum())


def count_needed(free: Floats | Ints, demand: Floats | Ints) -> int:
    """Return how many nodes, taken in order, cover the demand for every resource. `free`: [resource, node]."""
    return int((free.cumsum(axis=1) - free < demand[:, None]).any(axis=0).sum())


def level_squares(held: Counts | Ints, room: Ints, count: int) -> int:
    """Return the least sum of (task count)^2 after adding `count` tasks to `held`, at most `room` in each entry."""
    tasks = held + level(held, room, count, held)
    return int(tasks @ tasks)
