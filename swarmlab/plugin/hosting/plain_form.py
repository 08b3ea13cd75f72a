"""Turns hook implementations and methods in the plain form into those over columns, which are all that a host calls.

The names of the arguments choose the form. This runs in the process of the author's code, so a call for all nodes
crosses to it once.
"""

import inspect
import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import wraps
from itertools import repeat, zip_longest
from numbers import Real
from typing import Any

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin.decisions import Floats, Ints, Move, Moves, Placement, Plan, Refusals, Scores, Trigger
from swarmlab.plugin.groups import Group
from swarmlab.plugin.hosting.circuit_breaker import InvalidResult
from swarmlab.plugin.hosting.result_forms import resolve_moves, to_moves
from swarmlab.plugin.node_contents import NodeContents
from swarmlab.plugin.objects import CORE, GIB, NodeView, ServiceView, TaskView
from swarmlab.plugin.plain_cluster import PlainCluster, ViewReader
from swarmlab.plugin.strategy import Strategy, is_node_local
from swarmlab.plugin.views import ClusterView

#: {hook or method: the arguments of its plain form}
PLAIN_ARGUMENTS = {
    "swarmlab_filter": ("task", "node", "cluster", "options"),
    "swarmlab_score": ("task", "node", "cluster", "options"),
    "swarmlab_affinity": ("service", "task", "options"),
    "swarmlab_rebalance": ("cluster", "trigger", "options"),
    "swarmlab_measure": ("cluster", "options"),
    "swarmlab_cost": ("node", "options"),
    "score": ("task", "node", "cluster"),
    "place": ("task", "nodes", "cluster"),
    "rebalance": ("cluster",),
}
#: {hook or method: the argument without which its plain form has no meaning}
_NEEDED = {"swarmlab_score": "node", "score": "node", "place": "task"}
_NUMBER = "a number; float() reads one from a label"
#: Stands for an infinite first entry of a tuple.
_HUGE = 1e15
#: Most candidates whose costs are cached.
MOST_COSTS = 200_000


def list_arguments(function: Callable[..., Any]) -> tuple[str, ...]:
    """Return the names of the arguments without a default."""
    return tuple(name for name, each in inspect.signature(function).parameters.items() if each.default is each.empty)


def is_sample_size(group: Group) -> bool:
    """Return whether the group only stands for a size of task, as for the metrics. Rules about tasks leave it out."""
    return not (group.service or group.service_name or group.arrived)


def is_plain(hook: str, arguments: Iterable[str]) -> bool:
    """Return whether these arguments choose the plain form."""
    names = set(arguments)
    has_needed = _NEEDED[hook] in names if hook in _NEEDED else bool(names - {"options", "trigger"})
    return has_needed and names <= set(PLAIN_ARGUMENTS.get(hook, ()))


def has_plain_form(function: object) -> bool:
    """Return whether a loaded hook or method stands for one that its author has written in the plain form."""
    return getattr(function, "is_plain", False)


def to_column_hook(hook: str, function: Callable[..., Any], plugin: str) -> Callable[..., Any]:
    """Return the implementation over columns for a plain one."""
    call = getattr(PlainCalls(function, list_arguments(function), plugin), hook.removeprefix("swarmlab_"))

    def implementation(*arguments: Any) -> Any:
        return call(*arguments)

    # Not `wraps`: pluggy would read the arguments of the wrapped function.
    vars(implementation).update(
        swarmlab_impl=function.swarmlab_impl,  # type: ignore[attr-defined]
        __signature__=inspect.signature(call),
        arguments=list_arguments(call),
        is_plain=True,
        plain_function=function,
    )
    return implementation


def adapt_method(cls: type[Strategy], name: str, columns: Sequence[str]) -> None:
    """Let a method that is plain, or that takes only some of the arguments `columns`, also take exactly these."""
    method = getattr(cls, name)
    names = list_arguments(method)[1:]
    is_plain_method = is_plain(name, names)
    is_short = set(names) < set(columns) and len(inspect.signature(method).parameters) <= len(columns)
    if not (is_plain_method or is_short):
        return

    @wraps(method)
    def adapted(self: Strategy, *given: Any, **named: Any) -> Any:
        arguments = dict(zip(columns, given, strict=False))
        if len(given) != len(columns) or not isinstance(arguments["view"], ClusterView):
            return method(self, *given, **named)  # The author calls it.
        if not is_plain_method:
            return method(self, *map(arguments.__getitem__, names))
        calls = PlainCalls(
            method.__get__(self), names, self.name, vars(self).setdefault(f"_{name}_reader", ViewReader())
        )
        arguments.pop("nodes", None)
        return getattr(calls, name)(**arguments, options={})

    vars(adapted).update(is_plain=is_plain_method, __signature__=inspect.signature(getattr(Strategy, name)))
    setattr(cls, name, adapted)


class PlainCalls:
    """Calls one plain function. Each public method is its implementation over columns for one hook."""

    def __init__(
        self, function: Callable[..., Any], names: Sequence[str], plugin: str, reader: ViewReader | None = None
    ) -> None:
        self._function, self._names, self._plugin, self._reader = function, names, plugin, reader or ViewReader()

    def _prepare(self, view: ClusterView, group: Group | None = None, **others: Any) -> dict[str, Any]:
        self._reader.read(view, group)
        task = self._reader.bind_next_task(group) if group and "task" in self._names else None
        return {"cluster": PlainCluster(self._reader), "task": task, **others}

    def _call(self, arguments: Mapping[str, Any]) -> Any:
        return self._function(*[arguments[name] for name in self._names])

    def _list_calls(self, arguments: Mapping[str, Any]) -> tuple[Ints, Iterator[tuple[Any, ...]]]:
        """Return the nodes that may get a task, and the arguments for each."""
        table, nodes = self._reader.table, self._reader.objects.nodes
        places = (table.ready | table.asleep).nonzero()[0]
        usable = nodes if len(places) == len(nodes) else [nodes[at] for at in places.tolist()]
        columns = [usable if name == "node" else repeat(arguments[name], len(usable)) for name in self._names]
        return places, zip(*columns, strict=True)

    def _check_results(self, results: Sequence[Any], places: Iterable[int], kinds: Any, wanted: str) -> None:
        for at, result in zip(places, results, strict=True):
            if not isinstance(result, kinds) or result != result:  # Only NaN differs from itself.
                raise InvalidResult(
                    f"gave {result!r:.60} for the node {self._reader.objects.nodes[at].name}, wanted {wanted}"
                )

    def filter(self, group: Group, view: ClusterView, options: Mapping[str, Any]) -> Refusals | None:
        """Refuse the nodes for which the function returns False. Its docstring is the reason."""
        if "task" in self._names and is_sample_size(group):
            return None
        places, calls = self._list_calls(self._prepare(view, group, options=options))
        function = self._function
        results = [function(*each) for each in calls]
        if {*map(type, results)} != {bool}:
            # Beside True, None might mean either. But in a live cluster, an error would also lift each False.
            if not any(results) or view.real_time:
                results = [True if each is None else each for each in results]
            self._check_results(results, places, int | np.bool_, "True to allow it, or False to refuse it")
        refused = np.zeros(len(self._reader.objects.nodes), np.bool_)
        refused[places] = ~np.array(results, np.bool_)
        reason = (function.__doc__ or "").strip().partition("\n")[0].removesuffix(".")
        return Refusals(refused, reason or f"refused by {self._plugin}", is_timed=self._reader.has_read_time)

    def score(self, group: Group, view: ClusterView, options: Mapping[str, Any]) -> Scores:
        """Return the results as scores that decide. Nodes that can get no task need none, and have the lowest."""
        places, calls = self._list_calls(self._prepare(view, group, options=options))
        function, results, failed = self._function, list[Any](), list[int]()
        for each in calls:
            try:
                results.append(function(*each) or 0)
            except (ArithmeticError, AttributeError, LookupError, TypeError, ValueError):
                # A score may rely on the filters, as in kube-scheduler. Moves also need that of a full node.
                failed.append(len(results) + len(failed))
                if not any(refusal.mask[places[failed[-1]]] for refusal in view.refusals(group)):
                    raise
        places, kinds = np.delete(places, failed) if failed else places, {*map(type, results)}
        if tuple in kinds:
            results = self._flatten_tuples(results, places)
        elif not kinds <= {bool, int, float} or math.isnan(sum(results)):
            self._check_results(results, places, Real | np.bool_, _NUMBER)
        scores = np.array(results, np.float64)
        values = np.full(len(self._reader.objects.nodes), scores.min() if results else 0.0)
        values[places] = scores
        return Scores(values, decides=True)

    def _flatten_tuples(self, results: Sequence[Any], places: Ints) -> list[float]:
        """Return the first entry of each tuple, raised a little to keep their order. Missing entries are 0."""
        if is_node_local(type(getattr(self._function, "__self__", None))):
            raise InvalidResult("gave a tuple, wanted a number, since the strategy declares is_node_local")
        columns = [*zip_longest(*(each if type(each) is tuple else (each,) for each in results), fillvalue=0)]
        for column in columns:
            if not {*map(type, column)} <= {bool, int, float} or math.isnan(sum(column)):
                self._check_results(column, places, Real | np.bool_, f"in its tuple {_NUMBER}")
        rows = [*zip(*columns, strict=True)]
        values, last = {}, -math.inf
        for row in sorted(set(rows)):
            values[row] = max(min(max(row[0], -_HUGE), _HUGE), last)
            last = values[row] + 1e-8 * max(1, abs(values[row]))
        return [values[row] for row in rows]

    def place(self, groups: Sequence[Group], view: ClusterView, options: Mapping[str, Any]) -> Plan:
        """Return the plan for one task, which is all that the host passes."""
        [group] = groups
        arguments, nodes = self._prepare(view, group, options=options), self._reader.objects.nodes
        places = view.capacity(group).nonzero()[0].tolist()
        chosen = self._call(arguments | {"nodes": [nodes[at] for at in places]}) if places else None
        if chosen is None:
            return Plan()
        node = self._reader.objects.named_nodes.get(chosen) if isinstance(chosen, str) else chosen
        at = next((at for at in places if isinstance(node, NodeView) and nodes[at].id == node.id), None)
        if at is None:
            raise InvalidResult(f"gave {chosen!r:.60}, wanted one of `nodes`, which have room for the task, or None")
        return Plan((Placement(group.id, np.array([at]), np.ones(1, np.int64)),))

    def affinity(self, group: Group, view: ClusterView, options: Mapping[str, Any]) -> Any:
        """Return the terms for the service of the group."""
        if is_sample_size(group):
            return None
        arguments = self._prepare(view, group, options=options)
        return self._call(
            arguments | {"service": "service" in self._names and self._reader.find_service(group.service)}
        )

    def measure(self, view: ClusterView, options: Mapping[str, Any]) -> Any:
        """Return the measures."""
        return self._call(self._prepare(view, options=options))

    def rebalance(self, view: ClusterView, trigger: Trigger, options: Mapping[str, Any]) -> Moves:
        """Return the moves. After each one that a generator yields, the objects show the cluster with it."""
        result = self._call(self._prepare(view, trigger=trigger, options=options))
        return to_moves(self._follow(result) if inspect.isgenerator(result) else result)

    def _follow(self, results: Iterable[object]) -> Iterator[Move]:
        for result in results:
            moves = resolve_moves(to_moves(result), self._reader.view)
            yield from moves.moves
            self._reader.read_moves(moves)

    def cost(self, contents: NodeContents, view: ClusterView, options: Mapping[str, Any]) -> Floats:
        """Return the cost of each candidate. A search tries the same ones again and again, so they are cached."""
        reader = self._reader = self._reader if isinstance(self._reader, _CandidateReader) else _CandidateReader()
        known = reader.read_candidates(view, contents)
        columns = (each.tolist() for each in (contents.node, contents.tasks, contents.cpu, contents.memory))
        keys = list(zip(*columns, map(bytes, np.ascontiguousarray(contents.counts.T)), strict=True))
        for number, key in enumerate(keys):
            if key not in known:
                cost = self._call({"node": reader.select(number), "options": options}) or 0
                self._check_results([cost], key[:1], Real | np.bool_, _NUMBER)
                known[key] = cost
        return np.array([known[key] for key in keys], np.float64)


class _CandidateReader(ViewReader):
    """Shows a node with what it would hold as one candidate of a search."""

    def read_candidates(self, view: ClusterView, contents: NodeContents) -> dict[Any, float]:
        """Begin with these candidates. Return the cache of costs that holds for them."""
        key, known = vars(self).get("_cache", (None, {}))
        self.read(view)
        is_valid = key == (self.objects, contents.rows) and len(known) < MOST_COSTS
        self._contents, self._cache = contents, ((self.objects, contents.rows), known if is_valid else {})
        services = self.objects.services.values()
        self._rows = {each.id: contents.rows.get(vars(each)["_stored"].name, -1) for each in services}
        return self._cache[1]

    def select(self, number: int) -> NodeView:
        """Return the node of one candidate."""
        contents, self._number = self._contents, number
        at: int = contents.node.item(number)
        self._replicas.clear()
        self.free_cpus[at] = (self.table.cpu_total.item(at) - contents.cpu.item(number)) / CORE
        self.free_memory_gib[at] = (self.table.memory_total.item(at) - contents.memory.item(number)) / GIB
        return self.objects.nodes[at]

    def count(self, at: int, service: str | ServiceView) -> int:  # noqa: ARG002
        return sum(
            self._contents.counts.item(self._rows.get(each, -1), self._number) for each in self.find_ids(service)
        )

    def list_tasks(self, at: int | None = None) -> list[TaskView]:  # noqa: ARG002
        contents, tasks = self._contents, list[TaskView]()
        counts = contents.counts[:, self._number].tolist()
        node = self.objects.nodes[contents.node.item(self._number)].id
        blank = replace(TaskView.of_group(Group(id=""), node), kind=None)
        for service in (self.objects.services[each] for each, row in self._rows.items() if counts[row]):
            if not service.is_node_bound:
                task = replace(blank, service=service.id, reservation=service.reservation, image=service.image)
                tasks += [self.bind_task(task)] * counts[self._rows[service.id]]
        others = int(contents.tasks[self._number]) - len(tasks)
        return tasks + [self.bind_task(blank)] * others if others else tasks

    def _refuse(self, *_: Any, **__: Any) -> Any:
        raise api.InvalidSpec("a candidate of swarmlab_cost has only labels, tasks, CPUs and memory, as reserved")

    measure_node = measure_task = find_targets = count_free = _refuse
