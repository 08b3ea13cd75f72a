"""The cluster as strategies and plugins see it, built from columns.

**The problem.** A strategy asks what fits where, tries a placement, and asks again, perhaps thousands of times in one
round. Nothing of that may change the store, and afterwards its plan has to be checked.

**The idea.** A view never changes. `after` returns a *branch*: a new view whose table shares all unchanged columns.
Refusals, capacities and scores are computed at their first use, and cached for each group and branch. `branches`
remembers the steps that fitted, so the check of a plan seldom computes anything.

An answer joins four sources: the built-in `filters`, the `affinity` terms, the hooks of plugins, and the `GroupRules`
that a group brings along, as the pods of Kubernetes do.
"""

import random
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from functools import cached_property
from itertools import chain
from typing import Any

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.store import Snapshot
from swarmlab.framework.store.persistent_map import PersistentMap
from swarmlab.plugin import (
    PERCENTILE,
    WINDOW,
    AssumedRequests,
    Flags,
    Floats,
    Group,
    Ints,
    Limit,
    Move,
    MoveRules,
    Moves,
    NodeContents,
    NodeTable,
    Placement,
    Plan,
    PodPreferences,
    Refusals,
    Reservation,
    ResolvedTerm,
    RunTimeHistory,
    Scores,
    ServiceView,
    TaskUsage,
    TaskView,
    Term,
    Usage,
    format_term,
    merge_scores,
    read_only,
)
from swarmlab.plugin.hosting.shortcuts import find_changing
from swarmlab.plugin.hosting.stepwise import StepwiseView
from swarmlab.plugin.names import to_only_service
from swarmlab.plugin.nodes import UsageSource
from swarmlab.plugin.views import EqualTargets
from swarmlab.scheduling.allocator import future_networks
from swarmlab.scheduling.scheduler import affinity, filters
from swarmlab.scheduling.scheduler.branches import BranchStep, NoteFunction
from swarmlab.scheduling.scheduler.columns.demand import group_of_service, occupies_node
from swarmlab.scheduling.scheduler.columns.node_table import BranchNodeTable, with_task_moved
from swarmlab.scheduling.scheduler.columns.node_tasks import NodeTaskLists
from swarmlab.scheduling.scheduler.decision_history import LazyDecisionRecord
from swarmlab.scheduling.scheduler.object_views import to_reservation, to_service_view
from swarmlab.scheduling.scheduler.pod_violations import find_pod_violations
from swarmlab.scheduling.scheduler.pods.group_rules import GroupRules, condition_mask, rules_of
from swarmlab.scheduling.scheduler.pods.pod_batches import split_batch
from swarmlab.scheduling.scheduler.pods.pod_preferences import assumed_requests
from swarmlab.scheduling.scheduler.tied_groups import find_followers, leave_room, sort_rivals, sort_tied
from swarmlab.scheduling.scheduler.unchecked_tasks import find_rule_violations
from swarmlab.scheduling.scheduler.usage import PlacementChain, stale_nodes
from swarmlab.scheduling.scheduler.view_state import SharedViewState

#: Moves of a branch without any.
NOWHERE: PersistentMap[api.TaskId, api.NodeId] = PersistentMap()


class _GroupCache:
    """Cached values of one group on one branch; None until they are computed."""

    __slots__ = ("capacity", "filtered", "group", "limits", "parts", "refusals", "rules", "scores")

    def __init__(self, group: Group, rules: GroupRules) -> None:
        self.group = group
        self.rules = rules
        self.filtered: Sequence[Refusals] | None = None
        self.refusals: tuple[Refusals, ...] | None = None
        self.limits: tuple[Limit, ...] | None = None
        self.capacity: Ints | None = None
        self.parts: tuple[Scores, ...] | None = None
        self.scores: Floats | None = None


class SchedulerView(StepwiseView):
    """One branch of the cluster. Its caches live as long as the branch."""

    __slots__ = (
        "_added",
        "_group_caches",
        "_last_step",
        "_moved_tasks",
        "_root",
        "_table",
        "branch",
    )
    _is_step = False

    def __init__(
        self,
        root: "SharedViewState[SchedulerView]",
        table: BranchNodeTable | None = None,
        branch: int = 0,
        moved_tasks: PersistentMap[api.TaskId, api.NodeId] = NOWHERE,
        added: PlacementChain = None,
        last_step: "BranchStep[SchedulerView] | None" = None,
    ) -> None:
        self._root = root
        self._table = root.table if table is None and last_step is None else table
        #: The step that leads to this branch, until its table is computed.
        self._last_step = last_step
        self._moved_tasks = moved_tasks
        #: Number of the branch; the root has 0.
        self.branch = branch
        #: Tasks that this branch placed; kept only if usage is measured.
        self._added = added
        #: {group id: cached values}
        self._group_caches: dict[str, _GroupCache] = {}

    @property
    def snapshot(self) -> Snapshot:
        """Snapshot of the store that the view was built from."""
        return self._root.base.view

    @property
    def moved_tasks(self) -> Mapping[api.TaskId, api.NodeId]:
        """{task that the branch moved: its node}."""
        return self._moved_tasks

    @property
    def replaced_tasks(self) -> Mapping[api.TaskId, api.TaskId]:
        """{task that a newer one of its slot replaces: that one}."""
        return self._root.base.replaced

    @property
    def table(self) -> BranchNodeTable:
        """Node table, with the columns that only the built-in filters read."""
        if self._table is None:
            self._table = self._compute_table()
        return self._table

    @property
    def nodes(self) -> NodeTable:
        return self.table if self._table is None else self._table

    @property
    def version(self) -> int:
        return self._root.base.view.version

    @property
    def now(self) -> api.Instant:
        return self._root.base.now

    @property
    def rng(self) -> random.Random:
        return self._root.rng

    @property
    def options(self) -> Mapping[str, Any]:
        return self._root.host.hooks.options

    @property
    def real_time(self) -> bool:
        return self._root.host.real_time

    @property
    def is_estimate(self) -> bool:
        return self._root.host.is_estimate

    @property
    def has_static_scorers(self) -> bool:
        hooks = self._root.host.hooks
        return not find_changing(hooks.scorers, hooks)

    @property
    def services(self) -> Mapping[api.ServiceId, ServiceView]:
        return self._root.services

    def tasks_of(self, service: api.ServiceId) -> tuple[TaskView, ...]:
        tasks = self.snapshot.tasks_of(service) or chain(
            *map(self.snapshot.tasks_of, self._root.base.find_services(service))
        )
        return tuple(self._to_task_view(task) for task in tasks if occupies_node(task))

    @property
    def serial(self) -> int:
        return self._root.serial

    def find_services(self, name: str | None = None, stack: str = "") -> tuple[ServiceView, ...]:
        if name is None:
            return tuple(self.services.values())
        stored = map(self.snapshot.service, self._root.base.find_services(name, stack))
        return tuple(map(to_service_view, filter(None, stored)))

    def _to_id(self, service: str) -> api.ServiceId:
        return to_only_service(service, self._root.base.find_services(service))

    def list_node_tasks(self, since: int = 0) -> tuple[int, Mapping[int, tuple[TaskView, ...]]]:
        root = self._root
        if root.task_lists is None:
            root.task_lists = NodeTaskLists(
                root.table, (task for task in SchedulerView(root).all_tasks() if task.active)
            )
        return root.task_lists.read(self.table.last_change, since)

    def tasks_on(self, node: api.NodeId, service: api.ServiceId) -> tuple[TaskView, ...]:
        base = self._root.base
        if node not in base.node_rows.index and (at := self.nodes.index(node)) is not None:
            node = self.nodes.ids[at]
        if self._moved_tasks or (service and service not in base.services):
            return super().tasks_on(node, service)
        tasks = self._root.node_tasks.get(node)
        if tasks is None:
            tasks = self._root.node_tasks[node] = self.snapshot.tasks_on(node)
        return tuple([self._to_task_view(task) for task in tasks if task.service_id == service and occupies_node(task)])

    def all_tasks(self) -> tuple[TaskView, ...]:
        return tuple(map(self._to_task_view, self._root.placed_tasks))

    @property
    def run_times(self) -> RunTimeHistory:
        return self._root.run_times

    def is_settled(self, service: api.ServiceId) -> bool:
        base, service = self._root.base, self._to_id(service)
        active = sum(base.services.get(service, {}).values())
        return service not in base.shared and active == self.services[service].replicas

    def task(self, task: api.TaskId) -> TaskView | None:
        stored = self.snapshot.task(task)
        return self._to_task_view(stored) if stored is not None and occupies_node(stored) else None

    def _to_task_view(self, task: api.Task) -> TaskView:
        root = self._root
        seen = root.task_views.get(task.id)
        if seen is None:
            seen = root.task_cache.convert(task, root.base.now)
            seen = root.task_views[task.id] = replace(seen, replaced=True) if task.id in root.base.replaced else seen
        moved = self._moved_tasks
        return replace(seen, node_id=moved[task.id]) if moved is not NOWHERE and task.id in moved else seen

    def group_of(self, service: api.ServiceId, count: int = 1) -> Group:
        groups = self._root.service_groups
        if (group := groups.get(service)) is None:
            stored = self.snapshot.service(service) or self.snapshot.service(self._to_id(service))
            if stored is None:
                raise api.NotFound(f"service {service} not found")
            group = groups[stored.id] = group_of_service(stored, 1, future_networks(stored, self.snapshot))
        # A new object, since the caches of a view are those of exactly one.
        return self.register_group(replace(group, count=count))

    def register_group(self, group: Group) -> Group:
        """Store the group under its id. Of groups that differ only in their count, the largest is kept."""
        stored = self._root.groups.get(group.id)
        if stored is group:
            return group
        # A plan is checked with the stored object, which must have the refusals that the strategy has seen.
        if stored is None or stored.count < group.count or replace(stored, arrived=group.arrived) == group:
            self._root.groups[group.id] = group
        return group

    def _cache_of(self, group: Group) -> _GroupCache:
        """Return the cached values of exactly this group object."""
        cached = self._group_caches.get(group.id)
        if cached is None or cached.group is not group:
            self.register_group(group)
            cached = self._group_caches[group.id] = _GroupCache(group, self.rules(group))
        return cached

    def refusals(self, group: Group) -> tuple[Refusals, ...]:
        cached = self._cache_of(group)
        if cached.refusals is None:
            cached.refusals = tuple(self._compute_refusals(group, cached.rules))
        return cached.refusals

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
        """Return the rules that the group brings along."""
        return rules_of(group, self._root.base, self._root.host)

    def _filter(self, group: Group) -> list[Refusals]:
        root = self._root
        return [*self.read_filters(group), *(root.closed_nodes(group) if root.closed_nodes is not None else ())]

    def read_filters(self, group: Group) -> Sequence[Refusals]:
        if not self._root.host.hooks.filters:
            return ()
        cached = self._cache_of(group)
        if cached.filtered is None:
            cached.filtered = self._root.host.filter(group, self)
        return cached.filtered

    def with_step(self, group: Group, one: Group, refusals: Sequence[Refusals]) -> "SchedulerView":
        if one is not group:
            self._root.singles[group.id] = one
        return _TaskStepView(self, group, refusals)

    def find_tied_room(self, group: Group) -> Ints | None:
        ties = (each for each in self.binding_terms(group) if each.term.hard and not each.term.avoid)
        is_tied = group.id in self._root.followers or any(each.aims == (each.owner,) for each in ties)
        return self.capacity(group) if is_tied else None

    def after_steps(self, placement: Placement) -> "SchedulerView":
        self._root.stepwise.add(placement)
        return self._after_placement(placement, is_checked=True)

    def is_stepwise(self, placement: Placement) -> bool:
        return placement in self._root.stepwise

    def close_nodes(self, find: Callable[[Group], list[Refusals]]) -> None:
        """Add refusals to this view and to its branches. Call this before anything is read."""
        self._root.closed_nodes, self._root.has_filters = find, True

    @cached_property
    def move_rules(self) -> MoveRules:  # type: ignore[override]
        return self._root.move_rules

    def set_move_rules(
        self, rules: MoveRules, find_targets: Callable[["SchedulerView", TaskView], EqualTargets] | None = None
    ) -> None:
        """Set `move_rules`, and the function behind `move_targets`, for this view and its new branches."""
        self.move_rules = self._root.move_rules = rules
        self._root.find_targets = find_targets
        self._root.needs_all_rules = not self._root.host.caller.strict

    def _find_equal_targets(self, task: TaskView) -> EqualTargets:
        find = self._root.find_targets
        return super()._find_equal_targets(task) if find is None else find(self, task)

    def has_counting_rules(self, service: api.ServiceId) -> bool:
        """Return whether the room of a node for the service may depend on its tasks on other nodes."""
        root, hooks = self._root, self._root.host.hooks
        if service not in root.counting_rules:
            terms = self.binding_terms(self.group_of(service)) if self.snapshot.service(service) else ()
            has_terms = service in self.dependents or any(each.term.hard for each in terms)
            root.counting_rules[service] = bool(
                has_terms or root.has_limits or root.base.pod_services or find_changing(hooks.filters, hooks)
            )
        return root.counting_rules[service]

    def takes_move(self, group: Group, node: int, *, goes_ahead: bool) -> bool:
        """Return whether the node takes the new task of a move; see `Move.goes_ahead`."""
        if goes_ahead:
            return not any(each.mask[node] and each.kind != "partner" for each in self.refusals(group))
        return bool(self.capacity(group)[node] > 0)

    def refused_by_plugins(self, group: Group) -> Flags:
        """Return the nodes that a hard term, or the filter or limit of a plugin, refuses."""
        refused = np.zeros(len(self.table), np.bool_)
        for each in self.refusals(group):
            if each.plugin in self._root.host.hooks.plugins:
                refused |= each.mask
        return refused

    @contextmanager
    def refusing(
        self, refusals: list[Refusals], by_group: Mapping[str, list[Refusals]] | None = None
    ) -> Iterator["SchedulerView"]:
        """Yield a new branch on which these nodes take no task. Its branches are not valid after the context.

        `by_group` has other refusals for single groups.
        """
        root = self._root
        before = root.closed_nodes, root.has_filters
        outer = root.closed_nodes
        own = by_group or {}
        self.close_nodes(lambda group: [*(outer(group) if outer else ()), *own.get(group.id, refusals)])
        try:
            yield self.without_tasks(())
        finally:
            root.closed_nodes, root.has_filters = before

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
            if group.count == 1 and not (has_filters or root.followers or self.binding_terms(group)):
                # Only built-in filters refuse nodes, and few callers need to know which one does.
                cached.capacity = filters.fits_one(group, self.table)
            else:
                cached.capacity = read_only(self._compute_capacity(group))
        return cached.capacity

    def _compute_capacity(self, group: Group) -> Ints:
        table = self.table
        room = self._limit_by_rules(filters.capacity(group, table, self.refusals(group)), group)
        whole = self._limit_by_domains(room, group)
        if not self._is_step and (followers := self._root.followers.get(group.id)):
            shared = self._limit_by_domains(leave_room(room, group, followers, self, table), group)
            return shared if shared.sum() >= min(group.count, whole.sum()) else whole
        return whole

    def _limit_by_domains(self, room: Ints, group: Group) -> Ints:
        """Return `room`, reduced so that the terms and the limits of plugins hold, however it is filled."""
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
        """Return a batch in the order of `tied_groups`, and let `capacity` leave room for its followers."""
        is_tied = len(groups) > 1 and self._root.affinity_index.has_attraction
        followers = self._root.followers = find_followers(groups, self) if is_tied else {}
        for partner in followers:
            self._group_caches.pop(partner, None)
        groups = sort_tied(groups, followers) if followers else groups
        has_rivals = len(groups) > 1 and self._root.affinity_index.has_rivals
        return sort_rivals(groups, followers, self) if has_rivals else groups

    def total_room(self, group: Group) -> int:
        """Return the room of all nodes for the group. Pods that are placed one by one may have more than `capacity`."""
        room = int(self.capacity(group).sum())
        if not (0 < room < group.count and self.rules(group).is_stepwise(self.table)):
            return room
        view, one, placed = self, self._to_single(group), 0
        while placed < group.count and (allowed := view.capacity(one)).any():
            node = allowed.argmax()
            view, placed = view.after(Placement(one.id, np.array([node]), np.ones(1, np.int64))), placed + 1
        return max(room, placed)

    def _limit_by_rules(self, room: Ints, group: Group, *, with_spread: bool = True) -> Ints:
        """Return `room`, reduced so that the tasks keep their rules about each other, however it is filled."""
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
        """Return the group as its strategy gets it."""
        return self.rules(group).to_offered(group, self.table)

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

    def spread_preferences(self, group: Group) -> tuple[str, ...]:
        return self.rules(group).spread_preferences(group, self.table)

    def preference_ranks(self, group: Group) -> Ints | None:
        return self.rules(group).preference_ranks(group, self.table)

    def assumed_requests(self) -> AssumedRequests | None:
        return assumed_requests(self.table)

    @property
    def kubernetes_version(self) -> str:
        return self._root.base.traits.version

    def limits(self, group: Group) -> tuple[Limit, ...]:
        """Return the plugins' limits for the group, those over many domains first."""
        if not self._root.has_limits:
            return ()
        cached = self._cache_of(group)
        if cached.limits is None:
            # Wider domains distribute what the narrow ones leave.
            cached.limits = tuple(sorted(self._root.host.limit(group, self), key=lambda limit: -len(limit.room)))
        return cached.limits

    def capacity_without_affinity(self, group: Group) -> Ints:
        return self.capacity(group) if self.limits(group) else self.node_capacity(group)

    def domain_limits(self, group: Group) -> tuple[tuple[Ints, Ints], ...]:
        return tuple((limit.places.astype(np.int64), np.maximum(limit.room, 0)) for limit in self.limits(group))

    def node_capacity(self, group: Group) -> Ints:
        refused = filters.refusals(group, self.table)
        refused += self._filter(group)
        room = self._limit_by_rules(filters.capacity(group, self.table, refused), group, with_spread=False)
        for mask in affinity.excluded_nodes(self.binding_terms(group), self.table):
            room[mask] = 0
        return read_only(room)

    def score_parts(self, group: Group) -> tuple[Scores, ...]:
        cached = self._cache_of(group)
        if cached.parts is None:
            parts = self._root.host.score(group, self) + cached.rules.scores(self.table)
            terms = self.binding_terms(group)
            cached.parts = (*parts, *affinity.weighted_scores(group, terms, self.table)) if terms else parts
        return cached.parts

    def scores(self, group: Group) -> Floats:
        cached = self._cache_of(group)
        if cached.scores is None:
            cached.scores = merge_scores(
                [part for part in self.score_parts(group) if not part.decides], len(self.table)
            )
        return cached.scores

    def usage(self, group: Group | None = None, percentile: float = PERCENTILE, window: api.Duration = WINDOW) -> Usage:
        if (found := self._root.read_usage(percentile, window)) is None:
            return super().usage(group, percentile, window)
        return found.compute(group, self._added, self._moved_tasks)

    def task_usage(
        self, percentile: float = PERCENTILE, window: api.Duration = WINDOW
    ) -> Mapping[api.TaskId, TaskUsage]:
        found = self._root.read_usage(percentile, window)
        return super().task_usage(percentile, window) if found is None else found.tasks

    def uses_more(self, task: api.TaskId, other: api.TaskId) -> bool:
        """Return whether any usage that was read from the view is a tenth higher for the task than for the other."""
        pairs = ((each.tasks[task], each.tasks[other]) for each in self._root.measured.values())
        return any(a.nano_cpus > 1.1 * b.nano_cpus or a.memory_bytes > 1.1 * b.memory_bytes for a, b in pairs)

    @property
    def usage_source(self) -> UsageSource:
        host = self._root.host
        return "plugin" if host.hooks.usages else host.usage_history.source if host.usage_history else ""

    @property
    def usage_interval(self) -> api.Duration:
        host = self._root.host
        source = host.usage(self.now) if host.hooks.usages else host.usage_history
        return source.interval if source else api.Duration(0)

    @property
    def cost_plugins(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys(hook.plugin for hook in self._root.host.hooks.costs))

    def node_costs(self, contents: NodeContents) -> Floats:
        return self._root.host.cost(contents, self)

    def stale_nodes(self) -> frozenset[api.NodeId]:
        """Return the nodes that accept tasks but lack recent usage samples; empty if no plugin measures usage."""
        host = self._root.host
        return stale_nodes(host.usage(self.now), self.table, self.now) if host.hooks.usages else frozenset()

    def observing(self, note: "NoteFunction[SchedulerView]") -> AbstractContextManager[None]:
        """Call `note` for each step on any branch of this view, as `BranchCache.observing`."""
        return self._root.branches.observing(note)

    def note_for(self, placement: Placement) -> LazyDecisionRecord | None:
        """Return the note about exactly this placement object on this branch; None if there is none."""
        branches = self._root.branches
        number = branches.find(self.branch, placement)
        return branches.notes.pop(number) if branches.notes is not None and number is not None else None

    def after(self, change: Plan | Placement | Moves | Move) -> "SchedulerView":
        if isinstance(change, Placement):
            return self._after_placement(change)
        if isinstance(change, Plan):
            view = self
            for placement in change.placements:
                view = view._after_placement(placement)
            return view
        table, targets = self.table, {}
        for move in (change,) if isinstance(change, Move) else change.moves:
            table = self._with_move(table, move.task, move.to)
            targets[move.task] = table.ids[table.index(move.to) or 0]
        moved_tasks = self._moved_tasks.with_changes(targets)
        return SchedulerView(self._root, table, self._root.branches.new_branch(), moved_tasks, self._added)

    def why_infeasible(self, plan: Plan) -> str | None:
        branch: int | None = self.branch
        for number, placement in enumerate(plan.placements):
            if branch is not None:
                branch = self._root.branches.find(branch, placement)
            if branch is None:
                return self._find_misfit(plan, number)
        return None

    def _find_misfit(self, plan: Plan, start: int) -> str | None:
        """Return what of `plan` does not fit; placements before number `start` are known to fit."""
        view = self.after(Plan(plan.placements[:start])) if start else self
        for placement in plan.placements[start:]:
            group = self._root.groups[placement.group]
            if group.id in self._root.singles and placement.total == 1:
                # The last refusals are a preference, so a plan against them is valid.
                group = self.rules(group).without_last_refusals(self._root.singles[group.id])
            room = view.capacity(group)
            # `capacity` splits the limit of a domain among its nodes. More tasks on one node are fine if no term is
            # broken.
            at = None if _fits(placement, room) else view._overfull_node(group, placement)
            if at is not None:
                where = int(np.flatnonzero(placement.nodes == at)[0])
                node = self.table.ids[at]
                return (
                    f"{int(placement.counts[where])} tasks of the group {placement.group} on node {node}, "
                    f"which can take {int(room[at])}"
                )
            lacking = view.table.device_problem(group, placement) if placement.devices else ""
            if lacking:
                return lacking
            if placement is not plan.placements[-1]:
                view = view._after_placement(placement)
        return None

    def _overfull_node(self, group: Group, placement: Placement) -> int | None:
        """Return a node on which the placement, as a whole, puts more tasks than it can take; None if there is none."""
        counts = np.zeros(len(self.table), np.int64)
        counts[placement.nodes] = placement.counts
        over = counts > self._limit_by_rules(self.node_capacity(group), group)
        for places, room in self.domain_limits(group):
            over |= (counts > 0) & (np.bincount(places, counts, len(room)) > room)[places]
        if over.any():
            return int(over.argmax())
        return affinity.find_broken_node(counts, group, self.binding_terms(group), self.table)

    def _after_placement(self, placement: Placement, *, is_checked: bool = False) -> "SchedulerView":
        root = self._root
        branches = root.branches
        number = branches.find(self.branch, placement)
        added = (self._added, root.groups[placement.group], placement) if root.has_usage else None
        if number is not None:
            # The strategy has taken this step before. Its table is computed only if it is read.
            latest = branches.notes.view(number) if branches.notes is not None else None
            return latest or SchedulerView(root, None, number, self._moved_tasks, added, BranchStep(self, placement))
        number = (
            branches.add(self.branch, placement)
            if is_checked
            else self._number_after(root.groups[placement.group], placement)
        )
        view = SchedulerView(root, self._table_after(placement, self.table), number, self._moved_tasks, added)
        if branches.notes is not None:
            branches.notes.on_step(BranchStep(self, placement), view)
        return view

    def _number_after(self, group: Group, placement: Placement) -> int:
        """Return the number of the branch after the placement. It is cached if the placement is known to fit."""
        cached = self._group_caches.get(group.id)
        if (
            cached is None
            or (cached.group is not group and cached.group is not self._root.singles.get(group.id))
            or cached.capacity is None
            or not _fits(placement, cached.capacity)
        ):
            return self._root.branches.new_branch()
        if placement.devices and self.table.device_problem(group, placement):
            return self._root.branches.new_branch()
        return self._root.branches.add(self.branch, placement)

    def _table_after(self, placement: Placement, table: BranchNodeTable) -> BranchNodeTable:
        group = self._root.groups[placement.group]
        return table.with_tasks(group, placement.nodes, placement.counts, placement.devices)

    def _compute_table(self) -> BranchNodeTable:
        """Compute the table from the last branch that has one, and the steps since."""
        view, placements = self, []
        while view._table is None:
            assert view._last_step is not None, "a branch without a table has a step that leads to it"
            placements.append(view._last_step.placement)
            view = view._last_step.before
        table = view._table
        for placement in reversed(placements):
            table = self._table_after(placement, table)
        self._last_step = None
        return table

    def without_tasks(self, tasks: Iterable[api.TaskId]) -> "SchedulerView":
        """Return the branch without these tasks. Raises NotFound for a task that is on no node."""
        table, stored, places = self.table, self.snapshot.task, self._root.base.node_rows.index
        released: list[tuple[api.TaskId, int, Reservation]] = []
        for name in tasks:
            task = stored(name)
            if task and not (task.service_id or task.endpoint or self._moved_tasks) and occupies_node(task):
                reservation = to_reservation(task.spec.resources)
                if task.node_id in places and not table.has_devices(reservation):
                    released.append((name, places[task.node_id], reservation))
                    continue
            table = self._with_move(table, name, None)
        table = table.with_released(released) if released else table
        return SchedulerView(self._root, table, self._root.branches.new_branch(), self._moved_tasks, self._added)

    def with_room_of(self, tasks: Iterable[api.Task], sign: int) -> "SchedulerView":
        """Return the branch in which the CPUs, the memory and the ports of tasks are free (1), or used again (-1)."""
        table = self.table
        for task in tasks:
            if (place := table.index(task.node_id)) is not None:
                table = table.with_room(task, place, sign)
        return SchedulerView(self._root, table, self._root.branches.new_branch(), self._moved_tasks, self._added)

    def with_replaced(self, task_id: api.TaskId) -> "SchedulerView":
        """Return the branch in which a newer task replaces this one, which keeps its resources until that runs.

        The rules of Kubernetes must hold both with and without it.
        """
        task = self.snapshot.task(task_id)
        place = self.table.index(self.node_of(task)) if task is not None else None
        if task is None or place is None:
            raise api.NotFound(f"task {task_id} is on no node")
        table = self.table.with_replaced(self.group_of(task.service_id), place)
        return SchedulerView(self._root, table, self._root.branches.new_branch(), self._moved_tasks, self._added)

    def node_of(self, task: api.Task) -> api.NodeId:
        """Return the node of a stored task on this branch."""
        return self._moved_tasks.get(task.id, task.node_id)

    def terms(self, service: api.ServiceId) -> tuple[Term, ...]:
        index = self._root.affinity_index
        return tuple(term for _, term in index.terms_of(self._to_id(service))) if index.services_with_terms else ()

    def ranks(self, group: Group) -> Ints:
        terms = self.binding_terms(group)
        return affinity.ranks(group, terms, self.table) if terms else read_only(np.zeros(len(self.table), np.int64))

    @property
    def dependents(self) -> Mapping[api.ServiceId, tuple[api.ServiceId, ...]]:
        return self._root.dependents

    def hard_choices(self, service: api.ServiceId, text: str = "") -> list[ResolvedTerm]:
        """Return each choice of the service's hard terms: of all, or of the one with this text."""
        terms = (each for each in self._root.affinity_index.own_terms(service) if each.term.hard)
        chosen = (each for each in terms if not text or text == format_term(each.term))
        return [choice for each in chosen for choice in each.choices or (each,)]

    def term_violations(self, services: Collection[api.ServiceId]) -> tuple[api.Violation, ...]:
        """Return the violations of the constraints and hard terms of these services."""
        return affinity.find_violations(services, self._root.affinity_index, self.table, self.node_of)

    def measure(self) -> dict[str, float]:
        """Return the measures of the plugins, and `measure_affinity`."""
        return self._root.host.sample_measures(self) | self.measure_affinity()

    def measure_affinity(self) -> dict[str, float]:
        """Return the metric `broken_affinity`, if a task has a weighted term."""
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
        broken += (*find_pod_violations(self.table, self.node_of),) if root.base.pod_services else ()
        return tuple(sorted(broken, key=lambda each: each.service_id))

    def _with_move(self, table: BranchNodeTable, task_id: api.TaskId, to: api.NodeId | None) -> BranchNodeTable:
        task = self.snapshot.task(task_id)
        if task is None or not occupies_node(task):
            raise api.NotFound(f"task {task_id} is on no node")
        return with_task_moved(table, task, self.snapshot.service(task.service_id), self.node_of(task), to)

    def holds(self, term: Term) -> Flags:
        mask = condition_mask(term, self._root.base)
        return affinity.node_term_mask(term, self.table) if mask is None else mask

    def binding_terms(self, group: Group) -> tuple[ResolvedTerm, ...]:
        root = self._root
        if not root.has_affinity:
            return ()
        cached = root.binding_terms.get(group.id)
        if cached is None or cached[0] is not group:
            cached = (group, root.affinity_index.binding_terms(group, root.host.affinity(group, self)))
            root.binding_terms[group.id] = cached
        return cached[1]


class _TaskStepView(SchedulerView):
    """The view for one task of a group; see `with_step`. No hook is called again for it."""

    _is_step = True

    def __init__(self, before: SchedulerView, group: Group, refusals: Sequence[Refusals]) -> None:
        root = before._root
        super().__init__(root, before.table, root.branches.new_branch(), before._moved_tasks, before._added)
        self._before, self._group, self._filtered = before, group, refusals

    def _to_whole(self, group: Group) -> Group:
        return self._group if group.id == self._group.id else group

    def read_filters(self, group: Group) -> Sequence[Refusals]:
        return self._filtered if group.id == self._group.id else super().read_filters(group)

    def limits(self, group: Group) -> tuple[Limit, ...]:
        return self._before.limits(self._to_whole(group))

    def score_parts(self, group: Group) -> tuple[Scores, ...]:
        return self._before.score_parts(self._to_whole(group))

    def binding_terms(self, group: Group) -> tuple[ResolvedTerm, ...]:
        return self._before.binding_terms(self._to_whole(group))


def _fits(placement: Placement, room: Ints) -> bool:
    """Return whether every node has room for its tasks."""
    nodes, counts = placement.nodes, placement.counts
    if len(nodes) == 1:
        return bool(counts.item() <= room.item(nodes.item()))
    return bool((counts <= room[nodes]).all())


def _limit_refusals(limit: Limit) -> Refusals:
    """Return the nodes in domains whose limit is used up, as refusals."""
    mask = (limit.room <= 0)[limit.places]
    need = None if limit.need is None else np.full(len(mask), limit.need, np.int64)
    have = None if limit.have is None else limit.have[limit.places]
    return Refusals(read_only(mask), limit.reason, need, have, limit.unit, limit.plugin, "count")
