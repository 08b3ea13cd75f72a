"""Durable state in files.

Duty: a manager's Raft log and snapshots; its encryption keys; a worker's accepted tasks. One process at a time uses a
directory.
Takes: entries of Raft, tasks and their statuses, a directory.
Gives: `SqliteRaftStorage`, `KeyFile`, `WorkerStorage`; `StateError` with a message that names the file and the fault.
Never: acknowledges a write that a kill could lose.
"""

from swarmlab.edges.disk.directory import DirectoryLock, check_space, make_directory, replace_file, sync_directory
from swarmlab.edges.disk.keys import KeyFile, has_keys, open_keys
from swarmlab.edges.disk.raft_storage import SqliteRaftStorage, has_raft_log
from swarmlab.edges.disk.worker_storage import WorkerStorage

__all__ = [
    "DirectoryLock",
    "KeyFile",
    "SqliteRaftStorage",
    "WorkerStorage",
    "check_space",
    "has_keys",
    "has_raft_log",
    "make_directory",
    "open_keys",
    "replace_file",
    "sync_directory",
]
