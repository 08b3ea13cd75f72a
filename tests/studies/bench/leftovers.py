"""Detects processes and files that a benchmark has not removed."""

from contextlib import suppress
from pathlib import Path

from support.child_processes import children
from support.waiting import wait_until


def left_behind(temporary: Path) -> list[str]:
    """Return the commands of the child processes and of relays, and the files in the temporary directory.

    The processes that a killed manager started notice its end, and get the time for their own.
    """
    with suppress(AssertionError):
        wait_until(lambda: not _leftovers(temporary), lambda: "", pause=0.1)
    return _leftovers(temporary)


def _leftovers(temporary: Path) -> list[str]:
    processes = children() | _users(temporary)
    return [_command(pid) for pid in sorted(processes)] + sorted(path.name for path in temporary.iterdir())


def _users(folder: Path) -> set[int]:
    """Return the processes that use a file of the folder, even if it is deleted. A relay is nobody's child."""
    found = set()
    for file in Path("/proc").glob("[0-9]*/fd/*"):
        with suppress(OSError):  # The process has ended, or is another user's.
            if folder in file.readlink().parents:
                found.add(int(file.parts[2]))
    return found


def _command(pid: int) -> str:
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace")
    except FileNotFoundError:
        return f"process {pid}, which has ended"
