"""Faults on the way of a published port: none of them costs a client a request."""

import asyncio
import os
import resource
import socket
from pathlib import Path

import pytest
from relay_harness import (
    RelayHarness,
    TaskServer,
    ask,
    connect,
    memory_bytes,
    new_credentials,
    own_name,
    route,
    set_credentials,
)
from support.free_ports import free_port, free_ports

from swarmlab import api
from swarmlab.own_cluster.relay.connector import TaskConnector
from swarmlab.own_cluster.relay.poller import Poller
from swarmlab.own_cluster.relay.tls import RelayTls

MEGABYTE = 1 << 20


async def test_tasks_that_refuse_or_do_not_answer_are_passed_over(tmp_path: Path) -> None:
    port = free_port()
    silent = socket.create_server(("127.0.0.1", 0), backlog=0)  # Its queue is full after the first connection.
    with silent, socket.create_connection(silent.getsockname()):
        async with RelayHarness(tmp_path) as relay, TaskServer("a") as a:
            refusing = api.RouteBackend(api.TaskId("b"), api.NodeId("n"), f"127.0.0.1:{free_port()}")
            full = api.RouteBackend(api.TaskId("c"), api.NodeId("n"), f"127.0.0.1:{silent.getsockname()[1]}")
            await relay.apply(1, route(port, a.backend(), refusing, full))
            assert [await ask(port) for _ in range(6)] == ["a hello"] * 6


async def test_a_connection_waits_for_a_program_that_starts(tmp_path: Path) -> None:
    port, starting = free_port(), TaskServer("b")
    async with RelayHarness(tmp_path) as relay:
        async with TaskServer("a") as a:
            await relay.apply(1, route(port, a.backend()))
            assert await ask(port) == "a hello"
        await relay.apply(2, route(port, starting.backend()))
        answer = asyncio.create_task(ask(port))
        done, _ = await asyncio.wait([answer], timeout=0.2)
        assert not done
        async with starting:
            assert await answer == "b hello"


async def test_a_container_whose_program_does_not_listen_yet_gets_no_request(tmp_path: Path) -> None:
    """Docker accepts connections for it, and closes them at once."""

    async def close(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal closed
        closed += 1
        writer.close()

    closed, port = 0, free_port()
    async with (
        await asyncio.start_server(close, "127.0.0.1", 0) as server,
        RelayHarness(tmp_path, has_proxy=True) as relay,
        TaskServer("b") as b,
    ):
        address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        starting = api.RouteBackend(api.TaskId("a"), api.NodeId("n"), address)
        await relay.apply(1, route(port, starting, b.backend()))
        assert [await ask(port) for _ in range(4)] == ["b hello"] * 4
        assert closed


async def test_a_taken_port_is_reported_with_its_holder_and_opened_when_it_is_free(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as holder:
        port = holder.getsockname()[1]
        async with RelayHarness(tmp_path) as relay, TaskServer("a") as a:
            await relay.apply(1, route(port, a.backend()))
            error = f"held by {own_name()} (process {os.getpid()})"
            await relay.wait_for_failures(api.PortFailure(api.PortProtocol.TCP, port, error))
            holder.close()
            await relay.wait_for_failures()
            assert await ask(port) == "a hello"


async def test_relays_of_one_cluster_share_an_address(tmp_path: Path) -> None:
    """Two node processes on one machine: one listens, and the other one takes over when that ends. No port failed."""
    port = free_port()
    async with RelayHarness(tmp_path / "second") as second, TaskServer("a") as a:
        async with RelayHarness(tmp_path / "first") as first:
            set_credentials(first, second)
            await first.apply(1, route(port, a.backend()))
            assert await ask(port) == "a hello"
            await second.apply(1, route(port, a.backend()))
            await asyncio.sleep(1)
            assert await ask(port) == "a hello"
        assert await ask(port) == "a hello"
        assert second.reports.empty()


async def test_the_relay_of_another_cluster_is_named_so(tmp_path: Path) -> None:
    port = free_port()
    async with RelayHarness(tmp_path / "a") as first, RelayHarness(tmp_path / "b") as second, TaskServer("a") as a:
        set_credentials(first)
        await first.apply(1, route(port, a.backend()))
        assert await ask(port) == "a hello"
        await second.apply(1, route(port, a.backend()))
        error = f"held by another swarmlab cluster (process {first.process.pid})"
        await second.wait_for_failures(api.PortFailure(api.PortProtocol.TCP, port, error))


async def test_a_program_that_opens_the_published_port_itself_keeps_it(tmp_path: Path) -> None:
    """Services did so before there were relays. The task's own port stays closed."""
    port = free_port()
    own = api.RouteBackend(api.TaskId("a"), api.NodeId("n"), f"127.0.0.1:{free_port()}")
    async with RelayHarness(tmp_path) as relay:
        await relay.apply(1, route(port))
        await relay.process.reserve(api.ServiceId("web"), [(api.PortProtocol.TCP, port)])
        task = TaskServer("a")
        task.port = port
        async with task:
            await relay.apply(2, route(port, own))
            assert await ask(port) == "a hello"
            await asyncio.sleep(0.2)
            assert await ask(port) == "a hello"
            assert relay.failures == ()


async def test_a_port_is_reported_until_its_program_listens(tmp_path: Path) -> None:
    """A program may listen on its usual port instead of $PORT."""
    port, task = free_port(), TaskServer("a")
    async with RelayHarness(tmp_path) as relay:
        await relay.apply(1, route(port, task.backend()))
        await relay.wait_for_failures(api.PortFailure(api.PortProtocol.TCP, port, api.NOT_LISTENING))
        async with task:
            await relay.wait_for_failures()
            assert await ask(port) == "a hello"


async def test_half_closed_connections_pass(tmp_path: Path) -> None:
    port = free_port()
    async with RelayHarness(tmp_path) as relay, TaskServer("a") as a:
        await relay.apply(1, route(port, a.backend()))
        reader, writer = await connect(port)
        writer.write(b"one\ntwo\n")
        writer.write_eof()
        assert await reader.read() == b"a one\na two\nend"
        writer.close()


async def test_a_client_that_never_reads_does_not_fill_the_memory(tmp_path: Path) -> None:
    async def flood(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal sent
        while True:
            writer.write(b"x" * MEGABYTE)
            await writer.drain()
            sent += MEGABYTE

    sent, port = 0, free_port()
    server = await asyncio.start_server(flood, "127.0.0.1", 0)
    address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
    async with RelayHarness(tmp_path) as relay:
        await relay.apply(1, route(port, api.RouteBackend(api.TaskId("a"), api.NodeId("n"), address)))
        _, writer = await connect(port)
        before = -1
        while before != sent or not sent:
            before = sent
            await asyncio.sleep(0.3)
        # The kernel buffers a few megabytes at each socket, the relay itself 64 KiB.
        assert sent < 50 * MEGABYTE
        assert memory_bytes(relay.process.pid) < 100 * MEGABYTE
        writer.transport.abort()
        server.close()


@pytest.mark.long
async def test_a_thousand_ports(tmp_path: Path) -> None:
    ports = free_ports(1000)
    async with RelayHarness(tmp_path) as relay, TaskServer("a") as a:
        await relay.apply(1, *(route(port, a.backend()) for port in ports))
        assert {await ask(port) for port in ports[::20]} == {"a hello"}
        await relay.apply(2, *(route(port, a.backend()) for port in ports[:1]))
        assert await ask(ports[0]) == "a hello"
        for port in ports[1::20]:
            with pytest.raises(ConnectionRefusedError):
                socket.create_connection(("127.0.0.1", port))


async def test_a_task_is_refused_while_all_files_are_in_use() -> None:
    """An error would end the link or the port from which the client came."""
    poller, answers = Poller(), []
    connector = TaskConnector(poller)
    connector.set_credentials(RelayTls(new_credentials()))
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    with socket.create_server(("127.0.0.1", 0)) as server:
        address = f"127.0.0.1:{server.getsockname()[1]}"
        own, other = (api.RouteBackend(api.TaskId("a"), address=address, relay=relay) for relay in ("", address))
        resource.setrlimit(resource.RLIMIT_NOFILE, (0, limits[1]))
        try:
            connector.connect(route(1, own), own, answers.append)
            connector.connect(route(1, own, protocol=api.PortProtocol.UDP), own, answers.append)
            connector.connect(route(1, other), other, answers.append)
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, limits)
    poller.close()
    assert answers == [None, None, None]
