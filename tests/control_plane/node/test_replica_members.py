"""Members of a Raft group: they join, move, lead in turn and leave, and count each other as reachable."""

import pytest
from replica_harness import ReplicaFixture, ReplicaGroup

from swarmlab.api import (
    ManagerStatus,
    NodeId,
    NotFound,
    NotLeader,
    Precondition,
    ProposalDropped,
    Reachability,
)


def test_members_join_once_and_leave_for_good() -> None:
    """A second request to join returns the same member. A removed node gets an error, and joins with a new id."""
    group = ReplicaGroup(3)
    leader = group.leader
    answers: list[object] = []
    known = group.seats[1].raft_id
    leader.replica.join(
        NodeId("m2"), "m2:2377", lambda joined, error: answers.append((joined.member.raft_id, error)), known
    )
    assert answers == [(known, None)]
    leaver = group.followers[0]
    ends: list[Exception | None] = []
    leader.replica.leave(leaver.raft_id, ends.append)
    group.run(5)
    assert ends == [None]
    assert leaver.replica.status().removed
    assert leaver.raft_id in leader.replica.roster.removed
    assert [member.node_id for member in leader.replica.members()] == sorted(
        (seat.replica.member.node_id for seat in group.seats if seat is not leaver),
        key=lambda node: leader.replica.roster.of_node(node).raft_id,  # type: ignore[union-attr]
    )
    leader.replica.leave(leaver.raft_id, ends.append)
    assert isinstance(ends[1], NotFound)
    again = group.join(leaver.replica.member.node_id)
    group.run(3)
    assert again.raft_id != leaver.raft_id
    leader.propose("a")
    group.run(1)
    assert again.tasks() == ["a"]


def test_a_new_member_has_time_to_respond_before_it_is_unreachable() -> None:
    group = ReplicaGroup(1)
    founder = group.leader
    founder.replica.join(NodeId("m2"), "m2:2377", lambda *_: None)
    group.until(lambda: "m2" in founder.replica.managers())
    assert founder.replica.managers()[NodeId("m2")].reachability is Reachability.UNKNOWN
    group.run(5)
    assert founder.replica.managers()[NodeId("m2")].reachability is Reachability.UNREACHABLE


def test_a_learner_without_any_entry_is_not_promoted() -> None:
    """Its vote would delay all commits until it has the snapshot.

    1. m2 joins, and answers heartbeats. 2. The snapshot for it takes long. 3. m1 is still the only voter.
    """
    group = ReplicaGroup(1)
    founder, on_its_way = group.leader, []
    group.mesh.send_snapshot = lambda message, image: on_its_way.append((message, image))
    learner = group.join("m2")
    group.run(5)
    assert on_its_way
    assert founder.replica.managers()[learner.name].reachability is Reachability.UNKNOWN
    assert not learner.replica.status().is_voter
    assert founder.replica.voters == (founder.raft_id,)
    founder.propose("a")
    group.until(lambda: "a" in founder.outcomes)
    assert founder.outcomes["a"].error is None
    del group.mesh.send_snapshot
    group.mesh.send_snapshot(*on_its_way.pop())
    group.until(lambda: len(founder.replica.voters) == 2)
    assert founder.replica.managers()[learner.name].reachability is Reachability.UNKNOWN, "the vote is not committed"
    group.until(lambda: learner.replica.status().is_voter)
    assert founder.replica.managers()[learner.name].reachability is Reachability.REACHABLE
    group.agree()


def test_a_member_moves_to_another_address() -> None:
    """A request to join with another address changes the address on all members."""
    group = ReplicaGroup(3)
    answers: list[object] = []
    moved = group.seats[1]
    group.mesh.detach(moved.raft_id)
    group.mesh.attach(moved.raft_id, moved.replica, "10.0.0.9:2377")
    group.leader.replica.join(
        NodeId("m2"), "10.0.0.9:2377", lambda joined, error: answers.append((joined.member.addr, error)), moved.raft_id
    )
    group.run(1)
    assert answers == [("10.0.0.9:2377", None)]
    for seat in group.seats:
        assert seat.replica.roster.of_node(NodeId("m2")).addr == "10.0.0.9:2377"  # type: ignore[union-attr]
        assert len(seat.replica.roster.members) == 3


def test_a_member_that_the_quorum_needs_cannot_leave() -> None:
    """The last member cannot leave either."""
    group = ReplicaGroup(3)
    leader = group.leader
    dead, alive = group.followers
    dead.crash()
    group.run(1.5)
    ends: list[Exception | None] = []
    leader.replica.leave(alive.raft_id, ends.append)
    [error] = ends
    assert isinstance(error, Precondition)
    assert str(error) == (
        f"member {alive.raft_id} cannot be removed from the raft group, this would result in a loss of quorum: "
        "1 of the other 2 managers answer, 2 are needed"
    )
    leader.replica.leave(dead.raft_id, ends.append)
    group.run(1)
    assert ends[1:] == [None]
    alone = ReplicaGroup(1)
    alone.leader.replica.leave(alone.seats[0].raft_id, ends.append)
    assert str(ends[2]) == "member 11 is the last manager of the swarm"


def test_the_lead_is_not_transferred_to_a_dead_member() -> None:
    """A dead member counts as reachable for an election timeout. The successor has to answer heartbeats."""
    group = ReplicaGroup()
    leader = group.leader
    living, dead = sorted(group.followers, key=lambda seat: seat.raft_id)
    dead.crash()
    # Four ticks without contact: more than a few heartbeats, less than an election timeout.
    group.run(0.4)
    assert leader.replica.managers()[dead.replica.member.node_id].reachability is Reachability.REACHABLE
    leader.replica.transfer()
    assert [event["to"] for event in leader.events("transfer")] == [living.raft_id]
    group.until(lambda: group.leading == [living])


def test_a_leader_transfers_the_lead_before_it_leaves() -> None:
    """Another member takes over without an election timeout, and removes it."""
    group = ReplicaGroup(3)
    old = group.leader
    ends: list[Exception | None] = []
    old.replica.leave(old.raft_id, ends.append)
    group.run(0.5)
    assert isinstance(ends[0], NotLeader)
    new = group.leader
    assert new is not old
    new.replica.leave(old.raft_id, ends.append)
    group.run(5)
    assert ends[1] is None
    assert old.replica.status().removed


def test_pending_proposals_are_committed_before_a_transfer() -> None:
    """The disk of the leader is slow, so its successor has the entry first. Later proposals are dropped meanwhile."""
    group = ReplicaGroup(2)
    old, [new] = group.leader, group.followers
    old.disk.stalled = True
    old.propose("pending")
    old.replica.transfer()
    old.propose("late")
    group.run(0.5)
    assert old.replica.is_handing_over
    old.disk.resume()
    group.until(lambda: group.leading == [new])
    assert old.outcomes["pending"].error is None
    assert isinstance(old.outcomes["late"].error, ProposalDropped)
    assert (new.tasks(), old.replica.is_handing_over) == (["pending"], False)


def test_only_a_leader_knows_who_is_reachable() -> None:
    """A follower has contact only with the leader."""
    group = ReplicaGroup(3)
    leader = group.leader
    dead, other = group.followers
    dead.crash()
    group.run(1.5)

    def seen(by: ReplicaFixture, of: ReplicaFixture) -> ManagerStatus:
        return by.replica.managers()[of.replica.member.node_id]

    assert seen(leader, leader) == ManagerStatus(
        raft_id=leader.raft_id,
        addr=f"{leader.replica.member.node_id}:2377",
        leader=True,
        reachability=Reachability.REACHABLE,
    )
    assert seen(leader, dead).reachability is Reachability.UNREACHABLE
    assert seen(leader, other).reachability is Reachability.REACHABLE
    assert seen(other, leader).reachability is Reachability.REACHABLE
    assert seen(other, dead).reachability is Reachability.UNKNOWN


@pytest.mark.parametrize("size", [3, 5])
def test_a_member_that_is_not_reached_is_unreachable_although_it_sends(size: int) -> None:
    """Its address may have changed: its vote requests arrive, but the leader's messages to it are lost."""
    group = ReplicaGroup(size)
    leader, lost = group.leader, group.followers[0]
    for other in group.seats:
        group.mesh.blocked.add((other.name, lost.name))
    for _ in range(20):
        group.run(0.5)
        status = leader.replica.managers()[lost.replica.member.node_id]
    assert status.reachability is Reachability.UNREACHABLE
    assert group.leader is leader
    assert lost.replica.count_reached() == (1, size)
    assert lost.replica.leader is None
    for other in group.seats:
        group.mesh.blocked.discard((other.name, lost.name))
    group.run(3)
    assert leader.replica.managers()[lost.replica.member.node_id].reachability is Reachability.REACHABLE
    assert leader.replica.count_reached() == (size, size)


@pytest.mark.search(1)
def test_the_return_of_an_isolated_follower_changes_no_leader(seed: int) -> None:
    """It has asked for votes all the time. The others have a leader, so its return starts no election."""
    group = ReplicaGroup(3, seed=seed)
    leader = group.leader
    term = leader.replica.status().term
    group.cut_off(group.followers[seed % 2])
    for number in range(30 + 7 * (seed % 8)):
        leader.propose(f"t{number}")
        group.run(0.1)
    group.mesh.blocked.clear()
    for _ in range(100):
        group.run(0.1)
        assert group.leading == [leader]
    assert [seat.replica.status().term for seat in group.seats] == [term] * 3
    group.agree()


def test_a_late_follower_changes_the_leader_only_while_another_is_isolated() -> None:
    """So a busy machine can cost the lead during a partition: the leader needs the one follower that is left."""
    for isolated, changes in ((False, False), (True, True)):
        group = ReplicaGroup(3)
        leader, (gone, late) = group.leader, group.followers
        if isolated:
            group.cut_off(gone)
        group.cut(leader, late)
        group.run(1.5)
        group.mesh.blocked.clear()
        assert ("resign" in leader.callbacks) is changes


def test_members_without_a_quorum_count_each_other() -> None:
    group = ReplicaGroup(5)
    for seat in (group.leader, *group.followers[:2]):
        seat.crash()
    for _ in range(10):
        group.run(1)
        if not group.leading:
            break
    group.run(5)
    assert [seat.replica.count_reached() for seat in group.seats if seat.up] == [(2, 5), (2, 5)]


@pytest.mark.parametrize("chosen", [0, 1])
def test_the_lead_goes_to_one_of_the_named_members(chosen: int) -> None:
    group = ReplicaGroup()
    successor = group.followers[chosen]
    group.leader.replica.transfer([successor.replica.member.node_id, NodeId("gone")])
    group.run(0.5)
    assert group.leading == [successor]


def test_the_lead_stays_if_no_named_member_exists() -> None:
    group = ReplicaGroup()
    leader = group.leader
    leader.replica.transfer([NodeId("gone")])
    group.run(0.5)
    assert (group.leading, leader.events("transfer")) == ([leader], [])
