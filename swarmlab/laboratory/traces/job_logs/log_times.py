"""Reads what a log says about the time before a job ran: whether it started, from when it could, how long it waited."""

import re
from collections.abc import Callable
from itertools import compress
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.laboratory.traces.tables.cells import is_endless, parse_instant, parse_time
from swarmlab.laboratory.traces.tables.tables import TextTable

#: Value of a time that a row does not have.
UNKNOWN = -1
#: Later times are dates.
LATEST_START = api.Duration(365 * 24 * api.HOUR)
NOT_STARTED = "jobs that have not started"
#: Beginnings of the states of jobs that still wait, and of those that may have ended while they waited.
_WAITING, _CANCELLED = ("pending", "queued", "waiting", "held"), ("cancel", "deleted", "revoked")
#: Dashes, or a time of zeros such as `0000-00-00T00:00:00` or `0 days 00:00:00`.
_BLANK_TIME = re.compile(r"([-\u2013\u2014?0:./+ ]|(?<=0)[TZsmh]|days)*")
#: Further words for a missing time. The errors of a spreadsheet, such as `#REF!` and `#N/A`, may hide a real one.
_NO_TIME = frozenset({"na", "n.a.", "nil", "(null)", "never", "not started", "pending"})


class LogTimes(NamedTuple):
    """Instants of each row in nanoseconds."""

    submitted: NDArray[np.int64]
    #: When the scheduler could first start it: from `submitted` to `started`.
    eligible: NDArray[np.int64]
    #: Or `UNKNOWN`.
    started: NDArray[np.int64]


def arrives_at_start(table: TextTable) -> bool:
    """Return whether the arrivals are the starts of the log, so that its waits lie before them."""
    return "start" in table.headers.get("arrival", "").lower()


def read_log_times(table: TextTable, submitted: NDArray[np.int64]) -> LogTimes:
    """Read the columns `start`, `recorded_wait` and `eligible`."""
    started = _read_log_column(table, "start", parse_instant)
    if "recorded_wait" in table and not arrives_at_start(table):
        wait = _read_log_column(table, "recorded_wait", parse_time)
        started = np.where((started == UNKNOWN) & (wait != UNKNOWN), submitted + wait, started)
    eligible = _read_log_column(table, "eligible", parse_instant)
    eligible = np.where(started == UNKNOWN, eligible, np.minimum(eligible, started))
    return LogTimes(submitted, np.maximum(eligible, submitted), started)


def leave_out_unstarted(table: TextTable, times: LogTimes, lifetime: NDArray[np.int64], *, has_jobs: bool) -> None:
    """Leave out the rows that still wait, or were cancelled while they waited."""
    # Databases write 0 for a start that never came.
    lacks_start = (times.started == UNKNOWN) | ((times.started == 0) & (times.submitted > 0))
    lacks_start &= "start" in table and not lacks_start.all()
    unstarted = lacks_start & has_jobs & ((lifetime <= 0) | ("lifetime" not in table))
    never_ran = lacks_start | (lifetime == 0)
    if has_jobs and not table.is_public and (lifetime > 0).any():
        never_ran |= (times.started == UNKNOWN) & (lifetime < 0)
    for column in ("state", "status", "job_state"):
        if column in table and never_ran.any():
            states = [cell.lower() for cell in table.peek(column)]
            may_not_have_run = np.array([state.startswith((*_WAITING, *_CANCELLED)) for state in states], np.bool_)
            unstarted |= may_not_have_run & never_ran
    if "cancel_after" in table:
        unstarted &= ~(np.array(list(map(bool, table.peek("cancel_after"))), np.bool_) & (lifetime > 0))
    # An invalid time reads as none. Only a placeholder such as "-" shows that the job never ran.
    arrivals, starts, lifetimes = map(table.peek, ("arrival", "start", "lifetime"))
    if not table.is_public:
        for row in np.flatnonzero(unstarted & (times.started == UNKNOWN)).tolist():
            if not _is_placeholder(starts[row]):
                table.skip_row(row, f"{table.quote_cell('start', starts[row])}, wanted: a time")
    for row in np.flatnonzero(unstarted & ~table.good).tolist():
        has_no_times = _is_placeholder(starts[row]) and _is_placeholder(lifetimes[row])
        unstarted[row] = arrivals[row][:1].isdecimal() and has_no_times
    table.leave_out(unstarted.tolist(), NOT_STARTED)


def _is_placeholder(cell: str) -> bool:
    """Return whether a cell states that there is no time, unlike a damaged one."""
    return is_endless(cell) or cell.lower() in _NO_TIME or _BLANK_TIME.fullmatch(cell) is not None


def keep_cancelled(table: TextTable, times: LogTimes, lifetime: NDArray[np.int64]) -> NDArray[np.int64]:
    """Give `cancel_after` to the rows that have an end but no start. Return the lifetimes, with a guess for these."""
    waited = _read_optional(table, "end", parse_instant) - times.eligible
    rows = table.good & (times.started == UNKNOWN) & (waited > 0) & ("start" in table or "recorded_wait" in table)
    if "eligible" in table.headers:
        rows &= _read_optional(table, "eligible", parse_instant) != UNKNOWN
    cells = zip(rows.tolist(), waited.tolist(), table.texts("cancel_after"), strict=True)
    unit, _ = table.units.get("cancel_after", ("", ""))
    table.add_column("cancel_after", [f"{time}ns" if is_kept else own for is_kept, time, own in cells], unit)
    count = sum(map(bool, compress(table.texts("cancel_after"), table.good.tolist())))
    table.remark(
        f"jobs that were cancelled while they waited: {count:,}; "
        "one that starts earlier here runs as long as it had waited, at most for its requested time"
    )
    return np.where(rows, waited, lifetime)


def set_first_submission(table: TextTable) -> None:
    """Let the trace count from the first submission, even if that job was held or is left out later."""
    times = _read_optional(table, "arrival", parse_instant)[table.good]
    if len(dates := times[times >= LATEST_START]):
        table.about["first_submission"] = int(dates.min())


def note_unscheduled(table: TextTable, rows: NDArray[np.bool_]) -> None:
    """Count the tasks that never got a machine, but stay in a trace because its published studies have them."""
    if count := np.count_nonzero(rows & table.good):
        table.remark(f"tasks that were never scheduled, and run from their creation to their deletion: {count:,}")


def _read_log_column(table: TextTable, column: str, parse: Callable[[str, str], int]) -> NDArray[np.int64]:
    """Return `_read_optional`. Its invalid cells count as lost input, unless the column means something else."""
    times = _read_optional(table, column, parse)
    cells = table.peek(column)
    unknown = np.flatnonzero((times == UNKNOWN) & table.good).tolist() if column in table else []
    bad = [row for row in unknown if not _is_placeholder(cells[row])]
    if not table.is_foreign(len(bad), len(bad) + int(np.count_nonzero((times != UNKNOWN) & table.good))):
        for row in bad:
            table.ignore_cell(row, f"{table.headers.get(column, column)} is {cells[row]!r:.60}, wanted: a time")
    return times


def _read_optional(table: TextTable, column: str, parse: Callable[[str, str], int]) -> NDArray[np.int64]:
    """Parse times that a row can do without. Invalid ones are `UNKNOWN`, and a note shows the first."""
    if column not in table:
        return np.full(len(table), UNKNOWN, np.int64)
    invalid: set[str] = set()

    def parse_cell(cell: str, unit: str) -> int:
        try:
            return UNKNOWN if is_endless(cell) else parse(cell, unit)
        except ValueError, api.InvalidSpec:
            invalid.add(cell)
            return UNKNOWN

    times = table.read_times(column, parse_cell, "a time")
    cells = compress(table.texts(column), table.good.tolist()) if invalid else ()
    if first := next((cell for cell in cells if cell in invalid), None):
        table.remark(f"{table.headers.get(column, column)} is not used where it is no time, such as {first!r}")
    return times
