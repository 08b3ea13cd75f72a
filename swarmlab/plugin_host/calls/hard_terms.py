"""The partners of each service: the other services that its hard affinity terms have been about.

A call that fails does not show which other services its terms would have bound. Earlier results do.
"""

from collections.abc import Container, Iterator, Mapping, Sequence

from swarmlab.plugin.decisions import OWN, Term
from swarmlab.plugin.groups import Group
from swarmlab.plugin.names import list_service_names

#: {plugin: {service: what its hard terms bind besides itself}}. That is the name of a service, or a label: "KEY=VALUE".
BoundServices = Mapping[str, Mapping[str, tuple[str, ...]]]


class HardTermHistory:
    """The partners so far. They outlast a reload: a new version with a bug must not open the refused nodes."""

    def __init__(self) -> None:
        self._targets: dict[str, dict[str, set[str]]] = {}
        #: The same by target: {target: {(plugin, service)}}, as an ordered set.
        self._owners: dict[str, dict[tuple[str, str], None]] = {}
        #: Incremented by each addition of `record`.
        self.version = 0

    def record(self, plugin: str, group: Group, terms: Sequence[Term]) -> None:
        """Add the partners in the plugin's `terms` for the group."""
        own_names = {"", OWN, *list_service_names(group)}
        binding = (term for term in terms if term.hard and term.symmetric)
        targets = {"=".join(term.label) if term.label[0] else term.service for term in binding} - own_names
        if not targets.issubset(self._targets.get(plugin, {}).get(group.service_name, ())):
            self.add({plugin: {group.service_name: tuple(sorted(targets))}})
            self.version += 1

    def add(self, bound: BoundServices) -> None:
        """Add the history of another manager."""
        for plugin, services in bound.items():
            known = self._targets.setdefault(plugin, {})
            for service, targets in services.items():
                known.setdefault(service, set()).update(targets)
                for target in targets:
                    self._owners.setdefault(target, {})[plugin, service] = None

    def keep_services(self, names: Container[str]) -> None:
        """Remove the terms of all other services."""
        before = self.to_bound_services()
        self._targets, self._owners = {}, {}
        for plugin, services in before.items():
            self.add({plugin: {name: targets for name, targets in services.items() if name in names}})

    def to_bound_services(self) -> BoundServices:
        """Return the history as it is stored."""
        return {
            plugin: {service: tuple(sorted(targets)) for service, targets in services.items()}
            for plugin, services in self._targets.items()
        }

    def find_binding(self, group: Group) -> Iterator[tuple[str, str]]:
        """Yield (plugin, other service) for each service whose hard terms have been about this group."""
        for target in (*list_service_names(group), *map("=".join, group.labels.items())):
            yield from self._owners.get(target, ())
