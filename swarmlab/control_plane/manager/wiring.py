"""Connects the components of a manager to their store, their timers and the log."""

from collections.abc import Callable, Iterable, Sequence
from typing import Any

from swarmlab import api
from swarmlab.framework.component import (
    CancelTimer,
    Component,
    ComponentRunner,
    Effect,
    EffectHandler,
    Event,
    Propose,
    Proposed,
    Record,
    SetTimer,
    TimerFired,
    TimerPort,
)
from swarmlab.framework.store import Committed, ProposalResult, Snapshot, Store


class ManagerWiring:
    """Components with their store. It executes their effects, and passes commits, results and timers back to them.

    A live manager and a virtual one are its subclasses, so the same events reach their components in the same order.

    Args:
        components: They receive commits in this order.
        clock: Returns the time, real or virtual.
        timers: Timers whose callback is `_on_timer`.
        on_record: Called with the name of a component and its log event.
        create_store: Creates the store from the callback for commits.
        handlers: Handlers of further effects.
    """

    def __init__(
        self,
        components: Sequence[Component],
        clock: Callable[[], api.Instant],
        timers: TimerPort,
        on_record: Callable[[str, Record], None],
        create_store: Callable[[Callable[[Committed], None]], Store],
        handlers: Iterable[tuple[type[Effect], EffectHandler]] = (),
    ) -> None:
        # Without `effect_handler`, which would add a call to each effect of a simulation.
        own: dict[type[Effect], Callable[[str, Any], None]] = {
            Propose: self._propose,
            SetTimer: lambda source, effect: timers.set(source, effect.name, effect.at),
            CancelTimer: lambda source, effect: timers.cancel(source, effect.name),
            Record: on_record,
        }
        self.runner = ComponentRunner(components, dict(handlers) | own, clock)
        self.store = create_store(self._on_commit)

    @property
    def view(self) -> Snapshot:
        """The committed state of the cluster."""
        return self.store.view

    def _post(self, component: str, event: Event) -> None:
        self.runner.post(component, event)

    def _on_timer(self, component: str, timer: str) -> None:
        self._post(component, TimerFired(timer))

    def _on_commit(self, event: Committed) -> None:
        self.runner.broadcast(event)

    def _propose(self, source: str, effect: Propose) -> None:
        def done(result: ProposalResult) -> None:
            self._post(source, Proposed(effect.tag, result.version, result.refused, result.error))

        self.store.propose(effect.changes, done)
