"""GPUs that schedulers fill when the pods of openb arrive in one order, until they request all GPUs.

Kubernetes has no shares of a GPU, so a share counts as a whole one.
"""

import random
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import msgspec

from swarmlab import api
from swarmlab.edges.kubernetes.local_plane import SCHEDULER
from swarmlab.laboratory.traces.formats.openb import OpenbTask, read_machines, read_tasks
from swarmlab.studies.bench.cluster import ProgressCallback
from swarmlab.studies.bench.kubernetes.control_plane import SWARMLAB, BenchPlane
from swarmlab.studies.bench.kubernetes.manifests import GPU, NAMESPACE, PLAIN, Manifest, format_time, make_node
from swarmlab.studies.bench.kubernetes.placing import BINDING
from swarmlab.studies.bench.kubernetes.pod_watch import PodWatch
from swarmlab.studies.bench.kubernetes.rule_check import count_broken_rules

_RESOURCES = [{"name": name, "weight": 1} for name in ("cpu", "memory")]
_MOST_ALLOCATED = {"type": "MostAllocated", "resources": [*_RESOURCES, {"name": GPU, "weight": 15}]}
_BALANCE = "NodeResourcesBalancedAllocation"
#: The best known profile for these data. Without the GPUs in the balance, it leaves some on nodes without free CPUs.
_PACKING = {
    "percentageOfNodesToScore": 100,
    "plugins": {"score": {"enabled": [{"name": _BALANCE, "weight": 2}]}},
    "pluginConfig": [
        {"name": "NodeResourcesFit", "args": {"scoringStrategy": _MOST_ALLOCATED}},
        {"name": _BALANCE, "args": {"resources": [*_RESOURCES, {"name": GPU, "weight": 1}]}},
    ],
}
#: {name: profile of kube-scheduler}
_PROFILES: dict[str, Manifest] = {SCHEDULER: {}, "packing": _PACKING}
OPENB_SCHEDULERS = (*_PROFILES, BINDING)
#: Most pods that wait for a decision. No scheduler sees further ahead, or can change the order by more.
WINDOW_PODS = 64


class OpenbBench(api.Value, frozen=True, kw_only=True):
    """Settings of the benchmark."""

    #: Number of machines, taken evenly from the list; 0: all.
    nodes: int = 0
    schedulers: tuple[str, ...] = OPENB_SCHEDULERS
    strategy: str = "offers"
    #: Seed of the first order, and the number of orders.
    seed: int = 0
    rounds: int = 1


async def openb_bench(bench: OpenbBench, programs: Path, data: Path, progress: ProgressCallback) -> dict[str, Any]:
    """Fill a new cluster with each scheduler, for each order. `data` is the folder of openb.

    Raises:
        InvalidSpec: The data have no GPUs.
        StateError: A program ended, or a scheduler decided no more.
    """
    nodes = _read_nodes(data / "openb_node_list_gpu_node.csv", bench.nodes)
    tasks, _ = read_tasks(data / "openb_pod_list_default.csv")
    gpus = sum(int(node["status"]["allocatable"][GPU]) for node in nodes)
    if not gpus or not any(task.gpus for task in tasks):
        raise api.InvalidSpec(f"{data}: no task or no machine has GPUs, wanted: both")
    turns = []
    for seed in range(bench.seed, bench.seed + bench.rounds):
        arrivals = draw_order(tasks, gpus, seed)
        pods = {f"p{number:05}": task for number, task in enumerate(arrivals)}
        manifests = [_to_pod(name, task) for name, task in pods.items()]
        for scheduler in bench.schedulers:
            node_of, cpu_seconds = await _place(programs, nodes, manifests, scheduler, bench.strategy)
            filled = round(100 * sum(pods[name].gpus for name in node_of) / gpus, 2)
            progress(f"order {seed}, {scheduler}: {filled:g} % of {gpus} GPUs")
            counts = {"pods": len(pods), "bound_pods": len(node_of), "filled_gpus_percent": filled}
            broken = count_broken_rules(nodes, manifests, node_of, PLAIN)
            turns.append(
                {"seed": seed, "scheduler": scheduler, **counts, "broken_rules": broken, "cpu_seconds": cpu_seconds}
            )
    return {**msgspec.structs.asdict(bench), "nodes": len(nodes), "gpus": gpus, "turns": turns}


def draw_order(tasks: Sequence[OpenbTask], gpus: int, seed: int) -> list[OpenbTask]:
    """Return tasks in a random order, up to the one with which they request this many GPUs."""
    rng, order = random.Random(seed), list(tasks)
    found: list[OpenbTask] = []
    while gpus > 0:
        if len(found) % len(order) == 0:
            rng.shuffle(order)
        found.append(order[len(found) % len(order)])
        gpus -= found[-1].gpus
    return found


def _read_nodes(path: Path, count: int) -> list[Manifest]:
    machines, _ = read_machines(path)
    count, now = min(count or len(machines), len(machines)), format_time(time.time())
    nodes = []
    for number in range(count):
        machine = machines[number * len(machines) // count]
        has = machine.resources
        room = {"cpu": f"{has.nano_cpus // 10**6}m", "memory": f"{has.memory_bytes >> 20}Mi"}
        nodes.append(make_node(machine.name, room | {GPU: str(len(has.generic))}, {}, now))
    return nodes


def _to_pod(name: str, task: OpenbTask) -> Manifest:
    gpus = {GPU: str(task.gpus)} if task.gpus else {}
    requests = {"cpu": f"{task.cpu_milli}m", "memory": f"{task.memory_mib}Mi", **gpus}
    container = {"name": "main", "image": "registry.example/app:1", "resources": {"requests": requests, "limits": gpus}}
    return {"metadata": {"name": name}, "spec": {"schedulerName": SWARMLAB, "containers": [container]}}


async def _place(
    programs: Path, nodes: Sequence[Manifest], pods: Sequence[Manifest], scheduler: str, strategy: str
) -> tuple[dict[str, str], dict[str, float]]:
    """Create the pods one after the other. Return {pod: node} of the bound ones, and the processor times."""
    async with BenchPlane(programs, nodes) as plane, PodWatch(plane) as watch:
        before = plane.read_cpu_seconds()
        if scheduler == BINDING:
            plane.start_swarmlab("--strategy", strategy)
        else:  # Under this name, it takes the very same pods.
            plane.start_program(SCHEDULER, config={"profiles": [{"schedulerName": SWARMLAB, **_PROFILES[scheduler]}]})
        for number, pod in enumerate(pods):
            # The first pod waits alone: a scheduler that starts may list the waiting pods in any order.
            await watch.wait_for_decisions(max(min(number, 1), number + 1 - WINDOW_PODS))
            await plane.client.request("POST", f"/api/v1/namespaces/{NAMESPACE}/pods", msgspec.json.encode(pod))
        await watch.wait_for_decisions(len(pods))
        return watch.node_of, plane.cpu_seconds_since(before)
