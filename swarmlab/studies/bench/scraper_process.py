"""Process that scrapes metrics like Prometheus: `python -m swarmlab.studies.bench.scraper_process`."""

import asyncio
import json
import time
from collections.abc import Mapping
from typing import Any

import aiohttp

from swarmlab import api
from swarmlab.edges import log_output
from swarmlab.edges.stacked_context import CleanupStack
from swarmlab.studies.bench.processes import serve_commands

#: Accept header of Prometheus 3.
ACCEPT = "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.6,text/plain;version=0.0.4;q=0.3"


async def run() -> None:
    """Execute scrape commands over one connection until standard input ends."""
    async with aiohttp.ClientSession(headers={"Accept": ACCEPT}, timeout=aiohttp.ClientTimeout()) as session:

        async def scrape(url: str) -> Mapping[str, Any]:
            """Scrape this URL. Return `seconds`, `bytes` and `series`."""
            begin = time.perf_counter()
            async with session.get(url) as response:
                text = await response.read()
            seconds = time.perf_counter() - begin
            if response.status != 200 or not text.endswith(b"# EOF\n"):
                raise api.StateError(
                    f"{url} returned {response.status} and ended with {text[-80:]!r}, wanted: 200 and '# EOF'"
                )
            series = sum(not line.startswith(b"#") for line in text.splitlines())
            return {"seconds": seconds, "bytes": len(text), "series": series}

        pages: list[_Page] = []

        async def open_pages(url: str, number: int) -> Mapping[str, Any]:
            """Open pages of a cluster, which stay open, and wait until they have loaded."""
            pages.extend(_Page() for _ in range(number))
            await asyncio.gather(*(page.load(session, url) for page in pages))
            return {}

        async def received() -> Mapping[str, Any]:
            """Return the `bytes` that an open page has got until now."""
            return {"bytes": max(page.received for page in pages)}

        await serve_commands(scrape, open_pages, received, follow, stop_following)


_streams = CleanupStack()


async def follow(path: str, services: list[str]) -> Mapping[str, Any]:
    """Follow the events at a Docker socket, and the logs of these services, with a connection for each."""
    connector = aiohttp.UnixConnector(path, limit=0)
    session = await _streams.enter_async_context(
        aiohttp.ClientSession("http://docker", connector=connector, timeout=aiohttp.ClientTimeout())
    )
    group = await _streams.enter_async_context(asyncio.TaskGroup())
    for query in ("/events", *(f"/services/{name}/logs?follow=1&stdout=1" for name in services)):
        response = await session.get(query)
        if response.status != 200:
            raise api.StateError(f"{query} returned {response.status}: {await response.text()}")
        _streams.callback(group.create_task(_read(response)).cancel)
    return {}


async def _read(response: aiohttp.ClientResponse) -> None:
    async for _ in response.content.iter_any():
        pass


async def stop_following() -> Mapping[str, Any]:
    """Close the streams of `follow`."""
    await _streams.aclose()
    return {}


class _Page:
    """A page in a browser."""

    def __init__(self) -> None:
        self.received = 0

    async def load(self, session: aiohttp.ClientSession, url: str) -> None:
        """Load the page and the state of the cluster, and begin to read the changes."""
        async with session.get(url, headers={"Accept": "text/html"}) as response:
            self.received += len(await response.read())
        async with session.get(f"{url}/page/state?packed") as response:
            state = await response.read()
        self.received += len(state)
        changes = await session.get(f"{url}/page/changes?after={json.loads(state).get('version', 0)}")
        self._reading = asyncio.create_task(self._read(changes))

    async def _read(self, changes: aiohttp.ClientResponse) -> None:
        async for data in changes.content.iter_any():
            self.received += len(data)


if __name__ == "__main__":
    log_output.configure_logging("console")
    asyncio.run(run())
