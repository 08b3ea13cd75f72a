"""Benchmark of Raft: commits per second, and the effects of killing the leader."""

import asyncio
import time
from collections.abc import Mapping
from statistics import median
from typing import Any, NamedTuple

from msgspec.structs import asdict

from swarmlab import api
from swarmlab.edges.scratch import scratch_directory
from swarmlab.studies.bench.cluster import SOCKET, BenchCluster, ProgressCallback, connect, idle_service
from swarmlab.studies.bench.processes import BenchProcess, BenchProcesses, cpu_seconds
from swarmlab.studies.bench.write_load import WriteLoad, measure_control_calls

#: Writing time before a leader is killed, and after the next one leads.
BEFORE_SECONDS, AFTER_SECONDS = 1.0, 2.0


class RaftBench(api.Value, frozen=True, kw_only=True):
    """Settings of the benchmark."""

    managers: int = 3
    clients: int = 64
    #: Duration of each of the two measurements.
    seconds: float = 10.0
    #: Length of a Raft tick.
    tick_ms: int = 100
    #: Number of times that the leader is killed.
    kills: int = 0
    #: Workers and tasks that run while leaders are killed.
    workers: int = 4
    tasks: int = 40


async def raft_bench(bench: RaftBench, progress: ProgressCallback) -> dict[str, Any]:
    """Run the benchmark in separate processes.

    Raises:
        StateError: A process ended or did not start. The message has the last lines of its log.
        SwarmlabError: A manager rejected a request.
    """
    started = time.monotonic()
    with scratch_directory() as folder:
        async with BenchProcesses(folder) as processes:
            cluster = BenchCluster(processes, bench.tick_ms, progress)
            await cluster.start(bench.managers, bench.workers if bench.kills else 0)
            found = await _throughput(cluster, bench, progress)
            if bench.kills:
                found |= await _kills(cluster, bench, progress)
            usages = await asyncio.gather(*(one.request("usage") for one in (*cluster.managers, *cluster.workers)))
    parameters = asdict(bench)
    if not bench.kills:
        del parameters["kills"], parameters["workers"], parameters["tasks"]
    return {
        "bench": "raft",
        **parameters,
        **found,
        "seconds_total": round(time.monotonic() - started, 2),
        "peak_rss_bytes": max(usage["peak_rss_bytes"] for usage in usages),
    }


async def _throughput(cluster: BenchCluster, bench: RaftBench, progress: ProgressCallback) -> dict[str, Any]:
    leader, *followers = cluster.managers
    progress(f"{bench.clients} clients propose in the leader's process")
    before = await cpu_seconds(*followers)
    proposed = await leader.request("propose_changes", clients=bench.clients, seconds=bench.seconds)
    after = await cpu_seconds(*followers)
    progress(f"{proposed['per_second']:.0f} proposals/s; {bench.clients} clients call the Control API")
    called = await measure_control_calls(leader.folder / SOCKET, bench.clients, bench.seconds)
    progress(f"{called['per_second']:.0f} control calls/s")
    return {
        "proposals_per_second": round(proposed["per_second"], 1),
        "latency_p50_ms": proposed["latency_p50_ms"],
        "latency_p99_ms": proposed["latency_p99_ms"],
        "cpu_seconds_leader": round(proposed["cpu_seconds"], 2),
        "cpu_seconds_followers": round(after - before, 2),
        "control_calls_per_second": round(called["per_second"], 1),
        "control_latency_p50_ms": called["latency_p50_ms"],
        "control_latency_p99_ms": called["latency_p99_ms"],
    }


class _Kill(NamedTuple):
    """Effects of the death of a leader."""

    seconds_to_new_leader: float
    seconds_without_writes: float
    acknowledged: int
    failures: int
    lost: int


async def _kills(cluster: BenchCluster, bench: RaftBench, progress: ProgressCallback) -> dict[str, Any]:
    """Kill the leader repeatedly under load, and measure lost writes, restarted tasks and waiting times."""
    leader = cluster.managers[0]
    service = await _start_tasks(leader, bench.tasks)
    before = await _tasks(leader, service)
    kills: list[_Kill] = []
    for number in range(1, bench.kills + 1):
        sockets = [one.folder / SOCKET for one in cluster.managers]
        async with WriteLoad(sockets, bench.clients, f"kill-{number}") as writers:
            await writers.wait_acknowledged()
            await asyncio.sleep(BEFORE_SECONDS)
            progress(f"killing the leader, {leader.name}, after {len(writers.acknowledged)} writes")
            killed, killed_at = leader, time.monotonic()
            leader, led_at = await _kill_leader(cluster, leader)
            await writers.wait_acknowledged()
            await asyncio.sleep(AFTER_SECONDS)
        async with connect(leader) as client:
            present = {config.spec.annotations.name for config in await client.list_configs()}
        lost = len(writers.acknowledged.keys() - present)
        seconds, count = led_at - killed_at, len(writers.acknowledged)
        kills.append(_Kill(seconds, writers.longest_gap(), count, writers.failures, lost))
        progress(f"{leader.name} leads after {seconds:.2f} s; of {count} acknowledged writes {lost} are lost")
        await cluster.restart(killed)
        await leader.request("wait_for_voters", voters=bench.managers)
        await leader.request("wait_for_nodes", nodes=bench.managers + bench.workers)
    return {
        "seconds_to_new_leader": round(median(kill.seconds_to_new_leader for kill in kills), 3),
        "seconds_without_writes": round(median(kill.seconds_without_writes for kill in kills), 3),
        "acknowledged_writes": sum(kill.acknowledged for kill in kills),
        "failed_calls": sum(kill.failures for kill in kills),
        "lost_writes": sum(kill.lost for kill in kills),
        "seconds_to_new_leader_of_kills": [round(kill.seconds_to_new_leader, 3) for kill in kills],
        "task_restarts": _restarts(before, await _tasks(leader, service)),
    }


async def _kill_leader(cluster: BenchCluster, leader: BenchProcess) -> tuple[BenchProcess, float]:
    """Kill the leader. Return the next one, and when it began to lead."""
    others = [manager for manager in cluster.managers if manager is not leader]
    pending_leads = {asyncio.ensure_future(other.request("wait_for_lead")): other for other in others}
    await cpu_seconds(*others)  # They have received the command.
    await leader.kill()
    done, pending = await asyncio.wait(pending_leads, return_when=asyncio.FIRST_COMPLETED)
    for one in pending:
        one.cancel()
    first = done.pop()
    return pending_leads[first], float((await first)["at"])


async def _start_tasks(leader: BenchProcess, tasks: int) -> api.ServiceId:
    """Create a service, and wait until all of its tasks are running."""
    running = asyncio.ensure_future(leader.request("follow_tasks", tasks=tasks))
    await cpu_seconds(leader)  # It has received the command.
    async with connect(leader) as client:
        service = await client.create_service(idle_service("kept", tasks))
    await running
    return service.id


async def _tasks(leader: BenchProcess, service: api.ServiceId) -> Mapping[str, api.Task]:
    async with connect(leader) as client:
        return {task.id: task for task in await client.list_tasks() if task.service_id == service}


def _restarts(before: Mapping[str, api.Task], after: Mapping[str, api.Task]) -> int:
    """Return the number of tasks that were replaced, or that have ended without a replacement."""
    gone = [key for key in before if key not in after or after[key].status.state is not api.TaskState.RUNNING]
    return max(len(gone), len(after.keys() - before.keys()))
