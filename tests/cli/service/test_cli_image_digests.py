"""When commands add a digest to an image, and when the tag stays. A real registry: tests/fleet."""

import asyncio

import pytest
from cli_harness import a_node
from msgspec.structs import replace

from swarmlab import api
from swarmlab.cli.exit_codes import Exit
from swarmlab.own_cluster.docker_api import digests
from swarmlab.own_cluster.docker_api.answers import DockerError

TAG = "localhost:5000/app:latest"
ONE, TWO = (f"sha256:{digit * 64}" for digit in "12")


class FakeRegistryEngine:
    """A `NodeEngine` whose registry has `digest` for each tag. Empty: it refuses; None: it is silent."""

    def __init__(self):
        self.digest, self.is_built, self.exists, self.credentials = ONE, False, True, []

    async def __aenter__(self):
        return self

    async def __aexit__(self, *failure):
        return None

    async def is_present(self):
        return self.exists

    async def request(self, method, path, version, registry_auth=""):
        if path.startswith("/images/"):
            return {"RepoDigests": [] if self.is_built else [ONE]}
        self.credentials.append(registry_auth)
        if self.digest is None:
            await asyncio.Event().wait()
        if not self.digest:
            raise DockerError(500, "connection refused")
        return {"Descriptor": {"digest": self.digest}}


def add_node(ground, name, machine):
    engine = api.EngineDescription(plugins=(api.PluginDescription("Network", f"local@{machine}"),))
    ground.put(replace(a_node(name), description=api.NodeDescription(hostname=name, engine=engine)))


@pytest.fixture(autouse=True)
def engine(ground, monkeypatch):
    fake = FakeRegistryEngine()
    monkeypatch.setattr(digests, "NodeEngine", lambda: fake)
    monkeypatch.setenv("SWARMLAB_PULL", "missing")
    add_node(ground, "w1", "m1")
    add_node(ground, "w2", "m1")
    return fake


def image_after(ground, line):
    done = ground.cli(*line.split())
    assert done.code == 0, done.err
    [service] = ground.view.services()
    return service.spec.task.container.image


@pytest.fixture
def deploy(ground, tmp_path):
    def run(flags="", keys="", image=TAG):
        (tmp_path / "s.yml").write_text(f"services: {{web: {{image: '{image}', {keys}}}}}")
        return image_after(ground, f"stack deploy {flags} -c {tmp_path}/s.yml s")

    return run


def test_only_a_named_image_is_resolved(ground, engine):
    assert image_after(ground, "service create --name web localhost:5000/app") == f"{TAG}@{ONE}"
    engine.digest = TWO
    assert image_after(ground, "service update --force web") == f"{TAG}@{ONE}"
    assert image_after(ground, f"service update --image {TAG} web") == f"{TAG}@{TWO}"
    assert f"add --image {TAG}" in ground.cli("service", "update", "--label-add", "swarmlab.pull=always", "web").err
    assert image_after(ground, f"service update --label-rm swarmlab.pull --no-resolve-image --image {TAG} web") == TAG


@pytest.mark.parametrize(
    "words",
    [
        f"--no-resolve-image {TAG}",
        f"--label swarmlab.pull=never {TAG}",
        f"--container-label swarmlab.pull=always {TAG}",
        f"{TAG}@{TWO}",
        TWO,
        "alpine",
        "index.docker.io/library/alpine",
    ],
)
def test_no_registry_is_needed(ground, engine, words):
    assert image_after(ground, f"service create {words}") == words.split()[-1]
    assert engine.credentials == []


def test_docker_hub_counts_unless_the_cluster_is_local(ground):
    ground.served.lab.running.clear()
    assert image_after(ground, "service create alpine") == f"alpine:latest@{ONE}"


def test_a_bad_name_does_not_reach_the_engine(ground, engine):
    assert (ground.cli("service", "create", "localhost/../x?").code, engine.credentials) == (Exit.INVALID, [])


def test_an_image_that_was_built_counts_only_on_the_only_engine(ground, engine):
    engine.is_built = True
    assert image_after(ground, f"service create --name web {TAG}") == TAG
    add_node(ground, "w3", "m2")
    assert image_after(ground, f"service update --image {TAG} web") == f"{TAG}@{ONE}"


@pytest.mark.parametrize(
    ("exists", "digest", "why"), [(False, ONE, "no Docker Engine"), (True, "", "refused"), (True, None, "no answer")]
)
def test_the_tag_stays_with_a_warning(ground, engine, monkeypatch, exists, digest, why):
    if digest is None:
        monkeypatch.setattr(digests, "REGISTRY_SECONDS", 0.01)
    engine.exists, engine.digest = exists, digest
    done = ground.cli("service", "create", "--name", "web", TAG)
    assert f"Warning: no digest for {TAG}; service web uses the tag" in done.err
    assert (done.code, why in done.err) == (0, True)


def test_a_stack_follows_its_tag_as_the_flag_says(deploy, engine):
    assert deploy() == f"{TAG}@{ONE}"
    engine.digest = TWO
    assert deploy("--resolve-image changed") == deploy("--resolve-image never") == f"{TAG}@{ONE}"
    assert deploy() == f"{TAG}@{TWO}"
    assert deploy("--resolve-image changed", image=f"{TAG}2") == f"{TAG}2@{TWO}"
    assert deploy(image=f"{TAG}@{ONE}") == f"{TAG}@{ONE}"


@pytest.mark.parametrize(
    ("line", "way_out", "code"),
    [
        ("stack deploy -c FILE s", "--resolve-image changed", Exit.ERROR),
        ("plan deploy FILE", "--resolve-image never", Exit.UNPLANNED),
        (f"service update s_web --image {TAG}", "--no-resolve-image", Exit.ERROR),
    ],
)
def test_without_a_new_digest_nothing_changes(ground, deploy, engine, monkeypatch, tmp_path, line, way_out, code):
    monkeypatch.setattr(digests, "REQUIRED_SECONDS", 0.01)
    deploy()
    before, engine.digest = ground.view, ""
    (file := tmp_path / "s.yml").write_text(f"""
        services:
          api: {{image: '{TAG}@{ONE}', networks: [back], secrets: [key], configs: [page]}}
          web: {{image: '{TAG}', environment: [A=1]}}
        networks: {{back: {{}}}}
        secrets: {{key: {{file: s.yml}}}}
        configs: {{page: {{file: s.yml}}}}
    """)
    first, second, *words = line.replace("FILE", str(file)).split()
    done = ground.cli(first, second, *words)
    assert (done.code, done.out, ground.view is before) == (code, "", True)
    assert f"no digest for {TAG} of service s_web: connection refused" in done.err
    assert way_out in done.err
    assert ground.cli(first, second, *way_out.split(), *words).code == 0


def test_a_first_digest_waits_for_new_containers(deploy):
    assert deploy("--resolve-image never") == deploy() == deploy(keys="deploy: {replicas: 3}") == TAG
    assert deploy(keys="environment: [A=1]") == f"{TAG}@{ONE}"


def test_the_policy_always_removes_only_a_digest_that_was_added(ground, deploy):
    update = "service update --force --label-add swarmlab.pull=always s_web"
    deploy()
    assert image_after(ground, update) == TAG
    deploy(image=f"{TAG}@{ONE}")
    assert image_after(ground, update) == f"{TAG}@{ONE}"
    deploy()
    assert deploy(keys="deploy: {labels: [swarmlab.pull=always]}") == TAG


def test_the_registry_gets_the_credentials(ground, deploy, engine, monkeypatch, tmp_path):
    monkeypatch.setattr("swarmlab.cli.service.registry_credentials._read_credentials", lambda _: "login")
    deploy("--with-registry-auth")
    ground.cli("plan", "deploy", "--with-registry-auth", "--stack", "other", f"{tmp_path}/s.yml")
    assert engine.credentials == ["login", "login"]
