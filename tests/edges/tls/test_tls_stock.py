"""Managers that gRPC's own TLS rejects: without ALPN, or with a cross-signed root that looks self-signed."""

import ssl
from collections.abc import AsyncIterator
from pathlib import Path

import grpc
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key
from manager_endpoint import AuthorityFixture, ManagerEndpoint, manager_endpoint, now
from support.waiting import PATIENCE_SECONDS

from swarmlab.api import Instant, NodeRole, SigningRoot, seconds
from swarmlab.control_plane.ca import Identity
from swarmlab.edges.tls.ca_client import renew_certificate, request_certificate
from swarmlab.edges.tls.compatibility import TlsProbe, probe_manager
from swarmlab.edges.tls.credentials import Credentials
from swarmlab.edges.tls.security_config import SecurityConfig, server_context
from swarmlab.edges.tls.x509 import issue, make_request

WORKER, MANAGER = NodeRole.WORKER, NodeRole.MANAGER


@pytest.fixture
async def port(tmp_path: Path) -> AsyncIterator[ManagerEndpoint]:
    async with manager_endpoint(tmp_path) as opened:
        yield opened


def crossed_as_go_does(new: SigningRoot, old: SigningRoot) -> bytes:
    """Cross-sign the new root like Go, which omits the issuer's key id if issuer and subject have the same name."""
    subject = x509.load_pem_x509_certificate(new.ca_cert)
    issuer = x509.load_pem_x509_certificate(old.ca_cert)
    key = load_pem_private_key(old.ca_key, None)
    builder = (
        x509.CertificateBuilder()
        .subject_name(subject.subject)
        .issuer_name(issuer.subject)
        .public_key(subject.public_key())
        .serial_number(7)
        .not_valid_before(subject.not_valid_before_utc)
        .not_valid_after(subject.not_valid_after_utc)
    )
    for extension in subject.extensions:
        builder = builder.add_extension(extension.value, extension.critical)
    return builder.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM)


def without_protocol(credentials: Credentials, root: bytes) -> ssl.SSLContext:
    """Return a server context without ALPN, as Docker 20.10 has it after a renewal."""
    made = server_context(Credentials(root, credentials.certificate, credentials.key))
    made.set_alpn_protocols([])
    return made


def changing_root(port: ManagerEndpoint) -> tuple[Credentials, bytes]:
    """Return a manager's credentials under a new root, and that root signed by the present one."""
    old = port.authority.founding.root
    new = AuthorityFixture().founding.root
    crossed = crossed_as_go_does(new, old)
    csr, key = make_request()
    identity = Identity("m1", port.authority.founding.cluster_id, MANAGER)
    start, end = Instant(now() - seconds(3600)), Instant(now() + seconds(3600))
    leaf = issue(csr, identity, new, not_before=start, not_after=end, intermediates=crossed)
    return Credentials(new.ca_cert, leaf, key), crossed


async def who(security: SecurityConfig, address: str) -> str:
    """Return the name under which the manager knows the caller."""
    async with security.channel(address) as channel:
        answer: bytes = await channel.unary_unary("/test/Who")(b"", timeout=PATIENCE_SECONDS)
        return answer.decode()


async def test_a_manager_of_our_own_is_plain(port: ManagerEndpoint) -> None:
    assert await probe_manager(port.address, port.authority.credentials.root, now()) == TlsProbe(b"", True)


async def test_a_plain_manager_is_reached_as_before(port: ManagerEndpoint) -> None:
    security = SecurityConfig(port.authority.issued(WORKER, "w1"))
    assert not await security.probe(port.address, now())
    assert await who(security, port.address) == "w1"


async def test_nobody_is_seen_where_nobody_listens() -> None:
    assert await probe_manager("127.0.0.1:1", AuthorityFixture().credentials.root, now()) is None


async def test_a_new_root_is_believed_for_the_signature_of_a_trusted_one(port: ManagerEndpoint) -> None:
    """Not with another trusted root, nor outside its validity."""
    credentials, crossed = changing_root(port)
    port.context = lambda: server_context(credentials)
    root = port.authority.founding.root.ca_cert
    assert await probe_manager(port.address, root, now()) == TlsProbe(crossed, True)
    assert await probe_manager(port.address, AuthorityFixture().credentials.root, now()) == TlsProbe(b"", True)
    assert await probe_manager(port.address, root, Instant(now() - seconds(10 * 86_400))) == TlsProbe(b"", True)


async def test_a_worker_reaches_a_manager_that_agrees_on_no_protocol(port: ManagerEndpoint) -> None:
    """Through a tunnel, after the first connection failed."""
    own = port.authority.credentials
    port.context = lambda: without_protocol(own, own.root)
    security = SecurityConfig(port.authority.issued(WORKER, "w1"))
    try:
        with pytest.raises(grpc.aio.AioRpcError, match="ALPN"):
            await who(security, port.address)
        assert await security.probe(port.address, now())
        assert await who(security, port.address) == "w1"
    finally:
        await security.close()


async def test_a_worker_reaches_a_manager_in_the_middle_of_a_new_root(port: ManagerEndpoint) -> None:
    credentials, _ = changing_root(port)
    port.context = lambda: without_protocol(credentials, port.authority.founding.root.ca_cert)
    security = SecurityConfig(port.authority.issued(WORKER, "w1"))
    try:
        assert await security.probe(port.address, now())
        assert await who(security, port.address) == "w1"
    finally:
        await security.close()


async def test_a_tunnel_leads_to_no_manager_of_another_cluster(port: ManagerEndpoint) -> None:
    """A probe alone makes no manager trusted."""
    foreign = AuthorityFixture()
    port.context = lambda: without_protocol(foreign.credentials, foreign.credentials.root)
    security = SecurityConfig(port.authority.issued(WORKER, "w1"))
    try:
        await security.probe(port.address, now())
        with pytest.raises(grpc.aio.AioRpcError):
            await who(security, port.address)
    finally:
        await security.close()


async def test_join_and_renewal_find_the_same_way(port: ManagerEndpoint) -> None:
    own = port.authority.credentials
    port.context = lambda: without_protocol(own, own.root)
    cluster = port.authority.view.cluster()
    assert cluster is not None
    first = await request_certificate([port.address], cluster.root_ca.join_tokens.worker, now=now)
    second = await renew_certificate([port.address], first, now=now)
    assert second.identity() == first.identity()
    assert second.certificate != first.certificate
