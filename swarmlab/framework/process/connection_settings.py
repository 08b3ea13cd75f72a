"""Settings of TCP and TLS that depend on the system, for the node process and the relay alike."""

import errno
import os
import socket
import ssl
import tempfile

from swarmlab.framework.process.system_calls import memfd_create


def enable_keepalive(
    connection: socket.socket, idle_seconds: int = 60, pause_seconds: int = 15, probes: int = 4
) -> None:
    """End a TCP connection once its peer's machine is gone. Accepted connections inherit that from their listener."""
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    # Linux has the first name, and macOS the second.
    options = {"KEEPIDLE": idle_seconds, "KEEPALIVE": idle_seconds, "KEEPINTVL": pause_seconds, "KEEPCNT": probes}
    for name, value in options.items():
        if (option := getattr(socket, f"TCP_{name}", None)) is not None:
            connection.setsockopt(socket.IPPROTO_TCP, option, value)


def load_certificate(context: ssl.SSLContext, certificate: bytes, key: bytes) -> None:
    """Load a certificate and its key, both PEM. Raises `SSLError`.

    The library reads only files. The key touches a disk only on a system that has no files in memory.
    """
    try:
        descriptor = memfd_create("credentials")
    except OSError as error:
        if error.errno != errno.ENOSYS:
            raise
        descriptor = None
    with tempfile.NamedTemporaryFile() if descriptor is None else os.fdopen(descriptor, "wb") as file:
        file.write(key + certificate)
        file.flush()
        context.load_cert_chain(file.name if descriptor is None else f"/proc/self/fd/{descriptor}")
