"""Ends the placements of a live round after a while, so that the manager answers requests between its rounds."""

from collections.abc import Callable

from swarmlab import api
from swarmlab.plugin.groups import Group

#: Time from the first placement of a round until it begins no further step.
LONGEST_ROUND = api.Duration(200 * api.MILLISECOND)
#: Time that the manager then has for its other work.
REST = api.Duration(150 * api.MILLISECOND)


class RoundPause:
    """The time limit of one round. It begins with the first placement, so that each round gets further."""

    def __init__(self, clock: Callable[[], api.Instant]) -> None:
        self._clock, self._begin = clock, clock()
        self._end: api.Instant | None = None
        #: Ids of the groups whose remaining tasks are left to the next round.
        self.stopped: set[str] = set()

    def on_placement(self) -> None:
        """Begin the time, unless it runs."""
        if self._end is None:
            self._end = api.after(self._clock(), LONGEST_ROUND)

    def find_rest(self) -> api.Duration:
        """Return the time from the beginning of the round until the next one may begin."""
        return api.Duration(self._clock() - self._begin + REST)

    def stops(self, group: Group) -> bool:
        """Return whether the next task of the group waits for the next round. Then all later ones do."""
        if self.stopped or (self._end is not None and self._clock() > self._end):
            self.stopped.add(group.id)
        return bool(self.stopped)
