"""The search: its best solution is always feasible, never gets worse, and is reproducible."""

import numpy as np
import pytest
from challenge import EXAMPLE

from swarmlab.studies.reproduce.roadef import Instance, Ints64, Search, cost_of, parse_instance, state, violations
from swarmlab.studies.reproduce.roadef.synthetic import synthetic_instance

# One process compiles the search.
pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("numba")]

STEPS = 30


def _run_search(instance: Instance, initial: Ints64, seed: int) -> list[int]:
    """Return the lowest cost after each step. Check feasibility and cost of each best solution."""
    search = Search(instance, initial, seed, 200)
    costs = [search.best_cost]
    for step in range(STEPS):
        assert search.step(step / STEPS) >= 200
        costs.append(search.best_cost)
        assert not violations(instance, initial, search.best)
        assert cost_of(instance, initial, search.best).total == search.best_cost
    return costs


@pytest.mark.parametrize("seed", range(2))
def test_the_best_solution_is_feasible_and_never_gets_worse(seed: int) -> None:
    """This includes steps in which annealing overfills machines."""
    instance, initial = synthetic_instance(9, 70, seed, resources=4, slack=0.6)
    costs = _run_search(instance, initial, seed)
    assert costs == sorted(costs, reverse=True)
    assert costs[-1] < costs[0]
    assert _run_search(instance, initial, seed) == costs


@pytest.mark.parametrize("part", [4, 30])
def test_parts_of_large_instances(part: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Large instances are solved in parts: here in many, and in few."""
    monkeypatch.setattr(state, "PART", part)
    monkeypatch.setattr(state, "MIN_MACHINES", 2)
    instance, initial = synthetic_instance(30, 150, 1, resources=4, slack=1.0)
    costs = _run_search(instance, initial, 1)
    assert costs[-1] < costs[0]
    assert _run_search(instance, initial, 1) == costs


def test_an_early_stop_has_an_improvement() -> None:
    instance, initial = synthetic_instance(20, 150, 1, resources=4, slack=1.0)
    search = Search(instance, initial, 1, 1000)
    for step in range(3):
        search.step(step / 100)
    assert search.best_cost < cost_of(instance, initial, initial).total


@pytest.mark.parametrize("seed", range(2))
def test_the_optimum_of_small_instances(seed: int) -> None:
    """The search finds the optimum, as determined by brute force."""
    example = parse_instance(EXAMPLE, "example")
    for instance, initial in (synthetic_instance(3, 6, seed, resources=3, slack=1.0), (example, np.array([0, 3, 0]))):
        every = (np.array(one) for one in np.ndindex(*[instance.machines] * instance.processes))
        feasible = [one for one in every if not violations(instance, initial, one, most=1)]
        assert _run_search(instance, initial, seed)[-1] == min(
            cost_of(instance, initial, one).total for one in feasible
        )
