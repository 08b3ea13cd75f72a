"""Runs components, and the queues that they share: of proposals and of deadlines."""

import gc
import hashlib
import heapq
import random
from collections import deque
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, NamedTuple, Protocol

from swarmlab import api
from swarmlab.api.value import Instant
from swarmlab.framework.component.component import (
    CancelTimer,
    Component,
    Effect,
    Event,
    PostEvent,
    Propose,
    Proposed,
    Record,
    SetTimer,
)

#: Executes one effect of the component with the given name. It may post events to the runner, which queues them.
EffectHandler = Callable[[str, Effect], None]


class TimerPort(Protocol):
    """Named timers. Each sends `TimerFired` to the component that set it."""

    def set(self, owner: str, name: str, at: api.Instant) -> None:
        """Set the timer to `at`, or to now if that has passed. Replaces a timer of the same owner and name."""

    def cancel(self, owner: str, name: str) -> None:
        """Cancel the timer, if it is set."""


class ComponentRunner:
    """Runs components in a fixed order on one thread.

    The runner handles one event at a time: it passes all resulting effects to their handlers before it takes the next
    event. New events wait in a queue. So no component is entered twice at once, and the order does not depend on the
    driver.

    `clock` is read once per event. If a component raises an exception, the runner passes it on, and raises it again for
    each further event, since the state may be half changed. Queued events are dropped.
    """

    def __init__(
        self,
        components: Sequence[Component],
        ports: Mapping[type[Effect], EffectHandler],
        clock: Callable[[], Instant],
    ) -> None:
        self._components = {component.name: component for component in components}
        if len(self._components) != len(components):
            raise ValueError(f"components need different names, got {[component.name for component in components]}")
        self._handlers: dict[type[Effect], Callable[[str, Any], None]] = {**ports, PostEvent: self._forward}
        self._clock = clock
        #: (receivers, event). None: the event is routine.
        self._queue: deque[tuple[Collection[str] | None, Event]] = deque()
        #: The last routine event, until those that ignore it have caught up. Then its receivers, and those others.
        self._missed: Event | None = None
        self._concerned: list[str] = []
        self._ignoring: set[str] = set()
        #: Posted to every component before the next event.
        self._deferred: Event | None = None
        self._running = False
        self._broken: BaseException | None = None

    def post(self, component: str, event: Event) -> None:
        """Post `event` to one component: it is handled now, or after the queued events."""
        if component not in self._components:
            raise KeyError(f"no component {component!r}, want one of {', '.join(self._components)}")
        self._queue.append(((component,), event))
        if not self._running:
            self._drain()

    def broadcast(self, event: Event, *, is_routine: bool = False) -> None:
        """Post `event` to every component in order: it is handled now, or after the queued events.

        `is_routine`: leave out the components that declare `ignores_routine`.
        """
        self._queue.append((None if is_routine else self._components, event))
        if not self._running:
            self._drain()

    @property
    def is_idle(self) -> bool:
        """Whether no event is being handled."""
        return not self._running

    def post_deferred(self, event: Event | None) -> None:
        """Post `event` to every component just before the next event of any kind.

        Replaces an earlier deferred event that was not handled yet. None removes it.
        """
        self._deferred = event

    def flush_deferred(self) -> None:
        """Handle the deferred event now. Call this before reading a component's state."""
        if self._deferred is not None and not self._running:
            self._drain()

    def _drain(self) -> None:
        if self._broken is not None:
            if isinstance(self._broken, Exception):
                # Any caller may be the one that ends the process, so each gets the first error.
                raise self._broken
            raise RuntimeError("an earlier event was interrupted, so this runner accepts no more") from self._broken
        self._running = True
        if self._deferred is not None:
            self._queue.appendleft((self._components, self._deferred))
            self._deferred = None
        collects = gc.isenabled()  # As `GarbageCollectionPaused`, without its two calls for each event.
        try:
            gc.disable()
            while self._queue:
                receivers, event = self._queue.popleft()
                if receivers is None:
                    if self._missed is None:
                        self._find_concerned()
                    receivers, self._missed = self._concerned, event
                elif self._missed is not None and not self._ignoring.isdisjoint(receivers):
                    self._handle(sorted(self._ignoring), self._missed)
                    self._missed = None
                self._handle(receivers, event)
        except BaseException as error:
            self._broken = error
            raise
        finally:
            self._running = False
            if collects:
                gc.enable()

    def _find_concerned(self) -> None:
        self._ignoring = {name for name, each in self._components.items() if getattr(each, "ignores_routine", False)}
        self._concerned = [name for name in self._components if name not in self._ignoring]

    def _handle(self, receivers: Collection[str], event: Event) -> None:
        now = self._clock()
        for name in receivers:
            for effect in self._components[name].step(event, now):
                handler = self._handlers.get(type(effect))
                if handler is None:
                    wanted = ", ".join(kind.__name__ for kind in self._handlers)
                    raise LookupError(
                        f"component {name} returned {type(effect).__name__}, want an effect with a handler: {wanted}"
                    )
                handler(name, effect)

    def _forward(self, _: str, effect: PostEvent) -> None:
        self.post(effect.component, effect.event)


class GarbageCollectionPaused:
    """Context manager that pauses Python's cyclic garbage collector.

    Objects that a decision creates stay in use or are freed by reference counting, so searching them for cycles only
    costs time. The collector runs at the next allocation after the context.
    """

    # Not a generator: those are slower to enter and leave.
    __slots__ = ("_collected",)

    def __enter__(self) -> None:
        self._collected = gc.isenabled()
        gc.disable()

    def __exit__(self, *failure: object) -> None:
        if self._collected:
            gc.enable()


def effect_handler[E: Effect](
    kind: type[E], port: Callable[[str, E], None]
) -> tuple[type[Effect], Callable[[str, Effect], None]]:
    """Return an entry for the handler table of a `ComponentRunner`, which looks handlers up by the effect's class."""

    def handle(source: str, effect: Effect) -> None:
        assert isinstance(effect, kind)
        port(source, effect)

    return kind, handle


def derived_rng(seed: int, name: str) -> random.Random:
    """Return the random generator of component `name` in a run with `seed`.

    Generators are independent of each other and equal on every platform.
    """
    digest = hashlib.sha256(f"{seed}/{name}".encode()).digest()
    return random.Random(int.from_bytes(digest[:16], "big"))


#: Back-off after a failed proposal, unless another writer was just faster.
RETRY_DELAY = api.SECOND
RETRY_TIMER = "retry"
DELAY_TIMER = "agenda"

#: Another writer was faster. The next decision uses a newer view, so no back-off is needed.
OVERTAKEN = (api.OutOfSequence, api.NotFound, api.AlreadyExists)


class _Comparable(Protocol):
    def __lt__(self, other: Any, /) -> bool: ...


class ProposalItem[K](NamedTuple):
    """An atomic group of actions, the object that it is about, and the records to write once it is committed."""

    about: K
    actions: tuple[api.Action, ...]
    records: tuple[Record, ...] = ()


class SettledProposal[K](NamedTuple):
    """The result of a proposal."""

    effects: list[Effect]
    #: The objects of committed groups.
    committed: list[K]
    #: The objects of the other groups, each with the reason.
    refused: list[tuple[K, Exception]]

    @property
    def again(self) -> list[K]:
        """The objects to check again, since their groups were not committed."""
        return [about for about, _ in self.refused]


class ProposalQueue[K]:
    """One proposal at a time: the way in which a component changes the store.

    A decision on a view without the last proposal would be made twice, for example create the same task again. So the
    next decision waits for the result. After an error that may repeat, it also waits for `RETRY_DELAY`.

    A component passes `Proposed` to `on_proposal_result`, and calls `resume` when the timer `RETRY_TIMER` fires. It
    decides whenever the queue is not busy.

    Args:
        name: Begins the tags, for a component with several queues.
    """

    def __init__(self, name: str = "") -> None:
        self._name = name
        self._items: Sequence[ProposalItem[K]] = ()
        self._groups = 0
        #: That of the proposal that is under way; None if there is none.
        self._tag: str | None = None
        #: Whether a proposal is under way, or the back-off after a failed one.
        self.is_busy = False
        #: Number of proposals in all terms, so that a late result is not taken for another one.
        self._count = 0

    def reset(self) -> None:
        """Ignore the result of the current proposal."""
        self._tag, self.is_busy = None, False

    def propose(self, items: Sequence[ProposalItem[K]]) -> list[Effect]:
        effects = self.propose_changes(api.Changes(tuple(item.actions for item in items)))
        self._items = items
        return effects

    def propose_changes(self, changes: api.Changes) -> list[Effect]:
        """Propose changes without an object for each group: the result lists neither committed nor refused ones."""
        assert not self.is_busy, "a second proposal before the end of the first"
        self._items, self._groups = (), len(changes.groups)
        self._count += 1
        self._tag, self.is_busy = f"{self._name}{self._count}", True
        return [Propose(changes, self._tag)]

    def awaits(self, event: Proposed) -> bool:
        """Return whether the event is the result of the current proposal, not of one before the last reset."""
        return event.tag == self._tag

    def on_proposal_result(self, event: Proposed, now: api.Instant) -> SettledProposal[K]:
        """Return the records of committed items and what became of each object. After an error, back off.

        Results of proposals before the last reset are ignored.
        """
        if not self.awaits(event):
            return SettledProposal([], [], [])
        self.reset()
        items, self._items = self._items, ()
        if event.error is not None:
            why = {"error": str(event.error), "groups": self._groups}
            failed = [(item.about, event.error) for item in items]
            return SettledProposal([Record("proposal-failed", why), *self._back_off(now)], [], failed)
        if not event.refused:
            return SettledProposal(
                [each for item in items for each in item.records], [item.about for item in items], []
            )
        errors = {refusal.group: refusal.error for refusal in event.refused}
        committed = [item for number, item in enumerate(items) if number not in errors]
        effects: list[Effect] = [record for item in committed for record in item.records]
        lasting = sorted({str(error) for error in errors.values() if not isinstance(error, OVERTAKEN)})
        if lasting:
            effects += [Record("proposal-refused", {"errors": lasting}), *self._back_off(now)]
        refused = [(items[number].about, errors[number]) for number in sorted(errors)] if items else []
        return SettledProposal(effects, [item.about for item in committed], refused)

    def _back_off(self, now: api.Instant) -> list[Effect]:
        self.is_busy = True
        return [SetTimer(RETRY_TIMER, api.after(now, RETRY_DELAY))]

    def resume(self) -> None:
        """End the back-off."""
        self.is_busy = self._tag is not None


class DelayQueue[D: _Comparable]:
    """Items with a time at which they are due, behind a single timer."""

    def __init__(self) -> None:
        self._due: dict[D, api.Instant] = {}
        #: (instant, item). An entry is void if `_due` has another time.
        self._heap: list[tuple[api.Instant, D]] = []
        self._set: api.Instant | None = None

    def schedule(self, item: D, at: api.Instant | None) -> None:
        """Set the time of an item, in place of an earlier one; None removes the item."""
        if at is None:
            self._due.pop(item, None)
        elif self._due.get(item) != at:
            self._due[item] = at
            heapq.heappush(self._heap, (at, item))

    def __contains__(self, item: D) -> bool:
        return item in self._due

    def time_of(self, item: D) -> api.Instant | None:
        """Return when the item is due; None if it is not in the queue."""
        return self._due.get(item)

    def pop_due(self, now: api.Instant) -> list[D]:
        taken: list[D] = []
        while self._heap and self._heap[0][0] <= now:
            at, item = heapq.heappop(self._heap)
            if self._due.get(item) == at:
                del self._due[item]
                taken.append(item)
        return taken

    def timer(self) -> list[Effect]:
        """Return the effect that sets the timer to the next time, if it changed."""
        while self._heap and self._due.get(self._heap[0][1]) != self._heap[0][0]:
            heapq.heappop(self._heap)
        first = self._heap[0][0] if self._heap else None
        if first == self._set:
            return []
        self._set = first
        return [CancelTimer(DELAY_TIMER)] if first is None else [SetTimer(DELAY_TIMER, first)]

    def on_timer(self) -> None:
        """Handle the timer. `timer` sets it again."""
        self._set = None
