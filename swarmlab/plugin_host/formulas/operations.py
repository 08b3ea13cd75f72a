"""The operations of formulas. Each takes floats or columns of floats, and rounds exactly as Python does."""

import math
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

import numpy as np

from swarmlab.plugin.decisions import Flags, Floats

#: Functions of `math` whose NumPy versions may round differently. The manager therefore calls them node by node.
MATH_FUNCTIONS = ("exp", "log", "log2", "log10", "log1p", "tanh", "hypot", "pow", "fabs")


class Operator(NamedTuple):
    """An operation of formulas: its function, and the range of operand counts that it accepts."""

    function: Callable[..., Any]
    operands: range
    #: Evaluation time per operand, relative to an addition.
    cost: int = 1
    #: Whether the function accepts only single floats, and so must be applied through `map_over_nodes`.
    is_scalar: bool = False


def _call_or_nan(function: Callable[..., float], *operands: float) -> float:
    try:
        return function(*operands)
    except ArithmeticError, TypeError, ValueError:
        return math.nan  # A `Guard` step detects the NaN, so that a real call raises the error.


def map_over_nodes(function: Callable[..., float], operands: Sequence[Any], nodes: Flags) -> Floats:
    """Apply a scalar function to each node in the mask `nodes`. Return a column with 0 for the other nodes."""
    columns = [np.broadcast_to(operand, len(nodes))[nodes] for operand in operands]
    places: Any = slice(None)
    if not any(map(np.ndim, operands[1:])):  # If only the first operand varies, call once per distinct value.
        distinct = np.unique(columns[0])
        columns[0], places = distinct, distinct.searchsorted(columns[0])
    lists = [column.tolist() for column in columns]
    try:
        results = list(map(function, *lists))
    except ArithmeticError, TypeError, ValueError:
        results = list(map(partial(_call_or_nan, function), *lists))
    found = np.zeros(len(nodes))
    found[nodes] = np.array(results)[places]
    return found


def _for_each_node(function: Callable[..., float]) -> Operator:
    return Operator(function, range(1, 1000), cost=20, is_scalar=True)


_ONE, _TWO = range(1, 2), range(2, 3)
OPERATORS: Mapping[str, Operator] = {
    "add": Operator(np.add, _TWO),
    "sub": Operator(np.subtract, _TWO),
    "mul": Operator(np.multiply, _TWO),
    "truediv": Operator(np.divide, _TWO),
    "floordiv": Operator(np.floor_divide, _TWO, cost=10),
    "mod": Operator(np.remainder, _TWO, cost=10),
    # `np.power` differs from `**` in the last digit.
    "pow": Operator(np.float_power, _TWO, cost=10),
    # `np.minimum` and `np.maximum` differ for NaN.
    "min": Operator(lambda first, second: np.where(second < first, second, first), _TWO),
    "max": Operator(lambda first, second: np.where(second > first, second, first), _TWO),
    "neg": Operator(np.negative, _ONE),
    "pos": Operator(np.positive, _ONE),
    "abs": Operator(np.abs, _ONE),
    "floor": Operator(np.floor, _ONE),
    "ceil": Operator(np.ceil, _ONE),
    "trunc": Operator(np.trunc, _ONE),
    "round": Operator(np.rint, _ONE),
    "math.sqrt": Operator(np.sqrt, _ONE),
    "round to": _for_each_node(lambda value, digits: round(value, int(digits))),
    "sum": _for_each_node(lambda *terms: sum(terms)),
    **{f"math.{name}": _for_each_node(getattr(math, name)) for name in MATH_FUNCTIONS},
}
COMPARISONS: Mapping[str, Callable[[Any, Any], Any]] = {
    "lt": np.less,
    "le": np.less_equal,
    "gt": np.greater,
    "ge": np.greater_equal,
    "eq": np.equal,
}
