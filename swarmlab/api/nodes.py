"""What nodes report: descriptions of nodes, and the status of nodes and of their tasks."""

from collections.abc import Mapping

from msgspec import field

from swarmlab.api.enums import NodeState, Reachability, TaskState
from swarmlab.api.networks import PortStatus
from swarmlab.api.resources import Platform, Resources
from swarmlab.api.value import Instant, NetworkId, NodeId, Value
from swarmlab.api.volumes import Topology


class PluginDescription(Value, frozen=True):
    """A plugin of a node's engine."""

    #: Volume, Network, Log, Authorization, Csi ...
    type: str = ""
    name: str = ""


#: Marks nodes that can be managers of a swarmlab cluster. Stock engines lack it, since their Raft protocol differs.
RAFT_PLUGIN = PluginDescription("Raft", "swarmlab.raft.v1")


#: Begins the engine version of nodes that run tasks as processes. They have no images.
PROCESS_ENGINE = "process "
#: Engine version of nodes that simulate their tasks.
SIM_ENGINE = "sim"
#: Beginnings of the errors of tasks that have ended together with what ran them.
ENDED_WITH_ENGINE, ENDED_WITH_NODE = "task: ended with its Docker Engine", "the task ended when its node stopped"
#: Message of a task that a graceful shutdown of its daemon has stopped.
STOPPED_WITH_DAEMON = "stopped with its daemon"
#: Engine label of a node that simulates its tasks although nobody asked for it: the reason and the remedy.
SIMULATED_LABEL = "swarmlab.simulated"
#: Engine label of a node whose disk is full or fails: the error.
DISK_LABEL = "swarmlab.disk-error"


class EngineDescription(Value, frozen=True):
    """Description of a node's engine."""

    engine_version: str = ""
    #: Used as `engine.labels.*` in constraints.
    labels: Mapping[str, str] = field(default_factory=dict)
    plugins: tuple[PluginDescription, ...] = ()


class NodeTLSInfo(Value, frozen=True):
    """Trusted root of a node, and issuer of its certificate."""

    #: PEM bundle of the roots that the node trusts.
    trust_root: bytes = b""
    #: DER subject of the certificate's issuer.
    cert_issuer_subject: bytes = b""
    #: DER SubjectPublicKeyInfo of that issuer.
    cert_issuer_public_key: bytes = b""


class NodeCSIInfo(Value, frozen=True, kw_only=True):
    """Description of a node by a CSI plugin."""

    plugin_name: str = ""
    #: Node id of the plugin.
    node_id: str = ""
    #: 0: no limit.
    max_volumes_per_node: int = 0
    #: Topology of the node.
    accessible_topology: Topology | None = None


class HostRoute(Value, frozen=True):
    """A subnet that a machine reaches by a route of its own."""

    #: CIDR.
    subnet: str = ""
    device: str = ""


class FailedProbe(Value, frozen=True):
    """A peer that does not answer probes of the size of the overlays."""

    address: str = ""
    #: The probes go through WireGuard.
    is_encrypted: bool = False
    #: Bytes of the largest probe that is answered; 0: none is.
    passed: int = 0


class NodeNetwork(Value, frozen=True, kw_only=True):
    """What one of swarmlab's nodes reports about its network. It sends changes with its reports of routes."""

    #: The IP address that it advertises.
    address: str = ""
    #: No user has named `address`: it is that of the default route.
    is_detected: bool = False
    #: Why a node that runs containers carries no overlays.
    lacks: str = ""
    #: Id of its network namespace, which nodes may share. Empty: it carries no overlays, and the rest is empty too.
    machine: str = ""
    #: Of its interface to the other nodes.
    mtu: int = 0
    routes: tuple[HostRoute, ...] = ()
    #: Of WireGuard, while there is an encrypted network.
    public_key: str = ""
    failed_probes: tuple[FailedProbe, ...] = ()
    #: {id of an overlay, or "" for all: why the node cannot set it up}
    errors: Mapping[str, str] = field(default_factory=dict)
    #: The node process has started, and does not have the last three fields yet. The stored ones stay.
    is_partial: bool = False
    #: Why its running tasks are to get no new connections: it leaves.
    outage: str = ""


class NodeDescription(Value, frozen=True, kw_only=True):
    """Description that a node sends when its session starts, and after changes."""

    hostname: str = ""
    platform: Platform | None = None
    #: Total resources of the node.
    resources: Resources | None = None
    engine: EngineDescription | None = None
    #: Used by root rotation.
    tls_info: NodeTLSInfo | None = None
    #: Whether the node runs in FIPS mode.
    fips: bool = False
    #: One entry per CSI plugin.
    csi_info: tuple[NodeCSIInfo, ...] = ()
    #: None: a stock Engine, or an earlier version.
    network: NodeNetwork | None = None
    #: The ids under which the machine has been in this cluster before, with the same state directory and Engine.
    earlier_ids: tuple[NodeId, ...] = ()


class NodeStatus(Value, frozen=True):
    """Health of a node, as its manager sees it."""

    state: NodeState = NodeState.UNKNOWN
    #: Reason for the state.
    message: str = ""
    #: IP address at which the node is reached, without port: the advertised one, else that of its connection.
    addr: str = ""


class ManagerStatus(Value, frozen=True, kw_only=True):
    """Raft status of a manager node, added when the node is read."""

    raft_id: int = 0
    #: host:port.
    addr: str = ""
    leader: bool = False
    #: As seen by the responding manager.
    reachability: Reachability = Reachability.UNKNOWN


class Peer(Value, frozen=True):
    """Id and address of a manager."""

    node_id: NodeId = NodeId("")
    #: host:port.
    addr: str = ""


class WeightedPeer(Value, frozen=True):
    """A manager, and its weight when a worker chooses one."""

    #: Always set, since stock workers do not check it.
    peer: Peer | None = None
    #: Usually 10.
    weight: int = 0


class ContainerNetwork(Value, frozen=True):
    """A container on a network of swarmlab's own nodes, as its Engine has it."""

    network_id: NetworkId = NetworkId("")
    #: CIDR texts, IPv4 and IPv6.
    addresses: tuple[str, ...] = ()
    #: The rest is set only on overlays.
    mac_address: str = ""
    #: DNS names, such as its host name.
    names: tuple[str, ...] = ()
    #: Other servers resolve the names outside the cluster for it.
    has_own_dns: bool = False
    #: Its node is about to stop it.
    is_unhealthy: bool = False


class ImageFacts(Value, frozen=True):
    """What an image adds to the spec of a task."""

    #: Paths at which each container gets a volume of its own, unless the spec mounts something there.
    volumes: tuple[str, ...] = ()
    has_health_check: bool = False


class ContainerStatus(Value, frozen=True):
    """Status of a task's container."""

    #: Container id of the runtime.
    container_id: str = ""
    #: Process id on the host.
    pid: int = 0
    #: -1 can occur while the container stops.
    exit_code: int = 0
    networks: tuple[ContainerNetwork, ...] = ()
    #: None: unknown. Stock Engines do not report it.
    image: ImageFacts | None = None


class PendingCause(Value, frozen=True):
    """Why a task has not started, for programs. `swarmlab.scheduling.facts.pending_causes` lists the codes."""

    code: str = ""
    values: tuple[str, ...] = ()


#: The runtime has refused to start the task, so its program never ran.
START_REFUSED = PendingCause("start-refused")


class TaskStatus(Value, frozen=True, kw_only=True):
    """Status of a task."""

    #: Time of the change, by the worker's clock.
    timestamp: Instant | None = None
    state: TaskState = TaskState.NEW
    #: Last step, as text for users.
    message: str = ""
    #: Error, or empty.
    err: str = ""
    #: Set from STARTING on.
    container: ContainerStatus | None = None
    #: Set from RUNNING on.
    port_status: PortStatus | None = None
    #: Node id of the manager that stored the status.
    applied_by: str = ""
    #: Time of that, by the manager's clock.
    applied_at: Instant | None = None
    #: Set with the `err` of a pending task, and of one whose start was refused.
    cause: PendingCause | None = None
