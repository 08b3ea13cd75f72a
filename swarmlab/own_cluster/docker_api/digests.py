"""Requests the digests of images for swarmlab's commands: from the Engine, with the timeout that `docker` gets."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress

import swarmlab.edges.docker  # noqa: F401 - `NodeEngine` would import it within the timeout.
from swarmlab.api.images import DigestRequest
from swarmlab.own_cluster.docker_api.answers import DockerError
from swarmlab.own_cluster.docker_api.engine import API_VERSION, REGISTRY_SECONDS, NodeEngine


async def request_digests(
    requests: Sequence[DigestRequest], *, is_only_engine: bool
) -> dict[DigestRequest, str | Exception]:
    """Return {request: its image with the digest, or why there is none}. All requests share one timeout.

    `is_only_engine`: The cluster has no other Engine. An image that was built on it is then returned without a digest.
    """
    silence = TimeoutError(f"no answer within {REGISTRY_SECONDS:g} s")
    found: dict[DigestRequest, str | Exception] = dict.fromkeys(requests, silence)

    async def send(request: DigestRequest) -> None:
        try:
            is_built = is_only_engine and await _is_built_here(engine, request.image)
            found[request] = request.image if is_built else f"{request.image}@{await _read_digest(engine, request)}"
        except DockerError as error:
            found[request] = error

    async with NodeEngine() as engine:
        with suppress(TimeoutError):
            async with asyncio.timeout(REGISTRY_SECONDS), asyncio.TaskGroup() as group:
                if not await engine.is_present():
                    return dict.fromkeys(requests, ConnectionError("this command reaches no Docker Engine"))
                for request in requests:
                    group.create_task(send(request))
    return found


async def _is_built_here(engine: NodeEngine, image: str) -> bool:
    """Return whether the Engine has the image, and has neither pulled nor pushed it."""
    try:
        return not (await engine.request("GET", f"/images/{image}/json", API_VERSION)).get("RepoDigests")
    except DockerError as error:
        if error.status == 404:
            return False
        raise


async def _read_digest(engine: NodeEngine, request: DigestRequest) -> str:
    path = f"/distribution/{request.image}/json"
    match await engine.request("GET", path, API_VERSION, registry_auth=request.credentials):
        case {"Descriptor": {"digest": str(digest)}} if digest:
            return digest
    raise DockerError(502, "the answer of the Engine has no digest")
