"""The shared state of a Docker Swarm, in a label of a config. No service uses it, so a write restarts no task."""

from base64 import b64encode
from collections.abc import Mapping
from typing import Any

import msgspec

from swarmlab import api
from swarmlab.attached.swarm.swarm_connection import OVERTAKEN
from swarmlab.edges.docker import Engine, EngineApiError

NAME, LABEL = "swarmlab-state", "swarmlab.state"
#: Docker requires data, and allows only the labels to change.
_DATA = b64encode(b"The labels have the settings, pauses and halts of 'swarmlab attach'.\n").decode()
#: How proxies refuse a path or a method.
_REFUSALS = (401, 403, 404, 405)


class StateConfig:
    """The `StateObject` of a swarm."""

    name = f"the config {NAME}"

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._seen: dict[str, Any] | None = None

    async def read(self) -> str:
        listed = await self._request("GET", "/configs", {"filters": msgspec.json.encode({"name": [NAME]}).decode()})
        # The filter also matches longer names.
        self._seen = next((each for each in msgspec.json.decode(listed) or () if each["Spec"]["Name"] == NAME), None)
        return str((self._seen["Spec"].get("Labels") or {}).get(LABEL, "")) if self._seen else ""

    async def write(self, text: str) -> bool:
        seen = self._seen
        spec: dict[str, Any] = seen["Spec"] if seen else {"Name": NAME, "Data": _DATA}
        body = msgspec.json.encode({**spec, "Labels": {**(spec.get("Labels") or {}), LABEL: text}})
        query = {"version": str(seen["Version"]["Index"])} if seen else {}
        try:
            await self._request("POST", f"/configs/{seen['ID']}/update" if seen else "/configs/create", query, body)
        except EngineApiError as error:
            if error.status == 409 or OVERTAKEN in str(error):
                return False
            raise
        return True

    async def _request(self, method: str, path: str, query: Mapping[str, str], body: bytes | None = None) -> bytes:
        try:
            return await self._engine.request(method, path, query, body)
        except EngineApiError as error:
            if error.status in _REFUSALS:
                raise api.Forbidden(f"{self.name}: {error}; a proxy has to allow {method} /configs") from error
            raise
