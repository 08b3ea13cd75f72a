"""Base class of the strategies that keep shared devices usable for the typical tasks of a cluster."""

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from typing import ClassVar, NamedTuple

import numpy as np

from swarmlab.plugin import (
    WHOLE,
    ClusterView,
    Flags,
    Group,
    Ints,
    InvalidSpec,
    NodeId,
    Placement,
    Plan,
    PluginError,
    ServiceId,
    Strategy,
    Term,
    affinity_labels,
    parse_term,
    place_in_turn,
    split_device_request,
    spread_over,
)

#: Bytes in a MiB, the unit of memory in the parameter `typical`.
MIB = 1 << 20


class TypicalTask(NamedTuple):
    """The resource requests and constraints of a typical task."""

    nano_cpus: int
    #: The device request, in thousandths of a device.
    amount: int
    #: Node constraints, as `ClusterView.node_conditions` returns them. The task's node must meet all of them.
    constraints: tuple[str, ...] = ()

    @property
    def memory_bytes(self) -> int:
        return 0


class SizedTask(NamedTuple):
    """A `TypicalTask` plus its memory request, for strategies that consider memory."""

    nano_cpus: int
    amount: int
    constraints: tuple[str, ...]
    memory_bytes: int


#: A placeholder task that requests no resources.
NO_TASK = TypicalTask(0, 0)
#: {typical task: weight}
Weights = Mapping[TypicalTask | SizedTask, float]


class TypicalTaskStrategy(Strategy, ABC):
    """Places tasks one by one on the best-scoring node and device, and keeps the typical tasks up to date.

    The typical tasks model the future workload. They are a parameter, or else the running tasks of all services and the
    pending tasks. A subclass defines `score`, `_on_typical` and `_choose_device`. Its `score` must call `_prepare`
    first.
    """

    #: Whether tasks that differ only in their memory request count as different typical tasks.
    counts_memory: ClassVar[bool] = False

    def __init__(self, family: str, typical: str) -> None:
        self._family = family
        self._typical_parameter = (
            parse_typical_tasks(typical, self.name, with_memory=self.counts_memory) if typical.strip() else None
        )
        self._weights: Weights = {}
        self._batched: tuple[Group, ...] = ()
        #: The cluster version and the node ids for which the typical tasks were last checked.
        self._version = -1
        self._ids: Sequence[NodeId] = ()
        #: [set of constraints, node]: whether the node meets the set.
        self._met = np.ones((0, 0), np.bool_)
        #: Cache for the running services: {(service id, spec version): the requests of one task}.
        self._requests: dict[tuple[ServiceId, int], TypicalTask | SizedTask] = {}

    def place(self, groups: Sequence[Group], view: ClusterView) -> Plan:
        """Return a plan that places the tasks one by one, and chooses a device for each fractional request."""
        batched = view.batched_groups
        if not batched or batched is not self._batched:
            # Update the typical tasks once per scheduling round, not for each of its batches.
            self._update_typical(self._weights_of(batched or groups, view), view)
        self._batched = batched
        return place_in_turn(groups, view, self._place_group)

    @abstractmethod
    def _on_typical(self, weights: Weights, constraints: Sequence[tuple[str, ...]], met: Flags) -> None:
        """Handle a change of the typical tasks. `met` is [set in `constraints`, node]: whether the node meets it."""

    @abstractmethod
    def _choose_device(self, group: Group, view: ClusterView, node: int) -> int:
        """Return the index of the device for a fractional request, on a node where the task fits."""

    def _prepare(self, group: Group, view: ClusterView) -> None:
        """Refresh the tables for the view's nodes. Reuse the typical tasks of the latest plan, if there was one."""
        self._update_typical(self._weights or self._weights_of([group], view), view)

    def _place_group(self, group: Group, view: ClusterView) -> Placement | None:
        nodes = view.nodes
        capacity = view.capacity(group)
        if not capacity.any():
            return None
        devices: dict[int, list[tuple[int, ...]]] = {}
        shared = split_device_request(group.reservation.devices.get(self._family, 0))[1] not in (0, WHOLE)

        def leaf(inside: Ints, count: int) -> Ints:
            nonlocal view
            counts = np.zeros(len(nodes), np.int64)
            for number in range(count):
                left = np.where(counts[inside] < capacity[inside], view.scores(group)[inside], -np.inf)
                best = int(inside[np.argmax(left)])
                if left.max() == -np.inf:
                    break
                taken = (self._choose_device(group, view, best),) if shared else ()
                devices.setdefault(best, []).append(taken)
                counts[best] += 1
                if number + 1 < count:
                    one = np.zeros(len(nodes), np.int64)
                    one[best] = 1
                    view = view.after(Placement.of(group.id, one, {self._family: (taken,)} if shared else {}))
            return counts[inside]

        if group.preferences:
            own = nodes.tasks_of(group.service)
            counts = spread_over(group.preferences, nodes, own, capacity, group.count, leaf)
        else:
            counts = leaf(np.arange(len(nodes), dtype=np.int64), group.count)
        chosen = tuple(taken for node in np.flatnonzero(counts).tolist() for taken in devices[node])
        return Placement.of(group.id, counts, {self._family: chosen} if shared else {})

    def _update_typical(self, weights: Weights, view: ClusterView) -> None:
        """Call `_on_typical` if the typical tasks have changed, or the set of nodes on which they may run."""
        ids = view.nodes.ids
        same = weights is self._weights or weights == self._weights
        if same and view.version == self._version and ids is self._ids:
            return
        self._version, self._ids = view.version, ids
        constraints = sorted({task.constraints for task in weights if task.amount} | {()})
        met = np.array([_nodes_with(each, view) for each in constraints])
        if same and np.array_equal(met, self._met):
            return
        self._weights, self._met = weights, met
        self._on_typical(weights, constraints, met)

    def _weights_of(self, groups: Sequence[Group], view: ClusterView) -> Weights:
        """Return {typical task: weight}: the parameter `typical`, or else the counts of running and pending tasks."""
        if self._typical_parameter is not None:
            return self._typical_parameter
        found: dict[TypicalTask | SizedTask, float] = {}
        for group in groups:
            task = self._task_of(group, view)
            found[task] = found.get(task, 0.0) + group.count
        requests: dict[tuple[ServiceId, int], TypicalTask | SizedTask] = {}
        for service in view.services.values():
            tasks = int(view.nodes.tasks_of(service.id).sum())
            if tasks:
                spec = (service.id, service.spec_version)
                task = requests[spec] = self._requests.get(spec) or self._task_of(view.group_of(service.id), view)
                found[task] = found.get(task, 0.0) + tasks
        self._requests = requests
        return found or {NO_TASK: 1.0}

    def _task_of(self, group: Group, view: ClusterView) -> TypicalTask | SizedTask:
        wanted = group.reservation
        amount = wanted.devices.get(self._family, 0)
        # Drop the constraints of a task without devices: it can use no device on any node.
        task = TypicalTask(wanted.nano_cpus, amount, view.node_conditions(group) if amount else ())
        return SizedTask(*task, wanted.memory_bytes) if self.counts_memory else task


def find_patterns(met: Flags) -> tuple[Flags, Ints]:
    """Return the distinct columns of `met` ([set of constraints, node]), and the index of each node's column."""
    packed = np.ascontiguousarray(np.packbits(met, axis=0).T)
    _, first, kinds = np.unique(packed.view(f"V{packed.shape[1]}").ravel(), return_index=True, return_inverse=True)
    return met[:, first], kinds


def _nodes_with(constraints: tuple[str, ...], view: ClusterView) -> Flags:
    """Return a mask of the nodes that meet all constraints."""
    found = np.ones(len(view.nodes), np.bool_)
    for constraint in constraints:
        found &= view.holds(Term(node=constraint, avoid=False))
    return found


def parse_typical_tasks(text: str, strategy: str = "fgd", *, with_memory: bool = False) -> Weights:
    """Return the typical tasks that "CPUS/THOUSANDTHS/MIB & CONSTRAINT = WEIGHT, ..." describes.

    "/MIB" may be left out. It is refused unless `with_memory` is set.
    """
    form = "CPUS/THOUSANDTHS[/MIB]=WEIGHT" if with_memory else "CPUS/THOUSANDTHS=WEIGHT"
    found: dict[TypicalTask | SizedTask, float] = {}
    for entry in filter(None, map(str.strip, text.split(","))):
        request, _, weight = entry.rpartition("=")
        needs, *constraints = request.split("&")
        cpus, _, amount = needs.partition("/")
        amount, memory = amount.split("/", 1) if with_memory and "/" in amount else (amount, "0")
        try:
            numbers = round(float(cpus) * 1e9), int(amount), round(float(memory) * MIB)
            value = float(weight)
        except ValueError, OverflowError:
            numbers, value = (-1, -1, -1), -1.0
        if not (0 <= min(numbers) <= max(numbers) < 2**63 and 0 < value < float("inf")):
            raise PluginError(strategy, "", f"typical has {entry!r}, wanted {form}, such as 3.5/460=12")
        task = TypicalTask(*numbers[:2], tuple(_parse_constraint(each, strategy) for each in constraints))
        key = SizedTask(*task, numbers[2]) if with_memory else task
        found[key] = found.get(key, 0.0) + value
    if not found:
        raise PluginError(strategy, "", f"typical is {text!r}, wanted {form}, separated by commas")
    return found


def _parse_constraint(text: str, strategy: str) -> str:
    try:
        found = parse_term(text)
        affinity_labels([text], {})  # Raises for an invalid constraint, which all nodes would otherwise meet.
    except InvalidSpec as error:
        raise PluginError(strategy, "", f"typical: {error}") from error
    if not found.node or found.otherwise:
        raise PluginError(
            strategy, "", f"typical has {text.strip()!r}, wanted a constraint, such as node.labels.gpu==T4"
        )
    return found.node
