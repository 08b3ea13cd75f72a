"""Benchmark of overlay networks: traffic compared with Docker's overlay, and the times that changes take.

The Engines of three hosts run the tasks of swarmlab, and at the same time form a Docker Swarm on other ports.
"""

import json
import re
import time
from collections import defaultdict
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from functools import partial
from statistics import median
from typing import Any

from swarmlab import api
from swarmlab.studies.bench.cluster import ProgressCallback
from swarmlab.studies.bench.engine_hosts import EngineHosts, missing_for_engines
from swarmlab.studies.bench.node_cluster import NodeCluster, TaskContainer
from swarmlab.studies.bench.overlay_change import measure_change
from swarmlab.studies.bench.overlay_load import (
    CLIENT_FLAGS,
    IDLE,
    WEB_SERVER,
    find_virtual_address,
    send_load,
    to_monotonic,
)
from swarmlab.studies.bench.polling import wait_until

CASES = ("traffic", "new-task", "change")
PROGRAMS = ("iperf3", "wrk", "haproxy")
_NODES = _MANAGER, _CLIENT, _SERVER = ("n1", "n2", "n3")
_IMAGE, _NETWORK = "load:latest", "bench"
#: The name of the service on Docker's overlay, and of its figures.
_DOCKER = "docker"
#: The ports and the addresses of the Docker Swarm. swarmlab has the usual ones.
_DOCKER_PORT, _DOCKER_DATA_PORT, _DOCKER_POOL = 2378, 4790, "10.214.0.0/16"
_SERVERS = ("sh", "-c", f"iperf3 --server > /dev/null & {WEB_SERVER}")
_CONNECTIONS, _TASKS_PER_SERVICE = 32, 10
#: Connections per second from each node to a new task. The resolution of its time is the inverse.
_PROBE_RATE = 100
#: Time for the start of these clients, and for the new task's first answers. No command runs meanwhile.
_QUIET_SECONDS = 1.0

#: Runs a command in the container of a client, and returns its output.
_ClientCommand = Callable[..., str]


class OverlayBench(api.Value, frozen=True, kw_only=True):
    """Parameters of the benchmark."""

    cases: tuple[str, ...] = CASES
    rounds: int = 9
    #: Length of each measurement of traffic. The load tools take whole seconds.
    seconds: int = 3
    #: Size of the overlay whose changes are measured. It has ten tasks for each service.
    services: int = 500


def overlay_bench(bench: OverlayBench, progress: ProgressCallback) -> dict[str, Any]:
    """Return the parameters, the version of the Engines, and the figures of each case.

    Raises:
        StateError: This machine cannot have separate hosts, a task does not run or answer, or a request failed.
        RuntimeError: A command failed.
    """
    if missing := missing_for_engines("nft", *PROGRAMS):
        raise api.StateError(f"hosts with Docker Engines and load tools need {missing}")
    figures: dict[str, Any] = {"rounds": bench.rounds, "seconds": bench.seconds}
    if "change" in bench.cases:
        progress(f"changes among {bench.services} services")
        figures["change"] = measure_change(bench.services, _TASKS_PER_SERVICE * bench.services)
    if set(bench.cases) - {"change"}:
        figures |= _measure_on_engines(bench, progress)
    return figures


def _measure_on_engines(bench: OverlayBench, progress: ProgressCallback) -> dict[str, Any]:
    figures: dict[str, Any] = {}
    with EngineHosts(*_NODES) as hosts:
        progress(f"starting {len(_NODES)} nodes")
        hosts.start_engines(*_NODES)
        for host in hosts:
            host.import_busybox(_IMAGE, programs=PROGRAMS)
        figures["engine"] = hosts[_MANAGER].docker("version", "--format", "{{.Server.Version}}")
        cluster = NodeCluster(hosts)
        cluster.create()
        cluster.cli("network", "create", "--driver", "overlay", _NETWORK)
        _create_service(cluster, "client", "--mode", "global", *CLIENT_FLAGS, _IMAGE, *IDLE)
        clients = {task.host: task for task in cluster.wait_tasks("client", len(_NODES))}
        if "new-task" in bench.cases:
            figures["new_task_seconds"] = _measure_new_tasks(cluster, clients, bench, progress)
        if "traffic" in bench.cases:
            figures |= _measure_traffic(cluster, clients[_CLIENT], bench, progress)
    return figures


def _create_service(cluster: NodeCluster[EngineHosts], name: str, *words: str) -> None:
    cluster.cli("service", "create", "--name", name, "--network", _NETWORK, *words)


def _on(host: str) -> tuple[str, str]:
    return "--constraint", f"node.hostname=={host}"


def _wait_answer(run: _ClientCommand, server: str) -> None:
    wait_until(partial(run, "timeout", "2", "wget", "-q", "-O", "-", f"http://{server}/"), f"{server} answers")


# A new task


def _measure_new_tasks(
    cluster: NodeCluster[EngineHosts],
    clients: Mapping[str, TaskContainer],
    bench: OverlayBench,
    progress: ProgressCallback,
) -> dict[str, float]:
    """Start a task on one node after the other. Return the median and the longest time until it answers on all."""
    seconds = []
    for number in range(bench.rounds):
        name = f"new{number}"
        flags = ("--replicas", "0", *_on(_NODES[number % len(_NODES)]))
        _create_service(cluster, name, *flags, _IMAGE, "sh", "-c", WEB_SERVER)
        seconds.append(_time_first_task(cluster, clients, name))
        progress(f"new task {number + 1} of {bench.rounds}: {seconds[-1]:.3f} s")
        cluster.cli("service", "rm", name)
    return {"median": round(median(seconds), 3), "max": round(max(seconds), 3)}


def _time_first_task(cluster: NodeCluster[EngineHosts], clients: Mapping[str, TaskContainer], service: str) -> float:
    """Scale a service to one task. Return the time from its state `running` until the last node has an answer."""
    address = wait_until(partial(find_virtual_address, cluster, service), f"{service} has a virtual IP")
    with ExitStack() as stack:
        loads = [
            stack.enter_context(send_load(cluster, task, [f"{address}:80"], _PROBE_RATE)) for task in clients.values()
        ]
        time.sleep(_QUIET_SECONDS)
        cluster.cli("service", "scale", "--wait", f"{service}=1")
        time.sleep(_QUIET_SECONDS)
        for task in clients.values():
            _wait_answer(partial(cluster.exec, task), address)
        answers = [[request.until for request in load.finish() if not request.failure] for load in loads]
    if not all(answers):
        raise api.StateError(f"the clients on a node got no answer from {service}")
    [status] = [task["status"] for task in cluster.json("service", "ps", service)]
    return max(map(min, answers)) - to_monotonic(status["timestamp"])


# Traffic


def _measure_traffic(
    cluster: NodeCluster[EngineHosts], client: TaskContainer, bench: OverlayBench, progress: ProgressCallback
) -> dict[str, dict[str, float]]:
    """Return {figure: its median for each server, and the ratios to Docker's}."""
    progress("starting a Docker Swarm")
    clients = {_DOCKER: _start_docker_swarm(cluster.hosts)}
    for mode in ("dnsrr", "vip"):
        _create_service(cluster, mode, "--endpoint-mode", mode, *_on(_SERVER), _IMAGE, *_SERVERS)
        clients[mode] = partial(cluster.exec, client)
    for server, run in clients.items():
        _wait_answer(run, server)
    tools: dict[str, Callable[[_ClientCommand, str, int], float]] = {
        "gigabits_per_second": _run_iperf,
        "requests_per_second": _run_wrk,
        "connections_per_second": partial(_run_wrk, connection="close"),
    }
    values: dict[str, dict[str, list[float]]] = {figure: defaultdict(list) for figure in tools}
    servers = list(clients)
    for number in range(bench.rounds):
        progress(f"traffic: round {number + 1} of {bench.rounds}")
        for figure, tool in tools.items():
            for server in servers:
                values[figure][server].append(
                    tool(partial(clients[server], seconds=bench.seconds + 60), server, bench.seconds)
                )
        # Each is the first one equally often.
        servers.append(servers.pop(0))
    return {figure: _compare(by_server) for figure, by_server in values.items()}


def _compare(values: Mapping[str, list[float]]) -> dict[str, float]:
    """Ratios are taken within each round, since the speed of a machine drifts by more than the overlays differ."""
    medians = {server: median(rounds) for server, rounds in values.items()}
    ratios = {
        f"{server}_ratio": median(own / docker for own, docker in zip(rounds, values[_DOCKER], strict=True))
        for server, rounds in values.items()
        if server != _DOCKER
    }
    return {name: round(value, 2) for name, value in (medians | ratios).items()}


def _start_docker_swarm(hosts: EngineHosts) -> _ClientCommand:
    """Let the Engines form a swarm, with a server and a client on an overlay network. Return the client."""
    manager = hosts[_MANAGER]
    address = f"{manager.address}:{_DOCKER_PORT}"
    data_path = ("--data-path-port", str(_DOCKER_DATA_PORT), "--default-addr-pool", _DOCKER_POOL)
    manager.docker("swarm", "init", "--listen-addr", address, "--advertise-addr", address, *data_path)
    token = manager.docker("swarm", "join-token", "-q", "worker")
    for name in (_CLIENT, _SERVER):
        hosts[name].docker("swarm", "join", "--token", token, address)
    manager.docker("network", "create", "--driver", "overlay", _DOCKER)
    # Its virtual addresses need IPVS, which not every kernel has.
    create = ("service", "create", "--detach", "--no-resolve-image", "--network", _DOCKER, "--endpoint-mode", "dnsrr")
    manager.docker(*create, "--name", _DOCKER, *_on(_SERVER), _IMAGE, *_SERVERS)
    manager.docker(*create, "--name", "docker-client", *_on(_CLIENT), *CLIENT_FLAGS, _IMAGE, *IDLE)
    find = partial(hosts[_CLIENT].docker, "ps", "-q", "--filter", "label=com.docker.swarm.service.name=docker-client")
    return partial(hosts[_CLIENT].docker, "exec", wait_until(find, "the client of the Docker Swarm runs"))


def _run_iperf(run: _ClientCommand, server: str, seconds: int) -> float:
    """Return the gigabits per second that the server received over one TCP stream."""
    report = json.loads(run("iperf3", "--client", server, "--time", str(seconds), "--json"))
    if "error" in report:
        raise api.StateError(f"iperf3 to {server}: {report['error']}")
    return float(report["end"]["sum_received"]["bits_per_second"]) / 1e9


def _run_wrk(run: _ClientCommand, server: str, seconds: int, connection: str = "keep-alive") -> float:
    """Return the requests per second. `connection` is the value of that header."""
    flags = ("-t1", f"-c{_CONNECTIONS}", f"-d{seconds}s", "--timeout", "10s", "-H", f"Connection: {connection}")
    report = run("wrk", *flags, f"http://{server}:80/")
    rate = re.search(r"^Requests/sec: +([\d.]+)", report, re.MULTILINE)
    if rate is None or not float(rate[1]) or "Socket errors" in report or "Non-2xx" in report:
        raise api.StateError(f"requests to {server} failed: {report}")
    return float(rate[1])
