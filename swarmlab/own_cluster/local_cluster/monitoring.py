"""Metrics server of a cluster in one process: one port for all nodes, one path for each."""

from collections.abc import Callable, Iterable, Mapping

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.metrics.registry import MetricsSnapshot
from swarmlab.own_cluster.daemon import Daemon
from swarmlab.own_cluster.local_cluster.local_node import LocalNode, daemons_of
from swarmlab.serving.config import BRIDGE, MetricsConfig
from swarmlab.serving.http import MetricsServer, MetricsSource, ScrapeTarget, process_metrics, with_cluster
from swarmlab.serving.monitoring import metrics_server
from swarmlab.serving.page import PageSource

#: Name of the scrape target for the process itself.
PROCESS = "process"


def cluster_metrics_server(
    config: MetricsConfig,
    nodes: Mapping[str, LocalNode],
    relay_metrics: Callable[[], MetricsSnapshot],
    page: Callable[[], PageSource | None],
) -> MetricsServer:
    """Return the server of a local cluster. `/metrics` shows the process and the leading manager.

    `relay_metrics` returns the metrics of the relay that the nodes share, and `page` what the page shows.
    """

    def process() -> MetricsSnapshot:
        return {**process_metrics(), **relay_metrics()}

    def process_and_leader() -> MetricsSnapshot:
        leading = [daemon for daemon in daemons_of(nodes).values() if daemon.is_leader]
        return {**process(), **(leading[0].metrics_snapshot() if leading else {})}

    def checks() -> Mapping[str, str]:
        daemons = daemons_of(nodes).values()
        if any(daemon.is_leader for daemon in daemons):
            return {"leader": ""}
        failures = [daemon.manager.failure for daemon in daemons if daemon.manager and daemon.manager.failure]
        return {"leader": "; ".join(failures) or "no manager leads"}

    def active() -> Mapping[str, Daemon]:
        return {name: daemon for name, daemon in daemons_of(nodes).items() if daemon.state is api.DaemonState.ACTIVE}

    def targets(address: str) -> Iterable[ScrapeTarget]:
        daemons = active()
        if not daemons:
            raise api.StateError("no node of this cluster runs")
        # The address that the client used: inside a container it differs from the listen address.
        found = [ScrapeTarget(address, {"__metrics_path__": f"/metrics/{PROCESS}", "instance": PROCESS})]
        for name in daemons:
            labels = {"instance": name, "node_role": nodes[name].role.name.lower()}
            found.append(ScrapeTarget(address, {"__metrics_path__": f"/metrics/{name}", **labels}))
        return with_cluster(found, next(iter(daemons.values())).status().cluster_id)

    def others() -> Mapping[str, MetricsSource]:
        found = {name: MetricsSource(daemon.metrics_snapshot, checks) for name, daemon in active().items()}
        return {PROCESS: MetricsSource(process, checks), **found}

    # The Compose Prometheus finds a local cluster without a flag.
    config = replace(config, address=config.address or BRIDGE)
    return metrics_server(config, MetricsSource(process_and_leader, checks), targets, others, page)
