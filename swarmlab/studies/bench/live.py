"""Benchmark of a live cluster: time from a new service to its running tasks, and CPU time when idle."""

import asyncio
import time
from typing import Any

from msgspec.structs import asdict

from swarmlab import api
from swarmlab.edges.scratch import scratch_directory
from swarmlab.studies.bench.cluster import BenchCluster, ProgressCallback, connect, idle_service
from swarmlab.studies.bench.processes import BenchProcesses, cpu_seconds

#: Default Raft tick of managers.
TICK_MS = 1000


class LiveBench(api.Value, frozen=True, kw_only=True):
    """Settings of the benchmark."""

    workers: int = 100
    #: Total number of tasks.
    tasks: int = 1000
    services: int = 1
    #: Number of processes for the workers.
    processes: int = 2
    #: Time for which the idle manager is measured.
    idle_seconds: float = 5.0


async def live_bench(bench: LiveBench, progress: ProgressCallback) -> dict[str, Any]:
    """Run the benchmark in separate processes.

    Raises:
        StateError: A process ended or did not start. The message has the last lines of its log.
        SwarmlabError: A manager rejected a request.
    """
    started = time.monotonic()
    with scratch_directory() as folder:
        async with BenchProcesses(folder) as processes:
            cluster = BenchCluster(processes, TICK_MS, progress)
            await cluster.start(1, bench.workers, bench.processes)
            found = await _measure(cluster, bench, progress)
            peak = (await cluster.managers[0].request("usage"))["peak_rss_bytes"]
    return {
        "bench": "live",
        **asdict(bench),
        **found,
        "seconds_total": round(time.monotonic() - started, 2),
        "peak_rss_bytes": peak,
    }


async def _measure(cluster: BenchCluster, bench: LiveBench, progress: ProgressCallback) -> dict[str, Any]:
    manager = cluster.managers[0]
    following = asyncio.ensure_future(manager.request("follow_tasks", tasks=bench.tasks))
    before, workers_before = await cpu_seconds(manager), await cpu_seconds(*cluster.workers)
    progress(f"creating {bench.services} service{'s' if bench.services > 1 else ''} of {bench.tasks} tasks together")
    async with connect(manager) as client:
        start = time.monotonic()
        for number in range(bench.services):
            share = bench.tasks * (number + 1) // bench.services - bench.tasks * number // bench.services
            await client.create_service(idle_service(f"live-{number}", share))
        at = await following
    running, workers_running = await cpu_seconds(manager), await cpu_seconds(*cluster.workers)
    progress(f"all run after {at['RUNNING'] - start:.2f} s; watching the manager for {bench.idle_seconds:g} s")
    await asyncio.sleep(bench.idle_seconds)
    after = await cpu_seconds(manager)
    return {
        "seconds_to_running": round(at["RUNNING"] - start, 3),
        "seconds_to_assigned": round(at["ASSIGNED"] - start, 3),
        "seconds_to_ready": round(at["READY"] - start, 3),
        "cpu_seconds_running": round(running - before, 3),
        "cpu_seconds_workers": round(workers_running - workers_before, 3),
        "cpu_seconds_idle": round(after - running, 3),
    }
