"""Requests of Docker's API, and the types of their handlers.

A handler gets a parsed request and the client of the control API. It returns an answer or sends one itself, or raises
an error that `errors.to_answer` converts.
"""

from collections.abc import Awaitable, Callable, Mapping
from typing import Any, NamedTuple

from aiohttp import web

from swarmlab.edges.grpc.client import Client
from swarmlab.own_cluster.docker_api.answers import DockerAnswer
from swarmlab.own_cluster.docker_api.engine import NodeEngine


class DockerRequest(NamedTuple):
    """A request with everything that handlers read."""

    method: str
    #: Variable parts of the path, decoded: {"id": "web"}.
    parameters: Mapping[str, str]
    #: Decoded as form data; the first value of each key.
    query: Mapping[str, str]
    #: Parsed JSON; None without a body.
    body: Any
    #: Version from the path, or the newest one: (1, 41).
    version: tuple[int, int]
    #: The request as it came, for handlers that send their answer as a stream or pass the request on.
    http: web.Request
    #: The Docker Engine of this node.
    engine: NodeEngine
    #: {image: error} if the last request for a digest on this connection has failed, and no service has followed yet.
    digest_failures: dict[str, str]
    #: Value of X-Registry-Auth; empty without one.
    registry_auth: str = ""


Handler = Callable[[Client, DockerRequest], Awaitable[DockerAnswer | web.StreamResponse]]
#: {(method, path without version, with names of variable parts): handler}, such as ("GET", "/services/{id}").
HandlerTable = Mapping[tuple[str, str], Handler]
