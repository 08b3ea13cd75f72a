"""The tables `task_periods.csv` and `node_periods.csv`: their columns, their packed form, and their rows.

The columns of resources and labels are known only when a run ends. Until then, rows are packed in compressed blocks,
in which tasks or nodes with the same properties share these cells.
"""

import csv
import io
import zlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import IO, Any, NamedTuple

from msgspec import msgpack
from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.output_files import OutputError
from swarmlab.laboratory.traces.files.csv_cells import to_csv_line, unescape_cell

#: The first columns of each table. They name the run.
KEYS = ("workload", "arm", "seed")
type RunKey = tuple[str, str, int]
#: Prefixes of the columns of generic resources and of labels.
RESOURCE, LABEL = "resource.", "label."
#: Permissions of the files, since labels may be confidential.
PRIVATE = 0o600

#: {column: value}
type Cells = Mapping[str, str | int | float]

_BLOCK_ROWS = 2000
_LENGTH_BYTES = 4


class TableLayout(NamedTuple):
    """The columns between `KEYS` and those of generic resources and labels."""

    file: str
    #: Those that each row of a block has itself, and those that rows share.
    own: tuple[str, ...]
    shared: tuple[str, ...]

    @property
    def columns(self) -> tuple[str, ...]:
        """The columns that every such file has."""
        return *KEYS, *self.own, *self.shared


TASKS = TableLayout(
    "task_periods.csv",
    (
        *("task", "predecessor", "job", "slot", "node"),
        *("arrival_seconds", "placed_seconds", "start_seconds", "end_seconds", "release_seconds"),
        *("pending_seconds", "arrival_cause", "end_cause"),
    ),
    ("service", "mode", "cpus", "memory"),
)
NODES = TableLayout(
    "node_periods.csv", ("node", "start_seconds", "end_seconds", "state", "failed", "usable"), ("cpus", "memory")
)
#: {file: its layout}
LAYOUTS = {layout.file: layout for layout in (TASKS, NODES)}


class PackedTable(api.Value, frozen=True, kw_only=True):
    """The rows of one run, without their `KEYS`."""

    #: Those of generic resources and labels.
    columns: tuple[str, ...] = ()
    #: Each follows its length.
    blocks: bytes = b""
    #: The file that has the blocks instead, if any.
    spool: str = ""

    def __repr__(self) -> str:
        return "PackedTable(...)"


class TablePacker:
    """Collects the rows of a table: in a file of the directory `spool`, or without one in memory."""

    def __init__(self, layout: TableLayout, spool: Path | None) -> None:
        self._spool = _to_spool_file(spool, layout.file) if spool else None
        self._layout = layout
        self._blocks: list[bytes] = []
        self._columns = set[str]()
        #: Of the open block: the own cells of each row, and the place of its shared ones.
        self._lines: list[str] = []
        self._places: list[int] = []
        self._shared: list[Cells] = []
        #: {key of shared cells: their place}
        self._known: dict[object, int] = {}

    def add[K](self, line: str, key: K, describe: Callable[[K], Cells]) -> None:
        """Add a row. `line` has its own cells as CSV, and `describe(key)` returns the shared ones."""
        place = self._known.get(key)
        if place is None:
            place = self._known[key] = len(self._shared)
            self._shared.append(describe(key))
        self._lines.append(line)
        self._places.append(place)
        if len(self._lines) == _BLOCK_ROWS:
            self._end_block()

    def finish(self) -> PackedTable:
        """Return the table."""
        self._end_block()
        columns = sort_columns(self._columns.difference(self._layout.shared))
        return PackedTable(columns=columns, blocks=b"".join(self._blocks), spool=str(self._spool or ""))

    def _end_block(self) -> None:
        self._columns.update(*self._shared)
        packed = zlib.compress(msgpack.encode((self._lines, self._places, self._shared)), 1)
        block = len(packed).to_bytes(_LENGTH_BYTES) + packed
        self._lines, self._places, self._shared, self._known = [], [], [], {}
        if self._spool is None:
            self._blocks.append(block)
            return
        try:
            with self._spool.open("ab") as file:
                file.write(block)
        except OSError as error:
            raise OutputError(error.errno, error.strerror, str(self._spool)) from error


def _to_spool_file(spool: Path, file: str) -> Path:
    return spool / f"{file}.blocks"


def _open_blocks(table: PackedTable) -> IO[bytes]:
    return Path(table.spool).open("rb") if table.spool else io.BytesIO(table.blocks)


def _read_blocks(file: IO[bytes]) -> Iterator[bytes]:
    """Yield each block with its length, until the end of the file or a length of 0."""
    while length := int.from_bytes(head := file.read(_LENGTH_BYTES)):
        yield head + file.read(length)


def write_blocks(table: PackedTable, target: IO[bytes]) -> None:
    """Append the blocks of a table to a file that may continue with other data. Raises OSError."""
    with _open_blocks(table) as file:
        target.writelines(_read_blocks(file))
    target.write(bytes(_LENGTH_BYTES))


def spool_blocks(source: IO[bytes], file: str, table: PackedTable, spool: Path) -> PackedTable:
    """Copy what `write_blocks` has written to the directory `spool`, and return the table with it. Raises OSError."""
    path = _to_spool_file(spool, file)
    with path.open("wb") as target:
        target.writelines(_read_blocks(source))
    return replace(table, spool=str(path))


def sort_columns(names: Iterable[str]) -> tuple[str, ...]:
    """Return the columns of generic resources, and then those of labels."""
    return tuple(sorted(names, key=lambda name: (name.startswith(LABEL), name)))


def _to_default(column: str) -> int | str:
    return 0 if column.startswith(RESOURCE) else ""


def unpack_csv(layout: TableLayout, table: PackedTable, key: RunKey) -> Iterator[str]:
    """Yield the text of the CSV file in parts, each with whole rows."""
    yield to_csv_line([*layout.columns, *table.columns]) + "\n"
    first, names = to_csv_line(key), (*layout.shared, *table.columns)
    with _open_blocks(table) as file:
        for block in _read_blocks(file):
            lines, places, shared = msgpack.decode(zlib.decompress(block[_LENGTH_BYTES:]))
            ends = [to_csv_line([cells.get(name, _to_default(name)) for name in names]) for cells in shared]
            yield "".join([f"{first},{line},{ends[place]}\n" for line, place in zip(lines, places, strict=True)])


def merge_tables(layout: TableLayout, sources: Sequence[Path], target: IO[str]) -> None:
    """Write the rows of several files as one table, with the columns of all. Raises OSError."""
    heads = []
    for source in sources:
        with _open_table(source) as file:
            heads.append(next(csv.reader(file)))
    names = [*layout.columns, *sort_columns(set[str]().union(*heads).difference(layout.columns))]
    target.write(to_csv_line(names) + "\n")
    defaults = {name: _to_default(name) for name in names}
    for source, head in zip(sources, heads, strict=True):
        with _open_table(source) as file:
            rows = csv.reader(file)
            next(rows)
            if head == names:
                target.writelines(file)
                continue
            for row in rows:
                cells = defaults | dict(zip(head, map(unescape_cell, row), strict=True))
                target.write(to_csv_line(cells.values()) + "\n")


def _open_table(path: Path) -> IO[str]:
    return path.open(newline="", encoding="utf-8")


def read_table(path: Path) -> list[dict[str, Any]]:
    """Return the rows of a file, as `parse_table` does. Raises NotFound or InvalidSpec."""
    try:
        with _open_table(path) as file:
            return parse_table(file)
    except FileNotFoundError as error:
        raise api.NotFound(f"{path}: no such file; repeat the command that has written the results") from error
    except (OSError, ValueError, csv.Error) as error:
        raise api.InvalidSpec(f"{path}: cannot read the table: {error}") from error


def parse_table(lines: Iterable[str]) -> list[dict[str, Any]]:
    """Return a dictionary for each row. An empty cell is None. Raises ValueError."""
    rows = csv.reader(lines)
    columns = [(name, _find_parser(name)) for name in next(rows, ())]
    if not columns:
        raise ValueError("it is empty")
    return [
        {name: parse(cell) if cell else None for (name, parse), cell in zip(columns, row, strict=True)} for row in rows
    ]


def _find_parser(column: str) -> Callable[[str], object]:
    if column in ("seed", "slot", "memory") or column.startswith(RESOURCE):
        return int
    if column == "cpus" or (column.endswith("_seconds") and not column.startswith(LABEL)):
        return float
    return "True".__eq__ if column in ("failed", "usable") else unescape_cell
