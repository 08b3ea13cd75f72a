"""Replicas stay spread by zone and node under every strategy that does not pack, also after moves."""

from collections import Counter

import numpy as np
import pytest
from attached.kubernetes.placer_harness import PlacerHarness, owned
from attached.kubernetes.test_preferred_moves import HOST, ON_SPOT, SOFT_TAINT, ZONE, prefers, running, zones
from kubernetes_builders import node, pod

from swarmlab.plugin import Scores, Strategy

NINE = [f"{zone}{number}" for zone in "abc" for number in (1, 2, 3)]


class FirstName(Strategy):
    name = "first-name"

    def score(self, group, nodes, view):
        return Scores(np.linspace(1.0, 0.0, len(nodes)))


def replicas(app, count, kind="ReplicaSet", labels=None, **fields):
    labels = {"app": app, **(labels or {})}
    return [owned(pod(f"{app}-{n}", labels=labels, gated=True, **fields), kind, app) for n in range(count)]


def nodes_of(cluster, app="web"):
    cluster.settle()
    pods = (each for each in cluster.pods.values() if each["metadata"]["labels"].get("app") == app)
    return sorted(each["spec"].get("nodeName", "") for each in pods)


def zones_of(cluster, app="web"):
    return "".join(name[:1] for name in nodes_of(cluster, app))


@pytest.mark.parametrize("strategy", ["rebalance", "spread", "kube", "random", "best-fit", "balanced", FirstName])
@pytest.mark.parametrize("at_once", [True, False])
def test_twelve_deployments_are_each_in_three_zones(strategy, at_once):
    cluster = PlacerHarness(*zones(*NINE), strategy=strategy)
    for each in (each for number in range(12) for each in replicas(f"app{number}", 3)):
        cluster.create(each)
        if not at_once:
            cluster.settle()
    assert {zones_of(cluster, f"app{number}") for number in range(12)} == {"abc"}
    assert cluster.core.explain(cluster.task("app0-2").id).strategy == cluster.core.strategy.name


def test_the_strategy_chooses_among_the_emptiest_nodes_and_explain_names_the_others():
    cluster = PlacerHarness(node("n1"), node("n2"), *replicas("web", 5), strategy=FirstName)
    assert nodes_of(cluster) == ["n1", "n1", "n1", "n2", "n2"]
    assert "fewer pods of its controller" in str(cluster.core.explain(cluster.task("web-1").id))


@pytest.mark.parametrize(
    ("options", "fields"),
    [
        ({"strategy": "binpack"}, {}),
        ({"strategy": FirstName, "default_spread": False}, {}),
        ({"strategy": FirstName}, {"labels": {"swarmlab.default-spread": "false"}}),
        ({"strategy": FirstName}, {"kind": "Job"}),
        ({}, {"labels": {"swarmlab.strategy": "binpack"}}),
    ],
)
def test_what_gives_it_up(options, fields):
    assert nodes_of(PlacerHarness(*zones(*NINE), *replicas("web", 3, **fields), **options)) == ["a1"] * 3


@pytest.mark.parametrize("strategy", ["spread", FirstName])
def test_no_pod_waits_for_a_full_zone(strategy):
    full = pod("full", 4, nodeName="b1")
    cluster = PlacerHarness(*zones("a1", "a2", "b1"), full, *replicas("web", 4), strategy=strategy)
    assert (nodes_of(cluster), cluster.status.followed_hints) == (["a1", "a1", "a2", "a2"], 4)


@pytest.mark.parametrize(
    ("fields", "count", "wanted"),
    [
        (ON_SPOT, 3, "aaa"),
        (prefers("podAffinity", "web", ZONE), 3, "aaa"),
        (prefers("podAntiAffinity", "web", HOST), 2, "ab"),
        (prefers("podAntiAffinity", "web", HOST), 4, "aaab"),
    ],
)
def test_preferences_come_first(fields, count, wanted):
    assert zones_of(PlacerHarness(*zones("a1", "a2", "a3", "b1"), *replicas("web", count, **fields))) == wanted


def test_a_zone_that_is_avoided_leaves_the_others_level():
    avoided = node("c1", labels={ZONE: "c"}, taints=SOFT_TAINT)
    assert zones_of(PlacerHarness(*zones("a1", "a2", "a3", "b1"), avoided, *replicas("web", 4))) == "aabb"


@pytest.mark.parametrize("spec", [{}, prefers("podAntiAffinity", "web", HOST)])
@pytest.mark.parametrize("counts", [{"a1": 3}, {"a1": 1, "a2": 1, "a3": 1}, {"a1": 2, "b1": 1}])
def test_moves_restore_the_zones(counts, spec):
    harness = running(counts, spec, *zones(*NINE))
    harness.apply()
    harness.run(120)
    assert Counter(name[0] for name in harness.model.serving().elements()) == {"a": 1, "b": 1, "c": 1}
