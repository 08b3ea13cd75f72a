"""The state of a rule without a result, and the back-off after which it is called again.

A rule has a circuit breaker for each service, whose back-off does not grow: tasks are pending meanwhile. But a rule may
hang for hundreds of services, and the leader sends no heartbeat while it waits. So after `_MAX_LOST` of failures, the
back-off begins anew for all these services. It is shorter for those that have missed their trial, so they take turns.
"""

from collections.abc import Collection
from enum import Enum, auto

from swarmlab import api
from swarmlab.plugin_host.calls.circuit_breaker import CircuitBreaker

#: The leader then calls no failing rule for this time, and it is the least time until the next round.
RULE_REST = api.Duration(2 * api.SECOND)
_MAX_LOST = 2 * api.SECOND
#: Each second between two failures makes up for this fraction of a lost one.
_RECOVERY = 0.2
#: Factors of the back-off if a service has missed its trial: its own, and that of the others. A round must fit between.
_FIRST, _LATER = 0.9, 1.2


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
        self,
        failed: CircuitBreaker,
        took: int,
        now: api.Instant,
        breakers: Collection[CircuitBreaker],
        *,
        is_trial: bool,
    ) -> None:
        """Record a call that has just failed. `breakers`: all of the host."""
        idle = max(0, now - took - self._failed_at)
        self._lost, self._failed_at = max(0, self._lost - _RECOVERY * idle) + took, now
        expected = took if is_trial else 0  # The trial of the next service would probably fail alike.
        if self._lost + expected < _MAX_LOST:
            return
        failing = [each for each in breakers if each.is_failing]
        self._extend(failed, failing, now)
        if self._lost >= _MAX_LOST:
            self._resting = {(each.plugin, each.hook) for each in failing}
            self._lost, self._rest_ends = 0, api.after(now, RULE_REST)

    def _extend(self, failed: CircuitBreaker, failing: Collection[CircuitBreaker], now: api.Instant) -> None:
        """Begin the back-off anew for all services for which the same hook fails."""
        began = api.after(now, -round(self._lost))
        extended = [each for each in failing if (each.plugin, each.hook) == (failed.plugin, failed.hook)]
        if not failed.may_be_chance:
            # A single timeout need not wait for the turns of known failures, only for the services without a call.
            extended = [each for each in extended if not each.may_be_chance]
        missed = {each for each in extended if each.state != "closed" and not each.backs_off(began)}
        for each in extended:
            factor = _FIRST if each in missed else _LATER if missed else 1
            each.open_until(api.after(now, round(self._back_off * factor)))
