"""Reads CSV and JSON tables into columns. Invalid rows are skipped and reported with file and line."""

import csv
import io
import itertools
import json
import re
import shlex
from collections import Counter
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from decimal import Decimal
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any
from zlib import crc32

import msgspec
import numpy as np
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.laboratory.traces.files.csv_cells import unescape_cell
from swarmlab.laboratory.traces.files.text_files import open_lines, read_text
from swarmlab.laboratory.traces.notes import (
    NoteCode,
)
from swarmlab.laboratory.traces.tables.annotations import cut_annotations
from swarmlab.laboratory.traces.tables.cells import EMPTY, CellError, parse_seconds
from swarmlab.laboratory.traces.tables.column_names import NO_SETTINGS, TableSettings, squeeze
from swarmlab.laboratory.traces.tables.table_layout import LINE_BREAK, TableLayout, find_merged_rows
from swarmlab.laboratory.traces.trace import MAX_LOST, BadRow, SkippedRows

#: Number of rows that are searched for the header. There may be a title above it.
TOP = 10
#: Number of rows that are read at a time.
CHUNK = 256
#: Most characters of a cell. The rules of a DaemonSet may name thousands of nodes.
MAX_CELL = 1 << 24
#: Bytes that show the form of a table of which only a part is kept.
START = 1 << 16
#: Supported separators of columns.
DELIMITERS = ",;\t|"
#: Maps the headers of a row to the names of the columns here.
Renaming = Callable[[Sequence[str]], Sequence[str]]
_EXPONENT = re.compile(r"-?[0-9.]+[eE][+-]?[0-9]{1,2}")
_NUMBER = re.compile(r"-?[0-9]+(\.[0-9]*)?")
#: Cell with a decimal comma in a table that is not separated by commas.
_COMMA = re.compile(r"""(?:^|[;\t|"])[^\S\n\t]*+-?[0-9]+,[0-9]+ ?[A-Za-z%]*[^\S\n\t]*+(?=$|[;\t|"])""", re.MULTILINE)
#: A whole list of JSON in the first line, and further lines.
_LIST_LINES = re.compile(r"\s*\[.*\][ \r]*\n\s*\[|\s*\n\[.*\]\s*$")
_COMMENTS = (";", "#")
#: Thousands with a point. Without a decimal comma after them, they look like decimals.
_GROUPED = re.compile(r"-?[0-9]{1,3}(?:\.[0-9]{3})+(,[0-9]+)?")


class TextTable:
    """Columns of texts. Reading a column marks the rows with invalid cells.

    Attributes:
        good: bool for each row: no invalid cell was found so far.
        left_out: Gets the skipped rows, and remarks about the file.
        settings: Those of the user.
        units: {column: unit of its plain numbers, and "node" or "cpu" if they are for each of them}
        is_public: Whether the format is public. Otherwise the columns that are not used are reported.
    """

    def __init__(
        self,
        path: Path,
        columns: Mapping[str, Sequence[str]],
        lines: Sequence[int],
        left_out: SkippedRows,
        settings: TableSettings,
        *,
        headers: Sequence[str] = (),
        comma: bool = False,
        clean: bool = True,
    ) -> None:
        self.path = path
        self.left_out = left_out
        self.settings = settings
        self.units: dict[str, tuple[str, str]] = {}
        self.is_public = True
        #: Entries for `Trace.about`.
        self.about: dict[str, Any] = {}
        #: {column: its header in the file}
        self.headers = dict(zip(columns, headers or columns, strict=True))
        #: The same, in the spelling of the file.
        self.titles = self.headers
        #: {column that a reader has added: the column of the file with its cells}
        self.origins: dict[str, str] = {}
        #: If not, the headers are the cells of the first row.
        self.has_header = True
        self._used: set[str] = set()
        self._columns = dict(columns)
        #: Columns whose cells are already stripped.
        self._clean = set(columns) if clean else set[str]()
        self._lines = lines
        self.has_decimal_comma = comma
        self.good = np.ones(len(lines), dtype=np.bool_)
        #: {row that was skipped: why}
        self.invalid_rows: dict[int, str] = {}
        #: {line with too few or too many cells, or between stray quotes: its cells}. These are no rows of the table.
        self.ragged_rows: dict[int, list[str]] = {}
        #: For each row: it is left out even if it is valid, so an invalid cell loses nothing.
        self.is_unwanted = np.zeros(len(lines), dtype=np.bool_)
        #: Headers of optional columns with invalid cells, which `invalid=skip` would drop.
        self.flawed_headers: list[str] = []
        self._invalid_cells: dict[int, str] = {}
        self._remarks: dict[str, NoteCode] = {}

    def __len__(self) -> int:
        return len(self._lines)

    def __contains__(self, column: str) -> bool:
        return column in self._columns

    @property
    def lines(self) -> Sequence[int]:
        """The line of each row in the file."""
        return self._lines

    def with_rows(self, columns: Mapping[str, Sequence[str]], lines: Sequence[int]) -> TextTable:
        """Return another table of the same file."""
        return TextTable(self.path, columns, lines, self.left_out, self.settings, comma=self.has_decimal_comma)

    def add_column(self, column: str, cells: Sequence[str], unit: str = "", basis: str = "") -> None:
        """Add a column. Its plain numbers have this unit, for each `basis`."""
        self._columns[column] = cells
        self.units[column] = unit, basis

    def replace_cells(self, columns: Iterable[str], cells: Mapping[str, str]) -> None:
        """Apply {cell: new cell} to those of the columns that the table has."""
        for column in columns:
            if cells and column in self:
                self._columns[column] = [cells.get(cell, cell) for cell in self.peek(column)]

    def remove_rows(self, rows: Container[int]) -> None:
        """Remove rows from a table of which no column was parsed yet."""
        is_kept = [row not in rows for row in range(len(self))]
        self._columns = {column: list(itertools.compress(cells, is_kept)) for column, cells in self._columns.items()}
        self._lines = list(itertools.compress(self._lines, is_kept))
        self.good, self.is_unwanted = self.good[is_kept], self.is_unwanted[is_kept]

    def name_column(self, column: str) -> str:
        """Return what a setting calls a column of the file: its header, otherwise its number."""
        words = re.sub(r"[^a-z0-9%]+", "_", self.headers[column]).strip("_")
        return words if self.has_header and words[:1].isalpha() else str(list(self.headers).index(column) + 1)

    def quote_cell(self, column: str, cell: str) -> str:
        """Return a cell for an error. In a user's table, its column has the name that the file gives it."""
        is_titled = self.has_header and not self.is_public
        title = self.titles.get(self.origins.get(column, column)) if is_titled else ""
        return f"{title or column} is {cell!r}"

    def to_source(self, *settings: str) -> str:
        """Return the file with the user's settings and these, quoted for a shell."""
        return shlex.quote(f"csv:{self.path}?{'&'.join(filter(None, (self.settings.text, *settings)))}")

    def use_columns(self, **columns: str) -> None:
        """Add columns with the cells of others, as `cpus="plan_cpu"`, or `cpus="plan_cpu:%"` with the unit."""
        for column, text in columns.items():
            source, _, unit = text.partition(":")
            self.add_column(column, self.texts(source), unit)

    def texts(self, column: str) -> Sequence[str]:
        """Return the stripped cells of a column. They are empty if the file has no such column."""
        self._used.add(column)
        return self.peek(column)

    def peek(self, column: str) -> Sequence[str]:
        """Return the same cells as `texts`, without counting the column as used."""
        if column not in self._columns:
            return [""] * len(self)
        if column not in self._clean:
            self._columns[column] = list(map(str.strip, self._columns[column]))
            self._clean.add(column)
        return self._columns[column]

    @property
    def unused_columns(self) -> dict[str, str]:
        """The columns that were not read, with their headers."""
        return {
            column: header for column, header in self.headers.items() if column not in self._used and header.strip()
        }

    def plain(self, text: str) -> str:
        """Return a number of a spreadsheet with a decimal point and without an exponent."""
        if self.has_decimal_comma:
            grouped = _GROUPED.fullmatch(text)
            if grouped and not grouped[1]:
                raise CellError("a number without points, since this table has decimal commas")
            text = (text.replace(".", "") if grouped else text).replace(",", ".")
        return f"{Decimal(text):f}" if ("e" in text or "E" in text) and _EXPONENT.fullmatch(text) else text

    def numbers(
        self, column: str, least: float = 0, most: float = 2.0**53, *, empty: float | None = None, whole: bool = False
    ) -> NDArray[np.float64]:
        """Parse a column of numbers from `least` to `most`. `empty` is the value of empty cells."""
        cells = self.texts(column)
        if empty is not None and column not in self:
            return np.full(len(self), float(empty))
        if empty is not None:
            cells = [cell or repr(empty) for cell in cells]
        try:
            quick = np.fromiter(map(float, cells), dtype=np.float64, count=len(cells))
            if (
                not self.has_decimal_comma
                and np.all((quick >= least) & (quick <= most))
                and not (whole and np.any(quick % 1))
            ):
                return quick
        except ValueError:
            pass

        def number(text: str) -> float:
            if empty is not None and text.lower() in EMPTY:
                return empty
            found = float(self.plain(text))
            if "_" in text or not least <= found <= most or (whole and found != int(found)):
                raise ValueError
            return found

        wanted = f"a {'whole ' if whole else ''}number"
        wanted += f" from {least:.12g}" if least > -(2.0**53) else ""
        wanted += f" to {most:.12g}" if most < 2.0**53 else ""
        return np.array(self.read(column, number, wanted, 0.0), dtype=np.float64)

    def read(self, column: str, reader: Callable[[str], Any], wanted: str, instead: Any) -> list[Any]:
        """Parse each cell with `reader`. If it raises, the row is skipped and has the value `instead`."""
        cells = self.texts(column)
        known: dict[str, Any] = {}
        #: {invalid cell: expected form}
        bad: dict[str, str] = {}
        for text in dict.fromkeys(cells if column in self else cells[:1]):
            try:
                known[text] = reader(text)
            except (ValueError, ArithmeticError, KeyError, api.InvalidSpec) as error:
                known[text] = instead
                bad[text] = str(error) if isinstance(error, CellError) else wanted
        if bad:
            for row, text in enumerate(cells):
                if text in bad:
                    self.skip_row(row, f"{self.quote_cell(column, text)}, wanted: {bad[text]}")
        return [*known.values()] * len(cells) if len(known) == 1 else list(map(known.__getitem__, cells))

    def drop_unreadable(
        self, column: str, reader: Callable[[str, str], Any], wanted: str, *, refuses_only_typos: bool = False
    ) -> None:
        """Skip the rows with a cell that `reader` refuses, or drop the column if it means something else.

        With `refuses_only_typos`, `reader` accepts other texts, so no number of refused cells shows another meaning.
        """
        if column not in self:
            return
        if column in self.settings.columns:
            self.read_amounts(column, lambda cell, unit: cell.lower() in EMPTY or reader(cell, unit), wanted)
            return
        unit = self.units.get(column, ("", ""))[0]
        bad, filled = self.find_unreadable(column, lambda cell: reader(cell, unit))
        may_drop = self.settings.skips_invalid or not refuses_only_typos
        if may_drop and self.is_foreign(bad.total(), filled):
            self.drop_column(column, f"it has {next(iter(bad))!r:.60}, wanted: {wanted}")
        elif bad:
            self.skip_cells(column, bad, wanted)

    def find_unreadable(self, column: str, reader: Callable[[str], Any]) -> tuple[Counter[str], int]:
        """Return the cells of valid rows that `reader` refuses, and the number of all that are not empty."""
        cells = Counter(itertools.compress(self.peek(column), self.good.tolist()))
        filled = {cell: count for cell, count in cells.items() if cell.lower() not in EMPTY}
        bad = Counter[str]()
        for cell, count in filled.items():
            try:
                reader(self.plain(cell))
            except ValueError, ArithmeticError, KeyError, api.InvalidSpec:
                bad[cell] = count
        return bad, sum(filled.values())

    def is_foreign(self, bad: int, filled: int) -> bool:
        """Return whether an optional column means something else, if `bad` of its `filled` cells are invalid.

        A single cell shows that only in a table of one row. With `invalid=skip`, any does.
        """
        if self.settings.skips_invalid:
            return bad > 0
        return 2 * bad > filled and (bad > 1 or np.count_nonzero(self.good) == 1)

    def skip_cells(self, column: str, cells: Container[str], wanted: str) -> None:
        """Skip the rows that have one of these cells in an optional column."""
        header = self.headers.get(column, column)
        self.flawed_headers.append(header)
        for row, cell in enumerate(self.peek(column)):
            if cell in cells:
                self.skip_row(row, f"{header} is {cell!r:.60}, wanted: {wanted}")

    def drop_column(self, column: str, why: str) -> None:
        """Go on without a column, with a remark."""
        self.remark(f"{self.headers.get(column, column)} is not used: {why}")
        self._used.add(column)
        del self._columns[column]

    def read_amounts(self, column: str, reader: Callable[[str, str], Any], wanted: str) -> list[Any]:
        """Parse a column with a function of the cell and the unit of plain numbers. The value of bad cells is 0."""
        unit, _ = self.units.get(column, ("", ""))
        return self.read(column, lambda cell: reader(self.plain(cell), unit), wanted, 0)

    def read_times(self, column: str, reader: Callable[[str, str], int], wanted: str) -> NDArray[np.int64]:
        """Parse a column of times, as `read_amounts`. Without a unit, `reader` must take plain numbers as seconds."""
        has_seconds = not self.has_decimal_comma and not self.units.get(column, ("", ""))[0]
        found = parse_seconds(self.texts(column)) if has_seconds else None
        return np.array(self.read_amounts(column, reader, wanted) if found is None else found, dtype=np.int64)

    def names(self, column: str) -> Sequence[str]:
        """Return a column of unique names. Rows with an empty or duplicate name are skipped."""
        found = self.texts(column)
        seen: set[str] = set()
        for row, name in enumerate(found):
            if not name or name in seen:
                self.skip_row(row, f"{column} is {name!r}, wanted: a unique name")
            seen.add(name)
        return found

    def skip_chosen(self) -> None:
        """Leave out the rows that the user wants to skip: a column, named by header or number, matches a pattern.

        Raises:
            InvalidSpec: There is no such column.
        """
        columns = list(self.headers)
        for header, patterns in self.settings.skip:
            if header.isdecimal():
                found = columns[int(header) - 1 : int(header)] if int(header) else []
            else:
                found = [name for name in columns if squeeze(self.headers[name]) == squeeze(header)]
            if not found:
                seen = ", ".join(self.headers.values())[:200]
                raise api.InvalidSpec(f"{self.path}: skip={header}: no column {header}; seen: {seen}")
            texts = self.texts(found[0])
            matching = {text for text in set(texts) if any(fnmatchcase(text.lower(), pattern) for pattern in patterns)}
            self.leave_out([text in matching for text in texts], f"{header} is {', '.join(patterns)}")

    def leave_out(self, rows: Iterable[bool], why: str) -> None:
        """Leave out rows that are readable but no tasks, such as the steps of a job. A note counts them."""
        is_unwanted = np.fromiter(rows, dtype=np.bool_)
        self.is_unwanted |= is_unwanted
        found = np.flatnonzero(is_unwanted & self.good)
        if len(found):
            self.good[found] = False
            self.remark(f"rows left out: {len(found):,}, {why}; the first in line {self._lines[found[0]]}")

    def remark(self, text: str, code: NoteCode = NoteCode.INPUT) -> None:
        """Add a remark about the file, which `report` adds to the notes."""
        self._remarks[text] = code

    def skip_row(self, row: int, why: str) -> None:
        """Skip a row. Only its first reason is stored."""
        if self.good[row]:
            self.good[row] = False
            self.invalid_rows[row] = why

    def ignore_cell(self, row: int, why: str) -> None:
        """Go on without an invalid cell that its row can do without."""
        self._invalid_cells.setdefault(row, why)

    @property
    def incomplete_rows(self) -> list[BadRow]:
        """The rows that are used without one of their cells."""
        cells = self._invalid_cells.items()
        return [BadRow(str(self.path), self._lines[row], why) for row, why in cells if self.good[row]]

    def is_other_input(self, rows: Sequence[BadRow]) -> bool:
        """Return whether these invalid rows are so many that the rest is another input."""
        # A single row is often a total, or the cut end of a log.
        return len(rows) > max(MAX_LOST * (len(rows) + int(self.good.sum())), 1)

    def doubt_skipped(self, rows: Sequence[BadRow]) -> None:
        """After `report`, add a doubt if these invalid rows leave another input."""
        if self.is_other_input(rows):
            total = len(rows) + int(self.good.sum())
            self.left_out.doubt(
                f"{self.path}: {len(rows):,} of {total:,} rows cannot be read; correct or remove them. "
                f"The first is line {rows[0].line}: {rows[0].why}"
            )

    def report(self, *, may_be_empty: bool = False) -> None:
        """Report the skipped rows, the remarks, and the columns that were not read.

        Raises:
            InvalidSpec: All rows are skipped. With `may_be_empty`, only if some are invalid.
        """
        left_out = self.left_out
        for row in sorted(self.invalid_rows):
            left_out.add(self.path, self._lines[row], self.invalid_rows[row])
        for remark, code in self._remarks.items():
            left_out.note(f"{self.path}: {remark}", code)
        if not self.good.any() and (left_out.rows or not may_be_empty):
            if len(self) and not left_out.rows:
                raise api.InvalidSpec(f"{self.path}: no row is left; {'; '.join(self._remarks)}")
            if not left_out.rows:
                raise api.InvalidSpec(f"{self.path}: no row below the header")
            raise api.InvalidSpec(
                f"{self.path}: no valid row, {len(left_out.rows)} skipped; the first: {left_out.rows[0]}"
            )
        unused = list(self.unused_columns.values() if self.has_header else map(self.name_column, self.unused_columns))
        if unused and not self.is_public:
            names = ", ".join([*unused[:30], "..."] if len(unused) > 30 else unused)
            left_out.note(f"{self.path}: columns not used: {names}")


def read_table(
    path: Path,
    wanted: Sequence[str],
    settings: TableSettings = NO_SETTINGS,
    left_out: SkippedRows | None = None,
    *,
    headless: Sequence[str] = (),
    rename: Renaming = list,
    numbered: bool = False,
    prepare: Callable[[Iterable[str]], Iterable[str]] | None = None,
    keys: Sequence[str] = ("batch",),
    layout: TableLayout | None = None,
) -> TextTable:
    """Read a table: CSV with commas, semicolons, tabs or "|", or JSON objects, one per line or in a list.

    Args:
        path: The file.
        wanted: Required columns, in any order and case.
        settings: Those of the user. Of a share of the rows, always the same are kept; the others take no memory.
        left_out: Gets the skipped rows of several tables.
        headless: All columns in order, if the file may lack a header.
        rename: Returns the names of the columns for the headers. Nested JSON fields are `field.field`.
        numbered: `rename` knows columns by their numbers, so the file may lack a header.
        prepare: Converts the lines of the file to as many lines of a table.
        keys: Rows with the same value in the first of these columns that the table has are kept or dropped together.
        layout: That of the file, if `wanted` does not show it.

    Raises:
        NotFound: The file does not exist.
        InvalidSpec: The table is invalid or lacks a required column.
    """
    share, left_out = settings.share, left_out or SkippedRows()
    text = read_text(path, -1 if share == 1 else START, note=left_out.note)
    if prepare:
        text = "".join(prepare(io.StringIO(text, newline="")))
    if text.lstrip().startswith(("{", "[")):
        if share < 1:
            raise api.InvalidSpec(
                f"{path}: thin={share:g} needs a table in CSV; for JSON, use the transform | thin:{share:g}"
            )
        return _read_json(path, text, wanted, settings, left_out, rename)
    source: Iterable[str] = io.StringIO(text, newline="") if share == 1 else open_lines(path)
    if prepare and share < 1:
        source = prepare(source)
    top = [line for line in text[:20_000].splitlines() if line.strip()]
    if numbered:
        # Such a table may have comments above it. Their lines stay, so that the other lines keep their numbers.
        source = ("\n" if line.startswith(_COMMENTS) else line for line in source)
        top = list(itertools.islice(filter(_is_row, text.splitlines()), TOP))
    top = top[:TOP]
    delimiter = _delimiter(top, wanted, rename)
    has_words = numbered and not any(delimiter in line for line in top)
    if layout:
        delimiter, has_words = layout.delimiter, layout.delimiter == " "
        source = itertools.chain(["\n"] * layout.title_lines, itertools.islice(source, layout.title_lines, None))
    if has_words:
        delimiter, source = " ", (" ".join(line.split()) + "\n" for line in source)
    csv.field_size_limit(max(csv.field_size_limit(), MAX_CELL))
    chunks = _chunks(path, csv.reader(source, delimiter=delimiter, strict=True))
    rows, lines = next(chunks, ([], []))
    if not rows:
        raise api.InvalidSpec(f"{path}: all rows are blank")
    headers, columns, start = _header(path, rows, lines, wanted, headless, rename, numbered=numbered)
    if layout:
        start = int(layout.has_header)
    cells: list[list[str]] = [[] for _ in columns]
    kept: list[int] = []
    remarked: list[int] = []
    ragged: dict[int, list[str]] = {}
    may_be_escaped = share < 1 or "'" in text
    may_be_quoted = share < 1 or '"' in text
    for some, numbers in itertools.chain([(rows[start:], lines[start:])], chunks):
        if may_be_quoted:
            for opening, line, row in _find_lines_in_quotes(some, numbers, delimiter, len(columns)):
                why = f"inside the quote that opens in line {opening}, wanted: a closing quote there"
                left_out.add(path, line, why)
                ragged[line] = row
        if any(len(row) != len(columns) for row in some):
            for row in some:
                if layout and len(row) == layout.width and not "".join(row[len(columns) :]).strip():
                    row[:] = (row + [""] * len(columns))[: len(columns)]
            if start:
                remarked += (numbers[place] for place in cut_annotations(some, rows[start - 1]))
            for row, line in zip(some, numbers, strict=True):
                if len(row) != len(columns):
                    left_out.add(path, line, f"{len(row)} cells, wanted: {len(columns)}")
                    ragged[line] = [cell.strip() for cell in row]
            fine = [place for place, row in enumerate(some) if len(row) == len(columns)]
            some, numbers = [some[place] for place in fine], [numbers[place] for place in fine]
        if share < 1:
            together = next((columns.index(key) for key in keys if key in columns), None)
            values = map(str, numbers) if together is None else (row[together].strip() for row in some)
            fine = [place for place, cell in enumerate(values) if is_in_share(cell, share)]
            some, numbers = [some[place] for place in fine], [numbers[place] for place in fine]
        kept += numbers
        for column, more in zip(cells, zip(*some, strict=True), strict=False):
            column += map(unescape_cell, more) if may_be_escaped else more
    spaces = any(sign in text for sign in ('"' if has_words else " \t\xa0"))
    comma = delimiter not in ", " and _COMMA.search(text) is not None
    # Further columns may have the same header, or none.
    unique = [name if name and name not in columns[:place] else f"{name} {place}" for place, name in enumerate(columns)]
    found = dict(zip(unique, cells, strict=True))
    table = TextTable(path, found, kept, left_out, settings, headers=headers, comma=comma, clean=not spaces)
    table.has_header, table.ragged_rows = start > 0, ragged
    if remarked:
        table.remark(f"cells after the last column are not read; the first in line {remarked[0]}")
    if start and len(rows[start - 1]) == len(unique):
        table.titles = dict(zip(unique, map(str.strip, rows[start - 1]), strict=True))
    return table


def _find_lines_in_quotes(
    rows: Sequence[Sequence[str]], last_lines: Sequence[int], delimiter: str, width: int
) -> Iterator[tuple[int, int, list[str]]]:
    """Yield (line of the opening quote, line, cells) for each row that stray quotes have made a part of a cell."""
    text = "".join(map("".join, rows))
    if "\n" not in text and "\r" not in text:
        return
    for row, last in zip(rows, last_lines, strict=True):
        opening = last + 1 - _count_lines(row)
        for distance, cells in find_merged_rows(row, delimiter, width).items():
            yield opening, opening + distance, cells


def _count_lines(row: Sequence[str]) -> int:
    return 1 + len(LINE_BREAK.findall(" ".join(row)))


def is_in_share(key: str, share: float) -> bool:
    """Return whether the setting `thin` keeps the rows with this key."""
    return crc32(key.encode()) < share * 2**32


def _is_row(line: str) -> bool:
    return bool(line.strip()) and not line.startswith(_COMMENTS)


def has_columns(start: str, wanted: Sequence[str], rename: Renaming = list) -> bool:
    """Return whether `read_table` finds the wanted columns in a file that begins with this text."""
    if start.lstrip()[:1] in ("{", "["):
        try:
            first, _ = json.JSONDecoder().raw_decode(start, start.index("{"))
        except ValueError:  # There is no whole object.
            return False
        return set(wanted) <= set(rename([name for name, _ in _flatten(first, "")]))
    top = start[:20_000].splitlines()[:TOP]
    delimiter = _delimiter(top, wanted, rename)
    return any(set(wanted) <= set(rename(_headers(row))) for row in _top_rows(top, delimiter))


def is_table(start: str, columns: Sequence[str], row: re.Pattern[str]) -> bool:
    """Return whether a file that begins with this text has the columns, or no header and such a first row."""
    return has_columns(start, columns) or row.fullmatch(first_row(start)) is not None


def first_row(start: str) -> str:
    """Return the first row of a table that begins with this text, with commas between its stripped cells."""
    top = [line for line in start[:20_000].splitlines() if line.strip()][:TOP]
    rows = _top_rows(top, _delimiter(top, (" ",), list))
    return ",".join(cell.strip() for cell in rows[0]) if rows else ""


def _top_rows(top: Sequence[str], delimiter: str) -> list[list[str]]:
    try:
        return list(csv.reader(top, delimiter=delimiter))
    except csv.Error:
        return []


def _chunks(path: Path, reader: Any) -> Iterator[tuple[list[list[str]], list[int]]]:
    """Yield the rows that are not blank, with their last lines, in chunks: long lists of lists are slow."""
    line = 0
    while True:
        rows: list[list[str]] = []
        try:
            rows.extend(itertools.islice(reader, CHUNK))
        except csv.Error as error:
            first = line + sum(map(_count_lines, rows)) + 1
            quote = f"; a quote opens in line {first}" if first < reader.line_num else ""
            raise api.InvalidSpec(f"{path}:{reader.line_num}: invalid CSV: {error}{quote}") from error
        if not rows:
            return
        lines = list(range(line + 1, reader.line_num + 1))
        if len(lines) != len(rows):
            # Some cells have several lines.
            lines = list(itertools.accumulate(map(_count_lines, rows), initial=line))[1:]
        line = reader.line_num
        if not all(row and row[0] and not row[0].isspace() for row in rows):
            kept = [place for place, row in enumerate(rows) if any(cell.strip() for cell in row)]
            rows, lines = [rows[place] for place in kept], [lines[place] for place in kept]
        if rows:
            yield rows, lines


def _header(
    path: Path,
    rows: Sequence[Sequence[str]],
    lines: Sequence[int],
    wanted: Sequence[str],
    headless: Sequence[str],
    rename: Renaming,
    *,
    numbered: bool,
) -> tuple[Sequence[str], Sequence[str], int]:
    """Return the headers, the columns, and the index of the first row of data."""
    for place, row in enumerate(rows[:TOP]):
        headers = _headers(row)
        columns = rename(headers)
        if all(name in columns for name in wanted):
            return headers, columns, place if numbered and _has_number(row) else place + 1
    if len(rows[0]) == len(headless):
        # The first row may be a header with unknown names.
        return headless, headless, 0 if _has_number(rows[0]) else 1
    raise _missing_column(path, lines[0], wanted, rename(_headers(rows[0])))


def _has_number(row: Sequence[str]) -> bool:
    """Return whether a row has data, since no header is a number."""
    return any(_NUMBER.fullmatch(cell.strip()) for cell in row)


def _delimiter(top: Sequence[str], wanted: Sequence[str], rename: Renaming) -> str:
    """Return the separator that gives the header the wanted columns, otherwise the most frequent one."""
    for sign in DELIMITERS:
        for line in top:
            columns = rename(_headers(cell.strip(' "') for cell in line.split(sign)))
            if len(columns) > 1 and all(name in columns for name in wanted):
                return sign
    return max(DELIMITERS, key=lambda sign: max((line.count(sign) for line in top), default=0))


def _headers(row: Iterable[str]) -> list[str]:
    return [re.sub(r"[ -]+", "_", cell.strip().lower()) for cell in row]


def _missing_column(path: Path, line: int, wanted: Sequence[str], seen: Sequence[str]) -> api.InvalidSpec:
    missing = next(name for name in wanted if name not in seen)
    shown = ", ".join(seen)[:200]
    more = "" if len(seen) > 1 else "; columns may be separated by commas, semicolons, tabs or |"
    return api.InvalidSpec(f"{path}:{line}: no column {missing}, wanted: {', '.join(wanted)}; seen: {shown}{more}")


def _read_json(
    path: Path, text: str, wanted: Sequence[str], settings: TableSettings, left_out: SkippedRows, rename: Renaming
) -> TextTable:
    """Read a table of JSON objects, one per line or in a list. A missing or null field is an empty cell."""
    found: list[dict[str, str]] = []
    lines: list[int] = []
    for line, cells in _json_rows(path, text, left_out):
        if not isinstance(cells, dict):
            left_out.add(path, line, f"{str(cells)[:20]!r}, wanted: a JSON object")
            continue
        found.append(dict(_flatten(cells, "")))
        lines.append(line)
    headers = sorted({name for row in found for name in row})
    columns = rename(headers)
    if found and any(name not in columns for name in wanted):
        raise _missing_column(path, lines[0], wanted, columns)
    cells = {name: [row.get(header, "") for row in found] for name, header in zip(columns, headers, strict=True)}
    return TextTable(path, cells, lines, left_out, settings, headers=headers, clean=False)


def _json_rows(path: Path, text: str, left_out: SkippedRows) -> Iterator[tuple[int, Any]]:
    """Yield the values with their lines; in a list, with their numbers."""
    if text.lstrip()[0] == "[" and not _LIST_LINES.match(text):
        try:
            yield from enumerate(msgspec.json.decode(text), 1)
        except msgspec.DecodeError as error:
            raise api.InvalidSpec(f"{path}: invalid JSON: {error}") from error
        return
    for line, row in enumerate(text.splitlines(), 1):
        if row.strip():
            try:
                value = msgspec.json.decode(row)
                is_list = isinstance(value, list) and all(isinstance(one, dict) for one in value)
                yield from ((line, one) for one in (value if is_list else [value]))
            except msgspec.DecodeError as error:
                left_out.add(path, line, f"invalid JSON: {error}")


def _flatten(cells: Mapping[str, Any], before: str) -> Iterator[tuple[str, str]]:
    for name, cell in cells.items():
        if isinstance(cell, dict):
            yield from _flatten(cell, f"{before}{name.lower()}.")
        elif cell is not None:
            yield before + name.lower(), str(cell)
