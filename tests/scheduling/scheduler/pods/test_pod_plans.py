"""Plans of all strategies keep the rules of Kubernetes, and the caches follow the store."""

import random
from collections import Counter
from collections.abc import Sequence
from typing import Any

import numpy as np
import pytest
from support.kubernetes.builders import node, pod
from support.kubernetes.pod_cluster import HOST, ZONE, PodCluster, apart, near, replicas, spread, term, zoned
from support.kubernetes.random_pods import NAMESPACES, RandomPods

from swarmlab import api
from swarmlab.formats.kubernetes.workloads import ClusterKnowledge
from swarmlab.plugin import ClusterView, Group, Placement, Plan, Strategy
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler import SchedulerColumns
from swarmlab.scheduling.scheduler.columns import node_traits
from swarmlab.scheduling.scheduler.pods import pod_counts

KNOWN = ClusterKnowledge(namespaces=NAMESPACES)


class FirstNodes(Strategy):
    """Fills the first nodes, and reads the capacity of all groups before it places any."""

    name = "first-nodes"

    def place(self, groups: Sequence[Group], view: ClusterView) -> Plan:
        placements = []
        for group in reversed(groups):
            room = view.capacity(group)
            counts = np.clip(group.count - (np.cumsum(room) - room), 0, room)
            placements += [Placement.of(group.id, counts)] if counts.any() else []
        return Plan(tuple(placements))


def waiting_cluster(*objects: dict[str, Any]) -> tuple[PodCluster, list[Group], ClusterView]:
    """Return a cluster whose pods without a node are groups, not tasks."""
    cluster = PodCluster(
        *(each for each in objects if each["kind"] == "Node" or each["spec"].get("nodeName")), known=KNOWN
    )
    waiting = (each for each in objects if each["kind"] == "Pod" and not each["spec"].get("nodeName"))
    counts = Counter(cluster.group_of(each)[0].service for each in waiting)
    view = cluster.seen()
    return cluster, [view.group_of(service, count) for service, count in counts.items()], view


def assert_kept(plan: Plan, view: ClusterView) -> None:
    """Each pod of the plan is allowed by the filter for a single pod, after those before it."""
    for placement in plan.placements:
        one = view.group_of(api.ServiceId(placement.group.partition("@")[0]))
        for place in placement.nodes.repeat(placement.counts).tolist():
            assert view.capacity(one)[place], [each.reason for each in view.refusals(one) if each.mask[place]]
            view = view.after(Placement(one.id, np.array([place]), np.array([1])))


@pytest.mark.parametrize(
    "strategy",
    [
        "kube",
        pytest.param("spread", marks=pytest.mark.long),
        pytest.param("binpack", marks=pytest.mark.long),
        pytest.param("least-allocated", marks=pytest.mark.long),
        pytest.param("fgd", marks=pytest.mark.long),
        pytest.param("offers", marks=pytest.mark.long),
    ],
)
def test_plans_on_random_clusters(strategy: str) -> None:
    placed = 0
    for seed in range(15):
        made = RandomPods(seed)
        cluster, groups, _ = waiting_cluster(*made.nodes, *made.pods)
        host = Host.load(strategy, strict=True)
        view = cluster.seen(host)
        plan, _ = host.place([view.register_group(group) for group in groups], view)
        assert_kept(plan, cluster.seen(host))
        placed += sum(placement.total for placement in plan.placements)
    assert placed > 100


def test_filling_the_capacity_keeps_the_rules() -> None:
    """What-if branches and plans of moves use `capacity` without the host's batches."""
    for seed in range(40):
        made = RandomPods(seed, without=("label keys",))
        cluster, groups, view = waiting_cluster(*made.nodes, *made.pods)
        placements: list[Placement] = []
        for group in groups:
            plan = FirstNodes().place([group], view)
            view, placements = view.after(plan), [*placements, *plan.placements]
        assert_kept(Plan(tuple(placements)), cluster.seen())


PORT = [{"name": "c", "ports": [{"hostPort": 80}]}]


@pytest.mark.parametrize("strategy", [FirstNodes, "optimal", "rebalance"])
@pytest.mark.parametrize(
    ("first", "second", "placed"),
    [
        ({"containers": PORT}, {"containers": PORT}, 4),
        ({"affinity": apart(term(ZONE, app="two"))}, {}, None),
        ({"affinity": apart(term(ZONE, app="one"))}, {"affinity": near(term(app="one"))}, 5),
        ({"affinity": near(term(app="one"))}, {"affinity": apart(term(app="one"), term(app="two"))}, 6),
        ({"topologySpreadConstraints": [spread(t="1")]}, {"topologySpreadConstraints": [spread(t="1")]}, 6),
    ],
    ids=["ports", "apart", "near", "together", "spread"],
)
def test_rules_across_groups(strategy: Any, first: dict[str, Any], second: dict[str, Any], placed: int | None) -> None:
    pods = [*replicas("one", 3, labels={"t": "1"}, **first), *replicas("two", 3, labels={"t": "1"}, **second)]
    cluster, groups, _ = waiting_cluster(*zoned("a1", "a2", "b1", "b2"), *pods)
    host = Host.load(strategy, strict=True)
    view = cluster.seen(host)
    plan, _ = host.place([view.register_group(group) for group in groups], view)
    assert_kept(plan, cluster.seen())
    assert placed in (None, sum(placement.total for placement in plan.placements))


def test_only_groups_that_depend_on_each_other_are_split() -> None:
    by_node = {"affinity": apart(term(app="two"))}
    zones = {"topologySpreadConstraints": [spread(app="four")]}
    pods = [
        *replicas("one", 2),
        *replicas("two", 2, **by_node),
        *replicas("three", 2, **by_node),
        *replicas("four", 2, **zones),
    ]
    _, groups, view = waiting_cluster(*zoned("a1", "b1"), *pods)
    batches = [[(group.service, group.count) for group in batch] for batch in view.batches(groups)]
    assert batches == [[("one", 2), ("two", 2)], [("three", 2)], [("four", 1)], [("four", 1)]]
    assert "which can take" in view.why_infeasible(Plan((Placement.of(groups[3].id, np.array([2, 0])),)))


@pytest.mark.parametrize("count", [6, 60])
@pytest.mark.parametrize("strategy", ["kube", "binpack"])
def test_a_round_places_all_pods_with_hard_spread(strategy: str, count: int) -> None:
    pods = replicas("web", count, topologySpreadConstraints=[spread(app="web")])
    cluster = PodCluster(*zoned("a1", "a2", "a3", "b1", "c1", "x1"), *pods, strategy=strategy)
    assert Counter(task.node_id[0] for task in cluster.view.tasks()) == dict.fromkeys("abc", count // 3)
    assert sum(record.name == "placed" for record in cluster.records) == (6 if count == 6 else 1)
    assert (
        cluster.scheduler.explain(api.TaskId("web-5"), cluster.view, cluster.now).node_id
        == cluster.task("web-5").node_id
    )


def test_kube_scores_many_pods_of_a_round_as_single_ones() -> None:
    """It updates its scores after each pod instead of computing them again."""
    for seed in range(40):
        made = RandomPods(seed, without=("label keys",))
        cluster, groups, view = waiting_cluster(*made.nodes, *made.pods)
        for group in groups:
            one, scores = view.group_of(group.service), cluster.host.strategy.pod_scores(group, view)
            while (feasible := view.capacity(one) > 0).any() and view.nodes.tasks_of(one.service).sum() < 3:
                fresh = cluster.host.strategy.pod_scores(one, view).by_plugin(feasible)
                for plugin, values in scores.by_plugin(feasible).items():
                    assert values[feasible].tolist() == fresh[plugin][feasible].tolist(), (seed, plugin)
                place = int(view.rng.choice(np.flatnonzero(feasible)))
                scores.add_task(place)
                view = view.after(Placement(one.id, np.array([place]), np.array([1])))


@pytest.mark.long
def test_caches_follow_any_commits() -> None:
    """Pods come, stop and go, and so do services and nodes. Columns that were read at each step equal new ones."""

    def read(view: ClusterView) -> list[Any]:
        groups = [view.group_of(service) for service in view.services]
        refusals = [[(each.reason, each.mask.tolist()) for each in view.refusals(group)] for group in groups]
        return [refusals, [view.scores(group).tolist() for group in groups], view.violations()]

    for seed in range(8):
        made, rng = RandomPods(seed, without=("extended", "bound")), random.Random(seed)
        cluster = PodCluster(*made.nodes[2:12], known=KNOWN)
        for step, new in enumerate([*made.pods[:8], *made.nodes[:2], *made.pods[8:16]]):
            cluster.add(new)
            task = rng.choice(cluster.view.tasks())
            if step % 4 == 1:
                cluster.stop(task.id)
            elif step % 4 == 3:
                cluster.remove_workload(task.service_id)
            fresh = SchedulerColumns()
            fresh.reset(cluster.view)
            assert read(cluster.seen()) == read(fresh.cluster_view(cluster.view, cluster.now, rng, cluster.host))


def test_a_further_pod_reads_only_its_own_workload(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its term selects all 30 workloads, whose pods have no requests."""
    rules = {"topologySpreadConstraints": [spread(HOST, 100, t="1")], "labels": {"t": "1"}, "containers": [{}]}
    pods = [each for number in range(30) for each in replicas(f"w{number}", 3, **rules)]
    cluster = PodCluster(*zoned("a1", "b1"), *pods[:-2])
    cluster.add(pods[-2])
    calls = Counter[str]()
    for module, name in ((pod_counts, "_replace_counted"), (node_traits, "_to_topology")):
        work = getattr(module, name)
        monkeypatch.setattr(module, name, lambda *given, name=name, work=work: (calls.update([name]), work(*given))[1])
    cluster.add(pods[-1])
    assert cluster.task("w29-2").node_id
    # Once for each of three sums: the selected pods, and the assumed CPU and memory.
    assert calls == {"_replace_counted": 3}


@pytest.mark.parametrize("strategy", ["fgd", "offers"])
@pytest.mark.parametrize("rule", ["selector", "taint"])
def test_gpu_strategies_keep_the_nodes_that_other_pods_need(strategy: str, rule: str) -> None:
    """The second pod can run only on n1, which the first would take by the lower id."""
    gpus = {"nvidia.com/gpu": 1}
    taints = [{"key": "t", "effect": "NoSchedule"}] * (rule == "taint")
    nodes = node("n1", resources=gpus, labels={"model": "a"}), node("n2", resources=gpus, taints=taints)
    anywhere = pod("any", resources=gpus, tolerations=[{"operator": "Exists"}])
    picky = pod("picky", resources=gpus, nodeSelector={"model": "a"} if rule == "selector" else {})
    cluster = PodCluster(*nodes, anywhere, picky, strategy=strategy)
    assert (cluster.task("any").node_id, cluster.task("picky").node_id) == ("n2", "n1")
