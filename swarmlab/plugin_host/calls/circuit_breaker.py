"""Timeouts and circuit breakers for calls of plugins in a live cluster."""

from collections import deque
from collections.abc import Callable
from typing import Literal, Protocol

from swarmlab import api
from swarmlab.api.errors import find_user_line

#: "closed": calls are made. "open": calls are blocked. "half-open": one trial call decides.
State = Literal["closed", "open", "half-open"]


class DeadlineExceeded(Exception):
    """A call was aborted at its deadline, or its process died. Only in the second case is there a message."""


class CodeInterrupted(DeadlineExceeded):
    """A call inside the manager was interrupted, so the state of its strategy may be incomplete."""


class PluginTimeout(api.PluginError):
    """A plugin call exceeded its timeout, or its process died. `why` describes a crash; it is "" for a timeout."""

    #: When the call began.
    began = api.Instant(0)

    def __init__(self, plugin: str, hook: str, span: api.Duration, why: str = "", scope: str = "") -> None:
        super().__init__(plugin, hook, why or f"took longer than {span / api.SECOND:g} s and was given up")
        self.is_crash = bool(why)
        #: The hook and service of the call, from `to_scope`; empty if the call was not for one service.
        self.scope = scope


class LimitExceeded(api.PluginError):
    """A call in a simulation that reached a limit of real time ("too-slow") or memory ("too-large")."""

    def __init__(self, plugin: str, hook: str, message: str, status: Literal["too-slow", "too-large"]) -> None:
        super().__init__(plugin, hook, message)
        self.status = status


class InvalidResult(ValueError):
    """A result that breaks the rules of the API. `PluginCaller` adds the names of the plugin and its hook."""

    def describe(self) -> str:
        """Return the message, plus the file and line in the plugin's code if the error was raised through it."""
        return f"{self}{find_user_line(self)}"


class CallCancelled(BaseException):
    """Unwinds the manager's side of an aborted plugin call. A BaseException, so `except Exception` misses it."""


class DeadlineRunner(Protocol):
    """Port that runs calls with a deadline. A simulation has none, because its time stands still during calls."""

    def now(self) -> api.Instant:
        """Return the current time."""

    def run[T](self, work: Callable[[], T], due: Callable[[], api.Instant]) -> T:
        """Return the result of `work`, or raise its exception.

        Raises:
            DeadlineExceeded: `due()` has passed, and the work was ended.
        """


class FaultPolicy(api.Value, frozen=True, kw_only=True):
    """Timeouts of plugin calls, and settings of the circuit breakers."""

    #: Timeout of hooks and of the other methods of a strategy; nested calls of other plugins do not count.
    hook: api.Duration = api.SECOND
    #: Timeout of `place` and `rebalance`, unless the strategy sets `deadline_seconds`.
    decision: api.Duration = api.Duration(5 * api.SECOND)
    #: Upper limit for the timeout that a strategy may set; 0: no limit.
    longest_decision: api.Duration = api.Duration(0)
    #: Number of faults within `window` that opens the breaker. A single timeout opens it at once.
    faults: int = 3
    window: api.Duration = api.MINUTE
    #: First duration of the open state. It doubles after each failed trial call, up to `longest`.
    back_off: api.Duration = api.Duration(10 * api.SECOND)
    longest: api.Duration = api.Duration(10 * api.MINUTE)


class BreakerChange(api.Value, frozen=True, kw_only=True):
    """Change of a circuit breaker's state."""

    plugin: str
    hook: str
    state: State
    #: Message of the last fault.
    error: str
    #: Duration of the open state; 0 for the other states.
    span: api.Duration = api.Duration(0)


class CircuitBreaker:
    """Circuit breaker for one hook of one plugin."""

    def __init__(self, plugin: str, hook: str, limits: FaultPolicy, on_change: Callable[[BreakerChange], None]) -> None:
        self.plugin = plugin
        self.hook = hook
        self.state: State = "closed"
        #: Number of all faults so far.
        self.faults = 0
        self.error = ""
        #: `is_failing`: the last call failed. `is_single_timeout`: that failure was a timeout or crash that did not
        #: follow another failure, so it may be a one-off.
        self.is_failing = self.is_single_timeout = False
        #: Time of the last fault.
        self.at: api.Instant | None = None
        #: End of the open state: the next call is a trial.
        self.blocked_until: api.Instant | None = None
        self._limits = limits
        self._on_change = on_change
        self._recent: deque[api.Instant] = deque()
        self._back_off = limits.back_off

    def allows_call(self, now: api.Instant) -> bool:
        """Return whether a call may be made now. After the back-off an open breaker becomes half-open."""
        if self.state == "open" and not self.backs_off(now):
            self._change_state("half-open")
        return self.state != "open"

    def backs_off(self, now: api.Instant) -> bool:
        """Return whether the back-off is still running at `now`, so that no trial call is allowed yet."""
        return self.blocked_until is not None and now < self.blocked_until

    def record_failure(self, error: str, now: api.Instant, *, at_once: bool) -> None:
        """Record a fault. `at_once` opens the breaker whatever the number of faults."""
        self.faults += 1
        self.is_single_timeout = at_once and not self.is_failing
        self.error, self.at, self.is_failing = error, now, True
        self._recent.append(now)
        while api.after(self._recent[0], self._limits.window) <= now:
            self._recent.popleft()
        if self.state == "half-open":
            self._back_off = min(api.Duration(2 * self._back_off), self._limits.longest)
        elif not at_once and len(self._recent) < self._limits.faults:
            return
        self.open_until(api.after(now, self._back_off))

    def open_until(self, end: api.Instant) -> None:
        """Open the breaker, which blocks all calls until `end`."""
        self.blocked_until = end
        if self.state != "open":
            self._change_state("open")

    def record_success(self) -> None:
        """Record a valid result."""
        self.is_failing = False
        if self.state == "half-open":
            self.blocked_until = None
            self._recent.clear()
            self._back_off = self._limits.back_off
            self._change_state("closed")

    def _change_state(self, state: State) -> None:
        self.state = state
        span = self._back_off if state == "open" else api.Duration(0)
        self._on_change(BreakerChange(plugin=self.plugin, hook=self.hook, state=state, error=self.error, span=span))


class _CallFrame:
    """A running call of a plugin."""

    __slots__ = ("due", "hook", "plugin", "scope", "since", "span")

    def __init__(self, plugin: str, hook: str, scope: str, since: api.Instant, span: api.Duration) -> None:
        self.plugin = plugin
        self.hook = hook
        self.scope = scope
        self.since = since
        self.span = span
        self.due = api.after(since, span)


class CallStack:
    """Nested calls that are running, the innermost last. Each has its own timeout."""

    def __init__(self, now: Callable[[], api.Instant]) -> None:
        self._now = now
        self._frames: list[_CallFrame] = []
        self._last_read: _CallFrame | None = None

    def push(self, plugin: str, hook: str, span: api.Duration, scope: str = "") -> None:
        """Start a call with the timeout `span`."""
        self._frames.append(_CallFrame(plugin, hook, scope, self._now(), span))

    def pop(self) -> None:
        """End the innermost call, and extend the enclosing call's deadline by the time that the ended call took."""
        ended = self._frames.pop()
        if self._frames:
            outer = self._frames[-1]
            outer.due = api.after(outer.due, self._now() - ended.since)

    def deadline(self) -> api.Instant:
        """Return the deadline of the innermost running call. Safe to call from another thread."""
        frames = tuple(self._frames)
        if not frames:
            return api.after(self._now(), api.SECOND)
        self._last_read = frames[-1]
        return frames[-1].due

    def timeout_error(self, why: str = "") -> PluginTimeout:
        """Return a `PluginTimeout` for the overdue call: the innermost one when `deadline` was last called."""
        frame = self._last_read
        assert frame is not None, "nothing is overdue before anything is due"
        error = PluginTimeout(frame.plugin, frame.hook, frame.span, why, frame.scope)
        error.began = frame.since
        return error
