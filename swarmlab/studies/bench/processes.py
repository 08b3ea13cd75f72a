"""Processes of a benchmark: they execute commands, each of them a message with JSON, and so is its result."""

import asyncio
import json
import os
import resource
import sys
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Self

from swarmlab import api
from swarmlab.edges.stacked_context import CleanupStack
from swarmlab.framework.process.message_socket import connect_owner
from swarmlab.framework.process.message_stream import MessageStream, RunningProgram
from swarmlab.framework.process.owned_process import Program
from swarmlab.framework.process.resources import read_peak_memory

#: Executes a command with its arguments, and returns plain values.
Command = Callable[..., Awaitable[Mapping[str, Any]]]
#: Time limit for the start of a process. On a busy machine, the imports alone take seconds.
START_SECONDS = 60.0
#: Lowest priority, for clients that run on machines of their own elsewhere.
LOWEST = 19
#: Number of log lines in the error if a process has ended.
_TAIL = 8
#: Number of the result with which a process reports that it is ready.
_READY = 0


async def serve_commands(*commands: Command) -> None:
    """Execute these functions by their names until the benchmark ends.

    Each process also has the command `usage`.
    """
    known = {command.__name__: command for command in (usage, *commands)}
    owner = await MessageStream.open(connect_owner())

    def send(number: int, values: Mapping[str, Any], error: str = "") -> None:
        owner.send(json.dumps((number, values, error)).encode())

    async def execute(number: int, name: str, arguments: Mapping[str, Any]) -> None:
        try:
            send(number, await known[name](**arguments))
        except api.SwarmlabError as error:
            send(number, {}, f"{type(error).__name__}: {error}")

    send(_READY, {})
    async with asyncio.TaskGroup() as group:
        while (message := await owner.receive()) is not None:
            group.create_task(execute(*json.loads(message)))
        sys.exit()  # Cancels the running commands.


async def usage() -> Mapping[str, Any]:
    """Return the CPU time and peak memory of this process."""
    used = resource.getrusage(resource.RUSAGE_SELF)
    return {"cpu_seconds": used.ru_utime + used.ru_stime, "peak_rss_bytes": read_peak_memory()}


class BenchProcess:
    """Process that runs a module of this package. Its files are in the directory `folder`, its log beside it."""

    def __init__(self, folder: Path, process: RunningProgram) -> None:
        self.folder = folder
        self.name = folder.name
        self._process = process
        self.ready: asyncio.Future[Mapping[str, Any]] = asyncio.get_running_loop().create_future()
        #: The results of all commands, by number.
        self._results = [self.ready]
        self._reading = asyncio.create_task(self._read(), name=f"results of {self.name}")

    async def request(self, command: str, **arguments: object) -> Mapping[str, Any]:
        """Send a command, which a function of the module executes, and return its result.

        Raises:
            StateError: The process has ended, or the command failed.
        """
        if self._reading.done():
            raise self._ended()
        self._process.messages.send(json.dumps((len(self._results), command, arguments)).encode())
        self._results.append(asyncio.get_running_loop().create_future())
        return await self._results[-1]

    async def stop(self) -> None:
        """End the connection, and wait until the process has ended."""
        self._process.messages.end_output()
        await self._reading
        await self._process.wait()

    async def kill(self) -> None:
        """Kill the process with SIGKILL, and wait for its end. Pending commands fail."""
        await self._process.kill()
        await self._reading

    async def _read(self) -> None:
        while (message := await self._process.messages.receive()) is not None:
            number, values, error = json.loads(message)
            result = self._results[number]
            if error and not result.done():
                result.set_exception(api.StateError(f"process {self.name}: {error}"))
            elif not result.done():  # The caller may have been cancelled.
                result.set_result(values)
        for result in self._results:
            if not result.done():
                result.set_exception(self._ended())
                result.exception()  # Marks it as retrieved, in case no caller waits.

    def _ended(self) -> api.StateError:
        lines = self.folder.with_suffix(".log").read_text(errors="replace").splitlines()[-_TAIL:]
        return api.StateError("\n".join((f"process {self.name} ended; last lines of its log:", *lines)))


def lower_priority(pid: int, nice: int) -> None:
    """Let a process with a session of its own give way to all others.

    Linux first shares the processor among sessions (`autogroup` in sched(7)), and then within each of them.
    """
    with suppress(OSError):  # The process has ended, or the system has no autogroups. Then `setpriority` is enough.
        os.setpriority(os.PRIO_PROCESS, pid, nice)
        Path(f"/proc/{pid}/autogroup").write_text(str(nice))


async def cpu_seconds(*processes: BenchProcess) -> float:
    """Return the total CPU time of the processes."""
    used = await asyncio.gather(*(process.request("usage") for process in processes))
    return float(sum(one["cpu_seconds"] for one in used))


class BenchProcesses:
    """The processes of a benchmark, with a common directory.

    An async context that kills all of them on exit. They also end by themselves if this process is killed.
    """

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._all: list[BenchProcess] = []
        self._stack = CleanupStack()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *failure: object) -> None:
        # Shielded, so that a second signal does not leave processes behind.
        await asyncio.shield(self._end())

    async def _end(self) -> None:
        await asyncio.gather(*(process.kill() for process in self._all))
        await self._stack.aclose()

    async def start(self, name: str, module: str, *words: object, nice: int = 0) -> BenchProcess:
        """Start a module of this package as a process, and wait until it is ready. Then it gets this priority.

        Raises:
            StateError: The process ended, or is not ready in time.
        """
        folder, scratch = self.folder / name, self.folder / "tmp"
        scratch.mkdir(mode=0o700, exist_ok=True)
        log = folder.with_suffix(".log")
        program = Program(
            ("-m", f"swarmlab.studies.bench.{module}", *map(str, words)),
            # Temporary files of a killed process are removed with the benchmark's directory.
            environment=os.environ | {"TMPDIR": str(scratch)},
            log=log,
        )
        running = await self._stack.enter_async_context(RunningProgram(program))
        process = BenchProcess(folder, running)
        self._all.append(process)
        try:
            async with asyncio.timeout(START_SECONDS):
                await process.ready
        except TimeoutError:
            raise api.StateError(f"process {name} is not ready after {START_SECONDS:g} s; its log: {log}") from None
        lower_priority(running.pid, nice)
        return process
