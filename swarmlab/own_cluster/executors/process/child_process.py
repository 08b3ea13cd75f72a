"""A process of a task, in a session of its own, watched by the event loop without a thread."""

import asyncio
import os
import resource
import signal
import subprocess
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import IO

from swarmlab import api
from swarmlab.edges.process_table import start_time
from swarmlab.framework.process.system_calls import pidfd_open

#: Most bytes that are read from a pipe at once.
CHUNK_BYTES = 65536
#: Pause after a large read, as a multiple of its duration: output takes at most a fifth of the loop's time.
PAUSE_FACTOR = 4
#: Longest wait for the rest of the output after the end: a process outside the session may keep the pipes open.
DRAIN_SECONDS = 2.0

Sink = Callable[[api.LogStream, bytes], None]


class LaunchSpec(api.Value, frozen=True, kw_only=True):
    """Program, arguments, environment and limits of a process."""

    argv: tuple[str, ...]
    #: Path of the program; `argv[0]` is only the name that it sees.
    program: str
    env: Mapping[str, str]
    directory: Path
    #: User, group and further groups of the process; None: those of the worker.
    identity: tuple[int, int, tuple[int, ...]] | None = None
    #: {RLIMIT number: (soft, hard)}
    limits: Mapping[int, tuple[int, int]] = {}


class ChildProcess:
    """A running process and the processes that it starts in its session."""

    def __init__(self, process: subprocess.Popen[bytes], pidfd: int, pipes: list[_Pipe]) -> None:
        self.pid = process.pid
        #: Start time in clock ticks since the boot. With the pid it identifies the process.
        self.started = start_time(process.pid) or 0
        self._process = process
        self._pidfd = pidfd
        self._pipes = pipes
        self._loop = asyncio.get_running_loop()
        #: Done when the process has ended. It stays a zombie until `reap`, so its pid and session id are not reused.
        self.ended: asyncio.Future[None] = self._loop.create_future()
        self._loop.add_reader(pidfd, self._on_end)

    @classmethod
    def start(cls, launch: LaunchSpec, sink: Sink) -> ChildProcess:
        """Start a process; `sink` receives its output in chunks. If it cannot be started: a final `ExecutorError`."""
        user, group, groups = launch.identity or (None, None, None)
        try:
            process = subprocess.Popen(  # noqa: S603 - running what the user asks for is the purpose
                launch.argv,
                executable=launch.program,
                cwd=launch.directory,
                env=dict(launch.env),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                start_new_session=True,
                user=user,
                group=group,
                extra_groups=groups,
                bufsize=0,
            )
        except (OSError, ValueError, subprocess.SubprocessError) as error:
            raise api.ExecutorError(f"cannot start {launch.argv[0]!r} in {launch.directory}: {error}") from error
        for number, limit in launch.limits.items():
            with suppress(ProcessLookupError):  # the process may have ended already
                resource.prlimit(process.pid, number, limit)
        assert process.stdout is not None
        assert process.stderr is not None
        pipes = [
            _Pipe(process.stdout, lambda data: sink(api.LogStream.LOG_STREAM_STDOUT, data)),
            _Pipe(process.stderr, lambda data: sink(api.LogStream.LOG_STREAM_STDERR, data)),
        ]
        return cls(process, pidfd_open(process.pid), pipes)

    def signal_group(self, number: int) -> None:
        if not self.ended.done():
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(self.pid, number)

    def kill(self) -> None:
        """Send SIGKILL to the process group, even if the process itself has ended."""
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self.pid, signal.SIGKILL)

    async def reap(self) -> int:
        """After `ended`: kill the rest of the group, read the last output and return the exit code.

        The code is 128 + n after an end by signal n.
        """
        self.kill()
        code = self._process.wait()
        async with asyncio.TaskGroup() as group:
            for pipe in self._pipes:
                group.create_task(pipe.drain(DRAIN_SECONDS))
        self.close()
        return code if code >= 0 else 128 - code

    def close(self) -> None:
        """Close pipes and descriptors. A second call does nothing."""
        for pipe in self._pipes:
            pipe.close()
        if self._pidfd >= 0:
            self._loop.remove_reader(self._pidfd)
            os.close(self._pidfd)
            self._pidfd = -1

    def _on_end(self) -> None:
        self._loop.remove_reader(self._pidfd)
        if not self.ended.done():
            self.ended.set_result(None)


class _Pipe:
    """One output pipe of a child process, read by the event loop."""

    def __init__(self, file: IO[bytes], sink: Callable[[bytes], None]) -> None:
        self._file = file
        self._sink = sink
        self._loop = asyncio.get_running_loop()
        self._at_end = asyncio.Event()
        self._pause: asyncio.TimerHandle | None = None
        os.set_blocking(file.fileno(), False)
        self._resume()

    async def drain(self, seconds: float) -> None:
        """Wait until the output is read completely, but no longer than `seconds`."""
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._at_end.wait()
        self.close()

    def close(self) -> None:
        """Stop reading. Later output is lost."""
        if self._pause is not None:
            self._pause.cancel()
            self._pause = None
        if not self._file.closed:
            self._loop.remove_reader(self._file.fileno())
            self._file.close()
        self._at_end.set()

    def _resume(self) -> None:
        self._pause = None
        self._loop.add_reader(self._file.fileno(), self._read)

    def _read(self) -> None:
        begin = self._loop.time()
        try:
            data = os.read(self._file.fileno(), CHUNK_BYTES)
        except BlockingIOError:
            return
        if not data:
            self.close()
            return
        self._sink(data)
        if len(data) >= CHUNK_BYTES // 2:
            self._loop.remove_reader(self._file.fileno())
            self._pause = self._loop.call_later((self._loop.time() - begin) * PAUSE_FACTOR, self._resume)


def signal_number(name: str) -> int:
    """Return the number of `SIGTERM`, `TERM` or `15`. An unknown name is a final `ExecutorError`."""
    text = name.upper()
    if text.isdecimal() and 0 < int(text) < signal.NSIG:
        return int(text)
    known = {member.name: member.value for member in signal.Signals}
    number = known.get(text) or known.get(f"SIG{text}")
    if number is None and text.removeprefix("SIG").startswith("RTMIN+"):
        offset = text.rpartition("+")[2]
        if offset.isdecimal() and signal.SIGRTMIN + int(offset) <= signal.SIGRTMAX:
            return signal.SIGRTMIN + int(offset)
    if number is None:
        raise api.ExecutorError(f"stop signal {name!r}, wanted: a name such as SIGTERM or a number below {signal.NSIG}")
    return number
