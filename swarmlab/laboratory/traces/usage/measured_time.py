"""Finds the time in which all collectors ran, and cuts the rest out of the usage."""

from collections.abc import Iterator, Sequence

import numpy as np
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.laboratory.traces.trace import ENDLESS, LONGEST, MAX_LOST, SkippedRows, Trace, join_names
from swarmlab.laboratory.traces.usage.owners import derive_owner
from swarmlab.laboratory.traces.usage.samples import MISSED_SAMPLES, UsageSamples
from swarmlab.laboratory.traces.usage_curves import NO_CURVE, UNCHANGED, UsageCurves, build_curves

#: Beginnings and ends of periods that do not overlap, ascending; shape (2, periods).
type Periods = NDArray[np.int64]

#: A collector may change its pace, but equal gaps above this one are pauses unless they are its usual ones.
_SLOWEST_PACE = 5 * api.MINUTE
#: In the table of a collector, at least this share of the gaps is near the usual one.
_REGULAR = 0.75
_ALWAYS = np.array([[-2 * LONGEST], [2 * LONGEST]], np.int64)


def align_snapshots(files: Sequence[UsageSamples]) -> Sequence[UsageSamples]:
    """Return logs of nodes with one sample each as of the same time, since nobody takes them all at once."""
    if not all(file.node and len(file.rounds) <= 1 and not file.holds_values for file in files):
        return files
    first = min((file.rounds for file in files if len(file.rounds)), key=lambda rounds: int(rounds[0]), default=None)
    if first is None:
        return files
    return [file._replace(at=np.full_like(file.at, first[0]), rounds=first) for file in files]


def keep_measured_time(trace: Trace, files: Sequence[UsageSamples], start: int, report: SkippedRows) -> UsageCurves:
    """Return the usage of the trace from `start` on, which becomes 0, and without the time that was not measured.

    If tasks arrive or end, their times tie the samples to a clock. Then a pause is only reported.
    """
    usage = trace.usage
    assert usage is not None, "the caller has read it"
    whole = usage.with_window(start, usage.end + 1) if start or usage.at[0] < 0 else usage
    if any(file.holds_values for file in files):
        return whole
    collectors = dict(_list_collectors(files))
    span = np.array([[max(start, int(usage.at[0]))], [usage.end]], np.int64)
    measured, length = _find_covered([span, *collectors.values()], len(collectors) + 1), _length(span)
    if _length(measured) == length:
        return whole
    lost = {name: length - _length(_find_covered([span, own], 2)) for name, own in collectors.items()}
    names = join_names(sorted((name for name in lost if 2 * lost[name] >= max(lost.values())), key=lambda n: -lost[n]))
    remedy = "to let each sample hold until the next, add ?gaps=hold"
    if not measured.size:
        if not report.about().get("doubts"):  # Such as that about time zones.
            report.doubt(f"{join_names(collectors)} have no time in common, wanted: the same period; {remedy}")
        return whole
    if trace.at[-1] > api.SECOND or (trace.lifetime != ENDLESS).any() or start < usage.at[0] - api.SECOND:
        if missing := _sum_pauses_of_tasks(trace, measured - start):
            text = f"{names}: no samples for {_format_time(missing)} of {_format_time(length)} while tasks ran"
            if missing > MAX_LOST * length:
                report.doubt(f"{text}; keep only a measured part of the files, or {remedy}")
            else:
                report.note(f"{text}, so the last ones hold")
        return whole
    if length - _length(measured) > usage.step:
        report.note(
            f"Only the measured time counts, which is {_format_time(_length(measured))} of {_format_time(length)}, "
            f"since samples are missing in {names}"
        )
    return usage.with_periods(measured)


def _format_time(nanoseconds: int) -> str:
    return api.format_duration(round(nanoseconds / api.SECOND) * api.SECOND)


def _length(periods: Periods) -> int:
    return int((periods[1] - periods[0]).sum())


def _find_covered(parts: Sequence[Periods], least: int) -> Periods:
    """Return the periods in which at least so many of the parts have one."""
    begins, ends = np.concatenate(parts, axis=1)
    times = np.union1d(begins, ends)
    is_covered = np.sort(begins).searchsorted(times, "right") - np.sort(ends).searchsorted(times, "right") >= least
    borders: NDArray[np.int64] = times[np.diff(is_covered, prepend=False)]
    return borders.reshape(-1, 2).T


def _sum_pauses_of_tasks(trace: Trace, measured: Periods) -> int:
    """Return the length of the pauses through which a measured task runs."""
    ends = np.where(trace.lifetime == ENDLESS, 2 * LONGEST, trace.at + trace.lifetime) * (trace.curve != NO_CURVE)
    latest_end = np.append(0, np.maximum.accumulate(ends))
    pauses = np.array([measured[1, :-1], measured[0, 1:]])
    return _length(pauses[:, latest_end[trace.at.searchsorted(pauses[0])] > pauses[1]])


def _list_collectors(files: Sequence[UsageSamples]) -> Iterator[tuple[str, Periods]]:
    """Yield the name and the periods of each node, and of the other files of each resource together."""
    groups: dict[tuple[str, int], list[tuple[UsageSamples, Periods]]] = {}
    loads = np.array([_find_mean_load(file) for file in files])
    for file, load in zip(files, loads, strict=True):
        # A node that is all but idle lacks nothing, however short its log is.
        if not file.measured.any() or (file.node and (load <= MAX_LOST * loads.mean(axis=0)).all()):
            continue
        step = _find_step(file)
        periods = _find_periods(file.rounds, step) if step else _ALWAYS
        for resource in np.flatnonzero((file.amounts[:, file.measured] != UNCHANGED).any(axis=1)).tolist():
            groups.setdefault((file.node, resource), []).append((file, periods))
        if step and not file.node:
            yield from _list_scraped_nodes(file, step)
    found: dict[str, Periods] = {}
    for own in groups.values():
        name = join_names(str(file.table.path) for file, _ in own)
        periods = _find_covered([periods for _, periods in own], 1)
        found[name] = _find_covered([found.get(name, _ALWAYS), periods], 2)
    yield from found.items()


def _find_mean_load(file: UsageSamples) -> NDArray[np.float64]:
    rounds = np.bincount(file.series[file.measured]).max(initial=1)
    return np.asarray(file.amounts[:, file.measured].clip(0).sum(axis=1, dtype=np.float64) / rounds)


def _find_step(file: UsageSamples) -> int:
    """Return the usual time between two samples; 0 for a single one, and for a table whose rows hold until the next."""
    if file.every:
        return file.every
    rows = build_curves(file.at[file.measured], file.series[file.measured], file.amounts[:, file.measured], 0)
    gaps = np.sort(rows.list_gaps())
    if not len(gaps) or file.is_own_table:
        return 0
    step = int(gaps[(len(gaps) - 1) // 2])
    return step if file.is_complete or np.mean(abs(gaps - step) <= step / 2) >= _REGULAR else 0


def _find_periods(rounds: NDArray[np.int64], step: int) -> Periods:
    """Return the periods in which a collector with samples at these times ran."""
    gaps = np.diff(rounds)
    around = np.pad(gaps, 1, constant_values=step)
    pace = np.maximum(np.minimum(np.minimum(around[:-2], around[2:]), _SLOWEST_PACE), step)
    before_pause = np.flatnonzero(gaps > MISSED_SAMPLES * pace + pace // 2)
    return np.array([rounds[np.append(0, before_pause + 1)], rounds[np.append(before_pause, -1)] + step])


def _list_scraped_nodes(file: UsageSamples, step: int) -> Iterator[tuple[str, Periods]]:
    """Yield the nodes of a file that has several, if all series of one pause and then go on.

    Nodes may also come and go, so nothing is missing before the first sample of a node or after its last one.
    """
    nodes, of_series = np.unique([name.node for name in file.names], return_inverse=True)
    rows = np.flatnonzero(file.measured)
    rows = rows[np.lexsort((file.at[rows], of_series[file.series[rows]]))]
    bounds = of_series[file.series[rows]].searchsorted(np.arange(1, len(nodes)))
    for node, own in zip(nodes.tolist(), np.split(rows, bounds), strict=True):
        if not node or not len(own) or len(nodes) < 2:
            continue
        times, series = file.at[own], file.series[own]
        periods, edges = _find_periods(np.unique(times), step), [_ALWAYS[0, 0]]
        for end, begin in zip(periods[1, :-1].tolist(), periods[0, 1:].tolist(), strict=True):
            first, pause, last = times.searchsorted([end - 2 * step, end, begin + step])
            lasting = np.intersect1d(series[first:pause], series[pause:last]).tolist()
            # A single container may have run twice under its name.
            if len(lasting) > 1 or any(derive_owner(file.names[place]).replica for place in lasting):
                edges += [end, begin]
        if len(edges) > 1:
            yield f"{file.table.path} for {node}", np.array([*edges, _ALWAYS[1, 0]], np.int64).reshape(-1, 2).T
