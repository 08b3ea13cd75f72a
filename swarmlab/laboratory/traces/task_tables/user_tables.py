"""Decides whether a user's table has tasks, machines or events, and finds its columns."""

import re
from collections.abc import Mapping, Sequence
from itertools import combinations
from pathlib import Path

from swarmlab import api
from swarmlab.laboratory.traces.files.text_files import read_text
from swarmlab.laboratory.traces.tables.column_names import (
    MACHINE_LIST_NAMES,
    MACHINE_NAMES,
    NO_SETTINGS,
    TASK_LIST_NAMES,
    TASK_NAMES,
    ChosenColumn,
    ColumnNames,
    TableSettings,
    find_upper_bound,
    squeeze,
)
from swarmlab.laboratory.traces.tables.local_notation import rewrite_cells, use_unit_row
from swarmlab.laboratory.traces.tables.table_layout import NUMERIC, TableLayout, find_layout, split_line
from swarmlab.laboratory.traces.tables.tables import START, TextTable, has_columns, read_table
from swarmlab.laboratory.traces.task_tables.task_lists import ROW_ID, leave_out_count
from swarmlab.laboratory.traces.trace import SkippedRows

TASK_FILE, MACHINE_FILE, EVENT_FILE = "tasks.csv", "machines.csv", "events.csv"
#: The columns that identify each file. A table of tasks or machines without them is a list.
NEEDED = {TASK_FILE: ("arrival",), MACHINE_FILE: ("name", "cpus", "memory"), EVENT_FILE: ("at", "machine", "event")}
_NAMES = {TASK_FILE: TASK_NAMES, MACHINE_FILE: MACHINE_NAMES, EVENT_FILE: {}}
_LIST_NAMES = {TASK_FILE: TASK_LIST_NAMES, MACHINE_FILE: MACHINE_LIST_NAMES, EVENT_FILE: {}}
#: Columns whose equal values keep rows together.
_KEYS = ("job", "batch")
_SIZES = ("cpus", "memory", "gpu", "generic")
_TASK_IDS = {"task": ("taskid", "taskname", "job", "jobid", "cloudlet", "cloudletid")}
_PROCESS_ID = re.compile("pid|(process|task|job)(id|no|name)?")
_MACHINE_IDS = {"machine": MACHINE_LIST_NAMES["name"]}


def detect_table(start: str) -> str:
    """Return which of the files begins with this text, according to `NEEDED`; empty if none does."""
    return next((name for name, wanted in NEEDED.items() if has_columns(start, wanted, ColumnNames(_NAMES[name]))), "")


def is_list(start: str) -> bool:
    """Return whether a file that begins with this text may be a list of tasks or machines."""
    return _find_layout(start) is not None or has_run_times(start) or _has(start, "speed", MACHINE_LIST_NAMES)


def has_run_times(start: str) -> bool:
    """Return whether a table that begins with this text has a column of run times or lengths."""
    return _has(start, "lifetime", TASK_LIST_NAMES)


def choose_table(path: Path, settings: TableSettings) -> str:
    """Return which of the files a single table is."""
    start, chosen = read_text(path, START), {*settings.columns, *settings.constants}
    if chosen & {"arrival", "lifetime"}:
        return TASK_FILE
    found = detect_table(start)
    if _has_all(start, NEEDED[MACHINE_FILE], ColumnNames(MACHINE_NAMES, settings.columns)):
        if settings.is_cluster:
            return MACHINE_FILE
        found = found or MACHINE_FILE
    if found == MACHINE_FILE and has_run_times(start):
        # The `runtime` of a machine is a name such as containerd.
        cells = read_user_table(path, TASK_FILE, settings, SkippedRows()).peek("lifetime")
        return TASK_FILE if any(cell[:1].isdecimal() for cell in cells) else MACHINE_FILE
    if found:
        return found
    if chosen & {"name", "speed"}:
        return MACHINE_FILE
    if has_run_times(start) or _has(start, "task", _TASK_IDS):
        return TASK_FILE
    has_machines = _has(start, "speed", MACHINE_LIST_NAMES) or _has(start, "machine", _MACHINE_IDS)
    return MACHINE_FILE if settings.is_cluster or has_machines else TASK_FILE


def read_user_table(path: Path, name: str, settings: TableSettings, left_out: SkippedRows) -> TextTable:
    """Read a table as the file `name`. Raises as `read_table`, and InvalidSpec for ambiguous cells or settings."""
    if settings.columns.get("lifetime", ChosenColumn("")).header == "*":
        return _read_grid(path, settings, left_out)
    start = read_text(path, START)
    names = ColumnNames(_NAMES[name], settings.columns, settings.ignored)
    has_needed = name == EVENT_FILE or has_columns(start, NEEDED[name], names)
    has_needed |= settings.columns.keys() >= set(NEEDED[name])
    layout = None if has_needed else _find_layout(start, settings)
    # Further names must not change the meaning of a complete table.
    if has_needed and name == MACHINE_FILE:
        names = ColumnNames({**MACHINE_LIST_NAMES, **MACHINE_NAMES}, settings.columns, settings.ignored)
    elif not _is_complete(start, names):
        names = ColumnNames(_LIST_NAMES[name], settings.columns, settings.ignored)
    only = ""
    if layout and len(layout.first_row) == 1 and not _is_header(layout.first_row, settings) and not settings.columns:
        only = "lifetime" if name == TASK_FILE else "speed"
        names = ColumnNames(chosen={only: ChosenColumn("1")})
    table = read_table(
        path,
        NEEDED[name] if has_needed else (),
        settings if name == TASK_FILE else settings._replace(share=1.0),
        left_out,
        rename=names,
        numbered=not layout.has_header if layout else names.by_number,
        keys=_KEYS,
        layout=layout,
    )
    for column, header in table.headers.items():
        is_bound = find_upper_bound(header, table.headers.values())
        table.units[column] = names.unit(column, "" if is_bound else header)
    table.is_public = False
    _remove_remarks(table)
    use_unit_row(table)
    if has_needed or detect_table(start):
        _drop_namesakes(table)
    if layout:
        _refuse_second_table(table)
        if not layout.has_header:
            _refuse_sections(table, " ".join(start.splitlines()[: layout.title_lines]))
        if layout.title_lines:
            table.remark(f"the table begins in line {layout.title_lines + 1}; the lines above it are not read")
    if only:
        table.remark(f"each number is read as {'a run time' if name == TASK_FILE else 'a speed'}")
        leave_out_count(table, only)
    _refuse_ids_as_amounts(table)
    rewrite_cells(table, may_guess=has_needed)
    return table


def _read_grid(path: Path, settings: TableSettings, left_out: SkippedRows) -> TextTable:
    """Read a file in which each cell is a run time."""
    layout = _find_layout(read_text(path, START), settings)
    if layout is None or settings.share < 1:
        raise api.InvalidSpec(f"{path}: lifetime=* needs rows of numbers, and no setting thin")
    above = layout.title_lines + layout.has_header
    cells, lines = [], []
    for line, text in enumerate(read_text(path).splitlines()[above:], above + 1):
        for cell in filter(None, split_line(text, layout.delimiter)):
            cells.append(cell)
            lines.append(line)
    table = TextTable(path, {"lifetime": cells}, lines, left_out, settings)
    table.units["lifetime"] = settings.columns["lifetime"].unit, ""
    rewrite_cells(table, may_guess=False)
    return table


def _remove_remarks(table: TextTable) -> None:
    """Remove the rows that have text only in columns without a header. In a list, they would be endless tasks."""
    spare = [column for column, header in table.headers.items() if not header]
    named = [column for column, header in table.headers.items() if header]
    if not table.has_header or table.settings.columns:  # A setting may name such a column by its number.
        return
    remarked = {row for column in spare for row, cell in enumerate(table.peek(column)) if cell}
    if rows := {row for row in remarked if not any(table.peek(column)[row] for column in named)}:
        table.remark(
            f"rows left out: {len(rows):,}, remarks in a spare column; the first in line {table.lines[min(rows)]}"
        )
        table.remove_rows(rows)


def _is_complete(start: str, names: ColumnNames) -> bool:
    """Return whether a table has arrivals, sizes, and either run times or services."""
    others = ("lifetime", "end", "service")
    return any(has_columns(start, ("arrival", other, size), names) for other in others for size in _SIZES)


def _drop_namesakes(table: TextTable) -> None:
    """In a trace or inventory with sizes, drop the columns that share only their names with those of task lists."""
    columns = ColumnNames(TASK_NAMES, table.settings.columns)(list(table.headers.values()))
    if set(_SIZES).isdisjoint(columns):
        return
    has_processes = any(_PROCESS_ID.fullmatch(squeeze(header)) for header in table.headers.values())
    for column in ("lifetime", "cpus"):
        if column in table and column not in columns:
            name = table.name_column(column)
            # Beside a reservation, a burst is an amount of CPUs, except in a textbook's table of processes.
            is_amount = squeeze(name) in ("burst", "cpuburst") and "cpus" in columns and not has_processes
            if is_amount or not any(map(NUMERIC.match, table.peek(column))):
                table.drop_column(column, f"the tasks have no {column} unless you add ?{column}={name}")


def _refuse_second_table(table: TextTable) -> None:
    """Raise InvalidSpec if a row is another header, since the rows below it mean something else."""
    for line, *row in zip(table.lines, *map(table.peek, table.headers), strict=True):
        if any(map(NUMERIC.match, row)) or row == list(table.titles.values()):
            continue
        if _is_header(row, NO_SETTINGS):
            raise api.InvalidSpec(f"{table.path}:{line}: a second header, wanted: one table in each file")


def _refuse_sections(table: TextTable, title: str) -> None:
    """Raise InvalidSpec if rows without a header seem to belong to several tables."""
    wanted = "wanted: one table in each file; remove the other lines, or add a header if it is one table"
    last = max(table.lines, default=0)
    others = [row.line for row in table.left_out.rows if row.file == str(table.path)]
    # A single last line is often a mark such as EOF.
    if len(others) > 1 or min(others, default=last) < last:
        raise api.InvalidSpec(f"{table.path}:{others[0]}: a line of another form ends the table, {wanted}")
    counts = [int(word) for word in re.findall("[0-9]{1,9}", title)[:10]]
    for first, second in combinations(counts, 2):
        if first + second == len(table) and len(table) not in counts:
            raise api.InvalidSpec(f"{table.path}: the first lines count {first} and {second} rows, {wanted}")


def _refuse_ids_as_amounts(table: TextTable) -> None:
    """Raise InvalidSpec if a setting such as `cpus=1` was meant as a value, since that column is something else."""
    for column in ("cpus", "memory", "gpu", "count", "speed"):
        number = table.settings.columns.get(column, ChosenColumn("")).header
        if not number.isdecimal() or column not in table:
            continue
        header = table.headers[column]
        [usual] = ColumnNames(TASK_LIST_NAMES)([header])
        if ROW_ID.fullmatch(squeeze(header)) or usual in ("arrival", "lifetime", "job", "kind"):
            raise api.InvalidSpec(
                f"{table.path}: {column}={number} means column {number}, which is {header}; "
                f"write {column}=={number} for the value {number} in each row, or {column}={header} for that column"
            )


def _find_layout(start: str, settings: TableSettings = NO_SETTINGS) -> TableLayout | None:
    has_decimal_comma = settings.options.get("decimal") == "comma"
    return find_layout(start, lambda row: _is_header(row, settings), has_decimal_comma=has_decimal_comma)


def _is_header(row: Sequence[str], settings: TableSettings) -> bool:
    by_name = {name: column for name, column in settings.columns.items() if not column.header.isdecimal()}
    known = {name: TASK_LIST_NAMES[name] for name in ("arrival", "lifetime", "cpus", "memory")}
    known["speed"] = MACHINE_LIST_NAMES["speed"]
    return not {*known, *by_name}.isdisjoint(ColumnNames(known, by_name)(row))


def _has(start: str, column: str, known: Mapping[str, Sequence[str]]) -> bool:
    return _has_all(start, (column,), ColumnNames(known))


def _has_all(start: str, columns: Sequence[str], names: ColumnNames) -> bool:
    layout = _find_layout(start)
    return set(columns) <= set(names(layout.first_row)) if layout else has_columns(start, columns, names)
