"""Reads Alibaba's GPU cluster of 2023: machines and tasks of `cluster-trace-gpu-v2023`, two CSV files.

Machines: sn, cpu_milli, memory_mib, gpu, model. Tasks: name, cpu_milli, memory_mib, num_gpu, gpu_milli, and in most
lists gpu_spec, qos, and creation_time, deletion_time, scheduled_time in seconds. `gpu_milli` is the share of each GPU,
below 1000 only for a single one. `gpu_spec` lists the accepted models, separated by "|"; empty or missing: all.

Each GPU of a machine is a device with 1000 units (gpu_0, gpu_1 ...). Tasks request units of any device (`gpu_any`).
"""

from collections.abc import Iterable, Sequence
from pathlib import Path

import numpy as np

from swarmlab import api
from swarmlab.laboratory.traces.files.text_files import find_file, read_text
from swarmlab.laboratory.traces.formats.detection import TraceReader, has_prefix
from swarmlab.laboratory.traces.job_logs.log_times import note_unscheduled
from swarmlab.laboratory.traces.tables.tables import TextTable, has_columns, read_table
from swarmlab.laboratory.traces.tables.unused_columns import note_unused_columns
from swarmlab.laboratory.traces.task_labels import to_label_fields, to_label_pairs
from swarmlab.laboratory.traces.trace import (
    ENDLESS,
    BadRow,
    SkippedRows,
    TaskKind,
    Trace,
    TraceMachine,
    build_trace,
    factorize,
    machine_trace,
)

MACHINE_COLUMNS = ("sn", "cpu_milli", "memory_mib", "gpu", "model")
TASK_COLUMNS = ("name", "cpu_milli", "memory_mib", "num_gpu", "gpu_milli")
#: Largest valid amount. Larger numbers are typing errors, and their sums exceed 64 bits.
MAX_AMOUNT = 10**9
#: Units of one GPU.
GPU = 1000
#: Default files in a folder: the tasks, and the machines of the published experiments or all machines.
TASKS = "openb_pod_list_default.csv"
MACHINES = ("openb_node_list_gpu_node.csv", "openb_node_list_all_node.csv")


class OpenbTask(api.Value, frozen=True, kw_only=True):
    """Requested resources of a task."""

    cpu_milli: int
    memory_mib: int
    gpus: int = 0
    #: Units of each GPU; 0 without GPUs.
    gpu_milli: int = 0
    #: Accepted models, sorted; empty: all.
    models: tuple[str, ...] = ()

    @property
    def gpu_total(self) -> int:
        """Units of all its GPUs."""
        return self.gpus * self.gpu_milli

    @property
    def resources(self) -> api.Resources:
        """Reservations of the task."""
        gpus = (api.generic_amount("gpu_any", self.gpu_total),) if self.gpus else ()
        return api.Resources(self.cpu_milli * 10**6, self.memory_mib << 20, gpus)

    def constraints(self, models: Sequence[str]) -> tuple[str, ...]:
        """Return constraints that exclude all `models` that the task does not accept.

        A task must meet all of its constraints, so they cannot list alternatives.
        """
        others = [model for model in models if model not in self.models] if self.models else []
        return tuple(f"node.labels.model != {model}" for model in others)


def read_machines(path: Path) -> tuple[list[TraceMachine], list[BadRow]]:
    """Read the machines of a file, and return them with the skipped rows. The label `model` is that of their GPUs."""
    table = read_table(path, MACHINE_COLUMNS)
    columns = (table.names("sn"), _whole(table, "cpu_milli", 1), _whole(table, "memory_mib", 1))
    rows = zip(*columns, _whole(table, "gpu", 0, 1000), table.texts("model"), strict=True)
    table.report()
    return [
        TraceMachine(
            name=name,
            resources=api.Resources(
                cpu * 10**6, memory << 20, tuple(api.generic_amount(f"gpu_{number}", GPU) for number in range(gpus))
            ),
            labels={"model": model} if model else {},
        )
        for good, (name, cpu, memory, gpus, model) in zip(table.good.tolist(), rows, strict=True)
        if good
    ], table.left_out.rows


def gpu_models(machines: Iterable[TraceMachine]) -> list[str]:
    """Return the models of the machines' GPUs, sorted."""
    return sorted({machine.labels["model"] for machine in machines if machine.labels})


def read_tasks(path: Path) -> tuple[list[OpenbTask], list[BadRow]]:
    """Read the tasks of a file, and return them with the skipped rows. Raises the same as `read_machines`."""
    table = read_table(path, TASK_COLUMNS)
    asked = _read_requests(table)
    table.report()
    return [found for good, found in zip(table.good.tolist(), asked, strict=True) if good], table.left_out.rows


def read_openb(path: Path) -> Trace:
    """Read a trace from a folder, from a list of tasks with the machines next to it, or from a list of machines.

    The lifetime of a task is the time from its scheduling to its deletion. If it was never scheduled, the time from its
    creation is used. In a list without times, all tasks arrive at 0 and do not end.
    Raises the same exceptions as `read_machines`.
    """
    left_out = SkippedRows()
    if path.is_dir():
        path = find_file(path, TASKS) or find_file(path, *MACHINES) or path / TASKS
    beside = find_file(path.parent, *MACHINES) if path.is_file() else None
    alone = path.is_file() and has_columns(read_text(path, 1 << 16), MACHINE_COLUMNS)
    machines: list[TraceMachine] = []
    if alone or beside:
        machines, bad = read_machines(path if alone or not beside else beside)
        for wrong in bad:
            left_out.add(wrong.file, wrong.line, wrong.why)
    if alone:
        return machine_trace("openb", "openb", path, machines, left_out)
    table = read_table(path, TASK_COLUMNS, left_out=left_out)
    asked = _read_requests(table)
    created = table.numbers("creation_time", empty=None if "creation_time" in table else 0, whole=True)
    scheduled = table.numbers("scheduled_time", -1, empty=-1, whole=True)
    deleted = table.numbers("deletion_time", -1, empty=-1, whole=True)
    began = np.where(scheduled < 0, created, scheduled)
    for row in np.flatnonzero((deleted >= 0) & (deleted < began)).tolist():
        table.skip_row(row, f"deletion_time is {deleted[row]:.0f}, wanted: at least {began[row]:.0f}")
    note_unscheduled(table, (scheduled < 0) & ("scheduled_time" in table))
    labels = to_label_pairs({"qos": table.texts("qos")})
    note_unused_columns(table)
    table.report()
    good = table.good
    lifetime = np.where(deleted < 0, ENDLESS, np.maximum(deleted - began, 1) * api.SECOND).astype(np.int64)
    number, different = factorize(found for fine, found in zip(good.tolist(), asked, strict=True) if fine)
    models = gpu_models(machines)
    kinds = [
        TaskKind(name=_name(kind), resources=kind.resources, constraints=kind.constraints(models)) for kind in different
    ]
    at = created[good].astype(np.int64) * api.SECOND
    about = {"format": "openb", "file": str(path), **left_out.about()}
    rows = np.arange(len(at))
    fields = to_label_fields(labels, good)
    return build_trace("openb", kinds, at, number, lifetime[good], rows, machines=machines, about=about, **fields)


def _read_requests(table: TextTable) -> list[OpenbTask]:
    """Return the requests of all rows, also of skipped ones."""
    gpus = _whole(table, "num_gpu", 0, 1000)
    shares = _whole(table, "gpu_milli", 0, GPU)
    models = [tuple(sorted({part.strip() for part in cell.split("|")} - {""})) for cell in table.texts("gpu_spec")]
    for row, (number, share) in enumerate(zip(gpus, shares, strict=True)):
        if number and not share:
            table.skip_row(row, f"gpu_milli is {share} for {number} GPUs, wanted: from 1 to {GPU}")
        if number > 1 and share < GPU:
            table.skip_row(row, f"gpu_milli is {share} for {number} GPUs, wanted: {GPU}, only one GPU can be shared")
    sizes = zip(_whole(table, "cpu_milli", 0), _whole(table, "memory_mib", 0), gpus, shares, models, strict=True)
    return [
        OpenbTask(
            cpu_milli=cpu,
            memory_mib=memory,
            gpus=number,
            gpu_milli=share if number else 0,
            models=accepted if number else (),
        )
        for cpu, memory, number, share, accepted in sizes
    ]


def _whole(table: TextTable, column: str, least: int, most: int = MAX_AMOUNT) -> list[int]:
    found: list[int] = table.numbers(column, least, most, whole=True).astype(np.int64).tolist()
    return found


def _name(kind: OpenbTask) -> str:
    gpus = f"-{kind.gpu_total}gpu" if kind.gpus else ""
    models = "-" + "-".join(kind.models) if kind.models else ""
    return f"{kind.cpu_milli}m-{kind.memory_mib}mib{gpus}{models}"


READERS = {
    "openb": TraceReader(
        "Alibaba's GPU cluster of 2023",
        lambda path, *_: read_openb(path),
        lambda names: has_prefix(names, "openb_"),
        lambda start: any(has_columns(start, columns) for columns in (MACHINE_COLUMNS, TASK_COLUMNS)),
    )
}
