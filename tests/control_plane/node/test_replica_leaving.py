"""Members that are removed while another change of them is pending."""

from replica_harness import ReplicaGroup

from swarmlab.api import NodeId


def test_a_learner_that_leaves_is_given_no_vote() -> None:
    """Its promotion is queued behind its removal. It would add a voter that never votes."""
    group = ReplicaGroup(3)
    leader = group.leader
    voters = leader.replica.voters
    learner = group.join("m4")
    for follower in group.followers:
        follower.disk.stalled = follower is not learner
    ends: list[Exception | None] = []
    # The removal waits for this proposal, and the promotion for both.
    leader.replica.join(NodeId("m5"), "m5:2377", lambda _, error: ends.append(error))
    leader.replica.leave(learner.raft_id, ends.append)
    group.run(0.5)
    assert ends == []
    for seat in group.seats:
        seat.disk.resume()
    group.until(lambda: len(ends) == 2)
    group.run(3)
    assert ends == [None, None]
    assert leader.replica.voters == voters
    [refused] = leader.events("not-promoted")
    assert refused == {"raft_id": learner.raft_id, "error": f"member {learner.raft_id} is no learner any more"}


def test_an_isolated_learner_learns_of_its_removal() -> None:
    """It requests no votes, and the members send it nothing. So it sends a message from time to time."""
    group = ReplicaGroup(3)
    learner = group.join("m4")
    group.cut_off(learner)
    ends: list[Exception | None] = []
    group.leader.replica.leave(learner.raft_id, ends.append)
    group.until(lambda: bool(ends))
    assert ends == [None]
    group.run(3)
    group.mesh.blocked.clear()
    group.run(5)
    assert learner.replica.status().removed
