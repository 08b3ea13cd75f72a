"""Polls the sockets of the data path.

A relay spends much of its time on wake-ups. So its event loop waits for these sockets itself, and calls their owners
without a handle of asyncio (`bench requests`).
"""

import asyncio
import logging
import select
import selectors
from collections.abc import Callable
from time import monotonic
from typing import Protocol

_log = logging.getLogger(__name__)

READ, WRITE = select.EPOLLIN, select.EPOLLOUT
#: Sockets that are reported at once.
_EVENTS_AT_ONCE = 256
#: A round goes on for at most this time while further sockets become ready. Each link sends once for all of them, which
#: costs as much as several requests.
_ROUND_SECONDS = 0.002


class PolledSocket(Protocol):
    """Owner of a socket that is polled."""

    def on_ready(self, events: int, /) -> None:
        """Handle events. They may be outdated: the owner has to try the operation."""

    def on_failure(self) -> None:
        """Close the connection, since `on_ready` has raised an unexpected error. Those of others go on."""


class Poller(selectors.EpollSelector):
    """Calls the owner of a socket when that is ready, and is the selector of a relay's event loop.

    A broken connection is reported even if no events are requested.
    """

    def __init__(self) -> None:
        super().__init__()
        self._epoll = select.epoll()
        self._owners: dict[int, PolledSocket] = {}
        self._deferred: list[Callable[[], None]] = []
        self._is_polling = False
        # The files of asyncio are rarely ready. Their set lies in that of the sockets.
        self._asyncio_file = self.fileno()
        self._epoll.register(self._asyncio_file, READ)

    def attach(self) -> None:
        """Poll the sockets in the running event loop, which has another selector."""
        asyncio.get_running_loop().add_reader(self._epoll.fileno(), self.select, 0)

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        """Wait until a file is ready. Call the owners of sockets, and return the files of asyncio."""
        has_files, owners, self._is_polling = False, self._owners, True
        ready = self._epoll.poll(timeout, _EVENTS_AT_ONCE)
        end = monotonic() + _ROUND_SECONDS
        while ready:
            for file, events in ready:
                owner = owners.get(file)
                if owner is None:  # An earlier owner of this round may have closed it.
                    has_files = has_files or file == self._asyncio_file
                    continue
                try:
                    owner.on_ready(events)
                except Exception:
                    _log.exception("relay_connection_failed")
                    self._close_failed(file, owner)
            if has_files or monotonic() > end:
                break
            ready = self._epoll.poll(0, _EVENTS_AT_ONCE)
        self._is_polling = False
        if self._deferred:
            self._run_deferred()
        return super().select(0) if has_files else []

    def close(self) -> None:
        self._epoll.close()
        super().close()

    def add(self, file: int, owner: PolledSocket, events: int = READ) -> None:
        """Call the owner when one of the events is possible."""
        self._epoll.register(file, events)
        self._owners[file] = owner

    def change(self, file: int, events: int) -> None:
        """Wait for other events of a socket."""
        self._epoll.modify(file, events)

    def remove(self, file: int) -> None:
        """Ignore a socket. This must happen before it is closed."""
        if self._owners.pop(file, None) is not None:
            self._epoll.unregister(file)

    def forget(self, file: int) -> None:
        """Ignore a socket that is closed next. The kernel then removes it by itself, which saves a system call."""
        self._owners.pop(file, None)

    def defer(self, work: Callable[[], None]) -> None:
        """Call a function when the sockets that are ready have been handled."""
        if not self._deferred and not self._is_polling:
            asyncio.get_running_loop().call_soon(self._run_deferred)
        self._deferred.append(work)

    def _run_deferred(self) -> None:
        deferred, self._deferred = self._deferred, []
        for work in deferred:
            try:
                work()
            except Exception:
                _log.exception("relay_connection_failed")

    def _close_failed(self, file: int, owner: PolledSocket) -> None:
        try:
            owner.on_failure()
        except Exception:
            _log.exception("relay_connection_not_closed")
            self.remove(file)
