"""Finds the declared volumes of a swarm's images: in the manager's Engine, or else in their registries."""

import asyncio
import math
import os
from collections.abc import Collection, Iterable, Mapping
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from swarmlab import api
from swarmlab.api.images import is_image_id, is_pinned, registry_of
from swarmlab.edges.docker.engine import Engine
from swarmlab.edges.docker.errors import EngineApiError
from swarmlab.edges.network_address import split_address
from swarmlab.formats.docker_json.tasks import image_facts_from_json

if TYPE_CHECKING:
    from swarmlab.edges.docker.registry import RegistryBackoff

#: The hosts of the registries that may be contacted, separated by commas. Unset: all.
REGISTRIES_VARIABLE = "SWARMLAB_REGISTRIES"
#: Seconds between two readings from the Engine, which may have pulled the image, or another one under its tag.
ENGINE_SECONDS = 15.0
#: The same for a registry, if the image has no digest or could not be read.
REGISTRY_SECONDS = 300.0
_CONCURRENT_LOOKUPS = 4
#: {image: (its facts or why there are none, when that expires)}
RegistryLookups = dict[str, tuple[api.ImageFacts | str, float]]


class ImageReader:
    """Caches the facts of images. Errors of the connection to the Engine are `ExecutorError`s.

    `lookups` holds the results from registries, which a later reader of the same swarm can reuse.
    """

    def __init__(self, engine: Engine, lookups: RegistryLookups | None = None) -> None:
        self._engine = engine
        #: {image: (its facts or the Engine's HTTP status, when that expires)}
        self._local: dict[str, tuple[api.ImageFacts | int, float]] = {}
        self._remote = {} if lookups is None else lookups
        #: By registry.
        self._backoffs: dict[str, RegistryBackoff] = {}

    @property
    def facts(self) -> dict[str, api.ImageFacts]:
        """{image: its facts}, of those that could be read."""
        results = (*self._remote.items(), *self._local.items())
        return {name: found for name, (found, _) in results if isinstance(found, api.ImageFacts)}

    @property
    def errors(self) -> dict[str, str]:
        """{image that the Engine lacks: why its lookup has failed}."""
        facts = self.facts
        return {name: why for name, (why, _) in self._remote.items() if isinstance(why, str) and name not in facts}

    async def read_engine(self, images: Iterable[str]) -> None:
        """Read these images from the Engine, and drop all others."""
        now, known = asyncio.get_running_loop().time(), self._local
        self._local = {
            name: known[name]
            if name in known and now < known[name][1]
            else (await self._inspect(name), now + ENGINE_SECONDS)
            for name in sorted(images)
        }
        for name in self._remote.keys() - self._local.keys():
            del self._remote[name]

    async def _inspect(self, name: str) -> api.ImageFacts | int:
        try:
            return image_facts_from_json(await self._engine.get_json(f"/images/{quote(name, safe='/:@')}/json"))
        except EngineApiError as error:
            return error.status

    async def read_registries(self, images: Collection[str], nodes: Iterable[api.Node]) -> None:
        """Look up those of the images that the Engine lacks or a proxy withholds, for the nodes' platforms."""
        now = asyncio.get_running_loop().time()
        lacking = (name for name, (found, _) in self._local.items() if found in (403, 404) and name in images)
        if not (due := [name for name in lacking if self._remote.get(name, ("", now))[1] <= now]):
            return
        platforms = {node.description.platform for node in nodes if node.description and node.description.platform}
        try:
            settings = (await self._engine.get_json("/info")).get("RegistryConfig") or {}
        except EngineApiError:  # A proxy withholds it. Then registries need TLS.
            settings = {}
        slots = asyncio.Semaphore(_CONCURRENT_LOOKUPS)
        #: {registry: error}, so that its other images do not wait for the same timeout.
        unreachable: dict[str, str] = {}

        async def look_up(name: str) -> None:
            async with slots:
                try:
                    found = unreachable.get(registry_of(name)) or await self._look_up(name, platforms, settings)
                except api.ExecutorError as error:
                    found = str(error)
                    if error.temporary:
                        unreachable[registry_of(name)] = found
            is_final = is_pinned(name) and not isinstance(found, str)
            if isinstance(known := self._remote.get(name, ("", now))[0], api.ImageFacts):
                # Tasks may still run the earlier image of a tag, so a known volume is never dropped.
                new = known if isinstance(found, str) else found
                found = api.ImageFacts(tuple(sorted({*known.volumes, *new.volumes})), new.has_health_check)
            self._remote[name] = found, math.inf if is_final else now + REGISTRY_SECONDS

        # One lookup shows whether a registry needs a back-off, before the others begin.
        first = {registry_of(name): name for name in due}.values()
        for names in (first, [name for name in due if name not in first]):
            async with asyncio.TaskGroup() as group:
                for name in names:
                    group.create_task(look_up(name))

    async def _look_up(
        self, image: str, platforms: Collection[api.Platform], settings: Mapping[str, Any]
    ) -> api.ImageFacts:
        if is_image_id(image):
            raise api.ExecutorError("no registry has the id of an image")
        registry, allowed = registry_of(image), os.environ.get(REGISTRIES_VARIABLE)
        if allowed is not None and {registry, split_address(registry)[0]}.isdisjoint(
            map(str.strip, allowed.split(","))
        ):
            raise api.ExecutorError(f"{REGISTRIES_VARIABLE} does not list {registry}")
        from swarmlab.edges.docker.registry import RegistryBackoff, read_image_facts  # slow to import

        backoff = self._backoffs.setdefault(registry, RegistryBackoff())
        return await asyncio.to_thread(read_image_facts, image, platforms, settings, backoff)
