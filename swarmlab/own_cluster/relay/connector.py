"""Connects to the tasks of published ports, on this machine or through the relays of others."""

import asyncio
import errno
import socket
import sys
from collections.abc import Callable
from functools import partial

from swarmlab import api
from swarmlab.edges.network_address import to_address
from swarmlab.own_cluster.relay.datagrams import TaskDatagrams
from swarmlab.own_cluster.relay.link import TaskAddress
from swarmlab.own_cluster.relay.peer import RelayPeer
from swarmlab.own_cluster.relay.poller import READ, WRITE, Poller
from swarmlab.own_cluster.relay.stream import SocketEnd, StreamEnd
from swarmlab.own_cluster.relay.tls import RelayTls

#: Timeout of a task. It must be shorter than that of a request of another relay.
CONNECT_SECONDS = 1.0
#: Time for which the first connection to a task behind Docker's proxy must stay open. On a busy machine, Docker needs
#: it to close the connection to a container whose program does not listen.
_PROOF_SECONDS = 0.1
#: Receives the connection to a task; None if the task refuses or does not answer.
OnConnected = Callable[[StreamEnd | None], None]


class TaskConnector:
    """Opens connections to tasks. Each is requested once, for one client: tasks see no other connections.

    Args:
        max_file: Number of an open file from which too few are left. Then tasks are refused.
        on_no_files: Called with the published port of a client to whom this happens.
    """

    def __init__(
        self, poller: Poller, max_file: int = sys.maxsize, on_no_files: Callable[[int], None] = lambda _: None
    ) -> None:
        self._poller = poller
        self._max_file = max_file
        self._on_no_files = on_no_files
        #: {task: its open connections}, without those through another relay.
        self._streams: dict[api.TaskId, set[SocketEnd]] = {}
        #: Docker's proxy is in front of tasks at 127.0.0.1. It accepts connections for programs that do not listen yet,
        #: and closes them at once.
        self.has_proxy = False
        #: Tasks behind the proxy whose programs listen.
        self._proven: set[api.TaskId] = set()
        self._tls: RelayTls | None = None
        self._peers: dict[str, RelayPeer] = {}

    def set_credentials(self, tls: RelayTls) -> None:
        """Use a new certificate for new links."""
        self._tls = tls
        for peer in self._peers.values():
            peer.renew(tls)

    def awaits_answer(self, task_id: api.TaskId) -> bool:
        """Return whether a client waits for this task."""
        return any(stream.awaits_answer for stream in self._streams.get(task_id, ()))

    def connect(self, route: api.Route, backend: api.RouteBackend, on_connected: OnConnected) -> None:
        """Request a connection to a task, through the relay of its node if it has one."""
        if backend.relay:
            peer = self._peer(backend.relay)
            if peer is None:
                on_connected(None)
            else:
                peer.open(TaskAddress(route.protocol, route.port, backend.task_id), on_connected)
            return
        address = to_address(backend.address)
        is_udp = route.protocol is api.PortProtocol.UDP
        connection = self._open_socket(address, socket.SOCK_DGRAM if is_udp else socket.SOCK_STREAM)
        if connection is None:
            self._on_no_files(route.port)
            on_connected(None)
        elif not is_udp:
            self._connect_socket(backend, connection, address, on_connected)
        elif connection.connect_ex(address):  # No local port is left. The task notices nothing.
            connection.close()
            on_connected(None)
        else:
            on_connected(TaskDatagrams(self._poller, connection))

    def _peer(self, address: str) -> RelayPeer | None:
        """Return the relay at an address; None before this one has a certificate."""
        peer = self._peers.get(address)
        if peer is None and self._tls is not None:
            peer = self._peers[address] = RelayPeer(self._poller, address, self._tls, self._remove_peer)
        return peer

    def _remove_peer(self, address: str) -> None:
        self._peers.pop(address).close()

    def _open_socket(self, address: tuple[str, int], kind: int) -> socket.socket | None:
        """Return a new socket; None if too few files are left."""
        try:
            connection = socket.socket(
                socket.AF_INET6 if ":" in address[0] else socket.AF_INET, kind | socket.SOCK_NONBLOCK
            )
        except OSError:
            return None
        if connection.fileno() < self._max_file:
            return connection
        connection.close()
        return None

    def _connect_socket(
        self, backend: api.RouteBackend, connection: socket.socket, address: tuple[str, int], on_connected: OnConnected
    ) -> None:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        error = connection.connect_ex(address)
        if error == errno.EINPROGRESS:  # A program on this machine has accepted the connection by the second call.
            error = connection.connect_ex(address)
        finish = partial(self._on_connected, backend, connection, on_connected)
        if error == errno.EALREADY:
            ConnectionCheck(self._poller, connection, finish, WRITE)
        elif not error and self.has_proxy and address[0].startswith("127.") and backend.task_id not in self._proven:
            ConnectionCheck(self._poller, connection, finish, READ)
        else:
            finish(error)

    def _on_connected(
        self, backend: api.RouteBackend, connection: socket.socket, on_connected: OnConnected, error: int
    ) -> None:
        if error:
            connection.close()
            on_connected(None)
            return
        task_id = backend.task_id
        if self.has_proxy:
            self._proven.add(task_id)
        end = SocketEnd(self._poller, connection, partial(self._on_closed, task_id))
        self._streams.setdefault(task_id, set()).add(end)
        on_connected(end)

    def _on_closed(self, task_id: api.TaskId, end: SocketEnd) -> None:
        streams = self._streams[task_id]
        streams.remove(end)
        if not streams:
            del self._streams[task_id]


class ConnectionCheck:
    """Waits until a socket is connected (`WRITE`), or until the program behind Docker's proxy is proven (`READ`).

    The proxy closes the connection at once if no program listens. The client's bytes are not sent before.

    Args:
        on_done: Receives an error number; 0: the connection can be used.
    """

    def __init__(self, poller: Poller, connection: socket.socket, on_done: Callable[[int], None], event: int) -> None:
        self._poller = poller
        self._connection = connection
        self._on_done = on_done
        self._event = event
        poller.add(connection.fileno(), self, event)
        seconds, result = (CONNECT_SECONDS, errno.ETIMEDOUT) if event == WRITE else (_PROOF_SECONDS, 0)
        self._timer = asyncio.get_running_loop().call_later(seconds, self._finish, result)

    def on_failure(self) -> None:
        self._finish(errno.EIO)

    def on_ready(self, _: int) -> None:
        error = self._connection.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if not error and self._event == READ and not self._connection.recv(1, socket.MSG_PEEK):
            error = errno.ECONNREFUSED
        self._finish(error)

    def _finish(self, error: int) -> None:
        if self._timer.cancelled():
            return
        self._timer.cancel()
        self._poller.remove(self._connection.fileno())
        self._on_done(error)
