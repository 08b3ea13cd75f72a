"""The fault of a rule concerns only its service, and tasks that were placed while it was disabled are repaired."""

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
    assert cluster.running("tools") == {}


def test_a_manual_plan_has_the_moves_of_other_services(failing):
    cluster, _ = failing
    cluster.type("rebalance pause", "node update --availability drain w1", "node update --availability active w1")
    cluster.pass_time("10m")
    assert "vault." in cluster.run("rebalance plan").out


def test_the_tasks_start_after_a_reload_of_the_corrected_rule(failing):
    cluster, write = failing
    write("team")
    cluster.type("plugin reload")
    assert set(cluster.running("tools")) == {"w1", "w2"}


def test_tasks_that_were_placed_while_it_was_disabled_are_reported_and_moved_once_it_is_enabled(failing):
    cluster, write = failing
    explanation = " ".join(cluster.type("explain tools.1").split())
    assert "run 'swarmlab plugin disable mine'" in explanation
    assert "w1 no: mine: its rule has failed" in explanation
    assert cluster.type("plugin disable mine", "plugin disable mine") == "mine\n"
    assert cluster.running("tools") == {"w1": 1, "w2": 1, "w3": 1}
    [row] = (line.split() for line in cluster.type("plugin ls").splitlines() if line.startswith("mine"))
    assert row[:4] == ["mine", "plugin", "yes", "disabled"]
    write("team")
    cluster.type("plugin reload")
    cluster.pass_time("10m")
    assert cluster.running("vault") == {"w1": 2, "w2": 2}, "no task moves to a node that the rule would refuse"
    assert "the rule of mine is disabled" in " ".join(cluster.run("rebalance plan").out.split())
    cluster.type("plugin enable mine")
    cluster.pass_time("10m")
    assert (set(cluster.running("tools")), cluster.run("violations").code) == ({"w1", "w2"}, 0)


def test_violations_lists_what_was_placed_against_a_disabled_rule(failing):
    cluster, write = failing
    write("team")
    cluster.type("rebalance pause", "plugin disable mine", "plugin reload", "plugin enable mine")
    assert "w3" in cluster.run("violations").out


@pytest.mark.parametrize("command", ["disable", "enable"])
@pytest.mark.parametrize(
    ("name", "words"), [("qota", "Its plugins: affinity, quota"), ("binpack", "it is a strategy, wanted: a plugin")]
)
def test_only_a_plugin_of_the_cluster_can_be_disabled(swarm, command, name, words):
    result = swarm("--strategy binpack --plugin quota").run(f"plugin {command} {name}")
    assert (result.code, words in " ".join(result.err.split())) == (4, True), result.err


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
