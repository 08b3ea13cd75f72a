"""Benchmark of rebalancing: reports the plan and its duration."""

import pytest

from swarmlab.studies.bench import rebalance_bench


def test_plan_for_new_nodes_is_measured() -> None:
    found = rebalance_bench(nodes=20, tasks=200, services=10, empty=4)
    assert (found["nodes"], found["tasks"], found["services"], found["empty"]) == (20, 200, 10, 4)
    assert 0 < found["moves"] <= 40
    assert found["moves"] == found["bound"]
    assert found["imbalance_after"] < found["imbalance_before"]
    assert found["seconds_total"] > 0
    assert found["seconds_cpu"] > 0


def test_strategy_without_rebalancing_plans_no_moves() -> None:
    found = rebalance_bench(nodes=20, tasks=40, services=4, strategy="spread")
    assert (found["empty"], found["moves"], found["imbalance_before"]) == (1, 0, 0.0)


def test_at_least_one_old_node_is_needed() -> None:
    with pytest.raises(RuntimeError, match="4 of 4 nodes are new, wanted: at least one old node"):
        rebalance_bench(nodes=4, tasks=4, services=1, empty=4)
