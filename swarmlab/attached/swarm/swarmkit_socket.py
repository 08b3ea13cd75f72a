"""SwarmKit's own control socket inside a Docker Engine. Only root on the machine of a manager can open it."""

import os
import socket
import struct
import sys
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import aclosing, asynccontextmanager, suppress
from pathlib import Path

from swarmlab import api
from swarmlab.edges.docker import EngineAddress
from swarmlab.edges.docker.address import DEFAULT_URL
from swarmlab.edges.grpc.client import Client
from swarmlab.edges.stacked_context import CleanupStack
from swarmlab.edges.tls.compatibility import unverified_context
from swarmlab.edges.tls.tunnel import TlsTunnel

#: End of its path, and its path in an Engine with the default settings.
_NAME = "/swarm/control.sock"
_DEFAULT_PATH = Path(f"/var/run/docker{_NAME}")
_CALL_SECONDS = 10.0
_TASKS = [api.WatchEntry(kind="task", action=action) for action in api.WatchActionKind if action]


class SwarmKitSocket:
    """What Docker's API lacks: the events of tasks."""

    def __init__(self, client: Client, path: Path) -> None:
        self._client = client
        self.path = path

    async def watch_tasks(self) -> AsyncGenerator[Sequence[api.WatchEvent]]:
        """Yield the changes of tasks in each commit. The first result is empty: later commits are included.

        Raises:
            SwarmlabError: The Engine has stopped.
        """
        async with aclosing(self._client.watch(_TASKS)) as messages:
            async for message in messages:
                yield message.events


@asynccontextmanager
async def open_swarmkit_socket(path: Path) -> AsyncIterator[SwarmKitSocket]:
    """Yield a client of the socket.

    Raises:
        SwarmlabError: It does not answer.
    """
    async with CleanupStack() as stack:
        # The path identifies the server: only root can create it.
        tunnel = await stack.enter_async_context(TlsTunnel(path, unverified_context))
        client = await stack.enter_async_context(Client(tunnel.path, _CALL_SECONDS))
        try:
            await client.list_clusters()
        except api.StateError as error:
            raise api.StateError(f"{path}: {tunnel.error or error}") from error
        yield SwarmKitSocket(client, path)


def find_swarmkit_socket(engine: EngineAddress) -> Path | None:
    """Return the control socket of this Engine; None if it has none that this user can open, or is behind a proxy."""
    address = engine.parse()
    if address.scheme != "http+unix" or sys.platform != "linux":  # Elsewhere the Engine is in a virtual machine.
        return None
    with suppress(OSError), socket.socket(socket.AF_UNIX) as connection:
        connection.connect(address.path)
        pid, _, _ = struct.unpack("3i", connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
        # systemd may have opened the socket for the Engine.
        is_usual = pid == 1 and Path(address.path).samefile(DEFAULT_URL.removeprefix("unix://"))
        path = _DEFAULT_PATH if is_usual else _find_in_process(pid)
        if path is not None and os.access(path, os.W_OK):
            return path
    return None


def _find_in_process(pid: int) -> Path | None:
    """Return the control socket that a process has opened."""
    files = set()
    for file in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):  # It has just closed the file.
            files.add(str(file.readlink()))
    for line in Path(f"/proc/{pid}/net/unix").read_text(errors="replace").splitlines():
        if line.endswith(_NAME):
            *_, inode, path = line.split(maxsplit=7)
            if f"socket:[{inode}]" in files:
                return Path(path)
    return None
