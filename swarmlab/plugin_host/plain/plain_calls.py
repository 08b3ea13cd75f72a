"""Adapts an object API function to a vectorized hook: builds its arguments, calls it, and validates its results."""

import inspect
import math
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cached_property, partial
from itertools import compress, repeat, zip_longest
from numbers import Real
from typing import Any, cast

import numpy as np

from swarmlab import api
from swarmlab.plugin.decisions import Floats, Ints, Move, Moves, Placement, Plan, Refusals, Scores, Trigger
from swarmlab.plugin.groups import Group
from swarmlab.plugin.node_contents import NodeContents
from swarmlab.plugin.objects import NodeView, TaskView
from swarmlab.plugin.plain_cluster import PlainCluster
from swarmlab.plugin.strategy import is_node_local
from swarmlab.plugin_host.calls.circuit_breaker import InvalidResult
from swarmlab.plugin_host.calls.debugger_search import is_debugged
from swarmlab.plugin_host.calls.result_forms import (
    fill_undefined,
    find_refused,
    raise_apart,
    resolve_moves,
    to_moves,
)
from swarmlab.plugin_host.host_view import HostView
from swarmlab.plugin_host.inspection.filter_returns import only_refuses
from swarmlab.plugin_host.inspection.named_values import list_keys
from swarmlab.plugin_host.inspection.purity import find_doubt
from swarmlab.plugin_host.plain.goal_candidates import CandidateReader, ServiceRows
from swarmlab.plugin_host.plain.node_probe import NodeCases, SharedResults
from swarmlab.plugin_host.plain.plain_objects import PlainObjects
from swarmlab.plugin_host.plain.view_reader import ViewReader

_NUMBER = "a number; float() reads one from a label"
#: Maximum number of cached results of a cost function.
MAX_COSTS = 200_000
#: Minimum number of nodes for sharing one call among identical nodes. With fewer, calling for each node is faster.
MIN_SHARING = 64
#: A call with a proxy node takes this many times as long as a normal call, unless it loops over the cluster.
PROBE_COST = 3
#: After a search for identical nodes has not paid off, this many calls skip the search.
UNSHARED_CALLS = 16
#: Time limit in seconds for precomputing a function's results. Exceeding it affects only speed, never a decision.
MAX_LADDER_SECONDS = 0.25
#: Reasons, shown to the author, why the results of a pure function cannot be precomputed.
READS_OTHERS = "it reads other nodes, measured usage or, as a filter, a time"
NEEDS_NODES = "it is slow, fails for some nodes, or uses a node itself, as in `node == other`"
#: Exceptions that are ignored if a score function raises them for a node that cannot take the task anyway.
_TOLERATED_ERRORS = (ArithmeticError, AssertionError, AttributeError, LookupError, TypeError, ValueError)
#: Sentinel result of a call that raised one of the `_TOLERATED_ERRORS` exceptions.
_FAILED = object()


class ResultLadder(api.Value, frozen=True, eq=False, kw_only=True):
    """Precomputed results of a filter or score for each node (columns) with 0, 1, 2, ... additional tasks (rows)."""

    #: Why the results could not be precomputed; empty if they were. With a reason, `rows` is None.
    doubt: str = ""
    is_pure: bool = True
    #: The scores; for a filter, 1 (allow) or 0 (refuse). NaN where the result is unknown.
    rows: Floats | None = None
    #: The refusal reason of a filter; the weight of a score, and whether it takes precedence.
    reason: str = ""
    weight: float = 1.0
    decides: bool = True
    #: Whether the function returned tuples. The rows then keep their order, but must not be added to other scores.
    has_tuples: bool = False
    #: Whether the function reads individual tasks of its node. The additional tasks were placeholders, so the rows are
    #: valid only for new tasks.
    reads_tasks: bool = False
    #: For a score that is not pure: whether its last call read nothing but the task and the node.
    was_local: bool = False


class PlainCalls:
    """Calls one object API function. Each method that is named after a hook is that hook's vectorized version."""

    def __init__(self, function: Callable[..., Any], names: Sequence[str], plugin: str) -> None:
        self.function, self._names, self._plugin = function, names, plugin
        self._objects = PlainObjects[ViewReader](partial(list_keys, function))
        #: Cache of the cost function: {candidate: cost}, and the (view serial, service rows) for which it is valid.
        self._costs: dict[Any, float] = {}
        self._costs_key: object = None
        self._service_rows: ServiceRows | None = None
        #: Number of calls until the next search for identical nodes.
        self._unshared = 0
        #: The cluster version that the last `measure` call saw.
        self._measured = -1
        #: Whether the last `score` call read nothing but the task and the node.
        self._was_local = False

    def __deepcopy__(self, _: object) -> None:
        """Return None, so that a deep copy of the strategy creates its own `PlainCalls`."""

    @property
    def reader(self) -> ViewReader:
        """The reader of the running call."""
        return self._objects.reader

    @cached_property
    def allows_by_none(self) -> bool:
        """Whether None from this filter means "allow", since its code only returns refusals. Else None is invalid."""
        return only_refuses(self.function)

    def prepare(self, view: HostView, group: Group | None = None, **others: Any) -> dict[str, Any]:
        """Point the objects at `view`, and return the function's possible arguments by name, except for `node`."""
        reader = ViewReader(self._objects, view, group)
        task = reader.bind_next_task(group) if group and "task" in self._names else None
        return {"cluster": PlainCluster(reader), "task": task, **others}

    def call(self, arguments: Mapping[str, Any]) -> Any:
        """Call the function with the entries of `arguments` that its signature names."""
        return self.function(*[arguments[name] for name in self._names])

    def _list_usable(self) -> Ints:
        """Return the indexes of the nodes that are ready or asleep, and so may get a task."""
        table = self.reader.table
        return (table.ready | table.asleep).nonzero()[0]

    def _list_calls(self, arguments: Mapping[str, Any], places: Ints) -> Iterator[tuple[Any, ...]]:
        """Return an iterator with one tuple of call arguments for each node index in `places`."""
        nodes = self._objects.nodes.all
        usable = nodes if len(places) == len(nodes) else [nodes[at] for at in places.tolist()]
        columns = [usable if name == "node" else repeat(arguments[name], len(usable)) for name in self._names]
        return zip(*columns, strict=True)

    def _call_probes(
        self, arguments: Mapping[str, Any], cases: NodeCases, is_useless: Callable[[int], bool]
    ) -> SharedResults | None:
        """Call a pure function once for each class of identical cases, with proxy nodes; None if that is not possible.

        A call that raises one of the `_TOLERATED_ERRORS` exceptions has the result `_FAILED`.
        """
        if is_debugged():  # A breakpoint must show a real node.
            return None
        function, given = self.function, [arguments.get(name) for name in self._names]
        at = self._names.index("node") if "node" in self._names else len(given)
        before, after, takes_node = given[:at], given[at + 1 :], at < len(given)

        def call(probe: object) -> Any:
            try:
                return function(*before, probe, *after) if takes_node else function(*given)
            except _TOLERATED_ERRORS:
                return _FAILED

        try:
            return cases.call(call, is_useless)
        except Exception:  # The calls with real nodes raise the error again, if they reach that node.
            return None

    def _share_calls(self, arguments: Mapping[str, Any], group: Group, places: Ints) -> SharedResults | None:
        """Call a pure function once for each set of identical nodes; return None if that saves too few calls."""
        self._unshared -= 1
        if len(places) < MIN_SHARING or self._unshared > 0 or find_doubt(self.function, is_plain=True):
            return None
        cases = NodeCases(self.reader, group, places, np.zeros_like(places))
        cost = 1 if "cluster" in self._names else PROBE_COST
        shared = self._call_probes(arguments, cases, lambda classes: cost * classes > len(places))
        self._unshared = UNSHARED_CALLS if shared is None and cost > 1 else 0
        return shared

    def _check_results(self, results: Sequence[Any], places: Iterable[int], kinds: Any, wanted: str) -> None:
        for at, result in zip(places, results, strict=True):
            if not isinstance(result, kinds) or result != result:  # Only NaN differs from itself.
                raise InvalidResult(
                    f"gave {result!r:.60} for the node {self._objects.nodes.all[at].name}, wanted {wanted}"
                )

    def filter(self, group: Group, view: HostView, options: Mapping[str, Any]) -> Refusals | None:
        """Refuse the nodes for which the function returns False. Its docstring is the reason."""
        arguments, places, function = self.prepare(view, group, options=options), self._list_usable(), self.function
        refused = np.zeros(len(self.reader.table), np.bool_)
        shared = self._share_calls(arguments, group, places)
        if shared is not None and {*map(type, shared.results)} == {bool}:
            refused[places] = ~np.array(shared.results, np.bool_)[shared.classes]
        else:
            results = [function(*each) for each in self._list_calls(arguments, places)]
            if {*map(type, results)} != {bool}:
                if self.allows_by_none:
                    results = [True if each is None else each for each in results]
                self._check_results(results, places, int | np.bool_, "True to allow it, or False to refuse it")
            refused[places] = ~np.array(results, np.bool_)
        return Refusals(refused, self.read_reason(), is_timed=self.reader.has_read_time)

    def read_reason(self) -> str:
        """Return a filter's refusal reason: the first line of its docstring, or else "refused by PLUGIN"."""
        reason = (self.function.__doc__ or "").strip().partition("\n")[0].removesuffix(".")
        return reason or f"refused by {self._plugin}"

    def score(self, group: Group, view: HostView, options: Mapping[str, Any]) -> Scores:
        """Score each node, with precedence over the strategy. Nodes that cannot get a task have the lowest score."""
        arguments, places = self.prepare(view, group, options=options), self._list_usable()
        shared = self._share_calls(arguments, group, places)
        scores = None if shared is None else self._expand_class_scores(shared, places)
        if scores is None or not _are_refused(places[np.isnan(scores)], group, view):
            scores = self._score_each(arguments, places, group, view)
        # The reader does not notice what is read through `cluster.view`.
        self._was_local = not (self.reader.has_read_others or "cluster" in self._names)
        values = np.full(len(self.reader.table), np.nan)
        values[places] = scores
        return Scores(fill_undefined(values), decides=True)

    def score_node(self, group: Group, view: HostView, options: Mapping[str, Any], node: int) -> tuple[float, ...]:
        """Return one node's score as a tuple that is comparable across calls; () if the node has no score."""
        arguments, places = self.prepare(view, group, options=options), np.array([node])
        if node not in self._list_usable():
            return ()
        [result] = self._call_each(arguments, places, group, view)
        if _is_undefined(result) and _are_refused(places, group, view):
            return ()
        self._to_scores([result], places)  # Called only to validate the result.
        return tuple(map(float, result if type(result) is tuple else (result,)))

    def _call_each(self, arguments: Mapping[str, Any], places: Ints, group: Group, view: HostView) -> list[Any]:
        """Call the score function for each node. An error for a refused node becomes `_FAILED`; others are raised."""
        function, results = self.function, list[Any]()
        for each in self._list_calls(arguments, places):
            try:
                results.append(function(*each) or 0)
            except _TOLERATED_ERRORS:
                if not _are_refused(places[[len(results)]], group, view):
                    raise
                results.append(_FAILED)
        return results

    def _score_each(self, arguments: Mapping[str, Any], places: Ints, group: Group, view: HostView) -> Floats:
        """Return the score of each node in `places`, including full nodes, whose scores are needed for moves.

        A score may rely on the filters, as in kube-scheduler. If it fails for a refused node, that score is NaN.
        """
        results = self._call_each(arguments, places, group, view)
        with suppress(InvalidResult):
            return self._to_scores(results, places)
        counts = ~(np.array([*map(_is_undefined, results)]) & find_refused(group, view)[places])
        scores = np.full(len(places), np.nan)
        scores[counts] = self._to_scores([*compress(results, counts)], places[counts])
        return scores

    def _expand_class_scores(self, shared: SharedResults, places: Ints) -> Floats | None:
        """Expand the results per class to a score per case, NaN for a failed call; None if a result is invalid."""
        results, has_result = shared.results, np.ones(len(shared.results), np.bool_)
        try:
            if {*map(type, results)} <= {bool, int, float}:
                return np.array(results, np.float64).take(shared.classes)
            kinds = {type(entry) for each in results for entry in (each if type(each) is tuple else (each,))}
            if not kinds <= {bool, int, float, complex, type(None), object}:
                return None
            if kinds & {complex, object}:
                has_result = ~np.array([*map(_is_undefined, results)])
            scores, defined = np.full(len(results), np.nan), [each or 0 for each in compress(results, has_result)]
            scores[has_result] = self._to_scores(defined, places[shared.firsts[has_result]])
        except InvalidResult, OverflowError:
            return None  # The calls with real nodes then report the first node with an invalid result.
        spread: Floats = scores[shared.classes]
        return spread

    def _to_scores(self, results: Sequence[Any], places: Ints) -> Floats:
        kinds = {*map(type, results)}
        if tuple in kinds:
            results = self._flatten_tuples(results, places)
        elif not kinds <= {bool, int, float} or math.isnan(sum(results)):
            self._check_results(results, places, Real | np.bool_, _NUMBER)
        return np.array(results, np.float64)

    def _flatten_tuples(self, results: Sequence[Any], places: Ints) -> list[float]:
        """Convert tuple scores to numbers with the same order: each first entry, slightly raised to break ties.

        Shorter tuples are padded with 0.
        """
        if is_node_local(type(getattr(self.function, "__self__", None))):
            raise InvalidResult("gave a tuple, wanted a number, since the strategy declares is_node_local")
        columns = [*zip_longest(*(each if type(each) is tuple else (each,) for each in results), fillvalue=0)]
        for column in columns:
            if not {*map(type, column)} <= {bool, int, float} or math.isnan(sum(column)):
                self._check_results(column, places, Real | np.bool_, f"in its tuple {_NUMBER}")
        rows = [*zip(*columns, strict=True)]
        distinct = sorted(set(rows))
        values = dict(zip(distinct, raise_apart(row[0] for row in distinct), strict=True))
        return [values[row] for row in rows]

    def look_ahead(
        self, group: Group, view: HostView, options: Mapping[str, Any], depths: Ints, *, is_filter: bool
    ) -> ResultLadder:
        """Precompute the results of a filter or score for each node `n` with 0 to `depths[n]` additional tasks."""
        if doubt := find_doubt(self.function, is_plain=True):
            return ResultLadder(doubt=doubt, is_pure=False, was_local=self._was_local)
        arguments, usable, reader = (
            self.prepare(view, group, options=options),
            self._list_usable(),
            self.reader,
        )
        levels, columns = (np.arange(depths.max(initial=0) + 1)[:, None] <= depths[usable]).nonzero()
        # A scale-down requests only row 0, and its decision depends on the result. So that request has no time limit.
        places, end = usable[columns], time.monotonic() + (MAX_LADDER_SECONDS if depths.any() else math.inf)
        cases = NodeCases(reader, group, places, levels)
        shared = self._call_probes(arguments, cases, lambda _: reader.has_read_others or time.monotonic() > end)
        if reader.has_read_others or (is_filter and reader.has_read_time):
            return ResultLadder(doubt=READS_OTHERS)
        if shared is None or (is_filter and {*map(type, shared.results)} != {bool}):
            return ResultLadder(doubt="it runs under a debugger" if is_debugged() else NEEDS_NODES)
        if (values := self._expand_class_scores(shared, places)) is None:
            return ResultLadder(doubt=NEEDS_NODES)
        rows = np.full((depths.max(initial=0) + 1, len(depths)), np.nan)
        rows[levels, places] = values
        has_tuples, reads_tasks = tuple in map(type, shared.results), "tasks" in cases.whole
        return ResultLadder(rows=rows, reason=self.read_reason(), has_tuples=has_tuples, reads_tasks=reads_tasks)

    def place(self, groups: Sequence[Group], view: HostView, options: Mapping[str, Any]) -> Plan:
        """Let the function choose a feasible node for one task, and return the plan. The host passes only one task."""
        [group] = groups
        arguments, nodes = self.prepare(view, group, options=options), self._objects.nodes
        places = view.capacity(group).nonzero()[0].tolist()
        chosen = self.call(arguments | {"nodes": [*map(nodes.all.__getitem__, places)]}) if places else None
        if chosen is None:
            return Plan()
        node = nodes.by_name.get(chosen) if isinstance(chosen, str) else chosen
        node = nodes.by_name.get(node.id) if isinstance(node, NodeView) else None
        if node is None or (at := vars(node)["_at"]) not in places:
            raise InvalidResult(f"gave {chosen!r:.60}, wanted one of `nodes`, on which the task fits, or None")
        return Plan((Placement(group.id, np.array([at]), np.ones(1, np.int64)),))

    def scale_down(
        self, group: Group, tasks: Sequence[Any], node_indexes: Ints, view: HostView, options: Mapping[str, Any]
    ) -> Scores:
        """Call the function for each replica, and return the results as removal scores that take precedence."""
        arguments, nodes, results = self.prepare(view, group, options=options), self._objects.nodes.all, []
        replicas = {task.id: task for task in self.reader.list_replicas(group.service, only_movable=False)}
        for name, at in zip(tasks, node_indexes.tolist(), strict=True):
            # `replicas` lacks a replica that a move is replacing.
            task = replicas.get(name) or self._objects.bind_task(cast("TaskView", view.task(name)))
            results.append(self.call(arguments | {"task": task, "node": nodes[at]}) or 0)
        return Scores(self._to_scores(results, node_indexes), decides=True)

    score_removals = scale_down

    def affinity(self, group: Group, view: HostView, options: Mapping[str, Any]) -> Any:
        """Call the function for the group's service, and return its affinity terms."""
        arguments, reader = self.prepare(view, group, options=options), self.reader
        return self.call(arguments | {"service": "service" in self._names and reader.find_service_of(group)})

    def measure(self, view: HostView, options: Mapping[str, Any]) -> Any:
        """Call the function, and return its custom metrics. Mark them as cacheable if the function is pure."""
        result = self.call(self.prepare(view, options=options))
        # Check purity only if the cluster is unchanged since the last call; otherwise caching seldom pays.
        is_idle, self._measured = view.version == self._measured, view.version
        if is_idle and not (self.reader.has_read_time or find_doubt(self.function, is_plain=True)):
            view._mark_lasting()
        return result

    def rebalance(self, view: HostView, trigger: Trigger, options: Mapping[str, Any]) -> Moves:
        """Call the function and return its moves. A generator sees each move that it yields applied to the cluster."""
        result = self.call(self.prepare(view, trigger=trigger, options=options))
        moves = to_moves(follow_yields(self.reader, result) if inspect.isgenerator(result) else result)
        self.reader.end_call()
        return moves

    def cost(self, contents: NodeContents, view: HostView, options: Mapping[str, Any]) -> Floats:
        """Return the cost of each candidate. Costs are cached, since a search tries the same candidates repeatedly."""
        serial = view._serials[0]
        if not serial or self._costs_key != (serial, contents.rows) or len(self._costs) >= MAX_COSTS:
            self._costs, self._costs_key = {}, (serial, contents.rows)
            self._service_rows = None
        reader = CandidateReader(self._objects, view, contents, self._service_rows)
        self._service_rows = reader.rows
        columns = (each.tolist() for each in (contents.node, contents.tasks, contents.cpu, contents.memory))
        counts = map(bytes, np.ascontiguousarray(contents.counts.T))
        keys = list(zip(*columns, counts, reader.templates, strict=True))
        for number, key in enumerate(keys):
            if key not in self._costs:
                cost = self.call({"node": reader.select(number), "options": options}) or 0
                self._check_results([cost], key[:1], Real | np.bool_, _NUMBER)
                self._costs[key] = cost
        return np.array([self._costs[key] for key in keys], np.float64)


def follow_yields(reader: ViewReader, results: Iterable[object]) -> Iterator[Move]:
    """Yield the moves of a plugin's generator, and apply each result to its objects before it is resumed."""
    for result in results:
        moves = resolve_moves(to_moves(result), reader.find_latest().view)
        yield from moves.moves
        reader.find_latest().follow_moves(moves)


def _is_undefined(score: Any) -> bool:
    """Return whether a score is undefined: the call failed, or returned NaN or a complex number."""
    if type(score) is tuple:
        return any(map(_is_undefined, score))
    return score is _FAILED or isinstance(score, complex) or (isinstance(score, Real) and math.isnan(score))


def _are_refused(places: Ints, group: Group, view: HostView) -> bool:
    return not len(places) or bool(find_refused(group, view)[places].all())
