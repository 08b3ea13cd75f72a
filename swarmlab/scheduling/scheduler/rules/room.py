"""Finds the pending tasks that cannot fit anywhere, without calling a strategy.

**The problem.** In a long queue nearly no job fits, and a plan that fails takes as long as one that succeeds.

**The idea.** The *shape* of a job is only what the built-in filters read: resources, placement rules and task counts.
Thousands of jobs have a few shapes. The free capacity (*room*) for a shape is computed once on each branch.

**Why it is correct.** Plugins and affinity terms only reduce capacity, and the host refuses a plan that exceeds the
capacity. So these tasks stay pending under any strategy. `Host.shortcuts` says whether skipping the call is safe, too.
"""

from collections.abc import Iterable
from functools import lru_cache

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.formats.kubernetes.rules import POD_LABEL
from swarmlab.plugin import WHOLE, Flags, Group, Ints
from swarmlab.plugin_host.discovery.registry import STRATEGY_LABEL
from swarmlab.scheduling.scheduler.columns.demand import has_cluster_volumes, to_group
from swarmlab.scheduling.scheduler.columns.node_table import BranchNodeTable
from swarmlab.scheduling.scheduler.rules.filters import resource_capacity


class TaskShape:
    """The requirements of tasks that are placed all or none. Equal shapes usually share one object, a fast dict key."""

    __slots__ = ("groups", "least_cpus", "least_memory")

    def __init__(self, groups: Iterable[Group]) -> None:
        #: The task groups, without their names and labels.
        self.groups = tuple(groups)
        #: The smallest nano-CPUs and bytes that any of the tasks reserves.
        self.least_cpus = min(group.reservation.nano_cpus for group in self.groups)
        self.least_memory = min(group.reservation.memory_bytes for group in self.groups)


def shape_of(groups: Iterable[Group]) -> TaskShape | None:
    """Return the shape (resource and placement needs) of a job, or of one task of a group without a job.

    Return None if a group selects its own strategy, or has Kubernetes rules, host ports, drivers or cluster volumes.
    """
    needs = []
    for group in groups:
        if STRATEGY_LABEL in group.labels or POD_LABEL in group.labels:
            return None
        if group.host_ports or group.drivers or has_cluster_volumes(group.spec):
            return None
        needs.append((group.spec.resources, group.spec.placement, group.count if group.job else 1))
    return _to_shape(tuple(needs))


@lru_cache(1 << 12)
def _to_shape(needs: tuple[tuple[api.ResourceRequirements | None, api.Placement | None, int], ...]) -> TaskShape:
    return TaskShape(
        to_group("shape", api.Task(spec=api.TaskSpec(resources=resources, placement=placement)), None, count)
        for resources, placement, count in needs
    )


class ShapeRefusals(dict[TaskShape, bool]):
    """{shape: whether the nodes of one branch lack the capacity for it}, computed on first access.

    If the strategy `is_stateless`, a job is refused as soon as one of its groups does not fit. Otherwise a job is
    refused only if none of its groups fits, because an attempt to place the others would change the strategy's state.
    """

    def __init__(self, table: BranchNodeTable, *, is_stateless: bool) -> None:
        self.table, self._is_stateless = table, is_stateless
        self._most_cpus, self._most_memory = _most(table.cpu_free), _most(table.memory_free)
        self._rooms: dict[TaskShape, list[tuple[Group, Ints, int]]] = {}

    def __missing__(self, shape: TaskShape) -> bool:
        is_refused = self[shape] = (
            shape.least_cpus > self._most_cpus or shape.least_memory > self._most_memory or self._lacks_room(shape)
        )
        return is_refused

    def rooms(self, shape: TaskShape) -> list[tuple[Group, Ints, int]]:
        """Return (group, capacity of each node, total capacity minus the group's count) for each group of the shape."""
        if shape not in self._rooms:
            rooms = self._rooms[shape] = []
            for group in shape.groups:
                capacity = resource_capacity(group, self.table)
                # For one task, each node has 0 or 1, and counting is much faster than a sum.
                room = np.count_nonzero(capacity) if group.count == 1 else np.add.reduce(capacity)
                rooms.append((group, capacity, int(room) - group.count))
        return self._rooms[shape]

    def _lacks_room(self, shape: TaskShape) -> bool:
        rooms = self.rooms(shape)
        if len(rooms) == 1:
            return rooms[0][2] < 0
        groups, capacities, spare = zip(*rooms, strict=True)
        if not self._is_stateless:
            return bool(max(spare) < 0)
        needs_own_nodes = all(group.max_replicas == 1 for group in groups)
        nodes = np.count_nonzero(sum(capacities))
        return bool(min(spare) < 0 or (needs_own_nodes and nodes < sum(group.count for group in groups)))


def find_small_enough(cpus: Ints, memory: Ints, table: BranchNodeTable) -> Flags:
    """Return for each (cpus, memory) request whether a ready node has that much free. A request of -1 always fits."""
    free_cpus, free_memory = (np.maximum(free[table.ready], 0) for free in (table.cpu_free, table.memory_free))
    fits = cpus < 0
    while len(free_cpus):  # Visits only the Pareto front of free CPU and memory, which has few nodes.
        most = free_cpus.argmax()
        fits |= (cpus <= free_cpus[most]) & (memory <= free_memory[most])
        larger = free_memory > free_memory[most]
        free_cpus, free_memory = free_cpus[larger], free_memory[larger]
    return fits


def _most(free: Ints) -> int:
    return max(free.item(free.argmax()), 0) if len(free) else 0


def must_displace(shape: TaskShape, now: ShapeRefusals, reserved: TaskShape, later: ShapeRefusals) -> bool:
    """Return whether every placement of `shape` would leave too little capacity for the `reserved` job.

    `now` has the current capacity, and `later` the capacity at the start of the reserved job. False if unknown.
    """
    for group, capacity, own_spare in now.rooms(shape):
        if any(amount % WHOLE for amount in group.reservation.devices.values()):
            continue  # The capacity that is lost depends on the device that the strategy chooses.
        for other, room, spare in later.rooms(reserved):
            # Only on these nodes can one task take more capacity than the reserved job can spare.
            nodes = (capacity * (room > spare)).nonzero()[0]
            if sum(capacity[nodes].tolist()) > own_spare:
                after = later.table.with_tasks(replace(group, max_replicas=0), nodes, np.ones(len(nodes), np.int64))
                if capacity.dot(room - resource_capacity(other, after) > spare) > own_spare:
                    return True
    return False
