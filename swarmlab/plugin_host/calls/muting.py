"""Suppresses plugin output while metrics place hypothetical tasks, which far outnumber the real tasks of a run."""

import sys
from collections.abc import Callable
from contextlib import redirect_stderr, redirect_stdout
from contextvars import ContextVar
from typing import Any, TextIO

#: True during `call_muted`. The flag is sent along with each call to a plugin process.
IS_MUTED = ContextVar("is muted", default=False)


class _MutableStream:
    """Stream wrapper that discards writes made inside `call_muted`, and passes on all other writes.

    Other threads may write to the stream meanwhile, and a logger may keep a reference to it afterwards.
    """

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream

    def write(self, text: str) -> int:
        return len(text) if IS_MUTED.get() else self._stream.write(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)


def call_muted[T](work: Callable[[], T]) -> T:
    """Return the result of `work`, during which `print` and `breakpoint` have no effect."""
    if IS_MUTED.get():
        return work()
    out: Any = _MutableStream(sys.stdout)
    errors: Any = _MutableStream(sys.stderr)
    token, debugger = IS_MUTED.set(True), sys.breakpointhook
    sys.breakpointhook = lambda *_, **__: None
    try:
        with redirect_stdout(out), redirect_stderr(errors):
            return work()
    finally:
        sys.breakpointhook = debugger
        IS_MUTED.reset(token)
