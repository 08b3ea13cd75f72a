"""The relay process: what clients of a published port see, and what the daemon learns."""

import asyncio
import os
import signal
import sys
from pathlib import Path

import pytest
from relay_harness import RelayHarness, TaskServer, ask, connect, daemon, route
from support.free_ports import free_port

from swarmlab import api


async def test_tasks_answer_in_turn_on_both_loopbacks(tmp_path: Path) -> None:
    port = free_port()
    async with RelayHarness(tmp_path) as relay, TaskServer("a") as a, TaskServer("b") as b, TaskServer("c") as c:
        assert await relay.apply(7, route(port, a.backend(), b.backend(), c.backend())) == api.ReportRoutesRequest(7)
        answers = [await ask(port) for _ in range(6)]
        assert sorted(answers[:3]) == ["a hello", "b hello", "c hello"]
        assert answers[3:] == answers[:3]
        assert await ask(port, host="::1") == answers[0]


@pytest.mark.skipif(sys.platform != "linux", reason="a scheduling policy of Linux")
async def test_requests_do_not_interrupt_a_manager_beside_the_relay(tmp_path: Path) -> None:
    async with RelayHarness(tmp_path) as relay, TaskServer("a") as a:
        port = free_port()
        await relay.apply(1, route(port, a.backend()))
        assert await ask(port) == "a hello"
        assert os.sched_getscheduler(relay.process.pid) == os.SCHED_BATCH


async def test_a_killed_relay_is_started_again_with_all_routes(tmp_path: Path) -> None:
    ports = [free_port(), free_port()]
    async with RelayHarness(tmp_path) as relay, TaskServer("a") as a:
        await relay.apply(1, route(ports[0], a.backend()))
        await relay.apply(2, route(ports[1], a.backend()), complete=False)
        assert await ask(ports[0]) == await ask(ports[1]) == "a hello"
        os.kill(relay.process.pid, signal.SIGKILL)
        for version in range(3, 10):  # The daemon goes on in the meantime.
            relay.process.apply(api.RoutesMessage(version))
            await asyncio.sleep(0.01)
        assert await relay.reports.get() == api.ReportRoutesRequest(9)
        assert await ask(ports[0]) == await ask(ports[1]) == "a hello"
        await relay.apply(10, api.Route(api.PortProtocol.TCP, ports[0]), complete=False)
        with pytest.raises(ConnectionRefusedError):
            await asyncio.open_connection("127.0.0.1", ports[0])
        assert await ask(ports[1]) == "a hello"


async def test_the_next_daemon_takes_the_relay_of_a_killed_one_over(tmp_path: Path) -> None:
    """No connection is refused, and the open ones stay."""
    port = free_port()
    async with TaskServer("a") as a, TaskServer("b") as b, daemon(tmp_path, port, a) as killed:
        assert await ask(port) == "a hello"
        reader, writer = await connect(port)
        killed.kill()
        await killed.wait()
        assert await ask(port) == "a hello"
        async with RelayHarness(tmp_path, linger_seconds=30) as relay:
            await relay.apply(9, route(port, b.backend()))
            assert await ask(port) == "b hello"
            writer.write(b"still here\n")
            assert await reader.readline() == b"a still here\n"
            writer.close()
            await relay.apply(10)
        with pytest.raises(ConnectionRefusedError):
            await asyncio.open_connection("127.0.0.1", port)


async def test_a_relay_goes_on_while_its_daemon_restarts(tmp_path: Path) -> None:
    """Only a relay without routes ends with its daemon."""
    port = free_port()
    async with TaskServer("a") as a:
        async with RelayHarness(tmp_path, linger_seconds=30) as before:
            await before.apply(1, route(port, a.backend()))
            assert await ask(port) == "a hello"
        assert await ask(port) == "a hello"
        async with RelayHarness(tmp_path, linger_seconds=30) as after:
            await after.apply(2, route(port, a.backend()))
            assert await ask(port) == "a hello"
            assert after.process.pid == 0
            after.process.apply(api.RoutesMessage(3, complete=True))
        with pytest.raises(ConnectionRefusedError):
            await asyncio.open_connection("127.0.0.1", port)
        await asyncio.to_thread(os.waitpid, before.process.pid, 0)  # It has ended.


async def test_connections_wait_while_all_files_are_in_use(tmp_path: Path) -> None:
    """Each connection needs two files, and some are reserved."""
    port = free_port()
    async with TaskServer("a") as a, daemon(tmp_path, port, a, max_files=100):
        connections = [await connect(port) for _ in range(30)]
        answers = {}
        for reader, writer in connections:
            writer.write(b"hello\n")
            answers[asyncio.create_task(reader.readline())] = writer
        await asyncio.wait(answers, return_when=asyncio.FIRST_COMPLETED)
        done, waiting = await asyncio.wait(answers, timeout=1)
        assert waiting
        while waiting:
            for answer in done:
                answers[answer].close()
            done, waiting = await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
        assert {answer.result() for answer in answers} == {b"a hello\n"}
        for writer in answers.values():
            writer.close()


async def test_a_task_is_reported_as_taken_out_after_its_last_answer(tmp_path: Path) -> None:
    """Many programs end at once at their stop signal, so that a request under way would fail."""
    asked, answer = asyncio.Event(), asyncio.Event()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if await reader.readline():  # Otherwise, the relay has only tried the connection.
            asked.set()
            await answer.wait()
            writer.write(b"late\n")
        writer.close()

    port, own = free_port(), free_port()
    async with RelayHarness(tmp_path) as relay, await asyncio.start_server(serve, "127.0.0.1", own):
        await relay.apply(1, route(port, api.RouteBackend(api.TaskId("a"), api.NodeId("n"), f"127.0.0.1:{own}")))
        reader, writer = await connect(port)
        writer.write(b"hello\n")
        await asked.wait()
        relay.process.apply(api.RoutesMessage(2, complete=True, routes=(route(port),)))
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.3):
                await relay.reports.get()
        answer.set()
        assert await reader.readline() == b"late\n"
        assert await relay.reports.get() == api.ReportRoutesRequest(2)
        writer.close()
