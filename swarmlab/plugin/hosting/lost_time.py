"""Limits how long a manager waits in a row for hard rules that fail.

A rule may hang or fail slowly for each pending service, and after a hang the next call waits for a new process and its
imports. No task is placed, so `RoundPause` does not end such a round. It would keep the leader from its heartbeats.
"""

from swarmlab import api

#: So much lost time begins a rest, in which no rule is called.
_MOST_LOST = 2 * api.SECOND
_REST = api.SECOND
#: The end of the error of a rule in a rest.
NOT_CALLED = "was not called yet, since failing rules have held up the manager"


class LostTime:
    """The time of failed calls, less the time that the manager had between calls."""

    def __init__(self) -> None:
        self._lost = 0
        #: Duration and end of the last call.
        self.took, self._ended = api.Duration(0), api.Instant(0)
        self._rest_ends = api.Instant(0)

    def record_call(self, began: api.Instant, ended: api.Instant) -> None:
        """Record that the manager has waited for a call. That may contain earlier ones."""
        self._lost = max(0, self._lost - max(0, began - self._ended))
        self.took, self._ended = api.between(began, ended), ended

    def record_failure(self, now: api.Instant) -> None:
        """Record that the last call had no result."""
        self._lost += self.took
        if self._lost >= _MOST_LOST:
            self._lost, self._rest_ends = 0, api.after(now, _REST)

    def is_resting(self, now: api.Instant) -> bool:
        """Return whether a rule must not be called now."""
        return now < self._rest_ends
