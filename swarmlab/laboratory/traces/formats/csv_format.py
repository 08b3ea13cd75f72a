"""CSV format for traces from spreadsheets: tasks, machines and machine events.

A folder has one or more of `tasks.csv`, `machines.csv`, `events.csv` and `usage.csv`; docs/reference/trace-formats.md
lists the columns, and `column_names.py` other usual names of them. "|" separates constraints or labels.
"""

import io
import math
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import compress
from pathlib import Path

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.file_presence import may_be_file
from swarmlab.laboratory.traces.files.csv_cells import write_csv_rows
from swarmlab.laboratory.traces.files.directories import list_directory
from swarmlab.laboratory.traces.files.text_files import find_file
from swarmlab.laboratory.traces.files.trace_files import write_trace_directory, write_trace_file
from swarmlab.laboratory.traces.formats.detection import TraceReader
from swarmlab.laboratory.traces.formats.usage_format import to_usage_rows, with_usage_beside
from swarmlab.laboratory.traces.job_logs.detail_columns import DETAIL_COLUMNS, detail_cells
from swarmlab.laboratory.traces.job_logs.elastic_jobs import SIZE_COLUMNS
from swarmlab.laboratory.traces.job_logs.job_columns import JOB_COLUMNS, leave_out_exported_steps
from swarmlab.laboratory.traces.nodes.machines import MAX_MACHINES, name_machines
from swarmlab.laboratory.traces.nodes.start_nodes import ROLE
from swarmlab.laboratory.traces.notes import NoteCode
from swarmlab.laboratory.traces.steps.task_jobs import with_known_run_times
from swarmlab.laboratory.traces.tables.cells import (
    EMPTY,
    MIN_BYTES,
    parse_cpu,
    parse_devices,
    parse_instant,
    parse_size,
)
from swarmlab.laboratory.traces.tables.column_names import TASK_NAMES, TableSettings, squeeze
from swarmlab.laboratory.traces.tables.completeness import TOTALS, find_totals, list_lost_rows, require_complete
from swarmlab.laboratory.traces.tables.tables import TextTable
from swarmlab.laboratory.traces.task_tables.task_lists import complete_machines, complete_tasks
from swarmlab.laboratory.traces.task_tables.task_table import (
    HELD,
    SIZES,
    TIME_WANTED,
    find_empty_counts,
    read_labels,
    read_sizes,
    read_tasks,
)
from swarmlab.laboratory.traces.task_tables.user_tables import NEEDED, choose_table, detect_table, read_user_table
from swarmlab.laboratory.traces.trace import (
    ENDLESS,
    NO_JOB,
    MachineEvent,
    SkippedRows,
    Trace,
    TraceJob,
    TraceMachine,
    deduplicate_names,
    machine_trace,
    with_doubt,
)
from swarmlab.laboratory.traces.usage.samples import USAGE_COLUMNS

TASKS = ("arrival", "lifetime", "batch", "service", "kind", *SIZES, "constraints", "max_replicas", "labels")
MACHINES = ("name", *SIZES, "labels")
EVENTS = ("at", "machine", "event", *SIZES)
USAGE = "usage.csv"
_ROLE_COLUMNS = ("role", "node.role", "node_role", "swarm_role")
#: {cell of such a column: the role in a swarm}
_ROLES = {"worker": "worker"} | dict.fromkeys(("manager", "leader", "master", "control-plane"), "manager")
#: Columns that a user may name, in `csv:FILE?COLUMN=HEADER`.
CHOICES = tuple(dict.fromkeys((*TASKS, *TASK_NAMES, *MACHINES, "speed")))
#: {size: its words in headers such as `mem_alloc_gb` and `req_cpus`, and its parser}
_SIZE_WORDS = {
    "cpus": ("cpus?|cores|procs|processors", parse_cpu),
    "memory": ("mem|memory", parse_size),
    "gpu": ("gpus?", parse_devices),
}


def read_csv(path: Path, settings: TableSettings) -> Trace:
    """Read a folder with these files, or a single file."""
    left_out = SkippedRows()
    chosen = settings.columns
    if path.is_dir():
        found = {name: find_file(path, name, name.replace(".csv", ".jsonl")) for name in NEEDED}
        files = {name: file for name, file in found.items() if file is not None}
        if not files:
            raise api.NotFound(f"{path}: no {' or '.join(NEEDED)}")
    else:
        files = {choose_table(path, settings): path}
    tables = {name: read_user_table(file, name, settings, left_out) for name, file in files.items()}
    first = next(iter(tables.values()))
    for column, cell in settings.constants.items():
        first.add_column(column, [cell] * len(first))
    missing = [column.header for name, column in chosen.items() if not any(name in table for table in tables.values())]
    headers = {squeeze(header) for table in tables.values() for header in table.headers.values()}
    missing += [header or "''" for header in settings.ignored if squeeze(header) not in headers]
    if missing:
        hint = f"; COLUMN=={missing[0]} gives each row that value" if missing[0][:1].isdecimal() else ""
        seen = ", ".join(header for table in tables.values() for header in table.headers.values())
        raise api.InvalidSpec(f"{path}: no column {missing[0]}; seen: {seen[:200]}{hint}")
    if "tasks.csv" not in tables:
        if settings.split or settings.share < 1:
            raise api.InvalidSpec(
                f"{path}?{settings.text}: the settings per and thin are for tasks, and this table has machines"
            )
        if settings.join is not None:
            raise api.InvalidSpec(f"{path}?{settings.text}: the setting join is for jobs, and this table has machines")
        first.skip_chosen()
    machines = _machines(tables["machines.csv"]) if "machines.csv" in tables else []
    events = _events(tables["events.csv"], machines) if "events.csv" in tables else []
    if "tasks.csv" in tables:
        leave_out_exported_steps(tables["tasks.csv"])
        _use_allocated(tables["tasks.csv"])
        is_list = complete_tasks(tables["tasks.csv"])
        trace = read_tasks(path, "csv", tables["tasks.csv"], machines=machines, events=events)
        if is_list:
            trace = with_known_run_times(trace)
    else:
        trace = machine_trace(path.stem, "csv", path, machines, left_out, events)
    for table in tables.values():
        table.doubt_skipped(list_lost_rows(table))
    for doubt in left_out.about().get("doubts", ()):
        if doubt not in trace.about.get("doubts", ()):
            trace = with_doubt(trace, doubt)
    if path.is_dir() and (tasks := tables.get("tasks.csv")):
        others = [file for file in list_directory(path) if may_be_file(file) and file not in files.values()]
        return with_usage_beside(trace, others, [*tasks.peek("service"), *tasks.peek("kind")])
    return trace


def _use_allocated(table: TextTable) -> None:
    """Take each size from a column of what jobs held, and a missing one from a column of what they requested.

    Such a column stays unused if the user has named another, or if its cells mean something else.
    """
    for size, (words, parse) in _SIZE_WORDS.items():
        if size in table.settings.columns:
            continue
        if size not in table and (request := _find_amounts(table, "req(?:uested)?", words, parse)):
            table.add_column(size, table.texts(request[0]), request[1])
            table.origins[size] = request[0]
            table.remark(f"{request[0]} is read as {size}")
        if allocation := _find_amounts(table, "alloc(?:ated)?", words, parse):
            column, unit = allocation
            held = table.texts(column)
            table.add_column(HELD + size, held, unit)
            table.origins[HELD + size] = column
            rest = [cell if own.lower() in EMPTY else "" for cell, own in zip(table.texts(size), held, strict=True)]
            table.add_column(size, rest, *table.units.get(size, ("", "")))
            if size in table.headers:
                table.remark(f"{table.headers[column]} is used instead of {table.headers[size]}, where it has a value")
            else:
                table.remark(f"{column} is read as {size}")
    # In Slurm's database, `req_nodes` has names.
    if "node_count" not in table and (request := _find_amounts(table, "req", "nodes", parse_devices)):
        table.add_column("node_count", table.texts(request[0]))
        table.remark(f"{request[0]} is read as node_count")


def _find_amounts(table: TextTable, verb: str, words: str, parse: Callable[[str, str], int]) -> tuple[str, str] | None:
    """Return the first unused column that has amounts and a header of these patterns, and its unit."""
    pattern = re.compile(f"(?:num|n)?(?:{verb}(?:{words})|(?:{words}){verb})([kmgt]i?b|)")
    for column in table.unused_columns:
        if (name := pattern.fullmatch(squeeze(column))) and _accept_amounts(table, column, parse, name[1]):
            return column, name[1]
    return None


def _accept_amounts(table: TextTable, column: str, parse: Callable[[str, str], int], unit: str) -> bool:
    """Return whether a column has amounts. If so, skip the rows in which it has something else."""
    bad, filled = table.find_unreadable(column, lambda cell: parse(cell, unit))
    readable = set(compress(table.peek(column), table.good)) - bad.keys()
    if table.is_foreign(bad.total(), filled) or not any(parse(table.plain(cell), unit) for cell in readable):
        return False
    if bad:
        table.skip_cells(column, bad, "an amount, as in the other rows")
    return True


#: The files that `write_csv` replaces or deletes.
TABLE_FILES = (*NEEDED, USAGE)


def write_csv(trace: Trace, folder: Path) -> None:
    """Write a trace as CSV files into `folder`. Files without rows are not written."""
    found = _tables(trace)
    write_trace_directory(trace, folder, {name: found.get(name) for name in TABLE_FILES})


def write_table(trace: Trace, path: Path) -> None:
    """Write a trace that has only tasks or only machines as one CSV file, compressed as its suffix says.

    Raises:
        InvalidSpec: The trace needs several files.
    """
    found = _tables(trace)
    if len(found) != 1:
        raise api.InvalidSpec(
            f"{path}: {len(found)} tables ({', '.join(found)}), wanted: a directory, or a name that ends in .json"
        )
    [text] = found.values()
    write_trace_file(trace, path, text.encode())


def _tables(trace: Trace) -> dict[str, str]:
    """Return {file: its text} for the tables that have rows."""
    texts = {}
    job_columns = list(JOB_COLUMNS) if trace.jobs else []
    if any(job.recorded_wait is not None for job in trace.jobs):
        job_columns.append("recorded_wait")
    if any(job.max_size for job in trace.jobs):
        job_columns += SIZE_COLUMNS
    job_columns += sorted({column for job in trace.jobs for column in detail_cells(job)}, key=DETAIL_COLUMNS.index)
    task_columns, task_rows = (*TASKS, *job_columns), _task_rows(trace, job_columns)
    if any(kind.image for kind in trace.kinds):
        task_columns += ("image",)
        task_rows = ((*row, trace.kinds[kind].image) for row, kind in zip(task_rows, trace.kind.tolist(), strict=True))
    if any(trace.label_sets):
        task_columns += ("task_labels",)
        cells = [*map(_task_label_cell, trace.label_sets)]
        task_rows = ((*row, cells[code]) for row, code in zip(task_rows, trace.label_set.tolist(), strict=True))
    for name, columns, rows in (
        ("tasks.csv", task_columns, task_rows),
        ("machines.csv", MACHINES, _machine_rows(trace)),
        ("events.csv", EVENTS, _event_rows(trace)),
        (USAGE, USAGE_COLUMNS, to_usage_rows(trace)),
    ):
        found = list(rows)
        if found:
            file = io.StringIO(newline="")
            write_csv_rows(file, [columns, *found])
            texts[name] = file.getvalue()
    return texts


def _job_cells(job: TraceJob, columns: Sequence[str]) -> Sequence[object]:
    cells = {
        "job": job.name,
        "user": job.user,
        "queue": job.queue,
        "priority": job.priority or "",
        "requested": _seconds(job.requested) if job.requested else "",
        "recorded_wait": "" if job.recorded_wait is None else _seconds(job.recorded_wait),
        "min_size": job.min_size or "",
        "max_size": job.max_size or "",
        "resize_cost": _seconds(job.resize_cost) if job.resize_cost else "",
        **detail_cells(job),
    }
    return [cells.get(column, "") for column in columns]


def _task_rows(trace: Trace, job_columns: Sequence[str]) -> Iterable[Sequence[object]]:
    kinds = [
        (
            kind.name if kind.service else "",
            "" if kind.service else kind.name,
            *_size_cells(kind.resources),
            "|".join(kind.constraints),
            kind.max_replicas or "",
            _label_cell(kind.labels),
        )
        for kind in trace.kinds
    ]
    jobs = {number: _job_cells(job, job_columns) for number, job in enumerate(trace.jobs)}
    jobs[NO_JOB] = ("",) * len(job_columns)
    columns = (trace.at, trace.lifetime, trace.batch, trace.kind, trace.job)
    for at, lifetime, batch, kind, job in zip(*(column.tolist() for column in columns), strict=True):
        yield _seconds(at), "" if lifetime == ENDLESS else _seconds(lifetime), batch, *kinds[kind], *jobs[job]


def _machine_rows(trace: Trace) -> Iterable[Sequence[object]]:
    for machine in trace.machines:
        yield machine.name, *_size_cells(machine.resources), _label_cell(machine.labels)


def _event_rows(trace: Trace) -> Iterable[Sequence[object]]:
    for event in trace.events:
        sizes = _size_cells(event.resources) if event.resources else ("", "", "")
        yield _seconds(event.at), trace.machines[event.machine].name, event.event, *sizes


def _machines(table: TextTable) -> list[TraceMachine]:
    is_list = complete_machines(table)
    labels = [dict(pairs) for pairs in table.read("labels", read_labels, "LABEL=VALUE separated by |", ())]
    for own, speed in zip(labels, _read_speeds(table, is_list=is_list), strict=True):
        if speed:
            own.setdefault("speed", speed)
    for own, role in zip(labels, _read_roles(table), strict=True):
        if role:
            own.setdefault(ROLE, role)
    has_names = "name" in table
    names, sizes = table.names("name") if has_names else table.texts("name"), read_sizes(table)
    for row, (name, size, is_total) in enumerate(zip(names, sizes, find_totals(table), strict=True)):
        if is_total or name.lower() in TOTALS:
            table.skip_row(row, f"name is {name!r}, wanted: a machine")
            table.is_unwanted[row] = True
        for column, amount in (("cpus", size.nano_cpus), ("memory", size.memory_bytes)):
            if not amount:
                table.skip_row(row, f"{table.quote_cell(column, table.peek(column)[row])}, wanted: more than 0")
    counts = table.numbers("count", 1, MAX_MACHINES, empty=1, whole=True).astype(int) if is_list else 1
    if is_list:
        table.is_unwanted |= find_empty_counts(table)
    copies = counts * table.good
    columns = _read_further_columns(table)
    table.report()
    require_complete(table, counts)
    if copies.sum() > MAX_MACHINES:
        raise api.InvalidSpec(f"{table.path}: {copies.sum():,} machines, wanted: at most {MAX_MACHINES:,}")
    rows = [(row, number) for row, count in enumerate(copies) for number in range(1, count + 1)]
    if not has_names:
        numbered = name_machines([(sizes[row], labels[row]) for row, _ in rows])
        return [replace(machine, columns=columns[row]) for machine, (row, _) in zip(numbered, rows, strict=True)]
    machines = []
    for row, number in rows:
        name = names[row] if copies[row] == 1 else f"{names[row]}-{number}"
        machines.append(TraceMachine(name=name, resources=sizes[row], labels=labels[row], columns=columns[row]))
    return deduplicate_names(machines)


def _read_roles(table: TextTable) -> list[str]:
    """Return the swarm role of each machine, or nothing. A column with a value such as `db` has other roles."""
    for column in _ROLE_COLUMNS:
        cells = {cell.lower() for cell in compress(table.peek(column), table.good)} - EMPTY
        if column in table.unused_columns and cells and cells <= _ROLES.keys():
            return [_ROLES.get(cell.lower(), "") for cell in table.texts(column)]
    return [""] * len(table)


def _read_further_columns(table: TextTable) -> list[dict[str, str]]:
    """Return `TraceMachine.columns` for each row. A constraint may also name the column of roles as a label."""
    rows: list[dict[str, str]] = [{} for _ in range(len(table))]
    further = []
    for column, header in table.headers.items():
        if column in _ROLE_COLUMNS or (column in table.unused_columns and not column.endswith("(ignored)")):
            title = table.titles.get(column, header).strip()
            if column in table.unused_columns:
                further.append(title)
            for row, cell in zip(rows, table.texts(column), strict=True):
                row[title] = cell
    if further:
        table.remark(
            f"further columns: {', '.join(further)[:500]}. Each counts only if a rule of the workload or failures:by "
            "reads it; plugins read the column labels"
        )
    return rows


def _read_speeds(table: TextTable, *, is_list: bool) -> list[str]:
    """Return the label `speed` of each machine, or nothing. Outside lists, a column with `10GbE` is not used."""
    if not is_list:
        table.drop_unreadable("speed", _parse_speed, "a number above 0")
    speeds = table.read_amounts("speed", _parse_speed, "a number above 0")
    if "speed" in table:
        table.remark("the speeds of the machines are not used without --plugin speed", NoteCode.WITHOUT_SPEEDS)
        if missing := sum(not speed for speed in compress(speeds, table.good)):
            report = table.left_out.doubt if is_list else table.left_out.note
            report(f"{table.path}: machines without a speed, which have speed 1: {missing:,}")
    return speeds


def _parse_speed(cell: str, _unit: str) -> str:
    if cell.lower() in EMPTY:
        return ""
    if not 0 < float(cell) < math.inf:
        raise ValueError
    return cell


def _events(table: TextTable, machines: Sequence[TraceMachine]) -> list[MachineEvent]:
    places = {machine.name: place for place, machine in enumerate(machines)}
    words = {"start": "start", "stop": "stop", "resize": "resize"}
    rows = zip(
        table.read_amounts("at", parse_instant, TIME_WANTED),
        table.read("machine", places.__getitem__, "a machine of machines.csv", 0),
        table.read("event", words.__getitem__, "start, stop or resize", "stop"),
        read_sizes(table),
        strict=True,
    )
    found = [
        MachineEvent(at=api.Duration(at), machine=machine, event=event, resources=sizes if event == "resize" else None)
        for at, machine, event, sizes in rows
    ]
    table.report()
    require_complete(table)
    return [event for event, good in zip(found, table.good.tolist(), strict=True) if good]


def _seconds(nanoseconds: int) -> str:
    return api.format_cpus(nanoseconds)


def _label_cell(labels: Mapping[str, str]) -> str:
    return "|".join(f"{name}={value}" for name, value in labels.items())


def _task_label_cell(labels: Mapping[str, str]) -> str:
    for key, value in labels.items():
        if "|" in key + value or "=" in key:
            raise api.InvalidSpec(
                f"a table cannot store the task label {key!r} = {value!r}, wanted: a name that ends in .json"
            )
    return _label_cell(labels)


def _size_cells(resources: api.Resources) -> tuple[str, int | str, str]:
    size = resources.memory_bytes
    memory = f"{size}B" if 0 < size < MIN_BYTES else size  # Without the unit, it would look like a forgotten one.
    return api.format_cpus(resources.nano_cpus), memory, api.format_generic_resources(resources.generic)


READERS = {
    "csv": TraceReader(
        "Tasks and machines from a spreadsheet",
        lambda path, settings, _: read_csv(path, settings),
        lambda names: any(name in NEEDED or name.replace(".jsonl", ".csv") in NEEDED for name in names),
        lambda start: bool(detect_table(start)),
        CHOICES,
        ("decimal",),
    )
}
