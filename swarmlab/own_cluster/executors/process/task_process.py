"""Tasks as processes: their directories, their records, and each process from start to end."""

import asyncio
import logging
import shutil
import signal
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Self

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.edges.file_replacement import replace_atomically
from swarmlab.edges.process_table import ProcessReaper, ProcessSession, boot_id, kill_all_of
from swarmlab.own_cluster.executors.process.child_process import ChildProcess, LaunchSpec
from swarmlab.own_cluster.executors.process.health import HealthCheck, watch_health
from swarmlab.own_cluster.executors.process.launch_spec import TaskDirectories
from swarmlab.own_cluster.executors.process.task_output import TaskOutput
from swarmlab.own_cluster.executors.task_files import TaskFiles

_log = logging.getLogger(__name__)

_RECORD = "record.json"
#: First pause between two checks for children of a task that ended after its stop signal; doubles with each.
LINGER_SECONDS = 0.01


class ProcessRecord(api.Value, frozen=True, kw_only=True):
    """Stored facts about a prepared task, for a later worker process."""

    #: Ports as they are open on the node, chosen during the preparation.
    ports: tuple[api.PortConfig, ...] = ()
    #: Boot of the machine to which `pid` and `started` belong.
    boot_id: str = ""
    #: 0 before the start.
    pid: int = 0
    #: Start time in clock ticks since the boot.
    started: int = 0
    #: None until the worker has seen the end.
    exit_code: int | None = None
    #: Reason of a stop by the health check, else "".
    unhealthy: str = ""


class StopPolicy(api.Value, frozen=True):
    """Stop signal and grace period of a task."""

    #: Sent to the process group.
    signal: int = signal.SIGTERM
    #: After this time the whole session is killed.
    grace: api.Duration = api.Duration(10 * api.SECOND)


class TaskProcess:
    """The process of a task, with what it left in its directory, from this worker process or an earlier one."""

    def __init__(self, directories: TaskDirectories, clock: Callable[[], api.Instant], reaper: ProcessReaper) -> None:
        self.directories = directories
        #: None if the task is not prepared.
        self.record = self._read_record()
        self.output = TaskOutput(directories.task, clock)
        self._reaper = reaper
        self._child: ChildProcess | None = None
        #: Exit code of the process, if this worker process started it.
        self._exited: asyncio.Future[int] | None = None
        #: Done when the process is healthy or has ended.
        self._started_or_exited: asyncio.Future[None] | None = None
        self._was_healthy = False
        #: End of the grace period of the whole session, in the loop's time; None without a stop request.
        self._deadline: float | None = None
        #: Waits until the process is unhealthy, and returns the reason; None without a health check.
        self._watch_health: Callable[[], Awaitable[str]] | None = None
        self._stop = StopPolicy()

    @property
    def running(self) -> bool:
        """Whether this worker process started the process and it has not ended."""
        return self._exited is not None and not self._exited.done()

    @property
    def started(self) -> bool:
        """Whether the process was started, by this worker process or an earlier one."""
        return self.record is not None and self.record.pid != 0

    def save_record(self, record: ProcessRecord) -> Self:
        with replace_atomically(self.directories.task / _RECORD) as draft:
            draft.write_bytes(msgspec.json.encode(record))
        self.record = record
        return self

    def start(self, launch: LaunchSpec, health: HealthCheck | None, stop: StopPolicy) -> None:
        """Start the process. `supervise` must run until its end. If it cannot be started: a final `ExecutorError`."""
        self._stop = stop
        assert self.record is not None
        loop = asyncio.get_running_loop()
        self.output.open()
        try:
            self._child = child = ChildProcess.start(launch, self.output.write)
        except api.ExecutorError:
            self.output.close()
            raise
        self._exited = loop.create_future()
        self._started_or_exited = loop.create_future()
        if health is not None:
            self._watch_health = partial(watch_health, health, launch, self._on_healthy)
        else:
            self._on_healthy()
        self.save_record(replace(self.record, boot_id=boot_id(), pid=child.pid, started=child.started))

    async def supervise(self) -> None:
        """Wait for the end of the started process, and kill what it leaves running."""
        child = self._child
        assert child is not None
        async with asyncio.TaskGroup() as group:
            checks = group.create_task(self._stop_if_unhealthy(self._watch_health)) if self._watch_health else None
            await asyncio.shield(child.ended)
            if checks is not None:
                checks.cancel()
        await self._wait_children(child.pid)
        await self._reaper.sweep(self.directories.task, ProcessSession(child.pid, child.started))
        code = await child.reap()
        self.output.close()
        assert self.record is not None
        assert self._exited is not None
        try:
            self.save_record(replace(self.record, exit_code=code))
        except OSError:
            # The disk is full, or the directory was deleted. The waiting callers need the exit code all the same.
            _log.exception("record_lost directory=%s", self.directories.task)
        self._exited.set_result(code)
        self._finish_start()

    async def wait_started(self, *, may_finish: bool) -> None:
        """Wait until the process is healthy, or has finished if it may. Any other end is a final `ExecutorError`."""
        if self._started_or_exited is None:
            return
        await asyncio.shield(self._started_or_exited)
        if self._exited is not None and self._exited.done() and not self._was_healthy:
            code = self._exited.result()
            why = self.record.unhealthy if self.record is not None else ""
            if code == 0 and may_finish and not why:
                return
            raise api.ExecutorError(
                f"unhealthy: {why}" if why else f"ended before it was healthy ({code})", exit_code=code
            )

    async def wait_exit(self) -> int | None:
        """Wait for the end. Return the exit code, or None if no worker saw the end."""
        if self._exited is not None:
            return await asyncio.shield(self._exited)
        return self.record.exit_code if self.record is not None else None

    async def stop(self, longest: api.Duration | None = None) -> None:
        """Send the stop signal, kill the session after its grace period (at most `longest`), and wait for the end.

        Does nothing if the process is not running.
        """
        if self._child is None or self._exited is None:
            return
        grace = self._stop.grace if longest is None else min(longest, self._stop.grace)
        self._deadline = asyncio.get_running_loop().time() + grace / api.SECOND
        self._child.signal_group(self._stop.signal)
        with suppress(TimeoutError):
            async with asyncio.timeout_at(self._deadline):
                await asyncio.shield(self._exited)
        await self.kill()

    async def kill(self) -> None:
        """Kill the session and wait for the end. Does nothing if the process is not running."""
        if self._child is None or self._exited is None or self._exited.done():
            return
        self._deadline = None
        self._child.kill()
        await asyncio.shield(self._exited)

    async def _wait_children(self, leader: int) -> None:
        """After a stop signal, give the children the rest of the grace period: a shell often ends before them."""
        loop = asyncio.get_running_loop()
        pause = LINGER_SECONDS
        while self._deadline is not None and loop.time() < self._deadline:
            if not await self._reaper.is_alive(leader):
                return
            await asyncio.sleep(pause)
            pause = min(2 * pause, 16 * LINGER_SECONDS)

    async def _stop_if_unhealthy(self, until_unhealthy: Callable[[], Awaitable[str]]) -> None:
        why = await until_unhealthy()
        assert self.record is not None
        self.save_record(replace(self.record, unhealthy=why))
        await self.stop()

    def _on_healthy(self) -> None:
        self._was_healthy = True
        self._finish_start()

    def _finish_start(self) -> None:
        if self._started_or_exited is not None and not self._started_or_exited.done():
            self._started_or_exited.set_result(None)

    def _read_record(self) -> ProcessRecord | None:
        try:
            return msgspec.json.decode((self.directories.task / _RECORD).read_bytes(), type=ProcessRecord)
        except FileNotFoundError, msgspec.DecodeError:
            return None  # the file is replaced atomically, so the preparation of a damaged one was never complete


class TaskProcesses:
    """The processes of a node's tasks, below `base`. `start` is the base of relative paths in specs."""

    def __init__(
        self, base: Path, start: Path, files: TaskFiles, clock: Callable[[], api.Instant], *, is_temporary: bool
    ) -> None:
        #: Holds a directory for each task.
        self.directory = base / "tasks"
        self.files = files
        self._volumes = None if is_temporary else base / "volumes"
        self._start = start
        self._clock = clock
        #: Held while a process is started.
        self._starting = asyncio.Lock()
        self._reaper = ProcessReaper()
        self._processes: dict[api.TaskId, TaskProcess] = {}
        #: {task: the asyncio task that supervises its process}
        self._supervisors: dict[api.TaskId, asyncio.Task[None]] = {}

    def get(self, task_id: api.TaskId) -> TaskProcess:
        """Return the process object of a task. It reads what an earlier worker process stored."""
        process = self._processes.get(task_id)
        if process is None:
            directories = TaskDirectories(
                task=self.directory / task_id,
                files=self.files.directory(task_id),
                volumes=self._volumes,
                start=self._start,
            )
            process = self._processes[task_id] = TaskProcess(directories, self._clock, self._reaper)
        return process

    def earlier_sessions(self) -> list[ProcessSession]:
        """Return the recorded sessions. Processes that cleared their environment have lost the marker."""
        this_boot = boot_id()
        records = [self.get(api.TaskId(path.name)).record for path in sorted(self.directory.iterdir())]
        self._processes.clear()
        return [
            ProcessSession(record.pid, record.started)
            for record in records
            if record is not None and record.pid and record.boot_id == this_boot
        ]

    async def start(
        self, task_id: api.TaskId, launch: LaunchSpec, health: HealthCheck | None, stop: StopPolicy
    ) -> None:
        """Start and supervise the process of a prepared task. If it cannot be started: a final `ExecutorError`."""
        process = self.get(task_id)
        async with self._starting:  # one at a time: each blocks the event loop for a moment
            await asyncio.sleep(0)
            process.start(launch, health, stop)
            self._supervise(task_id, process)

    async def stop_all(self, longest: api.Duration) -> None:
        """Stop all processes, each with a grace period of at most `longest`."""
        async with asyncio.TaskGroup() as group:
            for process in [process for process in self._processes.values() if process.running]:
                group.create_task(process.stop(longest))
        await self._wait_all()

    async def kill_all(self) -> None:
        """Kill all processes, also those of an earlier worker process."""
        await asyncio.to_thread(kill_all_of, [self.directory])
        await self._wait_all()
        self._processes.clear()

    async def remove(self, task_id: api.TaskId) -> None:
        """Kill the process of a task, and delete its directory and files."""
        process = self.get(task_id)
        await process.kill()
        if process.started and not process.running:
            # The processes of an earlier worker were killed at the start; their children may have started later.
            await self._reaper.sweep(process.directories.task, None)
        self.files.remove(task_id)
        with suppress(FileNotFoundError):
            await asyncio.to_thread(shutil.rmtree, process.directories.task)
        self._processes.pop(task_id, None)

    def _supervise(self, task_id: api.TaskId, process: TaskProcess) -> None:
        supervisor = asyncio.create_task(process.supervise(), name=f"process {task_id}")
        self._supervisors[task_id] = supervisor

        def ended(task: asyncio.Task[None]) -> None:
            self._supervisors.pop(task_id, None)
            if not task.cancelled() and (error := task.exception()) is not None:
                _log.error("watch_broke task=%s", task_id, exc_info=error)

        supervisor.add_done_callback(ended)

    async def _wait_all(self) -> None:
        if self._supervisors:
            await asyncio.wait(set(self._supervisors.values()))
