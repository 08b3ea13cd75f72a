"""The laboratory for notebooks and scripts, under names that stay when modules move.

Duty: exports the functions that run simulations and comparisons, and read their files.
Takes: workloads, scenario files, folders of results, recordings.
Gives: results and frames.
Never: has code of its own.
"""

from swarmlab.edges.disk.recording import frames_of
from swarmlab.laboratory.experiment.results import load as load_result
from swarmlab.laboratory.experiment.runs import RunResult
from swarmlab.laboratory.python_comparison import ComparisonResult, compare
from swarmlab.laboratory.python_run import load_runs, run_workload
from swarmlab.sim import ScenarioResult, run_scenario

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
