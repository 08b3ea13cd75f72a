"""Finds the separator and the header of a table that need not have any particular column."""

import csv
import re
from collections import Counter
from collections.abc import Callable, Sequence
from typing import NamedTuple

#: Number of rows that show the layout.
_SAMPLE = 40
#: A number, in any notation, with or without a unit.
NUMERIC = re.compile(r"-?\.?[0-9][0-9.,' \xa0\u202f]*([eE][+-]?[0-9]+)?(?i:[num]?s|sec|min|[mhd]|[kmgt]i?b)?")
LINE_BREAK = re.compile(r"\r\n?|\n")


class TableLayout(NamedTuple):
    """Form of a table in a text file."""

    #: A blank stands for any white space.
    delimiter: str
    #: Number of lines above the table.
    title_lines: int
    #: The header, if there is one.
    first_row: Sequence[str]
    has_header: bool
    #: Number of cells that most rows have.
    width: int


def find_layout(
    start: str, is_header: Callable[[Sequence[str]], bool], *, has_decimal_comma: bool
) -> TableLayout | None:
    """Return the layout of a file that begins with this text; None if it has neither known headers nor numbers."""
    filled = [(number, line) for number, line in enumerate(LINE_BREAK.split(start)) if line.strip(' \t,;|"')]
    lines = dict(filled[:_SAMPLE])
    if not lines or start.lstrip().startswith(("{", "[")):
        return None
    texts_only = [line.strip() for line in lines.values() if not NUMERIC.fullmatch(line.strip())]
    # Below the header of a single column, commas are parts of numbers.
    is_column = bool(texts_only) and not re.search("[,;\t|]", texts_only[-1]) and is_header(texts_only[-1:])
    is_column |= has_decimal_comma and not texts_only
    delimiter, width = (";", 1) if is_column else _find_delimiter(list(lines.values()))
    rows = {number: split_line(line, delimiter) for number, line in lines.items()}
    whole = [number for number, row in rows.items() if len(row) == width]
    data = [number for number in whole if any(map(NUMERIC.fullmatch, rows[number]))]
    # A title such as `Run 1` looks like data, but the header follows it.
    if len(data) > 1 and data[0] == whole[0] and data[1] != whole[1] and is_header(rows[whole[1]]):
        del data[0]
    above = [number for number in rows if not data or number < data[0]]
    # A spreadsheet fills the row of a title with empty cells.
    texts = [number for number in above if number in whole and 2 * sum(map(bool, rows[number])) > width]
    # Rows may end with a separator, or lack their last cells.
    may_be_ragged = bool(data) and not texts and delimiter != " "
    fitting = [number for number in above if number in whole or (may_be_ragged and len(rows[number]) > 1)]
    if known := [number for number in fitting if is_header(rows[number])]:
        header = max(known, key=lambda number: sum(is_header([cell]) + bool(cell) for cell in rows[number]))
        return TableLayout(delimiter, header, rows[header], True, width)
    if 2 * len(data) < len(rows):
        return None
    first = max(texts, default=data[0])
    return TableLayout(delimiter, first, rows[first], first in texts, width)


def _find_delimiter(lines: Sequence[str]) -> tuple[str, int]:
    """Return the separator that gives most lines the same number of cells, and that number."""
    best, most = (";", 1), 0
    for sign in ";\t,| ":
        # In a tie, the rows count and not the title.
        [(width, count)] = Counter(len(split_line(line, sign)) for line in reversed(lines)).most_common(1)
        if width > 1 and count > most and not (most and sign == " "):
            best, most = (sign, width), count
    return best


def find_merged_rows(row: Sequence[str], delimiter: str, width: int) -> dict[int, list[str]]:
    """Return the rows that two stray quotes have merged into this one, by their distance from its first line.

    In a real cell of several lines, few lines look like rows of the table: `width` cells, among them a number.
    """
    cells = (cell if LINE_BREAK.search(cell) else cell.replace(delimiter, "") for cell in row)
    lines = LINE_BREAK.split(delimiter.join(cells))
    parts = ([cell.strip() for cell in line.split(delimiter)] for line in lines)
    rows = [(place, own) for place, own in enumerate(parts) if len(own) == width and any(map(NUMERIC.fullmatch, own))]
    is_merged = 2 * len(rows) > sum(bool(line.strip()) for line in lines)
    return dict(rows[1:]) if is_merged else {}


def split_line(line: str, delimiter: str) -> list[str]:
    """Return the stripped cells of a line."""
    if delimiter == " ":
        line = " ".join(line.split())
    return [cell.strip() for cell in next(csv.reader([line], delimiter=delimiter))]
