"""Drops what plugins print about tasks that do not exist. Metrics place such tasks, far more than a run has."""

import sys
from collections.abc import Callable
from contextlib import redirect_stderr, redirect_stdout
from contextvars import ContextVar
from typing import Any, TextIO

#: Whether `call_muted` runs. Each call of a plugin process carries it there.
IS_MUTED = ContextVar("is muted", default=False)


class _MutableStream:
    """Drops text only during `call_muted`: other threads write to it meanwhile, and a logger may keep it."""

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
