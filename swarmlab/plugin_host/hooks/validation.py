"""Validation of strategies and plugins: the version that they are written for, and their results."""

import inspect
import math
import re
from collections.abc import Callable, Mapping, Sequence
from difflib import get_close_matches
from numbers import Real
from typing import Any

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.constraint_syntax import split_constraint
from swarmlab.api.signatures import read_signature
from swarmlab.framework.reductions import find_range
from swarmlab.plugin.decisions import (
    DeferredGroups,
    Flags,
    Floats,
    Ints,
    Limit,
    Moves,
    Placement,
    Plan,
    Proof,
    Refusals,
    Scores,
    Term,
    read_only,
)
from swarmlab.plugin.groups import Group
from swarmlab.plugin.nodes import NodeTable, Sample, Samples
from swarmlab.plugin.power import NodePower, PowerPlan
from swarmlab.plugin.simulated_jobs import MAX_SPEED, MAX_START_DELAY, MIN_SPEED
from swarmlab.plugin.sorting_strategy import SORTS_ONCE, SortingStrategy
from swarmlab.plugin.strategy import AIMS, API, POD_SPREADINGS, Strategy
from swarmlab.plugin.views import ClusterView
from swarmlab.plugin_host.calls.circuit_breaker import InvalidResult
from swarmlab.plugin_host.calls.result_forms import (
    check_type,
    describe_type,
    resolve_moves,
    to_limits,
    to_moves,
    to_plan,
    to_refusals,
    to_scores,
)
from swarmlab.plugin_host.plain.plain_form import PLAIN_ARGUMENTS, adapt_method, has_plain_form

_METRIC_NAME = re.compile(r"[a-z][a-z0-9_]*")
_NAME = re.compile(r"[a-z0-9][a-z0-9._-]*")
_NUMBER = (int, float)
_FLOAT64 = np.dtype(np.float64)
#: Scores are clipped to plus or minus this value, so that infinite scores cannot add up to NaN.
MAX_SCORE = 1e100
#: {decision method of a strategy: its arguments in the vectorized API}
_METHODS = {
    "score": ("group", "nodes", "view"),
    "plan_in_background": ("groups", "view"),
    "place": ("groups", "view"),
    "rebalance": ("view", "trigger"),
    "score_removals": ("group", "tasks", "node_indexes", "view"),
}


_DECIDING = ("score", "place", "rebalance", "evaluate")
_MAX_TIMER = 3650 * 24 * api.HOUR


def can_decide(cls: type[Strategy]) -> bool:
    """Return whether a strategy overrides any of `score`, `place`, `rebalance` and `evaluate`.

    Otherwise it picks the node with the lowest id, unless a plugin prefers another.
    """
    return any(getattr(cls, name) is not getattr(Strategy, name) for name in _DECIDING)


def validate_rebalance_interval(owner: object, name: str, *, can_move: bool) -> api.Duration:
    """Return `rebalance_every` of a plugin or strategy; 0 if it has none. Raises PluginError."""
    every: Any = getattr(owner, "rebalance_every", 0)
    if not _is_amount(every, Real) or (every and not api.SECOND <= every <= _MAX_TIMER):
        wanted = "nanoseconds from one second to ten years, such as 10 * MINUTE"
        raise api.PluginError(name, "", f"has rebalance_every = {every!r}, wanted: {wanted}")
    if every and not can_move:
        wanted = "the method rebalance" if isinstance(owner, Strategy) else "swarmlab_rebalance with @hookimpl"
        raise api.PluginError(name, "", f"has rebalance_every but moves no tasks, wanted: {wanted}, or no such line")
    return api.Duration(int(every))


def read_aim(plugin: object) -> str:
    """Return the objective that a plugin declares as `aim`, or "". Older plugins may have an unrelated number there."""
    aim = getattr(plugin, "aim", "")
    return aim if isinstance(aim, str) else ""


def require_decisions(strategy: Strategy, *, has_scorers: bool) -> None:
    """Raise PluginError if neither the strategy of a simulation nor a plugin prefers any node."""
    if not has_scorers and not can_decide(type(strategy)):
        wanted = "def score(self, task, node), or a plugin that scores"
        raise api.PluginError(strategy.name, "", f"has neither score nor place, wanted: {wanted}")


def validate_strategy_class(offer: Any, origin: str) -> type[Strategy]:
    """Return `offer` if it is a valid strategy class. Raises PluginError."""
    if not (isinstance(offer, type) and issubclass(offer, Strategy)):
        what = f"the class {offer.__name__}{source_location(offer)}" if isinstance(offer, type) else f"{offer!r}"
        remedy = "write it as 'class NAME(Strategy):', and offer the class, not its name or an object"
        raise api.PluginError(
            origin, "", f"{what} is no strategy: it does not derive from swarmlab.plugin.Strategy; {remedy}"
        )

    def error(fault: str, remedy: str, hook: str = "", at: Any = offer) -> api.PluginError:
        return api.PluginError(origin, hook, f"the strategy {offer.__name__} {fault}{source_location(at)}{remedy}")

    if not isinstance(offer.name, str) or not _NAME.fullmatch(offer.name):
        wanted = "wanted lower case letters, digits, '-', '_' and '.'"
        raise error(f"has the name {offer.name!r}, {wanted}", "; write such as name = 'my-own' in the class")
    check_api(offer.api, origin, f"the strategy {offer.__name__}", at=offer)
    if offer.aim not in AIMS and not (isinstance(offer.aim, str) and offer.aim.endswith((":lower", ":higher"))):
        wanted = f"one of {', '.join(map(repr, AIMS))}, or a metric with its direction, such as 'packing:higher'"
        raise error(f"declares aim = {offer.aim!r}", f", wanted {wanted}")
    if offer.pod_spreading not in POD_SPREADINGS:
        wanted = f"one of {', '.join(map(repr, POD_SPREADINGS))}"
        raise error(f"declares pod_spreading = {offer.pod_spreading!r}", f", wanted {wanted}")
    if issubclass(offer, SortingStrategy):
        if offer.sort_keys is SortingStrategy.sort_keys:
            raise error("has no rule", "; write def sort_keys(self, group, view)")
        if offer.sorts_once not in ("", *SORTS_ONCE):
            raise error(f"declares sorts_once = {offer.sorts_once!r}", ", wanted '', 'fill' or 'level'")
    if not _is_amount(offer.deadline_seconds, _NUMBER):
        raise error(f"has deadline_seconds = {offer.deadline_seconds!r}", ", wanted seconds, or 0 for the default")
    for name, arguments in _METHODS.items():
        method = getattr(offer, name)
        if not callable(method):
            raise error(f"has {name} = {method!r}", "; write it as a method, or leave it out", name)
        if inspect.iscoroutinefunction(method):
            raise error(f"has the coroutine {name}", "; write a plain method, without 'async'", name, method)
        if method is getattr(Strategy, name):
            continue
        adapt_method(offer, name, arguments)
        wanted = ", ".join(arguments)
        try:
            read_signature(getattr(offer, name)).bind("self", *arguments)
        except TypeError as why:
            remedy = f"; write def {name}(self, {wanted})"
            remedy += f", or def {name}(self, {', '.join(plain)})" if (plain := PLAIN_ARGUMENTS.get(name)) else ""
            raise error(f"cannot be called with ({wanted}): {why}", remedy, name, method) from why
    for name, parameter in constructor_parameters(offer, origin).items():
        if not isinstance(parameter, bool | int | float | str):
            fault = f"has a parameter whose default is no bool, int, float or str: {name}={parameter!r}"
            raise error(fault, "; give it one", at=offer.__init__)
    if not can_decide(offer):
        own = [name for name in sorted({*dir(offer)} - {*dir(Strategy)}) if callable(getattr(offer, name))]
        for name in _DECIDING:
            if near := get_close_matches(name, own, 1):
                raise error("has neither score nor place", f"; rename {near[0]} to {name}")
    return offer


def constructor_parameters(cls: type[Strategy], origin: str) -> dict[str, Any]:
    """Return {parameter: default} of a strategy's constructor."""
    found: dict[str, Any] = {}
    if cls.__init__ is object.__init__:
        return found  # `inspect` would take 10 ms for this.
    for parameter in list(read_signature(cls).parameters.values()):
        if parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD):
            continue
        if parameter.default is parameter.empty:
            raise api.PluginError(
                origin,
                "",
                f"the parameter {parameter.name!r} of {cls.__name__} has no default{source_location(cls.__init__)}; "
                "give it one that is a bool, int, float or str: users need not set it",
            )
        found[parameter.name] = parameter.default
    return found


def coerce_parameter(value: Any, default: Any, plugin: str, name: str) -> Any:
    """Return `value` converted to the type of `default`. Raises PluginError."""
    kind = type(default)
    if kind is bool:
        word = str(value).lower()
        if word in ("true", "yes", "on", "1"):
            return True
        if word in ("false", "no", "off", "0"):
            return False
    elif not isinstance(value, bool):
        try:
            read = kind(value)
        except TypeError, ValueError:
            read = None
        if read is not None and (kind is not float or math.isfinite(read)):
            return read
    raise api.PluginError(plugin, "", f"{name} is {value!r}, wanted {kind.__name__} such as {default!r}")


def validate_refusals(given: object, n: int, plugin: str) -> list[Refusals]:
    """Validate a filter's result for `n` nodes, and return its non-empty refusals tagged with `plugin`."""
    kept = []
    for refusals in to_refusals(given):
        mask = _check_column(refusals.mask, n, "mask")
        if mask.dtype != np.bool_:
            raise InvalidResult(f"its mask has the type {mask.dtype}, wanted bool")
        _check_reason(refusals.reason, "its refusals")
        for name in ("need", "have"):
            amount = getattr(refusals, name)
            if amount is not None and _check_column(amount, n, name).dtype.kind not in "iu":
                raise InvalidResult(f"its column {name!r} has the type {amount.dtype}, wanted integers")
        if np.count_nonzero(mask):
            kept.append(replace(refusals, mask=mask.copy(), plugin=plugin, kind=""))
    return kept


def validate_limits(given: object, n: int, plugin: str) -> list[Limit]:
    """Validate a result of `swarmlab_limit` for `n` nodes, and return the limits tagged with `plugin`."""
    kept = []
    for limit in to_limits(given):
        places, room = _check_column(limit.places, n, "places"), limit.room
        _check_integers(room, "its room is")
        if places.dtype.kind not in "iu" or (n and not 0 <= int(places.min()) <= int(places.max()) < len(room)):
            raise InvalidResult(f"its places are not numbers from 0 to {len(room) - 1}")
        if limit.have is not None:
            _check_column(limit.have, len(room), "have")
        _check_reason(limit.reason, "its limit")
        kept.append(replace(limit, room=room.copy(), plugin=plugin))
    return kept


def validate_gang(given: object, _: int, __: str) -> str:
    """Return a result of `swarmlab_gang` if it is a string, the gang's name. Raises InvalidResult."""
    if not isinstance(given, str):
        raise InvalidResult(f"gave {describe_type(given)}, wanted the name of a gang")
    return given


def validate_speed(given: Any, _: int, __: str) -> float:
    """Return a result of `swarmlab_speed` as a float if it is in the allowed range. Raises InvalidResult."""
    if not _is_speed(given):
        raise InvalidResult(f"gave {given!r:.60}, wanted a number from {MIN_SPEED:f} to {MAX_SPEED:,.0f}")
    return float(given)


def validate_start_delay(given: Any, _: int, __: str) -> float:
    """Return a result of `swarmlab_start_delay` as seconds if it is in the allowed range. Raises InvalidResult."""
    if not isinstance(given, Real) or isinstance(given, bool) or not 0 <= float(given) <= MAX_START_DELAY:
        raise InvalidResult(f"gave {given!r:.60}, wanted a number of seconds from 0 to {MAX_START_DELAY:,}")
    return float(given)


def validate_metrics(given: object, _: int, __: str) -> dict[str, float]:
    """Return a plugin's {metric: value} as floats if all names and values are valid. Raises InvalidResult."""
    for name, value in (metrics := check_type(given, dict)).items():
        if not _is_metric(name, value):
            raise InvalidResult(f"gave {name!r:.60}: {value!r:.60}, wanted a name such as my_cost and a finite number")
    return {name: float(value) for name, value in metrics.items()}


def validate_scores(given: object, n: int, plugin: str, subject: str = "node") -> Scores:
    """Validate a score result with one value for each of `n` nodes or tasks, and return it tagged with `plugin`."""
    given = to_scores(given)
    values = _check_column(given.values, n, "scores", subject)
    if values.dtype != _FLOAT64:
        if values.dtype.kind not in "fiub":
            raise InvalidResult(f"its scores have the type {values.dtype}, wanted floats")
        values = values.astype(np.float64)
    if not _is_amount(given.weight, (*_NUMBER, np.integer)):
        raise InvalidResult(f"its weight is {given.weight!r}, wanted a number >= 0")
    low, high = (-math.inf, math.inf) if given.decides else (0.0, 1.0)
    least, most = find_range(values)
    if not (least >= low and most <= high):  # NaN fails every comparison.
        at = int(np.flatnonzero(~((values >= low) & (values <= high)))[0])
        wanted = "a number" if given.decides else "0.0 to 1.0"
        raise InvalidResult(f"its score of {subject} {at} of {n} is {values[at]}, wanted {wanted}")
    # A copy, since the author may write the next result into the same array.
    values = values.clip(-MAX_SCORE, MAX_SCORE) if max(most, -least) > MAX_SCORE else values.copy()
    return Scores(read_only(values), float(given.weight), plugin, "", bool(given.decides))


def validate_costs(given: object, count: int) -> Floats:
    """Return a result of `swarmlab_cost` as an array if it has `count` finite numbers. Raises InvalidResult."""
    costs = np.asarray(given)
    if costs.shape != (count,):
        raise InvalidResult(
            f"its costs have the shape {costs.shape}, wanted ({count},): one for each entry of contents.node"
        )
    if costs.dtype.kind not in "fiub":
        raise InvalidResult(f"its costs have the type {costs.dtype}, wanted numbers")
    if not np.isfinite(costs).all():
        raise InvalidResult(f"one of its costs is {costs[~np.isfinite(costs)][0]}, wanted a finite number")
    return costs.astype(np.float64, copy=False)


def validate_samples(given: object, _: int, __: str) -> Samples:
    """Return a result of `swarmlab_usage` if its interval and samples are valid. Raises InvalidResult."""
    given = check_type(given, Samples)
    if not _is_amount(given.interval) or given.interval == 0:
        raise InvalidResult(f"its interval is {given.interval!r}, wanted nanoseconds above 0")
    for sample in given.samples:
        check_type(sample, Sample, "has a sample that is")
        if bool(sample.node) == bool(sample.service):
            raise InvalidResult(f"has a sample of {sample!r}, wanted one of node and service")
        for name in ("at", "nano_cpus", "memory_bytes"):
            if not _is_amount(getattr(sample, name)):
                raise InvalidResult(f"{name} of a sample is {getattr(sample, name)!r}, wanted an integer of 0 or more")
    return given


def validate_standing(given: object, n: int) -> Ints | Floats:
    """Return a strategy's ranks or sort key if it is an array of `n` numbers without NaN. Raises InvalidResult."""
    standing = _check_column(given, n, "standing")
    if standing.dtype == np.bool_:
        return standing.astype(np.int64)
    # `argmin` finds NaN first.
    kind = standing.dtype.kind
    if kind not in "iuf" or (kind == "f" and n and math.isnan(standing.item(standing.argmin()))):
        raise InvalidResult("has entries that are no numbers")
    return standing


def validate_order(given: object, n: int) -> tuple[Ints | Floats, ...]:
    """Validate a result of `Strategy.order`, and return its sort keys. A plugin process sends them as a list."""
    if not isinstance(given, tuple | list) or not given:
        raise InvalidResult(f"gave {describe_type(given)}, wanted a tuple of at least one row of numbers")
    return tuple([validate_standing(key, n) for key in given])


def validate_terms(terms: Sequence[Term]) -> None:
    """Raise InvalidResult if one of a plugin's affinity terms contradicts itself, or cannot be evaluated."""
    for term in terms:
        for choice in (term, *term.otherwise):
            subjects = [name for name in ("service", "label", "node") if getattr(choice, name) not in ("", ("", ""))]
            if len(subjects) > 1:
                raise InvalidResult(f"has a term with {' and '.join(subjects)}, wanted one of them")
            if choice.node:
                _check_node_expression(choice.node)
            if choice.most and not (choice.avoid and choice.is_about_tasks and choice.most > 0):
                raise InvalidResult(f"has a term with most={choice.most}, wanted 1 or more in a term that avoids tasks")
        if term.hard and term.decides:
            raise InvalidResult(
                "has a hard term with decides=True, wanted: hard=False, since only a preference decides"
            )
        if not term.hard and not _is_amount(term.weight, _NUMBER):
            raise InvalidResult(f"the weight of a term is {term.weight!r}, wanted a number >= 0")


def _check_node_expression(text: str) -> None:
    try:
        split_constraint(text, "has a term with the node expression")
    except api.InvalidSpec as error:
        raise InvalidResult(str(error)) from None


def validate_plan(given: object, groups: Sequence[Group], view: ClusterView) -> Plan:
    """Return the plan if its placements are well-formed and belong to `groups`. The caller checks that they fit."""
    given = to_plan(given)
    left = {group.id: group.count for group in groups}
    n = len(view.nodes)
    for placement in given.placements:
        if placement.group not in left:
            raise InvalidResult(f"places the group {placement.group!r}, which it was not given")
        _check_indices(placement, n)
        left[placement.group] -= placement.total
        if left[placement.group] < 0:
            raise InvalidResult(f"places {-left[placement.group]} tasks too many of the group {placement.group}")
    if given.proof is not None:
        validate_proof(given.proof)
    at = given.retry_at
    if at is not None and not (isinstance(at, int | float | np.integer) and view.now < at < math.inf):
        raise InvalidResult(f"has retry_at={given.retry_at!r}, wanted: a later instant, such as view.now + 60 * SECOND")
    return given


def validate_deferred_groups(given: object, groups: Sequence[Group]) -> DeferredGroups:
    """Return the deferred groups if they belong to `groups`, and the duration is not negative."""
    if given is None:
        return DeferredGroups()
    given = check_type(given, DeferredGroups)
    known = {group.id for group in groups}
    for group in given.groups:
        if group not in known:
            raise InvalidResult(f"defers the group {group!r}, which it was not given")
    if not _is_amount(given.after):
        raise InvalidResult(f"defers groups by {given.after!r}, wanted nanoseconds >= 0")
    return given


def validate_proof(given: object) -> Proof:
    """Return the proof if its numbers are finite and bound <= value <= start."""
    given = check_type(given, Proof, "gave a proof that is")
    bound = given.value if given.bound is None else given.bound
    if not all(map(math.isfinite, (bound, given.value, given.start))) or not bound <= given.value <= given.start:
        raise InvalidResult(
            f"its proof of {given.goal} has bound {given.bound}, value {given.value} and start {given.start}, "
            "wanted bound <= value <= start"
        )
    return given


def validate_moves(given: object, view: ClusterView) -> Moves:
    """Return the moves if their tasks and nodes exist, no task moves twice, and all numbers are finite."""
    given = resolve_moves(to_moves(given), view)
    for move in given.moves:
        for name in ("gain", "cost"):
            if not _is_amount(getattr(move, name), _NUMBER):
                amount = getattr(move, name)
                raise InvalidResult(f"the {name} of the move of {move.task} is {amount!r}, wanted a number >= 0")
    for name in ("imbalance_before", "imbalance_after", "bound"):
        if not math.isfinite(getattr(given, name)):
            raise InvalidResult(f"{name} is {getattr(given, name)}, wanted a finite number")
        if isinstance(number := getattr(given, name), np.generic):  # The log cannot encode NumPy scalars.
            given = replace(given, **{name: number.item()})
    if given.proof is not None:
        validate_proof(given.proof)
    if not _is_amount(given.again):
        raise InvalidResult(f"again is {given.again!r}, wanted nanoseconds >= 0")
    return given


def validate_power_plan(given: object, power: NodePower, nodes: NodeTable) -> PowerPlan:
    """Validate a power plan, and return it with masks of only the nodes that change state. Raises InvalidResult."""
    plan = check_type(given, PowerPlan)
    on, off, at = _to_mask(plan.on, len(nodes), "on"), _to_mask(plan.off, len(nodes), "off"), plan.retry_at
    for wrong, why in (
        (off & on, "and on, wanted: one of both"),
        (off & (power.boot_time < 0), "although it has no label boot_time, wanted: nodes of power.idle"),
        (off & power.on & ~power.idle, "although it has tasks, wanted: nodes of power.idle"),
    ):
        if wrong.any():
            raise InvalidResult(f"switches {nodes.hostnames[int(wrong.argmax())]} off {why}")
    if at is not None and not (isinstance(at, Real) and power.now < at < power.now + _MAX_TIMER):
        raise InvalidResult(f"its retry_at is {at!r:.60}, wanted: an instant in the ten years after power.now, or None")
    at = None if at is None else math.ceil(at) if isinstance(at, float) else int(at)
    return PowerPlan(on=on & power.off, off=off & (power.on | power.booting), retry_at=at)


def _to_mask(given: object, count: int, name: str) -> Flags:
    chosen, mask = np.asarray(given), np.zeros(count, np.bool_)
    if chosen.dtype == np.bool_ and chosen.shape == mask.shape:
        return chosen
    if chosen.size and (chosen.dtype.kind not in "iu" or chosen.min() < 0 or chosen.max() >= count):
        raise InvalidResult(f"its `{name}` is {given!r:.60}, wanted: {count} flags, or indexes from 0 to {count - 1}")
    mask[chosen.astype(np.int64)] = True
    return mask


def _check_indices(placement: Placement, n: int) -> None:
    nodes, counts = placement.nodes, placement.counts
    if _is_one_integer(nodes) and _is_one_integer(counts) and 0 <= nodes.item() < n and counts.item() >= 1:
        return  # Most placements are on one node.
    here = f"its placement of the group {placement.group}"
    for name, array in (("nodes", nodes), ("counts", counts)):
        _check_integers(array, f"{here} has {name} that are")
    if len(nodes) != len(counts):
        raise InvalidResult(f"{here} has {len(nodes)} nodes and {len(counts)} counts")
    if not len(nodes):
        return
    if int(nodes[0]) < 0 or int(nodes[-1]) >= n or not (nodes[1:] > nodes[:-1]).all():
        raise InvalidResult(f"{here} has nodes that are not ascending numbers from 0 to {n - 1}")
    if int(counts.min()) < 1:
        raise InvalidResult(f"{here} gives {int(counts.min())} tasks to a node, wanted 1 or more")


def _is_one_integer(array: Any) -> bool:
    return isinstance(array, np.ndarray) and array.shape == (1,) and array.dtype.kind in "iu"


def call_located[T](function: Callable[..., T], *arguments: Any) -> T:
    """Call a hook or method, and add its file and line to an InvalidResult that an object API call raises."""
    return validate_result(function, function, *arguments) if has_plain_form(function) else function(*arguments)


def validate_result[T](function: object, check: Callable[..., T], *arguments: Any) -> T:
    """Return `check(*arguments)` for a result of `function`. An InvalidResult gets the function's file and line."""
    try:
        return check(*arguments)
    except InvalidResult as error:
        raise InvalidResult(f"{error}{source_location(function)}") from error.__cause__


def _check_reason(reason: Any, of: str) -> None:
    if not isinstance(reason, str) or not reason.strip():
        raise InvalidResult(f"gave no reason for {of}")


def _check_integers(array: Any, what: str) -> None:
    if not isinstance(array, np.ndarray) or array.ndim != 1 or array.dtype.kind not in "iu":
        raise InvalidResult(f"{what} {describe_type(array)}, wanted a row of integers")


def _check_column(value: Any, n: int, name: str, subject: str = "node") -> np.ndarray[Any, Any]:
    if not isinstance(value, np.ndarray):
        raise InvalidResult(f"its {name} is {describe_type(value)}, wanted an array")
    if value.shape != (n,):
        raise InvalidResult(f"its {name} has the shape {value.shape}, wanted ({n},): one entry per {subject}")
    return value


def _is_amount(value: Any, kind: Any = int) -> bool:
    """Return whether the value is a finite number of that type, and not negative."""
    return isinstance(value, kind) and not isinstance(value, bool) and 0 <= value < math.inf


def validate_options(given: Mapping[str, Any], known: Mapping[str, Any], plugins: Sequence[str]) -> dict[str, Any]:
    """Return {"plugin.option": value}: the given values, converted, over the defaults `known`."""
    options = dict(known)
    for written, value in given.items():
        # Option names with capitals come from programs such as Slurm, where they are case-insensitive.
        others = (name for name in known if not name.islower() and name.lower() == written.lower())
        name = written if written in known else next(others, written)
        if name not in known:
            owner = name.partition(".")[0]
            if owner not in plugins:
                loaded = ", ".join(plugins) or "none"
                raise api.PluginError(owner, "", f"{name} is set, but that plugin is not in use; in use: {loaded}")
            there = ", ".join(option for option in known if option.startswith(f"{owner}.")) or "none"
            raise api.PluginError(owner, "", f"has no option {name}; there are: {there}")
        options[name] = coerce_parameter(value, known[name], name.partition(".")[0], name)
    return options


def check_api(written_for: Any, origin: str, what: str, here: tuple[int, int] = API, *, at: Any = None) -> None:
    """Raise PluginError if code that declares the plugin API version `written_for` cannot run with version `here`.

    Code for the same major version and the same or an older minor version can run.

    `at` is the class or function that declares the version, for the error message.
    """
    numbers = (
        isinstance(written_for, tuple)
        and len(written_for) == 2
        and all(type(part) is int and part >= 0 for part in written_for)
    )
    if not numbers:
        raise api.PluginError(
            origin, "", f"{what}{source_location(at)} has api = {written_for!r}, wanted (major, minor) such as {API}"
        )
    if written_for[0] == here[0] and written_for[1] <= here[1]:
        return
    wanted, present = format_version(written_for), format_version(here)
    remedy = f"write it for {present}"
    if written_for > here:
        remedy = f"install a swarmlab that has plugin API {wanted}, or {remedy}"
    raise api.PluginError(
        origin, "", f"{what}{source_location(at)} is written for plugin API {wanted}, this is {present}; {remedy}"
    )


def source_location(thing: Any) -> str:
    """Return the location of a class or function: " (mine.py, line 12)", or "" if it is unknown."""
    if hasattr(thing, "remote_location"):  # A proxy for a function in the plugin process.
        return str(thing.remote_location)
    try:
        thing = inspect.unwrap(getattr(thing, "plain_function", thing)) if callable(thing) else thing
        file = inspect.getsourcefile(thing)
        code = getattr(thing, "__code__", None)
        line = code.co_firstlineno if code is not None else inspect.getsourcelines(thing)[1]
    except OSError, TypeError:
        return ""
    return f" ({file.rpartition('/')[2]}, line {line})" if file and not file.startswith("<") else ""


def format_version(version: tuple[int, int]) -> str:
    """Return the version as text: 1.0."""
    return ".".join(map(str, version))


def _is_speed(value: object) -> bool:
    """Return whether a value is a valid result of `swarmlab_speed`."""
    return isinstance(value, Real) and not isinstance(value, bool) and MIN_SPEED <= float(value) <= MAX_SPEED


def _is_metric(name: object, value: object) -> bool:
    """Return whether `name` is a valid metric name, such as my_cost, and `value` is a finite number."""
    is_name = isinstance(name, str) and _METRIC_NAME.fullmatch(name) is not None
    return is_name and isinstance(value, Real) and math.isfinite(value)
