"""Programs behind a published port, used at a node without their tasks."""

import asyncio
import ftplib
import hashlib
import io
import os
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import aiohttp
import pytest
from aiohttp import web
from aiohttp.typedefs import Handler
from msgspec.structs import replace
from relay_harness import RelayHarness, route, set_credentials
from support.free_ports import free_port, free_ports

from swarmlab import api

MEGABYTE = 1_000_000
#: Address of the tasks. As containers, they may have the same ports as their service.
HOST = "127.0.0.3"
#: Arguments: address and port. By itself, Python's server has a queue for only 5 new clients, and resets others.
WEB_SERVER = """
import sys
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer((sys.argv[1], int(sys.argv[2])), SimpleHTTPRequestHandler).serve_forever()
"""
#: Arguments: address, port and data port. The data port is open only during transfers.
FTP_SERVER = """
import sys
from pyftpdlib.authorizers import DummyAuthorizer
from pyftpdlib.handlers import FTPHandler
from pyftpdlib.servers import FTPServer

host, port, data_port = sys.argv[1:]
FTPHandler.authorizer = DummyAuthorizer()
FTPHandler.authorizer.add_anonymous(".")
FTPHandler.passive_ports = [int(data_port)]
FTPHandler.masquerade_address = "127.0.0.1"
FTPServer((host, int(port)), FTPHandler).serve_forever()
"""


@asynccontextmanager
async def published(directory: Path, *ports: int) -> AsyncIterator[None]:
    """Publish ports at 127.0.0.1 whose task has the same ones at `HOST`, and is reached through another relay."""
    routes = [route(port, api.RouteBackend(api.TaskId("a"), api.NodeId("n"), f"{HOST}:{port}")) for port in ports]
    async with (
        RelayHarness(directory / "near") as near,
        RelayHarness(directory / "far", listen=["127.0.0.2"]) as far,
    ):
        set_credentials(near, far)
        await far.apply(1, *routes)
        relayed = [replace(one, backends=(replace(one.backends[0], relay=far.process.address),)) for one in routes]
        await near.apply(1, *relayed)
        yield


@asynccontextmanager
async def application(port: int, **handlers: Handler) -> AsyncIterator[None]:
    """Serve {path: its handler} at `HOST`."""
    found = web.Application()
    found.add_routes([web.get(f"/{path}", handler) for path, handler in handlers.items()])
    runner = web.AppRunner(found)
    await runner.setup()
    try:
        await web.TCPSite(runner, HOST, port).start()
        yield
    finally:
        await runner.cleanup()


@asynccontextmanager
async def program(directory: Path, *arguments: str) -> AsyncIterator[None]:
    """Run Python with these arguments in a directory."""
    process = await asyncio.create_subprocess_exec(sys.executable, *arguments, cwd=directory)
    try:
        yield
        assert process.returncode is None, "it runs until its end"
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()


@pytest.mark.long
async def test_a_hundred_downloads_at_once(tmp_path: Path) -> None:
    port, content = free_port(), os.urandom(3 * MEGABYTE)
    (tmp_path / "file").write_bytes(content)

    async def download() -> str:
        async with session.get(f"http://127.0.0.1:{port}/file") as response:
            return hashlib.sha256(await response.read()).hexdigest()

    async with (
        program(tmp_path, "-c", WEB_SERVER, HOST, str(port)),
        published(tmp_path, port),
        aiohttp.ClientSession() as session,
    ):
        assert {*await asyncio.gather(*(download() for _ in range(100)))} == {hashlib.sha256(content).hexdigest()}


async def test_a_websocket_and_events_pass_at_once(tmp_path: Path) -> None:
    """The server sends each event after the client has received the one before."""
    port, received = free_port(), asyncio.Semaphore(1)

    async def echo(request: web.Request) -> web.WebSocketResponse:
        socket = web.WebSocketResponse(max_msg_size=0)
        await socket.prepare(request)
        async for message in socket:
            await socket.send_bytes(message.data)
        return socket

    async def send_events(request: web.Request) -> web.StreamResponse:
        response = web.StreamResponse(headers={"Content-Type": "text/event-stream"})
        await response.prepare(request)
        for number in range(5):
            await received.acquire()
            await response.write(f"data: {number}\n\n".encode())
        return response

    async with (
        application(port, echo=echo, events=send_events),
        published(tmp_path, port),
        aiohttp.ClientSession(f"http://127.0.0.1:{port}") as session,
    ):
        async with session.ws_connect("/echo", max_msg_size=0) as socket:
            for content in (b"hello", os.urandom(5 * MEGABYTE), b"still there"):
                await socket.send_bytes(content)
                assert await socket.receive_bytes() == content
        async with session.get("/events") as response:
            for number in range(5):
                assert await response.content.readuntil(b"\n\n") == f"data: {number}\n\n".encode()
                received.release()
            assert await response.read() == b""


async def test_passive_ftp(tmp_path: Path) -> None:
    pytest.importorskip("pyftpdlib", reason="pyftpdlib is not installed: passive FTP was not tried; make install")
    port, data_port = free_ports(2)
    content = os.urandom(MEGABYTE)
    (tmp_path / "file").write_bytes(content)

    def use() -> None:
        with ftplib.FTP() as client:
            client.connect("127.0.0.1", port, timeout=20)
            client.login()
            for _ in range(3):
                names: list[str] = []
                client.retrlines("NLST", names.append)
                assert "file" in names
                found = io.BytesIO()
                client.retrbinary("RETR file", found.write)
                assert found.getvalue() == content

    async with (
        program(tmp_path, "-c", FTP_SERVER, HOST, str(port), str(data_port)),
        published(tmp_path, port, data_port),
    ):
        await asyncio.to_thread(use)


async def test_a_server_that_greets_and_closes_sees_only_its_clients(tmp_path: Path) -> None:
    port, count = free_port(), 0

    def greet(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal count
        count += 1
        writer.write(f"hello {count}".encode())
        writer.close()

    async with await asyncio.start_server(greet, HOST, port), published(tmp_path, port):
        for number in range(1, 100):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            assert await reader.read() == f"hello {number}".encode()
            writer.close()
