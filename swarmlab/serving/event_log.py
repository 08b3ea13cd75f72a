"""Log of the events that the components of a process recorded."""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable, Mapping
from typing import Any

import msgspec

from swarmlab import api
from swarmlab.api.logins import hide_logins
from swarmlab.edges import log_output

#: Maximum number of stored events.
MAX_EVENTS = 10_000
#: Fields whose value may be the id of a service or a node.
_ID_FIELDS = frozenset({"service", "node", "from", "to"})


class EventLog:
    """A bounded list of events. Readers can wait for new ones.

    `find_name` returns the name of a service or node by its id, or an empty text. The process log gets these names.
    """

    def __init__(
        self, clock: Callable[[], api.Instant], kept: int = MAX_EVENTS, find_name: Callable[[str], str] | None = None
    ) -> None:
        self._find_name = find_name
        self._clock = clock
        self._events: deque[api.LabEvent] = deque(maxlen=kept)
        self._next = 1
        self._updated = asyncio.Event()

    def record(self, component: str, name: str, fields: Mapping[str, Any]) -> None:
        """Add an event, and write it to the process log."""
        log_output.log_event(component, name, self._with_names(fields) if self._find_name else fields)
        text = hide_logins(msgspec.json.encode(fields, order="deterministic").decode())
        self._events.append(
            api.LabEvent(index=self._next, at=self._clock(), component=component, name=name, fields=text)
        )
        self._next += 1
        self._updated.set()
        self._updated = asyncio.Event()

    def _with_names(self, fields: Mapping[str, Any]) -> dict[str, Any]:
        """Return the fields with a name before each id, also those in lists: `service_name` for `service`."""
        assert self._find_name is not None, "only a log with names adds them"
        named: dict[str, Any] = {}
        for key, value in fields.items():
            if key in _ID_FIELDS and isinstance(value, str) and (name := self._find_name(value)):
                named[f"{key}_name"] = name
        for key, value in fields.items():
            is_table = isinstance(value, list) and all(isinstance(row, dict) for row in value)
            named[key] = list(map(self._with_names, value)) if is_table else value
        return named

    def since(self, index: int = 0) -> tuple[api.LabEvent, ...]:
        """Return the stored events after that index, oldest first."""
        return tuple(event for event in self._events if event.index > index)

    async def stream(self, index: int = 0) -> AsyncIterator[api.LabEvent]:
        """Yield the stored events after that index, then new ones. A reader that falls far behind misses some."""
        while True:
            updated = self._updated
            for event in self.since(index):
                index = event.index
                yield event
            await updated.wait()
