"""Recovery by operators: a lost quorum, expired certificates, a locked manager. Services stay."""

import asyncio
import os
import time

import pytest

from fleet.fleet_harness import FleetHarness, programs, running
from fleet.inspected_node import InspectedNode
from swarmlab.api import DaemonState, Instant, SigningRoot, seconds
from swarmlab.control_plane.ca import Identity
from swarmlab.edges.tls.credentials import CertificateDirectory, Credentials
from swarmlab.edges.tls.x509 import issue, make_request

REPLICAS = 3
DAY = seconds(86400)

pytestmark = [pytest.mark.timeout(300), pytest.mark.xdist_group("fleet")]


async def all_run(fleet: FleetHarness, marker: str) -> None:
    async def hold() -> bool:
        return len(running(await fleet.tasks(), marker)) == len(programs(marker)) == REPLICAS

    await fleet.until(hold, f"{REPLICAS} tasks run")


async def rejoin(fleet: FleetHarness, member: InspectedNode) -> None:
    """Delete a node, and let it join again under the same name."""
    if not member.runs:
        member.start()
    await fleet.until(member.status, f"{member.name} answers")
    member.cli("swarm", "leave", "--force")
    fleet.managers[0].cli("node", "rm", "--force", member.node_id)
    fleet.cluster.join(member.name, *(("--availability", "drain") if member in fleet.managers else ()))


async def test_a_lost_quorum(fleet: FleetHarness) -> None:
    """Two of three managers are lost for good. The third continues alone, with all services and tasks untouched."""
    marker = f"8001{os.getpid()}"
    tasks, pids = await fleet.deploy("web", marker, REPLICAS), programs(marker)
    left, *gone = fleet.managers
    for member in gone:
        member.kill()

    async def knows_no_leader() -> bool:
        status = await left.status()
        return status is not None and not status.leader_addr

    await fleet.until(knows_no_leader, "there is no quorum")
    left.cli("swarm", "init", "--force-new-cluster")
    assert "web" in left.cli("service", "ls")
    await fleet.until(lambda: fleet.manager_with_leader(left.name), "it leads")
    everything = await fleet.tasks(left.name)
    assert {task.id: task.node_id for task in everything} == tasks
    assert programs(marker) == pids
    for member in gone:
        await rejoin(fleet, member)
    await fleet.until(fleet.is_whole, "the fleet is whole")
    await all_run(fleet, marker)
    assert programs(marker) == pids


async def expire(fleet: FleetHarness, root: SigningRoot) -> None:
    """Replace the certificates of all stopped nodes with ones that expired yesterday."""
    now = time.time_ns()
    for member in fleet.members.values():
        files = CertificateDirectory(member.state_dir / "certificates")
        present = files.load()
        assert present is not None
        csr, key = make_request()
        identity: Identity = present.identity()
        ended = issue(csr, identity, root, not_before=Instant(now - 3 * DAY), not_after=Instant(now - DAY))
        files.save(Credentials(present.root, ended, key))


@pytest.mark.long
async def test_expired_certificates(fleet: FleetHarness) -> None:
    """After all certificates have expired, managers recover by themselves, and workers join again."""
    marker = f"8002{os.getpid()}"
    await fleet.deploy("web", marker, REPLICAS)
    first, *_ = fleet.managers
    for member in reversed(fleet.members.values()):
        member.stop()
    cluster = (await first.stored_state()).cluster()
    assert cluster is not None
    await expire(fleet, SigningRoot(cluster.root_ca.ca_cert, cluster.root_ca.ca_key))
    for member in fleet.members.values():
        member.start()
    await fleet.leader()
    assert "web" in first.cli("service", "ls")
    for worker in fleet.workers:
        await fleet.until(
            lambda worker=worker: worker.is_at(DaemonState.FAILED), "the worker says that it cannot go on"
        )
        status = await worker.status()
        assert status is not None
        assert "swarmlab swarm leave --force" in status.error
        await rejoin(fleet, worker)
    await fleet.until(fleet.is_whole, "the fleet is whole")
    await all_run(fleet, marker)
    for manager in fleet.managers:
        status = await manager.status()
        assert status is not None
        assert status.certificate_expiry is not None
        assert status.certificate_expiry > time.time_ns() + DAY


async def test_a_locked_manager(fleet: FleetHarness) -> None:
    """With autolock, a manager waits for the unlock key after its start. Other managers and tasks continue."""
    marker = f"8003{os.getpid()}"
    await fleet.deploy("web", marker, REPLICAS)
    pids = programs(marker)
    first, second, _ = fleet.managers
    first.cli("swarm", "update", "--autolock")
    key = first.cli("swarm", "unlock-key", "-q")
    assert key.startswith("SWMKEY-1-")
    files = [CertificateDirectory(manager.state_dir / "certificates") for manager in fleet.managers]
    await fleet.until(files[1].is_sealed, "the second manager's key is sealed")
    second.kill()
    second.start()
    await fleet.until(lambda: second.is_at(DaemonState.LOCKED), "the second manager is locked")
    assert "encrypted and needs to be unlocked" in second.cli("service", "ls", check=False)
    wrong = "SWMKEY-1-" + "A" * (len(key) - len("SWMKEY-1-"))
    assert "invalid key" in second.cli("swarm", "unlock", text=f"{wrong}\n", check=False)
    assert await second.is_at(DaemonState.LOCKED)
    second.cli("swarm", "unlock", text=f"{key}\n")
    await fleet.until(fleet.is_whole, "the fleet is whole")
    assert programs(marker) == pids
    first.cli("swarm", "update", "--autolock=false")
    await fleet.until(lambda: not any(each.is_sealed() for each in files), "no key is sealed any more")
    second.kill()
    second.start()
    await fleet.until(fleet.is_whole, "the fleet is whole without a key")
    assert await asyncio.gather(*(manager.is_at(DaemonState.ACTIVE) for manager in fleet.managers)) == [True] * 3
