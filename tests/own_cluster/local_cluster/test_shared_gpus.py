"""A live cluster of simulated GPU nodes under `offers`, with the command line."""

import json
import os
import signal
import subprocess

import pytest
from support.command_line import SWARMLAB, run_command
from support.live_cluster import live_cluster
from support.waiting import PATIENCE_SECONDS, wait_until

from swarmlab.cli.exit_codes import Exit
from swarmlab.control_plane.recording.frames import SnapshotStart
from swarmlab.control_plane.recording.replayer import FrameReplayer
from swarmlab.edges.recording_file import frames_of, is_recording

FLAGS = ("--managers", "3", "--workers", "2", "--executor", "sim", "--sim-gpus", "2", "--metrics", "off")


def recorded_tasks(path):
    """Return the tasks with a node at the end of the recording."""
    replayer = FrameReplayer(lambda _: {})
    list(replayer.play(frames_of(path)))
    return [task for task in replayer.current_snapshot().tasks() if task.node_id]


@pytest.mark.long
def test_a_replay_decides_as_both_leaders_did(tmp_path):
    """The tasks need all eight GPUs, and fit only if 320 goes beside 650, and 470 beside 470."""
    path = tmp_path / "gpus.rec"

    def snapshots():
        return sum(isinstance(frame, SnapshotStart) for frame in frames_of(path)) if is_recording(path) else 0

    with live_cluster(tmp_path, *FLAGS, "--strategy", "offers") as cluster:

        def create(name, replicas, amount):
            needs = ("--generic-resource", f"gpu_any={amount}", "--reserve-cpu", "1")
            cluster.ok("service", "create", "--wait", "--name", name, "--replicas", str(replicas), *needs, "any", "x")

        cluster.ok("node", "update", "--availability", "drain", "m1")
        environment = {**os.environ, "SWARMLAB_SOCKET": str(cluster.socket)}
        with subprocess.Popen([*SWARMLAB, "record", "-f", str(path)], env=environment) as recorder:
            try:
                wait_until(lambda: snapshots() == 1, lambda: "the recording has not begun")
                create("pair", 1, 2000)
                create("large", 2, 650)
                create("half", 3, 470)
                wait_until(lambda: len(recorded_tasks(path)) == 6, lambda: recorded_tasks(path))
                cluster.ok("node", "stop", "m1")
                wait_until(lambda: snapshots() >= 2, lambda: "the next leader is not recorded")
                create("small", 2, 320)
                cluster.ok("service", "scale", "--wait", "half=4", "pair=2")
                wait_until(lambda: len(recorded_tasks(path)) == 10, lambda: recorded_tasks(path))
            finally:
                recorder.send_signal(signal.SIGINT)
            assert recorder.wait(PATIENCE_SECONDS) == 0
        found = json.loads(cluster.ok("replay", str(path), "-o", "json"))
    assert (found["strategy"], found["placements"], found["same"]) == ("offers", 10, 10)


def test_only_simulated_nodes_get_gpus():
    result = run_command(["--sim-gpus", "2"])
    assert (result.code, "wanted: --executor sim" in result.err) == (Exit.USAGE, True)
