"""Folders for tools that search for strategies."""

import json
import runpy
import shutil
import subprocess
import sys

import pytest
from support.command_line import run_command

from swarmlab.cli.laboratory.evolve.commands import SEED
from swarmlab.testing import assert_conforms

TASK = "--workload poisson:rate=1/s,tasks=24 --cluster 4x3cpu/12GiB --seeds 1 --metric imbalance_cpu"


def test_the_first_program_is_a_valid_strategy():
    assert_conforms(str(SEED), cases=2)


def test_a_folder_with_files_is_left_alone(tmp_path):
    (tmp_path / "notes").touch()
    result = run_command(["evolve", "new", str(tmp_path)])
    assert (result.code, result.err) == (5, f"Error: {tmp_path} exists already, wanted: a new or empty directory\n")


@pytest.mark.long
@pytest.mark.parametrize(
    ("flags", "model"),
    [("", "gpt-5-mini"), ("--model m --api-base http://localhost/v1", "local/m@http://localhost/v1?api_key_env=")],
)
def test_only_other_apis_are_local_ones_for_shinkaevolve(tmp_path, monkeypatch, flags, model):
    """To those it sends `max_tokens`, which OpenAI refuses for its reasoning models."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    assert run_command(["evolve", "new", str(tmp_path / "search"), *TASK.split(), *flags.split()]).code == 0
    assert f'llm_models: ["{model}' in (tmp_path / "search/shinka.yaml").read_text()


@pytest.mark.slow
def test_only_the_owner_reads_the_files_with_a_login(tmp_path):
    folder = tmp_path / "search"
    assert run_command(["evolve", "new", str(folder), *TASK.split(), "--api-base=http://ann:plum@h/v1"]).code == 0
    files = [file for file in folder.iterdir() if file.is_file()]
    private = [file for file in files if file.stat().st_mode & 0o777 == 0o600]
    assert private == [file for file in files if "plum" in file.read_text()] != []


@pytest.mark.long
def test_programs_are_scored_as_each_tool_asks(tmp_path, monkeypatch):
    """The task is the one of `evolve new`, wherever a tool copies or starts the evaluator."""
    folder, workspace = tmp_path / "search", tmp_path / "workspace"
    created = run_command(["evolve", "new", str(folder), *TASK.split()])
    assert created.code == 0, created.err

    # AlphaEvolve's client copies the programs and the evaluator into a folder, and runs it there.
    shutil.copytree(folder / "alphaevolve", workspace)
    shutil.copy(folder / "evaluate.py", workspace / "evaluator.py")
    words = ["evaluator.py", "--output-file", workspace / "scores", "--program-dir", workspace]
    subprocess.run([sys.executable, *words], cwd=workspace, check=True)
    found = json.loads((workspace / "scores").read_text())
    assert found["score"] == 0.5
    assert [insight["label"] for insight in found["insights"]] == ["status", "feedback"]

    # OpenEvolve calls one stage after the other, until a score is below its threshold.
    evaluator = runpy.run_path(str(folder / "evaluate.py"))
    assert evaluator["evaluate_stage1"](str(SEED)) == {"valid": 1.0}
    for stage in ("evaluate_stage2", "evaluate_stage3"):
        assert evaluator[stage](str(SEED)) == {"combined_score": 0.5, "imbalance_cpu": 0.5}
    broken = tmp_path / "broken.py"
    broken.write_text("import nothing")
    assert evaluator["evaluate_stage1"](str(broken)) == {"combined_score": 0.0}
