"""Index of the services that represent Kubernetes pods, by label selector.

For each selector, it has the services that match the selector, and the services whose rules use the selector.
"""

from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from swarmlab import api
from swarmlab.formats.kubernetes.rules import (
    POD_LABEL,
    REPLICA_LABELS,
    HostPort,
    PodRules,
    PodSelector,
    PodTerm,
    pod_rules,
)
from swarmlab.formats.kubernetes.store_labels import SUCCESSOR
from swarmlab.formats.kubernetes.workloads import REQUESTS
from swarmlab.scheduling.facts.task_states import reservations

#: An index key under which pods and selectors are looked up, such as ("label", key, value) or ("namespace", name, "").
_Anchor = tuple[str, str, str]
_EVERY_POD: _Anchor = ("", "", "")
#: Weight with which a running pod's required affinity attracts matching pods. Source: kube-scheduler,
#: hardPodAffinityWeight.
HARD_WEIGHT: Final = 1


class ServiceSet:
    """A set of services, each with a weight. `version` increases with each change."""

    __slots__ = ("version", "weights")

    def __init__(self, weights: dict[api.ServiceId, int] | None = None) -> None:
        self.weights = weights or {}
        self.version = 0

    def add(self, service: api.ServiceId, weight: int = 1) -> None:
        """Add `weight`, which may be negative, to a service's weight. At a total of 0, the service leaves the set."""
        total = self.weights.pop(service, 0) + weight
        if total:
            self.weights[service] = total
        self.version += 1


class Selection:
    """A pod selector, the services that match it (`members`), and the services whose affinity terms use it."""

    __slots__ = ("anchors", "avoiding", "members", "preferring", "scoring", "selector", "users")

    def __init__(self, selector: PodSelector, anchors: tuple[_Anchor, ...], members: ServiceSet) -> None:
        self.selector, self.anchors, self.members = selector, anchors, members
        #: Reference count: how many rules use the selector.
        self.users = 0
        #: {topology key: the services whose required anti-affinity uses this selector}
        self.avoiding: dict[str, ServiceSet] = {}
        #: {topology key: the services whose terms with this selector add to a score, with their weights}. `scoring` has
        #: required affinity and preferred terms; `preferring` has only preferred terms.
        self.scoring: dict[str, ServiceSet] = {}
        self.preferring: dict[str, ServiceSet] = {}


class _Indexed(NamedTuple):
    """The data that the index stores for one service."""

    rules: PodRules
    #: (millicores, bytes) that kube-scheduler assumes for scoring, on top of what one pod reserves.
    assumed: tuple[int, int]


class PodServiceIndex:
    """Index of the services that have Kubernetes rules. An update examines only the selectors that may match."""

    def __init__(self) -> None:
        self._indexed: dict[api.ServiceId, _Indexed] = {}
        self._services: dict[_Anchor, dict[api.ServiceId, None]] = {}
        self._selections: dict[PodSelector, Selection] = {}
        self._anchored: dict[_Anchor, dict[Selection, None]] = {}
        #: {(protocol, port): {the port with its address: services}}
        self._ports: dict[tuple[str, int], dict[HostPort, ServiceSet]] = {}
        #: The services, weighted by the extra requests that kube-scheduler assumes: one set for CPU, one for memory.
        self.assumed = ServiceSet(), ServiceSet()
        #: Increases whenever a service is added or removed, or its rules change.
        self.version = 0
        self._attracted = 0
        #: {service whose pods a rollout replaces: the service with the new pods}
        self.successors: dict[api.ServiceId, api.ServiceId] = {}

    def __len__(self) -> int:
        return len(self._indexed)

    @property
    def has_attraction(self) -> bool:
        """Whether any pod has a required affinity or hard spread, so that placing one pod may make another feasible."""
        return self._attracted > 0

    def rules(self) -> Iterator[tuple[api.ServiceId, PodRules]]:
        """Yield the services with their rules, by id."""
        return ((service, self._indexed[service].rules) for service in sorted(self._indexed))

    def set_service(self, service: api.Service) -> None:
        """Add or update a service."""
        new = _read_service(service) if POD_LABEL in service.spec.annotations.labels else None
        if new != self._indexed.get(service.id):
            self.remove_service(service.id)
            if new is not None:
                self._add(service.id, new)
        self.successors.pop(service.id, None)
        if new is not None and (successor := service.spec.annotations.labels.get(SUCCESSOR)):
            self.successors[service.id] = api.ServiceId(successor)

    def _add(self, service: api.ServiceId, new: _Indexed) -> None:
        self._indexed[service] = new
        for anchor in _anchors_of_pod(new.rules):
            self._services.setdefault(anchor, {})[service] = None
        for selection in self.selecting(new.rules):
            selection.members.add(service)
        self._count_rules(service, new, 1)

    def remove_service(self, service: api.ServiceId) -> None:
        """Remove a service, if the index has it."""
        old = self._indexed.get(service)
        if old is None:
            return
        self._count_rules(service, old, -1)
        for selection in self.selecting(old.rules):
            selection.members.add(service, -1)
        for anchor in _anchors_of_pod(old.rules):
            _discard(self._services, anchor, service)
        del self._indexed[service]
        self.successors.pop(service, None)

    def _count_rules(self, service: api.ServiceId, indexed: _Indexed, sign: int) -> None:
        """Add (1) or remove (-1) the terms and ports of a service."""
        rules = indexed.rules
        self.version += 1
        self._attracted += sign * bool(rules.affinity or rules.hard_spread)
        if sign > 0:
            for selector in _selectors(rules):
                self._acquire(selector)
        for term in rules.anti_affinity:
            _count(self._selections[term.pods].avoiding, term.key, service, sign)
        for term, weight in scoring_terms(rules):
            _count(self._selections[term.pods].scoring, term.key, service, sign * weight)
        for term in rules.preferred_pods:
            _count(self._selections[term.pods].preferring, term.key, service, sign * term.weight)
        for port in rules.ports:
            _count(self._ports.setdefault(port[:2], {}), port, service, sign)
            if not self._ports[port[:2]]:
                del self._ports[port[:2]]
        for services, amount in zip(self.assumed, indexed.assumed, strict=True):
            if amount:
                services.add(service, sign * amount)
        if sign < 0:
            for selector in _selectors(rules):
                self._release(selector)

    def _acquire(self, selector: PodSelector) -> None:
        if selector not in self._selections:
            new = self._selections[selector] = self.selection(selector)
            for anchor in new.anchors:
                self._anchored.setdefault(anchor, {})[new] = None
        self._selections[selector].users += 1

    def _release(self, selector: PodSelector) -> None:
        selection = self._selections[selector]
        selection.users -= 1
        if not selection.users:
            del self._selections[selector]
            for anchor in selection.anchors:
                _discard(self._anchored, anchor, selection)

    def selection(self, selector: PodSelector) -> Selection:
        """Return the services that match a selector. The result is kept up to date only if a rule uses the selector."""
        found = self._selections.get(selector)
        if found is None:
            anchors = min(_anchor_choices(selector), key=lambda some: sum(len(self._services.get(a, ())) for a in some))
            candidates = (service for anchor in anchors for service in self._services.get(anchor, ()))
            members = {service: 1 for service in candidates if selector.selects(self._indexed[service].rules)}
            found = Selection(selector, anchors, ServiceSet(members))
        return found

    def selecting(self, rules: PodRules) -> list[Selection]:
        """Return the indexed selectors that match a pod with these rules."""
        candidates = (selection for anchor in _anchors_of_pod(rules) for selection in self._anchored.get(anchor, ()))
        return [selection for selection in candidates if selection.selector.selects(rules)]

    def depended_services(self) -> list[api.ServiceId]:
        """Return the services that another service's required affinity or hard spread constraint selects, sorted."""
        owners: dict[PodSelector, list[api.ServiceId]] = {}
        for service, (rules, _) in self._indexed.items():
            for pods in {*(term.pods for term in rules.affinity), *(term.pods for term in rules.hard_spread)}:
                owners.setdefault(pods, []).append(service)
        members = ((some, self._selections[pods].members.weights) for pods, some in owners.items())
        return sorted({service for some, services in members for service in services if some != [service]})

    def port_users(self, port: HostPort) -> list[ServiceSet]:
        """Return the sets of services whose host ports conflict with `port`."""
        return [services for other, services in self._ports.get(port[:2], {}).items() if port.overlaps(other)]


def scoring_terms(rules: PodRules) -> list[tuple[PodTerm, int]]:
    """Return (term, weight) for each term by which a running pod attracts or repels other pods."""
    return [*((term, HARD_WEIGHT) for term in rules.affinity), *((term, term.weight) for term in rules.preferred_pods)]


def sibling_selector(rules: PodRules) -> PodSelector:
    """Return the selector of the pods that have the same controller."""
    return PodSelector(namespaces=(rules.namespace,), controller=rules.controller)


def _selectors(rules: PodRules) -> tuple[PodSelector, ...]:
    own = tuple(pods for term in rules.terms for pods in (term.pods, term.pods.widened()))
    return (*own, sibling_selector(rules)) if rules.controller else own


def _read_service(service: api.Service) -> _Indexed | None:
    """Parse a service's Kubernetes rules; None if their label is invalid. The pod filter then refuses all nodes."""
    labels = service.spec.annotations.labels
    try:
        rules = pod_rules(labels)
    except api.InvalidSpec:
        return None
    assert rules is not None, "the service has the label"
    wanted = reservations(service.spec.task)
    cpu, _, memory = labels.get(REQUESTS, "").partition("/")
    scored = rules.placed_requests
    if scored is None and all(text.isascii() and text.isdecimal() and len(text) < 19 for text in (cpu, memory)):
        scored = int(cpu), int(memory)
    if scored is None:
        return _Indexed(rules, (0, 0))
    return _Indexed(rules, (scored[0] + -wanted.nano_cpus // 10**6, scored[1] - wanted.memory_bytes))


def _anchors_of_pod(rules: PodRules) -> Iterable[_Anchor]:
    labels = (("label", key, value) for key, value in rules.labels.items())
    return (_EVERY_POD, ("namespace", rules.namespace, ""), ("controller", rules.controller, ""), *labels)


def _anchor_choices(selector: PodSelector) -> Iterator[tuple[_Anchor, ...]]:
    """Yield alternative sets of index keys for a selector. Each matching pod has exactly one key of each set."""
    if selector.controller:
        yield (("controller", selector.controller, ""),)
    for each in selector.labels:
        if each.operator == "In" and each.key not in REPLICA_LABELS:
            yield tuple(("label", each.key, value) for value in dict.fromkeys(each.values))
    if selector.namespace_labels is None:
        yield tuple(("namespace", name, "") for name in dict.fromkeys(selector.namespaces))
    yield (_EVERY_POD,)


def _count[K](sets: dict[K, ServiceSet], key: K, service: api.ServiceId, weight: int) -> None:
    services = sets.setdefault(key, ServiceSet())
    services.add(service, weight)
    if not services.weights:
        del sets[key]


def _discard[K](index: dict[_Anchor, dict[K, None]], anchor: _Anchor, entry: K) -> None:

    del index[anchor][entry]
    if not index[anchor]:
        del index[anchor]
