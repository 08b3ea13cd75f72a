"""Reads Alibaba's traces: machines, batch tasks and containers of cluster-trace-v2018, instances of gpu-v2025.

2018: files without header. 100 is the memory of the largest machine, assumed to be `MEMORY`; 100 CPU is one core. In
`machine_meta.csv`, a machine runs while its status is USING. A row of `batch_task.csv` is a number of equal tasks.
`container_meta.csv` has several rows for each container, which runs from the first one on.

2025: one file with header. Columns: instance, role (CN: CPU node, HN: GPU node), application, requests and limits,
maximum number of the application's instances on a node (-1: no limit), and times in seconds. A time outside the
recorded period is empty.
"""

import re
from pathlib import Path

import numpy as np

from swarmlab import api
from swarmlab.laboratory.traces.files.directories import list_directory
from swarmlab.laboratory.traces.files.text_files import read_text
from swarmlab.laboratory.traces.formats.detection import TraceReader
from swarmlab.laboratory.traces.job_logs.log_times import note_unscheduled
from swarmlab.laboratory.traces.nodes.machines import MachineRecord, machines_over_time
from swarmlab.laboratory.traces.tables.column_names import TableSettings
from swarmlab.laboratory.traces.tables.tables import TextTable, has_columns, is_table, read_table
from swarmlab.laboratory.traces.tables.unused_columns import note_unused_columns
from swarmlab.laboratory.traces.task_labels import to_label_fields, to_label_pairs
from swarmlab.laboratory.traces.task_tables.task_table import read_tasks
from swarmlab.laboratory.traces.trace import (
    ENDLESS,
    TaskKind,
    Trace,
    build_trace,
    deduplicate_names,
    factorize,
    machine_trace,
)

#: Assumed memory of the largest machine of 2018, which the trace does not contain.
MEMORY = 512 << 30
MACHINE_COLUMNS = ("machine_id", "time_stamp", "failure_domain_1", "failure_domain_2", "cpu_num", "mem_size", "status")
BATCH_COLUMNS = (
    *("task_name", "instance_num", "job_name", "task_type", "status", "start_time", "end_time", "plan_cpu"),
    "plan_mem",
)
CONTAINER_COLUMNS = (
    *("container_id", "machine_id", "time_stamp", "app_du", "status", "cpu_request", "cpu_limit", "mem_size"),
)
_MACHINE = re.compile(r"m_[0-9]+,[0-9]*,[^,]*,[^,]*,[0-9.]*,[0-9.]*,[A-Z_]+")
_BATCH = re.compile(r"[^,]+,[0-9.]*,j_[0-9]+,[0-9.]*,[A-Za-z]+(,[0-9.]*){4}")
_CONTAINER = re.compile(r"c_[0-9]+,m_[0-9]+,[0-9.]+,app_[0-9]+,[a-z]+(,[0-9.]*){3}")
#: Name of a task with the numbers of those that it waits for, such as R3_1_2.
_DEPENDENT = re.compile(r"[A-Z]+[0-9]+_[0-9]")
INSTANCE_COLUMNS = (
    *("instance_sn", "role", "app_name", "cpu_request", "gpu_request", "rdma_request", "memory_request"),
    *("max_instance_per_node", "creation_time", "scheduled_time", "deletion_time"),
)


def read_2018(path: Path, settings: TableSettings) -> Trace:
    """Read a folder with `machine_meta.csv`, or one of the files."""
    if not path.is_dir():
        start = read_text(path, 1 << 16)
        if is_table(start, BATCH_COLUMNS, _BATCH):
            return _read_batch_2018(path, settings)
        if is_table(start, CONTAINER_COLUMNS, _CONTAINER):
            return _read_containers_2018(path, settings)
    if settings.text:
        raise api.InvalidSpec(f"{path}?{settings.text}: machines have no settings")
    return _read_machines_2018(_file(path, "machine_meta"))


def _read_machines_2018(path: Path) -> Trace:
    """Read `machine_meta.csv`. The failure domains become the labels `domain1` and `domain2`."""
    table = read_table(path, MACHINE_COLUMNS, headless=MACHINE_COLUMNS)
    time = table.numbers("time_stamp")
    cpus, memory = table.numbers("cpu_num", 1, 10_000), table.numbers("mem_size", 1, 100)
    table.report()
    cells = zip(*(table.texts(name) for name in ("machine_id", *MACHINE_COLUMNS[2:4], "status")), strict=True)
    machines, events = machines_over_time(
        MachineRecord(
            at=api.Duration(round(time[row] * api.SECOND)),
            name=name,
            up=status == "USING",
            resources=api.Resources(round(cpus[row] * 10**9), round(memory[row] / 100 * MEMORY)),
            labels={"domain1": first, "domain2": second},
        )
        for row, (name, first, second, status) in enumerate(cells)
        if table.good[row]
    )
    return machine_trace("alibaba2018", "alibaba2018", path, machines, table.left_out, events)


def _read_batch_2018(path: Path, settings: TableSettings) -> Trace:
    """Read `batch_task.csv`. Tasks of a job that start in the same second are a batch."""
    table = read_table(path, BATCH_COLUMNS, settings, headless=BATCH_COLUMNS, keys=("job_name",))
    table.use_columns(arrival="start_time", count="instance_num", batch="job_name", cpus="plan_cpu:%")
    # An end at 0 is one that is not known yet.
    table.add_column("end", ["" if cell in ("0", "0.0") else cell for cell in table.texts("end_time")])
    _add_memory_2018(table, "plan_mem")
    if any(map(_DEPENDENT.match, table.texts("task_name"))):
        table.remark("the dependencies in task_name are not used: tasks arrive at their recorded start")
    return read_tasks(path, "alibaba2018", table, label_columns={"task_type": table.texts("task_type")})


def _read_containers_2018(path: Path, settings: TableSettings) -> Trace:
    """Read `container_meta.csv`. The containers of an application are the replicas of a service."""
    table = read_table(path, CONTAINER_COLUMNS, settings, headless=CONTAINER_COLUMNS, keys=("app_du",))
    seen: set[str] = set()
    repeated = np.zeros(len(table), dtype=np.bool_)
    names = table.texts("container_id")
    for row in np.argsort(table.numbers("time_stamp"), kind="stable").tolist():
        repeated[row] = names[row] in seen
        seen.add(names[row])
    table.leave_out(repeated.tolist(), "later rows of containers")
    table.use_columns(arrival="time_stamp", service="app_du", cpus="cpu_request:%")
    _add_memory_2018(table, "mem_size")
    return read_tasks(path, "alibaba2018", table)


def _add_memory_2018(table: TextTable, column: str) -> None:
    sizes = table.numbers(column, 0, 100, empty=0)
    table.add_column("memory", [f"{round(size / 100 * MEMORY)}b" for size in sizes.tolist()])


def read_instances_2025(path: Path) -> Trace:
    """Read instances as replicas of services, one service for each application and size.

    GPUs are the generic resource `gpu`, the RDMA share in per cent is `rdma`, and the role is a constraint on the label
    `role`. Instances from before the recorded period arrive at 0; those without a recorded end do not end.
    """
    path = _file(path, "dlrm")
    table = read_table(path, INSTANCE_COLUMNS)
    cpus, memory = table.numbers("cpu_request", 0, 10_000), table.numbers("memory_request", 0, 1_000_000)
    gpus, rdma = table.numbers("gpu_request", 0, 1000, whole=True), table.numbers("rdma_request", 0, 100, whole=True)
    most = np.maximum(table.numbers("max_instance_per_node", -1, 10**6, empty=-1, whole=True), 0)
    table.names("instance_sn")
    created, scheduled, deleted = (
        table.numbers(f"{name}_time", -1, 1e12, empty=-1) for name in ("creation", "scheduled", "deletion")
    )
    began = np.maximum(np.where(scheduled < 0, created, scheduled), 0)
    for row in np.flatnonzero((deleted >= 0) & (deleted < began)).tolist():
        table.skip_row(row, f"deletion_time is {deleted[row]:.12g}, wanted: at least {began[row]:.12g}")
    note_unscheduled(table, (scheduled < 0) & (created >= 0))
    note_unused_columns(table)
    table.report()
    good = np.flatnonzero(table.good)
    apps, roles = table.texts("app_name"), table.texts("role")
    kind, different = factorize(
        (apps[row], roles[row], cpus[row], memory[row], int(gpus[row]), int(rdma[row]), int(most[row]))
        for row in good.tolist()
    )
    kinds = []
    for app, role, cpu, gib, gpu, share, limit in different:
        amounts = {"gpu": gpu, "rdma": share}
        kinds.append(
            TaskKind(
                name=f"{app}-{role.lower()}",
                resources=api.Resources(
                    round(cpu * 10**9),
                    round(gib * 2**30),
                    tuple(api.generic_amount(what, amount) for what, amount in amounts.items() if amount),
                ),
                constraints=(f"node.labels.role == {role}",) if role else (),
                max_replicas=limit,
                service=True,
            )
        )
    ran = np.maximum(np.round((deleted - began) * 10**6), 1).astype(np.int64) * api.MICROSECOND
    at = np.round(np.maximum(created, 0) * 10**6).astype(np.int64) * api.MICROSECOND
    about = {"format": "alibaba2025", "file": str(path), **table.left_out.about()}
    lifetime = np.where(deleted < 0, ENDLESS, ran)
    fields = {"about": about, **to_label_fields(to_label_pairs({"role": roles}), good)}
    return build_trace("alibaba2025", deduplicate_names(kinds), at[good], kind, lifetime[good], kind, **fields)


def _file(path: Path, word: str) -> Path:
    """Return the path itself, or the first file in a folder whose name contains the word in any case."""
    if not path.is_dir():
        return path
    return next((file for file in list_directory(path) if word in file.name.lower()), path / f"{word}.csv")


READERS = {
    "alibaba2018": TraceReader(
        "Machines, batch tasks or containers of Alibaba's cluster-trace-v2018",
        lambda path, settings, _: read_2018(path, settings),
        lambda names: any("machine_meta" in name for name in names),
        lambda start: (
            is_table(start, MACHINE_COLUMNS, _MACHINE)
            or is_table(start, BATCH_COLUMNS, _BATCH)
            or is_table(start, CONTAINER_COLUMNS, _CONTAINER)
        ),
        (),
    ),
    "alibaba2025": TraceReader(
        "Instances of Alibaba's cluster-trace-gpu-v2025",
        lambda path, *_: read_instances_2025(path),
        lambda names: any("dlrm" in name for name in names),
        lambda start: has_columns(start, INSTANCE_COLUMNS),
    ),
}
