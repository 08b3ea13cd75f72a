"""Reads virtual machines with their lifetimes: `vmtable.csv` of Azure, and Huawei-East-1.

Azure: the Public Datasets V1 (2017) and V2 (2019), without header. Times are in seconds, in steps of 300. Source:
Cortez et al., SOSP 2017.
Huawei: a row for each creation (type 0) and deletion (type 1), in the order of time.
"""

import re
from pathlib import Path

from swarmlab.laboratory.traces.formats.detection import TraceReader, has_prefix
from swarmlab.laboratory.traces.tables.column_names import TableSettings
from swarmlab.laboratory.traces.tables.tables import has_columns, is_table, read_table
from swarmlab.laboratory.traces.task_tables.task_table import read_tasks
from swarmlab.laboratory.traces.trace import Trace

COLUMNS = (
    *("vmid", "subscriptionid", "deploymentid", "vmcreated", "vmdeleted", "maxcpu", "avgcpu", "p95maxcpu"),
    *("vmcategory", "vmcorecountbucket", "vmmemorybucket"),
)
HUAWEI_COLUMNS = ("vmid", "cpu", "memory", "time", "type")
#: Last second of each dataset. A VM that is deleted then still runs.
ENDS = ("2591700", "2591400")
#: Assumed lifetime of a VM that is created and deleted in the same step of 300 s.
SHORT = 150
#: Sizes for the buckets without an upper end, as in the publisher's examples.
LARGEST = {">24": "30", ">64": "70"}
_ID = "[A-Za-z0-9+/=]+"
_SIZE = ">?[0-9.]+"
_ROW = re.compile(
    rf"{_ID},{_ID},{_ID},[0-9.]+,[0-9.]+(,[0-9.]*){{3}},(Interactive|Delay-insensitive|Unknown),{_SIZE},{_SIZE}"
)


def read_vmtable(path: Path, settings: TableSettings) -> Trace:
    """Read the VMs. Those of a deployment that are created in the same step are a batch."""
    table = read_table(path, COLUMNS, settings, headless=COLUMNS, keys=("deploymentid",))
    created, deleted = (
        [cell.removesuffix(".0") for cell in table.texts(column)] for column in ("vmcreated", "vmdeleted")
    )
    last = next((end for end in ENDS if end in deleted), "")
    ends = ["" if end == last else end for end in deleted]
    for row, (start, end) in enumerate(zip(created, ends, strict=True)):
        if start == end and start.isdecimal():
            ends[row] = str(int(start) + SHORT)
    cores, memory = table.texts("vmcorecountbucket"), table.texts("vmmemorybucket")
    if LARGEST.keys() & {*cores, *memory}:
        table.left_out.note(f"{path}: more than 24 cores are taken as 30, more than 64 GB as 70")
    table.add_column("arrival", created)
    table.add_column("end", ends)
    table.use_columns(batch="deploymentid")
    table.add_column("cpus", [LARGEST.get(cell, cell) for cell in cores])
    table.add_column("memory", [LARGEST.get(cell, cell) for cell in memory], "gb")
    return read_tasks(path, "vmtable", table, label_columns={"category": table.texts("vmcategory")})


def read_huawei(path: Path, settings: TableSettings) -> Trace:
    """Read the VMs of Huawei-East-1. Those without a deletion stay."""
    table = read_table(path, HUAWEI_COLUMNS, settings, keys=("vmid",))
    names, times, types = (table.texts(column) for column in ("vmid", "time", "type"))
    ends = {name: time for name, time, kind in zip(names, times, types, strict=True) if kind == "1"}
    table.leave_out([kind == "1" for kind in types], "deletions, which are the ends of other rows")
    table.use_columns(arrival="time", cpus="cpu", memory="memory:gb")
    table.add_column("end", [ends.get(name, "") for name in names])
    return read_tasks(path, "huawei", table)


READERS = {
    "huawei": TraceReader(
        "VMs of Huawei-East-1",
        lambda path, settings, _: read_huawei(path, settings),
        file=lambda start: has_columns(start, HUAWEI_COLUMNS),
        columns=(),
    ),
    "vmtable": TraceReader(
        "VMs of Microsoft Azure, 2017 and 2019, as published",
        lambda path, settings, _: read_vmtable(path, settings),
        lambda names: has_prefix(names, "vmtable"),
        lambda start: is_table(start, COLUMNS, _ROW),
        (),
    ),
}
