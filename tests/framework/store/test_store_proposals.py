"""Proposals: order, failures, size limits and the end of the store."""

import pytest
from store_builders import (
    EMPTY,
    NOW,
    HeldProposer,
    RecordingStore,
    a_service,
    a_task,
    a_view,
    contents,
    create,
    delete,
    named,
    replace,
    update,
)

from swarmlab.api import (
    Changes,
    Config,
    ConfigSpec,
    Create,
    NotLeader,
    OutOfSequence,
    ProposalDropped,
    ProposalUnknown,
    Service,
    Task,
    TaskAssignments,
    TaskStatus,
    TooLarge,
    Update,
    Version,
)
from swarmlab.framework.store import ImmediateProposer, ProposalResult, Snapshot, Store


def test_a_commit_is_delivered_before_the_result():
    recorder = RecordingStore(ImmediateProposer())
    recorder.propose("a", create(a_task("t1")))
    recorder.propose("b", create(a_task("t2")))
    assert recorder.events == [("commit", 1), ("a", 1), ("commit", 2), ("b", 2)]
    assert [task.id for task in recorder.store.view.tasks()] == ["t1", "t2"]
    assert [(change.object.id, change.old) for change in recorder.commits[1].changes] == [("t2", None)]
    assert recorder.commits[1].view is recorder.store.view


def test_the_result_lists_rejected_groups():
    recorder = RecordingStore(ImmediateProposer(), a_view(a_task("t1")))
    recorder.propose("a", [*create(a_task("t1")), *create(a_task("t2"))])
    result = recorder.result("a")
    assert (result.version, result.error, [refused.group for refused in result.refused]) == (2, None, [0])


@pytest.mark.parametrize("groups", [[], [[]], create(a_task("t1"))], ids=["nothing", "an empty group", "all refused"])
def test_a_proposal_without_changes_commits_nothing(groups):
    recorder = RecordingStore(ImmediateProposer(), a_view(a_task("t1")))
    recorder.propose("a", groups)
    assert recorder.events == [("a", 1)]
    assert recorder.commits == []


def test_several_proposals_are_in_flight():
    proposer = HeldProposer()
    recorder = RecordingStore(proposer)
    recorder.propose("a", create(a_task("t1")))
    recorder.propose("b", update(a_task("t1", slot=2)))  # rejected: it carries version 0
    recorder.propose("c", create(a_task("t2")))
    assert recorder.store.view.version == 0
    assert [entry.version for entry, _ in proposer.waiting] == [1, 2]
    # "b" was checked against entries that are not committed yet, so it waits for them.
    assert recorder.events == []
    proposer.commit()
    assert recorder.events == [("commit", 1), ("a", 1), ("b", 1)]
    assert isinstance(recorder.result("b").refused[0].error, OutOfSequence)
    proposer.commit()
    assert recorder.events[3:] == [("commit", 2), ("c", 2)]


def test_a_proposal_is_checked_against_those_in_flight():
    proposer = HeldProposer()
    recorder = RecordingStore(proposer)
    recorder.propose("a", create(a_service("s1", "web")))
    recorder.propose("b", create(a_service("s2", "web")))
    recorder.propose(
        "c", [[Update(replace(named(Service, "s1", "shop"), meta=proposer.waiting[0][0].changes[0].object.meta))]]
    )
    proposer.commit(2)
    assert len(recorder.result("b").refused) == 1
    assert recorder.result("c") == ProposalResult(version=2)
    assert recorder.store.view.by_name(Service, "shop").meta.version == Version(2)


@pytest.mark.parametrize(
    "error", [ProposalDropped("no"), NotLeader("m2"), TooLarge("no")], ids=lambda error: type(error).__name__
)
def test_a_definite_failure_drops_all_later_proposals(error):
    proposer = HeldProposer()
    recorder = RecordingStore(proposer)
    for name in "abcd":
        recorder.propose(name, create(a_task(name)))
    recorder.propose("e", create(a_task("a")))
    proposer.commit()
    proposer.fail(error)
    assert recorder.events[2:] == [
        ("b", type(error).__name__),
        ("c", "ProposalDropped"),
        ("d", "ProposalDropped"),
        ("e", "ProposalDropped"),
    ]
    assert recorder.result("b").error is error
    assert [task.id for task in recorder.store.view.tasks()] == ["a"]
    # The head is the committed view again, so the changes can be proposed again.
    recorder.propose("b again", create(a_task("b")))
    assert proposer.waiting[0][0].version == 2
    proposer.commit()
    assert recorder.result("b again") == ProposalResult(version=2)


def test_a_failure_does_not_affect_earlier_proposals():
    proposer = HeldProposer()
    recorder = RecordingStore(proposer)
    for name in "abc":
        recorder.propose(name, create(a_task(name)))
    proposer.fail(TooLarge("no"), place=1)
    assert recorder.events == [("b", "TooLarge"), ("c", "ProposalDropped")]
    recorder.propose("d", create(a_task("b")))
    proposer.commit(2)
    assert [task.id for task in recorder.store.view.tasks()] == ["a", "b"]
    assert proposer.committed == [1, 2]


@pytest.mark.parametrize("error", [ProposalUnknown("lost"), OSError("disk")], ids=lambda error: type(error).__name__)
def test_an_indefinite_failure_is_proposal_unknown(error):
    proposer = HeldProposer()
    recorder = RecordingStore(proposer)
    recorder.propose("a", create(a_task("a")))
    recorder.propose("b", create(a_task("b")))
    proposer.fail(error)
    assert recorder.events == [("a", "ProposalUnknown"), ("b", "ProposalUnknown")]
    actual = recorder.result("a").error
    assert actual is error or actual.__cause__ is error
    assert recorder.store.view is EMPTY


def test_a_commit_after_a_failed_entry_is_an_assertion_error():
    proposer = HeldProposer()
    recorder = RecordingStore(proposer)
    recorder.propose("a", create(a_task("a")))
    recorder.propose("b", create(a_task("b")))
    (_, first), (_, second) = proposer.waiting
    first(ProposalDropped("no"))
    with pytest.raises(AssertionError, match="after one before it had failed"):
        second(None)


def test_a_commit_out_of_order_is_an_assertion_error():
    proposer = HeldProposer()
    recorder = RecordingStore(proposer)
    recorder.propose("a", create(a_task("a")))
    recorder.propose("b", create(a_task("b")))
    with pytest.raises(AssertionError, match="before an earlier one"):
        proposer.waiting[1][1](None)


def test_a_failed_proposal_is_not_delivered():
    proposer = HeldProposer()
    recorder = RecordingStore(proposer)
    received = []
    recorder.store.watch(None, received.append)
    recorder.propose("a", create(a_task("a")))
    proposer.fail(ProposalDropped("no"))
    assert received == recorder.commits == []


def test_commits_caused_by_a_callback_are_delivered_after_it():
    events = []

    def committed(event):
        events.append(("begin", event.view.version))
        if event.view.version < 3:
            store.propose(
                Changes.atomic(Create(a_task(f"t{event.view.version}"))),
                lambda result: events.append(("done", result.version)),
            )
        events.append(("end", event.view.version))

    store = Store(ImmediateProposer(), lambda: 0, on_commit=committed)
    received = []
    store.watch(None, lambda event: received.append(event.view.version))
    store.propose(Changes.atomic(Create(a_task("first"))), lambda result: events.append(("done", result.version)))
    assert events == [
        ("begin", 1),
        ("end", 1),
        ("done", 1),
        ("begin", 2),
        ("end", 2),
        ("done", 2),
        ("begin", 3),
        ("end", 3),
        ("done", 3),
    ]
    assert received == [1, 2, 3]


def test_a_callback_that_raises_does_not_stop_the_store():
    def failing(result):
        raise ZeroDivisionError

    store = Store(ImmediateProposer(), lambda: 0)
    received = []
    store.watch(None, lambda event: received.append(event.view.version))
    with pytest.raises(ZeroDivisionError):
        store.propose(Changes.atomic(Create(a_task("t1"))), failing)
    store.propose(Changes.atomic(Create(a_task("t2"))), lambda result: received.append(result))
    assert received == [1, 2, ProposalResult(version=2)]


def test_a_closed_store_commits_nothing():
    proposer = HeldProposer()
    recorder = RecordingStore(proposer)
    recorder.propose("a", create(a_task("a")))
    recorder.propose("b", [])
    recorder.store.close()
    assert recorder.events == [("a", "ProposalUnknown"), ("b", "ProposalUnknown")]
    proposer.commit()
    assert recorder.store.view is EMPTY
    assert recorder.commits == []
    recorder.propose("c", create(a_task("c")))
    assert recorder.events[2:] == [("c", "ProposalDropped")]
    assert proposer.waiting == []
    recorder.store.close()


class LimitedProposer(ImmediateProposer):
    def __init__(self, limit):
        self.max_entry_bytes = limit
        self.sizes = []
        self.versions = []

    def propose(self, entry, done):
        self.sizes.append(entry.size())
        self.versions.append(entry.version)
        super().propose(entry, done)


def a_config(key, size):
    return Config(id=key, spec=ConfigSpec(annotations=named(Config, key, key).spec.annotations, data=b"x" * size))


def test_a_proposal_within_the_limit_is_one_version():
    proposer = LimitedProposer(20_000)
    recorder = RecordingStore(proposer)
    recorder.propose("a", create(*(a_config(f"c{number}", 1_000) for number in range(10))))
    assert proposer.versions == [1]
    assert recorder.events == [("commit", 1), ("a", 1)]


def test_a_proposal_over_the_limit_is_split_between_groups():
    proposer = LimitedProposer(5_000)
    recorder = RecordingStore(proposer)
    groups = create(*(a_config(f"c{number}", 1_000) for number in range(10)))
    groups.insert(3, [*create(a_config("d1", 1_500))[0], *create(a_config("d2", 1_500))[0]])
    recorder.propose("a", groups)
    assert recorder.events == [("commit", 1), ("commit", 2), ("commit", 3), ("commit", 4), ("a", 4)]
    assert all(size <= 5_000 for size in proposer.sizes)
    view = recorder.store.view
    assert view.count(Config) == 12
    assert view.config("d1").meta == view.config("d2").meta
    assert view.config("c0").meta.version == Version(1)
    assert view.config("c9").meta.version == Version(4)


def test_assignments_over_the_limit_are_split_between_tasks():
    proposer = LimitedProposer(2_000)
    store = Store(proposer, lambda: NOW, a_view(*(a_task(f"t{number}") for number in range(50))))
    store.commit(Changes(assignments=(TaskAssignments(store.view.tasks(), ["n1"] * 50, TaskStatus()),)))
    assert len(proposer.versions) > 1
    assert all(size <= 2_000 for size in proposer.sizes)
    assert store.view.tasks_on("n1") == store.view.tasks()


def test_a_group_over_the_limit_is_rejected():
    proposer = LimitedProposer(5_000)
    recorder = RecordingStore(proposer)
    recorder.propose(
        "a", [*create(a_config("c1", 100), a_config("c2", 6_000), a_config("c3", 100)), *create(a_config("c1", 1))]
    )
    result = recorder.result("a")
    assert result.error is None
    assert [(refused.group, type(refused.error).__name__) for refused in result.refused] == [
        (1, "TooLarge"),
        (3, "AlreadyExists"),
    ]
    assert "at most 5000 are taken" in str(result.refused[0].error)
    assert [config.id for config in recorder.store.view.configs()] == ["c1", "c3"]
    recorder.propose("b", create(a_config("c2", 6_000)))
    assert (recorder.result("b").version, len(recorder.result("b").refused)) == (1, 1)


def test_a_delete_uses_little_of_the_limit():
    configs = [a_config(f"c{number}", 4_000) for number in range(30)]
    proposer = LimitedProposer(5_000)
    recorder = RecordingStore(proposer, a_view(*configs))
    recorder.propose("a", [*delete(*configs), *create(a_config("d", 1_500), a_config("e", 4_000))])
    assert proposer.versions == [2, 3]
    assert [config.id for config in recorder.commits[0].view.configs()] == ["d"]
    assert [config.id for config in recorder.store.view.configs()] == ["d", "e"]


def test_a_proposal_committed_in_part_ends_as_unknown():
    proposer = HeldProposer(limit=3_000)
    recorder = RecordingStore(proposer)
    recorder.propose("a", create(*(a_config(f"c{number}", 1_000) for number in range(5))))
    recorder.propose("b", create(a_task("t1")))
    assert len(proposer.waiting) == 4
    proposer.commit()
    proposer.fail(ProposalDropped("no"))
    assert recorder.events == [("commit", 1), ("a", "ProposalUnknown"), ("b", "ProposalDropped")]
    assert "only a part was committed, up to version 1" in str(recorder.result("a").error)
    assert recorder.store.view.count(Config) == 2


def test_after_a_failure_the_other_entries_are_not_proposed():
    class RejectingProposer:
        max_entry_bytes = 3_000
        calls = 0

        def propose(self, entry, done):
            self.calls += 1
            done(NotLeader("m2"))

    proposer = RejectingProposer()
    recorder = RecordingStore(proposer)
    recorder.propose("a", create(*(a_config(f"c{number}", 1_000) for number in range(5))))
    assert proposer.calls == 1
    assert recorder.events == [("a", "NotLeader")]
    assert contents(recorder.store.view) == contents(EMPTY)


def test_without_a_limit_entries_are_not_encoded():
    class UnmeasuredProposer(ImmediateProposer):
        def propose(self, entry, done):
            assert entry._parts is None
            super().propose(entry, done)

    recorder = RecordingStore(UnmeasuredProposer())
    recorder.propose("a", create(a_config("c1", 10_000_000)))
    assert recorder.result("a") == ProposalResult(version=1)


def test_a_store_starts_from_the_given_snapshot():
    view = a_view(a_task("t1"))
    recorder = RecordingStore(ImmediateProposer(), view)
    assert recorder.store.view is view
    recorder.propose("a", update(replace(view.task("t1"), slot=4)))
    assert recorder.store.view.version == 2
    assert isinstance(recorder.store.view, Snapshot)
    assert recorder.store.view.count(Task) == 1
