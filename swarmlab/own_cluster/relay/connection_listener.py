"""Accepts the connections of clients and of other relays."""

import asyncio
import errno
import os
import socket
from collections.abc import Callable

from swarmlab.own_cluster.relay.poller import Poller
from swarmlab.own_cluster.relay.stream import reset_connection

#: Connections that are accepted at once, before others get a turn.
_ACCEPTED_AT_ONCE = 64
#: After a longer time without a connection, there is probably only one.
_BURST_SECONDS = 0.002
#: Pause in accepting while all files are in use. New connections wait in the kernel's queue.
_FILES_PAUSE = 0.05
#: If all files stay in use for this time, connections are refused, until some are free.
_PATIENCE_SECONDS = 5.0
_NO_FILES = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)


class ConnectionListener:
    """A socket that listens.

    Args:
        serve: Receives each connection.
        max_file: Number of an open file from which too few are left. A new file has the lowest free number.
        on_full: Called with the number of refused connections, again and again while connections wait for a free file.
    """

    def __init__(
        self,
        poller: Poller,
        listener: socket.socket,
        serve: Callable[[socket.socket], None],
        max_file: int,
        on_full: Callable[[int], None] = lambda _: None,
    ) -> None:
        self._poller = poller
        self._listener = listener
        self._serve = serve
        self._max_file = max_file
        self._on_full = on_full
        self._loop = asyncio.get_running_loop()
        self._accepted_at = 0.0
        #: Since when all files are in use; None: some are free.
        self._full_since: float | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._start()

    def close(self) -> None:
        """Accept no more connections, and close the socket."""
        if self._timer is not None:
            self._timer.cancel()
        self._poller.remove(self._listener.fileno())
        self._listener.close()

    def on_failure(self) -> None:
        self._pause()

    def on_ready(self, _: int) -> None:
        now = self._loop.time()
        if self._full_since is not None:
            if not self._has_free_files():
                self._on_full(self._refuse_all() if now - self._full_since > _PATIENCE_SECONDS else 0)
                self._pause()
                return
            self._full_since = None
        is_burst, self._accepted_at = now - self._accepted_at < _BURST_SECONDS, now
        for _ in range(_ACCEPTED_AT_ONCE if is_burst else 1):
            try:
                connection, _ = self._listener.accept()
            except BlockingIOError, ConnectionAbortedError:
                return
            except OSError as error:
                if error.errno not in _NO_FILES:
                    raise
                is_full = True
            else:
                is_full = connection.fileno() >= self._max_file
                connection.setblocking(False)
                self._serve(connection)
            if is_full:
                self._full_since = now
                self._on_full(0)
                self._pause()
                return

    def _start(self) -> None:
        self._timer = None
        self._poller.add(self._listener.fileno(), self)

    def _pause(self) -> None:
        self._poller.remove(self._listener.fileno())
        self._timer = self._loop.call_later(_FILES_PAUSE, self._start)

    def _has_free_files(self) -> bool:
        try:
            lowest = os.dup(self._listener.fileno())
        except OSError:
            return False
        os.close(lowest)
        return lowest < self._max_file

    def _refuse_all(self) -> int:
        """Reset the connections that wait. Return their number."""
        for number in range(_ACCEPTED_AT_ONCE):
            try:
                connection, _ = self._listener.accept()
            except OSError:  # None is left, or not even a file for this.
                return number
            reset_connection(connection)
        return _ACCEPTED_AT_ONCE
