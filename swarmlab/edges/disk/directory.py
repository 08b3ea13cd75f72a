"""Directories for state, atomic replacement of files, and the lock that keeps a second process out."""

import errno
import fcntl
import os
from pathlib import Path
from typing import Self

from swarmlab import api
from swarmlab.edges.directories import create_directory
from swarmlab.edges.file_replacement import replace_atomically


def make_directory(path: Path) -> None:
    """Create `path` and its missing parents with mode 0700, durably. An existing directory stays as it is.

    Raises:
        StateError: `path` is not a directory, or cannot be created.
    """
    try:
        if not path.exists():
            make_directory(path.parent)
            create_directory(path)
            sync_directory(path.parent)
        if not path.is_dir():
            raise api.StateError(f"{path} is not a directory")
    except OSError as error:
        raise api.StateError(f"{path} cannot be created: {error.strerror}") from error


def sync_directory(path: Path) -> None:
    """Make the names of new, renamed and deleted files durable."""
    try:
        directory = os.open(path, os.O_RDONLY)
    except PermissionError:
        # Files can be created in a directory that cannot be read.
        os.sync()
        return
    try:
        os.fsync(directory)
    finally:
        os.close(directory)


def replace_file(path: Path, content: bytes, mode: int = 0o600) -> None:
    """Replace the file atomically. After a crash it has the old content or the new one.

    Raises:
        StateError: The file cannot be written; it is unchanged.
    """
    try:
        # With a fixed name, the next write removes the keys that a killed process has left in its draft.
        with replace_atomically(path, mode, draft_name=f"{path.name}.new") as draft, draft.open("wb") as file:
            file.write(content)
            file.flush()
            os.fsync(file.fileno())
        sync_directory(path.parent)
    except OSError as error:
        raise api.StateError(f"{path} cannot be written: {error.strerror}") from error


def check_space(directory: Path, size: int) -> None:
    """Check that a file of `size` bytes can be written to the directory. Raises `StateError`."""
    path = directory / "space-check"
    try:
        file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            if hasattr(os, "posix_fallocate"):
                os.posix_fallocate(file, 0, size)
            else:
                path.write_bytes(bytes(size))
            os.fsync(file)
        finally:
            os.close(file)
            path.unlink()
    except OSError as error:
        raise api.StateError(f"{directory} takes no {size >> 20} MiB: {error.strerror}") from error


def _write_pid(file: int) -> None:
    """Write the pid of this process. It serves only a message, so a full disk may leave the file empty."""
    os.ftruncate(file, 0)
    try:
        os.pwrite(file, f"{os.getpid()}\n".encode(), 0)
    except OSError as error:
        if error.errno not in (errno.ENOSPC, errno.EDQUOT):
            raise


class DirectoryLock:
    """A lock file that one process holds, until the end of the context. The kernel releases it with the process.

    Raises:
        StateError: Another process holds the lock, or the file cannot be written.
    """

    def __init__(self, path: Path) -> None:
        try:
            self._file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        except OSError as error:
            raise api.StateError(f"{path.parent} cannot be written: {error.strerror}") from error
        try:
            fcntl.flock(self._file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            _write_pid(self._file)
        except BlockingIOError:
            holder = os.pread(self._file, 32, 0).decode(errors="replace").strip() or "unknown"
            os.close(self._file)
            raise api.StateError(f"{path.parent} is in use by process {holder}") from None
        except OSError as error:
            os.close(self._file)
            raise api.StateError(f"{path.parent} cannot be locked: {error.strerror}") from error

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *failure: object) -> None:
        self.release()

    def release(self) -> None:
        """Release the lock. The file stays: if it were deleted, two processes could lock two different files."""
        # A child process shares the open file until it calls exec, so closing it is not enough.
        fcntl.flock(self._file, fcntl.LOCK_UN)
        os.close(self._file)
