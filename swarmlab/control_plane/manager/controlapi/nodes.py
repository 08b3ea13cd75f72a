"""Nodes: list, update and delete them, and record that a user stops one."""

from collections.abc import Mapping

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.defaults import NODE_CERT_EXPIRY
from swarmlab.api.objects import node_name
from swarmlab.control_plane.manager.controlapi.lookup import (
    EVERYTHING,
    filter_objects,
    get_object,
    get_object_at,
    matches_labels,
    matches_value,
)
from swarmlab.framework.store import Snapshot

#: Removed nodes stay on the blacklist for this long after their certificate expired. Source: SwarmKit
#: `manager/controlapi`.
BLACKLIST_GRACE = api.Duration(7 * 24 * api.HOUR)

Managers = Mapping[api.NodeId, api.ManagerStatus]


def engine_labels(node: api.Node) -> Mapping[str, str]:
    """Return the labels that the node's engine reported."""
    return (
        node.description.engine.labels if node.description is not None and node.description.engine is not None else {}
    )


def get_node(view: Snapshot, node_id: api.NodeId, managers: Managers | None = None) -> api.Node:
    """Return the node with this id, with its manager status if it is one of `managers`."""
    return _with_manager_status(get_object(view, api.Node, node_id), managers or {})


def list_nodes(
    view: Snapshot, filters: api.Filters = EVERYTHING, managers: Managers | None = None
) -> tuple[api.Node, ...]:
    """Return the matching nodes, sorted by id. Names are host names.

    `labels` are those of the engine, `node_labels` those that users set.
    """
    return filter_objects(
        (_with_manager_status(node, managers or {}) for node in view.nodes()),
        filters,
        name=node_name,
        labels=engine_labels,
        also=lambda node: (
            matches_labels(node.spec.annotations.labels, filters.node_labels)
            and matches_value(node.role, filters.roles)
            and matches_value(node.spec.membership, filters.memberships)
        ),
    )


def update_node(
    view: Snapshot, node_id: api.NodeId, version: int, spec: api.NodeSpec, managers: Managers | None = None
) -> tuple[api.Changes, api.Node]:
    """Change the spec of the node.

    `managers` are the members of the Raft group; None with a single manager without one. Then the roles in the store
    count.

    Raises:
        NotFound: Also if a manager to be demoted is not in the group yet.
        InvalidSpec: The role, availability or membership is unknown.
        Precondition: The last manager is to be demoted, or one without which there is no quorum; or a stock engine is
            to be promoted, or a node beside a manager that is no node.
    """
    node = get_object_at(view, api.Node, node_id, version)
    for label, value in (
        ("role", spec.desired_role),
        ("availability", spec.availability),
        ("membership", spec.membership),
    ):
        if value.value not in type(value)._value2member_map_ or value.name.startswith("UNKNOWN_"):
            raise api.InvalidSpec(f"node {node_id}: invalid {label}: {int(value)}")
    if node.spec.desired_role == api.NodeRole.MANAGER and spec.desired_role == api.NodeRole.WORKER:
        _require_spare_manager(view, node, managers)
    if (
        node.spec.desired_role == api.NodeRole.WORKER
        and spec.desired_role == api.NodeRole.MANAGER
        and managers is not None
    ):
        if not any(view.node(manager) for manager in managers):
            raise api.Precondition(
                f"node {node_name(node) or node.id} cannot be promoted: this cluster can have only one manager; "
                "'swarmlab --managers 3' starts one with several"
            )
        _require_raft(node)
    updated = replace(node, spec=spec)
    return api.Changes.atomic(api.Update(updated)), updated


def remove_node(
    view: Snapshot, node_id: api.NodeId, force: bool, now: api.Instant, managers: Managers | None = None
) -> tuple[api.Changes, None]:
    """Delete the node and blacklist its certificate, in one commit.

    The commit does not grow with the tasks of the node. The reaper sets them to ORPHANED afterwards, each by itself.

    Raises:
        Precondition: It is a manager, or it is not down and `force` is not set.
    """
    node = get_object(view, api.Node, node_id)
    if node.id in (managers or {}) or (managers is None and node.role == api.NodeRole.MANAGER):
        raise api.Precondition(
            f"node {node_id} is a cluster manager and is a member of the raft cluster. "
            "It must be demoted to worker before removal"
        )
    if node.status.state == api.NodeState.READY and not force:
        raise api.Precondition(f"node {node_id} is not down and can't be removed")
    cluster = view.cluster()
    listed = [] if cluster is None else [api.Update(_with_blacklisted(cluster, node, now))]
    return api.Changes.atomic(*listed, api.Delete(api.Node, node_id)), None


def current_blacklist(cluster: api.Cluster, now: api.Instant) -> dict[str, api.BlacklistedCertificate]:
    """Return the blacklist without expired entries."""
    return {
        name: entry
        for name, entry in cluster.blacklisted_certificates.items()
        if entry.expiry is None or entry.expiry > now
    }


def stop_by_user(view: Snapshot, node_id: api.NodeId) -> api.Changes:
    """Return the change that records that a user stops the node; none if it was removed."""
    node = view.node(node_id)
    if node is None:
        return api.Changes()
    return api.Changes.atomic(api.Update(replace(node, status=replace(node.status, message=api.STOPPED_BY_USER))))


def _with_manager_status(node: api.Node, managers: Managers) -> api.Node:
    status = managers.get(node.id)
    return node if status is None else replace(node, manager_status=status)


def _require_raft(node: api.Node) -> None:
    """Check that the node can be a manager. A stock engine would get the role and fail."""
    engine = node.description.engine if node.description is not None else None
    if engine is not None and api.RAFT_PLUGIN not in engine.plugins:
        raise api.Precondition(
            f"node {node_name(node) or node.id} runs a stock engine with an incompatible Raft: it can only be a worker"
        )


def _require_spare_manager(view: Snapshot, node: api.Node, managers: Managers | None) -> None:
    if managers is None:
        others = sum(1 for other in view.nodes() if other.id != node.id and other.role == api.NodeRole.MANAGER)
        if node.role == api.NodeRole.MANAGER and others == 0:
            raise api.Precondition("attempting to demote the last manager of the swarm")
        return
    if node.id not in managers:
        raise api.NotFound("can't find manager in raft memberlist")
    # Those that were demoted before may still be members.
    staying = [other for member in managers if member != node.id and (other := view.node(member)) is not None]
    if len(managers) == 1 or (staying and all(other.spec.desired_role == api.NodeRole.WORKER for other in staying)):
        raise api.Precondition("attempting to demote the last manager of the swarm")
    reachable = sum(
        1
        for member, status in managers.items()
        if member != node.id and status.reachability == api.Reachability.REACHABLE
    )
    quorum = (len(managers) - 1) // 2 + 1
    if reachable < quorum:
        raise api.Precondition(
            "can't remove member from the raft: this would result in a loss of quorum: "
            f"{reachable} of the other {len(managers) - 1} managers are reachable, wanted: {quorum}"
        )


def _with_blacklisted(cluster: api.Cluster, node: api.Node, now: api.Instant) -> api.Cluster:
    expiry = _certificate_end(node)
    if expiry is None:
        expiry = api.after(now, cluster.spec.ca_config.node_cert_expiry or NODE_CERT_EXPIRY)
    entry = api.BlacklistedCertificate(expiry=api.after(expiry, BLACKLIST_GRACE))
    return replace(cluster, blacklisted_certificates={**current_blacklist(cluster, now), node.id: entry})


def _certificate_end(node: api.Node) -> api.Instant | None:
    """Return when the node's certificate expires; None if it has no readable one."""
    if not node.certificate.certificate:
        return None
    from cryptography import x509  # A slow import, which simulations do not need.

    try:
        leaf = x509.load_pem_x509_certificates(node.certificate.certificate)[0]
    except ValueError:
        return None
    return api.Instant(int(leaf.not_valid_after_utc.timestamp()) * 1_000_000_000)
