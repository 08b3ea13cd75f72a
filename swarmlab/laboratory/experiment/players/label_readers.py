"""Finds out whether the code of a run decides by task labels.

Such code needs groups in which all tasks have equal labels. Smaller groups change the order of placements, so other
code gets the same groups as without labels. Otherwise, a plugin without any effect would differ from its baseline.
"""

import ast
import re
from collections.abc import Iterator, Sequence

from swarmlab.laboratory.traces import Trace
from swarmlab.laboratory.traces.task_labels import list_label_keys
from swarmlab.plugin_host.discovery.frozen_code import read_code
from swarmlab.plugin_host.discovery.loading import is_file
from swarmlab.plugin_host.hooks.hook_implementations import is_shipped
from swarmlab.plugin_host.host import Host

#: Hooks that receive no group of pending tasks. They get each task with its own labels.
_MEASURING_HOOKS = ("swarmlab_metrics", "swarmlab_measure", "swarmlab_observe", "swarmlab_usage")


def may_decide_by_labels(trace: Trace, host: Host) -> bool:
    """Return whether a decision may depend on the task labels of the trace.

    That holds for models of time and for custom code without a file. Code in files is taken to read the labels if the
    code or an option names one of their keys, or if the code uses any `labels` other than with a literal key.
    """
    keys = list_label_keys(trace)
    if not keys:
        return False
    if host.hooks.speeds or not all(is_shipped(each.function) for each in host.hooks.start_delays):
        return True
    specs = _list_custom_specs(host)
    if not specs:
        return False
    if not all(map(is_file, specs)):
        return True
    nodes = [node for code in read_code(specs).values() for node in _list_syntax_nodes(code)]
    if _may_read_any_label(nodes):
        return True
    sources = host.registry.sources
    options = repr((sources.parameters, sources.rebalance_parameters, host.hooks.options))
    any_key = re.compile(rf"(?<!\w)({'|'.join(map(re.escape, keys))})(?!\w)")
    return any(map(any_key.search, [options, *_list_strings(nodes)]))


def _list_custom_specs(host: Host) -> list[str]:
    """Return the file of each custom strategy and plugin that decides; an empty text for one without a file."""
    hooks, registry = host.hooks, host.registry
    deciding = [each.plugin for hook, some in hooks.by_hook.items() if hook not in _MEASURING_HOOKS for each in some]
    specs = [registry.sources.plugins.get(name, "") for name in deciding if not is_shipped(hooks.plugins[name])]
    return specs + [spec for strategy, spec in registry.started_strategies if not is_shipped(type(strategy))]


def _list_syntax_nodes(code: bytes) -> list[ast.AST]:
    try:
        return list(ast.walk(ast.parse(code)))
    except SyntaxError, ValueError:
        return []  # The run reports the error if it needs the file.


def _may_read_any_label(nodes: Sequence[ast.AST]) -> bool:
    """Return whether the code iterates over labels, passes them on, or looks up a key that it computes."""
    with_literal_key = set(map(_find_looked_up_mapping, nodes))
    uses = [node for node in nodes if isinstance(node, ast.Attribute) and node.attr == "labels"]
    return not with_literal_key.issuperset(uses)


def _find_looked_up_mapping(node: ast.AST) -> ast.expr | None:
    """Return `mapping` of the expressions `mapping["key"]`, `mapping.get("key")` and `"key" in mapping`."""
    match node:
        case ast.Subscript(value=mapping, slice=ast.Constant()):
            return mapping
        case ast.Call(func=ast.Attribute(value=mapping, attr="get"), args=[ast.Constant(), *_]):
            return mapping
        case ast.Compare(left=ast.Constant(), ops=[ast.In() | ast.NotIn()], comparators=[mapping]):
            return mapping
    return None


def _list_strings(nodes: Sequence[ast.AST]) -> Iterator[str]:
    """Yield the string literals of the code, without its docstrings."""
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    for node in nodes:
        if isinstance(node, ast.Constant) and isinstance(node.value, str) and node not in docstrings:
            yield node.value
