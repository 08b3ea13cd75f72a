"""A pool of HTTP connections that leaves no socket behind when it is closed."""

import asyncio
from typing import Any
from weakref import WeakSet

import aiohttp
from aiohttp.connector import Connection


class ClosingConnector(aiohttp.TCPConnector):
    """Also ends the connections of cancelled requests.

    aiohttp forgets such a connection at once, but with TLS its socket stays open until the server confirms the end.
    """

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self._opened: WeakSet[asyncio.Transport] = WeakSet()

    async def connect(self, *arguments: Any, **options: Any) -> Connection:
        connection = await super().connect(*arguments, **options)
        if connection.transport is not None:
            self._opened.add(connection.transport)
        return connection

    async def close(self, **options: Any) -> None:
        await super().close(**options)
        for transport in self._opened:
            transport.abort()
        await asyncio.sleep(0)  # The loop closes the sockets in its next turn.
