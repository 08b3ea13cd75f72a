"""`bench start`: measures the start of a service, and of as many tasks with the runtime alone."""

import asyncio
import shutil
import time
import uuid
from collections.abc import Callable
from statistics import median
from typing import TYPE_CHECKING, Any

from msgspec.structs import asdict

from swarmlab import api
from swarmlab.cli.connection.client import is_heard_from
from swarmlab.cli.laboratory.demo.commands import all_services_running, prepare, wait_until
from swarmlab.cli.laboratory.demo.idle import idle_container
from swarmlab.formats.notation.errors import CommandError
from swarmlab.studies.bench.cluster import idle_service
from swarmlab.studies.bench.latency import StateTimes

if TYPE_CHECKING:
    from swarmlab.own_cluster.local_cluster import EmbeddedCluster


class StartBench(api.Value, frozen=True, kw_only=True):
    """Parameters of the benchmark."""

    executor: str = "docker"
    replicas: int = 20
    workers: int = 4
    rounds: int = 3
    strategy: str = "spread"
    image: str = ""


async def measure(bench: StartBench, say: Callable[[str], None]) -> dict[str, Any]:
    """Measure the runtime and the cluster in turn, under the same conditions, and return the medians.

    `ratio` is the ratio of the medians. The `sim` executor has no runtime to compare with.
    """
    from swarmlab.own_cluster.local_cluster import EmbeddedCluster, EmbeddedConfig

    await prepare(bench.executor, bench.image)
    config = EmbeddedConfig(strategy=bench.strategy, workers=bench.workers, executor=bench.executor)
    bare: list[float] = []
    rounds: list[dict[str, float]] = []
    async with EmbeddedCluster(config) as cluster:
        await wait_until(
            cluster, "every worker is ready", lambda view: sum(map(is_heard_from, view.nodes())) == bench.workers
        )
        for number in range(1, bench.rounds + 1):
            if bench.executor != "sim":
                bare.append(await _bare(bench))
                say(f"round {number}: runtime alone: {bench.replicas} tasks started in {bare[-1]:.2f} s")
            rounds.append(await _service(cluster, bench))
            say(f"round {number}: cluster: {bench.replicas} tasks run after {rounds[-1]['seconds_total']:.2f} s")
    parts = {name: round(median(one[name] for one in rounds), 4) for name in rounds[0]}
    found: dict[str, Any] = {"bench": "start", **asdict(bench), **parts}
    del found["image"]
    if bare:
        found["bare_seconds"] = round(median(bare), 4)
        found["ratio"] = round(parts["seconds_total"] / median(bare), 3)
        found["bare_seconds_of_rounds"] = [round(one, 4) for one in bare]
    found["seconds_of_rounds"] = [round(one["seconds_total"], 4) for one in rounds]
    return found


async def _service(cluster: EmbeddedCluster, bench: StartBench) -> dict[str, float]:
    """Create a service, measure its start, and remove it."""
    from swarmlab.control_plane.manager.controlapi import create_service, remove_service

    arrivals = StateTimes(bench.replicas)
    watch = cluster.watch(None, arrivals.on_commit)
    spec = idle_service("bench", bench.replicas, idle_container(bench.executor, bench.image))
    try:
        start = time.monotonic()
        service = await cluster.mutate(lambda view, ids, now: create_service(view, spec, ids, now))
        await wait_until(
            cluster, "every task runs", lambda view: arrivals.complete.is_set() and all_services_running(view)
        )
    finally:
        watch.cancel()
    service_id = api.ServiceId(service.id)
    await cluster.mutate(lambda view, *_: remove_service(view, service_id))
    await wait_until(cluster, "the tasks are gone", lambda view: not view.tasks())
    return {
        "seconds_total": arrivals.at[api.TaskState.RUNNING] - start,
        "seconds_to_assigned": arrivals.at[api.TaskState.ASSIGNED] - start,
        "seconds_to_ready": arrivals.at[api.TaskState.READY] - start,
        "seconds_ready_to_running": arrivals.at[api.TaskState.RUNNING] - arrivals.at[api.TaskState.READY],
    }


async def _bare(bench: StartBench) -> float:
    """Return the seconds in which as many containers or processes start at the same time without the cluster."""
    return await (_bare_containers(bench) if bench.executor == "docker" else _bare_processes(bench))


async def _bare_containers(bench: StartBench) -> float:
    docker = shutil.which("docker")
    if docker is None:
        raise CommandError("the docker command is missing; the comparison uses 'docker run'")
    container = idle_container("docker", bench.image)
    prefix = f"swarmlab-bench-{uuid.uuid4().hex[:8]}"
    names = [f"{prefix}-{number}" for number in range(bench.replicas)]
    start = time.monotonic()
    try:
        await asyncio.gather(
            *(_call(docker, "run", "-d", "--name", name, container.image, *container.command) for name in names)
        )
        return time.monotonic() - start
    finally:
        await _call(docker, "rm", "-f", *names)


async def _bare_processes(bench: StartBench) -> float:
    command = idle_container("process", bench.image).command
    start = time.monotonic()
    processes = await asyncio.gather(*(asyncio.create_subprocess_exec(*command) for _ in range(bench.replicas)))
    seconds = time.monotonic() - start
    for process in processes:
        process.kill()
        await process.wait()
    return seconds


async def _call(*words: str) -> None:
    """Run a command. Raises CommandError with its error output if it fails."""
    process = await asyncio.create_subprocess_exec(
        *words, stdout=asyncio.subprocess.DEVNULL, stderr=asyncio.subprocess.PIPE
    )
    _, errors = await process.communicate()
    if process.returncode:
        raise CommandError(f"{' '.join(words[:3])}: {errors.decode(errors='replace').strip()}")
