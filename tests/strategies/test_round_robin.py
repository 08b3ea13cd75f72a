"""Strategy `round-robin`, against a cycle that takes one task at a time."""

import itertools
import random

import pytest

from swarmlab.plugin_host.host import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service, tasks_of


@pytest.mark.parametrize("seed", range(5))
def test_the_cycle_continues_across_services_and_skips_full_nodes(seed):
    rng = random.Random(seed)
    sizes = {f"n{number}": size for number, size in enumerate(rng.sample([1, 2, 4, 30, 30], 5))}
    services = [a_service(f"s{number}", rng.choice([1, 1, 2, 7]), cpus=1) for number in range(8)]
    nodes = [a_node(name, cpus=size) for name, size in sizes.items()]
    harness = SchedulerHarness(nodes, *services, host=Host.load("round-robin", strict=True))
    expected, cycle = dict.fromkeys(sizes, 0), itertools.cycle(sizes)
    for service in services:
        harness.create(*(tasks := tasks_of(service, service.spec.replicated.replicas)))
        for _ in tasks:
            expected[next(name for name in cycle if expected[name] < sizes[name])] += 1
        assert harness.on() == expected


@pytest.mark.parametrize("at_once", [1, 12])
def test_each_zone_of_a_spread_preference_has_its_own_cycle(at_once):
    nodes = [a_node(f"n{number}", labels={"zone": zone}) for number, zone in enumerate("aaabbb")]
    service = a_service("web", 12, preferences=["node.labels.zone"])
    harness = SchedulerHarness(nodes, service, host=Host.load("round-robin", strict=True))
    tasks = tasks_of(service, 12)
    for first in range(0, 12, at_once):
        harness.create(*tasks[first : first + at_once])
    assert harness.on() == {node.id: 2 for node in nodes}
