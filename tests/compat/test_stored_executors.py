"""The executor "auto" recognizes what the tasks were in the state directories of each release."""

import shutil
from contextlib import AsyncExitStack

import pytest
from compat.releases import RELEASES, for_each_release
from own_cluster.executors.docker.mock_engine import MockEngine

from swarmlab import api
from swarmlab.own_cluster.daemon.executors import choose_executor
from swarmlab.own_cluster.local_cluster.executor_choice import resolve_executor

BY_NAME = {release.name: release for release in RELEASES}


@pytest.fixture(params=[False, True], ids=["no-engine", "engine"])
async def has_engine(request, tmp_path, monkeypatch):
    monkeypatch.setenv("SWARMLAB_OVERLAY", "off")
    async with AsyncExitStack() as stack:
        if request.param:
            url = await stack.enter_async_context(MockEngine().on_socket(tmp_path / "engine.sock"))
            monkeypatch.setenv("DOCKER_HOST", url)
        yield request.param


@pytest.mark.usefixtures("has_engine")
@for_each_release()
async def test_processes_stay_processes(release, tmp_path):
    for archive in ("alone", "swarm"):
        release.unpack(tmp_path, archive)
    assert (await resolve_executor("auto", tmp_path / "alone")).name == "process"
    async with AsyncExitStack() as stack:
        for node in ("n1", "n4"):
            assert (await choose_executor("auto", stack, tmp_path / "swarm" / node)).name == "process"


@pytest.mark.usefixtures("has_engine")
async def test_processes_that_auto_has_chosen_stay_processes(tmp_path):
    BY_NAME["v13"].unpack(tmp_path, "unnamed")
    assert (await resolve_executor("auto", tmp_path / "unnamed")).name == "process"


@pytest.mark.parametrize(("release", "archive"), [("v10", "optimal"), ("v12", "kept")])
async def test_simulated_tasks_do_not_become_processes(release, archive, has_engine, tmp_path):
    BY_NAME[release].unpack(tmp_path, archive)
    assert (await resolve_executor("auto", tmp_path / archive)).name == ("docker" if has_engine else "sim")


async def test_containers_of_the_first_release_are_not_simulated(has_engine, tmp_path):
    """It left no mark for containers, so its directory differs from the stored one only by those of processes."""
    BY_NAME["v1"].unpack(tmp_path, "alone")
    for directory in tmp_path.glob("alone/workers/*/process"):
        shutil.rmtree(directory)
    if has_engine:
        assert (await resolve_executor("auto", tmp_path / "alone")).name == "docker"
    else:
        with pytest.raises(api.ExecutorError, match="may be containers"):
            await resolve_executor("auto", tmp_path / "alone")
