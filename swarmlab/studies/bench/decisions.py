"""Benchmark of a scheduler's decisions while clients use the cluster: its published ports, and Docker's API."""

import asyncio
import sys
import time
from statistics import median
from typing import Any

from swarmlab import api
from swarmlab.edges.grpc.sockets import DOCKER_SOCKET
from swarmlab.edges.scratch import scratch_directory
from swarmlab.framework.component import derived_rng
from swarmlab.own_cluster.executors.task_ports import free_port
from swarmlab.studies.bench.cluster import BenchCluster, ProgressCallback, connect, idle_service
from swarmlab.studies.bench.latency import latencies
from swarmlab.studies.bench.ports.request_bench import CLIENTS, KEPT, request_service, send_requests, wait_for_port
from swarmlab.studies.bench.processes import LOWEST, BenchProcess, BenchProcesses

#: Time after the start of the clients until the measurement, and after their end until the next one.
PAUSE_SECONDS = 1.0
#: Tasks that answer the requests.
TASKS = 4
#: Program that prints a line each second, after a first pause. A shell would start a process for each.
_LOGGING_TASK = """
import time
time.sleep({:.2f})
while True:
    print("a line", flush=True)
    time.sleep(1)
"""


class DecisionsBench(api.Value, frozen=True, kw_only=True):
    """Parameters of the benchmark."""

    #: Size of the cluster for which the scheduler decides.
    nodes: int = 1_000
    tasks: int = 10_000
    services: int = 200
    #: Requests per second to a published port.
    rate: int = 1000
    #: Services whose log a Docker client follows.
    logs: int = 50
    rounds: int = 20
    #: Length of each measurement.
    seconds: float = 3.0
    seed: int = 0


async def decisions_bench(bench: DecisionsBench, progress: ProgressCallback) -> dict[str, Any]:
    """Measure decisions in the process of a manager, in turns: without clients, and with each kind of them.

    Tasks and relays run on a worker. Clients have the lowest priority, because elsewhere they have their own machines.

    Returns:
        The parameters, and the latencies of the decisions of each arm. They count from the planned time. A `p99_ratio`
        is the median of the rounds, each compared with the measurement just before it: what else the machine does
        changes from minute to minute.

    Raises:
        StateError: A process ended, or the tasks do not run in time.
    """
    started = time.monotonic()
    with scratch_directory() as folder:
        async with BenchProcesses(folder) as processes:
            cluster = BenchCluster(processes, 1000, progress)
            await cluster.start(1)
            async with cluster.task_node():
                docker = await processes.start("docker", "scraper_process", nice=LOWEST)
                found = await _measure(cluster.managers[0], docker, bench, progress)
    result = {name: getattr(bench, name) for name in bench.__struct_fields__}
    return result | found | {"seconds_total": round(time.monotonic() - started, 2)}


async def _measure(
    manager: BenchProcess, docker: BenchProcess, bench: DecisionsBench, progress: ProgressCallback
) -> dict[str, float]:
    """Return the results of each arm."""
    found: dict[str, list[float]] = {"alone": [], "requests": [], "docker": []}
    ratios: dict[str, list[float]] = {"requests": [], "docker": []}
    port, names = await _start_services(manager, bench)

    async def decide(arm: str) -> float:
        """Make decisions. Return the 99th percentile of their latencies."""
        await asyncio.sleep(PAUSE_SECONDS)
        arguments = {name: getattr(bench, name) for name in ("nodes", "tasks", "services", "seed", "seconds")}
        times = (await manager.request("decide", **arguments))["latencies"]
        found[arm] += times
        return latencies(times)["latency_p99_ms"]

    async def send() -> float:
        seconds = bench.seconds + 2 * PAUSE_SECONDS
        sending = asyncio.create_task(send_requests(port, seconds, bench.rate, CLIENTS, KEPT, nice=LOWEST))
        percentile = await decide("requests")
        await sending
        return percentile

    async def follow() -> float:
        await docker.request("follow", path=str(manager.folder / DOCKER_SOCKET), services=names)
        percentile = await decide("docker")
        await docker.request("stop_following")
        return percentile

    for number in range(bench.rounds):
        arms = {"docker": follow, "requests": send}
        for arm in sorted(arms, reverse=number % 2 == 1):
            alone = await decide("alone")
            ratios[arm].append(await arms[arm]() / alone)
        progress(f"round {number + 1} of {bench.rounds}")
    result = {f"{arm}_{name}": value for arm, times in found.items() for name, value in latencies(times).items()}
    return result | {f"{arm}_p99_ratio": round(median(values), 3) for arm, values in ratios.items()}


async def _start_services(manager: BenchProcess, bench: DecisionsBench) -> tuple[int, list[str]]:
    """Start the services. Return the published port, and the names of those with a log."""
    port, names = free_port(api.PortProtocol.TCP), [f"log-{number}" for number in range(bench.logs)]
    rng = derived_rng(bench.seed, "logs")  # Lines come at any time, not in step with the decisions.
    following = asyncio.ensure_future(manager.request("follow_tasks", tasks=TASKS + bench.logs))
    async with connect(manager) as client:
        await client.create_service(request_service(TASKS, port))
        for name in names:
            command = (sys.executable, "-I", "-S", "-c", _LOGGING_TASK.format(rng.random()))
            await client.create_service(idle_service(name, 1, api.ContainerSpec(image="any", command=command)))
    await following
    await wait_for_port(port)
    return port, names
