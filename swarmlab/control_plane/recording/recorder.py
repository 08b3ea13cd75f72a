"""Decision recorder: publishes what the scheduler and the rebalancer decide on."""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from swarmlab import api
from swarmlab.control_plane.recording.frames import MovesPlanned, RoundFrame, format_deferrals
from swarmlab.framework.component import Effect, Event
from swarmlab.framework.store import BecameLeader, Committed
from swarmlab.plugin_host.calls.caller import GROUP_HOOKS
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.usage_history import SlotSamples
from swarmlab.scheduling.rebalancer import PlanWithContext
from swarmlab.scheduling.scheduler.queue.job_queue import TurnRecord
from swarmlab.scheduling.scheduler.rounds.deferrals import Deferral


class CommitSeen(NamedTuple):
    """A commit, as the components received it."""

    at: api.Instant
    committed: Committed


class TermStarted(NamedTuple):
    """Start of a leader term. The earlier state of the components is void."""

    at: api.Instant


class TermEnded(NamedTuple):
    """End of a leader term. There are no decisions until the next `TermStarted`."""

    at: api.Instant


#: Events for subscribers, in the order in which the scheduler saw them.
RecorderEvent = CommitSeen | TermStarted | TermEnded | RoundFrame | MovesPlanned | SlotSamples


class DecisionRecorder:
    """Component that publishes each commit before the scheduler receives it, and each decision after it.

    Subscribers are called in the middle of a decision, so they should only store the event. Without subscribers, the
    recorder does nothing.
    """

    name = "recorder"

    def __init__(self, host: Host) -> None:
        self._host = host
        self._subscribers: tuple[Callable[[RecorderEvent], None], ...] = ()

    def subscribe(self, callback: Callable[[RecorderEvent], None]) -> Callable[[], None]:
        """Call `callback` with each event. Return a function that ends the subscription."""
        self._subscribers = (*self._subscribers, callback)

        def unsubscribe() -> None:
            self._subscribers = tuple(other for other in self._subscribers if other is not callback)

        return unsubscribe

    def step(self, event: Event, now: api.Instant) -> Sequence[Effect]:
        """Publish commits and new leader terms. A commit without changes contains nothing new."""
        if self._subscribers:
            if isinstance(event, Committed) and event.changes:
                self._notify(CommitSeen(now, event))
            elif isinstance(event, BecameLeader):
                self._notify(TermStarted(now))
        return ()

    def on_term_end(self, now: api.Instant) -> None:
        if self._subscribers:
            self._notify(TermEnded(now))

    def on_round(self, now: api.Instant, deferred: tuple[Deferral, ...], turn: TurnRecord | None) -> None:
        """Publish a scheduling round. `deferred`: the tasks that it did not decide yet."""
        if self._subscribers:
            host = self._host
            usage = host.usage(now) if host.hooks.usages else None
            put_off = format_deferrals(deferred)
            self._notify(RoundFrame(at=now, put_off=put_off, left_out=host.missing_hooks, usage=usage, turn=turn))

    def on_usage(self, samples: SlotSamples) -> None:
        """Publish new samples of the workers."""
        self._notify(samples)

    def on_moves_planned(self, planned: PlanWithContext) -> None:
        """Publish a plan of moves that the rebalancer made by itself."""
        if self._subscribers:
            context, plan = planned
            failed = {(fault.plugin, fault.hook) for fault in plan.faults if fault.hook not in GROUP_HOOKS}
            self._notify(
                MovesPlanned(
                    at=context.now,
                    trigger=context.trigger.kind,
                    nodes=context.trigger.nodes,
                    flapping=tuple(context.flapping),
                    arrived=tuple(context.arrived),
                    left_out=tuple(sorted(failed.union(self._host.missing_hooks))),
                    moves=tuple((move.task, move.to) for move in plan.moves),
                )
            )

    def _notify(self, event: RecorderEvent) -> None:
        for callback in self._subscribers:
            callback(event)
