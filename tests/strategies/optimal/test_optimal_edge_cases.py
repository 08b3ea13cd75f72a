"""Batches for which `optimal` leaves its usual path."""

from types import SimpleNamespace

import numpy as np
import pytest

from swarmlab.plugin import FAILURES, Host, Refusals, Scores, TaskState, Trigger, hookimpl
from swarmlab.testing import MIB, SchedulerHarness, a_node, a_service, a_task, tasks_of

NODES = [a_node("n0", cpus=4), a_node("n1", cpus=4)]


def load(plugin=None, **parameters):
    strategy = Host.load("optimal", parameters=parameters).strategy
    return Host(strategy, {"mine": plugin} if plugin else {}, strict=True)


def deploy(host, sizes, nodes=NODES):
    services = [a_service(f"s{at}", 1, cpus=cpus) for at, cpus in enumerate(sizes)]
    return SchedulerHarness(nodes, services, [task for each in services for task in tasks_of(each, 1)], host=host)


@pytest.mark.parametrize("strategy", ["optimal", "lasting"])
@pytest.mark.parametrize("nodes", [[], NODES])
def test_a_batch_that_fits_nowhere_has_an_empty_plan(strategy, nodes):
    host = Host.load(strategy, strict=True)
    view = SchedulerHarness(nodes, a_service("a", 1, cpus=9), a_service("b", 1, cpus=9), host=host).seen()
    plan = host.strategy.place([view.group_of("a"), view.group_of("b")], view)
    assert not any(each.total for each in plan.placements)


def test_an_estimate_searches_if_the_greedy_plan_leaves_a_task_out():
    host = load(objective="spread")
    host.is_estimate = True
    assert not deploy(host, [2, 2, 4]).pending()


def test_a_node_that_reports_no_memory_counts_as_a_mean_one():
    nodes = [a_node(f"n{at}", memory=size * 1024 * MIB) for at, size in enumerate([1, 3, 0])]
    assert deploy(load(), [0] * 6, nodes).on() == {"n0": 1, "n1": 3, "n2": 2}


def test_scores_that_change_do_not_prevent_packing():
    plugin = SimpleNamespace(swarmlab_score=hookimpl(lambda nodes: Scores(nodes.cpu_free / nodes.cpu_total, 0.001)))
    harness = deploy(load(plugin, objective="pack"), [1, 1, 3, 3], [*NODES, a_node("n2", cpus=4)])
    assert sorted(harness.on().values()) == [0, 2, 2]


@pytest.mark.parametrize("avoided", ["s2", "s3"])
def test_a_refused_task_of_a_packed_plan_goes_to_a_node_in_use(avoided):
    """The greedy plan takes three nodes. The search cannot see that the last task must avoid one of the large ones."""
    apart = hookimpl(lambda group, nodes: Refusals((nodes.tasks_of(avoided) > 0) & (group.service == "s4"), "apart"))
    host = load(SimpleNamespace(swarmlab_filter=apart), objective="pack", cells=0)
    harness = deploy(host, [1, 1, 3, 3, 0], [*NODES, a_node("n2", cpus=4)])
    assert sorted(harness.on().values()) == [0, 2, 3]


@pytest.fixture
def failing_first_node(monkeypatch):
    table = type(SchedulerHarness(NODES).seen().nodes)
    monkeypatch.setattr(table, "failures_of", lambda *_: np.array([FAILURES, 0], np.int32))


@pytest.mark.usefixtures("failing_first_node")
def test_the_search_avoids_failures_before_it_spreads_replicas():
    web = a_service("web", 4, cpus=1)
    assert SchedulerHarness(NODES, web, tasks_of(web, 4), host=load(cells=0)).on() == {"n0": 0, "n1": 4}


@pytest.mark.usefixtures("failing_first_node")
def test_running_tasks_stay_on_a_node_with_failures():
    web, host = a_service("web", 4), Host.load("optimal-moves", strict=True)
    tasks = [a_task(f"t{at}", web, slot=at + 1, node=f"n{at % 2}", state=TaskState.RUNNING) for at in range(4)]
    assert not host.rebalance(SchedulerHarness(NODES, web, tasks, host=host).seen(), Trigger("manual")).moves
