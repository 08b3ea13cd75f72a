"""The shortcuts for pure code decide as the obvious loop does, also beside impure and faulty code."""

import random
from collections import Counter
from types import SimpleNamespace

import pytest
from msgspec.structs import replace
from support.suite.size_limits import SHORTCUTS, with_tiny
from swarmlab_plugins import affinity

from swarmlab import api
from swarmlab.plugin import Placement, Refusals, Strategy, hookimpl
from swarmlab.plugin_host.discovery.registry import create_strategy
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.placement import jumps, ladders, look_ahead, stepwise
from swarmlab.plugin_host.plain import plain_calls
from swarmlab.scheduling.scheduler.views.view import SchedulerView
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task, tasks_of
from tests.plugin.hook_builders import a_host, counts, place

GIB = 2**30
MODULE = """
import math, random
import numpy as np
from swarmlab.plugin import Refusals, Scores
COSTS, LOG, DICE = {"a": 3, "b": 1.5}, [], random.Random(5)
def rent(node):
    try:
        return float(node.labels["rent"])
    except KeyError:
        return 4
def most_in_a_zone(task, nodes):
    zones = {}
    for each in nodes:
        zones[each.label("zone")] = zones.get(each.label("zone"), 0) + each.count(task.service)
    return max(zones.values())
def log(value):
    LOG.append(value)
    return len(LOG) % 3
def raise_costs():
    COSTS["a"] = COSTS["a"] % 5 + 1
    return 1
"""
OWN_NODE = [
    *(
        "node.free_cpus",
        "node.free_memory_gib",
        "node.cpus",
        "node.count(task.service)",
        "len(node.tasks)",
        "task.cpus",
    ),
    *("node.count('s0')", "node.count('batch')", "rent(node)", "COSTS.get(node.label('zone'), 2)", "bool(node.tasks)"),
    *("('rent' in node.labels)", "len(node.labels)", "node.free('disk')", "node.total('disk')", "int(node.name[-1])"),
    *("sum(each.cpus for each in node.tasks)", "any(each.service == 's1' for each in node.tasks)", "3", "node.age"),
    *("sum(each.age_seconds + each.run_time for each in node.tasks)", "(node.role == 'worker')", "(node == 'n1')"),
]
OTHER_NODES = [
    *("max(each.free_cpus for each in cluster.nodes)", "len(cluster.tasks)", "most_in_a_zone(task, cluster.nodes)"),
    *("len(task.service.tasks)", "node.measured_cpus", "(node in cluster.nodes[:3])", "cluster.now_seconds"),
    *("sum(each.node.free_cpus for each in node.tasks)", "sum(each is node for each in cluster.nodes[::2])"),
]
IMPURE = ["DICE.random()", "cluster.rng.random()", "log(node.name)", "raise_costs()"]
FAULTY = [
    *("1 / (node.count(task.service) - 3)", "1 / node.free_cpus", "float(node.labels['rent'])", "task.slot"),
    *("(math.nan if len(node.tasks) == 5 else 1)", "('many' if len(node.tasks) > 6 else 0)"),
]
COLUMNS = [
    *("nodes.cpu_free / 1e9", "nodes.tasks", "nodes.tasks_of(group.service)", "1 * (nodes.label('zone') == 'a')"),
    *("nodes.usage('memory')", "np.where(nodes.tasks > 2, 5, nodes.cpu_total / 1e9)", "1 / (nodes.tasks - 4.5)"),
    *("nodes.tasks - nodes.tasks.mean()", "nodes.tasks * nodes.tasks[0]", "nodes.tasks + log(0)"),
]
JOINS = ["({} + {})", "({} - {})", "({} * {})", "{} / (1 + abs({}))", "(-({}) - {})"]
PLAIN_JOINS = [*JOINS, "min({}, {})", "({} > {})", "({} // 2 + {} % 2)", "({} if {} > 1 else 2)", "({} and {})"]


def write_value(rng, parts, joins):
    if rng.random() < 0.4:
        return rng.choice(["{}", "-({})"]).format(rng.choice(parts))
    return rng.choice(joins).format(rng.choice(parts), rng.choice(parts))


def write_function(rng, name, first=""):
    """Return the source of a filter or a score."""
    if rng.random() < 0.2:
        value = write_value(rng, COLUMNS, JOINS)
        scores = rng.choice([f"Scores({value}, 2, decides=True)", f"Scores(1 / (1 + abs({value})))"])
        result = f"Refusals({value} > {rng.randint(2, 6)}, 'too much')" if "filter" in name else scores
        return f"def {name}({first}group, nodes):\n    return {result}\n"
    parts = rng.choice(
        [OWN_NODE[:6]] * 3 + [OWN_NODE] * 4 + [OWN_NODE[:6] + each for each in (OTHER_NODES, IMPURE, FAULTY)]
    )
    value = write_value(rng, parts, PLAIN_JOINS)
    if "filter" in name:
        value = f"bool({value} <= {rng.randint(1, 6)}) or node.free_cpus > 5"
    elif rng.random() < 0.25:
        value += f", {write_value(rng, parts, PLAIN_JOINS)}"
    return f"def {name}({first}task, node, cluster):\n    return {value}\n"


def write_code(rng):
    """Return the name of a strategy, {plugin: its hook}, and their source."""
    strategy = rng.choice(["spread"] * 3 + ["own"] * 3 + ["binpack", "rebalance", "least-allocated", "random"])
    hooks = [
        rng.choice(["score", "score", "filter"])
        for _ in range(rng.choice([0, 0, 1] if strategy == "own" else [1, 1, 2]))
    ]
    functions = {f"{hook}{number}": hook for number, hook in enumerate(hooks)}
    source = "".join(write_function(rng, name) for name in functions)
    return strategy, functions, source + (write_function(rng, "own", "self, ") if strategy == "own" else "")


def load_host(strategy, functions, source, *, strict):
    module = {"__name__": "mine"}
    exec(MODULE + source, module)
    plugins = {
        name: SimpleNamespace(**{f"swarmlab_{hook}": hookimpl(module[name])}) for name, hook in functions.items()
    }
    plugins["affinity"] = affinity
    if strategy == "own":
        placing = create_strategy(
            type(Strategy)("Own", (Strategy,), {"name": "own", "score": module["own"]}), {}, "own"
        )
    else:
        placing = Host.load(strategy).strategy
    return Host(placing, plugins, strict=strict, fallback=None if strict else Host.load("spread").strategy)


def draw_node(rng, number):
    labels = rng.choice([{"zone": "a"}, {"zone": "b", "rent": "2"}, {"zone": "b", "rent": "5"}])
    cpus = rng.choice([4, 8])
    return a_node(f"n{number}", cpus=cpus, memory=2 * cpus * GIB, labels=labels, generic="disk=9" * (cpus == 8))


def draw_needs(rng):
    rare = rng.choice([{}] * 5 + [{"max_replicas": 3}, {"preferences": ["node.labels.zone"]}, {"generic": "disk=2"}])
    return {"cpus": rng.choice([0, 0.25, 1]), "memory": rng.choice([0, GIB]), **rare}


RULES = [
    *[{}] * 8,
    {"port": 80},
    {"labels": {"swarmlab.affinity.apart": "service!=s0"}},
    {"labels": {"swarmlab.affinity.near": "service==s0 weight=2"}},
]


def play(seed):
    """Return all that three rounds with random code decide, with changes of the cluster between them."""
    rng = random.Random(seed)
    code = write_code(rng)
    host = load_host(*code, strict=rng.random() < 0.7)
    services = [
        a_service(f"s{number}", rng.choice([3, 8, 40]), **draw_needs(rng), **rng.choice(RULES)) for number in range(3)
    ]
    harness = SchedulerHarness(
        [draw_node(rng, number) for number in range(rng.choice([2, 7, 12]))], services, host=host
    )
    try:
        for service in services:
            tasks = [*tasks_of(service, service.spec.replicated.replicas)]
            kind, needs = api.Annotations(name="batch"), draw_needs(rng)
            needs["annotations"] = api.Annotations(labels=rng.choice([{}, {"swarmlab.job": service.id}]))
            tasks += [
                a_task(f"b{service.id}{at}", slot=0, service_annotations=kind, **needs)
                for at in range(rng.choice([0, 5]))
            ]
            harness.create(*tasks)
            harness.now += api.SECOND
            placed = [task.id for task in harness.view.tasks() if task.status.state == api.TaskState.ASSIGNED]
            for task in rng.sample(placed, min(3, len(placed))):
                harness.report(task, rng.choice([api.TaskState.RUNNING, api.TaskState.COMPLETE]))
            if rng.random() < 0.2:
                harness.change(
                    api.Node,
                    "n0",
                    spec=replace(draw_node(rng, 0).spec, availability=api.Availability(rng.randrange(2))),
                )
            harness.now += api.SECOND
    except api.PluginError as error:
        return code, str(error)
    decisions = [(task.id, task.node_id, task.status.err) for task in harness.view.tasks()]
    return code, decisions, harness.records, host.list_notes()


@pytest.mark.search(60, quick=10)
@with_tiny(SHORTCUTS)
def test_the_fast_way_decides_as_the_obvious_loop(seed, monkeypatch):
    monkeypatch.setattr(plain_calls, "MIN_SHARING", 1)
    monkeypatch.setattr(look_ahead, "MAX_ENTRIES", random.Random(seed).choice([30, 200_000]))
    fast = play(seed)
    monkeypatch.setattr(plain_calls, "MIN_SHARING", 10**9)
    monkeypatch.setattr(stepwise, "MIN_AHEAD", 10**9)
    monkeypatch.setattr(SchedulerView, "_serials", (0, 0, 0))  # Each call gets new objects.
    assert fast == play(seed)


@pytest.fixture(autouse=True)
def _no_time_limit(monkeypatch):
    for module in ladders, plain_calls:
        monkeypatch.setattr(module, "MAX_LADDER_SECONDS", 600)


@pytest.fixture
def work(monkeypatch):
    """Count the steps, the ladders, the jumps, and the calls for real nodes."""
    found = Counter()

    def count(owner, name, key):
        original = getattr(owner, name)
        monkeypatch.setattr(owner, name, lambda *given: found.update([key]) or original(*given))

    count(stepwise.StepwisePlanner, "_take_step", "steps")
    count(look_ahead.GroupLadders, "_compute", "ladders")
    count(jumps.GroupJumps, "_find_counts", "jumps")
    count(plain_calls.PlainCalls, "_list_calls", "calls for each node")
    return found


NODES = [a_node(f"n{at:03}", cpus=8 + at % 2, labels={"zone": "ab"[at % 2]}) for at in range(100)]


@pytest.mark.parametrize("strategy", ["spread", "binpack", "rebalance"])
@pytest.mark.parametrize(
    "hooks",
    [
        {"score": lambda task, node: node.free_cpus / (1 + node.count(task.service))},
        {"score": lambda node: node.labels["zone"] == "a"},
        {"filter": lambda task, node: node.free_cpus - task.cpus >= 2},
        {"score": lambda nodes: nodes.cpu_free / 1e9},
    ],
)
def test_equal_tasks_cost_a_few_steps(work, strategy, hooks):
    harness = place(a_host(strategy, **hooks), NODES, a_service("web", 1000, cpus=0.25))
    assert sum(counts(harness)) == 1000
    assert work["steps"] + work["jumps"] < 20
    assert work["calls for each node"] == 0


@pytest.mark.parametrize(
    ("score", "replicas", "expected"),
    [
        (lambda node: node.free_cpus, 7, 0),
        (lambda node: node.free_cpus, 8, 3),
        (lambda node: -sum(each.cpus for each in node.tasks), 16, 1),  # Only its first ladder shows what it reads.
        (lambda node: -sum(each.cpus for each in node.tasks), 17, 3),
    ],
)
def test_small_services_get_no_ladder(work, score, replicas, expected):
    harness = place(a_host(score=score), NODES, *(a_service(name, replicas, cpus=0.25) for name in "abc"))
    assert [sum(counts(harness, name)) for name in "abc"] == [replicas] * 3
    assert work["ladders"] == expected
    assert bool(work["jumps"]) == bool(expected)


def test_the_most_expensive_ladder_decides_whether_any_is_computed(work):
    costly = a_host(score=lambda node: -sum(each.cpus for each in node.tasks))
    cheap = a_host(score=lambda node: node.free_cpus).hooks.plugins["mine"]
    host = Host(costly.strategy, {**costly.hooks.plugins, "cheap": cheap}, strict=True)
    place(host, NODES, *(a_service(name, 16, cpus=0.25) for name in "abc"))
    assert work["ladders"] == 1


def test_a_score_over_the_cluster_is_called_once_for_each_zone(work):
    def score(task, node, cluster):
        return -sum(each.count(task.service) for each in cluster.nodes if each.label("zone") == node.label("zone"))

    harness = place(a_host(score=score), NODES, a_service("web", 6))
    assert (sum(counts(harness)[::2]), work["steps"], work["calls for each node"]) == (3, 6, 0)


def test_a_static_score_is_not_called_for_each_task():
    calls = []
    host = a_host(score=lambda nodes: calls.append(1) or 1.0 * (nodes.label("zone") == "a"), is_static=True)
    assert sum(counts(place(host, NODES, a_service("web", 70)))[::2]) == 70
    assert len(calls) <= 3


@pytest.mark.quick
def test_a_pure_score_sees_all_units_that_each_task_takes():
    nodes = [a_node("n1", generic="gpu=40"), a_node("n2", generic="gpu=20")]
    harness = place(a_host(score=lambda node: node.free("gpu")), nodes, a_service("train", 11, generic="gpu=4"))
    assert counts(harness) == [8, 3]


@pytest.mark.quick
def test_a_filter_sees_the_changed_label_of_a_running_neighbor():
    host = a_host(filter=lambda node: not any("alone" in each.labels for each in node.tasks))
    db, web = a_service("db", labels={"alone": "yes"}), a_service("web")
    harness = SchedulerHarness(
        [a_node("n1"), db, web, a_task("db.1", db, node="n1", state=api.TaskState.RUNNING)], host=host
    )
    harness.create(*tasks_of(web, 1))
    assert counts(harness, "web") == [0]
    harness.change(api.Service, "db", spec=a_service("db").spec)
    assert counts(harness, "web") == [1]


def test_no_jump_passes_a_shipped_filter_that_counts_tasks():
    """Shipped functions get no ladder."""

    def at_most_three(nodes):
        return Refusals(nodes.tasks >= 3, "it has three tasks")

    at_most_three.__module__ = "swarmlab_plugins.at_most_three"
    host = a_host(filter=at_most_three, score=lambda node: node.cpus)
    assert counts(place(host, NODES[:2], a_service("web", 20, cpus=0.25))) == [3, 3]


def test_no_jump_takes_a_node_that_the_strategy_never_chooses():
    """After five tasks, the score prefers the other node. A strategy that declines it is offered all nodes."""

    class Second(Strategy):
        name = "second"
        is_stateless = places_singly = True

        def place(self, groups, view):
            return [Placement(each.id, [1], [each.count]) for each in groups if view.capacity(each)[1] >= each.count]

    host = Host(Second(), a_host(score=lambda node: node.free_cpus).hooks.plugins, strict=True)
    assert counts(place(host, NODES[:2], a_service("web", 20, cpus=0.25))) == [0, 20]
