"""The TLS context that verifies the certificates of users. Those that a cluster issues to its nodes have their own."""

import ssl
from pathlib import Path


def create_tls_context(authority: Path | str | None = None, *, is_server: bool = False) -> ssl.SSLContext:
    """Return an SSL context that verifies the chain, the name and the dates of a certificate as Docker does.

    Since plugin API 1.8.

    Args:
        authority: PEM file of the trusted certificate authorities. Without it, a client trusts those of the system,
            and a server requests no certificate.
        is_server: Whether the context accepts connections.

    Raises:
        OSError: The file cannot be read, or contains no certificate.
    """
    purpose = ssl.Purpose.CLIENT_AUTH if is_server else ssl.Purpose.SERVER_AUTH
    context = ssl.create_default_context(purpose, cafile=authority)
    if authority is not None:
        context.verify_mode = ssl.CERT_REQUIRED
    use_go_verification(context)
    return context


def use_go_verification(context: ssl.SSLContext) -> None:
    """Let a context, also one that a library has built, accept the certificates that programs in Go accept."""
    # Python demands extensions that `openssl req -x509` omits, such as the key usage of an authority.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    # Go trusts each certificate of a bundle, also an intermediate one.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
