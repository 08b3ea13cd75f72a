"""Log lines in the format of a Docker Engine: a frame with the number of the stream, a time, details, the line."""

import re
from datetime import UTC, datetime
from typing import Any
from urllib.parse import quote_plus, unquote_plus

from swarmlab import api
from swarmlab.formats.docker_json.codec import parse_time

#: Length of the header before each frame: stream number, three zeros, length of the frame.
HEADER_BYTES = 8
#: Stream number of the Engine's own errors; those of the output are 1 and 2.
ERROR_STREAM = 3
#: Engines cut long lines into pieces, and put a time before each. Source: moby `daemon/logger/copier.go`.
PIECE_BYTES = 16 * 1024
#: Engines before 25 write the time with the offset of their zone if the log driver is `local`.
_STAMP = re.compile(rb"(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d{1,9})?(?:Z|[+-]\d\d:\d\d)) ")
#: {detail: field of `LogContext`}
_ORIGIN = {f"com.docker.swarm.{kind}.id": f"{kind}_id" for kind in ("node", "service", "task")}


def frame(stream: int, line: bytes) -> bytes:
    """Return the line with the header that names its stream."""
    return bytes((stream, 0, 0, 0)) + len(line).to_bytes(4, "big") + line


def format_line(message: api.LogMessage, *, timestamps: bool, details: bool) -> bytes:
    """Return a line with its time and its origin, as requested."""
    line = message.data
    if details:
        attributes = {attribute.key: attribute.value for attribute in message.attrs}
        attributes |= {key: getattr(message.context, field) for key, field in _ORIGIN.items()}
        texts = (f"{quote_plus(key)}={quote_plus(value)}" for key, value in sorted(attributes.items()))
        line = f"{','.join(texts)} ".encode() + line
    if timestamps:
        second, fraction = divmod(message.timestamp or 0, api.SECOND)
        line = f"{datetime.fromtimestamp(second, UTC):%Y-%m-%dT%H:%M:%S}.{fraction:09}Z ".encode() + line
    return line


def parse_line(stream: api.LogStream, line: bytes, *, details: bool) -> api.LogMessage:
    """Return a line that was requested with its time, and perhaps its origin."""
    stamp = _STAMP.match(line)
    if stamp is None:
        return api.LogMessage(stream=stream, data=line)
    message = api.LogMessage(stream=stream, timestamp=parse_time(stamp[1].decode()), data=line[stamp.end() :])
    if not details:
        return message
    texts, _, data = message.data.partition(b" ")
    pairs = [text.partition("=") for text in texts.decode().split(",")]
    attributes: dict[str, Any] = {unquote_plus(key): unquote_plus(value) for key, _, value in pairs if key}
    return api.LogMessage(
        context=api.LogContext(**{field: attributes.pop(key, "") for key, field in _ORIGIN.items()}),
        timestamp=message.timestamp,
        stream=stream,
        data=data,
        attrs=tuple(api.LogAttr(key, value) for key, value in attributes.items()),
    )


def piece_end(data: bytes, begin: int, *, details: bool) -> int:
    """Return the end of the piece that starts at `begin`, or 0 if it is incomplete. Terminals have no frames."""
    stamp = _STAMP.match(data, begin)
    text = stamp.end() if stamp is not None else begin
    if details:
        text = data.find(b" ", text) + 1
        if not text:
            return 0
    full = text + PIECE_BYTES
    return data.find(b"\n", text, full) + 1 or (full if len(data) >= full else 0)
