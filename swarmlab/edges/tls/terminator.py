"""The public port of a manager: TLS outside, one unix socket connection per client inside."""

import asyncio
import os
import socket
import ssl
import time
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple, Self
from urllib.parse import unquote

from cryptography import x509

from swarmlab import api
from swarmlab.control_plane.ca import ConnectionPeer, Identity
from swarmlab.edges.loop_driver import begin_serving, cancel_and_wait
from swarmlab.edges.scratch import socket_directory
from swarmlab.edges.tls.connection import ConnectionCallbacks, PlainConnection, TlsConnection
from swarmlab.edges.tls.x509 import identity_of

#: Length of the kernel's queue of new connections.
BACKLOG = 512
#: Pause before the next attempt, if the inner server's queue is full.
RETRY_SECONDS = 0.01


class ConnectionLimits(NamedTuple):
    """Limits on connections, against anonymous and faulty clients."""

    #: Open connections in total; each uses three file descriptors.
    connections: int = 10_000
    #: Open connections of one address; many nodes may share one.
    per_address: int = 2_000
    #: Connections in the handshake, in total and for one address, so that one silent client cannot block the others.
    handshakes: int = 512
    handshakes_per_address: int = 256
    #: Open connections without a certificate: joining nodes, and unknown clients.
    anonymous: int = 1_000
    handshake_seconds: float = 10.0
    #: Time without a byte in either direction. The inner server closes idle connections earlier, without losing a call.
    idle_seconds: float = 3_600.0
    anonymous_idle_seconds: float = 120.0
    #: Pause between two checks for idle connections.
    sweep_seconds: float = 10.0


class TlsTerminator:
    """Accepts TLS on host:port and forwards each connection to the server at `inside`, a unix socket.

    Client certificates are optional, but one that is foreign or has expired fails the handshake. Each connection
    reaches the inner server from a socket path of its own, in a directory that only this user can enter. `peer` maps
    that path to the client's identity.

    An async context manager: it listens while it is entered; on exit every connection is closed. For a graceful end,
    call `stop_listening`, stop the inner server, then exit.

    Args:
        host: Name or address to listen on; empty: all.
        port: 0: any free port.
        inside: The socket of the inner server, which must listen before the first client connects.
        context: Returns the TLS context for a new connection, so that a new certificate needs no restart.
        limits: Limits on connections.
        now: Returns seconds since 1970.

    Raises on entering:
        StateError: The address is not available.
    """

    def __init__(
        self,
        host: str,
        port: int,
        inside: Path,
        context: Callable[[], ssl.SSLContext],
        limits: ConnectionLimits = ConnectionLimits(),  # noqa: B008 - a constant
        now: Callable[[], float] = time.time,
    ) -> None:
        self._host, self._port = host, port
        self._inside = inside
        self._context = context
        self._limits = limits
        self._now = now
        self._server: asyncio.Server
        self._sweep: asyncio.TimerHandle
        self._stack = ExitStack()
        self._directory: Path
        #: {path of the plain side: its connection}
        self._by_path: dict[str, TlsConnection] = {}
        #: {connection: path of its plain side, "" before it has one}
        self._connections: dict[TlsConnection, str] = {}
        self._by_address: Counter[str] = Counter()
        #: Transports of the plain sides, also those that still send their last bytes.
        self._plain_transports: set[asyncio.WriteTransport] = set()
        #: {address: its connections in the handshake}
        self._handshakes: Counter[str] = Counter()
        self._anonymous = 0
        self._ending = False
        self._paths = 0
        #: Set when the last connection has closed, on both sides.
        self._empty = asyncio.Event()
        self._connecting: set[asyncio.Task[None]] = set()
        self._callbacks = ConnectionCallbacks(self._accept, self.identify, self._on_verified, self._on_closed)

    async def __aenter__(self) -> Self:
        loop = asyncio.get_running_loop()
        self._directory = self._stack.enter_context(socket_directory())
        try:
            self._server = await self._listen()
        except BaseException:
            self._stack.close()
            raise
        self._sweep = loop.call_later(self._limits.sweep_seconds, self._close_idle)
        return self

    async def __aexit__(self, *failure: object) -> None:
        # A connection that was accepted before may appear only now.
        self._ending = True
        self.stop_listening()
        await asyncio.sleep(0)
        self._sweep.cancel()
        await cancel_and_wait(*self._connecting)
        for connection in tuple(self._connections):
            connection.abort()
        for plain in tuple(self._plain_transports):
            # The inner server may no longer read what is buffered for it.
            plain.abort()
        while self._connections or self._plain_transports:
            self._empty.clear()
            await self._empty.wait()
        self._stack.close()

    @property
    def port(self) -> int:
        port: int = self._server.sockets[0].getsockname()[1]
        return port

    def __len__(self) -> int:
        return len(self._connections)

    def stop_listening(self) -> None:
        """Accept no more connections; the open ones continue."""
        loop = asyncio.get_running_loop()
        for listening in self._server.sockets:
            loop.remove_reader(listening.fileno())
        # asyncio may have accepted a connection without a transport yet. Closing the server at once would leak it, so
        # its task runs first.
        loop.call_soon(self._server.close)

    def peer(self, name: str) -> ConnectionPeer:
        """Return the client of a connection, given the inner server's name for it (`unix:PATH`).

        Raises:
            Forbidden: The connection did not come through this port, or is closed.
        """
        connection = self._by_path.get(unquote(name.removeprefix("unix:")))
        if connection is None or connection.peer is None:
            raise api.Forbidden(f"connection {name!r} did not come through the port of this manager, or is closed")
        return connection.peer

    def disconnect(self, node_id: api.NodeId) -> int:
        """Close the connections of a node, for instance a removed one. Return their number."""
        connections = [
            one for one in self._connections if one.peer and one.peer.identity and one.peer.identity.node_id == node_id
        ]
        for connection in connections:
            connection.close(f"node {node_id} was disconnected")
        return len(connections)

    # Callbacks of connections

    def _accept(self, connection: TlsConnection) -> str:
        """Register a new connection. Return why it is rejected, or ""."""
        limits = self._limits
        if self._ending:
            return "this port is closed"
        if len(self._connections) >= limits.connections:
            return f"{limits.connections} connections are open, the maximum"
        if self._by_address[connection.address] >= limits.per_address:
            return f"this address has {limits.per_address} open connections, the maximum"
        if self._handshakes.total() >= limits.handshakes:
            return f"{limits.handshakes} connections are in the handshake, the maximum"
        if self._handshakes[connection.address] >= limits.handshakes_per_address:
            return f"{limits.handshakes_per_address} connections of this address are in the handshake, the maximum"
        self._connections[connection] = ""
        self._by_address[connection.address] += 1
        self._handshakes[connection.address] += 1
        return ""

    def identify(self, der: bytes | None) -> Identity | None:
        """Return the client's identity, or None without a certificate. The handshake has verified the chain.

        Raises:
            InvalidSpec, ValueError: The certificate is not a node's, or has expired since it was verified.
        """
        if der is None:
            return None
        certificate = x509.load_der_x509_certificate(der)
        if certificate.not_valid_after_utc.timestamp() < self._now():
            raise api.InvalidSpec(f"certificate of {certificate.subject.rfc4514_string()}: it has expired")
        return identity_of(certificate)

    def _on_verified(self, connection: TlsConnection) -> None:
        """Connect the plain side after the handshake, or close the connection."""
        peer = connection.peer
        assert peer is not None
        _decrement(self._handshakes, connection.address)
        if peer.identity is None:
            self._anonymous += 1
            if self._anonymous > self._limits.anonymous:
                connection.close(f"{self._limits.anonymous} connections without a certificate are open, the maximum")
                return
        if self._ending:
            connection.abort()
            return
        task = asyncio.get_running_loop().create_task(self._connect(connection))
        self._connecting.add(task)
        task.add_done_callback(self._connecting.discard)

    def _on_closed(self, connection: TlsConnection) -> None:
        path = self._connections.pop(connection)
        self._check_empty()
        self._by_path.pop(path, None)
        _decrement(self._by_address, connection.address)
        if connection.peer is None:
            _decrement(self._handshakes, connection.address)
        elif connection.peer.identity is None:
            self._anonymous -= 1

    def _check_empty(self) -> None:
        if not self._connections and not self._plain_transports:
            self._empty.set()

    async def _listen(self) -> asyncio.Server:
        loop = asyncio.get_running_loop()
        try:
            host, port = self._host or None, self._port
            server = await loop.create_server(self._connection, host, port, backlog=BACKLOG, start_serving=False)
            return await begin_serving(server)
        except OSError as error:
            where = f"{self._host or '*'}:{self._port}"
            why = os.strerror(error.errno) if error.errno is not None and error.errno > 0 else str(error)
            raise api.StateError(
                f"cannot listen on {where}: {why}; another address is set with --listen-addr"
            ) from error

    def _connection(self) -> TlsConnection:
        return TlsConnection(self._callbacks, self._context(), self._limits.handshake_seconds)

    async def _connect(self, connection: TlsConnection) -> None:
        loop = asyncio.get_running_loop()
        self._paths += 1
        path = self._directory / str(self._paths)
        plain = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            plain.setblocking(False)
            plain.bind(str(path))
            async with asyncio.timeout(self._limits.handshake_seconds):
                await self._connect_socket(plain)
            # The socket keeps its name without the file.
            path.unlink()
            if connection.closing:
                plain.close()
                return
            self._connections[connection] = str(path)
            self._by_path[str(path)] = connection
            transport, _ = await loop.create_unix_connection(
                lambda: PlainConnection(connection, self._plain_transports, self._check_empty), sock=plain
            )
        except (OSError, TimeoutError) as error:
            plain.close()
            path.unlink(missing_ok=True)
            connection.close(f"the server at {self._inside} does not accept it: {error or 'timeout'}")
        except asyncio.CancelledError:
            plain.close()
            raise
        else:
            connection.attach(transport)

    async def _connect_socket(self, plain: socket.socket) -> None:
        # The loop's `sock_connect` treats EAGAIN, which the kernel returns for a full queue, as success.
        while True:
            try:
                plain.connect(str(self._inside))
            except BlockingIOError:
                await asyncio.sleep(RETRY_SECONDS)
            else:
                return

    def _close_idle(self) -> None:
        self._sweep = asyncio.get_running_loop().call_later(self._limits.sweep_seconds, self._close_idle)
        for connection in tuple(self._connections):
            if connection.peer is None:
                continue
            connection.idle_checks += 1
            known = connection.peer.identity is not None
            limit = self._limits.idle_seconds if known else self._limits.anonymous_idle_seconds
            if connection.idle_checks * self._limits.sweep_seconds > limit:
                connection.close(f"idle for {limit:g} s")


def _decrement(counts: Counter[str], address: str) -> None:
    counts[address] -= 1
    if not counts[address]:
        del counts[address]
