"""Decides when the rebalancer's next automatic plan is due.

**The problem.** A plan costs time that grows with the cluster, and its causes come in bursts: a rack returns, or a
rollout ends a hundred tasks. One plan should answer a whole burst, and an endless burst must not delay it for ever.

**The idea.** Each plan begins at the timer `SETTLE`. A *trigger*, such as a new node, restarts that timer up to a
limit. Any other cause is a *replan*. `PendingTriggers` holds the triggers; this class holds only times and flags. The
*limit* is `MAX_SETTLE_PERIODS` settle times.

| state | event | timer | next state |
|---|---|---|---|
| idle | a trigger | `SETTLE`, in one settle time | settling |
| settling | a further trigger | `SETTLE` again, at most the limit after the first | settling |
| settling | the triggers are gone, as when a node leaves again | cancels `SETTLE` | idle |
| idle | an obstacle of a move is gone | `SETTLE`, at least the limit after the last plan | replan |
| replan | another obstacle, or the triggers, are gone | | replan |
| idle | a plan has ended that moved a task | `SETTLE`, in one settle time | replan |
| any | only tasks have changed | `DRIFT`, once, `drift` after the last plan | the same |
| any | a plan is made | | idle |
| idle | its strategy still computes | `SETTLE`, at the strategy's time | replan, with that trigger |
| idle | it has a move that needs only time | `LATER`, at that time, but not within the limit | postponed |
"""

from collections.abc import Iterator
from enum import StrEnum

from swarmlab import api
from swarmlab.framework.component import CancelTimer, Effect, SetTimer
from swarmlab.plugin import Trigger

#: Each trigger restarts the settle timer, but a plan waits for at most this many settle times in all. It is also the
#: least time between two plans without a trigger.
MAX_SETTLE_PERIODS = 10


class RebalancerTimer(StrEnum):
    """The timers of the rebalancer."""

    #: A plan is due; the setting `hours` allows it now.
    SETTLE = "settle"
    HOURS = "hours"
    #: Causes of a plan: changed tasks, the setting `schedule`, a postponed move, a node that takes moves again.
    DRIFT = "drift"
    SCHEDULE = "schedule"
    LATER = "later"
    STABLE = "stable"
    #: Further ones: the `rebalance_every` of a proposer, and the end of a failed move's back-off.
    EVERY = "every"
    BACKOFF = "backoff"
    #: The next attempt to make room, and the next request for samples.
    ROOM = "room"
    USAGE = "usage"
    #: Of `PlanExecutor`: the mover has not answered; a `monitor` or a `delay` ends; a write is repeated.
    ANSWER = "answer"
    PACE = "pace"
    RETRY = "retry"

    def set_at(self, at: api.Instant) -> SetTimer:
        """Return the effect that sets this timer."""
        return SetTimer(self.value, at)

    def cancel(self) -> CancelTimer:
        """Return the effect that cancels this timer."""
        return CancelTimer(self.value)


class PlanTiming:
    """The state of the table above, for one leader term. `settle` is the settle time."""

    def __init__(self, settle: api.Duration) -> None:
        self._settle = settle
        self.limit = api.Duration(MAX_SETTLE_PERIODS * settle)
        self.planned_at: api.Instant | None = None
        #: Whether to plan without a trigger.
        self.needs_replan = False
        #: Whether the last plan has postponed moves; and the time of `LATER`, which later plans do not cancel.
        self.is_postponed = False
        self.postponed_until: api.Instant | None = None
        self._deferred_trigger: Trigger | None = None
        self._first_trigger_at: api.Instant | None = None
        self._is_drift_timer_set = False

    def settle(self, now: api.Instant, *, has_triggers: bool) -> Iterator[Effect]:
        """Restart the settle timer if there is a cause for a plan."""
        if has_triggers or self.needs_replan:
            first = self._first_trigger_at = now if self._first_trigger_at is None else self._first_trigger_at
            yield RebalancerTimer.SETTLE.set_at(min(api.after(now, self._settle), api.after(first, self.limit)))

    def on_triggers_gone(self) -> Iterator[Effect]:
        """Cancel the plan, unless it has another cause."""
        if not self.needs_replan:
            self._first_trigger_at = None
            yield RebalancerTimer.SETTLE.cancel()

    def replan(self, now: api.Instant) -> Iterator[Effect]:
        """Request a plan without a trigger."""
        if not self.needs_replan:
            self.needs_replan = True
            earliest = now if self.planned_at is None else api.after(self.planned_at, self.limit)
            yield RebalancerTimer.SETTLE.set_at(max(api.after(now, self._settle), earliest))

    def on_drift(self, now: api.Instant, interval: api.Duration) -> Iterator[Effect]:
        """Set the drift timer, once between two plans."""
        if not self._is_drift_timer_set:
            self._is_drift_timer_set = True
            last = now if self.planned_at is None else self.planned_at
            yield RebalancerTimer.DRIFT.set_at(max(api.after(last, interval), now))

    def begin_plan(self, trigger: Trigger | None, now: api.Instant) -> Trigger:
        """Clear all causes, and return the trigger of the plan that is made now."""
        trigger = trigger or self._deferred_trigger or Trigger("drift")
        self.planned_at = now
        self.needs_replan = self.is_postponed = self._is_drift_timer_set = False
        self._deferred_trigger = self._first_trigger_at = None
        return trigger

    def defer(self, trigger: Trigger, until: api.Instant) -> Effect:
        """Repeat the plan of a strategy that still computes."""
        self._deferred_trigger = trigger
        self.needs_replan = True
        return RebalancerTimer.SETTLE.set_at(until)

    def postpone(self, movable_at: api.Instant, now: api.Instant) -> Effect:
        """Set the timer for the first move that needs nothing but time."""
        self.is_postponed = True
        self.postponed_until = max(movable_at, api.after(now, self.limit))
        return RebalancerTimer.LATER.set_at(self.postponed_until)
