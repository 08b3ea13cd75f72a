"""Converts the shorthand results that plugins may return (a list, a single term, a node name) to the hook's type.

The plugin process converts a result before sending it. For code that runs in the manager, `validation` does.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from numbers import Real
from typing import Any

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin.decisions import (
    Flags,
    Floats,
    Limit,
    Move,
    Moves,
    Placement,
    Plan,
    Refusals,
    Scores,
    Term,
    Terms,
    UnmovedService,
)
from swarmlab.plugin.groups import Group
from swarmlab.plugin.objects import NodeView, TaskView
from swarmlab.plugin.terms import parse_term, to_node_key, to_service_text
from swarmlab.plugin.views import ClusterView
from swarmlab.plugin_host.calls.circuit_breaker import InvalidResult

_MOVE_TYPES: tuple[type, ...] = (str, str, str, float, float)


def describe_type(value: object) -> str:
    """Describe the type of an invalid result for an error message, such as "of the type list" or "None"."""
    if isinstance(value, np.ndarray):
        return f"an array of {value.dtype} of shape {value.shape}"
    return "None" if value is None else f"of the type {type(value).__name__}"


def check_type[T](value: object, wanted: type[T], what: str = "gave") -> T:
    """Return `value` if it is a `wanted`; otherwise raise InvalidResult with a message that starts with `what`."""
    if not isinstance(value, wanted):
        raise InvalidResult(f"{what} {describe_type(value)}, wanted {wanted.__name__}")
    return value


def _to_list(given: Any) -> list[Any]:
    return [*given] if isinstance(given, list | tuple | Iterator) else [given]


def _to_array(given: Any, empty_type: type) -> Any:
    if not isinstance(given, list | tuple | Iterator):
        return given
    entries = [*given]
    if wrong := [each for each in entries if not isinstance(each, Real | np.bool_)]:
        raise InvalidResult(f"has a list with {wrong[0]!r:.60}, wanted: only numbers, or only True and False")
    return np.array(entries, None if entries else empty_type)


def _with_arrays[V: api.Value](value: V, **empty_types: type) -> V:
    for name, empty_type in empty_types.items():
        if (given := getattr(value, name)) is not None and type(given) is not np.ndarray:
            value = replace(value, **{name: _to_array(given, empty_type)})
    return value


def to_scores(given: object) -> Scores:
    """Convert a scoring function's result to `Scores`.

    Bare numbers, one per node, take precedence over the strategy's scores, like the scores of the object API.
    """
    if isinstance(given, Scores):
        return _with_arrays(given, values=float)
    if not isinstance(values := _to_array(given, float), np.ndarray):
        raise InvalidResult(
            f"gave {describe_type(given)}, wanted Scores; or take the argument `node`, and return its number"
        )
    return Scores(values, decides=True)


def to_refusals(given: object) -> list[Refusals]:
    """Convert a filter's result to a list of `Refusals`. A bare boolean array is rejected as ambiguous."""
    several = _to_list(given)
    if not all(isinstance(each, Refusals) for each in several):
        raise InvalidResult(
            f"gave {describe_type(given)}, wanted Refusals(True for each refused node, reason); or take the arguments "
            "`task, node`, and return True to allow the node, as in node.free_cpus >= 2"
        )
    return [_with_arrays(each, mask=bool, need=int, have=int) for each in several]


def to_limits(given: object) -> list[Limit]:
    """Convert a result of `swarmlab_limit`, one `Limit` or several, to a list of limits with NumPy arrays."""
    return [_with_arrays(check_type(each, Limit), places=int, room=int, have=int) for each in _to_list(given)]


def to_terms(given: object) -> Terms:
    """Convert a result of `swarmlab_affinity` to `Terms`. It may be one or several terms, or their strings."""
    return Terms(tuple(map(to_term, _to_list(given.terms if isinstance(given, Terms) else given))))


def to_term(given: object) -> Term:
    """Convert a term or its string to a `Term` with normalized service name and node keys. Raises InvalidResult."""
    try:
        term = parse_term(given) if isinstance(given, str) else given
    except api.InvalidSpec as error:
        raise InvalidResult(f"has a term that is of the type str, wanted Term or its text: {error}") from None
    if not isinstance(term, Term):
        raise InvalidResult(f'has a term that is {describe_type(term)}, wanted Term, such as apart("web", "api")')
    texts = {
        name: to_node_key(check_type(getattr(term, name), str, f"has a term whose {name} is"))
        for name in ("domain", "node")
    }
    return replace(
        term, service=to_service_text(term.service), otherwise=tuple(map(to_term, _to_list(term.otherwise))), **texts
    )


def to_plan(given: object) -> Plan:
    """Convert a result of `place` to a `Plan` with NumPy arrays. It may also be one or several placements."""
    has_placements = type(given) is not Plan and isinstance(given, Placement | list | tuple | Iterator)
    plan = Plan(tuple(_to_list(given))) if has_placements else check_type(given, Plan)
    placements = [check_type(each, Placement, "has a placement that is") for each in _to_list(plan.placements)]
    if type(plan.placements) is tuple and all(
        type(each.nodes) is type(each.counts) is np.ndarray for each in placements
    ):
        return plan
    return replace(plan, placements=tuple(_with_arrays(each, nodes=int, counts=int) for each in placements))


def to_moves(given: object) -> Moves:
    """Return any result of `rebalance` or `swarmlab_rebalance` as `Moves` in which no task moves twice."""
    whole, several = (given, given.moves) if isinstance(given, Moves) else (Moves(), () if given is None else given)
    if isinstance(several, Move):
        several = (several,)
    has_numbers = isinstance(several, np.ndarray) and several.dtype != np.object_
    if not isinstance(several, Iterable) or isinstance(several, str | bytes | Mapping) or has_numbers:
        raise InvalidResult(f"gave {describe_type(several)}, wanted Moves, one Move, several or None")
    moves: dict[api.TaskId, Move] = {}
    for each in several:  # An endless generator soon repeats a task, which ends this loop.
        move = _to_exact_types(check_type(each, Move, "has a move that is"))
        if move.task in moves:
            raise InvalidResult(f"moves the task {move.task} twice")
        moves[move.task] = move
    kept = tuple(check_type(each, UnmovedService, "has an entry of `kept` that is") for each in whole.kept)
    return replace(whole, moves=tuple(moves.values()), kept=kept)


def _to_exact_types(move: Move) -> Move:
    """Return the move with task and node objects replaced by ids, and NumPy scalars by Python values.

    The log cannot encode NumPy scalars.
    """
    if (type(move.task), type(move.to), type(move.reason), type(move.gain), type(move.cost)) == _MOVE_TYPES:
        return move
    for name in ("task", "to", "reason", "gain", "cost"):
        if isinstance(value := getattr(move, name), np.generic):
            move = replace(move, **{name: value.item()})
        elif isinstance(value, TaskView | NodeView):
            move = replace(move, **{name: value.id})
    for name, wanted in (("task", "task.id"), ("to", "nodes.ids[index]"), ("reason", "'its node is full'")):
        if not isinstance(value := getattr(move, name), str):
            raise InvalidResult(
                f"has a move whose `{name}` is {describe_type(value)}, wanted a string such as {wanted}"
            )
        move = replace(move, **{name: str(value)})
    return move


def resolve_moves(moves: Moves, view: ClusterView) -> Moves:
    """Return the moves with each target node's name replaced by its id.

    Raises InvalidResult for an unknown task or node.
    """
    resolved, nodes = [], view.nodes
    for move in moves.moves:
        task = view.task(move.task)
        if task is None or nodes.index(task.node_id) is None:
            raise InvalidResult(f"moves the task {move.task!r}, which is on no node")
        if (at := nodes.index(move.to)) is None:
            wanted = "one that exists now; until then, cluster.node and nodes.index return None for it"
            raise InvalidResult(f"moves the task {move.task} to {move.to!r}, which is no node, wanted: {wanted}")
        resolved.append(move if nodes.ids[at] == move.to else replace(move, to=nodes.ids[at]))
    return replace(moves, moves=tuple(resolved))


#: {hook or method name: function that converts its result to the declared type}. None is never converted.
CONVERSIONS: Mapping[str, Callable[[object], object]] = {
    "score": to_scores,
    "place": to_plan,
    "swarmlab_score": to_scores,
    "score_removals": to_scores,
    "swarmlab_scale_down": to_scores,
    "swarmlab_filter": to_refusals,
    "swarmlab_limit": to_limits,
    "swarmlab_affinity": to_terms,
    "swarmlab_cost": lambda given: _to_array(given, float),
}


def find_refused(group: Group, view: ClusterView) -> Flags:
    """Return a mask of the nodes that cannot take a task of the group, and so need no score."""
    refused = np.zeros(len(view.nodes), np.bool_)
    for each in view.refusals(group):
        refused |= each.mask
    return refused


def raise_apart(firsts: Iterable[float]) -> list[float]:
    """Turn the first entries of distinct, sorted tuples into strictly increasing numbers.

    Ties are broken by small increments, so the numbers sort like the tuples: 1, 1, 2 becomes 1, 1.00000001, 2.
    """
    huge = 1e15  # Replaces an infinite entry.
    raised, least = [], -huge
    for first in firsts:
        # Calls of `min` and `max` would take most of the time of a formula with tuples.
        value = first if first < huge else huge
        value = value if value > least else least
        raised.append(value)
        least = value + (1e-8 if -1 <= value <= 1 else 1e-8 * abs(value))
    return raised


def fill_undefined(scores: Floats) -> Floats:
    """Return the scores with the lowest one in place of each NaN."""
    if not (undefined := np.isnan(scores)).any():
        return scores
    return np.where(undefined, 0.0 if undefined.all() else scores[~undefined].min(), scores)
