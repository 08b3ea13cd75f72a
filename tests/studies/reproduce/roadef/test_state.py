"""Incremental evaluation of changes, compared with the solution checker."""

import random
from collections.abc import Callable

import numpy as np
import pytest

from swarmlab.studies.reproduce.roadef import cost_of, kernel, violations
from swarmlab.studies.reproduce.roadef.compiled import compiled
from swarmlab.studies.reproduce.roadef.kernel import BROKEN, EXCESS, FORBIDDEN
from swarmlab.studies.reproduce.roadef.state import SearchState
from swarmlab.studies.reproduce.roadef.synthetic import synthetic_instance

# One process compiles the search.
pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("numba")]

#: Machines and processes. With few machines, every rule is often violated.
SIZES = [(4, 12), (6, 25), (25, 80), (110, 300)]

# The kernel only inlines these functions. Compiled separately, they can be called from Python.
SHIFT, SWAP, DISPLACE = (compiled(move.py_func) for move in (kernel.shift, kernel.swap, kernel.displace))


class SingleChanges(SearchState):
    """A state that tries one given change at a time, and returns its price."""

    def shift(self, process: int, machine: int, limit: int = FORBIDDEN - 1) -> int:
        return self._try(SHIFT, process, machine, limit)

    def swap(self, one: int, two: int) -> int:
        return self._try(SWAP, one, two, FORBIDDEN - 1)

    def displace(self, one: int, two: int, machine: int) -> int:
        return self._try(DISPLACE, one, two, machine, FORBIDDEN - 1)

    def _try(self, move: Callable[..., int], *arguments: int) -> int:
        self.columns.numbers[kernel.WRITTEN] = 0
        self.columns.numbers[kernel.MARK] = -1
        change = int(move(self.columns, *arguments))
        self._update_best()
        return change


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize("size", SIZES, ids=str)
def test_cost_and_feasibility_of_changes_match_the_checker(size: tuple[int, int], seed: int) -> None:
    """Tries 10,000 random changes in total. Feasible ones are kept, whatever their cost."""
    rng = random.Random(f"{seed} {size}")
    print(f"seed {seed}, size {size}")
    instance, initial = synthetic_instance(*size, seed, resources=4)
    state = SingleChanges(instance, initial, rng)
    cost = cost_of(instance, initial, initial).total
    made = refused = 0
    for _ in range(625):
        before = state.assignment()
        after = before.copy()
        process, other = rng.sample(range(instance.processes), 2)
        kind, machine = rng.randrange(3), rng.randrange(instance.machines)
        if kind == 0:
            after[process] = machine
            change = state.shift(process, machine)
        elif kind == 1 and len({machine, before[process], before[other]}) == 3:
            after[process], after[other] = before[other], machine
            change = state.displace(process, other, machine)
        else:
            after[[process, other]] = before[[other, process]]
            change = state.swap(process, other)
        broken = violations(instance, initial, after, most=1)
        if change == FORBIDDEN:
            assert broken or (after == before).all()
            assert (state.assignment() == before).all()
            refused += 1
        else:
            assert not broken
            assert (state.assignment() == after).all()
            cost_before, cost = cost, cost_of(instance, initial, after).total
            assert change == cost - cost_before
            made += 1
        assert state.cost == cost
    assert made > 5
    assert refused > 20


@pytest.mark.parametrize("seed", range(2))
def test_a_limit_forbids_exactly_the_changes_that_cost_more(seed: int) -> None:
    rng = random.Random(seed)
    instance, initial = synthetic_instance(10, 60, seed, resources=4)
    state, free = SingleChanges(instance, initial, rng), SingleChanges(instance, initial, rng)
    seen = set()
    for _ in range(600):
        process, machine = rng.randrange(instance.processes), rng.randrange(instance.machines)
        here = int(free.assignment()[process])
        price = free.shift(process, machine)
        limit = rng.choice((price, price - 1)) if price != FORBIDDEN else 0
        assert state.shift(process, machine, limit) == (price if limit == price else FORBIDDEN)
        seen.add(limit == price)
        if price != FORBIDDEN and limit != price:
            assert free.shift(process, here) == -price
    assert seen == {True, False}


@pytest.mark.parametrize("seed", range(2))
def test_prices_of_overfull_machines_and_broken_rules(seed: int) -> None:
    """With prices, violations are allowed. Their number must match the solution checker."""
    rng = random.Random(seed)
    instance, initial = synthetic_instance(8, 50, seed, resources=4)
    state = SingleChanges(instance, initial, rng)
    state.anneal(1.0, 0, 0, 0, priced=True)
    state.set_prices(np.full(instance.machines, 3.0), 1000.0)
    numbers, seen = state.columns.numbers, set()
    for _ in range(600):
        process, other = rng.sample(range(instance.processes), 2)
        cost, excess, broken = state.cost, numbers[EXCESS], numbers[BROKEN]
        kind, machine = rng.randrange(3), rng.randrange(instance.machines)
        if kind == 0:
            change = state.shift(process, machine)
        elif kind == 1:
            change = state.displace(process, other, machine)
        else:
            change = state.swap(process, other)
        if change != FORBIDDEN:
            price = state.cost - cost + 3 * (numbers[EXCESS] - excess) + 1000 * (numbers[BROKEN] - broken)
            assert abs(change - price) <= 3, "prices are rounded for each machine"
        now = state.assignment()
        assert state.cost == cost_of(instance, initial, now).total
        found = violations(instance, initial, now, most=10_000)
        assert not any("both of service" in one for one in found), "a machine has two processes of one service"
        overfull = len({one.split(",")[0] for one in found if one.startswith("machine ")})
        assert overfull == int(state.overfull().sum())
        lacking = sum(int(one.split()[-3]) - int(one.split()[3]) for one in found if "locations" in one)
        assert numbers[BROKEN] == lacking + sum("depends" in one for one in found)
        assert (numbers[EXCESS] == 0) == (overfull == 0)
        seen.add((overfull > 0, numbers[BROKEN] > 0))
    assert {(True, True), (True, False)} <= seen


@pytest.mark.parametrize("seed", range(2))
def test_the_best_assignment_is_restored_from_the_journal(seed: int) -> None:
    """Annealing continues after the best assignment, which is restored afterwards."""
    instance, initial = synthetic_instance(12, 80, seed, resources=4, slack=1.0)
    state = SingleChanges(instance, initial, random.Random(seed))
    costs = [state.best_cost]
    for temperature in (1e6, 1e5, 1e4, 1e3, 1e2, 1.0):
        state.anneal(temperature, 3000, 128, 64)
        costs.append(state.best_cost)
        assert state.cost == cost_of(instance, initial, state.assignment()).total
        assert state.best_cost == cost_of(instance, initial, state.best).total <= state.cost
        assert not violations(instance, initial, state.assignment())
        assert not violations(instance, initial, state.best)
    assert sorted(costs, reverse=True) == costs
    assert costs[-1] < costs[0]


@pytest.mark.parametrize("seed", range(2))
def test_changes_after_loading_an_assignment_are_evaluated_correctly(seed: int) -> None:
    """Some services have processes that exchanged their machines."""
    instance, initial = synthetic_instance(6, 40, seed, resources=4)
    state = SingleChanges(instance, initial, random.Random(seed))
    state.anneal(1e7, 2000, 128, 64)
    far = state.assignment()
    state.load_assignment(initial)
    assert state.cost == cost_of(instance, initial, initial).total
    state.load_assignment(far)
    assert state.cost == cost_of(instance, initial, far).total
    other = SingleChanges(instance, initial, random.Random(seed + 100))
    other.load_assignment(far)
    rng = random.Random(seed)
    for _ in range(300):
        process, machine = rng.randrange(instance.processes), rng.randrange(instance.machines)
        before = state.assignment()
        after = before.copy()
        after[process] = machine
        refused = bool(violations(instance, initial, after, most=1)) or before[process] == machine
        assert (state.shift(process, machine) == FORBIDDEN) == refused
        assert np.array_equal(state.assignment(), before if refused else after)


def test_synthetic_initial_assignments_are_feasible() -> None:
    for machines, processes in ((1, 3), (2, 10), (30, 100), (200, 2000)):
        instance, initial = synthetic_instance(machines, processes, 5)
        assert violations(instance, initial, initial) == []
        assert SingleChanges(instance, initial, random.Random(0)).cost == cost_of(instance, initial, initial).total
