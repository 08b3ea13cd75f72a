"""The same requests to a stock Engine and to swarmlab: equal status, fields and types.

MEANT has the differences that stay, with their reasons. An entry without a difference is an error too.
"""

import asyncio
import json
from collections.abc import Mapping
from typing import Any

import aiohttp
import pytest
from support.waiting import PATIENCE_SECONDS

from docker_clients.sites import IMAGE, DockerSite

pytestmark = [pytest.mark.docker, pytest.mark.xdist_group("docker_clients")]

SERVICE = {
    "Name": "web",
    "TaskTemplate": {
        "ContainerSpec": {
            "Image": IMAGE,
            "Command": ["sh", "-c", "echo started; exec sleep 1000"],
            "Secrets": [
                {
                    "SecretName": "password",
                    "SecretID": "{password}",
                    "File": {"Name": "a", "UID": "0", "GID": "0", "Mode": 292},
                }
            ],
        },
        "Placement": {"Constraints": ["node.hostname==two"]},
        "Networks": [{"Target": "backend", "Aliases": ["www"]}],
    },
    "Mode": {"Replicated": {"Replicas": 1}},
    "EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": 8080, "PublishMode": "host"}]},
}
DATA = {"Name": "password", "Data": "aHVzaA==", "Labels": {"a": "1"}}

#: Method, path and body. `{NAME}` is the id of an object that was created before, `{NAME.version}` its version.
REQUESTS: tuple[tuple[str, str, object], ...] = (
    ("HEAD", "/_ping", None),
    ("GET", "/_ping", None),
    ("GET", "/version", None),
    ("GET", "/v1.41/info", None),
    ("GET", "/v1.41/swarm", None),
    ("GET", "/v1.41/swarm/unlockkey", None),
    ("POST", "/v1.41/networks/create", {"Name": "backend", "Driver": "overlay", "IPAM": {"Driver": "default"}}),
    ("POST", "/v1.41/secrets/create", DATA),
    ("POST", "/v1.41/configs/create", {**DATA, "Name": "greeting"}),
    ("POST", "/v1.41/services/create", SERVICE),
    # A dashboard, like Portainer
    ("GET", "/v1.41/nodes", None),
    ("GET", "/v1.41/services?status=true", None),
    ("GET", "/v1.41/tasks", None),
    ("GET", "/v1.41/networks/backend", None),
    ("GET", "/v1.41/secrets", None),
    ("GET", "/v1.41/configs", None),
    ("GET", "/v1.41/volumes", None),
    ("GET", "/v1.41/images/json", None),
    ("GET", "/v1.41/containers/json?all=1", None),
    ("GET", "/v1.41/events?since=1&until=2", None),
    # A proxy, like Traefik
    ("GET", "/v1.24/version", None),
    ("GET", "/v1.24/services", None),
    ("GET", '/v1.24/networks?filters={"scope":{"swarm":true}}', None),
    ("GET", '/v1.24/tasks?filters={"service":{"web":true},"desired-state":{"running":true}}', None),
    ("GET", "/v1.24/nodes/one", None),
    # Single objects, and changes
    ("GET", "/v1.41/services/web?insertDefaults=true", None),
    ("GET", "/v1.41/services/web/logs?stdout=1", None),
    ("GET", "/v1.41/secrets/password", None),
    ("GET", "/v1.41/configs/greeting", None),
    ("POST", "/v1.41/secrets/password/update?version={password.version}", {**DATA, "Labels": {}}),
    ("POST", "/v1.41/services/web/update?version={web.version}", SERVICE),
    ("GET", "/v1.41/services/web", None),
    # Errors
    ("GET", "/v1.99/nodes", None),
    ("GET", "/v1.41/nothing", None),
    ("PUT", "/v1.41/services/web", None),
    ("GET", "/v1.41/services/nothing", None),
    ("GET", "/v1.41/tasks/nothing", None),
    ("GET", "/v1.41/nodes/nothing", None),
    ("GET", "/v1.41/networks/nothing", None),
    ("GET", "/v1.41/services?status=bogus", None),
    ("GET", '/v1.41/services?filters={"bogus":{"a":true}}', None),
    ("GET", "/v1.41/services?filters=bogus", None),
    ("GET", '/v1.41/tasks?filters={"service":["nothing"]}', None),
    ("GET", "/v1.41/services/web/logs", None),
    ("POST", "/v1.41/services/create", {"Name": "web"}),
    ("POST", "/v1.41/services/create", {**SERVICE, "EndpointSpec": {}}),
    ("POST", "/v1.41/services/create", {**SERVICE, "Name": "other"}),
    ("POST", "/v1.41/services/create", "{broken"),
    ("POST", "/v1.41/services/create", ""),
    ("POST", "/v1.41/services/web/update", SERVICE),
    ("POST", "/v1.41/services/web/update?version=1", SERVICE),
    ("POST", "/v1.41/services/web/update?version={web.version}", {**SERVICE, "Name": "other"}),
    ("POST", "/v1.41/secrets/create", {"Name": "a", "Data": "not base64"}),
    ("POST", "/v1.41/secrets/create", DATA),
    ("DELETE", "/v1.41/secrets/password", None),
    ("DELETE", "/v1.41/networks/backend", None),
    ("DELETE", "/v1.41/nodes/one", None),
    ("POST", "/v1.41/swarm/init", {"ListenAddr": "0.0.0.0:2377"}),
    ("POST", "/v1.41/swarm/unlock", {"UnlockKey": "bogus"}),
    ("POST", "/v1.41/swarm/leave", None),
    ("DELETE", "/v1.41/services/web", None),
    ("DELETE", "/v1.41/configs/greeting", None),
)

#: {(request, place in the answer): reason}
MEANT: Mapping[tuple[str, str], str] = {
    **dict.fromkeys(
        (
            (path, f"{place}.Description.Engine.Labels{label}")
            for path, place in (("GET /v1.41/nodes", "$[]"), ("GET /v1.24/nodes/one", "$"))
            for label in ("", ".swarmlab.relay", ".swarmlab.policy")
        ),
        "the address of the node's relay, for published ports; and the policy of its flags",
    ),
    (
        "GET /v1.41/services/web/logs?stdout=1",
        "content type",
    ): "Engines send it since API 1.42, and all clients accept it",
}


class AnswerRecorder:
    """Sends the requests to one site, and records the form of the answers."""

    def __init__(self, session: aiohttp.ClientSession) -> None:
        self._session = session
        self._known: dict[str, str] = {}
        #: (request, {place: type or value})
        self.answers: list[tuple[str, dict[str, str]]] = []

    async def run(self) -> None:
        for method, path, body in REQUESTS:
            if method == "GET" and path.endswith("/nodes"):
                await self._wait_for_task()
            if ".version}" in path:
                await self._find_version(path)
            sent = body if isinstance(body, str) or body is None else json.dumps(body)
            status, content_type, text = await self._send(method, self._filled(path), sent and self._filled(sent))
            places = {"status": str(status), "content type": content_type}
            if text and content_type == "application/json":
                for line in text.splitlines():
                    _describe(json.loads(line), "$", places)
                created = json.loads(text) if path.endswith("/create") and status == 201 else {}
                if created and isinstance(body, dict):
                    self._known[f"{{{body['Name']}}}"] = created.get("ID", created.get("Id"))
            request = f"{method} {path}"
            repeated = sum(name.split(" #")[0] == request for name, _ in self.answers)
            self.answers.append((f"{request} #{repeated + 1}" if repeated else request, places))

    async def _send(self, method: str, path: str, body: str | None = None) -> tuple[int, str, str]:
        headers = {} if body is None else {"Content-Type": "application/json"}
        async with self._session.request(method, f"http://docker{path}", data=body, headers=headers) as answer:
            text = (await answer.read()).decode(errors="replace")
            return answer.status, answer.headers.get("Content-Type", ""), text

    def _filled(self, text: str) -> str:
        for name, value in self._known.items():
            text = text.replace(name, value)
        return text

    async def _find_version(self, path: str) -> None:
        object_path = path.partition("/update")[0]
        _, _, text = await self._send("GET", object_path)
        self._known[f"{{{object_path.rpartition('/')[2]}.version}}"] = str(json.loads(text)["Version"]["Index"])

    async def _wait_for_task(self) -> None:
        async with asyncio.timeout(PATIENCE_SECONDS):
            while '"State":"running"' not in (await self._send("GET", "/v1.41/tasks"))[2]:  # noqa: ASYNC110
                await asyncio.sleep(0.1)


def _describe(value: Any, place: str, places: dict[str, str]) -> None:
    """Add the type of the value, and of all inside. The elements of a list share their places."""
    match value:
        case dict():
            places[place] = "object"
            for key, inner in value.items():
                _describe(inner, f"{place}.{key}", places)
        case list():
            places[place] = "list"
            for inner in value:
                _describe(inner, f"{place}[]", places)
        case _:
            places[place] = {str: "text", bool: "boolean", int: "number", float: "number"}.get(type(value), "null")


@pytest.mark.long
async def test_same_answers(engine_and_swarmlab: tuple[DockerSite, DockerSite]) -> None:
    recorders = []
    for site in engine_and_swarmlab:
        connector = aiohttp.UnixConnector(path=site.docker_host.removeprefix("unix://"))
        async with aiohttp.ClientSession(connector=connector) as session:
            recorders.append(AnswerRecorder(session))
            await recorders[-1].run()
    engine, swarmlab = (recorder.answers for recorder in recorders)
    different = {
        (request, place): f"{expected.get(place, 'absent')}, swarmlab: {places.get(place, 'absent')}"
        for (request, expected), (_, places) in zip(engine, swarmlab, strict=True)
        for place in sorted({*expected, *places})
        if expected.get(place) != places.get(place)
    }
    unexpected = [" ".join((*where, different[where])) for where in sorted(different.keys() - MEANT.keys())]
    assert not unexpected, "\n".join(unexpected)
    assert MEANT.keys() - different.keys() == set(), "no longer different"
