"""HTTP endpoints: metrics, health checks and the page.

Duty: `/metrics` in the text format of Prometheus and in OpenMetrics, `/healthz`, `/readyz` with reasons, and `/sd`,
which lists the nodes of the cluster for Prometheus' HTTP service discovery; the routes of the page.
Takes: functions that return the metrics, checks and scrape targets, called for each request; an address; optional
certificates.
Gives: HTTP responses. Large ones are encoded in pieces, so that the event loop stays responsive.
Never: stores a metric, changes the cluster, or shares a registry between two nodes.
"""

from swarmlab.edges.interface_address import bridge_address
from swarmlab.serving.http.metrics_server import PORT, MetricsServer
from swarmlab.serving.http.process_metrics import process_metrics
from swarmlab.serving.http.targets import METRICS_LABEL, MetricsSource, ScrapeTarget, cluster_targets, with_cluster

__all__ = [
    "METRICS_LABEL",
    "PORT",
    "MetricsServer",
    "MetricsSource",
    "ScrapeTarget",
    "bridge_address",
    "cluster_targets",
    "process_metrics",
    "with_cluster",
]
