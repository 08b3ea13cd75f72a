"""Evaluates a validated formula for all nodes at once, in the manager."""

import math
from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy as np

from swarmlab.plugin.decisions import Flags, Floats, Refusals, Scores
from swarmlab.plugin.groups import Group
from swarmlab.plugin.hosting.formulas.formula import (
    NO_VERDICT,
    Doubt,
    Failure,
    Fork,
    Formula,
    Guard,
    Input,
    Operation,
    Result,
)
from swarmlab.plugin.hosting.formulas.inputs import InputReader
from swarmlab.plugin.hosting.formulas.operations import COMPARISONS, OPERATORS, map_over_nodes
from swarmlab.plugin.hosting.result_forms import fill_undefined, find_refused, raise_apart
from swarmlab.plugin.hosting.stepwise_view import StepwiseView
from swarmlab.plugin.names import record_name


class _Leaf(NamedTuple):
    """An end of the function, the nodes that reach it, and the values of the steps before it."""

    end: Result | Failure
    nodes: Flags
    values: list[Any]


def evaluate_formula(
    formula: Formula, group: Group, view: StepwiseView, inputs: InputReader, *, is_filter: bool
) -> Refusals | Scores | None:
    """Return what a call would return; None if only a call can tell."""
    leaves = _find_leaves(formula, group, view, inputs)
    if not leaves:
        return None
    result = _to_refusals(leaves, formula.reason) if is_filter else _to_scores(leaves, group, view)
    if result is not None:
        for leaf in leaves:
            for kind, name in leaf.end.names:
                record_name(kind, name)
    return result


@np.errstate(all="ignore")  # A step is also computed for the nodes that do not reach it.
def _find_leaves(formula: Formula, group: Group, view: StepwiseView, inputs: InputReader) -> list[_Leaf]:
    """Return the leaves of the nodes that may get a task; none if one of them reaches a doubt."""
    usable = view.nodes.ready | view.nodes.asleep
    leaves = []
    for variant in formula.variants:
        nodes = usable if variant.nodes is None else usable & np.frombuffer(variant.nodes, np.bool_)
        count = np.count_nonzero(nodes)
        values: list[Any] = []
        waiting = [(variant.root, nodes, count, values)] if count else []
        while waiting:
            block, nodes, count, values = waiting.pop()
            for step in block.steps:
                if isinstance(step, Operation):
                    values.append(_apply(step, values, nodes))
                elif isinstance(step, Input):
                    values.append(inputs.read(step, group, view))
                elif isinstance(step, Guard):
                    values.append(values[step.operand])
                    if np.count_nonzero(nodes & (abs(values[-1]) < step.limit)) < count:
                        return []
                else:
                    constant = variant.constants[step.index]
                    values.append(np.frombuffer(constant) if isinstance(constant, bytes) else constant)
            end = block.end
            if isinstance(end, Doubt):
                return []
            if not isinstance(end, Fork):
                leaves.append(_Leaf(end, nodes, values))
                continue
            left, right = end.operands
            holding = nodes & COMPARISONS[end.comparison](values[left], values[right])
            holds = np.count_nonzero(holding)
            if holds < count:
                waiting.append((end.if_false, nodes ^ holding, count - holds, values.copy()))
            if holds:
                waiting.append((end.if_true, holding, holds, values))
    return leaves


def _apply(step: Operation, values: Sequence[Any], nodes: Flags) -> Any:
    operator, operands = OPERATORS[step.name], map(values.__getitem__, step.operands)
    return map_over_nodes(operator.function, [*operands], nodes) if operator.is_scalar else operator.function(*operands)


def _to_refusals(leaves: Sequence[_Leaf], reason: str) -> Refusals | None:
    verdicts = np.full(len(leaves[0].nodes), np.nan)
    for end, nodes, values in leaves:
        if isinstance(end, Failure):
            return None
        np.copyto(verdicts, values[end.operands[0]], where=nodes)
    if np.count_nonzero(verdicts == NO_VERDICT) and np.count_nonzero(verdicts == 1):
        return None  # Beside True, None may be an error.
    return Refusals(verdicts == 0, reason)


def _to_scores(leaves: Sequence[_Leaf], group: Group, view: StepwiseView) -> Scores | None:
    end, nodes, values = leaves[0]
    size = len(nodes)
    if isinstance(end, Result) and not end.is_tuple and np.count_nonzero(nodes) == size:
        scores = np.zeros(size) + values[end.operands[0]]  # The usual case takes half of the passes.
        return None if _has_nan(scores) else Scores(scores, decides=True)
    columns, has_tuples = [np.zeros(size)], False
    scored = np.zeros(size, np.bool_)
    for end, nodes, values in leaves:
        if isinstance(end, Failure):
            if not find_refused(group, view)[nodes].all():
                return None
            continue
        scored |= nodes
        has_tuples |= end.is_tuple
        for at, operand in enumerate(end.operands):
            if at == len(columns):
                columns.append(np.zeros(size))
            np.add(values[operand], 0.0, out=columns[at], where=nodes)  # A call gives 0 for -0.0.
    if any(map(_has_nan, columns)):
        return None
    scores = columns[0]
    if has_tuples:
        scores[scored] = _flatten_tuples(np.array(columns).compress(scored, axis=1))
    if np.count_nonzero(scored) < size:
        scores = fill_undefined(np.where(scored, scores, np.nan))
    return Scores(scores, decides=True)


def _has_nan(column: Floats) -> bool:
    return math.isnan(column.item(column.argmin()))


def _flatten_tuples(entries: Floats) -> Floats:
    """Return one number for each tuple, as `PlainCalls` does. `entries` has the tuples as its columns."""
    order = np.lexsort(entries[::-1])
    ordered = entries.take(order, axis=1)
    is_new = np.ones(len(order), np.bool_)
    is_new[1:] = (ordered[:, 1:] != ordered[:, :-1]).any(axis=0)
    distinct = np.array(raise_apart(ordered[0][is_new].tolist()))
    flat = np.empty(len(order))
    flat[order] = distinct[is_new.cumsum() - 1]
    return flat
