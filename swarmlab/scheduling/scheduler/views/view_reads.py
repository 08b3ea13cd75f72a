"""The part of a view that reads the store: nodes, services, tasks and their usage."""

import random
from abc import abstractmethod
from collections.abc import Mapping
from functools import cached_property
from itertools import chain
from typing import Any
from weakref import WeakKeyDictionary

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.store import Snapshot
from swarmlab.framework.store.persistent_map import PersistentMap
from swarmlab.plugin import (
    PERCENTILE,
    WINDOW,
    AssumedRequests,
    Floats,
    Group,
    Ints,
    NodeContents,
    RunTimeHistory,
    ServiceView,
    TaskTable,
    TaskUsage,
    TaskView,
    Usage,
)
from swarmlab.plugin.names import to_only_service
from swarmlab.plugin.nodes import UsageSource
from swarmlab.plugin.standalone_tasks import TemplateCache
from swarmlab.plugin_host.hooks.shortcuts import find_changing
from swarmlab.plugin_host.host_view import ServiceChanges
from swarmlab.plugin_host.stepwise_view import StepwiseView
from swarmlab.scheduling.allocator import future_networks
from swarmlab.scheduling.scheduler.columns.demand import group_of_service, occupies_node
from swarmlab.scheduling.scheduler.columns.node_table import BranchNodeTable
from swarmlab.scheduling.scheduler.pods.pod_preferences import assumed_requests
from swarmlab.scheduling.scheduler.views.object_views import to_service_view
from swarmlab.scheduling.scheduler.views.usage import PlacementChain, stale_nodes
from swarmlab.scheduling.scheduler.views.view_state import SharedViewState

#: The empty {moved task: its node}, shared by all branches without moves.
NO_MOVES: PersistentMap[api.TaskId, api.NodeId] = PersistentMap()
#: {random generator, which identifies a scheduler or dry run: the serial number of its first view}
_FIRST_SERIALS = WeakKeyDictionary[random.Random, int]()


class StoreReads(StepwiseView):
    """The methods of a view that read nodes, services, tasks and usage. `SchedulerView` sets the attributes."""

    _root: SharedViewState[Any]
    _moved_tasks: PersistentMap[api.TaskId, api.NodeId]
    _added: PlacementChain

    @property
    @abstractmethod
    def table(self) -> BranchNodeTable:
        """The branch's node table, including the columns that only the built-in filters read."""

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
        """{old task: the newer task of its slot that replaces it}."""
        return self._root.base.replaced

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

    @cached_property
    def tasks(self) -> TaskTable:
        return self._root.task_tables.after_change(self.table.last_change)

    @cached_property
    def stored_tasks(self) -> TaskTable:
        return self._root.task_tables.after_moves(self._moved_tasks)

    def tasks_of(self, service: api.ServiceId) -> tuple[TaskView, ...]:
        tasks = self.snapshot.tasks_of(service) or chain(
            *map(self.snapshot.tasks_of, self._root.base.find_services(service))
        )
        return tuple(self._to_task_view(task) for task in tasks if occupies_node(task))

    @property
    def serial(self) -> int:
        return self._root.serial

    @property
    def scheduler_serial(self) -> int:
        return _FIRST_SERIALS.setdefault(self._root.rng, self._root.serial)

    @property
    def _serials(self) -> tuple[int, int, int]:
        return self._root.serials

    def _find_services(self, name: str | None = None, stack: str = "") -> tuple[ServiceView, ...]:
        if name is None:
            return tuple(self.services.values())
        stored = map(self.snapshot.service, self._root.base.find_services(name, stack))
        return tuple(map(to_service_view, filter(None, stored)))

    def _mark_lasting(self) -> None:
        self._root.lasting_measures += 1

    @property
    def lasting_measures(self) -> int:
        """How many custom metric calls on this view were marked as pure, and as independent of time and usage."""
        return self._root.lasting_measures

    @property
    def missing_services(self) -> list[str]:
        """The service names that `group_of` could not find on this view."""
        return self._root.missing_services

    def _list_service_changes(self, since: int) -> ServiceChanges:
        return self._root.service_cache.list_changes(self.services, since)

    def _to_id(self, service: str) -> api.ServiceId:
        return to_only_service(service, self._root.base.find_services(service))

    def _list_node_tasks(self, since: int = 0) -> tuple[int, Mapping[int, tuple[TaskView, ...]]]:
        return self._root.task_lists.read(self._root, self.table.last_change, since)

    @property
    def _template_cache(self) -> TemplateCache:
        return self._root.base.cached(TemplateCache, TemplateCache)

    def count_active(self) -> Ints:
        root = self._root
        return root.task_counts.count_added(root, self.table.last_change) + root.base.tasks

    def count_kind(self, kind: str) -> Ints:
        return self._root.task_counts.count_kind(self._root, self.table.last_change, kind)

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
        seen, moved = self._root.task_views.get(task.id) or self._root.convert_task(task), self._moved_tasks
        return replace(seen, node_id=moved[task.id]) if moved is not NO_MOVES and task.id in moved else seen

    def group_of(self, service: api.ServiceId, count: int = 1) -> Group:
        groups = self._root.service_groups
        if (group := groups.get(service)) is None:
            stored = self.snapshot.service(service) or self.snapshot.service(self._to_id(service))
            if stored is None:
                self._root.missing_services.append(str(service))
                raise api.NotFound(f"service {service} not found")
            group = groups[stored.id] = group_of_service(stored, 1, future_networks(stored, self.snapshot))
        # Return a new object, since a view's caches are keyed by the identity of the group.
        return self.register_group(replace(group, count=count))

    def register_group(self, group: Group) -> Group:
        """Register the group under its id, so that placements can refer to it, and return the group.

        If a group with that id is registered already, the one with the larger count is kept.
        """
        stored = self._root.groups.get(group.id)
        if stored is group:
            return group
        # Plans are checked against the registered object, so it must have the refusals that the strategy saw.
        if stored is None or stored.count < group.count or replace(stored, arrived=group.arrived) == group:
            self._root.groups[group.id] = group
        return group

    def assumed_requests(self) -> AssumedRequests | None:
        return assumed_requests(self.table)

    @property
    def kubernetes_version(self) -> str:
        return self._root.base.traits.version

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
        """Return whether `task` uses over 10% more CPU or memory than `other`, by any usage read from this view."""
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

    def node_of(self, task: api.Task) -> api.NodeId:
        """Return the node of a stored task on this branch."""
        return self._moved_tasks.get(task.id, task.node_id)
