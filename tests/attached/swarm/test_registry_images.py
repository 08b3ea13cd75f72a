"""Images that the manager lacks, in a registry on the loopback."""

import asyncio
import hashlib
import json
import os
import shutil
import ssl
import subprocess
from base64 import b64encode
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from attached.swarm.fake_engine import model_engine
from attached.swarm.swarmkit_model import ImageModel, SwarmKitModel
from attached.swarm.test_attached_swarm import attach_to

from swarmlab import api
from swarmlab.attached.swarm.attached_swarm import AttachedSwarm, SwarmConfig
from swarmlab.attached.swarm.swarm_core import SwarmCore
from swarmlab.edges.docker import Engine, image_reader, registry
from swarmlab.edges.docker.logins import read_login
from swarmlab.edges.docker.registry import RegistryBackoff, read_image_facts
from swarmlab.formats.docker_json import service_from_json
from swarmlab.laboratory.traces.formats.docker_swarm import read_swarm
from swarmlab.scheduling.moves import load_promise
from swarmlab.scheduling.rebalancer.guards.rules import list_movable_images

LOGIN = b64encode(b"owner:secret").decode()


class FakeRegistry:
    def __init__(self):
        self.documents, self.requests = {}, []
        self.host = self.challenge = self.storage = ""
        self.redirected, self.token, self.limited = "/blobs/", "good", None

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
        if self.limited and self.limited in request.path:
            return web.Response(status=429, headers={"Retry-After": "900"})
        if request.path == "/token":
            return web.json_response({"token": "good" if given == f"Basic {LOGIN}" else "anonymous"})
        if self.challenge and given != (f"Bearer {self.token}" if "Bearer" in self.challenge else f"Basic {LOGIN}"):
            return web.Response(status=401, headers={"WWW-Authenticate": self.challenge})
        if self.storage and self.redirected in request.path:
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


async def read_volumes(image, *architectures, backoff=None, **settings):
    platforms = [api.Platform(architecture=each, os="linux") for each in architectures]
    return (await asyncio.to_thread(read_image_facts, image, platforms, settings, backoff or RegistryBackoff())).volumes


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
    error = "redirects to localhost, which .* 401$" if role == "storage" else "status 401; try 'docker login"
    with pytest.raises(api.ExecutorError, match=error):
        await read_volumes((other if role == "registry" else own).push("1"))
    assert {given for _, given in other.requests} == {""}


async def test_without_its_credential_helper_a_lookup_is_anonymous(registries, tmp_path):
    own, _ = registries
    own.challenge = f'Bearer realm="http://{own.host}/token"'
    (tmp_path / "config.json").write_text('{"credsStore": "absent"}')
    with pytest.raises(api.ExecutorError, match="status 401; docker-credential-absent cannot be run"):
        await read_volumes(own.push("1"))
    assert own.requests[-1] == ("HEAD", "Bearer anonymous")


async def test_the_architectures_of_the_nodes_count(registries):
    own, _ = registries
    names = ("amd64", "arm64", "s390x")
    variants = [{"digest": own.add_manifest(f"/{name}"), "platform": {"architecture": name}} for name in names]
    image = f"{own.push('1')}@{own.add({'manifests': variants})}"
    assert await read_volumes(image, "amd64", "arm64") == ("/amd64", "/arm64")
    with pytest.raises(api.ExecutorError, match="no image for linux/riscv64"):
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
            await reader.read_registries([image], ())
            found.append(reader.facts[image].volumes)
        await engine.close()
    assert found == [("/data",), ("/data",), ("/data", "/new")]


async def test_plans_and_workloads_have_the_volumes_from_the_registry(registries, tmp_path):
    own, other = registries
    unread = {"built": f"{own.host}/built:7", "unlisted": other.push("1")}
    swarm = create_swarm(web=own.push("web"), db=own.push("db", "/data"), **unread)
    async with attach_to(swarm, tmp_path, settings={"allow": "unpinned-image"}) as client:
        assert [move.service for move in (await client.rebalance_plan(api.RebalanceOrder())).moves] == ["web"]
        status = await client.rebalance_status()
    assert sorted(status.unknown_images) == sorted(unread)
    assert "--allow unpinned-image,unknown-image' would move 2 tasks there" in status.advice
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


@pytest.mark.parametrize(
    ("machine", "offered", "wanted"),
    [
        ("x86_64", "windows/amd64 linux/amd64/v3 linux/amd64", "linux/amd64"),
        ("x86_64", "linux/amd64/v2 linux/arm64", "linux/amd64/v2"),
        ("aarch64", "linux/arm/v7 linux/arm64/v8 linux/arm64/v9", "linux/arm64/v8"),
        ("armv7l", "linux/arm/v5 linux/arm/v6 linux/arm/v7", "linux/arm/v7"),
        ("armv6l", "linux/arm/v5 linux/arm/v7", "linux/arm/v5"),
        ("arm", "linux/arm/v6 linux/arm/v7", "linux/arm/v7"),
        ("armv6l x86_64", "linux/arm/v7 linux/amd64", "linux/amd64"),
    ],
)
async def test_only_the_manifest_that_a_node_pulls_is_read(registries, machine, offered, wanted):
    own, index = registries[0], []
    for name in offered.split():
        platform = dict(zip(("os", "architecture", "variant"), name.split("/"), strict=False))
        index.append({"digest": own.add_manifest(f"/{name}"), "platform": platform})
    assert await read_volumes(f"{own.host}/app@{own.add({'manifests': index})}", *machine.split()) == (f"/{wanted}",)
    assert len(own.requests) == 3


async def test_the_target_of_a_redirect_gets_only_its_anonymous_token(registries):
    own, other = registries
    own.challenge, own.storage, own.redirected = 'Basic realm="x"', other.host, "/v2/"
    other.challenge, other.token = f'Bearer realm="http://{other.host}/token"', "anonymous"
    other.documents = own.documents
    assert await read_volumes(own.push("1", "/data")) == ("/data",)
    assert {given for _, given in other.requests} == {"", "Bearer anonymous"}


@pytest.mark.parametrize(("limited", "requests"), [("/v2/", 1), ("/token", 2)])
async def test_a_rate_limit_stops_the_requests_until_it_ends(registries, tmp_path, monkeypatch, limited, requests):
    own, _ = registries
    cached, images = f"{own.host}/app@{own.add_manifest()}", [own.push(tag) for tag in "abcdef"]
    await read_volumes(cached)
    own.limited, own.challenge, own.requests = limited, f'Bearer realm="http://{own.host}/token"', []
    monkeypatch.setattr(image_reader, "REGISTRY_SECONDS", 0)
    images.append(cached)
    swarm, seen = create_swarm(**dict(zip("abcdefg", images, strict=True))), []
    async with model_engine(tmp_path, swarm) as address:
        reader = image_reader.ImageReader(engine := Engine(address))
        await reader.read_engine(images)
        for seconds in 0, 899, 900:
            monkeypatch.setattr(registry, "time", SimpleNamespace(monotonic=lambda now=seconds: now))
            await reader.read_registries(images, ())
            own.limited = None
            seen.append((len(own.requests), sum("429" in why for why in reader.errors.values())))
        await engine.close()
    assert (seen[:2], len(reader.facts)) == ([(requests, 6)] * 2, 7)


@pytest.fixture
def helper(registries, tmp_path, monkeypatch):
    """The file of the credential helper."""
    config = json.loads((tmp_path / "config.json").read_text())
    (tmp_path / "config.json").write_text(json.dumps(config | {"credsStore": "mine"}))
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    (file := tmp_path / "docker-credential-mine").touch(0o700)
    return file


async def test_a_credential_helper_that_hangs_is_run_once(registries, helper, monkeypatch):
    own, backoff = registries[0], RegistryBackoff()
    own.challenge = 'Basic realm="x"'
    monkeypatch.setattr(registry, "read_login", lambda name, _: read_login(name, 0.1))
    for script in "exec sleep 1000", "exit 1":
        helper.write_text(f"#!/bin/sh\n{script}")
        with pytest.raises(api.ExecutorError, match="401; docker-credential-mine has not answered within"):
            await read_volumes(own.push("1"), backoff=backoff)


async def test_the_answers_of_a_credential_helper(registries, helper):
    helper.write_text("#!/bin/sh\necho credentials not found in native keychain; exit 1")
    assert read_login(registries[0].host, 60)["password"] == "secret"
    helper.write_text("""#!/bin/sh\necho '{"Username": "<token>", "Secret": "t"}'""")
    assert read_login("docker.io", 60) == {"serveraddress": "https://index.docker.io/v1/", "identitytoken": "t"}
    helper.write_text("""#!/bin/sh\necho '{"Username": "u", "Secret": "p"}'""")
    assert read_login("a.test", 60) == {"serveraddress": "a.test", "username": "u", "password": "p"}
    helper.write_text("#!/bin/sh\necho secret; exit 3")
    with pytest.raises(api.ExecutorError, match=r"no login for a.test \(exit code 3\)$"):
        read_login("a.test", 60)


HOST_PORT = {"EndpointSpec": {"Ports": [{"PublishedPort": 80, "PublishMode": "host"}]}}


@pytest.mark.parametrize(
    ("fields", "is_movable"),
    [
        ({"Labels": {"swarmlab.rebalance": "plan"}}, True),
        ({"Labels": {"swarmlab.rebalance": "never"}}, False),
        ({"Mode": {"Replicated": {"Replicas": 0}}}, False),
        ({"Labels": {"swarm.cronjob.enable": "true"}}, False),
        ({"Labels": {"swarm.cronjob.enable": "true", "swarmlab.rebalance.allow": "jobs"}}, True),
        (HOST_PORT, False),
        (HOST_PORT | {"Labels": {"swarmlab.rebalance.allow": "unknown-image"}}, True),
        (HOST_PORT | {"Labels": {"swarmlab.rebalance.allow": "node-address"}}, True),
    ],
)
def test_which_images_need_a_lookup(fields, is_movable):
    spec = {"Name": "a", "Mode": {"Replicated": {"Replicas": 1}}, "TaskTemplate": {"ContainerSpec": {"Image": "a"}}}
    services = [service_from_json({"ID": "a", "Spec": spec | fields})]
    assert (bool(list_movable_images(services)), list_movable_images(services, ["unknown-image"])) == (
        is_movable,
        {"a"},
    )


@pytest.mark.long
async def test_an_image_is_looked_up_once_its_service_can_move(registries, tmp_path, monkeypatch):
    own, planned = registries[0], asyncio.Event()
    monkeypatch.setattr(SwarmCore, "plan_again", lambda _: planned.set())
    swarm = create_swarm(web=own.push("web"))
    service = swarm.services["web"]
    service["Spec"]["Labels"] = {"swarmlab.rebalance": "never"}
    async with model_engine(tmp_path, swarm) as address:
        assert "unread_images" not in (await asyncio.to_thread(read_swarm, address)).about
    async with attach_to(swarm, tmp_path):
        assert (own.requests, planned.is_set()) == ([], False)
        service["Spec"]["Labels"] = {}
        service["Version"]["Index"] += 100
        await planned.wait()
    assert own.requests


@pytest.mark.parametrize("is_readable", [True, False])
async def test_a_service_that_becomes_movable_waits_for_its_lookup(is_readable, registries, tmp_path, monkeypatch):
    monkeypatch.setattr(AttachedSwarm, "_follow_registries", lambda _: asyncio.Event().wait())
    swarm = create_swarm(web=registries[0].push("web"))
    if not is_readable:
        registries[0].documents.clear()
    service = swarm.services["web"]
    service["Spec"]["Labels"] = {"swarmlab.rebalance": "never"}
    async with (
        model_engine(tmp_path, swarm) as address,
        AttachedSwarm(SwarmConfig(socket=tmp_path / "attached.sock", docker=address)) as attached,
    ):
        assert not load_promise(attached.core.view, "web").objection
        service["Spec"]["Labels"] = {"swarmlab.rebalance.allow": "unknown-image"}
        service["Version"]["Index"] += 100
        await attached._read([api.Service])
        assert load_promise(attached.core.view, "web").objection == "its image has not been looked up yet"
        await attached._read_registries()
        assert not load_promise(attached.core.view, "web").objection


@pytest.fixture
def self_signed(tmp_path):
    """The context of a server, whose certificate is ca.crt."""
    words = "req -x509 -newkey rsa:2048 -nodes -keyout key -out ca.crt -subj /CN=x -addext subjectAltName=IP:127.0.0.1"
    subprocess.run(["openssl", *words.split()], cwd=tmp_path, check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "ca.crt", tmp_path / "key")
    return context


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("openssl"), reason="needs openssl")
async def test_a_self_signed_registry_names_the_file_that_helps(registries, self_signed, tmp_path, monkeypatch):
    own, _ = registries
    monkeypatch.setattr(registry, "_CERTIFICATES", tmp_path)
    server = RawTestServer(own.respond)
    await server.start_server(ssl=self_signed)
    async with server:
        own.host = f"127.0.0.1:{server.port}"
        image, authority = own.push("1", "/data"), tmp_path / own.host / "ca.crt"
        with pytest.raises(
            api.ExecutorError, match=f"127.0.0.1 is not trusted .self.signed certificate.; .* {authority}$"
        ):
            await read_volumes(image)
        authority.parent.mkdir()
        shutil.copy(tmp_path / "ca.crt", authority)
        assert await read_volumes(image) == ("/data",)
