"""Reads jobs of GPU clusters: Alibaba's PAI of 2020 and Microsoft's Philly of 2017.

PAI: `pai_task_table.csv` and `pai_machine_spec.csv`, without header; CPU and GPU in per cent of one, memory in GB.
Philly: `cluster_job_log`, a JSON list. A job has its attempts, and an attempt the GPUs that it got on each machine.
"""

import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec
import numpy as np

from swarmlab import api
from swarmlab.laboratory.traces.files.text_files import read_text
from swarmlab.laboratory.traces.formats.detection import TraceReader
from swarmlab.laboratory.traces.jobs import NODES
from swarmlab.laboratory.traces.tables.cells import parse_instant
from swarmlab.laboratory.traces.tables.column_names import TableSettings
from swarmlab.laboratory.traces.tables.tables import TextTable, first_row, read_table
from swarmlab.laboratory.traces.task_tables.task_table import read_tasks
from swarmlab.laboratory.traces.trace import SkippedRows, Trace, TraceMachine, machine_trace

TASKS = (
    *("job_name", "task_name", "inst_num", "status", "start_time", "end_time", "plan_cpu", "plan_mem", "plan_gpu"),
    "gpu_type",
)
MACHINES = ("machine", "gpu_type", "cap_cpu", "cap_mem", "cap_gpu")
_TASK = re.compile(r"[^,]+,[^,]+,[0-9.]*,(Terminated|Running|Failed|Waiting|Interrupted)(,[0-9.]*){5},[A-Za-z0-9]*")
_MACHINE = re.compile(r"[^,]+,(?=[A-Z])[A-Z0-9]+(,[0-9.]+){3}")
_PHILLY = re.compile(r'\s*\[\s*\{[^\[]*"attempts"\s*:')


def read_pai(path: Path, settings: TableSettings) -> Trace:
    """Read the table of tasks or that of machines. GPUs are devices of which tasks request thousandths."""
    if _MACHINE.fullmatch(first_row(read_text(path, 1 << 16))):
        if settings.text:
            raise api.InvalidSpec(f"{path}?{settings.text}: machines have no settings")
        return _read_machines(path)
    table = read_table(path, TASKS, settings, headless=TASKS, keys=("job_name",))
    table.leave_out([not start for start in table.texts("start_time")], "tasks that have not started")
    table.use_columns(arrival="start_time", end="end_time", count="inst_num", job="job_name")
    table.use_columns(cpus="plan_cpu:%", memory="plan_mem:gb", gpu="plan_gpu:%")
    table.remark("the table has no times of submission, so tasks arrive at their start")
    return read_tasks(path, "pai", table, label_columns={"role": table.texts("task_name")})


def _read_machines(path: Path) -> Trace:
    table = read_table(path, MACHINES, headless=MACHINES)
    cpus, memory, gpus = (table.numbers(column, 0, 10**6) for column in MACHINES[2:])
    names, models = table.names("machine"), table.texts("gpu_type")
    table.report()
    machines = [
        TraceMachine(
            name=names[row],
            resources=api.Resources(
                round(cpus[row] * 10**9),
                round(memory[row] * 2**30),
                tuple(api.generic_amount(f"gpu_{number}", 1000) for number in range(int(gpus[row]))),
            ),
            labels={"gpu_type": models[row]},
        )
        for row in np.flatnonzero(table.good).tolist()
    ]
    return machine_trace(path.stem, "pai", path, machines, table.left_out)


def read_philly(path: Path, settings: TableSettings) -> Trace:
    """Read jobs. Each becomes a task for each machine of its first attempt, from its first start to its last end."""
    left_out = SkippedRows()
    if settings.share < 1:
        raise api.InvalidSpec(f"{path}: thin is for tables, wanted: the transform | thin:{settings.share:g}")
    try:
        jobs = msgspec.json.decode(read_text(path, note=left_out.note), type=list[dict[str, Any]])
        rows = [row for number, job in enumerate(jobs, 1) for row in _job_rows(path, number, job, left_out)]
    except (msgspec.DecodeError, KeyError, TypeError) as error:
        raise api.InvalidSpec(f"{path}: {error!r}, wanted: a list of jobs as in Philly's cluster_job_log") from error
    if not rows:
        raise api.InvalidSpec(f"{path}: none of the {len(jobs)} jobs ran")
    lines, *cells = zip(*rows, strict=True)
    names = ("arrival", "start", "lifetime", "count", "gpu", "job", "user", "queue", "max_replicas")
    columns = dict(zip(names, cells, strict=True))
    if settings.split not in (None, NODES):
        del columns["max_replicas"]
    table = TextTable(path, columns, lines, left_out, settings)
    if repeated := sum(len(job["attempts"]) > 1 for job in jobs):
        table.remark(f"jobs with several attempts, which hold their GPUs between them, too: {repeated:,}")
    return read_tasks(path, "philly", table, job_keys=lines)


def _job_rows(path: Path, number: int, job: Mapping[str, Any], left_out: SkippedRows) -> Iterator[Sequence[Any]]:
    """Yield the number of the job and the cells of its tasks, one row for each number of GPUs on a machine."""
    ran = [attempt for attempt in job["attempts"] if attempt["start_time"] and attempt["detail"]]
    ends = [attempt["end_time"] for attempt in ran if attempt["end_time"]]
    if not ends:
        left_out.add(path, number, f"job {job['jobid']} has no attempt with start and end, wanted: one")
        return
    try:
        seconds = (parse_instant(max(ends)) - parse_instant(ran[0]["start_time"])) // api.SECOND
    except ValueError:
        left_out.add(path, number, f"job {job['jobid']} ended at {max(ends)!r}, wanted: a date")
        return
    properties = job["jobid"], job.get("user") or "", job.get("vc") or "", "1" if ran[0]["detail"][1:] else ""
    for gpus, machines in Counter(len(machine["gpus"]) for machine in ran[0]["detail"]).items():
        yield number, job["submitted_time"], ran[0]["start_time"], str(seconds), str(machines), str(gpus), *properties


READERS = {
    "pai": TraceReader(
        "Tasks or machines of Alibaba's GPU cluster PAI, 2020",
        lambda path, settings, _: read_pai(path, settings),
        file=lambda start: any(row.fullmatch(first_row(start)) for row in (_TASK, _MACHINE)),
        columns=(),
    ),
    "philly": TraceReader(
        "Jobs of Microsoft's GPU cluster Philly, 2017",
        lambda path, settings, _: read_philly(path, settings),
        file=lambda start: _PHILLY.match(start) is not None,
        columns=(),
    ),
}
