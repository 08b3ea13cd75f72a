"""A node with the Docker API, and requests to it. No request leaves the directory of the test."""

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from swarmlab.own_cluster.daemon import Daemon, DaemonConfig
from swarmlab.own_cluster.docker_api.process import GatewayArguments
from swarmlab.own_cluster.docker_api.server_process import serve


class DockerClient:
    """Sends requests to one socket."""

    def __init__(self, session: aiohttp.ClientSession, path: Path) -> None:
        self.session = session
        self.path = path

    async def __call__(self, method: str, path: str, body: Any = None, **given: Any) -> tuple[int, Any]:
        """Return the status, and the JSON or text of the answer."""
        async with self.session.request(method, f"http://docker{path}", json=body, **given) as answer:
            is_json = answer.content_type == "application/json"
            return answer.status, await (answer.json() if is_json else answer.text())

    async def raw(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Open a connection."""
        return await asyncio.open_unix_connection(self.path)


@asynccontextmanager
async def docker_client(path: Path) -> AsyncIterator[DockerClient]:
    """Yield a client for the socket at `path`."""
    async with aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(path))) as session:
        yield DockerClient(session, path)


@asynccontextmanager
async def docker_node(
    folder: Path, engine: Path | None = None, executor: str = "sim"
) -> AsyncIterator[tuple[Daemon, DockerClient]]:
    """Yield a node, and a client of its Docker API. `engine` is the socket of its Engine."""
    config = DaemonConfig(state_dir=folder, listen_addr="127.0.0.1:0", executor=executor, hostname="n1", tick_ms=50)
    path = folder / "d.sock"
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("DOCKER_HOST", f"unix://{engine or folder / 'no-engine.sock'}")
        async with Daemon(config) as daemon:
            path.unlink(missing_ok=True)
            listening = socket.socket(socket.AF_UNIX)
            listening.bind(str(path))
            listening.listen()
            arguments = GatewayArguments(control=str(daemon.socket), unix=listening.detach())
            async with serve(arguments), docker_client(path) as client:
                yield daemon, client
