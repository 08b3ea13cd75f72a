"""The default strategy follows the preferences of pods, and no move makes one worse."""

from collections import Counter

import pytest
from attached.kubernetes.kubernetes_model import Json, name_of
from attached.kubernetes.move_harness import MoveHarness
from support.kubernetes.builders import deployment, node, pod

from swarmlab import api

ZONE, HOST = "topology.kubernetes.io/zone", "kubernetes.io/hostname"
PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
SOFT_TAINT = [{"key": "leaving", "effect": "PreferNoSchedule"}]
SPOT = {"matchExpressions": [{"key": "capacity", "operator": "In", "values": ["spot"]}]}
ON_SPOT = {"affinity": {"nodeAffinity": {PREFERRED: [{"weight": 100, "preference": SPOT}]}}}


def prefers(kind: str, app: str, key: str) -> Json:
    term = {"topologyKey": key, "labelSelector": {"matchLabels": {"app": app}}}
    return {"affinity": {kind: {PREFERRED: [{"weight": 100, "podAffinityTerm": term}]}}}


def soft_spread(key: str) -> Json:
    term = {"maxSkew": 1, "topologyKey": key, "labelSelector": {"matchLabels": {"app": "web"}}}
    return {"topologySpreadConstraints": [{**term, "whenUnsatisfiable": "ScheduleAnyway"}]}


UNSPREAD = {"labels": {"swarmlab.default-spread": "false"}}
BY_ZONE = [soft_spread(ZONE), prefers("podAntiAffinity", "web", ZONE)]


def zones(*names: str) -> list[Json]:
    """Return nodes whose zone is the first letter of their name. Those of the zone a are spot nodes."""
    return [node(name, labels={ZONE: name[0], "capacity": "spot" if name[0] == "a" else "fixed"}) for name in names]


def running(counts: dict[str, int], spec: Json, *objects: Json) -> MoveHarness:
    """Return a process beside `web`, which has these pods on the nodes."""
    harness = MoveHarness(*objects, deployment("web", sum(counts.values()), gated=True, **spec))
    model = harness.model
    harness.run(1)
    gated = [each for each in model.all("Pod") if each["spec"].get("schedulingGates")]
    for each, name in zip(gated, Counter(counts).elements(), strict=True):
        model.patch("Pod", name_of(each), {"spec": {"schedulingGates": None}, "status": {"nominatedNodeName": name}})
    harness.run(60)
    assert model.serving() == counts
    harness.start()
    return harness


def moves_of(plan: api.RebalancePlan) -> list[tuple[str, str]]:
    return sorted((move.source, move.target) for move in plan.moves)


def db(name: str, **spec: object) -> Json:
    return pod("db", labels={"app": "db"}, nodeName=name, **spec)


#: {name: (the spec of `web`, the cluster, words of the reason)}. The node b1 is worse than a1.
WORSE = {
    "taint": ({}, [node("a1"), node("b1", taints=SOFT_TAINT)], "without PreferNoSchedule taints"),
    "nodes": (ON_SPOT, zones("a1", "b1"), "nodes with capacity"),
    "near": (prefers("podAffinity", "db", ZONE), [*zones("a1", "b1"), db("a1")], "near pods with app=db"),
    "together": (prefers("podAffinity", "web", ZONE), zones("a1", "b1"), "near pods with app=web"),
    "apart": (prefers("podAntiAffinity", "db", HOST), [*zones("a1", "b1"), db("b1")], "apart from pods with app=db"),
    "repelled": ({}, [*zones("a1", "b1"), db("b1", **prefers("podAntiAffinity", "web", HOST))], "terms about pods"),
    "attracted": ({}, [*zones("a1", "b1"), db("a1", **prefers("podAffinity", "web", HOST))], "terms about pods"),
}


@pytest.mark.parametrize("name", WORSE)
def test_no_pod_moves_to_a_worse_node_and_the_plan_says_why(name: str) -> None:
    spec, cluster, words = WORSE[name]
    plan = running({"a1": 4}, spec, *cluster).plan()
    assert not plan.moves
    assert any(words in each.reason for each in plan.kept), plan


@pytest.mark.parametrize("name", [each for each in WORSE if each != "together"])
def test_new_pods_go_to_the_better_node(name: str) -> None:
    spec, cluster, _ = WORSE[name]
    harness = MoveHarness(*cluster, deployment("web", 3, gated=True, **spec))
    harness.start()
    harness.run(10)
    assert harness.model.serving() == {"a1": 3}


def test_pods_move_to_equal_and_to_better_nodes() -> None:
    assert moves_of(running({"a1": 4}, ON_SPOT, *zones("a1", "a2", "b1")).plan()) == [("a1", "a2")] * 2
    assert moves_of(running({"b1": 4}, ON_SPOT, *zones("a1", "b1")).plan()) == [("b1", "a1")] * 2


def test_a_hard_rule_counts_more_than_a_preference() -> None:
    harness = running({"a1": 2}, {"nodeSelector": {ZONE: "a"}}, *zones("a1"), node("a2", taints=SOFT_TAINT))
    for name, zone in (("a1", "b"), ("a2", "a")):
        harness.model.patch("Node", name, {"metadata": {"labels": {ZONE: zone}}})
    harness.run(1)
    assert moves_of(harness.plan()) == [("a1", "a2")] * 2


@pytest.mark.parametrize("spec", BY_ZONE)
@pytest.mark.parametrize(
    ("counts", "nodes", "moves"),
    [
        ({"a1": 1, "b1": 2}, ("a1", "a2", "b1"), [("b1", "a2")]),
        ({"a1": 2, "b1": 2}, ("a1", "a2", "b1"), [("a1", "a2")]),
        ({"a1": 2, "b1": 2}, ("a1", "b0", "b1", "a2"), [("a1", "a2"), ("b1", "b0")]),
        ({"a1": 1, "a2": 1}, ("a1", "a2", "b1"), [("a2", "b1")]),
    ],
)
def test_zones_are_levelled_before_nodes(spec: Json, counts: dict, nodes: tuple, moves: list) -> None:
    plan = running(counts, spec, *zones(*nodes)).plan()
    assert [(source[0], target) for source, target in moves_of(plan)] == [(old[0], new) for old, new in moves]
    assert not plan.kept


@pytest.mark.parametrize("spec", [*BY_ZONE, {}])
def test_the_load_of_a_node_brings_no_two_pods_into_one_zone(spec: Json) -> None:
    large = pod("large", cpu=3, memory="12Gi", nodeName="b1")
    assert ("b1", "a2") in moves_of(running({"a1": 1, "b1": 1}, UNSPREAD, *zones("a1", "a2", "b1"), large).plan())
    assert not running({"a1": 1, "b1": 1}, spec, *zones("a1", "a2", "b1"), large).plan().moves


def test_the_soft_spread_of_another_pod_counts() -> None:
    plan = running(
        {"a1": 1, "a2": 1, "b1": 2}, UNSPREAD, *zones("a1", "a2", "a3", "b1"), db("a1", **soft_spread(ZONE))
    ).plan()
    assert moves_of(plan) == [("a1", "a3")]  # No pod enters the zone of db.
    assert "the soft spread of pods with app=web" in plan.kept[0].reason


@pytest.mark.parametrize("spec", BY_ZONE)
def test_new_pods_are_spread_over_zones_first(spec: Json) -> None:
    harness = MoveHarness(*zones("a1", "a2", "a3", "b1"), deployment("web", 4, gated=True, **spec))
    harness.start()
    harness.run(10)
    assert harness.model.serving()["b1"] == 2


def test_pods_that_prefer_to_be_apart_do_not_crowd_a_preferred_node() -> None:
    spec = {"affinity": ON_SPOT["affinity"] | prefers("podAntiAffinity", "web", HOST)["affinity"]}
    harness = MoveHarness(*zones("a1", "b1", "b2"), deployment("web", 4, gated=True, **spec))
    harness.start()
    harness.run(10)
    assert sorted(harness.model.serving().values()) == [1, 1, 2]


def test_a_better_node_does_not_close_those_that_equal_the_fullest() -> None:
    plan = running({"b1": 6}, ON_SPOT, *zones("a1", "b1", "b2")).plan()
    assert set(moves_of(plan)) == {("b1", "a1"), ("b1", "b2")}
