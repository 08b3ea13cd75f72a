"""The executor "auto": containers, a simulation without a usable Engine, and processes only where they ran before."""

import json
import shutil
import subprocess

import pytest
from own_cluster.executors.docker.mock_engine import MockEngine
from support.command_line import SWARMLAB, run_command
from support.live_cluster import live_cluster
from support.waiting import wait_until

from swarmlab import api
from swarmlab.control_plane.agent.exec import LogOptions
from swarmlab.control_plane.manager.controlapi.warnings import service_warnings
from swarmlab.own_cluster.daemon.executors import RuntimeContext, SimTaskRuntime
from swarmlab.own_cluster.executors.node_facts import NodeFacts
from swarmlab.own_cluster.local_cluster import EmbeddedCluster, EmbeddedConfig
from swarmlab.own_cluster.local_cluster.executor_choice import resolve_executor


@pytest.fixture
async def engine(tmp_path, monkeypatch):
    mock = MockEngine()
    async with mock.on_socket(tmp_path / "engine.sock") as url:
        monkeypatch.setenv("DOCKER_HOST", url)
        monkeypatch.setenv("SWARMLAB_OVERLAY", "off")
        mock.refusals["/"] = 403, "not allowed"
        yield mock


async def start(state_dir, executor="auto", workers=2):
    async with EmbeddedCluster(EmbeddedConfig(workers=workers, executor=executor, state_dir=state_dir)) as cluster:
        assert {daemon.executor.name for daemon in cluster.daemons.values()} == {cluster.executor}
        return cluster.executor, *service_warnings(cluster.view, api.ServiceSpec())


@pytest.mark.parametrize(("path", "status"), [("/", 500), ("/version", 200), ("/info", 403), ("/containers", 403)])
async def test_each_unusable_engine_is_a_reason(engine, tmp_path, path, status):
    engine.refusals = {path: (status, "no")}
    assert "cannot be used" in (await resolve_executor("auto", tmp_path)).why_simulated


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


@pytest.mark.parametrize(
    ("runs", "wanted"),
    [
        ([], "sim"),
        ([("sim", 1)], "sim"),
        ([("sim", 0)], "sim"),
        ([("process", 1)], "process"),
        ([("process", 2), ("sim", 1)], "sim"),
        ([("process", 1), ("sim", 0)], "sim"),
        ([("sim", 2), ("process", 1)], "process"),
    ],
    ids=str,
)
async def test_without_an_engine_only_the_processes_of_the_last_run_resume(tmp_path, runs, wanted):
    for executor, workers in runs:
        await start(tmp_path, executor, workers)
    assert (await start(tmp_path, workers=3))[0] == wanted


async def test_a_simulation_of_an_earlier_version_is_recognized_without_its_mark(tmp_path):
    await start(tmp_path, "process", workers=2)
    await start(tmp_path, "sim", workers=1)
    (tmp_path / "simulated").unlink()
    assert (await resolve_executor("auto", tmp_path)).name == "sim"


async def test_processes_stay_beside_an_engine_until_containers_are_asked_for(engine, tmp_path, monkeypatch):
    engine.refusals.clear()
    await start(tmp_path, "process", workers=2)
    assert await start(tmp_path, workers=3) == ("process",)
    await start(tmp_path, "docker", workers=1)
    assert await start(tmp_path, workers=3) == ("docker",)
    (tmp_path / "simulated").touch()  # 0.12.0 left it when simulated tasks became containers.
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/none.sock")
    with pytest.raises(api.ExecutorError, match=r"no Engine answers at .* are containers; start it"):
        await start(tmp_path)


async def test_a_refused_start_does_not_change_the_executor_of_a_running_cluster(tmp_path):
    async with EmbeddedCluster(EmbeddedConfig(workers=1, executor="process", state_dir=tmp_path)):
        with pytest.raises(api.StateError):
            await start(tmp_path, "sim")
    assert (await resolve_executor("auto", tmp_path)).name == "process"


async def test_a_cluster_that_does_not_show_its_executor_needs_an_engine_or_the_flag(tmp_path):
    await start(tmp_path, "process", workers=1)
    shutil.rmtree(tmp_path / "nodes/w1")
    with pytest.raises(api.ExecutorError, match=r"may be containers, but no Docker Engine answers.*--executor sim"):
        await start(tmp_path)


def read_problems(cluster):
    return {one["check"]: one for one in json.loads(cluster.ok("doctor", "--quiet", "-o", "json"))}


def test_without_an_engine_no_command_runs_and_each_place_says_so(tmp_path):
    with live_cluster(tmp_path, "--workers=1", "--metrics=off") as cluster:
        cluster.ok("service", "create", "--wait", "--name=quiet", "any", "touch", str(tmp_path / "ran"))
        assert "ports" not in read_problems(cluster)
        created = cluster.run("service", "create", "--wait", "--name=web", "--publish=8080:80", "nginx")
        assert "published ports: simulated tasks accept no connections" in created.err
        logs = cluster.run("service", "logs", "web")
        assert (logs.code, logs.out) == (0, "")
        assert "this task is simulated, so it has no output" in logs.err
        problems = read_problems(cluster)
        assert "no Docker Engine answers" in problems["executor"]["remedy"]
        assert problems["ports"]["text"] == "simulated tasks accept no connections at the ports of web"
    [notice] = [line for line in cluster.log.read_text().splitlines() if line.startswith("Tasks are simulated")]
    assert "no Docker Engine answers. Start one and restart swarmlab, or use --executor process" in notice
    assert not (tmp_path / "ran").exists()


def test_a_simulation_that_was_asked_for_is_no_problem(tmp_path):
    with live_cluster(tmp_path, "--workers=1", "--metrics=off", "--executor=sim") as cluster:
        assert cluster.run("service", "create", "--name=web", "nginx").err.count("simulated") == 0
        assert "executor" not in read_problems(cluster)
        assert "tasks on w1 are simulated" in cluster.ok("doctor", "-o", "json")
        cluster.ok("node", "update", "--availability=drain", "w1")  # As a manager without Docker may be.
        assert "simulated" not in cluster.run("service", "create", "--publish=8080:80", "nginx").err


@pytest.mark.parametrize("words", ["daemon", "swarm init", "swarm join --token SWMTKN-1-a-b 127.0.0.1:1"])
def test_a_new_node_without_an_engine_does_not_start(tmp_path, words):
    result = run_command([*words.split(), "--state-dir", str(tmp_path / "n")])
    assert result.code != 0
    assert "no Engine answers" in result.err
    assert "use --executor process" in " ".join(result.err.split())


def test_a_daemon_resumes_its_processes_and_says_so(tmp_path):
    (tmp_path / "worker/process").mkdir(parents=True)
    words = [*SWARMLAB, "daemon", "--state-dir", str(tmp_path)]
    with subprocess.Popen(words, stdout=subprocess.PIPE, text=True) as daemon:
        lines = [daemon.stdout.readline() for _ in range(2)]
        daemon.terminate()
    assert "Tasks are processes on this host, as in the last run" in lines[1]


async def test_the_note_of_a_simulated_task_is_only_on_standard_error():
    context = RuntimeContext(NodeFacts(cluster="c", node_id="n", hostname="w1"), None, lambda: 1, 0, print, print)
    runtime = SimTaskRuntime(context)
    for stream, count in ((api.LogStream.LOG_STREAM_STDOUT, 0), (api.LogStream.LOG_STREAM_STDERR, 1)):
        assert len([line async for line in runtime.logs("t", LogOptions(streams=(stream,)))]) == count


def test_named_volumes_of_processes_need_a_state_directory(tmp_path):
    flags = ("--workers=1", "--metrics=off")
    create = ("service", "create", "--name=db", "--mount=source=rows,target=/rows,readonly", "any", "sleep", "1000")
    with live_cluster(tmp_path, *flags, "--executor=process") as cluster:
        assert "mount /rows: not read-only on w1, where tasks are processes" in cluster.run(*create).err
        wanted = "volume rows would be deleted at the stop; start swarmlab with --state-dir DIR"
        wait_until(lambda: wanted in cluster.ok("service", "ps", "db", "-o", "json"), cluster.log.read_text)
        anonymous = cluster.run("service", "create", "--wait", "--mount=target=/cache", "any", "sleep", "1000")
        assert (anonymous.code, "read-only" in anonymous.err) == (0, False)
    flags += (f"--state-dir={tmp_path}/saved",)
    with live_cluster(tmp_path, *flags, "--executor=process") as cluster:
        cluster.ok(*create[:2], "--wait", *create[2:])
    assert "as in the last run" not in cluster.log.read_text()
    with live_cluster(tmp_path, *flags) as cluster:
        wait_until(lambda: "Tasks are processes on this host, as in the last run" in cluster.log.read_text(), str)
