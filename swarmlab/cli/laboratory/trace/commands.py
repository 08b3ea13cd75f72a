"""The trace commands: convert, generate, summarize and draw workloads."""

import argparse
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.output.formats import print_line, progress_bar, show_data
from swarmlab.cli.output.formats import show as show_rows
from swarmlab.cli.output.table import Column
from swarmlab.formats.notation.errors import InvalidInput
from swarmlab.formats.notation.file_reads import watch_reads

if TYPE_CHECKING:
    from swarmlab.laboratory.traces import Trace
    from swarmlab.laboratory.traces.formats.detection import TraceReader
    from swarmlab.laboratory.traces.generation.distributions import Setting
    from swarmlab.laboratory.traces.summary import CommonKind, ResourceDemand, Shape, Summary

#: Maximum number of unreadable rows to list.
ROWS = 10
#: Width of a drawing in columns.
WIDTH = 60


#: Endings of files that are not written. A folder of such a name would surprise.
_FILES = (
    *(".zip", ".tar", ".tgz", ".tzst", ".txt", ".tsv", ".xlsx", ".xls", ".ods", ".parquet"),
    *(".yaml", ".yml", ".jsonl", ".ndjson"),
)


FORMATS: tuple[Column[tuple[str, TraceReader]], ...] = (
    Column("NAME", lambda item: item[0]),
    Column("WHAT", lambda item: item[1].what, fold=True),
)
SETTINGS: tuple[Column[Setting], ...] = (
    Column("NAME", lambda setting: setting.name),
    Column("DEFAULT", lambda setting: "required" if setting.default is None else setting.default),
    Column("WHAT", lambda setting: setting.what, fold=True),
)
RESOURCES: tuple[Column[tuple[str, ResourceDemand]], ...] = (
    Column("RESOURCE", lambda row: row[0]),
    Column("MEAN", lambda row: _amount(row[0], row[1].mean)),
    Column("PEAK", lambda row: _amount(row[0], row[1].peak)),
    Column("MACHINES HAVE", lambda row: _amount(row[0], row[1].capacity) if row[1].capacity else ""),
    Column("MEAN SHARE", lambda row: f"{row[1].mean / row[1].capacity:.1%}" if row[1].capacity else ""),
    Column("PEAK SHARE", lambda row: f"{row[1].peak / row[1].capacity:.1%}" if row[1].capacity else ""),
)
KINDS: tuple[Column[CommonKind], ...] = (
    Column("KIND", lambda kind: kind.name),
    Column("CPUS", lambda kind: f"{kind.cpus:g}"),
    Column("MEMORY", lambda kind: _amount("memory", kind.memory_bytes)),
    Column("TASKS", lambda kind: f"{kind.tasks:,}"),
)


def _amount(resource: str, amount: float) -> str:
    from swarmlab import api

    return (
        api.format_bytes(round(amount))
        if resource in ("memory", "memory used")
        else f"{amount:,.6g}"
        if amount < 10
        else f"{amount:,.0f}"
    )


def import_(options: argparse.Namespace) -> int:
    """Write the workload to the file."""
    if not options.workload:
        from swarmlab.laboratory.traces.formats import detection as formats

        show_rows([(name, formats.find_reader(name)) for name in formats.FORMATS], FORMATS, output="table")
        print("\nswarm or swarm:ADDRESS reads a running Docker swarm.")
        return Exit.OK
    return _write(options, bool(options.strict))


def generate(options: argparse.Namespace) -> int:
    """Write a generated workload to the file; without arguments, list generators and transforms."""
    from swarmlab.laboratory.traces.generation.generators import GENERATORS
    from swarmlab.laboratory.traces.steps.transforms import STEPS

    if not options.workload:
        for title, known in (("generators", GENERATORS), ("transforms", STEPS)):
            print(f"{title}:")
            for name, found in known.items():
                print(f"\n{name}: {found.what}")
                show_rows(found.settings, SETTINGS, output="table")
            print()
        return Exit.OK
    first = options.workload.partition("|")[0].split(":")[0].strip()
    if first not in GENERATORS:
        raise InvalidInput(
            f"{first!r}, wanted: a generator, one of {', '.join(GENERATORS)}; 'trace import' reads files"
        )
    return _write(options, strict=False)


def info(options: argparse.Namespace) -> int:
    """Show statistics of a workload."""
    from swarmlab.laboratory.traces.cluster_fit import fit_to_machines
    from swarmlab.laboratory.traces.sources import with_cluster
    from swarmlab.laboratory.traces.summary import summarize
    from swarmlab.laboratory.traces.trace import SkippedRows, report_notes

    cluster, report = options.cluster or "", SkippedRows()
    trace, notes = with_cluster(
        _open(options, cluster, is_inspected=True), cluster, options.seed or 0, is_inspected=True
    )
    trace = fit_to_machines(trace, report)
    notes += report_notes(report.about())
    found = summarize(trace)
    if not show_data([found.name], found, options.output):
        _show_summary(found)
    _report(trace, notes)
    return Exit.OK


def show(options: argparse.Namespace) -> int:
    """Draw a workload."""
    from swarmlab.laboratory.traces.summary import trace_shape

    trace = _open(options, is_inspected=True)
    found = trace_shape(trace, WIDTH)
    if not show_data([trace.name], found, options.output):
        _show_shape(found)
    _report(trace)
    return Exit.OK


def _show_summary(found: Summary) -> None:
    lives = ", ".join(f"{name} {_span(seconds)}" for name, seconds in found.lifetime_seconds.items())
    rows = {
        "workload": found.about.get("text", found.name),
        "span": _span(found.span_seconds),
        "tasks": f"{found.tasks:,}",
        "batches": f"{found.batches:,}",
        "jobs": f"{found.jobs:,}" if found.jobs else "",
        "users": f"{found.users:,}" if found.users else "",
        "kinds": f"{found.kinds:,}",
        "services": f"{found.services:,}" if found.services else "",
        "lifetimes": lives,
        "endless": f"{found.endless:,}" if found.endless else "",
        "with usage": f"{found.with_usage:,}" if found.with_usage else "",
        "usage covers": " to ".join(map(_span, found.usage_seconds)),
        "at one time": f"at most {found.running_peak:,}" if found.tasks else "",
        "machines": f"{found.machines:,}" + (f", {found.events:,} events" if found.events else ""),
    }
    for name, text in rows.items():
        if text:
            print_line(f"{name + ':':<13} {text}")
    if found.too_large:
        print(f"{'too large:':<13} {found.too_large:,} tasks request more than any machine has")
    if found.resources:
        print()
        used = [(f"{name} used", demand) for name, demand in found.usage.items()]
        show_rows([*found.resources.items(), *used], RESOURCES, output="table")
    if found.common:
        print()
        share: Column[CommonKind] = Column("SHARE", lambda kind: f"{kind.tasks / found.tasks:.1%}")
        show_rows(found.common, (*KINDS, share), output="table")


def _show_shape(found: Shape) -> None:
    for title, values in (("arrivals", found.arrivals), ("running", found.running)):
        print(f"{title}, each column {_span(found.part_seconds)}, at most {max(values, default=0):,}")
        print("\n".join(heights(values)))
        print()
    for title, classes in (("CPUs", found.cpus), ("memory", found.memory), ("lifetime", found.lifetimes)):
        if classes:
            print(f"tasks by {title}")
            print("\n".join(bars(classes, WIDTH)))
            print()


def _span(seconds: float) -> str:
    """Return a duration as short text, without milliseconds from a minute on."""
    from swarmlab import api

    digits = 0 if seconds >= 60 else 3
    return api.format_duration(round(round(seconds, digits) * 10**9))


def _report(trace: Trace, notes: Sequence[str] = ()) -> None:
    """Print what was left out of a trace, the remarks about it, and other `notes`."""
    if number := trace.about.get("left_out", 0):
        print(f"Rows left out: {number:,}", file=sys.stderr)
        for row in trace.about["left_out_rows"][:ROWS]:
            print_line(f"  {row}", error=True)
        if number > ROWS:
            print("  ...", file=sys.stderr)
    for note in (*trace.about.get("notes", ()), *notes):
        print_line(f"Note: {note}", error=True)


def _write(options: argparse.Namespace, strict: bool) -> int:
    from swarmlab.framework.compressed_files import COMPRESSIONS, split_compression
    from swarmlab.laboratory.experiment.execution.output_paths import check_outputs
    from swarmlab.laboratory.traces.formats.csv_format import TABLE_FILES, write_csv, write_table
    from swarmlab.laboratory.traces.formats.json_format import write_json

    path = Path(options.file)
    name = split_compression(path)[0].lower()
    write: Callable[[Trace, Path], None]
    if name.endswith(".json"):
        write = write_json
    elif name.endswith(".csv") and not path.is_dir():
        write = write_table
    elif path.name.lower().endswith((*_FILES, *COMPRESSIONS)) and not path.is_dir():
        raise InvalidInput(
            f"{path}, wanted: a name that ends in .json or .csv, with an optional compression "
            f"({', '.join(COMPRESSIONS)}), or a directory"
        )
    else:
        write = write_csv
    inputs: list[Path] = []
    with watch_reads(inputs.append):
        trace = _open(options)
    files = [path / table for table in TABLE_FILES] if write is write_csv else [path]
    check_outputs([("FILE", file) for file in files if file.is_file()], lambda: inputs)
    number: int = trace.about.get("left_out", 0)
    has_losses = write is not write_json and any(kind.rules for kind in trace.kinds)
    notes = (
        ["Tables lack the modes, preferences, ports and mounts of services; a .json file has them"]
        if has_losses
        else []
    )
    if write is not write_json and trace.start:
        notes.append("Tables lack the present nodes of tasks, and other containers; a .json file has them")
    _report(trace, notes)
    if strict and number:
        raise InvalidInput(f"rows that cannot be read: {number:,}; nothing was written because of --strict")
    write(trace, path)
    print(f"{path}: tasks {len(trace):,}, kinds {len(trace.kinds):,}, machines {len(trace.machines):,}")
    return Exit.OK


def _open(options: argparse.Namespace, cluster: str = "", *, is_inspected: bool = False) -> Trace:
    from swarmlab.laboratory.traces.sources import open_trace

    with progress_bar("reading") as progress:
        return open_trace(
            options.workload, options.seed or 0, progress=progress, cluster=cluster, is_inspected=is_inspected
        )


_EIGHTHS = " \u2581\u2582\u2583\u2584\u2585\u2586\u2587\u2588"
_ROWS = " \u258f\u258e\u258d\u258c\u258b\u258a\u2589\u2588"


def heights(values: Sequence[float], lines: int = 6) -> list[str]:
    """Return a column chart of `lines` lines; every value above 0 is visible."""
    top = max(values, default=0) or 1
    filled = [max(round(value / top * lines * 8), 1 if value > 0 else 0) for value in values]
    return [
        "".join(_EIGHTHS[min(max(height - 8 * line, 0), 8)] for height in filled).rstrip()
        for line in range(lines - 1, -1, -1)
    ]


def bars(values: Mapping[str, float], width: int) -> list[str]:
    """Return a bar chart: a line with name, bar and number for each value."""
    top = max(values.values(), default=0) or 1
    names = max(map(len, values), default=0)
    numbers = {name: f"{value:,}" for name, value in values.items()}
    room = width - names - max(map(len, numbers.values()), default=0) - 2
    found = []
    for name, value in values.items():
        eighths = max(round(value / top * room * 8), 1 if value > 0 else 0)
        bar = _ROWS[8] * (eighths // 8) + (_ROWS[eighths % 8] if eighths % 8 else "")
        found.append(f"{name:<{names}} {bar} {numbers[name]}")
    return found
