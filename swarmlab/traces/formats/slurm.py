"""Reads jobs of Slurm: the output of `sacct`, parted by `|` or with columns of fixed width, and tables of its database.

Rows for the steps of a job, such as 101.batch, are left out, as are jobs that have not started. Jobs that still run do
not end.
"""

import re
from collections.abc import Mapping, Sequence
from fractions import Fraction
from pathlib import Path

from swarmlab import api
from swarmlab.traces.cells import EMPTY, CellError, parse_instant, parse_lifetime
from swarmlab.traces.column_names import ColumnNames, TableSettings
from swarmlab.traces.formats.detection import TraceReader
from swarmlab.traces.tables import TextTable, has_columns, read_table
from swarmlab.traces.task_table import read_tasks
from swarmlab.traces.trace import Trace

#: {field: its name in the database}
FIELDS: Mapping[str, Sequence[str]] = {
    "jobid": ("idjob", "jobidraw"),
    "arrival": ("submit", "timesubmit", "eligible", "timeeligible"),
    "start": ("timestart",),
    "end": ("timeend",),
    "elapsed": ("elapsedraw",),
    "alloccpus": ("ncpus",),
    "reqcpus": ("cpusreq",),
    "reqmem": ("memreq",),
    "nnodes": ("nodesalloc",),
    "alloctres": ("tresalloc",),
    "reqtres": ("tresreq",),
    "allocgres": ("gresalloc",),
    "reqgres": ("gresreq",),
    "suspended": ("timesuspended",),
    "user": ("iduser", "uid"),
    "queue": ("partition",),
    "timelimit": ("timelimitraw",),
}
#: Sets of columns of which a file of Slurm has one. Other schedulers have `ncpus`, too.
_SIGNS = ("alloccpus",), ("reqcpus",), ("alloctres",), ("reqmem",), ("ncpus", "elapsed", "state")
_SURE_NAMES = ColumnNames({**FIELDS, "alloccpus": ()})
#: The command that prints all that is needed.
COMMAND = "sacct -P --format=JobID,User,Partition,Timelimit,State,Submit,Start,End,NNodes,AllocCPUS,ReqMem,AllocTRES"
#: {number of a resource in the database: its name}. Numbers above 1000 are generic resources, which are GPUs.
_TRES = {"1": "cpu", "2": "mem", "4": "node"}
_FIRST_GENERIC = 1001
_GPU = re.compile(r"gres/gpu(:.*)?")
#: A kind and a number may follow. Some versions write "gpu" as a number.
_GRES_GPU = re.compile(r"(?:gpu|7696487)(?::[^:]*[^:0-9][^:]*)?(?::([0-9]+))?")
_MEMORY = re.compile(r"([0-9.]+)([KMGTP]?)([cn]?)", re.IGNORECASE)
#: Added to the memory in MB if it is for each CPU: in 64 bits, and for old jobs in 32.
_PER_CPU_FLAGS = (1 << 63, 1 << 31)
#: Time limits in the database that stand for none, and for that of the partition.
_NO_LIMITS = (str(2**32 - 1), str(2**32 - 2))
#: The line below the header of columns with a fixed width.
_DASHES = re.compile(r"^[ \t]*-+(?: +-+)+[ \t\r]*$", re.MULTILINE)


def read_slurm(path: Path, settings: TableSettings) -> Trace:
    """Read jobs. Each becomes one task for each of its nodes, or as `per` in the settings says.

    Raises InvalidSpec also if the table lacks the times or identifiers of the jobs.
    """
    names = ColumnNames(FIELDS)
    try:
        table = read_table(path, ("jobid",), settings, rename=names, prepare=_split_columns, keys=("jobid",))
        _add_arrival(table)
    except api.InvalidSpec as error:
        raise api.InvalidSpec(f"{error}; this command prints all that is needed: {COMMAND}") from error
    jobs = table.texts("jobid")
    if not all("." in job for job in jobs):
        # Otherwise a program has written all numbers with a decimal.
        table.leave_out(["." in job for job in jobs], "steps of jobs")
    started = [_known(cell) for cell in table.texts("start" if "start" in table else "arrival")]
    allocated = table.texts("alloccpus")
    waiting = [not start or not _known(cpus or "?") for start, cpus in zip(started, allocated, strict=True)]
    table.leave_out(waiting, "jobs that have not started")
    _add_columns(table)
    return read_tasks(path, "slurm", table)


def _add_arrival(table: TextTable) -> None:
    """Let jobs arrive at their start if the table does not say when they were submitted. Old logs stay as they are.

    Raises:
        InvalidSpec: The start is unknown, too.
    """
    if "arrival" in table:
        return
    if "start" in table:
        table.add_column("arrival", table.texts("start"))
        begin = "Start"
    elif "end" in table and "elapsed" in table:
        table.add_column("arrival", list(map(_start_of, table.texts("end"), table.texts("elapsed"))))
        begin = "End without Elapsed"
    else:
        seen = ", ".join(table.headers.values())
        raise api.InvalidSpec(
            f"{table.path}: no column arrival, wanted: Submit, Eligible, Start, or End and Elapsed; seen: {seen[:200]}"
        )
    table.remark(f"no column Submit, so jobs arrive at {begin}, and their wait is missing")


def _start_of(end: str, elapsed: str) -> str:
    """Return when a job began, in seconds; the cell of its end if that is no time."""
    try:
        return api.format_cpus(parse_instant(end, "") - parse_lifetime(elapsed, ""))
    except (ValueError, api.InvalidSpec):
        return end


def _split_columns(text: str) -> str:
    """Separate columns of fixed width with "|". The line of dashes below the header shows where they are."""
    dashes = _DASHES.search(text[:20_000])
    if dashes is None:
        return text
    starts = [match.start() for match in re.finditer(r"-+", dashes[0])]
    ends = [match.end() for match in re.finditer(r"-+", dashes[0])]
    places = list(zip(starts, ends, strict=True))
    lines = text.split("\n")
    blank = text.count("\n", 0, dashes.start())
    lines[blank] = ""
    return "\n".join(
        "|".join(line[start:end].strip() for start, end in places) if line.strip() else "" for line in lines
    )


def _add_columns(table: TextTable) -> None:
    """Add the columns of tasks: names, times, and the sizes of whole jobs."""
    table.add_column("job", [cell.removesuffix(".0") for cell in table.texts("jobid")])
    table.add_column("requested", [_to_time_limit(cell) for cell in table.texts("timelimit")], "min")
    if any(map(_known, table.texts("priority"))):
        table.remark("Priority is not used: Slurm computes it from the waits and the use of its own schedule")
    table.add_column("priority", [""] * len(table))
    for column in ("start", "end"):
        if column in table:
            table.add_column(column, [_known(cell) for cell in table.texts(column)])
    if "end" not in table and "elapsed" in table:
        table.add_column("lifetime", table.texts("elapsed"))
    if any(cell.strip("0:.-") for cell in table.texts("suspended")) and "end" in table:
        table.remark("jobs that were suspended run for that time, too")
    tres = table.read(
        "alloctres" if "alloctres" in table else "reqtres",
        _parse_tres,
        "resources such as cpu=16,mem=64G,gres/gpu=2",
        {},
    )
    cpus, nodes = (
        [next(filter(None, map(_known, row)), "") for row in zip(*columns, strict=True)]
        for columns in (
            (table.texts("alloccpus"), [found.get("cpu", "") for found in tres], table.texts("reqcpus")),
            (table.texts("nnodes"), [found.get("node", "") for found in tres]),
        )
    )
    memory: list[str] = []
    for row, (cell, found) in enumerate(zip(table.texts("reqmem"), tres, strict=True)):
        try:
            memory.append(f"{_parse_memory(_known(cell) or found.get('mem', ''), cpus[row], nodes[row])}b")
        except (ValueError, api.InvalidSpec):
            table.skip_row(
                row, f"reqmem is {cell!r}, wanted: a size such as 64G, 4Gc for each CPU or 4000Mn for each node"
            )
            memory.append("")
    table.add_column("cpus", cpus)
    table.add_column("node_count", nodes)
    table.add_column("memory", memory)
    gpus = [found.get("gpu", "") for found in tres]
    for column, times in (("allocgres", ["1"] * len(table)), ("reqgres", nodes)):
        counts = table.read(column, _parse_gres, "resources such as gpu:2 or gpu:v100:2", 0)
        gpus = [
            known
            or (
                str(count * round(float(factor)))
                if count and factor.removesuffix(".0").isdecimal()
                else str(count or "")
            )
            for known, count, factor in zip(gpus, counts, times, strict=True)
        ]
    table.add_column("gpu", gpus)


def _to_time_limit(cell: str) -> str:
    """Return a limit in minutes or with hours; empty if there is none. `sacct` may leave out the hours."""
    if cell.removesuffix(".0") in _NO_LIMITS:
        return ""
    return f"0:{cell}" if cell.count(":") == 1 else cell


def _known(cell: str) -> str:
    """Return a cell, or an empty text if it stands for no value. The database writes 0 for times to come."""
    return "" if cell in ("0", "0.0") or cell.lower() in EMPTY else cell


def _parse_tres(cell: str) -> Mapping[str, str]:
    """Parse `cpu=16,mem=64G,node=1,gres/gpu=2`, or `1=16,2=65536,4=1,1002=2` from the database."""
    if cell.endswith("+"):
        raise CellError("the whole text, which is cut off here: use `sacct -P`")
    found: dict[str, str] = {}
    typed = 0
    #: The sum, and in the database also each kind: only its own tables tell which number is what.
    numbered: list[int] = []
    for part in filter(None, cell.split(",")):
        name, sign, amount = part.partition("=")
        if not sign:
            raise ValueError
        if name.isdecimal() and int(name) >= _FIRST_GENERIC:
            numbered.append(int(amount))
        elif match := _GPU.fullmatch(name):
            # Kinds of GPUs may stand beside their sum.
            if match[1]:
                typed += int(amount)
            else:
                numbered.append(int(amount))
        else:
            found[_TRES.get(name, name)] = amount
    if gpus := max(typed, *numbered, 0):
        found["gpu"] = str(gpus)
    return found


def _parse_gres(cell: str) -> int:
    """Return the GPUs of `gpu:2,mic:1`, as Slurm wrote them before version 20.11."""
    if cell.endswith("+"):
        raise CellError("the whole text, which is cut off here: use `sacct -P`")
    matches = filter(None, (_GRES_GPU.fullmatch(part) for part in cell.split(",")))
    return sum(int(match[1] or 1) for match in matches)


def _parse_memory(cell: str, cpus: str, nodes: str) -> int:
    """Return the memory of a whole job in bytes. Plain numbers are from the database: MB for each node or CPU."""
    if not cell:
        return 0
    match = _MEMORY.fullmatch(cell)
    if match is None:
        raise ValueError
    amount, unit, basis = match.groups()
    megabytes = Fraction(amount) * Fraction(1024) ** ("KMGTP".index(unit.upper() or "M") - 1)
    for flag in _PER_CPU_FLAGS:
        if flag <= megabytes < 2 * flag:
            amount, unit, basis = str(round(megabytes - flag)), "M", "c"
    times = {"c": float(cpus or 1), "n": float(nodes or 1)}.get(basis.lower() or ("" if unit else "n"), 1)
    return round(api.parse_bytes(f"{amount}{unit or 'M'}") * times)


READERS = {
    "slurm": TraceReader(
        "Jobs of Slurm, as `sacct -P` prints them",
        lambda path, settings, _: read_slurm(path, settings),
        file=lambda start: any(has_columns(_split_columns(start), ("jobid", *some), _SURE_NAMES) for some in _SIGNS),
        columns=(),
    )
}
