"""Queues of components: one proposal at a time, and items that are due later."""

import ast
from pathlib import Path

import pytest

import swarmlab
from swarmlab.api import (
    Changes,
    Delete,
    Instant,
    NotFound,
    OutOfSequence,
    ProposalUnknown,
    RejectedGroup,
    Task,
    TooLarge,
)
from swarmlab.framework.component import CancelTimer, Propose, Proposed, Record, SetTimer
from swarmlab.framework.component.runner import RETRY_DELAY, DelayQueue, ProposalItem, ProposalQueue

NOW = Instant(100)


def items(*names: str) -> list[ProposalItem[str]]:
    return [ProposalItem(name, (Delete(Task, name),), (Record("did", {"what": name}),)) for name in names]


def test_groups_are_proposed_together_and_recorded_once_committed() -> None:
    queue: ProposalQueue[str] = ProposalQueue()
    assert queue.propose(items("a", "b")) == [
        Propose(Changes(((Delete(Task, "a"),), (Delete(Task, "b"),))), "1"),
    ]
    assert queue.is_busy
    assert queue.on_proposal_result(Proposed("1", version=1), NOW) == (
        [Record("did", {"what": "a"}), Record("did", {"what": "b"})],
        ["a", "b"],
        [],
    )
    assert not queue.is_busy


def test_a_second_proposal_before_the_end_of_the_first_is_a_bug() -> None:
    queue: ProposalQueue[str] = ProposalQueue()
    queue.propose(items("a"))
    with pytest.raises(AssertionError):
        queue.propose(items("b"))


def test_a_group_with_an_outdated_version_is_returned_at_once() -> None:
    queue: ProposalQueue[str] = ProposalQueue()
    queue.propose(items("a", "b", "c"))
    late, gone = OutOfSequence("late"), NotFound("gone")
    refused = (RejectedGroup(0, late), RejectedGroup(2, gone))
    settled = queue.on_proposal_result(Proposed("1", version=1, refused=refused), NOW)
    assert settled == ([Record("did", {"what": "b"})], ["b"], [("a", late), ("c", gone)])
    assert settled.again == ["a", "c"]
    assert not queue.is_busy


def test_an_invalid_group_is_returned_after_a_back_off() -> None:
    queue: ProposalQueue[str] = ProposalQueue()
    queue.propose(items("a"))
    settled = queue.on_proposal_result(Proposed("1", refused=(RejectedGroup(0, TooLarge("2 MB")),)), NOW)
    assert settled.effects == [
        Record("proposal-refused", {"errors": ["2 MB"]}),
        SetTimer("retry", Instant(NOW + RETRY_DELAY)),
    ]
    assert settled.again == ["a"]
    assert queue.is_busy
    queue.resume()
    assert not queue.is_busy


def test_all_groups_of_a_failed_proposal_are_returned() -> None:
    queue: ProposalQueue[str] = ProposalQueue()
    queue.propose(items("a", "b"))
    settled = queue.on_proposal_result(Proposed("1", error=ProposalUnknown("no answer")), NOW)
    assert settled.again == ["a", "b"]
    assert settled.effects[0] == Record("proposal-failed", {"error": "no answer", "groups": 2})


def test_the_result_of_a_proposal_of_an_earlier_term_is_ignored() -> None:
    queue: ProposalQueue[str] = ProposalQueue()
    queue.propose(items("a"))
    queue.reset()
    assert not queue.is_busy
    assert queue.on_proposal_result(Proposed("1", version=1), NOW) == ([], [], [])
    [propose] = queue.propose(items("b"))
    assert queue.on_proposal_result(Proposed("1", error=ProposalUnknown("no answer")), NOW) == ([], [], [])
    assert queue.is_busy
    assert isinstance(propose, Propose)
    assert queue.on_proposal_result(Proposed(propose.tag, version=1), NOW) == (
        [Record("did", {"what": "b"})],
        ["b"],
        [],
    )


def test_changes_without_objects_are_one_proposal_too() -> None:
    """A scheduling round assigns 100,000 tasks at once, and follows them by their commit."""
    queue: ProposalQueue[str] = ProposalQueue()
    changes = Changes(((Delete(Task, "a"),), (Delete(Task, "b"),)))
    assert queue.propose_changes(changes) == [Propose(changes, "1")]
    assert queue.awaits(Proposed("1"))
    assert not queue.awaits(Proposed("0"))
    refused = (RejectedGroup(1, OutOfSequence("late")),)
    assert queue.on_proposal_result(Proposed("1", version=1, refused=refused), NOW) == ([], [], [])
    queue.propose_changes(changes)
    failed = queue.on_proposal_result(Proposed("2", error=ProposalUnknown("no answer")), NOW)
    assert failed.effects[0] == Record("proposal-failed", {"error": "no answer", "groups": 2})


def test_the_delay_queue_returns_due_items() -> None:
    delays: DelayQueue[str] = DelayQueue()
    delays.schedule("a", Instant(5))
    delays.schedule("b", Instant(3))
    delays.schedule("c", Instant(9))
    assert delays.pop_due(Instant(5)) == ["b", "a"]
    assert delays.pop_due(Instant(5)) == []
    assert "c" in delays
    assert "a" not in delays


def test_items_can_be_rescheduled_and_removed() -> None:
    delays: DelayQueue[str] = DelayQueue()
    delays.schedule("a", Instant(5))
    delays.schedule("a", Instant(8))
    delays.schedule("b", Instant(6))
    delays.schedule("b", None)
    delays.schedule("never", None)
    assert delays.pop_due(Instant(7)) == []
    assert delays.pop_due(Instant(8)) == ["a"]


def test_one_timer_is_set_for_the_first_item() -> None:
    delays: DelayQueue[str] = DelayQueue()
    assert delays.timer() == []
    delays.schedule("a", Instant(5))
    assert delays.timer() == [SetTimer("agenda", Instant(5))]
    delays.schedule("b", Instant(7))
    assert delays.timer() == []
    delays.schedule("c", Instant(3))
    assert delays.timer() == [SetTimer("agenda", Instant(3))]
    delays.schedule("c", None)
    assert delays.timer() == [SetTimer("agenda", Instant(5))]
    delays.on_timer()
    assert delays.pop_due(Instant(5)) == ["a"]
    assert delays.timer() == [SetTimer("agenda", Instant(7))]
    delays.schedule("b", None)
    assert delays.timer() == [CancelTimer("agenda")]


def test_components_propose_changes_with_the_queue() -> None:
    """Only the certificate authority also has proposals beside each other: one for each call that waits for it."""
    root = Path(swarmlab.__file__).parent
    found = {
        str(path.relative_to(root))
        for folder in ("framework/component", "scheduling", "control_plane")
        for path in (root / folder).rglob("*.py")
        if "Propose(" in path.read_text()
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id == "Propose"
    }
    assert found == {"framework/component/runner.py", "control_plane/ca/authority.py"}
