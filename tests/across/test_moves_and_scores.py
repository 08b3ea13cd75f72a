"""No plan of moves leaves a score or soft term that takes precedence worse, and none starts a move by itself."""

import json
from collections import Counter
from pathlib import Path

import numpy as np
import pytest
from test_scale_down import on_nodes

from swarmlab import api
from swarmlab.plugin import Placement
from swarmlab.plugin.running_problem import find_worse_targets
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.facts.data_nodes import PROMISE_EXTENSION
from swarmlab.sim import run_scenario
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task

APART = {"swarmlab.affinity.a": "service!=self domain=zone decides=yes"}
SSD = "@hookimpl\ndef swarmlab_score(node):\n    return node.name == 'w1'\n"
#: It reads no targets, so only the guard can stop it.
TO_W2 = """@hookimpl
def swarmlab_rebalance(cluster):
    return [task.move_to(cluster.node('w2')) for task in cluster.movable_tasks if task.node.name == 'w1'][:1]
"""
#: It takes the first target.
REFILL = """@hookimpl
def swarmlab_rebalance(cluster):
    for task in sorted(cluster.movable_tasks, key=lambda task: task.service.name):
        for node in task.targets:
            if node.count(task.service) <= task.node.count(task.service) - 2:
                return task.move_to(node)
"""
HALF = """@hookimpl
def swarmlab_scale_down(task):
    return task.node.name != 'w1'
"""


@pytest.fixture
def write(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def write_plugin(name, text):
        Path(f"{name}.py").write_text(f"from swarmlab.plugin import hookimpl\n{text}")
        return str(tmp_path / f"{name}.py")

    return write_plugin


def play(strategy, *plugins, **scenario):
    Path("story.yml").write_text(json.dumps({"until": "8m", **scenario}))
    return run_scenario("story.yml", strategy, plugins=plugins)


def count_zones(tasks):
    return dict(Counter(node[0] for node in Counter(tasks).elements()))


@pytest.mark.parametrize("strategy", ["rebalance", "optimal-moves"])
def test_two_moves_together_keep_a_soft_term(write, strategy):
    result = play(
        strategy,
        nodes=[{"name": zone, "count": count, "labels": {"zone": zone}} for zone, count in (("a", 3), ("b", 2))]
        + [{"name": "c", "labels": {"zone": "c"}}],
        services={
            "db": {"constraints": ["node.hostname==b1"]},
            "web": {"replicas": 6, "cpus": 1, "memory": "1GiB", "labels": APART},
        },
        events=[{"at": "50s", "join": {"name": "bigger", "cpus": 8, "labels": {"zone": "b"}}}],
    )
    assert count_zones(result.tasks["web"]) == {"a": 2, "b": 2, "c": 2}


def find_worse(before, after, *others, labels=APART, **asks):
    """Return the targets that are worse, if `web` goes from these nodes to those. A zone is a first letter."""
    web = a_service("web", len(before), labels=labels, **asks)
    nodes = [a_node(name, cpus=2, labels={"zone": name[0]}) for name in sorted({*before, *after})]
    host = Host.load("spread", ["affinity"], strict=True)
    view = SchedulerHarness(nodes, web, on_nodes(web, *before), *others, host=host).seen(host)
    group, change = view.group_of("web"), np.array([after.count(node) - before.count(node) for node in view.nodes.ids])
    worse = find_worse_targets(view.after(Placement.of(group.id, change)), group, change)
    return [node for node, count in zip(view.nodes.ids, worse, strict=True) if count]


@pytest.mark.parametrize(
    ("before", "after", "is_worse"),
    [
        ("a1 a2 b1 b2 c1 c1", "a1 a2 a3 b2 b3 c1", True),
        ("a1 a2 b1 b2 c1 c1", "a1 a3 b2 b3 c1 c2", False),
        ("a1 a1 a1 a1 b1", "a1 a1 b1 b2 c1", False),
        ("a1 a1 b1", "a1 b1 b2", False),
        ("a1 b1", "b1 b2", True),
    ],
)
def test_moves_are_worse_if_the_zones_end_less_even(before, after, is_worse):
    assert bool(find_worse(before.split(), after.split())) == is_worse


def test_each_target_takes_the_best_source_that_it_can():
    labels = {"swarmlab.affinity.a": "node.labels.zone==a decides=yes"}
    assert find_worse(["a1", "b1"], ["a2", "b2"], labels=labels) == []
    assert find_worse(["a1", "b1"], ["b2", "b3"], labels=labels) == ["b3"]


@pytest.mark.parametrize(("source", "target", "worse"), [("a1", "a2", ["a2"]), ("a2", "a1", [])])
def test_a_partner_does_not_leave_many_soft_followers_for_few(source, target, worse):
    follower = a_service("api", 3, labels={"swarmlab.affinity.a": "service==web decides=yes"})
    nodes = ("a1", "a1", "a2")
    tasks = [a_task(f"f{at}", follower, node=node, state=api.TaskState.RUNNING) for at, node in enumerate(nodes)]
    assert find_worse([source], [target], follower, tasks, labels={}) == worse


def test_tasks_that_avoid_a_service_are_not_its_followers():
    rival = a_service("api", 3, labels={"swarmlab.affinity.a": "service!=web max=9 decides=yes"})
    tasks = [a_task("rival", rival, node="a1", state=api.TaskState.RUNNING)]
    assert find_worse(["a1"], ["a2"], rival, tasks, labels={}) == []


def test_a_partner_leaves_a_preferred_node_for_a_task_that_needs_it(write, swarm):
    cluster = swarm(f"--strategy spread --plugin {write('ssd', SSD)} --plugin {write('mover', TO_W2)}")
    cluster.type("service create --name db --replicas 2 nginx")
    cluster.type("service create --name web --constraint node.hostname==w2 nginx")
    cluster.type("service update --label-add swarmlab.affinity.a=service==db web")
    cluster.pass_time("10m")
    assert cluster.running("db") == {"w1": 1, "w2": 1}


def test_the_moves_of_a_plugin_keep_the_score_of_another(write, swarm):
    cluster = swarm(f"--strategy spread --plugin {write('ssd', SSD)} --plugin {write('mover', TO_W2)}")
    cluster.type("service create --name web --replicas 2 nginx")
    cluster.pass_time("10m")
    assert cluster.running("web") == {"w1": 2}
    assert "the target is less preferred, by ssd" in " ".join(cluster.run("rebalance plan").out.split())


def test_a_plugin_may_overrule_its_own_score(write):
    result = play(
        "spread", write("both", SSD + TO_W2), nodes=[{"name": "w", "count": 2}], services={"web": {"replicas": 2}}
    )
    assert result.moves


def test_the_targets_of_a_plugin_include_nodes_that_its_own_score_likes_less(write):
    plugin = write("both", SSD + REFILL)
    result = play("spread", plugin, nodes=[{"name": "w", "count": 2}], services={"web": {"replicas": 2}})
    assert result.moves


def test_its_own_score_does_not_let_it_overrule_another(write):
    plugins = write("both", SSD + TO_W2), write("ssd", SSD)
    assert not play("spread", *plugins, nodes=[{"name": "w", "count": 2}], services={"web": {"replicas": 2}}).moves


def test_only_the_task_that_violates_a_rule_may_lose_its_score(write, swarm):
    cluster = swarm(f"--strategy spread --plugin {write('ssd', SSD)} --plugin {write('mover', TO_W2)}")
    cluster.type("node update --label-add kind=new w3", "service create --name web --replicas 2 nginx")
    cluster.type("service create --name api --label swarmlab.affinity.a=node.labels.kind==new nginx")
    cluster.type("node update --label-rm kind w3")
    cluster.pass_time("10m")
    assert (cluster.running("web"), cluster.run("violations").code != 0) == ({"w1": 2}, True)


def test_a_task_leaves_a_preferred_node_that_a_filter_refuses(write, swarm):
    closing = "@hookimpl\ndef swarmlab_filter(node):\n    return 'closed' not in node.labels\n"
    cluster = swarm(f"--strategy spread --plugin {write('ssd', SSD)} --plugin {write('mover', closing + REFILL)}")
    cluster.type("service create --name web --replicas 2 nginx", "node update --label-add closed=yes w1")
    cluster.pass_time("10m")
    assert cluster.running("web")["w1"] == 1


@pytest.mark.parametrize("change", ["--availability pause", "--label-add kind=old"])
def test_a_task_leaves_a_preferred_node_that_no_longer_suits_it(write, swarm, change):
    cluster = swarm(f"--strategy spread --plugin {write('ssd', SSD)} --plugin {write('mover', REFILL)}")
    cluster.type("service create --name web --replicas 2 --label 'swarmlab.affinity.a=node.labels.kind!=old' nginx")
    cluster.type(f"node update {change} w1")
    cluster.pass_time("10m")
    assert cluster.running("web")["w1"] == 1


@pytest.mark.parametrize("mover", [REFILL, TO_W2], ids=["targets", "no targets"])
@pytest.mark.parametrize("kind", ["new", "other"])
def test_a_task_leaves_a_preferred_node_only_for_a_better_choice_of_a_hard_term(write, swarm, mover, kind):
    cluster = swarm(f"--strategy spread --plugin {write('ssd', SSD)} --plugin {write('mover', mover)}")
    label = "swarmlab.affinity.a=node.labels.kind==new else any"
    cluster.type(
        f"service create --name web --replicas 2 --label '{label}' nginx", f"node update --label-add kind={kind} w2"
    )
    cluster.pass_time("10m")
    assert {*cluster.running("web")} - {"w1"} == ({"w2"} if kind == "new" else set())


def test_the_targets_of_a_task_lack_less_preferred_nodes(write):
    """Otherwise the plugin would spend all its calls on `api`."""
    result = play(
        "spread",
        write("mover", REFILL),
        nodes=[{"name": "w"}],
        services={
            "api": {"replicas": 2, "labels": {"swarmlab.affinity.a": "node.hostname==w decides=yes"}},
            "web": {"replicas": 2},
        },
        events=[{"at": "10s", "join": {"name": "new", "count": 12}}],
    )
    assert (result.tasks["api"]["w"], result.tasks["web"]["w"]) == (2, 1)


# Moves do not call the hook of a scale-down.


@pytest.mark.parametrize(("strategy", "has_note"), [("rebalance", True), ("spread", False)])
def test_a_simulation_says_if_moves_undo_the_choice_of_the_hook(write, strategy, has_note):
    result = play(
        strategy,
        write("half", HALF),
        nodes=[{"name": "w", "count": 2}],
        services={"web": {"replicas": 8}},
        events=[{"at": "1m", "scale": {"web": 4}}],
    )
    assert [note.partition(" to a node")[0] for note in result.notes] == [
        "half: moves have returned replicas of web"
    ] * has_note


def test_a_move_to_another_node_gets_no_note(write):
    result = play(
        "rebalance",
        write("half", HALF),
        nodes=[{"name": "w", "count": 2}],
        services={"web": {"replicas": 6}},
        events=[{"at": "1m", "scale": {"web": 5}}, {"at": "2m", "join": {"name": "new"}}],
    )
    assert (result.moves, result.notes) == (1, ())


@pytest.mark.parametrize(
    ("strategy", "code", "is_live", "warns"),
    [("rebalance", HALF, True, True), ("spread", HALF + TO_W2, True, False), ("rebalance", HALF, False, False)],
)
def test_a_live_cluster_warns_of_the_hook_beside_other_moves(write, strategy, code, is_live, warns):
    host = Host.load(strategy, [write("half", code)])
    harness = SchedulerHarness(a_node("n1"), host=host, hurried=is_live)
    warnings = [each.fields["warning"] for each in harness.records if each.name == "plugin-warning"]
    assert [each.partition(";")[0] for each in warnings] == [
        "the moves of rebalance may undo the choice of swarmlab_scale_down"
    ] * warns
    assert [text for _, text in host.list_notes() if "may undo" in text] == warnings


def test_an_attached_cluster_has_no_such_warning(write):
    """It chooses the replicas of a scale-down itself."""
    harness = SchedulerHarness(PROMISE_EXTENSION, host=Host.load("rebalance", [write("half", HALF)]), hurried=True)
    assert not [each for each in harness.records if each.name == "plugin-warning"]
