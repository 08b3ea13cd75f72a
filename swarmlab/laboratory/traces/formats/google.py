"""Reads Google's clusterdata-2011-2 and clusterdata-2019 from the events of tasks, jobs and machines.

2011: `task_events`, `machine_events` and `job_events`, as CSV without header. 2019: exports of `instance_events`,
`machine_events` and `collection_events`, as CSV with header or as JSON with one object per line. Files may be plain or
gzip, and split into parts. Times are in microseconds: the trace begins at 600 s, 0 is before it and 2**63 - 1 after it.
Excerpts may count from 0 instead, and cut off the beginning or the end of tasks.
CPU and memory are shares of the largest machine, which is assumed to have `LARGEST`.

Sources: "Google cluster-usage traces: format + schema" for 2011, the publisher's clusterdata_trace_format_v3.proto.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.framework.file_presence import may_be_file
from swarmlab.laboratory.traces.files.directories import is_hidden, list_directory
from swarmlab.laboratory.traces.files.text_files import read_text
from swarmlab.laboratory.traces.formats.detection import TraceReader, has_prefix
from swarmlab.laboratory.traces.nodes.machines import MachineRecord, machines_over_time
from swarmlab.laboratory.traces.tables.tables import TextTable, first_row, has_columns, read_table
from swarmlab.laboratory.traces.task_labels import to_label_fields, to_label_pairs
from swarmlab.laboratory.traces.trace import (
    ENDLESS,
    SkippedRows,
    TaskKind,
    Trace,
    build_trace,
    deduplicate_names,
    factorize,
)

#: Assumed size of the largest machine. The published tables have only shares of it.
LARGEST = api.Resources(64 * 10**9, 256 << 30)
#: Start of the trace, in microseconds.
START = 600 * 10**6
#: Later times are after the trace.
NEVER = 2.0**62
#: Codes of the task events.
SUBMIT, SCHEDULE, END, OTHER = range(4)
_ENDS = ("EVICT", "FAIL", "FINISH", "KILL", "LOST")
_UPDATES = ("UPDATE_PENDING", "UPDATE_RUNNING")
_MACHINE = ("ADD", "REMOVE", "UPDATE")


def _names_by_code(*names: str, first: int = 0) -> dict[str, str]:
    """Return {text in a file: name}. Files contain numbers or names."""
    return {str(number): name for number, name in enumerate(names, first)} | {name: name for name in names}


class GoogleFormat(NamedTuple):
    """Tables and event types of one of the two traces."""

    name: str
    #: {table: columns} for machines, tasks and jobs. For 2011 all columns, because the files have no header.
    tables: Mapping[str, Sequence[str]]
    #: {event type in a file: name}, for tasks and jobs, and for machines.
    events: Mapping[str, str]
    machine_events: Mapping[str, str]
    headless: bool = False


GOOGLE_2011 = GoogleFormat(
    "google2011",
    {
        "machine_events": ("time", "machine_id", "type", "platform_id", "cpus", "memory"),
        "task_events": (
            *("time", "missing_type", "collection_id", "instance_index", "machine_id", "type", "user"),
            *("scheduling_class", "priority", "cpus", "memory", "disk", "different_machines"),
        ),
        "job_events": (
            *("time", "missing_type", "collection_id", "type", "user", "scheduling_class", "name", "logical_name"),
        ),
    },
    _names_by_code("SUBMIT", "SCHEDULE", *_ENDS, *_UPDATES),
    _names_by_code(*_MACHINE),
    headless=True,
)
GOOGLE_2019 = GoogleFormat(
    "google2019",
    {
        "machine_events": ("time", "machine_id", "type"),
        "instance_events": ("time", "type", "collection_id", "instance_index"),
        "collection_events": ("time", "type", "collection_id"),
    },
    _names_by_code("SUBMIT", "QUEUE", "ENABLE", "SCHEDULE", *_ENDS, *_UPDATES),
    _names_by_code(*_MACHINE, first=1),
)
#: {alternative column name: name here}, for nested fields in exports and for spreadsheets in circulation.
_NAMES = {
    "instance_events_type": "type",
    "event_type": "type",
    "time_stamp": "time",
    "missing_info": "missing_type",
    "jobid": "collection_id",
    "task_index_within_the_job": "instance_index",
    "username": "user",
    "job_name": "name",
    "logical_job_name": "logical_name",
    "capacity:cpu": "cpus",
    "capacity:memory": "memory",
    "resource_request_for_cpu_cores": "cpus",
    "resource_request_for_ram": "memory",
    "resource_request_for_local_disk_space": "disk",
    "different_machine_constraint": "different_machines",
    **{
        f"{field}{sign}{name}": name
        for field in ("resource_request", "capacity")
        for sign in "._"
        for name in ("cpus", "memory")
    },
}


def _rename(headers: Sequence[str]) -> list[str]:
    return [_NAMES.get(header, header) for header in headers]


#: First row of a table of 2011 without header. Ids and names of users are hashes without commas.
_ROWS = {
    "machine_events": r"[0-9]+,[0-9]+,[0-2],[^,]*,[0-9.]*,[0-9.]*",
    "task_events": r"[0-9]+,[0-6]?,[0-9]+,[0-9]+,[0-9]*,[0-8],[^,]*,[0-3]?,[0-9]*,([0-9.e-]*,){3}[01]?",
    "job_events": r"[0-9]+,[0-6]?,[0-9]+,[0-8],[^,]*,[0-3]?,[^,]*,[^,]*",
}
#: {column that no run uses: its content}. Tasks of these traces start one by one, so they are no jobs of a queue.
_UNUSED = {"user": "users", "disk": "disk requests"}
#: Nested fields that an export has written into one cell.
_CELL = re.compile(r"""['"]?(cpus|memory)['"]?: *['"]?([0-9.e-]+)""")


class _TaskEvents(NamedTuple):
    """Task events as columns, in the order of the files."""

    time: NDArray[np.float64]
    event: NDArray[np.int64]
    #: Identifier of the job, and index of the task in it.
    job: NDArray[np.str_]
    number: NDArray[np.str_]
    cpus: NDArray[np.float64]
    memory: NDArray[np.float64]
    #: Maximum number of the job's tasks on one machine; 0: no limit.
    limit: NDArray[np.int64]
    #: Whether the task is in an alloc set.
    inside: NDArray[np.bool_]
    #: The cells that become task labels.
    scheduling_class: NDArray[np.str_]
    priority: NDArray[np.str_]


_NO_EVENTS = _TaskEvents(*(np.zeros(0, kind) for kind in ("f8", "i8", "U1", "U1", "f8", "f8", "i8", "?", "U1", "U1")))


def is_google(start: str, form: GoogleFormat) -> bool:
    """Return whether a file that begins with this text is one of the tables."""
    # Only the tables of 2011 have no header, or this name for the time.
    is_2011 = has_columns(start, ("time_stamp",)) or any(re.fullmatch(row, first_row(start)) for row in _ROWS.values())
    return is_2011 == form.headless and _detect_table(start, form) != ""


def _detect_table(start: str, form: GoogleFormat) -> str:
    """Return the table that begins with this text; empty for none. The one with the most columns is tried first."""
    for table, columns in sorted(form.tables.items(), key=lambda item: -len(item[1])):
        if has_columns(start, columns, _rename) or (form.headless and re.fullmatch(_ROWS[table], first_row(start))):
            return table
    return ""


def read_google(path: Path, form: GoogleFormat) -> Trace:
    """Read a folder with the tables, or a single table.

    A task arrives with its first event. Its lifetime is its total time on machines. If it never ran, its waiting time
    is used instead. Tasks inside an alloc set use its reservation, so they are only counted.

    Raises:
        NotFound: None of the tables exists.
        InvalidSpec: A table is invalid.
    """
    left_out = SkippedRows()
    machine_table, task_table, job_table = form.tables
    files = _files(path, form)
    records = [
        record
        for file in files.get(machine_table, ())
        for record in _machine_records(_read(file, machine_table, form, left_out), form)
    ]
    jobs: dict[str, tuple[float, int]] = {}
    for file in files.get(job_table, ()):
        _read_jobs(_read(file, job_table, form, left_out), form, jobs)
    parts = [_read_events(_read(file, task_table, form, left_out), form) for file in files.get(task_table, ())]
    tasks = _TaskEvents._make(map(np.concatenate, zip(_NO_EVENTS, *parts, strict=True)))
    inside = int(tasks.inside.sum())
    tasks = _TaskEvents._make(column[~tasks.inside] for column in tasks)
    times = np.concatenate([tasks.time, np.array([record.at / api.MICROSECOND for record in records])])
    start = START if times.min(initial=NEVER, where=times > 0) >= START else 0
    machines, events = machines_over_time(
        record._replace(at=api.Duration(max(record.at - start * api.MICROSECOND, 0))) for record in records
    )
    job, names = factorize(tasks.job.tolist())
    number, numbers = factorize(tasks.number.tolist())
    _, task = np.unique(job.astype(np.int64) * len(numbers) + number, return_inverse=True)
    known = np.array([jobs.get(name, (NEVER, 0)) for name in names], dtype=np.float64).reshape(-1, 2)
    first, lifetime, arrival = _lifetimes(task, tasks, known[job, 0])
    if cut := int((arrival < tasks.time[first]).sum()):
        left_out.note(f"{path}: {cut} tasks began before the first event; they arrive with it")
    if endless := int((lifetime == ENDLESS).sum()):
        left_out.note(f"{path}: {endless} tasks have no end event; they stay")
    starts = np.bincount(task[tasks.event == SCHEDULE], minlength=len(first))
    if unscheduled := int(((starts == 0) & (lifetime != ENDLESS) & (tasks.event[first] != END)).sum()):
        left_out.note(f"{path}: {unscheduled} tasks ended without a start; they run from their arrival to that end")
    if repeated := int((starts > 1).sum()):
        left_out.note(f"{path}: {repeated} tasks started several times; they run once, for the sum of these times")
    limits = np.maximum(tasks.limit[first], known[job[first], 1]).astype(np.int64)
    # The limit is per job, so the tasks of a job with a limit need a separate kind.
    own = np.where(limits > 0, job[first], -1)
    columns = (tasks.cpus[first], tasks.memory[first], limits, own)
    kind, different = factorize(zip(*(column.tolist() for column in columns), strict=True))
    about = {"format": form.name, "file": str(path), **({"inside_alloc_sets": inside} if inside else {})}
    labels = {"scheduling_class": tasks.scheduling_class[first].tolist(), "priority": tasks.priority[first].tolist()}
    return build_trace(
        form.name,
        # The names have six digits, so sizes that differ later would have equal names.
        deduplicate_names(
            _kind(cpus, memory, limit, names[owner] if limit else "") for cpus, memory, limit, owner in different
        ),
        np.maximum(arrival - start, 0).astype(np.int64) * api.MICROSECOND,
        kind,
        lifetime,
        job[first],
        machines=machines,
        events=events,
        about={**about, **left_out.about()},
        **to_label_fields(to_label_pairs(labels), slice(None)),
    )


def _files(path: Path, form: GoogleFormat) -> dict[str, list[Path]]:
    """Return {table: files}: files that begin with its name, and parts in a folder with its name."""
    if path.is_file():
        named = [table for table in form.tables if path.name.startswith(table) or path.parent.name == table]
        table = named[0] if named else _detect_table(read_text(path, 1 << 16), form)
        if not table:
            raise api.InvalidSpec(f"{path}: unknown table, wanted: one of {', '.join(form.tables)} of {form.name}")
        return {table: [path]}
    found, entries = {}, list_directory(path) if path.is_dir() else []
    for table in form.tables:
        files = {file for file in entries if file.name.startswith(table) or path.resolve().name == table}
        if path / table in entries and (path / table).is_dir():
            files.update(list_directory(path / table))
        files = {file for file in files if may_be_file(file) and not is_hidden(file)}
        if files:
            found[table] = sorted(files)
    if not found:
        raise api.NotFound(f"{path}: no {' or '.join(form.tables)}, wanted: the tables of {form.name}")
    return found


def _read(path: Path, table: str, form: GoogleFormat, left_out: SkippedRows) -> TextTable:
    columns = form.tables[table]
    found = read_table(path, columns, left_out=left_out, headless=columns if form.headless else (), rename=_rename)
    for column, words in _UNUSED.items():
        if column in found and any(found.texts(column)):
            left_out.note(f"the {words} in Google's tables are not used")
    nested = next((name for name in ("resource_request", "capacity") if name in found), None)
    if "cpus" not in found and nested:
        cells = [dict(_CELL.findall(cell)) for cell in found.texts(nested)]
        for name in ("cpus", "memory"):
            found.add_column(name, [cell.get(name, "") for cell in cells])
    return found


def _times(table: TextTable) -> NDArray[np.float64]:
    return table.numbers("time", 0, 2.0**64)


def _ids(table: TextTable, column: str) -> list[str]:
    """Return a column of ids. Some programs treat them as numbers and write 5 as 5.0."""
    return [cell.removesuffix(".0") for cell in table.texts(column)]


def _types(table: TextTable, words: Mapping[str, str]) -> list[str]:
    wanted = f"one of {', '.join(words)}"
    found: list[str] = table.read("type", lambda text: words[text.upper().removesuffix(".0")], wanted, "")
    return found


def _machine_records(table: TextTable, form: GoogleFormat) -> Iterator[MachineRecord]:
    time, types = _times(table), _types(table, form.machine_events)
    cpus, memory = table.numbers("cpus", 0, 1000, empty=0), table.numbers("memory", 0, 1000, empty=0)
    for row, kind in enumerate(types):
        if kind in ("ADD", "UPDATE") and not (cpus[row] and memory[row]):
            table.skip_row(row, f"capacity is {cpus[row]:g} of CPU and {memory[row]:g} of memory, wanted: more than 0")
    table.report()
    labels = {"platform": table.texts("platform_id"), "switch": table.texts("switch_id")}
    moments = (np.minimum(time, NEVER / api.MICROSECOND).astype(np.int64) * api.MICROSECOND).tolist()
    for row, (name, kind) in enumerate(zip(_ids(table, "machine_id"), types, strict=True)):
        if table.good[row] and time[row] < NEVER:
            yield MachineRecord(
                at=api.Duration(moments[row]),
                name=name,
                up=kind != "REMOVE",
                resources=None if kind == "REMOVE" else _resources(float(cpus[row]), float(memory[row])),
                labels={label: cells[row] for label, cells in labels.items() if cells[row]},
            )


def _read_jobs(table: TextTable, form: GoogleFormat, jobs: dict[str, tuple[float, int]]) -> None:
    """Add {job: (end, limit of tasks per machine)} to `jobs`."""
    time, types = _times(table), _types(table, form.events)
    limits = table.numbers("max_per_machine", 0, 10**9, empty=0, whole=True)
    table.report()
    for row, (job, kind) in enumerate(zip(_ids(table, "collection_id"), types, strict=True)):
        if table.good[row]:
            end, limit = jobs.get(job, (NEVER, 0))
            jobs[job] = (float(time[row]) if kind in _ENDS else end, max(limit, int(limits[row])))


def _read_events(table: TextTable, form: GoogleFormat) -> _TaskEvents:
    time, types = _times(table), _types(table, form.events)
    cpus, memory = table.numbers("cpus", 0, 1000, empty=0), table.numbers("memory", 0, 1000, empty=0)
    apart = table.numbers("different_machines", 0, 1, empty=0).astype(np.int64)
    table.report()
    meaning = {"SUBMIT": SUBMIT, "SCHEDULE": SCHEDULE} | dict.fromkeys(_ENDS, END)
    event = np.array([meaning.get(kind, OTHER) for kind in types], dtype=np.int64)
    jobs, numbers = (np.array(_ids(table, name)) for name in ("collection_id", "instance_index"))
    inside = np.array([cell not in ("", "0") for cell in _ids(table, "alloc_collection_id")], dtype=np.bool_)
    good = table.good & (inside | (time < NEVER))
    labels = (np.array(_ids(table, name), np.str_) for name in ("scheduling_class", "priority"))
    columns = (time, event, jobs, numbers, cpus, memory, apart, inside, *labels)
    return _TaskEvents._make(column[good] for column in columns)


def _lifetimes(
    task: NDArray[np.int64], tasks: _TaskEvents, job_ends: NDArray[np.float64]
) -> tuple[NDArray[np.int64], NDArray[np.int64], NDArray[np.float64]]:
    """Return the row of each task's first event, its lifetime in ns, and its arrival in us.

    `job_ends` has an entry for each row. A task whose first event is an end ran since the first event of all.
    """
    order = np.lexsort((tasks.time, task))
    _, starts = np.unique(task[order], return_index=True)
    first = order[starts]
    job_ends = job_ends[first]
    cut = tasks.event[first] == END
    arrival = np.where(cut, tasks.time.min(initial=NEVER), tasks.time[first])
    # Keep only the events that start or end the time on a machine.
    order = order[tasks.event[order] != OTHER]
    row_task, time, event = task[order], tasks.time[order], tasks.event[order]
    last = np.zeros(len(job_ends), dtype=np.int64)
    last[row_task] = np.arange(len(order))
    ran = np.where(cut, tasks.time[first] - arrival, 0)
    pairs = np.flatnonzero((event[:-1] == SCHEDULE) & (event[1:] == END) & (row_task[:-1] == row_task[1:]))
    np.add.at(ran, row_task[pairs], time[pairs + 1] - time[pairs])
    if not len(order):
        return first, np.full(len(job_ends), ENDLESS, dtype=np.int64), arrival
    # A task without an end event ends with its job.
    with_job = (event[last] != END) & (job_ends < NEVER) & (job_ends >= time[last])
    ran += np.where(with_job & (event[last] == SCHEDULE), job_ends - time[last], 0)
    end = np.where(with_job, job_ends, time[last])
    ended = with_job | (event[last] == END)
    lifetime = np.maximum(np.where(ran > 0, ran, end - arrival), 1).astype(np.int64) * api.MICROSECOND
    return first, np.where(ended, lifetime, ENDLESS), arrival


def _resources(cpus: float, memory: float) -> api.Resources:
    return api.Resources(round(cpus * LARGEST.nano_cpus), round(memory * LARGEST.memory_bytes))


def _kind(cpus: float, memory: float, limit: int, job: str) -> TaskKind:
    name = f"cpu{cpus:g}-memory{memory:g}"
    if job:  # Such tasks become a service, whose name has no dots.
        name = f"{name}-job{job}".replace(".", "_")
    return TaskKind(name=name, resources=_resources(cpus, memory), max_replicas=limit)


READERS = {
    "google2019": TraceReader(
        "Google's clusterdata-2019, exports of its tables",
        lambda path, *_: read_google(path, GOOGLE_2019),
        lambda names: has_prefix(names, "instance_events", "collection_events"),
        lambda start: is_google(start, GOOGLE_2019),
    ),
    "google2011": TraceReader(
        "Google's clusterdata-2011-2",
        lambda path, *_: read_google(path, GOOGLE_2011),
        lambda names: (
            has_prefix(names, "task_events", "job_events")
            and not has_prefix(names, "instance_events", "collection_events")
        ),
        lambda start: is_google(start, GOOGLE_2011),
    ),
}
