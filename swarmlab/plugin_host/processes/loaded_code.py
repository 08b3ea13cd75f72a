"""The strategies and plugins of a plugin process. A reload releases those that it replaces."""

import atexit
import logging
import signal
import sys
import time
import typing
import weakref
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

from swarmlab.plugin import Strategy
from swarmlab.plugin_host.discovery.file_import import FileImport, is_loaded_file
from swarmlab.plugin_host.formulas import FormulaTracer
from swarmlab.plugin_host.hooks.hook_implementations import HookFunction
from swarmlab.plugin_host.processes.process_exit import collect_garbage

_log = logging.getLogger(__name__)

#: Seconds that each remaining exit handler still gets after the time limit for all handlers has run out.
_LATE_SECONDS = 0.2


class LoadedClass(NamedTuple):
    """A strategy class, and the import of its file. `load` is None for an installed strategy."""

    cls: type[Strategy]
    load: FileImport | None


class CodeOrigin(NamedTuple):
    """The name or file of a strategy or plugin, and the import of that file."""

    spec: str
    load: FileImport | None
    is_strategy: bool


class _ExitHandler:
    """An `atexit` handler that a plugin file has registered. `namespace` is the globals of the registering module."""

    def __init__(self, call: partial[object], function: object, namespace: object) -> None:
        self._call, self._function, self.namespace = call, function, namespace

    def __call__(self) -> None:
        self._call()

    def __eq__(self, other: object) -> bool:
        """Also equal the wrapped function, so that `atexit.unregister(function)` finds this handler."""
        return other is self if isinstance(other, _ExitHandler) else other == self._function

    def __hash__(self) -> int:
        return hash(self._function)

    def __repr__(self) -> str:
        return repr(self._function)


#: Weak references to the exit handlers of plugin files, in registration order. Only `atexit` keeps them alive.
_handlers: list[weakref.ref[_ExitHandler]] = []


def track_exit_handlers() -> None:
    """Patch `atexit.register` to record the handlers of plugin files, so that a reload can run and remove them.

    `atexit` cannot list its handlers, and each handler keeps its module alive.
    """
    register = atexit.register

    def register_tracked(function: Callable[..., Any], /, *arguments: Any, **named: Any) -> Any:
        caller = sys._getframe(1)
        if not is_loaded_file(caller.f_globals.get("__name__", "")):
            return register(function, *arguments, **named)
        handler = _ExitHandler(partial(function, *arguments, **named), function, caller.f_globals)
        _handlers.append(weakref.ref(handler))
        register(handler)
        return function

    vars(atexit)["register"] = register_tracked


#: {log handler that a plugin file has added: {logger: id of the globals of that file}}
_log_handlers = weakref.WeakKeyDictionary[logging.Handler, dict[logging.Logger, int]]()


def track_log_handlers() -> None:
    """Patch `Logger.addHandler` to record the handlers of plugin files, so that a reload can remove them.

    Loggers outlive a reload, and would otherwise write each line twice.
    """
    add = logging.Logger.addHandler

    def add_tracked(self: logging.Logger, hdlr: logging.Handler) -> None:
        namespace = sys._getframe(1).f_globals
        if is_loaded_file(namespace.get("__name__", "")):
            _log_handlers.setdefault(hdlr, {})[self] = id(namespace)
        add(self, hdlr)

    logging.Logger.addHandler = add_tracked  # type: ignore[method-assign]


class LoadedCode:
    """Holds all of a plugin server's references to user code, so that a reload can release that code."""

    def __init__(self) -> None:
        #: {("./file.py:Class" or strategy name, encoded sources): the loaded class}
        self.classes: dict[tuple[str, bytes], LoadedClass] = {}
        self.strategies: dict[int, Strategy] = {}
        #: {number of a plugin: its module or object}
        self.plugin_objects: dict[int, object] = {}
        #: {number of a plugin: {name of a call: its hook implementation}}
        self.plugins: dict[int, dict[str, HookFunction]] = {}
        #: {number of a strategy or plugin: where it was loaded from}
        self.origins: dict[int, CodeOrigin] = {}
        #: {(number of a strategy or plugin, name of the call): the tracer that turns that function into a formula}
        self.tracers: dict[tuple[int, str], FormulaTracer] = {}

    def release(self, specs: Collection[tuple[str, bool]], seconds: float) -> tuple[int, ...]:
        """Unload each (spec, is_strategy), and return the numbers of the strategies and plugins that were unloaded.

        Their exit handlers are run first, with a time limit of `seconds`.
        """
        unused = {number: one.load for number, one in self.origins.items() if (one.spec, one.is_strategy) in specs}
        self.origins = {number: one for number, one in self.origins.items() if number not in unused}
        modules = {module for one in self.origins.values() if one.load for module in one.load.list_used_modules()}
        namespaces = {id(vars(module)) for module in modules}
        _run_exit_handlers(namespaces, seconds)
        _remove_log_handlers(namespaces)
        for number, load in unused.items():
            self.strategies.pop(number, None)
            self.plugins.pop(number, None)
            self.plugin_objects.pop(number, None)
            if load is not None:
                load.release(modules)
        self.classes = {key: loaded for key, loaded in self.classes.items() if (key[0], True) not in specs}
        self.tracers = {key: tracer for key, tracer in self.tracers.items() if key[0] in self.origins}
        for clear_cache in getattr(typing, "_cleanups", ()):  # `Optional[Model]` would keep Model's module alive.
            clear_cache()
        collect_garbage()
        return tuple(unused)


def _remove_log_handlers(namespaces: Collection[int]) -> None:
    """Remove the log handlers of plugin modules whose globals' ids are not in `namespaces`.

    A handler's file closes once no logger refers to the handler.
    """
    for handler, owners in list(_log_handlers.items()):
        for logger, namespace in list(owners.items()):
            if namespace not in namespaces:
                del owners[logger]
                logger.removeHandler(handler)
                with suppress(OSError, ValueError):  # The file is closed; `logging.shutdown` ignores that, too.
                    handler.flush()


def _run_exit_handlers(namespaces: Collection[int], seconds: float) -> None:
    """Run and unregister the exit handlers of plugin modules whose globals' ids are not in `namespaces`.

    A handler that is still running after `seconds` is interrupted.
    """
    due = time.monotonic() + seconds
    _handlers[:] = [reference for reference in _handlers if reference() is not None]
    for reference in _handlers[::-1]:
        handler = reference()
        if handler is None or id(handler.namespace) in namespaces:
            continue
        atexit.unregister(handler)
        try:
            _call_with_limit(handler, max(due - time.monotonic(), _LATE_SECONDS))
        except Exception, SystemExit:
            _log.exception("exit-handler-failed handler=%s", repr(handler))


def _call_with_limit(handler: _ExitHandler, seconds: float) -> None:
    """Run an exit handler with a time limit, in this thread, since objects like sqlite3 connections are bound to it."""
    on_alarm = signal.signal(signal.SIGALRM, lambda *_: sys.exit("the exit handler took too long"))
    timer = signal.setitimer(signal.ITIMER_REAL, seconds)
    try:
        handler()
    finally:
        signal.setitimer(signal.ITIMER_REAL, *timer)
        signal.signal(signal.SIGALRM, on_alarm)
