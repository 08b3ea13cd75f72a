"""Nodes, services and tasks as strategies and plugins see them.

The fields are what the cluster stores. The other members are for the plain form, and exist since plugin API 1.2.
"""

# ruff: noqa: ARG002, for the methods of `ObjectReader`

from collections.abc import Mapping
from functools import cached_property
from typing import TYPE_CHECKING, Any, ClassVar, NoReturn, TypeAlias

from msgspec import field

from swarmlab import api
from swarmlab.plugin.decisions import Move
from swarmlab.plugin.groups import Group, Reservation, to_limits
from swarmlab.plugin.names import record_name

#: Read for each task of the cluster: names of a module are found faster than members of an enum.
_ASSIGNED, _RUNNING, _COMPLETE = api.TaskState.ASSIGNED, api.TaskState.RUNNING, api.TaskState.COMPLETE
#: Nano-CPUs of a core, and bytes of a GiB.
CORE, GIB = 10**9, 2**30

if TYPE_CHECKING:  # In the object API, these members are strings that also equal the members of the enum.
    _Role: TypeAlias = Any
    _NodeState: TypeAlias = Any
    _Availability: TypeAlias = Any
    _TaskState: TypeAlias = api.TaskState | Any
else:
    _Role, _NodeState, _Availability, _TaskState = api.NodeRole, api.NodeState, api.Availability, api.TaskState


class ObjectReader:
    """Reads the cluster for an object. This one is that of objects without a cluster. `at` is the index of a node."""

    @cached_property
    def cpus(self) -> list[float]:
        _refuse()

    @cached_property
    def free_cpus(self) -> list[float]:
        _refuse()

    @cached_property
    def memory_gib(self) -> list[float]:
        _refuse()

    @cached_property
    def free_memory_gib(self) -> list[float]:
        _refuse()

    def count(self, at: int, service: "str | ServiceView") -> int:
        """Return the tasks of a service on a node."""
        _refuse()

    def count_total(self, at: int, kind: str) -> float:
        """Return the units of a resource that a node has."""
        _refuse()

    def count_free(self, at: int, kind: str) -> float:
        """Return those that are not reserved."""
        _refuse()

    def list_tasks(self, at: int | None = None) -> "list[TaskView]":
        """Return the tasks of a node, or of all."""
        _refuse()

    def list_replicas(self, service: api.ServiceId, *, only_movable: bool) -> "list[TaskView]":
        """Return the tasks of a service."""
        _refuse()

    def find_node(self, task: "TaskView") -> "NodeView":
        """Return the node of a task."""
        _refuse()

    def find_targets(self, task: "TaskView") -> "list[NodeView]":
        """Return the nodes that a task may move to."""
        _refuse()

    def measure_node(self, at: int) -> tuple[int, int]:
        """Return the nano-CPUs and bytes that a node uses."""
        _refuse()

    def measure_task(self, task: "TaskView") -> tuple[int, int]:
        """Return the nano-CPUs and bytes that a task uses."""
        _refuse()


def _refuse() -> NoReturn:
    raise AttributeError("only the plain form has this member: take the arguments `node`, `task` or `cluster`")


def _list_job_labels(group: Group) -> dict[str, str]:
    values = {"job": group.job, "user": group.user, "queue": group.queue, "priority": group.priority}
    return {f"swarmlab.{key}": str(value) for key, value in values.items() if value}


class NodeView(api.Value, frozen=True, kw_only=True, dict=True, gc=True):
    """A node. `NodeTable` has the same for all nodes, as columns."""

    __shown_members__ = (
        "name, labels, role, cpus, free_cpus, memory_gib, free_memory_gib, measured_cpus, measured_memory_gib, tasks, "
        "count(service), total(resource), free(resource)"
    )
    _reader: ClassVar[ObjectReader] = ObjectReader()
    _at: ClassVar[int] = -1

    id: api.NodeId
    hostname: str = ""
    #: Labels that users set (`node.labels.*`).
    labels: Mapping[str, str] = field(default_factory=dict)
    #: Labels that the engine reports (`engine.labels.*`).
    engine_labels: Mapping[str, str] = field(default_factory=dict)
    role: _Role = api.NodeRole.WORKER
    state: _NodeState = api.NodeState.UNKNOWN
    availability: _Availability = api.Availability.ACTIVE
    #: READY and ACTIVE: accepts new tasks.
    ready: bool = False
    #: Address that the managers see, without a port.
    address: str = ""
    #: Time since the node was created.
    age: api.Duration = api.Duration(0)
    #: The node was lost three times or more within the last ten minutes.
    suspect: bool = False

    if TYPE_CHECKING:  # In the object API, it also equals its name.

        def __eq__(self, other: object) -> bool: ...

        def __hash__(self) -> int: ...

    def __repr__(self) -> str:
        room = (
            ""
            if self._at < 0
            else f", {self.free_cpus:g} of {self.cpus:g} cores and "
            f"{self.free_memory_gib:g} of {self.memory_gib:g} GiB free"
        )
        return f"<node {self.name}{'' if self.ready else ', not ready'}{room}, labels {dict(self.labels)}>"

    @property
    def name(self) -> str:
        return self.hostname or self.id

    def label(self, key: str, default: str = "") -> str:
        """Return the value of a label."""
        return self.labels.get(key, default)

    @property
    def cpus(self) -> float:
        """Cores."""
        return self._reader.cpus[self._at]

    @property
    def free_cpus(self) -> float:
        """Cores that are not reserved."""
        return self._reader.free_cpus[self._at]

    @property
    def memory_gib(self) -> float:
        return self._reader.memory_gib[self._at]

    @property
    def free_memory_gib(self) -> float:
        """GiB that are not reserved."""
        return self._reader.free_memory_gib[self._at]

    @property
    def measured_cpus(self) -> float:
        """Cores in use, as `ClusterView.usage`; without samples, the reserved ones."""
        return self._reader.measure_node(self._at)[0] / CORE

    @property
    def measured_memory_gib(self) -> float:
        """The same for memory."""
        return self._reader.measure_node(self._at)[1] / GIB

    @property
    def tasks(self) -> "list[TaskView]":
        """Its active tasks, also those that the running decision has placed."""
        return self._reader.list_tasks(self._at)

    def count(self, service: "str | ServiceView") -> int:
        """Return the number of its tasks of one service."""
        return self._reader.count(self._at, service)

    def total(self, resource: str) -> float:
        """Return its units of a generic resource, or its devices of a family such as "gpu"."""
        return self._reader.count_total(self._at, resource)

    def free(self, resource: str) -> float:
        """Return those of `total` that are not reserved."""
        return self._reader.count_free(self._at, resource)


class ServiceView(api.Value, frozen=True, kw_only=True):
    """A service."""

    __shown_members__ = "name, labels, image, mode, replicas, cpus, memory_gib, tasks, movable_tasks"
    _reader: ClassVar[ObjectReader] = ObjectReader()

    id: api.ServiceId
    name: str = ""
    labels: Mapping[str, str] = field(default_factory=dict)
    #: "replicated", "global", "replicated-job" or "global-job".
    mode: str = "replicated"
    #: Desired number of tasks; for jobs the desired completions; 0 for the global modes.
    replicas: int = 0
    spec_version: int = 0
    #: Its tasks belong to their nodes, as those of a global service or a DaemonSet, and keep none in use.
    is_node_bound: bool = False
    #: Of a new task.
    image: str = ""
    reservation: Reservation = Reservation()
    limits: Reservation = Reservation()

    def __repr__(self) -> str:
        size = f"{self.replicas} replicas" if self.mode == "replicated" else self.mode
        size += f", each with {self.cpus:g} cores and {self.memory_gib:g} GiB"
        return f"<service {self.name}, {size}, labels {dict(self.labels)}>"

    @property
    def cpus(self) -> float:
        """Cores that one task reserves."""
        return self.reservation.nano_cpus / CORE

    @property
    def memory_gib(self) -> float:
        """GiB that one task reserves."""
        return self.reservation.memory_bytes / GIB

    @property
    def tasks(self) -> "list[TaskView]":
        """Its active tasks that have a node."""
        return self._reader.list_replicas(self.id, only_movable=False)

    @property
    def movable_tasks(self) -> "list[TaskView]":
        """Those that may move now, the newest first."""
        return self._reader.list_replicas(self.id, only_movable=True)


class TaskView(api.Value, frozen=True, kw_only=True):
    """A task that is on a node, or that is being placed."""

    __shown_members__ = (
        "name, service, labels, image, cpus, memory_gib, measured_cpus, measured_memory_gib, needs(resource), "
        "limit_cpus, limit_memory_gib, age_seconds, uptime_seconds, node, targets, move_to(node)"
    )
    _reader: ClassVar[ObjectReader] = ObjectReader()

    #: Empty during the decision that places it.
    id: api.TaskId
    #: In the plain form, a `ServiceName`.
    service: api.ServiceId = api.ServiceId("")
    #: 1 and up for replicated services; 0 for the global modes.
    slot: int = 0
    node_id: api.NodeId
    state: _TaskState
    desired_state: api.TaskState
    spec_version: int = 0
    #: Time since the task was created.
    age: api.Duration = api.Duration(0)
    #: Labels of the task itself; in the plain form, also those of its service.
    labels: Mapping[str, str] = field(default_factory=dict)
    #: Mounts whose data exists on its node only, also volumes that its image declares: (kind, source, target).
    local_volumes: tuple[tuple[str, str, str], ...] = ()
    #: A newer task of its slot replaces it, in a start-first update or a move. It runs until that one does.
    replaced: bool = False
    reservation: Reservation = Reservation()
    #: Image of its container.
    image: str = ""
    #: Time since it began to run; 0 before. The new task of a move continues the run time of the old one.
    run_time: api.Duration = api.Duration(0)
    #: For a task without a service, the name and the labels of its kind or job. Since plugin API 1.2.
    kind: api.Annotations | None = None
    #: Its CPU limit and its memory limit; 0: none. Since swarmlab 0.8.
    limits: Reservation = Reservation()
    #: Time since it began to run on its node; 0 before. A move resets it. Since swarmlab 0.8.
    uptime: api.Duration = api.Duration(0)

    @property
    def active(self) -> bool:
        """Whether the task is to stay on its node: neither finished, nor requested to stop, nor being replaced.

        The numbers of tasks in `NodeTable` include exactly the active tasks.
        """
        return self.desired_state <= _COMPLETE and _ASSIGNED <= self.state <= _RUNNING and not self.replaced

    @staticmethod
    def of_group(group: Group, node: str = "") -> "TaskView":
        """Return one of the equal tasks of a group."""
        return TaskView(
            id=api.TaskId(""),
            service=group.service,
            node_id=api.NodeId(node),
            state=api.TaskState.PENDING,
            desired_state=_RUNNING,
            spec_version=group.spec_version,
            labels={**group.labels, **_list_job_labels(group)} if group.job and not group.service else group.labels,
            reservation=group.reservation,
            limits=to_limits(group.spec.resources),
            image=group.image,
            kind=None if group.service else api.Annotations(name=group.service_name, labels=group.labels),
        )

    def __repr__(self) -> str:
        node = self.node.name if self.node_id and self._reader is not TaskView._reader else self.node_id
        return f"<task {self.name} on {node or 'no node yet'}, {self.cpus:g} cores and {self.memory_gib:g} GiB>"

    @property
    def name(self) -> str:
        """The service and the slot, "web.3". During its placement, only the service."""
        return f"{self.service}.{self.slot}" if self.slot else self.service or self.id

    @property
    def cpus(self) -> float:
        """Cores that one task reserves."""
        return self.reservation.nano_cpus / CORE

    @property
    def memory_gib(self) -> float:
        """GiB that one task reserves."""
        return self.reservation.memory_bytes / GIB

    @property
    def measured_cpus(self) -> float:
        """Cores in use, as `ClusterView.task_usage`; an estimate for a new task."""
        return self._reader.measure_task(self)[0] / CORE

    @property
    def measured_memory_gib(self) -> float:
        """The same for memory."""
        return self._reader.measure_task(self)[1] / GIB

    def needs(self, resource: str) -> float:
        """Return what it reserves of a resource, in the unit of `NodeView.free`."""
        record_name("resource", resource)
        return self.reservation.generic.get(resource) or self.reservation.devices.get(resource, 0) / 1000

    @property
    def age_seconds(self) -> float:
        """Seconds since it was created, including the time for which it was pending."""
        return self.age / api.SECOND

    @property
    def uptime_seconds(self) -> float:
        """Seconds since it began to run on its node; 0 before."""
        return self.uptime / api.SECOND

    @property
    def limit_cpus(self) -> float:
        """Its CPU limit in cores; 0 if it has none."""
        return self.limits.nano_cpus / CORE

    @property
    def limit_memory_gib(self) -> float:
        """Its memory limit in GiB; 0 if it has none."""
        return self.limits.memory_bytes / GIB

    @property
    def node(self) -> NodeView:
        if not self.node_id:
            raise AttributeError("the task has no node yet; the argument `node` is one that it may get")
        return self._reader.find_node(self)

    @property
    def targets(self) -> list[NodeView]:
        """The nodes that it may move to now; none if it must stay."""
        return self._reader.find_targets(self)

    def move_to(self, node: NodeView | str, reason: str = "") -> Move:
        """Return its move to a node, for a hook to return or yield."""
        if not isinstance(node, NodeView | str):
            raise TypeError(f"move_to got {node!r:.60}, wanted: a node, such as one of task.targets")
        name, target = (node.name, node.id) if isinstance(node, NodeView) else (node, api.NodeId(node))
        return Move(self.id, target, reason or f"{name} is the better node")
