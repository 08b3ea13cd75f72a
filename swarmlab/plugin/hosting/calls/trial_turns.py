"""Takes turns among the services for which a hard rule keeps failing.

Their tasks are pending, so the rule has to be tried often. But each call also stops the manager, and delays the healthy
services. So these calls get a share of the time, however many services there are. A result lets all of them try.
"""

from swarmlab import api

#: A failed call delays the next turn by this multiple of its duration.
_DELAY = 5


class TrialTurns:
    """The turns for one hook of one plugin. `pause`: the longest time between two of them."""

    def __init__(self, pause: api.Duration) -> None:
        self._pause = pause
        #: Scopes of the services that take turns.
        self._failing: set[str] = set()
        #: {such a scope: when it last needed the hook}, in the order of their turns.
        self._requests: dict[str, api.Instant] = {}
        self._next_turn = api.Instant(0)
        #: From then on, a result begins the turns anew.
        self._next_reset = api.Instant(0)

    def __contains__(self, scope: str) -> bool:
        return scope in self._failing

    def allows_call(self, scope: str, now: api.Instant) -> bool:
        """Return whether the hook may be called for this service now."""
        if scope not in self._failing:
            return True
        self._requests[scope] = now
        # A service without pending tasks would never use its turn.
        first = next(each for each, at in self._requests.items() if now - at < self._pause)
        return scope == first and now >= self._next_turn

    def record_failure(self, scope: str, took: api.Duration, now: api.Instant) -> None:
        """Record a call without a result. All other services come first."""
        self._failing.add(scope)
        self._requests.pop(scope, None)
        # Time without failures is saved up, so calls that fail quickly never wait.
        saved_since = max(self._next_turn, now - self._pause)
        self._next_turn = api.Instant(min(saved_since + _DELAY * took, now + self._pause))

    def record_result(self, scope: str, now: api.Instant) -> None:
        """Record a valid result."""
        # Only once per pause: if the rule works for every second service, a round would never end.
        if scope in self._failing and now >= self._next_reset:
            self._requests.clear()
            self._next_turn, self._next_reset = api.Instant(0), api.after(now, self._pause)
        self.remove(scope)

    def remove(self, scope: str) -> None:
        """Give a service no further turn."""
        self._failing.discard(scope)
        self._requests.pop(scope, None)
