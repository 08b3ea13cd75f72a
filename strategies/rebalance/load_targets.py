"""The target load of each node, for `rebalance` and `optimal-moves`."""

from collections.abc import Callable, Collection
from functools import cached_property

from swarmlab.plugin import (
    ClusterView,
    Flags,
    Floats,
    Group,
    Ints,
    NodeTargets,
    ReachableLoad,
    ServiceId,
    ServiceView,
    Trigger,
)


class LoadTargets:
    """Computes the most even node loads that moves can reach, given where each service of a view may run."""

    def __init__(self, view: ClusterView, usable: Flags, trigger: Trigger) -> None:
        self._view, self._trigger = view, trigger
        services = (each for each in view.services.values() if not each.is_node_bound)
        self.reach = ReachableLoad(view, usable, (view.group_of(each.id) for each in services))

    @cached_property
    def staying(self) -> frozenset[ServiceId]:
        """The services that other nodes would accept, but that a move rule or local data keeps in place."""
        return frozenset(each for each in self.reach.accepting if self._stays(self._view.services[each]))

    def _stays(self, service: ServiceView) -> bool:
        view, rules = self._view, self._view.move_rules
        if rules.check_service(service, self._trigger):
            return True
        node = view.nodes.ids[int(view.nodes.tasks_of(service.id).argmax())]
        has_data = any(rules.find_local_data(task, service) for task in view.tasks_on(node, service.id)[:1])
        return has_data and not rules.allows(service, "volumes")

    def find(
        self, amounts: Floats, sizes: Floats, need: Callable[[Group], Floats], staying: Collection[ServiceId]
    ) -> NodeTargets:
        """Return the nodes' target loads. `need` gives the load of a group's task; `staying` services cannot move."""

        def read_tasks(group: Group, places: Ints) -> tuple[Ints, Floats] | None:
            return None if group.service in staying else (places, need(group)[:, None].repeat(len(places), axis=1))

        return self.reach.find_targets(amounts, sizes, read_tasks)
