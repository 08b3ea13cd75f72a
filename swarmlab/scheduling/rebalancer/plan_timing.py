"""Decides when the rebalancer's next automatic plan is due.

**The problem.** A plan costs time that grows with the cluster, and its causes come in bursts: a rack returns, or a
rollout ends a hundred tasks. One plan should handle a whole burst, and an endless burst must not delay it forever.

**The idea.** Each plan begins at the timer `SETTLE`. A *trigger*, such as a new node, restarts that timer up to a
limit. Any other cause is a *replan*. `PendingTriggers` holds the triggers; this class holds only times and flags. The
*limit* is `MAX_SETTLE_PERIODS` settle times.

| state | event | timer | next state |
|---|---|---|---|
| idle | a trigger | `SETTLE`, in one settle time | settling |
| settling | a further trigger | `SETTLE` again, at most the limit after the first | settling |
| settling | the triggers are gone, as when a node leaves again | cancels `SETTLE` | idle |
| idle | an obstacle of a move is gone | `SETTLE`, at least the limit after the last plan | replan |
| replan | another obstacle is gone, or the triggers are gone | | replan |
| idle | a plan has ended that moved a task | `SETTLE`, in one settle time | replan |
| any | only tasks have changed | `DRIFT`, once, `drift` after the last plan | the same |
| any | a plan is made | | idle |
| idle | the plan's strategy is still computing | `SETTLE`, at the strategy's time | replan, with that trigger |
| idle | the plan has a move that only has to wait | `LATER`, at that time, but not within the limit | postponed |
"""

from collections.abc import Iterator
from enum import StrEnum

from swarmlab import api
from swarmlab.framework.component import CancelTimer, Effect, SetTimer
from swarmlab.plugin import Trigger

#: Each trigger restarts the settle timer, but a plan is delayed by at most this many settle times in all. That duration
#: is also the minimum time between two plans without a trigger.
MAX_SETTLE_PERIODS = 10


class RebalancerTimer(StrEnum):
    """The timers of the rebalancer."""

    #: SETTLE: a plan is due. HOURS: a time range of the setting `hours` begins.
    SETTLE = "settle"
    HOURS = "hours"
    #: Timers that cause a plan. DRIFT: tasks have changed. SCHEDULE: a time of the setting `schedule`. LATER: a
    #: postponed move is allowed. STABLE: a flapping or new node takes moves again.
    DRIFT = "drift"
    SCHEDULE = "schedule"
    LATER = "later"
    STABLE = "stable"
    #: EVERY: a proposer's `rebalance_every` interval has passed. BACKOFF: the back-off of a failed move ends.
    EVERY = "every"
    BACKOFF = "backoff"
    #: ROOM: the next attempt to make room for pending tasks. USAGE: the next request for usage samples.
    ROOM = "room"
    USAGE = "usage"
    #: The executor's timers. ANSWER: the mover's reply has timed out. PACE: a `monitor` or `delay` ends. RETRY: a
    #: failed state write is retried.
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
    """Computes the timers of the next automatic plan, for one leader term. `settle` is the debounce time."""

    def __init__(self, settle: api.Duration) -> None:
        self._settle = settle
        self.limit = api.Duration(MAX_SETTLE_PERIODS * settle)
        self.planned_at: api.Instant | None = None
        #: Whether a plan is due although there is no trigger.
        self.needs_replan = False
        #: Whether the last plan has postponed moves; and when the `LATER` timer fires. Later plans do not cancel that
        #: timer.
        self.is_postponed = False
        self.postponed_until: api.Instant | None = None
        self._deferred_trigger: Trigger | None = None
        self._first_trigger_at: api.Instant | None = None
        self._is_drift_timer_set = False

    def settle(self, now: api.Instant, *, has_triggers: bool) -> Iterator[Effect]:
        """Restart the settle timer if a plan is due, but set it no later than `limit` after the first trigger."""
        if has_triggers or self.needs_replan:
            first = self._first_trigger_at = now if self._first_trigger_at is None else self._first_trigger_at
            yield RebalancerTimer.SETTLE.set_at(min(api.after(now, self._settle), api.after(first, self.limit)))

    def on_triggers_gone(self) -> Iterator[Effect]:
        """Cancel the settle timer because no trigger is left, unless a replan is due."""
        if not self.needs_replan:
            self._first_trigger_at = None
            yield RebalancerTimer.SETTLE.cancel()

    def replan(self, now: api.Instant) -> Iterator[Effect]:
        """Schedule a plan without a trigger, at least `limit` after the last plan."""
        if not self.needs_replan:
            self.needs_replan = True
            earliest = now if self.planned_at is None else api.after(self.planned_at, self.limit)
            yield RebalancerTimer.SETTLE.set_at(max(api.after(now, self._settle), earliest))

    def on_drift(self, now: api.Instant, interval: api.Duration) -> Iterator[Effect]:
        """Set the drift timer to `interval` after the last plan, unless it is already set."""
        if not self._is_drift_timer_set:
            self._is_drift_timer_set = True
            last = now if self.planned_at is None else self.planned_at
            yield RebalancerTimer.DRIFT.set_at(max(api.after(last, interval), now))

    def begin_plan(self, trigger: Trigger | None, now: api.Instant) -> Trigger:
        """Reset the timing state for a new plan, and return its trigger: the given or deferred one, or else drift."""
        trigger = trigger or self._deferred_trigger or Trigger("drift")
        self.planned_at = now
        self.needs_replan = self.is_postponed = self._is_drift_timer_set = False
        self._deferred_trigger = self._first_trigger_at = None
        return trigger

    def defer(self, trigger: Trigger, until: api.Instant) -> Effect:
        """Schedule the plan with this trigger again at `until`, because its strategy is still computing."""
        self._deferred_trigger = trigger
        self.needs_replan = True
        return RebalancerTimer.SETTLE.set_at(until)

    def postpone(self, movable_at: api.Instant, now: api.Instant) -> Effect:
        """Return the timer for a new plan at `movable_at`, when a blocked move is allowed, but not within `limit`."""
        self.is_postponed = True
        self.postponed_until = max(movable_at, api.after(now, self.limit))
        return RebalancerTimer.LATER.set_at(self.postponed_until)
