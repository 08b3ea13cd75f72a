"""Reads and checks X.509 certificates, requests and keys. Does not create any.

Imported separately, like `wire.py`, since it needs the library `cryptography`. Certificates, requests and keys are PEM.
"""

from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from typing import NamedTuple

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_pem_private_key
from cryptography.x509.oid import SignatureAlgorithmOID

from swarmlab.api.errors import InvalidSpec
from swarmlab.api.value import HOUR, SECOND, Duration, Instant

#: Minimum remaining validity of a new cluster root. SwarmKit `controlapi.minRootExpiration`.
MIN_ROOT_LIFE = Duration(365 * 24 * HOUR)
#: Accepted signature algorithms. SwarmKit `ca.SignatureAlgorithms`.
SIGNATURES = frozenset(
    {
        SignatureAlgorithmOID.ECDSA_WITH_SHA256,
        SignatureAlgorithmOID.ECDSA_WITH_SHA384,
        SignatureAlgorithmOID.ECDSA_WITH_SHA512,
        SignatureAlgorithmOID.RSA_WITH_SHA256,
        SignatureAlgorithmOID.RSA_WITH_SHA384,
        SignatureAlgorithmOID.RSA_WITH_SHA512,
    }
)
CURVES = frozenset({"secp256r1", "secp384r1", "secp521r1"})
#: Size of RSA keys in bits. The upper limit bounds the work for requests of anonymous callers.
MIN_RSA_BITS, MAX_RSA_BITS = 2048, 8192
#: Limit of a certificate request or bundle in bytes.
MAX_PEM_BYTES = 64 * 1024

#: {field of a certificate: reads it}
_FIELDS: Mapping[str, Callable[[x509.Certificate], object]] = {
    "subject": lambda certificate: certificate.subject,
    "issuer": lambda certificate: certificate.issuer,
    "validity": lambda certificate: (certificate.not_valid_before_utc, certificate.not_valid_after_utc),
    "public key": lambda certificate: certificate.public_key(),
    "extensions": lambda certificate: certificate.extensions,
}
_NAMES = "names as UTF8String or PrintableString, not of an old type such as T61String"
_WANTED = {"subject": _NAMES, "issuer": _NAMES, "public key": "an ECDSA or RSA key"}


class Subject(NamedTuple):
    """Subject and public key of a certificate, both DER: the issuer in `NodeTLSInfo`."""

    name: bytes
    public_key: bytes


def subject_of(certificate: bytes) -> Subject:
    """Return subject and key of the first certificate in a bundle.

    Raises `InvalidSpec` if the bundle has no readable certificate.
    """
    return subjects_of(certificate)[0]


def subjects_of(bundle: bytes) -> tuple[Subject, ...]:
    """Return subjects and keys of all certificates in a bundle.

    Raises `InvalidSpec` if the bundle is empty or has an unreadable certificate.
    """
    return tuple(
        Subject(certificate.subject.public_bytes(), public_key_of(certificate))
        for certificate in certificates_in(bundle)
    )


def issued_by(certificate: x509.Certificate, issuer: x509.Certificate) -> bool:
    """Return whether `issuer` is a certificate authority that signed `certificate`."""
    try:
        certificate.verify_directly_issued_by(issuer)
        return issuer.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    except ValueError, TypeError, InvalidSignature, x509.ExtensionNotFound:
        return False


def issuer_of(certificate: bytes, roots: bytes) -> Subject:
    """Return the issuer of the first certificate in a bundle: one of the later ones, or one of `roots`.

    Raises `InvalidSpec` if none of them issued it.
    """
    leaf, *between = certificates_in(certificate)
    for issuer in (*between, *certificates_in(roots)):
        if issued_by(leaf, issuer):
            return Subject(issuer.subject.public_bytes(), public_key_of(issuer))
    raise InvalidSpec(f"certificate of {leaf.subject.rfc4514_string()}: it does not lead to the trusted root")


def expiry_of(certificate: bytes) -> Instant:
    """Return the expiry time of the first certificate in a bundle.

    Raises `InvalidSpec` if the bundle has no readable certificate.
    """
    return validity_of(certificate)[1]


def validity_of(certificate: bytes) -> tuple[Instant, Instant]:
    """Return start and end of the validity of the first certificate in a bundle.

    Raises `InvalidSpec` if the bundle has no readable certificate.
    """
    first = certificates_in(certificate)[0]
    return _instant(first.not_valid_before_utc.timestamp()), _instant(first.not_valid_after_utc.timestamp())


def certificates_in(bundle: bytes) -> list[x509.Certificate]:
    """Return the certificates of a bundle, at least one.

    Raises `InvalidSpec` if the bundle is empty or has an unreadable certificate.
    """
    if len(bundle) > MAX_PEM_BYTES:
        raise InvalidSpec(f"certificates: {len(bundle)} bytes, wanted: at most {MAX_PEM_BYTES}")
    try:
        certificates = x509.load_pem_x509_certificates(bundle)
    except ValueError as error:
        raise InvalidSpec(f"certificates: {len(bundle)} bytes that are not PEM certificates") from error
    for certificate in certificates:
        _check_readable(certificate)
    return certificates


def _check_readable(certificate: x509.Certificate) -> None:
    """Read the fields that the library parses only on demand, so that later code does not raise its errors."""
    for field, read in _FIELDS.items():
        try:
            read(certificate)
        except (ValueError, TypeError, UnsupportedAlgorithm, x509.DuplicateExtension) as error:
            raise InvalidSpec(
                f"certificate with serial number {certificate.serial_number:x}: its {field} cannot be read, "
                f"wanted: {_WANTED.get(field, 'a certificate as in RFC 5280')}"
            ) from error


def same_certificates(one: bytes, other: bytes) -> bool:
    """Return whether two bundles have the same certificates in the same order, ignoring other text.

    Raises `InvalidSpec` if a bundle is unreadable.
    """
    return one == other or certificates_in(one) == certificates_in(other)


def check_request(csr: bytes) -> x509.CertificateSigningRequest:
    """Parse a certificate request and check that it is signed with its own key.

    Raises:
        InvalidSpec: The request is unreadable, its signature is invalid, or its key or algorithm is not accepted.
    """
    if not csr:
        raise InvalidSpec("certificate request: none, wanted: a PEM CSR")
    if len(csr) > MAX_PEM_BYTES:
        raise InvalidSpec(f"certificate request: {len(csr)} bytes, wanted: at most {MAX_PEM_BYTES}")
    try:
        request = x509.load_pem_x509_csr(csr)
        _check_key("certificate request", request.public_key())
        _check_signature("certificate request", request.signature_algorithm_oid)
        holds = request.is_signature_valid
    except (ValueError, UnsupportedAlgorithm) as error:
        raise InvalidSpec(f"certificate request: {len(csr)} bytes that are not a PEM CSR") from error
    if not holds:
        raise InvalidSpec("certificate request: it is not signed with the key that it names")
    return request


def check_bundle(bundle: bytes, now: Instant) -> None:
    """Check that every certificate of a bundle is a valid root. Raises `InvalidSpec` if one of them is not."""
    for root in certificates_in(bundle):
        _check_root(root, now)


def check_signing_root(certificate: bytes, key: bytes, now: Instant) -> None:
    """Check that a certificate, and its key if given, can become the root of the cluster.

    Raises:
        InvalidSpec: There is not exactly one certificate, it is not an accepted root, it expires within a year, or the
            key does not belong to it.
    """
    roots = certificates_in(certificate)
    if len(roots) != 1:
        raise InvalidSpec(f"the desired CA certificate: {len(roots)} certificates, wanted: one")
    root = roots[0]
    _check_root(root, now)
    left = _instant(root.not_valid_after_utc.timestamp()) - now
    if left < MIN_ROOT_LIFE:
        raise InvalidSpec(
            f"the desired CA certificate ends on {root.not_valid_after_utc:%Y-%m-%d}, wanted: a year from now or later"
        )
    if key and key_subject(key) != public_key_of(root):
        raise InvalidSpec("the desired CA key is not the key of the desired CA certificate")


def key_subject(key: bytes) -> bytes:
    """Return the public key of a private key as DER.

    Raises:
        InvalidSpec: The key is unreadable, encrypted or of a type that is not accepted.
    """
    try:
        private = load_pem_private_key(key, None)
    except (ValueError, TypeError, UnsupportedAlgorithm) as error:
        raise InvalidSpec("private key: it is not a PEM key without a passphrase") from error
    public = private.public_key()
    _check_key("private key", public)
    return public.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)


def describe_clock(now: Instant) -> str:
    """Return the time with its source, for errors of validity: a wrong clock is a common cause."""
    return f"{datetime.fromtimestamp(now // SECOND, UTC):%Y-%m-%d %H:%M} by the clock of this machine"


def _check_root(root: x509.Certificate, now: Instant) -> None:
    name = root.subject.rfc4514_string()
    try:
        _check_key(f"root certificate {name}", root.public_key())
        _check_signature(f"root certificate {name}", root.signature_algorithm_oid)
        root.verify_directly_issued_by(root)
        constraints = root.extensions.get_extension_for_class(x509.BasicConstraints).value
    except (ValueError, TypeError, InvalidSignature, x509.ExtensionNotFound, UnsupportedAlgorithm) as error:
        raise InvalidSpec(f"root certificate {name}: it is not a certificate authority signed by itself") from error
    if not constraints.ca:
        raise InvalidSpec(f"root certificate {name}: it is not a certificate authority")
    if not root.not_valid_before_utc.timestamp() * SECOND <= now <= root.not_valid_after_utc.timestamp() * SECOND:
        raise InvalidSpec(
            f"root certificate {name}: it holds from {root.not_valid_before_utc:%Y-%m-%d %H:%M} to "
            f"{root.not_valid_after_utc:%Y-%m-%d %H:%M} UTC, not now, {describe_clock(now)}"
        )


def _check_key(what: str, key: object) -> None:
    match key:
        case ec.EllipticCurvePublicKey():
            if key.curve.name not in CURVES:
                raise InvalidSpec(f"{what}: a key on the curve {key.curve.name}, wanted: {', '.join(sorted(CURVES))}")
        case rsa.RSAPublicKey():
            if not MIN_RSA_BITS <= key.key_size <= MAX_RSA_BITS:
                raise InvalidSpec(
                    f"{what}: an RSA key of {key.key_size} bits, wanted: {MIN_RSA_BITS} to {MAX_RSA_BITS}"
                )
        case _:
            raise InvalidSpec(f"{what}: {type(key).__name__}, wanted: an ECDSA or RSA key")


def _check_signature(what: str, algorithm: x509.ObjectIdentifier) -> None:
    if algorithm not in SIGNATURES:
        raise InvalidSpec(f"{what}: signed with {algorithm._name}, wanted: ECDSA or RSA with SHA-256, 384 or 512")


def public_key_of(certificate: x509.Certificate) -> bytes:
    """Return the public key of a certificate as DER."""
    return certificate.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)


def _instant(seconds: float) -> Instant:
    return Instant(int(seconds) * SECOND)
