"""The laboratory: runs workloads with strategies, and compares them.

Duty: reads workloads (`traces/`), simulates them (`experiment/`), decides verdicts (`ab/`), and writes `reports/`.
Takes: workloads, scenario files, folders of results, recordings.
Gives: results and verdicts; to notebooks and scripts, the names in `exports.py`.
Never: changes a live cluster.
"""

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from swarmlab.laboratory.exports import (
        ComparisonResult,
        RunResult,
        ScenarioResult,
        compare,
        frames_of,
        load_result,
        load_runs,
        run_scenario,
        run_workload,
    )
else:

    def __getattr__(name: str) -> object:
        """Import the exports at their first use, since a command needs only some of their modules."""
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return getattr(import_module(f"{__name__}.exports"), name)

    def __dir__() -> list[str]:
        return [*globals(), *__all__]


__all__ = [
    "ComparisonResult",
    "RunResult",
    "ScenarioResult",
    "compare",
    "frames_of",
    "load_result",
    "load_runs",
    "run_scenario",
    "run_workload",
]
