"""Certificates of nodes: who may join in which role, and each record from the request to the signed certificate."""

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.defaults import NODE_CERT_EXPIRY
from swarmlab.control_plane.ca.messages import Identity, Sign, Signed

#: Certificates are valid from this long before their creation, since clocks differ. SwarmKit `ca.CertBackdate`.
BACKDATE = api.Duration(1 * api.HOUR)
#: A shorter validity in the settings is ignored. SwarmKit `ca.MinNodeCertExpiration`.
MIN_EXPIRY = api.Duration(1 * api.HOUR)
#: States that end a node's wait for its certificate.
FINAL = frozenset({api.IssuanceState.ISSUED, api.IssuanceState.FAILED, api.IssuanceState.ROTATE})
#: States in which a certificate needs a signature.
OPEN = frozenset({api.IssuanceState.RENEW, api.IssuanceState.PENDING})


def signing_root(root: api.RootCA) -> tuple[api.SigningRoot, bytes]:
    """Return the signing root, and the intermediates from there to the root that nodes trust.

    During a rotation, the next root signs.
    """
    if root.root_rotation is None:
        return api.SigningRoot(root.ca_cert, root.ca_key), b""
    rotation = root.root_rotation
    return api.SigningRoot(rotation.ca_cert, rotation.ca_key), rotation.cross_signed_ca_cert


def new_node(
    cluster: api.Cluster, node_id: api.NodeId, role: api.NodeRole, request: api.IssueNodeCertificateRequest
) -> api.Node:
    """Return the object of a node that was admitted and waits for its first certificate.

    It has the data path port of the cluster, which its engine uses for overlay networks.
    """
    return api.Node(
        id=node_id,
        spec=api.NodeSpec(desired_role=role, membership=api.Membership.ACCEPTED, availability=request.availability),
        role=role,
        certificate=api.Certificate(
            role=role, csr=request.csr, status=api.IssuanceStatus(api.IssuanceState.PENDING), cn=str(node_id)
        ),
        VXLANUDPPort=cluster.VXLANUDPPort,
    )


def with_renewal_request(node: api.Node, csr: bytes) -> api.Node:
    """Return the node with a request for a certificate in its current role."""
    status = api.IssuanceStatus(api.IssuanceState.RENEW)
    return replace(node, certificate=replace(node.certificate, role=node.role, csr=csr, status=status, cn=str(node.id)))


def sign_effect(cluster: api.Cluster, node: api.Node, now: api.Instant) -> Sign:
    """Return the effect that signs the node's certificate request."""
    signer, intermediates = signing_root(cluster.root_ca)
    expiry_setting = cluster.spec.ca_config.node_cert_expiry
    expiry = expiry_setting if expiry_setting is not None and expiry_setting >= MIN_EXPIRY else NODE_CERT_EXPIRY
    return Sign(
        node_id=node.id,
        cluster_id=cluster.id,
        role=node.certificate.role,
        csr=node.certificate.csr,
        signer=signer,
        intermediates=intermediates,
        not_before=api.Instant(now - BACKDATE),
        not_after=api.after(now, expiry),
    )


def with_certificate(node: api.Node, signed: Signed) -> api.Node:
    """Return the node with its signed certificate, or with the error."""
    certificate: api.Certificate = node.certificate
    if signed.error:
        failed = api.IssuanceStatus(api.IssuanceState.FAILED, signed.error)
        return replace(node, certificate=replace(certificate, status=failed))
    return replace(
        node,
        certificate=replace(
            certificate, status=api.IssuanceStatus(api.IssuanceState.ISSUED), certificate=signed.certificate
        ),
    )


def awaits_certificate(node: api.Node | None, csr: bytes) -> bool:
    """Return whether the node exists and waits for the response to this request."""
    return node is not None and node.certificate.status.state in OPEN and node.certificate.csr == csr


#: Advice for the user who entered the token.
_ADVICE = "get one with `docker swarm join-token` or `swarmlab swarm join-token` on a manager"


def check_member(cluster: api.Cluster, identity: Identity, now: api.Instant) -> None:
    """Check that the certificate belongs to a node of this cluster that was not removed.

    The connection has verified the certificate chain.

    Raises:
        Forbidden: It does not.
    """
    if identity.cluster_id != cluster.id:
        raise api.Forbidden(
            f"node {identity.node_id} has a certificate of the cluster {identity.cluster_id}, wanted: {cluster.id}"
        )
    listed = cluster.blacklisted_certificates.get(identity.node_id)
    if listed is not None and (listed.expiry is None or listed.expiry > now):
        raise api.Forbidden(f"node {identity.node_id} was removed from this cluster; it has to leave and join again")


def check_role(
    cluster: api.Cluster, identity: Identity | None, roles: frozenset[api.NodeRole], now: api.Instant
) -> Identity:
    """Return the caller's identity if it is a member of the cluster in one of `roles`.

    Raises:
        Forbidden: The caller has no certificate, or one of another cluster or role.
    """
    if identity is None:
        raise api.Forbidden("this call needs a certificate of a node of this cluster; the caller sent none")
    if identity.role not in roles:
        wanted = " or ".join(sorted(role.name.lower() for role in roles))
        raise api.Forbidden(f"node {identity.node_id} is a {identity.role.name.lower()}, wanted: a {wanted}")
    check_member(cluster, identity, now)
    return identity


def role_for_token(cluster: api.Cluster, token: str) -> api.NodeRole:
    """Return the role in which `token` lets a node join.

    Raises:
        InvalidSpec: It is not a valid join token of this cluster. The message names the fault as far as it is no
            secret: the form of the token, and the root that it names.
        Precondition: The cluster has no certificate authority.
    """
    root = cluster.root_ca
    if not root.ca_cert:
        raise api.Precondition("this cluster has no certificate authority: nodes cannot join it over the network")
    role = api.role_of(root.join_tokens, token)
    if role is not None:
        return role
    if not token:
        raise api.InvalidSpec(f"a join token or a certificate of this cluster is needed; {_ADVICE}")
    parsed = api.JoinToken.parse(token)
    if parsed.digest != api.root_digest(root.ca_cert):
        raise api.InvalidSpec(
            f"the join token is of another cluster, or from before the root of trust of this one was rotated; {_ADVICE}"
        )
    raise api.InvalidSpec(f"the join token is not valid: it was mistyped, or rotated since; {_ADVICE}")
