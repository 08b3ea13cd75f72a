"""Published UDP ports."""

import asyncio
import socket
from pathlib import Path

from msgspec.structs import replace
from relay_harness import RelayHarness, UdpTask, route, set_credentials
from support.free_ports import free_port
from support.waiting import PATIENCE_SECONDS

from swarmlab import api
from swarmlab.own_cluster.relay.datagrams import DatagramFlow, FlowTable


class UdpClient:
    """A client with a port of its own."""

    def __init__(self, port: int, host: str = "127.0.0.1") -> None:
        self._socket = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_DGRAM)
        self._socket.setblocking(False)
        # Answers from other addresses are dropped.
        self._socket.connect((host, port))

    async def ask(self) -> str:
        """Return the name of the task that answers. Like all clients of UDP, repeat what gets no answer."""
        loop = asyncio.get_running_loop()
        while True:
            await loop.sock_sendall(self._socket, b"hello")
            try:
                async with asyncio.timeout(0.5):
                    return (await loop.sock_recv(self._socket, 100)).decode().split()[0]
            except TimeoutError:
                continue

    async def ask_once(self) -> str:
        """Return the name of the task that answers one datagram."""
        loop = asyncio.get_running_loop()
        await loop.sock_sendall(self._socket, b"hello")
        async with asyncio.timeout(PATIENCE_SECONDS):
            return (await loop.sock_recv(self._socket, 100)).decode().split()[0]

    def close(self) -> None:
        self._socket.close()


async def test_each_client_stays_with_its_task_until_that_is_taken_out(tmp_path: Path) -> None:
    port = free_port()
    async with (
        RelayHarness(tmp_path / "near") as near,
        RelayHarness(tmp_path / "far", listen=["127.0.0.2"]) as far,
        UdpTask("a") as a,
        UdpTask("b") as b,
    ):
        set_credentials(near, far)
        await far.apply(1, route(port, b.backend(), protocol=api.PortProtocol.UDP))
        far_backend = b.backend(far.process.address)
        await near.apply(1, route(port, a.backend(), far_backend, protocol=api.PortProtocol.UDP))
        clients = [UdpClient(port), UdpClient(port)]
        first = [await client.ask() for client in clients]
        assert sorted(first) == ["a", "b"]
        assert [await client.ask() for client in clients] == first
        await near.apply(2, route(port, far_backend, protocol=api.PortProtocol.UDP))
        assert [await client.ask() for client in clients] == ["b", "b"]
        for client in clients:
            client.close()


async def test_the_answer_comes_from_the_address_that_was_asked(tmp_path: Path) -> None:
    port = free_port()
    async with (
        RelayHarness(tmp_path / "near", listen=["0.0.0.0"]) as near,
        RelayHarness(tmp_path / "far", listen=["127.0.0.9"]) as far,
        UdpTask("a") as a,
    ):
        set_credentials(near, far)
        await near.apply(1, route(port, a.backend(), protocol=api.PortProtocol.UDP))  # It gets the port, not the other.
        await far.apply(1, route(port, a.backend(), protocol=api.PortProtocol.UDP))
        for version, backend in enumerate((a.backend(), a.backend(far.process.address)), 2):
            await near.apply(version, route(port, backend, protocol=api.PortProtocol.UDP))
            for host in ("127.0.0.1", "127.0.0.2", "::1"):
                client = UdpClient(port, host)
                async with asyncio.timeout(PATIENCE_SECONDS):
                    assert await client.ask() == "a"
                client.close()


async def test_a_client_gets_another_task_if_the_first_one_does_not_listen(tmp_path: Path) -> None:
    port = free_port()
    async with (
        RelayHarness(tmp_path / "near") as near,
        RelayHarness(tmp_path / "far", listen=["127.0.0.9"]) as far,
        UdpTask("b") as b,
    ):
        set_credentials(near, far)
        silent = api.RouteBackend(api.TaskId("a"), api.NodeId("n"), f"127.0.0.1:{free_port()}")
        await far.apply(1, route(port, silent, protocol=api.PortProtocol.UDP))
        for version, first in enumerate((silent, replace(silent, relay=far.process.address)), 1):
            await near.apply(version, route(port, first, b.backend(), protocol=api.PortProtocol.UDP))
            for _ in range(4):
                client = UdpClient(port)
                assert await client.ask_once() == "b"  # Its only datagram is not lost.
                client.close()


async def test_unused_flows_end_when_there_are_too_many() -> None:
    closed, table = [], FlowTable(max_flows=4)

    def on_closed(flow: DatagramFlow) -> None:
        table.remove(flow)
        closed.append(names[flow])

    names: dict[DatagramFlow, str] = {}
    for name in "abcdef":
        flow = DatagramFlow(lambda _: None, lambda _: None, on_closed)
        names[flow] = name
        table.use(flow)
        if name in "bc":
            flow.write(b"answer")
            table.use(flow)
    # Those with an answer first.
    assert closed == ["b", "c"]
