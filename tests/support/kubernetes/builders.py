"""Nodes, pods and Deployments as the API server takes them."""

GATE = "swarmlab.io/placement"
ZONE = "topology.kubernetes.io/zone"


def node(
    name: str,
    cpu: object = 4,
    memory: str = "16Gi",
    labels: dict | None = None,
    resources: dict | None = None,
    **spec: object,
) -> dict:
    """Return a node that is Ready. `resources` are further allocatable ones; `spec` may have `taints`."""
    room = {"cpu": str(cpu), "memory": memory, "pods": "110"} | {key: str(n) for key, n in (resources or {}).items()}
    usual = {"kubernetes.io/hostname": name, "kubernetes.io/os": "linux", "kubernetes.io/arch": "amd64"}
    return {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": name, "labels": usual | (labels or {})},
        "spec": spec,
        "status": {
            "capacity": room,
            "allocatable": room,
            "conditions": [{"type": "Ready", "status": "True"}],
            "nodeInfo": {"kubeletVersion": "v1.34.3", "operatingSystem": "linux", "architecture": "amd64"},
        },
    }


def pod(
    name: str,
    cpu: object = "100m",
    memory: str = "64Mi",
    labels: dict | None = None,
    *,
    namespace: str = "default",
    gated: bool = False,
    annotations: dict | None = None,
    resources: dict | None = None,
    **spec: object,
) -> dict:
    """Return a pod with one container. `spec` has fields as Kubernetes spells them: `schedulerName="swarmlab"`."""
    limits = {key: str(count) for key, count in (resources or {}).items()}
    needs = {"requests": {"cpu": str(cpu), "memory": memory, **limits}, "limits": limits}
    gates = {"schedulingGates": [{"name": GATE}]} if gated else {}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "namespace": namespace, "labels": labels or {}, "annotations": annotations or {}},
        "spec": {"containers": [{"name": "main", "image": "app:1", "resources": needs}], **gates, **spec},
    }


def deployment(name: str, replicas: int = 1, labels: dict | None = None, **fields: object) -> dict:
    """Return a Deployment that selects `app=NAME`. `labels` and `fields` describe its pods, as for `pod`."""
    template = pod(name, labels={"app": name, **(labels or {})}, **fields)
    metadata = template["metadata"]
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": metadata.pop("name"), "namespace": metadata.pop("namespace")},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": {"app": name}},
            "template": {"metadata": metadata, "spec": template["spec"]},
        },
    }


def is_ready(found: dict) -> bool:
    """Return whether a pod or a node has the condition Ready."""
    conditions = found.get("status", {}).get("conditions", ())
    return any(each["type"] == "Ready" and each["status"] == "True" for each in conditions)
