"""Keeps a second command out of an output directory."""

import fcntl
import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from swarmlab.api.errors import StateError

#: The descriptors with which this process holds locks.
_DESCRIPTORS: set[int] = set()


@contextmanager
def lock_directories(*directories: Path | None) -> Iterator[None]:
    """Create and lock directories until the block or the process ends. None stands for no directory.

    Raises:
        StateError: A directory cannot be created, or another command has locked it.
    """
    distinct = {os.path.realpath(directory): directory for directory in directories if directory is not None}
    with ExitStack() as stack:
        for directory in distinct.values():
            make_output_directory(directory)
            _lock(directory, stack)
        yield


def make_output_directory(directory: Path) -> None:
    """Create a directory if it is missing. Call it before a long run. Raises `StateError` if this fails."""
    try:
        directory.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise StateError(f"{directory}: cannot create the directory: {error.strerror}") from error


def _lock(directory: Path, stack: ExitStack) -> None:
    try:
        descriptor = os.open(directory, os.O_RDONLY)
        _DESCRIPTORS.add(descriptor)
        stack.callback(_release, descriptor)
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        raise StateError(
            f"{directory}: another command is writing there; wait until it ends, or choose another directory"
        ) from None
    except OSError:
        pass  # Some network file systems have no locks. A command must still be able to write there.


def _release(descriptor: int) -> None:
    _DESCRIPTORS.remove(descriptor)
    os.close(descriptor)


def _release_in_child() -> None:
    """Close the inherited descriptors. A worker that outlives a killed command would keep `--resume` out."""
    for descriptor in list(_DESCRIPTORS):
        _release(descriptor)


os.register_at_fork(after_in_child=_release_in_child)
