"""Recordings as files: frames in a gzip or Zstandard stream that can be read while it is written."""

import os
import re
import zlib
from collections.abc import Iterator
from contextlib import suppress
from io import BufferedReader, FileIO
from pathlib import Path
from typing import Any, Self

from swarmlab import api
from swarmlab.control_plane.recording.frames import AnyFrame, SnapshotStart, decode_frames
from swarmlab.framework.compressed_files import (
    COMPRESSIONS,
    DECOMPRESSION_ERRORS,
    create_zstd_options,
    import_zstd,
    split_compression,
)
from swarmlab.framework.process.message_socket import LENGTH
from swarmlab.plugin_host.discovery.python_arguments import PathArgument, to_path

#: zlib's `wbits` for a stream with a gzip header, which common tools can read.
_GZIP = 31
_LEVEL = 6
#: Maximum size of a first frame in bytes. The first letters of any text, taken as a length, exceed it.
MAX_FIRST_FRAME = 1 << 27
#: Bytes per decompression: if they are damaged, the frames in them are lost.
_READ = 1 << 12


class RecordingFile:
    """Writes frames, for the owner of the file alone. Flushed frames stay readable if the writer or the disk fails.

    The stream is Zstandard if the name ends in .zst, else gzip.

    Raises on entering:
        AlreadyExists: The file exists.
        StateError: The file cannot be created.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self._file: FileIO
        self._stream: Any
        self._flush_mode: int
        if split_compression(path)[1] == ".zst":
            self._stream = import_zstd().ZstdCompressor(options=create_zstd_options())
            self._flush_mode = self._stream.FLUSH_BLOCK
        else:
            self._stream = zlib.compressobj(_LEVEL, zlib.DEFLATED, _GZIP)
            self._flush_mode = zlib.Z_SYNC_FLUSH
        #: Whether frames were written. A failed writer deletes a file without any.
        self._has_frames = False
        #: Size of the file in bytes.
        self.size = 0

    def __enter__(self) -> Self:
        try:
            # Unbuffered: after a failed write, `close` would write the buffer a second time.
            self._file = FileIO(self.path, "xb", opener=lambda path, flags: os.open(path, flags, 0o600))
        except FileExistsError:
            raise api.AlreadyExists(f"{self.path} exists; name another file") from None
        except OSError as error:
            raise api.StateError(f"{self.path}: {error.strerror}") from error
        return self

    def __exit__(self, *failure: object) -> None:
        try:
            self._put(self._stream.flush())
        except api.StateError:
            if failure[0] is None:
                raise
        finally:
            self._file.close()
            if failure[0] is not None and not self._has_frames:
                self.path.unlink(missing_ok=True)

    def write(self, frames: bytes) -> None:
        """Add whole frames. Raises StateError if the write fails."""
        self._has_frames = True
        self._put(self._stream.compress(frames))

    def discard(self) -> None:
        self.path.unlink(missing_ok=True)

    def flush(self) -> None:
        """Make all written frames readable. Raises StateError if the write fails."""
        self._put(self._stream.flush(self._flush_mode))

    def _put(self, data: bytes) -> None:
        rest = memoryview(data)
        try:
            while rest:
                written = self._file.write(rest)
                rest = rest[written:]
                self.size += written
        except OSError as error:
            raise api.StateError(f"{self.path}: {error.strerror}; the frames before this can be read") from error


def is_recording(path: Path) -> bool:
    """Return whether the file begins like a recording. Only its first frame is read."""
    try:
        first = next(frames_of(path), None)
    except api.StateError:
        return False
    return isinstance(first, SnapshotStart)


def frames_of(path: PathArgument) -> Iterator[AnyFrame]:
    """Yield the complete frames of a file.

    Raises:
        StateError: The file cannot be read or is not a recording. If it is damaged in the middle, after the frames
            before that.
    """
    path, whole = to_path(path, "path"), 0
    try:
        start = next((data for data in _decompress(path) if data), b"")
        if int.from_bytes(start[:LENGTH], "big") > MAX_FIRST_FRAME:
            raise api.StateError("it has no complete frame")  # noqa: TRY301 - it gets the path below
        for frame in decode_frames(_decompress(path)):
            if not whole and not isinstance(frame, SnapshotStart):
                raise api.StateError("it does not begin with a snapshot")  # noqa: TRY301 - it gets the path below
            yield frame
            whole += 1
    except api.StateError as error:
        what = f"is damaged after {whole} frames" if whole else "is not a recording"
        raise api.StateError(f"{path} {what}: {error}") from error
    if not whole:
        raise api.StateError(f"{path} is not a recording: it has no complete frame")


def _decompress(path: Path) -> Iterator[bytes]:
    try:
        with path.open("rb") as file:
            # A recording is compressed under any name.
            is_zstd = re.match(COMPRESSIONS[".zst"].signature, file.peek())
            yield from _decompress_zstd(file) if is_zstd else _decompress_gzip(file)
    except OSError as error:
        raise api.StateError(f"{error.strerror}") from error
    except DECOMPRESSION_ERRORS as error:
        raise api.StateError(f"{error}") from error


def _decompress_gzip(file: BufferedReader) -> Iterator[bytes]:
    stream = zlib.decompressobj(_GZIP)
    while data := file.read(_READ):
        while data:
            yield stream.decompress(data)
            data = stream.unused_data
            if stream.eof:
                stream = zlib.decompressobj(_GZIP)


def _decompress_zstd(file: BufferedReader) -> Iterator[bytes]:
    with import_zstd().ZstdFile(file) as stream, suppress(EOFError):  # Its writer has not finished it.
        while data := stream.read1(_READ):
            yield data
