"""Paths of unix sockets: checks length, directory and permissions, and removes the sockets of dead processes."""

import os
import socket
import stat
from pathlib import Path
from urllib.parse import quote

from swarmlab import api
from swarmlab.edges.directories import create_directory

#: Longest path in bytes in `sockaddr_un` on Linux, without the final NUL.
MAX_PATH_BYTES = 107
#: Name of the Docker API's socket, beside the control socket.
DOCKER_SOCKET = "docker.sock"


def address(path: Path) -> str:
    """Return gRPC's target for a unix socket. Percent signs are escapes there."""
    return f"unix:{quote(str(path.absolute()))}"


def check_length(path: Path) -> None:
    """Check that the path fits into a socket address.

    Raises:
        StateError: It does not.
    """
    length = len(os.fsencode(path.absolute()))
    if length > MAX_PATH_BYTES:
        raise api.StateError(
            f"socket {path}: the path is {length} bytes long, wanted: at most {MAX_PATH_BYTES}; choose a shorter one"
        )


def check_owner(path: Path) -> None:
    """Check that the socket belongs to this user or to root: another user could read secrets that are sent to it.

    Raises:
        StateError: It belongs to somebody else.
    """
    try:
        owner = path.stat().st_uid
    except OSError:  # The connection fails with a better message.
        return
    if owner not in (os.geteuid(), 0):
        raise api.StateError(f"socket {path}: it belongs to user {owner}, wanted: user {os.geteuid()} or root")


def is_alive(path: Path) -> bool:
    """Return whether a process accepts connections at that socket.

    Raises:
        StateError: The path is not a socket, or cannot be accessed.
    """
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        probe.setblocking(False)
        try:
            if not stat.S_ISSOCK(path.lstat().st_mode):
                raise api.StateError(
                    f"socket {path}: there is something else at that path, wanted: a socket or nothing"
                )
            probe.connect(str(path))
        except FileNotFoundError, ConnectionRefusedError:
            return False
        except BlockingIOError:
            return True  # its queue of connections is full
        except OSError as error:
            raise api.StateError(f"socket {path}: {error.strerror}") from error
    return True


def prepare(path: Path) -> None:
    """Prepare the path for a server: create the directory with mode 0700, and delete the socket of a dead process.

    Raises:
        StateError: The path is too long, other users can write to the directory, or another server uses the socket.
    """
    check_length(path)
    directory = path.absolute().parent
    try:
        create_directory(directory)
        status = directory.stat()
    except OSError as error:
        raise api.StateError(
            f"socket directory {directory}: {error.strerror}; choose another path with --socket PATH"
        ) from error
    if status.st_uid not in (os.geteuid(), 0):
        raise api.StateError(
            f"socket directory {directory}: it belongs to user {status.st_uid}, wanted: user {os.geteuid()}"
        )
    if status.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
        raise api.StateError(
            f"socket directory {directory}: mode {stat.S_IMODE(status.st_mode):04o} lets others write there, "
            "wanted: 0700"
        )
    if is_alive(path):
        raise api.StateError(
            f"socket {path}: another server answers there; stop it, or choose another directory with --socket PATH"
        )
    try:
        path.unlink(missing_ok=True)
    except OSError as error:
        raise api.StateError(f"socket {path}: {error.strerror}") from error


def remove(path: Path, inode: int) -> None:
    """Delete the socket, if it still has that inode."""
    try:
        if path.lstat().st_ino == inode:
            path.unlink()
    except FileNotFoundError:
        pass
