"""The table `usage.csv`: what each task of a service, or a single task, uses from a time on."""

from collections.abc import Callable, Iterator, Sequence
from functools import partial

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.api.dispatcher import MOST_USAGE
from swarmlab.traces.cells import EMPTY, parse_cpu, parse_instant, parse_size
from swarmlab.traces.log_times import LATEST_START
from swarmlab.traces.tables import TextTable
from swarmlab.traces.task_table import TIME_WANTED
from swarmlab.traces.trace import Trace, factorize, merge_reports
from swarmlab.traces.usage_curves import NO_CURVE, UNCHANGED, build_curves

USAGE_COLUMNS = ("at", "service", "task", "cpus", "memory")
#: {column: other usual names}
USAGE_NAMES = {
    "at": ("time", "timestamp", "datetime", "date", "ts"),
    "service": ("servicename", "kind", "name", "job", "jobid", "taskname"),
    "task": ("slot", "replica"),
    "cpus": ("cpu", "cores", "vcpus", "cpuusage", "cpuused", "cpucores"),
    "memory": ("mem", "ram", "rss", "memorybytes", "membytes", "memoryusage", "memusage", "memoryused"),
}


def read_usage(trace: Trace, table: TextTable, names: Sequence[str]) -> Trace:
    """Return the trace with the usage in the table. `names` are those of the services and kinds in `tasks.csv`.

    Raises:
        InvalidSpec: No row is valid, the table has no amounts, or its times do not fit those of the tasks.
    """
    if "cpus" not in table and "memory" not in table:
        raise api.InvalidSpec(
            f"{table.path}: has the columns {', '.join(table.headers.values())}, wanted: cpus or memory"
        )
    tasks = _tasks_by_name(trace, frozenset(names))
    at = table.read_times("at", parse_instant, TIME_WANTED)
    owners = table.read("service", tasks.__getitem__, "a service, kind or job of tasks.csv", ())
    numbers = table.numbers("task", 0, empty=0, whole=True).astype(np.int64).tolist()
    for row, (own, number, cell) in enumerate(zip(owners, numbers, table.texts("task"), strict=True)):
        if not 0 < number <= len(own) and cell.lower() not in EMPTY:
            table.skip_row(row, f"task is {number}, wanted: 1 to {len(own)}, or nothing for all tasks")
    cpus = table.read_amounts("cpus", partial(_parse_amount, parse_cpu), "a number of CPUs, 0 or more")
    memory = table.read_amounts("memory", partial(_parse_amount, parse_size), "a size such as 2GiB, 0 or more")
    amounts = np.array([cpus, memory], np.int64)
    table.leave_out((amounts == UNCHANGED).all(axis=0), "they have neither cpus nor memory")
    rows, services = np.flatnonzero(table.good), table.texts("service")
    of_rows, keys = factorize((numbers[row], services[row]) for row in rows.tolist())
    if len(replaced := rows[_find_replaced(at[rows], of_rows, amounts[:, rows])]):
        table.remark(
            f"rows that a later one for the same tasks and time replaces: {len(replaced):,}; the first is for "
            f"{services[replaced[0]]} at {table.texts('at')[replaced[0]]}; rows of single tasks need the column task"
        )
    table.report()
    if (at[rows].min() < LATEST_START) != (trace.at[0] < LATEST_START):
        seen = table.texts("at")[rows[0]]
        raise api.InvalidSpec(f"{table.path}: at is {seen!r}, wanted: dates here and in tasks.csv, or in neither")
    curve = np.full(len(trace), NO_CURVE, np.int32)
    for (number, name), place in sorted((key, place) for place, key in enumerate(keys)):
        curve[tasks[name][number - 1] if number else tasks[name]] = place
    usage = build_curves(at[rows], of_rows, amounts[:, rows])
    return replace(
        trace, usage=usage, curve=curve, about={**trace.about, **merge_reports((trace.about, table.left_out.about()))}
    )


def _find_replaced(at: NDArray[np.int64], curve: NDArray[np.int32], amounts: NDArray[np.int64]) -> NDArray[np.bool_]:
    """Return for each row whether a later one gives another amount for the same curve and time."""
    order, replaced = np.lexsort((at, curve)), np.zeros(len(at), np.bool_)
    for amount in amounts:
        rows = order[amount[order] != UNCHANGED]
        replaced[rows[:-1]] |= (np.diff(at[rows]) == 0) & (np.diff(curve[rows]) == 0) & (np.diff(amount[rows]) != 0)
    return replaced


def _parse_amount(parse: Callable[[str, str], int], cell: str, unit: str) -> int:
    if cell.lower() in EMPTY:
        return UNCHANGED
    if parse is parse_cpu and cell.endswith("%"):
        cell, unit = cell[:-1].strip(), "%"
    if not 0 <= (amount := parse(cell, unit)) <= MOST_USAGE:
        raise ValueError
    return amount


def _tasks_by_name(trace: Trace, names: frozenset[str]) -> dict[str, list[int]]:
    """Return {name of a service, kind or job: its tasks, in the order of their arrivals}."""
    # Rows with one name and different sizes have become the kinds NAME, NAME-2 and so on.
    stems = ((kind.name, kind.name.rpartition("-")[0]) for kind in trace.kinds)
    written = [stem if stem and stem in names and name not in names else name for name, stem in stems]
    of_kinds: dict[str, list[int]] = {}
    of_jobs: dict[str, list[int]] = {}
    for task, (kind, job) in enumerate(zip(trace.kind.tolist(), trace.job.tolist(), strict=True)):
        of_kinds.setdefault(written[kind], []).append(task)
        if job >= 0:
            of_jobs.setdefault(trace.jobs[job].name, []).append(task)
    return of_jobs | of_kinds


def to_usage_rows(trace: Trace) -> Iterator[Sequence[object]]:
    """Yield the rows of the table; none for a trace without usage."""
    if (usage := trace.usage) is None:
        return
    owners: dict[int, list[tuple[str, int | str]]] = {}
    tasks = _tasks_by_name(trace, frozenset())
    for kind in trace.kinds:
        curves = trace.curve[tasks[kind.name]].tolist()
        for number, curve in enumerate(curves, 1) if len(set(curves)) > 1 else [(0, curves[0])]:
            owners.setdefault(curve, []).append((kind.name, number or ""))
    # A recording or a slice may have several rows for one time.
    merged: dict[tuple[int, int], list[str]] = {}
    for at, curve, cpu, memory in zip(usage.at.tolist(), usage.curve.tolist(), *usage.amounts.tolist(), strict=True):
        cells = merged.setdefault((at, curve), ["", ""])
        cells[0] = cells[0] if cpu == UNCHANGED else api.format_cpus(cpu)
        cells[1] = cells[1] if memory == UNCHANGED else f"{memory}B"
    for (at, curve), cells in merged.items():
        for owner in owners.get(curve, ()):
            yield api.format_cpus(at), *owner, *cells
