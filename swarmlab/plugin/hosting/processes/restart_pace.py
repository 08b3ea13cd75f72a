"""Limits how long a manager waits in a row for a plugin process that keeps hanging or crashing.

Each such call ends the process, and the next call has to wait for a new one and its imports. A round with several of
them would keep the leader from its heartbeats, until it loses the lead.
"""

from swarmlab import api

#: If the process is lost after waits of this length, it is not used again before the manager has had a rest.
_LONGEST_WAIT = 2 * api.SECOND
#: Waits that are closer to each other count as one.
_REST = api.SECOND


class RestartPace:
    """The latest waits for starts, imports, and calls that have ended the process."""

    def __init__(self) -> None:
        #: Start and end of the latest waits in a row.
        self._began = self._ended = api.Instant(-2 * _REST)
        self._rest_ends = api.Instant(0)

    def record_wait(self, began: api.Instant, ended: api.Instant) -> None:
        """Record that the manager has waited."""
        if began - self._ended >= _REST:
            self._began = began
        self._ended = ended

    def record_loss(self, began: api.Instant, ended: api.Instant) -> None:
        """Record a call that has ended the process."""
        self.record_wait(began, ended)
        if ended - self._began >= _LONGEST_WAIT:
            self._rest_ends = api.after(ended, _REST)

    def is_resting(self, now: api.Instant) -> bool:
        """Return whether a call must be left out now."""
        return now < self._rest_ends
