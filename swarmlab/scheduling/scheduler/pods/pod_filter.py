"""The filters of kube-scheduler for one workload: its own rules, and other workloads' rules that select its pods.

Resources are left to the filter that all tasks have. Source: Kubernetes 1.34, `pkg/scheduler/framework/plugins`:
nodeunschedulable, tainttoleration, nodeaffinity, nodeports, interpodaffinity and podtopologyspread.
"""

from collections.abc import Iterator, Sequence
from functools import cached_property
from typing import Final, NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.formats.kubernetes.rules import (
    ANY_ADDRESS,
    HOSTNAME,
    POD_LABEL,
    HostPort,
    PodRules,
    PodSelector,
    SpreadTerm,
    format_expressions,
    pod_rules,
)
from swarmlab.plugin import Flags, Group, Ints, Refusals, read_only
from swarmlab.scheduling.scheduler.columns.base_columns import BaseColumns
from swarmlab.scheduling.scheduler.columns.node_table import BranchNodeTable
from swarmlab.scheduling.scheduler.columns.node_traits import NODE_SELECTOR, TAINTS, LabelDomains, TraitColumns
from swarmlab.scheduling.scheduler.columns.service_index import PodServiceIndex, ServiceSet
from swarmlab.scheduling.scheduler.pods.pod_counts import PodCounter

#: Names of the filters.
POD_AFFINITY: Final = "pod-affinity"
TOPOLOGY_SPREAD: Final = "topology-spread"
HOST_PORTS: Final = "host-ports"
#: The filters whose refusals are reported with the pending code "constraints".
RULE_FILTERS = (NODE_SELECTOR, TAINTS, POD_AFFINITY, TOPOLOGY_SPREAD)
#: Unit of `need` and `have` in the refusals of a spread constraint.
PODS_ALLOWED = "pods allowed"
#: Kubernetes versions in which a term may select more pods than it declares; see `PodSelector.widened`. Nodes without a
#: version are treated as 1.34.
WIDENING_VERSIONS = ("1.34", "")
_NO_SERVICES = ServiceSet()
_UNLIMITED = np.iinfo(np.int32).max


class BoundTerm(NamedTuple):
    """A pod affinity or anti-affinity term, resolved to the services that it selects and to its topology domains."""

    services: ServiceSet
    topology: LabelDomains
    #: Whether the term selects the workload's own pods.
    counts_self: bool
    reason: str


class BoundSpread(NamedTuple):
    """A topology spread constraint, resolved to the services that it selects and to the nodes that it covers."""

    term: SpreadTerm
    services: ServiceSet
    topology: LabelDomains
    #: Mask of the nodes whose pods count for the constraint, and the distinct domain codes of these nodes.
    counted: Flags
    domains: Ints
    #: Whether a new pod of the workload itself counts toward the constraint.
    counts_self: bool

    def pods(self, counter: PodCounter) -> Ints:
        """Return the number of selected pods on each node; 0 on the nodes that the constraint ignores."""
        return counter.running(self.services) * self.counted

    def allowed(self, there: Ints) -> int:
        """Return the most pods that a domain may have: those of the emptiest domain, plus `maxSkew`.

        `there` has the pods of each domain. With fewer domains than `minDomains`, the emptiest counts as 0.
        """
        least = int(there[self.domains].min()) if len(self.domains) >= max(self.term.min_domains, 1) else 0
        return least + self.term.max_skew

    def spare(self, there: Ints) -> Ints:
        """Return how many more pods each domain can take, whatever other domains get. `there`: pods by domain."""
        spare: Ints = np.maximum(self.allowed(there) - there, 0)
        if len(self.domains) >= self.term.min_domains and len(self.domains):
            # Each pod in the emptiest domain raises the limit, until another domain is the emptiest.
            emptiest, *others = self.domains[np.argsort(there[self.domains], kind="stable")[:2]]
            spare[emptiest] += there[others[0]] - there[emptiest] if others else _UNLIMITED
        return spare


class DomainLimit(NamedTuple):
    """A per-domain limit: `spare` has the further pods that each domain can take, and `codes` each node's domain."""

    spare: Ints
    codes: Ints


class PodFilter:
    """The rules about one workload, resolved against one set of nodes and one version of the services.

    Args:
        declared: The workload's rules, as its manifest states them.
        index: The services.
        traits: The nodes.
        may_widen: Whether to reproduce kube-scheduler versions in which terms select more pods than declared.
    """

    def __init__(
        self, declared: PodRules, index: PodServiceIndex, traits: TraitColumns, *, may_widen: bool = True
    ) -> None:
        rules = declared.widened() if may_widen and traits.version in WIDENING_VERSIONS else declared
        self.declared, self.rules, self._index, self._traits = declared, rules, index, traits
        self.version = index.version
        self.nodes = traits.allowed(rules.nodes)
        self._ports = [(port, services) for port in rules.ports for services in index.port_users(port)]
        self.near = self._bind_affinity()
        self.apart = [
            BoundTerm(
                index.selection(term.pods).members,
                traits.topology(term.key),
                term.pods.selects(rules),
                f"must be apart from {format_pods(term.pods, rules)}{format_domain(term.key)}",
            )
            for term in rules.anti_affinity
        ]
        self.selected_by = index.selecting(rules)
        own = {(term.pods, term.key) for term in rules.anti_affinity}
        avoided = (
            BoundTerm(
                services,
                traits.topology(key),
                counts_self=False,
                reason=f"other pods must be apart from {format_pods(selection.selector, rules)}{format_domain(key)}",
            )
            for selection in self.selected_by
            for key, services in selection.avoiding.items()
            # Skip the term if the pod has the same term against those services: it refuses the same nodes.
            if (selection.selector, key) not in own or not services.weights.keys() <= selection.members.weights.keys()
        )
        # Sort for determinism: the order of the index depends on its history.
        self._avoided = sorted(avoided, key=lambda term: (term.reason, sorted(term.services.weights)))
        self.spread = self._bind_spread(rules.hard_spread)

    @cached_property
    def soft_spread(self) -> list[BoundSpread]:
        """The soft (`ScheduleAnyway`) spread constraints, resolved to their services and nodes."""
        return self._bind_spread(self.rules.soft_spread)

    def _bind_affinity(self) -> list[BoundTerm]:
        """Resolve the required affinity terms. An existing pod counts only if it matches all the terms."""
        rules, terms = self.rules, self.rules.affinity
        if not terms:
            return []
        first, *others = (self._index.selection(term.pods).members for term in terms)
        if others:
            first = ServiceSet({each: 1 for each in first.weights if all(each in some.weights for some in others)})
        counts_self = all(term.pods.selects(rules) for term in terms)
        pods = " that are also ".join(dict.fromkeys(format_pods(term.pods, rules) for term in terms))
        return [
            BoundTerm(
                first, self._traits.topology(term.key), counts_self, f"must be near {pods}{format_domain(term.key)}"
            )
            for term in terms
        ]

    def _bind_spread(self, terms: Sequence[SpreadTerm]) -> list[BoundSpread]:
        """Resolve spread constraints, all hard or all soft. A node counts only if it has all their topology labels."""
        topologies = [self._traits.topology(term.key) for term in terms]
        found = []
        for term, topology in zip(terms, topologies, strict=True):
            masks = [each.labelled for each in topologies]
            if term.honors_selectors:
                masks.append(self.nodes.selected)
            if term.honors_taints:
                masks.append(self.nodes.tolerated)
            counted: Flags = np.logical_and.reduce(masks)
            domains = np.flatnonzero(np.bincount(topology.codes[counted]))
            # A selector without conditions counts no pods.
            services = self._index.selection(term.pods).members if term.pods.labels else _NO_SERVICES
            counts_self = bool(term.pods.labels) and term.pods.selects(self.rules)
            found.append(BoundSpread(term, services, topology, counted, domains, counts_self))
        return found

    def as_declared(self) -> PodFilter:
        """Return this filter with the terms as the manifest states them, without version-specific widening."""
        return (
            self
            if self.rules == self.declared
            else PodFilter(self.declared, self._index, self._traits, may_widen=False)
        )

    def move_domains(self) -> Ints:
        """Return a number for each node, such that a move between equal numbers cannot affect a hard spread."""
        found = np.zeros(self._traits.n, np.int64)
        for spread in self.spread:
            if spread.counts_self and not spread.topology.is_by_node:
                pairs = found * (len(spread.topology.values) + 1) + spread.topology.codes
                found = np.unique(pairs, return_inverse=True)[1] + 1
        return found

    @cached_property
    def reads(self) -> frozenset[api.ServiceId]:
        """The services whose new pods may change the refusals."""
        sets = [services for _, services in self._ports] + [each.services for each in self.spread]
        sets += [term.services for term in (*self.near, *self.apart, *self._avoided)]
        return frozenset().union(*(services.weights for services in sets))

    def refusals(self, table: BranchNodeTable) -> list[Refusals]:
        """Return the refusals for the next pod.

        While pods are moving, a node must be feasible both before and after the old pods have stopped.
        """
        found = list(self._pod_refusals(PodCounter(table)))
        if table.replaced:
            after = list(self._pod_refusals(PodCounter(table, with_replaced=False)))
            found += [replace(later, mask=later.mask & ~now.mask) for now, later in zip(found, after, strict=True)]
            found += self._unevenly_moved(table)
        return [*self.nodes.refusals, *(refusal for refusal in found if np.count_nonzero(refusal.mask))]

    def _pod_refusals(self, counter: PodCounter) -> Iterator[Refusals]:
        for port, services in self._ports:
            reason = f"host port {_format_port(port)} already in use"
            yield Refusals(read_only(counter.present(services) > 0), reason, plugin=HOST_PORTS, kind="room")
        if self.near:
            around = self._near_pods(counter)
            for number, term in enumerate(self.near):
                mask = around[number] <= 0 if around else ~term.topology.labelled
                yield Refusals(read_only(mask), term.reason, plugin=POD_AFFINITY, kind="partner")
        for term in (*self.apart, *self._avoided):
            mask = term.topology.around(counter.present(term.services)) > 0
            yield Refusals(read_only(mask), term.reason, plugin=POD_AFFINITY, kind="apart")
        for spread, (unlabelled, reason) in zip(self.spread, self._spread_texts, strict=True):
            yield unlabelled
            there = spread.topology.sum(spread.pods(counter))
            allowed, have = spread.allowed(there), there[spread.topology.codes]
            mask = (have > allowed - spread.term.pods.selects(self.rules)) & spread.topology.labelled
            need = np.full(len(have), allowed)
            yield Refusals(read_only(mask), reason, need, have, PODS_ALLOWED, TOPOLOGY_SPREAD, "count")

    @cached_property
    def _spread_texts(self) -> list[tuple[Refusals, str]]:
        """For each hard spread constraint: (refusal of the nodes without its label, reason text for too much skew)."""
        return [
            (
                Refusals(
                    read_only(~spread.topology.labelled),
                    f"the label {spread.term.key} to spread over is missing",
                    plugin=TOPOLOGY_SPREAD,
                    kind="node",
                ),
                format_spread(spread.term, self.rules),
            )
            for spread in self.spread
        ]

    def _near_pods(self, counter: PodCounter) -> list[Ints]:
        """Return for each required affinity term the number of matching pods in each node's domain.

        Return an empty list if the pods have affinity to themselves and none exists yet: the first may go anywhere.
        """
        pods = counter.present(self.near[0].services)
        around = [term.topology.around(pods) for term in self.near]
        return [] if self.near[0].counts_self and not any(map(np.count_nonzero, around)) else around

    def _unevenly_moved(self, table: BranchNodeTable) -> Iterator[Refusals]:
        """Yield refusals for domains in which a moving pod would make the skew both worse and larger than allowed."""
        for spread, (_, reason) in zip(self.spread, self._spread_texts, strict=True):
            if not spread.counts_self or not len(spread.domains):
                continue
            before = spread.topology.sum(spread.pods(PodCounter(table)))
            after = spread.topology.sum(spread.pods(PodCounter(table, with_replaced=False)))
            excess = int(before.max()) - spread.allowed(before)
            if int(after.max()) - spread.allowed(after) > max(excess, 0):
                # The pod has left one of the emptiest domains, so its successor must go there.
                mask = (after > after[spread.domains].min())[spread.topology.codes]
                yield Refusals(read_only(mask), reason, plugin=TOPOLOGY_SPREAD, kind="count")

    def is_stepwise(self, table: BranchNodeTable) -> bool:
        """Return whether pods must be placed one by one, because each changes the feasibility of other nodes."""
        return (
            any(spread.counts_self for spread in self.spread)
            or any(term.counts_self and not term.topology.is_by_node for term in self.apart)
            or (bool(self.near) and not self._near_pods(PodCounter(table)))
        )

    def limits(self, room: Ints, table: BranchNodeTable, *, with_spread: bool) -> Iterator[DomainLimit]:
        """Yield per-domain limits within which any placement of several pods keeps the rules.

        The limits are conservative: placed one by one, more pods may fit. `room` is the capacity before these limits.
        """
        counter = PodCounter(table)
        if self.rules.ports:
            yield DomainLimit(np.ones(len(room), np.int64), np.arange(len(room)))
        if self.near and not self._near_pods(counter):
            # No pod of this self-affine workload exists yet. Confine all to the domains of the node with most capacity.
            best = int(room.argmax())
            inside = np.logical_and.reduce([term.topology.codes == term.topology.codes[best] for term in self.near])
            yield DomainLimit(np.array([0, _UNLIMITED]), inside.astype(np.int64))
        for term in self.apart:
            if term.counts_self:
                spare = np.ones(len(term.topology.values) + 1, np.int64)
                spare[0] = _UNLIMITED
                yield DomainLimit(spare, term.topology.codes)
        for spread in self.spread:
            if spread.counts_self and (with_spread or spread.topology.is_by_node):
                yield DomainLimit(spread.spare(spread.topology.sum(spread.pods(counter))), spread.topology.codes)


def pod_filter(labels_text: str, base: BaseColumns) -> PodFilter:
    """Return the cached filter for the pod rules that are encoded in a `POD_LABEL` value. Raises InvalidSpec."""
    traits, index = base.traits, base.pod_services
    slot: list[PodFilter] = traits.cached(labels_text, list)
    if not slot or slot[0].version != index.version:
        rules = pod_rules({POD_LABEL: labels_text})
        assert rules is not None, "the label is there"
        slot[:] = [PodFilter(rules, index, traits)]
    return slot[0]


def filter_of(group: Group, base: BaseColumns) -> PodFilter | None:
    """Return a group's pod filter; None if it has no pod rules, or invalid ones, which `pod_refusals` reports."""
    text = group.labels.get(POD_LABEL)
    try:
        return None if text is None else pod_filter(text, base)
    except api.InvalidSpec:
        return None


def pod_refusals(group: Group, table: BranchNodeTable) -> list[Refusals]:
    """Return the refusals of a group that has the label `POD_LABEL`."""
    try:
        return pod_filter(group.labels[POD_LABEL], table.base).refusals(table)
    except api.InvalidSpec as error:
        return [
            Refusals(read_only(np.ones(len(table), np.bool_)), f"invalid {error}", plugin=NODE_SELECTOR, kind="node")
        ]


def format_pods(pods: PodSelector, own: PodRules) -> str:
    """Describe a pod selector in words. The namespace is omitted if it is only that of the pod with the rules `own`."""
    if not pods.namespaces and pods.namespace_labels is None:
        return "no pods (the term has no selector)"
    text = f"pods with {format_expressions(pods.labels)}" if pods.labels else "all pods"
    if pods.namespace_labels == ():
        return f"{text} in any namespace"
    places = list(pods.namespaces)
    places += [f"namespaces with {format_expressions(pods.namespace_labels)}"] if pods.namespace_labels else []
    return text if places == [own.namespace] else f"{text} in {' or '.join(places)}"


def format_domain(key: str) -> str:
    """Return " by <topology key>", to append to a reason; empty for the hostname key."""
    return "" if key == HOSTNAME else f" by {key}"


def format_spread(term: SpreadTerm, own: PodRules) -> str:
    """Return a spread constraint in words."""
    by = format_domain(term.key) or " by node"
    return f"{format_pods(term.pods, own)} must be spread{by} with a skew of at most {term.max_skew}"


def _format_port(port: HostPort) -> str:
    return f"{'' if port.address == ANY_ADDRESS else f'{port.address}:'}{port.port}/{port.protocol.lower()}"
