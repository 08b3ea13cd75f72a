"""Benchmark of scrapes: another process scrapes a cluster of constant size."""

from pathlib import Path

import pytest
from leftovers import left_behind

from swarmlab.studies.bench.scrape import TEMPORARY_SERVICES, scrape_bench


@pytest.mark.long
async def test_decisions_with_scrapes_and_without(temporary: Path) -> None:
    """Both arms make the same number of decisions. A fast scrape may coincide with none of them."""
    found = await scrape_bench(nodes=5, tasks=20, services=2, seconds=2, every=1)
    assert (found["scrapes"], found["alone_decisions"], found["scraped_decisions"]) == (2, 100, 100)
    assert found["beside_decisions"] < 100
    assert found["scraped_latency_p99_ms"] >= found["scraped_latency_p50_ms"] > 0
    # At most 150 services were created before the last scrape, with four series each.
    assert 4 * TEMPORARY_SERVICES < found["series"] < 4 * 150
    assert found["scrape_hold_cpu_ms_max"] > 0
    assert not left_behind(temporary)
