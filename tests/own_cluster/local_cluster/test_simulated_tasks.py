"""A local cluster beside an Engine that it cannot use."""

import pytest
from own_cluster.executors.docker.mock_engine import MockEngine

from swarmlab import api
from swarmlab.control_plane.manager.controlapi.warnings import service_warnings
from swarmlab.own_cluster.local_cluster import EmbeddedCluster, EmbeddedConfig
from swarmlab.own_cluster.local_cluster.simulated_tasks import decide_simulation


@pytest.fixture
async def engine(tmp_path, monkeypatch):
    mock = MockEngine()
    async with mock.on_socket(tmp_path / "engine.sock") as url:
        monkeypatch.setenv("DOCKER_HOST", url)
        monkeypatch.setenv("SWARMLAB_OVERLAY", "off")
        mock.refusals["/"] = 403, "not allowed"
        yield mock


async def start(state_dir, executor="auto"):
    async with EmbeddedCluster(EmbeddedConfig(workers=2, executor=executor, state_dir=state_dir)) as cluster:
        return cluster.executor, *service_warnings(cluster.view, api.ServiceSpec())


@pytest.mark.parametrize(("path", "status"), [("/", 500), ("/version", 200), ("/info", 403), ("/containers", 403)])
async def test_each_unusable_engine_is_a_reason(engine, tmp_path, path, status):
    engine.refusals = {path: (status, "no")}
    assert "cannot be used" in await decide_simulation("auto", tmp_path)


async def test_tasks_are_simulated_until_the_engine_works(engine, tmp_path):
    with pytest.raises(api.ExecutorError, match="not allowed"):
        await start(tmp_path, "docker")
    executor, warning = await start(tmp_path)
    assert executor == "sim"
    assert "not allowed. Correct this and restart swarmlab" in warning
    engine.refusals.clear()
    assert await start(tmp_path) == ("docker",)
    engine.refusals["/"] = 403, "not allowed"
    with pytest.raises(api.ExecutorError, match="not allowed"):
        await start(tmp_path)


@pytest.mark.usefixtures("engine")
async def test_simulated_tasks_never_become_processes_unasked(tmp_path, monkeypatch):
    await start(tmp_path)
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/none.sock")
    assert [(await start(tmp_path, name))[0] for name in ("auto", "process", "auto")] == ["sim", "process", "process"]
