"""Measures commands and a new manager in a large cluster: python tests/fleet/measure_large_cluster.py [NODES TASKS]

One manager has 400 workers with 10,000 simulated tasks of 200 services. Prints the elapsed time of `node ls` and
`service ls` with the start of their process, the time from the start of a second manager until it votes and has all
tasks, and the peak memory of both managers.
"""

import asyncio
import os
import sys
import time
from pathlib import Path

from swarmlab import api
from swarmlab.edges.scratch import scratch_directory
from swarmlab.studies.bench.cluster import SOCKET, BenchCluster, connect, idle_service
from swarmlab.studies.bench.live import TICK_MS
from swarmlab.studies.bench.processes import BenchProcess, BenchProcesses

#: Tasks of each service.
REPLICAS = 50
#: How often each command runs.
REPETITIONS = 5


async def run_command(manager: BenchProcess, *words: str) -> tuple[float, list[str]]:
    """Return the seconds that `swarmlab WORDS` takes, and its lines."""
    start = time.monotonic()
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "swarmlab", *words),
        env=os.environ | {"SWARMLAB_SOCKET": str(manager.folder / SOCKET)},
        stdout=asyncio.subprocess.PIPE,
    )
    out, _ = await process.communicate()
    assert process.returncode == 0, f"{words} ended with {process.returncode}"
    return time.monotonic() - start, out.decode().splitlines()


async def add_manager(processes: BenchProcesses, leader: BenchProcess) -> BenchProcess:
    """Start a manager, and wait until it votes and has all tasks."""
    manager = await processes.start("m2", "manager_process", processes.folder / "m2", TICK_MS, "sim")
    async with connect(leader) as client:
        [cluster], addr = await client.list_clusters(), (await client.node_process()).advertise_addr
        version = (await client.status()).version
    token = cluster.root_ca.join_tokens.manager
    async with connect(manager) as client:
        await client.swarm_join(api.SwarmJoinRequest(remote_addrs=(addr,), token=token))
        await leader.request("wait_for_voters", voters=2)
        while (await client.status()).version < version:  # noqa: ASYNC110  # There is no notification.
            await asyncio.sleep(0.05)
    return manager


async def measure(folder: Path, nodes: int, tasks: int) -> None:
    async with BenchProcesses(folder) as processes:
        cluster = BenchCluster(processes, TICK_MS, print)
        await cluster.start(1, nodes, 2)
        [leader] = cluster.managers
        services, start = tasks // REPLICAS, time.monotonic()
        async with asyncio.TaskGroup() as group, connect(leader) as client:
            group.create_task(leader.request("follow_tasks", tasks=services * REPLICAS))
            for number in range(services):
                await client.create_service(idle_service(f"web{number}", REPLICAS))
        print(f"{services * REPLICAS:,} tasks of {services} services run after {time.monotonic() - start:.1f} s")
        for kind, word, wanted in (("node", "Ready", nodes + 1), ("service", f"{REPLICAS}/{REPLICAS}", services)):
            runs = [await run_command(leader, kind, "ls") for _ in range(REPETITIONS)]
            assert all(sum(word in line for line in lines) == wanted for _, lines in runs), runs[-1]
            print(f"{kind} ls: {min(runs)[0]:.2f} - {max(runs)[0]:.2f} s")
        start = time.monotonic()
        second = await add_manager(processes, leader)
        print(f"second manager: {time.monotonic() - start:.1f} s")
        for manager in (leader, second):
            print(
                f"peak memory of {manager.name}: {(await manager.request('usage'))['peak_rss_bytes'] / 2**20:.0f} MiB"
            )
        async with connect(leader) as client:
            print(f"tasks that were replaced: {len(await client.list_tasks()) - services * REPLICAS}")


if __name__ == "__main__":
    with scratch_directory() as scratch:
        asyncio.run(measure(scratch, *map(int, sys.argv[1:] or (400, 10_000))))
