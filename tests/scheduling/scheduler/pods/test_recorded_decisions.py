"""Decisions of the real kube-scheduler 1.34, recorded on random clusters.

Each line of the file is [name, objects], as `python -m interop.kubernetes_fidelity --record FILE` writes it.
"""

import gzip
import json
from pathlib import Path

import pytest
from support.kubernetes.pod_cluster import compare_decisions

RECORDED = Path(__file__).with_name("recorded_decisions.jsonl.gz")


@pytest.mark.parametrize("step", [pytest.param(12, id="sample"), pytest.param(1, id="all", marks=pytest.mark.long)])
def test_same_nodes_and_totals(step: int) -> None:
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
