"""Numbers the branches of a view, so that what a strategy has computed on them is not computed again."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Protocol

from swarmlab import api
from swarmlab.plugin import Placement
from swarmlab.scheduling.scheduler.views.decision_history import LazyDecisionRecord


class NumberedBranch(Protocol):
    """What this module reads of a view."""

    branch: int


#: Number of cached branches of one view. The others are computed again.
LIMIT = 100_000


class BranchStep[View: NumberedBranch](api.Value, frozen=True, gc=True):
    """The placement that leads from one branch to the next."""

    before: View
    placement: Placement


#: Returns the reasons of a step, from the branch before it; None if they are not needed.
type NoteFunction[View: NumberedBranch] = Callable[[View, Placement], LazyDecisionRecord | None]


class BranchCache[View: NumberedBranch]:
    """Placements that were tried on each branch and fitted.

    Branches have numbers; the root has 0. A strategy that reads the capacity, places tasks within it and continues on
    the new branch has already done the work of a check. So its plan is checked by following the numbers.

    The same is true for the decision records. Everything in them was computed on the branch when the strategy chose,
    and the branch is dropped with its caches when the strategy continues. So while `notes` is set, each step is noted
    when the next one is taken.
    """

    __slots__ = ("_branches", "_fitted", "notes")

    def __init__(self) -> None:
        self._branches = 0
        #: {(branch, placement object): the next branch} of the placements that fitted.
        self._fitted: dict[tuple[int, Placement], int] = {}
        self.notes: BranchNotes[View] | None = None

    def new_branch(self) -> int:
        """Return the number of a new branch that is not cached."""
        self._branches += 1
        return self._branches

    def add(self, branch: int, placement: Placement) -> int:
        """Return the number of the branch after `placement`, which fits there."""
        number = self._branches = self._branches + 1
        if number < LIMIT:
            self._fitted[branch, placement] = number
        return number

    def find(self, branch: int, placement: Placement) -> int | None:
        """Return the branch after exactly this placement object; None if it was not tried or did not fit."""
        return self._fitted.get((branch, placement))

    @contextmanager
    def observing(self, note: NoteFunction[View]) -> Iterator[None]:
        """Call `note` for each step within the context, with the branch before it."""
        self.notes = BranchNotes(note)
        try:
            yield
        finally:
            self.notes = None


class BranchNotes[View: NumberedBranch]:
    """Notes about steps, by the number of the branch after each."""

    def __init__(self, note: NoteFunction[View]) -> None:
        self._note = note
        self._notes: dict[int, LazyDecisionRecord | None] = {}
        #: The latest branch, and the step that led to it.
        self._latest: tuple[View, BranchStep[View]] | None = None
        #: The last branch that the strategy continued from.
        self._base: View | None = None

    def on_step(self, step: BranchStep[View], to: View) -> None:
        """Register a new branch. If it continues the latest one, the step to that one is final and is noted.

        A strategy that fills a group task by task only tries: steps within one group are not noted.
        """
        if self._latest is not None:
            branch, last = self._latest
            if branch is step.before and last.placement.group != step.placement.group:
                self._add_note(branch.branch, last)
                self._base = branch
        self._latest = (to, step)

    def view(self, branch: int) -> View | None:
        """Return the branch with that number and its caches, if it is one of the last two."""
        if self._latest is not None and self._latest[0].branch == branch:
            return self._latest[0]
        return self._base if self._base is not None and self._base.branch == branch else None

    def pop(self, branch: int) -> LazyDecisionRecord | None:
        """Return and remove the note about the step to that branch; None if there is none."""
        if branch not in self._notes and self._latest is not None and self._latest[0].branch == branch:
            self._add_note(branch, self._latest[1])
        return self._notes.pop(branch, None)

    def _add_note(self, branch: int, step: BranchStep[View]) -> None:
        if branch not in self._notes and len(self._notes) < LIMIT:
            self._notes[branch] = self._note(step.before, step.placement)
