"""Benchmark of decisions while clients send requests and use Docker's API."""

from pathlib import Path

import pytest
from leftovers import left_behind

from swarmlab.studies.bench.decisions import DecisionsBench, decisions_bench


@pytest.mark.long
async def test_decisions_beside_clients(temporary: Path) -> None:
    """Each arm has its decisions, and the tasks end with the benchmark."""
    bench = DecisionsBench(nodes=5, tasks=20, services=2, rate=50, logs=2, rounds=1, seconds=0.5)
    found = await decisions_bench(bench, lambda _: None)
    for arm in ("alone", "requests", "docker"):
        assert found[f"{arm}_latency_p99_ms"] >= found[f"{arm}_latency_p50_ms"] > 0
    assert found["requests_p99_ratio"] > 0
    assert found["docker_p99_ratio"] > 0
    assert not left_behind(temporary)
