"""The hooks that plugins implement: checks them, and collects them by hook."""

import ast
import inspect
import textwrap
from collections.abc import Callable, Mapping
from difflib import get_close_matches
from itertools import chain
from typing import Any, NamedTuple

import pluggy

from swarmlab.api import PluginError, summarize_exception
from swarmlab.plugin import hookspecs
from swarmlab.plugin.hookspecs import Option
from swarmlab.plugin.hosting.queue_runner import QueueRunner
from swarmlab.plugin.hosting.queue_state import NEEDS_DECLARATION
from swarmlab.plugin.hosting.validation import check_api, source_location, validate_options

#: Attribute that pluggy sets on functions marked with `hookimpl`.
_MARK = "swarmlab_impl"
#: Arguments of `QueueRunner.run_turn`.
QUEUE_ARGUMENTS = ("update", "placer", "options")


class HookFunction(NamedTuple):
    """Implementation of one hook by one plugin."""

    plugin: str
    function: Callable[..., Any]
    #: Names of the arguments that it takes; a function that stands for one in another process lists them.
    arguments: tuple[str, ...]


def create_manager(plugins: Mapping[str, Any]) -> pluggy.PluginManager:
    """Return a manager with these plugins, by name.

    Raises PluginError if one has an unknown hook, or a hook that cannot be called, or if two are the same object.
    """
    manager = pluggy.PluginManager("swarmlab")
    manager.add_hookspecs(hookspecs)
    for name, plugin in plugins.items():
        _check_hooks(plugin, name)
        try:
            manager.register(plugin, name)
        except ValueError as error:
            raise PluginError(name, "", f"cannot be loaded twice: {error}") from error
    return manager


def _check_hooks(plugin: Any, name: str) -> None:
    """Check what pluggy checks too, but report the location and the correction."""
    api = getattr(plugin, "api", None)
    if api is not None:
        check_api(api, name, "the plugin")
    known = {hook: getattr(hookspecs, hook) for hook in dir(hookspecs) if hook.startswith("swarmlab_")}
    for member in hooks_of(plugin):
        function = getattr(plugin, member)
        marked = getattr(function, _MARK)
        hook = marked.get("specname") or member
        at = source_location(function)
        if hook not in known:
            # Compare without the common prefix, which makes all names similar.
            words = {name.removeprefix("swarmlab_"): name for name in known}
            near = [words[word] for word in get_close_matches(hook.removeprefix("swarmlab_"), words, n=1)]
            hint = f"did you mean {' or '.join(near)}?" if near else f"there are: {', '.join(known)}"
            raise PluginError(name, "", f"is not a valid plugin: unknown hook {hook!r}{at}; {hint}")
        if not inspect.isroutine(function):
            continue
        if marked.get("wrapper") or marked.get("hookwrapper"):
            raise PluginError(
                name, hook, f"is a hook wrapper{at}, which has no effect here; write a plain hook implementation"
            )
        if inspect.iscoroutinefunction(function):
            raise PluginError(name, hook, f"is a coroutine{at}; write it as a plain function, without 'async'")
        takes = list(inspect.signature(known[hook]).parameters)
        given = inspect.signature(function).parameters.values()
        strange = [one.name for one in given if one.default is one.empty and one.name not in takes]
        if strange:
            wanted = f"it may take {', '.join(takes)}, or fewer" if takes else "it takes none"
            raise PluginError(
                name, hook, f"is not a valid plugin: it takes {', '.join(map(repr, strange))}{at}; {wanted}"
            )


def call_registration_hook(manager: pluggy.PluginManager, hook: str, name: str) -> list[Any]:
    """Return the results of one plugin's hook without arguments."""
    own = [found for found in getattr(manager.hook, hook).get_hookimpls() if found.plugin_name == name]
    try:
        return [result for found in own if (result := found.function()) is not None]
    except Exception as error:
        raise PluginError(name, hook, f"raised {summarize_exception(error)}") from error


def require_hooks(plugin: Any, name: str) -> None:
    """Raise PluginError if the plugin implements no hook, so that it has no effect."""
    if not hooks_of(plugin):
        remedy = "name its functions as the hooks, and mark them with @hookimpl; a strategy belongs to --strategy"
        raise PluginError(name, "", f"implements no hook; {remedy}")


def hooks_of(plugin: Any) -> tuple[str, ...]:
    """Return the names of the hooks that a plugin implements."""
    return tuple(name for name in dir(plugin) if isinstance(getattr(getattr(plugin, name, None), _MARK, None), dict))


class HookImplementations(NamedTuple):
    """Implementations by hook, in the order in which the plugins were named."""

    plugins: Mapping[str, Any]
    #: {"plugin.option": value}
    options: Mapping[str, Any]
    filters: tuple[HookFunction, ...]
    scorers: tuple[HookFunction, ...]
    affinities: tuple[HookFunction, ...]
    observers: tuple[HookFunction, ...]
    usages: tuple[HookFunction, ...]
    limits: tuple[HookFunction, ...]
    gangs: tuple[HookFunction, ...]
    #: The options that were set.
    given: Mapping[str, Any]
    #: Each takes the arguments of `QueueRunner.run_turn`.
    queues: tuple[HookFunction, ...] = ()
    speeds: tuple[HookFunction, ...] = ()
    metrics: tuple[HookFunction, ...] = ()
    powers: tuple[HookFunction, ...] = ()

    @property
    def simulation_plugins(self) -> list[str]:
        """Names of the plugins with hooks that only simulated jobs call."""
        return list(dict.fromkeys(hook.plugin for hook in (*self.speeds, *self.metrics)))

    @property
    def has_site_model(self) -> bool:
        """Whether the queue models the scheduler of a real site."""
        return any(is_site_model(self.plugins[queue.plugin]) for queue in self.queues)


def is_site_model(plugin: object) -> bool:
    """Return whether a queue declares that it models the scheduler of a real site, with its chance."""
    return getattr(plugin, "is_site_model", False) is True


def is_simulation_only(plugin: object) -> bool:
    """Return whether a plugin declares that it needs what a live cluster cannot do."""
    return getattr(plugin, "is_simulation_only", False) is True


def _find_resize(plugin: object) -> str:
    """Return a call in the source of a queue that sets a size; empty if there is none. The turn checks all others."""
    try:
        source = inspect.getsource(plugin if inspect.ismodule(plugin) else type(plugin))
        nodes = ast.walk(ast.parse(textwrap.dedent(source))) if "size" in source else ()
    except (OSError, TypeError, SyntaxError):  # It has no source of its own.
        return ""
    for node in nodes:
        match node:
            case ast.Call(func=ast.Attribute(value=ast.Name(id="turn"), attr=name), keywords=keywords):
                if name == "resize":
                    return "turn.resize"
                if name == "start" and any(keyword.arg == "size" for keyword in keywords):
                    return "turn.start with a size"
    return ""


def _to_queue(hook: HookFunction, plugin: object) -> HookFunction:
    """Return a function with the jobs of one cluster. One that stands for another process has them there."""
    if hook.arguments == QUEUE_ARGUMENTS:
        return hook
    if not is_simulation_only(plugin) and (call := _find_resize(plugin)):
        raise PluginError(hook.plugin, "", f"{call} {NEEDS_DECLARATION}")
    runner = QueueRunner(hook.function, hook.arguments, is_simulation_only=is_simulation_only(plugin))
    return HookFunction(hook.plugin, runner.run_turn, QUEUE_ARGUMENTS)


def collect_hook_implementations(plugins: Mapping[str, Any], parameters: Mapping[str, Any]) -> HookImplementations:
    """Return the implementations of `plugins`, {name: module or object}, with options from `parameters`.

    Raises:
        PluginError: A plugin is not valid, or has no such option.
    """
    if not plugins:  # A manager takes a millisecond.
        return HookImplementations(
            {}, validate_options(parameters, {}, ()), (), (), (), (), (), (), (), dict(parameters)
        )
    manager = create_manager(plugins)
    known: dict[str, Any] = {}
    for name in plugins:
        for option in chain.from_iterable(call_registration_hook(manager, "swarmlab_add_options", name)):
            if not isinstance(option, Option) or not isinstance(option.default, bool | int | float | str):
                raise PluginError(
                    name, "swarmlab_add_options", f"gave {option!r}, wanted Option with a bool, int, float or str"
                )
            known[f"{name}.{option.name}"] = option.default

    def functions(hook: str) -> tuple[HookFunction, ...]:
        by_plugin = {
            found.plugin_name: HookFunction(
                found.plugin_name, found.function, tuple(getattr(found.function, "arguments", found.argnames))
            )
            for found in getattr(manager.hook, hook).get_hookimpls()
        }
        return tuple(by_plugin[name] for name in plugins if name in by_plugin)

    return HookImplementations(
        dict(plugins),
        validate_options(parameters, known, tuple(plugins)),
        functions("swarmlab_filter"),
        functions("swarmlab_score"),
        functions("swarmlab_affinity"),
        functions("swarmlab_observe"),
        functions("swarmlab_usage"),
        functions("swarmlab_limit"),
        functions("swarmlab_gang"),
        dict(parameters),
        tuple(_to_queue(hook, plugins[hook.plugin]) for hook in functions("swarmlab_schedule")),
        speeds=functions("swarmlab_speed"),
        metrics=functions("swarmlab_metrics"),
        powers=functions("swarmlab_power"),
    )


def check_missing_prefix(strategy: str, name: str, plugins: Mapping[str, Any]) -> None:
    """Raise PluginError if a parameter that the strategy lacks is the option of a plugin."""
    options = collect_hook_implementations(plugins, {}).options
    if meant := [option for option in options if option.lower().endswith(f".{name.lower()}")]:
        raise PluginError(strategy, "", f"has no parameter {name!r}; did you mean {' or '.join(meant)}?")


def check_simulation_plugins(hooks: HookImplementations, *, is_live: bool) -> None:
    """Raise PluginError if a live cluster cannot run a plugin, or speeds or metrics come from the judged queue."""
    for name, plugin in hooks.plugins.items() if is_live else ():
        if is_simulation_only(plugin):
            why = "needs what a live cluster cannot do (is_simulation_only)"
            raise PluginError(name, "", f"{why}, wanted: with `sim run` or `ab`")
    for name in hooks.simulation_plugins:
        if is_live:
            raise PluginError(name, "", "gives speeds or metrics of simulated jobs, wanted: with `sim run` or `ab`")
        if any(queue.plugin == name for queue in hooks.queues):
            raise PluginError(name, "", "is a queue that gives speeds or metrics, wanted: these in another --plugin")


def check_power_plugins(hooks: HookImplementations, *, is_live: bool) -> None:
    """Raise PluginError if a plugin would switch real machines, or if several switch the same ones."""
    names = [hook.plugin for hook in hooks.powers]
    if names and is_live:
        raise PluginError(names[0], "", "switches simulated machines off and on, wanted: with `sim run` or `ab`")
    if len(names) > 1:
        raise PluginError(names[1], "", f"switches machines, and so does {names[0]}, wanted: only one such plugin")
