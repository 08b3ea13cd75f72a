"""Starts a node process in the background if none runs, so that `swarm init` works as with docker."""

import argparse
import asyncio
import os
import subprocess
import sys
import time
from pathlib import Path

from swarmlab import api
from swarmlab.cli.connection.paths import DAEMON_SOCKET, state_directory
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.parser import Parser
from swarmlab.cli.swarm.arguments import daemon_arguments
from swarmlab.formats.notation.errors import CommandError

#: Log file of the process, in its state directory.
LOG = "daemon.log"
#: Timeout until the process answers at its socket.
START_SECONDS = 30.0
_LOOK_SECONDS = 0.05
#: Last lines of the log that are shown if the start fails.
_TAIL = 8
#: Options for the process and for the request to it.
_ADDRESSES = ("listen_addr", "advertise_addr")
#: Options whose values are names or files, and the ends of the names of those with files.
_PLUGINS = ("strategy", "plugin", "shadow")
_FILES = ("_ca", "_cert", "_key")


async def ensure_daemon(options: argparse.Namespace, socket: Path) -> subprocess.Popen[bytes] | None:
    """Start the node process of --state-dir in the background and return it, unless one answers at `socket`.

    Prints on standard error how to stop it.

    Raises:
        Precondition: `socket` is not the one of --state-dir, and no process answers there; or one answers, and there
            are flags that only a new one can use, with other values than it has.
        CommandError: The process ended, or did not answer in time.
    """
    from swarmlab.edges.grpc.sockets import is_alive

    if is_alive(socket):
        flags = daemon_flags(options)
        running = await _status(socket) if flags else None
        late = dict.fromkeys(
            flag
            for flag, value in zip(flags[::2], flags[1::2], strict=True)
            if (name := flag[2:].replace("-", "_")) not in _ADDRESSES and value != getattr(running, name, None)
        )
        if names := ", ".join(late):
            raise api.Precondition(
                f"{names}: the daemon at {socket} runs already, and only its start can use this; stop it and run "
                "'swarmlab daemon' with it"
            )
        return None
    directory = state_directory(options.state_dir)
    if socket != directory / DAEMON_SOCKET:
        raise api.Precondition(
            f"no daemon answers at {socket}; start one with 'swarmlab daemon', or use --state-dir instead of "
            "--socket to start one in the background"
        )
    process, log = _start(options, directory)
    deadline = time.monotonic() + START_SECONDS
    while not is_alive(socket):
        if process.poll() is not None:
            raise CommandError(f"the daemon did not start (exit code {process.returncode}):\n{_tail(log)}", Exit.STATE)
        if time.monotonic() > deadline:
            raise CommandError(f"the daemon {process.pid} does not answer at {socket}:\n{_tail(log)}", Exit.STATE)
        await asyncio.sleep(_LOOK_SECONDS)
    print(
        f"Started a daemon in the background: pid {process.pid}, socket {socket}, log {log}.\n"
        f"'kill {process.pid}' stops it, 'swarmlab daemon --state-dir {directory}' runs it in the foreground.",
        file=sys.stderr,
    )
    if options.state_dir:
        print(f"For commands on this node: export SWARMLAB_SOCKET={socket}", file=sys.stderr)
    return process


async def _status(socket: Path) -> api.DaemonStatus | None:
    """Return the status of the node process; None if the server is not one."""
    from swarmlab.edges.grpc.client import Client

    async with Client(socket) as client:
        try:
            return await client.node_process()
        except api.Unsupported:
            return None


def _start(options: argparse.Namespace, directory: Path) -> tuple[subprocess.Popen[bytes], Path]:
    from swarmlab.edges.disk import make_directory

    words = [sys.executable, "-m", "swarmlab", "daemon", "--state-dir", str(directory)]
    words += daemon_flags(options)
    log = directory / LOG
    try:
        make_directory(directory)
        with os.fdopen(os.open(log, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600), "ab") as output:
            return (
                subprocess.Popen(  # noqa: S603  # this program, with its own flags
                    words, stdin=subprocess.DEVNULL, stdout=output, stderr=output, cwd="/", start_new_session=True
                ),
                log,
            )
    except (OSError, api.StateError) as error:
        raise CommandError(f"{error}; choose another directory with --state-dir DIR", Exit.STATE) from error


def daemon_flags(options: argparse.Namespace) -> list[str]:
    """Return the given options as flags of `swarmlab daemon`, each followed by its value, without --state-dir."""
    parser = Parser("daemon", "")
    daemon_arguments(parser)
    words: list[str] = []
    for name in (action.dest for action in parser._actions if action.dest not in ("help", "state_dir")):
        value = getattr(options, name)
        for one in value if isinstance(value, list) else [] if value is None else [value]:
            # The process starts in another directory.
            is_file = "/" in str(one) or ".py" in str(one) if name in _PLUGINS else name.endswith(_FILES)
            words += [f"--{name.replace('_', '-')}", str(Path.cwd() / one if is_file else one)]
    return words


def _tail(log: Path) -> str:
    return "\n".join(f"  {line}" for line in log.read_text(errors="replace").splitlines()[-_TAIL:])
