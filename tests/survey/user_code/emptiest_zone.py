"""A score that reads other nodes: it prefers the zone with the fewest replicas."""

from swarmlab.plugin import hookimpl


@hookimpl
def swarmlab_score(task, node, cluster):
    own = node.labels.get("zone")
    replicas = sum(peer.count(task.service) for peer in cluster.nodes if peer.labels.get("zone") == own)
    return -replicas
