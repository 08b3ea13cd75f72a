"""Reads the accounting logs of OpenPBS, PBS Professional and Torque: a file, or a folder with one for each day.

A line is `DATE TIME;TYPE;JOB;NAME=VALUE NAME=VALUE ...`. The type S is the start of a run, E its end, R a requeue, D a
deletion, A an abort, z a suspension and r its end.
Times in the values are Unix times; the one at the beginning of the line is local.
"""

import io
import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from swarmlab import api
from swarmlab.laboratory.traces.files.directories import is_hidden, list_directory
from swarmlab.laboratory.traces.files.text_files import plain_name, read_text
from swarmlab.laboratory.traces.formats.detection import TraceReader
from swarmlab.laboratory.traces.job_logs.job_columns import REQUEUED
from swarmlab.laboratory.traces.jobs import NODES
from swarmlab.laboratory.traces.tables.column_names import TableSettings
from swarmlab.laboratory.traces.tables.tables import TextTable, is_in_share
from swarmlab.laboratory.traces.task_tables.task_table import read_tasks
from swarmlab.laboratory.traces.trace import SkippedRows, Trace

_RECORD = re.compile(r"^([0-9]{2}/[0-9]{2}/[0-9]{4} [0-9:]{8})(?:\.[0-9]+)?;([A-Za-z]);([^;\n]*);(.*)", re.MULTILINE)
_ATTRIBUTE = re.compile(r"""(?<!\S)([\w.-]+)=("[^"]*"|'[^']*'|\S*)""")
_SIZE = re.compile(r"([0-9.]+)([kmgtp]?)([bw]?)")
_DAY = re.compile("[0-9]{8}")
#: Attributes that `_to_nodes` reads, or whose outcome it reads.
_SIZES = re.compile(r"exec_(host|vnode|gpus)|resource_list\.(p?mem|ncpus|ngpus|nodect|(need)?nodes|select)")
_ACCOUNTS = ("account", "project")
#: Most attributes that become columns. Real logs have about fifty.
_MAX_ATTRIBUTES = 500


class PbsRun(NamedTuple):
    """One run of a job, with the latest record about it."""

    file: Path
    line: int
    job: str
    #: Local time of the record.
    written: str
    #: The names are in lower case.
    attributes: dict[str, str]
    #: Seconds for which it was suspended.
    paused: int = 0


class NodeShare(NamedTuple):
    """Resources that a job held on one node; memory in bytes."""

    gpus: int
    cpus: int
    memory: int


def read_pbs(path: Path, settings: TableSettings) -> Trace:
    """Read jobs. Each run becomes a job, with a task for each of its nodes or as `per` in the settings says."""
    left_out = SkippedRows()
    is_per_node = settings.split in (None, NODES)
    runs = _read_runs(path, settings.share, left_out)
    rows: list[tuple[PbsRun, NodeShare, int, str]] = []
    for run in runs:
        try:
            nodes = _to_nodes(run.attributes)
        except (ValueError, api.InvalidSpec) as error:
            left_out.add(run.file, run.line, f"job {run.job}: {error}; wanted: its nodes and their resources")
            continue
        shares = nodes if is_per_node else [NodeShare(*map(sum, zip(*nodes, strict=True)))]
        rows += [(run, *pair, "1" if shares[1:] else "") for pair in Counter(shares).items()]
    if not rows:
        first = f"; the first row left out: {left_out.rows[0]}" if left_out.rows else ""
        raise api.InvalidSpec(f"{path}: no job has started, wanted: an accounting log with records S or E{first}")
    of_row, sizes, counts, limits = zip(*rows, strict=True)
    names = dict.fromkeys(name for run in runs for name in run.attributes)
    if len(names) > _MAX_ATTRIBUTES:
        raise api.InvalidSpec(f"{path}: {len(names):,} different attributes, wanted: at most {_MAX_ATTRIBUTES}")
    columns = {name: [run.attributes.get(name, "") for run in of_row] for name in names if not _SIZES.fullmatch(name)}
    table = TextTable(path, columns, [run.line for run in of_row], left_out, settings)
    table.is_public = False
    table.use_columns(end="end", eligible="etime", requested="resource_list.walltime")
    times = zip(table.texts("ctime"), table.texts("qtime"), table.texts("start"), strict=True)
    table.add_column("arrival", [created or queued or started for created, queued, started in times])
    table.add_column("job", [run.job.partition(".")[0] for run in of_row])
    table.add_column("array", [run.job.partition("[")[0] if "[" in run.job else "" for run in of_row])
    table.use_columns(dependencies="depend", throttle="max_run_subjobs")
    table.add_column("account", [own or other for own, other in zip(*map(table.texts, _ACCOUNTS), strict=True)])
    table.add_column("count", list(map(str, counts)))
    table.add_column("max_replicas", limits)
    for column, amounts in zip(("gpu", "cpus", "memory"), zip(*sizes, strict=True), strict=True):
        table.add_column(column, list(map(str, amounts)), "b" if column == "memory" else "")
    if paused := sum(run.paused > 0 for run in runs):
        table.add_column("lifetime", list(map(_to_lifetime, of_row)))
        table.remark(f"jobs that were suspended, and run without that pause: {paused:,}")
    keys = [(run.job, run.attributes["start"]) for run in of_row]
    return read_tasks(path, "pbs", table, job_keys=keys)


def _to_lifetime(run: PbsRun) -> str:
    end = run.attributes.get("end")
    return str(max(int(end) - int(run.attributes["start"]) - run.paused, 0)) if end else ""


def _read_records(path: Path, left_out: SkippedRows) -> Iterator[tuple[str, PbsRun]]:
    """Yield the records about jobs, with their types."""
    files = [path]
    if path.is_dir():
        # A day without jobs has an empty file.
        days = [file for file in list_directory(path) if _DAY.search(plain_name(file)) and not is_hidden(file)]
        files = [file for file in days if not file.exists() or file.stat().st_size]
    for file in files:
        for line, text in enumerate(io.StringIO(read_text(file, note=left_out.note), newline=None), 1):
            record = _RECORD.match(text.strip())
            if record is None:
                if text.strip() and not text.startswith(("#", ";")):
                    left_out.add(file, line, f"{text[:40]!r}, wanted: MM/DD/YYYY HH:MM:SS;TYPE;JOB;ATTRIBUTES")
            elif record[2] == "B":
                left_out.note(f"{path}: reservations are not used: no nodes are set aside")
            elif record[2] in "QSERDAzr":
                attributes = {name.lower(): value.strip("\"'") for name, value in _ATTRIBUTE.findall(record[4])}
                yield record[2], PbsRun(file, line, record[3], record[1], attributes)


def _read_runs(path: Path, share: float, left_out: SkippedRows) -> list[PbsRun]:
    """Return the runs of this share of the jobs. A later run is eligible when the one before it has ended."""
    #: {job: {start: run}}
    jobs: dict[str, dict[int, PbsRun]] = {}
    #: {job or array: those of its attributes that the records of its runs may lack}
    conditions: dict[str, dict[str, str]] = {}
    #: {suspended job: since when}
    suspended: dict[str, int] = {}
    for kind, record in _read_records(path, left_out):
        for name in ("depend", "max_run_subjobs"):
            if name in record.attributes:
                conditions.setdefault(record.job, {})[name] = record.attributes[name]
        # The records of an array as a whole repeat those of its jobs.
        if "[]" in record.job or not is_in_share(record.job, share):
            continue
        runs, attributes = jobs.setdefault(record.job, {}), record.attributes
        try:
            start, _, _ = (_read_time(attributes, name) for name in ("start", "end", "etime"))
            if start and kind in "SER" and ("exec_host" in attributes or int(attributes.get("end") or 0) != start):
                before = runs.get(start, record)
                runs[start] = record._replace(attributes=before.attributes | attributes, paused=before.paused)
            if kind == "z" and runs:
                suspended.setdefault(record.job, _to_seconds(record.written))
            elif (since := suspended.pop(record.job, None)) is not None and kind != "S":
                latest, run = next(reversed(runs.items()))
                runs[latest] = run._replace(paused=run.paused + max(_to_seconds(record.written) - since, 0))
            if kind in "RDAE" and runs and "end" not in (last := runs[next(reversed(runs))]).attributes:
                ran = _to_seconds(record.written) - _to_seconds(last.written)
                last.attributes["end"] = str(int(last.attributes["start"]) + max(ran, 0))
        except ValueError as error:
            left_out.add(record.file, record.line, f"job {record.job}: {error}; wanted: valid times")
    for job, runs in jobs.items():
        ordered = [runs[start].attributes for start in sorted(runs)]
        if ordered:
            ordered[0] |= conditions.get(re.sub(r"\[[0-9]+\]", "[]", job), {}) | conditions.get(job, {})
        for earlier, later in pairwise(ordered):
            earlier["end"] = earlier.get("end") or later["start"]
            later["etime"] = max(earlier["end"], later.get("etime") or "0", key=int)
    if unstarted := sum(not runs for runs in jobs.values()):
        left_out.note(f"{path}: jobs left out that have not started: {unstarted:,}")
    if requeued := sum(len(runs) > 1 for runs in jobs.values()):
        left_out.note(f"{path}: {REQUEUED}: {requeued:,}")
    return [run for runs in jobs.values() for run in runs.values()]


def _read_time(attributes: Mapping[str, str], name: str) -> int:
    """Return a Unix time, or 0 if the record lacks it. Raises ValueError with the attribute."""
    try:
        return int(attributes.get(name) or 0)
    except ValueError:
        raise ValueError(f"{name} is {attributes[name]!r:.60}") from None


def _to_seconds(written: str) -> int:
    return int(datetime.strptime(written, "%m/%d/%Y %H:%M:%S").replace(tzinfo=UTC).timestamp())


def _to_nodes(attributes: Mapping[str, str]) -> Sequence[NodeShare]:
    """Return what a run held on each host. What the log has only as a request is divided in proportion to the CPUs."""

    def requested(name: str) -> str:
        return attributes.get(f"resource_list.{name}") or "0"

    slots = _parse_slots(attributes.get("exec_host", ""))
    if not slots:
        raise ValueError("no exec_host")
    cpus, memory, gpus = Counter[str](), Counter[str](), Counter[str]()
    for host, count in slots:
        cpus[host] += count
    for host, count in _parse_slots(attributes.get("exec_gpus", "")):
        gpus[host.removesuffix("-gpu")] += count
    # A chunk in parentheses belongs to the entry of `exec_host` at the same place, and may have several vnodes.
    chunks = re.findall(r"\(([^()]*)\)", attributes.get("exec_vnode", ""))
    if len(chunks) == len(slots):
        cpus = Counter(dict.fromkeys(cpus, 0))
        for (host, _), chunk in zip(slots, chunks, strict=True):
            cpus[host] += sum(map(int, re.findall(r":ncpus=([^:+]*)", chunk)))
            gpus[host] += sum(map(int, re.findall(r":ngpus=([^:+]*)", chunk)))
            memory[host] += sum(map(_parse_size, re.findall(r":mem=([^:+]*)", chunk)))
    elif len(slots) == 1:
        # Torque lists one slot for a job that requests `ncpus`.
        cpus[slots[0][0]] = max(slots[0][1], int(requested("ncpus")))
    if not memory.total():
        all_cpus = max(cpus.total(), 1)
        total = _parse_size(requested("mem")) or _parse_size(requested("pmem")) * all_cpus
        memory = Counter({host: total * count // all_cpus for host, count in cpus.items()})
    if not any(gpus[host] for host in cpus):
        parts = [re.match(r"(?:([0-9]+)(?=:))?.*:gpus=([0-9]+)", part) for part in requested("nodes").split("+")]
        total = (
            gpus.total() or int(requested("ngpus")) or sum(int(part[1] or 1) * int(part[2]) for part in parts if part)
        )
        gpus = Counter({host: (total + place) // len(cpus) for place, host in enumerate(cpus)})
    return [NodeShare(gpus[host], cpus[host], memory[host]) for host in cpus]


def _parse_slots(text: str) -> list[tuple[str, int]]:
    """Return the host and the number of slots of each entry of `a/0+a/1`, `a/0*8+b/0*8` or `a/0-3,7`."""
    entries = []
    for entry in filter(None, text.split("+")):
        host, _, slots = entry.partition("/")
        if "*" in slots:
            entries.append((host, int(slots.partition("*")[2])))
        else:
            spans = [part.partition("-") for part in slots.split(",")]
            entries.append((host, sum(int(last) - int(first) + 1 if last else 1 for first, _, last in spans)))
    return entries


def _parse_size(text: str) -> int:
    """Parse a size such as `2gb`, or `16mw` in words of 8 bytes."""
    size = _SIZE.fullmatch(text.lower())
    if size is None:
        raise ValueError(f"the size {text!r}")
    return api.parse_bytes(f"{size[1]}{size[2] or 'b'}") * (8 if size[3] == "w" else 1)


READERS = {
    "pbs": TraceReader(
        "Accounting logs of OpenPBS, PBS Professional and Torque",
        lambda path, settings, _: read_pbs(path, settings),
        lambda names: bool(names) and all(map(_DAY.fullmatch, names)),
        lambda start: _RECORD.search(start) is not None,
        (),
    )
}
