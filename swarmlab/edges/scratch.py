"""Temporary directories, deleted at the end, or by the next start after a kill -9.

Each directory is locked as long as its process runs. The regular cleaning of `/tmp` by systemd-tmpfiles leaves locked
directories alone, however old their files are (tmpfiles.d(5), "Age").
"""

import contextlib
import fcntl
import os
import shutil
import stat
import tempfile
from collections.abc import Iterator
from pathlib import Path

from swarmlab import api
from swarmlab.edges.disk import DirectoryLock
from swarmlab.edges.process_table import kill_all_of

_PREFIX = "swarmlab-run-"
#: Earlier versions lock only this file.
_LOCK = "lock"
#: Nothing cleans this directory while the machine runs. Only root can write to it.
_RUNTIME = Path("/run")


@contextlib.contextmanager
def scratch_directory() -> Iterator[Path]:
    """Yield a directory of this process alone. First delete those of killed processes, and kill their tasks.

    This blocks briefly if there are such processes.

    Raises:
        StateError: The temporary directory is not writable.
    """
    with _new_directory(Path(tempfile.gettempdir())) as path:
        yield path


@contextlib.contextmanager
def socket_directory() -> Iterator[Path]:
    """Yield a directory for sockets that are needed as long as the process runs.

    It is in `/run` if that is writable, and the user has not chosen another place with `TMPDIR`.
    """
    in_runtime = "TMPDIR" not in os.environ and os.access(_RUNTIME, os.W_OK | os.X_OK)
    with _new_directory(_RUNTIME if in_runtime else Path(tempfile.gettempdir())) as path:
        yield path


@contextlib.contextmanager
def _new_directory(root: Path) -> Iterator[Path]:
    for place in {root: None, Path(tempfile.gettempdir()): None}:
        _clear(place)
    # It gets its final name after it is locked. Otherwise another start could delete it as a leftover.
    try:
        new_directory = Path(tempfile.mkdtemp(prefix="swarmlab-new-", dir=root))
    except OSError as error:
        raise api.StateError(f"{root} cannot be written: {error.strerror}") from error
    with contextlib.ExitStack() as stack:
        stack.callback(shutil.rmtree, new_directory, ignore_errors=True)
        stack.enter_context(_locked(new_directory))
        stack.enter_context(DirectoryLock(new_directory / _LOCK))
        path = new_directory.rename(root / new_directory.name.replace("swarmlab-new-", _PREFIX))
        stack.callback(shutil.rmtree, path, ignore_errors=True)
        yield path


def _clear(root: Path) -> None:
    """Delete the directories whose process has ended, and kill the tasks that it left.

    A directory without the lock file stays: it may belong to a process of an earlier version whose file was cleaned
    away, which still needs the rest.
    """
    for path in sorted(root.glob(_PREFIX + "*")):
        try:
            found = path.lstat()
            if not stat.S_ISDIR(found.st_mode) or found.st_uid != os.getuid() or not (path / _LOCK).exists():
                continue
            with _locked(path), DirectoryLock(path / _LOCK):
                kill_all_of([path])
                shutil.rmtree(path, ignore_errors=True)
        except FileNotFoundError, BlockingIOError, api.StateError:
            # Its process has just deleted it, or runs, or another start deletes it now.
            continue


@contextlib.contextmanager
def _locked(path: Path) -> Iterator[None]:
    """Lock a directory. Raises `BlockingIOError` if another process has locked it."""
    directory = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        fcntl.flock(directory, fcntl.LOCK_EX | fcntl.LOCK_NB)
        try:
            yield
        finally:
            # A child process shares the open directory until it calls exec, so closing it is not enough.
            fcntl.flock(directory, fcntl.LOCK_UN)
    finally:
        os.close(directory)
