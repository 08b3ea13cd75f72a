"""Stores finished runs in a directory, a file for each. Any number of processes may share it.

A file has a checksum, the length of the compressed result, that result, and the blocks of its period tables.

A run is wrong if swarmlab's files were edited before it ended, and it takes too long to check them after each run. So
the name of a new file has the stamp that these files had at the start. After an edit, no process looks for that name.
Once a check has found no edit, the file loses the stamp, and so serves every installation with the same code.
"""

import hashlib
import io
import os
import zlib
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.quantities import parse_bytes
from swarmlab.edges.directories import create_directory, find_cache
from swarmlab.edges.file_replacement import replace_atomically
from swarmlab.laboratory.experiment.period_tables import PackedTable, spool_blocks, write_blocks
from swarmlab.laboratory.experiment.runs import RunResult

_CHECKSUM_BYTES = 32
_LENGTH_BYTES = 8
#: Ends the name of each file of a store. Others are never removed.
_SUFFIX = ".run"


class RunStore:
    """A failure to load or save is no error, since a run can be repeated.

    Args:
        directory: It is created with the first run.
        say: Called with a warning when the first run cannot be stored.
        limit: Most bytes, beyond which the least recently used runs are removed; None: no limit.
        stamp: The result of `stamp_installation`.
    """

    def __init__(self, directory: Path, say: Callable[[str], None], limit: int | None = None, stamp: str = "") -> None:
        self._directory, self._say, self._limit, self._stamp = directory, say, limit, stamp
        #: Keys of the runs that were saved or loaded with the stamp.
        self.unconfirmed = set[str]()
        #: Bytes since the last call of `trim`.
        self._written = 0
        self._has_warned = False

    def __contains__(self, key: str) -> bool:
        return self._find_file(key) is not None

    def _to_path(self, key: str, stamp: str = "") -> Path:
        return self._directory / (f"{key}.{stamp}{_SUFFIX}" if stamp else f"{key}{_SUFFIX}")

    def _find_file(self, key: str) -> Path | None:
        # The file with the stamp may replace a damaged one.
        return next(filter(os.path.isfile, (self._to_path(key, self._stamp), self._to_path(key))), None)

    def load[R](self, key: str, kind: type[R], spool: Path | None = None) -> R | None:
        """Return the stored result; None if there is none, or if its file is damaged.

        A run with period tables needs the directory `spool`, to which they are copied.
        """
        path = self._find_file(key)
        if path is None:
            return None
        try:
            with path.open("rb") as file:
                if file.read(_CHECKSUM_BYTES) != _compute_checksum(key, file):
                    return None
                file.seek(_CHECKSUM_BYTES)
                result = _read_result(file, kind, spool)
        except OSError, msgspec.DecodeError:
            return None
        with suppress(OSError):  # A store that is read-only removes nothing, and so needs no time of use.
            os.utime(path)
        if path != self._to_path(key):
            self.unconfirmed.add(key)
        return result

    def save(self, key: str, result: object) -> None:
        """Store a result. Other processes never see an incomplete file."""
        try:
            self._write(key, result)
        except (OSError, UnicodeEncodeError, OverflowError) as error:
            if not self._has_warned:
                self._say(f"Warning: runs cannot be stored in {self._directory}: {getattr(error, 'strerror', error)}")
            self._has_warned = True
        if self._limit is not None and self._written > self._limit / 10:
            self.trim()

    def _write(self, key: str, result: object) -> None:
        create_directory(self._directory)
        path = self._to_path(key, self._stamp)
        self.unconfirmed.add(key)
        # With the suffix, `trim` removes the draft of a killed process.
        with (
            replace_atomically(path, 0o600, draft_name=os.urandom(8).hex() + _SUFFIX) as draft,
            draft.open("r+b") as file,
        ):
            file.seek(_CHECKSUM_BYTES)
            _write_result(result, file)
            self._written += file.tell()
            checksum = _compute_checksum(key, file)
            file.seek(0)
            file.write(checksum)

    def confirm(self) -> None:
        """Remove the stamp from the unconfirmed runs. Call it after a check that swarmlab's files are unchanged."""
        while self.unconfirmed:
            key = self.unconfirmed.pop()
            with suppress(OSError):  # It was not written, or another process has renamed or removed it.
                self._to_path(key, self._stamp).replace(self._to_path(key))

    def discard_unconfirmed(self) -> None:
        """Remove the unconfirmed runs."""
        while self.unconfirmed:
            with suppress(OSError):  # As in `confirm`.
                self._to_path(self.unconfirmed.pop(), self._stamp).unlink()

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


def open_cache(say: Callable[[str], None], stamp: str) -> RunStore | None:
    """Return the store in the user's cache; None if it is turned off. Raises InvalidSpec."""
    try:
        limit = parse_bytes(os.environ.get("SWARMLAB_CACHE_SIZE") or "1GiB")
        return RunStore(find_cache() / "runs", say, limit, stamp) if limit else None
    except api.InvalidSpec as error:
        raise api.InvalidSpec(f"SWARMLAB_CACHE_SIZE: {error}") from error
    except RuntimeError:  # The user has no home directory, as in some containers.
        return None


def _compute_checksum(key: str, file: io.BufferedReader | io.BufferedRandom) -> bytes:
    file.seek(_CHECKSUM_BYTES)
    return hashlib.file_digest(file, lambda: hashlib.sha256(key.encode())).digest()


def _write_result(result: object, file: io.BufferedRandom) -> None:
    tables: list[PackedTable] = []
    if isinstance(result, RunResult):
        tables += result.packed_tables.values()
        heads = {name: PackedTable(columns=table.columns) for name, table in result.packed_tables.items()}
        result = replace(result, packed_tables=heads)
    # Results may have numbers of numpy.
    packed = zlib.compress(msgspec.msgpack.encode(result, enc_hook=lambda value: value.item()), 1)
    file.write(len(packed).to_bytes(_LENGTH_BYTES) + packed)
    for table in tables:
        write_blocks(table, file)


def _read_result[R](file: io.BufferedReader, kind: type[R], spool: Path | None) -> R:
    packed = file.read(int.from_bytes(file.read(_LENGTH_BYTES)))
    result = msgspec.msgpack.decode(zlib.decompress(packed), type=kind)
    if isinstance(result, RunResult) and result.packed_tables:
        assert spool is not None, "the key of a run shows whether it has period tables"
        tables = {name: spool_blocks(file, name, head, spool) for name, head in result.packed_tables.items()}
        return replace(result, packed_tables=tables)
    return result
