"""HTTP handlers of the page that shows where tasks run."""

import asyncio
import secrets
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import msgspec
from aiohttp import web

from swarmlab import api
from swarmlab.edges.loop_driver import cancel_and_wait
from swarmlab.framework.process.message_stream import exchange_messages
from swarmlab.framework.process.owned_process import Program
from swarmlab.framework.store import Snapshot
from swarmlab.serving.http.access import is_address, is_loopback, is_own_name, may_read_logs
from swarmlab.serving.http.page_feed import PageFeed
from swarmlab.serving.http.server import serve_http
from swarmlab.serving.page import PageSource, content_policy, encode_scene, page_html, with_nonce

#: Seconds without news after which a page gets a sign of life. Proxies and the page notice a lost connection by it.
SIGN_SECONDS = 15.0
#: Predictions take processor time from the manager. It makes one at a time, and this many may wait, that one included.
MAX_PREDICTIONS = 4


class PageRoutes:
    """The routes of the page.

    Args:
        feed: The scene of the cluster, and its news.
        host: The address that the server was asked to listen on.
    """

    def __init__(self, feed: PageFeed, host: str) -> None:
        self._feed = feed
        self._source = feed.source
        self._host = host
        self._story: asyncio.Task[bytes] | None = None
        self._predictions = 0

    def routes(self) -> list[web.RouteDef]:
        """Return all routes but `/`."""
        return [
            web.get("/page/state", self._state),
            web.get("/page/changes", self._changes),
            web.get("/page/story", self._tell_story),
            web.get("/page/{change:loss|drain|replica}/{name}", self._predict),
            web.get("/page/{kind:task|node|service}/{name}", self._details),
        ]

    async def index(self, request: web.Request) -> web.StreamResponse | None:
        """Return the page; None if the client did not ask for one, or none is shown here."""
        if "text/html" not in request.headers.get("Accept", "") or self._source() is None:
            return None
        self._check(request)
        response = _document(page_html())
        response.enable_compression()
        return response

    async def close(self) -> None:
        if self._story is not None:
            await cancel_and_wait(self._story)

    async def _state(self, request: web.Request) -> web.StreamResponse:
        self._checked(request)
        try:
            scene = await self._feed.scene()
        except api.StateError as error:
            raise web.HTTPServiceUnavailable(text=f"{error}\n") from error
        body = await asyncio.to_thread(encode_scene if "packed" in request.query else msgspec.json.encode, scene)
        response = web.Response(body=body, content_type="application/json")
        response.enable_compression()
        return response

    async def _changes(self, request: web.Request) -> web.StreamResponse:
        self._checked(request)
        response = web.StreamResponse(headers={"Content-Type": "text/event-stream", "Cache-Control": "no-store"})
        await response.prepare(request)
        with self._feed.reader(request.query.get("after", "")) as queue:
            while True:
                try:
                    async with asyncio.timeout(SIGN_SECONDS):
                        message = await queue.get()
                except TimeoutError:
                    message = b"data: {}\n\n"
                await response.write(message)

    async def _tell_story(self, request: web.Request) -> web.StreamResponse:
        self._checked(request)
        if self._story is None or (self._story.done() and (self._story.cancelled() or self._story.exception())):
            self._story = asyncio.create_task(_play_story(), name="story of the page")
        response = web.Response(body=await asyncio.shield(self._story), content_type="application/json")
        response.enable_compression()
        return response

    async def _details(self, request: web.Request) -> web.StreamResponse:
        source = self._checked(request)
        kind, name = request.match_info["kind"], request.match_info["name"]
        found = await source.details(kind, name, may_read_logs(request))
        return web.Response(body=msgspec.json.encode(found), content_type="application/json")

    async def _predict(self, request: web.Request) -> web.StreamResponse:
        source = self._checked(request)
        if source.forecast is None:
            raise web.HTTPNotFound(text="nothing is predicted here\n")
        if self._predictions >= MAX_PREDICTIONS:
            raise web.HTTPServiceUnavailable(text="other predictions are under way\n")
        self._predictions += 1
        try:
            change = _what_if(request.match_info["change"], request.match_info["name"], source.view())
            [forecast] = await source.forecast(change)
        except api.SwarmlabError as error:
            raise web.HTTPConflict(text=f"{error}\n") from error
        finally:
            self._predictions -= 1
        return web.Response(body=msgspec.json.encode(forecast), content_type="application/json")

    def _checked(self, request: web.Request) -> PageSource:
        self._check(request)
        source = self._source()
        if source is None:
            raise web.HTTPServiceUnavailable(text="this node manages no cluster\n")
        return source

    def _check(self, request: web.Request) -> None:
        """Refuse requests that a foreign page made by a name of its own for this address, and those of containers."""
        name = request.url.host or ""
        if not is_own_name(name, self._host):
            raise web.HTTPForbidden(
                text=f"the web UI is not served as {name!r}; use the address or {socket.gethostname()}\n"
            )
        own = request.transport.get_extra_info("sockname")[0] if request.transport is not None else ""
        if own != self._host and not is_loopback(own) and is_loopback(self._host):
            raise web.HTTPForbidden(text="at this address there are only metrics\n")


@asynccontextmanager
async def serve_document(text: str) -> AsyncIterator[str]:
    """Serve one page at a free port of the loopback; yield its URL."""

    async def index(request: web.Request) -> web.Response:
        if not is_address(request.url.host or "") and request.url.host != "localhost":
            raise web.HTTPForbidden
        return _document(text)

    app = web.Application()
    app.router.add_get("/", index)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        async with serve_http(app, [listener]):
            yield f"http://127.0.0.1:{listener.getsockname()[1]}"


def _what_if(change: str, name: str, view: Snapshot) -> api.WhatIf:
    """Return the loss or drain of the node with this id, or one more replica of the service with this name."""
    if change != "replica":
        nodes = (api.NodeId(name),)
        return api.WhatIf(failed=nodes) if change == "loss" else api.WhatIf(drained=nodes)
    service = view.by_name(api.Service, name)
    if service is None or service.spec.replicated is None:
        raise api.NotFound(f"there is no replicated service {name}")
    return api.WhatIf(replicas={service.id: service.spec.replicated.replicas + 1})


def _document(text: str) -> web.Response:
    """Return a page with the policy that only its own style and script have an effect."""
    nonce = secrets.token_urlsafe()
    headers = {
        "Content-Security-Policy": content_policy(nonce),
        "X-Content-Type-Options": "nosniff",
        "Cache-Control": "no-cache",
    }
    return web.Response(text=with_nonce(text, nonce), content_type="text/html", headers=headers)


async def _play_story() -> bytes:
    """Return the scene of the story, simulated by a process of its own: the cluster has its processor to itself."""
    program = Program(("-m", "swarmlab.sim.scenarios.scenes"), group="group")
    [scene] = [message async for message in exchange_messages(program)]
    return scene
