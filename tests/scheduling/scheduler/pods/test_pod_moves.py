"""Violations of the rules of Kubernetes, and plans of moves."""

from collections import Counter
from typing import Any

import numpy as np
import pytest
from support.kubernetes.pod_cluster import HOST, PREFERRED, ZONE, PodCluster, apart, near, replicas, spread, term, zoned
from swarmlab_strategies.rebalance.draft import BalanceDraft, BalanceRules
from swarmlab_strategies.rebalance.misplaced_tasks import RestoringPlan
from swarmlab_strategies.rebalance.plan_report import explain_uneven_services

from swarmlab import api
from swarmlab.plugin import ClusterView, Move, Moves, Placement, Strategy, Trigger
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.rebalancer.guards.rules import VettingContext
from swarmlab.scheduling.rebalancer.planner import plan_moves
from swarmlab.scheduling.rebalancer.state import RebalancerState
from swarmlab.scheduling.rebalancer.vetted_plan import PlanScope, VettedPlan

STOPS = "stops first"
ZONES = {"topologySpreadConstraints": [spread(app="web")]}


def running(nodes: str, *pods: dict[str, Any]) -> PodCluster:
    cluster = PodCluster(*zoned(*nodes.split()), *pods, strategy="rebalance")
    cluster.run()
    cluster.pass_time(api.HOUR)
    return cluster


def plan_of(cluster: PodCluster, host: Host | None = None) -> VettedPlan:
    host = host or cluster.host
    context = VettingContext(cluster.view, RebalancerState(), Trigger("manual"), (), cluster.now)
    return plan_moves(context, host, host.strategy, PlanScope(allow=("one-replica",)))


def places(**counts: int) -> list[str]:
    return list(Counter(counts).elements())


@pytest.mark.parametrize(
    ("pods", "found"),
    [
        (replicas("web", ["a1", "b1"], nodeSelector={ZONE: "a"}), [("web-1", "node-selector")]),
        (replicas("web", ["a1", "a2", "b1"], affinity=apart(term(ZONE, app="web"))), [("web-1", "pod-affinity")]),
        (replicas("web", ["a1"], affinity=near(term(ZONE, app="web"))), []),
        (
            [*replicas("db", ["a2"]), *replicas("web", ["a1", "b1"], affinity=near(term(ZONE, app="db")))],
            [("web-1", "pod-affinity")],
        ),
        (
            [*replicas("db", ["a2"]), *replicas("web", ["a1", "b1"], affinity=apart(term(ZONE, app="db")))],
            [("web-0", "pod-affinity")],
        ),
        (replicas("web", places(a1=4), **ZONES), [("web-2", "topology-spread"), ("web-3", "topology-spread")]),
        (replicas("web", places(a1=2, b1=1), **ZONES), []),
    ],
)
def test_violations_are_listed_and_repaired(pods: list[dict[str, Any]], found: list[tuple[str, str]]) -> None:
    cluster = running("a1 a2 b1 b2" if "podAntiAffinity" not in str(pods) else "a1 a2 b1 c1", *pods)
    view = cluster.seen()
    assert [(each.task_id, each.term) for each in view.violations()] == found
    assert view.after(Moves(moves=plan_of(cluster).moves)).violations() == ()


@pytest.mark.parametrize(
    ("key", "before", "after"),
    [
        # A node returns, a zone, two zones; zones of different sizes stay even.
        (ZONE, {"a1": 24, "a2": 0, "b1": 12, "b2": 12}, {"a1": 12, "a2": 12, "b1": 12, "b2": 12}),
        (ZONE, {"a1": 18, "b1": 18, "c1": 0, "c2": 0}, {"a1": 12, "b1": 12, "c1": 6, "c2": 6}),
        (ZONE, {"a1": 45, "b1": 0, "c1": 0}, {"a1": 15, "b1": 15, "c1": 15}),
        (ZONE, {"a1": 6, "b1": 2, "b2": 2, "b3": 2}, {"a1": 6, "b1": 2, "b2": 2, "b3": 2}),
        (HOST, {"a1": 18, "a2": 18, "a3": 0}, {"a1": 12, "a2": 12, "a3": 12}),
    ],
)
def test_rebalance_evens_out_pods_with_hard_spread(key: str, before: dict[str, int], after: dict[str, int]) -> None:
    rules = {"topologySpreadConstraints": [spread(key, app="web")]}
    cluster = running(" ".join(before), *replicas("web", places(**before), **rules))
    plan = plan_of(cluster)
    view = cluster.seen().after(Moves(moves=plan.moves))
    assert dict(zip(view.nodes.ids, view.nodes.tasks.tolist(), strict=True)) == after
    assert (len(plan.moves), plan.refused) == (sum(max(0, before[name] - after[name]) for name in before), ())
    assert plan_of(running(" ".join(after), *replicas("web", places(**after), **rules))).moves == ()


def test_rebalance_leaves_a_pod_that_others_must_be_near() -> None:
    pods = [*replicas("db", places(a1=2, a2=1, b1=0)), *replicas("web", ["a1"], affinity=near(term(app="db")))]
    cluster = running("a1 a2 b1", *pods)
    plan = plan_of(cluster)
    assert (cluster.seen().after(Moves(moves=plan.moves)).violations(), plan.refused) == ((), ())


@pytest.mark.parametrize(
    ("pods", "to", "why"),
    [
        (replicas("web", ["a1"], nodeSelector={ZONE: "a"}), "b1", "the node selector"),
        # The old pod runs until the new one is ready.
        (replicas("web", ["a1"], affinity=apart(term(ZONE, app="web"))), "a2", STOPS),
        (replicas("web", ["a1"], affinity=near(term(ZONE, app="web"))), "b1", STOPS),
        (
            replicas("web", ["a1"], topologySpreadConstraints=[spread(app="web") | {"minDomains": 4}]),
            "a2",
            STOPS,
        ),
        # Afterwards it is gone.
        (replicas("web", ["a1", "b1", "c1"], **ZONES), "b1", "must be spread"),
        (
            replicas("web", places(a1=1, b1=1, c1=3), topologySpreadConstraints=[spread(skew=2, app="web")]),
            "b1",
            "must be spread",
        ),
        (
            [*replicas("web", ["a1"]), *replicas("cache", ["a1"], affinity=near(term(app="web")))],
            "b1",
            "a rule of cache",
        ),
        (replicas("web", ["a1", "b1", "c1"], **ZONES), "a2", ""),
    ],
)
def test_moves_of_any_strategy_keep_the_rules(pods: list[dict[str, Any]], to: str, why: str) -> None:
    class OneMove(Strategy):
        name, aim = "one-move", "none"

        def rebalance(self, view: ClusterView, trigger: Trigger) -> Moves:
            return Moves(moves=(Move(api.TaskId("web-0"), api.NodeId(to), "wanted"),))

    plan = plan_of(running("a1 a2 b1 c1", *pods), Host(OneMove()))
    # If only the old pod is in the way, a move may stop it first.
    assert [move.releases for move in plan.moves] == ([True] if why == STOPS else [] if why else [False])
    assert why == STOPS or why in " ".join(str(move.why) for move in plan.refused)


@pytest.mark.parametrize(("change", "is_uneven"), [([0, 0, 0], True), ([0, 1, -1], False)])
def test_pods_in_one_zone_are_level_once_their_partners_have_left_the_other(change: list[int], is_uneven: bool) -> None:
    """Pods that prefer a zone are not spread over zones by default. Their plan still has the zones of its start."""
    affinity = {"podAffinity": {PREFERRED: [{"weight": 100, "podAffinityTerm": term(ZONE, app="db")}]}}
    web = replicas("web", ["a1", "a2"], affinity=affinity, labels={"swarmlab.default-spread": "true"})
    view = running("a1 a2 b1", *replicas("db", ["a1", "b1"]), *web).seen()
    restored = RestoringPlan(view, Trigger("manual"), min_age=0)
    draft = BalanceDraft(restored, BalanceRules(price=0, overall=0, stop=0, slack=0), by_usage=False)
    draft.plan_of(view.services["web"])
    draft.branch = view.after(Placement.of(view.group_of("db").id, np.array(change)))
    assert draft.has_uneven_service() == is_uneven
    explain_uneven_services(draft)
    assert ("web" in restored.unmoved) == is_uneven
