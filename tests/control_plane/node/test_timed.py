"""Wrapped proposers: calls pass unchanged, with their duration."""

from collections.abc import Callable

from swarmlab.api import Instant, ProposalDropped
from swarmlab.control_plane.node.decision_core import TimedProposer


class DeferredProposer:
    """A fake proposer that answers later."""

    max_entry_bytes = 7

    def __init__(self) -> None:
        self.waiting: list[tuple[object, Callable[[Exception | None], None]]] = []

    def propose(self, what: object, done: Callable[[Exception | None], None]) -> None:
        self.waiting.append((what, done))


def test_times() -> None:
    now = [Instant(100)]
    slow, durations, answers = DeferredProposer(), [], []
    proposer = TimedProposer(slow, lambda: now[0], lambda span, error: durations.append((span, error)))  # type: ignore[arg-type]
    assert proposer.max_entry_bytes == 7
    error = ProposalDropped("no")
    for what in ("first", "second"):
        proposer.propose(what, answers.append)  # type: ignore[arg-type]
    assert [what for what, _ in slow.waiting] == ["first", "second"]
    now[0] = Instant(130)
    for (_, done), answer in zip(slow.waiting, (error, None), strict=True):
        done(answer)
    assert answers == [error, None]
    assert durations == [(30, error), (30, None)]
