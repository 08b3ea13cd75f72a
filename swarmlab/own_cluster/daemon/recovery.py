"""Recovery of a manager with an expired certificate, and of a cluster that lost its quorum."""

import random

from msgspec.structs import fields, replace

from swarmlab import api
from swarmlab.control_plane.ca.certificate_records import sign_effect
from swarmlab.control_plane.manager.controlapi import update_cluster
from swarmlab.control_plane.node import RecoveredState
from swarmlab.control_plane.node.raft_snapshot import single_member_state
from swarmlab.edges.tls.credentials import Credentials
from swarmlab.edges.tls.signer import sign_certificate
from swarmlab.edges.tls.x509 import make_request
from swarmlab.framework.store import Snapshot


def issue_credentials(cluster: api.Cluster, node_id: api.NodeId, role: api.NodeRole, now: api.Instant) -> Credentials:
    """Return new credentials for a node, signed by the cluster's root. Raises `StateError` if that fails."""
    csr, key = make_request()
    node = api.Node(id=node_id, role=role, certificate=api.Certificate(role=role, csr=csr))
    signed = sign_certificate(sign_effect(cluster, node, now))
    if signed.error:
        raise api.StateError(f"the certificate of node {node_id} cannot be issued: {signed.error}")
    return Credentials(cluster.root_ca.ca_cert, signed.certificate, key)


def reissue_credentials(
    view: Snapshot, credentials: Credentials, now: api.Instant, *, standalone: bool = False
) -> Credentials | None:
    """Return new credentials for the manager, signed by the cluster's root.

    None if the root's key is not available, or if the node is not a manager any more. A standalone manager is no node.

    Managers have the root's key. After a long time switched off, a manager's certificate has expired. It cannot request
    a new one from the others if theirs have expired too.
    """
    cluster, node_id = view.cluster(), credentials.identity().node_id
    node = view.node(node_id)
    is_manager = standalone or (node is not None and node.role is api.NodeRole.MANAGER)
    if cluster is None or not cluster.root_ca.ca_key or not is_manager:
        return None
    return issue_credentials(cluster, node_id, api.NodeRole.MANAGER, now)


def view_with_log(recovered: RecoveredState) -> Snapshot:
    """Return the state with all entries of the log, committed or not."""
    return single_member_state(recovered).image.view


def change_settings(
    given: api.ClusterSpec, view: Snapshot, ids: random.Random, now: api.Instant
) -> tuple[api.Changes, api.Cluster]:
    """Change the settings of the cluster that are not empty in `given`."""
    cluster = view.cluster()
    assert cluster is not None, "a manager leads the cluster"
    spec = _with_fields(cluster.spec, given)
    return update_cluster(view, cluster.id, cluster.meta.version.index, spec, api.KeyRotation(), ids, now)


def _with_fields[V: api.Value](present: V, given: V) -> V:
    """Return `present` with the fields of `given` that are not empty. Its parts are merged in the same way."""
    changes = {}
    for field in fields(given):
        value, before = getattr(given, field.name), getattr(present, field.name)
        if isinstance(value, api.Value) and before is not None:
            changes[field.name] = _with_fields(before, value)
        elif value:
            changes[field.name] = value
    return replace(present, **changes)
