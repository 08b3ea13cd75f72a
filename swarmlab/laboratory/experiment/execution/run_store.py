"""Stores finished runs in a directory, a file for each. Any number of processes may share it."""

import hashlib
import os
import zlib
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import msgspec

from swarmlab import api
from swarmlab.api.quantities import parse_bytes
from swarmlab.edges.directories import create_directory, find_cache
from swarmlab.edges.file_replacement import replace_atomically

_CHECKSUM_BYTES = 32
#: Ends the name of each file of a store. Others are never removed.
_SUFFIX = ".run"


class RunStore:
    """A failure to load or save is no error, since a run can be repeated.

    Args:
        directory: It is created with the first run.
        say: Called with a warning when the first run cannot be stored.
        limit: Most bytes, beyond which the least recently used runs are removed; None: no limit.
    """

    def __init__(self, directory: Path, say: Callable[[str], None], limit: int | None = None) -> None:
        self._directory, self._say, self._limit = directory, say, limit
        #: Bytes since the last call of `trim`.
        self._written = 0
        self._has_warned = False

    def load[R](self, key: str, kind: type[R]) -> R | None:
        """Return the stored result; None if there is none, or if its file is damaged."""
        path = self._directory / f"{key}{_SUFFIX}"
        try:
            data = path.read_bytes()
            checksum, packed = data[:_CHECKSUM_BYTES], data[_CHECKSUM_BYTES:]
            if checksum != _to_checksum(key, packed):
                return None
            result = msgspec.msgpack.decode(zlib.decompress(packed), type=kind)
        except OSError, msgspec.DecodeError:
            return None
        with suppress(OSError):  # A store that is read-only removes nothing, and so needs no time of use.
            os.utime(path)
        return result

    def save(self, key: str, result: object) -> None:
        """Store a result. Other processes never see an incomplete file."""
        try:
            # Results may have numbers of numpy.
            packed = zlib.compress(msgspec.msgpack.encode(result, enc_hook=lambda value: value.item()), 1)
            self._write(self._directory / f"{key}{_SUFFIX}", _to_checksum(key, packed) + packed)
        except (OSError, UnicodeEncodeError, OverflowError) as error:
            if not self._has_warned:
                self._say(f"Warning: runs cannot be stored in {self._directory}: {getattr(error, 'strerror', error)}")
            self._has_warned = True
        if self._limit is not None and self._written > self._limit / 10:
            self.trim()

    def _write(self, path: Path, data: bytes) -> None:
        create_directory(self._directory)
        # With the suffix, `trim` removes the draft of a killed process.
        with replace_atomically(path, 0o600, draft_name=os.urandom(8).hex() + _SUFFIX) as draft:
            draft.write_bytes(data)
        self._written += len(data)

    def trim(self) -> None:
        """Remove runs until the store is within its limit."""
        if self._limit is not None:
            self._shrink_to(self._limit)
        self._written = 0

    def set_aside(self) -> Path | None:
        """Give the directory an unused name. Return its new path, if it has existed."""
        if not self._directory.is_dir():
            return None
        backup = self._directory.with_name(f"{self._directory.name}.old")
        number = 1
        while backup.exists():
            number += 1
            backup = self._directory.with_name(f"{self._directory.name}.old.{number}")
        try:
            return self._directory.rename(backup)
        except OSError as error:  # A later experiment would take its runs for those of this one.
            raise api.StateError(f"{self._directory} cannot be renamed to {backup}: {error.strerror}") from error

    def _shrink_to(self, limit: int) -> None:
        files = []
        with suppress(OSError):  # There is no such directory, or `save` warns about it.
            for path in self._directory.glob(f"*{_SUFFIX}"):
                with suppress(FileNotFoundError):  # Another process has removed it.
                    status = path.stat()
                    files.append((status.st_mtime_ns, status.st_size, path))
            total = 0
            for _, size, path in sorted(files, reverse=True):
                total += size
                if total > limit:
                    path.unlink(missing_ok=True)


def open_cache(say: Callable[[str], None]) -> RunStore | None:
    """Return the store in the user's cache; None if it is turned off. Raises InvalidSpec."""
    try:
        limit = parse_bytes(os.environ.get("SWARMLAB_CACHE_SIZE") or "1GiB")
        return RunStore(find_cache() / "runs", say, limit) if limit else None
    except api.InvalidSpec as error:
        raise api.InvalidSpec(f"SWARMLAB_CACHE_SIZE: {error}") from error
    except RuntimeError:  # The user has no home directory, as in some containers.
        return None


def _to_checksum(key: str, packed: bytes) -> bytes:
    return hashlib.sha256(key.encode() + packed).digest()
