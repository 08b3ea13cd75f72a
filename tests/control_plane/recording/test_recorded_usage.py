"""Samples in heartbeats reach the rebalancer, gauges, shadows and recordings, and a recording is a workload."""

import pytest
from control_plane.recording.test_replayer import ScenarioRecorder

from swarmlab import api
from swarmlab.edges.recording_file import RecordingFile
from swarmlab.laboratory import run_workload
from swarmlab.laboratory.experiment.replay import replay
from swarmlab.plugin_host.host import Host
from swarmlab.serving.page.shadow_cluster import ShadowClusters
from swarmlab.sim import load_scenario, play_scenario

SCENARIO = "description: x\nnodes: [{name: w, count: 2, cpus: 2}]\nservices: {web: {replicas: 4}}\nuntil: 12m\n"
HOTTEST = "{'hottest': view.usage().nano_cpus.max() / 1e9}"


@pytest.fixture
def record(tmp_path):
    """Return a function that records a cluster in which the two replicas of one node use 1.5 CPUs each."""

    def play(usage, measure=HOTTEST, strategy="rebalance"):
        (tmp_path / "s.yml").write_text(SCENARIO)
        file = tmp_path / "mine.py"
        file.write_text(f"from swarmlab.plugin import *\n@hookimpl\ndef swarmlab_measure(view): return {measure}")
        host = Host.load(strategy, [str(file)], {"usage": usage}, mover="rebalance")
        recorder, busy = ScenarioRecorder(host), set()

        def follow(cluster):
            manager, receive = cluster.manager, cluster.manager.receive
            recorder.host.usage_history = manager.usage_history

            def add_samples(node, message, call):
                if isinstance(message, api.HeartbeatRequest):
                    tasks = [one for one in manager.view.tasks_on(node) if one.status.state is api.TaskState.RUNNING]
                    busy.update([] if busy or len(tasks) < 2 else [task.slot for task in tasks])
                    samples = (api.TaskSample(task.id, 1_500_000_000 * (task.slot in busy), 1) for task in tasks)
                    message = api.HeartbeatRequest(message.session_id, usage=api.UsageReport(tuple(samples)))
                receive(node, message, call)

            manager.receive = add_samples
            recorder.follow(cluster)

        play_scenario(load_scenario(tmp_path / "s.yml"), recorder.host, "s", seed=3, follow=follow)
        recorder.host.real_time = True
        return recorder

    return play


def measures_of(recorder):
    return {
        labels[-1]: value
        for labels, value in recorder.cluster.manager.metrics_snapshot()["swarmlab_arm_measure"].items()
    }


def test_samples_move_nothing_by_default_but_a_shadow_shows_the_gain(record):
    recorder, shadows = record("auto"), ShadowClusters(["rebalance usage=on"])
    assert (measures_of(recorder)["moves"], measures_of(recorder)["hottest"]) == (0, 3)
    for frame in recorder.frames:
        shadows.process(frame)
    arm = shadows.shadows[0].sample().arm
    assert (arm.measures["hottest"], arm.loads["usage"]) == (1.5, {"w1": 0.75, "w2": 0.75})


@pytest.mark.parametrize("strategy", ["rebalance", "spread"])
def test_moves_by_usage_are_replayed(record, strategy):
    recorder = record("on", strategy=strategy)
    assert (measures_of(recorder)["moves"], measures_of(recorder)["hottest"]) == (2, 1.5)
    found = replay(recorder.frames)
    assert (found.differences, found.moves) == ((), 2)


def test_a_recording_is_a_workload_with_usage(record, tmp_path):
    with RecordingFile(tmp_path / "day.rec") as file:
        file.write(b"".join(record("auto").parts))
        file.flush()
    assert run_workload(tmp_path / "day.rec", "1x2cpu/4GiB").metrics["unserved_cpu"] == pytest.approx(1 / 3)


def test_a_bad_measure_is_counted_and_left_out(record):
    recorder = record("auto", "{'bad': float('nan')}")
    assert "bad" not in measures_of(recorder)
    assert recorder.cluster.manager.metrics_snapshot()["swarmlab_plugin_errors_total"]["mine", "measure"] == 1
