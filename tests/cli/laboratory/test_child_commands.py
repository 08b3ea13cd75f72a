"""How `plugin test` and `bench roadef` start their child processes."""

import sys
from pathlib import Path

import pytest
from support.command_line import run_command

from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.main import main


@pytest.fixture(autouse=True)
def _in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("is_terminal", [True, False])
@pytest.mark.parametrize(("status", "code"), [(0, Exit.OK), (5, Exit.ERROR)])
def test_plugin_test_has_the_output_and_the_result_of_pytest(is_terminal, status, code, capfd, monkeypatch):
    Path("pytest.py").write_text(f"print('the report')\nraise SystemExit({status})\n")  # It starts sooner.
    monkeypatch.setattr(sys.stdout, "isatty", lambda: is_terminal)
    assert main(["plugin", "test", "."]) == code
    assert capfd.readouterr().out == "the report\n"


@pytest.mark.parametrize(("flags", "wanted"), [([], 1), (["--jobs", "3"], 3)])
def test_the_challenge_has_one_process_unless_more_are_wanted(flags, wanted, monkeypatch):
    seen = []

    def reassign_all(_, processes, *__):
        seen.append(processes)
        return []

    monkeypatch.setattr("swarmlab.studies.reproduce.roadef_runs.reassign_all", reassign_all)
    Path("model_a.txt").write_text("1 0 1  2  0 0 9 9 0 1  0 0 9 9 1 0  1 1 0  1 0 5 1  0  1 1 1\n")
    Path("assignment_a.txt").write_text("0\n")
    result = run_command(["bench", "roadef", "--all", "--data", ".", *flags])
    assert seen == [wanted], result.err
