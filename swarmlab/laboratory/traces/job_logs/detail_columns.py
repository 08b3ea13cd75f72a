"""Reads and writes the columns that only some tables of jobs have: accounts, arrays, dependencies, cancellations.

A log records when a job became eligible, but in a replay the jobs that it needs end at other times. If the recorded
ends explain that time, the job arrives at its submission, and the simulation holds it back. Otherwise the time stays.
"""

import re
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cache
from typing import Any, Literal

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.api.job_details import NO_DETAILS, JobDependency, JobDetails
from swarmlab.laboratory.traces.job_logs.dependencies import (
    DEPENDENCIES_WANTED,
    SINGLETON,
    WrittenDependency,
    check_cycles,
    format_dependencies,
    index_names,
    parse_dependencies,
)
from swarmlab.laboratory.traces.job_logs.log_times import UNKNOWN, LogTimes
from swarmlab.laboratory.traces.notes import (
    NoteCode,
)
from swarmlab.laboratory.traces.tables.cells import EMPTY, parse_lifetime
from swarmlab.laboratory.traces.tables.tables import TextTable
from swarmlab.laboratory.traces.trace import ENDLESS, TraceJob


def _to_text(cell: str) -> str:
    return "" if cell.lower() in EMPTY or cell in ("(null)", "-1") else cell


def _to_switch(cell: str) -> bool:
    return _to_text(cell).lower() not in ("", "0", "0.0", "no", "false")


def _to_number(cell: str) -> int:
    return 0 if cell.lower() in EMPTY else int(cell.removesuffix(".0"))


#: {column, which is a field of `JobDetails`: its parser}. Only numbers can be invalid.
_DETAILS: Mapping[str, Callable[[str], Any]] = {
    **dict.fromkeys(("account", "qos", "features", "gpu_kind"), _to_text),
    **dict.fromkeys(("exclusive", "is_earlier"), _to_switch),
    "array": lambda cell: "" if cell in ("0", "0.0") else _to_text(cell).removesuffix(".0"),
    **dict.fromkeys(
        ("throttle", "least_nodes", "least_cpus", "least_memory", "spare_gpus"), lambda cell: max(_to_number(cell), 0)
    ),
    "nice": _to_number,
    "queues": lambda cell: tuple(cell.split(",")) if "," in cell else (),
}
#: Columns that are fields of `TraceJob`.
_DURATIONS = ("cancel_after", "held_for")
DETAIL_COLUMNS = (*_DETAILS, "dependencies", *_DURATIONS, "earlier_nodes")
#: {field that the simulation itself does not act on: number of different values from which on it matters}
_FOR_QUEUES = {"account": 2, "qos": 2, "nice": 1}
_FOR_SITES = {"exclusive": 1, "features": 1}
#: A scheduler notices within this time that a dependency is met. A job that became eligible later had another reason.
_NOTICED = 2 * api.MINUTE
_FAILED = ("FAIL", "CANCEL", "TIMEOUT", "OUT_OF", "NODE_FAIL")
_KINDS: Mapping[str, Literal["afterok", "after"]] = {"afterok": "afterok", "aftercorr": "afterok", "after": "after"}


def detail_cells(job: TraceJob) -> dict[str, object]:
    """Return {column: cell} for those of `DETAIL_COLUMNS` in which a job has a value."""
    cells: dict[str, object] = {
        **{name: getattr(job.details, name) for name in _DETAILS},
        **{name: api.format_cpus(getattr(job, name)) for name in _DURATIONS if getattr(job, name)},
        "queues": ",".join(job.details.queues),
        "dependencies": format_dependencies(job.details),
        "earlier_nodes": job.details.node_list,
    }
    return {name: "yes" if cell is True else cell for name, cell in cells.items() if cell}


class DetailColumns:
    """The parsed columns. Creating it skips the rows with invalid cells."""

    def __init__(self, table: TextTable) -> None:
        self._table = table
        self._details = {
            name: table.read(name, parse, "a whole number", 0) for name, parse in _DETAILS.items() if name in table
        }
        self._details["node_list"] = list(table.texts("earlier_nodes"))
        self._needs = table.read("dependencies", parse_dependencies, DEPENDENCIES_WANTED, ())
        self._durations = {
            name: table.read_amounts(name, parse_lifetime, "seconds or a duration such as 10m, or nothing")
            for name in _DURATIONS
            if name in table
        }

    def add_to(
        self, jobs: list[TraceJob], rows: list[int], times: LogTimes, lifetime: NDArray[np.int64], *, is_log: bool
    ) -> None:
        """Give the jobs the values of their `rows`. The other arguments have an entry for each job.

        If its dependencies or its throttle explain why a job became eligible late, `times.eligible` gets the earlier
        time, since the simulation holds the job back itself. Raises InvalidSpec for a cycle.
        """
        table, known = self._table, {NO_DETAILS: NO_DETAILS}
        for number, row in enumerate(rows):
            details = JobDetails(**{name: column[row] for name, column in self._details.items()})
            # A job that is cancelled at once still has its chance to start.
            durations = {name: max(column[row], 1) for name, column in self._durations.items() if column[row] >= 0}
            jobs[number] = replace(jobs[number], details=known.setdefault(details, details), **durations)
        for fields, where, code in (
            (_FOR_QUEUES, "by a queue such as slurm", NoteCode.WITHOUT_SITE_QUEUE),
            (_FOR_SITES, "on the nodes of a slurm.conf", NoteCode.WITHOUT_SITE_NODES),
        ):
            values = {name: {getattr(one, name) for one in known} - {"", 0} for name in fields}
            if names := [table.headers.get(name, name) for name, least in fields.items() if len(values[name]) >= least]:
                table.remark(f"{', '.join(names)} {'are' if names[1:] else 'is'} not used, except {where}", code)
        if any(one.throttle and not one.array for one in known):
            table.remark(f"{table.headers.get('throttle', 'throttle')} is not used for jobs without an array")
        arrays: dict[tuple[str, int], list[int]] = {}
        for number, job in enumerate(jobs):
            if job.details.throttle and job.details.array:
                arrays.setdefault((job.details.array, times.submitted.item(number)), []).append(number)
        for members in arrays.values():
            times.eligible[members] = times.eligible[members].min()
        if any(self._needs):
            self._add_needs(jobs, rows, times, lifetime, is_log=is_log)
            check_cycles(jobs, table.path)

    def _add_needs(
        self, jobs: list[TraceJob], rows: list[int], times: LogTimes, lifetime: NDArray[np.int64], *, is_log: bool
    ) -> None:
        table, members = self._table, index_names(jobs)
        cells, states = table.peek("dependencies"), table.peek("state")
        runs = Counter(job.name for job in jobs)
        ends = np.where((times.started == UNKNOWN) | (lifetime == ENDLESS), UNKNOWN, times.started + lifetime)
        unused: list[str] = []

        @cache
        def recorded_time(need: WrittenDependency) -> int:
            return int((times.started if need.kind == "after" else ends)[members[need.job]].max()) + need.delay

        @cache
        def is_never_met(need: WrittenDependency) -> bool:
            has_failed = any(states[rows[other]].startswith(_FAILED) for other in members.get(need.job, ()))
            return "state" in table and need.job in members and need.kind == ("afterok" if has_failed else "afternotok")

        for number, written in self._resolve(jobs, rows, times, members):
            job, start, needs_one = jobs[number], times.started.item(number), "?" in cells[rows[number]]
            wanted = [need for need in written if not (needs_one and is_never_met(need))] or written
            needs = [need for need in wanted if need.job in members and runs[need.job] <= 1]
            if is_log and start != UNKNOWN:
                # Somebody has removed such a dependency after the submission.
                met = [need for need in needs if recorded_time(need) <= start + _NOTICED and need.job != job.name]
                needs = needs if needs_one and met else met
            if len(needs) < len(wanted):
                unused.append(job.name)
                needs = [] if needs_one else needs
            elif needs and times.eligible[number] <= (min if needs_one else max)(map(recorded_time, needs)) + _NOTICED:
                times.eligible[number] = times.submitted[number]
            own = tuple(JobDependency(need.job, _KINDS.get(need.kind, "afterany"), need.delay) for need in needs)
            jobs[number] = replace(job, details=replace(job.details, needs=own, needs_one=needs_one and len(own) > 1))
        if unused:
            table.remark(
                "jobs with a dependency that is not used, since the other job is missing, occurs twice or ended too "
                f"late: {len(unused):,}; the first is {unused[0]}"
            )

    def _resolve(
        self, jobs: Sequence[TraceJob], rows: list[int], times: LogTimes, members: Mapping[str, list[int]]
    ) -> Iterator[tuple[int, list[WrittenDependency]]]:
        """Yield each job that has dependencies, with the names that `singleton` and `aftercorr` stand for."""
        titles = self._table.peek("jobname" if "jobname" in self._table else "kind")
        cells = self._table.peek("dependencies")
        #: {(user, title): its jobs since the last singleton}
        namesakes: dict[tuple[str, str], list[str]] = {}
        for number in np.argsort(times.submitted, kind="stable").tolist():
            job, row, needs = jobs[number], rows[number], list[WrittenDependency]()
            key = job.user, titles[row]
            is_one_name = " " in cells[row] and cells[row] in members
            for need in [WrittenDependency("afterok", cells[row])] if is_one_name else self._needs[row]:
                if need.kind == SINGLETON and titles[row]:
                    needs += [WrittenDependency("afterany", name) for name in namesakes.pop(key, ())]
                elif need.kind == "aftercorr" and (twin := f"{need.job}_{job.name.rpartition('_')[2]}") in members:
                    needs.append(need._replace(job=twin))
                else:
                    # Spreadsheets write 7.0, and PBS 7.server or 7[].server.
                    number_only = re.sub(r"(?<=[0-9\]])[.@].*", "", need.job).removesuffix("[]")
                    known = filter(members.__contains__, (need.job, number_only, f"{number_only}.0"))
                    needs.append(need._replace(job=next(known, number_only)))
            namesakes.setdefault(key, []).append(job.name)
            if needs:
                yield number, list(dict.fromkeys(needs))
