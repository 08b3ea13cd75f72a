"""The interface between a view and the Kubernetes rules. A group that is not pods gets no-op rules."""

# ruff: noqa: ARG002 - the neutral rules need few of their arguments

from collections.abc import Sequence
from typing import Any

import numpy as np

from swarmlab.api.label_keys import to_label_key
from swarmlab.formats.kubernetes.rules import POD_LABEL, ZONE, NodeRules, parse_label, to_label
from swarmlab.formats.kubernetes.store_labels import DEFAULT_SPREAD
from swarmlab.plugin import Flags, Group, Ints, PodPreferences, Refusals, Scores, Term
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler.columns.base_columns import BaseColumns
from swarmlab.scheduling.scheduler.columns.node_table import BranchNodeTable
from swarmlab.scheduling.scheduler.pods import default_spread
from swarmlab.scheduling.scheduler.pods.pod_filter import DomainLimit, PodFilter, filter_of
from swarmlab.scheduling.scheduler.pods.pod_preferences import pod_preferences, preference_scores, soft_taints
from swarmlab.scheduling.scheduler.pods.preference_costs import (
    has_stated_preferences,
    list_preference_keys,
    preference_ranks,
    spread_preferences,
)


class GroupRules:
    """The Kubernetes rules of a group. This base class has none, and serves all tasks that are not pods.

    Methods without a docstring are described under the same name in `ClusterView`.
    """

    #: Whether the default-spread filter (`last_refusals`) applies to the group.
    has_last_refusals = False

    def is_stepwise(self, table: BranchNodeTable) -> bool:
        """Return whether the tasks must be placed one by one, because each changes where the next may go."""
        return False

    def limits(self, room: Ints, table: BranchNodeTable, *, with_spread: bool) -> Sequence[DomainLimit]:
        """Return the per-domain limits that follow from the tasks' rules about each other.

        The narrowest domains come first, so that wider domains distribute only the capacity that remains.
        """
        return ()

    def spreads_by_default(self, group: Group) -> bool:
        """Return whether the tasks keep the default spreading of Kubernetes."""
        return False

    def avoids_failing(self, group: Group) -> bool:
        """Return whether the tasks should avoid nodes on which their service keeps failing."""
        return True

    def to_offered(self, group: Group, table: BranchNodeTable, *, is_scored: bool) -> Group:
        """Return the group to pass to its strategy, labeled so that the pods' preferences and spreading are kept.

        `is_scored`: scores or affinity terms may take precedence for the group.
        """
        return group

    def surround_keys(self, group: Group, table: BranchNodeTable, keys: list[Any]) -> list[Any]:
        """Return `keys`, the sort keys of scores that take precedence, with the pod's keys before and after them."""
        return keys

    def without_last_refusals(self, group: Group) -> Group:
        return group

    def last_refusals(self, group: Group, table: BranchNodeTable, others: Sequence[Refusals]) -> Sequence[Refusals]:
        """Return refusals for the less preferred and more crowded nodes, among those that `others` do not refuse."""
        return ()

    def node_conditions(self, group: Group) -> tuple[str, ...]:
        return group.constraints

    def move_domains(self, table: BranchNodeTable) -> Ints:
        return np.zeros(len(table), np.int64)

    def preferences(self, table: BranchNodeTable) -> PodPreferences | None:
        return None

    def spread_preferences(self, group: Group, table: BranchNodeTable) -> tuple[str, ...]:
        return group.preferences

    def tie_domains(self, group: Group, table: BranchNodeTable) -> Ints | None:
        return None

    def preference_ranks(self, group: Group, table: BranchNodeTable) -> Ints | None:
        return None

    def scores(self, table: BranchNodeTable) -> tuple[Scores, ...]:
        return ()


class _PodGroupRules(GroupRules):
    def __init__(self, group: Group, pod: PodFilter, host: Host) -> None:
        self._pod, self._host = pod, host
        self.has_last_refusals = default_spread.is_marked(group)

    def is_stepwise(self, table: BranchNodeTable) -> bool:
        return self._pod.is_stepwise(table)

    def limits(self, room: Ints, table: BranchNodeTable, *, with_spread: bool) -> Sequence[DomainLimit]:
        if not room.any():
            return ()
        return sorted(self._pod.limits(room, table, with_spread=with_spread), key=lambda limit: -len(limit.spare))

    def spreads_by_default(self, group: Group) -> bool:
        return (
            DEFAULT_SPREAD in group.labels
            and default_spread.wants_spreading(group, self._pod.rules)
            and not default_spread.gives_up_spreading(self._host.registry.select(group).strategy)
        )

    def avoids_failing(self, group: Group) -> bool:
        # kube-scheduler has no such rule, and a strategy that reproduces it must not get one.
        return default_spread.read_pod_spreading(self._host.registry.select(group).strategy) != "own"

    def to_offered(self, group: Group, table: BranchNodeTable, *, is_scored: bool) -> Group:
        by_default = self.spreads_by_default(group)
        return default_spread.to_offered(
            self._pod, group, table, self._host, by_default=by_default, is_scored=is_scored
        )

    def surround_keys(self, group: Group, table: BranchNodeTable, keys: list[Any]) -> list[Any]:
        if self.has_last_refusals:  # The default-spread filter has already applied the keys that precede the scores.
            if default_spread.is_marked_for_scores(group) and self.spreads_by_default(group):
                return [*keys, *default_spread.list_default_keys(self._pod, table)[1]]
            return keys
        if (zones := self.tie_domains(group, table)) is not None:
            taints, on_node = soft_taints(self._pod.rules.nodes, table.base.traits), table.tasks_of(group.service)
            return [taints, on_node, np.bincount(zones, on_node)[zones], *keys]
        if not keys or default_spread.is_spread_by_zone_only(group):
            return keys
        rules = self._pod.rules
        stated = list_preference_keys(self._pod, group.service, table) if has_stated_preferences(rules) else []
        # Such a strategy has the zone among its spread preferences, and evens out the nodes after the scores itself.
        declared = default_spread.read_pod_spreading(self._host.registry.select(group).strategy)
        levels_itself = declared in ("always", "level_nodes") and not (rules.soft_spread or rules.hard_spread)
        if levels_itself or not self.spreads_by_default(group):
            return [*stated, *keys]
        before, after = default_spread.list_default_keys(self._pod, table)
        return [*stated, *before, *keys, *after]

    def without_last_refusals(self, group: Group) -> Group:
        return default_spread.without_mark(group)

    def last_refusals(self, group: Group, table: BranchNodeTable, others: Sequence[Refusals]) -> Sequence[Refusals]:
        if not self.has_last_refusals:
            return ()
        return default_spread.crowded_nodes(self._pod, group, table, others, by_default=self.spreads_by_default(group))

    def node_conditions(self, group: Group) -> tuple[str, ...]:
        return (*group.constraints, to_label(self._pod.rules.nodes))

    def move_domains(self, table: BranchNodeTable) -> Ints:
        return self._pod.move_domains()

    def preferences(self, table: BranchNodeTable) -> PodPreferences | None:
        return pod_preferences(self._pod, table)

    def spread_preferences(self, group: Group, table: BranchNodeTable) -> tuple[str, ...]:
        keys = (*group.preferences, *spread_preferences(self._pod, table))
        by_default = self.spreads_by_default(group) and not self.has_last_refusals
        if by_default and default_spread.can_level_zones(self._pod, group.service, table):
            return tuple(dict.fromkeys((*keys, f"node.labels.{to_label_key(ZONE)}")))
        return keys

    def tie_domains(self, group: Group, table: BranchNodeTable) -> Ints | None:
        return table.base.traits.topology(ZONE).codes if default_spread.is_spread_by_node_only(group) else None

    def preference_ranks(self, group: Group, table: BranchNodeTable) -> Ints | None:
        return preference_ranks(self._pod, group.service, table)

    def scores(self, table: BranchNodeTable) -> tuple[Scores, ...]:
        return tuple(preference_scores(self._pod, table))


NO_RULES = GroupRules()


def rules_of(group: Group, base: BaseColumns, host: Host) -> GroupRules:
    """Return the group's Kubernetes rules, or `NO_RULES` if its tasks are not pods."""
    pod = filter_of(group, base) if POD_LABEL in group.labels else None
    return NO_RULES if pod is None else _PodGroupRules(group, pod, host)


def condition_mask(term: Term, base: BaseColumns) -> Flags | None:
    """Return a mask of the nodes that a pod's node rules allow, if `term.node` holds such rules as JSON; else None."""
    if not term.node.startswith("{"):
        return None
    traits = base.traits
    return traits.cached(term, lambda: traits.allowed(parse_label(term.node, NodeRules, POD_LABEL)).allowed)
