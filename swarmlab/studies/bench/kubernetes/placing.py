"""Time and cost of placing waiting pods: by kube-scheduler, by swarmlab's bindings, and by its hints."""

import math
import os
import time
from pathlib import Path
from typing import Any

from msgspec.structs import asdict

from swarmlab import api
from swarmlab.edges.kubernetes.local_plane import SCHEDULER
from swarmlab.studies.bench.cluster import ProgressCallback
from swarmlab.studies.bench.kubernetes.control_plane import SWARMLAB, BenchPlane
from swarmlab.studies.bench.kubernetes.manifests import RULES, ZONES, Manifest, format_time, make_nodes, make_workloads
from swarmlab.studies.bench.kubernetes.pod_watch import PodWatch
from swarmlab.studies.bench.kubernetes.rule_check import count_broken_rules

BINDING, HINTS = "binding", "hints"
#: {who places: the fields with which a pod selects it}
PLACERS: dict[str, Manifest] = {
    SCHEDULER: {},
    BINDING: {"schedulerName": SWARMLAB},
    HINTS: {"schedulingGates": [{"name": "swarmlab.io/placement"}]},
}
#: All pods wait from the start, and none shall lose its gate before it has a hint.
_DEADLINE = "1h"
#: A pod requests at most 2 CPUs, and a node has 18 on average.
_PODS_PER_NODE = 7


class PlacingBench(api.Value, frozen=True, kw_only=True):
    """Settings of the benchmark."""

    nodes: int = 1000
    pods: int = 5000
    workloads: int = 50
    rules: tuple[str, ...] = RULES
    schedulers: tuple[str, ...] = tuple(PLACERS)
    strategy: str = "kube"
    rounds: int = 1

    @property
    def least_nodes(self) -> int:
        """Nodes that have room for all pods under each rule."""
        return max(ZONES, math.ceil(self.pods / _PODS_PER_NODE), math.ceil(1.5 * self.pods / self.workloads))


async def placing_bench(bench: PlacingBench, programs: Path, progress: ProgressCallback) -> dict[str, Any]:
    """Measure the schedulers in turns, each on a new control plane with the same objects.

    Raises:
        StateError: A program ended, or a scheduler left pods pending.
    """
    turns = []
    for rule in bench.rules * bench.rounds:
        for placer in bench.schedulers:
            found = await _measure(bench, programs, rule, placer)
            cpu = ", ".join(f"{name} {seconds:g}" for name, seconds in found["cpu_seconds"].items())
            progress(f"{rule}, {placer}: {found['pods_per_second']:g} pods a second; processor seconds: {cpu}")
            turns.append({"rule": rule, "scheduler": placer, **found})
    return {**asdict(bench), "turns": turns}


async def _measure(bench: PlacingBench, programs: Path, rule: str, placer: str) -> dict[str, Any]:
    now = format_time(time.time())
    nodes = make_nodes(bench.nodes, now)
    objects = list(make_workloads(bench.workloads, bench.pods, rule, PLACERS[placer], now))
    async with BenchPlane(programs, nodes + objects) as plane, PodWatch(plane) as watch:
        before, started = plane.read_cpu_seconds(), time.monotonic()
        if placer != BINDING:
            plane.start_program(SCHEDULER)
        if placer != SCHEDULER:
            plane.start_swarmlab("--strategy", bench.strategy, "--deadline", _DEADLINE)
        await watch.wait_for_decisions(bench.pods, only_bound=True)
        cpu_seconds = plane.cpu_seconds_since(before)
    pods = [found for found in objects if found["kind"] == "Pod"]
    followed = sum(watch.hint_of.get(pod) == node for pod, node in watch.node_of.items())
    return {
        "pods_per_second": round(bench.pods / (watch.last_at - started), 1),
        "seconds_to_first_pod": round(watch.first_at - started, 2),
        "seconds_to_last_pod": round(watch.last_at - started, 2),
        "cpu_seconds": cpu_seconds,
        "broken_rules": count_broken_rules(nodes, pods, watch.node_of, rule),
        "followed_hints_percent": round(100 * followed / bench.pods, 2) if placer == HINTS else None,
        "load": round(os.getloadavg()[0], 1),
    }
