"""What managers and a node exchange: the tasks that it gets, and the statuses that it reports."""

import random
from abc import ABC, abstractmethod
from collections.abc import Container, Iterable
from typing import Any, NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.component import Effect, ProposalItem, ProposalQueue, Proposed, Record
from swarmlab.framework.store import Snapshot

#: Message of a DISCONNECTED node that has given no reason.
CONNECTION_LOST = "connection lost"

#: Registrations of a known node that are accepted in a row.
RATE_LIMIT = 3


#: The count starts again after this time without an accepted registration.
RATE_PERIOD = api.Duration(8 * api.SECOND)


#: Heartbeat periods without a heartbeat before a node is DOWN.
GRACE = 3


#: The same for a node that has not contacted this manager since it became leader.
GRACE_UNKNOWN = 6


#: The least such time, however short the period is. An engine that lost its manager pauses for up to 8 s before it
#: connects to another one. If it were DOWN by then, its tasks would be replaced.
MIN_GRACE_UNKNOWN = api.Duration(20 * api.SECOND)


#: Heartbeat periods without a heartbeat before another manager may hang.
SILENT_AFTER = 1.5


#: How long a manager that hangs keeps a worker waiting: the agent's `CALL_TIMEOUT`.
HUNG_MANAGER_DELAY = api.Duration(5 * api.SECOND)


#: Part of a period by which a late timer extends the deadline at least, because heartbeats may wait behind it.
RECHECK_DELAY = 0.25


#: Heartbeat periods vary by up to this part, so that the nodes do not all send at once.
JITTER = 0.1


#: So many changes are sent without waiting for more.
BATCH_CHANGES = 100
#: A message waits until no change came for this long.
BATCH_QUIET = api.Duration(100 * api.MILLISECOND)
#: A change waits for at most this long.
BATCH_LONGEST = api.Duration(1 * api.SECOND)

#: A secret or a config: its place in `_DEPENDENCIES`, and its id.
_Dependency = tuple[int, str]
#: In the order in which the agent applies them.
_DEPENDENCIES: tuple[type[Any], ...] = (api.Secret, api.Config)


def concerns_agent(change: api.Change) -> bool:
    """Return whether the change must be sent to the task's agent. Changes that the agent itself reported are not."""
    new, old = change.object, change.old
    assert isinstance(new, api.Task)
    if change.kind is api.ChangeKind.REMOVED or not isinstance(old, api.Task):
        return _is_assigned(new)
    if old.node_id != new.node_id or _is_assigned(old) != _is_assigned(new):
        return True
    if not _is_assigned(new):
        return False
    # An ended task releases its secrets and configs, even if nothing else changed.
    return api.is_dead(old.status.state) != api.is_dead(new.status.state) or not _same_request(old, new)


def _is_assigned(task: api.Task) -> bool:
    return task.status.state >= api.TaskState.ASSIGNED


def _assignment(task: api.Task, withdrawing: Container[api.TaskId]) -> api.Task:
    """Return the task as its agent gets it: one in `withdrawing` goes on for now."""
    if task.desired_state > api.TaskState.COMPLETE and task.id in withdrawing:
        goal = api.TaskState.RUNNING if task.job_iteration is None else api.TaskState.COMPLETE
        return replace(task, desired_state=goal)
    return task


def _same_request(old: api.Task, new: api.Task) -> bool:
    """Return whether the tasks differ only in their status, version and times."""
    return old.desired_state == new.desired_state and replace(new, status=old.status, meta=old.meta) == old


class Debouncer:
    """Collects the changes of one stream.

    After a quiet time, a change is sent at once. Later ones wait until there are 100, or none came for 100 ms, but for
    at most a second.
    """

    def __init__(self, now: api.Instant) -> None:
        self._sent = now
        self._since: api.Instant | None = None
        #: Tasks that changed since the last message, in order of arrival.
        self._marked: dict[api.TaskId, None] = {}

    def mark(self, task_id: api.TaskId) -> None:
        self._marked[task_id] = None

    def send_time(self, now: api.Instant) -> api.Instant | None:
        """Return when to send the marked changes, if the newest one came at `now`; None if there are none."""
        if not self._marked:
            return None
        if self._since is None:
            self._since = now
        quiet = self._since == now and now >= api.after(self._sent, BATCH_QUIET)
        if quiet or len(self._marked) >= BATCH_CHANGES:
            return now
        return min(api.after(now, BATCH_QUIET), api.after(self._since, BATCH_LONGEST))

    def pop_marked(self) -> tuple[api.TaskId, ...]:
        """Return the marked tasks, sorted, and clear them."""
        marked = tuple(sorted(self._marked))
        self._marked, self._since = {}, None
        return marked

    def sent(self, now: api.Instant) -> None:
        self._sent = now


class AssignmentStream(ABC):
    """Open stream of assignments to one node, in answer to `call`. The stop of a task in `withdrawing` waits."""

    def __init__(
        self, node_id: api.NodeId, call: int, now: api.Instant, withdrawing: Container[api.TaskId] = ()
    ) -> None:
        self.call = call
        self.debouncer = Debouncer(now)
        #: (task, kind, id) of secrets and configs that a task uses and the store does not have, since this list was
        #: last read.
        self.missing: list[tuple[api.TaskId, str, str]] = []
        self._node_id = node_id
        self._withdrawing = withdrawing
        self._sequence = 0
        self._sent: dict[api.TaskId, api.Task] = {}
        self._users: dict[_Dependency, int] = {}

    @abstractmethod
    def first(self, view: Snapshot) -> api.AssignmentsMessage | api.TasksMessage:
        """Return all assignments of the node."""

    @abstractmethod
    def next_message(
        self, view: Snapshot, tasks: Iterable[api.TaskId]
    ) -> api.AssignmentsMessage | api.TasksMessage | None:
        """Return the changes of `tasks` since the last message; None if the agent needs none."""


class IncrementalAssignments(AssignmentStream):
    """One complete message, then incremental ones.

    It keeps the tasks as they were sent, and counts the live tasks that use each secret and config. A secret or config
    is sent with its first user, and removed after the last one ended.
    """

    def first(self, view: Snapshot) -> api.AssignmentsMessage:
        self._sent, self._users = {}, {}
        changes = self._changes(view, (task.id for task in view.tasks_on(self._node_id)))
        return self._message(api.AssignmentsType.COMPLETE, changes)

    def next_message(self, view: Snapshot, tasks: Iterable[api.TaskId]) -> api.AssignmentsMessage | None:
        changes = self._changes(view, tasks)
        return self._message(api.AssignmentsType.INCREMENTAL, changes) if changes else None

    def _message(self, kind: api.AssignmentsType, changes: tuple[api.AssignmentChange, ...]) -> api.AssignmentsMessage:
        before = str(self._sequence) if kind is api.AssignmentsType.INCREMENTAL else ""
        self._sequence += 1
        return api.AssignmentsMessage(type=kind, applies_to=before, results_in=str(self._sequence), changes=changes)

    def _changes(self, view: Snapshot, tasks: Iterable[api.TaskId]) -> tuple[api.AssignmentChange, ...]:
        """Return the changes from the last message to `view`: secrets, configs, tasks, each sorted by id."""
        changes = []
        used_before: dict[_Dependency, int] = {}
        wanted_by: dict[_Dependency, api.TaskId] = {}
        for task_id in sorted(tasks):
            old, new = self._sent.get(task_id), self._visible(view, task_id)
            for dependency in _dependencies_of(old):
                used_before.setdefault(dependency, self._users.get(dependency, 0))
                self._users[dependency] -= 1
            for dependency in _dependencies_of(new):
                used_before.setdefault(dependency, self._users.get(dependency, 0))
                self._users[dependency] = self._users.get(dependency, 0) + 1
                wanted_by.setdefault(dependency, task_id)
            if new is not None:
                self._sent[task_id] = new
                if old is None or not _same_request(old, new):
                    changes.append(api.AssignmentChange(api.Assignment(task=new), api.AssignmentAction.UPDATE))
            elif old is not None:
                del self._sent[task_id]
                changes.append(
                    api.AssignmentChange(api.Assignment(task=api.Task(id=task_id)), api.AssignmentAction.REMOVE)
                )
        needs = []
        for dependency, before in sorted(used_before.items()):
            users = self._users[dependency]
            if users == 0:
                del self._users[dependency]
            if before == 0 and users > 0:
                needs += self._dependency_changes(view, dependency, wanted_by[dependency])
            elif before > 0 and users == 0:
                kind, key = dependency
                needs.append(
                    api.AssignmentChange(_to_assignment(_DEPENDENCIES[kind](id=key)), api.AssignmentAction.REMOVE)
                )
        return (*needs, *changes)

    def _visible(self, view: Snapshot, task_id: api.TaskId) -> api.Task | None:
        task = view.task(task_id)
        if task is None or task.node_id != self._node_id or not _is_assigned(task):
            return None
        return _assignment(task, self._withdrawing)

    def _dependency_changes(
        self, view: Snapshot, dependency: _Dependency, task_id: api.TaskId
    ) -> list[api.AssignmentChange]:
        kind, key = _DEPENDENCIES[dependency[0]], dependency[1]
        found = view.get(kind, key)
        # A plugin should provide the data of a secret with a driver, and none is asked. Without data, the task would
        # read an empty password.
        if found is None or (isinstance(found, api.Secret) and found.spec.driver is not None and not found.spec.data):
            self.missing.append((task_id, api.KINDS[kind], key))
            return []
        return [api.AssignmentChange(_to_assignment(found))]


class CompleteTaskList(AssignmentStream):
    """The stream of an old agent: each message has all its tasks, without secrets and configs."""

    def first(self, view: Snapshot) -> api.TasksMessage:
        tasks = view.tasks_on(self._node_id)
        return api.TasksMessage(tuple(_assignment(task, self._withdrawing) for task in tasks if _is_assigned(task)))

    def next_message(self, view: Snapshot, tasks: Iterable[api.TaskId]) -> api.TasksMessage:  # noqa: ARG002 - it is always all
        return self.first(view)


def _dependencies_of(task: api.Task | None) -> tuple[_Dependency, ...]:
    """Return the secrets and configs of a live task; none for an ended one."""
    if task is None or api.is_dead(task.status.state):
        return ()
    used = api.secrets_of(task.spec), api.configs_of(task.spec)
    return tuple((kind, str(key)) for kind, keys in enumerate(used) for key in keys)


def _to_assignment(obj: api.Secret | api.Config) -> api.Assignment:
    return api.Assignment(secret=obj) if isinstance(obj, api.Secret) else api.Assignment(config=obj)


#: The content of a session message, without the fields that every heartbeat changes.
_SentData = tuple[api.Node | None, tuple[api.WeightedPeer, ...], tuple[api.EncryptionKey, ...], bytes]


class NodeSession:
    """The session of one node in this term. Its id is empty until the node registers."""

    __slots__ = (
        "_last_sent",
        "_registered_at",
        "_registrations",
        "absence",
        "call",
        "heard_at",
        "heartbeat_deadline",
        "id",
        "is_established",
        "node_id",
        "port_failures",
        "recheck_pending",
        "stalled_before",
        "stream",
    )

    def __init__(self, node_id: api.NodeId) -> None:
        self.node_id = node_id
        self.id = ""
        #: Number of the session call; 0 without a connection.
        self.call = 0
        #: Whether the first message was sent on `call`.
        self.is_established = False
        #: Why the node takes no tasks, by its last heartbeat: `NO_ENGINE`, `RESTARTING` or nothing.
        self.absence = ""
        #: The last report of its relay, as the message of a READY node.
        self.port_failures = ""
        self.stream: AssignmentStream | None = None
        #: Time of its last heartbeat or request for a session; 0 before the first.
        self.heard_at = api.Instant(0)
        #: The node is DOWN if no heartbeat arrives by this time.
        self.heartbeat_deadline = api.Instant(0)
        #: The timer fired late, so the deadline was extended once.
        self.recheck_pending = False
        #: How long the manager's process had stalled in all when the deadline was set.
        self.stalled_before = api.Duration(0)
        self._registered_at = api.Instant(0)
        self._registrations = 0
        self._last_sent: _SentData | None = None

    def register(self, rng: random.Random, now: api.Instant) -> None:
        """Start a new session, which replaces an earlier one.

        Raises:
            Precondition: Too many registrations in a short time.
        """
        if self.id:
            if now > api.after(self._registered_at, RATE_PERIOD):
                self._registrations = 0
            self._registrations += 1
            if self._registrations > RATE_LIMIT:
                limit = f"{RATE_LIMIT} within {RATE_PERIOD // api.SECOND} s"
                raise api.Precondition(f"node {self.node_id} registers too often: more than {limit}")
        self._registered_at = now
        self.id = api.new_id(rng)

    def connect(self, call: int) -> tuple[int, ...]:
        """Set the session call. Return the calls that it replaces."""
        ended = self.disconnect()
        self.call, self.absence, self.port_failures = call, "", ""
        return ended

    @property
    def status(self) -> NodeStatusUpdate:
        """The status of the node, until its heartbeat is overdue."""
        if self.call and not self.absence:
            return NodeStatusUpdate(api.NodeState.READY, self.port_failures)
        return NodeStatusUpdate(api.NodeState.DISCONNECTED, self.absence or CONNECTION_LOST)

    def disconnect(self) -> tuple[int, ...]:
        """Clear the connection. Return the calls that were open."""
        ended = [self.call] if self.call else []
        if self.stream is not None:
            ended.append(self.stream.call)
        self.call, self.is_established, self.stream, self._last_sent = 0, False, None, None
        return tuple(ended)

    def message(
        self, node: api.Node, managers: tuple[api.WeightedPeer, ...], keys: tuple[api.EncryptionKey, ...], root: bytes
    ) -> api.SessionMessage | None:
        """Return the next session message; None if nothing changed since the last one."""
        data = replace(node, status=api.NodeStatus(), meta=api.Meta()), managers, keys, root
        if data == self._last_sent:
            return None
        self._last_sent = data
        return api.SessionMessage(
            session_id=self.id, node=node, managers=managers, network_bootstrap_keys=keys, RootCA=root
        )


def with_jitter(period: api.Duration, rng: random.Random) -> api.Duration:
    """Return `period` with a random deviation."""
    return api.Duration(round(period * (1 + rng.uniform(-JITTER, JITTER))))


class NodeStatusUpdate(api.Value, frozen=True):
    """The new status of a node. Without a description or address, the stored one stays."""

    state: api.NodeState
    message: str = ""
    description: api.NodeDescription | None = None
    addr: str = ""
    #: Replaces that of the description.
    network: api.NodeNetwork | None = None


class _NodeReport(NamedTuple):
    node_id: api.NodeId
    update: NodeStatusUpdate


class _TaskReport(NamedTuple):
    task_id: api.TaskId
    status: api.TaskStatus


class StatusBatch:
    """The newest status of each node and task that is not in the store yet.

    A status is compared with the newest view each time. So it can simply be tried again if its object changed
    meanwhile, or if it is unclear whether it was committed.
    """

    def __init__(self, manager_id: str) -> None:
        self._manager_id = manager_id
        self._nodes: dict[api.NodeId, NodeStatusUpdate] = {}
        self._tasks: dict[api.TaskId, api.TaskStatus] = {}
        self.proposals: ProposalQueue[_NodeReport | _TaskReport] = ProposalQueue()

    def __len__(self) -> int:
        return len(self._nodes) + len(self._tasks)

    def queue_node_status(self, node_id: api.NodeId, update: NodeStatusUpdate) -> None:
        """Queue a status of the node. It takes missing fields from the queued one before it."""
        queued = self._nodes.get(node_id)
        self._nodes[node_id] = update if queued is None else _completed(update, queued)

    def queue_task_status(self, task_id: api.TaskId, status: api.TaskStatus) -> None:
        """Queue a status of the task, unless one with a later state is queued."""
        queued = self._tasks.get(task_id)
        if queued is None or queued.state <= status.state:
            self._tasks[task_id] = status

    def has_node_status(self, node_id: api.NodeId) -> bool:
        return node_id in self._nodes

    def remove_node(self, node_id: api.NodeId) -> None:
        """Remove the status of a deleted node."""
        self._nodes.pop(node_id, None)

    def clear(self) -> None:
        """Remove everything, and ignore the result of the proposal under way."""
        self._nodes, self._tasks = {}, {}
        self.proposals.reset()

    def propose(self, view: Snapshot, now: api.Instant) -> tuple[list[Effect], tuple[api.NodeId, ...]]:
        """Propose what is queued. Also return the nodes that have their queued status already."""
        items: list[ProposalItem[_NodeReport | _TaskReport]] = []
        unchanged = []
        for node_id, update in sorted(self._nodes.items()):
            node = view.node(node_id)
            changed = None if node is None else _with_update(node, update)
            if changed is None:
                unchanged.append(node_id)
            else:
                items.append(ProposalItem(_NodeReport(node_id, update), (api.Update(changed),)))
        for task_id, status in sorted(self._tasks.items()):
            task = view.task(task_id)
            if task is None:
                continue
            stored = _to_stored_status(task, status)
            if _replaces(task.status, stored):
                applied = replace(stored, applied_by=self._manager_id, applied_at=now)
                items.append(ProposalItem(_TaskReport(task_id, status), (api.Update(replace(task, status=applied)),)))
        self._nodes, self._tasks = {}, {}
        return self.proposals.propose(items) if items else [], tuple(unchanged)

    def on_proposal_result(self, event: Proposed, now: api.Instant) -> tuple[list[Effect], tuple[api.NodeId, ...]]:
        """Queue again what was not written, unless it was rejected for good. Return the nodes whose status was."""
        settled = self.proposals.on_proposal_result(event, now)
        effects = settled.effects
        for report, error in settled.refused:
            if event.error is None and not isinstance(error, api.OutOfSequence):
                effects.append(_rejection_record(report, error))
            else:
                self._requeue(report)
        return effects, tuple(report.node_id for report in settled.committed if isinstance(report, _NodeReport))

    def _requeue(self, report: _NodeReport | _TaskReport) -> None:
        """Queue an update again that was not written, unless there is a newer one."""
        if isinstance(report, _NodeReport):
            newer = self._nodes.get(report.node_id)
            self._nodes[report.node_id] = report.update if newer is None else _completed(newer, report.update)
        else:
            newest = self._tasks.get(report.task_id)
            if newest is None or newest.state < report.status.state:
                self._tasks[report.task_id] = report.status


def _completed(update: NodeStatusUpdate, older: NodeStatusUpdate) -> NodeStatusUpdate:
    """Return `update` with the description and address of `older` if it has none."""
    network = update.network or (None if update.description else older.network)
    description = update.description or older.description
    return replace(update, description=description, addr=update.addr or older.addr, network=network)


def _whole_report(report: api.NodeNetwork, stored: api.NodeNetwork) -> api.NodeNetwork:
    """Complete the report of a restarted node process. Without its key, the peers would close their tunnels to it."""
    known = stored if report.is_partial and report.machine == stored.machine else report
    return replace(
        report, public_key=known.public_key, failed_probes=known.failed_probes, errors=known.errors, is_partial=False
    )


def _with_update(node: api.Node, update: NodeStatusUpdate) -> api.Node | None:
    """Return the node with the new status; None if it has that already."""
    addr = update.addr or node.status.addr
    stopped = update.state is not api.NodeState.READY and api.is_stopped_by_user(node)
    message = node.status.message if stopped else update.message
    status = replace(node.status, state=update.state, message=message, addr=addr)
    description = update.description or node.description
    if description is not None and (report := update.network or description.network) is not None:
        description = replace(description, network=_whole_report(report, api.node_network(node)))
    changed = replace(node, status=status, description=description)
    return None if changed == node else changed


def _to_stored_status(task: api.Task, reported: api.TaskStatus) -> api.TaskStatus:
    """Return the status to store. A task has not failed if it was given up while its node was away, and is gone."""
    is_lost = reported.state is api.TaskState.FAILED and reported.err.startswith(api.ENDED_WITH_NODE)
    if is_lost and task.desired_state >= api.TaskState.SHUTDOWN:
        return replace(reported, state=api.TaskState.SHUTDOWN, message=api.ENDED_WITH_NODE, err="")
    return reported


def _replaces(stored: api.TaskStatus, reported: api.TaskStatus) -> bool:
    """Return whether `reported` replaces `stored`: it differs, and its state is not an earlier one."""
    if reported.state < stored.state:
        return False
    return replace(reported, applied_by=stored.applied_by, applied_at=stored.applied_at) != stored


def _rejection_record(report: _NodeReport | _TaskReport, error: Exception) -> Record:
    """Return the record of an update that was rejected for good."""
    node, task = (report.node_id, None) if isinstance(report, _NodeReport) else (None, report.task_id)
    return Record("report-refused", {"node": node, "task": task, "error": str(error)})


def node_events(change: api.Change) -> list[Record]:
    """Return the record of a node's state change; none if the state is the same."""
    node, old = change.object, change.old
    assert isinstance(node, api.Node)
    before = old.status.state if isinstance(old, api.Node) else api.NodeState.UNKNOWN
    state = node.status.state
    if change.kind is api.ChangeKind.REMOVED or state is before:
        return []
    if state is api.NodeState.READY:
        name = "node-rejoined" if before in (api.NodeState.DOWN, api.NodeState.DISCONNECTED) else "node-ready"
    elif state is api.NodeState.DOWN:
        name = "node-down"
    elif state is api.NodeState.DISCONNECTED:
        name = "node-disconnected"
    else:
        return []
    fields = {"node": node.id, "hostname": api.node_name(node), "from": before.name, "message": node.status.message}
    return [Record(name, fields)]


def task_events(change: api.Change) -> list[Record]:
    """Return the record of a task's state change; none if the state is the same.

    The record of a RUNNING task contains its start delay, from creation to the manager's receipt of the state. Both
    times are the manager's, so the clocks of the workers do not matter.
    """
    task, old = change.object, change.old
    assert isinstance(task, api.Task)
    before = old.status.state if isinstance(old, api.Task) else None
    state = task.status.state
    if change.kind is api.ChangeKind.REMOVED or state is before:
        return []
    fields: dict[str, Any] = {
        "task": task.id,
        "service": task.service_annotations.name or task.service_id,
        "slot": task.slot,
        "node": task.node_id,
        "from": None if before is None else before.name,
        "to": state.name,
        "desired": task.desired_state.name,
    }
    if task.status.err:
        fields["error"] = task.status.err
    if task.status.container is not None and state > api.TaskState.RUNNING:
        fields["exit_code"] = task.status.container.exit_code
    if state is api.TaskState.RUNNING and task.status.applied_at is not None and task.meta.created_at is not None:
        fields["delay_ns"] = task.status.applied_at - task.meta.created_at
    return [Record("task-state", fields)]
