"""A pod's preferences as costs of nodes. The strategy `spread` places pods by them, and no move may raise a cost."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

import numpy as np

from swarmlab import api
from swarmlab.api.label_keys import to_label_key
from swarmlab.formats.kubernetes.rules import HOSTNAME, PodRules, PodTerm, SpreadTerm
from swarmlab.plugin import Ints, read_only
from swarmlab.scheduling.scheduler.columns.node_table import BranchNodeTable
from swarmlab.scheduling.scheduler.pods.pod_counts import PodCounter
from swarmlab.scheduling.scheduler.pods.pod_filter import BoundSpread, PodFilter, format_domain, format_pods
from swarmlab.scheduling.scheduler.pods.pod_preferences import attractions, preferred_nodes, soft_taints

#: Cost of a node that lacks the label of a soft spread constraint. kube-scheduler gives it the lowest score.
_UNLABELLED = np.iinfo(np.int32).max


class PreferenceCost(NamedTuple):
    """The cost of each node for the next pod, under one preference."""

    #: The cost of each node; lower is better.
    costs: Ints
    name: str
    #: Whether each pod of the workload raises the cost of its domain.
    spreads: bool = False
    #: Number of topology domains of the preference; 0 if it is about nodes, not pods.
    domains: int = 0


def preference_costs(pod: PodFilter, service: api.ServiceId, table: BranchNodeTable) -> Iterator[PreferenceCost]:
    """Yield the node costs of each preference of the pod, and of other pods about it, the most important first."""
    yield from _list_affinity_costs(pod, service, table)
    for spread in pod.soft_spread:
        yield _spread_cost(spread, pod.rules, PodCounter(table))


def steady_costs(pod: PodFilter, service: api.ServiceId, table: BranchNodeTable) -> Iterator[PreferenceCost]:
    """Yield the node costs of the preferences that do not spread the workload. Most pods need no pod count for this."""
    yield from _list_affinity_costs(pod, service, table, with_spreading=False)
    for spread in pod.soft_spread:
        if not spread.counts_self:
            yield _spread_cost(spread, pod.rules, PodCounter(table))


def _list_affinity_costs(
    pod: PodFilter, service: api.ServiceId, table: BranchNodeTable, *, with_spreading: bool = True
) -> Iterator[PreferenceCost]:
    traits, counter = table.base.traits, PodCounter(table)
    if traits.taints and (taints := soft_taints(pod.rules.nodes, traits)).any():
        yield PreferenceCost(taints, "the preference for nodes without PreferNoSchedule taints")
    if terms := preferred_nodes(pod, traits):
        names = " or ".join(name for _, _, name in terms)
        yield PreferenceCost(
            -np.sum([weight * met for weight, met, _ in terms], axis=0), f"the preference for nodes with {names}"
        )
    for each in sorted(attractions(pod, table, with_required=False), key=lambda each: -abs(each.weight)):
        spreads = each.weight * each.services.weights.get(service, 0) < 0
        if with_spreading or not spreads:
            costs = -each.weight * each.topology.around(counter.present(each.services))
            yield PreferenceCost(costs, f"the preference '{each.name}'", spreads, len(each.topology.values))


def foreign_spread(pod: PodFilter, service: api.ServiceId, table: BranchNodeTable) -> list[BoundSpread]:
    """Return the soft spread constraints of other workloads that count the pod."""
    index, found = table.base.pod_services, list[BoundSpread]()
    for other, rules in index.rules() if pod.selected_by else ():
        if other != service and any(term.pods.selects(pod.rules) for term in rules.soft_spread):
            terms = PodFilter(rules, index, table.base.traits).soft_spread
            found += (each for each in terms if service in each.services.weights)
    return found


def find_worsened(pod: PodFilter, service: api.ServiceId, table: BranchNodeTable, source: int, target: int) -> str:
    """Return the name of a preference that a move from `source` to `target` worsens; empty if there is none.

    `table` must not contain the moving pod.
    """
    others = (_spread_cost(each, pod.rules, PodCounter(table)) for each in foreign_spread(pod, service, table))
    found = (*preference_costs(pod, service, table), *others)
    return next((each.name for each in found if each.costs[target] > each.costs[source]), "")


def _spread_cost(spread: BoundSpread, rules: PodRules, counter: PodCounter) -> PreferenceCost:
    costs = np.where(spread.topology.labelled, spread.topology.around(spread.pods(counter)), _UNLABELLED)
    name = f"the soft spread of {format_pods(spread.term.pods, rules)}{format_domain(spread.term.key) or ' by node'}"
    return PreferenceCost(costs, name, spread.counts_self, len(spread.topology.values))


def _lenient_spread_cost(
    spread: BoundSpread, rules: PodRules, service: api.ServiceId, table: BranchNodeTable
) -> PreferenceCost:
    """Return the costs of a soft spread constraint, treating the nodes without its label as one more domain.

    kube-scheduler gives those nodes the lowest score and ignores their pods. As a strict order, that would stack all
    pods on the labeled nodes.
    """
    cost = _spread_cost(spread, rules, counter := PodCounter(table))
    if not spread.counts_self:
        return cost
    pods, domains = np.maximum(spread.pods(counter), table.tasks_of(service)), spread.topology.codes
    return cost._replace(costs=np.bincount(domains, pods).astype(np.int64)[domains])


def _spread_labels(rules: PodRules) -> list[str]:
    """Return the topology keys over which the pods of a workload prefer to be spread."""
    terms: list[SpreadTerm | PodTerm] = [
        *rules.soft_spread,
        *(each for each in rules.preferred_pods if each.weight < 0),
    ]
    return list(dict.fromkeys(term.key for term in terms if term.pods.labels and term.pods.selects(rules)))


def spread_preferences(pod: PodFilter, table: BranchNodeTable) -> tuple[str, ...]:
    """Return the node labels, except the hostname, that the pods prefer to be spread over, fewest domains first."""
    sizes = {key: len(table.base.traits.topology(key).values) for key in _spread_labels(pod.rules) if key != HOSTNAME}
    return tuple(f"node.labels.{to_label_key(key)}" for key in sorted(sizes, key=sizes.__getitem__))


def preference_ranks(pod: PodFilter, service: api.ServiceId, table: BranchNodeTable) -> Ints | None:
    """Return each node's rank by the pod's preferences other than spreading, 0 being best; None if all are equal."""
    if HOSTNAME in _spread_labels(pod.rules):
        # The pods want to be spread by node, and further ranks would put them all on the best node.
        columns = [soft_taints(pod.rules.nodes, table.base.traits)]
    else:
        columns = [each.costs for each in steady_costs(pod, service, table)]
    return to_ranks(columns)


def has_stated_preferences(rules: PodRules) -> bool:
    """Return whether the pod's manifest has a soft spread constraint or a preferred affinity."""
    return bool(rules.soft_spread or rules.preferred_pods or rules.preferred_nodes)


def list_preference_keys(pod: PodFilter, service: api.ServiceId, table: BranchNodeTable) -> list[Ints]:
    """Return one array of node costs for each preference, the most important first, for use under any strategy.

    Spreading over wide domains comes first, since the other preferences can still be met within a domain. Spreading by
    node leaves no such choice: it follows the taints, and precedes the other preferences.
    """
    costs = [*_list_affinity_costs(pod, service, table)]
    costs += (_lenient_spread_cost(each, pod.rules, service, table) for each in pod.soft_spread)
    spreading = sorted((each for each in costs if each.spreads), key=lambda each: each.domains)
    spreading_keys, others = [each.costs for each in spreading], [each.costs for each in costs if not each.spreads]
    if HOSTNAME not in _spread_labels(pod.rules):
        return [*spreading_keys, *others]
    # No topology has more domains than that of the hostname.
    return [*spreading_keys[:-1], soft_taints(pod.rules.nodes, table.base.traits), *spreading_keys[-1:], *others]


def to_ranks(columns: Sequence[Ints]) -> Ints | None:
    """Return each node's rank by several cost arrays, the first being most significant; None if all nodes are equal."""
    ranks = None
    for costs in columns:
        if len(costs) and np.ptp(costs):
            codes = np.unique(costs, return_inverse=True)[1]
            ranks = codes if ranks is None else np.unique(ranks * len(costs) + codes, return_inverse=True)[1]
    return None if ranks is None else read_only(ranks.astype(np.int64))
