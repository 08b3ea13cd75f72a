"""Strategy `kube`: its decisions, and its parameters."""

import pytest

from swarmlab.api import PluginError, TaskState
from swarmlab.plugin_host.host import Host
from swarmlab.testing import MIB, SchedulerHarness, a_node, a_service, a_task, tasks_of

GIB = 1024 * MIB


def test_tasks_are_placed_one_by_one() -> None:
    """Each task changes the scores of the next one: first the zones are even, then the nodes."""
    web = a_service("web", 8, cpus=0.1, memory=GIB)
    nodes = [a_node(f"a{number}", cpus=16, memory=64 * GIB, labels={"zone": "a"}) for number in range(3)]
    nodes.append(a_node("b0", cpus=16, memory=64 * GIB, labels={"zone": "b"}))
    harness = SchedulerHarness(nodes, web, host=Host.load("kube", strict=True))
    harness.create(*tasks_of(web, 8))
    found = harness.on()
    assert sorted(found[name] for name in ("a0", "a1", "a2")) == [1, 2, 2]
    assert found["b0"] == 3


def test_equal_nodes_are_equally_likely() -> None:
    """The seed of the run decides, not the id."""
    chosen = set()
    for seed in range(12):
        harness = SchedulerHarness([a_node("n0"), a_node("n1")], host=Host.load("kube", strict=True), seed=seed)
        harness.create(a_task("t", cpus=1))
        chosen.add(harness.task("t").node_id)
    assert chosen == {"n0", "n1"}


def test_score_plugins_count_too() -> None:
    """`prefer` gives one node a whole point, which is as much as all plugins of Kubernetes together."""
    web = a_service("web", cpus=1, labels={"swarmlab.prefer": "node.labels.disk==ssd"})
    nodes = [a_node("n0"), a_node("n1", labels={"disk": "ssd"})]
    harness = SchedulerHarness(nodes, web, host=Host.load("kube", ["prefer"], strict=True))
    harness.create(a_task("busy", node="n1", state=TaskState.RUNNING, cpus=2), *tasks_of(web, 2))
    assert harness.on("web") == {"n0": 0, "n1": 2}


@pytest.mark.parametrize(
    ("parameter", "message"),
    [
        ({"fit": "Best"}, "fit is 'Best', wanted one of LeastAllocated, MostAllocated, RequestedToCapacityRatio"),
        ({"version": "latest"}, "version is 'latest', wanted a version of Kubernetes such as 1.35"),
        ({"shape": "0=0,100=11"}, "shape has '100=11', wanted PERCENT=SCORE, from 0 to 100 and from 0 to 10"),
        ({"shape": "50=1,0=2"}, "shape is '50=1,0=2', wanted ascending percentages"),
    ],
)
def test_wrong_parameters_are_refused(parameter: dict[str, str], message: str) -> None:
    with pytest.raises(PluginError, match=message):
        Host.load("kube", parameters=parameter)
