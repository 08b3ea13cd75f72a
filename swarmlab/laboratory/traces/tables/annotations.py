"""Reads what people add to the rows of a table: a row of units, a remark beside a row, or a second export."""

import re
from collections.abc import Container, Mapping, Sequence

from swarmlab.laboratory.traces.tables.cells import BYTE_UNITS, CPU_UNITS, TIME_UNITS

#: The end of an error about joined exports that differ.
ONE_TABLE = "wanted: one table in each file; join the files as in 'A + B'"
_TIMES = ("arrival", "at", "start", "end", "eligible", "lifetime", "requested", "recorded_wait")
#: {column of amounts: its units}
_UNITS: dict[str, Container[str]] = {
    **dict.fromkeys(_TIMES, TIME_UNITS),
    "cpus": CPU_UNITS,
    "memory": BYTE_UNITS,
    "gpu": CPU_UNITS,
}
#: Words in a row of units that change no number.
_NO_UNIT = re.compile(r"#|count|number|int|n|units?|v?cpu|core|gpus?|devices|utc|date|time|[-ymdhst:./ ]{5,}")


def find_unit_rows(columns: Mapping[str, Sequence[str]], length: int) -> dict[int, dict[str, str]]:
    """Return {row: its units} for the rows of units in {column: cells}."""
    rows: Sequence[int] = range(length)
    for column, cells in columns.items():
        if column in _UNITS:
            rows = [row for row in rows if not cells[row][:1].isdecimal()]
    found = {row: _read_units({column: cells[row] for column, cells in columns.items()}) for row in rows}
    return {row: units for row, units in found.items() if units}


def _read_units(cells: dict[str, str]) -> dict[str, str]:
    """Return {column: unit} if {column: cell} is a row of units, such as `,s,min,cores`; otherwise nothing.

    A word such as `count` or `UTC` gives an empty unit.
    """
    units = {}
    for column, cell in cells.items():
        word = cell.lower().strip("[]() ").removeprefix("in ")
        if word in _UNITS.get(column, ()):
            units[column] = word
        elif column in _UNITS and word.strip("-"):
            if not _NO_UNIT.fullmatch(word):
                return {}
            units[column] = ""
    return units


def cut_annotations(rows: Sequence[list[str]], header: Sequence[str]) -> list[int]:
    """Remove a remark, or the header of a joined export, from the end of each row. Return the rows with a remark.

    A stray separator also adds a cell. A remark differs from that only after a column of numbers.
    """
    width = len(header)
    has_numbers = {_is_number(row[-1]) for row in rows if len(row) == width and row != header} == {True}
    remarked = []
    for place, row in enumerate(rows):
        surplus = row[width:]
        if not surplus:
            continue
        # Some programs write no line break after the last row, so `cat` appends the next header to that row.
        last = row[width - 1].removesuffix(header[0]).removesuffix("\ufeff")
        if surplus == header[1:] and last != row[width - 1]:
            row[width - 1 :] = [last]
        elif has_numbers and _is_number(last) and not any(map(_is_number, surplus)):
            del row[width:]
            remarked.append(place)
    return remarked


def _is_number(cell: str) -> bool:
    return cell.lstrip(" -.")[:1].isdecimal()
