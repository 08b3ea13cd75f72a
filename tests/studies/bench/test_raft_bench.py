"""Benchmark of Raft: reports all results, and leaves no processes or files."""

import asyncio
from pathlib import Path

import pytest
from leftovers import left_behind
from support.child_processes import children
from support.waiting import PATIENCE_SECONDS

from swarmlab.api import StateError
from swarmlab.studies.bench.cluster import BenchCluster
from swarmlab.studies.bench.processes import BenchProcesses
from swarmlab.studies.bench.raft import RaftBench, raft_bench

FIGURES = {
    "bench",
    "managers",
    "clients",
    "seconds",
    "tick_ms",
    "proposals_per_second",
    "latency_p50_ms",
    "latency_p99_ms",
    "cpu_seconds_leader",
    "cpu_seconds_followers",
    "control_calls_per_second",
    "control_latency_p50_ms",
    "control_latency_p99_ms",
    "seconds_total",
    "peak_rss_bytes",
}
COSTS = {
    "kills",
    "workers",
    "tasks",
    "seconds_to_new_leader",
    "seconds_without_writes",
    "acknowledged_writes",
    "failed_calls",
    "lost_writes",
    "seconds_to_new_leader_of_kills",
    "task_restarts",
}


def ignore_progress(_: str) -> None:
    """Ignore the progress."""


@pytest.mark.long
async def test_killing_the_leader_loses_no_write_and_restarts_no_task(temporary: Path) -> None:
    """The benchmark runs three managers and two clients, and kills the leader once."""
    bench = RaftBench(managers=3, clients=2, seconds=0.3, tick_ms=100, kills=1, workers=1, tasks=2)
    progress: list[str] = []
    found = await raft_bench(bench, progress.append)
    assert set(found) == FIGURES | COSTS
    assert (found["lost_writes"], found["task_restarts"]) == (0, 0)
    assert found["acknowledged_writes"] > 0
    assert found["seconds_to_new_leader_of_kills"] == [found["seconds_to_new_leader"]]
    assert found["seconds_to_new_leader"] > 0
    assert found["peak_rss_bytes"] > 10_000_000
    assert [line.partition(",")[0] for line in progress if "killing" in line] == ["killing the leader"]
    assert left_behind(temporary) == []


async def test_benchmark_without_kills(temporary: Path) -> None:
    """The report has no results for kills."""
    found = await raft_bench(RaftBench(managers=1, clients=1, seconds=0.2), ignore_progress)
    assert set(found) == FIGURES
    assert found["cpu_seconds_followers"] == 0
    assert left_behind(temporary) == []


async def test_cancelled_benchmark_leaves_nothing_behind(temporary: Path) -> None:
    """It is cancelled once while managers start, and once while clients propose."""
    for sign in ("starting", "propose"):
        reached = asyncio.Event()
        bench = asyncio.create_task(
            raft_bench(
                RaftBench(managers=1, clients=1, seconds=60),
                lambda text, sign=sign, reached=reached: reached.set() if sign in text else None,  # type: ignore[misc]
            )
        )
        async with asyncio.timeout(PATIENCE_SECONDS):
            await reached.wait()
        bench.cancel()
        with pytest.raises(asyncio.CancelledError):
            await bench
        assert left_behind(temporary) == []


async def test_error_of_an_ended_process_has_its_log(temporary: Path) -> None:
    """One process fails to start, another is killed during a command."""
    async with BenchProcesses(temporary) as processes:
        with pytest.raises(StateError, match=r"(?s)process m1 ended; last lines of its log:.*No module named"):
            await processes.start("m1", "no_such_process")
        cluster = BenchCluster(processes, 50, ignore_progress)
        await cluster.start(1)
        [manager] = cluster.managers
        proposing = asyncio.create_task(manager.request("propose_changes", clients=1, seconds=60))
        await manager.request("usage")
        await manager.kill()
        for pending in (proposing, manager.request("usage")):
            with pytest.raises(StateError, match="process m1 ended"):
                await pending
    assert children() == set()
