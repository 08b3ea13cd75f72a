"""Coroutines in virtual time: tasks, futures and flags on an `EventQueue`."""

from collections.abc import Callable, Coroutine, Generator
from typing import Any

from swarmlab import api
from swarmlab.framework.component.virtual_time import EventQueue


class SimFuture[T]:
    """A result for which one task waits. The first result counts."""

    def __init__(self) -> None:
        self.on_done: Callable[[], object] = lambda: None
        self._outcome: tuple[Any, Exception | None] | None = None

    def finish(self, result: T | None = None, error: Exception | None = None) -> None:
        if self._outcome is None:
            self._outcome = result, error
            self.on_done()

    def __await__(self) -> Generator[SimFuture[T], None, T]:
        if self._outcome is None:
            yield self
        assert self._outcome is not None, "a task continues only after the result"
        result: T = self._outcome[0]
        if self._outcome[1] is not None:
            raise self._outcome[1]
        return result


class CoroutineTask:
    """Runs a coroutine that awaits only `SimFuture`s. Each step is an event; an exception ends the simulation."""

    def __init__(self, events: EventQueue, coroutine: Coroutine[Any, Any, None]) -> None:
        self._events = events
        self._coroutine = coroutine
        self.is_done = False
        self._schedule()

    def cancel(self) -> None:
        """End the coroutine where it waits. It must not be the caller."""
        self.is_done = True
        self._coroutine.close()

    def _schedule(self) -> None:
        self._events.schedule_at(self._events.now, self._step)

    def _step(self) -> None:
        if self.is_done:
            return
        try:
            self._coroutine.send(None).on_done = self._schedule
        except StopIteration:
            self.is_done = True


class SimFlag:
    """A flag for which one task waits, like `asyncio.Event`."""

    def __init__(self) -> None:
        self._future: SimFuture[None] = SimFuture()
        self._is_set = False

    def set(self) -> None:
        self._is_set = True
        self._future.finish()

    def clear(self) -> None:
        if self._is_set:
            self._is_set, self._future = False, SimFuture()

    async def wait(self) -> None:
        await self._future


def sleep(events: EventQueue, seconds: float) -> SimFuture[None]:
    """Return a future that ends after this time."""
    future: SimFuture[None] = SimFuture()
    events.schedule_after(api.seconds(seconds), future.finish)
    return future
