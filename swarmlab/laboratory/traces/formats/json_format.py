"""JSON format for traces; docs/reference/trace-formats.md describes its fields."""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Any, Literal

import msgspec
import numpy as np
from msgspec import Meta, field
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.dispatcher import MAX_USAGE
from swarmlab.api.job_details import NO_DETAILS, JobDetails
from swarmlab.formats.docker_json.specs import service_spec_from_json, service_spec_to_json
from swarmlab.formats.notation.json_text import decode_names
from swarmlab.formats.notation.terminal import map_texts
from swarmlab.laboratory.traces.files.text_files import read_text
from swarmlab.laboratory.traces.files.trace_files import write_trace_file
from swarmlab.laboratory.traces.formats.detection import TraceReader
from swarmlab.laboratory.traces.job_logs.dependencies import check_cycles
from swarmlab.laboratory.traces.notes import NoteCode
from swarmlab.laboratory.traces.task_labels import check_label_key
from swarmlab.laboratory.traces.trace import (
    ENDLESS,
    LONGEST,
    NO_JOB,
    NO_NODE,
    NOTE_CODES,
    MachineEvent,
    TaskKind,
    Trace,
    TraceJob,
    TraceMachine,
    TraceStart,
    build_trace,
)
from swarmlab.laboratory.traces.usage_curves import NO_CURVE, UNCHANGED, UsageCurves, build_curves, count_curves
from swarmlab.scheduling.facts.mounts import redact_mount

#: {part of a note: its code}, for the traces of releases up to 0.8, which have no codes.
_EARLIER_NOTES = {
    "not used, except by a queue such as slurm": NoteCode.WITHOUT_SITE_QUEUE,
    "not used, except on the nodes of a slurm.conf": NoteCode.WITHOUT_SITE_NODES,
    "all partitions share all machines": NoteCode.WITHOUT_SITE_NODES,
    "all kinds of GPUs count as one": NoteCode.WITHOUT_SITE_NODES,
    "may run on any kind of node": NoteCode.WITHOUT_SITE_NODES,
    "that are not modeled": NoteCode.UNMODELED_INPUT,
    "misplaced or not modeled": NoteCode.UNMODELED_INPUT,
    "times count from the first one": NoteCode.USUAL_INPUT,
    "rows that arrive when they became eligible": NoteCode.USUAL_INPUT,
    "jobs that ran longer than they requested, and now end then": NoteCode.USUAL_INPUT,
}

VERSION = 1
#: Version of a trace whose jobs have further fields. Earlier releases would drop those, so they must refuse it.
_LATER_VERSION = 2
#: Version of a trace with usage, for the same reason.
_USAGE_VERSION = 3
#: Version of a trace whose services have `rules`.
_RULES_VERSION = 4
#: Version of a trace with a `start`.
_START_VERSION = 5
#: Version of a trace with task labels.
_LABELS_VERSION = 6
_FIRST_FIELDS = frozenset({"name", "user", "queue", "priority", "requested", "recorded_wait"})
#: With sorted keys, a long list of events comes before the name of the format.
_START = re.compile(r'"swarmlab-trace"|"events"\s*:\s*\[\s*\{\s*"at"\s*:[^}]*"event"\s*:')

_Count = Annotated[int, Meta(ge=0, le=2**63 - 1)]
_Time = Annotated[int, Meta(ge=0, le=LONGEST)]
_Usage = Annotated[int, Meta(ge=UNCHANGED, le=MAX_USAGE)]
_Curve = Annotated[int, Meta(ge=NO_CURVE, le=10**8)]
_Generic = Mapping[str, _Count | tuple[str, ...]]


class _Sized(api.Value, frozen=True, kw_only=True):
    #: CPUs and bytes.
    cpus: Annotated[float, Meta(ge=0, le=1e9)] = 0.0
    memory: _Count = 0
    #: {kind: amount, or names of units}
    generic: _Generic = field(default_factory=dict)

    @property
    def resources(self) -> api.Resources:
        items: list[api.GenericResource] = []
        for kind, found in self.generic.items():
            if isinstance(found, int):
                items.append(api.generic_amount(kind, found))
            else:
                items += [api.generic_unit(kind, name) for name in found]
        return api.Resources(round(self.cpus * 10**9), self.memory, tuple(items))


class _MachineJson(_Sized, frozen=True, kw_only=True):
    name: str
    labels: Mapping[str, str] = field(default_factory=dict)


class _KindJson(_MachineJson, frozen=True, kw_only=True):
    constraints: tuple[str, ...] = ()
    max_replicas: _Count = 0
    service: bool = False
    #: It needs no new version: earlier releases print a note if a plugin reads an image.
    image: str = ""
    #: `TaskKind.rules` in Docker's JSON.
    spec: Mapping[str, Any] | None = None

    def to_kind(self) -> TaskKind:
        rules = None if self.spec is None else service_spec_from_json(self.spec, f"{self.name}.spec")
        return replace(msgspec.convert(self, TaskKind, from_attributes=True), rules=rules)


class _MachineEventJson(_Sized, frozen=True, kw_only=True):
    at: _Time
    machine: str
    event: Literal["start", "stop", "resize"]


class _JobJson(api.Value, frozen=True, kw_only=True):
    name: Annotated[str, Meta(min_length=1)]
    user: str = ""
    queue: str = ""
    priority: Annotated[int, Meta(ge=-(2**53), le=2**53)] = 0
    requested: _Time = 0
    recorded_wait: _Time | None = None
    min_size: _Count = 0
    max_size: _Count = 0
    resize_cost: _Time = 0
    details: JobDetails = NO_DETAILS
    cancel_after: _Time = 0
    held_for: _Time = 0


class _TasksJson(api.Value, frozen=True, kw_only=True):
    at: list[_Time]
    kind: list[_Count]
    lifetime: list[Annotated[int, Meta(ge=ENDLESS, le=LONGEST)]]
    batch: list[_Count]
    job: list[Annotated[int, Meta(ge=NO_JOB)]] | None = None
    curve: list[_Curve] | None = None
    node: list[Annotated[int, Meta(ge=NO_NODE)]] | None = None
    label_set: list[_Count] | None = None


class _UsageJson(api.Value, frozen=True, kw_only=True):
    at: list[_Time]
    curve: list[Annotated[int, Meta(ge=0, le=10**8)]]
    nano_cpus: list[_Usage]
    memory: list[_Usage]
    end: _Time


class _TraceJson(api.Value, frozen=True, kw_only=True):
    format: Literal["swarmlab-trace"]
    version: int
    name: str
    about: Mapping[str, Any] = field(default_factory=dict)
    machines: tuple[_MachineJson, ...] = ()
    events: tuple[_MachineEventJson, ...] = ()
    kinds: tuple[_KindJson, ...] = ()
    jobs: tuple[_JobJson, ...] = ()
    tasks: _TasksJson = _TasksJson(at=[], kind=[], lifetime=[], batch=[])
    usage: _UsageJson | None = None
    start: TraceStart | None = None
    label_sets: tuple[Mapping[str, str], ...] = ()


def read_json(path: Path) -> Trace:
    """Read a trace from a JSON file.

    Raises:
        NotFound: The file does not exist.
        InvalidSpec: The document is invalid. The message names the field.
    """
    try:
        found = _decode(read_text(path))
    except msgspec.DecodeError as error:
        raise api.InvalidSpec(f"{path}: not a trace in JSON: {error}") from error
    if not VERSION <= found.version <= _LABELS_VERSION:
        raise api.InvalidSpec(f"{path}: version is {found.version}, wanted: {VERSION} to {_LABELS_VERSION}")
    tasks = found.tasks
    lengths = {name: len(column) for name, column in msgspec.structs.asdict(tasks).items() if column is not None}
    if len(set(lengths.values())) > 1:
        raise api.InvalidSpec(f"{path}: tasks have columns of {lengths} entries, wanted: equal lengths")
    if max(tasks.kind, default=-1) >= len(found.kinds):
        raise api.InvalidSpec(f"{path}: a task has kind {max(tasks.kind)}, wanted: below {len(found.kinds)}")
    _check_jobs(path, found)
    _check_labels(path, found)
    usage = _read_usage(path, found)
    _check_start(path, found, count_curves(usage, np.array(tasks.curve or (), np.int32)))
    places = {machine.name: place for place, machine in enumerate(found.machines)}
    for what, names in (("machines", len(places)), ("kinds", len({kind.name for kind in found.kinds}))):
        if names != len(getattr(found, what)):
            raise api.InvalidSpec(f"{path}: two {what} have the same name, wanted: unique names")
    unknown = next((event.machine for event in found.events if event.machine not in places), None)
    if unknown is not None:
        raise api.InvalidSpec(f"{path}: an event has the machine {unknown!r}, wanted: one of `machines`")
    jobs = msgspec.convert(found.jobs, tuple[TraceJob, ...], from_attributes=True)
    check_cycles(jobs, path)
    return build_trace(
        found.name,
        [kind.to_kind() for kind in found.kinds],
        np.array(tasks.at, dtype=np.int64),
        np.array(tasks.kind, dtype=np.int32),
        np.array(tasks.lifetime, dtype=np.int64),
        np.array(tasks.batch, dtype=np.int64),
        machines=msgspec.convert(found.machines, tuple[TraceMachine, ...], from_attributes=True),
        events=[
            MachineEvent(
                at=api.Duration(event.at),
                machine=places[event.machine],
                event=event.event,
                resources=event.resources if event.event == "resize" else None,
            )
            for event in found.events
        ],
        about=_with_earlier_codes(found.about),
        jobs=jobs,
        job=None if tasks.job is None else np.array(tasks.job, dtype=np.int32),
        usage=usage,
        curve=None if tasks.curve is None else np.array(tasks.curve, dtype=np.int32),
        start=found.start,
        node=None if tasks.node is None else np.array(tasks.node, dtype=np.int32),
        label_sets=found.label_sets,
        label_set=None if tasks.label_set is None else np.array(tasks.label_set, dtype=np.int32),
    )


def _with_earlier_codes(about: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return `Trace.about` with the codes of its notes, unless it has some."""
    notes = about.get("notes")
    if not isinstance(notes, list):
        return about
    codes = {}
    for note in map(str, notes):
        for part, code in _EARLIER_NOTES.items():
            if part in note:
                codes[note] = code.value
    return {NOTE_CODES: codes, **about} if codes else about


def _check_start(path: Path, found: _TraceJson, curves: int) -> None:
    start, nodes = found.start, found.tasks.node
    if (start is None) != (nodes is None):
        raise api.InvalidSpec(f"{path}: only one of `start` and the tasks' column `node`, wanted: both or neither")
    if start is None or nodes is None:
        return
    for node in (*nodes, *(node for node, _ in start.others)):
        if not NO_NODE <= node < len(start.names):
            raise api.InvalidSpec(f"{path}: a node is {node}, wanted: -1, or an index in the names of `start`")
    for _, curve in start.others:
        if not 0 <= curve < curves:
            raise api.InvalidSpec(f"{path}: `start.others` has the curve {curve}, wanted: one of `usage`")
    if unknown := set(start.containers.values()).difference(start.names):
        raise api.InvalidSpec(f"{path}: `start.containers` has the node {min(unknown)!r}, wanted: one of its names")
    if any(node != NO_NODE and job != NO_JOB for node, job in zip(nodes, found.tasks.job or (), strict=False)):
        raise api.InvalidSpec(f"{path}: a task of a job has a node, wanted: -1")


def _check_labels(path: Path, found: _TraceJson) -> None:
    codes, count = found.tasks.label_set, len(found.label_sets)
    if codes is None and count:
        raise api.InvalidSpec(f"{path}: `label_sets`, but no task has one; wanted: a column `label_set`")
    if codes and max(codes) >= count:
        raise api.InvalidSpec(f"{path}: a task has label_set {max(codes)}, wanted: below {count}")
    for key in (key for labels in found.label_sets for key in labels):
        try:
            check_label_key(key)
        except ValueError as error:
            raise api.InvalidSpec(f"{path}: `label_sets` has the key {key!r}, wanted: {error}") from error


def _read_usage(path: Path, found: _TraceJson) -> UsageCurves | None:
    usage = found.usage
    if (usage is None) != (found.tasks.curve is None):
        raise api.InvalidSpec(f"{path}: only one of `usage` and the tasks' column `curve`, wanted: both or neither")
    if usage is None:
        return None
    columns = usage.at, usage.curve, usage.nano_cpus, usage.memory
    if len(set(lengths := list(map(len, columns)))) > 1:
        raise api.InvalidSpec(f"{path}: usage has columns of {lengths} entries, wanted: equal lengths")
    rows = np.array(columns, np.int64)
    return build_curves(rows[0], rows[1], rows[2:], usage.end)


def _to_usage_json(usage: UsageCurves) -> _UsageJson:
    cpus, memory = usage.amounts.tolist()
    return _UsageJson(at=usage.at.tolist(), curve=usage.curve.tolist(), nano_cpus=cpus, memory=memory, end=usage.end)


def _check_jobs(path: Path, found: _TraceJson) -> None:
    """Raise `InvalidSpec` unless the tasks of each job are one batch, and no replicas."""
    tasks = found.tasks
    if tasks.job is None:
        if found.jobs:
            raise api.InvalidSpec(f"{path}: {len(found.jobs)} jobs, but no task has one; wanted: a column `job`")
        return
    batches: dict[int, tuple[int, int]] = {}
    for job, kind, at, batch in zip(tasks.job, tasks.kind, tasks.at, tasks.batch, strict=True):
        if job == NO_JOB:
            continue
        if job >= len(found.jobs):
            raise api.InvalidSpec(f"{path}: a task has job {job}, wanted: below {len(found.jobs)}")
        name = found.jobs[job].name
        if found.kinds[kind].service:
            raise api.InvalidSpec(f"{path}: job {name} has a replica of {found.kinds[kind].name}, wanted: no service")
        if batches.setdefault(job, (at, batch)) != (at, batch):
            raise api.InvalidSpec(f"{path}: the tasks of job {name} differ in `at` or `batch`, wanted: one batch")


def _decode(text: str) -> _TraceJson:
    """Decode a trace. Whole numbers may have a point: programs write 600.0."""
    try:
        return msgspec.json.decode(text, type=_TraceJson)
    except msgspec.ValidationError:
        return msgspec.convert(_with_whole_numbers(msgspec.json.decode(text)), _TraceJson)


def _with_whole_numbers(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: _with_whole_numbers(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_with_whole_numbers(item) for item in value]
    return int(value) if isinstance(value, float) and value.is_integer() else value


def write_json(trace: Trace, path: Path) -> None:
    """Write a trace as JSON, compressed as its suffix says. Equal traces give equal bytes."""
    later = [one for one in msgspec.structs.fields(_JobJson) if one.name not in _FIRST_FIELDS]
    is_later = any(getattr(job, one.name) != one.default for one in later for job in trace.jobs)
    version = _USAGE_VERSION if trace.usage else _LATER_VERSION if is_later else VERSION
    version = _RULES_VERSION if any(kind.rules for kind in trace.kinds) else version
    version = _START_VERSION if trace.start else version
    has_labels = any(trace.label_sets)
    found = _TraceJson(
        format="swarmlab-trace",
        version=_LABELS_VERSION if has_labels else version,
        name=decode_names(trace.name),
        about=map_texts(decode_names, trace.about),
        machines=tuple(_MachineJson(**_fields(machine)) for machine in trace.machines),
        events=tuple(
            _MachineEventJson(**{**_fields(event), "machine": trace.machines[event.machine].name})
            for event in trace.events
        ),
        kinds=tuple(_KindJson(**_fields(kind)) for kind in trace.kinds),
        jobs=tuple(_JobJson(**msgspec.structs.asdict(job)) for job in trace.jobs),
        tasks=_TasksJson(
            at=trace.at.tolist(),
            kind=trace.kind.tolist(),
            lifetime=trace.lifetime.tolist(),
            batch=trace.batch.tolist(),
            job=trace.job.tolist() if trace.jobs else None,
            curve=trace.curve.tolist() if trace.usage else None,
            node=trace.node.tolist() if trace.start else None,
            label_set=trace.label_set.tolist() if has_labels else None,
        ),
        usage=_to_usage_json(trace.usage) if trace.usage else None,
        start=map_texts(decode_names, trace.start),
        label_sets=trace.label_sets if has_labels else (),
    )
    write_trace_file(trace, path, msgspec.json.encode(found))


def _fields(value: TraceMachine | MachineEvent | TaskKind) -> dict[str, Any]:
    """Return the fields of an object, with its resources as plain values."""
    found = msgspec.structs.asdict(value)
    found.pop("aliases", None)
    found.pop("columns", None)
    if rules := found.pop("rules", None):
        found["spec"] = service_spec_to_json(_without_mount_options(rules))
    resources = found.pop("resources")
    return found if resources is None else {**found, **_sizes(resources)}


def _without_mount_options(rules: api.ServiceSpec) -> api.ServiceSpec:
    if rules.task.container is None:
        return rules
    container = replace(rules.task.container, mounts=tuple(map(redact_mount, rules.task.container.mounts)))
    return replace(rules, task=replace(rules.task, container=container))


def _sizes(resources: api.Resources) -> dict[str, Any]:
    generic: dict[str, Any] = {}
    for item in resources.generic:
        if item.discrete_resource_spec:
            generic[item.discrete_resource_spec.kind] = item.discrete_resource_spec.value
        elif item.named_resource_spec:
            kind, name = item.named_resource_spec.kind, item.named_resource_spec.value
            generic[kind] = (*generic.get(kind, ()), name)
    return {"cpus": resources.nano_cpus / 10**9, "memory": resources.memory_bytes, "generic": generic}


READERS = {
    "json": TraceReader(
        "Traces written by `swarmlab trace import`",
        lambda path, *_: read_json(path),
        file=lambda start: _START.search(start) is not None,
    )
}
