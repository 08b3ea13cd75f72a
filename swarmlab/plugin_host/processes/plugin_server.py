"""The main program of the plugin process, which runs the users' strategies and plugins for a manager or simulation.

Run as `python -m swarmlab.plugin_host.processes.plugin_server`. The process ends with the manager.
"""

import inspect
import io
import os
import random
import signal
import socket
import sys
import threading
import time
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from functools import cache, cached_property, partial
from typing import Any, get_args

import msgspec

from swarmlab import api
from swarmlab.api import Value
from swarmlab.api.errors import RAISED
from swarmlab.framework.process.message_socket import MessageSocket, connect_owner
from swarmlab.framework.process.resources import fork_pools_by_default, limit_memory
from swarmlab.framework.process.standard_streams import guard_standard_streams
from swarmlab.plugin import API, ClusterView, Moves, Option, Strategy
from swarmlab.plugin.names import USED_NAMES, NameKind
from swarmlab.plugin.strategy import is_node_local
from swarmlab.plugin_host.calls.circuit_breaker import InvalidResult
from swarmlab.plugin_host.calls.muting import call_muted
from swarmlab.plugin_host.calls.plugin_options import PluginOptions
from swarmlab.plugin_host.calls.result_forms import CONVERSIONS, check_type, to_moves
from swarmlab.plugin_host.calls.tracebacks import format_traceback
from swarmlab.plugin_host.discovery.file_import import find_import, forget_shared_modules, use_source
from swarmlab.plugin_host.discovery.frozen_code import freeze_process, list_imported_modules, read_code
from swarmlab.plugin_host.discovery.loading import (
    Catalog,
    is_file,
    is_strategy,
    load_installed,
    load_offers,
    load_plugin,
    load_strategy_class,
    split_spec,
)
from swarmlab.plugin_host.discovery.registry import create_strategy
from swarmlab.plugin_host.discovery.uncalled_hooks import find_missing_results, find_real_inputs, inspect_hooks
from swarmlab.plugin_host.formulas import FormulaTracer
from swarmlab.plugin_host.hook_calls import find_own_score
from swarmlab.plugin_host.hooks.hook_implementations import (
    HookFunction,
    collect_hook_implementations,
    has_only_soft_terms,
    is_simulation_only,
    is_site_model,
)
from swarmlab.plugin_host.hooks.shortcuts import (
    is_stateless,
    is_stateless_plugin,
    is_static_plugin,
    places_in_order,
    places_singly,
    queue_needs_room,
    sorts_once,
)
from swarmlab.plugin_host.hooks.validation import (
    call_located,
    constructor_parameters,
    read_aim,
    source_location,
    validate_result,
)
from swarmlab.plugin_host.placement.ladders import compute_ladder, score_node
from swarmlab.plugin_host.plain.plain_form import has_plain_form
from swarmlab.plugin_host.processes.checkout import Checkout
from swarmlab.plugin_host.processes.loaded_code import (
    CodeOrigin,
    LoadedClass,
    LoadedCode,
    track_exit_handlers,
    track_log_handlers,
)
from swarmlab.plugin_host.processes.plugin_wire import (
    ADVANCE_POOL,
    HANDLED_ERRORS,
    LADDER,
    ONE_NODE,
    READ_VERSION,
    SERVER,
    TRACE,
    Answer,
    Call,
    CallError,
    InstalledPlugins,
    LibraryImports,
    LoadedPlugin,
    LoadedStrategy,
    RngState,
    hook_signature,
    members_of,
    to_call_name,
    to_hook_name,
    types_of,
)
from swarmlab.plugin_host.processes.process_exit import (
    ManagerEnded,
    ProcessExit,
    close_files_at_exit,
    collect_garbage,
)
from swarmlab.plugin_host.processes.remote_objects import (
    ManagerConnection,
    RemoteNodeTable,
    RemoteObject,
    RemotePlacer,
    RemoteView,
)
from swarmlab.plugin_host.processes.shared_libraries import ImportRecorder, seed_generators
from swarmlab.plugin_host.queues.job_placer import JobPlacer
from swarmlab.plugin_host.queues.pool import PoolLoop
from swarmlab.plugin_host.state_record import StateRecord

#: {name: class} of the manager's exceptions that are re-raised here with their own class, so a plugin can catch them.
_ERRORS: Mapping[str, type[Exception]] = {
    cls.__name__: cls
    for cls in (
        api.InvalidSpec,
        api.NotFound,
        AttributeError,
        IndexError,
        InvalidResult,
        KeyError,
        TypeError,
        ValueError,
    )
}


class PluginServer(ManagerConnection):
    """Executes the manager's calls in the plugin process, and calls back to read the views that were passed."""

    ending_errors = (*ManagerConnection.ending_errors, ManagerEnded)

    def __init__(self, connection: socket.socket) -> None:
        super().__init__()
        self._connection = connection
        self._messages = MessageSocket(connection)
        #: Whether this object is a copy in a forked child, such as a worker of a plugin's process pool.
        self._is_in_fork = False
        self._code = LoadedCode()
        self._exit = ProcessExit()
        #: The running call's local copy of `view.rng`: (number of the view, generator, its state in the manager).
        self._rng: tuple[int, random.Random, RngState] | None = None
        #: Prefetched values that came with the last call: {number of a view or node table: {member: encoded value}}.
        self._values: Mapping[int, Mapping[str, msgspec.Raw]] = {}
        #: Time limit of the last call in seconds, after which this process kills itself; 0: none.
        self._seconds = 0.0
        self._imports = ImportRecorder()
        #: Restores the recorded strategies and plugins at the end of a dry run.
        self._dry_run = ExitStack()

    def run(self) -> None:
        """Answer calls until the manager ends. Then release the plugins, and leave the rest to Python's exit."""
        # If PYTHONBREAKPOINT is set, the user has disabled `breakpoint()` or chosen a remote debugger.
        if os.environ.get("PYTHONBREAKPOINT", "") == "":
            sys.breakpointhook = _refuse_breakpoint
        sys.stdin = _EmptyInput(sys.stdin.buffer)
        close_files_at_exit()
        fork_pools_by_default()
        os.register_at_fork(after_in_child=self._disconnect_fork)
        with suppress(ManagerEnded):
            signal.signal(signal.SIGINT, self._exit.on_interrupt)
            while True:
                call = self.receive()
                assert isinstance(call, Call), "nothing was called"
                self.serve(call)
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        self._code = LoadedCode()
        collect_garbage()

    def _disconnect_fork(self) -> None:
        """Close a fork's copy of the connection. While a copy is open, the manager cannot notice a crash."""
        self._is_in_fork = True
        self._connection.close()

    def write(self, message: bytes) -> None:
        if self._is_in_fork:
            raise RuntimeError("a child process cannot read the cluster; pass it plain values, such as numbers")
        if self._exit.has_begun:  # The plugin has caught `ManagerEnded` and continued.
            raise ManagerEnded
        try:
            self._messages.send(message)
        except ConnectionError:
            self._exit.begin()

    def read(self) -> bytes:
        message = self._messages.receive()
        if message is None:
            self._exit.begin()
        return message

    def to_number(self, value: object) -> int:
        assert isinstance(value, RemoteObject), "views and node tables come from the manager"
        return value.number

    def from_number(self, kind: type, number: int) -> object:
        if kind is JobPlacer:
            return RemotePlacer(self, number)
        found = (RemoteView if kind is ClusterView else RemoteNodeTable)(self, number)
        found.sent = self._values.get(number, {})
        return found

    def receive(self) -> Call | Answer | CallError:
        signal.setitimer(signal.ITIMER_REAL, 0)
        message = super().receive()
        self._values = message.values if isinstance(message, Call) else {}
        self._seconds = message.seconds if isinstance(message, Call) else self._seconds
        # SIGALRM has no handler, so it kills this process whatever code runs. If the manager has died, nothing else
        # would end a hanging call.
        signal.setitimer(signal.ITIMER_REAL, self._seconds)
        return message

    def serve(self, call: Call) -> None:
        token, self.manager_api = USED_NAMES.set(set()), call.api
        try:
            if call.is_muted:
                call_muted(partial(super().serve, call))
            else:
                super().serve(call)
        finally:
            USED_NAMES.reset(token)

    def list_used_names(self) -> tuple[tuple[NameKind, str], ...]:
        return tuple(sorted(USED_NAMES.get() or ()))

    def execute(self, call: Call) -> Any:
        if call.target == SERVER:
            function = getattr(self, call.name)
            return function(*self.decode(call.arguments, types_of(function)[0]))
        if call.name.endswith(LADDER):
            return compute_ladder(self._find_hook(call), *self.decode(call.arguments, types_of(compute_ladder)[0][1:]))
        if call.name.endswith(ONE_NODE):
            return score_node(self._find_hook(call), *self.decode(call.arguments, types_of(score_node)[0][1:]))
        if call.name.endswith(TRACE):
            return self._find_tracer(call).trace(*self.decode(call.arguments, types_of(FormulaTracer.trace)[0]))
        if call.name.endswith(READ_VERSION):
            return self._find_tracer(call).read_version()
        if call.target in self._code.strategies:
            function = getattr(self._code.strategies[call.target], call.name)
            types, result = types_of(getattr(Strategy, call.name))
            arguments = self.decode(call.arguments, types)
        else:
            hook = self._code.plugins[call.target][call.name]
            function = hook.function
            types, result = _hook_types(call.name, hook.arguments)
            given = zip(hook.arguments, self.decode(call.arguments, types), strict=True)
            arguments = [PluginOptions(value, hook.plugin) if name == "options" else value for name, value in given]
        before, self._rng = self._rng, None
        try:
            return validate_result(
                function, _check_object, call_located(function, *arguments), result, to_hook_name(call.name)
            )
        finally:
            if self._rng is not None and self._rng[1].getstate() != self._rng[2]:
                self.call(self._rng[0], "set_rng", (self._rng[1].getstate(),), None)
            self._rng = before

    def _find_hook(self, call: Call) -> HookFunction:
        """Return the filter or score function that a call to precompute, trace or score one node refers to."""
        strategy = self._code.strategies.get(call.target)
        scored = strategy and find_own_score(strategy)
        return scored or self._code.plugins[call.target][call.name.partition(" ")[0]]

    def _find_tracer(self, call: Call) -> FormulaTracer:
        key = call.target, call.name.partition(" ")[0]
        if key not in self._code.tracers:
            self._code.tracers[key] = FormulaTracer(self._find_hook(call), lambda: threading.active_count() > 1)
        return self._code.tracers[key]

    def to_failure(self, error: BaseException) -> CallError:
        """Convert an exception to a `CallError` with the plugin's source line, which only this process knows."""
        if isinstance(error, api.PluginError):
            return super().to_failure(error)
        message = error.describe() if isinstance(error, InvalidResult) else f"{RAISED} {api.summarize_exception(error)}"
        name = next((kind.__name__ for kind in HANDLED_ERRORS if isinstance(error, kind)), "")
        return CallError(name, message, traceback="" if isinstance(error, MemoryError) else format_traceback(error))

    def to_exception(self, failure: CallError) -> Exception:
        if failure.kind in _ERRORS:
            return _ERRORS[failure.kind](failure.message)
        if failure.plugin or failure.kind == "MemoryError":
            return super().to_exception(failure)
        return RuntimeError(f"{failure.kind}: {failure.message}")

    def rng_of(self, view: int) -> random.Random:
        if self._rng is None:
            state = self.call(view, "rng", (), RngState)
            self._rng = view, random.Random(), state
            self._rng[1].setstate(state)
        return self._rng[1]

    # Methods that the manager calls. Their names are part of the wire protocol.

    def hello(self) -> None:
        """Answer that the process is ready."""

    def freeze(self, sources: Mapping[bytes, bytes]) -> None:
        """From now on, import from {path: content} instead of from disk. Paths are bytes, as they need not be UTF-8."""
        freeze_process({os.fsdecode(path): source for path, source in sources.items()})

    def seed_generators(self, seed: str) -> None:
        seed_generators(seed)

    def read_code(self, specs: tuple[str, ...]) -> dict[bytes, bytes]:
        sources = read_code(specs, list_imported_modules().values())
        return {os.fsencode(path): source for path, source in sources.items()}

    def list_libraries(self) -> LibraryImports:
        return self._imports.read()

    def describe_strategy(self, spec: str, source: bytes) -> LoadedStrategy:
        """Load the strategy class of `spec`, and describe it. A non-empty `source` replaces its files."""
        with use_source(split_spec(spec)[0], source) as used:
            cls, origin = load_strategy_class(spec, Catalog() if is_file(spec) else self._installed)
        self._code.classes[spec, bytes(used)] = LoadedClass(cls, find_import(split_spec(spec)[0]))
        return _describe_strategy(cls, origin, self.manager_api, bytes(used))

    def create_strategy(
        self, number: int, spec: str, source: bytes, parameters: Mapping[str, Any]
    ) -> tuple[str, str, int]:
        """Instantiate a strategy under `number`, and return its (aim, formula, `rebalance_every`)."""
        if (spec, source) not in self._code.classes:
            self.describe_strategy(spec, source)
        cls, load = self._code.classes[spec, source]
        strategy = self._code.strategies[number] = create_strategy(cls, parameters, spec)
        self._code.origins[number] = CodeOrigin(spec, load, is_strategy=True)
        return strategy.aim, strategy.formula(), int(strategy.rebalance_every)

    def load_plugin(self, number: int, spec: str, source: bytes) -> LoadedPlugin:
        """Load the plugin of `spec` under `number`, and describe it. A non-empty `source` replaces its files."""
        with use_source(split_spec(spec)[0], source) as used:
            plugin, name = load_plugin(spec, Catalog() if is_file(spec) else self._installed)
        self._code.plugin_objects[number] = plugin
        hooks = collect_hook_implementations({name: plugin}, {})
        own = {hook: functions for hook, functions in hooks.by_hook.items() if functions}
        self._code.origins[number] = CodeOrigin(spec, find_import(split_spec(spec)[0]), is_strategy=False)
        self._code.plugins[number] = {
            to_call_name(hook, position): one for hook in own for position, one in enumerate(own[hook])
        }
        if hooks.queues:
            loop = PoolLoop(hooks.queues[0].function, time.perf_counter_ns, needs_room=queue_needs_room(hooks))
            self._code.plugins[number][ADVANCE_POOL] = HookFunction(name, loop.advance, ("request", "options"))
        return LoadedPlugin(
            name=name,
            api=getattr(plugin, "api", self.manager_api),
            hooks={
                hook: tuple((one.arguments, one.rank, source_location(one.function)) for one in own[hook])
                for hook in own
            },
            plain=tuple(called for called, one in self._code.plugins[number].items() if one.is_plain),
            rebalance_every=int(getattr(plugin, "rebalance_every", 0)),
            aim=read_aim(plugin),
            options=tuple(Option(option.partition(".")[2], value) for option, value in hooks.options.items()),
            is_stateless=is_stateless_plugin(plugin),
            is_static=is_static_plugin(plugin),
            is_simulation_only=is_simulation_only(plugin),
            is_site_model=is_site_model(plugin),
            has_only_soft_terms=has_only_soft_terms(plugin),
            source=bytes(used),
            usage=inspect_hooks(plugin, spec if used else ""),
            real_inputs=find_real_inputs(plugin),
            missing_results=find_missing_results(plugin),
        )

    def record_state(self, number: int) -> None:
        owners = self._code.strategies if number in self._code.strategies else self._code.plugin_objects
        self._dry_run.callback(StateRecord(owners[number]).restore)

    def restore_states(self) -> None:
        self._dry_run.close()

    def begin_loading(self) -> None:
        forget_shared_modules()

    def release_code(self, specs: tuple[tuple[str, bool], ...], seconds: float) -> tuple[int, ...]:
        forget_shared_modules()
        return self._code.release(specs, seconds)

    def is_strategy(self, spec: str) -> bool:
        return is_strategy(spec, self._installed)

    def list_installed(self, origins: tuple[str, ...]) -> InstalledPlugins:
        catalog = self._installed
        strategies, broken = load_offers(catalog.strategies, origins)
        plugins, broken_plugins = load_offers(catalog.plugins, origins)
        return InstalledPlugins(
            strategies=tuple(_describe_strategy(cls, origin, self.manager_api) for cls, origin in strategies.values()),
            plugins={name: origin for name, (_, origin) in plugins.items()},
            broken={**catalog.broken, **broken, **broken_plugins},
        )

    @cached_property
    def _installed(self) -> Catalog:
        return load_installed()


@cache
def _hook_types(call: str, names: tuple[str, ...]) -> tuple[tuple[Any, ...], Any]:
    """Return (types of the hook's arguments `names`, type of its result) for the hook of this call name."""
    spec = hook_signature(to_hook_name(call))
    types, result = types_of(spec)
    known = dict(zip([name for name in inspect.signature(spec).parameters if name != "self"], types, strict=True))
    return tuple(known[name] for name in names), result


def _refuse_breakpoint(*_: object, **__: object) -> None:
    """Raise an error in place of `breakpoint()`, since this process has no terminal."""
    raise RuntimeError("breakpoint() has no terminal in the plugin process; `swarmlab sim run --debug` has a debugger")


class _EmptyInput(io.TextIOWrapper):
    """Standard input that raises an error if pdb reads it. Otherwise pdb would take end-of-file as "quit"."""

    def readline(self, size: int = -1, /) -> str:  # type: ignore[override]
        if sys._getframe(1).f_globals.get("__name__") in ("cmd", "pdb"):
            _refuse_breakpoint()
        return super().readline(size)


def _check_object(found: Any, result: Any, hook: str) -> Any:
    """Convert a plugin's result for sending. Raises InvalidResult for a dict or struct not of type `result`.

    Such a value would be sent as {field: value}, and the manager would decode it as the expected type with defaults.
    """
    if result is Moves:
        return to_moves(found)
    if found is not None and hook in CONVERSIONS:
        return CONVERSIONS[hook](found)
    wanted = _value_types(result)
    if wanted and isinstance(found, Mapping | msgspec.Struct) and not isinstance(found, wanted):
        check_type(found, wanted[0])
    return found


@cache
def _value_types(result: Any) -> tuple[type[Value], ...]:
    return tuple(kind for kind in get_args(result) or (result,) if inspect.isclass(kind) and issubclass(kind, Value))


def _describe_strategy(
    cls: type[Strategy], origin: str, version: tuple[int, int], source: bytes = b""
) -> LoadedStrategy:
    members = members_of(Strategy)
    return LoadedStrategy(
        name=cls.name,
        title=cls.__name__,
        summary=inspect.getdoc(cls) or "",
        aim=cls.aim,
        api=version if cls.api is API else cls.api,
        deadline_seconds=cls.deadline_seconds,
        is_stateless=is_stateless(cls),
        places_in_order=places_in_order(cls),
        places_singly=places_singly(cls),
        sorts_once=sorts_once(cls),
        removes_in_order=vars(cls).get("removes_in_order") is True,
        is_node_local=is_node_local(cls),
        plans_priorities=bool(cls.plans_priorities),
        trades_preferences=bool(cls.trades_preferences),
        pod_spreading=vars(cls).get("pod_spreading", ""),
        parameters=constructor_parameters(cls, origin),
        methods={
            name: source_location(own) for name in members if (own := getattr(cls, name)) is not getattr(Strategy, name)
        },
        plain=tuple(name for name in members if has_plain_form(getattr(cls, name))),
        origin=origin,
        source=source,
        usage=inspect_hooks(cls, origin if source else ""),
        real_inputs=find_real_inputs(cls),
    )


def serve_owner() -> None:
    """Serve the manager that started this process."""
    guard_standard_streams()
    limit_memory()
    track_exit_handlers()
    track_log_handlers()
    PluginServer(connect_owner()).run()


def main() -> None:
    """Serve the manager. An optional command-line argument is a `Checkout` as JSON, whose code is then used."""
    if sys.argv[1:]:
        msgspec.json.decode(sys.argv[1], type=Checkout).enter()
    serve_owner()


if __name__ == "__main__":
    main()
