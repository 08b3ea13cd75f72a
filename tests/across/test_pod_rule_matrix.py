"""The matrix of rules for pods: one order holds under each strategy, when pods are placed and when they are moved.

The order is: what a pod states, the default spreading by zone, the scores that take precedence, and the default
spreading by node. The judge below applies it to the input, and reads nothing else.
"""

import random
from collections import Counter
from types import SimpleNamespace
from typing import NamedTuple

import pytest
from attached.kubernetes import move_harness
from attached.kubernetes.placer_harness import PlacerHarness
from attached.kubernetes.test_default_spread import nodes_of, replicas
from attached.kubernetes.test_preferred_moves import HOST, ON_SPOT, ZONE, prefers, running, soft_spread
from rule_matrix import FEW_CELLS, STRATEGIES, write_files
from support.kubernetes.builders import node

from swarmlab.plugin import hookimpl
from swarmlab.plugin_host.host import Host

RACK = "example.com/rack"
PLACING = [name for name, (_, movers) in STRATEGIES.items() if not movers]
#: It keeps kube-scheduler's own weights unless a score takes precedence, and is compared with that elsewhere.
OWN_RULES = "kube"


class Machine(NamedTuple):
    name: str
    zone: str
    rack: str
    disk: str
    capacity: str
    cpus: int


def draw_machines(seed, *, has_zones=True):
    """Return six nodes in unequal zones and racks. One has an SSD, and two are spot nodes."""
    rng = random.Random(seed)
    columns = ["aaabbc" if has_zones else [""] * 6, "112223", ["ssd", *["hdd"] * 5], ["spot"] * 2 + ["fixed"] * 4]
    rows = zip(*(rng.sample([*column], 6) for column in columns), strict=True)
    return [Machine(f"n{number}", *row, rng.choice((8, 16, 32))) for number, row in enumerate(rows)]


def to_node(machine):
    labels = {RACK: machine.rack, "disk": machine.disk, "capacity": machine.capacity}
    return node(machine.name, machine.cpus, "64Gi", labels | ({ZONE: machine.zone} if machine.zone else {}))


def count_in(field):
    """Return the key that counts the pods in a node's domain."""
    return lambda machine, pods: sum(getattr(each, field) == getattr(machine, field) for each in pods)


def hard_spread(key, skew):
    [term] = soft_spread(key)["topologySpreadConstraints"]
    return {"topologySpreadConstraints": [term | {"whenUnsatisfiable": "DoNotSchedule", "maxSkew": skew}]}


#: {name: (fields of the pod, the keys of what it states)}
RULES = {
    "none": ({}, []),
    "soft-node": (soft_spread(HOST), [count_in("name")]),
    "soft-zone": (soft_spread(ZONE), [count_in("zone")]),
    "soft-rack": (soft_spread(RACK), [count_in("rack")]),
    "anti-node": (prefers("podAntiAffinity", "web", HOST), [count_in("name")]),
    "spot": (ON_SPOT, [lambda machine, _: machine.capacity != "spot"]),
    # The skew is too large to exclude any node, but the pods must not lose the defaults.
    "loose-hard": (hard_spread(RACK, 9), []),
}


def list_outcomes(machines, keys, count):
    """Return all placements in which each pod in turn has taken one of the first nodes."""
    outcomes = {()}
    for _ in range(count):
        grown = set()
        for pods in outcomes:
            ranks = {machine: [key(machine, pods) for key in keys] for machine in machines}
            grown |= {tuple(sorted((*pods, each))) for each in machines if ranks[each] == min(ranks.values())}
        outcomes = grown
    return {tuple(machine.name for machine in pods) for pods in outcomes}


def list_keys(rule, *, has_score, packs=False):
    score = [lambda machine, _: machine.disk != "ssd"] if has_score else []
    return [*RULES[rule][1], *score] if packs else [*RULES[rule][1], count_in("zone"), *score, count_in("name")]


@pytest.fixture(autouse=True)
def files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_files()


def check_placement(rule, strategy, seed, *, has_score, has_zones=True):
    if strategy == OWN_RULES and not has_score:
        return
    machines, count = draw_machines(seed, has_zones=has_zones), 4 + seed % 4
    pods = replicas("web", count, **RULES[rule][0])
    plugins = ["./ssd.py"] if has_score else []
    cluster = PlacerHarness(*map(to_node, machines), *pods, strategy=STRATEGIES[strategy][0], plugins=plugins)
    keys = list_keys(rule, has_score=has_score, packs=cluster.core.strategy.aim == "pack")
    found = tuple(nodes_of(cluster))
    assert found in list_outcomes(machines, keys, count), f"{rule}, {strategy}, {seed}, {has_score}: {machines}"


@pytest.mark.parametrize("rule", RULES)
@pytest.mark.parametrize("has_score", [False, True])
@pytest.mark.parametrize("strategy", ["spread", "own-score", "binpack", "kube"])
def test_pods_are_placed_in_one_order(rule, strategy, has_score):
    check_placement(rule, strategy, 2, has_score=has_score)


@pytest.mark.slow
@pytest.mark.parametrize("strategy", PLACING)
def test_each_strategy_keeps_that_order(strategy):
    check_placement("soft-node", strategy, 3, has_score=False)
    check_placement("none", strategy, 5, has_score=True)
    check_placement("soft-rack", strategy, 6, has_score=True, has_zones=False)


@pytest.mark.long
@pytest.mark.parametrize("strategy", [name for name in PLACING if name != FEW_CELLS])
def test_all_cells_of_placements(strategy):
    for seed, rule in enumerate([*RULES] * 4):
        check_placement(rule, strategy, seed, has_score=seed % 2 == 0, has_zones=seed % 4 < 2)


@pytest.mark.parametrize(
    ("rule", "before", "after"),
    [
        ("none", {"a1": 2, "b1": 2}, {"a1": 2, "b1": 1, "b2": 1}),
        ("none", {"a1": 4}, {"a1": 2, "b": 2}),
        ("soft-node", {"a1": 4}, {"a1": 1, "a2": 1, "b1": 1, "b2": 1}),
        ("anti-node", {"a1": 4}, {"a1": 1, "a2": 1, "b1": 1, "b2": 1}),
        ("soft-zone", {"a1": 4}, {"a1": 2, "b": 2}),
        ("spot", {"a1": 4}, {"a1": 4}),
    ],
)
@pytest.mark.parametrize("strategy", ["rebalance", pytest.param("optimal-moves", marks=pytest.mark.slow)])
def test_moves_keep_the_same_order(monkeypatch, strategy, rule, before, after):
    """Only a1 has an SSD, and the zone a has the spot nodes. A key of one letter is a whole zone."""
    host = Host.load(strategy, ["./ssd.py"], strict=True)
    monkeypatch.setattr(move_harness, "_load_host", lambda _: host)
    machines = [
        Machine(name, name[0], "1", "ssd" if name == "a1" else "hdd", "spot" if name[0] == "a" else "fixed", 8)
        for name in ("a1", "a2", "b1", "b2")
    ]
    harness = running(before, RULES[rule][0], *map(to_node, machines))
    host.real_time = False  # A search then ends within the call.
    counts = Counter(before)
    for move in harness.plan().moves:
        counts.update({move.source: -1, move.target: 1})
    assert {key: sum(counts[name] for name in counts if name.startswith(key)) for key in after} == after


@pytest.mark.parametrize(
    "spec",
    [{}, soft_spread(ZONE), soft_spread(HOST), hard_spread(ZONE, 1), prefers("podAntiAffinity", "web", HOST)],
    ids=["default-spread", "soft-zone", "soft-node", "hard-zone", "anti-node"],
)
def test_a_mover_that_reads_no_rule_keeps_those_of_pods(monkeypatch, spec):
    """It proposes to move all pods to the empty a1. Only one pod of a2 is no worse off there."""

    @hookimpl
    def swarmlab_rebalance(cluster):
        return [task.move_to(cluster.nodes[0]) for task in cluster.movable_tasks if task.node != cluster.nodes[0]]

    mover = SimpleNamespace(swarmlab_rebalance=swarmlab_rebalance, aim="none")
    host = Host(Host.load("spread").strategy, {"gather": mover}, strict=True)
    monkeypatch.setattr(move_harness, "_load_host", lambda _: host)
    nodes = [node(name, labels={ZONE: name[0]}) for name in ("a1", "a2", "b1", "b2")]
    plan = running({"a2": 2, "b1": 1, "b2": 1}, spec, *nodes).plan()
    assert [(move.source, move.target) for move in plan.moves] == [("a2", "a1")]


@pytest.mark.parametrize("spec", [soft_spread(HOST), hard_spread(HOST, 2)], ids=["soft", "hard"])
def test_a_spread_by_node_outranks_the_default_spreading_over_unequal_zones(spec):
    names = ("a1", "a2", "a3", "b1")
    nodes = [node(name, labels={ZONE: name[0]}) for name in names]
    assert nodes_of(PlacerHarness(*nodes, *replicas("web", 8, **spec))) == sorted(names * 2)
    plan = running({"a1": 1, "a2": 1, "b1": 2}, spec, *nodes).plan()
    assert [(move.source, move.target) for move in plan.moves] == [("b1", "a3")]


def test_two_soft_keys_that_cross_both_hold():
    nodes = [node(name, labels={ZONE: name[0], RACK: name[1]}) for name in ("a1", "a2", "b1", "b2")]
    terms = [term for key in (ZONE, RACK) for term in soft_spread(key)["topologySpreadConstraints"]]
    first, second = nodes_of(PlacerHarness(*nodes, *replicas("web", 2, topologySpreadConstraints=terms)))
    assert {*first}.isdisjoint(second)


@pytest.mark.parametrize("strategy", ["spread", "./own_score.py"])
def test_nodes_without_the_key_of_a_soft_spread_are_one_more_domain(strategy):
    nodes = [node("a1", labels={ZONE: "a", RACK: "1"}), node("b1", labels={ZONE: "b"}), node("c1", labels={ZONE: "c"})]
    cluster = PlacerHarness(*nodes, *replicas("web", 4, **soft_spread(RACK)), strategy=strategy)
    assert nodes_of(cluster) == ["a1", "a1", "b1", "c1"]


@pytest.mark.parametrize("strategy", ["spread", "binpack"])
def test_a_soft_key_that_no_node_has_leaves_the_spread_by_node(strategy):
    machines = draw_machines(0, has_zones=False)
    terms = [term for key in (ZONE, HOST) for term in soft_spread(key)["topologySpreadConstraints"]]
    pods = replicas("web", 6, topologySpreadConstraints=terms)
    cluster = PlacerHarness(*map(to_node, machines), *pods, strategy=strategy, plugins=["./ssd.py"])
    assert nodes_of(cluster) == [machine.name for machine in machines]
