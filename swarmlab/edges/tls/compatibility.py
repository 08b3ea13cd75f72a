"""Works around two cases in which gRPC's own TLS rejects a valid stock manager.

* During a root rotation a manager sends its certificate, signed by the new root, and the new root signed by the old
  one. Both roots have the same name, and a stock manager's cross-signed certificate does not identify the key of its
  issuer. So OpenSSL takes it for a self-signed one and rejects the chain ("self signed certificate in certificate
  chain"); Go accepts it. This module reads the chain itself and adds each root that a trusted root has signed.
* After the first renewal of its certificate, a manager of Docker 20.10 no longer negotiates a protocol (ALPN). gRPC
  then closes the connection ("missing selected ALPN property").
"""

import asyncio
import ssl
from collections.abc import Sequence
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from swarmlab import api
from swarmlab.api.x509_checks import certificates_in, issued_by
from swarmlab.edges.network_address import to_address
from swarmlab.edges.tls.x509 import is_valid_at

#: Timeout of one probe.
PROBE_SECONDS = 5.0
#: Longest chain that is read: a leaf, and the new root once for each old one.
_MAX_CHAIN = 8


class TlsProbe(NamedTuple):
    """What an unverified connection shows of a manager."""

    #: Roots that a trusted root has signed, PEM.
    crossed: bytes
    agrees_on_protocol: bool

    @property
    def is_plain(self) -> bool:
        """Whether gRPC's own TLS accepts the manager."""
        return self.agrees_on_protocol and not self.crossed


async def probe_manager(address: str, roots: bytes, now: api.Instant) -> TlsProbe | None:
    """Connect to the manager at host:port and compare its chain with the trusted `roots`. None: no connection."""
    try:
        async with asyncio.timeout(PROBE_SECONDS):
            chain, protocol = await _read_chain(address)
    except OSError, ValueError, TimeoutError:
        return None
    return TlsProbe(_cross_signed(chain[1:_MAX_CHAIN], roots, now), protocol == "h2")


def unverified_context() -> ssl.SSLContext:
    """Return a client context that verifies nothing."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.set_alpn_protocols(["h2"])
    return context


def _cross_signed(chain: Sequence[bytes], roots: bytes, now: api.Instant) -> bytes:
    """Return those certificates (DER) that are roots and signed by a root of the bundle, as PEM."""
    anchors = certificates_in(roots)
    found = []
    for data in chain:
        try:
            certificate = x509.load_der_x509_certificate(data)
            is_root = certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
        except ValueError, x509.ExtensionNotFound:
            continue
        signed = is_root and certificate not in anchors and any(issued_by(certificate, anchor) for anchor in anchors)
        if signed and is_valid_at(certificate, now):
            found.append(certificate.public_bytes(Encoding.PEM))
    return b"".join(found)


async def _read_chain(address: str) -> tuple[Sequence[bytes], str | None]:
    """Return the server's certificates, DER, and the negotiated protocol."""
    _, writer = await asyncio.open_connection(*to_address(address), ssl=unverified_context(), server_hostname="")
    try:
        connection = writer.get_extra_info("ssl_object")
        return connection.get_unverified_chain(), connection.selected_alpn_protocol()
    finally:
        writer.close()
