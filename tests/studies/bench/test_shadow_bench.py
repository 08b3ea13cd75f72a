"""Benchmark of shadow strategies: measures both arms."""

# Some cases use OR-Tools.

import pytest

from swarmlab.studies.bench.shadow import ShadowBench, shadow_bench


@pytest.mark.long
def test_both_arms_are_measured() -> None:
    """The shadow strategy repeats every decision of its rounds."""
    found = shadow_bench(ShadowBench(nodes=5, decisions=3, tasks=2, rounds=2))
    assert {name.partition("_")[0] for name in found if "latency" in name or "cpu_ms" in name} == {"alone", "shadowed"}
    assert found["shadowed_latency_p99_ms"] >= found["shadowed_latency_p50_ms"] > 0
    assert found["missed"] == 0
