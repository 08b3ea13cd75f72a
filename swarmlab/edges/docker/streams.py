"""Splits the streams of an engine into objects and log lines."""

from collections.abc import AsyncIterator
from typing import Any

import aiohttp
import msgspec

from swarmlab import api
from swarmlab.formats.docker_json import logs


async def json_objects(body: aiohttp.StreamReader) -> AsyncIterator[dict[str, Any]]:
    """Yield the JSON objects of a stream with one object per line."""
    rest = b""
    async for chunk in body.iter_any():
        *lines, rest = (rest + chunk).split(b"\n")
        for line in lines:
            if line.strip():
                yield msgspec.json.decode(line, type=dict[str, Any])
    if rest.strip():
        yield msgspec.json.decode(rest, type=dict[str, Any])


async def log_messages(body: aiohttp.StreamReader, *, details: bool) -> AsyncIterator[api.LogMessage]:
    """Yield the lines of a log that was requested with times. `details`: also with the origin of each line.

    The output of a terminal is one stream without frames. It begins with a time, and a frame with a small number.
    """
    start = await body.read(1)
    is_framed = start <= bytes([logs.ERROR_STREAM])
    async for stream, piece in _framed_pieces(body, start) if is_framed else _terminal_pieces(body, start, details):
        yield logs.parse_line(stream, piece, details=details)


async def _framed_pieces(body: aiohttp.StreamReader, start: bytes) -> AsyncIterator[tuple[api.LogStream, bytes]]:
    while start:
        header = start + await body.readexactly(logs.HEADER_BYTES - 1)
        data = await body.readexactly(int.from_bytes(header[4:], "big"))
        if header[0] == logs.ERROR_STREAM:
            raise api.ExecutorError(f"the engine cannot read the log: {data.decode(errors='replace').strip()}")
        yield api.LogStream(header[0]), data
        start = await body.read(1)


async def _terminal_pieces(
    body: aiohttp.StreamReader, rest: bytes, details: bool
) -> AsyncIterator[tuple[api.LogStream, bytes]]:
    async for chunk in body.iter_any():
        rest += chunk
        begin = 0
        while end := logs.piece_end(rest, begin, details=details):
            yield api.LogStream.LOG_STREAM_STDOUT, rest[begin:end]
            begin = end
        rest = rest[begin:]
    if rest:
        yield api.LogStream.LOG_STREAM_STDOUT, rest
