"""The memory that tasks take on each node, from the best source that there is."""

from functools import cached_property

import numpy as np

from swarmlab.plugin import ClusterView, Floats, Group, ServiceId

#: A task without a reservation counts as this part of a mean node. If no task has one, the number has no effect.
UNKNOWN_SHARE = 0.01


class MemoryLoad:
    """Memory of the nodes and of single tasks, in bytes: measured, else reserved, else the same for each task."""

    def __init__(self, view: ClusterView, *, measures: bool = True) -> None:
        self._view = view
        total = view.nodes.memory_total.astype(np.float64)
        known = total[total > 0]
        mean = float(known.mean()) if len(known) else 1.0
        #: Memory of each node. One that reports none counts as a mean one.
        self.size: Floats = np.where(total > 0, total, mean)
        self._unknown = mean * UNKNOWN_SHARE
        first = next(iter(view.services), None)
        measures = measures and view.usage_source == "plugin"
        self._usage = view.usage(view.group_of(first)) if measures and first is not None else None
        #: Whether a plugin has samples of any node.
        self.is_measured = self._usage is not None and bool(self._usage.known.any())
        self._of_group: dict[str, float] = {}

    @cached_property
    def used(self) -> Floats:
        """What the tasks of each node take."""
        view, nodes = self._view, self._view.nodes
        if self.is_measured and self._usage is not None:
            return self._usage.memory_bytes.astype(np.float64)
        reserved = (nodes.memory_total - nodes.memory_free).astype(np.float64)
        without = nodes.tasks.astype(np.int64)
        if reserved.any():
            for service in view.services:
                if view.group_of(service).reservation.memory_bytes:
                    without -= nodes.tasks_of(service)
            for task in view.tasks_of(ServiceId("")):
                if task.active and task.reservation.memory_bytes:
                    without[nodes.index(task.node_id)] -= 1
        used: Floats = reserved + without * self._unknown
        return used

    def of_task(self, group: Group) -> float:
        """Return what one task of the group's service takes."""
        found = self._of_group.get(group.id)
        if found is None:
            found = self._view.usage(group).need_memory_bytes if self.is_measured else group.reservation.memory_bytes
            found = self._of_group[group.id] = float(found or (0.0 if self.is_measured else self._unknown))
        return found
