"""Benchmark of the page in the browser: its data, and decisions while pages are open."""

import asyncio
import time
from typing import Any

from swarmlab.edges.loop_driver import freeze_gc
from swarmlab.edges.scratch import scratch_directory
from swarmlab.edges.stacked_context import CleanupStack
from swarmlab.framework.store import Store
from swarmlab.plugin_host.discovery.loading import with_default_plugins
from swarmlab.plugin_host.host import Host
from swarmlab.serving.http import MetricsServer, MetricsSource
from swarmlab.serving.page import Detail, PageSource, find_waiting_moves
from swarmlab.studies.bench.latency import latencies
from swarmlab.studies.bench.processes import BenchProcesses
from swarmlab.studies.bench.scheduler import NOW
from swarmlab.studies.bench.scrape import SteadyDecisions

#: Time for which the pages are open while nothing happens.
QUIET_SECONDS = 5.0


def serve_page(store: Store) -> MetricsServer:
    """Return a server at the loopback with the page of a store, and its moves that wait."""

    async def no_details(*_: object) -> tuple[Detail, ...]:
        return ()

    host = Host.load("spread", with_default_plugins([]), strict=True)
    source = PageSource(
        identity=store,
        view=lambda: store.view,
        watch=lambda deliver: store.watch(None, deliver),
        strategy=lambda: ("spread", ""),
        details=no_details,
        waiting_moves=lambda: asyncio.to_thread(find_waiting_moves, store.view, host, NOW),
    )
    return MetricsServer("127.0.0.1", 0, MetricsSource(dict, dict), lambda _: [], page=lambda: source)


async def pages_bench(
    pages: int = 20, nodes: int = 1_000, tasks: int = 10_000, services: int = 200, seconds: float = 30.0, seed: int = 0
) -> dict[str, Any]:
    """Measure decisions of a scheduler while pages are open. With 0 pages, measure the decisions alone.

    Decisions are those of `scrape_bench`. The latency counts from the planned time of the decision.

    Returns:
        The parameters; the latencies of decisions; the bytes of a page's first load, and those that follow in a second:
        while nothing happens, and during the decisions.
    """
    decisions = SteadyDecisions(nodes, tasks, services, seed)
    result: dict[str, Any] = {"pages": pages, "nodes": nodes, "tasks": tasks, "services": services}

    async with CleanupStack() as stack:
        processes = await stack.enter_async_context(BenchProcesses(stack.enter_context(scratch_directory())))
        reader = await processes.start("pages", "scraper_process")
        server = await stack.enter_async_context(serve_page(decisions.scheduler.store))
        freeze_gc()  # As a node process does after its start.
        if pages:
            await reader.request("open_pages", url=server.url, number=pages)
            result["first_bytes"] = first = (await reader.request("received"))["bytes"]
            await asyncio.sleep(QUIET_SECONDS)
            quiet = (await reader.request("received"))["bytes"]
            result["quiet_bytes_per_second"] = round((quiet - first) / QUIET_SECONDS)
        start = time.monotonic()
        result |= latencies([end - begin for begin, end in await decisions.decide(seconds)])
        if pages:
            while (busy := (await reader.request("received"))["bytes"]) == quiet:  # noqa: ASYNC110  # the news may be late
                await asyncio.sleep(0.1)
            result["busy_bytes_per_second"] = round((busy - quiet) / (time.monotonic() - start))
    return result
