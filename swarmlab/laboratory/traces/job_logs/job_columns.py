"""Reads the columns of a table that say which rows are a job, whose it is, and how much time it requests."""

import re
from collections.abc import Hashable, Sequence
from functools import partial

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.laboratory.traces.job_logs.dependencies import DEPENDENCIES_WANTED, parse_dependencies
from swarmlab.laboratory.traces.job_logs.detail_columns import DETAIL_COLUMNS, DetailColumns
from swarmlab.laboratory.traces.job_logs.elastic_jobs import SIZE_COLUMNS, check_size_columns, read_size_columns
from swarmlab.laboratory.traces.job_logs.log_beginning import mark_earlier_jobs
from swarmlab.laboratory.traces.job_logs.log_times import UNKNOWN, LogTimes, arrives_at_start
from swarmlab.laboratory.traces.jobs import MAX_JOB_TASKS
from swarmlab.laboratory.traces.notes import (
    NoteCode,
)
from swarmlab.laboratory.traces.tables.cells import EMPTY, parse_instant, parse_lifetime, parse_time
from swarmlab.laboratory.traces.tables.column_names import squeeze
from swarmlab.laboratory.traces.tables.tables import TextTable
from swarmlab.laboratory.traces.trace import ENDLESS, NO_JOB, TraceJob, factorize

JOB_COLUMNS = ("job", "user", "queue", "priority", "requested")
#: Beginning of the note about jobs with several runs.
REQUEUED = "requeued jobs, each run of which is a job of its own"
#: Values of `array_index` for a job outside of an array. The large one is Slurm's.
_NO_INDEX = EMPTY | {"-1", str(2**32 - 2)}
#: Requested times that are none, as Slurm writes them.
_UNLIMITED = frozenset({"unlimited", "partition_limit", "invalid", str(2**32 - 1), str(2**32 - 2)})
#: Number of rows that show whether the column `queue` has waits.
_SAMPLE = 100
#: If a greater share of the jobs ran far beyond their requests, the unit of the requests is in doubt.
_MAX_OVERRUNS = 0.05
#: Names that Slurm gives to steps of a job, and the id of any step.
_STEP_NAMES = ("batch", "extern", "interactive")
STEP_ID = re.compile(rf".*\.({'|'.join(_STEP_NAMES)}|[0-9]+)")
STEPS = "steps of jobs"
#: {column whose header may mean something else in a user's table: its effect on a run}
_EFFECTS = {
    "min_size": "makes jobs elastic",
    "max_size": "makes jobs elastic",
    "dependencies": "lets jobs wait for others",
    "throttle": "limits the running jobs of an array, unless it is 0",
    "held_for": "holds jobs back",
    "cancel_after": "cancels jobs that wait so long",
    "is_earlier": "marks the jobs of a warm-up",
}
_SWITCHES = ("yes", "no", "true", "false", "1", "0", "1.0", "0.0")


def drop_foreign_columns(table: TextTable) -> None:
    """Drop the rarer columns of jobs if their cells show that the header means something else in this table."""
    for column, least, most in (
        ("min_size", 0, MAX_JOB_TASKS),
        ("max_size", 0, MAX_JOB_TASKS),
        ("throttle", 0, 2**32),
        ("nice", -(2**32), 2**32),
    ):
        table.drop_unreadable(column, partial(_check_number, least, most), f"whole numbers from {least} to {most}")
    for column, parse in (("resize_cost", parse_time), ("held_for", parse_time), ("cancel_after", parse_lifetime)):
        table.drop_unreadable(column, parse, "durations of 0 or more")


def _check_number(least: int, most: int, cell: str, _unit: str) -> None:
    if not least <= int(re.sub(r"\.0*$", "", cell)) <= most:
        raise ValueError


def check_guessed_columns(table: TextTable) -> None:
    """In a user's table, drop the rarer columns that do not fit their meaning here, and state the effect of others."""
    chosen = table.settings.columns
    table.drop_unreadable(
        "dependencies", lambda cell, _: parse_dependencies(cell), DEPENDENCIES_WANTED, refuses_only_typos=True
    )
    for column in ("exclusive", "is_earlier"):
        table.drop_unreadable(column, lambda cell, _: _SWITCHES.index(cell.lower()), "yes or no")
    sizes = [column for column in SIZE_COLUMNS if column in table]
    if sizes and chosen.keys().isdisjoint(sizes) and (why := check_size_columns(table)):
        for column in sizes:
            table.drop_column(column, f"{why}; ?{column}={table.headers[column]} reads it anyway")
    effects = dict(_EFFECTS) if has_jobs(table) else {}
    if "end" in table and "start" not in table and "lifetime" not in table and not arrives_at_start(table):
        effects["recorded_wait"] = "is taken off the time from arrival to end"
    for column in ("cpus", "node_count"):
        if squeeze(table.headers.get(column, "")) in ("cpusreq", "allocnodes", "numnodesalloc"):
            effects[column] = f"is read as {column}"
    headers: dict[str, list[str]] = {}
    for column, effect in effects.items():
        if column in table and column not in chosen:
            headers.setdefault(effect, []).append(table.headers[column])
    for effect, own in headers.items():
        table.remark(f"{' with '.join(own)} {effect}; if it means something else, add ?ignore={','.join(own)}")


def has_jobs(table: TextTable) -> bool:
    """Return whether a table has one of `JOB_COLUMNS`, `node_count` or `job_name`, or a setting for jobs."""
    has_setting = table.settings.split is not None or table.settings.join is not None
    has_setting |= table.settings.keeps_cancelled or bool(table.settings.begin)
    return (
        _has_job_names(table)
        or has_setting
        or any(
            column in table for column in (*JOB_COLUMNS, *SIZE_COLUMNS, "node_count", "dependencies", "cancel_after")
        )
    )


def read_jobs(
    table: TextTable, times: LogTimes, lifetime: NDArray[np.int64], keys: Sequence[Hashable] | None
) -> tuple[list[TraceJob], NDArray[np.int32], NDArray[np.int64]]:
    """Return the jobs of a table, and for each row the index of its job or `NO_JOB`, and its arrival.

    Rows with equal `keys` are one job; without them, `_find_keys` decides. The first row has the properties of the job,
    which arrives when all its rows are eligible. Replicas of services, and rows with an empty `job`, are none.
    """
    job, at = np.full(len(table), NO_JOB, np.int32), times.eligible.copy()
    if not has_jobs(table):
        return [], job, at
    names = _read_names(table)
    users, queues = table.texts("user"), _read_queues(table, times.submitted)
    priorities = table.numbers("priority", -(2.0**53), empty=0, whole=True).astype(np.int64).tolist()
    requests, sizes = _read_requests(table), read_size_columns(table)
    details = DetailColumns(table) if any(column in table for column in DETAIL_COLUMNS) else None
    is_job = np.array([bool(name) and not own for name, own in zip(names, table.texts("service"), strict=True)], bool)
    rows = np.flatnonzero(is_job & table.good)
    numbers, distinct = factorize(
        _find_keys(table, names, times, rows.tolist()) if keys is None else map(keys.__getitem__, rows.tolist())
    )
    arrivals = np.zeros(len(distinct), np.int64)
    np.maximum.at(arrivals, numbers, at[rows])
    job[rows], at[rows] = numbers, arrivals[numbers]
    waits = [None if wait < 0 else wait for wait in (times.started - at).tolist()]
    firsts = rows[np.unique(numbers, return_index=True)[1]].tolist()
    jobs = [
        TraceJob(
            name=names[row],
            user=users[row],
            queue=queues[row],
            priority=priorities[row],
            requested=requests[row],
            recorded_wait=waits[row],
        )
        for row in firsts
    ]
    if sizes:
        jobs = [replace(one, **sizes[row]) for one, row in zip(jobs, firsts, strict=True)]
    if jobs and (details is not None or table.settings.begin or "jobid" in table):
        own = LogTimes(times.submitted[firsts], arrivals.copy(), times.started[firsts])
        if details is not None:
            details.add_to(jobs, firsts, own, lifetime[firsts], is_log=keys is not None)
        mark_earlier_jobs(table, jobs, firsts, own, lifetime[firsts])
        jobs = list(map(_with_earlier_arrival, jobs, (arrivals - own.eligible).tolist()))
        at[rows] = own.eligible[numbers]
    return jobs, job, at


def _with_earlier_arrival(job: TraceJob, by: int) -> TraceJob:
    """Return a job whose recorded start and cancellation stay at their instants."""
    if not by:
        return job
    wait = None if job.recorded_wait is None else job.recorded_wait + by
    return replace(job, recorded_wait=wait, cancel_after=job.cancel_after and max(job.cancel_after + by, 1))


def _has_job_names(table: TextTable) -> bool:
    return squeeze(table.headers.get("kind", "")) == "jobname"


def _read_names(table: TextTable) -> Sequence[str]:
    """Return the name of each row's job. Job 3 of the array 900 is `900_3`."""
    names = table.texts("job")
    if "job" not in table:
        # Dependencies name the rows that they mean.
        ids = [column for column in ("id", "task_id", "task", "kind") if column in table and "dependencies" in table]
        given = table.texts(ids[0] if ids else "kind" if _has_job_names(table) else "batch")
        names = [name or str(number) for number, name in enumerate(given, 1)]
    if "array_index" not in table or table.settings.join:
        return names
    indices = [cell.removesuffix(".0") for cell in table.texts("array_index")]
    if "array" not in table:
        pairs = zip(names, indices, strict=True)
        table.add_column(
            "array", [name.removesuffix(f"_{at}") if at.lower() not in _NO_INDEX else "" for name, at in pairs]
        )
    return [
        name if not name or index.lower() in _NO_INDEX or name.endswith(f"_{index}") else f"{name}_{index}"
        for name, index in zip(names, indices, strict=True)
    ]


def _find_keys(table: TextTable, names: Sequence[str], times: LogTimes, rows: list[int]) -> Sequence[Hashable]:
    """Return a key for each of these rows. Those with the same arrival and `job`, otherwise `batch`, are one job.

    But the tasks of a job start together. If any such rows did not, the table has a row for each job of an array.
    """
    join = table.settings.join
    ids = names if "job" in table else table.texts("batch")
    keys = list(zip([ids[row] or row for row in rows], times.submitted[rows].tolist(), strict=True))
    repeated = len(keys) - len(set(keys))
    if join is not None or not repeated:
        return keys if join else rows
    starts = {pair for pair in zip(keys, times.started[rows].tolist(), strict=True) if pair[1] != UNKNOWN}
    seen = f"rows with the job and arrival of an earlier one: {repeated:,}"
    if len(starts) > len({key for key, _ in starts}):
        table.remark(f"{seen}; their starts differ, as in an array, so each is a job; ?join=yes starts them together")
        return rows
    if "batch" not in table and not table.is_public:
        table.remark(f"{seen}; they start together as one job; if they are an array, add ?join=no")
    return keys


def find_steps(table: TextTable, names: Sequence[str]) -> list[bool]:
    """Return which rows from Slurm are steps, without their ids: only a job has a user and a partition."""
    owners = [user or queue for user, queue in zip(table.peek("user"), table.peek("queue"), strict=True)]
    return [not owner for owner in owners] if any(owners) else [name in _STEP_NAMES for name in names]


def leave_out_exported_steps(table: TextTable) -> None:
    """Leave out the steps in a table that was made from the output of `sacct`. Each would count its job again."""
    if "batch" in table:
        return  # A written trace has this column, and each of its rows is a task.
    ids, names = table.peek("job"), table.peek("kind")
    if any(job[:1].isdecimal() and job.partition(".")[2] in _STEP_NAMES for job in ids):
        table.leave_out([STEP_ID.fullmatch(job) is not None for job in ids], STEPS)
    elif "job" not in table and table.headers.get("kind") == "jobname":
        steps = find_steps(table, names)
        if any(is_step and name in _STEP_NAMES for is_step, name in zip(steps, names, strict=True)):
            table.leave_out(steps, STEPS)


def check_request_unit(table: TextTable, lifetime: NDArray[np.int64]) -> None:
    """Add a note if requested times without a unit are too short for seconds. Slurm's `time_limit` is then minutes."""
    if table.headers.get("requested", "requested") == "requested" or table.units.get("requested") != ("", ""):
        return
    header, limit = table.headers["requested"], np.array(_read_requests(table), np.int64)
    rows = table.good & (limit > 0)
    if np.count_nonzero(rows & ((lifetime - api.MINUTE) // 2 > limit)) <= _MAX_OVERRUNS * rows.sum():
        return
    if squeeze(header) == "timelimit" and any(cell.removesuffix(".0").isdecimal() for cell in table.peek("requested")):
        table.units["requested"] = "min", ""
        table.remark(f"{header} is too short for seconds and is read as minutes; ?requested={header}:s changes that")
    else:
        table.remark(f"many jobs ran far beyond {header}; if it has no seconds, add ?requested={header}:min or :h")


def cut_at_requests(
    table: TextTable, lifetime: NDArray[np.int64], jobs: Sequence[TraceJob], job: NDArray[np.int32]
) -> NDArray[np.int64]:
    """Return the lifetimes of the rows, at most the requested time of their jobs. Notes count the longer ones."""
    limit = np.array([*(one.requested for one in jobs), 0], np.int64)[job]
    longer = (limit > 0) & (lifetime > limit)
    running = (lifetime == ENDLESS) & (job != NO_JOB) & ("end" in table)
    for rows, what, code in (
        (longer, "jobs that ran longer than they requested, and now end then", NoteCode.USUAL_INPUT),
        (running & (limit > 0), "jobs that still ran, and now end at their requested time", NoteCode.INPUT),
        (running & (limit == 0), "jobs that still ran and have no requested time, so they never end", NoteCode.INPUT),
    ):
        if rows.any():
            table.remark(f"{what}: {len(np.unique(job[rows])):,}", code)
    return np.where(longer | (running & (limit > 0)), limit, lifetime)


def _read_requests(table: TextTable) -> list[int]:
    return table.read_amounts("requested", _parse_request, "seconds or a duration such as 10m, or nothing")


def _parse_request(cell: str, unit: str) -> int:
    """Parse a requested time; 0 if there is none."""
    return 0 if cell.lower() in _UNLIMITED else max(parse_lifetime(cell, unit), 0)


def _read_queues(table: TextTable, at: NDArray[np.int64]) -> Sequence[str]:
    """Return the queue of each row. In the logs of Helios and Acme, `queue` is the wait, and `vc` the queue."""
    if "vc" in table and "queue" not in table.settings.columns:
        return table.texts("vc")
    queues = table.texts("queue")
    if "queue" not in table or "start" not in table:
        return queues
    rows = [row for row in np.flatnonzero(table.good)[:_SAMPLE].tolist() if queues[row].lower() not in EMPTY]
    starts, unit = table.texts("start"), table.units.get("start", ("", ""))[0]

    def is_wait(row: int) -> bool:
        try:
            return bool(parse_instant(starts[row], unit) - at[row] == parse_lifetime(queues[row]))
        except ValueError, api.InvalidSpec:
            return False

    if 2 * sum(map(is_wait, rows)) <= len(rows) or all(queues[row] == "0" for row in rows):
        return queues
    table.remark(f"{table.headers['queue']} has the waits of the log, not the names of queues")
    return [""] * len(table)
