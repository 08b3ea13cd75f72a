"""Local cluster with several managers: start, lost and restarted nodes, and a stop that leaves nothing behind."""

import asyncio
import os
import shutil
import time
from asyncio.subprocess import PIPE
from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest
from support import waiting
from support.command_line import SWARMLAB
from support.waiting import PATIENCE_SECONDS

from swarmlab.api import (
    Annotations,
    ContainerSpec,
    NodeState,
    Peer,
    ReplicatedService,
    ServiceSpec,
    StateError,
    TaskSpec,
    TaskState,
    name_of,
    seconds,
)
from swarmlab.control_plane.manager.controlapi import create_service
from swarmlab.edges.grpc.client import Client
from swarmlab.own_cluster.daemon.state_directory import StateDirectory
from swarmlab.own_cluster.local_cluster import EmbeddedCluster, EmbeddedConfig
from swarmlab.own_cluster.local_cluster.cluster import TICK_MS


def a_service(replicas: int) -> ServiceSpec:
    container = ContainerSpec(image="any", command=("sleep", "1000"), stop_grace_period=seconds(1))
    return ServiceSpec(
        annotations=Annotations(name="web"),
        task=TaskSpec(container=container),
        replicated=ReplicatedService(replicas=replicas),
    )


async def until(fleet: EmbeddedCluster, holds: Callable[[], object], what: str) -> None:
    await waiting.until(holds, lambda: f"{what}; {[event.name for event in fleet.events()[-20:]]}")


def running(fleet: EmbeddedCluster) -> int:
    return sum(task.status.state is TaskState.RUNNING for task in fleet.view.tasks())


def is_ready(fleet: EmbeddedCluster, name: str) -> bool:
    return any(name_of(node) == name and node.status.state is NodeState.READY for node in fleet.view.nodes())


async def test_managers_are_lost_and_come_back(tmp_path: Path) -> None:
    """One socket forwards requests to the present leader. The event log has the loss."""
    socket = tmp_path / "run" / "s.sock"
    config = EmbeddedConfig(managers=3, workers=2, executor="sim", socket=socket, heartbeat=seconds(1))
    async with EmbeddedCluster(config) as fleet, Client(socket) as client:
        status = await client.status()
        assert [(worker.name, worker.running) for worker in status.workers] == [
            (name, True) for name in ("m1", "m2", "m3", "w1", "w2")
        ]
        await fleet.mutate(lambda view, ids, now: create_service(view, a_service(5), ids, now))
        await until(fleet, lambda: running(fleet) == 5, "five tasks run")
        stopped = await client.stop_worker("m1")
        assert not stopped.running
        await until(fleet, lambda: "leader-lost" in {event.name for event in fleet.events()}, "the loss is noticed")
        await until(fleet, lambda: fleet.has_leader, "another manager leads")
        await until(fleet, lambda: is_ready(fleet, "w1") and is_ready(fleet, "w2"), "workers found another manager")
        (service,) = await client.list_services()
        assert service.spec.annotations.name == "web"
        await client.start_worker("m1")
        await until(fleet, lambda: is_ready(fleet, "m1"), "m1 is back")
        assert all(worker.running for worker in (await client.status()).workers)
    assert not socket.exists()


async def test_a_fleet_goes_on_from_its_directory(tmp_path: Path) -> None:
    config = EmbeddedConfig(managers=3, workers=1, executor="sim", state_dir=tmp_path / "state")
    async with EmbeddedCluster(config) as fleet:
        await fleet.mutate(lambda view, ids, now: create_service(view, a_service(2), ids, now))
        first = fleet.status().cluster_id
    async with EmbeddedCluster(config) as fleet:
        assert "nodes-not-ready" not in {event.name for event in fleet.events()}
        await until(fleet, lambda: running(fleet) == 2, "two tasks run")
        assert fleet.status().cluster_id == first
        assert [service.spec.annotations.name for service in fleet.view.services()] == ["web"]


async def test_a_first_start_that_ended_early_is_completed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The nodes have their identities on disk, but the cluster does not know them."""
    config = EmbeddedConfig(managers=3, workers=1, executor="sim", state_dir=tmp_path / "state")

    async def end(*_: object) -> None:
        raise StateError("no power")

    monkeypatch.setattr(EmbeddedCluster, "mutate", end)
    with pytest.raises(StateError, match="no power"):
        await EmbeddedCluster(config).__aenter__()
    monkeypatch.undo()
    async with EmbeddedCluster(config) as fleet:
        assert sorted(map(name_of, fleet.view.nodes())) == ["m1", "m2", "m3", "w1"]
        assert all(is_ready(fleet, name) for name in ("m1", "m2", "m3", "w1"))


async def test_the_others_go_on_without_the_directory_of_the_first_manager(tmp_path: Path) -> None:
    config = EmbeddedConfig(managers=3, workers=0, executor="sim", state_dir=tmp_path / "state")
    async with EmbeddedCluster(config) as fleet:
        await until(fleet, lambda: all(len(one.replica.voters) == 3 for one in fleet.managers), "three managers vote")
        first, m1 = fleet.status().cluster_id, fleet.daemons["m1"].status()
    shutil.rmtree(tmp_path / "state/nodes/m1")
    with StateDirectory(tmp_path / "state/nodes/m3") as directory:
        directory.save_remotes((Peer(m1.node_id, m1.advertise_addr),))  # As before its first session.
    async with EmbeddedCluster(config) as fleet:
        assert fleet.status().cluster_id == first
        assert all(is_ready(fleet, name) for name in ("m1", "m2", "m3"))
        await until(fleet, lambda: fleet.leader.replica.roster.of_node(m1.node_id) is None, "the old m1 is no member")
        assert sorted(map(name_of, fleet.view.nodes())) == ["m1", "m2", "m3"]


async def command(socket: Path, *words: str, text: str = "") -> str:
    """Return the output of a command that has to succeed."""
    process = await asyncio.create_subprocess_exec(
        *(*SWARMLAB, *words), env={**os.environ, "SWARMLAB_SOCKET": str(socket)}, stdin=PIPE, stdout=PIPE
    )
    out, _ = await process.communicate(text.encode())
    assert process.returncode == 0, words
    return out.decode()


async def test_locked_managers_wait_for_the_unlock_key(tmp_path: Path) -> None:
    """The socket is served before the cluster is ready."""
    socket = tmp_path / "s"
    config = EmbeddedConfig(managers=2, workers=0, executor="sim", state_dir=tmp_path / "state", socket=socket)
    keys = [tmp_path / "state/nodes" / name / "manager/keys.json" for name in ("m1", "m2")]
    async with EmbeddedCluster(config) as cluster:
        await command(socket, "swarm", "update", "--autolock=true")
        key = await command(socket, "swarm", "unlock-key", "-q")
        await until(cluster, lambda: all(b'"locked":true' in file.read_bytes() for file in keys), "keys are locked")

    async def unlock() -> None:
        await waiting.until(socket.exists, pause=0.05)
        for _ in keys:
            await command(socket, "swarm", "unlock", text=key)

    async with asyncio.timeout(PATIENCE_SECONDS):
        unlocking = asyncio.create_task(unlock())
        async with EmbeddedCluster(config) as cluster:
            await unlocking
            assert cluster.has_leader


@pytest.mark.long
async def test_the_leader_stays_through_a_root_rotation_in_a_busy_process(tmp_path: Path) -> None:
    """Each turn of the loop takes a tick while all managers renew their certificates. No session ends either."""
    socket = tmp_path / "run" / "s.sock"
    config = EmbeddedConfig(managers=3, workers=0, executor="sim", socket=socket, heartbeat=seconds(30))

    async def hold_up_the_loop() -> None:
        await until(fleet, lambda: "certificate-renewed" in names(), "the first renewal")
        for _ in range(60):
            time.sleep(1.5 * TICK_MS / 1000)  # noqa: ASYNC251  # the load under test
            await asyncio.sleep(0)

    def names() -> list[str]:
        return [event.name for event in fleet.events(before)]

    async with EmbeddedCluster(config) as fleet, Client(socket) as client:
        await until(fleet, lambda: len(fleet.leader.replica.voters) == 3, "three voters")
        before, cluster = fleet.event_log.since()[-1].index, fleet.view.cluster()
        authority = msgspec.structs.replace(cluster.spec.ca_config, force_rotate=1)
        spec = msgspec.structs.replace(cluster.spec, ca_config=authority)
        await asyncio.gather(hold_up_the_loop(), client.update_cluster(cluster.id, cluster.meta.version.index, spec))
        await until(fleet, lambda: "root-rotation-ended" in names(), "the end of the rotation")
        assert not {"leader-lost", "resigned", "session-lost"} & set(names())
