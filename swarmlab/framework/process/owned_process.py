"""A process that ends with its owner, and the socket that connects both."""

import os
import signal
import socket
import subprocess
import sys
import weakref
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Literal, NamedTuple, Protocol


class StartedProcess(Protocol):
    """A process that was started."""

    @property
    def pid(self) -> int: ...

    def wait(self, seconds: float) -> int | None:
        """Return its exit code, negative for a signal; None if it still runs after these seconds."""

    def kill(self) -> None:
        """End it, and the processes that it started in its group. Return when it has ended."""


#: Processes that may go on without their owner: `subprocess` would warn that nobody waits for them.
_released: list[StartedProcess] = []

#: Starts a process whose standard input is this socket. `Program.start` is one.
StartProcess = Callable[[socket.socket], StartedProcess]


class Program(NamedTuple):
    """A Python program, and how its process runs. What it prints goes to standard error."""

    #: Arguments of the interpreter: "-m" and a module, or a file; then the arguments of the program.
    words: tuple[str, ...]
    #: The interpreter; "": that of this process.
    python: str = ""
    #: Environment variables; None: those of this process.
    environment: Mapping[str, str] | None = None
    #: Descriptors that it gets, with the same numbers.
    files: tuple[int, ...] = ()
    #: File for all that it prints, which only this user may read.
    log: Path | None = None
    #: "session": Ctrl-C does not reach it, and its end reaches the processes that it starts.
    #: "group": the same, for a program with a lower priority. That counts only in the session of this process, since
    #: Linux shares the processors among sessions first.
    #: "inherited": for code that must not leave its group, as strategies in simulations. It has to ignore Ctrl-C.
    group: Literal["session", "group", "inherited"] = "session"

    def start(self, connection: socket.socket) -> StartedProcess:
        """Start the program with this standard input. Raises OSError if that fails."""
        log = os.open(self.log, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600) if self.log is not None else None
        try:
            process = subprocess.Popen(  # noqa: S603 - our own interpreter and program
                [self.python or sys.executable, "-P", *self.words],
                stdin=connection.fileno(),
                stdout=2 if log is None else log,
                stderr=log,
                env=self.environment,
                pass_fds=self.files,
                start_new_session=self.group == "session",
                process_group=0 if self.group == "group" else None,
            )
        finally:
            if log is not None:
                os.close(log)
        return _ChildProgram(process, self.group != "inherited")


class _ChildProgram:
    """A running `Program`."""

    def __init__(self, process: subprocess.Popen[bytes], leads_group: bool) -> None:
        self._process = process
        self._leads_group = leads_group

    @property
    def pid(self) -> int:
        return self._process.pid

    def wait(self, seconds: float) -> int | None:
        with suppress(subprocess.TimeoutExpired):
            return self._process.wait(seconds)
        return None

    def kill(self) -> None:
        if self._leads_group:
            with suppress(ProcessLookupError, PermissionError):  # macOS refuses to signal a group that has ended.
                os.killpg(self._process.pid, signal.SIGKILL)
        self._process.kill()
        self._process.wait()


class OwnedProcess:
    """A running process and the connection to it. It ends at the latest when this object is no longer used.

    A fork of the owner must not use it. There, `is_running` is false, and `end` only closes the connection.

    Args:
        start: Starts the process, for example `Program(...).start`.
        stop_seconds: Time that it gets to end by itself after its connection. Then it is killed.
        kind: Type of the socket.

    Raises:
        OSError: It cannot be started.
    """

    def __init__(
        self, start: StartProcess, *, stop_seconds: float = 0.0, kind: socket.SocketKind = socket.SOCK_STREAM
    ) -> None:
        self.connection, theirs = socket.socketpair(type=kind)
        with theirs:
            try:
                self._process = start(theirs)
            except BaseException:
                self.connection.close()
                raise
        self._owner = os.getpid()
        #: End the process. A second call does nothing.
        self.end = weakref.finalize(self, _end, self._process, self.connection, stop_seconds, self._owner)

    @property
    def pid(self) -> int:
        return self._process.pid

    @property
    def is_running(self) -> bool:
        return self._owner == os.getpid() and self.end.alive and self.wait(0) is None

    def wait(self, seconds: float) -> int | None:
        """Return the exit code, negative for a signal; None if the process still runs after these seconds."""
        return self._process.wait(seconds)

    def release(self) -> None:
        """Let the process go on without its owner."""
        self.end.detach()
        self.connection.close()
        _released.append(self._process)


def _end(process: StartedProcess, connection: socket.socket, stop_seconds: float, owner: int) -> None:
    if os.getpid() == owner:
        if stop_seconds:
            with suppress(OSError):  # It may have ended.
                connection.shutdown(socket.SHUT_RDWR)  # Forks of this process may have the connection, too.
            process.wait(stop_seconds)
        process.kill()
    connection.close()
