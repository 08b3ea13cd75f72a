"""Calls plugins and strategies with a timeout and a circuit breaker."""

from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api import summarize_exception
from swarmlab.api.errors import RAISED
from swarmlab.plugin.strategy import Strategy
from swarmlab.plugin_host.calls.circuit_breaker import (
    BreakerChange,
    CallCancelled,
    CallStack,
    CircuitBreaker,
    CodeInterrupted,
    DeadlineExceeded,
    DeadlineRunner,
    FaultPolicy,
    InvalidResult,
    PluginTimeout,
)
from swarmlab.plugin_host.calls.failing_rules import RuleBackOff
from swarmlab.plugin_host.calls.tracebacks import format_traceback, list_locations, with_traceback

#: Callback for each valid result of a call. Arguments: hook name, plugin name, {argument: value}, the result.
CallCallback = Callable[[str, str, Mapping[str, Any], object], None]
#: Callback for durations: plugin, hook, duration.
DurationCallback = Callable[[str, str, api.Duration], None]
#: The hooks that implement *rules*: their results can exclude a node for a task. `GROUP_HOOKS` adds the other hooks
#: that are called for one task group. A fault in a group hook blocks it only for that group's service.
RULE_HOOKS = ("swarmlab_filter", "swarmlab_limit", "swarmlab_affinity", "swarmlab_gang")
GROUP_HOOKS = (*RULE_HOOKS, "swarmlab_score", "swarmlab_scale_down")
#: Hooks on which no placement and no move depends.
_SIDE_HOOKS = ("swarmlab_measure", "swarmlab_scale_down", "score_removals")
#: Minimum lost time that is counted for a call that kills the plugin process, since the next call must wait until a new
#: process has imported the plugins.
_MIN_RESTART_TIME = api.SECOND


def to_scope(hook: str, service: str) -> str:
    """Return the key that blocks a hook for one service only, such as "swarmlab_filter for web".

    All tasks without a service share one key.
    """
    return f"{hook} for {service or 'single tasks'}"


class PluginCaller:
    """Calls the strategies and plugins of one host, and handles their faults.

    A fault is an exception, an invalid result or a timeout. If `strict`, a fault raises PluginError. Otherwise it is
    stored for `pop_faults`, and the hook of that plugin is blocked until then. With `deadlines`, a circuit breaker also
    blocks a hook that times out or fails often, and tries it again later.

    A *scope* is a hook together with one service. A call with a `scope` has its own block and circuit breaker. Timeouts
    in several scopes open the breaker of the hook for all services, since each timeout stalls the cluster.

    `RULE_HOOKS` have no breaker for all services, but a `RuleBackOff`. A rule call that is skipped because of a
    back-off counts as failed until `pop_faults`: a decision must not apply the rule to some tasks only.
    """

    def __init__(self, *, strict: bool, deadlines: DeadlineRunner | None, limits: FaultPolicy) -> None:
        #: Whether a fault ends the run.
        self.strict = strict
        #: The number of calls so far. Each may change the state of a plugin.
        self.calls = 0
        self.deadlines = deadlines
        self.limits = limits
        #: Callback that receives the arguments and the result of each successful call. It only observes.
        self.on_call: CallCallback | None = None
        #: Called with the duration of each call, if there are deadlines: plugin, hook, duration.
        self.on_duration: DurationCallback | None = None
        self._faults: list[api.PluginError] = []
        #: {hook or scope: {plugin: error message}} of the calls that are blocked until the next `pop_faults`.
        self._blocked: dict[str, dict[str, str]] = {}
        #: Total number of blocks so far. A change shows that some hook has been blocked in the meantime.
        self.blocks = 0
        self._rule_back_off = RuleBackOff(limits.back_off)
        #: Strategies and plugins whose code was interrupted.
        self._interrupted: set[str] = set()
        self._calls: CallStack | None = None
        self._breakers: dict[tuple[str, str], CircuitBreaker] = {}
        self._changes: list[BreakerChange] = []
        #: {(plugin, hook, scope): time of the last timeout}. Entries older than `limits.window` are dropped.
        self._timeouts: dict[tuple[str, str, str], api.Instant] = {}
        #: (plugin, its "File ..., line ..." lines) of each traceback that was returned, to report it only once.
        self._tracebacks: set[tuple[str, tuple[str, ...]]] = set()

    def close(self) -> None:
        """Stop the plugin process, if the calls run in one."""
        if close := getattr(self.deadlines, "close", None):
            close()

    def call[T, U](
        self,
        work: Callable[[], T],
        plugin: str,
        hook: str,
        otherwise: U,
        *,
        timeout: api.Duration | None = None,
        arguments: Mapping[str, Any] | None = None,
        is_last: bool = True,
        scope: str = "",
    ) -> T | U:
        """Return the result of `work`, which calls a hook of a plugin; `otherwise` if that fails or is blocked.

        * `timeout`: time limit of the call; by default `limits.hook`.
        * `arguments`: the hook's arguments, which are passed to `on_call`. With None, `on_call` is not called.
        * `is_last`: this is the plugin's last implementation of the hook. Only its success closes the breaker.
        * `scope`: a key from `to_scope`, if a fault should block the hook for one service only.
        """
        if (self._blocked or self._breakers) and not self._allows_call(plugin, hook, scope):
            return otherwise
        self.calls += 1
        deadlines = self.deadlines
        began = None if deadlines is None else deadlines.now()
        try:
            if deadlines is None:
                result = work()
            else:
                result = self.call_with_timeout(work, plugin, hook, timeout or self.limits.hook, scope)
        except CallCancelled, KeyboardInterrupt:
            raise
        except BaseException as error:  # A plugin that calls sys.exit() must not end the manager.
            self._fault(error, plugin, hook, scope or hook, began)
            return otherwise
        finally:
            if began is not None:
                self.record_duration(plugin, hook, began)
        if self._breakers and is_last:
            self._record_success(plugin, hook, scope)
        if self.on_call is not None and arguments is not None:
            self.on_call(hook, plugin, arguments, result)
        return result

    def _allows_call(self, plugin: str, hook: str, scope: str) -> bool:
        """Return whether the hook may be called now. A rule in back-off is also marked as failed for the scope."""
        if hook not in RULE_HOOKS:
            return not ((scope and self.is_blocked(plugin, scope)) or self.is_blocked(plugin, hook))
        if plugin in self._blocked.get(scope, ()):
            return False
        if plugin in self._blocked.get(hook, ()):  # Only in the replay of a recording of 0.13.0 or earlier.
            error = self._blocked[hook][plugin]
        elif self.is_blocked(plugin, scope):
            error = self._breakers[plugin, scope].error
        elif self.deadlines is not None and self._rule_back_off.is_paused(plugin, hook, self.deadlines.now()):
            error = f"{plugin}: {hook}: was not called yet, since it has failed for other services"
        else:
            return True
        self._block(plugin, scope, error)
        return False

    def _block(self, plugin: str, scope: str, error: str) -> None:
        errors = self._blocked.setdefault(scope, {})
        if plugin not in errors:
            errors[plugin] = error
            self.blocks += 1

    def _record_success(self, plugin: str, hook: str, scope: str) -> None:
        for key in (plugin, hook), (plugin, scope):
            if key in self._breakers:
                self._breakers[key].record_success()

    def timeout_of(self, strategy: Strategy) -> api.Duration:
        """Return the timeout of a strategy's decisions."""
        timeout = api.seconds(strategy.deadline_seconds) if strategy.deadline_seconds else self.limits.decision
        return min(timeout, self.limits.longest_decision or timeout)

    def now_if_timed(self) -> api.Instant | None:
        """Return the current time if durations are recorded, else None."""
        return None if self.on_duration is None or self.deadlines is None else self.deadlines.now()

    def record_duration(self, plugin: str, hook: str, began: api.Instant | None) -> None:
        """Record the duration of a call that began at `began`."""
        if began is not None and self.on_duration is not None and self.deadlines is not None:
            self.on_duration(plugin, hook, api.between(began, self.deadlines.now()))

    def call_with_timeout[T](
        self, call: Callable[[], T], plugin: str, hook: str, span: api.Duration, scope: str = ""
    ) -> T:
        """Return the result of `call`, or raise its exception, within the timeout `span`.

        The time of a nested call of another plugin does not count. If a nested call times out, its hook is blocked, and
        `call` runs again.
        """
        deadlines = self.deadlines
        if deadlines is None:
            return call()
        stack = self._calls
        if stack is not None:
            stack.push(plugin, hook, span, scope)
            try:
                return call()
            finally:
                stack.pop()
        while True:
            stack = self._calls = CallStack(deadlines.now)
            stack.push(plugin, hook, span, scope)
            try:
                return deadlines.run(call, stack.deadline)
            except DeadlineExceeded as error:
                timeout = stack.timeout_error(str(error))
                if isinstance(error, CodeInterrupted):
                    self._interrupted.add(timeout.plugin)
            finally:
                self._calls = None
            if (timeout.plugin, timeout.hook, timeout.scope) == (plugin, hook, scope):
                raise timeout
            self._fault(timeout, timeout.plugin, timeout.hook, timeout.scope or timeout.hook, timeout.began)

    def run_untimed[T](self, work: Callable[[], T]) -> T:
        """Run the host's own `work` during a plugin call, without counting its time against the plugin's timeout."""
        if self._calls is None:
            return work()
        self._calls.push("", "", api.HOUR)
        try:
            return work()
        finally:
            self._calls.pop()

    def pop_interrupted(self, plugin: str) -> bool:
        """Return whether a timeout has interrupted the plugin's code inside the manager, and clear that flag."""
        was_interrupted = plugin in self._interrupted
        self._interrupted.discard(plugin)
        return was_interrupted

    def is_blocked(self, plugin: str, hook: str) -> bool:
        """Return whether the hook must not be called now. A breaker whose back-off has ended allows a trial call."""
        if not self._blocked and not self._breakers:
            return False
        if plugin in self._blocked.get(hook, ()):
            return True
        breaker = self._breakers.get((plugin, hook))
        return breaker is not None and self.deadlines is not None and not breaker.allows_call(self.deadlines.now())

    def was_blocked(self, plugin: str, hook: str) -> bool:
        """Return whether the last call was blocked or failed. Unlike `is_blocked`, this never starts a trial call."""
        breaker = self._breakers.get((plugin, hook))
        return plugin in self._blocked.get(hook, ()) or (breaker is not None and breaker.state == "open")

    def has_blocked_plugin(self, hook: str) -> bool:
        """Return whether any plugin's implementation of the hook is blocked because of a fault."""
        return any(blocked.partition(" ")[0] == hook for blocked in self._list_blocked_scopes())

    def _list_blocked_scopes(self) -> list[str]:
        return [*self._blocked, *(scope for _, scope in self.blocked_hooks)]

    @property
    def has_blocks(self) -> bool:
        """Whether any hook is blocked until the next `pop_faults`, because its call failed or was skipped."""
        return bool(self._blocked)

    def find_errors(self, hook: str, service: str) -> Mapping[str, str]:
        """Return {plugin: error} for the calls of the hook that failed or were skipped for this service.

        `pop_faults` clears these errors.
        """
        return self._blocked.get(to_scope(hook, service), {})

    def list_failed_rules(self) -> list[tuple[str, str]]:
        """Return (plugin, hook or scope) for each rule call that failed or was skipped since `pop_faults`."""
        rules = [scope for scope in self._blocked if scope.startswith(RULE_HOOKS)]
        return [(plugin, scope) for scope in rules for plugin in self._blocked[scope]]

    def reset_service(self, service: str) -> None:
        """Remove the circuit breakers of a service that was changed or removed."""
        self._remove_breakers([key for key, each in self._breakers.items() if key[1] == to_scope(each.hook, service)])

    def _remove_breakers(self, keys: Iterable[tuple[str, str]]) -> None:
        for plugin, scope in keys:
            breaker = self._breakers.pop((plugin, scope))
            if breaker.state != "closed":
                self._on_change(
                    BreakerChange(
                        plugin=breaker.plugin,
                        hook=breaker.hook,
                        state="closed",
                        error=breaker.error,
                        span=api.Duration(0),
                    )
                )

    @property
    def has_faults(self) -> bool:
        """Whether a hook that can affect placements or moves is blocked because of a fault."""
        if not self._blocked and not self._breakers:
            return False
        return any(not hook.startswith(_SIDE_HOOKS) for hook in self._list_blocked_scopes())

    @property
    def blocked_hooks(self) -> tuple[tuple[str, str], ...]:
        """(plugin, hook or scope) of all open circuit breakers."""
        return tuple(sorted(key for key, breaker in self._breakers.items() if breaker.state == "open"))

    def block(self, hooks: Iterable[tuple[str, str]]) -> None:
        """Block each (plugin, hook or scope) until the next `pop_faults`, to replay a recorded failure."""
        for plugin, scope in hooks:
            self._block(plugin, scope, f"{plugin}: {scope} did not work in the recorded decision")

    @property
    def breakers(self) -> Collection[CircuitBreaker]:
        """Circuit breakers of all hooks that ever failed under a deadline."""
        return self._breakers.values()

    def add_fault(self, fault: api.PluginError) -> None:
        """Store a fault that occurred outside of a call, such as a load error, for `pop_faults`."""
        self._faults.append(fault)

    def reset_breakers(self, plugins: Iterable[str]) -> None:
        """Remove the circuit breakers of plugins that were replaced."""
        names = set(plugins)
        self._remove_breakers([key for key in self._breakers if key[0] in names])
        blocked, self._blocked = self._blocked, {}
        for scope, errors in blocked.items():
            if kept := {plugin: error for plugin, error in errors.items() if plugin not in names}:
                self._blocked[scope] = kept
        self._tracebacks = {key for key in self._tracebacks if key[0] not in names}

    def take_traceback(self, fault: api.PluginError) -> str:
        """Return the fault's traceback the first time that the plugin fails at those source lines.

        Return "" for a repeated traceback, and if there are no deadlines, as in a simulation.
        """
        text = format_traceback(fault)
        key = fault.plugin, list_locations(text)
        if self.deadlines is None or key in self._tracebacks:
            return ""
        self._tracebacks.add(key)
        return text

    @property
    def has_news(self) -> bool:
        """Whether there are faults, blocked hooks or circuit breaker changes that have not been popped yet."""
        return bool(self._faults or self._blocked or self._changes)

    def pop_faults(self) -> tuple[api.PluginError, ...]:
        """Return and clear the stored faults, and unblock the hooks that they have blocked."""
        faults, self._faults = tuple(self._faults), []
        self._blocked.clear()
        return faults

    def pop_breaker_changes(self) -> tuple[BreakerChange, ...]:
        """Return and clear the stored state changes of the circuit breakers."""
        changes, self._changes = tuple(self._changes), []
        return changes

    def _fault(self, error: BaseException, plugin: str, hook: str, scope: str, began: api.Instant | None) -> None:
        if isinstance(error, api.PluginError):
            fault = error
        elif isinstance(error, InvalidResult):
            fault = api.PluginError(plugin, hook, error.describe())
        else:
            fault = api.PluginError(plugin, hook, f"{RAISED} {summarize_exception(error)}")
        if self.strict:
            raise fault from (error.__cause__ if isinstance(error, api.PluginError | InvalidResult) else error)
        self._faults.append(with_traceback(fault, format_traceback(error)))
        has_timed_out = isinstance(fault, PluginTimeout) and not fault.is_crash
        hint = " (--hook-timeout raises the limit)" if has_timed_out and hook in RULE_HOOKS else ""
        text = f"{fault}{scope.removeprefix(hook)}{hint}"
        self._block(plugin, scope, text)
        if self.deadlines is None:
            return
        assert began is not None
        now, breaker = self.deadlines.now(), self._get_breaker(plugin, hook, scope)
        ends_process, is_trial = isinstance(fault, PluginTimeout), breaker.state == "half-open"
        breaker.record_failure(text, now, at_once=ends_process)
        if hook in RULE_HOOKS:
            took = max(now - began, _MIN_RESTART_TIME if ends_process else 0)
            self._rule_back_off.record_failure(breaker, took, now, self.breakers, is_trial=is_trial)
        elif ends_process and scope != hook:
            self._count_timeout(plugin, hook, scope, str(fault), now)

    def _count_timeout(self, plugin: str, hook: str, scope: str, error: str, now: api.Instant) -> None:
        """Record a timeout for one service, and block the hook for all services if timeouts are frequent.

        The hook's breaker opens after timeouts for `limits.faults` services, or after a timeout of its trial call.
        """
        recent = {key: at for key, at in self._timeouts.items() if now - at < self.limits.window}
        self._timeouts = {**recent, (plugin, hook, scope): now}
        whole = self._breakers.get((plugin, hook))
        is_frequent = sum(key[:2] == (plugin, hook) for key in self._timeouts) >= self.limits.faults
        if is_frequent or (whole is not None and whole.state != "closed"):
            self._get_breaker(plugin, hook, hook).record_failure(error, now, at_once=True)
            self._block(plugin, hook, error)  # A restart of the process may take longer than the back-off.

    def _get_breaker(self, plugin: str, hook: str, scope: str) -> CircuitBreaker:
        limits = replace(self.limits, longest=self.limits.back_off) if hook in RULE_HOOKS else self.limits
        return self._breakers.setdefault((plugin, scope), CircuitBreaker(plugin, hook, limits, self._on_change))

    def _on_change(self, change: BreakerChange) -> None:
        self._changes.append(change)
