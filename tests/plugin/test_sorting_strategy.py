"""`sort_keys` alone defines a strategy."""

import random
from collections import Counter

import numpy as np
import pytest
from swarmlab_strategies.binpack import BinPack
from swarmlab_strategies.rebalance import Rebalance
from swarmlab_strategies.spread import Spread

from swarmlab.laboratory import run_workload
from swarmlab.plugin import PluginError, SortingStrategy
from swarmlab.plugin_host.host import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service, tasks_of
from tests.plugin.hook_builders import a_host, counts, place


def a_harness(sort_keys, cpus, replicas, base=SortingStrategy, **members):
    cls = type("Mine", (base,), {"name": "mine", "sort_keys": sort_keys, **members})
    web = a_service("web", replicas, cpus=1)
    nodes = [a_node(f"n{at}", cpus=size) for at, size in enumerate(cpus)]
    harness = SchedulerHarness(nodes, [web], host=Host.load(cls, strict=True))
    harness.create(*tasks_of(web, replicas))
    return harness


def count_tasks(harness):
    return Counter(task.node_id for task in harness.view.tasks() if task.node_id)


def most_free(self, group, view):
    return (-view.nodes.cpu_free,)


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("base", [SortingStrategy, Spread, BinPack, Rebalance])
def test_the_nodes_are_sorted_again_for_each_task(base, seed):
    rng = random.Random(seed)
    cpus, replicas = [rng.randint(1, 9) for _ in range(4)], rng.randint(1, 30)
    free, wanted = list(cpus), Counter()
    for _ in range(min(replicas, sum(cpus))):
        best = free.index(max(free))
        free[best] -= 1
        wanted[f"n{best}"] += 1
    assert count_tasks(a_harness(most_free, cpus, replicas, base)) == wanted


def test_a_declared_order_serves_the_whole_group():
    assert count_tasks(a_harness(most_free, [4, 5], 6, sorts_once="fill")) == {"n1": 5, "n0": 1}


def test_a_rule_from_a_mixin_inherits_no_declaration():
    mixin = type("Mixin", (), {"sort_keys": most_free})
    assert [type("Mine", bases, {}).sorts_once for bases in ((mixin, BinPack), (BinPack, mixin))] == ["", "fill"]


@pytest.mark.parametrize("sorts_once", ["", "fill"])
def test_a_declared_order_breaks_the_ties_of_many_tasks_at_once(sorts_once):
    calls = []

    def score(self, group, nodes, view):
        calls.append(group)

    def first_id(self, group, view):
        return (-view.scores(group),)

    members = {"name": "mine", "sort_keys": first_id, "score": score, "is_stateless": True, "sorts_once": sorts_once}
    host = a_host(type("Mine", (SortingStrategy,), members), score=lambda node: node.cpus)
    assert counts(place(host, [a_node("n0"), a_node("n1")], a_service("web", 100))) == [100, 0]
    assert (len(calls) < 50) is bool(sorts_once)


@pytest.mark.parametrize("method", ["sort_keys", "score"])
def test_a_misspelled_label_gets_a_note_in_a_workload(method):
    def sort_keys(self, group, view):
        return (view.nodes.label("zoen") == "a",) if method == "sort_keys" else (view.scores(group),)

    def score(self, group, nodes, view):
        return nodes.label("zoen") == "a"

    members = {"name": "mine", "is_stateless": True, "is_node_local": True, "sort_keys": sort_keys, "score": score}
    strategy = type("Mine", (SortingStrategy,), members)
    result = run_workload("poisson:tasks=3,rate=1/m", "2x4cpu/8GiB", strategy, skip_estimates=True)
    assert "'zoen', which has never existed" in str(result.notes)


def test_false_comes_before_true():
    harness = a_harness(lambda self, group, view: [view.nodes.cpu_total < 5e9], [4, 5], 2)
    assert count_tasks(harness) == {"n1": 2}


@pytest.mark.parametrize(
    "keys", [None, (), np.zeros(2), (1,), (np.zeros(3),), (np.array(["a", "b"]),), (np.array([0, np.nan]),)], ids=repr
)
def test_other_keys_are_refused(keys):
    with pytest.raises(PluginError, match=r"sort_keys gave .*, wanted .*array"):
        a_harness(lambda *_: keys, [4, 5], 1)


def test_a_class_needs_a_rule_and_a_known_declaration():
    with pytest.raises(PluginError, match="write def sort_keys"):
        a_harness(SortingStrategy.sort_keys, [4], 1)
    with pytest.raises(PluginError, match=r"sorts_once = True.*'fill' or 'level'"):
        a_harness(most_free, [4], 1, sorts_once=True)
