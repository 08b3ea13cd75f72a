"""Says how often the host calls each filter and score of an author, and what keeps it from fewer calls."""

from collections.abc import Iterator, Sequence

import numpy as np

from swarmlab.plugin import ClusterView, Group, Host
from swarmlab.plugin.hosting.hook_calls import find_own_score
from swarmlab.plugin.hosting.hook_implementations import HookFunction, is_shipped
from swarmlab.plugin.hosting.ladders import compute_ladder
from swarmlab.plugin.hosting.shortcuts import find_changing
from swarmlab.testing.formula_checks import describe_formulas


def describe_calls(host: Host, group: Group, view: ClusterView) -> Iterator[str]:
    """Yield sentences for each function, from a trial with this group."""
    hooks, own = host.hooks, None if is_shipped(type(host.strategy)) else find_own_score(host.strategy)
    by_hook: dict[str, Sequence[HookFunction]] = {
        "score": [own] if own else [],
        "swarmlab_filter": find_changing(hooks.filters, hooks),
        "swarmlab_score": find_changing(hooks.scorers, hooks),
    }
    depths = np.minimum(view.node_capacity(group), 1)
    ladders = [
        (hook, function, compute_ladder(function, group, view, hooks.options, depths, hook == "swarmlab_filter"))
        for hook, functions in by_hook.items()
        for function in functions
        if not is_shipped(function.function)
    ]
    slow = next((hook for hook, _, ladder in ladders if ladder.doubt), "")
    for hook, function, ladder in ladders:
        if not slow:
            way = f"is pure, so a few calls serve all equal tasks{' and equal nodes' if function.is_plain else ''}"
        elif ladder.is_pure:
            way = f"is pure, but called again for each task: {ladder.doubt or f'{slow} needs such calls'}"
        else:
            way = f"is called for each task{' and each node' if function.is_plain else ''}: {ladder.doubt}"
        yield f"{hook} of {function.plugin} {way}"
    yield from describe_formulas(host, group, view)
