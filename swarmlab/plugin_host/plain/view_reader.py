"""The reader through which the node, service and task objects of an object API function access one cluster view."""

from collections.abc import Sequence
from functools import cached_property
from itertools import compress, islice

from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin.decisions import Counts, Moves
from swarmlab.plugin.groups import Group, Reservation
from swarmlab.plugin.names import ServiceName, find_stack
from swarmlab.plugin.nodes import TableReader, TaskUsage, Usage
from swarmlab.plugin.objects import NodeView, ServiceView, TaskView
from swarmlab.plugin.views import EqualTargets
from swarmlab.plugin_host.host_view import HostView
from swarmlab.plugin_host.plain.bound_objects import BoundTask, PlacedTask
from swarmlab.plugin_host.plain.plain_objects import PlainObjects

#: Once a function has read the move targets of this many tasks, the targets of the next tasks are prefetched in bulk.
MIN_READS = 16


class ViewReader(TableReader):
    """Supplies the values of one view to a function's objects, which use this reader from its creation on.

    `group` is the task group that is being placed, if any.
    """

    def __init__(self, objects: PlainObjects[ViewReader], view: HostView, group: Group | None = None) -> None:
        super().__init__(view.nodes)
        self.objects, self.view, self.group, self.now = objects, view, group, view.now
        self._stack = find_stack(group.labels) if group else ""
        #: Whether the function has read a value that changes with time: an age or measured usage.
        self.has_read_time = False
        #: Whether the function has read anything that placing a task on another node could change.
        self.has_read_others = False
        self._has_tasks = False
        #: {task that the running call has moved: its new node}
        self._moved: dict[api.TaskId, api.NodeId] = {}
        #: {task: the nodes that it may move to, possibly including its current node}. Equivalent tasks share a list.
        self._targets: dict[api.TaskId, list[NodeView]] = {}
        #: The tasks whose move targets were read; and the position in `_movable` up to which targets were prefetched.
        self._read: set[api.TaskId] = set()
        self._prefetched_end = 0
        #: The services whose move targets the running call has read, and whether any targets were prefetched.
        self._read_services: dict[api.ServiceId, None] = {}
        self._has_prefetched = False
        self._replicas: dict[api.ServiceId, list[TaskView]] = {}
        #: Caches of `list_tasks` by node index, and of `find_node` by node id. They are public because the objects read
        #: them directly, which is faster in loops over tasks and their targets.
        self.node_tasks: dict[int, list[TaskView]] = {}
        self.task_nodes: dict[api.NodeId, NodeView] = {}
        objects.follow(self)

    def follow_moves(self, moves: Moves) -> None:
        """Switch the function's objects to a new reader, whose view has these moves applied."""
        movable = self._movable
        after = ViewReader(self.objects, self.view.after(moves))
        after._movable, after._movable_replicas, after._moved = movable, self._movable_replicas, self._moved
        after._read_services, after._has_prefetched = self._read_services, self._has_prefetched
        for move in moves.moves:
            self._moved[move.task] = move.to
            movable.pop(move.task, None)

    def find_latest(self) -> ViewReader:
        """Return the reader that the objects currently use, whose view includes all moves yielded so far."""
        return self.objects.reader

    def read_time(self) -> api.Instant:
        """Return the time of the view, and record that the function depends on time."""
        self.has_read_time = True
        return self.now

    def find_ids(self, service: str | ServiceView) -> Sequence[api.ServiceId]:
        if isinstance(service, ServiceName | ServiceView) or not isinstance(service, str):
            return super().find_ids(service)
        known = self.objects.services.ids
        if (key := (service, self._stack)) not in known:
            known[key] = [each.id for each in self.view._find_services(*key)]
        return known[key]

    def find_kind(self, service: str | ServiceView) -> str | None:
        """Return `service` as the name of a kind of standalone task; None if it names a real service."""
        if any(self.find_ids(service)):
            return None
        name = service.name if isinstance(service, ServiceView) else service
        return name.full_name if isinstance(name, ServiceName) else name

    def count_all(self, service: str | ServiceView) -> Counts:
        if (kind := self.find_kind(service)) is None:
            return super().count_all(service)
        self.read_tasks()
        return self.objects.nodes.count_kind(kind).copy()

    def find_service(self, service: api.ServiceId) -> ServiceView:
        """Return the service with this id. A removed service is returned with an empty name."""
        return self.objects.services.find(service)

    def find_service_of(self, group: Group) -> ServiceView:
        """Return the group's service, or a pseudo-service if the group consists of standalone tasks."""
        if group.service:
            return self.find_service(group.service)
        name, size = group.service_name, group.reservation
        kind = ServiceView(id=group.service, name=name, labels=group.labels, image=group.image, reservation=size)
        return self.objects.bind_service(kind)

    def list_services(self) -> list[ServiceView]:
        """Return the services."""
        return [*self.objects.services.read_all().values()]

    def list_nodes(self, *, only_ready: bool) -> list[NodeView]:
        """Return the nodes."""
        self.has_read_others = True
        return [*(self.objects.nodes.ready if only_ready else self.objects.nodes.all)]

    def find_named_node(self, name: str) -> NodeView | None:
        """Return the node with this name or id."""
        self.has_read_others = True
        return self.objects.nodes.by_name.get(name)

    def find_node(self, task: TaskView) -> NodeView:
        self.has_read_others = True
        nodes = self.objects.nodes.by_name
        if self._moved:
            return nodes[self._moved.get(_to_stored(task).id, task.node_id)]
        return self.task_nodes.setdefault(task.node_id, nodes[task.node_id])

    def read_tasks(self) -> None:
        """Update the cached task lists of the nodes to this view, unless that has been done."""
        if not self._has_tasks:
            self.objects.nodes.update_tasks()
            self._has_tasks = True

    def list_tasks(self, at: int | None = None) -> list[TaskView]:
        self.read_tasks()
        nodes = self.objects.nodes
        if at is not None:
            self.node_tasks[at] = nodes.list_tasks(at)
            return self.node_tasks[at].copy()
        self.has_read_others = True
        return [task for at in nodes.lengths.nonzero()[0].tolist() for task in nodes.list_tasks(at)]

    @cached_property
    def _movable(self) -> dict[api.TaskId, TaskView]:
        """{id: task} of the movable tasks. The objects are those of `node.tasks`, which are cached across calls."""
        ids = self.view._list_movable(None, None)
        known = {task.id: task for task in self.list_tasks() if type(task) is BoundTask} if ids else {}
        return {task: known[task] for task in ids if task in known}

    def list_movable(self) -> list[TaskView]:
        """Return the tasks that may be moved, except those that the running call has already moved."""
        self.has_read_others = True
        return [*self._movable.values()]

    @cached_property
    def _movable_replicas(self) -> dict[api.ServiceId, list[TaskView]]:
        found: dict[api.ServiceId, list[TaskView]] = {}
        for task in self._movable.values():
            found.setdefault(_to_stored(task).service, []).append(task)
        return found

    def list_replicas(self, service: api.ServiceId, *, only_movable: bool) -> list[TaskView]:
        self.has_read_others = True
        if only_movable:
            return [task for task in self._movable_replicas.get(service, ()) if task.id in self._movable]
        if service not in self._replicas:
            places = self.table.tasks_of(service).nonzero()[0].tolist()
            own = (task for at in places for task in self.list_tasks(at) if _to_stored(task).service == service)
            self._replicas[service] = [*own]
        return [*self._replicas[service]]

    def find_targets(self, task: TaskView) -> list[NodeView]:
        if self.group is not None:
            raise api.InvalidSpec("task.targets is read during a placement, wanted: in swarmlab_rebalance")
        if task.id not in self._movable:
            return []
        stored = _to_stored(task)
        if task.id not in self._targets:
            self._foresee_targets(task.id)
        if task.id not in self._targets:
            targets, equal = self.view._find_equal_targets(stored)
            self._add_targets((targets, (task.id, *equal)))
        self._read.add(task.id)
        self._read_services[stored.service] = None
        own = self.objects.nodes.by_name[stored.node_id]
        return [node for node in self._targets[task.id] if node is not own]

    def _add_targets(self, found: EqualTargets) -> None:
        nodes = [*compress(self.objects.nodes.all, found[0].tolist())]
        self._targets.update(dict.fromkeys(found[1], nodes))

    @cached_property
    def _places(self) -> dict[api.TaskId, int]:
        return {task: at for at, task in enumerate(self._movable)}

    def _foresee_targets(self, task: api.TaskId) -> None:
        """If the function seems to loop over the movable tasks, prefetch the move targets of the next ones at once."""
        count = len(self._read)
        if count >= MIN_READS and self._prefetched_end <= (at := self._places[task]) < 2 * count:
            self._prefetched_end = at + count // 2
            following = islice(self._places, at, self._prefetched_end)
            for found in self.view._foresee_targets(tuple(each for each in following if each not in self._targets)):
                self._add_targets(found)
                self._has_prefetched = True

    def end_call(self) -> None:
        """Report to the view the services whose move targets the function has actually read, if any were prefetched."""
        if self._has_prefetched:
            self.view._confirm_targets(tuple(self._read_services))

    def _note_usage(self) -> None:
        self.has_read_others = True
        self.has_read_time = bool(self.has_read_time or self.view.usage_source)

    @cached_property
    def _usage(self) -> Usage:
        self._note_usage()
        return self.view.usage(self.group)

    def measure_node(self, at: int) -> tuple[int, int]:
        return self._usage.nano_cpus.item(at), self._usage.memory_bytes.item(at)

    def measure_task(self, task: TaskView) -> tuple[int, int]:
        if not task.node_id:
            return self._usage.need_nano_cpus, self._usage.need_memory_bytes
        self._note_usage()
        if self.objects.task_usage is None:
            self.objects.task_usage = self.view.task_usage()
        found: TaskUsage | Reservation = self.objects.task_usage.get(_to_stored(task).id, task.reservation)
        return found.nano_cpus, found.memory_bytes

    def bind_next_task(self, group: Group, node: str = "") -> TaskView:
        """Return a task object for a new task of the group: still without a node, or as if placed on `node`."""
        task = replace(TaskView.of_group(group, node), age=api.between(group.arrived or self.now, self.now))
        service = ServiceView(id=group.service, name=group.service_name, labels=group.labels)
        return self.objects.bind_task(task, self.objects.bind_service(service) if group.service else None, PlacedTask)


def _to_stored(task: TaskView) -> TaskView:
    stored: TaskView = vars(task)["_stored"]
    return stored
