"""Keeps the default spreading of Kubernetes, which a hint or a binding would overrule.

kube-scheduler spreads the pods of a ReplicaSet, StatefulSet or ReplicationController by zone and by node, unless they
have spread constraints. No pod states that. Here, the next pod goes to a zone with the fewest pods of its controller,
and there to a node with the fewest. Only nodes with room count, and the pod's own preferences come first.

| strategy | how |
|---|---|
| has the aim "pack" | not at all |
| `pod_spreading = "own"` | by its own rules |
| "always", or "unscored" without scores | with the zone as a spread preference, unless the pod prefers otherwise |
| all others | they get the pods one by one, in *marked* groups, for which a filter refuses the fuller zones and nodes |

It applies only to services with the label `DEFAULT_SPREAD`, so recordings without it replay as they were made.
"""

from collections.abc import Sequence
from typing import Final

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.formats.kubernetes.rules import ZONE, PodRules
from swarmlab.formats.kubernetes.store_labels import DEFAULT_SPREAD
from swarmlab.plugin import Group, Host, Ints, Refusals, Strategy, parse_switch, read_only
from swarmlab.scheduling.scheduler.columns.node_table import BranchNodeTable
from swarmlab.scheduling.scheduler.columns.service_index import sibling_selector
from swarmlab.scheduling.scheduler.pods.pod_counts import PodCounter
from swarmlab.scheduling.scheduler.pods.pod_filter import PodFilter
from swarmlab.scheduling.scheduler.pods.pod_preferences import preference_scores
from swarmlab.scheduling.scheduler.pods.preference_costs import preference_costs, preference_ranks, to_ranks

#: Name of the filter.
DEFAULT_SPREAD_FILTER: Final = "default-spread"
#: Label of a marked group. No pod can set it.
_MARK = "swarmlab.kube.one-by-one"


def gives_up_spreading(strategy: Strategy) -> bool:
    """Return whether the strategy may put all replicas into one zone, and on one node."""
    return strategy.aim == "pack"


def wants_spreading(group: Group, rules: PodRules) -> bool:
    """Return whether default spreading applies to these pods, unless their strategy gives it up."""
    is_default = bool(rules.controller) and not rules.hard_spread and not rules.soft_spread
    return is_default and parse_switch(group.labels.get(DEFAULT_SPREAD, "")) is not False


def is_marked(group: Group) -> bool:
    """Return whether the filter applies to the group."""
    return _MARK in group.labels


def with_mark(group: Group) -> Group:
    """Return the group with the filter."""
    return replace(group, labels={**group.labels, _MARK: "true"})


def without_mark(group: Group) -> Group:
    """Return the group without the filter."""
    if not is_marked(group):
        return group
    return replace(group, labels={key: value for key, value in group.labels.items() if key != _MARK})


def read_pod_spreading(strategy: Strategy) -> str:
    """Return `Strategy.pod_spreading`, unless it is only inherited."""
    return strategy.pod_spreading if "pod_spreading" in vars(type(strategy)) else ""


def needs_mark(pod: PodFilter, group: Group, table: BranchNodeTable, host: Host) -> bool:
    """Return whether the group's strategy keeps the default spreading of these pods only with the filter."""
    declared = read_pod_spreading(host.registry.select(group).strategy)
    if declared in ("", "own"):
        return not declared
    if declared == "unscored" and (host.hooks.scorers or host.hooks.costs or _has_preferences(pod, table)):
        return True
    is_about_itself = any(term.pods.selects(pod.rules) for term in pod.rules.preferred_pods)
    return _has_zones(table) and (is_about_itself or not can_level_zones(pod, group.service, table))


def _has_preferences(pod: PodFilter, table: BranchNodeTable) -> bool:
    return bool(pod.rules.preferred_pods) or next(preference_scores(pod, table), None) is not None


def can_level_zones(pod: PodFilter, service: api.ServiceId, table: BranchNodeTable) -> bool:
    """Return whether there are zones, and the pod prefers none of them."""
    rules = pod.rules
    if not _has_zones(table) or any(term.weight > 0 and term.pods.selects(rules) for term in rules.preferred_pods):
        return False
    ranks, allowed = preference_ranks(pod, service, table), pod.nodes.selected & pod.nodes.tolerated
    if ranks is None or not allowed.any():
        return True
    zones, ranks = table.base.traits.topology(ZONE).codes[allowed], ranks[allowed]
    return bool(np.isin(zones, zones[ranks == ranks.min()]).all())


def _has_zones(table: BranchNodeTable) -> bool:
    return len(table.base.traits.topology(ZONE).values) > 1


def _crowding(pod: PodFilter, table: BranchNodeTable) -> Ints:
    """Return a number for each node that sorts by the siblings in its zone, and then by those on it."""
    siblings = PodCounter(table).running(table.base.pod_services.selection(sibling_selector(pod.rules)).members)
    if not _has_zones(table):
        return siblings
    zones = table.base.traits.topology(ZONE).codes  # The nodes without the label are one zone.
    crowding: Ints = np.bincount(zones, siblings).astype(np.int64)[zones] * (int(siblings.max()) + 1) + siblings
    return crowding


def crowded_nodes(
    pod: PodFilter, service: api.ServiceId, table: BranchNodeTable, others: Sequence[Refusals]
) -> list[Refusals]:
    """Return the nodes for which another one is emptier and no less preferred. It never refuses the last node."""
    allowed = ~np.any([np.zeros(len(table), np.bool_), *(each.mask for each in others)], axis=0)
    if not allowed.any():
        return []
    crowding, ranks = _crowding(pod, table), to_ranks([each.costs for each in preference_costs(pod, service, table)])
    ranks = np.zeros(len(table), np.int64) if ranks is None else ranks
    least = np.full(int(ranks.max()) + 1, crowding.max())
    np.minimum.at(least, ranks[allowed], crowding[allowed])
    mask = allowed & (crowding > np.minimum.accumulate(least)[ranks])
    reason = "another zone or node has fewer pods of its controller"
    return [Refusals(read_only(mask), reason, plugin=DEFAULT_SPREAD_FILTER)] if mask.any() else []


def is_less_spread(pod: PodFilter, service: api.ServiceId, table: BranchNodeTable, source: int, target: int) -> bool:
    """Return whether a move crowds a zone or node without meeting a preference better. `table` lacks the pod."""
    crowding = _crowding(pod, table)
    return bool(crowding[target] > crowding[source]) and not any(
        each.costs[target] < each.costs[source] for each in preference_costs(pod, service, table)
    )
