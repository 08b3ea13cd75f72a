"""Paths of the control socket and of the state directory of this machine's node."""

import os
from pathlib import Path

from swarmlab.cli.exit_codes import Exit
from swarmlab.formats.notation.errors import CommandError

#: Longest path of a unix socket in bytes, without the closing zero (`sockaddr_un.sun_path` of Linux).
SOCKET_PATH_BYTES = 107
_SOCKET_NAME = "control.sock"
#: The socket of a node process, in its state directory.
DAEMON_SOCKET = "swarmlab.sock"


def socket_path(chosen: str | None = None) -> Path:
    """Return the control socket: `chosen`, else $SWARMLAB_SOCKET, else `control.sock` in the user's runtime directory.

    If the last does not exist, return the socket of the user's node process, if there is one.
    """
    named = chosen or os.environ.get("SWARMLAB_SOCKET")
    path = Path(named).absolute() if named else runtime_directory() / _SOCKET_NAME
    # After `su`, both directories may be those of the earlier user. A socket in a closed one is not this user's.
    if not named and not path.exists():
        daemon = state_directory() / DAEMON_SOCKET
        path = daemon if daemon.exists() else path
    return checked(path)


def daemon_socket(chosen: str | None, state_dir: str | None) -> Path:
    """Return the socket of a node process: `chosen`, else that in `state_dir`, $SWARMLAB_SOCKET, or the default."""
    named = chosen or (None if state_dir else os.environ.get("SWARMLAB_SOCKET"))
    return checked(Path(named).absolute() if named else state_directory(state_dir) / DAEMON_SOCKET)


def state_directory(chosen: str | None = None) -> Path:
    """Return the state directory of the node: `chosen`, else /var/lib/swarmlab for root, else one of the user."""
    if chosen:
        return Path(chosen).absolute()
    if os.geteuid() == 0:
        return Path("/var/lib/swarmlab")
    given = os.environ.get("XDG_STATE_HOME")
    return (Path(given) if given else Path.home() / ".local" / "state") / "swarmlab"


def checked(path: Path) -> Path:
    """Return `path` if it is a valid socket path.

    Raises:
        CommandError: It is too long for a socket address.
    """
    if len(os.fsencode(path)) > SOCKET_PATH_BYTES:
        raise CommandError(
            f"the socket path {path} has {len(os.fsencode(path))} bytes, the maximum is {SOCKET_PATH_BYTES}; choose a "
            "shorter one with --socket",
            Exit.STATE,
        )
    return path


def runtime_directory() -> Path:
    """Return `$XDG_RUNTIME_DIR/swarmlab`, else `~/.swarmlab/run`. It may not exist."""
    given = os.environ.get("XDG_RUNTIME_DIR")
    return Path(given) / "swarmlab" if given else Path.home() / ".swarmlab" / "run"
