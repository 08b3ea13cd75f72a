"""Files of usage: which files are such, those beside `tasks.csv`, and the rows of a written `usage.csv`."""

import re
from collections.abc import Iterator, Sequence
from pathlib import Path

from swarmlab import api
from swarmlab.laboratory.traces.files.directories import expand_glob, is_glob, list_files
from swarmlab.laboratory.traces.files.text_files import EmptyFile, MisnamedFile, is_unrelated, plain_name, read_text
from swarmlab.laboratory.traces.formats.detection import MAX_FILES, START, TraceReader
from swarmlab.laboratory.traces.tables.column_names import MACHINE_NAMES, TASK_NAMES, ColumnNames, TableSettings
from swarmlab.laboratory.traces.tables.tables import first_row, has_columns
from swarmlab.laboratory.traces.trace import Trace, with_doubt, with_note
from swarmlab.laboratory.traces.usage.assignment import with_samples
from swarmlab.laboratory.traces.usage.owners import tasks_by_name
from swarmlab.laboratory.traces.usage.samples import (
    USAGE_NAMES,
    UsageSamples,
    has_only_times,
    has_usage_columns,
    read_samples,
)
from swarmlab.laboratory.traces.usage.series import is_bitbrains, is_prometheus
from swarmlab.laboratory.traces.usage_curves import UNCHANGED

_TABLES = (".csv", ".tsv", ".txt", ".log", ".json", ".jsonl", ".ndjson")
#: Headers that a table of machines, which also has names, CPUs and memory, does not have.
_MEASURED = re.compile(r"(?i)name\W+cpu[\W_]*(%|perc|pct|cores\)\W+memory\(b)")
_MEASURED_CELL = re.compile(r"[0-9](%| [KMG]iB)")
#: A bill has CPU hours.
_RESOURCE = re.compile(r"(?i)(cpu|core|mem(?!ber))(?![a-z]*[ _-]?hours)")
#: Grafana begins with the time.
_SERIES = re.compile(r'\s*(sep=.\s+)?"?(?i:time)"?\s*[,;\t|]')


def is_usage(start: str) -> bool:
    """Return whether a file that begins with this text looks like measured usage, even if it cannot be read."""
    if is_prometheus(start) or is_bitbrains(start) or '"cpu_stats"' in start or has_only_times(start):
        return True
    if has_columns(start, ("arrival",), ColumnNames(TASK_NAMES)) or has_columns(start, ("at", "machine", "event")):
        return False
    if any(has_columns(start, (column,)) for column in ("lifetime", "duration", "runtime", "run_time")):
        return False  # These are tasks whose arrival has an unusual name.
    if '"CPUPerc"' in start or (_MEASURED_CELL.search(start) and has_columns(start, ("time",))):
        return True
    if has_columns(start, ("name", "cpus", "memory"), ColumnNames(MACHINE_NAMES)):
        has_times = has_usage_columns(start, "at") and not has_columns(start, ("date",))
        is_measured = has_times or has_columns(start, ("time",)) or _MEASURED.search(start[:500]) is not None
        return is_measured and has_usage_columns(start, "service")
    if any(has_usage_columns(start, "service", amount) for amount in ("cpus", "memory")) or _SERIES.match(start):
        return True
    return bool(_RESOURCE.search(first_row(start))) and any(has_usage_columns(start, one) for one in ("at", "service"))


def read_usage_files(path: Path, settings: TableSettings) -> list[UsageSamples]:
    """Read a file or glob of usage, or all tables in a folder and below it. Raises the same as `read_samples`."""
    if not path.is_dir() and not is_glob(path):
        return [read_samples(path, settings)]
    files, closed, _ = list_files(path)
    if closed:  # Unlike a stack, usage has a directory to itself.
        raise closed[0]
    if is_glob(path):
        return [read_samples(file, settings) for file in expand_glob(path)]
    files = [file for file in files if plain_name(file).endswith(_TABLES) and not is_unrelated(file)]
    if not files:
        raise api.NotFound(f"{path}: no file of usage, wanted: names that end in {', '.join(_TABLES)}")
    return [read_samples(file, settings) for file in files]


def with_usage_beside(trace: Trace, others: Sequence[Path], written: Sequence[str]) -> Trace:
    """Return the trace of a folder with its table `usage`, and a doubt for each of the `others` that is lost usage."""
    files = sorted(others, key=lambda file: (Path(plain_name(file)).stem != "usage", plain_name(file)))
    for file in files[:MAX_FILES]:
        is_named = Path(plain_name(file)).stem == "usage" and trace.usage is None
        if not plain_name(file).endswith((*_TABLES, ".xlsx", ".parquet") if is_named else _TABLES):
            continue
        try:
            start = read_text(file, START)
        except (api.InvalidSpec, api.NotFound) as error:
            if is_named and plain_name(file).endswith(_TABLES) and not isinstance(error, EmptyFile):
                raise
            trace = with_doubt(trace, str(error)) if is_named or isinstance(error, MisnamedFile) else trace
            continue
        if is_named and (is_usage(start) or has_usage_columns(start, "at", "service")):
            try:
                trace = with_samples(trace, [read_samples(file)], written)
            except api.InvalidSpec as error:
                if has_columns(start, ("at",)):  # It is a table of this format, and no export that needs settings.
                    raise
                trace = with_doubt(trace, f"{error}. Settings follow the file: '{file.parent} + {file}?...'")
        elif is_named:
            trace = with_note(trace, f"{file} is not read, wanted: the columns at and service")
        elif is_usage(start) and _has_any_name(start, written):
            text = f"{file}: it looks like usage, but is not read; write '{file.parent} + {file}', or move it away"
            trace = with_note(trace, text) if trace.usage else with_doubt(trace, text)
    return trace


def _has_any_name(text: str, names: Sequence[str]) -> bool:
    """Return whether one of the names is in the text, other than as a part of a word."""
    found = (re.escape(name) for name in set(names) if name and name in text)
    return any(re.search(rf"(?<![^\W_]){name}(?![^\W_])", text) for name in found)


def to_usage_rows(trace: Trace) -> Iterator[Sequence[object]]:
    """Yield the rows of the table; none for a trace without usage."""
    if (usage := trace.usage) is None:
        return
    owners: dict[int, list[tuple[str, int | str]]] = {}
    tasks = tasks_by_name(trace)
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


READERS = {
    "usage": TraceReader(
        "Usage from docker stats, kubectl top, Prometheus, Grafana or Bitbrains",
        lambda path, settings, _: with_samples(None, read_usage_files(path, settings)),
        file=is_usage,
        columns=tuple(USAGE_NAMES),
        options=("every", "shift", "unmeasured", "machine", "gaps"),
    )
}
