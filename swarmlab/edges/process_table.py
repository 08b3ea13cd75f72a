"""Finds, measures and kills the processes of tasks, by /proc.

The kernel reuses pids, so a process is identified by its pid and its start time. Task processes have the directory of
the task in their environment. Signals go through a pidfd that was opened before the last check of the process.
"""

import asyncio
import os
import signal
import time
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path

from swarmlab import api
from swarmlab.framework.process.system_calls import has_pidfd, pidfd_open, pidfd_send_signal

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
    parent: int
    #: Its own, and those of the children that it has reaped.
    cpu_ticks: int
    resident_pages: int


class ProcessSession(api.Value, frozen=True):
    """The session of a task's process, identified by the pid and start time of its leader."""

    leader: int
    started: int


def task_marker(directory: Path) -> str:
    """Return the value of `MARK` for a task with that directory."""
    return ":".join([str(directory), *filter(None, [os.environ.get(MARK)])])


def stat_of(pid: int) -> ProcessStat | None:
    """Return the state of a process, or None if it does not exist or is hidden from this user."""
    try:
        text = _read(pid, "stat")
    except FileNotFoundError, ProcessLookupError, PermissionError:
        return None
    fields = text.rpartition(b")")[2].split()  # the name before it may contain blanks and parentheses
    return ProcessStat(
        fields[0].decode(),
        int(fields[3]),
        int(fields[19]),
        int(fields[1]),
        sum(map(int, fields[11:15])),
        int(fields[21]),
    )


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


def read_task_usage(leaders: Mapping[api.TaskId, int]) -> dict[api.TaskId, tuple[int, int]]:
    """Return {task: (nanoseconds of CPU, resident bytes)} of its processes. The CPU includes reaped children.

    A task has the session of its leader, the daemons that have its `MARK`, and all descendants of both. The mark alone
    would not do: servers such as PostgreSQL overwrite their environment with a title.
    """
    tick, page = api.SECOND // os.sysconf("SC_CLK_TCK"), os.sysconf("SC_PAGE_SIZE")
    stats = {pid: stat for pid in _pids() if (stat := stat_of(pid)) is not None}
    sessions = {pid: task for task, pid in leaders.items() if pid in stats}
    if not sessions:
        return {}
    earliest = min(stats[pid].started for pid in sessions)
    children: dict[int, list[int]] = defaultdict(list)
    for pid, stat in stats.items():
        children[stat.parent].append(pid)
    found: dict[api.TaskId, tuple[int, int]] = {}
    left: list[tuple[int, api.TaskId | None]] = [(pid, None) for pid, stat in stats.items() if stat.parent not in stats]
    while left:
        pid, task = left.pop()
        stat = stats[pid]
        task = sessions.get(stat.session, task)
        if task is None and stat.started >= earliest:
            names = (api.TaskId(os.fsdecode(mark.rpartition(b"/")[2])) for mark in _marks_of(pid))
            task = next((name for name in names if name in leaders), None)
        if task is not None:
            cpu, memory = found.get(task, (0, 0))
            found[task] = cpu + tick * stat.cpu_ticks, memory + page * stat.resident_pages
        left += [(child, task) for child in children[pid]]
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
    return any(directory == mark or directory.startswith(mark + b"/") for directory in _marks_of(pid) for mark in marks)


def _marks_of(pid: int) -> list[bytes]:
    """Return the directories in `MARK` of a process. Each is named after its task."""
    try:
        environment = _read(pid, "environ").split(b"\0")
    except FileNotFoundError, ProcessLookupError, PermissionError:
        return []  # ended, or of another user
    name = MARK.encode() + b"="
    return [
        directory for entry in environment if entry.startswith(name) for directory in entry[len(name) :].split(b":")
    ]


def _kill(pid: int, marks: tuple[bytes, ...], sessions: frozenset[int]) -> None:
    try:
        descriptor = pidfd_open(pid)
    except ProcessLookupError:
        return
    try:
        if _is_selected(pid, marks, sessions):  # the pid may have been reused before the pidfd was opened
            pidfd_send_signal(descriptor, signal.SIGKILL)
    except ProcessLookupError, PermissionError:
        return
    finally:
        os.close(descriptor)
