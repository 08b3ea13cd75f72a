"""Creates the root of a new cluster and the certificate of its first manager."""

import random

from swarmlab import api
from swarmlab.api.defaults import NODE_CERT_EXPIRY
from swarmlab.control_plane.ca import BACKDATE, Identity
from swarmlab.control_plane.node import ClusterBootstrap
from swarmlab.edges.tls.credentials import Credentials
from swarmlab.edges.tls.x509 import issue, make_request, make_root


def create_credentials(
    now: api.Instant,
    entropy: random.Random,
    *,
    hostname: str = "",
    node_cert_expiry: api.Duration | None = None,
) -> tuple[ClusterBootstrap, Credentials]:
    """Return the bootstrap data of a new cluster and the credentials of its first manager.

    `entropy` chooses the ids. Change other settings of the bootstrap data with `msgspec.structs.replace`.
    """
    root = make_root(now)
    csr, key = make_request()
    identity = Identity(api.NodeId(api.new_id(entropy)), api.ClusterId(api.new_id(entropy)), api.NodeRole.MANAGER)
    certificate = issue(
        csr,
        identity,
        root,
        not_before=api.Instant(now - BACKDATE),
        not_after=api.after(now, node_cert_expiry or NODE_CERT_EXPIRY),
    )
    bootstrap = ClusterBootstrap(
        cluster_id=identity.cluster_id,
        node_id=identity.node_id,
        hostname=hostname,
        certificate=certificate,
        csr=csr,
        root=root,
        node_cert_expiry=node_cert_expiry,
    )
    return bootstrap, Credentials(root.ca_cert, certificate, key)
