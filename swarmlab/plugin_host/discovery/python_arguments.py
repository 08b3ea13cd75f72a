"""Converts the arguments of `swarmlab.laboratory`: paths, and strategies and plugins from a notebook's cells."""

import copy
import inspect
import os
from collections.abc import Callable, Collection, Iterable
from itertools import chain, count
from pathlib import Path
from types import ModuleType, SimpleNamespace
from typing import Any, cast

from swarmlab import api
from swarmlab.api.signatures import read_signature
from swarmlab.plugin.hookspecs import hookimpl
from swarmlab.plugin.strategy import Strategy
from swarmlab.plugin_host.discovery.loading import DEFAULT_PLUGINS, is_file, list_strategy_classes, to_plugin_name
from swarmlab.plugin_host.discovery.module_names import resolve_module_name
from swarmlab.plugin_host.hooks.hook_implementations import create_manager, hooks_of
from swarmlab.plugin_host.hooks.validation import validate_strategy_class

PathArgument = str | os.PathLike[str]
StrategyArgument = PathArgument | type[Strategy] | Strategy | ModuleType | Callable[..., Any]
#: The name that results show for a strategy or queue that was given as a function.
_FUNCTION = "function"


def to_path_text(given: object, argument: str) -> str:
    """Return a string or path as a string. Raises InvalidSpec."""
    if not isinstance(given, str | os.PathLike):
        raise api.InvalidSpec(f"{argument} is {given!r}, wanted: a string or a path")
    return os.fsdecode(given)


def to_path(given: object, argument: str) -> Path:
    """Return a string or path as a path. Raises InvalidSpec."""
    return Path(to_path_text(given, argument))


def _to_spec(given: PathArgument) -> str:
    """Return a spec string. A path object always means a file, and a string may also be a name or a module."""
    text = os.fspath(given)
    if isinstance(given, str):
        return resolve_module_name(text)
    return text if is_file(text) else f"./{text}"


def to_strategy(given: object, argument: str = "strategy", method: str = "score") -> str | type[Strategy]:
    """Convert an argument to a strategy name, file or validated class.

    A function becomes a new strategy class, in which it implements the method that `method` names.

    Raises:
        InvalidSpec: It is no `StrategyArgument`.
        PluginError: The class is not valid.
    """
    if isinstance(given, str | os.PathLike):
        return _to_spec(given)
    if isinstance(given, ModuleType) and len(classes := list_strategy_classes(given)) == 1:
        given = classes[0]
    if isinstance(given, Strategy):
        given = _to_copying_class(given)
    if isinstance(given, type):
        return validate_strategy_class(given, given.__name__)
    if not callable(given):
        wanted = f"a name, a class, or a function like Strategy.{method}, or a file, an instance, or a module with one"
        raise api.InvalidSpec(f"{argument} is {given!r}, wanted: {wanted} strategy")
    function = given
    name = _FUNCTION if method == "score" else f"{method}-{_FUNCTION}"

    def call(_: Strategy, *arguments: Any) -> Any:
        return function(*arguments)

    own = inspect.Parameter("_strategy", inspect.Parameter.POSITIONAL_ONLY)
    signature = inspect.Signature([own, *read_signature(function).parameters.values()])
    vars(call).update(__signature__=signature, plain_function=function)  # The argument names select the API.
    return type("FunctionStrategy", (Strategy,), {"name": name, method: call})


def _to_copying_class(strategy: Strategy) -> type[Strategy]:
    """Return a subclass whose instances are deep copies of `strategy`, since a host creates its own instances."""

    def create(self: Strategy) -> None:
        vars(self).update(copy.deepcopy(vars(strategy)))

    cls = type(strategy)
    # Declarations such as `is_stateless` are not inherited.
    declared = {name: value for name, value in vars(cls).items() if isinstance(value, bool)}
    return type(cls.__name__, (cls,), {**declared, "name": strategy.name, "__init__": create})


def to_plugin(given: object) -> tuple[str, object]:
    """Return (name, plugin) for an object, or (spec, None) for a name or file. Raises InvalidSpec, PluginError."""
    if isinstance(given, str | os.PathLike):
        return _to_spec(given), None
    name = _to_name(given)
    plugin = SimpleNamespace(**{name: given}) if inspect.isroutine(given) else given
    if not hooks_of(plugin):
        create_manager({name: plugin})  # Raises a more helpful error if a hook name is misspelled.
        wanted = "a name, a file, a function with @hookimpl, or an object, class or module with such functions"
        raise api.InvalidSpec(f"plugins has {given!r}, wanted: {wanted}")
    return name, plugin


def list_plugins(given: object) -> list[object]:
    """Return an argument with one plugin or several as a list."""
    is_several = isinstance(given, Iterable) and not isinstance(given, str | bytes) and not hooks_of(given)
    return list(cast("Iterable[object]", given)) if is_several else [given]


def find_free_name(name: str, taken: Collection[str]) -> str:
    """Return `name`, or the first of "name-2", "name-3", ... that is not in `taken`."""
    return next(one for one in chain([name], (f"{name}-{number}" for number in count(2))) if one not in taken)


def name_plugins(given: object) -> tuple[tuple[str, ...], dict[str, tuple[object, str]]]:
    """Return the spec of each given plugin, and catalog entries {name: (plugin, "")} for those given as objects.

    An object whose name is already taken gets a numeric suffix.
    """
    plugins = [to_plugin(one) for one in list_plugins(given)]
    taken = {*DEFAULT_PLUGINS, *(to_plugin_name(spec) for spec, plugin in plugins if plugin is None)}
    specs, offers = [], dict[str, tuple[object, str]]()
    for name, plugin in plugins:
        spec = name
        if plugin is not None:
            spec = find_free_name(name, {*taken, *offers})
            offers[spec] = plugin, ""
        specs.append(spec)
    return tuple(specs), offers


def to_queue(given: Any) -> tuple[str, object]:
    """Return (name, plugin) for a queue object, or (spec, None) for a name or file. `@hookimpl` is optional."""
    if isinstance(given, str | os.PathLike) or "swarmlab_schedule" in hooks_of(given):
        return to_plugin(given)
    if callable(getattr(given, "swarmlab_schedule", None)):
        name, function = _to_name(given), (given() if isinstance(given, type) else given).swarmlab_schedule
    elif callable(given) and not isinstance(given, type):
        name, function = _FUNCTION, given
    else:
        wanted = "a name, a file, a function (turn), or a class, object or module with the method swarmlab_schedule"
        raise api.InvalidSpec(f"queue is {given!r}, wanted: {wanted}")
    return name, SimpleNamespace(swarmlab_schedule=hookimpl(lambda turn: function(turn)), is_simulation_only=True)


def _to_name(given: object) -> str:
    """Return the name of a plugin object, which prefixes its options. A module is named after its file."""
    if isinstance(given, ModuleType) and (name := to_plugin_name(getattr(given, "__file__", None) or "")):
        return name if name != "__init__" else given.__name__.rpartition(".")[2]
    return getattr(given, "__name__", type(given).__name__)
