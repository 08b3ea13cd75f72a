"""The part of a view that computes where a group fits, and how good each node is for it.

Each result combines four sources: the built-in `filters`, the `affinity` terms, the hooks of plugins, and the group's
own `GroupRules`, which Kubernetes pods have. Results are computed on first use, and cached for each group.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from functools import cached_property

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import (
    AFFINITY_LABEL,
    Flags,
    Floats,
    Group,
    Ints,
    Limit,
    PodPreferences,
    Refusals,
    ResolvedTerm,
    Scores,
    Term,
    format_term,
    merge_scores,
    read_only,
)
from swarmlab.plugin.decisions import TermScores
from swarmlab.plugin.precedence import has_nested_preferences
from swarmlab.plugin_host.calls.failing_rules import RuleState
from swarmlab.plugin_host.hooks.shortcuts import find_changing
from swarmlab.scheduling.scheduler.pods.group_rules import NO_RULES, GroupRules, condition_mask, rules_of
from swarmlab.scheduling.scheduler.pods.pod_batches import split_batch
from swarmlab.scheduling.scheduler.rules import affinity, filters
from swarmlab.scheduling.scheduler.rules.affinity_index import PluginTerm
from swarmlab.scheduling.scheduler.rules.failed_rules import to_refusals
from swarmlab.scheduling.scheduler.rules.pod_violations import find_pod_violations
from swarmlab.scheduling.scheduler.rules.tied_groups import (
    find_followers,
    inherit_priorities,
    leave_room,
    sort_rivals,
    sort_tied,
)
from swarmlab.scheduling.scheduler.rules.unchecked_tasks import find_rule_violations
from swarmlab.scheduling.scheduler.views.view_reads import StoreReads


class GroupCache:
    """Cached values of one group on one branch; None until they are computed."""

    __slots__ = (
        "capacity",
        "filtered",
        "group",
        "keys",
        "limits",
        "parts",
        "refusals",
        "rules",
        "scores",
        "term_scores",
    )

    def __init__(self, group: Group, rules: GroupRules) -> None:
        self.group = group
        self.rules = rules
        self.filtered: Sequence[Refusals] | None = None
        self.refusals: tuple[Refusals, ...] | None = None
        self.limits: tuple[Limit, ...] | None = None
        self.capacity: Ints | None = None
        self.parts: tuple[Scores, ...] | None = None
        #: The scores in `parts` that come from affinity terms.
        self.term_scores: Sequence[TermScores] = ()
        self.scores: Floats | None = None
        self.keys: list[Floats] | None = None


class PlacementRules(StoreReads):
    """The refusals, capacities and scores of groups on one branch, and the tasks that break their rules."""

    #: Whether this view is for one task of a group that is placed task by task; see `with_step`.
    _is_step = False
    #: {group id: cached values}
    _group_caches: dict[str, GroupCache]

    def _cache_of(self, group: Group) -> GroupCache:
        """Return the cache for this group object. Another object with the same id replaces it by an empty cache."""
        cached = self._group_caches.get(group.id)
        if cached is None or cached.group is not group:
            self.register_group(group)
            cached = self._group_caches[group.id] = GroupCache(group, self.rules(group))
        return cached

    def refusals(self, group: Group) -> tuple[Refusals, ...]:
        cached = self._cache_of(group)
        if cached.refusals is None:
            cached.refusals = tuple(self._compute_refusals(group, cached.rules))
        if self._root.may_lack_rules:
            return (*cached.refusals, *self.refuse_failed(group))
        return cached.refusals

    def refuse_failed(self, group: Group) -> Sequence[Refusals]:
        """Return a refusal of all nodes for each plugin whose hard rule for the group has failed so far.

        The view's cached results ignore failed rules, and computing them can cause a failure. So call this afterwards.
        """
        root, host = self._root, self._root.host
        self.gang_of(group)
        if not host.may_lack_rules:
            return ()
        blocks, refusals = root.failed_rules.get(group.id, (None, ()))
        if blocks != host.caller.blocks:
            states = host.find_rule_states(group).items()
            errors = {plugin: error for plugin, (state, error) in states if state is RuleState.FAILED}
            refusals = to_refusals(errors, len(self.table), self.snapshot)
            root.failed_rules[group.id] = host.caller.blocks, refusals
        if refusals:
            host.awaits_rule = True
        return refusals

    def gang_of(self, group: Group) -> str:
        """Return the name of the group's gang; empty if it has none."""
        root = self._root
        if not root.host.hooks.gangs:
            return ""
        key = group.id, group.count
        if key not in root.gangs:
            root.gangs[key] = root.host.gang(group)
        return root.gangs[key]

    def _compute_refusals(self, group: Group, rules: GroupRules) -> list[Refusals]:
        root, table = self._root, self.table
        refused = filters.refusals(group, table)
        if root.has_filters or self._is_step:
            refused += self._filter(group)
        terms = self.binding_terms(group)
        if terms:
            refused += affinity.hard_refusals(group, terms, table)
        if root.has_limits:
            refused += [refusal for refusal in map(_limit_refusals, self.limits(group)) if refusal.mask.any()]
        if root.needs_all_rules and (why := root.host.explain_distrust(group)):
            refused.append(Refusals(table.ready, why, plugin="moves", kind="closed"))
        if rules.has_last_refusals:
            refused += rules.last_refusals(group, table, refused)
        return refused

    def rules(self, group: Group) -> GroupRules:
        """Return the group's Kubernetes rules, or `NO_RULES` if its tasks are not pods."""
        return rules_of(group, self._root.base, self._root.host) if group.labels else NO_RULES

    def _filter(self, group: Group) -> list[Refusals]:
        root = self._root
        return [*self.read_filters(group), *(root.closed_nodes(group) if root.closed_nodes is not None else ())]

    def read_filters(self, group: Group) -> Sequence[Refusals]:
        if not self._root.host.registry.hooks.filters or self._root.skips_filters:
            return ()
        cached = self._cache_of(group)
        if cached.filtered is None:
            cached.filtered = self._root.host.filter(group, self) if self.needs_filters(group) else ()
        return cached.filtered

    @property
    def has_refusing_plugins(self) -> bool:
        """Whether a plugin has a filter or a limit."""
        hooks = self._root.host.hooks
        return bool(hooks.filters or hooks.limits)

    @property
    def calls_no_plugins(self) -> bool:
        """Whether a capacity query calls no plugin, and so has no side effects and may be skipped or repeated."""
        host = self._root.host
        has_hooks = self.has_refusing_plugins or host.hooks.scorers or host.hooks.gangs
        return self._root.terms_need_labels and not (has_hooks or host.may_lack_rules)

    def begin_round(self) -> None:
        """Mark the view as that of a round: from now on, plugin filters run only for tasks that have capacity."""
        self._root.is_of_round = True

    def needs_filters(self, group: Group) -> bool:
        if not (self._root.is_of_round and group.arrived):
            return True
        return bool(filters.resource_capacity(group, self.table).sum() >= (group.count if group.job else 1))

    def lacks_only_resources(self, group: Group) -> bool:
        """Return whether every node refuses the group, and only for lack of resources. Affinity is not checked."""
        return not self._root.has_limits and filters.lacks_only_resources(group, self.table)

    def find_tied_room(self, group: Group) -> Ints | None:
        ties = (each for each in self.binding_terms(group) if each.term.hard and not each.term.avoid)
        is_tied = group.id in self._root.followers or any(each.aims == (each.owner,) for each in ties)
        return self.capacity(group) if is_tied else None

    def is_unrelated(self, group: Group) -> bool:
        if group.preferences or group.id in self._root.followers or self.binding_terms(group):
            return False
        rules = self._cache_of(group).rules
        return not (rules.has_last_refusals or rules.spread_preferences(group, self.table))

    def close_nodes(self, find: Callable[[Group], list[Refusals]]) -> None:
        """Make this view and its branches also refuse the nodes that `find(group)` returns. Call before any read."""
        self._root.closed_nodes, self._root.has_filters = find, True

    def has_counting_rules(self, service: api.ServiceId) -> bool:
        """Return whether a node's capacity for the service may depend on tasks on other nodes, as with a zone limit."""
        root, hooks = self._root, self._root.host.hooks
        if service not in root.counting_rules:
            terms = self.binding_terms(self.group_of(service)) if self.snapshot.service(service) else ()
            has_terms = service in self.dependents or any(each.term.hard for each in terms)
            root.counting_rules[service] = bool(
                has_terms or root.has_limits or root.base.pod_services or find_changing(hooks.filters, hooks)
            )
        return root.counting_rules[service]

    def takes_move(self, group: Group, node: int, *, goes_ahead: bool) -> bool:
        """Return whether a node is feasible for the new task of a move.

        With `goes_ahead`, unmet affinity is ignored, because the plan moves the partner tasks there later.
        """
        if goes_ahead:
            return not any(each.mask[node] and each.kind != "partner" for each in self.refusals(group))
        return bool(self.capacity(group)[node] > 0)

    def plugin_refusals(self, group: Group) -> list[Refusals]:
        """Return the refusals of the hard terms, and of the filters and limits of plugins."""
        return [each for each in self.refusals(group) if each.plugin in self._root.host.hooks.plugins]

    def refused_by_plugins(self, group: Group) -> Flags:
        """Return the nodes that a hard term, or the filter or limit of a plugin, refuses."""
        refused = np.zeros(len(self.table), np.bool_)
        for each in self.plugin_refusals(group):
            refused |= each.mask
        return refused

    def capacity(self, group: Group) -> Ints:
        cached = self._cache_of(group)
        if cached.capacity is None:
            root = self._root
            has_filters = (
                root.has_filters
                or root.has_limits
                or self._is_step
                or root.needs_all_rules
                or cached.rules.has_last_refusals
            )
            # Fast paths for groups that only built-in filters apply to. They skip collecting the reasons.
            is_built_in = not (has_filters or root.followers or self.binding_terms(group))
            if is_built_in and group.count == 1:
                cached.capacity = filters.fits_one(group, self.table)
            elif is_built_in and group.count > 1 and filters.needs_only_resources(group):
                cached.capacity = read_only(filters.resource_capacity(group, self.table))
            else:
                cached.capacity = read_only(self._compute_capacity(group))
        if self._root.may_lack_rules and self.refuse_failed(group):
            return read_only(np.zeros_like(cached.capacity))
        return cached.capacity

    def _compute_capacity(self, group: Group) -> Ints:
        table = self.table
        room = self._limit_by_rules(filters.capacity(group, table, self.refusals(group)), group)
        whole = self._limit_by_domains(room, group)
        if not self._is_step and (followers := self._root.followers.get(group.id)):
            shared = self._limit_by_domains(leave_room(room, group, followers, self, table), group)
            return shared if shared.sum() >= min(group.count, int(whole.sum())) else whole
        return whole

    def _limit_by_domains(self, room: Ints, group: Group) -> Ints:
        """Return the capacity `room`, reduced so that affinity terms and plugin limits hold for any placement in it."""
        table, terms = self.table, self.binding_terms(group)
        if terms:
            service = self.snapshot.service(group.service) if group.service else None
            preassigned = service is not None and api.mode_of(service.spec).is_global
            room = affinity.limit_capacity(room, group, terms, table, preassigned=preassigned)
        for limit in self.limits(group):
            if (limit.room < group.count).any():
                packs = self._root.host.registry.select(group).strategy.aim == "pack"
                room = affinity.cap_per_domain(room, np.maximum(limit.room, 0), limit.places, group, table, packs=packs)
        return room

    def order_tied(self, groups: Sequence[Group]) -> Sequence[Group]:
        """Return the groups in an order in which their affinity and anti-affinity to each other can be met.

        From then on, `capacity` leaves space beside each group for the groups that must be placed near it.
        """
        is_tied = len(groups) > 1 and self._root.affinity_index.has_attraction
        followers = self._root.followers = find_followers(groups, self) if is_tied else {}
        for partner in followers:
            self._group_caches.pop(partner, None)
        groups = sort_tied(groups, followers) if followers else groups
        return sort_rivals(groups, followers, self) if len(groups) > 1 and self.has_rivals else groups

    @property
    def has_followers(self) -> bool:
        """Whether any group in the last `order_tied` call must be placed near another group of that call."""
        return bool(self._root.followers)

    def inherit_priorities(self, groups: Sequence[Group]) -> Mapping[str, int]:
        """Return {group id: inherited priority} for groups that a group of higher priority needs for its affinity."""
        return inherit_priorities(groups, self) if self.dependents else {}

    @property
    def has_ties(self) -> bool:
        """Whether any service has affinity terms or Kubernetes rules."""
        return bool(self._root.affinity_index.services_with_terms or self._root.base.pod_services)

    @property
    def has_rivals(self) -> bool:
        """Whether any service has an anti-affinity term that names its owner, as those of `apart` do."""
        return self._root.affinity_index.has_rivals

    def _limit_by_rules(self, room: Ints, group: Group, *, with_spread: bool = True) -> Ints:
        """Return the capacity `room`, reduced so that any placement in it keeps the pods' rules about each other."""
        if group.count > 1:
            for spare, codes in self.rules(group).limits(room, self.table, with_spread=with_spread):
                room = affinity.cap_per_domain(room, spare, codes, group, self.table)
        return room

    def batches(self, groups: Sequence[Group]) -> tuple[tuple[Group, ...], ...]:
        if not self._root.base.pod_services:
            return (tuple(groups),)
        batches = tuple(split_batch([*map(self.to_offered, groups)], self.table, self._to_single))
        self._root.batched = tuple(groups) if len(batches) > 1 else ()
        return batches

    def to_offered(self, group: Group) -> Group:
        """Return the group to pass to its strategy. For pods, it may have labels that enforce default spreading."""
        rules = self.rules(group)
        return (
            group
            if rules is NO_RULES
            else rules.to_offered(group, self.table, is_scored=self._may_take_precedence(group))
        )

    @property
    def batched_groups(self) -> tuple[Group, ...]:
        return self._root.batched

    def _to_single(self, group: Group) -> Group:
        single = self._root.singles[group.id] = replace(group, count=1)
        return single

    def node_conditions(self, group: Group) -> tuple[str, ...]:
        return self.rules(group).node_conditions(group)

    def move_domains(self, group: Group) -> Ints:
        return read_only(self.rules(group).move_domains(self._root.table))

    @property
    def depended_services(self) -> tuple[api.ServiceId, ...]:
        return self._root.depended_services

    def pod_preferences(self, group: Group) -> PodPreferences | None:
        return self.rules(group).preferences(self.table)

    def _is_pod(self, group: Group) -> bool:
        return self.rules(group) is not NO_RULES

    def spread_preferences(self, group: Group) -> tuple[str, ...]:
        if not group.labels:
            return group.preferences
        # Cached, because a plan queries each service several times, with groups that differ only in their count.
        one, found = replace(group, count=1), self._spread_keys.get(group.id)
        if found is None or found[0] != one:
            found = self._spread_keys[group.id] = one, self.rules(group).spread_preferences(group, self.table)
        return found[1]

    @cached_property
    def _spread_keys(self) -> dict[str, tuple[Group, tuple[str, ...]]]:
        """Cache {group id: (the group with a count of 1, its `spread_preferences`)}."""
        return {}

    def tie_domains(self, group: Group) -> Ints | None:
        return self.rules(group).tie_domains(group, self.table) if group.labels else None

    def preference_ranks(self, group: Group) -> Ints | None:
        return self.rules(group).preference_ranks(group, self.table) if group.labels else None

    def limits(self, group: Group) -> tuple[Limit, ...]:
        """Return the plugins' limits for the group, sorted so that limits with more (narrower) domains come first."""
        if not self._root.has_limits:
            return ()
        cached = self._cache_of(group)
        if cached.limits is None:
            # Narrow domains come first, so that wider domains distribute only the capacity that remains.
            cached.limits = tuple(sorted(self._root.host.limit(group, self), key=lambda limit: -len(limit.room)))
        return cached.limits

    def capacity_without_affinity(self, group: Group) -> Ints:
        return self.capacity(group) if self.limits(group) else self.node_capacity(group)

    def are_independent(self, groups: Sequence[Group]) -> bool:
        root = self._root
        if root.host.hooks.filters or root.has_limits or root.host.hooks.scorers or root.base.pod_services:
            return False
        for group in groups:
            has_other_resources = group.host_ports or group.reservation.generic or group.reservation.devices
            if has_other_resources or group.job or group.id in root.followers or self.binding_terms(group):
                return False
            if root.may_lack_rules and self.refuse_failed(group):
                return False
        services = [group.service for group in groups if group.service]
        return len(set(services)) == len(services)

    def domain_limits(self, group: Group) -> tuple[tuple[Ints, Ints], ...]:
        return tuple((limit.places.astype(np.int64), np.maximum(limit.room, 0)) for limit in self.limits(group))

    def node_capacity(self, group: Group) -> Ints:
        refused = filters.refusals(group, self.table)
        refused += self._filter(group)
        # The default-spread filter picks among the nodes that all other rules allow, so use the refusals of all rules.
        if self.rules(group).has_last_refusals:
            refused = [*self.refusals(group)]
        room = self._limit_by_rules(filters.capacity(group, self.table, refused), group, with_spread=False)
        for mask in affinity.excluded_nodes(self.binding_terms(group), self.table):
            room[mask] = 0
        if self._root.may_lack_rules and self.refuse_failed(group):
            room[:] = 0
        return read_only(room)

    def score_parts(self, group: Group) -> tuple[Scores, ...]:
        cached = self._cache_of(group)
        if cached.parts is None:
            host = self._root.host
            # Skip the scorers of a job that fits only in part: its filters are not called, and a score may rely on
            # them.
            is_unfiltered = group.job and host.hooks.filters and not self.needs_filters(group)
            parts = (() if is_unfiltered else host.score(group, self)) + cached.rules.scores(self.table)
            terms = self.binding_terms(group)
            if terms:
                cached.term_scores = affinity.weighted_scores(group, terms, self.table)
                parts = (*parts, *(each.scores for each in cached.term_scores))
            cached.parts = parts
        return cached.parts

    def list_term_scores(self, group: Group) -> Sequence[TermScores]:
        self.score_parts(group)
        return self._cache_of(group).term_scores

    def list_deciders(self, group: Group) -> list[str]:
        """Return the names of the scores and soft terms that take precedence for the group."""
        return (
            [part.plugin for part in self.score_parts(group) if part.decides]
            if self._may_take_precedence(group)
            else []
        )

    def _may_take_precedence(self, group: Group) -> bool:
        return bool(self._root.host.hooks.scorers) or any(each.term.decides for each in self.binding_terms(group))

    def _list_deciding_keys(self, group: Group, room: Ints | Flags | None = None) -> list[Floats]:
        if has_nested_preferences(group):
            return super()._list_deciding_keys(group, room)
        cached = self._cache_of(group)
        if cached.keys is None:
            cached.keys = super()._list_deciding_keys(group)
        return cached.keys

    def _sum_deciding_scores(self, group: Group) -> Floats | None:
        # Shortcut: a pod's preferences are costly scores, too, but they never take precedence.
        return super()._sum_deciding_scores(group) if self._may_take_precedence(group) else None

    def _surround_keys(self, group: Group, keys: list[Floats]) -> list[Floats]:
        return self._cache_of(group).rules.surround_keys(group, self.table, keys)

    def _find_failing(self, group: Group) -> Flags | None:
        failing = super()._find_failing(group) if self._root.base.failures else None
        return failing if failing is not None and self.rules(group).avoids_failing(group) else None

    def scores(self, group: Group) -> Floats:
        cached = self._cache_of(group)
        if cached.scores is None:
            cached.scores = merge_scores(
                [part for part in self.score_parts(group) if not part.decides], len(self.table)
            )
        return cached.scores

    def terms(self, service: api.ServiceId) -> tuple[Term, ...]:
        index = self._root.affinity_index
        return tuple(term for _, term in index.terms_of(self._to_id(service))) if index.services_with_terms else ()

    def ranks(self, group: Group) -> Ints:
        terms = self.binding_terms(group)
        return affinity.ranks(group, terms, self.table) if terms else read_only(np.zeros(len(self.table), np.int64))

    @property
    def dependents(self) -> Mapping[api.ServiceId, tuple[api.ServiceId, ...]]:
        return self._root.affinity_index.find_dependents()

    def hard_terms(self, service: api.ServiceId) -> list[ResolvedTerm]:
        """Return the hard terms of the service itself."""
        return [each for each in self._root.affinity_index.own_terms(service) if each.term.hard]

    @property
    def has_hard_affinity(self) -> bool:
        """Whether a service has a hard term, or a pod has a required rule about pods."""
        root = self._root
        return root.affinity_index.has_hard_terms or any(
            each.is_about_pods for _, each in root.base.pod_services.rules()
        )

    def hard_choices(self, service: api.ServiceId, text: str = "") -> list[ResolvedTerm]:
        """Return the service's hard terms, with each "A else B" split into A and B. `text` selects a single term."""
        chosen = (each for each in self.hard_terms(service) if not text or text == format_term(each.term))
        return [choice for each in chosen for choice in each.choices or (each,)]

    def term_violations(self, services: Collection[api.ServiceId]) -> tuple[api.Violation, ...]:
        """Return the violations of the constraints and hard terms of these services."""
        return affinity.find_violations(services, self._root.affinity_index, self.table, self.node_of)

    def measure(self) -> dict[str, float]:
        """Return the plugins' custom metrics, and the metric `broken_affinity` if any task has a soft term."""
        return self._root.host.sample_measures(self) | self.measure_affinity()

    def measure_affinity(self) -> dict[str, float]:
        """Return {"broken_affinity": weighted fraction of violated soft terms}; empty if no task has a soft term."""
        share = affinity.compute_broken_share(self._root.affinity_index, self.table)
        return {} if share is None else {"broken_affinity": share}

    def violations(self) -> tuple[api.Violation, ...]:
        root = self._root
        services = root.constrained_services | root.affinity_index.services_with_terms
        broken = self.term_violations(services) if services else ()
        staying = (
            task
            for task in root.unchecked_tasks
            if task.id not in self._moved_tasks and task.id not in root.base.replaced
        )
        broken += (*find_rule_violations(staying, self.snapshot, self),)
        return tuple(sorted(broken + self._pod_violations, key=lambda each: each.service_id))

    @cached_property
    def _pod_violations(self) -> tuple[api.Violation, ...]:
        return (*find_pod_violations(self.table, self.node_of),) if self._root.base.pod_services else ()

    def holds(self, term: Term) -> Flags:
        for choice in term.otherwise:
            self.holds(choice)  # Raises if a fallback choice is invalid.
        mask = condition_mask(term, self._root.base)
        return affinity.node_term_mask(term, self.table) if mask is None else mask

    def binding_terms(self, group: Group) -> tuple[ResolvedTerm, ...]:
        root = self._root
        if not (root.has_affinity and (group.labels or group.service or not root.terms_need_labels)):
            return ()
        cached = root.binding_terms.get(group.id)
        if cached is None or (cached[0] is not group and cached[0] != group):
            own = self._read_own_terms(group)
            cached = root.binding_terms[group.id] = group, root.affinity_index.binding_terms(group, own)
        return cached[1]

    def _read_own_terms(self, group: Group) -> tuple[PluginTerm, ...]:
        """Return the affinity terms that plugins give the group. If terms come only from labels, few need a call."""
        root = self._root
        if root.terms_need_labels:
            if (known := root.affinity_index.find_label_terms(group)) is not None:
                return known
            if not any(key.startswith(AFFINITY_LABEL) for key in group.labels):
                return ()
        return root.host.affinity(group, self)


def _limit_refusals(limit: Limit) -> Refusals:
    """Return the nodes in domains whose limit is used up, as refusals."""
    mask = (limit.room <= 0)[limit.places]
    need = None if limit.need is None else np.full(len(mask), limit.need, np.int64)
    have = None if limit.have is None else limit.have[limit.places]
    return Refusals(read_only(mask), limit.reason, need, have, limit.unit, limit.plugin, "count")
