"""The process of the Docker API: `python -m swarmlab.own_cluster.docker_api.server_process ARGUMENTS`, as JSON.

It ends with its owner.
"""

import asyncio
import os
import socket
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import msgspec

from swarmlab import api
from swarmlab.edges.grpc.client import Client
from swarmlab.edges.log_output import configure_logging
from swarmlab.edges.stacked_context import CleanupStack
from swarmlab.framework.process.message_socket import connect_owner
from swarmlab.framework.process.message_stream import MessageStream
from swarmlab.own_cluster.docker_api.process import GatewayArguments, tls_context
from swarmlab.own_cluster.docker_api.server import CALL_SECONDS, MAX_LINE_BYTES, DockerServer, error_response
from swarmlab.own_cluster.docker_api.socket_handover import SocketHandover
from swarmlab.serving.http.server import serve_http


def main() -> None:
    """Serve until the input ends."""
    try:
        asyncio.run(_run(msgspec.json.decode(sys.argv[1], type=GatewayArguments)))
    except api.StateError as error:
        raise SystemExit(f"swarmlab: Docker API: {error}") from error


async def _run(arguments: GatewayArguments) -> None:
    if arguments.log_format is not None:
        configure_logging(arguments.log_format, {"": "warning"})  # Lower levels have a line for each connection.
    if arguments.tls is not None:
        import swarmlab.own_cluster.docker_api.tls_server  # noqa: F401 - with a low priority, this takes long on a busy machine
    # The manager has priority, and an answer does not interrupt a decision.
    owner = await MessageStream.open(connect_owner(nice=10, batch=True))
    handover = None
    if arguments.linger_seconds:
        listening = socket.socket(fileno=os.dup(arguments.unix))
        handover = SocketHandover(listening)
    async with serve(arguments):
        await owner.receive()
    owner.close()
    if handover is not None:
        _close_output()
        await handover.wait(arguments.linger_seconds)


def _close_output() -> None:
    """Let readers of the owner's output see its end."""
    nothing = os.open(os.devnull, os.O_WRONLY)
    os.dup2(nothing, 1)
    os.dup2(nothing, 2)
    os.close(nothing)


@asynccontextmanager
async def serve(arguments: GatewayArguments) -> AsyncIterator[None]:
    """Serve the listening sockets of the arguments while the context is entered."""
    async with (
        Client(Path(arguments.control), CALL_SECONDS) as client,
        DockerServer(client) as server,
        CleanupStack() as stack,
    ):
        unix = socket.socket(fileno=arguments.unix)
        if arguments.tcp is not None and arguments.tls is not None:
            from swarmlab.own_cluster.docker_api.tls_server import DockerTlsTerminator  # Most nodes do not need it.

            listening, inside = socket.socket(fileno=arguments.tcp), Path(unix.getsockname())
            await stack.enter_async_context(DockerTlsTerminator(listening, tls_context(arguments.tls), inside))
        app = server.application()
        await stack.enter_async_context(serve_http(app, [unix], respond=error_response, line_bytes=MAX_LINE_BYTES))
        yield


if __name__ == "__main__":
    main()
