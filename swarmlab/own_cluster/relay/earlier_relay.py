"""Replaces the running relay of version 0.2 after an upgrade of its node process.

That version holds the sockets of the published ports itself, and has no command that passes them on. So they are
duplicated, and it is ended at a moment without a client.
"""

import asyncio
import os
import signal
import socket
import struct
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from swarmlab import api
from swarmlab.framework.process.system_calls import pidfd_getfd, pidfd_open
from swarmlab.own_cluster.relay.control import connect_in_directory
from swarmlab.own_cluster.relay.port_holder import PortKey

#: Name of its socket in the directory of the relay.
EARLIER_SOCKET = "relay.sock"
#: It ends by itself after a minute. Until then, this is the longest wait for a moment without a client.
_WAIT_SECONDS, _PAUSE = 45.0, 0.005


class EarlierRelay:
    """A relay of version 0.2 that has outlived its node process.

    Args:
        pid: Its process.
        peer_port: Its port for other relays. Those of other nodes usually have the same one.
    """

    def __init__(self, pid: int, peer_port: int) -> None:
        self._pid = pid
        self._peer_port = peer_port
        #: Duplicates of the sockets of its published ports; none if this user may not duplicate them.
        self.published: dict[PortKey, list[socket.socket]] = {}
        for one in self._sockets():
            port = one.getsockname()[1] if _accepts_clients(one) else peer_port
            if port == peer_port:
                one.close()
            else:
                protocol = api.PortProtocol.TCP if one.type == socket.SOCK_STREAM else api.PortProtocol.UDP
                self.published.setdefault((protocol, port), []).append(one)

    @classmethod
    def find(cls, directory: str, peer_port: int) -> "EarlierRelay | None":
        """Return the relay of a directory, if one runs."""
        connection = connect_in_directory(directory, EARLIER_SOCKET)
        if connection is None:
            return None
        with connection:
            credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, struct.calcsize("3i"))
            return cls(struct.unpack("3i", credentials)[0], peer_port)

    async def end(self) -> None:
        """End it as soon as it serves no client."""
        deadline = time.monotonic() + (_WAIT_SECONDS if self.published else 0.0)
        with suppress(ProcessLookupError):
            while time.monotonic() < deadline:
                if not self._has_client() and self._end_if_unused():
                    return
                await asyncio.sleep(_PAUSE)
            os.kill(self._pid, signal.SIGKILL)

    def _end_if_unused(self) -> bool:
        """Return whether it was ended. Meanwhile it is stopped, so that it accepts no client."""
        os.kill(self._pid, signal.SIGSTOP)
        is_unused = not self._has_client()
        os.kill(self._pid, signal.SIGKILL if is_unused else signal.SIGCONT)
        return is_unused

    def _has_client(self) -> bool:
        return any(map(self._is_for_client, self._sockets()))

    def _is_for_client(self, one: socket.socket) -> bool:
        """Return whether a socket is connected to a client or a task. Others are links to relays, and may be unused."""
        with one:
            if one.type != socket.SOCK_STREAM or one.family not in (socket.AF_INET, socket.AF_INET6):
                return False
            try:
                return self._peer_port not in (one.getsockname()[1], one.getpeername()[1])
            except OSError:
                return False

    def _sockets(self) -> Iterator[socket.socket]:
        """Yield duplicates of its sockets; none without the permission."""
        with suppress(OSError):
            process = pidfd_open(self._pid)
            try:
                for file in Path(f"/proc/{self._pid}/fd").iterdir():
                    with suppress(OSError):  # It has just closed the file, or the permission is missing.
                        if str(file.readlink()).startswith("socket:"):
                            yield socket.socket(fileno=pidfd_getfd(process, int(file.name)))
            finally:
                os.close(process)


def _accepts_clients(one: socket.socket) -> bool:
    """Return whether a socket listens, or is that of a published UDP port."""
    if one.family not in (socket.AF_INET, socket.AF_INET6):
        return False
    if one.type == socket.SOCK_STREAM:
        return bool(one.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN))
    try:
        one.getpeername()
    except OSError:
        return True
    return False
