"""The event loop of the data path: an unexpected error ends one connection, and no other."""

import asyncio
import logging
import socket
import ssl
from functools import partial

import pytest
from relay_harness import new_credentials
from support.waiting import PATIENCE_SECONDS

from swarmlab import api
from swarmlab.own_cluster.relay.connection_listener import ConnectionListener
from swarmlab.own_cluster.relay.link import LinkStream, RelayLink, TaskAddress
from swarmlab.own_cluster.relay.peer import RelayPeer
from swarmlab.own_cluster.relay.poller import Poller
from swarmlab.own_cluster.relay.stream import SocketEnd, join
from swarmlab.own_cluster.relay.tls import RelayTls, TlsHandshake


class EchoTask(SocketEnd):
    """A connection that cannot pass the letter x on."""

    def write(self, data: bytes) -> None:
        if b"x" in data:
            raise ZeroDivisionError("a fault of the program")
        super().write(data)


async def test_an_unexpected_error_closes_its_connection_and_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    poller = Poller()
    poller.attach()
    clients, closed = [], []
    for name in "ab":
        ends = []
        for kind in (SocketEnd, EchoTask):
            ours, theirs = socket.socketpair()
            ours.setblocking(False)
            ends.append(kind(poller, ours, lambda _, name=name: closed.append(name)))
            clients.append(await asyncio.open_connection(sock=theirs))
        join(*ends)
    (_, first), (first_task, _), (_, second), (second_task, _) = clients
    first.write(b"x")
    assert await first_task.read() == b""
    assert closed == ["a", "a"]
    second.write(b"one")
    assert await second_task.read(10) == b"one"
    assert "a fault of the program" in caplog.text
    for _, writer in clients:
        writer.close()
    ends[0].lose()
    poller.close()


async def test_an_unexpected_error_resets_one_stream_of_a_link(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """Another relay's request that cannot be served must not end the streams of all its clients."""

    def serve(stream: LinkStream, address: TaskAddress) -> None:
        if address.task_id == "b":
            raise ZeroDivisionError("a fault of the program")
        stream.answer(is_open=True)

    def on_ready(connection: ssl.SSLSocket | None) -> None:
        assert connection is not None
        links.append(RelayLink(poller, connection, on_open=serve))

    async def request(task: str) -> LinkStream | None:
        answer: asyncio.Future[LinkStream | None] = asyncio.get_running_loop().create_future()
        peer.open(TaskAddress(api.PortProtocol.TCP, 80, api.TaskId(task)), answer.set_result)
        async with asyncio.timeout(PATIENCE_SECONDS):
            return await answer

    monkeypatch.setattr("swarmlab.own_cluster.relay.peer.ANSWER_SECONDS", 2 * PATIENCE_SECONDS)
    poller, tls, links = Poller(), RelayTls(new_credentials()), []
    poller.attach()
    server = await asyncio.to_thread(socket.create_server, ("127.0.0.1", 0))
    server.setblocking(False)
    address = f"127.0.0.1:{server.getsockname()[1]}"
    shake = partial(TlsHandshake, poller, tls=tls, is_server=True, on_ready=on_ready)
    listener = ConnectionListener(poller, server, shake, max_file=1000)
    peer = RelayPeer(poller, address, tls, on_idle=lambda _: None)
    with caplog.at_level(logging.ERROR):
        first = await request("a")
        assert await request("b") is None
        assert await request("a") is not None
    assert first is not None
    assert not first.is_over
    assert "a fault of the program" in caplog.text
    assert len(links) == 1
    peer.close()
    for link in links:
        link.close()
    listener.close()
    poller.close()
