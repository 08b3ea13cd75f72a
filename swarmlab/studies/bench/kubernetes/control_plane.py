"""The control plane of one measurement, with its objects and its schedulers."""

import asyncio
import os
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import AsyncExitStack
from itertools import islice
from pathlib import Path

import aiohttp
import msgspec

from swarmlab import api
from swarmlab.edges.kubernetes import KubernetesClient, KubernetesError, connect_kubernetes
from swarmlab.edges.kubernetes.local_plane import API_SERVER, ETCD, SCHEDULER, ControlPlanePrograms, start_guard
from swarmlab.edges.process_table import stat_of
from swarmlab.edges.scratch import scratch_directory, socket_directory
from swarmlab.edges.stacked_context import CleanupStack, StackedContext
from swarmlab.framework.tls_context import create_tls_context
from swarmlab.own_cluster.executors.task_ports import free_port
from swarmlab.studies.bench.kubernetes.manifests import Manifest
from swarmlab.studies.bench.process_usage import read_cpu_seconds

SWARMLAB = "swarmlab"
#: The programs that the benchmarks need.
NEEDED_PROGRAMS = (ETCD, API_SERVER, SCHEDULER)
#: Longest time without progress.
PATIENCE_SECONDS = 300.0
_POLL_SECONDS = 0.05
#: Writes in one transaction of etcd; it accepts 128, and 1.5 MiB.
_WRITES = 100
#: {kind: its folder in etcd}
_REGISTRY = {"Node": "minions", "Pod": "pods", "ReplicaSet": "replicasets", "Deployment": "deployments"}
#: Number of log lines in the error if a program has ended.
_TAIL = 8


class BenchPlane(StackedContext):
    """etcd and an API server that has `objects`. An async context, after which no process and no file is left.

    The objects are written into etcd before the API server starts. Creating them by requests would take longer than
    most measurements.

    Raises on entering:
        StateError: A program ended, or does not become ready.
    """

    # Available after entry.
    client: KubernetesClient
    #: The control socket of swarmlab.
    socket: Path
    _plane: ControlPlanePrograms

    def __init__(self, programs: Path, objects: Iterable[Manifest]) -> None:
        self._programs = programs
        self._objects = objects
        self._cleanup = CleanupStack()
        #: {name: pid} of the started programs.
        self.pids: dict[str, int] = {}

    async def _start(self, stack: AsyncExitStack) -> None:
        ports: dict[int, None] = {}
        while len(ports) < 3:
            ports[free_port(api.PortProtocol.TCP)] = None
        self._plane = ControlPlanePrograms(self._programs, stack.enter_context(scratch_directory()), tuple(ports))
        self.socket = stack.enter_context(socket_directory()) / "s"
        await stack.enter_async_context(self._cleanup)
        self._plane.write_credentials()
        self.client = await connect_kubernetes(kubeconfig=self._plane.kubeconfig)
        stack.push_async_callback(self.client.close)
        self.start_program(ETCD, "--unsafe-no-fsync")
        await self._store_objects()
        self.start_program(API_SERVER)
        await self.wait_until(self._is_serving, "the start of the API server")

    def start_program(self, program: str, *flags: str, config: Mapping[str, object] | None = None) -> None:
        """Start a program of Kubernetes. `config` is for kube-scheduler."""
        self._cleanup.callback(self._plane.stop_program, program)
        try:
            self._plane.start_program(program, *flags, config=config)
        except OSError as error:
            raise api.StateError(f"{self._programs / program} cannot be started: {error.strerror}") from error
        self.pids[program] = self._plane.pid(program) or 0

    def start_swarmlab(self, *flags: str) -> None:
        """Start `swarmlab attach --kube`, without the user's plugins, state and cluster."""
        folder = self._plane.directory
        words = [sys.executable, "-P", "-m", "swarmlab", "attach", "--kube", "--metrics", "off", *flags]
        words += ["--socket", str(self.socket), "--state-dir", str(folder / "state")]
        environment = {name: value for name, value in os.environ.items() if name != "SWARMLAB_PLUGINS"}
        with (folder / f"{SWARMLAB}.log").open("wb") as log:
            process = subprocess.Popen(  # noqa: S603 - our own interpreter and program
                words,
                env=environment | {"KUBECONFIG": str(self._plane.kubeconfig)},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        for child in (process, start_guard(process.pid)):
            self._cleanup.enter_context(child)
            self._cleanup.callback(child.kill)
        self.pids[SWARMLAB] = process.pid

    def read_cpu_seconds(self) -> dict[str, float]:
        """Return {program: its processor time so far}."""
        return {name: read_cpu_seconds(pid) for name, pid in self.pids.items()}

    def cpu_seconds_since(self, before: Mapping[str, float]) -> dict[str, float]:
        """Return {program: its processor time since `before`, or since its later start}."""
        return {name: round(used - before.get(name, 0), 2) for name, used in self.read_cpu_seconds().items()}

    async def wait_until(
        self, holds: Callable[[], Awaitable[bool]], what: str, progress: Callable[[], object] = lambda: None
    ) -> None:
        """Wait until the condition holds. Each new value of `progress` renews the time limit.

        Raises:
            StateError: A program has ended, or the time limit has passed.
        """
        seen, since = progress(), time.monotonic()
        while not await holds():
            self.check_programs()
            if seen != progress():
                seen, since = progress(), time.monotonic()
            if time.monotonic() - since > PATIENCE_SECONDS:
                newest = list(self.pids)[-1]
                raise self._to_error(newest, f"{what}: no progress for {PATIENCE_SECONDS:g} s")
            await asyncio.sleep(_POLL_SECONDS)

    def check_programs(self) -> None:
        """Raise `StateError` if a program has ended."""
        for name, pid in self.pids.items():
            if (stat := stat_of(pid)) is None or stat.state == "Z":
                raise self._to_error(name, f"{name} has ended")

    def _to_error(self, name: str, text: str) -> api.StateError:
        lines = self._plane.log(name).splitlines()[-_TAIL:]
        return api.StateError("\n".join((f"{text}; last lines of the log of {name}:", *lines)))

    async def _is_serving(self) -> bool:
        """Return whether the API server is ready, and has read all objects into its caches."""
        cached = {"resourceVersion": "0", "labelSelector": "nothing"}
        try:
            await self.client.request("GET", "/readyz")
            await self.client.request("GET", "/api/v1/namespaces/default")
            for path in ("/api/v1/nodes", "/api/v1/pods"):
                await self.client.request("GET", path, query=cached)
        except KubernetesError:
            return False
        return True

    async def _store_objects(self) -> None:
        folder = self._plane.directory
        tls = create_tls_context(self._plane.authority)
        tls.load_cert_chain(folder / "server.crt", folder / "server.key")
        url = f"https://127.0.0.1:{self._plane.ports[1]}"
        async with aiohttp.ClientSession(url, connector=aiohttp.TCPConnector(ssl=tls), raise_for_status=True) as etcd:

            async def write(objects: Iterable[Manifest]) -> None:
                async with etcd.post("/v3/kv/txn", data=_to_transaction(objects)) as answer:
                    await answer.read()

            async def accepts_writes() -> bool:
                try:
                    await write(())
                except aiohttp.ClientError:
                    return False
                return True

            await self.wait_until(accepts_writes, "the start of etcd")
            remaining = iter(self._objects)
            try:
                while batch := list(islice(remaining, _WRITES)):
                    await write(batch)
            except aiohttp.ClientError as error:
                raise self._to_error(ETCD, f"etcd does not store the objects: {error}") from error


def _to_transaction(objects: Iterable[Manifest]) -> bytes:
    """Return the request that stores objects under the API server's keys. It reads JSON as well as its own format."""
    puts = []
    for found in objects:
        place = (_REGISTRY[found["kind"]], found["metadata"].get("namespace"), found["metadata"]["name"])
        key = "/".join(("/registry", *filter(None, place)))
        puts.append({"requestPut": {"key": key.encode(), "value": msgspec.json.encode(found)}})
    return msgspec.json.encode({"success": puts})  # msgspec writes bytes in base64, as etcd reads them.
