"""Reads logs in the Standard Workload Format, and in the Grid Workloads Format, whose first columns are the same.

Lines that begin with ";" are comments, some of them `; Name: value`. Then each line has 18 numbers; -1 is unknown.
Source: Feitelson, "The Standard Workload Format", Parallel Workloads Archive.
"""

import io
import math
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from itertools import compress
from pathlib import Path

from swarmlab import api
from swarmlab.laboratory.traces.files.text_files import read_text
from swarmlab.laboratory.traces.formats.detection import TraceReader
from swarmlab.laboratory.traces.jobs import NODES, PROCESSORS, WHOLE, JobSplit
from swarmlab.laboratory.traces.nodes.machines import name_machines
from swarmlab.laboratory.traces.tables.column_names import TableSettings
from swarmlab.laboratory.traces.tables.tables import CHUNK, TextTable, read_table
from swarmlab.laboratory.traces.task_tables.task_table import read_tasks
from swarmlab.laboratory.traces.trace import SkippedRows, Trace, TraceMachine

COLUMNS = (
    *("job", "submitted", "waited", "ran", "processors", "cpu_time", "memory_used", "processors_requested"),
    *("time_requested", "memory_requested", "status", "user", "group", "program", "queue", "partition"),
    *("previous_job", "think_time"),
)
#: Columns whose values seldom repeat.
_VARIED = frozenset({"job", "submitted", "ran", "cpu_time"})
#: Status of jobs that were cancelled, and of the parts of jobs that have a line of their own.
_CANCELLED, _PARTS = "5", ("2", "3", "4")
#: Memory of a machine for each of its processors, if no job requests more. The logs do not have it.
_MEMORY = 1 << 30
_HEADER = re.compile(r"^[;#]\s*(MaxNodes|MaxProcs):\s*([0-9]+)", re.MULTILINE)
_DATE = re.compile(r"^[;#]\s*UnixStartTime:\s*([0-9]{1,10})\b", re.MULTILINE)
_NUMBER = re.compile(r"-?(?:[0-9]{1,30}(?:\.[0-9]*)?|\.[0-9]+)(?:[eE][+-]?[0-9]{1,2})?")


def read_swf(path: Path, settings: TableSettings) -> Trace:
    """Read a log. Its jobs become tasks, by default one for each processor. With `per=job`, there is one machine.

    Raises InvalidSpec also if the header lacks the size of a node for `per=node`.
    """
    split = settings.split or PROCESSORS
    start = read_text(path, 1 << 16)
    line, first = _find_first_row(start)
    if len(first) < len(COLUMNS):
        raise api.InvalidSpec(
            f"{path}:{line}: {len(first)} columns, wanted: the {len(COLUMNS)} of the Standard Workload Format"
        )
    # The Grid Workloads Format has further columns.
    more = [f"column {number}" for number in range(len(COLUMNS) + 1, len(first) + 1)]
    prepare = partial(_to_table_lines, first=line, width=len(first))
    columns = (*COLUMNS, *more)
    table = _read_plain(path, columns, line, settings) or read_table(
        path, COLUMNS, settings, headless=columns, prepare=prepare
    )
    if more:
        table.remark(f"columns not used: the {len(more)} after column {len(COLUMNS)}")
    if date := _DATE.search(start):
        table.about["date"] = int(date[1])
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
    labels = {"partition": _first_known(table, "partition")}
    return read_tasks(
        path, "swf", table, split=split, job_keys=range(len(table)), machines=machines, label_columns=labels
    )


def _read_plain(path: Path, columns: Sequence[str], first: int, settings: TableSettings) -> TextTable | None:
    """Return the table if all lines from `first` on are whole rows of numbers, several times as fast as otherwise."""
    if settings.share < 1:
        return None
    left_out = SkippedRows()
    text = read_text(path, note=left_out.note)
    body = text.split("\n", first - 1)[-1].rstrip()
    if "\r" in text or body.encode().translate(None, b"0123456789.- \t\n"):
        return None
    lines, step = body.split("\n"), len(columns) + 1
    texts: dict[str, list[str]] = {column: [] for column in columns}
    known: dict[str, str] = {}
    for start in range(0, len(lines), CHUNK):
        rows = lines[start : start + CHUNK]
        # The end of each line becomes a cell, which shows whether all rows are whole.
        cells = " ; ".join(rows).split()
        if len(cells) != len(rows) * step - 1 or cells[step - 1 :: step].count(";") != len(rows) - 1:
            return None
        for place, (name, column) in enumerate(texts.items()):
            column += cells[place::step] if name in _VARIED else _share_equal(cells[place::step], known)
    return TextTable(path, texts, range(first, first + len(lines)), left_out, settings)


def _share_equal(cells: list[str], known: dict[str, str]) -> Iterable[str]:
    """Return the cells with one object for equal ones. In most logs, half of the columns are -1 throughout."""
    if cells[0] == cells[-1] and cells.count(cells[0]) == len(cells):
        return cells[:1] * len(cells)
    return map(known.setdefault, cells, cells)


def _to_cells(line: str) -> list[str]:
    """Return the cells of a line, which blanks, semicolons or commas separate. A comment has none."""
    if ";" not in line and "," not in line and '"' not in line and "#" not in line:
        return line.split()
    if line.lstrip(' \t"').startswith((";", "#")):
        return []
    line = line.replace('"', "")
    if line.count(";") >= len(COLUMNS) - 1:
        cells = line.replace(",", ".").split(";")
    elif line.count(",") >= len(COLUMNS) - 1 and not all(map(_NUMBER.fullmatch, line.split()[:2])):
        cells = line.split(",")
    else:
        return line.replace(",", ".").replace(";", " ").split()
    return [cell.strip() or "-1" for cell in cells] if any(map(str.strip, cells)) else []


def _find_first_row(start: str) -> tuple[int, list[str]]:
    """Return the number and the cells of the first line that begins with a number."""
    rows = enumerate(map(_to_cells, io.StringIO(start, newline="")), 1)
    return next(((line, cells) for line, cells in rows if cells and _NUMBER.fullmatch(cells[0])), (1, []))


def _to_table_lines(lines: Iterable[str], first: int, width: int) -> Iterator[str]:
    """Yield a line of CSV for each line. Those before `first` are blank, and whole rows have `width` cells."""
    for number, line in enumerate(lines, 1):
        cells = _to_cells(line) if number >= first else []
        if len(COLUMNS) <= len(cells) != width:
            cells = (cells + [""] * width)[:width]
        yield ",".join(cells) + "\n"


def _is_swf(start: str) -> bool:
    """Return whether the first line below the comments begins with 18 numbers. With commas, it may be any table."""
    line = next(filter(_to_cells, start.splitlines()), "")
    cells = _to_cells(line)[: len(COLUMNS)]
    is_csv = line.count(",") >= len(COLUMNS) - 1 and _HEADER.search(start) is None
    if len(cells) != len(COLUMNS) or not all(map(_NUMBER.fullmatch, cells)) or is_csv:
        return False
    # A grid of run times has no header, no status, and no value that is 0 or unknown.
    has_status = float(cells[COLUMNS.index("status")]) <= int(_CANCELLED)
    return has_status or min(map(float, cells)) <= 0 or _HEADER.search(start) is not None


def _add_columns(table: TextTable) -> int:
    """Add the columns of tasks, leave out rows that are no jobs, and return the largest memory of a processor in KB."""
    known = partial(_first_known, table)
    status, ran = table.texts("status"), known("ran")
    processors = known("processors_requested", "processors")
    table.leave_out([cell in _PARTS for cell in status], "parts of a job that has a line of its own")
    never = [cell == _CANCELLED and not _to_number(time) for cell, time in zip(status, ran, strict=True)]
    waited = known("waited")
    if table.settings.keeps_cancelled:
        kept = [is_cancelled and _to_number(cell) > 0 for is_cancelled, cell in zip(never, waited, strict=True)]
        table.add_column("cancel_after", [cell if is_kept else "" for cell, is_kept in zip(waited, kept, strict=True)])
        never = [was and not is_kept for was, is_kept in zip(never, kept, strict=True)]
        ran = [guess or cell for guess, cell in zip(table.texts("cancel_after"), ran, strict=True)]
        waited = ["" if is_kept else cell for cell, is_kept in zip(waited, kept, strict=True)]
    table.leave_out(never, "jobs that were cancelled before they started")
    for column, cells, wanted in (("ran", ran, "the seconds that it ran"), ("processors", processors, "a number")):
        for row, cell in enumerate(cells if "" in cells else ()):
            if not cell:
                table.skip_row(row, f"{column} is -1, wanted: {wanted}")
    memory = known("memory_requested", "memory_used")
    table.add_column("arrival", known("submitted"))
    table.add_column("lifetime", ran)
    table.add_column("recorded_wait", waited)
    table.add_column("cpus", processors)
    table.add_column("memory", memory, "kb", "cpu")
    table.add_column("requested", known("time_requested"))
    for column in ("user", "queue"):
        table.add_column(column, known(column))
    if set(previous := known("previous_job")) - {"", "0"}:
        pauses = (max(_to_number(cell), 0) for cell in known("think_time"))
        needs = (
            f"afterany:{job}+{pause:.0f}s" if job not in ("", "0") else ""
            for job, pause in zip(previous, pauses, strict=True)
        )
        table.add_column("dependencies", list(needs))
    for what, requested, held in (("processors", processors, "processors"), ("memory", memory, "memory_used")):
        pairs = Counter(compress(zip(requested, known(held), strict=True), table.good.tolist()))
        if larger := sum(jobs for (asked, had), jobs in pairs.items() if _to_number(asked) < _to_number(had)):
            table.remark(f"jobs that had more {what} than they requested, and reserve their request: {larger:,}")
    return math.ceil(max(map(_to_number, set(memory)), default=0))


def _first_known(table: TextTable, column: str, *others: str) -> Sequence[str]:
    """Return the first known value of each row."""
    cells = table.texts(column)
    if "-1" not in " ".join(cells):
        return cells
    values = set(cells)
    unknown = {cell for cell in values if cell.startswith("-1")}
    instead = _first_known(table, *others) if others else [""] * len(cells)
    if unknown == values:
        return instead
    return [other if cell in unknown else cell for cell, other in zip(cells, instead, strict=True)]


def _to_number(cell: str) -> float:
    """Return the number in a cell, or 0. `read_tasks` reports invalid cells."""
    return float(cell) if _NUMBER.fullmatch(cell) else 0


READERS = {
    "swf": TraceReader(
        "Jobs in the Standard Workload Format, as in the Parallel Workloads Archive",
        lambda path, settings, _: read_swf(path, settings),
        lambda names: any(name.endswith((".swf", ".gwf")) for name in names),
        _is_swf,
        (),
    )
}
