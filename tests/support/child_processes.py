"""Child processes of the test process, which a test may have left."""

import os
from pathlib import Path

#: Processes that stay until this one ends: Python's resource tracker for process pools, and what starts plugins.
_LASTING = (b"resource_tracker", b"plugin_fork_server")
#: Processes that earlier test files have left. They may end at any time, such as at a garbage collection.
_earlier: set[int] = set()


def ignore_present_children() -> None:
    """Let `children` omit the processes that exist now."""
    _earlier.clear()
    _earlier.update(children())


def children(of: int | None = None) -> set[int]:
    """Return all descendants of a process, by default of this one, except the lasting and the earlier ones."""
    parents: dict[int, list[int]] = {}
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit():
            try:
                fields = (entry / "stat").read_text().rpartition(")")[2].split()
                if fields[0] == "Z" or any(name in (entry / "cmdline").read_bytes() for name in _LASTING):
                    continue
            except FileNotFoundError, ProcessLookupError:
                continue
            parents.setdefault(int(fields[1]), []).append(int(entry.name))
    found: set[int] = set()
    queue = [of or os.getpid()]
    while queue:
        below = parents.get(queue.pop(), [])
        found.update(below)
        queue += below
    return found - _earlier
