"""The end of a simulation: `sim run --placement` and `--explain`, and `sim place` with plugins."""

import json
from pathlib import Path

import pytest
from support.command_line import run_command

from swarmlab.cli.exit_codes import Exit

BEST_MOVE = str(Path(__file__).parents[3] / "examples/plugins/best_move.py")
PLUGIN = '''from swarmlab.plugin import hookimpl
@hookimpl
def swarmlab_score(node):
    return int(node.name[1:])
@hookimpl
def swarmlab_filter(node):
    """is too high"""
    return int(node.name[1:]) <= 6
'''
SOURCES = (["--scenario", "own.yml"], ["--workload", "own.yml"], ["--workload", "trace"])


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("high.py").write_text(PLUGIN)
    Path("own.yml").write_text(
        "description: x\nnodes: [{name: w, count: 11}]\nservices: {web: {replicas: 2}}\nuntil: 5s"
    )
    Path("trace").mkdir()
    Path("trace/machines.csv").write_text("name,cpus,memory\n" + "".join(f"w{n},4,8GiB\n" for n in range(1, 12)))
    Path("trace/tasks.csv").write_text("arrival,count,service,cpus\n0,2,web,1\n")


def sim_run(*words):
    return run_command(["sim", "run", "--debug", "--plugin", "./high.py", *words])


@pytest.mark.parametrize("source", SOURCES)
def test_a_decision_has_the_score_or_refusal_of_each_node(source):
    document = json.loads(sim_run(*source, "--explain", "web", "--placement", "-o", "json").out)
    assert document["tasks"] == {"web": {"w6": 2}}
    [explanation] = document["explanations"].values()
    scores = {node["hostname"]: node["scores"]["high"] for node in explanation["nodes"] if "scores" in node}
    assert scores == {f"w{number}": number for number in range(1, 7)}
    assert sum("is too high" in str(node.get("refusals")) for node in explanation["nodes"]) == 5


def test_the_text_has_both_and_the_run_stays_the_same():
    out = sim_run(*SOURCES[2], "--explain", "web.2", "--placement").out
    assert "\nweb:           w6=2\n" in out
    assert "\nweb.2 " in out
    assert "high 1.000" in out
    assert next(line for line in out.splitlines() if line.startswith("log: ")) in sim_run(*SOURCES[2]).out


def test_an_unknown_service_has_a_suggestion():
    done = sim_run(*SOURCES[2], "--explain", "weeb")
    assert (done.code, "did you mean" in done.err) == (Exit.NOT_FOUND, True)


@pytest.mark.parametrize("source", ["own.yml", "trace"])
def test_place_takes_plugins(source):
    done = run_command(["sim", "place", source, "--plugin", "./high.py", "--service", "web", "-o", "json"])
    assert json.loads(done.out) == [{"node": "w6", "tasks": {"spread": 2}}]


def test_place_counts_a_moved_task_once():
    Path("own.yml").write_text(
        "description: x\nnodes: [{name: a}]\nservices: {web: {replicas: 4}}\n"
        "events: [{at: 9s, join: {name: b}}]\nuntil: 1m"
    )
    rows = json.loads(run_command(["sim", "place", "own.yml", "--plugin", BEST_MOVE, "-o", "json"]).out)
    assert [row["tasks"]["spread"] for row in rows] == [2, 2]
