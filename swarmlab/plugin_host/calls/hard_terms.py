"""Records the *partners* of each service: the other services that its hard affinity terms have referred to.

If an affinity hook fails for a service, its terms are unknown, so earlier results tell which services are affected.
"""

from collections.abc import Container, Iterator, Mapping, Sequence

from swarmlab.plugin.decisions import OWN, Term
from swarmlab.plugin.groups import Group
from swarmlab.plugin.names import list_service_names

#: {plugin: {service: the other services that its hard terms refer to}}. Each is a service name or a label "KEY=VALUE".
BoundServices = Mapping[str, Mapping[str, tuple[str, ...]]]


class HardTermHistory:
    """The other services that each service's hard affinity terms have referred to so far.

    The history survives a reload, so that a buggy plugin version cannot let tasks onto previously refused nodes.
    """

    def __init__(self) -> None:
        self._targets: dict[str, dict[str, set[str]]] = {}
        #: Reverse index: {service name or label: (plugin, service) whose terms refer to it}, as an ordered set.
        self._owners: dict[str, dict[tuple[str, str], None]] = {}
        #: Incremented whenever `record` adds a new target.
        self.version = 0

    def record(self, plugin: str, group: Group, terms: Sequence[Term]) -> None:
        """Record the other services and labels that the plugin's hard, symmetric terms for the group refer to."""
        own_names = {"", OWN, *list_service_names(group)}
        binding = (term for term in terms if term.hard and term.symmetric)
        targets = {"=".join(term.label) if term.label[0] else term.service for term in binding} - own_names
        if not targets.issubset(self._targets.get(plugin, {}).get(group.service_name, ())):
            self.add({plugin: {group.service_name: tuple(sorted(targets))}})
            self.version += 1

    def add(self, bound: BoundServices) -> None:
        """Merge entries in the stored format into this history, such as those that another manager has recorded."""
        for plugin, services in bound.items():
            known = self._targets.setdefault(plugin, {})
            for service, targets in services.items():
                known.setdefault(service, set()).update(targets)
                for target in targets:
                    self._owners.setdefault(target, {})[plugin, service] = None

    def keep_services(self, names: Container[str]) -> None:
        """Remove the entries of every service whose name is not in `names`."""
        before = self.to_bound_services()
        self._targets, self._owners = {}, {}
        for plugin, services in before.items():
            self.add({plugin: {name: targets for name, targets in services.items() if name in names}})

    def to_bound_services(self) -> BoundServices:
        """Return the history in its stored format, {plugin: {service: sorted targets}}."""
        return {
            plugin: {service: tuple(sorted(targets)) for service, targets in services.items()}
            for plugin, services in self._targets.items()
        }

    def find_binding(self, group: Group) -> Iterator[tuple[str, str]]:
        """Yield (plugin, other service) for each service whose hard terms have referred to this group."""
        for target in (*list_service_names(group), *map("=".join, group.labels.items())):
            yield from self._owners.get(target, ())
