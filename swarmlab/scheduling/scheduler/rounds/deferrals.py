"""What a live round leaves to a later one, because a strategy still plans or the round's time is over."""

from collections.abc import Collection
from typing import NamedTuple

from swarmlab.scheduling.scheduler.pending.pending_tasks import TaskBatch


class DeferredGroup(NamedTuple):
    """The tasks of a group, except for the first `placed` ones."""

    group: str
    placed: int = 0


class DeferredStep(NamedTuple):
    """All groups of a step."""

    first_group: str


Deferral = DeferredGroup | DeferredStep


class RecordedDeferrals:
    """The deferrals of a round that is replayed. A replay has no clock, so it repeats them."""

    def __init__(self, deferrals: Collection[Deferral]) -> None:
        self._steps = {each.first_group for each in deferrals if isinstance(each, DeferredStep)}
        self._placed = {each.group: each.placed for each in deferrals if isinstance(each, DeferredGroup)}

    def has_step(self, first_group: str) -> bool:
        """Return whether the round has deferred the step that begins with this group."""
        return first_group in self._steps

    def select_decided(self, batch: TaskBatch) -> TaskBatch:
        """Return the tasks of the batch that the round has decided."""
        return batch.split(self._placed[batch.id])[0] if batch.id in self._placed else batch
