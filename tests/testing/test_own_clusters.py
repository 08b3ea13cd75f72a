"""`plugin check` and `plugin trace` on an author's scenario or workload, and errors on unusual clusters."""

import json
import pickle
import random
from pathlib import Path

import pytest
from support.command_line import run_command

from swarmlab import api
from swarmlab.cli.exit_codes import Exit
from swarmlab.testing import CHECKS, conformance
from swarmlab.testing.reference_checker import NodeAccounting
from swarmlab.testing.sampled_run import MAX_NODES, create_run, sample_run
from swarmlab.testing.variations import list_unusual, vary

QUICK = sorted(CHECKS.keys() - {"hash-seed"})
SCENARIO = """
description: Two racks with a busy cache, and a node that comes late.
nodes:
  - {name: a, cpus: 2, labels: {cost: "3"}}
  - {name: b, cpus: 4, labels: {cost: "2"}}
services:
  agent: {mode: global, cpus: 0.1, host-ports: [80], labels: {tier: "0"}}
  cache: {replicas: 3, cpus: 0.5, usage: {cpus: 1.5}, labels: {tier: "1"}}
  lone: {cpus: 0.5, labels: {tier: "2"}}
events: [{at: 15s, join: {name: c, labels: {cost: "1"}}}]
until: 30s
"""
CHEAP = "def swarmlab_score(task, node):\n    return -int(node.labels['cost']) * int(task.labels['tier'])"
TO_C = """def swarmlab_rebalance(cluster):
    for task in cluster.movable_tasks:
        if {when} and cluster.node("c") in task.targets:
            return task.move_to(cluster.node("c"), "is cheap")"""


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("own.yml").write_text(SCENARIO)


def write(hook):
    Path("mine.py").write_text(f"from swarmlab.plugin import *\n@hookimpl\n{hook}\n")
    return ["./mine.py"]


def check(hook, parameters=None, **options):
    return conformance("spread", write(hook), parameters, **{"cases": 4, "checks": QUICK, **options})


def failures(report):
    return {result.check: result for result in report.results if result.broken}


def test_own_labels_pass_with_the_scenario_and_are_a_warning_where_they_lack():
    report = check(CHEAP, workload="own.yml")
    assert report.passed
    [(name, result)] = failures(report).items()
    assert name == "unusual-clusters"
    service, node = result.broken.splitlines()
    assert service.startswith("with a service without labels: ")
    assert "'tier'" in service
    assert node.startswith("with a node without labels: ")
    assert "'cost'" in node


def test_without_the_scenario_they_break_only_the_contract():
    report = check(CHEAP, cases=0)
    assert (report.passed, list(failures(report))) == (False, ["contract"])
    assert "--scenario" in report.warning


@pytest.mark.parametrize("strict", [False, True])
def test_a_node_without_cpus_ends_no_other_check(strict):
    """The mover is also restless, which only the checks that go on can find."""
    hook = """def swarmlab_rebalance(cluster):
    sorted(cluster.nodes, key=lambda node: node.free_cpus / node.cpus)
    return [task.move_to(task.targets[0]) for task in cluster.movable_tasks[:1] if task.targets]"""
    found = failures(check(hook, cases=0, strict=strict))
    assert list(found) == ["calm", "unusual-clusters"]
    assert "with a node without CPUs or memory: " in found["unusual-clusters"].broken
    assert found["unusual-clusters"].allowed != strict


def test_an_error_that_needs_no_unusual_node_is_no_warning():
    """The only cluster with so many nodes also has one without CPUs or memory."""
    report = check("def swarmlab_filter(nodes):\n    assert len(nodes) < 7", cases=1, seed=0)
    assert list(failures(report)) == ["contract"]


def test_an_error_of_the_run_names_its_state():
    report = check(
        "def swarmlab_filter(cluster, node):\n    return len(cluster.tasks) < 1 / (node != 'c')", workload="own.yml"
    )
    assert not report.passed
    assert failures(report)["contract"].case.startswith("own.yml at 1")


def test_a_variation_finds_what_the_run_does_not():
    hook = (
        "def swarmlab_measure(cluster):\n    assert len(cluster.all_nodes) == len(cluster.nodes) or not cluster.tasks"
    )
    assert check(hook, workload="own.yml", cases=0).passed
    case = failures(check(hook, workload="own.yml", cases=12, checks=["contract", "unusual-clusters"]))["contract"].case
    assert " fails" in case or " is drained" in case


def plan_moves(when, parameters=None):
    return check(TO_C.format(when=when), parameters, workload="own.yml", cases=0, checks=["moves-planned"])


def test_moves_are_checked_with_the_usage_of_the_run():
    assert plan_moves("task.measured_cpus > 1").moves
    assert "none was checked" in plan_moves("task.measured_cpus > 2").warning


def test_moves_are_checked_with_the_settings_of_the_run():
    when = "task.service == 'lone' and len(cluster.service('lone').tasks) == 1"
    guarded = plan_moves(when)
    assert (guarded.moves, "one-replica" in guarded.warning) == (0, True)
    assert plan_moves(when, {"rebalancer.allow": "one-replica"}).moves


def test_a_variation_lets_a_single_replica_move():
    assert check(
        TO_C.format(when="cluster.service(task.service).replicas == 1"),
        workload="own.yml",
        cases=30,
        checks=["moves-planned"],
    ).moves


def test_a_move_without_room_is_named_in_the_authors_words():
    hook = (
        "def swarmlab_rebalance(cluster):\n    return [t.move_to('a') for t in cluster.movable_tasks if t.node != 'a']"
    )
    Path("own.yml").write_text(SCENARIO.replace("replicas: 3", "replicas: 5"))
    broken = failures(check(hook, workload="own.yml", cases=0, checks=["moves-fit"]))["moves-fit"].broken
    assert broken.startswith("after all moves, cache.")
    assert "does not fit on a: " in broken


def test_variations_are_valid_clusters():
    states, rng = sample_run(create_run("own.yml", "spread", (), {}), None).states, random.Random(1)
    for case in [*(vary(states, rng) for _ in range(40)), *list_unusual(states[-1], rng)]:
        view, accounting = case.snapshot, NodeAccounting(case.snapshot.nodes())
        for task in view.tasks():
            if task.status.state is api.TaskState.RUNNING:
                assert not accounting.objection(task, task.node_id), str(case)
                accounting.add_task(task, task.node_id)
        for service in (one for one in view.services() if one.spec.replicated):
            assert len({task.slot for task in view.tasks_of(service.id)}) == service.spec.replicated.replicas
        assert str(pickle.loads(pickle.dumps(case))) == str(case)


def test_jobs_that_wait_as_a_whole_are_no_fault():
    workload = "poisson:rate=2/m,tasks=40,batch=choice:1:8 | jobs"
    report = conformance("spread", cases=2, checks=QUICK, workload=workload, cluster="3x4cpu/16GiB", strict=True)
    assert report.passed, str(report)


def test_a_large_cluster_is_cut():
    run = create_run("services:count=2,replicas=60", "spread", (), {}, cluster="50x8cpu/16GiB")
    for state in sample_run(run, None).states:
        assert state.snapshot.count(api.Node) == MAX_NODES
        assert f"cut to {MAX_NODES} nodes" in str(state)


def test_the_hash_seed_is_tried_on_the_scenario():
    hook = "def swarmlab_score(node):\n    return hash(node.labels['cost']) % 1000 if 'cost' in node.labels else 0"
    assert not check(hook, workload="own.yml", checks=["hash-seed"]).passed


def test_a_trace_has_the_calls_of_the_run_with_names_and_times():
    write(CHEAP + "\n@hookimpl\n" + TO_C.format(when="task.node == 'b'"))
    done = run_command(["plugin", "trace", "./mine.py", "--scenario", "own.yml", "-o", "json"])
    calls = [call for call in json.loads(done.out) if call["plugin"] == "mine"]
    assert "scores a=-6 b=-4 weight 1" in [call["answer"] for call in calls if call.get("about") == "lone"]
    moves = [call for call in calls if call["answer"].endswith("from b to c: is cheap")]
    assert len(moves) == 3
    assert 15 < moves[0]["seconds"] < 20
    varied = run_command(["plugin", "trace", "./mine.py", "--scenario", "own.yml", "--vary"]).out
    assert varied.startswith("cluster: own.yml at ")


@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        ("check spread --scenario own.yml --workload own.yml", Exit.USAGE, "cannot be combined"),
        ("check spread --cluster 2x4cpu/8GiB", Exit.USAGE, "--cluster needs --workload"),
        ("trace spread --vary", Exit.USAGE, "--vary needs --scenario or --workload"),
        ("check spread --scenario none.yml", Exit.INVALID, "none.yml: no such file"),
        ("check --queue easy --scenario own.yml", Exit.INVALID, "is a queue"),
        ("check --queue easy --strict", Exit.INVALID, "wanted: no --strict"),
        ("check spread --scenario own.yml --set rebalancer.allow=one-replica", Exit.INVALID, "has no effect"),
    ],
)
def test_a_flag_without_an_effect_is_refused(words, code, message):
    done = run_command(["plugin", *words.split()])
    assert (done.code, message in done.err) == (code, True), done.err
