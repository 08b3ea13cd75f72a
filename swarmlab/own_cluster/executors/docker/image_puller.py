"""Pulls images: once for all tasks that need the same image, and only if a pull can help."""

import asyncio
import logging
from collections.abc import Mapping
from typing import NamedTuple

from swarmlab import api
from swarmlab.api.images import PULL_LABEL, has_tag, is_image_id, is_pinned, registry_of
from swarmlab.edges.docker.engine import Engine
from swarmlab.edges.docker.errors import EngineApiError
from swarmlab.edges.docker.streams import json_objects
from swarmlab.edges.loop_driver import cancel_and_wait

_log = logging.getLogger(__name__)

POLICIES = ("always", "missing", "never")
#: An image that was pulled or found this recently is not checked again.
CHECKED_SECONDS = 10.0
#: Time without pulls from an unreachable registry, if the image is on this node in some version.
BACKOFF_SECONDS = 60.0
#: Longest time without progress until all layers are downloaded. The engine is silent while it waits for the registry.
#: Later there is no limit: engines before 28 are also silent while they unpack.
SILENT_SECONDS = 300.0
#: Statuses of a layer that is not downloaded yet.
_DOWNLOADING = ("Pulling fs layer", "Waiting", "Downloading", "Retrying")


def pull_policy(labels: Mapping[str, str], default: str) -> str:
    """Return the policy for a task with these labels. An unknown policy is a final `ExecutorError`."""
    policy = labels.get(PULL_LABEL, default)
    if policy not in POLICIES:
        raise api.ExecutorError(f"{PULL_LABEL}={policy!r}, wanted: {', '.join(POLICIES)}")
    return policy


class PullRequest(NamedTuple):
    """What tasks have in common that share a pull."""

    image: str
    policy: str
    credentials: str


class ImagePuller:
    """Pulls the images of one engine."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._running: dict[PullRequest, asyncio.Task[str]] = {}
        #: {request: end of the time in which its image is not checked again}
        self._checked_until: dict[PullRequest, float] = {}
        #: {registry: end of its back-off}
        self._backoff_until: dict[str, float] = {}

    async def ensure_image(self, image: str, policy: str, credentials: str) -> str:
        """Get `image` according to `policy`. Return the error of a failed pull, or "".

        If the caller is cancelled, the pull goes on.
        """
        if policy == "never":
            return ""
        request = PullRequest(image, policy, credentials)
        running = self._running.get(request)
        if running is None:
            if self._checked_until.get(request, 0.0) > asyncio.get_running_loop().time():
                return ""
            running = asyncio.create_task(self._check_and_pull(request), name=f"pull {image}")
            self._running[request] = running
            running.add_done_callback(lambda pull: self._on_pull_done(request, pull))
        return await asyncio.shield(running)

    async def close(self) -> None:
        """Cancel the running pulls."""
        await cancel_and_wait(*self._running.values())

    def _on_pull_done(self, request: PullRequest, pull: asyncio.Task[str]) -> None:
        del self._running[request]
        if not pull.cancelled() and (error := pull.exception()) is not None:
            _log.info("pull_broke image=%s error=%s", request.image, error)  # perhaps no task waits for it

    async def _check_and_pull(self, request: PullRequest) -> str:
        image = request.image
        loop = asyncio.get_running_loop()
        exists, from_registry = await self._find_image(image)
        if exists and (request.policy == "missing" or not from_registry or is_pinned(image)):
            self._checked_until[request] = loop.time() + CHECKED_SECONDS
            return ""
        if is_image_id(image):
            return ""
        registry = registry_of(image)
        if exists and self._backoff_until.get(registry, 0.0) > loop.time():
            return ""
        try:
            await self._pull(image, request.credentials)
        except api.ExecutorError as error:
            _log.warning("pull_failed image=%s here=%s error=%s", image, exists, error)
            if error.temporary or "dial tcp" in str(error):
                self._backoff_until[registry] = loop.time() + BACKOFF_SECONDS
            return str(error)
        self._checked_until[request] = loop.time() + CHECKED_SECONDS
        return ""

    async def _find_image(self, image: str) -> tuple[bool, bool]:
        """Return whether the image is on this node, and whether a registry may have it.

        An image without digests was built here. With the containerd image store, all images have digests.
        """
        try:
            found = await self._engine.get_json(f"/images/{image}/json")
        except EngineApiError as error:
            if error.status == 404:
                return False, True
            raise
        return True, bool(found.get("RepoDigests"))

    async def _pull(self, image: str, credentials: str) -> None:
        params = {"fromImage": image} if has_tag(image) else {"fromImage": image, "tag": "latest"}
        headers = {"X-Registry-Auth": credentials} if credentials else None
        is_downloaded: dict[str, bool] = {}
        try:
            async with (
                asyncio.timeout(SILENT_SECONDS) as limit,
                self._engine.open("POST", "/images/create", params, headers=headers) as body,
            ):
                async for progress in json_objects(body):
                    if error := (progress.get("errorDetail") or {}).get("message") or progress.get("error"):
                        raise api.ExecutorError(str(error))
                    status = str(progress.get("status"))
                    if "id" in progress and not status.startswith("Pulling from"):
                        is_downloaded[progress["id"]] = not status.startswith(_DOWNLOADING)
                    unpacks = bool(is_downloaded) and all(is_downloaded.values())
                    limit.reschedule(None if unpacks else asyncio.get_running_loop().time() + SILENT_SECONDS)
        except TimeoutError as error:
            raise api.ExecutorError(f"no progress for {SILENT_SECONDS:g} s", temporary=True) from error
