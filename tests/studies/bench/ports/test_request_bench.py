"""Benchmark of a published port: its clients, and a short run."""

import asyncio

import pytest
from leftovers import left_behind

from swarmlab.studies.bench.ports import request_bench
from swarmlab.studies.bench.ports.request_bench import RequestBench
from swarmlab.studies.bench.ports.request_client import RequestLoad


async def test_clients_count_requests_without_an_answer() -> None:
    """Every second connection is closed before the answer; the others after it, as their answer says."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal connections
        connections += 1
        await reader.readuntil(b"\r\n\r\n")
        if connections % 2:
            writer.write(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\nok\n")
        writer.close()

    connections = 0
    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        found = await RequestLoad([address], seconds=0.5, rate=40, connections=1, kept=5, timeout=5).run()
    assert found["requests"] == connections >= 4
    assert found["failures"] == connections // 2
    assert found["reasons"] == {"ConnectionAbortedError": connections // 2}
    assert found["failures_by_address"] == {address: connections // 2}
    assert found["latency_p50_ms"] > 0


@pytest.mark.long
async def test_an_update_under_load(temporary, monkeypatch) -> None:
    monkeypatch.setattr(request_bench, "FULL_SECONDS", 0.5)
    bench = RequestBench(rate=50, seconds=8, replicas=2, workers=2, events=("update",))
    found = await request_bench.request_bench(bench, lambda _: None)
    assert found["update"]["requests"] == 400
    assert found["update"]["failures"] == 0, found
    assert found["update"]["new_tasks"] == 2
    assert found["published_per_second"] > 0
    assert not left_behind(temporary)
