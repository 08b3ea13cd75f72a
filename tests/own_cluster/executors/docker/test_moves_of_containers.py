"""Moves in a cluster of swarmlab whose tasks are containers."""

import json
import shutil
from pathlib import Path

import docker
import pytest
from support.docker_engine import TEST_IMAGE, engine_at, image_tar  # noqa: F401 - a fixture
from support.live_cluster import live_cluster
from support.waiting import wait_until

pytestmark = pytest.mark.docker
DECLARED = "swarmlab-test/declared:latest"
#: Notes when it starts and ends, and needs 2 s to end.
WRITER = "echo start >> /data/log$SLOT; trap 'sleep 2; echo end >> /data/log$SLOT; exit' TERM; sleep 1000 & wait"


def test_moves_of_containers_do_no_harm(engine_at: str, tmp_path: Path) -> None:  # noqa: F811
    """A volume of the image, a shared folder, a task that dies within its monitor, and a job."""
    client = docker.APIClient(base_url=engine_at, version="auto")
    client.import_image_from_data(
        image_tar(Path(shutil.which("busybox") or "")), *DECLARED.split(":"), changes=["ENV PATH=/bin", "VOLUME /data"]
    )
    client.close()
    share = tmp_path / "share"
    share.mkdir()
    shared = ("--mount", f"type=bind,src={share},dst=/data", "--label", f"swarmlab.rebalance.shared={share}")
    quick = ("--stop-grace-period", "1s")
    services = {
        "queue": (*quick, DECLARED, "sleep", "1000"),
        "books": (*shared, "--env", "SLOT={{.Task.Slot}}", TEST_IMAGE, "sh", "-c", WRITER),
        "nightly": (*quick, "--restart-condition", "none", TEST_IMAGE, "sleep", "1000"),
        "shop": (
            *(*quick, "--update-monitor", "60s", "--update-order", "start-first", "--env", "NODE={{.Node.Hostname}}"),
            *(TEST_IMAGE, "sh", "-c", 'test "$NODE" = w2 && { sleep 4; exit 1; }; sleep 1000'),
        ),
    }
    with live_cluster(tmp_path / "cluster", "--executor", "docker", "--workers", "2", "--metrics", "off") as cluster:

        def running(name: str) -> dict[str, str]:
            tasks = json.loads(cluster.ok("service", "ps", name, "-o", "json"))
            return {
                task["id"]: task["node"]
                for task in tasks
                if task["status"]["state"] == task["desired_state"] == "running"
            }

        cluster.ok("node", "update", "--availability", "pause", "w2")
        for name, words in services.items():
            cluster.ok(
                "service", "create", "--wait", "--name", name, "--replicas", "4" if name == "shop" else "2", *words
            )
        cluster.ok("node", "update", "--availability", "active", "w2")
        cluster.ok("rebalance", "set", "min-age=0s")
        before = {name: running(name) for name in services}
        plan = cluster.ok("rebalance", "plan")
        assert "queue: it has a local volume of the image at /data" in plan
        assert "nightly: it is a job" in plan
        result = cluster.run("rebalance", "apply", "--wait")
        assert (result.code, "1 of 3 moves made, 1 failed, 1 left" in result.out) == (1, True), result
        assert "within the monitor of 1m" in result.out
        wait_until(lambda: list(running("shop").values()) == ["w1"] * 4, lambda: running("shop"), pause=0.2)
        assert len(before["shop"].keys() - running("shop").keys()) == 1
        assert (running("queue"), running("nightly")) == (before["queue"], before["nightly"])
        assert sorted(running("books").values()) == ["w1", "w2"]
        assert sorted(file.read_text().split() for file in share.iterdir()) == [["start"], ["start", "end", "start"]]
        assert "a move of shop to w2 failed" in cluster.run("doctor").out
        cluster.ok("service", "rm", "--wait", *services)
