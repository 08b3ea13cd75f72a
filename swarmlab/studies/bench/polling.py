"""Waits for what other processes do."""

import time
from collections.abc import Callable

from swarmlab import api

#: Time limit of a step of a cluster, on a busy machine.
STEP_SECONDS = 120.0


def wait_until[T](
    find: Callable[[], T | None],
    what: str | Callable[[], object],
    seconds: float = STEP_SECONDS,
    *,
    pause: float = 0.2,
    ignored: tuple[type[Exception], ...] = (RuntimeError, api.StateError),
    raises: type[Exception] = api.StateError,
) -> T:
    """Return the first true result of `find`. Errors in `ignored` count as false; a timeout names the last one."""
    deadline = time.monotonic() + seconds
    while True:
        failure = None
        try:
            if result := find():
                return result
        except ignored as error:
            failure = error
        if time.monotonic() > deadline:
            text = f"not true after {seconds:g} s: {what() if callable(what) else what}"
            raise raises(f"{text}: {failure}" if failure else text) from failure
        time.sleep(pause)
