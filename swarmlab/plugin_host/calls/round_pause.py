"""Ends the placements of a live round after a while, so that the manager answers requests between its rounds."""

from collections.abc import Callable, Sequence

from swarmlab import api
from swarmlab.plugin.groups import Group

#: Time from the first placement of a round until it begins no further step.
LONGEST_ROUND = api.Duration(200 * api.MILLISECOND)
#: Time that the manager then has for its other work.
REST = api.Duration(150 * api.MILLISECOND)


class RoundPause:
    """The time limit of one round. It begins with the first placement, so that each round gets further.

    Failover groups then share a second period, so they do not wait for a large deployment.
    """

    def __init__(self, clock: Callable[[], api.Instant]) -> None:
        self._clock, self._begin = clock, clock()
        self._end: api.Instant | None = None
        #: Ids of the groups whose remaining tasks are left to the next round.
        self.stopped: set[str] = set()
        #: Ids of the groups that replace lost or evicted tasks.
        self.failover: set[str] = set()
        #: {such a group: when its share began}, and the priorities of those that were stopped.
        self._shares: dict[str, api.Instant] = {}
        self._outranking: set[int] = set()

    def on_placement(self) -> None:
        """Begin the time, unless it runs."""
        if self._end is None:
            self._end = api.after(self._clock(), LONGEST_ROUND)

    def find_rest(self) -> api.Duration:
        """Return the time from the beginning of the round until the next one may begin."""
        return api.Duration(self._clock() - self._begin + REST)

    def stops(self, group: Group) -> bool:
        """Return whether the next task of the group waits for the next round."""
        if self._end is None or (now := self._clock()) <= self._end:
            return False
        if group.id in self.failover:
            own, first = self._shares.setdefault(group.id, now), next(iter(self._shares.values()))
            has_time = now <= min(own + LONGEST_ROUND // len(self.failover), first + LONGEST_ROUND)
            if has_time and group.priority >= max(self._outranking, default=group.priority):
                return False
            self._outranking.add(group.priority)
        self.stopped.add(group.id)
        return True

    def select(self, groups: Sequence[Group]) -> Sequence[Group]:
        """Return the groups that a strategy still gets. Once one is stopped, only failover may take its room."""
        if not self.stopped:
            return groups
        self.stopped.update(group.id for group in groups if group.id not in self.failover)
        return [group for group in groups if group.id not in self.stopped]
