"""Node table: the nodes of a cluster as columns, with their devices and measured usage."""

import re
from abc import ABC, abstractmethod
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import Literal

import numpy as np

from swarmlab import api
from swarmlab.plugin.decisions import Counts, Flags, Floats, Ints, Texts, read_only
from swarmlab.plugin.groups import Group
from swarmlab.plugin.names import ServiceName, record_name
from swarmlab.plugin.objects import CORE, GIB, NodeView, ObjectReader, ServiceView

#: One whole device in thousandths: 1000.
WHOLE = 1000
#: Number of recent task failures at which a node is chosen last: 5, like `maxFailures` in SwarmKit's scheduler.
FAILURES = 5

_ANY_DEVICE = re.compile(r"(.+)_any")
_DEVICE = re.compile(r"(.+)_(0|[1-9][0-9]{0,2})")


def family_asked(kind: str) -> str:
    """Return the family of a reservation for any device: "gpu" for "gpu_any", "" for other kinds."""
    found = _ANY_DEVICE.fullmatch(kind)
    return found[1] if found else ""


def families(kinds: Iterable[str]) -> dict[str, tuple[str, ...]]:
    """Group device kinds by family: `["gpu_1", "gpu_0", "ssd"]` gives `{"gpu": ("gpu_0", "gpu_1")}`."""
    numbered: dict[str, dict[int, str]] = {}
    for kind in kinds:
        found = _DEVICE.fullmatch(kind)
        if found:
            numbered.setdefault(found[1], {})[int(found[2])] = kind
    return {name: tuple(numbered[name][number] for number in sorted(numbered[name])) for name in sorted(numbered)}


def split_device_request(amount: int) -> tuple[int, int]:
    """Return (number of devices, thousandths of each) for a reservation of `amount` thousandths.

    Less than 1000 is a share of one device. More is rounded up to whole devices.
    """
    return (1, amount) if amount < WHOLE else (-(-amount // WHOLE), WHOLE)


def room_of(free: Ints, amount: int, count: int) -> Ints:
    """Return how many tasks of `amount` thousandths fit on each node, at most `count`; `free` has a row per device."""
    width, depth = split_device_request(amount)
    if not len(free):
        return np.zeros(free.shape[1], np.int64)
    if width > 1:
        whole: Ints = (free >= depth).sum(axis=0) // width
        return np.minimum(whole, count)
    if count == 1:
        one: Ints = (free.max(axis=0) >= depth).astype(np.int64)
        return one
    shares: Ints = (np.maximum(free, 0) // depth).sum(axis=0)
    return np.minimum(shares, count)


def tightest(left: Sequence[int], width: int, depth: int) -> tuple[int, ...]:
    """Return the sorted rows of the devices that a task gets by default: the fullest ones on which it fits.

    `left` has the free thousandths of each device. The task needs `width` devices with `depth` thousandths each; see
    `split_device_request`. The first device wins a tie. If too few devices have enough left, the emptiest others are
    added.
    """
    if width == 1:
        ascending = sorted(left)
        first = bisect_left(ascending, depth)
        if first < len(ascending):
            return (left.index(ascending[first]),)
    order = sorted(range(len(left)), key=lambda row: (left[row] < depth, abs(left[row] - depth), row))
    return tuple(sorted(order[:width]))


class NodeTable(ABC):
    """The nodes, sorted by id, as columns of equal length. Arrays are shared and read-only: copy before you change one.

    The table contains all nodes, also those that are down or drained (`ready` is False). Free amounts subtract the
    reservations of all tasks from ASSIGNED to RUNNING, also of stopping ones, and may be negative.
    """

    #: Start of the error message for a misspelled attribute; see `summarize_exception`.
    __missing_member__ = "nodes has no column"

    @abstractmethod
    def __len__(self) -> int: ...

    @abstractmethod
    def __getitem__(self, index: int) -> NodeView: ...

    def __iter__(self) -> Iterator[NodeView]:
        return (self[index] for index in range(len(self)))

    def __repr__(self) -> str:
        names = ", ".join(self.hostnames[:8]) + (", ..." if len(self) > 8 else "")
        return f"<{len(self)} nodes: {names}; with columns such as cpu_free, memory_free, tasks and label(key)>"

    def to_list(self) -> list[NodeView]:
        """Return all nodes as `NodeView` objects. Since plugin API 1.2."""
        return list(self)

    @cached_property
    def _reader(self) -> TableReader:
        return TableReader(self)

    def _bind(self, node: NodeView, index: int) -> NodeView:
        """Attach a `NodeView` to this table, from which it then reads its resources and task counts. Return it."""
        vars(node).update(_reader=self._reader, _at=index)
        return node

    @property
    @abstractmethod
    def ids(self) -> Sequence[api.NodeId]:
        """Node ids, ascending."""

    @property
    @abstractmethod
    def hostnames(self) -> Sequence[str]:
        """Hostnames, in the order of `ids`."""

    @abstractmethod
    def index(self, node: str) -> int | None:
        """Return the index of the node with this id or host name in every column, or None."""

    @property
    @abstractmethod
    def cpu_total(self) -> Ints:
        """CPU capacity in nano-CPUs; 1e9 is one core."""

    @property
    @abstractmethod
    def cpu_free(self) -> Ints:
        """Unreserved nano-CPUs."""

    @property
    @abstractmethod
    def memory_total(self) -> Ints:
        """Memory capacity in bytes."""

    @property
    @abstractmethod
    def memory_free(self) -> Ints:
        """Unreserved memory in bytes."""

    @property
    @abstractmethod
    def tasks(self) -> Counts:
        """Number of active tasks, which excludes those that are stopping or being replaced by an update or a move."""

    @property
    def guests(self) -> Counts:
        """Number of active tasks, except those of global services and DaemonSets. Since plugin API 1.2.

        A node with at least one such guest is *in use*.
        """
        return self.tasks

    @property
    def unreserved(self) -> Counts:
        """Number of active tasks that reserve no memory. Since plugin API 1.3."""
        return np.where(self.memory_free == self.memory_total, self.tasks, np.int32(0))

    @property
    def asleep(self) -> Flags:
        """Whether a simulated node is powered off or booting. A move to it makes it `needed`. Since plugin API 1.2."""
        return np.zeros(len(self), np.bool_)

    @property
    @abstractmethod
    def ready(self) -> Flags:
        """Whether the node is schedulable, that is both ready and active."""

    @property
    @abstractmethod
    def suspect(self) -> Flags:
        """Whether the current leader lost contact with the node at least three times in the last ten minutes.

        It is the same in placement and in `rebalance`, and has no effect unless a plugin or strategy reads it.
        """

    @property
    def on_hold(self) -> Flags:
        """Whether the rebalancer refuses moves to the node because it is flapping. Always false during placement.

        A node is flapping from its third loss within five minutes until it has been ready for the setting `stable`.
        """
        return np.zeros(len(self), np.bool_)

    def _list_task_counts(self) -> Mapping[api.ServiceId, Mapping[int, int]]:
        """Return {service id: {node index: active tasks}} in one call. Any service may be missing from the result."""
        return {}

    @abstractmethod
    def tasks_of(self, service: str) -> Counts:
        """Return the active tasks of the service with this id or name on each node; zeros if there is none."""

    @abstractmethod
    def failures_of(self, group: Group) -> Counts:
        """Return the failed or rejected tasks of the group's service and spec version in the last five minutes."""

    @abstractmethod
    def label(self, key: str) -> Texts:
        """Return the value of `key` for each node; "" if the node has none.

        Keys are those of constraints: `node.id`, `node.hostname`, `node.ip`, `node.role`, `node.platform.os`,
        `node.platform.arch`, `node.labels.<name>`, `engine.labels.<name>`. Any other key is the name of a label.
        """

    @abstractmethod
    def domain(self, key: str) -> tuple[Counts, tuple[str, ...]]:
        """Return the topology domains of `key` as a pair: an index for each node, and the sorted label values."""

    @property
    @abstractmethod
    def generic_kinds(self) -> tuple[str, ...]:
        """Kinds of generic resources that at least one node reports, ascending."""

    @abstractmethod
    def generic_total(self, kind: str) -> Ints:
        """Return the units of that kind that each node reports."""

    @abstractmethod
    def generic_free(self, kind: str) -> Ints:
        """Return the units of that kind that are not reserved."""

    @property
    def device_families(self) -> Mapping[str, tuple[str, ...]]:
        """{family: kinds of its devices, by number}, sorted by family: {"gpu": ("gpu_0", "gpu_1")}."""
        return families(self.generic_kinds)

    def devices_total(self, family: str) -> Ints:
        """Return the reported thousandths of each device: a row for each kind of the family, a column for each node."""
        return self._rows(family, self.generic_total)

    def devices_free(self, family: str) -> Ints:
        """Return the free thousandths of each device: a row for each kind of the family, a column for each node."""
        return self._rows(family, self.generic_free)

    def family_total(self, family: str) -> Ints:
        """Return the reported thousandths of each node, summed over the devices of the family."""
        found: Ints = self.devices_total(family).sum(axis=0)
        return read_only(found)

    def family_free(self, family: str) -> Ints:
        """Return the free thousandths of each node, summed over the devices of the family."""
        found: Ints = self.devices_free(family).sum(axis=0)
        return read_only(found)

    def _rows(self, family: str, column: Callable[[str], Ints]) -> Ints:
        record_name("resource", family)
        rows = [column(kind) for kind in self.device_families.get(family, ())]
        return read_only(np.stack(rows) if rows else np.zeros((0, len(self)), np.int64))

    def reserved_share(self, kind: str) -> Floats:
        """Return the reserved share of a resource, from 0.0 (empty) to 1.0 (full).

        `kind` is `"cpu"`, `"memory"`, a generic resource, or a device family such as `"gpu"`. A node without the
        resource counts as full.
        """
        return self.usage(kind)

    @abstractmethod
    def usage(self, kind: str) -> Floats:
        """Return `reserved_share(kind)`, under its older name. For measured usage, call `view.usage()`."""

    @property
    def mark(self) -> object:
        """Token that identifies the current state, for a later `changed_since`. Provisional."""
        return None

    def changed_since(self, mark: object) -> Ints | None:  # noqa: ARG002
        """Return the nodes whose tasks changed since `mark`, or `None` if that is unknown. Provisional.

        If you cache a value per node, store `nodes.mark` with it, and recompute only these nodes. The mark must come
        from this branch or its parent.
        """
        return None


class TableReader(ObjectReader):
    """Supplies the attributes of `NodeView` objects from a `NodeTable`.

    Columns are cached as lists, since indexing a list is faster than indexing an array.
    """

    def __init__(self, table: NodeTable) -> None:
        self.table = table
        self._counts: dict[object, list[int]] = {}
        self._units: dict[tuple[str, bool], Ints | Floats] = {}
        self._counted, self._column = object(), list[int]()

    @cached_property
    def cpus(self) -> list[float]:
        return _to_units(self.table.cpu_total, CORE)

    @cached_property
    def free_cpus(self) -> list[float]:
        return _to_units(self.table.cpu_free, CORE)

    @cached_property
    def memory_gib(self) -> list[float]:
        return _to_units(self.table.memory_total, GIB)

    @cached_property
    def free_memory_gib(self) -> list[float]:
        return _to_units(self.table.memory_free, GIB)

    def find_ids(self, service: str | ServiceView) -> Sequence[api.ServiceId]:
        """Return the service ids to pass to `NodeTable.tasks_of` for a service or its name."""
        if not isinstance(service, str | ServiceView):
            raise TypeError(f'got {service!r:.60}, wanted a service, such as task.service or "web"')
        return (service.id if isinstance(service, ServiceName | ServiceView) else api.ServiceId(service),)

    def count(self, at: int, service: str | ServiceView) -> int:
        if service is not self._counted:  # Cache the last column: a score usually counts one service on every node.
            key = getattr(service, "id", service) or (service,)  # A task kind has no id, so its name is the key.
            if key not in self._counts:
                self._counts[key] = self.count_all(service).tolist()
            self._counted, self._column = service, self._counts[key]
        return self._column[at]

    def count_all(self, service: str | ServiceView) -> Counts:
        """Return the number of active tasks of the service on each node."""
        return sum(map(self.table.tasks_of, self.find_ids(service)), np.zeros(len(self.table), np.int32))

    def count_total(self, at: int, kind: str) -> float:
        return self.read_units(kind, is_free=False).item(at)

    def count_free(self, at: int, kind: str) -> float:
        return self.read_units(kind, is_free=True).item(at)

    def read_units(self, kind: str, *, is_free: bool) -> Ints | Floats:
        """Return each node's free or total amount of a generic resource, or its devices of a family."""
        if (key := (kind, is_free)) not in self._units:
            table = self.table
            if kind in table.device_families:
                self._units[key] = (table.family_free(kind) if is_free else table.family_total(kind)) / WHOLE
            else:
                self._units[key] = table.generic_free(kind) if is_free else table.generic_total(kind)
        return self._units[key]


def _to_units(column: Ints, unit: int) -> list[float]:
    amounts: list[float] = (column / unit).tolist()
    return amounts


#: Default time window of measured usage: five minutes.
WINDOW = api.Duration(5 * api.MINUTE)
#: Default percentile of measured usage: 0.95.
PERCENTILE = 0.95
#: A node's usage is stale if its newest sample is older than this number of sampling intervals.
MAX_SAMPLE_AGE_INTERVALS = 3
#: Utilization at which plans treat a node as overloaded: 0.95, because tasks never receive a node's full capacity.
OVERLOADED = 0.95
#: Where samples come from: `swarmlab_usage`, a simulated workload, swarmlab's workers, or nowhere.
UsageSource = Literal["plugin", "workload", "workers", ""]


class Sample(api.Value, frozen=True, kw_only=True):
    """Usage of one node, or of one task of a service, at one instant."""

    #: Time of the measurement.
    at: api.Instant
    #: Id or hostname; empty in a sample of a service.
    node: str = ""
    #: Name of the service, if the amounts are those of one of its tasks; empty in a sample of a node.
    service: str = ""
    #: CPU usage in nano-CPUs.
    nano_cpus: int = 0
    #: Memory usage in bytes.
    memory_bytes: int = 0


class Samples(api.Value, frozen=True, kw_only=True):
    """Samples of the last minutes from one source."""

    #: The `Sample` objects.
    samples: tuple[Sample, ...] = ()
    #: Time between two samples of a node.
    interval: api.Duration


class Usage(api.Value, frozen=True, eq=False, kw_only=True):
    """Measured usage of each node, and the expected usage of one task of a group."""

    #: CPU usage of each node. Without a recent sample, it is the node's reservations, plus the average usage for each
    #: task that reserves nothing.
    nano_cpus: Ints
    #: Memory usage of each node, computed like `nano_cpus`.
    memory_bytes: Ints
    #: Whether the node has a recent sample.
    known: Flags
    #: Expected CPU usage of one task of the group.
    need_nano_cpus: int
    #: Expected memory usage of one task of the group.
    need_memory_bytes: int


class TaskUsage(api.Value, frozen=True):
    """Usage of one task: a percentile of its samples, which include those from before it moved."""

    #: CPU usage in nano-CPUs.
    nano_cpus: int
    #: Memory usage in bytes.
    memory_bytes: int
    #: Number of samples. With 0, the amounts are estimated as for a new task.
    samples: int = 0
