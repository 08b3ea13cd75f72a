"""Plan and apply moves of real tasks, like an operator, with a strategy that moves nothing by itself."""

import json
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import docker
import pytest
from support.docker_engine import TEST_IMAGE
from support.live_cluster import LiveCluster, live_cluster
from support.waiting import wait_until

from swarmlab.api import RebalanceOrder
from swarmlab.cli.rebalance.commands import plan_document
from swarmlab.plugin_host.discovery.loading import with_default_plugins
from swarmlab.plugin_host.host import Host
from swarmlab.sim import SimCluster, load_scenario, play_scenario

SCENARIO = """
description: Five nodes, two of which are away when twelve tasks are made, and return.
source: moby/moby#25353
strategies: [spread]
nodes: [{name: w, count: 5}]
events:
  - {at: 5s, stop: w4}
  - {at: 5s, stop: w5}
  - {at: 60s, deploy: {web: {replicas: 12}}}
  - {at: 80s, start: w4}
  - {at: 80s, start: w5}
until: 120s
"""


def masked(plan: dict[str, Any], hostnames: dict[str, str]) -> bytes:
    """Return the plan as bytes, with numbers for ids and names of nodes, and without the index and notes on images."""
    seen: dict[str, str] = {}

    def name(kind: str, text: str) -> str:
        count = sum(value.startswith(kind) for value in seen.values())
        return seen.setdefault(text, f"{kind}{count + 1}")

    for move in plan["moves"]:
        for key, kind in (("task", "task"), ("service", "service"), ("from", "node"), ("to", "node")):
            move[key] = name(kind, move[key])
    by_hostname = {hostname: seen[node] for node, hostname in hostnames.items() if node in seen}
    for move in plan["moves"]:
        move["reason"] = " ".join(by_hostname.get(word, word) for word in move["reason"].split(" "))
    plan["check_index"], plan["notes"] = 0, []
    return json.dumps(plan, indent=2).encode()


def simulated(folder: Path) -> bytes:
    """Return the plan of a simulated cluster with the same events."""
    path = folder / "thread.yml"
    path.write_text(SCENARIO)
    worlds: list[SimCluster] = []
    host = Host.load("spread", with_default_plugins(()), strict=True)
    play_scenario(load_scenario(path), host, "thread", 3, follow=worlds.append)
    plan = plan_document(worlds[0].manager.rebalance_plan(RebalanceOrder()))
    nodes = {node.id: node.description.hostname for node in worlds[0].view.nodes() if node.description is not None}
    return masked(plan, nodes)


def crowded(cluster: LiveCluster, image: str) -> None:
    """Create twelve tasks on three nodes, and restart two empty nodes."""
    # The cluster answers before all its workers are ready. On a busy machine, the tasks would all be on the first one.
    wait_until(lambda: ready_workers(cluster) == 5, lambda: cluster.ok("node", "ls"), pause=0.1)
    cluster.ok("rebalance", "set", "min-age=0s")
    for name in ("w4", "w5"):
        cluster.ok("node", "stop", name, "--wait")
    flags = ("--name", "web", "--replicas", "12", "--stop-signal", "SIGKILL", "--wait")
    cluster.ok("service", "create", *flags, image, "sleep", "1000")
    for name in ("w4", "w5"):
        cluster.ok("node", "start", name, "--wait")


def ready_workers(cluster: LiveCluster) -> int:
    nodes = json.loads(cluster.ok("node", "ls", "--filter", "role=worker", "-o", "json"))
    return sum(node["status"]["state"] == "ready" for node in nodes)


def running(cluster: LiveCluster) -> dict[str, str]:
    """Return {running task: its node}."""
    tasks = json.loads(cluster.ok("service", "ps", "web", "-o", "json", "--filter", "desired-state=running"))
    return {task["id"]: task["node_id"] for task in tasks if task["status"]["state"] == "running"}


def counts(tasks: dict[str, str]) -> list[int]:
    nodes = list(tasks.values())
    return sorted(nodes.count(node) for node in set(nodes))


def check_plan_and_apply(cluster: LiveCluster, folder: Path) -> dict[str, Any]:
    """Check that exactly four moves are made, once. Return the plan as JSON."""
    before = running(cluster)
    assert counts(before) == [4, 4, 4]
    text = cluster.ok("rebalance", "plan", "-o", "json")
    plan: dict[str, Any] = json.loads(text)
    assert list(plan) == ["moves", "lower_bound", "imbalance_before", "imbalance_after", "check_index", "kept", "notes"]
    assert [list(move) for move in plan["moves"]] == [
        ["task", "service", "from", "to", "reason", "gain", "cost", "order"]
    ] * 4
    assert plan["lower_bound"] == 4
    assert running(cluster) == before
    nodes = json.loads(cluster.ok("node", "ls", "-o", "json"))
    hostnames = {node["id"]: node["description"]["hostname"] for node in nodes}
    assert masked(json.loads(text), hostnames) == simulated(folder)
    file = folder / "plan.json"
    file.write_text(text)
    done = json.loads(cluster.ok("rebalance", "apply", str(file), "--wait", "-q", "-o", "json"))
    assert (done["state"], done["moved"], done["failed"]) == ("done", 4, 0)
    after = running(cluster)
    assert counts(after) == [2, 2, 2, 3, 3]
    moved = {move["task"] for move in plan["moves"]}
    assert set(before) - set(after) == moved
    assert len(set(after) - set(before)) == 4
    again = cluster.run("rebalance", "apply", str(file))
    assert again.code == 5, again.err
    assert "stale, and nothing was done" in again.err
    assert json.loads(cluster.ok("rebalance", "plan", "-o", "json"))["moves"] == []
    return plan


@pytest.fixture
def own_image(engine_at: str) -> Iterator[str]:
    """Return the test image under a unique name, which identifies the containers of one test."""
    repository, tag = "swarmlab-test/rebalance", uuid.uuid4().hex
    client = docker.APIClient(base_url=engine_at, version="auto")
    client.tag(TEST_IMAGE, repository, tag)
    yield f"{repository}:{tag}"
    client.remove_image(f"{repository}:{tag}")
    client.close()


def containers(engine: str, image: str) -> set[str]:
    """Return the ids of the running containers."""
    client = docker.APIClient(base_url=engine, version="auto")
    try:
        # The filter `ancestor` would also find containers of other tests, whose image has the same content.
        return {found["Id"] for found in client.containers() if found["Image"] == image}
    finally:
        client.close()


@pytest.mark.long
@pytest.mark.docker
def test_moby_25353_on_containers(tmp_path: Path, engine_at: str, own_image: str) -> None:
    """Four moves, no other restart, and the same plan, byte for byte, as in a simulation."""
    with live_cluster(tmp_path / "live", "--executor", "docker", "--workers", "5") as cluster:
        crowded(cluster, own_image)
        before = containers(engine_at, own_image)
        assert len(before) == 12
        check_plan_and_apply(cluster, tmp_path)
        assert cluster.ok("events", "--filter", "name=restarted", "-o", "jsonl") == ""
        # A move is complete when the new task runs. The Engine may stop the old one later.
        wait_until(lambda: len(containers(engine_at, own_image)) == 12, lambda: f"{containers(engine_at, own_image)}")
        assert len(before & containers(engine_at, own_image)) == 8
