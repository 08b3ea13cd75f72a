"""After the loss of their leader, members elect another within the two election timeouts that commands wait."""

import random

import pytest
from raft_cluster import RaftTestCluster

from swarmlab.control_plane.raft import RaftId

ELECTION_TICKS = 10
#: A tick has this many steps, and a message takes one.
STEPS = 10
LEADER, TWO, THREE, FOUR, FIVE = map(RaftId, range(1, 6))


def deliver_step(cluster: RaftTestCluster) -> None:
    """Deliver the messages in flight, but not their answers."""
    for _ in range(len(cluster.in_flight)):
        cluster.deliver(0)


def deliver_all(cluster: RaftTestCluster) -> None:
    while cluster.in_flight:
        cluster.deliver(0)


def lose_leader(seed: int, behind: RaftId | None, members: int = 3) -> RaftTestCluster:
    """Return a cluster whose leader has just crashed. The member `behind` lacks the last entry."""
    cluster = RaftTestCluster(seed)
    cluster.bootstrap(members, election_ticks=ELECTION_TICKS)
    leader = cluster.members[LEADER]
    leader.raft.campaign()
    cluster.settle(leader)
    deliver_all(cluster)
    if behind:
        cluster.cut.add((LEADER, behind))
    leader.raft.propose(b"last")
    cluster.settle(leader)
    deliver_all(cluster)
    cluster.crash(leader, keep=True)
    return cluster


def tick(cluster: RaftTestCluster, raft_id: RaftId) -> None:
    cluster.members[raft_id].raft.tick()
    cluster.settle(cluster.members[raft_id])


def campaign(cluster: RaftTestCluster, raft_id: RaftId) -> None:
    cluster.members[raft_id].raft.campaign()
    cluster.settle(cluster.members[raft_id])


def leaders_with_terms(cluster: RaftTestCluster) -> list[tuple[RaftId, int]]:
    return [(member.raft_id, member.raft.term) for member in cluster.leaders()]


@pytest.mark.parametrize(("behind", "winner"), [(None, TWO), (TWO, THREE), (THREE, TWO)])
def test_members_that_campaign_at_once_do_not_split_the_vote(behind, winner):
    cluster = lose_leader(0, behind)
    campaign(cluster, TWO)
    campaign(cluster, THREE)
    deliver_all(cluster)
    assert leaders_with_terms(cluster) == [(winner, 3)]


@pytest.mark.parametrize(("behind", "early", "late"), [(None, TWO, THREE), (TWO, THREE, TWO), (THREE, TWO, THREE)])
def test_a_member_that_asked_too_early_asks_again_when_the_other_campaigns(behind, early, late):
    cluster = lose_leader(0, behind)
    campaign(cluster, early)
    deliver_all(cluster)
    assert leaders_with_terms(cluster) == []  # The other one still has a recent leader.
    campaign(cluster, late)
    deliver_all(cluster)
    assert [term for _, term in leaders_with_terms(cluster)] == [3]


def test_it_asks_all_voters_again():
    cluster = lose_leader(0, None, members=5)
    cluster.crash(cluster.members[FIVE], keep=True)
    campaign(cluster, TWO)
    deliver_all(cluster)
    for _ in range(ELECTION_TICKS):
        tick(cluster, FOUR)
    assert cluster.in_flight == []  # Member 4 now answers, but does not campaign yet.
    campaign(cluster, THREE)
    deliver_all(cluster)
    assert leaders_with_terms(cluster) == [(TWO, 3)]


def test_the_only_member_that_reaches_a_majority_withdraws_only_once():
    cluster = lose_leader(0, None, members=5)
    cluster.crash(cluster.members[FIVE], keep=True)
    cluster.cut |= {(TWO, THREE), (THREE, TWO)}
    for raft_id in (TWO, THREE, FOUR):
        campaign(cluster, raft_id)
        deliver_all(cluster)
    assert leaders_with_terms(cluster) == []
    campaign(cluster, FOUR)
    deliver_all(cluster)
    assert leaders_with_terms(cluster) == [(FOUR, 3)]


@pytest.mark.search(10)
def test_the_first_election_has_a_winner(seed):
    rng = random.Random(seed)
    for _ in range(20):
        cluster = lose_leader(rng.getrandbits(32), rng.choice((None, TWO, THREE)))
        phases = {raft_id: rng.randrange(STEPS) for raft_id in (TWO, THREE)}
        for step in range(2 * ELECTION_TICKS * STEPS):
            deliver_step(cluster)
            for raft_id, phase in phases.items():
                if step % STEPS == phase:
                    tick(cluster, raft_id)
        assert [term for _, term in leaders_with_terms(cluster)] == [3]
