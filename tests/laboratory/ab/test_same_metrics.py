"""A metric has one value, whichever command computes it and whichever output is requested."""

import csv
import json
from pathlib import Path

import pytest
from laboratory.ab.pull_requests import CHURN, HEAD, REPOSITORIES
from laboratory.ab.test_regression_tests import COUNTER, SMALL
from support.command_line import run_command

from swarmlab.laboratory import compare, run_workload

FULL = "services:count=4,replicas=1,cpu=4 | machines:4x4cpu/16GiB"
#: Its plan does not fit if the cluster is too small, as it is in the estimates.
CARELESS = """
import numpy as np
from swarmlab.plugin import Placement, Strategy
class Careless(Strategy):
    name = "careless"
    def place(self, groups, view):
        return [Placement.of(one.id, np.bincount([0] * one.count, minlength=len(view.nodes))) for one in groups]
"""
#: Only `spread` uses both nodes.
SCENARIO = """
description: Two nodes.
strategies: [%s]
nodes: [{name: w, count: 2}]
services: {web: {replicas: 2, cpus: 0.5}}
events: [{at: 10s, expect: {spread: {web: 0}}}]
until: 15s
"""


@pytest.fixture(autouse=True)
def _in_a_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def ab(*flags):
    return run_command(["ab", "-q", "--jobs=1", "--seeds=2", *flags])


@pytest.mark.parametrize(
    ("code", "name", "is_observed"),
    [
        (REPOSITORIES["warm"][0]["mine.py"], "pulls", True),
        pytest.param(COUNTER, "calls", False, marks=pytest.mark.long),
    ],
    ids=["observer", "score"],
)
def test_a_custom_metric_sees_the_state_of_its_plugin(code, name, is_observed):
    Path("mine.py").write_text(code)
    flags = f"--workload={CHURN}", "--skip-estimates", "-ojson"
    alone = run_command(["sim", "run", *flags, "--plugin=./mine.py", "--seed=1"])
    value = json.loads(alone.out)["metrics"][name]
    report = json.loads(ab(*flags, "--candidate-plugin=./mine.py").out)
    base, new = (run["metrics"].get(name) for run in report["runs"] if run["seed"] == 1)
    assert new == value > 0
    assert base > new if is_observed else base is None
    assert [run.get(name) for run in compare(CHURN, candidate_plugins="./mine.py", seeds=1).runs] == [base, new]
    assert is_observed or (
        report["verdict"] != "better" and "swarmlab_observe" in report["comparisons"][0]["warnings"][0]
    )


@pytest.mark.quick
def test_samples_before_the_first_placement_do_not_count():
    metrics = run_workload(FULL).metrics
    assert (metrics["nodes_used"], metrics["allocation_cpu"]) == (4, 1)


@pytest.mark.quick
def test_a_share_of_the_tasks_is_left_out_while_there_are_none():
    Path("mine.py").write_text(
        HEAD + "@hookimpl\ndef swarmlab_measure(cluster):\n    return {'one': len(cluster.tasks) / len(cluster.tasks)}"
    )
    result = run_workload("poisson:rate=1/m,tasks=9,lifetime=5s", "1x4cpu/8GiB", plugins="./mine.py")
    assert (result.metrics["one"], any("has a value in only" in note for note in result.notes)) == (1, True)


@pytest.mark.long
@pytest.mark.parametrize(
    "flag",
    [
        *(f"--{name}=out" for name in ("csv", "json", "html", "markdown", "junit", "openmetrics", "output")),
        "--grafana",
        "-owide",
        "-ojson",
        "-oname",
    ],
)
def test_no_output_flag_changes_the_result_of_ab(flag):
    Path("mine.py").write_text(CARELESS)
    flags = (*SMALL, "--candidate=./mine.py:Careless", "--metric=packing")
    plain, other = ab(*flags), ab(*flags, flag)
    assert (plain.code, other.code) == (0, 0), other.err
    if flag not in ("-ojson", "-oname"):
        assert (other.lines[:4], plain.lines[-1] in other.lines) == (plain.lines[:4], True)
    if flag == "--csv=out":
        assert [bool(row["inflation"]) for row in csv.DictReader(Path("out").read_text().splitlines())] == [
            True,
            True,
            False,
            False,
        ]
        assert "inflation is empty" in other.out


@pytest.mark.parametrize(("strategies", "code"), [("spread, binpack", 0), ("binpack, spread", 1)])
@pytest.mark.parametrize(
    "flags",
    [
        "",
        "--html out",
        "--grafana",
        "--output out",
        "--log out",
        "--export openmetrics out",
        "-ojson",
        "-owide",
        "--placement",
        "--explain web",
    ],
)
def test_no_output_flag_changes_the_exit_code_of_a_scenario(strategies, code, flags):
    Path("two.yml").write_text(SCENARIO % strategies)
    result = run_command(["sim", "run", "--scenario=two.yml", *flags.split()])
    assert result.code == code, result.err


@pytest.mark.parametrize(
    "flags",
    [
        "--grafana",
        pytest.param("--output out", marks=pytest.mark.long),
        pytest.param("--log out", marks=pytest.mark.long),
        "--export openmetrics out",
        pytest.param("--placement", marks=pytest.mark.long),
        pytest.param("--explain task-1", marks=pytest.mark.long),
    ],
)
def test_no_output_flag_changes_the_metrics_of_a_workload(flags):
    Path("mine.py").write_text(CARELESS)
    # An explanation has to call the filters again, which a plugin can count.
    Path("counter.py").write_text(
        COUNTER.replace("swarmlab_score", "swarmlab_filter")
        .replace("node.free_cpus", "True")
        .replace("len(CALLS)", "1" if "explain" in flags else "len(CALLS)")
    )

    def read(*more):
        result = run_command(
            ["sim", "run", *SMALL, "--strategy=./mine.py:Careless", "--plugin=./counter.py", "-ojson", *more]
        )
        return {
            name: value
            for name, value in json.loads(result.out)["metrics"].items()
            if not name.startswith(("run_", "decision_"))
        }

    assert read(*flags.split()) == (plain := read())
    assert plain["inflation"] is None


@pytest.mark.parametrize("large", ["12cpu/24GiB", "4cpu/24GiB"])
def test_balance_on_unequal_nodes_is_relative_to_their_capacity(large):
    workload = "services:count=10,replicas=1,cpu=0,memory=0"
    result = compare(workload, f"2x4cpu/8GiB+1x{large}", candidate="rebalance", seeds=8)
    rows = {row["metric"]: row for row in result.rows}
    assert (result.verdict, rows["imbalance_tasks"]["verdict"]) == ("better", "worse")
    assert rows["imbalance_density"]["candidate"] == pytest.approx(0)
    assert "imbalance_density" not in run_workload(workload, "3x4cpu/8GiB").metrics


def test_a_strategy_that_moves_tasks_gets_nodes_that_fail_whatever_the_metrics():
    assert "failures:" in ab("--candidate=rebalance", "--horizon=10s").out
    assert "failures:" in ab("--candidate=rebalance", "--horizon=10s", "--metric=packing").out


@pytest.mark.parametrize(
    ("observer", "metric", "values", "text"),
    [
        ("SEEN[0]", "1", [1, 1], "has failed"),
        ("pass", "SEEN[0]", [None, 1], "has no value for spread, since"),
        ("pass", "SEEN.count(2)", [0, 0], "is 0 in all runs"),
    ],
)
def test_a_copy_that_lacks_state_fails_no_run(observer, metric, values, text):
    hooks = (
        "score(node): SEEN.append(1); return -node.free_cpus",
        f"observe(): {observer}",
        f"measure(): return {{'mine': ({metric}, 'lower')}}",
    )
    Path("mine.py").write_text(f"{HEAD}SEEN = []" + "".join(f"\n@hookimpl\ndef swarmlab_{hook}" for hook in hooks))
    result = compare("services:count=1,replicas=2,cpu=1", "2x4cpu/8GiB", candidate_plugins="./mine.py", seeds=1)
    assert ([run.get("mine") for run in result.runs], text in repr(result)) == (values, True)


def test_a_custom_objective_needs_no_reservations():
    Path("mine.py").write_text(HEAD + "@hookimpl\ndef swarmlab_measure(cluster):\n    return {'one': (1, 'lower')}")
    Path("shop.yml").write_text("services: {web: {image: box}}")
    result = ab("--workload=shop.yml", SMALL[1], "--candidate-plugin=./mine.py")
    assert ("verdict: same" in result.out, "says little" in result.out) == (True, False), result


def test_unequal_nodes_have_a_density_also_if_only_one_is_used():
    metrics = run_workload("services:count=1,replicas=1", "1x4cpu/8GiB+1x8cpu/16GiB").metrics
    assert metrics["imbalance_density"] == metrics["imbalance_tasks"] > 0
