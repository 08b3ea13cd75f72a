"""The two policies of docs/guides/utilization.md move what the page says."""

import pytest
from docs.manual import ROOT, DocFile, read_page

from swarmlab.laboratory import run_workload

THRESHOLDS = ROOT / "examples/plugins/thresholds.py"
#: Ten minutes at 90 % of a node, and otherwise 50 %.
BURST = {"0": 0.5, "40m": 0.9, "50m": 0.5}


@pytest.fixture
def count_moves(tmp_path):
    def count_moves(plugin, cpus, spare_cpus=4):
        """Four tasks use {time: cores} each, on a node of four cores. An empty node starts after them."""
        tables = {
            "machines": ["name,cpus,memory", "a,4,8GiB", f"b,{spare_cpus},8GiB"],
            "events": ["at,machine,event", "10m,b,start"],
            "tasks": ["arrival,count,service", "0,4,web"],
            "usage": ["at,service,cpus", *(f"{at},web,{cores}" for at, cores in cpus.items())],
        }
        folder = tmp_path / "trace"
        folder.mkdir(exist_ok=True)
        for name, rows in tables.items():
            (folder / f"{name}.csv").write_text("\n".join([*rows, ""]))
        return run_workload(folder, "", plugins=[plugin], horizon="1h").metrics["moves"]

    return count_moves


@pytest.mark.parametrize(
    ("cores", "spare_cpus", "moves"),
    [
        pytest.param(0.8, 4, 0, id="at-the-threshold"),
        pytest.param(0.9, 4, 1, id="one-move-is-enough"),
        pytest.param(1.2, 4, 2, id="two-are-needed"),
        pytest.param(0.9, 1, 0, id="the-target-would-be-hot"),
    ],
)
def test_thresholds_moves_tasks_until_no_node_is_hot(count_moves, cores, spare_cpus, moves):
    assert count_moves(THRESHOLDS, {"0": cores}, spare_cpus) == moves


def test_a_short_burst_moves_a_task_only_without_the_median(count_moves, tmp_path):
    steps = read_page(ROOT / "docs/guides/utilization.md")
    [shown] = [step for step in steps if isinstance(step, DocFile) and step.name == "relieve.py"]
    (tmp_path / shown.name).write_text(shown.text)
    assert count_moves(tmp_path / shown.name, BURST) == 1
    assert count_moves(THRESHOLDS, BURST) == 0
