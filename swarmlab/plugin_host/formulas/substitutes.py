"""Substitutes, used during tracing, for built-in functions that reject symbols (`len`) or would fork (`min`)."""

import builtins
import math
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from types import SimpleNamespace
from typing import Any

from swarmlab.plugin_host.formulas.arguments import TracedTasks
from swarmlab.plugin_host.formulas.operations import MATH_FUNCTIONS
from swarmlab.plugin_host.formulas.symbols import Symbol, TraceRun


class _Substitute:
    """Replaces a built-in function: calls with only positional arguments go to `own`, others to `original`."""

    def __init__(self, original: Any, own: Callable[..., Any]) -> None:
        self._original, self._own = original, own

    def __call__(self, *given: Any, **named: Any) -> Any:
        return self._original(*given, **named) if named or not given else self._own(*given)

    def __instancecheck__(self, value: object) -> bool:
        return isinstance(value, self._original)

    def __eq__(self, other: object) -> bool:
        return bool(other == self._original)

    def __repr__(self) -> str:
        return repr(self._original)

    def __hash__(self) -> int:
        return hash(self._original)


def _find_run(values: Iterable[object]) -> TraceRun | None:
    return next((value._run for value in values if type(value) is Symbol), None)


def _len(value: Any) -> object:
    return value.read_length() if type(value) is TracedTasks else len(value)


def _float(value: Any) -> object:
    return Symbol(value._run, value.number, 0, is_int=False) if type(value) is Symbol else float(value)


def _int(value: Any, *base: Any) -> object:
    return value._to_integer("trunc") if type(value) is Symbol and not base else int(value, *base)


def _choose(name: str, *given: Any) -> object:
    """Return `min` or `max`, as `name` says. Symbols give an operation instead of a fork per comparison."""
    values = list(given[0] if len(given) == 1 else given)
    run = _find_run(values)
    if run is None or not {*map(type, values)} <= {Symbol, int, float}:
        return getattr(builtins, name)(values)
    best, *others = map(run.to_symbol, values)
    for other in others:
        best = run.apply(name, (best, other), max(best.bound, other.bound), is_int=best.is_int and other.is_int)
    return best


def _sum(values: Iterable[Any], *start: Any) -> object:
    terms = list(values)
    run = _find_run(terms)
    if run is not None and not start:
        symbols = [run.to_symbol(term) for term in terms if type(term) is not int or term]
        if not any(symbol.bound for symbol in symbols):
            return run.apply("sum", symbols)
    return sum(terms, *start)


def _call_math(name: str, *given: Any) -> object:
    run = _find_run(given)
    if run is None:
        return getattr(math, name)(*given)
    result = run.apply(f"math.{name}", given)
    # Scores often raise these domain errors for a full node, so trace them. Any other error needs a real call.
    if len(given) == 1 and ((name == "sqrt" and given[0] < 0) or (name in ("log", "log2", "log10") and given[0] <= 0)):
        raise ValueError
    return run.guard(result)


_MATH = {name: _Substitute(getattr(math, name), partial(_call_math, name)) for name in ("sqrt", *MATH_FUNCTIONS)}
_BUILTINS = (
    _Substitute(len, _len),
    _Substitute(float, _float),
    _Substitute(int, _int),
    _Substitute(sum, _sum),
    _Substitute(min, partial(_choose, "min")),
    _Substitute(max, partial(_choose, "max")),
)
#: {id of a function or of a module: its substitute}
_SUBSTITUTES: dict[int, object] = {id(each._original): each for each in (*_BUILTINS, *_MATH.values())}
_SUBSTITUTES[id(math)] = SimpleNamespace(**vars(math) | _MATH)


@contextmanager
def substituting(scopes: Iterable[dict[str, Any]]) -> Iterator[None]:
    """Temporarily put the substitutes into these module globals. No other thread may run that code meanwhile."""
    with ExitStack() as stack:
        for scope in scopes:
            for name, value in (vars(builtins) | scope).items():
                if id(value) not in _SUBSTITUTES:
                    continue
                if name in scope:
                    stack.callback(scope.__setitem__, name, value)
                else:
                    stack.callback(scope.pop, name)
                scope[name] = _SUBSTITUTES[id(value)]
        yield
