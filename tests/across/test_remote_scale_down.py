"""A score that reads other nodes is called for one node at a time in a scale-down, also in the plugin process."""

import time
from collections import Counter
from contextlib import closing

import pytest
from test_scale_down import on_nodes

from swarmlab import api
from swarmlab.plugin_host.calls.circuit_breaker import FaultPolicy
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.placement.ladders import score_node
from swarmlab.plugin_host.processes.plugin_process import PluginProcess
from swarmlab.scheduling.orchestrator.slots import ServiceContext
from swarmlab.scheduling.scheduler.removal import scale_down
from swarmlab.testing import SchedulerHarness, a_node, a_service

SIZES = {"a1": 16, "a2": 12, "b1": 10, "b2": 6, "c1": 2}
COUNTS = {"a1": 2, "a2": 2, "b1": 2, "b2": 2, "c1": 1}
#: `is_own` holds only on the branches that lack exactly one replica, which the first calls for one node get.
PLUGIN = """
import math, time
from swarmlab.plugin import hookimpl

@hookimpl
def swarmlab_score(task, node, cluster):
    zone = [each for each in cluster.nodes if each.labels["zone"] == node.labels["zone"]]
    is_empty = not any(each.count(task.service) for each in zone)
    is_own = sum(each.count(task.service) for each in cluster.nodes) == 8
    return {result}
"""


@pytest.fixture(scope="module")
def process():
    with closing(PluginProcess(time.monotonic_ns)) as found:
        yield found


@pytest.fixture
def load(tmp_path, monkeypatch):
    monkeypatch.setattr(scale_down, "MAX_ROUND_TIME", api.HOUR)  # A live manager would pause on a busy machine.

    def load_score(result, timeout=api.MINUTE, **options):
        (file := tmp_path / "own.py").write_text(PLUGIN.format(result=result))
        return Host.load("spread", [str(file)], limits=FaultPolicy(hook=timeout), **options)

    return load_score


def remove(host, keep, **asks):
    """Return the node of each removed replica in their order, with the rules that have preferred it."""
    web = a_service("web", keep, cpus=1, **asks)
    tasks = on_nodes(web, *Counter(COUNTS).elements())
    nodes = [a_node(name, cpus=cpus, labels={"zone": name[0]}) for name, cpus in SIZES.items()]
    harness = SchedulerHarness(nodes, web, tasks, host=host)
    context, slots = ServiceContext(web, harness.view, harness.now), {task.slot: [task] for task in tasks}
    removals = scale_down.choose_removals(context, slots, keep, harness.seen(host), host)
    return [(slots[number][0].node_id, rules) for number, rules in removals.items()]


@pytest.mark.parametrize(
    "result",
    ["is_empty, node.free_cpus", "100 * is_empty + node.free_cpus", "math.inf if is_empty else node.free_cpus"],
    ids=["tuple", "number", "infinite"],
)
def test_it_removes_as_inside_the_manager(result, load, process):
    inside, outside = (remove(load(result, watch=watch, strict=True), 3) for watch in (None, process))
    assert inside == outside == [(node, "own") for node in ("b2", "b2", "b1", "a2", "a2", "a1")]


@pytest.mark.parametrize(
    ("fault", "message"),
    [
        ("1 / 0", "ZeroDivisionError"),
        ("math.nan", "gave nan for the node host-a1"),
        ("'high'", "gave 'high' for the node host-a1"),
        ("time.sleep(1000)", "took longer than 0.5 s"),
    ],
)
def test_a_scale_down_goes_on_after_a_fault(fault, message, load, process):
    timeout = 500 * api.MILLISECOND if "sleep" in fault else api.MINUTE
    host = load(f"{fault} if is_own else is_empty", timeout, watch=process)
    assert len(remove(host, 8)) == 1
    first, *_ = host.caller.pop_faults()
    assert (first.plugin, first.hook) == ("own", "swarmlab_score")
    assert message in str(first)


@pytest.mark.parametrize("undefined", ["1 / 0", "math.nan"])
def test_a_refused_node_needs_no_score_and_has_the_lowest(undefined, load, process):
    host = load(f"{undefined} if node.id == 'a1' else (is_empty, node.free_cpus)", watch=process, strict=True)
    removed = Counter(node for node, _ in remove(host, 3, constraints=["node.id!=a1"]))
    assert Counter(COUNTS) - removed == {"a2": 1, "b1": 1, "c1": 1}


def test_a_call_returns_all_entries_of_its_node_and_none_for_a_drained_one(load, process):
    web = a_service("web")
    nodes = [a_node(name, cpus=cpus, labels={"zone": "a"}) for name, cpus in SIZES.items()]
    nodes.append(a_node("d1", labels={"zone": "a"}, availability=api.Availability.DRAIN))
    for watch in (None, process):
        host = load("is_empty, node.free_cpus", watch=watch, strict=True)
        view, [function] = SchedulerHarness(nodes, web, host=host).seen(), host.hooks.scorers
        found = [score_node(function, view.group_of(web.id), view, {}, node) for node in range(len(nodes))]
        assert found == [*((1, cpus) for cpus in SIZES.values()), ()]
