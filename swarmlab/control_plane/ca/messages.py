"""Requests with the identity of the caller, effects and events of the certificate authority."""

from typing import Any

from swarmlab import api
from swarmlab.framework.component import Effect, Event


class Identity(api.Value, frozen=True):
    """Identity in a verified certificate: its subject's CN, O and OU."""

    node_id: api.NodeId
    cluster_id: api.ClusterId
    role: api.NodeRole


class ConnectionPeer(api.Value, frozen=True):
    """The other end of a connection.

    `identity` is None if it sent no certificate. `address` is the connection's IP, without a port. It is empty on the
    local socket, whose callers are trusted (`local`).
    """

    identity: Identity | None = None
    address: str = ""
    local: bool = False


class CARequest(api.Value, frozen=True):
    """A request, with the other end of its connection."""

    peer: ConnectionPeer
    message: Any


class Sign(Effect, frozen=True, kw_only=True):
    """Issue a certificate. The authority receives `Signed` with the same node and request.

    Only the public key of the request is used.
    """

    node_id: api.NodeId
    cluster_id: api.ClusterId
    role: api.NodeRole
    #: PEM.
    csr: bytes
    signer: api.SigningRoot
    #: PEM: intermediates from the signer to the trusted roots, appended to the certificate.
    intermediates: bytes = b""
    not_before: api.Instant
    not_after: api.Instant


class Signed(Event, frozen=True, kw_only=True):
    """An issued certificate, or a final `error`."""

    node_id: api.NodeId
    #: As in `Sign`.
    csr: bytes
    #: PEM: the certificate, then the intermediates.
    certificate: bytes = b""
    error: str = ""


class MakeRoot(Effect, frozen=True, kw_only=True):
    """Create a root, or use `given`, and let `by` cross-sign it. The authority receives `RootMade`."""

    tag: str
    by: api.SigningRoot
    given: api.SigningRoot | None = None
    now: api.Instant


class RootMade(Event, frozen=True, kw_only=True):
    """Result of `MakeRoot`: the root and its cross certificate, or an `error`."""

    tag: str
    root: api.SigningRoot = api.SigningRoot()
    #: PEM.
    cross_signed_ca_cert: bytes = b""
    error: str = ""
