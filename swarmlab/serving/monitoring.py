"""Creates the metrics server of a process from its configuration."""

from collections.abc import Callable, Iterable, Mapping

from swarmlab import api
from swarmlab.edges.network_address import parse_address
from swarmlab.edges.tls.https_context import https_context
from swarmlab.serving.config import BRIDGE, MetricsConfig
from swarmlab.serving.http import PORT, MetricsServer, MetricsSource, ScrapeTarget, bridge_address
from swarmlab.serving.http.metrics_server import TRIES
from swarmlab.serving.page import PageSource


def metrics_server(
    config: MetricsConfig,
    own: MetricsSource,
    targets: Callable[[str], Iterable[ScrapeTarget]],
    others: Callable[[], Mapping[str, MetricsSource]] = dict,
    page: Callable[[], PageSource | None] = lambda: None,
) -> MetricsServer:
    """Return the configured server. It listens after its entry.

    Raises InvalidSpec if the address is malformed, or a certificate or key is missing or not valid.
    """
    tls = None
    if config.certificate is not None and config.key is not None:
        tls = https_context("the metrics", config.certificate, config.key, config.clients)
    elif config.certificate or config.key or config.clients:
        raise api.InvalidSpec("HTTPS for metrics needs a certificate and its key, but one of them is missing")
    if config.address not in ("", BRIDGE):
        address = parse_address("metrics address", config.address, PORT)
        return MetricsServer(address.host, address.port, own, targets, others=others, tls=tls, page=page)
    # A Prometheus in a container reaches this machine by the bridge, since its loopback is its own.
    bridge = bridge_address() if config.address == BRIDGE else ""
    also = (bridge,) if bridge else ()
    return MetricsServer("127.0.0.1", PORT, own, targets, others=others, tls=tls, tries=TRIES, also=also, page=page)
