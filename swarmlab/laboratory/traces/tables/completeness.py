"""Refuses a user's table of which too much cannot be read, since a result would be about another input."""

import math
import re
from collections.abc import Sequence
from itertools import compress
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.laboratory.traces.tables.annotations import ONE_TABLE
from swarmlab.laboratory.traces.tables.column_names import TASK_NAMES, ColumnNames
from swarmlab.laboratory.traces.tables.tables import TextTable
from swarmlab.laboratory.traces.trace import LISTED_IN_NOTE, MAX_LOST, BadRow

#: A table with fewer rows must be read completely. A longer one is a log, which may lose `LONG_TABLE_LOSS` of its rows.
LONG_TABLE = 1000
LONG_TABLE_LOSS = 0.01
#: Labels of the rows below a table that are no tasks or machines.
TOTALS = frozenset({
    *("total", "totals", "sum", "average", "mean", "summe", "gesamt", "gesamtsumme", "gesamtergebnis", "insgesamt"),
    *("totale", "totaal", "totalt", "total général", "razem", "celkem", "összesen", "yhteensä", "toplam"),
    *("moyenne", "mittelwert", "durchschnitt", "promedio"),
    *("итого", "всего", "合計", "合计", "総計", "总计", "總計", "합계"),
})  # fmt: skip
#: Machines have such names, too, so these label a total only beside the sum of the CPUs.
_SUMS = frozenset({"somme", "suma", "summa", "soma", "somma", "som"})
#: Unlike `sum` or `mean`, this is not the name of a task in any row.
_TOTAL = re.compile(r"(grand |sub)?totals?( [a-z ]+)?:?( ?\(.*\):?| [0-9]+ [a-z]+)?", re.IGNORECASE)
#: A line of another form: a total such as `Total: 30 jobs`, the footer of a database, or a mark of the end.
_FOOTER = re.compile(
    rf"((grand |sub)?totals?|({'|'.join(sorted(TOTALS))}):)( .*|:.*)?|\(?[0-9]+ rows?\b[^,;|]*|eof|end|sep=.?",
    re.IGNORECASE,
)
#: A remark on the origin of a table, in a row without other cells.
_ORIGIN = re.compile(
    r"((last )?(updated|modified|created|generated|exported)|as of|source:|notes?:):? .*", re.IGNORECASE
)
#: Or a code fence of Markdown, or the Ctrl-Z with which DOS ends a file.
_RULE = re.compile(r"[-=+_: `\x1a]*")
#: `#N/A`, `#REF!` and `####` are cells that a spreadsheet could not compute or show.
_COMMENT = re.compile(r"(?!#(N/A|[A-Z/0]+[!?]|#+)$)(#|//).*", re.DOTALL)
#: The id of a step, in a row of `sacct` whose other cells are damaged.
_STEP = re.compile(r"[0-9_+]+\.\w+")
#: A task, machine or event has a cell in one of these columns.
_ROW_COLUMNS = frozenset({
    *("job", "jobid", "name", "service", "kind", "machine", "arrival", "at", "start", "end", "lifetime", "elapsed"),
    *("cpus", "memory", "gpu", "generic", "count", "speed"),
})  # fmt: skip
#: A job id, a time, or the error of a spreadsheet in its place.
_JOB_CELL = re.compile(r"[0-9][-0-9T:./_+\[\]%, ]*|#\S+")


def require_complete(table: TextTable, counts: NDArray[np.int64] | int = 1, *, is_csv: bool = True) -> None:
    """After `report`, raise InvalidSpec if more is lost than the table may lose, unless the user allows that.

    `counts` has the tasks or machines of each row; 0 if that is unknown.
    """
    _refuse_other_header(table)
    if table.left_out.rows:
        table.left_out.explain(table.path, _find_harmless_lines(table))
    settings, lost_rows = table.settings, list_lost_rows(table)
    losses = sorted([*lost_rows, *table.incomplete_rows], key=lambda row: (row.file, row.line))
    if settings.skips_invalid or not losses:
        return
    # The setting thin samples only the rows that have all their cells.
    lost = sum(settings.share if row.line in table.ragged_rows else 1 for row in losses)
    wanted = lost + int(table.good.sum()) - len(table.incomplete_rows)
    is_long = len(table) / settings.share + len(table.ragged_rows) >= LONG_TABLE
    weight = ""
    if is_long and lost <= LONG_TABLE_LOSS * wanted:
        is_lost = ~table.good & np.isin(table.lines, [row.line for row in lost_rows])
        further_copies = np.maximum(counts, 1) - 1
        all_lost = lost + int(np.sum(further_copies * is_lost))
        all_wanted = wanted + int(np.sum(further_copies * (is_lost | table.good)))
        if all_lost <= LONG_TABLE_LOSS * all_wanted:
            return
        weight = f", with a count of {math.ceil(all_lost):,} of {math.ceil(all_wanted):,}"
    limit = f", wanted: at most {100 * LONG_TABLE_LOSS:g} %" if is_long else ""
    text = f"{table.path}: {math.ceil(lost):,} of {math.ceil(wanted):,} rows cannot be read{weight}{limit}. "
    text += f"{_describe_rows(table, losses)}. {_describe_remedies(table)}"
    if is_csv and table.is_other_input(lost_rows):
        text += f". Even then, ab and evaluate refuse a table that loses over {100 * MAX_LOST:g} % of its rows"
    if not settings.is_inspected:
        raise api.InvalidSpec(text)
    table.left_out.note(f"a simulation refuses {text}")


def _refuse_other_header(table: TextTable) -> None:
    """Raise InvalidSpec if a joined export has other columns or another order, since its rows would be misread."""
    titles = {column: title for column, title in table.titles.items() if column in table}
    header = [title.lower() for title in titles.values()]
    for row in table.invalid_rows:
        cells = [table.peek(column)[row].lower() for column in titles]
        if cells != header and _is_header(cells, header):
            other = "another order of the columns" if sorted(cells) == sorted(header) else "other columns"
            raise api.InvalidSpec(f"{table.path}:{table.lines[row]}: a second header with {other}, {ONE_TABLE}")


def _is_header(cells: Sequence[str], first: Sequence[str]) -> bool:
    """Return whether a row has as many titles as the first header, one of which is known, and no numbers."""
    if cells.count("") > first.count("") or any(cell[:1].isdecimal() for cell in set(cells) - set(first)):
        return False
    if any(_COMMENT.fullmatch(cell) for cell in cells[:1] if cell not in first):
        return False
    return any(set(cells) & set(first)) or not TASK_NAMES.keys().isdisjoint(ColumnNames(TASK_NAMES)(cells))


def _describe_rows(table: TextTable, rows: Sequence[BadRow]) -> str:
    # A directory of logs has several files.
    listed = [f"Line {row.line}: {row.why}" if row.file == str(table.path) else str(row) for row in rows]
    more = [f"And {len(rows) - LISTED_IN_NOTE:,} more"] if len(rows) > LISTED_IN_NOTE else []
    return ". ".join([*listed[:LISTED_IN_NOTE], *more])


def _describe_remedies(table: TextTable) -> str:
    sign, headers = "&" if table.settings.text else "?", ",".join(table.flawed_headers)
    if not headers:
        return f"Correct the file, or add {sign}invalid=skip to go on without what cannot be read"
    return f"Correct the file, or add {sign}invalid=skip to go on without {headers}, and without other invalid rows"


def list_lost_rows(table: TextTable) -> list[BadRow]:
    """After `report`, return the invalid rows that may have been tasks, machines or events."""
    bad = [row for row in table.left_out.rows if table.path in (Path(row.file), Path(row.file).parent)]
    unwanted = compress(table.lines, table.is_unwanted.tolist())
    harmless = {*unwanted, *_find_harmless_lines(table)} if bad else set()
    return [row for row in bad if row.file != str(table.path) or row.line not in harmless]


def _find_harmless_lines(table: TextTable) -> dict[int, str]:
    """Return {line: what it is} for totals, comments, rules and further headers."""
    lines = dict.fromkeys(_find_lines_without_job(table), "no job, such as a shell prompt or a message")
    columns = [table.peek(column) for column in table.headers if column in table]
    invalid = {table.lines[row]: [cells[row] for cells in columns] for row in table.invalid_rows}
    titles = [title.lower() for column, title in table.titles.items() if column in table]
    names = [column for column in table.headers if column in table]
    # Jobs may have names such as #1.
    has_comments = not columns or not any(map(_COMMENT.fullmatch, compress(columns[0], table.good.tolist())))
    for line, cells in (invalid | table.ragged_rows).items():
        is_comment = has_comments and any(map(_COMMENT.fullmatch, cells[:1]))
        is_header = table.has_header and [cell.lower() for cell in cells] == titles
        is_origin = not any(cells[1:]) and any(map(_ORIGIN.fullmatch, cells[:1]))
        if is_header:
            lines[line] = "a repeated header"
        elif is_comment or is_origin or all(map(_RULE.fullmatch, cells)) or _is_remark(names, cells):
            lines[line] = "a remark or a rule"
    has_steps = next(iter(table.headers), "") == "jobid"
    for line, (first, *_) in table.ragged_rows.items():
        is_total = first.lower() in TOTALS and line > max(table.lines[-1:], default=0)
        if is_total or _FOOTER.fullmatch(first):
            lines[line] = "a total or a footer"
        elif has_steps and _STEP.fullmatch(first):
            lines[line] = "a step of a job"
    totals, arrivals = find_totals(table), table.peek("arrival")
    for row in table.invalid_rows:
        # A task may have the name of a total, but no total arrives.
        if not arrivals[row][:1].isdecimal() and (totals[row] or _is_sum(table, row)):
            lines[table.lines[row]] = "a total"
    return lines


def _is_remark(columns: Sequence[str], cells: Sequence[str]) -> bool:
    """Return whether a line has text only in spare columns."""
    return len(cells) >= len(columns) and _ROW_COLUMNS.isdisjoint(compress(columns, cells))


def _find_lines_without_job(table: TextTable) -> list[int]:
    """Return the lines of `sacct` output that have neither a job id nor a time, such as shell prompts and warnings."""
    ids = table.peek("jobid")
    if "jobid" not in table or not all(job[:1].isdecimal() for job in compress(ids, table.good.tolist())):
        return []
    columns = ids, *map(table.peek, ("arrival", "start", "end"))
    invalid = {table.lines[row]: [cells[row] for cells in columns] for row in table.invalid_rows}
    rows = (invalid | table.ragged_rows).items()
    return [line for line, cells in rows if not any(map(_JOB_CELL.fullmatch, cells))]


def find_totals(table: TextTable) -> list[bool]:
    """Return for each row whether a label in its first two cells makes it a total."""
    columns = [table.peek(column) for column in list(table.headers)[:2]]
    rows = list(zip(*columns, strict=True))
    totals = [any(map(_TOTAL.fullmatch, row)) for row in rows]
    for place in reversed(range(len(rows))):
        label = next(filter(None, rows[place]), "")
        word = label.lower().rstrip(":")
        totals[place] |= word in TOTALS or (word in _SUMS and _is_last_sum(table, table.peek("cpus")[: place + 1]))
        if not totals[place]:
            break
    return totals


def _is_sum(table: TextTable, row: int) -> bool:
    """Return whether a row is a total with any label, or none: it has the sums of the valid rows above it."""
    label = next(iter(table.headers))
    if table.peek(label)[row] and not _lacks_arrival(table, label, row):
        return False
    first = row
    while first and table.good[first - 1]:
        first -= 1
    columns = [table.peek(column)[first : row + 1] for column in ("cpus", "lifetime") if column in table]
    return row - first > 1 and any(_is_last_sum(table, cells) for cells in columns)


def _lacks_arrival(table: TextTable, label: str, row: int) -> bool:
    """Return whether the arrival of a row is empty, or its column is the one with the labels of totals."""
    if "arrival" not in table:
        return False
    arrival = table.peek("arrival")[row]
    return not arrival or (label == "arrival" and arrival[0].isalpha())


def ends_with_sum(table: TextTable, column: str) -> bool:
    """Return whether the last cell of a column is the sum of the others."""
    return _is_last_sum(table, table.peek(column))


def _is_last_sum(table: TextTable, cells: Sequence[str]) -> bool:
    try:
        *others, last = (float(table.plain(cell)) for cell in cells)
    except ValueError:  # Only plain numbers are compared.
        return False
    return math.isclose(sum(others), last)
