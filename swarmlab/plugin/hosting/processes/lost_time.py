"""Limits how long a manager waits in a row for calls of plugins that have no result.

A call that hangs ends the process, and the next one has to wait for a new process and its imports. A rule may also fail
slowly for each pending service. A round with many such calls would keep the leader from its heartbeats.
"""

from swarmlab import api

#: A failure after so much lost time begins a rest, in which no hook of the process is called.
_MOST_LOST = 2 * api.SECOND
_REST = api.SECOND


class LostTime:
    """The time of starts, imports and failed calls, less the time that the manager had between them."""

    def __init__(self) -> None:
        self._lost = 0
        #: End of the last wait.
        self._ended = api.Instant(0)
        self._rest_ends = api.Instant(0)

    def record_wait(self, began: api.Instant, ended: api.Instant) -> None:
        """Record that the manager has waited. The wait may contain earlier ones."""
        began = max(began, self._ended)
        self._lost = max(0, self._lost - (began - self._ended)) + (ended - began)
        self._ended = ended

    def record_failure(self, began: api.Instant, ended: api.Instant) -> None:
        """Record a call without a result."""
        self.record_wait(began, ended)
        if self._lost >= _MOST_LOST:
            self._lost, self._rest_ends = 0, api.after(ended, _REST)

    def is_resting(self, now: api.Instant) -> bool:
        """Return whether a call must be left out now."""
        return now < self._rest_ends
