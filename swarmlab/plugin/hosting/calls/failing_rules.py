"""The state of a rule without a result, and the back-off after which it is called again.

A rule has a circuit breaker for each service, whose back-off does not grow: tasks are pending meanwhile. But a rule may
hang for hundreds of services, and the leader sends no heartbeat while it waits. So after `_MAX_LOST` of failures, the
back-off begins anew for all these services. It is shorter for those that have missed their trial, so they take turns.
"""

from collections.abc import Collection
from enum import Enum, auto

from swarmlab import api
from swarmlab.plugin.hosting.calls.circuit_breaker import CircuitBreaker

#: The leader then calls no failing rule for this time, and it is the least time until the next round.
RULE_REST = api.Duration(2 * api.SECOND)
_MAX_LOST = 2 * api.SECOND
#: Each second between two failures makes up for this fraction of a lost one.
_RECOVERY = 0.2
#: The share of the back-off after a missed trial. A round must fit between its end and that of the whole back-off.
_SHORTENED = 0.7


class RuleState(Enum):
    """What a decision does about a rule without a result for its service."""

    #: The call has failed or is backing off, or the code is not loaded. No node takes a task.
    FAILED = auto()
    #: Its terms are declared soft, or the leader need not have the plugin. Tasks are placed without it, but not moved.
    SKIPPED = auto()
    #: The same, after `plugin disable`.
    DISABLED = auto()


class RuleBackOff:
    """Counts the time that one host loses to failing rules, and extends their back-off."""

    def __init__(self, back_off: api.Duration) -> None:
        self._back_off = back_off
        self._lost = 0.0
        self._failed_at = self._rest_ends = api.Instant(0)
        #: (plugin, hook) of those that were failing when the rest began.
        self._resting: set[tuple[str, str]] = set()

    def is_resting(self, plugin: str, hook: str, now: api.Instant) -> bool:
        """Return whether the rule must not be called now, even for a service for which it has not failed."""
        return now < self._rest_ends and (plugin, hook) in self._resting

    def record_failure(
        self, failed: CircuitBreaker, took: int, now: api.Instant, breakers: Collection[CircuitBreaker]
    ) -> None:
        """Record a call that has just failed. `breakers`: all of the host."""
        idle = max(0, now - took - self._failed_at)
        self._lost, self._failed_at = max(0, self._lost - _RECOVERY * idle) + took, now
        if self._lost < _MAX_LOST:
            return
        began, self._lost = api.after(now, -round(self._lost)), 0
        failing = [each for each in breakers if each.is_failing]
        self._resting = {(each.plugin, each.hook) for each in failing}
        self._rest_ends = api.after(now, RULE_REST)
        for each in failing:
            # A single timeout need not wait for the turns of known failures, only for the services without a call.
            keeps_trial = each.may_be_chance and not failed.may_be_chance
            if (each.plugin, each.hook) == (failed.plugin, failed.hook) and not keeps_trial:
                has_missed_trial = each.state != "closed" and not each.backs_off(began)
                each.open_until(api.after(now, round(self._back_off * (_SHORTENED if has_missed_trial else 1))))
