"""`ab` with real runs: reports, exit codes, own strategies, other commits, and errors."""

import json
import re
import subprocess
from pathlib import Path
from typing import Any
from xml.etree.ElementTree import parse

import pytest

from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.main import main

WORKLOAD = ["--cluster", "4x4cpu/8GiB", "--workload", "poisson:rate=1/s,tasks=12,lifetime=exponential:20s,cpu=1"]
SCENARIOS = Path(__file__).resolve().parents[3] / "examples/scenarios"
MINE = """
from swarmlab.plugin import Scores, Strategy

class Mine(Strategy):
    name = "mine"

    def score(self, group, nodes, view):
        if {raises}:
            raise KeyError("rack")
        return Scores(nodes.tasks / max(nodes.tasks.max(), 1))
"""
DICE = """
import random
from swarmlab.plugin import hookimpl

dice = random.Random({seed})

@hookimpl
def swarmlab_schedule(turn):
    for job in sorted(turn.waiting, key=lambda job: dice.random()):
        turn.start(job)
"""


def _report(path: Path) -> dict[str, Any]:
    """Return the JSON report without fields that depend on the machine or the command line."""
    report: dict[str, Any] = json.loads(path.read_text())
    report.pop("command")
    for comparison in report["comparisons"]:
        comparison["effects"] = [effect for effect in comparison["effects"] if effect.get("better")]
    return report


def test_a_strategy_that_packs_is_worse_by_balance(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """One process and two give the same result; every report is written."""
    strategy = tmp_path / "mine.py"
    strategy.write_text(MINE.format(raises="False"))
    files = {name: tmp_path / f"report.{name}" for name in ("json", "markdown", "junit", "html")}
    words = ["ab", *WORKLOAD, "--candidate", f"{strategy}:Mine", "--seeds", "4", "--metric", "imbalance_tasks"]
    flags = [word for name, path in files.items() for word in (f"--{name}", str(path))]
    assert main([*words, "--jobs", "1", *flags]) == Exit.ERROR
    lines = capsys.readouterr().out.splitlines()
    assert re.fullmatch(
        r"mine is worse than spread: task imbalance is [\d.]+ % "
        r"instead of [\d.]+ %\.",
        lines[0],
    )
    assert lines[-2].startswith("* The first difference")
    assert "verdict: worse (worse: imbalance_tasks)" in lines
    assert "<!doctype html>" in files["html"].read_text()
    assert "imbalance\\_tasks" in files["markdown"].read_text()
    assert parse(files["junit"]).getroot().find(".//failure") is not None
    one = _report(files["json"])
    assert main([*words, "--jobs", "2", "-o", "name", "--report-only", "--json", str(files["json"])]) == Exit.OK
    assert capsys.readouterr().out == "Mine: worse\n"
    assert _report(files["json"]) == one


@pytest.mark.long
def test_moves_that_balance_the_cluster_are_worth_their_price(capsys: pytest.CaptureFixture[str]) -> None:
    """A node returns empty. The strategy that moves tasks to it is better, and the one that does not is worse."""
    words = ["ab", "--workload", str(SCENARIOS / "rejoin.yml"), "--seeds", "6", "--jobs", "1", "-q"]
    assert main([*words, "--candidate", "rebalance"]) == Exit.OK
    out = capsys.readouterr().out
    assert out.startswith("rebalance is better than spread: CPU imbalance is ")
    assert ", at the cost of 2 moves instead of 0." in out
    assert main([*words, "--baseline", "rebalance", "--candidate", "spread", "-o", "wide"]) == Exit.ERROR
    assert "the intervals are about the randomness within it alone" in capsys.readouterr().out


def _days(folder: Path) -> Path:
    """Return a trace of six minutes, in each of which two tasks more arrive than in the one before."""
    rows = [f"{60 * minute + 2 * task},20,1,1GiB" for minute in range(6) for task in range(2 * minute + 2)]
    (folder / "days.csv").write_text("\n".join(["arrival,lifetime,cpus,memory", *rows, "359,1,1,1GiB\n"]))
    return folder / "days.csv"


PACKING = ["ab", "--cluster", "6x4cpu/8GiB", "--candidate", "binpack", "--metric", "packing", "--jobs", "1", "-q"]


@pytest.mark.parametrize(
    "more",
    [
        "",
        pytest.param(" | jitter:1s", marks=pytest.mark.long),
        pytest.param(" + poisson:rate=1/s,tasks=3", marks=pytest.mark.long),
    ],
)
def test_recorded_tasks_give_no_interval(tmp_path: Path, capsys: pytest.CaptureFixture[str], more: str) -> None:
    """Seeds do not show how a result varies from day to day. The verdict about these tasks stays."""
    words = ["--workload", f"{_days(tmp_path)}{more}", "--seeds", "6", "--gate", "packing >= +1%"]
    files = [word for name in ("json", "markdown", "junit") for word in (f"--{name}", str(tmp_path / name))]
    assert main([*PACKING, *words, *files]) == Exit.OK
    out = capsys.readouterr().out
    assert re.search(r"^packing .*% \(\?\) +passed$", out, re.MULTILINE)
    assert "all seeds drew on the same recording" in out
    assert "intervals of all judged metrics are" not in out
    assert not re.search(r"\d\.\.", out + (tmp_path / "markdown").read_text() + (tmp_path / "junit").read_text())
    assert _report(tmp_path / "json")["plan"]["same_tasks"]


def test_one_trace_gives_no_verdict_on_luck(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Each queue repeats its own luck at all seeds, so their difference does not vary."""
    words = ["ab", "--workload", f"{_days(tmp_path)} | jobs", "--cluster", "1x2cpu/8GiB", "--seeds", "2", "--jobs", "1"]
    for arm in ("baseline", "candidate"):
        (tmp_path / f"{arm}.py").write_text(DICE.format(seed=len(arm)))
        words += [f"--{arm}-queue", str(tmp_path / f"{arm}.py")]
    assert main([*words, "--metric", "wait_max"]) == Exit.INCONCLUSIVE
    out = capsys.readouterr().out
    assert "candidate is randomized (random in candidate.py)" in out.splitlines()[0]
    assert not re.search(r"(better|worse)$", out, re.MULTILINE)


def test_moves_are_shown_under_any_metric(capsys: pytest.CaptureFixture[str]) -> None:
    words = ["ab", "--candidate", "rebalance", "--seeds", "1", "--jobs", "1", "--gate", "restarts <= +1"]
    main([*words, "--workload", str(SCENARIOS / "rejoin.yml")])
    assert re.search(r"at the cost of 2 moves instead of 0.*\nmove count +0 +2 ", capsys.readouterr().out, re.DOTALL)
    main([*words, *WORKLOAD])
    report = " ".join(capsys.readouterr().out.split())
    assert "the moves of rebalance were not tested, because this workload has no services" in report
    assert "allow=one-replica" not in report, "no setting helps"


def test_windows_of_a_trace_give_an_interval(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """It is as wide as the windows differ, whatever the first seed is."""
    words = [*PACKING, "--workload", str(_days(tmp_path)), "--report-only", "--json", str(tmp_path / "report")]
    assert main([*words, "--windows", "6", "--first-seed", "40", "-owide"]) == Exit.OK
    assert "Each seed ran another 1m of the workload" in capsys.readouterr().out
    [comparison] = _report(tmp_path / "report")["comparisons"]
    [packing] = [effect for effect in comparison["effects"] if effect["metric"] == "packing"]
    assert comparison["seeds"] == 6
    assert packing["change_high"] - packing["change_low"] > 0.1
    assert main([*words, "--windows", "60"]) == Exit.INVALID
    assert "of 60 windows of 6 s, wanted: in each" in capsys.readouterr().err


def test_a_candidate_that_raises_at_one_seed(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The error names the seed, the results of the others stay, and the exit code shows an invalid strategy."""
    strategy = tmp_path / "mine.py"
    # The tasks arrive at other times for each seed.
    strategy.write_text(MINE.format(raises="view.now // 1000 % 30 == 11"))
    words = ["ab", *WORKLOAD, "--candidate", f"{strategy}:Mine", "--seeds", "5", "--jobs", "1", "-o", "json"]
    assert main(words) == Exit.INVALID
    out, err = capsys.readouterr()
    report = json.loads(out)
    failed = [failure["seed"] for failure in report["failures"]]
    assert 1 <= len(failed) < 5
    assert report["comparisons"][0]["seeds"] == 5 - len(failed)
    assert f"Failed: mine at seed {failed[0]} and {len(failed) - 1} more: " in err
    assert "KeyError: 'rack'" in err


@pytest.mark.parametrize("settings", ["", "[tool.mypy]\nstrict = true\n"])
def test_a_file_as_it_was_at_a_commit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], settings: str
) -> None:
    """The baseline is the committed strategy, the candidate that of the working directory."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    for name in ("GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE"):
        monkeypatch.delenv(name, raising=False)

    def git(*words: str) -> None:
        subprocess.run(["git", "-c", "user.name=a", "-c", "user.email=a@b", *words], check=True, capture_output=True)

    strategy = tmp_path / "mine.py"
    strategy.write_text(MINE.format(raises="False"))
    git("init", "-q")
    if settings:
        (tmp_path / "pyproject.toml").write_text(settings)
    git("add", ".")
    git("commit", "-qm", "one")
    strategy.write_text(MINE.format(raises="False").replace("nodes.tasks /", "1 - nodes.tasks /"))
    words = ["ab", *WORKLOAD, "--baseline", "./mine.py:Mine", "--seeds", "4", "--jobs", "1", "--metric"]
    assert main([*words, "imbalance_tasks", "--baseline-ref", "HEAD"]) == Exit.OK
    assert "verdict: better (better: imbalance_tasks)" in capsys.readouterr().out
    assert not list((tmp_path / "cache").rglob("venv-*")), "nothing is installed"
    assert main([*words, "imbalance_tasks", "--baseline-ref", "nowhere"]) == Exit.NOT_FOUND
    assert "wanted: a commit, tag or branch 'nowhere'" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        ([], Exit.USAGE, "nothing to compare; add --candidate NAME or FILE:CLASS"),
        (["--candidate", "bimpack"], Exit.NOT_FOUND, "did you mean binpack"),
        (["--candidate", "rebalance", "--cluster", "3x1cpu/1GiB"], Exit.USAGE, "--cluster needs --workload"),
        (
            ["--candidate", "binpack", "--gate", "moves < 3"],
            Exit.INVALID,
            "threshold 'moves < 3', wanted: METRIC <= +5%",
        ),
        (["--candidate", "binpack", "--metric", "tasks"], Exit.INVALID, "wanted: tasks:lower or tasks:higher"),
        (["--candidate", "binpack", "--metric", "mooves"], Exit.INVALID, "no metric 'mooves'; did you mean moves?"),
        (["--candidate", "binpack", "--metric", "decision_p50"], Exit.INVALID, "'swarmlab bench scheduler "),
        (["--candidate", "binpack", "--gate", "run_seconds <= 3"], Exit.INVALID, "'swarmlab bench scheduler "),
        (["--candidate", "binpack", "--html", "/no/such/x.html"], Exit.STATE, "--html: /no/such/x.html: its directory"),
        (["--candidate", "binpack", "--workload", "none.csv", "--jobs", "1"], Exit.INVALID, "none.csv: no such file"),
        (["--candidate", "binpack", "--floor", "x"], Exit.USAGE, "--floor: 'x', wanted: a percentage from 0 to 100"),
        (["--candidate", "binpack", "--windows", "6"], Exit.USAGE, "--windows needs a --workload with recorded tasks"),
        (["--candidate", "binpack", "--windows", "6", "--seeds", "6"], Exit.USAGE, "cannot be combined"),
        (["--sweep", "weight"], Exit.USAGE, "--sweep: 'weight', wanted: KEY=VALUE,VALUE"),
        (
            ["--candidate", "binpack", *WORKLOAD, "--gate", "moovs <= 3", "--jobs", "1"],
            Exit.INVALID,
            "no run has a metric 'moovs'; did you mean moves?",
        ),
    ],
)
def test_how_it_is_refused(words: list[str], code: Exit, message: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["ab", *words]) == code
    assert message in capsys.readouterr().err
