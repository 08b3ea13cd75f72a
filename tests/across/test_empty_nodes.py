"""`rebalance plan` and `apply` with --empty and --spare, in a cluster of swarmlab."""

import json
from unittest.mock import patch

import pytest

from swarmlab.cli.exit_codes import Exit
from swarmlab.edges.grpc.client import Client


def paused(swarm, *services, flags=""):
    """Return a cluster with these services on the paused node w1, and two empty nodes."""
    cluster = swarm(flags, workers=1)
    cluster.type(*(f"service create --name {each} nginx" for each in services), "node update --availability pause w1")
    for name in ("w2", "w3"):
        cluster.in_server(lambda name=name: cluster.add_worker(name))
    cluster.pass_time("10s")
    return cluster


def apply(cluster, flags, check=lambda: None):
    """Run `rebalance apply FLAGS`, and let the time pass while it waits."""
    read_status = Client.rebalance_status

    async def read_later(client):
        for _ in range(100):
            cluster.pass_time("100ms")
            check()
        return await read_status(client)

    with patch.object(Client, "rebalance_status", read_later):
        return cluster.run(f"rebalance apply {flags}")


def test_a_node_is_emptied_without_a_missing_replica(swarm):
    cluster = paused(swarm, "web --replicas 4", "solo --update-order start-first", "agent --mode global")
    cluster.model("solo", "nginx", start="3s")
    assert "--empty NODE moves the tasks of a node that takes no new ones: w1" in cluster.type("rebalance plan")
    plan = cluster.type("rebalance plan --empty w1")
    assert plan.startswith("5 moves: w1 gets empty")

    def check():
        assert len(cluster.tasks("web")) >= 4
        assert cluster.tasks("solo")

    result = apply(cluster, plan.rpartition(" apply ")[2], check)
    assert (result.code, result.out.splitlines()[-1]) == (0, "w1 is empty")
    assert (cluster.running("web"), len(cluster.running("agent"))) == ({"w2": 2, "w3": 2}, 3)
    assert cluster.type("rebalance apply --empty w1") == "w1 is empty\n"


@pytest.mark.parametrize(
    ("service", "reason"),
    [
        ("", "its only replica would stop first"),
        ("--mount dst=/data", "it has a local volume at /data"),
        ("--label swarmlab.rebalance=never", "the service says swarmlab.rebalance=never"),
        ("--restart-condition none", "it is a job"),
        ("--constraint node.hostname==w1", "no remaining node takes it: scheduling con"),
    ],
)
def test_what_keeps_a_node_is_named_and_the_rest_moves(swarm, service, reason):
    cluster = paused(swarm, "web --replicas 2", f"db {service}")
    assert f"what keeps w1:\n  db: {reason}" in cluster.type("rebalance plan --spare")
    assert cluster.type("rebalance plan --empty w1").startswith("2 moves: w1 keeps 1 task")
    for result in (apply(cluster, "--empty w1"), apply(cluster, "--empty w1")):
        assert (result.code, f"db: {reason}" in result.out) == (Exit.ERROR, True)
        assert "w1 is not emptied: it keeps 1 task" in result.err
    assert (cluster.running("web"), cluster.running("db")) == ({"w2": 1, "w3": 1}, {"w1": 1})


def test_a_saved_plan_has_its_nodes_and_flags(swarm, tmp_path):
    cluster, file = paused(swarm, "solo"), tmp_path / "plan.json"
    file.write_text(cluster.type("rebalance plan --empty w1 --allow one-replica -o json"))
    result = apply(cluster, f"{file} -o json")
    [node] = json.loads(result.out)["nodes"]
    assert (result.code, node["name"], node["tasks"], node["can_go"]) == (0, "w1", 0, True)
    assert "the only replica stops first" in result.err


def test_a_failed_move_is_a_failure_of_the_command(swarm):
    cluster = paused(swarm, "web --replicas 2 --update-order start-first --update-parallelism 1")
    cluster.model("web", "nginx", exit_code=1, run="1s")
    result = apply(cluster, "--empty w1")
    assert result.code == Exit.ERROR
    assert "w1 is not emptied: it keeps 1 task; plan 1 is stopped" in result.err


def test_the_budgets_hold_also_with_detach(swarm):
    cluster = paused(swarm, "web --replicas 4")
    cluster.type("rebalance set node-moves=3")
    result = cluster.run("rebalance apply --empty w1 --detach")
    assert (result.code, "is used up" in result.out, cluster.running("web")["w1"]) == (Exit.ERROR, True, 1)


def test_the_check_index_of_another_plan_empties_no_node(swarm):
    cluster = paused(swarm, "web --replicas 2")
    index = json.loads(cluster.type("rebalance plan --empty w1 -o json"))["check_index"]
    assert cluster.run(f"rebalance apply --empty w2 --check-index {index}").code == Exit.CONFLICT


def test_a_node_that_automatic_moves_would_fill_has_to_be_paused(swarm):
    cluster = swarm("--strategy rebalance")
    cluster.type("service create --name web --replicas 6 nginx")
    assert "'swarmlab node update --availability pause w1'" in cluster.run("rebalance apply --empty w1").err
    cluster.type("node update --availability pause w1", "rebalance apply --empty w1 --detach")
    assert cluster.running("web") == {"w2": 3, "w3": 3}


def test_three_of_six_nodes_could_go_and_the_printed_commands_empty_them(swarm):
    cluster = swarm(workers=6)
    cluster.type(
        "service create --name agent --mode global --reserve-cpu 1 nginx",
        "service create --name web --replicas 9 --reserve-cpu 1 nginx",
    )
    spare = json.loads(cluster.type("rebalance plan --spare -o json"))["spare"]
    assert (len(spare), cluster.type("rebalance plan --spare -o name").split()) == (3, spare)
    answer = cluster.type("rebalance plan --spare")
    assert "these reserve no memory: web" in answer
    plan = cluster.type(answer.rpartition(": swarmlab ")[2])
    assert apply(cluster, plan.rpartition(" apply ")[2]).code == 0
    assert (list(cluster.running("web").values()), cluster.running("web").keys() & spare) == ([3, 3, 3], set())


def test_flags_that_would_have_no_effect_are_refused(swarm):
    cluster = swarm(workers=1)
    for flags in ("--empty w1 --spare", "--empty w1 --node w1", "--spare --strategy rebalance", "--spare --service a"):
        assert "cannot be combined" in cluster.run(f"rebalance plan {flags}").err
