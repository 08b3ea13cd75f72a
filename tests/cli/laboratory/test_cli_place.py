"""`swarmlab sim place`: the nodes that strategies choose for an inventory."""

import json

import pytest
from support.command_line import run_command


def a_node(name, taints=()):
    amounts = {"cpu": "4", "memory": "16Gi"}
    spec = {"taints": [{"key": key, "effect": "NoSchedule"} for key in taints]}
    return {"kind": "Node", "metadata": {"name": name}, "spec": spec, "status": {"allocatable": amounts}}


def pods(name, count, node, cpu):
    container = {"resources": {"requests": {"cpu": cpu, "memory": "1Gi"}}}
    owner = {"kind": "ReplicaSet", "name": name, "controller": True}
    return [
        {
            "kind": "Pod",
            "metadata": {"name": f"{name}-{number}", "ownerReferences": [owner]},
            "spec": {"containers": [container], "nodeName": node},
        }
        for number in range(count)
    ]


@pytest.fixture
def inventory(tmp_path):
    nodes = [a_node("n1"), a_node("n2"), a_node("n10", taints=["gpu"])]
    objects = [*nodes, *pods("web", 4, "n2", "500m"), *pods("huge", 1, "", "8")]
    (tmp_path / "cluster.json").write_text(json.dumps({"kind": "List", "items": objects}))
    return str(tmp_path / "cluster.json")


def test_strategies_side_by_side(inventory):
    """The tainted node gets nothing. The task that fits nowhere is shown as well."""
    done = run_command(["sim", "place", inventory, "--strategy", "kube", "--strategy", "binpack", "-o", "json"])
    rows = {row["node"]: row["tasks"] for row in json.loads(done.out)}
    packed = {name: tasks["binpack"] for name, tasks in rows.items()}
    assert {name: (tasks["now"], tasks["kube"]) for name, tasks in rows.items()} == {
        "(pending)": (0, 1),
        "n1": (0, 2),
        "n2": (4, 2),
    }
    assert sorted(packed.values()) == [0, 1, 4]
    assert "The start is an empty cluster, and not the placement in" in done.err


def test_one_service(inventory):
    done = run_command(["sim", "place", inventory, "--service", "web"])
    assert [line.split() for line in done.out.splitlines()] == [
        ["NODE", "NOW", "SPREAD"],
        ["n1", "2"],
        ["n2", "4", "2"],
    ]
    done = run_command(["sim", "place", inventory, "--service", "wbe"])
    assert (done.code, done.err) == (4, f"Error: {inventory} has no service 'wbe'; did you mean \"web\"?\n")


def test_nodes_that_are_down_get_no_task(tmp_path):
    """They are down from the beginning, not only when their heartbeats are missed."""
    nodes = [
        {
            "ID": name,
            "Spec": {"Role": "worker", "Availability": availability},
            "Description": {"Hostname": name, "Resources": {"NanoCPUs": 4 * 10**9, "MemoryBytes": 1 << 33}},
            "Status": {"State": "ready"},
        }
        for name, availability in (("n1", "active"), ("n2", "drain"))
    ]
    service = {
        "ID": "s",
        "CreatedAt": "",
        "Spec": {"Name": "web", "Mode": {"Replicated": {"Replicas": 3}}, "TaskTemplate": {}},
    }
    (tmp_path / "swarm.json").write_text(json.dumps([*nodes, service]))
    done = run_command(["sim", "place", str(tmp_path / "swarm.json"), "-o", "json"])
    assert json.loads(done.out) == [{"node": "n1", "tasks": {"spread": 3}}]
