"""Measured usage as the source of the nodes' loads.

Usage changes all the time, so equal shares are not worth their moves. A node costs nothing between *cold* and *hot*:

* It is cold if its tasks, their CPU and their memory are all more than the slack below its target.
* It is hot if its share of a resource is more than the slack above its target, or half of that and above `WARM`.
* From `NEARLY_FULL` on, the cost rises so steeply that it outweighs all other terms.

The *target* is the cluster's mean, unless moves cannot reach that; see `ReachableLoad`.
"""

import copy
from collections.abc import Collection, Sequence
from functools import cached_property
from typing import Self

import numpy as np

from swarmlab.plugin import (
    OVERLOADED,
    PERCENTILE,
    WINDOW,
    ClusterView,
    Duration,
    Flags,
    Floats,
    Group,
    Ints,
    NodeTargets,
    ReachableLoad,
    RunningProblem,
    ServiceId,
    TaskView,
)

from .node_load import TIE_DIVISOR, NodeLoadModel

#: Usage is the median of the last SAMPLES samples, or of `WINDOW` if that is longer, so that a spike moves no tasks.
SAMPLES, MEDIAN = 12, 0.5
#: A task with fewer samples adds no load to its node. Otherwise a program that is busy at startup would move again.
MIN_SAMPLES = 3
#: Utilization thresholds above which a node's cost rises faster. Without them, the slack of a busy cluster would hide
#: an overload.
WARM, NEARLY_FULL = 0.7, 0.9
#: Cost weights for utilization beyond the slack, above `WARM`, and above `NEARLY_FULL`. With equal weights, even
#: spreading could win over ending an overload.
HOT_WEIGHT, WARM_WEIGHT, FULL_WEIGHT = 0.5, 0.5, 100.0
#: Hysteresis: load that arrives on a node counts 25 % extra, at most 3 % of the node, so that noise moves nothing back.
CAUTION, MAX_CAUTION = 0.25, 0.03
#: Lower limit of the fair utilization that a node is compared with to decide whether it is cold (underused). Without
#: it, tiny differences in an idle cluster would make nodes cold.
MIN_FAIR_SHARE = 0.1
#: If a refilled node stays below STARVED of its fair usage, the search aims for FED. Otherwise the node might get only
#: idle tasks.
STARVED, FED = 0.6, 0.7
RESOURCES = ("CPU", "memory")


class MeasuredRoom:
    """The free capacity of the nodes by measured usage. Arrays have a row for CPU and a row for memory.

    Args:
        view: The cluster after the moves of misplaced tasks.
        has_cpu: Whether CPU and memory usage both count. Otherwise only the memory that a plugin measures counts.
    """

    def __init__(self, view: ClusterView, *, has_cpu: bool) -> None:
        self.view, nodes = view, view.nodes
        samples = (MEDIAN, Duration(max(WINDOW, SAMPLES * view.usage_interval))) if has_cpu else (PERCENTILE, WINDOW)
        usage, self._tasks = view.usage(None, *samples), view.task_usage(*samples)
        self.used: Floats = np.array([usage.nano_cpus, usage.memory_bytes], np.float64)
        #: The capacity of each node. A node that reports no capacity counts as infinitely large.
        self.total: Floats = np.array([nodes.cpu_total * has_cpu, nodes.memory_total], np.float64)
        self.total[self.total <= 0] = 1e30
        #: The capacity that moves for service spread may still use. With `has_cpu` it ends at `WARM`, and above that
        #: the load cost decides. It restricts nothing while there are no samples.
        self._room = (WARM if has_cpu else 1.0) * self.total - self.used
        self.has_samples = view.usage_source == "plugin" and bool(usage.known.any())
        self.has_samples = self.has_samples or any(each.samples for each in self._tasks.values())
        #: Minimum samples for a task to count as measured. It is 0 for a plugin, which may measure only nodes.
        self._fewest = 0 if self.has_samples and view.usage_source == "plugin" else MIN_SAMPLES
        self._claims: dict[ServiceId, Floats] = {}

    def size_of(self, task: TaskView) -> tuple[int, int]:
        """Return the task's measured or estimated usage as (nano-CPUs, bytes)."""
        return self._tasks[task.id].nano_cpus, self._tasks[task.id].memory_bytes

    def is_measured(self, task: TaskView) -> bool:
        """Return whether the task has enough samples."""
        return self._tasks[task.id].samples >= self._fewest

    def read_sizes(self, tasks: Sequence[TaskView]) -> tuple[Floats, Flags]:
        """Return the tasks' usage as [CPU or memory, task], and a mask of the tasks that have enough samples."""
        found = [self._tasks[task.id] for task in tasks]
        sizes = np.array([[each.nano_cpus for each in found], [each.memory_bytes for each in found]], np.float64)
        return sizes, np.array([each.samples for each in found]) >= self._fewest

    def claim(self, service: ServiceId, change: Ints) -> None:
        """Reserve capacity on the targets of a service's planned moves, replacing the service's earlier reservation."""
        self._room += self._claims.get(service, 0.0)
        self._claims[service] = np.outer(self._find_largest(service), np.maximum(change, 0))
        self._room -= self._claims[service]

    def restrict(self, problem: RunningProblem, start: Ints) -> None:
        """Add measured free capacity as a constraint to a search problem, whose tasks began at `start`.

        Each task is assumed to use as much as the busiest task of its service.
        """
        if self.has_samples:
            need = np.array([self._find_largest(group.service) for group in problem.groups]).T
            own = sum(self._claims.get(group.service, 0.0) for group in problem.groups)
            problem.add_resources(need, np.maximum(self._room + own, 0) + need @ start.T)

    def _find_largest(self, service: ServiceId) -> Floats:
        largest: Floats = np.array([(0, 0), *map(self.size_of, self.view.tasks_of(service))], np.float64).max(axis=0)
        return largest


class MeasuredLoad(NodeLoadModel):
    """Node loads by measured usage. `amounts` has rows for CPU, memory, and the task count without global services.

    Args:
        room: The source of the samples.
        usable: Nodes that count.
        slack: Allowed distance from the target.
        sizes: Node sizes. Each node's task count should be proportional to its size.
    """

    def __init__(self, room: MeasuredRoom, usable: Flags, slack: float, sizes: Floats) -> None:
        self.room, view = room, room.view
        bound = {service.id for service in view.services.values() if service.is_node_bound}
        places = {node: at for at, node in enumerate(view.nodes.ids)}
        tasks = [task for task in view.all_tasks() if task.node_id in places]
        nodes = np.array([places[task.node_id] for task in tasks], np.int64)
        needs, is_sure = room.read_sizes(tasks)
        is_sure &= np.array([task.active for task in tasks], np.bool_)
        is_guest = is_sure & np.array([task.service not in bound for task in tasks], np.bool_)
        used = room.used - [np.bincount(nodes, row * ~is_sure, len(usable)) for row in needs]
        own = np.array([np.bincount(nodes, row * is_guest, len(usable)) for row in needs])
        measured = np.bincount(nodes, is_guest, len(usable)) > 0
        #: Nodes whose tasks have no samples although other nodes have samples. They may be busy, so no load moves
        #: there.
        self.is_unknown: Flags = (view.nodes.guests > 0) & ~measured & room.has_samples
        self._start, self._total, self._slack = used.clip(0), room.total, slack
        #: The baseline usage of each node: that of global services, and any usage that no measured task explains.
        self._idle = np.vstack((self._start - own, np.zeros(len(usable))))
        #: The quantities that get targets, by row: total CPU and memory usage, CPU and memory usage without global
        #: services, and the task count.
        self._held = np.vstack((self._start, own, view.nodes.guests))
        self._sizes = np.vstack((self._total, self._total, sizes))
        self._tasks, self._places, self._needs = tasks, nodes, needs * is_guest
        self._aim_at(NodeTargets.of_mean(self._held, self._sizes * usable), usable)

    def _aim_at(self, targets: NodeTargets, usable: Flags) -> None:
        self._targets = targets.levels[:2]
        least = [[MIN_FAIR_SHARE], [MIN_FAIR_SHARE], [1 / max(1.0, self._sizes[-1, usable].sum())]]
        #: Each node's fair amount of CPU usage, memory usage and tasks, without global services.
        self._fair = np.maximum(targets.levels[2:], least) * self._sizes[2:]
        super().__init__(usable, np.vstack((self._start, self._held[-1])))

    def within_reach(self, reach: ReachableLoad, staying: Collection[ServiceId]) -> Self:
        """Return a copy whose targets are the loads that moves can reach, instead of the cluster's means."""
        needs = np.vstack((self._needs, self._needs, np.ones(len(self._tasks))))
        columns: dict[ServiceId, list[int]] = {}
        for at, task in enumerate(self._tasks):
            if task.active and task.service not in staying:
                columns.setdefault(task.service, []).append(at)

        def read_tasks(group: Group, _: Ints) -> tuple[Ints, Floats] | None:
            own = columns.get(group.service)
            return (self._places[own], needs[:, own]) if own else None

        load = copy.copy(self)
        load._aim_at(reach.find_targets(self._held, self._sizes, read_tasks), self.usable)
        return load

    def shares(self, amounts: Floats) -> Floats:
        """Return [CPU or memory, node]: the utilization that `amounts` represents."""
        return amounts[:2] / self._total

    def find_starved(self, amounts: Floats) -> Flags:
        """Return a mask of the initially cold nodes whose usage with `amounts` is still below `STARVED` of fair."""
        is_busy = (self._fair[:2] > MIN_FAIR_SHARE * self._total).any(axis=0)
        lacks = self.measure_lack(np.arange(len(self.usable)), amounts) > FED - STARVED
        found: Flags = is_busy & lacks & (self.heights(self.amounts) < -self._slack)
        return found

    def measure_lack(self, nodes: Ints, amounts: Floats) -> Floats:
        """Return how far each node's usage is below `FED` of its fair usage, as a fraction of the fair usage."""
        fill = (amounts - self._idle.take(nodes, axis=1)) / self._fair.take(nodes, axis=1)
        lack: Floats = np.maximum(FED - fill[:2].max(axis=0), 0.0)
        return lack

    def may_gain(self, price: float) -> bool:
        """Return whether any move could gain more than `price`. A move gains at most the cost of its two nodes."""
        costs = self.measure(np.arange(len(self.usable)), self.amounts, price / TIE_DIVISOR)
        return bool(np.sort(costs)[-2:].sum() > price)

    def find_sources(self, least: float) -> Flags:
        """Return a mask of the nodes whose tasks are candidates to move: the nodes that cost more than `least`.

        If one of those is cold or overloaded, return all usable nodes, since the remedy may involve any task.
        """
        costly: Flags = self._excess > least
        is_urgent = (self.heights(self.amounts) < -self._slack) | (self.shares(self.amounts) > OVERLOADED).any(axis=0)
        return self.usable if (costly & is_urgent).any() else costly

    def heights(self, amounts: Floats) -> Floats:
        fill: Floats = ((amounts - self._idle) / self._fair).max(axis=0)
        return (fill - 1) * self.usable

    def measure(self, nodes: Ints, amounts: Floats, within: float = 0.0) -> Floats:
        total, start, idle, fair = (
            each.take(nodes, axis=1) for each in (self._total, self._start, self._idle, self._fair)
        )
        fill = ((amounts - idle) / fair).max(axis=0)
        shares = amounts[:2] / total + (CAUTION * (amounts[:2] - start) / total).clip(0, MAX_CAUTION)
        hot = measure_heat(shares, self._targets.take(nodes, axis=1), self._slack)
        found: Floats = np.maximum(1 - self._slack - fill, 0) ** 2 + hot + within * np.minimum(fill, 5) ** 2
        return found * self.usable[nodes]

    def need(self, group: Group, task: TaskView | None = None) -> Floats:
        """Return the load (nano-CPUs, bytes, 1 task) of `task`; without a task, the mean over the group's tasks."""
        tasks = (task,) if task else self.room.view.tasks_of(group.service)
        sizes = [(0, 0), *(self.room.size_of(each) for each in tasks if self.room.is_measured(each))]
        return np.array([*np.sum(sizes, axis=0) / max(1, len(tasks)), 1.0])

    def describe(self, source: int, target: int) -> str:
        """Return a text that compares both nodes in the source's hottest resource; empty if the source is not hot."""
        shares, names = (self._start[:, [source, target]] / self._total[:, [source, target]]), self._names
        excess = shares[:, 0] - np.minimum(self._targets[:, source] + self._slack, WARM)
        (high, low), resource = (100 * shares[excess.argmax()]).round(), RESOURCES[excess.argmax()]
        return (
            f"{names[source]} uses {high:g} % of its {resource}, {names[target]} {low:g} %"
            if excess.max() > 0 and high > low
            else ""
        )

    @cached_property
    def _names(self) -> Sequence[str]:
        return self.room.view.nodes.hostnames


def measure_heat(shares: Floats, means: Floats, slack: float) -> Floats:
    """Return each node's cost for high utilization. `shares` and `means` have rows for CPU and memory."""
    bends = (
        (HOT_WEIGHT, means + slack),
        (WARM_WEIGHT, np.maximum(WARM, means + slack / 2)),
        (FULL_WEIGHT, NEARLY_FULL),
    )
    heat: Floats = np.sum([weight * (np.maximum(shares - bend, 0) ** 2).sum(axis=0) for weight, bend in bends], axis=0)
    return heat


def describe_cost(slack: float) -> str:
    """Return the formula of a node's cost under measured usage, as text."""
    bends = (
        (HOT_WEIGHT, f"mean - {slack:g}"),
        (WARM_WEIGHT, f"max({WARM}, mean + {slack / 2:g})"),
        (FULL_WEIGHT, NEARLY_FULL),
    )
    hot = " + ".join(f"{weight:g} x max(0, share - {bend})^2" for weight, bend in bends)
    return f"max(0, 1 - {slack:g} - fill / mean)^2 + sum over cpu and memory of ({hot})"
