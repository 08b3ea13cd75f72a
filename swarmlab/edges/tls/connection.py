"""One connection of the TLS terminator: TLS on the outer side, plain bytes on the inner one."""

import asyncio
import logging
import select
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple, cast

from swarmlab import api
from swarmlab.control_plane.ca import ConnectionPeer, Identity
from swarmlab.framework.process.connection_settings import enable_keepalive

_log = logging.getLogger(__name__)

#: Bytes that are decrypted at once; a TLS record holds 16 KiB.
READ_BYTES = 64 * 1024
#: Buffered bytes for a slow reader, before reading from the other side pauses.
BUFFER_BYTES = 256 * 1024
#: Time for a closed connection to send its last bytes.
LINGER_SECONDS = 5.0


class ConnectionCallbacks(NamedTuple):
    """What a connection calls from its start to its end."""

    #: Registers the new connection. Returns why it is rejected, or "".
    accept: Callable[[TlsConnection], str]
    #: Returns the identity in the client's certificate (DER); raises `InvalidSpec` or ValueError if it is not valid.
    identify: Callable[[bytes | None], Identity | None]
    #: Called after the handshake.
    verified: Callable[[TlsConnection], None]
    #: Called at the end of an accepted connection.
    closed: Callable[[TlsConnection], None]


class TlsConnection(asyncio.Protocol):
    """The TLS side of a connection. The client may end its input and still receive the rest of the answer.

    Args:
        callbacks: Called on the events of this connection.
        context: The server's current context.
        handshake_seconds: Timeout of the handshake.
    """

    def __init__(self, callbacks: ConnectionCallbacks, context: ssl.SSLContext, handshake_seconds: float) -> None:
        self._callbacks = callbacks
        self._handshake_seconds = handshake_seconds
        self._loop = asyncio.get_running_loop()
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=True)
        self._transport: asyncio.Transport
        self._plain: asyncio.Transport | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._accepted = False
        #: The client's IP address.
        self.address = ""
        #: None until the handshake has finished.
        self.peer: ConnectionPeer | None = None
        #: Checks for idle connections since the last byte in either direction.
        self.idle_checks = 0
        self.closing = False

    # The TLS side

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        peername = transport.get_extra_info("peername")
        self.address = peername[0].removeprefix("::ffff:") if isinstance(peername, tuple) else ""
        if _has_ended(transport.get_extra_info("socket")):
            # It gave up in the queue of a busy server. A handshake would only delay the clients that still wait.
            self.abort()
            return
        refusal = self._callbacks.accept(self)
        if refusal:
            _log.info("connection_refused address=%s reason=%s", self.address, refusal)
            self.abort()
            return
        self._accepted = True
        if self.address:  # A unix socket always reports the end of its peer.
            enable_keepalive(transport.get_extra_info("socket"))
        self._transport.set_write_buffer_limits(high=BUFFER_BYTES)
        self._timer = self._loop.call_later(self._handshake_seconds, self._on_handshake_timeout)

    def data_received(self, data: bytes) -> None:
        self.idle_checks = 0
        if self.closing:
            return
        self._incoming.write(data)
        if self.peer is None:
            self._continue_handshake()
        elif self._plain is not None:
            self._decrypt()

    def eof_received(self) -> bool:
        self._incoming.write_eof()
        if self.peer is not None and self._plain is not None:
            self._decrypt()
        return self._plain is not None

    def pause_writing(self) -> None:
        if self._plain is not None:
            self._plain.pause_reading()

    def resume_writing(self) -> None:
        if self._plain is not None:
            self._plain.resume_reading()

    def connection_lost(self, _: Exception | None) -> None:
        self.closing = True
        if self._timer is not None:
            self._timer.cancel()
        if self._plain is not None:
            self._plain.close()
        if self._accepted:
            self._callbacks.closed(self)

    # The handshake

    def _continue_handshake(self) -> None:
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            self._flush()
            return
        except ssl.SSLError as error:
            self._flush()
            self.close(f"handshake failed: {error.reason or error}")
            return
        self._flush()
        assert self._timer is not None
        self._timer.cancel()
        try:
            identity = self._callbacks.identify(self._tls.getpeercert(binary_form=True))
        except (api.InvalidSpec, ValueError) as error:
            self.close(str(error))
            return
        self.peer = ConnectionPeer(identity, self.address)
        # Later data stays in the socket until the plain side is attached.
        self._transport.pause_reading()
        self._callbacks.verified(self)

    def _on_handshake_timeout(self) -> None:
        _log.info("connection_closed address=%s reason=no handshake in %g s", self.address, self._handshake_seconds)
        self.abort()

    # The plain side

    def attach(self, plain: asyncio.Transport) -> None:
        if self.closing:
            plain.close()
            return
        self._plain = plain
        plain.set_write_buffer_limits(high=BUFFER_BYTES)
        self._transport.resume_reading()
        self._decrypt()

    def encrypt(self, data: bytes) -> None:
        self.idle_checks = 0
        if self.closing:
            return
        view = memoryview(data)
        try:
            while view:
                view = view[self._tls.write(view) :]
        except ssl.SSLError as error:
            self.close(f"broken: {error.reason or error}")
            return
        self._flush()

    def pause_reading(self) -> None:
        """Pause reading from the client: the plain side's buffer is full."""
        if not self.closing:
            self._transport.pause_reading()

    def resume_reading(self) -> None:
        if not self.closing:
            self._transport.resume_reading()

    def _decrypt(self) -> None:
        assert self._plain is not None
        pieces, at_end = [], False
        try:
            while piece := self._tls.read(READ_BYTES):
                pieces.append(piece)
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLEOFError:  # The client has closed the socket without the end of TLS.
            at_end = True
        except ssl.SSLError as error:
            self.close(f"broken: {error.reason or error}")
            return
        else:
            at_end = True
        if pieces:
            self._plain.write(pieces[0] if len(pieces) == 1 else b"".join(pieces))
        self._flush()
        if at_end and not self._plain.is_closing():
            self._plain.write_eof()

    # The end

    def abort(self) -> None:
        """Close the connection immediately and drop unsent data."""
        self.closing = True
        self._transport.abort()

    def close(self, reason: str) -> None:
        """Close the connection. `reason` is logged, if there is one."""
        if self.closing:
            return
        self.closing = True
        if reason:
            _log.info("connection_closed address=%s peer=%s reason=%s", self.address, self.peer, reason)
        if self._timer is not None:
            self._timer.cancel()
        if self._plain is not None:
            self._plain.close()
        if self.peer is not None:
            # The client's own close_notify is not awaited.
            with suppress(ssl.SSLError):
                self._tls.unwrap()
            self._flush()
        self._transport.close()
        self._timer = self._loop.call_later(LINGER_SECONDS, self._transport.abort)

    def _flush(self) -> None:
        if self._outgoing.pending:
            self._transport.write(self._outgoing.read())


class PlainConnection(asyncio.Protocol):
    """The plain side: a connection to the server behind the terminator.

    Args:
        outer: The TLS side.
        open_ones: The transports of all plain sides. A closed one stays in the set until its last bytes are sent.
        ended: Called when this connection has ended.
    """

    def __init__(self, outer: TlsConnection, open_ones: set[asyncio.WriteTransport], ended: Callable[[], None]) -> None:
        self._outer = outer
        self._open_ones = open_ones
        self._ended = ended
        self._transport: asyncio.WriteTransport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.WriteTransport, transport)
        self._open_ones.add(self._transport)

    def data_received(self, data: bytes) -> None:
        self._outer.encrypt(data)

    def pause_writing(self) -> None:
        self._outer.pause_reading()

    def resume_writing(self) -> None:
        self._outer.resume_reading()

    def connection_lost(self, _: Exception | None) -> None:
        self._open_ones.discard(self._transport)
        self._outer.close("")
        self._ended()


def _has_ended(client: socket.socket) -> bool:
    """Return whether the client has closed its side, even if its bytes are unread."""
    poller = select.poll()
    poller.register(client, getattr(select, "POLLRDHUP", select.POLLHUP))  # macOS has only the second.
    return bool(poller.poll(0))
