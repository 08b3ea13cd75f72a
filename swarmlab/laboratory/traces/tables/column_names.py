"""Finds the columns of users' tables by their usual names, or by names and numbers that the user gives."""

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from swarmlab import api
from swarmlab.laboratory.traces.generation.distributions import share, suggest_names
from swarmlab.laboratory.traces.jobs import JobSplit, parse_split
from swarmlab.laboratory.traces.tables.cells import BYTE_UNITS, CPU_UNITS, TIME_UNITS, parse_instant

#: {column: other usual names, without signs between the words}. The first one that a table has is used.
_COMMON = {
    "cpus": (
        *("cpu", "cores", "vcpus", "vcpu", "ncpus", "numcpus", "numcores", "cpucores", "cpucount", "cpunum"),
        *("cpurequest", "reqcpus", "cpusreq", "cpuspernode", "corespernode"),
    ),
    "memory": (
        *("mem", "ram", "memorybytes", "membytes", "memoryrequest", "memrequest"),
        *("mempernode", "memorypernode", "memperpod", "mempercpu", "memorypercpu", "mempercore"),
    ),
    "gpu": ("gpus", "ngpus", "numgpus", "numgpu", "gpunum", "gpucount", "gpurequest", "gpuspernode"),
}
TASK_NAMES: Mapping[str, Sequence[str]] = {
    "arrival": (
        *("arrivaltime", "arrives", "submittime", "submittedtime", "submissiontime", "submitted", "submit"),
        *("submittedat", "createdat", "creationtime", "starttime", "startingtime", "start"),
    ),
    "lifetime": ("duration", "runtime", "elapsed", "executiontime"),
    "start": ("starttime", "startingtime", "started", "startedat"),
    "end": ("endtime", "ended", "endedat", "finishtime", "finished", "finishedat", "completiontime"),
    "count": ("instances", "instancenum", "numinstances", "workernum", "replicas"),
    "node_count": ("nodenum", "numnodes", "nnodes", "nodesalloc", "allocnodes", "numnodesalloc"),
    "kind": ("name", "jobname", "taskname"),
    "job": ("jobid", "jobnumber"),
    "user": ("username", "userid", "organization"),
    "queue": ("queuename", "partition"),
    "priority": (),
    "image": (),
    "node": (),
    "min_size": ("minworkers",),
    "max_size": ("maxworkers",),
    "resize_cost": (),
    "requested": ("requestedtime", "timerequested", "timelimit"),
    "eligible": ("eligibletime", "timeeligible", "eligibleat"),
    "recorded_wait": ("wait", "waited", "waittime", "waitingtime", "queuewait"),
    "array_index": ("arraytaskid", "idarraytask", "arraytask", "arrayidx", "jobarrayindex"),
    "array": ("arrayjobid", "idarrayjob", "arrayid"),
    "throttle": ("arraymaxtasks", "arraytaskthrottle"),
    "account": ("project",),
    "qos": ("idqos", "qosraw"),
    "class": ("jobtype",),
    "task_labels": (),
    "dependencies": ("dependency", "depend", "dependson", "deps", "parents", "predecessors"),
    **dict.fromkeys(("cancel_after", "held_for", "nice", "exclusive", "features", "gpu_kind"), ()),
    **_COMMON,
}
MACHINE_NAMES: Mapping[str, Sequence[str]] = {
    "name": ("hostname", "host", "node", "nodename", "machine", "machinename", "machineid", "server"),
    **_COMMON,
}
#: Names of the work of a task, which is its run time at speed 1.
LENGTHS = tuple(
    f"{owner}{word}{unit}"
    for owner in ("", "task", "cloudlet", "job")
    for word in ("length", "mi", "instructions", "millioninstructions", "instructioncount", "sizemi", "workloadmi")
    for unit in ("", "mi")
)
_LIST_CPUS = (*_COMMON["cpus"], "pes", "numpes", "pesnumber", "numberofpes", "processors", "requiredcores")
#: The names in the lists of scheduling studies.
TASK_LIST_NAMES: Mapping[str, Sequence[str]] = {
    **TASK_NAMES,
    "arrival": (*TASK_NAMES["arrival"], "releasetime", "releasedate", "readytime", "arrivetime", "submissiondelay"),
    "lifetime": (
        *TASK_NAMES["lifetime"],
        *("bursttime", "burst", "cpuburst", "cpubursttime", "processingtime", "proctime", "exectime", "servicetime"),
        *("computationtime", "runningtime", "taskduration", "jobduration", "pj", "pi", *LENGTHS),
    ),
    "cpus": (*_LIST_CPUS, "nprocs", "reqnprocs"),
}
MACHINE_LIST_NAMES: Mapping[str, Sequence[str]] = {
    **MACHINE_NAMES,
    "name": ("vm", "vmid", "vmname", *MACHINE_NAMES["name"], "nodeid", "serverid"),
    "cpus": _LIST_CPUS,
    "speed": (
        *("mips", "vmmips", "cpumips", "speedmips", "mipsperpe", "mipspercore", "cpuratemips", "capacitymips"),
        *("cpuspeed", "processingspeed", "speedfactor"),
    ),
}
_UNITS: Mapping[str, Mapping[str, object]] = {
    **dict.fromkeys(
        ("arrival", "lifetime", "start", "end", "at", "requested", "eligible", "recorded_wait"), TIME_UNITS
    ),
    **dict.fromkeys(("resize_cost", "cancel_after", "held_for"), TIME_UNITS),
    "memory": BYTE_UNITS,
    "cpus": CPU_UNITS,
    "gpu": CPU_UNITS,
}


#: {part of a header, or word after the unit: what a column's numbers are for}. Other numbers are for the whole row.
_BASES = {"node": "node", "pod": "node", "cpu": "cpu", "core": "cpu"}
_BASIS = re.compile(rf"per({'|'.join(_BASES)})")
_SEPARATORS = re.compile(r"[^a-z0-9%]+")


class ChosenColumn(NamedTuple):
    """Column that the user names: its header or its number from 1, and the unit of its plain numbers."""

    header: str
    unit: str = ""
    #: "node" or "cpu" if the numbers are for each of them, otherwise empty.
    basis: str = ""


class TableSettings(NamedTuple):
    """Settings of a user for reading a table."""

    #: The text of the user.
    text: str = ""
    #: {column: the one of the file}
    columns: Mapping[str, ChosenColumn] = {}
    #: (header or number of a column, patterns): rows to skip.
    skip: Sequence[tuple[str, Sequence[str]]] = ()
    #: None: the default of the format.
    split: JobSplit | None = None
    #: Share of the jobs to read.
    share: float = 1.0
    #: Whether rows with the same job and arrival are one job; None: unless the table shows that they are an array.
    join: bool | None = None
    #: Instant at which the log begins in the middle; 0: it does not; None: as its job numbers suggest.
    begin: int | None = None
    #: Whether jobs that were cancelled while they waited stay in the trace.
    keeps_cancelled: bool = False
    #: Headers of the columns that are not read.
    ignored: Sequence[str] = ()
    #: The settings that only this format has.
    options: Mapping[str, str] = {}
    #: {column: its cell in each row}
    constants: Mapping[str, str] = {}
    #: Whether the table is the value of `--cluster`.
    is_cluster: bool = False
    #: Whether the user accepts a result without the input that cannot be read, or that fits on no machine.
    skips_invalid: bool = False
    #: Whether the table is only described, so that a note replaces its refusal.
    is_inspected: bool = False


NO_SETTINGS = TableSettings()


class ColumnNames:
    """Maps the headers of a table to the names of its columns here.

    Args:
        known: {column: its other usual names}
        chosen: {column: the one that the user names}
        ignored: Headers that get the name of no column.
    """

    def __init__(
        self,
        known: Mapping[str, Sequence[str]] | None = None,
        chosen: Mapping[str, ChosenColumn] | None = None,
        ignored: Sequence[str] = (),
    ) -> None:
        self._known = known or {}
        self.chosen = chosen or {}
        self._ignored = set(map(squeeze, ignored))
        #: Whether the user gave numbers: such a table may lack a header.
        self.by_number = any(column.header.isdecimal() for column in self.chosen.values())

    def __call__(self, headers: Sequence[str]) -> list[str]:
        """Return a name for each header. Unknown ones stay as they are."""
        squeezed = [squeeze(header) for header in headers]
        names = {place: f"{headers[place]} (ignored)" for place, word in enumerate(squeezed) if word in self._ignored}

        def take(name: str, place: int | None) -> bool:
            if place is None or place in names:
                return False
            names[place] = name
            return True

        for name, column in self.chosen.items():
            if column.header.isdecimal():
                places = [int(column.header) - 1] if 0 < int(column.header) <= len(headers) else []
            else:
                places = [place for place, header in enumerate(squeezed) if header == squeeze(column.header)]
            take(name, places[0] if places else None)
        whole_line = " ".join(squeezed)
        for name, others in self._known.items():
            if name in self.chosen:
                continue
            for word in (squeeze(name), *others):
                if word in whole_line and any(
                    take(name, place)
                    for units in (False, True)
                    for place, header in enumerate(squeezed)
                    if header == word or (units and header.startswith(word) and header[len(word) :] in _units(name))
                ):
                    break
        taken = set(names.values())
        return [
            names.get(place, f"{header} (other)" if header in taken else header) for place, header in enumerate(headers)
        ]

    def unit(self, name: str, header: str) -> tuple[str, str]:
        """Return the unit of a column's plain numbers, and "node" or "cpu" if they are for each of them.

        Both are empty if neither the user nor the header names one.
        """
        chosen = self.chosen.get(name, ChosenColumn(""))
        written = _BASIS.search(squeeze(header))
        return chosen.unit or self._unit_of(name, header), chosen.basis or (_BASES[written[1]] if written else "")

    def _unit_of(self, name: str, header: str) -> str:
        text = squeeze(header)
        words = sorted((squeeze(name), *self._known.get(name, ())), key=len, reverse=True)
        if text in words:
            return "b" if name == "memory" and text.endswith("bytes") else ""
        # The longest name first: `cpus` is no `cpu` in seconds.
        known = [text[len(word) :] for word in words if text.startswith(word)]
        written = re.search(r"[^a-z0-9]([a-z%]+)[\])]*$", header.lower())
        if written:
            known.append(written[1])
        return next((unit for unit in known if unit in _units(name)), "")


def parse_settings(text: str, names: Sequence[str], options: Sequence[str] = ()) -> TableSettings:
    """Parse `arrival=submit_time&memory=plan_mem:GB/node&skip=state:CANCELLED*,PENDING&per=processor`.

    Raises:
        InvalidSpec: A name, a unit or a value is unknown.
    """
    columns: dict[str, ChosenColumn] = {}
    skip: list[tuple[str, Sequence[str]]] = []
    ignored: list[str] = []
    own: dict[str, str] = {}
    constants: dict[str, str] = {}
    split, part_read, join, begin, keeps_cancelled = None, 1.0, None, None, False
    skips_invalid = False
    for part in filter(None, text.split("&")):
        name, sign, value = (word.strip() for word in part.partition("="))
        if name in options:
            own[name] = value
        elif name == "per":
            split = parse_split(value)
        elif name == "thin":
            try:
                part_read = share(value)
            except ValueError as error:
                raise api.InvalidSpec(f"{part}, wanted: {error}") from error
        elif name == "join":
            if value not in ("yes", "no"):
                raise api.InvalidSpec(f"{part}, wanted: join=yes or join=no")
            join = value == "yes"
        elif name == "begin":
            begin = _parse_beginning(value)
        elif name == "cancelled":
            if value not in ("keep", "drop"):
                raise api.InvalidSpec(f"{part}, wanted: cancelled=keep or cancelled=drop")
            keeps_cancelled = value == "keep"
        elif name == "invalid":
            if value != "skip":
                raise api.InvalidSpec(f"{part}, wanted: invalid=skip")
            skips_invalid = True
        elif name == "ignore" and names:
            ignored += value.split(",")
        elif name == "skip":
            header, colon, patterns = value.partition(":")
            if not header or not colon:
                raise api.InvalidSpec(f"{part!r}, wanted: skip=COLUMN:VALUE,VALUE; * stands for any text")
            skip.append((header, [pattern.strip().lower() for pattern in patterns.split(",")]))
        elif name not in names:
            known = [
                *names,
                *options,
                "skip",
                "per",
                "thin",
                *(["join", "ignore"] if names else []),
                "begin",
                "cancelled",
                "invalid",
            ]
            raise api.InvalidSpec(f"unknown column {name!r}, wanted: {', '.join(known)}{suggest_names(name, known)}")
        elif not sign or not value:
            raise api.InvalidSpec(
                f"{part!r}, wanted: {name}=COLUMN, with a name of the table's header or a number from 1"
            )
        elif value.startswith("=") and value[1:]:
            constants[name] = value[1:]
        else:
            columns[name] = _parse_column(name, value)
    return TableSettings(
        text=text,
        columns=columns,
        skip=skip,
        split=split,
        share=part_read,
        join=join,
        begin=begin,
        keeps_cancelled=keeps_cancelled,
        ignored=ignored,
        options=own,
        constants=constants,
        skips_invalid=skips_invalid,
    )


def _parse_beginning(text: str) -> int:
    try:
        return 0 if text == "no" else parse_instant(text)
    except (ValueError, api.InvalidSpec) as error:
        raise api.InvalidSpec(f"begin={text}, wanted: a time of the log such as 2026-03-01T08:00:00, or no") from error


def _parse_column(name: str, text: str) -> ChosenColumn:
    """Parse `plan_mem`, `plan_mem:GB` or `plan_mem:GB/node`."""
    header, colon, end = text.rpartition(":")
    units = _units(name)
    if not colon or not units:
        return ChosenColumn(text)
    unit, slash, basis = end.lower().partition("/")
    if unit not in units and not (slash and not unit):
        raise api.InvalidSpec(f"{name}={text}: unknown unit {unit!r}, wanted: one of {', '.join(units)}")
    if slash and (basis not in _BASES or units is TIME_UNITS):
        raise api.InvalidSpec(f"{name}={text}: unknown unit {end!r}, wanted: /node or /cpu after a resource's unit")
    return ChosenColumn(header, unit, _BASES.get(basis, ""))


def _units(name: str) -> Mapping[str, object]:
    return _UNITS.get(name, {})


def find_upper_bound(header: str, headers: Iterable[str]) -> str:
    """Return the header that ends in `max` where this one ends in `min`, which then is no unit; or nothing."""
    stem, count = re.subn("min$", "", squeeze(header))
    return next((other for other in headers if count and squeeze(other) == f"{stem}max"), "")


def squeeze(header: str) -> str:
    """Return a header without the signs between its words."""
    return _SEPARATORS.sub("", header.lower())
