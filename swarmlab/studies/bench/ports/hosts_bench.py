"""Benchmark of a published port between machines: requests that fail while nodes, relays and networks do.

Three managers and three workers are node processes on hosts of their own, and so are the clients.
"""

import asyncio
import os
import signal
import time
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any

from swarmlab import api
from swarmlab.studies.bench.cluster import ProgressCallback
from swarmlab.studies.bench.host_node import SWARMLAB
from swarmlab.studies.bench.polling import STEP_SECONDS, wait_until
from swarmlab.studies.bench.ports.hosts import NetworkHost, NetworkHosts, missing_tools
from swarmlab.studies.bench.ports.hosts_capacity import measure_capacity
from swarmlab.studies.bench.ports.hosts_clients import measure_clients, measure_datagrams
from swarmlab.studies.bench.ports.hosts_cluster import CLIENTS, MANAGERS, NODES, SERVER, WEB, WORKERS, PortsHarness
from swarmlab.studies.bench.ports.hosts_streams import measure_streams
from swarmlab.studies.bench.ports.outages import Outage, SentRequest, count_requests, record_outage, summarize_requests

#: Not events, but measurements of the relays alone.
_MEASUREMENTS = ("clients", "datagrams", "capacity", "streams")
EVENTS = (
    *("quiet", "relays", "leader", "power", "partition", "certificates", "update", "drain", "rebalance"),
    *("power-of-all", *_MEASUREMENTS),
)
#: The event that needs another version. It is the first one.
UPGRADE = "upgrade"
_PORT = 8080
#: Length of the requests straight to the tasks, before an event and after it, as a part of its shortest length.
_DIRECT_SHARE = 0.1
#: Time from the start of the clients to the event, and from its end to that of the clients.
_LEAD_SECONDS, _TAIL_SECONDS = 4.0, 4.0
#: Length of a loss of power, and of a partition.
_POWER_SECONDS, _PARTITION_SECONDS = 25.0, 30.0
_WAIT = ("--wait", "--timeout", f"{STEP_SECONDS:g}s")


class HostsBench(api.Value, frozen=True, kw_only=True):
    """Parameters of the benchmark."""

    #: New connections per second. Each carries one request.
    rate: int = 500
    #: Shortest measurement of each event.
    seconds: float = 60.0
    replicas: int = 6
    events: tuple[str, ...] = EVENTS
    #: The command of the version that `UPGRADE` replaces.
    earlier: str = ""


async def hosts_bench(bench: HostsBench, progress: ProgressCallback) -> dict[str, Any]:
    """Measure the events one after the other.

    Returns:
        The parameters, and for each event the requests, the failures by what explains them, the latencies of the
        others, and the processor seconds of all relays. `direct` has the same requests straight to the tasks, before
        and after the event.

    Raises:
        StateError: This machine cannot have separate hosts, or the cluster did not do in time what an event asks for.
    """
    if missing := missing_tools():
        raise api.StateError(f"hosts of their own need {missing}")
    try:
        return await asyncio.to_thread(_measure_all, bench, progress)
    except RuntimeError as error:  # A command has failed.
        raise api.StateError(str(error)) from error


def _measure_all(bench: HostsBench, progress: ProgressCallback) -> dict[str, Any]:
    found: dict[str, Any] = {name: getattr(bench, name) for name in ("rate", "seconds", "replicas")}
    with NetworkHosts(NetworkHost, *NODES, CLIENTS) as hosts:
        cluster = PortsHarness(hosts, len(MANAGERS), nodes=NODES, executor="process", program=bench.earlier)
        progress(f"starting {len(NODES)} nodes")
        # Otherwise the clients would run out of ports.
        hosts[CLIENTS].run("sysctl", "-w", "net.ipv4.tcp_tw_reuse=1")
        cluster.create()
        run = _HostsRun(cluster, bench)
        run.start_service()
        measurements: dict[str, Callable[[], dict[str, Any]]] = {
            "clients": lambda: measure_clients(cluster, _PORT, bench.rate, bench.seconds),
            "datagrams": lambda: measure_datagrams(cluster, bench.seconds),
            "capacity": lambda: measure_capacity(cluster),
            "streams": lambda: measure_streams(cluster, bench.seconds),
        }
        for event in bench.events:
            if event in measurements:
                progress(f"measuring {event}")
                found[event] = measurements[event]()
                continue
            found[event] = run.measure(event)
            progress(f"{event}: {found[event]['failures']} of {found[event]['requests']} requests failed")
    return found


class _HostsRun:
    """A published service, and the events that happen to its cluster."""

    def __init__(self, cluster: PortsHarness, bench: HostsBench) -> None:
        self._cluster, self._bench = cluster, bench
        self._outages: list[Outage] = []
        self._events: Mapping[str, Callable[[], object]] = {
            UPGRADE: self._upgrade,
            "quiet": lambda: None,
            "relays": self._kill_relays,
            "leader": self._kill_leader,
            "power": lambda: self._lose_power([WORKERS[0]]),
            "partition": self._partition,
            "certificates": lambda: cluster.cli("swarm", "ca", "--rotate", "--quiet"),
            "update": lambda: cluster.cli("service", "update", "--force", *_WAIT, WEB),
            "drain": self._drain,
            "rebalance": lambda: cluster.cli("rebalance", "apply", *_WAIT),
            "power-of-all": lambda: self._lose_power(NODES),
        }

    def start_service(self) -> None:
        """Publish a service whose tasks are on the workers."""
        flags = ["--name", WEB, "--replicas", str(self._bench.replicas), "--publish", f"{_PORT}:80"]
        flags += ["--constraint", "node.role==worker", "--update-order", "start-first", "--update-parallelism", "1"]
        self._cluster.cli("service", "create", *_WAIT, *flags, "any", *SERVER)

    def measure(self, event: str) -> dict[str, Any]:
        """Return the result of the clients while an event happens."""
        if event == "rebalance":
            self._drain()
        self._cluster.settle(self._bench.replicas)
        self._outages.clear()
        direct = self._send_direct()
        used, start, tasks = self._cluster.relay_seconds(), time.monotonic(), self._cluster.servers(WEB).keys()
        with self._cluster.load([self._address(name) for name in NODES], self._bench.rate) as load:
            time.sleep(_LEAD_SECONDS)
            begin = time.monotonic()
            self._events[event]()
            known = self._cluster.settle(self._bench.replicas)
            time.sleep(max(_TAIL_SECONDS, start + self._bench.seconds - time.monotonic()))
            requests = load.finish()
        after = self._cluster.relay_seconds()
        seconds = sum(after.values()) - sum(used[pid] for pid in used.keys() & after.keys())
        return {
            "new_tasks": len(self._cluster.servers(WEB).keys() - tasks),
            **summarize_requests(requests, self._outages, begin, known),
            "relay_cpu_seconds": round(seconds, 2),
            "direct": count_requests([*direct, *self._send_direct()]),
        }

    def _send_direct(self) -> list[SentRequest]:
        """Return requests straight to the tasks."""
        addresses = list(self._cluster.servers(WEB).values())
        return self._cluster.send_requests(addresses, self._bench.rate, _DIRECT_SHARE * self._bench.seconds)

    def _address(self, name: str) -> str:
        return f"{self._cluster.hosts[name].address}:{_PORT}"

    # Events

    def _upgrade(self) -> None:
        """Restart one node process after the other with this version. Its tasks end with it."""
        for name, node in self._cluster.members.items():
            earlier = set(self._cluster.relays(name))
            node.program, node.stop_seconds = SWARMLAB, STEP_SECONDS
            node.stop()
            node.start(wait=True)
            self._cluster.settle(self._bench.replicas)
            wait_until(partial(self._have_ended, name, earlier), f"the earlier relay of {name} has ended")

    def _have_ended(self, name: str, relays: set[int]) -> bool:
        return relays.isdisjoint(self._cluster.relays(name))

    def _kill_relays(self) -> None:
        """Kill one relay after the other."""
        for name in NODES:
            for pid in self._cluster.relays(name):
                self._outages.append(record_outage(partial(os.kill, pid, signal.SIGKILL)))
            time.sleep(1.0)

    def _kill_leader(self) -> None:
        """Kill the node process of the leader. Its relay and its tasks go on."""
        leader = self._cluster.leader()
        leader.kill()
        time.sleep(_LEAD_SECONDS)
        leader.start(wait=True)

    def _lose_power(self, names: Iterable[str]) -> None:
        """Disconnect hosts and kill all their processes, and start them again later."""
        hosts = self._cluster.hosts
        for name in names:
            self._outages.append(record_outage(partial(hosts.cut, hosts[name]), [self._address(name)]))
        for name in names:
            hosts[name].kill_all()
        time.sleep(_POWER_SECONDS)
        for name in names:
            hosts.cut(hosts[name], cut=False)
            self._cluster[name].start()

    def _partition(self) -> None:
        hosts, name = self._cluster.hosts, WORKERS[1]
        self._outages.append(record_outage(lambda: hosts.cut(hosts[name]), [self._address(name)]))
        time.sleep(_PARTITION_SECONDS)
        hosts.cut(hosts[name], cut=False)

    def _drain(self) -> None:
        """Drain a node. Afterwards it takes tasks again, but stays empty until a rebalance."""
        self._cluster.cli("node", "drain", "--wait", WORKERS[2])
        self._cluster.cli("node", "update", "--availability", "active", WORKERS[2])
