"""`sort_keys` alone defines a strategy."""

import random
from collections import Counter

import numpy as np
import pytest
from swarmlab_strategies.binpack import BinPack
from swarmlab_strategies.rebalance import Rebalance
from swarmlab_strategies.spread import Spread

from swarmlab.plugin import Host, PluginError, SortingStrategy
from swarmlab.testing import SchedulerHarness, a_node, a_service, tasks_of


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
