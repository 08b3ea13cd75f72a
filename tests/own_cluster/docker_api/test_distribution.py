"""A client that finds no digest must not take that of a service away."""

import aiohttp
import pytest
from aiohttp import web

from swarmlab.own_cluster.docker_api import digests
from swarmlab.own_cluster.docker_api.answers import DockerError
from swarmlab.own_cluster.docker_api.engine import NodeEngine
from swarmlab.own_cluster.docker_api.server import DockerServer

TAG = "localhost:5000/app:1"
PINNED = f"{TAG}@sha256:{'1' * 64}"
FOUND = {"Descriptor": {"digest": f"sha256:{'2' * 64}"}}


@pytest.fixture
def refusals(monkeypatch):
    """The next answers of the registry. After them, it has a digest."""
    errors = []

    async def request(*_, **__):
        if errors:
            raise errors.pop(0)
        return FOUND

    monkeypatch.setattr(NodeEngine, "request", request)
    monkeypatch.setattr(digests, "RETRY_SECONDS", 0.001)
    return errors


@pytest.fixture
async def connect(docker, tmp_path_factory):
    """A function that returns a client with a connection of its own."""
    path = str(tmp_path_factory.mktemp("api") / "s")
    async with DockerServer(docker.served.client) as server:
        runner = web.AppRunner(server.application())
        await runner.setup()
        await web.UnixSite(runner, path).start()
        yield lambda: aiohttp.ClientSession("http://docker", connector=aiohttp.UnixConnector(path))
        await runner.cleanup()


def a_spec(image):
    return {"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": image}}}


async def call(session, method, path, body=None):
    async with session.request(method, path, json=body) as answer:
        return answer.status, await answer.json()


async def update(session, image):
    version = (await call(session, "GET", "/services/web"))[1]["Version"]["Index"]
    return await call(session, "POST", f"/services/web/update?version={version}", a_spec(image))


@pytest.mark.parametrize(("stored", "status"), [(PINNED, 200), (TAG, 429), (PINNED.replace("app", "db"), 429)])
async def test_a_refusal_is_outwaited_for_a_service_with_a_digest(docker, connect, refusals, stored, status):
    await docker("POST /services/create", a_spec(stored))
    refusals.append(DockerError(429, "too many requests"))
    async with connect() as session:
        assert (await call(session, "GET", f"/distribution/{TAG}0/json"))[0] == status


async def test_only_the_update_after_a_failed_request_is_refused(docker, connect, refusals):
    await docker("POST /services/create", a_spec(PINNED))
    refusals.append(DockerError(404, "manifest unknown"))
    async with connect() as session, connect() as other:
        assert (await call(session, "GET", f"/distribution/{TAG}/json"))[0] == 404
        assert (await update(other, TAG))[0] == (await update(other, PINNED))[0] == 200
        status, answer = await update(session, TAG)
        assert (status, f"no digest for {TAG}: manifest unknown" in answer["message"]) == (503, True)
        assert (await docker.get("/services/web"))["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] == PINNED
        assert (await update(session, TAG))[0] == 200


async def test_a_service_without_a_digest_takes_the_tag(docker, connect, refusals):
    await docker("POST /services/create", a_spec(TAG))
    refusals.append(DockerError(404, "manifest unknown"))
    async with connect() as session:
        assert (await call(session, "GET", f"/distribution/{TAG}0/json"))[0] == 404
        assert (await update(session, f"{TAG}0"))[0] == 200
