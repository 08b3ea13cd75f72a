"""Trace formats: their readers, and the detection of a file's format."""

import shlex
from collections.abc import Callable, Sequence
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.file_presence import may_be_file
from swarmlab.laboratory.traces.files.directories import expand_glob, is_glob, list_directory, list_files
from swarmlab.laboratory.traces.files.text_files import find_dumped_pods, plain_name, read_text, require_readable
from swarmlab.laboratory.traces.generation.distributions import PortableRandom
from swarmlab.laboratory.traces.job_logs.log_times import LATEST_START
from swarmlab.laboratory.traces.notes import (
    NoteCode,
)
from swarmlab.laboratory.traces.tables.column_names import TableSettings, parse_settings
from swarmlab.laboratory.traces.trace import (
    SKIPS_INVALID,
    Trace,
    with_columns,
    with_later_start,
    with_note,
    with_note_codes,
)

#: {format: module of its reader}. The module has the reader in `READERS`, and is imported when a file needs it.
FORMATS = {
    "json": "json_format",
    "csv": "csv_format",
    "azure": "azure",
    "vmtable": "vmtable",
    "openb": "openb",
    "alibaba2018": "alibaba",
    "alibaba2025": "alibaba",
    "google2019": "google",
    "google2011": "google",
    "pai": "gpu_clusters",
    "philly": "gpu_clusters",
    "huawei": "vmtable",
    "functions": "call_counts",
    "planetlab": "planetlab",
    "batsim": "batsim",
    "swf": "swf",
    "slurm": "slurm",
    "slurm-conf": "slurm_conf",
    "pbs": "pbs",
    "recording": "recording_trace",
    "kubernetes": "kubernetes",
    "docker": "docker_swarm",
    "stack": "stack",
    "usage": "usage_format",
}
KUBERNETES, STACK, USAGE = "kubernetes", "stack", "usage"
#: The only binary format.
RECORDING = "recording"
#: Users' own tables, whose columns have many names. The other formats come first.
GENERAL = "csv"
#: Formats that lose neither rows of a table nor tasks that end, so that `invalid=skip` would do nothing.
_WITHOUT_LOSSES = (KUBERNETES, STACK, USAGE, "docker", "planetlab", "slurm-conf")
#: The year 1990 as Unix time.
_EARLIEST_DATE = 20 * LATEST_START
#: Endings of data files.
_TEXTS = (".csv", ".txt", ".json", ".jsonl", ".tsv", ".swf")
_DATA = (*_TEXTS, ".parquet", ".xlsx")
#: The first columns of the tables of `--output`. They may lie beside a workload, and look like tasks or machines.
_RESULTS_HEADER = "workload,arm,seed,"
#: Number of files in a folder that are opened to find its format.
MAX_FILES = 20
#: Bytes at the beginning of a file that determine its format.
START = 1 << 16

#: {command that lists nodes: the first words of its output, and the command that exports them}
_LISTINGS = {
    "docker node ls": (["ID", "HOSTNAME", "STATUS", "AVAILABILITY"], "docker node inspect $(docker node ls -q)"),
    "kubectl get nodes": (["NAME", "STATUS", "ROLES", "AGE"], "kubectl get nodes -o json"),
}


class TraceReader(NamedTuple):
    """Description, reader and detection of a format.

    Readers raise NotFound if a file does not exist, and InvalidSpec if it is invalid, lacks a required column, or has
    no valid row.
    """

    what: str
    read: Callable[[Path, TableSettings, PortableRandom], Trace]
    #: Detection: by the file names in a folder, in lower case and without compression, and by a file's beginning.
    folder: Callable[[set[str]], bool] = lambda _: False
    file: Callable[[str], bool] = lambda _: False
    #: Columns that a user may name in `FORMAT:PATH?COLUMN=HEADER`; None: the format has no settings of tables.
    columns: Sequence[str] | None = None
    #: Settings that only this format has.
    options: Sequence[str] = ()


@cache
def find_reader(name: str) -> TraceReader:
    """Return the reader of a format."""
    found: TraceReader = import_module(f"{__package__}.{FORMATS[name]}").READERS[name]
    return found


def table_hint(path: Path) -> str:
    """Return how to read a table of an unknown format, as the end of an error."""
    return (
        f"; a table is read if you name its columns: csv:{path}?arrival=COLUMN&cpus=COLUMN, "
        f"or usage:{path}?at=COLUMN&service=COLUMN&cpus=COLUMN"
    )


def has_prefix(names: set[str], *words: str) -> bool:
    """Return whether a name begins with one of the words."""
    return any(name.startswith(words) for name in names)


def locate_trace(path: Path) -> tuple[str, Path]:
    """Return the format of a file, folder or glob, and the path to read: a folder may have its trace in one file.

    Raises:
        InvalidSpec: No format matches, or several do.
    """
    if is_glob(path):
        return _detect_glob(path), path
    # The other formats need slow imports.
    by_name = ["swf"] if plain_name(path).endswith((".swf", ".gwf")) else []
    if by_name and path.is_file() and find_reader("swf").file(read_text(path, START)):
        return "swf", path
    if path.is_dir():
        files = list_directory(path)
        # PBS names files by their days, and PlanetLab folders.
        names = {plain_name(file) for file in files if not (file.name.isdecimal() and file.is_dir())}
        if names & {"nodes.json", "nodes.yaml"} and find_dumped_pods(path):
            return KUBERNETES, path
        # Some publishers name the folder after the table, and its files by their numbers.
        whole = names | {path.resolve().name.lower()} if has_prefix(names, "part-", "0000") else names
        found = {name: path for name in FORMATS if name != STACK and find_reader(name).folder(whole)}
        if not found:
            found = _with_manifests(_with_stacks(_formats_inside(files, path), path), path)
            _require_deciding_files(path, found)
        seen = ", ".join(file.name for file in files[:5]) or "nothing"
    else:
        from swarmlab.edges.recording_file import is_recording

        if is_recording(path):
            return RECORDING, path
        start = read_text(path, START)
        found = dict.fromkeys(_formats_of(start) or by_name, path)
        if not found:
            _refuse_scenario(path, start)
            _refuse_listing(path, start)
        if _is_list(path, start, list(found)):
            return GENERAL, path
        seen = repr(start.lstrip().partition("\n")[0][:60])
    if found.keys() == {STACK, USAGE}:
        raise api.InvalidSpec(f"{path}: a stack and usage, wanted: both named, as in '{STACK}:{path} + FILE'")
    if len(found) > 1:
        first = next(iter(found))
        raise api.InvalidSpec(f"{path}: files of {' and '.join(found)}, wanted: one format, as in {first}:{path}")
    if found:
        return next(iter(found.items()))
    hint = "" if path.is_dir() else table_hint(path)
    raise api.InvalidSpec(
        f"{path}: unknown format, seen: {seen}, wanted: one of {', '.join(FORMATS)}, or FORMAT:{path}{hint}"
    )


def _require_deciding_files(folder: Path, found: dict[str, Path]) -> None:
    """Raise InputFileError for an unreadable file that might have led to another format, or to further files."""
    from swarmlab.laboratory.traces.files.documents import DOCUMENT_ENDINGS, YAML_ENDINGS

    if found.keys() <= {USAGE}:
        require_readable(list_files(folder).files, YAML_ENDINGS)
    if not found:
        require_readable(list_files(folder).files, _TEXTS)
    for name, file in found.items():
        if file != folder:
            suffix = Path(plain_name(file)).suffix
            endings = DOCUMENT_ENDINGS if name in (KUBERNETES, "docker") else (suffix or plain_name(file),)
            files = list_files(folder).files if name == KUBERNETES else list_directory(file.parent)
            require_readable(filter(may_be_file, files), endings)


def _is_list(path: Path, start: str, formats: list[str]) -> bool:
    """Return whether a file that looks like these formats is a list of tasks or machines."""
    from swarmlab.laboratory.traces.task_tables.user_tables import has_run_times, is_list
    from swarmlab.laboratory.traces.usage.samples import has_usage_columns

    if formats == ["planetlab"]:
        # Its files have percentages, apart from a few invalid lines.
        numbers = [int(word) for word in read_text(path).split() if word.isdecimal()]
        has_count = any(100 < number == len(numbers) - place for place, number in enumerate(numbers[:2], 1))
        return has_count or 10 * sum(number > 100 for number in numbers) > len(numbers)
    if formats == [USAGE]:
        return has_run_times(start) and not has_usage_columns(start, "at")
    return not formats and not plain_name(path).endswith((".yml", ".yaml")) and is_list(start)


def _refuse_scenario(path: Path, start: str) -> None:
    from swarmlab.laboratory.traces.files.documents import has_scenario_keys

    if path.suffix.lower() in (".yml", ".yaml") and has_scenario_keys(start):
        raise api.InvalidSpec(
            f"{path}: a scenario, wanted: a trace, a stack or manifests. A scenario has no list of tasks, and takes "
            f"no transforms or other sources; run it with: swarmlab sim run --workload {shlex.quote(str(path))}"
        )


def _refuse_listing(path: Path, start: str) -> None:
    """Raise InvalidSpec for the table of a command that lists nodes, which lacks their sizes."""
    for listing, (header, export) in _LISTINGS.items():
        if any(line.split()[: len(header)] == header for line in start.splitlines()[:3]):
            raise api.InvalidSpec(
                f"{path}: the output of '{listing}', which has no CPUs or memory, wanted: the output of '{export}'"
            )


def _detect_glob(path: Path) -> str:
    """Return the format of the files that a pattern matches. Settings of other programs may be among them."""
    from swarmlab.laboratory.traces.files.documents import find_stacks, has_pods

    files = expand_glob(path)
    has_stacks, has_manifests = bool(find_stacks(path)), any(map(has_pods, files))
    if has_stacks and has_manifests:
        raise api.InvalidSpec(f"{path}: stacks and manifests, wanted: '{STACK}:{path}' or '{KUBERNETES}:{path}'")
    name = STACK if has_stacks else KUBERNETES if has_manifests else locate_trace(files[0])[0]
    if name not in (STACK, KUBERNETES, USAGE):
        raise api.InvalidSpec(f"{path}: a glob of {name}, wanted: stacks, manifests or usage; join other files with +")
    return name


def _with_stacks(found: dict[str, Path], folder: Path) -> dict[str, Path]:
    """Return the formats of a folder with all its stacks, unless they lie beside another workload."""
    from swarmlab.laboratory.traces.files.documents import find_manifests, find_stacks, has_pods

    if found.keys() - {STACK, USAGE} or not (stacks := find_stacks(folder)):
        return found
    # An application may come in both forms. The files nearer to the top count.
    depth = min(len(file.parts) for file in stacks)
    rival = min((len(file.parts) for file in find_manifests(folder) if has_pods(file)), default=depth + 1)
    if rival < depth or (rival == depth and STACK not in found):
        return {name: path for name, path in found.items() if name != STACK}
    return {**found, STACK: folder}


def _with_manifests(found: dict[str, Path], folder: Path) -> dict[str, Path]:
    """Return the formats of a folder. Manifests of Kubernetes count unless they lie beside another workload."""
    from swarmlab.laboratory.traces.files.documents import find_manifests

    if found.keys() - {KUBERNETES, USAGE}:
        return found
    if not any(file != found.get(KUBERNETES) for file in find_manifests(folder)):
        return found
    if USAGE in found:
        raise api.InvalidSpec(
            f"{folder}: manifests and usage, wanted: both named, as in '{KUBERNETES}:{folder} + FILE'"
        )
    return {KUBERNETES: folder}


def _formats_of(start: str) -> list[str]:
    """Return the formats of a file that begins with this text."""
    from swarmlab.laboratory.traces.files.documents import is_stack

    if is_stack(start):
        return [STACK]
    found = [name for name in FORMATS if name not in (GENERAL, STACK, USAGE) and find_reader(name).file(start)]
    return found or [name for name in (USAGE, GENERAL) if find_reader(name).file(start)][:1]


def _formats_inside(files: Sequence[Path], folder: Path) -> dict[str, Path]:
    """Return {format: path to read} for the first files of a folder, whatever their names are."""
    from swarmlab.laboratory.traces.files.documents import has_nodes_or_pods

    found: dict[str, list[Path]] = {}
    for file in files[:MAX_FILES]:
        try:
            first = next(filter(Path.is_file, list_directory(file)), file) if file.is_dir() else file
            start = read_text(first, START)
        except api.InvalidSpec, api.NotFound:
            continue
        if start.startswith(_RESULTS_HEADER):
            continue
        for name in _formats_of(start):
            if name != KUBERNETES or has_nodes_or_pods(start):
                found.setdefault(name, []).append(first)
    # Such files often lie beside a trace.
    found = {name: paths for name, paths in found.items() if name not in (STACK, USAGE)} or found
    return {
        name: paths[0] if len(paths) == 1 and name not in ("planetlab", USAGE) else folder
        for name, paths in found.items()
    }


def read_file(
    path: Path, name: str, settings: str, rng: PortableRandom, *, is_cluster: bool = False, is_inspected: bool = False
) -> Trace:
    """Read the trace in a file or folder of the format `name`, with the settings after `?` and of `TableSettings`.

    Raises:
        NotFound: The file does not exist.
        InvalidSpec: The file is invalid, or has neither tasks nor machines, or the format has no settings.
    """
    parsed = read_format_settings(path, name, settings)._replace(is_cluster=is_cluster, is_inspected=is_inspected)
    found = find_reader(name).read(path, parsed, rng)
    found.about.pop(SKIPS_INVALID, None)  # A saved trace has the setting of its import, which was about its rows.
    if parsed.skips_invalid:
        found.about[SKIPS_INVALID] = True
    return _count_from_start(_check_content(found, path, name))


def read_format_settings(path: Path, name: str, settings: str) -> TableSettings:
    """Parse the settings after `?`. Raises InvalidSpec if the format does not have one of them."""
    reader = find_reader(name)
    names = {part.partition("=")[0].strip() for part in settings.split("&") if part}
    if "invalid" in names and name in _WITHOUT_LOSSES:
        raise api.InvalidSpec(f"{path}?{settings}: {name} has no setting invalid, which is for tasks and machines")
    names.discard("invalid")
    if reader.columns is None and reader.options:
        if not names.issubset(reader.options):
            raise api.InvalidSpec(f"{path}?{settings}, wanted: the settings {' or '.join(reader.options)}")
    elif names and reader.columns is None:
        others = ", ".join(other for other in FORMATS if find_reader(other).columns is not None)
        raise api.InvalidSpec(f"{name}:{path}?{settings}: {name} has no settings; these formats have some: {others}")
    parsed = parse_settings(settings, reader.columns or (), reader.options)
    if parsed.join is not None and name != GENERAL:
        raise api.InvalidSpec(f"{name}:{path}?{settings}: {name} has no setting join; only {GENERAL} has it")
    for setting, is_given, formats in (
        ("COLUMN==VALUE", bool(parsed.constants), (GENERAL,)),
        ("begin", parsed.begin is not None, (GENERAL, "slurm", "swf", "pbs")),
        ("cancelled", parsed.keeps_cancelled, (GENERAL, "slurm", "swf")),
    ):
        if is_given and name not in formats:
            raise api.InvalidSpec(f"{path}?{settings}: {name} has no setting {setting}; {', '.join(formats)} have it")
    return parsed


def _check_content(trace: Trace, path: Path, name: str) -> Trace:
    """Return the trace with a note about other files of its folder.

    Raises:
        InvalidSpec: It has neither tasks nor machines, so the format is probably another one.
    """
    others = unread_files(trace, path)
    if not len(trace) and not trace.machines:
        more = f"; not read: {', '.join(others)}" if others else ""
        raise api.InvalidSpec(
            f"{path}: no task and no machine found as {name}{more}, wanted: another format, as in FORMAT:PATH"
        )
    if others and not len(trace):
        trace.about["notes"] = [*trace.about.get("notes", ()), f"{path}: files not read: {', '.join(others)}"]
    return trace


def unread_files(trace: Trace, path: Path) -> list[str]:
    """Return the names of data files in a folder that are not part of the trace, at most ten."""
    if not path.is_dir():
        return []
    read = str(trace.about.get("file", ""))
    names = [file.name for file in list_directory(path) if plain_name(file).endswith(_DATA) and str(file) != read]
    return names[:10] if read != str(path) else []


def _count_from_start(trace: Trace) -> Trace:
    """Return the trace with times since its first arrival, if they count from a start that is years before it."""
    times = trace.at if len(trace) else np.array([event.at for event in trace.events], dtype=np.int64)
    start = int(times.min(initial=0 if not len(times) else times[0]))
    start = min(start, trace.about.pop("first_submission", start))
    if start < LATEST_START:
        return trace
    # The times count from the date of the log, unless they are dates themselves.
    date = trace.about.get("date", 0) if start < _EARLIEST_DATE else 0
    found = with_columns(
        trace,
        at=trace.at - start,
        usage=trace.usage and trace.usage.with_window(start, trace.usage.end + 1),
        about=with_later_start({**trace.about, "date": date}, start),
        events=[replace(event, at=api.Duration(max(event.at - start, 0))) for event in trace.events],
    )
    first = np.datetime64(start // api.SECOND, "s")
    note = f"times count from the first one, which is {first} UTC as Unix time; a run treats that time as midnight"
    return with_note_codes(with_note(found, note), {note: NoteCode.USUAL_INPUT.value})
