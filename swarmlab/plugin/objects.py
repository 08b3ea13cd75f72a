"""Nodes, services and tasks as strategies and plugins see them.

The fields are what the cluster stores. Properties and methods are for the object API, and exist since plugin API 1.2.
"""

# ruff: noqa: ARG002, for the methods of `ObjectReader`

from collections.abc import Mapping
from functools import cached_property
from typing import TYPE_CHECKING, Any, ClassVar, NoReturn

from msgspec import field

from swarmlab import api
from swarmlab.plugin.decisions import Move
from swarmlab.plugin.groups import Group, Reservation, to_limits
from swarmlab.plugin.names import record_name

#: Module-level copies, which are faster to read than enum members. They are read once for each task in the cluster.
_ASSIGNED, _RUNNING, _COMPLETE = api.TaskState.ASSIGNED, api.TaskState.RUNNING, api.TaskState.COMPLETE
#: Nano-CPUs per core, and bytes per GiB.
CORE, GIB = 10**9, 2**30

if TYPE_CHECKING:  # In the object API, these attributes are strings that also equal the enum members.
    type _Role = Any
    type _NodeState = Any
    type _Availability = Any
    type _TaskState = api.TaskState | Any
    #: In the object API, `task.service` is a `ServiceName`, which also has all attributes of the service.
    type _Service = Any
else:
    _Service = api.ServiceId
    _Role, _NodeState, _Availability, _TaskState = api.NodeRole, api.NodeState, api.Availability, api.TaskState


class ObjectReader:
    """Supplies the attributes of `NodeView`, `ServiceView` and `TaskView` that need the rest of the cluster.

    This base class serves objects that are not attached to a cluster, so every method raises AttributeError. `at` is
    the index of a node.
    """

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

    def count(self, at: int, service: str | ServiceView) -> int:
        """Return the number of active tasks of a service on a node."""
        _refuse()

    def count_total(self, at: int, kind: str) -> float:
        """Return a node's capacity of a generic resource or device family."""
        _refuse()

    def count_free(self, at: int, kind: str) -> float:
        """Return a node's unreserved amount of a generic resource or device family."""
        _refuse()

    def list_tasks(self, at: int | None = None) -> list[TaskView]:
        """Return the active tasks of the node `at`, or of all nodes if `at` is None."""
        _refuse()

    def list_replicas(self, service: api.ServiceId, *, only_movable: bool) -> list[TaskView]:
        """Return the tasks of a service."""
        _refuse()

    def find_node(self, task: TaskView) -> NodeView:
        """Return the node of a task."""
        _refuse()

    def find_targets(self, task: TaskView) -> list[NodeView]:
        """Return the nodes that a task may move to."""
        _refuse()

    def measure_node(self, at: int) -> tuple[int, int]:
        """Return the nano-CPUs and bytes that a node uses."""
        _refuse()

    def measure_task(self, task: TaskView) -> tuple[int, int]:
        """Return the nano-CPUs and bytes that a task uses."""
        _refuse()


def _refuse() -> NoReturn:
    raise AttributeError("only the object API has this attribute: take the arguments `node`, `task` or `cluster`")


def _list_job_labels(group: Group) -> dict[str, str]:
    values = {"job": group.job, "user": group.user, "queue": group.queue, "priority": group.priority}
    return {f"swarmlab.{key}": str(value) for key, value in values.items() if value}


class NodeView(api.Value, frozen=True, kw_only=True, dict=True, gc=True):
    """A node: the `node` argument of the object API."""

    __shown_members__ = (
        "name, labels, role, cpus, free_cpus, memory_gib, free_memory_gib, measured_cpus, measured_memory_gib, tasks, "
        "count(service), total(resource), free(resource)"
    )
    _reader: ClassVar[ObjectReader] = ObjectReader()
    _at: ClassVar[int] = -1

    #: Node id.
    id: api.NodeId
    #: Hostname that the node reports.
    hostname: str = ""
    #: Node labels (`node.labels.*`), with string values.
    labels: Mapping[str, str] = field(default_factory=dict)
    #: Labels that the engine reports (`engine.labels.*`).
    engine_labels: Mapping[str, str] = field(default_factory=dict)
    #: `"manager"` or `"worker"`.
    role: _Role = api.NodeRole.WORKER
    #: Health, such as `"ready"` or `"down"`.
    state: _NodeState = api.NodeState.UNKNOWN
    #: `"active"`, `"pause"` or `"drain"`.
    availability: _Availability = api.Availability.ACTIVE
    #: Whether the node is schedulable, that is both ready and active.
    ready: bool = False
    #: Address that the managers see, without a port.
    address: str = ""
    #: Nanoseconds since the node was created.
    age: api.Duration = api.Duration(0)
    #: Whether the current leader lost contact with the node at least three times in the last ten minutes.
    suspect: bool = False

    if TYPE_CHECKING:  # In the object API, a node also compares equal to its name.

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
        """Hostname, or the id if there is none."""
        return self.hostname or self.id

    def label(self, key: str, default: str = "") -> str:
        """Return the value of a label."""
        return self.labels.get(key, default)

    @property
    def cpus(self) -> float:
        """CPU capacity in cores."""
        return self._reader.cpus[self._at]

    @property
    def free_cpus(self) -> float:
        """Unreserved cores."""
        return self._reader.free_cpus[self._at]

    @property
    def memory_gib(self) -> float:
        """Memory capacity in GiB."""
        return self._reader.memory_gib[self._at]

    @property
    def free_memory_gib(self) -> float:
        """Unreserved memory in GiB."""
        return self._reader.free_memory_gib[self._at]

    @property
    def measured_cpus(self) -> float:
        """CPU usage in cores: the 95th percentile over five minutes. Without samples, reservations or an estimate."""
        return self._reader.measure_node(self._at)[0] / CORE

    @property
    def measured_memory_gib(self) -> float:
        """Memory usage in GiB, measured like `measured_cpus`."""
        return self._reader.measure_node(self._at)[1] / GIB

    @property
    def tasks(self) -> list[TaskView]:
        """Active tasks on the node, including those placed earlier in this decision."""
        return self._reader.list_tasks(self._at)

    def count(self, service: str | ServiceView) -> int:
        """Return the number of active tasks of one service or task kind."""
        return self._reader.count(self._at, service)

    def total(self, resource: str) -> float:
        """Return the capacity of a generic resource, or the number of devices of a family such as `"gpu"`."""
        return self._reader.count_total(self._at, resource)

    def free(self, resource: str) -> float:
        """Return the unreserved part of `total(resource)`."""
        return self._reader.count_free(self._at, resource)


class ServiceView(api.Value, frozen=True, kw_only=True):
    """A service: the `service` argument of the object API."""

    __shown_members__ = "name, labels, image, mode, replicas, cpus, memory_gib, tasks, movable_tasks"
    _reader: ClassVar[ObjectReader] = ObjectReader()

    #: Service id.
    id: api.ServiceId
    #: Service name. In the object API, it is a `ServiceName`.
    name: str = ""
    #: Service labels, with string values.
    labels: Mapping[str, str] = field(default_factory=dict)
    #: `"replicated"`, `"global"`, `"replicated-job"` or `"global-job"`.
    mode: str = "replicated"
    #: Desired number of tasks; for jobs the desired completions; 0 for the global modes.
    replicas: int = 0
    #: Version of the current service spec.
    spec_version: int = 0
    #: Whether its tasks are tied to their nodes (global service, DaemonSet). A node with only such tasks is idle.
    is_node_bound: bool = False
    #: Container image of a new task, without a digest.
    image: str = ""
    #: `Reservation` of a new task, in nano-CPUs and bytes.
    reservation: Reservation = Reservation()
    #: Resource limits of a new task, in nano-CPUs and bytes; 0 means unlimited. Since swarmlab 0.8.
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
        """Memory that one task reserves, in GiB."""
        return self.reservation.memory_bytes / GIB

    @property
    def tasks(self) -> list[TaskView]:
        """Active tasks of the service."""
        return self._reader.list_replicas(self.id, only_movable=False)

    @property
    def movable_tasks(self) -> list[TaskView]:
        """Tasks that may move now, newest first."""
        return self._reader.list_replicas(self.id, only_movable=True)


class TaskView(api.Value, frozen=True, kw_only=True):
    """A task that is on a node or is being placed: the `task` argument of the object API."""

    __shown_members__ = (
        "name, service, labels, image, cpus, memory_gib, measured_cpus, measured_memory_gib, needs(resource), "
        "limit_cpus, limit_memory_gib, age_seconds, uptime_seconds, node, targets, move_to(node)"
    )
    _reader: ClassVar[ObjectReader] = ObjectReader()

    #: Task id; empty during the decision that places the task.
    id: api.TaskId
    #: Service name (a `ServiceName`) in the object API, and service id in the vectorized API.
    service: _Service = api.ServiceId("")
    #: Replica number from 1; 0 for the global modes.
    slot: int = 0
    #: Id of its node; empty while it is being placed.
    node_id: api.NodeId
    #: Current state, such as `"running"`.
    state: _TaskState
    #: `TaskState` that the orchestrator has requested.
    desired_state: api.TaskState
    #: Version of the service spec that the task was created from.
    spec_version: int = 0
    #: `age_seconds` in nanoseconds.
    age: api.Duration = api.Duration(0)
    #: Task labels, with string values. The object API includes the service's labels.
    labels: Mapping[str, str] = field(default_factory=dict)
    #: (kind, source, target) of each mount with node-local data, including volumes that the image declares.
    local_volumes: tuple[tuple[str, str, str], ...] = ()
    #: Whether a newer task is replacing this one, in a start-first update or a move. This one stops once the newer task
    #: runs.
    replaced: bool = False
    #: `Reservation` in nano-CPUs and bytes.
    reservation: Reservation = Reservation()
    #: Container image, without a digest.
    image: str = ""
    #: Nanoseconds that the task has run, including the time before any moves.
    run_time: api.Duration = api.Duration(0)
    #: For a task without a service, the name and the labels of its kind or job. Since plugin API 1.2.
    kind: api.Annotations | None = None
    #: Resource limits in nano-CPUs and bytes; 0 means unlimited. Since swarmlab 0.8.
    limits: Reservation = Reservation()
    #: `uptime_seconds` in nanoseconds. Since swarmlab 0.8.
    uptime: api.Duration = api.Duration(0)

    @property
    def active(self) -> bool:
        """Whether the task is assigned to a node, and is not finished, stopping or being replaced."""
        return self.desired_state <= _COMPLETE and _ASSIGNED <= self.state <= _RUNNING and not self.replaced

    @staticmethod
    def of_group(group: Group, node: str = "") -> TaskView:
        """Return one of the identical tasks of a `Group` of the vectorized API. This is a static method."""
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
        """Service and slot, such as `"web.3"`. During placement, only the service."""
        return f"{self.service}.{self.slot}" if self.slot else self.service or self.id

    @property
    def cpus(self) -> float:
        """Reserved cores (in Kubernetes, the CPU request)."""
        return self.reservation.nano_cpus / CORE

    @property
    def memory_gib(self) -> float:
        """Reserved memory in GiB (in Kubernetes, the memory request)."""
        return self.reservation.memory_bytes / GIB

    @property
    def measured_cpus(self) -> float:
        """CPU usage in cores, measured as for a node. For a new task, it is an estimate."""
        return self._reader.measure_task(self)[0] / CORE

    @property
    def measured_memory_gib(self) -> float:
        """Memory usage in GiB, measured like `measured_cpus`."""
        return self._reader.measure_task(self)[1] / GIB

    def needs(self, resource: str) -> float:
        """Return the reserved amount of a generic resource or of devices, in the unit of `node.free(resource)`."""
        record_name("resource", resource)
        return self.reservation.generic.get(resource) or self.reservation.devices.get(resource, 0) / 1000

    @property
    def age_seconds(self) -> float:
        """Seconds since it was created, including the time for which it was pending."""
        return self.age / api.SECOND

    @property
    def uptime_seconds(self) -> float:
        """Seconds since it started running on its node; 0 until then. Since swarmlab 0.8.

        A move resets it, and so does a changed status report from a live worker.
        """
        return self.uptime / api.SECOND

    @property
    def limit_cpus(self) -> float:
        """CPU limit in cores, or 0 without one. The limits of Kubernetes pods are not read. Since swarmlab 0.8."""
        return self.limits.nano_cpus / CORE

    @property
    def limit_memory_gib(self) -> float:
        """Memory limit in GiB, or 0 as for `limit_cpus`. Since swarmlab 0.8."""
        return self.limits.memory_bytes / GIB

    @property
    def node(self) -> NodeView:
        """Node that the task is assigned to. Raises AttributeError for the task that is being placed."""
        if not self.node_id:
            raise AttributeError("the task has no node yet; the argument `node` is one that it may get")
        return self._reader.find_node(self)

    @property
    def targets(self) -> list[NodeView]:
        """Nodes that the task may move to now; empty if it is not movable."""
        return self._reader.find_targets(self)

    def move_to(self, node: NodeView | str, reason: str = "") -> Move:
        """Return a `Move` to that node, for a hook to return or yield."""
        if not isinstance(node, NodeView | str):
            raise TypeError(f"move_to got {node!r:.60}, wanted: a node, such as one of task.targets")
        name, target = (node.name, node.id) if isinstance(node, NodeView) else (node, api.NodeId(node))
        return Move(self.id, target, reason or f"{name} is the better node")
