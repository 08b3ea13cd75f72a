"""Proxies through which code in the plugin process reads the manager's views, node tables and placers."""

import inspect
import random
from abc import abstractmethod
from collections.abc import Callable, Mapping
from copy import copy
from functools import cached_property
from typing import Any

import msgspec
import numpy as np

from swarmlab import api
from swarmlab.plugin import (
    API,
    MoveRules,
    NodeTable,
    NodeView,
    ServiceView,
    TaskTable,
    TaskView,
    Trigger,
    read_only,
)
from swarmlab.plugin.names import to_argument
from swarmlab.plugin.views import EqualTargets, ServiceMapping
from swarmlab.plugin_host.host_view import HostView
from swarmlab.plugin_host.processes.plugin_wire import BRANCHES, RULES, PluginConnection, members_of, types_of
from swarmlab.plugin_host.queues.job_placer import ClusterPlacer

#: `tasks_of` switches from one request per service to one bulk read for all services after more than `MIN_SINGLE_READS`
#: requests, once these have cost as much as the bulk read. One request costs as much as `TASKS_PER_READ` tasks in bulk.
MIN_SINGLE_READS, TASKS_PER_READ = 3, 200
#: The first version of the plugin API whose managers have task tables.
_TASK_TABLE_API = (1, 8)
#: Argument types that cache keys compare by value. All other arguments are compared by identity.
_SCALAR_TYPES = (str, int, float)
#: Members of a view or node table that no what-if branch changes, so all branches share their cached values.
_SHARED = frozenset(
    (
        *("version", "now", "options", "real_time", "services", "ids", "hostnames", "cpu_total", "memory_total"),
        *("ready", "suspect", "on_hold", "label", "domain", "generic_kinds", "generic_total", "device_families"),
        *("devices_total", "family_total", "run_times", "serial", "_serials", "to_list", "_find_services"),
    )
)


class ManagerConnection(PluginConnection):
    """The end of the connection in the plugin process, through which the remote objects read."""

    #: The manager's version of the plugin API. After an upgrade, it is older than this process's until the daemon
    #: restarts.
    manager_api = API

    @abstractmethod
    def rng_of(self, view: int) -> random.Random:
        """Return a local copy of a view's random generator. Its new state is sent to the manager after the call."""


class RemoteObject:
    """Proxy for a view or table in the manager. Each value is fetched once, and then cached."""

    #: The attribute of a view that holds this table, which prefixes the names of its remote calls.
    _table_name = "nodes"

    def __init__(
        self, server: ManagerConnection, number: int, shared: dict[Any, Any] | None = None, view: Any = None
    ) -> None:
        self.number = number
        self._server = server
        #: Caches {(function, arguments): (arguments, value)}: `_shared` for all branches of the view, `_own` for this
        #: one.
        self._shared: dict[Any, Any] = {} if shared is None else shared
        self._own: dict[Any, Any] = {} if view is None else view._own
        #: For a table, the view that it belongs to; None for a view itself.
        self._view = view
        #: {member: encoded value} that the manager prefetched and sent with the call.
        self.sent: Mapping[str, msgspec.Raw] = {} if view is None else view.sent

    def __del__(self) -> None:
        if self._view is None:
            self._server.released.append(self.number)

    def fetch(self, name: str, arguments: tuple[Any, ...], function: Callable[..., Any]) -> Any:
        arguments = tuple(map(to_argument, arguments))
        cache = self._shared if name in _SHARED else self._own
        # The cache keeps the arguments alive, so that no other object can reuse their ids.
        key = (function, *[one if isinstance(one, _SCALAR_TYPES) else id(one) for one in arguments])
        if key not in cache:
            path = name if self._view is None else f"{self._table_name}.{name}"
            result = types_of(function)[1]
            cache[key] = (
                arguments,
                self._server.decode(self.sent[path], result)
                if path in self.sent
                else self._server.call(self.number, path, arguments, result),
            )
        return cache[key][1]


def _members(cls: type) -> dict[str, Any]:
    """Return {name: method or property} that forward each member of a plugin API class to the manager."""

    def member(name: str, function: Callable[..., Any]) -> Callable[..., Any]:
        signature = inspect.signature(function)
        count = len(signature.parameters) - 1

        def read(self: RemoteObject, *given: Any, **named: Any) -> Any:
            if len(given) == count and not named:
                return self.fetch(name, given, function)
            bound = signature.bind(self, *given, **named)
            bound.apply_defaults()
            return self.fetch(name, bound.args[1:], function)

        return read

    found = {name: (member(name, function), is_property) for name, (function, is_property) in members_of(cls).items()}
    return {name: property(read) if is_property else read for name, (read, is_property) in found.items()}


_ViewMembers: Any = type("_ViewMembers", (RemoteObject, HostView), _members(HostView))
_TableMembers: Any = type("_TableMembers", (RemoteObject, NodeTable), _members(NodeTable))
_TaskMembers: Any = type("_TaskMembers", (RemoteObject, TaskTable), _members(TaskTable))


class RemoteTaskTable(_TaskMembers):  # type: ignore[misc]
    """Proxy for the task table `name` of a view in the manager. Its cache is separate from those of other tables."""

    def __init__(self, view: RemoteView, name: str) -> None:
        super().__init__(view._server, view.number, None, view)
        if view._server.manager_api < _TASK_TABLE_API:
            raise RuntimeError(f"view.{name} needs a newer manager; restart the daemon to finish its upgrade")
        self._table_name = name
        self._own = self._shared = view._own.setdefault(name, {})


class RemoteNodeTable(_TableMembers):  # type: ignore[misc]
    """Proxy for a node table in the manager."""

    def __len__(self) -> int:
        return len(self.ready)  # A boolean array is faster to send than the ids.

    def __getitem__(self, index: int) -> NodeView:
        node: NodeView = self._bind(copy(super().to_list()[index]), index % len(self))
        return node

    def to_list(self) -> list[NodeView]:
        return [self._bind(copy(node), at) for at, node in enumerate(super().to_list())]

    def tasks_of(self, service: Any) -> Any:
        if not isinstance(service, str):
            return super().tasks_of(service)
        known = self._own.setdefault("counts", {})
        if (key := str(to_argument(service))) not in known:
            is_loop = len(known) > MIN_SINGLE_READS and len(known) * TASKS_PER_READ > self.tasks.sum()
            if is_loop and (counts := self._list_task_counts().get(key)):
                column = np.zeros(len(self), np.int32)
                column[[*counts]] = [*counts.values()]
                known[key] = read_only(column)
            else:
                known[key] = super().tasks_of(key)
        return known[key]

    def index(self, node: str) -> int | None:
        if "index" not in self._shared:
            self._shared["index"] = {own: number for number, own in enumerate(self.ids)}
        found: int | None = self._shared["index"].get(node)
        return super().index(node) if found is None and isinstance(node, str) else found


class RemoteView(_ViewMembers):  # type: ignore[misc]
    """Proxy for a cluster view in the manager."""

    @property
    def nodes(self) -> RemoteNodeTable:
        return RemoteNodeTable(self._server, self.number, self._shared, self)

    @property
    def tasks(self) -> RemoteTaskTable:
        return RemoteTaskTable(self, "tasks")

    @property
    def stored_tasks(self) -> RemoteTaskTable:
        return RemoteTaskTable(self, "stored_tasks")

    @property
    def services(self) -> ServiceMapping:
        if "services" not in self._shared:
            self._shared["services"] = ServiceMapping(super().services)
        services: ServiceMapping = self._shared["services"]
        return services

    @property
    def rng(self) -> random.Random:
        generator: random.Random = self._server.rng_of(self.number)
        return generator

    @cached_property
    def move_rules(self) -> MoveRules:
        return RemoteMoveRules(self)

    move_targets = HostView.move_targets

    def _find_equal_targets(self, task: TaskView) -> EqualTargets:
        known: dict[api.TaskId, EqualTargets] = self._own.setdefault("targets", {})
        if task.id not in known:
            found = super()._find_equal_targets(task)
            known.update(dict.fromkeys((task.id, *found[1]), found))
        return known[task.id]

    def after(self, change: Any) -> RemoteView:
        name = next((name for name, kind in BRANCHES.items() if isinstance(change, kind)), "")
        if not name:
            raise TypeError(f"view.after got {type(change).__name__}, wanted: Plan, Placement or Moves")
        return RemoteView(self._server, self._server.call(self.number, name, (change,), int), self._shared)


class RemoteMoveRules(MoveRules):
    """Proxy for a view's move rules in the manager, which hold the settings and guards of the rebalancer."""

    def __init__(self, view: RemoteView) -> None:
        self._view = view
        settings = tuple[tuple[str, ...], tuple[str, ...], Trigger]
        self.allowed, self.shared, self.trigger = view._server.call(view.number, RULES, (), settings)

    def check_service(self, service: ServiceView, trigger: Trigger) -> api.Reason | None:
        found: api.Reason | None = self._view.fetch(
            f"{RULES}check_service", (service, trigger), MoveRules.check_service
        )
        return found

    def check_task(self, task: TaskView, service: ServiceView) -> api.Reason | None:
        found: api.Reason | None = self._view.fetch(f"{RULES}check_task", (task, service), MoveRules.check_task)
        return found


def _placer_method(name: str, function: Callable[..., Any]) -> Callable[..., Any]:
    return lambda self, *arguments: self._server.call(self._number, name, arguments, types_of(function)[1])


_PlacerMembers: Any = type(
    "_PlacerMembers",
    (ClusterPlacer,),
    {name: _placer_method(name, function) for name, (function, _) in members_of(ClusterPlacer).items()},
)


class RemotePlacer(_PlacerMembers):  # type: ignore[misc]
    """Proxy for the manager's job placer, through which a queue in the plugin process places jobs."""

    def __init__(self, server: ManagerConnection, number: int) -> None:
        self._server, self._number = server, number
