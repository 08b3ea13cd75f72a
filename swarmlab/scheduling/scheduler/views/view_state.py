"""The state that a view shares with all its what-if branches: its inputs, and the caches that hold for all."""

import itertools
import random
from collections.abc import Callable, Mapping, Sequence, Set
from functools import cached_property

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import Group, MoveRules, Placement, Refusals, ResolvedTerm, RunTimeHistory, ServiceView, TaskView
from swarmlab.plugin.views import EqualTargets
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler.columns.base_columns import BaseColumns
from swarmlab.scheduling.scheduler.columns.demand import occupies_node
from swarmlab.scheduling.scheduler.columns.node_table import BranchNodeTable
from swarmlab.scheduling.scheduler.columns.node_tasks import NodeTaskLists
from swarmlab.scheduling.scheduler.columns.task_counts import TaskCounts
from swarmlab.scheduling.scheduler.columns.task_rows import TaskRows, TaskRowTracker
from swarmlab.scheduling.scheduler.columns.task_table import TaskTables
from swarmlab.scheduling.scheduler.rules.affinity_index import AffinityIndex
from swarmlab.scheduling.scheduler.rules.tied_groups import FollowingGroup
from swarmlab.scheduling.scheduler.rules.unchecked_tasks import list_unchecked
from swarmlab.scheduling.scheduler.views.branches import BranchCache, NumberedBranch
from swarmlab.scheduling.scheduler.views.object_views import ServiceViewCache, TaskViewCache
from swarmlab.scheduling.scheduler.views.run_times import load_run_times
from swarmlab.scheduling.scheduler.views.usage import BranchUsage, RowKeys, TaskColumns, add_up_usage, measure_usage

_SERIALS = itertools.count(1)


class SharedViewState[View: NumberedBranch]:
    """State that all branches of one view share."""

    #: Whether the view belongs to a scheduling round, which skips plugin filters for tasks that fit nowhere. Moves and
    #: explanations need the filters' results for full nodes, too.
    is_of_round = False
    #: Returns extra refusals for a group, such as nodes that are closed to moves or reserved for a job.
    closed_nodes: Callable[[Group], list[Refusals]] | None = None
    #: Whether plugin filters are skipped, as they are during `why_overbooked`.
    skips_filters = False
    lasting_measures = 0
    move_rules = MoveRules()
    #: Whether to refuse all nodes for a group while any plugin rule for it is unavailable. Set for moves, which can
    #: wait.
    needs_all_rules = False
    find_targets: Callable[[View, TaskView], EqualTargets] | None = None
    batched: tuple[Group, ...] = ()

    def __init__(
        self,
        base: BaseColumns,
        rng: random.Random,
        host: Host,
        affinity_index: AffinityIndex,
        row_tracker: TaskRowTracker,
    ) -> None:
        self.base, self.serial = base, next(_SERIALS)
        self.rng = rng
        self.host = host
        self.affinity_index = affinity_index
        self._row_tracker = row_tracker
        #: {group id: group} of all requested groups.
        self.groups: dict[str, Group] = {}
        #: {group id: a copy of the group with a count of 1}, for the groups that are placed task by task.
        self.singles: dict[str, Group] = {}
        self.stepwise: set[Placement] = set()
        #: {group id: the groups of the current batch that must be placed near it}
        self.followers: dict[str, list[FollowingGroup]] = {}
        self.task_views: dict[api.TaskId, TaskView] = {}
        self.node_tasks: dict[api.NodeId, tuple[api.Task, ...]] = {}
        #: {group id: (group, terms that apply to it)}
        self.binding_terms: dict[str, tuple[Group, tuple[ResolvedTerm, ...]]] = {}
        self.counting_rules: dict[api.ServiceId, bool] = {}
        self.branches: BranchCache[View] = BranchCache()
        #: The node table before any what-if change.
        self.table = BranchNodeTable.of(base)
        #: {(percentile, window): usage computed from the samples}
        self.measured: dict[tuple[float, api.Duration], BranchUsage] = {}
        self.missing_services: list[str] = []
        hooks = host.registry.hooks
        #: Copied from the host, since every branch reads these often.
        self.has_limits, self.has_affinity = hooks.limits, hooks.affinities
        self.has_usage = bool(hooks.usages or (host.usage_history and host.usage_history.samples))
        self.has_filters = bool(hooks.filters)
        #: Whether a plugin's rule may be missing after a fault. A strict host raises an error instead.
        self.may_lack_rules = not host.caller.strict
        #: Cache {group id: (`PluginCaller.blocks` when it was computed, the refusals of the group's failed rules)}
        self.failed_rules: dict[str, tuple[int, Sequence[Refusals]]] = {}
        #: Cache {(group id, number of tasks): name of the group's gang}
        self.gangs: dict[tuple[str, int], str] = {}
        #: Whether affinity terms come only from labels, so that a group without labels has no terms of its own.
        self.terms_need_labels = hooks.terms_need_labels and host.caller.on_call is None

    @cached_property
    def serials(self) -> tuple[int, int, int]:
        """Three cache keys: one unique to this view, one that changes with the nodes, and one with the services."""
        base, draw = self.base, _SERIALS.__next__
        return self.serial, base.cached("serial", draw), base.facts.get("serial", draw, base.view.table(api.Service))

    @cached_property
    def task_lists(self) -> NodeTaskLists:
        return self.base.cached(NodeTaskLists, lambda: NodeTaskLists(self.base.node_rows.index, self.snapshot.version))

    @cached_property
    def task_counts(self) -> TaskCounts:
        return self.base.cached(TaskCounts, lambda: TaskCounts(self.base.node_rows.index))

    @cached_property
    def task_rows(self) -> TaskRows:
        return self._row_tracker.read(self.base.view, self.base.node_rows)

    @cached_property
    def task_tables(self) -> TaskTables:
        return TaskTables(self.base, self.task_rows)

    @property
    def snapshot(self) -> Snapshot:
        return self.base.view

    @property
    def now(self) -> api.Instant:
        return self.base.now

    @property
    def replaced(self) -> Mapping[api.TaskId, api.TaskId]:
        return self.base.replaced

    def convert_task(self, task: api.Task) -> TaskView:
        """Return a stored task as strategies see it, and add it to `task_views`."""
        seen = self.task_cache.convert(task, self.base.now)
        seen = self.task_views[task.id] = replace(seen, replaced=True) if task.id in self.base.replaced else seen
        return seen

    @cached_property
    def services(self) -> Mapping[api.ServiceId, ServiceView]:
        table = self.base.view.table(api.Service)
        return self.base.facts.get("services", lambda: self.service_cache.convert(table.rows()), table)

    @property
    def service_cache(self) -> ServiceViewCache:
        return self.base.facts.get("service views", ServiceViewCache)

    @cached_property
    def service_groups(self) -> dict[api.ServiceId, Group]:
        """Cache {service: a group of one new task of the service}."""
        view = self.base.view
        return self.base.facts.get("groups", dict, view.table(api.Service), view.table(api.Network))

    @cached_property
    def task_cache(self) -> TaskViewCache:
        return self.base.facts.get("tasks", TaskViewCache, self.base.view.table(api.Service))

    @cached_property
    def placed_tasks(self) -> list[api.Task]:
        """The tasks from ASSIGNED to RUNNING."""
        table = self.base.view.table(api.Task)
        return self.base.facts.get("placed tasks", lambda: [*filter(occupies_node, table.rows())], table)

    @cached_property
    def run_times(self) -> RunTimeHistory:
        self.host.reads_run_times = True
        return self.host.preset_run_times or load_run_times(self.base.view)

    @cached_property
    def depended_services(self) -> tuple[api.ServiceId, ...]:
        dependents = self.affinity_index.find_dependents()
        by_terms = (service for service, owners in dependents.items() if owners != (service,))
        return tuple(sorted({*self.base.pod_services.depended_services(), *by_terms}))

    @cached_property
    def constrained_services(self) -> Set[api.ServiceId]:
        """Ids of the services with placement constraints."""
        return {
            service.id
            for service in self.base.view.services()
            if service.spec.task.placement is not None and service.spec.task.placement.constraints
        }

    @cached_property
    def unchecked_tasks(self) -> list[api.Task]:
        """The live tasks that were placed while a plugin's rule was unavailable. A strict host never has any."""
        hooks = self.host.hooks
        return list_unchecked(self.base.view) if (hooks.filters or hooks.limits) and not self.host.caller.strict else []

    def _read_usage_columns(self) -> TaskColumns:
        rows = self.task_rows
        return TaskColumns(rows, self.base.facts.get("usage keys", RowKeys, rows.store))

    def read_usage(self, percentile: float, window: api.Duration) -> BranchUsage | None:
        """Return the usage from plugins' samples, or without such a plugin from the cluster's; None without samples."""
        host, snapshot, now = self.host, self.base.view, self.base.now
        host.usage_reads += 1
        if self.has_usage and (percentile, window) not in self.measured:
            if not percentile <= 1:
                raise api.InvalidSpec(f"percentile is {percentile:g}, wanted: at most 1, such as 0.5 for the median")
            if not host.hooks.usages and host.usage_history is not None:
                columns = self.base.facts.get("usage", self._read_usage_columns, snapshot)
                measured = add_up_usage(host.usage_history, self.table, columns, now, percentile, window)
            elif (samples := host.usage(now)) is not None:
                measured = measure_usage(samples, self.table, snapshot, now, percentile, window)
            else:
                return None
            self.measured[percentile, window] = BranchUsage(measured, self.table, snapshot)
        return self.measured.get((percentile, window))
