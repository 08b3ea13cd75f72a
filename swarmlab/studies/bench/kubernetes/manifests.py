"""Synthetic nodes, workloads and pods, as an API server stores them, with the sizes that they have in real clusters."""

import json
import random
import time
import uuid
from collections.abc import Iterator, Mapping
from typing import Any

Manifest = dict[str, Any]

NAMESPACE = "default"
HOSTNAME, ZONE, GPU = "kubernetes.io/hostname", "topology.kubernetes.io/zone", "nvidia.com/gpu"
ZONES = 10
#: Rules that all workloads of a cluster can have.
PLAIN, SPREAD, ANTI_AFFINITY = RULES = ("plain", "spread", "anti-affinity")
#: Images in the status of a node; a kubelet reports up to 50.
_IMAGES = 20
#: {list: the field that identifies its items in `managedFields`}; other lists are atomic.
_LIST_KEYS = {"containers": "name", "env": "name", "conditions": "type", "ownerReferences": "uid"}


def format_time(seconds: float) -> str:
    """Return seconds since 1970 as Kubernetes writes a time."""
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(seconds))


def make_node(name: str, room: Mapping[str, str], labels: Mapping[str, str], now: str) -> Manifest:
    """Return a ready node with this allocatable room."""
    resources = {"pods": "110", **room}
    images = [
        {"names": [f"registry.example/base-{n}@sha256:{n:064x}", f"registry.example/base-{n}:1"], "sizeBytes": 10**8}
        for n in range(_IMAGES)
    ]
    info = {"kubeletVersion": "v1.34.0", "operatingSystem": "linux", "architecture": "amd64"}
    usual = {HOSTNAME: name, "kubernetes.io/os": "linux", "kubernetes.io/arch": "amd64"}
    status = {"capacity": resources, "allocatable": resources, "nodeInfo": info, "images": images}
    conditions = [condition | {"lastTransitionTime": now} for condition in make_node_conditions(now)]
    parts = {"spec": {}, "status": status | {"conditions": conditions}}
    return _stored("v1", "Node", {"name": name, "labels": usual | dict(labels)}, parts, now)


def make_node_conditions(now: str) -> list[Manifest]:
    """Return the conditions that a healthy kubelet reports."""
    states = {"MemoryPressure": "False", "DiskPressure": "False", "PIDPressure": "False", "Ready": "True"}
    return [{"type": kind, "status": state, "lastHeartbeatTime": now} for kind, state in states.items()]


def make_nodes(count: int, now: str) -> list[Manifest]:
    """Return nodes of 8, 16 and 32 CPUs in turn, in `ZONES` zones."""
    sizes = [{"cpu": str(cpus), "memory": f"{4 * cpus}Gi"} for cpus in (8, 16, 32)]
    return [make_node(node_name(n), sizes[n % 3], {ZONE: f"z{n % ZONES}"}, now) for n in range(count)]


def node_name(number: int) -> str:
    """Return the name of a node of `make_nodes`."""
    return f"n{number:05}"


def make_workloads(count: int, pods: int, rule: str, opt_in: Manifest, now: str) -> Iterator[Manifest]:
    """Yield Deployments of different sizes with their ReplicaSets and waiting pods. `opt_in` adds to each spec."""
    rng = random.Random(0)
    for number in range(count):
        name, replicas = f"w{number:04}", pods * (number + 1) // count - pods * number // count
        requests = {"cpu": f"{rng.randint(100, 2000)}m", "memory": f"{rng.randint(128, 8000)}Mi"}
        own, hashed = {"app": name}, {"app": name, "pod-template-hash": "5d9c7b"}
        spec = make_pod_spec({"requests": requests}) | _rule_fields(rule, own) | opt_in
        deployment = _controller("Deployment", {"name": name, "labels": own}, replicas, spec, now)
        owned = {"name": f"{name}-5d9c7b", "labels": hashed, "ownerReferences": _owned_by(deployment)}
        replica_set = _controller("ReplicaSet", owned, replicas, spec, now)
        yield from (deployment, replica_set)
        parts = {"spec": spec, "status": {"phase": "Pending", "qosClass": "Burstable"}}
        shared = {"namespace": NAMESPACE, "labels": hashed, "ownerReferences": _owned_by(replica_set)}
        for replica in range(replicas):
            yield _stored("v1", "Pod", {"name": f"{name}-5d9c7b-{replica:05}", **shared}, parts, now)


def make_pod_spec(resources: Manifest) -> Manifest:
    """Return the spec of a pod with one container, with the fields that admission adds."""
    container = {
        "name": "main",
        "image": "registry.example/app:1",
        "env": [{"name": f"SETTING_{number}", "value": f"value-{number}"} for number in range(5)],
        "resources": resources,
    }
    tolerations = [
        {"key": f"node.kubernetes.io/{key}", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300}
        for key in ("not-ready", "unreachable")
    ]
    return {"containers": [container], "tolerations": tolerations, "priority": 0}


def to_running(pod: Manifest, node: str, now: str) -> Manifest:
    """Return the pod as it is when it is ready on this node."""
    kinds = ("PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled")
    container = {
        "name": "main",
        "image": "registry.example/app:1",
        "imageID": f"registry.example/app@sha256:{1:064x}",
        "containerID": f"containerd://{pod['metadata']['uid'].replace('-', '') * 2}",
        "ready": True,
        "started": True,
        "state": {"running": {"startedAt": now}},
    }
    status = pod["status"] | {
        "phase": "Running",
        "startTime": now,
        "conditions": [{"type": kind, "status": "True", "lastTransitionTime": now} for kind in kinds],
        "containerStatuses": [container],
    }
    managed = [*pod["metadata"]["managedFields"], _managed_fields("v1", "kubelet", {"status": status}, now)]
    metadata = pod["metadata"] | {"managedFields": managed}
    return pod | {"metadata": metadata, "spec": pod["spec"] | {"nodeName": node}, "status": status}


def _rule_fields(rule: str, labels: Mapping[str, str]) -> Manifest:
    own = {"labelSelector": {"matchLabels": labels}}
    if rule == SPREAD:
        hard = {"topologyKey": ZONE, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
        return {"topologySpreadConstraints": [own | hard]}
    if rule == ANTI_AFFINITY:
        terms = {"requiredDuringSchedulingIgnoredDuringExecution": [own | {"topologyKey": HOSTNAME}]}
        return {"affinity": {"podAntiAffinity": terms}}
    return {}


def _controller(kind: str, metadata: Manifest, replicas: int, pod_spec: Manifest, now: str) -> Manifest:
    labels = metadata["labels"]
    template = {"metadata": {"labels": labels}, "spec": pod_spec}
    spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}
    counts = dict.fromkeys(("replicas", "readyReplicas", "availableReplicas", "updatedReplicas"), replicas)
    parts = {"spec": spec, "status": counts | {"observedGeneration": 1}}
    return _stored("apps/v1", kind, metadata | {"namespace": NAMESPACE}, parts, now)


def _owned_by(owner: Manifest) -> list[Manifest]:
    names = {key: owner["metadata"][key] for key in ("name", "uid")}
    return [{"apiVersion": owner["apiVersion"], "kind": owner["kind"], **names, "controller": True}]


def _stored(version: str, kind: str, metadata: Manifest, parts: Manifest, now: str) -> Manifest:
    """Return an object with the metadata that the API server gives it at its creation."""
    written = {key: metadata[key] for key in ("labels", "ownerReferences") if key in metadata}
    given = {
        "uid": str(uuid.uuid5(uuid.NAMESPACE_URL, f"{kind}/{metadata['name']}")),
        "creationTimestamp": now,
        "generation": 1,
        "managedFields": [_managed_fields(version, "bench", {"metadata": written, "spec": parts["spec"]}, now)],
    }
    return {"apiVersion": version, "kind": kind, "metadata": metadata | given, **parts}


def _managed_fields(version: str, manager: str, fields: Manifest, now: str) -> Manifest:
    entry = {"manager": manager, "operation": "Update", "apiVersion": version, "time": now, "fieldsType": "FieldsV1"}
    return entry | {"fieldsV1": _field_set(fields)}


def _field_set(value: object, name: str = "") -> Manifest:
    if isinstance(value, dict):
        return {f"f:{key}": _field_set(inner, key) for key, inner in value.items()}
    if isinstance(value, list) and (key := _LIST_KEYS.get(name)):
        return {f'k:{{"{key}":{json.dumps(item[key])}}}': {".": {}, **_field_set(item)} for item in value}
    return {}
