"""A call to a server that is stopping fails, and gRPC does not repeat it by itself.

gRPC's endless loop needs a connection that closes just before the call is sent. The same mechanism repeats a call once
if the server has refused it, and a server can count that.
"""

import asyncio
import random
import time
from contextlib import suppress
from pathlib import Path

import grpc
import pytest
from support.waiting import PATIENCE_SECONDS

from swarmlab import api
from swarmlab.api.proto.health_pb2 import HealthCheckRequest
from swarmlab.edges.grpc import health
from swarmlab.edges.grpc.rpc_client import RpcClient
from swarmlab.edges.tls.ca_client import unverified_channel
from swarmlab.edges.tls.new_cluster import create_credentials
from swarmlab.edges.tls.security_config import SecurityConfig

#: The first bytes of a client, and types of frames, as in RFC 9113.
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
HEADERS, SETTINGS, GOAWAY = 1, 4, 7


def frame(kind: int, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3) + bytes([kind]) + bytes(5) + payload


class StoppingServer:
    """Counts calls, and answers each with a GOAWAY that says that no call was processed."""

    def __init__(self, connections: asyncio.TaskGroup) -> None:
        self._connections = connections
        self.calls = 0

    def accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._connections.create_task(self._serve(reader, writer))

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(asyncio.IncompleteReadError, OSError):  # The client has left.
            await reader.readexactly(len(PREFACE))
            writer.write(frame(SETTINGS))
            while head := await reader.readexactly(9):
                await reader.readexactly(int.from_bytes(head[:3]))
                if head[3] == HEADERS:
                    self.calls += 1
                    writer.write(frame(GOAWAY, bytes(8)))
        writer.transport.abort()


@pytest.mark.parametrize("way", ["direct", "tunnel"])
async def test_a_node_calls_a_stopping_manager_once(way: str) -> None:
    _, credentials = create_credentials(api.Instant(time.time_ns()), random.Random(1), hostname="m1")
    security = SecurityConfig(credentials)
    open_channel = security.channel if way == "direct" else unverified_channel
    async with asyncio.TaskGroup() as connections:
        server = StoppingServer(connections)
        async with (
            await asyncio.start_server(server.accept, "127.0.0.1", 0, ssl=security.server_context()) as listener,
            open_channel(f"127.0.0.1:{listener.sockets[0].getsockname()[1]}") as channel,
        ):
            code = await channel.unary_unary("/test/Call")(b"", timeout=PATIENCE_SECONDS).code()
    assert (code, server.calls) == (grpc.StatusCode.UNAVAILABLE, 1)


async def test_a_command_calls_a_stopping_cluster_once(short_path: Path) -> None:
    client = RpcClient(short_path / "control.sock", PATIENCE_SECONDS)
    async with asyncio.TaskGroup() as connections:
        server = StoppingServer(connections)
        async with await asyncio.start_unix_server(server.accept, client.path):
            client.open()
            with pytest.raises(api.StateError, match="lost the connection"):
                await client.unary(health.SERVICE, "Check", HealthCheckRequest(), changes=False)
            await client.close()
    assert server.calls == 1
