"""`strategy ls` and `strategy show` need no cluster."""

import json
import subprocess
from pathlib import Path

import pytest
from cli_harness import CliHarness
from support.command_line import SWARMLAB
from support.live_cluster import LiveCluster
from support.waiting import wait_until

from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.main import main

SHIPPED = [
    "balanced",
    "binpack",
    "dotproduct",
    "least-allocated",
    "optimal",
    "optimal-moves",
    "random",
    "rebalance",
    "spread",
    "usage-aware",
]


def test_a_choice_that_ends_rebalancing_warns(run_dir: Path) -> None:
    cluster = LiveCluster(run_dir, "--executor", "sim", "--strategy", "rebalance", "--metrics", "off")
    try:
        cluster.start()
        assert cluster.run("strategy", "set", "least-allocated").err == ""
        assert "Warning: tasks are no longer moved: " in cluster.run("strategy", "set", "binpack").err
        assert cluster.run("strategy", "unset").err == ""
        cluster.ok("service", "create", "--name", "web", "--replicas", "20", "--wait", "web:1")
        last = json.loads(cluster.ok("events", "-o", "jsonl").splitlines()[-1])["index"]
        follow = [*SWARMLAB, "events", "-f", "-o", "jsonl", "--socket", str(cluster.socket)]
        with subprocess.Popen(follow, stdout=subprocess.PIPE) as process:
            assert process.stdout is not None
            assert json.loads(process.stdout.readline())["index"] >= last - 9 > 1
            process.terminate()
    finally:
        cluster.stop()


def test_the_files_of_a_cluster(run_dir: Path) -> None:
    """`plugin ls` names the file of a plugin. Without it, shadow strategies cannot run, and `shadow ls` says so."""
    run_dir.mkdir(parents=True, exist_ok=True)
    file = run_dir / "mine.py"
    file.write_text("from swarmlab.plugin import hookimpl\n@hookimpl\ndef swarmlab_filter(nodes):\n    return None\n")
    cluster = LiveCluster(run_dir, "--executor", "sim", "--plugin", str(file), "--metrics", "off")
    try:
        cluster.start()
        origins = {one["name"]: one["origin"] for one in json.loads(cluster.ok("plugin", "ls", "-o", "json"))}
        assert origins["mine"] == str(file)
        file.unlink()
        cluster.ok("shadow", "set", "binpack")
        cluster.ok("service", "create", "--name", "web", "web:1")
        wait_until(lambda: "shadow-ended" in cluster.ok("events"), lambda: cluster.ok("events"))
        assert "mine.py: there is no such file" in cluster.ok("shadow", "ls")
    finally:
        cluster.stop()


def test_what_is_installed(capsys: pytest.CaptureFixture[str]) -> None:
    for words in (["ls", "-q"], ["list", "-o", "name"]):
        assert main(["strategy", *words]) == Exit.OK
        assert set(SHIPPED) <= set(capsys.readouterr().out.split())
    assert main(["strategy", "ls"]) == Exit.OK
    rows = {line.split()[0]: line.split()[1] for line in capsys.readouterr().out.splitlines()}
    assert (rows["NAME"], rows["rebalance"], rows["spread"]) == ("REBALANCES", "yes", "no")
    assert main(["strategy", "ls", "-o", "json"]) == Exit.OK
    listed = {one["name"]: one for one in json.loads(capsys.readouterr().out)}
    assert listed["spread"]["origin"] == "swarmlab_strategies"


def test_one_of_them(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["strategy", "show", "rebalance"]) == Exit.OK
    lines = capsys.readouterr().out.splitlines()
    assert lines[0].startswith("rebalance: ")
    assert "  rebalances: yes" in lines
    assert any(line.startswith("  --set ") for line in lines)
    assert main(["strategy", "show", "rebalance", "-o", "json"]) == Exit.OK
    assert json.loads(capsys.readouterr().out)["rebalances"] is True
    assert main(["strategy", "show", "rebalance", "-o", "name"]) == Exit.OK
    assert capsys.readouterr().out == "rebalance\n"


def test_one_of_a_file(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    file = tmp_path / "mine.py"
    file.write_text(
        "from swarmlab.plugin import Strategy\n\n\nclass Mine(Strategy):\n    name = 'mine'\n\n"
        "    def __init__(self, weight: float = 1.0):\n        self.weight = weight\n\n"
        "    def formula(self):\n        return f'{self.weight} x free(cpu)'\n"
    )
    assert main(["strategy", "show", f"{file}:Mine", "--set", "weight=2"]) == Exit.OK
    lines = capsys.readouterr().out.splitlines()
    assert "  formula:    2.0 x free(cpu)" in lines
    assert "  --set weight=2" in lines


def test_the_formula_with_the_weights_in_use(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["strategy", "show", "least-allocated", "--set", "memory_weight=3", "--plugin", "prefer"]) == Exit.OK
    lines = capsys.readouterr().out.splitlines()
    assert lines[3] == (
        "  formula:    (1 x free(cpu) + 3 x free(memory) + 1 x free(each generic kind asked for)) "
        "/ (sum of these weights), where free(r) = (free - need) / total"
    )
    assert lines[4].startswith("  plugin:     prefer prefer.weight=")
    assert "  --set memory_weight=3" in lines
    for name in SHIPPED:
        assert main(["strategy", "show", name, "-o", "json"]) == Exit.OK
        assert json.loads(capsys.readouterr().out)["formula"], name
    assert main(["strategy", "show", "balanced", "--set", "free_weight=-1"]) == Exit.INVALID
    assert "free_weight is -1, wanted 0 or more" in capsys.readouterr().err


def test_an_unknown_one(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["strategy", "show", "spred"]) == Exit.NOT_FOUND
    assert capsys.readouterr().err == 'Error: strategy not found: "spred"; did you mean "spread"?\n'


def test_a_plugin_that_is_not_there(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    assert main(["strategy", "ls", "--plugin", "nothing"]) == Exit.NOT_FOUND
    assert main(["strategy", "ls", "--plugin", str(tmp_path / "none.py")]) == Exit.INVALID
    assert "there is no such file" in capsys.readouterr().err


def test_another_one_for_a_cluster_that_runs(ground: CliHarness) -> None:
    """The request has the strategy and the caller; the response has the strategies in use."""
    answer = ground.cli("strategy", "set", "binpack", "--set", "a=1", "--pool", "fast")
    assert answer.code == Exit.OK
    assert answer.lines[0].split() == ["FOR", "STRATEGY", "PARAMETERS", "CHOSEN", "BY", "FORMULA"]
    labels = ground.do(lambda: ground.served.plane.view.cluster()).spec.annotations.labels
    assert labels["swarmlab.strategy.pool.fast"] == "binpack a=1"
    assert labels["swarmlab.strategy.by.fast"].partition("@")[0]
    assert ground.cli("strategy", "set", "random", "-o", "name").lines == ["random"]
    assert json.loads(ground.cli("strategy", "show", "-o", "json").out)[0]["parameters"] == {"a": "1"}
    assert ground.cli("strategy", "unset").lines[1].split()[:2] == ["cluster", "spread"]
    assert ground.cli("strategy", "show", "--service", "none").code == Exit.NOT_FOUND
    assert ground.cli("strategy", "show", "spread", "--service", "web").code == Exit.USAGE
    assert ground.cli("strategy", "show", "--set", "a=1").code == Exit.USAGE
