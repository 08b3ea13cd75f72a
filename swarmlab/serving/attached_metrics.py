"""Metrics and scrape targets of an attached cluster."""

from collections.abc import Callable, Iterator

from swarmlab.control_plane.node import DecisionCore
from swarmlab.framework.metrics.arm_sample import with_headline_series
from swarmlab.framework.metrics.registry import MetricsSnapshot, merge_snapshots
from swarmlab.framework.store import Snapshot
from swarmlab.serving.http import MetricsSource, ScrapeTarget, cluster_targets, process_metrics, with_cluster
from swarmlab.serving.lab_service import LabService

#: The labels `instance` and `node_role` of the process, which is no node.
ATTACH = "attach"


def attached_source(
    core: DecisionCore,
    lab_service: LabService,
    check: str,
    error: Callable[[], str],
    more: Callable[[], MetricsSnapshot],
) -> MetricsSource:
    """Return the metrics and the check of the process.

    `check` names the check, `error` returns why the last reading failed, and `more` the series of this kind of cluster.
    """

    def read() -> MetricsSnapshot:
        own: MetricsSnapshot = {**process_metrics(), "swarmlab_attach_connected": {(): int(not error())}}
        if error():
            return own  # The last state would look healthy for as long as the cluster does not answer.
        return with_headline_series(
            merge_snapshots(own, core.metrics_snapshot(), lab_service.metrics_snapshot(), more())
        )

    return MetricsSource(read, lambda: {check: error()})


def attached_targets(view: Snapshot, address: str, *, is_https: bool) -> Iterator[ScrapeTarget]:
    """Return the process, at the address that the client used, and the nodes that have a metrics label."""
    own = ScrapeTarget(
        address, {"__scheme__": "https" if is_https else "http", "instance": ATTACH, "node_role": ATTACH}
    )
    cluster = view.cluster()
    # A proxy before Docker's socket may hide the swarm's id.
    return with_cluster([own, *cluster_targets(view.nodes())], cluster.id if cluster is not None else ATTACH)
