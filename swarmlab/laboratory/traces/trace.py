"""Data model of traces: machines, task kinds, jobs, tasks as columns, and the rows that a reader skipped."""

import itertools
import re
from collections import defaultdict
from collections.abc import Hashable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Literal

import numpy as np
from msgspec import Struct, field
from msgspec.structs import asdict, replace
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.api.job_details import NO_DETAILS, JobDetails
from swarmlab.api.quantities import format_duration
from swarmlab.laboratory.traces.notes import (
    Note,
    NoteCode,
)
from swarmlab.laboratory.traces.usage_curves import NO_CURVE, UsageCurves

#: Labels of a service whose only replica may move.
MOVABLE = {"swarmlab.rebalance.allow": "one-replica"}
#: Lifetime of a task that does not end.
ENDLESS = -1
#: Value in `Trace.job` for a task that belongs to no job.
NO_JOB = -1
#: Value in `Trace.node` for a task that the strategy places.
NO_NODE = -1
#: Latest arrival and longest lifetime, 100 years: the sum of two fits into 64 bits.
LONGEST = api.Duration(100 * 365 * 24 * api.HOUR)


def check_time_limit(nanoseconds: float, what: str) -> None:
    """Raise `InvalidSpec` if a time or lifetime exceeds `LONGEST`. The message begins with `what`."""
    if nanoseconds > LONGEST:
        years = nanoseconds / (LONGEST / 100)
        raise api.InvalidSpec(f"{what}: a time of {years:,.0f} years, wanted: at most 100")


class TraceMachine(api.Value, frozen=True, kw_only=True):
    """Machine of a trace, which becomes a node."""

    name: str
    resources: api.Resources
    labels: Mapping[str, str] = field(default_factory=dict)
    #: The id and the address of its node in an inventory, by which samples may name it. Files do not store them.
    aliases: tuple[str, ...] = ()
    #: {header: cell} of the further columns in its table, for `with_named_columns`. Files do not store them either.
    columns: Mapping[str, str] = field(default_factory=dict)


class MachineEvent(api.Value, frozen=True, kw_only=True):
    """Start, stop or new size of a machine. A machine runs from the beginning unless its first event is a start."""

    at: api.Duration
    #: Index in `Trace.machines`.
    machine: int
    event: Literal["start", "stop", "resize"]
    #: New resources of a `resize`.
    resources: api.Resources | None = None


class TaskKind(api.Value, frozen=True, kw_only=True):
    """Properties shared by equal tasks."""

    name: str
    resources: api.Resources = api.Resources()
    #: As in `Placement.constraints`.
    constraints: tuple[str, ...] = ()
    #: Maximum number of tasks of this kind on a node, or in a job of all its tasks with a limit; 0: no limit.
    max_replicas: int = 0
    #: Labels of the service, including affinity terms.
    labels: Mapping[str, str] = field(default_factory=dict)
    #: True: the tasks are replicas of one service, which grows with each arrival and shrinks with each end.
    #: False: the tasks belong to no service.
    service: bool = False
    #: Image of the container, or of a pod's first container; empty if the source names none.
    image: str = ""
    #: What else decides where its tasks go and whether they move, such as the mode, preferences, ports and mounts.
    #: The fields above replace their parts of it.
    rules: api.ServiceSpec | None = None


class TraceJob(api.Value, frozen=True, kw_only=True):
    """Job: a batch whose tasks start all at once or not at all."""

    #: Its number in the log; unique in the trace.
    name: str
    #: Empty if unknown.
    user: str = ""
    queue: str = ""
    #: Higher priorities are placed first.
    priority: int = 0
    #: Requested running time; 0: unknown.
    requested: api.Duration = api.Duration(0)
    #: Time from its arrival to its start on the machine that wrote the log; None: unknown. No decision reads it.
    recorded_wait: api.Duration | None = None
    #: The fewest and the most tasks with which an elastic job can run; 0: it is rigid.
    min_size: int = 0
    max_size: int = 0
    #: Time without progress after each resize.
    resize_cost: api.Duration = api.Duration(0)
    details: JobDetails = NO_DETAILS
    #: Time from its arrival until it is cancelled, unless it has started; 0: never. No queue sees it.
    cancel_after: api.Duration = api.Duration(0)
    #: Time from its arrival until it may enter the queue.
    held_for: api.Duration = api.Duration(0)


class TraceStart(api.Value, frozen=True, kw_only=True):
    """The nodes that an input names, and what runs there beside the tasks."""

    #: As in the input, until `bind_start` replaces them by those of the machines.
    names: tuple[str, ...]
    #: The input, for a sentence.
    source: str
    #: Whether the names are those of machines that came with the input.
    has_machines: bool = False
    #: {pod or task of an inventory: the name of its node}, by which samples find their nodes.
    containers: Mapping[str, str] = field(default_factory=dict)
    #: {name: the id of its node in a swarm}, as far as the labels of series show it.
    node_ids: Mapping[str, str] = field(default_factory=dict)
    #: Whether another source or a step has added tasks, which come to the running ones.
    has_newcomers: bool = False
    #: Why a comparison cannot begin with this placement, and what to change.
    doubt: str = ""
    #: (index in `names` or `NO_NODE`, curve of `Trace.usage`) for the containers that are no tasks.
    others: tuple[tuple[int, int], ...] = ()
    #: A file with the setting that leaves them out.
    without_others: str = ""


def is_service(kind: TaskKind) -> bool:
    """Return whether tasks without a job become replicas of a service, as limits per node and affinity terms need."""
    return kind.service or bool(kind.labels) or kind.max_replicas > 0


def is_global(kind: TaskKind) -> bool:
    """Return whether the kind is a service with a task on each machine that suits it."""
    return kind.rules is not None and api.mode_of(kind.rules).is_global


class Trace(Struct, eq=False):
    """Machines, and tasks as columns sorted by arrival."""

    name: str
    kinds: tuple[TaskKind, ...]
    #: Arrival of each task in nanoseconds since the start.
    at: NDArray[np.int64]
    #: Index in `kinds`.
    kind: NDArray[np.int32]
    #: Running time in nanoseconds, or `ENDLESS`.
    lifetime: NDArray[np.int64]
    #: Ascending; tasks that a user starts together have the same number.
    batch: NDArray[np.int32]
    #: Empty if the source has only tasks.
    machines: tuple[TraceMachine, ...] = ()
    #: Sorted by time.
    events: tuple[MachineEvent, ...] = ()
    #: Source, seed and skipped rows, as plain values. None becomes an empty one.
    #: "date" is the Unix time of the start, and "begin" the second at which a log begins in the middle.
    about: dict[str, Any] = field(default_factory=dict)
    #: In the order of their arrivals. Each is one batch.
    jobs: tuple[TraceJob, ...] = ()
    #: Index in `jobs` of each task, or `NO_JOB`. Without jobs, it may be left out.
    job: NDArray[np.int32] = field(default_factory=lambda: np.zeros(0, np.int32))
    #: What the tasks use over time, and the curve of each task or `NO_CURVE`. Without `usage`, it may be left out.
    usage: UsageCurves | None = None
    curve: NDArray[np.int32] = field(default_factory=lambda: np.zeros(0, np.int32))
    #: The nodes of the input, and for each task an index in their names or `NO_NODE`. Without them, it may be left out.
    start: TraceStart | None = None
    node: NDArray[np.int32] = field(default_factory=lambda: np.zeros(0, np.int32))
    #: The distinct sets of task labels, and for each task an index in them. With one set, it may be left out.
    label_sets: tuple[Mapping[str, str], ...] = ({},)
    label_set: NDArray[np.int32] = field(default_factory=lambda: np.zeros(0, np.int32))

    def __post_init__(self) -> None:
        self.about = dict(self.about or {})
        if not self.jobs:
            self.job = np.full(len(self.at), NO_JOB, np.int32)
        if self.usage is None:
            self.curve = np.full(len(self.at), NO_CURVE, np.int32)
        if self.start is None:
            self.node = np.full(len(self.at), NO_NODE, np.int32)
        if len(self.label_sets) == 1:
            self.label_set = np.zeros(len(self.at), np.int32)
        columns = (self.kind, self.lifetime, self.batch, self.job, self.curve, self.node, self.label_set)
        assert all(len(column) == len(self.at) for column in columns), "the columns differ in length"

    def __len__(self) -> int:
        return len(self.at)

    @property
    def span(self) -> api.Duration:
        """Time from the start to the last arrival or machine event, or to the end of the usage."""
        last = int(self.at[-1]) if len(self.at) else 0
        return api.Duration(max(last, self.events[-1].at if self.events else 0, self.usage.end if self.usage else 0))


_DEVICE = re.compile(r"(.+)_[0-9]+")


def amounts(resources: api.Resources) -> dict[str, float]:
    """Return {resource: amount}. Named units are counted; the devices `gpu_0`, `gpu_1` ... add up to `gpu_any`."""
    found: dict[str, float] = {"cpus": resources.nano_cpus / 10**9, "memory": float(resources.memory_bytes)}
    for item in resources.generic:
        counted, named = item.discrete_resource_spec, item.named_resource_spec
        name = counted.kind if counted else named.kind if named else ""
        device = _DEVICE.fullmatch(name)
        name = f"{device[1]}_any" if device else name
        found[name] = found.get(name, 0) + (counted.value if counted else 1)
    return found


def factorize[K: Hashable](keys: Iterable[K]) -> tuple[NDArray[np.int32], list[K]]:
    """Return for each key its index in the list of distinct keys, and that list in order of first occurrence."""
    places: dict[K, int] = defaultdict(itertools.count().__next__)
    return np.fromiter(map(places.__getitem__, keys), dtype=np.int32), list(places)


def deduplicate_names[Named: (TaskKind, TraceJob, TraceMachine)](items: Iterable[Named]) -> list[Named]:
    """Return the items with unique names: the second one called `name` becomes `name-2`."""
    items = list(items)
    if len({item.name for item in items}) == len(items):
        return items
    #: {name in use: the last number that was added to it}
    taken: dict[str, int] = {}
    found = []
    for item in items:
        name = item.name
        while name in taken:
            taken[item.name] += 1
            name = f"{item.name}-{taken[item.name]}"
        taken[name] = 1
        found.append(replace(item, name=name) if name != item.name else item)
    return found


def build_trace(
    name: str,
    kinds: Sequence[TaskKind],
    at: NDArray[np.int64],
    kind: NDArray[np.int32],
    lifetime: NDArray[np.int64],
    batch: NDArray[Any],
    *,
    machines: Sequence[TraceMachine] = (),
    events: Sequence[MachineEvent] = (),
    about: Mapping[str, Any] | None = None,
    jobs: Sequence[TraceJob] = (),
    job: NDArray[np.int32] | None = None,
    usage: UsageCurves | None = None,
    curve: NDArray[np.int32] | None = None,
    start: TraceStart | None = None,
    node: NDArray[np.int32] | None = None,
    label_sets: Sequence[Mapping[str, str]] = (),
    label_set: NDArray[np.int32] | None = None,
) -> Trace:
    """Build a trace from tasks in any order. Tasks with equal `at`, `batch` and `job` are one batch.

    Tasks are sorted by these. Kinds are sorted by their first task, and unused kinds are left out. Each batch of a job
    becomes a job of its own.
    """
    if job is None or not jobs:
        job = np.full(len(at), NO_JOB, np.int32)
    order = np.lexsort((job, batch, at))
    at, kind, batch, job = at[order], kind[order], batch[order], job[order]
    first = np.ones(len(at), dtype=np.bool_)
    first[1:] = (at[1:] != at[:-1]) | (batch[1:] != batch[:-1]) | (job[1:] != job[:-1])
    begins_job = first & (job != NO_JOB)
    used, firsts = np.unique(kind, return_index=True)
    used = used[np.argsort(firsts)]
    place = np.zeros(len(kinds), dtype=np.int32)
    place[used] = np.arange(len(used))
    return Trace(
        name,
        tuple(kinds[number] for number in used.tolist()),
        at.astype(np.int64),
        place[kind],
        lifetime[order].astype(np.int64),
        np.cumsum(first, dtype=np.int32) - np.int32(1),
        machines=tuple(machines),
        events=tuple(sorted(events, key=lambda event: (event.at, event.machine))),
        about=dict(about or {}),
        jobs=tuple(deduplicate_names([jobs[number] for number in job[begins_job].tolist()])),
        job=np.where(job == NO_JOB, job, np.cumsum(begins_job, dtype=np.int32) - np.int32(1)),
        usage=usage,
        curve=np.zeros(0, np.int32) if curve is None else curve[order],
        start=start,
        node=np.zeros(0, np.int32) if node is None else node[order],
        **({} if label_set is None or not len(at) else _merge_label_sets(label_sets, label_set[order])),
    )


def _merge_label_sets(label_sets: Sequence[Mapping[str, str]], codes: NDArray[np.int32]) -> dict[str, Any]:
    """Return the fields `label_sets` and `label_set` without unused and repeated sets, sorted by their content."""
    contents = {code: tuple(sorted(label_sets[code].items())) for code in np.flatnonzero(np.bincount(codes)).tolist()}
    places = {content: place for place, content in enumerate(sorted(set(contents.values())))}
    merged = np.zeros(len(label_sets), np.int32)
    merged[list(contents)] = [places[content] for content in contents.values()]
    return {"label_sets": tuple(map(dict, places)), "label_set": merged[codes]}


def machine_trace(
    name: str,
    form: str,
    path: Path,
    machines: Sequence[TraceMachine],
    left_out: SkippedRows,
    events: Sequence[MachineEvent] = (),
) -> Trace:
    """Build a trace without tasks from a file of this format."""
    none = np.zeros(0, dtype=np.int64)
    about = {"format": form, "file": str(path), **left_out.about()}
    return build_trace(name, (), none, none.astype(np.int32), none, none, machines=machines, events=events, about=about)


#: Maximum number of skipped rows in `Trace.about`. Further ones are only counted.
MAX_LISTED = 100
#: Maximum number of skipped rows in a note.
LISTED_IN_NOTE = 5
#: Key of `Trace.about` if the usage is from a table: what to do if its CPUs are no cores, or nothing if they are.
UNIT_ADVICE = "usage_unit_advice"
#: Key of `Trace.about`: {service of a stack file: its `container_name`, or nothing}.
STACK_SERVICES = "stack_services"
#: Key of `Trace.about` if a source has the setting `invalid=skip`.
SKIPS_INVALID = "skips_invalid"
#: Words in the names of stack files that do not name the stack.
STACK_WORDS = ("docker", "compose", "stack", "swarm")
#: Largest share of a user's table that may be lost without a doubt.
MAX_LOST = 0.1
#: Key of `Trace.about`: {text of a note: its `NoteCode`}, unless that is `INPUT`.
NOTE_CODES = "note_codes"


class BadRow(api.Value, frozen=True):
    """Skipped row, with the reason."""

    file: str
    line: int
    why: str

    def __str__(self) -> str:
        return f"{self.file}:{self.line}: {self.why}"


class SkippedRows:
    """Skipped rows of a trace, and remarks about its files."""

    def __init__(self) -> None:
        self._rows: list[BadRow] = []
        #: Remarks without duplicates, in order.
        self._notes: dict[str, NoteCode] = {}
        self._doubts: dict[str, None] = {}

    @property
    def rows(self) -> list[BadRow]:
        """The rows, sorted by file and line."""
        return sorted(self._rows, key=lambda row: (row.file, row.line))

    def add(self, path: Path | str, line: int, why: str) -> None:
        """Add a skipped row."""
        self._rows.append(BadRow(str(path), line, why))

    def explain(self, path: Path, reasons: Mapping[int, str]) -> None:
        """Replace the reasons of some skipped rows of a file with {line: reason}."""
        self._rows = [
            BadRow(row.file, row.line, reasons.get(row.line, row.why)) if row.file == str(path) else row
            for row in self._rows
        ]

    def note(self, text: str, code: NoteCode = NoteCode.INPUT) -> None:
        """Add a remark, such as columns that are not used."""
        self._notes.setdefault(text, code)

    def doubt(self, text: str) -> None:
        """Add a remark about input that is lost or cannot be true. A run shows it, and a comparison fails."""
        self.note(text)
        self._doubts.setdefault(text)

    def about(self) -> Mapping[str, Any]:
        """Return the entries for `Trace.about`; empty if there is nothing to report."""
        rows = self.rows
        found: dict[str, Any] = {}
        if rows:
            found = {"left_out": len(rows), "left_out_rows": list(map(str, rows[:MAX_LISTED]))}
        if self._doubts:
            found["doubts"] = list(self._doubts)
        if codes := {text: code.value for text, code in self._notes.items() if code != NoteCode.INPUT}:
            found[NOTE_CODES] = codes
        return {**found, "notes": list(self._notes)} if self._notes else found


def merge_reports(abouts: Iterable[Mapping[str, Any]]) -> dict[str, Any]:
    """Return the entries of `SkippedRows.about` for several sources together."""
    found: dict[str, Any] = {"left_out": 0, "left_out_rows": [], "notes": [], "doubts": []}
    codes: dict[str, str] = {}
    for about in abouts:
        codes |= about.get(NOTE_CODES, {})
        for key in found:
            found[key] += about.get(key, type(found[key])())
    found[NOTE_CODES] = codes
    found["left_out_rows"] = found["left_out_rows"][:MAX_LISTED]
    return {key: value for key, value in found.items() if value}


def report_notes(about: Mapping[str, Any]) -> list[str]:
    """Return what was left out of a trace, and the remarks about it, as notes for a result."""
    rows, number = about.get("left_out_rows", ()), about.get("left_out", 0)
    notes = list(about.get("notes", ()))
    if number:
        more = "; ..." if number > min(len(rows), LISTED_IN_NOTE) else ""
        notes.insert(0, f"Rows left out: {number:,}: {'; '.join(rows[:LISTED_IN_NOTE])}{more}")
    return notes


def to_input_notes(texts: Iterable[str], trace: Trace) -> list[Note]:
    """Return remarks about a trace or its cluster with their codes."""
    codes = trace.about.get(NOTE_CODES, {})
    return [Note(codes.get(text, NoteCode.INPUT), text) for text in texts]


def with_note_codes(trace: Trace, codes: Mapping[str, str]) -> Trace:
    """Return the trace with further entries of `NOTE_CODES`."""
    if not codes:
        return trace
    return replace(trace, about={**trace.about, NOTE_CODES: {**trace.about.get(NOTE_CODES, {}), **codes}})


def with_note(trace: Trace, text: str) -> Trace:
    """Return a copy of the trace with a further remark."""
    return replace(trace, about={**trace.about, "notes": [*trace.about.get("notes", ()), text]})


def with_doubt(trace: Trace, text: str) -> Trace:
    """Return a copy of the trace with a further remark that fails a comparison."""
    return with_note(replace(trace, about={**trace.about, "doubts": [*trace.about.get("doubts", ()), text]}), text)


def with_later_start(about: Mapping[str, Any], nanoseconds: int) -> dict[str, Any]:
    """Return `Trace.about` for a trace whose time 0 is so much later."""
    moved = dict(about)
    if isinstance(about.get("date"), int | float):
        moved["date"] += nanoseconds // api.SECOND
    if isinstance(about.get("begin"), int | float):
        moved["begin"] = max(moved["begin"] - nanoseconds / api.SECOND, 0.0)
    return moved


def describe_late_start(trace: Trace, warmup: int = 0) -> str:
    """Return a note if no task arrives for an hour and for most of the time after `warmup`; else an empty text."""
    first = int(trace.at[0]) if len(trace) else 0
    if first - warmup < max(api.HOUR, trace.span - first):
        return ""
    start = format_duration(first // api.SECOND * api.SECOND)
    return f"The first task arrives only after {start}. The transform `| slice:{start}-` leaves out the empty time"


def job_bounds(trace: Trace) -> tuple[NDArray[np.int64], NDArray[np.int64]]:
    """Return the index of each job's first task, and the index after its last one."""
    inside = trace.job != NO_JOB
    first = np.flatnonzero(inside & (np.diff(trace.job, prepend=NO_JOB) != 0))
    return first, first + np.bincount(trace.job[inside], minlength=len(first))


def with_columns(trace: Trace, *, tasks: NDArray[Any] | None = None, **changes: Any) -> Trace:
    """Return a copy of the trace with changed fields. Columns have an entry for each task in `tasks`."""
    chosen = slice(None) if tasks is None else tasks
    names = "at", "kind", "lifetime", "batch", "job", "curve", "node", "label_set"
    columns = {name: getattr(trace, name)[chosen] for name in names}
    return build_trace(**{**asdict(trace), **columns, **changes})


def join_names(names: Iterable[str]) -> str:
    """Return the first few names, for a note."""
    unique = list(dict.fromkeys(names))
    return ", ".join(unique[:LISTED_IN_NOTE]) + (", ..." if len(unique) > LISTED_IN_NOTE else "")
