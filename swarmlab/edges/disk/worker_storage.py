"""The records of a worker's tasks, in memory and on the disk."""

import logging
import sqlite3
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from functools import partial
from pathlib import Path

import msgspec

from swarmlab import api
from swarmlab.control_plane.agent.exec import Persist, TaskRecord
from swarmlab.edges.disk.database import open_database, transaction, translate_errors
from swarmlab.edges.disk.directory import DirectoryLock, make_directory
from swarmlab.edges.disk.encryption import PLAIN, ChecksummedPayloads

_log = logging.getLogger(__name__)

#: "swrk" in ASCII.
_APPLICATION = 0x7377726B
_SCHEMA = 1
_TABLES = (
    "CREATE TABLE tasks (id TEXT PRIMARY KEY, task BLOB NOT NULL, task_checksum INTEGER NOT NULL,"
    " status BLOB, status_checksum INTEGER) STRICT",
)
_UPDATE_STATUS = "UPDATE tasks SET status = ?, status_checksum = ? WHERE id = ?"
_ENCODER = msgspec.msgpack.Encoder()
_TASK = msgspec.msgpack.Decoder(api.Task)
_STATUS = msgspec.msgpack.Decoder(api.TaskStatus)


class WorkerStorage:
    """The accepted tasks and their statuses, in the file `path`. One process at a time uses it.

    The records of one step are written together, before any operation and any message. A kill loses nothing. A power
    failure loses no accepted task, but may lose the latest statuses: they are written without waiting for the disk,
    since the runtime can report them again.

    After a failed write, the changes stay in memory until a later one succeeds. Meanwhile, the empty file
    `PATH.complete` is named `PATH.incomplete`, which needs no free space and warns the next process.

    Raises:
        StateError: The file is in use, not writable, damaged, or of a later version. From `write`: the disk is full, or
            fails.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._payloads = ChecksummedPayloads(path, PLAIN)
        make_directory(path.parent)
        with ExitStack() as stack:
            stack.enter_context(DirectoryLock(path.with_name(f"{path.name}.lock")))
            self._connection = stack.enter_context(closing(_open(path)))
            self._records = self._load()
            self._files = stack.pop_all()
        self._complete, self._incomplete = Path(f"{path}.complete"), Path(f"{path}.incomplete")
        #: Whether the last process could not store all changes. So tasks may run that have no record, or an old one.
        self.is_outdated = self._is_marked = self._incomplete.exists()
        if not self._is_marked:
            with suppress(OSError):  # `_set_mark` reports that the file is missing.
                self._complete.touch(0o600)
        #: Tasks as last written, so that a new status does not write its task again.
        self._written = {task_id: record.task for task_id, record in self._records.items()}
        #: Records that are not on the disk yet; None: to delete.
        self._unwritten: dict[api.TaskId, TaskRecord | None] = {}
        self._subscribers: list[Callable[[], None]] = []

    def task_records(self) -> Sequence[TaskRecord]:
        """Return the records of all tasks, sorted by id."""
        return [self._records[task] for task in sorted(self._records)]

    def find_task(self, task_id: api.TaskId) -> api.Task | None:
        record = self._records.get(task_id)
        return record.task if record is not None else None

    def subscribe(self, changed: Callable[[], None]) -> Callable[[], None]:
        """Call `changed` after each change of a record. Return the function that ends this."""
        self._subscribers.append(changed)
        return partial(self._subscribers.remove, changed)

    def put(self, effect: Persist) -> bool:
        """Change a record in memory. Return whether it is the first change since the last `write`."""
        is_first = not self._unwritten
        self._unwritten[effect.task_id] = effect.kept
        if effect.kept is None:
            self._records.pop(effect.task_id, None)
        else:
            self._records[effect.task_id] = effect.kept
        for changed in tuple(self._subscribers):
            changed()
        return is_first

    def write(self) -> None:
        """Store all changes since the last call, or none.

        Waits for the disk, once, if one of the tasks is new or changed.
        """
        if self._unwritten:
            try:
                self._store(self._unwritten)
            except api.StateError:
                self._set_mark(is_marked=True)
                raise
            self._unwritten = {}
        self._set_mark(is_marked=self.is_outdated)

    def close(self) -> None:
        try:
            self.write()
        finally:
            self._files.close()

    def _set_mark(self, *, is_marked: bool) -> None:
        if is_marked == self._is_marked:
            return
        self._is_marked = is_marked
        old, new = (self._complete, self._incomplete) if is_marked else (self._incomplete, self._complete)
        try:
            old.replace(new)
        except OSError as error:
            _log.warning("records_not_marked file=%s error=%s", new, error.strerror)

    def _store(self, records: Mapping[api.TaskId, TaskRecord | None]) -> None:
        new_tasks: dict[api.TaskId, api.Task] = {}
        statements: list[tuple[str, tuple[object, ...]]] = []
        for task_id, record in records.items():
            if record is None:
                statements.append(("DELETE FROM tasks WHERE id = ?", (task_id,)))
                continue
            status, known = self._encode(record.status), self._written.get(task_id)
            if known is record.task or known == record.task:
                statements.append((_UPDATE_STATUS, (*status, task_id)))
            else:
                row = (task_id, *self._encode(record.task), *status)
                statements.append(("INSERT OR REPLACE INTO tasks VALUES (?, ?, ?, ?, ?)", row))
                new_tasks[task_id] = record.task
        with translate_errors(self._path):
            self._connection.execute(f"PRAGMA synchronous = {'FULL' if new_tasks else 'NORMAL'}")
            with transaction(self._connection):
                for statement in statements:
                    self._connection.execute(*statement)
        for task_id, record in records.items():
            if record is None:
                self._written.pop(task_id, None)
        self._written |= new_tasks

    def _encode(self, value: api.Value) -> tuple[bytes, int]:
        return self._payloads.encode(_ENCODER.encode(value))

    def _load(self) -> dict[api.TaskId, TaskRecord]:
        """Return the records of the file. Earlier versions wrote an accepted task without a status."""
        with translate_errors(self._path):
            rows = self._connection.execute("SELECT * FROM tasks").fetchall()
        records = {}
        for task_id, task_data, task_sum, status_data, status_sum in rows:
            try:
                task = _TASK.decode(self._payloads.decode(f"task {task_id}", task_data, task_sum))
                status = task.status
                if status_data is not None:
                    data = self._payloads.decode(f"the status of task {task_id}", status_data, status_sum)
                    status = _STATUS.decode(data)
            except msgspec.DecodeError as error:
                raise api.StateError(f"{self._path} is damaged: task {task_id}: {error}") from error
            records[task.id] = TaskRecord(task, status)
        return records


def _open(path: Path) -> sqlite3.Connection:
    try:
        return open_database(path, _APPLICATION, _SCHEMA, _TABLES)
    except api.StateError as error:
        if getattr(error.__cause__, "sqlite_errorcode", 0) & 0xFF not in (sqlite3.SQLITE_FULL, sqlite3.SQLITE_IOERR):
            raise
    # The disk has no room for the file that connections share.
    return open_database(path, _APPLICATION, _SCHEMA, _TABLES, is_exclusive=True)
