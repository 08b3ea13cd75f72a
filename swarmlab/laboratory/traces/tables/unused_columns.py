"""Notes about columns that no reader uses, although they changed the schedule on the real machine."""

import re
from itertools import compress
from typing import NamedTuple

from swarmlab.laboratory.traces.notes import (
    NoteCode,
)
from swarmlab.laboratory.traces.tables.cells import EMPTY
from swarmlab.laboratory.traces.tables.column_names import squeeze
from swarmlab.laboratory.traces.tables.tables import TextTable


class IgnoredSetting(NamedTuple):
    """Property of jobs that a simulation lacks."""

    #: Pattern of the headers, without signs between their words.
    headers: str
    #: What a run does instead.
    effect: str
    #: Number of different values from which on it matters: one account for all jobs changes nothing.
    least_values: int = 1
    #: Pattern that a cell contains if it matters.
    cells: str = ""
    code: NoteCode = NoteCode.INPUT


_DEPENDENCIES = "no job waits for the end of another"
_SHARED = "jobs share nodes that they had for themselves"
IGNORED = (
    IgnoredSetting("account|idassoc|project|qos|idqos|qosraw|jobtype|nice", "no shares, limits or ranks apply", 2),
    IgnoredSetting("cluster|partition", "all jobs share all machines", 2),
    IgnoredSetting("depend|dependency|dependencies|deps|parents|predecessors", _DEPENDENCIES),
    IgnoredSetting("submitline", _DEPENDENCIES, cells=r" (-d|--dep)"),
    IgnoredSetting("arraymaxtasks|maxrunsubjobs", "any number of an array's jobs may run at once"),
    IgnoredSetting("reservation(id|name)?|idresv|resv(id|name)|advres", "no nodes are set aside"),
    IgnoredSetting(
        "constraints?|features?|gpu(type|model|spec)|host",
        "a job may run on any kind of node",
        code=NoteCode.WITHOUT_SITE_NODES,
    ),
    IgnoredSetting("licenses?|software", "no job waits for a license"),
    IgnoredSetting("exclusive", _SHARED),
    IgnoredSetting("place|naccesspolicy", _SHARED, cells="excl|single"),
    IgnoredSetting("deadline", "no job is dropped for being late"),
    IgnoredSetting("diskrequest|p?vmem|mppwidth", "tasks do not reserve these amounts"),
    IgnoredSetting(
        "(req(uested)?)?wall(time|clock)(req(uested)?|limit)?(s|sec|seconds|min|minutes|hours)?|reqtime|timelimitraw",
        "requested=COLUMN would read requested times",
    ),
    IgnoredSetting(
        "nodes(used|requested|allocated)?|(used|requested|allocated)nodes|nodect|n(um)?hosts",
        "node_count=COLUMN would read the number of a job's nodes",
    ),
    IgnoredSetting(
        "(inst|instances|tasks)num|(instance|task)count|n(um)?inst",
        "each row is one task; count=COLUMN would read the number of its tasks",
        code=NoteCode.UNMODELED_INPUT,
    ),
    IgnoredSetting("(req|alloc)mem|mem(req|alloc)", "memory=COLUMN:UNIT would read the memory"),
)
#: Requests in PBS, and fields of jobs in Batsim.
_PREFIX = re.compile(r"^(resource_list|jobs)\.")
_NO_VALUES = EMPTY | {"0", "0.0", "-1", "-1.0", "no", "false", "[]", "(null)"}


def note_unused_columns(table: TextTable) -> None:
    """Add a remark for each of `IGNORED` that valid rows have in a column that was not read, and for partitions."""
    queues = compress(table.peek("queue"), table.good.tolist())
    if table.headers.get("queue") == "partition" and len(set(queues)) > 1:
        table.remark(
            "all partitions share all machines; ?skip=partition:NAME leaves one out", NoteCode.WITHOUT_SITE_NODES
        )
    for setting in IGNORED:
        headers = [
            header
            for column, header in table.unused_columns.items()
            if re.fullmatch(setting.headers, squeeze(_PREFIX.sub("", header))) and _matters(table, column, setting)
        ]
        if headers:
            table.remark(
                f"{', '.join(headers)} {'are' if headers[1:] else 'is'} not used: {setting.effect}", setting.code
            )


def _matters(table: TextTable, column: str, setting: IgnoredSetting) -> bool:
    values = {cell.lower() for cell in set(compress(table.peek(column), table.good.tolist()))}
    values -= _NO_VALUES if setting.least_values == 1 else {"", "-1"}
    return sum(re.search(setting.cells, value) is not None for value in values) >= setting.least_values
