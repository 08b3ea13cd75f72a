"""When images are pulled, with a real engine and a local registry."""

import asyncio
import shutil
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from docker_registry import Registry, serving
from support.docker_engine import TEST_IMAGE, image_tar
from support.executor_harness import LiveExecutorHarness, docker_harness
from support.waiting import PATIENCE_SECONDS, until

from swarmlab.api import ExecutorError
from swarmlab.api.images import has_tag, is_pinned, registry_of
from swarmlab.control_plane.agent.exec import ControllerOperation
from swarmlab.own_cluster.executors.docker import ContainerEngine
from swarmlab.own_cluster.executors.docker import image_puller as pulls_module
from swarmlab.own_cluster.executors.docker.image_puller import ImagePuller, pull_policy

PREPARE = ControllerOperation.PREPARE


@pytest.fixture
async def registry(engine: ContainerEngine) -> AsyncIterator[Registry]:
    busybox = shutil.which("busybox")
    assert busybox is not None
    async with serving(Registry(image_tar(Path(busybox)))) as made:
        yield made
        for image in await engine.get_json("/images/json", {"all": "1"}):
            names = [*(image["RepoTags"] or ()), *(image["RepoDigests"] or ())]
            if any(name.startswith(made.host) for name in names):
                await engine.request("DELETE", f"/images/{image['Id']}", {"force": "1"})


@pytest.fixture(autouse=True)
def enough_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """Extend all time limits to the whole test, for slow machines."""
    monkeypatch.setattr(pulls_module, "CHECKED_SECONDS", 3600.0)
    monkeypatch.setattr(pulls_module, "BACKOFF_SECONDS", 3600.0)
    monkeypatch.setattr(pulls_module, "SILENT_SECONDS", float(PATIENCE_SECONDS))


@pytest.fixture
async def node(engine: ContainerEngine) -> AsyncIterator[LiveExecutorHarness]:
    async for made in docker_harness(engine):
        yield made


def manifests_asked(registry: Registry) -> int:
    return sum(count for key, count in registry.asked.items() if "/manifests/latest" in key)


async def version_of(engine: ContainerEngine, image: str) -> str:
    found = await engine.get_json(f"/images/{image}/json")
    return found["Config"]["Labels"]["version"]


@pytest.mark.docker
async def test_many_tasks_of_one_image_are_one_pull(node: LiveExecutorHarness, registry: Registry) -> None:
    image = f"{registry.host}/team/app"
    tasks = [node.bare_task(image=image, command=("true",)) for _ in range(5)]
    answers = await asyncio.gather(*(node.do(PREPARE, task) for task in tasks))
    assert [answer.error for answer in answers] == [None] * 5
    blobs = {key: count for key, count in registry.asked.items() if "/blobs/" in key}
    assert set(blobs.values()) == {1}
    seen = manifests_asked(registry)
    late = node.bare_task(image=image, command=("true",))
    assert (await node.do(PREPARE, late)).error is None
    assert manifests_asked(registry) == seen  # checked a moment ago


@pytest.mark.docker
async def test_a_tag_that_moved_is_pulled_again(engine: ContainerEngine, registry: Registry) -> None:
    image = f"{registry.host}/team/app:latest"
    assert await ImagePuller(engine).ensure_image(image, "always", "") == ""
    assert await version_of(engine, image) == "1"
    registry.publish("2")
    assert await ImagePuller(engine).ensure_image(image, "missing", "") == ""
    assert await version_of(engine, image) == "1"
    pulls = ImagePuller(engine)
    assert await pulls.ensure_image(image, "always", "") == ""
    assert await version_of(engine, image) == "2"
    registry.publish("3")
    assert await pulls.ensure_image(image, "always", "") == ""
    assert await version_of(engine, image) == "2"  # for CHECKED_SECONDS


@pytest.mark.docker
async def test_a_digest_is_pulled_only_when_it_is_missing(engine: ContainerEngine, registry: Registry) -> None:
    image = f"{registry.host}/team/app@{registry.latest}"
    assert await ImagePuller(engine).ensure_image(image, "always", "") == ""
    seen = dict(registry.asked)
    assert await ImagePuller(engine).ensure_image(image, "always", "") == ""
    assert registry.asked == seen


@pytest.mark.docker
async def test_what_was_built_here_is_never_asked_of_a_registry(
    engine: ContainerEngine, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An image without digests never came from a registry."""

    async def asked(self: ImagePuller, image: str, *_: object) -> None:
        raise AssertionError(f"{image} is pulled")

    monkeypatch.setattr(ImagePuller, "_pull", asked)
    assert await ImagePuller(engine).ensure_image(TEST_IMAGE, "always", "") == ""


@pytest.mark.docker
async def test_a_registry_that_is_down_does_not_stop_a_task_whose_image_is_here(
    node: LiveExecutorHarness, registry: Registry, engine: ContainerEngine, caplog: pytest.LogCaptureFixture
) -> None:
    image = f"{registry.host}/team/app"
    assert await ImagePuller(engine).ensure_image(image, "always", "") == ""
    await registry.stop()
    for name in (image, f"{image}:latest"):
        task = node.bare_task(image=name, command=("true",), labels={"swarmlab.pull": "always"})
        assert (await node.do(PREPARE, task)).error is None
    assert caplog.text.count("pull_failed") == 1  # the second time the registry is in its back-off
    assert "here=True" in caplog.text


@pytest.mark.docker
async def test_an_unknown_image_says_what_the_registry_said(node: LiveExecutorHarness, registry: Registry) -> None:
    answer = await node.do(PREPARE, node.bare_task(image=f"{registry.host}/team/app:9", command=("true",)))
    assert answer.error is not None
    assert f"No such image: {registry.host}/team/app:9; pull failed: manifest unknown" in str(answer.error)
    assert not answer.error.temporary


@pytest.mark.docker
async def test_a_pull_outlives_the_task_that_asked(engine: ContainerEngine, registry: Registry) -> None:
    """An interrupted preparation does not cancel the pull."""
    image = f"{registry.host}/team/app"
    pulls = ImagePuller(engine)
    asking = asyncio.create_task(pulls.ensure_image(image, "always", ""))
    await until(lambda: registry.asked)
    asking.cancel()
    with pytest.raises(asyncio.CancelledError):
        await asking
    assert await pulls.ensure_image(image, "always", "") == ""
    assert all(count == 1 for key, count in registry.asked.items() if "/blobs/" in key)


@pytest.mark.docker
async def test_closing_breaks_off_what_runs(engine: ContainerEngine, registry: Registry) -> None:
    pulls = ImagePuller(engine)
    asking = asyncio.create_task(pulls.ensure_image(f"{registry.host}/team/app", "always", ""))
    await asyncio.sleep(0)
    await pulls.close()
    with pytest.raises(asyncio.CancelledError):
        await asking


@pytest.mark.parametrize(
    ("image", "registry", "tagged", "pinned"),
    [
        ("nginx", "docker.io", False, False),
        ("nginx:1.27", "docker.io", True, False),
        ("team/app", "docker.io", False, False),
        ("localhost/app", "localhost", False, False),
        ("127.0.0.1:5000/app", "127.0.0.1:5000", False, False),
        ("127.0.0.1:5000/app:2", "127.0.0.1:5000", True, False),
        ("registry.example.com/team/app@sha256:" + "0" * 64, "registry.example.com", True, True),
        ("sha256:" + "a" * 64, "docker.io", True, True),
        ("a" * 64, "docker.io", False, True),
    ],
)
def test_references_are_read(image: str, registry: str, tagged: bool, pinned: bool) -> None:
    assert (registry_of(image), has_tag(image), is_pinned(image)) == (registry, tagged, pinned)


def test_the_label_wins_over_the_node() -> None:
    assert pull_policy({}, "missing") == "missing"
    assert pull_policy({"swarmlab.pull": "never"}, "always") == "never"
    with pytest.raises(ExecutorError, match=r"swarmlab\.pull='no', wanted: always, missing, never"):
        pull_policy({}, "no")
