"""Answers the calls of a pure filter or score without its process. `FormulaCache.evaluate` is the entry point.

**The problem.** Distinct tasks share no result, so each needs a round trip, and a call for each node.

**The idea.** The plugin process runs the function with symbols for amounts and counts (`tracing`). What it does with
them is its `formula`, which the manager evaluates for all nodes at once (`evaluation`), for task after task (`cache`).

Duty: gives exactly the result and the notes of a call, or nothing. Any doubt, and any error, needs an ordinary call.
Never: sends code to the manager, or trusts a formula that it has not validated.
"""

from swarmlab.plugin_host.formulas.cache import FormulaCache
from swarmlab.plugin_host.formulas.tracing import FormulaTracer

__all__ = ["FormulaCache", "FormulaTracer"]
