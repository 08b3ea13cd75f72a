"""Interface between the agent and its executor.

Duty: define the effects and events that the agent and an executor exchange.
Takes: `Execute`, `Interrupt`, `Describe`, `Persist`, `Configure`, `Retire`.
Gives: `Executed`, `Described`, `EngineChanged`, `RecordsRestored`, `LeaveRequested`.
Never: runs anything itself; executors are edges or simulated.
"""

from collections.abc import AsyncIterator, Collection, Mapping
from enum import Enum
from typing import Protocol

from swarmlab import api
from swarmlab.framework.component import Effect, Event


class ControllerOperation(Enum):
    """An operation on one task. Each is idempotent: a second call succeeds and changes nothing."""

    #: Provide what START needs (images, directories, networks) and create the task, but do not run it.
    PREPARE = "prepare"
    #: Run it. Ends when it runs and its health check, if any, succeeds. Success if it was started before, even if it
    #: has ended.
    START = "start"
    #: Wait until the task ends. Exit code 0 is success, any other an error with `exit_code`.
    WAIT = "wait"
    #: Send its stop signal, and kill it after its grace period. Success if it does not run or was never created.
    SHUTDOWN = "shutdown"
    #: Kill it now. Success if it does not run or was never created.
    TERMINATE = "terminate"
    #: Stop it and delete everything it left on the node, logs too. Success if nothing is there.
    REMOVE = "remove"


class StartRefused(api.ExecutorError):
    """The runtime has refused a START for good, before the program ran."""


class NotPrepared(api.ExecutorError):
    """A START has found nothing of the task on the node, and has started nothing."""


class Execute(Effect, frozen=True):
    """Run `operation` for a task. The executor answers with one `Executed`.

    `task` is the task as assigned, with its newest desired state. `secrets` and `configs` are those that the task
    refers to, sorted by id; one that the managers did not send is missing.
    """

    task_id: api.TaskId
    operation: ControllerOperation
    task: api.Task
    secrets: tuple[api.Secret, ...] = ()
    configs: tuple[api.Config, ...] = ()


class Interrupt(Effect, frozen=True):
    """Cancel the current operation of a task. Its `Executed` follows soon.

    A cancelled operation returns a temporary `ExecutorError`; one that ended before returns its own result. After
    `Executed`, no part of the operation can still change the node. Without a current operation there is no answer.
    """

    task_id: api.TaskId


class Describe(Effect, frozen=True):
    """Describe this node. The executor answers with one `Described`."""


class TaskRecord(api.Value, frozen=True):
    """A task that this worker has accepted, and its status."""

    task: api.Task
    status: api.TaskStatus


class Persist(Effect, frozen=True):
    """Store the record of a task in place of an earlier one, or delete it if `kept` is None.

    The record has to survive a kill of this process at any moment. Effects are executed in order, so it is stored
    before any later `Send`.
    """

    task_id: api.TaskId
    kept: TaskRecord | None = None


class Configure(Effect, frozen=True, kw_only=True):
    """Settings that the managers sent for this node. Emitted when they differ from the last ones.

    `managers` is the complete list of managers, never empty. Empty keys and an empty root mean no change.
    """

    node: api.Node | None = None
    managers: tuple[api.WeightedPeer, ...] = ()
    network_bootstrap_keys: tuple[api.EncryptionKey, ...] = ()
    root_ca: bytes = b""


class Retire(Effect, frozen=True):
    """Stop the worker: it leaves the cluster, and all its tasks are removed."""


class Executed(Event, frozen=True, gc=True):
    """Result of an `Execute`.

    `error` is None on success. The agent retries after a temporary error, with back-off. Any other error ends the task:
    REJECTED before STARTING, FAILED from then on. `container` and `ports` are what the runtime reports after the
    operation, if anything.
    """

    task_id: api.TaskId
    operation: ControllerOperation
    error: api.ExecutorError | None = None
    container: api.ContainerStatus | None = None
    ports: api.PortStatus | None = None
    #: {HOST:PORT where Docker's proxy forwards to the container: HOST:PORT of the container itself}, if this machine
    #: reaches it.
    addresses: Mapping[str, str] = {}


class AddressesFound(Event, frozen=True, gc=True):
    """The addresses of a running task, read before a WAIT. An earlier release may have started it, and stored none."""

    task_id: api.TaskId
    networks: tuple[api.ContainerNetwork, ...]


class Described(Event, frozen=True, gc=True):
    """Result of `Describe`: a description, or the error that prevented one.

    Descriptions are compared as values, so lists have a stable order (plugins by type, then name).
    """

    description: api.NodeDescription | None = None
    error: api.ExecutorError | None = None


class EngineChanged(Event, frozen=True):
    """The Docker Engine of the node has stopped answering, or answers again."""

    answers: bool


class RecordsRestored(Event, frozen=True):
    """Records that this worker stored before a restart, possibly none. The agent's first event."""

    tasks: tuple[TaskRecord, ...] = ()


class LeaveRequested(Event, frozen=True):
    """The worker has to leave the cluster: every task is stopped and removed, then `Retire` follows."""


class Dependencies(api.Value, frozen=True):
    """Secrets and configs that a task refers to and that are on its node, sorted by id."""

    secrets: tuple[api.Secret, ...] = ()
    configs: tuple[api.Config, ...] = ()


class RuntimeStatus(api.Value, frozen=True):
    """What the runtime reports about a task; None if it reports nothing."""

    container: api.ContainerStatus | None = None
    ports: api.PortStatus | None = None
    #: {HOST:PORT where Docker's proxy forwards to the container: HOST:PORT of the container itself}, if this machine
    #: reaches it.
    addresses: Mapping[str, str] = {}


class LogOptions(api.Value, frozen=True, kw_only=True):
    """Selects log lines."""

    #: STDOUT, STDERR or both; empty means both.
    streams: tuple[api.LogStream, ...] = ()
    #: Continue with new lines until the task has ended.
    follow: bool = False
    #: Number of existing lines, counted from the newest; None: all; 0: only new lines.
    tail: int | None = None
    #: Only lines later than this.
    since: api.Instant | None = None


class TaskLogLine(api.Value, frozen=True, kw_only=True):
    """One line of a task's output. It does not name the task, since the caller has it."""

    timestamp: api.Instant
    stream: api.LogStream
    #: Raw bytes, including the newline if there was one.
    data: bytes
    #: Details of the log driver, as pairs.
    attrs: tuple[tuple[str, str], ...] = ()


class Controller(Protocol):
    """Controls one task on this node.

    The six operations are those of `ControllerOperation`, which defines success. They may be called in any order and
    repeatedly, also after a restart of the worker: each checks the actual state first. Only one runs at a time;
    `status`, `logs` and `close` may be called meanwhile. A cancelled operation leaves a state from which any operation
    can follow.

    Raises (every operation): `ExecutorError`, nothing else. `temporary=True` if the same operation may succeed later
    without other changes (the runtime does not answer, a pull timed out). Otherwise the error is final; `exit_code` is
    the task's own, if it ended by itself.
    """

    async def prepare(self) -> None: ...

    async def start(self) -> None:
        """As `ControllerOperation.START`. Final errors: not prepared; unhealthy; ended before it was healthy."""

    async def wait(self) -> None:
        """As `ControllerOperation.WAIT`. Final error if nothing runs and no exit code is known, as after a crash."""

    async def shutdown(self) -> None: ...

    async def terminate(self) -> None: ...

    async def remove(self) -> None: ...

    async def status(self) -> RuntimeStatus:
        """Return what the runtime reports; empty if the task does not exist. Temporary error if it does not answer."""

    def logs(self, options: LogOptions) -> AsyncIterator[TaskLogLine]:
        """Yield the selected lines, oldest first; none if the task never ran. Final `ExecutorError` without logs."""

    async def close(self) -> None:
        """Release the resources of this process. The task continues. A second call does nothing."""


class Executor(Protocol):
    """Runs tasks on this node, live."""

    async def describe(self) -> api.NodeDescription:
        """Return the node's description, with sorted lists. Raises `ExecutorError`, temporary if a retry may help."""

    async def adopt(self, tasks: Collection[api.TaskId]) -> None:
        """Find the tasks that this worker left before a restart. Called once, before any controller is created.

        Tasks in `tasks` continue, and their controllers find them again. Other tasks of this worker are stopped and
        deleted. Everything else is left alone. Raises `ExecutorError`, temporary if the runtime does not answer.
        """

    def controller(self, task: api.Task, dependencies: Dependencies) -> Controller:
        """Return a controller for the task. Raises a final `ExecutorError` if no task of that spec can run here."""

    async def configure(self, node: api.Node | None, keys: tuple[api.EncryptionKey, ...]) -> None:
        """Apply the node's network attachments and the keys of its networks. Idempotent."""

    async def close(self) -> None:
        """Release the runtime. Tasks continue if the runtime outlives this process, else they are stopped."""
