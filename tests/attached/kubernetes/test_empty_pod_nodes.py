"""Emptying nodes of Kubernetes, and which of them could go."""

import random
from itertools import combinations, product

import pytest
from attached.kubernetes.kubernetes_model import Json, name_of
from attached.kubernetes.move_harness import MoveHarness
from attached.kubernetes.move_witness import budget
from attached.kubernetes.test_preferred_moves import ON_SPOT, running, zones
from support.kubernetes.builders import ZONE, deployment, node, pod
from support.suite.size_limits import CUTS, SAMPLES, SHORTCUTS, with_tiny

from swarmlab import api
from swarmlab.scheduling.rebalancer import empty_nodes


def cordon(harness: MoveHarness, name: str, is_cordoned: bool = True) -> None:
    harness.model.patch("Node", name, {"spec": {"unschedulable": is_cordoned}})
    harness.run(1)


def started(*objects: Json) -> MoveHarness:
    harness = MoveHarness(*objects)
    harness.run(60)
    harness.start()
    harness.run(1)
    return harness


def daemon(name: str) -> Json:
    agent = pod(f"agent-{name}", 1, labels={"app": "agent"}, nodeName=name)
    agent["metadata"]["ownerReferences"] = [{"kind": "DaemonSet", "name": "agent", "uid": "a", "controller": True}]
    return agent


def spare_of(plan: api.RebalancePlan) -> tuple[str, ...]:
    return tuple(each.node for each in plan.nodes if each.can_go)


def reasons_of(plan: api.RebalancePlan) -> str:
    return "\n".join(kept.reason for each in plan.nodes for kept in each.kept)


def test_a_single_replica_leaves_and_returns_without_a_gap() -> None:
    harness = running({"n1": 1}, {}, node("n1"), node("n2"), budget("web", minAvailable=1))
    for source, target in (("n1", "n2"), ("n2", "n1")):
        cordon(harness, source)
        cordon(harness, target, False)
        assert harness.apply(empty=(source,)).number
        assert not harness.run(60, until=lambda: not harness.model.serving())
        assert harness.model.serving() == {target: 1}
    assert not harness.process.core.rebalance_status().failures


def test_the_pod_stays_if_the_new_one_never_gets_ready() -> None:
    harness = running({"n1": 1}, {}, node("n1"), node("n2"))
    cordon(harness, "n1")
    harness.model.broken.add("n2")
    harness.apply(empty=("n1",))
    assert not harness.run(700, until=lambda: harness.model.serving() != {"n1": 1})
    assert "a move has failed" in reasons_of(harness.plan(empty=("n1",)))


def test_a_pod_that_crashes_later_does_not_stay_down() -> None:
    harness = running({"n1": 1}, {}, node("n1"), node("n2", 8), node("n3"))
    cordon(harness, "n1")
    harness.model.crashing["n2"] = api.seconds(60)
    assert [move.target for move in harness.apply(empty=("n1",)).moves] == ["n2"]
    harness.run(300)
    assert harness.model.serving() == {"n3": 1}


def test_preferences_choose_the_target_but_keep_no_pod() -> None:
    harness = running({"a1": 2}, ON_SPOT, *zones("a1", "a2", "b1"))
    assert [move.target for move in harness.plan(empty=("a1",)).moves] == ["a2", "a2"]
    assert [move.target for move in harness.plan(empty=("a1", "a2")).moves] == ["b1", "b1"]


def test_the_pods_stay_in_all_zones() -> None:
    harness = running({"a1": 1, "b1": 1, "c1": 1}, {}, *zones("a1", "a2", "b1", "b2", "c1", "c2"))
    assert [move.target for move in harness.plan(empty=("b1",)).moves] == ["b2"]


def test_a_pod_stays_that_another_one_needs_beside_it() -> None:
    term = {"topologyKey": ZONE, "labelSelector": {"matchLabels": {"app": "web"}}}
    near = {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    harness = running({"a1": 1}, {}, *zones("a1", "a2", "b1"), pod("db", 4, nodeName="a2", affinity=near))
    assert "it would break a rule of" in reasons_of(harness.plan(empty=("a1",)))


@pytest.mark.parametrize("steps", [0, 10, empty_nodes.MAX_THOROUGH_STEPS])
@pytest.mark.parametrize("has_daemons", [False, True])
def test_three_of_six_nodes_could_go_without_gates(
    monkeypatch: pytest.MonkeyPatch, has_daemons: bool, steps: int
) -> None:
    monkeypatch.setattr(empty_nodes, "MAX_THOROUGH_STEPS", steps)
    names = ("a1", "a2", "b1", "b2", "c1", "c2")
    nodes = [node(name, 4 + has_daemons, labels={ZONE: name[0]}) for name in names]
    harness = started(*nodes, *map(daemon, names * has_daemons), deployment("web", 12, cpu=1))
    assert len(harness.model.all("Pod")) == 12 + 6 * has_daemons
    plan = harness.plan(spare=True)
    assert (spare_of(plan), plan.moves) == (("a1", "b1", "c1"), ())
    assert all(bool(each.needs_opt_in) == each.can_go for each in plan.nodes)
    assert reasons_of(plan).count("insufficient") == 3
    assert "without the scheduling gate" in reasons_of(harness.apply(empty=spare_of(plan)))
    harness.run(10)
    assert not harness.handled


def test_the_other_rules_hold_without_gates() -> None:
    recreated = deployment("old")
    recreated["spec"]["strategy"] = {"type": "Recreate"}
    plane = node("plane", 0, labels={"node-role.kubernetes.io/control-plane": ""})
    objects = (recreated, deployment("web", 2), budget("web", maxUnavailable=0), pod("bare"))
    reasons = reasons_of(started(node("n1"), node("n2"), plane, *objects).plan(spare=True))
    for words in ("strategy Recreate", "forbids all evictions", "a bare pod", "the control plane"):
        assert words in reasons


@pytest.mark.parametrize("seed", [*range(2), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 8))])
@with_tiny(SHORTCUTS, SAMPLES, CUTS)
def test_small_clusters_give_up_the_most_nodes_and_these_get_empty(seed: int, size_limits: dict) -> None:
    """The reference tries all sets of nodes, and all targets."""
    rng = random.Random(seed)
    free = {f"n{number}": rng.choice((8, 10, 12)) for number in range(6)}
    sizes = [rng.randint(1, 6) for _ in range(9)]
    workloads = (deployment(f"app{number}", cpu=size, gated=True) for number, size in enumerate(sizes))
    harness = MoveHarness(*(node(*each) for each in free.items()), *workloads)
    harness.run(1)
    homes = []
    for each, size in zip(sorted(map(name_of, harness.model.all("Pod"))), sizes, strict=True):
        homes.append(rng.choice([name for name in free if free[name] >= size]))
        free[homes[-1]] -= size
        harness.model.patch(
            "Pod", each, {"spec": {"schedulingGates": None}, "status": {"nominatedNodeName": homes[-1]}}
        )
    harness.run(60)
    harness.start()

    def can_go(nodes: tuple[str, ...]) -> bool:
        moved = [size for size, home in zip(sizes, homes, strict=True) if home in nodes]
        return any(
            all(sum(size for size, at in zip(moved, way, strict=True) if at == name) <= free[name] for name in way)
            for way in product(free.keys() - nodes, repeat=len(moved))
        )

    def is_cut_short(plan: api.RebalancePlan) -> bool:
        return bool(size_limits) and "has reached its limit" in str(plan.notes)

    spare = spare_of(plan := harness.plan(spare=True))
    assert can_go(spare)
    assert is_cut_short(plan) or not any(map(can_go, combinations(free, len(spare) + 1)))
    plan = harness.apply(empty=spare)
    harness.run(120)
    assert is_cut_short(plan) or not {each["spec"]["nodeName"] for each in harness.model.all("Pod")} & set(spare)
    assert not harness.model.harms


@pytest.mark.parametrize("limit", ["", "MAX_TARGETS", "MAX_BACKTRACKS"])
def test_a_packing_that_was_cut_short_says_so(limit: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The other nodes have enough in total for three pods, but each takes only one."""
    if limit:
        monkeypatch.setattr(f"swarmlab.scheduling.rebalancer.target_search.{limit}", 1)
    harness = running({"n1": 3}, {"cpu": 2}, node("n1", 6), node("n2", 3), node("n3", 3))
    cordon(harness, "n1")
    for plan in harness.plan(spare=True), harness.plan(empty=("n1",)):
        assert ("has reached its limit" in str(plan.notes)) == bool(limit)
