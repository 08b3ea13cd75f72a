"""Published ports that refuse or delay clients: each cause is reported with its text, and idle ports are not."""

import asyncio
import os
import resource
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from relay_harness import RelayHarness, TaskServer, ask, connect, route, set_credentials
from support.free_ports import free_port, free_ports

from swarmlab import api


@asynccontextmanager
async def clients(*ports: int) -> AsyncIterator[None]:
    """Connect a client to each port, as soon as it is open, and do not wait for answers."""
    writers = [(await connect(port))[1] for port in ports]
    yield
    for writer in writers:
        writer.transport.abort()


def failure(port: int, code: api.PortCode, *values: str) -> api.PortFailure:
    return api.PortFailure(api.PortProtocol.TCP, port, str(api.port_reason(code, *values)))


async def test_ports_without_a_task_or_a_way_to_it_are_reported_once_clients_wait(tmp_path: Path) -> None:
    unserved, far, idle = sorted(free_ports(3))
    lost = api.RouteBackend(api.TaskId("a"), api.NodeId("n"), "127.0.0.1:80", relay=f"127.0.0.1:{free_port()}")
    async with RelayHarness(tmp_path) as relay:
        await relay.apply(1, route(unserved), route(far, lost), route(idle, lost))
        async with clients(unserved, far):
            await relay.wait_for_failures(failure(unserved, "no-task"), failure(far, "certificate"))
            set_credentials(relay)
            await relay.wait_for_failures(failure(unserved, "no-task"), failure(far, "other-relay", lost.relay))
            counts = relay.process.metrics_snapshot()["swarmlab_relay_failing_ports"]
            assert counts == {("no-task",): 1, ("certificate",): 0, ("other-relay",): 1}
            async with TaskServer("a") as a:
                await relay.apply(2, route(unserved, a.backend()), route(far, a.backend()))
                await relay.wait_for_failures()


async def test_a_task_that_refuses_behind_a_relay_that_answers(tmp_path: Path) -> None:
    port, stopped = free_port(), TaskServer("a")
    async with (
        RelayHarness(tmp_path / "near") as near,
        RelayHarness(tmp_path / "far", listen=["127.0.0.2"]) as far,
    ):
        set_credentials(near, far)
        await far.apply(1, route(port, stopped.backend()))
        await near.apply(1, route(port, stopped.backend(far.process.address)))
        async with clients(port):
            await near.wait_for_failures(failure(port, "not-listening"))


async def test_a_relay_without_free_files(tmp_path: Path) -> None:
    port = free_port()
    async with RelayHarness(tmp_path) as relay, TaskServer("a") as a:
        await relay.apply(1, route(port, a.backend()))
        assert await ask(port) == "a hello"
        pid = relay.process.pid
        before = resource.prlimit(pid, resource.RLIMIT_NOFILE)
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (5, before[1]))
        _, writer = await connect(port)
        await relay.wait_for_failures(failure(port, "files"))
        resource.prlimit(pid, resource.RLIMIT_NOFILE, before)
        writer.close()
        assert await ask(port) == "a hello"


async def test_a_relay_that_ends_again_and_again(tmp_path: Path) -> None:
    port = free_port()
    async with RelayHarness(tmp_path) as relay, TaskServer("a") as a:
        await relay.apply(1, route(port, a.backend()))
        for _ in range(3):
            assert relay.failures == ()
            assert await ask(port) == "a hello"
            os.kill(relay.process.pid, signal.SIGKILL)
        await relay.wait_for_failures(failure(port, "restarts", "killed"))
        assert await ask(port) == "a hello"


async def test_clients_that_wait_for_slow_tasks(tmp_path: Path) -> None:
    port, late = free_port(), TaskServer("a")
    async with RelayHarness(tmp_path) as relay:
        await relay.apply(1, route(port, late.backend()))
        answers = asyncio.gather(*(ask(port) for _ in range(12)))
        await asyncio.sleep(0.5)
        async with late:
            assert await answers == ["a hello"] * 12
            await relay.wait_for_failures(failure(port, "slow"))
            assert [await ask(port) for _ in range(12)] == ["a hello"] * 12
            await relay.wait_for_failures()


@pytest.mark.long
async def test_new_tasks_have_refused_nobody(tmp_path: Path) -> None:
    """The report that confirms them has no old reason. Until then, the client that was refused counts for a minute."""
    port = free_port()
    async with RelayHarness(tmp_path) as relay, TaskServer("a") as a:
        await relay.apply(1, route(port))
        reader, writer = await connect(port)
        with pytest.raises(ConnectionResetError):
            await reader.read()
        writer.close()
        await relay.wait_for_failures(failure(port, "no-task"))
        await relay.apply(2, route(port, a.backend()))
        assert relay.failures == ()


@pytest.mark.long
async def test_the_first_process_of_a_service_does_not_listen(tmp_path: Path) -> None:
    """The published port is left to it for 5 s. Commands with `--wait` end earlier."""
    port, task = free_port(), TaskServer("a")
    async with RelayHarness(tmp_path) as relay:
        await relay.process.reserve(api.ServiceId("web"), [(api.PortProtocol.TCP, port)])
        await relay.apply(1, route(port, task.backend()))
        async with asyncio.timeout(4):
            await relay.wait_for_failures(failure(port, "not-listening"))
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(6):
                await relay.wait_for_failures()
        async with task:
            await relay.wait_for_failures()


async def test_a_port_that_is_open_only_for_transfers_is_in_order(tmp_path: Path) -> None:
    """As with passive FTP. A client that it refuses is reported."""
    control, data = sorted(free_ports(2))
    closed = api.RouteBackend(api.TaskId("a"), api.NodeId("n"), f"127.0.0.1:{free_port()}")
    async with RelayHarness(tmp_path) as relay, TaskServer("a") as a:
        await relay.apply(1, route(control, a.backend()), route(data, closed))
        assert await ask(control) == "a hello"
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(relay.wait_for_failures(failure(data, "not-listening")), 1.5)
        async with clients(data):
            await relay.wait_for_failures(failure(data, "not-listening"))


async def test_a_program_that_listens_for_one_client_is_in_order_after_it(tmp_path: Path) -> None:
    """The client reads to the end: a connection that is reset leaves no trace in the kernel."""
    port, task = free_port(), TaskServer("a")
    async with RelayHarness(tmp_path) as relay:
        await relay.apply(1, route(port, task.backend()))
        await relay.wait_for_failures(failure(port, "not-listening"))
        async with task:
            reader, writer = await connect(port)
            writer.write_eof()
            assert await reader.read() == b"end"
            writer.close()
        await relay.wait_for_failures()
