"""Benchmark of the page: another process has pages open while a cluster decides."""

from pathlib import Path

import pytest
from leftovers import left_behind

from swarmlab.studies.bench import pages


@pytest.mark.long
async def test_decisions_with_pages_and_without(temporary: Path, monkeypatch) -> None:
    """Pages get news of each decision, and nothing while nothing happens."""
    monkeypatch.setattr(pages, "QUIET_SECONDS", 1.0)
    found = await pages.pages_bench(pages=2, nodes=5, tasks=20, services=2, seconds=2)
    assert found["first_bytes"] > 10_000
    assert found["quiet_bytes_per_second"] == 0
    assert found["busy_bytes_per_second"] > 100
    assert found["latency_p99_ms"] >= found["latency_p50_ms"] > 0
    alone = await pages.pages_bench(pages=0, nodes=5, tasks=20, services=2, seconds=0.2)
    assert "first_bytes" not in alone
    assert not left_behind(temporary)
