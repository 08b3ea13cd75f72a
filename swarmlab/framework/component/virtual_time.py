"""Virtual time: one queue of timed events, the timers of components, and random durations."""

import heapq
import math
import random
from collections.abc import Callable, Mapping
from functools import partial
from itertools import count
from typing import Any

import msgspec

from swarmlab import api
from swarmlab.api.quantities import parse_duration

#: 2026-01-01T00:00:00Z, so that instants in a log read as dates. No decision depends on it.
EPOCH = api.Instant(1_767_225_600_000_000_000)
_ENCODER = msgspec.json.Encoder(order="deterministic")


class LogLine(api.Value, frozen=True, kw_only=True):
    """Line of the decision log: an event of a component, with the virtual time since the start."""

    at: api.Duration
    component: str
    event: str
    fields: Mapping[str, Any]

    def encode(self) -> bytes:
        """Return the line as JSON with sorted keys, without a newline."""
        return encode_log_line(self.at, self.component, self.event, self.fields)


def encode_log_line(at: api.Duration, component: str, event: str, fields: Mapping[str, Any]) -> bytes:
    """Return `LogLine.encode` of these values."""
    return _ENCODER.encode({"at": at, "component": component, "event": event, **fields})


class ScheduledEvent(msgspec.Struct, eq=False):
    """Action with its virtual time. `action` is None once the event is cancelled."""

    at: api.Instant
    action: Callable[[], None] | None

    def cancel(self) -> None:
        self.action = None


class EventQueue:
    """Events ordered by virtual time; events of the same instant run in the order in which they were scheduled."""

    def __init__(self, start: api.Instant = EPOCH) -> None:
        self.start = start
        self.now = start
        #: Number of events that have run. It keeps growing in a cluster that never converges.
        self.steps = 0
        self._queue: list[tuple[api.Instant, int, ScheduledEvent]] = []
        self._order = count()

    def clock(self) -> api.Instant:
        return self.now

    def schedule_at(self, at: api.Instant, action: Callable[[], None]) -> ScheduledEvent:
        """Schedule `action` for `at`, or for now if that is in the past."""
        event = ScheduledEvent(at if at > self.now else self.now, action)
        heapq.heappush(self._queue, (event.at, next(self._order), event))
        return event

    def schedule_after(self, delay: api.Duration, action: Callable[[], None]) -> ScheduledEvent:
        return self.schedule_at(api.after(self.now, delay), action)

    def run_until(self, end: api.Instant) -> None:
        """Run all events up to and including `end`, then set the time to `end`."""
        while (due := self.next_due()) is not None and due <= end:
            self.step()
        self.now = max(self.now, end)

    def step(self) -> bool:
        """Run the next event at its time. Return False if none is scheduled."""
        while self._queue:
            at, _, event = heapq.heappop(self._queue)
            if event.action is not None:
                if at > self.now:
                    self.now = at
                self.steps += 1
                event.action()
                return True
        return False

    def next_due(self) -> api.Instant | None:
        """Return the time of the next event, or None."""
        queue = self._queue
        while queue and queue[0][2].action is None:
            heapq.heappop(queue)
        return queue[0][0] if queue else None


class Timers:
    """Named timers of the components of one machine. `close` cancels all of them when the machine stops."""

    def __init__(self, time: EventQueue, fire: Callable[[str, str], None]) -> None:
        self._time = time
        self._fire = fire
        self._set: dict[tuple[str, str], ScheduledEvent] = {}
        self._closed = False

    def set(self, owner: str, name: str, at: api.Instant) -> None:
        """Set a timer, or move it if it is already set."""
        if self._closed:
            return
        if (owner, name) in self._set:
            self.cancel(owner, name)
        self._set[owner, name] = self._time.schedule_at(at, partial(self._on_due, owner, name))

    def cancel(self, owner: str, name: str) -> None:
        event = self._set.pop((owner, name), None)
        if event is not None:
            event.cancel()

    def due(self) -> dict[tuple[str, str], api.Instant]:
        """Return {(owner, name): time} of all timers that are set."""
        return {key: event.at for key, event in self._set.items()}

    def postpone(self, until: api.Instant) -> None:
        """Delay all timers that are due before `until`, as for a process that is stopped and continues then."""
        for (owner, name), at in sorted(self.due().items(), key=lambda timer: timer[1]):
            if at < until:
                self.set(owner, name, until)

    def close(self) -> None:
        """Cancel all timers and ignore later calls of `set`."""
        self._closed = True
        for event in self._set.values():
            event.cancel()
        self._set.clear()

    def _on_due(self, owner: str, name: str) -> None:
        del self._set[owner, name]
        self._fire(owner, name)


_WANTED = "span {!r}: wanted a duration, or one with its sigma such as 200ms~0.5"
#: Largest sigma. With it, one draw in a thousand is already five million times the median.
_WIDEST = 5.0


class RandomDuration(api.Value, frozen=True, kw_only=True):
    """Random duration: `median` times a log-normal factor with `sigma`, at least `least`."""

    median: api.Duration
    sigma: float = 0.0
    least: api.Duration = api.Duration(0)

    def draw(self, rng: random.Random) -> api.Duration:
        factor = math.exp(self.sigma * rng.gauss(0.0, 1.0)) if self.sigma else 1.0
        return api.Duration(max(self.least, round(self.median * factor)))

    @classmethod
    def parse(cls, text: str) -> RandomDuration:
        """Parse a duration such as "200ms", or one with a sigma: "200ms~0.5".

        Raises `InvalidSpec` if the text is neither.
        """
        span, tilde, width = text.partition("~")
        try:
            median, sigma = parse_duration(span), float(width) if tilde else 0.0
        except (api.InvalidSpec, ValueError) as error:
            raise api.InvalidSpec(_WANTED.format(text)) from error
        if median < 0 or not 0 <= sigma <= _WIDEST:
            raise api.InvalidSpec(_WANTED.format(text))
        return cls(median=median, sigma=sigma)


def bernoulli(rng: random.Random, probability: float) -> bool:
    """Return True with this probability. It always draws once, so other draws do not depend on `probability`."""
    return rng.random() < probability
