"""Summary of a trace: numbers of tasks, their resources, and the capacity of the machines."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

import numpy as np
from msgspec import field
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.laboratory.traces.trace import ENDLESS, NOTE_CODES, Trace, amounts
from swarmlab.laboratory.traces.usage_curves import NO_CURVE, UNCHANGED, diff_by_group, sum_by_group, to_changes

#: Number of task kinds in a summary.
KINDS = 10
#: Upper limits of the lifetime classes.
LIVES = [
    api.SECOND,
    10 * api.SECOND,
    api.MINUTE,
    5 * api.MINUTE,
    15 * api.MINUTE,
    api.HOUR,
    4 * api.HOUR,
    24 * api.HOUR,
    7 * 24 * api.HOUR,
    28 * 24 * api.HOUR,
]


class ResourceDemand(api.Value, frozen=True, kw_only=True):
    """Demand for one resource, if each task starts when it arrives. Memory is in bytes."""

    #: Maximum and mean over the whole trace.
    peak: float
    mean: float
    #: Total of all machines; 0 without machines.
    capacity: float = 0.0


class CommonKind(api.Value, frozen=True, kw_only=True):
    """Frequent task kind."""

    name: str
    tasks: int
    cpus: float
    memory_bytes: int


class Summary(api.Value, frozen=True, kw_only=True):
    """Summary of a trace."""

    name: str
    about: Mapping[str, Any]
    span_seconds: float
    tasks: int
    batches: int
    #: Batches that are jobs, and their different users.
    jobs: int
    users: int
    kinds: int
    services: int
    #: Number of tasks that do not end.
    endless: int
    #: {quantile: seconds} of the other tasks.
    lifetime_seconds: Mapping[str, float] = field(default_factory=dict)
    running_peak: int
    machines: int
    events: int
    #: {cpus, memory, or a generic resource: its demand}
    resources: Mapping[str, ResourceDemand] = field(default_factory=dict)
    #: The most frequent kinds.
    common: tuple[CommonKind, ...] = ()
    #: Number of tasks that fit on no machine.
    too_large: int = 0
    #: Number of tasks whose usage the trace has.
    with_usage: int = 0
    #: {cpus or memory: what these tasks use together}, and the seconds from and until which that is known.
    usage: Mapping[str, ResourceDemand] = field(default_factory=dict)
    usage_seconds: tuple[float, ...] = ()
    left_out: int = 0
    left_out_rows: tuple[str, ...] = ()
    #: Remarks about the files, such as columns that are not used.
    notes: tuple[str, ...] = ()


def summarize(trace: Trace) -> Summary:
    """Summarize a trace with its machines."""
    machines = trace.machines
    ended = trace.lifetime[trace.lifetime != ENDLESS]
    quantiles = {"p50": 0.5, "p90": 0.9, "p99": 0.99, "max": 1.0}
    demands = [amounts(kind.resources) for kind in trace.kinds]
    totals: dict[str, float] = {}
    for machine in machines:
        for name, amount in amounts(machine.resources).items():
            totals[name] = totals.get(name, 0) + amount
    load_curve = _LoadCurve(trace)
    counts = np.bincount(trace.kind, minlength=len(trace.kinds))
    names = ["cpus", "memory", *sorted({name for kind in demands for name in kind} - {"cpus", "memory"})]
    sizes = [amounts(resources) for resources in dict.fromkeys(machine.resources for machine in machines)]
    largest = np.array([[size.get(name, 0.0) for name in names] for size in sizes])
    fits = [bool(np.all(largest >= [kind.get(name, 0.0) for name in names], axis=1).any()) for kind in demands if sizes]
    return Summary(
        name=trace.name,
        about={
            key: value
            for key, value in trace.about.items()
            if key not in ("notes", NOTE_CODES) and not key.startswith("left_out")
        },
        span_seconds=trace.span / 10**9,
        tasks=len(trace),
        batches=int(trace.batch[-1]) + 1 if len(trace) else 0,
        jobs=len(trace.jobs),
        users=len({job.user for job in trace.jobs} - {""}),
        kinds=len(trace.kinds),
        services=sum(kind.service for kind in trace.kinds),
        with_usage=int(np.count_nonzero(trace.curve >= 0)),
        usage=_sum_usage(trace, totals),
        usage_seconds=(int(usage.at[0]) / 10**9, usage.end / 10**9) if (usage := trace.usage) and len(usage.at) else (),
        endless=len(trace) - len(ended),
        lifetime_seconds={
            name: round(float(np.quantile(ended, share)) / 10**9, 3) for name, share in quantiles.items() if len(ended)
        },
        running_peak=int(load_curve.levels(np.ones(len(trace))).max(initial=0)),
        machines=len(machines),
        events=len(trace.events) if machines is trace.machines else 0,
        resources={
            name: load_curve.demand(np.array([kind.get(name, 0.0) for kind in demands]), totals.get(name, 0.0))
            for name in names
            if len(trace) or name in totals
        },
        common=tuple(
            CommonKind(
                name=trace.kinds[place].name,
                tasks=int(counts[place]),
                cpus=trace.kinds[place].resources.nano_cpus / 10**9,
                memory_bytes=trace.kinds[place].resources.memory_bytes,
            )
            for place in np.argsort(-counts, kind="stable")[:KINDS].tolist()
        ),
        too_large=sum(int(count) for count, fit in zip(counts, fits, strict=False) if not fit),
        left_out=trace.about.get("left_out", 0),
        left_out_rows=tuple(trace.about.get("left_out_rows", ())),
        notes=tuple(trace.about.get("notes", ())),
    )


def _sum_usage(trace: Trace, capacity: Mapping[str, float]) -> dict[str, ResourceDemand]:
    """Return `Summary.usage`, if each task starts when it arrives."""
    usage = trace.usage
    if usage is None or not len(usage.at):
        return {}
    starts = np.flatnonzero(trace.curve != NO_CURVE)
    ends = starts[trace.lifetime[starts] != ENDLESS]
    at = np.concatenate([usage.at, trace.at[starts], trace.at[ends] + trace.lifetime[ends]])
    order = np.argsort(at, kind="stable")
    curve = np.concatenate([usage.curve, trace.curve[starts], trace.curve[ends]])[order]
    running = sum_by_group(np.repeat([0, 1, -1], [len(usage.at), len(starts), len(ends)])[order], curve)
    end = max(usage.end, usage.at[-1] + 1)
    lasts = np.diff(np.clip(at[order], usage.at[0], end), append=end)
    found = {}
    for name, unit, own in zip(("cpus", "memory"), (1e9, 1.0), usage.amounts, strict=True):
        if (own != UNCHANGED).any():
            changes = np.pad(to_changes(own, usage.curve), (0, len(at) - len(own)))[order]
            levels = diff_by_group(sum_by_group(changes, curve) * running, curve).cumsum() / unit
            peak, mean = float(levels[lasts > 0].max()), float(np.average(levels, weights=lasts))
            found[name] = ResourceDemand(peak=round(peak, 6), mean=round(mean, 6), capacity=capacity.get(name, 0.0))
    return found


class _LoadCurve:
    """Running tasks after each start or end, if each task starts when it arrives."""

    def __init__(self, trace: Trace) -> None:
        ends = np.flatnonzero(trace.lifetime != ENDLESS)
        time = np.concatenate([trace.at, trace.at[ends] + trace.lifetime[ends]])
        self._kind = trace.kind
        self._ends = ends
        # At equal times, ends come before starts.
        first = np.concatenate([np.ones(len(trace), dtype=np.int8), np.zeros(len(ends), dtype=np.int8)])
        self._order = np.lexsort((first, time))
        self._time: NDArray[np.int64] = time[self._order]
        self._span: api.Duration = trace.span

    def levels(self, sizes: NDArray[Any]) -> NDArray[np.float64]:
        """Return the total size of the running tasks after each start or end. `sizes` has an entry for each task."""
        steps = np.concatenate([sizes, -sizes[self._ends]])[self._order]
        return np.cumsum(steps, dtype=np.float64)

    def demand(self, sizes: NDArray[np.float64], capacity: float) -> ResourceDemand:
        """Return the demand for a resource. `sizes` has an entry for each kind."""
        levels = self.levels(sizes[self._kind]) if len(self._kind) else np.zeros(0)
        inside = self._time <= self._span
        lasts = np.diff(np.append(self._time[inside], self._span))
        mean = float(np.dot(levels[inside], lasts)) / self._span if self._span else float(levels.max(initial=0))
        return ResourceDemand(peak=round(float(levels.max(initial=0)), 6), mean=round(mean, 3), capacity=capacity)


class Shape(api.Value, frozen=True, kw_only=True):
    """Data for a plot of a trace."""

    #: Length of each interval.
    part_seconds: float
    #: Tasks that arrive in each interval, and tasks that run at its end if each starts when it arrives.
    arrivals: tuple[int, ...]
    running: tuple[int, ...]
    #: {class: number of tasks}, ascending.
    cpus: Mapping[str, int]
    memory: Mapping[str, int]
    lifetimes: Mapping[str, int]


def trace_shape(trace: Trace, parts: int) -> Shape:
    """Return the data for a plot of the trace with `parts` equal intervals."""
    edges = np.linspace(0, max(trace.span, 1), parts + 1)[1:]
    begun = np.searchsorted(trace.at, edges, side="right")
    has_end = trace.lifetime != ENDLESS
    ended = np.searchsorted(np.sort(trace.at[has_end] + trace.lifetime[has_end]), edges, side="right")
    of_kind = np.bincount(trace.kind, minlength=len(trace.kinds))
    cpus = np.array([kind.resources.nano_cpus for kind in trace.kinds], dtype=np.int64)
    memory = np.array([kind.resources.memory_bytes for kind in trace.kinds], dtype=np.int64)
    lifetimes = _classes(
        trace.lifetime[has_end], np.ones(int(has_end.sum()), dtype=np.int64), LIVES, api.format_duration
    )
    return Shape(
        part_seconds=round(trace.span / parts / 10**9, 3),
        arrivals=tuple(np.diff(begun, prepend=0).tolist()),
        running=tuple((begun - ended).tolist()),
        cpus=_classes(cpus, of_kind, [10**9 * 2**power // 8 for power in range(11)], api.format_cpus),
        memory=_classes(memory, of_kind, [2**power for power in range(27, 41)], api.format_bytes),
        lifetimes={**lifetimes, **({"endless": int((~has_end).sum())} if not has_end.all() else {})},
    )


def _classes(
    values: NDArray[np.int64], counts: NDArray[np.int64], limits: Sequence[int], text: Callable[[int], str]
) -> dict[str, int]:
    """Return {"<= limit": count} from the first to the last class that is not empty."""
    places = np.searchsorted(np.array(limits), values, side="left")
    found = np.bincount(places, weights=counts, minlength=len(limits) + 1).astype(int)
    some = np.flatnonzero(found)
    names = [*(f"<= {text(limit)}" for limit in limits), f"> {text(limits[-1])}"]
    return {names[place]: int(found[place]) for place in range(some[0], some[-1] + 1)} if len(some) else {}
