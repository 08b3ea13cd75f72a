"""Clients of `bench requests --hosts`, in a process of their own: a new connection for each request, at a fixed rate.

`connection_load.py tcp|udp|vanishing HOST:PORT,... RATE TIMEOUT`

They ask the addresses in turn, whatever the answers are, until their owner sends a message. Then they send a list of
all requests, which `outages.py` reads. The module imports little of swarmlab, so that it starts
quickly. If HOST is a name, each request sends a query for it to the first server of /etc/resolv.conf.
"""

import json
import os
import re
import resource
import select
import socket
import struct
import sys
import time
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from errno import EINPROGRESS
from itertools import cycle
from pathlib import Path

from swarmlab.edges.network_address import to_address
from swarmlab.framework.process.message_socket import MessageSocket, connect_owner

REQUEST = b"GET / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
END = b"\r\n\r\nok\n"
#: Reason of a request without an answer in time.
NO_ANSWER = "no answer"
#: Longest time between two checks of the time limits.
_PAUSE = 0.05
#: Requests that are sent before answers are received. There are more only if this process is too slow for the rate.
_SENT_AT_ONCE = 100
#: Ports of UDP clients at each of their addresses.
_FIRST_PORT, _PORTS = 10_000, 50_000
#: Closes a socket with a reset.
_RESET = struct.pack("ii", 1, 0)
#: A query after its id: recursion is desired, and there is one question. Its end: type A, class IN.
_QUERY_HEAD, _QUERY_END = struct.pack("!5H", 0x100, 1, 0, 0, 0), struct.pack("!B2H", 0, 1, 1)
#: Room for the answers that a name server sends at once after a pause, and the option that sets it for root.
_ANSWER_BYTES, _SO_RCVBUFFORCE = 8 << 20, 33


class OpenRequest:
    """A request without an answer."""

    __slots__ = ("address", "connection", "due", "is_sent", "received")

    def __init__(self, connection: socket.socket, address: str, due: float) -> None:
        self.connection = connection
        self.address = address
        #: When it had to be sent. The latency counts from here.
        self.due = due
        self.is_sent = False
        self.received = b""


class ConnectionLoad:
    """Requests at a fixed rate.

    Args:
        kind: `tcp`; `udp`: each request comes from an address and port that no other one has; `vanishing`: clients of
            TCP reset the connection as soon as they have sent the request.
        addresses: HOST:PORT of each node.
        rate: Requests per second in total.
        timeout: Seconds after which a request without an answer has failed.
    """

    def __init__(self, kind: str, addresses: Sequence[str], rate: float, timeout: float) -> None:
        self._is_udp, self._is_vanishing = kind == "udp", kind == "vanishing"
        self._targets = cycle([(address, to_address(address)) for address in addresses])
        self._rate, self._timeout = rate, timeout
        self._epoll = select.epoll()
        self._open: dict[int, OpenRequest] = {}
        #: All requests, the oldest first. Some have an answer already.
        self._pending: deque[OpenRequest] = deque()
        self._sent = 0
        #: The socket for queries. `getaddrinfo` would block, and threads are too slow for the rate.
        self._names = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        #: {id of a query: when its request was due, and its HOST:PORT}, the oldest first.
        self._queries: dict[bytes, tuple[float, str]] = {}
        if not all(_is_numeric(to_address(address).host) for address in addresses):
            self._names.connect((re.findall(r"(?m)^nameserver\s+(\S+)", Path("/etc/resolv.conf").read_text())[0], 53))
            self._names.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, _ANSWER_BYTES)
            self._epoll.register(self._names, select.EPOLLIN)
        #: When it was due, when it ended, the address, and the reason of a failure, of each request that has ended.
        self._ended: list[tuple[float, float, str, str]] = []

    def run(self, owner: int) -> list[tuple[float, float, str, str]]:
        """Send requests until the file `owner` is readable. Return all of them when they have ended."""
        self._epoll.register(owner, select.EPOLLIN)
        start, is_over = time.monotonic(), False
        while not is_over or self._open or self._queries:
            now = time.monotonic()
            for _ in range(0 if is_over else _SENT_AT_ONCE):
                if (due := start + self._sent / self._rate) > now:
                    break
                self._send(due)
            self._expire(now)
            next_due = start + self._sent / self._rate - time.monotonic()
            for file, _ in self._epoll.poll(_PAUSE if is_over else max(0.0, min(next_due, _PAUSE))):
                if file == owner:
                    is_over = True
                    self._epoll.unregister(owner)
                elif file == self._names.fileno():
                    self._receive_addresses()
                else:
                    self._on_ready(self._open[file])
        self._names.close()
        return self._ended

    def _send(self, due: float) -> None:
        address, target = next(self._targets)
        self._sent += 1
        if _is_numeric(target[0]):
            self._connect(due, address, target)
            return
        query = (self._sent & 0xFFFF).to_bytes(2)
        self._queries[query] = due, address
        name = b"".join(bytes([len(label)]) + label for label in target[0].encode().split(b"."))
        # A query is never repeated: without an answer, its request fails at the timeout.
        with suppress(ConnectionRefusedError):
            self._names.send(query + _QUERY_HEAD + name + _QUERY_END)

    def _receive_addresses(self) -> None:
        """Connect for each answer of the name server. Its last record ends with an address."""
        with suppress(BlockingIOError, ConnectionRefusedError):
            for _ in range(_SENT_AT_ONCE):
                answer = self._names.recv(4096, socket.MSG_DONTWAIT)
                if answer[:2] not in self._queries:
                    continue
                due, address = self._queries.pop(answer[:2])
                if any(answer[6:8]):
                    self._connect(due, address, (socket.inet_ntoa(answer[-4:]), to_address(address).port))
                else:
                    self._ended.append((due, time.monotonic(), address, f"no address, DNS code {answer[3] & 0xF}"))

    def _connect(self, due: float, address: str, target: tuple[str, int]) -> None:
        try:
            connection = socket.socket(socket.AF_INET, socket.SOCK_DGRAM if self._is_udp else socket.SOCK_STREAM)
        except OSError as refusal:  # Too many requests wait for an answer.
            self._ended.append((due, time.monotonic(), address, os.strerror(refusal.errno or 0)))
            return
        connection.setblocking(False)
        if self._is_udp:
            host, port = divmod(self._sent - 1, _PORTS)
            connection.bind((f"127.0.1.{host + 1}", _FIRST_PORT + port))
        request = OpenRequest(connection, address, due)
        self._open[connection.fileno()] = request
        self._pending.append(request)
        self._epoll.register(connection, select.EPOLLOUT)
        if (error := connection.connect_ex(target)) not in (0, EINPROGRESS):
            self._finish(request, os.strerror(error))

    def _on_ready(self, request: OpenRequest) -> None:
        try:
            if not request.is_sent:
                request.connection.send(REQUEST)
                request.is_sent = True
                if self._is_vanishing:
                    request.connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET)
                    self._finish(request)
                    return
                self._epoll.modify(request.connection, select.EPOLLIN)
                return
            data = request.connection.recv(4096)
        except OSError as error:
            self._finish(request, os.strerror(error.errno or 0))
            return
        request.received += data
        if request.received.endswith(END):
            self._finish(request)
        elif not data:
            self._finish(request, "closed without an answer")

    def _expire(self, now: float) -> None:
        while self._queries and self._queries[oldest := next(iter(self._queries))][0] + self._timeout <= now:
            due, address = self._queries.pop(oldest)
            self._ended.append((due, now, address, f"{NO_ANSWER} of the DNS server"))
        pending = self._pending
        while pending and (pending[0].connection.fileno() < 0 or pending[0].due + self._timeout <= now):
            request = pending.popleft()
            if request.connection.fileno() >= 0:
                self._finish(request, NO_ANSWER)

    def _finish(self, request: OpenRequest, failure: str = "") -> None:
        self._ended.append((request.due, time.monotonic(), request.address, failure))
        del self._open[request.connection.fileno()]
        request.connection.close()


def _is_numeric(host: str) -> bool:
    return host.replace(".", "").isdigit()


def main() -> None:
    """Run the load of the arguments."""
    kind, addresses, rate, timeout = sys.argv[1:]
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    owner = connect_owner()
    load, messages = ConnectionLoad(kind, addresses.split(","), float(rate), float(timeout)), MessageSocket(owner)
    messages.send(b"ready")
    messages.send(json.dumps(load.run(owner.fileno())).encode())


if __name__ == "__main__":
    main()
