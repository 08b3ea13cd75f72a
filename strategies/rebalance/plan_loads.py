"""The loads of the nodes during one plan of `rebalance`, against two sets of targets.

Moves aim at what the movable tasks can reach. The *imbalance* that a plan reports is measured against what all tasks
could reach, so that it shows what a permission such as `allow=one-replica` would gain.
"""

from collections.abc import Callable, Collection
from functools import cached_property

import numpy as np

from swarmlab.plugin import ClusterView, Flags, Group, NodeTargets, ReachableLoad, ServiceId

from .guest_load import GuestLoad
from .load_targets import LoadTargets
from .measured_load import MeasuredLoad, MeasuredRoom
from .memory_load import MemoryLoad
from .misplaced_tasks import RestoringPlan
from .node_load import NOTHING, NodeLoadModel, ReservedLoad

_NONE_STAYS = frozenset[ServiceId]()


class PlanLoads:
    """Computes the node loads and their targets on the what-if branches of one rebalancing plan.

    Args:
        restored: The moves of misplaced tasks, with which the plan begins.
        group_of: Returns a group of a service.
        planned: The other services that the plan may have changed; a live collection that grows with the plan.
        slack: Allowed distance from the target.
        by_usage: Whether measured usage is balanced.
    """

    def __init__(
        self,
        restored: RestoringPlan,
        group_of: Callable[[ServiceId], Group],
        planned: Collection[ServiceId],
        slack: float,
        *,
        by_usage: bool,
    ) -> None:
        self._restored, self._view, self._group_of = restored, restored.view, group_of
        self._planned, self._slack = planned, slack
        self.memory = MemoryLoad(self._view, measures=not by_usage)
        self.room = MeasuredRoom(restored.state, has_cpu=by_usage) if by_usage or self.memory.is_measured else None
        self._by_mean = (
            MeasuredLoad(self.room, self.usable, slack, self.memory.size) if self.room and by_usage else None
        )
        #: Caches: {(branch, slack, unmovable services): loads}, and {unmovable services: target loads}.
        self._reserved: dict[tuple[ClusterView, float, frozenset[ServiceId] | None], ReservedLoad] = {}
        self._reserved_targets: dict[frozenset[ServiceId], NodeTargets] = {}

    @cached_property
    def _guests(self) -> GuestLoad:
        return GuestLoad(self._view, self.memory, reads_tasks=True)

    @cached_property
    def usable(self) -> Flags:
        """A mask of the ready nodes, not on hold, that could run some replicated service if they had free capacity."""
        view = self._view
        usable = view.nodes.ready & ~view.nodes.on_hold
        found: Flags = np.zeros(len(usable), np.bool_)
        for service in view.services.values():
            if (found == usable).all():
                break
            if service.mode == "replicated" and not service.is_node_bound:
                found |= usable & ReachableLoad.find_accepting(view, self._group_of(service.id))
        return found

    @cached_property
    def _targets(self) -> LoadTargets | None:
        """The reachable target loads; None if all nodes are near the mean, to avoid reading each service's rules."""
        state = self._restored.state
        if (self._by_mean or self._read_reserved(state, self._slack, None)).highest_excess <= NOTHING:
            return None
        return LoadTargets(state, self.usable, self._restored.trigger)

    @cached_property
    def measured(self) -> MeasuredLoad | None:
        """The measured node loads before any balancing move; None if usage is not balanced."""
        if self._by_mean and self._targets:
            return self._by_mean.within_reach(self._targets.reach, self._targets.staying)
        return self._by_mean

    def reserved(self, branch: ClusterView, *, has_slack: bool = True) -> ReservedLoad:
        """Return the node loads by reservations on `branch`, with the targets that the movable tasks can reach."""
        return self._read_reserved(branch, self._slack * has_slack, self._targets.staying if self._targets else None)

    def reported(self, branch: ClusterView) -> NodeLoadModel:
        """Return the node loads for the reported imbalance, with targets as if all tasks could move.

        Measured loads ignore `branch`, so they do not include the balancing moves.
        """
        if self.measured and self._targets and self._targets.staying:
            return self.measured.within_reach(self._targets.reach, _NONE_STAYS)
        return self.measured or self._read_reserved(branch, self._slack, _NONE_STAYS if self._targets else None)

    def _read_reserved(self, branch: ClusterView, slack: float, staying: frozenset[ServiceId] | None) -> ReservedLoad:
        """Return the loads on `branch`, with targets that assume that `staying` cannot move; None: the mean."""
        if known := self._reserved.get((branch, slack, staying)):
            return known
        view, taken = self._view, self.memory.used.copy()
        moved = (view.task(task) for task in self._restored.moved)
        for service in dict.fromkeys((*self._planned, *(task.service for task in moved if task is not None))):
            if branch is not view:
                change = branch.nodes.tasks_of(service) - view.nodes.tasks_of(service)
                taken += change * self.memory.of_task(self._group_of(service))
        targets = None if staying is None else self._find_reserved_targets(staying)
        load = ReservedLoad(self._guests, branch.nodes, self.usable, slack, taken, targets)
        self._reserved[branch, slack, staying] = load
        return load

    def _find_reserved_targets(self, staying: frozenset[ServiceId]) -> NodeTargets:
        if staying not in self._reserved_targets:
            assert self._targets is not None
            load, sizes = self._read_reserved(self._restored.state, self._slack, None), self._guests.sizes
            self._reserved_targets[staying] = self._targets.find(load.amounts, sizes, load.need, staying)
        return self._reserved_targets[staying]
