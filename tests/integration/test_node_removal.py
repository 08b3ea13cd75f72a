"""A node that is removed from a live cluster: its worker stops its tasks, and may join again."""

import json
import os
from collections import Counter
from pathlib import Path

import pytest
from support.live_cluster import LiveCluster, live_cluster
from support.waiting import wait_until


def _programs(marker: str) -> int:
    """Return the processes with `marker` among their arguments."""
    found = 0
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit() and int(entry.name) != os.getpid():
            try:
                found += marker.encode() in (entry / "cmdline").read_bytes().split(b"\0")
            except OSError:  # it ended meanwhile
                continue
    return found


def _until_programs(marker: str, number: int) -> None:
    wait_until(lambda: _programs(marker) == number, lambda: f"{_programs(marker)} processes, wanted {number}")


def _names(cluster: LiveCluster) -> list[str]:
    return cluster.ok("node", "ls", "-o", "name").split()


def test_a_removed_node_stops_its_tasks_and_may_join_again(tmp_path: Path) -> None:
    marker = f"3600.{os.getpid()}"
    create = ("service", "create", "--name", "web", "--replicas", "4", "--restart-delay", "0s")
    with live_cluster(tmp_path, "--executor", "process", "--workers", "2", "--strategy", "rebalance") as cluster:
        cluster.ok(*create, "--wait", "any", "sleep", marker)
        cluster.ok("node", "rm", "--force", "--wait", "w2")
        assert _names(cluster) == ["w1"]
        _until_programs(marker, 4)  # without the two of w2
        cluster.ok("node", "start", "--wait", "w2")
        assert _names(cluster) == ["w1", "w2"]
        cluster.ok("node", "stop", "--wait", "w2")
        cluster.ok("node", "rm", "w2")
        cluster.ok("node", "start", "--wait", "w2")
        assert _names(cluster) == ["w1", "w2"]
    _until_programs(marker, 0)


@pytest.mark.long
def test_a_dead_node_is_removed_however_large_its_tasks_are(tmp_path: Path) -> None:
    """A commit of three managers takes 1.5 MB, and the tasks of the node have more."""
    with live_cluster(tmp_path, "--executor", "sim", "--workers", "2", "--managers", "3") as cluster:
        placed = ("--replicas", "20", "--constraint", "node.role==worker")
        create = ("service", "create", "--name", "web", *placed, "--env", f"TEXT={'x' * 200_000}")
        cluster.ok(*create, "--wait", "any")
        cluster.ok("node", "stop", "--wait", "w1")
        cluster.ok("node", "rm", "w1")
        assert _names(cluster) == ["m1", "m2", "m3", "w2"]
        wait_until(lambda: _states(cluster) == {"orphaned": 10, "running": 20}, lambda: _states(cluster), pause=0.2)


def _states(cluster: LiveCluster) -> Counter[str]:
    tasks = json.loads(cluster.ok("service", "ps", "web", "-o", "json"))
    return Counter(task["status"]["state"] for task in tasks)
