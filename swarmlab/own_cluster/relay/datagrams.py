"""Forwards the datagrams of published UDP ports. Those of one client go to the same task."""

import asyncio
import errno
import socket
import struct
from collections import OrderedDict
from collections.abc import Callable, Container
from contextlib import suppress
from typing import Any

from swarmlab import api
from swarmlab.own_cluster.relay.listeners import IP_PKTINFO
from swarmlab.own_cluster.relay.poller import Poller
from swarmlab.own_cluster.relay.stream import StreamEnd

#: Time without a datagram in either direction after which a client may get another task.
IDLE_SECONDS = 60.0
#: Clients that have a task at the same time. Each holds a file and a local port of the machine, of which others need
#: some, too. If there are more, the flow that was answered and unused for the longest time ends.
MAX_FLOWS = 8192
#: Datagrams that wait until a task accepts them.
_MAX_WAITING = 32
#: Datagrams that are received from a socket before others get a turn.
_RECEIVED_AT_ONCE = 64
_MAX_BYTES = 65536
#: Bytes for datagrams that the kernel keeps while the relay waits for a processor. It counts about a kilobyte for each.
#: Only root may exceed the limit of the machine, with an option that Python does not name.
_KERNEL_BYTES, _SO_RCVBUFFORCE = 4 << 20, 33
#: The index of an interface, the local address, and the address of the datagram.
_IPV4_INFO = struct.Struct("=I4s4s")


class TaskDatagrams(StreamEnd):
    """A UDP socket that is connected to a task."""

    __slots__ = ("_connection", "_poller")

    def __init__(self, poller: Poller, connection: socket.socket) -> None:
        super().__init__()
        self._poller = poller
        self._connection = connection

    def start(self) -> None:
        if self._connection.fileno() >= 0:
            self._poller.add(self._connection.fileno(), self)

    def write(self, data: bytes) -> None:
        try:
            self._connection.send(data)
        except BlockingIOError:
            return  # The task does not keep up. Routers drop datagrams, too.
        except OSError as error:
            if error.errno != errno.EMSGSIZE and self._connection.fileno() >= 0:
                self.lose()

    def close(self) -> None:
        self.abort()

    def abort(self) -> None:
        self.other = None
        if self._connection.fileno() >= 0:
            self._poller.remove(self._connection.fileno())
            self._connection.close()

    def on_ready(self, _: int) -> None:
        for _ in range(_RECEIVED_AT_ONCE):
            try:
                data = self._connection.recv(_MAX_BYTES)
            except BlockingIOError:
                return
            except OSError:  # The task does not listen.
                self.lose()
                return
            if self.other is None:
                return
            self.other.write(data)


class DatagramFlow(StreamEnd):
    """The datagrams of one client.

    Args:
        send: Sends a datagram to the client.
        on_refused: Called if the task does not listen. The flow needs another one.
        on_closed: Called once, at the end.
    """

    __slots__ = (
        "_is_paused",
        "_on_closed",
        "_on_refused",
        "_send",
        "_waiting",
        "is_answered",
        "is_closed",
        "since",
        "task_id",
        "used_at",
    )

    def __init__(
        self,
        send: Callable[[bytes], None],
        on_refused: Callable[[DatagramFlow], None],
        on_closed: Callable[[DatagramFlow], None],
    ) -> None:
        super().__init__()
        self.is_answered = self.is_closed = False
        #: Time of the first and the last datagram.
        self.since = self.used_at = asyncio.get_running_loop().time()
        #: Task that gets the datagrams; empty before one was chosen.
        self.task_id = api.TaskId("")
        self._send, self._on_refused, self._on_closed = send, on_refused, on_closed
        #: Datagrams that no task has received for sure: they are sent again if the first one does not listen.
        self._waiting: list[bytes] = []
        self._is_paused = False

    def receive(self, data: bytes) -> None:
        """Pass a datagram of the client on."""
        if self.other is None:
            if len(self._waiting) < _MAX_WAITING:
                self._waiting.append(data)
            return
        self._waiting.clear()
        if not self._is_paused:
            self.other.write(data)

    def refuse(self) -> None:
        """Drop the datagrams of a client that gets no task."""
        self.close()

    def start(self) -> None:
        for data in tuple(self._waiting):
            if self.other is not None:  # It does not listen.
                self.other.write(data)

    def write(self, data: bytes) -> None:
        self.is_answered = True
        self._waiting.clear()
        self._send(data)

    def pause(self) -> None:
        self._is_paused = True

    def resume(self) -> None:
        self._is_paused = False

    def close(self) -> None:
        """End the flow. The next datagram of the client begins another one."""
        if not self.is_closed:
            self.is_closed = True
            other, self.other = self.other, None
            if other is not None:
                other.abort()
            self._on_closed(self)

    def abort(self) -> None:
        self.other = None
        if self._waiting and not self.is_closed:
            self._on_refused(self)
        else:
            self.close()


class FlowTable:
    """The flows of all clients, with a limit. A new one costs the same, however many there are."""

    def __init__(self, max_flows: int = MAX_FLOWS) -> None:
        self._max_flows = max_flows
        self._loop = asyncio.get_running_loop()
        #: Flows without and with an answer, the longest unused first.
        self._unanswered: OrderedDict[DatagramFlow, None] = OrderedDict()
        self._answered: OrderedDict[DatagramFlow, None] = OrderedDict()
        self._timer: asyncio.TimerHandle | None = None

    def use(self, flow: DatagramFlow) -> None:
        """Register a datagram of a flow."""
        flow.used_at = self._loop.time()
        if flow.is_answered:
            self._unanswered.pop(flow, None)
            self._answered[flow] = None
            self._answered.move_to_end(flow)
        else:
            self._unanswered[flow] = None
            self._unanswered.move_to_end(flow)
            if len(self._unanswered) + len(self._answered) > self._max_flows:
                next(iter(self._answered or self._unanswered)).close()
        if self._timer is None:
            self._timer = self._loop.call_later(IDLE_SECONDS, self._close_idle)

    def remove(self, flow: DatagramFlow) -> None:
        self._unanswered.pop(flow, None)
        self._answered.pop(flow, None)

    def _close_idle(self) -> None:
        latest = self._loop.time() - IDLE_SECONDS
        for flows in (self._unanswered, self._answered):
            while flows and next(iter(flows)).used_at <= latest:
                next(iter(flows)).close()
        is_used = self._unanswered or self._answered
        self._timer = self._loop.call_later(IDLE_SECONDS / 4, self._close_idle) if is_used else None


class DatagramListener:
    """A socket of a published UDP port.

    Args:
        on_flow: Called with the first datagram of a client. The flow needs a task.
        on_refused: Called if the task of a flow does not listen. The flow needs another one.
    """

    def __init__(
        self,
        poller: Poller,
        listener: socket.socket,
        table: FlowTable,
        on_flow: Callable[[DatagramFlow], None],
        on_refused: Callable[[DatagramFlow], None],
    ) -> None:
        self._poller = poller
        self._listener = listener
        self._table = table
        self._on_flow, self._on_refused = on_flow, on_refused
        #: {(client, local address that it asked): its flow}
        self._flows: dict[tuple[Any, bytes], DatagramFlow] = {}
        self._level, self._option = (
            (socket.IPPROTO_IPV6, socket.IPV6_PKTINFO)
            if listener.family == socket.AF_INET6
            else (socket.IPPROTO_IP, IP_PKTINFO)
        )
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _KERNEL_BYTES)
        with suppress(PermissionError):
            listener.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, _KERNEL_BYTES)
        poller.add(listener.fileno(), self)

    def keep_only(self, tasks: Container[api.TaskId]) -> None:
        """Close the flows to other tasks than these. Their clients go on with another task."""
        for flow in tuple(self._flows.values()):
            if flow.task_id and flow.task_id not in tasks:
                flow.close()

    def close(self) -> None:
        """Stop listening and close all flows."""
        self._poller.remove(self._listener.fileno())
        for flow in tuple(self._flows.values()):
            flow.close()
        self._listener.close()

    def on_failure(self) -> None:
        """Go on: the other clients of the port are in order."""

    def on_ready(self, _: int) -> None:
        for _ in range(_RECEIVED_AT_ONCE):
            try:
                data, control, _, client = self._listener.recvmsg(_MAX_BYTES, 64)
            except OSError:  # None is left, or an earlier answer was refused.
                return
            local = next((info for level, kind, info in control if (level, kind) == (self._level, self._option)), b"")
            key = (client, local)
            flow = self._flows.get(key)
            if flow is None:
                flow = self._flows[key] = self._new_flow(key)
                flow.receive(data)
                self._table.use(flow)
                self._on_flow(flow)
            else:
                flow.receive(data)
                self._table.use(flow)

    def _new_flow(self, key: tuple[Any, bytes]) -> DatagramFlow:
        client, local = key
        if self._level == socket.IPPROTO_IP and local:
            _, address, _ = _IPV4_INFO.unpack(local)
            local = _IPV4_INFO.pack(0, address, bytes(4))
        source = [(self._level, self._option, local)] if local else []

        def send(data: bytes) -> None:
            """Answer from the address that the client has asked, since it drops other answers."""
            with suppress(OSError):  # The client has gone, or the machine has lost the address.
                self._listener.sendmsg([data], source, 0, client)
            self._table.use(flow)

        def on_closed(flow: DatagramFlow) -> None:
            del self._flows[key]
            self._table.remove(flow)

        flow = DatagramFlow(send, self._on_refused, on_closed)
        return flow
