"""A manager: requests, terms, and the first objects of a cluster."""

import random
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import pytest

from swarmlab.api import (
    Annotations,
    AttachNetworkRequest,
    AttachNetworkResponse,
    Changes,
    Config,
    ConfigSpec,
    ContainerSpec,
    Create,
    DetachNetworkRequest,
    DetachNetworkResponse,
    Forbidden,
    Instant,
    InvalidSpec,
    NameConflict,
    Network,
    NetworkAttachmentConfig,
    NetworkId,
    NetworkSpec,
    Node,
    NodeId,
    NodeRole,
    NotFound,
    NotLeader,
    ProposalDropped,
    ReplicatedService,
    Service,
    ServiceId,
    ServiceSpec,
    TaskId,
    TaskSpec,
    Unsupported,
    seconds,
)
from swarmlab.control_plane.manager.controlapi import create_config, create_service, remove_service
from swarmlab.control_plane.node import Manager, ManagerConfig, Ports, admit_worker, bootstrap_cluster
from swarmlab.control_plane.recording import CommitSeen, DecisionRecorder, RecorderEvent
from swarmlab.framework.component import Effect, Event
from swarmlab.framework.component.virtual_time import EventQueue, Timers
from swarmlab.framework.store import EMPTY, BecameLeader, Entry, Snapshot
from swarmlab.plugin_host.host import Host

NOTHING: Mapping[str, Any] = {}
ATTACH = AttachNetworkRequest(NetworkAttachmentConfig(target="back"), "c0ffee")


class DeferredProposer:
    """A proposer that commits when the test calls `commit`."""

    max_entry_bytes = None

    def __init__(self) -> None:
        self.waiting: list[Callable[[Exception | None], None]] = []
        self.at_once = False

    def propose(self, _: Entry, done: Callable[[Exception | None], None]) -> None:
        if self.at_once:
            done(None)
        else:
            self.waiting.append(done)

    def commit(self, count: int | None = None) -> None:
        """Commit the next proposals; with None, all pending ones and all that follow from them."""
        while self.waiting and count != 0:
            self.waiting.pop(0)(None)
            count = None if count is None else count - 1


class ManagerHarness:
    """A manager in virtual time, with the messages and events that it emitted."""

    def __init__(self, snapshot: Snapshot = EMPTY) -> None:
        self.events = EventQueue()
        self.proposer = DeferredProposer()
        self.sent: list[tuple[str, Any, int]] = []
        self.proposed: list[tuple[str, Changes]] = []
        ports = Ports(
            clock=self.events.clock,
            timers=lambda fire: Timers(self.events, fire),
            send=lambda to, message, call: self.sent.append((to, message, call)),
            record=lambda *_: None,
            proposing=lambda source, changes, _: self.proposed.append((source, changes)),
        )
        self.manager = Manager(ManagerConfig(seed=3), Host.load("spread"), ports, self.proposer, snapshot)

    def mutate(self, request: Any) -> list[tuple[Any, Exception | None]]:
        """Send a request. Its result is appended to the returned list."""
        answers: list[tuple[Any, Exception | None]] = []
        self.manager.mutate(request, lambda answer, error: answers.append((answer, error)))
        return answers


def spec(name: str = "web") -> ServiceSpec:
    return ServiceSpec(
        annotations=Annotations(name=name),
        task=TaskSpec(container=ContainerSpec(image="app:1")),
        replicated=ReplicatedService(replicas=2),
    )


def new_cluster() -> ManagerHarness:
    """Return a manager that leads a cluster without nodes."""
    harness = ManagerHarness()
    harness.proposer.at_once = True
    harness.mutate(lambda view, ids, _: bootstrap_cluster(view, ids, heartbeat=seconds(1)))
    harness.manager.become_leader()
    return harness


# Requests


def test_a_request_is_answered_when_its_changes_are_final() -> None:
    harness = new_cluster()
    harness.proposer.at_once = False
    answers = harness.mutate(lambda view, ids, now: create_service(view, spec(), ids, now))
    assert answers == []
    assert harness.manager.view.services() == ()
    harness.proposer.commit()
    [(service, error)] = answers
    assert error is None
    assert [found.id for found in harness.manager.view.services()] == [service.id]


def test_a_request_without_changes_is_answered_at_once() -> None:
    harness = new_cluster()
    harness.proposer.at_once = False
    assert harness.mutate(lambda view, *_: (Changes(), view.version)) == [(2, None)]
    assert harness.proposer.waiting == []


def test_the_error_of_a_request_is_raised_here() -> None:
    harness = new_cluster()

    def refuse(*_: Any) -> Any:
        raise InvalidSpec("no such thing")

    with pytest.raises(InvalidSpec, match="no such thing"):
        harness.mutate(refuse)


def test_a_rejection_of_the_store_is_the_answer() -> None:
    """Two requests use one name at the same time: the store rejects the second."""
    harness = new_cluster()
    harness.proposer.at_once = False
    first = harness.mutate(lambda view, ids, now: create_service(view, spec(), ids, now))
    second = harness.mutate(lambda view, ids, now: create_service(view, spec(), ids, now))
    harness.proposer.commit()
    assert first[0][1] is None
    assert second[0][0] is None
    assert isinstance(second[0][1], NameConflict)


def test_a_dropped_proposal_is_the_answer() -> None:
    harness = new_cluster()
    harness.proposer.at_once = False
    answers = harness.mutate(lambda view, ids, now: create_service(view, spec(), ids, now))
    harness.proposer.waiting.pop()(ProposalDropped("no disk"))
    [(answer, error)] = answers
    assert answer is None
    assert isinstance(error, ProposalDropped)


def test_an_unknown_task_is_not_explained() -> None:
    with pytest.raises(NotFound, match="task nobody not found"):
        new_cluster().manager.explain(TaskId("nobody"))


# Terms


def test_a_manager_that_does_not_lead_does_nothing() -> None:
    """It decides nothing, and a call ends with NotLeader."""
    harness = ManagerHarness()
    harness.proposer.at_once = True
    harness.mutate(lambda view, ids, _: bootstrap_cluster(view, ids, heartbeat=seconds(1)))
    harness.mutate(lambda view, ids, now: create_service(view, spec(), ids, now))
    harness.manager.receive("n", "hello", 1)
    harness.manager.disconnected("n")
    harness.events.run_until(harness.events.start + seconds(60))  # type: ignore[arg-type]
    assert (harness.proposed, harness.manager.view.tasks()) == ([], ())
    [(sender, error, call)] = harness.sent
    assert (sender, type(error), call) == ("n", NotLeader, 1)


def test_a_message_that_no_component_takes() -> None:
    """Its call ends with an error, so that no client waits for an answer."""
    harness = new_cluster()
    harness.manager.receive("n", "hello", 1)
    [(sender, error, call)] = harness.sent
    assert (sender, type(error), call) == ("n", Unsupported, 1)


# Network attachments of nodes


def test_a_node_attaches_its_container_to_a_network_until_it_detaches_it() -> None:
    """Each call is answered once its change is committed."""
    harness = new_cluster()
    attachable = NetworkSpec(annotations=Annotations("back"), attachable=True)
    harness.mutate(lambda *_: (Changes.atomic(Create(Network(id=NetworkId("id1"), spec=attachable))), None))
    harness.mutate(lambda *_: (Changes.atomic(Create(Node(id=NodeId("n1")))), None))
    harness.proposer.at_once = False
    harness.manager.receive("n1", ATTACH, 4)
    assert harness.sent == []
    harness.proposer.commit()
    [task] = harness.manager.view.tasks()
    assert harness.sent.pop() == ("n1", AttachNetworkResponse(task.id), 4)
    harness.manager.receive("n2", DetachNetworkRequest(task.id), 5)
    sender, error, call = harness.sent.pop()
    assert (sender, type(error), call) == ("n2", Forbidden, 5)
    harness.manager.receive("n1", DetachNetworkRequest(task.id), 6)
    harness.proposer.commit()
    assert harness.sent == [("n1", DetachNetworkResponse(), 6)]
    assert harness.manager.view.tasks() == ()


def test_an_attachment_that_is_not_committed_ends_with_the_error() -> None:
    harness = new_cluster()
    harness.mutate(lambda *_: (Changes.atomic(Create(Node(id=NodeId("n1")))), None))
    harness.manager.receive("n1", ATTACH, 1)
    [(_, error, _)] = harness.sent
    assert isinstance(error, NotFound)
    attachable = NetworkSpec(annotations=Annotations("back"), attachable=True)
    harness.mutate(lambda *_: (Changes.atomic(Create(Network(id=NetworkId("id1"), spec=attachable))), None))
    harness.proposer.at_once = False
    harness.manager.receive("n1", ATTACH, 2)
    dropped = ProposalDropped("no quorum")
    harness.proposer.waiting.pop()(dropped)
    assert harness.sent[1:] == [("n1", dropped, 2)]


def test_at_the_start_of_a_term_it_makes_up_for_what_was_left_undone() -> None:
    harness = ManagerHarness()
    harness.proposer.at_once = True
    harness.mutate(lambda view, ids, _: bootstrap_cluster(view, ids, heartbeat=seconds(1)))
    harness.mutate(lambda view, ids, now: create_service(view, spec(), ids, now))
    harness.manager.become_leader()
    assert [task.slot for task in harness.manager.view.tasks()] in ([1, 2], [2, 1])
    assert "replicated" in {source for source, _ in harness.proposed}


def test_a_manager_that_resigned_decides_nothing_more() -> None:
    """Results of proposals must not reach a component with an outdated view: it would repeat its decision forever.

    A cluster that stopped just after the removal of a service took minutes to stop, or did not stop.
    """
    harness = new_cluster()
    harness.proposer.at_once = False
    harness.mutate(lambda view, ids, now: create_service(view, spec(), ids, now))
    harness.proposer.commit(1)
    [service] = harness.manager.view.services()
    harness.mutate(lambda view, *_: remove_service(view, service.id))
    harness.proposer.commit(2)  # create the tasks, then remove the service
    assert [source for source, _ in harness.proposed] == ["keymanager", "replicated", "allocator", "reaper"]
    harness.manager.become_follower()
    harness.proposer.commit(1)  # commit the allocator's changes, so that the reaper's proposal is rejected
    assert len(harness.proposed) == 4
    assert harness.proposer.waiting == []


def test_a_manager_that_starts_again_draws_other_ids() -> None:
    first = new_cluster()
    service = first.mutate(lambda view, ids, now: create_service(view, spec("a"), ids, now))[0][0]
    second = ManagerHarness(first.manager.view)
    second.proposer.at_once = True
    second.manager.become_leader()
    other = second.mutate(lambda view, ids, now: create_service(view, spec("b"), ids, now))[0][0]
    assert other.id != service.id
    tasks = [task.id for task in second.manager.view.tasks()]
    assert len(tasks) == len(set(tasks)) == 4


def test_the_same_seed_draws_the_same_ids() -> None:
    def ids() -> list[str]:
        harness = new_cluster()
        harness.mutate(lambda view, ids, now: create_service(view, spec(), ids, now))
        return [
            *(task.id for task in harness.manager.view.tasks()),
            *(one.id for one in harness.manager.view.services()),
        ]

    assert ids() == ids()


# The first objects


def test_a_cluster_is_founded_once() -> None:
    harness = new_cluster()
    cluster = harness.manager.view.cluster()
    assert cluster is not None
    assert cluster.spec.dispatcher.heartbeat_period == seconds(1)
    assert cluster.spec.orchestration.task_history_retention_limit == 5
    changes, cluster_id = bootstrap_cluster(harness.manager.view, random.Random(9), heartbeat=seconds(5))
    assert (changes, cluster_id) == (Changes(), cluster.id)


def test_a_worker_is_admitted_under_its_own_id_or_a_new_one() -> None:
    harness = new_cluster()
    [(first, _)] = harness.mutate(lambda view, ids, _: admit_worker(view, "w1", ids))
    node = harness.manager.view.node(first)
    assert node is not None
    assert node.role is NodeRole.WORKER
    assert node.description is not None
    assert node.description.hostname == "w1"
    assert harness.mutate(lambda view, ids, _: admit_worker(view, "w1", ids, first)) == [(first, None)]
    assert len(harness.manager.view.nodes()) == 1
    # A worker whose node was removed, or whose manager lost its state, keeps its id.
    assert harness.mutate(lambda view, ids, _: admit_worker(view, "w2", ids, NodeId("mine"))) == [("mine", None)]
    assert harness.manager.view.get(Node, "mine") is not None


def test_a_callback_receives_the_proposals_of_components() -> None:
    harness = new_cluster()
    harness.mutate(lambda view, ids, now: create_service(view, spec(), ids, now))
    first = next(changes for source, changes in harness.proposed if source == "replicated")
    assert all(isinstance(action, Create) for group in first.groups for action in group)
    assert harness.manager.view.get(Service, ServiceId("nobody")) is None


# Objects that components only look up


def test_a_config_is_recorded_although_no_component_acts_on_it() -> None:
    harness = new_cluster()
    received: list[RecorderEvent] = []
    harness.manager.recorder.subscribe(received.append)
    for name in ("first", "second"):
        made = ConfigSpec(annotations=Annotations(name=name), data=b"x")
        harness.mutate(lambda view, ids, _, made=made: create_config(view, made, ids))
    followed = [one.committed for one in received if isinstance(one, CommitSeen)]
    assert [type(change.object) for commit in followed for change in commit.changes] == [Config, Config]
    assert followed[-1].view is harness.manager.view
    assert harness.manager.metrics_snapshot()["swarmlab_configs"] == {(): 2}


def test_deferred_commits_end_with_their_term() -> None:
    """A component must not receive an old state before `BecameLeader`."""
    harness = new_cluster()
    harness.mutate(
        lambda view, ids, _: create_config(view, ConfigSpec(annotations=Annotations(name="a"), data=b"x"), ids)
    )
    harness.manager.become_follower()
    received: list[type[Event]] = []
    step = DecisionRecorder.step

    def listen(recorder: DecisionRecorder, event: Event, now: Instant) -> Sequence[Effect]:
        received.append(type(event))
        return step(recorder, event, now)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(DecisionRecorder, "step", listen)
        harness.manager.become_leader()
    assert received[0] is BecameLeader
