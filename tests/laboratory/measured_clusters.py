"""Files as the owner of a cluster exports them, for tests of what swarmlab makes of them."""

import json
from pathlib import Path

from swarmlab.laboratory.experiment.platforms.rollout_plan import plan_rollouts
from swarmlab.laboratory.traces.sources import open_trace

T0, MIB = 1772442000, 1 << 20
HEADER = "NAME   CPU %   MEM USAGE / LIMIT\n"


def write_log(file, containers, minutes=range(3), seconds=0):
    """Write a log of `docker stats`. `containers` is {name: CPUs}, or a function of the minute that returns that."""
    text = ""
    for minute in minutes:
        now = containers(minute) if callable(containers) else containers
        rows = "".join(f"{name}   {100 * cpus:.2f}%   10MiB / 4GiB\n" for name, cpus in now.items())
        text += f"{T0 + seconds + 60 * minute}\n{HEADER}{rows}"
    Path(file).parent.mkdir(exist_ok=True)
    Path(file).write_text(text)


def replicas(service, slots, cpus=0.6):
    return {f"{service}.{slot}.k{slot}x": cpus for slot in slots}


def write_answer(file, *series):
    """Write an answer of Prometheus for (labels, {minute: value})."""
    result = [
        {"metric": labels, "values": [[T0 + 60 * minute, str(value)] for minute, value in values.items()]}
        for labels, values in series
    ]
    Path(file).write_text(json.dumps({"data": {"resultType": "matrix", "result": result}}))


def to_node(name, cpus=2, **spec):
    status = {"allocatable": {"cpu": str(cpus), "memory": "4Gi", "pods": "110", "nvidia.com/gpu": "1"}}
    metadata = {"name": name, "labels": {"kubernetes.io/hostname": name}}
    return {"kind": "Node", "metadata": metadata, "spec": spec, "status": status}


def to_pod(name, node, owner="web-5d8f7c9b6", **requests):
    owners = [{"kind": "ReplicaSet", "name": owner, "controller": True}] if owner else []
    labels = {"pod-template-hash": owner.rpartition("-")[2]} if owner else {}
    container = {"name": "app", "image": "app", "resources": {"requests": {"cpu": "250m", **requests}}}
    return {
        "kind": "Pod",
        "metadata": {"name": name, "namespace": "default", "labels": labels, "ownerReferences": owners},
        "spec": {"nodeName": node, "containers": [container]},
        "status": {"phase": "Running" if node else "Pending"},
    }


def list_rollouts(workload="app.json"):
    """Return the Deployments that get the gate if single replicas may move."""
    return list(plan_rollouts(open_trace(workload), {"allow": "one-replica"}).rollouts)


def write_inventory(file, *objects):
    Path(file).write_text(json.dumps({"kind": "List", "items": objects}))
