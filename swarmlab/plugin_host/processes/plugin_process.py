"""Runs the users' strategies and plugins in a separate plugin process, for a manager or the laboratory."""

import inspect
import logging
import math
import mmap
import os
import signal
import threading
from collections.abc import Callable, Collection, Mapping, Sequence
from contextvars import ContextVar
from functools import partial
from pathlib import Path
from types import SimpleNamespace, new_class
from typing import Any, NamedTuple, Self
from weakref import WeakSet

from swarmlab import api
from swarmlab.api.logins import hide_logins
from swarmlab.framework.process.owned_process import Program, StartProcess
from swarmlab.plugin import ClusterView, Group, Limit, PluginError, Refusals, Scores, Strategy, hookimpl
from swarmlab.plugin_host.calls.circuit_breaker import (
    CallCancelled,
    CodeInterrupted,
    DeadlineExceeded,
    LimitExceeded,
)
from swarmlab.plugin_host.discovery.loading import Catalog, is_file
from swarmlab.plugin_host.formulas import FormulaCache
from swarmlab.plugin_host.plain.plain_calls import ResultLadder
from swarmlab.plugin_host.processes.call_alarm import CallInterrupted, run_interruptible
from swarmlab.plugin_host.processes.debuggers import warn_of_breakpoints
from swarmlab.plugin_host.processes.plugin_wire import (
    ADVANCE_POOL,
    LADDER,
    ONE_NODE,
    READ_VERSION,
    SERVER,
    TRACE,
    InstalledPlugins,
    LibraryImports,
    LoadedPlugin,
    LoadedStrategy,
    WrongResult,
    hook_signature,
    to_call_name,
    to_hook_name,
    types_of,
)
from swarmlab.plugin_host.processes.process_connection import (
    NUMBERS,
    START_SECONDS,
    InvalidMessage,
    ProcessConnection,
    RemotePlugin,
    describe_end,
)
from swarmlab.plugin_host.processes.process_exit import EXIT_SECONDS
from swarmlab.plugin_host.stepwise_view import StepwiseView

_log = logging.getLogger(__name__)

#: Maximum seconds that the manager waits for a cloned host's plugin process to exit. The exit then continues in the
#: background.
_COPY_SECONDS = 1.0
#: Time limit for importing a plugin again after a process restart; twice its first import time, if that is longer.
_IMPORT_TIME = 5 * api.SECOND
#: The command that starts a plugin server in a new Python interpreter.
PLUGIN_SERVER = Program(("-m", "swarmlab.plugin_host.processes.plugin_server"))


class CallLimits(NamedTuple):
    """Real-time limits for calls without a `DeadlineRunner`, as in simulations, whose clock stops during calls."""

    #: Limit for one call. If `may_extend` is true, a strategy may raise it with `deadline_seconds`.
    call: api.Duration = api.Duration(int(START_SECONDS) * api.SECOND)
    may_extend: bool = True
    #: Limit for the sum of all calls; None: no limit.
    total: api.Duration | None = None
    #: Whether timeout errors name the command-line flag that raises the limit.
    has_flags: bool = False
    #: Seconds that the process gets to exit by itself before it is killed; 0: kill it at once.
    exit_seconds: float = EXIT_SECONDS

    def call_of(self, remote: RemotePlugin) -> api.Duration:
        """Return the limit of a call of this strategy or plugin."""
        return max(self.call, api.seconds(remote.deadline_seconds)) if self.may_extend else self.call


class _ProcessEnded(CallCancelled):
    """The plugin process has ended, which aborts all running calls. The message says why; a timeout has none."""


class PluginProcess:
    """Runs the users' strategies and plugins in a child process, which is killed if a call exceeds its deadline.

    The process starts with the first strategy or plugin that needs it. After it was killed, the next call starts a new
    one. The process never receives the store: a strategy reads the view that it was called with, through the
    connection.

    Args:
        clock: Returns the current time.
        start: Starts a process.
        limits: Limits of the calls that are made outside `run`, and so have no deadline.
        sources: {absolute path: content} that the process imports instead of the files on disk.
        seed: Seed of the process's global random generators; None: they stay unseeded.
    """

    def __init__(
        self,
        clock: Callable[[], api.Instant],
        start: StartProcess = PLUGIN_SERVER.start,
        limits: CallLimits | None = None,
        sources: Mapping[str, bytes] | None = None,
        seed: int | None = None,
    ) -> None:
        self._sources = sources or {}
        self._seed = seed
        self._clock = clock
        self._start = start
        self._limits = limits or CallLimits()
        #: Total real time that the calls without a `DeadlineRunner` have taken so far.
        self._used = api.Duration(0)
        self._connection: ProcessConnection | None = None
        #: Returns the running call's deadline. `_setup_time` extends it by the time spent on process start and imports.
        self._due: Callable[[], api.Instant] | None = None
        self._setup_time: api.Duration = api.Duration(0)
        #: For the running call without a `DeadlineRunner`: (start time, its time limit, remainder of the total limit).
        self._call = api.Instant(0), 0, 0.0
        #: {(number of a strategy or plugin, name of the call): the formulas that were traced from that function}
        self._formulas: dict[tuple[int, str], FormulaCache] = {}
        self._copies: WeakSet[PluginProcess] = WeakSet()
        self._is_copy = False
        #: Numbers of the strategies and plugins whose calls are undone at the end of the running dry run.
        self._dry_numbers: Collection[int] = ()
        #: Whether the process was killed because it did not exit in time.
        self.has_hung_at_exit = False

    def __copy__(self) -> Self:
        """Return a new `PluginProcess` with the same settings and its own child process, for a cloned host."""
        other = type(self)(self._clock, self._start, self._limits, self._sources, self._seed)
        other._is_copy = True
        self._copies.add(other)
        return other

    # These methods implement `DeadlineRunner` for a live host. Calls outside `run` are limited by `CallLimits`.

    def now(self) -> api.Instant:
        return self._clock()

    def run[T](self, work: Callable[[], T], due: Callable[[], api.Instant]) -> T:
        """Return the result of `work`, whose plugin calls are aborted at `due()`, in the process or in the manager.

        Raises:
            DeadlineExceeded: A call took too long, or the process died. Only the second case has a message.
        """
        token = _ACTIVE.set(self)
        self._due, self._setup_time = due, api.Duration(0)
        try:
            return run_interruptible(work, due, self._clock)
        except _ProcessEnded as ended:
            raise DeadlineExceeded(*ended.args) from None
        except CallInterrupted:
            raise CodeInterrupted from None
        finally:
            self._due = None
            _ACTIVE.reset(token)

    def close(self) -> None:
        """End the plugin processes of all clones first, and this process last, so its exit handlers write last."""
        for other in list(self._copies):
            other.close()
        self._disconnect(self._limits.exit_seconds)

    def _disconnect(self, seconds: float = 0) -> None:
        """End the plugin process: wait up to `seconds` for it to exit, and then kill it."""
        connection, self._connection = self._connection, None
        if connection is None:
            return
        if seconds and self._is_copy and threading.current_thread() is threading.main_thread():
            ending = threading.Thread(target=self._end, args=(connection, seconds))
            ending.start()
            ending.join(_COPY_SECONDS)
        else:
            self._end(connection, seconds)

    def _end(self, connection: ProcessConnection, seconds: float) -> None:
        self.has_hung_at_exit = connection.close(seconds)
        if self.has_hung_at_exit and seconds == EXIT_SECONDS:
            _log.warning("The plugin process was killed: a call, thread or exit handler still ran after %g s", seconds)

    def read_memory(self) -> int:
        """Return the plugin process's resident memory in bytes; 0 if it is not running, or /proc is unavailable."""
        try:
            pages = Path(f"/proc/{self._connection.pid}/statm").read_text().split()[1] if self._connection else 0
        except OSError:
            return 0
        return int(pages) * mmap.PAGESIZE

    # The `PluginLoader` of a live host

    def load_strategy(self, spec: str) -> tuple[type[Strategy], str]:
        """Load a strategy in the plugin process, and return a local proxy class for it, and its origin."""
        process = _ACTIVE.get() or self
        found: LoadedStrategy = process._guard(
            lambda connection: connection.call(SERVER, "describe_strategy", (spec, b""), LoadedStrategy), spec, ""
        )
        warn_of_breakpoints("--strategy", spec)
        return _strategy_class(self, spec, found), found.origin

    def load_plugin(self, spec: str) -> tuple[Any, str]:
        """Load a plugin in the plugin process, and return a local proxy object for it, and its name."""
        number, process = next(NUMBERS), _ACTIVE.get() or self
        began = self._clock()
        found = process._guard(lambda connection: connection.load_plugin(number, spec, b""), spec, "")
        remote = RemotePlugin(number, found.name, spec, found.source, import_time=api.between(began, self._clock()))
        if is_file(spec):  # Installed plugins are loaded even if they are not in use, so don't warn of them.
            warn_of_breakpoints("--queue" if "swarmlab_schedule" in found.hooks else "--plugin", spec)
        return _plugin_object(self, remote, found), found.name

    def load_installed(self, origins: Sequence[str]) -> Catalog:
        """Return the installed strategies and plugins of these entry points."""
        found: InstalledPlugins = self._call_server("list_installed", (origins,), "plugins", InstalledPlugins)
        return Catalog(
            strategies={one.name: (_strategy_class(self, one.name, one), one.origin) for one in found.strategies},
            plugins={name: (self.load_plugin(name)[0], origin) for name, origin in found.plugins.items()},
            broken=found.broken,
        )

    def begin_loading(self) -> None:
        self._formulas.clear()  # Otherwise the formulas of replaced code would never be freed.
        self._call_server("begin_loading", (), "plugins", None)

    def release_code(self, specs: Sequence[tuple[str, bool]], seconds: float) -> Mapping[str, Callable[[], object]]:
        numbers = self._guard(
            lambda connection: connection.call(SERVER, "release_code", (specs, seconds), tuple[int, ...]),
            "plugins",
            "reload",
        )
        return {remote.name: partial(self.create, remote) for remote in self._connect().forget_plugins(numbers)}

    def restore_plugin(self, plugin: Any) -> None:
        if plugin.remote.number not in self._guard(lambda connection: connection.created, plugin.remote.name, ""):
            self.create(plugin.remote)

    def begin_dry_run(self, numbers: Collection[int]) -> None:
        self._dry_numbers = numbers

    def end_dry_run(self) -> None:
        self._dry_numbers = ()
        if self._connection is not None and self._connection.recorded:
            self._connection.recorded.clear()
            self._call_server("restore_states", (), "plugins", None)

    def is_strategy(self, spec: str) -> bool:
        found: bool = self._call_server("is_strategy", (spec,), spec, bool)
        return found

    def read_code(self, specs: Sequence[str]) -> dict[str, bytes]:
        """Return {absolute path: content} of these loaded strategies and plugins and the modules that they import."""
        found = self._call_server("read_code", (specs,), "plugins", dict[bytes, bytes])
        return {os.fsdecode(path): source for path, source in found.items()}

    def list_libraries(self) -> LibraryImports:
        """Return the shared libraries that the process has imported so far."""
        found: LibraryImports = self._call_server("list_libraries", (), "plugins", LibraryImports)
        return found

    def _call_server(self, name: str, arguments: Sequence[Any], spec: str, result: Any) -> Any:
        return (_ACTIVE.get() or self)._guard(
            lambda connection: connection.call(SERVER, name, arguments, result), spec, ""
        )

    # Calls

    def create(self, remote: RemotePlugin) -> tuple[str, str, int]:
        """Create a strategy or plugin in the process. Return a strategy's (aim, formula, `rebalance_every`)."""
        return self._guard(lambda connection: connection.create(remote), remote.name, "")

    def call(self, remote: RemotePlugin, method: str, arguments: Sequence[Any], result: Any, location: str = "") -> Any:
        """Call a strategy's method or a plugin's hook in the process, and decode its result as the type `result`.

        `location` is the function's file and line, for error messages.

        Raises:
            PluginError: It raised an exception, or its result has a wrong type.
        """
        hook = _HOOK_NAMES.get(method) or to_hook_name(method.partition(" ")[0])

        def call(connection: ProcessConnection) -> Any:
            if remote.number not in connection.created:
                self._prepare(partial(connection.create, remote), remote)
            if remote.number in self._dry_numbers and remote.number not in connection.recorded:
                self._prepare(partial(connection.record_state, remote.number), remote)
            try:
                return connection.same(connection.call(remote.number, method, connection.same(arguments), result))
            except WrongResult as error:
                raise WrongResult(f"{error}{location}") from None

        return self._guard(call, remote.name, hook, self._limits.call_of(remote))

    def _prepare(self, work: Callable[[], object], remote: RemotePlugin) -> None:
        """Run setup `work`, such as an import, without counting it against the call's deadline.

        Otherwise an import that is slower than a hook's timeout could never finish.
        """
        began, before = self._clock(), self._setup_time
        self._setup_time = api.Duration(before + max(_IMPORT_TIME, 2 * remote.import_time))
        try:
            work()
        finally:
            self._setup_time = api.Duration(before + self._clock() - began)

    def evaluate(self, function: _RemoteFunction, group: Group, view: ClusterView) -> Refusals | Scores | None:
        """Compute an object API filter or score locally from its traced formula; None if it must really be called."""
        connection, key = self._connection, (function.remote.number, function.method)
        if connection is None or not isinstance(view, StepwiseView):
            return None
        if key not in self._formulas:
            self._formulas[key] = FormulaCache(function, is_filter=to_hook_name(function.method) == "swarmlab_filter")
        # Include the view's serial in real time: between rounds, a signal handler may run, or the process may end.
        activity = connection.number, connection.activity, view.real_time and view.serial
        return self._formulas[key].evaluate(group, view, activity)

    def _guard[T](
        self, call: Callable[[ProcessConnection], T], plugin: str, hook: str, limit: api.Duration | None = None
    ) -> T:
        """Run `call` on the connection, and kill the plugin process if it does not answer in time.

        `limit` applies to calls without a `DeadlineRunner`; by default it is the time limit for loading code.
        """
        connection = self._connect()
        outermost, began = not connection.depth, self._clock()
        if outermost:
            total = self._limits.total
            rest = total - self._used if total is not None else math.inf
            self._call = began, limit or api.seconds(START_SECONDS), rest
        connection.depth += 1
        try:
            return call(connection)
        except (TimeoutError, EOFError, ConnectionError) as error:
            code = None
            if isinstance(error, TimeoutError):
                why = ""
            elif isinstance(error, InvalidMessage):
                why = str(error)
            else:
                code = connection.wait()
                why = describe_end(code)
            if self._due is None:
                self._disconnect(self._limits.exit_seconds)
                raise self._to_error(plugin, hook, why, code) from None
            self._disconnect()
            # Start the replacement process now, so that it boots while the manager continues.
            self._connection = ProcessConnection(self._start, self._seconds_left)
            raise _ProcessEnded(*([why] if why else [])) from None
        except MemoryError as error:
            raise LimitExceeded(plugin, hook, str(error), "too-large") from None
        except (api.MetricUnavailable, api.NotFound) as error:
            raise PluginError(plugin, hook, str(error)) from error
        except RuntimeError as error:
            raise PluginError(plugin, hook, str(error)) from error.__cause__
        finally:
            connection.depth -= 1
            if outermost:
                self._used = api.Duration(self._used + self._clock() - began)
                connection.forget()

    def _to_error(self, plugin: str, hook: str, why: str, code: int | None) -> PluginError:
        """Return the error for a call without a `DeadlineRunner` whose process died (`why`) or timed out (no `why`)."""
        if why:
            killed = code == -signal.SIGKILL  # The kernel sends SIGKILL if memory runs out.
            return LimitExceeded(plugin, hook, why, "too-large") if killed else PluginError(plugin, hook, why)
        _, limit, rest = self._call
        if self._limits.total is not None and rest <= limit:
            why = f"all calls of the run took longer than {self._limits.total / api.SECOND:g} s"
            flag = "--run-timeout"
        else:
            why = f"took longer than {limit / api.SECOND:g} s"
            flag = "--decision-timeout" if hook else ""  # No flag sets the time to load.
        remedy = f" ({flag} raises the limit)" if self._limits.has_flags and flag else ""
        return LimitExceeded(plugin, hook, f"{why} and was ended{remedy}", "too-slow")

    def _connect(self) -> ProcessConnection:
        if self._connection is None:
            self._connection = ProcessConnection(self._start, self._seconds_left)
        connection = self._connection
        if not connection.is_ready:
            began = self._clock()
            try:
                connection.wait_until_ready(self._sources, self._seed)
            except PluginError:
                self._disconnect()
                raise
            self._setup_time = api.Duration(self._setup_time + self._clock() - began)
        return connection

    def _seconds_left(self) -> float:
        if self._due is not None:
            return (self._due() + self._setup_time - self._clock()) / api.SECOND
        began, limit, rest = self._call
        return (began + min(limit, rest) - self._clock()) / api.SECOND


#: The plugin process of the host that makes the running call. A cloned host shares proxies, but has its own process.
_ACTIVE: ContextVar[PluginProcess | None] = ContextVar("plugin process", default=None)
#: {method name: the name under which the host reports its faults}, where the two differ.
_HOOK_NAMES = {
    "plan_in_background": "think",
    "rank": "standing",
    "evaluate": "judge",
    ADVANCE_POOL: "swarmlab_schedule",
}


class _RemoteFunction(NamedTuple):
    """Proxy for a hook or method in the plugin process, and for the `FormulaTracer` of a filter or score."""

    process: PluginProcess
    remote: RemotePlugin
    method: str
    result: Any
    location: str

    def call(self, *arguments: Any) -> Any:
        return self.process.call(self.remote, self.method, arguments, self.result, self.location)

    def evaluate(self, group: Group, view: ClusterView) -> Refusals | Scores | None:
        return self.process.evaluate(self, group, view)

    def find_formulas(self) -> FormulaCache | None:
        return self.process._formulas.get((self.remote.number, self.method))

    def read_version(self) -> tuple[object, int]:
        version, values = self.process.call(self.remote, self.method + READ_VERSION, (), tuple[int, int])
        return (self.process._connect().number, version), values

    def trace(self, *arguments: Any) -> Any:
        return self.process.call(self.remote, self.method + TRACE, arguments, bytes)


# Proxies for strategies and plugins in the manager


def _strategy_class(loader: PluginProcess, spec: str, described: LoadedStrategy) -> type[Strategy]:
    """Return a proxy class that forwards the strategy's overridden methods to the plugin process.

    The methods that the strategy inherits from `Strategy` run in the manager.
    """

    def create(self: Any, **parameters: Any) -> None:
        self.remote = RemotePlugin(
            next(NUMBERS), described.name, spec, described.source, parameters, described.deadline_seconds
        )
        self.aim, self.text, self.rebalance_every = (_ACTIVE.get() or loader).create(self.remote)

    def method(name: str) -> Callable[..., Any]:
        result = types_of(getattr(Strategy, name))[1]

        def find_remote(self: Any) -> _RemoteFunction:
            return _RemoteFunction(_ACTIVE.get() or loader, self.remote, name, result, described.methods[name])

        def call(self: Any, *arguments: Any) -> Any:
            function = find_remote(self)
            if name == "score" and name in described.plain:
                group, _, view = arguments
                return function.evaluate(group, view) or function.call(*arguments)
            return function.call(*arguments)

        def compute_ladder(self: Any, *arguments: Any) -> Any:
            return (_ACTIVE.get() or loader).call(self.remote, name + LADDER, arguments, ResultLadder)

        vars(call).update(
            remote_location=described.methods[name],
            is_plain=name in described.plain,
            compute_ladder=compute_ladder,
            find_remote=find_remote,
        )
        return call

    keyword = inspect.Parameter.KEYWORD_ONLY
    members = {
        **{name: method(name) for name in described.methods},
        **{name: getattr(described, name) for name in ("name", "aim", "api", "deadline_seconds", "plans_priorities")},
        **{name: getattr(described, name) for name in ("is_stateless", "is_node_local", "pod_spreading")},
        **{name: getattr(described, name) for name in ("places_in_order", "places_singly", "sorts_once")},
        **{name: getattr(described, name) for name in ("removes_in_order", "trades_preferences")},
        "__doc__": described.summary,
        "__init__": create,
        "remote_usage": described.usage,
        "remote_inputs": described.real_inputs,
        "__signature__": inspect.Signature(
            [inspect.Parameter(name, keyword, default=value) for name, value in described.parameters.items()]
        ),
        "formula": lambda self: hide_logins(self.text),
    }
    return new_class(described.title, (Strategy,), exec_body=lambda namespace: namespace.update(members))


def _plugin_object(loader: PluginProcess, remote: RemotePlugin, described: LoadedPlugin) -> Any:
    """Return a proxy object whose hook implementations forward each call to the plugin in the plugin process."""

    def hook(
        name: str, names: Sequence[str], rank: int = 0, location: str = "", position: int = 0
    ) -> Callable[..., Any]:
        result = types_of(hook_signature(name))[1]
        called = to_call_name(name, position)

        def find_remote() -> _RemoteFunction:
            return _RemoteFunction(_ACTIVE.get() or loader, remote, called, result, location)

        def call(*arguments: Any) -> Any:
            function = find_remote()
            if name in ("swarmlab_filter", "swarmlab_score") and called in described.plain:
                group, view, _ = arguments
                return function.evaluate(group, view) or function.call(*arguments)
            found = function.call(*arguments)
            return _to_limits(found) if name == "swarmlab_limit" else found

        def compute_ladder(*arguments: Any) -> Any:
            return (_ACTIVE.get() or loader).call(remote, called + LADDER, arguments, ResultLadder)

        def score_node(*arguments: Any) -> Any:
            return (_ACTIVE.get() or loader).call(remote, called + ONE_NODE, arguments, tuple[float, ...])

        vars(call).update(arguments=tuple(names), position=position, remote_location=location, score_node=score_node)
        vars(call).update(is_plain=called in described.plain, compute_ladder=compute_ladder, find_remote=find_remote)
        # A queue is called with the arguments of `QueueRunner.run_turn`, which pluggy would reject for its hook.
        declared = () if name == "swarmlab_schedule" else names
        call.__signature__ = inspect.Signature(  # type: ignore[attr-defined]
            [inspect.Parameter(name, inspect.Parameter.POSITIONAL_OR_KEYWORD) for name in declared]
        )
        return hookimpl(specname=name, tryfirst=rank < 0, trylast=rank > 0)(call)

    functions = {
        to_call_name(name, position): hook(name, *each, position)
        for name, several in described.hooks.items()
        for position, each in enumerate(several)
    }
    if "swarmlab_schedule" in functions:
        functions["swarmlab_schedule"].advance_pool = hook(ADVANCE_POOL, ())  # type: ignore[attr-defined]
    if described.options:
        functions["swarmlab_add_options"] = hookimpl(lambda: described.options)
    return SimpleNamespace(
        remote=remote,
        **functions,
        api=described.api,
        rebalance_every=described.rebalance_every,
        aim=described.aim,
        is_stateless=described.is_stateless,
        is_static=described.is_static,
        is_simulation_only=described.is_simulation_only,
        is_site_model=described.is_site_model,
        has_only_soft_terms=described.has_only_soft_terms,
        __file__=remote.spec,
        remote_usage=described.usage,
        remote_inputs=described.real_inputs,
        remote_missing_results=described.missing_results,
    )


def _to_limits(found: Any) -> Any:
    """Convert decoded dictionaries to `Limit`s. msgspec cannot decode `Limit`, which has a union of array types."""
    if isinstance(found, list):
        return [_to_limits(one) for one in found]
    return Limit(**found) if isinstance(found, dict) and found.keys() <= set(Limit.__struct_fields__) else found
