"""Wraps object API (*plain form*) hooks and methods as vectorized ones, which are the only kind that a host calls.

The argument names of a function select the API. The wrapper runs in the process that has the plugin's code, so a call
for all nodes crosses the process boundary only once.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import wraps
from typing import Any

from swarmlab.api.signatures import read_signature
from swarmlab.plugin.strategy import Strategy
from swarmlab.plugin_host.host_view import HostView
from swarmlab.plugin_host.plain.plain_calls import PlainCalls

#: {hook or method: the arguments that it may take in the object API}
PLAIN_ARGUMENTS = {
    "swarmlab_filter": ("task", "node", "cluster", "options"),
    "swarmlab_score": ("task", "node", "cluster", "options"),
    "swarmlab_affinity": ("service", "task", "options"),
    "swarmlab_rebalance": ("cluster", "trigger", "options"),
    "swarmlab_measure": ("cluster", "options"),
    "swarmlab_cost": ("node", "options"),
    "swarmlab_scale_down": ("task", "node", "cluster", "options"),
    "score": ("task", "node", "cluster"),
    "score_removals": ("task", "node", "cluster"),
    "place": ("task", "nodes", "cluster"),
    "rebalance": ("cluster",),
}
#: {hook or method: the argument that it must take to count as an object API function}
_NEEDED = {"swarmlab_score": "node", "score": "node"}


def list_arguments(function: Callable[..., Any]) -> tuple[str, ...]:
    """Return the names of the arguments without a default."""
    return tuple(name for name, each in read_signature(function).parameters.items() if each.default is each.empty)


def is_plain(hook: str, arguments: Iterable[str]) -> bool:
    """Return whether a function of this hook with these argument names uses the object API."""
    names = set(arguments)
    has_needed = _NEEDED[hook] in names if hook in _NEEDED else bool(names - {"options", "trigger"})
    return has_needed and names <= set(PLAIN_ARGUMENTS.get(hook, ()))


def has_plain_form(function: object) -> bool:
    """Return whether a loaded hook or method wraps a function that its author wrote for the object API."""
    return getattr(function, "is_plain", False)


def to_column_hook(hook: str, function: Callable[..., Any], plugin: str) -> Callable[..., Any]:
    """Wrap an object API hook function as a vectorized hook implementation."""
    calls = PlainCalls(function, list_arguments(function), plugin)
    call = getattr(calls, hook.removeprefix("swarmlab_"))

    def implementation(*arguments: Any) -> Any:
        return call(*arguments)

    # Not `wraps`: pluggy would read the arguments of the wrapped function.
    vars(implementation).update(
        swarmlab_impl=function.swarmlab_impl,  # type: ignore[attr-defined]
        __signature__=read_signature(call),
        arguments=list_arguments(call),
        is_plain=True,
        plain_function=function,
        find_calls=lambda: calls,
    )
    return implementation


def adapt_method(cls: type[Strategy], name: str, columns: Sequence[str]) -> None:
    """Wrap a strategy's method in place, so that the host can call it with the vectorized arguments `columns`.

    Only a method that uses the object API, or that takes just some of those arguments, needs the wrapper.
    """
    method = getattr(cls, name)
    names = list_arguments(method)[1:]
    is_plain_method = is_plain(name, names)
    is_short = set(names) < set(columns) and len(read_signature(method).parameters) <= len(columns)
    if not (is_plain_method or is_short):
        return

    @wraps(method)
    def adapted(self: Strategy, *given: Any, **named: Any) -> Any:
        arguments = dict(zip(columns, given, strict=False))
        if len(given) != len(columns) or not isinstance(arguments["view"], HostView):
            return method(self, *given, **named)  # A direct call from the strategy's own code.
        if not is_plain_method:
            return method(self, *map(arguments.__getitem__, names))
        arguments.pop("nodes", None)
        return getattr(find_calls(self), name)(**arguments, options={})

    def find_calls(self: Strategy) -> PlainCalls:
        calls: PlainCalls | None = vars(self).get(key := f"_{name}_calls")
        # A copy of the strategy, and an overridden method of a base class, each need their own `PlainCalls`.
        if calls is None or calls.function != method.__get__(self):
            calls = vars(self)[key] = PlainCalls(method.__get__(self), names, self.name)
        return calls

    vars(adapted).update(
        is_plain=is_plain_method, find_calls=find_calls, __signature__=read_signature(getattr(Strategy, name))
    )
    setattr(cls, name, adapted)
