"""One object that cannot be read is skipped and named, and all others are read."""

import json

import msgspec
import pytest
from attached.kubernetes.kubernetes_model import merge
from attached.kubernetes.move_cases import budget, uneven
from support.kubernetes.builders import GATE, node, pod

from swarmlab.attached.kubernetes.cluster_watches import ClusterWatches
from swarmlab.edges.kubernetes import ListPage, WatchBatch
from swarmlab.formats.kubernetes.decoding import to_instant
from swarmlab.formats.kubernetes.workloads import to_node


class FakeWatchClient:
    def __init__(self, *items):
        self._items = items

    async def follow(self, *_):
        for item in self._items:
            yield item


def to_raw(found):
    return msgspec.Raw(json.dumps(merge(found, {"metadata": {"uid": found["metadata"]["name"]}})))


def listed(*objects):
    return ListPage([to_raw(each) for each in objects], is_first=True, is_last=True)


def changed(found, *, is_gone=False):
    return WatchBatch([(is_gone, to_raw(found))])


async def test_null_is_a_missing_field():
    found, watches = node("n1"), ClusterWatches(lambda: None)
    found["status"] |= {"images": [{"names": None, "sizeBytes": 7}, {"names": ["a:1"]}], "conditions": None}
    await watches.nodes.follow(FakeWatchClient(listed(found)))
    assert "image.a:1" in to_node(watches.pop_changes().nodes["n1"]).spec.annotations.labels
    assert not watches.unreadable


@pytest.mark.parametrize(
    ("status", "named"), [({"images": "many"}, "$.status.images"), ({"allocatable": {"cpu": "-1"}}, "cpu is '-1'")]
)
async def test_a_node_is_skipped_until_it_can_be_read(status, named):
    bad, watches = merge(node("n2"), {"status": status}), ClusterWatches(lambda: None)
    for item, nodes, skipped in (
        (listed(node("n1"), bad), {"n1": True}, ["node n2"]),
        (changed(node("n2")), {"n2": True}, []),
        (changed(bad), {"n2": False}, ["node n2"]),
        (changed(bad, is_gone=True), {"n2": False}, []),
    ):
        await watches.nodes.follow(FakeWatchClient(item))
        assert {name: each is not None for name, each in watches.pop_changes().nodes.items()} == nodes
        assert list(watches.unreadable) == skipped
        assert all(named in why for why in watches.unreadable.values())


async def test_of_unreadable_pods_only_a_gate_is_kept():
    status = {"status": {"containerStatuses": [{"name": "main", "allocatedResources": {"memory": "-5"}}]}}
    watches = ClusterWatches(lambda: None)
    await watches.pods.follow(
        FakeWatchClient(listed(pod("good"), pod("bound", nodeName="n1") | status, pod("gated", gated=True) | status))
    )
    pods = watches.pop_changes().pods
    assert (list(pods), pods["gated"].spec.scheduling_gates) == (["good", "gated"], ({"name": GATE},))
    assert list(watches.unreadable) == ["pod default/bound", "pod default/gated"]
    await watches.pods.follow(FakeWatchClient(listed(pod("good"))))
    assert not watches.unreadable


def test_the_gate_of_an_unreadable_pod_opens_without_a_hint():
    harness = uneven()
    harness.start()
    harness.model.create(pod("odd", memory="-5", gated=True))
    harness.run(1)
    assert [request.path.rpartition("/")[2] for request in harness.handled] == ["odd"]


def test_the_year_0_is_no_time():
    assert to_instant("0000-01-01T00:00:00Z") is None


@pytest.mark.parametrize(("namespace", "moves"), [("default", 0), ("other", 1)])
def test_an_unreadable_budget_stops_the_moves_of_its_namespace(namespace, moves):
    harness = uneven()
    harness.start()
    harness.model.stopped.add("controllers")
    harness.model.create(merge(budget("odd", minAvailable=[1]), {"metadata": {"namespace": namespace}}))
    harness.run(1)
    assert list(harness.process.core.unreadable) == [f"poddisruptionbudget {namespace}/odd"]
    plan = harness.plan()
    assert len(plan.moves) == moves
    assert all("default/odd cannot be read" in each.reason for each in plan.kept)
    harness.model.delete("PodDisruptionBudget", "odd")
    harness.run(1)
    assert (len(harness.plan().moves), harness.process.core.unreadable) == (1, {})
