"""Deferrals: tasks that a live round postpones, because a strategy is still planning or time has run out."""

from collections.abc import Collection
from typing import NamedTuple

from swarmlab.scheduling.scheduler.pending.pending_tasks import TaskBatch


class DeferredGroup(NamedTuple):
    """A group whose tasks are postponed to a later round, except for the first `placed` tasks."""

    group: str
    placed: int = 0


class DeferredStep(NamedTuple):
    """A step of a round that is postponed entirely. The id of its first group identifies it."""

    first_group: str


Deferral = DeferredGroup | DeferredStep


class RecordedDeferrals:
    """The tasks that a recorded round postponed. A replay has no clock to decide that, so it postpones the same."""

    def __init__(self, deferrals: Collection[Deferral]) -> None:
        self._steps = {each.first_group for each in deferrals if isinstance(each, DeferredStep)}
        self._placed = {each.group: each.placed for each in deferrals if isinstance(each, DeferredGroup)}

    def has_step(self, first_group: str) -> bool:
        """Return whether the round has deferred the step that begins with this group."""
        return first_group in self._steps

    def select_decided(self, batch: TaskBatch) -> TaskBatch:
        """Return the batch without the tasks that the recorded round postponed."""
        return batch.split(self._placed[batch.id])[0] if batch.id in self._placed else batch
