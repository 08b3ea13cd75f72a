"""Completes the lists of tasks and machines of scheduling studies, which lack arrivals, sizes or names."""

import re
from collections.abc import Sequence

from swarmlab import api
from swarmlab.laboratory.traces.cells import EMPTY, LEAST_BYTES, is_endless
from swarmlab.laboratory.traces.column_names import LENGTHS, TASK_NAMES, ColumnNames, squeeze
from swarmlab.laboratory.traces.notes import NoteCode
from swarmlab.laboratory.traces.tables import TextTable
from swarmlab.laboratory.traces.task_table import SIZES
from swarmlab.laboratory.traces.trace import LONGEST

#: Rows below a table that are no tasks or machines.
TOTALS = frozenset({"total", "totals", "sum", "average", "mean", "summe", "gesamt"})
#: Headers, without signs between their words, of columns that number the rows.
ROW_ID = re.compile(r"(task|job|cloudlet|process|p|node|vm|machine|host)?(id|no|nr|number|index)|task|unnamed0")
#: Parts of headers that may be those of run times, the likeliest first, and of arrivals.
_RUN_TIMES = ("durat|burst|exec|runt|proc.*time|length|instr|cycle", "work|comput|mips|flop", "size|time")
_ARRIVAL = re.compile(r"^(?!inter).*(arriv|submi|releas|creat|generat|timestamp)|^(at|t|time|date|datetime)$")
_CPUS, _SPEEDS = "cpu|core|proc", "mips|speed|rate|hz|flop"
#: A first number that is at least this, and counts the others, is no coincidence.
_LEAST_COUNT = 10


def complete_tasks(table: TextTable) -> None:
    """Add the arrivals and sizes that a table lacks, with a remark about each.

    Raises:
        InvalidSpec: A column or a unit is ambiguous. The message has the settings for all of them.
    """
    if not len(table):
        return
    has_sizes = any(size in table for size in (*SIZES, "gpu"))
    lacks_cpus = not any(size in table for size in ("cpus", "gpu", "generic"))
    is_list = _is_list(table, has_sizes=has_sizes)
    questions = _ask_memory_unit(table)
    if is_list:
        _leave_out_totals(table)
        questions = _ask_run_time(table, has_sizes=has_sizes) | questions
        questions |= _ask_arrival(table, list(questions))
        if questions and has_sizes and lacks_cpus:
            questions["cpus==1"] = "no column has CPUs"
        table.drop_unreadable("priority", lambda cell, _: int(re.sub(r"\.0*$", "", cell)), "whole numbers")
    _refuse(table, questions)
    _describe_run_times(table, is_list=is_list)
    if "arrival" not in table:
        _fill(table, "arrival", "0", "all tasks arrive at 0")
    if lacks_cpus and is_list:
        _fill(table, "cpus", "1", "each task takes one CPU")
    elif lacks_cpus and "lifetime" in table:
        table.remark("no column cpus, so tasks reserve none; ?cpus==1 gives each one CPU")


def complete_machines(table: TextTable) -> None:
    """Add the sizes that a table of machines lacks, with a remark about each. Raises as `complete_tasks`."""
    questions = _ask_memory_unit(table)
    if "cpus" not in table and "speed" not in table:
        guess = _guess_column(table, (_SPEEDS, _CPUS))
        column = "cpus" if re.search(_CPUS, guess) and not re.search(_SPEEDS, guess) else "speed"
        questions[f"{column}={guess}"] = "no column cpus or speed"
    _refuse(table, questions)
    if "name" not in table:
        _leave_out_totals(table)
        table.remark("no column name, so the machines are numbered")
    if "cpus" not in table:
        _fill(table, "cpus", "1", "each machine has one CPU")
    if "memory" not in table:
        _fill(table, "memory", "1TiB", "each machine has 1TiB")


def leave_out_count(table: TextTable, column: str) -> None:
    """In a file with one number on each line, leave out a first or second one that counts the others."""
    for place, cell in enumerate(table.peek(column)[:2], 1):
        if cell == str(len(table) - place) and int(cell) >= _LEAST_COUNT:
            why = f"since {cell} counts the rows below it (?{column}=1 reads all)"
            table.leave_out([row < place for row in range(len(table))], why)
            return


def _is_list(table: TextTable, *, has_sizes: bool) -> bool:
    """Return whether a table needs defaults. With arrivals, and only columns of traces, tasks may have no size."""
    columns = ColumnNames(TASK_NAMES, table.settings.columns)(list(table.headers.values()))
    if "arrival" not in columns or ("lifetime" in table.headers and "lifetime" not in columns):
        return True
    known = {*TASK_NAMES, "", "batch", "service", "constraints", "max_replicas", "labels"}
    if "dependencies" in table:
        known |= {"id", "task_id", "task"}
    return not has_sizes and not known.issuperset(columns)


def _fill(table: TextTable, column: str, cell: str, effect: str) -> None:
    table.add_column(column, [cell] * len(table))
    table.remark(f"no column {column}, so {effect}")


def _leave_out_totals(table: TextTable) -> None:
    first = table.peek(next(iter(table.headers)))
    table.leave_out([cell.lower().rstrip(":") in TOTALS for cell in first], "totals")


def _refuse(table: TextTable, questions: dict[str, str]) -> None:
    """Raise InvalidSpec if there is any {likely setting: why it is needed}."""
    if questions:
        seen = ", ".join(table.titles.values())[:200]
        if any(setting.endswith("=COLUMN") for setting in questions):
            seen += ". COLUMN is a header, or a position from 1; map other columns, such as arrival or cpus, likewise"
        raise api.InvalidSpec(
            f"{table.path}: {'; '.join(questions.values())}; seen: {seen}. "
            f"Check this mapping and use it: {table.to_source(*questions)}"
        )


def _read_numbers(table: TextTable, column: str) -> list[float]:
    """Return the different numbers of a column; nothing if any cell is something else."""
    try:
        return [float(table.plain(cell)) for cell in dict.fromkeys(table.peek(column)) if not is_endless(cell)]
    except ValueError:
        return []


def _find_spare_columns(table: TextTable) -> list[str]:
    """Return the columns of numbers or times that have no meaning yet."""
    return [
        column
        for column, header in table.unused_columns.items()
        if column not in (*TASK_NAMES, "name", "batch", "service", "max_replicas")
        and not column.endswith("(ignored)")
        and not ROW_ID.fullmatch(squeeze(header))
        and any(cell[:1].isdecimal() for cell in table.peek(column)[:10])
    ]


def _guess_column(table: TextTable, patterns: Sequence[str]) -> str:
    """Return the first spare column whose header has one of the patterns, or the only unsorted one, or "COLUMN"."""
    spare = _find_spare_columns(table)
    spare = [column for column in spare if not _ARRIVAL.search(squeeze(column))] or spare
    for pattern in patterns:
        for column in spare:
            if re.search(pattern, column):
                return table.name_column(column)
    if len(spare) > 1:
        # Numbers of rows and arrivals ascend.
        spare = [column for column in spare if (numbers := _read_numbers(table, column)) != sorted(numbers)]
    return table.name_column(spare[0]) if len(spare) == 1 else "COLUMN"


def _ask_run_time(table: TextTable, *, has_sizes: bool) -> dict[str, str]:
    spare = _find_spare_columns(table)
    if "lifetime" not in table:
        has_ends = "end" in table and "arrival" in table
        if has_ends or (has_sizes and not spare and "end" not in table):
            return {}
        return {f"lifetime={_guess_column(table, _RUN_TIMES)}": "no column has run times (lifetime==inf: endless)"}
    if "lifetime" not in table.headers:
        return {}
    name = table.name_column("lifetime")
    lengths = [column for column in spare if squeeze(column) in LENGTHS]
    if lengths and "lifetime" not in table.settings.columns:
        return {f"lifetime={table.name_column(lengths[0])}": f"both {lengths[0]} and {name} may be the run time"}
    if not table.units["lifetime"][0] and max(_read_numbers(table, "lifetime"), default=0) * api.SECOND > LONGEST:
        return {f"lifetime={name}:us": "the run times are too long for seconds (us divides them by a million)"}
    return {}


def _ask_arrival(table: TextTable, taken: Sequence[str]) -> dict[str, str]:
    if "arrival" not in table:
        for name in map(table.name_column, _find_spare_columns(table)):
            if _ARRIVAL.search(squeeze(name)) and f"lifetime={name}" not in taken:
                return {f"arrival={name}": f"{name} may be the arrival (arrival==0: it is not)"}
    return {}


def _ask_memory_unit(table: TextTable) -> dict[str, str]:
    if "memory" not in table.headers or table.units["memory"][0]:
        return {}
    largest = max(_read_numbers(table, "memory"), default=0)
    if not 0 < largest < LEAST_BYTES:
        return {}
    return {f"memory={table.name_column('memory')}:{'MB' if largest > 256 else 'GB'}": "the memory has no unit"}


def _describe_run_times(table: TextTable, *, is_list: bool) -> None:
    """Say which tasks never end, and what a length means."""
    if "lifetime" not in table:
        if "end" not in table and (is_list or _find_spare_columns(table)):
            guess = _guess_column(table, _RUN_TIMES)
            report = table.left_out.doubt if re.search(_RUN_TIMES[0], guess) else table.left_out.note
            report(f"{table.path}: no column has run times, so no task ends; add ?lifetime={guess} or ?lifetime==inf")
        return
    header = table.headers.get("lifetime", "lifetime")
    if squeeze(header) in LENGTHS and not table.units["lifetime"][0]:
        text = f"{header} is read as seconds; --plugin speed divides it by the speed of the machine"
        table.remark(text, NoteCode.WITHOUT_SPEEDS)
    if is_list and "end" not in table:
        missing = sum(cell.lower() in EMPTY or cell in ("-1", "-1.0") for cell in table.peek("lifetime"))
        if missing:
            table.left_out.doubt(f"{table.path}: tasks without a run time never end: {missing:,}; write a time, or inf")
