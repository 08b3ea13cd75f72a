"""Benchmark of a published port between machines: a short run."""

import pytest
from leftovers import left_behind

from swarmlab.studies.bench.ports import hosts_clients
from swarmlab.studies.bench.ports.hosts import missing_tools
from swarmlab.studies.bench.ports.hosts_bench import HostsBench, hosts_bench


@pytest.mark.long
async def test_relays_are_killed_and_have_many_clients(temporary, monkeypatch) -> None:
    if missing := missing_tools():
        pytest.skip(f"no hosts of their own without {missing}")
    monkeypatch.setattr(hosts_clients, "_UDP_RATE", 300)  # Other tests need the processors, too.
    bench = HostsBench(rate=100, seconds=8, replicas=2, events=("relays", "clients", "datagrams"))
    found = await hosts_bench(bench, lambda _: None)
    killed, datagrams = found["relays"], found["datagrams"]
    assert killed["failures"] == killed["failures_down"] == killed["new_tasks"] == 0, killed
    assert killed["requests"] > 700
    assert 0 < killed["latency_p50_ms"] < killed["latency_max_ms"]
    assert killed["direct"]["requests"] > 0 == killed["direct"]["failures"]
    assert found["clients"].keys() == {"direct", "alone", "vanishing", "idle", "waiting"}
    for result in found["clients"].values():
        assert result["failures"] == 0, found["clients"]
        assert result["requests"] > 10
        assert 0 < result["latency_p50_ms"] <= result["latency_p99_ms"]
    assert datagrams["clients"] > 2_000
    assert datagrams["lost"] == 0, datagrams
    assert datagrams["cpu_us_first"] > 0
    assert datagrams["direct"]["requests"] > 0 == datagrams["direct"]["failures"]
    assert not left_behind(temporary)
