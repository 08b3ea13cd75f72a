"""Metrics and scrape targets of an attached swarm."""

from collections import Counter
from collections.abc import Callable, Iterator

from swarmlab import api
from swarmlab.edges.http import MetricsSource, ScrapeTarget, cluster_targets, process_metrics, with_cluster
from swarmlab.metrics.registry import Labels, MetricsSnapshot, merge_snapshots
from swarmlab.node import DecisionCore
from swarmlab.serving.lab_service import LabService
from swarmlab.store import Snapshot

#: The labels `instance` and `node_role` of the process, which is no node.
ATTACH = "attach"


def attached_source(core: DecisionCore, laboratory: LabService, error: Callable[[], str]) -> MetricsSource:
    """Return the metrics and the check of the process. `error` returns why the last reading of the swarm failed."""

    def read() -> MetricsSnapshot:
        own: MetricsSnapshot = {**process_metrics(), "swarmlab_attach_connected": {(): int(not error())}}
        if error():
            return own  # The last state would look healthy for as long as the swarm does not answer.
        return merge_snapshots(own, core.metrics_snapshot(), laboratory.metrics_snapshot(), _managers(core.view))

    return MetricsSource(read, lambda: {"swarm": error()})


def _managers(view: Snapshot) -> MetricsSnapshot:
    """Return the state of Docker's managers. They list nodes and tasks only while one of them leads."""
    reachable = Counter(
        node.manager_status.reachability is api.Reachability.REACHABLE
        for node in view.nodes()
        if node.manager_status is not None
    )
    found: dict[str, dict[Labels, float]] = {"swarmlab_raft_leader": {(): 1}}
    if reachable:  # Without the status of any manager, the numbers would say that the quorum is lost.
        found["swarmlab_raft_managers"] = {("reachable",): reachable[True], ("unreachable",): reachable[False]}
    return found


def attached_targets(view: Snapshot, address: str, *, is_https: bool) -> Iterator[ScrapeTarget]:
    """Return the process, at the address that the client used, and the nodes that have a metrics label."""
    own = ScrapeTarget(
        address, {"__scheme__": "https" if is_https else "http", "instance": ATTACH, "node_role": ATTACH}
    )
    cluster = view.cluster()
    # A proxy before Docker's socket may hide the swarm's id.
    return with_cluster([own, *cluster_targets(view.nodes())], cluster.id if cluster is not None else ATTACH)
