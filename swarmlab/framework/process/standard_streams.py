"""Standard output and standard error whose write errors do not interrupt the program.

A deployment must not stop halfway because `head` has read enough, or because the disk of its log is full.
"""

import io
import os
import sys
from collections.abc import Buffer
from pathlib import Path
from typing import TextIO, override

STDOUT, STDERR = 1, 2

#: {file descriptor: its last write error}
_errors: dict[int, OSError] = {}


class _DiscardingFile(io.FileIO):
    """Discards the data of a failed write, and records the error. Later writes may succeed again."""

    @override
    def write(self, data: Buffer, /) -> int:
        try:
            return super().write(data)
        except OSError as error:
            _errors[self.fileno()] = error
            return memoryview(data).nbytes


def guard_standard_streams() -> None:
    """Replace both streams with ones that raise no write error. A stream that the program has redirected stays."""
    # Python has no stream for a descriptor that was closed at the start, as by `>&-`.
    sys.stdout = sys.stdout or _open_null_device()
    sys.stderr = sys.stderr or _open_null_device()
    if isinstance(sys.stdout, io.TextIOWrapper) and sys.stdout is sys.__stdout__:
        sys.stdout = _guard(sys.stdout)
    if isinstance(sys.stderr, io.TextIOWrapper) and sys.stderr is sys.__stderr__:
        sys.stderr = _guard(sys.stderr)


def _open_null_device() -> TextIO:
    return Path(os.devnull).open("w", encoding="utf-8", errors="backslashreplace")


def _guard(stream: io.TextIOWrapper) -> TextIO:
    stream.flush()
    file = _DiscardingFile(stream.fileno(), "w", closefd=False)
    file.name = stream.name
    by_line = stream.line_buffering or stream.write_through
    return io.TextIOWrapper(io.BufferedWriter(file), stream.encoding, stream.errors, line_buffering=by_line)


def has_write_error(descriptor: int) -> bool:
    """Return whether a write to `STDOUT` or `STDERR` has failed, also because its reader has ended."""
    return descriptor in _errors


def describe_lost_output() -> str:
    """Return the stream that lost data, with the reason; empty for none. A reader that has ended wants no more."""
    for descriptor, name in (STDOUT, "standard output"), (STDERR, "standard error"):
        error = _errors.get(descriptor)
        if error is not None and not isinstance(error, ConnectionError):
            return f"{name}: {error.strerror}"
    return ""
