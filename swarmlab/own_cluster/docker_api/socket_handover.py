"""Keeps the socket of the Docker API between two processes of a node.

Containers that mount the socket have the file, not its name: with a new file at every start, they would lose the
cluster. So the last server keeps the socket open, and the next node process takes it. Requests wait meanwhile.
"""

import asyncio
import os
import socket
from contextlib import suppress
from pathlib import Path

from swarmlab import api
from swarmlab.edges.grpc import sockets

#: Name of the socket, beside that of the Docker API, at which the next process takes it.
HANDOVER_SOCKET = "docker.next"
#: Time for the earlier server to end its answers.
_TAKE_SECONDS = 5.0
_BACKLOG = 128


def bind_unix(path: Path) -> socket.socket:
    """Return a listening socket that only this user can open. Raises StateError."""
    sockets.prepare(path)
    listening = socket.socket(socket.AF_UNIX)
    try:
        listening.bind(str(path))
        path.chmod(0o600)  # Nobody can connect before `listen`.
        listening.listen(_BACKLOG)
        listening.setblocking(False)
    except OSError as error:
        listening.close()
        raise api.StateError(f"socket {path}: {error.strerror}") from error
    return listening


class SocketHandover:
    """Offers a listening socket to the next process.

    Args:
        listening: The socket. It must stay open.
    """

    def __init__(self, listening: socket.socket) -> None:
        self._listening = listening
        self._path = Path(listening.getsockname())
        self._inode = self._path.lstat().st_ino
        self._next_path = self._path.with_name(HANDOVER_SOCKET)
        #: It is open from now on, so the next process can wait for the end of this one.
        self._next = bind_unix(self._next_path)
        self._next_inode = self._next_path.lstat().st_ino

    async def wait(self, seconds: float) -> None:
        """Wait until the next process has taken the socket. Remove the socket if none comes within this time."""
        try:
            async with asyncio.timeout(seconds):
                connection, _ = await asyncio.get_running_loop().sock_accept(self._next)
            with connection:
                socket.send_fds(connection, [b"\0"], [self._listening.fileno()])
        except TimeoutError:
            sockets.remove(self._path, self._inode)
        finally:
            sockets.remove(self._next_path, self._next_inode)  # The state directory may have been replaced.
            self._next.close()


def take_socket(path: Path) -> socket.socket | None:
    """Return the listening socket at this path that an earlier process has left; None if there is none."""
    with socket.socket(socket.AF_UNIX) as connection, suppress(OSError):
        connection.settimeout(_TAKE_SECONDS)
        connection.connect(str(path.with_name(HANDOVER_SOCKET)))
        _, files, _, _ = socket.recv_fds(connection, 1, 1)
        if files:
            taken = socket.socket(fileno=files[0])
            taken.setblocking(False)
            os.set_inheritable(taken.fileno(), False)
            if path.is_socket() and taken.getsockname() == str(path):
                return taken
            taken.close()  # Somebody has removed the file.
    return None
