"""Queues with real managers, and with processes or containers as jobs. Jobs end when a file appears, not by time."""

import asyncio
import os
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from subprocess import PIPE, STDOUT

import pytest
from own_cluster.daemon.swarm_harness import SwarmHarness
from support.command_line import SWARMLAB, run_command
from support.docker_engine import TEST_IMAGE, engine_at  # noqa: F401 - a fixture

from swarmlab import api
from swarmlab.control_plane.recording.frames import RoundFrame, SnapshotStart
from swarmlab.edges.recording_file import frames_of, is_recording
from swarmlab.laboratory.experiment.replay import replay

#: A job that gets the stop signal saves its work, which takes until the file `saved` appears, and exits with 0.
JOB = """
wait_for() { until [ -e "$DIR/$1" ]; do sleep 0.1; done; }
trap 'echo "$NAME signalled" >> "$DIR/log"; wait_for saved; echo "$NAME saved" >> "$DIR/log"; exit 0' TERM
echo "$NAME starts" >> "$DIR/log"; wait_for "$NAME"; echo "$NAME ends" >> "$DIR/log"
"""
MY_EASY = """
from swarmlab.plugin import hookimpl

@hookimpl
def swarmlab_schedule(turn):
    reserved = False
    for job in turn.waiting:
        if not turn.start(job) and not reserved:
            reserved = turn.reserve(job)
"""


class JobSwarm(SwarmHarness):
    """Three managers with a queue, and one worker whose CPUs are four units. Commands go to m2."""

    queue = ""

    async def start(self, name, **config):
        # A busy machine must not cause an election, which leaves a gap in the recording.
        return await super().start(name, queue=self.queue, tick_ms=300, **config)

    async def type(self, *words: str) -> str:
        """Return the output of a command that has to succeed."""
        command = await self.begin(*words)
        output = (await command.communicate())[0].decode()
        assert command.returncode == 0, output
        return output

    async def begin(self, *words: str) -> asyncio.subprocess.Process:
        environment = {**os.environ, "SWARMLAB_SOCKET": str(self.processes["m2"].socket)}
        return await asyncio.create_subprocess_exec(*SWARMLAB, *words, env=environment, stdout=PIPE, stderr=STDOUT)

    async def submit(self, name: str, units: int, *labels: str) -> None:
        cpus = self.node("w1", at="m2").description.resources.nano_cpus // 4 * units / 10**9
        share = self.folder / "share"
        await self.type(
            *("service", "create", "--name", name, "--mode", "replicated-job", "--restart-condition", "none"),
            *(
                "--reserve-cpu",
                str(cpus),
                "--stop-grace-period",
                "10m",
                "--env",
                f"NAME={name}",
                "--env",
                f"DIR={share}",
            ),
            *(("--mount", f"type=bind,src={share},dst={share}") if self.executor == "docker" else ()),
            *(word for label in labels for word in ("--label", f"swarmlab.{label}")),
            *(TEST_IMAGE, "sh", "-c", JOB),
        )

    def log(self) -> list[str]:
        return (self.folder / "share" / "log").read_text().splitlines()

    async def until_logged(self, line: str, times: int = 1) -> None:
        await self.until(lambda: self.log().count(line) >= times, line)

    async def until_reason(self, name: str, text: str) -> None:
        await self.until(lambda: any(text in task.status.err for task in self.tasks(name)), f"{name}: {text}")

    def tasks(self, name: str) -> list[api.Task]:
        tasks = (task for task in self.view("m2").tasks() if task.service_annotations.name == name)
        return sorted(tasks, key=lambda task: task.meta.created_at)

    def allow(self, *names: str) -> None:
        for name in names:
            (self.folder / "share" / name).touch()

    async def finish(self, *names: str) -> None:
        """Let these jobs end, and wait until they have."""
        self.allow(*names)
        await self.until(lambda: all(self.tasks(name)[-1].status.state.name == "COMPLETE" for name in names), "ends")

    def recorded(self, kind: type) -> list:
        path = self.folder / "jobs.rec"
        return [frame for frame in frames_of(path) if isinstance(frame, kind)] if is_recording(path) else []

    async def until_recorded(self, job: str, times: int = 1) -> None:
        def starts() -> int:
            return sum(job in frame.turn.starts for frame in self.recorded(RoundFrame) if frame.turn)

        await self.until(lambda: starts() >= times, f"the start of {job} is recorded")


@asynccontextmanager
async def job_swarm(folder: Path, executor: str, queue: str) -> AsyncIterator[JobSwarm]:
    """Yield a swarm that is being recorded."""
    (folder / "share").mkdir()
    (folder / "share" / "log").touch()
    async with JobSwarm(folder, executor) as swarm:
        swarm.queue = queue
        await swarm.three()
        await swarm.until(lambda: all(node.description for node in swarm.view("m2").nodes()), "all nodes report")
        for name in ("m1", "m2", "m3"):
            await swarm.type("node", "update", "--availability", "drain", name)
        recorder = await swarm.begin("record", "-f", str(folder / "jobs.rec"))
        try:
            await swarm.until(lambda: swarm.recorded(SnapshotStart), "the recording has begun")
            yield swarm
        finally:
            swarm.allow("saved", *(service.spec.annotations.name for service in swarm.view("m2").services()))
            if recorder.returncode is None:
                recorder.send_signal(signal.SIGINT)
            await recorder.communicate()


@pytest.fixture(params=["process", pytest.param("docker", marks=pytest.mark.docker)])
def executor(request):
    if request.param == "docker":
        request.getfixturevalue("engine_at")
    return request.param


@pytest.mark.long
async def test_a_short_job_passes_a_blocked_one_and_does_not_delay_it(executor, tmp_path):
    (tmp_path / "my_easy.py").write_text(MY_EASY)
    async with job_swarm(tmp_path, executor, str(tmp_path / "my_easy.py")) as swarm:
        await swarm.submit("first", 3, "runtime=1h")
        await swarm.until_logged("first starts")
        await swarm.submit("wide", 4, "runtime=1h")
        await swarm.until_reason("wide", "first in the queue; expected at")
        await swarm.submit("long", 1, "runtime=2h")
        await swarm.until_reason("long", "second in the queue; the capacity is reserved for wide.0")
        assert "second in the queue; the capacity is reserved for wide.0" in await swarm.type("explain", "long")
        await swarm.submit("short", 1, "runtime=10m")
        for name in ("short", "first", "wide", "long"):
            await swarm.until_logged(f"{name} starts")
            await swarm.finish(name)
        await swarm.until_recorded("long.0")
    starts = [line.split()[0] for line in swarm.log() if line.endswith("starts")]
    assert starts == ["first", "short", "wide", "long"]
    found = await asyncio.to_thread(replay, frames_of(tmp_path / "jobs.rec"))
    assert (found.differences, found.faults) == ((), ())
    assert found.same_job_decisions >= 4


async def test_an_urgent_job_displaces_one_victim_although_the_leader_is_killed(executor, tmp_path):
    async with job_swarm(tmp_path, executor, "priority") as swarm:
        for name, units in (("big", 2), ("one", 1), ("two", 1)):
            await swarm.submit(name, units, *(["priority=5"] if name == "two" else []))
            await swarm.until_logged(f"{name} starts")
        await swarm.submit("urgent", 2, "priority=9")
        await swarm.until_logged("big signalled")
        await swarm.until_reason("urgent", "capacity on w1 is reserved for it; waits until big.0 has stopped")
        await swarm.until_reason("big", "first in the queue; preempted by urgent.0")
        await swarm.until_recorded("urgent.0")
        await swarm.kill(swarm.leader if swarm.leader != "m2" else "m1")
        await swarm.until(lambda: swarm.leader and len(swarm.recorded(SnapshotStart)) > 1, "another leader")
        swarm.allow("saved")
        await swarm.until_logged("urgent starts")
        await swarm.finish("urgent")
        await swarm.finish("big")
        await swarm.finish("one")
        await swarm.finish("two")
        await swarm.until_recorded("big.0", 2)
        assert [task.status.state.name for task in swarm.tasks("big")] == ["SHUTDOWN", "COMPLETE"]
    order = (
        "big signalled",
        "big saved",
        "urgent starts",
        "urgent ends",
        "big starts",
        "big ends",
        "one ends",
        "two ends",
    )
    assert tuple(swarm.log()[3:]) == order
    found = await asyncio.to_thread(replay, frames_of(tmp_path / "jobs.rec"))
    assert (found.differences, found.faults) == ((), ())
    assert found.same_job_decisions >= 6
    other = await asyncio.to_thread(run_command, ["replay", str(tmp_path / "jobs.rec"), "--queue", "fcfs"])
    assert other.code == 0, other
    assert "MODEL OF spread+priority" in other.out
    assert [line.split()[-3:] for line in other.out.splitlines() if line.startswith("preempted")] == [["1", "1", "0"]]
