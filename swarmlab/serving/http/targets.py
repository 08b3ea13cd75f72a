"""What Prometheus scrapes: sources of metrics, and the nodes of a cluster as targets."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from swarmlab import api
from swarmlab.edges.network_address import Address
from swarmlab.framework.metrics.catalogue import short_cluster_id
from swarmlab.framework.metrics.registry import MetricsSnapshot

#: Label of a node or its engine with the address of its metrics: "http://HOST:PORT". Without a host, the address from
#: which the managers see the node.
METRICS_LABEL = "swarmlab.metrics"


class MetricsSource(NamedTuple):
    """The metrics and checks of a node, or of a whole local cluster."""

    read: Callable[[], MetricsSnapshot]
    #: {check: why it fails, or ""}
    checks: Callable[[], Mapping[str, str]]


class ScrapeTarget(NamedTuple):
    """A scrape target with its labels."""

    #: host:port
    address: str
    #: "cluster", "instance" and "node_role" are added to every series; labels with "__" are for relabelling.
    labels: Mapping[str, str]

    def to_json(self) -> dict[str, Any]:
        """Return the target in the format of Prometheus' HTTP service discovery."""
        return {"targets": [self.address], "labels": dict(self.labels)}


def with_cluster(targets: Iterable[ScrapeTarget], cluster_id: str) -> Iterator[ScrapeTarget]:
    """Yield the targets with the label `cluster`, which keeps the series of several clusters apart."""
    for target in targets:
        yield target._replace(labels={"cluster": short_cluster_id(cluster_id), **target.labels})


def node_labels(node: api.Node, instance: str) -> dict[str, str]:
    """Return the labels of a node's scrape target."""
    own = {f"__meta_swarmlab_label_{_label_part(key)}": value for key, value in node.spec.annotations.labels.items()}
    return {
        "instance": instance,
        "node_role": "manager" if node.role is api.NodeRole.MANAGER else "worker",
        "__meta_swarmlab_node_id": node.id,
        "__meta_swarmlab_availability": node.spec.availability.name.lower(),
        **dict(sorted(own.items())),
    }


def instance_names(nodes: Iterable[api.Node]) -> dict[str, str]:
    """Return {id: host name}. Equal host names are followed by the node's id."""
    nodes = tuple(nodes)
    common = Counter(map(api.name_of, nodes))
    return {
        node.id: api.name_of(node)
        if api.name_of(node) and common[api.name_of(node)] == 1
        else f"{api.name_of(node)}/{node.id}"
        for node in nodes
    }


def cluster_targets(nodes: Iterable[api.Node]) -> Iterator[ScrapeTarget]:
    """Yield the scrape targets of all nodes with a metrics address, in the order of `nodes`."""
    nodes = tuple(nodes)
    names = instance_names(nodes)
    for node in nodes:
        engine = node.description.engine if node.description is not None else None
        label = {**(engine.labels if engine is not None else {}), **node.spec.annotations.labels}.get(METRICS_LABEL, "")
        address = _address(label, node.status.addr)
        if address:
            scheme = {"__scheme__": "https"} if label.startswith("https:") else {}
            yield ScrapeTarget(address, {**scheme, **node_labels(node, names[node.id])})


def _address(label: str, seen_at: str) -> str:
    """Return the host:port of a metrics label; "" if it has no valid address."""
    parts = urlsplit(label if "//" in label else f"http://{label}")
    try:
        port = parts.port
    except ValueError:
        return ""
    host = parts.hostname or seen_at
    if not host or port is None:
        return ""
    return Address(host, port).text


def _label_part(key: str) -> str:
    """Return a key with only the characters that a label name may have."""
    return "".join(letter if letter.isascii() and letter.isalnum() else "_" for letter in key)
