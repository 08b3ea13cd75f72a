"""`sim run --export openmetrics`: promtool can read the time series of a run."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from swarmlab.cli.main import main

REJOIN = Path(__file__).resolve().parents[3] / "examples" / "scenarios" / "rejoin.yml"


def blocks(file: Path, data: Path) -> int:
    """Return the number of series that promtool reads; skip the test without promtool."""
    if shutil.which("promtool") is None:
        pytest.skip("no promtool here: that Prometheus takes the file in was not tried")
    words = ["promtool", "tsdb", "create-blocks-from", "openmetrics", str(file), str(data)]
    output = subprocess.run(words, check=True, capture_output=True, text=True).stdout
    return sum(int(line.split()[7 if "m" in line.split()[5] else 6]) for line in output.splitlines()[1:])


def test_a_scenario(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Two runs give the same file; it shows the skew after a node returns, which differs between strategies."""
    skews = {}
    for name, strategy in (("a", "spread"), ("b", "rebalance"), ("c", "rebalance")):
        words = ["--scenario", str(REJOIN), "--strategy", strategy, "--seed", "1", "-q", "-o", "name"]
        words += ["--export-start", "2026-01-01"]
        assert main(["sim", "run", *words, "--export", "openmetrics", str(tmp_path / name)]) == 0
        text = (tmp_path / name).read_text()
        found = re.findall(
            r'^swarmlab_service_skew_tasks\{run="rejoin@1",arm="(\w+)".*service="web"\} (\S+)', text, re.M
        )
        skews[found[-1][0]] = float(found[-1][1])
    assert skews == {"spread": 2, "rebalance": 0}
    assert (tmp_path / "b").read_bytes() == (tmp_path / "c").read_bytes()
    assert blocks(tmp_path / "b", tmp_path / "data") > 80


def test_a_workload_at_another_time(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Large clusters have totals instead of series for each node; metrics of the whole run are at its end."""
    file = tmp_path / "file"
    words = ["--cluster", "300x4cpu/8GiB", "--workload", "poisson:rate=1/s", "--horizon", "60s", "-q", "-o", "name"]
    more = ["--export-start", "2026-03-01T12:00Z", "--export-label", "arm=mine", "--export-every", "20s"]
    assert main(["sim", "run", *words, "--export", "openmetrics", str(file), *more]) == 0
    lines = file.read_text().splitlines()
    assert {line.rpartition(" ")[2] for line in lines if not line.startswith("#")} == {
        f"{1772366400 + seconds}.000" for seconds in (0, 20, 40, 60)
    }
    assert not [line for line in lines if line.startswith("swarmlab_node_")]
    assert [line for line in lines if line.startswith("swarmlab_experiment_outcome{") and 'measure="placed"' in line]
    assert all('arm="mine"' in line for line in lines if not line.startswith("#"))
