"""A leader that stops or demotes itself: calls that are still on their way to it, and commands that are typed on it."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from own_cluster.daemon.swarm_harness import SwarmHarness
from support.command_line import SWARMLAB

from swarmlab import api
from swarmlab.edges.grpc import forwarding
from swarmlab.own_cluster.daemon import manager_runner

MANAGER = api.NodeRole.MANAGER


@pytest.mark.long
async def test_a_write_on_its_way_to_a_stopping_leader_is_returned(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The follower has chosen the leader before the handover, and its write arrives afterwards."""
    monkeypatch.setattr(forwarding, "GRACE_SECONDS", 60)
    monkeypatch.setattr(manager_runner, "GRACE_SECONDS", 2)
    async with SwarmHarness(tmp_path) as swarm:
        await (await swarm.start("m1", election_ticks=200)).init(api.SwarmInitRequest())
        for name in ("m2", "m3"):
            follower = await swarm.start(name, election_ticks=200)
            await follower.join(api.SwarmJoinRequest(remote_addrs=(swarm.addr("m1"),), token=swarm.token(MANAGER)))
        forwarder, chosen = swarm.manager("m2")._forwarder, asyncio.Event()
        to_leader = forwarder._to_leader

        @asynccontextmanager
        async def to_leader_slowly(method: str, caller: Any) -> AsyncIterator[Any]:
            async with to_leader(method, caller) as connection:
                if method.endswith("/CreateConfig"):
                    chosen.set()
                    await swarm.until(lambda: swarm.leader in ("m2", "m3"), "another manager leads")
                    await asyncio.sleep(0.3)
                yield connection

        monkeypatch.setattr(forwarder, "_to_leader", to_leader_slowly)
        async with swarm.client("m2") as client, asyncio.TaskGroup() as group:
            group.create_task(client.create_config(api.ConfigSpec(annotations=api.Annotations(name="a"), data=b"x")))
            await chosen.wait()
            await swarm.stop("m1")
        assert len(swarm.view(swarm.leader).configs()) == 1


@pytest.mark.parametrize(
    "words", [("demote", "m1", "m2"), ("update", "--role", "worker", "m1")], ids=["demote", "update"]
)
async def test_a_leader_waits_for_its_own_demotion(tmp_path: Path, words: tuple[str, ...]) -> None:
    async with SwarmHarness(tmp_path) as swarm:
        await swarm.init("m1")
        for name in ("m2", "m3"):
            await swarm.join(name, MANAGER)
        command = await asyncio.create_subprocess_exec(
            *(*SWARMLAB, "node", *words, "--wait", "--socket", swarm.processes["m1"].socket),
            stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.PIPE,
        )
        _, progress = await command.communicate()
        assert command.returncode == 0, progress
        demoted = {name for name in swarm.processes if swarm.node(name, at="m3").role is api.NodeRole.WORKER}
        assert demoted == {"m1", "m2"}.intersection(words)
