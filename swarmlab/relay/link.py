"""TLS connections between relays. Each carries many streams.

A frame begins with the number of its stream, its kind and its length. The relay that has opened the link opens the
streams.
Each direction of a stream may have `WINDOW` bytes under way, so a slow reader stops only its own stream.
"""

import logging
import ssl
import struct
from collections.abc import Callable
from enum import IntEnum

import msgspec

from swarmlab import api
from swarmlab.relay.poller import READ, WRITE, Poller
from swarmlab.relay.stream import StreamEnd

_log = logging.getLogger(__name__)

#: Bytes of a stream that may be under way.
WINDOW = 256 * 1024
_HALF_WINDOW = WINDOW // 2
#: Unsent bytes of a link from which its streams wait, until a part is sent.
_FULL, _DRAINED = 1024 * 1024, 256 * 1024
#: Bytes of a TLS record, the most that is received at once.
_RECORD_BYTES = 16 * 1024
#: Records that are read before other connections get a turn.
_RECORDS_AT_ONCE = 16


class TaskAddress(api.Value, frozen=True):
    """Content of OPEN: a task that serves a published port. The called relay looks up its address itself."""

    protocol: api.PortProtocol
    port: int
    task_id: api.TaskId
    #: A relay of version 0.2 checks whether a task accepts connections before it opens the port. Others send no probes.
    is_probe: bool = False


class FrameKind(IntEnum):
    """Kind of a frame. Those up to END have the numbers of version 0.2."""

    OPEN = 0
    #: Answers to OPEN.
    OPENED = 1
    REFUSED = 2
    DATA = 3
    END = 4
    RESET = 5
    #: The receiver has passed on a number of bytes.
    WINDOW = 6
    #: The relay ends soon: it accepts no more streams on this link.
    FINISH = 7


_OPEN, _OPENED, _REFUSED, _DATA, _END, _RESET, _WINDOW, _FINISH = map(int, FrameKind)
_HEADER = struct.Struct(">II")
_HEADER_BYTES = _HEADER.size
#: Largest content of a frame.
MAX_FRAME_BYTES = 0xFFFFFF
_WINDOW_CONTENT = struct.Struct(">I")


class LinkStream(StreamEnd):
    """A stream of a link."""

    __slots__ = ("_credit", "_is_paused", "_link", "_passed_on", "number", "on_answer")

    def __init__(
        self,
        link: "RelayLink",
        number: int,
        on_answer: Callable[[bool], None] | None = None,
        window: int = WINDOW,
    ) -> None:
        super().__init__()
        self.number = number
        #: Called with whether the task accepts the stream; None after that.
        self.on_answer = on_answer
        self._link = link
        #: Bytes that may be sent.
        self._credit = window
        #: Bytes that were received since the last WINDOW.
        self._passed_on = 0
        self._is_paused = False

    @property
    def is_over(self) -> bool:
        """Whether the stream was closed or reset."""
        return self._link.streams.get(self.number) is not self

    def answer(self, *, is_open: bool) -> None:
        """Answer a request. Then the stream must be joined with the task, or is over."""
        self._link.send(self.number, _OPENED if is_open else _REFUSED)
        if not is_open:
            self.close()

    def start(self) -> None:
        pass

    def write(self, data: bytes) -> None:
        link = self._link
        self._credit -= len(data)
        link.send(self.number, _DATA, data)
        if self._credit <= 0 or link.is_full:
            link.blocked[self.number] = self
            if self.other is not None:
                self.other.pause()

    def write_eof(self) -> None:
        self._link.send(self.number, _END)

    def pause(self) -> None:
        self._is_paused = True
        self._link.set_paused(True)

    def resume(self) -> None:
        self._is_paused = False
        self._return_credit()
        self._link.set_paused(False)

    def close(self) -> None:
        self.other = None
        self._link.forget(self)

    def abort(self) -> None:
        if self._link.forget(self):
            self.other = None
            self._link.send(self.number, _RESET)

    # The link calls these

    def receive(self, data: bytes) -> None:
        """Pass received bytes on."""
        self._passed_on += len(data)
        if self.other is not None:
            self.other.write(data)
        if self._passed_on >= _HALF_WINDOW and not self._is_paused:
            self._return_credit()

    def add_credit(self, size: int) -> None:
        self._credit += size
        self.unblock()

    def unblock(self) -> None:
        """Let the other end send again if it may."""
        if self._credit <= 0 or self._link.is_full:
            return
        if self._link.blocked.pop(self.number, None) is not None and self.other is not None:
            self.other.resume()

    def _return_credit(self) -> None:
        if self._passed_on >= _HALF_WINDOW:
            self._link.send(self.number, _WINDOW, _WINDOW_CONTENT.pack(self._passed_on))
            self._passed_on = 0


class RelayLink:
    """One end of a connection between two relays.

    Args:
        on_open: Receives the streams that the other relay opens, and must answer each.
        on_finish: Called when the other relay accepts no more streams on this link.
        on_idle: Called when the last stream has ended.
        on_lost: Called when the link is closed. All its streams were reset.
    """

    def __init__(
        self,
        poller: Poller,
        connection: ssl.SSLSocket,
        *,
        on_open: Callable[[LinkStream, TaskAddress], None] | None = None,
        on_finish: Callable[["RelayLink"], None] = lambda _: None,
        on_idle: Callable[["RelayLink"], None] = lambda _: None,
        on_lost: Callable[["RelayLink"], None] = lambda _: None,
    ) -> None:
        #: Streams that were opened, and rounds in which something was received.
        self.opened = self.rounds = 0
        self.streams: dict[int, LinkStream] = {}
        #: Streams that must not send now.
        self.blocked: dict[int, LinkStream] = {}
        #: Too many bytes wait to be sent.
        self.is_full = False
        self.is_closed = False
        self._poller = poller
        self._connection = connection
        self._on_open, self._on_finish, self._on_idle, self._on_lost = on_open, on_finish, on_idle, on_lost
        #: Frames of this round, and bytes that the connection did not take.
        self._frames: list[bytes] = []
        self._unsent = b""
        #: Begin of a frame.
        self._received = b""
        self._events = READ
        poller.add(connection.fileno(), self)

    def open(self, address: TaskAddress, on_answer: Callable[[bool], None]) -> LinkStream:
        """Request a stream to a task. `on_answer` is called once, unless the stream is aborted before."""
        self.opened += 1
        stream = self.add_stream(self.opened, on_answer)
        self.send(stream.number, _OPEN, msgspec.msgpack.encode(address))
        return stream

    def add_stream(self, number: int, on_answer: Callable[[bool], None] | None = None) -> LinkStream:
        """Return a new stream."""
        stream = self.streams[number] = LinkStream(self, number, on_answer)
        return stream

    def finish(self) -> None:
        """Let the other relay open its next streams on another link."""
        self.send(0, _FINISH)

    def close(self) -> None:
        """Close the link. Its streams are reset."""
        if self.is_closed:
            return
        self.is_closed = True
        self._frames.clear()
        self._poller.remove(self._connection.fileno())
        self._connection.close()
        streams, self.streams = self.streams, {}
        self.blocked.clear()
        for stream in streams.values():
            on_answer, stream.on_answer = stream.on_answer, None
            if on_answer is not None:
                on_answer(False)
            elif stream.other is not None:
                stream.other.abort()
        self._on_lost(self)

    # Streams call these

    def set_paused(self, is_paused: bool) -> None:
        """The receiver of a stream is full, or takes bytes again. Only its window stops the stream."""

    def send(self, number: int, kind: int, content: bytes = b"") -> None:
        """Send a frame. Those of one round go together."""
        frames = self._frames or self._begin_round()
        frames += _HEADER.pack(number, kind << 24 | len(content)), content

    def _begin_round(self) -> list[bytes]:
        """Return the list for the frames of this round."""
        if self.is_closed:
            return []
        self._poller.defer(self._flush)
        return self._frames

    def forget(self, stream: LinkStream) -> bool:
        """Remove a stream. Return whether it was there."""
        self.blocked.pop(stream.number, None)
        is_known = self.streams.pop(stream.number, None) is not None
        if is_known and not self.streams:
            self._on_idle(self)
        return is_known

    # Sending

    def _flush(self) -> None:
        if self.is_closed:
            return
        rest = memoryview(self._unsent + b"".join(self._frames))
        self._frames.clear()
        try:
            while rest:
                rest = rest[self._connection.send(rest) :]
        except (ssl.SSLWantWriteError, BlockingIOError):
            pass
        except OSError:
            self.close()
            return
        if not rest and not self._unsent and not self.is_full:
            return
        self._unsent = bytes(rest)
        self._poll_for(self._events | WRITE if rest else self._events & ~WRITE)
        if len(rest) > _FULL:
            self.is_full = True
        elif self.is_full and len(rest) < _DRAINED:
            self.is_full = False
            for stream in tuple(self.blocked.values()):
                stream.unblock()

    def _poll_for(self, events: int) -> None:
        if events != self._events:
            self._events = events
            self._poller.change(self._connection.fileno(), events)

    # Receiving

    def on_failure(self) -> None:
        self.close()

    def on_ready(self, events: int) -> None:
        if events & WRITE:
            self._flush()
        if events & ~WRITE and not self.is_closed:
            self._receive()

    def _receive(self) -> None:
        parts = [self._received]
        is_lost = False
        try:
            for _ in range(_RECORDS_AT_ONCE):
                data = self._connection.recv(_RECORD_BYTES)
                if not data:
                    is_lost = True
                    break
                parts.append(data)
                if len(data) < _RECORD_BYTES and not self._connection.pending():
                    break  # The next record comes later, if there is one.
            else:
                # The rest may be in the memory of the library, which the kernel does not report.
                self._poller.defer(self._receive_more)
        except (ssl.SSLWantReadError, BlockingIOError):
            pass
        except OSError:
            is_lost = True
        if len(parts) > 1:
            self.rounds += 1
            self._received = self._read_frames(b"".join(parts))
        if is_lost:
            self.close()

    def _receive_more(self) -> None:
        if not self.is_closed:
            self._receive()

    def _read_frames(self, data: bytes) -> bytes:
        """Process all complete frames. Return the rest."""
        start, size, streams = 0, len(data), self.streams
        while start + _HEADER_BYTES <= size:
            number, word = _HEADER.unpack_from(data, start)
            begin = start + _HEADER_BYTES
            end = begin + (word & MAX_FRAME_BYTES)
            if end > size:
                break
            kind, stream = word >> 24, streams.get(number)
            try:
                if kind == _DATA and stream is not None:
                    stream.receive(data[begin:end])
                else:
                    self.process(number, kind, data[begin:end])
            except Exception:
                _log.exception("relay_stream_failed")
                self._reset(number)
            if self.is_closed:
                return b""
            start = end
        return data[start:]

    def _reset(self, number: int) -> None:
        """Reset a stream after an unexpected error. The others go on."""
        stream = self.streams.get(number)
        if stream is not None:
            stream.lose()

    def process(self, number: int, kind: int, content: bytes) -> None:
        """Process a frame."""
        stream = self.streams.get(number)
        if kind == _OPEN:
            self._accept(number, content)
        elif kind == _FINISH:
            self._on_finish(self)
        elif stream is None:
            return  # It was reset in the meantime.
        elif kind == _DATA:
            stream.receive(content)
        elif kind == _END:
            stream.pass_eof()
        elif kind == _WINDOW and len(content) == _WINDOW_CONTENT.size:
            stream.add_credit(_WINDOW_CONTENT.unpack(content)[0])
        elif kind in (_OPENED, _REFUSED, _RESET) and stream.on_answer is not None:
            on_answer, stream.on_answer = stream.on_answer, None
            if kind != _OPENED:
                self.forget(stream)
            on_answer(kind == _OPENED)
        elif kind == _RESET:
            self.forget(stream)
            other, stream.other = stream.other, None
            if other is not None:
                other.abort()
        else:
            self.close()

    def _accept(self, number: int, content: bytes) -> None:
        if self._on_open is None or number in self.streams:
            self.close()
            return
        try:
            address = msgspec.msgpack.decode(content, type=TaskAddress)
        except msgspec.DecodeError:
            self.close()
            return
        self._on_open(self.add_stream(number), address)
