"""Enforces the deadline of built-in strategies and plugins, which run inside the manager's process.

A signal interrupts the main thread, which makes the decisions. Only strategy code is aborted, at its next Python
instruction. The manager's own code is allowed to finish first, and so is a call in C, for example of NumPy.
"""

import signal
import sys
import threading
import time
from collections.abc import Callable
from types import FrameType

from swarmlab import api
from swarmlab.plugin_host.calls.caller import PluginCaller
from swarmlab.plugin_host.calls.circuit_breaker import CallCancelled

#: Seconds until the interrupt is tried again, if the manager's own code is running at the deadline.
_RETRY_SECONDS = 0.002
_LIBRARIES = sys.stdlib_module_names | {"msgspec", "numpy", "pluggy"}
#: Stateless helper modules of the manager that strategies call, and that are therefore safe to interrupt.
_FOR_STRATEGIES = tuple(f"swarmlab.plugin.{name}" for name in ("filling", "groups", "placing", "resource_shares"))
_BASE_CLASSES = ("swarmlab.plugin.strategy", "swarmlab.plugin.sorting_strategy")
#: The fallback strategy. It is never interrupted, since no other strategy could take over.
_FALLBACK_STRATEGY = "spread"


class CallInterrupted(CallCancelled):
    """The deadline of a call inside the manager has passed."""


def run_interruptible[T](work: Callable[[], T], due: Callable[[], api.Instant], now: Callable[[], api.Instant]) -> T:
    """Return the result of `work`, or abort it with `CallInterrupted` once the deadline `due()` has passed.

    Time in which this thread did not run does not count: a busy or suspended machine is no fault of a strategy. Other
    threads than the main one are never interrupted.
    """
    if threading.current_thread() is not threading.main_thread():
        return work()
    began, began_running = now(), time.thread_time_ns()

    def seconds_left() -> float:
        stalled = now() - began - (time.thread_time_ns() - began_running)
        return (due() + max(stalled, 0) - now()) / api.SECOND

    def on_alarm(_: int, frame: FrameType | None) -> None:
        left = seconds_left()
        if left <= 0 and _is_of_strategy(frame) and _find_called(frame) != _FALLBACK_STRATEGY:
            raise CallInterrupted
        signal.setitimer(signal.ITIMER_REAL, max(left, _RETRY_SECONDS))

    handler = signal.signal(signal.SIGALRM, on_alarm)
    earlier, _ = signal.setitimer(signal.ITIMER_REAL, max(seconds_left(), _RETRY_SECONDS))
    try:
        return work()
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, handler)
        if earlier:
            signal.setitimer(signal.ITIMER_REAL, max(earlier - (now() - began) / api.SECOND, _RETRY_SECONDS))


def _find_called(frame: FrameType | None) -> str:
    """Return the name of the strategy or plugin in the innermost timed call on the stack; "" if there is none.

    The running frame alone does not tell, since unrelated code such as a finalizer may run within the call.
    """
    while frame is not None:
        if frame.f_code is PluginCaller.call_with_timeout.__code__:
            return str(frame.f_locals["plugin"])
        frame = frame.f_back
    return ""


def _is_of_strategy(frame: FrameType | None) -> bool:
    """Return whether the frame runs code of a strategy or plugin other than the fallback, and may be aborted."""
    is_of_strategy = False
    while frame is not None:
        module = str(frame.f_globals.get("__name__"))
        if module in _BASE_CLASSES and "self" in frame.f_locals:
            module = type(frame.f_locals["self"]).__module__
        if module == f"swarmlab_strategies.{_FALLBACK_STRATEGY}":
            return False
        is_library = module.partition(".")[0] in _LIBRARIES or module.startswith("namedtuple_")
        if not is_library and module not in (*_FOR_STRATEGIES, *_BASE_CLASSES):
            if module.startswith("swarmlab."):
                break
            is_of_strategy = True
        frame = frame.f_back
    return is_of_strategy
