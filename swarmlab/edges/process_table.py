"""Finds, measures and kills the processes of tasks, by /proc.

The kernel reuses pids, so a process is identified by its pid and its start time. Task processes have the directory of
the task in their environment. Signals go through a pidfd that was opened before the last check of the process.
"""

import asyncio
import os
import signal
import time
from collections.abc import Collection, Iterator
from pathlib import Path

from swarmlab import api
from swarmlab.process.system_calls import has_pidfd, pidfd_open, pidfd_send_signal

PROC = Path("/proc")
#: Environment variable of every task process: the task's directory, followed after a colon by those of the tasks in
#: which this worker itself runs. So the end of a task ends a cluster inside it too.
MARK = "SWARMLAB_TASK_DIR"
#: Limit of rounds, for a process that starts others faster than they are killed.
ROUNDS = 200
ROUND_SECONDS = 0.01


class ProcessStat(api.Value, frozen=True):
    """Fields of /proc/PID/stat."""

    state: str
    session: int
    #: Start time in clock ticks since the boot.
    started: int


class ProcessSession(api.Value, frozen=True):
    """The session of a task's process, identified by the pid and start time of its leader."""

    leader: int
    started: int


def task_marker(directory: Path) -> str:
    """Return the value of `MARK` for a task with that directory."""
    return ":".join([str(directory), *filter(None, [os.environ.get(MARK)])])


def stat_of(pid: int) -> ProcessStat | None:
    """Return the state of a process, or None if it does not exist."""
    try:
        text = _read(pid, "stat")
    except (FileNotFoundError, ProcessLookupError):
        return None
    fields = text.rpartition(b")")[2].split()  # the name before it may contain blanks and parentheses
    return ProcessStat(fields[0].decode(), int(fields[3]), int(fields[19]))


def start_time(pid: int) -> int | None:
    """Return the start time of a process in clock ticks since the boot, or None if it does not exist."""
    found = stat_of(pid)
    return found.started if found is not None else None


def boot_id() -> str:
    """Return the id of the current boot. Pids and start times are valid only within one boot."""
    return (PROC / "sys/kernel/random/boot_id").read_text().strip()


def kill_all_of(directories: Collection[Path], sessions: Collection[ProcessSession] = ()) -> int:
    """Kill all processes of `sessions`, and all that are marked with one of `directories` or one below it.

    Return their number. A session counts only while its leader exists, alive or as a zombie. Blocks until all are gone,
    but two seconds at most; zombies count as gone.
    """
    if not has_pidfd():  # No task can be a process here.
        return 0
    marks = tuple(os.fsencode(directory) for directory in directories)
    held = frozenset(session.leader for session in sessions if start_time(session.leader) == session.started)
    killed: set[int] = set()
    for _ in range(ROUNDS):
        found = [pid for pid in _pids() if _is_selected(pid, marks, held)]
        if not found:
            break
        for pid in found:
            _kill(pid, marks, held)
            killed.add(pid)
        time.sleep(ROUND_SECONDS)
    return len(killed)


def living_sessions() -> frozenset[int]:
    """Return the ids of all sessions with a running process. Zombies do not count."""
    found = (stat_of(pid) for pid in _pids())
    return frozenset(stat.session for stat in found if stat is not None and stat.state not in ("Z", "X"))


def read_session_usage(sessions: Collection[int]) -> dict[int, tuple[int, int]]:
    """Return {session: (nanoseconds of CPU, resident bytes)} of its processes. The CPU includes reaped children."""
    tick, page = api.SECOND // os.sysconf("SC_CLK_TCK"), os.sysconf("SC_PAGE_SIZE")
    found: dict[int, tuple[int, int]] = {}
    for pid in _pids():
        try:
            if (session := os.getsid(pid)) not in sessions:
                continue
            fields = _read(pid, "stat").rpartition(b")")[2].split()
        except (FileNotFoundError, ProcessLookupError, PermissionError):
            continue  # ended, or of another user
        cpu, memory = found.get(session, (0, 0))
        found[session] = cpu + tick * sum(map(int, fields[11:15])), memory + page * int(fields[21])
    return found


class ProcessReaper:
    """Kills leftover processes of many tasks with shared scans: requests during a scan share the next one."""

    def __init__(self) -> None:
        self._scan_lock = asyncio.Lock()
        self._directories: set[Path] = set()
        self._sessions: set[ProcessSession] = set()
        self._session_scan: asyncio.Task[frozenset[int]] | None = None

    async def sweep(self, directory: Path, session: ProcessSession | None) -> None:
        self._directories.add(directory)
        if session is not None:
            self._sessions.add(session)
        async with self._scan_lock:
            if directory not in self._directories:
                return  # another call's sweep, which began after this request, included it
            directories, sessions = self._directories, self._sessions
            self._directories, self._sessions = set(), set()
            await asyncio.to_thread(kill_all_of, directories, sessions)

    async def is_alive(self, leader: int) -> bool:
        """Return whether a process of the session runs. Its leader must exist, alive or as a zombie."""
        if self._session_scan is None:
            self._session_scan = asyncio.create_task(self._scan_sessions(), name="census")
        return leader in await asyncio.shield(self._session_scan)

    async def _scan_sessions(self) -> frozenset[int]:
        async with self._scan_lock:
            self._session_scan = None
            return await asyncio.to_thread(living_sessions)


def _pids() -> Iterator[int]:
    for name in os.listdir(PROC):  # noqa: PTH208 - only the names, and fast
        if name.isdecimal():
            yield int(name)


def _read(pid: int, name: str) -> bytes:
    """Return a file of /proc/PID. `open` without a buffer: a scan reads hundreds of these files."""
    with open(f"{PROC}/{pid}/{name}", "rb", buffering=0) as file:  # noqa: PTH123
        return file.read()


def _is_selected(pid: int, marks: tuple[bytes, ...], sessions: frozenset[int]) -> bool:
    found = stat_of(pid)
    if found is None or found.state in ("Z", "X") or pid == os.getpid():
        return False
    if found.session in sessions:
        return True
    try:
        environment = _read(pid, "environ").split(b"\0")
    except (FileNotFoundError, ProcessLookupError, PermissionError):
        return False  # ended, or of another user
    name = MARK.encode() + b"="
    held = [
        directory for entry in environment if entry.startswith(name) for directory in entry[len(name) :].split(b":")
    ]
    return any(directory == mark or directory.startswith(mark + b"/") for directory in held for mark in marks)


def _kill(pid: int, marks: tuple[bytes, ...], sessions: frozenset[int]) -> None:
    try:
        descriptor = pidfd_open(pid)
    except ProcessLookupError:
        return
    try:
        if _is_selected(pid, marks, sessions):  # the pid may have been reused before the pidfd was opened
            pidfd_send_signal(descriptor, signal.SIGKILL)
    except (ProcessLookupError, PermissionError):
        return
    finally:
        os.close(descriptor)
