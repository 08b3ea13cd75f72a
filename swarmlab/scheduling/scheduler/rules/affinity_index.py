"""Affinity index: the terms that plugins give each service, and the services that these terms refer to."""

from collections.abc import Iterable, Sequence, Set

from swarmlab import api
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import OWN, ClusterView, Group, ResolvedTerm, Term
from swarmlab.plugin.names import find_stack, list_service_names, to_short_name
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler.columns.demand import group_of_service

#: What a term refers to: the name or id of a service, or the (key, value) of a service label.
_Target = str | tuple[str, str]
#: (name of the plugin that returned the term, the term)
PluginTerm = tuple[str, Term]


class AffinityIndex:
    """Affinity terms of all services, updated with each change of a service.

    A plugin's terms depend only on the group and the plugin's options, so plugins are called once for each change of a
    service.
    """

    def __init__(self) -> None:
        self.clear()

    def clear(self) -> None:
        """Clear the index. The next `refresh` reads every service."""
        self._host: Host | None = None
        self._generation = 0
        #: Services that have changed since the last `refresh`.
        self._changed: set[api.ServiceId] = set()
        self._names: dict[str, api.ServiceId] = {}
        self._short_names: dict[str, dict[api.ServiceId, None]] = {}
        self._indexed: dict[api.ServiceId, api.Service] = {}
        #: {(label key, value): the services with that label}. The inner dicts serve as ordered sets.
        self._labelled: dict[tuple[str, str], dict[api.ServiceId, None]] = {}
        self._terms: dict[api.ServiceId, tuple[PluginTerm, ...]] = {}
        #: {target of symmetric terms: {service that has such terms: its terms about the target}}
        self._by_target: dict[_Target, dict[api.ServiceId, list[PluginTerm]]] = {}
        #: Whether any term asks for a task to be near other tasks.
        self.has_attraction = False
        #: Whether any service has an anti-affinity term that names its owner, as those of `apart` do.
        self.has_rivals = False
        self.has_hard_terms = False
        self._dependents: dict[api.ServiceId, tuple[api.ServiceId, ...]] | None = None

    def apply_commit(self, changes: Iterable[api.Change]) -> None:
        """Mark the services that have changed, so that the next `refresh` reads their terms again."""
        for change in changes:
            if type(change.object) is api.Service:
                self._changed.add(change.object.id)
                if change.kind is api.ChangeKind.REMOVED:
                    self._remove(change.object.id)

    def refresh(self, snapshot: Snapshot, host: Host, view: ClusterView) -> None:
        """Call the plugins of `host` for the services that have changed."""
        if host is not self._host or host.registry.generation != self._generation:
            self.clear()
            self._host, self._generation = host, host.registry.generation
            self._changed = {service.id for service in snapshot.services()}
        if not self._changed:
            return
        incomplete = set()
        for service_id in sorted(self._changed):
            self._remove(service_id)
            service = snapshot.service(service_id)
            if service is not None:
                name, labels = service.spec.annotations.name, service.spec.annotations.labels
                host.plugin_notes.names.add_known("service", (service_id, name, to_short_name(name, labels)))
                host.plugin_notes.names.add_known("service label", labels)
            if service is not None and host.hooks.affinities:
                self._add(service, host.affinity(group_of_service(service, 1), view))
                # A plugin failed or is not loaded, so terms may be missing. Retry in the next `refresh`.
                if host.unloaded_rules or host.caller.find_errors("swarmlab_affinity", service.spec.annotations.name):
                    incomplete.add(service_id)
        self._changed = incomplete
        self.has_rivals = any(term.owner and term.avoid for terms in self._terms.values() for _, term in terms)
        self.has_hard_terms = any(term.hard for terms in self._terms.values() for _, term in terms)
        self.has_attraction = any(
            not choice.avoid and choice.is_about_tasks
            for terms in self._terms.values()
            for _, term in terms
            for choice in (term, *term.otherwise)
        )

    @property
    def services_with_terms(self) -> Set[api.ServiceId]:
        return self._terms.keys()

    def terms_of(self, service: api.ServiceId) -> tuple[PluginTerm, ...]:
        """Return the terms of one service."""
        return self._terms.get(service, ())

    def find_label_terms(self, group: Group) -> tuple[PluginTerm, ...] | None:
        """Return the cached terms of the group's service; None if they are stale or the group has other labels."""
        service = self._indexed.get(group.service)
        if service is None or service.id in self._changed or service.spec.annotations.labels != group.labels:
            return None
        return self.terms_of(service.id)

    def matching_services(self, term: Term, owner: api.ServiceId) -> tuple[api.ServiceId, ...]:
        """Return the ids of the services that the term refers to; empty if there is none."""
        if term.label[0]:
            return tuple(sorted(self._labelled.get(term.label, ())))
        if not term.service:
            return ()
        if term.service == OWN:
            return (owner,) if owner else ()
        service_id = api.ServiceId(term.service)
        match = service_id if service_id in self._indexed else self._names.get(term.service)
        if match is None and owner in self._indexed:
            match = self._names.get(f"{find_stack(self._indexed[owner].spec.annotations.labels)}_{term.service}")
        if match is None and term.owner:  # A plugin has named both services, so their stacks may differ.
            return tuple(sorted(self._short_names.get(term.service, ())))
        return () if match is None else (match,)

    def resolve_term(self, plugin: str, term: Term, owner: api.ServiceId) -> ResolvedTerm:
        """Return the term with the services that it refers to now."""
        chain = (term, *term.otherwise) if term.otherwise else ()
        choices = tuple(ResolvedTerm(plugin, choice, owner, self.matching_services(choice, owner)) for choice in chain)
        return ResolvedTerm(plugin, term, owner, self.matching_services(term, owner), choices)

    def own_terms(self, service: api.ServiceId) -> tuple[ResolvedTerm, ...]:
        """Return the terms of one service, in the order of their plugins."""
        return tuple(self.resolve_term(plugin, term, service) for plugin, term in self.terms_of(service))

    def find_dependents(self) -> dict[api.ServiceId, tuple[api.ServiceId, ...]]:
        """Return {service: the services with a hard term that a move of its tasks may violate}.

        Only terms that the filters of the move's target node do not protect are included: affinity to tasks, terms with
        fallback choices, and terms that are not symmetric.
        """
        if self._dependents is not None:
            return self._dependents
        found: dict[api.ServiceId, dict[api.ServiceId, None]] = {}
        for owner, terms in sorted(self._terms.items()):
            for _, term in terms:
                if term.hard and (term.otherwise or not (term.avoid and term.symmetric)):
                    aims = [each for one in (term, *term.otherwise) for each in self.matching_services(one, owner)]
                    for service in (*aims, owner) if aims else ():
                        found.setdefault(service, {})[owner] = None
        self._dependents = {service: tuple(owners) for service, owners in found.items()}
        return self._dependents

    def binding_terms(self, group: Group, own: Sequence[PluginTerm]) -> tuple[ResolvedTerm, ...]:
        """Return all terms that apply to the group: its `own`, and other services' symmetric terms about it."""
        if not own and not self._by_target:
            return ()
        binding = [self.resolve_term(plugin, term, group.service) for plugin, term in own]
        if self._by_target and group.service:
            by_owner: dict[api.ServiceId, list[PluginTerm]] = {}
            names = list_service_names(group)
            targets: list[_Target] = [*dict.fromkeys(names), *group.labels.items()]
            for target in targets:
                for owner, terms in self._by_target.get(target, {}).items():
                    by_owner.setdefault(owner, []).extend(terms)
            for owner in sorted(by_owner):
                if owner != group.service:
                    # The group's labels may be older than the service's, so the term is matched again.
                    binding += [
                        ResolvedTerm(plugin, term, owner, aims)
                        for plugin, term in by_owner[owner]
                        if group.service in (aims := self.matching_services(term, owner))
                    ]
        return tuple(binding)

    def _add(self, service: api.Service, terms: tuple[PluginTerm, ...]) -> None:
        annotations = service.spec.annotations
        self._indexed[service.id], self._dependents = service, None
        self._names[annotations.name] = service.id
        self._short_names.setdefault(to_short_name(annotations.name, annotations.labels), {})[service.id] = None
        for item in annotations.labels.items():
            self._labelled.setdefault(item, {})[service.id] = None
        if not terms:
            return
        self._terms[service.id] = terms
        for plugin, term in terms:
            if term.symmetric and not term.otherwise:
                for target in _targets_of_term(term):
                    self._by_target.setdefault(target, {}).setdefault(service.id, []).append((plugin, term))

    def _remove(self, service_id: api.ServiceId) -> None:
        service, self._dependents = self._indexed.pop(service_id, None), None
        if service is None:
            return
        annotations = service.spec.annotations
        if self._names.get(annotations.name) == service_id:
            del self._names[annotations.name]
        _drop(self._short_names, to_short_name(annotations.name, annotations.labels), service_id)
        for item in annotations.labels.items():
            _drop(self._labelled, item, service_id)
        for _, term in self._terms.pop(service_id, ()):
            for target in _targets_of_term(term):
                _drop(self._by_target, target, service_id)


def _targets_of_term(term: Term) -> tuple[_Target, ...]:
    if term.label[0]:
        return (term.label,)
    return (term.service,) if term.service and term.service != OWN else ()


def _drop[K, V](index: dict[K, dict[api.ServiceId, V]], key: K, service: api.ServiceId) -> None:
    entries = index.get(key)
    if entries is not None and service in entries:
        del entries[service]
        if not entries:
            del index[key]
