"""Goals in nano-CPUs or bytes have huge costs. The search serves them as well as others."""

import random
from types import SimpleNamespace

import numpy as np
import pytest

from swarmlab.plugin import hookimpl
from swarmlab.plugin_host.host import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service, tasks_of


def place(factor, preferences):
    """Return the cost without the factor, for a goal that wants most load in one zone."""
    rng, prices = random.Random(3), np.arange(1, 13)

    @hookimpl
    def swarmlab_cost(contents):
        return factor * prices[contents.node] * (contents.cpu / 1e9) ** 2

    nodes = [a_node(f"n{at:02}", cpus=64, labels={"zone": str(at // 6)}) for at in range(12)]
    services = [a_service(f"s{at}", 4, cpus=rng.randint(1, 7), preferences=preferences) for at in range(8)]
    strategy = Host.load("optimal", parameters={"effort": 0.01}).strategy
    host = Host(strategy, {"goal": SimpleNamespace(swarmlab_cost=swarmlab_cost)}, strict=True)
    table = SchedulerHarness(nodes, services, *(tasks_of(each, 4) for each in services), host=host).seen().nodes
    assert table.tasks.sum() == 32
    return prices @ ((table.cpu_total - table.cpu_free) / 1e9) ** 2


@pytest.mark.long
@pytest.mark.parametrize("preferences", [[], ["node.labels.zone"]])
def test_the_unit_of_a_cost_does_not_matter(preferences):
    assert place(1e18, preferences) == pytest.approx(place(1.0, preferences), rel=0.01)
