"""Opens SQLite files that belong to swarmlab, have a known schema and survive a kill at any time."""

import os
import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from swarmlab import api
from swarmlab.edges.disk.directory import sync_directory


@contextmanager
def translate_errors(path: Path) -> Iterator[None]:
    """Turn errors of SQLite into `StateError`s that name the file.

    Raises:
        StateError: The file is damaged, or cannot be used.
    """
    try:
        yield
    except sqlite3.OperationalError as error:
        raise api.StateError(f"{path} cannot be used: {error}") from error
    except sqlite3.Error as error:
        raise api.StateError(f"{path} is damaged: {error}") from error


def open_database(
    path: Path, application: int, schema: int, tables: Sequence[str], *, is_exclusive: bool = False
) -> sqlite3.Connection:
    """Open the file, or create it with `tables`. Return a connection in autocommit mode.

    Each commit is durable when it returns. `application` and `schema` are numbers in the file: the program and kind
    that it belongs to, and the version of its tables. An exclusive connection keeps all others out, and needs no free
    space to read.

    Raises:
        StateError: The file belongs to another program, has a later schema, is damaged, or cannot be used.
    """
    try:
        # SQLite creates its journal files with the permissions of the database.
        os.close(os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600))
    except OSError as error:
        raise api.StateError(f"{path} cannot be written: {error.strerror}") from error
    with translate_errors(path):
        connection = sqlite3.connect(path, isolation_level=None, check_same_thread=False, timeout=1)
    try:
        with translate_errors(path):
            if is_exclusive:
                connection.execute("PRAGMA locking_mode = EXCLUSIVE")
            _prepare(connection, path, application, schema, tables)
    except BaseException:
        connection.close()
        raise
    return connection


def _prepare(connection: sqlite3.Connection, path: Path, application: int, schema: int, tables: Sequence[str]) -> None:
    (found_application,) = connection.execute("PRAGMA application_id").fetchone()
    (found_schema,) = connection.execute("PRAGMA user_version").fetchone()
    (objects,) = connection.execute("SELECT count(*) FROM sqlite_master").fetchone()
    new = not (objects or found_application or found_schema)
    if not new and found_application != application:
        raise api.StateError(f"{path} is a database of another program")
    if found_schema > schema:
        raise api.StateError(
            f"{path} was written by a later version: it has schema {found_schema}, this version reads up to {schema}"
        )
    (journal_mode,) = connection.execute("PRAGMA journal_mode = WAL").fetchone()
    if journal_mode != "wal":
        raise api.StateError(
            f"{path} has the journal mode {journal_mode}, wanted: wal; its file system does not support it"
        )
    connection.execute("PRAGMA synchronous = FULL")
    if new:
        with transaction(connection):
            for table in tables:
                connection.execute(table)
            connection.execute(f"PRAGMA application_id = {application}")
            connection.execute(f"PRAGMA user_version = {schema}")
    # Also for a file that exists: the process that created it may have been killed before this line.
    sync_directory(path.parent)


@contextmanager
def transaction(connection: sqlite3.Connection) -> Iterator[None]:
    """Commit all statements of the block, or none if it raises."""
    connection.execute("BEGIN IMMEDIATE")
    try:
        yield
        connection.execute("COMMIT")
    except BaseException:
        # SQLite ends the transaction itself after some errors.
        if connection.in_transaction:
            connection.execute("ROLLBACK")
        raise
