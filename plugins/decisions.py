"""Plugin `decisions`: writes every decision to a file, as a line of JSON.

A thread writes the lines, so that a slow disk delays no decision. They keep the order of the decisions, and all are
written before the process ends. A failed write is a fault of this plugin, raised with the next decision, or at the end
of a simulation. If more than `decisions.behind` lines wait for the disk, new ones are dropped, which is a fault too.
"""

from collections import deque
from collections.abc import Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

import msgspec

from swarmlab.plugin import Decision, Option, hookimpl

#: Suffixes of compressed files. Such paths are rejected, because the lines are appended as plain text.
_COMPRESSED = (".gz", ".zst", ".bz2", ".xz")


class Decisions:
    """The plugin. All clusters of a process share one instance, because they may write to the same file."""

    def __init__(self) -> None:
        self._writer = ThreadPoolExecutor(1, "decisions")
        #: {path: pending writes}
        self._waiting: dict[str, deque[Future[None]]] = {}

    @hookimpl
    def swarmlab_add_options(self) -> Sequence[Option]:
        """Return the options: the file, and the limit of pending lines."""
        return (
            Option("path", "decisions.jsonl", "file that the lines are added to"),
            Option("behind", 10_000, "lines that may wait for the disk before new ones are dropped"),
        )

    @hookimpl
    def swarmlab_observe(self, decision: Decision, options: Mapping[str, Any]) -> None:
        """Queue the decision to be appended to the file as one line of JSON."""
        path = options["decisions.path"]
        if path.lower().endswith(_COMPRESSED):
            raise ValueError(
                f"decisions.path={path}: the lines are not compressed, wanted: a name such as decisions.jsonl"
            )
        waiting = self._waiting.setdefault(path, deque())
        while waiting and waiting[0].done():
            waiting.popleft().result()
        if len(waiting) >= options["decisions.behind"]:
            raise OSError(f"{path}: {len(waiting)} lines wait for the disk; the decision is not written")
        waiting.append(self._writer.submit(_write, path, msgspec.json.encode(decision) + b"\n"))

    def flush(self) -> None:
        """Wait until all lines are written. Raises OSError if one could not be written."""
        for waiting in self._waiting.values():
            while waiting:
                waiting.popleft().result()


def _write(path: str, line: bytes) -> None:
    with Path(path).open("ab") as file:
        file.write(line)


DECISIONS = Decisions()
