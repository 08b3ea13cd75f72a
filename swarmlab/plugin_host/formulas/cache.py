"""Caches the formulas of one function in the manager, for as long as they are valid and save time."""

from collections.abc import Hashable, Mapping
from typing import Any, Protocol

from swarmlab.plugin.decisions import Refusals, Scores
from swarmlab.plugin.groups import Group
from swarmlab.plugin.views import ClusterView
from swarmlab.plugin_host.formulas.evaluation import evaluate_formula
from swarmlab.plugin_host.formulas.formula import (
    MAX_BYTES,
    MAX_FACTS,
    Fact,
    Formula,
    decode_formula,
    find_first_doubt,
)
from swarmlab.plugin_host.formulas.inputs import InputReader, read_fact
from swarmlab.plugin_host.stepwise_view import StepwiseView

#: Maximum number, and maximum total size in bytes, of the cached formulas of one function.
MAX_FORMULAS, MAX_KEPT_BYTES = 1000, 4 * MAX_BYTES
#: The *credit* limits the time that formulas may waste, measured in ordinary calls of the function. It is capped at
#: `MAX_CREDIT`. While it is exhausted, each ordinary call restores `CALL_CREDIT`.
MAX_CREDIT, CALL_CREDIT = 50, 0.02
#: Credit that each trace costs, and the extra cost of a trace that timed out.
TRACE_COST, LATE_COST = 2, 30
#: Estimated time of a round trip to the plugin process, of one run during a trace, and of checking one outside value
#: for changes. The unit is one call of the function for a single node.
ROUND_TRIP_TIME, RUN_TIME, VALUE_TIME = 200, 40, 0.25


class Tracer(Protocol):
    """A `FormulaTracer`, usually in another process."""

    def read_version(self) -> tuple[object, int]: ...

    def trace(self, group: Group, view: ClusterView, options: Mapping[str, Any], is_filter: bool, /) -> bytes: ...


class FormulaCache:
    """Cache of the formulas of one filter or score, keyed by the concrete values (facts) that they depend on."""

    def __init__(self, tracer: Tracer, *, is_filter: bool) -> None:
        self._tracer, self._is_filter = tracer, is_filter
        #: Why the last trace produced no formula; empty if it produced one.
        self.doubt = ""
        #: Whether the last evaluation has replaced a call.
        self.is_in_use = False
        self._inputs = InputReader()
        self._credit: float = MAX_CREDIT
        #: Whether the last evaluation saved time, not counting the time for tracing.
        self._has_gained = False
        #: Whether a trace has raised an error or killed the plugin process. Formulas are then disabled.
        self._is_faulty = False
        self._formulas: dict[Hashable, Formula] = {}
        self._bytes = 0
        self._facts: tuple[Fact, ...] = ()
        #: Version of the function's outside values, such as globals, when the cached formulas were traced.
        self._version: object = None
        #: `view.options` when the cached formulas were traced.
        self._options: Mapping[str, Any] = {}
        #: The argument `activity` at the time when `_version` was last read.
        self._activity = object()

    def evaluate(self, group: Group, view: StepwiseView, activity: object) -> Refusals | Scores | None:
        """Return the function's result from a formula; None if the function has to be called instead.

        `activity` is a token that changes whenever other code may have run in the function's process.

        Raises:
            InvalidResult: The formula is malformed. From then on, the function has to be called.
        """
        self.is_in_use = False
        if self._is_faulty or not len(view.nodes):
            return None
        # A cached formula is used even without credit, so that an expensive trace can pay off.
        if self._credit <= 0 and not (self._has_gained and self._to_key(group, view) in self._formulas):
            self._credit += CALL_CREDIT
            return None
        cost = self._drop_outdated(view, activity)
        formula = self._formulas.get(self._to_key(group, view))
        if formula is None and self._credit > 0:
            formula = self._trace(group, view)
        result = None
        if formula is not None:
            result = evaluate_formula(formula, group, view, self._inputs, is_filter=self._is_filter)
        gain = (1 if result else -1) - cost
        self._credit = min(self._credit + gain, MAX_CREDIT)
        self._has_gained = gain > 0
        self.is_in_use = result is not None
        return result

    def describe(self, group: Group, view: StepwiseView) -> str:
        """Trace the function for this group, and return a phrase such as "has no formula: REASON"."""
        formula = self._trace(group, view)
        if formula.doubt:
            return f"has no formula: {formula.doubt}"
        doubt = find_first_doubt(formula.variants)
        return (
            f"has a formula, except where {doubt}"
            if doubt
            else "has a formula, so a few calls serve distinct tasks too"
        )

    def _drop_outdated(self, view: StepwiseView, activity: object) -> float:
        """Clear the cache if an option, or an outside value that the function reads, has changed.

        Return the time of this check, measured in ordinary calls.
        """
        version, values = (self._version, 0) if activity == self._activity else self._tracer.read_version()
        self._activity = activity
        if version != self._version or view.options != self._options:
            self._version, self._options = version, dict(view.options)
            self._clear()
        return _to_calls(VALUE_TIME * values, view)

    def _trace(self, group: Group, view: StepwiseView) -> Formula:
        try:
            data = self._tracer.trace(group, view, view.options, self._is_filter)
            formula = decode_formula(data, len(view.nodes))
        except BaseException:
            self._is_faulty = True
            raise
        self.doubt = formula.doubt
        self._credit -= TRACE_COST + _to_calls(RUN_TIME * formula.runs, view)
        if formula.is_late:
            self._credit -= LATE_COST
            return formula
        facts = tuple(sorted({*self._facts, *formula.facts}))
        if facts != self._facts or len(self._formulas) >= MAX_FORMULAS or self._bytes > MAX_KEPT_BYTES:
            self._facts = facts if len(facts) <= MAX_FACTS else formula.facts
            self._clear()
        self._formulas[self._to_key(group, view)] = formula
        self._bytes += len(data)
        return formula

    def _clear(self) -> None:
        self._formulas, self._bytes, self._inputs = {}, 0, InputReader()

    def _to_key(self, group: Group, view: StepwiseView) -> Hashable:
        return len(view.nodes), *[read_fact(fact, group, view) for fact in self._facts]


def _to_calls(time: float, view: StepwiseView) -> float:
    """Convert a time in single-node calls to ordinary calls, each of which is a round trip plus all nodes."""
    return time / (ROUND_TRIP_TIME + len(view.nodes))
