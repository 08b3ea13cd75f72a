"""The memory load of nodes and tasks, from the best available source."""

from collections.abc import Sequence
from functools import cached_property

import numpy as np

from swarmlab.plugin import ClusterView, Floats, Group

#: A task without a memory reservation counts as this fraction of a mean node. Otherwise such tasks would be no load.
UNKNOWN_SHARE = 0.01


class MemoryLoad:
    """Memory of nodes and tasks in bytes: measured if possible, else reserved, else a fixed amount per task."""

    def __init__(self, view: ClusterView, *, measures: bool = True) -> None:
        self._view = view
        total = view.nodes.memory_total.astype(np.float64)
        known = int(np.count_nonzero(total))
        mean = float(total.sum()) / known if known else 1 / UNKNOWN_SHARE
        #: The memory capacity of each node. A node that reports none gets the mean capacity.
        self.size: Floats = total if known == len(total) else np.where(total > 0, total, mean)
        #: The bytes assumed for a task without a reservation. A whole number, so that sums do not depend on their
        #: order.
        self.unknown = float(max(1, int(mean * UNKNOWN_SHARE)))
        #: Whether measured memory is used: a usage plugin has samples of at least one node.
        self.is_measured = measures and view.usage_source == "plugin" and bool(view.usage().known.any())
        self._of_group: dict[str, float] = {}

    @cached_property
    def used(self) -> Floats:
        """The memory load of each node, in bytes."""
        nodes = self._view.nodes
        if self.is_measured:
            return self._view.usage().memory_bytes.astype(np.float64)
        used: Floats = nodes.unreserved * self.unknown + (nodes.memory_total - nodes.memory_free)
        return used

    def sum_assumed(self, groups: Sequence[Group], counts: Sequence[int]) -> float:
        """Return the bytes assumed for all tasks without a reservation, including `counts` new tasks of `groups`."""
        tasks = int(self._view.nodes.unreserved.sum())
        for group, count in zip(groups, counts, strict=True):
            if not group.reservation.memory_bytes:
                tasks += count
        return tasks * self.unknown

    def of_task(self, group: Group) -> float:
        """Return the memory load of one task of the group, in bytes."""
        found = self._of_group.get(group.id)
        if found is None:
            found = self._view.usage(group).need_memory_bytes if self.is_measured else group.reservation.memory_bytes
            found = self._of_group[group.id] = float(found or (0.0 if self.is_measured else self.unknown))
        return found
