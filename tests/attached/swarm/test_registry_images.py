"""Images that the manager lacks, in a registry on the loopback."""

import asyncio
import hashlib
import json
from base64 import b64encode
from unittest.mock import AsyncMock

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from attached.swarm.fake_engine import model_engine
from attached.swarm.swarmkit_model import ImageModel, SwarmKitModel
from attached.swarm.test_attached_swarm import attach_to

from swarmlab import api
from swarmlab.edges.docker import Engine, image_reader
from swarmlab.edges.docker.registry import read_image_facts
from swarmlab.laboratory.traces.formats.docker_swarm import read_swarm

LOGIN = b64encode(b"owner:secret").decode()


class FakeRegistry:
    def __init__(self):
        self.documents, self.requests = {}, []
        self.host = self.challenge = self.storage = ""

    def add(self, document):
        data = json.dumps(document).encode()
        digest = f"sha256:{hashlib.sha256(data).hexdigest()}"
        self.documents[digest] = data
        return digest

    def add_manifest(self, *volumes):
        return self.add({"config": {"digest": self.add({"config": {"Volumes": {path: {} for path in volumes}}})}})

    def push(self, tag, *volumes):
        self.documents[tag] = self.documents[self.add_manifest(*volumes)]
        return f"{self.host}/team/app:{tag}"

    async def respond(self, request):
        given = request.headers.get("Authorization", "")
        self.requests.append((request.method, given))
        if request.path == "/token":
            return web.json_response({"token": "good" if given == f"Basic {LOGIN}" else "anonymous"})
        if self.challenge and given != ("Bearer good" if "Bearer" in self.challenge else f"Basic {LOGIN}"):
            return web.Response(status=401, headers={"WWW-Authenticate": self.challenge})
        if self.storage and "/blobs/" in request.path:
            return web.Response(status=307, headers={"Location": f"http://{self.storage}{request.path}"})
        if (data := self.documents.get(request.path.rpartition("/")[2])) is None:
            return web.Response(status=404)
        return web.Response(body=data, headers={"Docker-Content-Digest": f"sha256:{hashlib.sha256(data).hexdigest()}"})


@pytest.fixture
async def registries(tmp_path, monkeypatch):
    """Two registries on two hosts. The user has a login for the first."""
    own, other = FakeRegistry(), FakeRegistry()
    async with RawTestServer(own.respond) as first, RawTestServer(other.respond) as second:
        own.host, other.host = f"127.0.0.1:{first.port}", f"localhost:{second.port}"
        (tmp_path / "config.json").write_text(json.dumps({"auths": {own.host: {"auth": LOGIN}}}))
        for name in ("DOCKER_CONFIG", "XDG_CACHE_HOME"):
            monkeypatch.setenv(name, str(tmp_path))
        (tmp_path / "netrc").write_text("default login other password unrelated")
        monkeypatch.setenv("NETRC", str(tmp_path / "netrc"))
        monkeypatch.setenv("no_proxy", "*")
        yield own, other


async def read_volumes(image, *architectures, **settings):
    return (await asyncio.to_thread(read_image_facts, image, architectures, settings)).volumes


@pytest.mark.parametrize("challenge", ["", 'Basic realm="x"', 'Bearer realm="http://{}/token",service="x"'])
async def test_volumes_are_read_once_and_the_blob_storage_gets_no_credentials(registries, challenge):
    own, other = registries
    own.challenge, own.storage, other.documents = challenge.format(own.host), other.host, own.documents
    image = own.push("1", "/data")
    assert [await read_volumes(image) for _ in range(2)] == [("/data",)] * 2
    assert (other.requests, own.requests[-1][0]) == ([("GET", "")], "HEAD")
    assert await read_volumes(own.push("1")) == (), "the tag has moved"


@pytest.mark.parametrize("role", ["registry", "token service", "storage"])
async def test_another_host_cannot_request_the_credentials(registries, role, monkeypatch):
    own, other = registries
    for name in ("ORAS_USER", "ORAS_PASS"):
        monkeypatch.setenv(name, "unrelated")
    other.challenge, own.storage = 'Basic realm="x"', other.host
    own.challenge = f'Bearer realm="http://{other.host}/token"' if role == "token service" else ""
    with pytest.raises(api.ExecutorError, match="status 401; try 'docker login"):
        await read_volumes((other if role == "registry" else own).push("1"))
    assert {given for _, given in other.requests} == {""}


@pytest.mark.filterwarnings("ignore:docker-credential-absent not installed")
async def test_without_its_credential_helper_a_lookup_is_anonymous(registries, tmp_path):
    own, _ = registries
    own.challenge = f'Bearer realm="http://{own.host}/token"'
    (tmp_path / "config.json").write_text('{"credsStore": "absent"}')
    with pytest.raises(api.ExecutorError, match="status 401; try 'docker login"):
        await read_volumes(own.push("1"))
    assert own.requests[-1] == ("HEAD", "Bearer anonymous")


async def test_the_architectures_of_the_nodes_count(registries):
    own, _ = registries
    names = ("amd64", "arm64", "s390x")
    variants = [{"digest": own.add_manifest(f"/{name}"), "platform": {"architecture": name}} for name in names]
    image = f"{own.push('1')}@{own.add({'manifests': variants})}"
    assert await read_volumes(image, "amd64", "arm64") == ("/amd64", "/arm64")
    with pytest.raises(api.ExecutorError, match="no image for riscv64"):
        await read_volumes(image, "riscv64")


async def test_a_wrong_response_is_not_taken_for_an_image_without_volumes(registries):
    own, _ = registries
    forged = own.add_manifest("/data")
    own.documents[forged] = own.documents[own.add_manifest()]
    for digest, error in ((forged, "wanted: sha256"), (own.add([]), "invalid"), (own.add({}), "no image")):
        with pytest.raises(api.ExecutorError, match=error):
            await read_volumes(f"{own.host}/app@{digest}")
    with pytest.raises(api.ExecutorError, match="unreachable"):
        await read_volumes(own.push("1"), IndexConfigs={own.host: {"Secure": True}})


def create_swarm(**images):
    swarm = SwarmKitModel("w1", "w2", "w3")
    for name, image in images.items():
        template = swarm.services[swarm.create(name, 2, 1, 0)]["Spec"]["TaskTemplate"]
        for spec in (template, *(task["Spec"] for task in swarm.tasks.values() if task["ServiceID"] == name)):
            spec["ContainerSpec"] = {**spec["ContainerSpec"], "Image": image}
        swarm.images[image] = ImageModel(is_on_manager=False)
    return swarm


async def test_a_known_volume_survives_a_failed_lookup_and_a_moved_tag(registries, tmp_path, monkeypatch):
    own, _ = registries
    image, found = own.push("1", "/data"), []
    monkeypatch.setattr(image_reader, "REGISTRY_SECONDS", 0)
    async with model_engine(tmp_path, create_swarm(db=image)) as address:
        reader = image_reader.ImageReader(engine := Engine(address))
        await reader.read_engine([image])
        for change in (lambda: None, own.documents.clear, lambda: own.push("1", "/new")):
            change()
            await reader.read_registries(())
            found.append(reader.facts[image].volumes)
        await engine.close()
    assert found == [("/data",), ("/data",), ("/data", "/new")]


async def test_plans_and_workloads_have_the_volumes_from_the_registry(registries, tmp_path):
    own, other = registries
    unread = {"built": f"{own.host}/built:7", "unlisted": other.push("1")}
    swarm = create_swarm(web=own.push("web"), db=own.push("db", "/data"), **unread)
    async with attach_to(swarm, tmp_path) as client:
        assert [move.service for move in (await client.rebalance_plan(api.RebalanceOrder())).moves] == ["web"]
        status = await client.rebalance_status()
    assert sorted(status.unknown_images) == sorted(unread)
    assert "--allow unknown-image' would move 2 tasks there" in status.advice
    assert f"docker pull on the manager for {unread['built']}" in status.advice
    async with model_engine(tmp_path, swarm) as address:
        await asyncio.to_thread(read_swarm, address)
        own.documents.clear()
        own.requests.clear()
        trace = await asyncio.to_thread(read_swarm, address)
    assert not own.requests, "the runs of an A/B test share their lookups"
    assert trace.about["unread_images"] == sorted(unread.values())
    assert [(kind.name, mount.target) for kind in trace.kinds for mount in kind.rules.task.container.mounts] == [
        ("db", "/data")
    ]
    assert not other.requests, "SWARMLAB_REGISTRIES does not list it"


@pytest.mark.parametrize(("seconds", "requests"), [(3600, 1), (0, 2)])
async def test_the_engine_is_read_again_only_after_a_while(seconds, requests, monkeypatch):
    monkeypatch.setattr(image_reader, "ENGINE_SECONDS", seconds)
    reader = image_reader.ImageReader(engine := AsyncMock(**{"get_json.return_value": {}}))
    for _ in range(2):
        await reader.read_engine(["db"])
    assert engine.get_json.await_count == requests
