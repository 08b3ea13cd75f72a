"""A stop that comes during a start, as by Ctrl-C while tasks are adopted, ends the process without an error."""

import asyncio
import math
import time
from pathlib import Path

import pytest
from support.waiting import PATIENCE_SECONDS
from swarm_harness import SwarmHarness, a_service

from swarmlab.api import DaemonState
from swarmlab.edges.loop_driver import cancel_and_wait
from swarmlab.own_cluster.daemon import Daemon
from swarmlab.own_cluster.daemon.executors import SimTaskRuntime
from swarmlab.own_cluster.local_cluster import EmbeddedCluster, EmbeddedConfig
from swarmlab.own_cluster.local_cluster.local_node import LocalNode


def slow_down(monkeypatch: pytest.MonkeyPatch, cls: type, method: str, turns: float = 20) -> asyncio.Event:
    """Delay the method by turns of the event loop. Return an event that is set when it is called."""
    called, original = asyncio.Event(), getattr(cls, method)

    async def later(*arguments: object) -> None:
        called.set()
        if turns == math.inf:
            await asyncio.Event().wait()
        for _ in range(int(turns)):
            await asyncio.sleep(0)
        await original(*arguments)

    monkeypatch.setattr(cls, method, later)
    return called


@pytest.mark.parametrize("turns", [1, 2, 3, 20, math.inf])
async def test_a_node_stops_while_it_adopts_its_tasks(tmp_path: Path, turns: float) -> None:
    """The adoption never ends while the Docker Engine is away."""
    async with SwarmHarness(tmp_path) as swarm:
        await swarm.init()
        await swarm.join("w1")
        async with swarm.client() as client:
            await client.create_service(a_service(4))
        await swarm.until(lambda: len(swarm.running("m1")) == 4, "four tasks run")
        await swarm.stop("w1")
        with pytest.MonkeyPatch.context() as monkeypatch:
            adopting = slow_down(monkeypatch, SimTaskRuntime, "adopt", turns)
            await swarm.start("w1")
            async with asyncio.timeout(PATIENCE_SECONDS):
                await adopting.wait()
                await swarm.stop("w1")
        again = await swarm.start("w1")
        await again.wait_for_state(DaemonState.ACTIVE)
        await swarm.until(lambda: again.member.worker.connected, "it has a session again")


async def test_a_manager_that_stops_at_any_turn_of_its_start_frees_its_port(tmp_path: Path) -> None:
    async with SwarmHarness(tmp_path) as swarm:
        await swarm.init()
        for turns in range(16):
            await swarm.stop("m1")
            daemon = await swarm.start("m1")
            for _ in range(turns):
                await asyncio.sleep(0)
            assert daemon.state is not DaemonState.FAILED, daemon.status().error


@pytest.mark.parametrize(("cls", "method"), [(Daemon, "_start"), (SimTaskRuntime, "adopt")])
async def test_the_start_of_a_local_cluster_is_cancelled(
    monkeypatch: pytest.MonkeyPatch, cls: type, method: str
) -> None:
    called = slow_down(monkeypatch, cls, method)
    starting = asyncio.create_task(EmbeddedCluster(EmbeddedConfig(workers=2, executor="sim")).__aenter__())
    await asyncio.wait_for(called.wait(), PATIENCE_SECONDS)
    starting.cancel()
    with pytest.raises(asyncio.CancelledError):
        await starting


async def test_a_cancelled_start_waits_for_what_it_writes(monkeypatch: pytest.MonkeyPatch) -> None:
    """Else a thread would write into a directory that is being removed."""
    loop, called, written = asyncio.get_running_loop(), asyncio.Event(), []
    admit = LocalNode.admit

    def slowly(*arguments: object) -> None:
        loop.call_soon_threadsafe(called.set)
        time.sleep(0.1)
        written.append(admit(*arguments))

    monkeypatch.setattr(LocalNode, "admit", slowly)
    cluster = EmbeddedCluster(EmbeddedConfig(workers=1, executor="sim"))
    starting = asyncio.create_task(cluster.__aenter__())
    await asyncio.wait_for(called.wait(), PATIENCE_SECONDS)
    await cancel_and_wait(starting)
    assert (len(written), cluster.state_dir.exists()) == (1, False)
