"""Requests that relays forward in a second of processor time: those of swarmlab and, beside them, Envoy.

Clients ask a node without a task. Its relay forwards to that of the tasks' node, over TLS with the same certificates.
"""

import json
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from typing import Any

from swarmlab import api
from swarmlab.edges.network_address import to_address
from swarmlab.studies.bench.polling import wait_until
from swarmlab.studies.bench.ports.hosts import find_tool
from swarmlab.studies.bench.ports.hosts_cluster import MANAGERS, SERVER, WORKERS, PortsHarness
from swarmlab.studies.bench.ports.request_bench import FULL_CLIENTS, client_program
from swarmlab.studies.bench.process_usage import processor_seconds

_ENTRY, _EXIT = MANAGERS[0], WORKERS[0]
_SERVICE, _TASKS = "capacity", 2
_DIRECT = "direct"
_PORT, _ENVOY_PORT, _ENVOY_LINK_PORT = 8081, 8082, 7378
#: Measurements of each kind, and their length. The relays have short turns, since the speed of a machine varies.
_ROUNDS, _SECONDS = 9, 1.5
#: {name: requests of each connection}
_KINDS = {"kept": sys.maxsize, "new": 1}
#: New connections that need two processors for the relays alone, and a few ones after a pause.
_OVERLOAD, _OVERLOAD_SECONDS, _PAUSE_SECONDS = 2, 8.0, 10.0
_LATER_RATE, _LATER_SECONDS = 100, 10.0
_EXTENSIONS = "type.googleapis.com/envoy.extensions"
_HTTP_OPTIONS = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions"
#: Envoy's own limits would refuse clients.
_LIMITS = {"thresholds": [dict.fromkeys(("max_connections", "max_pending_requests", "max_requests"), 99999)]}


class _Relays:
    """The relays on the way to the tasks.

    Args:
        addresses: HOST:PORT of the first one.
        pids: Returns their processes.
    """

    def __init__(self, cluster: PortsHarness, addresses: Sequence[str], pids: Callable[[], Iterable[int]]) -> None:
        self._cluster, self._addresses, self._pids = cluster, addresses, pids

    def send_requests(self, kept: int) -> dict[str, float]:
        """Return the answers per second to clients that ask as fast as possible, and per processor second."""
        program = client_program(self._addresses, _SECONDS, 0, FULL_CLIENTS, kept)
        before = sum(processor_seconds(self._pids()).values())
        found = json.loads(self._cluster.run_clients(*program))
        used = sum(processor_seconds(self._pids()).values()) - before
        if found["failures"]:
            raise api.StateError(f"{found['failures']} requests to {self._addresses[0]} failed: {found['reasons']}")
        return {"per_second": found["requests_per_second"], "per_cpu_second": found["requests"] / used}

    def failures(self, rate: float, seconds: float) -> int:
        """Return the number of new connections that get no answer."""
        return sum(bool(request.failure) for request in self._cluster.send_requests(self._addresses, rate, seconds))


def measure_capacity(cluster: PortsHarness) -> dict[str, dict[str, int]]:
    """Return the result of swarmlab's relays, and that of Envoy if it is installed.

    Returns:
        {relay: kept_per_cpu_second, new_per_cpu_second: requests over kept and over new connections per second of
        processor time of both relays; kept_per_second, new_per_second: the same per second; failures_overload: of
        twice as many new connections a second as `new_per_cpu_second`; failures_later: of 100 a second, ten seconds
        after that}. `direct` has no relay: its processor time is that of the tasks, and it has no overload.
    """
    flags = ("--replicas", str(_TASKS), "--constraint", f"node.hostname=={_EXIT}")
    entry = cluster.hosts[_ENTRY].address
    with ExitStack() as stack:
        tasks = stack.enter_context(cluster.service(_SERVICE, f"{_PORT}:80", SERVER, *flags))
        relays = {
            "swarmlab": _Relays(cluster, [f"{entry}:{_PORT}"], lambda: cluster.relays(_ENTRY) + cluster.relays(_EXIT)),
            _DIRECT: _Relays(cluster, list(tasks.values()), tasks.keys),
        }
        if find_tool("envoy"):
            ports = [to_address(address).port for address in tasks.values()]
            relays["envoy"] = _Relays(cluster, [f"{entry}:{_ENVOY_PORT}"], _start_envoy(cluster, ports, stack))
        rounds: dict[str, dict[str, list[float]]] = {name: defaultdict(list) for name in relays}
        for _ in range(_ROUNDS):
            for kind, kept in _KINDS.items():
                for name, relay in relays.items():
                    for unit, value in relay.send_requests(kept).items():
                        rounds[name][f"{kind}_{unit}"].append(value)
        found: dict[str, dict[str, int]] = {}
        for name, relay in relays.items():
            found[name] = {kind: round(median(values)) for kind, values in rounds[name].items()}
            if name == _DIRECT:
                continue
            overload = _OVERLOAD * found[name]["new_per_cpu_second"]
            found[name]["failures_overload"] = relay.failures(overload, _OVERLOAD_SECONDS)
            time.sleep(_PAUSE_SECONDS)
            found[name]["failures_later"] = relay.failures(_LATER_RATE, _LATER_SECONDS)
    return found


def _start_envoy(cluster: PortsHarness, ports: Sequence[int], stack: ExitStack) -> Callable[[], list[int]]:
    """Start two relays in front of the tasks at these ports. Return a function that returns their processes."""
    pids = []
    link = (cluster.hosts[_EXIT].address, _ENVOY_LINK_PORT)
    configs = {
        _EXIT: _exit_config(link, [("127.0.0.1", port) for port in ports], cluster[_EXIT].state_dir / "certificates"),
        _ENTRY: _entry_config(link, cluster[_ENTRY].state_dir / "certificates"),
    }
    for name, config in configs.items():
        host = cluster.hosts[name]
        path = host.home / "envoy.json"
        path.write_text(json.dumps({"static_resources": config}))
        # The relays of swarmlab use one processor, too.
        words = ("envoy", "--config-path", str(path), "--concurrency", "1", "--disable-hot-restart")
        process = host.start(*words, log="envoy.log")
        stack.callback(process.wait)
        stack.callback(process.terminate)
        pids.append(process.pid)
    address = f"{cluster.hosts[_ENTRY].address}:{_ENVOY_PORT}"
    wait_until(lambda: _answers(cluster, address), "Envoy answers")
    return lambda: pids


def _answers(cluster: PortsHarness, address: str) -> bool:
    found = json.loads(cluster.run_clients(*client_program([address], 0.1, 100, 1, 1)))
    return not found["failures"]


def _entry_config(link: tuple[str, int], certificates: Path) -> dict[str, Any]:
    """Accept clients, and send their streams over one HTTP/2 connection."""
    proxy = {
        "@type": f"{_EXTENSIONS}.filters.network.tcp_proxy.v3.TcpProxy",
        "stat_prefix": "clients",
        "cluster": "nodes",
        "idle_timeout": "0s",
        "max_connect_attempts": 30,
        "tunneling_config": {"hostname": "tasks"},
    }
    windows = dict.fromkeys(("initial_stream_window_size", "initial_connection_window_size"), 2**31 - 1)
    options = {
        "@type": f"type.googleapis.com/{_HTTP_OPTIONS}",
        "explicit_http_config": {"http2_protocol_options": windows},
    }
    nodes = {
        **_cluster("nodes", [link]),
        "typed_extension_protocol_options": {_HTTP_OPTIONS: options},
        "transport_socket": _tls("UpstreamTlsContext", certificates),
    }
    return {"listeners": [_listener(("0.0.0.0", _ENVOY_PORT), "tcp", proxy)], "clusters": [nodes]}  # noqa: S104


def _exit_config(link: tuple[str, int], tasks: Iterable[tuple[str, int]], certificates: Path) -> dict[str, Any]:
    """Accept streams, and connect each to the next task."""
    route = {
        "match": {"connect_matcher": {}},
        "route": {
            "cluster": "tasks",
            "timeout": "0s",
            "upgrade_configs": [{"upgrade_type": "CONNECT", "connect_config": {}}],
        },
    }
    router = {"@type": f"{_EXTENSIONS}.filters.http.router.v3.Router"}
    manager = {
        "@type": f"{_EXTENSIONS}.filters.network.http_connection_manager.v3.HttpConnectionManager",
        "stat_prefix": "links",
        "codec_type": "HTTP2",
        "stream_idle_timeout": "0s",
        "http2_protocol_options": {"allow_connect": True, "max_concurrent_streams": 99999},
        "upgrade_configs": [{"upgrade_type": "CONNECT"}],
        "http_filters": [{"name": "router", "typed_config": router}],
        "route_config": {"virtual_hosts": [{"name": "tasks", "domains": ["*"], "routes": [route]}]},
    }
    tls = _tls("DownstreamTlsContext", certificates, {"require_client_certificate": True})
    return {"listeners": [_listener(link, "links", manager, tls)], "clusters": [_cluster("tasks", tasks)]}


def _listener(address: tuple[str, int], name: str, config: object, tls: object = None) -> dict[str, Any]:
    chain = {"filters": [{"name": name, "typed_config": config}]} | ({"transport_socket": tls} if tls else {})
    return {"address": _address(address), "filter_chains": [chain]}


def _cluster(name: str, addresses: Iterable[tuple[str, int]]) -> dict[str, Any]:
    endpoints = [{"endpoint": {"address": _address(address)}} for address in addresses]
    load = {"cluster_name": name, "endpoints": [{"lb_endpoints": endpoints}]}
    return {"name": name, "circuit_breakers": _LIMITS, "load_assignment": load}


def _address(address: tuple[str, int]) -> dict[str, Any]:
    return {"socket_address": {"address": address[0], "port_value": address[1]}}


def _tls(kind: str, certificates: Path, more: dict[str, Any] | None = None) -> dict[str, Any]:
    """Return TLS with the certificates of a node on both sides."""
    chain, key, root = (
        {"filename": str(certificates / name)} for name in ("swarm-node.crt", "swarm-node.key", "swarm-root-ca.crt")
    )
    common = {
        "tls_certificates": [{"certificate_chain": chain, "private_key": key}],
        "validation_context": {"trusted_ca": root},
        "alpn_protocols": ["h2"],
    }
    config = {"@type": f"{_EXTENSIONS}.transport_sockets.tls.v3.{kind}", "common_tls_context": common, **(more or {})}
    return {"name": "tls", "typed_config": config}
