"""Groups of one task: their short ways give the results of the general ones."""

import random

import numpy as np
import pytest
from msgspec.structs import replace

from swarmlab.plugin import Placement, ServiceId, fill, share, spread_over
from swarmlab.plugin_host.discovery.loading import with_default_plugins
from swarmlab.plugin_host.host import Host
from swarmlab.studies.bench.scheduler import ALL_HOOKS
from swarmlab.testing import random_case


def sort_all(strategy, group, view):
    order, capacity = np.lexsort(strategy.order(group, view)[::-1]), view.capacity(group)

    def leaf(inside, count):
        return fill(order[np.isin(order, inside)], capacity, count)[inside]

    return spread_over(group.preferences, view.nodes, view.nodes.tasks_of(group.service), capacity, 1, leaf)


@pytest.mark.long
@pytest.mark.parametrize("plugins", [(), (ALL_HOOKS,)], ids=["plain", "all-hooks"])
@pytest.mark.parametrize("strategy", ["spread", "binpack"])
def test_one_task_gets_the_node_that_the_general_way_gives(strategy, plugins) -> None:
    rng = random.Random(1)
    host = Host.load(strategy, with_default_plugins(plugins), strict=True)
    for _ in range(60):
        case = random_case(rng)
        groups, view = case.groups(case.desk(host, lead=False), host)
        for number, group in enumerate(groups * 3):
            one = replace(group, id=f"one:{number}", count=1, service=rng.choice((group.service, ServiceId(""))))
            refused = [any(refusal.mask[at] for refusal in view.refusals(one)) for at in range(len(view.nodes))]
            assert view.capacity(one).tolist() == [int(not is_refused) for is_refused in refused]
            wanted = Placement.of(one.id, sort_all(host.strategy, one, view))
            plan, _ = host.place([one], view)
            assert [at for placement in plan.placements for at in placement.nodes.tolist()] == wanted.nodes.tolist()
            view = view.after(plan)


def test_shares_do_not_depend_on_a_node_without_the_resource() -> None:
    rng = np.random.default_rng(1)
    amount, total = rng.integers(-(2**60), 2**61, 200), rng.integers(1, 2**61, 200)
    assert share(np.append(amount, 5), np.append(total, 0)).tolist() == [*share(amount, total).tolist(), 0.0]
