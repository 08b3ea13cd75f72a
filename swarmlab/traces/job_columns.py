"""Reads the columns of a table that say which rows are a job, whose it is, and how much time it requests."""

from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.traces.cells import EMPTY, parse_instant, parse_lifetime
from swarmlab.traces.column_names import squeeze
from swarmlab.traces.tables import TextTable
from swarmlab.traces.trace import NO_JOB, TraceJob, factorize

JOB_COLUMNS = ("job", "user", "queue", "priority", "requested")
#: Requested times that are none, as Slurm writes them.
_UNLIMITED = frozenset({"unlimited", "partition_limit", "invalid"})
#: Number of rows that show whether the column `queue` has waits.
_SAMPLE = 100


def read_jobs(table: TextTable, at: NDArray[np.int64]) -> tuple[list[TraceJob], NDArray[np.int32]]:
    """Return the jobs of a table, and for each row the index of its job or `NO_JOB`.

    A table has jobs if it has one of `JOB_COLUMNS`, `node_count` or `job_name`, or the setting `per`. Rows with the
    same arrival and `job`, otherwise `batch`, are one job, and the first one has its properties. Replicas of services,
    and rows with an empty `job`, are none.
    """
    has_names = squeeze(table.headers.get("kind", "")) == "jobname"
    if not (has_names or table.settings.split or any(column in table for column in (*JOB_COLUMNS, "node_count"))):
        return [], np.full(len(table), NO_JOB, np.int32)
    keys: Sequence[str | int]
    if "job" in table:
        keys = names = table.texts("job")
    else:
        keys = [batch or row for row, batch in enumerate(table.texts("batch"))]
        given = table.texts("kind" if has_names else "batch")
        names = [name or str(number) for number, name in enumerate(given, 1)]
    users, queues = table.texts("user"), _read_queues(table, at)
    priorities = table.numbers("priority", -(2.0**53), empty=0, whole=True).astype(np.int64).tolist()
    requests = table.read_amounts("requested", _parse_request, "seconds or a duration such as 10m, or nothing")
    is_job = np.array([bool(name) and not own for name, own in zip(names, table.texts("service"), strict=True)], bool)
    rows = np.flatnonzero(is_job & table.good)
    numbers, _ = factorize(zip([keys[row] for row in rows.tolist()], at[rows].tolist(), strict=True))
    job = np.full(len(table), NO_JOB, np.int32)
    job[rows] = numbers
    jobs = [
        TraceJob(name=names[row], user=users[row], queue=queues[row], priority=priorities[row], requested=requests[row])
        for row in rows[np.unique(numbers, return_index=True)[1]].tolist()
    ]
    return jobs, job


def cut_at_requests(
    table: TextTable, lifetime: NDArray[np.int64], jobs: Sequence[TraceJob], job: NDArray[np.int32]
) -> NDArray[np.int64]:
    """Return the lifetimes of the rows, at most the requested time of their jobs. A note counts the longer ones."""
    limit = np.array([*(one.requested for one in jobs), 0], np.int64)[job]
    longer = (limit > 0) & (lifetime > limit)
    if longer.any():
        table.remark(f"jobs that ran longer than they requested, and now end then: {len(np.unique(job[longer])):,}")
    return np.where(longer, limit, lifetime)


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
        except (ValueError, api.InvalidSpec):
            return False

    if 2 * sum(map(is_wait, rows)) <= len(rows) or all(queues[row] == "0" for row in rows):
        return queues
    table.remark(f"{table.headers['queue']} has the waits of the log, which a run computes itself")
    return [""] * len(table)
