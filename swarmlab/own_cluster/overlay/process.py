"""The node process's side of the overlay process."""

import asyncio
import logging
import socket
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import msgspec

from swarmlab import api
from swarmlab.framework.process.message_stream import Backoff, MessageStream, keep_running
from swarmlab.framework.process.owned_process import OwnedProcess, Program
from swarmlab.own_cluster.overlay.control import OverlayCommand, OverlayReport, program_version, socket_path
from swarmlab.own_cluster.overlay.state import OverlaySite, OverlayState

_log = logging.getLogger(__name__)

_BACKOFF = Backoff(0.05, 10.0)
#: Time for a running process to greet, and for one to remove everything.
_GREETING_SECONDS, _LEAVE_SECONDS = 10.0, 20.0
#: So many ends within this time are an error of the node, until the next process reports.
_MANY_ENDS, _ENDS_SECONDS = 5, 120.0


class OverlayProcess:
    """Sends the records to the overlay process of this machine. It starts one if there is none, or an older one.

    Args:
        site: The cluster and the machine.
        log: File for the messages of a process that it starts.
        on_report: Called after `report` or `version` has changed.
    """

    def __init__(self, site: OverlaySite, log: Path, on_report: Callable[[], None]) -> None:
        self._site = site
        self._log = log
        self._on_report = on_report
        self._program = program_version()
        self.state = OverlayState()
        #: The last report.
        self.report = OverlayReport()
        #: That of the last records that it has got, and of those that are in effect.
        self._version = self.version = 0
        self._number = 0
        #: (number, version) of the commands that are not in effect yet.
        self._pending: deque[tuple[int, int]] = deque()
        self._stream: MessageStream | None = None
        self._started: OwnedProcess | None = None
        #: Times at which the last processes ended.
        self._ends: deque[float] = deque(maxlen=_MANY_ENDS)

    @property
    def is_running(self) -> bool:
        """Whether a process has the socket, which it may have since an earlier node process."""
        return socket_path(self._site).exists()

    def send(self, version: int = 0, changes: api.OverlayChanges | None = None, *, is_complete: bool = False) -> int:
        """Send changes, and return the number of the command. Without any, the process looks for new bridges."""
        if is_complete:
            self.state = OverlayState()
        if changes is not None:
            self.state.apply(changes)
        self._version = version or self._version
        self._number += 1
        if self._stream is not None:
            self._write(
                OverlayCommand(number=self._number, version=self._version, is_complete=is_complete, changes=changes)
            )
        return self._number

    async def run(self) -> None:
        """Stay connected to a process, until this is cancelled. The process goes on."""
        await keep_running(self._run_once, _BACKOFF, self._on_failure)

    async def leave(self) -> None:
        """Remove all that the cluster has on this machine, unless another node process needs it. `run` has ended."""
        try:
            async with asyncio.timeout(_LEAVE_SECONDS):
                stream = await self._connect()
                try:
                    stream.send(msgspec.msgpack.encode(OverlayCommand(number=0, leaves=True)))
                    while await stream.receive() is not None:
                        continue
                finally:
                    stream.close()
        except OSError as error:
            _log.warning("overlay_not_removed error=%s", str(error) or "timeout")
        self.release()

    def release(self) -> None:
        """Let a process that was started here go on without this one."""
        if self._started is not None:
            self._started.release()
            self._started = None

    async def _run_once(self) -> str:
        try:
            stream = await self._connect()
        except OSError as error:
            return self._last_error(str(error) or "it does not answer")
        try:
            self._stream = stream
            self._pending.clear()
            self.send(changes=self.state.to_changes(), is_complete=True)
            while (message := await stream.receive()) is not None:
                self.report = msgspec.msgpack.decode(message, type=OverlayReport)
                while self._pending and self._pending[0][0] <= self.report.number and "" not in self.report.errors:
                    self.version = self._pending.popleft()[1]
                self._on_report()
        finally:
            self._stream = None
            stream.close()
        return self._last_error("killed")

    def _write(self, command: OverlayCommand) -> None:
        assert self._stream is not None, "it is connected"
        self._pending.append((command.number, command.version))
        self._stream.send(msgspec.msgpack.encode(command))

    async def _connect(self) -> MessageStream:
        """Return a connection to a process that has greeted. Raises `OSError`."""
        with suppress(OSError), socket.socket(socket.AF_UNIX) as connection:
            connection.connect(str(socket_path(self._site)))
            stream, program = await _receive_greeting(connection.dup())
            if program >= self._program:
                return stream
            stream.close()
        if self._started is not None:
            self._started.wait(0)
        self.release()
        self._started = OwnedProcess(
            Program(("-m", "swarmlab.own_cluster.overlay.main", self._site.cluster), log=self._log).start
        )
        with self._started.connection as connection:
            return (await _receive_greeting(connection.dup()))[0]

    def _on_failure(self, error: str, _: float) -> None:
        _log.warning("overlay_ended error=%s; it is started again", error)
        self._ends.append(time.monotonic())
        if len(self._ends) == _MANY_ENDS and self._ends[-1] - self._ends[0] < _ENDS_SECONDS:
            errors = {"": f"the overlay process ends again and again, last error: {error}"}
            self.report = msgspec.structs.replace(self.report, number=self._number, errors=errors)
            self._on_report()

    def _last_error(self, otherwise: str) -> str:
        with suppress(OSError):
            lines = self._log.read_text(errors="replace").splitlines()
            return next((line.strip(" |") for line in reversed(lines) if "Error" in line), otherwise)
        return otherwise


async def _receive_greeting(connection: socket.socket) -> tuple[MessageStream, int]:
    """Return the stream, and the version of the program at its other end. Raises `OSError`."""
    stream = await MessageStream.open(connection)
    try:
        async with asyncio.timeout(_GREETING_SECONDS):
            message = await stream.receive()
    except BaseException:
        stream.close()
        raise
    if message is None:
        stream.close()
        raise ConnectionResetError("it has ended at its start")
    return stream, msgspec.msgpack.decode(message, type=OverlayReport).program
