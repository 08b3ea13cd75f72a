"""Measurements of many clients at one node: what others notice of them, and what those of UDP cost."""

import time
from collections import defaultdict
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from itertools import pairwise
from statistics import median
from typing import Any

from swarmlab.edges.network_address import to_address
from swarmlab.studies.bench.latency import latencies
from swarmlab.studies.bench.polling import wait_until
from swarmlab.studies.bench.ports.hosts_cluster import MANAGERS, NODES, SERVER, WEB, WORKERS, PortsHarness
from swarmlab.studies.bench.ports.outages import count_requests
from swarmlab.studies.bench.process_usage import processor_seconds

#: Measurements of each kind. The kinds have turns.
_ROUNDS = 5
#: Pause before a measurement, as a part of its length: the other clients start, and the previous ones leave.
_START_SHARE = 0.1
#: Clients that open connections and vanish, 10 times a second each; idle connections; and clients that wait for a task.
_VANISHING_RATE, _IDLE, _WAITING = 50 * 10, 2000, 1000
_SILENT_PORT, _UDP_PORT = 8083, 8084
_SLEEP = ("sleep", "infinity")
#: New clients of UDP in a second.
_UDP_RATE = 3000
#: Ports that nobody uses, and the time for the managers and relays to open them.
_UNUSED_PORTS, _SETTLE_SECONDS = "20000-20999", 5.0


def measure_clients(cluster: PortsHarness, port: int, rate: float, seconds: float) -> dict[str, Any]:
    """Measure requests to a node without tasks, alone and beside clients of other kinds, for so many seconds in total.

    Returns:
        {what the others do: the requests and failures of all rounds, and the median of the rounds' latencies}. alone:
        there are no others. vanishing: 50 clients send requests and reset their connections, 10 times a second each.
        idle: they keep 2,000 connections without a request. waiting: 1,000 wait for a task that does not accept.
        direct: there are no others, and the requests go straight to the tasks.
    """
    host = cluster.hosts[MANAGERS[0]].address
    address, silent = f"{host}:{port}", f"{host}:{_SILENT_PORT}"
    kinds: dict[str, Callable[[], AbstractContextManager[object]]] = {
        "direct": nullcontext,
        "alone": nullcontext,
        "vanishing": lambda: cluster.load([address], _VANISHING_RATE, kind="vanishing"),
        "idle": lambda: cluster.hold_connections(address, _IDLE, "answered"),
        "waiting": lambda: cluster.hold_connections(silent, _WAITING, "waiting"),
    }
    rounds: dict[str, dict[str, list[float]]] = {kind: defaultdict(list) for kind in kinds}
    length = seconds / _ROUNDS / len(kinds)
    with cluster.service("silent", f"{_SILENT_PORT}:80", _SLEEP):
        for _ in range(_ROUNDS):
            for kind, begin in kinds.items():
                addresses = list(cluster.servers(WEB).values()) if kind == "direct" else [address]
                with begin():
                    time.sleep(_START_SHARE * length)
                    requests = cluster.send_requests(addresses, rate, length)
                for name, value in count_requests(requests).items():
                    rounds[kind][name].append(value)
    return {
        kind: {name: median(values) if "latency" in name else sum(values) for name, values in found.items()}
        for kind, found in rounds.items()
    }


def measure_datagrams(cluster: PortsHarness, seconds: float) -> dict[str, Any]:
    """Measure new clients of UDP on the machine of their task, and then, for half the time, ports that nobody uses.

    Returns:
        clients, lost: those that sent a datagram, and those without an answer. latency_p50_ms, latency_p99_ms: of the
        others. cpu_us_first, cpu_us_last: processor time of the relay for each client, in the first and in the last
        quarter of the time. unused_ports_percent: part of a processor that the busiest relay takes with 1,000 unused
        ports. direct: the same clients straight to the task, for a twentieth of the time before and after.
    """
    node = WORKERS[0]
    address, placement = f"127.0.0.1:{_UDP_PORT}", ("--constraint", f"node.hostname=={node}")
    with cluster.service("datagrams", f"{_UDP_PORT}:53/udp", (*SERVER, "udp"), *placement) as tasks:
        wait_until(lambda: _answers(cluster, address, node), "the server answers datagrams")
        own = [f"127.0.0.1:{to_address(one).port}" for one in tasks.values()]
        send_direct = partial(cluster.send_requests, own, _UDP_RATE, seconds / 20, kind="udp", on=node)
        direct = send_direct()
        with cluster.load([address], _UDP_RATE, kind="udp", on=node) as load:
            samples = [_sample_relays(cluster, [node])]
            for _ in range(4):
                time.sleep(seconds / 4)
                samples.append(_sample_relays(cluster, [node]))
            requests = load.finish()
        direct += send_direct()
    costs = []
    for (start, before), (end, after) in pairwise(samples):
        clients = sum(start <= request.since < end for request in requests)
        costs.append(round(1e6 * (after[node] - before[node]) / clients))
    with cluster.service("unused", f"{_UNUSED_PORTS}:{_UNUSED_PORTS}/udp", _SLEEP):
        time.sleep(_SETTLE_SECONDS)
        start, before = _sample_relays(cluster, NODES)
        time.sleep(seconds / 2)
        end, after = _sample_relays(cluster, NODES)
    return {
        "clients": len(requests),
        "lost": sum(bool(request.failure) for request in requests),
        **latencies([request.until - request.since for request in requests if not request.failure]),
        "cpu_us_first": costs[0],
        "cpu_us_last": costs[-1],
        "unused_ports_percent": round(100 * max(after[name] - before[name] for name in NODES) / (end - start), 2),
        "direct": count_requests(direct),
    }


def _answers(cluster: PortsHarness, address: str, node: str) -> bool:
    """Return whether a few clients of UDP get an answer."""
    requests = cluster.send_requests([address], 10, 0.2, kind="udp", on=node)
    return bool(requests) and not any(request.failure for request in requests)


def _sample_relays(cluster: PortsHarness, nodes: Iterable[str]) -> tuple[float, dict[str, float]]:
    """Return the time, and the processor seconds so far of the relays of each node."""
    seconds = {name: sum(processor_seconds(cluster.relays(name)).values()) for name in nodes}
    return time.monotonic(), seconds
