"""`plugin new|check|test|ls|trace` need no cluster."""

import json
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from cli_harness import CliHarness

from swarmlab.api import HookFaults, Instant, PluginInfo
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.main import main

LAZY = """
import numpy as np
from swarmlab.plugin import Placement, Plan, Strategy

class Lazy(Strategy):
    name = "lazy"

    def place(self, groups, view):
        return Plan()
"""


@pytest.fixture(autouse=True)
def here(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    monkeypatch.chdir(tmp_path)
    return tmp_path


def _passed(folder: Path) -> str:
    """Run pytest in a folder, in a separate process, and return its last line."""
    words = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider"]
    done = subprocess.run(words, cwd=folder, text=True, capture_output=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.splitlines()[-1]


@pytest.mark.long
def test_the_tests_of_new_files_pass_as_they_are(here: Path) -> None:
    """One of each kind in the same folder."""
    kinds = ("strategy", "filter", "score", "rebalance", "scale-down", "affinity", "cost", "observe", "queue")
    for kind in kinds:
        assert main(["plugin", "new", f"demo-{kind}", f"--{kind}", "--file"]) == Exit.OK
    assert _passed(here).startswith(f"{2 * len(kinds) + 1} passed")


@pytest.mark.parametrize("kind", [pytest.param("strategy", marks=pytest.mark.long), "score"])
def test_the_tests_of_a_new_package_pass_as_they_are(kind: str, here: Path) -> None:
    assert main(["plugin", "new", "demo-two", f"--{kind}", "--package"]) == Exit.OK
    assert _passed(here / "demo-two").startswith("2 passed")


def test_a_new_package_makes_pip_fetch_nothing(here: Path) -> None:
    """On PyPI, "swarmlab" is another project."""
    assert main(["plugin", "new", "fresh", "--package"]) == Exit.OK
    assert tomllib.loads((here / "fresh" / "pyproject.toml").read_text())["project"]["dependencies"] == []


def test_plugin_new_overwrites_no_file(here: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (here / "demo.py").write_text("mine")
    assert main(["plugin", "new", "demo", "--file"]) == Exit.CONFLICT
    assert capsys.readouterr().err == "Error: demo.py exists already\n"
    assert [path.name for path in here.iterdir()] == ["demo.py"]
    assert main(["plugin", "new", "My_Demo"]) == Exit.INVALID
    assert "is not a valid plugin name" in capsys.readouterr().err


def test_what_is_checked_is_reported(here: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Exit code 0 if all checks pass, else 1, also for a file that cannot be loaded."""
    (here / "lazy.py").write_text(LAZY)
    assert main(["plugin", "check", "lazy.py:Lazy", "--cases", "2", "-o", "json"]) == Exit.ERROR
    report = json.loads(capsys.readouterr().out)
    broken = {result["check"]: result["broken"] for result in report["results"] if "broken" in result}
    assert list(broken) == ["all-placed"]
    assert "though node n00 could take it" in broken["all-placed"]
    assert main(["plugin", "check", "lazy.py", "--cases", "2", "--allow", "all-placed"]) == Exit.OK
    assert "allowed  all-placed" in capsys.readouterr().out
    assert main(["plugin", "check", "flapping", "--cases", "2", "-o", "name"]) == Exit.OK
    assert capsys.readouterr().out == ""
    (here / "lazy.py").write_text(LAZY.replace("view)", "vew, x)"))
    assert main(["plugin", "check", "lazy.py:Lazy", "--cases", "2"]) == Exit.ERROR
    assert "BROKEN   loads: " in capsys.readouterr().out


def test_an_unknown_plugin_has_suggestions(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["plugin", "check", "flaping"]) == Exit.NOT_FOUND
    assert "there is no strategy or plugin of that name; did you mean flapping" in capsys.readouterr().err


def test_a_plugin_without_hooks_is_broken(here: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (here / "idle.py").write_text("def swarmlab_filter(nodes): ...\n")
    assert main(["plugin", "check", "idle.py", "--cases", "1"]) == Exit.ERROR
    assert "idle: implements no hook" in capsys.readouterr().out


def test_the_tests_of_a_folder(here: Path, capfd: pytest.CaptureFixture[str]) -> None:
    (here / "test_one.py").write_text("def test_one(): assert 1\n")
    assert main(["plugin", "test"]) == Exit.OK
    (here / "test_one.py").write_text("def test_one(): assert 0\n")
    assert main(["plugin", "test", "test_one.py"]) == Exit.ERROR
    assert "1 failed" in capfd.readouterr().out
    assert main(["plugin", "test", "nowhere"]) == Exit.NOT_FOUND


def test_what_is_installed(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["plugin", "list", "-o", "json"]) == Exit.OK
    rows = {row["name"]: row for row in json.loads(capsys.readouterr().out)}
    assert rows["flapping"]["hooks"] == ["swarmlab_filter"]
    assert rows["rebalance"] | {"hooks": []} == {
        "name": "rebalance", "kind": "strategy", "api": "1.8", "origin": "swarmlab_strategies", "hooks": [],
        "in_use": False,
    }  # fmt: skip
    assert "rebalance" in rows["rebalance"]["hooks"]
    assert main(["plugin", "ls", "-q"]) == Exit.OK
    assert "spread" in capsys.readouterr().out.split()


def test_each_call_is_shown(here: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["plugin", "new", "demo", "--score", "--file"]) == Exit.OK
    capsys.readouterr()
    assert main(["plugin", "trace", "demo.py"]) == Exit.OK
    lines = capsys.readouterr().out.splitlines()
    at = lines.index("swarmlab_score of s0@1")
    assert lines[at + 1] == "  demo: scores [2.0, 4.0, 4.0] weight 1"
    assert "place" in lines
    assert lines[-2:] == ["rebalance", "  spread: moves nothing"]
    assert main(["plugin", "trace", "demo.py", "-o", "json", "--seed", "3"]) == Exit.OK
    assert {call["plugin"] for call in json.loads(capsys.readouterr().out)} == {"demo", "spread"}


def test_the_plugins_of_a_cluster_with_their_faults(ground: CliHarness) -> None:
    """The list shows the plugins of the running cluster."""
    fault = HookFaults(hook="score", state="open", faults=3, error="raised X", at=Instant(5), until=Instant(9))
    ground.served.lab.listed = (
        PluginInfo(name="mine", kind="strategy", api="1.0", origin="mine.py", in_use=True, faults=(fault,)),
        PluginInfo(name="other", kind="plugin", api="1.0", in_use=True),
        PluginInfo(name="idle", kind="plugin", api="1.0"),
    )
    lines = [line.split() for line in ground.cli("plugin", "ls").lines]
    assert lines[1:] == [
        ["mine", "strategy", "yes", "score", "paused", "(3)", "1.0", "mine.py", "raised", "X"],
        ["other", "plugin", "yes", "ok", "1.0"],
        ["idle", "plugin", "1.0"],
    ]
    assert ground.cli("plugin", "ls", "-q").lines == ["mine", "other", "idle"]
    rows = json.loads(ground.cli("plugin", "ls", "-o", "json").out)
    assert rows[0]["faults"][0]["until"] == "1970-01-01T00:00:00.000000009Z"
    assert ground.cli("plugin", "reload", "mine").lines[0] == "mine"
    answer = ground.cli("plugin", "reload", "bad")
    assert (answer.code, answer.err) == (Exit.INVALID, "Error: bad: swarmlab_filter: raised ZeroDivisionError\n")


def test_a_missing_plugin_prevents_the_start(capsys: pytest.CaptureFixture[str]) -> None:
    """The cluster does not start without it; the error has similar names and the places of the search."""
    assert main(["--plain", "--workers", "1", "--executor", "sim", "--plugin", "afinity"]) == Exit.NOT_FOUND
    error = capsys.readouterr().err
    assert "afinity: there is no plugin of that name; did you mean affinity?" in error
    assert "Searched: the entry points 'swarmlab' of the packages in " in error
    assert str(Path(pytest.__file__).parents[1]) in error
