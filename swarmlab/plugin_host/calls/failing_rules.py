"""Handling of placement rules (filters, limits, affinities, gangs) whose calls fail: states and back-off.

A rule has a circuit breaker for each service. Its back-off does not grow, since tasks are pending meanwhile. But a rule
may hang for hundreds of services, and the leader sends no heartbeat while it waits. So once failed calls have taken
`_MAX_LOST_TIME` in total, the back-off restarts for all services for which the rule fails. Services whose trial call is
overdue get a shorter back-off than the others, so that each service gets a trial in turn.
"""

from collections.abc import Collection
from enum import Enum, auto

from swarmlab import api
from swarmlab.plugin_host.calls.circuit_breaker import CircuitBreaker

#: Pause after failed calls have taken `_MAX_LOST_TIME` in total: the leader calls no failing rule for this time. Also
#: the minimum delay of the scheduling round that retries a failed rule.
RULE_PAUSE = api.Duration(2 * api.SECOND)
_MAX_LOST_TIME = 2 * api.SECOND
#: Each second without a failing call reduces the total of lost time by this many seconds.
_RECOVERY_RATE = 0.2
#: Back-off multipliers, used if some services are overdue for their trial call: `_OVERDUE_FACTOR` for those services,
#: `_OTHERS_FACTOR` for the others. The gap between the two back-offs must be long enough for one scheduling round.
_OVERDUE_FACTOR, _OTHERS_FACTOR = 0.9, 1.2


class RuleState(Enum):
    """How a decision treats a placement rule that has no result for the service being placed."""

    #: The call has failed or is backing off, or the code is not loaded. No node takes a task.
    FAILED = auto()
    #: The failed plugin declares only soft affinity terms, or the leader lacks a plugin that it is not required to
    #: have. Tasks are placed without the rule, but are not moved.
    SKIPPED = auto()
    #: The plugin was turned off with `plugin disable`. Tasks are placed without the rule, but are not moved.
    DISABLED = auto()


class RuleBackOff:
    """Counts the time that one host loses to failing rules, and extends their back-off."""

    def __init__(self, back_off: api.Duration) -> None:
        self._back_off = back_off
        self._lost = 0.0
        self._failed_at = self._pause_ends = api.Instant(0)
        #: (plugin, hook) of the rules that are paused until `_pause_ends`, because they were failing.
        self._paused_rules: set[tuple[str, str]] = set()

    def is_paused(self, plugin: str, hook: str, now: api.Instant) -> bool:
        """Return whether the rule is paused for all services, because failed calls have cost too much time."""
        return now < self._pause_ends and (plugin, hook) in self._paused_rules

    def record_failure(
        self,
        failed: CircuitBreaker,
        took: int,
        now: api.Instant,
        breakers: Collection[CircuitBreaker],
        *,
        is_trial: bool,
    ) -> None:
        """Add a failed call's duration to the lost time, and extend the back-offs if too much time was lost.

        `failed` is the call's breaker, `took` its duration in nanoseconds, and `breakers` are all breakers of the host.
        """
        idle = max(0, now - took - self._failed_at)
        self._lost, self._failed_at = max(0, self._lost - _RECOVERY_RATE * idle) + took, now
        expected = took if is_trial else 0  # The next service's trial call would probably fail as slowly.
        if self._lost + expected < _MAX_LOST_TIME:
            return
        failing = [each for each in breakers if each.is_failing]
        self._extend(failed, failing, now)
        if self._lost >= _MAX_LOST_TIME:
            self._paused_rules = {(each.plugin, each.hook) for each in failing}
            self._lost, self._pause_ends = 0, api.after(now, RULE_PAUSE)

    def _extend(self, failed: CircuitBreaker, failing: Collection[CircuitBreaker], now: api.Instant) -> None:
        """Restart the back-off of each breaker in `failing` that has the same plugin and hook as `failed`.

        Breakers with only a single timeout are left out, unless `failed` also has only a single timeout.
        """
        began = api.after(now, -round(self._lost))
        extended = [each for each in failing if (each.plugin, each.hook) == (failed.plugin, failed.hook)]
        if not failed.is_single_timeout:
            # Repeated failures must not delay the retry of a service that has timed out only once.
            extended = [each for each in extended if not each.is_single_timeout]
        missed = {each for each in extended if each.state != "closed" and not each.backs_off(began)}
        for each in extended:
            factor = _OVERDUE_FACTOR if each in missed else _OTHERS_FACTOR if missed else 1
            each.open_until(api.after(now, round(self._back_off * factor)))
