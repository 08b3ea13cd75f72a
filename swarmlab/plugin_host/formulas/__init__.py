"""Evaluates a pure filter or score without calling the plugin process. `FormulaCache.evaluate` is the entry point.

**The problem.** Distinct tasks cannot share a cached result, so each needs a round trip to the plugin process, and a
call for each node.

**The idea.** The plugin process runs the function with symbolic values for amounts and counts (`tracing`). The
recorded operations are the function's `formula`. The manager caches the formula (`cache`), and evaluates it for all
nodes at once (`evaluation`).

A *fact* is a concrete value that the function read, such as a label; the formula is valid only while its facts are
unchanged. A *doubt* is a reason why a formula cannot replace a call.

Duty: gives exactly the result and the notes of a call, or nothing. After any doubt or error, the function is called.
Never: sends code to the manager, or trusts a formula that it has not validated.
"""

from swarmlab.plugin_host.formulas.cache import FormulaCache
from swarmlab.plugin_host.formulas.tracing import FormulaTracer

__all__ = ["FormulaCache", "FormulaTracer"]
