"""Clients of `bench requests`, in a process of their own.

`request_client.py HOST:PORT,... SECONDS RATE CONNECTIONS KEPT TIMEOUT`

Sends the result as JSON. It imports little of swarmlab, so that it starts quickly.
"""

import asyncio
import json
import sys
import time
from collections import Counter
from collections.abc import Sequence
from functools import partial
from itertools import cycle
from typing import Any, cast

import uvloop

from swarmlab.edges.network_address import to_address
from swarmlab.framework.process.message_socket import MessageSocket, connect_owner

REQUEST = b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n"
END = b"\r\n\r\nok\n"
#: Receives the bytes of all connections: a new buffer for each call would take most of the time.
_BUFFER = memoryview(bytearray(4096))


class RequestLoad:
    """Requests at a fixed rate, or as many as possible, over a fixed number of connections.

    Args:
        addresses: HOST:PORT of each node. New connections go to them in turn.
        seconds: Duration.
        rate: Requests per second in total; 0: each connection sends the next one after the answer.
        connections: Number of clients. Each has one connection at a time.
        kept: Requests of one connection.
        timeout: Seconds after which a request without an answer has failed.
    """

    def __init__(
        self, addresses: Sequence[str], seconds: float, rate: float, connections: int, kept: int, timeout: float
    ) -> None:
        self.loop = asyncio.get_running_loop()
        self.kept = kept
        self.timeout = timeout
        self._addresses = cycle(addresses)
        self._connections = connections
        self._pause = connections / rate if rate else 0.0
        self._start = self._last = time.monotonic()
        self.end = self._start + seconds
        self.answers = 0
        self._gap = 0.0
        self._failures: Counter[str] = Counter()
        self._failing: Counter[str] = Counter()
        self._latencies: list[float] = []

    async def run(self) -> dict[str, Any]:
        """Return the numbers of requests and failures, the longest time without an answer, and latencies."""
        async with asyncio.TaskGroup() as group:
            for number in range(self._connections):
                group.create_task(self._run_client(number))
        latencies = sorted(self._latencies) or [0.0]
        return {
            "requests": self.answers + self._failures.total(),
            "failures": self._failures.total(),
            "reasons": dict(self._failures),
            "failures_by_address": dict(self._failing),
            "longest_gap_ms": round(1000 * self._gap, 1),
            "requests_per_second": round(self.answers / (self._last - self._start)) if self.answers else 0,
            "latency_p50_ms": round(1000 * latencies[len(latencies) // 2], 2),
            "latency_p99_ms": round(1000 * latencies[len(latencies) * 99 // 100], 2),
        }

    async def _run_client(self, number: int) -> None:
        """Open one connection after the other."""
        due = self._start + self._pause * number / self._connections
        while due < self.end:
            connection = partial(_ClientConnection, self, due)
            address = next(self._addresses)
            try:
                async with asyncio.timeout(self.timeout):
                    _, client = await self.loop.create_connection(connection, *to_address(address))
                due = await client.done
            except (OSError, TimeoutError) as error:
                self._failures[type(error).__name__] += 1
                self._failing[address] += 1
                due = time.monotonic() + max(self._pause, 0.01)

    def on_answer(self, sent: float) -> float:
        """Count an answer. Return when the connection sends its next request."""
        now = time.monotonic()
        self.answers += 1
        self._gap = max(self._gap, now - self._last)
        self._last = now
        self._latencies.append(now - sent)
        return sent + self._pause if self._pause else now


class _ClientConnection(asyncio.BufferedProtocol):
    """One connection. `done` is when the next one sends its first request, or the error."""

    def __init__(self, load: RequestLoad, due: float) -> None:
        self._load, self._due = load, due
        self._left = load.kept
        self._received = b""
        self._is_waiting = False
        self.done: asyncio.Future[float] = load.loop.create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._plan()

    def _plan(self) -> None:
        """Send the next request when it is due. A late one counts from the time when it was due."""
        delay = self._due - time.monotonic()
        if delay <= 0:
            self._send()
        else:
            self._load.loop.call_later(delay, self._send)

    def _send(self) -> None:
        if self.done.done():
            return
        self._is_waiting = True
        self._transport.write(REQUEST)
        self._timer = self._load.loop.call_later(self._load.timeout, self._finish, TimeoutError())

    def get_buffer(self, _: int) -> memoryview:
        return _BUFFER

    def buffer_updated(self, size: int) -> None:
        self._received += _BUFFER[:size]
        if not self._received.endswith(END):
            return
        self._timer.cancel()
        self._is_waiting = False
        self._due = self._load.on_answer(self._due)
        self._left -= 1
        if not self._left or b"Connection: close" in self._received or self._due >= self._load.end:
            self._finish(None)
        else:
            self._received = b""
            self._plan()

    def connection_lost(self, error: Exception | None) -> None:
        # A server may close a connection without a request. Clients then open another one.
        self._finish((error or ConnectionAbortedError()) if self._is_waiting else None)

    def _finish(self, error: Exception | None) -> None:
        if not self.done.done():
            if self._is_waiting:
                self._timer.cancel()
            if error is None:
                self.done.set_result(self._due)
            else:
                self.done.set_exception(error)
            self._transport.close()


async def main() -> None:
    """Run the load of the arguments."""
    addresses, seconds, rate, connections, kept, timeout = sys.argv[1:]
    load = RequestLoad(addresses.split(","), float(seconds), float(rate), int(connections), int(kept), float(timeout))
    MessageSocket(connect_owner()).send(json.dumps(await load.run()).encode())


if __name__ == "__main__":
    uvloop.run(main())
