"""State machine of one task on its node.

A test compares this diagram with `TRANSITIONS`:

    ASSIGNED --> ACCEPTED --> PREPARING --prepare--> READY --> STARTING --start--> RUNNING --wait--> COMPLETE
    PREPARING, READY: a failed operation --> REJECTED
    STARTING, RUNNING: a failed operation --> FAILED
    ASSIGNED .. RUNNING: desired SHUTDOWN or REMOVE, or no longer assigned --shutdown--> SHUTDOWN

ASSIGNED, ACCEPTED and READY are pauses: the task leaves them only while its desired state is higher. If START or WAIT
fails without an exit code, something may still run: it is terminated before the task becomes FAILED.

A task may be READY for a long restart delay, and its node may lose what was prepared. If its first START finds nothing,
the task is prepared again while it is STARTING.
"""

from collections.abc import Callable

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.nodes import START_REFUSED
from swarmlab.control_plane.agent.exec import (
    ControllerOperation,
    Dependencies,
    Execute,
    Executed,
    Interrupt,
    NotPrepared,
    Persist,
    StartRefused,
    TaskRecord,
)
from swarmlab.framework.component import CancelTimer, Effect, Record, SetTimer

#: First delay after a temporary error. It doubles with each further one.
RETRY_FIRST = api.Duration(100 * api.MILLISECOND)
#: Longest delay after a temporary error.
RETRY_LONGEST = api.Duration(10 * api.SECOND)

#: States that a task leaves only while its desired state is higher.
PAUSES = (api.TaskState.ASSIGNED, api.TaskState.ACCEPTED, api.TaskState.READY)
#: Operations that are cancelled if another one is needed. Those that stop or remove a task are never cancelled.
CANCELLABLE = (ControllerOperation.PREPARE, ControllerOperation.START, ControllerOperation.WAIT)


class Transition(api.Value, frozen=True):
    """A legal change of the observed state."""

    start: api.TaskState
    end: api.TaskState
    #: Operation that leads to it; None: no operation is needed.
    operation: ControllerOperation | None = None
    #: True if the operation's failure leads to it, not its success.
    fails: bool = False
    #: Text for `TaskStatus.message`; empty keeps the last one.
    message: str = ""


_S = api.TaskState
_FORWARD = (
    Transition(_S.ASSIGNED, _S.ACCEPTED, None, message="accepted"),
    Transition(_S.ACCEPTED, _S.PREPARING, None, message="preparing"),
    Transition(_S.PREPARING, _S.READY, ControllerOperation.PREPARE, message="prepared"),
    Transition(_S.READY, _S.STARTING, None, message="starting"),
    Transition(_S.STARTING, _S.RUNNING, ControllerOperation.START, message="started"),
    Transition(_S.RUNNING, _S.COMPLETE, ControllerOperation.WAIT, message="finished"),
)
#: Before PREPARING nothing was created on the node, so there is nothing to stop.
_STOPPED = tuple(
    Transition(
        transition.start,
        _S.SHUTDOWN,
        None if transition.start < _S.PREPARING else ControllerOperation.SHUTDOWN,
        message="shutdown",
    )
    for transition in _FORWARD
)
_FAILED = (
    Transition(_S.PREPARING, _S.REJECTED, ControllerOperation.PREPARE, fails=True),
    Transition(_S.STARTING, _S.FAILED, ControllerOperation.START, fails=True),
    Transition(_S.RUNNING, _S.FAILED, ControllerOperation.WAIT, fails=True),
    Transition(_S.PREPARING, _S.REJECTED, ControllerOperation.TERMINATE, fails=True),
    Transition(_S.READY, _S.REJECTED, ControllerOperation.TERMINATE, fails=True),
    Transition(_S.STARTING, _S.FAILED, ControllerOperation.TERMINATE, fails=True),
    Transition(_S.RUNNING, _S.FAILED, ControllerOperation.TERMINATE, fails=True),
)
#: Every legal transition. An ended task does not change its state again.
TRANSITIONS = _FORWARD + _STOPPED + _FAILED

_NEXT = {transition.start: transition for transition in _FORWARD}
_PREPARE_AGAIN = Transition(_S.STARTING, _S.STARTING, ControllerOperation.PREPARE)
_STOP = {transition.start: transition for transition in _STOPPED}
_ENDS = {state: frozenset(transition.end for transition in TRANSITIONS if transition.start is state) for state in _NEXT}


class TaskMachine:
    """Brings one task to its desired state, one operation at a time.

    `assign`, `unassign`, `on_executed` and `retry` record what happened. `advance` then goes as far as possible and
    returns the effects. `gone` is true once the task was unassigned and nothing of it is left on the node.
    """

    def __init__(
        self,
        task: api.Task,
        status: api.TaskStatus,
        dependencies: Callable[[api.Task], Dependencies],
        *,
        kept: bool = False,
    ) -> None:
        self.task = task
        self.status = _to_known_state(status)
        #: True while it waits for the first assignment after a restart: no PREPARE and START until then.
        self.held = False
        #: True while an earlier task may still write to its mounts: it stays READY until then.
        self.has_predecessor = False
        self.removing = False
        self.gone = False
        self.in_hand: ControllerOperation | None = None
        self._dependencies = dependencies
        self._interrupted = False
        self._retrying: ControllerOperation | None = None
        self._attempts = 0
        #: SHUTDOWN failed, so the task is terminated.
        self._terminating = False
        #: Error of the task while its remains are being terminated.
        self._failure: api.ExecutorError | None = None
        #: No START can have run its program, so another preparation cannot make the program run twice.
        self._is_unstarted = self.status.state < api.TaskState.STARTING
        self._must_prepare_again = False
        #: Whether something of it may be on the node.
        self._made = status.state >= api.TaskState.PREPARING
        self._unsaved = not kept
        self._has_changed = False
        self._effects: list[Effect] = []

    @property
    def is_stopping(self) -> bool:
        """Whether the task should end, and its program may still run."""
        is_unwanted = self.removing or self.task.desired_state >= api.TaskState.SHUTDOWN
        return is_unwanted and api.TaskState.STARTING <= self.status.state <= api.TaskState.RUNNING

    def pop_changed(self) -> bool:
        """Return whether the status has changed since the last call."""
        changed, self._has_changed = self._has_changed, False
        return changed

    def assign(self, task: api.Task) -> None:
        """Take the newest assignment. It does not change the observed state, and never lowers the desired state."""
        if self.removing or task.desired_state < self.task.desired_state:
            return
        if replace(task, status=self.task.status, meta=self.task.meta) != self.task:
            self.task = task
            self._unsaved = True

    def unassign(self) -> None:
        """Stop the task and remove everything of it from the node."""
        self.removing = True

    def retry(self) -> None:
        """End the delay after a temporary error."""
        self._retrying = None

    def set_addresses(self, networks: tuple[api.ContainerNetwork, ...]) -> None:
        """Put the addresses of its container into the status. State and timestamp stay."""
        container = self.status.container
        if container is not None and container.networks != networks:
            self.status = replace(self.status, container=replace(container, networks=networks))
            self._unsaved = self._has_changed = True

    def on_executed(self, event: Executed, now: api.Instant) -> bool:
        """Process the result of the current operation. Return False if it belongs to another one."""
        if event.operation is not self.in_hand:
            return False
        cancelled, self._interrupted, self.in_hand = self._interrupted, False, None
        is_first_start = self._is_unstarted and event.operation is ControllerOperation.START
        if is_first_start:
            self._is_unstarted = False
        if is_first_start and isinstance(event.error, NotPrepared):
            self._must_prepare_again = True
        elif event.error is None:
            self._attempts = 0
            self._succeeded(event, now)
        elif not event.error.temporary:
            self._attempts = 0
            self._failed(event, event.error, now)
        elif not cancelled:
            self._retry_later(event, event.error, now)
        return True

    def advance(self, now: api.Instant) -> list[Effect]:
        """Go as far as possible without waiting. Return the effects, with the record to store first."""
        while not self.gone:
            transition = self._next_transition()
            if transition is None:
                break
            if self.in_hand is not None:
                if transition.operation is not self.in_hand and self.in_hand in CANCELLABLE and not self._interrupted:
                    self._interrupted = True
                    self._effects.append(Interrupt(self.task.id))
                break
            if self._retrying is not None:
                if self._retrying is transition.operation:
                    break
                self._effects.append(CancelTimer(self._timer))
                self._retrying, self._attempts = None, 0
            if transition.operation is not None:
                self._execute(transition.operation)
                break
            if transition.start is transition.end:
                self.gone = True
            else:
                self._become(transition.end, transition.message, now)
        return self._pop_effects()

    @property
    def _timer(self) -> str:
        return f"retry/{self.task.id}"

    def _next_transition(self) -> Transition | None:
        """Return the next transition; None if the task stays. An ended task has one only for its removal."""
        state = self.status.state
        if state > api.TaskState.RUNNING:
            return (
                Transition(state, state, ControllerOperation.REMOVE if self._made else None) if self.removing else None
            )
        if self._failure is not None:
            return Transition(state, api.TaskState.FAILED, ControllerOperation.TERMINATE)
        if self.removing or self.task.desired_state >= api.TaskState.SHUTDOWN:
            stop = _STOP[state]
            return replace(stop, operation=ControllerOperation.TERMINATE) if self._terminating else stop
        if state in PAUSES and state >= self.task.desired_state:
            return None
        if state is api.TaskState.READY and (self.has_predecessor or self.held):
            return None
        transition = _PREPARE_AGAIN if self._must_prepare_again else _NEXT[state]
        if self.held and transition.operation in (ControllerOperation.PREPARE, ControllerOperation.START):
            return None
        return transition

    def _execute(self, operation: ControllerOperation) -> None:
        needs = self._dependencies(self.task)
        self.in_hand = operation
        self._made = True
        self._effects.append(Execute(self.task.id, operation, self.task, needs.secrets, needs.configs))

    def _succeeded(self, event: Executed, now: api.Instant) -> None:
        match event.operation:
            case ControllerOperation.REMOVE:
                self.gone = True
            case ControllerOperation.PREPARE if self._must_prepare_again:
                self._must_prepare_again = False
            case ControllerOperation.TERMINATE if self._failure is not None:
                self._become(api.TaskState.FAILED, "", now, event, self._failure)
            case ControllerOperation.SHUTDOWN | ControllerOperation.TERMINATE:
                stop = _STOP[self.status.state]
                self._become(stop.end, stop.message, now, event)
            case _:
                transition = _NEXT[self.status.state]
                self._become(transition.end, transition.message, now, event)

    def _failed(self, event: Executed, error: api.ExecutorError, now: api.Instant) -> None:
        if event.operation is ControllerOperation.REMOVE:
            fields = {"task": self.task.id, "node": self.task.node_id, "error": str(error)}
            self._effects.append(Record("task-left-behind", fields))
            self.gone = True
        elif event.operation is ControllerOperation.SHUTDOWN:
            self._terminating = True
            self._record_error(event, error)
        elif event.operation in (ControllerOperation.START, ControllerOperation.WAIT) and error.exit_code is None:
            self._failure = error
            self._record_error(event, error)
        else:
            end = api.TaskState.REJECTED if self.status.state < api.TaskState.STARTING else api.TaskState.FAILED
            self._become(end, "", now, event, self._failure or error)

    def _retry_later(self, event: Executed, error: api.ExecutorError, now: api.Instant) -> None:
        """Retry the operation after a delay, since its error is temporary."""
        wait = min(RETRY_FIRST << min(self._attempts, 30), RETRY_LONGEST)
        self._attempts += 1
        self._retrying = event.operation
        self._effects.append(SetTimer(self._timer, api.after(now, wait)))
        self._record_error(event, error)

    def _record_error(self, event: Executed, error: api.ExecutorError) -> None:
        """Put the error into the status, so that users see the reason for the delay. State and timestamp stay."""
        with_error = _with_runtime(replace(self.status, err=str(error)), event)
        if with_error != self.status:
            self.status = with_error
            self._unsaved = self._has_changed = True

    def _become(
        self,
        state: api.TaskState,
        message: str,
        now: api.Instant,
        event: Executed | None = None,
        error: api.ExecutorError | None = None,
    ) -> None:
        old = self.status
        assert state in _ENDS[old.state], (
            f"task {self.task.id}: {old.state.name} -> {state.name} is no legal transition"
        )
        status = api.TaskStatus(
            timestamp=now,
            state=state,
            message=message or old.message,
            err="" if error is None else str(error),
            container=old.container,
            port_status=old.port_status,
        )
        if event is not None:
            status = _with_runtime(status, event)
        if error is not None and error.exit_code is not None:
            container = replace(status.container or api.ContainerStatus(), exit_code=error.exit_code)
            status = replace(status, container=container)
        if isinstance(error, StartRefused):
            status = replace(status, cause=START_REFUSED)
        self.status = status
        self._unsaved = self._has_changed = True

    def _pop_effects(self) -> list[Effect]:
        """Return and clear the effects. The record comes first, before any operation or report."""
        effects, self._effects = self._effects, []
        if self.gone:
            return [Persist(self.task.id, None), *effects]
        if self._unsaved:
            self._unsaved = False
            return [Persist(self.task.id, TaskRecord(self.task, self.status)), *effects]
        return effects


def _to_known_state(status: api.TaskStatus) -> api.TaskStatus:
    """Return `status`, with a state that only a later version knows lowered to the next known one."""
    if status.state in _ENDS or status.state > api.TaskState.RUNNING:
        return status
    lower = [state for state in _ENDS if state < status.state]
    return replace(status, state=max(lower, default=api.TaskState.ASSIGNED))


def _with_runtime(status: api.TaskStatus, event: Executed) -> api.TaskStatus:
    """Return `status` with the runtime's report at the end of an operation."""
    if event.container is None and event.ports is None:
        return status
    return replace(status, container=event.container or status.container, port_status=event.ports or status.port_status)
