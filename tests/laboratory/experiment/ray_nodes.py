"""`ab --backend ray` with real Ray. `make ray` runs it, with the settings and in the network of `.ci/ray`."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

#: Each run leaves a file with the pid of its Ray node, edits the code, and waits until NODES nodes have done so.
STRATEGY = """
import os, pathlib, time
from swarmlab.plugin import Scores, Strategy

if "RAY_RAYLET_PID" in os.environ:
    pathlib.Path("nodes", os.environ["RAY_RAYLET_PID"]).touch()
    for file in "fullest.py", "shares.py":
        pathlib.Path(file).write_text("raise SystemExit('edited')")
    while len(os.listdir("nodes")) < NODES:
        time.sleep(0.05)


class Fullest(Strategy):
    name = "fullest"

    def score(self, group, nodes, view):
        import shares

        return Scores(shares.used(nodes))
"""
AB = (
    "ab --candidate ./fullest.py:Fullest --cluster 3x4cpu/8GiB --workload poisson:rate=1/s,tasks=8,cpu=1 --seeds 4"
    " --baseline spread --baseline round-robin --no-cache --report-only --json report.json"
)


@pytest.fixture(autouse=True)
def _isolated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    routes = Path("/proc/net/route").read_text().splitlines()[1:]
    if routes or os.environ.get("RAY_USAGE_STATS_ENABLED") != "0":
        pytest.exit("Ray would contact other machines from here; run `make ray`", returncode=1)
    monkeypatch.chdir(tmp_path)
    Path("nodes").mkdir()


@pytest.fixture
def two_nodes() -> Iterator[str]:
    """The address of a Ray cluster of two nodes with one processor each."""
    from ray.cluster_utils import Cluster

    cluster = Cluster(initialize_head=True, head_node_args={"include_dashboard": False})
    try:
        cluster.add_node()
        yield cluster.address
    finally:
        cluster.shutdown()


def compare(*words: str, nodes: int = 0, **variables: str) -> dict[str, Any]:
    """Return the report of `ab` without its times. It runs in a separate process, because Ray changes its own."""
    Path("fullest.py").write_text(STRATEGY.replace("NODES", str(nodes)))
    Path("shares.py").write_text("def used(nodes): return 1 - nodes.cpu_free / nodes.cpu_total")
    command = [sys.executable, "-m", "swarmlab", *AB.split(), *words]
    done = subprocess.run(command, env={**os.environ, **variables}, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    assert len(list(Path("nodes").iterdir())) == nodes
    report: dict[str, Any] = json.loads(Path("report.json").read_text())
    del report["command"]
    [comparison] = report["comparisons"]
    [other] = comparison["other_baselines"]
    for one in comparison, other:
        one["effects"] = [effect for effect in one["effects"] if effect.get("better")]
        assert one["effects"]
    return report


def test_two_nodes_give_the_report_of_the_local_backend(two_nodes: str) -> None:
    assert compare("--jobs=1") == compare("--backend=ray", nodes=2, RAY_ADDRESS=two_nodes)


def test_ray_gives_the_period_tables_of_the_local_backend() -> None:
    compare("--jobs=1", "--output=local")
    compare("--backend=ray", "--jobs=2", "--output=ray", nodes=1)
    for table in "task_periods.csv", "node_periods.csv":
        assert Path("ray", table).read_text() == Path("local", table).read_text()


def test_without_an_address_a_running_cluster_is_left_alone(two_nodes: str) -> None:
    assert compare("--jobs=1") == compare("--backend=ray", "--jobs=2", nodes=1)


def test_a_sweep_that_stops_early_gives_the_report_of_the_local_backend() -> None:
    words = ["ab", "--candidate=binpack", "--cluster=8x4cpu/8GiB", "--no-cache", "--report-only", "--skip-estimates"]
    words += ["--metric=imbalance_cpu"]
    words += [f"--workload=poisson:rate=1/s,tasks={tasks},lifetime=30s" for tasks in (20, 21)]
    local, on_ray = (
        subprocess.check_output([sys.executable, "-m", "swarmlab", *words, *flags], text=True)
        for flags in (["--jobs=1"], ["--backend=ray", "--jobs=2"])
    )
    assert "10 seeds" in local
    assert on_ray == local
