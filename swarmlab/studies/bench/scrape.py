"""Benchmark of scrapes: CPU time in the manager, and the effect on decisions."""

import asyncio
import time
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any, NamedTuple

from swarmlab import api
from swarmlab.edges.loop_driver import freeze_gc
from swarmlab.edges.scratch import scratch_directory
from swarmlab.edges.stacked_context import CleanupStack
from swarmlab.framework.component import derived_rng
from swarmlab.plugin_host.discovery.loading import with_default_plugins
from swarmlab.plugin_host.host import Host
from swarmlab.serving.http import MetricsServer, MetricsSource
from swarmlab.studies.bench.latency import latencies
from swarmlab.studies.bench.processes import BenchProcesses
from swarmlab.studies.bench.scheduler import NOW, BenchScheduler, SyntheticCluster
from swarmlab.studies.bench.solver_load import light_service

#: Interval between decisions.
DECISION_INTERVAL_SECONDS = 0.02
#: Number of temporary services that exist at the same time.
TEMPORARY_SERVICES = 100
#: Number of scrapes without decisions, to measure the CPU time; and the same number to measure how long one blocks the
#: event loop.
UNDISTURBED_SCRAPES = 9

_Scrape = Callable[[], Awaitable[Mapping[str, Any]]]


class DecisionSpan(NamedTuple):
    """Planned time of a decision, and its end."""

    begin: float
    end: float


class SteadyDecisions:
    """Places a new service with one task every 20 ms, and removes that from 2 s before: the cluster keeps its size.

    Args:
        nodes, tasks, services: Size of the cluster. Its tasks are placed first.
        seed: Seed of sizes and reservations.
    """

    def __init__(self, nodes: int, tasks: int, services: int, seed: int) -> None:
        self.scheduler = BenchScheduler(Host.load("spread", with_default_plugins([]), strict=True), seed, metered=True)
        synthetic = SyntheticCluster(nodes, tasks, services, seed, distinct=False, constraints=())
        self.scheduler.fill([*synthetic.nodes, *synthetic.services, *synthetic.tasks])
        self.scheduler.time_leadership()
        self.rng = derived_rng(seed, "decisions")
        self._temporary: deque[list[api.StoreObject]] = deque()
        self._number = 0

    async def decide(self, seconds: float) -> list[DecisionSpan]:
        """Make decisions for this time. Each counts from its planned time, so it includes all delays."""
        store, found = self.scheduler.store, []
        due = time.perf_counter()
        for _ in range(round(seconds / DECISION_INTERVAL_SECONDS)):
            due += DECISION_INTERVAL_SECONDS
            await asyncio.sleep(max(0.0, due - time.perf_counter()))
            self._number += 1
            objects = light_service(f"one-{self._number:06}", self.rng)
            self.scheduler.fill(objects)
            found.append(DecisionSpan(due, time.perf_counter()))
            self._temporary.append(objects)
            if len(self._temporary) > TEMPORARY_SERVICES:
                old = [api.Delete(type(one), one.id) for one in self._temporary.popleft()]
                store.propose(api.Changes.each(old), lambda _: None)
        return found


async def scrape_bench(
    nodes: int = 1_000,
    tasks: int = 10_000,
    services: int = 200,
    seconds: float = 30.0,
    every: float = 5.0,
    seed: int = 0,
) -> dict[str, Any]:
    """Measure decisions of a scheduler with and without scrapes from another process.

    Two arms take turns each second. In one there is a scrape at a random time, at intervals of `every` seconds of that
    arm. Since few decisions coincide with a scrape, they are also reported separately.

    Args:
        nodes: Number of nodes, all ready.
        tasks: Number of tasks that are placed first.
        services: Number of services of these tasks.
        seconds: Duration of each arm.
        every: Seconds between two scrapes; Prometheus' default is 60, ours 15.
        seed: Seed of sizes, reservations and the times of scrapes.

    Returns:
        The parameters; the CPU time of the first scrape, which creates all series, and of a later one; the longest CPU
        time for which a scrape blocks the event loop; the longest scrape during decisions; bytes and series of the
        response; the latencies of decisions in each arm, and of those `beside` a scrape.

    Raises:
        StateError: The scraper received an incomplete response.
    """
    decisions = SteadyDecisions(nodes, tasks, services, seed)
    meter = decisions.scheduler.meter
    assert meter is not None, "`metered` is True"
    async with CleanupStack() as stack:
        processes = await stack.enter_async_context(BenchProcesses(stack.enter_context(scratch_directory())))
        scraper = await processes.start("scraper", "scraper_process")
        source = MetricsSource(lambda: meter.collect(NOW), dict)
        server = await stack.enter_async_context(MetricsServer("127.0.0.1", 0, source, lambda _: []))
        scrape = partial(scraper.request, "scrape", url=f"{server.url}/metrics")
        freeze_gc()  # As a node process does after its start.
        cpu_times = [await _cpu_time(scrape) for _ in range(1 + UNDISTURBED_SCRAPES)]
        blocking_time = max([await _blocking_time(scrape) for _ in range(UNDISTURBED_SCRAPES)])
        found, responses = await _decide(decisions, scrape, seconds, max(round(every), 1))
    result: dict[str, Any] = {
        "nodes": nodes,
        "tasks": tasks,
        "services": services,
        "every": every,
        "scrapes": len(responses),
        "first_scrape_cpu_ms": round(1000 * cpu_times[0], 1),
        "scrape_cpu_ms": round(1000 * sorted(cpu_times[1:])[UNDISTURBED_SCRAPES // 2], 1),
        "scrape_hold_cpu_ms_max": round(1000 * blocking_time, 1),
        "scrape_ms_max": round(1000 * max(response["seconds"] for response in responses), 1),
        "scrape_bytes": responses[-1]["bytes"],
        "series": responses[-1]["series"],
    }
    for arm, times in found.items():
        result[f"{arm}_decisions"] = len(times)
        result |= {f"{arm}_{name}": value for name, value in latencies(times).items()}
    return result


async def _cpu_time(scrape: _Scrape) -> float:
    """Return the CPU time of this process for one scrape."""
    busy = time.process_time()
    await scrape()
    return time.process_time() - busy


async def _blocking_time(scrape: _Scrape) -> float:
    """Return the longest CPU time for which a scrape blocks the event loop."""
    scraping = asyncio.ensure_future(scrape())
    longest, before = 0.0, time.thread_time()
    while not scraping.done():
        await asyncio.sleep(0)
        now = time.thread_time()
        longest, before = max(longest, now - before), now
    await scraping
    return longest


async def _decide(
    decisions: SteadyDecisions, scrape: _Scrape, seconds: float, every: int
) -> tuple[dict[str, list[float]], list[Any]]:
    """Return {arm: seconds of each decision}, with an additional arm `beside` a scrape, and the scraper's results."""
    found: dict[str, list[float]] = {"alone": [], "scraped": [], "beside": []}
    responses: list[Any] = []

    async def scraped(delay: float) -> DecisionSpan:
        await asyncio.sleep(delay)
        begin = time.perf_counter()
        responses.append(await scrape())
        return DecisionSpan(begin, time.perf_counter())

    for turn in range(round(2 * seconds)):
        arm = ("alone", "scraped")[turn % 2]
        scraping = None
        if arm == "scraped" and (turn // 2) % every == 0:
            scraping = asyncio.create_task(scraped(decisions.rng.random() / 2))
        spans = await decisions.decide(1)
        found[arm] += [end - begin for begin, end in spans]
        if scraping is not None:
            during = await scraping
            found["beside"] += [end - begin for begin, end in spans if begin < during.end and end > during.begin]
    return found, responses
