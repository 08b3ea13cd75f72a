"""A cluster that has run for a month stays whole, and keeps its containers. `make month` runs it, in some minutes.

Release 0.2.0 creates the cluster with a clock that is 30 days behind, so its state and certificates are that old.
"""

import asyncio
import contextlib
import errno
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import docker
import pytest
from support.docker_engine import TEST_IMAGE

from fleet.earlier_release import LAST_RELEASE, unpack_release
from fleet.fleet_harness import FleetHarness, lacks_hosts, running
from fleet.inspected_node import InspectedNode
from fleet.write_workload import WriteWorkload
from swarmlab import api
from swarmlab.cli.node.certificate_validity import certificate_validity
from swarmlab.edges.log_output import FILE_BYTES

RELEASE_0_2 = "c5ae0875"
MONTH = 30 * 24 * api.HOUR
#: Python imports this module at its start. The instants of a node begin with `time_ns`.
OLD_CLOCK = f"import time\nreal = time.time_ns\ntime.time_ns = lambda: real() - {MONTH}\n"
#: Certificates are due after a month, and still valid. A node may be away for three heartbeats, for its restart.
INIT = ("--cert-expiry", "840h", "--dispatcher-heartbeat", "20s")
MARKER, REPLICAS = "7303000", 4
DISK_MEGABYTES = 64


class AgedCluster:
    """Three managers, and two workers with the containers of one service, which must never change."""

    def __init__(self, fleet: FleetHarness, engine: docker.APIClient) -> None:
        self.fleet = fleet
        self._engine = engine
        self._start = time.monotonic()
        self._wanted: dict[str, Any] = {}

    async def found(self, version: Path) -> None:
        for node in self.fleet.members.values():
            self.fleet.small_disk(node.name, DISK_MEGABYTES)
            node.version, node.log = version, node.state_dir / "daemon.log"
            node.executor = "docker"
        await self.fleet.found()
        first = self.fleet.managers[0]
        first.cli("secret", "create", "password", "-", text="blue")
        first.cli("config", "create", "colour", "-", text="green")
        first.cli("network", "create", "back")
        flags = f"--wait --name web --replicas {REPLICAS} --secret password --config colour --network back"
        first.cli("service", "create", *flags.split(), "--entrypoint", f"sleep {MARKER}", TEST_IMAGE)
        self._wanted = await self._state()
        assert len(self._wanted["tasks"]) == len(self._wanted["containers"]) == REPLICAS

    async def check(self, step: str) -> None:
        """Wait until all nodes have a session. Nodes, specs, tasks and containers must be those of the first day."""
        for node in self.fleet.members.values():
            await self.fleet.until(node.has_session, f"{step}: {node.name} has a session")
        await self.fleet.until(self.fleet.is_whole, f"{step}: all nodes are there")
        if all(node.version is None for node in self.fleet.members.values()):
            await self.fleet.until(self._have_addresses, f"{step}: all tasks have addresses", 30)
        assert await self._state() == self._wanted, step
        print(f"{time.monotonic() - self._start:4.0f} s  {step}: all nodes are there, no task has restarted")

    async def replace_program(self, version: Path | None, step: str) -> None:
        """Restart the nodes with another version, one after the other, while a client writes."""
        async with WriteWorkload(self.fleet.sockets, step.replace(" ", "-")) as writes:
            for node in self.fleet.members.values():
                await writes.until_acknowledged(5)
                await self.fleet.replace_program(node, version)
        async with self.fleet.client() as client:
            assert await writes.lost(client) == []
        await self.check(step)

    async def certificates_begin(self) -> list[int]:
        """Return the instants at which the nodes' certificates became valid."""
        return [
            certificate_validity(node.certificate.certificate).start for node in (await self.fleet.nodes()).values()
        ]

    def containers(self) -> dict[str, Any]:
        """Return {container: (pid, start time)} of the service."""
        found = [one for one in self._engine.containers(all=True) if one["Command"] == f"sleep {MARKER}"]
        states = {one["Id"]: self._engine.inspect_container(one["Id"])["State"] for one in found}
        return {name: (state["Pid"], state["StartedAt"]) for name, state in states.items()}

    async def _have_addresses(self) -> bool:
        """Earlier releases neither report nor store them, and proxies need them."""
        return all(api.addresses_on(task, one) for task in await self.fleet.tasks() for one in task.networks)

    async def _state(self) -> dict[str, Any]:
        async with self.fleet.client() as client:
            [service] = [one for one in await client.list_services() if api.name_of(one) == "web"]
            configs = [one for one in await client.list_configs() if api.name_of(one) == "colour"]
            objects = (service, *configs, *await client.list_secrets(), *await client.list_networks())
            tasks = [task for task in await client.list_tasks() if task.service_id == service.id]
            return {
                "specs": {one.id: (one.meta.created_at, one.spec) for one in (*objects, *await client.list_nodes())},
                "tasks": running(tasks, MARKER),
                "all tasks": {task.id for task in tasks},
                "containers": self.containers(),
            }


@contextlib.contextmanager
def full_disk(node: InspectedNode) -> Iterator[None]:
    filler = node.state_dir / "filler"
    with pytest.raises(OSError, match=os.strerror(errno.ENOSPC)):
        filler.write_bytes(bytes(DISK_MEGABYTES << 20))
    yield
    filler.unlink()


@pytest.fixture
def cleaned(monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The nodes' directory for temporary files. Those of this process stay where they were."""
    if lacking := lacks_hosts() or ("" if shutil.which("systemd-tmpfiles") else "systemd-tmpfiles"):
        pytest.fail(f"this needs {lacking}")
    with tempfile.TemporaryDirectory() as folder:
        monkeypatch.setenv("TMPDIR", folder)
        yield Path(folder)


@pytest.fixture
def cluster(cleaned: Path, engine_at: str, tmp_path: Path) -> Iterator[AgedCluster]:
    with contextlib.closing(docker.APIClient(base_url=engine_at, version="auto")) as engine:
        fleet = FleetHarness(workers=("w1", "w2"), apart=False, init=INIT, logs=tmp_path)
        aged = AgedCluster(fleet, engine)
        try:
            with fleet:
                yield aged
        finally:
            for container in aged.containers():
                engine.remove_container(container, force=True)


async def renew_certificates(cluster: AgedCluster) -> None:
    async def are_new() -> bool:
        return min(await cluster.certificates_begin()) > time.time_ns() - MONTH // 2

    await cluster.fleet.until(are_new, "all certificates are renewed")
    await cluster.check("certificates renewed")


async def clean_temporary_files(cluster: AgedCluster, folder: Path) -> None:
    """Apply the usual rule of /tmp, with a second in place of ten days."""
    (folder / "old").touch()
    await asyncio.sleep(2)
    rule = f"q {folder} 1777 root root 1s\n"
    await asyncio.to_thread(subprocess.run, ["systemd-tmpfiles", "--clean", "-"], input=rule, text=True, check=True)
    assert not (folder / "old").exists()
    # Open connections would hide the loss of sockets. With a new root, all nodes connect again.
    (await cluster.fleet.leader()).cli("swarm", "ca", "--rotate")
    await cluster.check("temporary files cleaned, root certificate replaced")


async def grow_logs(cluster: AgedCluster) -> None:
    """Fill the logs of all processes, and write twice as much to the Raft log as a disk holds."""
    for node in cluster.fleet.members.values():
        with node.log.open("a") as log:
            log.write("a line of last month\n" * (FILE_BYTES // 20))
    async with cluster.fleet.client() as client:
        for _ in range(DISK_MEGABYTES * 8):
            spec = api.ConfigSpec(annotations=api.Annotations(name="large"), data=os.urandom(1 << 18))
            await client.remove_config((await client.create_config(spec)).id)
    await cluster.check("logs grown")


async def fill_disks(cluster: AgedCluster) -> None:
    """Fill the disks of the leader and of a worker, while a new service needs both."""
    fleet = cluster.fleet
    leader, worker = await fleet.leader(), fleet.workers[0]
    others = [node.name for node in fleet.managers if node is not leader]

    async def has_stopped() -> bool:
        with contextlib.suppress(api.SwarmlabError):  # The leader fails during one of these writes.
            async with fleet.client(*others) as client:
                spec = api.ConfigSpec(annotations=api.Annotations(name=f"c{time.time_ns()}"), data=bytes(1 << 18))
                await client.create_config(spec)
        return "full" in leader.cli("swarm", "status", check=False)

    with full_disk(leader), full_disk(worker):
        await fleet.until(has_stopped, "`swarm status` of the leader names its full disk")
        survivor = await fleet.leader(*others)
        survivor.cli(
            "service", "create", "--name=new", "--mode=global", "--stop-signal=KILL", TEST_IMAGE, "sleep", "999"
        )
        await asyncio.sleep(10)
    survivor.cli("service", "update", "--wait", "new")
    survivor.cli("service", "rm", "new")
    await cluster.check("disks were full")


@pytest.mark.timeout(1800)
async def test_a_month(cluster: AgedCluster, cleaned: Path, tmp_path: Path) -> None:
    fleet = cluster.fleet
    last_month = unpack_release(RELEASE_0_2, tmp_path)
    (last_month / "sitecustomize.py").write_text(OLD_CLOCK)
    await cluster.found(last_month)
    assert max(await cluster.certificates_begin()) < time.time_ns() - MONTH
    # The clocks of all machines have the same month behind them.
    for node in fleet.members.values():
        node.kill()
    for node in fleet.members.values():
        node.version = None
        node.start()
    await cluster.check("a month later, with this version")

    await renew_certificates(cluster)
    await clean_temporary_files(cluster, cleaned)
    await grow_logs(cluster)
    await fill_disks(cluster)

    leader = await fleet.leader()
    leader.kill()
    await fleet.leader(*(node.name for node in fleet.managers if node is not leader))
    leader.start()
    await cluster.check("new leader")
    await cluster.replace_program(None, "program replaced")
    assert all(node.log.stat().st_size < FILE_BYTES for node in fleet.members.values())
    await cluster.replace_program(unpack_release(LAST_RELEASE, tmp_path), "back to the last release")
    await cluster.replace_program(None, "upgrade from the last release")
