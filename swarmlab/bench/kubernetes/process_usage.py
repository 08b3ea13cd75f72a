"""Processor time and memory of other processes, with those that they have started."""

import os
from contextlib import suppress
from pathlib import Path


def read_cpu_seconds(pid: int) -> float:
    """Return the processor time of a process and its descendants, also of those that have ended."""
    ticks = sum(int(field) for fields in _read_family(pid).values() for field in fields[11:15])
    return ticks / os.sysconf("SC_CLK_TCK")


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


def _read_family(pid: int) -> dict[int, list[bytes]]:
    """Return {pid: fields of /proc/PID/stat after the name} of a process and its descendants."""
    table = {}
    for path in Path("/proc").glob("[0-9]*/stat"):
        with suppress(FileNotFoundError, ProcessLookupError):  # It has ended.
            table[int(path.parts[2])] = path.read_bytes().rpartition(b")")[2].split()
    family = [pid] if pid in table else []
    for parent in family:
        family.extend(child for child, fields in table.items() if int(fields[1]) == parent)
    return {member: table[member] for member in family}
