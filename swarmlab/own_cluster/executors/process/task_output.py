"""The output of a task, line by line with its time, in two files of limited size.

A file is a sequence of records: `nanoseconds stream length` in decimal and a newline, then that many bytes. Records are
written whole. Files are numbered. When one is full, the next begins and the one before the last is deleted.
"""

import asyncio
import logging
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator
from functools import partial
from pathlib import Path
from typing import BinaryIO

from swarmlab import api
from swarmlab.control_plane.agent.exec import LogOptions, TaskLogLine

_log = logging.getLogger(__name__)

#: Size of each of the two files.
FILE_BYTES = 10 * 1024 * 1024
#: A longer line is cut into pieces of this size, and only the last has the newline. Docker does the same.
LINE_BYTES = 16 * 1024
_READ_BYTES = 256 * 1024
_NAME = "output."


class TaskOutput:
    """The output of one task: one writer and any number of readers, all on one event loop."""

    def __init__(self, directory: Path, clock: Callable[[], api.Instant], file_bytes: int = FILE_BYTES) -> None:
        self._directory = directory
        self._clock = clock
        self._file_bytes = file_bytes
        self._file: BinaryIO | None = None
        self._size = 0
        numbers = self._numbers()
        #: Number of the newest file, 0 if there is none.
        self._newest = numbers[-1] if numbers else 0
        self._partial: dict[api.LogStream, bytes] = {}
        self._grown = asyncio.Event()
        #: The last line of the error output, as far as this worker process read it.
        self.last_error = b""
        #: Whether the output is complete.
        self.ended = True

    def open(self) -> None:
        self.ended = False
        self._next_file()

    def write(self, stream: api.LogStream, data: bytes) -> None:
        """Write a chunk from a pipe. An incomplete line waits for its rest."""
        if self.ended:
            return
        *whole, rest = (self._partial.pop(stream, b"") + data).split(b"\n")
        lines = [piece for line in whole for piece in _pieces(line + b"\n")]
        *pieces, rest = [*_pieces(rest)] or [b""]
        if rest:
            self._partial[stream] = rest
        self._append(stream, lines + pieces)

    def close(self) -> None:
        """Write incomplete lines and end the readers. A second call does nothing."""
        pending, self._partial = self._partial, {}
        for stream, rest in sorted(pending.items()):
            self._append(stream, [rest])
        self.ended = True
        if self._file is not None:
            self._file.close()
            self._file = None
        self._notify()

    async def read(self, options: LogOptions) -> AsyncIterator[TaskLogLine]:
        """Yield the selected lines, oldest first; with `follow`, until `close`."""
        cursor = _Cursor(self._directory, self._numbers())
        is_selected = partial(_is_selected, options)
        existing: deque[TaskLogLine] = deque()
        line_count = 0
        until = self._newest
        while True:
            messages = cursor.next_messages()
            for message in filter(is_selected, messages):
                existing.append(message)
                line_count += _ends_line(message)
            while options.tail is not None and line_count > options.tail:
                line_count -= _ends_line(existing.popleft())
            if not messages and not cursor.advance(until):
                break
            await asyncio.sleep(0)
        for message in existing:
            yield message
        while options.follow:
            messages = cursor.next_messages()
            for message in messages:
                if is_selected(message):
                    yield message
            if messages or cursor.advance(self._newest):
                continue
            if self.ended:
                return
            await self._grown.wait()

    def _append(self, stream: api.LogStream, lines: list[bytes]) -> None:
        if not lines or self._file is None:
            return
        if stream is api.LogStream.LOG_STREAM_STDERR:
            self.last_error = lines[-1]
        now = self._clock()
        data = b"".join(b"%d %d %d\n%b" % (now, stream, len(line), line) for line in lines)
        try:
            self._file.write(data)
            self._size += len(data)
            if self._size >= self._file_bytes:
                self._next_file()
        except OSError:
            _log.exception("output_lost directory=%s", self._directory)
            self.close()
        self._notify()

    def _next_file(self) -> None:
        if self._file is not None:
            self._file.close()
        self._newest += 1
        self._size = 0
        self._file = (self._directory / f"{_NAME}{self._newest}").open("wb", buffering=0)
        for number in self._numbers():
            if number < self._newest - 1:
                (self._directory / f"{_NAME}{number}").unlink()

    def _numbers(self) -> list[int]:
        return sorted(int(path.name.removeprefix(_NAME)) for path in self._directory.glob(_NAME + "*"))

    def _notify(self) -> None:
        self._grown.set()
        self._grown = asyncio.Event()


class _Cursor:
    """A position in the numbered files."""

    def __init__(self, directory: Path, numbers: list[int]) -> None:
        self._directory = directory
        self._number = numbers[0] if numbers else 0
        self._offset = 0

    def next_messages(self) -> list[TaskLogLine]:
        """Return the next records of this file. There are none at its end, or if the file was deleted."""
        if not self._number:
            return []
        try:
            with (self._directory / f"{_NAME}{self._number}").open("rb") as file:
                file.seek(self._offset)
                data = file.read(_READ_BYTES)
        except FileNotFoundError:
            return []
        messages, used = _parse(data, self._directory)
        self._offset += used
        return messages

    def advance(self, newest: int) -> bool:
        """Go to the next file up to `newest`. Return whether there is one."""
        if self._number >= newest:
            return False
        self._number += 1
        self._offset = 0
        return True


def _is_selected(options: LogOptions, message: TaskLogLine) -> bool:
    return (not options.streams or message.stream in options.streams) and (
        options.since is None or message.timestamp > options.since
    )


def _parse(data: bytes, place: Path) -> tuple[list[TaskLogLine], int]:
    """Return the complete records at the start of `data`, and their length in bytes."""
    messages: list[TaskLogLine] = []
    used = 0
    while (end := data.find(b"\n", used)) >= 0:
        try:
            instant, stream, length = map(int, data[used:end].split())
        except ValueError as error:
            raise api.ExecutorError(f"{place}: damaged record of output: {data[used:end][:80]!r}") from error
        if end + 1 + length > len(data):
            break
        messages.append(
            TaskLogLine(
                timestamp=api.Instant(instant), stream=api.LogStream(stream), data=data[end + 1 : end + 1 + length]
            )
        )
        used = end + 1 + length
    return messages, used


def _ends_line(message: TaskLogLine) -> bool:
    """Return whether no further piece of the same line follows."""
    return len(message.data) < LINE_BYTES or message.data.endswith(b"\n")


def _pieces(line: bytes) -> Iterator[bytes]:
    for start in range(0, len(line), LINE_BYTES):
        yield line[start : start + LINE_BYTES]
