"""Enums of the object model, with SwarmKit's numbers."""

from enum import IntEnum


class OpenEnum(IntEnum):
    """Base class of enums that accept unknown numbers, as protobuf's open enums do."""

    @classmethod
    def _missing_(cls, value: object) -> OpenEnum | None:
        if not isinstance(value, int):
            return None
        unknown = int.__new__(cls, value)
        unknown._name_ = f"UNKNOWN_{value}"
        unknown._value_ = value
        return unknown


class Reachability(OpenEnum):
    """Whether a member of the Raft group responds."""

    UNKNOWN = 0
    UNREACHABLE = 1
    REACHABLE = 2


class NodeState(OpenEnum):
    """Health of a node, as the managers see it."""

    UNKNOWN = 0
    DOWN = 1
    READY = 2
    DISCONNECTED = 3


class MountType(OpenEnum):
    """Kinds of mounts."""

    BIND = 0
    VOLUME = 1
    TMPFS = 2
    NPIPE = 3
    CLUSTER = 4


class MountConsistency(OpenEnum):
    """Consistency of a mount between host and container; a hint for the engine."""

    DEFAULT = 0
    CONSISTENT = 1
    CACHED = 2
    DELEGATED = 3


class Propagation(OpenEnum):
    """Whether mounts inside a bind mount propagate between host and container."""

    RPRIVATE = 0
    PRIVATE = 1
    RSHARED = 2
    SHARED = 3
    RSLAVE = 4
    SLAVE = 5


class RestartCondition(OpenEnum):
    """Ends of a task after which it is replaced."""

    NONE = 0
    ON_FAILURE = 1
    ANY = 2


class FailureAction(OpenEnum):
    """Reaction to an update with too many failed tasks."""

    PAUSE = 0
    CONTINUE = 1
    ROLLBACK = 2


class UpdateOrder(OpenEnum):
    """Whether the old task stops before the new one starts, or after."""

    STOP_FIRST = 0
    START_FIRST = 1


class UpdateState(OpenEnum):
    """State of an update or rollback."""

    UNKNOWN = 0
    UPDATING = 1
    PAUSED = 2
    COMPLETED = 3
    ROLLBACK_STARTED = 4
    ROLLBACK_PAUSED = 5
    ROLLBACK_COMPLETED = 6


class AddressFamily(OpenEnum):
    """The IP family of an address pool."""

    UNKNOWN = 0
    IPV4 = 4
    IPV6 = 6


class PortProtocol(OpenEnum):
    """The transport protocol of a port."""

    TCP = 0
    UDP = 1
    SCTP = 2


class PublishMode(OpenEnum):
    """Whether a port is published by the ingress mesh or on the node."""

    INGRESS = 0
    HOST = 1


class IssuanceState(OpenEnum):
    """State of a certificate request."""

    UNKNOWN = 0
    RENEW = 1
    PENDING = 2
    ISSUED = 3
    FAILED = 4
    ROTATE = 5


class CAProtocol(OpenEnum):
    """Protocol of an external certificate authority."""

    CFSSL = 0


class EncryptionAlgorithm(OpenEnum):
    """The cipher of a network key."""

    AES_128_GCM = 0


class SeccompMode(OpenEnum):
    """Which seccomp profile applies."""

    DEFAULT = 0
    UNCONFINED = 1
    CUSTOM = 2


class AppArmorMode(OpenEnum):
    """Whether an AppArmor profile applies."""

    DEFAULT = 0
    DISABLED = 1


class VolumeScope(OpenEnum):
    """Number of nodes that may use a volume at the same time."""

    SINGLE_NODE = 0
    MULTI_NODE = 1


class VolumeSharing(OpenEnum):
    """Access of several tasks to the same volume."""

    NONE = 0
    READ_ONLY = 1
    ONE_WRITER = 2
    ALL = 3


class VolumePublishState(OpenEnum):
    """State of a volume's publication on a node."""

    PENDING_PUBLISH = 0
    PUBLISHED = 1
    PENDING_NODE_UNPUBLISH = 2
    PENDING_UNPUBLISH = 3


class ResourceType(OpenEnum):
    """Kind of the object in a resource reference."""

    TASK = 0
    SECRET = 1
    CONFIG = 2
    VOLUME = 3


class TaskState(OpenEnum):
    """States of a task. A task only moves to higher states; all above RUNNING are final. Gaps allow new states."""

    NEW = 0
    PENDING = 64
    ASSIGNED = 192
    ACCEPTED = 256
    PREPARING = 320
    READY = 384
    STARTING = 448
    RUNNING = 512
    COMPLETE = 576
    SHUTDOWN = 640
    FAILED = 704
    REJECTED = 768
    REMOVE = 800
    ORPHANED = 832


class NodeRole(OpenEnum):
    """Role of a node in the cluster."""

    WORKER = 0
    MANAGER = 1


class Membership(OpenEnum):
    """Whether a node is accepted."""

    PENDING = 0
    ACCEPTED = 1


class Availability(OpenEnum):
    """Whether a node accepts new tasks (ACTIVE), keeps its tasks but gets no new ones (PAUSE), or runs none (DRAIN)."""

    ACTIVE = 0
    PAUSE = 1
    DRAIN = 2


class Isolation(OpenEnum):
    """How Windows isolates a container."""

    ISOLATION_DEFAULT = 0
    ISOLATION_PROCESS = 1
    ISOLATION_HYPERV = 2


class ResolutionMode(OpenEnum):
    """Whether a service name resolves to one virtual IP address or to those of its tasks."""

    VIP = 0
    DNSRR = 1


class VolumeAvailability(OpenEnum):
    """Whether new tasks may use a volume."""

    ACTIVE = 0
    PAUSE = 1
    DRAIN = 2


class Rollback(OpenEnum):
    """Whether an update returns to the previous spec."""

    NONE = 0
    PREVIOUS = 1


class AssignmentAction(OpenEnum):
    """Whether a worker adds or removes an object."""

    UPDATE = 0
    REMOVE = 1


class AssignmentsType(OpenEnum):
    """Whether a message has all assignments or only changes."""

    COMPLETE = 0
    INCREMENTAL = 1


class LogStream(OpenEnum):
    """Source of a log line."""

    LOG_STREAM_UNKNOWN = 0
    LOG_STREAM_STDOUT = 1
    LOG_STREAM_STDERR = 2


class WatchActionKind(OpenEnum):
    """Kinds of changes of watched objects, as bits."""

    WATCH_ACTION_UNKNOWN = 0
    WATCH_ACTION_CREATE = 1
    WATCH_ACTION_UPDATE = 2
    WATCH_ACTION_REMOVE = 4
