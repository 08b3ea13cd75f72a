"""The credentials that a running node uses: TLS contexts for its servers, channels for its clients."""

import ssl
from collections.abc import Sequence

import grpc

from swarmlab import api
from swarmlab.api.x509_checks import certificates_in
from swarmlab.control_plane.ca import Identity
from swarmlab.edges.grpc.channel_options import COMMON_OPTIONS
from swarmlab.edges.tls.compatibility import probe_manager
from swarmlab.edges.tls.credentials import Credentials
from swarmlab.edges.tls.tunnel import TlsTunnel
from swarmlab.framework.process.connection_settings import load_certificate

#: Names in the certificates of managers. Clients verify them in place of the host name.
MANAGER_NAME, CA_NAME = "swarm-manager", "swarm-ca"
#: Ciphers of TLS 1.2; all ciphers of TLS 1.3 are good.
CIPHERS = "ECDHE+AESGCM:ECDHE+CHACHA20"
#: Largest message in bytes; that of a stock worker's session.
MAX_MESSAGE_BYTES = (1 << 31) - 1

_CHANNEL_OPTIONS = (("grpc.max_receive_message_length", MAX_MESSAGE_BYTES), ("grpc.max_reconnect_backoff_ms", 8000))


class SecurityConfig:
    """The node's current credentials."""

    def __init__(self, credentials: Credentials) -> None:
        self._credentials = credentials
        #: Further roots that clients' certificates may have, PEM: the next root during a rotation.
        self._trusted = b""
        self._context = server_context(credentials)
        #: The next root, signed by the present one, as stock managers have sent it.
        self._crossed = b""
        #: {host:port: tunnel to a manager that gRPC's own TLS rejects}
        self._tunnels: dict[str, TlsTunnel] = {}
        #: {advertised host:port of this node's manager: where it listens}. The machine may not reach the first one
        #: itself, for example behind NAT.
        self.local_managers: dict[str, str] = {}
        #: Number of changes, for caches of what is made from the credentials.
        self.generation = 0

    @property
    def credentials(self) -> Credentials:
        return self._credentials

    @property
    def identity(self) -> Identity:
        return self._credentials.identity()

    @property
    def cluster_id(self) -> api.ClusterId:
        return self.identity.cluster_id

    @property
    def node_id(self) -> api.NodeId:
        return self.identity.node_id

    def update(self, credentials: Credentials | None = None, trusted: bytes | None = None) -> None:
        """Use other credentials or trusted roots for new connections; None keeps the present ones.

        Raises:
            InvalidSpec: They do not belong together; the old ones stay in use.
        """
        new = self._credentials if credentials is None else credentials
        roots = self._trusted if trusted is None else trusted
        if (new, roots) == (self._credentials, self._trusted):
            return
        context = server_context(new, roots)
        if new.root != self._credentials.root:
            self._crossed = b""
        self._credentials, self._trusted, self._context = new, roots, context
        self.generation += 1

    async def probe(self, address: str, now: api.Instant) -> bool:
        """Find out why a connection to the manager at host:port failed.

        True: gRPC's own TLS rejects this manager. Later channels to it use a tunnel, which stays open until `close`.
        """
        address = self.connect_address(address)
        result = await probe_manager(address, self._credentials.root, now)
        if result is None or result.is_plain:
            return False
        self._crossed = result.crossed
        if address not in self._tunnels:
            tunnel = TlsTunnel(address, self._client_context, MANAGER_NAME)
            self._tunnels[address] = await tunnel.__aenter__()
        return True

    async def close(self) -> None:
        """Close the tunnels. No channel may be created after that."""
        while self._tunnels:
            _, tunnel = self._tunnels.popitem()
            await tunnel.__aexit__()

    def _client_context(self) -> ssl.SSLContext:
        return client_context(self._credentials.root + self._crossed, self._credentials)

    def server_context(self) -> ssl.SSLContext:
        """Return the context for a connection that begins now. Do not store it."""
        return self._context

    def connect_address(self, address: str) -> str:
        """Return where to connect to the manager that advertises host:port."""
        return self.local_managers.get(address, address)

    def channel(
        self, address: str, server_name: str = MANAGER_NAME, options: Sequence[tuple[str, int | str]] = ()
    ) -> grpc.aio.Channel:
        """Return a channel to the manager at host:port with this node's certificate. It does not follow `update`."""
        address = self.connect_address(address)
        tunnel = self._tunnels.get(address) if server_name == MANAGER_NAME else None
        if tunnel is not None:
            return tunnel.channel(MANAGER_NAME, (*_CHANNEL_OPTIONS, *options))
        return channel(address, self._credentials.root, self._credentials, server_name, options)


def channel(
    address: str,
    root: bytes,
    credentials: Credentials | None = None,
    server_name: str = MANAGER_NAME,
    options: Sequence[tuple[str, int | str]] = (),
) -> grpc.aio.Channel:
    """Return a channel to the manager at host:port, verified by `root`. `credentials` add a client certificate."""
    channel_credentials = grpc.ssl_channel_credentials(
        root_certificates=root,
        private_key=None if credentials is None else credentials.key,
        certificate_chain=None if credentials is None else credentials.certificate,
    )
    names = (("grpc.ssl_target_name_override", server_name), ("grpc.default_authority", server_name))
    return grpc.aio.secure_channel(address, channel_credentials, (*COMMON_OPTIONS, *_CHANNEL_OPTIONS, *names, *options))


def server_context(credentials: Credentials, trusted: bytes = b"") -> ssl.SSLContext:
    """Return a server's context. Client certificates are optional, but an invalid one fails the handshake.

    Raises:
        InvalidSpec: The PEM texts are damaged, or the key does not belong to the certificate.
    """
    context = _http2_context(ssl.PROTOCOL_TLS_SERVER)
    context.verify_mode = ssl.CERT_OPTIONAL
    # A resumed session is not verified again: an expired certificate or a removed root would not be noticed.
    context.options |= ssl.OP_NO_TICKET | ssl.OP_NO_RENEGOTIATION
    context.num_tickets = 0
    trust(context, credentials.root + trusted)
    _load_chain(context, credentials)
    return context


def client_context(roots: bytes, credentials: Credentials | None = None) -> ssl.SSLContext:
    """Return a client's context, which verifies the server by `roots`. `credentials` add a client certificate.

    Raises:
        InvalidSpec: The PEM texts are damaged, or the key does not belong to the certificate.
    """
    context = _http2_context(ssl.PROTOCOL_TLS_CLIENT)
    trust(context, roots)
    if credentials is not None:
        _load_chain(context, credentials)
    return context


def _http2_context(protocol: int) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers(CIPHERS)
    context.set_alpn_protocols(["h2"])
    return context


def trust(context: ssl.SSLContext, roots: bytes) -> None:
    """Add the roots of a bundle to the trusted ones of `context`.

    Raises:
        InvalidSpec: The bundle cannot be read.
    """
    certificates_in(roots)
    try:
        context.load_verify_locations(cadata=roots.decode("ascii"))
    except (ssl.SSLError, ValueError) as error:
        raise api.InvalidSpec(f"trusted roots: {error}") from error


def _load_chain(context: ssl.SSLContext, credentials: Credentials) -> None:
    try:
        load_certificate(context, credentials.certificate, credentials.key)
    except ssl.SSLError as error:
        raise api.InvalidSpec(f"certificate and key of the node: {error}") from error
