"""Unit tests of rebalancers, as an author first writes them."""

from itertools import islice

import pluggy
import pytest

from swarmlab import api
from swarmlab.plugin import Strategy, Trigger, hookimpl
from swarmlab.plugin_host.host import Host
from swarmlab.testing import MIB, SchedulerHarness, a_cluster, a_node, a_service, plan_rebalance, tasks_of

OBJECTS = a_node("w1"), a_node("w2"), a_service("web", cpus=0.5)


def even_out(cluster):
    for task in cluster.movable_tasks:
        emptiest = min(task.targets, key=lambda node: len(node.tasks), default=task.node)
        if len(task.node.tasks) - len(emptiest.tasks) > 1:
            yield task.move_to(emptiest)


@hookimpl
def swarmlab_rebalance(cluster):
    yield from even_out(cluster)


@hookimpl(specname="swarmlab_rebalance")
def with_options(options, cluster):
    yield from even_out(cluster)


class Even(Strategy):
    name, aim = "even", "spread"

    def rebalance(self, cluster):
        yield from even_out(cluster)


class Derived(Even):
    def rebalance(self, cluster):
        yield from super().rebalance(cluster)


@hookimpl(specname="swarmlab_rebalance")
def returns_a_generator(cluster):
    return even_out(cluster)


class EvenMixin:
    def rebalance(self, cluster):
        yield from even_out(cluster)


class Mixed(EvenMixin, Strategy):
    name, aim = "mixed", "spread"


@pytest.mark.parametrize(
    "mover",
    [
        swarmlab_rebalance,
        lambda cluster: with_options({}, cluster=cluster),
        returns_a_generator,
        Even().rebalance,
        Derived().rebalance,
        Mixed().rebalance,
    ],
)
def test_the_cluster_follows_each_yield(mover):
    cluster = a_cluster(*OBJECTS, running={"web": ["w1"] * 5})
    assert [move.to for move in mover(cluster)] == ["w2", "w2"]
    assert [node.count("web") for node in cluster.nodes] == [3, 2]


def test_the_cluster_follows_no_move_that_an_outer_generator_omits():
    class Picky(Even):
        def rebalance(self, cluster):
            yield from islice(super().rebalance(cluster), 2, 3)

    cluster = a_cluster(*OBJECTS, running={"web": ["w1"] * 5})
    assert [move.to for move in Picky().rebalance(cluster)] == ["w2"]
    assert [node.count("web") for node in cluster.nodes] == [4, 1]


def test_the_targets_worsen_no_spread_preference():
    nodes = [a_node(name, labels={"zone": name[0]}) for name in ("a1", "a2", "b1", "b2")]
    cluster = a_cluster(*nodes, a_service("web", preferences=["node.labels.zone"]), running={"web": ["a1", "b1"]})
    targets = {task.node.name: [node.name for node in task.targets] for task in cluster.movable_tasks}
    assert targets == {"a1": ["a2"], "b1": ["b2"]}


def test_hookimpl_is_a_marker_of_pluggy():
    assert (isinstance(hookimpl, pluggy.HookimplMarker), hookimpl.project_name) == (True, "swarmlab")


def test_the_real_rebalancer_makes_the_same_moves():
    web = a_service("web", 5)
    tasks = tasks_of(web, 5, node="w1", state=api.TaskState.RUNNING)
    harness = SchedulerHarness(OBJECTS[:2], web, tasks, host=Host(Even(), strict=True))
    harness.pass_time(api.HOUR)
    assert [move.to for move in plan_rebalance(harness).moves] == ["w2", "w2"]


def test_usage_of_a_service_and_of_one_replica():
    usage = {"web": {"cpus": 0.25, "memory": 512 * MIB}, "web.2": {"cpus": 3}}
    cluster = a_cluster(*OBJECTS, running={"web": ["w1", "w1", "w2"]}, usage=usage)
    assert [(node.measured_cpus, node.measured_memory_gib) for node in cluster.nodes] == [(3.25, 1), (0.25, 0.5)]
    assert {task.name: task.measured_cpus for task in cluster.tasks} == {"web.1": 0.25, "web.2": 3, "web.3": 0.25}


def test_the_view_has_the_usage_and_suits_a_vectorized_rebalancer():
    cluster = a_cluster(*OBJECTS, running={"web": ["w1"] * 4}, usage={"web": {"cpus": 1}})
    assert cluster.view.usage().nano_cpus.tolist() == [4 * 10**9, 0]
    assert len(Host.load("rebalance").strategy.rebalance(cluster.view, Trigger("manual")).moves) == 2


@pytest.mark.parametrize(
    ("usage", "error"),
    [
        ({"web.2": {"cpus": 1}}, r"usage has 'web.2', wanted: .*\['web', 'web.1'\]"),
        ({"web": 1.5}, 'usage has 1.5 for web, wanted: {"cpus": cores'),
        ({"web": {"cpu": 1}}, "usage has {'cpu': 1} for web"),
        ({"web": {"cpus": -1}}, "usage has {'cpus': -1} for web"),
        ({"web": {"cpus": 1, "memory": -1}}, "usage has {'cpus': 1, 'memory': -1} for web"),
        ({"web": {"memory": "1GiB"}}, "usage has {'memory': '1GiB'} for web"),
    ],
)
def test_wrong_usage_is_refused(usage, error):
    with pytest.raises(api.SwarmlabError, match=error):
        a_cluster(*OBJECTS, running={"web": ["w1"]}, usage=usage)


def test_place_may_take_only_the_nodes(tmp_path):
    lines = "class Last(Strategy):", "    name = 'last'", "    def place(self, nodes): return nodes[-1]"
    (file := tmp_path / "last.py").write_text("\n".join(["from swarmlab.plugin import Strategy", *lines]))
    harness = SchedulerHarness(OBJECTS, tasks_of(OBJECTS[2], 2), host=Host.load(str(file), strict=True))
    assert harness.on() == {"w1": 0, "w2": 2}


def test_a_rebalancer_of_the_vectorized_api_is_not_wrapped():
    def swarmlab_rebalance(view):
        return None

    assert hookimpl(swarmlab_rebalance) is swarmlab_rebalance
