"""Certificates for tests of TLS servers and their clients."""

from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID


def issue_certificate(
    path: Path, issuer: Path | None = None, *, address: str = "", hours: tuple[int, int] = (-1, 1)
) -> None:
    """Write a certificate with its key, as plain `openssl` commands make it: without a key usage or key identifiers.

    Args:
        path: The PEM file.
        issuer: The file of its authority; None: it is self-signed.
        address: The IP address of its server or client; empty for an authority.
        hours: Start and end of its validity, from now.
    """
    key = ec.generate_private_key(ec.SECP256R1())
    signer = serialization.load_pem_private_key(issuer.read_bytes(), None) if issuer else key
    assert isinstance(signer, ec.EllipticCurvePrivateKey)
    issuer_name, name = (x509.Name.from_rfc4514_string(f"CN={each.stem}") for each in (issuer or path, path))
    start, end = (datetime.now(UTC) + timedelta(hours=each) for each in hours)
    builder = x509.CertificateBuilder(issuer_name, name, key.public_key(), x509.random_serial_number(), start, end)
    if address:
        names = x509.SubjectAlternativeName([x509.IPAddress(ip_address(address))])
        builder = builder.add_extension(names, critical=False)
    else:
        builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
    form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    path.write_bytes(builder.sign(signer, hashes.SHA256()).public_bytes(form[0]) + key.private_bytes(*form))


def make_certificates(directory: Path, address: str = "127.0.0.1") -> None:
    """Create ca.pem, cert.pem and key.pem as docker stores them. Both ends use the same certificate, for `address`."""
    now = datetime.now(UTC)
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "test")])
    certificate = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(1)
        .not_valid_before(now - timedelta(hours=1))
        .not_valid_after(now + timedelta(hours=1))
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(x509.SubjectAlternativeName([x509.IPAddress(ip_address(address))]), critical=False)
        .sign(key, hashes.SHA256())
    )
    pem = certificate.public_bytes(serialization.Encoding.PEM)
    (directory / "ca.pem").write_bytes(pem)
    (directory / "cert.pem").write_bytes(pem)
    (directory / "key.pem").write_bytes(
        key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    )
