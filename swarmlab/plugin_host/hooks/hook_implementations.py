"""Validates the hook implementations of plugins, and collects them by hook."""

import ast
import inspect
import textwrap
from collections.abc import Callable, Container, Mapping
from difflib import get_close_matches
from itertools import chain
from types import ModuleType, SimpleNamespace
from typing import Any, NamedTuple, Protocol

import pluggy

from swarmlab.api import PluginError, summarize_exception
from swarmlab.api.errors import RAISED
from swarmlab.plugin import hookspecs
from swarmlab.plugin.hookspecs import Option
from swarmlab.plugin_host.hooks.validation import (
    check_api,
    source_location,
    validate_options,
    validate_rebalance_interval,
)
from swarmlab.plugin_host.plain.plain_form import (
    PLAIN_ARGUMENTS,
    has_plain_form,
    is_plain,
    list_arguments,
    to_column_hook,
)
from swarmlab.plugin_host.queues.queue_runner import QueueRunner
from swarmlab.plugin_host.queues.queue_state import NEEDS_DECLARATION

#: Attribute that pluggy sets on functions marked with `hookimpl`.
_MARK = "swarmlab_impl"
#: Arguments of `QueueRunner.run_turn`.
QUEUE_ARGUMENTS = ("update", "placer", "options")
#: {hook: its specification}
HOOK_SPECS: Mapping[str, Callable[..., Any]] = {
    name: spec for name, spec in sorted(vars(hookspecs).items()) if hasattr(spec, "swarmlab_spec")
}
#: The hooks that a host calls at run time. Hooks without arguments are excluded: they run once, at load time.
CALLED_HOOKS = tuple(name for name, spec in HOOK_SPECS.items() if spec.__code__.co_argcount)
#: Hooks that may have only one implementation, because results of several cannot be combined.
_SINGLE_HOOKS = ("swarmlab_schedule", "swarmlab_power")


class FormulaStatus(Protocol):
    """The public attributes of a `FormulaCache`."""

    doubt: str
    is_in_use: bool


class HookFunction(NamedTuple):
    """Implementation of one hook by one plugin."""

    plugin: str
    function: Callable[..., Any]
    #: Names of the arguments that the function takes. A proxy for a function in the plugin process lists them.
    arguments: tuple[str, ...]
    #: -1 with `tryfirst`, 1 with `trylast`.
    rank: int = 0
    #: Whether this is the plugin's last implementation of the hook. All of them share one circuit breaker.
    is_last: bool = True

    @property
    def is_plain(self) -> bool:
        """Whether the plugin's author wrote the function for the object API rather than the vectorized API."""
        return has_plain_form(self.function)

    def find_formulas(self) -> FormulaStatus | None:
        """Return the status of the formulas that were traced from this filter or score; None if there are none.

        Only an object API function in a plugin process has formulas, and only after its first call.
        """
        function: Any = self.function
        if not hasattr(function, "find_remote"):
            return None
        owner = (function.__self__,) if inspect.ismethod(function) else ()
        formulas: FormulaStatus | None = function.find_remote(*owner).find_formulas()
        return formulas


def create_manager(plugins: Mapping[str, Any]) -> pluggy.PluginManager:
    """Return a pluggy manager in which these plugins, {name: module or object}, are registered.

    Raises PluginError if one has an unknown hook, or a hook that cannot be called, or if two are the same object.
    """
    manager = pluggy.PluginManager("swarmlab")
    manager.add_hookspecs(hookspecs)
    for name, plugin in plugins.items():
        _check_hooks(plugin, name)
        try:
            manager.register(_with_column_hooks(plugin, name), name)
        except ValueError as error:
            raise PluginError(name, "", f"cannot be loaded twice: {error}") from error
    return manager


def _with_column_hooks(plugin: Any, name: str) -> Any:
    """Return the plugin, or a namespace in which its object API functions are wrapped as vectorized hooks."""
    members = {member: own for member in dir(plugin) if inspect.isroutine(own := getattr(plugin, member, None))}
    hooks = {
        member: getattr(own, _MARK).get("specname") or member for member, own in members.items() if hasattr(own, _MARK)
    }
    plain = {
        member: to_column_hook(hook, members[member], name)
        for member, hook in hooks.items()
        if is_plain(hook, list_arguments(members[member]))
    }
    return SimpleNamespace(**{member: members[member] for member in hooks} | plain) if plain else plugin


def _check_hooks(plugin: Any, name: str) -> None:
    """Validate a plugin's hooks as pluggy would, but with errors that give the source line and the fix."""
    api = getattr(plugin, "api", None)
    if api is not None:
        check_api(api, name, "the plugin")
    validate_rebalance_interval(plugin, name, can_move="swarmlab_rebalance" in hooks_of(plugin))
    known, seen = HOOK_SPECS, set[str]()
    for hook, function in _marked_functions(plugin):
        marked = getattr(function, _MARK)
        at = source_location(function)
        if hook not in known and marked.get("optionalhook"):
            continue
        if hook in seen and hook in _SINGLE_HOOKS:
            raise PluginError(name, hook, f"has a second implementation{at}, wanted: one, since it decides alone")
        seen.add(hook)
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
        if inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function):
            raise PluginError(name, hook, f"is a coroutine{at}; write it as a plain function, without 'async'")
        takes = list(inspect.signature(known[hook]).parameters)
        given, plain = list_arguments(function), PLAIN_ARGUMENTS.get(hook, ())
        if not set(given) <= set(takes) and not is_plain(hook, given):
            strange = [one for one in given if one not in (*takes, *plain)] or given
            wanted = f"it may take {', '.join(takes)}, or fewer" if takes else "it takes none"
            wanted = f"write def {hook}({', '.join(plain[:-1])}); in the vectorized API, {wanted}" if plain else wanted
            if hook == "swarmlab_affinity" and {"cluster", "node"} & set(given):
                wanted = "a term depends only on `service`; for other rules, write swarmlab_filter or swarmlab_score"
            raise PluginError(
                name, hook, f"is not a valid plugin: it takes {', '.join(map(repr, strange))}{at}; {wanted}"
            )


def call_registration_hook(manager: pluggy.PluginManager, hook: str, name: str) -> list[Any]:
    """Call the plugin `name`'s implementations of a hook without arguments, and return the results except None."""
    own = [found for found in getattr(manager.hook, hook).get_hookimpls() if found.plugin_name == name]
    try:
        return [result for found in own if (result := found.function()) is not None]
    except Exception as error:
        raise PluginError(name, hook, f"{RAISED} {summarize_exception(error)}") from error


def require_hooks(plugin: Any, name: str) -> None:
    """Raise PluginError if the plugin implements no hook, so that it has no effect."""
    if not _marked_functions(plugin):
        remedy = (
            "name its functions as the hooks, and mark them with @hookimpl, such as "
            "`def swarmlab_score(node): return node.free_cpus`; a strategy belongs to --strategy"
        )
        raise PluginError(name, "", f"implements no hook; {remedy}")


def hooks_of(plugin: Any) -> tuple[str, ...]:
    """Return the names of the hooks that a plugin implements."""
    return tuple(sorted({hook for hook, _ in _marked_functions(plugin)} & HOOK_SPECS.keys()))


def _marked_functions(plugin: Any) -> list[tuple[str, Any]]:
    """Return (hook, function) of the members with `hookimpl`, also for unknown hooks."""
    members = ((name, getattr(plugin, name, None)) for name in dir(plugin))
    return [
        (marked.get("specname") or name, member)
        for name, member in members
        if isinstance(marked := getattr(member, _MARK, None), dict)
    ]


def is_shipped(code: object) -> bool:
    """Return whether a function, class or module belongs to a built-in strategy or plugin."""
    module = code.__name__ if isinstance(code, ModuleType) else getattr(code, "__module__", "")
    return (module or "").startswith(("swarmlab_strategies.", "swarmlab_plugins."))


def _needs_labels(plugin: object) -> bool:
    return is_shipped(plugin) and getattr(plugin, "needs_labels", False) is True


class HookImplementations:
    """Implementations by hook, in the order of their calls.

    Args:
        plugins: {name: module or object}
        options: {"plugin.option": value}
        given: The options that were set.
        by_hook: {hook: its implementations}, for all of `CALLED_HOOKS`.
    """

    def __init__(
        self,
        plugins: Mapping[str, Any],
        options: Mapping[str, Any],
        given: Mapping[str, Any],
        by_hook: Mapping[str, tuple[HookFunction, ...]],
    ) -> None:
        self.plugins, self.options, self.given, self.by_hook = plugins, options, given, by_hook
        # Shortcuts into `by_hook`, since each scheduling round reads them.
        self.filters = by_hook["swarmlab_filter"]
        self.scorers = by_hook["swarmlab_score"]
        self.costs = by_hook["swarmlab_cost"]
        self.affinities = by_hook["swarmlab_affinity"]
        self.observers = by_hook["swarmlab_observe"]
        self.usages = by_hook["swarmlab_usage"]
        self.limits = by_hook["swarmlab_limit"]
        self.gangs = by_hook["swarmlab_gang"]
        self.scale_downs = by_hook["swarmlab_scale_down"]
        #: Each function takes the arguments of `QueueRunner.run_turn`, not those of `swarmlab_schedule`.
        self.queues = by_hook["swarmlab_schedule"]
        self.speeds = by_hook["swarmlab_speed"]
        self.start_delays = by_hook["swarmlab_start_delay"]
        self.metrics = by_hook["swarmlab_metrics"]
        self.measures = by_hook["swarmlab_measure"]
        self.powers = by_hook["swarmlab_power"]
        #: Whether all affinity plugins are built-ins that return no terms for a group without affinity labels.
        self.terms_need_labels = all(_needs_labels(plugins[each.plugin]) for each in self.affinities)

    def add_shared(self, shared: HookImplementations) -> None:
        """Append the speed, start delay and metric hooks that all A/B arms share to this object's shortcut lists.

        A simulation then prepares their inputs. `by_hook` is unchanged, and has only this arm's implementations.
        """
        self.speeds += shared.speeds
        self.start_delays += shared.start_delays
        self.metrics += shared.metrics

    def without(self, hook: str) -> HookImplementations:
        """Return a copy without the implementations of one hook."""
        return HookImplementations(self.plugins, self.options, self.given, {**self.by_hook, hook: ()})

    def without_plugins(self, names: Container[str]) -> HookImplementations:
        """Return a copy in which these plugins are still loaded, but implement no hook."""
        by_hook = {
            hook: tuple(each for each in functions if each.plugin not in names)
            for hook, functions in self.by_hook.items()
        }
        return HookImplementations(self.plugins, self.options, self.given, by_hook)

    @property
    def simulation_plugins(self) -> list[str]:
        """Names of the plugins with hooks that only simulations call."""
        return list(dict.fromkeys(hook.plugin for hook in (*self.speeds, *self.start_delays, *self.metrics)))

    @property
    def has_site_model(self) -> bool:
        """Whether the queue models the scheduler of a real site."""
        return any(is_site_model(self.plugins[queue.plugin]) for queue in self.queues)


def is_site_model(plugin: object) -> bool:
    """Return whether a queue declares that it models a real site's scheduler, including its randomness."""
    return getattr(plugin, "is_site_model", False) is True


def has_only_soft_terms(plugin: object) -> bool:
    """Return whether a plugin declares only soft affinity terms, so that tasks can be placed if it fails."""
    return getattr(plugin, "has_only_soft_terms", False) is True


def is_simulation_only(plugin: object) -> bool:
    """Return whether a plugin declares that it uses features which only simulations support."""
    return getattr(plugin, "is_simulation_only", False) is True


def _find_resize(plugin: object) -> str:
    """Search a queue's source for a call that sets a job's size, and return its description; "" if none.

    Calls that this static search misses are caught at run time.
    """
    try:
        source = inspect.getsource(plugin if inspect.ismodule(plugin) else type(plugin))
        nodes = ast.walk(ast.parse(textwrap.dedent(source))) if "size" in source else ()
    except OSError, TypeError, SyntaxError:  # The plugin's source is not available.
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
    """Wrap a `swarmlab_schedule` function in a `QueueRunner`, which keeps the jobs of one cluster.

    A proxy for a queue in the plugin process is returned unchanged, since its runner is in that process.
    """
    if hook.arguments == QUEUE_ARGUMENTS:
        return hook
    if not is_simulation_only(plugin) and (call := _find_resize(plugin)):
        raise PluginError(hook.plugin, "", f"{call} {NEEDS_DECLARATION}")
    runner = QueueRunner(hook.function, hook.arguments, hook.plugin, is_simulation_only=is_simulation_only(plugin))
    return HookFunction(hook.plugin, runner.run_turn, QUEUE_ARGUMENTS)


def collect_hook_implementations(plugins: Mapping[str, Any], parameters: Mapping[str, Any]) -> HookImplementations:
    """Return the implementations of `plugins`, {name: module or object}, with options from `parameters`.

    Raises:
        PluginError: A plugin is not valid, or has no such option.
    """
    if not plugins:  # Creating a pluggy manager would take a millisecond.
        options = validate_options(parameters, {}, ())
        return HookImplementations({}, options, dict(parameters), dict.fromkeys(CALLED_HOOKS, ()))
    manager = create_manager(plugins)
    known: dict[str, Any] = {}
    for name in plugins:
        for option in chain.from_iterable(call_registration_hook(manager, "swarmlab_add_options", name)):
            if not isinstance(option, Option) or not isinstance(option.default, bool | int | float | str):
                raise PluginError(
                    name, "swarmlab_add_options", f"gave {option!r}, wanted Option with a bool, int, float or str"
                )
            known[f"{name}.{option.name}"] = option.default
    options = validate_options(parameters, known, tuple(plugins))
    by_hook = {hook: _find_implementations(manager, hook, tuple(plugins)) for hook in CALLED_HOOKS}
    by_hook["swarmlab_schedule"] = tuple(_to_queue(one, plugins[one.plugin]) for one in by_hook["swarmlab_schedule"])
    return HookImplementations(dict(plugins), options, dict(parameters), by_hook)


def _find_implementations(
    manager: pluggy.PluginManager, hook: str, plugins: tuple[str, ...]
) -> tuple[HookFunction, ...]:
    """Return all implementations of a hook: by `tryfirst` and `trylast`, then by plugin, then by line."""

    def rank(one: pluggy.HookImpl) -> int:
        return 1 if one.trylast else -1 if one.tryfirst else 0

    def order(one: pluggy.HookImpl) -> tuple[int, int, int]:
        code = getattr(inspect.unwrap(getattr(one.function, "plain_function", one.function)), "__code__", None)
        # A proxy for a function in the plugin process has no source line, but a `position` in the call order.
        line = getattr(one.function, "position", code.co_firstlineno if code else 0)
        return rank(one), plugins.index(one.plugin_name), line

    found = sorted(getattr(manager.hook, hook).get_hookimpls(), key=order)
    last = {one.plugin_name: one for one in found}
    return tuple(
        HookFunction(
            one.plugin_name,
            one.function,
            tuple(getattr(one.function, "arguments", one.argnames)),
            rank(one),
            last[one.plugin_name] is one,
        )
        for one in found
    )


def check_missing_prefix(strategy: str, name: str, plugins: Mapping[str, Any]) -> None:
    """Raise PluginError if the unknown strategy parameter `name` is a plugin's option without its prefix."""
    options = collect_hook_implementations(plugins, {}).options
    if meant := [option for option in options if option.lower().endswith(f".{name.lower()}")]:
        raise PluginError(strategy, "", f"has no parameter {name!r}; did you mean {' or '.join(meant)}?")


def check_simulation_plugins(hooks: HookImplementations, *, is_live: bool) -> None:
    """Raise PluginError for a simulation-only plugin on a live cluster, or a queue with a model or metrics.

    A queue is the subject of the evaluation, so it must not also define job speeds, start delays or metrics.
    """
    for name, plugin in hooks.plugins.items() if is_live else ():
        if is_simulation_only(plugin):
            why = "needs what a live cluster cannot do (is_simulation_only)"
            raise PluginError(name, "", f"{why}, wanted: with `sim run` or `ab`")
    for name in hooks.simulation_plugins:
        delays = any(hook.plugin == name for hook in hooks.start_delays)
        what, work = ("start delays", "tasks") if delays else ("speeds or metrics", "jobs")
        if is_live:
            raise PluginError(name, "", f"gives {what} of simulated {work}, wanted: with `sim run` or `ab`")
        if any(queue.plugin == name for queue in hooks.queues):
            raise PluginError(name, "", f"is a queue that gives {what}, wanted: these in another --plugin")


def check_power_plugins(hooks: HookImplementations, *, is_live: bool) -> None:
    """Raise PluginError if a power management plugin is used on a live cluster, or if there are several."""
    names = [hook.plugin for hook in hooks.powers]
    if names and is_live:
        raise PluginError(names[0], "", "switches simulated machines off and on, wanted: with `sim run` or `ab`")
    if len(names) > 1:
        raise PluginError(names[1], "", f"switches machines, and so does {names[0]}, wanted: only one such plugin")
