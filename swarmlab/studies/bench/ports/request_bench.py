"""Benchmark of a published port: requests that fail while the tasks behind it move, are updated and are lost."""

import asyncio
import json
import sys
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.manager.controlapi import create_service, update_node, update_service
from swarmlab.framework.process.message_stream import RunningProgram
from swarmlab.framework.process.owned_process import Program
from swarmlab.own_cluster.executors.task_ports import free_port
from swarmlab.own_cluster.local_cluster import EmbeddedCluster, EmbeddedConfig
from swarmlab.scheduling.rebalancer import configure
from swarmlab.studies.bench.cluster import ProgressCallback
from swarmlab.studies.bench.processes import lower_priority

EVENTS = ("rebalance", "update", "drain", "loss")
#: Clients, and the requests of each connection, as browsers and proxies keep theirs for a while.
CLIENTS, KEPT = 50, 10
#: Length of the measurements as fast as possible, and their clients.
FULL_SECONDS, FULL_CLIENTS = 5.0, 32
#: Time after which a request without an answer has failed.
TIMEOUT_SECONDS = 15.0
#: Time limit until the cluster has done what an event asks for.
STEP_SECONDS = 60.0
_FOLDER = Path(__file__).parent


class RequestBench(api.Value, frozen=True, kw_only=True):
    """Parameters of the benchmark."""

    #: Requests per second.
    rate: int = 1000
    #: Length of the measurement of each event.
    seconds: float = 60.0
    replicas: int = 8
    workers: int = 4
    events: tuple[str, ...] = EVENTS


def require_uvloop() -> None:
    """Raise `Unsupported` if the clients and servers cannot start, before a cluster starts for them.

    They run on uvloop. On asyncio's own loop they would take more processor time than the relay that they measure.
    """
    if find_spec("uvloop") is None:
        raise api.Unsupported("this benchmark needs uvloop, which is not installed: pip install uvloop")


async def request_bench(bench: RequestBench, progress: ProgressCallback) -> dict[str, Any]:
    """Run a service in a cluster of processes, with clients in another process.

    Returns:
        The parameters; requests per second as fast as possible, at a task's own port and at the published one, over
        kept connections and over new ones. For each event the new tasks, the requests, the failures and the longest
        time without an answer.

    Raises:
        StateError: The cluster did not do in time what an event asks for.
    """
    started = time.monotonic()
    result: dict[str, Any] = {name: getattr(bench, name) for name in ("rate", "seconds", "replicas", "workers")}
    config = EmbeddedConfig(strategy="rebalance", workers=bench.workers, executor="process")
    async with EmbeddedCluster(config) as cluster:
        run = _BenchRun(cluster, bench)
        progress(f"starting {bench.replicas} tasks on {bench.workers} workers")
        await run.start_service()
        for name, kept in (("", sys.maxsize), ("connections_", 1)):
            for place, port in (("bare", run.own_port()), ("published", run.port)):
                found = await send_requests(port, FULL_SECONDS, 0, FULL_CLIENTS, kept)
                result[f"{name}{place}_per_second"] = found["requests_per_second"]
        for event in bench.events:
            result[event] = await run.measure(event)
            progress(f"{event}: {result[event]['failures']} of {result[event]['requests']} requests failed")
    return result | {"seconds_total": round(time.monotonic() - started, 2)}


class _BenchRun:
    """A running service, and the events that happen to it."""

    def __init__(self, cluster: EmbeddedCluster, bench: RequestBench) -> None:
        self._cluster, self._bench = cluster, bench
        self._service_id = api.ServiceId("")
        self.port = free_port(api.PortProtocol.TCP)
        last = f"w{bench.workers}"
        stop, start = partial(cluster.stop_worker, last), partial(cluster.start_worker, last)
        drain, activate = (
            partial(self._set_availability, last, value) for value in (api.Availability.DRAIN, api.Availability.ACTIVE)
        )
        #: {event: (what happens before the measurement, the event, what happens after it)}
        self._events: Mapping[str, tuple[Callable[[], Awaitable[None]], ...]] = {
            "rebalance": (stop, start, self._settle),
            "update": (self._settle, self._update, self._settle),
            "drain": (self._settle, drain, activate),
            "loss": (self._settle, stop, start),
        }

    async def start_service(self) -> None:
        """Publish a service, and wait until its port answers."""
        await self._cluster.mutate(lambda view, *_: configure(view, {"min-age": "0s"}))
        spec = replace(
            request_service(self._bench.replicas, self.port),
            update=api.UpdateConfig(parallelism=1, order=api.UpdateOrder.START_FIRST),
        )
        service = await self._cluster.mutate(lambda view, ids, now: create_service(view, spec, ids, now))
        self._service_id = api.ServiceId(service.id)
        await self._settle()
        for port in (self.own_port(), self.port):
            await wait_for_port(port)

    def own_port(self) -> int:
        """Return the port of one of the tasks."""
        status = self._tasks()[0].status.port_status
        assert status is not None, "the task publishes a port"
        return status.ports[0].published_port

    async def measure(self, event: str) -> dict[str, Any]:
        """Return the result of the clients while an event happens."""
        before, happen, after = self._events[event]
        await before()
        await self._settle()
        bench = self._bench
        sending = asyncio.create_task(send_requests(self.port, bench.seconds, bench.rate, CLIENTS, KEPT))
        await asyncio.sleep(min(bench.seconds / 4, 5.0))
        start, tasks = time.monotonic(), {task.id for task in self._tasks()}
        await happen()
        await self._settle()
        changes = {
            "event_seconds": round(time.monotonic() - start, 2),
            "new_tasks": len({task.id for task in self._tasks()} - tasks),
        }
        found = await sending
        await after()
        return changes | found

    async def _update(self) -> None:
        service = self._cluster.view.service(self._service_id)
        assert service is not None, "it was created"
        spec = replace(service.spec, task=replace(service.spec.task, force_update=service.spec.task.force_update + 1))
        version = service.meta.version.index
        await self._cluster.mutate(
            lambda view, _, now: update_service(view, self._service_id, version, spec, api.Rollback.NONE, now)
        )

    async def _set_availability(self, name: str, availability: api.Availability) -> None:
        (node,) = (node for node in self._cluster.view.nodes() if api.name_of(node) == name)
        spec = replace(node.spec, availability=availability)
        await self._cluster.mutate(lambda view, *_: update_node(view, node.id, node.meta.version.index, spec))

    async def _settle(self) -> None:
        """Wait until the tasks run, evenly on the nodes that take some, and nothing else changes."""
        deadline, version = time.monotonic() + STEP_SECONDS, -1
        while not (self._is_settled() and version == self._cluster.view.version):
            if time.monotonic() > deadline:
                raise api.StateError(f"the tasks do not run as wanted after {STEP_SECONDS:g} s")
            version = self._cluster.view.version
            await asyncio.sleep(1.0)

    def _is_settled(self) -> bool:
        view = self._cluster.view
        counts = {
            node.id: 0
            for node in view.nodes()
            if node.status.state is api.NodeState.READY and node.spec.availability is api.Availability.ACTIVE
        }
        for task in self._tasks():
            if task.status.state is not api.TaskState.RUNNING or task.node_id not in counts:
                return False
            counts[task.node_id] += 1
        service = view.service(self._service_id)
        update = service.update_status if service is not None else None
        if update is not None and update.state is api.UpdateState.UPDATING:
            return False
        return max(counts.values()) - min(counts.values()) <= 1 and sum(counts.values()) == self._bench.replicas

    def _tasks(self) -> list[api.Task]:
        """Return the tasks that should run."""
        tasks = self._cluster.view.tasks_of(self._service_id)
        return [task for task in tasks if task.desired_state is api.TaskState.RUNNING]


def request_service(replicas: int, port: int) -> api.ServiceSpec:
    """Return the spec of a service that answers requests at a published port."""
    command = (sys.executable, "-P", str(_FOLDER / "request_server.py"))
    return api.ServiceSpec(
        annotations=api.Annotations("bench"),
        task=api.TaskSpec(container=api.ContainerSpec(image="any", command=command)),
        replicated=api.ReplicatedService(replicas),
        endpoint=api.EndpointSpec(ports=(api.PortConfig(target_port=80, published_port=port),)),
    )


async def wait_for_port(port: int) -> None:
    """Wait until a program listens.

    Raises:
        StateError: None does in time.
    """
    deadline = time.monotonic() + STEP_SECONDS
    while True:
        try:
            _, writer = await asyncio.open_connection("127.0.0.1", port)
        except ConnectionRefusedError:
            if time.monotonic() > deadline:
                raise api.StateError(f"nothing listens on port {port} after {STEP_SECONDS:g} s") from None
            await asyncio.sleep(0.1)
        else:
            writer.close()
            return


def client_program(
    addresses: Iterable[str], seconds: float, rate: int, clients: int, kept: int, timeout: float = TIMEOUT_SECONDS
) -> tuple[str, ...]:
    """Return the program of clients that ask these addresses, HOST:PORT, in turn, and its arguments."""
    words = (_FOLDER / "request_client.py", ",".join(addresses), seconds, rate, clients, kept, timeout)
    return tuple(map(str, words))


async def send_requests(
    port: int, seconds: float, rate: int, clients: int, kept: int, *, nice: int = 0
) -> dict[str, Any]:
    """Run clients in another process, with this priority. Return their result."""
    program = Program(client_program([f"127.0.0.1:{port}"], seconds, rate, clients, kept))
    async with RunningProgram(program) as process:
        lower_priority(process.pid, nice)
        output = await process.messages.receive()
        code = await process.wait()
    if output is None or code:
        raise api.StateError(f"the clients ended with exit code {code}")
    found: dict[str, Any] = json.loads(output)
    del found["failures_by_address"]  # There is only one.
    return found
