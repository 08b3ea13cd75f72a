"""The dispatcher component."""

import random
from collections.abc import Callable, Container, Iterable, Sequence
from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.dispatcher import NO_CONTACT, NO_ENGINE, RESTARTING
from swarmlab.control_plane.manager.dispatcher.assignments import (
    GRACE,
    GRACE_UNKNOWN,
    HUNG_MANAGER_DELAY,
    MIN_GRACE_UNKNOWN,
    RECHECK_DELAY,
    SILENT_AFTER,
    AssignmentStream,
    CompleteTaskList,
    IncrementalAssignments,
    NodeSession,
    NodeStatusUpdate,
    StatusBatch,
    concerns_agent,
    node_events,
    task_events,
    with_jitter,
)
from swarmlab.control_plane.manager.route_distributor import RelayReported, TasksWithdrawn
from swarmlab.framework.component import (
    DELAY_TIMER,
    RETRY_TIMER,
    DelayQueue,
    Disconnected,
    Effect,
    Event,
    Proposed,
    Received,
    Record,
    Send,
    TimerFired,
)
from swarmlab.framework.metrics.registry import MetricsSnapshot
from swarmlab.framework.store import BecameLeader, Committed, Snapshot

#: Reports are written at once if the last write is this long ago, otherwise after this time ...
FLUSH_PERIOD = api.Duration(100 * api.MILLISECOND)
#: ... or as soon as there are so many.
FLUSH_SIZE = 10_000
#: Tasks of a node that is DOWN for this long become ORPHANED.
ORPHAN_AFTER = api.Duration(24 * api.HOUR)
#: Least time from a node's report that its Engine is away until it is DOWN: 15 s, and the agent's `ENGINE_DELAY`.
#: With `live-restore`, containers outlive a restart of their Engine, which a short heartbeat period makes no faster.
ENGINE_GRACE = api.Duration(16 * api.SECOND)

#: What may be due, for a node; a flush is for all of them.
_HEARTBEAT, _ASSIGN, _ORPHAN = "heartbeat", "assign", "orphan"
_FLUSH = "flush", api.NodeId("")

Managers = Sequence[api.WeightedPeer] | Callable[[], Sequence[api.WeightedPeer]]


class ManagersChanged(Event, frozen=True):
    """The list of managers changed. All sessions get the new one."""


class ProcessStalled(Event, frozen=True):
    """The process of this manager did not run for this long, for example because the machine is busy."""

    duration: api.Duration


class Dispatcher:
    """Keeps a session with every worker, sends it its tasks, and writes its reports to the store.

    A node is READY while it has a session, DISCONNECTED once its connection breaks, and DOWN after three heartbeat
    periods without a heartbeat. A disconnected node keeps its tasks and gets no new ones. The tasks of a node that is
    DOWN for `orphan_after` become ORPHANED. That time starts with the commit of the state, and continues after a change
    of leader. While other managers are silent too, a node first gets the time that it may lose by waiting for them.

    A node is also DISCONNECTED while its heartbeats report an absence. Those of a restarting node process keep it from
    going DOWN, and a node without its Engine gets `ENGINE_GRACE` once.

    A new `SessionRequest` of a node replaces its earlier session and all calls of it. `Disconnected(peer)` refers to
    the newest connection of the peer. If it arrives late, the peer has to connect again.

    Args:
        rng: Random numbers for session ids and the jitter of heartbeats.
        managers: The list of managers for session messages, or a function that returns it.
        manager_id: The id of this manager, stored with each status that it writes.
        orphan_after: How long a node may be DOWN before its tasks become ORPHANED.
        address_of: Returns the address of a connected node, without a port; empty if it is unknown.
        withdrawing: The tasks that relays may still connect clients to. Their stop is sent after `TasksWithdrawn`.
        connected_grace: Extra time for the heartbeat of a node whose connection is open.
    """

    name = "dispatcher"
    #: Classes of the messages that it handles.
    takes = (
        api.SessionRequest,
        api.HeartbeatRequest,
        api.UpdateTaskStatusRequest,
        api.AssignmentsRequest,
        api.TasksRequest,
    )

    def __init__(
        self,
        rng: random.Random,
        *,
        managers: Managers = (),
        manager_id: str = "",
        orphan_after: api.Duration = ORPHAN_AFTER,
        address_of: Callable[[api.NodeId], str] | None = None,
        withdrawing: Container[api.TaskId] = (),
        connected_grace: api.Duration = api.Duration(0),  # noqa: B008 - a constant
    ) -> None:
        self._connected_grace = connected_grace
        self._rng = rng
        self._managers = managers
        self._manager_id = manager_id
        self._orphan_after = orphan_after
        self._address_of = address_of
        self._withdrawing = withdrawing
        self._view: Snapshot | None = None
        self._cluster: api.Cluster | None = None
        self._sessions: dict[api.NodeId, NodeSession] = {}
        self._batch = StatusBatch(manager_id)
        self._flushed = api.Instant(0)
        self._delayed: DelayQueue[tuple[str, api.NodeId]] = DelayQueue()
        #: Time in which this process has not got on so far. It is no silence of nodes.
        self._stalled = api.Duration(0)

    def metrics_snapshot(self) -> MetricsSnapshot:
        """Return the number of connected nodes with a session."""
        connected = sum(session.call != 0 for session in self._sessions.values())
        return {"swarmlab_dispatcher_sessions": {(): connected}}

    def step(self, event: Event, now: api.Instant) -> Sequence[Effect]:
        effects = self._handle(event, now)
        effects += self._flush(now)
        return [*effects, *self._delayed.timer()]

    def _handle(self, event: Event, now: api.Instant) -> list[Effect]:
        match event:
            case BecameLeader(view):
                return self._become_leader(view, now)
            case Committed(view, changes) if self._view is not None:
                return self._on_commit(view, changes, now)
            case Proposed():
                return self._on_proposal_result(event, now)
            case TimerFired(timer) if timer == RETRY_TIMER:
                self._batch.proposals.resume()
            case Received(sender, message, call):
                return self._handle_call(api.NodeId(sender), message, call, now)
            case Disconnected(peer):
                return self._on_disconnected(api.NodeId(peer))
            case TimerFired(timer) if timer == DELAY_TIMER:
                self._delayed.on_timer()
                return [effect for item in self._delayed.pop_due(now) for effect in self._on_due(*item, now)]
            case ProcessStalled(duration):
                self._stalled = api.Duration(self._stalled + duration)
            case ManagersChanged() if self._view is not None:
                return self._update_sessions(self._view, sorted(self._sessions))
            case TasksWithdrawn(tasks) if self._view is not None:
                return self._send_stops(self._view, tasks, now)
            case RelayReported(node_id, failures, network) if (session := self._sessions.get(node_id)) and session.call:
                session.port_failures = api.format_port_failures(failures)
                self._batch.queue_node_status(node_id, replace(session.status, network=network))
        return []

    # Leadership

    def _become_leader(self, view: Snapshot, now: api.Instant) -> list[Effect]:
        """Begin a term. Each node gets twice the usual time, so that it can find this manager."""
        effects = self._become_follower()
        self._view = view
        self._cluster = view.cluster()
        self._flushed = api.Instant(0)
        grace = max(api.Duration(GRACE_UNKNOWN * api.heartbeat_period(self._cluster)), MIN_GRACE_UNKNOWN)
        for node in view.nodes():
            if node.status.state is api.NodeState.DOWN:
                self._delay_orphans(node, now)
                continue
            session = self._sessions[node.id] = NodeSession(node.id)
            self._extend_deadline(session, api.after(now, grace))
            self._batch.queue_node_status(node.id, NodeStatusUpdate(api.NodeState.UNKNOWN, NO_CONTACT))
        return effects

    def _become_follower(self, leader: str = "") -> list[Effect]:
        """End the term and every call. `leader`: address of the new leader, if known."""
        effects = [
            effect
            for _, session in sorted(self._sessions.items())
            for effect in self._end(session, api.NotLeader(leader))
        ]
        self._sessions, self._delayed = {}, DelayQueue()
        self._batch.clear()
        self._view = self._cluster = None
        return effects

    # Calls

    def _handle_call(self, sender: api.NodeId, message: Any, call: int, now: api.Instant) -> list[Effect]:
        try:
            if self._view is None:
                raise api.NotLeader
            return self._dispatch_call(self._view, sender, message, call, now)
        except api.SwarmlabError as error:
            return [Send(sender, error, call)]

    def _dispatch_call(
        self, view: Snapshot, sender: api.NodeId, message: Any, call: int, now: api.Instant
    ) -> list[Effect]:
        match message:
            case api.SessionRequest():
                return self._open(view, sender, message, call, now)
            case api.HeartbeatRequest():
                return [Send(sender, self._on_heartbeat(sender, message, now), call)]
            case api.UpdateTaskStatusRequest(session_id):
                session = self._session(sender, session_id)
                self._report(view, sender, message)
                if session.absence == NO_ENGINE:
                    # Reports resume with the Engine. One commit ends the tasks and lets the node take their successors.
                    self._set_absence(session, "")
                return [Send(sender, api.UpdateTaskStatusResponse(), call)]
            case api.AssignmentsRequest(session_id):
                session = self._session(sender, session_id)
                return self._stream(view, session, IncrementalAssignments(sender, call, now, self._withdrawing))
            case api.TasksRequest(session_id):
                session = self._session(sender, session_id)
                return self._stream(view, session, CompleteTaskList(sender, call, now, self._withdrawing))
        raise api.Unsupported(f"{type(message).__name__} is not a call that this manager takes")

    def _session(self, sender: api.NodeId, session_id: str) -> NodeSession:
        """Return the current session of the caller.

        Raises:
            NotFound: The node has none.
            InvalidSpec: It has another one, or the connection of this one is closed.
        """
        session = self._sessions.get(sender)
        if session is None or not session.id:
            raise api.NotFound(f"node {sender} is not registered")
        if session_id != session.id:
            raise api.InvalidSpec(f"session {session_id!r} of node {sender} is no longer valid")
        if not session.call:
            raise api.InvalidSpec(f"session {session_id!r} of node {sender} has lost its connection")
        return session

    def _open(
        self, view: Snapshot, sender: api.NodeId, request: api.SessionRequest, call: int, now: api.Instant
    ) -> list[Effect]:
        """Register the node, or resume its session.

        The first session message follows once the store has the node as READY.
        """
        if view.node(sender) is None:
            raise api.NotFound(f"node {sender} is not a member of this cluster")
        session = self._sessions.get(sender) or NodeSession(sender)
        if not session.id or request.session_id != session.id:
            session.register(self._rng, now)
        self._sessions[sender] = session
        session.heard_at = now
        superseded = api.InvalidSpec(f"node {sender} opened another session")
        # A restarted agent counts its calls from 1 again, so its new call may have the number of an old one.
        effects: list[Effect] = [Send(sender, superseded, old) for old in session.connect(call) if old != call]
        addr = _reached_at(request.description, self._address_of(sender) if self._address_of is not None else "")
        self._batch.queue_node_status(sender, NodeStatusUpdate(api.NodeState.READY, "", request.description, addr))
        self._extend_deadline(session, api.after(now, GRACE * api.heartbeat_period(self._cluster)))
        return effects

    def _stream(self, view: Snapshot, session: NodeSession, stream: AssignmentStream) -> list[Effect]:
        effects: list[Effect] = []
        if session.stream is not None:
            another = api.InvalidSpec(f"node {session.node_id} opened another stream of assignments")
            effects.append(Send(session.node_id, another, session.stream.call))
        session.stream = stream
        return [*effects, Send(session.node_id, stream.first(view), stream.call), *_missing(session.node_id, stream)]

    def _report(self, view: Snapshot, sender: api.NodeId, request: api.UpdateTaskStatusRequest) -> None:
        """Queue the statuses of the sender's tasks. Deleted tasks are skipped.

        Raises:
            Forbidden: One task belongs to another node. No status is queued then.
        """
        for update in request.updates:
            task = view.task(update.task_id)
            if task is not None and task.node_id != sender:
                raise api.Forbidden(
                    f"task {task.id} is on node {task.node_id!r}, node {sender!r} cannot report its status"
                )
        for update in request.updates:
            if update.status is not None and view.task(update.task_id) is not None:
                self._batch.queue_task_status(update.task_id, update.status)

    def _on_disconnected(self, node_id: api.NodeId) -> list[Effect]:
        session = self._sessions.get(node_id)
        if session is None or not session.call:
            return []
        self._delayed.schedule((_ASSIGN, node_id), None)
        session.disconnect()
        self._batch.queue_node_status(node_id, session.status)
        return []

    def _end(self, session: NodeSession, error: api.SwarmlabError) -> list[Effect]:
        self._delayed.schedule((_ASSIGN, session.node_id), None)
        return [Send(session.node_id, error, call) for call in session.disconnect()]

    # Heartbeats

    def _on_heartbeat(
        self, sender: api.NodeId, request: api.HeartbeatRequest, now: api.Instant
    ) -> api.HeartbeatResponse:
        """Process a heartbeat. That of a restarting node counts unless the node is connected with another session.

        The id alone does not decide: a node that stops during a change of leader may not have received its last one.
        """
        session = self._sessions.get(sender)
        if session is None or not request.is_restarting or (session.call and session.id != request.session_id):
            session = self._session(sender, request.session_id)
        session.heard_at = now
        if request.lacks_engine and session.absence != NO_ENGINE:
            self._extend_deadline(session, max(session.heartbeat_deadline, api.after(now, ENGINE_GRACE)))
        self._set_absence(session, NO_ENGINE if request.lacks_engine else RESTARTING if request.is_restarting else "")
        period = with_jitter(api.heartbeat_period(self._cluster), self._rng)
        if not request.lacks_engine:
            self._extend_deadline(session, api.after(now, GRACE * period))
        return api.HeartbeatResponse(period)

    def _set_absence(self, session: NodeSession, absence: str) -> None:
        if absence != session.absence:
            session.absence = absence
            self._batch.queue_node_status(session.node_id, session.status)

    def _extend_deadline(self, session: NodeSession, due: api.Instant) -> None:
        """Set the time until which the node must send a heartbeat.

        The queue gets a later time only when the present one is due, not with every heartbeat.
        """
        session.heartbeat_deadline = due
        session.stalled_before = self._stalled
        session.recheck_pending = False
        item = _HEARTBEAT, session.node_id
        scheduled = self._delayed.time_of(item)
        if scheduled is None or scheduled > due:
            self._delayed.schedule(item, due)

    def _on_due(self, kind: str, node_id: api.NodeId, now: api.Instant) -> list[Effect]:
        assert self._view is not None, "nothing is due outside of a term"
        session = self._sessions.get(node_id)
        if kind == _ORPHAN:
            return self._orphan_tasks(self._view, node_id, now)
        if session is None:
            return []
        if kind == _ASSIGN:
            return self._send(self._view, session, now)
        due = api.after(session.heartbeat_deadline, api.Duration(self._stalled - session.stalled_before))
        due = max(due, self._end_of_search(self._view, session, now))
        if now < due:
            self._extend_deadline(session, due)
            return []
        if session.call and not (session.recheck_pending or session.absence) and now < due + self._connected_grace:
            # The deadline stays, and counts as soon as the connection is closed.
            self._delayed.schedule((_HEARTBEAT, node_id), api.after(now, api.heartbeat_period(self._cluster)))
            return []
        if self._extend_after_pause(session, now):
            return []
        del self._sessions[node_id]
        message = NO_ENGINE if session.absence == NO_ENGINE else "heartbeat failure"
        self._batch.queue_node_status(node_id, NodeStatusUpdate(api.NodeState.DOWN, message))
        return self._end(session, api.NotFound(f"node {node_id} sent no heartbeat in time and is no longer registered"))

    def _end_of_search(self, view: Snapshot, session: NodeSession, now: api.Instant) -> api.Instant:
        """Return the time by which a healthy node has got past all managers that may hang.

        Followers pass on the calls of nodes. One that hangs sends no heartbeats of its own either.
        """
        period = api.heartbeat_period(self._cluster)
        others = {one.peer.node_id for one in self._list_managers() if one.peer} - {self._manager_id, session.node_id}
        silent = 0
        for node_id in others:
            other = self._sessions.get(node_id)
            is_heard = other is not None and api.between(other.heard_at, now) < SILENT_AFTER * period
            silent += view.node(node_id) is not None and not is_heard
        # One period passes until the heartbeat that gets no answer. The other is a margin.
        return api.after(session.heard_at, api.Duration(2 * period + silent * HUNG_MANAGER_DELAY))

    def _list_managers(self) -> tuple[api.WeightedPeer, ...]:
        return tuple(self._managers() if callable(self._managers) else self._managers)

    def _extend_after_pause(self, session: NodeSession, now: api.Instant) -> bool:
        """Extend the node's deadline once if this manager checks it late. Return whether it did.

        After a pause of the process or the machine, all deadlines have passed and the heartbeats of all nodes wait
        behind the timer. Without this check, every node would be DOWN and all tasks would be replaced. Nodes get as
        much time as this manager missed, since what made it late can make them late, too.
        """
        period = api.heartbeat_period(self._cluster)
        shortest = api.Duration(int(RECHECK_DELAY * period))
        late = api.between(session.heartbeat_deadline, now)
        if late <= (shortest if session.recheck_pending else 0):
            return False
        self._extend_deadline(session, api.after(now, min(max(late, shortest), api.Duration(GRACE * period))))
        session.recheck_pending = True
        return True

    def _delay_orphans(self, node: api.Node, now: api.Instant) -> None:
        """Schedule the time when the node's tasks become ORPHANED. The last write to the node was its state DOWN."""
        since = node.meta.updated_at if node.meta.updated_at is not None else now
        self._delayed.schedule((_ORPHAN, node.id), api.after(since, self._orphan_after))

    def _orphan_tasks(self, view: Snapshot, node_id: api.NodeId, now: api.Instant) -> list[Effect]:
        node = view.node(node_id)
        if node is None or node.status.state is not api.NodeState.DOWN:
            return []
        orphaned = 0
        for task in view.tasks_on(node_id):
            if api.TaskState.ASSIGNED <= task.status.state <= api.TaskState.RUNNING:
                err = f"node {node_id} is down for too long"
                status = replace(task.status, timestamp=now, state=api.TaskState.ORPHANED, message="orphaned", err=err)
                self._batch.queue_task_status(task.id, status)
                orphaned += 1
        since = node.meta.updated_at if node.meta.updated_at is not None else now
        return [Record("node-given-up", {"node": node_id, "tasks": orphaned, "down_ns": api.between(since, now)})]

    # Commits

    def _on_commit(self, view: Snapshot, changes: Iterable[api.Change], now: api.Instant) -> list[Effect]:
        self._view = view
        effects: list[Effect] = []
        streams: dict[api.NodeId, NodeSession] = {}
        notify: set[api.NodeId] = set()
        for change in changes:
            obj = change.object
            if isinstance(obj, api.Task):
                effects += task_events(change)
                self._mark(change, obj, streams)
            elif isinstance(obj, api.Node):
                effects += node_events(change)
                effects += self._node_changed(change, obj, now)
                notify.add(obj.id)
            elif isinstance(obj, api.Cluster):
                old, self._cluster = self._cluster, view.cluster()
                if _shared_session_data(old) != _shared_session_data(self._cluster):
                    notify.update(self._sessions)
        effects += self._update_sessions(view, sorted(notify))
        for _, session in sorted(streams.items()):
            effects += self._schedule_send(view, session, now)
        return effects

    def _mark(self, change: api.Change, task: api.Task, streams: dict[api.NodeId, NodeSession]) -> None:
        """Mark a changed task on the assignment streams of its nodes."""
        nodes = {task.node_id}
        if isinstance(change.old, api.Task):
            nodes.add(change.old.node_id)
        for node_id in nodes:
            session = self._sessions.get(node_id)
            if session is not None and session.stream is not None and concerns_agent(change):
                session.stream.debouncer.mark(task.id)
                streams[node_id] = session

    def _send_stops(self, view: Snapshot, tasks: Iterable[api.TaskId], now: api.Instant) -> list[Effect]:
        """Send the desired states that were held back while relays might still connect clients to the tasks."""
        sessions: dict[api.NodeId, NodeSession] = {}
        for task_id in tasks:
            task = view.task(task_id)
            session = self._sessions.get(task.node_id) if task is not None else None
            if session is not None and session.stream is not None:
                session.stream.debouncer.mark(task_id)
                sessions[session.node_id] = session
        return [effect for _, session in sorted(sessions.items()) for effect in self._schedule_send(view, session, now)]

    def _schedule_send(self, view: Snapshot, session: NodeSession, now: api.Instant) -> list[Effect]:
        due = session.stream.debouncer.send_time(now) if session.stream is not None else None
        if due is None:
            return []
        self._delayed.schedule((_ASSIGN, session.node_id), due if due > now else None)
        return [] if due > now else self._send(view, session, now)

    def _send(self, view: Snapshot, session: NodeSession, now: api.Instant) -> list[Effect]:
        stream = session.stream
        if stream is None:
            return []
        message = stream.next_message(view, stream.debouncer.pop_marked())
        if message is None:
            return []
        stream.debouncer.sent(now)
        return [Send(session.node_id, message, stream.call), *_missing(session.node_id, stream)]

    def _node_changed(self, change: api.Change, node: api.Node, now: api.Instant) -> list[Effect]:
        if change.kind is api.ChangeKind.REMOVED:
            return self._node_removed(node.id)
        self._correct_state(node)
        if node.status.state is not api.NodeState.DOWN:
            self._delayed.schedule((_ORPHAN, node.id), None)
        elif (_ORPHAN, node.id) not in self._delayed:
            self._delay_orphans(node, now)
        return []

    def _correct_state(self, node: api.Node) -> None:
        """Write the state of a node again if the store has a wrong one, as after a late write of an earlier term."""
        session = self._sessions.get(node.id)
        if session is None or not session.id or self._batch.has_node_status(node.id):
            return
        if node.status.state is not session.status.state:
            self._batch.queue_node_status(node.id, session.status)

    def _node_removed(self, node_id: api.NodeId) -> list[Effect]:
        self._batch.remove_node(node_id)
        self._delayed.schedule((_ORPHAN, node_id), None)
        self._delayed.schedule((_HEARTBEAT, node_id), None)
        session = self._sessions.pop(node_id, None)
        return (
            [] if session is None else self._end(session, api.NotFound(f"node {node_id} was removed from this cluster"))
        )

    def _update_sessions(self, view: Snapshot, nodes: Iterable[api.NodeId]) -> list[Effect]:
        """Send session messages to those of `nodes` with an established session, if there is anything new."""
        effects: list[Effect] = []
        managers = self._list_managers()
        keys, root = _shared_session_data(self._cluster)
        for node_id in nodes:
            session, node = self._sessions.get(node_id), view.node(node_id)
            if session is None or node is None or not session.is_established:
                continue
            message = session.message(node, managers, keys, root)
            if message is not None:
                effects.append(Send(node_id, message, session.call))
        return effects

    # Reports

    def _flush(self, now: api.Instant) -> list[Effect]:
        """Propose the queued reports if it is time."""
        if self._view is None or self._batch.proposals.is_busy or not len(self._batch):
            return []
        due = api.after(self._flushed, FLUSH_PERIOD)
        if now < due and len(self._batch) < FLUSH_SIZE:
            self._delayed.schedule(_FLUSH, due)
            return []
        self._delayed.schedule(_FLUSH, None)
        proposal, unchanged = self._batch.propose(self._view, now)
        if proposal:
            self._flushed = now
        return [*proposal, *self._establish_sessions(self._view, unchanged)]

    def _on_proposal_result(self, event: Proposed, now: api.Instant) -> list[Effect]:
        if not self._batch.proposals.awaits(event):
            return []
        if isinstance(event.error, api.NotLeader):
            return self._become_follower(event.error.hint)
        assert self._view is not None
        effects, written = self._batch.on_proposal_result(event, now)
        return [*effects, *self._establish_sessions(self._view, written)]

    def _establish_sessions(self, view: Snapshot, nodes: Iterable[api.NodeId]) -> list[Effect]:
        """Send the first session message to those of `nodes` that are READY in the store."""
        established = []
        for node_id in nodes:
            session, node = self._sessions.get(node_id), view.node(node_id)
            if session is None or not session.call or node is None or node.status.state is not api.NodeState.READY:
                continue
            session.is_established = True
            established.append(node_id)
        return self._update_sessions(view, established)


def _reached_at(description: api.NodeDescription | None, connected_from: str) -> str:
    """Return the address at which other nodes reach a node: the one that it advertises, if that is of use.

    A manager connects to itself from the loopback. A machine with two networks may have its default route, and so its
    detected address, in another one than that of the cluster.
    """
    network = description.network if description is not None else None
    if network is None or not network.address or api.is_loopback(network.address):
        return connected_from
    is_remote = bool(connected_from) and not api.is_loopback(connected_from)
    return connected_from if network.is_detected and is_remote else network.address


def _shared_session_data(cluster: api.Cluster | None) -> tuple[Any, bytes]:
    """Return the keys and the root certificate, which every session message contains."""
    return ((), b"") if cluster is None else (cluster.network_bootstrap_keys, cluster.root_ca.ca_cert)


def _missing(node_id: api.NodeId, stream: AssignmentStream) -> list[Record]:
    """Return records of secrets and configs that tasks refer to and the store does not have."""
    missing, stream.missing = stream.missing, []
    return [
        Record("dependency-missing", {"node": node_id, "task": task_id, "kind": kind, "id": key})
        for task_id, kind, key in missing
    ]
