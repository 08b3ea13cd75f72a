"""Requests the digests of images from the Engine, for swarmlab's commands and for the clients of its Docker API."""

import asyncio
from collections.abc import Awaitable, Callable, Container, Sequence
from functools import partial
from typing import Any

from swarmlab.api.images import DigestRequest
from swarmlab.own_cluster.docker_api.answers import DockerError
from swarmlab.own_cluster.docker_api.engine import API_VERSION, NodeEngine

#: Time for a digest that a service can do without. A command waits for it, also if the Engine has no network.
REGISTRY_SECONDS = 3.0
#: Time for a digest that is required, and the first pause between two attempts. Each further pause is twice as long.
REQUIRED_SECONDS, RETRY_SECONDS = 30.0, 1.0
#: Statuses that another attempt does not change: a bad name, missing rights, and an unknown tag or endpoint.
_FINAL = (400, 401, 403, 404)


async def request_digests(
    requests: Sequence[DigestRequest], required: Container[DigestRequest], *, is_only_engine: bool
) -> dict[DigestRequest, str | DockerError]:
    """Return {request: its image with the digest, or why there is none}. All requests are sent at the same time.

    `is_only_engine`: The cluster has no other Engine. An image that was built on it is then returned without a digest.
    """
    import swarmlab.edges.docker  # noqa: F401 - `NodeEngine` would import it within the timeout.

    async def resolve(request: DigestRequest) -> str:
        async with connecting:
            if not await engine.is_present():
                raise DockerError(404, "this command reaches no Docker Engine")
        if is_only_engine and await _is_built_here(engine, request.image):
            return request.image
        described = await read_distribution(engine, request, API_VERSION)
        return f"{request.image}@{described['Descriptor']['digest']}"

    async def send(request: DigestRequest) -> str | DockerError:
        try:
            return await wait_for_registry(partial(resolve, request), is_required=request in required)
        except DockerError as error:
            return error

    connecting = asyncio.Lock()
    async with NodeEngine() as engine, asyncio.TaskGroup() as group:
        answers = {request: group.create_task(send(request)) for request in requests}
    return {request: answer.result() for request, answer in answers.items()}


async def wait_for_registry[T](call: Callable[[], Awaitable[T]], *, is_required: bool) -> T:
    """Return the result of a call that needs a registry. A required one gets more time, and further attempts.

    Raises:
        DockerError: The last refusal, or that there was no answer.
    """
    seconds, pause = REQUIRED_SECONDS if is_required else REGISTRY_SECONDS, RETRY_SECONDS
    failure = DockerError(503, f"no answer within {seconds:g} s")
    try:
        async with asyncio.timeout(seconds):
            while True:
                try:
                    return await call()
                except DockerError as error:
                    if not is_required or error.status in _FINAL:
                        raise
                    failure = error
                await asyncio.sleep(pause)
                pause *= 2
    except TimeoutError:
        raise failure from None


async def read_distribution(engine: NodeEngine, request: DigestRequest, version: tuple[int, int]) -> Any:
    """Return the Engine's description of an image in its registry, which has a digest. Raises `DockerError`."""
    path = f"/distribution/{request.image}/json"
    described = await engine.request("GET", path, version, registry_auth=request.credentials)
    match described:
        case {"Descriptor": {"digest": str(digest)}} if digest:
            return described
    raise DockerError(502, "the answer of the Engine has no digest")


async def _is_built_here(engine: NodeEngine, image: str) -> bool:
    """Return whether the Engine has the image, and has neither pulled nor pushed it."""
    try:
        return not (await engine.request("GET", f"/images/{image}/json", API_VERSION)).get("RepoDigests")
    except DockerError as error:
        if error.status == 404:
            return False
        raise
