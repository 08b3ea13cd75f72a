"""Stores the result of a run in a directory with these files.

manifest.json        versions, settings of the run, hashes of its input files, notes, hash of the log; written last
metrics.csv          metric, value, better: "lower", "higher" or empty
series.csv           a row for each sample: seconds, then each series
heat.csv             a row for each sample: seconds, then the tasks on each node
node_ids.csv         a row for each node: its id in the decision log, and its name
jobs.csv             a row for each job, if the workload has jobs
periods.csv          a row for each start of a job
users.csv            a row for each user, if jobs have users
job_classes.csv      a row for each class of jobs, such as those of one size
task_periods.csv     a row for each stay of a task on a node, if the run has recorded them
node_periods.csv     a row for each period in which a node is unchanged, likewise
decisions.jsonl[.gz] decision log, one JSON object per line
"""

import csv
import hashlib
import io
import os
import platform
import re
import shutil
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import chdir, contextmanager
from functools import cache
from importlib.metadata import PackageNotFoundError, version
from itertools import chain
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from swarmlab import api
from swarmlab.api.logins import hide_logins
from swarmlab.control_plane.virtual.move_obstacles import MoveObstacles
from swarmlab.formats.notation.json_text import decode_names
from swarmlab.formats.notation.terminal import map_texts
from swarmlab.framework.compressed_files import COMPRESSIONS, split_compression
from swarmlab.framework.file_presence import describe_missing
from swarmlab.framework.output_files import OutputGroup, OutputTarget, open_output, write_together
from swarmlab.framework.output_lock import make_output_directory
from swarmlab.laboratory.experiment.period_tables import LABEL, LAYOUTS, PRIVATE, RESOURCE, RunKey, unpack_csv
from swarmlab.laboratory.experiment.runs import ArmAims, JobClassResult, Run, RunNode, RunResult, UserResult
from swarmlab.laboratory.traces.files.csv_cells import unescape_cell, write_csv_rows
from swarmlab.laboratory.traces.files.directories import UnreadableFile, expand_glob, is_glob, list_files
from swarmlab.laboratory.traces.notes import Note
from swarmlab.laboratory.traces.sources import path_of
from swarmlab.plugin import JobPeriod, JobResult
from swarmlab.plugin_host.discovery.file_import import read_sources
from swarmlab.plugin_host.discovery.loading import is_file, split_spec
from swarmlab.plugin_host.discovery.python_arguments import PathArgument, to_path


class TableColumns(NamedTuple):
    """The columns by which a table of results differs from a table of the user."""

    #: Those that the results of each version have, and those that only some have.
    required: Sequence[str]
    optional: Sequence[str] = ()
    #: Beginnings of the columns that depend on the run.
    prefixes: tuple[str, ...] = ()

    def matches(self, head: Sequence[str]) -> bool:
        """Return whether a header has all required columns, and no foreign one."""
        others = set(head).difference(self.required, self.optional)
        return set(self.required) <= set(head) and all(name.startswith(self.prefixes) for name in others)


MANIFEST, METRICS, SERIES, HEAT, DECISIONS = "manifest.json", "metrics.csv", "series.csv", "heat.csv", "decisions.jsonl"
#: Not "nodes.csv": users keep their cluster under that name, also beside the results of earlier versions.
_NODE_IDS = "node_ids.csv"
#: (field of `RunResult`, its file, type of a row)
_TABLES: tuple[tuple[str, str, Any], ...] = (
    ("jobs", "jobs.csv", JobResult),
    ("periods", "periods.csv", JobPeriod),
    ("users", "users.csv", UserResult),
    ("nodes", _NODE_IDS, RunNode),
    ("classes", "job_classes.csv", JobClassResult),
)
#: {file: its columns}
RUN_COLUMNS = {
    file: TableColumns([name for name in row._fields if name not in row._field_defaults], list(row._field_defaults))
    for _, file, row in _TABLES
}
RUN_COLUMNS |= {file: TableColumns(layout.columns, prefixes=(RESOURCE, LABEL)) for file, layout in LAYOUTS.items()}
#: All files that `save` writes or removes.
_DECISION_FILES = tuple(DECISIONS + suffix for suffix in ("", *COMPRESSIONS))
RUN_FILES = (MANIFEST, METRICS, SERIES, HEAT, *_DECISION_FILES, *RUN_COLUMNS)
#: Version of the directory's format. Later versions are rejected.
FORMAT = 1
#: Size in bytes above which the log is compressed.
LARGE = 1 << 20
_LONGEST_CELL = 1 << 26
#: Packages whose version may affect the results.
PACKAGES = ("swarmlab", "numpy", "msgspec", "ortools")

#: The head and the rows of a CSV file.
type ResultTable = tuple[Sequence[str], Iterable[Sequence[Any]]]


class Manifest(api.Value, frozen=True, kw_only=True):
    """Content of manifest.json."""

    format: int = FORMAT
    versions: dict[str, str]
    run: Run
    #: {input file: SHA-256}
    inputs: dict[str, str]
    log_sha256: str
    done: float = 1.0
    ends: Mapping[str, api.Duration] = {}
    strategy_expectations: Mapping[str, int] | None = None
    notes: tuple[str, ...] = ()
    coded_notes: tuple[Note, ...] = ()
    held_back: MoveObstacles = MoveObstacles()
    rejected_jobs: tuple[str, ...] = ()
    job_models: Mapping[str, str] | None = None
    directions: Mapping[str, str] = {}
    inferred: tuple[str, ...] = ()
    has_speeds: bool = False
    measured_by: Mapping[str, str] = {}
    aims: ArmAims | None = None
    has_outages: bool | None = None
    failed_estimates: tuple[str, ...] = ()
    lower_bounds: tuple[str, ...] | None = None


def _to_shared_fields(source: Manifest | RunResult) -> dict[str, Any]:
    """Return the fields that a result and its manifest both have."""
    return {name: getattr(source, name) for name in Manifest.__struct_fields__ if name in RunResult.__struct_fields__}


def read_head(path: Path) -> list[str] | None:
    """Return the header of a table that results may replace; None if it is missing or empty. Raises StateError."""
    try:
        with path.open(encoding="utf-8-sig", errors="replace") as file:
            return next(csv.reader(io.StringIO(file.read(LARGE))), None)
    except FileNotFoundError:
        return None
    except OSError as error:
        raise api.StateError(f"{path}: cannot write the results: {error.strerror}") from error
    except csv.Error:  # No table of results has such a long cell.
        return []


def require_own_tables(directory: Path, columns: Mapping[str, TableColumns]) -> None:
    """Raise StateError if one of these files has other columns. It is then the user's, and results would replace it."""
    for name, wanted in columns.items():
        path = directory / name
        head = read_head(path)
        if head is not None and not wanted.matches(head):
            raise api.StateError(f"{path} is not a result of such a run and would be lost, wanted: another directory")


def save(
    outcome: RunResult,
    directory: Path,
    log: Path | None = None,
    more_tables: Mapping[str, ResultTable] | None = None,
    key: RunKey | None = None,
) -> None:
    """Write the result of a run to `directory`, with `more_tables` by their file names, and move `log` there.

    `key` begins each row of the period tables; by default that of a run outside an A/B test.
    Older results stay until all files are written. While they are replaced, the directory has no manifest.

    Raises:
        StateError: The files cannot be written.
    """
    make_output_directory(directory)
    tables = {**_to_tables(outcome), **(more_tables or {})}
    try:
        with write_together() as files:
            files.remove(directory / MANIFEST)
            for name, (head, rows) in tables.items():
                with files.open(directory / name) as file:
                    write_rows(file, head, rows)
            for name, packed in outcome.packed_tables.items():
                with files.open(directory / name, PRIVATE) as file:
                    for part in unpack_csv(LAYOUTS[name], packed, key or outcome.run.table_key):
                        file.write(part.encode(errors="backslashreplace"))
            for name in RUN_COLUMNS:
                if name not in tables and name not in outcome.packed_tables:
                    files.remove(directory / name)
            if log is not None:
                _move_log(log, directory, files)
            files.write(directory / MANIFEST, _to_manifest(outcome))
    except OSError as error:
        raise api.StateError(f"{directory}: cannot write the results: {error.strerror}") from error


@cache
def _read_versions() -> dict[str, str]:
    """Return the versions for a manifest. Cached, since an A/B test writes one for each run."""
    return {"python": platform.python_version(), **dict(list_versions())}


def _to_manifest(outcome: RunResult) -> bytes:
    manifest = Manifest(versions=_read_versions(), inputs=_inputs(outcome.run), **_to_shared_fields(outcome))
    fields = map_texts(hide_logins, map_texts(decode_names, _with_defaults(manifest)))
    return msgspec.json.format(msgspec.json.encode(fields), indent=2) + b"\n"


def _with_defaults(value: object) -> Any:
    """Return a value with dicts in place of structs, so that readers without this program get the default values.

    msgspec would omit some of them, depending on whether the result has come from another process.
    """
    if isinstance(value, msgspec.Struct):
        return {name: _with_defaults(field) for name, field in msgspec.structs.asdict(value).items()}
    if isinstance(value, tuple):
        return tuple(map(_with_defaults, value))
    return value


def _to_tables(outcome: RunResult) -> dict[str, ResultTable]:
    """Return the tables of a result by their file names."""
    metrics = [(name, repr(value), outcome.describe(name).better) for name, value in sorted(outcome.metrics.items())]
    names = sorted(outcome.series)
    columns = [outcome.at, *(outcome.series[name] for name in names)]
    nodes = outcome.heat_nodes or [f"node-{place}" for place in range(len(outcome.heat))]
    tables: dict[str, ResultTable] = {
        METRICS: (("metric", "value", "better"), metrics),
        SERIES: (("seconds", *names), zip(*(map(repr, column) for column in columns), strict=True)),
        HEAT: (("seconds", *nodes), zip(map(repr, outcome.at), *outcome.heat, strict=True)),
    }
    for name, file, row_type in _TABLES:
        if rows := getattr(outcome, name):
            tables[file] = (row_type._fields, rows)
    return tables


def has_finished_run(directory: Path) -> bool:
    """Return whether a directory has the results of a run that was not interrupted."""
    try:
        return msgspec.json.decode((directory / MANIFEST).read_bytes(), type=Manifest).done == 1
    except OSError, msgspec.DecodeError:
        return False


def load(directory: PathArgument) -> RunResult:
    """Return the `RunResult` that `swarmlab sim run --output DIR` has written.

    Raises:
        NotFound: The directory has no results, or unfinished ones.
        InvalidSpec: A file is damaged, or has a later format.
    """
    directory = to_path(directory, "directory")
    if not (directory / MANIFEST).is_file():
        if (directory / METRICS).is_file():
            remedy = "repeat the command that was writing them"
            raise api.NotFound(f"{directory}: the results are unfinished, since {MANIFEST} is missing; {remedy}")
        reason = describe_missing(directory / MANIFEST, "no results found")
        raise api.NotFound(f"{directory}: {reason}, wanted: a directory with {MANIFEST}")
    try:
        manifest = msgspec.json.decode((directory / MANIFEST).read_bytes(), type=Manifest)
        if manifest.format > FORMAT:
            raise api.InvalidSpec(f"{directory}: results of format {manifest.format}, wanted: {FORMAT} or earlier")
        metrics = {row[0]: float(row[1]) for row in read_rows(directory / METRICS)[1:]}
        (_, *names), *moments = read_rows(directory / SERIES)
        at, *series = zip(*moments, strict=True) if moments else ((), *(() for _ in names))
        (_, *heat_nodes), *counts = read_rows(directory / HEAT)
        tables = {name: _read_table(directory / file, row_type) for name, file, row_type in _TABLES}
        tables["jobs"] = tuple(map(_with_wait, tables["jobs"]))
        return RunResult(
            metrics=metrics,
            series={name: tuple(map(float, values)) for name, values in zip(names, series, strict=True)},
            at=tuple(map(float, at)),
            heat=tuple(tuple(map(int, row)) for row in list(zip(*counts, strict=True))[1:]),
            # Earlier versions have numbered the columns.
            heat_nodes=tuple(heat_nodes) if (directory / _NODE_IDS).exists() else (),
            table_directory=str(directory.absolute()) if manifest.run.period_tables else "",
            **_to_shared_fields(manifest),
            **tables,
        )
    except (OSError, ValueError, IndexError, msgspec.MsgspecError) as error:
        raise api.InvalidSpec(f"{directory}: cannot read the results: {error}") from error


@contextmanager
def enter_input_directory(directory: Path) -> Iterator[None]:
    """Change to the directory in which the run of results that `load` has read can be repeated.

    Results are published, so they do not name it. It is the first of the current directory, the results and their
    parents that has all inputs unchanged; otherwise the current one. A parent's other code is thus never run.

    Raises:
        StateError: The block fails, and an input is missing or has changed.
    """
    inputs = msgspec.json.decode((directory / MANIFEST).read_bytes(), type=Manifest).inputs
    results = directory.resolve()
    # An absolute path is the same file from each directory.
    hash_once = cache(_hash_file)

    def list_differing(base: Path) -> list[str]:
        return [path for path, sha256 in inputs.items() if hash_once(base / path) != sha256]

    current = Path.cwd()
    best = next((base for base in (current, results, *results.parents) if not list_differing(base)), current)
    try:
        with chdir(best):
            yield
    except api.SwarmlabError as error:
        if differing := list_differing(best):
            raise api.StateError(
                f"{error}\n{directory}: {differing[0]} is missing or has changed, "
                "wanted: `sim show` in a directory with the inputs of the run"
            ) from error
        raise


def _hash_file(path: Path) -> str:
    """Return the SHA-256 of a regular file; "" if there is no readable one."""
    if not (os.access(path, os.R_OK) and path.is_file()):
        return ""
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def _with_wait(job: JobResult) -> JobResult:
    """Return the job with its wait, which earlier versions did not write."""
    if job.wait_seconds is not None or job.start_seconds is None:
        return job
    return job._replace(wait_seconds=job.start_seconds - job.arrival_seconds)


def _read_table(path: Path, row_type: Any) -> Any:
    """Return the rows of a file as named tuples; none if it does not exist. An empty time is None."""
    if not path.exists():
        return ()
    head, *rows = read_rows(path)
    names = [name for name in row_type._fields if name in head or name not in row_type._field_defaults]
    columns = [(head.index(name), name.endswith("_seconds")) for name in names]
    cells = [[row[place] or None if is_time else row[place] for place, is_time in columns] for row in rows]
    return msgspec.convert(cells, tuple[row_type, ...], strict=False)


def list_versions() -> Iterable[tuple[str, str]]:
    """Yield each of `PACKAGES` with its version."""
    for package in PACKAGES:
        try:
            yield package, version(package)
        except PackageNotFoundError:
            yield package, "not installed"


def _inputs(run: Run) -> dict[str, str]:
    """Return {file: hash} for all files of the run: traces, scenarios, strategies, plugins, their neighbours."""
    words = re.split(r"\s*\|\s*|\s+\+\s+", f"{run.workload} + {run.cluster}")
    found: dict[str, str] = {}
    for word in words:
        # FORMAT:PATH, PATH:CLASS, or a path.
        for text in (word, word.partition(":")[2], word.rpartition(":")[0]):
            if files := _list_files(text) or _list_files(text.partition("?")[0]):
                found |= {str(file): _hash_file(file) for file in files}
                break
    # A name such as "spread" is not a file, even if a directory has the same name.
    for spec in filter(is_file, (*run.strategies, run.queue, *run.plugins)):
        folder = Path(path := split_spec(spec)[0]).parent
        for file, source in read_sources(path).items():
            name = os.path.normpath(folder / os.path.relpath(file, folder))
            found[name] = hashlib.sha256(source).hexdigest()
    return found


def _list_files(text: str) -> list[Path]:
    """Return the readable files of a path or a glob; none for any other text."""
    try:
        if text and (path := path_of(text)):
            files = list_files(path).files if path.is_dir() else [path]
            return [file for file in files if os.access(file, os.R_OK) and file.is_file()]
        return expand_glob(Path(text)) if is_glob(Path(text)) else []
    except api.NotFound, UnreadableFile:
        return []


def _move_log(log: Path, directory: Path, files: OutputGroup) -> None:
    """Move the log to the directory, and compress it if it is large."""
    _, suffix = split_compression(log)
    is_large = not suffix and log.stat().st_size > LARGE
    target = directory / (DECISIONS + (".gz" if is_large else suffix))
    files.remove(log)
    for name in _DECISION_FILES:
        files.remove(directory / name)
    with log.open("rb") as source, files.open(target, compress=is_large) as file:
        shutil.copyfileobj(source, file)


def write_rows(target: OutputTarget, head: Sequence[str], rows: Iterable[Sequence[Any]]) -> None:
    """Write a CSV file. Raises OutputError."""
    with open_output(target) as file:
        text = io.TextIOWrapper(file, "utf-8", "backslashreplace", newline="")
        write_csv_rows(text, chain([head], rows))
        text.detach()


def read_rows(path: Path) -> list[list[str]]:
    """Return the rows of a CSV file, its head first. Raises OSError."""
    # The nodes of a wide job exceed the default limit.
    limit = csv.field_size_limit(_LONGEST_CELL)
    try:
        with path.open(newline="", encoding="utf-8") as file:
            return [list(map(unescape_cell, row)) for row in csv.reader(file)]
    finally:
        csv.field_size_limit(limit)
