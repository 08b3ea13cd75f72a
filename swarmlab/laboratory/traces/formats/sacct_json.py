"""Converts the output of `sacct --json` to the columns that `sacct -P` prints.

Since Slurm 23.02, a number may be an object with `set`, `infinite` and `number`. Since 23.11, the state is a list.
"""

import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from swarmlab import api
from swarmlab.laboratory.traces.tables.column_names import TableSettings
from swarmlab.laboratory.traces.tables.tables import Renaming, TextTable, is_in_share
from swarmlab.laboratory.traces.trace import SkippedRows

#: {column: path of its field in a job}
_PATHS = {
    **{name: (name,) for name in ("user", "partition", "account", "qos", "cluster", "constraints", "licenses")},
    **{name: ("time", name) for name in ("eligible", "start", "end", "elapsed", "suspended")},
    "submit": ("time", "submission"),
    "timelimit": ("time", "limit"),
    "jobname": ("name",),
    "priority": ("priority",),
    "state": ("state", "current"),
    "nnodes": ("allocation_nodes",),
    "nodelist": ("nodes",),
    "reqcpus": ("required", "CPUs"),
    "reservation": ("reservation", "id"),
    "array_max_tasks": ("array", "limits", "max", "running", "tasks"),
    "submitline": ("submit_line",),
}
_SIGN = re.compile(
    r'"allocation_nodes"\s*:|"submission"\s*:\s*[0-9{].*"tres"|"[Ss]lurm"\s*:\s*\{\s*"(version|release)"', re.DOTALL
)


def is_sacct_json(start: str) -> bool:
    """Return whether a file that begins with this text is JSON from Slurm."""
    return start.lstrip().startswith(("{", "[")) and _SIGN.search(start) is not None


def read_sacct_json(path: Path, settings: TableSettings, rename: Renaming) -> TextTable:
    """Return a row for each job; its number in the file counts as its line.

    Raises:
        InvalidSpec: The file is invalid, or has no jobs.
    """
    left_out = SkippedRows()
    rows: dict[int, Mapping[str, str]] = {}
    for number, job in enumerate(_read_jobs(path, left_out), 1):
        try:
            row = _to_row(job)
        except AttributeError, KeyError, TypeError:
            left_out.add(path, number, f"{str(job)[:40]}..., wanted: job_id, time.submission and tres, as from sacct")
            continue
        if is_in_share(row["jobid"].partition("+")[0], settings.share):
            rows[number] = row
    if not rows:
        reasons = [*map(str, left_out.rows[:1]), *left_out.about().get("notes", ())]
        raise api.InvalidSpec("; ".join([f"{path}: no job of `sacct --json`", *reasons]))
    headers = ("jobid", "alloctres", "reqtres", *_PATHS)
    columns = {
        name: [row[header] for row in rows.values()] for name, header in zip(rename(headers), headers, strict=True)
    }
    return TextTable(path, columns, list(rows), left_out, settings, headers=headers)


def _read_jobs(path: Path, left_out: SkippedRows) -> Iterator[Any]:
    """Yield the jobs of one or several outputs, or those that a program has taken out of them."""
    from swarmlab.laboratory.traces.files.documents import read_documents  # Detection does not need YAML.

    for _, document in read_documents(path):
        if errors := document.get("errors"):
            left_out.note(f"{path}: sacct reported errors, so jobs may be missing: {str(errors)[:200]}")
        jobs = document.get("jobs")
        yield from jobs if isinstance(jobs, list) else [document]


def _to_row(job: Mapping[str, Any]) -> dict[str, str]:
    row = {column: _to_cell(job, *fields) for column, fields in _PATHS.items()}
    row["submit"], row["jobid"] = _to_cell(job["time"]["submission"]), _to_cell(job["job_id"])
    row["user"] = row["user"] or _to_cell(job, "association", "user")
    for field, sign, index in (("array", "_", "task_id"), ("het", "+", "job_offset")):
        if (leader := _to_cell(job, field, "job_id")) not in ("", "0"):
            row["jobid"] = f"{leader}{sign}{_to_cell(job, field, index) or 0}"
    for column, field in (("alloctres", "allocated"), ("reqtres", "requested")):
        items = job["tres"].get(field) or ()
        row[column] = ",".join(
            f"{item['type']}/{_to_cell(item, 'name')}".rstrip("/") + f"={_to_cell(item, 'count')}" for item in items
        )
    return row


def _to_cell(value: Any, *fields: str) -> str:
    """Return a nested field as text; empty if it is missing, not set or infinite."""
    for field in fields:
        value = value.get(field) if isinstance(value, dict) else None
    if isinstance(value, dict):
        value = value.get("number") if value.get("set", True) and not value.get("infinite") else None
    if isinstance(value, list):
        return ",".join(map(str, value))
    if isinstance(value, float) and value.is_integer():
        value = int(value)
    return "" if value is None else str(value)
