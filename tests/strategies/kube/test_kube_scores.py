"""Strategy `kube` gives the scores of kube-scheduler: clusters in Kubernetes objects, with the expected scores."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from swarmlab.api import NodeId, Service, ServiceId, TaskState, Version
from swarmlab.cli.laboratory.data_folder import find_data
from swarmlab.laboratory.experiment.players.trace_objects import node_of, service_spec, task_spec
from swarmlab.laboratory.traces import Trace
from swarmlab.laboratory.traces.formats.kubernetes import read_kubernetes
from swarmlab.laboratory.traces.trace import is_service
from swarmlab.plugin_host.discovery.loading import with_default_plugins
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler.columns.demand import to_group
from swarmlab.testing import SchedulerHarness, a_task

CASES = find_data() / "kube" / "scores.json"
ZONE = "topology.kubernetes.io/zone"
UNITS = {"cpu": ("cpu", "m"), "memory": ("memory", ""), "gpu": ("nvidia.com/gpu", "")}


def amounts(found: dict[str, int]) -> dict[str, str]:
    return {UNITS[kind][0]: f"{amount}{UNITS[kind][1]}" for kind, amount in found.items() if kind in UNITS}


def node_object(node: dict[str, Any]) -> dict[str, Any]:
    labels = (
        {"kubernetes.io/hostname": node["name"]}
        | node.get("labels", {})
        | ({ZONE: node["zone"]} if "zone" in node else {})
    )
    images = [{"names": [name], "sizeBytes": size} for name, size in node.get("images", {}).items()]
    return {
        "kind": "Node",
        "metadata": {"name": node["name"], "labels": labels},
        "spec": {"taints": node.get("taints", []), "unschedulable": node.get("cordoned", False)},
        "status": {"allocatable": amounts(node["allocatable"]), "images": images},
    }


def pod_spec(pod: dict[str, Any]) -> dict[str, Any]:
    def containers(found: list[dict[str, Any]]) -> list[dict[str, Any]]:
        return [
            {
                "image": each.get("image", ""),
                "resources": {"requests": amounts(each)},
                **({"restartPolicy": "Always"} if each.get("sidecar") else {}),
            }
            for each in found
        ]

    def nodes(term: dict[str, Any]) -> dict[str, Any]:
        return {"matchExpressions": [{"key": term["key"], "operator": "In", "values": [term["value"]]}]}

    def near(term: dict[str, Any]) -> dict[str, Any]:
        return {"topologyKey": term["key"], "labelSelector": {"matchLabels": {"app": term["workload"]}}}

    def preferred(sign: int) -> dict[str, Any]:
        terms = [term for term in pod.get("prefer_pods", ()) if term["weight"] * sign > 0]
        weighted = [{"weight": abs(term["weight"]), "podAffinityTerm": near(term)} for term in terms]
        return {"preferredDuringSchedulingIgnoredDuringExecution": weighted}

    required = "requiredDuringSchedulingIgnoredDuringExecution"
    own = {"matchLabels": {"app": pod.get("workload") or ""}}
    spread = [
        {
            "topologyKey": rule["key"],
            "labelSelector": own,
            "maxSkew": rule["skew"],
            "whenUnsatisfiable": "ScheduleAnyway",
        }
        for rule in pod.get("spread", ())
    ]
    preferences = [{"weight": term["weight"], "preference": nodes(term)} for term in pod.get("prefer_nodes", ())]
    return {
        "containers": containers(pod["containers"]),
        "initContainers": containers(pod.get("init_containers", [])),
        "overhead": amounts(pod.get("overhead", {})),
        "tolerations": pod.get("tolerations", []),
        "nodeSelector": {term["key"]: term["value"] for term in pod.get("require_nodes", ())},
        "topologySpreadConstraints": spread,
        "affinity": {
            "nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferences},
            "podAffinity": preferred(1) | {required: [near(term) for term in pod.get("require_pods", ())]},
            "podAntiAffinity": preferred(-1),
        },
    }


def pod_objects(case: dict[str, Any]) -> Iterator[dict[str, Any]]:
    """Yield the pod to place, then the running ones. Those of its own workload have its spec, as replicas do."""
    placed = [(node["name"], pod) for node in case["nodes"] for pod in node["pods"] for _ in range(pod["count"])]
    for number, (node, pod) in enumerate([("", case["pod"]), *placed]):
        workload = pod.get("workload")
        owner = {"kind": "ReplicaSet", "name": workload, "controller": True}
        spec = pod_spec(case["pod"] if workload and workload == case["pod"]["workload"] else pod)
        yield {
            "kind": "Pod",
            "metadata": {
                "name": f"p{number}",
                "labels": {"app": workload or ""},
                "ownerReferences": [owner] if workload else [],
                "deletionTimestamp": "2026-01-01T00:00:00Z" if pod.get("terminating") else None,
                "creationTimestamp": f"2026-01-01T00:00:00.{number:06}Z",
            },
            "spec": {**spec, "nodeName": node},
        }


class Cluster:
    """The cluster of a case, as the reader imports it, with its pods on their nodes."""

    def __init__(self, pods: list[dict[str, Any]], trace: Trace, **parameters: str) -> None:
        services = [
            Service(id=ServiceId(kind.name), spec=service_spec(kind, 1), spec_version=Version(1))
            if is_service(kind)
            else None
            for kind in trace.kinds
        ]
        self.harness = SchedulerHarness(
            [node_of(machine, NodeId(machine.name)) for machine in trace.machines],
            [service for service in services if service is not None],
            host=Host.load("kube", with_default_plugins(()), parameters=parameters, strict=True),
        )
        kinds = iter(trace.kind.tolist())
        for number, pod in enumerate(pods):
            ending = pod["metadata"]["deletionTimestamp"] is not None
            # Pods that are stopping are not placed again, so the trace does not have them.
            kind = 0 if ending else next(kinds)
            task = a_task(
                f"t{number}",
                services[kind],
                node=pod["spec"]["nodeName"],
                state=TaskState.RUNNING,
                desired=TaskState.SHUTDOWN if ending else TaskState.RUNNING,
                spec=task_spec(trace.kinds[kind]),
            )
            if number:
                self.harness.create(task)
            else:
                self.new, self.service = task, services[kind]

    def scores(self) -> tuple[dict[str, dict[str, int]], dict[str, int]]:
        """Return {node: {plugin: score}} and {node: total} of the nodes with room."""
        view = self.harness.seen()
        group = view.register_group(to_group("new", self.new, self.service, 1))
        strategy = self.harness.host.registry.select(group).strategy
        feasible = view.capacity(group) > 0
        plugins = strategy.pod_scores(group, view).by_plugin(feasible)
        totals = np.round(strategy.score(group, view.nodes, view).values * 1200).astype(int)
        places = np.flatnonzero(feasible).tolist()
        ids = view.nodes.ids
        return (
            {ids[place]: {plugin: int(scores[place]) for plugin, scores in plugins.items()} for place in places},
            {ids[place]: int(totals[place]) for place in places},
        )

    def chosen(self) -> str:
        """Place the pod, and return its node."""
        self.harness.create(a_task("new", self.service, spec=self.new.spec))
        return self.harness.task("new").node_id


def cases() -> list[Any]:
    if not CASES.is_file():
        return [pytest.param(None, marks=pytest.mark.skip(f"{CASES}: no such file; set SWARMLAB_DATA to its folder"))]
    return [pytest.param(case, id=case["name"]) for case in json.loads(CASES.read_text())["cases"]]


@pytest.mark.parametrize("case", cases())
def test_scores_are_those_of_kubernetes(case: dict[str, Any], tmp_path: Path) -> None:
    """The score of each plugin, the total and the chosen node, with both formulas of the balance."""
    pods = list(pod_objects(case))
    (tmp_path / "cluster.json").write_text(json.dumps({"items": [*map(node_object, case["nodes"]), *pods]}))
    trace = read_kubernetes(tmp_path / "cluster.json")
    scored = {node["name"]: node for node in case["nodes"] if node["scores"] is not None}
    cluster = Cluster(pods, trace)
    plugins, totals = cluster.scores()
    # A plugin that is skipped adds nothing.
    assert {name: {plugin: score for plugin, score in scores.items() if score} for name, scores in plugins.items()} == {
        name: {plugin: score for plugin, score in node["scores"].items() if score} for name, node in scored.items()
    }
    assert totals == {name: node["total"] for name, node in scored.items()}
    assert cluster.chosen() in case["best"]
    before = Cluster(pods, trace, version="1.35")
    assert before.scores()[1] == {name: node["total_until_1_35"] for name, node in scored.items()}
    assert before.chosen() in case["best_until_1_35"]
    for fit in ("MostAllocated", "RequestedToCapacityRatio"):
        found = Cluster(pods, trace, fit=fit).scores()[0]
        assert {name: scores["NodeResourcesFit"] for name, scores in found.items()} == {
            name: node["other_strategies"][fit] for name, node in scored.items()
        }
