"""`ReachableLoad`, compared with a calculation over all sets of nodes."""

import random
from itertools import combinations

import numpy as np
import pytest

from swarmlab.plugin import ReachableLoad, TaskState
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task


def find_targets(sizes, fixed, services):
    """A service is the nodes that accept it, the node of each task, and what one takes."""
    objects, amounts = [a_node(f"n{at}") for at in range(len(sizes))], np.array([fixed], float)
    for number, (accepting, places, need) in enumerate(services):
        constraints = [f"node.id!=n{at}" for at in range(len(sizes)) if at not in accepting]
        objects.append(service := a_service(f"s{number}", len(places), constraints=constraints))
        for slot, at in enumerate(places, 1):
            objects.append(a_task(f"s{number}.{slot}", service, node=f"n{at}", slot=slot, state=TaskState.RUNNING))
            amounts[0, at] += need
    view = SchedulerHarness(objects).seen()

    def read_tasks(group, places):
        return places, np.full((1, len(places)), float(services[int(group.service[1:])][2]))

    reach = ReachableLoad(view, view.nodes.ready, map(view.group_of, view.services))
    return [each[0].tolist() for each in reach.find_targets(amounts, np.array([sizes], float), read_tasks)]


def calculate_shares(sizes, fixed, services):
    """The fullest nodes are the set with the most load that cannot leave it. The others follow in the same way."""
    shares, left = {}, set(range(len(sizes)))

    def share_of(nodes):
        caught = (need * len(places) for accepting, places, need in services if set() < accepting & left <= set(nodes))
        return (sum(caught) + sum(fixed[at] for at in nodes)) / sum(sizes[at] for at in nodes)

    while left:
        fullest = max((each for size in range(len(left)) for each in combinations(left, size + 1)), key=share_of)
        shares |= dict.fromkeys(fullest, share_of(fullest))
        left -= set(fullest)
    return [shares[at] for at in sorted(shares)]


@pytest.mark.search(20)
def test_the_shares_are_the_most_even_ones(seed):
    rng, services = random.Random(seed), []
    sizes, fixed = rng.choices([50, 100, 400], k=7), rng.choices([0, 0, 3, 40], k=7)
    for _ in range(rng.randint(1, 8)):
        accepting = rng.sample(range(7), rng.choice([1, 2, 2, 3, 7]))
        services.append((set(accepting), rng.choices(accepting, k=rng.randint(0, 6)), rng.randint(1, 6)))
    assert find_targets(sizes, fixed, services)[0] == pytest.approx(
        calculate_shares(sizes, fixed, services), 0.01, 1e-4
    )


def test_a_reachable_mean_is_exact_although_pools_overlap():
    chain = [({0, 1}, [0] * 3, 10), ({1, 2}, [1] * 2, 10), ({2, 3}, [2] * 3, 10)]
    assert find_targets([100] * 4, [0] * 4, chain) == [[0.2] * 4] * 2


def test_a_full_node_has_the_level_of_the_tasks_that_it_accepts():
    shares, levels = find_targets([100] * 4, [0, 0, 80, 60], [({0, 1, 2}, [0, 2], 10)])
    assert (shares, levels) == ([0.1, 0.1, 0.8, 0.6], [0.1, 0.1, 0.1, 0.6])


@pytest.mark.parametrize(
    ("small", "large", "wanted"), [(4, 80, [0.8, 0.01]), (4, 6, [0.02, 0.02]), (40, 10, [0.1, 0.1])]
)
def test_a_task_that_dwarfs_the_others_and_the_mean_is_not_divided(small, large, wanted):
    services = [(set(range(5)), [1] * small, 1), (set(range(5)), [0], large)]
    assert find_targets([100] * 5, [0] * 5, services)[0][:2] == pytest.approx(wanted)


def test_a_resource_that_no_node_of_a_pool_has():
    assert find_targets([0, 0, 4, 4], [0, 0, 1, 3], [({0, 1}, [0, 0], 0)])[0] == [0, 0, 0.25, 0.75]
