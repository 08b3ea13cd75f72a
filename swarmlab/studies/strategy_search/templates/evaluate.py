"""Scores a strategy file with `swarmlab evaluate`, for programs that search for strategies.

OpenEvolve and SkyDiscover call `evaluate`, GEPA calls `evaluate_text`. ShinkaEvolve and AlphaEvolve's client run this
file, the latter a copy of it. They may run in another Python environment than swarmlab.
"""

import argparse
import json
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

#: The command `swarmlab`.
SWARMLAB = ["@swarmlab@"]
#: The task: flags of `swarmlab evaluate`. Relative paths begin in START.
TASK: list[str] = ["@task@"]
START = "@start@"

#: Modules with the class in which a tool accepts feedback beside the scores.
RESULT_MODULES = ("openevolve.evaluation_result", "skydiscover.evaluation.evaluation_result")


def run_swarmlab(program: Path | str, *flags: str) -> dict[str, Any]:
    """Return the evaluation of a file. If the strategy is not valid, its `combined_score` is 0.

    Raises:
        RuntimeError: There is no evaluation, because the task is not valid or swarmlab was not found.
    """
    command = [*SWARMLAB, "evaluate", str(Path(program).absolute()), *TASK, *flags, "--output", "json"]
    done = subprocess.run(command, cwd=START, capture_output=True, text=True, check=False)
    try:
        found: dict[str, Any] = json.loads(done.stdout)
    except ValueError:
        raise RuntimeError(f"{' '.join(command)}: exit code {done.returncode}\n{done.stderr}") from None
    if found["status"] != "ok":
        found["combined_score"] = 0.0
    return found


def evaluate(program_path: str, *flags: str) -> Any:
    """Return the scores, and the feedback for the next prompt."""
    found = run_swarmlab(program_path, *flags)
    metrics = {"combined_score": found["combined_score"], **found["parts"]}
    if found["combined_score"] is None:  # The first stage only checks that the strategy is valid.
        metrics = {"valid": 1.0}
    artifacts = {"status": found["status"], "feedback": found["feedback"]}
    tool = next((sys.modules[name] for name in RESULT_MODULES if name in sys.modules), None)
    return tool.EvaluationResult(metrics=metrics, artifacts=artifacts) if tool else metrics


def evaluate_stage1(program_path: str) -> Any:
    """Try the strategy on small clusters. OpenEvolve calls the stages if `cascade_evaluation` is true."""
    return evaluate(program_path, "--stage", "1")


def evaluate_stage2(program_path: str) -> Any:
    """Run the workload with a few seeds."""
    return evaluate(program_path, "--stage", "2")


def evaluate_stage3(program_path: str) -> Any:
    """Run the workload with all seeds."""
    return evaluate(program_path)


def evaluate_text(candidate: str) -> tuple[float, dict[str, Any]]:
    """Return the score of a program's text, and what GEPA shows to its model."""
    with tempfile.TemporaryDirectory() as folder:
        program = Path(folder, "program.py")
        program.write_text(candidate, encoding="utf-8")
        found = run_swarmlab(program)
    return found["combined_score"], {"scores": found["parts"], "status": found["status"], "feedback": found["feedback"]}


def main() -> None:
    """Write the evaluation to the files that ShinkaEvolve or AlphaEvolve's client reads."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--program_path", type=Path, help="ShinkaEvolve: the strategy file")
    parser.add_argument("--results_dir", type=Path, help="ShinkaEvolve: directory for metrics.json and correct.json")
    parser.add_argument("--program-dir", type=Path, help="AlphaEvolve: directory with initial_program.py")
    parser.add_argument("--output-file", type=Path, help="AlphaEvolve: file for the score")
    options = parser.parse_args()
    if options.program_path and options.results_dir:
        found = run_swarmlab(options.program_path)
        error = None if found["status"] == "ok" else f"{found['status']}: {found['feedback']}"
        metrics = {
            "combined_score": found["combined_score"],
            "public": found["parts"],
            "text_feedback": found["feedback"],
        }
        write_json(options.results_dir / "metrics.json", metrics)
        write_json(options.results_dir / "correct.json", {"correct": error is None, "error": error})
    elif options.program_dir and options.output_file:
        found = run_swarmlab(options.program_dir / "initial_program.py")
        insights = [{"label": label, "text": found[label]} for label in ("status", "feedback")]
        write_json(options.output_file, {"score": found["combined_score"], "insights": insights})
    else:
        parser.error("wanted: --program_path and --results_dir, or --program-dir and --output-file")


def write_json(path: Path, content: dict[str, Any]) -> None:
    """Write a file, and its folder if there is none."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(json.dumps(content), encoding="utf-8")


if __name__ == "__main__":
    main()
