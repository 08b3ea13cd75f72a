"""The store of an attached Kubernetes cluster."""

import pytest
from attached.kubernetes.placer_harness import PlacerHarness, owned
from support.kubernetes.builders import node, pod

from swarmlab import api
from swarmlab.control_plane.recording.frames import RoundFrame
from swarmlab.formats.kubernetes.store_labels import WORKLOAD, is_kubernetes

GPU = "nvidia.com/gpu"


def replica(name, version, **fields):
    return owned(pod(name, labels={"pod-template-hash": version}, **fields), "ReplicaSet", f"web-{version}")


def services(cluster):
    return {api.name_of(service): service for service in cluster.core.view.services()}


def test_controllers_become_services_of_their_mode():
    cluster = PlacerHarness(
        node("n1"),
        replica("web-a-1", "a", nodeName="n1"),
        owned(pod("logs-1", namespace="system", nodeName="n1"), "DaemonSet", "logs"),
        owned(pod("train-1", nodeName="n1"), "Job", "train"),
        pod("bare"),
    )
    found = {
        name: (api.mode_of(service.spec).value, service.spec.annotations.labels[WORKLOAD])
        for name, service in services(cluster).items()
    }
    assert found == {
        "web": ("replicated", "default/deployment/web"),
        "system_logs": ("global", "system/daemonset/logs"),
        "train": ("replicated-job", "default/job/train"),
        "bare": ("replicated", "default/pod/bare"),
    }
    assert is_kubernetes(cluster.core.view.cluster())
    assert api.task_name(cluster.task("logs-1")) == "system/logs-1"


def test_a_pod_goes_through_the_states_of_a_task():
    cluster = PlacerHarness(node("n1"), replica("web-a-1", "a"), replica("web-a-2", "a"))
    found, states = cluster.pods["web-a-1"], [cluster.task("web-a-1").status.state.name]
    for part, change in (
        ("status", {"nominatedNodeName": "n1"}),
        ("spec", {"nodeName": "n1"}),
        ("status", {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": "2021-01-01T00:00:00Z"}]}),
        ("metadata", {"deletionTimestamp": "2022-01-01T00:00:00Z"}),
    ):
        found[part] |= change
        cluster.touch(found)
        cluster.deliver()
        states.append(cluster.task("web-a-1").status.state.name)
    assert states == ["PENDING", "ASSIGNED", "STARTING", "RUNNING", "RUNNING"]
    task = cluster.task("web-a-1")
    assert (task.desired_state, task.status.timestamp) == (api.TaskState.SHUTDOWN, 1609459200 * api.SECOND)
    assert services(cluster)["web"].spec.replicated.replicas == 1
    cluster.delete("web-a-1")
    cluster.create(replica("web-a-3", "a"))
    cluster.deliver()
    assert cluster.task("web-a-3").slot == 1


def test_a_rollout_has_two_services_and_the_new_one_gets_the_name():
    cluster = PlacerHarness(node("n1"), replica("web-a-1", "a", nodeName="n1"))
    cluster.create(replica("web-b-1", "b", nodeName="n1"))
    cluster.deliver()
    new = cluster.task("web-b-1").service_id
    assert sorted(services(cluster)) == ["web", f"web-{new[:6]}"]
    cluster.delete("web-a-1")
    cluster.deliver()
    assert {name: service.id for name, service in services(cluster).items()} == {"web": new}
    assert cluster.task("web-b-1").service_annotations.name == "web"


def test_a_pod_with_new_labels_keeps_its_room_in_another_service():
    cluster = PlacerHarness(node("n1"), pod("first", 4, nodeName="n1"), pod("ours", 4, schedulerName="swarmlab"))
    cluster.settle()
    before = cluster.task("first").service_id
    cluster.pods["first"]["metadata"]["labels"]["debug"] = "yes"
    cluster.touch(cluster.pods["first"])
    cluster.settle()
    assert cluster.task("first").service_id != before
    assert cluster.per_node() == {"n1": 1, "": 1}


def test_what_does_not_change_a_task_makes_no_commit():
    cluster = PlacerHarness(node("n1"), replica("web-a-1", "a", nodeName="n1"))
    cluster.settle()
    version = cluster.core.view.version
    cluster.touch(cluster.nodes["n1"])
    cluster.touch(cluster.pods["web-a-1"])
    cluster.settle()
    assert cluster.core.view.version == version


@pytest.mark.parametrize("is_node_late", [False, True])
def test_gpus_of_other_schedulers_pods_are_taken(is_node_late):
    theirs = [pod(f"theirs-{n}", resources={GPU: n}, nodeName="n1") for n in (1, 2)]
    machine = node("n1", resources={GPU: 4})
    cluster = PlacerHarness(*theirs, *([] if is_node_late else [machine]))
    cluster.create(*([machine] if is_node_late else []))
    cluster.create(*(pod(f"ours-{n}", resources={GPU: 1}, schedulerName="swarmlab") for n in (1, 2)))
    cluster.settle()
    assert cluster.per_node() == {"n1": 3, "": 1}
    cluster.delete("theirs-1")
    cluster.settle()
    assert cluster.per_node() == {"n1": 3}


def test_pods_are_counted_against_the_limit_of_a_node():
    cluster = PlacerHarness(node("n1", resources={"pods": 2}), pod("theirs", nodeName="n1"))
    cluster.create(*(pod(f"ours-{n}", schedulerName="swarmlab") for n in (1, 2)))
    cluster.settle()
    assert cluster.per_node() == {"n1": 2, "": 1}


def test_shadows_decide_before_a_pod_of_kube_scheduler_has_its_node():
    cluster, seen = PlacerHarness(node("n1")), []

    def on_event(event):
        if isinstance(event, RoundFrame):
            seen.append(cluster.task("web").status.state)

    cluster.core.recorder.subscribe(on_event)
    cluster.create(pod("web", nodeName="n1"))
    cluster.deliver()
    assert set(seen) == {api.TaskState.PENDING}


@pytest.mark.parametrize("amount", ["8Ei", "1e18", "1e100", "9223372036854775807"])
@pytest.mark.parametrize("resource", ["cpu", "memory", GPU, "example.com/dongle"])
def test_a_huge_request_harms_no_other_pod(resource, amount):
    huge = [
        pod(f"huge-{n}", resources={resource: amount}, **fields)
        for n, fields in enumerate(
            [{"nodeName": "n1"}, {"nodeName": "n1"}, {"schedulerName": "swarmlab"}, {"gated": True}]
        )
    ]
    cluster = PlacerHarness(node("n1", resources={GPU: 2}), node("n2"))
    cluster.create(*huge, pod("web", schedulerName="swarmlab"))
    cluster.settle(schedules=False)
    assert "nodeName" in cluster.pods["web"]["spec"]
    assert "nodeName" not in cluster.pods["huge-2"]["spec"]
