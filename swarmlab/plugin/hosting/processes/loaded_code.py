"""The strategies and plugins of a plugin process. A reload releases those that it replaces, or else its own."""

import atexit
import logging
import sys
import typing
import weakref
from collections.abc import Callable, Collection
from functools import partial
from types import ModuleType
from typing import Any, NamedTuple

from swarmlab.plugin import Strategy
from swarmlab.plugin.hosting.file_import import FileImport, is_loaded_file, save_imports
from swarmlab.plugin.hosting.formulas import FormulaTracer
from swarmlab.plugin.hosting.hook_implementations import HookFunction
from swarmlab.plugin.hosting.processes.process_exit import collect_garbage, flush_files

_log = logging.getLogger(__name__)


class LoadedClass(NamedTuple):
    """A strategy class, and the import of its file; None if it is installed."""

    cls: type[Strategy]
    load: FileImport | None


class CodeOrigin(NamedTuple):
    """The name or file of a strategy or plugin, and the import of that file."""

    spec: str
    load: FileImport | None
    is_strategy: bool


class _BeforeReload(NamedTuple):
    classes: dict[tuple[str, bytes], LoadedClass]
    numbers: set[int]
    restore_imports: Callable[[], None]


class _ExitHandler:
    """An exit handler of a plugin's file. `builtins` identifies the `FileImport` that has registered it."""

    def __init__(self, call: partial[object], function: object, builtins: object) -> None:
        self._call, self._function, self.builtins = call, function, builtins

    def __call__(self) -> None:
        self._call()

    def __eq__(self, other: object) -> bool:
        """Let `atexit.unregister` find it by its function, too."""
        return other is self if isinstance(other, _ExitHandler) else other == self._function

    def __hash__(self) -> int:
        return hash(self._function)

    def __repr__(self) -> str:
        return repr(self._function)


#: The exit handlers of files, in their order. Only `atexit` keeps them alive.
_handlers: list[weakref.ref[_ExitHandler]] = []


def track_exit_handlers() -> None:
    """Record the exit handlers of files from now on. `atexit` cannot list them, and they keep their module alive."""
    register = atexit.register

    def register_tracked(function: Callable[..., Any], /, *arguments: Any, **named: Any) -> Any:
        caller = sys._getframe(1)
        if not is_loaded_file(caller.f_globals.get("__name__", "")):
            return register(function, *arguments, **named)
        handler = _ExitHandler(partial(function, *arguments, **named), function, caller.f_builtins)
        _handlers.append(weakref.ref(handler))
        register(handler)
        return function

    vars(atexit)["register"] = register_tracked


class LoadedCode:
    """All references of a plugin server to the code of users."""

    def __init__(self) -> None:
        #: By "./file.py:Class" or name, and its source.
        self.classes: dict[tuple[str, bytes], LoadedClass] = {}
        self.strategies: dict[int, Strategy] = {}
        #: {number of a plugin: {name of a call: its hook implementation}}
        self.plugins: dict[int, dict[str, HookFunction]] = {}
        #: By the number of a strategy or plugin.
        self.origins: dict[int, CodeOrigin] = {}
        #: By that number, and the name of the call.
        self.tracers: dict[tuple[int, str], FormulaTracer] = {}
        self._before: _BeforeReload | None = None

    def begin_reload(self) -> None:
        flush_files()  # The new code may open the same ones.
        self._before = _BeforeReload(dict(self.classes), set(self.origins), save_imports())

    def end_reload(self, has_succeeded: bool) -> tuple[int, ...]:
        """Release the code that is no longer in use, and return the numbers of its strategies and plugins."""
        unused = self._commit() if has_succeeded else self._roll_back()
        self._before = None
        for number in unused:
            del self.origins[number]
            self.strategies.pop(number, None)
            self.plugins.pop(number, None)
        self.tracers = {key: tracer for key, tracer in self.tracers.items() if key[0] in self.origins}
        loads = [origin.load for origin in self.origins.values() if origin.load is not None]
        modules = {module for load in loads for module in (load.module, *load.neighbours)}
        for load in loads:
            load.share_only(modules)
        _remove_exit_handlers(modules, should_run=has_succeeded)
        for clear_cache in getattr(typing, "_cleanups", ()):  # `Optional[Model]` keeps the module of that class.
            clear_cache()
        collect_garbage()
        return unused

    def _commit(self) -> tuple[int, ...]:
        """Remove the replaced classes. Return the numbers whose file the reload has imported again."""
        assert self._before is not None, "a reload has begun"
        earlier = {self.origins[number] for number in self._before.numbers}
        renewed = {(one.spec, one.is_strategy): one.load for one in self.origins.values() if one not in earlier}
        for (spec, source), loaded in list(self.classes.items()):
            if renewed.get((spec, True), loaded.load) is not loaded.load:
                del self.classes[spec, source]
        replaced = {one for one in earlier if (one.spec, one.is_strategy) in renewed}
        return tuple(number for number, origin in self.origins.items() if origin in replaced)

    def _roll_back(self) -> tuple[int, ...]:
        """Restore the classes and imports. Return the numbers that the reload has added."""
        assert self._before is not None, "a reload has begun"
        self.classes, numbers, restore_imports = self._before
        restore_imports()
        return tuple(number for number in self.origins if number not in numbers)


def _remove_exit_handlers(modules: Collection[ModuleType], *, should_run: bool) -> None:
    """Unregister the handlers of the imports that have created none of these modules."""
    in_use = {id(vars(module).get("__builtins__")) for module in modules}
    _handlers[:] = [reference for reference in _handlers if reference() is not None]
    for reference in _handlers[::-1]:
        handler = reference()
        if handler is None or id(handler.builtins) in in_use:
            continue
        atexit.unregister(handler)
        if should_run:
            try:
                handler()
            except (Exception, SystemExit):
                _log.exception("exit-handler-failed handler=%s", repr(handler))
