"""Relays whose files are all in use: they serve the clients that they have, and recover by themselves."""

import asyncio
import resource
import select
import socket
from contextlib import ExitStack, closing
from pathlib import Path
from unittest.mock import Mock

import pytest
from relay_harness import RelayHarness, TaskServer, ask, connect, daemon, route, set_credentials
from support.free_ports import free_port

from swarmlab.own_cluster.relay.connection_listener import ConnectionListener


def count_files(pid: int) -> int:
    """Return the number of open files of a process."""
    return len(list(Path(f"/proc/{pid}/fd").iterdir()))


async def test_streams_for_other_relays_go_on_and_new_ones_wait(tmp_path: Path) -> None:
    port = free_port()
    async with (
        RelayHarness(tmp_path / "near") as near,
        RelayHarness(tmp_path / "far", listen=["127.0.0.2"]) as far,
        TaskServer("a") as a,
    ):
        set_credentials(near, far)
        await far.apply(1, route(port, a.backend()))
        await near.apply(1, route(port, a.backend(far.process.address)))
        reader, writer = await connect(port)
        writer.write(b"one\n")
        assert await reader.readline() == b"a one\n"
        pid = far.process.pid
        before = resource.prlimit(pid, resource.RLIMIT_NOFILE)
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (count_files(pid), before[1]))
        new = asyncio.create_task(ask(port))
        await asyncio.wait([new], timeout=0.5)
        assert not new.done()
        writer.write(b"two\n")
        assert await reader.readline() == b"a two\n"
        resource.prlimit(pid, resource.RLIMIT_NOFILE, before)
        assert await new == "a hello"
        assert far.process.pid == pid
        writer.close()


async def test_new_clients_are_refused_while_all_files_stay_in_use(tmp_path: Path) -> None:
    """They wait for a moment first, in which a file may become free."""
    port = free_port()
    async with TaskServer("a") as a, daemon(tmp_path, port, a, max_files=100):
        idle = [await connect(port) for _ in range(50)]
        answers = [asyncio.create_task(reader.read(1)) for reader, _ in idle]
        await asyncio.wait(answers[-1:])  # The last client is the last to be refused.
        refused, served = await asyncio.wait(answers, timeout=1)
        assert refused
        assert served
        assert {type(answer.exception()) for answer in refused} == {ConnectionResetError}
        with pytest.raises(ConnectionResetError):  # The reset may arrive before the connection is reported.
            await _read_to_the_end(port)
        for _, one in idle:
            one.transport.abort()
        assert await _ask_until_answered(port) == "a hello"
        await asyncio.wait(served)
        assert all(answer.exception() or answer.result() == b"" for answer in served)


async def test_after_the_first_refusal_no_client_waits_for_a_file() -> None:
    refused = []
    server = socket.create_server(("127.0.0.1", 0))
    server.setblocking(False)
    listener = ConnectionListener(Mock(), server, socket.socket.close, max_file=0, on_full=refused.append)
    listener._loop = Mock()
    with closing(listener), ExitStack() as clients:
        for seconds in (0, 6, 6):  # The first client gets the last file.
            clients.enter_context(socket.create_connection(server.getsockname()))
            await asyncio.to_thread(select.select, [server], [], [])
            listener._loop.time.return_value = seconds
            listener.on_ready(0)
    assert refused == [0, 1, 1]


async def _read_to_the_end(port: int) -> None:
    reader, writer = await connect(port)
    with closing(writer):
        await reader.read()


async def _ask_until_answered(port: int) -> str:
    """Return the first answer. Until the relay has closed other files, it refuses clients at once."""
    while True:
        try:
            return await ask(port)
        except ConnectionResetError:
            await asyncio.sleep(0.05)
