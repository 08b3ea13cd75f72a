"""Reads the nodes, CPUs, memory and GPUs of Slurm's jobs: what a job held, or else what it requested."""

import re
from collections.abc import Mapping, Sequence
from fractions import Fraction
from functools import cache
from itertools import compress

from swarmlab import api
from swarmlab.laboratory.traces.formats.submit_line import allows_any_nodes
from swarmlab.laboratory.traces.notes import (
    NoteCode,
)
from swarmlab.laboratory.traces.tables.cells import EMPTY, CellError
from swarmlab.laboratory.traces.tables.tables import TextTable

#: {number of a resource in the database: its name}. Numbers above 1000 are generic resources, which are GPUs.
_TRES = {"1": "cpu", "2": "mem", "4": "node"}
_FIRST_GENERIC = 1001
_GPU = re.compile(r"gres/gpu(:.*)?")
#: A kind and a number may follow. Some versions write "gpu" as a number.
_GRES_GPU = re.compile(r"(?:gpu|7696487)(?::[^:]*[^:0-9][^:]*)?(?::([0-9]+))?")
_MEMORY = re.compile(r"([0-9.]+)([KMGTP]?)([cn]?)", re.IGNORECASE)
#: Added to the memory in MB if it is for each CPU: in 64 bits, and for old jobs in 32.
_PER_CPU_FLAGS = (1 << 63, 1 << 31)
#: The database writes 0 for times to come, and the two largest numbers for "infinite" and "not set".
_NO_VALUES = EMPTY | {f"{number}{end}" for number in (0, 2**32 - 1, 2**32 - 2) for end in ("", ".0")}
#: Resources that tasks reserve, and those that only count for the bill.
_KNOWN_TRES = frozenset({"cpu", "mem", "node", "gpu", "billing", "energy", "3", "5"})
_THOUSANDS = re.compile(r"[0-9]+(\.[0-9]+)?K")


def to_value(cell: str) -> str:
    """Return a cell, or an empty text if it stands for no value."""
    return "" if cell.lower() in _NO_VALUES else cell


def add_sizes(table: TextTable) -> None:
    """Add the columns `cpus`, `node_count`, `memory` and `gpu`, for whole jobs."""
    wanted = "resources such as cpu=16,mem=64G,gres/gpu=2"
    table.add_column("tres", _first_values(table.texts("alloctres"), table.texts("reqtres")))
    tres = table.read("tres", _parse_tres, wanted, {})

    def amounts(name: str) -> list[str]:
        return [resources.get(name, "") for resources in tres]

    cpus = list(map(_to_count, _first_values(table.texts("alloccpus"), amounts("cpu"), table.texts("reqcpus"))))
    nodes = list(map(_to_count, _first_values(table.texts("nnodes"), amounts("node"), _count_listed_nodes(table))))
    table.add_column("cpus", cpus)
    table.add_column("node_count", nodes)
    table.add_column("memory", _read_memory(table, amounts("mem"), cpus, nodes))
    gpus = amounts("gpu")
    _add_requests(table, gpus)
    for column, factors in (("allocgres", ["1"] * len(table)), ("reqgres", nodes)):
        counts = table.read(column, _parse_gres, "resources such as gpu:2 or gpu:v100:2", 0)
        totals = [
            count * (int(factor) if factor.isdecimal() else 1) for count, factor in zip(counts, factors, strict=True)
        ]
        gpus = _first_values(gpus, list(map(str, totals)))
    table.add_column("gpu", gpus)
    others = sorted({name for resources in compress(tres, table.good.tolist()) for name in resources} - _KNOWN_TRES)
    if len(models := list(filter(_GPU.fullmatch, others))) > 1:
        table.remark(f"all kinds of GPUs count as one: {', '.join(models[:10])}", NoteCode.WITHOUT_SITE_NODES)
    if others := [name for name in others if not _GPU.fullmatch(name)]:
        table.remark(f"resources that no job reserves here: {', '.join(others[:10])}")


def _add_requests(table: TextTable, gpus: Sequence[str]) -> None:
    """Add what `ReqTRES` has, where a job got more. For only `--ntasks`, its nodes are just an estimate."""
    if table.settings.split is not None or ("reqtres" not in table and "submitline" not in table):
        return
    # The parts of a heterogeneous job have a limit, and stay as they are.
    cells = [
        "" if limit else cell for cell, limit in zip(table.peek("reqtres"), table.peek("max_replicas"), strict=True)
    ]
    requests = list(map(cache(_parse_request), cells))
    is_free = cache(allows_any_nodes)
    for row, (line, limit) in enumerate(zip(table.peek("submitline"), table.peek("max_replicas"), strict=True)):
        if not limit and is_free(line):
            requests[row] = 1, *requests[row][1:]
    columns = {"least_nodes": "node_count", "least_cpus": "cpus", "least_memory": "memory"}
    for place, (column, held) in enumerate(columns.items()):
        pairs = ((one[place], cell.removesuffix("b")) for one, cell in zip(requests, table.peek(held), strict=True))
        if any(less := [str(asked) if got.isdecimal() and 0 < asked < int(got) else "" for asked, got in pairs]):
            table.add_column(column, less)
    spare = [int(got) - asked if got and cpus else 0 for (_, cpus, _, asked), got in zip(requests, gpus, strict=True)]
    if any(count > 0 for count in spare):
        table.add_column("spare_gpus", list(map(str, spare)))


def _parse_request(cell: str) -> tuple[int, int, int, int]:
    """Return the nodes, CPUs, bytes and GPUs of `ReqTRES`; 0 for what is unknown. A job can do without all of them."""
    try:
        tres = _parse_tres(cell)
        nodes, cpus = (int(_to_count(tres.get(name, "0"))) for name in ("node", "cpu"))
        return nodes, cpus, _parse_memory(tres.get("mem", ""), "1", "1"), int(tres.get("gpu", 0))
    except ValueError, api.InvalidSpec:
        return 0, 0, 0, 0


def _first_values(*columns: Sequence[str]) -> list[str]:
    return [next(filter(to_value, row), "") for row in zip(*columns, strict=True)]


def _to_count(cell: str) -> str:
    """Return a whole number. `sacct` prints 2048 as 2K."""
    return str(round(float(cell[:-1]) * 1024)) if _THOUSANDS.fullmatch(cell) else cell.removesuffix(".0")


def _count_listed_nodes(table: TextTable) -> list[str]:
    """Return the number of nodes in each list such as `c[01-04,09],gpu1`, if the table has no `NNodes`."""

    def count(cell: str) -> str:
        total = 0
        for name in re.findall(r"(?:[^,\[]|\[[^\[\]]*\])+", cell):
            nodes = 1
            for inside in re.findall(r"\[([^\]]*)\]", name):
                spans = [re.fullmatch(r"([0-9]+)-([0-9]+)", part) for part in inside.split(",")]
                nodes *= sum(int(span[2]) - int(span[1]) + 1 if span else 1 for span in spans)
            total += nodes
        return "" if cell.endswith("+") else str(total)

    return [""] * len(table) if "nnodes" in table else table.read("nodelist", count, "nodes such as c[01-04]", "")


def _read_memory(table: TextTable, totals: Sequence[str], cpus: Sequence[str], nodes: Sequence[str]) -> list[str]:
    """Return the memory of each job. `totals` has that of its TRES, in MB if it has no unit."""
    memory: list[str] = []
    requested = whole_nodes = 0
    rows = zip(totals, table.texts("reqmem"), table.texts("alloctres"), table.good.tolist(), strict=True)
    for row, (total, request, allocated, is_good) in enumerate(rows):
        is_held = bool(total and to_value(allocated))
        # Slurm 21.08 prints "0?" if it has no request.
        request = "" if is_held or request.endswith("?") else to_value(request)
        is_request = request.endswith(("c", "n")) or not total
        try:
            size = _parse_memory(request, cpus[row], nodes[row]) if is_request else _parse_memory(total, "1", "1")
        except ValueError, api.InvalidSpec:
            seen = f"reqmem is {request!r}" if is_request else f"mem is {total!r}"
            table.skip_row(row, f"{seen}, wanted: a size such as 64G, 4Gc for each CPU or 4000Mn for each node")
            size, is_good = 0, False
        memory.append(f"{size}b")
        requested += is_good and size > 0 and not is_held
        whole_nodes += is_good and not size and bool(request)
    if requested:
        table.remark(
            f"jobs without memory in AllocTRES, which reserve their request but may have held more: {requested:,}"
        )
    if whole_nodes:
        table.remark(f"jobs that requested all memory of their nodes, and reserve none: {whole_nodes:,}")
    return memory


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
                found[name] = amount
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
