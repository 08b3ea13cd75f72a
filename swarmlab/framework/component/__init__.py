"""Components, their events and effects, and the runner that executes them.

Duty: the protocol between components and the code that drives them: Component, Event, Effect, and the ComponentRunner,
which passes effects to effect handlers. A component proposes changes with a `ProposalQueue`, and keeps what is due
later in a `DelayQueue`.
Takes: events and the time.
Gives: effects, in order.
Never: waits, opens, sends, or reads a clock.
"""

from swarmlab.framework.component.component import (
    CancelTimer,
    Component,
    Disconnected,
    Effect,
    Event,
    PostEvent,
    Propose,
    Proposed,
    Received,
    Record,
    Send,
    SetTimer,
    TimerFired,
)
from swarmlab.framework.component.runner import (
    DELAY_TIMER,
    RETRY_TIMER,
    ComponentRunner,
    DelayQueue,
    EffectHandler,
    GarbageCollectionPaused,
    ProposalItem,
    ProposalQueue,
    TimerPort,
    derived_rng,
    effect_handler,
)

__all__ = [
    "DELAY_TIMER",
    "RETRY_TIMER",
    "CancelTimer",
    "Component",
    "ComponentRunner",
    "DelayQueue",
    "Disconnected",
    "Effect",
    "EffectHandler",
    "Event",
    "GarbageCollectionPaused",
    "PostEvent",
    "ProposalItem",
    "ProposalQueue",
    "Propose",
    "Proposed",
    "Received",
    "Record",
    "Send",
    "SetTimer",
    "TimerFired",
    "TimerPort",
    "derived_rng",
    "effect_handler",
]
