"""The names that notebooks and scripts import from `swarmlab.laboratory`. They stay when modules move."""

from swarmlab.edges.recording_file import frames_of
from swarmlab.laboratory.experiment.execution.results import load as load_result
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
