"""Forwards bytes between two connections."""

import socket
import struct
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import suppress

from swarmlab.own_cluster.relay.poller import READ, WRITE, Poller

#: Bytes that are received at once.
_RECEIVE_BYTES = 64 * 1024
#: Closes a socket with a reset, so that the other end does not take a broken answer for a complete one.
_RESET = struct.pack("ii", 1, 0)


class StreamEnd(ABC):
    """One of the two connections that are joined. Each passes what it receives to the other."""

    __slots__ = ("ended", "other")

    def __init__(self) -> None:
        #: Whether it has received all bytes of its client or server.
        self.ended = False
        #: Gets what this end receives.
        self.other: StreamEnd | None = None

    @abstractmethod
    def start(self) -> None:
        """Receive from now on. The other end is joined."""

    @abstractmethod
    def write(self, data: bytes) -> None:
        """Send bytes. If they do not flow, `pause` of the other end is called."""

    # Datagrams have no end, and need no pause.

    def write_eof(self) -> None:  # noqa: B027
        """Send the end of the stream. The other direction stays open."""

    def pause(self) -> None:  # noqa: B027
        """Receive no more bytes until `resume`."""

    def resume(self) -> None: ...  # noqa: B027

    @abstractmethod
    def close(self) -> None:
        """Close the connection as soon as all bytes are sent. Both directions have ended."""

    @abstractmethod
    def abort(self) -> None:
        """Reset the connection. The other end is not informed. A second call does nothing."""

    def pass_eof(self) -> None:
        """Pass the end of the received bytes on. The second end of a connection closes both."""
        self.ended = True
        other = self.other
        if other is not None:
            other.write_eof()
            if other.ended:
                other.close()
                self.close()

    def lose(self) -> None:
        """Reset both ends: this connection is broken."""
        other = self.other
        self.abort()
        if other is not None:
            other.abort()

    def on_failure(self) -> None:
        self.lose()


def join(one: StreamEnd, other: StreamEnd) -> None:
    """Forward between two ends from now on."""
    one.other, other.other = other, one
    one.start()
    other.start()


def reset_connection(connection: socket.socket) -> None:
    """Close a connection with a reset."""
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET)
    connection.close()


class SocketEnd(StreamEnd):
    """A TCP connection of a client or to a task.

    Args:
        on_closed: Called once, when the socket is closed.
    """

    __slots__ = (
        "_connection",
        "_events",
        "_file",
        "_is_closing",
        "_is_finished",
        "_is_paused",
        "_on_closed",
        "_poller",
        "_unsent",
        "awaits_answer",
        "is_closed",
    )

    def __init__(self, poller: Poller, connection: socket.socket, on_closed: Callable[[SocketEnd], None]) -> None:
        super().__init__()
        #: Nothing was received since the last bytes were sent, or since the connection was opened.
        self.awaits_answer = True
        self.is_closed = False
        self._poller = poller
        self._connection = connection
        self._file = connection.fileno()
        self._on_closed = on_closed
        #: Events that are requested; None: the socket is not polled.
        self._events: int | None = None
        self._unsent = bytearray()
        self._is_paused = False
        #: The end of the stream is sent, or has to be sent after `_unsent`.
        self._is_finished = self._is_closing = False

    def watch(self) -> None:
        """Receive nothing yet, but notice if the client resets the connection."""
        self._poll_for(0)

    def refuse(self) -> None:
        """Reset the connection of a client that gets no task."""
        self.abort()

    def start(self) -> None:
        if not self.is_closed:
            self._request_events()

    def write(self, data: bytes) -> None:
        if self.is_closed:
            return
        self.awaits_answer = True
        if self._unsent:
            self._unsent += data
            return
        try:
            sent = self._connection.send(data)
        except BlockingIOError:
            sent = 0
        except OSError:
            self.lose()
            return
        if sent < len(data):
            self._unsent += data[sent:]
            self._request_events()
            if self.other is not None:
                self.other.pause()

    def write_eof(self) -> None:
        self._is_finished = True
        # If both directions have ended, `close` follows, which sends the end, too.
        if not self._unsent and not self.ended:
            self._shut_down()

    def pause(self) -> None:
        self._is_paused = True
        if not self.is_closed:
            self._request_events()

    def resume(self) -> None:
        self._is_paused = False
        if not self.is_closed:
            self._request_events()

    def close(self) -> None:
        self._is_closing = True
        if not self._unsent:
            self._close()

    def abort(self) -> None:
        if not self.is_closed:
            self._connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET)
            self._close()

    def _close(self) -> None:
        if not self.is_closed:
            self.is_closed = True
            self.other = None
            self._poller.forget(self._file)
            self._connection.close()
            self._on_closed(self)

    def _request_events(self) -> None:
        events = 0 if self.ended or self._is_paused else READ
        self._poll_for(events | WRITE if self._unsent else events)

    def _poll_for(self, events: int) -> None:
        if events != self._events:
            if self._events is None:
                self._poller.add(self._file, self, events)
            else:
                self._poller.change(self._file, events)
            self._events = events

    def on_ready(self, events: int) -> None:
        if events == READ and events == self._events and self.other is not None:
            self._receive()
            return
        if events & WRITE:
            self._send_rest()
        if events & ~WRITE and not self.is_closed:
            if self.other is None:  # A client that waits for a task has reset the connection.
                self._close()
            elif self._is_paused or self.ended:
                # The connection has ended in both directions, or was reset. It is read to its end later.
                self._poller.remove(self._file)
                self._events = None
                if self.ended:
                    self.lose()
            else:
                self._receive()

    def _receive(self) -> None:
        assert self.other is not None, "it is joined"
        try:
            data = self._connection.recv(_RECEIVE_BYTES)
        except BlockingIOError:
            return
        except OSError:
            self.lose()
            return
        if data:
            self.awaits_answer = False
            self.other.write(data)
        else:
            self.pass_eof()
            if not self.is_closed:
                self._request_events()

    def _send_rest(self) -> None:
        if not self._unsent:
            return
        try:
            sent = self._connection.send(self._unsent)
        except BlockingIOError:
            return
        except OSError:
            self.lose()
            return
        del self._unsent[:sent]
        if self._unsent:
            return
        if self._is_closing:
            self._close()
            return
        self._request_events()
        if self._is_finished:
            self._shut_down()
        if self.other is not None:
            self.other.resume()

    def _shut_down(self) -> None:
        with suppress(OSError):  # The other side has closed the connection.
            self._connection.shutdown(socket.SHUT_WR)
