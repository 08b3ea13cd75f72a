"""Balanced numbers compared with every possible assignment, on small clusters."""

import itertools
import random

import numpy as np
import pytest
from swarmlab_strategies.rebalance.level_counts import ServiceDistribution, level_counts, moves_between
from swarmlab_strategies.rebalance.skew import ServiceSkew

from swarmlab.plugin import Ints


def distribution(have: list[int], **parts: object) -> ServiceDistribution:
    n = len(have)
    arrays = {
        "have": have,
        "low": parts.get("low", [0] * n),
        "high": parts.get("high", [99] * n),
        "others": parts.get("others", [0] * n),
    }
    domains = tuple(np.array(codes, np.int32) for codes in parts.get("domains", ()))
    return ServiceDistribution(**{name: np.array(values, np.int64) for name, values in arrays.items()}, domains=domains)


@pytest.mark.parametrize(
    ("have", "numbers"),
    [
        ([], []),
        ([3], [3]),
        ([0, 0], [0, 0]),
        ([2, 1, 1, 1, 0], [1, 1, 1, 1, 1]),
        ([4, 4, 4, 0, 0], [3, 3, 2, 2, 2]),
        ([5, 0, 0], [2, 2, 1]),
        ([2, 2, 2, 2, 0], [2, 2, 2, 1, 1]),
        ([1, 0, 1, 0], [1, 0, 1, 0]),
    ],
)
def test_equal_tasks_end_within_one_of_each_other(have: list[int], numbers: list[int]) -> None:
    assert level_counts(distribution(have)).tolist() == numbers


def test_of_equals_the_node_with_fewer_other_tasks_keeps_one_more() -> None:
    assert level_counts(distribution([2, 2, 2, 2, 0], others=[9, 0, 0, 0, 0])).tolist() == [1, 2, 2, 2, 1]
    assert level_counts(distribution([7, 1, 0], others=[0, 5, 0])).tolist() == [3, 2, 3]


def test_low_and_high_hold() -> None:
    assert level_counts(distribution([4, 0, 0], low=[3, 0, 0])).tolist() == [3, 1, 0]
    assert level_counts(distribution([6, 0, 0], high=[6, 1, 9])).tolist() == [3, 1, 2]
    assert level_counts(distribution([6, 0], high=[6, 0])).tolist() == [6, 0]


def test_tasks_still_to_come_are_left_the_room() -> None:
    """One of five tasks is pending: it will go to the empty node, so no task need move there."""
    numbers = level_counts(distribution([2, 1, 1, 0]), further=1)
    assert moves_between(np.array([2, 1, 1, 0]), numbers) == 0
    assert moves_between(np.array([2, 1, 1, 0]), level_counts(distribution([2, 1, 1, 0]))) == 1
    assert level_counts(distribution([2, 0], high=[2, 0]), further=5).tolist() == [2, 0]


def test_domains_are_levelled_before_nodes() -> None:
    """Two nodes in zone a, one in zone b: half of the tasks belong in each zone."""
    assert level_counts(distribution([2, 2, 0], domains=[[0, 0, 1]])).tolist() == [1, 1, 2]
    assert level_counts(distribution([3, 1, 0, 0], domains=[[0, 0, 1, 1]])).tolist() == [1, 1, 1, 1]


def level_at(codes: list[int], counts: list[int], low: list[int], high: list[int]) -> bool:
    """Return whether no sibling has two tasks more than another one that has room."""
    keys = sorted(set(codes))

    def total(values: list[int], key: int) -> int:
        return sum(value for value, code in zip(values, codes, strict=True) if code == key)

    return not any(
        total(counts, a) >= total(counts, b) + 2
        and total(counts, a) > total(low, a)
        and total(counts, b) < total(high, b)
        for a, b in itertools.permutations(keys, 2)
    )


def is_level(counts: list[int], low: list[int], high: list[int], domains: list[list[int]]) -> bool:
    """Return whether the numbers are level, by the definition, branch by branch."""
    if not counts:
        return True
    codes, rest = (domains[0], domains[1:]) if domains else (list(range(len(counts))), None)
    if not level_at(codes, counts, low, high):
        return False
    if rest is None:
        return True
    for key in set(codes):
        inside = [at for at, code in enumerate(codes) if code == key]

        def part(values: list[int], inside: list[int] = inside) -> list[int]:
            return [values[at] for at in inside]

        if not is_level(part(counts), part(low), part(high), [part(level) for level in rest]):
            return False
    return True


@pytest.mark.search(25)
def test_no_other_balanced_assignment_needs_fewer_moves(seed: int) -> None:
    rng = random.Random(seed)
    n = rng.randint(1, 5)
    have = [rng.randint(0, 3) for _ in range(n)]
    low = [rng.randint(0, number) if rng.random() < 0.2 else 0 for number in have]
    high = [number + rng.randint(0, 2) if rng.random() < 0.3 else 99 for number in have]
    domains = [[rng.randint(0, 2) for _ in range(n)] for _ in range(rng.choice([0, 0, 1, 1, 2]))]
    total = sum(have)
    best = min(
        sum(max(0, before - after) for before, after in zip(have, counts, strict=True))
        for counts in itertools.product(*(range(low[at], min(high[at], total) + 1) for at in range(n)))
        if sum(counts) == total and is_level(list(counts), low, high, domains)
    )
    found = level_counts(distribution(have, low=low, high=high, domains=domains))
    assert is_level(found.tolist(), low, high, domains)
    assert int(found.sum()) == total
    assert moves_between(np.array(have), found) == best


def test_gaps_are_the_widest_between_siblings() -> None:
    numbers: Ints = np.array([5, 1, 0, 7])
    usable = np.array([True, True, True, False])
    zones = [np.array([0, 0, 1, 1], np.int32)]
    assert ServiceSkew(usable, ()).widest_gap(numbers) == 5
    assert ServiceSkew(usable, zones).widest_gap(np.array([5, 5, 0, 3])) == 7
    assert ServiceSkew(usable, zones).widest_gap(numbers) == 4
    assert ServiceSkew(np.zeros(4, np.bool_), ()).widest_gap(numbers) == 0


def test_each_ranked_choice_has_gaps_of_its_own() -> None:
    """Two tasks in each rack of the first choice, none in one rack of the second: both choices are level."""
    racks, choices = [np.array([0, 1, 0, 0], np.int32)], np.array([0, 0, 1, 1])
    assert ServiceSkew(np.ones(4, np.bool_), racks, choices).widest_gap(np.array([2, 2, 1, 1])) == 0
