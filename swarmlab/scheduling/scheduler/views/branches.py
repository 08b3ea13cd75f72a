"""Numbers the what-if branches of a view, so that a strategy's work on them is reused to check and explain its plan.

A *step* is one placement that leads from a branch to the next. A *note* is the decision record of a step.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Protocol

from swarmlab import api
from swarmlab.plugin import Placement
from swarmlab.scheduling.scheduler.views.decision_history import LazyDecisionRecord


class NumberedBranch(Protocol):
    """A view with a branch number, which is all that this module needs."""

    branch: int


#: Most branches of one view that are cached. Later branches are computed again when needed.
MAX_CACHED_BRANCHES = 100_000


class BranchStep[View: NumberedBranch](api.Value, frozen=True, gc=True):
    """The placement that leads from one branch to the next."""

    before: View
    placement: Placement


#: Returns the decision record of a placement, given the branch before it; None if no record is needed.
type NoteFunction[View: NumberedBranch] = Callable[[View, Placement], LazyDecisionRecord | None]


class BranchCache[View: NumberedBranch]:
    """Cache of the placements that are known to fit on each what-if branch.

    Branches have numbers; the root has 0. A strategy that reads the capacity, places tasks within it and continues on
    the new branch has already done the work of a feasibility check. So its plan is checked by looking up each placement
    here.

    Decision records reuse that work, too. Their values were computed on the branch when the strategy chose, but the
    branch and its caches are dropped when the strategy continues. So while `notes` is set, each placement is recorded
    when the next one is made.
    """

    __slots__ = ("_branches", "_fitted", "notes")

    def __init__(self) -> None:
        self._branches = 0
        #: {(branch number, placement object): number of the resulting branch}, for the placements that fit.
        self._fitted: dict[tuple[int, Placement], int] = {}
        self.notes: BranchNotes[View] | None = None

    def new_branch(self) -> int:
        """Return a new branch number, without recording how the branch was reached."""
        self._branches += 1
        return self._branches

    def add(self, branch: int, placement: Placement) -> int:
        """Record that `placement` fits on `branch`. Return a new number for the resulting branch."""
        number = self._branches = self._branches + 1
        if number < MAX_CACHED_BRANCHES:
            self._fitted[branch, placement] = number
        return number

    def find(self, branch: int, placement: Placement) -> int | None:
        """Return the branch after exactly this placement object; None if it was not tried or did not fit."""
        return self._fitted.get((branch, placement))

    @contextmanager
    def observing(self, note: NoteFunction[View]) -> Iterator[None]:
        """Within the context, call `note(branch before, placement)` to record the placements that strategies keep."""
        self.notes = BranchNotes(note)
        try:
            yield
        finally:
            self.notes = None


class BranchNotes[View: NumberedBranch]:
    """Decision records of a strategy's placements, by the number of the branch that each placement leads to."""

    def __init__(self, note: NoteFunction[View]) -> None:
        self._note = note
        self._notes: dict[int, LazyDecisionRecord | None] = {}
        #: The latest branch, and the step that led to it.
        self._latest: tuple[View, BranchStep[View]] | None = None
        #: The last branch that the strategy continued from.
        self._base: View | None = None

    def on_step(self, step: BranchStep[View], to: View) -> None:
        """Register a new branch. If it continues the latest branch, record the placement that led to that branch.

        Consecutive placements of one group are not recorded: a strategy that fills a group task by task is only trying
        them out.
        """
        if self._latest is not None:
            branch, last = self._latest
            if branch is step.before and last.placement.group != step.placement.group:
                self._add_note(branch.branch, last)
                self._base = branch
        self._latest = (to, step)

    def view(self, branch: int) -> View | None:
        """Return the view with this branch number if it is one of the last two, which keep their caches; else None."""
        if self._latest is not None and self._latest[0].branch == branch:
            return self._latest[0]
        return self._base if self._base is not None and self._base.branch == branch else None

    def pop(self, branch: int) -> LazyDecisionRecord | None:
        """Return and remove the decision record of the placement that led to a branch; None if there is none."""
        if branch not in self._notes and self._latest is not None and self._latest[0].branch == branch:
            self._add_note(branch, self._latest[1])
        return self._notes.pop(branch, None)

    def _add_note(self, branch: int, step: BranchStep[View]) -> None:
        if branch not in self._notes and len(self._notes) < MAX_CACHED_BRANCHES:
            self._notes[branch] = self._note(step.before, step.placement)
