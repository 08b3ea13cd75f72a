"""Tests of status reports on their way to the store, and of the cost of a commit."""

import random
from collections.abc import Iterable
from typing import Any

import pytest
from msgspec.structs import replace

from swarmlab.api import (
    ENDED_WITH_NODE,
    AssignmentsMessage,
    AssignmentsRequest,
    Change,
    ChangeKind,
    Create,
    Duration,
    HeartbeatRequest,
    Instant,
    InvalidSpec,
    Node,
    NodeDescription,
    NodeId,
    NodeState,
    NodeStatus,
    OutOfSequence,
    RejectedGroup,
    SessionMessage,
    SessionRequest,
    StoreObject,
    Task,
    TaskId,
    TaskState,
    TaskStatus,
    TaskStatusUpdate,
    Update,
    UpdateTaskStatusRequest,
    Version,
    seconds,
)
from swarmlab.control_plane.manager.dispatcher import Dispatcher
from swarmlab.control_plane.manager.dispatcher.assignments import NodeStatusUpdate, StatusBatch, _to_stored_status
from swarmlab.framework.component import (
    DELAY_TIMER,
    Disconnected,
    Effect,
    Propose,
    Proposed,
    Received,
    Record,
    Send,
    SetTimer,
    TimerFired,
)
from swarmlab.framework.store import EMPTY, BecameLeader, Committed, Snapshot, apply
from swarmlab.testing import START, a_view

N1 = NodeId("n1")
RUNNING = TaskStatus(state=TaskState.RUNNING)


def written(effects: list[Effect]) -> list[Any]:
    [propose] = effects
    assert isinstance(propose, Propose)
    return [action.object for group in propose.changes.groups for action in group if isinstance(action, Update)]


def test_a_newer_update_keeps_the_description_of_a_queued_one() -> None:
    """A node that registers and disconnects within one batch still has its description in the store."""
    batch = StatusBatch("m1")
    description = NodeDescription(hostname="one")
    batch.queue_node_status(N1, NodeStatusUpdate(NodeState.READY, "", description, "10.0.0.1"))
    batch.queue_node_status(N1, NodeStatusUpdate(NodeState.DISCONNECTED, "lost"))
    effects, unchanged = batch.propose(a_view(Node(id=N1)), Instant(5))
    assert unchanged == ()
    [node] = written(effects)
    assert node.description == description
    assert node.status == NodeStatus(NodeState.DISCONNECTED, "lost", "10.0.0.1")
    assert node.meta.version == Version(1), "the version that was read"


def test_a_rejected_update_does_not_replace_a_newer_one() -> None:
    """A rejected update fills in missing fields of a newer one.

    A rejected status is dropped if a later state is queued.
    """
    view = a_view(Node(id=N1), Task(id=TaskId("t1"), node_id=N1), Task(id=TaskId("t2"), node_id=N1))
    batch = StatusBatch("m1")
    description = NodeDescription(hostname="one")
    batch.queue_node_status(N1, NodeStatusUpdate(NodeState.READY, "", description))
    batch.queue_task_status(TaskId("t1"), RUNNING)
    batch.queue_task_status(TaskId("t2"), RUNNING)
    batch.propose(view, Instant(5))
    batch.queue_node_status(N1, NodeStatusUpdate(NodeState.DISCONNECTED))
    batch.queue_task_status(TaskId("t1"), TaskStatus(state=TaskState.STARTING))
    batch.queue_task_status(TaskId("t2"), TaskStatus(state=TaskState.FAILED))
    stale = tuple(RejectedGroup(number, OutOfSequence("stale")) for number in range(3))
    assert batch.on_proposal_result(Proposed("1", refused=stale), Instant(5)) == ([], ())
    node, first, second = written(batch.propose(view, Instant(6))[0])
    assert (node.status.state, node.description) == (NodeState.DISCONNECTED, description)
    assert (first.status.state, second.status.state) == (TaskState.RUNNING, TaskState.FAILED)
    assert (first.status.applied_by, first.status.applied_at) == ("m1", 6)


def test_an_invalid_status_is_dropped_and_recorded() -> None:
    batch = StatusBatch("m1")
    batch.queue_task_status(TaskId("t1"), RUNNING)
    batch.propose(a_view(Task(id=TaskId("t1"))), Instant(5))
    refused = Proposed("1", refused=(RejectedGroup(0, InvalidSpec("too strange")),))
    effects, nodes = batch.on_proposal_result(refused, Instant(5))
    assert nodes == ()
    assert Record("report-refused", {"node": None, "task": "t1", "error": "too strange"}) in effects
    assert len(batch) == 0


def test_a_node_that_is_gone_is_not_written() -> None:
    batch = StatusBatch("m1")
    batch.queue_node_status(N1, NodeStatusUpdate(NodeState.READY))
    assert batch.propose(EMPTY, Instant(5)) == ([], (N1,))
    batch.queue_node_status(N1, NodeStatusUpdate(NodeState.READY))
    batch.remove_node(N1)
    assert len(batch) == 0


class DispatcherWithStore:
    """A dispatcher with a store that commits its proposals."""

    def __init__(self, *objects: StoreObject, **options: Any) -> None:
        self.view = a_view(*objects)
        self.now = Instant(10**18)
        self.dispatcher = Dispatcher(random.Random(1), manager_id="m1", **options)
        self.step(BecameLeader(self.view))
        self.sessions: dict[str, str] = {}

    def step(self, event: Any) -> list[Effect]:
        """Handle the event and all commits that it causes."""
        effects = list(self.dispatcher.step(event, self.now))
        for effect in tuple(effects):
            if isinstance(effect, Propose):
                effects += self.commit(effect.changes.groups)
                effects += self.step(Proposed(effect.tag, self.view.version))
        return effects

    def commit(self, groups: Any) -> list[Effect]:
        applied = apply(self.view, groups, self.now, self.view.version + 1)
        assert not applied.refused
        self.view = applied.snapshot
        return self.step(Committed(self.view, applied.changes))

    def connect(self, nodes: Iterable[str]) -> None:
        for node in nodes:
            self.now = Instant(self.now + 10**9)
            effects = self.step(Received(node, SessionRequest(NodeDescription(hostname=node)), 1))
            [message] = [effect.message for effect in effects if isinstance(effect, Send)]
            assert isinstance(message, SessionMessage)
            self.sessions[node] = message.session_id
            self.step(Received(node, AssignmentsRequest(message.session_id), 2))
        self.now = Instant(self.now + 10**9)


def test_ten_thousand_reports_do_not_wait() -> None:
    """A full batch is written at once, however recent the last one is."""
    tasks = [Task(id=TaskId(f"t{number:05}"), node_id=N1) for number in range(10_001)]
    manager = DispatcherWithStore(Node(id=N1), *tasks)
    manager.connect(["n1"])
    session = manager.sessions["n1"]

    def report(numbers: Iterable[int]) -> list[Effect]:
        updates = tuple(TaskStatusUpdate(tasks[number].id, RUNNING) for number in numbers)
        return manager.step(Received("n1", UpdateTaskStatusRequest(session, updates), 9))

    assert any(isinstance(effect, Propose) for effect in report([0]))
    effects = report(range(1, 10_000))
    assert not any(isinstance(effect, Propose) for effect in effects)
    assert SetTimer(DELAY_TIMER, Instant(manager.now + 100_000_000)) in effects
    effects = report([10_000])
    [propose] = [effect for effect in effects if isinstance(effect, Propose)]
    assert len(propose.changes.groups) == 10_000


@pytest.mark.parametrize(("closed_at", "down_at"), [(1, 15), (40, 55), (None, 130)])
def test_only_a_connected_node_has_extra_time(closed_at: int | None, down_at: int) -> None:
    """It sends no heartbeat. Three of them take 15 s; a node whose deadline is checked late gets them once more."""
    manager = DispatcherWithStore(Node(id=N1), connected_grace=seconds(100))
    manager.connect(["n1"])
    for second in range(1, 200):
        if second == closed_at:
            manager.step(Disconnected("n1"))
        manager.step(TimerFired(DELAY_TIMER))
        if manager.view.node(N1).status.state is NodeState.DOWN:
            break
        manager.now = Instant(manager.now + 10**9)
    assert second == down_at


@pytest.mark.parametrize("connected", [True, False])
def test_a_wrong_state_is_corrected(connected: bool) -> None:
    """A late write of an earlier term is corrected."""
    manager = DispatcherWithStore(Node(id=N1))
    manager.connect(["n1"])
    if not connected:
        manager.step(Disconnected("n1"))
    right = NodeState.READY if connected else NodeState.DISCONNECTED
    node = manager.view.node(N1)
    assert node is not None
    assert node.status.state is right
    manager.now = Instant(manager.now + 10**9)
    manager.commit(((Update(replace(node, status=NodeStatus(NodeState.UNKNOWN))),),))
    node = manager.view.node(N1)
    assert node is not None
    assert node.status.state is right


class LookupOnlyView:
    """A view that only supports lookups by id. Iterating over the cluster fails."""

    def __init__(self, view: Snapshot) -> None:
        self._view = view

    def __getattr__(self, name: str) -> Any:
        if name not in ("task", "node", "secret", "config", "cluster", "version"):
            raise AssertionError(f"a commit of one task asked for {name}")
        return getattr(self._view, name)


def test_a_commit_costs_what_it_changes() -> None:
    """A commit reads only the objects that it changed, never all nodes or tasks."""
    nodes = [f"n{number:02}" for number in range(50)]
    manager = DispatcherWithStore(*(Node(id=NodeId(node)) for node in nodes))
    manager.connect(nodes)
    task = Task(id=TaskId("t1"), node_id=NodeId("n07"), status=TaskStatus(state=TaskState.ASSIGNED))
    view = apply(manager.view, ((Create(task),),), manager.now, 99).snapshot
    committed = Committed(LookupOnlyView(view), (Change(ChangeKind.CREATED, task),))  # type: ignore[arg-type]
    effects = manager.step(committed)
    sent = [effect for effect in effects if isinstance(effect, Send)]
    assert [effect.to for effect in sent] == ["n07"]
    assert isinstance(sent[0].message, AssignmentsMessage)
    assert [effect.fields["to"] for effect in effects if isinstance(effect, Record)] == ["ASSIGNED"]


def test_a_heartbeat_does_not_set_the_timer_each_time() -> None:
    """Heartbeats are frequent with many nodes, so the timer of a node is set only once in three periods."""
    manager = DispatcherWithStore(Node(id=N1))
    manager.connect(["n1"])
    heartbeat = Received("n1", HeartbeatRequest(manager.sessions["n1"]), 3)
    timers = [effect for _ in range(5) for effect in manager.step(heartbeat) if isinstance(effect, SetTimer)]
    assert len(timers) <= 1


@pytest.mark.parametrize("bound", [Duration(1), Duration(10**9)])
def test_the_bound_of_orphans_is_an_argument(bound: Duration) -> None:
    """The time starts when the node became DOWN, so a later leader sets its timer to the rest of it."""
    node = Node(id=N1, status=NodeStatus(NodeState.DOWN))
    view = a_view(node)
    effects = Dispatcher(random.Random(1), orphan_after=bound).step(BecameLeader(view), Instant(10**18))
    assert effects == [SetTimer(DELAY_TIMER, Instant(START + bound))]


@pytest.mark.parametrize(
    ("desired", "err", "stored"),
    [
        (TaskState.SHUTDOWN, ENDED_WITH_NODE, TaskState.SHUTDOWN),
        (TaskState.RUNNING, ENDED_WITH_NODE, TaskState.FAILED),
        (TaskState.SHUTDOWN, "task: non-zero exit (1)", TaskState.FAILED),
    ],
)
def test_a_replaced_task_that_has_ended_with_its_node_has_not_failed(desired, err, stored):
    task = Task(id=TaskId("t1"), node_id=N1, status=RUNNING, desired_state=desired)
    assert _to_stored_status(task, TaskStatus(state=TaskState.FAILED, err=err)).state is stored
