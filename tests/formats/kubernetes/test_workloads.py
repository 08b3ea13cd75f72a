"""Translation of single nodes and pods."""

import json
from fractions import Fraction
from typing import Any

import msgspec
import pytest
from support.kubernetes.builders import node, pod
from support.kubernetes.pod_cluster import REQUIRED, ZONE, PodCluster, apart, near, owned, spread, term

from swarmlab import api
from swarmlab.formats.kubernetes.objects import KubernetesNode, Pod, parse_quantity
from swarmlab.formats.kubernetes.rules import node_traits
from swarmlab.formats.kubernetes.workloads import (
    ClusterKnowledge,
    find_unknown_fields,
    find_unmodelled,
    is_about_pods,
    to_node,
    to_service_spec,
    workload_key,
)
from swarmlab.laboratory.traces.sources import open_trace


def typed(item: dict[str, Any], **metadata: Any) -> Pod:
    return msgspec.convert(item | {"metadata": item["metadata"] | metadata}, Pod)


def test_a_node() -> None:
    item = node(
        "n1",
        "1500m",
        "1Gi",
        {ZONE: "a", "zone": "b", "a/b": ""},
        {"nvidia.com/gpu": 2, "x.io/fpga": 3},
        unschedulable=True,
    )
    found = to_node(msgspec.convert(item, KubernetesNode))
    assert (found.id, found.description.hostname, api.node_takes_tasks(found)) == ("n1", "n1", True)
    generic = (("gpu_0", 1000), ("gpu_1", 1000), ("pods", 110), ("x.io.fpga", 3))
    assert found.description.resources == api.Resources(
        15 * 10**8, 2**30, tuple(api.generic_amount(*each) for each in generic)
    )
    assert found.spec.annotations.labels.items() >= {"zone": "a", "zone_": "b", "a.b": "-"}.items()
    assert (node_traits(found).is_cordoned, node_traits(found).labels) == (True, item["metadata"]["labels"])
    item["status"]["conditions"] = [{"type": "Ready", "status": "Unknown"}]
    assert to_node(msgspec.convert(item, KubernetesNode)).status.state == api.NodeState.DOWN


def test_the_key_stays_through_the_life_of_a_pod() -> None:
    def replica(number: int, labels: dict[str, str] | None = None, **fields: Any) -> dict[str, Any]:
        own = {"app": "db", "apps.kubernetes.io/pod-index": str(number), **(labels or {})}
        return owned(pod(f"db-{number}", labels=own, **fields), "db", "StatefulSet")

    held = {"name": "main", "resources": {"requests": {"cpu": "0.1"}}, "allocatedResources": {"memory": "64Mi"}}
    pods = [
        typed(replica(0, gated=True)),
        typed(
            replica(1) | {"status": {"nominatedNodeName": "n1"}}, annotations={"swarmlab.io/held": "x", "other": "y"}
        ),
        typed(replica(2, {ZONE: "a"}, nodeName="n1") | {"status": {"containerStatuses": [held]}}),
        typed(replica(3, nodeName="n2"), deletionTimestamp="2026-01-01T00:00:00Z"),
    ]
    assert len(set(map(workload_key, pods))) == 1
    assert all(to_service_spec(each) == to_service_spec(pods[0]) for each in pods)
    others = replica(0, {"role": "main"}), replica(0, cpu=1), replica(0, annotations={"swarmlab.strategy": "binpack"})
    assert len({workload_key(each) for each in (pods[0], *map(typed, others))}) == 4


@pytest.mark.parametrize(("held", "reason", "milli"), [("2", "", 2000), ("0.5", "", 1000), ("0.5", "Infeasible", 500)])
def test_a_pod_that_is_resized_holds_the_larger_amount(held: str, reason: str, milli: int) -> None:
    status = {
        "containerStatuses": [{"name": "main", "resources": {"requests": {"cpu": held}}}],
        "conditions": [{"type": "PodResizePending", "reason": reason}],
    }
    spec = to_service_spec(typed(pod("p", cpu=1) | {"status": status}))
    assert spec.task.resources.reservations.nano_cpus == milli * 10**6


def test_labels_of_the_service() -> None:
    containers = [{"image": "app", "env": [{"name": "KEY", "value": "secret"}], "command": ["secret"]}]
    annotations = {"swarmlab.gang": "team", "swarmlab.kube.requests": "wrong", "other": "secret"}
    item = pod(
        "p",
        namespace="red",
        labels={"pod-template-hash": "5f"},
        annotations=annotations,
        containers=containers,
        priority=2 * 10**9,
    )
    spec = to_service_spec(typed(owned(item, "web-5f")))
    assert spec.annotations.name == "red_web"
    assert {key: value for key, value in spec.annotations.labels.items() if key != "swarmlab.kube.pod"} == {
        "swarmlab.priority": "1000000000",
        "swarmlab.gang": "red/team",
        "swarmlab.kube.requests": "100/209715200",
        "swarmlab.kube.images": "app:latest",
    }
    assert b"secret" not in msgspec.json.encode(spec) + workload_key(typed(item))


@pytest.mark.parametrize(
    ("fields", "is_about"),
    [
        ({"affinity": near(term())}, True),
        ({"affinity": apart(term())}, True),
        ({"topologySpreadConstraints": [spread()]}, True),
        ({"topologySpreadConstraints": [spread(when="ScheduleAnyway")]}, False),
        ({"nodeSelector": {"a": "b"}}, False),
    ],
)
def test_is_about_pods(fields: dict[str, Any], is_about: bool) -> None:
    assert is_about_pods(to_service_spec(typed(pod("p", **fields)))) is is_about


BY_TEAM = term() | {"namespaceSelector": {"matchLabels": {"team": "x"}}}


@pytest.mark.parametrize(
    ("fields", "named"),
    [
        ({"volumes": [{"name": "a", "emptyDir": {}}, {"name": "b", "projected": {}}]}, ()),
        (
            {"volumes": [{"name": "a", "ephemeral": {}}, {"name": "b", "iscsi": {}}]},
            ("persistent volumes", "volumes of the type iscsi"),
        ),
        ({"resourceClaims": [{"name": "a"}]}, ("claimed devices (resourceClaims)",)),
        (
            {"tolerations": [{"key": "a", "operator": "Gt"}]},
            ("tolerations with other operators than Equal and Exists",),
        ),
        ({"affinity": near(BY_TEAM)}, ("terms about labels of namespaces",)),
        ({"affinity": near(term() | {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "a"}}})}, ()),
        (
            {"topologySpreadConstraints": [spread(**{"apps.kubernetes.io/pod-index": "0"})]},
            ("terms about labels of single replicas",),
        ),
    ],
)
def test_what_is_not_modelled_is_named(fields: dict[str, Any], named: tuple[str, ...]) -> None:
    assert find_unmodelled(typed(pod("p", **fields))) == named


def test_known_namespaces_are_modelled() -> None:
    assert find_unmodelled(typed(pod("p", affinity=near(BY_TEAM))), ClusterKnowledge(namespaces={})) == ()


def test_pods_of_a_daemon_set_are_one_workload_whose_nodes_are_not_modelled() -> None:
    def daemon(name: str) -> Pod:
        own = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [name]}]}
        affinity = {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [own]}}}
        return typed(owned(pod(name, affinity=affinity), "logs", "DaemonSet"))

    assert workload_key(daemon("n1")) == workload_key(daemon("n2"))
    assert find_unmodelled(daemon("n1")) == ("nodes that a DaemonSet chose",)


def test_unknown_fields() -> None:
    assert find_unknown_fields(json.dumps(pod("p", hostname="a", workloadRef={})).encode()) == ("workloadRef",)


@pytest.mark.parametrize(
    ("text", "amount"),
    [
        ("250m", Fraction(1, 4)),
        ("1.5Ki", 1536),
        ("+.5", Fraction(1, 2)),
        ("12e-1", Fraction(6, 5)),
        ("1E", 10**18),
        (3, 3),
    ],
)
def test_quantities(text: str, amount: Fraction) -> None:
    assert parse_quantity(text, "cpu") == amount


@pytest.mark.parametrize("text", ["", ".", "-1", "1x", "1e"])
def test_invalid_quantities(text: str) -> None:
    with pytest.raises(api.InvalidSpec, match=r"^cpu is .*, wanted: a quantity"):
        parse_quantity(text, "cpu")


@pytest.mark.parametrize("huge", ["8Ei", "1e2000000000", "9" * 5000], ids=["binary", "exponent", "digits"])
def test_no_amount_overflows(huge: str) -> None:
    """Anyone who may create a pod can request any amount."""
    more = {"nvidia.com/gpu": huge, "example.com/x": huge}
    pods = [pod(f"p{n}", huge, huge, resources=more) for n in range(2)]
    cluster = PodCluster(node("n1", huge, huge, resources={"example.com/x": huge}), *pods, pod("tiny", "1e-2000000000"))
    assert list(cluster.pending()) == ["p0", "p1"]


def test_a_folder_of_cluster_info_dump_has_its_pods(tmp_path):
    (tmp_path / "shop").mkdir()
    for file, found in (("nodes.json", node("n1")), ("shop/pods.json", pod("web", namespace="shop"))):
        (tmp_path / file).write_text(
            json.dumps({"kind": f"{found.pop('kind')}List", "apiVersion": "v1", "items": [found]})
        )
    assert [kind.name for kind in open_trace(str(tmp_path)).kinds] == ["shop_web"]
