"""Relays with real sockets: the daemon's side of a relay process, its clients, and tasks that are small servers."""

import asyncio
import random
import resource
import sys
import time
from asyncio.subprocess import Process
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import cache
from pathlib import Path

from msgspec.structs import replace
from support.free_ports import free_port
from support.waiting import until

from swarmlab import api
from swarmlab.edges.tls.new_cluster import create_credentials
from swarmlab.own_cluster.relay.control import RelayCredentials
from swarmlab.own_cluster.relay.process import RelayProcess

#: A relay reports failures within 2 s, and forgets those of clients after a minute.
FAILURE_SECONDS = 100


class TaskServer:
    """A task: answers each line with its name, and `end` at the end of the input."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.port = free_port()

    async def __aenter__(self) -> TaskServer:
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", self.port)
        return self

    async def __aexit__(self, *_: object) -> None:
        self._server.close()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while line := await reader.readline():
            writer.write(f"{self.name} {line.decode()}".encode())
        writer.write(b"end")
        writer.close()

    def backend(self, relay: str = "") -> api.RouteBackend:
        """Return the task as a route has it."""
        return api.RouteBackend(api.TaskId(self.name), api.NodeId("n"), f"127.0.0.1:{self.port}", relay)


class UdpTask(asyncio.DatagramProtocol):
    """A task that answers each datagram with its name."""

    def __init__(self, name: str) -> None:
        self.name = name

    async def __aenter__(self) -> UdpTask:
        loop = asyncio.get_running_loop()
        self._transport, _ = await loop.create_datagram_endpoint(lambda: self, ("127.0.0.1", 0))
        return self

    async def __aexit__(self, *_: object) -> None:
        self._transport.close()

    def datagram_received(self, data: bytes, client: object) -> None:
        self._transport.sendto(f"{self.name} {data.decode()}".encode(), client)

    def backend(self, relay: str = "") -> api.RouteBackend:
        """Return the task as a route has it."""
        port = self._transport.get_extra_info("sockname")[1]
        return api.RouteBackend(api.TaskId(self.name), api.NodeId("n"), f"127.0.0.1:{port}", relay)


def route(port: int, *backends: api.RouteBackend, protocol: api.PortProtocol = api.PortProtocol.TCP) -> api.Route:
    """Return a route of a service."""
    return api.Route(protocol, port, api.ServiceId("web"), backends)


class RelayHarness:
    """A relay process and its reports."""

    def __init__(
        self,
        directory: Path,
        *,
        listen: Sequence[str] = ("127.0.0.1",),
        linger_seconds: float = 0,
        has_proxy: bool = False,
    ) -> None:
        directory.mkdir(exist_ok=True)
        self.reports: asyncio.Queue[api.ReportRoutesRequest] = asyncio.Queue()
        #: Those of the last report, without their times.
        self.failures: tuple[api.PortFailure, ...] = ()
        self._group = asyncio.TaskGroup()
        self.process = RelayProcess(
            self._group,
            listen=listen,
            peers="127.0.0.1:0",
            directory=directory,
            on_report=self._on_report,
            linger_seconds=linger_seconds,
        )
        self._has_proxy = has_proxy

    def _on_report(self, report: api.ReportRoutesRequest) -> None:
        assert all(failure.since is not None for failure in report.failures), report
        self.failures = tuple(replace(failure, since=None) for failure in report.failures)
        self.reports.put_nowait(report)

    async def __aenter__(self) -> RelayHarness:
        await self._group.__aenter__()
        self.process.start(has_proxy=self._has_proxy)
        return self

    async def __aexit__(self, *failure: object) -> None:
        await self.process.close()
        await self._group.__aexit__(None, None, None)

    async def wait_for_failures(self, *failures: api.PortFailure) -> None:
        """Wait until exactly these ports are reported."""
        try:
            async with asyncio.timeout(FAILURE_SECONDS):
                while self.failures != failures:
                    await self.reports.get()
        except TimeoutError:
            raise AssertionError(f"reported: {self.failures}, wanted: {failures}") from None

    async def apply(self, version: int, *routes: api.Route, complete: bool = True) -> api.ReportRoutesRequest:
        """Send routes. Return the report of the version."""
        self.process.apply(api.RoutesMessage(version, complete, routes))
        while (report := await self.reports.get()).version != version:
            pass
        return report


#: A daemon that publishes a port until it is killed. Arguments: directory, port, address of a task.
DAEMON = """
import asyncio, sys
from pathlib import Path
from swarmlab import api
from swarmlab.own_cluster.relay.process import RelayProcess

async def main():
    directory, port, address = sys.argv[1:]
    settings = {"listen": ["127.0.0.1"], "peers": "127.0.0.1:0", "directory": Path(directory)}
    async with asyncio.TaskGroup() as group:
        relay = RelayProcess(group, **settings, on_report=lambda _: None, linger_seconds=30)
        relay.start()
        backend = api.RouteBackend(api.TaskId("a"), address=address)
        route = api.Route(api.PortProtocol.TCP, int(port), api.ServiceId("web"), (backend,))
        relay.apply(api.RoutesMessage(1, True, (route,)))
        await asyncio.Event().wait()

asyncio.run(main())
"""


@asynccontextmanager
async def daemon(directory: Path, port: int, task: TaskServer, max_files: int = 1000) -> AsyncIterator[Process]:
    """Run a daemon in a process of its own, with a limit on open files. At the end, end its relay too."""
    command = ("sh", "-c", f'ulimit -n {max_files}; exec "$@"', "-", sys.executable, "-c", DAEMON)
    process = await asyncio.create_subprocess_exec(*command, str(directory), str(port), task.backend().address)
    try:
        yield process
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
        async with RelayHarness(directory, linger_seconds=30) as successor:
            await successor.apply(2)


async def connect(port: int, host: str = "127.0.0.1") -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Return a connection, as soon as the port is open."""
    return await until(lambda: asyncio.open_connection(host, port), pause=0.01, ignored=(ConnectionRefusedError,))


async def ask(port: int, text: str = "hello", host: str = "127.0.0.1") -> str:
    """Return the answer to one line, on a new connection."""
    reader, writer = await connect(port, host)
    writer.write(f"{text}\n".encode())
    answer = await reader.readline()
    writer.close()
    return answer.decode().strip()


def own_name() -> str:
    """Return the name of this process."""
    return Path("/proc/self/comm").read_text().strip()


def memory_bytes(pid: int) -> int:
    """Return the resident memory of a process."""
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * resource.getpagesize()


@cache
def new_credentials(seed: int = 1) -> RelayCredentials:
    """Return a certificate of a new cluster; the same for the same seed."""
    bootstrap, found = create_credentials(api.Instant(time.time_ns()), random.Random(seed))
    return RelayCredentials(bootstrap.cluster_id, found.certificate, found.key, found.root)


def set_credentials(*relays: RelayHarness) -> None:
    """Give relays a certificate of the same cluster."""
    found = new_credentials()
    for relay in relays:
        relay.process.set_credentials(found.cluster_id, found.certificate, found.key, found.roots)
