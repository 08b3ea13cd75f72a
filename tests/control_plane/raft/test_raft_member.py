"""A single member: its responses and the order of its work."""

import random

import pytest
from raft_cluster import RaftTestCluster, bootstrap_state

from swarmlab.api import InvalidSpec
from swarmlab.control_plane.raft import (
    ConfigChange,
    ConfigChangeKind,
    ConfState,
    HardState,
    InitialState,
    LogEntry,
    MemberConfig,
    Message,
    MessageKind,
    Raft,
    RaftId,
    Ready,
    Role,
    SnapshotMeta,
)
from swarmlab.control_plane.raft.quorum import VoteResult, count_votes, majority_size, majority_value

ONE, TWO, THREE = RaftId(1), RaftId(2), RaftId(3)
VOTERS = ConfState(voters=(ONE, TWO, THREE))


def a_member(stored: InitialState, raft_id: RaftId = ONE, **settings: int) -> Raft:
    return Raft(MemberConfig(raft_id=raft_id, **settings), stored, random.Random(1))


def a_log(*terms: int) -> InitialState:
    entries = tuple(LogEntry(index, term) for index, term in enumerate(terms, 1))
    return InitialState(hard_state=HardState(term=terms[-1]), snapshot=SnapshotMeta(members=VOTERS), entries=entries)


def run_ready(raft: Raft) -> list[Ready]:
    """Execute all work of a member and return it."""
    readies = []
    while (ready := raft.ready()) is not None:
        raft.advance(ready)
        readies.append(ready)
    return readies


def test_a_follower_commits_only_entries_that_match() -> None:
    """The leader has committed 4, but entry 3 here may differ from its entry 3. Raft figure 2, AppendEntries 5."""
    raft = a_member(a_log(1, 1, 2))
    raft.step(Message(kind=MessageKind.APPEND, to=ONE, sender=TWO, term=3, index=2, log_term=1, commit=4))

    assert run_ready(raft) == [
        Ready(
            hard_state=HardState(term=3, commit=2),
            committed=(LogEntry(1, 1), LogEntry(2, 1)),
            messages=(Message(kind=MessageKind.APPEND_ANSWER, to=TWO, sender=ONE, term=3, index=2),),
            leader=TWO,
            term=3,
        )
    ]


def test_a_new_commit_index_alone_is_not_written() -> None:
    """It is written with the next entries. After a restart the leader sends it again."""
    raft = a_member(a_log(1, 1))
    heartbeat = Message(kind=MessageKind.HEARTBEAT, to=ONE, sender=TWO, term=1, commit=2)
    raft.step(heartbeat)
    first = run_ready(raft)
    entry = LogEntry(3, 1, data=b"a")
    raft.step(
        Message(kind=MessageKind.APPEND, to=ONE, sender=TWO, term=1, index=2, log_term=1, entries=(entry,), commit=2)
    )
    second = run_ready(raft)

    assert [(ready.hard_state, ready.entries) for ready in first] == [(None, ())]
    assert [(ready.hard_state, ready.entries) for ready in second] == [(HardState(term=1, commit=2), (entry,))]


def test_a_message_for_another_member_is_ignored() -> None:
    """A new member may have the address of an old one."""
    raft = a_member(a_log(1))
    raft.step(Message(kind=MessageKind.VOTE, to=TWO, sender=THREE, term=9, index=9, log_term=9))

    assert (raft.term, run_ready(raft)) == (1, [])


def test_only_one_ready_may_be_pending() -> None:
    """`ready` needs `advance` first, and `advance` needs the latest `Ready`."""
    raft = a_member(bootstrap_state([ConfigChange(ConfigChangeKind.ADD_VOTER, ONE)]))
    ready = raft.ready()
    assert ready is not None
    with pytest.raises(AssertionError, match="before advance"):
        raft.ready()
    raft.advance(ready)
    with pytest.raises(AssertionError, match="another Ready"):
        raft.advance(ready)


def test_a_candidates_own_vote_counts_once_it_is_durable() -> None:
    """Otherwise it could vote twice after a restart. An older write does not make the vote durable."""
    raft = a_member(bootstrap_state([ConfigChange(ConfigChangeKind.ADD_VOTER, ONE)]))
    older = raft.ready()
    assert older is not None
    raft.tick()
    raft.advance(older)
    assert raft.role == Role.CANDIDATE
    vote = raft.ready()
    assert vote is not None
    assert (vote.hard_state, vote.role) == (HardState(term=2, vote=ONE, commit=1), Role.CANDIDATE)
    raft.advance(vote)
    assert raft.role == Role.LEADER


def test_an_entry_that_is_replaced_during_its_write_is_written_again() -> None:
    """Only the replaced entry is written again, not the one that is still part of the log."""
    raft = a_member(a_log(1))

    def append(term: int, sender: RaftId, *terms: int) -> Message:
        entries = tuple(LogEntry(index, entry) for index, entry in enumerate(terms, 2))
        return Message(kind=MessageKind.APPEND, to=ONE, sender=sender, term=term, index=1, log_term=1, entries=entries)

    raft.step(append(2, TWO, 2, 2))
    ready = raft.ready()
    assert ready is not None
    raft.step(append(3, THREE, 2, 3))
    raft.advance(ready)

    assert ready.entries == (LogEntry(2, 2), LogEntry(3, 2))
    assert [(each.hard_state, each.entries) for each in run_ready(raft)] == [(HardState(term=3), (LogEntry(3, 3),))]


def test_a_batch_is_one_message_per_follower() -> None:
    """Proposals between two calls of `ready` share one message, one response and one new commit index."""
    cluster = RaftTestCluster()
    cluster.bootstrap(3)
    leader = cluster.members[ONE]
    raft = leader.raft
    assert raft is not None
    raft.campaign()
    cluster.settle(leader)
    while cluster.in_flight:
        cluster.deliver(0)
    for number in range(64):
        raft.propose(b"%d" % number)
    cluster.settle(leader)
    sent = 0
    while cluster.in_flight:
        cluster.deliver(0)
        sent += 1

    assert raft.role == Role.LEADER
    assert [member.applied for member in cluster.members.values()] == [68, 68, 68]
    # For each of two followers: entries, response, commit index, response.
    assert sent == 8


def test_compaction_keeps_entries_for_slow_followers() -> None:
    """They stay in memory, but `log_size` counts only entries after the snapshot."""
    raft = a_member(bootstrap_state([ConfigChange(ConfigChangeKind.ADD_VOTER, ONE)]), slow_entries=3)
    raft.tick()
    run_ready(raft)
    for number in range(10):
        raft.propose(b"%d" % number)
    run_ready(raft)
    meta = raft.snapshot_at(raft.log.applied - 2)
    raft.compact(meta)

    assert meta == SnapshotMeta(index=10, term=2, members=ConfState(voters=(ONE,)))
    assert (raft.log.snapshot, raft.log.last, raft.log_size) == (meta, 12, 2)
    older = SnapshotMeta(index=9, term=2, members=meta.members)
    raft.compact(older)
    assert raft.log.snapshot == meta


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"raft_id": 0}, "raft_id is 0, want 1 or more"),
        ({"raft_id": 1, "heartbeat_ticks": 10}, "heartbeat_ticks is 10 and election_ticks 10, want"),
        ({"raft_id": 1, "heartbeat_ticks": 0}, "heartbeat_ticks is 0 and election_ticks 10, want"),
        ({"raft_id": 1, "max_inflight": 0}, "max_inflight is 0, want 1 or more"),
        ({"raft_id": 1, "slow_entries": -1}, "slow_entries is -1, want 0 or more"),
    ],
)
def test_settings_out_of_range_are_an_error(settings: dict[str, int], message: str) -> None:
    """The error names the setting, its value and the range."""
    with pytest.raises(InvalidSpec, match=message):
        MemberConfig(**settings)  # type: ignore[arg-type]


def test_majorities() -> None:
    """A majority is more than half of the voters. Non-voters do not count, and an empty group has no majority."""
    voters = (ONE, TWO, THREE, RaftId(4))
    have = {ONE: 5, TWO: 3, THREE: 9, RaftId(4): 1}

    assert [majority_size(voters[:count]) for count in range(5)] == [1, 1, 2, 2, 3]
    assert [majority_value(voters[:count], have.__getitem__) for count in range(5)] == [0, 5, 3, 5, 3]
    assert count_votes(voters, {ONE: True, TWO: True, RaftId(9): True}) == VoteResult.OPEN
    assert count_votes(voters, {ONE: True, TWO: True, THREE: True}) == VoteResult.WON
    assert count_votes(voters, {ONE: True, TWO: False, THREE: False}) == VoteResult.LOST
    assert count_votes((), {ONE: True}) == VoteResult.LOST


def test_a_pre_candidate_asks_again_only_those_that_have_not_answered() -> None:
    raft = a_member(a_log(1, 2))
    raft.campaign()
    raft.step(Message(kind=MessageKind.PRE_VOTE_ANSWER, to=ONE, sender=THREE, term=2, reject=True))
    run_ready(raft)
    raft.step(Message(kind=MessageKind.PRE_VOTE, to=ONE, sender=TWO, term=3, index=2, log_term=2))

    [ready] = run_ready(raft)
    assert [message.to for message in ready.messages if message.kind == MessageKind.PRE_VOTE] == [TWO]


@pytest.mark.parametrize(("term", "role"), [(2, Role.PRE_CANDIDATE), (3, Role.FOLLOWER)])
def test_a_pre_candidate_withdraws_only_for_a_rival_that_plans_a_later_term(term: int, role: Role) -> None:
    """The election of the present term has already failed."""
    raft = a_member(a_log(1, 2), TWO)
    raft.campaign()
    raft.step(Message(kind=MessageKind.PRE_VOTE, to=TWO, sender=ONE, term=term, index=2, log_term=2))

    assert raft.role == role
