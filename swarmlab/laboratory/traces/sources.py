"""Opens the traces and machines that a text names.

    SOURCE [+ SOURCE]... [| STEP]...

The text is evaluated from left to right: a step changes everything before it. A source is a path or `FORMAT:PATH`, with
`?KEY=VALUE&...` after it for some formats, or a generator `NAME:KEY=VALUE,...`; a step is `NAME:KEY=VALUE,...`. `+`
needs spaces around it. A file of usage adds no tasks to the other sources, but gives theirs a usage.
"""

import os
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.formats.notation.file_reads import report_read
from swarmlab.framework.file_presence import describe_missing
from swarmlab.laboratory.traces.files.directories import (
    check_skip,
    describe_unsearched,
    is_glob,
    list_files,
    skipping_files,
    split_skip,
)
from swarmlab.laboratory.traces.files.trace_files import require_finished
from swarmlab.laboratory.traces.generation.distributions import PortableRandom, read_settings, suggest_names
from swarmlab.laboratory.traces.generation.generators import GENERATORS, check_task_limit
from swarmlab.laboratory.traces.job_logs.dependencies import join_jobs
from swarmlab.laboratory.traces.nodes.machines import describe_label_conflicts, parse_machines
from swarmlab.laboratory.traces.nodes.node_columns import with_named_columns
from swarmlab.laboratory.traces.nodes.start_nodes import join_starts
from swarmlab.laboratory.traces.task_labels import join_label_fields, with_service_labels
from swarmlab.laboratory.traces.trace import (
    NO_JOB,
    NOTE_CODES,
    STACK_SERVICES,
    MachineEvent,
    Trace,
    TraceMachine,
    build_trace,
    describe_late_start,
    is_global,
    join_names,
    merge_reports,
    report_notes,
    with_columns,
    with_note,
    with_note_codes,
)
from swarmlab.laboratory.traces.usage_curves import join_curves
from swarmlab.laboratory.traces.valid_services import with_valid_services

if TYPE_CHECKING:
    from swarmlab.laboratory.traces.usage.samples import UsageSamples

#: Source for a running Docker swarm: `swarm`, or `swarm:ADDRESS` of a manager.
SWARM = "swarm"

_STEPS_WITH_NODES = ("machines", "labels", "failures", "services")
_UNNAMED_STACK = re.compile(r"(?:stack:)?((?:[^?*\[]*/)?docker-stack\.ya?ml)(?:\?override=[^&]*)?")
_KIND = re.compile("[A-Z][A-Za-z0-9]*")
_JOINTS = re.compile(r"\s*(\|)\s*|\s+(\+)\s+")


def open_trace(
    text: str,
    seed: int = 0,
    *,
    progress: Callable[[float], None] | None = None,
    cluster: str = "",
    is_inspected: bool = False,
) -> Trace:
    """Return the trace that the value of `--workload` names.

    Args:
        text: Sources and steps; docs/reference/generators-and-transforms.md lists them.
        seed: Seed of all random choices. The same text and seed give the same trace on every machine.
        progress: Called with the completed share, from 0 to 1.
        cluster: The value of `--cluster`, for steps that need machines where the workload has none.
        is_inspected: The trace is only described, so a table with lost rows gets a note instead of an error.

    Raises:
        NotFound: A file does not exist.
        InvalidSpec: The text or a file is invalid, or the trace does not fit into memory.
    """
    with _refusing_excess(text):
        return _open(text, seed, progress, cluster, is_inspected=is_inspected)


@contextmanager
def _refusing_excess(text: str) -> Iterator[None]:
    try:
        yield
    except MemoryError:
        raise api.InvalidSpec(_describe_excess(text)) from None
    except RecursionError:
        raise api.InvalidSpec(f"{text.strip()}: JSON that is nested too deeply") from None


def _describe_excess(text: str) -> str:
    """Return the error for a workload that does not fit into memory, with its largest file."""
    from swarmlab.laboratory.traces.files.text_files import advise_first_rows

    words = [piece.partition("?")[0] for joint, piece in split_workload(text) if joint == "+" and piece]
    paths = filter(None, (path_of(word) or path_of(word.partition(":")[2] or word) for word in words))
    files = [file for path in paths for file in (list_files(path).files if path.is_dir() else [path]) if file.is_file()]
    if not files:
        return f"{text.strip()} does not fit into memory, wanted: fewer tasks"
    size, largest = sum(file.stat().st_size for file in files), max(files, key=lambda file: file.stat().st_size)
    return (
        f"{text.strip()}, {size / 1e6:,.0f} MB, does not fit into memory; read a part of it, such as "
        f"{'fewer files or ' if len(files) > 1 else ''}{advise_first_rows(largest)}"
    )


def split_workload(text: str) -> list[tuple[str, str]]:
    """Return the parts of a text: ("+", source) and ("|", step)."""
    # A path may contain the separators.
    words = [text.strip()] if path_of(text.strip()) else _JOINTS.split(text.strip())
    joints = ["+", *(step or source for step, source in zip(words[1::3], words[2::3], strict=True))]
    return list(zip(joints, words[::3], strict=True))


def _open(
    text: str,
    seed: int,
    progress: Callable[[float], None] | None,
    cluster: str,
    *,
    is_inspected: bool,
    is_cluster: bool = False,
) -> Trace:
    pieces = _with_stack_names(split_workload(text))
    found: Trace | None = None
    samples: list[UsageSamples] = []
    for place, (joint, piece) in enumerate(pieces):
        if progress:
            progress(place / len(pieces))
        if joint == "|":
            found, samples = _with_usage(found, samples), []
            if cluster and not found.machines and piece.startswith("failures"):
                found = replace(found, machines=open_cluster(cluster, seed, is_inspected=is_inspected).machines)
            found = apply_transform(found, piece, seed, place)
            continue
        source = _read_source(piece, seed, place, is_cluster=is_cluster, is_inspected=is_inspected)
        if isinstance(source, Trace):
            found = source if found is None else _join_sources(found, source)
        else:
            samples += source
    found = with_service_labels(with_valid_services(_with_usage(found, samples)))
    found.about = {"text": text.strip(), "seed": seed, **found.about}
    if progress:
        progress(1.0)
    return found


def _with_stack_names(pieces: list[tuple[str, str]]) -> list[tuple[str, str]]:
    """Name several `docker-stack.yml` after their directories. A single one keeps the name that `run` gives it."""
    files = {piece: Path(match[1]) for _, piece in pieces if (match := _UNNAMED_STACK.fullmatch(piece))}
    if len(files) < 2:
        return pieces
    from swarmlab.laboratory.traces.formats.stack_directory import name_stacks

    names = name_stacks(list(files.values()))
    named = {piece: f"{piece}{'&' if '?' in piece else '?'}name={names[file]}" for piece, file in files.items()}
    return [(joint, named.get(piece, piece)) for joint, piece in pieces]


def _with_usage(trace: Trace | None, samples: Sequence[UsageSamples]) -> Trace:
    if samples:
        from swarmlab.laboratory.traces.usage.assignment import with_samples

        return with_samples(trace, samples)
    assert trace is not None, "the first part is a source"
    return trace


class ClusterSource(NamedTuple):
    """What the value of `--cluster` names."""

    machines: tuple[TraceMachine, ...]
    events: tuple[MachineEvent, ...]
    #: What was left out of the source or assumed about it.
    notes: list[str]
    #: Those of the notes that fail a comparison.
    doubts: Sequence[str] = ()
    #: As `NOTE_CODES`.
    codes: Mapping[str, str] = {}


def open_cluster(text: str, seed: int = 0, *, is_inspected: bool = False) -> ClusterSource:
    """Open the value of `--cluster`: `100x16cpu/64GiB`, or a source with machines. The seed is for its failures.

    Raises:
        NotFound: A file does not exist.
        InvalidSpec: The text is invalid, or the source has no machines.
    """
    (_, first), *rest = split_workload(text)
    if first[:1].isdecimal() and not path_of(first) and not path_of(first.partition("?")[0]):
        if any(piece.startswith(_STEPS_WITH_NODES) for _, piece in rest):
            raise api.InvalidSpec(f"{text!r}, wanted: a shape alone, or `| machines:{text}` at the end of the workload")
        return ClusterSource(parse_machines(text), (), [])
    # A table of machines with a column of times looks like usage.
    is_table = first != SWARM and path_of(first.partition("?")[0]) and _locate(first)[0] in ("usage", "planetlab")
    is_alone = all(joint == "|" and not piece.startswith("machines") for joint, piece in rest)
    source = f"csv:{text.strip()}" if is_table and is_alone else text
    has_failures = any(piece.startswith("failures") for _, piece in rest)
    with _refusing_excess(source):
        trace = _open(source, seed if has_failures else 0, None, "", is_inspected=is_inspected, is_cluster=is_alone)
    if not trace.machines:
        raise api.InvalidSpec(
            f"{text!r} has no machines, wanted: a source with machines, or a shape such as 100x16cpu/64GiB"
        )
    stopped = {event.machine for event in trace.events if event.event == "stop" and event.at == 0}
    stopped -= {event.machine for event in trace.events if event.event == "start"}
    found = tuple(machine for place, machine in enumerate(trace.machines) if place not in stopped)
    if not found:
        raise api.InvalidSpec(f"{text!r}: none of the {len(trace.machines)} machines runs, wanted: at least one")
    notes = report_notes(trace.about)
    if stopped:
        names = join_names(trace.machines[place].name for place in sorted(stopped))
        notes.append(f"{text}: machines that are down or drained are left out: {names}")
    return ClusterSource(
        found, _events_on(found, trace), notes, trace.about.get("doubts", ()), trace.about.get(NOTE_CODES, {})
    )


def open_machines(text: str) -> tuple[tuple[TraceMachine, ...], list[str]]:
    """Return the machines and the notes of `open_cluster`."""
    source = open_cluster(text)
    return source.machines, source.notes


def with_cluster(trace: Trace, text: str, seed: int, *, is_inspected: bool = False) -> tuple[Trace, list[str]]:
    """Return the workload on the machines of `--cluster`, if any, with the events of both; and notes about that."""
    if not text:
        return _with_daemon_nodes(with_named_columns(trace)), describe_label_conflicts(trace.machines)
    machines, events, notes, doubts, codes = open_cluster(text, seed, is_inspected=is_inspected)
    notes += describe_label_conflicts(machines)
    trace = with_note_codes(trace, codes)
    own = _events_on(machines, trace)
    if lost := len(trace.events) - len(own):
        notes.append(f"Events of machines left out, since the cluster has other machines: {lost:,}")
        if not own and not events and "failures" in list_steps(str(trace.about.get("text", ""))):
            doubts = [*doubts, f"{notes[-1]}; omit the transform machines or --cluster"]
    if doubts:
        trace = replace(trace, about={**trace.about, "doubts": [*trace.about.get("doubts", ()), *doubts]})
    # Both may be the same source.
    merged = own if own == events else tuple(sorted((*own, *events), key=lambda event: event.at))
    return _with_daemon_nodes(with_named_columns(replace(trace, machines=machines, events=merged))), notes


def _with_daemon_nodes(trace: Trace) -> Trace:
    if not any(map(is_global, trace.kinds)):
        return trace
    from swarmlab.laboratory.traces.nodes.daemon_sets import with_daemon_nodes  # Most runs can save this import.

    return with_daemon_nodes(trace)


def list_steps(text: str) -> list[str]:
    """Return the names of the steps in a workload or a cluster."""
    return [piece.partition(":")[0] for joint, piece in split_workload(text) if joint == "|"]


def _events_on(machines: tuple[TraceMachine, ...], trace: Trace) -> tuple[MachineEvent, ...]:
    """Return the events of a trace for those of its machines that are among these, with the same name and size."""
    if machines == trace.machines or not trace.events:
        return trace.events
    places = {(machine.name, machine.resources): place for place, machine in enumerate(machines)}
    new = [places.get((machine.name, machine.resources)) for machine in trace.machines]
    return tuple(replace(event, machine=place) for event in trace.events if (place := new[event.machine]) is not None)


def is_scenario(workload: str) -> bool:
    """Return whether the value of `--workload` names a scenario: a YAML file that is not of Docker or Kubernetes."""
    path = Path(workload)
    if path.suffix.lower() not in (".yml", ".yaml") or workload.startswith(("kubernetes:", "stack:")):
        return False
    if not path_of(workload):
        return len(split_workload(workload)) == 1 and not re.search(r"[?*\[]", workload)
    from swarmlab.laboratory.traces.files.documents import is_kubernetes, is_stack
    from swarmlab.laboratory.traces.files.text_files import read_text
    from swarmlab.laboratory.traces.formats.detection import START

    return not (path.is_file() and (is_kubernetes(start := read_text(path, START)) or is_stack(start)))


def as_pool(workload: str) -> str:
    """Return the workload with `per=job` if it is a log in the Standard Workload Format that brings its machines.

    A log stays as it is if it has the setting `per`, further sources, or steps that need single machines.
    """
    (_, source), *rest = split_workload(workload)
    if any(joint == "+" or piece.partition(":")[0] in _STEPS_WITH_NODES for joint, piece in rest):
        return workload
    file, _, settings = (source, "", "") if path_of(source) else source.partition("?")
    path = path_of(file) if file else None
    is_log = _locate(source).form == "swf" if path else file.startswith("swf:")
    if not is_log or "?" in file or re.search(r"(^|&)\s*per\s*=", settings):
        return workload
    return " | ".join([f"{file}?{settings}{'&' if settings else ''}per=job", *(piece for _, piece in rest)])


def _is_declared(source: str) -> bool:
    """Return whether a source is a stack or manifests."""
    try:
        name = "" if source.partition(":")[0] == SWARM else _locate(source)[0]
        return name == "stack" or (name == "kubernetes" and _has_only_manifests(open_trace(source)))
    except api.NotFound, api.InvalidSpec:
        return False  # Its first run reports that, with the exit code of a failed run.


def may_have_platform(workload: str) -> bool:
    """Return whether a source has a format for Docker or Kubernetes. Raises the errors of `open_trace`."""
    sources = (piece for joint, piece in split_workload(workload) if joint == "+" and piece)
    files = (piece for piece in sources if path_of(piece) or piece.partition(":")[0] not in GENERATORS)
    return any(piece.partition(":")[0] == SWARM or _may_have_platform(*_locate(piece)[:2]) for piece in files)


def _may_have_platform(form: str, path: Path) -> bool:
    from swarmlab.laboratory.traces.files.text_files import read_text
    from swarmlab.laboratory.traces.formats.detection import GENERAL, START

    if form == GENERAL:  # Only its labels can name a platform, and a table may be large.
        return not path.is_file() or "labels" in read_text(path, START).lower()
    return form in ("stack", "docker", "kubernetes", "recording", "json")


def _has_only_manifests(trace: Trace) -> bool:
    return trace.about.get("format") == "kubernetes" and STACK_SERVICES in trace.about and "running" not in trace.about


def is_recorded(workload: str) -> bool:
    """Return whether a workload has tasks from a file or a swarm. Then other seeds give no independent workloads.

    Steps such as `thin` do not change that: all that they choose is from the same recording. A stack file or a
    manifest records nothing, and counts like a scenario.
    """
    if is_scenario(workload):
        return False
    sources = [piece for joint, piece in split_workload(workload) if joint == "+"]
    others = [piece for piece in sources if path_of(piece) or piece.partition(":")[0] not in GENERATORS]
    others = [piece for piece in others if not _is_declared(piece)]
    # Beside a generator, a file may have only machines. The usage of an idle node cannot be opened alone.
    return others == sources or any(map(_is_usage, others)) or any(len(open_trace(piece)) for piece in others)


def _is_usage(source: str) -> bool:
    return source.partition(":")[0] != SWARM and _locate(source)[0] == "usage"


def window_length(workload: str, windows: int, cluster: str = "") -> api.Duration:
    """Return the whole seconds of each of this many windows that cover a workload.

    Raises:
        InvalidSpec: No task arrives in one of them. The errors of `open_trace`, too.
    """
    trace = open_trace(workload, cluster=cluster)
    length = (trace.span // windows // api.SECOND + 1) * api.SECOND
    used = len(np.unique(trace.at // length))
    if used < windows and trace.usage is None:
        late = describe_late_start(trace)
        raise api.InvalidSpec(
            f"{workload}: tasks arrive in {used} of {windows} windows of {length // api.SECOND} s, wanted: in each"
            + (f". {late}" if late else "; use fewer windows, or a longer trace")
        )
    return api.Duration(length)


def path_of(text: str) -> Path | None:
    """Return the path if it exists. The text may be too long or otherwise invalid as a path."""
    try:
        path = Path(text).expanduser()
        return path if path.exists() else None
    except OSError, RuntimeError:
        return None


def _derive_rng(seed: int, place: int, word: str) -> PortableRandom:
    """Return the generator of a part of the text. Settings do not affect it: a new rate keeps the other values."""
    return PortableRandom(seed, f"trace {place} {word}")


def _read_source(
    text: str, seed: int, place: int, *, is_cluster: bool, is_inspected: bool
) -> Trace | list[UsageSamples]:
    if not text:
        raise api.InvalidSpec("no source, wanted: a file, FORMAT:PATH, or a generator such as poisson:rate=5/s")
    path = path_of(text)
    word, _, rest = text.partition(":")
    if word == SWARM:
        from swarmlab.laboratory.traces.formats.docker_swarm import read_swarm

        return read_swarm(rest)
    if word in GENERATORS and not path:
        generator = GENERATORS[word]
        return generator.make(read_settings(rest, generator.settings, word), _derive_rng(seed, place, word))
    from swarmlab.laboratory.traces.formats.detection import KUBERNETES, STACK

    name, path, settings, given = _locate(text)
    patterns, others = _split_settings(given, settings)
    if name == KUBERNETES:  # Its `skip` also has kinds, which may match no file.
        patterns = [pattern for pattern in patterns if not _KIND.fullmatch(pattern)]
    else:
        check_skip(given, patterns)
    source = _FileSource(name, path, settings if name in (KUBERNETES, STACK) else others, given)
    rng = _derive_rng(seed, place, name)
    with skipping_files(given, patterns):
        return _read_files(text, source, rng, is_cluster=is_cluster, is_inspected=is_inspected)


class _FileSource(NamedTuple):
    """A source that is a file, folder or glob."""

    form: str
    #: What the format reads. A folder may have its trace in one file.
    path: Path
    settings: str
    #: What the user has named.
    given: Path


def _split_settings(path: Path, settings: str) -> tuple[list[str], str]:
    """Return the patterns of the files to skip in a folder or glob, and the other settings."""
    return split_skip(settings) if path.is_dir() or is_glob(path) else ([], settings)


def _read_files(
    text: str, source: _FileSource, rng: PortableRandom, *, is_cluster: bool, is_inspected: bool
) -> Trace | list[UsageSamples]:
    from swarmlab.laboratory.traces.formats.detection import KUBERNETES, STACK, USAGE, read_file, read_format_settings

    name, path, settings, given = source
    if path.is_file():
        report_read(path)
    if name == USAGE:
        from swarmlab.laboratory.traces.formats.usage_format import read_usage_files

        return read_usage_files(path, read_format_settings(path, name, settings))
    if name == "planetlab" and text.partition(":")[0] != name:
        from swarmlab.laboratory.traces.formats.planetlab import refuse_possible_list

        refuse_possible_list(path)
    trace = read_file(path, name, settings, rng, is_cluster=is_cluster, is_inspected=is_inspected)
    if name in (KUBERNETES, STACK) and (given.is_dir() or is_glob(given)):
        for note in describe_unsearched(given):
            trace = with_note(trace, note)
    if name != STACK and path_of(text) and given.is_dir():
        from swarmlab.laboratory.traces.files.documents import find_stacks

        if find_stacks(given):
            return with_note(trace, f"{text} is read as {name}; for its stack files, write 'stack:{text}'")
    return trace


def _locate(text: str) -> _FileSource:
    """Return the format, the path and the settings of a source that is a file, folder or glob."""
    from swarmlab.laboratory.traces.formats.detection import FORMATS, GENERAL, USAGE, locate_trace

    path = path_of(text)
    word, sign, rest = text.partition(":")
    named = bool(sign) and word in FORMATS and not path
    settings = ""
    if not path and not path_of(rest if named else text):
        # Settings follow after "?", which a path may contain, too.
        file, _, settings = (rest if named else text).partition("?")
        path = None if named else Path(file) if is_glob(Path(file)) else path_of(file)
        rest = file
    if path or named:
        given = path or Path(rest).expanduser()
        require_finished(given)
        with skipping_files(given, _split_settings(given, settings)[0]):
            name, path = (word, given) if named else locate_trace(given)
        has_tasks = name == USAGE and not named and re.search(r"(^|&)\s*(arrival|lifetime)\s*=", settings)
        return _FileSource(GENERAL if has_tasks else name, path, settings, given)
    if "/" in word or "." in word or (not sign and "/" in text):
        reason = describe_missing(os.path.expanduser(rest), "no such file or directory")  # noqa: PTH111
        raise api.NotFound(f"{text}: {reason}")
    if word in FORMATS:
        raise api.InvalidSpec(f"{word!r} is a format, wanted: the path of a file or directory, or {word}:PATH")
    known = [*FORMATS, SWARM, *GENERATORS]
    raise api.InvalidSpec(
        f"{word!r} is no file, format or generator, wanted: one of {', '.join(known)}{suggest_names(word, known)}"
    )


def apply_transform(trace: Trace, text: str, seed: int = 0, place: int = 0) -> Trace:
    """Return the trace after one transform. `seed` and its `place` in the workload determine random choices."""
    from swarmlab.laboratory.traces.steps.transforms import STEPS

    word, _, rest = text.partition(":")
    if word not in STEPS:
        raise api.InvalidSpec(
            f"unknown transform {word!r}, wanted: one of {', '.join(STEPS)}{suggest_names(word, list(STEPS))}"
        )
    if word == "usage" and (file := path_of(rest.partition("?")[0])) and file.is_file():
        raise api.InvalidSpec(
            f"the transform usage generates values; for a file, write `+ {rest}` instead of `| {text}`"
        )
    step = STEPS[word]
    return step.apply(trace, read_settings(rest, step.settings, word), _derive_rng(seed, place, word))


def _join_sources(one: Trace, other: Trace) -> Trace:
    """Return `_join`, in which the order of manifests does not matter. Raises InvalidSpec if one repeats a service."""
    formats = one.about.get("format"), other.about.get("format")
    both = {kind.name for kind in one.kinds} & {kind.name for kind in other.kinds}
    if both and formats[1] == "stack":
        raise api.InvalidSpec(
            f"two sources have the service {min(both)}, wanted: FILE?override=FILE for one stack, or ?name= for two"
        )
    if both and formats == ("kubernetes",) * 2 and STACK_SERVICES in {*one.about, *other.about}:
        raise api.InvalidSpec(f"two sources have the workload {min(both)}, wanted: one, or FILE?namespace=NAME for two")
    joined = _join(one, other)
    if not all(_has_only_manifests(trace) or not len(trace) for trace in (one, other)) or not len(joined):
        return joined
    ranks = np.argsort(np.argsort([kind.name for kind in joined.kinds]))
    return with_columns(joined, batch=ranks[joined.kind])


def _join(one: Trace, other: Trace) -> Trace:
    """Return a trace with the tasks of both, and the machines of the one that has any."""
    if one.machines and other.machines:
        raise api.InvalidSpec(
            f"{one.name} and {other.name} both have machines, wanted: at most one source with machines"
        )
    if len(one) and len(other):
        check_task_limit(len(one) + len(other), f"{one.name} + {other.name}")
    kinds = list(one.kinds)
    names = {kind.name: place for place, kind in enumerate(kinds)}
    places = []
    for kind in other.kinds:
        name, number = kind.name, 2
        # Equal kinds are merged, but services stay separate.
        while name in names and (kind.service or kinds[names[name]] != replace(kind, name=name)):
            name, number = f"{kind.name}-{number}", number + 1
        if name not in names:
            names[name] = len(kinds)
            kinds.append(replace(kind, name=name))
        places.append(names[name])
    batches = int(one.batch[-1]) + 1 if len(one) else 0
    host = one if one.machines else other
    about = {**other.about, **one.about, **merge_reports((one.about, other.about))}
    if STACK_SERVICES in one.about and STACK_SERVICES in other.about:
        about[STACK_SERVICES] = one.about[STACK_SERVICES] | other.about[STACK_SERVICES]
    return build_trace(
        f"{one.name}+{other.name}",
        kinds,
        np.concatenate([one.at, other.at]),
        np.concatenate([one.kind, np.array(places, dtype=np.int32)[other.kind]]),
        np.concatenate([one.lifetime, other.lifetime]),
        np.concatenate([one.batch, other.batch + batches]),
        machines=host.machines,
        events=host.events,
        about=about,
        jobs=join_jobs([one.jobs, other.jobs]),
        job=np.concatenate([one.job, np.where(other.job == NO_JOB, other.job, other.job + len(one.jobs))]),
        **join_curves([(one.usage, one.curve), (other.usage, other.curve)]),
        **join_starts(one, other),
        **join_label_fields(one, other),
    )
