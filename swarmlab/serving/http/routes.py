"""HTTP handlers of the metrics server."""

import json
from collections.abc import Callable, Iterable, Mapping
from itertools import islice

from aiohttp import web

from swarmlab import api
from swarmlab.serving.http.exposition import Exporter, yield_between
from swarmlab.serving.http.page_feed import PageFeed
from swarmlab.serving.http.page_routes import PageRoutes
from swarmlab.serving.http.targets import MetricsSource, ScrapeTarget

#: Targets that are encoded before other work has its turn.
TARGETS = 40
#: Text of `/`.
_INDEX = """swarmlab
/               in a browser: where tasks run, and why
/metrics        series of this node, for Prometheus
/metrics/NAME   of another node in this process
/sd             all nodes, for http_sd_configs of Prometheus
/healthz        200 while the process works
/readyz         200 while the node takes part in its cluster, else 503 with the reasons
"""


class MetricsRoutes:
    """The routes of the server that listens on `host`. The other arguments are those of `MetricsServer`."""

    def __init__(
        self,
        own: MetricsSource,
        targets: Callable[[str], Iterable[ScrapeTarget]],
        others: Callable[[], Mapping[str, MetricsSource]],
        page: PageFeed,
        host: str,
    ) -> None:
        self._checks = own.checks
        self._targets = targets
        self._others = others
        self._page = PageRoutes(page, host)
        #: {name: exporter of its source}; "" is the server's own.
        self._exporters: dict[str, Exporter] = {"": Exporter(own.read)}

    def application(self) -> web.Application:
        app = web.Application()
        app.on_shutdown.append(self._close)
        app.add_routes(
            [
                web.get("/", self._index),
                *self._page.routes(),
                web.get("/metrics", self._metrics),
                web.get("/metrics/{name}", self._metrics),
                web.get("/sd", self._discover),
                web.get("/healthz", _healthy),
                web.get("/readyz", self._ready),
            ]
        )
        return app

    async def _index(self, request: web.Request) -> web.StreamResponse:
        return await self._page.index(request) or web.Response(text=_INDEX)

    async def _close(self, _: web.Application) -> None:
        await self._page.close()

    async def _metrics(self, request: web.Request) -> web.StreamResponse:
        name = request.match_info.get("name", "")
        others = self._others()
        if name and name not in others:
            raise web.HTTPServiceUnavailable(text=f"node {name} does not run in this process\n")
        exporter = self._exporters.get(name)
        if exporter is None:
            # Drop the exporters of nodes that no longer run.
            self._exporters = {known: of for known, of in self._exporters.items() if not known or known in others}
            exporter = self._exporters[name] = Exporter(lambda: self._others()[name].read())
        text, content_type = await exporter.text(request.headers.get("Accept", ""))
        return web.Response(body=text, headers={"Content-Type": content_type})

    async def _discover(self, request: web.Request) -> web.StreamResponse:
        try:
            targets = iter(self._targets(request.host))
        except api.StateError as error:
            raise web.HTTPServiceUnavailable(text=f"{error}\n") from error
        pieces = iter(lambda: [json.dumps(target.to_json()) for target in islice(targets, TARGETS)], [])
        texts = [text async for piece in yield_between(pieces) for text in piece]
        return web.json_response(text=f"[{', '.join(texts)}]")

    async def _ready(self, _: web.Request) -> web.StreamResponse:
        checks = self._checks()
        ready = not any(checks.values())
        response = {"ready": ready, "checks": {what: why or "ok" for what, why in checks.items()}}
        return web.json_response(response, status=200 if ready else 503)


async def _healthy(_: web.Request) -> web.StreamResponse:
    """Report that the event loop responds. That is enough: a failed component ends the process."""
    return web.json_response({"healthy": True})
