"""Reads jobs of Slurm: the output of `sacct` as text or JSON, and tables of its database.

Each row is a job, apart from steps such as 101.batch, which are left out, and the parts of a heterogeneous job.
"""

import re
from collections import Counter
from collections.abc import Hashable, Mapping, Sequence
from contextlib import suppress
from itertools import compress
from pathlib import Path

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.laboratory.traces.files.text_files import read_text
from swarmlab.laboratory.traces.formats.detection import START, TraceReader
from swarmlab.laboratory.traces.formats.sacct_json import is_sacct_json, read_sacct_json
from swarmlab.laboratory.traces.formats.sacct_text import to_table_lines
from swarmlab.laboratory.traces.formats.slurm_resources import add_sizes, to_value
from swarmlab.laboratory.traces.formats.submit_line import add_options
from swarmlab.laboratory.traces.job_logs.job_columns import REQUEUED, STEP_ID, STEPS, find_steps
from swarmlab.laboratory.traces.job_logs.log_times import NOT_STARTED, set_first_submission
from swarmlab.laboratory.traces.jobs import NODES
from swarmlab.laboratory.traces.tables.cells import parse_instant, parse_lifetime
from swarmlab.laboratory.traces.tables.column_names import TASK_NAMES, ColumnNames, TableSettings, squeeze
from swarmlab.laboratory.traces.tables.local_notation import rewrite_dates
from swarmlab.laboratory.traces.tables.tables import TextTable, has_columns, read_table
from swarmlab.laboratory.traces.task_tables.task_table import read_tasks
from swarmlab.laboratory.traces.trace import BadRow, Trace

#: Names of the arrival in users' tables, which Slurm does not write.
_OTHER_ARRIVALS = ("arrival", *(name for name in TASK_NAMES["arrival"] if name != "submit" and "start" not in name))
#: {field: its name in the database}
FIELDS: Mapping[str, Sequence[str]] = {
    "jobid": ("idjob", "jobidraw"),
    "arrival": ("submit", "timesubmit", *_OTHER_ARRIVALS, "eligible", "timeeligible"),
    "eligible": ("timeeligible", "eligibletime"),
    "start": ("timestart", "starttime"),
    "end": ("timeend", "endtime"),
    "elapsed": ("elapsedraw",),
    "alloccpus": ("ncpus",),
    "reqcpus": ("cpusreq",),
    "reqmem": ("memreq",),
    "nnodes": ("nodesalloc", "allocnodes", "numnodes", "reqnodes"),
    "alloctres": ("tresalloc",),
    "reqtres": ("tresreq",),
    "allocgres": ("gresalloc",),
    "reqgres": ("gresreq",),
    "suspended": ("timesuspended",),
    "user": ("iduser", "uid"),
    "queue": ("partition",),
    "timelimit": ("timelimitraw",),
    "state": ("jobstate",),
    "nodelist": (),
    "array_index": ("arraytaskid",),
    **{name: TASK_NAMES[name] for name in ("array", "throttle", "qos", "dependencies")},
    "het_job_id": ("packjobid",),
    # Not the placement constraints of a table of tasks.
    "features": ("constraints",),
}
#: Sets of columns of which a file of Slurm has one. Other schedulers have `ncpus`, too.
_SIGNS = ("alloccpus",), ("reqcpus",), ("alloctres",), ("reqmem",), ("ncpus", "elapsed", "state")
_SURE_NAMES = ColumnNames({**FIELDS, "alloccpus": ()})
_PLAIN_NAMES = ColumnNames({"arrival": _OTHER_ARRIVALS})
#: The command that prints all that is needed.
COMMAND = (
    "TZ=UTC sacct -P -X --allusers --duplicates "
    "--format=JobID,JobName,User,Account,Partition,QOS,Timelimit,State,Submit,Eligible,Start,End,Elapsed,"
    "NNodes,AllocCPUS,ReqMem,ReqTRES,AllocTRES,NodeList,Constraints,Reservation,SubmitLine"
)
#: Cells that only Slurm writes: a step, or memory for each CPU or node.
_OWN_CELL = re.compile(r"[0-9](\.batch|\.extern|[MGT][cn])\b")
_PART = re.compile(r"([0-9]+)\+[0-9]+")
#: What `sacct` prints for a negative time, as after a clock was set back.
_INVALID = "INVALID"
#: States of a run after which the job may run again.
_INTERRUPTED = ("REQUEUE", "NODE_FAIL", "PREEMPTED", "RESIZING")


def read_slurm(path: Path, settings: TableSettings) -> Trace:
    """Read jobs. Each becomes one task for each of its nodes, or as `per` in the settings says.

    Raises InvalidSpec also if the table lacks the times or identifiers of the jobs.
    """
    names = ColumnNames(FIELDS)
    try:
        if is_sacct_json(read_text(path, START)):
            table = read_sacct_json(path, settings, names)
        else:
            table = read_table(path, ("jobid",), settings, rename=names, prepare=to_table_lines, keys=("jobid",))
            table.is_public = False
        rewrite_dates(table)
        _add_arrival(table)
    except api.InvalidSpec as error:
        raise api.InvalidSpec(f"{error}; this command prints all that is needed: {COMMAND}") from error
    for column in ("eligible", "start", "end"):
        if column in table:
            table.add_column(column, list(map(to_value, table.texts(column))))
    _leave_out_steps(table)
    set_first_submission(table)
    _leave_out_unstarted(table)
    _leave_out_repeated(table)
    table.skip_chosen()
    keys = _add_jobs(table)
    _replace_invalid_elapsed(table)
    _add_run_times(table)
    add_sizes(table)
    add_options(table)
    if any(map(to_value, table.texts("priority"))):
        table.remark("Priority is not used: Slurm computes it from the waits and the use of its own schedule")
    table.add_column("priority", [""] * len(table))
    trace = read_tasks(path, "slurm", table, job_keys=keys)
    if "arrival" not in table.headers:
        trace.jobs = tuple(replace(job, recorded_wait=None) for job in trace.jobs)
    return trace


def _is_slurm(start: str) -> bool:
    """Return whether a file that begins with this text is from Slurm. Users' tables have some of its columns, too."""
    if is_sacct_json(start):
        return True
    text = "".join(to_table_lines(start.splitlines(keepends=True)))
    is_plain = has_columns(text, ("arrival",), _PLAIN_NAMES) and not _OWN_CELL.search(text)
    signs = (("alloctres",),) if is_plain else _SIGNS
    return any(has_columns(text, ("jobid", *some), _SURE_NAMES) for some in signs)


def _add_arrival(table: TextTable) -> None:
    """Let jobs arrive at their start if the table does not say when they were submitted. Old logs stay as they are.

    Raises:
        InvalidSpec: The start is unknown, too.
    """
    if "arrival" in table:
        return
    if "start" in table:
        table.add_column("arrival", table.texts("start"))
        begin = "Start"
    elif "end" in table and "elapsed" in table:
        table.add_column("arrival", list(map(_start_of, table.texts("end"), table.texts("elapsed"))))
        begin = "End without Elapsed"
    else:
        seen = ", ".join(table.headers.values())
        raise api.InvalidSpec(
            f"{table.path}: no column arrival, wanted: Submit, Eligible, Start, or End and Elapsed; seen: {seen[:200]}"
        )
    table.remark(f"no column Submit, so jobs arrive at {begin}, and their wait is missing")


def _start_of(end: str, elapsed: str) -> str:
    """Return when a job began, in seconds; the cell of its end if that is no time."""
    try:
        return api.format_cpus(parse_instant(end, "") - parse_lifetime(elapsed, ""))
    except ValueError, api.InvalidSpec:
        return end


def _leave_out_steps(table: TextTable) -> None:
    ids = table.texts("jobid")
    table.leave_out([job.lower() == table.headers["jobid"] for job in ids], "further headers")
    if not all("." in job for job in ids):
        # A narrow column cuts an id off with "+", also before its point.
        rows = zip(ids, find_steps(table, table.peek("jobname")), strict=True)
        table.leave_out(["." in job or (is_step and job.endswith("+")) for job, is_step in rows], STEPS)
    elif not all(job.endswith(".0") for job in ids):  # Otherwise a program has written all numbers with a decimal.
        table.leave_out([STEP_ID.fullmatch(job) is not None for job in ids], STEPS)


def _leave_out_unstarted(table: TextTable) -> None:
    """Leave out the jobs that never had nodes. Up to Slurm 21.08, one that was cancelled has its end as its start."""
    has_tres = any(map(to_value, table.texts("alloctres")))

    def has_started(start: str, end: str, elapsed: str, state: str, tres: str, nodes: str, cpus: str) -> bool:
        if not to_value(start) or not to_value(cpus or "?"):
            return False
        if state.startswith("PENDING") or nodes.startswith("None assi"):
            return False
        took_no_time = start == end or (bool(elapsed) and not elapsed.strip("0:."))
        # 4 is CANCELLED in the database.
        return bool(to_value(tres)) or not took_no_time or not (has_tres or state == "4" or state.startswith("CANCEL"))

    first = "start" if "start" in table else "arrival"
    columns = (first, "end", "elapsed", "state", "alloctres", "nodelist", "alloccpus")
    started = [has_started(*row) for row in zip(*map(table.texts, columns), strict=True)]
    if table.settings.keeps_cancelled and "start" in table:
        # `read_tasks` sorts them into cancelled and waiting ones.
        table.add_column(
            "start", [cell if has else "" for cell, has in zip(table.texts("start"), started, strict=True)]
        )
    else:
        table.leave_out([not has for has in started], NOT_STARTED)


def _leave_out_repeated(table: TextTable) -> None:
    """Keep the last row of each run. The outputs for two periods both have the jobs that ran across their border."""
    rows = np.flatnonzero(table.good).tolist()
    ids, states, starts = table.texts("jobid"), table.texts("state"), table.texts("start")
    columns = ("jobid", "jobidraw", "cluster", "arrival", "array_index", "nodelist")
    jobs = list(zip(*map(table.peek, columns), strict=True))
    ends, final = table.texts("end"), [row for row in rows if not states[row].startswith(_INTERRUPTED)]

    def differ(times: Sequence[str]) -> bool:
        pairs = {(jobs[row], times[row]) for row in final if times[row]}
        return len(pairs) > len(dict(pairs))

    # Other programs, and columns that are too narrow, give the jobs of an array one id.
    if table.headers["jobid"] not in ("jobid", "jobidraw") or differ(starts) or differ(ends):
        return
    last = {(jobs[row], starts[row]): row for row in sorted(rows, key=lambda row: bool(ends[row]))}
    kept = set(last.values())
    table.leave_out([row not in kept and not job.endswith("+") for row, job in enumerate(ids)], "repeated rows")


def _add_jobs(table: TextTable) -> list[Hashable]:
    """Add the names of the jobs, and return a key for each row that only the parts of one job share."""
    ids = [cell.removesuffix(".0") for cell in table.texts("jobid")]
    leaders = [
        part[1] if (part := _PART.fullmatch(job)) else to_value(leader).removesuffix(".0")
        for job, leader in zip(ids, table.texts("het_job_id"), strict=True)
    ]
    table.add_column("job", [leader or job for leader, job in zip(leaders, ids, strict=True)])
    runs = Counter[tuple[str, str]]()
    keys: list[Hashable] = list(range(len(table)))
    #: {job: the end of its interrupted run}
    interruptions: dict[tuple[str, str], str] = {}
    eligible, requeued = list(table.texts("eligible")), set()
    clusters, states, ends = table.peek("cluster"), table.texts("state"), table.texts("end")
    starts = table.texts("start" if "start" in table else "arrival")
    for row in sorted(np.flatnonzero(table.good).tolist(), key=starts.__getitem__):
        job = clusters[row], ids[row]
        runs[job] += 1
        if leaders[row]:
            keys[row] = clusters[row], leaders[row], runs[job]
        if job in interruptions:
            eligible[row] = max(eligible[row], interruptions.pop(job))
            requeued.add(job)
        if states[row].startswith(_INTERRUPTED):
            interruptions[job] = ends[row]
    if "eligible" not in table and "submit" in squeeze(table.headers.get("arrival", "")):
        table.remark("no column Eligible, so jobs that were held or depended on others may start too early")
    table.add_column("eligible", eligible)
    if requeued:
        table.remark(f"{REQUEUED}: {len(requeued):,}")
    if mixed := set(compress(leaders, table.good.tolist())) - {""}:
        table.remark(f"heterogeneous jobs, whose parts start together: {len(mixed):,}")
        if table.settings.split in (None, NODES):
            table.add_column("max_replicas", ["1" if leader else "" for leader in leaders])
    return keys


def _replace_invalid_elapsed(table: TextTable) -> None:
    """Where `sacct` has printed INVALID, take the time from Start to End. Leave out the jobs that lack that, too."""
    if _INVALID not in table.peek("elapsed"):
        return
    elapsed, starts, ends = list(table.texts("elapsed")), table.texts("start"), table.texts("end")
    rows = [row for row in np.flatnonzero(table.good).tolist() if elapsed[row] == _INVALID]
    for row in rows:
        with suppress(ValueError, api.InvalidSpec):
            # A job that still runs needs no time.
            time = parse_instant(ends[row]) - parse_instant(starts[row]) if ends[row] or "end" not in table else 0
            if time >= 0:
                elapsed[row] = api.format_cpus(time)
                table.remark(f"jobs whose Elapsed is {_INVALID} run from Start to End")
    table.add_column("elapsed", elapsed)
    why = f"Elapsed is {_INVALID}, and Start and End give no run time"
    table.leave_out([cell == _INVALID for cell in elapsed], why)
    table.doubt_skipped([BadRow(str(table.path), table.lines[row], why) for row in rows if not table.good[row]])


def _add_run_times(table: TextTable) -> None:
    """Add the requested times, and the lifetimes if the log has `Elapsed`."""
    table.add_column("requested", [_with_hours(to_value(cell)) for cell in table.texts("timelimit")], "min")
    table.origins |= {"requested": "timelimit", "lifetime": "elapsed"}
    elapsed, suspended = list(map(_with_hours, table.texts("elapsed"))), table.texts("suspended")
    was_suspended = any(cell.strip("0:.-") for cell in compress(suspended, table.good.tolist()))
    if all(compress(elapsed, table.good.tolist())):
        # Unlike the time from start to end, it has no suspensions and no change to or from summer time.
        ends = table.texts("end") if "end" in table else elapsed
        table.add_column("lifetime", [time if end else "" for time, end in zip(elapsed, ends, strict=True)])
        if was_suspended:
            table.remark("jobs that were suspended run without that pause")
    elif "end" not in table:
        table.add_column("lifetime", elapsed)
    elif was_suspended:
        table.remark("jobs that were suspended run for that time, too")


def _with_hours(cell: str) -> str:
    """Return a time of `sacct` with the hours, which it may leave out."""
    return f"0:{cell}" if cell.count(":") == 1 else cell


READERS = {
    "slurm": TraceReader(
        "Jobs of Slurm, as `sacct -P` or `sacct --json` prints them",
        lambda path, settings, _: read_slurm(path, settings),
        file=_is_slurm,
        columns=(),
    )
}
