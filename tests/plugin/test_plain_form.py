"""The objects of the plain form, the names and results that both forms accept, and the notes about plugins."""

import random
from collections import Counter
from pathlib import Path

import numpy as np
import pytest

from swarmlab.laboratory import run_workload
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.plugin import (
    MINUTE,
    Limit,
    Move,
    Placement,
    PluginError,
    Refusals,
    Scores,
    Strategy,
    TaskState,
    Term,
    apart,
    hookimpl,
    together,
)
from swarmlab.plugin_host.host import Host
from swarmlab.sim import load_scenario, play_scenario
from swarmlab.testing import MIB, SchedulerHarness, a_node, a_service, plan_rebalance, tasks_of
from tests.plugin.hook_builders import a_host, counts, place

NODES = [
    a_node(f"n{at}", cpus=4, memory=2048 * MIB, generic="gpu=2", labels={"zone": zone}) for at, zone in enumerate("aab")
]
WEB = a_service("web", 3, cpus=0.5, memory=256 * MIB, generic="gpu=1", labels={"team": "red"})


def in_stack(stack, name, replicas=1, **labels):
    return a_service(f"{stack}_{name}", replicas, labels={"com.docker.stack.namespace": stack, **labels})


def test_objects_have_names_cores_and_the_tasks_of_this_decision():
    seen = []

    def score(task, node, cluster):
        if node == "host-n0" and len(cluster.tasks) == 1:
            [before], service = node.tasks, cluster.service("web")
            seen.extend(map(repr, (node, task, before, service)))
            assert (node.total("gpu"), node.free("gpu"), task.needs("gpu"), node.measured_cpus) == (2, 1, 1, 0.5)
            assert (node.role, task.labels["team"], task.service.replicas) == ("worker", "red", 3)
            assert (before.node, service.tasks, cluster.node("n9")) == (node, [before], None)
            assert node.labels["node.labels.zone"] == node.label("topology.kubernetes.io/zone") == "a"

    place(a_host(score=score), NODES, WEB)
    assert seen == [
        "<node host-n0, 3.5 of 4 cores and 1.75 of 2 GiB free, labels {'zone': 'a'}>",
        "<task web on no node yet, 0.5 cores and 0.25 GiB>",
        "<task web on host-n0, 0.5 cores and 0.25 GiB>",
        "<service web, 3 replicas, each with 0.5 cores and 0.25 GiB, labels {'team': 'red'}>",
    ]


@pytest.mark.parametrize("seed", range(5))
def test_the_lists_of_tasks_agree_with_the_counts_of_any_branch(seed):
    rng = random.Random(seed)
    host = a_host(measure=lambda cluster: dict(Counter(f"{task.node.id}_{task.service}" for task in cluster.tasks)))
    views = [place(host, NODES, a_service("a", 4), a_service("b", 4)).seen(host)]
    for _ in range(40):
        view = rng.choice(views)
        change = np.maximum([rng.randint(-2, 2) for _ in NODES], -view.nodes.tasks_of("a"))
        move = Move(rng.choice(view.tasks_of("b")).id, rng.choice(view.nodes.ids), "")
        views.append(view := view.after(rng.choice([Placement.of(view.group_of("a").id, change), move])))
        expected = {f"n{at}_{name}": count for name in "ab" for at, count in enumerate(view.nodes.tasks_of(name))}
        assert host.sample_measures(view) == +Counter(expected)


def test_a_generator_sees_its_earlier_moves():
    def rebalance(cluster):
        for task in cluster.movable_tasks:
            if len(task.node.tasks) > 2:
                yield task.move_to(min(task.targets, key=lambda node: len(node.tasks)))

    web = a_service("web", 6)
    harness = SchedulerHarness(NODES, web, host=a_host(rebalance=rebalance))
    harness.create(*tasks_of(web, 6, node="n0", state=TaskState.RUNNING))
    harness.pass_time(10 * MINUTE)
    assert sorted(move.to for move in plan_rebalance(harness).moves) == ["n1", "n1", "n2", "n2"]


def test_a_goal_has_the_same_costs_in_both_forms():
    def plainly(node):
        return len(node.tasks) ** 2 + 7 * node.count("db") * (node.cpus - node.free_cpus)

    def columns(contents):
        return contents.tasks**2 + 7 * contents.tasks_of("db") * contents.cpu / 1e9

    for cost in (plainly, columns):
        host = a_host("optimal", cost=cost)
        view = place(host, NODES, WEB, in_stack("shop", "db", 3)).seen(host)
        assert sorted(view.node_costs(view.node_contents())) == [1, 4, 9]


def test_a_score_may_rely_on_the_filter():
    host = a_host(filter=lambda node: node.labels["zone"] == "b", score=lambda node: {"b": 1}[node.labels["zone"]])
    assert counts(place(host, NODES, a_service("web", 2))) == [0, 0, 2]


@pytest.mark.parametrize(
    "hooks",
    [
        {"affinity": lambda: apart("web", "db")},
        {"affinity": lambda: apart("db", "web")},
        {"affinity": lambda service: Term(service="db", avoid=True) if service == "shop_web" else None},
        {"affinity": lambda task: ["service!=db"] * (task.service in {"web"})},
        {"filter": lambda task, node: task.service != "web" or not node.count("db")},
    ],
)
def test_a_short_name_means_the_service_of_the_own_stack(hooks):
    services = [in_stack("blog", "db", 3), in_stack("shop", "db"), in_stack("shop", "web", 4)]
    harness = SchedulerHarness(NODES, [*services, in_stack("blog", "web", 0)], host=a_host(**hooks))
    for each in services:
        harness.create(*tasks_of(each, each.spec.replicated.replicas))
    assert (counts(harness, "shop_db"), counts(harness, "shop_web")) == ([1, 0, 0], [0, 2, 2])


@pytest.mark.parametrize(
    "hooks",
    [
        {"score": lambda nodes: [node.labels["zone"] == "b" and node.free_cpus for node in nodes]},
        {"score": lambda nodes: Scores([0, 0, 1])},
        {"score": lambda node: 0 if node.name == "host-n2" else -float("inf")},
        {"filter": lambda nodes: Refusals([zone == "a" for zone in nodes.label("zone")], "no")},
        {"limit": lambda: Limit([0, 0, 1], [0, 1], "no")},
        {"affinity": lambda: Term(node="zone == b", avoid=False)},
    ],
)
def test_a_result_with_one_meaning_is_accepted(hooks):
    assert counts(place(a_host(**hooks), NODES, a_service("web"))) == [0, 0, 1]


@pytest.mark.parametrize(
    ("hooks", "words"),
    [
        ({"score": lambda node: node.labels["zone"]}, "gave 'a' for the node host-n0, wanted a number"),
        ({"score": lambda node: float("nan")}, "gave nan for the node host-n0"),
        ({"score": lambda node: node.labels["price"]}, "KeyError: 'price'"),
        ({"score": lambda node: node.cpu_free}, "it has name, labels, role, cpus, free_cpus"),
        ({"score": lambda task, nodes: 1}, "write def swarmlab_score(task, node, cluster)"),
        ({"score": lambda task, node: task.node == node}, "the task has no node yet"),
        ({"score": lambda nodes: [len(node.tasks) for node in nodes]}, "only the object API has this attribute"),
        ({"filter": lambda node: node.labels["zone"]}, "wanted True to allow it"),
        ({"filter": lambda nodes: nodes.ready}, "or take the arguments `task, node`"),
        ({"affinity": lambda: Term(topology="zone")}, "Term takes service, label, node, avoid, domain"),
        ({"affinity": lambda: apart("web", ["db"])}, "wanted one service"),
    ],
)
def test_any_other_result_gets_its_line_and_the_wanted_form(hooks, words):
    with pytest.raises(PluginError, match=r"test_plain_form.py, line \d+") as caught:
        place(a_host(**hooks), NODES, WEB)
    assert words in str(caught.value)


@pytest.mark.parametrize(
    ("hooks", "words"),
    [
        ({"affinity": lambda: apart("web", "wbe")}, "the service 'wbe', which has never existed; did you mean web?"),
        ({"affinity": lambda: apart("web", "web", by="rack")}, "the node label 'rack'"),
        ({"filter": lambda task: task.service != "wbe"}, "the service 'wbe'"),
        ({"filter": lambda task: "taem" not in task.labels}, "the service label 'taem'"),
        ({"score": lambda node: node.count("wbe")}, "the service 'wbe'"),
        ({"score": lambda node: node.labels.get("zoen") == "a"}, "did you mean zone?"),
        ({"score": lambda node: node.free("tpu")}, "the resource 'tpu'"),
        ({"score": lambda nodes: nodes.tasks_of("wbe")}, "the service 'wbe'"),
        ({"score": lambda nodes: nodes.label("node.labels.disk") == "ssd"}, "the node label 'disk'"),
        ({"score": lambda nodes: nodes.cpu_free > 3}, "has preferred no node to another; columns count nano-CPUs"),
        ({"filter": lambda node: True}, "has refused no node"),
        ({"filter": lambda node: False}, "has refused every node for web"),
        ({"score": lambda: Scores([0, 0, 1])}, "spread has overruled its score for web"),
        ({"score": lambda: Scores([0, 0, 1]), "is_static": True}, "spread has overruled its score for web"),
        ({"affinity": lambda: "node.labels.zone==b weight=9"}, "spread has overruled its term"),
    ],
)
@pytest.mark.quick
def test_a_note_names_what_was_probably_not_meant(hooks, words):
    place(host := a_host(**hooks), NODES, a_service("web", 3, labels={"team": "red"}))
    [row] = (row for row in host.list_plugins() if row.name == "mine")
    assert words in row.notes[0]


def test_a_name_that_comes_later_gets_no_note():
    host = a_host(score=lambda task, node: node.free_cpus + node.count("db") + ("disk" in node.labels))
    harness = place(host, NODES, WEB)
    assert len(host.list_notes()) == 2
    harness.create(db := a_service("db"), a_node("n3", labels={"disk": "ssd"}), *tasks_of(db, 1))
    harness.remove(type(NODES[0]), "n3")
    assert host.list_notes() == []


FILE = """
from swarmlab.plugin import Move, hookimpl

@hookimpl
def swarmlab_filter(task, node):
    return task.service == "wbe" or len(node.tasks) < 2

@hookimpl
def swarmlab_rebalance(view, nodes):
    if nodes.index("late") is not None and not view.tasks_on("late", "web"):
        return [Move(task, "late", "by name") for task in view.movable_tasks("web")[:1]]

@hookimpl
def swarmlab_measure(view):
    if "web" in view.services:
        assert view.services["web"].id == view.group_of("web").service
        assert len([task for task in view.tasks_of("web") if task.active]) == view.nodes.tasks_of("web").sum()
        return {"most": max(node.count("web") for node in view.nodes)}
"""


def test_names_and_notes_cross_to_the_plugin_process(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("mine.py").write_text(FILE)
    Path("one.yml").write_text(
        "{description: A node joins., nodes: [{name: w, count: 3}], services: {web: {replicas: 4, cpus: 1}},"
        " events: [{at: 60s, join: {name: late}}], until: 3m}"
    )
    result = simulate(Run(workload="one.yml", strategy="binpack", plugins=("./mine.py",), metrics=("moves", "most")))
    assert (result.metrics["moves"], round(result.metrics["most"])) == (1, 2)
    assert result.notes[:1] == ("mine: it names the service 'wbe', which has never existed; did you mean web?",)


@pytest.mark.parametrize(
    ("hooks", "wanted"),
    [
        ({"filter": lambda task, node: task.service not in node.tasks}, [1, 1, 1]),
        ({"filter": lambda node: False if node.labels["zone"] == "a" else None}, [0, 0, 4]),
        ({"score": lambda node: (0, 1) if node.labels["zone"] == "b" else None}, [0, 0, 4]),
    ],
)
def test_a_rule_holds_for_replicas_that_arrive_one_by_one(hooks, wanted):
    harness = SchedulerHarness(NODES, web := a_service("web", 4), host=a_host(**hooks))
    for task in tasks_of(web, 4):
        harness.create(task)
    assert counts(harness) == wanted


@pytest.mark.parametrize(
    ("hooks", "error"),
    [
        ({"filter": lambda node: node.labels["zone"] == "b" or None}, "gave None for the node host-n0, wanted True"),
        (
            {"score": lambda node: (1, node.labels["zone"])},
            "gave 'a' for the node host-n0, wanted in its tuple a number",
        ),
    ],
)
def test_a_result_with_two_meanings_is_refused(hooks, error):
    with pytest.raises(PluginError, match=error):
        place(a_host(**hooks), NODES, WEB)


def test_a_filter_about_the_size_of_a_group_holds_for_all_its_tasks():
    host = a_host(filter=lambda group: Refusals([group.count >= 3, False, False], "too small for large groups"))
    assert counts(place(host, NODES, a_service("web", 4))) == [0, 2, 2]


def test_the_inherited_place_reads_the_score_of_a_plugin_for_each_task():
    class Reversed(Strategy):
        name = "reversed"

        def place(self, groups, view):
            return super().place(groups[::-1], view)

    plugins = a_host(score=lambda nodes: Scores(1.0 * (nodes.tasks == nodes.tasks.min()))).hooks.plugins
    assert counts(place(Host(Reversed(), plugins, strict=True), NODES, WEB)) == [1, 1, 1]


def test_a_preference_places_nothing_that_the_strategy_holds_back():
    class Whole(Strategy):
        name = "whole"

        def place(self, groups, view):
            return super().place([each for each in groups if view.capacity(each).sum() >= each.count], view)

    host = Host(Whole(), a_host(score=lambda node: node.labels["zone"] == "b").hooks.plugins, strict=True)
    assert counts(place(host, NODES, a_service("one", 1), a_service("many", 20, cpus=1))) == [0, 0, 1]


def test_a_task_grows_older_while_it_waits():
    harness = place(a_host(filter=lambda task: task.age_seconds > 30), NODES[:1], a_service("web", 1))
    assert harness.pending()
    harness.pass_time(MINUTE)
    harness.create(NODES[1])
    assert not harness.pending()


def test_tasks_without_a_service_have_the_name_of_their_kind():
    names = set()

    @hookimpl
    def swarmlab_filter(task, node):
        names.update(str(each.service) for each in (task, *node.tasks))
        return True

    run_workload("poisson:tasks=5,cpu=1,memory=1GiB", cluster="2x8cpu/32GiB", plugins=[swarmlab_filter])
    assert [bool(name) for name in names] == [True]


def test_a_tuple_adds_its_first_entry_to_other_preferences():
    def score(node):
        return 100 * (node.labels["zone"] == "a"), node == "host-n1"

    plugins = {"other": a_host(score=lambda node: 5 * (node == "host-n2")).hooks.plugins["mine"]}
    host = a_host(score=score)
    assert counts(place(Host(host.strategy, {**host.hooks.plugins, **plugins}), NODES, a_service("web", 2))) == [
        0,
        2,
        0,
    ]


def play(tmp_path, services, **hooks):
    (file := tmp_path / "s.yml").write_text(
        f"{{description: d, nodes: [{{name: w, count: 2}}], services: {services}, until: 20m}}"
    )
    return play_scenario(load_scenario(file), a_host(**hooks), "s")


@pytest.mark.parametrize(("replicas", "why"), [(1, "it has one replica"), (2, "rebalance_every")])
@pytest.mark.quick
def test_a_run_names_the_move_that_a_plugin_could_not_propose(replicas, why, tmp_path):
    def rebalance(cluster):
        return [task.move_to(task.targets[0]) for task in cluster.movable_tasks if task.age_seconds > 600]

    [note] = play(tmp_path, {"web": {"replicas": replicas}}, rebalance=rebalance).held_back.to_notes()
    assert (note[:20], why in note) == ("mine would move web.", True)


def test_a_run_says_what_a_term_has_cost(tmp_path):
    services = {"web": {"replicas": 2}, "api": {"replicas": 2}}
    [why] = play(tmp_path, services, affinity=lambda: apart("web", "api")).pending.values()
    assert why.startswith("2 pending: no suitable node")
    [note] = play(tmp_path, services, affinity=lambda: apart("web", "api", hard=False)).notes
    assert "could not be kept" in note


def test_a_filter_about_ages_is_called_again_as_time_passes(tmp_path):
    result = play(
        tmp_path, {"web": {"replicas": 6}}, filter=lambda node: all(each.age_seconds > 60 for each in node.tasks)
    )
    assert sum(result.tasks["web"].values()) == 6


@pytest.mark.parametrize("sizes", [(4, 1), (1, 4)])
def test_the_smaller_of_two_services_that_stay_apart_gets_a_node(sizes):
    assert not place(
        a_host(affinity=lambda: apart("web", "db")), NODES, *map(a_service, ("web", "db"), sizes)
    ).pending()


@pytest.mark.parametrize(
    ("terms", "note"),
    [
        ([together("web", "db"), together("db", "web")], "each need the other"),
        (apart("web", "web", by="zone"), "without the label zone, such as host-bare,"),
    ],
)
def test_a_term_that_cannot_mean_what_it_says_gets_a_note(terms, note):
    place(host := a_host(affinity=lambda: terms), [*NODES, a_node("bare")], WEB, a_service("db", 1))
    assert [note in text for _, text in host.list_notes()] == [True]
