"""Protocol of all components, the events that they handle and the effects that they return."""

from collections.abc import Mapping, Sequence
from typing import Any, Protocol

from swarmlab.api.objects import Changes, RejectedGroup
from swarmlab.api.value import Instant, Value


class Effect(Value, frozen=True, gc=True):
    """Base class of all effects. Their names are imperatives."""


class Propose(Effect, frozen=True):
    """Commit `changes`. The component then receives `Proposed(tag)`."""

    changes: Changes
    tag: str = ""


class SetTimer(Effect, frozen=True):
    """Post `TimerFired(name)` at `at`, or as soon as possible if that is past. Replaces a timer of the same name."""

    name: str
    at: Instant


class CancelTimer(Effect, frozen=True):
    """Cancel the timer with this name, if it exists."""

    name: str


class Send(Effect, frozen=True):
    """Send `message` to the address `to`. `call` is the number of the call that it answers, or 0.

    A `SwarmlabError` as `message` ends the call with that error.
    """

    to: str
    message: Any
    call: int = 0


class PostEvent(Effect, frozen=True):
    """Post `event` to another component of the same runner, after all queued events."""

    component: str
    event: Any


class Record(Effect, frozen=True):
    """Write a decision and its reason to the decision log, `events` and the logs: an event name and plain fields.

    `fields` hold numbers, texts, booleans, None, and lists and mappings of them.
    """

    name: str
    fields: Mapping[str, Any]


class Event(Value, frozen=True, gc=True):
    """Base class of all events. Their names are past participles."""


class TimerFired(Event, frozen=True):
    """The timer that this component set under `name` is due."""

    name: str


class Received(Event, frozen=True):
    """A message from `sender`.

    `call` is 0 if the message needs no response. Otherwise the response is a `Send` to the same address with this
    number.
    """

    sender: str
    message: Any
    call: int = 0


class Disconnected(Event, frozen=True):
    """The connection to `peer` is closed. All calls in both directions have ended."""

    peer: str


class Proposed(Event, frozen=True):
    """The result of a `Propose` of this component.

    Without `error`, `version` is the version of the commit, and `refused` lists the rejected groups. If every group was
    rejected, nothing is committed, and `version` is that of the snapshot that the proposal was checked against.

    With `error`, nothing was committed (`ProposalDropped`, `NotLeader`, `TooLarge`), or it is unknown whether it was
    (`ProposalUnknown`).
    """

    tag: str
    version: int = 0
    refused: tuple[RejectedGroup, ...] = ()
    error: Exception | None = None


class Component(Protocol):
    """A deterministic state machine: the same events at the same times give the same effects.

    It may have the attribute `ignores_routine`, which only `step` may change. While that is true, a routine commit
    must only replace its snapshot. It then gets just the last one, before its next other event.
    """

    @property
    def name(self) -> str:
        """Unique within its runner. It owns the component's timers and is the address for responses."""

    def step(self, event: Event, now: Instant) -> Sequence[Effect]:
        """Handle one event and return the effects to execute, in order.

        An event that does not concern the component has no effects.
        """
