"""Rewrites numbers and dates whose meaning only a whole column shows: `1,200`, `03/04/2026`, days since 1899."""

import re
from decimal import Decimal

from swarmlab import api
from swarmlab.laboratory.traces.tables.annotations import ONE_TABLE, find_unit_rows
from swarmlab.laboratory.traces.tables.tables import TextTable

_INSTANTS = ("arrival", "start", "end", "eligible")
_AMOUNTS = (*_INSTANTS, "lifetime", "requested", "recorded_wait", "cpus", "memory", "gpu", "count", "speed", "priority")
_COMMAS = re.compile(r"[1-9][0-9]{0,2}(,[0-9]{3})+(\.[0-9]+)?")
_POINTS = re.compile(r"[1-9][0-9]{0,2}(\.[0-9]{3})+(,[0-9]+)?")
_GAP = re.compile("[ '\xa0\u202f\u2019]")
_GAPS = re.compile(rf"[1-9][0-9]{{0,2}}({_GAP.pattern}[0-9]{{3}})+([.,][0-9]+)?")
_DECIMAL_COMMA = re.compile(r"[0-9.]+,[0-9]+ ?[A-Za-z%]*")
_PLAIN = re.compile(r"[0-9]{1,9}([.,][0-9]+)?")
_SLASHES = re.compile(
    r"([0-9]{1,2})/([0-9]{1,2})/([0-9]{4}|[0-9]{2})(?:,? ([0-9]{1,2})(:[0-9:.]+)\s?([AP]M)?)?", re.IGNORECASE
)
#: The years 2009 to 2036 in the days of spreadsheets, and the first day of 1970.
_SERIAL_DATE = re.compile(r"4[0-9]{4}([.,][0-9]+)?")
_UNIX_DAY = 25_569
#: Characters of such a number with the nine decimals of nanoseconds.
_LONGEST_SECONDS = 15


def rewrite_cells(table: TextTable, *, may_guess: bool) -> None:
    """Give the numbers and dates of a user's table the notation that `cells.py` parses.

    Raises:
        InvalidSpec: A comma may separate thousands or decimals, unless `may_guess`; or times may be days or seconds.
    """
    _rewrite_thousands(table, may_guess=may_guess)
    rewrite_dates(table)
    _rewrite_serial_dates(table)


def use_unit_row(table: TextTable) -> None:
    """If the row below the header has units, give them to the columns, and remove that row and its copies.

    Raises:
        InvalidSpec: A further row has other units.
    """
    if not table.has_header:
        return
    rows = find_unit_rows({column: table.peek(column) for column in table.headers}, len(table))
    units = rows.get(0, {})
    # In joined exports, each header may have such a row.
    for row, others in rows.items():
        if others != units and any([*units.values(), *others.values()]):
            first = f"in line {table.lines[0]}" if units else "in the rows above"
            raise api.InvalidSpec(f"{table.path}:{table.lines[row]}: other units than {first}, {ONE_TABLE}")
    if not units:
        return
    for column, unit in units.items():
        own, basis = table.units[column]
        table.units[column] = own or unit, basis
    used = [f"{table.titles[column]} in {table.units[column][0]}" for column in units if units[column]]
    table.remark("; ".join([f"line {table.lines[0]} is a row of units", *used]))
    table.remove_rows(set(rows))


def _find_cells(table: TextTable, columns: tuple[str, ...], signs: str) -> list[str]:
    """Return the different cells of these columns that have one of the signs."""
    pattern = re.compile(signs)
    found: dict[str, None] = {}
    for column in columns:
        if column in table and pattern.search("".join(table.peek(column))):
            found |= dict.fromkeys(filter(pattern.search, table.peek(column)))
    return list(found)


def _rewrite_thousands(table: TextTable, *, may_guess: bool) -> None:
    spaced = filter(_GAPS.fullmatch, _find_cells(table, _AMOUNTS, _GAP.pattern))
    table.replace_cells(_AMOUNTS, {cell: _GAP.sub("", cell) for cell in spaced})
    decimal = table.settings.options.get("decimal") or _find_decimal_sign(table, may_guess=may_guess)
    if not decimal:
        return
    if decimal not in ("point", "comma"):
        raise api.InvalidSpec(f"decimal={decimal}, wanted: decimal=point or decimal=comma")
    table.has_decimal_comma = decimal == "comma"
    pattern, sign = (_POINTS, ".") if table.has_decimal_comma else (_COMMAS, ",")
    grouped = filter(pattern.fullmatch, _find_cells(table, _AMOUNTS, f"[{sign}]"))
    table.replace_cells(_AMOUNTS, {cell: cell.replace(sign, "") for cell in grouped})


def _find_decimal_sign(table: TextTable, *, may_guess: bool) -> str:
    """Return "point" or "comma" if the cells show the decimal sign, and nothing if the table keeps its own."""
    cells = _find_cells(table, _AMOUNTS, ",")
    if any(_DECIMAL_COMMA.fullmatch(cell) and not _COMMAS.fullmatch(cell) for cell in cells):
        if table.has_decimal_comma:
            return ""
        # A cell such as 1.200,5 shows what the other points mean.
        with_points = _find_cells(table, _AMOUNTS, "[.]")
        return "comma" if not with_points or any(map(_POINTS.fullmatch, set(with_points) & set(cells))) else ""
    grouped = list(filter(_COMMAS.fullmatch, cells))
    if not grouped:
        points = _find_cells(table, ("lifetime", "speed"), "[.]")
        if points and all(map(_POINTS.fullmatch, points)):
            table.remark(f"{points[0]} has a decimal point; for {points[0].replace('.', '')}, add ?decimal=comma")
        return ""
    if not all(map(_DECIMAL_COMMA.fullmatch, grouped)):
        return "point"
    cell = grouped[0]
    large, small = cell.replace(",", ""), cell.replace(",", ".")
    if not table.has_decimal_comma:
        table.remark(f"{cell} is read as {large}; for {small}, add ?decimal=comma")
        return "point"
    if not may_guess:
        raise api.InvalidSpec(
            f"{table.path}: {cell} is ambiguous; write {table.to_source('decimal=point')} for {large}, "
            f"or decimal=comma for {small}"
        )
    table.remark(f"{cell} is read as {small}; for {large}, add ?decimal=point")
    return ""


def rewrite_dates(table: TextTable) -> None:
    """Rewrite dates with slashes, unless the order of day and month is unknown for one of them.

    A day after the 12th shows the order of its own date, and of all others if no date contradicts it.
    """
    columns = (*_INSTANTS, "at")
    dates = list(filter(None, map(_SLASHES.fullmatch, _find_cells(table, columns, "/"))))
    is_month_first = {int(date[2]) > 12 for date in dates if max(int(date[1]), int(date[2])) > 12}
    rewritten = {}
    for date in dates:
        first, second = int(date[1]), int(date[2])
        if len(date[3]) == 2 and first > 12:
            return  # The first number may be the year.
        if max(first, second) > 12 or first == second:
            month, day = sorted((first, second))
        elif len(is_month_first) == 1:
            month, day = (first, second) if True in is_month_first else (second, first)
        else:
            return
        year = f"20{date[3]}"[-4:]
        hour = int(date[4] or 0)
        if date[6]:
            hour = hour % 12 + (12 if date[6].upper() == "PM" else 0)
        rewritten[date[0]] = f"{year}-{month:02}-{day:02} {hour:02}{date[5] or ':00'}"
    table.replace_cells(columns, rewritten)


def _rewrite_serial_dates(table: TextTable) -> None:
    """Read the dates of a spreadsheet if their unit is days. Without a unit, say that they look like dates."""
    mappings, longest = [], 0
    for column in _INSTANTS:
        if column not in table:
            continue
        cells, (unit, _) = table.peek(column), table.units.get(column, ("", ""))
        if not any(cells) or not all(map(_SERIAL_DATE.fullmatch, filter(None, cells))):
            if (
                not unit
                and max(map(len, cells), default=0) > _LONGEST_SECONDS
                and all(map(_PLAIN.fullmatch, filter(None, cells)))
            ):
                table.units[column] = "s", ""  # A single cell with so many decimals would look like a date.
        elif unit in ("d", "day", "days"):
            days = {cell: Decimal(cell.replace(",", ".")) - _UNIX_DAY for cell in cells if cell}
            table.replace_cells([column], {cell: f"{round(day * 86_400)}s" for cell, day in days.items()})
        elif not unit:
            mappings.append(f"{column}={table.name_column(column)}:d")
            longest = max(longest, *map(len, cells))
    if not mappings or not mappings[0].startswith("arrival="):
        return
    text = f"{table.path}: the times look like dates that a spreadsheet has saved as days; "
    text += f"write {table.to_source(*mappings)}, or :s for seconds"
    if longest > _LONGEST_SECONDS:
        raise api.InvalidSpec(text)
    table.left_out.note(text)
