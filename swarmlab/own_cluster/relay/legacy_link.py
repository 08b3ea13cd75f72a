"""Links to relays of version 0.2, for an upgrade node by node. Each carries one stream at a time."""

import sys
from collections.abc import Callable

from swarmlab.own_cluster.relay.link import LENGTH_BITS, MAX_FRAME_BYTES, FrameKind, LinkStream, RelayLink
from swarmlab.own_cluster.relay.poller import READ

_HEADER_BYTES = 4
_NUMBER = 1


class LegacyLink(RelayLink):
    """A link whose frames have no number of a stream, and which has no windows: a slow reader stops the link."""

    def add_stream(self, _: int, on_answer: Callable[[bool], None] | None = None) -> LinkStream:
        stream = self.streams[_NUMBER] = LinkStream(self, _NUMBER, on_answer, window=sys.maxsize)
        return stream

    def set_paused(self, is_paused: bool) -> None:
        if not self.is_closed:
            self._poll_for(self._events & ~READ if is_paused else self._events | READ)

    def send(self, _: int, kind: int, content: bytes = b"") -> None:
        if kind == FrameKind.RESET:
            self.close()
        elif kind < FrameKind.RESET:
            frames = self._frames or self._begin_round()
            frames += (kind << LENGTH_BITS | len(content)).to_bytes(_HEADER_BYTES, "big"), content

    def _read_frames(self, data: bytes) -> bytes:
        start = 0
        while start + _HEADER_BYTES <= len(data) and not self.is_closed:
            word = int.from_bytes(data[start : start + _HEADER_BYTES], "big")
            end = start + _HEADER_BYTES + (word & MAX_FRAME_BYTES)
            if end > len(data):
                break
            self.process(_NUMBER, word >> LENGTH_BITS, data[start + _HEADER_BYTES : end])
            start = end
        return data[start:]
