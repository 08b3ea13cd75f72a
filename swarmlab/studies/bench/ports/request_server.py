"""HTTP server of the tasks of `bench requests`. It imports nothing else of swarmlab, so that it starts quickly.

After SIGTERM it still answers over open connections, and asks their clients to open others. It ends with the last one.
With the argument `udp`, it answers each datagram instead. With `open`, other hosts reach it without a relay.
"""

import asyncio
import os
import signal
import socket
import sys
from typing import Any, cast

import uvloop

_ANSWER = b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nok\n"
_LAST_ANSWER = b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\nConnection: close\r\n\r\nok\n"
#: Receives the bytes of all connections: a new buffer for each call would take most of the time.
_BUFFER = memoryview(bytearray(4096))
#: Bytes for datagrams that the kernel keeps.
_KERNEL_BYTES = 4 << 20


class _ServerState:
    """What the connections share."""

    def __init__(self) -> None:
        self.is_stopping = False
        self.connections = 0
        #: Set when the last connection has closed.
        self.empty = asyncio.Event()


class _ServerConnection(asyncio.BufferedProtocol):
    def __init__(self, state: _ServerState) -> None:
        self._state = state

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._state.connections += 1
        self._state.empty.clear()

    def get_buffer(self, _: int) -> memoryview:
        return _BUFFER

    def buffer_updated(self, size: int) -> None:
        if not bytes(_BUFFER[:size]).endswith(b"\r\n\r\n"):
            return
        if self._state.is_stopping:
            self._transport.write(_LAST_ANSWER)
            self._transport.close()
        else:
            self._transport.write(_ANSWER)

    def connection_lost(self, _: Exception | None) -> None:
        self._state.connections -= 1
        if not self._state.connections:
            self._state.empty.set()


class _DatagramServer(asyncio.DatagramProtocol):
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.DatagramTransport, transport)
        # It loses no datagram while it waits for a processor.
        transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _KERNEL_BYTES)

    def datagram_received(self, _: bytes, client: tuple[str | Any, int]) -> None:
        self._transport.sendto(_ANSWER, client)


async def main() -> None:
    """Serve on the port of the task until SIGTERM."""
    loop, state, stopping = asyncio.get_running_loop(), _ServerState(), asyncio.Event()
    loop.add_signal_handler(signal.SIGTERM, stopping.set)
    host, port = "0.0.0.0" if "open" in sys.argv else "127.0.0.1", int(os.environ["PORT"])  # noqa: S104
    if "udp" in sys.argv:
        await loop.create_datagram_endpoint(_DatagramServer, (host, port))
        await stopping.wait()
        return
    server = await loop.create_server(lambda: _ServerConnection(state), host, port, backlog=1024)
    await stopping.wait()
    state.is_stopping = True
    server.close()
    if state.connections:
        await state.empty.wait()


if __name__ == "__main__":
    uvloop.run(main())
