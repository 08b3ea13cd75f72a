"""Reads workloads of the simulator Batsim: JSON with jobs and the profiles that say how long they run."""

import re
from collections.abc import Callable, Mapping
from functools import cache
from pathlib import Path
from typing import Any

import msgspec

from swarmlab import api
from swarmlab.laboratory.traces.files.text_files import read_text
from swarmlab.laboratory.traces.formats.detection import TraceReader
from swarmlab.laboratory.traces.jobs import NODES, PROCESSORS
from swarmlab.laboratory.traces.nodes.machines import name_machines
from swarmlab.laboratory.traces.tables.cells import is_endless
from swarmlab.laboratory.traces.tables.column_names import TASK_NAMES, TableSettings
from swarmlab.laboratory.traces.tables.tables import TextTable
from swarmlab.laboratory.traces.task_tables.task_table import read_tasks
from swarmlab.laboratory.traces.trace import SkippedRows, Trace

#: The keys may have any order, and each part may be longer than the text that detection reads.
_START = re.compile(
    r'\s*\{(?:(?=.*"nb_res"\s*:)(?=.*"(jobs|profiles)"\s*:)|(?=.*"jobs"\s*:\s*\[)(?=.*"subtime"\s*:)'
    r'|(?=.*"profiles"\s*:\s*\{)(?=.*"type"\s*:\s*"(?i:delay|parallel|msg_par|smpi|composed|ptask)))',
    re.DOTALL,
)
_USED = frozenset({"id", "subtime", "res", "profile", "walltime", "expected_execution_time"})
#: Most further fields of jobs that are reported.
_MAX_FIELDS = 100
#: Memory of a machine, which the format does not have.
_MEMORY = 1 << 30


def read_batsim(path: Path, settings: TableSettings) -> Trace:
    """Read a workload. Each of its `nb_res` resources is a machine with one CPU.

    Raises InvalidSpec also if no job has a duration.
    """
    left_out = SkippedRows()
    if settings.share < 1 or settings.split == NODES:
        raise api.InvalidSpec(f"{path}?{settings.text}, wanted: only skip, and per with a number of processors")
    try:
        found = msgspec.json.decode(read_text(path, note=left_out.note), type=dict[str, Any])
        jobs = [(job, found["profiles"][job["profile"]]) for job in found["jobs"]]
        duration_of = _create_durations(found["profiles"])
        durations = [duration_of(job["profile"]) for job, _ in jobs]
        columns = {
            "arrival": [str(job["subtime"]) for job, _ in jobs],
            "cpus": [str(job["res"]) for job, _ in jobs],
            "lifetime": [
                str(profile.get("delay", job.get("expected_execution_time", "" if duration is None else duration)))
                for (job, profile), duration in zip(jobs, durations, strict=True)
            ],
            "job": [str(job["id"]) for job, _ in jobs],
            "requested": [str(job.get("walltime") or "") for job, _ in jobs],
        }
        others = list(dict.fromkeys(name for job, _ in jobs for name in job if name not in _USED))[:_MAX_FIELDS]
        columns |= {f"jobs.{name}": [str(job.get(name, "")) for job, _ in jobs] for name in others}
        machines = name_machines([(api.Resources(10**9, _MEMORY), {})] * int(found["nb_res"]))
    except (
        msgspec.DecodeError,
        AttributeError,
        KeyError,
        OverflowError,
        RecursionError,
        TypeError,
        ValueError,
    ) as error:
        raise api.InvalidSpec(f"{path}: {error!r}, wanted: a workload of Batsim") from error
    table = TextTable(path, columns, range(1, len(jobs) + 1), left_out, settings)
    table.is_public = False
    for column in ("account", "qos", "dependencies"):
        if field := next((name for name in (column, *TASK_NAMES[column]) if name in others), None):
            table.add_column(column, table.texts(f"jobs.{field}"))
    for row, (_, profile) in enumerate(jobs):
        if is_endless(columns["lifetime"][row]):
            wanted = "delay, a sequence of delays, or expected_execution_time"
            table.skip_row(row, f"the profile is {profile.get('type')!r}, wanted: {wanted}")
    split = settings.split or PROCESSORS
    return read_tasks(path, "batsim", table, split=split, job_keys=range(len(table)), machines=machines)


def _create_durations(profiles: Mapping[str, Any]) -> Callable[[str], float | None]:
    """Return a function from a profile's name to its seconds, or to None if only Batsim's platform gives them."""

    @cache
    def duration_of(name: str) -> float | None:
        profile = profiles.get(name, {})
        if isinstance(seconds := profile.get("delay", profile.get("expected_execution_time")), int | float):
            return float(seconds)
        parts = [duration_of(part) for part in profile.get("seq", ())]
        if not parts or None in parts:
            return None
        return round(sum(filter(None, parts)) * float(profile.get("repeat", profile.get("nb", 1))), 9)

    return duration_of


READERS = {
    "batsim": TraceReader(
        "Workloads of the simulator Batsim",
        lambda path, settings, _: read_batsim(path, settings),
        file=lambda start: _START.match(start) is not None,
        columns=(),
    )
}
