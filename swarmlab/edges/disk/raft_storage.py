"""Raft storage of a replicated manager: hard state, log and snapshot in one SQLite file, written by one thread."""

import sqlite3
import struct
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import NamedTuple

from swarmlab import api
from swarmlab.control_plane.node import RaftMember, RaftSnapshot, RaftWrite, RecoveredState, decode_snapshot
from swarmlab.control_plane.node.ports import Done
from swarmlab.control_plane.node.raft_snapshot import check_entries
from swarmlab.control_plane.raft import EntryKind, HardState, LogEntry, RaftId
from swarmlab.edges.disk.database import open_database, transaction, translate_errors
from swarmlab.edges.disk.directory import DirectoryLock, make_directory
from swarmlab.edges.disk.encryption import PLAIN, ChecksummedPayloads, Encrypter
from swarmlab.framework.file_presence import may_exist

FILE = "raft.db"
#: "sraf" in ASCII.
_APPLICATION = 0x73726166
_SCHEMA = 1
_TABLES = (
    "CREATE TABLE member (name TEXT PRIMARY KEY, raft_id INTEGER NOT NULL, node_id TEXT NOT NULL,"
    " addr TEXT NOT NULL) STRICT",
    "CREATE TABLE state (name TEXT PRIMARY KEY, term INTEGER NOT NULL, vote INTEGER NOT NULL,"
    " committed INTEGER NOT NULL) STRICT",
    # The row 'snapshot' holds the generation of the current snapshot's parts and their number.
    "CREATE TABLE base (name TEXT PRIMARY KEY, generation INTEGER NOT NULL, parts INTEGER NOT NULL,"
    " place INTEGER NOT NULL) STRICT",
    "CREATE TABLE snapshot (generation INTEGER NOT NULL, part INTEGER NOT NULL, payload BLOB NOT NULL,"
    " checksum INTEGER NOT NULL, PRIMARY KEY (generation, part)) STRICT",
    "CREATE TABLE log (place INTEGER PRIMARY KEY, payload BLOB NOT NULL, checksum INTEGER NOT NULL) STRICT",
)
#: Index, term and kind of an entry, before its data. They are encrypted together, so no entry can replace another one.
_HEADER = struct.Struct(">QQB")
#: Rows that are re-encrypted in one transaction.
_REENCRYPT_ROWS = 200
#: Returned in place of the next part of a snapshot.
_COMPLETE = object()
#: Back-off after an attempt to empty SQLite's write-ahead log while another program reads the file.
TRUNCATE_SECONDS = 1.0


class _StorageJob(NamedTuple):
    """A write or a snapshot; without either, all rows are encrypted again."""

    done: Done
    write: RaftWrite | None = None
    image: RaftSnapshot | None = None


def has_raft_log(directory: Path) -> bool:
    """Return whether the directory of a manager has a log. It gets one when it joins the Raft group."""
    path = directory / FILE
    if not may_exist(path):
        return False
    # A crash may have come between the creation of the file and its first content.
    try:
        with closing(sqlite3.connect(f"{path.absolute().as_uri()}?mode=rw", uri=True, timeout=1)) as connection:
            (tables,) = connection.execute("SELECT count(*) FROM sqlite_master").fetchone()
            return bool(tables) and connection.execute("SELECT 1 FROM member").fetchone() is not None
    except sqlite3.Error:
        # `SqliteRaftStorage` names the damage.
        return True


class SqliteRaftStorage:
    """`RaftStorage` in `directory`, which is created if missing and locked for other processes.

    All queued writes share one transaction. A snapshot is written in parts between them, as a new generation. The last
    part makes it the current snapshot and deletes the log entries that it covers. A failed write is the last one: its
    content may be on the disk or not; the next start finds out.

    Args:
        directory: Directory of the file.
        call_soon: Calls a function on the Raft node's thread, from another thread: `loop.call_soon_threadsafe`.
        seal: Encrypts what is written.
        on_snapshot_saved: Called with the seconds that each saved snapshot took.

    Raises:
        StateError: The directory is in use, not writable, damaged, encrypted with another key, or of a later version.
    """

    def __init__(
        self,
        directory: Path | str,
        call_soon: Callable[[Callable[[], None]], object],
        *,
        seal: Encrypter = PLAIN,
        on_snapshot_saved: Callable[[float], None] = lambda _: None,
    ) -> None:
        self._directory = Path(directory)
        self._path = self._directory / FILE
        self._call_soon = call_soon
        self._on_snapshot_saved = on_snapshot_saved
        self._payloads = ChecksummedPayloads(self._path, seal)
        #: Size of the stored snapshot.
        self.snapshot_bytes = 0
        make_directory(self._directory)
        with ExitStack() as stack:
            stack.enter_context(DirectoryLock(self._directory / "lock"))
            self._connection = stack.enter_context(closing(open_database(self._path, _APPLICATION, _SCHEMA, _TABLES)))
            #: State from an earlier process; None in a new directory, which needs `initialize` first.
            self.recovered: RecoveredState | None = self._load()
            self._files = stack.pop_all()
        #: Number of transactions, and of writes in them.
        self.syncs = self.writes = 0
        #: The snapshot that is written between other writes: its job, and the writing of its parts.
        self._snapshot: tuple[_StorageJob, Iterator[None]] | None = None
        #: Completed but for rows with an old key in SQLite's write-ahead log; and the time of the next attempt.
        self._untruncated: list[_StorageJob] = []
        self._truncate_at = 0.0
        self._queue: SimpleQueue[_StorageJob | None] = SimpleQueue()
        self._closed = False
        self._thread = threading.Thread(target=self._run, name="swarmlab-raft-disk", daemon=True)
        self._thread.start()

    def initialize(self, recovered: RecoveredState) -> None:
        """Replace the whole content, durably. Call it before any `write`.

        Raises:
            StateError: The disk is full, or fails; the file is unchanged.
        """
        with translate_errors(self._path), transaction(self._connection):
            self._connection.execute(
                "INSERT OR REPLACE INTO member VALUES ('self', ?, ?, ?)",
                (recovered.member.raft_id, recovered.member.node_id, recovered.member.addr),
            )
            self._put(RaftWrite(recovered.hard_state, recovered.entries, recovered.image))
        self.recovered = recovered

    def write(self, write: RaftWrite, done: Done) -> None:
        """Make `write` durable, then call `done` through `call_soon`."""
        self._enqueue(_StorageJob(done, write=write))

    def save_snapshot(self, image: RaftSnapshot, done: Done) -> None:
        """Write a snapshot between other writes, delete the entries that it covers, then call `done`."""
        began = time.monotonic()

        def on_end(error: Exception | None) -> None:
            if error is None:
                self._on_snapshot_saved(time.monotonic() - began)
            done(error)

        self._enqueue(_StorageJob(on_end, image=image))

    def reencrypt(self, done: Done) -> None:
        """Encrypt all rows again with the newest key, then call `done`: no file contains a row with another key.

        That takes as long as another program reads the file. After `close`, `done` is not called.
        """
        self._enqueue(_StorageJob(done))

    def close(self) -> None:
        """Finish the queued writes and unlock the directory. An incomplete snapshot is abandoned."""
        if self._closed:
            return
        self._closed = True
        self._queue.put(None)
        self._thread.join()
        self._files.close()

    def _enqueue(self, job: _StorageJob) -> None:
        if self._closed:
            job.done(api.StateError(f"{self._path} is closed"))
        else:
            self._queue.put(job)

    # Writer thread

    def _run(self) -> None:
        failure: Exception | None = None
        ended = False
        while not ended:
            jobs, ended = self._next_jobs()
            if failure is None:
                try:
                    callbacks = self._execute_jobs(jobs, ended=ended)
                except Exception as error:
                    failure = self._to_state_error(error)
                    jobs += [job for job in self._untruncated if job not in jobs]
                    self._untruncated = []
                    if self._snapshot is not None:
                        jobs.append(self._snapshot[0])
                        self._snapshot = None
            if failure is not None:
                callbacks = [partial(job.done, failure) for job in jobs]
            if callbacks:
                self._call_soon(partial(_call_all, callbacks))

    def _next_jobs(self) -> tuple[list[_StorageJob], bool]:
        """Return all queued jobs, and whether the end has come. Waits for a job unless there is other work."""
        jobs: list[_StorageJob] = []
        wait = max(0.0, self._truncate_at - time.monotonic()) if self._untruncated else None
        try:
            job = self._queue.get(block=self._snapshot is None, timeout=wait)
            while job is not None:
                jobs.append(job)
                job = self._queue.get_nowait()
        except Empty:
            return jobs, False
        return jobs, True

    def _execute_jobs(self, jobs: Sequence[_StorageJob], *, ended: bool) -> list[Callable[[], None]]:
        """Execute jobs and write the next part of the snapshot. Return the callbacks to call when that is durable."""
        callbacks: list[Callable[[], None]] = []
        if jobs or self._snapshot is not None:
            with transaction(self._connection):
                for job in jobs:
                    if job.write is not None:
                        callbacks += self._put(job.write)
                        callbacks.append(partial(job.done, None))
                    elif job.image is not None:
                        assert self._snapshot is None, "one snapshot at a time"
                        self._snapshot = job, self._write_snapshot(job.image)
                if self._snapshot is not None and not ended:
                    job, parts = self._snapshot
                    if next(parts, _COMPLETE) is _COMPLETE:
                        callbacks.append(partial(job.done, None))
                        self._snapshot = None
            self.syncs += 1
        self.writes += sum(job.write is not None for job in jobs)
        for job in jobs:
            if job.write is None and job.image is None:
                self._reencrypt_all()
                self._untruncated.append(job)
                self._truncate_at = 0.0
        if self._untruncated and (ended or time.monotonic() >= self._truncate_at):
            callbacks += self._truncate()
        return callbacks

    def _put(self, write: RaftWrite) -> list[Callable[[], None]]:
        """Write into the open transaction. Return the callback of a snapshot job that this write made obsolete."""
        execute = self._connection.execute
        obsolete: list[Callable[[], None]] = []
        if write.image is not None:
            if self._snapshot is not None:
                obsolete.append(partial(self._snapshot[0].done, None))
                self._snapshot = None
            for _ in self._write_snapshot(write.image):
                pass
            execute("DELETE FROM log")
        if write.hard_state is not None:
            state = write.hard_state
            execute("INSERT OR REPLACE INTO state VALUES ('hard', ?, ?, ?)", (state.term, state.vote, state.commit))
        if write.entries:
            execute("DELETE FROM log WHERE place >= ?", (write.entries[0].index,))
            self._connection.executemany("INSERT INTO log VALUES (?, ?, ?)", map(self._row, write.entries))
        return obsolete

    def _write_snapshot(self, image: RaftSnapshot) -> Iterator[None]:
        """Write a part at each step, as a new generation. The end makes it current and deletes what it covers."""
        execute = self._connection.execute
        (generation,) = execute("SELECT coalesce(max(generation), 0) + 1 FROM snapshot").fetchone()
        parts = size = 0
        for part in image.encode():
            execute("INSERT INTO snapshot VALUES (?, ?, ?, ?)", (generation, parts, *self._payloads.encode(part)))
            parts, size = parts + 1, size + len(part)
            yield
        self.snapshot_bytes = size
        execute("INSERT OR REPLACE INTO base VALUES ('snapshot', ?, ?, ?)", (generation, parts, image.meta.index))
        execute("DELETE FROM snapshot WHERE generation != ?", (generation,))
        execute("DELETE FROM log WHERE place <= ?", (image.meta.index,))

    def _reencrypt_all(self) -> None:
        """Encrypt every row again, then rewrite the file. Old rows may be left in SQLite's write-ahead log."""
        for table, key in (("snapshot", "rowid"), ("log", "place")):
            last = -1
            while rows := self._connection.execute(
                f"SELECT {key}, payload, checksum FROM {table} WHERE {key} > ? ORDER BY {key} LIMIT {_REENCRYPT_ROWS}",  # noqa: S608  # names of ours
                (last,),
            ).fetchall():
                encrypted = [
                    (*self._payloads.encode(self._payloads.decode(f"{table} {place}", *row)), place)
                    for place, *row in rows
                ]
                with transaction(self._connection):
                    self._connection.executemany(
                        f"UPDATE {table} SET payload = ?, checksum = ? WHERE {key} = ?",  # noqa: S608  # names of ours
                        encrypted,
                    )
                last = rows[-1][0]
        self._connection.execute("VACUUM")

    def _truncate(self) -> list[Callable[[], None]]:
        """Empty SQLite's write-ahead log. Return the callbacks that waited for it, or none if another program reads."""
        execute = self._connection.execute
        (timeout,) = execute("PRAGMA busy_timeout").fetchone()
        # Later writes do not wait for the other program.
        execute("PRAGMA busy_timeout = 0")
        try:
            (busy, _, _) = execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()
        finally:
            execute(f"PRAGMA busy_timeout = {timeout}")
        if busy:
            self._truncate_at = time.monotonic() + TRUNCATE_SECONDS
            return []
        waiting, self._untruncated = self._untruncated, []
        return [partial(job.done, None) for job in waiting]

    def _to_state_error(self, error: Exception) -> Exception:
        if not isinstance(error, sqlite3.Error):
            return error
        state_error = api.StateError(f"{self._path} could not be written: {error}; nothing is written any more")
        state_error.__cause__ = error
        return state_error

    # Rows

    def _row(self, entry: LogEntry) -> tuple[int, bytes, int]:
        return entry.index, *self._payloads.encode(_HEADER.pack(entry.index, entry.term, entry.kind) + entry.data)

    def _load(self) -> RecoveredState | None:
        execute = self._connection.execute
        with translate_errors(self._path):
            member = execute("SELECT raft_id, node_id, addr FROM member WHERE name = 'self'").fetchone()
            state = execute("SELECT term, vote, committed FROM state WHERE name = 'hard'").fetchone()
            base = execute("SELECT generation, parts FROM base WHERE name = 'snapshot'").fetchone()
            if member is None:
                return None
            generation, parts = base or (0, 0)
            # Parts of a snapshot that was never completed.
            execute("DELETE FROM snapshot WHERE generation != ?", (generation,))
            chunks = execute("SELECT part, payload, checksum FROM snapshot ORDER BY part").fetchall()
            rows = execute("SELECT place, payload, checksum FROM log ORDER BY place").fetchall()
        if base is None or state is None or len(chunks) != parts:
            raise api.StateError(f"{self._path} is damaged: its snapshot has {len(chunks)} parts of {parts}")
        self.snapshot_bytes = sum(len(payload) for _, payload, _ in chunks)
        try:
            image = decode_snapshot(
                self._payloads.decode(f"part {part} of the snapshot", *row) for part, *row in chunks
            )
            entries = tuple(self._entry(place, *row) for place, *row in rows)
            check_entries(image, entries)
        except api.StateError as error:
            raise api.StateError(str(error) if str(self._path) in str(error) else f"{self._path}: {error}") from error
        term, vote, committed = state
        raft_id, node_id, addr = member
        hard_state = HardState(term, RaftId(vote), max(committed, image.meta.index))
        return RecoveredState(RaftMember(RaftId(raft_id), api.NodeId(node_id), addr), image, hard_state, entries)

    def _entry(self, place: int, sealed: bytes, checksum: int) -> LogEntry:
        payload = self._payloads.decode(f"log entry {place}", sealed, checksum)
        try:
            index, term, kind = _HEADER.unpack_from(payload)
            entry = LogEntry(index, term, EntryKind(kind), payload[_HEADER.size :])
        except (struct.error, ValueError) as error:
            raise api.StateError(f"{self._path} is damaged: log entry {place}: {error}") from error
        if entry.index != place:
            raise api.StateError(f"{self._path} is damaged: log entry {entry.index} is stored as entry {place}")
        return entry


def _call_all(callbacks: Sequence[Callable[[], None]]) -> None:
    for callback in callbacks:
        callback()
