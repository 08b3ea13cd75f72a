"""examples/dockercoins with Debian's Redis on three machines, whose services call each other by name."""

import json
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from interop.hosts import engine_programs

from swarmlab.studies.bench.engine_hosts import EngineHosts, missing_for_engines
from swarmlab.studies.bench.node_cluster import NodeCluster
from swarmlab.studies.bench.polling import STEP_SECONDS, wait_until

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("engines"), pytest.mark.timeout(600)]

COINS = Path(__file__).parents[3] / "examples" / "dockercoins"
NODES = MANAGER, *WORKERS = ("n1", "n2", "n3")
WAIT = ("--wait", "--timeout", f"{STEP_SECONDS:g}s")
REPLICAS = {"redis": 1, "rng": 1, "hasher": 1, "webui": 1, "worker": 2}


@pytest.fixture(scope="module")
def cluster() -> Iterator[NodeCluster]:
    if missing := missing_for_engines("nft", "redis-server"):
        pytest.skip(f"no overlay between hosts of their own without {missing}")
    # The addresses of the manual, which are also the first ones of the pool for networks.
    with EngineHosts(*NODES, network="10.0.0", mtu=1400, programs=engine_programs()) as hosts:
        hosts.start_engines(*NODES)
        for host in hosts:
            host.run("sh", str(COINS / "build.sh"), env={"PYTHON": sys.executable})
        made = NodeCluster(hosts)
        made.create("--dispatcher-heartbeat", "3s")
        made.cli("rebalance", "set", "allow=unpinned-image")  # as in the README of the example
        yield made


@contextmanager
def deployed(cluster: NodeCluster, strategy: str) -> Iterator[None]:
    """Run the stack under a strategy until the end of the context."""
    cluster.cli("strategy", "set", strategy)
    cluster.wait_nodes("Ready", *NODES)
    try:
        cluster.cli("stack", "deploy", *WAIT, "-c", str(COINS / "stack.yml"), "coins")
        yield
    finally:
        print(cluster.cli("stack", "ps", "coins", check=False), cluster.logs(), sep="\n")
        cluster.cli("stack", "rm", *WAIT, "coins")


def read_numbers(cluster: NodeCluster, node: str) -> dict[str, float]:
    """Return the numbers of the web page, from the published port of a node."""
    page = f"http://{cluster.hosts[node].address}:8000/json"
    return json.loads(cluster.hosts.add_router().run("timeout", "10", "busybox", "wget", "-q", "-O", "-", page))


def wait_counting(cluster: NodeCluster, *nodes: str) -> None:
    """Wait until each worker has mined again, and the page at each of these nodes shows more hashes."""
    for task in cluster.tasks("coins_worker"):
        host = cluster.hosts[task.host]
        wait_until(
            lambda host=host, task=task: "hashes/s" in host.docker("logs", "--since", "2s", task.container),
            f"{task} mines",
        )
    for node in nodes:
        first = wait_until(lambda node=node: read_numbers(cluster, node), f"the page answers at {node}")["hashes"]
        wait_until(lambda node=node, first=first: read_numbers(cluster, node)["hashes"] > first, "more hashes")
    wait_until(lambda: read_numbers(cluster, nodes[0])["coins"], "a coin")


def hosts_of(cluster: NodeCluster, replicas: dict[str, int]) -> set[str]:
    """Wait until the services have these numbers of tasks, and return their hosts."""
    return {task.host for name, number in replicas.items() for task in cluster.wait_tasks(f"coins_{name}", number)}


@pytest.mark.parametrize(("strategy", "spreads"), [("spread", True), ("binpack", False), ("optimal", False)])
def test_coins_are_mined(cluster, strategy, spreads):
    with deployed(cluster, strategy):
        wait_counting(cluster, *NODES)
        assert not spreads or hosts_of(cluster, REPLICAS) == set(NODES)
        assert "Redis version=" in cluster.cli("service", "logs", "coins_redis")


def test_under_rebalance_tasks_return_to_a_machine_that_had_lost_its_power(cluster):
    with deployed(cluster, "rebalance"):
        wait_counting(cluster, *NODES)
        assert hosts_of(cluster, REPLICAS) == set(NODES)
        replicas = REPLICAS | {"worker": 6}
        cluster.cli("service", "scale", *WAIT, "coins_worker=6")
        # The remaining workers have to find the new task of a service that they call.
        lost = max(hosts_of(cluster, {"redis": 1, "rng": 1, "hasher": 1}) - {MANAGER})
        others = [node for node in NODES if node != lost]
        cluster.power_off(lost)
        try:
            cluster.wait_nodes("Down", lost)
            assert hosts_of(cluster, replicas) == set(others)
            wait_counting(cluster, *others)
        finally:
            cluster.power_on(lost)

        def has_share() -> bool:
            return [task.host for task in cluster.tasks("coins_worker")] == sorted(2 * NODES)

        wait_until(has_share, f"{lost} has two workers again")
        wait_until(lambda: not cluster.json("rebalance", "status")["under_way"], "the moves have ended")
        wait_counting(cluster, *NODES)
