"""Makes any strategy honor the preferences and default spreading of pods, which its node choice would override.

kube-scheduler spreads the pods of a ReplicaSet, StatefulSet or ReplicationController by zone and by node, although no
pod says so. Here, the feasible nodes are ranked by these keys in turn: the pod's own preferences, the zone with the
fewest pods of its controller, recent failures, the scores that take precedence, and the node with the fewest pods of
its controller. A spread constraint does not turn the defaults off, so a pod that asks to be spread is never spread less
than a pod that does not.

| strategy | how |
|---|---|
| `pod_spreading = "own"` | by its own rules, unless a score takes precedence; recent failures never count |
| "always", or "unscored" without scores | with the zone as a spread preference, unless the pod prefers otherwise |
| "level_nodes" | as "always", and with the zones as `tie_domains` if the pod asks only to be spread by node |
| all others | they get the pods one by one, in *marked* groups, for which a filter refuses all but the best nodes |

Only the pod's own preferences apply under a strategy with the aim "pack", and to services without the label
`DEFAULT_SPREAD`, such as those of early recordings.
"""

from collections.abc import Sequence
from typing import Final

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.formats.kubernetes.rules import HOSTNAME, ZONE, PodRules
from swarmlab.formats.kubernetes.store_labels import DEFAULT_SPREAD
from swarmlab.plugin import Flags, Group, Ints, Refusals, Strategy, find_failing_nodes, parse_switch, read_only
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler.columns.node_table import BranchNodeTable
from swarmlab.scheduling.scheduler.columns.service_index import sibling_selector
from swarmlab.scheduling.scheduler.pods.pod_counts import PodCounter
from swarmlab.scheduling.scheduler.pods.pod_filter import PodFilter
from swarmlab.scheduling.scheduler.pods.pod_preferences import attractions, preference_scores
from swarmlab.scheduling.scheduler.pods.preference_costs import (
    has_stated_preferences,
    list_preference_keys,
    preference_costs,
    preference_ranks,
)

#: Name of the filter.
DEFAULT_SPREAD_FILTER: Final = "default-spread"
#: Label of a *marked* group: its pods are placed one by one, through the default-spread filter. No pod can set it.
_MARK = "swarmlab.kube.one-by-one"
#: The value of `_MARK` if scores may take precedence. Spreading by node then comes after the scores, not in the filter.
_SCORED = "scored"
#: Label that names the only topology key by which the pods spread their own service. It is set if the strategy can do
#: that spreading itself, without the filter.
_ONLY_KEY = "swarmlab.kube.only-spread-key"


def gives_up_spreading(strategy: Strategy) -> bool:
    """Return whether the strategy may put all replicas into one zone, and on one node."""
    return strategy.aim == "pack"


def wants_spreading(group: Group, rules: PodRules) -> bool:
    """Return whether Kubernetes' default spreading would add a rule for these pods. The strategy is not considered."""
    if is_spread_by_zone_only(group):
        return False
    return bool(rules.controller) and parse_switch(group.labels.get(DEFAULT_SPREAD, "")) is not False


def is_marked(group: Group) -> bool:
    """Return whether the group's pods are placed one by one, through the default-spread filter."""
    return _MARK in group.labels


def is_marked_for_scores(group: Group) -> bool:
    """Return whether the default-spread filter applies to the group, but lets scores choose the node in a zone."""
    return group.labels.get(_MARK) == _SCORED


def is_spread_by_zone_only(group: Group) -> bool:
    """Return whether the pod's constraint evens out the zones and its strategy the nodes, so defaults add nothing."""
    return group.labels.get(_ONLY_KEY) == ZONE


def is_spread_by_node_only(group: Group) -> bool:
    """Return whether the pods ask only to be spread by node, so that their strategy uses zones just to break ties."""
    return group.labels.get(_ONLY_KEY) == HOSTNAME


def _with_label(group: Group, key: str, value: str) -> Group:
    return replace(group, labels={**group.labels, key: value})


def without_mark(group: Group) -> Group:
    """Return the group without the label that turns on the default-spread filter."""
    if not is_marked(group):
        return group
    return replace(group, labels={key: value for key, value in group.labels.items() if key != _MARK})


def read_pod_spreading(strategy: Strategy) -> str:
    """Return the `pod_spreading` that the strategy's own class declares; empty if it is only inherited."""
    return strategy.pod_spreading if "pod_spreading" in vars(type(strategy)) else ""


def to_offered(
    pod: PodFilter, group: Group, table: BranchNodeTable, host: Host, *, by_default: bool, is_scored: bool
) -> Group:
    """Return the group to pass to its strategy, labeled so that the pods' preferences and spreading are kept.

    The slow one-by-one filter is chosen only if the strategy cannot keep them itself. `by_default`: the default
    spreading applies. `is_scored`: scores may take precedence for the group.
    """
    declared = read_pod_spreading(host.registry.select(group).strategy)
    # A plugin's limit is split among the nodes without regard to their zones.
    may_level = declared == "level_nodes" and not host.hooks.limits
    if may_level and by_default and group.count > 1 and _has_zones(table):
        key = _find_only_spread_key(pod, group.service, table)
        # A hard constraint with a `maxSkew` above 1 does not even out the zones.
        levels_zones = pod.rules.soft_spread or any(term.max_skew == 1 for term in pod.rules.hard_spread)
        if key == HOSTNAME or (key == ZONE and levels_zones):
            return _with_label(group, _ONLY_KEY, key)
    if _needs_filter(pod, group, table, host, by_default=by_default, is_scored=is_scored):
        return _with_label(group, _MARK, _SCORED if is_scored else "true")
    return group


def _needs_filter(
    pod: PodFilter, group: Group, table: BranchNodeTable, host: Host, *, by_default: bool, is_scored: bool
) -> bool:
    rules, strategy = pod.rules, host.registry.select(group).strategy
    if not by_default and (group.job or not has_stated_preferences(rules)):  # A job is placed as a whole.
        return False
    declared = "" if gives_up_spreading(strategy) else read_pod_spreading(strategy)
    if declared in ("", "own"):
        return not declared
    if declared == "unscored" and (is_scored or host.hooks.costs or _has_preferences(pod, table)):
        return True
    # The strategy nests its spread keys, which is wrong for overlapping domains. It would also break a tie between two
    # racks without regard to their nodes.
    if any(term.key not in (HOSTNAME, ZONE) for term in rules.soft_spread):
        return True
    if not (by_default and _has_zones(table)):
        return False
    is_about_itself = any(term.pods.selects(rules) for term in rules.preferred_pods)
    return is_about_itself or not can_level_zones(pod, group.service, table)


def _has_preferences(pod: PodFilter, table: BranchNodeTable) -> bool:
    return bool(pod.rules.preferred_pods) or next(preference_scores(pod, table), None) is not None


def _find_only_spread_key(pod: PodFilter, service: api.ServiceId, table: BranchNodeTable) -> str:
    """Return the one topology key by which the pod spreads its own service, if it has no other preference; else ""."""
    rules = pod.rules
    keys = {term.key for term in (*rules.soft_spread, *rules.hard_spread)}
    if len(keys) != 1 or rules.preferred_nodes or attractions(pod, table, with_required=False):
        return ""
    siblings = table.base.pod_services.selection(sibling_selector(rules)).members
    counted = [siblings, *(each.services for each in (*pod.spread, *pod.soft_spread))]
    return keys.pop() if all(services.weights.keys() == {service} for services in counted) else ""


def can_level_zones(pod: PodFilter, service: api.ServiceId, table: BranchNodeTable) -> bool:
    """Return whether the pods may be spread evenly over the zones.

    They may if there are several zones, the pod prefers none of them, and none of its other spreading rules has
    priority.
    """
    rules = pod.rules
    soft_keys = {term.key for term in rules.soft_spread}
    if (soft_keys and ZONE not in soft_keys) or _puts_nodes_first(rules):
        return False
    if not _has_zones(table) or any(term.weight > 0 and term.pods.selects(rules) for term in rules.preferred_pods):
        return False
    ranks, allowed = preference_ranks(pod, service, table), pod.nodes.selected & pod.nodes.tolerated
    if ranks is None or not allowed.any():
        return True
    zones, ranks = table.base.traits.topology(ZONE).codes[allowed], ranks[allowed]
    return bool(np.isin(zones, zones[ranks == ranks.min()]).all())


def _puts_nodes_first(rules: PodRules) -> bool:
    """Return whether the pods have a hard spread by node but not by zone. Evening out zones would use up their skew."""
    keys = {term.key for term in rules.hard_spread}
    return HOSTNAME in keys and ZONE not in keys


def _has_zones(table: BranchNodeTable) -> bool:
    return len(table.base.traits.topology(ZONE).values) > 1


def list_default_keys(pod: PodFilter, table: BranchNodeTable) -> tuple[list[Ints], list[Ints]]:
    """Return the sort keys of the default spreading: those that precede the scores, and those that follow them.

    The keys count the pods of the same controller in each node's zone, and on each node. Nodes without a zone label
    form one zone.
    """
    on_node = PodCounter(table).running(table.base.pod_services.selection(sibling_selector(pod.rules)).members)
    in_zone = np.zeros_like(on_node)
    if _has_zones(table):
        zones = table.base.traits.topology(ZONE).codes
        in_zone = np.bincount(zones, on_node).astype(np.int64)[zones]
    return ([on_node, in_zone], []) if _puts_nodes_first(pod.rules) else ([in_zone], [on_node])


def crowded_nodes(
    pod: PodFilter, group: Group, table: BranchNodeTable, others: Sequence[Refusals], *, by_default: bool
) -> list[Refusals]:
    """Return refusals for all but the best feasible nodes, by preferences, default spreading and recent failures.

    A node is feasible unless the refusals in `others` exclude it. At least one feasible node always remains.
    """
    allowed = ~np.any([np.zeros(len(table), np.bool_), *(each.mask for each in others)], axis=0)
    if not allowed.any():
        return []
    before, after = list_default_keys(pod, table) if by_default else ([], [])
    failing = find_failing_nodes(group, table)
    preferred = _keep_lowest(allowed, list_preference_keys(pod, group.service, table))
    in_zone = _keep_lowest(preferred, before)
    healthy = in_zone if failing is None else _keep_lowest(in_zone, [failing.astype(np.int64)])
    emptiest = healthy if is_marked_for_scores(group) else _keep_lowest(healthy, after)
    refused = {
        "another node meets the pod's preferences better": allowed & ~preferred,
        "another zone or node has fewer pods of its controller": (preferred & ~in_zone) | (healthy & ~emptiest),
        "its pods keep failing there": in_zone & ~healthy,
    }
    return [Refusals(read_only(mask), why, plugin=DEFAULT_SPREAD_FILTER) for why, mask in refused.items() if mask.any()]


def _keep_lowest(nodes: Flags, keys: Sequence[Ints]) -> Flags:
    for key in keys:
        nodes = nodes & (key == key[nodes].min())
    return nodes


def is_less_spread(pod: PodFilter, service: api.ServiceId, table: BranchNodeTable, source: int, target: int) -> bool:
    """Return whether a move worsens the default spreading without improving any preference.

    `table` must not contain the moving pod. `source` and `target` are node indexes.
    """
    before, after = list_default_keys(pod, table)
    keys = [*before, *after]
    is_fuller = [key.item(target) for key in keys] > [key.item(source) for key in keys]
    return is_fuller and not any(
        each.costs[target] < each.costs[source] for each in preference_costs(pod, service, table)
    )
