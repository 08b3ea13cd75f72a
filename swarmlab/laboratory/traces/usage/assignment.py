"""Gives the tasks of a trace the samples that were measured on them."""

import heapq
import re
import shlex
from collections.abc import Iterable, Mapping, Sequence
from itertools import chain, compress
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.laboratory.traces.generation.generators import MAX_TASKS
from swarmlab.laboratory.traces.job_logs.log_times import LATEST_START
from swarmlab.laboratory.traces.nodes.start_nodes import describe_load
from swarmlab.laboratory.traces.tables.cells import EMPTY
from swarmlab.laboratory.traces.trace import (
    ENDLESS,
    LISTED_IN_NOTE,
    MAX_LOST,
    MOVABLE,
    NO_NODE,
    UNIT_ADVICE,
    SkippedRows,
    TaskKind,
    Trace,
    TraceStart,
    build_trace,
    deduplicate_names,
    factorize,
    is_global,
    join_names,
    merge_reports,
    with_columns,
)
from swarmlab.laboratory.traces.usage.aggregates import leave_out_aggregates
from swarmlab.laboratory.traces.usage.checks import check_times
from swarmlab.laboratory.traces.usage.coverage import UsageCoverage
from swarmlab.laboratory.traces.usage.measured_time import align_snapshots, keep_measured_time
from swarmlab.laboratory.traces.usage.nodes import Sighting, list_sightings, name_nodes, with_start
from swarmlab.laboratory.traces.usage.owners import SeriesOwner, derive_owner, find_owners, tasks_by_name, to_valid_name
from swarmlab.laboratory.traces.usage.samples import MISSED_SAMPLES, SeriesName, UsageSamples
from swarmlab.laboratory.traces.usage.series import VALUE
from swarmlab.laboratory.traces.usage_curves import NO_CURVE, UNCHANGED, UsageCurves, build_curves, count_curves

_NEVER = 1 << 62


class _SeriesKey(NamedTuple):
    service: str
    replica: str
    task: int
    part: str


def with_samples(trace: Trace | None, files: Sequence[UsageSamples], written: Sequence[str] | None = None) -> Trace:
    """Return the trace with the usage of the files. If it has no tasks, the names in the files become services.

    `written` has the names in `tasks.csv` if the files are beside it. Then the times of both are still as written.

    Raises:
        InvalidSpec: A file has no valid row, or its times do not fit those of the tasks.
    """
    # Only in tables of one's own does a later file overrule an earlier one.
    files = name_nodes(
        sorted(files, key=lambda file: api.natural_sort_key(str(file.table.path) if file.is_complete else ""))
    )
    files = align_snapshots(files)
    report, source = SkippedRows(), join_names(str(file.table.path) for file in files)
    tasks = tasks_by_name(trace, frozenset(written or ())) if trace else {}
    leave_out_aggregates(files, {*tasks, *(name.partition("_")[2] for name in tasks)})
    names = [
        file.names[place]
        for file in files
        for place in np.unique(file.series[file.table.good | file.has_failed]).tolist()
    ]
    owners = find_owners(trace, tasks, names) if trace else {name: derive_owner(name) for name in names if name.name}
    coverage, tables = UsageCoverage(files, owners, tasks), [file.table for file in files]
    for file in files:
        coverage.leave_out_strangers(file)
        coverage.check_failed_samples(file)
        _check_task_numbers(file, owners, tasks)
    all_files, files = files, [file for file in files if file.table.good.any()]
    for table in tables:
        table.report(may_be_empty=bool(files))
        table.doubt_skipped([row for row in table.left_out.rows if row.file == str(table.path)])
    if empty := join_names(str(file.table.path) for file in all_files if not (file.table.good.any() or file.node)):
        report.note(f"Files without samples of the workload: {empty}")
    usage, keys = _collect_series(files, owners, report)
    lanes = _assign_lanes(usage, keys)
    if trace:
        trace = _with_global_tasks(trace, lanes)
        tasks = tasks_by_name(trace, frozenset(written or ()))
    else:
        trace, tasks = _create_services(trace, files[0], keys, lanes)
    of_series, curve = _assign_curves(keys, lanes, tasks, len(trace))
    _report_replicas(files, keys, lanes, tasks, report)
    usage = usage.with_sums(of_series)
    coverage.check_stack(replace(trace, usage=usage, curve=curve), report)
    start = _find_start(trace, files, is_beside=written is not None)
    check_times(replace(trace, at=trace.at + start, usage=usage, curve=curve), source, report)
    if trace.usage:
        report.note(f"{source} replaces the usage that the workload had")
    trace = replace(trace, usage=usage, curve=curve)
    trace, places = with_start(trace, all_files, _find_sightings(files, owners, lanes, tasks), report)
    trace = _with_others(trace, all_files, owners, places)
    trace = replace(trace, usage=keep_measured_time(trace, all_files, start, report))
    _report_others(trace, all_files, owners, report)
    # The reader of a folder may have failed on a file that now has its settings.
    about, own = dict(trace.about), tuple(f"{table.path}:" for table in tables)
    kept = {key: [text for text in about.pop(key, ()) if not text.startswith(own)] for key in ("notes", "doubts")}
    about |= merge_reports((about | kept, *(table.left_out.about() for table in tables), report.about()))
    about[UNIT_ADVICE] = next(filter(None, (file.unit_advice for file in files)), "")
    return replace(trace, about=about)


def _to_key(name: SeriesName, owner: SeriesOwner) -> _SeriesKey:
    return _SeriesKey(owner.service, "" if name.task else owner.replica + name.instance, name.task, name.part)


def _find_number(key: _SeriesKey, lanes: Mapping[str, Mapping[str, int]], tasks: Mapping[str, Sequence[int]]) -> int:
    """Return the number of a series' task in its service, from 1; 0 if it is about all."""
    return lanes[key.service][key.replica] % len(tasks[key.service]) + 1 if key.replica else key.task


def _find_sightings(
    files: Sequence[UsageSamples],
    owners: Mapping[SeriesName, SeriesOwner],
    lanes: Mapping[str, Mapping[str, int]],
    tasks: Mapping[str, Sequence[int]],
) -> dict[int, list[Sighting]]:
    """Return {task: the last samples of its containers}. A series about several tasks is none of them."""
    found: dict[int, list[Sighting]] = {}
    for at, since, name in chain.from_iterable(map(list_sightings, files)):
        key = _to_key(name, owners[name])
        number, own = _find_number(key, lanes, tasks), tasks[key.service]
        if number or len(own) == 1:
            found.setdefault(own[max(number, 1) - 1], []).append(Sighting(at, since, name, key.replica))
    return found


def _find_others(file: UsageSamples, owners: Mapping[SeriesName, SeriesOwner]) -> NDArray[np.bool_]:
    """Return for each row whether it is a sample of a container that is no task."""
    return np.array([name not in owners for name in file.names], np.bool_)[file.series] & file.measured


def _with_others(
    trace: Trace, files: Sequence[UsageSamples], owners: Mapping[SeriesName, SeriesOwner], places: Mapping[str, int]
) -> Trace:
    """Return the trace with a curve for the other containers of each node. `places`: as from `with_start`."""
    masks = [_find_others(file, owners) for file in files]
    files, masks = list(compress(files, map(np.any, masks))), [mask for mask in masks if mask.any()]
    if not files:
        return trace
    assert trace.usage is not None, "the tasks have got theirs"
    names: dict[SeriesName, int] = {}
    columns = []
    for file, mask in zip(files, masks, strict=True):
        curves = np.array([-1 if name in owners else names.setdefault(name, len(names)) for name in file.names])
        columns.append((file.at[mask], curves[file.series[mask]].astype(np.int32), file.amounts[:, mask]))
    steps = [file.every or build_curves(*own).step for file, own in zip(files, columns, strict=True)]
    is_replica = np.array([bool(derive_owner(name).replica) for name in names])
    of_names, nodes = factorize(places.get(name.node, NO_NODE) for name in names)
    first = count_curves(trace.usage, trace.curve)
    others = _with_stops(files, columns, steps, is_replica, trace.usage.end).with_sums(of_names)
    usage = build_curves(
        np.append(trace.usage.at, others.at),
        np.append(trace.usage.curve, others.curve + first),
        np.hstack([trace.usage.amounts, others.amounts]),
        trace.usage.end,
    )
    start = replace(
        trace.start or TraceStart(names=(), source="the samples"),
        others=tuple((node, first + place) for place, node in enumerate(nodes)),
        without_others=_describe_skip(files[0], names, owners),
    )
    # The usage begins and ends with that of the tasks.
    kept = usage.at < max(trace.usage.end, trace.usage.at[-1] + 1)
    usage = UsageCurves(usage.at[kept].clip(trace.usage.at[0]), usage.curve[kept], usage.amounts[:, kept], usage.end)
    present = set(np.unique(usage.curve).tolist())
    return replace(
        trace, usage=usage, start=replace(start, others=tuple(one for one in start.others if one[1] in present))
    )


def _describe_skip(file: UsageSamples, others: Iterable[SeriesName], owned: Iterable[SeriesName]) -> str:
    """Return the file with the setting that leaves out the other containers."""
    stems = sorted({re.split(r"(?<=\w)[._-]", name.name.lower())[0] for name in others})
    is_exact = len(stems) <= LISTED_IN_NOTE and not any(name.name.lower().startswith(tuple(stems)) for name in owned)
    patterns = ",".join(f"{stem}*" for stem in stems) if is_exact else "NAME,NAME*"
    return shlex.quote(f"{file.table.path}?skip={file.table.headers.get('service', 'COLUMN')}:{patterns}")


def _report_others(
    trace: Trace, files: Sequence[UsageSamples], owners: Mapping[SeriesName, SeriesOwner], report: SkippedRows
) -> None:
    if trace.start and trace.start.others and trace.usage:
        curves = [curve for _, curve in trace.start.others]
        load = trace.usage.find_means(max(curves) + 1)[:, curves].sum(axis=1).tolist()
        rows = ((file, np.unique(file.series[_find_others(file, owners)]).tolist()) for file in files)
        names = join_names(derive_owner(file.names[place]).service for file, own in rows for place in own)
        report.note(f"Other containers, which belong to no service, use {describe_load(load)} on average: {names}")


def _check_task_numbers(
    file: UsageSamples, owners: Mapping[SeriesName, SeriesOwner], tasks: Mapping[str, Sequence[int]]
) -> None:
    table = file.table
    for row, cell in enumerate(table.texts("task")):
        if cell.lower() not in EMPTY and table.good[row]:
            name = file.names[file.series[row]]
            most = len(tasks[owners[name].service]) if tasks else MAX_TASKS
            if not 0 < name.task <= most:
                table.skip_row(row, f"task is {name.task}, wanted: 1 to {most}, or nothing for all tasks")


def _collect_series(
    files: Sequence[UsageSamples], owners: Mapping[SeriesName, SeriesOwner], report: SkippedRows
) -> tuple[UsageCurves, list[_SeriesKey]]:
    """Return a curve for each container, and their keys. While one is stopped, it has zeros."""
    keys: dict[_SeriesKey, int] = {}
    columns, steps, end = [], [], 0
    for file in files:
        good, places = file.table.good, np.zeros(len(file.names), np.int32)
        for place in np.unique(file.series[good]).tolist():
            name = file.names[place]
            places[place] = keys.setdefault(_to_key(name, owners[name]), len(keys))
        columns.append((file.at[good], places[file.series[good]], file.amounts[:, good]))
        own = build_curves(*columns[-1])
        step = file.every or own.step
        end = max(end, int(own.at[-1]) + step)
        steps.append(step)
    at, curve, amounts = (np.concatenate(column, axis=-1) for column in zip(*columns, strict=True))
    _report_replaced(files, _find_replaced(at, curve, amounts), report)
    sizes = [len(own[0]) for own in columns]
    _doubt_namesakes(files, np.repeat(np.arange(len(files)), sizes), at, curve, amounts, report)
    _doubt_separate_times(files, [own[1] for own in columns], max(steps), report)
    return _with_stops(files, columns, steps, np.array([bool(key.replica) for key in keys]), end), list(keys)


def _with_stops(
    files: Sequence[UsageSamples],
    rows: Sequence[tuple[NDArray[np.int64], NDArray[np.int32], NDArray[np.int64]]],
    steps: Sequence[int],
    is_replica: NDArray[np.bool_],
    end: int,
) -> UsageCurves:
    """Return the curves of the times, curves and amounts of each file, with zeros where a container has stopped."""
    columns = list(rows)
    at, curve, amounts = (np.concatenate(column, axis=-1) for column in zip(*rows, strict=True))
    pauses = np.split(_find_pauses(at, curve), np.cumsum([len(own[0]) for own in rows])[:-1])
    zeros = np.array([np.where(np.bincount(curve, row != UNCHANGED), 0, UNCHANGED) for row in amounts])
    for file, step, pause, (times, curves, _) in zip(files, steps, pauses, rows, strict=True):
        missed = np.append(file.rounds, _NEVER)[file.rounds.searchsorted(times + MISSED_SAMPLES * step)]
        may_stop = (is_replica[curves] | file.is_complete) & (step > 0)
        gone = may_stop & (missed < _NEVER) & (missed - times + step // 2 < pause)
        columns.append((times[gone] + step, curves[gone], zeros[:, curves[gone]]))
    at, curve, amounts = (np.concatenate(column, axis=-1) for column in zip(*columns, strict=True))
    return build_curves(at, curve, amounts, end)


def _find_pauses(at: NDArray[np.int64], curve: NDArray[np.int32]) -> NDArray[np.int64]:
    """Return the time from each row to the next of its curve; 0 if that is just the pace of this curve."""
    order, pauses = np.lexsort((at, curve)), np.full(len(at), _NEVER)
    pauses[order[:-1]] = np.where(np.diff(curve[order]) == 0, np.diff(at[order]), _NEVER)
    pace = np.full(curve.max() + 1, _NEVER)
    np.minimum.at(pace, curve[pauses > 0], pauses[pauses > 0])
    return np.where((pauses == _NEVER) | (pauses // MISSED_SAMPLES >= pace[curve]), pauses, 0)


def _doubt_namesakes(
    files: Sequence[UsageSamples],
    source: NDArray[np.int64],
    at: NDArray[np.int64],
    curve: NDArray[np.int32],
    amounts: NDArray[np.int64],
    report: SkippedRows,
) -> None:
    """Add a doubt if two files take turns in one curve: two containers would count as one. `source`: a row's file."""
    order = np.lexsort((at, curve))
    for amount in amounts:
        rows = order[amount[order] != UNCHANGED]
        rows = rows[np.diff(at[rows], prepend=-1) != 0]  # Exports that overlap have the same times.
        turns = np.flatnonzero((np.diff(curve[rows]) == 0) & (np.diff(source[rows]) < 0))
        own = curve[rows[turns]]
        if len(turns := turns[np.bincount(own)[own] > np.maximum(MAX_LOST * np.bincount(curve[rows])[own], 2)]):
            row = rows[turns[0]]
            file, other = files[source[row]], files[source[rows[turns[0] + 1]]]
            name = file.names[file.series[file.table.good][row - source.searchsorted(source[row])]].name
            report.doubt(
                f"{other.table.path} and {file.table.path} both measure {name} in the same period; give each "
                "container its own name, such as NAME.1 and NAME.2, or leave one out with ?skip=COLUMN:NAME"
            )


def _doubt_separate_times(
    files: Sequence[UsageSamples], curves: Sequence[NDArray[np.int32]], step: int, report: SkippedRows
) -> None:
    """Add a doubt if all files from some time on measure other things than the earlier ones, after a pause."""
    order = sorted(range(len(files)), key=lambda place: int(files[place].rounds[0]))
    measured = [
        {
            (resource, curve)
            for resource, amounts in enumerate(files[place].amounts[:, files[place].table.good])
            for curve in np.unique(curves[place][amounts != UNCHANGED]).tolist()
        }
        for place in order
    ]
    latest = files[order[0]]
    for number, file in enumerate(files[place] for place in order):
        pause = int(file.rounds[0] - latest.rounds[-1])
        if pause > MISSED_SAMPLES * step > 0 and set(chain(*measured[:number])).isdisjoint(chain(*measured[number:])):
            report.doubt(
                f"{file.table.path} begins {api.format_duration(pause)} after the end of {latest.table.path}, wanted: "
                "the same period; if the time zones differ, add a setting such as ?shift=-2h"
            )
        latest = max(latest, file, key=lambda one: int(one.rounds[-1]))


def _find_replaced(at: NDArray[np.int64], curve: NDArray[np.int32], amounts: NDArray[np.int64]) -> NDArray[np.bool_]:
    """Return for each row whether a later one gives another amount for the same curve and time."""
    order, replaced = np.lexsort((at, curve)), np.zeros(len(at), np.bool_)
    for amount in amounts:
        rows = order[amount[order] != UNCHANGED]
        replaced[rows[:-1]] |= (np.diff(at[rows]) == 0) & (np.diff(curve[rows]) == 0) & (np.diff(amount[rows]) != 0)
    return replaced


def _report_replaced(files: Sequence[UsageSamples], is_replaced: NDArray[np.bool_], report: SkippedRows) -> None:
    for table in (file.table for file in files):
        rows = np.flatnonzero(table.good)
        replaced, is_replaced = rows[is_replaced[: len(rows)]], is_replaced[len(rows) :]
        if len(replaced):
            (report.doubt if len(replaced) > MAX_LOST * len(rows) else report.note)(
                f"{table.path}: rows that a later one for the same tasks and time replaces: {len(replaced):,}; the "
                f"first is for {table.texts('service')[replaced[0]]} at {table.texts('at')[replaced[0]]}; rows of "
                "single tasks need the column task, and coarse times need ?every=DURATION"
            )


def _assign_lanes(usage: UsageCurves, keys: Sequence[_SeriesKey]) -> dict[str, dict[str, int]]:
    """Return {service: {replica: its number from 0}}. One that begins after another has stopped gets its number."""
    spans: dict[str, dict[str, tuple[int, int]]] = {}
    has_stopped = np.zeros(len(keys), np.bool_)
    has_stopped[usage.curve] = (usage.amounts <= 0).all(axis=0)
    firsts, lasts = usage.find_bounds()
    step = usage.step
    for key, first, last in zip(
        keys, firsts.tolist(), np.where(has_stopped, lasts, lasts + step).tolist(), strict=True
    ):
        if key.replica:
            begin, end = spans.setdefault(key.service, {}).get(key.replica, (first, last))
            spans[key.service][key.replica] = min(begin, first), max(end, last)
    lanes: dict[str, dict[str, int]] = {}
    for service, replicas in spans.items():
        if all(replica.isdecimal() for replica in replicas):
            lanes[service] = {replica: lane for lane, replica in enumerate(sorted(replicas, key=int))}
            continue
        #: Heap of (end of the latest replica, lane)
        ends: list[tuple[int, int]] = []
        for begin, replica, end in sorted((begin, replica, end) for replica, (begin, end) in replicas.items()):
            lane = heapq.heappop(ends)[1] if step and ends and ends[0][0] <= begin + step // 2 else len(ends)
            lanes.setdefault(service, {})[replica] = lane
            heapq.heappush(ends, (end, lane))
    return lanes


def _count_lanes(lanes: Mapping[str, Mapping[str, int]], service: str) -> int:
    return max(lanes.get(service, {}).values(), default=0) + 1


def _with_global_tasks(trace: Trace, lanes: Mapping[str, Mapping[str, int]]) -> Trace:
    """Return the trace with a task for each measured replica of its global services."""
    more: list[int] = []
    for place, kind in enumerate(trace.kinds):
        if is_global(kind):
            own = np.flatnonzero(trace.kind == place).tolist()
            more += own[:1] * (_count_lanes(lanes, kind.name) - len(own))
    return with_columns(trace, tasks=np.append(np.arange(len(trace)), more)) if more else trace


def _create_services(
    cluster: Trace | None, file: UsageSamples, keys: Sequence[_SeriesKey], lanes: Mapping[str, Mapping[str, int]]
) -> tuple[Trace, dict[str, list[int]]]:
    """Return a trace whose services reserve nothing, and {service: its tasks}."""
    counts = {service: _count_lanes(lanes, service) for service in sorted({key.service for key in keys})}
    for key in keys:
        counts[key.service] = max(counts[key.service], key.task)
    kinds = (TaskKind(name=to_valid_name(name) or "service", labels=MOVABLE, service=True) for name in counts)
    kind = np.repeat(np.arange(len(counts), dtype=np.int32), list(counts.values()))
    path, at = file.table.path, np.zeros(len(kind), np.int64)
    about = {"format": "usage", "file": str(path)}
    trace = build_trace(path.stem, deduplicate_names(kinds), at, kind, at + ENDLESS, kind, about=about)
    if cluster is not None:
        trace = replace(trace, machines=cluster.machines, events=cluster.events, about=cluster.about | about)
    return trace, dict(zip(counts, tasks_by_name(trace).values(), strict=True))


def _assign_curves(
    keys: Sequence[_SeriesKey], lanes: Mapping[str, Mapping[str, int]], tasks: Mapping[str, list[int]], count: int
) -> tuple[NDArray[np.int32], NDArray[np.int32]]:
    """Return the curve of each series and that of each task. The series of one curve add up."""
    of_series, targets = factorize((_find_number(key, lanes, tasks), key.service) for key in keys)
    curve = np.full(count, NO_CURVE, np.int32)
    for (number, service), place in sorted((target, place) for place, target in enumerate(targets)):
        curve[tasks[service][number - 1] if number else tasks[service]] = place
    for service in lanes:
        own = curve[tasks[service]]
        curve[tasks[service]] = np.where(own == NO_CURVE, np.resize(own[own != NO_CURVE], len(own)), own)
    return of_series, curve


def _report_replicas(
    files: Sequence[UsageSamples],
    keys: Sequence[_SeriesKey],
    lanes: Mapping[str, Mapping[str, int]],
    tasks: Mapping[str, Sequence[int]],
    report: SkippedRows,
) -> None:
    counts = [(service, _count_lanes(lanes, service), len(tasks[service])) for service in lanes]
    if fewer := join_names(f"{name} ({seen} of {wanted})" for name, seen, wanted in counts if seen < wanted):
        report.note(f"Replicas without samples repeat the usage of the measured ones: {fewer}")
    if more := join_names(f"{name} ({seen} for {wanted})" for name, seen, wanted in counts if seen > wanted):
        report.note(f"More containers were measured than there are replicas, so some replicas carry several: {more}")
    shared = join_names(key.service for key in keys if not key.replica and len(tasks[key.service]) > 1)
    if shared and any(VALUE in file.table.headers.values() for file in files):
        report.note(f"Each replica uses the whole series of its service, which must be a mean and no sum: {shared}")


def _find_start(trace: Trace, files: Sequence[UsageSamples], *, is_beside: bool) -> int:
    """Return the time of the files that is the time 0 of the trace."""
    firsts = [int(file.at[file.table.good].min()) for file in files]
    has_dates = bool(trace.at[0] >= LATEST_START if is_beside else firsts[0] >= LATEST_START)
    for file, first in zip(files, firsts, strict=True):
        if (first >= LATEST_START) != has_dates:
            seen = file.table.texts("at")[int(file.table.good.argmax())]
            other = "tasks.csv" if is_beside else files[0].table.path
            raise api.InvalidSpec(
                f"{file.table.path}: at is {seen!r}, wanted: dates here and in {other}, or in neither"
            )
    if is_beside:
        return 0
    if has_dates and isinstance(date := trace.about.get("date"), int | float):
        return int(date * api.SECOND)
    return min(firsts) if has_dates or trace.at[-1] < api.SECOND else 0
