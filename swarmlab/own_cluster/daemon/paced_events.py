"""Spreads a burst of events over turns of the event loop."""

import asyncio
from collections import deque
from collections.abc import Callable

from swarmlab.edges.loop_driver import FailureSignal
from swarmlab.framework.component import Event

#: Each event may cost a write to the disk. Heartbeats get their turn after so many.
EVENTS_PER_TURN = 100


class PacedEvents:
    """Passes events to `handle` in their order, from the next turn of the loop on."""

    def __init__(self, handle: Callable[[Event], None], failure_signal: FailureSignal) -> None:
        self._handle = handle
        self._guarded_turn = failure_signal.guard(self._turn)
        self._events: deque[Event] = deque()
        self._is_scheduled = False

    def put(self, event: Event) -> None:
        self._events.append(event)
        self._schedule()

    def flush(self) -> None:
        """Handle all waiting events now."""
        while self._events:
            self._handle(self._events.popleft())

    def _schedule(self) -> None:
        if self._events and not self._is_scheduled:
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._guarded_turn)

    def _turn(self) -> None:
        self._is_scheduled = False
        for _ in range(min(len(self._events), EVENTS_PER_TURN)):
            self._handle(self._events.popleft())
        self._schedule()
