"""`swarmlab.laboratory.compare` gives the numbers of `ab`, also for code without a file."""

import json
from pathlib import Path

import pytest
from support.command_line import run_command

from swarmlab import api
from swarmlab.laboratory import compare, run_workload
from swarmlab.plugin import Scores, hookimpl

SETTING = "poisson:rate=1/s,tasks=9,cpu=1", "3x8cpu/32GiB"
JOBS = "job,arrival,lifetime,requested,cpus\n1,0,1000,1000,3\n2,100,100,100,4\n3,200,300,300,1\n"
CELL = """
from swarmlab.plugin import hookimpl

class Mine:
    calls = 0

    @hookimpl
    def swarmlab_score(self, node):
        self.calls += 1
        return len(node.tasks) if self.calls < 15 else 0

    @hookimpl
    def swarmlab_measure(self, cluster):
        return {"most": (max(len(node.tasks) for node in cluster.nodes), "lower")}
"""


@pytest.fixture(autouse=True)
def _in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def run_cell(text):
    names = {"__name__": "cell"}
    exec(text, names)
    return names


@pytest.mark.long
def test_a_plugin_with_state_and_a_measure_gets_the_numbers_of_the_command():
    Path("mine.py").write_text(CELL)
    words = ["ab", "-q", "--jobs=1", "--seeds=3", "--workload", SETTING[0], "--cluster", SETTING[1], "-o", "json"]
    report = json.loads(run_command([*words, "--candidate-plugin=./mine.py:Mine"]).out)
    [comparison] = report["comparisons"]
    mine = run_cell(CELL)["Mine"]
    for plugin in mine, mine(), "./mine.py:Mine":
        result = compare(*SETTING, candidate_plugins=plugin, seeds=3)
        assert result.verdict == report["verdict"]
        assert repr(result).startswith(f"{comparison['summary']}\n{comparison['aim_summary'][:20]}")
        for own, run in zip(result.runs, report["runs"], strict=True):
            assert 0 < own.pop("decision_ms_p50") <= own.pop("decision_ms_p99")
            assert own.pop("title") == run["arm"].replace("(2)", "+ Mine")
            assert own == {"workload": SETTING[0], "arm": run["arm"], "seed": run["seed"], **run["metrics"]}
        [row] = [row for row in result.rows if row["metric"] == "most"]
        [effect] = [one for one in comparison["effects"] if one["metric"] == "most"]
        assert effect.items() <= row.items()
        assert row["candidate"] > row["baseline"]


def test_functions_are_arms_of_their_own_and_hide_no_shipped_strategy():
    def spread(group, nodes, view):
        return Scores(1 - nodes.cpu_free / nodes.cpu_total)

    def emptiest(group, nodes, view):
        return Scores(nodes.cpu_free / nodes.cpu_total)

    result = compare(*SETTING, candidate=[spread, emptiest], seeds=1, metrics="packing")
    assert [run["arm"] for run in result.runs] == ["spread", "spread-2", "emptiest"]
    alone = [run_workload(*SETTING, one, seed=1).metrics["packing"] for one in ("spread", spread, emptiest)]
    assert [run["packing"] for run in result.runs] == alone


def test_a_queue_and_a_rebalancer_may_be_functions():
    Path("jobs.csv").write_text(JOBS)
    result = compare("jobs.csv", "1x4cpu/16GiB", queue="fcfs", candidate_queue=lambda turn: None, seeds=1)
    assert (result.verdict, "fcfs starts job 1, and function does not" in result.summary) == ("worse", True)

    def idle(view, trigger):
        Path("called").touch()
        return []

    result = compare("services:count=1,replicas=3", SETTING[1], candidate_rebalance=idle, seeds=1, horizon="5m")
    assert Path("called").exists()
    assert "were not tested, because no node fails or joins" in result.summary


@pytest.mark.parametrize(
    ("cell", "uses_chance"),
    [
        ("import random\ndef draw(): return random.Random(1).uniform(1, 2)", True),
        ("from random import uniform\ndef draw(): return uniform(1, 2)", True),
        ("import random\ndef draw(): return 1", False),
    ],
)
def test_luck_on_one_trace_is_no_verdict(cell, uses_chance):
    Path("tasks.csv").write_text("arrival,lifetime,cpus\n0,100,1\n1,100,1\n2,100,1\n")
    score = run_cell(f"{cell}\ndef swarmlab_score(node): return draw() * len(node.tasks)")["swarmlab_score"]
    result = compare("tasks.csv", SETTING[1], candidate_plugins=hookimpl(score), seeds=2, metrics="packing")
    assert ("is randomized (random in swarmlab_score)" in result.summary) == uses_chance


def test_an_error_of_a_cell_reaches_the_caller():
    with pytest.raises(api.PluginError) as raised:
        compare(*SETTING, candidate=lambda group, nodes, view: 1 / 0)
    assert isinstance(raised.value.__cause__, ZeroDivisionError)


@pytest.mark.parametrize(
    ("given", "error"),
    [
        ({"candidate": None}, "nothing to compare"),
        ({"seeds": 0}, "seeds is 0"),
        ({"confidence": 95}, "confidence is 95"),
        ({"seeds": 2, "windows": 2}, "both given"),
        ({"windows": 2}, "recorded tasks"),
        ({"metrics": "pakcing"}, "no metric 'pakcing'"),
    ],
)
def test_wrong_arguments_are_named(given, error):
    with pytest.raises(api.InvalidSpec, match=error):
        compare(*SETTING, **{"candidate": "binpack", **given})
