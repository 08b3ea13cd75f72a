"""Converts tables with a row for each task, for several equal ones, or for a job of many processors, to tasks."""

from collections.abc import Hashable, Mapping, Sequence
from operator import add
from pathlib import Path
from typing import Any

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.laboratory.traces.generation.distributions import expected_value
from swarmlab.laboratory.traces.generation.generators import MAX_TASKS
from swarmlab.laboratory.traces.job_logs.job_columns import (
    check_guessed_columns,
    check_request_unit,
    cut_at_requests,
    drop_foreign_columns,
    has_jobs,
    read_jobs,
)
from swarmlab.laboratory.traces.job_logs.log_times import (
    UNKNOWN,
    LogTimes,
    arrives_at_start,
    keep_cancelled,
    leave_out_unstarted,
    read_log_times,
)
from swarmlab.laboratory.traces.jobs import MAX_JOB_TASKS, NODES, JobSplit, split_job
from swarmlab.laboratory.traces.nodes.start_nodes import to_start
from swarmlab.laboratory.traces.notes import (
    NoteCode,
)
from swarmlab.laboratory.traces.tables.cells import (
    EMPTY,
    CellError,
    is_endless,
    parse_cpu,
    parse_devices,
    parse_instant,
    parse_lifetime,
    parse_size,
)
from swarmlab.laboratory.traces.tables.completeness import require_complete
from swarmlab.laboratory.traces.tables.tables import TextTable
from swarmlab.laboratory.traces.tables.unused_columns import note_unused_columns
from swarmlab.laboratory.traces.task_labels import QOS, LabelPairs, check_label_key, to_label_fields, to_label_pairs
from swarmlab.laboratory.traces.trace import (
    ENDLESS,
    NO_JOB,
    MachineEvent,
    TaskKind,
    Trace,
    TraceMachine,
    amounts,
    build_trace,
    deduplicate_names,
    factorize,
)

SIZES = ("cpus", "memory", "generic")
#: Prefix of a second column of a size, with its own unit: what a job held. A row has a cell in one of the two.
HELD = "held:"
TIME_WANTED = "seconds or a duration such as 10m, at most 100 years"
_TASK_LABELS_WANTED = "LABEL=VALUE separated by |, without the prefix 'swarmlab.'"
#: Formats of a user's own tables and logs. Public ones have known flaws, which their users cannot correct.
_OWN_FORMATS = ("csv", "slurm", "pbs")
#: With more names, they are those of single jobs, not of kinds.
_MAX_NAMES = 1000


def read_tasks(
    path: Path,
    form: str,
    table: TextTable,
    *,
    split: JobSplit | None = None,
    job_keys: Sequence[Hashable] | None = None,
    machines: Sequence[TraceMachine] = (),
    events: Sequence[MachineEvent] = (),
    label_columns: Mapping[str, Sequence[str]] | None = None,
) -> Trace:
    """Return the trace of a table of tasks or jobs. docs/reference/trace-formats.md lists the columns.

    `split` is by default what the user has set, otherwise one task for each node of a job. Rows with equal `job_keys`
    are one job; by default those with the same `job` and arrival. `label_columns` is {task label: its cells}.

    Raises:
        InvalidSpec: Too few rows are valid, no column has a size, or there are too many tasks.
    """
    table.skip_chosen()
    drop_foreign_columns(table)
    is_csv = form == "csv"
    if is_csv:
        check_guessed_columns(table)
    has_sizes = any(size in table for size in (*SIZES, "gpu"))
    at = table.read_times("arrival", parse_instant, TIME_WANTED)
    times = read_log_times(table, at)
    lifetime = _lifetimes(table, times)
    if table.settings.keeps_cancelled:
        lifetime = keep_cancelled(table, times, lifetime)
    leave_out_unstarted(table, times, lifetime, has_jobs=has_jobs(table))
    split = split or table.settings.split or NODES
    table.is_unwanted |= find_empty_counts(table)
    count = table.numbers("count", 1, 10**6, empty=1, whole=True).astype(np.int64)
    names = table.texts("kind")
    if "name" in table.headers.get("kind", "") and len(set(names)) > _MAX_NAMES:
        names = [""] * len(names)
    sizes = read_sizes(table)
    nodes = table.numbers("node_count", 1, MAX_JOB_TASKS, empty=1, whole=True).astype(np.int64).tolist()
    limits = table.numbers("max_replicas", 0, 10**9, empty=0, whole=True).astype(np.int64)
    constraints_of = table.read("constraints", _parts, "constraints separated by |", ())
    labels_of = table.read("labels", read_labels, "LABEL=VALUE separated by |", ())
    if is_csv:
        table.drop_unreadable("task_labels", lambda cell, _: _read_task_labels(cell), _TASK_LABELS_WANTED)
    check_request_unit(table, lifetime)
    jobs, job, at = read_jobs(table, times, lifetime, job_keys)
    if split == NODES:
        # The nodes of a job are different ones.
        limits[(limits == 0) & (np.array(nodes) > 1) & (job != NO_JOB)] = 1
    columns = [table.texts("service"), names, sizes, nodes, constraints_of, limits.tolist(), labels_of]
    columns.append(_read_images(table, columns, job))
    batches = table.texts("batch")
    lifetime = cut_at_requests(table, lifetime, jobs, job)
    if held := np.count_nonzero((np.minimum(at, times.eligible) > times.submitted) & table.good):
        what = "rows that arrive when they became eligible, after a hold, a dependency or a requeue"
        table.remark(f"{what}: {held:,}", NoteCode.USUAL_INPUT)
    hosts = _read_hosts(table, at) if is_csv and not jobs else []
    # Labels are read last, so that a table with labels and without sizes is refused like any other.
    unused = ", ".join(table.unused_columns.values())
    task_labels = _read_label_columns(table, job) if is_csv else to_label_pairs(label_columns or {})
    note_unused_columns(table)
    table.report()
    if unused and not has_sizes:
        raise api.InvalidSpec(
            f"{table.path}: no task requests anything; columns not used: {unused[:200]}; "
            f"wanted: cpus, memory or gpu, or their names as in csv:{table.path}?cpus=COLUMN; cpus==1 gives each one"
        )
    if form in _OWN_FORMATS:
        require_complete(table, count, is_csv=is_csv)
    number, different = factorize(zip(*columns, strict=True))
    #: {name, resources and the other properties of a kind: its index}
    kinds: dict[tuple[Any, ...], int] = {}
    # A row becomes tasks of one kind, or of several if its job cannot be divided evenly.
    pieces: list[list[tuple[int, int]]] = []
    for service, kind, size, parts, constraints, most, labels, image in different:
        pieces.append([])
        for resources, tasks in split_job(size, parts, split).items():
            label = service or kind or _name(resources)
            key = (label, resources, constraints, most, labels, bool(service), image)
            pieces[-1].append((kinds.setdefault(key, len(kinds)), tasks))
    # Each row without a job and a batch number is a separate batch.
    batch = job
    if (job == NO_JOB).any():
        batch, _ = factorize(
            (cell or row) if of == NO_JOB else -1 - of
            for row, (cell, of) in enumerate(zip(batches, job.tolist(), strict=True))
        )
    count = np.where(table.good, count, 0)
    total = int(np.dot(np.array([sum(tasks for _, tasks in some) for some in pieces])[number], count))
    if total > MAX_TASKS:
        raise api.InvalidSpec(
            f"{table.path}: {total:,} tasks, wanted: at most {MAX_TASKS:,}; "
            "add ?per=node or ?per=job for fewer tasks of each job, or ?thin=0.1 for a part of the jobs"
        )
    rows, kind_of = _expand(number, pieces, count)
    if (is_limited := (limits > 0) & (job != NO_JOB)).any():
        # Tasks that exclude each other come largest first, so that a small one does not take the only large node.
        ranks = _rank_by_size([key[1] for key in kinds])
        order = np.argsort(np.where(is_limited[rows], ranks[kind_of], 0), kind="stable")
        rows, kind_of = rows[order], kind_of[order]
    return build_trace(
        path.stem,
        deduplicate_names(
            TaskKind(
                name=label,
                resources=resources,
                constraints=constraints,
                max_replicas=most,
                labels=dict(labels),
                service=is_service,
                image=image,
            )
            for label, resources, constraints, most, labels, is_service, image in kinds
        ),
        at[rows],
        kind_of,
        np.where(lifetime == 0, 1, lifetime)[rows],
        batch[rows],
        machines=machines,
        events=events,
        about={"format": form, "file": str(path), **table.about, **table.left_out.about()},
        jobs=jobs,
        job=job[rows],
        **(to_label_fields(task_labels, rows) if any(task_labels) else {}),
        **(_to_start([hosts[row] for row in rows.tolist()], machines, table.path) if hosts else {}),
    )


def _read_task_labels(cell: str) -> LabelPairs:
    pairs = () if cell.lower() in EMPTY else read_labels(cell)
    return tuple((check_label_key(key), value) for key, value in pairs)


def _read_label_columns(table: TextTable, job: NDArray[np.int32]) -> Sequence[LabelPairs]:
    """Return the task labels of each row. Those in `task_labels` replace those of the columns `class` and `qos`."""
    given = table.read("task_labels", _read_task_labels, _TASK_LABELS_WANTED, ())
    columns = {"class": table.texts("class")} if "class" in table else {}
    if QOS in table and (job == NO_JOB).any():  # A job has its QOS in its details.
        columns[QOS] = [cell if of == NO_JOB else "" for cell, of in zip(table.texts(QOS), job.tolist(), strict=True)]
    return list(map(add, to_label_pairs(columns), given)) if columns else given


def find_empty_counts(table: TextTable) -> NDArray[np.bool_]:
    """Return which rows stand for no task or machine, such as a service that is scaled to 0."""
    return np.array([cell in ("0", "0.0") for cell in table.peek("count")], np.bool_)


def _read_hosts(table: TextTable, at: NDArray[np.int64]) -> list[str]:
    """Return the node on which the tasks of each row run at the start; nothing without such a column."""
    if "node" not in table:
        return []
    hosts = ["" if cell.lower() in EMPTY else cell for cell in table.texts("node")]
    later = [row for row in np.flatnonzero(table.good & (at > 0)).tolist() if hosts[row]]
    for row in later:
        hosts[row] = ""
    if later:
        table.remark(f"rows that the strategy places despite their node, since they arrive after 0: {len(later):,}")
    return hosts


def _to_start(hosts: Sequence[str], machines: Sequence[TraceMachine], path: Path) -> dict[str, Any]:
    fields = to_start(hosts, [machine.name for machine in machines], str(path), {})
    if fields:
        fields["start"] = replace(fields["start"], has_newcomers=not all(hosts))
    return fields


def _read_images(table: TextTable, columns: Sequence[Sequence[Any]], job: NDArray[np.int32]) -> Sequence[str]:
    """Return the image of each row. Replicas get the first one of their service, which two images would split.

    `columns` have the other properties of kinds, from the service to the limit per node and the labels.
    """
    images = list(table.texts("image"))
    if not any(images):
        return images
    services: dict[tuple[Any, ...], list[int]] = {}
    for row, key in enumerate(zip(*columns, strict=True)):
        service, kind, *others, most, labels = key
        if (service or most or labels) and job[row] == NO_JOB and table.good[row]:
            services.setdefault((service or kind, *others, most, labels), []).append(row)
    replaced = 0
    for rows in services.values():
        first = next((images[row] for row in rows if images[row]), "")
        for row in rows:
            replaced += images[row] not in ("", first)
            images[row] = first
    if replaced:
        table.remark(f"rows that get the first image of their service instead of their own: {replaced:,}")
    return images


def _rank_by_size(sizes: Sequence[api.Resources]) -> NDArray[np.int64]:
    """Return 0 for the size with the most generic resources, then CPUs, then memory, 1 for the next, and so on."""
    keys = [(-memory, -cpus, -sum(others)) for cpus, memory, *others in (amounts(size).values() for size in sizes)]
    return np.argsort(np.lexsort(np.array(keys).T))


def _expand(
    number: NDArray[np.int32], pieces: Sequence[Sequence[tuple[int, int]]], count: NDArray[np.int64]
) -> tuple[NDArray[np.int64], NDArray[np.int32]]:
    """Return the row and the kind of each task. `pieces` has (kind, number of tasks) for each value of `number`."""
    rows, kinds = [], []
    for place in range(max(map(len, pieces), default=0)):
        kind = np.array([some[place][0] if place < len(some) else 0 for some in pieces], dtype=np.int32)
        tasks = np.array([some[place][1] if place < len(some) else 0 for some in pieces], dtype=np.int64)
        of_row = np.repeat(np.arange(len(number)), tasks[number] * count)
        rows.append(of_row)
        kinds.append(kind[number][of_row])
    return np.concatenate(rows), np.concatenate(kinds)


def _lifetimes(table: TextTable, times: LogTimes) -> NDArray[np.int64]:
    """Return the lifetimes, or the times from `start`, otherwise from the arrival, to `end`."""
    at, has_lifetime = times.submitted, "lifetime" in table
    wanted = f"{TIME_WANTED}, or nothing"
    lifetime = table.read_times("lifetime", parse_lifetime, wanted) if has_lifetime else at
    if "end" not in table:
        return lifetime if has_lifetime else np.full(len(at), ENDLESS, dtype=np.int64)
    if has_lifetime and ("start" not in table or "lifetime" not in table.headers):
        return lifetime

    def instant(cell: str, unit: str) -> int:
        return ENDLESS if is_endless(cell) else parse_instant(cell, unit)

    end = np.array(table.read_amounts("end", instant, f"{TIME_WANTED}, or a date"), dtype=np.int64)
    # Without a start, a row runs from its arrival in the trace.
    start = np.where(times.started == UNKNOWN, times.eligible, times.started)
    if "start" in table:
        cells = table.texts("start")
        for row in np.flatnonzero(times.started == UNKNOWN).tolist():
            if not is_endless(cells[row]):
                table.skip_row(row, f"{table.quote_cell('start', cells[row])}, wanted: {TIME_WANTED}, or a date")
    elif (
        {"arrival", "end"} <= table.headers.keys()
        and (table.unused_columns or "eligible" in table)
        and not ("recorded_wait" in table or arrives_at_start(table))
    ):
        table.remark("no column start, so lifetimes begin at the arrival and include any wait; start=COLUMN names one")
    if has_lifetime:
        header = table.headers["lifetime"]
        waited = (end != ENDLESS) & (start > at) & (end >= start)
        if not np.any(waited) or np.mean(lifetime[waited] == (end - at)[waited]) < 0.5:
            has_ended = (times.started != UNKNOWN) & (end >= start) & (start >= at)
            lifetime = np.where(has_ended & (lifetime == ENDLESS), end - start, lifetime)
            if others := np.count_nonzero(has_ended & table.good & (abs(end - start - lifetime) > api.MINUTE)):
                table.remark(f"rows that run for their {header}, which is not the time from start to end: {others:,}")
            return lifetime
        table.left_out.note(f"{table.path}: {header} includes the wait, so lifetimes are the times from start to end")
    for row in np.flatnonzero((end != ENDLESS) & (end < start)).tolist():
        table.skip_row(row, f"{table.quote_cell('end', table.texts('end')[row])}, wanted: a time after the start")
    return np.where(end == ENDLESS, ENDLESS, end - start)


def read_sizes(table: TextTable) -> list[api.Resources]:
    """Return the resources of all rows, for all nodes of a job together."""
    gpus = table.read_amounts("gpu", parse_devices, "a number of devices")
    held_gpus = table.read_amounts(HELD + "gpu", parse_devices, "a number of devices")
    shared = any(count % 1000 for count in {*gpus, *held_gpus})
    generic = table.read("generic", _generic, "KIND=NUMBER,...", ())
    for row, (count, others) in enumerate(zip(map(add, gpus, held_gpus), generic, strict=True)):
        if count and others:
            table.skip_row(row, "both gpu and generic are given, wanted: one of them")
    cpus = table.read_amounts("cpus", parse_cpu, "a number of CPUs such as 0.5")
    memory = table.read_amounts("memory", parse_size, "bytes, or a size such as 2GiB")
    basis = {column: of for column, (_, of) in table.units.items()}
    if "node_count" in table:
        nodes = table.numbers("node_count", 1, MAX_JOB_TASKS, empty=1, whole=True).astype(np.int64).tolist()
        cpus, gpus, memory = (
            [amount * number for amount, number in zip(values, nodes, strict=True)]
            if basis.get(column) == "node"
            else values
            for column, values in (("cpus", cpus), ("gpu", gpus), ("memory", memory))
        )
    gpus = list(map(add, gpus, held_gpus))
    if HELD + "cpus" in table:
        cpus = list(map(add, cpus, table.read_amounts(HELD + "cpus", parse_cpu, "a number of CPUs")))
    if basis.get("memory") == "cpu":
        memory = [round(size * nano / 10**9) for size, nano in zip(memory, cpus, strict=True)]
    if HELD + "memory" in table:
        memory = list(map(add, memory, table.read_amounts(HELD + "memory", parse_size, "a size")))
    columns = (
        cpus,
        memory,
        [(gpu_amount(count, shared),) if count else others for count, others in zip(gpus, generic, strict=True)],
    )
    if shared:
        table.remark(
            "GPUs are shared, so tasks request thousandths (gpu_any) of the devices gpu_0=1000, gpu_1=1000 ..."
        )
    known: dict[Any, api.Resources] = {}
    return [known.get(key) or known.setdefault(key, api.Resources(*key)) for key in zip(*columns, strict=True)]


def gpu_amount(thousandths: int, shared: bool) -> api.GenericResource:
    """Return an amount of GPUs, which are devices of 1000 each if some are shared."""
    return api.generic_amount("gpu_any", thousandths) if shared else api.generic_amount("gpu", thousandths // 1000)


def _generic(cell: str) -> tuple[api.GenericResource, ...]:
    try:
        return api.parse_generic_resources(cell)
    except api.InvalidSpec as error:
        raise CellError(expected_value(error)) from error


def _parts(cell: str) -> tuple[str, ...]:
    return tuple(part.strip() for part in cell.split("|") if part.strip())


def read_labels(cell: str) -> tuple[tuple[str, str], ...]:
    """Parse `zone=a|rack=r1`."""
    pairs = [part.partition("=") for part in _parts(cell)]
    if not all(name and sign for name, sign, _ in pairs):
        raise ValueError
    return tuple((name.strip(), value.strip()) for name, _, value in pairs)


def _name(resources: api.Resources) -> str:
    return f"{api.format_cpus(resources.nano_cpus)}cpu-{api.format_bytes(resources.memory_bytes)}"
