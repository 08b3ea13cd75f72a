"""Content of a daemon's metrics server: metrics, health checks and scrape targets."""

from collections.abc import Iterable, Mapping

from swarmlab import api
from swarmlab.api.x509_checks import expiry_of
from swarmlab.edges.network_address import Address
from swarmlab.framework.metrics.registry import Distribution, Labels, MetricsSnapshot, merge_snapshots
from swarmlab.own_cluster.daemon.swarm_member import SwarmMember
from swarmlab.serving.http import (
    MetricsServer,
    ScrapeTarget,
    cluster_targets,
    with_cluster,
)


def advertised_address(server: MetricsServer) -> str:
    """Return the metrics address for the node's label. The host is empty if the server listens on all addresses."""
    address = Address(server.host, server.port)
    return server.url.replace(server.host, "", 1).replace("[]", "") if address.is_wildcard else server.url


def member_metrics(member: SwarmMember) -> MetricsSnapshot:
    """Return all metrics of a member, its process apart."""
    identity, credentials, manager = member.security.identity, member.security.credentials, member.manager
    own: dict[str, dict[Labels, float | Distribution]] = {
        "swarm_node_info": {(identity.cluster_id, identity.node_id): 1},
        "swarm_node_manager": {(): int(manager is not None)},
        "swarmlab_certificate_expiry_timestamp_seconds": {(): expiry_of(credentials.certificate) / 1e9},
    }
    worker = member.worker.metrics_snapshot() if member.worker is not None else {}
    if manager is None:
        return merge_snapshots(own, worker)
    if manager.replica.is_leader:
        own["swarmlab_ca_root_expiry_timestamp_seconds"] = {(): expiry_of(credentials.root) / 1e9}
    return merge_snapshots(own, worker, manager.metrics_snapshot())


def member_checks(state: api.DaemonState, error: str, member: SwarmMember | None) -> Mapping[str, str]:
    """Return {name of the check: error, or ""}."""
    if member is None or state is not api.DaemonState.ACTIVE:
        why = "this node is part of no swarm" if state is api.DaemonState.INACTIVE else f"{state.name.lower()} {error}"
        return {"swarm": why.strip()}
    checks = {"swarm": "", "session": member.session_error}
    if member.manager is not None:
        has_leader = member.manager.replica.leader is not None
        checks["manager"] = member.manager.failure or ("" if has_leader else "no leader is known")
    elif member.security.identity.role is api.NodeRole.MANAGER:
        checks["manager"] = member.lifecycle.error or "it is not a manager yet"
    return checks


def member_targets(member: SwarmMember | None) -> Iterable[ScrapeTarget]:
    """Return the scrape targets of the swarm's nodes. Raises StateError on a worker, which has no list."""
    if member is None:
        raise api.StateError("this node is part of no swarm")
    if member.manager is None:
        managers = ", ".join(peer.addr for peer in member.managers)
        raise api.StateError(f"only managers have the list of nodes; use the metrics port of one of them: {managers}")
    return with_cluster(cluster_targets(member.manager.manager.view.nodes()), member.security.identity.cluster_id)
