"""Computes the *ladder* of a filter or a score: its results for each node with 0, 1, 2, ... additional tasks.

This runs in the process that has the plugin's code. A function has a ladder only if it is pure, and its result for a
node depends on that node alone.
"""

import inspect
import time
from collections.abc import Mapping
from types import MethodType
from typing import Any, cast

import numpy as np

from swarmlab.plugin.decisions import Floats, Ints, Placement
from swarmlab.plugin.groups import Group
from swarmlab.plugin.views import ClusterView
from swarmlab.plugin_host.calls.plugin_options import PluginOptions
from swarmlab.plugin_host.hooks.hook_implementations import HookFunction
from swarmlab.plugin_host.hooks.validation import call_located, validate_refusals, validate_scores
from swarmlab.plugin_host.host_view import HostView
from swarmlab.plugin_host.inspection.purity import find_doubt
from swarmlab.plugin_host.plain.plain_calls import MAX_LADDER_SECONDS, PlainCalls, ResultLadder

_NO_LADDER_REASON = "it is slow, fails for some nodes, depends on time, or the tasks need devices"


def compute_ladder(
    hook: HookFunction, group: Group, view: ClusterView, options: Mapping[str, Any], depths: Ints, is_filter: bool
) -> ResultLadder:
    """Precompute the results of a filter or score for each node `n` with 0 to `depths[n]` additional tasks.

    If that is not possible, the result has no rows, and its `doubt` says why.
    """
    function: Any = hook.function
    owner = (function.__self__,) if inspect.ismethod(function) else ()
    if hasattr(function, "compute_ladder"):  # A proxy for a function in the plugin process.
        return cast("ResultLadder", function.compute_ladder(*owner, group, view, options, depths, is_filter))
    options = PluginOptions(options, hook.plugin)
    if hook.is_plain:
        assert isinstance(view, HostView)
        calls: PlainCalls = function.find_calls(*owner)
        return calls.look_ahead(group, view, options, depths, is_filter=is_filter)
    written = MethodType(function.__wrapped__, *owner) if hasattr(function, "find_calls") else function
    if doubt := find_doubt(written, is_plain=False):
        return ResultLadder(doubt=doubt, is_pure=False)
    try:
        with np.errstate(all="ignore"):
            return _compute_vectorized_ladder(hook, group, view, options, depths, is_filter)
    except Exception:  # The regular call raises the error again, if a task reaches that fill level.
        return ResultLadder(doubt=_NO_LADDER_REASON)


def score_node(
    hook: HookFunction, group: Group, view: ClusterView, options: Mapping[str, Any], node: int
) -> tuple[float, ...]:
    """Call a plugin's object API score for one node, and return the result as a tuple; () if it has none."""
    function: Any = hook.function
    if hasattr(function, "score_node"):  # A proxy for a function in the plugin process.
        return cast("tuple[float, ...]", function.score_node(group, view, options, node))
    calls: PlainCalls = function.find_calls(*((function.__self__,) if inspect.ismethod(function) else ()))
    return call_located(calls.score_node, group, view, PluginOptions(options, hook.plugin), node)


def _compute_vectorized_ladder(
    hook: HookFunction, group: Group, view: ClusterView, options: Mapping[str, Any], depths: Ints, is_filter: bool
) -> ResultLadder:
    """Precompute a vectorized filter or score by calling it once for each number of additional tasks per node."""
    rows, forms, end = list[Floats](), list[dict[str, Any]](), time.monotonic() + MAX_LADDER_SECONDS
    for level in range(depths.max(initial=0) + 1):
        # Level 0 has no time limit, since a scale-down decision depends on that row.
        if group.reservation.devices or (level and time.monotonic() > end):
            return ResultLadder(doubt=_NO_LADDER_REASON)
        branch = view.after(Placement.of(group.id, np.minimum(depths, level))) if level else view
        arguments = {"group": group, "nodes": branch.nodes, "view": branch, "options": options}
        result = hook.function(*map(arguments.__getitem__, hook.arguments))
        if result is None:
            forms.append({})
        elif is_filter:
            [refusals] = validate_refusals(result, len(depths), hook.plugin)
            rows.append(np.where(refusals.mask, 0.0, 1.0))
            forms.append({"doubt": _NO_LADDER_REASON} if refusals.is_timed else {"reason": refusals.reason})
        else:
            scores = validate_scores(result, len(depths), hook.plugin)
            rows.append(scores.values)
            forms.append({"weight": scores.weight, "decides": scores.decides})
    if any(form != forms[0] for form in forms):
        return ResultLadder(doubt=_NO_LADDER_REASON)
    return ResultLadder(rows=np.array(rows) if rows else None, **forms[0])
