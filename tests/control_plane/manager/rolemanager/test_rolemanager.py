"""Tests of the role manager: promotion at once, demotion after the node left the Raft group."""

from msgspec.structs import replace

from swarmlab.api import (
    Annotations,
    Change,
    ChangeKind,
    Changes,
    Cluster,
    ClusterSpec,
    Create,
    Delete,
    Instant,
    ManagerStatus,
    Node,
    NodeId,
    NodeRole,
    NodeSpec,
    NotFound,
    NotLeader,
    OutOfSequence,
    Precondition,
    RejectedGroup,
    Update,
    seconds,
)
from swarmlab.control_plane.manager.rolemanager import LeaveRaft, RaftLeft, RoleManager
from swarmlab.framework.component import RETRY_TIMER, Propose, Proposed, Record, SetTimer, TimerFired
from swarmlab.framework.store import BecameLeader, Committed, ImmediateProposer, Store

MANAGER, WORKER = NodeRole.MANAGER, NodeRole.WORKER
NOW = Instant(1_000)


def a_node(name: str, role: NodeRole, desired: NodeRole) -> Node:
    return Node(id=NodeId(name), role=role, spec=NodeSpec(desired_role=desired))


class RoleHarness:
    """A role manager with a store and the members of a Raft group."""

    def __init__(self, *nodes: Node, members: tuple[str, ...] = (), founded: bool = True) -> None:
        self.members = {NodeId(name): ManagerStatus(raft_id=number) for number, name in enumerate(members, 1)}
        self.store = Store(ImmediateProposer(), lambda: NOW)
        self.component = RoleManager(lambda: self.members)
        if founded:
            self.put(Cluster(id="c", spec=ClusterSpec(annotations=Annotations(name="default"))))
        self.put(*nodes)

    def put(self, *objects: object) -> None:
        self.store.propose(Changes.atomic(*map(Create, objects)), lambda _: None)  # type: ignore[arg-type]

    def become_leader(self) -> list[object]:
        return list(self.component.step(BecameLeader(self.store.view), NOW))

    def set_desired_role(self, name: str, role: NodeRole) -> list[object]:
        """Change the desired role, as a user does."""
        node = self.node(name)
        return self.commit(Update(replace(node, spec=replace(node.spec, desired_role=role))))

    def commit(self, action: Update | Delete) -> list[object]:
        commits: list[Committed] = []
        watch = self.store.watch(None, commits.append)
        self.store.propose(Changes.atomic(action), lambda _: None)
        watch.cancel()
        [committed] = commits
        return list(self.component.step(committed, NOW))

    def node(self, name: str) -> Node:
        node = self.store.view.node(NodeId(name))
        assert node is not None
        return node

    def commit_proposal(self, effect: object) -> list[object]:
        """Commit the proposal, and pass the result to the component."""
        assert isinstance(effect, Propose), effect
        [[action]] = effect.changes.groups
        assert isinstance(action, Update)
        effects = self.commit(action)
        return [*effects, *self.component.step(Proposed(effect.tag, self.store.view.version), NOW)]

    def left(self, name: str, error: Exception | None = None) -> list[object]:
        if error is None:
            self.members.pop(NodeId(name), None)
        return list(self.component.step(RaftLeft(NodeId(name), error), NOW))


def role_changed(name: str, role: str) -> Record:
    return Record("role-changed", {"node": name, "role": role})


def test_a_promotion_gives_the_role_at_once() -> None:
    """The node joins the group once it has its certificate."""
    harness = RoleHarness(a_node("m", MANAGER, MANAGER), a_node("w", WORKER, WORKER), members=("m",))
    assert harness.become_leader() == []
    [effect] = harness.set_desired_role("w", MANAGER)
    assert effect == Propose(Changes.atomic(Update(replace(harness.node("w"), role=MANAGER))), "1")
    assert harness.commit_proposal(effect) == [role_changed("w", "manager")]
    assert harness.node("w").role is MANAGER


def test_a_demotion_waits_for_the_group() -> None:
    """The role changes after the membership, never before."""
    harness = RoleHarness(a_node("m1", MANAGER, MANAGER), a_node("m2", MANAGER, MANAGER), members=("m1", "m2"))
    harness.become_leader()
    assert harness.set_desired_role("m2", WORKER) == [LeaveRaft(NodeId("m2"), 2)]
    # Another change of the node does not start a second removal.
    assert (
        harness.commit(Update(replace(harness.node("m2"), status=replace(harness.node("m2").status, addr="x")))) == []
    )
    record, effect = harness.left("m2")
    assert record == Record("raft-left", {"node": "m2"})
    assert harness.commit_proposal(effect) == [role_changed("m2", "worker")]
    assert harness.node("m2").role is WORKER


def test_a_departure_that_is_refused_is_tried_again() -> None:
    """The quorum may prevent it, or the leader may have to transfer its leadership first."""
    harness = RoleHarness(a_node("m1", MANAGER, MANAGER), a_node("m2", MANAGER, WORKER), members=("m1", "m2"))
    assert harness.become_leader() == [LeaveRaft(NodeId("m2"), 2)]
    for error in (Precondition("no quorum"), NotLeader()):
        assert harness.left("m2", error) == [
            Record("raft-not-left", {"node": "m2", "error": str(error)}),
            SetTimer("again", Instant(NOW + seconds(5))),
        ]
        assert list(harness.component.step(TimerFired("again"), NOW)) == [LeaveRaft(NodeId("m2"), 2)]
    assert harness.node("m2").role is MANAGER
    # The removal ends if the user restores the role in time.
    harness.left("m2", Precondition("no quorum"))
    assert harness.set_desired_role("m2", MANAGER) == []
    assert list(harness.component.step(TimerFired("again"), NOW)) == []


def test_a_member_that_is_gone_already_is_demoted() -> None:
    """It may have been removed by another writer."""
    harness = RoleHarness(a_node("m1", MANAGER, MANAGER), a_node("m2", MANAGER, WORKER), members=("m1", "m2"))
    harness.become_leader()
    del harness.members[NodeId("m2")]
    record, effect = harness.left("m2", NotFound("gone"))
    assert record == Record("raft-left", {"node": "m2"})
    assert harness.commit_proposal(effect) == [role_changed("m2", "worker")]
    # A node that has not joined yet needs no removal.
    harness.put(a_node("m3", MANAGER, MANAGER))
    [effect] = harness.set_desired_role("m3", WORKER)
    assert harness.commit_proposal(effect) == [role_changed("m3", "worker")]


def test_members_without_a_node_are_evicted() -> None:
    """At the start of a term, and when a node is deleted; but not without a cluster object."""
    harness = RoleHarness(a_node("m1", MANAGER, MANAGER), members=("m1", "ghost"))
    assert harness.become_leader() == [LeaveRaft(NodeId("ghost"), 2)]
    assert harness.left("ghost") == [Record("raft-left", {"node": "ghost"})]
    harness = RoleHarness(a_node("m1", MANAGER, MANAGER), a_node("m2", MANAGER, MANAGER), members=("m1", "m2"))
    harness.become_leader()
    assert harness.commit(Delete(Node, "m2")) == [LeaveRaft(NodeId("m2"), 2)]
    assert RoleHarness(members=("m1",), founded=False).become_leader() == []


def test_one_proposal_at_a_time() -> None:
    """Role changes during a proposal follow after it. Rejected ones are proposed again."""
    harness = RoleHarness(a_node("a", WORKER, WORKER), a_node("b", WORKER, WORKER))
    harness.become_leader()
    [first] = harness.set_desired_role("a", MANAGER)
    assert harness.set_desired_role("b", MANAGER) == []
    assert isinstance(first, Propose)
    [second] = harness.component.step(Proposed(first.tag, 9, (RejectedGroup(0, OutOfSequence("late")),)), NOW)
    assert second == Propose(
        Changes(tuple((Update(replace(harness.node(name), role=MANAGER)),) for name in ("a", "b"))), "2"
    )
    failed = harness.component.step(Proposed("2", 0, (), Precondition("full")), NOW)
    assert [type(effect) for effect in failed] == [Record, SetTimer]
    [third] = harness.component.step(TimerFired(RETRY_TIMER), NOW)
    assert isinstance(third, Propose)


def test_a_new_term_starts_without_old_state() -> None:
    """Results of an earlier term are ignored."""
    harness = RoleHarness(a_node("m1", MANAGER, MANAGER), a_node("m2", MANAGER, WORKER), members=("m1", "m2"))
    assert harness.become_leader() == harness.become_leader() == [LeaveRaft(NodeId("m2"), 2)]
    assert harness.set_desired_role("m2", MANAGER) == []
    assert (
        list(harness.component.step(Committed(harness.store.view, (Change(ChangeKind.CREATED, Cluster(id="x")),)), NOW))
        == []
    )


def test_the_demotion_of_the_last_member_is_taken_back() -> None:
    """It was requested while another one was not committed yet, or before a recovery on this manager."""
    harness = RoleHarness(a_node("m1", MANAGER, WORKER), members=("m1",))
    [proposal] = harness.become_leader()
    harness.commit_proposal(proposal)
    assert (harness.node("m1").role, harness.node("m1").spec.desired_role) == (MANAGER, MANAGER)
