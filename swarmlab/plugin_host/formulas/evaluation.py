"""Evaluates a validated formula for all nodes at once, in the manager."""

import math
from collections.abc import Sequence
from typing import Any

import numpy as np

from swarmlab.plugin.decisions import Flags, Floats, Refusals, Scores
from swarmlab.plugin.groups import Group
from swarmlab.plugin.names import record_name
from swarmlab.plugin_host.calls.result_forms import fill_undefined, find_refused, raise_apart
from swarmlab.plugin_host.formulas.formula import (
    Block,
    Constant,
    Doubt,
    Failure,
    Fork,
    Formula,
    Input,
    Operation,
    Result,
)
from swarmlab.plugin_host.formulas.inputs import InputReader
from swarmlab.plugin_host.formulas.operations import COMPARISONS, OPERATORS, map_over_nodes
from swarmlab.plugin_host.stepwise_view import StepwiseView

#: (block to evaluate, mask of the nodes that reach it, values of the earlier steps). The mask None means all nodes,
#: which saves array operations.
_Visit = tuple[Block, Flags | None, list[Any]]
#: (how the function ends, mask of the nodes that end that way or None for all, values of the steps).
_Leaf = tuple[Result | Failure, Flags | None, list[Any]]


def evaluate_formula(
    formula: Formula, group: Group, view: StepwiseView, inputs: InputReader, *, is_filter: bool
) -> Refusals | Scores | None:
    """Return the result that calling the function would give; None if the formula cannot determine it."""
    size = len(view.nodes)
    leaves = _find_leaves(formula, size, group, view, inputs)
    if not leaves:
        return None
    result = _to_refusals(leaves, size, formula.reason) if is_filter else _to_scores(leaves, size, group, view)
    if result is not None:
        for end, _, _ in leaves:
            for kind, name in end.names:
                record_name(kind, name)
    return result


@np.errstate(all="ignore")  # A step is also computed for the nodes that do not reach it.
def _find_leaves(formula: Formula, size: int, group: Group, view: StepwiseView, inputs: InputReader) -> list[_Leaf]:
    """Evaluate the formula for all schedulable or sleeping nodes, and return the leaves that they reach.

    The list is empty if any node needs a real call.
    """
    usable = inputs.read_usable(view)
    leaves: list[_Leaf] = []
    for variant in formula.variants:
        nodes = usable if variant.nodes is None else _intersect(usable, np.frombuffer(variant.nodes, np.bool_))
        waiting: list[_Visit] = [(variant.root, nodes, [])] if nodes is None or _has_any(nodes) else []
        while waiting:
            block, nodes, values = waiting.pop()
            for step in block.steps:
                if isinstance(step, Operation):
                    value = _apply(step, values, nodes, size)
                elif isinstance(step, Input):
                    value = inputs.read(step, group, view)
                elif isinstance(step, Constant):
                    value = variant.constants[step.index]
                    value = np.frombuffer(value) if isinstance(value, bytes) else value
                else:
                    value = values[step.operand]
                    if _has_any(_intersect(nodes, ~np.less(abs(value), step.limit))):
                        return []
                values.append(value)
            if isinstance(block.end, Doubt):
                return []
            if isinstance(block.end, Fork):
                waiting += _follow(block.end, nodes, values)
            else:
                leaves.append((block.end, nodes, values))
    return leaves


def _apply(step: Operation, values: Sequence[Any], nodes: Flags | None, size: int) -> Any:
    operator, operands = OPERATORS[step.name], map(values.__getitem__, step.operands)
    if operator.is_scalar:
        return map_over_nodes(operator.function, [*operands], _to_mask(nodes, size))
    return operator.function(*operands)


def _follow(fork: Fork, nodes: Flags | None, values: list[Any]) -> list[_Visit]:
    """Split the nodes by a fork's comparison, and return a visit for each branch that some node takes."""
    left, right = fork.operands
    holds = COMPARISONS[fork.comparison](values[left], values[right])
    if not _has_any(holding := _intersect(nodes, holds)):
        return [(fork.if_false, nodes, values)]
    if not _has_any(failing := _intersect(nodes, ~holds)):
        return [(fork.if_true, nodes, values)]
    return [(fork.if_false, failing, values.copy()), (fork.if_true, holding, values)]


def _intersect(nodes: Flags | None, flags: Flags) -> Flags:
    return flags if nodes is None else nodes & flags


def _to_mask(nodes: Flags | None, size: int) -> Flags:
    return np.ones(size, np.bool_) if nodes is None else nodes


def _has_any(flags: Flags) -> bool:
    return 1 in flags.tobytes()  # `flags.any()` takes ten times as long.


def _to_refusals(leaves: Sequence[_Leaf], size: int, reason: str) -> Refusals | None:
    refused = np.zeros(size, np.bool_)
    for end, nodes, values in leaves:
        if isinstance(end, Failure):
            return None
        verdicts = np.asarray(values[end.operands[0]])
        refused |= _intersect(nodes, verdicts == 0)
    return Refusals(refused, reason)


def _to_scores(leaves: Sequence[_Leaf], size: int, group: Group, view: StepwiseView) -> Scores | None:
    end, nodes, values = leaves[0]
    scores = np.zeros(size)  # Results are added to zeros, which turns -0.0 into 0.0, as an ordinary call does.
    if nodes is None and isinstance(end, Result) and not end.is_tuple:
        scores += values[end.operands[0]]
        return None if _has_nan(scores) else Scores(scores, decides=True)
    columns, has_tuples = [scores], False
    scored = np.zeros(size, np.bool_)
    for end, nodes, values in leaves:
        mask = _to_mask(nodes, size)
        if isinstance(end, Failure):
            if not find_refused(group, view)[mask].all():
                return None
            continue
        scored |= mask
        has_tuples |= end.is_tuple
        for at, operand in enumerate(end.operands):
            if at == len(columns):
                columns.append(np.zeros(size))
            columns[at] += np.where(mask, values[operand], 0.0)
    if any(map(_has_nan, columns)):
        return None
    if has_tuples:
        scores[scored] = _flatten_tuples(np.array(columns).compress(scored, axis=1))
    return Scores(fill_undefined(np.where(scored, scores, np.nan)), decides=True)


def _has_nan(column: Floats) -> bool:
    return math.isnan(column.item(column.argmin()))


def _flatten_tuples(entries: Floats) -> Floats:
    """Convert tuple scores to floats with the same order, as `PlainCalls` does. Each tuple is a column."""
    order = np.lexsort(entries[::-1])
    ordered = entries.take(order, axis=1)
    is_new = np.ones(len(order), np.bool_)
    is_new[1:] = (ordered[:, 1:] != ordered[:, :-1]).any(axis=0)
    distinct = np.array(raise_apart(ordered[0][is_new].tolist()))
    flat = np.empty(len(order))
    flat[order] = distinct[is_new.cumsum() - 1]
    return flat
