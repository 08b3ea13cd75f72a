"""Node load without global services, as placements, moves and notes compare it. The other tasks are *guests*.

A global service that takes the same share of every node says nothing about balance, so it changes neither loads nor
sizes. A node on which global services take more than elsewhere counts as that much smaller. Otherwise its guests would
overfill it.
"""

from collections.abc import Sequence

import numpy as np

from swarmlab.plugin import ClusterView, Flags, Floats, Group, NodeTable, Reservation, ServiceView

from .memory_load import UNKNOWN_SHARE, MemoryLoad
from .resource_kinds import free_resources, list_other_kinds, needed_resources, total_resources


class GuestLoad:
    """Sizes and loads of the nodes without global services. Arrays have a row for memory, and one for each of `kinds`.

    Args:
        view: The cluster.
        memory: Source of the memory of nodes and tasks.
        kinds: The resources other than memory; by default all.
        reads_tasks: Read the reservation of each task of a global service, which is too slow for a placement.
            Otherwise use the service's reservation, although the two can differ during an update.
    """

    def __init__(
        self, view: ClusterView, memory: MemoryLoad, kinds: Sequence[str] = (), *, reads_tasks: bool = False
    ) -> None:
        nodes, self._memory = view.nodes, memory
        self.kinds = kinds or list_other_kinds(nodes)
        self.node_bound = list_node_bound(view)
        #: [resource, node]: the full capacity.
        self.totals: Floats = np.array([memory.size, *(total_resources(nodes, kind) for kind in self.kinds)])
        #: [resource, node]: the load without global services, and the effective capacity that this load is a share of.
        self.amounts, self.sizes = self._add_up(nodes, memory.used), self.totals
        #: [resource, node]: what the global services reserve, or their measured usage.
        self.bound: Floats = np.zeros(self.totals.shape)
        #: Per node, the bytes assumed for global tasks that reserve no memory. They do not reduce the node's size.
        self.assumed: Floats = np.zeros(len(nodes))
        if self.node_bound:
            self._subtract_node_bound(view, reads_tasks)

    def need(self, group: Group) -> list[float]:
        """Return the load of one task of the group, with one entry per resource."""
        wanted = needed_resources(group)
        return [self._memory.of_task(group), *[wanted.get(kind, 0) for kind in self.kinds]]

    def read_amounts(self, nodes: NodeTable, memory: Floats) -> Floats:
        """Return the load without global services on a what-if branch. `memory`: the bytes in use on each node."""
        return self._add_up(nodes, memory - self.assumed) - self.bound

    def _add_up(self, nodes: NodeTable, memory: Floats) -> Floats:
        return np.array([memory, *(self.totals[1:] - [free_resources(nodes, kind) for kind in self.kinds])])

    def _subtract_node_bound(self, view: ClusterView, reads_tasks: bool) -> None:
        nodes, memory = view.nodes, self._memory
        if reads_tasks:
            self._add_tasks(view)
        else:
            self._add_services(nodes)
        if memory.is_measured:
            self.bound[0], self.assumed[:] = _sum_measured_memory(view, self.node_bound, memory), 0.0
        self.amounts[0] -= self.assumed
        self.bound = np.minimum(self.bound, self.amounts)
        self.amounts -= self.bound
        self.sizes = shrink_sizes(self.totals, self.bound, nodes.ready)

    def _add_services(self, nodes: NodeTable) -> None:
        counts = np.array([nodes.tasks_of(service.id) for service in self.node_bound], np.float64)
        reserved = np.array([self._list_reserved(service.reservation) for service in self.node_bound], np.float64)
        self.bound = reserved.T @ counts
        self.assumed = np.minimum((reserved[:, 0] == 0) @ counts, nodes.unreserved) * self._memory.unknown

    def _add_tasks(self, view: ClusterView) -> None:
        index = {node: at for at, node in enumerate(view.nodes.ids)}
        tasks = [task for service in self.node_bound for task in view.tasks_of(service.id) if task.node_id in index]
        places = np.array([index[task.node_id] for task in tasks], np.int64)
        reserved = np.array([self._list_reserved(task.reservation) for task in tasks]).reshape(-1, len(self.totals))
        np.add.at(self.bound.T, places, reserved)
        is_assumed = np.array([task.active and not task.reservation.memory_bytes for task in tasks], np.bool_)
        np.add.at(self.assumed, places[is_assumed], self._memory.unknown)

    def _list_reserved(self, reservation: Reservation) -> list[int]:
        reserved = {"cpu": reservation.nano_cpus, **reservation.generic}
        return [reservation.memory_bytes, *(reserved.get(kind, 0) for kind in self.kinds)]


def _sum_measured_memory(view: ClusterView, services: Sequence[ServiceView], memory: MemoryLoad) -> Floats:
    """Return the services' measured memory on each node. Skip services without samples: an estimate may be too high."""
    used, usage = np.zeros(len(view.nodes)), view.task_usage()
    for service in services:
        if any(usage[task.id].samples for task in view.tasks_of(service.id)):
            used += view.nodes.tasks_of(service.id) * memory.of_task(view.group_of(service.id))
    return used


def list_node_bound(view: ClusterView) -> list[ServiceView]:
    """Return the global services, DaemonSets and static pods."""
    if view.nodes.guests is view.nodes.tasks:  # Fast path: no task is tied to its node.
        return []
    return [service for service in view.services.values() if service.is_node_bound]


def shrink_sizes(totals: Floats, bound: Floats, ready: Flags) -> Floats:
    """Return node capacities scaled by the share that global services (`bound`) leave free.

    The scale is relative: the node with the largest free share keeps its full capacity.
    """
    left = np.maximum(1 - bound / np.maximum(totals, 1.0), UNKNOWN_SHARE)  # Avoid a size of 0, whose load is free.
    most = left.max(axis=1, where=ready & (totals > 0), initial=UNKNOWN_SHARE, keepdims=True)
    sizes: Floats = totals * np.minimum(left / most, 1.0)
    return sizes
