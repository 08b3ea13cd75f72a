"""The fault of a rule concerns only its service, and tasks that were placed meanwhile are repaired."""

import pytest

RULES = {
    "filter": "def swarmlab_filter(task, node):\n    return task.labels[KEY] and node.name != 'w3'",
    "limit": "def swarmlab_limit(group, nodes):\n"
    "    return group.labels[KEY] and Limit([int(name == 'w3') for name in nodes.hostnames], [99, 0], 'not w3')",
    "affinity": "def swarmlab_affinity(service):\n    return service.labels[KEY] and 'node.hostname!=w3'",
}


@pytest.fixture(params=RULES)
def failing(request, swarm, tmp_path):
    """A cluster whose rule keeps tasks from w3, but fails for `tools`; and the function that corrects it."""

    def write(key):
        text = f"from swarmlab.plugin import *\nKEY = {key!r}\n@hookimpl\n{RULES[request.param]}\n"
        (tmp_path / "mine.py").write_text(text)

    write("data")
    cluster = swarm(f"--strategy rebalance --plugin {tmp_path}/mine.py")
    cluster.type("service create --name vault --replicas 4 --label data=1 --label team=1 nginx")
    cluster.type("service create --name tools --replicas 3 --label team=1 --label swarmlab.priority=1 nginx")
    return cluster, write


def test_other_services_keep_the_rule_and_their_moves(failing):
    cluster, _ = failing
    cluster.type("node update --availability drain w1")
    assert cluster.running("vault") == {"w2": 4}
    cluster.type("node update --availability active w1")
    cluster.pass_time("10m")
    assert cluster.running("vault") == {"w1": 2, "w2": 2}
    assert "w1" not in cluster.running("tools"), "no task moves while its rule is unknown"


def test_a_manual_plan_has_the_moves_of_other_services(failing):
    cluster, _ = failing
    cluster.type("rebalance pause", "node update --availability drain w1", "node update --availability active w1")
    cluster.pass_time("10m")
    assert "vault." in cluster.run("rebalance plan").out


def test_misplaced_tasks_are_reported_and_moved_once_the_rule_works(failing):
    cluster, write = failing
    assert cluster.running("tools") == {"w1": 1, "w2": 1, "w3": 1}
    write("team")
    cluster.type("rebalance pause", "plugin reload")
    assert "w3" in cluster.run("violations").out
    cluster.type("rebalance resume")
    cluster.pass_time("10m")
    assert (set(cluster.running("tools")), cluster.run("violations").code) == ({"w1", "w2"}, 0)


def test_a_leader_that_differs_from_the_policy_moves_nothing(swarm):
    cluster = swarm("--strategy rebalance", workers=2)
    cluster.type("service create --name web --replicas 4 nginx", "node update --availability drain w1")
    cluster.cluster.host.differing_plugins = ("mine",)
    cluster.type("node update --availability active w1")
    cluster.pass_time("10m")
    assert cluster.running("web") == {"w2": 4}
    assert "the leader differs from the cluster in mine" in " ".join(cluster.run("rebalance plan").out.split())


def test_a_digest_does_not_hide_an_image_from_a_rule(swarm, tmp_path):
    rule = "def swarmlab_filter(task, node):\n    return task.image != 'redis:7' or node.name == 'w2'"
    (tmp_path / "mine.py").write_text(f"from swarmlab.plugin import hookimpl\n@hookimpl\n{rule}\n")
    cluster = swarm(f"--plugin {tmp_path}/mine.py")
    cluster.type(f"service create --name db --replicas 2 redis:7@sha256:{'0' * 64}")
    assert cluster.running("db") == {"w2": 2}
