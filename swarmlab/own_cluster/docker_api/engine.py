"""The Docker Engine of this node, behind the gateway: its answers, and requests that are passed on to it.

`swarmlab.edges.docker` is imported at the first use: that takes as long as the whole start of the server.
"""

import asyncio
import re
from collections.abc import AsyncIterator, Mapping
from contextlib import suppress
from importlib import import_module
from typing import TYPE_CHECKING, Any, NamedTuple, Self

import aiohttp
import msgspec
from aiohttp import web

from swarmlab import api
from swarmlab.edges.stacked_context import CleanupStack
from swarmlab.formats.docker_json import versions
from swarmlab.own_cluster.docker_api.answers import DockerError

if TYPE_CHECKING:
    from swarmlab.edges.docker import Engine

#: Newest and oldest version of the API that is served.
API_VERSION, MIN_API_VERSION = (1, 50), (1, 24)
NO_ENGINE = "this node has no Docker Engine: only the commands for swarms, nodes, services and stacks work here"
#: Version at the beginning of a path.
VERSION_PREFIX = re.compile(r"/v(\d{1,4}\.\d{1,4})(?=/)")
#: Paths of single objects.
_OBJECT = re.compile(r"/(containers|images|plugins)/.+/json|/volumes/.+")
#: Headers that belong to one connection.
_HOP_HEADERS = {"connection", "expect", "host", "keep-alive", "transfer-encoding", "upgrade"}
_PIECE = 1 << 16
#: Time for which the versions of an Engine that has answered are valid. Clients often send several requests in a row,
#: and some of them race with the end of a container.
FOUND_SECONDS = 1.0
#: Time for the Engine to answer before the last known version counts. Each docker command begins with this request.
NEGOTIATION_SECONDS = 5.0


class _FoundEngine(NamedTuple):
    client: Engine
    #: Its answer to `GET /version`.
    version: dict[str, Any]

    def path(self, path: str, version: tuple[int, int]) -> str:
        """Return the path with the version of a client, or the nearest one that the Engine has.

        Answers and events differ by version, and clients get them as they are.
        """
        return f"/v{versions.format_version(versions.choose_version(version, self.version))}{path}"


class NodeEngine:
    """The Engine at DOCKER_HOST, or at the default socket. An async context manager; the Engine may come and go.

    If DOCKER_HOST names a swarmlab cluster, as in the shells of its users, the default socket counts. So no request is
    passed on in a loop.
    """

    def __init__(self) -> None:
        self._engine: Engine | None = None
        self._found: _FoundEngine | None = None
        #: Time of the event loop until which `_found` is valid.
        self._found_until = 0.0
        #: Why there is no Engine.
        self._failure = NO_ENGINE
        self._stack = CleanupStack()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *failure: object) -> None:
        await self._stack.aclose()

    async def negotiate(self) -> tuple[int, int]:
        """Return the newest version of the API that this server and the Engine have.

        Clients choose by it what they send: a container with two networks is one request from 1.44 on.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(NEGOTIATION_SECONDS):
                await self._find_recent()
        return self.newest_version

    @property
    def newest_version(self) -> tuple[int, int]:
        """The last result of `negotiate`."""
        if self._found is None:
            return API_VERSION
        return min(API_VERSION, versions.parse_version(self._found.version["ApiVersion"]))

    async def is_present(self) -> bool:
        """Return whether there is an Engine that answers."""
        return await self._find_recent() is not None

    async def client(self) -> Engine | None:
        """Return a client of the Engine, if it answers."""
        found = await self._find_recent()
        return found.client if found is not None else None

    async def request(
        self,
        method: str,
        path: str,
        version: tuple[int, int],
        query: Mapping[str, str] | None = None,
        body: Any = None,
        *,
        registry_auth: str = "",
    ) -> Any:
        """Return the JSON answer to a request for a client with this version; None for an empty one.

        Raises:
            DockerError: There is no Engine, or it refuses the request, with its status and text.
        """
        found = await self._find_recent()
        if found is None:
            raise self._absent(method, path)
        data = msgspec.json.encode(body) if body is not None else None
        headers = {"Content-Type": "application/json"} if data is not None else {}
        headers |= {"X-Registry-Auth": registry_auth} if registry_auth else {}
        target = found.path(path, version)
        try:
            async with found.client.open(method, target, query, body=data, headers=headers, versioned=False) as content:
                answer = await content.read()
        except api.ExecutorError as error:
            self._found_until = 0.0
            raise DockerError(getattr(error, "status", 503), str(error)) from error
        return msgspec.json.decode(answer) if answer.strip() else None

    async def events(self, version: tuple[int, int], query: Mapping[str, str]) -> AsyncIterator[dict[str, Any]]:
        """Yield the events of the Engine for a client with this version; none without an Engine."""
        found = await self._find()
        if found is not None:
            from swarmlab.edges.docker import json_objects

            async with found.client.open("GET", found.path("/events", version), query, versioned=False) as body:
                async for event in json_objects(body):
                    yield event

    async def forward(self, request: web.Request, version: tuple[int, int]) -> web.StreamResponse:
        """Pass a request on to the Engine, with the nearest version that it has, and its answer back.

        Raises:
            DockerError: There is no Engine.
        """
        found = await self._find_recent()
        path = VERSION_PREFIX.sub("", request.rel_url.raw_path, count=1)
        if found is None:
            raise self._absent(request.method, path)
        query = request.rel_url.raw_query_string
        target = f"{found.path(path, version)}{'?' if query else ''}{query}"
        forward = _hijack if "upgrade" in request.headers.get("Connection", "").lower() else _pass_on
        try:
            return await forward(found.client, request, target)
        except (aiohttp.ClientError, OSError) as error:
            self._found_until = 0.0
            if request.transport is None or request.transport.is_closing():
                raise
            from swarmlab.edges.docker.errors import connection_error

            raise DockerError(503, str(connection_error(found.client.url, error))) from error

    def _absent(self, method: str, path: str) -> DockerError:
        """Return the error without an Engine.

        `docker inspect` looks for a container and an image of that name before it looks for a service.
        """
        return DockerError(404 if method == "GET" and _OBJECT.fullmatch(path) else 503, self._failure)

    async def _find_recent(self) -> _FoundEngine | None:
        """Return the Engine if it answers, or has answered a moment ago."""
        is_recent = asyncio.get_running_loop().time() < self._found_until
        return self._found if is_recent else await self._find()

    async def _find(self) -> _FoundEngine | None:
        """Return the Engine if it answers."""
        self._found_until = 0.0
        try:
            if self._engine is None:
                self._engine = await self._connect()
            self._found = _FoundEngine(self._engine, await self._engine.version())
        except api.ExecutorError as error:
            from swarmlab.edges.docker import EngineAbsentError

            self._failure = NO_ENGINE if isinstance(error, EngineAbsentError) else str(error)
            return None
        self._found_until = asyncio.get_running_loop().time() + FOUND_SECONDS
        return self._found

    async def _connect(self) -> Engine:
        await asyncio.to_thread(import_module, "swarmlab.edges.docker")
        from swarmlab.edges.docker import Engine, check_engine

        engine = Engine(await check_engine())
        self._stack.push_async_callback(engine.close)
        return engine


async def _pass_on(engine: Engine, request: web.Request, target: str) -> web.StreamResponse:
    """Forward a request and its answer, both as streams."""
    session, base = engine.connected()
    # A short body has arrived whole, or was read before.
    body = await request.read() if request.content.is_eof() else request.content
    async with session.request(
        request.method,
        base + target,
        headers=[(name, value) for name, value in request.headers.items() if name.lower() not in _HOP_HEADERS],
        skip_auto_headers=("Accept-Encoding", "Content-Type", "User-Agent"),
        data=body if request.body_exists else None,
        allow_redirects=False,
        auto_decompress=False,
        timeout=aiohttp.ClientTimeout(total=None),
    ) as answer:
        response = web.StreamResponse(status=answer.status, reason=answer.reason)
        response.headers.extend(
            (name, value) for name, value in answer.headers.items() if name.lower() not in _HOP_HEADERS
        )
        await response.prepare(request)
        async for data in answer.content.iter_any():
            await response.write(data)
        await response.write_eof()
        return response


async def _hijack(engine: Engine, request: web.Request, target: str) -> web.StreamResponse:
    """Forward a request that turns its connection into a raw one, and then all bytes in both directions."""
    body = await request.read()
    lines = [f"{request.method} {target} HTTP/1.1", "Host: docker", f"Content-Length: {len(body)}"]
    lines += [
        f"{name}: {value}"
        for name, value in request.headers.items()
        if name.lower() not in _HOP_HEADERS - {"connection", "upgrade"} | {"content-length"}
    ]
    from_engine, to_engine = await engine.dial()
    try:
        to_engine.write("\r\n".join([*lines, "", ""]).encode() + body)
        from_client, to_client = _take_over(request)
        try:
            async with asyncio.TaskGroup() as group:
                upload = group.create_task(_copy(from_client, to_engine))
                await _copy(from_engine, to_client)
                upload.cancel()
        finally:
            to_client.close()
    finally:
        to_engine.close()
    response = _SentResponse()
    response.force_close()
    return response


def _take_over(request: web.Request) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Return the streams of the client's connection, which is no HTTP connection any more."""
    transport, loop = request.transport, asyncio.get_running_loop()
    if transport is None:
        raise ConnectionResetError("the client has disconnected")
    reader = asyncio.StreamReader()
    protocol = _HijackedConnection(reader, request.protocol)
    transport.set_protocol(protocol)
    protocol.connection_made(transport)
    transport.resume_reading()
    return reader, asyncio.StreamWriter(transport, protocol, reader, loop)


async def _copy(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
    """Copy until the source ends, and then end the target in this direction."""
    while data := await source.read(_PIECE):
        target.write(data)
        await target.drain()
    if target.can_write_eof():
        target.write_eof()


class _HijackedConnection(asyncio.StreamReaderProtocol):
    """Reports the loss of the connection also to its former protocol, which then cancels the handler."""

    def __init__(self, reader: asyncio.StreamReader, former: asyncio.BaseProtocol) -> None:
        super().__init__(reader)
        self._former = former

    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        self._former.connection_lost(exc)


class _SentResponse(web.StreamResponse):
    """A response that was sent without aiohttp."""

    async def prepare(self, request: web.BaseRequest) -> None:
        """Do nothing."""

    async def write_eof(self, data: bytes = b"") -> None:
        """Do nothing."""
