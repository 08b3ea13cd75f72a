"""Serves an application of aiohttp. Neither answers nor the log quote a request that cannot be parsed."""

import asyncio
import logging
import socket
import ssl
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

from aiohttp import web
from aiohttp.http_exceptions import HttpProcessingError, LineTooLong

from swarmlab.edges.loop_driver import begin_serving
from swarmlab.edges.stacked_context import CleanupStack

#: Time for the answers that are under way at the end.
SHUTDOWN_SECONDS = 1.0
#: Default limit of the first line and of each header. Browsers send the cookies of all programs at `localhost`.
LINE_BYTES = 1 << 16

#: Returns the response with an HTTP status and a message.
ErrorResponse = Callable[[int, str], web.Response]

_log = logging.getLogger(__name__)


def text_response(status: int, message: str) -> web.Response:
    """Return an error as a line of text."""
    return web.Response(status=status, text=f"{message}\n")


def protocol_error(error: HttpProcessingError, respond: ErrorResponse, line_bytes: int) -> web.Response:
    """Return the last response on the connection of a request that is no HTTP, and log the kind of error.

    The text of the error quotes the request, whose headers and body may have passwords.
    """
    kind = type(error).__name__
    _log.warning("request_unreadable error=%s", kind)
    if isinstance(error, LineTooLong):
        response = respond(431, f"the request has a line or header of more than {line_bytes} bytes")
    else:
        response = respond(400, f"the request is not valid HTTP: {kind}")
    response.force_close()
    return response


class HttpConnection(web.RequestHandler):
    """Parses the requests of one client. Bodies stay compressed. The arguments are those of `serve_http`."""

    def __init__(self, server: web.Server, respond: ErrorResponse, line_bytes: int) -> None:
        super().__init__(
            server,
            loop=asyncio.get_running_loop(),
            access_log=None,  # type: ignore[arg-type]  # It is optional, in spite of its type.
            auto_decompress=False,
            max_line_size=line_bytes,
            max_field_size=line_bytes,
        )
        self._respond = respond

    def handle_error(
        self, request: web.BaseRequest, status: int = 500, exc: BaseException | None = None, message: str | None = None
    ) -> Any:
        """Answer a request that is no HTTP."""
        if not isinstance(exc, HttpProcessingError):
            return super().handle_error(request, status, exc, message)
        return protocol_error(exc, self._respond, self.max_line_size)


@asynccontextmanager
async def serve_http(
    app: web.Application,
    listeners: Iterable[socket.socket],
    *,
    tls: ssl.SSLContext | None = None,
    respond: ErrorResponse = text_response,
    line_bytes: int = LINE_BYTES,
) -> AsyncIterator[None]:
    """Serve an application while the context is entered. The handler of a client that disconnects is cancelled.

    Args:
        app: The application.
        listeners: Bound sockets, which are closed at the end.
        tls: Context for HTTPS; None: HTTP.
        respond: Returns the response to a request that cannot be parsed.
        line_bytes: Limit of the first line and of each header.
    """
    runner = web.AppRunner(app, shutdown_timeout=SHUTDOWN_SECONDS, handler_cancellation=True)
    await runner.setup()
    async with CleanupStack() as stack:
        stack.push_async_callback(runner.cleanup)
        assert runner.server is not None
        connection = partial(HttpConnection, runner.server, respond, line_bytes)
        for listener in listeners:
            loop = asyncio.get_running_loop()
            server = await loop.create_server(connection, sock=listener, ssl=tls, start_serving=False)
            stack.callback((await begin_serving(server)).close)
        yield
