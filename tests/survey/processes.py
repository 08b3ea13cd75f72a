"""Reads the CPU time and memory of a process with all its descendants, from /proc."""

import os
import signal
from collections import defaultdict
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

#: Positions in /proc/PID/stat after the program's name. The times are user and system, own and of ended children.
_PARENT, _CPU_TIMES, _RESIDENT_PAGES = 1, slice(11, 15), 21


class TreeUsage(NamedTuple):
    seconds: float = 0.0
    memory_bytes: int = 0


def _read_statuses(root: int) -> dict[int, list[str]]:
    """Return {process id: its status fields} for a process and its descendants."""
    statuses, children = {}, defaultdict(list)
    for path in Path("/proc").glob("[0-9]*"):
        with suppress(FileNotFoundError, ProcessLookupError):  # It has just ended.
            fields = (path / "stat").read_text(errors="replace").rpartition(")")[2].split()
            statuses[int(path.name)] = fields
            children[int(fields[_PARENT])].append(int(path.name))
    tree = [root] if root in statuses else []
    for pid in tree:
        tree.extend(children[pid])
    return {pid: statuses[pid] for pid in tree}


def read_usage(root: int) -> TreeUsage:
    """Return the CPU time so far, and the resident memory now."""
    statuses = _read_statuses(root).values()
    ticks = sum(int(time) for fields in statuses for time in fields[_CPU_TIMES])
    pages = sum(int(fields[_RESIDENT_PAGES]) for fields in statuses)
    return TreeUsage(ticks / os.sysconf("SC_CLK_TCK"), pages * os.sysconf("SC_PAGE_SIZE"))


def kill_all(root: int) -> None:
    """Kill a child of this process and its descendants, which may be in other process groups."""
    for pid in _read_statuses(root):
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
