"""A filter or a score as data: a tree of blocks, which forks at each comparison.

Each step of a block computes one float for each node. The steps from the root to a leaf are numbered from 0, and an
operand is the number of an earlier one. `node.free_cpus / node.cpus` becomes:

    0: input free_cpus   1: input cpus   2: constant 0
    fork 1 eq 2 -+- failure
                 +- 3: truediv 0 1   result 3
"""

from collections.abc import Iterable, Iterator
from typing import Annotated, Literal, NamedTuple

import msgspec
import numpy as np

from swarmlab import api
from swarmlab.plugin.names import NameKind
from swarmlab.plugin_host.calls.circuit_breaker import InvalidResult
from swarmlab.plugin_host.formulas.operations import COMPARISONS, OPERATORS

#: Limits of a formula. The cost is that of `Operator`. Its product with the nodes bounds the manager's time and memory.
MAX_BYTES, MAX_FACTS, MAX_COST, MAX_NODE_COST = 1 << 21, 100, 20_000, 40_000_000
InputName = Literal[
    "cpus",
    "free_cpus",
    "memory_gib",
    "free_memory_gib",
    "total",
    "free",
    "tasks",
    "count",
    "own count",
    "task cpus",
    "task memory_gib",
    "needs",
]
#: What the function has passed to `record_name` on its way to a leaf.
UsedNames = tuple[tuple[NameKind, str], ...]


class Fact(NamedTuple):
    """Something that the function has read as a real value: of the task, or the names and labels of the "nodes"."""

    kind: Literal["nodes", "service", "service is", "image", "labels", "label"]
    argument: str = ""


class Input(api.Value, frozen=True, tag=True):
    """An amount or a count. The argument is a resource or a service."""

    name: InputName
    argument: str = ""


class Constant(api.Value, frozen=True, tag=True):
    """An entry of `Variant.constants`."""

    index: int


class Operation(api.Value, frozen=True, tag=True):
    """One of `OPERATORS`."""

    name: str
    operands: tuple[int, ...]


class Guard(api.Value, frozen=True, tag=True):
    """The value of its operand. A node for which that is NaN, or reaches the limit with either sign, needs a call."""

    operand: int
    limit: float


Step = Input | Constant | Operation | Guard


class Result(api.Value, frozen=True, tag=True):
    """The function returns one number, or a tuple."""

    operands: tuple[int, ...]
    is_tuple: bool = False
    names: UsedNames = ()


class Failure(api.Value, frozen=True, tag=True):
    """The function raises an error that a score may raise for a refused node."""

    names: UsedNames = ()


class Doubt(api.Value, frozen=True, tag=True):
    """Only a call has the result."""

    text: str


class Fork(api.Value, frozen=True, tag=True):
    """One of `COMPARISONS`, and what follows from it."""

    comparison: str
    operands: tuple[int, int]
    if_true: Block
    if_false: Block


class Block(api.Value, frozen=True):
    """The steps until the next comparison, or until the function ends."""

    steps: tuple[Step, ...]
    end: Fork | Result | Failure | Doubt


class Variant(api.Value, frozen=True):
    """The tree for the nodes whose names and labels lead to the same steps."""

    root: Block
    #: Each is a number, or the bytes of a float for each node.
    constants: tuple[float | bytes, ...] = ()
    #: A byte for each node, 1 if it has this variant. None: all have.
    nodes: bytes | None = None


class Formula(api.Value, frozen=True, kw_only=True):
    """Holds for all tasks and clusters that are equal in the `facts`."""

    facts: tuple[Fact, ...] = ()
    variants: tuple[Variant, ...] = ()
    #: Why there are no variants.
    doubt: str = ""
    #: As in `Refusals`.
    reason: str = ""
    #: How often the trace has run the function.
    runs: Annotated[int, msgspec.Meta(ge=0)] = 0
    #: The trace was given up for its time, so another one may succeed.
    is_late: bool = False


def list_ends(variants: Iterable[Variant]) -> Iterator[Fork | Result | Failure | Doubt]:
    """Yield the end of each block."""
    for variant in variants:
        for block, _ in _walk_blocks(variant.root):
            yield block.end


def find_first_doubt(variants: Iterable[Variant]) -> str:
    """Return the first text of a `Doubt`; empty if there is none."""
    return next((end.text for end in list_ends(variants) if isinstance(end, Doubt)), "")


def _walk_blocks(root: Block) -> Iterator[tuple[Block, int]]:
    """Yield each block of a tree, with the number of its first step."""
    waiting = [(root, 0)]
    while waiting:
        block, first = waiting.pop()
        yield block, first
        if isinstance(block.end, Fork):
            following = first + len(block.steps)
            waiting += (block.end.if_false, following), (block.end.if_true, following)


def decode_formula(data: object, nodes: int) -> Formula:
    """Return the formula for so many nodes. Raises InvalidResult unless it is safe to evaluate."""
    if not isinstance(data, bytes):
        raise _to_error(f"the type {type(data).__name__}", "bytes")
    _check_limit("a length", len(data), MAX_BYTES)
    try:
        formula = msgspec.msgpack.decode(data, type=Formula)
    except (msgspec.DecodeError, RecursionError, UnicodeError) as error:
        raise InvalidResult(f"its formula cannot be decoded: {error!s:.200}") from None
    _check_limit("a number of names and labels", len(formula.facts), MAX_FACTS)
    cost = sum(_check_variant(variant, nodes) for variant in formula.variants)
    _check_limit("a cost", cost, min(MAX_COST, MAX_NODE_COST // nodes))
    covering = np.zeros(nodes, np.int64)
    for variant in formula.variants:
        covering += 1 if variant.nodes is None else np.frombuffer(variant.nodes, np.uint8)
    if formula.variants and len(wrong := covering[covering != 1]):
        raise _to_error(f"{wrong[0]} variants for a node", "one")
    return formula


def _check_variant(variant: Variant, nodes: int) -> int:
    """Return its cost."""
    if variant.nodes is not None and len(variant.nodes) != nodes:
        raise _to_error(f"a mask of {len(variant.nodes)} nodes", str(nodes))
    for constant in variant.constants:
        if isinstance(constant, bytes) and len(constant) != 8 * nodes:
            raise _to_error(f"a column of {len(constant)} bytes", str(8 * nodes))
    cost = 0
    for block, first in _walk_blocks(variant.root):
        for number, step in enumerate(block.steps, first):
            cost += _check_step(step, number, len(variant.constants))
        cost += _check_end(block.end, first + len(block.steps))
    return cost


def _check_step(step: Step, number: int, constants: int) -> int:
    if isinstance(step, Constant):
        _check_indices((step.index,), constants)
    if isinstance(step, Guard):
        _check_indices((step.operand,), number)
    if not isinstance(step, Operation):
        return 1
    operator = OPERATORS.get(step.name)
    if operator is None or len(step.operands) not in operator.operands:
        raise _to_error(f"the operation {step.name!r:.40} with {len(step.operands)} operands", "a known one")
    _check_indices(step.operands, number)
    return operator.cost * len(step.operands)


def _check_end(end: Fork | Result | Failure | Doubt, steps: int) -> int:
    cost = 1
    if isinstance(end, Fork) and end.comparison not in COMPARISONS:
        raise _to_error(f"the comparison {end.comparison!r:.40}", "a known one")
    if isinstance(end, Result):
        if not end.operands or (len(end.operands) > 1 and not end.is_tuple):
            raise _to_error(f"a result of {len(end.operands)} numbers", "one, or a tuple")
        cost += 10 * (len(end.operands) - 1)  # Tuples are sorted.
    if isinstance(end, Fork | Result):
        _check_indices(end.operands, steps)
    if isinstance(end, Result | Failure):
        cost += len(end.names)
    return cost


def _check_indices(indices: tuple[int, ...], count: int) -> None:
    for index in indices:
        if not 0 <= index < count:
            raise _to_error(f"the index {index}", f"one of the {count} before it")


def _check_limit(what: str, value: int, limit: int) -> None:
    if value > limit:
        raise _to_error(f"{what} of {value:,}", f"at most {limit:,}")


def _to_error(seen: str, wanted: str) -> InvalidResult:
    return InvalidResult(f"its formula has {seen}, wanted: {wanted}")
