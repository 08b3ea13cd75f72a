"""Reads the log of a manager without Raft, as versions before the Raft log for all managers wrote it.

Where its cluster now has another form, a *marker* takes its place: an empty log with a later schema, which 0.1.0
refuses to open. Without it, 0.1.0 would begin a second cluster in the same directory.
"""

import shutil
import sqlite3
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

from swarmlab import api
from swarmlab.edges.disk.database import open_database, translate_errors
from swarmlab.edges.disk.directory import make_directory, sync_directory
from swarmlab.edges.disk.encryption import PLAIN, ChecksummedPayloads
from swarmlab.edges.disk.keys import open_keys
from swarmlab.framework.file_presence import may_exist
from swarmlab.framework.store import EMPTY, Snapshot, decode_chunks

#: Name of the file in the directory of the manager.
FILE = "manager.db"
#: "slab" in ASCII.
_APPLICATION = 0x736C6162
#: 1: payloads in plain text. 2 and 3: encrypted payloads.
_SCHEMA = 3
#: Of a marker: later than that of 0.1.0. Versions that know the new form see an empty log, and use the new form.
_MARKER_SCHEMA = 2
_MARKER = "moved"
_MARKER_TABLES = (
    "CREATE TABLE base (name TEXT PRIMARY KEY, version INTEGER NOT NULL, parts INTEGER NOT NULL) STRICT",
    "CREATE TABLE snapshot (part INTEGER PRIMARY KEY, payload BLOB NOT NULL, checksum INTEGER NOT NULL) STRICT",
    "CREATE TABLE log (version INTEGER PRIMARY KEY, payload BLOB NOT NULL, checksum INTEGER NOT NULL) STRICT",
    f"CREATE TABLE {_MARKER} (place TEXT NOT NULL) STRICT",
)


def has_entry_log(directory: Path) -> bool:
    """Return whether the directory has such a log, and not its marker. Raises `StateError` if the file is damaged."""
    path = directory / FILE
    if not may_exist(path):
        return False
    with closing(open_database(path, _APPLICATION, _SCHEMA, ())) as connection, translate_errors(path):
        query = "SELECT count(*) FROM sqlite_master WHERE name = ?"
        (markers,) = connection.execute(query, (_MARKER,)).fetchone()
    return not markers


def write_marker(directory: Path) -> None:
    """Put the marker into the directory, in place of a log and its keys. An interruption leaves one of both.

    Raises `StateError` if the directory cannot be written.
    """
    new = directory.with_name(f"{directory.name}.new")
    try:
        shutil.rmtree(new, ignore_errors=True)
        make_directory(new)
        with closing(open_database(new / FILE, _APPLICATION, _MARKER_SCHEMA, _MARKER_TABLES)):
            pass
        make_directory(directory)
        (new / FILE).replace(directory / FILE)
        for path in directory.iterdir():
            if path.name != FILE:
                shutil.rmtree(path) if path.is_dir() else path.unlink()
        sync_directory(directory)
        new.rmdir()
    except (OSError, sqlite3.Error) as error:
        raise api.StateError(f"{directory} cannot be written: {error}") from error


def read_entry_log(directory: Path) -> tuple[Snapshot, Sequence[bytes]]:
    """Return the snapshot and the store entries after it. The caller holds the lock of the directory.

    Raises:
        StateError: The file is damaged, or cannot be used.
    """
    path = directory / FILE
    with closing(open_database(path, _APPLICATION, _SCHEMA, ())) as connection, translate_errors(path):
        execute = connection.execute
        (schema,) = execute("PRAGMA user_version").fetchone()
        base = execute("SELECT version, parts FROM base WHERE name = 'snapshot'").fetchone()
        chunks = execute("SELECT part, payload, checksum FROM snapshot ORDER BY part").fetchall()
        entries = execute("SELECT version, payload, checksum FROM log ORDER BY version").fetchall()
    payloads = ChecksummedPayloads(path, PLAIN if schema == 1 else open_keys(directory))
    version, parts = base or (0, 0)
    if len(chunks) != parts:
        raise api.StateError(f"{path} is damaged: its snapshot has {len(chunks)} parts of {parts}")
    try:
        parts_read = [payloads.decode(f"part {part} of the snapshot", *row) for part, *row in chunks]
        snapshot = decode_chunks(version, parts_read) if base else EMPTY
        return snapshot, [payloads.decode(f"log entry {version}", *row) for version, *row in entries]
    except api.StateError as error:
        raise api.StateError(str(error) if str(path) in str(error) else f"{path}: {error}") from error
