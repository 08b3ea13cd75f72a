"""Time limit for the placements of a live scheduling round, so that the manager can serve requests between rounds."""

from collections.abc import Callable, Sequence

from swarmlab import api
from swarmlab.plugin.groups import Group

#: Time after a round's first placement at which the round stops placing further tasks.
MAX_ROUND_TIME = api.Duration(200 * api.MILLISECOND)
#: Time that is reserved for the manager's other work after a round was stopped.
ROUND_PAUSE = api.Duration(150 * api.MILLISECOND)


class RoundPause:
    """The time limit of one scheduling round. It starts at the first placement, so each round makes progress.

    After the limit, groups that replace lost or evicted tasks share a second period of the same length. So a failover
    does not wait for a large deployment.
    """

    def __init__(self, clock: Callable[[], api.Instant]) -> None:
        self._clock, self._begin = clock, clock()
        self._end: api.Instant | None = None
        #: Ids of the groups whose remaining tasks are left to the next round.
        self.stopped: set[str] = set()
        #: Ids of the groups that replace lost or evicted tasks.
        self.failover: set[str] = set()
        #: {failover group id: start of its share of the second period}; and the priorities of the failover groups that
        #: were stopped, which also stop all groups of lower priority.
        self._shares: dict[str, api.Instant] = {}
        self._stopped_priorities: set[int] = set()

    def on_placement(self) -> None:
        """Start the time limit, unless an earlier placement has already started it."""
        if self._end is None:
            self._end = api.after(self._clock(), MAX_ROUND_TIME)

    def find_rest(self) -> api.Duration:
        """Return the time from the beginning of the round until the next one may begin."""
        return api.Duration(self._clock() - self._begin + ROUND_PAUSE)

    def stops(self, group: Group) -> bool:
        """Return whether time is up, so that the group's remaining tasks are deferred to the next round."""
        if self._end is None or (now := self._clock()) <= self._end:
            return False
        if group.id in self.failover:
            own, first = self._shares.setdefault(group.id, now), next(iter(self._shares.values()))
            has_time = now <= min(own + MAX_ROUND_TIME // len(self.failover), first + MAX_ROUND_TIME)
            if has_time and group.priority >= max(self._stopped_priorities, default=group.priority):
                return False
            self._stopped_priorities.add(group.priority)
        self.stopped.add(group.id)
        return True

    def select(self, groups: Sequence[Group]) -> Sequence[Group]:
        """Return the groups that may still be placed in this round, and mark the others as stopped.

        Once any group is stopped, only failover groups may use the capacity that it would have taken.
        """
        if not self.stopped:
            return groups
        self.stopped.update(group.id for group in groups if group.id not in self.failover)
        return [group for group in groups if group.id not in self.stopped]
