"""Runs the relay of a process: the routes of its managers, to the relay and the overlays."""

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import aclosing, suppress
from functools import partial
from ipaddress import ip_address
from pathlib import Path

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.agent.exec import TaskRecord
from swarmlab.edges.disk import make_directory
from swarmlab.edges.grpc.dispatcher_client import OpenRoutes, SendReport
from swarmlab.edges.network_address import parse_address, to_address
from swarmlab.edges.tls.security_config import SecurityConfig
from swarmlab.own_cluster.daemon.config import RELAY_PORT, RELAY_TRIES, DaemonConfig
from swarmlab.own_cluster.daemon.overlay_runner import OverlayRunner
from swarmlab.own_cluster.relay.process import RelayProcess

#: How long the relay of a node process outlives it after a kill.
LINGER_SECONDS = 60.0


class RelayRunner:
    """The relay for all nodes of this process.

    The relay starts with the first published port, so a cluster without any has no such process. One node at a time
    gets the routes for it; if that node loses its manager, the next one continues.

    Args:
        listen: Addresses on which published ports are open.
        peers: Addresses, HOST:PORT, to try for the relays of other nodes. Port 0: a free one.
        linger_seconds: How long the relay outlives a killed process.

    Raises:
        InvalidSpec: An address of `listen` is no IP address.
        StateError: None of `peers` can be used.
    """

    def __init__(
        self,
        listen: Sequence[str],
        peers: Sequence[str],
        directory: Path,
        group: asyncio.TaskGroup,
        linger_seconds: float = 0.0,
    ) -> None:
        for address in listen:
            try:
                ip_address(address)
            except ValueError:
                raise api.InvalidSpec(f"publish address: {address!r}, wanted: an IP address of this machine") from None
        create = partial(
            RelayProcess,
            group,
            listen=listen,
            directory=directory,
            on_report=self._on_report,
            linger_seconds=linger_seconds,
        )
        self._process = _first_available(create, peers)
        self.overlays = OverlayRunner(directory, group, self._on_change)
        self._lingers = linger_seconds > 0
        #: Returns the relay's metrics; empty before its start.
        self.metrics_snapshot = self._process.metrics_snapshot
        bound = to_address(self._process.address)
        #: The address for other relays, as label of the nodes. Managers add a missing host.
        self.label = f":{bound.port}" if bound.is_wildcard else bound.text
        #: Whether tasks are containers. Docker's proxy is in front of them if they have no address of their own.
        self.has_containers = False
        #: {address of Docker's proxy: that of the container}
        self._addresses: dict[str, str] = {}
        #: Services that had a started task here when the last daemon ended.
        self._interrupted: set[api.ServiceId] = set()
        self._turn = asyncio.Lock()
        #: Version of the last message, and of the last one for the relay.
        self._version = self._relay_version = 0
        #: The last report of the relay.
        self._report = api.ReportRoutesRequest()
        self._reported = asyncio.Event()

    async def close(self) -> None:
        """End the work of this process. Relay and overlays go on for the containers of a node process."""
        await self._process.close()
        await self.overlays.close(remove=not self._lingers)

    def resume(self, records: Iterable[TaskRecord]) -> None:
        """Use the tasks that the last daemon has stored, to tell whose ports must stay open."""
        for record in records:
            if record.task.desired_state is api.TaskState.RUNNING and record.status.state >= api.TaskState.STARTING:
                self._interrupted.add(record.task.service_id)

    async def reserve(self, task: api.Task) -> None:
        """Leave the published ports to the program of a task, if it is the first of its service on this machine."""
        ports = task.endpoint.ports if task.endpoint is not None else ()
        await self._process.reserve(
            task.service_id,
            [(port.protocol, port.published_port) for port in ports if port.publish_mode is api.PublishMode.INGRESS],
            was_running=task.service_id in self._interrupted,
        )

    def set_addresses(self, addresses: Mapping[str, str]) -> None:
        """Connect to containers at their own addresses, and not through Docker's proxy."""
        self._addresses.update(addresses)

    async def leave(self) -> None:
        """Close all published ports and remove the overlays, since the node has left its cluster."""
        self._process.apply(api.RoutesMessage(self._version, complete=True))
        await self.overlays.close(remove=True)

    def use_credentials(self, security: SecurityConfig) -> None:
        """Use the present certificate of a node for connections between relays."""
        found = security.credentials
        self._process.set_credentials(security.cluster_id, found.certificate, found.key, found.root)

    async def watch(self, security: SecurityConfig, open_routes: OpenRoutes, send_report: SendReport) -> None:
        """Pass the routes of a manager to the relay, and its reports to the manager, when it is this node's turn.

        Raises the errors of the calls.
        """
        async with self._turn:
            self.use_credentials(security)
            self._reported.clear()
            async with asyncio.TaskGroup() as group, aclosing(open_routes()) as messages:
                reports = group.create_task(self._send_reports(send_report))
                async for message in messages:
                    self._apply(security.node_id, message)
                reports.cancel()

    def _apply(self, node_id: api.NodeId, message: api.RoutesMessage) -> None:
        """Use new routes. The relay reaches the tasks of its own nodes without another relay."""

        def localized(backend: api.RouteBackend) -> api.RouteBackend:
            is_own = backend.node_id == node_id or backend.relay == self.label
            if not is_own:
                return backend
            return replace(backend, relay="", address=self._addresses.get(backend.address, backend.address))

        routes = tuple(replace(route, backends=tuple(map(localized, route.backends))) for route in message.routes)
        # Without routes, the relay of the last daemon may have the ports of services that were removed meanwhile.
        if routes or (message.complete and self._process.has_earlier_relay()):
            self._process.start(has_proxy=self.has_containers)
        if routes or message.complete:
            self._process.apply(api.RoutesMessage(message.version, message.complete, routes))
            self._relay_version = message.version
        self.overlays.apply(message)
        self._version = message.version
        self._on_change()

    async def _send_reports(self, send_report: SendReport) -> None:
        """Send the state after each change, with the last version that both the relay and the overlays use."""
        sent = None
        while True:
            await self._reported.wait()
            self._reported.clear()
            is_current = not self._process.is_started or self._report.version == self._relay_version
            version = min(self._version if is_current else self._report.version, self.overlays.confirms(self._version))
            report = api.ReportRoutesRequest(version, self._report.failures, self.overlays.facts)
            if report != sent:
                await send_report(sent := report)

    def _on_report(self, report: api.ReportRoutesRequest) -> None:
        self._report = report
        self._on_change()

    def _on_change(self) -> None:
        self._reported.set()


def node_relay(config: DaemonConfig, state_dir: Path, group: asyncio.TaskGroup) -> RelayRunner:
    """Return the relay of a node process. Raises `InvalidSpec`, `StateError`."""
    folder = state_dir / "relay"
    make_directory(folder)
    if config.relay_addr:
        peers = [parse_address("relay address", config.relay_addr, RELAY_PORT).text]
    else:
        peers = [f"0.0.0.0:{port}" for port in (*range(RELAY_PORT, RELAY_PORT + RELAY_TRIES), 0)]
    return RelayRunner([config.publish_addr], peers, folder, group, LINGER_SECONDS)


def _first_available(create: Callable[..., RelayProcess], peers: Sequence[str]) -> RelayProcess:
    """Return a relay at the first of `peers` that is free."""
    *others, last = peers
    for address in others:
        with suppress(api.StateError):
            return create(peers=address)
    return create(peers=last)
