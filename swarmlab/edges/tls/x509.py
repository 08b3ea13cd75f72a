"""Creates and checks keys, certificate requests and certificates.

Texts are PEM; private keys are PKCS#8 without a passphrase. The certificates have the fields that SwarmKit's programs
check. Serial numbers and keys come from the operating system's random numbers.
"""

from datetime import UTC, datetime

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from swarmlab import api
from swarmlab.api.x509_checks import (
    certificates_in,
    check_request,
    describe_clock,
    issued_by,
    key_subject,
    public_key_of,
)
from swarmlab.control_plane.ca import Identity

ROOT_NAME = "swarm-ca"
#: Validity of a root: 20 years. SwarmKit `ca.RootCAExpiration`.
ROOT_LIFE = api.Duration(630_720_000 * api.SECOND)
#: Roots are valid from this long before their creation, since clocks differ.
ROOT_BACKDATE = api.Duration(5 * api.MINUTE)
#: {role: OU of its certificates}
UNITS = {api.NodeRole.WORKER: "swarm-worker", api.NodeRole.MANAGER: "swarm-manager"}
ROLES = {unit: role for role, unit in UNITS.items()}

_USAGES = (
    *("digital_signature", "content_commitment", "key_encipherment", "data_encipherment", "key_agreement"),
    *("key_cert_sign", "crl_sign", "encipher_only", "decipher_only"),
)


def make_root(now: api.Instant) -> api.SigningRoot:
    """Return a new root for a cluster, valid for 20 years."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, ROOT_NAME)])
    certificate = (
        _builder(name, name, key.public_key(), _to_datetime(now - ROOT_BACKDATE), _to_datetime(now + ROOT_LIFE))
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .sign(key, hashes.SHA256())
    )
    return api.SigningRoot(_pem(certificate), _private_pem(key))


def normalize_root(root: api.SigningRoot) -> api.SigningRoot:
    """Return the root without other text around its PEM blocks, and with its key as PKCS#8.

    Raises:
        InvalidSpec: It cannot be read, or the key does not belong to the certificate.
    """
    certificate, key = _signer(root)
    return api.SigningRoot(_pem(certificate), _private_pem(key))


def make_request() -> tuple[bytes, bytes]:
    """Return a certificate request and its private key. The subject is empty: the authority ignores it."""
    key = ec.generate_private_key(ec.SECP256R1())
    request = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([])).sign(key, hashes.SHA256())
    return request.public_bytes(Encoding.PEM), _private_pem(key)


def issue(
    csr: bytes,
    identity: Identity,
    signer: api.SigningRoot,
    *,
    not_before: api.Instant,
    not_after: api.Instant,
    intermediates: bytes = b"",
) -> bytes:
    """Return a node's certificate for the key of `csr`, followed by `intermediates`.

    Raises:
        InvalidSpec: The request is not acceptable, or the signer's key does not belong to its certificate.
    """
    request = check_request(csr)
    root, key = _signer(signer)
    unit = UNITS[identity.role]
    name = x509.Name(
        [
            x509.NameAttribute(NameOID.ORGANIZATION_NAME, identity.cluster_id),
            x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, unit),
            x509.NameAttribute(NameOID.COMMON_NAME, identity.node_id),
        ]
    )
    names = [unit, identity.node_id, *([ROOT_NAME] if identity.role == api.NodeRole.MANAGER else [])]
    certificate = (
        _builder(
            name, root.subject, request.public_key(), _to_datetime(not_before), _to_datetime(not_after), is_ca=False
        )
        .add_extension(
            x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]), critical=False
        )
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(request.public_key()), critical=False)
        .add_extension(_authority_key(root), critical=False)
        .add_extension(x509.SubjectAlternativeName([x509.DNSName(name) for name in names]), critical=False)
        .sign(key, hashes.SHA256())
    )
    return _pem(certificate) + intermediates


def cross_sign(root: bytes, by: api.SigningRoot) -> bytes:
    """Return a certificate for the subject and key of `root`, signed by `by`. It is valid while both are.

    Raises:
        InvalidSpec: One of them cannot be read.
    """
    new = certificates_in(root)[0]
    old, key = _signer(by)
    certificate = (
        _builder(
            new.subject,
            old.subject,
            new.public_key(),
            max(new.not_valid_before_utc, old.not_valid_before_utc),
            min(new.not_valid_after_utc, old.not_valid_after_utc),
        )
        .add_extension(_key_identifier(new), critical=False)
        .add_extension(_authority_key(old), critical=False)
        .sign(key, hashes.SHA256())
    )
    return _pem(certificate)


def identity_of(certificate: x509.Certificate) -> Identity:
    """Return the identity of the certificate's node.

    Raises:
        InvalidSpec: The subject does not have exactly one CN, O and OU, or the OU is not a role.
    """
    values_by_label = []
    for label, oid in (
        ("CN", NameOID.COMMON_NAME),
        ("O", NameOID.ORGANIZATION_NAME),
        ("OU", NameOID.ORGANIZATIONAL_UNIT_NAME),
    ):
        values = certificate.subject.get_attributes_for_oid(oid)
        if len(values) != 1 or not values[0].value:
            raise api.InvalidSpec(
                f"certificate of {certificate.subject.rfc4514_string()!r}: {len(values)} times {label}, wanted: once"
            )
        values_by_label.append(str(values[0].value))
    node_id, cluster_id, unit = values_by_label
    if unit not in ROLES:
        raise api.InvalidSpec(f"certificate of node {node_id}: its OU is {unit!r}, wanted: {' or '.join(ROLES)}")
    return Identity(api.NodeId(node_id), api.ClusterId(cluster_id), ROLES[unit])


def check_chain(
    certificate: bytes, roots: bytes, key: bytes, now: api.Instant, *, allow_expired: bool = False
) -> Identity:
    """Check that a node's certificate leads to one of `roots` and belongs to `key`. Return its identity.

    Raises:
        InvalidSpec: It does not, or it is not valid now, or it is not the certificate of a node.
    """
    leaf, *intermediates = certificates_in(certificate)
    if not allow_expired and not is_valid_at(leaf, now):
        raise api.InvalidSpec(
            f"certificate of {leaf.subject.rfc4514_string()}: it is valid "
            f"from {leaf.not_valid_before_utc:%Y-%m-%d %H:%M} to {leaf.not_valid_after_utc:%Y-%m-%d %H:%M} UTC, "
            f"not now, {describe_clock(now)}"
        )
    if key_subject(key) != public_key_of(leaf):
        raise api.InvalidSpec(
            f"certificate of {leaf.subject.rfc4514_string()}: the private key belongs to another certificate"
        )
    anchors = certificates_in(roots)
    issued, seen = leaf, 0
    while not any(issued_by(issued, anchor) for anchor in anchors):
        above = next((other for other in intermediates if issued_by(issued, other)), None)
        seen += 1
        if above is None or seen > len(intermediates):
            raise api.InvalidSpec(
                f"certificate of {leaf.subject.rfc4514_string()}: it does not lead to the trusted root"
            )
        issued = above
    return identity_of(leaf)


def is_valid_at(certificate: x509.Certificate, now: api.Instant) -> bool:
    """Return whether the certificate is valid at `now`."""
    return certificate.not_valid_before_utc <= _to_datetime(now) <= certificate.not_valid_after_utc


def _builder(
    subject: x509.Name,
    issuer: x509.Name,
    key: CertificatePublicKeyTypes,
    not_before: datetime,
    not_after: datetime,
    *,
    is_ca: bool = True,
) -> x509.CertificateBuilder:
    usages = ("key_cert_sign", "crl_sign") if is_ca else ("digital_signature", "key_encipherment")
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(not_before)
        .not_valid_after(not_after)
        .add_extension(x509.KeyUsage(**{usage: usage in usages for usage in _USAGES}), critical=True)
        .add_extension(x509.BasicConstraints(ca=is_ca, path_length=None), critical=True)
    )


def _signer(root: api.SigningRoot) -> tuple[x509.Certificate, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey]:
    certificate = certificates_in(root.ca_cert)[0]
    if key_subject(root.ca_key) != public_key_of(certificate):
        raise api.InvalidSpec(f"signing key: it is not the key of {certificate.subject.rfc4514_string()}")
    key = load_pem_private_key(root.ca_key, None)
    assert isinstance(key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey), "key_subject takes no other kind"
    return certificate, key


def _key_identifier(certificate: x509.Certificate) -> x509.SubjectKeyIdentifier:
    try:
        return certificate.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
    except x509.ExtensionNotFound:
        return x509.SubjectKeyIdentifier.from_public_key(certificate.public_key())


def _authority_key(issuer: x509.Certificate) -> x509.AuthorityKeyIdentifier:
    return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(_key_identifier(issuer))


def _pem(certificate: x509.Certificate) -> bytes:
    return certificate.public_bytes(Encoding.PEM)


def _private_pem(key: ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey) -> bytes:
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def _to_datetime(instant: int) -> datetime:
    return datetime.fromtimestamp(instant // api.SECOND, UTC)
