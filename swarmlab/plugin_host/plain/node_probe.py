"""Calls a pure object API function only once for each set of nodes that look identical to it.

The function receives a *probe*, a proxy that records reads, in place of a node. Each attribute that it reads becomes a
column with a value for every *case*: a node with some number of additional tasks of the group. Cases that are equal in
all these columns form a *class*, and share one result. If the function does anything else with the probe, the attempt
is abandoned, and the function is called for each real node.
"""

from collections.abc import Callable, Hashable, Sequence
from typing import Any, NamedTuple, NoReturn

import numpy as np
import numpy.typing as npt

from swarmlab.plugin.decisions import Ints
from swarmlab.plugin.groups import Group
from swarmlab.plugin.names import ServiceName, record_name
from swarmlab.plugin.objects import CORE, GIB, ServiceView, TaskView
from swarmlab.plugin_host.inspection.purity import split_words
from swarmlab.plugin_host.plain.view_reader import ViewReader

#: Maximum number of distinct node values that one function may read before probing is abandoned.
MAX_COLUMNS = 40
#: Node attributes that are constant for the life of a node object. `_VOLATILE_MEMBERS`: those that change with time or
#: usage.
LASTING_MEMBERS = ("id", "name", "hostname", "role", "availability", "state", "ready")
_VOLATILE_MEMBERS = ("age", "suspect", "measured_cpus", "measured_memory_gib")
SPECIAL_METHODS = split_words(
    "eq ne lt le gt ge hash repr str format len bool iter reversed contains getitem setitem delitem getattr add "
    "radd iadd mul rmul imul or ror ior"
)
_Column = npt.NDArray[Any]


class SharedResults(NamedTuple):
    """A function's results, one for each class of cases (nodes at a fill level) that look identical to it."""

    results: list[Any]
    #: For each class, the index of its first case; and for each case, the index of its class.
    firsts: Ints
    classes: Ints


class _Escape(BaseException):
    """Aborts a plugin call that uses its proxy node in a way that only a real node supports."""


class NodeCases:
    """The inputs for which a function is evaluated: case `i` is node `places[i]` with `levels[i]` additional tasks."""

    def __init__(self, reader: ViewReader, group: Group, places: Ints, levels: Ints) -> None:
        self._reader, self._group, self._places, self._levels = reader, group, places, levels
        self.columns = _Columns(self._compute)
        #: Contains "labels" or "tasks" once the function needs the real collection, not just single values or its
        #: length.
        self.whole: set[str] = set()
        #: What the running call needed that its proxy cannot provide: "node", "labels" or "tasks"; empty if nothing.
        self._lacking = ""
        self._classes = np.zeros(len(places), np.int64)
        self._firsts = self._classes[:1]
        self._placed: dict[int, list[TaskView]] = {}
        #: Cache of `read_counts`: the service that was counted last, and its task count for each case.
        self._counted, self._counts = object(), places

    def call(self, function: Callable[[Any], Any], is_useless: Callable[[int], bool]) -> SharedResults | None:
        """Call the function once for each class of identical cases, and return the results.

        Return None if the function needs real nodes, or if `is_useless(number of classes)` is true.
        """
        known: dict[int, Any] = {}
        while True:
            firsts = self._firsts
            width = len(self.columns), len(self.whole)
            for case in firsts.tolist():
                if is_useless(len(firsts)) or len(self.columns) > MAX_COLUMNS:
                    return None
                if case not in known:
                    try:
                        known[case] = function(_NodeProbe(self, case))
                    except _Escape:
                        assert self._lacking
                # Check the flag, since the function may have caught `_Escape`.
                if self._lacking == "node":
                    return None
                if self._lacking:
                    self.whole.add(self._lacking)
                    self._lacking = ""
                    known.pop(case, None)
                if width != (len(self.columns), len(self.whole)):
                    break
            else:
                return SharedResults([known[case] for case in firsts.tolist()], firsts, self._classes)

    def escape(self, lacking: str) -> NoReturn:
        """Abort the running plugin call, and record that it needs the real "node", "labels" or "tasks"."""
        self._lacking = self._lacking or lacking
        raise _Escape

    def _compute(self, key: Any) -> _Column:
        """Return the value of `key` for each case, and split the classes of identical cases where it differs."""
        member, argument = key if isinstance(key, tuple) else (key, None)
        values, codes = self._read_column(member, argument)
        if len(codes) and (codes != codes[0]).any():
            classes, count = _number_distinct(codes)
            if len(self._firsts) > 1:
                classes, count = _number_distinct(self._classes * count + classes)
            self._classes, self._firsts = classes, np.full(count, len(classes))
            np.minimum.at(self._firsts, classes, np.arange(len(classes)))
        return values

    def _read_column(self, member: str, argument: Any) -> tuple[_Column, _Column]:
        """Return a node attribute's value for each case, and numeric codes that are equal only for equal values."""
        reader, places = self._reader, self._places
        if member in ("label", "labels", *LASTING_MEMBERS):
            cache = reader.objects.nodes.cache
            if (member, argument) not in cache:
                cache[member, argument] = self._read_nodes(member, argument)
            return cache[member, argument][0][places], cache[member, argument][1][places]
        if member in _VOLATILE_MEMBERS:
            values, codes = self._read_nodes(member, argument)
            return values[places], codes[places]
        numbers = self._read_numbers(member, argument)
        return numbers, numbers

    def _read_nodes(self, member: str, argument: Any) -> tuple[_Column, _Column]:
        nodes, known = self._reader.objects.nodes.all, dict[Hashable, int]()
        found: list[Any] = [node.labels.get(argument) if member == "label" else getattr(node, member) for node in nodes]
        keys = (tuple(each.items()) for each in found) if member == "labels" else found
        codes = np.array([known.setdefault(key, len(known)) for key in keys], np.int64)
        return np.fromiter(found, np.object_, len(found)), codes

    def _read_numbers(self, member: str, argument: Any) -> _Column:
        reader, places, levels, need = self._reader, self._places, self._levels, self._group.reservation
        table = reader.table
        match member:
            case "cpus":
                return table.cpu_total[places] / CORE
            case "memory_gib":
                return table.memory_total[places] / GIB
            case "free_cpus":
                return (table.cpu_free[places] - levels * need.nano_cpus) / CORE
            case "free_memory_gib":
                return (table.memory_free[places] - levels * need.memory_bytes) / GIB
            case "count":
                return reader.count_all(argument.service)[places] + levels * self._counts_group(argument.service)
            case "length" | "tasks":
                reader.read_tasks()
                lengths: Ints = reader.objects.nodes.lengths[places] + levels
                return lengths if member == "length" else np.where(lengths, np.arange(len(places)), -1)
        units: _Column = reader.read_units(argument, is_free=member == "free")[places]
        if member == "total" or not levels.any():
            return units
        if need.devices or (need.generic and argument in table.device_families):
            self.escape("node")
        return units - levels * need.generic.get(argument, 0)

    def _counts_group(self, service: str | ServiceView) -> bool:
        group, kind = self._group, self._reader.find_kind(service)
        if kind is None:
            return bool(group.service) and group.service in self._reader.find_ids(service)
        return not group.service and kind == group.service_name

    def read_counts(self, service: str | ServiceView) -> _Column:
        """Return the number of the service's tasks on the node of each case."""
        if service is not self._counted:
            self._counts, self._counted = self.columns["count", _to_key(service)], service
        return self._counts

    def list_tasks(self, case: int) -> list[TaskView]:
        """Return the tasks on a case's node: its current tasks, then the additional tasks of the group."""
        self.columns["tasks"]
        at, level = self._places.item(case), self._levels.item(case)
        placed = self._placed.setdefault(at, [])
        while len(placed) < level:
            placed.append(self._reader.bind_next_task(self._group, self._reader.objects.nodes.all[at].id))
        return self._reader.list_tasks(at) + placed[:level]


def _number_distinct(values: _Column) -> tuple[Ints, int]:
    """Return each value's rank among the distinct values, and the count of those. Faster than `np.unique`."""
    if values.dtype.kind == "i" and values.min() >= 0 and values.max() < len(values):
        ranks = (np.bincount(values) > 0).cumsum()
        return (ranks - 1).take(values), ranks.item(-1)
    ordered = np.sort(values)
    distinct = ordered[np.concatenate(([True], ordered[1:] != ordered[:-1]))]
    return distinct.searchsorted(values), len(distinct)


class _Columns(dict[Any, _Column]):
    def __init__(self, compute: Callable[[Any], _Column]) -> None:
        self._compute = compute

    def __missing__(self, key: Any) -> _Column:
        found = self[key] = self._compute(key)
        return found


class _ServiceKey(str):
    """An exact dictionary key for a service. Service names and objects compare too loosely to be keys themselves."""

    service: str | ServiceView


def _to_key(service: str | ServiceView) -> _ServiceKey:
    is_bound = isinstance(service, ServiceName | ServiceView)
    key = _ServiceKey(f"{service.id} {service}" if is_bound else f"name: {service}")  # type: ignore[union-attr]
    key.service = service
    return key


class _Probe:
    """Proxy for the node, labels or tasks of one case. Any operation that it does not define aborts the call."""

    __slots__ = ("_case", "_cases")
    _stands_for = "node"

    def __init__(self, cases: NodeCases, case: int) -> None:
        self._cases, self._case = cases, case

    def _escape(self, *_: object) -> NoReturn:
        self._cases.escape(self._stands_for)

    def _read(self, member: str, argument: object) -> Any:
        if type(argument) is not str:
            self._cases.escape("node")
        return self._cases.columns[member, argument].item(self._case)


for _operator in SPECIAL_METHODS:
    setattr(_Probe, f"__{_operator}__", _Probe._escape)


class _TasksProbe(_Probe):
    __slots__ = ()
    _stands_for = "tasks"

    def __len__(self) -> int:
        length: int = self._cases.columns["length"].item(self._case)
        return length

    def __bool__(self) -> bool:
        return len(self) > 0


class _LabelsProbe(_Probe):
    __slots__ = ()
    _stands_for = "labels"

    def get(self, key: str, default: Any = None) -> Any:
        found = self._read("label", key)
        record_name("node label", key)
        return default if found is None else found

    def __contains__(self, key: str) -> bool:
        return self.get(key) is not None

    def __getitem__(self, key: str) -> str:
        if (found := self.get(key)) is None:
            raise KeyError(key)
        return str(found)


class _NodeProbe(_Probe):
    __slots__ = ()

    @property
    def tasks(self) -> Sequence[TaskView] | _TasksProbe:
        cases = self._cases
        return cases.list_tasks(self._case) if "tasks" in cases.whole else _TasksProbe(cases, self._case)

    @property
    def labels(self) -> Any:
        cases = self._cases
        return cases.columns["labels"].item(self._case) if "labels" in cases.whole else _LabelsProbe(cases, self._case)

    def label(self, key: str, default: str = "") -> Any:
        return _LabelsProbe(self._cases, self._case).get(key, default)

    def count(self, service: str | ServiceView) -> Any:
        if not isinstance(service, str | ServiceView):
            self._escape()
        return self._cases.read_counts(service).item(self._case)

    def total(self, resource: str) -> Any:
        return self._read("total", resource)

    def free(self, resource: str) -> Any:
        return self._read("free", resource)


def _to_property(member: str) -> property:
    return property(lambda probe: probe._cases.columns[member].item(probe._case))


for _member in ("cpus", "free_cpus", "memory_gib", "free_memory_gib", *LASTING_MEMBERS, *_VOLATILE_MEMBERS):
    setattr(_NodeProbe, _member, _to_property(_member))
