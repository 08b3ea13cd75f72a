"""The agent component: keeps a session with a manager, and passes on what it assigns."""

import random
from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.agent.exec import (
    AddressesFound,
    Configure,
    ControllerOperation,
    Describe,
    Described,
    EngineChanged,
    Execute,
    Executed,
    Interrupt,
    LeaveRequested,
    RecordsRestored,
    Retire,
)
from swarmlab.control_plane.agent.worker import Reporter, Worker
from swarmlab.framework.component import (
    CancelTimer,
    Disconnected,
    Effect,
    Event,
    Received,
    Record,
    Send,
    SetTimer,
    TimerFired,
)
from swarmlab.framework.metrics.registry import Distribution, Labels, MetricRegistry

#: Period of the node's description. A changed description opens a new session.
DESCRIBE_PERIOD = api.Duration(20 * api.SECOND)


#: The same while there is no description yet. Without one the node cannot register.
DESCRIBE_RETRY = api.Duration(1 * api.SECOND)


#: Time for the executor to find the containers that have ended, before a node whose Engine is back reports again.
ENGINE_DELAY = api.Duration(1 * api.SECOND)


_DESCRIBE, _ENGINE = "describe", "engine"


_TASK_RETRY = "retry/"


#: Back-off after a failure: the bound becomes `min(FIRST + 2 x bound, LONGEST)`. The delay is uniform below it.
#: It includes the wait for a session that did not open, so a manager that hangs costs no more time than one that
#: refuses. A random part below `FIRST` always remains, so that nodes that time out together do not retry together.
BACKOFF_FIRST = api.Duration(100 * api.MILLISECOND)
#: As long as `CALL_TIMEOUT`. Even past two lost managers, a node then finds a new leader before that gives it up.
BACKOFF_LONGEST = api.Duration(5 * api.SECOND)
#: Default timeout of unary calls, and of the first message of a session.
CALL_TIMEOUT = api.Duration(5 * api.SECOND)

#: Timers of a session.
RETRY, HEARTBEAT = "session", "beat"
#: {kind of call: the timer for its timeout}
LATE = {"session": "session/late", "heartbeat": "heartbeat/late", "report": "report/late"}


class AgentSession:
    """Session with one manager; keeps the worker's assignments up to date.

    Any error of any call ends the session; the next one sends the id of the last. A new `SessionRequest` ends all
    earlier calls on both sides. Reports wait until there is a session; the worker continues meanwhile.

    Assignments form a chain. A message that does not follow the last one is not applied: the agent opens a new session,
    and the manager sends a complete message.

    Without its Engine, the node says so in a last heartbeat. Then it sends nothing and opens no session, so any manager
    takes it for DOWN unless the Engine returns soon.
    """

    def __init__(
        self,
        rng: random.Random,
        node_id: api.NodeId,
        manager: str,
        worker: Worker,
        reporter: Reporter,
        call_timeout: api.Duration,
    ) -> None:
        self._call_timeout = call_timeout
        self._rng = rng
        self._node_id = node_id
        self._manager = manager
        self._worker = worker
        self._reporter = reporter
        self._description: api.NodeDescription | None = None
        #: The description has changed since the request for a session. Giving that up would look like a lost node.
        self._is_outdated = False
        self._id = ""
        #: Whether a manager has accepted the session.
        self.is_open = False
        #: {number of a pending call: its kind}
        self._calls: dict[int, str] = {}
        self._last_call = 0
        self._bound = 0
        #: When the last session was requested.
        self._requested_at = api.Instant(0)
        #: `results_in` of the last applied message; None before the first.
        self._reference: str | None = None
        self._configured: Configure | None = None
        #: Last error. A repeated one is recorded only once.
        self._failure = ""
        self._closed = False
        self._has_engine = True
        #: Number of open sessions that failed.
        self.losses = 0

    def describe(self, description: api.NodeDescription, now: api.Instant) -> list[Effect]:
        """Store the node's description. The first one opens a session; a changed one opens a new session.

        A change of its network alone opens none: the node reports that with its routes.
        """
        before, self._description = self._description, description
        if before is not None and replace(before, network=description.network) == description:
            return []
        if before is None or self.is_open:
            return self._open(now)
        self._is_outdated = True
        return []

    def set_engine(self, now: api.Instant, *, answers: bool) -> list[Effect]:
        """Fall silent, or resume with the statuses that have changed meanwhile."""
        if answers == self._has_engine or self._closed:
            return []
        self._has_engine = answers
        if self.is_open:
            return [*self.send_reports(now), *self._send_heartbeat(now)]
        return self._open(now) if answers and self._description is not None else []

    def close(self) -> list[Effect]:
        """End the session for good, since the worker leaves."""
        self._closed = True
        return self._drop()

    def on_timer(self, timer: str, now: api.Instant) -> list[Effect]:
        if self._closed:
            return []
        if timer == RETRY:
            return self._open(now)
        if timer == HEARTBEAT:
            return self._send_heartbeat(now) if self._has_engine else []
        timed_out = next((kind for kind, name in LATE.items() if name == timer), None)
        if timed_out is None or timed_out not in self._calls.values():
            return []
        return self.on_failure(
            api.ProposalUnknown(f"no answer to the {timed_out} call within {self._call_timeout // api.SECOND} s"), now
        )

    def on_message(self, message: Any, call: int, now: api.Instant) -> list[Effect]:
        """Process a message of the manager. Ignore answers to an earlier session."""
        kind = self._calls.get(call)
        if kind is None:
            return []
        match kind, message:
            case _, Exception():
                return self.on_failure(message, now)
            case "session", api.SessionMessage():
                return self._on_session_message(message, now)
            case "assignments", api.AssignmentsMessage():
                return self._on_assignments(message, now)
            case "heartbeat", api.HeartbeatResponse():
                del self._calls[call]
                if message.period <= 0:
                    return self.on_failure(
                        api.InvalidSpec(f"heartbeat period {message.period}, wanted more than 0"), now
                    )
                return [CancelTimer(LATE[kind]), SetTimer(HEARTBEAT, api.after(now, message.period))]
            case "report", api.UpdateTaskStatusResponse():
                del self._calls[call]
                self._reporter.on_call_confirmed()
                return [CancelTimer(LATE[kind])]
        return self.on_failure(api.InvalidSpec(f"{type(message).__name__} as the answer to the {kind} call"), now)

    def on_failure(self, error: Exception, now: api.Instant) -> list[Effect]:
        """End the session, and open another one after a back-off."""
        if self._closed or not self._calls:
            return []
        self.losses += self.is_open
        waited = 0 if self.is_open else api.between(self._requested_at, now)
        effects = self._drop()
        self._bound = min(BACKOFF_FIRST + 2 * self._bound, BACKOFF_LONGEST)
        delay = self._rng.randrange(self._bound)
        wait = max(delay - waited, delay % BACKOFF_FIRST)
        failure = f"{type(error).__name__}: {error}"
        if failure != self._failure:
            self._failure = failure
            effects.append(Record("session-lost", {"node": self._node_id, "error": failure, "retry_ns": wait}))
        return [*effects, SetTimer(RETRY, api.after(now, wait))]

    def send_reports(self, now: api.Instant) -> list[Effect]:
        """Send queued statuses, if the session is open and no report is pending."""
        if not (self.is_open and self._has_engine):
            return []
        updates = self._reporter.next_call()
        return self._call("report", api.UpdateTaskStatusRequest(self._id, updates), now) if updates else []

    def _send_heartbeat(self, now: api.Instant) -> list[Effect]:
        return self._call("heartbeat", api.HeartbeatRequest(self._id, now, lacks_engine=not self._has_engine), now)

    def _open(self, now: api.Instant) -> list[Effect]:
        effects = self._drop()
        self._is_outdated = False
        if not self._has_engine:
            return effects
        self._requested_at = now
        return effects + self._call("session", api.SessionRequest(self._description, self._id), now)

    def _drop(self) -> list[Effect]:
        """Forget every pending call; later answers to them are ignored."""
        self.is_open = False
        self._reference = None
        self._calls = {}
        return [CancelTimer(timer) for timer in (RETRY, HEARTBEAT, *LATE.values())]

    def _call(self, kind: str, message: Any, now: api.Instant) -> list[Effect]:
        self._last_call += 1
        self._calls[self._last_call] = kind
        effects: list[Effect] = [Send(self._manager, message, self._last_call)]
        if kind in LATE:
            effects.append(SetTimer(LATE[kind], api.after(now, self._call_timeout)))
        return effects

    def _on_session_message(self, message: api.SessionMessage, now: api.Instant) -> list[Effect]:
        effects = self._configure(message)
        if self.is_open:
            return effects
        self._id = message.session_id
        if self._is_outdated:
            return effects + self._open(now)
        self.is_open = True
        self._bound = 0
        self._failure = ""
        self._reporter.requeue_all(self._worker.statuses())
        effects.append(CancelTimer(LATE["session"]))
        effects.append(Record("session-opened", {"node": self._node_id, "session": self._id}))
        effects += self._send_heartbeat(now)
        effects += self._call("assignments", api.AssignmentsRequest(self._id), now)
        return effects

    def _configure(self, message: api.SessionMessage) -> list[Effect]:
        """Emit the manager's settings for this node if they changed, fields that change all the time apart."""
        node = message.node
        settings = Configure(
            # Status and meta change with every heartbeat.
            node=None if node is None else replace(node, status=api.NodeStatus(), meta=api.Meta()),
            managers=message.managers,
            network_bootstrap_keys=message.network_bootstrap_keys,
            root_ca=message.RootCA,
        )
        if settings == self._configured:
            return []
        self._configured = settings
        return [replace(settings, node=node)]

    def _on_assignments(self, message: api.AssignmentsMessage, now: api.Instant) -> list[Effect]:
        if message.type is api.AssignmentsType.COMPLETE:
            self._reference = message.results_in
            return self._worker.replace(message.changes, now)
        if message.type is not api.AssignmentsType.INCREMENTAL:
            return self.on_failure(api.Precondition(f"assignments of the unknown type {message.type}"), now)
        if message.applies_to != self._reference:
            seen = f"assignments apply to {message.applies_to!r}, here is {self._reference!r}"
            return self.on_failure(api.OutOfSequence(seen), now)
        self._reference = message.results_in
        return self._worker.apply_changes(message.changes, now)


class Agent:
    """Runs the tasks that a manager assigns to this node, and reports their statuses.

    `RecordsRestored` starts it: stored tasks continue from their last status, the node is described, and a session is
    opened. Without a manager, the tasks continue. After `LeaveRequested` every task is removed from the node, then
    `Retire` follows.

    Takes from the executor: `RecordsRestored`, `Described`, `Executed`, `AddressesFound`, `EngineChanged`,
    `LeaveRequested`. The manager's address is `manager`.
    """

    name = "agent"

    def __init__(
        self,
        hostname: str,
        rng: random.Random,
        *,
        node_id: api.NodeId,
        manager: str = "manager",
        call_timeout: api.Duration = CALL_TIMEOUT,
    ) -> None:
        self._hostname = hostname
        self._node_id = node_id
        self._manager = manager
        self._reporter = Reporter()
        self._worker = Worker(self._reporter)
        self._session = AgentSession(rng, node_id, manager, self._worker, self._reporter, call_timeout)
        self._described = False
        self._leaving = False
        self._retired = False
        self._meter = AgentMeter()

    @property
    def connected(self) -> bool:
        return self._session.is_open

    def metrics_snapshot(self) -> dict[str, dict[Labels, float | Distribution]]:
        return self._meter.collect(connected=self.connected, losses=self._session.losses)

    def step(self, event: Event, now: api.Instant) -> Sequence[Effect]:
        effects = self._take(event, now) + self._session.send_reports(now)
        if self._leaving and not self._retired and self._worker.is_empty:
            self._retired = True
            effects += [*self._session.close(), Record("agent-left", {"node": self._node_id}), Retire()]
        for effect in effects:
            if isinstance(effect, Execute):
                self._meter.begin(effect, now)
            elif isinstance(effect, Interrupt):
                self._meter.interrupt(effect)
        return effects

    def _take(self, event: Event, now: api.Instant) -> list[Effect]:
        match event:
            case RecordsRestored(tasks):
                return [*self._worker.restore(tasks, now), Describe()]
            case Described():
                return self._take_description(event, now)
            case Executed():
                self._meter.end(event, now)
                return self._worker.on_executed(event, now)
            case AddressesFound():
                return self._worker.on_addresses_found(event, now)
            case EngineChanged(answers=True):
                return [SetTimer(_ENGINE, api.after(now, ENGINE_DELAY))]
            case EngineChanged():
                return [CancelTimer(_ENGINE), *self._session.set_engine(now, answers=False)]
            case Received(sender, message, call) if sender == self._manager:
                return self._session.on_message(message, call, now)
            case Disconnected(peer) if peer == self._manager:
                return self._session.on_failure(api.ProposalUnknown("the connection to the manager is gone"), now)
            case TimerFired(timer):
                return self._fired(timer, now)
            case LeaveRequested():
                self._leaving = True
                return self._worker.leave(now)
        return []

    def _fired(self, timer: str, now: api.Instant) -> list[Effect]:
        if timer == _DESCRIBE:
            return [] if self._retired else [Describe()]
        if timer == _ENGINE:
            return self._session.set_engine(now, answers=True)
        if timer.startswith(_TASK_RETRY):
            return self._worker.retry(api.TaskId(timer.removeprefix(_TASK_RETRY)), now)
        return self._session.on_timer(timer, now)

    def _take_description(self, event: Described, now: api.Instant) -> list[Effect]:
        if event.description is None:
            error = event.error or api.ExecutorError("the executor gave neither a description nor a reason")
            wait = DESCRIBE_PERIOD if self._described else DESCRIBE_RETRY
            failed = Record("describe-failed", {"node": self._node_id, "hostname": self._hostname, "error": str(error)})
            return [failed, SetTimer(_DESCRIBE, api.after(now, wait))]
        self._described = True
        timer = SetTimer(_DESCRIBE, api.after(now, DESCRIBE_PERIOD))
        if self._retired:
            return []
        return [timer, *self._session.describe(event.description, now)]


class AgentMeter:
    """Measures the operations of tasks, from the request to the result."""

    def __init__(self) -> None:
        self._metrics = MetricRegistry()
        #: {task: start of its current operation}
        self._since: dict[api.TaskId, api.Instant] = {}
        self._interrupted: set[api.TaskId] = set()

    def begin(self, effect: Execute, now: api.Instant) -> None:
        self._since[effect.task_id] = now

    def interrupt(self, effect: Interrupt) -> None:
        """Record that an operation is cancelled: its error is not counted."""
        if effect.task_id in self._since:
            self._interrupted.add(effect.task_id)

    def end(self, event: Executed, now: api.Instant) -> None:
        since = self._since.pop(event.task_id, None)
        interrupted = event.task_id in self._interrupted
        self._interrupted.discard(event.task_id)
        if event.error is not None and not interrupted:
            self._metrics.increment("swarmlab_executor_errors_total", 1, event.operation.value)
        if since is not None and event.operation is not ControllerOperation.WAIT:
            self._metrics.observe("swarmlab_executor_step_duration_seconds", (now - since) / 1e9)

    def collect(self, *, connected: bool, losses: int) -> dict[str, dict[Labels, float | Distribution]]:
        metrics = self._metrics
        metrics.set_gauge("swarmlab_agent_connected", int(connected))
        metrics.set_gauge("swarmlab_agent_session_losses_total", losses)
        return metrics.snapshot()
