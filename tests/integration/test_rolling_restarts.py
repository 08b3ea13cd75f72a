"""Rolling restarts with real containers on a busy machine, with zones, usage, a global service and a tied pair."""

import asyncio
import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.docker_engine import TEST_IMAGE
from support.live_cluster import LiveCluster, live_cluster
from support.waiting import wait_until

from swarmlab.edges.grpc.client import Client

TIMEOUT_SECONDS = 900
pytestmark = [pytest.mark.long, pytest.mark.docker, pytest.mark.timeout(TIMEOUT_SECONDS)]

ZONES = {"w1": "east", "w2": "east", "w3": "west", "w4": "west"}
REPLICAS = 4
ZONED = ("--replicas", str(REPLICAS), "--label", "swarmlab.zone=true")
SERVICES = {
    "logs": ("--mode", "global"),
    "cache": ZONED,
    "web": (*ZONED, "--label", "swarmlab.affinity.1=service==cache"),
}
#: Ends with its parent or after the timeout, so a killed test leaves no load behind.
BUSY_LOOP = f"""
import os, time
parent, deadline = os.getppid(), time.monotonic() + {TIMEOUT_SECONDS}
while os.getppid() == parent and time.monotonic() < deadline:
    pass
"""


@pytest.fixture
def _busy_machine() -> Iterator[None]:
    processes = [subprocess.Popen([sys.executable, "-c", BUSY_LOOP]) for _ in range(4)]
    yield
    for process in processes:
        process.kill()
        process.wait()


def list_running(cluster: LiveCluster, service: str) -> dict[str, str]:
    """Return {running task: name of its node}."""
    tasks = json.loads(cluster.ok("service", "ps", service, "-o", "json", "--filter", "desired-state=running"))
    return {task["id"]: task["node"] for task in tasks if task["status"]["state"] == "running"}


async def list_measured_tasks(cluster: LiveCluster) -> set[str]:
    async with Client(cluster.socket) as client:
        return {sample.task_id for sample in await client.usage()}


def wait_for_pair(cluster: LiveCluster, node: str, turn: int, *, is_on_node: bool) -> None:
    """Wait until all replicas of both services run, with some of each on the node, or with none."""

    def is_placed(service: str) -> bool:
        nodes = list_running(cluster, service).values()
        return len(nodes) == REPLICAS and (node in nodes) == is_on_node

    def describe() -> str:
        found = {service: sorted(list_running(cluster, service).values()) for service in SERVICES}
        plan = cluster.run("rebalance", "plan")
        return f"{'refill' if is_on_node else 'failover'} of {node} in turn {turn}: {found}\n{plan.out}{plan.err}"

    wait_until(lambda: is_placed("cache") and is_placed("web"), describe, pause=0.5)


@pytest.mark.usefixtures("engine_at", "_busy_machine")
def test_each_node_gets_tasks_again_in_two_rolling_restarts(tmp_path: Path) -> None:
    flags = ("--strategy=rebalance", "--plugin", "zone", "--set", "usage=on")
    with live_cluster(tmp_path, *flags, "--executor", "docker", "--workers", "4", "--metrics", "off") as cluster:

        def list_states() -> list[str]:
            nodes = json.loads(cluster.ok("node", "ls", "--filter", "role=worker", "-o", "json"))
            return [node["status"]["state"] for node in nodes]

        wait_until(lambda: list_states() == ["ready"] * len(ZONES), list_states, pause=0.2)
        for node, zone in ZONES.items():
            cluster.ok("node", "update", "--label-add", f"zone={zone}", node)
        for name, words in SERVICES.items():
            program = ("--stop-signal", "SIGKILL", TEST_IMAGE, "sleep", str(TIMEOUT_SECONDS))
            cluster.ok("service", "create", "--wait", "--name", name, *words, *program)

        def find_unmeasured() -> set[str]:
            tasks = {task for service in SERVICES for task in list_running(cluster, service)}
            return tasks - asyncio.run(list_measured_tasks(cluster))

        wait_until(lambda: not find_unmeasured(), lambda: f"no usage sample of {find_unmeasured()}", pause=1)
        for turn in (1, 2):
            for node in ZONES:
                cluster.ok("node", "stop", node, "--wait")
                # No task may be pending at the return, or placement would fill the node without a move.
                wait_for_pair(cluster, node, turn, is_on_node=False)
                cluster.ok("node", "start", node, "--wait")
                wait_for_pair(cluster, node, turn, is_on_node=True)
