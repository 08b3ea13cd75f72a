"""Writes the outputs of commands: each file completely, or not at all.

The bytes go to a hidden draft, which replaces the file when it is complete. A stream, such as a named pipe or
`/dev/stdout`, has no older content, and is written directly.
"""

import errno
import fcntl
import io
import os
import shutil
import stat
import tempfile
from collections.abc import Buffer, Callable, Iterator
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from functools import partial
from glob import escape
from pathlib import Path
from typing import IO, override

from swarmlab.api.errors import StateError
from swarmlab.framework.compressed_files import COMPRESSIONS, split_compression

#: A file to replace, or one that the caller has opened and will close.
type OutputTarget = Path | IO[bytes]

#: Characters of a file's name in that of its draft. A name has at most 255 bytes, and a character up to 4.
_NAME_LENGTH = 50
_STANDARD_STREAMS = (1, 2)


class OutputError(OSError, StateError):
    """An output cannot be written. `filename` is the name that the caller gave."""

    @override
    def __str__(self) -> str:
        return f"{self.filename}: cannot write the file: {self.strerror}"


class OutputGroup:
    """Files that belong together. They change only at the end of `write_together`, in the order of the calls."""

    def __init__(self, cleanup: ExitStack) -> None:
        self._cleanup = cleanup
        self._changes: list[tuple[Path, Callable[[], None]]] = []

    @contextmanager
    def open(self, path: Path, mode: int | None = None, *, compress: bool = True) -> Iterator[IO[bytes]]:
        """Open the new content of a file. Raises OutputError.

        Args:
            path: The file. A symbolic link stays, and its target is replaced.
            mode: Its permissions; by default those of the older file, or those that the umask leaves.
            compress: Whether a suffix such as `.gz` selects a compression.
        """
        with _name_errors(path):
            raw = _open_stream(path) if is_stream(path) else self._create_draft(path, mode)
        suffix = split_compression(path)[1] if compress else ""
        with (
            io.BufferedWriter(raw) as file,
            COMPRESSIONS[suffix].open_writer(file) if suffix else nullcontext(file) as writer,
        ):
            yield writer

    def write(self, path: Path, data: bytes, mode: int | None = None, *, compress: bool = True) -> None:
        """Write the new content of a file; see `open`."""
        with self.open(path, mode, compress=compress) as file:
            file.write(data)

    def remove(self, path: Path) -> None:
        """Remove a file, if it exists."""
        self._changes.append((path, partial(path.unlink, missing_ok=True)))

    def _commit(self) -> None:
        for path, change in self._changes:
            with _name_errors(path):
                change()

    def _create_draft(self, path: Path, mode: int | None) -> _RawOutput:
        target = Path(os.path.realpath(path))
        older = target.stat() if target.exists() else None
        if older is not None:
            os.close(os.open(target, os.O_WRONLY))  # A renaming would ignore the file's write protection.
            mode = stat.S_IMODE(older.st_mode) if mode is None else mode
        prefix = f".{target.name[:_NAME_LENGTH]}."
        folder = target.parent
        is_beside = older is None or os.access(folder, os.W_OK)
        if not is_beside:
            folder = Path(self._cleanup.enter_context(tempfile.TemporaryDirectory()))
        _remove_abandoned_drafts(folder, prefix)
        draft = folder / f"{prefix}{os.urandom(4).hex()}.new"
        self._cleanup.callback(_remove_draft, draft)
        descriptor = os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o666 if mode is None else 0o600)
        self._cleanup.callback(os.close, descriptor)
        with suppress(OSError):  # Some network file systems have no locks. Then no draft counts as abandoned.
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        if older is not None:
            with suppress(OSError):  # A user may choose among the own groups, and only root may choose the owner.
                os.fchown(descriptor, -1, older.st_gid)
                os.fchown(descriptor, older.st_uid, -1)
        if mode is not None:
            os.fchmod(descriptor, mode)
        self._changes.append((path, partial(_replace if is_beside else _overwrite, draft, target)))
        # NFS reports a full disk when a descriptor is closed. The first one keeps the lock until the renaming.
        return _RawOutput(os.dup(descriptor), path)


@contextmanager
def write_together() -> Iterator[OutputGroup]:
    """Yield a group of files. After an exception in the block, each file is unchanged. Raises OutputError."""
    with ExitStack() as cleanup:
        group = OutputGroup(cleanup)
        yield group
        group._commit()


@contextmanager
def open_output(target: OutputTarget, mode: int | None = None, *, compress: bool = True) -> Iterator[IO[bytes]]:
    """Open a file that is replaced at the end of the block, unless the block fails; see `OutputGroup.open`."""
    if not isinstance(target, Path):
        yield target
        return
    with write_together() as group, group.open(target, mode, compress=compress) as file:
        yield file


def write_output(target: OutputTarget, data: bytes, mode: int | None = None, *, compress: bool = True) -> None:
    """Write a whole file; see `open_output`."""
    with open_output(target, mode, compress=compress) as file:
        file.write(data)


def is_stream(path: Path) -> bool:
    """Return whether a path names a pipe, a device or an open descriptor. Raises OSError."""
    try:
        status = path.stat()
    except FileNotFoundError:
        return False
    return not stat.S_ISREG(status.st_mode) or _is_descriptor(path)


def _is_descriptor(path: Path) -> bool:
    """Return whether a path leads through `/dev/fd`, as `/dev/stdout` does when it is redirected to a file."""
    if os.path.realpath(path.parent) == os.path.realpath("/dev/fd"):
        return True
    return path.is_symlink() and _is_descriptor(path.parent / path.readlink())


class _RawOutput(io.FileIO):
    """A descriptor whose errors name the output."""

    def __init__(self, descriptor: int, path: Path) -> None:
        super().__init__(descriptor, "w")
        self._path = path

    @override
    def write(self, data: Buffer) -> int:
        with _name_errors(self._path):
            return super().write(data)

    @override
    def close(self) -> None:
        with _name_errors(self._path):
            super().close()


class _StandardOutput(_RawOutput):
    """Standard output or error under a file name. A closed pipe discards the bytes, as it does those of `print`."""

    @override
    def write(self, data: Buffer) -> int:
        try:
            return super().write(data)
        except OutputError as error:
            if error.errno != errno.EPIPE:
                raise
            return memoryview(data).nbytes


def _open_stream(path: Path) -> _RawOutput:
    for standard in _STANDARD_STREAMS:
        with suppress(OSError):  # The process has no such stream.
            if os.path.samestat(path.stat(), os.fstat(standard)):
                # Opening it again would truncate a redirected file, and `print` would then overwrite the bytes.
                return _StandardOutput(os.dup(standard), path)
    return _RawOutput(os.open(path, os.O_WRONLY | os.O_TRUNC), path)


@contextmanager
def _name_errors(path: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise OutputError(error.errno, error.strerror, str(path)) from error


def _remove_draft(draft: Path) -> None:
    with suppress(OSError):  # It was renamed or never created. Otherwise the next writer removes it.
        draft.unlink()


def _remove_abandoned_drafts(folder: Path, prefix: str) -> None:
    """Remove the drafts that killed processes have left of a file. Each running writer locks its draft."""
    for draft in folder.glob(f"{escape(prefix)}{'[0-9a-f]' * 8}.new"):
        with suppress(OSError):
            if draft.stat().st_size:  # The writer of an empty draft may be about to lock it.
                with draft.open("rb") as file:
                    fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
                    draft.unlink()


def _replace(draft: Path, target: Path) -> None:
    try:
        draft.replace(target)
    except OSError as error:
        # The file is mounted into a container, or is another user's in a directory such as /tmp.
        if error.errno not in (errno.EBUSY, errno.EPERM):
            raise
        _overwrite(draft, target)


def _overwrite(draft: Path, target: Path) -> None:
    """Copy a draft into a writable file that cannot be replaced. Only a kill during the copy leaves a part."""
    older = target.read_bytes()
    if draft.stat().st_mode != target.stat().st_mode:
        shutil.copymode(draft, target)
    try:
        shutil.copyfile(draft, target)
    except BaseException:
        target.write_bytes(older)
        raise
