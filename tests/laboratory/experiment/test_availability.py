"""Availability in scenarios and manifests, which the oracle does not draw, and beside the metrics of plugins."""

import json
from pathlib import Path
from types import SimpleNamespace

import pytest
import yaml

from swarmlab import api
from swarmlab.cli.main import main
from swarmlab.formats.kubernetes.rules import HOSTNAME, ZONE
from swarmlab.formats.kubernetes.store_labels import NODE_BOUND
from swarmlab.laboratory.experiment.meters.availability_meter import AvailabilityMeter
from swarmlab.laboratory.experiment.meters.measures import AVAILABILITY, metric_info
from swarmlab.laboratory.experiment.runs import RunResult
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task

pytestmark = pytest.mark.slow
AB = "ab --seeds 3 --jobs 1 --workload site.yml"


@pytest.fixture
def run(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)

    def run(command, *documents, hook=""):
        Path("site.yml").write_text(yaml.safe_dump_all(documents))
        Path("mine.py").write_text(f"from swarmlab.plugin import *\n@hookimpl\ndef swarmlab_{hook}")
        main([*command.split(), "-o", "json"])
        out, err = capsys.readouterr()
        assert out, err
        return json.loads(out)

    return run


def a_site(events=(), key="zone", **fields):
    nodes = [{"name": zone, "count": 2, "cpus": 8, "labels": {key: zone}} for zone in "ab"]
    services = {"web": {"replicas": 2, "cpus": 1, **fields}, "single": {"cpus": 1}}
    return {"description": "a site", "nodes": nodes, "services": services, "events": [*events], "until": "10m"}


def with_term(term):
    return a_site(labels={"swarmlab.affinity.a": term})


@pytest.mark.parametrize(
    ("site", "right"),
    [
        (a_site(), [1, 1, 0]),
        (a_site(key=ZONE), [1, 1, 0]),
        (a_site([{"at": "5m", "scale": {"web": 0}}]), [0.5, 0.5, 0]),
        (with_term("service==self"), [0, 0, 0]),
        (with_term("service==self domain=zone"), [1, 0, 0]),
        (with_term("service!=self max=2"), [1, 1, 0]),
        (with_term("service==single"), [1, 1, 0]),
        (a_site(constraints=["node.labels.zone==b"]), [1, 0, 0]),
        (a_site([{"at": "5m", "stop": "a1"}], constraints=["node.hostname==a1"]), [0, 0, 1]),
        (a_site([{"at": "5m", "drain": "a1"}], constraints=["node.hostname==a1"]), [0, 0, 1]),
    ],
)
def test_a_stacked_service_is_exposed_unless_it_asks_for_that(run, site, right):
    metrics = run("sim run --strategy binpack --workload site.yml", site)["metrics"]
    assert [metrics[name] for name in AVAILABILITY] == pytest.approx(right, abs=0.02)


@pytest.mark.parametrize(("down", "up", "outages"), [("kill", "revive", 0), ("stop", "start", 1)])
def test_a_reboot_is_one_outage_and_the_restart_of_an_agent_none(run, down, up, outages):
    site = a_site([{"at": "300s", down: "a1"}, {"at": "305s", up: "a1"}], constraints=["node.hostname==a1"])
    assert run("sim run --workload site.yml", site)["metrics"]["outages"] == outages


@pytest.mark.parametrize("seed", range(1, 4))
@pytest.mark.parametrize("delay", ["0s", "5s"])
def test_a_zone_failure_is_one_outage_although_its_nodes_are_noticed_in_turn(run, seed, delay):
    steps = [("0s", "pause", "b"), ("20s", "activate", "b"), ("50s", "stop", "a")]
    events = [{"at": at, action: zone + number} for at, action, zone in steps for number in "12"]
    site = a_site(events, restart={"delay": delay})
    assert run(f"sim run --workload site.yml --seed {seed}", site)["metrics"]["outages"] == 1


@pytest.mark.parametrize(("labels", "outages"), [({}, 1), ({NODE_BOUND: "true"}, 0)])
def test_a_replica_is_lost_once_also_if_it_is_deleted(labels, outages):
    web = a_service("web", replicas=2, labels=labels)
    task = a_task("t", web, node="n1", state=api.TaskState.RUNNING)
    present, gone = (SchedulerHarness([a_node("n1"), web], tasks).view for tasks in ([task], []))
    meter = AvailabilityMeter(SimpleNamespace(elapsed=0), 0)
    for view in (present, gone, present, gone):
        meter.on_commit(SimpleNamespace(view=view, changes=[SimpleNamespace(object=task)]))
    meter.mark_end()
    assert meter.finish(RunResult(run=None, metrics={"exposed_node": 0}, log_sha256="")).metrics["outages"] == outages


def with_pod_affinity(key, app="web"):
    term = {"topologyKey": key, "labelSelector": {"matchLabels": {"app": app}}}
    preferred = [{"weight": 100, "podAffinityTerm": term}]
    return {"affinity": {"podAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}}}


@pytest.mark.parametrize(
    ("rules", "right"),
    [
        ({}, [1, 1]),
        ({"nodeSelector": {HOSTNAME: "a1"}}, [0, 0]),
        ({"nodeSelector": {ZONE: "a"}}, [1, 0]),
        (with_pod_affinity(HOSTNAME), [0, 0]),
        (with_pod_affinity(ZONE), [1, 0]),
        (with_pod_affinity(HOSTNAME, "other"), [1, 1]),
    ],
)
def test_so_is_a_deployment_that_fits_on_one_node_only(run, rules, right):
    nodes = []
    for name, cpus in {"a1": "8", "a2": "1", "b1": "1"}.items():
        metadata = {"name": name, "labels": {HOSTNAME: name, ZONE: name[0]}}
        status = {"allocatable": {"cpu": cpus, "memory": "8Gi", "pods": "110"}}
        status["conditions"] = [{"type": "Ready", "status": "True"}]
        nodes.append({"apiVersion": "v1", "kind": "Node", "metadata": metadata, "status": status})
    Path("nodes.yml").write_text(yaml.safe_dump_all(nodes))
    container = {"name": "web", "image": "web", "resources": {"requests": {"cpu": "2"}}}
    template = {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [container], **rules}}
    spec = {"replicas": 2, "selector": {"matchLabels": {"app": "web"}}, "template": template}
    deployment = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec}
    metrics = run("sim run --workload site.yml --cluster nodes.yml --horizon 1h", deployment)["metrics"]
    assert [metrics["exposed_node"], metrics["exposed_zone"]] == pytest.approx(right, abs=0.02)


def test_the_term_of_a_plugin_excuses_nothing(run):
    hook = "affinity(group): return Terms((parse_term('service==self'),))"
    [result] = run(f"{AB} --candidate-plugin ./mine.py", a_site(), hook=hook)["comparisons"]
    assert (result["verdict"], "exposed_node" in result["reason"], result.get("losses")) == ("worse", True, None)


def test_exposure_is_a_caveat_beside_a_named_metric(run):
    [result] = run(f"{AB} --candidate binpack --metric packing", a_site())["comparisons"]
    assert result["verdict"] == "better"
    assert result["losses"][0].startswith("node failure exposure is ")


@pytest.mark.parametrize(
    ("hook", "flag", "means"),
    [
        ("measure", "--candidate-plugin", [(7, 7, "")]),
        ("metrics", "--plugin", [(7, 7, "")]),
        ("metrics", "--candidate-plugin", [(7, 7, "")]),
        ("metrics", "--baseline-plugin", [(7, 7, "")]),
    ],
)
def test_a_plugin_keeps_the_names(run, hook, flag, means):
    hook += f"(): return dict.fromkeys({AVAILABILITY}, 7)"
    [result] = run(f"{AB} --candidate least-allocated {flag} ./mine.py", a_site(), hook=hook)["comparisons"]
    effects = [one for one in result["effects"] if one["metric"] in AVAILABILITY]
    assert [(one["baseline"], one["candidate"], one.get("role", "")) for one in effects] == 3 * means


@pytest.mark.parametrize("name", ["outages_avoided", "exposed_ports"])
def test_a_similar_name_has_no_meaning(name):
    assert (metric_info(name).better, metric_info(name).text) == ("", name)


@pytest.mark.parametrize(("order", "outages"), [("start-first", 0), ("stop-first", 1)])
def test_moves_that_take_no_time_can_be_an_outage(run, order, outages):
    labels = {"swarmlab.rebalance.max-unavailable": "2"}
    deploy = {"replicas": 2, "labels": labels, "update_config": {"parallelism": 2, "order": order}}
    hook = """rebalance(cluster):
    first, second = sorted(cluster.nodes, key=lambda node: node.name)
    return [task.move_to(second) for task in first.tasks]
@hookimpl
def swarmlab_score(task, node):
    return float(node.name == "node-1")
"""
    command = "sim run --workload site.yml --cluster 2x4cpu/8GiB --platform swarmlab --horizon 20m --plugin ./mine.py"
    metrics = run(command, {"services": {"web": {"image": "x", "deploy": deploy}}}, hook=hook)["metrics"]
    assert (metrics["moves"], metrics["outages"]) == (2, outages)
