"""One service calls another over the overlay, 500 times a second by name and as often by a cached virtual address."""

import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

import pytest
from interop.hosts import engine_programs

from swarmlab.studies.bench.engine_hosts import EngineHosts, missing_for_engines
from swarmlab.studies.bench.node_cluster import NodeCluster
from swarmlab.studies.bench.overlay_load import (
    CLIENT_FLAGS,
    IDLE,
    WEB_SERVER,
    find_virtual_address,
    send_load,
    start_in_task,
    to_monotonic,
)
from swarmlab.studies.bench.polling import STEP_SECONDS, wait_until
from swarmlab.studies.bench.ports.outages import SentRequest

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("engines"), pytest.mark.timeout(600)]

#: All are managers. The client is not on the first leader.
NODES = ("n1", "n2", "n3")
CLIENT = "n2"
IMAGE = "web:latest"
RATE = 500
#: Load before an event and after it.
MARGIN_SECONDS = 2.0
#: A node process that was killed stays away for so long, which is too short for its node to be down.
ABSENCE_SECONDS = 2.0
WAIT = ("--wait", "--timeout", f"{STEP_SECONDS:g}s")
BUILD = Path(__file__).parents[3] / "examples" / "dockercoins" / "build.sh"
UDP_SERVER = """
import os, socket
server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
server.bind(("", 7000))
while True:
    server.sendto(os.environ["TASK"].encode(), server.recvfrom(100)[1])
"""


@pytest.fixture(scope="module")
def started() -> Iterator[NodeCluster]:
    if missing := missing_for_engines("nft", "haproxy"):
        pytest.skip(f"no overlay between hosts of their own without {missing}")
    with EngineHosts(*NODES, programs=engine_programs()) as hosts:
        hosts.start_engines(*NODES)
        for host in hosts:
            host.import_busybox(IMAGE, programs=["haproxy"])
            host.run("sh", str(BUILD), env={"PYTHON": sys.executable})
        cluster = NodeCluster(hosts, managers=3, flags=("--tick", "400"))
        cluster.create("--dispatcher-heartbeat", "3s")
        cluster.cli("rebalance", "set", "allow=unpinned-image")  # Each host has imported its own images.
        cluster.cli("network", "create", "--driver", "overlay", "net")
        create = ("service", "create", "--network", "net", "--restart-delay", "1s")
        pinned = ("--constraint", f"node.hostname=={CLIENT}")
        cluster.cli(*create, "--name", "client", *pinned, *CLIENT_FLAGS, IMAGE, *IDLE)
        # The server starts slowly, so a request before its first health check would fail.
        health = ("--health-cmd", "wget -q -O - 127.0.0.1", "--health-interval", "2s", "--health-retries", "10")
        updates = ("--update-monitor", "1s", "--stop-signal", "SIGUSR1")
        server = (IMAGE, "sh", "-c", f"sleep 1; {WEB_SERVER}")
        cluster.cli(*create, "--name", "web", "--replicas", "3", *health, *updates, *server)
        yield cluster


@pytest.fixture
def cluster(started: NodeCluster) -> Iterator[NodeCluster]:
    """The cluster with a task of `web` on each node. The output of a failed test has the logs."""
    started.wait_nodes("Ready", *NODES)
    started.wait_tasks("web", 3)
    if hosts_of(started, "web") != list(NODES):
        # A rebalance would avoid the nodes that earlier tests have lost.
        for replicas in (0, 3):
            started.cli("service", "scale", *WAIT, f"web={replicas}")
    assert hosts_of(started, "web") == list(NODES)
    yield started
    print(started.logs())


def hosts_of(cluster: NodeCluster, service: str) -> list[str]:
    return [task.host for task in cluster.tasks(service)]


def follower(cluster: NodeCluster) -> str:
    """Return a node that neither leads nor has the client."""
    leader = cluster.leader().name
    return next(name for name in reversed(NODES) if name not in (leader, CLIENT))


@contextmanager
def load(cluster: NodeCluster, rate: int = RATE) -> Iterator[list[SentRequest]]:
    """Send requests during the context. The list has the failed ones afterwards."""
    [client] = cluster.wait_tasks("client", 1)
    addresses = ("web:80", f"{find_virtual_address(cluster, 'web')}:80")
    failed: list[SentRequest] = []
    with ExitStack() as stack:
        runs = [stack.enter_context(send_load(cluster, client, [address], rate)) for address in addresses]
        time.sleep(MARGIN_SECONDS)
        start = time.monotonic()
        yield failed
        end = time.monotonic()
        time.sleep(MARGIN_SECONDS)
        for address, run in zip(addresses, runs, strict=True):
            requests = run.finish()
            failed += [request for request in requests if request.failure]
            longest = max(request.until - request.since for request in requests)
            print(f"{address}: {len(requests)} requests, the longest took {longest:.2f} s")
            assert len(requests) >= rate * (end - start), "the clients were too slow for the rate"
    seconds = Counter((int(request.since - start), request.address, request.failure) for request in failed)
    print(f"the event took {end - start:.1f} s; failures by its second:", *sorted(seconds.items()), sep="\n")


@contextmanager
def no_failures(cluster: NodeCluster, rate: int = RATE) -> Iterator[None]:
    with load(cluster, rate) as failed:
        yield
    assert len(failed) == 0


@contextmanager
def killed(cluster: NodeCluster, name: str) -> Iterator[None]:
    """Kill a node process, and start it again at the end of the context."""
    cluster[name].kill()
    try:
        yield
    finally:
        cluster.start(name)
    cluster.wait_nodes("Ready", *NODES)


@contextmanager
def drained(cluster: NodeCluster, name: str) -> Iterator[None]:
    try:
        cluster.cli("node", "drain", *WAIT, name)
        yield
    finally:
        cluster.cli("node", "update", "--availability", "active", name)


@contextmanager
def without_power(cluster: NodeCluster, name: str) -> Iterator[float]:
    """Cut the power of a host until the end of the context. Yield the time at which its node became down."""
    cluster.power_off(name)
    try:
        cluster.wait_nodes("Down", name)
        [node] = [node for node in cluster.json("node", "ls") if node["description"]["hostname"] == name]
        yield to_monotonic(node["meta"]["updated_at"])
    finally:
        cluster.power_on(name)
    cluster.wait_nodes("Ready", name)


def test_a_scale_loses_no_request(cluster):
    with no_failures(cluster):
        for replicas in (6, 1, 3):
            cluster.cli("service", "scale", *WAIT, f"web={replicas}")


def test_closed_connections_and_frames_leave_no_entries(cluster):
    """The Engine would delete them with an ended container, and hit new connections with the same ports."""
    with no_failures(cluster):
        pass
    entries = partial(cluster.hosts[CLIENT].run, "cat", "/proc/net/nf_conntrack")
    kinds = (f"dst={find_virtual_address(cluster, 'web')} ", "dport=4789 ")
    wait_until(lambda: sum(map(entries().count, kinds)) < 50, "the entries have gone", seconds=10)


@pytest.mark.parametrize("order", ["stop-first", "start-first"])
def test_an_update_loses_no_request(cluster, order):
    before = set(cluster.tasks("web"))
    with no_failures(cluster):
        cluster.cli("service", "update", *WAIT, "--force", "--update-order", order, "web")
    assert before.isdisjoint(cluster.wait_tasks("web", 3))


def test_a_drain_and_a_rebalance_lose_no_request(cluster):
    with no_failures(cluster):
        with drained(cluster, "n3"):
            assert "n3" not in {task.host for task in cluster.wait_tasks("web", 3)}

        def rebalance() -> bool:
            """A task may move only when it has run for some seconds."""
            cluster.cli("rebalance", "apply", *WAIT)
            return hosts_of(cluster, "web") == list(NODES)

        wait_until(rebalance, "each node has a task")


@pytest.mark.parametrize("replicas", [3, 1])
def test_emptying_a_node_loses_no_request(cluster, replicas):
    cluster.cli("service", "update", *WAIT, "--update-order", "start-first", "--replicas", str(replicas), "web")
    cluster.wait_tasks("web", replicas)
    name = max(hosts_of(cluster, "web"))
    cluster.cli("node", "update", "--availability", "pause", name)
    try:
        with no_failures(cluster, rate=50):
            # The client is tied to its node, so the command fails there, after it has moved the server.
            cluster.cli("rebalance", "apply", "--empty", name, check=name != CLIENT)
        assert name not in {task.host for task in cluster.wait_tasks("web", replicas)}
    finally:
        cluster.cli("node", "update", "--availability", "active", name)
        cluster.cli("service", "scale", *WAIT, "web=3")


@pytest.mark.parametrize("role", ["server", "client", "leader"])
def test_a_killed_node_process_loses_no_request(cluster, role):
    name = {"server": follower(cluster), "client": CLIENT, "leader": cluster.leader().name}[role]
    with no_failures(cluster):
        with killed(cluster, name):
            time.sleep(ABSENCE_SECONDS)
            if role == "leader":
                wait_until(lambda: cluster.leader().name != name, "another manager leads")
        # The node process applies the state again.
        time.sleep(MARGIN_SECONDS)


def test_no_request_fails_while_the_node_of_a_server_becomes_down_and_returns(cluster):
    """Its container goes on until the node process returns and stops it."""
    name = follower(cluster)
    [old] = [task for task in cluster.tasks("web") if task.host == name]
    with no_failures(cluster):
        with killed(cluster, name):
            cluster.wait_nodes("Down", name)
            assert old not in cluster.wait_tasks("web", 3)
        wait_until(lambda: old.container not in cluster.hosts[name].docker("ps", "-q", "--no-trunc"), "it has stopped")


def test_no_request_fails_while_the_node_of_the_client_becomes_down(cluster):
    """The load ends before the node process returns, which stops the client."""
    with ExitStack() as afterwards, no_failures(cluster):
        afterwards.enter_context(killed(cluster, CLIENT))
        cluster.wait_nodes("Down", CLIENT)
        cluster.wait_tasks("web", 3)


def test_failures_end_within_two_seconds_after_a_node_without_power_is_down(cluster):
    """The load goes on while the task is replaced, and while the host returns."""
    with load(cluster) as failed, without_power(cluster, follower(cluster)) as down:
        cluster.wait_tasks("web", 3)
    assert failed, "the host had a task"
    last = max(request.since for request in failed) - down
    print(f"the last failed request began {last:.2f} s after the node was down")
    assert last <= 2.0


def test_a_udp_flow_follows_its_service(cluster):
    """One socket gets answers from each new task: after an update, a drain and a loss of power."""
    flags = ("--network", "net", "--env", "TASK={{.Task.ID}}", "--stop-signal", "SIGKILL", "--restart-delay", "1s")
    elsewhere = ("--constraint", f"node.hostname!={CLIENT}", "--update-monitor", "1s")
    cluster.cli("service", "create", "--name", "udp", *flags, *elsewhere, "dockercoins", "python3", "-c", UDP_SERVER)
    [client] = cluster.wait_tasks("client", 1)
    seen = cluster.wait_tasks("udp", 1)
    address = find_virtual_address(cluster, "udp")
    with start_in_task(cluster, client, str(Path(__file__).with_name("udp_flow.py")), address, "7000") as flow:

        def wait_answer() -> None:
            def has_answered() -> bool:
                flow.send(b"")
                answers = flow.receive()
                assert answers is not None, "the client has ended"
                return seen[-1].id in answers.decode().split()

            # Well below the 30 s after which the kernel forgets an idle flow.
            wait_until(has_answered, f"task {len(seen)} answers", seconds=10)

        def follow() -> None:
            seen.extend(wait_until(lambda: set(cluster.tasks("udp")) - set(seen), "a new task runs"))
            wait_answer()

        wait_answer()
        cluster.cli("service", "update", "--force", "udp")
        follow()
        with drained(cluster, seen[-1].host):
            follow()
        with without_power(cluster, seen[-1].host):
            follow()
    cluster.cli("service", "rm", "udp")


def test_an_unhealthy_task_is_withdrawn_before_it_stops(cluster):
    sick = cluster.tasks("web")[-1]
    with no_failures(cluster):
        cluster.exec(sick, "rm", "/bin/sh")  # The health check needs it.
        wait_until(lambda: sick not in cluster.tasks("web"), "it has stopped")


def test_the_tasks_of_a_stopped_engine_get_no_connections(cluster):
    host = cluster.hosts[follower(cluster)]
    [ended] = [task for task in cluster.tasks("web") if task.host == host.name]
    host.stop_engine()
    try:
        wait_until(lambda: "its Docker Engine does not answer" in cluster.cli("doctor", check=False), "doctor says so")
    finally:
        with no_failures(cluster):
            host.start_engine()
            wait_until(lambda: ended not in cluster.tasks("web"), "its task has ended")
    wait_until(lambda: "Engine does not answer" not in cluster.cli("doctor", check=False), "the trouble has left")


def test_a_leave_loses_no_request(cluster):
    """This is the last test."""
    with no_failures(cluster):
        cluster.cli("swarm", "leave", "--force", on=follower(cluster))
