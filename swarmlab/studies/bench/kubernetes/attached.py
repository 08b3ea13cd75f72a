"""Cost of following a large cluster: time to the first answer, memory, and processor time while nothing is placed."""

import asyncio
import time
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from typing import Any

import msgspec

from swarmlab import api
from swarmlab.edges.grpc.client import Client
from swarmlab.studies.bench.cluster import ProgressCallback
from swarmlab.studies.bench.kubernetes.control_plane import PATIENCE_SECONDS, SWARMLAB, BenchPlane
from swarmlab.studies.bench.kubernetes.manifests import (
    PLAIN,
    Manifest,
    format_time,
    make_node_conditions,
    make_nodes,
    make_workloads,
    node_name,
    to_running,
)
from swarmlab.studies.bench.process_usage import read_cpu_seconds, read_memory_bytes

#: A kubelet writes an unchanged status at this interval (`nodeStatusReportFrequency`). Between two, it renews a Lease,
#: which swarmlab does not follow.
HEARTBEAT_SECONDS = 300
#: Pause between the first answer and the measurement of the idle process.
_SETTLE_SECONDS = 5.0


class AttachedBench(api.Value, frozen=True, kw_only=True):
    """Settings of the benchmark."""

    nodes: int = 5000
    pods: int = 50_000
    workloads: int = 500
    strategy: str = "kube"
    idle_seconds: float = 60.0


async def attached_bench(bench: AttachedBench, programs: Path, progress: ProgressCallback) -> dict[str, Any]:
    """Attach to a cluster in which all pods run.

    Raises:
        StateError: A program ended, or swarmlab does not have all pods.
    """
    progress(f"starting a control plane with {bench.nodes} nodes and {bench.pods} pods")
    async with BenchPlane(programs, _make_cluster(bench)) as plane:
        started = time.monotonic()
        plane.start_swarmlab("--strategy", bench.strategy)

        async def is_listening() -> bool:
            return plane.socket.exists()

        await plane.wait_until(is_listening, "the start of swarmlab")
        async with Client(plane.socket, timeout=PATIENCE_SECONDS) as client:
            await client.status()
            seconds, pid = time.monotonic() - started, plane.pids[SWARMLAB]
            cpu_seconds = read_cpu_seconds(pid)
            progress(f"first answer after {seconds:.1f} s; watching the idle process for {bench.idle_seconds:g} s")
            await _send_heartbeats(plane, bench.nodes, min(_SETTLE_SECONDS, bench.idle_seconds))
            before, idle_since = read_cpu_seconds(pid), time.monotonic()
            heartbeats = await _send_heartbeats(plane, bench.nodes, bench.idle_seconds)
            share = (read_cpu_seconds(pid) - before) / (time.monotonic() - idle_since)
            memory, peak = read_memory_bytes(pid)
            plane.check_programs()
            statuses = await client.list_service_statuses([service.id for service in await client.list_services()])
    if (running := sum(status.running_tasks for status in statuses)) != bench.pods:
        raise api.StateError(f"swarmlab counts {running} running pods, wanted: {bench.pods}")
    return {
        **msgspec.structs.asdict(bench),
        "seconds_to_first_answer": round(seconds, 2),
        "cpu_seconds_to_first_answer": round(cpu_seconds, 2),
        "heartbeats": heartbeats,
        "idle_cpu_percent": round(100 * share, 2),
        "rss_bytes": memory,
        "peak_rss_bytes": peak,
    }


def _make_cluster(bench: AttachedBench) -> Iterator[Manifest]:
    now, numbers = format_time(time.time()), count()
    yield from make_nodes(bench.nodes, now)
    for found in make_workloads(bench.workloads, bench.pods, PLAIN, {}, now):
        yield to_running(found, node_name(next(numbers) % bench.nodes), now) if found["kind"] == "Pod" else found


async def _send_heartbeats(plane: BenchPlane, nodes: int, seconds: float) -> int:
    """Write the status of one node after the other for this time, as kubelets do. Return the number of writes."""
    started, writes = time.monotonic(), max(1, round(seconds * nodes / HEARTBEAT_SECONDS))
    for number in range(writes):
        # The API server drops a write that changes nothing, and times have whole seconds.
        patch = {"status": {"conditions": make_node_conditions(format_time(time.time() + 1))}}
        await plane.client.request(
            "PATCH",
            f"/api/v1/nodes/{node_name(number % nodes)}/status",
            msgspec.json.encode(patch),
            content_type="application/strategic-merge-patch+json",
        )
        await asyncio.sleep(started + seconds * (number + 1) / writes - time.monotonic())
    return writes
