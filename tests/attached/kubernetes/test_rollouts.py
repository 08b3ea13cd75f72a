"""The new pods of a rollout are placed for the cluster after it, but only where they fit now."""

from collections import Counter
from itertools import count

import pytest
from attached.kubernetes.placer_harness import PlacerHarness, owned
from attached.kubernetes.test_default_spread import nodes_of
from support.kubernetes.builders import node, pod
from swarmlab_strategies.kube import Kube

from swarmlab import api


def replica(app, version, number=0, memory="4Gi", **fields):
    labels = {"app": f"{app}-{version}", "pod-template-hash": version}
    found = pod(f"{app}-{version}-{number}", 0, memory, labels, gated="nodeName" not in fields, **fields)
    return owned(found, "ReplicaSet", f"{app}-{version}")


def roll(old, new, strategy="rebalance"):
    cluster = PlacerHarness(node("n1"), node("n2"), pod("other", 0, "1Gi", nodeName="n2"), *old, strategy=strategy)
    cluster.settle()
    cluster.create(*new)
    return nodes_of(cluster, "web-b")


@pytest.mark.parametrize(("strategy", "wanted"), [("rebalance", "n1"), ("least-allocated", "n1"), ("kube", "n2")])
def test_a_pod_does_not_avoid_its_predecessor(strategy, wanted):
    assert roll([replica("web", "a", nodeName="n1")], [replica("web", "b")], strategy) == [wanted]


@pytest.mark.parametrize(("members", "wanted"), [({"pod_spreading": "own"}, "n2"), ({}, "n1")])
def test_a_declaration_makes_old_pods_count(members, wanted):
    strategy = type("Mine", (Kube,), {"name": "mine", **members})
    assert roll([replica("web", "a", nodeName="n1")], [replica("web", "b")], strategy) == [wanted]


def test_another_deployment_counts_unless_it_is_rolled_out(monkeypatch):
    old, new = replica("api", "a", nodeName="n1"), replica("api", "b", memory="64Mi", nodeName="n2")
    assert roll([old], [replica("web", "b")]) == ["n2"]
    assert roll([old, new], [replica("web", "b")]) == ["n2"], "the pods of the harness are years old: it is stuck"
    monkeypatch.setattr("swarmlab.scheduling.scheduler.rounds.rollouts._PROGRESS_DEADLINE", 10**19)
    assert roll([old, new], [replica("web", "b")]) == ["n1"]


def test_the_old_pod_keeps_its_capacity():
    assert roll([replica("web", "a", memory="13Gi", nodeName="n1")], [replica("web", "b")]) == ["n2"]
    new = [replica("web", "b", number) for number in range(4)]
    assert roll([replica("web", "a", memory="10Gi", nodeName="n1")], new) == ["n1", "n2", "n2", "n2"]


@pytest.mark.parametrize(("kind", "wanted"), [("podAffinity", "n1"), ("podAntiAffinity", "n2")])
def test_the_old_pod_counts_for_hard_rules(kind, wanted):
    term = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "web-a"}}}
    new = replica("web", "b", affinity={kind: {"requiredDuringSchedulingIgnoredDuringExecution": [term]}})
    assert roll([replica("web", "a", nodeName="n1")], [new]) == [wanted]


class SteppingClock:
    """A runner of deadlines for which 10 ms pass between two readings."""

    def __init__(self):
        self.now = count(0, 10 * api.MILLISECOND).__next__

    def run(self, work, _):
        return work()


def test_a_rollout_that_takes_several_rounds_ignores_the_old_pods_in_each(tmp_path):
    plugin = tmp_path / "emptiest.py"
    plugin.write_text(
        "from swarmlab.plugin import hookimpl\n\n@hookimpl\ndef swarmlab_score(node):\n    return node.free_memory\n"
    )
    old = [replica("web", "a", number, "128Mi", nodeName="n1") for number in range(40)]
    cluster = PlacerHarness(node("n1"), node("n2"), *old, plugins=(str(plugin),), watch=SteppingClock())
    cluster.settle()
    cluster.create(*(replica("web", "b", number, "128Mi") for number in range(40)))
    cluster.settle(5)
    assert Counter(nodes_of(cluster, "web-b")) == {"n1": 20, "n2": 20}
