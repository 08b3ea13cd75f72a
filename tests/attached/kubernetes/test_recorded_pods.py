"""Recordings of Kubernetes: as a workload, in a replay, and with another strategy."""

from collections import Counter

import msgspec
import pytest
from attached.kubernetes.placer_harness import PlacerHarness, owned
from support.kubernetes.builders import node, pod

from swarmlab import api
from swarmlab.attached.kubernetes.messages import ActingChanged
from swarmlab.attached.kubernetes.released_pods import HASH, MOVE, ReleaseNote
from swarmlab.control_plane.recording import RecordingEnd
from swarmlab.control_plane.recording.frame_writer import FrameWriter
from swarmlab.control_plane.recording.frames import encode_frame
from swarmlab.edges.recording_file import RecordingFile, frames_of
from swarmlab.laboratory.experiment.counterfactual import compute_counterfactual
from swarmlab.laboratory.experiment.replay import replay
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.traces.sources import open_trace
from swarmlab.laboratory.traces.trace import ENDLESS

APART = {
    "podAntiAffinity": {
        "requiredDuringSchedulingIgnoredDuringExecution": [
            {"labelSelector": {"matchLabels": {"app": "db"}}, "topologyKey": "kubernetes.io/hostname"}
        ]
    }
}
TAINT = [{"key": "gpu", "effect": "NoSchedule"}]


def replica(workload, number, kind="ReplicaSet", **fields):
    return owned(pod(f"{workload}-{number}", labels={"app": workload}, **fields), kind, workload)


@pytest.fixture
def record(tmp_path):
    """Records a cluster while a function changes it, and returns the file."""

    def run(cluster, change=lambda: None):
        writer = FrameWriter(cluster.core._host, "test", b"salt")
        data = list(writer.encode_snapshot(cluster.core.decision_state()))
        cluster.core.recorder.subscribe(lambda event: data.extend(writer.encode_event(event)))
        change()
        cluster.settle(3)
        with RecordingFile(tmp_path / "pods.rec") as file:
            file.write(b"".join((*data, encode_frame(RecordingEnd(at=cluster.time.clock())))))
            file.flush()
        return tmp_path / "pods.rec"

    return run


def placed_by(strategy, path):
    """Return {service: its nodes} at the end of a simulation of the recording."""
    clusters = []
    simulate(Run(workload=str(path), strategy=strategy), watch=lambda cluster, _: clusters.append(cluster))
    view, found = clusters[0].view, {}
    for task in view.tasks():
        name = api.node_name(view.node(task.node_id)) if task.node_id else ""
        found.setdefault(task.service_annotations.name, []).append(name)
    return {service: sorted(nodes) for service, nodes in found.items()}


def test_another_strategy_keeps_the_rules_of_the_recorded_pods(record):
    cluster = PlacerHarness(
        node("n1"),
        node("n2", labels={"disk": "ssd"}),
        node("n3", cpu=1, taints=TAINT),
        *(replica("db", number, nodeName=f"n{number}", affinity=APART) for number in (1, 2)),
        *(replica("agent", number, "DaemonSet", nodeName=f"n{number}") for number in (2, 3)),
        *(replica("web", number, nodeName=f"n{number}") for number in (1, 2)),
        replica("cache", 1, nodeName="n2", nodeSelector={"disk": "ssd"}),
        owned(pod("etcd-n3", nodeName="n3"), "Node", "n3"),
        pod("held", schedulingGates=[{"name": "kueue"}]),
    )
    found = placed_by("binpack", record(cluster))
    assert found.pop("web") in (["n1", "n1"], ["n2", "n2"])
    assert found == {"db": ["n1", "n2"], "agent": ["n2", "n3"], "cache": ["n2"], "n3": ["n3"]}


def test_each_pod_is_a_task_with_its_own_lifetime(record):
    cluster = PlacerHarness(node("n1"), *(replica("web", number) for number in (1, 2, 3)))
    cluster.settle()

    def change():
        cluster.settle(2)
        cluster.delete("web-2")
        cluster.settle(3)
        cluster.create(replica("web", 4), replica("train", 1, "Job"))
        cluster.settle(4)
        cluster.delete("train-1")

    trace = open_trace(str(record(cluster, change)))
    rows = zip(trace.kind.tolist(), (trace.at // api.SECOND).tolist(), trace.lifetime.tolist(), strict=True)
    assert Counter((trace.kinds[kind].name, *times) for kind, *times in rows) == {
        ("web", 0, ENDLESS): 2,
        ("web", 0, 2 * api.SECOND): 1,
        ("web", 5, ENDLESS): 1,
        ("train", 5, 4 * api.SECOND): 1,
    }


def test_a_moved_pod_and_its_replacement_are_one_task(record):
    old, new = (replica("web", number, nodeName=f"n{number}") for number in (1, 2))
    old["metadata"]["labels"][HASH] = new["metadata"]["labels"][HASH] = "abc"
    cluster = PlacerHarness(node("n1"), node("n2"), old, acting=ActingChanged(is_acting=False))

    def move():
        released = cluster.pods["web-1"]
        owners = {"replica_set": "web", "replica_set_uid": "uid-web", "deployment_uid": "uid"}
        note = ReleaseNote(pod=released["metadata"]["uid"], template_hash="abc", target="n2", **owners)
        released["metadata"]["annotations"][MOVE] = msgspec.json.encode(note).decode()
        cluster.touch(released)
        cluster.settle(1)
        cluster.create(new)
        cluster.settle(1)
        cluster.delete("web-1")

    assert open_trace(str(record(cluster, move))).lifetime.tolist() == [ENDLESS]


def test_a_node_keeps_the_taints_that_it_had_longest(record):
    cluster = PlacerHarness(node("n1"), replica("web", 1, nodeName="n1"))

    def cordon():
        cluster.settle(10)
        cluster.nodes["n1"]["spec"]["unschedulable"] = True
        cluster.touch(cluster.nodes["n1"])

    path = record(cluster, cordon)
    assert placed_by("spread", path) == {"web": ["n1"]}
    assert "that they had longest: 1" in " ".join(open_trace(str(path)).about["notes"])


def test_a_replay_repeats_the_decisions_of_the_strategy_and_not_those_of_kube_scheduler(record):
    cluster = PlacerHarness(*(node(f"n{number}") for number in range(8)), pod("big", 5), strategy="random")

    def change():
        for number in range(6):
            cluster.create(replica("web", number, gated=True), replica("plain", number))
            cluster.settle(1)

    result = replay(frames_of(record(cluster, change)))
    assert (result.placements, result.same) == (6, 6)


def test_a_rerun_has_the_pods_of_daemon_sets_and_jobs_that_the_cluster_had(record):
    cluster = PlacerHarness(
        node("n1"), node("n2"), node("n3"), replica("agent", 1, "DaemonSet", nodeName="n1"), replica("waiting", 1)
    )
    cluster.create(replica("agent", 2, "DaemonSet"))
    cluster.deliver()

    def change():
        cluster.bind("agent-2", "n2")
        cluster.create(*(replica("train", number, "Job") for number in (1, 2, 3)))
        cluster.settle(2)
        cluster.delete("train-1")

    path = record(cluster, change)
    other = compute_counterfactual(lambda: frames_of(path), "spread", {}).other
    assert (other.tasks["agent"], other.waiting) == ({"n1": 1, "n2": 1}, 0)
    assert {name: sum(nodes.values()) for name, nodes in other.tasks.items()} == {"agent": 2, "train": 2, "waiting": 1}
    assert len(other.tasks["train"]) == 2, "kube-scheduler has put all on n1"


def test_pods_that_belong_to_their_nodes_use_none(record, tmp_path):
    objects = [
        *(node(f"n{number}") for number in (1, 2, 3)),
        *(replica("agent", number, "DaemonSet", nodeName=f"n{number}") for number in (1, 2, 3)),
        *(replica("web", number, nodeName=f"n{number}") for number in (1, 2)),
        owned(pod("proxy-n3", nodeName="n3"), "Node", "n3"),
    ]
    recording, inventory = record(PlacerHarness(*objects)), tmp_path / "cluster.json"
    inventory.write_bytes(msgspec.json.encode({"apiVersion": "v1", "kind": "List", "items": objects}))
    for path in (recording, inventory):
        assert simulate(Run(workload=str(path), strategy="binpack")).series["nodes_used"][-1] == 1
    assert compute_counterfactual(lambda: frames_of(recording), "spread", {}).recorded.nodes_used == 2


def test_a_resized_pod_keeps_its_size_in_a_workload_and_in_a_replay(record):
    cluster = PlacerHarness(node("n1"), node("n2"), replica("web", 1, cpu=3, nodeName="n1"))
    path = record(cluster, lambda: cluster.create(*(replica("web", n, cpu=2, gated=True) for n in (2, 3))))
    trace = open_trace(str(path))
    assert sorted(trace.kinds[kind].resources.nano_cpus // 10**9 for kind in trace.kind) == [2, 2, 3]
    result = replay(frames_of(path))
    assert (result.placements, result.same) == (2, 2)
