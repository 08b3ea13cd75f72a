"""Writes CSV in which no text is a formula for a spreadsheet, and restores such texts.

A text that begins like a formula gets an apostrophe before it. So does one that already looks like the result, so that
reading removes exactly what writing has added.
"""

import csv
import io
import re
from collections.abc import Iterable
from types import SimpleNamespace
from typing import IO

#: Negative numbers and a lone "-" are none.
_FORMULA = re.compile(r"'*\s*(?:[=+@]|-(?!(?:[0-9]+(?:\.[0-9]*)?(?:e[+-]?[0-9]+)?|inf|)\Z))")
#: Texts that need neither an apostrophe nor quotes.
_PLAIN = re.compile(r"(?:\w[\w.-]*)?")


def write_csv_rows(file: IO[str], rows: Iterable[Iterable[object]]) -> None:
    """Write rows of texts and numbers."""
    # The writer quotes a carriage return only if lines end with one. Unquoted, it would begin a new row.
    lines = SimpleNamespace(write=lambda line: file.write(f"{line[:-2]}\n"))
    csv.writer(lines, lineterminator="\r\n").writerows(
        [f"'{cell}" if isinstance(cell, str) and _FORMULA.match(cell) else cell for cell in row] for row in rows
    )


def to_csv_line(cells: Iterable[object]) -> str:
    """Return a row as `write_csv_rows` writes it, without the end of the line."""
    text = io.StringIO()
    write_csv_rows(text, [cells])
    return text.getvalue()[:-1]


def to_csv_cell(text: str) -> str:
    """Return the same for one cell of a row."""
    return text if _PLAIN.fullmatch(text) else to_csv_line([text])


def unescape_cell(cell: str) -> str:
    """Return the text that `write_csv_rows` has written as this cell."""
    return cell[1:] if cell.startswith("'") and _FORMULA.match(cell) else cell
