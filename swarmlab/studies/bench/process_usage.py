"""Processor time and memory of other processes, with those that they have started."""

import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path


def processor_seconds(pids: Iterable[int], *, reaped: bool = False) -> dict[int, float]:
    """Return {process: processor seconds so far} of those that exist. `reaped` adds their children that have ended."""
    times, ticks = slice(11, 15 if reaped else 13), os.sysconf("SC_CLK_TCK")
    return {pid: sum(map(int, fields[times])) / ticks for pid, fields in _read_stats(pids).items()}


def read_cpu_seconds(pid: int) -> float:
    """Return the processor time of a process and its descendants, also of those that have ended."""
    return sum(processor_seconds(_read_family(pid), reaped=True).values())


def read_memory_bytes(pid: int) -> tuple[int, int]:
    """Return the resident memory of a process and its descendants: now, and the sum of their peaks."""
    found = {"VmRSS": 0, "VmHWM": 0}
    for member in _read_family(pid):
        with suppress(FileNotFoundError, ProcessLookupError):  # It has ended.
            for line in Path(f"/proc/{member}/status").read_text().splitlines():
                name, _, kibibytes = line.partition(":")
                if name in found:
                    found[name] += int(kibibytes.split()[0]) << 10
    return found["VmRSS"], found["VmHWM"]


def _read_stats(pids: Iterable[int]) -> dict[int, list[bytes]]:
    """Return {pid: fields of /proc/PID/stat after the name}."""
    table = {}
    for pid in pids:
        with suppress(FileNotFoundError, ProcessLookupError):  # It has ended.
            table[pid] = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    return table


def _read_family(pid: int) -> list[int]:
    """Return a process and its descendants."""
    table = _read_stats(int(path.name) for path in Path("/proc").glob("[0-9]*"))
    family = [pid] if pid in table else []
    for parent in family:
        family.extend(child for child, fields in table.items() if int(fields[1]) == parent)
    return family
