"""The solution checker: the example of the definition, and one violation of each rule."""

import json

import numpy as np
import pytest
from challenge import DATA, EXAMPLE

from swarmlab.studies.reproduce.roadef import Cost, cost_of, parse_assignment, parse_instance, violations

# One process compiles the search.
pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("numba")]

INSTANCE = parse_instance(EXAMPLE, "example")
INITIAL = np.array([0, 3, 0])


@pytest.mark.parametrize(
    ("assignment", "cost"),
    [
        ([0, 3, 0], Cost(load=1700, balance=2500, process_moves=0, service_moves=0, machine_moves=0)),
        ([0, 2, 0], Cost(load=1500, balance=1700, process_moves=100, service_moves=10, machine_moves=200)),
    ],
)
def test_costs_of_the_example(assignment: list[int], cost: Cost) -> None:
    found = cost_of(INSTANCE, INITIAL, np.array(assignment))
    assert found == cost
    assert found.total == {3: 4200, 2: 3510}[assignment[1]]
    assert violations(INSTANCE, INITIAL, np.array(assignment)) == []


def test_optimum_of_the_example() -> None:
    """The optimum is `0 2 1` with the cost 2411."""
    allowed = {
        assignment: cost_of(INSTANCE, INITIAL, np.array(assignment)).total
        for assignment in np.ndindex(4, 4, 4)
        if not violations(INSTANCE, INITIAL, np.array(assignment))
    }
    assert min(allowed.items(), key=lambda item: item[1]) == ((0, 2, 1), 2411)


@pytest.mark.parametrize(
    ("assignment", "words"),
    [
        ([0, 0, 1], "machine 0: processes 0 and 1 are both of service 0, wanted: one at most"),
        ([0, 1, 0], "service 0: in 1 locations, wanted: 2 at least"),
        ([0, 3, 2], "machine 2, resource 1: 200 used, wanted: at most 100"),
        # Process 1 leaves machine 3, but still uses 10 of the transient resource there. Process 2 needs 6.
        ([0, 2, 3], "machine 3, resource 0: 16 used, wanted: at most 10"),
        ([2, 3, 0], "service 1: in neighborhood 0, where service 0, on which it depends, is not"),
    ],
)
def test_each_rule(assignment: list[int], words: str) -> None:
    assert words in violations(INSTANCE, INITIAL, np.array(assignment))


def test_the_number_of_violations_is_limited() -> None:
    assert len(violations(INSTANCE, INITIAL, np.array([3, 3, 3]), most=1)) == 1


@pytest.mark.skipif(not DATA.is_dir(), reason=f"the challenge's instances are not at {DATA} ($SWARMLAB_DATA)")
@pytest.mark.parametrize("name", [f"a{kind}_{number}" for kind in (1, 2) for number in range(1, 6)])
def test_initial_costs_of_the_challenge(name: str) -> None:
    """Initial assignments are feasible and have the published costs."""
    published = json.loads((DATA / "reference.json").read_bytes())["instances"][name]
    instance = parse_instance((DATA / f"model_{name}.txt").read_bytes(), name)
    initial = parse_assignment((DATA / f"assignment_{name}.txt").read_bytes(), name, instance)
    assert violations(instance, initial, initial) == []
    cost = cost_of(instance, initial, initial)
    assert (cost.total, cost.load, cost.balance) == (
        published["initial_cost"],
        published["initial_parts"]["load"],
        published["initial_parts"]["balance"],
    )
    assert published["sizes"] == {
        "machines": instance.machines,
        "processes": instance.processes,
        "resources": instance.resources,
        "transient_resources": int(instance.transient.sum()),
        "services": instance.services,
        "dependencies": published["sizes"]["dependencies"],
        "locations": int(instance.location.max()) + 1,
        "neighborhoods": int(instance.neighborhood.max()) + 1,
        "balances": len(instance.balances),
    }
