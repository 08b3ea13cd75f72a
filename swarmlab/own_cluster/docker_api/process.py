"""Binds the sockets of the Docker API, and starts the process that serves them at the first connection.

Most nodes never get a Docker command, so their start must not pay for it. In a process of its own, large lists, log
lines and slow readers do not delay the manager.
"""

import asyncio
import socket
import ssl
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Self

import msgspec

from swarmlab import api
from swarmlab.edges.grpc import sockets
from swarmlab.edges.grpc.sockets import DOCKER_SOCKET
from swarmlab.edges.log_output import Format, find_log_format
from swarmlab.edges.stacked_context import CleanupStack
from swarmlab.edges.tls.https_context import https_context
from swarmlab.framework.process.message_stream import Backoff, RunningProgram, keep_running
from swarmlab.framework.process.owned_process import Program
from swarmlab.own_cluster.docker_api.socket_handover import bind_unix, take_socket

#: Delays after a failure of the process, until the next connection starts another one.
BACKOFF = Backoff(1.0, 60.0)
#: Time for the answers that are under way at a stop.
STOP_SECONDS = 3.0
_BACKLOG = 128


class DockerTcpConfig(api.Value, frozen=True, kw_only=True):
    """Address of the Docker API for clients with a certificate, and PEM files."""

    host: str
    port: int
    #: CA of the client certificates.
    clients: str
    certificate: str
    key: str


def tls_context(config: DockerTcpConfig) -> ssl.SSLContext:
    """Return a context that accepts only clients with a certificate. Raises InvalidSpec if a file is not valid."""
    return https_context("the Docker API", config.certificate, config.key, config.clients)


class GatewayArguments(api.Value, frozen=True, kw_only=True):
    """Arguments of the process."""

    #: Path of the control socket that it calls.
    control: str
    #: Descriptors of the listening sockets.
    unix: int
    tcp: int | None = None
    tls: DockerTcpConfig | None = None
    #: How long it keeps the unix socket for the next process of the node; 0: it does not.
    linger_seconds: float = 0.0
    #: Format of the node's log; None: it has none.
    log_format: Format | None = None


class GatewayProcess:
    """Serves the Docker API for the cluster behind a control socket.

    An async context manager. On entry it binds the sockets; the process starts at the first connection, and again after
    a failure.

    Args:
        control: The control socket. It may be served later.
        tcp: Additional address; None: only the unix socket.
        linger_seconds: How long the unix socket outlives this process, if it was used. The next one takes it.
        record: Takes records: (component, event name, fields).

    Raises on entering:
        StateError: A socket cannot be bound.
        InvalidSpec: A certificate is not valid.
    """

    def __init__(
        self,
        control: Path,
        tcp: DockerTcpConfig | None = None,
        *,
        linger_seconds: float = 0.0,
        record: Callable[[str, str, Mapping[str, Any]], None] = lambda *_: None,
    ) -> None:
        self.path = control.absolute().with_name(DOCKER_SOCKET)
        self._control = control.absolute()
        self._tcp = tcp
        self._record = record
        self._linger_seconds = linger_seconds
        #: The server process goes on, and keeps the unix socket.
        self._has_left_server = False
        self._listening: list[socket.socket] = []
        self._stack = CleanupStack()

    @property
    def address(self) -> str:
        """The value of DOCKER_HOST for this machine."""
        return f"unix://{self.path}"

    @property
    def port(self) -> int:
        """The TCP port."""
        return int(self._listening[1].getsockname()[1])

    async def __aenter__(self) -> Self:
        async with CleanupStack() as stack:
            taken = await asyncio.to_thread(take_socket, self.path) if self._linger_seconds else None
            self._listening = [stack.enter_context(taken or bind_unix(self.path))]
            stack.callback(self._remove_socket, self.path.lstat().st_ino)
            if self._tcp is not None:
                tls_context(self._tcp)  # Errors have to appear now.
                self._listening.append(stack.enter_context(_bind_tcp(self._tcp.host, self._tcp.port)))
            group = await stack.enter_async_context(asyncio.TaskGroup())
            restarts = keep_running(self._run_process, BACKOFF, self._on_failure, self._wait_for_connection)
            running = group.create_task(restarts, name="docker api")
            stack.callback(running.cancel)
            self._stack = stack.pop_all()
        return self

    async def __aexit__(self, *failure: object) -> None:
        await self._stack.aclose()

    def _remove_socket(self, inode: int) -> None:
        if not self._has_left_server:
            sockets.remove(self.path, inode)

    def _on_failure(self, error: str, delay: float) -> None:
        self._record("docker-api", "process-ended", {"error": error, "seconds": delay})

    async def _wait_for_connection(self) -> None:
        connected = asyncio.Event()
        loop = asyncio.get_running_loop()
        for listening in self._listening:
            loop.add_reader(listening, connected.set)
        try:
            await connected.wait()
        finally:
            for listening in self._listening:
                loop.remove_reader(listening)

    async def _run_process(self) -> str:
        """Run the process until it ends. Return the error."""
        unix, *tcp = (listening.fileno() for listening in self._listening)
        arguments = GatewayArguments(
            control=str(self._control),
            unix=unix,
            tcp=tcp[0] if tcp else None,
            tls=self._tcp,
            linger_seconds=self._linger_seconds,
            log_format=find_log_format(),
        )
        program = Program(
            ("-m", "swarmlab.own_cluster.docker_api.server_process", msgspec.json.encode(arguments).decode()),
            files=(unix, *tcp),
            group="group",
        )
        try:
            async with RunningProgram(program, STOP_SECONDS) as process:
                try:
                    return f"exit code {await process.wait()}"
                except asyncio.CancelledError:
                    if self._linger_seconds:
                        process.release()
                        self._has_left_server = True
                    raise
        except api.StateError as error:
            return str(error)


def _bind_tcp(host: str, port: int) -> socket.socket:
    try:
        listening = socket.create_server(
            (host, port), family=socket.AF_INET6 if ":" in host else socket.AF_INET, backlog=_BACKLOG
        )
    except OSError as error:
        raise api.StateError(f"Docker API on {host}:{port}: {error.strerror}") from error
    listening.setblocking(False)
    return listening
