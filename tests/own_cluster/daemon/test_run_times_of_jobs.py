"""CI jobs of three repositories under `lasting`, with real processes and a leader that is killed."""

import asyncio
import os
import signal
from pathlib import Path

import pytest
from msgspec.structs import replace
from own_cluster.daemon.swarm_harness import SwarmHarness
from support.command_line import SWARMLAB

from swarmlab import api
from swarmlab.control_plane.recording.frames import SnapshotStart
from swarmlab.control_plane.recording.replayer import FrameReplayer
from swarmlab.edges.recording_file import frames_of, is_recording
from swarmlab.laboratory.experiment.replay import replay
from swarmlab.plugin import RunTimeHistory
from swarmlab.scheduling.scheduler.views.run_times import load_run_times

#: {repository: (seconds of a job, jobs of one push, labels)}
REPOSITORIES = {"docs": (0.1, 4, {}), "web": (0.5, 3, {}), "kernel": (1.2, 2, {"swarmlab.runtime": "1200ms"})}
JOBS = sum(jobs for _, jobs, _ in REPOSITORIES.values())


def jobs_of(repository: str) -> api.ServiceSpec:
    seconds, jobs, labels = REPOSITORIES[repository]
    return api.ServiceSpec(
        annotations=api.Annotations(repository, {"swarmlab.strategy": "lasting", **labels}),
        task=api.TaskSpec(
            container=api.ContainerSpec(image="runner", command=("sleep", str(seconds))),
            resources=api.ResourceRequirements(reservations=api.Resources(nano_cpus=10**9 // 4)),
            restart=api.RestartPolicy(condition=api.RestartCondition.NONE),
        ),
        replicated_job=api.ReplicatedJob(max_concurrent=2, total_completions=jobs),
    )


async def push(swarm: SwarmHarness, tasks: int) -> RunTimeHistory:
    """Run the jobs of all repositories and remove their services. Return the run times, once they are of `tasks`."""
    async with swarm.client("m2") as client:
        created = [await client.create_service(jobs_of(repository)) for repository in REPOSITORIES]
        await swarm.until(lambda: load_run_times(swarm.view("m2")).tasks == tasks, "all jobs are counted")
        for service in created:
            await client.remove_service(service.id)
    return load_run_times(swarm.view("m2"))


def snapshots_in(path: Path) -> int:
    return sum(isinstance(frame, SnapshotStart) for frame in frames_of(path)) if is_recording(path) else 0


def recorded_run_times(path: Path) -> RunTimeHistory:
    replayer = FrameReplayer(lambda _: {})
    list(replayer.play(frames_of(path)))
    return load_run_times(replayer.current_snapshot())


@pytest.mark.long
async def test_the_next_leader_has_the_run_times_and_a_replay_decides_the_same(tmp_path: Path) -> None:
    path = tmp_path / "ci.rec"
    async with SwarmHarness(tmp_path, "process") as swarm:
        await swarm.three()
        async with swarm.client("m1") as client:
            node = swarm.node("m1")
            drained = replace(node.spec, availability=api.Availability.DRAIN)
            await client.update_node(node.id, node.meta.version.index, drained)
        environment = {**os.environ, "SWARMLAB_SOCKET": str(swarm.processes["m2"].socket)}
        recorder = await asyncio.create_subprocess_exec(*SWARMLAB, "record", "-f", str(path), env=environment)
        try:
            await swarm.until(lambda: snapshots_in(path) >= 1, "the recording has begun")
            before = await push(swarm, JOBS)
            await swarm.until(lambda: recorded_run_times(path) == before, "the first push is recorded")
            await swarm.kill("m1")
            await swarm.until(lambda: swarm.leader and snapshots_in(path) >= 2, "the next leader is recorded")
            assert load_run_times(swarm.view(swarm.leader)) == before
            after = await push(swarm, 2 * JOBS)
            await swarm.until(lambda: recorded_run_times(path) == after, "the second push is recorded")
        finally:
            if recorder.returncode is None:
                recorder.send_signal(signal.SIGINT)
            await recorder.wait()
    assert recorder.returncode == 0
    assert {name: sum(times.ended) for name, times in after.services.items()} == {"docs": 8, "web": 6, "kernel": 4}
    assert sum(after.of_service("kernel").seconds) > 0
    found = replay(frames_of(path))
    assert (found.placements, found.same, found.faults) == (2 * JOBS, 2 * JOBS, ())
