"""The Raft metrics of a manager."""

from collections import Counter

from swarmlab import api
from swarmlab.control_plane.node.replica import Replica
from swarmlab.framework.metrics.registry import Distribution, Labels


def raft_metrics(replica: Replica) -> dict[str, dict[Labels, float | Distribution]]:
    """Return the Raft metrics of a member. A leader adds how many voters are reachable."""
    status = replica.status()
    metrics: dict[str, dict[Labels, float | Distribution]] = {
        "swarmlab_raft_leader": {(): int(status.is_leader)},
        "swarmlab_raft_term": {(): status.term},
        "swarmlab_raft_applied_index": {(): status.applied},
    }
    if status.is_leader:
        voters = set(replica.voters)
        reachable = Counter(
            manager.reachability is api.Reachability.REACHABLE
            for manager in replica.managers().values()
            if manager.raft_id in voters
        )
        metrics["swarmlab_raft_managers"] = {("reachable",): reachable[True], ("unreachable",): reachable[False]}
    return metrics
