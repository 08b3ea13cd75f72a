"""Clock, timers and seeds of a live process, as a `ComponentRunner` needs them."""

import asyncio
import gc
import secrets
import time
from collections.abc import Callable
from typing import Any

from swarmlab import api


class LiveClock:
    """Wall-clock time that never goes back: the time at the start plus the monotonic time since then."""

    def __init__(self) -> None:
        self._offset = time.time_ns() - time.monotonic_ns()

    def __call__(self) -> api.Instant:
        return api.Instant(self._offset + time.monotonic_ns())


class FailureSignal:
    """The first exception of a callback. The event loop alone would only log it.

    A component that failed halfway must not go on. The callbacks of a `ComponentRunner` run through `guard`, and its
    owner awaits `wait` beside its other tasks.
    """

    def __init__(self) -> None:
        self._failure: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def guard[**P](self, action: Callable[P, object]) -> Callable[P, None]:
        """Return `action` as a callback that records its exception."""

        def guarded(*args: P.args, **kwargs: P.kwargs) -> None:
            try:
                action(*args, **kwargs)
            except Exception as error:
                # Only the first counts: the later ones may be its consequences.
                if not self._failure.done():
                    self._failure.set_exception(error)

        return guarded

    async def wait(self) -> None:
        """Wait for the first failure and raise it."""
        await asyncio.shield(self._failure)


async def cancel_and_wait(*tasks: asyncio.Task[Any]) -> None:
    """Cancel the tasks and wait until they have ended. Their results and errors are dropped."""
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


async def begin_serving(server: asyncio.Server) -> asyncio.Server:
    """Start a server that was created with `start_serving=False`. Without that, a cancelled start keeps its socket."""
    try:
        await server.start_serving()
    except BaseException:
        server.close()
        raise
    return server


class LoopTimers:
    """Named timers of the components of one `ComponentRunner`, on the running event loop."""

    def __init__(self, clock: Callable[[], api.Instant], fire: Callable[[str, str], None]) -> None:
        self._clock = clock
        self._fire = fire
        self._loop = asyncio.get_running_loop()
        self._handles: dict[tuple[str, str], asyncio.TimerHandle] = {}
        self._closed = False

    def set(self, owner: str, name: str, at: api.Instant) -> None:
        """Call `fire(owner, name)` at `at`. An earlier timer of that owner and name is replaced."""
        if self._closed:
            return
        self.cancel(owner, name)
        delay = max(0, at - self._clock()) / 1e9
        self._handles[owner, name] = self._loop.call_later(delay, self._on_due, owner, name)

    def cancel(self, owner: str, name: str) -> None:
        handle = self._handles.pop((owner, name), None)
        if handle is not None:
            handle.cancel()

    def close(self) -> None:
        """Cancel all timers and ignore later ones."""
        self._closed = True
        for handle in self._handles.values():
            handle.cancel()
        self._handles.clear()

    def _on_due(self, owner: str, name: str) -> None:
        del self._handles[owner, name]
        self._fire(owner, name)


def freeze_gc() -> None:
    """Exclude all existing objects from garbage collection, and collect later ones less often.

    Call it when the process has started: a full collection stops the process, and now it examines only later objects.
    """
    gc.collect()
    gc.freeze()
    gc.set_threshold(20_000, 10, 10)


def new_seed() -> int:
    """Return a seed from the operating system, for a cluster without a configured one."""
    return secrets.randbits(63)
