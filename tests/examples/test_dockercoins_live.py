"""The example dockercoins on a cluster, as users start it: its page is at a published port."""

import json
import urllib.error
import urllib.request
from collections import Counter
from pathlib import Path

import pytest
from support.free_ports import free_port
from support.live_cluster import live_cluster
from support.waiting import wait_until

from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate

STACK = Path(__file__).resolve().parents[2] / "examples" / "dockercoins" / "stack.yml"
#: Lets processes find each other at free ports, since another cluster may have the usual ones.
PORTS = """
services:
  redis: {{ports: !override ["{redis}:8003"]}}
  rng: {{ports: !override ["{rng}:8001"]}}
  hasher: {{ports: !override ["{hasher}:8002"]}}
  worker: {{environment: ["REDIS=127.0.0.1:{redis}", "RNG=127.0.0.1:{rng}", "HASHER=127.0.0.1:{hasher}"]}}
  webui: {{environment: ["REDIS=127.0.0.1:{redis}"], ports: !override ["{webui}:8000"]}}
"""


def numbers(port: int) -> dict[str, float]:
    """Return the numbers of the page; the relay connects to its task."""
    with urllib.request.urlopen(f"http://localhost:{port}/json", timeout=30) as response:
        return json.load(response)


def is_mining(port: int) -> bool:
    """Return whether there are hashes. The port is closed until the program of the page listens."""
    try:
        return numbers(port)["hashes"] > 0
    except urllib.error.URLError:
        return False


@pytest.mark.long
def test_more_workers_mine_faster(tmp_path: Path) -> None:
    """Plain processes on three nodes, connected by published ports alone."""
    ports = {name: free_port() for name in ("redis", "rng", "hasher", "webui")}
    (tmp_path / "ports.yml").write_text(PORTS.format(**ports))

    def speed() -> float:
        """Return the hashes per second."""
        first = numbers(ports["webui"])
        wait_until(lambda: numbers(ports["webui"])["now"] > first["now"] + 1, lambda: "no later numbers", pause=0.2)
        last = numbers(ports["webui"])
        return (last["hashes"] - first["hashes"]) / (last["now"] - first["now"])

    with live_cluster(tmp_path / "cluster", "--executor", "process", "--workers", "3", "--metrics", "off") as cluster:
        cluster.ok("stack", "deploy", "--wait", "-c", str(STACK), "-c", str(tmp_path / "ports.yml"), "coins")
        wait_until(lambda: is_mining(ports["webui"]), lambda: cluster.log.read_text()[-2000:], pause=0.2)
        before = speed()
        cluster.ok("service", "scale", "--wait", "coins_worker=8")
        wait_until(lambda: speed() > 1.5 * before, lambda: f"{speed()} hashes per second after {before}")


def count_on_nodes(tasks: list[tuple[str, str]]) -> dict[str, list[int]]:
    """Return the sorted numbers of (service, node) pairs on the nodes, by service and in all. Random ids break ties."""
    nodes = {name: [node for own, node in tasks if own == name] for name, _ in tasks}
    return {name: sorted(Counter(own).values()) for name, own in {**nodes, "": [node for _, node in tasks]}.items()}


@pytest.mark.parametrize("strategy", ["spread", pytest.param("binpack", marks=pytest.mark.long)])
def test_the_simulation_places_as_a_cluster_does(tmp_path: Path, strategy: str) -> None:
    ports = tmp_path / "ports.yml"
    ports.write_text(PORTS.format(**{name: free_port() for name in ("redis", "rng", "hasher", "webui")}))
    flags = "--executor", "process", "--workers", "3", "--metrics", "off", "--strategy", strategy
    with live_cluster(tmp_path / "cluster", *flags) as cluster:
        cluster.ok("stack", "deploy", "--wait", "-c", str(STACK), "-c", str(ports), "coins")
        lines = cluster.ok(
            "stack", "ps", "coins", "--filter", "desired-state=running", "--format", "{{.Name}} {{.Node}}"
        )
        nodes = cluster.ok("node", "ls", "--format", "{{.Availability}}").lower().split().count("active")
    live = [(name.partition(".")[0], node) for name, node in map(str.split, lines.splitlines())]
    clusters = []
    run = Run(workload=f"{STACK}?name=coins", cluster=f"{nodes}x4cpu/8GiB", strategy=strategy)
    simulate(run, watch=lambda cluster, _: clusters.append(cluster))
    simulated = [(task.service_annotations.name, task.node_id) for task in clusters[0].view.tasks()]
    assert count_on_nodes(simulated) == count_on_nodes(live)
