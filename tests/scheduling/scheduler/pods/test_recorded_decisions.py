"""Decisions of the real kube-scheduler 1.34, which are not part of this repository.

Each line of the file is [name, objects], as `python -m interop.kubernetes_fidelity --record FILE` writes it.
"""

import gzip
import json

import pytest
from pod_cluster import compare_decisions

from swarmlab.cli.laboratory.data_folder import find_data

RECORDED = find_data().parent / "reference" / "kubernetes" / "recorded.jsonl.gz"


@pytest.mark.parametrize("step", [pytest.param(12, id="sample"), pytest.param(1, id="all", marks=pytest.mark.long)])
def test_same_nodes_and_totals(step: int) -> None:
    if not RECORDED.is_file():
        pytest.skip(f"{RECORDED}: no such file; set SWARMLAB_DATA to the folder beside {RECORDED.parents[1].name}")
    with gzip.open(RECORDED, "rt") as file:
        clusters = [json.loads(line) for line in list(file)[::step]]
    decisions = 0
    for name, stored in clusters:
        for item in stored:
            if item["kind"] == "Node":
                item["status"]["nodeInfo"] = {"kubeletVersion": "v1.34.3"}
        for each in compare_decisions(stored):
            assert each.has_same_totals, (name, each)
            decisions += 1
    assert decisions == 2 * sum("real" in item for _, stored in clusters for item in stored) > 0
