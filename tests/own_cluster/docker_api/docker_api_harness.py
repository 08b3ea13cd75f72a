"""Requests of Docker's API to the real control API, without HTTP. No orchestrator runs: tests put the tasks."""

import json
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl

import msgspec
from edges.grpc.control_fakes import ServedFakes, serving

from swarmlab import api
from swarmlab.own_cluster.docker_api.answers import DockerAnswer, DockerError
from swarmlab.own_cluster.docker_api.errors import to_answer
from swarmlab.own_cluster.docker_api.requests import DockerRequest
from swarmlab.own_cluster.docker_api.tables import TABLE


class DockerApi:
    """Sends requests to the handlers."""

    def __init__(self, served: ServedFakes) -> None:
        self.served = served
        self.put = served.plane.put
        self.version = (1, 41)

    async def __call__(self, line: str, body: Any = None, **fields: Any) -> DockerAnswer:
        """Return the answer to a request such as `GET /services/web?status=true`. Keywords become filters."""
        method, _, target = line.partition(" ")
        path, _, query = target.partition("?")
        given = dict(parse_qsl(query)) | ({"filters": json.dumps(fields)} if fields else {})
        for (wanted, pattern), handler in TABLE.items():
            parameters = _match(pattern, path) if wanted == method else None
            if parameters is not None and ("{" not in pattern or (method, path) not in TABLE):
                try:
                    answer = await handler(
                        self.served.client,
                        DockerRequest(method, parameters, given, body, self.version, None, None, digest_failures={}),
                    )
                except (api.SwarmlabError, DockerError) as error:
                    return to_answer(error)
                return DockerAnswer(answer.status, msgspec.json.decode(msgspec.json.encode(answer.value)))
        raise AssertionError(f"no handler for {method} {path}")

    async def get(self, target: str, **fields: Any) -> Any:
        """Return the value of a GET request that has to succeed."""
        answer = await self(f"GET {target}", **fields)
        assert answer.status == 200, answer
        return answer.value


def _match(pattern: str, path: str) -> dict[str, str] | None:
    """Return the variable parts of the path; None if it does not match."""
    found = re.fullmatch(re.sub(r"{(\w+)}", r"(?P<\1>[^/]+)", pattern), path)
    return found.groupdict() if found is not None else None


@asynccontextmanager
async def docker_api(folder: Path) -> AsyncIterator[DockerApi]:
    """Serve a control API, and yield the requests to it."""
    async with serving(folder / "control.sock") as served:
        yield DockerApi(served)
