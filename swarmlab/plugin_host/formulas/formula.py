"""A filter or a score as data: a tree of blocks, which forks at each comparison.

Each step of a block computes one float for each node. The steps from the root to a leaf are numbered from 0, and an
operand is the number of an earlier step. `node.free_cpus / node.cpus` becomes:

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

#: Limits of a formula: its encoded size, its number of facts, its cost (in the unit of `Operator.cost`), and its cost x
#: the number of nodes, which bounds the manager's time and memory.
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
#: The (kind, name) pairs that the function passed to `record_name` on its path to a leaf.
UsedNames = tuple[tuple[NameKind, str], ...]


class Fact(NamedTuple):
    """A concrete value that the traced function has read, and on which its formula therefore depends.

    The kind "nodes" stands for the names and labels of all nodes. The other kinds are properties of the task.
    """

    kind: Literal["nodes", "service", "service is", "image", "labels", "label"]
    argument: str = ""


class Input(api.Value, frozen=True, tag=True):
    """A step that reads an amount or a count, such as `free_cpus`. `argument` names a resource or a service."""

    name: InputName
    argument: str = ""


class Constant(api.Value, frozen=True, tag=True):
    """A step that reads the entry `index` of `Variant.constants`."""

    index: int


class Operation(api.Value, frozen=True, tag=True):
    """A step that applies `OPERATORS[name]` to the results of earlier steps."""

    name: str
    operands: tuple[int, ...]


class Guard(api.Value, frozen=True, tag=True):
    """A step that checks an earlier result: if it is NaN or abs(result) >= `limit`, a real call is needed."""

    operand: int
    limit: float


Step = Input | Constant | Operation | Guard


class Result(api.Value, frozen=True, tag=True):
    """A leaf at which the function returns one number, or a tuple. `operands` are the steps with the values."""

    operands: tuple[int, ...]
    is_tuple: bool = False
    names: UsedNames = ()


class Failure(api.Value, frozen=True, tag=True):
    """A leaf at which the function raises an error. A score may do that for nodes that are filtered out anyway."""

    names: UsedNames = ()


class Doubt(api.Value, frozen=True, tag=True):
    """A leaf at which the formula cannot determine the result, so the function must be called. `text` says why."""

    text: str


class Fork(api.Value, frozen=True, tag=True):
    """A branch on `COMPARISONS[comparison]` of the results of two steps, with the block for each outcome."""

    comparison: str
    operands: tuple[int, int]
    if_true: Block
    if_false: Block


class Block(api.Value, frozen=True):
    """The steps until the next comparison, or until the function ends."""

    steps: tuple[Step, ...]
    end: Fork | Result | Failure | Doubt


class Variant(api.Value, frozen=True):
    """The formula's tree for one subset of nodes: those whose names and labels lead to the same steps."""

    root: Block
    #: Each constant is one number for all nodes, or the bytes of a float64 array with a value per node.
    constants: tuple[float | bytes, ...] = ()
    #: Mask of the nodes that use this variant, with one byte per node; None for all nodes.
    nodes: bytes | None = None


class Formula(api.Value, frozen=True, kw_only=True):
    """A traced filter or score. It is valid for all tasks and clusters with the same values for its `facts`."""

    facts: tuple[Fact, ...] = ()
    variants: tuple[Variant, ...] = ()
    #: Why tracing produced no variants; empty if it succeeded.
    doubt: str = ""
    #: For a filter, the reason that users see for a rejected node.
    reason: str = ""
    #: Number of times that the function was run during tracing.
    runs: Annotated[int, msgspec.Meta(ge=0)] = 0
    #: Whether tracing timed out, in which case another attempt may succeed.
    is_late: bool = False


def list_ends(variants: Iterable[Variant]) -> Iterator[Fork | Result | Failure | Doubt]:
    """Yield the fork or leaf that ends each block of the variants' trees."""
    for variant in variants:
        for block, _ in _walk_blocks(variant.root):
            yield block.end


def find_first_doubt(variants: Iterable[Variant]) -> str:
    """Return the text of the first `Doubt` leaf in the variants; empty if there is none."""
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
    """Decode a formula for a cluster of `nodes` nodes. Raises InvalidResult unless it is safe to evaluate."""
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
    """Validate a variant's sizes, steps and indices, and return its evaluation cost. Raises InvalidResult."""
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
