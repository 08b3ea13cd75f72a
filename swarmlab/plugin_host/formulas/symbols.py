"""Symbolic values for amounts and counts, and `TraceRun`, which records what a function does with them."""

import dis
import math
import sys
from collections.abc import Callable, Iterable, Sequence
from types import FrameType
from typing import Any, NoReturn

from swarmlab.plugin_host.formulas.formula import Constant, Doubt, Guard, Operation, Step
from swarmlab.plugin_host.formulas.operations import COMPARISONS
from swarmlab.plugin_host.plain.node_probe import SPECIAL_METHODS

#: Integers below this bound are exact as floats.
EXACT_INT_BOUND = 2**53
#: Maximum number of steps and comparisons in one run.
MAX_RUN_STEPS = 1000


class RunEnded(BaseException):
    """Aborts a traced run whose result a formula cannot represent."""


class TraceRun:
    """Records the operations on one execution path of a function.

    Args:
        planned: The outcomes to force on the first comparisons. All later comparisons are true.
        constants: {value: its index}, shared by all runs of one tree.
        locate: Returns the function's current source line, for messages.
    """

    def __init__(self, planned: Sequence[bool], constants: dict[float, int], locate: Callable[[], str]) -> None:
        self._planned, self._constants, self._locate = iter(planned), constants, locate
        #: The recorded steps, split at each comparison.
        self.blocks: list[list[Step]] = [[]]
        #: {(name of a comparison, step numbers of its operands): its outcome}, in the order of execution.
        self.outcomes: dict[tuple[str, tuple[int, int]], bool] = {}
        self.doubt: Doubt | None = None
        self._numbers: dict[Step, int] = {}

    def end(self, why: str) -> NoReturn:
        """Abort the run, and store `why` as its doubt, which remains even if the function catches the exception."""
        self.doubt = self.doubt or Doubt(f"{self._locate()} {why}")
        raise RunEnded

    def _check_length(self) -> None:
        if self.doubt or len(self._numbers) + len(self.outcomes) >= MAX_RUN_STEPS:
            self.end(f"comes after more than {MAX_RUN_STEPS:,} operations")

    def add(self, step: Step, bound: float = 0, *, is_int: bool = False) -> Symbol:
        """Record a step, unless it exists already, and return its symbol.

        `bound` is the largest magnitude of an integer result. If it reaches `EXACT_INT_BOUND`, a `Guard` checks the
        actual value.
        """
        if step not in self._numbers:
            self._check_length()
            self._numbers[step] = len(self._numbers)
            self.blocks[-1].append(step)
        symbol = Symbol(self, self._numbers[step], min(bound, EXACT_INT_BOUND - 1), is_int=is_int)
        return self.guard(symbol, EXACT_INT_BOUND) if bound >= EXACT_INT_BOUND else symbol

    def apply(self, name: str, operands: Iterable[Any], bound: float = 0, *, is_int: bool = False) -> Symbol:
        """Return the symbol for an operation on numbers or symbols."""
        numbers = tuple(self.to_symbol(operand).number for operand in operands)
        return self.add(Operation(name, numbers), bound, is_int=is_int)

    def guard(self, symbol: Symbol, limit: float = math.inf) -> Symbol:
        """Record a `Guard` that requires abs(symbol) < `limit`, and return the symbol."""
        self.add(Guard(symbol.number, limit))
        return symbol

    def compare(self, name: str, left: Any, right: Any) -> bool:
        """Record a comparison of symbols or numbers, and return the outcome that this run assumes for it."""
        key = name, (self.to_symbol(left).number, self.to_symbol(right).number)
        if key not in self.outcomes:
            self._check_length()
            self.outcomes[key] = next(self._planned, True)
            self.blocks.append([])
        return self.outcomes[key]

    def to_symbol(self, value: Any) -> Symbol:
        """Return a symbol unchanged, or record a number as a constant. Any other value aborts the run."""
        if type(value) is Symbol:
            return value
        if type(value) not in (bool, int, float):
            self.end("uses something else than a number in place of one")
        is_int = type(value) is not float
        if is_int and abs(value) >= EXACT_INT_BOUND:
            self.end("uses an integer of more than 53 bits")
        index = self._constants.setdefault(float(value), len(self._constants))
        return self.add(Constant(index), max(1, abs(value)) if is_int else 0, is_int=is_int)


class Opaque:
    """Base class of the stand-ins that a traced function receives. Any use that is not defined aborts the run."""

    def __init__(self, run: TraceRun, title: str) -> None:
        self._run, self._title = run, title

    def _refuse(self, why: str = "") -> NoReturn:
        self._run.end(why or f"needs the real value of {self._title}")

    def __getattr__(self, member: str) -> Any:
        self._refuse(f"reads {member} of {self._title}")

    @property  # type: ignore[misc]
    def __class__(self) -> Any:  # `isinstance` reads this attribute.
        self._refuse()


for _name in SPECIAL_METHODS - {"getattr"} | {"float", "int", "index"}:
    setattr(Opaque, f"__{_name}__", lambda self, *_: self._refuse())


class Symbol(Opaque):
    """A symbolic number: the result of the recorded step `number`.

    A formula computes only with floats, which are exact only for small integers. So `bound` tracks the largest
    magnitude of a value that may be an integer. It is 0 for a float.
    """

    def __init__(self, run: TraceRun, number: int, bound: float, *, is_int: bool) -> None:
        super().__init__(run, "an amount or a count")
        self.number, self.bound, self.is_int = number, bound, is_int

    def __bool__(self) -> bool:
        return not self._compare("eq", 0)

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __round__(self, digits: object = None) -> Symbol:
        if digits is None:
            return self._to_integer("round")
        if type(digits) is not int or digits < 0:
            self._refuse()
        return self._run.guard(self._run.apply("round to", (self, digits), self.bound, is_int=self.is_int))

    def _compare(self, name: str, other: object) -> bool:
        return self._run.compare(name, self, other)

    def _change_sign(self, name: str) -> Symbol:
        return self._run.apply(name, [self], self.bound, is_int=self.is_int)

    def _to_integer(self, name: str) -> Symbol:
        return self._run.apply(name, [self], EXACT_INT_BOUND, is_int=True)

    def _combine(self, name: str, other: object, *, is_reflected: bool = False) -> Symbol:
        run = self._run
        operands = (other, self) if is_reflected else (self, other)
        left, right = map(run.to_symbol, operands)
        is_int = left.is_int and right.is_int and name not in ("truediv", "pow")
        # `sum` compensates the rounding errors of floats, so its additions differ from those of `+`.
        if name == "add" and not is_int and not _is_at_operator(sys._getframe(2)):
            run.end("has a sum of both integers and floats")
        if name in ("truediv", "floordiv", "mod") and not operands[1]:
            raise ZeroDivisionError
        result = run.apply(name, (left, right), _find_bound(name, left.bound, right.bound), is_int=is_int)
        return run.guard(result) if name == "pow" else result


def _find_bound(name: str, left: float, right: float) -> float:
    if not (left and right) or name == "truediv":
        return 0
    if name == "pow":
        return EXACT_INT_BOUND
    return left * right if name == "mul" else left + right


def _is_at_operator(frame: FrameType) -> bool:
    """Return whether the frame runs an operator such as `+`, rather than a function such as `sum`."""
    return dis.opname[frame.f_code.co_code[frame.f_lasti]] == "BINARY_OP"


def _to_method(method: Callable[..., Any], name: str, **flags: bool) -> Callable[..., Any]:
    return lambda self, *other: method(self, name, *other, **flags)


for _name in ("add", "sub", "mul", "truediv", "floordiv", "mod", "pow"):
    setattr(Symbol, f"__{_name}__", _to_method(Symbol._combine, _name))
    setattr(Symbol, f"__i{_name}__", _to_method(Symbol._combine, _name))
    setattr(Symbol, f"__r{_name}__", _to_method(Symbol._combine, _name, is_reflected=True))
for _name in COMPARISONS:
    setattr(Symbol, f"__{_name}__", _to_method(Symbol._compare, _name))
for _name in ("neg", "pos", "abs"):
    setattr(Symbol, f"__{_name}__", _to_method(Symbol._change_sign, _name))
for _name in ("floor", "ceil", "trunc"):
    setattr(Symbol, f"__{_name}__", _to_method(Symbol._to_integer, _name))
