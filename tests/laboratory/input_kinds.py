"""A small input of each kind that `ab` reads."""

import json
from pathlib import Path

from laboratory.measured_clusters import replicas, to_node, to_pod, write_inventory, write_log
from support.kubernetes.builders import deployment

_FAILURES, _NODES = "| failures:mtbf=10m,mttr=2m,span=10m", "3x4cpu/8GiB"
#: {kind: (workload, cluster)}
INPUTS = {
    "scenario": ("rejoin.yml", ""),
    "generator": (f"services:count=3,replicas=choice:2:4,cpu=choice:0.5:1 {_FAILURES}", _NODES),
    "jobs": ("poisson:rate=1/m,tasks=8,cpu=2,lifetime=5m | jobs", "1x4cpu/64GiB"),
    "table": ("tasks.csv", _NODES),
    "stack": (f"shop.yml {_FAILURES}", _NODES),
    "usage": ("shop.yml + stats", _NODES),
    "manifests": (f"app.json {_FAILURES}", _NODES),
    "swarm export": ("swarm.json", ""),
    "kubernetes export": ("cluster.json", ""),
}
_FILES = {
    "rejoin.yml": """\
description: A node fails and returns.
nodes: [{name: w, count: 3}]
services: {web: {replicas: 3}}
events: [{at: 5s, stop: w3}, {at: 30s, start: w3}]
until: 80s
""",
    "shop.yml": """\
services:
  web: {image: app, deploy: {replicas: 4, resources: {reservations: {memory: 200M}}}}
  search: {image: app, deploy: {resources: {reservations: {memory: 3G}}}}
  api: {image: app, deploy: {replicas: 2, resources: {reservations: {memory: 1G}}}}
""",
    "tasks.csv": "arrival,service,count,cpus,memory\n0,web,3,1,1GiB\n40,db,2,2,1GiB\n",
    "roomy.py": """\
from swarmlab.plugin import hookimpl
@hookimpl
def swarmlab_score(node):
    return node.free_memory_gib
""",
}


def write_inputs() -> None:
    """Write the files of `INPUTS`, and the plugin roomy.py, into the working directory."""
    for name, text in _FILES.items():
        Path(name).write_text(text)
    write_log("stats/node-1.log", replicas("shop_web", range(1, 5), cpus=0.9))
    write_log("stats/node-2.log", replicas("shop_api", (1, 2)) | replicas("shop_search", (1,)))
    write_inventory("app.json", deployment("web", 4), deployment("api", 2))
    pods = [to_pod(f"web-{number}", "a") for number in range(4)]
    write_inventory("cluster.json", *map(to_node, "abc"), *pods, deployment("web", 4))
    spec = {"Name": "web", "Mode": {"Replicated": {"Replicas": 4}}, "TaskTemplate": {}}
    service = {"ID": "web", "CreatedAt": "2026-01-01T00:00:00Z", "Spec": spec}
    Path("swarm.json").write_text(json.dumps([*map(_to_swarm_node, "abc"), service, *map(_to_task, range(1, 5))]))


def _to_swarm_node(name):
    return {
        "ID": name,
        "Spec": {"Role": "worker", "Availability": "active"},
        "Description": {"Hostname": name, "Resources": {"NanoCPUs": 4 * 10**9, "MemoryBytes": 8 << 30}},
        "Status": {"State": "ready"},
    }


def _to_task(slot):
    state = {"DesiredState": "running", "Status": {"State": "running"}}
    return {"ID": f"web{slot}", "ServiceID": "web", "NodeID": "a", "Slot": slot, "Spec": {}, **state}
