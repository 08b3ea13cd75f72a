"""Proofs of plans, and the lower bounds that need no search. The solver and the search use the same ones."""

from collections.abc import Iterable, Sequence
from itertools import zip_longest

import numpy as np

from swarmlab.plugin import NOT_SEARCHED, Floats, Ints, Proof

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
) -> Proof:
    """Return the proof of the deciding goal: the first that was improved or misses its bound, else the last one.

    The values of the last goal are divided by `scale`.
    """
    # A plan below a bound has used what the model lacks, so that bound is none.
    known = [None if bound is None or bound > value else bound for bound, value in zip_longest(bounds, after)]
    proven = known == list(after)
    last = len(after) - 1
    at = next((at for at in range(last) if after[at] != before[at] or known[at] not in (None, after[at])), last)
    scale, bound = scale if at == last else 1, known[at]
    return Proof(
        goal=names[at],
        value=after[at] / scale,
        start=before[at] / scale,
        bound=None if bound is None else bound / scale,
        outcome="optimal" if proven else "better" if list(after) < list(before) else "greedy",
        why="" if proven else why,
    )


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
