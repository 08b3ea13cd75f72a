"""Takes turns among the services for which a hard rule keeps hanging, or failing slowly.

Their tasks are pending, so the rule has to be tried often. But each call that hangs also stops the manager. So only one
of these services gets a trial call per pause, however many there are. Once a call returns, all of them get one.
"""

from swarmlab import api


class TrialTurns:
    """The turns for one hook of one plugin. `pause`: the time between two trial calls that hang."""

    def __init__(self, pause: api.Duration) -> None:
        self._pause = pause
        #: {scope of a service: when it last needed the hook}, in the order of their turns.
        self._requests: dict[str, api.Instant] = {}
        #: Start of the next turn; None if the last trial call has returned.
        self._next_turn: api.Instant | None = None

    def __contains__(self, scope: str) -> bool:
        return scope in self._requests

    def allows_call(self, scope: str, now: api.Instant) -> bool:
        """Return whether the hook may be called for this service now."""
        if scope not in self._requests:
            return True
        self._requests[scope] = now
        if self._next_turn is None:
            return True
        # A service without pending tasks would never use its turn.
        first = next(each for each, at in self._requests.items() if now - at < self._pause)
        return scope == first and now >= self._next_turn

    def record_timeout(self, scope: str, now: api.Instant) -> None:
        """Record that a call has hung. All other services come first."""
        self.remove(scope)
        self._requests[scope] = now
        self._next_turn = api.after(now, self._pause)

    def record_return(self, scope: str) -> None:
        """Record that a call has ended quickly, with a result or an exception."""
        if scope in self._requests:
            self.remove(scope)
            self._next_turn = None

    def remove(self, scope: str) -> None:
        """Give a service no further turn."""
        self._requests.pop(scope, None)
