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

#: Usage is the median of so many samples, or of `WINDOW` if that has more. Otherwise a short spike would move tasks.
SAMPLES, MEDIAN = 12, 0.5
#: A task with fewer samples makes no node hot. Otherwise a program that is busy while it starts would move again.
FEWEST_SAMPLES = 3
#: Shares of a node from which it costs more. Without them, the slack of a busy cluster would hide an overload.
WARM, NEARLY_FULL = 0.7, 0.9
#: Weights beyond the slack, above `WARM`, and above `NEARLY_FULL`. With equal ones, spreading could keep an overload.
HOT_WEIGHT, WARM_WEIGHT, FULL_WEIGHT = 0.5, 0.5, 100.0
#: What arrives on a node counts a quarter more, up to 3 % of the node, so that noise moves nothing back.
CAUTION, MAX_CAUTION = 0.25, 0.03
#: Least fair share of a resource. Without it, tiny differences in an idle cluster would make nodes cold.
QUIET = 0.1
#: A refilled node below the first part of its fair usage should get the second. Otherwise it may get only idle tasks.
STARVED, FED = 0.6, 0.7
RESOURCES = ("CPU", "memory")


class MeasuredRoom:
    """What the nodes have left of measured CPU and memory. Arrays have a row for each of the two.

    Args:
        view: The cluster after the moves of misplaced tasks.
        has_cpu: Whether all usage counts. Otherwise it is only the memory that `MemoryLoad` has from a plugin.
    """

    def __init__(self, view: ClusterView, *, has_cpu: bool) -> None:
        self.view, nodes = view, view.nodes
        samples = (MEDIAN, Duration(max(WINDOW, SAMPLES * view.usage_interval))) if has_cpu else (PERCENTILE, WINDOW)
        usage, self._tasks = view.usage(None, *samples), view.task_usage(*samples)
        self.used: Floats = np.array([usage.nano_cpus, usage.memory_bytes], np.float64)
        #: A node that reports no size is never full.
        self.total: Floats = np.array([nodes.cpu_total * has_cpu, nodes.memory_total], np.float64)
        self.total[self.total <= 0] = 1e30
        #: Beyond it, the cost decides about leveling, if it has the usage. Estimates alone hold nothing back.
        self._room = (WARM if has_cpu else 1.0) * self.total - self.used
        self.has_samples = view.usage_source == "plugin" and bool(usage.known.any())
        self.has_samples = self.has_samples or any(each.samples for each in self._tasks.values())
        #: Samples that a task needs. A plugin measures nodes, and may have none of tasks.
        self._fewest = 0 if self.has_samples and view.usage_source == "plugin" else FEWEST_SAMPLES
        self._claims: dict[ServiceId, Floats] = {}

    def size_of(self, task: TaskView) -> tuple[int, int]:
        """Return the usage of the task, or an estimate of it."""
        return self._tasks[task.id].nano_cpus, self._tasks[task.id].memory_bytes

    def is_measured(self, task: TaskView) -> bool:
        """Return whether the task has enough samples."""
        return self._tasks[task.id].samples >= self._fewest

    def read_sizes(self, tasks: Sequence[TaskView]) -> tuple[Floats, Flags]:
        """Return `size_of` and `is_measured` of many tasks."""
        found = [self._tasks[task.id] for task in tasks]
        sizes = np.array([[each.nano_cpus for each in found], [each.memory_bytes for each in found]], np.float64)
        return sizes, np.array([each.samples for each in found]) >= self._fewest

    def claim(self, service: ServiceId, change: Ints) -> None:
        """Take the room for all planned moves of a service, in place of its earlier ones."""
        self._room += self._claims.get(service, 0.0)
        self._claims[service] = np.outer(self._find_largest(service), np.maximum(change, 0))
        self._room -= self._claims[service]

    def restrict(self, problem: RunningProblem, start: Ints) -> None:
        """Add the room to a problem whose tasks were at `start`. Each counts as the busiest one of its service."""
        if self.has_samples:
            need = np.array([self._find_largest(group.service) for group in problem.groups]).T
            own = sum(self._claims.get(group.service, 0.0) for group in problem.groups)
            problem.add_resources(need, np.maximum(self._room + own, 0) + need @ start.T)

    def _find_largest(self, service: ServiceId) -> Floats:
        largest: Floats = np.array([(0, 0), *map(self.size_of, self.view.tasks_of(service))], np.float64).max(axis=0)
        return largest


class MeasuredLoad(NodeLoadModel):
    """Loads by measured usage. `amounts` has rows for CPU, memory, and the tasks that keep the node in use.

    Args:
        room: The source of the samples.
        usable: Nodes that count.
        slack: Allowed distance from the target.
        sizes: Each node should have tasks in proportion to these.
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
        #: Nodes whose tasks have no samples, although others have. They may be busy, so they take no load.
        self.is_unknown: Flags = (view.nodes.guests > 0) & ~measured & room.has_samples
        self._start, self._total, self._slack = used.clip(0), room.total, slack
        #: What no guest causes.
        self._idle = np.vstack((self._start - own, np.zeros(len(usable))))
        #: The rows that have targets: all usage, that of the guests, and their number.
        self._held = np.vstack((self._start, own, view.nodes.guests))
        self._sizes = np.vstack((self._total, self._total, sizes))
        self._tasks, self._places, self._needs = tasks, nodes, needs * is_guest
        self._aim_at(NodeTargets.of_mean(self._held, self._sizes * usable), usable)

    def _aim_at(self, targets: NodeTargets, usable: Flags) -> None:
        self._targets = targets.levels[:2]
        least = [[QUIET], [QUIET], [1 / max(1.0, self._sizes[-1, usable].sum())]]
        #: The node's part of what the guests cause.
        self._fair = np.maximum(targets.levels[2:], least) * self._sizes[2:]
        super().__init__(usable, np.vstack((self._start, self._held[-1])))

    def within_reach(self, reach: ReachableLoad, staying: Collection[ServiceId]) -> Self:
        """Return these loads with the targets that moves can reach, in place of the means."""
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
        """Return the share of its CPU and of its memory that each node uses with these amounts."""
        return amounts[:2] / self._total

    def find_starved(self, amounts: Floats) -> Flags:
        """Return the cold nodes that would still lack usage with these amounts, however many tasks they had."""
        is_busy = (self._fair[:2] > QUIET * self._total).any(axis=0)
        lacks = self.measure_lack(np.arange(len(self.usable)), amounts) > FED - STARVED
        found: Flags = is_busy & lacks & (self.heights(self.amounts) < -self._slack)
        return found

    def measure_lack(self, nodes: Ints, amounts: Floats) -> Floats:
        """Return how far the usage of these nodes is below `FED` with these amounts."""
        fill = (amounts - self._idle.take(nodes, axis=1)) / self._fair.take(nodes, axis=1)
        lack: Floats = np.maximum(FED - fill[:2].max(axis=0), 0.0)
        return lack

    def may_gain(self, price: float) -> bool:
        """Return whether a move could pay its price. It gains at most the whole cost of its two nodes."""
        costs = self.measure(np.arange(len(self.usable)), self.amounts, price / TIE_DIVISOR)
        return bool(np.sort(costs)[-2:].sum() > price)

    def find_sources(self, least: float) -> Flags:
        """Return the nodes that cost more than `least`; or all, since a cold or overloaded one may need any task."""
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
        """Return what the task adds to `amounts`; without one, the mean of the group's tasks."""
        tasks = (task,) if task else self.room.view.tasks_of(group.service)
        sizes = [(0, 0), *(self.room.size_of(each) for each in tasks if self.room.is_measured(each))]
        return np.array([*np.sum(sizes, axis=0) / max(1, len(tasks)), 1.0])

    def describe(self, source: int, target: int) -> str:
        """Return the resource in which the source is hot, beside the target; empty if it is not hot."""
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
    """Return the cost of each node for being hot. The arguments have a row for CPU, and one for memory."""
    bends = (
        (HOT_WEIGHT, means + slack),
        (WARM_WEIGHT, np.maximum(WARM, means + slack / 2)),
        (FULL_WEIGHT, NEARLY_FULL),
    )
    heat: Floats = np.sum([weight * (np.maximum(shares - bend, 0) ** 2).sum(axis=0) for weight, bend in bends], axis=0)
    return heat


def describe_cost(slack: float) -> str:
    """Return the formula of `MeasuredLoad.measure`."""
    bends = (
        (HOT_WEIGHT, f"mean - {slack:g}"),
        (WARM_WEIGHT, f"max({WARM}, mean + {slack / 2:g})"),
        (FULL_WEIGHT, NEARLY_FULL),
    )
    hot = " + ".join(f"{weight:g} x max(0, share - {bend})^2" for weight, bend in bends)
    return f"max(0, 1 - {slack:g} - fill / mean)^2 + sum over cpu and memory of ({hot})"
