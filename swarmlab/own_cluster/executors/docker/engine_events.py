"""Events of task containers: one stream of the engine for all watches."""

import asyncio
import contextlib
import logging
import time
from collections.abc import Callable, Iterator, Mapping
from typing import Any

import msgspec

from swarmlab import api
from swarmlab.edges.docker.engine import Engine
from swarmlab.edges.loop_driver import cancel_and_wait

_log = logging.getLogger(__name__)

#: Label of every task container: the task's id. Events carry the labels.
TASK_LABEL = "swarmlab.task"
_FILTERS = {"type": ["container"], "event": ["die", "oom", "destroy", "health_status"], "label": [TASK_LABEL]}
#: Podman has other names, and a label without a value matches nothing there.
_PODMAN_FILTERS = {"type": ["container"], "event": ["died", "remove", "health_status"]}
#: Pause before the stream is opened again.
RETRY_SECONDS = 0.5
#: Pause between two checks that the engine answers. The stream of one that hangs or shuts down stays open.
PING_SECONDS = 1.0
#: Through ssh, each check is a login, and firewalls limit their rate.
SSH_PING_SECONDS = 30.0


class ContainerWatch:
    """Counts the events of one task's container, and the interruptions in which one may have been missed.

    `version` grows with each. An inspection stays valid while `version` is the same and `is_connected` is true.
    """

    def __init__(self, events: EngineEvents) -> None:
        self._events = events
        self.version = 0
        self._waiting: list[asyncio.Future[None]] = []

    @property
    def is_connected(self) -> bool:
        """Whether the stream is open, so that no event is missed."""
        return self._events.connected

    async def wait_changed(self, since: int, seconds: float | None = None) -> None:
        """Return when `version` is no longer `since`, or after `seconds`."""
        if self.version != since:
            return
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.append(future)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await future

    def notify(self) -> None:
        """Increase `version` and wake the waiting callers."""
        self.version += 1
        waiting, self._waiting = self._waiting, []
        for future in waiting:
            if not future.done():
                future.set_result(None)


class EngineEvents:
    """The event stream. It reconnects when it breaks; then every watch is notified."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self.connected = False
        #: When the stream was last opened.
        self.connected_at = api.Instant(0)
        #: Whether the engine answered its last ping. A stream may also end for other reasons, as behind a proxy.
        self.answers = True
        #: They are called when `answers` changes.
        self.subscribers: list[Callable[[], None]] = []
        self._watches: dict[str, list[ContainerWatch]] = {}
        self._listener: asyncio.Task[None] | None = None
        self._first_attempt = asyncio.Event()

    async def open(self) -> None:
        """Start to read events. Return after the first attempt to connect. A second call does nothing."""
        if self._listener is None:
            self._listener = asyncio.create_task(self._listen(), name="engine events")
        await self._first_attempt.wait()

    @contextlib.contextmanager
    def watch(self, task_id: str) -> Iterator[ContainerWatch]:
        """Watch the container of a task while the context is entered."""
        watch = ContainerWatch(self)
        self._watches.setdefault(task_id, []).append(watch)
        try:
            yield watch
        finally:
            self._watches[task_id].remove(watch)
            if not self._watches[task_id]:
                del self._watches[task_id]

    async def close(self) -> None:
        """End the stream."""
        listener, self._listener = self._listener, None
        if listener is not None:
            await cancel_and_wait(listener)

    async def _listen(self) -> None:
        while True:
            before = self.connected_at
            try:
                await self._read()
            except* api.ExecutorError as errors:
                if self.connected_at != before or not self._first_attempt.is_set():
                    _log.warning("engine_silent error=%s", errors.exceptions[0])
            except* msgspec.DecodeError, KeyError, TypeError:
                _log.exception("events_unreadable url=%s", self._engine.url)
            self._set_connected(False)
            await asyncio.sleep(RETRY_SECONDS)

    async def _read(self) -> None:
        await self.ping()
        filters = _PODMAN_FILTERS if await self._engine.is_podman() else _FILTERS
        async with asyncio.TaskGroup() as group:
            pinging = group.create_task(self._keep_pinging(), name="engine pings")
            async with self._engine.follow_events(filters) as events:
                self.connected_at = api.Instant(time.time_ns())
                self._set_connected(True)
                try:
                    async for event in events:
                        self._deliver(event)
                finally:
                    self.connected = False  # At once: the group needs some turns of the loop to end.
            pinging.cancel()

    async def _keep_pinging(self) -> None:
        while True:
            await asyncio.sleep(SSH_PING_SECONDS if self._engine.uses_ssh else PING_SECONDS)
            await self.ping()

    async def ping(self) -> None:
        """Update `answers`. Raises `EngineUnavailableError`."""
        before = self.answers
        try:
            await self._engine.ping()
            self.answers = True
        except api.ExecutorError:
            self.answers = False
            raise
        finally:
            for notify in self.subscribers if self.answers != before else ():
                notify()

    def _deliver(self, event: Mapping[str, Any]) -> None:
        for watch in self._watches.get(event["Actor"]["Attributes"].get(TASK_LABEL, ""), ()):
            watch.notify()

    def _set_connected(self, connected: bool) -> None:
        self.connected = connected
        self._first_attempt.set()
        for watches in self._watches.values():
            for watch in watches:
                watch.notify()
