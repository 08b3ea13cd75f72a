"""A filter may open or close nodes with each task, also while a strategy plans a whole batch."""

import itertools

import numpy as np
import pytest
from swarmlab_strategies import STRATEGIES

from swarmlab.plugin import Placement, Plan, PluginError, Refusals, Strategy
from swarmlab.plugin_host.host import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service, tasks_of
from tests.plugin.hook_builders import a_host, counts, place

NODES = [a_node(f"n{at}", cpus=cpus) for at, cpus in enumerate((8, 4, 3))]


def has_fewest(task, node, cluster):
    return node.count(task.service) == min(other.count(task.service) for other in cluster.nodes)


@pytest.mark.parametrize("strategy", STRATEGIES)
def test_a_maximum_skew_holds_when_a_service_grows(strategy):
    web = a_service("web", 9, cpus=1)
    harness = SchedulerHarness(NODES, [web], host=a_host(strategy, filter=has_fewest, score=lambda node: node.cpus))
    harness.create(*tasks_of(web, 9)[:2])
    harness.create(*tasks_of(web, 9)[2:])
    assert counts(harness) == [3, 3, 3]


@pytest.mark.parametrize("strategy", ["kube", "optimal", "lasting", "fgd", "offers"])
def test_a_filter_may_answer_differently_in_each_call(strategy):
    calls = itertools.count()

    def allow_one(nodes):
        return Refusals(np.arange(len(nodes)) != next(calls) % 2, "not its turn")

    host = a_host(strategy, filter=allow_one, score=lambda node: node.cpus)
    services = [a_service(f"s{at}", replicas, cpus=0.25) for at, replicas in enumerate((1, 4, 1, 3))]
    found = counts(place(host, NODES, *services))
    assert (sum(found), found[2]) == (9, 0)


class AllOnLast(Strategy):
    name = "all-on-last"

    def place(self, groups, view):
        return [Placement.of(group.id, np.array([0, 0, group.count])) for group in groups]


@pytest.mark.parametrize("replicas", [(4,), (2, 2)])
def test_a_plan_that_exceeds_resources_is_rejected(replicas):
    services = [a_service(f"s{at}", count, cpus=1) for at, count in enumerate(replicas)]
    with pytest.raises(PluginError, match=r"does not fit: .* on node n2"):
        place(a_host(AllOnLast, filter=has_fewest), NODES, *services)


@pytest.mark.parametrize("replicas", [1, 2])
def test_no_task_gets_a_planned_node_that_the_filter_refuses(replicas):
    class FirstTry(AllOnLast):
        def place(self, groups, view):
            self.place = Host.load("binpack").strategy.place
            return super().place(groups, view)

    host = a_host(FirstTry, filter=lambda node: node.id == "n1")
    assert counts(place(host, NODES, a_service("web", replicas))) == [0, replicas, 0]


@pytest.mark.parametrize(
    ("planned", "fits"), [([0, 1, 1], True), ([1, 2, 2], True), ([1, 1, 0], False), ([3, 4, 4], False)]
)
def test_a_kept_plan_fits_if_the_filter_allows_its_tasks_in_turn(planned, fits):
    view = place(a_host(filter=has_fewest), NODES, a_service("web", 1, cpus=1)).seen()
    plan = Plan((Placement.of(view.group_of("web", sum(planned)).id, np.array(planned)),))
    assert view.still_fits(plan) is fits
