"""Tests of the relay runner with a real relay: one node at a time supplies the routes, and its manager gets reports."""

import asyncio
import random
import time
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from swarmlab import api
from swarmlab.edges.tls.new_cluster import create_credentials
from swarmlab.edges.tls.security_config import SecurityConfig
from swarmlab.own_cluster.daemon.relay_runner import RelayRunner

ROUTE = api.Route(api.PortProtocol.TCP, 1, api.ServiceId("web"))


class FakeManager:
    """Sends one message with routes, and keeps the versions that the relay confirms."""

    def __init__(self, message: api.RoutesMessage) -> None:
        self._message = message
        self.confirmed: asyncio.Queue[int] = asyncio.Queue()

    async def open_routes(self) -> AsyncGenerator[api.RoutesMessage]:
        yield self._message
        await asyncio.Event().wait()

    async def receive_report(self, report: api.ReportRoutesRequest) -> None:
        self.confirmed.put_nowait(report.version)


@asynccontextmanager
async def running(directory: Path, group: asyncio.TaskGroup) -> AsyncIterator[RelayRunner]:
    relay = RelayRunner(["127.0.0.1"], ["127.0.0.1:0"], directory, group)
    try:
        yield relay
    finally:
        await relay.close()


@pytest.fixture
def security() -> SecurityConfig:
    _, credentials = create_credentials(api.Instant(time.time_ns()), random.SystemRandom())
    return SecurityConfig(credentials)


async def test_the_next_node_continues_and_its_manager_gets_a_report(tmp_path: Path, security: SecurityConfig) -> None:
    """The relay has this version already, so it reports nothing by itself."""
    first, second = (FakeManager(api.RoutesMessage(7, complete=True, routes=(ROUTE,))) for _ in range(2))
    async with (
        asyncio.timeout(60),
        asyncio.TaskGroup() as group,
        running(tmp_path, group) as relay,
    ):
        watching = [
            group.create_task(relay.watch(security, manager.open_routes, manager.receive_report))
            for manager in (first, second)
        ]
        while await first.confirmed.get() != 7:
            pass
        assert second.confirmed.empty()
        watching[0].cancel()
        assert await second.confirmed.get() == 7
        watching[1].cancel()


async def test_without_published_ports_versions_are_confirmed_and_no_relay_runs(
    tmp_path: Path, security: SecurityConfig
) -> None:
    manager = FakeManager(api.RoutesMessage(3, complete=True))
    async with (
        asyncio.timeout(60),
        asyncio.TaskGroup() as group,
        running(tmp_path, group) as relay,
    ):
        watching = group.create_task(relay.watch(security, manager.open_routes, manager.receive_report))
        assert await manager.confirmed.get() == 3
        assert relay.metrics_snapshot() == {}
        watching.cancel()


async def test_a_name_is_no_address_for_published_ports(tmp_path: Path) -> None:
    async with asyncio.TaskGroup() as group:
        with pytest.raises(api.InvalidSpec, match="publish address: 'localhost', wanted: an IP address"):
            RelayRunner(["localhost"], ["127.0.0.1:0"], tmp_path, group)
