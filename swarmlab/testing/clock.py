"""A clock that only tests advance."""

from collections.abc import Callable

from swarmlab import api
from swarmlab.framework.component.virtual_time import EventQueue

#: First instant of virtual time.
START = api.Instant(1_000_000_000_000_000_000)


class VirtualClock(EventQueue):
    """An event queue that begins at `START`, with short names for tests."""

    def __init__(self) -> None:
        super().__init__(START)

    @property
    def elapsed(self) -> float:
        """Seconds since the start."""
        return (self.now - self.start) / 1e9

    def at(self, when: api.Instant, action: Callable[[], None]) -> None:
        self.schedule_at(when, action)

    def later(self, span: api.Duration | int, action: Callable[[], None]) -> None:
        self.schedule_at(api.after(self.now, span), action)

    def advance(self, span: api.Duration | int) -> None:
        self.run_until(api.after(self.now, span))

    def stand_still(self, span: api.Duration | int) -> None:
        """Advance without running actions, like a suspended process; overdue actions run late."""
        self.now = api.after(self.now, span)
