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
from swarmlab.api.dispatcher import MAX_USAGE
from swarmlab.laboratory.traces.files.text_files import read_text
from swarmlab.laboratory.traces.job_logs.log_times import LATEST_START
from swarmlab.laboratory.traces.tables.cells import (
    CPU_UNITS,
    EMPTY,
    MIN_BYTES,
    CellError,
    parse_cpu,
    parse_instant,
    parse_size,
    parse_time,
)
from swarmlab.laboratory.traces.tables.column_names import NO_SETTINGS, ColumnNames, TableSettings, squeeze
from swarmlab.laboratory.traces.tables.local_notation import rewrite_dates
from swarmlab.laboratory.traces.tables.tables import START, TextTable, has_columns, read_table
from swarmlab.laboratory.traces.task_tables.task_table import TIME_WANTED
from swarmlab.laboratory.traces.trace import SkippedRows, factorize, join_names
from swarmlab.laboratory.traces.usage.command_log import RANDOM_LETTER, CommandLog
from swarmlab.laboratory.traces.usage.series import (
    TASK_NAME,
    VALUE,
    convert_bitbrains,
    is_bitbrains,
    is_prometheus,
    read_prometheus,
    stack_columns,
    to_bytes,
)
from swarmlab.laboratory.traces.usage_curves import UNCHANGED

USAGE_COLUMNS = ("at", "service", "task", "cpus", "memory")
#: {column: other usual names}
USAGE_NAMES = {
    "at": (
        *("time", "timestamp", "datetime", "date", "ts", "epoch", "unixtime", "timestamputc", "timeutc", "tsutc"),
        *("timestampiso", "unixtimestamp", "elapsed", "t"),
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
    "node": ("nodename", "hostname", "host", "instance", "machine"),
    # One of the containers of a pod or service.
    "part": ("containername", "container", "name"),
}
#: A container has stopped, or a collector has paused, if so many samples are missing.
MISSED_SAMPLES = 3
#: Docker prints dashes for a container that starts or stops.
_EMPTY = EMPTY | {"-", "--", "undefined"}
#: A log that begins with so many times and nothing else is one of usage.
_IDLE_LINES = 20
_PLAIN = re.compile(r"[0-9][0-9.,]*(?:[eE][+-]?[0-9]+)?")
_CPU_UNIT = re.compile(r"(.*[0-9]) ?(%|[num]|cores)")
_TIME_WORD = re.compile(r"time|date|epoch|unix|when|utc|(^|_)(at|ts)(_|$)")
_POD_NAME = re.compile(rf".+-{RANDOM_LETTER}{{5}}")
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
    #: Where it ran, if that is known.
    node: str = ""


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
    #: For each row, whether it is a sample of a container, even of one that is no task.
    measured: NDArray[np.bool_]
    #: Whether it is a log of `docker stats`, which sees only the containers of one node.
    is_of_one_engine: bool
    #: The node of all rows, if that is known.
    node: str = ""

    @property
    def is_own_table(self) -> bool:
        """Whether it has the form that swarmlab writes."""
        return self.table.headers.get("at") == "at" and not self.is_complete

    @property
    def holds_values(self) -> bool:
        """Whether the user wants each sample to hold until the next one, however late that is."""
        return self.table.settings.options.get("gaps") == "hold"

    def on_node(self, node: str) -> UsageSamples:
        """Return the samples, all on this node."""
        return self._replace(node=node, names=[name._replace(node=node) for name in self.names])


def has_usage_columns(start: str, *columns: str) -> bool:
    """Return whether a file that begins with this text has these columns of usage."""
    text = "".join(CommandLog(partial(_is_header, NO_SETTINGS))(io.StringIO(start, newline=""))).lstrip("\n")
    return has_columns(text, columns, ColumnNames(USAGE_NAMES))


def has_only_times(start: str) -> bool:
    """Return whether a file that begins with this text is the log of an idle node, in a format without a header."""
    log = CommandLog(partial(_is_header, NO_SETTINGS))
    lines = start.splitlines()[:_IDLE_LINES]
    return not "".join(log(lines)).strip() and bool(log.times)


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
    if settings.options.get("gaps", "cut") not in ("cut", "hold"):
        raise api.InvalidSpec(f"{path}: gaps={settings.options['gaps']}, wanted: gaps=cut or gaps=hold")
    log = CommandLog(partial(_is_header, settings))
    table = _open_table(path, settings, log)
    _check_columns(table)
    rewrite_dates(table)
    table.skip_chosen()
    table.leave_out((name == "--" for name in table.texts("service")), "their containers have no name yet")
    numbers = table.numbers("task", 0, empty=0, whole=True).astype(np.int64).tolist()
    # Beside a name, Docker's column `Container` has the id.
    has_parts = table.headers.get("service", "").startswith(("pod", "service"))
    parts = table.texts("part") if has_parts else [""] * len(table)
    series, keys = factorize(
        zip(table.texts("service"), table.texts("namespace"), parts, numbers, table.texts("node"), strict=True)
    )
    if every := _read_duration(table, "every"):
        at = _count_rounds(series, table) * every
    else:
        at = table.read_times("at", parse_instant, TIME_WANTED)
    advice = _check_units(table)
    cpus = table.read_amounts("cpus", _parse_cpu, "a number of CPUs, 0 or more")
    parse_memory = partial(_parse_memory, is_series=VALUE in table.headers.values())
    memory = table.read_amounts("memory", parse_memory, "a size such as 2GiB, 0 or more")
    amounts = np.array([cpus, memory], np.int64)
    is_blank = (amounts == UNCHANGED).all(axis=0) & table.good
    table.leave_out(is_blank, "they have neither cpus nor memory")
    _doubt_unread_amounts(table)
    for column, own in zip(("cpus", "memory"), amounts, strict=True):
        # A table that swarmlab writes has both columns in any case.
        if len(table) and column in table and (own == UNCHANGED).all() and table.headers.get("at") != "at":
            header = table.headers[column]
            table.left_out.doubt(f"{path}: the column {header} has no values; to do without, add ?ignore={header}")
    names = _name_series(keys, table)
    rounds = np.union1d(at[table.good], _read_empty_rounds(table, () if every else log.times.values()))
    is_complete = bool(every or log.times) or VALUE in table.headers.values() or _is_docker_stats(table)
    shift = _read_duration(table, "shift")
    found = UsageSamples(
        table,
        at + shift,
        series,
        names,
        amounts,
        every,
        advice,
        rounds + shift,
        is_complete,
        has_failed=is_blank & is_complete,
        measured=table.good.copy(),
        is_of_one_engine=_is_of_one_engine(table, names),
    )
    return _with_chosen_machines(found)


def _name_series(keys: Sequence[tuple[str, str, str, int, str]], table: TextTable) -> list[SeriesName]:
    """Return the names. One that is on several nodes is that of several containers, unless it is a pod or a task."""
    nodes: dict[tuple[str, str], set[str]] = {}
    for name, namespace, *_, node in keys:
        nodes.setdefault((name, namespace), set()).add(node)
    has_pods = table.headers.get("service", "").startswith("pod") or bool(table.about.get("has_pods"))
    names = []
    for name, namespace, part, task, node in keys:
        is_unique = len(nodes[name, namespace]) == 1 or has_pods or TASK_NAME.fullmatch(name)
        names.append(SeriesName(name, namespace, part, task, "" if is_unique else node, node))
    return names


def _is_of_one_engine(table: TextTable, names: Sequence[SeriesName]) -> bool:
    if VALUE in table.headers.values() or any(name.node or name.namespace for name in names):
        return False
    if not names or _is_docker_stats(table):
        return True
    if "service" not in table.headers or table.headers.get("at") == "at":
        return False
    if any(TASK_NAME.fullmatch(name.name) for name in names):
        return True
    is_percent = CPU_UNITS.get(table.units.get("cpus", ("", ""))[0]) == CPU_UNITS["%"] or "%" in table.peek("cpus")[0]
    return is_percent and not any(_POD_NAME.fullmatch(name.name) for name in names)


def _with_chosen_machines(file: UsageSamples) -> UsageSamples:
    """Apply the setting `machine`: NAME for the whole file, or NODE:NAME,... for the nodes in it."""
    text, nodes = file.table.settings.options.get("machine"), {name.node for name in file.names}
    if text is None:
        return file
    if text and ":" not in text and "," not in text and len(nodes) < 2:
        return file.on_node(text)
    spellings = {node.rpartition(":")[0]: node for node in sorted(nodes)} | {node: node for node in nodes}
    chosen = {}
    for part in text.split(","):
        node, _, machine = part.strip().rpartition(":")
        if not node or not machine or node not in spellings:
            known = join_names(sorted(nodes - {""}))
            wanted = f"NODE:NAME,... with nodes such as {known}" if known else "the name of one machine"
            raise api.InvalidSpec(f"{file.table.path}: machine={text}, wanted: {wanted}")
        chosen[spellings[node]] = machine
    return file._replace(names=[name._replace(node=chosen.get(name.node, name.node)) for name in file.names])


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
    if has_only_times(start) and not "".join(log(read_text(path).splitlines())).strip():
        return TextTable(path, {"service": [], "cpus": [], "at": []}, (), SkippedRows(), settings)
    log.times = {}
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
    elif "at" not in table and "every" not in settings.options and (column := _find_dates(table)):
        table.use_columns(at=column)
    elif "at" not in table and "every" not in settings.options and _is_snapshot(table):
        log.times = {0: "0"}
        table.add_column("at", log.times_of(table.lines))
    if is_bitbrains(start):
        convert_bitbrains(table)
    elif "service" not in table and "task" in table:
        table.use_columns(service="task")
        table.add_column("task", [""] * len(table))
    elif "at" in table and not any(column in table for column in ("service", "cpus", "memory")):
        return stack_columns(table)
    return table


def _is_snapshot(table: TextTable) -> bool:
    """Return whether a table is the output of one call of `docker stats` or `kubectl top`, which needs no time."""
    keys = set(zip(*map(table.peek, ("service", "namespace", "part", "node")), strict=True))
    has_units = all(_CPU_UNIT.fullmatch(cell) for cell in table.peek("cpus"))
    return "service" in table and len(keys) == len(table) and (has_units or _is_docker_stats(table))


def _find_dates(table: TextTable) -> str:
    """Return an unused column whose header is about time and whose cells are dates, unless it has one for each name."""
    for column, header in table.unused_columns.items():
        cells = table.peek(column)
        if column.endswith("(ignored)") or not _TIME_WORD.search(header) or not cells:
            continue
        try:
            is_date = parse_instant(table.plain(cells[0])) >= LATEST_START
        except ValueError, api.InvalidSpec:
            continue
        names = table.peek("service")
        if is_date and len(set(zip(names, cells, strict=True))) > len(set(names)):
            return column
    return ""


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
        raise api.InvalidSpec(
            f"{seen}, wanted: cpus or memory; add ?cpus=COLUMN:UNIT&memory=COLUMN:UNIT. "
            f"If it lists tasks and not usage, write csv:{table.path}?lifetime=COLUMN"
        )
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


def _count_rounds(series: NDArray[np.int32], table: TextTable) -> NDArray[np.int64]:
    """Return the number of each row's round of samples.

    The next round begins where a name is repeated. If the rows are sorted by name, each name begins in the first one.
    """
    firsts = np.flatnonzero(np.diff(series, prepend=-1))
    if 1 < len(firsts) == series.max(initial=0) + 1 and len(firsts) < len(series):
        lengths = np.diff(firsts, append=len(series))
        if lengths.min() < lengths.max():
            table.remark("the rows are sorted by name and have no times, so all names begin at the same time")
        return np.arange(len(series)) - np.repeat(firsts, lengths)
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
        if all(whole.isdecimal() and float(whole) < MIN_BYTES for whole in wholes) and "e" not in sizes[0].lower():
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


def _parse_memory(cell: str, unit: str, *, is_series: bool) -> int:
    used = cell if cell.lower() in _EMPTY else cell.partition("/")[0].strip()
    if is_series or "/" in cell:
        used = to_bytes(used)
    if used.endswith("%"):
        raise CellError("a size such as 2GiB, since a percentage does not say of what")
    return UNCHANGED if used.lower() in _EMPTY else _check_amount(parse_size(used, unit))


def _check_amount(amount: int) -> int:
    if not 0 <= amount <= MAX_USAGE:
        raise ValueError
    return amount
