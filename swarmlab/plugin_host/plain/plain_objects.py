"""Caches the node, service and task objects of one object API function, so that a round rebuilds only changed ones.

An object stores what seldom changes, such as names and labels. It reads everything else from `PlainObjects.reader`.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Container, Mapping, Sequence
from functools import cached_property
from typing import Any, Protocol

import numpy as np
from msgspec.structs import asdict

from swarmlab import api
from swarmlab.plugin.decisions import Counts
from swarmlab.plugin.names import NodeLabels, ServiceName, TaskLabels, record_remark
from swarmlab.plugin.nodes import NodeTable, TaskUsage
from swarmlab.plugin.objects import NodeView, ServiceView, TaskView
from swarmlab.plugin_host.host_view import HostView
from swarmlab.plugin_host.plain.bound_objects import (
    BoundKind,
    BoundNode,
    BoundService,
    BoundTask,
    PlacedTask,
    to_word,
)


class _Reader(Protocol):
    view: HostView
    table: NodeTable
    now: api.Instant

    def find_service(self, service: api.ServiceId) -> ServiceView: ...


class PlainObjects[R: _Reader]:
    """Creates and caches the node, service and task objects that one object API function receives.

    `list_keys` returns the strings in the function's sets and dictionaries, to warn of wrong service names.
    """

    reader: R
    nodes: _NodeObjects
    services: _ServiceObjects

    def __init__(self, list_keys: Callable[[], Container[str]] = frozenset) -> None:
        self._list_keys = list_keys
        #: The current view's three cache keys: its serial, the version of its nodes, and that of its services.
        self.serials = 0, 0, 0
        #: {version of the nodes: cached objects} for the last two versions, since the scheduler and the rebalancer have
        #: different views and call alternately.
        self._kept: dict[int, tuple[_NodeObjects, _ServiceObjects]] = {}
        #: Cached usage per task for the current view; None until it is first read.
        self.task_usage: Mapping[api.TaskId, TaskUsage] | None = None

    def follow(self, reader: R) -> None:
        """Let the objects show the view of this reader from now on."""
        self.reader, serials = reader, reader.view._serials
        if not serials[0] or serials[0] != self.serials[0]:
            self.task_usage = None
        self.serials = serials
        kept = self._kept.pop(serials[1], None)
        self.nodes, self.services = kept or (_NodeObjects(self), _ServiceObjects(self))
        if serials[1]:
            self._kept = dict([*self._kept.items()][-1:]) | {serials[1]: (self.nodes, self.services)}
        self.services.follow(serials[2])

    @cached_property
    def _keys(self) -> Container[str]:
        return self._list_keys()

    def bind[T: (NodeView, ServiceView, TaskView)](self, cls: type[T], stored: T, **changes: Any) -> T:
        """Return a copy of `stored` as a `cls`, with `changes`, that reads changing values from the current reader."""
        bound = cls(**asdict(stored) | changes)
        vars(bound).update(_objects=self, _stored=stored, _seen_at=self.reader.now)
        return bound

    def bind_service(self, service: ServiceView) -> ServiceView:
        """Return the object API's object for a service. One without an id represents a kind of standalone task."""
        name = ServiceName.of(service.id, service.name, service.labels, lambda _: self._find_latest(bound))
        if str(name) != service.name and service.name in self._keys and str(name) not in self._keys:
            record_remark(
                f"it has {service.name!r} in a set or dictionary, where only {str(name)!r} finds that service"
            )
        bound = self.bind(
            BoundService if service.id else BoundKind, service, name=name, labels=TaskLabels(service.labels)
        )
        return bound

    def _find_latest(self, service: ServiceView) -> ServiceView:
        return self.reader.find_service(service.id) if service.id else service

    def bind_task(
        self, task: TaskView, service: ServiceView | None = None, cls: type[BoundTask] | None = None
    ) -> TaskView:
        """Return the object API's object for a task, with the name and the labels of its service."""
        if task.kind and not service:
            name, size = task.kind.name, task.reservation
            kind = ServiceView(id=task.service, name=name, labels=task.kind.labels, image=task.image, reservation=size)
            service = self.bind_service(kind)
        service = service or self.services.read_all().get(task.service) or self.services.find(task.service)
        return self.bind(
            cls or (BoundTask if task.id else PlacedTask),
            task,
            service=service.name,
            labels=TaskLabels({**service.labels, **task.labels}) if task.labels else service.labels,
            state=to_word(task.state),
        )


class _ServiceObjects:
    """Cache of the service objects of one function. Each object is reused until its service changes."""

    def __init__(self, objects: PlainObjects[Any]) -> None:
        self._objects = objects
        #: Cache of name lookups: {(service name, stack): ids of the matching services}.
        self.ids: dict[tuple[str, str], list[api.ServiceId]] = {}
        #: Services that were looked up individually by id. `_all` has the result of `read_all`.
        self._found: dict[api.ServiceId, ServiceView] = {}
        self._all: dict[api.ServiceId, ServiceView] = {}
        #: The version of the services; the stamp of the last `_list_service_changes`; and whether `_all` is up to date.
        self._serial, self._stamp, self._is_current = 0, 0, False
        #: How often a service has changed its name or labels. Task objects hold copies, and must then be rebuilt.
        self.renames = 0

    def follow(self, serial: int) -> None:
        """Invalidate the caches if `serial`, the version of the services, has changed."""
        if serial != self._serial:
            self._serial, self._is_current, self.ids, self._found = serial, False, {}, {}

    def find(self, service: api.ServiceId) -> ServiceView:
        """Return the service with this id. A removed service is returned with an empty name."""
        if self._is_current and service in self._all:
            return self._all[service]
        if service not in self._found:
            found = self._objects.reader.view._find_services(service) if service else ()
            self._found[service] = self._objects.bind_service(found[0] if found else ServiceView(id=service))
        return self._found[service]

    def read_all(self) -> Mapping[api.ServiceId, ServiceView]:
        """Return all services, by id."""
        if not self._is_current:
            stamp, changed, removed = self._objects.reader.view._list_service_changes(self._stamp)
            known = {} if removed is None else dict(self._all)
            for service in removed or ():
                del known[service]
            for new in map(self._objects.bind_service, changed):
                old, known[new.id] = self._all.get(new.id, new), new
                self.renames += old.name != new.name or old.labels != new.labels
            self._all, self._stamp, self._is_current = {key: known[key] for key in sorted(known)}, stamp, True
        return self._all


class _NodeObjects:
    """Cache of the node objects, valid until any node changes, and of each node's tasks as they were last read."""

    def __init__(self, objects: PlainObjects[Any]) -> None:
        self._objects = objects
        #: Cache for values that depend only on the nodes, not on their tasks.
        self.cache: dict[object, Any] = {}
        #: {node index: (its stored tasks, time of the read)}; `_bound` has their task objects, built on first use.
        self._tasks: dict[int, tuple[Sequence[TaskView], api.Instant]] = {}
        self._bound: dict[int, list[TaskView]] = {}
        #: The number of tasks of each node.
        self.lengths = np.zeros(len(objects.reader.table), np.int64)
        #: {kind of standalone task: {node index: number of such tasks}}
        self._kinds: defaultdict[str, Counter[int]] = defaultdict(Counter)
        #: The kind that `count_kind` was last called for, and the number of its tasks on each node.
        self._counted: str | None = None
        self._counts = np.zeros(len(self.lengths), np.int32)
        #: The change stamp that `_list_node_tasks` last returned; 0 before the first read.
        self._stamp = 0
        #: The value of `_ServiceObjects.renames` when the task objects were built.
        self._renames = 0

    @cached_property
    def all(self) -> list[NodeView]:
        nodes: list[NodeView] = []
        for at, node in enumerate(self._objects.reader.table.to_list()):
            words = {name: to_word(getattr(node, name)) for name in ("role", "state", "availability")}
            nodes.append(self._objects.bind(BoundNode, node, labels=NodeLabels(node.labels), **words))
            vars(nodes[-1])["_at"] = at
        return nodes

    @cached_property
    def ready(self) -> list[NodeView]:
        return [self.all[at] for at in self._objects.reader.table.ready.nonzero()[0].tolist()]

    @cached_property
    def by_name(self) -> dict[str, NodeView]:
        return {node.hostname: node for node in (*self.all, *self.ready)} | {node.id: node for node in self.all}

    def update_tasks(self) -> None:
        """Refresh the task lists of the nodes whose tasks have changed since the last update."""
        objects = self._objects
        if self._bound:
            objects.services.read_all()
            if self._renames != objects.services.renames:
                self._bound = {}
        since = self._stamp
        self._stamp, changed = objects.reader.view._list_node_tasks(since)
        for at in () if since else [*self._tasks]:
            self._set_tasks(at, ())
        for at, tasks in changed.items():
            self._set_tasks(at, tasks)

    def list_tasks(self, at: int) -> list[TaskView]:
        """Return the tasks of a node, as of the last `update_tasks`."""
        if at not in self._bound:
            tasks, seen_at = self._tasks.get(at, ((), 0))
            self._objects.services.read_all()
            self._bound[at], self._renames = [*map(self._objects.bind_task, tasks)], self._objects.services.renames
            for task in self._bound[at]:
                vars(task)["_seen_at"] = seen_at
        return self._bound[at]

    def _set_tasks(self, at: int, tasks: Sequence[TaskView]) -> None:
        for task in self._tasks[at][0] if at in self._tasks else ():
            if task.kind:
                self._kinds[task.kind.name].pop(at, None)
        self._tasks[at], self.lengths[at] = (tasks, self._objects.reader.now), len(tasks)
        self._bound.pop(at, None)
        for task in tasks:
            if task.kind:
                self._kinds[task.kind.name][at] += 1
        if self._counted is not None:
            self._counts[at] = self._kinds[self._counted][at]

    def count_kind(self, kind: str) -> Counts:
        """Return the number of standalone tasks of this kind on each node. The next call may overwrite the array."""
        if kind != self._counted:
            self._counted, self._counts[:] = kind, 0
            self._counts[[*self._kinds[kind]]] = [*self._kinds[kind].values()]
        return self._counts
