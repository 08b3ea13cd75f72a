"""Reads the logs of managers that do not run: the last snapshot and the entries after it."""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path

from swarmlab import api
from swarmlab.control_plane.node import RecoveredState
from swarmlab.control_plane.raft import EntryKind
from swarmlab.edges.disk import DirectoryLock, SqliteRaftStorage, entry_log, open_keys
from swarmlab.framework.file_presence import may_exist
from swarmlab.framework.store import Snapshot
from swarmlab.own_cluster.daemon.state_directory import StateDirectory


@contextmanager
def open_raft_log(state: StateDirectory, unlock_key: bytes | None) -> Iterator[RecoveredState | None]:
    """Yield the content of a stopped manager's log; None if there is none.

    Raises:
        Locked: The log is sealed, and the unlock key is missing or wrong.
        StateError: The log is damaged or in use.
    """
    loop = asyncio.get_running_loop()
    keys = open_keys(state.manager, unlock_key)
    with closing(SqliteRaftStorage(state.manager, loop.call_soon_threadsafe, seal=keys)) as log:
        yield log.recovered


def read_history(path: Path) -> tuple[Snapshot, Sequence[bytes]]:
    """Return the snapshot and the later store entries from the directory of a manager or of an embedded cluster.

    With several managers, the last entries may not be committed.

    Raises:
        StateError: There is no log, or it is in use or damaged.
        Locked: The log is sealed with an unlock key.
    """
    # Of several managers of an embedded cluster, any one has the state.
    logs = sorted(log.parent for log in (path / "nodes").glob("m*/manager"))
    if not logs and entry_log.has_entry_log(path / "manager"):
        with earlier_log(path / "manager") as history:
            return history
    path = logs[0] if logs else path
    if not may_exist(path / "node.json"):
        raise api.StateError(f"{path} holds no cluster, wanted: the --state-dir of a cluster or a manager")
    with StateDirectory(path) as directory:
        if not directory.manager.exists():
            raise api.StateError(f"{path} belongs to a worker, wanted: the directory of a manager")
        with open_raft_log(directory, None) as recovered:
            if recovered is None:
                raise api.StateError(f"{directory.manager} holds no log")
            entries = [entry.data for entry in recovered.entries if entry.kind is EntryKind.NORMAL and entry.data]
            return recovered.image.view, entries


@contextmanager
def earlier_log(directory: Path) -> Iterator[tuple[Snapshot, Sequence[bytes]]]:
    """Lock the directory of a manager that had no Raft log, and yield its snapshot and the later store entries.

    Raises `StateError` if the directory is in use, or the log is damaged.
    """
    with DirectoryLock(directory / "lock"):
        yield entry_log.read_entry_log(directory)
