"""The replicas of a controller are one service, although single ones differ."""

import pytest
from attached.kubernetes.kubernetes_model import name_of
from attached.kubernetes.move_cases import AFTER, LONG, check_tidy, uneven
from attached.kubernetes.placer_harness import PlacerHarness, owned
from support.kubernetes.builders import node, pod

LEADER = {"metadata": {"labels": {"role": "leader"}}}
PINNED = {"metadata": {"labels": {"swarmlab.rebalance": "never"}}}
STATEFUL, STATELESS = ({"metadata": {"annotations": {"swarmlab.stateful": word}}} for word in ("true", "no"))
RESIZED = {"spec": {"containers": pod("web", "300m")["spec"]["containers"]}}
DEBUGGED = {
    "spec": {
        "containers": [pod("web")["spec"]["containers"][0] | {"image": "debug"}],
        "tolerations": [{"operator": "Exists"}],
    }
}
NO_LEADER = {
    "podAntiAffinity": {
        "requiredDuringSchedulingIgnoredDuringExecution": [
            {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"role": "leader"}}}
        ]
    }
}


def replica(number, *size, **fields):
    return owned(pod(f"db-{number}", *size, **fields), "ReplicaSet", "db")


@pytest.mark.parametrize("patch", [LEADER, RESIZED, DEBUGGED, PINNED, STATEFUL, STATELESS])
@pytest.mark.parametrize("number", range(3))
@pytest.mark.parametrize("is_running", [True, False])
def test_a_deployment_with_a_differing_pod_gets_even(patch, number, is_running):
    harness = uneven()
    if is_running:
        harness.start()
    harness.model.patch("Pod", name := name_of(harness.model.all("Pod")[number]), patch)
    harness.run(1)
    core = (harness.process if is_running else harness.start()).core
    assert [each.spec.replicated.replicas for each in core.view.services()] == [3]
    harness.apply()
    harness.run(LONG)
    check_tidy(harness)
    assert harness.model.serving() == AFTER
    assert name in harness.model.objects["Pod"] or patch not in (PINNED, STATEFUL)


def test_the_service_has_the_strictest_policy_of_the_pods_that_may_move():
    harness = uneven()
    core = harness.start().core
    for policies, wanted in (
        (("auto", "never", "auto"), "auto"),
        (("auto", None, "plan"), "plan"),
        (("never", "never", "never"), "never"),
        (("never", "auto", None), None),
    ):
        for each, policy in zip(harness.model.all("Pod"), policies, strict=True):
            harness.model.patch("Pod", name_of(each), {"metadata": {"labels": {"swarmlab.rebalance": policy}}})
        harness.run(1)
        assert [each.spec.annotations.labels.get("swarmlab.rebalance") for each in core.view.services()] == [wanted]


def test_a_term_of_another_namespace_splits_nothing():
    harness = uneven(pod("other", namespace="other", nodeName="n2", affinity=NO_LEADER))
    harness.model.patch("Pod", name_of(harness.model.all("Pod")[-1]), LEADER)
    assert sorted(each.spec.replicated.replicas for each in harness.start().core.view.services()) == [1, 3]


def test_a_misspelt_switch_of_the_default_spreading_is_named():
    cluster = PlacerHarness(node("n1"), replica(1, gated=True, labels={"swarmlab.default-spread": "flase"}))
    cluster.settle()
    assert "swarmlab.default-spread is 'flase', wanted: true or false" in cluster.task("db-1").status.err


def test_each_pod_holds_and_gets_its_own_requests():
    cluster = PlacerHarness(node("n1"), replica(1, 1, nodeName="n1"))
    cluster.pods["db-1"]["spec"]["containers"] = pod("db", 3)["spec"]["containers"]
    cluster.touch(cluster.pods["db-1"])
    cluster.create(*(replica(number, cpu, schedulerName="swarmlab") for number, cpu in ((2, 2), (3, 1), (4, 2))))
    cluster.settle()
    assert [name for name, each in cluster.pods.items() if "nodeName" in each["spec"]] == ["db-1", "db-3"]
    assert len({cluster.task(f"db-{number}").service_id for number in (2, 3, 4)}) == 1


@pytest.mark.parametrize("leader", [1, 2])
def test_a_later_term_about_the_differing_label_is_kept(leader):
    replicas = (replica(n, labels={"role": "leader" if n == leader else "follower"}, nodeName=f"n{n}") for n in (1, 2))
    cluster = PlacerHarness(node("n1"), node("n2"), *replicas)
    assert cluster.task("db-1").service_id == cluster.task("db-2").service_id
    cluster.create(*(pod(f"backup-{n}", affinity=NO_LEADER, schedulerName="swarmlab") for n in range(3)))
    cluster.settle()
    assert cluster.per_node() == {f"n{leader}": 1, f"n{3 - leader}": 4}
    for name in list(cluster.pods):
        cluster.delete(name)
    cluster.settle()
    assert not list(cluster.core.view.services())
