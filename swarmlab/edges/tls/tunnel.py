"""TLS tunnel to a manager whose TLS gRPC's own implementation rejects."""

import asyncio
import ssl
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Self

import grpc

from swarmlab.edges.grpc.channel_options import COMMON_OPTIONS
from swarmlab.edges.loop_driver import begin_serving, cancel_and_wait
from swarmlab.edges.network_address import to_address
from swarmlab.edges.scratch import socket_directory

_READ_BYTES = 64 * 1024


class TlsTunnel:
    """A private unix socket. Each connection to it is forwarded to a manager over TLS.

    An async context manager: channels can be created while it is entered; on exit every connection is closed.

    Args:
        address: host:port of the manager, or its unix socket.
        context: Returns the TLS context for a new connection.
        server_name: The name in the manager's certificate; empty if nothing is verified.
    """

    def __init__(self, address: str | Path, context: Callable[[], ssl.SSLContext], server_name: str = "") -> None:
        self._address = address
        self._context = context
        self._server_name = server_name
        self._stack: ExitStack
        #: The private socket.
        self.path: Path
        self._server: asyncio.Server
        self._open: set[asyncio.Task[None]] = set()
        #: Why the last connection to the manager failed. gRPC sees only the socket.
        self.error = ""

    async def __aenter__(self) -> Self:
        with ExitStack() as stack:
            self.path = stack.enter_context(socket_directory()) / "bridge.sock"
            self._server = await asyncio.start_unix_server(self._forward, self.path, start_serving=False)
            await begin_serving(self._server)
            self._stack = stack.pop_all()
        return self

    async def __aexit__(self, *failure: object) -> None:
        self._server.close()
        await cancel_and_wait(*self._open)
        self._stack.close()

    def channel(self, authority: str, options: Sequence[tuple[str, int | str]] = ()) -> grpc.aio.Channel:
        """Return a channel to the manager. `authority` is the host name of its calls."""
        own = (*COMMON_OPTIONS, ("grpc.default_authority", authority))
        return grpc.aio.insecure_channel(f"unix:{self.path}", options=(*own, *options))

    async def _forward(self, inner: asyncio.StreamReader, answers: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._open.add(task)
        try:
            first = await inner.read(_READ_BYTES)
            if not first:  # Only a test whether the socket is there. The manager would log it as an error.
                return
            outer, requests = await self._connect()
            requests.write(first)
            async with asyncio.TaskGroup() as group:
                group.create_task(_copy(inner, requests))
                group.create_task(_copy(outer, answers))
        except ConnectionRefusedError:
            self.error = "connection refused"
        except (OSError, ValueError) as error:
            self.error = str(error)
        except asyncio.CancelledError:
            # Only `__aexit__` cancels. The server's own callback would log the cancellation as a failure.
            if self._server.is_serving():
                raise
        finally:
            self._open.discard(task)
            answers.close()

    async def _connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        context, name = self._context(), self._server_name
        if isinstance(self._address, Path):
            return await asyncio.open_unix_connection(self._address, ssl=context, server_hostname=name)
        return await asyncio.open_connection(*to_address(self._address), ssl=context, server_hostname=name)


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    try:
        while data := await reader.read(_READ_BYTES):
            writer.write(data)
            await writer.drain()
    except OSError:
        # The other side sees the end of the connection.
        pass
    finally:
        writer.close()
