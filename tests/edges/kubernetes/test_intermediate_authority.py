"""The clients of Kubernetes and of Docker Engines trust an intermediate authority without its root, as Go does."""

import asyncio
import ssl
from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from docker.tls import TLSConfig

from swarmlab.edges.docker.address import _tls_context
from swarmlab.edges.kubernetes.kubeconfig import find_access

#: {name: its issuer}
ISSUERS = {"root": "root", "team": "root", "other-team": "root", "server": "team"}


def write_chain(folder):
    keys, now = {name: ec.generate_private_key(ec.SECP256R1()) for name in ISSUERS}, datetime.now(UTC)
    for name, issuer in ISSUERS.items():
        names = (x509.Name.from_rfc4514_string(f"CN={each}") for each in (issuer, name))
        certificate = (
            x509.CertificateBuilder(*names, keys[name].public_key(), x509.random_serial_number())
            .not_valid_before(now - timedelta(hours=1))
            .not_valid_after(now + timedelta(hours=1))
            .add_extension(x509.BasicConstraints(ca=name != "server", path_length=None), critical=True)
            .add_extension(x509.SubjectAlternativeName([x509.DNSName(name)]), critical=False)
            .sign(keys[issuer], hashes.SHA256())
        )
        (folder / f"{name}.pem").write_bytes(certificate.public_bytes(serialization.Encoding.PEM))
    form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    (folder / "server.key").write_bytes(keys["server"].private_bytes(*form))


def kubernetes_context(authority):
    config = authority.with_name("config")
    config.write_text(
        "current-context: a\ncontexts: [{name: a, context: {cluster: a}}]\n"
        f"clusters: [{{name: a, cluster: {{server: 'https://server', certificate-authority: {authority.name}}}}}]"
    )
    return find_access("", config).endpoint.tls


def docker_context(authority):
    return _tls_context(TLSConfig(ca_cert=str(authority), verify=True))


@pytest.mark.parametrize("to_context", [kubernetes_context, docker_context])
async def test_only_the_issuer_of_the_server_is_trusted(to_context, tmp_path):
    write_chain(tmp_path)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "server.pem", tmp_path / "server.key")
    async with await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0, ssl=tls) as server:

        async def connect(authority):
            context = to_context(tmp_path / authority)
            address = server.sockets[0].getsockname()
            reader, writer = await asyncio.open_connection(*address, ssl=context, server_hostname="server")
            await reader.read()
            writer.close()
            await writer.wait_closed()

        await connect("team.pem")
        with pytest.raises(ssl.SSLCertVerificationError):
            await connect("other-team.pem")
