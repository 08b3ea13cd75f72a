"""The HTTP server of the Docker API: versions, requests, answers and errors. Tables of handlers do the rest."""

import asyncio
import logging
from collections.abc import Mapping
from typing import Any, Self
from weakref import WeakKeyDictionary

import msgspec
from aiohttp import web
from aiohttp.http_exceptions import HttpProcessingError

from swarmlab import api
from swarmlab.edges.grpc.client import Client
from swarmlab.edges.grpc.socket_server import MAX_REQUEST_BYTES
from swarmlab.edges.stacked_context import CleanupStack
from swarmlab.formats.docker_json.versions import PLATFORM, format_version, parse_version
from swarmlab.own_cluster.docker_api import containers, local_networks, system, tables
from swarmlab.own_cluster.docker_api.answers import DockerError, to_response
from swarmlab.own_cluster.docker_api.distribution import inspect_distribution
from swarmlab.own_cluster.docker_api.engine import API_VERSION, MIN_API_VERSION, VERSION_PREFIX, NodeEngine
from swarmlab.own_cluster.docker_api.errors import to_answer
from swarmlab.own_cluster.docker_api.events import EventStreams
from swarmlab.own_cluster.docker_api.logs import service_logs, task_logs
from swarmlab.own_cluster.docker_api.requests import DockerRequest, HandlerTable
from swarmlab.own_cluster.docker_api.system import server_version
from swarmlab.serving.http.server import protocol_error

#: Limit of the first line and of each header, as Go's `net/http` has it. Commands send hundreds of ids in one line, and
#: builds the logins of all registries in one header.
MAX_LINE_BYTES = 1 << 20
#: Timeout of calls: longer than that of the node's process, which waits for a certificate and a first session.
CALL_SECONDS = 120.0
#: First parts of the paths that only the node's own Engine can answer.
ENGINE_PATHS = frozenset(
    {"auth", "build", "commit", "containers", "distribution", "exec", "grpc", "images", "networks", "plugins"}
    | {"session", "system", "volumes"}
)
#: The log has the name that this package had in 0.2.0.
_log = logging.getLogger("swarmlab.gateway.server")


def error_response(status: int, message: str) -> web.Response:
    """Return an error in the form of a Docker Engine."""
    return to_response(to_answer(DockerError(status, message)))


class DockerServer:
    """Answers the requests of Docker clients. An async context manager that holds the connections to the Engine.

    Args:
        client: An open client of the control socket.
    """

    def __init__(self, client: Client) -> None:
        self._client = client
        self._engine = NodeEngine()
        self._stack = CleanupStack()
        self._events = EventStreams(client, self._engine)
        self._digest_failures: WeakKeyDictionary[asyncio.Transport, dict[str, str]] = WeakKeyDictionary()
        handlers: HandlerTable = {
            ("GET", "/_ping"): _ping,
            ("HEAD", "/_ping"): _ping,
            **tables.TABLE,
            **system.HANDLERS,
            **local_networks.HANDLERS,
            **containers.HANDLERS,
            ("GET", "/events"): self._events.send,
            ("GET", "/services/{id}/logs"): service_logs,
            ("GET", "/tasks/{id}/logs"): task_logs,
            ("GET", "/distribution/{name:.+}/json"): inspect_distribution,
        }
        self._routes = web.UrlDispatcher()
        for (method, path), handler in handlers.items():
            self._routes.add_route(method, path, handler)  # type: ignore[arg-type]  # It only finds them.

    async def __aenter__(self) -> Self:
        await self._stack.enter_async_context(self._engine)
        await self._stack.enter_async_context(self._events)
        return self

    async def __aexit__(self, *failure: object) -> None:
        await self._stack.aclose()

    def application(self) -> web.Application:
        """Return the application with all paths."""
        application = web.Application(client_max_size=MAX_REQUEST_BYTES)
        application.router.add_route("*", "/{path:.*}", self._handle)
        application.on_response_prepare.append(self._add_headers)
        return application

    async def _add_headers(self, _: web.Request, response: web.StreamResponse) -> None:
        response.headers["Api-Version"] = format_version(self._engine.newest_version)
        response.headers["Docker-Experimental"] = "false"
        response.headers["Ostype"] = "linux"
        response.headers["Server"] = f"{PLATFORM}/{server_version()} (linux)"

    async def _handle(self, request: web.Request) -> web.StreamResponse:
        try:
            return await self._answer(request)
        except (api.SwarmlabError, DockerError) as error:
            return to_response(to_answer(error))
        except web.HTTPRequestEntityTooLarge:
            return error_response(413, f"the request is larger than {MAX_REQUEST_BYTES} bytes")
        except HttpProcessingError as error:
            return protocol_error(error, error_response, MAX_LINE_BYTES)
        except ConnectionError:
            raise
        except Exception as error:
            _log.exception("request_failed method=%s path=%s", request.method, request.path)
            return error_response(500, f"internal error: {type(error).__name__}: {error}")

    async def _answer(self, request: web.Request) -> web.StreamResponse:
        version, path = _split_version(request.path)
        found = await self._routes.resolve(request.clone(rel_url=request.rel_url.with_path(path)))
        if found.http_exception is None:
            handler: Any = found.handler
            answer = await handler(self._client, await self._parse(request, found, version))
            if path.startswith("/swarm/"):
                self._events.retry()
            return answer if isinstance(answer, web.StreamResponse) else to_response(answer)
        if path.split("/")[1] in ENGINE_PATHS:
            return await self._engine.forward(request, version)
        raise DockerError(404, "page not found")

    async def _parse(self, request: web.Request, found: Mapping[str, str], version: tuple[int, int]) -> DockerRequest:
        """Read the request; `found` has the parts of its path. Raises DockerError if its body is no JSON."""
        data = await request.read()
        try:
            body = msgspec.json.decode(data) if data.strip() else None
        except (msgspec.DecodeError, RecursionError) as error:
            raise DockerError(400, f"invalid JSON: {error}") from error
        query: dict[str, str] = {}
        for name, value in request.query.items():
            query.setdefault(name, value)
        registry_auth = request.headers.get("X-Registry-Auth", "")
        failures = self._digest_failures.setdefault(request.transport, {}) if request.transport is not None else {}
        return DockerRequest(
            request.method, found, query, body, version, request, self._engine, failures, registry_auth
        )


async def _ping(_: Client, request: DockerRequest) -> web.StreamResponse:
    """Answer with the version that a client is to use, in the headers."""
    await request.engine.negotiate()
    headers = {"Cache-Control": "no-cache, no-store, must-revalidate", "Pragma": "no-cache"}
    return web.Response(text="OK", headers=headers)


def _split_version(path: str) -> tuple[tuple[int, int], str]:
    """Return the version that a path requests, and the path without it. Raises DockerError if it is not served."""
    match = VERSION_PREFIX.match(path)
    if match is None:
        return API_VERSION, path
    version = parse_version(match[1])
    if version > API_VERSION:
        raise DockerError(
            400,
            f"client version {match[1]} is too new. Maximum supported API version is {format_version(API_VERSION)}",
        )
    if version < MIN_API_VERSION:
        raise DockerError(
            400,
            f"client version {match[1]} is too old. Minimum supported API version is "
            f"{format_version(MIN_API_VERSION)}, please upgrade your client to a newer version",
        )
    return version, path[match.end() :]
