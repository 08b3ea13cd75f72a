"""The report of `ab` says what sets an arm apart, where the arms first differ, and why tasks wait."""

import csv
import json
import re
from itertools import permutations
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace
from support.command_line import run_command

from swarmlab.api import PendingCause, TaskState
from swarmlab.laboratory.ab.reasons import DifferenceFinder, describe_difference, describe_waits
from swarmlab.laboratory.experiment.meters import reason_recorder
from swarmlab.laboratory.experiment.runs import Arm, Run, RunReasons, RunResult, WaitCause, name_arms
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task

SHOP = """
description: api is on each node when web arrives.
nodes: [{name: w, count: 3, cpus: 4, memory: 8GiB}]
services: {api: {replicas: 3, cpus: 1}}
events: [{at: 5s, deploy: {web: {replicas: 3, cpus: 1}}}]
until: 40s
"""
HOOKS = {
    "apart": "affinity(): return apart('web', 'api')",
    "picky": "filter(task, node):\n 'The node has no SSD.'\n return task.service != 'web'",
    "pile": "score(task, node): return task.service == 'web' and node.name == 'w2'",
    "restless": "rebalance(cluster):\n for task in cluster.movable_tasks:\n"
    "  if (task.service, task.node.name) == ('web', 'w1'): return task.move_to(cluster.node('w3'))",
}
AB = ("ab", "-q", "--jobs=1", "--seeds=3")


@pytest.fixture(autouse=True)
def _in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def lose(name, *flags):
    Path("shop.yml").write_text(SHOP)
    Path(f"{name}.py").write_text(f"from swarmlab.plugin import *\n@hookimpl\ndef swarmlab_{HOOKS[name]}\n")
    result = run_command([*AB, "--workload=shop.yml", f"--candidate-plugin=./{name}.py", *flags])
    assert result.code == 1, result
    return result


@pytest.mark.parametrize(
    ("name", "flags", "reason"),
    [
        ("apart", [], r"Tasks of web are pending under spread \+ apart; .*api.* on 3 nodes"),
        pytest.param(
            "picky",
            [],
            r"Tasks of web are pending under spread \+ picky; .*The node has no SSD on 3 nodes",
            marks=pytest.mark.long,
        ),
        pytest.param(
            "pile",
            ["--metric=imbalance_cpu"],
            r"after 5s: spread \+ pile puts 2 tasks of web on w2, where spread puts 2 tasks of web on w1 and w3\.",
            marks=pytest.mark.long,
        ),
        ("restless", [], r"spread \+ restless moves a task of web from w1 to w3, and spread does not\."),
    ],
    ids=HOOKS,
)
def test_the_report_alone_tells_why_a_plugin_loses(name, flags, reason):
    result = lose(name, *flags)
    assert result.out.startswith(f"spread + {name} is worse than spread")
    assert re.search(reason, result.out), result.out
    assert ("Tasks of" in result.out) == reason.startswith("Tasks of")
    assert not re.search(r"\d{4}%|\(2\)", result.out, re.MULTILINE), result.out
    assert len(result.lines) <= 20


def test_programs_keep_the_names_and_readers_get_the_titles():
    files = [f"--{name}={name}" for name in ("json", "csv", "junit", "markdown", "html", "openmetrics")]
    assert lose("apart", *files, "--output=runs", "-o", "name").lines == ["spread (2): worse"]
    report = json.loads(Path("json").read_text())
    [comparison] = report["comparisons"]
    assert comparison["candidate"] == report["plan"]["arms"][1]["name"] == report["runs"][-1]["arm"] == "spread (2)"
    assert {row["arm"] for row in csv.DictReader(Path("csv").read_text().splitlines())} == {"spread", "spread (2)"}
    assert 'classname="swarmlab.ab.spread (2)"' in Path("junit").read_text()
    assert Path("runs/spread_2_/seed-1").is_dir()
    assert 'arm="spread (2)",title="spread + apart"' in Path("openmetrics").read_text()
    for text in Path("markdown").read_text(), Path("html").read_text():
        assert "spread (2)" not in text
        assert comparison["first_difference"] in text
        assert "Tasks of web are pending" in text


def test_files_of_one_name_are_told_apart_by_their_paths():
    arms = name_arms(Arm(strategy=f"./{folder}/mine.py:Mine") for folder in ("old", "new"))
    assert [(arm.name, arm.label) for arm in arms] == [("Mine", "old/mine.py:Mine"), ("Mine (2)", "new/mine.py:Mine")]


@pytest.mark.parametrize("cluster", ["1x4cpu/16GiB", "1x4cpu/16GiB + 1x0.5cpu/1GiB"])
def test_the_job_that_passes_another_is_named(cluster):
    Path("jobs.csv").write_text(
        "job,arrival,lifetime,requested,cpus\n1,0,1000,1000,3\n2,100,100,100,4\n3,200,300,300,1\n"
    )
    out = run_command(
        [*AB, "--workload=jobs.csv", "--cluster", cluster, "--baseline-queue=fcfs", "--candidate-queue=easy", "-owide"]
    )
    assert re.search(r"after 3m20s: easy .*job 3.*, and fcfs .* only after 18m20s", out.out), out


def record(*placements):
    return RunReasons(tuple(reason_recorder._compress([one]) for one in placements))


def test_order_and_small_delays_are_no_difference():
    old = (1.0, "web", "w1"), (1.0, "web", "w2")
    new = (1.01, "web", "w2"), (1.02, "web", "w1")
    assert describe_difference([record(*new), record(*old)], "AB") == ""
    found = describe_difference([record(*new, (70.0, "api", "w2")), record(*old, (9.0, "api", "w1"))], "AB")
    assert found == "after 9s: B puts a task of api on w1, and A places the next one only after 1m10s, on w2"


def test_the_lowest_seed_that_differs_counts_in_any_order():
    runs = [(arm, seed, record((0.0, "web", arm if seed > 1 else "w1"))) for arm in "ab" for seed in (1, 2, 3)]
    arms = name_arms(Arm(strategy=name) for name in "ab")
    for order in permutations(runs):
        finder = DifferenceFinder(arms)
        for run in order:
            finder.add(*run)
        assert finder.describe("b").startswith("The first difference at seed 2 ")
        assert not finder._open, "it holds no placements of finished seeds"


def test_a_wait_that_both_arms_share_does_not_hide_the_new_one():
    def result(*waits):
        return RunResult(run=Run(workload="", strategy=""), metrics={}, log_sha256="", reasons=RunReasons(waits=waits))

    shared = WaitCause("db", "too large on 4 nodes", 100)
    cause = PendingCause("plugin", ("mine",))
    new = WaitCause("web", "refused on 4 nodes", 20, cause), WaitCause("web", "refused on 1 node", 15, cause)
    found = describe_waits([(result(shared), result(shared, *new, WaitCause("api", "other", 30)))], "AB")
    assert found == "Tasks of web are pending longer under B; the main cause is: refused on 4 nodes."
    assert describe_waits([(result(shared), result(shared))], "AB").startswith("Tasks of db are pending in both arms")
    for owner, size in ("1cpu-0B", "1 CPU"), ("0.5cpu-2GiB", "0.5 CPU/2GiB"):
        unnamed = result(WaitCause(owner, "no suitable node", 60.0))
        assert describe_waits([(unnamed, unnamed)], "AB").startswith(f"Tasks of size {size} are")


def test_the_record_has_each_placement_and_changes_no_decision(monkeypatch):
    monkeypatch.setattr(reason_recorder, "_BLOCK", 7)
    run = Run(workload="poisson:rate=1/s,tasks=40,cpu=1,lifetime=20s", cluster="2x4cpu/64GiB", strategy="spread")
    result = simulate(replace(run, reasons=True))
    assert result.log_sha256 == simulate(run).log_sha256
    assert len(list(reason_recorder.read_placements(result.reasons))) == result.metrics["placed"] > 14
    waited = sum(wait.seconds for wait in result.reasons.waits)
    assert waited == pytest.approx(result.metrics["waiting"] * result.at[-1], rel=0.05)


def test_equal_waits_are_those_of_both_arms():
    new = simulate(Run(workload="poisson:tasks=5", cluster="1x1cpu/8GiB", strategy="spread", reasons=True))
    assert "in both arms" in describe_waits([(new, new)], ("old", "new"))


@pytest.mark.parametrize(("elapsed", "initial"), [(0, (("web", "host-n1"),)), (1, ())])
def test_only_tasks_that_have_a_node_at_the_start_are_initial(elapsed, initial):
    web = a_service("web")
    task = a_task("t", web, node="n1", state=TaskState.RUNNING)
    view = SchedulerHarness([a_node("n1")], web).view
    cluster = SimpleNamespace(events=SimpleNamespace(start=0, now=0), elapsed=elapsed, view=view)
    recorder = reason_recorder.ReasonRecorder(cluster, warmup=0)
    created = SimpleNamespace(kind=reason_recorder._CREATED, object=task)
    recorder.on_commit(SimpleNamespace(is_routine=False, changes=[created], view=view))
    assert recorder.finish(RunResult(run=None, metrics={}, log_sha256="")).reasons.initial == initial
