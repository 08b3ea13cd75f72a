"""Signs certificates for the certificate authority."""

import random
from collections.abc import Callable
from typing import Any

from swarmlab import api
from swarmlab.control_plane.ca import Identity, MakeRoot, RootMade, Sign, Signed
from swarmlab.control_plane.node import AuthorityPorts
from swarmlab.edges.tls.x509 import cross_sign, issue, make_root, normalize_root


def sign_certificate(request: Sign) -> Signed:
    """Return the signed certificate, or the error."""
    try:
        certificate = issue(
            request.csr,
            Identity(request.node_id, request.cluster_id, request.role),
            request.signer,
            not_before=request.not_before,
            not_after=request.not_after,
            intermediates=request.intermediates,
        )
    except api.InvalidSpec as error:
        return Signed(node_id=request.node_id, csr=request.csr, error=str(error))
    return Signed(node_id=request.node_id, csr=request.csr, certificate=certificate)


def create_root(request: MakeRoot) -> RootMade:
    """Return a new root, or the given one, with its cross-signed certificate; or the error."""
    try:
        root = normalize_root(request.given) if request.given is not None else make_root(request.now)
        crossed = cross_sign(root.ca_cert, request.by)
    except api.InvalidSpec as error:
        return RootMade(tag=request.tag, error=str(error))
    return RootMade(tag=request.tag, root=root, cross_signed_ca_cert=crossed)


def authority_ports(
    deliver: Callable[[Callable[[Any], None], Any], None] = lambda done, made: done(made),
) -> AuthorityPorts:
    """Return the ports of a live manager's certificate authority. `deliver` passes what was made to its callback."""
    return AuthorityPorts(
        sign=lambda request, done: deliver(done, sign_certificate(request)),
        make_root=lambda request, done: deliver(done, create_root(request)),
        entropy=random.SystemRandom(),
    )
