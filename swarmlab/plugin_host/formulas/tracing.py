"""Traces a pure filter or score into a formula, in the process that runs the plugin.

The function runs once for each combination of outcomes of its comparisons, which gives a tree. `NodeCases` repeats that
for each class of nodes that agree in the names and labels that the function reads. Trees that differ only in their
constants are merged into one variant.
"""

import operator
import os
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from traceback import walk_stack
from types import CodeType, FrameType, FunctionType
from typing import Any

import msgspec
import numpy as np
from msgspec.structs import replace

from swarmlab.plugin.groups import Group
from swarmlab.plugin.names import USED_NAMES, NameKind
from swarmlab.plugin.strategy import is_node_local
from swarmlab.plugin.views import ClusterView
from swarmlab.plugin_host.calls.circuit_breaker import InvalidResult
from swarmlab.plugin_host.calls.plugin_options import PluginOptions
from swarmlab.plugin_host.formulas.arguments import TracedNode, TracedTask
from swarmlab.plugin_host.formulas.formula import (
    Block,
    Doubt,
    Fact,
    Failure,
    Fork,
    Formula,
    Result,
    Variant,
    decode_formula,
    find_first_doubt,
    list_ends,
)
from swarmlab.plugin_host.formulas.substitutes import substituting
from swarmlab.plugin_host.formulas.symbols import Opaque, RunEnded, TraceRun
from swarmlab.plugin_host.hooks.hook_implementations import HookFunction
from swarmlab.plugin_host.host_view import HostView
from swarmlab.plugin_host.inspection.purity import prove_purity
from swarmlab.plugin_host.plain.node_probe import NodeCases, SharedResults
from swarmlab.plugin_host.plain.plain_calls import PlainCalls

#: Maximum number of runs of the function, and so of execution paths, for one tree.
MAX_RUNS = 128
#: Timeout of a trace, in seconds. After a timeout, the function is called normally, so no decision changes.
MAX_TRACE_SECONDS = 0.25
#: Errors that the function would also raise with real arguments. A TypeError or AttributeError may be caused by a
#: symbol.
_OWN_ERRORS = (ArithmeticError, AssertionError, LookupError, ValueError)
_End = Result | Failure | Doubt


class _NoFormula(Exception):
    """Aborts a trace. The message says why the function has no formula."""


class _NewAttempt(Exception):
    """Restarts a trace, because the function needs its task's real service or labels instead of stand-ins."""


class FormulaTracer:
    """Traces one filter or score of the object API. `has_threads` returns whether a plugin has started a thread."""

    def __init__(self, hook: HookFunction, has_threads: Callable[[], bool]) -> None:
        function: Any = hook.function
        owner = (function.__self__,) if hasattr(function, "__self__") else ()
        self._calls: PlainCalls = function.find_calls(*owner)
        self._plugin, self._has_threads = hook.plugin, has_threads
        self._version = 0
        self._values: Sequence[object] = ()

    def _prove(self) -> tuple[str, Sequence[object]]:
        doubt, values = prove_purity(self._calls.function, is_plain=True)
        if not doubt and self._has_threads():
            return "a plugin has started a thread, which might change what it reads", ()
        return doubt, values

    def read_version(self) -> tuple[int, int]:
        """Return a version of the outside values that the function reads, such as globals, and their number.

        The version increases whenever one of these values has changed.
        """
        _, values = self._prove()
        if len(values) != len(self._values) or not all(map(operator.is_, values, self._values)):
            self._version += 1
            self._values = values
        return self._version, len(values)

    def trace(self, group: Group, view: ClusterView, options: Mapping[str, Any], is_filter: bool) -> bytes:
        """Trace the function for a task of the group, and return the `Formula` as MessagePack."""
        doubt, values = self._prove()
        if doubt:
            return _encode(Formula(doubt=doubt), len(view.nodes))
        assert isinstance(view, HostView)
        arguments = self._calls.prepare(view, group, options=PluginOptions(options, self._plugin))
        functions = [value for value in values if type(value) is FunctionType]
        trace = _Trace(self._calls, arguments, functions, is_filter=is_filter)
        places = np.arange(len(view.nodes))
        try:
            variants = trace.find_variants(NodeCases(self._calls.reader, group, places, np.zeros_like(places)))
            formula = Formula(variants=variants, reason=self._calls.read_reason())
        except _NoFormula as error:
            formula = Formula(doubt=str(error), is_late=trace.is_late)
        return _encode(replace(formula, facts=tuple(sorted(trace.facts)), runs=trace.runs), len(places))


def _encode(formula: Formula, nodes: int) -> bytes:
    """Encode the formula, or only a doubt if the manager would reject it: a large function is not an error."""
    try:
        data = msgspec.msgpack.encode(formula)
        decode_formula(data, nodes)
    except (InvalidResult, UnicodeError) as error:
        return msgspec.msgpack.encode(Formula(doubt=str(error), runs=formula.runs))
    return data


class _Trace:
    """One trace of a function over all its execution paths and node classes.

    `arguments` are those of a real call, without the node. `functions` are all Python functions that the call may run.
    """

    def __init__(
        self, calls: PlainCalls, arguments: Mapping[str, Any], functions: Sequence[FunctionType], *, is_filter: bool
    ) -> None:
        self._calls, self._arguments, self._is_filter = calls, arguments, is_filter
        self._scopes = [function.__globals__ for function in functions]
        self._codes = {code for function in functions for code in _list_codes(function.__code__)}
        self.facts: set[Fact] = set()
        self.runs = 0
        self.is_late = False
        self._deadline = time.monotonic() + MAX_TRACE_SECONDS

    def find_variants(self, cases: NodeCases) -> tuple[Variant, ...]:
        """Trace the function for each class of nodes, and return the formula's variants. Raises `_NoFormula`."""
        try:
            with substituting(self._scopes):
                shared = cases.call(self._trace_class, lambda _: False)
        except _NewAttempt:
            return self.find_variants(cases)
        if shared is None:
            raise _NoFormula("it reads too many labels, or one whose key is no string")
        variants = _to_variants(shared)
        if not any(isinstance(end, Result) for end in list_ends(variants)):
            raise _NoFormula(find_first_doubt(variants) or "it fails for every node")
        return variants

    def _trace_class(self, probe: object) -> tuple[Block, list[float]]:
        """Trace all execution paths for the class of nodes that `probe` represents. Return (tree, constants)."""
        constants: dict[float, int] = {}
        last_run = self.runs + MAX_RUNS

        def explore(planned: list[bool]) -> Block:
            """Return the subtree that follows when the first comparisons have the outcomes `planned`."""
            if self.runs == last_run:
                raise _NoFormula(f"its comparisons have more than {MAX_RUNS} combinations of outcomes")
            run = TraceRun(planned, constants, lambda: self._locate(walk_stack(sys._getframe())))
            end = self._run(run, probe)
            tree = Block(tuple(run.blocks[-1]), end)
            comparisons, outcomes = list(run.outcomes), list(run.outcomes.values())
            for at in reversed(range(len(planned), len(outcomes))):
                if_false = explore([*outcomes[:at], False])
                tree = Block(tuple(run.blocks[at]), Fork(*comparisons[at], tree, if_false))
            return tree

        return explore([]), list(constants)

    def _run(self, run: TraceRun, probe: object) -> _End:
        """Run the function once with symbolic arguments, and return the leaf: a result, a failure or a doubt."""
        self.runs += 1
        task = TracedTask(run, self._arguments["task"], self.facts)
        traced = {"task": task, "node": TracedNode(run, probe, self.facts), "cluster": Opaque(run, "the cluster")}

        def on_error(error: BaseException, place: str) -> None:
            if isinstance(error, Exception) and not isinstance(error, _OWN_ERRORS):
                run.doubt = run.doubt or Doubt(f"{place} cannot be traced ({type(error).__name__})")
                self.facts |= task.withheld

        names: set[tuple[NameKind, str]] = set()
        token = USED_NAMES.set(names)
        end: Result | Failure = Failure()
        try:
            with self._watching(on_error):
                end = self._to_result(run, self._calls.call({**self._arguments, **traced}))
        except (RunEnded, Exception) as error:
            on_error(error, "it")
        finally:
            USED_NAMES.reset(token)
        if self.is_late:
            raise _NoFormula(f"its trace takes longer than {MAX_TRACE_SECONDS} s")
        if task.withheld & self.facts:
            raise _NewAttempt
        return run.doubt or replace(end, names=tuple(sorted(names)))

    def _to_result(self, run: TraceRun, result: Any) -> Result | Failure:
        if self._is_filter:
            if result is None:
                return Result((run.to_symbol(True).number,)) if self._calls.allows_by_none else Failure()
            if type(result) is not bool:
                run.end("returns something else than True or False")
            return Result((run.to_symbol(result).number,))
        if (
            type(result) is tuple
            and result
            and not is_node_local(type(getattr(self._calls.function, "__self__", None)))
        ):
            return Result(tuple(run.to_symbol(entry).number for entry in result), is_tuple=True)
        return Result((run.to_symbol(0 if result is None else result).number,))

    @contextmanager
    def _watching(self, on_error: Callable[[BaseException, str], None]) -> Iterator[None]:
        """Pass each exception, even a caught one, to `on_error`, and abort the traced function at the deadline."""

        def watch(frame: FrameType, event: str, details: Any) -> Any:
            if frame.f_code not in self._codes:
                return None
            if time.monotonic() >= self._deadline:
                self.is_late = True
                raise RunEnded
            if event == "exception":
                on_error(details[1], self._locate([(frame, frame.f_lineno)]))
            return watch

        before = sys.gettrace()
        sys.settrace(watch)
        try:
            yield
        finally:
            sys.settrace(before)

    def _locate(self, frames: Iterable[tuple[FrameType, int]]) -> str:
        """Return "line N of FILE" for the first frame in the plugin author's code; "it" if there is none."""
        for frame, line in frames:
            if frame.f_code in self._codes:
                return f"line {line} of {frame.f_code.co_filename.rpartition(os.sep)[2]}"
        return "it"


def _list_codes(code: CodeType) -> Iterator[CodeType]:
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _list_codes(constant)


def _to_variants(shared: SharedResults) -> tuple[Variant, ...]:
    """Merge the (tree, constants) of all node classes into variants, one for each distinct tree."""
    classes_by_tree: dict[Block, list[int]] = {}
    for number, (tree, _) in enumerate(shared.results):
        classes_by_tree.setdefault(tree, []).append(number)
    variants = []
    for tree, classes in classes_by_tree.items():
        rows = np.full(len(shared.results), -1)
        rows[classes] = range(len(classes))
        rows = rows[shared.classes]
        # A run that hit the length limit may leave an extra constant at the end, which no step uses.
        columns = zip(*(shared.results[number][1] for number in classes), strict=False)
        constants = [each[0] if len(set(each)) == 1 else np.array(each)[rows].tobytes() for each in columns]
        nodes = (rows >= 0).tobytes() if len(classes_by_tree) > 1 else None
        variants.append(Variant(tree, tuple(constants), nodes))
    return tuple(variants)
