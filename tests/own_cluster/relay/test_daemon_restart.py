"""Published ports while their daemon restarts, or is replaced by that of another installation."""

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest
from relay_harness import TaskServer, UdpTask, new_credentials, route
from support.free_ports import free_port
from support.waiting import PATIENCE_SECONDS, until

from swarmlab import api
from swarmlab.control_plane.agent.exec import TaskRecord
from swarmlab.own_cluster.daemon.relay_runner import RelayRunner
from swarmlab.own_cluster.relay import listeners
from swarmlab.own_cluster.relay.port_holder import listening_ports
from swarmlab.own_cluster.relay.tls import RelayTls

TCP, UDP = api.PortProtocol.TCP, api.PortProtocol.UDP
WEB = api.ServiceId("web")
#: Times for which relays outlive their daemons. A daemon replaces a relay with other settings, as after an upgrade.
LINGER, OTHER_LINGER = 30, 31
EACH_PROTOCOL = pytest.mark.parametrize("protocol", [TCP, UDP], ids=["tcp", "udp"])


class RelayDaemon:
    """The part of a daemon that runs its relay, and the stream of routes from its manager."""

    def __init__(self, runner: RelayRunner) -> None:
        self.runner = runner
        self._messages: asyncio.Queue[api.RoutesMessage] = asyncio.Queue()
        self._version = self._confirmed = 0

    async def watch(self) -> None:
        async def open_routes() -> AsyncIterator[api.RoutesMessage]:
            while True:
                yield await self._messages.get()

        async def send_report(report: api.ReportRoutesRequest) -> None:
            self._confirmed = report.version

        found = new_credentials()
        credentials = SimpleNamespace(certificate=found.certificate, key=found.key, root=found.roots)
        security = SimpleNamespace(cluster_id=found.cluster_id, node_id="n", credentials=credentials)
        await self.runner.watch(security, open_routes, send_report)

    async def publish(self, *routes: api.Route) -> None:
        """Send all routes, and wait until the relay uses them."""
        self._version += 1
        self._messages.put_nowait(api.RoutesMessage(self._version, True, routes))
        await until(lambda: self._confirmed == self._version)


@asynccontextmanager
async def run_daemon(directory: Path, linger: float = LINGER, peers: str = "127.0.0.1:0") -> AsyncIterator[RelayDaemon]:
    async with asyncio.TaskGroup() as group:
        daemon = RelayDaemon(RelayRunner(["127.0.0.1"], [peers], directory, group, linger))
        watching = group.create_task(daemon.watch())
        try:
            yield daemon
        finally:
            watching.cancel()
            await daemon.runner.close()


@pytest.fixture(autouse=True)
async def end_relay(tmp_path):
    """End the relay that a test leaves: it would keep its ports from the next test run."""
    yield
    async with run_daemon(tmp_path) as daemon:
        await daemon.publish()


def new_task(protocol: api.PortProtocol, port: int) -> api.Task:
    endpoint = api.Endpoint(ports=(api.PortConfig(protocol=protocol, target_port=80, published_port=port),))
    return api.Task(id=api.TaskId("b"), service_id=WEB, endpoint=endpoint)


def new_record(state: api.TaskState, desired=api.TaskState.RUNNING, service_id=WEB) -> TaskRecord:
    task = api.Task(id=api.TaskId("a"), service_id=service_id, desired_state=desired)
    return TaskRecord(task, api.TaskStatus(state=state))


@EACH_PROTOCOL
@pytest.mark.parametrize("linger", [LINGER, OTHER_LINGER], ids=["restart", "upgrade"])
async def test_a_client_waits_for_the_process_that_replaces_the_only_one(tmp_path, protocol, linger):
    """Processes end with their daemon. A new one may start at any moment of the takeover."""
    port, loop = free_port(), asyncio.get_running_loop()
    server = TaskServer if protocol is TCP else UdpTask
    async with server("a") as a, run_daemon(tmp_path) as before:
        await before.publish(route(port, a.backend(), protocol=protocol))
    async with server("b") as b, run_daemon(tmp_path, linger) as after:
        after.runner.resume([new_record(api.TaskState.SHUTDOWN)])
        publishing = asyncio.create_task(after.publish(route(port, protocol=protocol)))
        while not publishing.done():
            await after.runner.reserve(new_task(protocol, port))
            await asyncio.sleep(0.001)
        await after.runner.reserve(new_task(protocol, port))
        with socket.socket(type=socket.SOCK_STREAM if protocol is TCP else socket.SOCK_DGRAM) as client:
            client.setblocking(False)
            await loop.sock_connect(client, ("127.0.0.1", port))
            await loop.sock_sendall(client, b"hello\n")
            await after.publish(route(port, b.backend(), protocol=protocol))
            assert await asyncio.wait_for(loop.sock_recv(client, 99), PATIENCE_SECONDS) == b"b hello\n"


@pytest.mark.parametrize(
    ("record", "stays_open"),
    [
        (new_record(api.TaskState.STARTING), True),
        (new_record(api.TaskState.RUNNING, service_id=api.ServiceId("other")), False),
        (new_record(api.TaskState.SHUTDOWN, desired=api.TaskState.SHUTDOWN), False),
        (new_record(api.TaskState.READY), False),
    ],
    ids=["started", "no-task", "scaled-down", "not-started"],
)
async def test_a_service_that_was_not_running_may_open_its_port_itself(tmp_path, record, stays_open):
    port = free_port()
    async with run_daemon(tmp_path) as before:
        await before.publish(route(port))
        await until(lambda: (TCP, port) in listening_ports())
    async with run_daemon(tmp_path) as after:
        after.runner.resume([record])
        await after.publish(route(port))
        await after.runner.reserve(new_task(TCP, port))
        assert ((TCP, port) in listening_ports()) == stays_open


@EACH_PROTOCOL
@pytest.mark.parametrize("others", [0, 1])
@pytest.mark.parametrize("linger", [LINGER, OTHER_LINGER], ids=["restart", "upgrade"])
async def test_a_port_closes_that_is_no_longer_published(tmp_path, protocol, others, linger):
    """Its service was removed meanwhile, or now has the port in host mode, where a task needs it."""
    port, kept = free_port(), [route(free_port()) for _ in range(others)]
    async with run_daemon(tmp_path) as before:
        before.runner.has_containers = True
        await before.publish(route(port, protocol=protocol), *kept)
    assert (protocol, port) in listening_ports()
    async with run_daemon(tmp_path, linger) as after:
        after.runner.has_containers = True
        await after.publish(*kept)
        assert (protocol, port) not in listening_ports()


async def test_no_relay_starts_without_a_published_port(tmp_path):
    async with run_daemon(tmp_path) as daemon:
        await daemon.publish()
        assert not (tmp_path / "relay.log").exists()


async def test_other_relays_are_accepted_before_and_after_the_first_routes(tmp_path):
    """The kernel divides connections among all sockets that listen on a port, also if nothing accepts them."""
    port, peer_port = free_port(), free_port()
    found = new_credentials()

    async def connect_as_relay() -> None:
        tls = RelayTls(found).client
        _, writer = await asyncio.open_connection("127.0.0.1", peer_port, ssl=tls, server_hostname="")
        writer.transport.abort()

    async with run_daemon(tmp_path, peers=f"127.0.0.1:{peer_port}") as before:
        await before.publish(route(port))
    async with run_daemon(tmp_path, peers=f"127.0.0.1:{peer_port}") as after:
        for _ in range(20):
            await connect_as_relay()
        await after.publish(route(port))
        await connect_as_relay()


@pytest.mark.parametrize("is_removed", [False, True])
async def test_an_adopted_port_is_left_to_a_later_process(monkeypatch, is_removed):
    """That process may open the published port itself."""
    if not is_removed:
        monkeypatch.setattr(listeners, "_REPLACE_SECONDS", 0)
    port = free_port()
    ports = listeners.PortListeners(["127.0.0.1"], lambda _: None, lambda: None)
    ports.adopt({(TCP, port): listeners.open_sockets(["127.0.0.1"], TCP, port)})
    if is_removed:
        ports.apply([api.Route(TCP, port)])
    ports.apply([route(port)])
    assert ports.reserve(WEB, [(TCP, port)], was_running=True) == {(TCP, port)}
