"""Messages of the dispatcher: sessions, heartbeats, assignments and status reports of workers."""

from swarmlab.api.certificates import EncryptionKey
from swarmlab.api.enums import AssignmentAction, AssignmentsType
from swarmlab.api.nodes import NodeDescription, TaskStatus, WeightedPeer
from swarmlab.api.objects import Config, Node, Secret, Task
from swarmlab.api.value import SECOND, Duration, Instant, TaskId, Value
from swarmlab.api.volumes import VolumeAssignment

#: Messages of a DISCONNECTED node whose heartbeats say why it takes no tasks.
NO_ENGINE, RESTARTING = "its Docker Engine does not answer", "its daemon has stopped, and may restart"
#: Message of an UNKNOWN node that a new leader waits for.
NO_CONTACT = "no contact since a manager became leader"
#: Time between two measurements of the tasks of a worker.
USAGE_PERIOD = Duration(10 * SECOND)
#: Largest usage: a million CPUs, or about a petabyte. Sums of such amounts are exact as floats.
MAX_USAGE = 10**15
#: In place of the CPU or the memory of a sample, if only the other one is known.
UNMEASURED = -1


class SessionRequest(Value, frozen=True):
    """Request of a worker to open a session."""

    #: Always set; stored on the node.
    description: NodeDescription | None = None
    #: Previous session, or empty.
    session_id: str = ""


class SessionMessage(Value, frozen=True, kw_only=True):
    """Data for a worker: its node object, the managers, network keys and the root certificate."""

    #: Required in all later calls.
    session_id: str = ""
    node: Node | None = None
    #: All managers, at least one.
    managers: tuple[WeightedPeer, ...] = ()
    #: All keys.
    network_bootstrap_keys: tuple[EncryptionKey, ...] = ()
    #: PEM bundle of trusted roots.
    RootCA: bytes = b""


class TaskSample(Value, frozen=True):
    """What a task has used: the mean CPU since the last measurement, and the memory at this one.

    One of the two may be `UNMEASURED`.
    """

    task_id: TaskId = TaskId("")
    nano_cpus: int = 0
    memory_bytes: int = 0


class UsageReport(Value, frozen=True):
    """One measurement of a worker's tasks. The usage of a missing task is unknown."""

    samples: tuple[TaskSample, ...] = ()


class HeartbeatRequest(Value, frozen=True):
    """Heartbeat of a worker."""

    session_id: str = ""
    #: Time by the worker's clock; None from a stock Engine.
    sent_at: Instant | None = None
    #: The node's Docker Engine does not answer. No other heartbeat follows until it answers.
    lacks_engine: bool = False
    #: The node process has stopped in an orderly way, and its containers go on. The session may have ended.
    is_restarting: bool = False
    #: None if the worker has measured nothing since its last heartbeat.
    usage: UsageReport | None = None


class HeartbeatResponse(Value, frozen=True):
    """Time until the next heartbeat."""

    #: More than 0.
    period: Duration = Duration(0)


class TaskStatusUpdate(Value, frozen=True):
    """New status of a task."""

    task_id: TaskId = TaskId("")
    #: Always set.
    status: TaskStatus | None = None


class UpdateTaskStatusRequest(Value, frozen=True):
    """Status reports of a worker, the latest for each task."""

    session_id: str = ""
    updates: tuple[TaskStatusUpdate, ...] = ()


class UpdateTaskStatusResponse(Value, frozen=True):
    """The reports were accepted."""


class VolumeStatusUpdate(Value, frozen=True):
    """New status of a volume on the node."""

    id: str = ""
    #: The node no longer uses the volume.
    unpublished: bool = False


class UpdateVolumeStatusRequest(Value, frozen=True):
    """Volume reports of a worker."""

    session_id: str = ""
    updates: tuple[VolumeStatusUpdate, ...] = ()


class UpdateVolumeStatusResponse(Value, frozen=True):
    """The volume reports were accepted."""


class TasksRequest(Value, frozen=True):
    """Request of an old worker for its tasks."""

    session_id: str = ""


class TasksMessage(Value, frozen=True):
    """All tasks of the node, in the format for old workers."""

    tasks: tuple[Task, ...] = ()


class AssignmentsRequest(Value, frozen=True):
    """Request for the assignments of the node."""

    session_id: str = ""


class Assignment(Value, frozen=True, kw_only=True):
    """One object assigned to a node; exactly one field is set."""

    task: Task | None = None
    #: Includes its data.
    secret: Secret | None = None
    #: Includes its data.
    config: Config | None = None
    volume: VolumeAssignment | None = None


class AssignmentChange(Value, frozen=True):
    """An assignment to add, update or remove."""

    #: REMOVE uses only the id.
    assignment: Assignment | None = None
    action: AssignmentAction = AssignmentAction.UPDATE


class AssignmentsMessage(Value, frozen=True, kw_only=True):
    """Assignments of a node: all of them, or the changes since the previous message."""

    type: AssignmentsType = AssignmentsType.COMPLETE
    #: `results_in` of the previous message; empty in the first one.
    applies_to: str = ""
    #: Identifies this message.
    results_in: str = ""
    changes: tuple[AssignmentChange, ...] = ()
