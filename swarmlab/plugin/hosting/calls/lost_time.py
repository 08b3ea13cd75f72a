"""Limits how long a manager waits in a row for hard rules that fail.

A rule may hang or fail slowly for each pending service, and after a hang the next call waits for a new process and its
imports. No task is placed, so `RoundPause` does not end such a round. It would keep the leader from its heartbeats.
"""

from swarmlab import api

#: So much lost time begins a rest, in which no rule is called that has failed recently.
_MOST_LOST = 2 * api.SECOND
_REST = api.SECOND
_RECENT = api.MINUTE


class LostTime:
    """The time of failed calls, less the time that the manager had between calls."""

    def __init__(self) -> None:
        self._lost = 0
        #: Duration and end of the last call.
        self.took, self._ended = api.Duration(0), api.Instant(0)
        self._rest_ends = api.Instant(0)
        #: {(plugin, hook): its last failure}
        self._failures: dict[tuple[str, str], api.Instant] = {}

    def record_call(self, began: api.Instant, ended: api.Instant) -> None:
        """Record that the manager has waited for a call. That may contain earlier ones."""
        self._lost = max(0, self._lost - max(0, began - self._ended))
        self.took, self._ended = api.between(began, ended), ended

    def record_failure(self, plugin: str, hook: str, now: api.Instant) -> None:
        """Record that the last call had no result."""
        self._failures[plugin, hook] = now
        self._lost += self.took
        if self._lost >= _MOST_LOST:
            self._lost, self._rest_ends = 0, api.after(now, _REST)

    def is_resting(self, plugin: str, hook: str, now: api.Instant) -> bool:
        """Return whether the rule must not be called now."""
        failed = self._failures.get((plugin, hook))
        return now < self._rest_ends and failed is not None and now - failed < _RECENT
