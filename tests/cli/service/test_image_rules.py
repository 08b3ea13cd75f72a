"""The rules for references of images and their digests, without a cluster."""

from itertools import product
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api import images
from swarmlab.cli.service.image_digests import image_in, to_deployed_specs, with_digest, with_pull_policy
from swarmlab.formats.compose.docker_form import IMAGE_LABEL, docker_form
from swarmlab.formats.notation.errors import CommandError
from swarmlab.own_cluster.docker_api import digests
from swarmlab.own_cluster.docker_api.answers import DockerError
from swarmlab.testing import a_node

TAG = "localhost:5000/app:1"
OLD, NEW = (f"sha256:{digit * 64}" for digit in "12")


@pytest.mark.parametrize(
    ("image", "familiar", "registry"),
    [
        ("nginx", "nginx:latest", "docker.io"),
        ("library/nginx:1", "nginx:1", "docker.io"),
        ("docker.io/library/nginx", "nginx:latest", "docker.io"),
        ("index.docker.io/team/app", "team/app:latest", "index.docker.io"),
        ("docker.io/library/team/app", "library/team/app:latest", "docker.io"),
        ("ghcr.io/library/app", "ghcr.io/library/app:latest", "ghcr.io"),
        ("localhost/app", "localhost/app:latest", "localhost"),
        ("registry:5000/app", "registry:5000/app:latest", "registry:5000"),
        ("docker.io/localhost/app", "docker.io/localhost/app:latest", "docker.io"),
        ("app.v2:1", "app.v2:1", "docker.io"),
        (f"nginx@{OLD}", f"nginx@{OLD}", "docker.io"),
        ("1" * 64, "1" * 64, "docker.io"),
        ("1" * 65, f"{'1' * 65}:latest", "docker.io"),
        ("", "", "docker.io"),
    ],
)
def test_the_short_name_and_the_registry_of_an_image(image, familiar, registry):
    assert (images.familiar_image(image), images.registry_of(image)) == (familiar, registry)


@pytest.mark.parametrize(
    ("one", "other", "is_same"),
    [
        ("app", "docker.io/library/app:latest", True),
        ("cafe", "cafe:latest", True),
        (f"app@{OLD}", f"library/app:latest@{OLD}", True),
        (f"host:5000/app@{OLD}", f"host:5000/app:latest@{OLD}", True),
        (f"{'a' * 12}@{OLD}", f"{'a' * 12}:latest@{OLD}", True),
        ("index.docker.io/localhost/app", "docker.io/localhost/app", True),
        (f"app@{OLD}", f"app@{NEW}", False),
        (f"app@{OLD}", "app", False),
        ("localhost/app", "docker.io/localhost/app", False),
        ("ghcr.io/app", "docker.io/ghcr.io/app", False),
        ("docker.io/app", "docker.io/docker.io/app", False),
        ("a" * 12, f"{'a' * 12}:latest", False),
        ("a" * 64, f"{'a' * 64}:latest", False),
    ],
)
def test_which_references_mean_the_same_image(one, other, is_same):
    assert (images.normalize_image(one) == images.normalize_image(other)) is is_same


class FakeEngine:
    """A `NodeEngine` whose registry has `NEW` for each tag. `local` is its answer about its own image."""

    def __init__(self):
        self.local, self.answer, self.requests = {"RepoDigests": [OLD]}, {"Descriptor": {"digest": NEW}}, []
        self.refusals = []

    async def __aenter__(self):
        return self

    async def __aexit__(self, *failure):
        return None

    async def is_present(self):
        return True

    async def request(self, method, path, version, registry_auth=""):
        if not path.startswith("/images/"):
            self.requests.append((path.removeprefix("/distribution/").removesuffix("/json"), registry_auth))
            if self.refusals:
                raise self.refusals.pop(0)
            return self.answer
        if isinstance(self.local, Exception):
            raise self.local
        return self.local


class FakeClient:
    """A cluster with a node on each of these machines. An empty name stands for a node without containers."""

    def __init__(self, *machines, is_local=False):
        self._machines, self._is_local = machines or ("a", "b"), is_local

    async def status(self):
        return SimpleNamespace(workers=["w1"] * self._is_local)

    async def list_nodes(self):
        plugins = ([("Network", f"local@{name}")] if name else None for name in self._machines)
        return [a_node(f"n{at}", plugins=own) for at, own in enumerate(plugins)]


@pytest.fixture(autouse=True)
def engine(monkeypatch):
    fake = FakeEngine()
    monkeypatch.setattr(digests, "NodeEngine", lambda: fake)
    monkeypatch.delenv("SWARMLAB_PULL", raising=False)
    return fake


def a_spec(image=TAG, pull="", container_pull="", name="web", **fields):
    labels, own = ({"swarmlab.pull": each} if each else {} for each in (pull, container_pull))
    return api.ServiceSpec(
        annotations=api.Annotations(name, {IMAGE_LABEL: image, **labels}),
        task=api.TaskSpec(container=api.ContainerSpec(image=image, labels=own, **fields)),
        replicated=api.ReplicatedService(1),
    )


def pin(spec):
    return replace(spec, task=replace(spec.task, container=replace(spec.task.container, image=f"{TAG}@{OLD}")))


async def test_the_container_comes_before_the_service_and_that_before_the_variable(monkeypatch):
    for own, label, variable in product(("", "missing", "always", "never"), repeat=3):
        monkeypatch.setenv("SWARMLAB_PULL", variable)
        wanted = TAG if (own or label or variable) in ("always", "never") else f"{TAG}@{NEW}"
        assert image_in(await with_digest(FakeClient(), a_spec(TAG, label, own))) == wanted, (own, label, variable)


@pytest.mark.parametrize("resolve", [None, "always", "changed", "never"])
async def test_the_image_after_a_second_deployment(resolve):
    changes = {
        "nothing": a_spec(),
        "credentials": a_spec(pull_options=api.PullOptions(registry_auth="login")),
        "container": a_spec(env=("A=1",)),
        "tag": a_spec(f"{TAG}2"),
        "digest": a_spec(f"{TAG}2@{OLD}"),
        "policy": a_spec(pull="never"),
    }
    for had_digest, (change, spec) in product((False, True), changes.items()):
        old = docker_form(a_spec())
        old = pin(old) if had_digest else old
        if change in ("digest", "policy"):
            wanted = image_in(spec)
        elif change == "tag":
            wanted = f"{TAG}2" if resolve == "never" else f"{TAG}2@{NEW}"
        elif resolve in ("changed", "never") or not (had_digest or change == "container"):
            wanted = image_in(old)
        else:
            wanted = f"{TAG}@{NEW}"
        [found] = await to_deployed_specs(FakeClient(), [spec], {"web": api.Service(spec=old)}, resolve)
        assert image_in(found) == wanted, (had_digest, change)


async def test_a_policy_that_was_there_before_keeps_the_stored_digest():
    present = {"web": api.Service(spec=pin(docker_form(a_spec(pull="never"))))}
    [found] = await to_deployed_specs(FakeClient(), [a_spec(pull="never")], present, None)
    assert image_in(found) == f"{TAG}@{OLD}"


@pytest.mark.parametrize("is_local", [False, True])
async def test_each_image_and_login_of_a_stack_is_requested_once(engine, is_local):
    login = {"pull_options": api.PullOptions(registry_auth="login")}
    specs = [a_spec(name="a"), a_spec("nginx", name="b"), a_spec(name="c"), a_spec(name="d", **login)]
    found = await to_deployed_specs(FakeClient(is_local=is_local), specs, {}, None)
    assert [each.annotations.name for each in found] == list("abcd")
    assert [image_in(each).endswith(NEW) for each in found] == [True, not is_local, True, True]
    assert engine.requests == [(TAG, ""), *[("nginx:latest", "")] * (not is_local), (TAG, "login")]


@pytest.mark.parametrize(
    ("machines", "local", "has_digest", "warning"),
    [
        (("a", "a", ""), {}, False, ""),
        (("a", "b"), {}, True, ""),
        (("a",), {"RepoDigests": [OLD]}, True, ""),
        (("a",), DockerError(404, "no such image"), True, ""),
        (("a",), DockerError(500, "it is broken"), False, "it is broken"),
        (("",), {"RepoDigests": [OLD]}, False, ""),
    ],
)
async def test_only_an_image_built_on_the_only_engine_needs_no_digest(
    engine, capsys, machines, local, has_digest, warning
):
    engine.local = local
    assert image_in(await with_digest(FakeClient(*machines), a_spec())) == (f"{TAG}@{NEW}" if has_digest else TAG)
    assert capsys.readouterr().err.rpartition(": ")[2].strip() == warning


async def deploy_again(spec, client=None):
    """Return the image after a deployment of a service that has a digest."""
    old = docker_form(spec)
    old = replace(old, task=replace(old.task, container=replace(old.task.container, image=f"{image_in(old)}@{OLD}")))
    [found] = await to_deployed_specs(client or FakeClient(), [spec], {"web": api.Service(spec=old)}, None)
    return image_in(found)


@pytest.mark.parametrize("answer", [{}, {"Descriptor": {"digest": ""}}])
async def test_an_answer_without_a_digest_fails_a_service_that_has_one(engine, monkeypatch, answer):
    monkeypatch.setattr(digests, "REQUIRED_SECONDS", 0.01)
    engine.answer = answer
    with pytest.raises(CommandError, match=f"no digest for {TAG} of service web: the answer of the Engine has no"):
        await deploy_again(a_spec())


async def test_a_service_with_a_digest_outwaits_a_slow_registry_and_its_refusals(engine, monkeypatch):
    monkeypatch.setattr(digests, "REGISTRY_SECONDS", 0)
    monkeypatch.setattr(digests, "RETRY_SECONDS", 0.001)
    engine.refusals = [DockerError(429, "too many requests"), DockerError(500, "connection refused")]
    assert (await deploy_again(a_spec()), len(engine.requests)) == (f"{TAG}@{NEW}", 3)


@pytest.mark.parametrize("status", [401, 403, 404])
async def test_a_final_refusal_is_not_repeated(engine, status):
    engine.refusals = [DockerError(status, "no such tag")]
    with pytest.raises(CommandError, match=f"no digest for {TAG}x of service web: no such tag; --no-resolve-image"):
        await with_digest(FakeClient(), a_spec(f"{TAG}x"), pin(a_spec()))


async def test_a_digest_follows_its_tag_also_where_none_would_be_added():
    assert await deploy_again(a_spec(pull="always")) == f"{TAG}@{NEW}"
    assert await deploy_again(a_spec("nginx:1"), FakeClient(is_local=True)) == f"nginx:1@{NEW}"


@pytest.mark.parametrize(
    ("spec", "before", "image", "warns"),
    [
        (pin(a_spec(pull="always")), "", TAG, False),
        (pin(a_spec(pull="always")), "always", f"{TAG}@{OLD}", False),
        (pin(a_spec(pull="never")), "", f"{TAG}@{OLD}", False),
        (a_spec(f"{TAG}@{OLD}", "always"), "", f"{TAG}@{OLD}", True),
        (replace(a_spec(), annotations=api.Annotations("web", {"swarmlab.pull": "always"})), "", TAG, False),
    ],
)
def test_only_the_new_policy_always_removes_a_digest_of_a_deployment(capsys, spec, before, image, warns):
    assert (image_in(with_pull_policy(spec, a_spec(pull=before))), bool(capsys.readouterr().err)) == (image, warns)


async def test_only_a_change_of_replicas_needs_no_registry(engine, capsys):
    present = {"web": api.Service(spec=pin(docker_form(a_spec())))}
    scaled, changed = (replace(spec, replicated=api.ReplicatedService(3)) for spec in (a_spec(), a_spec(env=("A=1",))))
    engine.refusals = [DockerError(404, "down")] * 9
    [found] = await to_deployed_specs(FakeClient(), [scaled], present, None)
    assert (image_in(found), found.replicated.replicas) == (f"{TAG}@{OLD}", 3)
    assert f"no digest for {TAG}; service web keeps its digest" in capsys.readouterr().err
    for specs in [a_spec()], [changed], [scaled, a_spec(name="new")]:
        with pytest.raises(CommandError, match="nothing was changed"):
            await to_deployed_specs(FakeClient(), specs, present, None)
