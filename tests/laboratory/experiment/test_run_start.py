"""A run begins with the placement that its input shows, and other containers load their nodes."""

from pathlib import Path

import pytest
from laboratory.measured_clusters import replicas, to_node, to_pod, write_inventory, write_log

from swarmlab import api
from swarmlab.laboratory import compare, run_workload

THREE, LOGS = "3x2cpu/4GiB", "shop.yml + node1 + node2 + node3"


@pytest.fixture(autouse=True)
def two_full_nodes(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_stack()
    for node, slots in enumerate(((1, 2, 3), (4, 5, 6), ()), 1):
        write_log(f"node{node}", replicas("shop_web", slots))


def write_stack(deploy="", more=""):
    Path("shop.yml").write_text(f"services: {{web: {{deploy: {{replicas: 6, {deploy}}}}}, {more}}}")


def list_tasks(result):
    """Return the tasks of each node at the end."""
    return [row[-1] for _, row in sorted(zip(result.heat_nodes, result.heat, strict=True))]


@pytest.mark.parametrize(
    ("strategy", "step", "tasks", "moves", "note"),
    [
        ("spread", "", [3, 3, 0], 0, "the placement in the logs (node-1 3, node-2 3, node-3 0)"),
        ("rebalance", "", [2, 2, 2], 2, "at the end: node-1 2, node-2 2, node-3 2"),
        ("rebalance", " | redeploy", [2, 2, 2], 0, ""),
        ("binpack", " | failures:mtbf=9999d", [3, 3, 0], 0, "The start is the placement"),
    ],
)
def test_tasks_begin_on_their_nodes(strategy, step, tasks, moves, note):
    result = run_workload(LOGS + step, THREE, strategy)
    assert (list_tasks(result), result.metrics["moves"], result.metrics["placed"]) == (tasks, moves, 6 + moves)
    assert note in " ".join(result.notes)


def test_a_strategy_that_only_places_gets_empty_nodes():
    result = run_workload(LOGS, THREE, "binpack")
    assert (sorted(list_tasks(result)), result.notes[0][:29]) == ([0, 0, 6], "The start is an empty cluster")


def test_one_sample_of_each_node_is_enough():
    for node, containers in enumerate((replicas("shop_web", range(1, 7), 0.3), {}, {"encoder": 0.5}), 1):
        write_log(f"node{node}", containers, [0], seconds=7 * node)
    result = run_workload(LOGS, THREE, "rebalance")
    assert list_tasks(result) == [2, 2, 2]
    assert result.metrics["headroom_measured_cpu"] == pytest.approx(0.45, abs=0.01)


def test_the_tasks_are_old():
    write_stack("restart_policy: {condition: on-failure}")  # Such a task may be a job until it has run for a day.
    assert run_workload(LOGS, THREE, "rebalance", parameters={"rebalancer.min-age": "12h"}).metrics["moves"] == 2


@pytest.mark.parametrize(
    ("deploy", "cluster", "tasks", "note"),
    [
        ("resources: {reservations: {cpus: '1'}}", THREE, [2, 2, 2], "is too small for their reservations: 2"),
        ("placement: {constraints: [node.hostname != node-1]}", THREE, [0, 3, 3], "does not meet their constraints: 3"),
    ],
)
def test_the_strategy_places_a_task_that_its_node_cannot_have(deploy, cluster, tasks, note):
    write_stack(deploy)
    result = run_workload(LOGS, cluster)
    assert (list_tasks(result), note in " ".join(result.notes)) == (tasks, True)


@pytest.mark.parametrize("seed", [1, 2])
def test_the_usage_of_a_global_service_stays_on_its_node(seed):
    write_stack(more="agent: {deploy: {mode: global}}")
    for node, (slots, cpus) in enumerate((((1, 2, 3), 0.1), ((4, 5, 6), 0.15), ((), 1.9)), 1):
        write_log(f"node{node}", replicas("shop_web", slots) | {f"shop_agent.{str(4 - node) * 25}.x": cpus})
    assert run_workload(LOGS, THREE, seed=seed).metrics["headroom_measured_cpu"] == pytest.approx(0.025)


def test_other_containers_load_their_node_while_it_is_up_and_are_no_tasks():
    write_log("node3", {"encoder": 3})
    metrics = run_workload(LOGS, THREE).metrics
    assert [metrics[name] for name in ("tasks", "nodes_used", "unserved_cpu")] == [6, 2, 0]
    assert metrics["overloaded_time"] == pytest.approx(1 / 3)
    Path("machines.csv").write_text("name,cpus,memory\n" + "".join(f"node{n},2,4GiB\n" for n in (1, 2, 3)))
    Path("events.csv").write_text("at,machine,event\n30,node3,stop\n120,node3,start\n")
    assert run_workload(LOGS, "csv:.").metrics["overloaded_time"] == pytest.approx(1 / 6, abs=0.001)


def test_strategies_see_the_load_of_other_containers():
    write_log("node3", {"encoder": 1.9})
    assert run_workload(LOGS, THREE, "rebalance").metrics["overloaded_time"] == 0


def test_pods_stay_on_a_cordoned_node_and_keep_their_devices():
    pods = [to_pod(f"web-5d8f7c9b6-{letter * 5}", "a") for letter in "bcd"]
    trainers = [to_pod(name, node, "", **{"nvidia.com/gpu": "1"}) for name, node in (("one", "b"), ("two", ""))]
    write_inventory("all.json", to_node("a", unschedulable=True), to_node("b"), *pods, *trainers)
    result = run_workload("all.json")
    assert (list_tasks(result), result.metrics["unplaced"]) == ([3, 1], 0.2)


def test_a_comparison_refills_the_empty_node_of_an_inventory():
    pods = [to_pod(f"web-5d8f7c9b6-{letter * 5}", node) for letter, node in zip("bcdfgh", "aaabbb", strict=True)]
    write_inventory("all.json", *map(to_node, "abc"), *pods)
    result = compare("all.json", baseline=None, candidate="rebalance", seeds=2)
    assert result.verdict == "better"
    assert "rebalance at seed 1: Tasks on each node at the end: a 2, b 2, c 2." in result.notes
    summary = compare("all.json", candidate="rebalance", seeds=2).summary
    assert "moves of rebalance were not tested" in summary, "the rollout of spread refills it too"


def test_a_comparison_of_moves_says_if_it_lacks_the_placement():
    Path("all").write_text(Path("node1").read_text())
    assert "does not say where the tasks run now" in " ".join(
        compare("shop.yml + all", THREE, candidate="rebalance", seeds=1).notes
    )


def test_both_arms_begin_empty_if_the_candidate_only_places():
    result = compare(LOGS, THREE, candidate="binpack", seeds=1)
    assert [run["nodes_used"] for run in result.runs] == [3, 1]


@pytest.mark.parametrize("cpu", ["9", "1500m"])
def test_there_is_no_verdict_if_many_pods_get_no_machine(cpu):
    write_inventory("all.json", *map(to_node, "ab"), *(to_pod(f"pod-{n}", "", cpu=cpu) for n in range(4)))
    with pytest.raises(
        api.InvalidSpec, match=r"no comparison on this input: [24] of 4 tasks get no machine.*add machines"
    ):
        compare("all.json", candidate="binpack", seeds=1)


def write_two_nodes():
    write_inventory("all.json", *map(to_node, "ab"), *(to_pod(f"web-{number}", "a") for number in range(4)))


def test_the_end_is_no_prediction_while_moves_wait_for_a_budget():
    result = run_workload(LOGS, THREE, "rebalance", parameters={"rebalancer.cluster-moves": "1"})
    assert "node-3 1. Tasks still move then" in " ".join(result.notes)


def test_added_tasks_leave_time_for_the_moves():
    write_two_nodes()
    result = run_workload("all.json | inflate:1.25", strategy="rebalance")
    assert not result.held_back.is_cut_off
    assert "Tasks on each node at the end" in " ".join(result.notes)


def test_other_machines_do_not_blame_the_input_for_the_empty_start():
    write_two_nodes()
    notes = " ".join(compare("all.json", THREE, candidate="rebalance", seeds=1).notes)
    assert "The cluster lacks nodes of all.json" in notes
    assert "does not say where" not in notes


def test_tasks_that_wait_for_a_failed_machine_at_the_horizon_do_not_prevent_a_verdict():
    write_stack("resources: {reservations: {cpus: '0.5'}}")
    Path("site").mkdir()
    Path("site/machines.csv").write_text("name,cpus,memory\na,2,4GiB\nb,2,4GiB\n")
    Path("site/events.csv").write_text("at,machine,event\n30,b,stop\n600,b,start\n")
    result = compare("shop.yml", "csv:site", candidate="binpack", horizon="5m", seeds=1)
    assert all(run["unplaced"] for run in result.runs)


def test_a_machine_with_other_containers_does_not_sleep():
    write_log("node3", {"encoder": 0.5})
    sleep = {"plugins": ["sleep"], "parameters": {"sleep.idle_seconds": "0"}}
    hours = run_workload(LOGS, f"{THREE}@boot_time=1m", **sleep).metrics["node_hours"]
    write_log("node3", {})
    assert run_workload(LOGS, f"{THREE}@boot_time=1m", **sleep).metrics["node_hours"] == pytest.approx(hours * 2 / 3)


def test_a_candidate_that_switches_machines_off_finds_the_empty_one():
    write_two_nodes()
    Path("off.py").write_text(
        "from swarmlab.plugin import PowerPlan, hookimpl\n"
        "@hookimpl\ndef swarmlab_power(power):\n    return PowerPlan(off=power.idle)\n"
    )
    result = compare("all.json | labels:boot_time=1m", candidate_plugins=["./off.py"], seeds=1)
    assert [run["node_hours"] for run in result.runs] == pytest.approx([2, 1])
