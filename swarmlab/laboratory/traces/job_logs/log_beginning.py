"""A log that begins in the middle. Of the time before, it has only the jobs that still ran or waited."""

from collections.abc import Sequence

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.laboratory.traces.job_logs.log_times import UNKNOWN, LogTimes
from swarmlab.laboratory.traces.tables.tables import TextTable
from swarmlab.laboratory.traces.trace import ENDLESS, Trace, TraceJob

#: A guess needs so many later jobs, and so many missing numbers among the earlier ones.
_MIN_LATER, _MIN_MISSING = 20, 5


def mark_earlier_jobs(
    table: TextTable, jobs: list[TraceJob], rows: Sequence[int], times: LogTimes, lifetime: NDArray[np.int64]
) -> None:
    """Let the jobs that ran at the beginning arrive at their start, and hold those that waited until the beginning.

    The arguments have an entry for each job. `jobs`, `times.eligible` and `table.about` are changed.

    Raises:
        InvalidSpec: The log has no starts, or no job after the beginning.
    """
    begin, why = table.settings.begin, ""
    if begin is None:
        begin = _guess_beginning(table, rows, times, lifetime)
        why = "; gaps in the job numbers suggest that, and ?begin=TIME or ?begin=no corrects it"
    if not begin:
        return
    if (times.started == UNKNOWN).all() or begin > times.eligible.max():
        wanted = "a log with the starts of its jobs, and a time before its last submission"
        raise api.InvalidSpec(f"{table.path}?{table.settings.text}, wanted for begin: {wanted}")
    earlier, nodes = np.flatnonzero(times.eligible < begin).tolist(), table.texts("nodelist")
    has_started = (times.started != UNKNOWN) & (times.started < begin)
    for number in earlier:
        job, details = jobs[number], replace(jobs[number].details, is_earlier=True)
        if has_started[number]:
            times.eligible[number] = times.started[number]
            details = replace(details, needs=(), needs_one=False, node_list=nodes[rows[number]])
            jobs[number] = replace(job, details=details)
        else:
            jobs[number] = replace(job, details=details, held_for=begin - times.eligible.item(number))
    table.about["begin"] = begin / api.SECOND
    started = int(has_started.sum())
    table.remark(
        f"the log begins in the middle, when {started:,} of its jobs had started and {len(earlier) - started:,} "
        f"waited; these are a warm-up, which the metrics leave out{why}"
    )


def _guess_beginning(table: TextTable, rows: Sequence[int], times: LogTimes, lifetime: NDArray[np.int64]) -> int:
    """Return the first end if far more of Slurm's numbers are missing before it than after it; otherwise 0."""
    ends = (times.started + lifetime)[(times.started != UNKNOWN) & (lifetime != ENDLESS)]
    if "jobid" not in table or not len(ends):
        return 0
    ids = [cell.replace("+", "_").partition("_") for cell in table.peek("jobid")]
    if not all(ids[row][0].isdecimal() and len(ids[row][0]) < 12 for row in rows):
        return 0
    numbers, is_early = np.array([int(ids[row][0]) for row in rows]), times.submitted < ends.min()
    if not is_early.any() or np.count_nonzero(~is_early) < _MIN_LATER:
        return 0
    raw = [*(number for number, _, _ in ids), *table.peek("jobidraw")]
    present = np.unique([int(cell) for cell in raw if cell.isdecimal() and len(cell) < 12])
    # Each job of an array takes a number, which only JobIDRaw shows.
    hidden = np.array([bool(ids[row][1]) for row in rows]) & ("jobidraw" not in table)
    first, middle, last = int(numbers.min()), int(numbers[~is_early].min()), int(numbers.max()) + 1
    counts = np.diff(np.searchsorted(present, [first, middle, last]))
    early = middle - first - counts[0] - np.count_nonzero(hidden & (times.started <= times.submitted[~is_early].min()))
    late = last - middle - counts[1] - np.count_nonzero(hidden & ~is_early)
    is_cut = early >= _MIN_MISSING and early / (middle - first) > 0.1 + 2 * max(late, 0) / (last - middle)
    return int(ends.min()) if is_cut else 0


def earlier_period(trace: Trace) -> api.Duration:
    """Return the shortest warm-up that leaves out the jobs from before the beginning; 0 if there are no others."""
    earlier = [number for number, job in enumerate(trace.jobs) if job.details.is_earlier]
    if not earlier:
        return api.Duration(0)
    later = trace.at[trace.at > trace.at[trace.job == earlier[-1]][0]]
    return api.Duration(int(later[0]) if len(later) else 0)
