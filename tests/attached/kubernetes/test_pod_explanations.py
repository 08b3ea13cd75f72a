"""What `explain`, the page and forecasts say about pods."""

import pytest
from attached.kubernetes.move_harness import MoveHarness
from attached.kubernetes.placer_harness import PlacerHarness, owned
from support.kubernetes.builders import deployment, node, pod

from swarmlab import api
from swarmlab.cli.diagnosis.pod_names import PodNames
from swarmlab.control_plane.forecast import compute_forecasts
from swarmlab.scheduling.facts.service_health import slot_name
from swarmlab.serving.page import PlacementHistory


def explain(cluster, name):
    found = cluster.core.explain(cluster.task(name).id)
    return found.verdict, found.summary, found.strategy


def strategy_of(cluster, name):
    return cluster.core.explain_service(cluster.task(name).service_id).strategy


def test_only_pods_that_opt_in_are_said_to_be_placed_by_the_strategy():
    cluster = PlacerHarness(
        node("n1"),
        pod("hinted", gated=True),
        pod("plain", "200m"),
        pod("earlier", "300m", schedulerName="swarmlab", nodeName="n1"),
        pod("foreign", "400m", schedulerName="volcano", nodeName="n1"),
    )
    cluster.settle()
    verdict, summary, strategy = explain(cluster, "hinted")
    assert (verdict, strategy, strategy_of(cluster, "hinted")) == ("placed", "spread", "spread")
    assert summary.startswith("spread chose n1 from 1 suitable node: it had ")
    assert explain(cluster, "plain") == ("placed", "on n1, which kube-scheduler chose", "")
    assert strategy_of(cluster, "plain") == "none of this process; kube-scheduler chooses the nodes"
    assert explain(cluster, "earlier")[1] == "on n1, which another process of swarmlab chose"
    assert explain(cluster, "foreign")[1] == "on n1, which the scheduler volcano chose"
    assert slot_name(cluster.task("plain")) == "default/plain"


def test_a_hint_that_was_not_followed_is_named():
    cluster = PlacerHarness(node("n1"), node("n2"), pod("web", gated=True))
    cluster.settle(schedules=False)
    assert cluster.task("web").node_id == "n1"
    cluster.bind("web", "n2")
    cluster.settle()
    assert explain(cluster, "web") == (
        "placed",
        "on n2, which kube-scheduler chose; it did not follow the hint to n1",
        "",
    )


def test_a_pod_without_a_node_waits_for_its_own_scheduler_or_gate():
    nominated = pod("nominated", "300m") | {"status": {"nominatedNodeName": "n1"}}
    cluster = PlacerHarness(
        node("n1"), pod("plain"), pod("big", 5), pod("held", "200m", schedulingGates=[{"name": "kueue"}]), nominated
    )
    cluster.settle(schedules=False)
    assert explain(cluster, "plain")[:2] == ("pending", "waits for kube-scheduler; 1 of 1 nodes would take it now")
    assert explain(cluster, "big")[:2] == ("forbidden", "no suitable node (insufficient resources on 1 node)")
    assert explain(cluster, "held")[:2] == ("pending", "waits at the scheduling gate kueue")
    assert explain(cluster, "nominated")[1] == "nominated for n1, where kube-scheduler will try it first"


def test_a_pod_that_waits_for_something_that_is_not_modelled_has_the_reason_of_its_scheduler():
    waiting = pod("db", volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}])
    waiting["status"] = {"conditions": [{"type": "PodScheduled", "status": "False", "message": "no such claim"}]}
    summary = explain(PlacerHarness(node("n1"), waiting), "db")[1]
    assert summary.endswith("now; not modeled: persistent volumes; its scheduler reports: no such claim")


def test_nothing_is_predicted():
    core = PlacerHarness(node("n1"), pod("web", nodeName="n1")).core
    with pytest.raises(api.Unsupported, match="nothing is predicted for Kubernetes"):
        compute_forecasts(core.decision_state(), api.WhatIf(failed=("n1",)), lambda *_: None)


def test_the_page_has_a_place_for_each_waiting_pod_of_a_daemon_set_and_shows_cordons():
    daemons = (owned(pod(f"agent-{end}"), "DaemonSet", "agent") for end in ("abc", "xyz"))
    history = PlacementHistory(PlacerHarness(node("n1"), node("n2", unschedulable=True), *daemons).core.view)
    assert sorted(history.places) == ["agent.abc", "agent.xyz"]
    assert history.states == {"n1": "ready", "n2": "paused"}


def test_pods_that_a_quota_prevents_count_as_wanted():
    harness = MoveHarness(node("n1"), deployment("web", 4))
    harness.model.quota = 3
    core = harness.start().core
    harness.run(10)
    harness.model.create(deployment("late", 2))
    harness.run(10)
    [service] = core.view.services()
    found, lacking = core.explain_service(service.id), core.with_pod_facts(api.KubernetesStatus()).lacking
    assert (found.running, found.wanted, found.summary[:14]) == (3, 4, "3 of 4 running")
    assert found.summary.endswith("1 of 4 pods was not created: exceeded quota: pods")
    assert list(lacking) == ["default/deployment/late", "default/deployment/web"]
    error = PodNames([service], (), "default", lacking).not_found("deploy/late")
    assert str(error) == "default/deployment/late has no pod: 2 of 2 pods were not created: exceeded quota: pods"
    harness.model.quota = 6
    harness.run(10)
    assert "created" not in core.explain_service(service.id).summary
    assert not core.with_pod_facts(api.KubernetesStatus()).lacking


def test_a_missing_gpu_has_its_name_in_kubernetes():
    cluster = PlacerHarness(node("n1"), pod("train", resources={"nvidia.com/gpu": 1}, schedulerName="swarmlab"))
    cluster.settle()
    found = str(cluster.core.explain(cluster.task("train").id))
    assert ("1 nvidia.com/gpu" in found, "thousandths" in found) == (True, False)
    [waiting] = cluster.core.explain_service(cluster.task("train").service_id).waiting
    assert waiting.summary.endswith("; on n1: needs 1 nvidia.com/gpu, has 0 free")
