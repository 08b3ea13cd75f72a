"""Public port of a real manager: rejects callers without a certificate, of other clusters, and removed nodes."""

import asyncio
import contextlib
import ssl
import warnings
from collections.abc import Iterator

import grpc
import pytest
from msgspec.structs import replace

from fleet.fleet_harness import FleetHarness
from fleet.port_harness import QUIET_SECONDS, SOON, PortHarness, ended, modes, now, verdict
from swarmlab.api import (
    InvalidSpec,
    IssueNodeCertificateRequest,
    IssueNodeCertificateResponse,
    JoinToken,
    NodeRole,
)
from swarmlab.api.wire import codec, decode, to_bytes
from swarmlab.control_plane.ca import ConnectionPeer
from swarmlab.edges.grpc.authorisation import RAFT, RULES, forwarding_metadata
from swarmlab.edges.tls.ca_client import request_certificate
from swarmlab.edges.tls.x509 import make_request

REFUSED = grpc.StatusCode.PERMISSION_DENIED
ISSUE = "/docker.swarmkit.v1.NodeCA/IssueNodeCertificate"
LIST = "/docker.swarmkit.v1.Control/ListNodes"
BEAT = "/docker.swarmkit.v1.Dispatcher/Heartbeat"
RAFT_METHODS = (f"/{RAFT}.Raft/Carry", f"/{RAFT}.Raft/Install")
#: Two methods that only SwarmKit's managers have.
NOT_SERVED = {"/docker.swarmkit.v1.Raft/ProcessRaftMessage", "/docker.swarmkit.v1.Raft/StreamRaftMessage"}
#: Streams that continue without a reader, or that change the state of the process.
ROLES = {"worker": NodeRole.WORKER, "manager": NodeRole.MANAGER}

pytestmark = pytest.mark.xdist_group("port")


@pytest.fixture(scope="module")
def port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PortHarness]:
    """One manager and one worker on the loopback."""
    logs = tmp_path_factory.mktemp("logs")
    with FleetHarness(("m1",), ("w1",), apart=False, logs=logs) as fleet:

        async def begin() -> PortHarness:
            await fleet.found()
            return await PortHarness.opened(fleet)

        yield asyncio.run(begin())


def may_call(method: str, caller: str) -> bool:
    """Return the permission, by the table of the protocol."""
    roles = frozenset({NodeRole.MANAGER}) if method in RAFT_METHODS else RULES[method].roles
    return roles is None or (caller in ROLES and ROLES[caller] in roles)


@pytest.mark.parametrize(
    "caller",
    [
        "no certificate",
        "worker",
        "manager",
        "worker of another cluster",
        "manager of another cluster",
        "blocked worker",
        "blocked manager",
    ],
)
async def test_every_method_for_every_caller(port: PortHarness, caller: str) -> None:
    """A caller without permission gets an error that names it and the method. Others get past the interceptor."""
    methods = sorted({*RULES, *RAFT_METHODS} - NOT_SERVED)
    async with port.channel(caller) as opened:
        calls = (verdict(opened, each, patience=QUIET_SECONDS if may_call(each, caller) else SOON) for each in methods)
        found = dict(zip(methods, await asyncio.gather(*calls), strict=True))
        unserved = [await verdict(opened, each) for each in sorted(NOT_SERVED)]
    denied = {each for each, (code, words) in found.items() if code is REFUSED and words.startswith(f"{each}: ")}
    assert denied == {each for each in methods if not may_call(each, caller)}
    assert all(code is not grpc.StatusCode.UNAVAILABLE for code, _ in found.values()), found
    assert {code for code, _ in unserved} == {grpc.StatusCode.UNIMPLEMENTED}
    assert await port.serves_anonymous()


@pytest.mark.parametrize("caller", ["foreign root", "expired manager"])
async def test_certificates_that_do_not_hold_end_the_handshake(port: PortHarness, caller: str) -> None:
    """Not even open methods are available to them."""
    async with port.channel(caller) as opened:
        for method in (LIST, ISSUE, "/docker.swarmkit.v1.CA/GetRootCACertificate"):
            assert (await verdict(opened, method))[0] is grpc.StatusCode.UNAVAILABLE
    assert await port.serves_anonymous()


@pytest.mark.parametrize("liar", ["no certificate", "worker", "manager of another cluster", "blocked manager"])
async def test_forged_forwarding_is_rejected(port: PortHarness, liar: str) -> None:
    """Only managers may forward calls of others. For an open method, the sender counts as anonymous."""
    manager = port.callers["manager"]
    assert manager is not None
    forged = forwarding_metadata(ConnectionPeer(manager.identity(), "127.0.0.1"), "127.0.0.1:2377")
    csr, _ = make_request()
    async with port.channel(liar) as opened:
        for method in (LIST, BEAT, f"/{RAFT}.Raft/Carry"):
            code, words = await verdict(opened, method, metadata=forged)
            assert (code, words.startswith(f"{method}: ")) == (REFUSED, True)
        renewal = to_bytes(IssueNodeCertificateRequest(csr=csr))
        code, words = await verdict(opened, ISSUE, renewal, forged)
        assert (code, "token" in words) == (grpc.StatusCode.INVALID_ARGUMENT, True)


async def test_a_forwarded_call_has_the_permissions_of_its_caller(port: PortHarness) -> None:
    """A call that it forwards for a worker has the permissions of the worker."""
    worker = port.callers["worker"]
    assert worker is not None
    passed_on = forwarding_metadata(ConnectionPeer(worker.identity(), "127.0.0.1"), "127.0.0.1:2377")
    async with port.channel("manager") as opened:
        assert (await verdict(opened, LIST))[0] is grpc.StatusCode.OK
        assert (await verdict(opened, LIST, metadata=passed_on))[0] is REFUSED


async def test_tokens(port: PortHarness) -> None:
    """Wrong tokens, those of another cluster, and rotated ones are rejected. A valid one permits only its role."""
    for role, wanted in ROLES.items():
        right = JoinToken.parse(port.token(role))
        with pytest.raises(InvalidSpec, match="the join token is not valid"):
            await request_certificate([port.address], replace(right, secret="0" * 25).text, now=now)
        with pytest.raises(InvalidSpec, match="the token belongs to another cluster"):
            await request_certificate([port.address], replace(right, digest="1" * 50).text, now=now)
        csr, _ = make_request()
        other = NodeRole.MANAGER if wanted is NodeRole.WORKER else NodeRole.WORKER
        request = IssueNodeCertificateRequest(csr=csr, token=right.text, role=other)
        async with port.channel() as opened:
            answer = await opened.unary_unary(ISSUE)(to_bytes(request), timeout=SOON)
        response = decode(IssueNodeCertificateResponse, codec(IssueNodeCertificateResponse).message.FromString(answer))
        async with port.fleet.client() as client:
            assert (await client.get_node(response.node_id)).certificate.role is wanted
        fresh = port.manager.cli("swarm", "join-token", "--rotate", "-q", role)
        assert fresh != right.text
        with pytest.raises(InvalidSpec, match="the join token is not valid"):
            await request_certificate([port.address], right.text, now=now)
        assert (await request_certificate([port.address], fresh, now=now)).identity().role is wanted


async def test_old_versions_of_tls_are_refused(port: PortHarness) -> None:
    context = port.context()
    with warnings.catch_warnings(action="ignore"):
        context.minimum_version = ssl.TLSVersion.TLSv1
        context.maximum_version = ssl.TLSVersion.TLSv1_1
    context.set_ciphers("ALL:@SECLEVEL=0")
    with pytest.raises((ssl.SSLError, ConnectionError)):
        async with port.raw(context):
            pass
    assert await port.serves_anonymous()


GARBAGE = {
    "http": b"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
    "zeros": bytes(1 << 16),
    "a record of nothing": b"\x16\x03\x01" + b"\xff" * 600,
    "ssh": b"SSH-2.0-OpenSSH_9.6\r\n" * 50,
}
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
SETTINGS = b"\x00\x00\x00\x04\x00\x00\x00\x00\x00"


def headers(path: str, stream: int = 1) -> bytes:
    """Return the HTTP/2 frame that opens a call, with its header fields as literals."""
    fields = ((":method", "POST"), (":scheme", "https"), (":path", path), (":authority", "swarm-ca"))
    more = (("content-type", "application/grpc"), ("te", "trailers"))
    block = b"".join(
        b"\x00" + bytes([len(name)]) + name.encode() + bytes([len(value)]) + value.encode()
        for name, value in (*fields, *more)
    )
    return len(block).to_bytes(3) + b"\x01\x04" + stream.to_bytes(4) + block


def data(payload: bytes, declared: int | None = None, stream: int = 1, *, end: bool = True) -> bytes:
    """Return a DATA frame that declares `declared` bytes."""
    size = len(payload) if declared is None else declared
    return size.to_bytes(3) + b"\x00" + bytes([end]) + stream.to_bytes(4) + payload


@pytest.mark.parametrize("garbage", GARBAGE.values(), ids=GARBAGE)
async def test_garbage_in_place_of_tls(port: PortHarness, garbage: bytes) -> None:
    """The connection ends; other callers are not affected."""
    async with port.raw() as (reader, writer):
        writer.write(garbage)
        assert len(await ended(reader)) < 100
    assert await port.serves_anonymous()


TRUNCATED = {
    "half a preface": PREFACE[:10],
    "no call": PREFACE + SETTINGS,
    "a call without data": PREFACE + SETTINGS + headers(ISSUE),
    "half a frame": PREFACE + SETTINGS + headers(ISSUE) + data(b"\x00\x00\x00\x00\x64" + b"x" * 10, 105, end=False),
    "half a message": PREFACE + SETTINGS + headers(ISSUE) + data(b"\x00\x00\x00\x00\x64" + b"x" * 10),
    "a message of 4 GiB": PREFACE + SETTINGS + headers(ISSUE) + data(b"\x00\xff\xff\xff\xff" + b"x" * 10, end=False),
    "a compressed message": PREFACE + SETTINGS + headers(ISSUE) + data(b"\x01\x00\x00\x00\x01x"),
    "frames of nothing": PREFACE + b"\xff" * 4096,
    "a header of nothing": PREFACE + SETTINGS + b"\x00\x00\x04\x01\x04\x00\x00\x00\x01\xff\xff\xff\xff",
}


async def test_truncated_streams_and_frames_of_nothing(port: PortHarness) -> None:
    """20 truncated calls of each kind leave no connection behind, and other callers are not affected."""
    assert await port.serves_anonymous()
    before = port.descriptors()
    for name, sent in TRUNCATED.items():
        async with contextlib.AsyncExitStack() as stack:
            for _ in range(20):
                reader, writer = await stack.enter_async_context(port.raw(port.context()))
                writer.write(sent)
                await writer.drain()
            # The server's settings: it has started to read.
            assert len(await reader.read(9)) == 9, name
        assert await port.serves_anonymous(), name
    # Two for concurrent checks.
    await port.until_descriptors(before + 2)


@pytest.mark.long
async def test_slow_clients_are_ended_and_hold_up_nobody(port: PortHarness) -> None:
    """Connections without a complete handshake are closed after the timeout. Others are served meanwhile."""
    before = port.descriptors()
    async with contextlib.AsyncExitStack() as stack:
        slow = [await stack.enter_async_context(port.raw()) for _ in range(40)]
        for number, (_, writer) in enumerate(slow):
            writer.write(b"\x16\x03\x01\x02\x00"[: number % 6])
        assert await port.serves_anonymous()
        assert set(await asyncio.gather(*(ended(reader) for reader, _ in slow))) == {b""}
    await port.until_descriptors(before + 2)


async def test_oversize_messages_and_metadata(port: PortHarness) -> None:
    """They are rejected with a reason. The connection and the manager continue."""
    async with port.channel() as opened:
        code, words = await verdict(opened, ISSUE, bytes(5 << 20))
        assert (code, "larger than max" in words) == (grpc.StatusCode.RESOURCE_EXHAUSTED, True)
        code, _ = await verdict(opened, ISSUE, metadata=[(f"x-{number}", "y" * 8000) for number in range(8)])
        assert code is grpc.StatusCode.RESOURCE_EXHAUSTED
        assert (await verdict(opened, ISSUE, b"\xff" * 100))[0] is grpc.StatusCode.INVALID_ARGUMENT
        assert (await verdict(opened, "/docker.swarmkit.v1.CA/GetRootCACertificate"))[0] is grpc.StatusCode.OK
    assert await port.serves_anonymous()


async def test_anonymous_callers_have_a_limit_of_calls(port: PortHarness) -> None:
    """A connection without a certificate may have few concurrent calls; members have no limit."""
    csr, _ = make_request()
    request = to_bytes(IssueNodeCertificateRequest(csr=csr, token=port.token("worker")))
    async with port.channel() as opened:
        found = await asyncio.gather(*(verdict(opened, ISSUE, request) for _ in range(64)))
    assert {code for code, _ in found} <= {grpc.StatusCode.OK, grpc.StatusCode.RESOURCE_EXHAUSTED}
    assert grpc.StatusCode.OK in {code for code, _ in found}
    assert await port.serves_anonymous()


def test_what_is_on_the_disk_is_private(port: PortHarness) -> None:
    """Only the owner can read keys and databases, or open directories and sockets."""
    for member in (port.manager, port.fleet["w1"]):
        found = {"": oct(member.state_dir.stat().st_mode & 0o7777), **modes(member.state_dir)}
        folders = {name for name, _ in found.items() if (member.state_dir / name).is_dir()}
        # Tasks of other users pass through these directories, but the state directory itself is private.
        passed = {name for name in folders if name.startswith("worker/process")}
        assert {found[name] for name in folders - passed} == {"0o700"}, found
        assert {found[name] for name in passed} <= {"0o700", "0o711"}, found
        public = {"certificates/swarm-root-ca.crt", "certificates/swarm-node.crt"}
        assert {found[name] for name in public} == {"0o644"}
        assert {mode for name, mode in found.items() if name not in folders | public} == {"0o600"}, found
