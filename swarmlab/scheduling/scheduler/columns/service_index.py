"""Index of the services that stand for pods: which of them each selector selects, and whose terms have it."""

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

#: Property of a pod by which selectors are looked up: ("label", key, value), ("namespace", name, "") and so on.
_Anchor = tuple[str, str, str]
_EVERY_POD: _Anchor = ("", "", "")
#: Score that a running pod's required affinity gives. Source: kube-scheduler, hardPodAffinityWeight.
HARD_WEIGHT: Final = 1


class ServiceSet:
    """Services, each with a weight. `version` changes with them."""

    __slots__ = ("version", "weights")

    def __init__(self, weights: dict[api.ServiceId, int] | None = None) -> None:
        self.weights = weights or {}
        self.version = 0

    def add(self, service: api.ServiceId, weight: int = 1) -> None:
        """Add a weight, which may be negative. A service with the weight 0 is not in the set."""
        total = self.weights.pop(service, 0) + weight
        if total:
            self.weights[service] = total
        self.version += 1


class Selection:
    """A selector, the services that it selects, and the services whose terms have it."""

    __slots__ = ("anchors", "avoiding", "members", "preferring", "scoring", "selector", "users")

    def __init__(self, selector: PodSelector, anchors: tuple[_Anchor, ...], members: ServiceSet) -> None:
        self.selector, self.anchors, self.members = selector, anchors, members
        #: Number of its uses in rules.
        self.users = 0
        #: {topology key: the services with a required anti-affinity term}
        self.avoiding: dict[str, ServiceSet] = {}
        #: {topology key: the services whose terms score, with their weights}; and the same without required terms.
        self.scoring: dict[str, ServiceSet] = {}
        self.preferring: dict[str, ServiceSet] = {}


class _Indexed(NamedTuple):
    """What the index has read of a service."""

    rules: PodRules
    #: Thousandths of a core and bytes that kube-scheduler's scores add to the reservations.
    assumed: tuple[int, int]


class PodServiceIndex:
    """Rules of all services that have some. A change of a service costs as much as the selectors that may select it."""

    def __init__(self) -> None:
        self._indexed: dict[api.ServiceId, _Indexed] = {}
        self._services: dict[_Anchor, dict[api.ServiceId, None]] = {}
        self._selections: dict[PodSelector, Selection] = {}
        self._anchored: dict[_Anchor, dict[Selection, None]] = {}
        #: {(protocol, port): {the port with its address: services}}
        self._ports: dict[tuple[str, int], dict[HostPort, ServiceSet]] = {}
        #: The services, weighted by `_Indexed.assumed`: one set for CPU, one for memory.
        self.assumed = ServiceSet(), ServiceSet()
        #: Changes with each service that comes or goes.
        self.version = 0
        self._attracted = 0
        #: {service whose pods a rollout replaces: the service with the new pods}
        self.successors: dict[api.ServiceId, api.ServiceId] = {}

    def __len__(self) -> int:
        return len(self._indexed)

    @property
    def has_attraction(self) -> bool:
        """Whether a pending pod may fit after another one got its node."""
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
        """Return the services that a selector selects. They stay up to date only if a service has the selector."""
        found = self._selections.get(selector)
        if found is None:
            anchors = min(_anchor_choices(selector), key=lambda some: sum(len(self._services.get(a, ())) for a in some))
            candidates = (service for anchor in anchors for service in self._services.get(anchor, ()))
            members = {service: 1 for service in candidates if selector.selects(self._indexed[service].rules)}
            found = Selection(selector, anchors, ServiceSet(members))
        return found

    def selecting(self, rules: PodRules) -> list[Selection]:
        """Return the selections that pods with these rules belong to."""
        candidates = (selection for anchor in _anchors_of_pod(rules) for selection in self._anchored.get(anchor, ()))
        return [selection for selection in candidates if selection.selector.selects(rules)]

    def depended_services(self) -> list[api.ServiceId]:
        """Return the services that the required affinity or the hard spread of another one selects, sorted."""
        owners: dict[PodSelector, list[api.ServiceId]] = {}
        for service, (rules, _) in self._indexed.items():
            for pods in {*(term.pods for term in rules.affinity), *(term.pods for term in rules.hard_spread)}:
                owners.setdefault(pods, []).append(service)
        members = ((some, self._selections[pods].members.weights) for pods, some in owners.items())
        return sorted({service for some, services in members for service in services if some != [service]})

    def port_users(self, port: HostPort) -> list[ServiceSet]:
        """Return the services with a host port that excludes this one."""
        return [services for other, services in self._ports.get(port[:2], {}).items() if port.overlaps(other)]


def scoring_terms(rules: PodRules) -> list[tuple[PodTerm, int]]:
    """Return the terms by which a running pod attracts or repels others, with their weights."""
    return [*((term, HARD_WEIGHT) for term in rules.affinity), *((term, term.weight) for term in rules.preferred_pods)]


def sibling_selector(rules: PodRules) -> PodSelector:
    """Return the selector of the pods that have the same controller."""
    return PodSelector(namespaces=(rules.namespace,), controller=rules.controller)


def _selectors(rules: PodRules) -> tuple[PodSelector, ...]:
    own = tuple(pods for term in rules.terms for pods in (term.pods, term.pods.widened()))
    return (*own, sibling_selector(rules)) if rules.controller else own


def _read_service(service: api.Service) -> _Indexed | None:
    """Return None if the label is invalid: the filter then refuses all nodes, with the reason."""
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
    """Yield sets of anchors. Each selected pod has exactly one anchor of each set."""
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
