"""Entries that another manager proposed: a follower's store goes through the same versions."""

import pytest
from store_builders import EMPTY, HeldProposer, RecordingStore, a_task, contents, create, delete, update

from swarmlab.api import ProposalUnknown, StateError
from swarmlab.framework.store import Entry, ImmediateProposer


class EntryRecorder:
    """A proposer that commits at once and stores the entries."""

    max_entry_bytes = None

    def __init__(self):
        self.entries: list[Entry] = []

    def propose(self, entry, done):
        self.entries.append(entry)
        done(None)


@pytest.fixture
def leader():
    """A store after three commits, with its encoded entries."""
    proposer = EntryRecorder()
    recorder = RecordingStore(proposer)
    recorder.propose("a", create(a_task("t1")))
    recorder.propose("b", create(a_task("t2")))
    recorder.propose("c", delete(a_task("t1")))
    recorder.entries = [entry.data() for entry in proposer.entries]
    return recorder


def test_a_follower_delivers_the_same_commits(leader):
    follower = RecordingStore(HeldProposer())
    for data in leader.entries:
        follower.store.apply_entry(data)
    received = [(commit.view.version, commit.changes) for commit in follower.commits]
    assert received == [(commit.view.version, commit.changes) for commit in leader.commits]
    assert contents(follower.store.view) == contents(leader.store.view)
    # It can propose after that.
    follower.propose("d", update(follower.store.view.task("t2")))
    assert follower.store._proposer.waiting[0][0].version == 4


def test_entries_of_the_leader_are_part_of_the_history(leader):
    follower = RecordingStore(ImmediateProposer())
    for data in leader.entries:
        follower.store.apply_entry(data)
    received = []
    follower.store.watch(1, received.append)
    assert [committed.view.version for committed in received] == [2, 3]


def test_proposals_in_flight_end_as_unknown_before_the_commit(leader):
    proposer = HeldProposer()
    follower = RecordingStore(proposer)
    follower.propose("mine", create(a_task("t9")))
    follower.store.apply_entry(leader.entries[0])
    assert follower.events == [("mine", "ProposalUnknown"), ("commit", 1)]
    assert isinstance(follower.result("mine").error, ProposalUnknown)
    assert [task.id for task in follower.store.view.tasks()] == ["t1"]
    # A late answer of the proposer changes nothing.
    _, done = proposer.waiting.pop()
    done(ProposalUnknown("lost"))
    assert follower.store.view.version == 1


def test_an_entry_that_does_not_follow_changes_nothing(leader):
    follower = RecordingStore(ImmediateProposer())
    for data, words in ((leader.entries[1], "log entry 2 cannot follow version 0"), (b"\x93\x01", "damaged")):
        with pytest.raises(StateError, match=words):
            follower.store.apply_entry(data)
    assert follower.store.view is EMPTY
    assert follower.commits == []


def test_a_restored_snapshot_is_one_commit(leader):
    follower = RecordingStore(ImmediateProposer())
    follower.store.apply_entry(leader.entries[0])
    changes = follower.store.restore_snapshot(leader.store.view)
    assert [(change.kind.name, change.object.id) for change in changes] == [("REMOVED", "t1"), ("CREATED", "t2")]
    assert follower.store.view is leader.store.view
    assert follower.commits[-1].changes == changes
