"""Parts of a node without its process: the renewal of certificates, a manager, a start from the state directory."""

import asyncio
import random
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from support.waiting import PATIENCE_SECONDS, until

from swarmlab.api import HOUR, Instant, NodeRole, StateError, SwarmInitRequest
from swarmlab.control_plane.node import MemberStart
from swarmlab.control_plane.node.own_policy import OwnPolicy
from swarmlab.edges.disk import KeyFile
from swarmlab.edges.loop_driver import FailureSignal, LiveClock
from swarmlab.edges.tls.credentials import CertificateDirectory, Credentials
from swarmlab.edges.tls.new_cluster import create_credentials
from swarmlab.edges.tls.security_config import SecurityConfig
from swarmlab.own_cluster.daemon import DaemonConfig
from swarmlab.own_cluster.daemon.certificate_renewer import CertificateRenewer
from swarmlab.own_cluster.daemon.manager_runner import ManagerMembership, ManagerRunner
from swarmlab.own_cluster.daemon.new_swarm import first_member_start
from swarmlab.own_cluster.daemon.process_context import ManagerContext, ManagerPart, ProcessContext
from swarmlab.own_cluster.daemon.recovery import issue_credentials
from swarmlab.own_cluster.daemon.state_directory import StateDirectory, addresses_of
from swarmlab.own_cluster.daemon.stored_member import StoredMember
from swarmlab.serving.event_log import EventLog
from swarmlab.serving.lab_service import LabService

NOW = LiveClock()
#: A new swarm.
FIRST = first_member_start(SwarmInitRequest(), NOW(), "m1", "127.0.0.1:0", "127.0.0.1:2377")


@asynccontextmanager
async def a_process() -> AsyncIterator[tuple[ProcessContext, EventLog]]:
    """Yield the context of a process, and its events."""
    events = EventLog(NOW)
    async with asyncio.TaskGroup() as group:
        yield ProcessContext(1, NOW, events.record, group, FailureSignal()), events


async def test_a_certificate_is_renewed_before_it_expires() -> None:
    """This one has an hour left of a day."""
    _, old = create_credentials(Instant(NOW() - 23 * HOUR), random.Random(1), node_cert_expiry=24 * HOUR)
    _, new = create_credentials(NOW(), random.Random(2))
    renewed = asyncio.get_running_loop().create_future()
    in_use = [old]

    async def request() -> Credentials:
        return new

    def update(credentials: Credentials) -> None:
        in_use.append(credentials)
        renewed.set_result(None)

    async with a_process() as (process, events), CertificateRenewer(process, lambda: in_use[-1], request, update):
        await asyncio.wait_for(renewed, PATIENCE_SECONDS)
        await asyncio.sleep(0)
        assert in_use == [old, new]
        assert "certificate-renewed" in [event.name for event in events.since()]


@asynccontextmanager
async def a_manager(
    folder: Path,
    start: MemberStart[Credentials],
    serve: Callable[[Sequence[object]], None] = lambda _: None,
    parts: Sequence[ManagerPart] = (),
) -> AsyncIterator[ManagerRunner]:
    """Yield a manager that leads. Its log is in `folder`."""
    config = DaemonConfig(state_dir=folder, tick_ms=10)
    host, security = config.host(), SecurityConfig(start.credentials)
    membership = ManagerMembership(
        addresses_of(start.record),
        security,
        None,
        start.manager,
        on_stopped=lambda _: None,
        seal_keys=lambda *_: False,
        on_root_changed=lambda: None,
    )
    async with a_process() as (process, events):
        runner = ManagerRunner(
            membership,
            config,
            folder,
            OwnPolicy(host, names_strategy=False),
            process,
            create_lab=lambda manager, replica: LabService(manager, host, events, process.group, replica.managers),
            serve_locally=serve,
            parts=parts,
        )
        async with asyncio.timeout(PATIENCE_SECONDS), runner:
            await runner.wait_until(lambda status: status.is_leader)
            yield runner
        await security.close()


async def test_a_manager_runs_with_its_parts(tmp_path: Path) -> None:
    """A part is entered before the manager leads. Its services are on the local socket until it ends."""
    served, steps = list[int](), list[str]()

    @asynccontextmanager
    async def part(context: ManagerContext) -> AsyncIterator[None]:
        steps.append(f"entered, leads: {context.manager.is_leader}")
        yield
        steps.append(f"left, leads: {context.manager.is_leader}")

    def serve(handlers: Sequence[object]) -> None:
        served.append(len(handlers))

    async with a_manager(tmp_path, FIRST, serve, [part]) as runner:
        assert [node.id for node in runner.manager.view.nodes()] == [FIRST.record.node_id]
        assert served[0] > 0
    assert steps == ["entered, leads: False", "left, leads: False"]
    assert served[1:] == [0]


async def test_a_rotation_of_the_storage_key_is_completed_after_a_restart(tmp_path: Path) -> None:
    """Data under the old key may be left on the disk, so the old key is kept until everything is encrypted again."""
    path = tmp_path / "keys.json"
    async with a_manager(tmp_path, FIRST):
        pass
    KeyFile(path).rotate()
    async with a_manager(tmp_path, FIRST._replace(manager=None)):
        await until(lambda: not KeyFile(path).is_rotating)
    async with a_manager(tmp_path, FIRST._replace(manager=None)) as runner:
        assert [node.id for node in runner.manager.view.nodes()] == [FIRST.record.node_id]


async def test_a_worker_with_an_expired_certificate_has_to_join_again(tmp_path: Path) -> None:
    long_ago = Instant(NOW() - 24 * 365 * HOUR)
    start = first_member_start(SwarmInitRequest(), long_ago, "m1", "127.0.0.1:2377", "127.0.0.1:2377")
    assert start.manager is not None
    cluster = start.manager.image.view.cluster()
    assert cluster is not None
    with StateDirectory(tmp_path) as directory:
        expired = issue_credentials(cluster, start.record.node_id, NodeRole.WORKER, long_ago)
        CertificateDirectory(directory.certificates).save(expired)
        async with a_process() as (process, _):
            with pytest.raises(StateError, match=r"let this node leave \('swarmlab swarm leave --force'\) and join"):
                StoredMember(directory, DaemonConfig(state_dir=tmp_path), process, pytest.fail).load_credentials(None)
