"""A stopping server ends its open calls without waiting for them."""

import asyncio

import grpc
import pytest
from managers_harness import code
from support.waiting import PATIENCE_SECONDS

from swarmlab.edges.grpc import socket_server
from swarmlab.edges.grpc.handlers import StreamRegistry
from swarmlab.edges.grpc.sockets import address

STOPPING = (grpc.StatusCode.UNAVAILABLE, "the server is stopping")


class Calls:
    """Methods of every kind that never end by themselves. They record their start and end."""

    def __init__(self):
        self.begun = asyncio.Event()
        self.ended = 0

    async def feed(self, _, context):
        try:
            yield b"first"
            self.begun.set()
            await asyncio.Event().wait()
        finally:
            self.ended += 1

    async def carry(self, requests, context):
        try:
            async for request in requests:
                self.begun.set()
                await context.write(request)
        finally:
            self.ended += 1

    async def collect(self, requests, context):
        try:
            async for _ in requests:
                self.begun.set()
            return b"all"
        finally:
            self.ended += 1

    def handler(self):
        return grpc.method_handlers_generic_handler(
            "test",
            {
                "Feed": grpc.unary_stream_rpc_method_handler(self.feed),
                "Carry": grpc.stream_stream_rpc_method_handler(self.carry),
                "Collect": grpc.stream_unary_rpc_method_handler(self.collect),
            },
        )


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    """Set a stop timeout that is longer than the test."""
    monkeypatch.setattr(socket_server, "STOP_SECONDS", 10 * PATIENCE_SECONDS)


async def begun(channel, method):
    """Open a call of that method and send its first request."""
    match method:
        case "Feed":
            return channel.unary_stream("/test/Feed")(b"")
        case "Carry":
            call = channel.stream_stream("/test/Carry")()
        case _:
            call = channel.stream_unary("/test/Collect")()
    await call.write(b"first")
    return call


async def check_end_after_close(awaitable):
    """A client that writes to the closed socket before it reads the status reports the broken pipe instead."""
    status, text = await code(awaitable)
    assert (status, text) == STOPPING or (status == grpc.StatusCode.UNAVAILABLE and "Broken pipe" in text)


@pytest.mark.parametrize("method", ["Feed", "Carry", "Collect"])
async def test_a_stop_ends_streams_with_a_status(short_path, method):
    """On either side; responses that were sent before arrive before the final status."""
    calls, path = Calls(), short_path / "test.sock"
    async with asyncio.timeout(PATIENCE_SECONDS), grpc.aio.insecure_channel(address(path)) as channel:
        async with socket_server.SocketServer(path, (calls.handler(),)):
            call = await begun(channel, method)
            await calls.begun.wait()
        assert calls.ended == 1
        if method != "Collect":
            assert await call.read() == b"first"
        await check_end_after_close(call if method == "Collect" else call.read())


async def test_streams_end_before_their_server(short_path):
    """A service may stop alone: its streams end, later ones are rejected, others continue."""
    mine, others, path = Calls(), Calls(), short_path / "test.sock"
    streams = StreamRegistry()
    other = grpc.method_handlers_generic_handler("other", {"Feed": grpc.unary_stream_rpc_method_handler(others.feed)})
    async with asyncio.timeout(PATIENCE_SECONDS), grpc.aio.insecure_channel(address(path)) as channel:
        async with socket_server.SocketServer(path, (streams.track(mine.handler()), other)):
            call, kept = await begun(channel, "Feed"), channel.unary_stream("/other/Feed")(b"")
            await asyncio.gather(mine.begun.wait(), others.begun.wait())
            streams.stop()
            assert await call.read() == b"first"
            assert await code(call.read()) == STOPPING
            assert await code((await begun(channel, "Feed")).read()) == STOPPING
            assert (mine.ended, others.ended) == (1, 0)
        assert await kept.read() == b"first"
        await check_end_after_close(kept.read())


async def test_a_caller_that_goes_away_ends_its_stream(short_path):
    """That is no stop, and nothing is sent."""
    calls, path = Calls(), short_path / "test.sock"
    async with asyncio.timeout(PATIENCE_SECONDS), grpc.aio.insecure_channel(address(path)) as channel:
        async with socket_server.SocketServer(path, (calls.handler(),)):
            call = await begun(channel, "Carry")
            await calls.begun.wait()
            call.cancel()
            again = await begun(channel, "Feed")
            assert await again.read() == b"first"
        assert calls.ended == 2
