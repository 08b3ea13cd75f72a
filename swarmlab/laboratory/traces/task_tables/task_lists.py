"""Completes the lists of tasks and machines of scheduling studies, which lack arrivals, sizes or names."""

import re
from collections.abc import Sequence
from itertools import compress

from swarmlab import api
from swarmlab.laboratory.traces.job_logs.job_columns import has_jobs
from swarmlab.laboratory.traces.notes import NoteCode
from swarmlab.laboratory.traces.tables.cells import EMPTY, MIN_BYTES, is_endless
from swarmlab.laboratory.traces.tables.column_names import (
    LENGTHS,
    MACHINE_NAMES,
    TASK_NAMES,
    ColumnNames,
    find_upper_bound,
    squeeze,
)
from swarmlab.laboratory.traces.tables.completeness import ends_with_sum, find_totals
from swarmlab.laboratory.traces.tables.table_layout import NUMERIC
from swarmlab.laboratory.traces.tables.tables import TextTable
from swarmlab.laboratory.traces.task_tables.task_table import SIZES
from swarmlab.laboratory.traces.trace import LONGEST

#: Headers, without signs between their words, of columns that number the rows.
ROW_ID = re.compile(r"(task|job|cloudlet|process|p|node|vm|machine|host)?(id|no|nr|number|index)|task|unnamed0")
#: Parts of headers that may be those of run times.
_WORK = "durat|burst|exec|runt|proc.*time|length|instr|cycle|wcet|cost|work|comput|mips|flop"
#: Those of them that hardly mean anything else.
_RUN_TIME = "durat|exec.*time|run.?time|proc.*time|wcet"
#: Parts of headers that are those of neither run times nor speeds.
_OTHER_MEANING = re.compile(
    "deadline|priorit|period|weight|slack|wait|turnaround|response|price|energy|memory|bandwidth|network|worker"
    "|queue.?len|executor|input|output|(^|[^a-z])(id|due|duedate|ddl|type|class|file|filesize|batch|ram|bw)($|[^a-z])"
)
_ARRIVAL = re.compile(r"arriv|submi|releas|creat|generat|timestamp|^(at|t|time|date|datetime)$")
_CPUS, _SPEEDS = "cpu|core|proc", "mips|speed|rate|hz|flop|capacity"
_MACHINE_COLUMNS = {"gpu": "gpu", "memory": "mem|ram", "count": "^(n|num)_?(node|machine|vm|host|server)"}
_CPU_DEMAND = re.compile("(cpu|core)s?(required|needed)")
_NO_MATRIX = "a task has one run time, so a matrix with one for each machine or stage cannot be simulated"
#: A first number that is at least this, and counts the others, is no coincidence.
_MIN_COUNT = 10
#: The columns that mark a table as a trace. Lists have classes of tasks, too, so those count as unknown columns.
_TRACE_COLUMNS = TASK_NAMES.keys() - {"class", "task_labels"}


def complete_tasks(table: TextTable) -> bool:
    """Add the arrivals and sizes that a table lacks, with a remark about each. Return whether it is a list.

    Raises:
        InvalidSpec: A column or a unit is ambiguous. The message has the settings for all of them.
    """
    if not len(table):
        return False
    has_sizes = any(size in table for size in (*SIZES, "gpu"))
    lacks_cpus = not any(size in table for size in ("cpus", "gpu", "generic"))
    is_list = _is_list(table, has_sizes=has_sizes)
    questions = _ask_memory_unit(table)
    if questions and not is_list and max(_read_numbers(table, "memory")) < 1:
        table.remark(f"the memory has no unit and is below one byte, so it is 0; name one, as in ?{min(questions)}")
        questions = {}
    questions |= _ask_bounds(table)
    if is_list:
        table.leave_out(find_totals(table), "totals")
        questions = _ask_run_time(table, has_sizes=has_sizes) | questions
        questions |= _ask_arrival(table, list(questions))
        demands = [column for column in _find_spare_columns(table) if _CPU_DEMAND.match(squeeze(column))]
        if lacks_cpus and demands:
            questions[f"cpus={table.name_column(demands[0])}"] = f"{demands[0]} may be the CPUs (cpus==1: it is not)"
        elif questions and has_sizes and lacks_cpus:
            questions["cpus==1"] = "no column has CPUs"
        table.drop_unreadable("priority", lambda cell, _: int(re.sub(r"\.0*$", "", cell)), "whole numbers")
        is_log = has_sizes and "arrival" in table
        if "job" in table and table.settings.join is None and not is_log:
            table.settings = table.settings._replace(join=False)
    _refuse(table, questions or _ask_time_unit(table))
    _describe_run_times(table, is_list=is_list)
    _describe_time_units(table)
    _describe_sum(table, "lifetime")
    if "arrival" not in table:
        _fill(table, "arrival", "0", "all tasks arrive at 0")
    if lacks_cpus and is_list:
        _fill(table, "cpus", "1", "each task takes one CPU")
    elif lacks_cpus and "lifetime" in table and not all(table.peek("service")):
        also = "" if has_sizes or has_jobs(table) else ", or use a queue or --plugin speed"
        table.remark(f"no column cpus, so the tasks reserve no CPU; to give each task one CPU, add ?cpus==1{also}")
    return is_list


def complete_machines(table: TextTable) -> bool:
    """Add the sizes that a table of machines lacks. Remarks, returns and raises as `complete_tasks`."""
    columns = ColumnNames(MACHINE_NAMES, table.settings.columns)(list(table.headers.values()))
    is_list = not {"name", "cpus", "memory"}.issubset(columns)
    questions = _ask_memory_unit(table)
    if "cpus" not in table and "speed" not in table:
        guess, choices = _propose_column(table, f"{_SPEEDS}|{_CPUS}")
        column = "cpus" if re.search(_CPUS, guess) and not re.search(_SPEEDS, guess) else "speed"
        questions[f"{column}={guess}"] = f"no column cpus or speed{choices}"
        questions |= _ask_machine_columns(table)
    if is_list:
        table.leave_out(find_totals(table), "totals")
        questions |= _ask_machine_names(table)
    _refuse(table, questions)
    if "name" not in table:
        _describe_sum(table, "speed" if "speed" in table else "cpus")
        table.remark("no column name, so the machines are numbered")
    if "cpus" not in table:
        _fill(table, "cpus", "1", "each machine has one CPU")
    if "memory" not in table:
        _fill(table, "memory", "1TiB", "each machine has 1TiB")
    return is_list


def leave_out_count(table: TextTable, column: str) -> None:
    """In a file with one number on each line, leave out a first or second one that counts the others."""
    for place, cell in enumerate(table.peek(column)[:2], 1):
        if cell == str(len(table) - place) and int(cell) >= _MIN_COUNT:
            why = f"since {cell} counts the rows below it (?{column}=1 reads all)"
            table.leave_out([row < place for row in range(len(table))], why)
            return


def _is_list(table: TextTable, *, has_sizes: bool) -> bool:
    """Return whether a table needs defaults. With arrivals, and only columns of traces, tasks may have no size."""
    columns = ColumnNames(TASK_NAMES, table.settings.columns)(list(table.headers.values()))
    has_run_times = "lifetime" in table and "lifetime" in table.headers
    if "arrival" not in columns or (has_run_times and "lifetime" not in columns):
        return True
    known = {*_TRACE_COLUMNS, "", "batch", "service", "constraints", "max_replicas", "labels"}
    if "dependencies" in table:
        known |= {"id", "task_id", "task"}
    return not has_sizes and not known.issuperset(columns)


def _fill(table: TextTable, column: str, cell: str, effect: str) -> None:
    table.add_column(column, [cell] * len(table))
    table.remark(f"no column {column}, so {effect}")


def _describe_sum(table: TextTable, column: str) -> None:
    """Say if the last row has an empty cell, and the sum of the others. That may be a coincidence, so it stays."""
    if not any(not cells[-1] and all(cells[:-1]) for cells in map(table.peek, table.headers) if len(cells) > 2):
        return
    if "arrival" in table and not table.peek("arrival")[-1]:
        return  # The row is left out.
    if table.good[-1] and ends_with_sum(table, column):
        table.remark(f"line {table.lines[-1]} has an empty cell, and the sum of the others; delete it if it is a total")


def _refuse(table: TextTable, questions: dict[str, str]) -> None:
    """Raise InvalidSpec if there is any {likely setting: why it is needed}."""
    if questions:
        seen = ", ".join(table.titles.values())[:200]
        step = "Check this mapping and use it"
        if any(setting.endswith("=COLUMN") for setting in questions):
            seen += ". COLUMN is a header, or a position from 1; map other columns, such as arrival or cpus, likewise"
            step = "Complete this mapping"
        if all(map(NUMERIC.fullmatch, filter(None, table.headers.values()))) and not table.settings.is_cluster:
            seen += f". If each cell is a task, write csv:{table.path}?lifetime=* in quotes"
        if re.fullmatch("[0-9]+,[0-9]+", ",".join(table.headers.values())):
            seen += ". If each line is one number with a decimal comma, add only ?decimal=comma"
        reasons = "; ".join(questions.values())
        raise api.InvalidSpec(f"{table.path}: {reasons}; seen: {seen}. {step}: {table.to_source(*questions)}")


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
        if column not in (*_TRACE_COLUMNS, "name", "batch", "max_replicas")
        and not column.endswith("(ignored)")
        and not ROW_ID.fullmatch(squeeze(header))
        and any(cell[:1].isdecimal() for cell in table.peek(column)[:10])
    ]


def _find_candidates(table: TextTable) -> list[str]:
    """Return the spare columns that may have run times or speeds."""
    row_numbers = [[str(first + row) for row in range(len(table))] for first in (0, 1)]
    return [
        column
        for column in _find_spare_columns(table)
        if not _OTHER_MEANING.search(column)
        and (column in ("t", "time") or not _ARRIVAL.search(squeeze(column)))
        and not (table.name_column(column) == "1" and table.peek(column) in row_numbers)
    ]


def _propose_column(table: TextTable, pattern: str) -> tuple[str, str]:
    """Return the only candidate with the pattern, or "COLUMN"; and a text that lists the choices."""
    names = [table.name_column(column) for column in _find_candidates(table)]
    likely = [name for name in names if re.search(pattern, name)]
    if names == ["2"] and len(table.headers) == 2:
        # The other column only names the rows.
        likely = names
    names = list(dict.fromkeys(likely + names))
    guess = likely[0] if len(likely) == 1 else "COLUMN"
    return guess, f"; possible columns: {', '.join(names[:20])}" if set(names) - {guess} else ""


def _find_series(table: TextTable, column: str) -> list[str]:
    """Return the other spare columns whose names differ only in a number, as p_1 does from p_0."""
    name = table.name_column(column)
    if name.isdecimal():
        return []
    pattern = re.sub("[0-9]+", "[0-9]+", name)
    others = map(table.name_column, _find_spare_columns(table))
    return [other for other in others if other != name and re.fullmatch(pattern, other)]


def _ask_bounds(table: TextTable) -> dict[str, str]:
    questions = {}
    for column in ("arrival", "lifetime"):
        header = table.headers.get(column, "")
        upper = find_upper_bound(header, table.headers.values())
        if upper and column not in table.settings.columns:
            questions[f"{column}=COLUMN"] = f"the {column} may be {header} or {upper}"
    return questions


def _ask_run_time(table: TextTable, *, has_sizes: bool) -> dict[str, str]:
    spare = _find_spare_columns(table)
    if "lifetime" not in table:
        has_ends = "end" in table and "arrival" in table
        if has_ends or (has_sizes and not spare and "end" not in table):
            return {}
        if rates := [column for column in spare if re.search("per(bit|byte)", squeeze(column))]:
            return {"lifetime=COLUMN": f"no column has run times: add one with the product of {rates[0]} and the size"}
        guess, choices = _propose_column(table, _WORK)
        if any(_find_series(table, column) for column in _find_candidates(table)[:1]):
            choices += f"; {_NO_MATRIX}"
        return {f"lifetime={guess}": f"no column has run times (lifetime==inf: endless){choices}"}
    if "lifetime" not in table.headers:
        return {}
    name = table.name_column("lifetime")
    lengths = [column for column in spare if squeeze(column) in LENGTHS]
    if lengths and "lifetime" not in table.settings.columns:
        return {f"lifetime={table.name_column(lengths[0])}": f"both {lengths[0]} and {name} may be the run time"}
    if squeeze(name) in LENGTHS and "end" in table.headers and "lifetime" not in table.settings.columns:
        end = table.name_column("end")
        return {f"ignore={end}": f"both {name} and {end} may give the run time (ignore={name}: {end} does)"}
    if not table.units["lifetime"][0] and max(_read_numbers(table, "lifetime"), default=0) * api.SECOND > LONGEST:
        return {f"lifetime={name}:us": "the run times are too long for seconds (us divides them by a million)"}
    return {}


def _ask_arrival(table: TextTable, taken: Sequence[str]) -> dict[str, str]:
    if "arrival" in table:
        return {}
    spare = map(table.name_column, _find_spare_columns(table))
    names = [name for name in spare if _ARRIVAL.search(squeeze(name))]
    if not names:
        return {}
    may_be_run_time = "lifetime=COLUMN" in taken and names[0] in _find_candidates(table)
    name = names[0] if len(names) == 1 and not may_be_run_time else "COLUMN"
    if "interarriv" in squeeze(name):
        return {"arrival==0": f"{name} is not read: add a column arrival with its running sum, or start at 0"}
    return {f"arrival={name}": f"{' or '.join(names)} may be the arrival (arrival==0: it is not)"}


def _ask_time_unit(table: TextTable) -> dict[str, str]:
    """Ask for a unit if seconds would lose the later rows. One stray value, or a few, are only invalid rows."""
    times = [column for column in ("arrival", "lifetime", "start", "end", "requested") if column in table.headers]
    plain = [column for column in times if not table.units[column][0]]
    arrivals = _read_numbers(table, "arrival") if "arrival" in plain else []
    late = sum(arrival * api.SECOND > LONGEST for arrival in arrivals)
    if not max(1, len(arrivals) / 10) < late < len(arrivals) - 1:
        return {}
    questions = {f"{column}={table.name_column(column)}:ms": f"{column} has no unit" for column in plain}
    return questions | {next(iter(questions)): "the arrivals are too large for seconds (ms, us and ns are units)"}


def _ask_memory_unit(table: TextTable) -> dict[str, str]:
    if "memory" not in table.headers or table.units["memory"][0]:
        return {}
    largest = max(_read_numbers(table, "memory"), default=0)
    if not 0 < largest < MIN_BYTES:
        return {}
    name = table.name_column("memory")
    unit = _guess_memory_unit(table, "memory")
    return {f"memory={name}:{unit}": f"the memory has no unit, and {unit} is a guess (ignore={name}: skip it)"}


def _guess_memory_unit(table: TextTable, column: str) -> str:
    is_cloudsim = "mips" in table.headers.get("speed", "")
    return "MB" if max(_read_numbers(table, column), default=0) > 256 or is_cloudsim else "GB"


def _ask_machine_columns(table: TextTable) -> dict[str, str]:
    questions = {}
    for column, pattern in _MACHINE_COLUMNS.items():
        found = [spare for spare in _find_spare_columns(table) if re.search(pattern, spare)]
        if found and column not in table:
            unit = f":{_guess_memory_unit(table, found[0])}" if column == "memory" else ""
            questions[f"{column}={table.name_column(found[0])}{unit}"] = f"{found[0]} may be the {column}"
    return questions


def _ask_machine_names(table: TextTable) -> dict[str, str]:
    """Ask before rows are lost because their names repeat."""
    names = list(compress(table.peek("name"), table.good))
    if "name" not in table.headers or "name" in table.settings.columns or len(set(names)) == len(names):
        return {}
    name = table.name_column("name")
    return {
        f"ignore={name}": f"{name} repeats, so it cannot name each row (name={name}&invalid=skip: skip the repeats)"
    }


def _describe_time_units(table: TextTable) -> None:
    """Say which columns of other programs are read as seconds."""
    names = {}
    for column in ("arrival", "lifetime"):
        header = squeeze(table.headers.get(column, column))
        if header in (column, *LENGTHS) or table.units[column][0]:
            continue
        # Larger numbers are Unix times, whose length decides the unit.
        if any(number * api.SECOND <= LONGEST for number in _read_numbers(table, column)):
            names[column] = table.name_column(column)
    if names:
        example = "&".join(f"{column}={name}:ms" for column, name in names.items())
        table.remark(f"times without a unit are read as seconds; for milliseconds, write ?{example}")


def _describe_run_times(table: TextTable, *, is_list: bool) -> None:
    """Say which tasks never end, and what a length means."""
    if "lifetime" not in table:
        if "end" not in table and (is_list or _find_spare_columns(table)):
            guess, choices = _propose_column(table, _WORK)
            step = f"add ?lifetime={guess} or ?lifetime==inf{choices}"
            # Beside a column that seems to have them, endless tasks are no basis for a verdict.
            is_likely = any(re.search(_RUN_TIME, column) for column in _find_candidates(table))
            report = table.left_out.doubt if is_likely and not all(table.peek("service")) else table.left_out.note
            report(f"{table.path}: no column has run times, so no task ends; {step}")
        return
    if "lifetime" in table.headers and (others := ",".join(_find_series(table, "lifetime"))):
        report = table.left_out.doubt if is_list else table.left_out.note
        report(f"{table.path}: {_NO_MATRIX}; to use only one column, add &ignore={others}")
    header = table.headers.get("lifetime", "lifetime")
    if squeeze(header) in LENGTHS and not table.units["lifetime"][0]:
        text = f"{header} is read as seconds; --plugin speed divides it by the speed of the machine"
        table.remark(text, NoteCode.WITHOUT_SPEEDS)
    elif squeeze(header) in ("burst", "cpuburst", "pi", "pj"):
        table.remark(f"{header} is read as the run time; if it means something else, add ?ignore={header}")
    if is_list and "end" not in table:
        missing = sum(cell.lower() in EMPTY or cell in ("-1", "-1.0") for cell in table.peek("lifetime"))
        if missing:
            table.left_out.doubt(f"{table.path}: tasks without a run time never end: {missing:,}; write a time, or inf")
