"""Waiting in tests, with timeouts that are long enough for a busy machine."""

import asyncio
import inspect
import time
from collections.abc import Callable, Sequence
from typing import Any

#: Timeout for events that normally take up to a few seconds. Less than the timeout of a test.
PATIENCE_SECONDS = 120


def _grow_pause(pause: float, begun: float) -> float:
    """Return the pause before the next check. In a long wait, frequent checks would take the processor from others."""
    return max(pause, min((time.monotonic() - begun) / 10, 0.2))


def wait_until(holds: Callable[[], object], describe: Callable[[], object], pause: float = 0.02) -> None:
    """Wait until `holds` is true. After the timeout, raise with the text that `describe` returns."""
    begun = time.monotonic()
    while not holds():
        assert time.monotonic() < begun + PATIENCE_SECONDS, (
            f"not true after {PATIENCE_SECONDS} s: {describe() if callable(describe) else describe}"
        )
        time.sleep(_grow_pause(pause, begun))


async def until(
    find: Callable[[], Any],
    what: str | Callable[[], object] = "",
    seconds: float = PATIENCE_SECONDS,
    *,
    pause: float = 0.005,
    ignored: tuple[type[Exception], ...] = (),
) -> Any:
    """Return the first true result of `find`, which may be asynchronous. Errors in `ignored` count as false."""
    begun = time.monotonic()
    while True:
        failure = ""
        try:
            found = find()
            if result := await found if inspect.isawaitable(found) else found:
                return result
        except ignored as error:
            failure = f" ({error})"
        assert time.monotonic() < begun + seconds, (
            f"not true after {seconds:g} s{failure}: {what() if callable(what) else what}"
        )
        await asyncio.sleep(_grow_pause(pause, begun))


def with_timeout_flag(words: Sequence[str]) -> list[str]:
    """Return the arguments of a command that waits, with the timeout of the tests."""
    found = list(words)
    if "--wait" in found and "--timeout" not in found:
        place = found.index("--wait")
        found[place:place] = ["--timeout", f"{PATIENCE_SECONDS}s"]
    return found
