"""Wrong clocks and clocks that jump must not end a session, a term or a task."""

import ast
import re
import time
from pathlib import Path

import pytest
from own_cluster.daemon.swarm_harness import SwarmHarness, a_service

import swarmlab
from swarmlab.api import MINUTE, Instant, InvalidSpec, NodeRole, TaskState
from swarmlab.edges.loop_driver import LiveClock
from swarmlab.edges.tls.ca_client import request_certificate

HOUR = 60 * MINUTE
#: Found in every module that reads the wall clock. The others need not be parsed.
MAYBE_A_CALL = re.compile(r"\b(time|datetime|date)\s*\.\s*(time|now|utcnow|today)")
#: Modules that read the wall clock, with the reason. In none of them does it affect leaders or sessions.
READ_THE_WALL_CLOCK = {
    "swarmlab/__init__.py": "when it was imported, to notice later edits of its source",
    "swarmlab/laboratory/experiment/execution/run_keys.py": "whether a file was edited since, so no run is stored",
    "swarmlab/plugin_host/inspection/named_values.py": "names the clocks to look for in plugins, and calls none",
    "swarmlab/edges/docker/engine.py": "since when the Engine is asked for events; its clock is the same",
    "swarmlab/edges/kubernetes/lease.py": "the time in a Lease, for people and for `doctor`, not for contenders",
    "swarmlab/edges/kubernetes/local_plane.py": "the validity of the certificates of a control plane for tests",
    "swarmlab/edges/loop_driver.py": "where the instants of a process begin; from there on the monotonic clock counts",
    "swarmlab/edges/tls/terminator.py": "whether a certificate that is shown has ended",
    "swarmlab/own_cluster/docker_api/events.py": "the time of a removal, and until when a client requests events",
    "swarmlab/own_cluster/docker_api/networks.py": "the age of networks that a prune leaves",
    "swarmlab/own_cluster/executors/docker/engine_events.py": "to compare with times of the Engine, on the same clock",
    "swarmlab/own_cluster/relay/process.py": "the time of a cause that `doctor` shows",
    "swarmlab/own_cluster/docker_api/system.py": "the time that `docker info` shows",
}


def test_live_instants_do_not_jump(monkeypatch: pytest.MonkeyPatch) -> None:
    """A change of the wall clock does not change them."""
    clock = LiveClock()
    before = clock()
    for step in (-HOUR, HOUR):
        real = time.time_ns
        monkeypatch.setattr(time, "time_ns", lambda real=real, step=step: real() + step)
        after = clock()
        assert before <= after < before + MINUTE
        before = after


def test_who_reads_the_wall_clock_is_known() -> None:
    """All modules of a daemon."""
    root = Path(swarmlab.__file__).parent
    found = set()
    for path in root.rglob("*.py"):
        name = f"swarmlab/{path.relative_to(root).as_posix()}"
        if name.startswith(("swarmlab/cli/", "swarmlab/studies/bench/")) or name.endswith("_pb2.py"):
            continue
        text = path.read_text()
        for node in ast.walk(ast.parse(text)) if MAYBE_A_CALL.search(text) else ():
            if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name):
                word = f"{node.value.id}.{node.attr}"
                if word in ("time.time", "time.time_ns", "datetime.now", "datetime.utcnow", "date.today"):
                    found.add(name)
    assert found == READ_THE_WALL_CLOCK.keys()


@pytest.mark.parametrize("minutes", [-5, 5])
async def test_a_node_whose_clock_differs_may_join(tmp_path: Path, minutes: int) -> None:
    """The validity of roots and certificates begins early enough for clocks five minutes behind."""
    async with SwarmHarness(tmp_path) as swarm:
        await swarm.init("m1")

        def now() -> Instant:
            return Instant(time.time_ns() + minutes * MINUTE)

        credentials = await request_certificate([swarm.addr("m1")], swarm.token(NodeRole.WORKER), now=now)
        assert credentials.check(now()).role is NodeRole.WORKER
        with pytest.raises(InvalidSpec, match="not now"):
            credentials.check(Instant(time.time_ns() - 26 * HOUR))


async def test_a_clock_that_is_set_ends_no_session(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """On managers and workers, one hour forward and two back: no session, lead, node or task is lost."""
    async with SwarmHarness(tmp_path) as swarm:
        await swarm.three()
        async with swarm.client("m1") as client:
            await client.create_service(a_service(4))
        await swarm.until(lambda: len(swarm.running("m1")) == 4, "four tasks run")
        tasks, leader = swarm.running("m1"), swarm.leader
        events_before = {name: len(swarm.events(name)) for name in swarm.processes}
        real = time.time_ns

        def all_run() -> bool:
            return all(task.status.state is TaskState.RUNNING for task in swarm.view("m1").tasks())

        for step in (HOUR, -HOUR):
            # `time.time` stays: gRPC computes deadlines with it, but waits by the real clock.
            monkeypatch.setattr(time, "time_ns", lambda step=step: real() + step)
            # These requests go through every manager, and their tasks to every worker.
            for number, name in enumerate(("m1", "m2", "m3")):
                async with swarm.client(name) as client:
                    await client.create_service(a_service(1, f"s{step}{number}".replace("-", "b")))
            await swarm.until(
                lambda: all(task.status.state.name == "RUNNING" for task in swarm.view("m1").tasks()), "all run"
            )
        assert swarm.leader == leader
        assert tasks.items() <= swarm.running("m1").items()
        later = {event for name in swarm.processes for event in swarm.events(name)[events_before[name] :]}
        assert not later & {"session-lost", "leader-lost", "node-down", "node-disconnected", "state-lost"}, later
