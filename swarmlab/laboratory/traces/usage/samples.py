"""Reads a file of usage into samples: a time, a name, CPUs and memory."""

import io
import re
from collections.abc import Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.api.dispatcher import MOST_USAGE
from swarmlab.laboratory.traces.cells import (
    EMPTY,
    LEAST_BYTES,
    CellError,
    parse_cpu,
    parse_instant,
    parse_size,
    parse_time,
)
from swarmlab.laboratory.traces.column_names import NO_SETTINGS, ColumnNames, TableSettings, squeeze
from swarmlab.laboratory.traces.tables import START, TextTable, has_columns, read_table
from swarmlab.laboratory.traces.task_table import TIME_WANTED
from swarmlab.laboratory.traces.text_files import read_text
from swarmlab.laboratory.traces.trace import factorize
from swarmlab.laboratory.traces.usage.command_log import CommandLog
from swarmlab.laboratory.traces.usage.series import (
    INSTANCE,
    VALUE,
    convert_bitbrains,
    is_bitbrains,
    is_prometheus,
    read_prometheus,
    stack_columns,
)
from swarmlab.laboratory.traces.usage_curves import UNCHANGED

USAGE_COLUMNS = ("at", "service", "task", "cpus", "memory")
#: {column: other usual names}
USAGE_NAMES = {
    "at": (
        *("time", "timestamp", "datetime", "date", "ts", "epoch", "unixtime", "timestamputc", "timeutc", "tsutc"),
        *("timestampiso", "elapsed", "t"),
    ),
    "service": (
        *("servicename", "kind", "pod", "podname", "name", "job", "jobid", "taskname", "containername", "container"),
        *("names", "containerid"),
    ),
    "task": ("slot", "replica"),
    "cpus": ("cpu", "cores", "vcpus", "cpuusage", "cpuused", "cpucores", "%cpu"),
    "memory": (
        *("mem", "ram", "rss", "memorybytes", "membytes", "memoryusage", "memusage", "memoryused", "memused"),
        *("memusagelimit", "memoryusagelimit", "memoryworkingset", "ramusage"),
    ),
    "namespace": (),
    # One of the containers of a pod or service.
    "part": ("containername", "container", "name"),
}
#: Docker prints dashes for a container that starts or stops.
_EMPTY = EMPTY | {"-", "--", "undefined"}
_PLAIN = re.compile(r"[0-9][0-9.,]*(?:[eE][+-]?[0-9]+)?")
_CPU_UNIT = re.compile(r"(.*[0-9]) ?(%|[num]|cores)")
_HEADER_WORD = re.compile(r"(?i)cpu|mem|cores|(?<![a-z])(time|timestamp|at|service)(?![a-z])")


class SeriesName(NamedTuple):
    """What a sample was measured on."""

    name: str
    namespace: str
    #: The container, in a pod or service with several.
    part: str
    #: Number of the task from 1; 0 for none.
    task: int
    #: The machine, if containers on several have this name.
    instance: str


class UsageSamples(NamedTuple):
    """The rows of a table of usage, of which only `table.good` count."""

    table: TextTable
    at: NDArray[np.int64]
    #: Index in `names`.
    series: NDArray[np.int32]
    names: Sequence[SeriesName]
    #: As in `UsageCurves`.
    amounts: NDArray[np.int64]
    #: Time between two samples if the user gave it, else 0.
    every: int
    #: What to do if the CPUs are no cores; empty if the file has their unit.
    unit_advice: str
    #: Sorted times at which the collector ran, even if it found no container.
    rounds: NDArray[np.int64]
    #: Whether each round lists all that runs. In a table of one's own, a row holds until the next.
    is_complete: bool
    #: For each row, whether a collector lists its container without any value.
    has_failed: NDArray[np.bool_]


def has_usage_columns(start: str, *columns: str) -> bool:
    """Return whether a file that begins with this text has these columns of usage."""
    text = "".join(CommandLog(partial(_is_header, NO_SETTINGS))(io.StringIO(start, newline=""))).lstrip("\n")
    return has_columns(text, columns, ColumnNames(USAGE_NAMES))


def _is_header(settings: TableSettings, line: str) -> bool:
    chosen = (squeeze(column.header) for column in settings.columns.values() if not column.header.isdecimal())
    return bool(_HEADER_WORD.search(line)) or any(header in squeeze(line) for header in chosen)


def read_samples(path: Path, settings: TableSettings = NO_SETTINGS) -> UsageSamples:
    """Read a file of usage.

    Raises:
        NotFound: The file does not exist.
        InvalidSpec: It lacks times, names, amounts or a unit. The message says what to add.
    """
    if settings.share < 1 or settings.split:
        raise api.InvalidSpec(f"{path}?{settings.text}: the settings per and thin are for tasks, and this is usage")
    log = CommandLog(partial(_is_header, settings))
    table = _open_table(path, settings, log)
    _check_columns(table)
    table.skip_chosen()
    table.leave_out((name == "--" for name in table.texts("service")), "their containers have no name yet")
    numbers = table.numbers("task", 0, empty=0, whole=True).astype(np.int64).tolist()
    # Beside a name, Docker's column `Container` has the id.
    has_parts = table.headers.get("service", "").startswith(("pod", "service"))
    parts = table.texts("part") if has_parts else [""] * len(table)
    series, keys = factorize(
        zip(table.texts("service"), table.texts("namespace"), parts, numbers, table.texts(INSTANCE), strict=True)
    )
    if every := _read_duration(table, "every"):
        at = _count_rounds(series) * every
    else:
        at = table.read_times("at", parse_instant, TIME_WANTED)
    advice = _check_units(table)
    cpus = table.read_amounts("cpus", _parse_cpu, "a number of CPUs, 0 or more")
    memory = table.read_amounts("memory", _parse_memory, "a size such as 2GiB, 0 or more")
    amounts = np.array([cpus, memory], np.int64)
    is_blank = (amounts == UNCHANGED).all(axis=0) & table.good
    table.leave_out(is_blank, "they have neither cpus nor memory")
    _doubt_unread_amounts(table)
    for column, own in zip(("cpus", "memory"), amounts, strict=True):
        # A table that swarmlab writes has both columns in any case.
        if len(table) and column in table and (own == UNCHANGED).all() and table.headers.get("at") != "at":
            header = table.headers[column]
            table.left_out.doubt(f"{path}: the column {header} has no values; to do without, add ?ignore={header}")
    names = [SeriesName(*key) for key in keys]
    rounds = np.union1d(at[table.good], _read_empty_rounds(table, () if every else log.times.values()))
    is_complete = bool(every or log.times) or VALUE in table.headers.values() or _is_docker_stats(table)
    shift = _read_duration(table, "shift")
    return UsageSamples(
        table, at + shift, series, names, amounts, every, advice, rounds + shift, is_complete, is_blank & is_complete
    )


def _read_empty_rounds(table: TextTable, times: Iterable[str]) -> NDArray[np.int64]:
    """Return those times of a log that no row has."""
    cells = sorted(set(times).difference(table.peek("at")))
    rounds = table.with_rows({"at": cells}, range(len(cells)))
    return rounds.read_times("at", parse_instant, TIME_WANTED)[rounds.good] if cells else np.zeros(0, np.int64)


def _is_docker_stats(table: TextTable) -> bool:
    """Return whether the memory has the form `USED / LIMIT`."""
    return any("/" in cell and cell.lower() not in _EMPTY for cell in table.peek("memory"))


def _open_table(path: Path, settings: TableSettings, log: CommandLog) -> TextTable:
    start = read_text(path, START)
    if is_prometheus(start):
        return read_prometheus(path, read_text(path), settings)
    if '"cpu_stats"' in start:
        raise api.InvalidSpec(f"{path}: raw counters of Docker's API, wanted: the output of docker stats")
    names, is_header = ColumnNames(USAGE_NAMES, settings.columns, settings.ignored), partial(_is_header, settings)
    top = "".join(CommandLog(is_header)(io.StringIO(start, newline=""))).lstrip("\n")
    choices = ("service", "cpus"), ("service", "memory"), ("at",), ("service",)
    wanted = next((columns for columns in choices if has_columns(top, columns, names)), ())
    table = read_table(
        path, wanted, settings, rename=names, numbered=names.by_number, prepare=None if names.by_number else log
    )
    table.units = {column: names.unit(column, header) for column, header in table.headers.items()}
    if table.headers.get("cpus", "").startswith("%"):
        table.units["cpus"] = "%", ""
    if log.times and "at" not in table:
        table.add_column("at", log.times_of(table.lines))
    elif table.headers.get("at") == "time" and "date" in table and re.match(r"[0-9]+:", "".join(table.peek("at")[:1])):
        table.add_column("at", list(map(" ".join, zip(table.texts("date"), table.texts("at"), strict=True))))
    if is_bitbrains(start):
        convert_bitbrains(table)
    elif "service" not in table and "task" in table:
        table.use_columns(service="task")
        table.add_column("task", [""] * len(table))
    elif "at" in table and not any(column in table for column in ("service", "cpus", "memory")):
        return stack_columns(table)
    return table


def _check_columns(table: TextTable) -> None:
    seen = f"{table.path}: has the columns {', '.join(table.headers.values())[:200]}"
    if not len(table):
        table.report(may_be_empty="service" in table)  # A node may be idle.
    for name, column in table.settings.columns.items():
        if name not in table:
            raise api.InvalidSpec(f"{seen}, wanted: {column.header}")
    if {"cpucores", "cpu%", "memorybytes", "memory%"} <= set(map(squeeze, table.headers.values())):
        raise api.InvalidSpec(f"{table.path}: the usage of nodes, wanted: that of tasks, as from kubectl top pods")
    if "service" not in table:
        raise api.InvalidSpec(
            f"{seen}, wanted: one with the names of services, containers or pods; add ?service=COLUMN"
        )
    if "cpus" not in table and "memory" not in table:
        raise api.InvalidSpec(f"{seen}, wanted: cpus or memory; add ?cpus=COLUMN:UNIT&memory=COLUMN:UNIT")
    if "at" not in table and "every" not in table.settings.options:
        raise api.InvalidSpec(
            f"{table.path}: the samples have no times; add the time between two, as in '{table.path}?every=10s', "
            f"or name a column with ?at=COLUMN. If it is a table of tasks, write csv:{table.path}?arrival=COLUMN"
        )


def _read_duration(table: TextTable, setting: str) -> int:
    text = table.settings.options.get(setting)
    if text is None:
        return 0
    error = api.InvalidSpec(f"{table.path}: {setting}={text}, wanted: a duration such as 10s or 2h")
    try:
        duration = parse_time(text.lstrip("+-")) * (-1 if text.startswith("-") else 1)
    except (ValueError, api.InvalidSpec) as cause:
        raise error from cause
    if setting == "every" and duration <= 0:
        raise error
    return duration


def _count_rounds(series: NDArray[np.int32]) -> NDArray[np.int64]:
    """Return the number of each row's round of samples. The next round begins where a name is repeated."""
    latest: dict[int, int] = {}
    rounds, number = [], 0
    for own in series.tolist():
        number += latest.get(own) == number
        latest[own] = number
        rounds.append(number)
    return np.array(rounds, np.int64)


def _check_units(table: TextTable) -> str:
    """Refuse plain numbers that are unlikely to be cores and bytes. Return `UsageSamples.unit_advice`."""
    plain = {
        column: [cell for cell in dict.fromkeys(table.peek(column)) if _PLAIN.fullmatch(cell) and cell.strip("0.,")]
        for column in ("cpus", "memory")
        if not table.units.get(column, ("", ""))[0]
    }
    if sizes := plain.get("memory"):
        header = table.headers["memory"]
        wholes = (re.split("[.,]", cell)[0] for cell in sizes)
        if all(whole.isdecimal() and float(whole) < LEAST_BYTES for whole in wholes) and "e" not in sizes[0].lower():
            if len(sizes) * 2 >= len(set(table.peek("memory")) - _EMPTY):
                raise api.InvalidSpec(
                    f"{table.path}: {header} is {sizes[0]!r}, wanted: a size with its unit; add one such as "
                    f"?memory={header}:MiB"
                )
        elif header == VALUE:
            table.units["memory"] = "b", ""
    header = table.headers.get("cpus", "")
    if not plain.get("cpus") or re.search("cpus|cores", header):
        return ""
    advice = f"give its unit, as in '{table.path}?cpus={header}:%', or :cores or :millicores"
    if _is_docker_stats(table):  # That command prints percentages.
        raise api.InvalidSpec(f"{table.path}: {header} is {plain['cpus'][0]!r}, which may be percent; {advice}")
    table.remark(f"{header} has no unit, and is read as cores")
    return advice


def _doubt_unread_amounts(table: TextTable) -> None:
    """Add a doubt if a resource is missing, and an unused column may have it."""
    unused = {name: header for name, header in table.unused_columns.items() if not name.endswith("(ignored)")}
    for resource, words, unit in ("cpus", "cpu|core|proc|load|util", "%"), ("memory", "mem|ram(?!p)|rss", "MiB"):
        if resource not in table and (headers := [one for one in unused.values() if re.search(words, one)]):
            table.left_out.doubt(
                f"{table.path}: the column {headers[0]} is not read; name it with its unit, as in "
                f"'{table.path}?{resource}={headers[0]}:{unit}', or add ?ignore={','.join(headers)}"
            )
    table.is_public = "cpus" in table and "memory" in table


def _parse_cpu(cell: str, unit: str) -> int:
    if cell.lower() in _EMPTY:
        return UNCHANGED
    own = _CPU_UNIT.fullmatch(cell)
    return _check_amount(parse_cpu(own[1], own[2]) if own else parse_cpu(cell, unit))


def _parse_memory(cell: str, unit: str) -> int:
    used = cell if cell.lower() in _EMPTY else cell.partition("/")[0].strip()
    if used.endswith("%"):
        raise CellError("a size such as 2GiB, since a percentage does not say of what")
    return UNCHANGED if used.lower() in _EMPTY else _check_amount(parse_size(used, unit))


def _check_amount(amount: int) -> int:
    if not 0 <= amount <= MOST_USAGE:
        raise ValueError
    return amount
