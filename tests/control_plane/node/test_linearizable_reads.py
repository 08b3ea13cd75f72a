"""Pending reads of a member: confirmed by a leader, answered from its own state."""

from swarmlab.api import ProposalDropped
from swarmlab.control_plane.node.leader_term import RETRY_TICKS, LinearizableReads
from swarmlab.control_plane.raft import RaftId
from swarmlab.framework.store import EMPTY, Snapshot


class Answers:
    """Stores the answers of reads."""

    def __init__(self) -> None:
        self.views: list[Snapshot | None] = []
        self.errors: list[Exception | None] = []

    def __call__(self, view: Snapshot | None, error: Exception | None) -> None:
        self.views.append(view)
        self.errors.append(error)


def test_a_confirmed_read_waits_until_its_index_is_applied() -> None:
    """A follower may confirm a read before it has the data that the read must contain."""
    reads, early, late = LinearizableReads(RaftId(1), 20), Answers(), Answers()
    first, second = reads.add(early, 0), reads.add(late, 0)
    reads.confirm(first, 5)
    reads.answer(4, EMPTY)
    assert early.views == []
    reads.confirm(second, 7)
    reads.answer(6, EMPTY)
    assert (early.views, late.views) == ([EMPTY], [])
    reads.answer(7, EMPTY)
    assert (early.errors, late.errors) == ([None], [None])


def test_an_unconfirmed_read_is_never_answered_from_the_state() -> None:
    reads, answers = LinearizableReads(RaftId(1), 20), Answers()
    context = reads.add(answers, 0)
    reads.answer(100, EMPTY)
    (again,) = reads.retry_lost(RETRY_TICKS)
    reads.confirm(context, 1)
    reads.answer(100, EMPTY)
    assert answers.views == []
    reads.expire(20)
    assert isinstance(answers.errors[0], ProposalDropped)
    reads.confirm(again, 1)
    reads.answer(100, EMPTY)
    assert answers.views == [None]
