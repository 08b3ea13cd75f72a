"""Commit subscriptions: new and past commits, the bounded history, and restores."""

import pytest
from store_builders import (
    EMPTY,
    HeldProposer,
    RecordingStore,
    a_service,
    a_task,
    a_view,
    contents,
    create,
    delete,
    replace,
    update,
)

from swarmlab.api import Change, ChangeKind, Changes, Create, OutOfSequence
from swarmlab.framework.store import ImmediateProposer, diff_snapshots
from swarmlab.framework.store.store import COMMIT_WEIGHT


def after_commits(count, **options):
    recorder = RecordingStore(ImmediateProposer(), **options)
    for number in range(1, count + 1):
        recorder.propose(f"p{number}", create(a_task(f"t{number:03}")))
    return recorder


def versions(store, since):
    received = []
    store.watch(since, lambda event: received.append(event.view.version)).cancel()
    return received


def test_a_subscription_receives_new_commits():
    recorder = after_commits(2)
    received = []
    watch = recorder.store.watch(None, received.append)
    assert received == []
    recorder.propose("a", create(a_task("a")))
    assert received == recorder.commits[-1:]
    watch.cancel()
    recorder.propose("b", create(a_task("b")))
    assert len(received) == 1


def test_past_commits_are_delivered_before_new_ones():
    recorder = after_commits(3)
    received = []
    recorder.store.watch(1, received.append)
    recorder.propose("a", create(a_task("a")))
    assert received == recorder.commits[1:]
    assert [event.view.version for event in received] == [2, 3, 4]
    assert [event.changes[0].object.id for event in received] == ["t002", "t003", "a"]


def test_a_subscription_since_the_current_version_has_no_past_commits():
    assert versions(after_commits(3).store, 3) == []
    assert versions(after_commits(3).store, 0) == [1, 2, 3]


def test_a_subscription_since_a_future_version_is_an_error():
    with pytest.raises(OutOfSequence, match="from version 4: the store is at 3"):
        versions(after_commits(3).store, 4)


def test_the_history_is_bounded():
    store = after_commits(10, history=3 * COMMIT_WEIGHT).store
    assert versions(store, 7) == [8, 9, 10]
    with pytest.raises(OutOfSequence, match="from version 6: the history begins after 7"):
        versions(store, 6)


def test_a_large_commit_replaces_many_small_ones():
    recorder = after_commits(3, history=3 * COMMIT_WEIGHT)
    recorder.propose("large", create(*(a_task(f"x{number}") for number in range(2 * COMMIT_WEIGHT))))
    assert versions(recorder.store, 2) == [3, 4]
    # The last commit stays, whatever its size.
    recorder.propose("huge", create(*(a_task(f"y{number}") for number in range(5 * COMMIT_WEIGHT))))
    assert versions(recorder.store, 4) == [5]
    with pytest.raises(OutOfSequence):
        versions(recorder.store, 3)


def test_without_a_history_past_commits_are_an_error():
    store = after_commits(3, history=0).store
    assert versions(store, 3) == []
    with pytest.raises(OutOfSequence):
        versions(store, 2)


def test_the_history_begins_with_the_first_snapshot():
    store = RecordingStore(ImmediateProposer(), a_view(a_task("t1"))).store
    assert versions(store, 1) == []
    with pytest.raises(OutOfSequence, match="begins after 1"):
        versions(store, 0)


def test_commits_caused_during_past_ones_are_delivered_after_them():
    recorder = after_commits(3)
    received = []

    def deliver(event):
        if event.view.version == 2:
            recorder.propose("from within", create(a_task("new")))
        received.append(event.view.version)

    recorder.store.watch(0, deliver)
    assert received == [1, 2, 3, 4]
    assert recorder.result("from within").version == 4


def test_a_subscription_of_a_callback_receives_each_commit_once():
    """Versions 3 and 4 are committed while version 2 is delivered, and wait for their delivery."""
    recorder = after_commits(1)
    received = []

    def deliver(event):
        if event.view.version == 2:
            recorder.propose("three", create(a_task("three")))
            recorder.propose("four", create(a_task("four")))
            recorder.store.watch(1, lambda again: received.append(again.view.version))

    recorder.store.watch(None, deliver)
    recorder.propose("two", create(a_task("two")))
    assert received == [2, 3, 4]
    recorder.propose("five", create(a_task("five")))
    assert received == [2, 3, 4, 5]


def test_a_subscription_can_be_cancelled_during_a_delivery():
    recorder = after_commits(1)
    received = []
    watches = []
    recorder.store.watch(None, lambda _: watches[0].cancel())
    watches.append(recorder.store.watch(None, received.append))
    recorder.propose("a", create(a_task("a")))
    assert received == []


def test_a_callback_that_fails_for_a_past_commit_ends_the_subscription():
    recorder = after_commits(3)
    received = []

    def deliver(event):
        received.append(event.view.version)
        raise StopIteration

    with pytest.raises(StopIteration):
        recorder.store.watch(0, deliver)
    recorder.propose("a", create(a_task("a")))
    assert received == [1]


def test_a_restore_is_delivered_as_one_commit():
    recorder = RecordingStore(ImmediateProposer(), a_view(a_service("s1"), a_task("t1"), a_task("t2"), a_task("t3")))
    saved = recorder.store.view
    view = recorder.store.view
    t1 = view.task("t1")
    recorder.propose("a", [*update(replace(t1, slot=1)), *delete(a_task("t2")), *create(a_task("t4"))])
    later = recorder.store.view
    received = []
    recorder.store.watch(None, received.append)
    changes = recorder.store.restore_snapshot(saved)
    assert changes == (
        Change(ChangeKind.UPDATED, t1, later.task("t1")),
        Change(ChangeKind.CREATED, view.task("t2")),
        Change(ChangeKind.REMOVED, later.task("t4")),
    )
    assert [event.changes for event in received] == [changes]
    assert received[0].view is recorder.store.view
    assert received == recorder.commits[-1:]
    assert contents(recorder.store.view) == contents(view)
    assert recorder.store.view.version == 1
    # Versions and times are as saved, and the store goes on from there.
    recorder.propose("b", update(replace(t1, slot=2)))
    assert recorder.result("b").version == 2
    assert [event.view.version for event in received] == [1, 2]


def test_the_history_restarts_with_a_restore():
    recorder = after_commits(3)
    recorder.store.restore_snapshot(a_view(a_task("other")))
    assert versions(recorder.store, 1) == []
    with pytest.raises(OutOfSequence):
        versions(recorder.store, 0)
    recorder.propose("a", create(a_task("a")))
    assert versions(recorder.store, 1) == [2]


def test_a_restore_ends_proposals_in_flight():
    proposer = HeldProposer()
    recorder = RecordingStore(proposer)
    recorder.propose("a", create(a_task("a")))
    recorder.propose("b", create(a_task("b")))
    recorder.store.restore_snapshot(a_view(a_task("other")))
    assert recorder.events == [("a", "ProposalUnknown"), ("b", "ProposalUnknown"), ("commit", 1)]
    proposer.waiting.clear()
    recorder.propose("c", create(a_task("a")))
    proposer.commit()
    assert [task.id for task in recorder.store.view.tasks()] == ["a", "other"]


def test_difference_of_equal_snapshots():
    view = a_view(a_task("t1"), a_service("s1"))
    assert diff_snapshots(view, view) == ()
    assert diff_snapshots(view, a_view(a_service("s1"), a_task("t1"))) == ()
    assert [change.kind for change in diff_snapshots(EMPTY, view)] == [ChangeKind.CREATED, ChangeKind.CREATED]


def test_a_commit_clears_the_caches_of_the_snapshot_before():
    recorder = after_commits(5)
    old = recorder.store.view
    rows = old.tasks()
    recorder.store.propose(Changes.atomic(Create(a_service("s1"))), lambda _: None)
    assert recorder.store.view.tasks() is rows  # shared: services changed, tasks did not
    recorder.propose("b", create(a_task("a")))
    assert old.tasks() == rows
    assert old.tasks() is not rows
