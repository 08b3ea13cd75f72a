"""Live cluster on this machine: one process per manager, and processes with many workers each."""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from itertools import pairwise

from swarmlab import api
from swarmlab.edges.grpc.client import Client
from swarmlab.studies.bench.processes import BenchProcess, BenchProcesses

#: Time limit until the whole cluster is ready.
READY_SECONDS = 120.0
#: Control socket in the directory of a manager.
SOCKET = "swarmlab.sock"
#: Container for the executor `sim`, which runs nothing.
SIMULATED = api.ContainerSpec(image="model")

ProgressCallback = Callable[[str], None]


class BenchCluster:
    """Managers `m1`, `m2` ... without tasks, and workers `w1`, `w2` ... The first leader is `m1`.

    Args:
        processes: Starts the processes.
        tick_ms: Length of a Raft tick.
        progress: Called with a text before each step.
    """

    def __init__(self, processes: BenchProcesses, tick_ms: int, progress: ProgressCallback) -> None:
        self._processes = processes
        self._tick_ms = tick_ms
        self._progress = progress
        self.managers: list[BenchProcess] = []
        self.workers: list[BenchProcess] = []

    async def start(self, managers: int, workers: int = 0, worker_processes: int = 1) -> None:
        """Start all nodes, and wait until they are ready.

        Raises:
            StateError: A process ended, or a node is not ready in time.
        """
        try:
            async with asyncio.timeout(READY_SECONDS):
                await self._start_managers(managers)
                if workers:
                    await self._start_workers(workers, min(workers, worker_processes))
                await self.managers[0].request("wait_for_nodes", nodes=managers + workers)
        except TimeoutError:
            raise api.StateError(
                f"{managers} managers and {workers} workers are not ready after {READY_SECONDS:g} s"
            ) from None

    @asynccontextmanager
    async def task_node(self) -> AsyncIterator[None]:
        """Run a worker whose tasks are processes, and which serves their published ports."""
        node = await self._start_node("tasks", "process")
        try:
            await self._join(node)
            yield
            async with connect(node) as client:
                await client.swarm_leave()  # Otherwise its relay would go on for a minute, for the next node process.
        finally:
            await node.stop()

    async def _join(self, node: BenchProcess) -> None:
        async with connect(self.managers[0]) as client:
            (cluster,) = await client.list_clusters()
        token, addrs = cluster.root_ca.join_tokens.worker, tuple(await _addrs(self.managers))
        async with connect(node) as client:
            await client.swarm_join(api.SwarmJoinRequest(remote_addrs=addrs, token=token))
        await self.managers[0].request("wait_for_nodes", nodes=len(self.managers) + len(self.workers) + 1)

    async def restart(self, manager: BenchProcess) -> None:
        """Start a killed manager again, with its directory."""
        self.managers[self.managers.index(manager)] = await self._start_manager(manager.name)

    async def _start_manager(self, name: str) -> BenchProcess:
        return await self._start_node(name, "sim")

    async def _start_node(self, name: str, executor: str) -> BenchProcess:
        return await self._processes.start(
            name, "manager_process", self._processes.folder / name, self._tick_ms, executor
        )

    async def _start_managers(self, count: int) -> None:
        self._progress(f"starting {count} manager process{'es' if count > 1 else ''}")
        self.managers = await asyncio.gather(*(self._start_manager(f"m{number}") for number in range(1, count + 1)))
        first, *others = self.managers
        async with connect(first) as client:
            # Managers run no tasks, so that killing one stops no task.
            await client.swarm_init(api.SwarmInitRequest(availability=api.Availability.DRAIN))
            (cluster,) = await client.list_clusters()
        addrs = tuple(await _addrs([first]))
        for manager in others:
            async with connect(manager) as client:
                await client.swarm_join(
                    api.SwarmJoinRequest(
                        remote_addrs=addrs,
                        token=cluster.root_ca.join_tokens.manager,
                        availability=api.Availability.DRAIN,
                    )
                )
        await first.request("wait_for_voters", voters=count)

    async def _start_workers(self, count: int, processes: int) -> None:
        self._progress(f"joining {count} workers in {processes} process{'es' if processes > 1 else ''}")
        async with connect(self.managers[0]) as client:
            (cluster,) = await client.list_clusters()
        addrs, token = await _addrs(self.managers), cluster.root_ca.join_tokens.worker
        bounds = [1 + count * number // processes for number in range(processes + 1)]
        folder = self._processes.folder / "workers"
        self.workers = await asyncio.gather(
            *(
                self._processes.start(f"workers-{number}", "worker_process", folder, first, following - first)
                for number, (first, following) in enumerate(pairwise(bounds), 1)
            )
        )
        await asyncio.gather(*(process.request("join", addrs=addrs, token=token) for process in self.workers))


def connect(manager: BenchProcess) -> Client:
    """Return a client of the manager's control socket."""
    return Client(manager.folder / SOCKET)


async def _addrs(managers: Sequence[BenchProcess]) -> list[str]:
    """Return host:port of each manager."""
    found = []
    for manager in managers:
        async with connect(manager) as client:
            found.append((await client.node_process()).advertise_addr)
    return found


def idle_service(name: str, replicas: int, container: api.ContainerSpec = SIMULATED) -> api.ServiceSpec:
    """Return the spec of a replicated service of idle tasks. An ended task is replaced quickly."""
    return api.ServiceSpec(
        annotations=api.Annotations(name=name),
        task=api.TaskSpec(
            container=container,
            restart=api.RestartPolicy(condition=api.RestartCondition.ANY, delay=api.seconds(0.1)),
        ),
        replicated=api.ReplicatedService(replicas=replicas),
    )
