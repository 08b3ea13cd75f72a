"""The HTTP server for monitoring.

aiohttp and prometheus-client are imported at the first connection: the import is a large part of a node's start, and
most nodes are never scraped.
"""

import asyncio
import errno
import secrets
import socket
import ssl
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing, suppress
from importlib import import_module
from typing import Self

from swarmlab import api
from swarmlab.edges.loop_driver import cancel_and_wait
from swarmlab.edges.network_address import Address
from swarmlab.serving.http.page_feed import PageFeed
from swarmlab.serving.http.targets import MetricsSource, ScrapeTarget
from swarmlab.serving.page import PageSource

#: Default port of the metrics of `swarmlab`.
PORT = 9377
#: Number of further ports that are tried if the user has not chosen one.
TRIES = 20


class MetricsServer:
    """HTTP server for monitoring. An async context manager: it listens while it is entered.

    Args:
        host: Address to listen on.
        port: Port to listen on; 0: any free one.
        own: The source of `/metrics`.
        targets: Returns all scrape targets, given the host:port of the request. Raises StateError with the text of an
            error response of `/sd`.
        others: Returns {name: the source of `/metrics/NAME`}, for each request.
        tls: Context for HTTPS; None: HTTP.
        tries: How many ports after `port` may be used if it is taken.
        also: Further addresses for the same port. One that is not available is skipped.
        page: Returns what the page at `/` shows; None: nothing.

    Raises on entering:
        StateError: The address or port is not available.
    """

    def __init__(
        self,
        host: str,
        port: int,
        own: MetricsSource,
        targets: Callable[[str], Iterable[ScrapeTarget]],
        *,
        others: Callable[[], Mapping[str, MetricsSource]] = dict,
        tls: ssl.SSLContext | None = None,
        tries: int = 0,
        also: Sequence[str] = (),
        page: Callable[[], PageSource | None] = lambda: None,
    ) -> None:
        self.host = host
        self.port = port
        self._own = own
        self._targets = targets
        self._others = others
        self._tls = tls
        self._tries = tries
        self._also = tuple(also)
        self._page = PageFeed(page)
        self._recording: asyncio.Task[None] | None = None
        self._log_key = secrets.token_urlsafe(16)
        self._listeners: list[socket.socket] = []
        #: Serves the connections. It starts with the first one, and until then they wait in the kernel.
        self._serving: asyncio.Task[None] | None = None

    @property
    def url(self) -> str:
        return f"{'http' if self._tls is None else 'https'}://{Address(self.host, self.port).text}"

    @property
    def page_url(self) -> str:
        """The address of the page with the key for log lines. Browsers do not send what follows the "#"."""
        return f"{self.url}/#key={self._log_key}"

    async def __aenter__(self) -> Self:
        await self._listen()
        for listener in self._listeners:
            asyncio.get_running_loop().add_reader(listener, self._start)
        self._recording = asyncio.create_task(self._page.run(), name="page")
        return self

    async def __aexit__(self, *failure: object) -> None:
        if self._recording is not None:
            await cancel_and_wait(self._recording)
        if self._serving is not None:
            await cancel_and_wait(self._serving)
        for listener in self._listeners:
            if listener.fileno() >= 0:
                asyncio.get_running_loop().remove_reader(listener)
                listener.close()

    async def _listen(self) -> None:
        last = self.port + (self._tries if self.port else 0)
        for port in range(self.port, last + 1):
            try:
                self._listeners += await _open_listeners(self.host, port)
            except OSError as error:
                if error.errno == errno.EADDRINUSE and port < last:
                    continue
                why = error.strerror or str(error)
                raise api.StateError(f"metrics server cannot listen on {self.host}:{port}: {why}") from error
            self.port = int(self._listeners[0].getsockname()[1])
            break
        for host in self._also:
            with suppress(OSError):
                self._listeners += await _open_listeners(host, self.port)

    def _start(self) -> None:
        for listener in self._listeners:
            asyncio.get_running_loop().remove_reader(listener)
        self._serving = asyncio.create_task(self._serve(), name="metrics server")

    async def _serve(self) -> None:
        """Import the server in a thread, and serve until the task is cancelled."""
        await asyncio.to_thread(import_module, "swarmlab.serving.http.routes")
        from swarmlab.serving.http.access import LOG_KEY, refuse_foreign_names
        from swarmlab.serving.http.routes import MetricsRoutes
        from swarmlab.serving.http.server import serve_http

        app = MetricsRoutes(self._own, self._targets, self._others, self._page, self.host).application()
        app[LOG_KEY] = self._log_key
        app.middlewares.append(refuse_foreign_names(self.host))
        async with serve_http(app, self._listeners, tls=self._tls):
            await asyncio.Event().wait()


async def _open_listeners(host: str, port: int) -> list[socket.socket]:
    """Return sockets that listen at all addresses of a host. Raises OSError if the port is not available."""
    server = await asyncio.get_running_loop().create_server(asyncio.Protocol, host, port, start_serving=False)
    with closing(server):
        listeners = [bound.dup() for bound in server.sockets]
    try:
        for listener in listeners:
            listener.listen()
    except OSError:
        for listener in listeners:
            listener.close()
        raise
    return listeners
