"""Objects in the store: their specs, the state that the managers add, their names and their changes."""

from collections.abc import Iterable, Mapping, Sequence
from enum import IntEnum

from msgspec import field
from msgspec.structs import replace

from swarmlab.api.certificates import BlacklistedCertificate, Certificate, EncryptionKey, RootCA
from swarmlab.api.enums import Availability, NodeRole, NodeState, TaskState
from swarmlab.api.networks import IPAMOptions, PortConfig
from swarmlab.api.nodes import ManagerStatus, NodeDescription, NodeStatus, TaskStatus
from swarmlab.api.policies import JobStatus, UpdateStatus
from swarmlab.api.resources import GenericResource
from swarmlab.api.specs import (
    ClusterSpec,
    ConfigSpec,
    EndpointSpec,
    NetworkSpec,
    NodeSpec,
    SecretSpec,
    ServiceSpec,
    TaskSpec,
    VolumeSpec,
)
from swarmlab.api.value import (
    Annotations,
    AnyValue,
    ClusterId,
    ConfigId,
    Driver,
    ExtensionId,
    Instant,
    NetworkId,
    NodeId,
    ResourceId,
    SecretId,
    ServiceId,
    TaskId,
    Value,
    Version,
    VolumeId,
)
from swarmlab.api.volumes import VolumeAttachment, VolumeInfo, VolumePublishStatus


class Meta(Value, frozen=True):
    """Version and times of an object's last write."""

    version: Version = Version()
    created_at: Instant | None = None
    updated_at: Instant | None = None


class Network(Value, frozen=True, kw_only=True):
    """A network with its allocated resources."""

    id: NetworkId = NetworkId("")
    meta: Meta = Meta()
    spec: NetworkSpec = NetworkSpec()
    #: State of the network driver, which workers need.
    driver_state: Driver | None = None
    #: Allocated address pools.
    ipam: IPAMOptions | None = None
    pending_delete: bool = False
    #: Used by the allocator.
    extra: AnyValue | None = None


class NetworkAttachment(Value, frozen=True, kw_only=True):
    """An attachment to a network, with its addresses."""

    #: The complete network object.
    network: Network | None = None
    #: CIDR texts, IPv4 and IPv6.
    addresses: tuple[str, ...] = ()
    #: Additional DNS names.
    aliases: tuple[str, ...] = ()
    driver_attachment_opts: Mapping[str, str] = field(default_factory=dict)


class Node(Value, frozen=True, kw_only=True):
    """A node of the cluster."""

    #: Common name of its certificate.
    id: NodeId = NodeId("")
    meta: Meta = Meta()
    spec: NodeSpec = NodeSpec()
    #: As reported by its agent.
    description: NodeDescription | None = None
    status: NodeStatus = NodeStatus()
    #: Added when a manager's node is read; not stored.
    manager_status: ManagerStatus | None = None
    #: Old field for the attachment to the ingress network.
    attachment: NetworkAttachment | None = None
    certificate: Certificate = Certificate()
    #: Role for which the CA signs certificates now.
    role: NodeRole = NodeRole.WORKER
    #: One per overlay network in use on the node, including the ingress network.
    attachments: tuple[NetworkAttachment, ...] = ()
    #: 0: 4789.
    VXLANUDPPort: int = 0


class VirtualIP(Value, frozen=True):
    """Virtual IP address of a service on one network."""

    network_id: NetworkId = NetworkId("")
    #: CIDR text, e.g. 10.0.1.2/24.
    addr: str = ""


class Endpoint(Value, frozen=True):
    """Allocated ports and addresses of a service."""

    #: Copy of the requested endpoint.
    spec: EndpointSpec | None = None
    #: Allocated ports.
    ports: tuple[PortConfig, ...] = ()
    #: One per network that has one.
    virtual_ips: tuple[VirtualIP, ...] = ()


class Task(Value, frozen=True, kw_only=True):
    """One run of a service's task template on one node. A task never moves to another node."""

    id: TaskId = TaskId("")
    meta: Meta = Meta()
    spec: TaskSpec = TaskSpec()
    #: Version of the service spec that it runs.
    spec_version: Version | None = None
    #: Empty for attachments.
    service_id: ServiceId = ServiceId("")
    #: From 1 in replicated services, from 0 in jobs, 0 in global services.
    slot: int = 0
    #: Empty until the task is assigned. Global tasks have it from the start.
    node_id: NodeId = NodeId("")
    #: If a name is set, it is that of the container.
    annotations: Annotations = Annotations()
    #: Copied from the service.
    service_annotations: Annotations = Annotations()
    status: TaskStatus = TaskStatus()
    #: Desired state, set by the managers.
    desired_state: TaskState = TaskState.NEW
    #: Allocated network attachments.
    networks: tuple[NetworkAttachment, ...] = ()
    #: Copied from the service.
    endpoint: Endpoint | None = None
    #: The effective log driver.
    log_driver: Driver | None = None
    #: Allocated generic resources; visible in the container as DOCKER_RESOURCE_*.
    assigned_generic_resources: tuple[GenericResource, ...] = ()
    #: Iteration of the job that the task belongs to.
    job_iteration: Version | None = None
    #: Cluster volumes selected for its mounts.
    volumes: tuple[VolumeAttachment, ...] = ()
    #: End of the restart delay, if the task was created with the desired state READY. Docker and swarmlab up to 0.13.0
    #: do not store it.
    not_before: Instant | None = None


class Service(Value, frozen=True, kw_only=True):
    """A service with its previous spec and the state of its update."""

    id: ServiceId = ServiceId("")
    meta: Meta = Meta()
    spec: ServiceSpec = ServiceSpec()
    spec_version: Version | None = None
    #: Spec for a rollback.
    previous_spec: ServiceSpec | None = None
    previous_spec_version: Version | None = None
    #: Allocated ports and addresses.
    endpoint: Endpoint | None = None
    #: None: no update since the spec was set.
    update_status: UpdateStatus | None = None
    #: Only for jobs.
    job_status: JobStatus | None = None
    pending_delete: bool = False


class Cluster(Value, frozen=True, kw_only=True):
    """The only cluster object, with the name `default`."""

    #: Also the organization in every certificate.
    id: ClusterId = ClusterId("")
    meta: Meta = Meta()
    spec: ClusterSpec = ClusterSpec()
    root_ca: RootCA = RootCA()
    #: For gossip and IPsec, three per subsystem.
    network_bootstrap_keys: tuple[EncryptionKey, ...] = ()
    #: Last lamport time in use.
    encryption_key_lamport_clock: int = 0
    #: {node id: entry with its expiry}
    blacklisted_certificates: Mapping[str, BlacklistedCertificate] = field(default_factory=dict)
    #: Keys that encrypt the managers' keys.
    unlock_keys: tuple[EncryptionKey, ...] = ()
    #: Whether every node must run in FIPS mode.
    fips: bool = False
    #: CIDR texts; empty: 10.0.0.0/8.
    defaultAddressPool: tuple[str, ...] = ()
    #: Prefix length of a new network; 0: 24.
    subnetSize: int = 0
    #: 0: 4789.
    VXLANUDPPort: int = 0


class Secret(Value, frozen=True, kw_only=True):
    """A secret in the store."""

    id: SecretId = SecretId("")
    meta: Meta = Meta()
    spec: SecretSpec = SecretSpec()
    #: Hidden in lists.
    internal: bool = False


class Config(Value, frozen=True):
    """A config in the store."""

    id: ConfigId = ConfigId("")
    meta: Meta = Meta()
    spec: ConfigSpec = ConfigSpec()


class Resource(Value, frozen=True, kw_only=True):
    """An object of a custom kind that an extension defines."""

    id: ResourceId = ResourceId("")
    meta: Meta = Meta()
    annotations: Annotations = Annotations()
    #: Name of the extension.
    kind: str = ""
    payload: AnyValue | None = None


class Extension(Value, frozen=True, kw_only=True):
    """A custom kind of objects."""

    id: ExtensionId = ExtensionId("")
    meta: Meta = Meta()
    #: Its name is the name of the kind.
    annotations: Annotations = Annotations()
    description: str = ""


class Volume(Value, frozen=True, kw_only=True):
    """A cluster volume."""

    id: VolumeId = VolumeId("")
    meta: Meta = Meta()
    spec: VolumeSpec = VolumeSpec()
    #: One per node.
    publish_status: tuple[VolumePublishStatus, ...] = ()
    #: None until the CSI plugin has created the volume.
    volume_info: VolumeInfo | None = None
    pending_delete: bool = False


StoreObject = Node | Service | Task | Network | Cluster | Secret | Config | Volume | Extension | Resource

#: {class: name of the kind}. The names are those of the watch API. Tables are written in this order.
KINDS: dict[type[StoreObject], str] = {
    Cluster: "cluster",
    Node: "node",
    Service: "service",
    Network: "network",
    Secret: "secret",
    Config: "config",
    Volume: "volume",
    Extension: "extension",
    Resource: "resource",
    Task: "task",
}


class Create(Value, frozen=True):
    """Create `object`. Its id and name must not exist. The store sets version and times."""

    object: StoreObject


class Update(Value, frozen=True):
    """Replace an object. `object.meta.version` must be the version that was read, or the update is rejected."""

    object: StoreObject


class Delete(Value, frozen=True):
    """Delete an object, whatever its version."""

    kind: type[StoreObject]
    id: str


Action = Create | Update | Delete


class TaskAssignments(Value, frozen=True):
    """Tasks that get a node and a common status. Each is assigned by itself, unless it has changed meanwhile."""

    #: As they were read from the store.
    tasks: Sequence[Task]
    #: The node of each of `tasks`.
    nodes: Sequence[NodeId]
    status: TaskStatus


class Changes(Value, frozen=True):
    """Groups of actions for one proposal.

    Each group is applied completely or not at all, independent of the others. A group is never split over two
    proposals.
    """

    groups: tuple[tuple[Action, ...], ...] = ()
    #: Applied after `groups`. A scheduling round may assign 100,000 tasks, too many for an action each.
    assignments: tuple[TaskAssignments, ...] = ()

    def expand(self) -> tuple[tuple[Action, ...], ...]:
        """Return all groups, with one for each assigned task."""
        assigned = (
            (Update(replace(task, node_id=node, status=assignment.status)),)
            for assignment in self.assignments
            for task, node in zip(assignment.tasks, assignment.nodes, strict=True)
        )
        return (*self.groups, *assigned)

    @classmethod
    def atomic(cls, *actions: Action) -> Changes:
        """Return changes with all actions in one group."""
        return cls((actions,)) if actions else cls()

    @classmethod
    def each(cls, actions: Iterable[Action]) -> Changes:
        """Return changes with one group per action."""
        return cls(tuple([(action,) for action in actions]))

    def __add__(self, other: Changes) -> Changes:
        return Changes(self.groups + other.groups, self.assignments + other.assignments)

    def __bool__(self) -> bool:
        return bool(self.groups or self.assignments)


class ChangeKind(IntEnum):
    """Kinds of changes. The numbers are those of the watch API."""

    CREATED = 1
    UPDATED = 2
    REMOVED = 4


class Change(Value, frozen=True):
    """Change of one object. `old` is None if it was created. If it was removed, `object` is its last state."""

    kind: ChangeKind
    object: StoreObject
    old: StoreObject | None = None


class RejectedGroup(Value, frozen=True, gc=True):
    """A group that the store rejected: its index in `Changes.expand`, and the error."""

    group: int
    error: Exception


def is_dead(state: TaskState) -> bool:
    """Return whether the state is final."""
    return state > TaskState.RUNNING


def task_name(task: Task) -> str:
    """Return `service.slot.id`, with the node id instead of slot 0; or the task's own name if it has one."""
    if task.annotations.name:
        return task.annotations.name
    return f"{task.service_annotations.name}.{task.slot or task.node_id}.{task.id}"


def addresses_on(task: Task, attachment: NetworkAttachment) -> tuple[str, ...]:
    """Return the task's addresses on one of its networks, as CIDR texts.

    The managers allocate those of overlays. The others come from the Engine, with the status of the container.
    """
    if attachment.addresses or task.status.container is None or attachment.network is None:
        return attachment.addresses
    network_id = attachment.network.id
    return next((one.addresses for one in task.status.container.networks if one.network_id == network_id), ())


def node_name(node: Node) -> str:
    """Return the node's host name. Empty until its agent has reported one."""
    return node.description.hostname if node.description is not None else ""


#: Message of a node that `swarmlab node stop` stopped. It stays until the node is READY again.
STOPPED_BY_USER = "stopped by a user"

#: States of a node that may have a session. After a change of leader, all nodes are UNKNOWN for a while.
_PRESENT = (NodeState.READY, NodeState.UNKNOWN)
_ABSENT = (NodeState.DISCONNECTED, NodeState.DOWN)


def node_takes_tasks(node: Node | None) -> bool:
    """Return whether the node may get new tasks: it exists, is READY and ACTIVE."""
    return node is not None and node.status.state == NodeState.READY and node.spec.availability == Availability.ACTIVE


def hosts_tasks(node: Node | None) -> bool:
    """Return whether tasks on the node go on, as far as is known: it exists, has a session and is not drained."""
    return node is not None and node.status.state in _PRESENT and node.spec.availability != Availability.DRAIN


def is_loss(old: Node, new: Node) -> bool:
    """Return whether the change of a node is a failure: it lost its session, and no user stopped it.

    A first join, a drain, a change of leader and a stop by a user are no failures.
    """
    return old.status.state in _PRESENT and is_lost(new)


def is_lost(node: Node) -> bool:
    """Return whether the node has no session, and no user stopped it."""
    return node.status.state in _ABSENT and not is_stopped_by_user(node)


def is_stopped_by_user(node: Node) -> bool:
    """Return whether a user stopped the node, or is about to."""
    return node.status.message == STOPPED_BY_USER


def name_of(obj: StoreObject) -> str:
    """Return the name for lookups: host name of a node, display name of a task, otherwise the name in the spec."""
    match obj:
        case Node():
            return node_name(obj)
        case Task():
            return task_name(obj)
        case Resource() | Extension():
            return obj.annotations.name
        case _:
            return obj.spec.annotations.name


def runtime_of(spec: TaskSpec) -> str:
    """Return a task's runtime: `container`, `attachment`, or the kind of a generic runtime. Empty if none is set."""
    if spec.container is not None:
        return "container"
    if spec.attachment is not None:
        return "attachment"
    return spec.generic.kind if spec.generic is not None else ""
