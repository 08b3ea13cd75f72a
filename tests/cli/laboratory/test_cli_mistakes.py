"""Mistakes in commands and strategies are named, and can be debugged."""

import subprocess

import pytest
from support.command_line import SWARMLAB, run_command

from swarmlab.api import PluginError
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.main import build_call
from swarmlab.plugin_host.discovery.file_import import import_file
from swarmlab.plugin_host.host import Host
from swarmlab.testing import assert_conforms

SMALL = ["--workload", "poisson:tasks=1", "--cluster", "2x4cpu/8GiB"]
SCENARIO = ["--scenario", "examples/scenarios/rejoin.yml"]


@pytest.fixture
def mine(tmp_path):
    """Return a function that writes a strategy whose method has one statement, in line 6."""

    def write(statement, method="score"):
        head = "import numpy as np\nfrom swarmlab.plugin import Strategy\nclass Mine(Strategy):\n    name = 'mine'\n"
        (tmp_path / "mine.py").write_text(f"{head}    def {method}(self, group, nodes, view):\n        {statement}\n")
        return str(tmp_path / "mine.py")

    return write


@pytest.mark.parametrize(
    "line",
    [
        "ab --cluster a --cluster b",
        "sim run --seed 1 --seed=2",
        "sim run -o json --format yaml",
        "sim run --output a --output b",
    ],
)
def test_an_experiment_refuses_a_second_value(line):
    result = run_command(line.split())
    assert result.code == Exit.USAGE
    assert "is given twice with different values, wanted: once" in result.err


def test_other_commands_warn_of_a_second_value_and_none_minds_an_equal_one(capsys):
    assert build_call(["sim", "run", "--seed", "1", "--seed", "1"]).options.seed == 1
    assert capsys.readouterr().err == ""
    assert build_call(["service", "ls", "-o", "json", "-o", "yaml"]).options.output == "yaml"
    assert capsys.readouterr().err == "Warning: --output is given twice with different values; the last one counts\n"


@pytest.mark.parametrize(("method", "remedy"), [("scores", "rename scores to score"), ("weigh", "wanted: def score(")])
@pytest.mark.parametrize(
    "words",
    [
        ["sim", "run", *SMALL, "--strategy"],
        ["sim", "run", *SCENARIO, "--strategy"],
        ["ab", *SMALL, "--jobs=1", "--candidate"],
    ],
)
def test_a_strategy_that_decides_nothing_is_refused(words, method, remedy, mine, monkeypatch, pytestconfig):
    monkeypatch.chdir(pytestconfig.rootpath)
    result = run_command([*words, mine("pass", method)])
    assert result.code != Exit.OK
    assert "has neither score nor place" in result.out + result.err
    assert remedy in result.out + result.err


def test_a_plugin_may_score_for_a_strategy(mine):
    assert run_command(["sim", "run", *SMALL, "--strategy", mine("pass", "weigh"), "--plugin", "cost"]).code == Exit.OK


def test_an_error_in_a_library_names_the_line_of_the_strategy(mine):
    words = ["sim", "run", *SMALL, "--strategy", mine("np.stack([])")]
    plain, debugged = run_command(words), run_command([*words, "--debug"])
    assert "(mine.py, line 6, then shape_base.py, line " in plain.err
    assert ['shape_base.py", line' in one.err for one in (plain, debugged)] == [False, True]
    assert 'mine.py", line 6, in score' in debugged.err
    assert debugged.err.endswith(plain.err.partition("For all frames")[0])
    assert debugged.code == plain.code != Exit.OK
    assert "--debug cannot be combined" in run_command([*words, "--debug", "--run-timeout", "1s"]).err


def test_a_breakpoint_opens_the_debugger_or_says_how_to(mine, monkeypatch):
    monkeypatch.delenv("PYTHONBREAKPOINT", raising=False)
    words = ["sim", "run", *SMALL, "--strategy", mine("breakpoint(); return None")]
    assert "`swarmlab sim run --debug` has a debugger (mine.py, line 6)" in run_command(words).err
    keys = "p 6541 + len(nodes)\nimport sys; sys.breakpointhook = int\nc\n"
    done = subprocess.run([*SWARMLAB, *words, "--debug"], input=keys, capture_output=True, text=True, check=True)
    assert "(Pdb) 6543" in done.stdout


def test_a_class_is_taken_in_place_of_a_name(mine):
    own = import_file(mine("return None")).Mine
    assert_conforms(own, cases=1)
    assert_conforms(type(Host.load("binpack").strategy), cases=1, checks=["all-placed"])
    assert type(Host.load(own).strategy) is type(Host.load().clone(own).strategy) is own

    class NestedStrategy(own):
        pass

    with pytest.raises(PluginError, match="wanted: a class at the top level of a file"):
        assert_conforms(NestedStrategy)
    with pytest.raises(PluginError, match="is no strategy"):
        assert_conforms(own())
