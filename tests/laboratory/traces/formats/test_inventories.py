"""Inventories of Kubernetes and Docker, as their commands print them."""

import gzip
import json
from pathlib import Path
from typing import Any

import pytest
import yaml
from support.kubernetes.pod_cluster import apart, term

from swarmlab.api import InvalidSpec, NodeId, Resources, Service, ServiceId, generic_amount
from swarmlab.laboratory.experiment.players.trace_objects import node_of, service_spec
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.traces import TaskKind, Trace
from swarmlab.laboratory.traces.formats.csv_format import read_csv, write_csv
from swarmlab.laboratory.traces.formats.docker_swarm import read_docker
from swarmlab.laboratory.traces.formats.kubernetes import read_kubernetes
from swarmlab.laboratory.traces.sources import is_scenario, open_trace
from swarmlab.laboratory.traces.tables.column_names import TableSettings
from swarmlab.scheduling.facts.constraint import Constraints
from swarmlab.testing import SchedulerHarness

GIB = 1 << 30


def a_kube_node(name: str, *, labels: dict[str, str] | None = None, more: str = "", **spec: Any) -> dict[str, Any]:
    """Return a node with 4 CPUs and 16 GiB, and `more` resources such as "pods=110"."""
    amounts = {"cpu": "3920m", "memory": "16Gi", **dict(part.split("=") for part in more.split())}
    metadata = {"name": name, "labels": labels or {}}
    return {"kind": "Node", "metadata": metadata, "spec": spec, "status": {"allocatable": amounts}}


def a_pod(owner: str, node: str = "", *, requests: str = "cpu=500m memory=1Gi", phase: str = "", **spec: Any) -> Any:
    """Return a pod of the controller "KIND NAME", or a pod without one."""
    kind, _, name = owner.rpartition(" ")
    container = {"resources": {"requests": dict(part.split("=") for part in requests.split())}}
    owners = [{"kind": kind, "name": name, "controller": True}] if kind else []
    return {
        "kind": "Pod",
        "metadata": {"name": f"{name}-x", "ownerReferences": owners},
        "spec": {"containers": [container], "nodeName": node, **spec},
        "status": {"phase": phase},
    }


def imported(folder: Path, *objects: Any) -> Trace:
    file = folder / "cluster.json"
    file.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))
    return read_kubernetes(file)


def numbers(trace: Trace) -> dict[str, int]:
    """Return {kind: number of tasks}."""
    return {kind.name: int((trace.kind == place).sum()) for place, kind in enumerate(trace.kinds)}


def allowed_machines(trace: Trace, kind: TaskKind) -> list[str]:
    """Return the machines on which a task of the kind may run while all are empty."""
    service = Service(id=ServiceId(kind.name), spec=service_spec(kind, 1))
    view = SchedulerHarness([node_of(machine, NodeId(machine.name)) for machine in trace.machines], service).seen()
    return [node for node, room in zip(view.nodes.ids, view.capacity(view.group_of(service.id)), strict=True) if room]


def test_pods_become_services_and_tasks(tmp_path: Path) -> None:
    """Replicas of one controller are a service. Pods that have ended are left out, others are placed again."""
    trace = imported(
        tmp_path,
        a_kube_node("n1", labels={"topology.kubernetes.io/zone": "a"}),
        *[a_pod("ReplicaSet web", "n1") for _ in range(3)],
        a_pod("Job once", phase="Succeeded"),
        a_pod("alone"),
    )
    assert numbers(trace) == {"web": 3, "alone-x": 1}
    web, alone = trace.kinds
    assert (web.resources, web.service, web.constraints) == (Resources(5 * 10**8, GIB), True, ())
    assert alone == TaskKind(name="alone-x", resources=Resources(5 * 10**8, GIB))
    assert [(machine.name, machine.resources, machine.labels["zone"]) for machine in trace.machines] == [
        ("n1", Resources(3_920_000_000, 16 * GIB), "a")
    ]
    assert trace.about["notes"] == ["pods left out that have ended: 1"]


def test_pods_of_a_node_return_there_before_others_arrive(tmp_path: Path) -> None:
    trace = imported(
        tmp_path,
        *map(a_kube_node, ("n1", "n2", "n3")),
        a_pod("ReplicaSet web", "n3"),
        a_pod("DaemonSet logs", "n1"),
        a_pod("DaemonSet logs", "n3"),
        a_pod("Node n2", "n2"),
    )
    logs, static, web = trace.kinds
    assert (logs.name, logs.max_replicas, allowed_machines(trace, logs)) == ("logs", 1, ["n1", "n3"])
    assert static.constraints == ("node.hostname==n2",)
    assert (web.constraints, (trace.at > 0).tolist()) == ((), [False, False, False, True])


@pytest.mark.parametrize(
    ("spec", "allowed"),
    [
        ({}, "23"),
        ({"nodeSelector": {"disk": "ssd"}}, "2"),
        ({"tolerations": [{"key": "team", "operator": "Exists"}]}, "123"),
        ({"tolerations": [{"key": "team", "value": "y"}]}, "23"),
        ({"tolerations": [{"operator": "Exists"}]}, "1234"),
        ({"affinity": [{"key": "disk", "operator": "In", "values": ["ssd", "hdd"]}]}, "23"),
        ({"affinity": [{"key": "disk", "operator": "DoesNotExist"}], "tolerations": [{"operator": "Exists"}]}, "4"),
        ({"affinity": [{"key": "cores", "operator": "Gt", "values": ["4"]}]}, "3"),
    ],
)
def test_selectors_and_taints_exclude_machines(tmp_path: Path, spec: dict[str, Any], allowed: str) -> None:
    """n1 has a taint, n4 is cordoned."""
    if "affinity" in spec:
        terms = {"nodeSelectorTerms": [{"matchExpressions": spec["affinity"]}]}
        spec["affinity"] = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}
    taint = {"key": "team", "value": "x", "effect": "NoSchedule"}
    trace = imported(
        tmp_path,
        a_kube_node("1", labels={"disk": "ssd"}, taints=[taint]),
        a_kube_node("2", labels={"disk": "ssd", "cores": "4"}),
        a_kube_node("3", labels={"disk": "hdd", "cores": "16"}),
        a_kube_node("4", unschedulable=True),
        a_pod("ReplicaSet web", **spec),
    )
    assert "".join(allowed_machines(trace, trace.kinds[0])) == allowed


def test_devices_and_other_resources(tmp_path: Path) -> None:
    """GPUs are devices that tasks may share. The limit of pods counts only if a node may reach it."""
    trace = imported(
        tmp_path,
        a_kube_node("n1", more="nvidia.com/gpu=2 pods=1 ephemeral-storage=20Gi"),
        a_pod("ReplicaSet train", requests="cpu=1 nvidia.com/gpu=1"),
        a_pod("ReplicaSet web"),
    )
    assert trace.machines[0].resources.generic == (
        generic_amount("gpu_0", 1000),
        generic_amount("gpu_1", 1000),
        generic_amount("pods", 1),
    )
    assert [kind.resources.generic for kind in trace.kinds] == [
        (generic_amount("gpu_any", 1000), generic_amount("pods", 1)),
        (generic_amount("pods", 1),),
    ]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('{"kind": "Node"}', "Node without a name: Object missing required field `metadata`"),
        ('{"kind": "Node", ', "invalid JSON"),
        ("kind: [", "neither JSON nor YAML"),
        (json.dumps(a_pod("web", requests="cpu=2x")), "pod web-x: cpu is '2x', wanted: a quantity such as 250m"),
    ],
)
def test_invalid_objects_are_named(tmp_path: Path, text: str, message: str) -> None:
    (tmp_path / "x.json").write_text(text)
    with pytest.raises(InvalidSpec, match=message):
        read_kubernetes(tmp_path / "x.json")


def test_a_yaml_file_is_a_scenario_or_an_inventory(tmp_path: Path) -> None:
    (tmp_path / "rejoin.yml").write_text("services:\n  web: {replicas: 3}\n")
    (tmp_path / "cluster.yaml").write_text("items:\n- kind: Node\n  metadata: {name: n1}\n")
    files = [str(tmp_path / "rejoin.yml"), str(tmp_path / "cluster.yaml"), "kubernetes:x.yaml", "missing.yml", "x.json"]
    assert [is_scenario(file) for file in files] == [True, False, False, True, False]


def test_what_may_keep_a_pod_on_some_nodes_has_a_note(tmp_path: Path) -> None:
    """Replicas stay one service, although each has volumes and claims of its own."""
    pods = [
        a_pod(
            "StatefulSet db",
            resourceClaims=[{"name": "gpu", "resourceClaimName": f"gpu-{number}"}],
            volumes=[{"name": f"token-{number}"}, {"name": "v", "persistentVolumeClaim": {"claimName": f"v-{number}"}}],
        )
        for number in range(3)
    ]
    trace = imported(tmp_path, a_kube_node("n1"), *pods, a_pod("alone", volumes=[{"name": "v", "emptyDir": {}}]))
    assert numbers(trace) == {"db": 3, "alone-x": 1}
    start = "pods whose first node is chosen without regard to their"
    assert trace.about["notes"] == [
        f"{start} claimed devices (resourceClaims): 3",
        f"{start} persistent volumes: 3",
    ]


def test_all_else_that_is_not_modelled_has_a_note(tmp_path: Path) -> None:
    by_team = term(app="db") | {"namespaceSelector": {"matchLabels": {"team": "x"}}}
    objects = a_kube_node("n1"), a_pod("ReplicaSet web", affinity=apart(by_team), workloadRef={})
    notes = [
        "pods with terms about labels of namespaces, which are not among the objects "
        "(add them with kubectl get nodes,pods,namespaces -A -o json): 1",
        "pods whose field spec.workloadRef is left out, since Kubernetes 1.34 does not have it: 1",
        "nodes that are in no domain of the terms by kubernetes.io/hostname, since they lack that label: 1",
    ]
    assert imported(tmp_path, *objects).about["notes"] == notes
    assert imported(tmp_path, *objects, {"kind": "Namespace", "metadata": {"name": "a"}}).about["notes"] == notes[1:]


def test_the_rules_survive_tables_of_a_trace(tmp_path: Path) -> None:
    """The DaemonSet is absent from so many nodes that its label is longer than the usual limit of a cell."""
    names = [f"{number:0200}" for number in range(700)]
    pods = a_pod("DaemonSet logs", names[1]), a_pod("ReplicaSet web", nodeSelector={"a/b": ""})
    trace = imported(tmp_path, *(a_kube_node(name, labels={"a/b": name.strip("0")}) for name in names), *pods)
    write_csv(trace, tmp_path / "tables")
    again = read_csv(tmp_path / "tables", TableSettings())
    assert [allowed_machines(again, kind) for kind in again.kinds] == [[names[1]], [names[0]]]


# Docker


def a_docker_node(name: str, availability: str = "active") -> dict[str, Any]:
    resources = {"NanoCPUs": 4 * 10**9, "MemoryBytes": 8 * GIB}
    return {
        "ID": f"id-{name}",
        "Spec": {"Role": "worker", "Availability": availability, "Labels": {"zone": "a"}},
        "Description": {"Hostname": name, "Resources": resources},
        "Status": {"State": "ready"},
    }


def a_docker_service(name: str, mode: dict[str, Any]) -> dict[str, Any]:
    return {
        "ID": f"id-{name}",
        "CreatedAt": "2026-01-01T00:00:00Z",
        "Spec": {"Name": name, "Mode": mode, "TaskTemplate": {}},
    }


def test_docker_inspect(tmp_path: Path) -> None:
    """Nodes and services may be in one file, as `>>` leaves them."""
    nodes = [a_docker_node("n1"), a_docker_node("n2"), a_docker_node("n3", "drain")]
    services = [a_docker_service("web", {"Replicated": {"Replicas": 5}}), a_docker_service("logs", {"Global": {}})]
    (tmp_path / "all.json").write_text(json.dumps(nodes, indent=4) + "\n" + json.dumps(services, indent=4))
    trace = read_docker(tmp_path / "all.json")
    assert numbers(trace) == {"logs": 2, "web": 5}
    assert [machine.name for machine in trace.machines] == ["n1", "n2", "n3"]
    assert [(event.machine, event.event) for event in trace.events] == [(2, "stop")]


def test_short_lists_of_docker_have_no_sizes(tmp_path: Path) -> None:
    (tmp_path / "ls.json").write_text('{"Availability":"Active","Hostname":"n1","ID":"x","Status":"Ready"}\n')
    with pytest.raises(InvalidSpec, match=r"without their sizes, wanted: the output of docker node inspect \$\("):
        read_docker(tmp_path / "ls.json")


#: {reason: (change of the service, change of a node that it excludes)}
EXCLUDING: dict[str, tuple[dict[str, Any], dict[str, Any]]] = {
    "role": ({"Constraints": ["Node.Role == worker"]}, {"Spec": {"Role": "manager", "Availability": "active"}}),
    "label": (
        {"Constraints": ["node.labels.zone != b"]},
        {"Spec": {"Role": "worker", "Availability": "active", "Labels": {"zone": "b"}}},
    ),
    "id": ({"Constraints": ["node.id != id-n3"]}, {}),
    "name": ({"Constraints": ["node.hostname != n3"]}, {}),
    "address": ({"Constraints": ["node.ip == 10.1.0.0/16"]}, {"Status": {"State": "ready", "Addr": "10.2.0.3"}}),
    "engine": (
        {"Constraints": ["engine.labels.disk == ssd"]},
        {"Description": {"Hostname": "n3", "Engine": {"Labels": {}}}},
    ),
    "platform": (
        {"Platforms": [{"OS": "linux", "Architecture": "arm64"}, {"OS": "linux", "Architecture": "amd64"}]},
        {"Description": {"Hostname": "n3", "Platform": {"OS": "windows", "Architecture": "x86_64"}}},
    ),
    "drained": ({}, {"Spec": {"Role": "worker", "Availability": "drain"}}),
    "down": ({}, {"Status": {"State": "down"}}),
}


@pytest.mark.parametrize("mode", ["Global", "GlobalJob"])
@pytest.mark.parametrize(("placement", "change"), EXCLUDING.values(), ids=EXCLUDING)
def test_a_global_service_has_tasks_on_suitable_nodes_alone(
    placement: dict[str, Any], change: dict[str, Any], mode: str, tmp_path: Path
) -> None:
    """Each condition of the live scheduler also holds in a simulation: two nodes have a task, none is pending."""
    nodes = [a_docker_node(f"n{number}") for number in (1, 2, 3)]
    for node in nodes:
        node["Status"]["Addr"] = "10.1.0.1"
        node["Description"]["Engine"] = {"Labels": {"disk": "ssd"}}
        node["Description"]["Platform"] = {"OS": "linux", "Architecture": "x86_64"}
    nodes[2] |= change
    agent = a_docker_service("agent", {mode: {}})
    agent["Spec"]["TaskTemplate"] = {"Placement": placement}
    (tmp_path / "all.json").write_text(json.dumps([*nodes, agent]))
    trace = read_docker(tmp_path / "all.json")
    assert numbers(trace) == {"agent": 2}
    stopped = {event.machine for event in trace.events}
    constraints = Constraints.parse(trace.kinds[0].constraints)
    suitable = [
        machine.name
        for place, machine in enumerate(trace.machines)
        if place not in stopped and constraints.match(node_of(machine, NodeId(machine.name)))
    ]
    assert suitable == ["n1", "n2"]


def test_a_driver_that_a_node_lacks_excludes_it(tmp_path: Path) -> None:
    nodes = [a_docker_node("n1"), a_docker_node("n2")]
    for node, driver in zip(nodes, ("gelf", "local"), strict=True):
        node["Description"]["Engine"] = {"Plugins": [{"Type": "Log", "Name": driver}]}
    agent = a_docker_service("agent", {"Global": {}})
    agent["Spec"]["TaskTemplate"] = {"LogDriver": {"Name": "gelf"}}
    (tmp_path / "all.json").write_text(json.dumps([*nodes, agent]))
    trace = read_docker(tmp_path / "all.json")
    assert numbers(trace) == {"agent": 1}
    assert [machine.labels for machine in trace.machines] == [
        {"zone": "a"},
        {"zone": "a", "driver.Log-gelf": "missing"},
    ]


def test_host_ports_and_jobs_of_docker(tmp_path: Path) -> None:
    """Two tasks with one host port need two nodes; a job has no more tasks than runs to complete."""
    proxy = a_docker_service("proxy", {"Replicated": {"Replicas": 2}})
    proxy["Spec"]["EndpointSpec"] = {"Ports": [{"TargetPort": 80, "PublishedPort": 80, "PublishMode": "host"}]}
    proxy["Spec"]["TaskTemplate"] = {"Placement": {"Preferences": [{"Spread": {"SpreadDescriptor": "node.labels.a"}}]}}
    job = a_docker_service("job", {"ReplicatedJob": {"MaxConcurrent": 5, "TotalCompletions": 3}})
    (tmp_path / "all.json").write_text(json.dumps([a_docker_node("n1"), proxy, job]))
    trace = read_docker(tmp_path / "all.json")
    assert numbers(trace) == {"job": 3, "proxy": 2}
    assert {kind.name: kind.max_replicas for kind in trace.kinds} == {"job": 0, "proxy": 1}
    assert sum(bool(kind.rules and kind.rules.task.placement.preferences) for kind in trace.kinds) == 1


@pytest.mark.parametrize("uids", [True, False], ids=["uid", "no uid"])
def test_an_object_in_several_files_counts_once(uids: bool, tmp_path: Path) -> None:
    """A dump may have each kind in a file of its own, everything in another one, and a compressed copy."""
    pods = [a_pod("ReplicaSet web", "n1") for _ in range(2)]
    nodes = [a_kube_node("n1"), a_kube_node("n2")]
    other = {"kind": "ConfigMap", "metadata": {"name": "n1"}}
    for number, item in enumerate([*nodes, *pods, other]):
        if item in pods:
            item["metadata"]["name"] = f"web-{number}"
        item["metadata"] |= {"uid": f"u{number}"} if uids else {}
    apart = a_pod("alone")
    apart["metadata"] |= {"name": "web-2", "namespace": "other"}
    files = {"all.json": [*nodes, *pods, other], "nodes.json": nodes, "pods.yaml": [*pods, apart], "z.json": [other]}
    for name, items in files.items():
        (tmp_path / name).write_text(json.dumps({"kind": "List", "items": items}))
    (tmp_path / "all.json.gz").write_bytes(gzip.compress((tmp_path / "all.json").read_bytes()))
    trace = read_kubernetes(tmp_path)
    assert [machine.name for machine in trace.machines] == ["n1", "n2"]
    assert numbers(trace) == {"web": 2, "other_web-2": 1}
    assert trace.about["notes"][:2] == [
        f"{tmp_path}: other kinds are passed over: 1 ConfigMap",
        f"{tmp_path}: objects left out that are there more than once: 10",
    ]


def test_an_object_of_docker_counts_once(tmp_path: Path) -> None:
    """`docker inspect` may have run twice, into one file or several."""
    objects = [a_docker_node("n1"), a_docker_service("web", {"Replicated": {"Replicas": 2}})]
    (tmp_path / "a.json").write_text(json.dumps(objects) * 2)
    (tmp_path / "b.json").write_text(json.dumps(objects[:1]))
    trace = read_docker(tmp_path)
    assert (len(trace.machines), numbers(trace)) == (1, {"web": 2})
    assert trace.about["notes"] == [f"{tmp_path}: objects left out that are there more than once: 3"]


OTHER_MACHINES = "2x8cpu/32GiB", "2x8cpu/32GiB@kubernetes.io.os=windows"


def test_tasks_that_need_an_ordinary_node_fit_on_other_machines(tmp_path: Path) -> None:
    """Each real node has these labels and attributes, so made-up machines have them, unless they say otherwise."""
    linux = [{"key": "beta.kubernetes.io/os", "operator": "In", "values": ["linux"]}]
    terms = {"nodeSelectorTerms": [{"matchExpressions": linux}]}
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}
    pods = [
        a_pod("ReplicaSet dns", nodeSelector={"kubernetes.io/os": "linux", "kubernetes.io/arch": "amd64"}),
        a_pod("ReplicaSet proxy", affinity=affinity),
        a_pod("ReplicaSet fast", nodeSelector={"disk": "ssd"}),
    ]
    (tmp_path / "pods.json").write_text(json.dumps({"kind": "List", "items": pods}))
    agent, leader = (a_docker_service(name, {"Replicated": {"Replicas": 1}}) for name in ("agent", "leader"))
    agent["Spec"]["TaskTemplate"] = {"Placement": {"Constraints": ["node.role==worker", "node.platform.os == linux"]}}
    leader["Spec"]["TaskTemplate"] = {"Placement": {"Constraints": ["node.role==manager"]}}
    (tmp_path / "services.json").write_text(json.dumps([agent, leader]))
    refused = {
        (file, machines): " ".join(
            simulate(Run(workload=str(tmp_path / file), strategy="spread", cluster=machines, metrics=("tasks",))).notes
        )
        for file in ("pods.json", "services.json")
        for machines in OTHER_MACHINES
    }
    usual, windows = (refused["pods.json", machines] for machines in OTHER_MACHINES)
    assert usual.count(" on no machine") == 1
    assert "1 task of fast fits on no machine" in usual
    assert "no machine meets node.labels.disk == ssd" in usual
    assert "@disk=ssd" in usual
    assert "1 task of dns fits on no machine" in windows
    services = refused["services.json", OTHER_MACHINES[0]]
    assert services.count(" on no machine") == 1
    assert "no machine meets node.labels.node.role == manager" in services


@pytest.mark.parametrize("namespaces", [1, 25])
@pytest.mark.parametrize("ending", ["json", "yaml"])
def test_a_dump_has_the_pods_of_all_namespaces(tmp_path: Path, ending: str, namespaces: int) -> None:
    def write(name: str, kind: str, *items: object) -> None:
        path, document = tmp_path / f"{name}.{ending}", {"items": list(items), "kind": f"{kind}List"}
        path.parent.mkdir(exist_ok=True)
        path.write_text(json.dumps(document) if ending == "json" else yaml.safe_dump(document).replace("'='", "="))

    write("nodes", "Node", {"metadata": {"name": "n1"}})
    for name in (f"app-{number}" for number in range(namespaces)):
        write(f"{name}/daemonsets", "DaemonSet")
        spec = {"containers": [{"name": "web", "args": ["="]}]}
        write(f"{name}/pods", "Pod", {"metadata": {"name": "web", "namespace": name}, "spec": spec})
    trace = open_trace(str(tmp_path))
    assert (len(trace), len(trace.machines)) == (namespaces, 1)


@pytest.mark.parametrize(("offers", "has_note"), [([""], True), (["", "a.io/gpu=1"], False), ([], False)])
def test_a_resource_that_no_node_lists_has_a_note(tmp_path: Path, offers: list[str], has_note: bool) -> None:
    nodes = [a_kube_node(f"n{at}", more=more) for at, more in enumerate(offers)]
    trace = imported(tmp_path, *nodes, a_pod("train", requests="a.io/gpu=1"))
    assert ("does not model a.io/gpu if a DeviceClass" in str(trace.about.get("notes"))) == has_note
