"""TLS of an HTTPS server with the certificates of its user."""

import logging
import ssl
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from swarmlab import api
from swarmlab.framework.tls_context import create_tls_context

#: Shortest time between two lines of the log with the same reason.
LOG_SECONDS = 60.0

_log = logging.getLogger(__name__)


class RefusalLog:
    """Logs why a server refuses client certificates, at a limited rate.

    Each reason has its own limit, so that a port scan hides no expired certificate. The reasons are those of OpenSSL,
    so a client cannot invent one.
    """

    def __init__(self, server: str, clock: Callable[[], float] = time.monotonic) -> None:
        self._server = server
        self._clock = clock
        #: {reason: earliest time of its next line}
        self._deadlines: dict[str, float] = {}
        #: {reason: refusals since its last line}
        self._counts = Counter[str]()

    def on_refusal(self, reason: str) -> None:
        """Count a refusal, and log it unless a recent line has its reason."""
        self._counts[reason] += 1
        now = self._clock()
        if now < self._deadlines.get(reason, now):
            return
        self._deadlines[reason] = now + LOG_SECONDS
        count = self._counts.pop(reason)
        _log.warning("client_certificate_refused server=%s reason=%s count=%d", self._server, reason, count)


def https_context(
    server: str, certificate: Path | str, key: Path | str, clients: Path | str | None = None
) -> ssl.SSLContext:
    """Return the context of a server, from PEM files. With `clients`, a CA file, it accepts only their certificates.

    Raises InvalidSpec if a file is not valid. The message names `server`, and so does the log of refused clients.
    """
    try:
        context = create_tls_context(clients, is_server=True)
        context.load_cert_chain(certificate, key)
    except OSError as error:
        names = ", ".join(str(path) for path in (certificate, key, clients) if path is not None)
        raise api.InvalidSpec(f"certificates of {server} ({names}): {error.strerror or error}") from error
    _log_refusals(context, RefusalLog(server))
    return context


def _log_refusals(context: ssl.SSLContext, refusals: RefusalLog) -> None:
    """Report the failed handshakes of a context, for which asyncio has no callback."""

    class LoggedHandshake(ssl.SSLObject):
        def do_handshake(self) -> None:
            try:
                super().do_handshake()
            except ssl.SSLCertVerificationError as error:
                refusals.on_refusal(error.verify_message)
                raise
            except ssl.SSLError as error:
                if error.reason == "PEER_DID_NOT_RETURN_A_CERTIFICATE":
                    refusals.on_refusal("the client sent no certificate")
                raise

    context.sslobject_class = LoggedHandshake
