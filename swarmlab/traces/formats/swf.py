"""Reads logs in the Standard Workload Format, and in the Grid Workloads Format, whose first columns are the same.

Lines that begin with ";" are comments, some of them `; Name: value`. Then each line has 18 numbers; -1 is unknown.
Source: Feitelson, "The Standard Workload Format", Parallel Workloads Archive.
"""

import re
from collections.abc import Sequence
from itertools import compress
from pathlib import Path

import numpy as np

from swarmlab import api
from swarmlab.traces.column_names import TableSettings
from swarmlab.traces.formats.detection import TraceReader
from swarmlab.traces.jobs import NODES, PROCESSORS, WHOLE, JobSplit
from swarmlab.traces.machines import name_machines
from swarmlab.traces.tables import TextTable, read_table
from swarmlab.traces.task_table import read_tasks
from swarmlab.traces.text_files import read_text
from swarmlab.traces.trace import Trace, TraceMachine

COLUMNS = (
    *("job", "submitted", "waited", "ran", "processors", "cpu_time", "memory_used", "processors_requested"),
    *("time_requested", "memory_requested", "status", "user", "group", "program", "queue", "partition"),
    *("previous_job", "think_time"),
)
#: Status of jobs that were cancelled, and of the parts of jobs that have a line of their own.
_CANCELLED, _PARTS = "5", ("2", "3", "4")
#: Memory of a machine for each of its processors, if no job requests more. The logs do not have it.
_MEMORY = 1 << 30
_HEADER = re.compile(r"^[;#]\s*(MaxNodes|MaxProcs):\s*([0-9]+)", re.MULTILINE)
#: The first line of data, below the comments.
_FIRST = re.compile(r"(?:[ \t]*(?:[;#][^\n]*|\r)?\n)*[ \t]*(-?[0-9.]+(?:[ \t]+-?[0-9.]+){17,28})[ \t]*(?:\r?\n|$)")


def read_swf(path: Path, settings: TableSettings) -> Trace:
    """Read a log. Its jobs become tasks, by default one for each processor. With `per=job`, there is one machine.

    Raises InvalidSpec also if the header lacks the size of a node for `per=node`.
    """
    split = settings.split or PROCESSORS
    # The Grid Workloads Format has further columns.
    start = read_text(path, 1 << 16)
    first = _FIRST.match(start)
    more = [f"column {number}" for number in range(len(COLUMNS) + 1, len(first[1].split()) + 1)] if first else []
    table = read_table(path, COLUMNS, settings, headless=(*COLUMNS, *more), numbered=True)
    limits = {name: int(value) for name, value in _HEADER.findall(start)}
    nodes = limits.get("MaxNodes", limits.get("MaxProcs", 0))
    processors = max(limits.get("MaxProcs", nodes) // nodes, 1) if nodes else 0
    if split == WHOLE and nodes:
        nodes, processors = 1, limits.get("MaxProcs") or nodes
        table.left_out.note(
            f"{path}: the {processors:,} processors are one pool, so no strategy has a choice; ?per=node gives nodes"
        )
    elif split == NODES:
        if not processors:
            raise api.InvalidSpec(
                f"{path}: per=node, but the header has no MaxNodes; wanted: a number of processors, such as per=16"
            )
        split = JobSplit(processors)
    memory = _add_columns(table)
    machines: Sequence[TraceMachine] = ()
    if nodes:
        size = max(_MEMORY, memory << 10)
        machines = name_machines([(api.Resources(processors * 10**9, size * processors), {})] * nodes)
        table.left_out.note(f"{path}: machines have {api.format_bytes(size)} for each processor; the log has no sizes")
    return read_tasks(path, "swf", table, split=split, machines=machines)


def _add_columns(table: TextTable) -> int:
    """Add the columns of tasks, leave out rows that are no jobs, and return the largest memory of a processor in KB."""

    def known(column: str, *others: str) -> Sequence[str]:
        """Return the first known value of each row."""
        cells = table.texts(column)
        unknown = {cell for cell in set(cells) if cell.startswith("-1")}
        if not unknown:
            return cells
        instead = known(*others) if others else [""] * len(cells)
        return [other if cell in unknown else cell for cell, other in zip(cells, instead, strict=True)]

    status, ran = table.texts("status"), known("ran")
    processors = known("processors_requested", "processors")
    table.leave_out([cell in _PARTS for cell in status], "parts of a job that has a line of its own")
    never = [cell == _CANCELLED and (not time or not float(time)) for cell, time in zip(status, ran, strict=True)]
    table.leave_out(never, "jobs that were cancelled before they started")
    for column, cells, wanted in (("ran", ran, "the seconds that it ran"), ("processors", processors, "a number")):
        for row, cell in enumerate(cells if "" in cells else ()):
            if not cell:
                table.skip_row(row, f"{column} is -1, wanted: {wanted}")
    memory = known("memory_requested", "memory_used")
    table.add_column("arrival", known("submitted"))
    table.add_column("lifetime", ran)
    table.add_column("cpus", processors)
    table.add_column("memory", memory, "kb", "cpu")
    table.add_column("requested", known("time_requested"))
    for column in ("user", "queue"):
        table.add_column(column, known(column))
    if dependent := sum(cell not in ("", "0") for cell in compress(known("previous_job"), table.good)):
        table.remark(f"jobs that depend on an earlier one, but arrive at their own time: {dependent:,}")
    sizes = np.array([float(cell or 0) for cell in set(memory)])
    return int(np.ceil(sizes.max(initial=0)))


READERS = {
    "swf": TraceReader(
        "Jobs in the Standard Workload Format, as in the Parallel Workloads Archive",
        lambda path, settings, _: read_swf(path, settings),
        lambda names: any(name.endswith((".swf", ".gwf")) for name in names),
        lambda start: _FIRST.match(start) is not None,
        (),
    )
}
