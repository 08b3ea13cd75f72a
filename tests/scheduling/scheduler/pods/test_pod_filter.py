"""The nodes that the rules of Kubernetes allow, from single objects and from a file, and the reasons for the others."""

from typing import Any

import pytest
from support.kubernetes.builders import node, pod
from support.kubernetes.pod_cluster import (
    HOST,
    PREFERRED,
    REQUIRED,
    ZONE,
    PodCluster,
    apart,
    near,
    owned,
    replicas,
    spread,
    term,
    totals_from_file,
    zoned,
)

from swarmlab import api
from swarmlab.formats.kubernetes.rules import NODE_LABEL, POD_LABEL
from swarmlab.formats.kubernetes.workloads import ClusterKnowledge
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task

NODES = zoned("a1", "a2", "b1", "x1")
TAINT = {"key": "team", "value": "x", "effect": "NoSchedule"}


def new(**fields: Any) -> dict[str, Any]:
    """Return the pod to place, with the label app=web."""
    return pod("new", labels={"app": "web", **fields.pop("labels", {})}, **fields)


def ports(**port: Any) -> list[dict[str, Any]]:
    return [{"name": "c", "image": "app:1", "ports": [{"containerPort": 80, **port}]}]


def on_nodes(*terms: dict[str, Any]) -> dict[str, Any]:
    return {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": terms}}}


def having(key: str, operator: str, *values: str, of: str = "matchExpressions") -> dict[str, Any]:
    return {of: [{"key": key, "operator": operator, "values": values}]}


WEB_80 = replicas("old", ["a1"], containers=ports(hostPort=80, hostIP="10.0.0.1"))
SIZES = [node(name, labels={"size": size}) for name, size in (("n1", "2"), ("n2", "010"), ("n3", "big"))]
TAINTED = [
    node("n1", taints=[TAINT]),
    node("n2", unschedulable=True),
    node("n3", taints=[TAINT | {"effect": "NoExecute"}]),
]

#: {name: (objects, the pod to place, its feasible nodes)}
CASES: dict[str, tuple[list[dict[str, Any]], dict[str, Any], str]] = {
    "hard spread": ([*NODES, *replicas("web", ["a1"])], new(topologySpreadConstraints=[spread(app="web")]), "b1"),
    "spread counts all selected pods": (
        [*NODES, *replicas("db", ["b1"], labels={"tier": "x"})],
        new(labels={"tier": "x"}, topologySpreadConstraints=[spread(tier="x")]),
        "a1 a2",
    ),
    "spread about others does not count the pod": (
        [*NODES, *replicas("db", ["b1"])],
        new(topologySpreadConstraints=[spread(app="db")]),
        "a1 a2 b1",
    ),
    "spread counts one namespace": (
        [*NODES, *replicas("web", ["a1"], namespace="red")],
        new(topologySpreadConstraints=[spread(app="web")]),
        "a1 a2 b1",
    ),
    "too few domains": (
        [*NODES, *replicas("web", ["a1", "b1"])],
        new(topologySpreadConstraints=[spread(app="web") | {"minDomains": 3}]),
        "",
    ),
    "spread honors the selector": (
        [*NODES, *replicas("web", ["a1"])],
        new(nodeSelector={ZONE: "a"}, topologySpreadConstraints=[spread(app="web")]),
        "a1 a2",
    ),
    "spread ignores the selector": (
        [*NODES, *replicas("web", ["a1"])],
        new(nodeSelector={ZONE: "a"}, topologySpreadConstraints=[spread(app="web") | {"nodeAffinityPolicy": "Ignore"}]),
        "",
    ),
    "spread ignores taints": (
        [node("n1", taints=[TAINT]), node("n2"), *replicas("web", ["n2"])],
        new(topologySpreadConstraints=[spread(HOST, app="web")]),
        "",
    ),
    "spread honors taints": (
        [node("n1", taints=[TAINT]), node("n2"), *replicas("web", ["n2"])],
        new(topologySpreadConstraints=[spread(HOST, app="web") | {"nodeTaintsPolicy": "Honor"}]),
        "n2",
    ),
    "spread by label keys": (
        [*NODES, *replicas("web", ["a1"], labels={"v": "1"})],
        new(labels={"v": "2"}, topologySpreadConstraints=[spread(app="web") | {"matchLabelKeys": ["v"]}]),
        "a1 a2 b1",
    ),
    "host port of another workload": ([*NODES, *WEB_80], new(containers=ports(hostPort=80)), "a2 b1 x1"),
    "host port of a sidecar": (
        [*NODES, *WEB_80],
        new(initContainers=[ports(hostPort=80)[0] | {"restartPolicy": "Always"}]),
        "a2 b1 x1",
    ),
    "host port of an init container": ([*NODES, *WEB_80], new(initContainers=ports(hostPort=80)), "a1 a2 b1 x1"),
    "host network": ([*NODES, *WEB_80], new(containers=ports(), hostNetwork=True), "a2 b1 x1"),
    "other address": ([*NODES, *WEB_80], new(containers=ports(hostPort=80, hostIP="10.0.0.2")), "a1 a2 b1 x1"),
    "other protocol": ([*NODES, *WEB_80], new(containers=ports(hostPort=80, protocol="UDP")), "a1 a2 b1 x1"),
    "affinity needs the label": (
        [*NODES, *replicas("db", ["x1", "a1"])],
        new(affinity=near(term(ZONE, app="db"))),
        "a1 a2",
    ),
    "first of pods that stay together": (NODES, new(affinity=near(term(ZONE, app="web"))), "a1 a2 b1"),
    "anti-affinity allows nodes without the label": (
        [*NODES, *replicas("db", ["x1", "a1"])],
        new(affinity=apart(term(ZONE, app="db"))),
        "b1 x1",
    ),
    "anti-affinity of a running pod": (
        [*NODES, *replicas("db", ["a1"], affinity=apart(term(ZONE, app="web")))],
        new(),
        "b1 x1",
    ),
    "one pod must match all terms": (
        [
            *NODES,
            *replicas("db", ["a1"]),
            *replicas("x", ["a1"], labels={"t": "1"}),
            pod("both", labels={"app": "db", "t": "1"}, nodeName="b1"),
        ],
        new(affinity=near(term(app="db"), term(t="1"))),
        "b1",
    ),
    "labels within a controller": (
        [
            *NODES,
            *(
                owned(pod(role, labels={"role": role}, nodeName=at), "db")
                for role, at in (("copy", "a1"), ("main", "b1"))
            ),
        ],
        new(affinity=near(term(role="main"))),
        "b1",
    ),
    "mismatched label keys": (
        [*NODES, *replicas("web", ["a1"], labels={"v": "1"}), *replicas("own", ["b1"], labels={"v": "2"})],
        new(labels={"v": "2"}, affinity=apart(term() | {"mismatchLabelKeys": ["v"]})),
        "a2 b1 x1",
    ),
    "term without a selector": ([*NODES, *replicas("db", ["a1"])], new(affinity=near({"topologyKey": HOST})), ""),
    "listed namespaces": (
        [*NODES, *replicas("db", ["a1"], namespace="red"), *replicas("own", ["b1"], labels={"app": "db"})],
        new(affinity=near(term(app="db") | {"namespaces": ["red"]})),
        "a1",
    ),
    "all namespaces": (
        [*NODES, *replicas("db", ["a1"], namespace="red")],
        new(affinity=near(term(app="db") | {"namespaceSelector": {}})),
        "a1",
    ),
    "anti-affinity about unknown namespaces": (
        [*NODES, *replicas("db", ["a1"], namespace="red")],
        new(affinity=apart(term(app="db") | {"namespaceSelector": {"matchLabels": {"team": "x"}}})),
        "a2 b1 x1",
    ),
    "requests of the pod": (
        [node("n1", 1), node("n2", 4)],
        new() | {"spec": {"resources": {"requests": {"cpu": 2}}}},
        "n2",
    ),
    "limit of the pod": ([node("n1", 1), node("n2", 4)], new() | {"spec": {"resources": {"limits": {"cpu": 2}}}}, "n2"),
    "limit without a request": (
        [node("n1", 1), node("n2", 4)],
        new(containers=[{"resources": {"limits": {"cpu": "2"}}}]),
        "n2",
    ),
    "overhead": ([node("n1", 1), node("n2", 4)], new(overhead={"cpu": "950m"}), "n2"),
    "huge pages": (
        [node("n1", resources={"hugepages-2Mi": "1Gi"}), node("n2")],
        new(resources={"hugepages-2Mi": "4Mi"}),
        "n1",
    ),
    "GPUs of another maker": (
        [node("n1", resources={"amd.com/gpu": 1}), node("n2", resources={"nvidia.com/gpu": 1})],
        new(resources={"amd.com/gpu": 1}),
        "n1",
    ),
    "limit of pods": ([node("n1", resources={"pods": 1}), node("n2"), *replicas("db", ["n1"])], new(), "n2"),
    "case of values": (
        [node("n1", labels={"disk": "SSD"}), node("n2", labels={"disk": "ssd"})],
        new(nodeSelector={"disk": "ssd"}),
        "n2",
    ),
    "empty value": ([node("n1", labels={"disk": ""}), node("n2")], new(nodeSelector={"disk": ""}), "n1"),
    "similar keys": (
        [node("n1", labels={"a/b": "1"}), node("n2", labels={"a.b": "1"})],
        new(nodeSelector={"a.b": "1"}),
        "n2",
    ),
    "no usual labels": (
        [node("n1"), node("n2") | {"metadata": {"name": "n2"}}],
        new(nodeSelector={"kubernetes.io/os": "linux"}),
        "n1",
    ),
    "greater": (SIZES, new(affinity=on_nodes(having("size", "Gt", "2"))), "n2"),
    "less, or a name": (
        SIZES,
        new(affinity=on_nodes(having("size", "Lt", "3"), having("metadata.name", "In", "n3", of="matchFields"))),
        "n1 n3",
    ),
    "not in": ([*SIZES, node("n4")], new(affinity=on_nodes(having("size", "NotIn", "2", "big"))), "n2 n4"),
    "empty node term": (SIZES, new(affinity=on_nodes({})), ""),
    "taints and cordons": (TAINTED, new(), ""),
    "tolerated effect": (TAINTED, new(tolerations=[TAINT]), "n1"),
    "tolerated cordon": (
        TAINTED,
        new(tolerations=[{"key": "node.kubernetes.io/unschedulable", "operator": "Exists"}]),
        "n2",
    ),
}


@pytest.mark.parametrize(("objects", "waiting", "feasible"), CASES.values(), ids=CASES)
def test_feasible_nodes(objects: list[dict[str, Any]], waiting: dict[str, Any], feasible: str) -> None:
    totals = PodCluster(*objects).totals(waiting)
    assert " ".join(totals) == feasible
    assert totals_from_file([*objects, waiting]) == totals


def test_a_stopping_pod_counts_for_ports_and_affinity_but_not_for_spread() -> None:
    cluster = PodCluster(*NODES, *replicas("web", ["a1"], containers=ports(hostPort=80)))
    cluster.stop("web-0")
    pods = (
        new(containers=ports(hostPort=80)),
        new(affinity=apart(term(app="web"))),
        new(topologySpreadConstraints=[spread(app="web")]),
    )
    assert ["a1" in cluster.totals(each) for each in pods] == [False, False, True]
    cluster.remove(api.Task, "web-0")
    assert ["a1" in cluster.totals(each) for each in pods] == [True, True, True]


@pytest.mark.parametrize(("version", "feasible"), [("v1.34.3", ["a1", "b1"]), ("v1.33.0", ["b1"])])
def test_a_negative_namespace_selector_selects_all_in_1_34(version: str, feasible: list[str]) -> None:
    nodes = zoned("a1", "b1")
    for each in nodes:
        each["status"]["nodeInfo"] = {"kubeletVersion": version}
    known = ClusterKnowledge(namespaces={"red": {"stage": "test"}, "default": {}})
    pods = [*replicas("db", ["a1"], namespace="red"), *replicas("own", ["b1"], labels={"app": "db"})]
    unstaged = term(app="db") | {"namespaceSelector": having("stage", "DoesNotExist")}
    assert list(PodCluster(*nodes, *pods, known=known).totals(new(affinity=near(unstaged)))) == feasible


def test_a_term_about_single_replicas_is_exact_in_a_file_and_cautious_else() -> None:
    index = "apps.kubernetes.io/pod-index"
    pods = [
        owned(pod(f"db-{n}", labels={index: str(n)}, nodeName=at), "db", "StatefulSet")
        for n, at in enumerate(("a1", "b1"))
    ]
    waiting = new(affinity=apart(term(**{index: "0"})))
    assert list(totals_from_file([*NODES, *pods, waiting])) == ["a2", "b1", "x1"]
    assert list(PodCluster(*NODES, *pods).totals(waiting)) == ["a2", "x1"]


def test_explain_names_each_rule_in_words() -> None:
    nodes = [
        *zoned("a1", "b1", "x1"),
        node("t1", taints=[TAINT], labels={ZONE: "b"}),
        node("t2", unschedulable=True, labels={ZONE: "b"}),
    ]
    running = [
        *replicas("web", ["a1"], containers=ports(hostPort=80)),
        *replicas("db", ["b1"], affinity=apart(term(app="web"))),
    ]
    affinity = apart(term(app="web")) | on_nodes(having(HOST, "NotIn", "x1"))
    cluster = PodCluster(*nodes, *running)
    cluster.add(new(containers=ports(hostPort=80), affinity=affinity, topologySpreadConstraints=[spread(app="web")]))
    found = cluster.scheduler.explain(api.TaskId("new"), cluster.view, cluster.now)
    assert {verdict.node_id: dict(verdict.refusals) for verdict in found.nodes} == {
        "a1": {
            "host-ports": "host port 80/tcp already in use",
            "pod-affinity": "must be apart from pods with app=web",
            "topology-spread": f"pods with app=web must be spread by {ZONE} with a skew of at most 1"
            " (has 1, at most 1)",
        },
        "b1": {"pod-affinity": "other pods must be apart from pods with app=web"},
        "t1": {"taints": "the taint team=x:NoSchedule is not tolerated"},
        "t2": {"taints": "the cordon is not tolerated"},
        "x1": {
            "node-selector": f"the node affinity {HOST}!=x1 does not hold",
            "topology-spread": f"the label {ZONE} to spread over is missing",
        },
    }
    assert "fits on node t1 but for this: the taint team=x:NoSchedule is not tolerated" in found.suggestions
    assert "the cordon is not tolerated on 1 node" in cluster.pending()["new"]


def test_many_taints_share_a_reason() -> None:
    cluster = PodCluster(*(node(f"n{n:02}", taints=[TAINT | {"value": f"{n:02}"}]) for n in range(20)), new())
    assert cluster.pending()["new"].startswith(
        "no suitable node (further taints are not tolerated on 12 nodes; the taint"
    )


def test_a_pending_pod_is_placed_when_its_neighbour_has_a_node() -> None:
    cluster = PodCluster(*NODES, new(affinity=near(term(app="db"))))
    assert cluster.pending() == {"new": "no suitable node (must be near pods with app=db on 4 nodes)"}
    cluster.add(*replicas("db", 1))
    assert cluster.task("new").node_id == cluster.task("db-0").node_id != ""


def test_invalid_labels_refuse_nodes_with_the_reason() -> None:
    """Anyone can give a service or a node of a swarm these labels."""
    bad, good = (a_service(name, labels={POD_LABEL: text}) for name, text in (("bad", "{"), ("good", "{}")))
    harness = SchedulerHarness(a_node("n1", labels={NODE_LABEL: "?"}), bad, good, a_task("b", bad), a_task("g", good))
    assert f"invalid label {POD_LABEL}: " in harness.pending()["b"]
    assert f"label {NODE_LABEL}: JSON is malformed" in harness.pending()["g"]


# Preferences


def prefer(kind: str, **terms: Any) -> dict[str, Any]:
    return {kind: {PREFERRED: [{"weight": 50, **terms}]}}


@pytest.mark.parametrize("strategy", ["kube", "least-allocated"])
@pytest.mark.parametrize(
    ("running", "fields"),
    [
        ([], {"affinity": prefer("nodeAffinity", preference=having(ZONE, "In", "b"))}),
        (replicas("db", ["b1"]), {"affinity": prefer("podAffinity", podAffinityTerm=term(app="db"))}),
        (replicas("db", ["b1"], affinity=prefer("podAffinity", podAffinityTerm=term(app="web"))), {}),
        (
            [*replicas("db", ["a1"]), *replicas("big", ["b1"], cpu=8)],
            {"affinity": prefer("podAntiAffinity", podAffinityTerm=term(ZONE, app="db"))},
        ),
    ],
    ids=["nodes", "pods", "by a running pod", "apart"],
)
def test_preferences_count_for_any_strategy_with_scores(
    strategy: str, running: list[Any], fields: dict[str, Any]
) -> None:
    assert PodCluster(*zoned("a1", "a2", "b1"), *running, new(**fields), strategy=strategy).task("new").node_id == "b1"


@pytest.mark.parametrize("strategy", ["kube", "least-allocated"])
def test_a_soft_taint_is_avoided(strategy: str) -> None:
    nodes = node("n1", 64, taints=[TAINT | {"effect": "PreferNoSchedule"}]), node("n2", 1)
    assert PodCluster(*nodes, new(), strategy=strategy).task("new").node_id == "n2"


def test_soft_spread_counts_all_selected_pods() -> None:
    cluster = PodCluster(*zoned("a1", "a2", "b1"), *replicas("db", ["a1"]), *replicas("big", ["b1"], cpu=8))
    cluster.add(new(topologySpreadConstraints=[spread(when="ScheduleAnyway", app="db")]))
    assert cluster.task("new").node_id == "b1"


def test_kube_takes_its_version_from_the_nodes() -> None:
    def totals(reported: str, **parameters: str) -> dict[str, int]:
        one = node("n1")
        one["status"]["nodeInfo"] = {"kubeletVersion": reported}
        return totals_from_file([one, new(cpu=2)], **parameters)

    old, newest = totals("", version="1.34"), totals("", version="1.37")
    assert old != newest
    assert (totals("v1.34.3-eks-1"), totals("v1.36.0"), totals(""), totals("dev")) == (old, newest, newest, newest)
    assert totals("v1.34.3", version="1.37") == newest
