"""Runs choose who moves tasks and under which settings, and say what held the moves back."""

import json
import shlex
from pathlib import Path

import pytest
from support.command_line import run_command

from swarmlab import api
from swarmlab.control_plane.virtual.move_obstacles import MoveObstacles, ObstacleCounter
from swarmlab.framework.store import EMPTY
from swarmlab.laboratory import load_result, run_workload

HEAD = "from swarmlab.plugin import *\n"
LEVEL = """
    nodes = view.nodes
    ready = [at for at in range(len(nodes)) if nodes.ready[at]]
    for task in (task for service in view.services for task in view.movable_tasks(service, trigger)):
        low = min(ready, key=lambda at: nodes.tasks[at])
        if nodes.tasks[nodes.index(task.node_id)] > nodes.tasks[low] + 1:
            return Moves(moves=(Move(task.id, nodes.ids[low], "level"),))
    return Moves()
"""
HOOK = HEAD + "@hookimpl\ndef swarmlab_rebalance(view, trigger):"
FILES = {
    "trace/machines.csv": "name,cpus,memory\na,32,64GiB\nb,32,64GiB\nc,32,64GiB\n",
    "trace/events.csv": "at,machine,event\n1m,c,stop\n5m,c,start\n",
    "trace/tasks.csv": "arrival,lifetime,count,service,cpus,memory\n0,,15,web,1,1GiB\n",
    "back.yml": """
description: a node returns
nodes: [{name: w, count: 3}]
services: {web: {replicas: 15}}
events: [{at: 20s, stop: w3}, {at: 1m, start: w3}, {at: 3m, expect: {strategies: [spread], moves: 0}}]
until: 3m
""",
    "level.py": HOOK + LEVEL,
    "mover.py": HEAD
    + "class Mover(Strategy):\n  name = 'mover'\n  def score(self, group, nodes, view): pass\n"
    + "  def rebalance(self, view, trigger):"
    + LEVEL,
    "restless.py": HOOK
    + """
    for task in (task for service in view.services for task in view.movable_tasks(service, trigger)):
        if task.slot == 1:
            to = view.nodes.ids[(view.nodes.index(task.node_id) + 1) % 3]
            return Moves(moves=(Move(task.id, to, "on"),))
""",
    "stays.py": HOOK + " return next((Move(each.id, each.node_id, 'stay') for each in view.movable_tasks()), None)",
    "daily.py": HOOK
    + """
    for task in (task for service in view.services for task in view.movable_tasks(service, trigger)):
        if task.age > 24 * 60 * MINUTE:
            to = view.nodes.ids[(view.nodes.index(task.node_id) + 1) % 3]
            return Moves(moves=(Move(task.id, to, "old"),))
rebalance_every = 10 * MINUTE
""",
}
TRACE = "--workload trace --horizon 10m"
AB = f"ab -q --jobs 1 --seeds 2 --report-only {TRACE}"
UNGUARDED = {"rebalancer.cooldown": "0s", "rebalancer.no-return": "0s"}


@pytest.fixture(autouse=True)
def _files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("trace").mkdir()
    for name, text in FILES.items():
        Path(name).write_text(text)


def output(line):
    result = run_command(shlex.split(line))
    assert result.code == 0, result.err
    return result.out


@pytest.mark.parametrize("source", [TRACE, "--scenario back.yml"])
@pytest.mark.parametrize(
    "flags", ["--rebalance rebalance", "--rebalance ./mover.py", "--plugin ./level.py", "--set rebalancer.mode=auto"]
)
def test_a_run_chooses_who_moves(source, flags):
    assert "held back" not in output(f"sim run -q {source} {flags} --output out")
    assert load_result(Path("out")).metrics["moves"] == 5
    assert len(json.loads(Path("out/manifest.json").read_text())["inputs"].keys() & {"mover.py", "level.py"}) == (
        ".py" in flags
    )


@pytest.mark.parametrize("source", [TRACE, "--scenario back.yml"])
@pytest.mark.parametrize("key", ["cluster-moves", "service-moves", "node-moves"])
def test_a_spent_budget_is_named_with_its_setting(source, key):
    line = f"sim run -q {source} --strategy rebalance --set rebalancer.{key}=2"
    for text in (output(f"{line} --output out"), output("sim show out --plots=false")):
        assert f"used up the budget of 2 moves in 10m (--set rebalancer.{key}=N raises it)" in text
        assert "The run ended before all moves were made" in text
    for text in (output(f"{line} -o json"), output("sim show out --plots=false -o json")):
        assert json.loads(text)["held_back"]["budgets"] == {key: "2 moves in 10m"}


@pytest.mark.parametrize("who", [{"rebalance": "rebalance"}, {"plugins": ["./level.py"]}])
def test_a_budget_only_postpones_moves(who):
    result = run_workload("trace", horizon="1h", parameters={"rebalancer.cluster-moves": 2}, **who)
    assert (result.metrics["moves"], result.held_back.is_cut_off) == (5, False)
    assert list(result.held_back.budgets) == ["cluster-moves"]


def test_the_named_setting_lifts_a_halt():
    halted = run_workload("trace", horizon="20m", plugins=["./restless.py"], parameters=UNGUARDED)
    assert "oscillation" in halted.held_back.halt
    assert "rebalancer.halt-after=N" in halted.notes[0]
    free = run_workload(
        "trace", horizon="20m", plugins=["./restless.py"], parameters=UNGUARDED | {"rebalancer.halt-after": 999}
    )
    assert not free.held_back.halt
    assert free.metrics["moves"] > halted.metrics["moves"]


def test_the_first_sentence_of_each_report_names_halts_and_budgets():
    arms = "--baseline-rebalance rebalance --baseline-set rebalancer.cluster-moves=2 --candidate-plugin ./restless.py"
    settings = " ".join(f"--set {key}={text}" for key, text in UNGUARDED.items())
    files = ("markdown", "html", "junit", "json")
    first = output(f"{AB} {arms} {settings} " + " ".join(f"--{name} {name}" for name in files)).partition(". ")[0]
    for text in (first, *(Path(name).read_text().replace("\\", "") for name in files)):
        assert "spread + restless was halted after" in text
        assert "used up the budget of 2 moves in 10m" in text


def test_the_report_says_that_all_moves_were_refused():
    assert "spread + stays moved no task. Its moves were refused." in output(f"{AB} --candidate-plugin ./stays.py")


@pytest.mark.parametrize(("allow", "is_advised"), [("unknown-image", True), ("one-replica", False)])
def test_the_report_advises_one_replica_unless_it_is_allowed(allow, is_advised):
    Path("idle.py").write_text("from swarmlab.plugin import hookimpl\n@hookimpl\ndef swarmlab_rebalance(view): pass\n")
    report = output(f"{AB} --candidate-plugin ./idle.py --candidate-set rebalancer.allow={allow} -o wide")
    assert " moved no task. It may have proposed none. Only replicas" in report
    assert ("If a service has one replica" in report) == is_advised


@pytest.mark.parametrize(("replicas", "reason"), [(2, "room"), (1, "policy")])
def test_the_report_blames_single_replicas_only_if_they_were_refused(replicas, reason):
    Path("full.yml").write_text(
        f"nodes: [{{name: w, count: 2, memory: {replicas}GiB}}]\nuntil: 1m\n"
        f"services: {{web: {{replicas: {replicas}, memory: 1GiB}}, api: {{replicas: {replicas}, memory: 1GiB}}}}\n"
    )
    Path("swap.py").write_text(
        "from swarmlab.plugin import hookimpl\nrebalance_every = 10 * 10**9\n@hookimpl\n"
        "def swarmlab_rebalance(cluster):\n    return cluster.nodes[0].tasks[0].move_to(cluster.nodes[1])\n"
    )
    report = output("ab --workload full.yml --baseline-plugin ./swap.py --candidate binpack --seeds 1 --report-only")
    assert f" {reason} " in report.partition("Refused moves, by reason:")[2]
    assert "Its moves were refused. 'swarmlab help rebalancing-rules' explains the reasons." in report
    assert ("If a service has one replica" in report) == (reason == "policy")


def test_only_an_arm_without_moves_is_said_to_have_none():
    report = output(f"{AB} --baseline-rebalance rebalance --candidate-plugin ./stays.py -o wide")
    assert "spread + stays moved no task" in report
    assert report.count("moved no task") == 1


def test_arms_differ_in_who_moves():
    flags = "--candidate-rebalance rebalance --candidate-rebalance ./mover.py --set rebalancer.cluster-moves=4"
    runs = json.loads(output(f"{AB} {flags} -o json"))["runs"]
    assert {run["arm"]: run["metrics"]["moves"] for run in runs} == {
        "spread": 0,
        "spread + rebalance": 4,
        "spread + mover": 4,
    }


def test_the_default_workload_of_a_rebalancer_has_something_to_move():
    text = output("ab -q --jobs 1 --seeds 6 --candidate-plugin ./level.py --metric imbalance_tasks")
    assert text.startswith("spread + level is better than")


@pytest.mark.parametrize(
    ("line", "message"),
    [
        (f"sim run {TRACE} --set rebalancer.cooldown=1m", "rebalancer.cooldown has no effect, since spread moves no"),
        ("sim run --scenario back.yml --set rebalancer.cooldown=1m", "has no effect"),
        (f"sim run {TRACE} --strategy rebalance --set rebalancer.coldown=1m", "did you mean cooldown"),
        (f"sim run {TRACE} --rebalance spread", "moves no tasks"),
        (f"sim run {TRACE} --strategy binpack --set rebalancer.mode=auto", "with the same objective"),
        ("sim run --workload poisson:tasks=3 --cluster 2x4cpu/8GiB --rebalance rebalance", "has no replicas"),
        (f"{AB} --candidate binpack --set rebalancer.cooldown=1m", "has no effect"),
        (f"{AB} --candidate rebalance --baseline-set rebalancer.cooldown=1m", "has no effect"),
        (f"{AB} --candidate rebalance --sweep rebalancer.arrivals=1,0", "arrivals: '0', wanted: a whole number"),
        (f"{AB} --rebalance a --baseline-rebalance b --candidate-rebalance c", "--rebalance has no effect"),
    ],
)
def test_wrong_and_useless_settings_are_refused(line, message):
    result = run_command(line.split())
    assert result.code
    assert message in result.err


def test_a_plugin_with_the_name_rebalancer_keeps_its_options():
    options = "@hookimpl\ndef swarmlab_add_options():\n    return [Option('mode', 'off', 'on or off')]\n"
    hook = HOOK.replace("trigger)", "trigger, options)") + "\n    assert options['rebalancer.mode'] == 'on'"
    Path("rebalancer.py").write_text(hook + LEVEL + options)
    parameters = {"rebalancer.mode": "on", "rebalancer.cluster-moves": 3, "rebalancer.make-room": False}
    assert (
        run_workload("trace", horizon="10m", plugins=["./rebalancer.py"], parameters=parameters).metrics["moves"] == 3
    )


def test_regular_plans_go_on_for_days_and_let_a_run_end():
    result = run_workload("trace", horizon="84h", plugins=["./daily.py"])
    assert (result.metrics["moves"], result.held_back) == (3 * 15, MoveObstacles())
    assert run_workload("poisson:tasks=9 | jobs", "3x1cpu/4GiB", plugins=["./daily.py"]).metrics["unfinished"] == 0


def test_a_refusal_counts_once_for_each_task_and_reason_after_the_warm_up():
    counter = ObstacleCounter(warmup=1)
    for at, (task, code) in enumerate([("a", "rule"), ("b", "room"), ("b", "room"), ("b", "recent"), ("c", "room")]):
        counter.on_record(at, "rebalance-plan", {"refused": [{"task": task, "code": code, "why": ""}]})
    assert list(counter.finish(EMPTY, api.MINUTE).to_notes()) == ["Refused moves, by reason: room 2, recent 1"]


def test_a_halt_that_no_setting_lifts_names_none():
    Path("restless.py").write_text(FILES["restless.py"].replace("% 3", "% 2"))
    settings = UNGUARDED | {"rebalancer.halt-after": 999, "rebalancer.min-age": "0s"}
    result = run_workload(
        "services:count=1", "2x8cpu/32GiB", horizon="20m", plugins=["./restless.py"], parameters=settings
    )
    assert result.notes[0].endswith("no setting allows that)")


@pytest.mark.parametrize("setting", ["hours=22:00-23:00", "return-wait=9h"])
def test_a_run_names_a_setting_that_delays_its_plans(setting):
    report = output(f"sim run --scenario back.yml --plugin level.py --set rebalancer.{setting}")
    assert f"delayed by {setting}" in report


def test_a_run_counts_its_failed_moves():
    Path("back.yml").write_text(
        FILES["back.yml"].replace("replicas: 15", "replicas: 15, tasks: {run: 100s, exit-code: 1}")
    )
    assert "closed to a service at the end: 1" in output("sim run --scenario back.yml --strategy rebalance")
