"""The argument `cluster` of the plain form, and the objects that it binds to a view.

A plain score is called for each pair of a task and a node. So the objects are built once for a version of the cluster,
and read all that changes from their `ViewReader`, which goes from branch to branch.
"""

import random
from collections import defaultdict
from collections.abc import Mapping, Sequence
from enum import IntEnum
from functools import cached_property, lru_cache
from typing import Any, TypeVar

from msgspec.structs import asdict, replace

from swarmlab import api
from swarmlab.api.images import without_digest
from swarmlab.plugin.decisions import Moves
from swarmlab.plugin.groups import Group, Reservation
from swarmlab.plugin.names import NodeLabels, ServiceName, TaskLabels, find_stack, record_name, to_only_service
from swarmlab.plugin.nodes import TableReader, TaskUsage, Usage
from swarmlab.plugin.objects import NodeView, ServiceView, TaskView
from swarmlab.plugin.views import ClusterView

_T = TypeVar("_T", NodeView, ServiceView, TaskView)


class PlainCluster:
    """The cluster as lists of objects. Since plugin API 1.2."""

    __missing_member__ = "the cluster has no member"
    __shown_members__ = "nodes, all_nodes, services, tasks, movable_tasks, node(name), service(name), rng, view"

    def __init__(self, reader: "ViewReader") -> None:
        self._reader = reader

    def __repr__(self) -> str:
        return f"<cluster of {len(self.nodes)} ready nodes, {len(self.services)} services and {len(self.tasks)} tasks>"

    @property
    def nodes(self) -> list[NodeView]:
        """The nodes that accept tasks, by id."""
        return [*self._reader.objects.ready]

    @property
    def all_nodes(self) -> list[NodeView]:
        """Also the nodes that are down, paused or drained."""
        return [*self._reader.objects.nodes]

    @property
    def services(self) -> list[ServiceView]:
        return [*self._reader.objects.services.values()]

    @property
    def tasks(self) -> list[TaskView]:
        """The tasks of all nodes."""
        return self._reader.list_tasks()

    @property
    def movable_tasks(self) -> list[TaskView]:
        """The tasks that may move now, the newest first."""
        return [*self._reader.movable_tasks]

    def node(self, name: str) -> NodeView | None:
        """Return the node with this name or id, if it exists now."""
        record_name("node", name)
        return self._reader.objects.named_nodes.get(name)

    def service(self, name: str) -> ServiceView | None:
        """Return the service with this name or id, if it exists now. Raises InvalidSpec if several stacks have one."""
        found = self._reader.find_ids(name)
        return self._reader.find_service(to_only_service(name, found)) if found else None

    @property
    def rng(self) -> random.Random:
        """Random generator, seeded by the run."""
        return self.view.rng

    @property
    def view(self) -> ClusterView:
        """The same cluster as columns."""
        return self._reader.view


class ViewReader(TableReader):
    """Reads one view after the other for the objects of one hook implementation."""

    view: ClusterView
    objects: "_VersionObjects"
    #: Whether an age or a measured amount was read from this view.
    has_read_time = False

    def __init__(self) -> None:
        self._group: Group | None = None

    def __deepcopy__(self, _: object) -> "ViewReader":
        return type(self)()

    def read(self, view: ClusterView, group: Group | None = None) -> None:
        """Let the objects show this view from now on. `group`: the tasks that are being placed."""
        objects, serial = vars(self).get("objects"), view.serial
        vars(self).clear()
        super().__init__(view.nodes)
        self._replicas: dict[bool, defaultdict[api.ServiceId, list[TaskView]]] = {}
        self._moved: dict[api.TaskId, api.NodeId] = {}
        self.view, self._group, self._stack = view, group, find_stack(group.labels) if group else ""
        self.objects = objects if objects and serial and objects.serial == serial else _VersionObjects(self, serial)

    def read_moves(self, moves: Moves) -> None:
        """Continue on the branch after these moves."""
        moved = self._moved | {move.task: move.to for move in moves.moves}
        movable = [task for task in self.movable_tasks if task.id not in moved]
        self.read(self.view.after(moves))
        self.movable_tasks, self._moved = movable, moved

    def find_ids(self, service: str | ServiceView) -> Sequence[api.ServiceId]:
        if isinstance(service, ServiceName | ServiceView) or not isinstance(service, str):
            return super().find_ids(service)
        if (key := (service, self._stack)) not in self.objects.found:
            self.objects.found[key] = [each.id for each in self.view.find_services(*key)]
        return self.objects.found[key]

    def find_service(self, service: api.ServiceId) -> ServiceView:
        """Return the service with this id. Tasks without a service have one without a name."""
        known = self.objects.found_services
        if service not in known:
            found = self.view.find_services(service) if service else ()
            known[service] = self.bind_service(found[0] if found else ServiceView(id=service))
        return known[service]

    def find_node(self, task: TaskView) -> NodeView:
        return self.objects.named_nodes[self._moved.get(task.id, task.node_id)]

    @cached_property
    def _node_tasks(self) -> dict[int, list[TaskView]]:
        objects = self.objects
        objects.stamp, changed = self.view.list_node_tasks(objects.stamp)
        objects.tasks |= {at: [*map(self.bind_task, tasks)] for at, tasks in changed.items()}
        return objects.tasks

    def list_tasks(self, at: int | None = None) -> list[TaskView]:
        tasks = self._node_tasks
        return [task for at in sorted(tasks) for task in tasks[at]] if at is None else [*tasks.get(at, ())]

    @cached_property
    def movable_tasks(self) -> list[TaskView]:
        """As `ClusterView.movable_tasks`."""
        return [*map(self.bind_task, self.view.movable_tasks())]

    def list_replicas(self, service: api.ServiceId, *, only_movable: bool) -> list[TaskView]:
        if only_movable not in self._replicas:
            found = self._replicas[only_movable] = defaultdict(list)
            for task in self.movable_tasks if only_movable else self.list_tasks():
                found[vars(task)["_stored"].service].append(task)
        return [*self._replicas[only_movable][service]]

    @cached_property
    def _targets(self) -> dict[api.TaskId, list[NodeView] | None]:
        return dict.fromkeys(task.id for task in self.movable_tasks)

    def find_targets(self, task: TaskView) -> list[NodeView]:
        if self._group is not None:
            raise api.InvalidSpec("task.targets is read during a placement, wanted: in swarmlab_rebalance")
        if task.id in self._targets and self._targets[task.id] is None:
            places = self.view.move_targets(vars(task)["_stored"]).nonzero()[0].tolist()
            self._targets[task.id] = [*map(self.objects.nodes.__getitem__, places)]
        return [*(self._targets.get(task.id) or ())]

    @cached_property
    def _usage(self) -> Usage:
        self.has_read_time = bool(self.has_read_time or self.view.usage_source)
        return self.view.usage(self._group)

    def measure_node(self, at: int) -> tuple[int, int]:
        return self._usage.nano_cpus.item(at), self._usage.memory_bytes.item(at)

    def measure_task(self, task: TaskView) -> tuple[int, int]:
        if not task.node_id:
            return self._usage.need_nano_cpus, self._usage.need_memory_bytes
        self.has_read_time = bool(self.has_read_time or self.view.usage_source)
        found: TaskUsage | Reservation = self.objects.task_usage.get(task.id, task.reservation)
        return found.nano_cpus, found.memory_bytes

    def bind(self, cls: type[_T], stored: _T, **changes: Any) -> _T:
        """Return a copy of an object that reads from here."""
        bound = cls(**asdict(stored) | changes)
        vars(bound).update(_reader=self, _stored=stored)
        return bound

    def bind_service(self, service: ServiceView) -> ServiceView:
        """Return the service as the plain form gets it."""
        name = ServiceName.of(service.id, service.name, service.labels, self.find_service)
        return self.bind(
            _BoundService, service, name=name, labels=TaskLabels(service.labels), image=without_digest(service.image)
        )

    def bind_task(self, task: TaskView, service: ServiceView | None = None) -> TaskView:
        """Return the task as the plain form gets it: with the name and the labels of its service."""
        if task.kind and not service:
            service = self.bind_service(ServiceView(id=task.service, name=task.kind.name, labels=task.kind.labels))
        service = service or self.objects.services.get(task.service) or self.find_service(task.service)
        labels = TaskLabels({**service.labels, **task.labels}) if task.labels else service.labels
        return self.bind(
            _BoundTask,
            task,
            service=service.name,
            labels=labels,
            state=_to_word(task.state),
            image=without_digest(task.image),
        )

    def bind_next_task(self, group: Group) -> TaskView:
        """Return the task of the group that is placed next."""
        waited = api.between(group.arrived or self.view.now, self.view.now)
        service = self.bind_service(ServiceView(id=group.service, name=group.service_name, labels=group.labels))
        return self.bind_task(replace(TaskView.of_group(group), age=waited), service)


class _VersionObjects:
    """The objects that all branches of a view share."""

    def __init__(self, reader: ViewReader, serial: int) -> None:
        self._reader, self.serial = reader, serial
        #: {(name, stack): ids}
        self.found: dict[tuple[str, str], list[api.ServiceId]] = {}
        self.found_services: dict[api.ServiceId, ServiceView] = {}
        #: As in `ClusterView.list_node_tasks`.
        self.stamp, self.tasks = 0, dict[int, list[TaskView]]()

    @cached_property
    def nodes(self) -> list[NodeView]:
        nodes: list[NodeView] = []
        for at, node in enumerate(self._reader.table.to_list()):
            words = {name: _to_word(getattr(node, name)) for name in ("role", "state", "availability")}
            nodes.append(self._reader.bind(_BoundNode, node, labels=NodeLabels(node.labels), **words))
            vars(nodes[-1])["_at"] = at
        return nodes

    @cached_property
    def ready(self) -> list[NodeView]:
        return [self.nodes[at] for at in self._reader.table.ready.nonzero()[0].tolist()]

    @cached_property
    def named_nodes(self) -> dict[str, NodeView]:
        return {node.hostname: node for node in (*self.nodes, *self.ready)} | {node.id: node for node in self.nodes}

    @cached_property
    def services(self) -> dict[api.ServiceId, ServiceView]:
        return {each.id: self._reader.bind_service(each) for each in self._reader.view.find_services()}

    @cached_property
    def task_usage(self) -> Mapping[api.TaskId, TaskUsage]:
        return self._reader.view.task_usage()


class _NamedObject:
    """Compares by id, and equals its name: `node == "w1"` has one meaning. A task also equals its service."""

    __slots__ = ()

    def __eq__(self: Any, other: Any) -> bool:
        if isinstance(other, str):
            if isinstance(self, NodeView):
                record_name("node", other)
            return other in (self.name, self.id or self.name, getattr(self, "service", self.name))
        return self is other or (type(self) is type(other) and bool(self.id) and self.id == other.id)

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __lt__(self: Any, other: Any) -> bool:
        return (self.name, self.id) < (other.name, other.id)

    def __hash__(self: Any) -> int:
        return str.__hash__(self.name)

    def __format__(self: Any, spec: str) -> str:
        return format(self.name, spec)


class _BoundNode(_NamedObject, NodeView, frozen=True): ...


class _BoundService(_NamedObject, ServiceView, frozen=True, dict=True, gc=True): ...


class _BoundTask(_NamedObject, TaskView, frozen=True, dict=True, gc=True):
    @property
    def active(self) -> bool:
        return True

    @property
    def age_seconds(self) -> float:
        vars(self)["_reader"].has_read_time = True
        return super().age_seconds


class _EnumWord(str):
    """A state or role as docker writes it, "manager". It also equals its member of the enum."""

    member: IntEnum
    name: str

    def __eq__(self, other: object) -> bool:
        return self.member.name == other.upper() if isinstance(other, str) else self.member == other

    def __ne__(self, other: object) -> bool:
        return not self == other

    __hash__ = str.__hash__


@lru_cache(typed=True)
def _to_word(member: IntEnum) -> str:
    word = _EnumWord(member.name.lower())
    word.member, word.name = member, member.name
    return word
