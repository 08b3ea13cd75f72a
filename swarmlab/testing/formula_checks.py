"""Says which filters and scores have formulas, and compares these with real calls."""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any, NamedTuple

from swarmlab.plugin import ClusterView, Group, Refusals
from swarmlab.plugin_host.calls.plugin_options import PluginOptions
from swarmlab.plugin_host.calls.result_forms import to_refusals
from swarmlab.plugin_host.formulas import FormulaCache, FormulaTracer
from swarmlab.plugin_host.hook_calls import find_own_score
from swarmlab.plugin_host.hooks.hook_implementations import HookFunction
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.stepwise_view import StepwiseView


class _Subject(NamedTuple):
    """A filter or score of the object API."""

    hook: str
    function: HookFunction
    formulas: FormulaCache
    #: Makes an ordinary call, whether or not it has a formula.
    call: Callable[..., Any]


def describe_formulas(host: Host, group: Group, view: ClusterView) -> Iterator[str]:
    """Yield a sentence for each function, from a trial with this group."""
    assert isinstance(view, StepwiseView)
    for hook, function, formulas, _ in _list_subjects(host):
        text = host.call_for_group(function, hook, group, partial(formulas.describe, group, view))
        yield f"{hook} of {function.plugin} {text}"


def find_wrong_formulas(host: Host, groups: Sequence[Group], view: ClusterView) -> Iterator[str]:
    """Yield a sentence for each formula whose result for a group is not that of a call."""
    assert isinstance(view, StepwiseView)
    for hook, function, formulas, call in _list_subjects(host):
        options = PluginOptions(view.options, function.plugin)
        for group in groups:
            found = host.call_for_group(function, hook, group, partial(formulas.evaluate, group, view, object()))
            if found is None:
                continue
            arguments = (group, view.nodes, view) if hook == "score" else (group, view, options)
            called: Any = host.call_for_group(function, hook, group, partial(call, *arguments))
            if isinstance(found, Refusals):
                differs = found.mask != to_refusals(called)[0].mask
            else:
                differs = found.values != called.values
            if differs.any():
                where = f"a task of {group.service_name} on {view.nodes.ids[differs.argmax()]}"
                yield f"the formula for {hook} of {function.plugin} differs from a call for {where}"


def _list_subjects(host: Host) -> Iterator[_Subject]:
    own = find_own_score(host.strategy)
    by_hook: dict[str, Sequence[HookFunction]] = {
        "score": [own] if own else [],
        "swarmlab_filter": host.hooks.filters,
        "swarmlab_score": host.hooks.scorers,
    }
    for hook, functions in by_hook.items():
        yield from (_to_subject(hook, each) for each in functions if each.is_plain)


def _to_subject(hook: str, function: HookFunction) -> _Subject:
    call: Any = function.function
    if hasattr(call, "find_remote"):  # It stands for one in another process.
        tracer = call.find_remote(call.__self__) if hook == "score" else call.find_remote()
        call = tracer.call
    else:
        tracer = FormulaTracer(function, has_threads=lambda: False)
    return _Subject(hook, function, FormulaCache(tracer, is_filter=hook == "swarmlab_filter"), call)
