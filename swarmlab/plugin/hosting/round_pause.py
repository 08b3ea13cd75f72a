"""Ends the placements of a live round after a while, so that the manager answers requests between its rounds."""

from collections.abc import Callable

from swarmlab import api
from swarmlab.plugin.groups import Group

#: Time after which a round begins no further step.
LONGEST_ROUND = api.Duration(200 * api.MILLISECOND)


class RoundPause:
    """The time limit of one round, from now on. It holds once a task has a node, so that each round gets further."""

    def __init__(self, clock: Callable[[], api.Instant]) -> None:
        self._clock, self._end = clock, api.after(clock(), LONGEST_ROUND)
        self.has_placed = False
        #: Ids of the groups whose remaining tasks are left to the next round.
        self.stopped: set[str] = set()

    def stops(self, group: Group) -> bool:
        """Return whether the next task of the group waits for the next round. Then all later ones do."""
        if self.stopped or (self.has_placed and self._clock() > self._end):
            self.stopped.add(group.id)
        return bool(self.stopped)
