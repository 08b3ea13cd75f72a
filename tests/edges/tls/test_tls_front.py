"""The public port: who can connect, with which identity, and the limits for anonymous clients."""

import asyncio
import socket
import ssl
import warnings
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path

import grpc
import pytest
from manager_endpoint import AuthorityFixture, ManagerEndpoint, manager_endpoint
from support.waiting import PATIENCE_SECONDS, until

from swarmlab.api import Forbidden, NodeRole, StateError
from swarmlab.control_plane.ca import ConnectionPeer, Identity
from swarmlab.edges.tls import terminator as front_module
from swarmlab.edges.tls.connection import PlainConnection
from swarmlab.edges.tls.credentials import Credentials
from swarmlab.edges.tls.security_config import SecurityConfig, channel
from swarmlab.edges.tls.signer import authority_ports
from swarmlab.edges.tls.terminator import ConnectionLimits, TlsTerminator


@pytest.fixture
async def port(tmp_path: Path) -> AsyncIterator[ManagerEndpoint]:
    async with manager_endpoint(tmp_path) as opened:
        yield opened


async def who(port: ManagerEndpoint, credentials: Credentials | None, name: str = "swarm-manager") -> str:
    async with channel(port.address, port.authority.founding.root.ca_cert, credentials, name) as opened:
        answer: bytes = await opened.unary_unary("/test/Who")(b"", timeout=PATIENCE_SECONDS)
    return answer.decode()


async def refused(port: ManagerEndpoint, credentials: Credentials | None) -> None:
    with pytest.raises(grpc.aio.AioRpcError) as failure:
        await who(port, credentials)
    assert failure.value.code() == grpc.StatusCode.UNAVAILABLE


def client(port: ManagerEndpoint, credentials: Credentials | None = None) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.load_verify_locations(cadata=port.authority.founding.root.ca_cert.decode())
    return context


@asynccontextmanager
async def raw(
    port: ManagerEndpoint, context: ssl.SSLContext | None = None
) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
    """Open a connection without gRPC, and close it at the end."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port.front.port, ssl=context)
    try:
        yield reader, writer
    finally:
        writer.transport.abort()
        with suppress(OSError):
            await writer.wait_closed()


async def ended(reader: asyncio.StreamReader) -> bytes:
    """Read until the other side closes."""
    async with asyncio.timeout(PATIENCE_SECONDS):
        try:
            return await reader.read()
        except ConnectionError:
            return b""


async def test_a_client_without_certificate_is_anonymous(port: ManagerEndpoint) -> None:
    assert await who(port, None, "swarm-ca") == "nobody"
    assert port.seen == [ConnectionPeer(None, "127.0.0.1")]


@pytest.mark.parametrize("role", list(NodeRole))
async def test_a_client_with_certificate_is_known(port: ManagerEndpoint, role: NodeRole) -> None:
    assert await who(port, port.authority.issued(role)) == f"node-{role.name.lower()}"
    identity = Identity(f"node-{role.name.lower()}", port.authority.founding.cluster_id, role)
    assert port.seen == [ConnectionPeer(identity, "127.0.0.1")]


async def test_a_foreign_certificate_fails_the_handshake(port: ManagerEndpoint) -> None:
    foreign = AuthorityFixture().issued(NodeRole.MANAGER)
    root = port.authority.founding.root.ca_cert
    await refused(port, Credentials(root, foreign.certificate, foreign.key))
    assert port.seen == []


@pytest.mark.parametrize(("starts", "ends"), [(-7200, -3600), (3600, 7200)])
async def test_a_certificate_out_of_its_time_fails_the_handshake(
    port: ManagerEndpoint, starts: float, ends: float
) -> None:
    await refused(port, port.authority.issued(NodeRole.WORKER, starts=starts, ends=ends))
    assert port.seen == []


async def test_the_certificate_of_another_cluster_under_the_same_root_is_recognized(port: ManagerEndpoint) -> None:
    """The connection only reports the cluster."""
    await who(port, port.authority.issued(NodeRole.WORKER, cluster="other"))
    assert [peer.identity.cluster_id for peer in port.seen if peer.identity is not None] == ["other"]


async def test_old_versions_of_tls_are_refused(port: ManagerEndpoint) -> None:
    context = client(port)
    with warnings.catch_warnings(action="ignore"):
        context.minimum_version = ssl.TLSVersion.TLSv1
        context.maximum_version = ssl.TLSVersion.TLSv1_1
    context.set_ciphers("ALL:@SECLEVEL=0")
    with pytest.raises((ssl.SSLError, ConnectionError)):
        async with raw(port, context):
            pass


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
async def test_h2_is_chosen(port: ManagerEndpoint, version: ssl.TLSVersion) -> None:
    context = client(port)
    context.minimum_version = context.maximum_version = version
    context.set_alpn_protocols(["http/1.1", "h2"])
    async with raw(port, context) as (_, writer):
        tls = writer.get_extra_info("ssl_object")
        assert tls.selected_alpn_protocol() == "h2"
        assert tls.cipher()[0].startswith(("ECDHE-", "TLS_"))
        assert tls.session_reused is False


@pytest.mark.parametrize(
    "garbage",
    [b"GET / HTTP/1.1\r\nHost: x\r\n\r\n", b"\x00" * 4096, b"\x16\x03\x01" + b"\xff" * 600],
    ids=["http", "zeros", "record"],
)
async def test_garbage_ends_quickly_and_harms_nobody(port: ManagerEndpoint, garbage: bytes) -> None:
    async with raw(port) as (reader, writer):
        writer.write(garbage)
        assert len(await ended(reader)) < 100
    assert await who(port, None) == "nobody"


async def test_a_client_that_gave_up_in_the_queue_gets_no_handshake(port: ManagerEndpoint) -> None:
    """Clients that try again would otherwise fill the queue faster than a busy manager empties it."""
    hello = ssl.MemoryBIO()
    with pytest.raises(ssl.SSLWantReadError):
        client(port).wrap_bio(ssl.MemoryBIO(), hello, server_hostname="swarm-manager").do_handshake()
    # The event loop does not run before the client has ended its side.
    waiting = socket.create_connection(("127.0.0.1", port.front.port))
    waiting.sendall(hello.read())
    waiting.shutdown(socket.SHUT_WR)
    reader, writer = await asyncio.open_connection(sock=waiting)
    assert await ended(reader) == b""
    writer.close()
    assert await who(port, None)


async def test_a_client_that_says_nothing_is_closed(tmp_path: Path) -> None:
    async with (
        manager_endpoint(tmp_path, ConnectionLimits(handshake_seconds=0.2)) as port,
        raw(port) as (reader, writer),
    ):
        writer.write(b"\x16")
        assert await ended(reader) == b""


async def test_there_is_a_limit_per_address(tmp_path: Path) -> None:
    async with manager_endpoint(tmp_path, ConnectionLimits(per_address=2)) as port:
        async with raw(port), raw(port), raw(port) as (reader, _):
            assert await ended(reader) == b""
        await port.connections(0)
        assert await who(port, None) == "nobody"


async def test_anonymous_clients_cannot_crowd_out_members(tmp_path: Path) -> None:
    async with (
        manager_endpoint(tmp_path, ConnectionLimits(anonymous=1)) as port,
        raw(port, client(port)),
        raw(port, client(port)) as (reader, _),
    ):
        assert await ended(reader) == b""
        assert await who(port, port.authority.issued(NodeRole.WORKER)) == "node-worker"


async def test_one_silent_address_locks_out_nobody_else(tmp_path: Path) -> None:
    limits = ConnectionLimits(handshakes_per_address=2)
    async with manager_endpoint(tmp_path, limits) as port:
        async with raw(port), raw(port), raw(port) as (reader, _):
            assert await ended(reader) == b""
            await port.connections(2)
        await port.connections(0)
        assert await who(port, None) == "nobody"


async def test_idle_anonymous_clients_are_closed_and_members_stay(tmp_path: Path) -> None:
    limits = ConnectionLimits(anonymous_idle_seconds=0.04, sweep_seconds=0.02)
    async with manager_endpoint(tmp_path, limits) as port:
        root = port.authority.founding.root.ca_cert
        async with channel(port.address, root, port.authority.issued(NodeRole.WORKER)) as member:
            await member.unary_unary("/test/Who")(b"", timeout=PATIENCE_SECONDS)
            async with raw(port, client(port)) as (reader, _):
                await ended(reader)
            await port.connections(1)
            await member.unary_unary("/test/Who")(b"", timeout=PATIENCE_SECONDS)
    assert len(port.seen) == 2


async def test_a_client_that_does_not_read_holds_up_the_server_inside(tmp_path: Path) -> None:
    """The data are not buffered: 32 MB are more than all buffers."""
    size = 32 * 1024 * 1024
    written = asyncio.Event()

    async def pour(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        for _ in range(size // 65_536):
            writer.write(bytes(65_536))
            await writer.drain()
        written.set()
        writer.close()

    authority = AuthorityFixture()
    security = SecurityConfig(authority.credentials)
    inside = await asyncio.start_unix_server(pour, tmp_path / "inside.sock")
    async with TlsTerminator("127.0.0.1", 0, tmp_path / "inside.sock", security.server_context) as front:
        port = ManagerEndpoint(authority, front, security)
        async with raw(port, client(port)) as (reader, _):
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0.5):
                    await written.wait()
            assert len(await ended(reader)) == size
    inside.close()
    authority.timers.close()


async def test_a_stop_leaves_nothing_open_though_the_server_inside_is_deaf(tmp_path: Path, monkeypatch) -> None:
    """Unread bytes would keep the plain side open."""
    opened, ended_ones, stopped = [], [], asyncio.Event()

    class Noted(PlainConnection):
        def connection_made(self, transport: asyncio.BaseTransport) -> None:
            opened.append(transport)
            super().connection_made(transport)

        def connection_lost(self, error: Exception | None) -> None:
            ended_ones.append(self._transport)
            super().connection_lost(error)

    async def deaf(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await stopped.wait()
        writer.close()

    monkeypatch.setattr(front_module, "PlainConnection", Noted)
    authority = AuthorityFixture()
    security = SecurityConfig(authority.credentials)
    inside = await asyncio.start_unix_server(deaf, tmp_path / "inside.sock")
    async with AsyncExitStack() as stack:
        front = TlsTerminator("127.0.0.1", 0, tmp_path / "inside.sock", security.server_context)
        async with front:
            port = ManagerEndpoint(authority, front, security)
            _, writer = await stack.enter_async_context(raw(port, client(port)))
            writer.write(bytes(1 << 22))
            await until(lambda: opened and opened[0].get_write_buffer_size(), pause=0.01)
        assert len(opened) == 1
        assert ended_ones == opened
    stopped.set()
    inside.close()
    authority.timers.close()


@pytest.mark.parametrize("turns", range(6))
async def test_a_stop_while_somebody_comes_in(tmp_path: Path, turns: int) -> None:
    """A new connection is closed with the terminator, in whichever state it is."""
    authority = AuthorityFixture()
    security = SecurityConfig(authority.credentials)
    limits = ConnectionLimits(handshake_seconds=10 * PATIENCE_SECONDS)
    front = TlsTerminator("127.0.0.1", 0, tmp_path / "inside.sock", security.server_context, limits)
    async with front:
        coming = socket.create_connection(("127.0.0.1", front.port))
        coming.setblocking(False)
        for _ in range(turns):
            await asyncio.sleep(0)
    loop = asyncio.get_running_loop()
    with coming:
        async with asyncio.timeout(PATIENCE_SECONDS):
            try:
                assert await loop.sock_recv(coming, 1) == b""
            except ConnectionResetError:
                assert len(front) == 0
    authority.timers.close()


async def test_many_nodes_at_once(port: ManagerEndpoint) -> None:
    nodes = [port.authority.issued(NodeRole.WORKER, f"n{number}") for number in range(60)]
    async with asyncio.timeout(PATIENCE_SECONDS):
        names = await asyncio.gather(*(who(port, node) for node in nodes))
    assert names == [f"n{number}" for number in range(60)]


async def test_large_messages_pass_both_ways(port: ManagerEndpoint) -> None:
    data = bytes(range(256)) * 40_000
    async with channel(port.address, port.authority.founding.root.ca_cert) as opened:
        assert await opened.unary_unary("/test/Echo")(data, timeout=PATIENCE_SECONDS) == data


async def test_a_removed_node_is_disconnected(port: ManagerEndpoint) -> None:
    node, other = port.authority.issued(NodeRole.WORKER, "n1"), port.authority.issued(NodeRole.WORKER, "n2")
    root = port.authority.founding.root.ca_cert
    async with channel(port.address, root, node) as first, channel(port.address, root, other) as second:
        for opened in (first, second):
            await opened.unary_unary("/test/Who")(b"", timeout=PATIENCE_SECONDS)
        assert port.front.disconnect("n1") == 1
        await port.connections(1)
        assert port.front.disconnect("n1") == 0
        assert await second.unary_unary("/test/Who")(b"", timeout=PATIENCE_SECONDS) == b"n2"


async def test_an_unknown_connection_is_nobody_at_all(port: ManagerEndpoint) -> None:
    with pytest.raises(Forbidden, match="did not come through the port"):
        port.front.peer("unix:/tmp/elsewhere")
    with pytest.raises(Forbidden):
        port.front.peer("unix:")


async def test_who_goes_straight_to_the_server_inside_is_denied(port: ManagerEndpoint, tmp_path: Path) -> None:
    async with grpc.aio.insecure_channel(f"unix:{tmp_path / 'inside.sock'}") as opened:
        with pytest.raises(grpc.aio.AioRpcError) as failure:
            await opened.unary_unary("/test/Who")(b"", timeout=PATIENCE_SECONDS)
    assert failure.value.code() == grpc.StatusCode.PERMISSION_DENIED


async def test_new_credentials_are_used_by_later_connections(port: ManagerEndpoint) -> None:
    """After a renewal and a root rotation, clients with either root connect."""
    fresh = AuthorityFixture()
    root, old, new = port.authority.founding.root, port.authority.issued(NodeRole.WORKER), fresh.issued(NodeRole.WORKER)
    port.security.update(trusted=fresh.founding.root.ca_cert)
    assert await who(port, Credentials(root.ca_cert, new.certificate, new.key)) == "node-worker"
    assert await who(port, old) == "node-worker"
    port.security.update(fresh.credentials, trusted=b"")
    async with channel(port.address, fresh.founding.root.ca_cert, new) as opened:
        assert await opened.unary_unary("/test/Who")(b"", timeout=PATIENCE_SECONDS) == b"node-worker"
    with pytest.raises(grpc.aio.AioRpcError):
        await who(port, old)


async def test_leaving_closes_every_connection_and_leaves_no_file(tmp_path: Path) -> None:
    async with AsyncExitStack() as clients:
        async with manager_endpoint(tmp_path) as port:
            reader, _ = await clients.enter_async_context(raw(port, client(port)))
            silent, _ = await clients.enter_async_context(raw(port))
            folder = port.front._directory
            assert folder.stat().st_mode & 0o777 == 0o700
        await ended(reader)
        assert await ended(silent) == b""
        assert not folder.exists()


async def test_a_port_that_is_taken_is_named(port: ManagerEndpoint, tmp_path: Path) -> None:
    second = TlsTerminator("127.0.0.1", port.front.port, tmp_path / "x.sock", port.security.server_context)
    with pytest.raises(StateError, match=f"cannot listen on 127.0.0.1:{port.front.port}"):
        await second.__aenter__()


def test_live_chance_is_the_operating_systems() -> None:
    assert type(authority_ports().entropy).__name__ == "SystemRandom"
